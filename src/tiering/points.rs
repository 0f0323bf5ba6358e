//! Publishes *restore points*, on the active controller's node. A point is a copy of the cluster's
//! metadata and the groups' state in the bucket, from which the cluster can be restored.
//!
//! A *round* captures the groups, flushes the partitions to the bucket, takes an image and writes
//! the point. A rollback of the metadata starts another *history*, and abandons the old one, whose
//! deletion of unused objects (*sweep*) may have removed manifests.
//!
//! # Invariants
//!
//! 1. **The capture precedes the flush.** So a point has every record that was acknowledged before
//!    one of its offsets was committed, except in the partitions that it lists as incomplete.
//! 2. **A node runs one round at a time.** A request cancels a scheduled round.
//! 3. **The points are listed, then the controller confirms the metadata, then the image is
//!    taken.** So a listed point that the image lacks is of another history, and not just newer.
//! 4. **No point is published while groups are pending**, because it would lack them.
//! 5. **A point waits for the replacement of manifests that an abandoned history has swept**,
//!    because a restore would prefer it to older, intact points. After five minutes it lists those
//!    partitions as incomplete.
//! 6. **A point has the schema of each of its records**, unless it lists `_schemas` as incomplete.
//!    Schemas can change faster than an upload takes, so their pointer may be later than the image.

mod flush;
mod manifests;

use crate::error::TieringError;
use crate::restore_topic::{self, TopicRestores};
use crate::service::Tiering;
use crate::{groups, ownership};
use futures_util::future::join;
use manifests::CheckedManifests;
use parking_lot::Mutex;
use rookery_api::{BucketState, RestorePointInfo, RestorePointStatus};
use rookery_base::backoff::Backoff;
use rookery_coordinator::group::saved::pending_point;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_remote::owner;
use rookery_remote::point::{self, PointKeys, PointName, RestorePoint};
use rookery_storage::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const POLL: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(15);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a requested round waits for uploads.
const REQUEST_WAIT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(240);
/// How long a round waits for a new claim on the bucket, an unavailable coordinator, or the last
/// schemas.
const STEP_WAIT: Duration = Duration::from_secs(15);
/// An estimate of a partition's share of a compressed image.
const PARTITION_BYTES: usize = 64;
const LOGGED_PARTITIONS: usize = 5;

#[derive(Default)]
pub struct Points {
    state: Mutex<State>,
    /// Held for a whole round.
    round_lock: tokio::sync::Mutex<()>,
    requested: Notify,
    manifests: CheckedManifests,
    /// Held while a request reads points, each of which is as large as the metadata.
    pub(crate) search_turn: tokio::sync::Mutex<()>,
    pub(crate) topic_restores: TopicRestores,
}

#[derive(Default)]
struct State {
    status: RestorePointStatus,
    /// The start of the next round. `None` until the points have been listed.
    due: Option<Instant>,
}

impl Points {
    pub fn status(&self) -> RestorePointStatus {
        RestorePointStatus { topic_restore: self.topic_restores.status(), ..self.state.lock().status.clone() }
    }
}

impl Tiering {
    /// The points that can be restored, oldest first.
    pub async fn restore_points(&self) -> Result<Vec<RestorePointInfo>, TieringError> {
        Ok(point::kept(&self.bucket).await?.iter().map(|name| describe(name, None)).collect())
    }

    /// A fingerprint of the keys that encrypt points. `None` on a node that never publishes one.
    /// **Blocks.**
    pub(crate) fn key_fingerprint(&self) -> Option<String> {
        let cluster_id = self.metadata.cluster_id().filter(|_| self.config.is_controller)?;
        match self.settings.restore_keys() {
            Ok(secrets) => PointKeys::new(&secrets).fingerprint(cluster_id),
            Err(_) => Some("unreadable".to_owned()),
        }
    }
}

/// Publishes points on schedule, and runs topic restores. Never returns: it is dropped when this
/// node stops being the active controller.
pub async fn run(tiering: &Arc<Tiering>) {
    *tiering.points.state.lock() = State::default();
    tiering.points.manifests.clear();
    join(schedule(tiering), restore_topic::run(tiering)).await;
}

async fn schedule(tiering: &Arc<Tiering>) {
    let mut backoff = Backoff::new(2 * POLL, RETRY_MAX.min(tiering.settings.upload_interval));
    loop {
        match step(tiering).await {
            Ok(()) => {
                backoff.reset();
                sleep(POLL).await;
            }
            Err(error) => {
                let cause = error.to_string();
                let previous = tiering.points.state.lock().status.error.replace(cause.clone());
                if previous != Some(cause) {
                    tracing::warn!(%error, "no restore point was published; retrying");
                }
                backoff.wait().await;
            }
        }
    }
}

