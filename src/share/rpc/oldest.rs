//! The partition leader's search for a group's first unread or unfinished record (the start of its
//! *backlog*), in the local log or in tiered storage (the *bucket*).
//!
//! | state | becomes | when |
//! |---|---|---|
//! | Unknown | Record | a batch has a record that the reader gets |
//! | Unknown | None | the search reaches the end of what the reader may read |
//! | None | Unknown | the next search begins; it continues at the same offset |
//! | Record | Unknown | retention has deleted the record, or compaction or an abort may hide it |
//!
//! # Invariants
//!
//! 1. A search passes only markers, empty batches and, for a consumer group, aborted batches. No
//!    reader gets those later, so the next search continues where this one stopped.
//! 2. A search that fails or reaches its limits ends as Unknown, never as None.
//! 3. A consumer group's isolation level is not known. The group waits for an open transaction,
//!    unless its offset is beyond the transaction's start.

use super::ReaderKind;
use rookery_protocol::batch::RecordBatch;
use rookery_protocol::compression::DecompressionLimits;
use rookery_raft::ids::LeaderEpoch;
use rookery_replica::Partition;
use rookery_storage::{AbortedTransaction, LogRead, ReadLimit};
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::time::Instant;

/// The first read is usually the last. Each further one is eight times as large.
const READ_BYTES_MIN: usize = 256;
const READ_BYTES_MAX: usize = 1 << 20;
const READS_MAX: u32 = 16;
/// What a read from the disk and from the bucket costs besides its bytes, in bytes.
const DISK_READ_COST: usize = 100 << 10;
const REMOTE_READ_COST: usize = 1 << 20;
/// A compacted batch that is larger counts as having a record at the offset.
const SCAN_LIMITS: DecompressionLimits = DecompressionLimits::of(4 << 20);

/// The result of a search. The serde names are a peer format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Oldest {
    /// The log from `next` on has not been searched.
    Unknown {
        next: i64,
    },
    /// The reader has nothing to read. Later records begin at or after `next`.
    None {
        next: i64,
    },
    Record(OldestRecord),
}

/// The first batch of a backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OldestRecord {
    /// The batch's first offset within the backlog.
    pub offset: i64,
    /// The batch's largest timestamp, as its producer set it.
    pub timestamp: i64,
    /// That timestamp, limited to the interval in which the batch was appended.
    pub appended_ms: i64,
    /// False if an abort may still hide it.
    pub is_stable: bool,
}

impl Oldest {
    /// Converts a result for reuse in a later search: `None` becomes `Unknown`, because records may
    /// have been appended.
    pub fn aged(self) -> Self {
        match self {
            Self::None { next } => Self::Unknown { next },
            other => other,
        }
    }

    /// The first offset that may have a record for the reader.
    pub fn offset(self) -> i64 {
        match self {
            Self::Unknown { next } | Self::None { next } => next,
            Self::Record(record) => record.offset,
        }
    }
}

/// One backlog on its partition's leader.
pub(super) struct Search {
    pub replica: Arc<Partition>,
    pub log_start: i64,
    pub high_watermark: i64,
    pub oldest: Oldest,
    /// The work of the reads that memory did not serve, in bytes.
    pub cost: usize,
    reader: ReaderKind,
    previous: Option<Oldest>,
    last_stable_offset: i64,
    /// The first offset that the reader may not read.
    end: i64,
    reads: u32,
}

impl Search {
    /// Reads nothing. `previous` is the last result for the same `offset`. Returns `None` unless
    /// the replica leads and knows its high watermark.
    pub fn begin(
        replica: Arc<Partition>,
        offset: i64,
        reader: ReaderKind,
        previous: Option<Oldest>,
        is_compacted: bool,
    ) -> Option<Self> {
        let high_watermark = replica.latest_offset(LeaderEpoch::NONE).ok()?.offset;
        let log = replica.log();
        let log_start = log.offsets().log_start;
        let last_stable_offset = log.last_stable_offset(high_watermark);
        let waits_for_transactions = reader == ReaderKind::Group && offset <= last_stable_offset;
        let end = if waits_for_transactions { last_stable_offset } else { high_watermark };
        // An unclean election can shorten the log.
        let previous = previous.filter(|previous| previous.offset() <= high_watermark);
        let next = previous.map_or(offset, Oldest::offset).max(offset).max(log_start);
        let oldest = match previous {
            _ if next >= end => Oldest::None { next },
            // The last result still holds, because no abort or compaction can have hidden it.
            Some(Oldest::Record(record)) if record.offset == next && record.is_stable && !is_compacted => {
                let appended_ms = limited_to_append(&replica, record.offset, record.appended_ms);
                Oldest::Record(OldestRecord { appended_ms, ..record })
            }
            _ => Oldest::Unknown { next },
        };
        Some(Self {
            replica,
            log_start,
            high_watermark,
            oldest,
            cost: 0,
            reader,
            previous,
            last_stable_offset,
            end,
            reads: 0,
        })
    }

