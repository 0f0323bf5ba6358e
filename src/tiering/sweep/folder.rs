//! Deletes the unused objects in one partition's folder of the bucket. An object is unused if the
//! *floor* (the oldest restore point that is kept) does not name it, and it is not newer than the
//! floor's manifest.
//!
//! Manifests are deleted first, so one that exists has all its objects. A cluster that takes over
//! the bucket and a leader with rolled-back metadata rely on that. A key that does not parse is
//! never deleted.
//!
//! An object's *generation* is a number in its key that rises with each new manifest.

use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::ObjectId;
use rookery_remote::keys::{self, ObjectKind};
use rookery_remote::manifest::Manifest;
use rookery_remote::{Bucket, ListPosition, RemoteError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most keys that are held at once.
const BATCH: usize = if cfg!(test) { 4 } else { 4000 };

/// Which keys a listing of the folder selects. The first listing usually finds every unused object.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    First,
    Manifests,
    Rest,
}

pub(super) struct FolderSweep {
    pub partition: TopicIdPartition,
    pub floor_offset: u64,
    /// `None` only if the topic is neither tiered nor reserved in the floor.
    pub floor_manifest: Option<ObjectId>,
    pub current_manifest: Option<ObjectId>,
    pub deleted: u64,
}

impl FolderSweep {
    /// Deletes the unused objects. Returns false if the folder has to wait for a later floor.
    pub async fn run(&mut self, bucket: &Bucket) -> Result<bool, RemoteError> {
        let folder = keys::folder(self.partition);
        let generation = self.floor_manifest.map_or(self.floor_offset, |id| id.generation);
        let needed = Arc::new(self.named_by(bucket, self.floor_manifest).await?);
        // Evidence: the floor's manifest was read in full, and every later commit names only its
        // objects or ones of a higher generation.
        let is_unused = move |id: &ObjectId| id.generation <= generation && !needed.contains(id);
        // A leader has adopted old objects since the floor. Points in between may name more.
        if self.current_manifest != self.floor_manifest
            && self.named_by(bucket, self.current_manifest).await?.iter().any(&is_unused)
        {
            return Ok(false);
        }
        let mut phase = Phase::First;
        let mut position = ListPosition::default();
        loop {
            let is_unused = is_unused.clone();
            let listing = bucket.list_matching(&folder, &mut position, BATCH, move |key| {
                keys::parse_object(key).is_some_and(|(id, kind)| {
                    is_unused(&id) && (phase != Phase::Manifests || kind == ObjectKind::Manifest)
                })
            });
            let unused = listing.await?;
            let has_more = unused.len() == BATCH;
            let (manifests, others): (Vec<String>, Vec<String>) =
                unused.into_iter().map(|object| object.key).partition(|key| is_manifest(key));
            self.delete(bucket, manifests).await?;
            if phase == Phase::Rest || !has_more {
                self.delete(bucket, others).await?;
            }
            phase = match (phase, has_more) {
                (Phase::First | Phase::Rest, false) => break,
                (Phase::First | Phase::Manifests, true) => Phase::Manifests,
                (Phase::Manifests, false) => {
                    position = ListPosition::default();
                    Phase::Rest
                }
                (Phase::Rest, true) => Phase::Rest,
            };
        }
        bucket.remove_leftovers(&folder).await?;
        Ok(true)
    }

    /// The objects that a manifest names, and the manifest itself.
    async fn named_by(&self, bucket: &Bucket, manifest: Option<ObjectId>) -> Result<BTreeSet<ObjectId>, RemoteError> {
        let Some(id) = manifest else { return Ok(BTreeSet::new()) };
        let mut objects = Manifest::read(bucket, self.partition, id).await?.objects(bucket).await?;
        objects.insert(id);
        Ok(objects)
    }

    async fn delete(&mut self, bucket: &Bucket, keys: Vec<String>) -> Result<(), RemoteError> {
        let count = keys.len() as u64;
        bucket.delete(keys).await?;
        self.deleted += count;
        Ok(())
    }
}

pub(super) fn is_manifest(key: &str) -> bool {
    matches!(keys::parse_object(key), Some((_, ObjectKind::Manifest)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicId;
    use rookery_remote::testing::FaultyBucket;

    #[tokio::test]
    async fn only_unnamed_objects_up_to_the_floor_are_deleted() {
        let partition = TopicIdPartition { topic_id: TopicId::NONE, partition: 0 };
        // Each generation from 1 to 9 has a manifest and an orphan. The floor's offset is 8.
        for (floor, current, damaged, is_complete, deleted) in [
            (Some(2), Some(9), None, Some(true), 3),
            (Some(7), None, None, Some(true), 13),
            (None, Some(9), None, Some(true), 16),
            (None, Some(3), None, Some(false), 0),
            (Some(7), Some(9), Some(7), None, 0),
            (Some(7), Some(9), Some(9), None, 0),
        ] {
            let faulty = FaultyBucket::new(0);
            let bucket = faulty.bucket();
            let mut manifests = Vec::new();
            for generation in 1..=9 {
                manifests.push(Manifest::new(partition, 0).write(&bucket, generation).await.unwrap().manifest);
                let orphan = keys::object(partition, ObjectId { generation, unique: 0 }, ObjectKind::Segment);
                bucket.create(&orphan, "orphan".into()).await.unwrap();
                bucket.create(&format!("{orphan}.saved"), "unknown".into()).await.unwrap();
            }
            let id = |generation: Option<usize>| generation.map(|generation| manifests[generation - 1]);
            if let Some(id) = id(damaged) {
                faulty.damage(&keys::object(partition, id, ObjectKind::Manifest), 0).await;
            }
            let mut sweep = FolderSweep {
                partition,
                floor_offset: 8,
                floor_manifest: id(floor),
                current_manifest: id(current),
                deleted: 0,
            };
            assert_eq!(sweep.run(&bucket).await.ok(), is_complete);
            assert_eq!((sweep.deleted, faulty.keys().await.len() as u64), (deleted, 27 - deleted));
        }
    }
}
