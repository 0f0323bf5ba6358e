//! Reads a log from its end towards its start, for a replica that fills in its local retention.
//!
//! The batches bypass the cache, where they would evict those of consumers.

use super::{RemoteLog, RemoteLogs};
use crate::RemoteError;
use crate::manifest::not_covered;
use crate::segment::index::Span;
use crate::segment::{SegmentEntry, verify};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::RemotePointer;
use rookery_storage::DownloadedRange;
use std::ops::Range;

/// Consecutive batches of one segment, which are not downloaded yet.
pub struct LocatedRange {
    log: RemoteLog,
    segment: SegmentEntry,
    span: Span,
    max_timestamp: i64,
}

impl RemoteLogs {
    /// Locates the last batches of `offsets`, which is not empty: `bytes` of them and up to one
    /// extent (a run of batches in the index) more, or fewer at the start of a segment.
    pub async fn locate_last(
        &self,
        partition: TopicIdPartition,
        pointer: &RemotePointer,
        offsets: Range<i64>,
        bytes: u64,
    ) -> Result<LocatedRange, RemoteError> {
        let log = self.log(partition, pointer);
        let last = offsets.end - 1;
        // Descends the manifest to the segment with `last`, and finds the highest timestamp up to
        // it.
        let mut max_timestamp = -1;
        let mut page = None;
        let segment = loop {
            let entries = log.entries(page).await?;
            let (earlier, rest) = entries.split_at(entries.partition_point(|entry| entry.end <= last));
            max_timestamp = earlier.iter().map(|entry| entry.max_timestamp).fold(max_timestamp, i64::max);
            let entry =
                *rest.first().filter(|entry| entry.start <= last).ok_or_else(|| not_covered(partition, last))?;
            if !entry.is_page() {
                break entry;
            }
            page = Some(entry);
        };
        let index = log.index(segment).await?;
        let extents = &index.extents[..index.extents.partition_point(|extent| extent.offsets.start <= last)];
        max_timestamp = extents.iter().map(|extent| extent.max_timestamp).fold(max_timestamp, i64::max);
        let mut taken = 0;
        let before = extents.iter().rfind(|extent| {
            let is_full = taken >= bytes.max(1);
            let place = index.span(extent.offsets.start..extent.offsets.end.min(offsets.end), u64::MAX).bytes;
            taken += place.end - place.start;
            is_full
        });
        let start = before.map_or(segment.start, |extent| extent.offsets.end).max(offsets.start);
        Ok(LocatedRange { log, segment, span: index.span(start..offsets.end, u64::MAX), max_timestamp })
    }
}

impl LocatedRange {
    pub fn bytes(&self) -> u64 {
        self.span.bytes.end - self.span.bytes.start
    }

    /// Downloads a located range. Fails unless all batches are intact.
    pub async fn download(self) -> Result<DownloadedRange, RemoteError> {
        let Self { log, segment, span, max_timestamp } = self;
        let offsets = span.offsets.clone();
        let mut range = DownloadedRange { offsets, batches: Vec::new(), aborted: span.aborted.clone(), max_timestamp };
        if span.bytes.is_empty() {
            return Ok(range);
        }
        let key = segment.key(log.partition);
        let load = async {
            let data = log.shared.bucket.get_range(&key, span.bytes.clone()).await?;
            let intact = move || span.batches(&data, span.bytes.start).map(|(_, batch)| batch).collect();
            verify(&key, intact).await
        };
        range.batches = log.request(segment.id, range.offsets.clone(), load).await?;
        log.shared.problems.clear(log.partition, &range.offsets);
        Ok(range)
    }
}
