//! A consumer's read of one partition, on its leader.
//!
//! `ConsumerRead::upper_bound` decides how far a consumer may read. A read first tries memory (the
//! tail cache, then read-ahead) and never blocks. On a miss it returns `ReadOutcome::NeedsDisk`,
//! which the caller can complete on a blocking thread.
//!
//! No lock is held while records are read, so every read checks the leader epoch before and after.

use super::leader_ops::diverges;
use super::{Partition, Role};
use crate::replica::consumer::fetch_session::ConsumerFetch;
use crate::replica::consumer::read_ahead::{FromDisk, Place};
use crate::replica::consumer::readers::Seen;
use crate::replica::error::ReplicaError;
use crate::replica::message::DivergingEpoch;
use crate::storage::{LogRead, PartitionLog, ReadLimit};
use bytes::Bytes;
use rookery_raft::ids::LeaderEpoch;
use std::sync::Arc;

pub use super::offset_spec::{FoundOffset, OffsetSpec};

/// One partition's part of a fetch answer.
#[derive(Debug, Clone)]
pub struct ConsumerRead {
    /// Whole batches; the first may begin before the offset asked for.
    pub batches: Vec<Bytes>,
    /// Their bytes.
    pub size: usize,
    /// Nothing at or above it is visible.
    pub high_watermark: i64,
    /// The log's first offset.
    pub log_start: i64,
    /// The reader's log is not a prefix of this one: it has to go back (KIP-320, KIP-595).
    pub diverging: Option<DivergingEpoch>,
    /// Where to go on watching.
    pub seen: Seen,
    /// Its consumer catches up.
    pub from_disk: Option<FromDisk>,
}

impl ConsumerRead {
    /// The first offset that the consumer may not read. Reads from memory and disk, read-ahead and
    /// the fetch's backlog checks all use this bound. It must not exceed the high watermark.
    pub(crate) fn upper_bound(&self) -> i64 {
        self.high_watermark
    }

    fn with_records(self, records: LogRead) -> Self {
        Self { batches: records.batches, size: records.size, ..self }
    }
}

/// The result of a read that must not block.
pub(crate) enum ReadOutcome<'a> {
    /// The read is complete, with or without records.
    Ready(ConsumerRead),
    /// The records are not in memory.
    NeedsDisk(DiskRead<'a>),
}

/// A validated read whose records are not in the tail cache.
pub(crate) struct DiskRead<'a> {
    partition: &'a Partition,
    log: Arc<PartitionLog>,
    place: Place,
    limit: ReadLimit,
    read: ConsumerRead,
}

impl DiskRead<'_> {
    /// Completes the read. **Blocks.**
    pub fn run(self) -> Result<ConsumerRead, ReplicaError> {
        let read_ahead = &self.partition.context.read_ahead;
        let records = read_ahead.read_blocking(self.place, &self.log, self.read.upper_bound(), self.limit)?;
        self.finish(records)
    }

    fn finish(self, records: LogRead) -> Result<ConsumerRead, ReplicaError> {
        let Self { partition, place, mut read, .. } = self;
        read.from_disk = Some(FromDisk { place, next_offset: records.next_offset, high_watermark: read.upper_bound() });
        partition.confirm_read(place.leader_epoch, read.with_records(records))
    }
}

impl Partition {
    /// Records for a consumer; `Ok(None)` if they must come from disk and `may_block` is false.
    /// With `may_block`: **blocks.**
    pub fn consumer_read(
        &self,
        fetch: &ConsumerFetch,
        limit: ReadLimit,
        may_block: bool,
    ) -> Result<Option<ConsumerRead>, ReplicaError> {
        match self.try_consumer_read(fetch, limit)? {
            ReadOutcome::Ready(read) => Ok(Some(read)),
            ReadOutcome::NeedsDisk(disk) => may_block.then(|| disk.run()).transpose(),
        }
    }

    /// Validates a consumer's position, and reads from memory.
    pub(crate) fn try_consumer_read(
        &self,
        fetch: &ConsumerFetch,
        limit: ReadLimit,
    ) -> Result<ReadOutcome<'_>, ReplicaError> {
        let now = self.context.clock.now();
        let seen = self.readers.look();
        let (log, leader_epoch) = {
            let role = self.role.read();
            self.check_leads(&role, LeaderEpoch(fetch.current_leader_epoch), now)?;
            (Arc::clone(&role.log), role.leader_epoch)
        };
        // The offsets first: what is below the high watermark read afterwards is in the log for good.
        let offsets = log.offsets();
        let read = ConsumerRead {
            batches: Vec::new(),
            size: 0,
            high_watermark: self.high_watermark(),
            log_start: offsets.log_start,
            diverging: diverges(&log, fetch.offset, LeaderEpoch(fetch.last_fetched_epoch)),
            seen,
            from_disk: None,
        };
        let ready = |read| self.confirm_read(leader_epoch, read).map(ReadOutcome::Ready);
        if read.diverging.is_some() {
            return ready(read);
        }
        let offset = fetch.offset;
        if !(offsets.log_start..=offsets.log_end).contains(&offset) {
            return Err(ReplicaError::OffsetOutOfRange { offset, log_start: read.log_start, end: read.high_watermark });
        }
        let upper_bound = read.upper_bound();
        if offset >= upper_bound || (limit.max_bytes == 0 && !limit.at_least_one) {
            return ready(read);
        }
        if let Some(records) = log.try_read_cached(offset, upper_bound, limit)? {
            return ready(read.with_records(records));
        }
        let place = Place { id: self.id(), leader_epoch, offset };
        let disk = DiskRead { partition: self, log, place, limit, read };
        match self.context.read_ahead.try_read(place, upper_bound, limit)? {
            Some(records) => disk.finish(records).map(ReadOutcome::Ready),
            None => Ok(ReadOutcome::NeedsDisk(disk)),
        }
    }

    /// Rejects a read that overlapped a leader change: it may hold another leader's records.
    fn confirm_read(&self, leader_epoch: LeaderEpoch, read: ConsumerRead) -> Result<ConsumerRead, ReplicaError> {
        match self.role() {
            (Role::Leader, epoch) if epoch == leader_epoch => Ok(read),
            _ => Err(ReplicaError::NotLeaderOrFollower),
        }
    }
}
