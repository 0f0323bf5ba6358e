//! A manifest: the immutable list of one partition's segments, stored as a tree.
//!
//! The root lists segments and pages in offset order. A write folds each long run of entries of one
//! level into a page of the next level, and a trim unfolds the page that contains the log start. So
//! the root stays small, a page is written once, and two levels hold two million segments.
//!
//! Invariants, which decoding checks:
//!
//! - Each entry starts at the end of the previous one, and the last ends at the manifest's end.
//! - The first entry is a segment, and contains the log start.
//! - Without entries, the log start is at or above the end.
//!
//! The metadata names a partition's current manifest in a *pointer*. Discard a changed `Manifest`
//! if its pointer is not committed: the sweep of unused objects may delete its pages.

mod format;
mod losses;
#[cfg(test)]
mod tests;

pub use losses::{ConfirmOutcome, object_sizes};

use crate::keys::{self, ObjectKind};
use crate::segment::{PARALLEL_REQUESTS, SegmentEntry};
use crate::{Bucket, RemoteError};
use format::{OBJECT_BYTES_MAX, Root};
use futures_util::future::try_join_all;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::tiering::{ObjectId, RemotePointer};
use std::collections::BTreeSet;

const PAGE_ENTRIES: usize = 128;
/// A fold leaves this many entries of a run in the root, where small segments can be merged.
const RECENT_ENTRIES: usize = 64;

/// The root of a manifest. Changes stay in memory until [`write`](Self::write).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    partition: TopicIdPartition,
    root: Root,
}

impl Manifest {
    /// A manifest without segments, for a log that starts at `start`.
    pub fn new(partition: TopicIdPartition, start: i64) -> Self {
        let root = Root { log_start: start, end: start, last_epoch: LeaderEpoch::NONE, entries: Vec::new() };
        Self { partition, root }
    }

    pub async fn read(bucket: &Bucket, partition: TopicIdPartition, id: ObjectId) -> Result<Self, RemoteError> {
        let key = keys::object(partition, id, ObjectKind::Manifest);
        let object = bucket.get(&key, OBJECT_BYTES_MAX).await?;
        let root = Root::decode(&key, &object).map_err(|reason| RemoteError::damaged(key, reason))?;
        Ok(Self { partition, root })
    }

    /// The offset after the last uploaded one.
    pub fn end(&self) -> i64 {
        self.root.end
    }

    /// The size of the batches of all segments.
    pub fn bytes(&self) -> u64 {
        format::bytes_of(&self.root.entries)
    }

    /// The pointer to this manifest when it is stored as `id`.
    pub fn pointer(&self, id: ObjectId) -> RemotePointer {
        RemotePointer {
            manifest: id,
            log_start: self.root.log_start,
            end: self.root.end,
            last_epoch: self.root.last_epoch,
            bytes: self.bytes(),
            oldest_segment_ms: self.root.entries.first().map_or(-1, |first| first.max_timestamp),
            max_timestamp: self.root.entries.iter().map(|entry| entry.max_timestamp).fold(-1, i64::max),
        }
    }

    /// The last segments, which are in no page. Empty only if there are no segments.
    pub fn recent(&self) -> &[SegmentEntry] {
        self.root.entries.rsplit(SegmentEntry::is_page).next().unwrap_or_default()
    }

    pub(crate) fn into_entries(self) -> Vec<SegmentEntry> {
        self.root.entries
    }

    /// Adds a segment that starts at the end. A first segment must contain the log start instead.
    pub fn append(&mut self, entry: SegmentEntry) -> Result<(), RemoteError> {
        let is_next = match self.root.entries.last() {
            Some(last) => entry.start == last.end,
            None => (entry.start..entry.end).contains(&self.root.log_start),
        };
        if !is_next {
            return Err(self.discontinuity(&entry));
        }
        self.push(entry);
        Ok(())
    }

    /// Replaces the [`recent`](Self::recent) segments from `entry.start` on. It must cover them.
    pub fn replace_tail(&mut self, entry: SegmentEntry) -> Result<(), RemoteError> {
        let later = self.recent().iter().rev().position(|recent| recent.start == entry.start);
        let later = later.filter(|_| entry.end >= self.root.end).ok_or_else(|| self.discontinuity(&entry))?;
        self.root.entries.truncate(self.root.entries.len() - later - 1);
        self.push(entry);
        Ok(())
    }

