//! Serves consumers that read below the in-memory tail, and decides which of those disk reads are
//! cached.
//!
//! | a read is cached | until |
//! |---|---|
//! | if it is a read-ahead, which then takes [`AHEAD_BYTES`] | its last batch has been served |
//! | while several consumers read the log | the cache evicts it |
//!
//! So a single consumer that catches up evicts almost nothing, and ten consumers that are near each
//! other read the disk and check each batch once. A log counts as shared once a response repeats
//! recent offsets, until it has served as many new bytes as the cache could hold without another
//! repetition.
//!
//! # Invariants
//!
//! 1. A cached read has only batches that passed the checks of [`PartitionLog::read`].
//! 2. It belongs to the [`ReadVersion`] from before the read, and is found only under that version.
//!    A truncation, a cleaner's step and a change of the aborted-transaction index end a version.
//! 3. Each use checks the log's range, and applies the caller's upper bound.

use super::{LogRead, LogState, PartitionLog, ReadLimit};
use crate::error::StorageError;
use crate::tail_cache::{READ_TTL, ReadVersion};
use rookery_base::mutation::mutation;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

/// The size of a read-ahead. One read of this size costs a fifth less than four of 1 MiB.
const AHEAD_BYTES: usize = 4 << 20;
/// Smaller fetches get no enlarged read-ahead: they would take too long to consume it.
const BULK_FETCH_BYTES: usize = 256 << 10;

/// What a log knows about the consumers below its tail.
pub(super) struct DiskConsumers {
    /// Names the log in the cache. Unique in the process.
    log: u64,
    /// Spans all offsets that have been served since the last pause of [`READ_TTL`].
    served: Range<i64>,
    served_at: Option<Instant>,
    /// The log is shared while this is above zero.
    shared_bytes: usize,
}

impl DiskConsumers {
    pub fn new() -> Self {
        static NEXT_LOG: AtomicU64 = AtomicU64::new(0);
        Self { log: NEXT_LOG.fetch_add(1, Ordering::Relaxed), served: 0..0, served_at: None, shared_bytes: 0 }
    }

    fn is_recent(&self) -> bool {
        self.served_at.is_some_and(|at| at.elapsed() < READ_TTL)
    }

    fn is_shared_at(&self, offset: i64) -> bool {
        (self.shared_bytes > 0 || self.served.contains(&offset)) && self.is_recent()
    }

    /// Records a response. `capacity` is what the cache can hold of reads.
    fn record(&mut self, offsets: &Range<i64>, bytes: usize, capacity: usize) {
        if !self.is_recent() {
            self.served = offsets.start..offsets.start;
            self.shared_bytes = 0;
        }
        let is_repeated = self.served.contains(&offsets.start);
        self.shared_bytes = if is_repeated { capacity } else { self.shared_bytes.saturating_sub(bytes) };
        self.served = self.served.start.min(offsets.start)..self.served.end.max(offsets.end);
        self.served_at = Some(Instant::now());
    }
}

impl LogState {
    fn read_version(&self) -> ReadVersion {
        let ignores_truncations = mutation!(KeepCachedReadAfterTruncation);
        let ignores_cleaner = mutation!(KeepCachedReadAfterCleaning);
        ReadVersion {
            log: self.disk_consumers.log,
            truncations: if ignores_truncations { 0 } else { self.truncations },
            cleaner_rewrites: if ignores_cleaner { 0 } else { self.cleaner_rewrites() },
            aborted_index: if ignores_truncations || ignores_cleaner { 0 } else { self.aborted.version() },
        }
    }
}

