//! The progress of reassignments: how much of the leader's log each new replica has, from each
//! broker's DescribeLogDirs response.

use crate::kafka::Kafka;
use futures_util::future::join_all;
use rookery_client::reassignment::Moving;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::DescribeLogDirsRequest;
use rookery_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;

/// Bytes of replicas, by broker, topic and partition.
pub(super) struct Sizes(BTreeMap<(NodeId, SmolStr, i32), u64>);

impl Sizes {
    /// Fetches the log sizes of the leaders and the new replicas. The sizes on a broker that does
    /// not respond in time are missing.
    pub(super) async fn of(kafka: &Kafka, moving: &[Moving<'_>]) -> Self {
        let mut by_broker: BTreeMap<NodeId, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for (topic, index, partition) in moving {
            for broker in partition.adding.iter().chain([&partition.leader]) {
                by_broker.entry(*broker).or_default().entry(*topic).or_default().push(*index);
            }
        }
        let responses = by_broker.into_iter().map(|(broker, topics)| async move {
            let topics = topics
                .into_iter()
                .map(|(topic, partitions)| DescribableLogDirTopic { topic: SmolStr::new(topic), partitions });
            let request = DescribeLogDirsRequest { topics: Some(topics.collect()) };
            (broker, kafka.log_dirs(broker, &request).await)
        });
        let mut sizes = BTreeMap::new();
        for (broker, response) in join_all(responses).await {
            for topic in response.into_iter().flatten().flat_map(|directory| directory.topics) {
                for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                    let size = u64::try_from(replica.partition_size).unwrap_or_default();
                    sizes.insert((broker, topic.name.clone(), replica.partition_index), size);
                }
            }
        }
        Self(sizes)
    }

    /// The bytes that a partition's new replicas have copied, and their target: the leader's size
    /// for each of them. `None` if the leader's size is unknown.
    pub(super) fn copied(&self, (topic, index, partition): Moving<'_>) -> Option<(u64, u64)> {
        let size = |broker: NodeId| self.0.get(&(broker, SmolStr::new(topic), index)).copied();
        let leader_size = size(partition.leader)?;
        let copied = partition.adding.iter().map(|broker| match partition.isr.contains(broker) {
            true => leader_size,
            false => size(*broker).unwrap_or_default().min(leader_size),
        });
        Some((copied.sum(), leader_size * partition.adding.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::move_to;
    use super::*;
    use rookery_client::reassignment::moving;
    use rookery_testing::scenario::Scenario;

    #[test]
    fn new_replicas_are_measured_by_their_leader() {
        let mut scenario = Scenario::with_brokers(4);
        scenario.create("t", &[1, 2]);
        move_to(&mut scenario, "t", &[3, 4]);
        let moving = moving(&scenario.image).next().unwrap();
        let copied = |sizes: &[(i32, u64)]| {
            let size = |(broker, size): &(i32, u64)| ((NodeId(*broker), SmolStr::new("t"), 0), *size);
            Sizes(sizes.iter().map(size).collect()).copied(moving)
        };
        assert_eq!(copied(&[(1, 100), (3, 40), (4, 30)]), Some((70, 200)));
        assert_eq!(
            copied(&[(1, 100), (3, 140)]),
            Some((100, 200)),
            "a replica counts at most its leader's size, and 0 if its size is unknown"
        );
        assert_eq!(copied(&[(3, 40), (4, 30)]), None, "the leader's size is unknown");
    }
}
