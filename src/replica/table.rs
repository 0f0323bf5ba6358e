//! The partition table: this broker's replicas, and the metadata image that they follow.
//!
//! Only the reconciler, which applies the metadata, writes either. Readers take snapshots without a
//! lock. The image is replaced first, so it can name a replica that the table does not hold yet.

use super::activity::{Activity, ReplicaCounts};
use super::partition::{Partition, Role};
use arc_swap::{ArcSwap, Guard};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::tiering::TieringConfig;
use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;
use std::sync::Arc;

pub(super) type Partitions = BTreeMap<TopicIdPartition, Arc<Partition>>;

/// A hash map for the lookups of each batch, which would cost a B-tree several cache misses. Its
/// order is the same in each run of a simulation.
pub(super) type PartitionMap<V> = HashMap<TopicIdPartition, V, foldhash::fast::FixedState>;

/// One version of the table: the partitions in order, and hashed.
#[derive(Default)]
pub(super) struct Snapshot {
    in_order: Partitions,
    by_id: PartitionMap<Arc<Partition>>,
}

impl Snapshot {
    pub fn get(&self, id: &TopicIdPartition) -> Option<&Arc<Partition>> {
        self.by_id.get(id)
    }
}

impl Deref for Snapshot {
    type Target = Partitions;

    fn deref(&self) -> &Partitions {
        &self.in_order
    }
}

/// The last metadata image that the reconciler applied.
pub(super) type AppliedImage = Arc<ArcSwap<MetadataImage>>;

pub(super) struct PartitionTable {
    partitions: ArcSwap<Snapshot>,
    pub image: AppliedImage,
    /// Shared with the partitions, through their context.
    pub activity: Arc<Activity>,
}

impl PartitionTable {
    pub fn new() -> Self {
        Self {
            partitions: ArcSwap::default(),
            activity: Arc::default(),
            image: Arc::new(ArcSwap::new(MetadataImage::empty())),
        }
    }

    pub fn get(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.load().get(&id).cloned()
    }

    /// A snapshot for brief use.
    pub fn load(&self) -> Guard<Arc<Snapshot>> {
        self.partitions.load()
    }

    /// A snapshot that may be held for long, or across an `.await`.
    pub fn load_full(&self) -> Arc<Snapshot> {
        self.partitions.load_full()
    }

    pub fn store(&self, partitions: Partitions) {
        let by_id = partitions.iter().map(|(id, partition)| (*id, partition.clone())).collect();
        self.partitions.store(Arc::new(Snapshot { in_order: partitions, by_id }));
    }

    /// The partitions of a topic that this broker leads, with their leader epochs.
    pub fn led_partitions(&self, topic_id: TopicId) -> BTreeMap<i32, LeaderEpoch> {
        let table = self.load();
        let led = of_topic(&table, topic_id).filter_map(|partition| match partition.role() {
            (Role::Leader, epoch) => Some((partition.id().partition, epoch)),
            _ => None,
        });
        led.collect()
    }

    /// The replicas of tiered topics, in order.
    pub fn tiered(&self, configs: &TopicConfigs) -> Vec<(Arc<Partition>, TieringConfig)> {
        let image = self.image.load_full();
        let table = self.load_full();
        let mut tiered = Vec::new();
        for topic_id in image.tiered_topics() {
            let mut replicas = of_topic(&table, topic_id).peekable();
            if let Some(config) = replicas.peek().and_then(|_| configs.tiering(&image, topic_id)) {
                tiered.extend(replicas.map(|partition| (partition.clone(), config)));
            }
        }
        tiered
    }

    /// The replicas that are not idle.
    pub fn active(&self) -> impl Iterator<Item = Arc<Partition>> + Send {
        let (active, _) = self.activity.snapshot();
        active.into_iter().filter_map(|id| self.get(id))
    }

    pub fn counts(&self) -> ReplicaCounts {
        let (active, idle) = self.activity.snapshot();
        let table = self.load();
        active.iter().filter_map(|id| table.get(id)).map(|partition| partition.counts()).fold(idle, ReplicaCounts::plus)
    }
}

pub(super) fn of_topic(table: &Partitions, topic_id: TopicId) -> impl Iterator<Item = &Arc<Partition>> {
    let id = |partition| TopicIdPartition { topic_id, partition };
    table.range(id(0)..=id(i32::MAX)).map(|(_, partition)| partition)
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
