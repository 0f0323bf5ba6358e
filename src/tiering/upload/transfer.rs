//! [`Transfer`]: reads and writes the bucket's segments within a node's limits on memory, disk I/O
//! and rate.
//!
//! Each PUT is a task that owns its memory. So it overlaps the next read, and a caller that waits
//! for memory holds none.

use super::{on_disk, stopping};
use crate::error::TieringError;
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_base::throttle::Throttle;
use rookery_raft::ids::TopicIdPartition;
use rookery_remote::segment::{self, SegmentEntry};
use rookery_remote::{Bucket, RemoteError};
use rookery_storage::{ExportedRange, IoClass, LogCheckpoint, PartitionLog};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// The largest upload that counts as small.
pub const SMALL_BYTES: usize = 1 << 20;
/// The most bytes that are read in one turn of the I/O budget.
const STEP_BYTES: usize = 4 << 20;
/// The most concurrent disk reads. The I/O budget charges a read afterwards, so concurrent reads
/// pass it together.
const READERS: usize = 2;

pub struct Transfer {
    pub bucket: Bucket,
    pub segment_bytes: usize,
    memory: Pool,
    /// The part of `memory` that large uploads may hold. It is taken first.
    large: Pool,
    readers: Semaphore,
    throttle: Throttle,
    /// The origin of the throttle's clock.
    created: Instant,
}

pub type Reservation = Vec<MemoryReservation>;

/// A running PUT. Dropping it cancels the request.
pub struct Put(AbortOnDropHandle<Result<SegmentEntry, RemoteError>>);

impl Put {
    pub async fn finish(self) -> Result<SegmentEntry, TieringError> {
        match self.0.await {
            Ok(result) => Ok(result?),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(stopping()),
        }
    }
}

impl Transfer {
    pub fn new(bucket: Bucket, memory: Pool, segment_bytes: usize) -> Self {
        Self {
            large: Pool::above(SMALL_BYTES, "remote_uploads", memory.total() / 4 * 3),
            readers: Semaphore::new(READERS),
            throttle: Throttle::default(),
            created: Instant::now(),
            bucket,
            segment_bytes,
            memory,
        }
    }

    /// Sets the upload rate limit, also for the uploads that already wait.
    pub fn set_rate(&self, bytes_per_second: i64) {
        self.throttle.set_rate(bytes_per_second.max(1).unsigned_abs());
    }

    /// Counts `bytes` against the rate. The next read waits for them.
    fn charge(&self, bytes: usize) {
        self.throttle.pause_after(bytes, self.created.elapsed());
    }

    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let large = self.large.take(bytes).await;
        vec![large, self.memory.take(bytes).await]
    }

    /// [`PartitionLog::export`] in paced steps.
    pub async fn read(
        &self,
        log: &Arc<PartitionLog>,
        offsets: Range<i64>,
        max_bytes: usize,
        mut previous: Option<LogCheckpoint>,
    ) -> Result<ExportedRange, TieringError> {
        let budget = log.io_budget();
        let mut all: Option<ExportedRange> = None;
        let mut from = offsets.start;
        let end = offsets.end;
        let mut left = max_bytes;
        while from < end && left > 0 {
            let _reader = self.readers.acquire().await;
            while let Some(pause) = self.throttle.next_sleep(self.created.elapsed()) {
                sleep(pause).await;
            }
            budget.turn(IoClass::Copy).await;
            let step_bytes = budget.step_bytes(IoClass::Copy, STEP_BYTES).min(left);
            let checkpoint = all.as_ref().map(|all| all.checkpoint.clone()).or(previous.take());
            let log = log.clone();
            let step = on_disk(move || log.export(from, end, step_bytes, checkpoint.as_ref())).await??;
            let Some(step) = step else { break };
            let bytes: usize = step.batches.iter().map(|batch| batch.len()).sum();
            if bytes > left && all.is_some() {
                break;
            }
            self.charge(bytes);
            from = step.offsets.end;
            left = left.saturating_sub(bytes);
            all = Some(match all {
                Some(all) => joined(all, step),
                None => step,
            });
        }
        all.ok_or_else(|| TieringError::Unavailable(format!("the log has no stable batch at offsets {offsets:?}")))
    }

    pub fn put(&self, id: TopicIdPartition, generation: u64, range: ExportedRange, memory: Reservation) -> Put {
        let bucket = self.bucket.clone();
        Put(AbortOnDropHandle::new(tokio::spawn(async move {
            segment::write(&bucket, id, generation, range, memory).await
        })))
    }

    pub async fn without_idle_producers(
        &self,
        id: TopicIdPartition,
        generation: u64,
        entry: &SegmentEntry,
    ) -> Result<Option<SegmentEntry>, RemoteError> {
        let memory = self.reserve(entry.object_bytes() as usize).await;
        self.charge(entry.bytes as usize);
        segment::without_idle_producers(&self.bucket, id, generation, entry, memory).await
    }

    pub async fn merge(
        &self,
        id: TopicIdPartition,
        generation: u64,
        run: &[SegmentEntry],
    ) -> Result<SegmentEntry, RemoteError> {
        let bytes = run.iter().map(|entry| entry.object_bytes() as usize).sum();
        let memory = self.reserve(bytes).await;
        self.charge(bytes);
        segment::merge(&self.bucket, id, generation, run, memory).await
    }
}

fn joined(mut first: ExportedRange, second: ExportedRange) -> ExportedRange {
    // A transaction with a later marker overlaps the second range too, which lists it.
    first.aborted.retain(|aborted| aborted.marker_offset < second.offsets.start);
    first.aborted.extend(second.aborted);
    first.batches.extend(second.batches);
    first.offsets.end = second.offsets.end;
    first.checkpoint = second.checkpoint;
    first
}