    /// Drops the segments from `end` on, and returns the one with the offset before it. That is
    /// then the last, and may extend further. An error changes nothing.
    pub async fn truncate(&mut self, bucket: &Bucket, end: i64) -> Result<SegmentEntry, RemoteError> {
        let mut entries = self.root.entries.clone();
        loop {
            entries.retain(|entry| entry.start < end);
            let last = entries.pop().filter(|last| last.end >= end);
            let last = last.ok_or_else(|| not_covered(self.partition, end - 1))?;
            if !last.is_page() {
                self.root.entries = entries;
                self.push(last);
                return Ok(last);
            }
            entries.extend(read_page(bucket, self.partition, last).await?);
        }
    }

    /// Replaces the last segment by one with its first batches.
    pub fn shorten_last(&mut self, entry: SegmentEntry) -> Result<(), RemoteError> {
        let fits = |last: &SegmentEntry| last.start == entry.start && entry.end <= last.end;
        if entry.end <= self.root.log_start || !self.recent().last().is_some_and(fits) {
            return Err(self.discontinuity(&entry));
        }
        self.root.entries.pop();
        self.push(entry);
        Ok(())
    }

    fn push(&mut self, entry: SegmentEntry) {
        self.root.end = entry.end;
        self.root.last_epoch = entry.last_epoch;
        self.root.entries.push(entry);
    }

    fn discontinuity(&self, entry: &SegmentEntry) -> RemoteError {
        RemoteError::Refused(format!(
            "{}: a segment of offsets {}..{} does not continue the manifest of offsets {}..{}",
            self.partition, entry.start, entry.end, self.root.log_start, self.root.end
        ))
    }

    /// Raises the log start, and drops the segments below it. An error changes nothing.
    pub async fn trim(&mut self, bucket: &Bucket, log_start: i64) -> Result<(), RemoteError> {
        let mut rest = self.walk();
        let first = rest.next_segment(bucket, |entry| entry.end > log_start).await?;
        self.root.entries = first.into_iter().chain(rest.stack.into_iter().rev()).collect();
        self.root.log_start = self.root.log_start.max(log_start);
        Ok(())
    }

    /// The log start after retention. It passes the oldest segments as long as each has only
    /// timestamps below `expired_before_ms`, or fits into what remains of `excess_bytes`.
    pub async fn retention_start(
        &self,
        bucket: &Bucket,
        expired_before_ms: Option<i64>,
        mut excess_bytes: u64,
    ) -> Result<i64, RemoteError> {
        let is_kept = move |entry: &SegmentEntry| {
            let is_expired = expired_before_ms.is_some_and(|time| entry.max_timestamp < time);
            let is_dropped = is_expired || entry.bytes.max(1) <= excess_bytes;
            if is_dropped {
                excess_bytes = excess_bytes.saturating_sub(entry.bytes);
            }
            !is_dropped
        };
        let first = self.walk().next_segment(bucket, is_kept).await?;
        Ok(first.map_or(self.root.end, |first| first.start).max(self.root.log_start))
    }

    /// The segment that contains `offset`.
    pub async fn segment_at(&self, bucket: &Bucket, offset: i64) -> Result<SegmentEntry, RemoteError> {
        let found = self.walk().next_segment(bucket, |entry| (entry.start..entry.end).contains(&offset)).await?;
        found.ok_or_else(|| not_covered(self.partition, offset))
    }

    /// All segments, in offset order.
    #[cfg(any(test, feature = "testing"))]
    pub async fn segments(&self, bucket: &Bucket) -> Result<Vec<SegmentEntry>, RemoteError> {
        let mut walk = self.walk();
        let mut segments = Vec::new();
        while let Some(segment) = walk.next_segment(bucket, |_| true).await? {
            segments.push(segment);
        }
        Ok(segments)
    }

    /// The segments and pages that the manifest names. Its own id is not among them.
    pub async fn objects(&self, bucket: &Bucket) -> Result<BTreeSet<ObjectId>, RemoteError> {
        let mut ids = BTreeSet::new();
        let collect = |entry: &SegmentEntry| {
            ids.insert(entry.id);
            entry.is_page()
        };
        self.walk().next_segment(bucket, collect).await?;
        Ok(ids)
    }

    fn walk(&self) -> Walk {
        Walk { partition: self.partition, stack: self.root.entries.iter().rev().copied().collect() }
    }

    /// Uploads any new pages, then the root. The caller commits the pointer.
    pub async fn write(&mut self, bucket: &Bucket, generation: u64) -> Result<RemotePointer, RemoteError> {
        self.fold(bucket, generation).await?;
        let id = ObjectId { generation, unique: bucket.unique() };
        let key = keys::object(self.partition, id, ObjectKind::Manifest);
        bucket.put(&key, vec![self.root.encode(&key)]).await?;
        Ok(self.pointer(id))
    }

