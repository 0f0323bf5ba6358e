//! ShareGroupHeartbeat: a member joins, changes its subscription, gets its assignment, or leaves.

use super::group::{ShareGroup, restart_session};
use super::members::{ASSIGNED_BYTES, MemberMetadata, assignment};
use super::records::metadata_record_bytes;
use crate::group::modern::{
    GroupContext, GroupError, LEAVE_EPOCH, Partitions, TopicNames, by_topic, fits_in_key, heartbeat_access,
    partition_count,
};
use crate::group::types::{GroupId, MemberId};
use crate::group::{GroupCoordinator, GroupShard};
use crate::{CoordinatorLog, Now, ShardOutput};
use rookery_base::mutation::mutation;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::share_group_heartbeat::{Assignment, TopicPartitions};
use rookery_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use std::sync::Arc;

pub(super) type HeartbeatResult = Result<ShareGroupHeartbeatResponse, GroupError>;

/// A valid heartbeat. `None` means "unchanged since the last one".
pub(super) struct Heartbeat {
    group_id: GroupId,
    member_id: MemberId,
    epoch: i32,
    rack_id: Option<Arc<str>>,
    topics: Option<Arc<TopicNames>>,
    client_id: Arc<str>,
    client_host: Arc<str>,
}

impl Heartbeat {
    pub fn new(
        request: &ShareGroupHeartbeatRequest,
        client_id: Arc<str>,
        client_host: Arc<str>,
    ) -> Result<Self, GroupError> {
        let topics = request.subscribed_topic_names.as_ref();
        let ids = || [&request.group_id, &request.member_id].into_iter().chain(&request.rack_id);
        let violation = if ids().any(|id| id.trim().is_empty()) {
            "GroupId, MemberId and RackId must not be empty."
        } else if !ids().chain(topics.into_iter().flatten()).all(|text| fits_in_key(text)) {
            "An id or a topic name is longer than 32767 bytes."
        } else if request.member_epoch < LEAVE_EPOCH {
            "MemberEpoch must be at least -1."
        } else if request.member_epoch == 0 && topics.is_none_or(Vec::is_empty) {
            "A join must subscribe to at least one topic."
        } else {
            return Ok(Self {
                group_id: request.group_id.as_str().into(),
                member_id: request.member_id.as_str().into(),
                epoch: request.member_epoch,
                rack_id: request.rack_id.as_deref().map(Arc::from),
                topics: topics.map(|names| Arc::new(names.iter().map(|name| name.as_str().into()).collect())),
                client_id,
                client_host,
            });
        };
        Err(GroupError::new(ErrorCode::InvalidRequest, violation))
    }

    fn applied_to(&self, old: Option<&MemberMetadata>) -> MemberMetadata {
        MemberMetadata {
            rack_id: self.rack_id.clone().or_else(|| old?.rack_id.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.as_ref().or(old.map(|old| &old.topics)).cloned().unwrap_or_default(),
        }
    }
}

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// ShareGroupHeartbeat. Returns once the state that it reports is committed.
    pub async fn share_group_heartbeat(
        &self,
        request: &ShareGroupHeartbeatRequest,
        client_id: Arc<str>,
        client_host: Arc<str>,
    ) -> Result<ShareGroupHeartbeatResponse, GroupError> {
        let heartbeat = Heartbeat::new(request, client_id, client_host)?;
        let access = heartbeat_access();
        self.call(&request.group_id, access, move |shard, now, out| shard.share_heartbeat(now, &heartbeat, out)).await?
    }
}

