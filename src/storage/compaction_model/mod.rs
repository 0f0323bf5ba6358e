//! Compares a compacted log with its uncleaned history, under random appends, transactions,
//! cleaner steps, truncations, retention, copies and crashes.
//!
//! `history` is the uncleaned log, and `checks` compares the two. They run after every operation,
//! and after every write also on the log that a crash at that moment would leave.
//!
//! The *horizon* is the offset below which all replicas are clean, so that tombstones and markers
//! may be removed.

mod checks;
mod history;

use super::model_test::{MemoryDisk, TestDisk};
use super::tail_cache::TailCache;
use super::{
    AppendOrigin, CleanerBounds, CleanerError, CleanerPass, CleanerPolicy, LeaderAppend, LogClass, LogConfig,
    LogDirectory, LogStore, MemoryStore, PartitionLog, TimestampType,
};
use checks::{Expected, ensure};
pub(super) use checks::{read_all, records_of};
use history::History;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder, TransactionMarker};
use rookery_protocol::compression::{Compression, DecompressionLimits};
use rookery_raft::ids::{ClusterId, DirectoryId, LeaderEpoch, TopicId, TopicIdPartition};
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

pub(super) const LIMITS: DecompressionLimits = DecompressionLimits::of(4 << 20);
/// Any dirty record makes a pass due.
pub(super) const EAGER: CleanerPolicy = CleanerPolicy {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: 1000,
    segment_bytes: 0,
    segment_ms: 0,
    peer_clean_offset: 0,
    load_factor: 0.9,
    batch_bytes_max: usize::MAX,
};
pub(super) const PARTITION: TopicIdPartition =
    TopicIdPartition { topic_id: TopicId(uuid::Uuid::from_u128(7)), partition: 0 };
const OPERATIONS: usize = 220;
/// Producer 0 is idempotent, and the others are transactional.
const PRODUCERS: i64 = 3;
const VALUE_BYTES_MAX: usize = 25_000;

struct Run<'a> {
    disk: &'a mut dyn TestDisk,
    random: StdRng,
    log: Arc<PartitionLog>,
    pass: Option<CleanerPass>,
    history: History,
    /// The history that is on disk, and then the one after each queued write.
    written: VecDeque<History>,
    high_watermark: i64,
    leader_epoch: i32,
    now_ms: i64,
    has_retention: bool,
    /// The log was replaced by a follower's copy. A copy does not know what its source's cleaner
    /// relied on: that is up to the replica layer.
    is_copy: bool,
    /// `(offset, time)`: at `time`, the lower of the clean offset and the horizon was at most
    /// `offset`.
    cleaned: Vec<(i64, i64)>,
    /// Tombstones and markers below it may be gone.
    expiry_end: i64,
}

pub(super) fn memory_store() -> Arc<MemoryStore> {
    MemoryStore::new(DirectoryId::random(), ClusterId::random(), Arc::new(|| Duration::ZERO))
}

pub(super) fn open_log(store: Arc<dyn LogStore>, now_ms: i64) -> Arc<PartitionLog> {
    let config = LogConfig { tail_cache: Arc::new(TailCache::new(100_000)), producer_snapshot_bytes: 30_000 };
    let directory = LogDirectory::open(store, config, now_ms).unwrap();
    directory.get(&PARTITION).unwrap_or_else(|| directory.get_or_create(PARTITION, LogClass::Hours1).unwrap())
}

pub(super) fn as_leader(leader_epoch: i32, now_ms: i64) -> LeaderAppend {
    let leader_epoch = LeaderEpoch(leader_epoch);
    LeaderAppend { leader_epoch, timestamp_type: TimestampType::CreateTime, origin: AppendOrigin::Coordinator, now_ms }
}

fn cleaned_by_all(log: &PartitionLog) -> i64 {
    let state = log.compaction_state();
    state.clean_offset.min(state.horizon)
}

/// One run in memory.
pub(crate) fn simulate(seed: u64) -> Result<(), Violation> {
    run(&mut MemoryDisk(memory_store()), seed)
}

pub(super) fn run(disk: &mut dyn TestDisk, seed: u64) -> Result<(), Violation> {
    let mut run = Run {
        log: open_log(disk.store(), 0),
        disk,
        random: StdRng::seed_from_u64(seed),
        pass: None,
        history: History::default(),
        written: VecDeque::new(),
        high_watermark: 0,
        leader_epoch: 0,
        now_ms: 100_000,
        has_retention: seed % 2 == 1,
        is_copy: false,
        cleaned: Vec::new(),
        expiry_end: 0,
    };
    run.commit_all();
    for _ in 0..OPERATIONS {
        run.operate()?;
        run.check()?;
    }
    run.converge()
}

