//! Converts a group with members between the classic and the consumer protocol, in one event.
//!
//! **Upgrade**, when the first member of the consumer protocol joins. A classic member may be using
//! its last assignment, and also the partitions that its last JoinGroup reported as owned. It holds
//! both until it rejoins.
//!
//! **Downgrade**, when only classic members remain and all are reconciled. They then share one
//! generation and a complete assignment, so the classic record is valid even if the coordinator
//! fails right away. The record names no leader, so one classic rebalance follows: a leader must
//! watch the topics.

use super::classic_members::{Subscription, encode_assignment, with_topic_ids};
use super::group::ConsumerGroup;
use super::heartbeat::HeartbeatResult;
use super::member::{Assignment, ClassicMetadata, ClassicPhase, Member, MemberMetadata, Partitions};
use super::request::Heartbeat;
use crate::group::GroupShard;
use crate::group::classic::{CONSUMER, ClassicGroup};
use crate::group::modern::{FIRST_EPOCH, GroupContext, GroupError, ModernGroup};
use crate::group::records::{GroupChange, GroupMetadata, StoredMember, encoded_group_bytes};
use crate::group::types::{HeartbeatRequest, MemberId};
use crate::{CoordinatorError, Now, ShardOutput};
use bytes::Bytes;
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::data::ConsumerProtocolAssignment;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;

/// With this assignor, librdkafka copies each member's own subscription data into its assignment.
/// No client needs that data back.
const ECHOING_ASSIGNOR: &str = "cooperative-sticky";
const MALFORMED: &str = "a subscription or an assignment is malformed";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl MigrationPolicy {
    pub const SETTING: &'static str = "group.consumer.migration.policy";

    pub fn parse(setting: &str) -> Self {
        let names = [("upgrade", Self::Upgrade), ("downgrade", Self::Downgrade), ("disabled", Self::Disabled)];
        let named = names.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(setting));
        named.map_or(Self::Bidirectional, |(_, policy)| policy)
    }

    fn allows(self, direction: Self) -> bool {
        self == direction || self == Self::Bidirectional
    }
}

impl GroupShard {
    /// Converts a classic group that has members, unless it refuses `join`.
    pub(super) fn upgrade(&mut self, now: Now, join: &Heartbeat, out: &mut ShardOutput<Self>) -> HeartbeatResult {
        let classic = self.groups.get(&join.group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        let policy = MigrationPolicy::parse(self.protocol_configs.broker_text(&self.image, MigrationPolicy::SETTING));
        let group = if !policy.allows(MigrationPolicy::Upgrade) {
            Err("group.consumer.migration.policy forbids it")
        } else if !classic.is_consumer_group() {
            Err("its members are not consumers")
        } else if classic.size() as i64 > self.protocol_configs.broker_number(&self.image, "group.consumer.max.size") {
            Err("it has more members than group.consumer.max.size")
        } else {
            ConsumerGroup::from_classic(&classic, &self.image)
        };
        let group = group.map_err(|reason| {
            let message = format!("The classic group cannot become a consumer group while it has members: {reason}.");
            GroupError::new(ErrorCode::GroupIdNotFound, message)
        })?;
        let growth = group.memory_bytes().saturating_sub(classic.memory_bytes());
        drop(classic);
        self.create_modern(now, group, out, |group, cx| {
            cx.admit(growth)?;
            let accepted = group.accept(cx, join)?;
            group.store_converted(cx);
            report_conversion(&group.id, "consumer");
            Ok(group.apply(cx, join, accepted))
        })
    }

    /// A classic Heartbeat for a consumer group, which it may downgrade. `None`: no such group.
    pub(in crate::group) fn classic_heartbeat_to_consumer_group(
        &mut self,
        now: Now,
        heartbeat: &HeartbeatRequest,
        out: &mut ShardOutput<Self>,
    ) -> Option<Result<(), CoordinatorError>> {
        let size_max = self.config().size_max;
        let result = self.with_consumer_group(now, &heartbeat.group_id, out, |group, cx| {
            group.classic_heartbeat(cx, heartbeat)?;
            Ok(if cx.out.is_read_only() { None } else { group.downgraded(cx, size_max) })
        })?;
        let Ok(Some((classic, record))) = result else { return Some(result.map(drop)) };
        let group_id = classic.group_id.clone();
        self.remove_group(now, &group_id, out);
        out.write(GroupChange::Group { group_id: group_id.clone(), value: Some(record) });
        self.groups.insert(classic);
        report_conversion(&group_id, "classic");
        self.with_group(now, &group_id, out, |group, cx| group.loaded(cx));
        Some(Err(CoordinatorError::RebalanceInProgress))
    }

    /// Runs `event` on a consumer group; `None` if there is no such group.
    pub(in crate::group) fn with_consumer_group<R>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut ShardOutput<Self>,
        event: impl FnOnce(&mut ConsumerGroup, &mut GroupContext<'_>) -> R,
    ) -> Option<R> {
        self.with_any_modern(now, id, out, |group, cx| Some(event(group.downcast_mut()?, cx))).flatten()
    }
}

fn report_conversion(group: &str, to: &'static str) {
    tracing::info!(group, to, "group converted to another protocol");
    metrics::counter!("rookery_coordinator_group_conversions_total", "to" => to).increment(1);
}

impl ConsumerGroup {
    /// Converts a classic group, without writing records. The error says why the group cannot be
    /// converted.
    fn from_classic(classic: &ClassicGroup, image: &MetadataImage) -> Result<Self, &'static str> {
        let epoch = classic.generation;
        let mut group = Self::new(classic.group_id.clone());
        group.epoch = epoch.max(FIRST_EPOCH);
        group.assignment_epoch = group.epoch;
        // The classic group may be in a rebalance.
        group.progress.needs_new_epoch = true;
        for member in classic.members() {
            let chosen = member.protocols.iter().find(|protocol| Some(&protocol.name) == classic.protocol.as_ref());
            let protocol = chosen.or(member.protocols.first()).ok_or(MALFORMED)?;
            let Subscription { metadata, owned } = Subscription::parse(image, protocol).ok_or(MALFORMED)?;
            let assigned = parse_assignment(image, &protocol.name, &member.assignment)?;
            let protocols = member.protocols.clone();
            let metadata = MemberMetadata {
                instance_id: member.group_instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                classic: Some(ClassicMetadata { session_timeout_ms: member.session_timeout_ms, protocols }),
                ..metadata
            };
            let revoking = owned.difference(&assigned).filter(|_| !mutation!(UpgradeWithoutRevocations));
            let current = Assignment {
                epoch,
                previous_epoch: epoch,
                assigned: assigned.iter().map(|partition| (*partition, epoch)).collect(),
                revoking: revoking.map(|partition| (*partition, epoch)).collect(),
                is_waiting: false,
            };
            group.roster.set_metadata(&member.member_id, metadata);
            group.roster.set_current(&member.member_id, current);
            group.roster.set_target(&member.member_id, Arc::new(assigned));
        }
        Ok(group)
    }

