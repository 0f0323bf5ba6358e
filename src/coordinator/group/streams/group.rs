//! The state of one streams group, and what the coordinator calls: timers, commits and deletion.

use super::layout::Layout;
use super::members::{Member, Members};
use super::records;
use super::task::{Role, Task, TaskId};
use super::topology::{Topology, inputs};
use crate::group::modern::{
    AssignmentSchedule, FIRST_EPOCH, GroupContext, GroupTimer, GroupType, ModernGroup, record_bytes,
};
use crate::group::offset_rules::Committer;
use crate::group::rebalances::Cause;
use crate::group::summary::Subscription;
use crate::group::types::{GroupId, MemberId};
use rookery_base::mutation::mutation;
use rookery_base::state_budget::{allocation_bytes, shared_text_bytes};
use rookery_base::text::escape;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::data::StreamsGroupMetadataValue;
use rookery_raft::ids::MetadataOffset;
use std::time::Duration;

/// The first version of OffsetCommit that carries a member epoch.
const COMMIT_VERSION_MIN: i16 = 9;

#[derive(Debug)]
pub(super) struct StreamsGroup {
    pub id: GroupId,
    /// The group epoch, and the topics and configs that it stands for.
    pub metadata: StreamsGroupMetadataValue,
    /// The group epoch for which the members' targets were computed.
    pub assignment_epoch: i32,
    /// The timestamp in the record of `assignment_epoch`, which the last member to leave renews.
    pub assigned_unix_ms: i64,
    /// Has no subtopologies until the first member joins.
    pub topology: Topology,
    pub members: Members,

    // The fields below are not stored.
    pub layout: Layout,
    /// The image that `layout` and `metadata` were last compared with.
    pub checked_image: Option<MetadataOffset>,
    pub schedule: AssignmentSchedule,
    /// No assignment is computed before this monotonic time.
    pub initial_delay_end: Duration,
    /// The tasks that the memory budget has admitted. They stay counted while they change owners.
    pub reserved_tasks: usize,
    /// Changes whenever the partitions of an endpoint do; `None` until a response needs it.
    pub endpoint_epoch: Option<i32>,
    pub shutdown_requested_by: Option<MemberId>,
    /// When the group epoch or an assignment last changed. This and the next time are monotonic.
    pub changed_at: Option<Duration>,
    pub create_topics_after: Duration,
}

impl StreamsGroup {
    pub fn new(id: GroupId) -> Self {
        Self {
            members: Members::new(&id),
            id,
            metadata: StreamsGroupMetadataValue { epoch: FIRST_EPOCH, ..Default::default() },
            assignment_epoch: FIRST_EPOCH,
            assigned_unix_ms: 0,
            topology: Topology::default(),
            layout: Layout::default(),
            checked_image: None,
            schedule: AssignmentSchedule::default(),
            initial_delay_end: Duration::ZERO,
            reserved_tasks: 0,
            endpoint_epoch: None,
            shutdown_requested_by: None,
            changed_at: None,
            create_topics_after: Duration::ZERO,
        }
    }

    pub fn raise_epoch(&mut self, cx: &mut GroupContext<'_>) {
        self.metadata.epoch = self.metadata.epoch.saturating_add(1);
        self.changed_at = Some(cx.now.monotonic);
        records::put_group(cx, self);
        cx.count_rebalance(GroupType::Streams);
    }

    /// Whether a member that sent `epoch` may commit an offset of this partition.
    fn may_commit(&self, member: &Member, epoch: i32, topic: &str, partition: i32) -> bool {
        let id = self.topology.reader_of(topic).map(|subtopology| TaskId { subtopology, partition });
        match id.and_then(|id| member.current.held_since(Task { id, role: Role::Active })) {
            Some(since) => since <= epoch || mutation!(IgnoreTaskEpoch),
            // A member keeps its epoch through successive revocations, so the task may have moved.
            None => epoch == member.current.epoch && !id.is_some_and(|id| self.members.is_active(id)),
        }
    }
}

