//! Finds segments and batches by offset and by time, through the cached manifests and indexes.
//!
//! Pages (the nodes of a manifest's tree), segments and extents (runs of batches in an index) each
//! record their highest timestamp, so a search by time reads little more than one of each. A
//! *pointer* is the metadata's reference to a partition's manifest.

use super::{RemoteLog, RemoteLogs};
use crate::manifest::{self, Manifest, not_covered};
use crate::segment::index::{Index, max_timestamp_of};
use crate::segment::{self, SegmentEntry, verify};
use crate::{RemoteError, keys};
use bytes::Bytes;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_storage::ReadLimit;
use rookery_storage::tiered::LogCheckpoint;
use std::ops::Range;
use std::sync::Arc;

/// The typical size of a decoded root or page.
const MANIFEST_BYTES: usize = 16 << 10;
const SCAN: ReadLimit = ReadLimit { max_bytes: 256 << 10, at_least_one: true };

impl RemoteLogs {
    /// The state of the log at the pointer's end. `None` if no segment is left.
    pub async fn checkpoint(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
    ) -> Result<Option<LogCheckpoint>, RemoteError> {
        if pointer.log_start >= pointer.end {
            return Ok(None);
        }
        let log = self.log(partition, pointer);
        let last = log.segment_at(pointer.end - 1).await?;
        let load = segment::read_checkpoint(self.bucket(), partition, &last);
        log.request(last.id, last.end..last.end, load).await.map(Some)
    }

    /// The first batch that ends at or above the start of `offsets` and of the log, and whose max
    /// timestamp is at least `timestamp`. If its matching records are below that start, search
    /// again from its end. Segments above `offsets` are ignored.
    pub async fn offset_for_time(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        offsets: Range<i64>,
        timestamp: i64,
    ) -> Result<Option<Bytes>, RemoteError> {
        let log = self.log(partition, pointer);
        let mut from = offsets.start.max(pointer.log_start);
        while from < offsets.end.min(pointer.end) {
            let segment = match log.descend(|entry| entry.end > from && entry.max_timestamp >= timestamp).await? {
                SearchOutcome::Segment(segment) if segment.start >= offsets.end => break,
                SearchOutcome::Segment(segment) => segment,
                SearchOutcome::NoneBelow(end) => {
                    from = end;
                    continue;
                }
            };
            for (offsets, max_timestamp) in log.extents(segment, from).await? {
                if max_timestamp >= timestamp
                    && let Some(batch) = log.scan(offsets, |time| time >= timestamp).await?
                {
                    return Ok(Some(batch));
                }
            }
            from = segment.end;
        }
        Ok(None)
    }

    /// Among the batches that end at or above `from` and the log start, the first with the highest
    /// max timestamp.
    pub async fn max_timestamp(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        from: i64,
    ) -> Result<Option<Bytes>, RemoteError> {
        let log = self.log(partition, pointer);
        let from = from.max(pointer.log_start);
        if from >= pointer.end {
            return Ok(None);
        }
        // A summary counts only if it is wholly above `from`. The one that contains it is opened.
        let mut highest: i64 = -1;
        let mut page = None;
        let first = loop {
            let entries = log.entries(page).await?;
            let rest = &entries[entries.partition_point(|entry| entry.end <= from)..];
            let (first, later) = rest.split_first().ok_or_else(|| not_covered(partition, from))?;
            highest = later.iter().map(|entry| entry.max_timestamp).fold(highest, i64::max);
            if !first.is_page() {
                break *first;
            }
            page = Some(*first);
        };
        if first.max_timestamp > highest {
            for (offsets, max_timestamp) in log.extents(first, from).await?.into_iter().rev() {
                if offsets.start > from {
                    highest = highest.max(max_timestamp);
                } else if max_timestamp > highest {
                    let raise = |time| {
                        highest = highest.max(time);
                        false
                    };
                    log.scan(offsets, raise).await?;
                }
            }
        }
        self.offset_for_time(partition, pointer, from..pointer.end, highest).await
    }
}

enum SearchOutcome {
    Segment(SegmentEntry),
    /// No segment below this offset matches.
    NoneBelow(i64),
}

impl RemoteLog {
    /// Runs a read of `object` within the limit of requests, and records a missing or damaged one.
    pub(super) async fn request<T>(
        &self,
        object: ObjectId,
        offsets: Range<i64>,
        load: impl Future<Output = Result<T, RemoteError>>,
    ) -> Result<T, RemoteError> {
        let _permit = self.shared.requests.acquire().await;
        let result = load.await;
        self.shared.problems.record(self, object, offsets, result.as_ref().err());
        result
    }

