//! A shard (a partition of `__consumer_offsets`) with cluster metadata, for tests of the group
//! [`GROUP`].

use super::{Partitions, ProtocolConfigs};
use crate::LoopLimits;
use crate::group::GroupConfig;
use crate::group::bench::Bench;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::record::{ConfigResource, ConfigResourceType, MetadataRecord};
use rookery_testing::scenario::Scenario;
use std::sync::Arc;
use std::time::Duration;

pub const GROUP: &str = "g";

pub(in crate::group) struct Fixture {
    pub bench: Bench,
    pub cluster: Scenario,
}

impl Fixture {
    /// With these broker settings, and the topic `a` of 4 partitions.
    pub fn new(settings: &[(&str, &str)]) -> Self {
        let config = GroupConfig { initial_rebalance_delay: Duration::from_millis(300), ..GroupConfig::default() };
        let mut fixture =
            Self { bench: Bench::with(config, LoopLimits::default(), 1), cluster: Scenario::with_brokers(1) };
        fixture.restart_with(settings);
        fixture.grow("a", 4);
        fixture
    }

    pub fn restart_with(&mut self, settings: &[(&str, &str)]) {
        self.bench.protocol_configs = Arc::new(ProtocolConfigs::new(NodeId(1), settings.iter().copied()));
        self.bench.fail_over(false);
    }

    pub fn publish(&mut self, records: &[MetadataRecord]) {
        self.cluster.replay(records);
        self.bench.set_image(&self.cluster.image);
    }

    pub fn configure(&mut self, name: &str, value: &str) {
        let resource = ConfigResource { kind: ConfigResourceType::Group, name: GROUP.into() };
        self.publish(&[MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }]);
    }

    /// Creates or grows a topic.
    pub fn grow(&mut self, name: &str, partitions: usize) {
        if self.cluster.image.topics.by_name(name).is_none() {
            self.cluster.create(name, &[1]);
        }
        let topic = self.cluster.image.topics.by_name(name).unwrap().clone();
        let added = (topic.partitions.len()..partitions).map(|partition| MetadataRecord::Partition {
            topic_id: topic.id,
            partition: partition as i32,
            registration: (**topic.partition(0).unwrap()).clone(),
        });
        self.publish(&added.collect::<Vec<_>>());
    }

    pub fn delete_topic(&mut self, name: &str) {
        let topic_id = self.cluster.image.topics.id_of(name).unwrap();
        self.publish(&[MetadataRecord::RemoveTopic { topic_id }]);
    }

    /// All partitions of those `topics` that exist.
    pub fn partitions(&self, topics: &[&str]) -> Partitions {
        let topics = topics.iter().filter_map(|name| self.cluster.image.topics.by_name(name));
        topics
            .flat_map(|topic| topic.iter().map(|(partition, _)| TopicIdPartition { topic_id: topic.id, partition }))
            .collect()
    }
}
