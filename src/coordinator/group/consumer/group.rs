//! A consumer group: the steps that members of both protocols share, and its timers.

use super::member::{
    Assignment, ClassicPhase, HELD_BYTES, Member, MemberMetadata, Partitions, TARGET_BYTES, TopicNames,
};
use super::pattern::PatternChecks;
use super::records::metadata_record_bytes;
use super::roster::Roster;
use crate::CoordinatorError;
use crate::group::classic::millis;
use crate::group::modern::{
    FIRST_EPOCH, GroupContext, GroupError, GroupTimer, GroupType, ModernGroup, Progress, partition_count, record_bytes,
};
use crate::group::offset_rules::Committer;
use crate::group::rebalances::Cause;
use crate::group::records::group_key_bytes;
use crate::group::summary::Subscription;
use crate::group::types::{GroupId, LeftMember, MemberId, MemberIdentity};
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicIdPartition;
use std::time::Duration;

/// The first version of OffsetCommit that carries a member epoch.
const MEMBER_EPOCH_COMMIT_VERSION: i16 = 9;

#[derive(Debug)]
pub(in crate::group) struct ConsumerGroup {
    pub(super) id: GroupId,
    pub(super) epoch: i32,
    /// The hash of the subscribed topics when `epoch` began.
    pub(super) metadata_hash: i64,
    /// The group epoch for which the target assignment was computed.
    pub(super) assignment_epoch: i32,
    /// The timestamp in the record of `assignment_epoch`, which the last member to leave renews.
    pub(super) assigned_unix_ms: i64,
    pub(super) roster: Roster,
    pub(super) progress: Progress,
    pub(super) pattern_checks: PatternChecks,
    /// The epoch in which the group did not fit into the record of a classic group. Not stored.
    pub(super) oversized_epoch: Option<i32>,
}

impl ConsumerGroup {
    pub(super) fn new(id: GroupId) -> Self {
        Self {
            roster: Roster::new(&id),
            id,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assigned_unix_ms: 0,
            progress: Progress::default(),
            pattern_checks: PatternChecks::default(),
            oversized_epoch: None,
        }
    }

    /// A member that the caller knows to exist.
    pub(super) fn member(&self, id: &str) -> &Member {
        &self.roster.members()[id]
    }

    /// The member that sent a request, unless another one has taken over its instance id.
    pub(super) fn sender(&self, id: &str, instance_id: Option<&str>) -> Result<&Member, CoordinatorError> {
        match instance_id.map(|instance_id| self.roster.static_member(instance_id)) {
            Some(None) => Err(CoordinatorError::UnknownMemberId),
            Some(Some(owner)) if **owner != *id => Err(CoordinatorError::FencedInstanceId),
            _ => self.roster.members().get(id).ok_or(CoordinatorError::UnknownMemberId),
        }
    }

    pub(super) fn is_stable(&self) -> bool {
        self.assignment_epoch == self.epoch
            && self.roster.members().values().all(|member| member.current.is_reconciled_to(self.epoch))
    }

