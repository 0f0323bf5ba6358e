//! Transactions in the log's model test: verified writes, markers, late copies of both, and
//! producer expiry.
//!
//! The model derives every transaction from its batches alone. After each step it checks the last
//! stable offset, and what a `read_committed` consumer keeps of the log.

use super::{LeaderBatch, MemoryDisk, Op, Run, TestBatch, header_of, op, run, stamped};
use crate::{
    AbortedTransaction, AppendError, AppendOrigin, CheckedAppendError, Durability, LeaderAppend, LocalPartitionId,
    LogDirectory, LogRead, MarkerRules, MemoryStore, ReadLimit, StorageError, TimestampType, TransactionCheck,
    VerificationGuard,
};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use rookery_protocol::batch::{RecordBatchHeader, TransactionMarker};
use rookery_raft::ids::{ClusterId, DirectoryId, LeaderEpoch};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The transactional producers. Those with odd ids use transaction version 2.
pub(super) const PRODUCERS: Range<i64> = 10..13;

#[derive(Debug, Clone)]
pub enum TransactionOp {
    /// Takes a guard that the producer's next write uses.
    Verify(i64),
    Write(i64, Source),
    End {
        producer_id: i64,
        committed: bool,
        source: Source,
    },
    /// A version 2 marker in the producer's current epoch.
    RepeatMarker(i64),
    ExpireProducers,
    /// The log start advances between a consumer's reads of batches and of the index.
    DeleteDuringRead(f64),
}

/// Where a marker or a verification comes from.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Source {
    Coordinator,
    NewCoordinator,
    DeposedCoordinator,
    /// The log is a follower, and replicates the batch from its leader.
    Leader,
}

#[derive(Default)]
pub(super) struct Verifications {
    /// False once the log has followed or was reopened in the current leader epoch.
    pub is_leader: bool,
    pending: BTreeMap<i64, PendingVerification>,
}

struct PendingVerification {
    guard: VerificationGuard,
    leader_epoch: i32,
    /// A version 1 marker came after it.
    has_ended: bool,
}

/// What the log knows of a producer.
struct KnownProducer {
    epoch: i16,
    next_sequence: i32,
    coordinator_epoch: i32,
    is_open: bool,
}

pub(super) struct Transaction {
    /// The base offsets of its batches.
    pub offsets: Vec<i64>,
    pub marker_offset: Option<i64>,
    pub committed: bool,
}

type Refusal = CheckedAppendError<AppendError>;

pub fn ops(count: usize) -> impl Strategy<Value = Vec<Op>> {
    use Source::*;
    let source = || prop::sample::select(vec![Coordinator, Coordinator, NewCoordinator, DeposedCoordinator, Leader]);
    let end = |(producer_id, committed, source)| TransactionOp::End { producer_id, committed, source };
    let transaction = prop_oneof![
        5 => PRODUCERS.prop_map(TransactionOp::Verify),
        14 => (PRODUCERS, source()).prop_map(|(producer_id, source)| TransactionOp::Write(producer_id, source)),
        10 => (PRODUCERS, prop::bool::weighted(0.3), source()).prop_map(end),
        2 => Just(TransactionOp::RepeatMarker(PRODUCERS.start | 1)),
        1 => Just(TransactionOp::ExpireProducers),
        1 => (0.0..0.5f64).prop_map(TransactionOp::DeleteDuringRead),
    ];
    // The model of idempotent producers knows no expiry.
    let other = op().prop_map(|mut op| {
        match &mut op {
            Op::Lead { batches, .. } => batches.iter_mut().for_each(|batch| batch.producer = None),
            Op::Follow { producer, .. } => *producer = None,
            _ => {}
        }
        op
    });
    prop::collection::vec(prop_oneof![3 => transaction.prop_map(Op::Transaction), 2 => other], count / 2..count)
}

fn bumps_epoch(producer_id: i64) -> bool {
    producer_id % 2 == 1
}

fn leader(epoch: i32, now_ms: i64) -> LeaderAppend {
    LeaderAppend {
        leader_epoch: LeaderEpoch(epoch),
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        now_ms,
    }
}

