//! A consumer's read of one partition, on its leader or on a follower (`follower_read`).
//!
//! `IsolatedRead::upper_bound` decides how far a consumer may read. A read first tries memory (the
//! tail cache, then read-ahead) and never blocks. On a miss it returns `ReadOutcome::NeedsDisk`,
//! which the caller can complete on a blocking thread. Below the local start (the first offset on
//! disk), it tries the cache of the bucket instead (`remote_read`), and on a miss returns
//! `ReadOutcome::NeedsDownload`.
//!
//! A `read_committed` read stops at the last stable offset, and comes with the aborted transactions
//! among its batches. It starts again if compaction removes index entries meanwhile.
//!
//! While a mirror lacks a topic's ACLs, consumers see a high watermark of at most its *read limit*,
//! an offset in the metadata. That never affects replication, and lifting it wakes them.
//!
//! No lock is held while records are read, so every read checks the leader epoch before and after.

use super::divergence::consumer_diverges;
use super::remote_read::slow_download;
use super::{Partition, Role};
use crate::consumer::fetch_session::ConsumerFetch;
use crate::consumer::read_ahead::{FromDisk, Place, ReadAheadJob};
use crate::consumer::readers::ChangeCount;
use crate::error::ReplicaError;
use crate::message::DivergingEpoch;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::batch::HEADER_BYTES;
use rookery_raft::ids::{LeaderEpoch, NodeId};
use rookery_raft::image::MetadataImage;
use rookery_remote::Download;
use rookery_storage::{AbortedTransaction, LogRead, OffsetAndEpoch, PartitionLog, ReadLimit};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub use super::offset_spec::{FoundOffset, OffsetSpec};

/// One partition's part of a fetch response.
#[derive(Debug, Clone)]
pub struct ConsumerRead {
    /// Whole batches. The first may begin before the fetch offset.
    pub batches: Vec<Bytes>,
    /// The total bytes of `batches`.
    pub size: usize,
    /// The high watermark at the time of the read.
    pub high_watermark: i64,
    /// The log's first offset.
    pub log_start: i64,
    /// Set if the consumer's position has diverged from this log (KIP-320, KIP-595).
    pub diverging: Option<DivergingEpoch>,
    /// The partition's change counter before the read, from which the fetch watches for changes.
    pub seen: ChangeCount,
    /// Set if the records did not come from the tail cache, so the consumer is catching up.
    pub from_disk: Option<FromDisk>,
}

/// Whether a consumer reads the records of open and aborted transactions (`isolation.level`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

impl IsolationLevel {
    /// From the `isolation_level` of Fetch or ListOffsets.
    pub fn from_wire(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }

    /// The first offset that a consumer at this level may not read.
    pub fn upper_bound(self, high_watermark: i64, last_stable_offset: i64) -> i64 {
        match self {
            Self::ReadUncommitted => high_watermark,
            Self::ReadCommitted if mutation!(ReadCommittedToHighWatermark) => high_watermark,
            Self::ReadCommitted => last_stable_offset,
        }
    }
}

/// Which replicas may serve a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadFrom {
    Leader,
    AnyReplica,
    /// The leader validates the position and refers the consumer to this follower.
    Preferred(NodeId),
}

/// A [`ConsumerRead`] with what transactions add to it.
#[derive(Debug)]
pub struct IsolatedRead {
    pub read: ConsumerRead,
    pub isolation: IsolationLevel,
    pub last_stable_offset: i64,
    /// The transactions whose batches the consumer must drop. Empty for `read_uncommitted`.
    pub aborted: Vec<AbortedTransaction>,
    /// The follower from which the consumer should fetch. Such a read has no records.
    pub preferred_replica: Option<NodeId>,
}

impl IsolatedRead {
    /// The first offset that the consumer may not read. Reads from memory and disk, read-ahead and
    /// the fetch's backlog checks all use this bound. It must not exceed the high watermark.
    pub fn upper_bound(&self) -> i64 {
        self.isolation.upper_bound(self.read.high_watermark, self.last_stable_offset)
    }
}

