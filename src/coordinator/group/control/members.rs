//! What the requests of a group's members show during a hold (in which they get empty assignments)
//! and after it.
//!
//! A *holder* is a member that may still use its old partitions. A *guard* refuses commits to a
//! moved partition until its next owner has fetched the new offset.
//!
//! | member | has released its partitions when |
//! |---|---|
//! | of the consumer protocol | it has confirmed their revocation |
//! | classic, subscription version 1 or later | its JoinGroup lists no owned partition (KIP-429) |
//! | classic, version 0 | it sends a heartbeat after it was sent an empty assignment |
//! | any | it leaves, or it has joined during the hold |
//!
//! The JoinGroup of version 0 is no evidence: kafka-python 3 keeps its position in a partition that
//! an eager rebalance gives back to it.

use super::{Control, MemberProgress, MemberReport};
use crate::group::classic::{CONSUMER, ClassicGroup, GroupState};
use crate::group::consumer::ConsumerGroup;
use crate::group::offset_rules::Committer;
use crate::group::records::subscribed_topics;
use crate::group::timer_key::TimerKey;
use crate::group::types::{FetchTopic, GroupId, JoinGroupRequest, JoinProtocol, MemberId, SyncGroupRequest};
use crate::group::{FetchingConsumer, GroupShard};
use crate::{CoordinatorError, Now};
use bytes::{Buf, Bytes};
use rookery_base::mutation::mutation;
use rookery_base::stalls::shorten;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::Message;
use rookery_protocol::messages::data::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use rookery_raft::ids::{TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// The assignors of Kafka Streams and Faust. They repeat the partitions in their own data, and fail
/// if the two differ.
const TASK_ASSIGNORS: [&str; 2] = ["stream", "faust"];
/// The limit of an id in a report, which outlasts its member and is in no memory budget.
const REPORTED_ID_BYTES_MAX: usize = 256;

/// A member that may still use the partitions that it had when the hold began.
#[derive(Debug)]
pub(super) struct Holder {
    pub instance_id: Option<Arc<str>>,
    /// When it last took a step, or waited for the other members.
    pub active_at: Duration,
    /// The empty assignments that it was sent.
    pub rounds: u8,
    stage: ClassicStage,
    /// Whether its last JoinGroup listed owned partitions.
    lists_partitions: bool,
}

/// How far a member of the classic protocol is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClassicStage {
    Assigned,
    Joined,
    Emptied,
}

/// A classic or consumer group at one moment.
#[derive(Default)]
pub(in crate::group) struct GroupView {
    pub members: BTreeMap<MemberId, MemberView>,
    /// Whether the log has exactly these members.
    pub is_recorded: bool,
    /// Whether every member was sent its current assignment.
    pub is_settled: bool,
}

pub(in crate::group) struct MemberView {
    pub instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// Empty until [`GroupShard::add_assignments`], because decoding is expensive.
    pub assigned: Vec<TopicPartition>,
    /// Whether its heartbeats confirm that it holds no partition (KIP-848).
    pub has_revoked: bool,
    /// Whether its request waits for the other members.
    pub is_waiting: bool,
    /// The protocols of its JoinGroup, while that waits.
    pub joining: Option<Vec<JoinProtocol>>,
}