    /// Checks the limits on members, record size and memory before `old` gets this id and metadata.
    pub(super) fn admit(
        &self,
        cx: &GroupContext<'_>,
        id: &str,
        old: Option<&MemberId>,
        metadata: &MemberMetadata,
    ) -> Result<(), GroupError> {
        if old.is_some_and(|old| **old == *id && self.member(id).metadata == *metadata) {
            return Ok(());
        }
        let size_max = cx.broker_number("group.consumer.max.size");
        if old.is_none() && self.roster.members().len() as i64 >= size_max {
            let message = format!("The group has reached group.consumer.max.size ({size_max}).");
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        if metadata_record_bytes(metadata) > cx.record_bytes_max {
            let message = "The subscription is larger than max.message.bytes of __consumer_offsets.";
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        let bytes = |id: &str, metadata: &MemberMetadata| self.roster.member_bytes(id) + metadata.memory_bytes();
        let replaced = old.map_or(0, |old| bytes(old, &self.member(old).metadata));
        cx.admit((bytes(id, metadata) + self.assignment_growth(cx, &metadata.topics)).saturating_sub(replaced))
    }

    /// The memory that the assignments gain if the group subscribes to `topics`.
    pub(super) fn assignment_growth(&self, cx: &GroupContext<'_>, topics: &TopicNames) -> usize {
        let added = topics.iter().filter(|topic| !self.roster.has_topic(topic));
        partition_count(cx.image, added) * (HELD_BYTES + TARGET_BYTES)
    }

    /// Adds or updates a member. If `old` is another id, the member takes over its partitions.
    pub(super) fn update_member(
        &mut self,
        cx: &mut GroupContext<'_>,
        id: &MemberId,
        old: Option<&MemberId>,
        new: MemberMetadata,
    ) {
        let Some(old_id) = old else {
            cx.record_event(Cause::Joined, id, &new.client_id, &new.client_host);
            self.progress.needs_new_epoch = true;
            return self.store_metadata(cx, id, new);
        };
        let Member { metadata: old, current, target, .. } = self.member(old_id);
        let affects_target = old.topics != new.topics || old.pattern != new.pattern || old.assignor != new.assignor;
        if old_id != id {
            cx.record_event(Cause::Replaced, old_id, &old.client_id, &old.client_host);
            cx.record_event(Cause::Joined, id, &new.client_id, &new.client_host);
            tracing::info!(group = &*self.id, old = &**old_id, new = &**id, "static member replaced");
            let current = Assignment { epoch: 0, previous_epoch: 0, ..current.clone() };
            let target = target.clone();
            self.erase_member(cx, old_id);
            self.store_metadata(cx, id, new);
            self.store_target(cx, id, target);
            self.store_current(cx, id, current);
        } else if *old != new {
            if affects_target {
                cx.record_event(Cause::Rejoined, id, &new.client_id, &new.client_host);
            }
            if new.classic.is_none() {
                self.expect_classic(cx, id, ClassicPhase::Heartbeat);
            }
            self.store_metadata(cx, id, new);
        }
        self.progress.needs_new_epoch |= affects_target;
    }

    /// Moves a member one step towards its target. Returns whether its assigned partitions changed.
    pub(super) fn reconcile(
        &mut self,
        cx: &mut GroupContext<'_>,
        id: &MemberId,
        request_epoch: i32,
        owned: Option<&Partitions>,
    ) -> bool {
        let member = self.member(id);
        let current = &member.current;
        if current.is_reconciled_to(self.epoch) {
            return false;
        }
        // The target may predate the member's subscription.
        let matches = self.roster.matches_of(member);
        let is_subscribed = |partition: &TopicIdPartition| {
            cx.image.topics.by_id(partition.topic_id).is_some_and(|topic| {
                member.metadata.topics.contains(&topic.name) || matches.is_some_and(|all| all.contains(&topic.name))
            })
        };
        let is_current = self.assignment_epoch == self.epoch;
        let target = member.target.iter().copied().filter(|partition| is_current || is_subscribed(partition)).collect();
        let is_free = |partition| !self.roster.is_held(partition);
        let Some(next) = current.reconcile(request_epoch, owned, self.assignment_epoch, &target, is_free) else {
            return false;
        };
        let is_changed = !next.assigned.keys().eq(current.assigned.keys());
        self.store_current(cx, id, next);
        self.restart_revocation_timer(cx, id);
        self.progress.changed_at = Some(cx.now.monotonic);
        is_changed
    }

    /// Removes a member and frees its partitions. The caller must then call `advance`.
    pub(super) fn remove_member(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, cause: Cause) {
        if let Some(Member { metadata, .. }) = self.roster.members().get(id) {
            cx.record_event(cause, id, &metadata.client_id, &metadata.client_host);
        }
        self.erase_member(cx, id);
        self.progress.needs_new_epoch = true;
    }

    fn erase_member(&mut self, cx: &mut GroupContext<'_>, id: &MemberId) {
        for timer in [GroupTimer::Session, GroupTimer::Revocation, GroupTimer::Join, GroupTimer::Sync] {
            cx.cancel(timer(id.clone()));
        }
        self.delete_member_records(cx, id);
    }

    pub(super) fn restart_session(&self, cx: &mut GroupContext<'_>, id: &MemberId) {
        let timeout = match &self.member(id).metadata.classic {
            Some(classic) => millis(classic.session_timeout_ms),
            None => cx.group_millis("consumer.session.timeout.ms"),
        };
        cx.schedule(GroupTimer::Session(id.clone()), timeout);
    }

    pub(super) fn rebalance_timeout(&self, id: &str) -> Duration {
        millis(self.member(id).metadata.rebalance_timeout_ms)
    }

    /// Starts the revocation timer if the member has partitions to revoke, and cancels it
    /// otherwise. A classic member gets none: it revokes by rejoining, which has its own deadline.
    pub(super) fn restart_revocation_timer(&self, cx: &mut GroupContext<'_>, id: &MemberId) {
        let member = self.member(id);
        if member.current.revoking.is_empty() || member.metadata.classic.is_some() {
            cx.cancel(GroupTimer::Revocation(id.clone()));
        } else {
            cx.schedule(GroupTimer::Revocation(id.clone()), self.rebalance_timeout(id));
        }
    }

    fn leaving_member(&self, identity: &MemberIdentity) -> Result<MemberId, CoordinatorError> {
        match identity.group_instance_id.as_deref() {
            Some(instance_id) if identity.member_id.is_empty() => {
                self.roster.static_member(instance_id).cloned().ok_or(CoordinatorError::UnknownMemberId)
            }
            instance_id => self.sender(&identity.member_id, instance_id).map(|_| identity.member_id.clone()),
        }
    }
}

impl ModernGroup for ConsumerGroup {
    fn id(&self) -> &GroupId {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Consumer
    }

    fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.assignment_epoch < self.epoch {
            "Assigning"
        } else if self.is_stable() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn member_count(&self) -> usize {
        self.roster.members().len()
    }

    fn is_empty(&self) -> bool {
        self.roster.members().is_empty()
    }

    fn uses_topic(&self, topic: &str) -> bool {
        self.roster.has_topic(topic) || self.roster.has_unresolved_pattern()
    }

    fn rebalanced_unix_ms(&self) -> Option<i64> {
        (self.is_empty() || self.assignment_epoch == self.epoch).then_some(self.assigned_unix_ms)
    }

    fn subscription(&self) -> Subscription {
        if self.roster.has_unresolved_pattern() {
            return Subscription::default();
        }
        let assigned_unix_ms = self.rebalanced_unix_ms().filter(|unix_ms| *unix_ms > 0);
        Subscription { topics: self.roster.topics().cloned().collect(), assigned_unix_ms }
    }

    fn validate_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let commit = committer.commit;
        let epoch = commit.generation;
        // Tools commit without an epoch to an empty group, and TxnOffsetCommit before version 3
        // cannot name a member.
        let is_anonymous = epoch == -1 && commit.member_id.is_empty() && commit.group_instance_id.is_none();
        if (epoch < 0 && self.is_empty()) || (committer.transactional && is_anonymous) {
            return Ok(());
        }
        let member = self.sender(&commit.member_id, None)?;
        let lacks_epoch = !committer.transactional && committer.api_version < MEMBER_EPOCH_COMMIT_VERSION;
        if lacks_epoch && member.metadata.classic.is_none() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let mut partitions = commit.topics.iter().flat_map(|topic| {
            let topic_id = topic.topic_id;
            topic.partitions.iter().map(move |offset| TopicIdPartition { topic_id, partition: offset.partition })
        });
        let was_held = |partition| {
            member.current.held_since(partition).is_some_and(|since| since <= epoch) || mutation!(CommitMovedPartition)
        };
        // An older epoch may still commit the partitions that the member has held since (KIP-1251).
        if epoch == member.current.epoch || (epoch < member.current.epoch && partitions.all(was_held)) {
            return Ok(());
        }
        Err(wrong_epoch(member))
    }

    fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && member_epoch < 0 {
            return Ok(());
        }
        let member = self.sender(member_id.unwrap_or_default(), None)?;
        if member_epoch == member.current.epoch { Ok(()) } else { Err(wrong_epoch(member)) }
    }

