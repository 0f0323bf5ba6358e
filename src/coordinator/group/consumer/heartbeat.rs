//! ConsumerGroupHeartbeat: a member joins, reports what it owns, gets its assignment, or leaves.
//!
//! Member epoch 0 is a join, and a negative one is a leave. During a *hold*, members get empty
//! assignments so that the group can pause or its offsets can move (`control/mod.rs`).

use super::assignor::Assignor;
use super::group::ConsumerGroup;
use super::member::{Assignment, LEAVE_EPOCH, MemberMetadata, Partitions, STATIC_LEAVE_EPOCH, by_topic};
use super::request::Heartbeat;
use crate::group::modern::{GroupContext, GroupError, GroupType, heartbeat_access};
use crate::group::rebalances::Cause;
use crate::group::types::MemberId;
use crate::group::{GroupCoordinator, GroupShard, GroupState};
use crate::{CoordinatorLog, Now, ShardOutput};
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::consumer_group_heartbeat::{self as wire, TopicPartitions};
use rookery_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use rookery_security::acl::Access;
use std::sync::Arc;

pub(super) type HeartbeatResult = Result<ConsumerGroupHeartbeatResponse, GroupError>;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// ConsumerGroupHeartbeat. Returns once the state that it reports is committed.
    pub async fn consumer_group_heartbeat(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        version: i16,
        client_id: Arc<str>,
        client_host: Arc<str>,
        access: Option<Arc<Access>>,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let mut heartbeat = Heartbeat::new(request, version, client_id, client_host)?;
        heartbeat.access = access;
        self.call(&request.group_id, heartbeat_access(), move |shard, now, out| {
            shard.consumer_heartbeat(now, heartbeat, out)
        })
        .await?
    }
}

impl GroupShard {
    pub(super) fn consumer_heartbeat(
        &mut self,
        now: Now,
        mut heartbeat: Heartbeat,
        out: &mut ShardOutput<Self>,
    ) -> HeartbeatResult {
        self.check_enabled(GroupType::Consumer)?;
        if let Some(name) = heartbeat.assignor.as_deref() {
            let setting = self.protocol_configs.broker_text(&self.image, Assignor::SETTING);
            if !Assignor::enabled(setting).iter().any(|assignor| assignor.name() == name) {
                let message = format!("ServerAssignor must be one of: {setting}.");
                return Err(GroupError::new(ErrorCode::UnsupportedAssignor, message));
            }
        }
        if out.is_read_only() {
            let id = &heartbeat.group_id;
            let response =
                self.with_consumer_group(now, id, out, |group, cx| group.read_only_heartbeat(cx, &heartbeat));
            return response.flatten().ok_or_else(|| {
                let message = "The group's partition of __consumer_offsets is below min.insync.replicas.";
                GroupError::new(ErrorCode::CoordinatorLoadInProgress, message)
            });
        }
        if heartbeat.member_id.is_empty() {
            heartbeat.member_id = new_member_id(&mut self.random);
        }
        let id = &heartbeat.group_id;
        if heartbeat.epoch == STATIC_LEAVE_EPOCH && heartbeat.instance_id.is_none() {
            // Kafka always refuses this, but it is how a static member of franz-go 1.22 leaves.
            let member = self
                .modern::<ConsumerGroup>(id)
                .ok()
                .and_then(|group| group.roster.members().get(&heartbeat.member_id));
            if member.is_none_or(|member| member.metadata.instance_id.is_none()) {
                return Err(GroupError::new(ErrorCode::InvalidRequest, "MemberEpoch -2 requires an InstanceId."));
            }
        }
        let handle = |group: &mut ConsumerGroup, cx: &mut GroupContext<'_>| group.heartbeat(cx, &heartbeat);
        if heartbeat.epoch != 0 {
            self.check_not_moved(id)?;
            self.track_consumer_heartbeat(now, id, &heartbeat.member_id);
            let response = self.with_modern(now, id, out, handle)?;
            if heartbeat.epoch < 0 {
                self.track_leave(id, &heartbeat.member_id);
            } else if heartbeat.owned.is_some() && self.end_hold_after(now, id, &heartbeat.member_id, out) {
                // Handled like a retry, the heartbeat gets the new assignment an interval earlier.
                return self.with_modern(now, id, out, handle);
            }
            Ok(response)
        } else if self.groups.get(id).is_some_and(|classic| classic.state != GroupState::Empty) {
            self.upgrade(now, &heartbeat, out)
        } else {
            self.join_modern(now, id, out, ConsumerGroup::new, handle)
        }
    }
}

