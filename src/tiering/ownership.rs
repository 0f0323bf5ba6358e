//! Whether this node may write to the bucket. The bucket's *owner object* names the cluster that
//! may write, and the *claim* in the cluster's metadata names its bucket. Every node compares the
//! two, and the active controller's node claims an empty prefix.
//!
//! The *sweep* deletes the objects that no *restore point* (a copy of the metadata in the bucket)
//! needs. A *rehearsal* is a restored cluster that only reads the bucket.
//!
//! # Invariants
//!
//! 1. **A node writes only while a recent check shows its cluster and the claim's bucket id.** That
//!    stops a former owner, and a node with a wrong URL or a directory that is not shared.
//! 2. **A new claim needs an empty prefix, or objects of a topic that is tiered here.** A cluster
//!    with metadata from before the claim has the owner's id, and its sweep would delete what a
//!    restore needs. Its own topics show that it continues that data, as after a quorum recovery.
//! 3. **The owner object changes before the claim.** Both steps can be repeated after a crash.
//! 4. **A takeover needs an image that descends from a kept restore point.** A sweep of the former
//!    owner may still run, and spares only the objects of such points.

use crate::error::TieringError;
use crate::points;
use crate::service::Tiering;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rookery_api::{BucketAccess, BucketState};
use rookery_base::backoff::Backoff;
use rookery_raft::ids::{ClusterId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::{ObjectId, TieringCommand};
use rookery_remote::manifest::Manifest;
use rookery_remote::owner::{self, Owner};
use rookery_remote::{Bucket, ListPosition, RemoteError, keys, point, probe};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

const POLL: Duration = Duration::from_millis(250);
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(15);
const CHECK_VALID_FOR: Duration = Duration::from_secs(45);
const MANIFEST_READS: usize = 64;
const NOT_EMPTY: &str = "the prefix holds the data of an earlier cluster: restore it with `rookery restore --from`, \
                         or choose another prefix";

/// The latest check.
#[derive(Default)]
pub(crate) struct Ownership(Mutex<Option<Check>>);

struct Check {
    started: Instant,
    claimant: Claimant,
    access: BucketAccess,
}

/// The part of an image on which a check depends.
#[derive(Clone, Copy, PartialEq)]
struct Claimant {
    cluster_id: ClusterId,
    claimed: Option<Uuid>,
    /// The id of a bucket whose claim an operator has ended.
    released: Option<Uuid>,
    rehearsal: bool,
}

impl Claimant {
    /// `None` until the cluster has formed.
    fn of(image: &MetadataImage) -> Option<Self> {
        Some(Self {
            cluster_id: image.cluster.cluster_id()?,
            claimed: image.bucket_claim().map(|claim| claim.id),
            released: image.released_bucket(),
            rehearsal: image.bucket_claim().is_some_and(|claim| claim.rehearsal),
        })
    }

    fn is_owner(&self, owner: &Owner) -> bool {
        owner.cluster_id == self.cluster_id.to_string()
    }

    /// What this cluster may do under `owner`. [`BucketState::Starting`] means that the prefix may
    /// be claimed if it is empty.
    fn access(&self, owner: Option<&Owner>) -> BucketAccess {
        match owner {
            _ if self.claimed.is_some() && self.claimed != owner.map(|owner| owner.bucket_id) => blocked(
                BucketState::Foreign,
                "this is not the bucket that the cluster has claimed: remote.storage.url must be the same on every \
                 node, and a directory must be mounted and shared",
            ),
            _ if self.rehearsal => blocked(BucketState::ReadOnly, "this cluster is a rehearsal of a restore"),
            Some(owner) if self.released == Some(owner.bucket_id) => {
                blocked(BucketState::ReadOnly, "the bucket was released: `rookery tiering take-over` claims it again")
            }
            Some(owner) if !self.is_owner(owner) => {
                let detail = match self.claimed {
                    Some(_) => ", which has taken it over or is the original of this copy",
                    None => ": choose another prefix, or restore that cluster with `rookery restore --from`",
                };
                blocked(BucketState::Foreign, &format!("the prefix belongs to cluster {}{detail}", owner.cluster_id))
            }
            _ if self.claimed.is_some() => BucketAccess { state: BucketState::Writable, cause: None },
            _ => blocked(BucketState::Starting, "the active controller has not claimed the bucket yet"),
        }
    }
}

fn blocked(state: BucketState, cause: &str) -> BucketAccess {
    BucketAccess { state, cause: Some(cause.to_owned()) }
}

/// Whether this node may write now. Sends no request.
pub(crate) fn access(tiering: &Tiering) -> BucketAccess {
    let claimant = Claimant::of(&tiering.image());
    match tiering.ownership.0.lock().as_ref().filter(|check| Some(check.claimant) == claimant) {
        None => blocked(BucketState::Starting, "the bucket has not been checked yet"),
        Some(check) if check.access.state == BucketState::Writable && check.started.elapsed() > CHECK_VALID_FOR => {
            blocked(BucketState::Unavailable, "the check of the bucket's owner is overdue")
        }
        Some(check) => check.access.clone(),
    }
}

/// Whether `owner` allows the cluster of `image` to write.
pub(crate) fn allows(owner: &Owner, image: &MetadataImage) -> bool {
    Claimant::of(image).is_some_and(|claimant| claimant.access(Some(owner)).state == BucketState::Writable)
}

/// Checks periodically, and when the claim or the active controller changes. Never returns.
pub(crate) async fn run(tiering: &Tiering) {
    let interval = tiering.settings.upload_interval.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
    let inputs = || (Claimant::of(&tiering.image()), tiering.is_controller());
    let mut backoff = Backoff::new(POLL, interval);
    loop {
        let checked = inputs();
        check(tiering).await;
        let pause = if access(tiering).state == BucketState::Writable {
            backoff.reset();
            interval
        } else {
            backoff.next_delay()
        };
        let next = Instant::now() + pause;
        while Instant::now() < next && inputs() == checked {
            sleep(POLL).await;
        }
    }
}

async fn check(tiering: &Tiering) {
    let Some(claimant) = Claimant::of(&tiering.image()) else { return };
    let started = Instant::now();
    let access = read_or_claim(tiering, claimant).await.unwrap_or_else(|error| match error {
        RemoteError::Denied(_) => blocked(BucketState::Denied, &error.to_string()),
        RemoteError::Damaged { ref key, .. } if key.starts_with(keys::OWNER) && !claimant.rehearsal => {
            let remedy = "unless another cluster has taken over, `rookery tiering take-over` replaces it";
            blocked(BucketState::Unavailable, &format!("{error}; {remedy}"))
        }
        _ => blocked(BucketState::Unavailable, &error.to_string()),
    });
    let mut latest = tiering.ownership.0.lock();
    if latest.as_ref().is_none_or(|latest| latest.started <= started) {
        *latest = Some(Check { started, claimant, access });
    }
}

async fn read_or_claim(tiering: &Tiering, claimant: Claimant) -> Result<BucketAccess, RemoteError> {
    let owner = owner::read(&tiering.bucket).await?;
    let access = claimant.access(owner.as_ref());
    if access.state != BucketState::Starting || !tiering.is_controller() {
        return Ok(access);
    }
    let Some(id) = claimable(tiering, claimant, owner).await? else {
        return Ok(blocked(BucketState::Foreign, NOT_EMPTY));
    };
    let claimed = tiering.command(TieringCommand::Claim { id, takes_over: false }).await;
    claimed.map_err(|error| RemoteError::Refused(format!("cannot claim the bucket: {error}")))?;
    Ok(access)
}

/// The bucket id for a new claim, if invariant 2 allows one.
async fn claimable(tiering: &Tiering, claimant: Claimant, owner: Option<Owner>) -> Result<Option<Uuid>, RemoteError> {
    if let Some(owner) = &owner {
        let topics = tiering.bucket.folders(keys::TOPICS).await?;
        let image = tiering.image();
        if topics.iter().any(|name| name.parse().is_ok_and(|id| image.is_tiered(id))) {
            return Ok(Some(owner.bucket_id));
        }
    }
    own_if_empty(&tiering.bucket, claimant.cluster_id, owner).await
}

/// Writes the first owner, unless an earlier attempt has `written` it. Returns the bucket id, or
/// `None` if the prefix has data.
async fn own_if_empty(
    bucket: &Bucket,
    cluster_id: ClusterId,
    written: Option<Owner>,
) -> Result<Option<Uuid>, RemoteError> {
    for folder in [keys::POINTS, keys::TOPICS] {
        if !bucket.list_matching(folder, &mut ListPosition::default(), 1, |_| true).await?.is_empty() {
            return Ok(None);
        }
    }
    if let Some(owner) = written {
        return Ok(Some(owner.bucket_id));
    }
    probe::read_write(bucket).await?;
    let owner = Owner::first(bucket, &cluster_id.to_string());
    owner::write(bucket, &owner).await?;
    Ok(Some(owner.bucket_id))
}

/// Ends a rehearsal, takes the prefix back from a restored cluster, claims it after a release, or
/// replaces a damaged owner object.
///
/// Evidence: an operator's request, and invariant 4.
pub(crate) async fn take_over(tiering: &Arc<Tiering>) -> Result<(), TieringError> {
    let bucket = &tiering.bucket;
    let image = tiering.image();
    let claimant = Claimant::of(&image).ok_or_else(|| TieringError::Unavailable("the node is starting".to_owned()))?;
    let recovered = owner::recover(bucket, &points::keys(tiering).await?).await?;
    let is_damaged = recovered.as_ref().is_some_and(|recovered| recovered.damage.is_some());
    let seen = match recovered.map(|recovered| recovered.owner) {
        Some(owner) if claimant.claimed.map_or(claimant.is_owner(&owner), |id| id == owner.bucket_id) => owner,
        other => {
            let access = Claimant { released: None, ..claimant }.access(other.as_ref());
            return Err(TieringError::Refused(access.cause.unwrap_or_default()));
        }
    };
    let has_used_it = claimant.claimed.or(claimant.released) == Some(seen.bucket_id);
    if !has_used_it && claimable(tiering, claimant, Some(seen.clone())).await?.is_none() {
        return Err(TieringError::Refused(NOT_EMPTY.to_owned()));
    }
    if !claimant.is_owner(&seen) {
        // The *floor* is the oldest restore point that is kept. With one, a sweep may have run.
        if seen.floor.is_some() && !point::kept(bucket).await?.iter().any(|name| name.is_ancestor_of(&image)) {
            return Err(outdated("the owner has retired this cluster's restore point"));
        }
        let manifests = image.remote_pointers().map(|(partition, pointer)| (partition, pointer.manifest)).collect();
        verify_manifests(bucket.clone(), manifests).await?;
        probe::read_write(bucket).await?;
        owner::take_over(bucket, &seen, &claimant.cluster_id.to_string()).await?;
    } else if is_damaged {
        owner::write(bucket, &seen.successor()).await?;
    }
    tiering.command(TieringCommand::Claim { id: seen.bucket_id, takes_over: true }).await?;
    check(tiering).await;
    Ok(())
}

async fn verify_manifests(bucket: Bucket, manifests: Vec<(TopicIdPartition, ObjectId)>) -> Result<(), TieringError> {
    let reads = stream::iter(manifests).map(move |(partition, id)| {
        let bucket = bucket.clone();
        async move { Manifest::read(&bucket, partition, id).await.map(drop) }
    });
    let all = reads.buffer_unordered(MANIFEST_READS).try_collect::<()>().boxed();
    all.await.map_err(|error| match error {
        RemoteError::Missing { .. } | RemoteError::Damaged { .. } => outdated(&error.to_string()),
        error => error.into(),
    })
}

fn outdated(reason: &str) -> TieringError {
    TieringError::Refused(format!("cannot take over, because {reason}: restore again from a newer point"))
}

/// Ends the claim. It works without the bucket, whose objects and owner stay as they are.
pub(crate) async fn release(tiering: &Tiering) -> Result<(), TieringError> {
    tiering.command(TieringCommand::Release).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_remote::testing::FaultyBucket;

    #[test]
    fn only_the_owner_of_the_claimed_bucket_may_write() {
        let cluster_id = ClusterId::NONE;
        let own = Owner::first(&FaultyBucket::new(0).bucket(), &cluster_id.to_string());
        let successor = Owner { cluster_id: "other".to_owned(), ..own.clone() };
        let elsewhere = Owner { bucket_id: Uuid::nil(), ..own.clone() };
        let fresh = Claimant { cluster_id, claimed: None, released: None, rehearsal: false };
        let claimed = Claimant { claimed: Some(own.bucket_id), ..fresh };
        use BucketState::{Foreign, ReadOnly, Starting, Writable};
        for (claimant, expected) in [
            (fresh, [Starting, Starting, Foreign, Starting]),
            (claimed, [Foreign, Writable, Foreign, Foreign]),
            (Claimant { rehearsal: true, ..claimed }, [Foreign, ReadOnly, ReadOnly, Foreign]),
            (Claimant { released: Some(own.bucket_id), ..fresh }, [Starting, ReadOnly, ReadOnly, Starting]),
        ] {
            let owners = [None, Some(&own), Some(&successor), Some(&elsewhere)];
            assert_eq!(owners.map(|owner| claimant.access(owner).state), expected);
        }
    }

    #[tokio::test]
    async fn a_wiped_cluster_does_not_claim_its_old_data() {
        let bucket = FaultyBucket::new(0).bucket();
        let id = own_if_empty(&bucket, ClusterId::NONE, None).await.unwrap().unwrap();
        let written = owner::read(&bucket).await.unwrap();
        assert_eq!(own_if_empty(&bucket, ClusterId::NONE, written.clone()).await, Ok(Some(id)));
        bucket.create("points/any", "content".into()).await.unwrap();
        assert_eq!(own_if_empty(&bucket, ClusterId::NONE, written).await, Ok(None));
    }
}