    fn memory_bytes(&self) -> usize {
        // The group epoch and the assignment epoch have a record each.
        size_of::<Self>() + 2 * record_bytes(group_key_bytes(&self.id)) + self.roster.memory_bytes()
    }

    fn restart_timers(&mut self, cx: &mut GroupContext<'_>) {
        if mutation!(LoadGroupWithoutTimers) {
            return;
        }
        for id in &self.roster.members().keys().cloned().collect::<Vec<_>>() {
            self.roster.expect_acknowledgement(id, cx.now.monotonic);
            self.restart_session(cx, id);
            self.restart_revocation_timer(cx, id);
        }
        if !self.is_stable() {
            self.progress.changed_at = Some(cx.now.monotonic);
        }
    }

    fn timer(&mut self, cx: &mut GroupContext<'_>, timer: GroupTimer) {
        let (id, reason) = match timer {
            GroupTimer::Assignment => return self.advance(cx),
            GroupTimer::Session(id) => (id, "session"),
            GroupTimer::Revocation(id) => (id, "revocation"),
            GroupTimer::Join(id) => (id, "join"),
            GroupTimer::Sync(id) => (id, "sync"),
        };
        tracing::info!(group = &*self.id, member = &*id, "member removed: {reason} timed out");
        metrics::counter!("rookery_coordinator_fenced_members_total", "type" => "consumer", "reason" => reason)
            .increment(1);
        self.remove_member(cx, &id, if reason == "session" { Cause::SessionExpired } else { Cause::TooSlow });
        self.advance(cx);
    }

    fn delete(&mut self, cx: &mut GroupContext<'_>) {
        while let Some(id) = self.roster.members().keys().next().cloned() {
            self.erase_member(cx, &id);
        }
        self.drop_unused_patterns(cx);
        self.delete_epoch_records(cx);
        cx.cancel(GroupTimer::Assignment);
    }

    fn leave(&mut self, cx: &mut GroupContext<'_>, members: Vec<MemberIdentity>) -> Option<Vec<LeftMember>> {
        let mut left = Vec::with_capacity(members.len());
        for identity in members {
            let removed = self.leaving_member(&identity).map(|id| self.remove_member(cx, &id, Cause::Left));
            left.push(LeftMember { identity, error: removed.err() });
        }
        self.advance(cx);
        Some(left)
    }

    #[cfg(test)]
    fn check_counts(&self) {
        self.roster.check_counts();
    }
}

fn wrong_epoch(member: &Member) -> ErrorCode {
    if member.metadata.classic.is_some() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