pub(super) fn transactions_of<'a>(batches: impl Iterator<Item = &'a (RecordBatchHeader, Bytes)>) -> Vec<Transaction> {
    let mut open: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    let mut all = Vec::new();
    for (header, bytes) in batches.filter(|(header, _)| header.is_transactional()) {
        let Some(TransactionMarker { committed, .. }) = TransactionMarker::parse(bytes) else {
            open.entry(header.producer_id).or_default().push(header.base_offset);
            continue;
        };
        let marker_offset = Some(header.base_offset);
        all.extend(open.remove(&header.producer_id).map(|offsets| Transaction { offsets, marker_offset, committed }));
    }
    all.extend(open.into_values().map(|offsets| Transaction { offsets, marker_offset: None, committed: false }));
    all
}

/// The base offsets of the transactional batches that a Kafka consumer keeps of one response. It
/// knows only the producer id and the first offset of each aborted transaction.
pub(super) fn consume(read: &LogRead, mut aborted: Vec<AbortedTransaction>) -> Vec<i64> {
    let mut dropping = BTreeSet::new();
    let mut kept = Vec::new();
    for batch in &read.batches {
        let header = header_of(batch).unwrap();
        let begun = aborted.extract_if(.., |entry| entry.first_offset <= header.last_offset());
        dropping.extend(begun.map(|entry| entry.producer_id));
        match TransactionMarker::parse(batch) {
            Some(marker) if !marker.committed => _ = dropping.remove(&marker.producer_id),
            None if header.is_transactional() && !dropping.contains(&header.producer_id) => {
                kept.push(header.base_offset)
            }
            _ => {}
        }
    }
    kept
}

impl Source {
    fn coordinator_epoch(self, known: &KnownProducer) -> i32 {
        match self {
            Self::Coordinator | Self::Leader => known.coordinator_epoch.max(5),
            Self::NewCoordinator => known.coordinator_epoch.max(5) + 1,
            Self::DeposedCoordinator => known.coordinator_epoch - 1,
        }
    }
}

