//! Bytes are corrupted on a node's disk. A scrub, which verifies all stored data, finds them, and
//! the node repairs them from another replica.

use crate::harness::Cluster;
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

const RECORDS: usize = 4000;

/// Records of a kilobyte: they are stored in the journal, and exceed what a start replays.
pub fn lines() -> Vec<String> {
    (0..RECORDS).map(|n| format!("record-{n:06}-{}", "x".repeat(1000))).collect()
}

/// The largest segment of a stopped node, and the position in it of an early record of the only
/// topic with data.
fn early_record(cluster: &Cluster, i: usize) -> (PathBuf, u64) {
    let files = std::fs::read_dir(cluster.data_dir(i).join("log")).unwrap().map(|file| file.unwrap().path());
    let segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "journal"));
    let path = segments.max_by_key(|path| path.metadata().unwrap().len()).expect("a segment");
    let bytes = std::fs::read(&path).unwrap();
    (path, (bytes.len() / 4..).find(|at| bytes[*at..].starts_with(b"record-")).unwrap() as u64)
}

/// Flips one bit in an early record of a stopped node.
pub fn flip(cluster: &Cluster, i: usize) {
    let (path, at) = early_record(cluster, i);
    let file = std::fs::File::options().read(true).write(true).open(&path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
    file.sync_all().unwrap();
}

/// Zeroes a sector in the middle of the largest table of a node that is down.
fn damage_table(cluster: &Cluster, i: usize) {
    let files = std::fs::read_dir(cluster.data_dir(i).join("log")).unwrap().map(|file| file.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let path = tables.max_by_key(|path| path.metadata().unwrap().len()).expect("a table");
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..][..512].fill(0);
    std::fs::write(&path, bytes).unwrap();
}

fn warnings(cluster: &Cluster, i: usize) -> String {
    cluster.get(i, "/health/ready").map_or_else(String::new, |health| health["warnings"].to_string())
}

fn metric(cluster: &Cluster, i: usize, name: &str) -> Option<f64> {
    let metrics = cluster.metrics(i);
    let line = metrics.lines().find(|line| line.split([' ', '{']).next() == Some(name))?;
    line.rsplit(' ').next()?.parse().ok()
}

fn scrub(cluster: &Cluster, i: usize) -> Value {
    cluster.post(i, "/admin/v1/scrub");
    cluster
        .until("the scrub has ended", || cluster.get(i, "/admin/v1/scrub").filter(|status| status["running"] == false))
}

#[test]
fn a_flipped_bit_is_repaired_from_the_leader_and_on_the_leader_from_a_follower() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"], "");
    let leader = cluster.leader("t", "0");
    cluster.rookery(&["produce", "t"], &(lines().join("\n") + "\n"));
    cluster.wait_in_sync(0);
    for damaged_node in [(leader + 1) % 3, leader] {
        assert!(cluster.terminate(damaged_node).success());
        flip(&cluster, damaged_node);
        cluster.launch(damaged_node);
        cluster.wait_ready(damaged_node);
        cluster.wait_in_sync((damaged_node + 1) % 3);
        cluster.until("the preferred leader leads", || (cluster.leader("t", "0") == leader).then_some(()));
        let status = scrub(&cluster, damaged_node);
        assert_eq!(status["damaged"], 1, "{status}\n{}", cluster.tail(damaged_node));
        cluster.until("the batch is repaired", || {
            let is_repaired = metric(&cluster, damaged_node, "rookery_storage_damage_mended_total") == Some(1.0);
            (is_repaired && metric(&cluster, damaged_node, "rookery_storage_damaged_batches") == Some(0.0))
                .then_some(())
        });
        cluster.wait_ready(damaged_node);
        let status = scrub(&cluster, damaged_node);
        assert_eq!(status["damaged"], 0, "{status}");
        assert_eq!(cluster.consume("t"), lines());
    }
}

