//! Idempotent producers (KIP-98): sequences, epochs, duplicates, and their transactions.
//!
//! For each producer id the log remembers the epoch and the last fifteen batches. A batch is
//! accepted if its sequence follows the last one, or is 0 in a new epoch, or if the producer's
//! sequence is unknown (its batches may have been deleted). A batch equal in epoch and sequences to
//! one of those is a duplicate: it gets the original's offsets.
//!
//! Kafka remembers five, as many as a client has in flight on one connection. But the Java client
//! can send five more to a new leader while its requests to an unreachable old leader are pending.
//! The log must still recognize retries of those. Otherwise the client gets
//! OUT_OF_ORDER_SEQUENCE_NUMBER, bumps its epoch and sends them again as duplicates. Fifteen
//! batches cover two leader changes.
//!
//! The state is a function of the batches in the log and of expiry. The log's lock guards it. A
//! [`ProducerUpdate`] collects the effect of one append and touches the state only when the append
//! has been queued. Periodic snapshots bound the part of the log that is replayed at startup.

mod expiry;
mod snapshot;
mod transactions;
mod update;

pub use update::{ChangedProducers, ProducerUpdate};

use crate::verification::TransactionCheck;
use expiry::ExpiryQueues;
use rookery_base::state_budget::{allocation_bytes, map_entry_bytes};
use rookery_protocol::batch::RecordBatchHeader;
use snapshot::{SNAPSHOT_BATCH_BYTES, SNAPSHOT_PRODUCER_BYTES};
use std::collections::{BTreeMap, VecDeque};
use transactions::{NO_COORDINATOR_EPOCH, Transactions};

/// The source of the batches in an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// A client: producer epochs and sequences are checked.
    Client,
    /// A coordinator: epochs are checked, sequences are not.
    Coordinator,
}

/// The most batches that a client has in flight for a partition on one connection.
pub const BATCHES_IN_FLIGHT: usize = 5;
/// Batches remembered per producer.
pub const BATCHES_PER_PRODUCER: usize = 3 * BATCHES_IN_FLIGHT;
const NO_SEQUENCE: i32 = -1;
/// A log normally caches two snapshots: the newest, and one at or below the high watermark.
pub(super) const USUAL_SNAPSHOTS: usize = 2;
/// Memory of a producer without its batches, including the allocator's overhead for them.
const PRODUCER_BYTES: usize = map_entry_bytes::<i64, ProducerEntry>()
    + map_entry_bytes::<(i64, i64), ()>()
    + (allocation_bytes(size_of::<ProducerBatch>()) - size_of::<ProducerBatch>());
/// Memory of a producer that has written one batch to a log, snapshots included.
pub const NEW_PRODUCER_BYTES: usize =
    PRODUCER_BYTES + size_of::<ProducerBatch>() + USUAL_SNAPSHOTS * (SNAPSHOT_PRODUCER_BYTES + SNAPSHOT_BATCH_BYTES);

/// Adds `delta` to `sequence`, wrapping from `i32::MAX` to 0.
pub fn sequence_after(sequence: i32, delta: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(delta);
    if sum > i64::from(i32::MAX) { (sum - i64::from(i32::MAX) - 1) as i32 } else { sum as i32 }
}

/// Whether `later` comes after `sequence`, within half of all sequences.
pub fn is_after(sequence: i32, later: i32) -> bool {
    let ahead = later.wrapping_sub(sequence) & i32::MAX;
    (1..=i32::MAX / 2).contains(&ahead)
}

/// One remembered batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerBatch {
    /// Sequence of its first record.
    pub first_sequence: i32,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of its last record.
    pub last_offset: i64,
    /// Its largest timestamp.
    pub timestamp: i64,
}

/// What the log knows of one producer.
#[derive(Clone, Eq, Debug)]
pub struct ProducerEntry {
    /// The newest epoch seen.
    pub epoch: i16,
    /// Up to [`BATCHES_PER_PRODUCER`], oldest first, all of this epoch.
    pub batches: VecDeque<ProducerBatch>,
    /// When it last wrote, by this broker's clock.
    pub last_seen_ms: i64,
    /// First offset of its open transaction.
    pub transaction_first_offset: Option<i64>,
    /// Whether a marker of this epoch is the first that the log has of the producer. A snapshot
    /// omits it, which only makes the check of sequences stricter.
    begins_with_marker: bool,
}

