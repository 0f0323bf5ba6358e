//! Finds a broker's partitions without reading every partition of the cluster.
//!
//! A large topic has a sorted list of (broker, partition), 8 bytes per replica. It is built on
//! first use, so only a controller pays for it. Images share it until the topic's replicas change.

use super::{PartitionRegistration, TopicImage, TopicsImage};
use crate::ids::{NodeId, TopicId};
use rpds::RedBlackTreeMapSync;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A topic with fewer partitions is scanned.
const INDEXED_FROM: usize = 16;

type SortedReplicas = Box<[(NodeId, i32)]>;

/// The sorted replicas of each large topic. As a cache, it takes no part in comparisons.
#[derive(Clone, Default)]
pub(super) struct ReplicaIndex(RedBlackTreeMapSync<TopicId, Arc<OnceLock<SortedReplicas>>>);

impl ReplicaIndex {
    pub(super) fn reset(&mut self, topic: &TopicImage) {
        if topic.partitions.len() >= INDEXED_FROM {
            self.0.insert_mut(topic.id, Arc::default());
        }
    }

    pub(super) fn remove(&mut self, topic: TopicId) {
        self.0.remove_mut(&topic);
    }

    fn numbers(&self, topic: &TopicImage, brokers: &[NodeId]) -> Vec<i32> {
        let Some(cell) = self.0.get(&topic.id) else {
            let hosted = topic.iter().filter(|(_, p)| p.replicas.iter().any(|replica| brokers.contains(replica)));
            return hosted.map(|(number, _)| number).collect();
        };
        let sorted = cell.get_or_init(|| {
            let replicas = topic.iter().flat_map(|(number, p)| p.replicas.iter().map(move |id| (*id, number)));
            let mut replicas: SortedReplicas = replicas.collect();
            replicas.sort_unstable();
            replicas
        });
        let mut numbers = Vec::new();
        for broker in brokers {
            let rest = &sorted[sorted.partition_point(|(id, _)| id < broker)..];
            numbers.extend(rest.iter().take_while(|(id, _)| id == broker).map(|(_, number)| *number));
        }
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }
}

impl PartialEq for ReplicaIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for ReplicaIndex {}

impl fmt::Debug for ReplicaIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaIndex").finish_non_exhaustive()
    }
}

impl TopicsImage {
    /// Every partition with a replica on one of `brokers`, ordered by topic id and number.
    pub(crate) fn hosted_by(&self, brokers: &[NodeId]) -> Vec<(&TopicImage, i32, &PartitionRegistration)> {
        let mut hosted = Vec::new();
        for topic in self.iter().map(Arc::as_ref) {
            for number in self.replica_index.numbers(topic, brokers) {
                hosted.extend(topic.partition(number).map(|partition| (topic, number, partition.as_ref())));
            }
        }
        hosted
    }
}
