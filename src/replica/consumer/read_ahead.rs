//! Prefetches records for consumers that are catching up, so that the disk works while a response
//! is being sent and processed.
//!
//! A consumer that was served from disk will request the following records next, so one fetch's
//! worth of them is read ahead. They use spare capacity of the [response
//! budget](super::response_budget). Without spare capacity there is no read-ahead. The log may read
//! more at once and cache it; the next read-ahead then begins where that ends.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | planned | done | its job reads it, or a blocking read that needs it does so first |
//! | planned, done | removed | a response has used it, it is too short for a fetch, or it stays unused for [`UNUSED_TTL`] |
//!
//! The read-aheads of one response form a job, which starts before the response is written. A fetch
//! that arrives early awaits the job and takes no thread. One task expires all read-aheads, and it
//! ends when none is left.
//!
//! # Why it is never stale
//!
//! A read-ahead has only records below the high watermark, and its [`Place`] includes the leader
//! epoch. Within that epoch, those records do not change. As for any read, the fetch first checks
//! that the offset is still in the log, and afterwards that the leader epoch is unchanged. Errors
//! are not cached: the fetch reads again and gets the error itself.
//!
//! Compaction is the exception. An old record may have lost its tombstone or its aborted index
//! entry, so a read-ahead is used only if neither the cleaner nor that index has changed the log.
//!
//! One lock guards the table. It is never held during a read.

use super::response_budget::ResponseBudget;
use parking_lot::Mutex;
use rookery_base::memory::MemoryReservation;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_storage::{self as storage, LogRead, PartitionLog, ReadLimit, StorageError};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::Instant;

/// How long an unused read-ahead is kept. For a slower consumer, the disk is not the bottleneck.
pub const UNUSED_TTL: Duration = Duration::from_secs(2);

/// Where a read begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The partition.
    pub id: TopicIdPartition,
    /// The leader epoch of the read.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset.
    pub offset: i64,
}

/// Describes a read that missed the tail cache.
#[derive(Debug, Clone, Copy)]
pub struct FromDisk {
    /// Where the read began.
    pub place: Place,
    /// The expected offset of the next fetch.
    pub next_offset: i64,
    /// The upper bound of the read: for `read_committed`, the last stable offset.
    pub high_watermark: i64,
}

/// A partition's part of a response, from which the next read is predicted.
pub struct ServedPartition {
    /// The read that was served.
    pub read: FromDisk,
    /// The partition's log.
    pub log: Arc<PartitionLog>,
    /// The bytes served.
    pub size: usize,
    /// The fetch's byte limit for this partition.
    pub max_bytes: usize,
}

/// All read-aheads of one broker.
#[derive(Default)]
pub struct ReadAhead {
    table: Arc<Mutex<Table>>,
}

#[derive(Default)]
struct Table {
    reads: BTreeMap<Place, Arc<Prefetch>>,
    has_expiry_task: bool,
}

impl Table {
    /// Removes expired read-aheads. Returns when to check again, or `None` to end the expiry task.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        let deadline = |ahead: &Arc<Prefetch>| ahead.job.ended.get().copied().unwrap_or(now) + UNUSED_TTL;
        self.reads.retain(|_, ahead| deadline(ahead) > now);
        self.has_expiry_task = !self.reads.is_empty();
        self.reads.values().map(deadline).min()
    }
}

async fn expire(table: Arc<Mutex<Table>>) {
    loop {
        let Some(next) = table.lock().expire(Instant::now()) else { return };
        tokio::time::sleep_until(next).await;
    }
}

/// The read-aheads that follow one response.
#[derive(Clone, Default)]
pub struct ReadAheadJob {
    ended: Arc<SetOnce<Instant>>,
}

impl ReadAheadJob {
    /// Completes when the job has ended, with or without records.
    pub(crate) async fn wait(&self) {
        self.ended.wait().await;
    }
}

/// Ends a job when dropped, so also if its read panics or never starts.
struct JobGuard(ReadAheadJob);

impl Drop for JobGuard {
    fn drop(&mut self) {
        // A job has one guard, so the time is not set yet.
        let _ = self.0.ended.set(Instant::now());
    }
}

struct Prefetch {
    place: Place,
    high_watermark: i64,
    aborted_index_version: u64,
    cleaner_rewrites: u64,
    memory: MemoryReservation,
    job: ReadAheadJob,
    /// Empty after an error, or if the first batch is too large.
    read: OnceLock<LogRead>,
}

impl Prefetch {
    /// The records, which the first call reads from the log. **Blocks.**
    fn read_once(&self, log: &PartitionLog) -> &LogRead {
        let limit = ReadLimit { max_bytes: self.memory.bytes(), at_least_one: false };
        let is_ahead = true;
        let read = || log.read_for_consumer(self.place.offset, self.high_watermark, limit, is_ahead);
        self.read.get_or_init(|| read().unwrap_or_default())
    }
}