/// Does whichever is due: imports a restored cluster's groups, resumes the schedule, or runs a
/// round.
async fn step(tiering: &Arc<Tiering>) -> Result<(), TieringError> {
    let points = &tiering.points;
    let image = tiering.image();
    if let Some(name) = pending_point(&image) {
        let failed = |error| TieringError::Unavailable(format!("the groups of {name} are not restored yet: {error}"));
        groups::import(tiering, name).await.map_err(failed)?;
        *points.state.lock() = State::default();
        return Ok(());
    }
    // A *rehearsal* is a restored cluster that only reads the bucket.
    if image.bucket_claim().is_none_or(|claim| claim.rehearsal) {
        *points.state.lock() = State::default();
        return Ok(());
    }
    let due = points.state.lock().due;
    let Some(due) = due else { return resume_schedule(tiering).await };
    // The node's own status reports why it cannot write.
    if Instant::now() < due || check_writable(tiering).is_err() {
        return Ok(());
    }
    let requested = points.requested.notified();
    let Ok(_turn) = points.round_lock.try_lock() else { return Ok(()) };
    tokio::select! {
        biased;
        () = requested => Ok(()),
        published = round(tiering, false) => published.map(drop),
    }
}

/// Continues the previous controller's schedule.
async fn resume_schedule(tiering: &Tiering) -> Result<(), TieringError> {
    let kept = point::kept(&tiering.bucket).await?;
    catch_up(tiering).await?;
    let image = tiering.image();
    let newest = kept.last();
    let own = newest.filter(|name| name.is_in_history_of(&image));
    let age_ms = own.map(|name| tiering.clock.wall_ms().saturating_sub(name.time_ms));
    let mut state = tiering.points.state.lock();
    if state.due.is_none() {
        state.due = Some(Instant::now() + remaining(tiering.settings.upload_interval, age_ms));
        let newest = newest.map(|name| describe(name, None));
        state.status = RestorePointStatus { newest, abandoned: abandoned(&kept, &image), ..Default::default() };
        if let Some(point) = &state.status.abandoned {
            tracing::warn!(point = %point.name, "the bucket has restore points that are newer than the metadata");
        }
    }
    Ok(())
}

/// The newest of the `kept` points that this cluster published before its metadata was rolled back.
/// See invariant 3. The later points of a restored cluster's original were left out on purpose.
fn abandoned(kept: &[PointName], image: &MetadataImage) -> Option<RestorePointInfo> {
    let is_own = |name: &PointName| image.cluster.cluster_id() == Some(name.cluster_id);
    kept.iter().rfind(|name| is_own(name) && !name.is_ancestor_of(image)).map(|name| describe(name, None))
}

/// The time until the next round. A point that is dated in the future has an unknown age, so it
/// delays nothing.
fn remaining(interval: Duration, age_ms: Option<i64>) -> Duration {
    let age_ms = age_ms.and_then(|age_ms| u64::try_from(age_ms).ok());
    interval.saturating_sub(age_ms.map_or(interval, Duration::from_millis))
}

/// Runs a round that starts after this call.
pub async fn publish(tiering: &Arc<Tiering>) -> Result<RestorePointInfo, TieringError> {
    let points = &tiering.points;
    let publishing = async {
        let started = Instant::now();
        while ownership::access(tiering).state == BucketState::Starting && started.elapsed() < STEP_WAIT {
            sleep(POLL).await;
        }
        // In this order, no scheduled round can start between the two.
        let (_turn, ()) = join(points.round_lock.lock(), async { points.requested.notify_waiters() }).await;
        let is_requested = true;
        round(tiering, is_requested).await
    };
    let late = |_| TieringError::Unavailable(format!("no restore point was published within {REQUEST_TIMEOUT:?}"));
    timeout(REQUEST_TIMEOUT, publishing).await.map_err(late)?
}