pub(super) fn new_member_id(random: &mut impl RngExt) -> MemberId {
    uuid::Builder::from_random_bytes(random.random()).into_uuid().to_string().into()
}

pub(super) struct AcceptedHeartbeat {
    /// The member that it updates or replaces; `None` for a new one.
    old: Option<MemberId>,
    metadata: MemberMetadata,
}

impl ConsumerGroup {
    fn heartbeat(&mut self, cx: &mut GroupContext<'_>, heartbeat: &Heartbeat) -> HeartbeatResult {
        if heartbeat.epoch < 0 {
            return self.leave_by_heartbeat(cx, heartbeat);
        }
        let accepted = self.accept(cx, heartbeat)?;
        Ok(self.apply(cx, heartbeat, accepted))
    }

    /// Handles a heartbeat below min ISR: accepts a leave, or repeats the member's own epoch.
    /// `None` if the heartbeat reports a change, because the member would not report it again after
    /// a success.
    fn read_only_heartbeat(
        &mut self,
        cx: &mut GroupContext<'_>,
        heartbeat: &Heartbeat,
    ) -> Option<ConsumerGroupHeartbeatResponse> {
        let id = &heartbeat.member_id;
        let member = self.sender(id, heartbeat.instance_id.as_deref()).ok()?;
        if member.current.epoch == STATIC_LEAVE_EPOCH {
            return None;
        }
        // Clients do not repeat a leave, and a static member's successor would fail without it.
        if heartbeat.epoch == LEAVE_EPOCH || (heartbeat.epoch < 0 && member.metadata.instance_id.is_some()) {
            return self.leave_by_heartbeat(cx, heartbeat).ok();
        }
        let owned = heartbeat.owned.as_ref();
        let is_unchanged = heartbeat.applied_to(&member.metadata) == member.metadata
            && (owned.is_none() || member.current.revoking.is_empty());
        let is_current = heartbeat.epoch > 0 && heartbeat.epoch == member.current.epoch;
        if !(is_current && (is_unchanged || mutation!(DropHeartbeatChange))) {
            return None;
        }
        if owned.is_some_and(|owned| owned.iter().eq(member.current.assigned.keys())) {
            let is_changed = false;
            let delivery = member.delivery.after(heartbeat.epoch, owned, &member.current, is_changed);
            self.roster.set_delivery(id, delivery);
        }
        self.restart_session(cx, id);
        Some(ConsumerGroupHeartbeatResponse {
            member_id: Some(SmolStr::new(&heartbeat.member_id)),
            member_epoch: heartbeat.epoch,
            heartbeat_interval_ms: self.heartbeat_interval(cx),
            ..Default::default()
        })
    }

    /// Makes every check that can refuse a heartbeat.
    pub(super) fn accept(&self, cx: &GroupContext<'_>, heartbeat: &Heartbeat) -> Result<AcceptedHeartbeat, GroupError> {
        let id = &heartbeat.member_id;
        let (old, metadata) = if heartbeat.epoch == 0 {
            // A join has all fields: a restarted static member inherits no subscription.
            (self.predecessor(heartbeat)?, heartbeat.applied_to(&MemberMetadata::default()))
        } else {
            let member = self.sender(id, heartbeat.instance_id.as_deref())?;
            if member.metadata.classic.is_some() {
                return Err(GroupError::new(ErrorCode::UnknownMemberId, "The member uses the classic protocol."));
            }
            // After a lost response, librdkafka repeats its previous epoch without listing
            // partitions. Treat that as an empty list, so that the member is not fenced.
            let claimed = (!member.delivery.knows_epoch).then(Partitions::new);
            member.current.check_epoch(heartbeat.epoch, heartbeat.owned.as_ref().or(claimed.as_ref()))?;
            (Some(id.clone()), heartbeat.applied_to(&member.metadata))
        };
        self.admit(cx, id, old.as_ref(), &metadata)?;
        Ok(AcceptedHeartbeat { old, metadata })
    }

