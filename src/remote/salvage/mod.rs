//! Checks that the bucket has the objects of a partition's pointer (the metadata's reference to its
//! uploaded log), and writes a manifest (a list of segments) without lost ones.
//!
//! Each run of lost segments becomes one segment without records (`gap`). Offsets stay as they are,
//! and nodes read the result like any other log. Nothing is deleted or overwritten.

mod gap;

use crate::manifest::{Manifest, read_page};
use crate::segment::index::Index;
use crate::segment::{self, SegmentEntry};
use crate::{Bucket, RemoteError, keys};
use gap::SegmentEnd;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::RemotePointer;
use rookery_storage::{ExportedRange, LogCheckpoint};
use std::collections::BTreeMap;
use std::ops::Range;

/// How much of each segment [`inspect`] verifies. It always reads the last index and checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Compares sizes with one listing of the partition's folder.
    Sizes,
    /// Downloads and verifies every segment.
    Records,
}

/// What is left of a partition.
pub struct Inspection {
    /// One error for each missing or damaged object, in offset order.
    pub damage: Vec<RemoteError>,
    /// The offsets without a readable segment, ascending.
    pub lost: Vec<Range<i64>>,
    partition: TopicIdPartition,
    log_start: i64,
    /// In offset order. `None` if a gap cannot hold the markers that it needs.
    pieces: Option<Vec<Piece>>,
}

enum Piece {
    Intact(SegmentEntry),
    Gap(Box<ExportedRange>),
}

/// Finds the lost objects, and writes nothing. Fails with `Missing` or `Damaged` only if the
/// manifest itself is lost.
///
/// The pointer may name an earlier manifest of the same log. The offsets after that one are lost.
pub async fn inspect(
    bucket: &Bucket,
    partition: TopicIdPartition,
    pointer: RemotePointer,
    depth: Depth,
) -> Result<Inspection, RemoteError> {
    let manifest = Manifest::read(bucket, partition, pointer.manifest).await?;
    let listed = bucket.list(&keys::folder(partition)).await?;
    let sizes: BTreeMap<String, u64> = listed.into_iter().map(|object| (object.key, object.bytes)).collect();
    let log_start = pointer.log_start;
    let mut damage = Vec::new();
    let mut lost = Vec::new();
    let mut pieces = Vec::new();
    let mut last_checkpoint: Option<LogCheckpoint> = None;
    // The end and the last epoch of the current run of lost segments.
    let mut run = (manifest.end().max(log_start) < pointer.end).then_some((pointer.end, pointer.last_epoch));
    // Backwards, because the segment before a run is read, and may turn out to belong to it.
    let mut entries = manifest.into_entries();
    loop {
        let entry = entries.pop().filter(|entry| entry.end > log_start);
        let mut previous = SegmentEnd::default();
        if let Some(entry) = entry {
            let key = entry.key(partition);
            let checked = match sizes.get(&key) {
                None => Err(RemoteError::Missing { key }),
                Some(_) if entry.is_page() => {
                    read_page(bucket, partition, entry).await.map(|children| entries.extend(children))
                }
                Some(bytes) if *bytes < entry.object_bytes() => Err(RemoteError::damaged(key, "it is truncated")),
                Some(_) if depth == Depth::Sizes && run.is_none() && last_checkpoint.is_some() => Ok(()),
                Some(_) => read_end(bucket, partition, entry, depth).await.map(|end| previous = end),
            };
            match checked {
                Ok(()) if entry.is_page() => continue,
                Ok(()) => {}
                Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })) => {
                    damage.push(error);
                    run.get_or_insert((entry.end, entry.last_epoch));
                    continue;
                }
                Err(error) => return Err(error),
            }
        }
        let last = last_checkpoint.get_or_insert_with(|| previous.checkpoint.clone());
        if let Some((end, last_epoch)) = run.take() {
            let offsets = entry.map_or(log_start, |entry| entry.end)..end;
            let checkpoint = last.after_loss(&offsets, last_epoch);
            let gap = gap::fill(offsets.clone(), &previous, checkpoint, end == pointer.end);
            pieces.push(gap.map(|gap| Piece::Gap(Box::new(gap))));
            lost.push(offsets);
        }
        let Some(entry) = entry else { break };
        pieces.push(Some(Piece::Intact(entry)));
    }
    damage.reverse();
    lost.reverse();
    Ok(Inspection { damage, lost, partition, log_start, pieces: pieces.into_iter().rev().collect() })
}