/// Compares what a snapshot stores.
impl PartialEq for ProducerEntry {
    fn eq(&self, other: &Self) -> bool {
        let Self { epoch, batches, last_seen_ms, transaction_first_offset, begins_with_marker: _ } = self;
        (epoch, batches, last_seen_ms, transaction_first_offset)
            == (&other.epoch, &other.batches, &other.last_seen_ms, &other.transaction_first_offset)
    }
}

impl ProducerEntry {
    /// False if the log has only markers of the producer, and the batch's sequence may have begun
    /// before them: a new replica's log can start between a transaction and its end.
    pub(crate) fn knows_sequence(&self, header: &RecordBatchHeader, transaction: TransactionCheck) -> bool {
        let has_only_markers = self.begins_with_marker && self.batches.is_empty();
        !(has_only_markers && self.epoch == header.producer_epoch && transaction.continues_sequence())
    }

    fn new(epoch: i16) -> Self {
        Self {
            epoch,
            batches: VecDeque::new(),
            last_seen_ms: -1,
            transaction_first_offset: None,
            begins_with_marker: false,
        }
    }
    /// Whether its transaction is open in this producer epoch.
    pub(super) fn is_in_transaction(&self, epoch: i16) -> bool {
        self.epoch == epoch && self.transaction_first_offset.is_some()
    }
    fn last_sequence(&self) -> i32 {
        self.batches.back().map_or(NO_SEQUENCE, |b| b.last_sequence)
    }
    fn last_offset(&self) -> Option<i64> {
        self.batches.back().map(|batch| batch.last_offset)
    }
    fn set_epoch(&mut self, epoch: i16) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.batches.clear();
            self.begins_with_marker = false;
        }
    }
}

/// The producers of one log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ProducerState {
    producers: BTreeMap<i64, ProducerEntry>,
    /// The number of remembered batches of all producers.
    batches: usize,
    transactions: Transactions,
    queues: ExpiryQueues,
}

