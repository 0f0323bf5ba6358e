//! A segment: one object with the batches of a contiguous offset range of one partition.
//!
//! ```text
//! batches, as on the wire | index | LogCheckpoint
//! ```
//!
//! The segment's [`SegmentEntry`] in the manifest has the sizes of all three parts, and digests of
//! the last two. The index has the CRC of each batch. So each part is verified without those after
//! it, and a truncated or swapped object is detected.
//!
//! Only the last segment of a manifest needs all producers. The checkpoint of an earlier one may
//! have only those with an open transaction.
//!
//! Batches may have gaps between them, and the first may begin below the range. The functions here
//! use no cache: their callers account for the memory.

pub(crate) mod index;
#[cfg(test)]
pub(crate) mod tests;

use crate::keys::{self, ObjectKind};
use crate::{Bucket, RemoteError};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream};
use index::Index;
use rookery_base::memory::MemoryReservation;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::tiering::ObjectId;
use rookery_storage::tiered::{ExportedRange, LogCheckpoint};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Limits each part of an object, so that positions fit an extent.
const PART_BYTES_MAX: u64 = 1 << 31;
/// Each buffer of a PUT can cost a system call, so smaller batches are joined up to this size.
const BUFFER_BYTES: usize = 64 << 10;
/// Concurrent requests of one merge or copy.
pub(crate) const PARALLEL_REQUESTS: usize = 8;

/// A segment as its manifest lists it. Within this crate, also the summary of a manifest page.
/// The order of the fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SegmentEntry {
    pub id: ObjectId,
    pub start: i64,
    /// Exclusive.
    pub end: i64,
    /// The leader epoch at `end - 1`.
    pub last_epoch: LeaderEpoch,
    /// In Unix milliseconds; -1 without batches.
    pub max_timestamp: i64,
    /// The size of the batches.
    pub bytes: u64,
    /// 0 for a segment. A page lists entries of the level below its own.
    pub(crate) level: u8,
    /// The fingerprint of a segment's index, or of a whole page.
    pub(crate) index: Fingerprint,
    pub(crate) checkpoint: Fingerprint,
}

impl SegmentEntry {
    /// The size of the whole segment.
    pub fn object_bytes(&self) -> u64 {
        self.index_range().end + self.checkpoint.bytes
    }

    pub fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint.bytes
    }

    /// The text of a health finding.
    pub fn describe_loss(&self, partition: TopicIdPartition) -> String {
        format!("offsets {} to {}: object {} is missing or damaged", self.start, self.end - 1, self.key(partition))
    }

    pub(crate) fn index_range(&self) -> Range<u64> {
        self.bytes..self.bytes + self.index.bytes
    }

    pub(crate) fn is_page(&self) -> bool {
        self.level > 0
    }

    pub(crate) fn is_valid(&self) -> bool {
        (0..self.end).contains(&self.start)
            && self.index.bytes.max(self.checkpoint.bytes) <= PART_BYTES_MAX
            && (self.is_page() || self.bytes <= PART_BYTES_MAX)
    }

    pub(crate) fn key(&self, partition: TopicIdPartition) -> String {
        keys::object(partition, self.id, if self.is_page() { ObjectKind::Page } else { ObjectKind::Segment })
    }
}

/// The size of a part, and the first 8 bytes of its SHA-256. A CRC would be weak here, because it
/// cancels out against the CRCs that the parts contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub bytes: u64,
    digest: u64,
}

impl Fingerprint {
    pub fn of(part: &[u8]) -> Self {
        let hash = digest(&SHA256, part);
        Self { bytes: part.len() as u64, digest: hash.as_ref().get_u64() }
    }

    pub fn check(self, part: &[u8], name: &str) -> Result<(), String> {
        if Self::of(part) == self { Ok(()) } else { Err(format!("the {name} does not match its checksum")) }
    }
}

/// Runs `work` on a blocking thread. Its error describes damage to the object at `key`.
pub(crate) async fn verify<T: Send + 'static>(
    key: &str,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, RemoteError> {
    match rookery_storage::blocking(work).await {
        Some(result) => result.map_err(|reason| RemoteError::damaged(key, reason)),
        None => Err(RemoteError::Unavailable("the node is shutting down".into())),
    }
}

/// Uploads a range of at least one offset as a new segment.
///
/// `memory` is released with the buffers. A write that hangs in the kernel keeps them after this
/// call has timed out.
pub async fn write(
    bucket: &Bucket,
    partition: TopicIdPartition,
    generation: u64,
    range: ExportedRange,
    memory: Vec<MemoryReservation>,
) -> Result<SegmentEntry, RemoteError> {
    let id = ObjectId { generation, unique: bucket.unique() };
    let key = keys::object(partition, id, ObjectKind::Segment);
    let (entry, parts) =
        verify(&key, move || rookery_storage::in_background(false, || encode(id, range, memory))).await?;
    bucket.put(&key, parts).await?;
    Ok(entry)
}