/// The offsets of a leader's log, for a consumer at one isolation level.
#[derive(Debug, Clone, Copy, Default)]
pub struct VisibleOffsets {
    pub log_start: i64,
    /// The first offset that the consumer may not read.
    pub upper_bound: i64,
    pub high_watermark: i64,
    pub log_end: i64,
}

/// The result of a read that must not block.
pub enum ReadOutcome<'a> {
    /// The read is complete, with or without records.
    Ready(IsolatedRead),
    /// The records, or their aborted transactions, are not in memory.
    NeedsDisk(DiskRead<'a>),
    /// The read has only offsets. Repeat it when the download has ended.
    NeedsDownload(IsolatedRead, Download),
}

/// A validated read that has no records yet.
pub struct DiskRead<'a> {
    partition: &'a Partition,
    log: Arc<PartitionLog>,
    place: Place,
    limit: ReadLimit,
    result: IsolatedRead,
}

impl DiskRead<'_> {
    /// The job that is reading these records ahead, if there is one.
    pub fn read_ahead_job(&self) -> Option<ReadAheadJob> {
        self.partition.context.read_ahead.job(self.place, &self.log, self.result.upper_bound())
    }

    /// Completes the read. Fails if the local start overtakes it. **Blocks.**
    pub fn run(mut self) -> Result<IsolatedRead, ReplicaError> {
        let read_ahead = &self.partition.context.read_ahead;
        loop {
            let version = self.index_version();
            let records = read_ahead.read_blocking(self.place, &self.log, self.result.upper_bound(), self.limit)?;
            let records = self.skip_empty_batches(records);
            self.note_from_disk(&records);
            if self.take_records(records, version, true)? {
                return self.partition.confirm_read(self.place.leader_epoch, self.result);
            }
        }
    }

    fn has_only_empty_batches(&self, records: &LogRead) -> bool {
        has_only_empty_batches(records, self.limit, self.result.upper_bound())
    }

    /// Reads past the batches that compaction has emptied. **Blocks.** After an error, the consumer
    /// gets the empty batches and its next fetch fails.
    fn skip_empty_batches(&self, mut records: LogRead) -> LogRead {
        while self.has_only_empty_batches(&records) {
            match self.log.read(records.next_offset, self.result.upper_bound(), self.limit) {
                Ok(next) if !next.batches.is_empty() => records = next,
                _ => break,
            }
        }
        records
    }

    /// Reads from the tail cache or a completed read-ahead, and returns whether that sufficed.
    fn try_memory(&mut self) -> Result<bool, ReplicaError> {
        let version = self.index_version();
        let upper_bound = self.result.upper_bound();
        if let Some(records) = self.log.try_read_cached(self.place.offset, upper_bound, self.limit)? {
            return self.take_records(records, version, false);
        }
        let read_ahead = &self.partition.context.read_ahead;
        let Some(records) = read_ahead.try_read(self.place, &self.log, upper_bound, self.limit)? else {
            return Ok(false);
        };
        self.note_from_disk(&records);
        self.take_records(records, version, false)
    }

    /// The version of the aborted-transaction index, if this read needs the index.
    fn index_version(&self) -> Option<u64> {
        (self.result.isolation == IsolationLevel::ReadCommitted).then(|| self.log.aborted_index_version())
    }

    fn note_from_disk(&mut self, records: &LogRead) {
        let high_watermark = self.result.upper_bound();
        self.result.read.from_disk =
            Some(FromDisk { place: self.place, next_offset: records.next_offset, high_watermark });
    }

    /// Adds the records with their aborted transactions, or returns false and adds neither.
    fn take_records(
        &mut self,
        records: LogRead,
        index_version: Option<u64>,
        may_block: bool,
    ) -> Result<bool, ReplicaError> {
        if !may_block && self.has_only_empty_batches(&records) {
            return Ok(false);
        }
        if let Some(version) = index_version {
            let Some(aborted) = self.log.aborted_in(self.place.offset, &records, version, may_block)? else {
                return Ok(false);
            };
            self.result.aborted = aborted;
        }
        self.result.read.batches = records.batches;
        self.result.read.size = records.size;
        Ok(true)
    }
}

