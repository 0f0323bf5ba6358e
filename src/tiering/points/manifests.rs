//! Checks that the pointers of a restore point (a copy of the metadata in the bucket) name
//! manifests that exist. A partition's *pointer* is its entry in the cluster metadata that names
//! its manifest (its list of segments) in the bucket.
//!
//! After a rollback of the metadata, a pointer can name one that the abandoned history has deleted,
//! until the partition's leader replaces it (`upload/adopt.rs`).

use crate::error::TieringError;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::ObjectId;
use rookery_remote::manifest::Manifest;
use rookery_remote::{Bucket, intact};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const CONCURRENT_READS: usize = 16;
/// How long a missing manifest is awaited. A leader that takes longer needs an operator, and must
/// not hold back the other partitions.
const ADOPTION_WAIT: Duration = Duration::from_secs(300);

/// What this node has found as the active controller.
#[derive(Default)]
pub(super) struct CheckedManifests {
    existing: Mutex<BTreeMap<TopicIdPartition, ObjectId>>,
    missing_since: Mutex<BTreeMap<TopicIdPartition, Instant>>,
}

impl CheckedManifests {
    pub fn clear(&self) {
        self.existing.lock().clear();
        self.missing_since.lock().clear();
    }

    /// The partitions whose manifests are missing. Fails instead while one of them is awaited.
    pub async fn missing(&self, bucket: &Bucket, image: &MetadataImage) -> Result<Vec<TopicIdPartition>, TieringError> {
        let mut unchecked = Vec::from_iter(image.remote_pointers().map(|(id, pointer)| (id, pointer.manifest)));
        unchecked.retain(|(id, manifest)| self.existing.lock().get(id) != Some(manifest));
        let read = |(id, manifest)| async move { (id, manifest, Manifest::read(bucket, id, manifest).await) };
        let mut reads = stream::iter(unchecked).map(read).buffered(CONCURRENT_READS);
        let mut missing = Vec::new();
        while let Some((id, manifest, result)) = reads.next().await {
            if intact(result)?.is_some() {
                self.existing.lock().insert(id, manifest);
            } else {
                missing.push(id);
            }
        }
        if let Some(id) = self.awaited(&missing, Instant::now()) {
            return Err(TieringError::Unavailable(format!(
                "after a rollback, the leader of {} has not found its records in the bucket yet",
                super::partition_name(image, id)
            )));
        }
        Ok(missing)
    }

    /// A partition whose manifest has been missing for less than [`ADOPTION_WAIT`].
    fn awaited(&self, missing: &[TopicIdPartition], now: Instant) -> Option<TopicIdPartition> {
        let mut since = self.missing_since.lock();
        *since = missing.iter().map(|id| (*id, since.get(id).copied().unwrap_or(now))).collect();
        since.iter().find(|(_, since)| now - **since < ADOPTION_WAIT).map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicId;

    #[test]
    fn each_loss_of_a_manifest_delays_points_for_its_own_wait() {
        let [first, second] = [0, 1].map(|partition| TopicIdPartition { topic_id: TopicId::default(), partition });
        let checked = CheckedManifests::default();
        let start = Instant::now();
        let awaited = |missing: &[_], waits| checked.awaited(missing, start + ADOPTION_WAIT * waits);
        assert_eq!(awaited(&[first], 0), Some(first));
        assert_eq!(awaited(&[first], 1), None);
        assert_eq!(awaited(&[first, second], 1), Some(second));
        assert_eq!(awaited(&[], 2), None);
        assert_eq!(awaited(&[first], 3), Some(first));
    }
}
