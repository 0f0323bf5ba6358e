//! Reads for consumers who catch up, begun before they ask: the disk works while an answer is sent, taken apart, and followed by the next fetch.
//!
//! Whoever was given records from the disk will want those behind them. So as much as one fetch takes of that partition is read, and kept here: not in the tail cache, whose
//! readers lose nothing, but in room that the [answers' budget](super::answer_budget) can spare. Where it has none, nothing is read ahead.
//!
//! | a read ahead | becomes | when |
//! |---|---|---|
//! | planned | done | its task gets to it, or a fetch that needs it does so first; the other one waits |
//! | planned, done | gone | an answer has been given from its place, it was too little for a fetch, or nobody has come for [`KEPT`] |
//!
//! # Why it is never stale
//!
//! It is of records below the high watermark, and its [`Place`] names the leader epoch in which they were. A leader's log does not change there. Who finds it has checked, as for
//! any read, that the offset is still in the log, and checks afterwards that the replica still leads in that epoch. An error is not kept: whoever comes reads again, and is told.
//!
//! Compaction is the exception. An old record may have lost its tombstone or its aborted index
//! entry, so a read-ahead is used only if neither the cleaner nor that index has changed the log.
//!
//! One lock guards the table, for a glance; never during a read.

use super::answer_budget::AnswerBudget;
use crate::memory::Held;
use crate::storage::{self, LogRead, PartitionLog, ReadLimit, StorageError};
use parking_lot::Mutex;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// A consumer who takes longer over an answer is not held up by the disk.
pub const KEPT: Duration = Duration::from_secs(2);

/// Where a read begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The partition.
    pub id: TopicIdPartition,
    /// The leader epoch of the read.
    pub leader_epoch: LeaderEpoch,
    /// The offset asked for.
    pub offset: i64,
}

/// Records that did not come from the tail.
#[derive(Debug, Clone, Copy)]
pub struct FromDisk {
    /// Where they were asked for.
    pub place: Place,
    /// Where the next fetch will ask.
    pub next_offset: i64,
    /// The upper bound of the read: for `read_committed`, the last stable offset.
    pub high_watermark: i64,
}

/// A part of an answer that is being given, and what its consumer will take next.
pub struct Served {
    /// The part.
    pub read: FromDisk,
    /// Of its partition.
    pub log: Arc<PartitionLog>,
    /// Its bytes.
    pub size: usize,
    /// What one fetch takes of that partition.
    pub max_bytes: usize,
}

/// Of one broker.
#[derive(Default)]
pub struct ReadAhead {
    reads: Arc<Reads>,
}

type Reads = Mutex<BTreeMap<Place, Arc<Ahead>>>;

/// Takes out those that are still there when it is dropped, and none that has got their place since.
struct Expiry {
    reads: Arc<Reads>,
    of: Vec<Weak<Ahead>>,
}

impl Drop for Expiry {
    fn drop(&mut self) {
        for ahead in self.of.iter().filter_map(Weak::upgrade) {
            let mut reads = self.reads.lock();
            if reads.get(&ahead.place).is_some_and(|there| Arc::ptr_eq(there, &ahead)) {
                reads.remove(&ahead.place);
            }
        }
    }
}

struct Ahead {
    place: Place,
    high_watermark: i64,
    aborted_index_version: u64,
    cleaner_rewrites: u64,
    memory: Held,
    /// Empty after an error, or if the first batch is too large.
    read: OnceLock<LogRead>,
}

impl Ahead {
    /// **Blocks.**
    fn done(&self, log: &PartitionLog) -> &LogRead {
        let limit = ReadLimit { max_bytes: self.memory.bytes(), at_least_one: false };
        self.read.get_or_init(|| log.read(self.place.offset, self.high_watermark, limit).unwrap_or_default())
    }
}

impl ReadAhead {
    /// What was read ahead from that place, within the limit; else, with `may_block`, what the log has. With `may_block`: **blocks.**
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

