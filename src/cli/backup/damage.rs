//! The partitions of a restore point that lack objects, and what `--allow-damage` keeps of them.
//!
//! A *restore point* is a copy of the cluster's metadata in the tiered storage bucket. It has a
//! *pointer* for each tiered partition, which names the *manifest* that lists the partition's
//! objects.

use crate::confirm::abridged;
use crate::output::progress;
use anyhow::Result;
use futures_util::{StreamExt, stream};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::{ObjectId, RemotePointer};
use rookery_remote::point::{self, PointKeys, PointName};
use rookery_remote::salvage::{Depth, Inspection, inspect};
use rookery_remote::{Bucket, RemoteError};
use serde::Serialize;
use std::ops::Range;

/// The partitions that are checked at once. Each may hold a whole segment in memory.
const PARALLEL_PARTITIONS: usize = 32;

#[derive(Serialize)]
pub struct DamagedPartition {
    topic: String,
    partition: i32,
    /// The first of `causes`.
    cause: String,
    /// One for each object.
    causes: Vec<String>,
    lost_offsets: Vec<Range<i64>>,
    /// Whether `--allow-damage` can skip the lost offsets.
    salvageable: bool,
    #[serde(skip)]
    id: TopicIdPartition,
    /// Names the manifest of the latest check.
    #[serde(skip)]
    pointer: RemotePointer,
    /// `None` without a readable manifest.
    #[serde(skip)]
    remains: Option<Inspection>,
}

impl DamagedPartition {
    pub fn describe(&self) -> String {
        let mut line = format!("{}-{}: {}", self.topic, self.partition, self.cause);
        if self.causes.len() > 1 {
            line += &format!(" (and {} more)", self.causes.len() - 1);
        }
        let lost = abridged(self.lost_offsets.iter().map(|it| format!("{} to {}", it.start, it.end - 1)));
        if !lost.is_empty() {
            line += &format!("; offsets {} are lost", lost.join(", "));
            if !self.salvageable {
                line += " and cannot be skipped, so the partition may serve nothing";
            }
        }
        line
    }

    /// Inspects the partition through `manifest`.
    async fn check(&mut self, check: &DamageCheck<'_>, manifest: ObjectId) -> Result<(), RemoteError> {
        self.pointer.manifest = manifest;
        // One damaged batch stops the download of a compacted partition, which then serves nothing.
        let reads_all = check.allows_damage && check.image.is_compacted(&self.topic);
        let depth = if reads_all { Depth::Records } else { Depth::Sizes };
        match inspect(check.bucket, self.id, self.pointer, depth).await {
            Ok(remains) => {
                self.causes.extend(remains.damage.iter().map(RemoteError::to_string));
                self.lost_offsets = remains.lost.clone();
                self.salvageable = remains.is_salvageable();
                self.remains = Some(remains);
            }
            Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })) => {
                self.causes.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
        self.cause = self.causes.first().cloned().unwrap_or_default();
        Ok(())
    }

    /// Points `image` at a new manifest without the lost offsets, if there can be one.
    ///
    /// Evidence: the folder's list or a checksum shows each loss, and the operator has seen the
    /// offsets and passed `--allow-damage`. The point itself stays restorable.
    pub async fn salvage(&mut self, bucket: &Bucket, image: &mut MetadataImage) -> Result<()> {
        if let Some(remains) = self.remains.take().filter(Inspection::is_salvageable) {
            let pointer = remains.salvage(bucket, image.next_generation(self.id)).await?;
            image.replace_remote_pointer(self.id, pointer);
        }
        Ok(())
    }
}

pub struct DamageCheck<'a> {
    pub bucket: &'a Bucket,
    /// The metadata of the restore point.
    pub image: &'a MetadataImage,
    pub allows_damage: bool,
}

impl DamageCheck<'_> {
    /// Checks every partition against its folder, and returns the damaged ones, sorted by name.
    pub async fn run(&self) -> Result<Vec<DamagedPartition>> {
        let bar = progress(self.image.remote_pointers().count() as u64, "partitions".to_owned());
        let checks = self.image.remote_pointers().map(|(id, pointer)| self.partition(id, *pointer));
        let mut checks = stream::iter(checks).buffer_unordered(PARALLEL_PARTITIONS);
        let mut damaged = Vec::new();
        while let Some(checked) = checks.next().await {
            bar.inc(1);
            damaged.extend(checked?);
        }
        bar.finish_and_clear();
        damaged.sort_by_cached_key(|it: &DamagedPartition| (it.topic.clone(), it.partition));
        Ok(damaged)
    }

    async fn partition(&self, id: TopicIdPartition, pointer: RemotePointer) -> Result<Option<DamagedPartition>> {
        let mut found = DamagedPartition {
            topic: self.image.topics.by_id(id.topic_id).map(|topic| topic.name.to_string()).unwrap_or_default(),
            partition: id.partition,
            cause: String::new(),
            causes: Vec::new(),
            lost_offsets: Vec::from_iter(Some(pointer.log_start..pointer.end).filter(|all| !all.is_empty())),
            salvageable: false,
            id,
            pointer,
            remains: None,
        };
        found.check(self, pointer.manifest).await?;
        Ok((!found.causes.is_empty()).then_some(found))
    }

    /// Replaces lost manifests by those of the `earlier` points, which are ascending. Returns the
    /// oldest point that supplied one.
    ///
    /// Evidence: the image descends from that point, and the topic has been tiered ever since.
    pub async fn use_earlier_manifests(
        &self,
        damaged: &mut [DamagedPartition],
        keys: &PointKeys,
        earlier: &[PointName],
    ) -> Result<Option<PointName>> {
        let mut oldest = None;
        for name in earlier.iter().rev().filter(|name| name.is_ancestor_of(self.image)) {
            let was_tiered = |id| self.image.tiered_since(id).is_some_and(|since| since <= name.offset);
            let unresolved: Vec<_> =
                damaged.iter_mut().filter(|it| it.remains.is_none() && was_tiered(it.id.topic_id)).collect();
            if unresolved.is_empty() {
                break;
            }
            let image = match point::read_as_written(self.bucket, keys, name).await {
                Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. } | RemoteError::WrongKey) => continue,
                read => read?.image,
            };
            for partition in unresolved {
                if let Some(old) = image.remote_pointer(partition.id)
                    && old.manifest != partition.pointer.manifest
                    && old.end <= partition.pointer.end
                {
                    partition.check(self, old.manifest).await?;
                    oldest = partition.salvageable.then_some(*name).or(oldest);
                }
            }
        }
        Ok(oldest)
    }
}