    /// Whether the search continues at an offset that only the bucket has.
    pub fn is_in_bucket(&self) -> bool {
        self.next_read().is_some_and(|(next, _)| self.replica.remote_offsets().contains(&next))
    }

    /// Searches the part of the backlog that only the bucket has. Cancel-safe.
    pub async fn search_bucket(&mut self) {
        while let Some((next, max_bytes)) = self.next_read()
            && self.is_in_bucket()
        {
            self.reads += 1;
            self.cost += REMOTE_READ_COST;
            let Ok(Some(found)) = self.replica.read_remote_with_aborted(next, max_bytes).await else { return };
            self.cost += found.read.size;
            self.examine(next, found.read, &found.aborted);
        }
    }

    /// Searches the local log, and starts no read after `deadline`. **Blocks.**
    pub fn search_log(&mut self, deadline: Instant) {
        while let Some((next, max_bytes)) = self.next_read()
            && Instant::now() < deadline
        {
            self.reads += 1;
            let log = self.replica.log();
            let version = log.aborted_index_version();
            let is_on_disk = log.is_on_disk(next, self.end);
            let Ok(mut read) = log.read(next, self.end, ReadLimit { max_bytes, at_least_one: true }) else { return };
            self.cost += if is_on_disk { DISK_READ_COST + read.size } else { 0 };
            if read.batches.is_empty() {
                read.next_offset = self.end;
            }
            match log.aborted_in(next, &read, version, true) {
                Ok(Some(aborted)) => self.examine(next, read, &aborted),
                // Compaction has changed the index meanwhile.
                Ok(None) => {}
                Err(_) => return,
            }
        }
    }

    /// The offset and the size of the next read, unless the search is over.
    fn next_read(&self) -> Option<(i64, usize)> {
        let Oldest::Unknown { next } = self.oldest else { return None };
        let max_bytes = READ_BYTES_MIN.saturating_mul(8usize.saturating_pow(self.reads)).min(READ_BYTES_MAX);
        (self.reads < READS_MAX).then_some((next, max_bytes))
    }

    /// Sets `oldest` from one read that began at offset `from`.
    fn examine(&mut self, from: i64, read: LogRead, aborted: &[AbortedTransaction]) {
        for bytes in read.batches {
            let Ok(batch) = RecordBatch::parse(bytes) else { return };
            let is_hidden = self.reader == ReaderKind::Group && is_aborted(&batch, aborted);
            if batch.base_offset() < self.end && !is_hidden && has_record_from(&batch, from) {
                self.oldest = Oldest::Record(self.record(&batch, from.max(batch.base_offset())));
                return;
            }
        }
        let next = read.next_offset.min(self.end);
        self.oldest = if next == self.end { Oldest::None { next } } else { Oldest::Unknown { next } };
    }

    fn record(&self, batch: &RecordBatch, offset: i64) -> OldestRecord {
        let timestamp = batch.header().max_timestamp;
        let estimate_ms = match self.previous {
            // An earlier leader may have known more.
            Some(Oldest::Record(known)) if known.offset == offset => known.appended_ms,
            _ if timestamp < 0 => i64::MAX,
            _ => timestamp,
        };
        let appended_ms = limited_to_append(&self.replica, offset, estimate_ms);
        let is_stable = self.reader == ReaderKind::Queue || offset < self.last_stable_offset;
        OldestRecord { offset, timestamp, appended_ms, is_stable }
    }
}

/// The time closest to `estimate_ms` at which `offset` can have been appended.
fn limited_to_append(replica: &Partition, offset: i64, estimate_ms: i64) -> i64 {
    let appended = replica.appended_ms(offset);
    estimate_ms.clamp(*appended.start(), *appended.end())
}

fn is_aborted(batch: &RecordBatch, aborted: &[AbortedTransaction]) -> bool {
    let header = batch.header();
    let covers = |transaction: &AbortedTransaction| {
        transaction.producer_id == header.producer_id
            && (transaction.first_offset..transaction.marker_offset).contains(&header.base_offset)
    };
    header.is_transactional() && aborted.iter().any(covers)
}