/// Whether batches that compaction has emptied took the place of the one batch that may exceed the
/// limit. kafka-go never advances past such a response.
pub(super) fn has_only_empty_batches(records: &LogRead, limit: ReadLimit, upper_bound: i64) -> bool {
    limit.at_least_one
        && !records.batches.is_empty()
        && records.size == records.batches.len() * HEADER_BYTES
        && records.next_offset < upper_bound
}

/// The high watermark that consumers see.
pub(super) fn limited(high_watermark: i64, read_limit: i64, log_start: i64) -> i64 {
    high_watermark.min(read_limit.max(log_start))
}

impl Partition {
    /// The highest offset that a consumer has requested from this replica after it was deleted.
    pub fn missed_offset(&self) -> Option<i64> {
        Some(self.missed_offset.load(Ordering::Relaxed)).filter(|offset| *offset >= 0)
    }

    /// Applies the image's read limit. Unlike a write mode, that is valid in every leader epoch.
    pub(super) fn refresh_read_limit(&self, image: &MetadataImage) {
        let read_limit = image.read_limit(self.id);
        if self.role.read().read_limit != read_limit {
            self.role.write().read_limit = read_limit;
            self.readers.notify();
        }
    }

    /// Records for a `read_uncommitted` consumer; `Ok(None)` if they must come from disk and
    /// `may_block` is false. With `may_block`: **blocks.** Records that must come from the bucket
    /// give a retriable error until they are downloaded.
    pub fn consumer_read(
        &self,
        fetch: &ConsumerFetch,
        limit: ReadLimit,
        may_block: bool,
    ) -> Result<Option<ConsumerRead>, ReplicaError> {
        match self.try_consumer_read(fetch, limit, IsolationLevel::ReadUncommitted)? {
            ReadOutcome::Ready(result) => Ok(Some(result.read)),
            ReadOutcome::NeedsDisk(disk) => may_block.then(|| disk.run().map(|result| result.read)).transpose(),
            ReadOutcome::NeedsDownload(..) => Err(slow_download()),
        }
    }

