//! What a coordinator needs of its partition's log.

use bytes::Bytes;
use rookery_raft::ids::LeaderEpoch;
use std::future::Future;
use thiserror::Error;
use tokio::sync::watch;

/// The offsets that the log gave a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: i64,
    /// Offset of its last record.
    pub last_offset: i64,
}

/// The start and end offsets of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// The first offset that can be read.
    pub start: i64,
    /// The offset after the last record.
    pub end: i64,
    /// Where the last unclean election has ended the log. Records that followed may be lost.
    pub hole: Option<i64>,
}

/// Why an append failed, or may have failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AppendError {
    /// This broker does not lead the partition in that epoch: the coordinator resigns.
    #[error("not the leader in this epoch")]
    NotLeader,
    /// The log refused the batch temporarily and wrote nothing. The coordinator retries the same
    /// batch.
    #[error("the log is not accepting writes: {0}")]
    Refused(String),
    /// The batch may or may not have been written. The coordinator reloads from the log.
    #[error("the append failed: {0}")]
    Failed(String),
}

/// Why a log cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// This broker does not lead the partition in that epoch.
    #[error("not the leader in this epoch")]
    NotLeader,
    /// Any other failure. The coordinator reloads from the log.
    #[error("the read failed: {0}")]
    Failed(String),
}

/// The log of each partition of one coordinator's topic, as its leader sees it.
///
/// Every call names the leader epoch in which the coordinator was elected. A call in another epoch
/// is refused, so that a deposed coordinator can neither write nor load.
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Whether this broker's leadership is confirmed: it leads in that epoch, and the controller or
    /// the followers have confirmed this within the lease. So a coordinator that does not know that
    /// it was deposed serves reads only until its lease ends.
    fn is_leadership_confirmed(&self, partition: i32, leader_epoch: LeaderEpoch) -> bool;

    /// Whether the partition has too few in-sync replicas to accept an append.
    fn is_below_min_isr(&self, _partition: i32) -> bool {
        false
    }

    /// Appends one record batch (magic 2); the log sets its base offset and leader epoch. Resolves
    /// when the offsets are known and [`read`](Self::read) can return the batch. The batch is
    /// committed once the high watermark passes it.
    fn append(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        batch: Bytes,
    ) -> impl Future<Output = Result<Appended, AppendError>> + Send;

    /// Reads whole batches, starting with the one that holds `from`, up to about `max_bytes`.
    /// Returns at least one unless `from` is the log end. Each `Bytes` holds one or more
    /// consecutive batches.
    fn read(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        from: i64,
        max_bytes: usize,
    ) -> impl Future<Output = Result<Vec<Bytes>, ReadError>> + Send;

    /// Start and end of the log.
    fn bounds(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
    ) -> impl Future<Output = Result<LogBounds, ReadError>> + Send;

    /// Watches the high watermark. The sender is dropped when the leadership ends.
    fn high_watermark(&self, partition: i32, leader_epoch: LeaderEpoch) -> Result<watch::Receiver<i64>, ReadError>;

    /// Drops everything below `to`, which is at most the high watermark, on every replica.
    fn advance_log_start(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        to: i64,
    ) -> impl Future<Output = Result<(), AppendError>> + Send;
}
