//! Reads between the log start and the *local start* (the first offset on disk), which only the
//! bucket of tiered storage can serve.
//!
//! # Invariants
//!
//! 1. A read takes its batches and their aborted transactions from one tier.
//! 2. A failure is KAFKA_STORAGE_ERROR, so that no consumer resets its position. It never reaches
//!    the local log, which stays online.

use super::Partition;
use super::consumer_read::{IsolatedRead, IsolationLevel, has_only_empty_batches};
use crate::error::ReplicaError;
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_raft::tiering::RemotePointer;
use rookery_remote::{Download, RemoteLogs, RemoteRead, TryRead};
use rookery_storage::{ReadLimit, StorageError};
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

/// How long a reader waits for a download before it gets an error. The download continues.
pub(crate) const DOWNLOAD_WAIT: Duration = Duration::from_secs(5);

pub(crate) fn bucket_error(cause: impl Display) -> ReplicaError {
    StorageError::RemoteRead(cause.to_string().into()).into()
}

pub(crate) fn slow_download() -> ReplicaError {
    bucket_error("the download has not finished")
}

impl Partition {
    /// The offsets that this replica reads from the bucket.
    pub fn remote_offsets(&self) -> Range<i64> {
        let log = self.log();
        // In this order, a log start that advances meanwhile does not look like a remote range.
        let local_start = log.local_start();
        log.offsets().log_start..local_start
    }

    /// The bucket, if the uploaded range in the metadata contains `offset`. A new replica's
    /// metadata can lag its log.
    pub(crate) fn remote_tier(&self, offset: i64) -> Result<(&RemoteLogs, RemotePointer), ReplicaError> {
        let remote = self.context.remote().ok_or_else(|| bucket_error("this node has no remote.storage.url"))?;
        match self.remote_pointer() {
            Some(pointer) if (pointer.log_start..pointer.end).contains(&offset) => Ok((remote.as_ref(), pointer)),
            _ => Err(bucket_error(format_args!("the metadata names no segment with offset {offset}"))),
        }
    }

    /// Adds the cached records from `offset` on to `result`, or returns their download.
    pub(super) fn try_read_remote(
        &self,
        mut offset: i64,
        limit: ReadLimit,
        result: &mut IsolatedRead,
    ) -> Result<Option<Download>, ReplicaError> {
        let (remote, pointer) = self.remote_tier(offset)?;
        let upper_bound = result.upper_bound().min(pointer.end);
        loop {
            match remote.try_read(self.id(), &pointer, offset, upper_bound, limit).map_err(bucket_error)? {
                TryRead::Pending(download) => return Ok(Some(download)),
                TryRead::Ready(found) if has_only_empty_batches(&found.read, limit, upper_bound) => {
                    offset = found.read.next_offset;
                }
                TryRead::Ready(RemoteRead { read, aborted }) => {
                    if result.isolation == IsolationLevel::ReadCommitted && !mutation!(RemoteReadOmitsAborts) {
                        result.aborted = aborted;
                    }
                    result.read.batches = read.batches;
                    result.read.size = read.size;
                    return Ok(None);
                }
            }
        }
    }

    /// Downloads `max_bytes` from `offset` on, or one batch. `None` if the offset is not among the
    /// [`remote_offsets`](Self::remote_offsets), and the local log is as good.
    pub async fn read_remote(&self, offset: i64, max_bytes: usize) -> Result<Option<Vec<Bytes>>, ReplicaError> {
        Ok(self.read_remote_with_aborted(offset, max_bytes).await?.map(|found| found.read.batches))
    }

    /// Like [`Self::read_remote`], with the aborted transactions among the batches.
    pub async fn read_remote_with_aborted(
        &self,
        offset: i64,
        max_bytes: usize,
    ) -> Result<Option<RemoteRead>, ReplicaError> {
        if !self.remote_offsets().contains(&offset) && self.better_remote_end() <= Some(offset) {
            return Ok(None);
        }
        let (remote, pointer) = self.remote_tier(offset)?;
        let read = remote.read(self.id(), &pointer, offset, pointer.end, ReadLimit { max_bytes, at_least_one: true });
        let found = timeout(DOWNLOAD_WAIT, read).await.map_err(|_| slow_download())?.map_err(bucket_error)?;
        Ok(Some(found))
    }
}