/// A member's id in its report. A long one ends in a hash, so that members stay distinct.
pub(super) fn reported_id(member_id: &str) -> MemberId {
    if member_id.len() <= REPORTED_ID_BYTES_MAX {
        return member_id.into();
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(member_id.as_bytes());
    let hash = format!("{:016x}", hasher.finish());
    format!("{}{hash}", shorten(member_id.to_owned(), REPORTED_ID_BYTES_MAX - hash.len())).into()
}

impl Holder {
    pub fn new(member: &MemberView, now: Now) -> Self {
        Self {
            instance_id: member.instance_id.clone(),
            active_at: now.monotonic,
            rounds: 0,
            stage: ClassicStage::Assigned,
            lists_partitions: false,
        }
    }

    /// Notes that the response to its SyncGroup, which has no partitions, was sent.
    pub fn emptied(&mut self) {
        if self.stage == ClassicStage::Joined {
            self.stage = ClassicStage::Emptied;
            self.rounds = self.rounds.saturating_add(1);
        }
    }
}

impl Control {
    /// Notes a member's progress, unless the operation has removed it. With KIP-848, a background
    /// thread rejoins under the same id while the application still holds its old records.
    pub(super) fn report(&mut self, member_id: &str, member: &MemberView, progress: MemberProgress) {
        if self.has_removed(member_id) {
            return;
        }
        let member_id = reported_id(member_id);
        let client_id = shorten(member.client_id.to_string(), REPORTED_ID_BYTES_MAX).into();
        let report = MemberReport { member_id, client_id, client_host: member.client_host.clone(), progress };
        self.members.insert(report.member_id.clone(), report);
    }

    fn has_removed(&self, member_id: &str) -> bool {
        self.members.get(&reported_id(member_id)).is_some_and(|report| report.progress == MemberProgress::Removed)
    }

    /// Applies the JoinGroup of a member.
    pub(super) fn joined(&mut self, now: Now, member_id: &str, protocols: &[JoinProtocol]) {
        let Some(holder) = self.holders.get_mut(member_id) else { return };
        let lists: Vec<_> = protocols.iter().map(|protocol| lists_partitions(&protocol.metadata)).collect();
        holder.stage = ClassicStage::Joined;
        holder.active_at = now.monotonic;
        holder.lists_partitions = lists.contains(&Some(true));
        if !holder.lists_partitions && (lists.contains(&Some(false)) || mutation!(TrustEagerRejoin)) {
            self.end_holder(member_id, MemberProgress::Released);
        }
    }

    pub(super) fn end_holder(&mut self, member_id: &str, progress: MemberProgress) {
        if self.holders.remove(member_id).is_some()
            && let Some(report) = self.members.get_mut(&reported_id(member_id))
        {
            report.progress = progress;
            if progress == MemberProgress::Removed {
                self.removed += 1;
                self.fences.fence_host(&report.client_host);
            }
        }
    }
}

/// Whether a subscription lists owned partitions; `None` if its version cannot.
fn lists_partitions(subscription: &Bytes) -> Option<bool> {
    subscription.clone().try_get_i16().ok().filter(|version| *version >= 1)?;
    let owned = ConsumerProtocolSubscription::from_bytes(subscription.clone()).ok()?.owned_partitions;
    Some(owned.iter().any(|topic| !topic.partitions.is_empty()))
}

/// Whether a classic member accepts an assignment from which the partitions were removed.
pub fn is_controllable<'a>(protocol_type: &str, assignors: impl IntoIterator<Item = &'a str>) -> bool {
    protocol_type == CONSUMER && !assignors.into_iter().any(|assignor| TASK_ASSIGNORS.contains(&assignor))
}

/// An assignment without its partitions. The assignor's own data stays.
fn without_partitions(assignment: Option<&Bytes>) -> Bytes {
    let mut assignment = assignment.cloned().unwrap_or_default();
    let user_data = ConsumerProtocolAssignment::from_bytes(assignment.clone()).ok().and_then(|it| it.user_data);
    let version = assignment.try_get_i16().unwrap_or(0).clamp(0, *ConsumerProtocolAssignment::VERSIONS.end());
    let empty = ConsumerProtocolAssignment { assigned_partitions: Vec::new(), user_data };
    empty.to_bytes(version).expect("the data came in the same format")
}

fn assigned_partitions(assignment: &Bytes) -> Vec<TopicPartition> {
    let assignment = ConsumerProtocolAssignment::from_bytes(assignment.clone()).ok();
    let mut assigned = Vec::new();
    for it in assignment.into_iter().flat_map(|it| it.assigned_partitions) {
        let topic = Arc::<str>::from(&*it.topic);
        assigned.extend(it.partitions.iter().map(|&partition| TopicPartition { topic: topic.clone(), partition }));
    }
    assigned
}

fn classic_view(group: &ClassicGroup) -> GroupView {
    let members = group.members().map(|member| {
        let view = MemberView {
            instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            assigned: Vec::new(),
            has_revoked: false,
            is_waiting: member.awaiting_join.is_some() || member.awaiting_sync.is_some(),
            joining: member.awaiting_join.map(|_| member.protocols.clone()),
        };
        (member.member_id.clone(), view)
    });
    let is_at_rest = matches!(group.state, GroupState::Empty | GroupState::Stable);
    GroupView {
        members: members.collect(),
        is_recorded: is_at_rest || group.storing,
        is_settled: is_at_rest && group.pending_sync.is_empty(),
    }
}