/// Whether the batch has a record for applications at or after `offset`. Compaction removes the
/// last records of a batch without changing its last offset.
fn has_record_from(batch: &RecordBatch, offset: i64) -> bool {
    let header = batch.header();
    if header.is_control() || header.records_count == 0 {
        return false;
    }
    let target_delta = offset.saturating_sub(header.base_offset);
    // Offset deltas are distinct, so the last one is at least `records_count - 1`.
    if target_delta < i64::from(header.records_count) {
        return true;
    }
    let mut is_found = false;
    let scanned = batch.scan_records(SCAN_LIMITS, |record| {
        is_found = i64::from(record.offset_delta) >= target_delta;
        if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    is_found || scanned.is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReaderKind::{Group, Queue};
    use bytes::Bytes;
    use rookery_protocol::batch::{RecordBatchBuilder, TransactionMarker};
    use rookery_raft::ids::NodeId;
    use rookery_replica::ReplicaManager;
    use rookery_replica::testing::{self, Log, ME, P, TOPIC, TestClock, Wire, acks_of_leader, alone, batch};
    use rookery_storage::{MarkerRules, MemoryStore};
    use std::time::Duration;

    /// The only replica of [`P`], at the time 10,500. It caches no batches.
    struct Leader {
        store: Arc<MemoryStore>,
        clock: Arc<TestClock>,
        metadata: Log,
        replicas: Arc<ReplicaManager>,
    }

    impl Leader {
        fn start() -> Self {
            let store = testing::store();
            let clock = Arc::new(TestClock::default());
            clock.advance(Duration::from_millis(10_500));
            let replicas = Wire::default().start(ME, &store, clock.clone());
            let mut metadata = Log::new();
            metadata.register(&replicas, 1);
            metadata.append_and_publish(&replicas, &alone("t", TOPIC));
            Self { store, clock, metadata, replicas }
        }

        fn replica(&self) -> Arc<Partition> {
            self.replicas.partition(P).unwrap()
        }

        fn append(&self, batch: Bytes) {
            self.replica().append_as_leader(batch, acks_of_leader(LeaderEpoch::NONE)).unwrap();
            self.store.commit();
        }

        fn begin(&self, producer_id: i64) {
            self.append(testing::transactional_batch(producer_id, 0, 0));
        }

        fn end(&self, producer_id: i64, committed: bool) {
            let marker = TransactionMarker::new(producer_id, 0, 0, committed);
            self.replica().append_marker(marker, MarkerRules::default(), LeaderEpoch::NONE).unwrap();
            self.store.commit();
        }

        async fn search(&self, offset: i64, reader: ReaderKind, previous: Option<Oldest>) -> Search {
            let mut search = Search::begin(self.replica(), offset, reader, previous, false).unwrap();
            search.search_bucket().await;
            search.search_log(Instant::now() + Duration::from_hours(1));
            search
        }

        /// The offset of a consumer group's oldest unread record.
        async fn unread(&self, offset: i64) -> Option<i64> {
            match self.search(offset, Group, None).await.oldest {
                Oldest::Record(record) => Some(record.offset),
                Oldest::None { .. } => None,
                unknown => panic!("{unknown:?}"),
            }
        }

        async fn appended_ms(&self, offset: i64) -> i64 {
            let Oldest::Record(record) = self.search(offset, Group, None).await.oldest else { panic!("no record") };
            record.appended_ms
        }
    }

    #[tokio::test]
    async fn a_group_at_the_end_or_at_a_known_record_costs_no_read() {
        let leader = Leader::start();
        leader.append(batch(&[1, 2]));
        for offset in [2, 99] {
            let search = leader.search(offset, Group, None).await;
            assert_eq!((search.oldest, search.reads), (Oldest::None { next: offset }, 0));
        }
        let first = leader.search(1, Group, None).await;
        assert!(matches!(first.oldest, Oldest::Record(OldestRecord { offset: 1, timestamp: 2, .. })));
        assert_eq!(first.reads, 1);
        let second = leader.search(1, Group, Some(first.oldest)).await;
        assert_eq!((second.oldest, second.reads), (first.oldest, 0));
        let compacted = Search::begin(leader.replica(), 1, Group, Some(first.oldest), true).unwrap();
        assert_eq!(compacted.oldest, Oldest::Unknown { next: 1 });
    }

    #[tokio::test]
    async fn wrong_timestamps_are_limited_by_the_append_also_in_a_later_epoch() {
        let mut leader = Leader::start();
        leader.append(batch(&[1]));
        leader.clock.advance(Duration::from_millis(400));
        for timestamp in [10_700, 5, i64::MAX, -1] {
            leader.append(batch(&[timestamp]));
        }
        leader.clock.advance(Duration::from_secs(1));
        let expected = [10_700, 10_500, 10_900, 10_900];
        for (offset, expected) in (1..).zip(expected) {
            assert_eq!(leader.appended_ms(offset).await, expected, "offset {offset}");
        }
        leader.metadata.append_and_publish(&leader.replicas, &[testing::change_of(1, NodeId::NONE)]);
        assert!(Search::begin(leader.replica(), 0, Group, None, false).is_none());
        leader.metadata.append_and_publish(&leader.replicas, &[testing::change_of(2, ME)]);
        leader.store.commit();
        for (offset, expected) in (1..).zip(expected) {
            assert_eq!(leader.appended_ms(offset).await, expected, "offset {offset}");
        }
    }

    #[tokio::test]
    async fn the_estimate_of_an_earlier_leader_is_limited_by_the_append() {
        let leader = Leader::start();
        leader.append(batch(&[5]));
        let earlier = OldestRecord { offset: 0, timestamp: 5, appended_ms: 5, is_stable: true };
        let search = leader.search(0, Group, Some(Oldest::Record(earlier))).await;
        assert_eq!(search.oldest, Oldest::Record(OldestRecord { appended_ms: 10_500, ..earlier }));
    }

    #[tokio::test]
    async fn markers_aborted_records_and_open_transactions_are_no_lag() {
        let leader = Leader::start();
        leader.begin(1);
        leader.end(1, true);
        leader.begin(2);
        leader.end(2, false);
        assert_eq!([leader.unread(0).await, leader.unread(1).await], [Some(0), None]);
        assert_eq!(leader.search(1, Queue, None).await.oldest.offset(), 2);

        leader.begin(3);
        leader.begin(4);
        leader.append(batch(&[1]));
        assert_eq!(leader.unread(1).await, None);
        let uncommitted = leader.search(5, Group, None).await.oldest;
        assert!(matches!(uncommitted, Oldest::Record(OldestRecord { offset: 5, .. })));
        leader.end(4, false);
        assert_eq!(leader.search(5, Group, Some(uncommitted)).await.oldest.offset(), 6);
        leader.end(3, true);
        assert_eq!(leader.unread(1).await, Some(4));
    }

    #[tokio::test]
    async fn a_search_that_reaches_its_limit_is_unknown_and_the_next_continues() {
        let leader = Leader::start();
        for sequence in 0..40 {
            let mut large = RecordBatchBuilder::new().producer(1, 0, sequence).transactional(true);
            large.push(1, None, Some(&vec![0; READ_BYTES_MAX / 2]), &[]);
            leader.append(large.build().unwrap().into_bytes());
        }
        leader.end(1, false);
        let mut previous = None;
        for expected in [Oldest::Unknown { next: 16 }, Oldest::Unknown { next: 32 }, Oldest::None { next: 41 }] {
            previous = Some(leader.search(0, Group, previous).await.oldest);
            assert_eq!(previous, Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_bucket_is_searched_like_the_log_and_its_outage_is_unknown() {
        let mut leader = Leader::start();
        leader.begin(1);
        leader.end(1, false);
        leader.append(batch(&[1]));
        leader.begin(2);
        leader.end(2, false);
        leader.append(batch(&[1]));
        let bucket = testing::offload(&leader.replicas, &mut leader.metadata, 5, 5).await;
        leader.store.commit();
        bucket.set_down(true);
        assert_eq!(leader.search(0, Group, None).await.oldest, Oldest::Unknown { next: 0 });
        bucket.set_down(false);
        tokio::time::sleep(Duration::from_hours(1)).await;
        assert_eq!([leader.unread(0).await, leader.unread(3).await], [Some(2), Some(5)]);
    }

    #[test]
    fn a_compacted_batch_may_have_no_record_after_an_offset() {
        let mut builder = RecordBatchBuilder::new().place(10, 0);
        builder.push_at(1, 1, None, None, &[]).push_at(5, 1, None, None, &[]);
        let batch = builder.last_offset_delta(9).build().unwrap();
        assert_eq!([0, 11, 12, 15, 16].map(|offset| has_record_from(&batch, offset)), [true, true, true, true, false]);
        assert!(!has_record_from(&batch.without_records(), 0));
    }
}