impl ReadAhead {
    /// Returns the records that were read ahead at `place`, up to `limit`. With `may_block`, it
    /// falls back to the log and **blocks.**
    pub fn read(
        &self,
        (place, log): (Place, &PartitionLog),
        high_watermark: i64,
        limit: ReadLimit,
        may_block: bool,
    ) -> Result<Option<LogRead>, StorageError> {
        if may_block {
            self.read_blocking(place, log, high_watermark, limit).map(Some)
        } else {
            self.try_read(place, log, high_watermark, limit)
        }
    }

    /// The records of a cached read or a completed read-ahead at `place`, if there is one.
    pub(crate) fn try_read(
        &self,
        place: Place,
        log: &PartitionLog,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<Option<LogRead>, StorageError> {
        if let Some(read) = log.try_read_again(place.offset, upper_bound, limit)? {
            return Ok(Some(read));
        }
        let ahead = self.find(place, log, upper_bound);
        let read = ahead.as_ref().and_then(|ahead| ahead.read.get());
        read.filter(|read| !read.batches.is_empty()).map(|read| read.part(place.offset, limit)).transpose()
    }

    /// The job of the read-ahead at `place`. It may have ended.
    pub(crate) fn job(&self, place: Place, log: &PartitionLog, upper_bound: i64) -> Option<ReadAheadJob> {
        self.find(place, log, upper_bound).map(|ahead| ahead.job.clone())
    }

    /// Completes the read-ahead at `place`, or reads the log if that yields nothing. **Blocks.**
    pub(crate) fn read_blocking(
        &self,
        place: Place,
        log: &PartitionLog,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<LogRead, StorageError> {
        match self.find(place, log, upper_bound).as_ref().map(|ahead| ahead.read_once(log)) {
            Some(read) if !read.batches.is_empty() => read.part(place.offset, limit),
            _ => log.read_for_consumer(place.offset, upper_bound, limit, false),
        }
    }

    /// Skips a read-ahead that was planned with a higher bound or before the log was compacted.
    fn find(&self, place: Place, log: &PartitionLog, upper_bound: i64) -> Option<Arc<Prefetch>> {
        let ahead = self.table.lock().reads.get(&place).filter(|ahead| ahead.high_watermark <= upper_bound).cloned()?;
        (ahead.aborted_index_version == log.aborted_index_version() && ahead.cleaner_rewrites == log.cleaner_rewrites())
            .then_some(ahead)
    }

    /// Removes the read-aheads that a response has used, and starts reading the following records
    /// if they are not cached. Must be called inside a tokio runtime.
    pub fn prefetch_after(&self, served: impl Iterator<Item = ServedPartition>, budget: &ResponseBudget) {
        let mut served = served.peekable();
        if served.peek().is_none() {
            return;
        }
        let guard = JobGuard(ReadAheadJob::default());
        let planned: Vec<_> =
            served.filter_map(|served| Some((self.plan(&served, budget, &guard.0)?, served.log))).collect();
        if planned.is_empty() {
            return;
        }
        storage::start_blocking(move || {
            for (ahead, log) in planned {
                ahead.read_once(&log);
            }
            drop(guard);
        });
        if !std::mem::replace(&mut self.table.lock().has_expiry_task, true) {
            tokio::spawn(expire(self.table.clone()));
        }
    }

    /// Removes the read-ahead at `place`. Returns whether there was one.
    pub fn forget(&self, place: Place) -> bool {
        // Its buffers are freed after the lock is released.
        let removed = self.table.lock().reads.remove(&place);
        removed.is_some()
    }

    /// Forgets the read-ahead that `read` came from, if reading the log with a limit of `max_bytes`
    /// could return more. Returns whether it did.
    pub(super) fn forget_if_short(&self, read: &FromDisk, max_bytes: usize) -> bool {
        let is_short = self.table.lock().reads.get(&read.place).is_some_and(|ahead| {
            // It had a smaller byte limit, or stopped at an upper bound that has risen since.
            ahead.memory.bytes() < max_bytes || (ahead.high_watermark..read.high_watermark).contains(&read.next_offset)
        });
        is_short && self.forget(read.place)
    }

    fn plan(&self, served: &ServedPartition, budget: &ResponseBudget, job: &ReadAheadJob) -> Option<Arc<Prefetch>> {
        let ServedPartition { read, log, size, max_bytes } = served;
        let FromDisk { place, next_offset, high_watermark } = *read;
        self.forget(place);
        let uncached = log.note_served(place.offset..next_offset, *size, high_watermark);
        // Batches that are larger than a fetch would be read for nothing.
        let place = Place { offset: uncached.filter(|_| size <= max_bytes)?, ..place };
        let aborted_index_version = log.aborted_index_version();
        let cleaner_rewrites = log.cleaner_rewrites();
        match self.table.lock().reads.entry(place) {
            Entry::Occupied(_) => None,
            Entry::Vacant(vacant) => {
                let ahead = Prefetch {
                    place,
                    high_watermark,
                    aborted_index_version,
                    cleaner_rewrites,
                    memory: budget.spare(*max_bytes)?,
                    job: job.clone(),
                    read: OnceLock::new(),
                };
                Some(vacant.insert(Arc::new(ahead)).clone())
            }
        }
    }
}
