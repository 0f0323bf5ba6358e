//! Tests `PartitionLog` against a model that is a plain vector, under random operations, crashes
//! and reopens.
//!
//! The model keeps one copy of itself per write in the store's queue: after a crash that kept n
//! writes the log must equal the copy made after the n-th.

pub mod tiering;
pub mod transactions;

use super::batch_header::testing::TestBatch;
use super::batch_header::{checked, header_of, stamped};
use super::log_directory::{LogConfig, LogDirectory};
use super::partition_log::{AppendOrigin, LeaderAppend, PartitionLog, ReadLimit, TimestampType};
use super::producer_state::ProducerState;
use super::tail_cache::TailCache;
use super::{LogClass, LogStore, MemoryStore};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{ClusterId, DirectoryId, LeaderEpoch, TopicId, TopicIdPartition};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A disk that the test can commit and crash.
pub trait TestDisk {
    fn store(&self) -> Arc<dyn LogStore>;
    /// Commits about `writes` writes, and returns how many remain queued. A real disk commits all.
    fn commit(&mut self, log: &Arc<PartitionLog>, writes: usize) -> usize;
    /// Writes that are queued.
    fn queued(&self) -> usize;
    /// Crashes, keeping `kept` queued writes, and reopens. A real disk closes cleanly instead.
    fn crash(&mut self, log: &Arc<PartitionLog>, kept: usize);
    /// A separate disk with what a crash right after the queued writes would leave.
    fn image(&self) -> Option<Arc<dyn LogStore>> {
        None
    }
}

pub struct MemoryDisk(pub Arc<MemoryStore>);

impl TestDisk for MemoryDisk {
    fn store(&self) -> Arc<dyn LogStore> {
        self.0.clone()
    }
    fn commit(&mut self, _: &Arc<PartitionLog>, writes: usize) -> usize {
        self.0.commit_some(writes);
        self.0.queued()
    }
    fn queued(&self) -> usize {
        self.0.queued()
    }
    fn crash(&mut self, _: &Arc<PartitionLog>, kept: usize) {
        self.0.crash(kept);
        self.0.reopen().unwrap();
    }
    fn image(&self) -> Option<Arc<dyn LogStore>> {
        Some(self.0.image())
    }
}

/// A batch that a client sends to the leader.
#[derive(Debug, Clone)]
pub struct LeaderBatch {
    records: i32,
    producer: Option<i64>,
    payload_bytes: usize,
    /// Relative to the wall clock.
    timestamp_delta_ms: i64,
}

impl LeaderBatch {
    const ONE_RECORD: Self = Self { records: 1, producer: None, payload_bytes: 10, timestamp_delta_ms: 0 };
}

/// A fraction is a position in the local log: 0 is its start, and 1 its end. `StepDown` ends the
/// leadership, and may also empty the log and start it at a later offset.
#[derive(Debug, Clone)]
pub enum Op {
    Lead { new_epoch: bool, batches: Vec<LeaderBatch> },
    Follow { gap: i64, new_epoch: bool, records: i32, producer: Option<i64> },
    Commit(usize),
    Truncate { fraction: f64 },
    AdvanceStart { fraction: f64 },
    Retain { keep_bytes: i64 },
    Wait { ms: i64 },
    Expire { retention_ms: i64 },
    Checkpoint { fraction: f64 },
    SetClass(LogClass),
    StepDown { truncates_fully: bool },
    Crash { kept_writes: usize },
    Transaction(transactions::TransactionOp),
    Tiering(tiering::TieringOp),
}

pub fn ops(count: usize) -> impl Strategy<Value = Vec<Op>> {
    prop::collection::vec(op(), 1..count)
}

