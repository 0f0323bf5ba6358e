//! Tests backups of an open store. The progress callback decides what happens in the middle of one.
//!
//! The *journal* is the files that batches are written to, and the *index* is RocksDB. *Reclaim* is
//! the garbage collector, which *relocates* live batches out of files that also hold deleted ones.

use super::super::tests::{EVERYTHING, append, copy, files_ending, logs, new_partition, newest_journal, open};
use super::files::{files_below, names_in};
use super::pins::PINS;
use super::*;
use crate::backup::{BackupProgress, ExpectedOrigin, OnProgress};
use crate::disk_space::SpacePressure;
use crate::{DataDirectory, Durability, LogClass, LogDirectory, LogStore, PartitionLog, RocksDbStore};
use bytes::Bytes;
use rookery_raft::ids::NodeId;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

struct OpenNode {
    log: Arc<PartitionLog>,
    logs: LogDirectory,
    store: Arc<RocksDbStore>,
    temp: tempfile::TempDir,
}

impl OpenNode {
    /// A node with 25 batches, in the journal and in the index.
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let store = open(&temp.path().join("node"));
        // Reclaim then relocates at once.
        store.set_space_pressure(SpacePressure { is_short: true, refused_below: 0 });
        let logs = logs(&store);
        let log = logs.get_or_create(new_partition(), LogClass::Hours256).unwrap();
        append(&log, 20, 100_000);
        append(&log, 5, 10);
        Self { log, logs, store, temp }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    fn back_up(&self, to: &str, report: OnProgress) -> io::Result<()> {
        create(&self.path("node"), &self.path(to), false, report).map(drop)
    }

    fn restore(&self, from: &str, to: &str, report: OnProgress) -> io::Result<()> {
        restore(&self.path(from), &self.path(to), ExpectedOrigin::default(), None, report).map(drop)
    }

    fn batches(&self) -> Vec<Bytes> {
        self.log.read(0, i64::MAX, EVERYTHING).unwrap().batches
    }

    fn restored_batches(&self, from: &str, to: &str) -> Vec<Bytes> {
        self.restore(from, to, &mut |_| {}).unwrap();
        let log = logs(&open(&self.path(to))).get(&self.log.topic_id_partition()).unwrap();
        log.read(0, i64::MAX, EVERYTHING).unwrap().batches
    }

    /// Appends a batch between garbage, and has reclaim relocate it.
    fn churn(&self) {
        let gone = new_partition();
        append(&self.logs.get_or_create(gone, LogClass::Hours1).unwrap(), 1, 300_000);
        append(&self.log, 1, 2000);
        self.logs.delete(&gone).unwrap();
        self.store.reclaim().unwrap();
    }
}

fn is_start_of_copy(progress: BackupProgress) -> bool {
    progress.step == "copying" && progress.done == 0
}

#[test]
fn a_backup_keeps_what_the_node_deletes_during_the_copy() {
    let node = OpenNode::new();
    let written = node.batches();
    let segment = newest_journal(&node.path("node"));
    let mut delete = |progress| {
        if is_start_of_copy(progress) {
            node.logs.delete(&node.log.topic_id_partition()).unwrap();
            node.store.reclaim().unwrap();
        }
    };
    node.back_up("backup", &mut delete).unwrap();
    assert!(!segment.exists() && !node.path("node").join(PINS).exists());
    assert!(node.restored_batches("backup", "restored") == written);
}

#[test]
fn backups_are_complete_while_rocksdb_begins_new_manifests() {
    let node = OpenNode::new();
    let written = node.batches();
    let manifest = || fs::read_to_string(node.path("node/log/CURRENT")).unwrap();
    std::thread::scope(|scope| {
        let checkpoints = scope.spawn(|| {
            let mut manifests = std::collections::BTreeSet::new();
            for _ in 0..1000 {
                append(&node.log, 1, 10);
                node.store.reclaim().unwrap();
                if manifests.insert(manifest()) && manifests.len() > 3 {
                    return;
                }
            }
            panic!("the manifest only grows");
        });
        for number in (0..).take_while(|number| *number == 0 || !checkpoints.is_finished()) {
            let [backup, restored] = ["backup", "restored"].map(|name| format!("{name}{number}"));
            node.back_up(&backup, &mut |_| {}).unwrap();
            assert!(node.restored_batches(&backup, &restored).starts_with(&written));
            [backup, restored].iter().for_each(|name| fs::remove_dir_all(node.path(name)).unwrap());
        }
    });
}

