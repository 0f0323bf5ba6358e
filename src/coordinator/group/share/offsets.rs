//! Describes, resets and deletes the start offsets of a share group. Each change is one event.

use super::group::{ShareGroup, check_id};
use super::state::records::{HEAD, PAGE, TOPIC};
use crate::group::modern::{GroupError, ModernGroup, fields_key};
use crate::group::summary::PartitionProgress;
use crate::group::types::GroupId;
use crate::group::{GroupCoordinator, GroupShard};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition, AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use rookery_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest};
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition, TopicName};
use std::collections::BTreeMap;

type Out = ShardOutput<GroupShard>;

/// A reset to this offset lets the partition leader's next load decide the start again.
const UNDECIDED: i64 = -1;

/// The progress of a share-partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareOffset {
    /// The first unfinished offset.
    pub start_offset: i64,
    /// The leader epoch of the last load, or 0.
    pub leader_epoch: LeaderEpoch,
    pub(super) end_offset: i64,
    /// The number of unfinished offsets below `end_offset`.
    pub(super) unfinished: i64,
}

impl ShareOffset {
    /// The number of unfinished offsets (KIP-1226).
    pub fn lag(&self, high_watermark: i64) -> i64 {
        self.unfinished + high_watermark.saturating_sub(self.end_offset).max(0)
    }
}

/// Every partition of a group's topics; `None` until its start is decided.
type ShareOffsets = BTreeMap<TopicIdPartition, Option<ShareOffset>>;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// The committed progress. As in Kafka, a missing group or one of another type has none.
    /// Below min ISR, it fails at once if a change of the group's state is in doubt.
    pub async fn share_offsets(&self, group_id: &str) -> Result<ShareOffsets, GroupError> {
        let id = GroupId::from(group_id);
        Ok(self.call(group_id, Access::Read, move |shard, _, out| shard.stable_share_offsets(&id, out)).await?)
    }

    /// The progress of the share groups in those of this broker's `__consumer_offsets` partitions
    /// that respond.
    pub async fn all_share_offsets(&self) -> Vec<(GroupId, ShareOffsets)> {
        let list = |partition| self.runtime.call(partition, Access::Read, |shard, _, _| shard.all_share_offsets());
        let results = join_all(self.runtime.partitions().into_iter().map(list)).await;
        results.into_iter().flatten().flatten().collect()
    }

    /// AlterShareGroupOffsets. Creates the group if it is missing.
    pub async fn alter_share_offsets(
        &self,
        request: AlterShareGroupOffsetsRequest,
    ) -> Result<Vec<AlteredTopic>, GroupError> {
        let id = request.group_id.clone();
        check_id(&id)?;
        let access = Access::Write { bytes: 0 };
        self.call(&id, access, move |shard, now, out| shard.alter_share_offsets(now, &request, out)).await?
    }

    /// DeleteShareGroupOffsets.
    pub async fn delete_share_offsets(
        &self,
        request: DeleteShareGroupOffsetsRequest,
    ) -> Result<Vec<DeletedTopic>, GroupError> {
        let id = request.group_id.clone();
        check_id(&id)?;
        let access = Access::Write { bytes: 0 };
        self.call(&id, access, move |shard, now, out| shard.delete_share_offsets(now, &request, out)).await?
    }
}

impl GroupShard {
    fn all_share_offsets(&self) -> Vec<(GroupId, ShareOffsets)> {
        self.share_groups().map(|group| (group.id.clone(), self.share_offsets(&group.id))).collect()
    }

    pub(super) fn stable_share_offsets(&self, id: &str, out: &mut Out) -> ShareOffsets {
        out.await_commit_of([TOPIC, HEAD, PAGE].map(|record_type| fields_key(record_type, id, &[]).into()));
        self.share_offsets(id)
    }

    pub(super) fn share_offsets(&self, id: &str) -> ShareOffsets {
        let Ok(group) = self.modern::<ShareGroup>(id) else { return ShareOffsets::new() };
        let topics = group.state.topics().filter_map(|topic_id| self.image.topics.by_id(topic_id));
        topics
            .flat_map(|topic| topic.iter().map(|(partition, _)| TopicIdPartition { topic_id: topic.id, partition }))
            .map(|partition| (partition, group.state.offset(partition)))
            .collect()
    }