async fn read_end(
    bucket: &Bucket,
    partition: TopicIdPartition,
    entry: SegmentEntry,
    depth: Depth,
) -> Result<SegmentEnd, RemoteError> {
    if depth == Depth::Records {
        let ExportedRange { checkpoint, aborted, .. } = segment::read(bucket, partition, &entry).await?;
        return Ok(SegmentEnd { checkpoint, aborted, max_timestamp: entry.max_timestamp });
    }
    let key = entry.key(partition);
    let index = bucket.get_range(&key, entry.index_range()).await?;
    let index = segment::verify(&key, move || Index::decode(&entry, &index)).await?;
    let aborted = index.span(entry.end - 1..entry.end, u64::MAX).aborted;
    let checkpoint = segment::read_checkpoint(bucket, partition, &entry).await?;
    Ok(SegmentEnd { checkpoint, aborted, max_timestamp: entry.max_timestamp })
}

impl Inspection {
    /// False if a gap is too short to end the transactions that are open before it.
    pub fn is_salvageable(&self) -> bool {
        self.pieces.is_some()
    }

    /// Writes the gaps and a new manifest. The caller needs an operator's consent to the loss.
    pub async fn salvage(self, bucket: &Bucket, generation: u64) -> Result<RemotePointer, RemoteError> {
        let Self { partition, log_start, pieces, .. } = self;
        let pieces = pieces.ok_or_else(|| RemoteError::Refused(format!("{partition} cannot be salvaged")))?;
        let mut manifest = Manifest::new(partition, log_start);
        for piece in pieces {
            let entry = match piece {
                Piece::Intact(entry) => entry,
                Piece::Gap(range) => segment::write(bucket, partition, generation, *range, Vec::new()).await?,
            };
            manifest.append(entry)?;
        }
        manifest.write(bucket, generation).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::tests::{PARTITION, range};
    use crate::testing::FaultyBucket;

    #[tokio::test]
    async fn every_lost_object_is_named_and_the_salvaged_log_keeps_all_others() {
        let faulty = FaultyBucket::new(0);
        let bucket = faulty.bucket();
        let mut manifest = Manifest::new(PARTITION, 0);
        let mut keys = Vec::new();
        for offset in 0..200 {
            let entry = segment::write(&bucket, PARTITION, 1, range(offset..offset + 1, 1), Vec::new()).await.unwrap();
            keys.push(entry.key(PARTITION));
            manifest.append(entry).unwrap();
        }
        let pointer = manifest.write(&bucket, 1).await.unwrap();
        let check = |pointer, depth| inspect(&bucket, PARTITION, pointer, depth);
        let before = bucket.stats().requests;
        assert!(check(pointer, Depth::Sizes).await.unwrap().damage.is_empty());
        assert_eq!(bucket.stats().requests - before, 5);

        for lost in [0, 50, 199] {
            faulty.remove(&keys[lost]).await;
        }
        bucket.put(&keys[51], vec!["short".into()]).await.unwrap();
        faulty.damage(&keys[150], 65).await;
        let trimmed = RemotePointer { log_start: 1, ..pointer };
        assert_eq!(check(trimmed, Depth::Sizes).await.unwrap().lost, [50..52, 199..200]);
        let found = check(pointer, Depth::Records).await.unwrap();
        assert_eq!(found.lost, [0..1, 50..52, 150..151, 199..200]);
        assert_eq!(found.damage.len(), 5);

        let page = faulty.keys().await.into_iter().find(|key| key.ends_with(".page")).unwrap();
        faulty.damage(&page, 0).await;
        assert_eq!(check(pointer, Depth::Sizes).await.unwrap().lost, [0..129, 199..200]);

        let salvaged = found.salvage(&bucket, 2).await.unwrap();
        assert_eq!((salvaged.log_start, salvaged.end, salvaged.last_epoch), (0, 200, pointer.last_epoch));
        assert!(check(salvaged, Depth::Records).await.unwrap().damage.is_empty());
        let manifest = Manifest::read(&bucket, PARTITION, salvaged.manifest).await.unwrap();
        assert_eq!(manifest.segments(&bucket).await.unwrap().iter().filter(|it| it.id.generation == 1).count(), 195);
    }
}
