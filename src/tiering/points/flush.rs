//! Before a restore point is published, makes the leaders upload to their high watermarks, and
//! watches the pointers until they have.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.

use crate::rpc::{Flush, FlushTarget};
use crate::service::Tiering;
use futures_util::future::join_all;
use rookery_base::backoff::Backoff;
use rookery_base::mutation::mutation;
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::record::FeatureLevel;
use rookery_raft::tiering::RemotePointer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const POLLS: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
const PARTITIONS_PER_REQUEST: usize = 10_000;

/// Each partition with its target, and the leader epoch in which that was requested.
type PendingTargets = BTreeMap<TopicIdPartition, Option<(LeaderEpoch, FlushTarget)>>;

/// The flush for one restore point (one *round*).
pub(super) struct Flushed {
    /// The image in which the partitions were selected.
    began: Arc<MetadataImage>,
    is_requested: bool,
    /// The partitions whose uploads did not finish in time.
    late: BTreeSet<TopicIdPartition>,
    /// The partitions whose configs delay or stop uploads. The round does not wait for them.
    deferred: PendingTargets,
}

/// Flushes all tiered partitions, and waits at most `wait`. An operator's request overrides
/// `remote.copy.lag.*`.
pub(super) async fn all(tiering: &Arc<Tiering>, wait: Duration, is_requested: bool) -> Flushed {
    let image = tiering.image();
    let mut pending = PendingTargets::new();
    let mut deferred = PendingTargets::new();
    for topic in image.topics.iter().filter(|topic| image.is_tiered(topic.id)) {
        let set = if is_awaited(tiering, &image, topic.id, is_requested) { &mut pending } else { &mut deferred };
        set.extend(partitions_of(topic).map(|id| (id, None)));
    }
    request_targets(tiering, &image, &mut deferred, false).await;
    wait_for_uploads(tiering, &mut pending, Instant::now() + wait, is_requested).await;
    Flushed { began: image, is_requested, late: pending.into_keys().collect(), deferred }
}

impl Flushed {
    /// Takes the point's image, and a later pointer of `_schemas` if the image's own does not reach
    /// the registry's high watermark. The image has records from after the flush, so that is read
    /// after the image. Below `metadata.version` 9, it repeats until an image needs no later one.
    pub async fn image_with_schemas(
        &mut self,
        tiering: &Arc<Tiering>,
        wait: Duration,
    ) -> (Arc<MetadataImage>, Option<RemotePointer>) {
        let deadline = Instant::now() + wait;
        loop {
            let image = tiering.image();
            let schemas = image.schema_registry().map(|claim| claim.partition());
            let schemas = schemas.filter(|id| is_awaited(tiering, &image, id.topic_id, self.is_requested));
            let Some(id) = schemas else { return (image, None) };
            let mut pending = PendingTargets::from([(id, None)]);
            request_targets(tiering, &image, &mut pending, self.is_requested).await;
            drop_covered(&image, &mut pending);
            self.late.remove(&id);
            if pending.is_empty() {
                return (image, None);
            }
            wait_for_uploads(tiering, &mut pending, deadline, self.is_requested).await;
            if !pending.is_empty() {
                self.late.insert(id);
                return (image, None);
            }
            let later = tiering.image();
            if image.features.is_finalized(FeatureLevel::METADATA_9)
                && later.tiered_since(id.topic_id) == image.tiered_since(id.topic_id)
            {
                return (image, later.remote_pointer(id).copied());
            }
        }
    }

    pub fn late_partitions(&self) -> &BTreeSet<TopicIdPartition> {
        &self.late
    }

    /// The partitions of which `image` may lack committed records, including the late ones.
    ///
    /// Evidence: a partition is complete only if its pointer has reached a high watermark that its
    /// leader reported in this round, or if it was created since.
    pub fn incomplete(self, image: &MetadataImage) -> BTreeSet<TopicIdPartition> {
        let mut incomplete = self.late;
        for (id, requested) in self.deferred {
            let end = image.remote_pointer(id).map_or(0, |pointer| pointer.end);
            if image.is_tiered(id.topic_id) && requested.is_none_or(|(_, it)| end.max(it.log_start) < it.end) {
                incomplete.insert(id);
            }
        }
        for topic in self.began.topics.iter() {
            // The topic's tiering was switched on during the round, so it was not flushed.
            if image.tiered_since(topic.id) > self.began.tiered_since(topic.id) {
                incomplete.extend(partitions_of(topic));
            }
        }
        incomplete
    }
}

fn partitions_of(topic: &TopicImage) -> impl Iterator<Item = TopicIdPartition> {
    topic.iter().map(move |(partition, _)| TopicIdPartition { topic_id: topic.id, partition })
}

/// Whether a round waits for the topic's uploads. A copy lag does not apply to a compacted topic.
fn is_awaited(tiering: &Tiering, image: &MetadataImage, id: TopicId, is_requested: bool) -> bool {
    let config = tiering.config.topic_configs.tiering(image, id);
    config.is_some_and(|config| !config.copy_disabled && (is_requested || config.compacted || !config.has_copy_lag()))
}

async fn wait_for_uploads(tiering: &Arc<Tiering>, pending: &mut PendingTargets, deadline: Instant, is_requested: bool) {
    let mut polls = POLLS;
    while !pending.is_empty() && Instant::now() < deadline {
        request_targets(tiering, &tiering.image(), pending, is_requested).await;
        sleep_until(deadline.min(Instant::now() + polls.next_delay())).await;
        drop_covered(&tiering.image(), pending);
    }
}

/// Drops the partitions whose pointers have reached their targets, or that are no longer tiered.
fn drop_covered(image: &MetadataImage, pending: &mut PendingTargets) {
    pending.retain(|id, requested| {
        let is_covered = requested.is_some_and(|(_, target)| target.is_covered_by(image.remote_pointer(*id)));
        !is_covered && image.is_tiered(id.topic_id) && !mutation!(PointBeforeUploads)
    });
}

/// Sends a [`Flush`] for the partitions without a target from their current leader. A new leader's
/// target replaces the old one, which an unclean election may put out of reach.
async fn request_targets(
    tiering: &Arc<Tiering>,
    image: &MetadataImage,
    pending: &mut PendingTargets,
    is_requested: bool,
) {
    let mut by_leader = BTreeMap::<NodeId, Vec<TopicIdPartition>>::new();
    for (&id, requested) in pending.iter() {
        if let Some(partition) = image.partition(id)
            && partition.has_leader()
            && requested.is_none_or(|(epoch, _)| epoch != partition.leader_epoch)
        {
            by_leader.entry(partition.leader).or_default().push(id);
        }
    }
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader {
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
            calls.push(tiering.call(leader, Flush { partitions: chunk.to_vec(), is_requested }));
        }
    }
    for target in join_all(calls).await.into_iter().flatten().flatten() {
        if let Some(requested) = pending.get_mut(&target.partition) {
            *requested = image.partition(target.partition).map(|partition| (partition.leader_epoch, target));
        }
    }
}
