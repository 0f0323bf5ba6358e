//! Deletes the objects in the bucket that no restore point (a copy of the metadata in the bucket)
//! needs. It runs on the active controller's node, and nothing else deletes records or points from
//! the bucket.
//!
//! The *floor* is the oldest point that stays restorable. A pass raises it, deletes the points
//! below it, and then deletes the objects that were already unused in the floor's image. Leaders
//! check that the used ones exist (`upload/check.rs`). An object's *generation* is a number in its
//! key, above the metadata offset that its writer had read. A partition's *pointer* names its
//! manifest.
//!
//! # Invariants
//!
//! 1. **The floor and all later points are in this cluster's own history.** A point of a former
//!    owner, or from before a rollback, can name objects that the floor does not know.
//! 2. **The owner object records a floor before anything is deleted for it.** A takeover either
//!    makes that write fail or sees the floor, so a pass that continues afterwards does no harm.
//! 3. **Generations decide which objects are deleted, never their age.** An upload that can still
//!    be committed has a higher generation than the floor allows. `inventory` covers the
//!    generations of another history.
//! 4. **Nothing is deleted during a quorum recovery, or before a restore has loaded its groups.**
//! 5. **Nothing is deleted while a topic restore copies**, because its point may be the floor.
//! 6. **The floor does not rise while the clock guard distrusts the wall clock.**

mod folder;
mod inventory;

