//! For tests: a store with every kind of removed batch, and the check of its salvage (the rebuild
//! of its damaged index).

use crate::batch_header::header_of;
use crate::compaction_model::{EAGER, LIMITS, as_leader};
use crate::rocksdb::database::{families, family_names};
use crate::rocksdb::journal_tests::image_of;
use crate::rocksdb::reclaim::extent_tests::{stamp, sweep};
use crate::rocksdb::reclaim::tests::seal;
use crate::rocksdb::tests::{EVERYTHING, closed, logs, new_partition, open, synced};
use crate::rocksdb::writer::Engine;
use crate::rocksdb::{RocksDbStore, salvage};
use crate::salvage::{LogLoss, SalvageReport, Uncertainty};
use crate::{CleanerBounds, LogClass, LogStore, PartitionLog, StorageError};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

/// How the store's last run ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Killed,
    Closed,
    /// The journal then replaces no lost block.
    Restarted,
}

/// What consumers get from one log.
#[derive(Default, PartialEq, Debug)]
pub struct Content {
    pub start: i64,
    pub end: i64,
    /// The batches with records, by last offset.
    pub batches: BTreeMap<i64, Bytes>,
    /// Those of them that a `read_committed` consumer gets.
    pub committed: BTreeSet<i64>,
}

pub type Contents = BTreeMap<TopicIdPartition, Content>;

struct Workload {
    logs: [Arc<PartitionLog>; 5],
    random: StdRng,
    epoch: i32,
    sequence: i32,
}

impl Workload {
    fn write(&mut self, rounds: usize) {
        let [.., transactional, _] = &self.logs;
        for _ in 0..rounds {
            for log in &self.logs {
                let length = [100, 100, 100, 1000, 1000, 5000][self.random.random_range(0..6)];
                let value = vec![self.random.random_range(1..=255); length];
                let mut builder = RecordBatchBuilder::new();
                if Arc::ptr_eq(log, transactional) {
                    builder = builder.producer(7, 0, self.sequence).transactional(true);
                    self.sequence += 1;
                }
                let is_tombstone = self.random.random_ratio(1, 5);
                builder.push(1, Some(&[self.random.random_range(0..30)]), (!is_tombstone).then_some(&value), &[]);
                log.append_as_leader(builder.build().unwrap().into_bytes(), as_leader(self.epoch, 0)).unwrap();
            }
            if self.sequence % 2 == 0 {
                let marker = TransactionMarker::new(7, 0, 0, self.random.random_bool(0.5)).to_batch(0);
                transactional.append_as_leader(marker.into_bytes(), as_leader(self.epoch, 0)).unwrap();
            }
            self.logs.iter().for_each(synced);
        }
    }

    fn checkpoint(&self, store: &RocksDbStore) {
        self.logs.iter().for_each(|log| log.checkpoint(log.offsets().log_end).unwrap());
        store.commit_queue(store.generation()).unwrap().settle().unwrap();
        store.with_engine(Engine::checkpoint).unwrap();
    }
}

fn clean(log: &Arc<PartitionLog>) {
    let end = log.offsets().log_end;
    let bounds = CleanerBounds { high_watermark: end, last_stable_offset: end };
    let mut pass = log.begin_cleaning(&EAGER, bounds, 1 << 20, 0).unwrap().unwrap();
    while !pass.step(1 << 20, LIMITS, 0).unwrap().is_done {
        log.when_written().blocking_recv().unwrap().unwrap();
    }
}

/// Writes the test store. Older tables still hold the batches that were truncated, deleted and
/// compacted.
pub fn template(has_extents: bool, ending: Ending) -> (TempDir, Contents) {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    if has_extents {
        stamp(&store);
    }
    // RocksDB must not merge the tables, in this run or the next.
    let db = store.with_engine(|engine| engine.index.current().cloned()).unwrap();
    families(&db).for_each(|family| db.set_options_cf(&family, &[("disable_auto_compactions", "true")]).unwrap());
    drop(db);
    let directory = logs(&store);
    let create = |class| directory.get_or_create(new_partition(), class).unwrap();
    let classes = [LogClass::Hours256, LogClass::Hours256, LogClass::Hours256, LogClass::Infinite, LogClass::Compacted];
    let mut workload = Workload { logs: classes.map(create), random: StdRng::seed_from_u64(1), epoch: 1, sequence: 0 };
    workload.write(40);
    seal(&store);
    sweep(&store);
    workload.write(20);
    workload.checkpoint(&store);
    let [overwritten, shortened, deleted, _, compacted] = workload.logs.clone();
    overwritten.truncate_to(30, overwritten.end(), 0).unwrap();
    deleted.advance_log_start(20, Default::default()).unwrap();
    clean(&compacted);
    workload.epoch = 2;
    workload.write(10);
    workload.checkpoint(&store);
    workload.write(10);
    shortened.truncate_to(65, shortened.end(), 0).unwrap();
    // Damage to the last commit looks like a torn write, so that one holds nothing of interest.
    synced(&shortened);
    create(LogClass::Hours1).checkpoint(0).unwrap();
    store.commit_queue(store.generation()).unwrap().settle().unwrap();
    let contents = workload.logs.iter().map(|log| (log.topic_id_partition(), content(log).unwrap())).collect();
    if ending != Ending::Killed {
        workload.checkpoint(&store);
        store.close().unwrap();
    }
    if ending == Ending::Restarted {
        let marks = temp.path().join("log.damaged");
        std::fs::write(&marks, Vec::from_iter(family_names()).join("\n")).unwrap();
        store.reopen().and_then(|_| store.close()).unwrap();
        std::fs::remove_file(marks).unwrap();
    }
    (image_of(temp.path()), contents)
}

