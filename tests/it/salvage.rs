//! A damaged index: a node with replicas heals by itself, and a single node with one command.
//!
//! A salvage rebuilds a damaged store from what is readable, and reports what is lost. The damaged
//! one is kept as the old store. The file `log.replicated` records that other replicas have the
//! node's data.

mod bucket;
mod campaign;
mod exits;

use crate::harness::{Cluster, Role, expected, rookery};
use crate::small_disk::SmallDisk;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

const PARTITIONS: usize = 3;

/// Batches of one small record lie in the index, and the larger ones in segments.
fn write(cluster: &Cluster, topic: &str, rounds: usize) {
    for partition in 0..PARTITIONS {
        for _ in 0..rounds {
            let has_written = |node| cluster.produce_once(node, topic, partition as i32) == "NONE";
            cluster.until("it is written", || (0..cluster.nodes.len()).any(has_written).then_some(()));
        }
    }
    cluster.produce(topic, 0..1000);
}

/// The files of a store whose names contain `part`, the largest last.
fn files(cluster: &Cluster, i: usize, part: &str) -> Vec<PathBuf> {
    let mut found: Vec<_> =
        fs::read_dir(cluster.data_dir(i).join("log")).unwrap().map(|it| it.unwrap().path()).collect();
    found.retain(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.contains(part) && !name.ends_with(".trash") && path.metadata().unwrap().len() > 0
    });
    found.sort_by_key(|path| path.metadata().unwrap().len());
    found
}

fn zero_sector(path: &PathBuf, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes.iter_mut().skip(at / 512 * 512).take(512).for_each(|byte| *byte = 0);
    fs::write(path, bytes).unwrap();
}

/// Damages the RocksDB manifest of the index, so that the store cannot open.
pub fn damage_manifest(cluster: &Cluster, i: usize) {
    zero_sector(&files(cluster, i, "MANIFEST")[0], 0);
}

pub fn has_old_store(cluster: &Cluster, i: usize) -> bool {
    cluster.data_dir(i).join("log.old-1").exists()
}

pub fn warnings(cluster: &Cluster, i: usize) -> String {
    cluster.get(i, "/health/ready").map_or_else(String::new, |health| health["warnings"].to_string())
}

/// Runs `rookery salvage --yes` on node 1, which accepts its losses, and returns the report.
pub fn accept_losses(cluster: &Cluster) -> Value {
    let data_dir = cluster.data_dir(0);
    let output = rookery(&["salvage", "--yes", "--output", "json", "--data-dir", data_dir.to_str().unwrap()], "");
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The part of a report about partition 0 of a topic.
fn reported<'a>(report: &'a Value, topic: &str) -> &'a Value {
    report["partitions"].as_array().unwrap().iter().find(|log| log["topic"] == topic).unwrap_or(&Value::Null)
}

/// Starts a node, and waits until its own copy of everything is intact and in sync.
fn heal(cluster: &mut Cluster, i: usize) {
    cluster.launch(i);
    cluster.wait_ready(i);
    cluster.until("a scrub finds nothing, and nothing is left to copy or delete", || {
        cluster.post(i, "/admin/v1/scrub");
        let is_over = |status: &Value| status["running"] == false;
        let status = cluster.until("the scrub has ended", || cluster.get(i, "/admin/v1/scrub").filter(is_over));
        let is_clean = status["damaged"] == 0 && status["logs_unread"] == 0;
        (is_clean && !warnings(cluster, i).contains("offline") && !has_old_store(cluster, i)).then_some(())
    });
    cluster.wait_ready(i);
    cluster.wait_in_sync((i + 1) % 3);
}

/// The first runs destroy each kind of file of the index, and the others choose at random.
#[test]
fn three_replicas_need_no_operator() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "3"], "");
    for seed in rookery_testing::seeds(3, 20) {
        let random = &mut StdRng::seed_from_u64(seed);
        let damaged_node = seed as usize % 3;
        write(&cluster, "t", 20);
        cluster.wait_in_sync(damaged_node);
        let written = cluster.consume("t");
        if seed < 3 || random.random_bool(0.5) {
            assert!(cluster.terminate(damaged_node).success());
        } else {
            cluster.kill(damaged_node);
        }
        if let Some(part) = ["MANIFEST", ".sst", "CURRENT"].get(seed as usize) {
            let path = files(&cluster, damaged_node, part).pop().unwrap();
            fs::write(&path, vec![0; path.metadata().unwrap().len() as usize]).unwrap();
        } else {
            let all = [".sst", ".journal", ".moved", "MANIFEST", "catalog"]
                .map(|part| files(&cluster, damaged_node, part))
                .concat();
            let path = &all[random.random_range(0..all.len())];
            let mut bytes = fs::read(path).unwrap();
            let at = random.random_range(0..=bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0));
            println!("seed {seed}: byte {at} of {}", path.display());
            if random.random_bool(0.3) {
                bytes[at] ^= 1 << random.random_range(0..8);
                fs::write(path, bytes).unwrap();
            } else {
                zero_sector(path, at);
            }
        }
        heal(&mut cluster, damaged_node);
        let leads = |partition: usize| cluster.leader("t", &partition.to_string()) == damaged_node;
        cluster.until("it leads again", || (0..PARTITIONS).any(leads).then_some(()));
        assert!(cluster.consume("t") == written, "seed {seed}");
        let log = fs::read_to_string(cluster.log(damaged_node)).unwrap();
        cluster.until("it is noted", || cluster.data_dir(damaged_node).join("log.replicated").exists().then_some(()));
        assert!(seed >= 3 || log.contains("deleted an old store"), "{}", cluster.tail(damaged_node));
    }
}