impl GroupShard {
    pub(super) fn share_heartbeat(
        &mut self,
        now: Now,
        heartbeat: &Heartbeat,
        out: &mut ShardOutput<Self>,
    ) -> HeartbeatResult {
        // The delivery state is in the same log, so the member could not consume anyway.
        if out.is_read_only() {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        let is_join = heartbeat.epoch == 0;
        if !is_join {
            self.check_not_moved(&heartbeat.group_id)?;
        }
        self.with_share_group(now, &heartbeat.group_id, is_join, out, |group, cx| group.heartbeat(cx, heartbeat))
    }
}

impl ShareGroup {
    fn heartbeat(&mut self, cx: &mut GroupContext<'_>, heartbeat: &Heartbeat) -> HeartbeatResult {
        let id = &heartbeat.member_id;
        let response = ShareGroupHeartbeatResponse { member_id: Some(SmolStr::new(id)), ..Default::default() };
        let member = self.members.by_id().get(id);
        match member {
            None if heartbeat.epoch == 0 => {}
            None => return Err(ErrorCode::UnknownMemberId.into()),
            Some(_) if heartbeat.epoch == LEAVE_EPOCH => {
                self.remove_member(cx, id);
                return Ok(ShareGroupHeartbeatResponse { member_epoch: LEAVE_EPOCH, ..response });
            }
            Some(member) => member.current.check_epoch(heartbeat.epoch, Some(&Partitions::new()))?,
        }
        let old = member.map(|member| &member.metadata);
        let metadata = heartbeat.applied_to(old);
        if old != Some(&metadata) {
            self.admit(cx, id, old, &metadata)?;
            self.progress.needs_new_epoch |= old.is_none_or(|old| old.topics != metadata.topics);
            self.store_metadata(cx, id, metadata);
        }
        self.advance(cx);
        let is_changed = self.reconcile(cx, id, heartbeat.epoch);
        restart_session(cx, id);

        let current = &self.members.by_id()[id].current;
        // An old epoch means that the last response was lost.
        let is_behind = heartbeat.epoch != current.epoch && !mutation!(SendSharedPartitionsOnlyOnce);
        let assignment = (is_changed || is_behind || heartbeat.topics.is_some()).then(|| {
            let topics = by_topic(current.assigned.keys());
            let topics = topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
            Assignment { topic_partitions: topics.collect() }
        });
        let configured = cx.group_millis("share.heartbeat.interval.ms");
        let heartbeat_interval_ms = self.progress.heartbeat_interval(cx, configured, self.members.by_id().len());
        Ok(ShareGroupHeartbeatResponse { member_epoch: current.epoch, heartbeat_interval_ms, assignment, ..response })
    }

    /// Checks the limits on members, record size and memory.
    fn admit(
        &self,
        cx: &GroupContext<'_>,
        id: &str,
        old: Option<&MemberMetadata>,
        new: &MemberMetadata,
    ) -> Result<(), GroupError> {
        let size_max = cx.broker_number("group.share.max.size");
        if old.is_none() && self.members.by_id().len() as i64 >= size_max {
            let message = format!("The group has reached group.share.max.size ({size_max}).");
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        if metadata_record_bytes(new) > cx.record_bytes_max {
            let message = "The subscription is larger than max.message.bytes of __consumer_offsets.";
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        let added = || new.topics.iter().filter(|topic| !self.members.has_topic(topic));
        let assignments = 2 * ASSIGNED_BYTES * partition_count(cx.image, added());
        // A topic that does not exist yet is tracked when it appears.
        let tracking = added().count() * self.state.topic_bytes();
        let replaced = old.map_or(0, |old| self.members.joined_bytes(id, old));
        cx.admit((self.members.joined_bytes(id, new) + assignments + tracking).saturating_sub(replaced))
    }

    /// Gives a member its target. Returns whether its epoch or its partitions changed.
    fn reconcile(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, request_epoch: i32) -> bool {
        let member = &self.members.by_id()[id];
        if member.current.epoch == self.epoch {
            return false;
        }
        // The target may predate the member's subscription.
        let is_current = self.assignment_epoch == self.epoch;
        let partitions = member.target.iter().copied().filter(|partition| {
            let topic = cx.image.topics.by_id(partition.topic_id);
            is_current || topic.is_some_and(|topic| member.metadata.topics.contains(&topic.name))
        });
        let next = assignment(self.assignment_epoch, request_epoch, partitions);
        let is_changed = next.epoch != member.current.epoch || next.assigned != member.current.assigned;
        if is_changed {
            self.store_current(cx, id, next);
        }
        is_changed
    }
}
