//! The sizes of partitions, from one DescribeLogDirs request to each broker that hosts them.

use crate::Caller;
use crate::blocking::off_runtime;
use crate::memory::Memory;
use futures_util::future::join_all;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::DescribeLogDirsRequest;
use rookery_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsResult};
use rookery_raft::ids::NodeId;
use rookery_raft::image::TopicImage;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The wait for one broker. The other replicas stand in for one that takes longer.
const BROKER_TIMEOUT: Duration = Duration::from_secs(1);
/// The most topics that a request names. For more, the brokers list all their replicas.
const NAMED_TOPICS_MAX: usize = 1000;
/// The memory for one replica, encoded and decoded.
const REPLICA_BYTES: usize = 96;

/// For each partition, the size of its largest replica on a broker that responded.
#[derive(Default)]
pub struct LogSizes {
    topics: HashMap<Arc<str>, Vec<Option<i64>>>,
    /// The unfenced brokers whose request failed.
    unresponsive: BTreeSet<NodeId>,
}

impl LogSizes {
    /// Requests the sizes of `topics`. Checks no ACL, because DescribeLogDirs would need Describe
    /// on the whole cluster. Without free memory, no size is known.
    pub async fn fetch(caller: &Caller, memory: &Memory, topics: &[Arc<TopicImage>]) -> Self {
        let image = caller.image();
        let mut brokers = BTreeSet::<NodeId>::new();
        let mut replicas = 0;
        for partition in topics.iter().flat_map(|topic| topic.partitions.iter()) {
            brokers.extend(partition.replicas.iter().copied());
            replicas += partition.replicas.len();
        }
        brokers.retain(|id| image.cluster.broker(*id).is_some_and(|broker| !broker.fenced));
        let named = (topics.len() <= NAMED_TOPICS_MAX).then(|| topics.iter().map(|topic| all_of(topic)).collect());
        let request = DescribeLogDirsRequest { topics: named };
        if request.topics.is_none() {
            replicas = image.topics.partitions().map(|(_, partition)| partition.replicas.len()).sum();
        }
        let Ok(held) = memory.take(replicas * REPLICA_BYTES) else { return Self::default() };
        let mut sizes = Self {
            unresponsive: BTreeSet::new(),
            topics: topics.iter().map(|topic| (topic.name.clone(), vec![None; topic.partitions.len()])).collect(),
        };
        let node = caller.acting_as_node();
        let calls: Vec<_> =
            brokers.iter().map(|&id| timeout(BROKER_TIMEOUT, node.kafka().log_dirs(id, &request))).collect();
        let mut directories = Vec::new();
        for (response, broker) in join_all(calls).await.into_iter().zip(brokers) {
            if let Ok(Ok(listed)) = response {
                directories.extend(listed);
            } else {
                sizes.unresponsive.insert(broker);
            }
        }
        let fold = move || {
            sizes.add_replicas(directories);
            drop(held);
            sizes
        };
        off_runtime(fold).await.unwrap_or_default()
    }

    fn add_replicas(&mut self, directories: Vec<DescribeLogDirsResult>) {
        for topic in directories.into_iter().flat_map(|directory| directory.topics) {
            let Some(partitions) = self.topics.get_mut(topic.name.as_str()) else { continue };
            for replica in topic.partitions {
                if let Some(size) = partitions.get_mut(replica.partition_index as usize) {
                    *size = (*size).max(Some(replica.partition_size));
                }
            }
        }
    }

    /// A member of one of the topic's ISRs that did not respond.
    pub fn unresponsive_broker(&self, topic: &TopicImage) -> Option<NodeId> {
        self.unresponsive.iter().copied().find(|id| topic.partitions.iter().any(|partition| partition.isr.contains(id)))
    }

    pub fn of_partition(&self, topic: &str, partition: i32) -> Option<i64> {
        *self.topics.get(topic)?.get(partition as usize)?
    }

    pub fn of_topic(&self, topic: &str) -> Option<i64> {
        self.topics.get(topic)?.iter().try_fold(0_i64, |sum, &size| sum.checked_add(size?))
    }
}

fn all_of(topic: &TopicImage) -> DescribableLogDirTopic {
    let partitions = topic.iter().map(|(number, _)| number).collect();
    DescribableLogDirTopic { topic: SmolStr::new(&topic.name), partitions }
}
