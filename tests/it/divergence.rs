//! A rolled-back replica leads, and the complete one returns too late (docs/operate/divergence.md).
//!
//! The complete replica then holds: it keeps its diverging records instead of truncating them,
//! until an operator chooses a side. The losing side writes its records to a file, a saved tail. A
//! salvage rebuilds a damaged store, and keeps the old one while records may still need it.

use crate::harness::{Cluster, Role, expected, rookery};
use crate::salvage::{damage_manifest, has_old_store, warnings};
use serde_json::Value;
use std::fs;

const CONTROLLER: usize = 0;
const ROLLED_BACK: usize = 1;
const COMPLETE: usize = 2;
/// Each topic is named for the side that the operator chooses.
const TOPICS: [&str; 2] = ["held", "leader"];

fn divergence(cluster: &Cluster) -> Option<Value> {
    let health = cluster.get(CONTROLLER, "/admin/v1/health")?;
    health["checks"].as_array()?.iter().find(|check| check["name"] == "divergence").cloned()
}

fn why(cluster: &Cluster, topic: &str) -> Value {
    cluster.get(CONTROLLER, &format!("/admin/v1/why/partitions/{topic}/0")).unwrap()
}

fn saved_tails(arguments: &[&str]) -> String {
    let output = rookery(&[&["saved-tails"], arguments].concat(), "");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn start(cluster: &mut Cluster, node: usize) {
    cluster.launch(node);
    cluster.wait_ready(node);
}

/// The rolled-back replicas lead and have new records. The broker with the complete ones is down.
fn with_rolled_back_leader() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker]);
    cluster.launch_all();
    for topic in TOPICS {
        let options = ["--partitions", "1", "--replication-factor", "2", "--config", "min.insync.replicas=1"];
        cluster.rookery(&[&["topic", "create", topic], &options[..]].concat(), "");
        cluster.produce(topic, 0..10);
    }
    let data = cluster.data_dir(ROLLED_BACK);
    let snapshot = cluster.snapshot_broker(ROLLED_BACK, CONTROLLER);
    // The second write of each topic carries the high watermark of the first to the follower.
    for records in [10..40, 40..50] {
        TOPICS.iter().for_each(|topic| cluster.produce(topic, records.clone()));
        cluster.wait_in_sync(CONTROLLER);
    }
    assert!(cluster.terminate(COMPLETE).success());
    cluster.kill(ROLLED_BACK);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&snapshot, &data).unwrap();
    start(&mut cluster, ROLLED_BACK);
    TOPICS.iter().for_each(|topic| cluster.produce(topic, 50..60));
    cluster
}

#[test]
fn a_drain_fails_while_the_broker_holds_records_and_then_names_their_saved_tails() {
    let mut cluster = with_rolled_back_leader();
    for topic in TOPICS {
        cluster.admin_ok(&["reassign", "replication-factor", "1", "--topic", topic, "--yes"]);
    }
    start(&mut cluster, COMPLETE);
    let drain = ["broker", "drain", "3"];
    let (is_done, printed) = cluster.admin(&drain);
    assert!(!is_done && printed.contains("offsets 10 to 49"), "{printed}");
    for topic in TOPICS {
        cluster.rookery(&["topic", "elect", topic, "0", "--unclean", "--broker", "2", "--accept-data-loss"], "");
    }
    let (_, printed) = cluster.until("the drain ends", || Some(cluster.admin(&drain)).filter(|(is_done, _)| *is_done));
    assert!(["has saved tails of", "held-0", "leader-0"].iter().all(|part| printed.contains(part)), "{printed}");
}

#[test]
fn a_complete_replica_holds_until_a_side_is_chosen_and_the_other_side_can_be_produced_again() {
    let mut cluster = with_rolled_back_leader();
    for is_restart in [false, true] {
        if is_restart {
            cluster.kill(COMPLETE);
        }
        start(&mut cluster, COMPLETE);
        let holds_both = |check: &Value| check["topics"] == serde_json::json!(TOPICS);
        let check = cluster.until("both replicas hold", || divergence(&cluster).filter(holds_both));
        assert_eq!(check["status"], "degraded");
        assert!(check["found"].as_str().unwrap().contains("offsets 10 to 49"), "{check}");
    }

    for (choice, loser, kept) in [(0, ROLLED_BACK, 50), (1, COMPLETE, 20)] {
        let topic = TOPICS[choice];
        let advice = why(&cluster, topic)["what_to_do"].as_str().unwrap().to_owned();
        let command = advice.split('`').filter_map(|part| part.strip_prefix("rookery ")).nth(choice).expect(&advice);
        cluster.rookery(&Vec::from_iter(command.split(' ')), "");
        cluster.until("the other side has saved its tail and follows", || {
            let why = why(&cluster, topic);
            (why["healthy"] == true && why["because"].to_string().contains("saved offsets 10 to")).then_some(())
        });
        assert_eq!(cluster.consume(topic).len(), kept);

        let listed =
            saved_tails(&["list", "--output", "json", "--data-dir", cluster.data_dir(loser).to_str().unwrap()]);
        let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
        let tail = listed.iter().find(|tail| tail["topic"] == topic).unwrap();
        let records = saved_tails(&["export", tail["file"].as_str().unwrap()]);
        cluster.rookery(&["produce", topic, "--input", "json"], &records);
        let mut all = cluster.consume(topic);
        all.sort();
        assert_eq!(all, expected(60));
    }
    assert_eq!(divergence(&cluster).unwrap()["status"], "healthy");
}

fn check_old_store_stays_until_a_side_is_chosen(mut cluster: Cluster) {
    damage_manifest(&cluster, COMPLETE);
    start(&mut cluster, COMPLETE);
    let choose = |topic| {
        cluster.rookery(&["topic", "elect", topic, "0", "--unclean", "--broker", "2", "--accept-data-loss"], "");
    };
    cluster.until("both hold", || divergence(&cluster).filter(|check| check["topics"] == serde_json::json!(TOPICS)));
    choose("leader");
    let is_named = || warnings(&cluster, COMPLETE).contains("held-0 is not complete here").then_some(());
    cluster.until("the held log keeps the old store", is_named);
    assert!(has_old_store(&cluster, COMPLETE));
    choose("held");
    cluster.until("the old store is deleted", || (!has_old_store(&cluster, COMPLETE)).then_some(()));
    let listed = saved_tails(&["list", "--data-dir", cluster.data_dir(COMPLETE).to_str().unwrap()]);
    assert!(TOPICS.iter().all(|topic| listed.contains(topic)), "{listed}");
}

#[test]
fn a_salvage_keeps_the_old_store_of_a_held_log() {
    check_old_store_stays_until_a_side_is_chosen(with_rolled_back_leader());
}

#[test]
fn a_salvage_keeps_the_old_store_of_an_unassigned_log() {
    let cluster = with_rolled_back_leader();
    cluster.admin_ok(&["reassign", "replication-factor", "1", "--topic", "held", "--yes"]);
    check_old_store_stays_until_a_side_is_chosen(cluster);
}