    /// The entries of a page, or of the root.
    pub(super) async fn entries(&self, page: Option<SegmentEntry>) -> Result<Arc<Vec<SegmentEntry>>, RemoteError> {
        let bucket = &self.shared.bucket;
        let id = page.map_or(self.pointer.manifest, |page| page.id);
        let offsets = page.map_or(self.pointer.log_start..self.pointer.end, |page| page.start..page.end);
        let load = Box::pin(async move {
            let entries = match page {
                Some(page) => manifest::read_page(bucket, self.partition, page).await?,
                None => Manifest::read(bucket, self.partition, id).await?.into_entries(),
            };
            let bytes = size_of_val(entries.as_slice());
            Ok::<_, RemoteError>((entries, bytes))
        });
        self.shared.manifests.get((self.partition, id), MANIFEST_BYTES, self.request(id, offsets, load)).await
    }

    pub(super) async fn index(&self, segment: SegmentEntry) -> Result<Arc<Index>, RemoteError> {
        let bytes = segment.index.bytes as usize;
        let load = Box::pin(async move {
            let key = segment.key(self.partition);
            let part = self.shared.bucket.get_range(&key, segment.index_range()).await?;
            verify(&key, move || Ok((Index::decode(&segment, &part)?, bytes))).await
        });
        let load = self.request(segment.id, segment.start..segment.end, load);
        self.shared.indexes.get((self.partition, segment.id), 2 * bytes, load).await
    }

    /// Caches the index of the segment at `offset`, unless one range will hold the whole segment.
    pub(super) async fn prefetch_index(self, offset: i64, range_bytes: usize) {
        if let Ok(segment) = self.segment_at(offset).await
            && segment.bytes as usize > range_bytes
            && segment.index.bytes as usize <= self.shared.indexes.capacity() / 4
        {
            // The download that needs the index reports any error.
            let _ = self.index(segment).await;
        }
    }

    /// Follows the first matching entry of each level.
    async fn descend(&self, matches: impl Fn(&SegmentEntry) -> bool) -> Result<SearchOutcome, RemoteError> {
        let mut page = None;
        loop {
            let entries = self.entries(page).await?;
            match entries.iter().copied().find(&matches) {
                Some(entry) if entry.is_page() => page = Some(entry),
                Some(entry) => return Ok(SearchOutcome::Segment(entry)),
                None => return Ok(SearchOutcome::NoneBelow(page.map_or(self.pointer.end, |page| page.end))),
            }
        }
    }

    pub(super) async fn segment_at(&self, offset: i64) -> Result<SegmentEntry, RemoteError> {
        match self.descend(|entry| (entry.start..entry.end).contains(&offset)).await? {
            SearchOutcome::Segment(segment) => Ok(segment),
            SearchOutcome::NoneBelow(_) => Err(not_covered(self.partition, offset)),
        }
    }

    /// The offsets at or above `from`, and the max timestamp, of each extent that has such offsets.
    async fn extents(&self, segment: SegmentEntry, from: i64) -> Result<Vec<(Range<i64>, i64)>, RemoteError> {
        let index = self.index(segment).await?;
        let rest = index.extents.iter().filter(|extent| extent.offsets.end > from);
        Ok(rest.map(|extent| (extent.offsets.start.max(from)..extent.offsets.end, extent.max_timestamp)).collect())
    }

    /// The first batch that ends within `offsets` and whose max timestamp matches.
    async fn scan(
        &self,
        mut offsets: Range<i64>,
        mut matches: impl FnMut(i64) -> bool,
    ) -> Result<Option<Bytes>, RemoteError> {
        while !offsets.is_empty() {
            let read = self.read(offsets.start, offsets.end, SCAN).await?.read;
            // Nothing repeats this read, so its range must not keep other lookups waiting.
            self.shared.ranges.lock().release(self.key(), read.next_offset - 1);
            self.shared.released.notify_one();
            offsets.start = read.next_offset;
            let add_times = move || Ok(read.batches.into_iter().map(|b| (max_timestamp_of(&b), b)).collect());
            let timed: Vec<(i64, Bytes)> = verify(&keys::folder(self.partition), add_times).await?;
            if let Some((_, batch)) = timed.into_iter().find(|(time, _)| matches(*time)) {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}