fn encode(
    id: ObjectId,
    range: ExportedRange,
    memory: Vec<MemoryReservation>,
) -> Result<(SegmentEntry, Vec<Bytes>), String> {
    let mut entry = SegmentEntry {
        id,
        start: range.offsets.start,
        end: range.offsets.end,
        last_epoch: range.checkpoint.end().epoch,
        bytes: range.batches.iter().map(|batch| batch.len() as u64).sum(),
        ..SegmentEntry::default()
    };
    if !entry.is_valid() {
        return Err(format!("a segment cannot hold offsets {:?} in {} bytes", range.offsets, entry.bytes));
    }
    let index = Index::of(&range.offsets, &range.batches, range.aborted)?;
    entry.max_timestamp = index.extents.iter().map(|extent| extent.max_timestamp).max().unwrap_or(-1);
    let index = Bytes::from(index.encode());
    let checkpoint = range.checkpoint.encode();
    entry.index = Fingerprint::of(&index);
    entry.checkpoint = Fingerprint::of(&checkpoint);
    // Local data may be deleted after the upload, so the checkpoint must be readable.
    decode_checkpoint(&entry, &checkpoint)?;
    let mut parts = join_if_small(range.batches);
    parts.extend([index, memory.into_iter().fold(checkpoint, |part, held| held.attach(part))]);
    Ok((entry, parts))
}

/// Copies all batches or none, because they share their read buffers. Releasing each copied batch
/// then keeps the segment from being in memory twice.
fn join_if_small(batches: Vec<Bytes>) -> Vec<Bytes> {
    if batches.iter().map(Bytes::len).sum::<usize>() >= batches.len() * BUFFER_BYTES / 2 {
        return batches;
    }
    let mut buffers = Vec::new();
    let mut batches = batches.into_iter().peekable();
    while let Some(first) = batches.next() {
        let mut bytes = first.len();
        let mut run = vec![first];
        while let Some(next) = batches.next_if(|next| bytes + next.len() <= BUFFER_BYTES) {
            bytes += next.len();
            run.push(next);
        }
        buffers.push(Bytes::from(run.concat()));
        rookery_storage::yield_cpu();
    }
    buffers
}

/// Downloads and verifies a whole segment. Its batches share one buffer.
pub async fn read(
    bucket: &Bucket,
    partition: TopicIdPartition,
    entry: &SegmentEntry,
) -> Result<ExportedRange, RemoteError> {
    let entry = *entry;
    let key = entry.key(partition);
    let mut data = bucket.get_range(&key, 0..entry.object_bytes()).await?;
    verify(&key, move || {
        let checkpoint = decode_checkpoint(&entry, &data.split_off(entry.index_range().end as usize))?;
        let index = Index::decode(&entry, &data.split_off(entry.bytes as usize))?;
        let span = index.span(entry.start..entry.end, u64::MAX);
        let batches = span.batches(&data, 0).map(|(_, batch)| batch).collect::<Result<_, _>>()?;
        Ok(ExportedRange { offsets: span.offsets, batches, aborted: span.aborted, checkpoint })
    })
    .await
}

/// Downloads the state of the log at the segment's end.
pub async fn read_checkpoint(
    bucket: &Bucket,
    partition: TopicIdPartition,
    entry: &SegmentEntry,
) -> Result<LogCheckpoint, RemoteError> {
    let entry = *entry;
    let key = entry.key(partition);
    let part = bucket.get_range(&key, entry.index_range().end..entry.object_bytes()).await?;
    verify(&key, move || decode_checkpoint(&entry, &part)).await
}

fn decode_checkpoint(entry: &SegmentEntry, part: &[u8]) -> Result<LogCheckpoint, String> {
    entry.checkpoint.check(part, "checkpoint")?;
    let checkpoint = LogCheckpoint::decode(part).filter(|checkpoint| checkpoint.end().offset == entry.end);
    checkpoint.ok_or_else(|| "the checkpoint is malformed, or has an unsupported version".into())
}

/// Uploads a copy of a segment whose checkpoint has no idle producers. `None` if that would not
/// halve the checkpoint.
pub async fn without_idle_producers(
    bucket: &Bucket,
    partition: TopicIdPartition,
    generation: u64,
    entry: &SegmentEntry,
    memory: Vec<MemoryReservation>,
) -> Result<Option<SegmentEntry>, RemoteError> {
    let mut range = read(bucket, partition, entry).await?;
    let bytes_max = entry.checkpoint.bytes / 2;
    let shrink = move || {
        range.checkpoint.forget_idle_producers();
        Ok((range.checkpoint.encode().len() as u64 <= bytes_max).then_some(range))
    };
    let Some(range) = verify(&entry.key(partition), shrink).await? else { return Ok(None) };
    let copy = write(bucket, partition, generation, range, memory).await?;
    Ok(Some(SegmentEntry { max_timestamp: entry.max_timestamp, ..copy }))
}

/// Uploads one segment with the contents of consecutive segments.
pub async fn merge(
    bucket: &Bucket,
    partition: TopicIdPartition,
    generation: u64,
    entries: &[SegmentEntry],
    memory: Vec<MemoryReservation>,
) -> Result<SegmentEntry, RemoteError> {
    let refused = || RemoteError::Refused(format!("{partition}: only consecutive segments can be merged"));
    let reads: Vec<_> = entries.iter().map(|entry| read(bucket, partition, entry)).collect();
    let mut reads = stream::iter(reads).buffered(PARALLEL_REQUESTS);
    let mut merged = reads.next().await.ok_or_else(refused)??;
    while let Some(next) = reads.next().await {
        let next = next?;
        if next.offsets.start != merged.offsets.end {
            return Err(refused());
        }
        merged.offsets.end = next.offsets.end;
        merged.batches.extend(next.batches);
        merged.aborted.extend(next.aborted);
        merged.checkpoint = next.checkpoint;
    }
    write(bucket, partition, generation, merged, memory).await
}