#[test]
fn the_journal_is_cut_before_later_commits_in_zero_filled_space() {
    let node = OpenNode::new();
    // Until the file is longer than its commits.
    let size = || newest_journal(&node.path("node")).metadata().unwrap().len();
    let mut before = size();
    while size() < before + (32 << 10) {
        before = size();
        append(&node.log, 1, 10);
    }
    let written = node.batches();
    node.back_up("backup", &mut |progress| append(&node.log, usize::from(is_start_of_copy(progress)), 10)).unwrap();
    assert!(node.restored_batches("backup", "restored") == written);
}

#[test]
fn backups_beside_appends_and_relocation_hold_all_earlier_batches() {
    for durability in [Durability::Fsync, Durability::Os] {
        let node = OpenNode::new();
        node.log.set_durability(durability).unwrap();
        std::thread::scope(|scope| {
            let backups = scope.spawn(|| {
                for round in 0..6 {
                    let acknowledged = node.log.offsets().log_end - 1;
                    node.back_up(&round.to_string(), &mut |_| {}).unwrap();
                    let restored = node.restored_batches(&round.to_string(), &format!("restored-{round}"));
                    assert!(restored.len() as i64 >= acknowledged && node.batches().starts_with(&restored));
                }
            });
            while !backups.is_finished() {
                node.churn();
            }
        });
        assert!(!files_ending(&node.path("node"), "moved").is_empty());
    }
}

#[test]
fn the_node_takes_links_from_a_running_backup_only_when_its_disk_is_short() {
    let node = OpenNode::new();
    let release = |is_short| release_pins(&node.path("node"), is_short).unwrap();
    node.back_up("kept", &mut |_| release(false)).unwrap();
    let error = node.back_up("cancelled", &mut |_| release(true)).unwrap_err();
    assert!(error.to_string().contains("the node cancelled the backup"), "{error}");
    assert!(!node.path("cancelled").exists());
    assert_eq!(newest_journal(&node.path("node")).metadata().unwrap().nlink(), 1);
}

#[test]
fn a_damaged_batch_fails_the_backup_unless_it_is_allowed() {
    let node = OpenNode::new();
    let segment = fs::File::options().write(true).open(newest_journal(&node.path("node"))).unwrap();
    node.store.reclaim().unwrap();
    segment.write_all_at(b"damage", 50_000).unwrap();
    let error = node.back_up("backup", &mut |_| {}).unwrap_err();
    assert!(error.to_string().contains(".journal is missing or corrupt"), "{error}");
    assert!(!node.path("backup").exists());
    assert_eq!(create(&node.path("node"), &node.path("backup"), true, &mut |_| {}).unwrap().damaged, 1);
}

#[test]
fn an_interrupted_restore_never_starts_and_can_be_repeated() {
    let node = OpenNode::new();
    node.back_up("backup", &mut |_| {}).unwrap();
    let mut states = Vec::new();
    let mut keep_state = |_| {
        states.push(format!("state-{}", states.len()));
        copy(&node.path("restored"), &node.path(states.last().unwrap()));
    };
    node.restore("backup", "restored", &mut keep_state).unwrap();
    // Just before the last rename.
    fs::rename(node.path("restored/directory.json"), node.path("restored/restore.partial")).unwrap();
    states.push("restored".to_owned());
    for state in &states {
        let error = DataDirectory::open(&node.path(state), NodeId(1)).err().unwrap();
        assert!(error.to_string().contains("`rookery restore`"), "{error}");
        assert!(node.restored_batches("backup", state) == node.batches());
    }
}

#[test]
fn a_repeated_run_deletes_no_file_that_it_did_not_write() {
    let node = OpenNode::new();
    for (name, files) in [("a", ["backup.partial", "notes"]), ("b", ["data", "lost+found"])] {
        fs::create_dir(node.path(name)).unwrap();
        files.iter().for_each(|file| fs::write(node.path(name).join(file), "").unwrap());
        assert!(node.back_up(name, &mut |_| {}).unwrap_err().to_string().contains("is not empty"));
        assert_eq!(names_in(&node.path(name)).unwrap(), files);
    }
}

#[test]
fn other_files_are_kept_and_all_are_private() {
    let node = OpenNode::new();
    fs::create_dir(node.path("node/audit")).unwrap();
    fs::write(node.path("node/audit/1.jsonl"), "entry").unwrap();
    node.back_up("backup", &mut |_| {}).unwrap();
    node.restore("backup", "restored", &mut |_| {}).unwrap();
    assert_eq!(fs::read(node.path("restored/audit/1.jsonl")).unwrap(), b"entry");
    for root in [node.path("backup"), node.path("restored")] {
        for (file, _) in files_below(&root, |_| false).unwrap() {
            assert!(file.ancestors().all(|path| root.join(path).metadata().unwrap().mode() & 0o077 == 0), "{file:?}");
        }
    }
}
