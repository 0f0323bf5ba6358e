//! Reads logs from the bucket through one bounded cache per node.
//!
//! A read returns verified, consecutive batches with their aborted transactions, or an error. It
//! never skips an offset that it cannot read. It does not enforce the log start: its caller does.
//!
//! | module | job |
//! |---|---|
//! | `backwards` | uncached reads for a replica's backfill |
//! | `download` | the task that loads one range, and its wait for memory |
//! | `lookup` | finds segments and batches by offset and by time |
//! | `problems` | the list of missing and damaged objects |
//!
//! A *pointer* in the metadata names the manifest that lists a partition's segments. Cached ranges
//! outlive a change of the pointer. A compacted log may be replaced as a whole, so it must be
//! copied with [`RemoteLogs::read_pinned`], which never mixes two versions.

mod backwards;
mod download;
mod lookup;
mod problems;
#[cfg(test)]
mod tests;

pub use backwards::LocatedRange;
pub use problems::ObjectProblem;

use crate::cache::ranges::{LogKey, Miss, Ranges};
use crate::cache::tables::Tables;
use crate::manifest::not_covered;
use crate::segment::SegmentEntry;
use crate::segment::index::{self, Index};
use crate::{Bucket, RemoteError};
use parking_lot::Mutex;
use problems::Problems;
use rookery_base::memory::Pool;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::RemotePointer;
use rookery_storage::{AbortedTransaction, LogRead, ReadLimit};
use std::fmt;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

/// Concurrent requests of all readers.
const REQUESTS_MAX: usize = 64;
/// Ranges that are verified at once. Each is in memory twice meanwhile.
const VERIFICATIONS_MAX: usize = 2;
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often a waiter checks for free capacity, unless it is notified.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Batches from the bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RemoteRead {
    pub read: LogRead,
    /// The aborted transactions that overlap the batches, by marker offset.
    pub aborted: Vec<AbortedTransaction>,
}

/// The outcome of [`RemoteLogs::try_read`].
#[derive(Debug)]
pub enum TryRead {
    Ready(RemoteRead),
    Pending(Download),
}

/// A download that a read needs. It continues when this is dropped.
#[derive(Clone, Debug, Default)]
pub struct Download {
    /// `None` if it has not started, because the node has too many.
    pub(crate) done: Option<watch::Receiver<()>>,
    /// When a reader first needed these offsets. A retry after a failure keeps it.
    pub needed_since: Option<Instant>,
}

impl Download {
    /// Completes when the read is worth repeating.
    pub async fn wait(self) {
        match self.done {
            Some(mut done) => while done.changed().await.is_ok() {},
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

/// A node's reader of all logs in the bucket.
pub struct RemoteLogs(Arc<Shared>);

/// No synchronous lock here is taken while another is held.
struct Shared {
    bucket: Bucket,
    ranges: Mutex<Ranges>,
    /// The memory of the ranges that are cached or being downloaded.
    memory: Pool,
    /// The holder is the next download to get memory.
    memory_queue: tokio::sync::Mutex<()>,
    /// Notified when memory may have become free or evictable.
    released: Notify,
    manifests: Tables<Vec<SegmentEntry>>,
    indexes: Tables<Index>,
    requests: Semaphore,
    verifications: Semaphore,
    problems: Problems,
    expiry: Once,
}

/// One partition as of one pointer.
#[derive(Clone)]
struct RemoteLog {
    shared: Arc<Shared>,
    partition: TopicIdPartition,
    pointer: RemotePointer,
    is_pinned: bool,
}

impl fmt::Debug for RemoteLogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteLogs").field("bucket", &self.0.bucket).finish_non_exhaustive()
    }
}

impl RemoteLogs {
    /// Divides all of `share` among cached data and downloads. A larger batch is loaded alone.
    pub fn new(bucket: Bucket, share: Pool) -> Self {
        let cache_bytes = share.total();
        let memory = Pool::new("remote_cache", cache_bytes / 4 * 3);
        Self(Arc::new(Shared {
            bucket,
            ranges: Mutex::new(Ranges::new(memory.total() / 8 * 7)),
            memory,
            memory_queue: tokio::sync::Mutex::new(()),
            released: Notify::new(),
            manifests: Tables::new(cache_bytes / 16),
            indexes: Tables::new(cache_bytes / 16 * 3),
            requests: Semaphore::new(REQUESTS_MAX),
            verifications: Semaphore::new(VERIFICATIONS_MAX),
            problems: Problems::default(),
            expiry: Once::new(),
        }))
    }

