//! The space of deleted records comes back on a full disk, and never at the cost of a backup.
//!
//! Partitions share the store's segment files. A reclaim pass frees the space of deleted records,
//! and may relocate the live records of a segment to do so.

use crate::harness::{Cluster, Role};
use crate::small_disk::SmallDisk;
use rookery_storage::disk_space::FileSystemSpace;
use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Reclaim passes start on the lag check, which runs five times per lag limit.
const FREQUENT_PASSES: [&str; 2] = ["--set", "replica.lag.time.max.ms=1000"];

/// Records of 64 KiB.
fn lines(records: Range<usize>) -> Vec<String> {
    records.map(|n| format!("record-{n:06}-{}", "x".repeat(64 << 10))).collect()
}

#[test]
fn deleting_a_small_topic_on_a_full_disk_frees_its_space_and_writes_resume() {
    let Some(disk) = SmallDisk::new(128) else { return };
    let free_mib = || FileSystemSpace::of(&disk.data()).unwrap().available >> 20;
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    disk.place(&cluster.data_dir(0));
    let watermarks = ["--set", "log.dirs.free.bytes.soft=16777216", "--set", "log.dirs.free.bytes.hard=8388608"];
    cluster.launch_with(0, &[&watermarks[..], &FREQUENT_PASSES].concat());
    cluster.wait_ready(0);
    for topic in ["keep", "drop"] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1"], "");
    }
    // 40 and 8 MiB in one segment, whose live part is much more than the free space below.
    for round in 0..4 {
        assert!(cluster.try_produce("keep", &lines(round * 160..(round + 1) * 160)));
        assert!(cluster.try_produce("drop", &lines(0..32)));
    }
    disk.ballast(u32::try_from(free_mib() - 14).unwrap());
    cluster.wait_for_reason(0, "nearly full");
    cluster
        .until("records are refused", || (cluster.produce_once(0, "drop", 0) == "KAFKA_STORAGE_ERROR").then_some(()));

    cluster.rookery(&["topic", "delete", "drop"], "");
    cluster.until("the space is back", || (free_mib() >= 21).then_some(()));
    cluster.wait_ready(0);
    assert!(cluster.consume("keep") == lines(0..640));
    cluster.until("writes resume", || (cluster.produce_once(0, "keep", 0) == "NONE").then_some(()));
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert!(!log.contains("released the reserve file"), "relocation filled the disk\n{log}");
}

/// Every file under a directory, with its content.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    found
}

#[test]
fn a_hard_linked_backup_is_unchanged_by_a_deletion_and_can_be_restored() {
    let settings = [&["--set", "log.dirs.reserve.bytes=0"][..], &FREQUENT_PASSES].concat();
    let start = |cluster: &mut Cluster| {
        cluster.launch_with(0, &settings);
        cluster.wait_ready(0);
    };
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    start(&mut cluster);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    assert!(cluster.try_produce("t", &lines(0..64)));
    assert!(cluster.terminate(0).success());
    let (data, backup) = (cluster.data_dir(0), cluster.data_dir(0).with_extension("backup"));
    assert!(Command::new("cp").arg("-al").args([&data, &backup]).status().unwrap().success());
    let saved = contents(&backup);
    let (segment, _) = saved.iter().max_by_key(|(_, content)| content.len()).unwrap();

    start(&mut cluster);
    cluster.rookery(&["topic", "delete", "t"], "");
    cluster.until("the segment is deleted", || (segment.metadata().unwrap().nlink() == 1).then_some(()));
    assert!(cluster.terminate(0).success());
    for (path, content) in contents(&backup) {
        assert!(saved[&path] == content, "{} has changed", path.display());
    }

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&backup, &data).unwrap();
    start(&mut cluster);
    assert!(cluster.consume("t") == lines(0..64));
}