#[test]
fn a_replica_outside_the_isr_does_not_count_as_another_copy() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "2"], "");
    let marked =
        |cluster: &Cluster| Vec::from_iter((0..3).filter(|i| cluster.data_dir(*i).join("log.replicated").exists()));
    let replicas = cluster.until("both replicas note the other", || Some(marked(&cluster)).filter(|it| it.len() == 2));
    cluster.kill(replicas[0]);
    cluster.until("the last copy notes that", || (!marked(&cluster).contains(&replicas[1])).then_some(()));
}

#[test]
fn a_single_node_serves_all_that_is_readable_after_one_command() {
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3"], "");
    write(&cluster, "t", 320);
    let written = cluster.consume("t").len();
    let data_dir = cluster.data_dir(0);
    let salvage = |more: &[&str]| rookery(&[&["salvage", "--data-dir", data_dir.to_str().unwrap()], more].concat(), "");
    let refused = salvage(&[]);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("running"), "{refused:?}");

    assert!(cluster.terminate(0).success());
    damage_manifest(&cluster, 0);
    cluster.launch_all();
    assert_eq!(cluster.consume("t").len(), written);
    cluster.until("it names the command", || warnings(&cluster, 0).contains("rookery salvage").then_some(()));
    assert!(!data_dir.join("log.replicated").exists());
    assert!(!salvage(&["--discard"]).status.success() && has_old_store(&cluster, 0));
    assert!(salvage(&["--discard", "--yes"]).status.success() && !has_old_store(&cluster, 0));
    cluster.until("the warning ends", || (!warnings(&cluster, 0).contains("rookery salvage")).then_some(()));

    assert!(cluster.terminate(0).success());
    let table = files(&cluster, 0, ".sst").pop().unwrap();
    zero_sector(&table, 6144);
    let dry_run = String::from_utf8(salvage(&["--dry-run"]).stdout).unwrap();
    assert!(dry_run.contains("t-0 (end offset") && dry_run.contains("2 of 3 partitions without loss"), "{dry_run}");
    assert!(!has_old_store(&cluster, 0));
    let report: Value = serde_json::from_slice(&salvage(&["--yes", "--output", "json"]).stdout).unwrap();
    let ranges = report["partitions"].as_array().unwrap().iter().flat_map(|log| log["lost"].as_array().unwrap());
    let lost: u64 = ranges.map(|lost| lost["end"].as_u64().unwrap() - lost["start"].as_u64().unwrap()).sum();
    assert!((1..150).contains(&lost), "one block of locations: {report}");
    cluster.launch_all();
    assert_eq!(cluster.consume("t").len(), written - lost as usize);
    write(&cluster, "t", 1);
    assert_eq!(cluster.consume("t").len(), written - lost as usize + 1003);
    assert!(!warnings(&cluster, 0).contains("INTACT COPY"), "{}", warnings(&cluster, 0));
    cluster.until("the old store is reported", || warnings(&cluster, 0).contains("--discard").then_some(()));
    cluster.until("it can be discarded", || salvage(&["--discard", "--yes"]).status.success().then_some(()));
    cluster.until("no finding is left", || (!warnings(&cluster, 0).contains("salvage")).then_some(()));
}

#[test]
fn a_disk_without_space_for_a_second_index_keeps_its_store_until_there_is_space() {
    let Some(disk) = SmallDisk::growable(192) else { return };
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]).with_real_defaults();
    disk.place(&cluster.data_dir(1));
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.produce("t", 0..100);
    assert!(cluster.terminate(1).success());
    damage_manifest(&cluster, 1);
    // The node would release its reserve file, which frees enough space for so small an index.
    fs::remove_file(cluster.data_dir(1).join("reserve")).unwrap();
    disk.fill();
    cluster.launch(1);
    cluster.wait_for_reason(1, "rookery salvage");
    assert!(!has_old_store(&cluster, 1));
    disk.drop_filling();
    cluster.wait_ready(1);
    assert_eq!(cluster.consume("t"), expected(100));
}
