//! Restore points: the metadata and the groups' progress at one moment, as one encrypted object.
//!
//! # Invariants
//!
//! 1. **Names sort by era and metadata offset, whatever the clocks say.** A point that a deposed
//!    controller publishes late therefore sorts before those that name newer uploads.
//! 2. **A new history starts a new era**, a counter in the name. Metadata offsets can repeat after
//!    another cluster's takeover of the bucket, or a rollback.
//! 3. **A point below the owner's floor is never chosen**, because its objects may be deleted. The
//!    floor is the oldest point that is kept (`owner.rs`).
//! 4. **A point's own image, without its later schemas, decides what the sweep deletes.** The next
//!    point in the order of names can have an older pointer of `_schemas` than those.

mod format;
#[cfg(test)]
mod tests;

pub use format::PointKeys;

use crate::owner::{self, Owner};
use crate::{Bucket, RemoteError, keys};
use bytes::Bytes;
use rookery_raft::history::{Ancestry, Stamp};
use rookery_raft::ids::{ClusterId, MetadataOffset, TermId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::RemotePointer;
use rookery_storage::blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use uuid::Uuid;

/// A point's name, `ERA-OFFSET-TIME-CLUSTER-TERM`. The text sorts like the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PointName {
    pub era: u32,
    /// With `term_id`, the image's *stamp*, which identifies its last controller decision.
    pub offset: MetadataOffset,
    pub time_ms: i64,
    pub cluster_id: ClusterId,
    pub term_id: TermId,
}

impl PointName {
    /// The name of a new point. `image` must include all that was committed when `newest` was
    /// listed. `None` if it has no stamp.
    pub fn next(newest: Option<&Self>, image: &MetadataImage, now_ms: i64) -> Option<Self> {
        let Stamp { term_id, offset } = image.cluster.history().stamp()?;
        let first = Self { era: 0, offset, time_ms: now_ms.max(0), cluster_id: image.cluster.cluster_id()?, term_id };
        Some(newest.map_or(first, |newest| first.after(newest, newest.is_in_history_of(image))))
    }

    fn after(mut self, newest: &Self, is_same_history: bool) -> Self {
        self.era = newest.era.saturating_add(u32::from(!is_same_history));
        // With equal metadata, only the time shows which point has the later group offsets.
        if is_same_history && self.offset == newest.offset {
            self.time_ms = self.time_ms.max(newest.time_ms.saturating_add(1));
        }
        self
    }

    pub fn stamp(&self) -> Stamp {
        Stamp { term_id: self.term_id, offset: self.offset }
    }

    pub fn key(&self) -> String {
        format!("{}/{self}", keys::POINTS)
    }

    /// Whether `image` descends from the point's image, also through a restore.
    pub fn is_ancestor_of(&self, image: &MetadataImage) -> bool {
        image.cluster.history().ancestry(self.stamp()) == Ancestry::Contained
    }

    /// Whether it is an ancestor that the cluster of `image` has published.
    pub fn is_in_history_of(&self, image: &MetadataImage) -> bool {
        image.cluster.cluster_id() == Some(self.cluster_id) && self.is_ancestor_of(image)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let name = Self {
            era: parts.next()?.parse().ok()?,
            offset: MetadataOffset(parts.next()?.parse().ok()?),
            time_ms: parts.next()?.parse().ok()?,
            cluster_id: ClusterId(Uuid::try_parse(parts.next()?).ok()?),
            term_id: TermId(u64::from_str_radix(parts.next()?, 16).ok()?),
        };
        (name.to_string() == text).then_some(name)
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { era, offset, time_ms, cluster_id, term_id } = self;
        write!(f, "{era:06}-{:019}-{time_ms:013}-{}-{:016x}", offset.0, cluster_id.0.simple(), term_id.0)
    }
}

impl FromStr for PointName {
    type Err = RemoteError;

    fn from_str(text: &str) -> Result<Self, RemoteError> {
        Self::parse(text).ok_or_else(|| RemoteError::Refused(format!("{text:?} is not the name of a restore point")))
    }
}

impl TryFrom<String> for PointName {
    type Error = RemoteError;

    fn try_from(text: String) -> Result<Self, RemoteError> {
        text.parse()
    }
}

impl From<PointName> for String {
    fn from(name: PointName) -> Self {
        name.to_string()
    }
}

