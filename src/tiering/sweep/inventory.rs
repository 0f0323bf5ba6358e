//! Measures the bucket, and deletes the objects of partitions that this cluster's metadata does not
//! tier.
//!
//! A restore or a rollback leaves such *strays*: the topics and partitions that were created later.
//! Their *generations* (numbers in their keys, derived from metadata offsets) come from another
//! metadata log, so the offset of the *floor* (the oldest restore point that is kept) may never
//! pass them. Instead, each is dated by the offset of an image that was taken after it had been
//! listed. A new controller dates them again.

use super::{folder, is_unused, listing_interval, may_delete};
use crate::service::Tiering;
use parking_lot::Mutex;
use rookery_raft::ids::{MetadataOffset, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_remote::{RemoteError, keys};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

/// The most keys that are held. The rest is found once these are deleted.
const STRAYS_MAX: usize = 100_000;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Inventory {
    strays: Mutex<BTreeMap<String, MetadataOffset>>,
}

impl Inventory {
    /// Lists the bucket at every listing interval. Never returns.
    pub async fn run(&self, tiering: &Tiering) {
        loop {
            while !may_delete(tiering) {
                sleep(super::INTERVAL_MIN).await;
            }
            let result = self.find_strays(tiering).await;
            let bytes = result.inspect_err(|error| tracing::warn!(%error, "cannot list the bucket")).ok();
            tiering.sweep.0.lock().stored_bytes = bytes;
            sleep(listing_interval(tiering)).await;
        }
    }

    /// Lists the bucket to find strays, and returns the size of all objects.
    async fn find_strays(&self, tiering: &Tiering) -> Result<u64, RemoteError> {
        let mut folders = vec![keys::OWNER.to_owned(), keys::POINTS.to_owned(), keys::PROBE.to_owned()];
        for name in tiering.bucket.folders(keys::TOPICS).await? {
            folders.push(format!("{}/{name}", keys::TOPICS));
        }
        let mut total = 0;
        for folder in folders {
            let image = tiering.image();
            let limit = STRAYS_MAX.saturating_sub(self.strays.lock().len());
            let (bytes, found) = tiering.bucket.measure(&folder, limit, move |key| is_stray(&image, key)).await?;
            total += bytes;
            if !found.is_empty() && tiering.channel.catch_up(CATCH_UP_TIMEOUT).await {
                let offset = tiering.image().offset;
                let mut strays = self.strays.lock();
                for key in found {
                    strays.entry(key).or_insert(offset);
                }
            }
        }
        Ok(total)
    }

    pub async fn delete_strays(&self, tiering: &Tiering, floor: &MetadataImage) -> Result<(), RemoteError> {
        let has_expired = self.strays.lock().values().any(|seen| *seen <= floor.offset);
        if !has_expired || !tiering.channel.catch_up(CATCH_UP_TIMEOUT).await || !may_delete(tiering) {
            return Ok(());
        }
        let image = tiering.image();
        // Evidence: the object existed when the floor's image was current, and that image does not
        // tier its partition. So no later commit can name it. A leader may adopt it, but only while
        // the partition is tiered.
        let expired: Vec<String> = {
            let mut strays = self.strays.lock();
            strays.retain(|key, _| is_untiered(&image, key));
            let expired = strays.iter().filter(|(key, seen)| **seen <= floor.offset && is_untiered(floor, key));
            expired.map(|(key, _)| key.clone()).collect()
        };
        let (manifests, others) = expired.iter().cloned().partition::<Vec<String>, _>(|key| folder::is_manifest(key));
        tiering.bucket.delete(manifests).await?;
        tiering.bucket.delete(others).await?;
        tiering.sweep.count_deleted(expired.len() as u64);
        self.strays.lock().retain(|key, _| expired.binary_search(key).is_err());
        Ok(())
    }
}

fn partition_of(key: &str) -> Option<TopicIdPartition> {
    keys::parse_folder(key.rsplit_once('/')?.0)
}

fn is_untiered(image: &MetadataImage, key: &str) -> bool {
    partition_of(key).is_some_and(|id| {
        is_unused(image, id.topic_id)
            || image.topics.by_id(id.topic_id).is_some_and(|topic| topic.partition(id.partition).is_none())
    })
}

/// Whether a key is a stray. Omits the objects that the sweep of an unused topic deletes by their
/// generation.
fn is_stray(image: &MetadataImage, key: &str) -> bool {
    is_untiered(image, key)
        && keys::parse_object(key).zip(partition_of(key)).is_some_and(|((object, _), id)| {
            image.is_tiered(id.topic_id) || object.generation > image.offset.0.max(0).cast_unsigned()
        })
}