impl Run<'_> {
    pub(super) fn transact(&mut self, op: &TransactionOp) {
        match *op {
            TransactionOp::Verify(producer_id) => self.verify(producer_id),
            TransactionOp::Write(producer_id, source) => self.write(producer_id, source),
            TransactionOp::End { producer_id, committed, source } => self.end(producer_id, committed, source),
            TransactionOp::RepeatMarker(producer_id) => {
                let KnownProducer { epoch, coordinator_epoch, is_open, .. } = self.known(producer_id);
                let marker = TransactionMarker::new(producer_id, epoch, coordinator_epoch, true);
                let refusal = AppendError::InvalidProducerEpoch { producer_id, epoch, current: epoch };
                self.append_marker(marker, Source::Coordinator, is_open.then(|| refusal.into()));
            }
            TransactionOp::ExpireProducers => {
                self.log.expire_producers(i64::MAX, 0);
                self.verifications.pending.clear();
            }
            TransactionOp::DeleteDuringRead(part) => {
                let from = self.model.local_start;
                let version = self.log.aborted_index_version();
                let read = self.read_stable(from, usize::MAX);
                let expected = self.committed();
                self.advance(self.model.offset_at(part));
                match self.log.aborted_in(from, &read, version, true) {
                    Err(StorageError::OffsetOutOfRange { .. }) => assert!(from < self.model.local_start),
                    aborted => assert_eq!(consume(&read, aborted.unwrap().unwrap()), expected, "overtaken read"),
                }
            }
        }
    }

    fn known(&self, producer_id: i64) -> KnownProducer {
        let producers = self.log.producers();
        let entry = producers.producers().get(&producer_id);
        let written = || self.model.batches.iter().map(|(header, _)| header).filter(|h| h.producer_id == producer_id);
        let epoch = written().next_back().map_or(0, |header| header.producer_epoch);
        let next_sequence = entry.and_then(|entry| entry.batches.back()).map_or(0, |batch| batch.last_sequence + 1);
        // A producer that the log has forgotten restarts its sequence in a new epoch.
        let restarts =
            next_sequence == 0 && written().any(|header| header.producer_epoch == epoch && !header.is_control());
        KnownProducer {
            epoch: epoch + i16::from(restarts),
            next_sequence,
            coordinator_epoch: producers.coordinator_epoch(producer_id),
            is_open: entry.is_some_and(|entry| entry.transaction_first_offset.is_some()),
        }
    }

    fn become_leader(&mut self) {
        if !std::mem::replace(&mut self.verifications.is_leader, true) {
            self.lead(true, &[LeaderBatch::ONE_RECORD]);
        }
    }

    fn verify(&mut self, producer_id: i64) {
        self.become_leader();
        let known = self.known(producer_id);
        let guard = self.log.begin_verification(producer_id, known.epoch, LeaderEpoch(self.epoch)).unwrap();
        assert_eq!(guard.is_none(), known.is_open);
        if let Some(guard) = guard {
            let pending = PendingVerification { guard, leader_epoch: self.epoch, has_ended: false };
            self.verifications.pending.entry(producer_id).or_insert(pending);
        }
    }

    fn write(&mut self, producer_id: i64, source: Source) {
        let known = self.known(producer_id);
        let producer = Some((producer_id, known.epoch, known.next_sequence));
        let batch = TestBatch { records: 2, producer, timestamp: self.now_ms, ..TestBatch::transactional() }.build();
        if source == Source::Leader {
            return self.append(batch, source, TransactionCheck::Trusted, None);
        }
        self.verify(producer_id);
        let pending = self.verifications.pending.remove(&producer_id);
        let refusal = pending.as_ref().filter(|_| !known.is_open).and_then(|pending| {
            if pending.leader_epoch != self.epoch || source == Source::DeposedCoordinator {
                return Some(Refusal::StaleVerification);
            }
            pending.has_ended.then_some(Refusal::InvalidTxnState("the batch is not part of an ongoing transaction"))
        });
        let verified = |pending: PendingVerification| {
            pending.guard.verified(source.coordinator_epoch(&known), bumps_epoch(producer_id))
        };
        self.append(batch, source, TransactionCheck::Data(pending.map(verified)), refusal);
    }

    fn end(&mut self, producer_id: i64, committed: bool, source: Source) {
        let known = self.known(producer_id);
        let producer_epoch = known.epoch + i16::from(bumps_epoch(producer_id));
        let epoch = source.coordinator_epoch(&known);
        let marker = TransactionMarker::new(producer_id, producer_epoch, epoch, committed);
        if source == Source::DeposedCoordinator {
            let refusal = AppendError::TransactionCoordinatorFenced { epoch, current: known.coordinator_epoch };
            return self.append_marker(marker, source, Some(refusal.into()));
        }
        self.append_marker(marker, source, None);
        if let Some(pending) = self.verifications.pending.get_mut(&producer_id) {
            pending.has_ended = !bumps_epoch(producer_id);
        }
    }

    fn append_marker(&mut self, marker: TransactionMarker, source: Source, refusal: Option<Refusal>) {
        let check = TransactionCheck::Marker(MarkerRules { bumps_epoch: bumps_epoch(marker.producer_id) });
        self.append(marker.to_batch(self.now_ms).into_bytes(), source, check, refusal);
    }

    fn append(&mut self, batch: Bytes, source: Source, check: TransactionCheck, refusal: Option<Refusal>) {
        if source == Source::Leader {
            self.verifications.is_leader = false;
        } else {
            self.become_leader();
        }
        let options = leader(self.epoch, self.now_ms);
        if let Some(refusal) = refusal {
            return assert_eq!(self.log.append_checked(batch, options, check), Err(refusal));
        }
        let stored = stamped(batch.clone(), self.model.log_end, self.epoch, None).unwrap();
        let header = header_of(&stored).unwrap();
        self.model.log_end = header.next_offset();
        self.model.batches.push((header, stored.clone()));
        self.appended_ms.insert(header.last_offset(), self.now_ms);
        self.queue_write(|log| match source {
            Source::Leader => _ = log.append_as_follower(stored, log.end(), options.now_ms).unwrap(),
            _ => _ = log.append_checked(batch, options, check).unwrap(),
        });
    }

    fn read_stable(&self, from: i64, max_bytes: usize) -> LogRead {
        let end = self.log.last_stable_offset(self.model.log_end);
        self.log.read(from, end, ReadLimit { max_bytes, at_least_one: true }).unwrap()
    }

    /// The base offsets of the committed batches below the last stable offset.
    fn committed(&self) -> Vec<i64> {
        let end = self.log.last_stable_offset(self.model.log_end);
        let committed =
            transactions_of(self.model.local_batches()).into_iter().filter(|transaction| transaction.committed);
        let offsets: BTreeSet<i64> = committed.flat_map(|transaction| transaction.offsets).collect();
        offsets.into_iter().filter(|offset| self.model.local_start.max(*offset) < end).collect()
    }

    pub(super) fn check_transactions(&self, op: &Op) {
        if !self.model.batches.iter().any(|(header, _)| header.is_transactional()) {
            return assert!(!self.log.producers().has_transactions(), "{op:?}");
        }
        self.check_last_stable_offset(op);
        let mut consumed = Vec::new();
        let mut from = self.model.local_start;
        loop {
            let read = self.read_stable(from, 300);
            if read.batches.is_empty() {
                break;
            }
            let aborted = self.log.aborted_in(from, &read, self.log.aborted_index_version(), true);
            consumed.extend(consume(&read, aborted.unwrap().unwrap()));
            from = read.next_offset;
        }
        assert_eq!(consumed, self.committed(), "read_committed after {op:?}");

        let index = self.log.aborted_transactions(self.model.local_start..i64::MAX).unwrap();
        if matches!(op, Op::Crash { .. }) {
            let stored = self.disk.store().aborted_transactions(LocalPartitionId(0), 0..i64::MAX, usize::MAX);
            assert_eq!(stored.unwrap(), index, "the store has entries outside the log");
        }
        for (position, entry) in index.iter().enumerate() {
            let marker = self.model.local_batches().find(|(header, _)| header.base_offset == entry.marker_offset);
            let marker = marker.and_then(|(_, bytes)| TransactionMarker::parse(bytes));
            assert!(marker.is_some_and(|marker| !marker.committed), "{entry:?} has no marker after {op:?}");
            let mut later = index[position + 1..].iter();
            assert!(later.all(|later| later.first_offset >= entry.last_stable_offset), "{entry:?} ends a scan early");
        }
    }

    fn check_last_stable_offset(&self, op: &Op) {
        let model = &self.model;
        // The log may remember or forget what lies below its start.
        let histories = [transactions_of(model.batches.iter()), transactions_of(model.local_batches())];
        for high_watermark in model.checkpointed.clamp(model.local_start, model.log_end)..=model.log_end {
            let [least, most] = histories.each_ref().map(|transactions| {
                let unstable = transactions.iter().filter(|t| t.marker_offset.is_none_or(|at| at >= high_watermark));
                unstable.map(|t| t.offsets[0]).fold(high_watermark, i64::min).max(model.log_start)
            });
            // A transaction may begin in a batch that spans the local start.
            let most = most.max(model.local_start);
            let found = self.log.last_stable_offset(high_watermark);
            assert!((least..=most).contains(&found), "LSO {found} at {high_watermark} after {op:?}");
        }
    }
}

