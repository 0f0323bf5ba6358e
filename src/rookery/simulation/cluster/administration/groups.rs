//! A group whose member runs now and then. In between, its offsets are reset or deleted, or the
//! whole group is deleted.
//!
//! Each operation is retried until it succeeds, so OffsetFetch has only one right result.
//!
//! A second group commits offsets of the topic that is recreated.

use super::consumer::{Consumer, Library};
use super::{Client, REQUEST_TIMEOUT_MS, SCRATCH, Stage, TOPIC, Violation};
use crate::simulation::cluster::transactions::consumer::{Member, to_group};
use crate::simulation::cluster::workload::client::Stop;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::leave_group::MemberIdentity;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use rookery_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use rookery_protocol::messages::{
    DeleteGroupsRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
};
use std::collections::BTreeMap;

const GROUP: &str = "job";
const SCRATCH_GROUP: &str = "scratch-job";
const PARTITIONS: [i32; 2] = [0, 1];

struct GroupAdmin {
    client: Client,
    /// The committed offsets of [`TOPIC`], by partition.
    offsets: BTreeMap<i32, i64>,
}

/// Changes the group at random until the faults end, and checks its offsets after each change.
pub(super) async fn administer(client: Client) -> Result<(), Violation> {
    match (GroupAdmin { client, offsets: BTreeMap::new() }).run().await {
        Ok(()) => Ok(()),
        Err(Stop::Violation(violation)) => Err(violation),
        Err(Stop::Restart) => Err(Violation::new("stuck_client", "an empty group refuses a request".to_owned())),
    }
}