    /// Validates a consumer's position on the leader, and reads from memory.
    pub fn try_consumer_read(
        &self,
        fetch: &ConsumerFetch,
        limit: ReadLimit,
        isolation: IsolationLevel,
    ) -> Result<ReadOutcome<'_>, ReplicaError> {
        self.try_read_from(ReadFrom::Leader, fetch, limit, isolation)
    }

    /// Like [`Self::try_consumer_read`], on the replicas that `from` allows.
    pub(crate) fn try_read_from(
        &self,
        from: ReadFrom,
        fetch: &ConsumerFetch,
        limit: ReadLimit,
        isolation: IsolationLevel,
    ) -> Result<ReadOutcome<'_>, ReplicaError> {
        let now = self.context.clock.now();
        let seen = self.readers.capture();
        let (log, leader_epoch, read_limit, as_follower) = {
            let role = self.role.read();
            let as_follower = from == ReadFrom::AnyReplica && role.role != Role::Leader;
            if as_follower {
                self.admit_follower_read(&role, LeaderEpoch(fetch.current_leader_epoch), now)?;
            } else {
                self.check_leads(&role, LeaderEpoch(fetch.current_leader_epoch), now)?;
            }
            (Arc::clone(&role.log), role.leader_epoch, role.read_limit, as_follower)
        };
        // Read the offsets first. Records below a high watermark read later stay in the log.
        let offsets = log.offsets();
        let high_watermark = limited(self.high_watermark(), read_limit, offsets.log_start);
        let high_watermark =
            if as_follower && mutation!(FollowerServesLogEnd) { offsets.log_end } else { high_watermark };
        let position = OffsetAndEpoch { offset: fetch.offset, epoch: LeaderEpoch(fetch.last_fetched_epoch) };
        let epoch_end = self.consumer_epoch_end(&log, leader_epoch, position.epoch);
        let read = ConsumerRead {
            batches: Vec::new(),
            size: 0,
            high_watermark,
            log_start: offsets.log_start,
            diverging: epoch_end.and_then(|end| consumer_diverges(end, offsets.log_start, position)),
            seen,
            from_disk: None,
        };
        // After the high watermark, so that every transaction that begins below it is seen.
        let last_stable_offset = log.last_stable_offset(high_watermark);
        let result = IsolatedRead { read, isolation, last_stable_offset, aborted: Vec::new(), preferred_replica: None };
        let ready = |result| self.confirm_read(leader_epoch, result).map(ReadOutcome::Ready);
        if result.read.diverging.is_some() {
            // Only the leader reports a divergence, so a follower sends the consumer there.
            return if as_follower { Err(ReplicaError::NotLeaderOrFollower) } else { ready(result) };
        }
        let offset = fetch.offset;
        // The offset is committed, but this follower has not copied it yet (KIP-392).
        if as_follower && offset > offsets.log_end && offset <= self.replication.lock().leader_high_watermark {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        // The consumer read that epoch in an earlier topic of this name, unless this follower lags.
        let is_later_epoch = position.epoch > leader_epoch;
        if as_follower && is_later_epoch {
            return Err(ReplicaError::NotLeaderOrFollower);
        }
        if is_later_epoch || !(offsets.log_start..=offsets.log_end).contains(&offset) {
            if !is_later_epoch && offset < offsets.log_start {
                self.missed_offset.fetch_max(offset, Ordering::Relaxed);
            }
            return Err(ReplicaError::OffsetOutOfRange { offset, log_start: offsets.log_start, end: high_watermark });
        }
        if let ReadFrom::Preferred(follower) = from {
            return ready(IsolatedRead { preferred_replica: Some(follower), ..result });
        }
        if offset >= result.upper_bound() || (limit.max_bytes == 0 && !limit.at_least_one) {
            return ready(result);
        }
        let place = Place { id: self.id(), leader_epoch, offset };
        let mut disk = DiskRead { partition: self, log, place, limit, result };
        match disk.try_memory() {
            Ok(true) => return ready(disk.result),
            // A salvage has lost local records that the bucket still has (`salvaged.rs`).
            Ok(false) if self.better_remote_end() > Some(offset) => {}
            Ok(false) => return Ok(ReadOutcome::NeedsDisk(disk)),
            // The log refuses offsets below its local start, so local reads need no test for them.
            Err(_) if self.remote_offsets().contains(&offset) => {}
            Err(error) => return Err(error),
        }
        match self.try_read_remote(offset, limit, &mut disk.result)? {
            Some(download) => Ok(ReadOutcome::NeedsDownload(self.confirm_read(leader_epoch, disk.result)?, download)),
            None => ready(disk.result),
        }
    }

    /// Fails unless this replica leads in `leader_epoch` and holds its lease.
    pub fn visible_offsets(
        &self,
        leader_epoch: LeaderEpoch,
        isolation: IsolationLevel,
    ) -> Result<VisibleOffsets, ReplicaError> {
        let role = self.role.read();
        self.check_leads(&role, leader_epoch, self.context.clock.now()).or(Err(ReplicaError::NotLeaderOrFollower))?;
        let high_watermark = limited(self.high_watermark(), role.read_limit, role.log.offsets().log_start);
        let upper_bound = isolation.upper_bound(high_watermark, role.log.last_stable_offset(high_watermark));
        let offsets = role.log.offsets();
        Ok(VisibleOffsets { log_start: offsets.log_start, upper_bound, high_watermark, log_end: offsets.log_end })
    }

    /// Rejects a read that overlapped a leader change: it may hold another leader's records.
    fn confirm_read(&self, leader_epoch: LeaderEpoch, read: IsolatedRead) -> Result<IsolatedRead, ReplicaError> {
        match self.role() {
            (Role::Leader, epoch) if epoch == leader_epoch => Ok(read),
            (Role::Follower(_), epoch) if epoch == leader_epoch && self.is_still_visible(&read) => Ok(read),
            _ => Err(ReplicaError::NotLeaderOrFollower),
        }
    }

    /// Whether a finished read is still within the readable offsets. A follower's log can restart
    /// within a leader epoch, which lowers its bounds.
    fn is_still_visible(&self, read: &IsolatedRead) -> bool {
        let high_watermark = self.high_watermark();
        let upper_bound = read.isolation.upper_bound(high_watermark, self.log().last_stable_offset(high_watermark));
        read.upper_bound() <= upper_bound || mutation!(FollowerServesLogEnd)
    }
}
