//! Tests of share groups on one shard (the state machine of a `__consumer_offsets` partition).

mod assignment;
mod formats;
mod member_simulation;
mod membership;
mod state;
mod state_simulation;

pub(crate) use member_simulation::simulate_members;
pub(crate) use state_simulation::simulate_state;

use super::heartbeat::{Heartbeat, HeartbeatResult};
use super::*;
use crate::CoordinatorError;
use crate::group::modern::fixture::{Fixture, GROUP};
use crate::group::modern::{Partitions, of_topic};
use crate::group::{GroupRequest, GroupResponse};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use rookery_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use rookery_protocol::messages::share_group_describe::DescribedGroup;
use rookery_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::record::FeatureLevel;
use rookery_testing::invariants::Violation;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

impl Fixture {
    fn share_heartbeat(&mut self, request: &ShareGroupHeartbeatRequest) -> HeartbeatResult {
        let heartbeat = Heartbeat::new(request, "client".into(), "/host".into())?;
        let result = self.bench.call(move |shard, now, out| shard.share_heartbeat(now, &heartbeat, out));
        self.bench.check_counts();
        result
    }

    fn share_group(&self) -> Option<DescribedGroup> {
        self.bench.event_loop.shard().describe_share_group(GROUP).ok()
    }

    /// A partition of the topic `a`.
    fn state_key(&self, partition: i32) -> SharePartitionKey {
        let topic_id = self.cluster.image.topics.id_of("a").unwrap();
        SharePartitionKey { group_id: GROUP.into(), partition: TopicIdPartition { topic_id, partition } }
    }

    /// A leader's request for a share-partition's state. A new one starts at the offset `initial`.
    fn load_request(&self, partition: i32, initial: i64) -> LoadState {
        let initial = Some(end_at(initial));
        LoadState { key: self.state_key(partition), leader_epoch: LeaderEpoch(3), initial, create_group: true }
    }

    fn try_load(&mut self, load: LoadState) -> Result<LoadedState, ErrorCode> {
        self.bench.call(move |shard, now, out| shard.load_share_state(now, &load, out))
    }

    fn load_state(&mut self, partition: i32, initial: i64) -> LoadedState {
        self.try_load(self.load_request(partition, initial)).unwrap()
    }

    /// Writes to partition 0.
    fn write_state(
        &mut self,
        token: FencingToken,
        sequence: u64,
        end: i64,
        changes: Vec<StateRange>,
    ) -> Result<StateMemory, ErrorCode> {
        let write = WriteState { key: self.state_key(0), token, sequence, end: end_at(end), changes };
        self.bench.call(move |shard, now, out| shard.write_share_state(now, &write, out))
    }

    fn share_offset(&self, partition: i32) -> Option<ShareOffset> {
        self.bench.event_loop.shard().share_offsets(GROUP).remove(&self.state_key(partition).partition)?
    }

    /// The error of the request, or else that of the partition.
    fn reset_offset(&mut self, partition: i32, offset: i64) -> i16 {
        let request = reset_request(partition, offset);
        let result = self.bench.call(move |shard, now, out| shard.alter_share_offsets(now, &request, out));
        result.map_or_else(|error| error.code.code(), |topics| topics[0].partitions[0].error_code)
    }

    fn delete_topic_offsets(&mut self, topic: &str) -> i16 {
        let request = delete_request(topic);
        let result = self.bench.call(move |shard, now, out| shard.delete_share_offsets(now, &request, out));
        result.map_or_else(|error| error.code.code(), |topics| topics[0].error_code)
    }

    fn delete_share_group(&mut self) -> Result<(), CoordinatorError> {
        self.bench.call(|shard, now, out| shard.delete_group(now, &GROUP.into(), out))
    }
}

fn heartbeat(member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest { group_id: GROUP.into(), member_id: member.into(), member_epoch, ..Default::default() }
}

fn subscribe(member: &str, epoch: i32, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    let subscribed_topic_names = Some(topics.iter().map(SmolStr::new).collect());
    ShareGroupHeartbeatRequest { subscribed_topic_names, ..heartbeat(member, epoch) }
}

fn join(member: &str) -> ShareGroupHeartbeatRequest {
    subscribe(member, 0, &["a"])
}

fn assigned(response: &ShareGroupHeartbeatResponse) -> Option<Partitions> {
    let topics = response.assignment.as_ref()?.topic_partitions.iter();
    Some(topics.flat_map(|topic| of_topic(topic.topic_id, &topic.partitions)).collect())
}

fn reset_request(partition_index: i32, start_offset: i64) -> AlterShareGroupOffsetsRequest {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index, start_offset }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "a".into(), partitions }];
    AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }
}

fn delete_request(topic: &str) -> DeleteShareGroupOffsetsRequest {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
    DeleteShareGroupOffsetsRequest { group_id: GROUP.into(), topics }
}

fn end_at(offset: i64) -> StateEnd {
    StateEnd { offset, epoch: Some(LeaderEpoch(2)) }
}

fn finished(offsets: RangeInclusive<i64>) -> StateRange {
    StateRange { first: *offsets.start(), last: *offsets.end(), state: None }
}

fn unfinished(offsets: RangeInclusive<i64>, state: Unfinished) -> StateRange {
    StateRange { state: Some(state), ..finished(offsets) }
}

/// A record in backoff, with a due time of its own.
fn waiting(offset: i64) -> StateRange {
    let due_unix_ms = 1_700_000_000_000 + offset * 7919 % 600_011;
    unfinished(offset..=offset, Unfinished { delivery_count: 1, due_unix_ms, ..Unfinished::default() })
}

fn ensure_equal<T: PartialEq + Debug>(invariant: &'static str, actual: T, expected: T) -> Result<(), Violation> {
    if actual == expected { Ok(()) } else { Err(Violation::new(invariant, format!("{actual:?} is not {expected:?}"))) }
}
