//! Elections after all replicas were down, when one of them returns with an older disk.
//!
//! A rolled-back broker is one with such a disk. The ELR is the set of eligible leader replicas
//! (KIP-966). `restored.json` marks a data directory that `rookery restore` wrote.

use crate::harness::{Cluster, Role, expected};

const TOPIC: &str = "orders";
const CONTROLLER: usize = 0;

/// Returns a cluster without running brokers, and the brokers in the order of the assignment. The
/// first has only 30 of the 330 acknowledged records. It was the last to leave the ISR.
fn after_a_rollback(min_isr: usize) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", TOPIC, "--config", &format!("min.insync.replicas={min_isr}")], "");
    cluster.produce(TOPIC, 0..30);
    cluster.wait_in_sync(CONTROLLER);
    let replicas = cluster.describe(TOPIC, "0")[2].clone();
    let brokers: Vec<usize> = replicas.split(',').map(|id| id.parse::<usize>().unwrap() - 1).collect();
    let disk = cluster.data_dir(brokers[0]);
    let snapshot = cluster.snapshot_broker(brokers[0], CONTROLLER);
    cluster.wait_in_sync(CONTROLLER);
    cluster.produce(TOPIC, 30..329);
    // With this record, the followers receive a high watermark above the others.
    cluster.produce(TOPIC, 329..330);
    cluster.wait_in_sync(CONTROLLER);
    for broker in brokers.iter().rev() {
        assert!(cluster.terminate(*broker).success());
    }
    wait_for_why(&cluster, "leader none");
    cluster.wipe(brokers[0]);
    std::fs::rename(snapshot, disk).unwrap();
    (cluster, brokers.try_into().unwrap())
}

fn wait_for_why(cluster: &Cluster, part: &str) {
    cluster.until(&format!("`why` says {part:?}"), || {
        let why = cluster.get(CONTROLLER, &format!("/admin/v1/why/partitions/{TOPIC}/0"))?;
        why.to_string().contains(part).then_some(())
    });
}

fn start(cluster: &mut Cluster, brokers: &[usize]) {
    for broker in brokers {
        cluster.launch(*broker);
        cluster.wait_ready(*broker);
    }
}

fn unclean_elections(cluster: &Cluster) -> usize {
    let page = cluster.get(CONTROLLER, "/admin/v1/events?kind=unclean_leader_elected").unwrap();
    page["events"].as_array().unwrap().len()
}

#[test]
fn a_rolled_back_member_of_the_elr_does_not_lead() {
    let (mut cluster, [rolled_back, member, outsider]) = after_a_rollback(2);
    start(&mut cluster, &[outsider, rolled_back]);
    wait_for_why(&cluster, &format!("bring broker {} back", member + 1));
    start(&mut cluster, &[member]);
    cluster.wait_in_sync(CONTROLLER);
    assert_eq!(cluster.consume(TOPIC), expected(330));
    assert_eq!(unclean_elections(&cluster), 0);
}

#[test]
fn two_of_three_brokers_resume_by_themselves() {
    let (mut cluster, [rolled_back, member, _]) = after_a_rollback(2);
    cluster.launch(member);
    wait_for_why(&cluster, "to report their logs");
    start(&mut cluster, &[rolled_back]);
    wait_for_why(&cluster, "in sync {");
    cluster.produce(TOPIC, 330..340);
    assert_eq!(cluster.consume(TOPIC), expected(340));
    assert_eq!(unclean_elections(&cluster), 0);
}

#[test]
fn a_restore_accepts_the_unclean_election_of_the_best_log() {
    let (mut cluster, [rolled_back, second, third]) = after_a_rollback(1);
    let marker = cluster.data_dir(rolled_back).join("restored.json");
    std::fs::write(&marker, "{}").unwrap();
    start(&mut cluster, &[second, third, rolled_back]);
    cluster.wait_in_sync(CONTROLLER);
    assert_eq!(cluster.consume(TOPIC), expected(330));
    assert_eq!(unclean_elections(&cluster), 1);
    cluster.until("the marker is removed", || (!marker.exists()).then_some(()));
}

#[test]
fn an_operator_elects_a_named_broker() {
    let (mut cluster, [rolled_back, second, third]) = after_a_rollback(1);
    start(&mut cluster, &[second, rolled_back]);
    wait_for_why(&cluster, "no remaining replica has all committed records");
    let health = cluster.rookery_fallible(&["health", "--cluster"], "");
    assert!(String::from_utf8_lossy(&health.stdout).contains("topic elect orders 0 --unclean"), "{health:?}");
    let elect = |broker: usize, more: &[&str]| {
        let id = (broker + 1).to_string();
        cluster.rookery_fallible(&[&["topic", "elect", TOPIC, "0", "--unclean", "--broker", &id], more].concat(), "")
    };
    let accept = ["--accept-data-loss"];
    for (output, cause) in [
        (elect(second, &[]), "--accept-data-loss"),
        (elect(third, &accept), "cannot lead"),
        (elect(CONTROLLER, &accept), "has no replica"),
    ] {
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
    assert_eq!(unclean_elections(&cluster), 0);
    // The second election finds a leader.
    for _ in 0..2 {
        let output = elect(second, &accept);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(cluster.consume(TOPIC), expected(330));
    }
    assert!(unclean_elections(&cluster) > 0);
}
