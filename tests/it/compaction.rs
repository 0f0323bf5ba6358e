//! Tests log compaction on real nodes, across crashes and absences of replicas.

use crate::harness::{Cluster, Role};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const TOPIC: &str = "table";

fn launch(cluster: &mut Cluster, i: usize) {
    let settings = ["log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=200"];
    cluster.launch_with(i, settings.map(|setting| ["--set", setting]).as_flattened());
}

fn create_topic(cluster: &Cluster) {
    let configs = ["cleanup.policy=compact", "max.compaction.lag.ms=100", "delete.retention.ms=100"];
    let configs = configs.map(|config| ["--config", config]);
    cluster.rookery(&[&["topic", "create", TOPIC, "--partitions", "1"], configs.as_flattened()].concat(), "");
}

fn produce(cluster: &Cluster, lines: &str) {
    cluster.rookery(&["produce", TOPIC, "--key-separator", "="], lines);
}

/// Each record as `key@offset`.
fn records(cluster: &Cluster) -> String {
    let output = cluster.rookery(&["consume", TOPIC, "--from-beginning", "-e", "--format", "%k@%o "], "");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

fn wait_for_records(cluster: &Cluster, expected: &str) {
    cluster.until(&format!("the topic holds {expected}"), || (records(cluster) == expected).then_some(()));
}

/// Files may disappear during the walk.
fn disk_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len().min(file.blocks() * 512)),
    }
}

#[test]
fn compaction_keeps_the_latest_values_frees_the_disk_and_survives_a_crash() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", "log.cleaner.enable=false"]);
    cluster.wait_ready(0);
    create_topic(&cluster);
    let value = "x".repeat(64 << 10);
    produce(&cluster, &format!("once={value}\n{}", format!("a={value}\nb={value}\n").repeat(400)));
    assert_eq!(records(&cluster).split(' ').count(), 801);
    assert!(cluster.terminate(0).success());
    assert!(disk_bytes(&cluster.data_dir(0)) > 50 << 20);

    launch(&mut cluster, 0);
    cluster.wait_ready(0);
    wait_for_records(&cluster, "once@0 a@799 b@800");
    cluster.until("the space is back", || (disk_bytes(&cluster.data_dir(0)) < 20 << 20).then_some(()));
    assert!(cluster.metrics(0).contains("rookery_cleaner_removed_records_total 798\n"));

    cluster.kill(0);
    launch(&mut cluster, 0);
    cluster.wait_ready(0);
    assert!(cluster.consume(TOPIC) == [value.as_str(); 3]);
    produce(&cluster, "a=new\n");
    wait_for_records(&cluster, "once@0 b@800 a@801");

    for key in ["a", "b"] {
        cluster.rookery(&["produce", TOPIC, "--key", key, "--tombstone"], "\n");
    }
    wait_for_records(&cluster, "once@0 b@803");
    produce(&cluster, "c=new\n");
    wait_for_records(&cluster, "once@0 c@804");
}

/// The head is the newest part of the log, which the cleaner skips as Kafka's skips the active
/// segment. The topic `control` shows when the cleaner has run.
#[test]
fn the_head_keeps_every_update_across_a_crash_until_segment_bytes_follow() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    launch(&mut cluster, 0);
    cluster.wait_ready(0);
    let value = "x".repeat(10_000);
    let updates = format!("a={value}\n").repeat(400);
    for (topic, config) in [(TOPIC, "delete.retention.ms=100"), ("control", "max.compaction.lag.ms=2000")] {
        let configs = ["--config", "cleanup.policy=compact,delete", "--config", config];
        cluster.rookery(&[&["topic", "create", topic, "--partitions", "1"], &configs[..]].concat(), "");
    }
    produce(&cluster, &updates);
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.kill(0);
            launch(&mut cluster, 0);
            cluster.wait_ready(0);
        }
        cluster.rookery(&["produce", "control", "--key-separator", "="], "a=old\na=new\n");
        cluster.until("the cleaner has run", || (cluster.consume("control") == ["new"]).then_some(()));
        assert_eq!(cluster.consume(TOPIC).len(), 400);
    }

    cluster.rookery(&["config", "set", "topic", TOPIC, "segment.bytes=1048576", "--yes"], "");
    let left = cluster.until("compaction", || Some(records(&cluster)).filter(|left| left.split(' ').count() < 300));
    let head = Vec::from_iter((300..400).map(|offset| format!("a@{offset}")));
    assert!(left.ends_with(&head.join(" ")), "{left}");
}

#[test]
fn a_key_stays_deleted_on_a_replica_that_was_away_and_on_a_new_copy() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker, Role::Broker]);
    (0..4).for_each(|i| launch(&mut cluster, i));
    (0..4).for_each(|i| cluster.wait_ready(i));
    create_topic(&cluster);
    produce(&cluster, "deleted=1\nkept=1\n");
    let away = cluster.leader(TOPIC, "0");
    assert!(cluster.terminate(away).success());
    cluster.rookery(&["produce", TOPIC, "--key", "deleted", "--tombstone"], "\n");
    produce(&cluster, "kept=2\n");
    let leader = cluster.leader(TOPIC, "0");
    let warning = format!("stay in {TOPIC}-0 until broker {} ", away + 1);
    cluster.until("health names the replica", || {
        cluster.get(leader, "/admin/v1/health")?.to_string().contains(&warning).then_some(())
    });
    wait_for_records(&cluster, "deleted@2 kept@3");

    for is_wiped in [false, true] {
        if is_wiped {
            assert!(cluster.terminate(away).success());
            cluster.wipe(away);
        }
        launch(&mut cluster, away);
        cluster.wait_ready(away);
        cluster.until("the preferred replica leads", || {
            cluster.rookery_fallible(&["topic", "elect", TOPIC, "0"], "");
            (cluster.leader(TOPIC, "0") == away).then_some(())
        });
        wait_for_records(&cluster, "kept@3");
        assert!(!std::fs::read_to_string(cluster.log(away)).unwrap().contains("copying it again"));
    }

    let lags = ["--config", "min.compaction.lag.ms=2", "--config", "max.compaction.lag.ms=1"];
    let created = cluster.rookery_fallible(&[&["topic", "create", "conflicting"], &lags[..]].concat(), "");
    assert!(created.status.success(), "release 0.1.0 accepted these lags: {created:?}");
}