    async fn fold(&mut self, bucket: &Bucket, generation: u64) -> Result<(), RemoteError> {
        while let Some(first) = self.long_run() {
            let folded = first..first + PAGE_ENTRIES;
            let id = ObjectId { generation, unique: bucket.unique() };
            let (page, object) = format::encode_page(id, &self.root.entries[folded.clone()]);
            bucket.put(&page.key(self.partition), vec![object]).await?;
            self.root.entries.splice(folded, [page]);
        }
        Ok(())
    }

    /// The position of the first run that needs folding. The first entry is never folded.
    fn long_run(&self) -> Option<usize> {
        let mut runs = self.root.entries.get(1..)?.windows(PAGE_ENTRIES + RECENT_ENTRIES);
        Some(1 + runs.position(|run| run.iter().all(|entry| entry.level == run[0].level))?)
    }

    /// Replaces the last segments that `may_be_swept` by copies of `generation`.
    ///
    /// Only those can be missing from a later manifest, which may have merged them or uploaded
    /// their offsets again. They are the [`recent`](Self::recent) ones, and those that this
    /// manifest has folded itself, when it was written with generation `written`.
    pub async fn copy_tail(
        &mut self,
        bucket: &Bucket,
        written: u64,
        may_be_swept: impl Fn(&ObjectId) -> bool,
        generation: u64,
    ) -> Result<(), RemoteError> {
        let entries = &mut self.root.entries;
        while let Some(index) = entries.iter().position(|entry| entry.is_page() && entry.id.generation == written) {
            let unfolded = read_page(bucket, self.partition, entries[index]).await?;
            entries.splice(index..=index, unfolded);
        }
        let tail = entries.rsplit_mut(|entry| entry.is_page()).next().unwrap_or_default();
        for chunk in tail.chunks_mut(PARALLEL_REQUESTS) {
            let mut requests = Vec::new();
            for entry in chunk.iter_mut().filter(|entry| may_be_swept(&entry.id)) {
                let from = entry.key(self.partition);
                entry.id = ObjectId { generation, unique: bucket.unique() };
                let to = entry.key(self.partition);
                requests.push(async move { bucket.copy(&from, &to).await });
            }
            try_join_all(requests).await?;
        }
        Ok(())
    }

    /// Copies the segments into the folder of `target` within the bucket, and writes a manifest
    /// there. All new objects have `generation`.
    pub async fn copy_to(
        &self,
        bucket: &Bucket,
        target: TopicIdPartition,
        generation: u64,
    ) -> Result<RemotePointer, RemoteError> {
        let mut copy = Self { partition: target, root: Root { entries: Vec::new(), ..self.root } };
        let mut walk = self.walk();
        while !walk.stack.is_empty() {
            let mut requests = Vec::new();
            while requests.len() < PARALLEL_REQUESTS
                && let Some(original) = walk.next_segment(bucket, |_| true).await?
            {
                let entry = SegmentEntry { id: ObjectId { generation, unique: bucket.unique() }, ..original };
                copy.root.entries.push(entry);
                requests.push(async move { bucket.copy(&original.key(self.partition), &entry.key(target)).await });
            }
            try_join_all(requests).await?;
            copy.fold(bucket, generation).await?;
        }
        copy.write(bucket, generation).await
    }
}

/// Visits a manifest's entries in offset order.
struct Walk {
    partition: TopicIdPartition,
    /// The next entry is last.
    stack: Vec<SegmentEntry>,
}

impl Walk {
    /// The next selected segment. A page that is not selected is skipped without a request.
    async fn next_segment(
        &mut self,
        bucket: &Bucket,
        mut is_selected: impl FnMut(&SegmentEntry) -> bool,
    ) -> Result<Option<SegmentEntry>, RemoteError> {
        while let Some(entry) = self.stack.pop() {
            if !is_selected(&entry) {
                continue;
            }
            if !entry.is_page() {
                return Ok(Some(entry));
            }
            let entries = read_page(bucket, self.partition, entry).await?;
            self.stack.extend(entries.into_iter().rev());
        }
        Ok(None)
    }
}

pub(crate) async fn read_page(
    bucket: &Bucket,
    partition: TopicIdPartition,
    page: SegmentEntry,
) -> Result<Vec<SegmentEntry>, RemoteError> {
    let key = page.key(partition);
    let object = bucket.get(&key, OBJECT_BYTES_MAX).await?;
    format::decode_page(&page, &object).map_err(|reason| RemoteError::damaged(key, reason))
}

/// The error for an offset that the manifest lacks. It is retriable, because a newer pointer may
/// cover it.
pub(crate) fn not_covered(partition: TopicIdPartition, offset: i64) -> RemoteError {
    RemoteError::Unavailable(format!("the manifest of {partition} has no segment for offset {offset}"))
}