fn op() -> impl Strategy<Value = Op> {
    let producer = prop_oneof![2 => Just(None), 3 => (0..3i64).prop_map(Some)];
    let batch = (1..5i32, producer.clone(), prop_oneof![10..200usize, 20_000..70_000usize], -20_000..1000i64).prop_map(
        |(records, producer, payload_bytes, timestamp_delta_ms)| LeaderBatch {
            records,
            producer,
            payload_bytes,
            timestamp_delta_ms,
        },
    );
    prop_oneof![
        6 => (any::<bool>(), prop::collection::vec(batch, 1..4)).prop_map(|(new_epoch, batches)| Op::Lead { new_epoch, batches }),
        3 => (0..3i64, any::<bool>(), 1..4i32, producer)
            .prop_map(|(gap, new_epoch, records, producer)| Op::Follow { gap, new_epoch, records, producer }),
        4 => (1..6usize).prop_map(Op::Commit),
        2 => (0.3..1.0f64).prop_map(|fraction| Op::Truncate { fraction }),
        1 => (0.0..1.0f64).prop_map(|fraction| Op::AdvanceStart { fraction }),
        1 => (0..300_000i64).prop_map(|keep_bytes| Op::Retain { keep_bytes }),
        3 => (0..6000i64).prop_map(|ms| Op::Wait { ms }),
        3 => (0..8000i64).prop_map(|retention_ms| Op::Expire { retention_ms }),
        2 => (0.0..1.0f64).prop_map(|fraction| Op::Checkpoint { fraction }),
        1 => prop::sample::select(LogClass::ALL[..3].to_vec()).prop_map(Op::SetClass),
        1 => any::<bool>().prop_map(|truncates_fully| Op::StepDown { truncates_fully }),
        2 => (0..6usize).prop_map(|kept_writes| Op::Crash { kept_writes }),
    ]
}

#[derive(Clone, Debug, Default)]
struct Model {
    batches: Vec<(RecordBatchHeader, Bytes)>,
    log_start: i64,
    local_start: i64,
    log_end: i64,
    /// The highest checkpointed high watermark. Markers below it count as replicated.
    checkpointed: i64,
}

impl Model {
    fn local_batches(&self) -> impl Iterator<Item = &(RecordBatchHeader, Bytes)> {
        self.batches.iter().filter(|(h, _)| h.last_offset() >= self.local_start)
    }
    fn offset_at(&self, fraction: f64) -> i64 {
        self.local_start + ((self.log_end - self.local_start) as f64 * fraction) as i64
    }
    fn truncate(&mut self, offset: i64) {
        let spanning = self.local_batches().find(|(h, _)| h.last_offset() >= offset).map(|(h, _)| h.base_offset);
        let end = spanning.map_or(offset, |base| base.clamp(self.local_start, offset));
        self.batches.retain(|(h, _)| h.last_offset() < end);
        self.log_end = end;
        self.checkpointed = self.checkpointed.min(end);
    }
    fn producers(&self) -> ProducerState {
        let mut state = ProducerState::default();
        self.batches.iter().for_each(|(header, _)| state.replay(header, 0));
        state
    }
}

struct Run<'a> {
    disk: &'a mut dyn TestDisk,
    directory: LogDirectory,
    log: Arc<PartitionLog>,
    model: Model,
    /// The model as it is on disk.
    durable: Model,
    /// The model after each write that is still queued.
    queued: VecDeque<Model>,
    epoch: i32,
    partition: TopicIdPartition,
    /// The wall clock.
    now_ms: i64,
    opened_ms: i64,
    /// When the batch with this last offset was appended.
    appended_ms: BTreeMap<i64, i64>,
    verifications: transactions::Verifications,
}

fn config() -> LogConfig {
    // Small enough that most reads go to the disk, and that snapshots are frequent.
    LogConfig { tail_cache: Arc::new(TailCache::new(100_000)), producer_snapshot_bytes: 50_000 }
}

pub fn run(disk: &mut dyn TestDisk, ops: &[Op]) {
    let partition = TopicIdPartition { topic_id: TopicId::random(), partition: 0 };
    let directory = LogDirectory::open(disk.store(), config(), 0).unwrap();
    let log = directory.get_or_create(partition, LogClass::Hours1).unwrap();
    log.store_append_times();
    disk.commit(&log, usize::MAX);
    let (model, queued) = (Model::default(), VecDeque::new());
    let mut run = Run {
        disk,
        directory,
        log,
        durable: model.clone(),
        model,
        queued,
        epoch: 0,
        partition,
        now_ms: 100_000,
        opened_ms: 0,
        appended_ms: BTreeMap::new(),
        verifications: Default::default(),
    };
    for op in ops {
        run.step(op);
        run.check(op);
    }
}

