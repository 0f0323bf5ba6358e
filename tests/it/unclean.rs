//! Manual leader elections and unclean elections. An unclean election happens only if an operator
//! or the topic's config allows it, and is reported as unclean.

use crate::harness::{Cluster, Role, expected, rookery};
use crate::terminal::on_terminal;
use serde_json::Value;
use std::process::Output;

const TOPIC: &str = "precious";
const CONTROLLER: usize = 0;
const BROKERS: [usize; 3] = [1, 2, 3];

fn why(cluster: &Cluster) -> Value {
    cluster.get(CONTROLLER, &format!("/admin/v1/why/partitions/{TOPIC}/0")).unwrap()
}

/// Waits until the summary of `why` contains `part`, and returns the whole explanation.
fn wait_for_summary(cluster: &Cluster, part: &str) -> Value {
    cluster.until(&format!("`why` says {part:?}"), || {
        let why = why(cluster);
        why["summary"].as_str().unwrap().contains(part).then_some(why)
    })
}

fn elect(cluster: &Cluster, more: &[&str]) -> Output {
    cluster.rookery_fallible(&[&["topic", "elect", TOPIC, "0"], more].concat(), "")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn unclean_elections(cluster: &Cluster) -> Vec<Value> {
    let page = cluster.get(CONTROLLER, "/admin/v1/events?kind=unclean_leader_elected").unwrap();
    page["events"].as_array().unwrap().clone()
}

fn unclean_election_metric(cluster: &Cluster) -> Option<u64> {
    let name = r#"rookery_cluster_events_total{kind="unclean_leader_elected"} "#;
    let metrics = cluster.metrics(CONTROLLER);
    metrics.lines().find_map(|line| line.strip_prefix(name)).map(|count| count.trim().parse().unwrap())
}

fn isr_size(cluster: &Cluster) -> usize {
    let view = cluster.view(CONTROLLER).unwrap();
    let trouble = view["partitions"]["in_trouble"].as_array().unwrap().clone();
    trouble.iter().find(|p| p["topic"] == TOPIC).map_or(3, |p| p["isr"].as_array().unwrap().len())
}

/// Sets up a partition with three replicas. One broker dies before the last hundred records. The
/// two that have those records die later and lose their disks. All three are then down. Returns the
/// cluster and the node that kept its data.
fn two_of_three_disks_gone(configs: &[&str]) -> (Cluster, usize) {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&[&["topic", "create", TOPIC], configs].concat(), "");
    cluster.wait_in_sync(CONTROLLER);
    cluster.produce(TOPIC, 0..100);
    let leader = cluster.leader(TOPIC, "0");
    // The last of the replicas: an election that merely takes the first would take an empty disk.
    let replicas = cluster.describe(TOPIC, "0")[2].clone();
    let mut preference = replicas.split(',').map(|id| id.parse::<usize>().unwrap() - 1);
    let stale = preference.rfind(|i| *i != leader).unwrap();
    cluster.kill(stale);
    cluster.until("it is out of the ISR", || (isr_size(&cluster) == 2).then_some(()));
    cluster.produce(TOPIC, 100..200);
    for i in BROKERS.into_iter().filter(|i| *i != stale) {
        cluster.kill(i);
        cluster.wipe(i);
    }
    wait_for_summary(&cluster, "leader none");
    (cluster, stale)
}

#[test]
fn a_partition_without_a_complete_replica_gets_a_leader_only_when_an_operator_accepts_the_loss() {
    let (mut cluster, stale) = two_of_three_disks_gone(&[]);
    BROKERS.into_iter().for_each(|i| cluster.launch(i));
    BROKERS.into_iter().for_each(|i| cluster.wait_ready(i));
    let explanation = wait_for_summary(&cluster, "no remaining replica has all committed records");
    assert!(explanation["summary"].as_str().unwrap().starts_with("leader none"), "{explanation}");
    assert_eq!(explanation["waiting_for"], "an unclean election");
    let command = format!("`rookery topic elect {TOPIC} 0 --unclean`");
    assert!(explanation["what_to_do"].as_str().unwrap().contains(&command), "{explanation}");

    // A preferred election fails. An unconfirmed unclean election warns of the loss and changes
    // nothing.
    let refused = elect(&cluster, &[]);
    assert!(
        !refused.status.success() && text(&refused.stderr).contains("PREFERRED_LEADER_NOT_AVAILABLE"),
        "{refused:?}"
    );
    let refused = elect(&cluster, &["--unclean"]);
    let printed = text(&refused.stderr);
    assert!(
        !refused.status.success() && printed.contains("lost permanently") && printed.contains("--accept-data-loss"),
        "{printed}"
    );
    let command = format!("topic elect {TOPIC} --unclean --bootstrap {}", cluster.bootstrap());
    let (code, screen) = on_terminal(&command, Some("n\n"));
    assert!(code == 1 && screen.contains("lost permanently"), "{screen}");
    assert!(unclean_elections(&cluster).is_empty() && unclean_election_metric(&cluster) == Some(0));
    assert!(why(&cluster)["summary"].as_str().unwrap().starts_with("leader none"));

    let elected = elect(&cluster, &["--unclean", "--accept-data-loss"]);
    assert!(elected.status.success(), "{elected:?}\n{}", cluster.tails());
    assert_eq!(text(&elected.stdout).trim(), format!("{TOPIC}-0: leader {}", stale + 1), "the replica with data leads");
    let events = unclean_elections(&cluster);
    assert_eq!(events.len(), 1, "{events:#?}");
    cluster.until("it is counted", || (unclean_election_metric(&cluster) == Some(1)).then_some(()));
    let http = format!("http://127.0.0.1:{}", cluster.nodes[CONTROLLER].http);
    let printed = text(&rookery(&["events", "--kind", "unclean_leader_elected", "--http", &http], "").stdout);
    assert!(printed.contains("UNCLEAN") && printed.contains("LOST") && printed.contains(TOPIC), "{printed}");

    // The stale replica's records survive, the later ones are lost, and all three replicas continue
    // from there.
    cluster.wait_in_sync(CONTROLLER);
    assert_eq!(cluster.consume(TOPIC), expected(100));
    cluster.produce(TOPIC, 100..150);
    assert_eq!(cluster.consume(TOPIC), expected(150));
    cluster.until("the partition is healthy", || (why(&cluster)["healthy"] == true).then_some(()));
    let again = elect(&cluster, &["--unclean", "--accept-data-loss"]);
    assert!(again.status.success() && text(&again.stdout).contains("has a leader: nothing to do"), "{again:?}");
    assert_eq!(unclean_elections(&cluster).len(), 1);
}