    pub fn bucket(&self) -> &Bucket {
        &self.0.bucket
    }

    /// Bytes that are cached or reserved for downloads.
    pub fn cached_bytes(&self) -> usize {
        self.0.memory.in_use() + self.0.manifests.bytes() + self.0.indexes.bytes()
    }

    /// Returns cached batches from `offset` on that end below `upper_bound` and the pointer's end,
    /// or starts their download. Never blocks, but needs a tokio runtime. After a failed download
    /// it returns the error until a backoff has passed.
    pub fn try_read(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        offset: i64,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<TryRead, RemoteError> {
        self.log(partition, pointer).try_read(offset, upper_bound, limit)
    }

    /// Like [`try_read`](Self::try_read), but waits for the download.
    pub async fn read(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        offset: i64,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<RemoteRead, RemoteError> {
        self.log(partition, pointer).read(offset, upper_bound, limit).await
    }

    /// Like [`read`](Self::read), but uses no range that was cached under another manifest.
    pub async fn read_pinned(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        offset: i64,
        upper_bound: i64,
        limit: ReadLimit,
    ) -> Result<RemoteRead, RemoteError> {
        let log = RemoteLog { is_pinned: true, ..self.log(partition, pointer) };
        log.read(offset, upper_bound, limit).await
    }

    fn log(&self, partition: TopicIdPartition, pointer: &RemotePointer) -> RemoteLog {
        self.0.expiry.call_once(|| {
            tokio::spawn(release_idle_memory(Arc::downgrade(&self.0)));
        });
        RemoteLog { shared: self.0.clone(), partition, pointer: *pointer, is_pinned: false }
    }
}

impl RemoteLog {
    fn key(&self) -> LogKey {
        (self.partition, self.pointer.last_epoch, self.is_pinned.then_some(self.pointer.manifest))
    }

    fn try_read(&self, offset: i64, upper_bound: i64, limit: ReadLimit) -> Result<TryRead, RemoteError> {
        if (self.pointer.end..upper_bound).contains(&offset) {
            return Err(not_covered(self.partition, offset));
        }
        let mut found = RemoteRead { read: LogRead { next_offset: offset, ..LogRead::default() }, aborted: Vec::new() };
        let mut rest = offset..upper_bound.min(self.pointer.end);
        let ranges = &self.shared.ranges;
        ranges.lock().advance(self.key(), offset..offset);
        self.shared.released.notify_one();
        let has_capacity = limit.at_least_one || limit.max_bytes > 0;
        while !rest.is_empty() {
            let lookup = match has_capacity && found.read.batches.is_empty() {
                true => ranges.lock().demand(self.key(), rest.start).map(Some),
                false => Ok(ranges.lock().ready(self.key(), rest.start)),
            };
            match lookup {
                Ok(Some(chunk)) if chunk.read(&rest, limit, &mut found) => rest.start = chunk.offsets.end.min(rest.end),
                Ok(_) => break,
                Err(Miss::Failed(error)) => return Err(error),
                Err(Miss::Pending(download)) => return Ok(TryRead::Pending(download)),
                Err(Miss::Claimed(claim)) => {
                    let download = claim.download();
                    self.start(claim, rest);
                    return Ok(TryRead::Pending(download));
                }
            }
        }
        if found.read.batches.is_empty() && rest.is_empty() {
            // A gap up to the bound.
            found.read.next_offset = rest.start;
        }
        if found.read.next_offset > offset {
            ranges.lock().advance(self.key(), offset..found.read.next_offset.max(rest.start));
            self.prefetch(found.read.next_offset - 1..rest.end);
        }
        index::deduplicate(&mut found.aborted);
        Ok(TryRead::Ready(found))
    }

    async fn read(&self, offset: i64, upper_bound: i64, limit: ReadLimit) -> Result<RemoteRead, RemoteError> {
        let attempts = async {
            loop {
                match self.try_read(offset, upper_bound, limit) {
                    Ok(TryRead::Pending(download)) => download.wait().await,
                    Ok(TryRead::Ready(found)) => return Ok(found),
                    Err(error) => return Err(error),
                }
            }
        };
        let timed_out = |_| RemoteError::Unavailable(format!("a read of {} timed out", self.partition));
        timeout(READ_TIMEOUT, attempts).await.map_err(timed_out)?
    }
}

async fn release_idle_memory(shared: Weak<Shared>) {
    loop {
        sleep(EXPIRY_INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.ranges.lock().expire();
        shared.manifests.expire();
        shared.indexes.expire();
    }
}