impl Run<'_> {
    fn operate(&mut self) -> Result<(), Violation> {
        match self.random.random_range(0..100) {
            0..25 => self.produce(),
            25..35 => {
                let producer = self.random.random_range(1..PRODUCERS);
                self.end_transaction(producer);
            }
            35..67 => self.clean(),
            67..77 => {
                let writes = self.random.random_range(1..12);
                self.commit(writes);
                let synced_end = self.log.offsets().synced_end;
                self.high_watermark = self.boundary(self.high_watermark, synced_end).max(self.boundary(0, synced_end));
            }
            77..81 => self.log.checkpoint(self.high_watermark).unwrap(),
            81..86 => {
                let ms = self.random.random_range(0..2000);
                self.wait(ms);
            }
            86..90 => self.raise_horizon(),
            90..92 => {
                let offset = self.boundary(self.high_watermark, self.history.log_end);
                ensure(self.truncate(offset) == offset, "offsets", || {
                    format!("a truncation to {offset} went further")
                })?;
            }
            92 => self.log.set_class(LogClass::ALL[self.random.random_range(0..3)]).unwrap(),
            93 => self.pass = None,
            94..96 => self.crash(),
            _ if self.has_retention => self.retain()?,
            96 if !self.is_copy => self.lose_committed_records(),
            97 | 98 => self.replace_by_copy(),
            _ => self.leader_epoch += 1,
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        let expected =
            Expected { history: &self.history, high_watermark: self.high_watermark, expiry_end: self.expiry_end };
        let Some(image) = self.disk.image() else {
            self.log.when_written().blocking_recv().unwrap().unwrap();
            self.written = VecDeque::from([self.history.clone()]);
            self.cleaned.push((cleaned_by_all(&self.log), self.now_ms));
            return expected.check(&self.log, true);
        };
        if self.written.len() <= self.disk.queued() {
            self.written.push_back(self.history.clone());
            assert_eq!(self.written.len(), self.disk.queued() + 1, "an operation queues at most one write");
            let recovered = open_log(image, self.now_ms);
            self.cleaned.push((cleaned_by_all(&recovered), self.now_ms));
            expected.check(&recovered, true)?;
        }
        expected.check(&self.log, self.disk.queued() == 0)
    }

    fn commit(&mut self, writes: usize) {
        let left = self.disk.commit(&self.log, writes);
        self.written.drain(..self.written.len() - left - 1);
    }

    fn commit_all(&mut self) {
        self.disk.commit(&self.log, usize::MAX);
        self.log.when_written().blocking_recv().unwrap().unwrap();
        self.written = VecDeque::from([self.history.clone()]);
    }

    /// `from`, or the end of a batch between it and `to`.
    fn boundary(&mut self, from: i64, to: i64) -> i64 {
        let ends = self.history.batches.iter().map(|entry| entry.batch.next_offset());
        let ends: Vec<i64> = ends.filter(|end| (from..=to).contains(end)).chain([from]).collect();
        ends[self.random.random_range(0..ends.len())]
    }

    fn produce(&mut self) {
        let codec = Compression::from_id(self.random.random_range(0..16)).unwrap_or_default();
        let mut builder = RecordBatchBuilder::new().compression(codec);
        // A negative number stands for a producer without an id.
        let producer = self.random.random_range(-2..PRODUCERS);
        if producer >= 0 {
            let (epoch, sequence) = self.history.next_of(producer);
            builder = builder.producer(producer, epoch, sequence).transactional(producer > 0);
        }
        for _ in 0..self.random.random_range(1..5) {
            // Small keys are frequent and large ones rare, so some records survive for long.
            let rarest = self.random.random_range(0..24_u8);
            let key = [self.random.random_range(0..=rarest)];
            let is_large = codec == Compression::None && self.random.random_bool(0.3);
            let value = vec![self.random.random(); if is_large { VALUE_BYTES_MAX } else { 5 }];
            let value = self.random.random_bool(0.75).then_some(&value[..]);
            builder.push(self.now_ms - self.random.random_range(0..20_000), Some(&key), value, &[]);
        }
        self.append(builder.build().unwrap());
    }

    fn end_transaction(&mut self, producer: i64) {
        let epoch = self.history.next_of(producer).0 + i16::from(self.random.random_bool(0.3));
        let marker = TransactionMarker::new(producer, epoch, 0, self.random.random_bool(0.6));
        self.append(marker.to_batch(self.now_ms - 20_000));
    }

    fn append(&mut self, batch: RecordBatch) {
        self.log.append_as_leader(batch.bytes().clone(), as_leader(self.leader_epoch, self.now_ms)).unwrap();
        self.history.push(batch.assign_offsets(self.history.log_end, self.leader_epoch));
    }

    fn bounds(&self) -> CleanerBounds {
        let high_watermark = self.high_watermark;
        CleanerBounds { high_watermark, last_stable_offset: self.log.last_stable_offset(high_watermark) }
    }

    fn clean(&mut self) {
        if self.random.random_bool(0.8) {
            self.commit_all();
        }
        let Some(pass) = &mut self.pass else {
            let expired = self.cleaned.iter().filter(|(_, time)| self.now_ms - time >= EAGER.delete_retention_ms);
            let expired_end = expired.map(|(offset, _)| *offset).max().unwrap_or(0);
            self.expiry_end = self.expiry_end.max(expired_end);
            let map_bytes = if self.random.random_bool(0.3) { 100 } else { 10_000 };
            self.pass = self.log.begin_cleaning(&EAGER, self.bounds(), map_bytes, self.now_ms).unwrap();
            return;
        };
        match pass.step([0, 30_000, 100_000, 1 << 20][self.random.random_range(0..4)], LIMITS, self.now_ms) {
            Ok(step) if !step.is_done => {}
            Ok(_) => {
                assert!(self.log.cleaner_rewrites().is_multiple_of(2), "a pass that is done has no write in flight");
                self.pass = None;
            }
            Err(CleanerError::Superseded) => self.pass = None,
            Err(error) => panic!("{error}"),
        }
    }

    fn wait(&mut self, ms: i64) {
        self.log.start_delete_retention(&EAGER, self.now_ms).unwrap();
        self.now_ms += ms;
    }

    /// Acts as if all other replicas had cleaned as far as this one.
    fn raise_horizon(&mut self) {
        self.log.update_compaction_state(|state, _| state.horizon = state.clean_offset).unwrap();
    }

    fn truncate(&mut self, offset: i64) -> i64 {
        let end = self.log.truncate_to(offset, self.log.end(), self.now_ms).unwrap();
        self.history.truncate(end);
        self.leader_epoch += 1;
        end
    }

    /// An unclean election.
    fn lose_committed_records(&mut self) {
        let offset = self.boundary(0, self.high_watermark);
        self.high_watermark = self.truncate(offset);
        if self.high_watermark == 0 {
            self.cleaned.clear();
            self.expiry_end = 0;
        }
        self.commit_all();
    }

    /// Replaces the log with what a new follower would fetch from it.
    fn replace_by_copy(&mut self) {
        let batches = read_all(&self.log);
        self.log.truncate_fully_and_start_at(0, self.log.end()).unwrap();
        for batch in batches {
            self.log.append_as_follower(batch.into_bytes(), self.log.end(), self.now_ms).unwrap();
        }
        self.is_copy = true;
        self.commit_all();
    }

    fn retain(&mut self) -> Result<(), Violation> {
        let log_start = self.history.log_start;
        let keep = self.random.random_range(0..300_000);
        let by_size = self.log.retention_candidate(self.now_ms, -1, keep, self.high_watermark).unwrap();
        if let Some(start) = by_size {
            let written = self.disk.image().map_or(self.log.clone(), |image| open_log(image, self.now_ms));
            let left: usize =
                read_all(&written).iter().filter(|b| b.last_offset() >= start).map(RecordBatch::size).sum();
            ensure(left as i64 >= keep, "size", || format!("retention leaves {left} of {keep} bytes"))?;
        }
        let by_request = (log_start + self.random.random_range(0..12)).min(self.high_watermark);
        self.history.log_start = by_size.unwrap_or(by_request);
        self.log.advance_log_start(self.history.log_start, Default::default()).unwrap();
        Ok(())
    }

    fn crash(&mut self) {
        let kept = self.random.random_range(0..self.written.len());
        let reported = self.log.compaction_state().clean_offset;
        self.pass = None;
        self.disk.crash(&self.log, kept);
        self.history = self.written[kept].clone();
        self.log = open_log(self.disk.store(), self.now_ms);
        assert!(self.log.compaction_state().clean_offset >= reported, "a reported clean offset is durable");
        self.leader_epoch += 1;
        self.commit_all();
    }

    /// A quiet log stops being due, and then holds nothing but the newest value of each key.
    fn converge(&mut self) -> Result<(), Violation> {
        (1..PRODUCERS).for_each(|producer| self.end_transaction(producer));
        // The only tombstone that stays.
        let mut tombstone = RecordBatchBuilder::new();
        tombstone.push(self.now_ms, Some(&[0]), None, &[]);
        self.append(tombstone.build().unwrap());
        self.high_watermark = self.history.log_end;
        for _ in 0..1000 {
            self.commit_all();
            self.raise_horizon();
            self.cleaned.push((cleaned_by_all(&self.log), self.now_ms));
            self.wait(EAGER.delete_retention_ms);
            self.commit_all();
            if self.pass.is_none() && !self.log.cleaner_backlog(&EAGER, self.bounds(), self.now_ms).unwrap().is_due {
                let is_clean = self.log.compaction_state().clean_offset == self.history.log_end;
                let tombstones = read_all(&self.log).iter().flat_map(records_of).filter(|r| r.value.is_none()).count();
                ensure(is_clean && tombstones == 1, "liveness", || "the cleaner has left work undone".into())?;
                if !self.has_retention {
                    self.replace_by_copy();
                }
                return self.check();
            }
            self.clean();
            self.check()?;
        }
        Err(Violation::new("liveness", "the log stays due".into()))
    }
}

#[test]
fn a_compacted_log_agrees_with_its_uncleaned_history() {
    every_seed(seeds(40, 10), simulate);
}