#[derive(Clone)]
pub struct RestorePoint {
    /// When the image was taken, in milliseconds since 1970.
    pub time_ms: i64,
    pub image: Arc<MetadataImage>,
    /// By partition of `__consumer_offsets`.
    pub groups: BTreeMap<i32, SavedGroups>,
    /// The partitions whose uploads did not finish in time.
    pub incomplete: BTreeSet<TopicIdPartition>,
    /// A later pointer of `_schemas`, if the image's own may lack the schema of a record in the
    /// image. From `metadata.version` 9. [`read`] moves it into the image.
    pub later_schemas: Option<RemotePointer>,
}

/// Omits the image, which has credentials.
impl fmt::Debug for RestorePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestorePoint").field("time_ms", &self.time_ms).finish_non_exhaustive()
    }
}

/// The state of one partition of `__consumer_offsets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedGroups {
    /// Its coordinator was unavailable. The state is that of an earlier point, or else empty.
    pub is_stale: bool,
    pub offsets: u64,
    pub queue_partitions: u64,
    /// In the group coordinator's format.
    pub pages: Vec<Bytes>,
}

/// All points in ascending order, including retired ones.
pub async fn list(bucket: &Bucket) -> Result<Vec<PointName>, RemoteError> {
    let objects = bucket.list(keys::POINTS).await?;
    let mut names: Vec<_> = objects.iter().filter_map(|object| PointName::parse(object.name())).collect();
    names.sort_unstable();
    Ok(names)
}

/// The points that can be restored, in ascending order.
pub async fn kept(bucket: &Bucket) -> Result<Vec<PointName>, RemoteError> {
    let mut names = list(bucket).await?;
    match owner::read(bucket).await {
        Ok(owner) => names.retain(|name| owner.as_ref().is_none_or(|owner| is_kept(owner, name))),
        // It may record a takeover, so the points of every cluster count.
        Err(RemoteError::Damaged { .. }) => {
            let floor = owner::last_intact(bucket).await?.and_then(|owner| owner.floor);
            names.retain(|name| floor <= Some(*name));
        }
        Err(error) => return Err(error),
    }
    Ok(names)
}

/// False if the floor has retired it, or a former owner published it after the takeover.
pub fn is_kept(owner: &Owner, name: &PointName) -> bool {
    owner.floor <= Some(*name) && (Some(*name) <= owner.inherited || name.cluster_id.to_string() == owner.cluster_id)
}

/// The newest kept point at or before `at_ms`.
pub async fn choose(bucket: &Bucket, at_ms: Option<i64>) -> Result<Option<PointName>, RemoteError> {
    Ok(kept(bucket).await?.into_iter().rfind(|name| at_ms.is_none_or(|at_ms| name.time_ms <= at_ms)))
}

/// Reads a point as a restore needs it: with its later schemas in the image.
pub async fn read(bucket: &Bucket, keys: &PointKeys, name: &PointName) -> Result<RestorePoint, RemoteError> {
    let mut point = read_as_written(bucket, keys, name).await?;
    if let Some(pointer) = point.later_schemas.take()
        && let Some(id) = point.image.schema_registry().map(|claim| claim.partition())
    {
        Arc::make_mut(&mut point.image).replace_remote_pointer(id, pointer);
    }
    Ok(point)
}

/// Reads a point with the image's own pointers. See invariant 4.
pub async fn read_as_written(bucket: &Bucket, keys: &PointKeys, name: &PointName) -> Result<RestorePoint, RemoteError> {
    let object = bucket.get(&name.key(), format::BYTES_MAX).await?;
    let keys = keys.clone();
    let name = *name;
    blocking(move || format::open(&keys, &name, object.into())).await.ok_or_else(stopping)?
}

pub async fn write(
    bucket: &Bucket,
    keys: &PointKeys,
    name: &PointName,
    point: RestorePoint,
) -> Result<(), RemoteError> {
    let keys = keys.clone();
    let name = *name;
    let sealed = blocking(move || format::seal(&keys, &name, &point)).await.ok_or_else(stopping)?;
    let object = sealed.map_err(|error| RemoteError::Refused(format!("cannot encode the restore point: {error}")))?;
    bucket.put(&name.key(), vec![object.into()]).await
}

fn stopping() -> RemoteError {
    RemoteError::Unavailable("the node is stopping".to_owned())
}