impl Run<'_> {
    /// Runs `op`, which queues the log's write for the model's last change.
    fn queue_write(&mut self, op: impl FnOnce(&Arc<PartitionLog>)) {
        let before = self.disk.queued();
        op(&self.log);
        match self.disk.queued().saturating_sub(before) {
            0 => self.durable = self.model.clone(),
            _ => self.queued.push_back(self.model.clone()),
        }
    }

    fn step(&mut self, op: &Op) {
        if matches!(op, Op::Follow { .. } | Op::Truncate { .. } | Op::StepDown { .. } | Op::Crash { .. }) {
            self.verifications.is_leader = false;
        }
        match op {
            Op::Transaction(op) => self.transact(op),
            Op::Tiering(op) => self.tier(op),
            Op::Lead { new_epoch, batches } => self.lead(*new_epoch, batches),
            Op::Follow { gap, new_epoch, records, producer } => self.follow(*gap, *new_epoch, *records, *producer),
            Op::Commit(writes) => {
                let left = self.disk.commit(&self.log, *writes);
                while self.queued.len() > left {
                    self.durable = self.queued.pop_front().expect("not empty");
                }
            }
            Op::Truncate { fraction } => {
                let offset = self.model.offset_at(*fraction);
                if offset < self.model.log_end {
                    self.model.truncate(offset);
                    let end = self.model.log_end;
                    self.queue_write(|log| assert_eq!(log.truncate_to(offset, log.end(), 0).unwrap(), end));
                }
            }
            Op::AdvanceStart { fraction } => self.advance(self.model.offset_at(*fraction)),
            Op::Retain { keep_bytes } => {
                let synced = self.log.offsets().synced_end;
                if let Some(start) = self.log.retention_candidate(0, -1, *keep_bytes, synced).unwrap() {
                    assert!(start > self.model.local_start && start <= synced);
                    let left: usize =
                        self.model.local_batches().filter(|(h, _)| h.base_offset >= start).map(|(h, _)| h.size()).sum();
                    assert!(left as i64 >= *keep_bytes, "{left} bytes left of {keep_bytes} to keep");
                    self.advance(start);
                }
            }
            Op::Wait { ms } => self.now_ms += ms,
            Op::Expire { retention_ms } => self.expire(*retention_ms),
            Op::Checkpoint { fraction } => {
                let high_watermark = self.model.offset_at(*fraction).min(self.log.offsets().synced_end);
                let before = self.disk.queued();
                self.log.checkpoint(high_watermark).unwrap();
                for model in [&mut self.model, &mut self.durable] {
                    model.checkpointed = model.checkpointed.max(high_watermark);
                }
                if self.disk.queued() > before {
                    self.queued.push_back(self.model.clone());
                }
            }
            Op::SetClass(class) => {
                let before = self.disk.queued();
                self.log.set_class(*class).unwrap();
                if self.disk.queued() > before {
                    self.queued.push_back(self.model.clone());
                }
            }
            Op::StepDown { truncates_fully } => {
                if *truncates_fully {
                    let start = self.model.log_end + 7;
                    self.model = Model {
                        batches: Vec::new(),
                        log_start: start,
                        local_start: start,
                        log_end: start,
                        checkpointed: start,
                    };
                    self.queue_write(|log| log.truncate_fully_and_start_at(start, log.end()).unwrap());
                }
            }
            Op::Crash { kept_writes } => {
                self.disk.crash(&self.log, *kept_writes);
                let kept = kept_writes.min(&self.queued.len()).checked_sub(1).map(|last| self.queued[last].clone());
                self.model = kept.unwrap_or_else(|| self.durable.clone());
                self.durable = self.model.clone();
                self.queued.clear();
                let late = self.log.append_as_follower(TestBatch::default().build(), self.log.end(), 0);
                assert!(late.is_err(), "an old log is dead");
                self.opened_ms = self.now_ms;
                self.directory = LogDirectory::open(self.disk.store(), config(), self.now_ms).unwrap();
                self.log = self.directory.get(&self.partition).expect("created and committed");
                assert_eq!(self.log.failure(), None);
                self.log.store_append_times();
            }
        }
    }

    fn lead(&mut self, new_epoch: bool, batches: &[LeaderBatch]) {
        self.epoch += i32::from(new_epoch);
        if new_epoch {
            self.log.assign_leader_epoch(LeaderEpoch(self.epoch)).unwrap();
        }
        let mut producers = self.model.producers();
        let mut records = BytesMut::new();
        for LeaderBatch { records: count, producer, payload_bytes, timestamp_delta_ms } in batches {
            let known = producer.and_then(|id| producers.producers().get(&id).cloned());
            let sequence = known.and_then(|e| e.batches.back().copied()).map_or(0, |b| b.last_sequence + 1);
            let producer = producer.map(|id| (id, 0, sequence));
            let payload = vec![b'x'; *payload_bytes];
            let timestamp = self.now_ms + timestamp_delta_ms;
            let sent = TestBatch { records: *count, producer, payload, timestamp, ..TestBatch::default() }.build();
            records.extend_from_slice(&sent);
            let base_offset = self.model.log_end;
            let stored = stamped(sent, base_offset, self.epoch, None).unwrap();
            let header = checked(&stored).unwrap();
            producers.replay(&header, 0);
            self.model.log_end = header.last_offset() + 1;
            self.appended_ms.insert(header.last_offset(), self.now_ms);
            self.model.batches.push((header, stored));
        }
        let options = LeaderAppend {
            leader_epoch: LeaderEpoch(self.epoch),
            timestamp_type: TimestampType::CreateTime,
            origin: AppendOrigin::Client,
            now_ms: self.now_ms,
        };
        let end = self.model.log_end;
        self.queue_write(|log| {
            let info = log.append_as_leader(records.clone().freeze(), options).unwrap();
            assert!(!info.duplicate);
            assert_eq!(info.last_offset, end - 1);
        });
    }

    fn follow(&mut self, gap: i64, new_epoch: bool, records: i32, producer: Option<i64>) {
        self.epoch += i32::from(new_epoch);
        let known = producer.and_then(|id| self.model.producers().producers().get(&id).cloned());
        let sequence = known.and_then(|e| e.batches.back().copied()).map_or(0, |b| b.last_sequence + 1);
        let batch = TestBatch {
            base_offset: self.model.log_end + gap,
            leader_epoch: self.epoch,
            records,
            producer: producer.map(|id| (id, 0, sequence)),
            ..TestBatch::default()
        }
        .build();
        let header = header_of(&batch).unwrap();
        self.model.log_end = header.last_offset() + 1;
        self.model.batches.push((header, batch.clone()));
        let now_ms = self.now_ms;
        self.appended_ms.insert(header.last_offset(), now_ms);
        self.queue_write(|log| assert_eq!(log.append_as_follower(batch, log.end(), now_ms), Ok(log.end())));
    }

    /// Retention by time deletes nothing too early, and leaves no first batch that is overdue.
    fn expire(&mut self, retention_ms: i64) {
        /// The log rounds arrival times up, by less than this at the ages that `Op::Expire` draws.
        const ARRIVAL_ROUNDING_MS: i64 = 2000;
        let oldest_kept = self.now_ms - retention_ms;
        let synced = self.log.offsets().synced_end;
        while let Some(start) = self.log.retention_candidate(self.now_ms, retention_ms, -1, synced).unwrap() {
            assert!(start > self.model.local_start && start <= synced);
            for (header, _) in self.model.local_batches().filter(|(h, _)| h.base_offset < start) {
                assert!(
                    header.last_offset() < start && header.max_timestamp < oldest_kept,
                    "{header:?} has not expired"
                );
                assert!(self.appended_ms[&header.last_offset()] <= oldest_kept, "{header:?} has just arrived");
            }
            self.advance(start);
        }
        let first = self.model.local_batches().next().filter(|(h, _)| h.last_offset() < synced);
        if let Some((header, _)) = first {
            let arrived_ms = self.appended_ms[&header.last_offset()].max(self.opened_ms);
            // The log deletes single batches only once the first is overdue by a tenth of the
            // retention time.
            let grace_ms = retention_ms / 10;
            let is_overdue =
                header.max_timestamp < oldest_kept - grace_ms && arrived_ms <= oldest_kept - ARRIVAL_ROUNDING_MS;
            assert!(!is_overdue || self.log.class() == LogClass::Compacted, "{header:?} is still there");
        }
    }

    /// Advances the log start, in the log and in the model.
    fn advance(&mut self, start: i64) {
        if start > self.model.log_start {
            self.model.log_start = start;
            self.model.local_start = self.model.local_start.max(start);
            self.queue_write(|log| _ = log.advance_log_start(start, Default::default()).unwrap());
        }
    }

    fn check(&self, op: &Op) {
        let offsets = self.log.offsets();
        assert_eq!((offsets.log_start, offsets.log_end), (self.model.log_start, self.model.log_end), "{op:?}");
        assert!(offsets.synced_end <= offsets.log_end);
        self.check_batches(op);
        self.check_remote_offsets();
        self.check_epochs();
        self.check_append_times(op);
        self.check_producers(op);
        self.check_transactions(op);
    }

    fn check_batches(&self, op: &Op) {
        let mut read = Vec::new();
        let mut at = self.model.local_start;
        while at < self.model.log_end {
            let part = self.log.read(at, i64::MAX, ReadLimit { max_bytes: 50_000, at_least_one: true }).unwrap();
            if part.batches.is_empty() {
                break;
            }
            at = part.next_offset;
            read.extend(part.batches);
        }
        let local: Vec<Bytes> = self.model.local_batches().map(|(_, bytes)| bytes.clone()).collect();
        assert!(read == local, "after {op:?}: read {} batches, the model holds {}", read.len(), local.len());
    }

    fn check_append_times(&self, op: &Op) {
        for (header, _) in self.model.local_batches() {
            let interval = self.log.appended_ms(header.last_offset(), self.now_ms);
            let appended_ms = self.appended_ms[&header.last_offset()];
            // A crash may undo a truncation, and the model then has the time of the replacement.
            let may_be_older = appended_ms <= self.opened_ms && *interval.start() <= appended_ms;
            assert!(interval.contains(&appended_ms) || may_be_older, "after {op:?}: {header:?} in {interval:?}");
        }
    }

    fn check_epochs(&self) {
        let mut ends: Vec<(i32, i64)> = Vec::new();
        for (header, _) in self.model.local_batches() {
            match ends.last_mut() {
                Some((epoch, end)) if *epoch != header.partition_leader_epoch => {
                    *end = header.base_offset;
                    ends.push((header.partition_leader_epoch, self.model.log_end));
                }
                Some(_) => {}
                None => ends.push((header.partition_leader_epoch, self.model.log_end)),
            }
            assert_eq!(self.log.epoch_of(header.last_offset()), Some(LeaderEpoch(header.partition_leader_epoch)));
        }
        for (epoch, end) in ends {
            let epoch_end = self.log.end_offset_for_epoch(LeaderEpoch(epoch)).expect("an epoch with records is known");
            assert_eq!((epoch_end.epoch.0, epoch_end.end_offset), (epoch, end));
        }
    }

    fn check_producers(&self, op: &Op) {
        let (expected, known) = (self.model.producers(), self.log.producers());
        assert_eq!(known.snapshot_bytes(), known.encode().len(), "the count of batches after {op:?}");
        for (id, entry) in expected.producers().range(..transactions::PRODUCERS.start) {
            let last = entry.batches.back().expect("every model producer has written");
            // The log may remember or forget what lies below its start.
            if last.first_offset < self.model.local_start {
                continue;
            }
            let found = known.producers().get(id).and_then(|e| e.batches.back());
            assert_eq!(found, Some(last), "producer {id} after {op:?}");
        }
        for (id, entry) in known.producers() {
            if let Some(last) = entry.batches.back() {
                assert!(last.last_offset < self.model.log_end, "producer {id} remembers what was truncated, {op:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn the_log_equals_a_vector_over_memory(ops in ops(60)) {
        let clock = Arc::new(|| Duration::ZERO);
        let mut disk = MemoryDisk(MemoryStore::new(DirectoryId::random(), ClusterId::random(), clock));
        run(&mut disk, &ops);
    }
}

#[test]
fn an_emptied_log_keeps_its_leader_epoch_when_it_continues_after_a_gap() {
    let ops = [
        Op::Lead { new_epoch: false, batches: vec![LeaderBatch::ONE_RECORD] },
        Op::Wait { ms: 5400 },
        Op::Commit(1),
        Op::Expire { retention_ms: 0 },
        Op::Commit(1),
        Op::Checkpoint { fraction: 0.0 },
        Op::Follow { gap: 1, new_epoch: false, records: 1, producer: None },
        Op::Crash { kept_writes: 2 },
    ];
    let clock = Arc::new(|| Duration::ZERO);
    run(&mut MemoryDisk(MemoryStore::new(DirectoryId::random(), ClusterId::random(), clock)), &ops);
}