impl GroupShard {
    pub(super) fn view(&self, id: &str) -> GroupView {
        match self.modern::<ConsumerGroup>(id) {
            Ok(group) => group.view(),
            Err(_) => self.groups.get(id).map(|group| classic_view(&group)).unwrap_or_default(),
        }
    }

    /// Fills in the partitions of the members in `view`.
    pub(super) fn add_assignments(&self, id: &str, view: &mut GroupView) {
        if let Ok(group) = self.modern::<ConsumerGroup>(id) {
            for (member_id, member) in &mut view.members {
                member.assigned = group.assigned_to(member_id, &self.image);
            }
            return;
        }
        // In CompletingRebalance, the members still have the assignment of the previous generation.
        let Some(group) = self.groups.get(id).filter(|it| it.state != GroupState::CompletingRebalance) else { return };
        for (member_id, member) in &mut view.members {
            member.assigned = group.member(member_id).map(|it| assigned_partitions(&it.assignment)).unwrap_or_default();
        }
    }

    /// The existing topics that the members subscribe to or were assigned.
    pub(super) fn topics_of_members(&self, id: &str) -> BTreeSet<TopicName> {
        let mut topics = BTreeSet::new();
        if let Ok(group) = self.modern::<ConsumerGroup>(id) {
            topics = group.topics_of_members(&self.image);
        } else if let Some(group) = self.groups.get(id) {
            for member in group.members() {
                topics.extend(member.protocols.iter().filter_map(|it| subscribed_topics(&it.metadata)).flatten());
                topics.extend(assigned_partitions(&member.assignment).into_iter().map(|it| it.topic));
            }
        }
        topics.retain(|topic| self.image.topics.by_name(topic).is_some());
        topics
    }

    /// Applies a JoinGroup. A member that cannot take part in a hold must wait for its end.
    pub(in crate::group) fn track_join(&mut self, now: Now, join: &JoinGroupRequest) -> Result<(), CoordinatorError> {
        let Some(control) = self.controls.0.get_mut(&join.group_id).filter(|it| it.is_held) else { return Ok(()) };
        if !is_controllable(&join.protocol_type, join.protocols.iter().map(|it| &*it.name)) {
            return Err(CoordinatorError::CoordinatorLoadInProgress);
        }
        control.joined(now, &join.member_id, &join.protocols);
        Ok(())
    }

    /// Removes the partitions from the leader's SyncGroup during a hold. If nothing else prevents
    /// its end, they stay, which saves a generation. It then returns true, and the caller must call
    /// [`Self::end_hold_with_assignment`] in the same event.
    pub(in crate::group) fn withhold_assignment(&self, sync: &mut SyncGroupRequest) -> bool {
        let Some(control) = self.controls.0.get(&sync.group_id).filter(|it| it.is_held) else { return false };
        let Some(group) = self.groups.get(&sync.group_id) else { return false };
        if group.state != GroupState::CompletingRebalance || group.storing || !group.is_leader(&sync.member_id) {
            return false;
        }
        if control.paused_unix_ms.is_none() && control.holders.is_empty() {
            return true;
        }
        let assignments: BTreeMap<_, _> = std::mem::take(&mut sync.assignments).into_iter().collect();
        let ids = group.members().map(|member| &member.member_id);
        sync.assignments = ids.map(|id| (id.clone(), without_partitions(assignments.get(id)))).collect();
        false
    }

    /// Applies the successful SyncGroup of a classic member of a consumer group.
    pub(in crate::group) fn track_sync(&mut self, id: &str, member_id: &str) {
        if let Some(holder) = self.controls.0.get_mut(id).and_then(|control| control.holders.get_mut(member_id)) {
            holder.emptied();
        }
    }

    /// Applies a Heartbeat, which shows that a member has taken its empty assignment. That does not
    /// hold for one that lists owned partitions: it also sends heartbeats while it revokes them.
    pub(in crate::group) fn track_heartbeat(&mut self, id: &str, member_id: &str) {
        if let Some(control) = self.controls.0.get_mut(id)
            && control
                .holders
                .get(member_id)
                .is_some_and(|it| it.stage == ClassicStage::Emptied && !it.lists_partitions)
        {
            control.end_holder(member_id, MemberProgress::Released);
        }
    }