impl PartitionLog {
    /// Like [`try_read_cached`](Self::try_read_cached), from an earlier disk read.
    pub fn try_read_again(
        &self,
        from: i64,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<Option<LogRead>, StorageError> {
        let state = self.state.lock();
        state.check_range(from)?;
        let version = state.read_version();
        drop(state);
        Ok(self.config.tail_cache.with_reads(|reads| reads.read(version, from, upper_bound, limit)))
    }

    /// [`read`](Self::read) through the cache. A read that `is_ahead` of its consumer may cache
    /// more than it returns. **Blocks.**
    pub fn read_for_consumer(
        &self,
        from: i64,
        upper_bound: i64,
        limit: ReadLimit,
        is_ahead: bool,
    ) -> Result<LogRead, StorageError> {
        if let Some(read) = self.try_read_again(from, upper_bound, limit)? {
            return Ok(read);
        }
        let state = self.state.lock();
        let version = state.read_version();
        let is_shared = state.disk_consumers.is_shared_at(from);
        // A follower's tail has slices of large responses, which the cache would keep alive.
        let on_disk = from..state.tail.start_offset();
        drop(state);
        let cache = &self.config.tail_cache;
        let is_bulk = is_ahead && (BULK_FETCH_BYTES..AHEAD_BYTES).contains(&limit.max_bytes);
        // Without a reservation, a consumer of many partitions would evict its own reads before it
        // uses them.
        let reservation = is_bulk.then(|| cache.reserve_read(AHEAD_BYTES)).flatten();
        let is_enlarged = reservation.is_some();
        let max_bytes = if is_enlarged { AHEAD_BYTES } else { limit.max_bytes };
        let read = self.read(from, upper_bound, ReadLimit { max_bytes, ..limit })?;
        if is_enlarged || is_shared {
            cache.add_read(version, on_disk, &read);
        }
        if is_enlarged { read.part(from, limit) } else { Ok(read) }
    }

    /// Records that a response has `bytes` of batches from below the tail. Returns where to read
    /// ahead: after them, or after the cached read that follows them, unless that is cached too.
    pub fn note_served(&self, offsets: Range<i64>, bytes: usize, upper_bound: i64) -> Option<i64> {
        let cache = &self.config.tail_cache;
        let mut state = self.state.lock();
        let version = state.read_version();
        state.disk_consumers.record(&offsets, bytes, cache.read_capacity());
        let is_shared = state.disk_consumers.shared_bytes > 0;
        drop(state);
        let next = cache.with_reads(|reads| {
            if !is_shared {
                reads.remove((version, offsets.end));
            }
            let next = reads.end_after(version, offsets.end).unwrap_or(offsets.end);
            reads.end_after(version, next).is_none().then_some(next)
        });
        next.filter(|next| self.is_on_disk(*next, upper_bound))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Rig, rig_with};
    use super::*;
    use crate::tail_cache::EvictTail;
    use rookery_base::mutation::{Mutation, plant};

    const BATCH: usize = 256 << 10;
    const FETCH: ReadLimit = ReadLimit { max_bytes: 4 * BATCH, at_least_one: true };

    fn append_to_disk(rig: &Rig, batches: usize, bytes: usize) {
        for _ in 0..batches {
            rig.timed(0, bytes - 61);
        }
        rig.store.commit();
        assert!(rig.log.evict_tail(i64::MAX));
    }

    /// Fetches and reads ahead as a broker does. Returns the next offset, and how many reads went
    /// to the store.
    fn fetch(rig: &Rig, from: i64) -> (i64, usize) {
        let is_cached = |offset| rig.log.try_read_again(offset, i64::MAX, FETCH).unwrap().is_some();
        let misses = usize::from(!is_cached(from));
        let read = rig.log.read_for_consumer(from, i64::MAX, FETCH, false).unwrap();
        assert!(read == rig.log.read(from, read.next_offset, FETCH).unwrap() && read.size == FETCH.max_bytes);
        let ahead = rig.log.note_served(from..read.next_offset, read.size, i64::MAX);
        ahead.inspect(|next| drop(rig.log.read_for_consumer(*next, i64::MAX, FETCH, true).unwrap()));
        (read.next_offset, misses + usize::from(ahead.is_some()))
    }

    #[test]
    fn consumers_share_large_reads_and_a_single_one_keeps_none() {
        for (consumers, expected_reads) in [(1, 5), (3, 6)] {
            let rig = rig_with(128 << 20);
            append_to_disk(&rig, 68, BATCH);
            let tail_bytes = rig.log.config.tail_cache.bytes();
            let mut reads = 0;
            for from in (0..68).step_by(4) {
                for _ in 0..consumers {
                    let (next, store_reads) = fetch(&rig, from);
                    assert_eq!(next, from + 4);
                    reads += store_reads;
                }
            }
            assert_eq!(reads, expected_reads);
            assert_eq!(rig.log.config.tail_cache.bytes() == tail_bytes, consumers == 1);
        }
    }

    #[test]
    fn reads_take_at_most_a_quarter_of_the_cache() {
        let rig = rig_with(20 * BATCH);
        append_to_disk(&rig, 40, BATCH);
        for from in (0..40).step_by(4) {
            assert_eq!([fetch(&rig, from).0, fetch(&rig, from).0], [from + 4; 2]);
            let is_cached = |offset: &i64| rig.log.try_read_again(*offset, i64::MAX, FETCH).unwrap().is_some();
            assert!((0..40).filter(is_cached).count() == 4 && rig.log.config.tail_cache.bytes() <= 20 * BATCH);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_read_gives_its_space_to_the_next() {
        let rig = rig_with(4 * (AHEAD_BYTES + BATCH));
        append_to_disk(&rig, 32, BATCH);
        rig.log.read_for_consumer(0, i64::MAX, FETCH, true).unwrap();
        for is_old in [false, true] {
            tokio::time::advance(READ_TTL / 2).await;
            rig.log.read_for_consumer(16, i64::MAX, FETCH, true).unwrap();
            let is_cached = |offset| rig.log.try_read_again(offset, i64::MAX, FETCH).unwrap().is_some();
            assert_eq!([0, 31].map(is_cached), [!is_old, is_old]);
        }
    }

    #[test]
    fn reads_in_progress_count_against_the_cache() {
        let rig = rig_with(4 * (AHEAD_BYTES + BATCH));
        append_to_disk(&rig, 16, BATCH);
        for is_other_read_running in [true, false] {
            let _other = is_other_read_running.then(|| rig.log.config.tail_cache.reserve_read(AHEAD_BYTES).unwrap());
            rig.log.read_for_consumer(0, i64::MAX, FETCH, true).unwrap();
            assert_eq!(rig.log.try_read_again(15, i64::MAX, FETCH).unwrap().is_none(), is_other_read_running);
        }
    }

    #[test]
    fn a_cached_read_obeys_the_bounds_of_each_use() {
        let rig = rig_with(128 << 20);
        append_to_disk(&rig, 16, BATCH);
        rig.log.read_for_consumer(0, i64::MAX, FETCH, true).unwrap();
        let next_offset =
            |from, bound| rig.log.try_read_again(from, bound, FETCH).map(|read| read.unwrap().next_offset);
        assert_eq!([next_offset(1, 3), next_offset(3, 3), next_offset(14, 99)], [Ok(3), Ok(3), Ok(16)]);
        rig.log.advance_log_start(2, Default::default()).unwrap();
        assert!(matches!(next_offset(1, 99), Err(StorageError::OffsetOutOfRange { .. })));
    }

    #[test]
    fn a_cached_read_does_not_outlive_a_truncation() {
        for (is_mutated, expected_bytes) in [(false, 1000), (true, BATCH)] {
            let _planted = is_mutated.then(|| plant(Mutation::KeepCachedReadAfterTruncation));
            let rig = rig_with(128 << 20);
            append_to_disk(&rig, 2, BATCH);
            rig.log.read_for_consumer(0, i64::MAX, FETCH, true).unwrap();
            rig.log.truncate_to(1, rig.log.end(), 0).unwrap();
            append_to_disk(&rig, 1, 1000);
            assert_eq!(rig.log.read_for_consumer(1, i64::MAX, FETCH, false).unwrap().size, expected_bytes);
        }
    }
}
