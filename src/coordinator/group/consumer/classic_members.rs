//! Members of the classic protocol in a consumer group.
//!
//! JoinGroup reports the subscription and the owned partitions, and takes one reconciliation step.
//! Its generation is the member epoch. SyncGroup returns the assigned partitions, and Heartbeat
//! requests a rejoin whenever another step is possible. No member is the leader.

use super::group::ConsumerGroup;
use super::heartbeat::new_member_id;
use super::member::{ClassicMetadata, ClassicPhase, Member, MemberMetadata, Partitions, by_topic, of_topic};
use super::migration::MigrationPolicy;
use super::records::shared;
use crate::CoordinatorError;
use crate::group::classic::{CONSUMER, keep_first_of_each_name};
use crate::group::modern::{GroupContext, GroupTimer};
use crate::group::types::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, JoinProtocol, MemberId, SyncGroupRequest, SyncGroupResponse,
};
use bytes::{Buf, Bytes};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Message;
use rookery_protocol::messages::data::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, assignment};
use rookery_raft::ids::TopicId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The contents of a classic member's subscription.
pub(super) struct Subscription {
    /// Only the topics and the rack are set.
    pub metadata: MemberMetadata,
    pub owned: Partitions,
}

impl Subscription {
    /// Reads the subscription in a JoinGroup protocol; `None` if it is malformed.
    pub fn parse(image: &MetadataImage, protocol: &JoinProtocol) -> Option<Self> {
        let subscription = ConsumerProtocolSubscription::from_bytes(protocol.metadata.clone()).ok()?;
        let metadata = MemberMetadata {
            topics: Arc::new(subscription.topics.iter().map(shared).collect()),
            rack_id: subscription.rack_id.as_ref().filter(|rack| !rack.is_empty()).map(shared),
            ..MemberMetadata::default()
        };
        let owned = subscription.owned_partitions.iter().map(|topic| (&*topic.topic, &*topic.partitions));
        Some(Self { metadata, owned: with_topic_ids(image, owned) })
    }
}

/// Converts topic names to ids, and omits partitions that do not exist.
pub(super) fn with_topic_ids<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
) -> Partitions {
    let known = topics.filter_map(|(name, partitions)| Some(of_topic(image.topics.id_of(name)?.0, partitions)));
    known.flatten().filter(|partition| image.partition(*partition).is_some()).collect()
}

/// The member's assigned partitions, in the version of its subscription for `protocol`.
pub(super) fn encode_assignment(image: &MetadataImage, member: &Member, protocol: &JoinProtocol) -> Bytes {
    let topics = by_topic(member.current.assigned.keys()).filter_map(|(topic_id, partitions)| {
        let topic = SmolStr::new(&image.topics.by_id(TopicId(topic_id))?.name);
        Some(assignment::TopicPartition { topic, partitions })
    });
    let version = protocol.metadata.clone().try_get_i16().unwrap_or(0);
    ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None }
        .to_bytes(version.clamp(0, *ConsumerProtocolAssignment::VERSIONS.end()))
        .expect("topic names are short")
}

impl ConsumerGroup {
    pub(in crate::group) fn classic_join(
        &mut self,
        cx: &mut GroupContext<'_>,
        join: JoinGroupRequest,
    ) -> JoinGroupResponse {
        let member_id = join.member_id.clone();
        self.try_classic_join(cx, join).unwrap_or_else(|error| JoinGroupResponse::refused(member_id, error))
    }

    fn try_classic_join(
        &mut self,
        cx: &mut GroupContext<'_>,
        mut join: JoinGroupRequest,
    ) -> Result<JoinGroupResponse, CoordinatorError> {
        keep_first_of_each_name(&mut join.protocols);
        let is_allowed = MigrationPolicy::parse(cx.broker_text(MigrationPolicy::SETTING)) != MigrationPolicy::Disabled
            && *join.protocol_type == *CONSUMER
            && self.shared_protocol(&join.protocols).is_some();
        let preferred = join.protocols.first().filter(|_| is_allowed);
        let subscription = preferred.and_then(|protocol| Subscription::parse(cx.image, protocol));
        let subscription = subscription.ok_or(CoordinatorError::InconsistentGroupProtocol)?;
        let protocol_name = preferred.map(|protocol| protocol.name.clone());

        let is_new = join.member_id.is_empty();
        let id = if is_new { new_member_id(cx.random) } else { join.member_id };
        // The member that this join updates or replaces, if there is one.
        let old = match join.group_instance_id.as_deref() {
            None if is_new && join.requires_known_member_id => {
                return Ok(JoinGroupResponse::refused(id, CoordinatorError::MemberIdRequired));
            }
            None => self.roster.members().contains_key(&id).then(|| id.clone()),
            Some(instance_id) if is_new => self.roster.static_member(instance_id).cloned(),
            Some(instance_id) => self.sender(&id, Some(instance_id)).map(|_| Some(id.clone()))?,
        };
        let metadata = MemberMetadata {
            instance_id: join.group_instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms.max(0),
            classic: Some(ClassicMetadata { session_timeout_ms: join.session_timeout_ms, protocols: join.protocols }),
            ..subscription.metadata
        };
        self.admit(cx, &id, old.as_ref(), &metadata).map_err(|error| match error.code {
            ErrorCode::GroupMaxSizeReached => CoordinatorError::GroupMaxSizeReached,
            ErrorCode::CoordinatorLoadInProgress => CoordinatorError::CoordinatorLoadInProgress,
            _ => CoordinatorError::InvalidRequest,
        })?;

        self.update_member(cx, &id, old.as_ref(), metadata);
        self.advance(cx);
        self.reconcile(cx, &id, self.member(&id).current.epoch, Some(&subscription.owned));
        self.restart_session(cx, &id);
        self.expect_classic(cx, &id, ClassicPhase::Sync);
        Ok(JoinGroupResponse {
            error: None,
            generation: self.member(&id).current.epoch,
            protocol_type: Some(join.protocol_type),
            protocol_name,
            leader: Arc::default(),
            skip_assignment: false,
            member_id: id,
            members: Vec::new(),
        })
    }

