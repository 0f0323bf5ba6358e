//! The partition table: this broker's replicas, and the metadata image that they follow.
//!
//! Only the reconciler writes either. Readers take snapshots without a lock. The image is replaced
//! first, so it can name a replica that the table does not hold yet.

use super::partition::{Partition, Role};
use arc_swap::{ArcSwap, Guard};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Partitions = BTreeMap<TopicIdPartition, Arc<Partition>>;

/// The last metadata image that the reconciler applied.
pub(super) type AppliedImage = Arc<ArcSwap<MetadataImage>>;

/// Replica counts by state, for metrics and the admin API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// Replicas here.
    pub replicas: usize,
    /// Of them, led here.
    pub leaders: usize,
    /// Of those, with an ISR smaller than the replicas.
    pub under_replicated: usize,
    /// Of those, with an ISR smaller than min.insync.replicas.
    pub under_min_isr: usize,
    /// Replicas whose store is not available.
    pub offline: usize,
}

pub(super) struct PartitionTable {
    partitions: ArcSwap<Partitions>,
    pub image: AppliedImage,
}

impl PartitionTable {
    pub fn new() -> Self {
        Self { partitions: ArcSwap::default(), image: Arc::new(ArcSwap::new(MetadataImage::empty())) }
    }

    pub fn get(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.load().get(&id).cloned()
    }

    /// A snapshot for brief use.
    pub fn load(&self) -> Guard<Arc<Partitions>> {
        self.partitions.load()
    }

    /// A snapshot that may be held for long, or across an `.await`.
    pub fn load_full(&self) -> Arc<Partitions> {
        self.partitions.load_full()
    }

    pub fn store(&self, partitions: Partitions) {
        self.partitions.store(Arc::new(partitions));
    }

    /// The partitions of a topic that this broker leads, with their leader epochs.
    pub fn led(&self, topic_id: TopicId) -> BTreeMap<i32, LeaderEpoch> {
        let of_topic = |partition| TopicIdPartition { topic_id, partition };
        let table = self.load();
        let led = table.range(of_topic(0)..=of_topic(i32::MAX)).filter_map(|(id, partition)| match partition.role() {
            (Role::Leader, epoch) => Some((id.partition, epoch)),
            _ => None,
        });
        led.collect()
    }

    pub fn counts(&self) -> ReplicaCounts {
        let mut counts = ReplicaCounts::default();
        for partition in self.load().values() {
            counts.replicas += 1;
            counts.offline += usize::from(partition.role().0 == Role::Offline);
            partition.with_leader(|leader| {
                counts.leaders += 1;
                counts.under_replicated += usize::from(leader.is_under_replicated());
                counts.under_min_isr += usize::from(leader.is_under_min_isr());
            });
        }
        counts
    }
}

/// The replicas of a partition other than `leader`, in assignment order.
pub(super) fn followers_of(
    image: &MetadataImage,
    id: TopicIdPartition,
    leader: NodeId,
) -> impl Iterator<Item = NodeId> {
    let replicas = image.partition(id).map(|p| p.replicas.as_slice()).unwrap_or_default();
    replicas.iter().copied().filter(move |node| *node != leader)
}