use crate::service::Tiering;
use crate::{ownership, points};
use folder::FolderSweep;
use futures_util::future::join;
use futures_util::{StreamExt, stream};
use inventory::Inventory;
use parking_lot::Mutex;
use rookery_api::{BucketState, SweepStatus, TopicRestoreState};
use rookery_base::backoff::Backoff;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::ObjectId;
use rookery_remote::owner::{self, Owner};
use rookery_remote::point::{self, PointName};
use rookery_remote::{RemoteError, keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
const PASSES_PER_RETENTION: u32 = 8;
const FIRST_RETRY: Duration = Duration::from_secs(30);
const CONCURRENT_FOLDERS: usize = 16;

/// For each folder that was swept completely, the floor's manifest at that time.
type SweptFolders = BTreeMap<TopicIdPartition, ObjectId>;

#[derive(Default)]
pub(crate) struct Sweep(Mutex<SweepStatus>);

impl Sweep {
    pub(crate) fn status(&self) -> SweepStatus {
        self.0.lock().clone()
    }

    fn count_deleted(&self, objects: u64) {
        self.0.lock().deleted_objects += objects;
        metrics::counter!("rookery_remote_deleted_objects_total").increment(objects);
    }
}

fn pass_interval(tiering: &Tiering) -> Duration {
    (tiering.settings.restore_retention / PASSES_PER_RETENTION).clamp(INTERVAL_MIN, INTERVAL_MAX)
}

/// How often idle folders are listed. A short retention alone must not multiply these requests.
pub(crate) fn listing_interval(tiering: &Tiering) -> Duration {
    pass_interval(tiering).max(tiering.settings.upload_interval.min(INTERVAL_MAX))
}

/// Runs the passes and the inventory. Never returns, and may be dropped at any time.
pub(crate) async fn run(tiering: &Arc<Tiering>) {
    let inventory = Inventory::default();
    join(run_passes(tiering, &inventory), inventory.run(tiering)).await;
}

async fn run_passes(tiering: &Arc<Tiering>, inventory: &Inventory) {
    let interval = pass_interval(tiering);
    let mut swept = SweptFolders::new();
    let mut backoff = Backoff::new(FIRST_RETRY, interval);
    loop {
        while !may_delete(tiering) || trusted_time(tiering).is_none() {
            sleep(INTERVAL_MIN).await;
        }
        let result = pass(tiering, inventory, &mut swept).await;
        if !may_delete(tiering) {
            continue;
        }
        tiering.sweep.0.lock().error = result.as_ref().err().map(RemoteError::to_string);
        if let Err(error) = result {
            tracing::warn!(%error, "cannot delete all expired objects from the bucket; retrying");
            backoff.wait().await;
        } else {
            tiering.sweep.0.lock().finished_ms = Some(tiering.clock.wall_ms());
            backoff.reset();
            sleep(interval).await;
        }
    }
}

/// The wall clock, unless the clock guard distrusts it (invariant 6).
fn trusted_time(tiering: &Tiering) -> Option<i64> {
    let now_ms = tiering.clock.wall_ms();
    tiering.pool.stalls().clock().trusts(now_ms).then_some(now_ms)
}

fn may_delete(tiering: &Tiering) -> bool {
    let image = tiering.image();
    ownership::access(tiering).state == BucketState::Writable
        && !image.cluster.history().is_recovering()
        && image.bucket_claim().is_some_and(|claim| claim.pending_groups.is_none())
        && tiering.points.topic_restores.status().is_none_or(|last| last.state != TopicRestoreState::Copying)
}

/// Runs one pass. Continues after a folder fails, and returns the first error.
async fn pass(tiering: &Arc<Tiering>, inventory: &Inventory, swept: &mut SweptFolders) -> Result<(), RemoteError> {
    let Some(floor) = raise_floor(tiering).await? else { return Ok(()) };
    swept.retain(|id, manifest| floor.remote_pointer(*id).is_some_and(|pointer| pointer.manifest == *manifest));
    let mut result = inventory.delete_strays(tiering, &floor).await;
    for name in tiering.bucket.folders(keys::TOPICS).await? {
        // If the topic is tiered again, its leaders may yet adopt the old objects.
        if name.parse().is_ok_and(|id| is_unused(&floor, id) && !tiering.image().is_tiered(id)) && may_delete(tiering) {
            result = result.and(sweep_topic(tiering, &floor, &format!("{}/{name}", keys::TOPICS), swept).await);
        }
    }
    let mut changed: Vec<_> = floor.remote_pointers().map(|(id, _)| id).filter(|id| !swept.contains_key(id)).collect();
    // A new controller begins again, so frequent failovers must not always spare the same folders.
    let first = tiering.bucket.unique() as usize % changed.len().max(1);
    changed.rotate_left(first);
    result = result.and(sweep_folders(tiering, &floor, changed, swept).await);
    result = result.and(owner::prune(&tiering.bucket).await);
    for folder in [keys::OWNER, keys::POINTS, keys::PROBE] {
        result = result.and(tiering.bucket.remove_leftovers(folder).await);
    }
    result
}

/// Whether the image neither tiers the topic nor has reserved its id for a topic restore.
fn is_unused(floor: &MetadataImage, id: TopicId) -> bool {
    !floor.is_tiered(id) && floor.bucket_claim().is_none_or(|claim| claim.reserved_topic != Some(id))
}

/// Records the floor and deletes the retired points. Returns the floor's image, if there is one.
async fn raise_floor(tiering: &Arc<Tiering>) -> Result<Option<Arc<MetadataImage>>, RemoteError> {
    let bucket = &tiering.bucket;
    // Listed before the owner is read, so that no point of a later owner is among them.
    let names = point::list(bucket).await?;
    let owner = owner::read(bucket).await?;
    let image = tiering.image();
    let Some(mut owner) = owner.filter(|owner| ownership::allows(owner, &image)) else { return Ok(None) };
    let kept: Vec<PointName> = names.iter().copied().filter(|name| point::is_kept(&owner, name)).collect();
    let retention = tiering.settings.restore_retention;
    // Evidence: the retired points are older than the retention, by a time that the clock guard
    // confirms, and the floor that replaces them is readable.
    let Some(now_ms) = trusted_time(tiering) else { return Ok(None) };
    let Some(floor) = choose_floor(&kept, now_ms, retention, |name| name.is_in_history_of(&image)) else {
        return Ok(None);
    };
    // An unreadable point must not retire readable ones.
    let point_keys = points::keys(tiering).await.map_err(|error| RemoteError::Refused(error.to_string()))?;
    let floor_image = point::read_as_written(bucket, &point_keys, &floor).await?.image;
    if !may_delete(tiering) {
        return Ok(None);
    }
    if owner.floor != Some(floor) {
        owner = Owner { floor: Some(floor), ..owner.successor() };
        owner::write(bucket, &owner).await?;
    }
    let retired = names.iter().filter(|name| !point::is_kept(&owner, name)).map(PointName::key).collect();
    bucket.delete(retired).await?;
    Ok(Some(if mutation!(SweepIgnoresFloor) { image } else { floor_image }))
}

/// The next floor among `kept`, which is ascending. Clocks can be wrong, so a point that is dated
/// too early retires none within the retention, and one that is dated in the future does not hold
/// the floor back.
fn choose_floor(
    kept: &[PointName],
    now_ms: i64,
    retention: Duration,
    is_own: impl Fn(&PointName) -> bool,
) -> Option<PointName> {
    let cutoff_ms = now_ms.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
    let retained = kept.iter().position(|name| cutoff_ms < name.time_ms && name.time_ms <= now_ms);
    let floor = kept[..retained.unwrap_or(kept.len())].iter().rposition(|name| name.time_ms <= cutoff_ms)?;
    kept[floor..].iter().all(is_own).then_some(kept[floor])
}

async fn sweep_topic(
    tiering: &Tiering,
    floor: &MetadataImage,
    folder: &str,
    swept: &mut SweptFolders,
) -> Result<(), RemoteError> {
    let names = tiering.bucket.folders(folder).await?;
    let partitions = names.iter().filter_map(|name| keys::parse_folder(&format!("{folder}/{name}"))).collect();
    sweep_folders(tiering, floor, partitions, swept).await?;
    tiering.bucket.remove_leftovers(folder).await
}

/// Sweeps the folders of `partitions`. In the floor, each partition must have a pointer, or else
/// belong to an unused topic.
async fn sweep_folders(
    tiering: &Tiering,
    floor: &MetadataImage,
    partitions: Vec<TopicIdPartition>,
    swept: &mut SweptFolders,
) -> Result<(), RemoteError> {
    let mut sweeps = stream::iter(partitions)
        .map(|partition| sweep_folder(tiering, floor, partition))
        .buffer_unordered(CONCURRENT_FOLDERS)
        .boxed();
    let mut result = Ok(());
    while let Some(outcome) = sweeps.next().await {
        result = result.and(outcome.map(|entry| swept.extend(entry)));
    }
    result
}

/// Sweeps one folder. Returns the entry for [`SweptFolders`], if later passes can skip it.
async fn sweep_folder(
    tiering: &Tiering,
    floor: &MetadataImage,
    partition: TopicIdPartition,
) -> Result<Option<(TopicIdPartition, ObjectId)>, RemoteError> {
    if !may_delete(tiering) {
        return Err(RemoteError::Refused("the pass was interrupted".to_owned()));
    }
    let mut folder = FolderSweep {
        partition,
        floor_offset: floor.offset.0.max(0).cast_unsigned(),
        floor_manifest: floor.remote_pointer(partition).map(|pointer| pointer.manifest),
        current_manifest: tiering.image().remote_pointer(partition).map(|pointer| pointer.manifest),
        deleted: 0,
    };
    let result = folder.run(&tiering.bucket).await;
    tiering.sweep.count_deleted(folder.deleted);
    let is_complete = result?;
    Ok(folder.floor_manifest.filter(|_| is_complete).map(|manifest| (partition, manifest)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TermId;
    use rookery_raft::ids::{ClusterId, MetadataOffset};

    #[test]
    fn the_floor_is_expired_and_has_only_own_points_from_it_on() {
        let name = |time_ms| PointName {
            era: 0,
            offset: MetadataOffset(0),
            time_ms,
            cluster_id: ClusterId::NONE,
            term_id: TermId(1),
        };
        for (times, foreign, expected) in [
            ([10, 20, 60], 0, Some(20)),
            ([10, 20, 30], 0, Some(30)),
            ([60, 70, 80], 0, None),
            ([10, 20, 60], 10, Some(20)),
            ([10, 20, 60], 20, None),
            ([10, 20, 60], 60, None),
            ([10, 60, 1], 0, Some(10)),
            ([10, 999, 30], 0, Some(30)),
        ] {
            let floor = choose_floor(&times.map(name), 100, Duration::from_millis(50), |name| name.time_ms != foreign);
            assert_eq!(floor.map(|name| name.time_ms), expected, "{times:?} {foreign}");
        }
    }
}