    /// The first of `protocols` that all classic members offer. A downgrade needs one.
    pub(super) fn shared_protocol<'a>(&self, protocols: &'a [JoinProtocol]) -> Option<&'a Arc<str>> {
        let mut common: BTreeSet<&str> = protocols.iter().map(|protocol| &*protocol.name).collect();
        for classic in self.roster.members().values().filter_map(|member| member.metadata.classic.as_ref()) {
            let offered = classic.protocols.iter().map(|protocol| &*protocol.name);
            common = offered.filter(|name| common.contains(name)).collect();
        }
        protocols.iter().map(|protocol| &protocol.name).find(|name| common.contains(&***name))
    }

    pub(in crate::group) fn classic_sync(
        &mut self,
        cx: &mut GroupContext<'_>,
        sync: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, CoordinatorError> {
        let id = &sync.member_id;
        let member = self.classic_sender(id, sync.group_instance_id.as_deref(), sync.generation)?;
        // If it joined before an upgrade, the group may have chosen any of its protocols.
        let protocol = match &sync.protocol_name {
            Some(name) => member.metadata.protocol(name),
            None => member.metadata.protocols().first(),
        };
        let protocol = protocol.filter(|_| sync.protocol_type.as_deref().is_none_or(|name| name == CONSUMER));
        let protocol = protocol.ok_or(CoordinatorError::InconsistentGroupProtocol)?;
        // A newer target exists, so the member rejoins. If it has partitions to revoke, it must
        // first get the assignment that omits them.
        if member.current.epoch < self.assignment_epoch && member.current.revoking.is_empty() {
            return Err(self.request_rejoin(cx, id));
        }
        let response = SyncGroupResponse {
            protocol_type: Some(CONSUMER.into()),
            protocol_name: Some(protocol.name.clone()),
            assignment: encode_assignment(cx.image, member, protocol),
        };
        if member.classic_phase == ClassicPhase::Sync {
            self.expect_classic(cx, id, ClassicPhase::Heartbeat);
        }
        self.restart_session(cx, id);
        Ok(response)
    }

    pub(super) fn classic_heartbeat(
        &mut self,
        cx: &mut GroupContext<'_>,
        heartbeat: &HeartbeatRequest,
    ) -> Result<(), CoordinatorError> {
        let id = &heartbeat.member_id;
        self.classic_sender(id, heartbeat.group_instance_id.as_deref(), heartbeat.generation)?;
        self.restart_session(cx, id);
        if cx.out.is_read_only() {
            return Ok(());
        }
        self.advance(cx);
        let Member { current, target, classic_phase, .. } = self.member(id);
        // A rejoin may pause all its partitions, so it waits until its whole target is free.
        let can_receive = current.is_waiting
            && target
                .iter()
                .all(|partition| current.assigned.contains_key(partition) || !self.roster.is_held(*partition));
        let can_step = can_receive || current.epoch < self.assignment_epoch || !current.revoking.is_empty();
        if can_step || *classic_phase == ClassicPhase::Join { Err(self.request_rejoin(cx, id)) } else { Ok(()) }
    }

    /// Whether `id` is a classic member that must rejoin in any case, as after a topic's deletion.
    pub(in crate::group) fn awaits_classic_join(&mut self, cx: &mut GroupContext<'_>, id: &str) -> bool {
        if !self.sender(id, None).is_ok_and(|member| member.metadata.classic.is_some()) {
            return false;
        }
        self.advance(cx);
        self.member(id).current.epoch < self.epoch
    }

    /// The classic member that sent a request, if `generation` is its member epoch.
    fn classic_sender(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<&Member, CoordinatorError> {
        let member = self.sender(id, instance_id)?;
        if member.metadata.classic.is_none() {
            Err(CoordinatorError::UnknownMemberId)
        } else if generation != member.current.epoch {
            Err(CoordinatorError::IllegalGeneration)
        } else {
            Ok(member)
        }
    }

    fn request_rejoin(&mut self, cx: &mut GroupContext<'_>, id: &MemberId) -> CoordinatorError {
        if self.member(id).classic_phase != ClassicPhase::Join {
            self.expect_classic(cx, id, ClassicPhase::Join);
        }
        CoordinatorError::RebalanceInProgress
    }

    /// Gives the member its rebalance timeout for a JoinGroup or SyncGroup.
    pub(super) fn expect_classic(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, phase: ClassicPhase) {
        self.roster.set_classic_phase(id, phase);
        cx.cancel(GroupTimer::Join(id.clone()));
        cx.cancel(GroupTimer::Sync(id.clone()));
        match phase {
            ClassicPhase::Heartbeat => {}
            ClassicPhase::Join => cx.schedule(GroupTimer::Join(id.clone()), self.rebalance_timeout(id)),
            ClassicPhase::Sync => cx.schedule(GroupTimer::Sync(id.clone()), self.rebalance_timeout(id)),
        }
    }
}