#[test]
fn an_unreadable_sector_on_a_leader_is_repaired_while_a_consumer_waits() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"], "");
    let leader = cluster.leader("t", "0");
    cluster.rookery(&["produce", "t"], &(lines().join("\n") + "\n"));
    cluster.wait_in_sync(0);
    assert!(cluster.terminate(leader).success());

    let [library, control] = ["so", "sectors"].map(|extension| cluster.log(leader).with_extension(extension));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults/clients/sectors.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success());
    let (segment, position) = early_record(&cluster, leader);
    let numbers = [1, 0, position / 4096, position / 4096 + 1, 1].map(u64::to_ne_bytes).concat();
    std::fs::write(&control, [&numbers, segment.to_str().unwrap().as_bytes(), &[0]].concat()).unwrap();
    let environment = [("LD_PRELOAD", library.to_str().unwrap()), ("FAULTS_SECTORS", control.to_str().unwrap())];
    cluster.launch_in(leader, &[], &environment);
    cluster.wait_ready(leader);
    cluster.wait_in_sync((leader + 1) % 3);
    cluster.until("the preferred leader leads", || (cluster.leader("t", "0") == leader).then_some(()));

    assert_eq!(cluster.consume("t"), lines());
    assert_eq!(metric(&cluster, leader, "rookery_storage_unreadable_sectors_total"), Some(1.0));
    assert!(metric(&cluster, leader, "rookery_storage_damage_mended_total") >= Some(1.0));
    let status = scrub(&cluster, leader);
    assert_eq!((&status["damaged"], &status["logs_unread"]), (&0.into(), &0.into()), "{status}");
}

/// Batches of one record, whose locations fill several blocks of a table.
const SMALL: usize = 400;

#[test]
fn a_damaged_table_costs_no_more_than_the_replicas_that_lie_in_it() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"], "");
    cluster.rookery(&["topic", "create", "other", "--partitions", "3", "--replication-factor", "3"], "");
    let leader = cluster.leader("t", "0");
    for _ in 0..SMALL {
        cluster.until("it is written", || (cluster.produce_once(leader, "t", 0) == "NONE").then_some(()));
    }
    cluster.wait_in_sync(0);
    let written = cluster.consume("t").len();
    assert!(written >= SMALL);
    for damaged_node in [(leader + 1) % 3, leader] {
        assert!(cluster.terminate(damaged_node).success());
        damage_table(&cluster, damaged_node);
        cluster.launch(damaged_node);
        cluster.wait_ready(damaged_node);
        cluster.until("the scrub ends", || {
            cluster.post(damaged_node, "/admin/v1/scrub");
            cluster.get(damaged_node, "/admin/v1/scrub").filter(|status| status["last"].is_object())
        });
        cluster.until("the replica is repaired or copied again", || {
            let is_done = |name| metric(&cluster, damaged_node, name).unwrap_or_default() == 0.0;
            let is_repaired = is_done("rookery_storage_damaged_batches") && is_done("rookery_replica_given_up");
            let counters = ["rookery_storage_damage_mended_total", "rookery_replica_copied_anew_total"];
            let has_acted = counters.iter().any(|name| metric(&cluster, damaged_node, name).unwrap_or_default() > 0.0);
            (is_repaired && has_acted && cluster.not_ready(damaged_node).is_none()).then_some(())
        });
        cluster.wait_in_sync((damaged_node + 1) % 3);
        let status = scrub(&cluster, damaged_node);
        assert_eq!((&status["damaged"], &status["logs_unread"]), (&0.into(), &0.into()), "{status}");
        assert_eq!(cluster.consume("t").len(), written);
        cluster.until("the table is dropped", || {
            (!cluster.data_dir(damaged_node).join("log.damaged").exists()).then_some(())
        });
        assert!(!warnings(&cluster, damaged_node).contains("damaged table"), "{}", warnings(&cluster, damaged_node));
        cluster.until("the preferred leader leads", || (cluster.leader("t", "0") == leader).then_some(()));
    }
    assert_eq!(cluster.consume("t").len(), written);
}