    /// Applies a ConsumerGroupHeartbeat before it is handled. A member is not late until it was
    /// asked to revoke, which takes several heartbeats after a failover (`consumer/delivery.rs`).
    pub(in crate::group) fn track_consumer_heartbeat(&mut self, now: Now, id: &str, member_id: &str) {
        let is_unasked = |group: &ConsumerGroup| !group.is_revoking(member_id);
        if self.controls.is_held(id)
            && self.modern::<ConsumerGroup>(id).is_ok_and(is_unasked)
            && let Some(holder) = self.controls.0.get_mut(id).and_then(|control| control.holders.get_mut(member_id))
        {
            holder.active_at = now.monotonic;
        }
    }

    /// Applies the request with which a member has left.
    pub(in crate::group) fn track_leave(&mut self, id: &str, member_id: &str) {
        if let Some(control) = self.controls.0.get_mut(id) {
            control.end_holder(member_id, MemberProgress::Left);
        }
    }

    /// Applies an OffsetFetch that names `topics`: ends the guards of the partitions that the
    /// sender owns. Most versions name no member, so its client id and host identify it.
    pub(in crate::group) fn track_fetch(
        &mut self,
        now: Now,
        id: &GroupId,
        sender: &FetchingConsumer,
        topics: &[FetchTopic],
    ) {
        if self.controls.0.get(id).is_none_or(|control| control.is_held || control.guards.is_empty()) {
            return;
        }
        let mut view = self.view(id);
        view.members.retain(|_, it| it.client_id == sender.client_id && it.client_host == sender.client_host);
        self.add_assignments(id, &mut view);
        let owned: BTreeSet<_> = view.members.into_values().flat_map(|member| member.assigned).collect();
        let Some(control) = self.controls.0.get_mut(id) else { return };
        let guards = control.guards.len();
        for topic in topics {
            for &partition in &topic.partitions {
                let key = TopicPartition { topic: topic.name.clone(), partition };
                // Evidence: the moved offset is committed in the log, so the response has it.
                if owned.contains(&key) && !self.offsets.is_unreplicated(id, &topic.name, partition) {
                    control.guards.remove(&key);
                }
            }
        }
        if control.guards.len() < guards {
            // A fetch may not write, so the next step stores the change.
            self.timers.schedule(TimerKey::Control(id.clone()), now.monotonic);
        }
    }

    /// Refuses a commit that would change a guarded offset, with an error that its sender expects
    /// of a commit that comes too late. A removed member that has rejoined commits its old records
    /// with a valid epoch, so for it a moved partition stays guarded unless it has that partition.
    pub(in crate::group) fn check_guards(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let commit = committer.commit;
        let Some(control) = self.controls.0.get(&commit.group_id) else { return Ok(()) };
        let group = self.modern::<ConsumerGroup>(&commit.group_id).ok();
        let has_rejoined = control.has_removed(&commit.member_id);
        let is_lost = |key: &TopicPartition| {
            has_rejoined
                && control.fences.offsets.contains_key(key)
                && group.is_some_and(|group| !group.has_partition(&commit.member_id, key, &self.image))
        };
        let changes_guarded = commit.topics.iter().any(|topic| {
            topic.partitions.iter().any(|it| {
                let current = self.offsets.get(&commit.group_id, &topic.name, it.partition, true);
                let key = TopicPartition { topic: topic.name.clone(), partition: it.partition };
                (control.guards.contains_key(&key) || is_lost(&key))
                    && current.is_some_and(|current| current.offset != it.offset)
            })
        });
        if !changes_guarded || mutation!(CommitUndoesMove) {
            return Ok(());
        }
        Err(if commit.generation < 0 {
            ErrorCode::UnknownMemberId
        } else if committer.transactional {
            ErrorCode::IllegalGeneration
        } else if group.is_some_and(|group| group.uses_consumer_protocol(&commit.member_id)) {
            ErrorCode::StaleMemberEpoch
        } else {
            ErrorCode::RebalanceInProgress
        })
    }
}