/// One run of the model, which ends with a power loss under `durability=os`. Panics on a violation.
pub fn simulate(seed: u64) {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4));
    let ops = ops(120).new_tree(&mut TestRunner::new_with_rng(ProptestConfig::default(), rng)).unwrap().current();
    let store = MemoryStore::new(DirectoryId::NONE, ClusterId::NONE, Arc::new(|| Duration::ZERO));
    run(&mut MemoryDisk(store.clone()), &ops);

    let restart = || {
        store.crash(0);
        crate::LogStore::reopen(&*store).unwrap();
        LogDirectory::open(store.clone(), super::config(), 0).unwrap().logs().remove(0)
    };
    let log = restart();
    log.set_durability(Durability::Os).unwrap();
    store.commit();
    let marker = TransactionMarker::new(PRODUCERS.end, 0, 0, true).to_batch(0).into_bytes();
    if seed.is_multiple_of(2) {
        log.append_as_leader(marker, leader(i32::MAX, 0)).unwrap();
    } else {
        log.append_as_follower(stamped(marker, log.end().offset, i32::MAX, None).unwrap(), log.end(), 0).unwrap();
    }
    store.write();
    let acknowledged = log.offsets().synced_end;
    assert!(restart().offsets().log_end >= acknowledged, "a power loss took an acknowledged marker");
}

#[test]
fn read_committed_equals_the_model_through_truncations_and_crashes() {
    rookery_testing::every_seed(rookery_testing::seeds(100, 1), |seed| {
        simulate(seed);
        Ok(())
    });
}