pub(super) fn restart_session(cx: &mut GroupContext<'_>, id: &MemberId) {
    cx.schedule(GroupTimer::Session(id.clone()), cx.group_millis("streams.session.timeout.ms"));
}

/// Starts the revocation timer if the member has tasks to revoke, and cancels it otherwise.
pub(super) fn restart_revocation(cx: &mut GroupContext<'_>, id: &MemberId, member: &Member) {
    let timer = GroupTimer::Revocation(id.clone());
    if member.current.revoking.is_empty() {
        cx.cancel(timer);
    } else {
        cx.schedule(timer, Duration::from_millis(member.metadata.rebalance_timeout_ms.try_into().unwrap_or(0)));
    }
}

impl ModernGroup for StreamsGroup {
    fn id(&self) -> &GroupId {
        &self.id
    }

    fn group_type(&self) -> GroupType {
        GroupType::Streams
    }

    fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.metadata.validated_topology_epoch != self.topology.epoch() {
            "NotReady"
        } else if self.assignment_epoch < self.metadata.epoch {
            "Assigning"
        } else if self.members.iter().all(|(_, member)| member.current.is_reconciled_to(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    fn uses_topic(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.reader_of(topic).is_some()
    }

    fn rebalanced_unix_ms(&self) -> Option<i64> {
        Some(self.assigned_unix_ms)
    }

    fn subscription(&self) -> Subscription {
        if self.is_empty() {
            return Subscription::default();
        }
        let topics = self.topology.subtopologies().iter().flat_map(inputs).map(|name| name.as_str().into()).collect();
        let is_assigned = self.assignment_epoch == self.metadata.epoch && self.assigned_unix_ms > 0;
        Subscription { topics, assigned_unix_ms: is_assigned.then_some(self.assigned_unix_ms) }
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
        let member = self.members.get(&commit.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        if !committer.transactional && committer.api_version < COMMIT_VERSION_MIN {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let is_valid = epoch <= member.current.epoch
            && commit.topics.iter().all(|topic| {
                topic.partitions.iter().all(|offset| self.may_commit(member, epoch, &topic.name, offset.partition))
            });
        if is_valid && !member.is_away() { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && member_epoch < 0 {
            return Ok(());
        }
        let member = member_id.and_then(|id| self.members.get(id)).ok_or(ErrorCode::UnknownMemberId)?;
        if member_epoch == member.current.epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    fn memory_bytes(&self) -> usize {
        let configs = self.metadata.last_assignment_configs.iter().flatten().map(|config| config.value.as_str());
        let problem = self.layout.problem.as_ref().map(|status| status.status_detail.as_str());
        let texts = configs.chain(problem).chain(self.shutdown_requested_by.as_deref());
        // The group has three records. Each key is a type, a length and the group id.
        allocation_bytes(size_of::<Self>())
            + 3 * record_bytes(4 + self.id.len())
            + texts.map(shared_text_bytes).sum::<usize>()
            + self.topology.memory_bytes()
            + self.members.memory_bytes(self.reserved_tasks)
    }

    fn restart_timers(&mut self, cx: &mut GroupContext<'_>) {
        self.members.expect_acknowledgements(cx.now.monotonic);
        for (id, member) in self.members.iter() {
            restart_session(cx, id);
            restart_revocation(cx, id, member);
        }
    }

    fn timer(&mut self, cx: &mut GroupContext<'_>, timer: GroupTimer) {
        let (id, reason) = match timer {
            GroupTimer::Session(id) => (id, "session"),
            GroupTimer::Revocation(id) => (id, "revocation"),
            _ => return,
        };
        tracing::info!(group = %escape(&self.id), member = %escape(&id), "removing a streams member: {reason} timeout");
        metrics::counter!("rookery_coordinator_fenced_members_total", "type" => "streams", "reason" => reason)
            .increment(1);
        self.remove_member(cx, &id, if reason == "session" { Cause::SessionExpired } else { Cause::TooSlow });
    }

    fn delete(&mut self, cx: &mut GroupContext<'_>) {
        records::delete_group(cx, &self.id);
    }

    #[cfg(test)]
    fn check_counts(&self) {
        self.members.check_counts();
    }
}
