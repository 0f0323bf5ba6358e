//! Test helpers that send requests for the consumer group [`GROUP`].

use super::heartbeat::HeartbeatResult;
use super::member::{Partitions, by_topic, of_topic};
use super::request::Heartbeat;
use crate::group::bench;
use crate::group::offset_rules::Committer;
use crate::group::{GroupRequest, JoinGroupRequest, JoinGroupResponse, JoinProtocol};
use bytes::Bytes;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::consumer_group_describe::DescribedGroup;
use rookery_protocol::messages::consumer_group_heartbeat::{Assignment, TopicPartitions};
use rookery_protocol::messages::data::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, assignment, subscription,
};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use std::time::Duration;

pub(super) use crate::group::modern::fixture::{Fixture, GROUP};
pub use rookery_protocol::messages::ConsumerGroupHeartbeatRequest as Request;

pub const REBALANCE_TIMEOUT: Duration = Duration::from_secs(10);

impl Fixture {
    pub fn send(&mut self, request: &Request) -> HeartbeatResult {
        let heartbeat = Heartbeat::new(request, 1, "client".into(), "/host".into())?;
        let result = self.bench.call(move |shard, now, out| shard.consumer_heartbeat(now, heartbeat, out));
        self.bench.check_counts();
        result
    }

    /// Describes the group; `None` unless it is a consumer group.
    pub fn describe(&self) -> Option<DescribedGroup> {
        self.bench.event_loop.shard().describe_consumer_group(GROUP).ok()
    }

    pub fn may_commit(&self, member: &str, epoch: i32, partition: TopicIdPartition) -> Result<(), ErrorCode> {
        let mut commit = bench::commit(GROUP, epoch, member, "", 0);
        commit.topics[0].topic_id = partition.topic_id;
        commit.topics[0].partitions[0].partition = partition.partition;
        self.bench.event_loop.shard().validate_commit(&Committer {
            transactional: false,
            api_version: 9,
            commit: &commit,
        })
    }

    /// Joins with the classic protocol and the topic `a`, and waits for the response.
    pub fn complete_join(&mut self, member: &str) -> JoinGroupResponse {
        let request = self.bench.send(GroupRequest::Join(self.classic_join(member, &["a"], &Partitions::new())));
        self.bench.pass(Duration::from_secs(1));
        self.bench.joined(request)
    }

    fn by_name(&self, partitions: &Partitions) -> impl Iterator<Item = (SmolStr, Vec<i32>)> {
        let name = |id| SmolStr::new(&self.cluster.image.topics.by_id(TopicId(id)).unwrap().name);
        by_topic(partitions).map(move |(id, partitions)| (name(id), partitions))
    }

    pub fn classic_join(&self, member: &str, topics: &[&str], owned: &Partitions) -> JoinGroupRequest {
        let owned = self.by_name(owned).map(|(topic, partitions)| subscription::TopicPartition { topic, partitions });
        let subscription = ConsumerProtocolSubscription {
            topics: topics.iter().map(SmolStr::new).collect(),
            owned_partitions: owned.collect(),
            ..Default::default()
        };
        JoinGroupRequest {
            protocols: vec![JoinProtocol { name: "range".into(), metadata: subscription.to_bytes(1).unwrap() }],
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            ..bench::rejoin(GROUP, member)
        }
    }

    pub fn classic_assignment(&self, partitions: &Partitions, user_data: Option<Bytes>) -> Bytes {
        let topics =
            self.by_name(partitions).map(|(topic, partitions)| assignment::TopicPartition { topic, partitions });
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data }.to_bytes(1).unwrap()
    }
}

pub fn join(member: &str, topics: &[&str]) -> Request {
    Request {
        rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
        subscribed_topic_names: Some(topics.iter().map(SmolStr::new).collect()),
        ..heartbeat(member, 0, Some(&Partitions::new()))
    }
}

pub fn heartbeat(member: &str, epoch: i32, owned: Option<&Partitions>) -> Request {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    Request {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: epoch,
        topic_partitions: owned.map(|owned| by_topic(owned).map(topic).collect()),
        ..Default::default()
    }
}

pub fn partitions_in(assignment: &Assignment) -> Partitions {
    assignment.topic_partitions.iter().flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect()
}
