//! A consumer group during a *hold*, in which its target assignment is empty, so that it pauses or
//! its offsets can move (`control/mod.rs`).

use super::group::ConsumerGroup;
use super::member::{Assignment, Member, STATIC_LEAVE_EPOCH};
use crate::group::control::{GroupView, MemberView};
use crate::group::modern::GroupContext;
use rookery_raft::ids::{TopicName, TopicPartition};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a static member has left and not returned yet. Its next process fetches the committed
/// offsets, so a hold need not wait for it.
fn is_away(member: &Member) -> bool {
    member.current.epoch == STATIC_LEAVE_EPOCH
}

impl ConsumerGroup {
    /// Starts a new epoch, because a hold has begun or ended.
    pub(in crate::group) fn reassign(&mut self, cx: &mut GroupContext<'_>) {
        let away = self.roster.members().iter().filter(|(_, it)| is_away(it) && it.current.held().next().is_some());
        for id in away.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.store_current(cx, &id, Assignment { epoch: STATIC_LEAVE_EPOCH, ..Assignment::default() });
        }
        self.progress.needs_new_epoch = true;
        self.advance(cx);
    }

    /// Stores the empty target at once, even for a large group. It overtakes a computation that is
    /// still running.
    pub(super) fn assign_nothing(&mut self, cx: &mut GroupContext<'_>) {
        let assigned = self.roster.members().iter().filter(|(_, member)| !member.target.is_empty());
        for id in assigned.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.store_target(cx, &id, Arc::default());
        }
        self.store_assignment_epoch(cx, self.epoch);
    }

    pub(in crate::group) fn is_revoking(&self, id: &str) -> bool {
        self.roster.members().get(id).is_some_and(|member| !member.current.revoking.is_empty())
    }

    pub(in crate::group) fn uses_consumer_protocol(&self, id: &str) -> bool {
        self.roster.members().get(id).is_some_and(|member| member.metadata.classic.is_none())
    }

    /// The group without the static members that are away.
    pub(in crate::group) fn view(&self) -> GroupView {
        let present = || self.roster.members().iter().filter(|(_, member)| !is_away(member));
        let members = present().map(|(id, Member { metadata, current, .. })| {
            let view = MemberView {
                instance_id: metadata.instance_id.clone(),
                client_id: metadata.client_id.clone(),
                client_host: metadata.client_host.clone(),
                assigned: Vec::new(),
                has_revoked: metadata.classic.is_none() && current.held().next().is_none(),
                is_waiting: false,
                joining: None,
            };
            (id.clone(), view)
        });
        let is_settled = present().all(|(_, member)| member.current.is_reconciled_to(self.epoch));
        GroupView { members: members.collect(), is_recorded: true, is_settled }
    }

    pub(in crate::group) fn assigned_to(&self, member_id: &str, image: &MetadataImage) -> Vec<TopicPartition> {
        let Some(member) = self.roster.members().get(member_id) else { return Vec::new() };
        let named = member.current.assigned.keys().filter_map(|it| {
            Some(TopicPartition { topic: image.topics.by_id(it.topic_id)?.name.clone(), partition: it.partition })
        });
        named.collect()
    }

    /// Whether the member has this partition, even if it was asked to revoke it.
    pub(in crate::group) fn has_partition(&self, member_id: &str, key: &TopicPartition, image: &MetadataImage) -> bool {
        let Some(member) = self.roster.members().get(member_id) else { return false };
        member.current.assigned.keys().chain(member.current.revoking.keys()).any(|it| {
            it.partition == key.partition
                && image.topics.by_id(it.topic_id).is_some_and(|topic| topic.name == key.topic)
        })
    }

    /// The topics that the members subscribe to or were assigned.
    pub(in crate::group) fn topics_of_members(&self, image: &MetadataImage) -> BTreeSet<TopicName> {
        let assigned = self.roster.members().keys().flat_map(|id| self.assigned_to(id, image));
        assigned.map(|it| it.topic).chain(self.roster.topics().cloned()).collect()
    }
}
