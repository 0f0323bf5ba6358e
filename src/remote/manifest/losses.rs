//! Finds the objects of a manifest that the bucket has lost, and replaces them.
//!
//! A manifest lists a partition's uploaded segments as a tree, with *pages* below its root.
//!
//! An object is *lost* if it is missing or truncated, or if it is a damaged page. Only a read finds
//! damage inside a segment.

use super::{Manifest, PAGE_ENTRIES, format, read_page};
use crate::segment::SegmentEntry;
use crate::{Bucket, RemoteError, intact, keys};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::ObjectId;
use std::collections::BTreeMap;
use std::ops::Range;

/// The most requests of one [`Manifest::confirm`].
const PROBES_MAX: usize = 64;

/// The result of [`Manifest::confirm`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ConfirmOutcome {
    /// The bucket has the requested offsets below this one, unless they have expired.
    pub end: i64,
    /// The segment or page at `end`, if that is why the check stopped.
    pub lost: Option<SegmentEntry>,
}

/// The size in bytes of each object in the partition's folder.
pub async fn object_sizes(
    bucket: &Bucket,
    partition: TopicIdPartition,
) -> Result<BTreeMap<ObjectId, u64>, RemoteError> {
    let objects = bucket.list(&keys::folder(partition)).await?;
    Ok(objects.iter().filter_map(|object| Some((keys::parse_object(&object.key)?.0, object.bytes))).collect())
}

impl Manifest {
    /// The lost segments and pages, in offset order. `listed` is from [`object_sizes`].
    pub async fn lost(
        &self,
        bucket: &Bucket,
        listed: &BTreeMap<ObjectId, u64>,
    ) -> Result<Vec<SegmentEntry>, RemoteError> {
        let mut lost = Vec::new();
        let mut stack = self.walk().stack;
        while let Some(entry) = stack.pop() {
            if entry.is_page() {
                match intact(read_page(bucket, self.partition, entry).await)? {
                    Some(entries) => stack.extend(entries.into_iter().rev()),
                    None => lost.push(entry),
                }
            } else if listed.get(&entry.id).is_none_or(|bytes| *bytes < entry.object_bytes()) {
                lost.push(entry);
            }
        }
        Ok(lost)
    }

    /// Reads the last byte of each segment that has any of `offsets`. A long range takes several
    /// calls.
    pub async fn confirm(&self, bucket: &Bucket, offsets: Range<i64>) -> Result<ConfirmOutcome, RemoteError> {
        let mut stack = self.walk().stack;
        let mut probes = 0;
        while let Some(entry) = stack.pop().filter(|entry| entry.start < offsets.end && !offsets.is_empty()) {
            if entry.end <= offsets.start {
                continue;
            }
            let end = entry.start.max(offsets.start);
            if probes == PROBES_MAX {
                return Ok(ConfirmOutcome { end, lost: None });
            }
            probes += 1;
            let children = if entry.is_page() {
                read_page(bucket, self.partition, entry).await
            } else {
                let size = entry.object_bytes();
                bucket.get_range(&entry.key(self.partition), size.saturating_sub(1)..size).await.map(|_| Vec::new())
            };
            let Some(children) = intact(children)? else { return Ok(ConfirmOutcome { end, lost: Some(entry) }) };
            stack.extend(children.into_iter().rev());
        }
        Ok(ConfirmOutcome { end: offsets.end.min(self.root.end), lost: None })
    }

    /// Puts consecutive `segments` in the place of a segment or page, and writes the pages above
    /// them again. If they begin later than `old`, the log start rises to that offset. An error
    /// changes nothing.
    pub async fn replace(
        &mut self,
        bucket: &Bucket,
        generation: u64,
        old: &SegmentEntry,
        segments: Vec<SegmentEntry>,
    ) -> Result<(), RemoteError> {
        let start = segments.first().map_or(old.start, |first| first.start);
        let fits = start >= old.start
            && segments.windows(2).all(|pair| pair[0].end == pair[1].start)
            && segments.first().is_some_and(|first| first.end > self.root.log_start)
            && segments.last().is_some_and(|last| last.end == old.end && last.last_epoch == old.last_epoch);
        if !fits {
            return Err(self.discontinuity(old));
        }
        // Descends to `old`, remembering each level's entries and the position taken.
        let mut path = Vec::new();
        let mut entries = self.root.entries.clone();
        loop {
            let index = entries.partition_point(|entry| entry.end < old.end);
            let found = entries.get(index).copied().filter(|entry| entry == old || entry.is_page());
            let found = found.ok_or_else(|| self.discontinuity(old))?;
            path.push((entries, index));
            if found == *old {
                break;
            }
            entries = read_page(bucket, self.partition, found).await?;
        }
        // Rebuilds the levels from the bottom up.
        let mut new = segments;
        while let Some((mut entries, index)) = path.pop() {
            if start > old.start {
                new.extend(entries.split_off(index + 1));
                continue;
            }
            while new[0].level < entries[index].level {
                new = self.write_pages(bucket, generation, &new).await?;
            }
            entries.splice(index..=index, new);
            new = entries;
        }
        self.root.log_start = self.root.log_start.max(new[0].start);
        self.root.entries = new;
        Ok(())
    }

    async fn write_pages(
        &self,
        bucket: &Bucket,
        generation: u64,
        entries: &[SegmentEntry],
    ) -> Result<Vec<SegmentEntry>, RemoteError> {
        let mut pages = Vec::new();
        for chunk in entries.chunks(PAGE_ENTRIES) {
            let (page, object) = format::encode_page(ObjectId { generation, unique: bucket.unique() }, chunk);
            bucket.put(&page.key(self.partition), vec![object]).await?;
            pages.push(page);
        }
        Ok(pages)
    }
}