    /// The member whose place a joining one takes: itself, or the last one with its instance id.
    fn predecessor(&self, join: &Heartbeat) -> Result<Option<MemberId>, GroupError> {
        let is_member = self.roster.members().contains_key(&join.member_id);
        let owner = join.instance_id.as_deref().and_then(|instance_id| self.roster.static_member(instance_id));
        let Some(owner_id) = owner.filter(|owner| **owner != join.member_id) else {
            return Ok(is_member.then(|| join.member_id.clone()));
        };
        let owner = self.member(owner_id);
        // The classic protocol has no way to release an instance id.
        if is_member || (owner.current.epoch != STATIC_LEAVE_EPOCH && owner.metadata.classic.is_none()) {
            let message = "Another member has this group.instance.id until it leaves or its session expires.";
            return Err(GroupError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(Some(owner_id.clone()))
    }

    pub(super) fn apply(
        &mut self,
        cx: &mut GroupContext<'_>,
        heartbeat: &Heartbeat,
        accepted: AcceptedHeartbeat,
    ) -> ConsumerGroupHeartbeatResponse {
        let id = &heartbeat.member_id;
        self.update_member(cx, id, accepted.old.as_ref(), accepted.metadata);
        self.use_subscriber_rights(id, heartbeat.access.as_ref());
        self.advance(cx);
        let delivery = self.member(id).delivery;
        let is_join = heartbeat.epoch == 0;
        let owned = heartbeat.owned.as_ref();
        // An assignment stays until the member has received it. Otherwise a report that omits a
        // partition could mean "not yet" as well as "revoked".
        let may_change = is_join
            || (self.roster.observe_acknowledgement(id, cx.now.monotonic, owned)
                && (owned.is_some() || delivery.has_assignment()));
        let is_changed = may_change && self.reconcile(cx, id, heartbeat.epoch, owned);
        if is_join || is_changed {
            self.roster.expect_acknowledgement(id, cx.now.monotonic);
        }
        self.restart_session(cx, id);
        let delivery = delivery.after(heartbeat.epoch, owned, &self.member(id).current, is_join || is_changed);
        self.roster.set_delivery(id, delivery);
        let current = &self.member(id).current;
        let assignment = (is_changed || delivery.must_repeat_assignment() || heartbeat.is_full()).then(|| {
            let topics = by_topic(current.assigned.keys());
            let topics = topics.map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
            wire::Assignment { topic_partitions: topics.collect() }
        });
        ConsumerGroupHeartbeatResponse {
            member_id: Some(SmolStr::new(id)),
            member_epoch: current.epoch,
            heartbeat_interval_ms: self.heartbeat_interval(cx),
            assignment,
            ..Default::default()
        }
    }

    fn heartbeat_interval(&self, cx: &GroupContext<'_>) -> i32 {
        let configured = cx.group_millis("consumer.heartbeat.interval.ms");
        self.progress.heartbeat_interval(cx, configured, self.roster.members().len())
    }

    fn leave_by_heartbeat(&mut self, cx: &mut GroupContext<'_>, heartbeat: &Heartbeat) -> HeartbeatResult {
        let id = &heartbeat.member_id;
        let current = &self.sender(id, heartbeat.instance_id.as_deref())?.current;
        if heartbeat.epoch == LEAVE_EPOCH {
            self.remove_member(cx, id, Cause::Left);
            self.advance(cx);
        } else {
            // Its successor starts at epoch 0, and holds these partitions from then on.
            let assigned = current.assigned.keys().map(|partition| (*partition, 0)).collect();
            self.store_current(cx, id, Assignment { epoch: STATIC_LEAVE_EPOCH, assigned, ..Assignment::default() });
            self.restart_revocation_timer(cx, id);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(SmolStr::new(id)),
            member_epoch: heartbeat.epoch,
            ..Default::default()
        })
    }
}
