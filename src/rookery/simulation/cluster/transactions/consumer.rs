//! A `read_committed` consumer of one partition, and its group membership.

use super::client::{Call, Client, Stop, Target};
use super::delivery::Late;
use super::{Stage, TOPIC};
use crate::simulation::cluster::workload::records::{Content, fetched_records};
use bytes::Bytes;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use rookery_protocol::messages::{FetchRequest, JoinGroupRequest, OffsetFetchRequest, SyncGroupRequest};
use rookery_testing::invariants::Value;

/// The only member of a group. It is static, so joining fences its predecessor.
pub(in crate::simulation::cluster) struct Member {
    /// The group id, which is also the instance id.
    pub group: &'static str,
    pub id: SmolStr,
    pub generation: i32,
}

/// A call to the group's coordinator that never arrives late.
pub(in crate::simulation::cluster) fn to_group<R>(group: &'static str, version: i16, request: R) -> Call<R> {
    Call { target: Target::Group(group), version, late: Late::Never, request }
}

impl Member {
    pub async fn join(client: &Client, group: &'static str) -> Result<Self, Stop> {
        let join = JoinGroupRequest {
            group_id: group.into(),
            group_instance_id: Some(group.into()),
            // Longer than the run, so the member needs no heartbeats.
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "simulation".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::new() }],
            ..Default::default()
        };
        let joined = client.call(&to_group(group, 5, join), |response| response.error_code).await?;
        let sync = SyncGroupRequest {
            group_id: group.into(),
            group_instance_id: Some(group.into()),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        client.call(&to_group(group, 3, sync), |response| response.error_code).await?;
        Ok(Self { group, id: joined.member_id, generation: joined.generation_id })
    }
}

/// Fetches once. The size varies, so that responses end inside transactions.
pub(in crate::simulation::cluster) async fn fetch_committed(
    client: &Client,
    partition: i32,
    offset: i64,
) -> Result<PartitionData, Stop> {
    let requested = FetchPartition {
        partition,
        fetch_offset: offset,
        partition_max_bytes: 1 << client.random(6..13),
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: 300,
        min_bytes: 1,
        isolation_level: 1,
        topics: vec![FetchTopic { topic: TOPIC.into(), partitions: vec![requested], ..Default::default() }],
        ..Default::default()
    };
    let call = Call { target: Target::Partition(partition), version: 12, late: Late::Never, request };
    let mut response = client.call(&call, |response| response.responses[0].partitions[0].error_code).await?;
    Ok(response.responses.remove(0).partitions.remove(0))
}

pub(super) struct Consumer<'a> {
    client: &'a Client,
    partition: i32,
    pub position: i64,
}

impl<'a> Consumer<'a> {
    pub fn new(client: &'a Client, partition: i32) -> Self {
        Self { client, partition, position: 0 }
    }

    /// Whether the run has reached `stage`, and no replica holds anything beyond the position.
    pub fn is_done(&self, stage: Stage) -> bool {
        let shared = self.client.shared();
        shared.stage >= stage && self.position >= shared.log_ends[self.partition as usize]
    }

    /// Waits for the group's stable offset, and continues there.
    pub async fn seek_to_committed(&mut self, group: &'static str) -> Result<(), Stop> {
        let topics =
            Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![self.partition] }]);
        let call = to_group(
            group,
            7,
            OffsetFetchRequest { group_id: group.into(), topics, require_stable: true, ..Default::default() },
        );
        let fetched = self.client.call(&call, |response| match response.error_code {
            0 => response.topics[0].partitions[0].error_code,
            error => error,
        });
        self.position = fetched.await?.topics[0].partitions[0].committed_offset.max(0);
        self.client.note(&format!("seeks to {}", self.position));
        Ok(())
    }

    pub async fn poll(&mut self) -> Result<Vec<Value>, Stop> {
        let data = fetch_committed(self.client, self.partition, self.position).await?;
        self.committed_records(data)
    }

    /// Drops aborted batches as Kafka's consumers do, and reports the other records to the history.
    fn committed_records(&mut self, data: PartitionData) -> Result<Vec<Value>, Stop> {
        let mut values = Vec::new();
        for record in fetched_records(data) {
            if let Content::Plain(value) | Content::Transactional(value) = record.content {
                self.client.shared().history.read(value, self.partition, record.offset)?;
                values.push(value);
            }
            self.position = record.offset + 1;
        }
        Ok(values)
    }
}