/// 0.3.0 has the format of 0.2.0 until it is finalized.
pub const RELEASES: [&str; 2] = ["data/2dd6ccb2-directory-3-metadata-5", "data/717520e3-directory-4-metadata-7"];

pub fn fixture(name: &str) -> String {
    format!("{}/../../tests/fixtures/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"))
}

pub fn extracted(name: &str) -> TempDir {
    let temp = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    assert!(tar.args(["--no-same-owner", "-xzf", &fixture(name), "-C"]).arg(temp.path()).status().unwrap().success());
    temp
}

/// A store that a release has written and the current version has never opened.
pub fn released(name: &str) -> (TempDir, Contents) {
    let temp = extracted(name);
    let image = image_of(temp.path());
    let logs = logs(&open(image.path())).logs();
    (temp, logs.iter().map(|log| (log.topic_id_partition(), content(log).unwrap())).collect())
}

/// Reads a whole log as a consumer does.
pub fn content(log: &PartitionLog) -> Result<Content, StorageError> {
    let mut found = Content { start: log.local_start(), end: log.offsets().log_end, ..Content::default() };
    let stable_end = log.last_stable_offset(found.end);
    let mut aborts = log.aborted_transactions(found.start..found.end)?;
    let mut aborting = BTreeSet::new();
    let mut next = found.start;
    while next < found.end {
        let read = log.read(next, i64::MAX, EVERYTHING)?;
        next = read.next_offset;
        for batch in read.batches {
            let header = header_of(&batch)?;
            aborting.extend(
                aborts
                    .extract_if(.., |abort| abort.first_offset <= header.last_offset())
                    .map(|abort| abort.producer_id),
            );
            if TransactionMarker::parse(&batch).is_some_and(|marker| !marker.committed) {
                aborting.remove(&header.producer_id);
            } else if !header.is_control() && header.records_count > 0 {
                let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
                found
                    .committed
                    .extend((!is_aborted && header.last_offset() < stable_end).then_some(header.last_offset()));
                found.batches.insert(header.last_offset(), batch);
            }
        }
    }
    Ok(found)
}

/// Opens a store as a node does.
pub fn open_like_a_node(path: &Path) -> Result<Arc<RocksDbStore>, StorageError> {
    let store = closed(path);
    store.enable_salvage();
    store.reopen()?;
    // RocksDB's exit handlers, which the open has registered, must not run first.
    #[cfg(target_env = "gnu")]
    crate::rocksdb::tests::exit_like_a_node();
    Ok(store)
}

/// Runs `rookery salvage`.
pub fn run_command(path: &Path) -> SalvageReport {
    let is_dry_run = false;
    let prepared = salvage::salvage(path, is_dry_run, &mut |_| {}).unwrap();
    prepared.replace.map(|replace| replace().unwrap());
    prepared.report
}

pub fn assert_has_all_logs(written: &Contents, report: &SalvageReport, case: &str) {
    for (id, written) in written.iter().filter(|(_, written)| !written.batches.is_empty()) {
        let count = written.batches.len();
        assert!(report.logs.iter().any(|log| log.partition == *id), "{case}: {id} is lost with {count} batches");
    }
}

/// Asserts that a salvaged store has every record that the report does not name, and no other.
/// Returns the number of batches that it lacks.
pub fn assert_as_reported(path: &Path, written: &Contents, report: &SalvageReport, case: &str) -> usize {
    let store = open_like_a_node(path).expect(case);
    let directory = logs(&store);
    let mut lacking = 0;
    for (id, written) in written {
        let Some(log) = directory.get(id) else {
            assert!(store.log_lost(), "{case}: a log is missing");
            lacking += written.batches.len();
            continue;
        };
        let reported = report.logs.iter().find(|log| log.partition == *id).expect(case);
        let LogLoss { lost, uncertain, .. } = &reported.loss;
        let case = format!("{case}: {reported:?}");
        let found = content(&log).expect(&case);
        assert_eq!(found.start..found.end, reported.offsets, "{case}");
        let may_be_older = store.log_lost() || uncertain.contains(&Uncertainty::Metadata);
        for (offset, batch) in &found.batches {
            let is_excused = (may_be_older && *offset < written.start) || (store.log_lost() && *offset >= written.end);
            assert!(written.batches.get(offset) == Some(batch) || is_excused, "{case}: offset {offset} has returned");
            let is_committed = written.committed.contains(offset) || is_excused;
            assert!(is_committed || !found.committed.contains(offset), "{case}: offset {offset} was aborted");
        }
        let may_be_short = store.log_lost() || uncertain.contains(&Uncertainty::End);
        assert!(may_be_short || found.end == written.end, "{case}: it ended at {}", written.end);
        for offset in written.batches.keys().filter(|offset| !found.batches.contains_key(offset)) {
            let is_reported = lost.iter().any(|lost| lost.contains(offset)) || (may_be_short && *offset >= found.end);
            assert!(is_reported, "{case}: offset {offset} is lost in silence");
            lacking += 1;
        }
        let hidden = written
            .committed
            .iter()
            .find(|offset| found.batches.contains_key(offset) && !found.committed.contains(offset));
        assert!(
            hidden.is_none() || may_be_short || uncertain.contains(&Uncertainty::Transactions),
            "{case}: {hidden:?}"
        );
    }
    lacking
}
