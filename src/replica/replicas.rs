//! What both ends of a replication stream need from their broker: its partitions, and its limits
//! on replication rate and memory.
//!
//! # Invariants
//!
//! 1. A replica in the ISR is never throttled, because producers wait for it.
//! 2. A copy that the cluster has started by itself, for the balancer or a *capped* topic (one with
//!    fewer replicas than it should have, because brokers were too few), takes at most
//!    `balancer.bytes.per.second` on top of the new records. So it ends at any produce rate.

use super::follower::throttle::Throttle;
use super::partition::Partition;
use super::table::PartitionTable;
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_raft::controller::balancer_control::running_move;
use rookery_raft::controller::capped_topics::is_capped;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS, is_listed_replica};
use rookery_raft::record::StateTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// An upper estimate of the time for one fetch and its write.
const FETCH_TIME: Duration = Duration::from_millis(20);

/// A replication stream's access to this broker's replicas and limits.
pub trait Replicas: Send + Sync {
    /// The replica of a partition, if this broker has one.
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>>;
    /// Accounts for bytes copied from a leader. Returns how long a throttle pauses the partition.
    fn pause_after_copying(&self, _id: TopicIdPartition, _bytes: usize, _now: Duration) -> Duration {
        Duration::ZERO
    }
    /// The memory limit of each replication response to or from this broker; never 0. The first
    /// batch may exceed it.
    fn response_bytes_max(&self) -> usize {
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
    /// For the replicas that the balancer, or the growth of a capped topic, adds to this broker.
    balancer_throttle: Throttle,
    /// The lowest lag that each new replica of a capped topic has had.
    lowest_lags: Mutex<BTreeMap<TopicIdPartition, i64>>,
}

impl LocalReplicas {
    pub fn new(
        node: NodeId,
        table: Arc<PartitionTable>,
        broker_configs: Arc<BrokerConfigs>,
        memory_bytes: usize,
    ) -> Self {
        Self {
            node,
            table,
            broker_configs,
            memory_bytes,
            throttle: Throttle::default(),
            balancer_throttle: Throttle::with_credit(FETCH_TIME),
            lowest_lags: Mutex::default(),
        }
    }

    /// Reads the throttles' rates after a config change.
    pub fn refresh_throttle(&self, image: &MetadataImage) {
        let rate = self.broker_configs.number(image, FOLLOWER_THROTTLED_RATE);
        self.throttle.set_rate(u64::try_from(rate).unwrap_or_default());
        self.balancer_throttle.set_rate(self.configured_balancer_rate(image));
        self.lowest_lags.lock().retain(|id, _| self.is_growth_copy(image, *id));
    }

    pub fn set_balancer_rate(&self, bytes_per_second: Option<u64>) {
        let rate = bytes_per_second.unwrap_or_else(|| self.configured_balancer_rate(&self.table.image.load()));
        self.balancer_throttle.adjust_rate(rate);
    }

    fn configured_balancer_rate(&self, image: &MetadataImage) -> u64 {
        u64::try_from(self.broker_configs.number(image, "balancer.bytes.per.second")).unwrap_or_default()
    }

    fn is_balancer_copy(&self, id: TopicIdPartition) -> bool {
        let image = self.table.image.load();
        !image.configs.table(StateTable::AutomaticMoves).is_empty()
            && self.is_being_added(&image, id)
            && running_move(&image, id).is_some()
            && !mutation!(UnthrottledMove)
    }

    fn is_growth_copy(&self, image: &MetadataImage, id: TopicIdPartition) -> bool {
        self.is_being_added(image, id) && is_capped(image, id.topic_id)
    }

    fn is_being_added(&self, image: &MetadataImage, id: TopicIdPartition) -> bool {
        image.partition(id).is_some_and(|p| p.adding.contains(&self.node) && !p.isr.contains(&self.node))
    }

    /// Whether the replica is closer to its leader than ever. Other responses only make up for new
    /// records, whose rate the balancer does not add for a growing topic.
    fn has_gained(&self, id: TopicIdPartition) -> bool {
        let lag = self.table.get(id).map_or(0, |partition| partition.lag());
        let mut lowest_lags = self.lowest_lags.lock();
        let lowest = lowest_lags.remove(&id).unwrap_or(i64::MAX);
        if lag > 0 {
            lowest_lags.insert(id, lowest.min(lag));
        }
        lag < lowest
    }

    /// Whether the replica is throttled. The topic's list is parsed only for a replica that is
    /// catching up, and never while metadata is applied.
    fn is_throttled(&self, id: TopicIdPartition) -> bool {
        let image = self.table.image.load();
        let (Some(topic), Some(partition)) = (image.topics.by_id(id.topic_id), image.partition(id)) else {
            return false;
        };
        if !partition.replicas.contains(&self.node) || partition.isr.contains(&self.node) {
            return false;
        }
        let list = image.configs.topic(&topic.name, FOLLOWER_THROTTLED_REPLICAS);
        list.is_some_and(|list| is_listed_replica(list, id.partition, self.node))
    }
}

impl Replicas for LocalReplicas {
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        self.table.get(id)
    }

    fn pause_after_copying(&self, id: TopicIdPartition, bytes: usize, now: Duration) -> Duration {
        if bytes > 0 && self.is_balancer_copy(id) {
            return self.balancer_throttle.pause_after(bytes, now);
        }
        if self.throttle.is_on() && self.is_throttled(id) {
            return self.throttle.pause_after(bytes, now);
        }
        if bytes > 0 && self.is_growth_copy(&self.table.image.load(), id) && self.has_gained(id) {
            return self.balancer_throttle.pause_after(bytes, now);
        }
        Duration::ZERO
    }

    /// One response per other broker is in flight in each direction. Each gets an equal share, so
    /// none waits for memory.
    fn response_bytes_max(&self) -> usize {
        let others = self.table.image.load().cluster.len().saturating_sub(1).max(1);
        (self.memory_bytes / (2 * others)).max(1)
    }
}