    /// The progress in the partitions whose start is decided, sorted by topic name.
    pub(in crate::group) fn share_progress(&self, id: &str) -> Vec<(TopicName, Vec<PartitionProgress>)> {
        let mut topics = BTreeMap::<TopicName, Vec<PartitionProgress>>::new();
        for (TopicIdPartition { topic_id, partition }, offset) in self.share_offsets(id) {
            let Some(topic) = self.image.topics.by_id(topic_id) else { continue };
            let progress = offset.map(|at| PartitionProgress {
                partition,
                next: at.end_offset,
                unfinished: at.unfinished,
                is_copied: false,
            });
            topics.entry(topic.name.clone()).or_default().extend(progress);
        }
        topics.into_iter().collect()
    }

    pub(super) fn alter_share_offsets(
        &mut self,
        now: Now,
        request: &AlterShareGroupOffsetsRequest,
        out: &mut Out,
    ) -> Result<Vec<AlteredTopic>, GroupError> {
        let mut resets = BTreeMap::new();
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let topic_id = self.image.topics.id_of(&topic.topic_name).unwrap_or(TopicId::NONE);
            let partitions = topic.partitions.iter().map(|reset| {
                let partition_index = reset.partition_index;
                let partition = TopicIdPartition { topic_id, partition: partition_index };
                let (error, message) = if self.image.topics.partition(partition).is_none() {
                    (ErrorCode::UnknownTopicOrPartition, "The partition does not exist.")
                } else if reset.start_offset < UNDECIDED {
                    (ErrorCode::InvalidRequest, "StartOffset must be at least -1.")
                } else {
                    resets.insert(partition, Some(reset.start_offset).filter(|offset| *offset != UNDECIDED));
                    return AlteredPartition { partition_index, error_code: 0, error_message: None };
                };
                AlteredPartition { partition_index, error_code: error.code(), error_message: Some(message.into()) }
            });
            let partitions = partitions.collect();
            results.push(AlteredTopic { topic_name: topic.topic_name.clone(), topic_id: topic_id.0, partitions });
        }
        let is_missing = !self.groups.contains(&request.group_id);
        let reset = self.with_share_group(now, &request.group_id, !resets.is_empty(), out, |group, cx| {
            group.check_empty()?;
            group.state.reset(cx, &resets)?;
            tracing::info!(group = &*group.id, partitions = resets.len(), "reset share group offsets");
            Ok(())
        });
        match reset {
            // No partition was valid, so no group was created.
            Err(error) if is_missing && error.code == ErrorCode::GroupIdNotFound => Ok(results),
            reset => reset.map(|()| results),
        }
    }

    pub(super) fn delete_share_offsets(
        &mut self,
        now: Now,
        request: &DeleteShareGroupOffsetsRequest,
        out: &mut Out,
    ) -> Result<Vec<DeletedTopic>, GroupError> {
        let create = false;
        self.with_share_group(now, &request.group_id, create, out, |group, cx| {
            group.check_empty()?;
            let results = request.topics.iter().map(|topic| {
                let topic_name = topic.topic_name.clone();
                let message = match cx.image.topics.id_of(&topic_name) {
                    Some(topic_id) if group.state.tracks(topic_id) => {
                        group.state.delete_topic(cx, topic_id);
                        tracing::info!(group = &*group.id, topic = &*topic_name, "deleted share group offsets");
                        return DeletedTopic { topic_name, topic_id: topic_id.0, error_code: 0, error_message: None };
                    }
                    Some(_) => "The group has no offsets for the topic.",
                    None => "The topic does not exist.",
                };
                let error_code = ErrorCode::UnknownTopicOrPartition.code();
                DeletedTopic { topic_name, error_code, error_message: Some(message.into()), ..Default::default() }
            });
            Ok(results.collect())
        })
    }

    /// Deletes the state of deleted topics. It compares with the image, which also finds topics
    /// that were deleted during a failover.
    pub(in crate::group) fn drop_share_state_of_deleted_topics(&mut self, now: Now, out: &mut Out) {
        if self.image.cluster.history().is_recovering() {
            return;
        }
        let mut deleted = Vec::new();
        for group in self.share_groups() {
            deleted.extend(group.state.deleted_topics(&self.image).map(|topic_id| (group.id.clone(), topic_id)));
        }
        for (id, topic_id) in deleted {
            self.with_any_modern(now, &id, out, |group, cx| {
                if let Some(group) = group.downcast_mut::<ShareGroup>() {
                    group.state.delete_topic(cx, topic_id);
                }
            });
            out.allow_split();
            self.report_usage();
        }
    }
}

impl ShareGroup {
    fn check_empty(&self) -> Result<(), GroupError> {
        if self.is_empty() {
            return Ok(());
        }
        Err(GroupError::new(ErrorCode::NonEmptyGroup, "The group has members. Stop its consumers first."))
    }
}