impl ProducerState {
    /// Starts an append.
    pub fn begin(&self) -> ProducerUpdate<'_> {
        ProducerUpdate::new(self)
    }

    /// Applies the changes of a queued append.
    pub fn apply(&mut self, changed: ChangedProducers) {
        changed.transactions.into_iter().for_each(|change| self.transactions.apply(change));
        changed.entries.into_iter().for_each(|(id, entry)| self.insert(id, entry));
        changed.ended_by_mirror.into_iter().for_each(|id| self.forget_if_foreign(id));
    }

    /// Forgets a producer that has no open transaction, and no local batch or marker.
    fn forget_if_foreign(&mut self, id: i64) {
        let is_ended = self.producers.get(&id).is_some_and(|entry| entry.transaction_first_offset.is_none());
        if is_ended && self.last_offset_of(id).is_none() {
            self.forget(id);
        }
    }

    pub(super) fn open_transactions(&self) -> usize {
        self.transactions.open.len()
    }

    /// Estimated memory, in constant time.
    pub(super) fn memory_bytes(&self) -> usize {
        self.producers.len() * PRODUCER_BYTES
            + self.batches * size_of::<ProducerBatch>()
            + self.transactions.memory_bytes()
    }

    /// Applies a batch that is already in the log, without validating it.
    pub fn replay(&mut self, header: &RecordBatchHeader, now_ms: i64) {
        if header.has_producer_id() {
            let mut update = self.begin();
            update.add(header, now_ms);
            let changed = update.finish();
            self.apply(changed);
        }
    }

    /// Known producers by id.
    pub fn producers(&self) -> &BTreeMap<i64, ProducerEntry> {
        &self.producers
    }

    /// Whether a producer has written `sequence`, or a later one, in this epoch or a newer one.
    pub fn has_reached(&self, producer_id: i64, epoch: i16, sequence: i32) -> bool {
        self.producers.get(&producer_id).is_some_and(|entry| {
            let is_there = |last| last != NO_SEQUENCE && !is_after(last, sequence);
            entry.epoch > epoch || (entry.epoch == epoch && is_there(entry.last_sequence()))
        })
    }

    /// Copies from `newer` when each producer was last seen and when its transaction began. Forgets
    /// the producers that `newer` does not know, unless they have an open transaction.
    pub fn take_last_seen(&mut self, newer: &ProducerState) {
        self.producers.retain(|id, entry| {
            let known = newer.producers.get(id);
            entry.last_seen_ms = known.map_or(entry.last_seen_ms, |e| e.last_seen_ms);
            if let Some(open) = entry.transaction_first_offset.and_then(|first| self.transactions.open.get_mut(&first))
            {
                let still_open = newer.transactions.open.get(&open.first_offset);
                open.started_ms = still_open.map_or(entry.last_seen_ms, |open| open.started_ms);
                return true;
            }
            known.is_some()
        });
        self.transactions.last_markers.retain(|id, _| self.producers.contains_key(id));
        self.reindex();
    }

    /// Copies from `newer` the producers whose last write is below `offset`, unless either state
    /// has an open transaction for them.
    pub(super) fn take_unchanged_since(&mut self, offset: i64, newer: &ProducerState) {
        let is_open = |entry: &ProducerEntry| entry.transaction_first_offset.is_some();
        for (&id, entry) in &newer.producers {
            if newer.last_offset_of(id) < Some(offset)
                && !is_open(entry)
                && !self.producers.get(&id).is_some_and(is_open)
            {
                self.transactions.last_markers.extend(newer.transactions.last_markers.get_key_value(&id));
                self.insert(id, entry.clone());
            }
        }
    }

    /// The producer ids of the open transactions that began below `offset`, oldest first.
    pub(super) fn open_below(&self, offset: i64) -> impl Iterator<Item = i64> {
        self.transactions.open.range(..offset).map(|(_, open)| open.producer_id)
    }

    /// Whether all producers have written only below `offset`.
    pub(super) fn is_below(&self, offset: i64) -> bool {
        let mut producers = self.producers.iter();
        producers.all(|(&id, entry)| self.last_offset_of(id).max(entry.transaction_first_offset) < Some(offset))
    }

    /// First offset of the oldest open transaction.
    pub fn first_unstable_offset(&self) -> Option<i64> {
        self.transactions.first_open_offset()
    }

    /// First offset of the oldest transaction that has no marker below `high_watermark`.
    pub(super) fn first_unstable_offset_at(&self, high_watermark: i64) -> Option<i64> {
        self.transactions.first_unstable_offset(high_watermark)
    }

    /// When this replica stored the first batch of the oldest open transaction.
    pub(super) fn oldest_transaction_started_ms(&self) -> Option<i64> {
        self.transactions.open.values().next().map(|open| open.started_ms)
    }

    /// The coordinator epoch of a producer's last marker, or -1.
    pub fn coordinator_epoch(&self, producer_id: i64) -> i32 {
        self.transactions.last_markers.get(&producer_id).map_or(NO_COORDINATOR_EPOCH, |marker| marker.coordinator_epoch)
    }

    pub(super) fn has_transactions(&self) -> bool {
        !self.transactions.is_empty()
    }

    /// Forgets the transactions whose markers are below `high_watermark`.
    pub(super) fn forget_replicated(&mut self, high_watermark: i64) {
        self.transactions.forget_replicated(high_watermark);
    }

    /// Forgets the open transactions. The next batch of each opens it again.
    pub(super) fn forget_open_transactions(&mut self) {
        let open = std::mem::take(&mut self.transactions.open);
        self.producers.values_mut().for_each(|entry| entry.transaction_first_offset = None);
        self.reindex();
        open.values().for_each(|open| self.forget_if_foreign(open.producer_id));
    }

    /// Whether a new replica needs this batch's header to arrive at the same state: it is one of a
    /// known producer's remembered batches, or its last marker.
    pub(super) fn retains(&self, header: &RecordBatchHeader) -> bool {
        let last_offset = header.last_offset();
        let remembers = |entry: &ProducerEntry| entry.batches.iter().any(|batch| batch.last_offset == last_offset);
        self.producers.get(&header.producer_id).is_some_and(remembers)
            || self
                .transactions
                .last_markers
                .get(&header.producer_id)
                .is_some_and(|marker| marker.offset == last_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::super::batch_header::testing::TestBatch;
    use super::super::error::AppendError;
    use super::*;

    fn header(base_offset: i64, epoch: i16, sequence: i32, records: i32) -> RecordBatchHeader {
        let producer = Some((7, epoch, sequence));
        RecordBatchHeader::parse(&TestBatch { base_offset, records, producer, ..Default::default() }.build()).unwrap()
    }
    fn check(state: &ProducerState, header: &RecordBatchHeader) -> Result<Option<i64>, AppendError> {
        state.begin().check(header, AppendOrigin::Client).map(|found| found.map(|b| b.first_offset))
    }

    #[test]
    fn sequences_follow_and_wrap() {
        let mut state = ProducerState::default();
        assert_eq!(check(&state, &header(0, 0, 41, 1)), Ok(None), "an unknown producer may begin anywhere");
        state.replay(&header(0, 0, i32::MAX - 1, 2), 1);
        assert_eq!(check(&state, &header(2, 0, 0, 3)), Ok(None), "after i32::MAX comes 0");
        assert!(matches!(check(&state, &header(2, 0, 1, 1)), Err(AppendError::OutOfOrderSequence { expected: 0, .. })));
        state.replay(&header(2, 0, i32::MAX, 2), 1);
        assert_eq!(state.producers()[&7].last_sequence(), 0, "a batch may span the wrap");
    }

    #[test]
    fn a_retry_of_a_remembered_batch_is_a_duplicate_and_older_ones_are_out_of_order() {
        let mut state = ProducerState::default();
        let written = BATCHES_PER_PRODUCER as i32 + 1;
        for i in 0..written {
            state.replay(&header(i64::from(i) * 10, 0, i, 1), 1);
        }
        for i in 1..written {
            assert_eq!(check(&state, &header(99, 0, i, 1)), Ok(Some(i64::from(i) * 10)));
        }
        assert!(matches!(check(&state, &header(99, 0, 0, 1)), Err(AppendError::OutOfOrderSequence { .. })));
        assert!(matches!(check(&state, &header(99, 0, written - 1, 2)), Err(AppendError::OutOfOrderSequence { .. })));
    }

    #[test]
    fn a_producer_may_have_more_than_five_batches_in_flight_across_a_leader_change() {
        // The old leader appended two batches and became unreachable before it responded. The new
        // leader appended five more.
        let mut state = ProducerState::default();
        for (offset, sequence, records) in [
            (57, 3144, 1),
            (58, 3145, 2),
            (60, 3147, 147),
            (207, 3294, 147),
            (354, 3441, 37),
            (391, 3478, 1),
            (392, 3479, 2),
        ] {
            state.replay(&header(offset, 1, sequence, records), 1);
        }
        assert_eq!(check(&state, &header(999, 1, 3144, 1)), Ok(Some(57)), "the old leader's is tried again at last");
    }

    #[test]
    fn a_new_epoch_begins_at_zero_and_fences_the_old_one() {
        let mut state = ProducerState::default();
        state.replay(&header(0, 3, 0, 1), 1);
        assert!(matches!(check(&state, &header(1, 4, 1, 1)), Err(AppendError::OutOfOrderSequence { expected: 0, .. })));
        assert_eq!(check(&state, &header(1, 4, 0, 1)), Ok(None), "not a duplicate of epoch 3's first batch");
        state.replay(&header(1, 4, 0, 1), 1);
        assert!(matches!(
            check(&state, &header(2, 3, 1, 1)),
            Err(AppendError::InvalidProducerEpoch { current: 4, .. })
        ));
    }

    #[test]
    fn a_transaction_is_unstable_until_its_marker_and_keeps_its_producer() {
        let mut state = ProducerState::default();
        let mut data = header(10, 0, 0, 1);
        data.attributes = 1 << 4;
        state.replay(&data, 1);
        assert_eq!(state.first_unstable_offset(), Some(10));
        assert_eq!(state.expire(1_000, 10), 0);
        let mut marker = header(11, 0, -1, 1);
        marker.attributes = 1 << 4 | 1 << 5;
        state.replay(&marker, 1);
        assert_eq!(state.first_unstable_offset(), None);
        assert_eq!(state.expire(1_000, 10), 1);
    }

    #[test]
    fn a_snapshot_survives_its_bytes_and_damage_is_an_answer() {
        let mut state = ProducerState::default();
        for i in 0..BATCHES_PER_PRODUCER as i32 + 4 {
            state.replay(&header(i64::from(i), 2, i, 1), 5);
        }
        let bytes = state.encode();
        assert_eq!(bytes.len(), state.snapshot_bytes());
        assert_eq!(ProducerState::decode(&bytes), Some(state));
        for len in 0..bytes.len() {
            assert_eq!(ProducerState::decode(&bytes[..len]), None);
        }
    }
}