    fn store_converted(&mut self, cx: &mut GroupContext<'_>) {
        for id in self.roster.members().keys().cloned().collect::<Vec<_>>() {
            self.store_metadata(cx, &id, self.member(&id).metadata.clone());
            self.store_target(cx, &id, self.member(&id).target.clone());
            self.store_current(cx, &id, self.member(&id).current.clone());
            self.restart_session(cx, &id);
        }
        self.store_assignment_epoch(cx, self.assignment_epoch);
    }

    /// The equivalent classic group and its record, if a downgrade is due.
    fn downgraded(&mut self, cx: &GroupContext<'_>, size_max: usize) -> Option<(ClassicGroup, GroupMetadata)> {
        let members = self.roster.members();
        let is_due = self.roster.has_only_classic_members()
            && members.len() <= size_max
            && self.oversized_epoch != Some(self.epoch)
            && MigrationPolicy::parse(cx.broker_text(MigrationPolicy::SETTING)).allows(MigrationPolicy::Downgrade)
            && self.is_stable()
            && members.values().all(|member| member.classic_phase == ClassicPhase::Heartbeat);
        if !is_due {
            return None;
        }
        let protocol = self.shared_protocol(members.values().next()?.metadata.protocols())?;
        let stored = members.iter().map(|(id, member)| stored_member(cx.image, id, member, protocol));
        let record = GroupMetadata {
            protocol_type: CONSUMER.into(),
            generation: self.epoch,
            protocol: Some(protocol.clone()),
            leader: None,
            state_unix_ms: cx.now.unix_ms,
            members: stored.collect::<Option<_>>()?,
        };
        if encoded_group_bytes(&record) > cx.record_bytes_max {
            tracing::warn!(
                group = &*self.id,
                "group too large to downgrade; raise max.message.bytes of __consumer_offsets"
            );
            self.oversized_epoch = Some(self.epoch);
            return None;
        }
        let mut classic = ClassicGroup::from_record(self.id.clone(), &record);
        for (id, member) in members {
            classic.set_protocols(id, member.metadata.protocols().to_vec());
        }
        Some((classic, record))
    }
}

pub(super) fn parse_assignment(
    image: &MetadataImage,
    assignor: &str,
    bytes: &Bytes,
) -> Result<Partitions, &'static str> {
    if bytes.is_empty() {
        return Ok(Partitions::new());
    }
    let assignment = ConsumerProtocolAssignment::from_bytes(bytes.clone()).map_err(|_| MALFORMED)?;
    if assignor != ECHOING_ASSIGNOR && assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err("its assignor sends custom data, which would be lost");
    }
    Ok(with_topic_ids(image, assignment.assigned_partitions.iter().map(|topic| (&*topic.topic, &*topic.partitions))))
}

fn stored_member(image: &MetadataImage, id: &MemberId, member: &Member, protocol: &str) -> Option<StoredMember> {
    let metadata = &member.metadata;
    let protocol = metadata.protocol(protocol)?;
    Some(StoredMember {
        member_id: id.clone(),
        group_instance_id: metadata.instance_id.clone(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        session_timeout_ms: metadata.classic.as_ref()?.session_timeout_ms,
        subscription: protocol.metadata.clone(),
        assignment: encode_assignment(image, member, protocol),
    })
}