    /// The records of a completed read-ahead at `place`, if there is one.
    pub(crate) fn try_read(
        &self,
        place: Place,
        log: &PartitionLog,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<Option<LogRead>, StorageError> {
        let ahead = self.find(place, log, upper_bound);
        let read = ahead.as_ref().and_then(|ahead| ahead.read.get());
        read.filter(|read| !read.batches.is_empty()).map(|read| read.part(place.offset, limit)).transpose()
    }

    /// Completes the read-ahead at `place`, or reads the log if that yields nothing. **Blocks.**
    pub(crate) fn read_blocking(
        &self,
        place: Place,
        log: &PartitionLog,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<LogRead, StorageError> {
        match self.find(place, log, upper_bound).as_ref().map(|ahead| ahead.done(log)) {
            Some(read) if !read.batches.is_empty() => read.part(place.offset, limit),
            _ => log.read(place.offset, upper_bound, limit),
        }
    }

    /// Skips a read-ahead that was planned with a higher bound or before the log was compacted.
    fn find(&self, place: Place, log: &PartitionLog, upper_bound: i64) -> Option<Arc<Ahead>> {
        let ahead = self.reads.lock().get(&place).filter(|ahead| ahead.high_watermark <= upper_bound).cloned()?;
        (ahead.aborted_index_version == log.aborted_index_version() && ahead.cleaner_rewrites == log.cleaner_rewrites())
            .then_some(ahead)
    }

    /// An answer is given: forgets what it has taken, and begins to read what follows, as far as that is on the disk too. Must be called inside a tokio runtime.
    pub fn go_on(&self, served: impl Iterator<Item = Served>, budget: &AnswerBudget) {
        let planned: Vec<_> = served.filter_map(|served| Some((self.plan(&served, budget)?, served.log))).collect();
        if planned.is_empty() {
            return;
        }
        let expiry =
            Expiry { reads: self.reads.clone(), of: planned.iter().map(|(ahead, _)| Arc::downgrade(ahead)).collect() };
        tokio::spawn(async move {
            storage::blocking(move || planned.into_iter().for_each(|(ahead, log)| _ = ahead.done(&log))).await;
            tokio::time::sleep(KEPT).await;
            drop(expiry);
        });
    }

    /// Whether there was one.
    pub fn forget(&self, place: Place) -> bool {
        self.reads.lock().remove(&place).is_some()
    }

    /// Forgets the read-ahead that `read` came from, if reading the log with a limit of `max_bytes`
    /// could return more. Returns whether it did.
    pub(super) fn forget_if_short(&self, read: &FromDisk, max_bytes: usize) -> bool {
        let is_short = self.reads.lock().get(&read.place).is_some_and(|ahead| {
            ahead.memory.bytes() < max_bytes || (ahead.high_watermark..read.high_watermark).contains(&read.next_offset)
        });
        is_short && self.forget(read.place)
    }

    fn plan(&self, Served { read, log, size, max_bytes }: &Served, budget: &AnswerBudget) -> Option<Arc<Ahead>> {
        let FromDisk { place, next_offset, high_watermark } = *read;
        self.forget(place);
        // Batches that are larger than a fetch would be read for nothing.
        if size > max_bytes || !log.is_on_disk(next_offset, high_watermark) {
            return None;
        }
        let place = Place { offset: next_offset, ..place };
        let aborted_index_version = log.aborted_index_version();
        let cleaner_rewrites = log.cleaner_rewrites();
        match self.reads.lock().entry(place) {
            Entry::Occupied(_) => None,
            Entry::Vacant(vacant) => {
                let ahead = Ahead {
                    place,
                    high_watermark,
                    aborted_index_version,
                    cleaner_rewrites,
                    memory: budget.spare(*max_bytes)?,
                    read: OnceLock::new(),
                };
                Some(vacant.insert(Arc::new(ahead)).clone())
            }
        }
    }
}