/// Stores the topic id with each offset, to see that the topic's successor does not inherit it.
pub(super) async fn follow_recreated_topic(client: Client) -> Result<(), Violation> {
    while client.stage() == Stage::Faults {
        client.sleep(100..400).await;
        client.refresh_metadata();
        let Some(id) = client.metadata().topics.id_of(SCRATCH) else { continue };
        let topic = OffsetFetchRequestTopics { topic_id: id.0, partition_indexes: vec![0], ..Default::default() };
        let group =
            OffsetFetchRequestGroup { group_id: SCRATCH_GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
        let fetch = to_group(SCRATCH_GROUP, 10, OffsetFetchRequest { groups: vec![group], ..Default::default() });
        let Some(response) = client.attempt(&fetch, REQUEST_TIMEOUT_MS).await else { continue };
        let topics = response.groups.iter().filter(|group| group.error_code == 0).flat_map(|group| &group.topics);
        let Some(fetched) = topics.flat_map(|topic| &topic.partitions).find(|p| p.error_code == 0) else { continue };
        let metadata = Some(id.to_string().into());
        if fetched.committed_offset < 0 {
            let partitions = vec![OffsetCommitRequestPartition { committed_metadata: metadata, ..Default::default() }];
            let topics = vec![OffsetCommitRequestTopic { topic_id: id.0, partitions, ..Default::default() }];
            let commit = OffsetCommitRequest { group_id: SCRATCH_GROUP.into(), topics, ..Default::default() };
            client.attempt(&to_group(SCRATCH_GROUP, 10, commit), REQUEST_TIMEOUT_MS).await;
        } else if fetched.metadata == metadata {
            client.count("offsets_of_recreated_topic");
        } else {
            return Err(Violation::new("deleted_topic", format!("topic {id} has inherited {fetched:?}")));
        }
    }
    Ok(())
}

/// Turns the error `absent` into success, because a retry finds nothing left to remove.
fn ignoring(absent: ErrorCode, code: i16) -> i16 {
    if code == absent.code() { 0 } else { code }
}

impl GroupAdmin {
    async fn run(&mut self) -> Result<(), Stop> {
        while self.client.stage() == Stage::Faults {
            let partition = self.client.choose(&PARTITIONS);
            match self.client.random(0..6) {
                0 => self.delete_group().await?,
                1 => self.delete_offset(partition).await?,
                2 | 3 => {
                    // Anywhere: inside a batch or a transaction, or out of range.
                    let around = self.offsets.get(&partition).map_or(0, |offset| *offset as u64);
                    let offset = self.client.random(around / 2..around + 30) as i64;
                    self.commit(None, partition, offset).await?;
                    self.client.count("reset_groups");
                }
                _ => self.run_member().await?,
            }
            self.client.sleep(1..500).await;
            self.check_offsets().await?;
        }
        Ok(())
    }

    async fn delete_group(&mut self) -> Result<(), Stop> {
        let call = to_group(GROUP, 2, DeleteGroupsRequest { groups_names: vec![GROUP.into()] });
        self.client
            .call(&call, |response| ignoring(ErrorCode::GroupIdNotFound, response.results[0].error_code))
            .await?;
        self.client.count("deleted_groups");
        self.offsets.clear();
        Ok(())
    }

    async fn delete_offset(&mut self, partition_index: i32) -> Result<(), Stop> {
        let partitions = vec![OffsetDeleteRequestPartition { partition_index }];
        let topics = vec![OffsetDeleteRequestTopic { name: TOPIC.into(), partitions }];
        let call = to_group(GROUP, 0, OffsetDeleteRequest { group_id: GROUP.into(), topics });
        let deleted = self.client.call(&call, |response| match response.error_code {
            0 => response.topics[0].partitions[0].error_code,
            error => ignoring(ErrorCode::GroupIdNotFound, error),
        });
        deleted.await?;
        self.client.count("deleted_offsets");
        self.offsets.remove(&partition_index);
        Ok(())
    }

    async fn commit(&mut self, member: Option<&Member>, partition_index: i32, offset: i64) -> Result<(), Stop> {
        let partitions =
            vec![OffsetCommitRequestPartition { partition_index, committed_offset: offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: member.map_or(-1, |member| member.generation),
            member_id: member.map(|member| member.id.clone()).unwrap_or_default(),
            topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        self.client.call(&to_group(GROUP, 8, request), |response| response.topics[0].partitions[0].error_code).await?;
        self.offsets.insert(partition_index, offset);
        Ok(())
    }

    /// Consumes from the committed offsets for a while, commits, and leaves the group empty.
    async fn run_member(&mut self) -> Result<(), Stop> {
        let consumer = Consumer::new(self.client.sibling("job"), Library::Java, true);
        self.offsets.iter().for_each(|(partition, offset)| consumer.seek((TOPIC, *partition), *offset));
        let end = self.client.now() + self.client.random(100..300);
        consumer.run_until(|| self.client.now() >= end).await?;
        while let Err(stop) = self.commit_as_member(&consumer).await {
            if matches!(stop, Stop::Violation(_)) {
                return Err(stop);
            }
        }
        let members = vec![MemberIdentity { group_instance_id: Some(GROUP.into()), ..Default::default() }];
        let call = to_group(GROUP, 4, LeaveGroupRequest { group_id: GROUP.into(), members, ..Default::default() });
        self.client.call(&call, |response| response.error_code).await.map(drop)
    }

    async fn commit_as_member(&mut self, consumer: &Consumer) -> Result<(), Stop> {
        let member = Member::join(&self.client, GROUP).await?;
        for partition in PARTITIONS {
            self.commit(Some(&member), partition, consumer.position((TOPIC, partition)).unwrap_or(0)).await?;
        }
        Ok(())
    }

    async fn check_offsets(&self) -> Result<(), Stop> {
        let call =
            to_group(GROUP, 7, OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() });
        let response = self.client.call(&call, |response| response.error_code).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let fetched: BTreeMap<i32, i64> = partitions.map(|p| (p.partition_index, p.committed_offset)).collect();
        if fetched == self.offsets {
            return Ok(());
        }
        Err(Violation::new("group_offsets", format!("the group has {fetched:?} instead of {:?}", self.offsets)).into())
    }
}
