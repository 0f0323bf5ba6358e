//! What both ends of a replication stream need from their broker: its partitions, and its limits
//! on replication rate and memory.

use super::follower::throttle::Throttle;
use super::partition::Partition;
use super::table::PartitionTable;
use parking_lot::Mutex;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS, is_listed_replica};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Where the replicas of this broker are found.
pub trait Replicas: Send + Sync {
    /// The replica of a partition, if this broker has one.
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>>;
    /// So many bytes of a partition were copied from its leader: for how long it is left alone, because it is throttled.
    fn pause_after_copying(&self, _id: TopicIdPartition, _bytes: usize, _now: Duration) -> Duration {
        Duration::ZERO
    }
    /// Bytes that there is memory for in each answer, to this broker or from it; never 0. One batch goes through however large it is.
    fn answer_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// The [`Replicas`] of a running broker.
pub(super) struct LocalReplicas {
    node: NodeId,
    table: Arc<PartitionTable>,
    broker_configs: Arc<BrokerConfigs>,
    /// Memory for all replication responses, in both directions.
    memory_bytes: usize,
    throttle: Throttle,
    /// The local replicas that their topic lists in `follower.replication.throttled.replicas`.
    listed: Mutex<BTreeSet<TopicIdPartition>>,
}

impl LocalReplicas {
    pub fn new(
        node: NodeId,
        table: Arc<PartitionTable>,
        broker_configs: Arc<BrokerConfigs>,
        memory_bytes: usize,
    ) -> Self {
        Self { node, table, broker_configs, memory_bytes, throttle: Throttle::default(), listed: Mutex::default() }
    }

    /// Reads the throttle's rate and all replica lists after a config change.
    pub fn refresh_throttle(&self, image: &MetadataImage) {
        self.table.load().keys().for_each(|id| self.refresh_listed(image, *id));
        let rate = self.broker_configs.number(image, FOLLOWER_THROTTLED_RATE);
        self.throttle.set_rate(u64::try_from(rate).unwrap_or_default());
    }

    /// Reads the topic's replica list for a replica that was added, changed or removed.
    pub fn refresh_listed(&self, image: &MetadataImage, id: TopicIdPartition) {
        let is_local = image.partition(id).is_some_and(|partition| partition.replicas.contains(&self.node));
        let topic = image.topics.by_id(id.topic_id);
        let list = topic.and_then(|topic| image.configs.topic(&topic.name, FOLLOWER_THROTTLED_REPLICAS));
        if is_local && list.is_some_and(|list| is_listed_replica(list, id.partition, self.node)) {
            self.listed.lock().insert(id);
        } else {
            self.listed.lock().remove(&id);
        }
    }

    /// A replica in the ISR is never throttled, because producers wait for it.
    fn is_throttled(&self, id: TopicIdPartition) -> bool {
        let is_listed = self.listed.lock().contains(&id);
        is_listed && self.table.image.load().partition(id).is_some_and(|partition| !partition.isr.contains(&self.node))
    }
}

impl Replicas for LocalReplicas {
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.table.get(id)
    }

    fn pause_after_copying(&self, id: TopicIdPartition, bytes: usize, now: Duration) -> Duration {
        if !self.throttle.is_on() || !self.is_throttled(id) {
            return Duration::ZERO;
        }
        self.throttle.pause_after(bytes, now)
    }

    /// One response per other broker is in flight in each direction. Each gets an equal share, so
    /// none waits for memory.
    fn answer_bytes_max(&self) -> usize {
        let others = self.table.image.load().cluster.len().saturating_sub(1).max(1);
        (self.memory_bytes / (2 * others)).max(1)
    }
}