#[test]
fn a_topic_that_enables_unclean_elections_gets_a_leader_and_the_election_is_reported() {
    let (mut cluster, stale) = two_of_three_disks_gone(&["--config", "unclean.leader.election.enable=true"]);
    assert!(unclean_elections(&cluster).is_empty(), "no replica was running");
    cluster.launch(stale);
    let explanation = wait_for_summary(&cluster, &format!("leader {}", stale + 1));
    assert_eq!(unclean_elections(&cluster).len(), 1, "{explanation}");
    cluster.until("it is counted", || (unclean_election_metric(&cluster) == Some(1)).then_some(()));
    cluster.wait_ready(stale);
    // Alone it is below min.insync.replicas, and does not know yet what is committed.
    for i in BROKERS.into_iter().filter(|i| *i != stale) {
        cluster.launch(i);
        cluster.wait_ready(i);
    }
    cluster.wait_in_sync(CONTROLLER);
    assert_eq!(cluster.consume(TOPIC), expected(100));
    cluster.produce(TOPIC, 100..150);
    assert_eq!(cluster.consume(TOPIC), expected(150));
    assert_eq!(unclean_elections(&cluster).len(), 1);
}

/// The only replica has lost its disk. Nothing is left to lose, but it still does not lead an empty
/// log until an operator requests it.
#[test]
fn a_wiped_sole_replica_leads_an_empty_log_after_a_requested_unclean_election() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", TOPIC, "--replication-factor", "1"], "");
    cluster.produce(TOPIC, 0..100);
    cluster.kill(1);
    cluster.wipe(1);
    cluster.launch(1);
    cluster.wait_ready(1);
    wait_for_summary(&cluster, "no remaining replica has all committed records");
    let command = format!("topic elect {TOPIC} 0 --unclean --bootstrap {}", cluster.bootstrap());
    let (code, screen) = on_terminal(&command, Some("y\n"));
    assert_eq!(code, 0, "{screen}\n{}", cluster.tails());
    cluster.until("it has recovered", || (why(&cluster)["healthy"] == true).then_some(()));
    assert_eq!(cluster.consume(TOPIC), expected(0));
    cluster.produce(TOPIC, 0..10);
    assert_eq!(cluster.consume(TOPIC), expected(10));
}

#[test]
fn a_manual_election_returns_leadership_to_the_preferred_replica() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker, Role::Broker]);
    cluster.launch_with(CONTROLLER, &["--set", "auto.leader.rebalance.enable=false"]);
    BROKERS.into_iter().for_each(|i| cluster.launch(i));
    (0..4).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", TOPIC], "");
    cluster.wait_in_sync(CONTROLLER);
    let preferred = cluster.leader(TOPIC, "0");
    assert!(cluster.terminate(preferred).success(), "{}", cluster.tail(preferred));
    cluster.launch(preferred);
    cluster.wait_ready(preferred);
    cluster.wait_in_sync(CONTROLLER);
    assert_ne!(cluster.leader(TOPIC, "0"), preferred);
    let elected = elect(&cluster, &[]);
    assert!(elected.status.success(), "{elected:?}");
    assert_eq!(text(&elected.stdout).trim(), format!("{TOPIC}-0: leader {}", preferred + 1));
    assert_eq!(cluster.leader(TOPIC, "0"), preferred);
    let again = elect(&cluster, &[]);
    assert!(again.status.success() && text(&again.stdout).contains("nothing to do"), "{again:?}");
}