async fn round(tiering: &Arc<Tiering>, is_requested: bool) -> Result<RestorePointInfo, TieringError> {
    let wait = if is_requested { REQUEST_WAIT } else { tiering.settings.upload_interval };
    let started = Instant::now();
    catch_up(tiering).await?;
    check_writable(tiering)?;
    if pending_point(&tiering.image()).is_some() {
        return Err(TieringError::Unavailable("the groups of the restored cluster are still loading".to_owned()));
    }
    let keys = keys(tiering).await?;
    let groups = groups::capture(tiering, &keys, wait.min(STEP_WAIT)).await?;
    catch_up(tiering).await?;
    let mut flushed = flush::all(tiering, wait, is_requested).await;

    let (newest, kept) = list_as_owner(tiering).await?;
    catch_up(tiering).await?;
    let (image, later_schemas) = flushed.image_with_schemas(tiering, wait.min(STEP_WAIT)).await;
    let late = flushed.late_partitions().len();
    let late_names = flushed.late_partitions().iter().take(LOGGED_PARTITIONS).map(|id| partition_name(&image, *id));
    let late_names = Vec::from_iter(late_names).join(", ");
    let mut incomplete = flushed.incomplete(&image);
    let abandoned = abandoned(&kept, &image);
    // A sweep keeps the restore point up to which it has deleted. So if no kept point is of another
    // history, that history has deleted no manifest.
    if abandoned.is_some() {
        incomplete.extend(tiering.points.manifests.missing(&tiering.bucket, &image).await?);
    } else {
        tiering.points.manifests.clear();
    }
    let name = PointName::next(newest.as_ref(), &image, tiering.clock.wall_ms())
        .ok_or_else(|| TieringError::Refused("restore points need metadata.version 7".to_owned()))?;
    let stale_coordinators = groups.values().filter(|saved| saved.is_stale).count() as u64;
    let info = RestorePointInfo {
        deferred: Some((incomplete.len() - late) as u64),
        stale_coordinators: Some(stale_coordinators),
        ..describe(&name, Some(incomplete.len()))
    };
    if late > 0 {
        tracing::warn!(point = %name, partitions = late, first = %late_names, "uploads did not finish for the restore point");
    }

    let page_bytes: usize = groups.values().flat_map(|saved| &saved.pages).map(|page| page.len()).sum();
    let partitions: usize = image.topics.iter().map(|topic| topic.partitions.len()).sum();
    let _memory = tiering.memory.take(2 * page_bytes + partitions * PARTITION_BYTES).await;
    check_writable(tiering)?;
    let point = RestorePoint { time_ms: name.time_ms, image, groups, incomplete, later_schemas };
    point::write(&tiering.bucket, &keys, &name, point).await?;
    *tiering.points.state.lock() = State {
        status: RestorePointStatus { newest: Some(info.clone()), stale_coordinators, abandoned, ..Default::default() },
        due: Some(started + tiering.settings.upload_interval),
    };
    Ok(info)
}

/// The highest name that was ever used, and the kept points.
///
/// Reads the owner after the list, so that a former owner never publishes a name that sorts above
/// its successor's points.
async fn list_as_owner(tiering: &Tiering) -> Result<(Option<PointName>, Vec<PointName>), TieringError> {
    let mut names = point::list(&tiering.bucket).await?;
    let cluster_id = tiering.metadata.cluster_id().map(|id| id.to_string());
    match owner::read(&tiering.bucket).await? {
        Some(owner) if Some(&owner.cluster_id) == cluster_id.as_ref() => {
            let newest = names.last().copied().max(owner.floor);
            names.retain(|name| point::is_kept(&owner, name));
            Ok((newest, names))
        }
        _ => Err(TieringError::Refused("this cluster no longer owns the bucket".to_owned())),
    }
}

fn partition_name(image: &MetadataImage, id: TopicIdPartition) -> String {
    image.topics.by_id(id.topic_id).map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.partition))
}

async fn catch_up(tiering: &Tiering) -> Result<(), TieringError> {
    let is_current = tiering.channel.catch_up(CATCH_UP_TIMEOUT).await;
    is_current.then_some(()).ok_or_else(|| TieringError::Unavailable("there is no active controller".to_owned()))
}

pub fn check_writable(tiering: &Tiering) -> Result<(), TieringError> {
    let access = ownership::access(tiering);
    let cause = access.cause.unwrap_or_else(|| "this node may not write to the bucket".to_owned());
    match access.state {
        BucketState::Writable => Ok(()),
        BucketState::ReadOnly | BucketState::Foreign => Err(TieringError::Refused(cause)),
        _ => Err(TieringError::Unavailable(cause)),
    }
}

/// Reads the keys again, so that a rotation needs no restart.
pub async fn keys(tiering: &Arc<Tiering>) -> Result<PointKeys, TieringError> {
    let tiering = tiering.clone();
    let secrets = blocking(move || tiering.settings.restore_keys()).await;
    let secrets = secrets.ok_or_else(|| TieringError::Unavailable("the node is stopping".to_owned()))?;
    Ok(PointKeys::new(&secrets.map_err(|error| TieringError::Refused(error.to_string()))?))
}

pub fn describe(name: &PointName, incomplete: Option<usize>) -> RestorePointInfo {
    RestorePointInfo {
        name: name.to_string(),
        time_ms: name.time_ms,
        cluster_id: name.cluster_id.to_string(),
        incomplete: incomplete.map(|count| count as u64),
        ..RestorePointInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_controller_waits_only_for_the_rest_of_the_interval() {
        for (age_ms, wait_ms) in [(None, 0), (Some(300), 700), (Some(5000), 0), (Some(-300), 0)] {
            assert_eq!(remaining(Duration::from_secs(1), age_ms), Duration::from_millis(wait_ms));
        }
    }
}
