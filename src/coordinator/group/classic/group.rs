//! The state of a classic group and its members. The transitions are in `rebalance`.

use super::unassigned_topics::AssignmentCheck;
use crate::group::missing_partitions::RejoinBudget;
use crate::group::records::{GroupMetadata, StoredMember, subscribed_topics};
use crate::group::types::{GroupId, JoinGroupRequest, JoinProtocol, JoinedMember, MemberId};
use crate::{CoordinatorError, RequestId};
use bytes::Bytes;
use rookery_base::state_budget::{allocation_bytes, shared_text_bytes};
use rookery_raft::ids::TopicName;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The protocol type of consumers.
pub const CONSUMER: &str = "consumer";
/// One allocation for the protocol type of all idle consumer groups.
static SHARED_CONSUMER: LazyLock<Arc<str>> = LazyLock::new(|| CONSUMER.into());

/// Memory of a group that is not idle, without its members: the struct and one node of each map.
pub const ACTIVE_GROUP_BYTES: usize = 3584;
/// Memory of a member apart from its strings: its entries in the group's maps and in the timers.
const MEMBER_BYTES: usize = 768;
/// The same for a pending member.
const PENDING_MEMBER_BYTES: usize = 256;
/// The group and the timers hold this many copies of a member id.
const MEMBER_ID_COPIES: usize = 3;
/// Memory of a protocol or a subscribed topic, apart from its strings.
const LIST_ENTRY_BYTES: usize = 96;

/// The state of a classic group; the transitions are listed in [the module doc](crate::group).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// No members.
    Empty,
    /// The group waits for its members to join or rejoin.
    PreparingRebalance,
    /// All members have joined. The leader's assignment has not arrived, or is not committed yet.
    CompletingRebalance,
    /// The assignment of this generation is committed.
    Stable,
}

impl GroupState {
    /// The state's name in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One member.
#[derive(Debug)]
pub struct Member {
    pub member_id: MemberId,
    pub group_instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// In order of preference, without duplicate names.
    pub protocols: Vec<JoinProtocol>,
    pub assignment: Bytes,
    /// Set until its first join phase ends. Its session can expire even while its JoinGroup waits.
    pub is_new: bool,
    /// The JoinGroup that waits for the rebalance.
    pub awaiting_join: Option<RequestId>,
    /// The SyncGroup that waits for the assignment.
    pub awaiting_sync: Option<RequestId>,
    /// Set while the member has been silent since an outage: the time until which a rebalance waits
    /// for it, on the monotonic clock.
    pub awaited_until: Option<Duration>,
    pub rejoin_budget: RejoinBudget,
}

impl Member {
    /// The memory of the member that `join` describes, without its id and assignment.
    pub fn joining_bytes(join: &JoinGroupRequest) -> usize {
        member_bytes(join.group_instance_id.as_deref(), &join.client_id, &join.client_host, &join.protocols)
    }

    /// [`joining_bytes`](Self::joining_bytes) of the request that this member last joined with.
    pub fn joined_bytes(&self) -> usize {
        member_bytes(self.group_instance_id.as_deref(), &self.client_id, &self.client_host, &self.protocols)
    }

    fn memory_bytes(&self) -> usize {
        let id = MEMBER_ID_COPIES * shared_text_bytes(&self.member_id);
        self.joined_bytes() + id + allocation_bytes(self.assignment.len())
    }

    pub fn session_timeout(&self) -> Duration {
        millis(self.session_timeout_ms)
    }

    /// Whether the member needs no heartbeats, because its JoinGroup or SyncGroup waits. A new
    /// member is not exempt: it has no session to keep yet, and its client may have gone.
    pub fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|p| Some(&*p.name) == protocol);
        found.map(|p| p.metadata.clone()).unwrap_or_default()
    }
}

fn member_bytes(instance_id: Option<&str>, client_id: &str, client_host: &str, protocols: &[JoinProtocol]) -> usize {
    let protocol =
        |p: &JoinProtocol| LIST_ENTRY_BYTES + shared_text_bytes(&p.name) + allocation_bytes(p.metadata.len());
    let names =
        instance_id.map_or(0, shared_text_bytes) + shared_text_bytes(client_id) + shared_text_bytes(client_host);
    MEMBER_BYTES + names + protocols.iter().map(protocol).sum::<usize>()
}

fn pending_member_bytes(id: &str) -> usize {
    PENDING_MEMBER_BYTES + MEMBER_ID_COPIES * shared_text_bytes(id)
}

/// The compact form of a group that is Empty and has no pending member.
#[derive(Debug)]
pub struct IdleGroup {
    /// -1 if unknown, as in the group's record.
    state_unix_ms: i64,
    protocol_type: Option<Arc<str>>,
    generation: i32,
    pub persisted: bool,
}

impl IdleGroup {
    /// Heap memory outside the struct.
    pub fn memory_bytes(&self) -> usize {
        self.protocol_type.as_deref().filter(|name| *name != CONSUMER).map_or(0, shared_text_bytes)
    }
}

/// A first rebalance that still waits for more members.
#[derive(Debug, Clone, Copy)]
pub struct InitialDelay {
    pub delay: Duration,
    pub remaining: Duration,
    /// Whether a member has joined since the last delay began.
    pub new_member_added: bool,
}

/// A classic group.
///
/// # Invariants
/// - `static_members` maps exactly the instance ids of the static members to their member ids.
/// - `protocol_support[p]` counts the members that support `p`.
/// - `awaiting_join` counts the members whose JoinGroup is parked.
/// - While there are members, all of them support at least one common protocol.
/// - The leader is a member.
/// - `member_bytes` is the memory of all members, pending ones included.
#[derive(Debug)]
pub struct ClassicGroup {
    pub group_id: GroupId,
    pub state: GroupState,
    /// When it entered its state, in milliseconds since 1970; `None` if an old record lacks this.
    pub state_unix_ms: Option<i64>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol: Option<Arc<str>>,
    pub generation: i32,
    pub leader: Option<MemberId>,
    members: BTreeMap<MemberId, Member>,
    static_members: BTreeMap<Arc<str>, MemberId>,
    protocol_support: BTreeMap<Arc<str>, usize>,
    awaiting_join: usize,
    /// The member ids that were issued with MEMBER_ID_REQUIRED and have not joined yet (KIP-394).
    pending_join: BTreeSet<MemberId>,
    member_bytes: usize,
    /// The members that have completed this generation's join phase and not sent SyncGroup yet.
    pub pending_sync: BTreeSet<MemberId>,
    pub subscribed_topics: Option<BTreeSet<TopicName>>,
    pub assignment_check: AssignmentCheck,
    pub initial_delay: Option<InitialDelay>,
    /// The assignment of the current generation is written and not committed.
    pub storing: bool,
    /// Whether the group has a record in the log, or one that is being written.
    pub persisted: bool,
}

impl ClassicGroup {
    pub fn new(group_id: GroupId, unix_ms: i64) -> Self {
        Self {
            group_id,
            state: GroupState::Empty,
            state_unix_ms: Some(unix_ms),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            protocol_support: BTreeMap::new(),
            awaiting_join: 0,
            pending_join: BTreeSet::new(),
            member_bytes: 0,
            pending_sync: BTreeSet::new(),
            subscribed_topics: None,
            assignment_check: AssignmentCheck::default(),
            initial_delay: None,
            storing: false,
            persisted: false,
        }
    }

    /// The compact form, if the group is in state Empty and expects no member.
    pub fn to_idle(&self) -> Option<IdleGroup> {
        (self.state == GroupState::Empty && self.pending_join.is_empty()).then(|| IdleGroup {
            state_unix_ms: self.state_unix_ms.unwrap_or(-1),
            protocol_type: match self.is_consumer_group() {
                true => Some(SHARED_CONSUMER.clone()),
                false => self.protocol_type.clone(),
            },
            generation: self.generation,
            persisted: self.persisted,
        })
    }

    /// The inverse of [`to_idle`](Self::to_idle).
    pub fn from_idle(group_id: GroupId, idle: &IdleGroup) -> Self {
        let mut group = Self::new(group_id, idle.state_unix_ms);
        group.state_unix_ms = Some(idle.state_unix_ms).filter(|ms| *ms >= 0);
        group.protocol_type.clone_from(&idle.protocol_type);
        group.generation = idle.generation;
        group.persisted = idle.persisted;
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// Estimated memory of the group and its members, in constant time.
    pub fn memory_bytes(&self) -> usize {
        let topics = self.subscribed_topics.as_ref().map_or(0, BTreeSet::len) * LIST_ENTRY_BYTES;
        ACTIVE_GROUP_BYTES + self.protocol_type.as_deref().map_or(0, shared_text_bytes) + topics + self.member_bytes
    }

    /// Panics unless the running total equals a full recount.
    #[cfg(test)]
    pub fn check_counts(&self) {
        let pending: usize = self.pending_join.iter().map(|id| pending_member_bytes(id)).sum();
        assert_eq!(self.member_bytes, pending + self.members().map(Member::memory_bytes).sum::<usize>());
    }

    /// Restores a group from its record: Stable with the members of that generation, or Empty.
    pub fn from_record(group_id: GroupId, record: &GroupMetadata) -> Self {
        let mut group = Self::new(group_id, record.state_unix_ms);
        group.state = if record.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        group.state_unix_ms = Some(record.state_unix_ms).filter(|ms| *ms >= 0);
        group.protocol_type = Some(record.protocol_type.clone()).filter(|t| !t.is_empty());
        group.protocol.clone_from(&record.protocol);
        group.generation = record.generation;
        group.persisted = true;
        for stored in &record.members {
            let protocol = record.protocol.clone().expect("a record with members has a protocol: the decoder checks");
            group.add(Member {
                member_id: stored.member_id.clone(),
                group_instance_id: stored.group_instance_id.clone(),
                client_id: stored.client_id.clone(),
                client_host: stored.client_host.clone(),
                rebalance_timeout_ms: stored.rebalance_timeout_ms,
                session_timeout_ms: stored.session_timeout_ms,
                protocols: vec![JoinProtocol { name: protocol, metadata: stored.subscription.clone() }],
                assignment: stored.assignment.clone(),
                is_new: false,
                awaiting_join: None,
                awaiting_sync: None,
                awaited_until: None,
                rejoin_budget: RejoinBudget::default(),
            });
        }
        group.leader = record.leader.clone().filter(|leader| group.members.contains_key(leader));
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// The group's current state as a record. `assignment` returns the assignment of each member.
    pub fn to_record(&self, assignment: impl Fn(&Member) -> Bytes) -> GroupMetadata {
        let member = |member: &Member| StoredMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(self.protocol.as_deref()),
            assignment: assignment(member),
        };
        GroupMetadata {
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| "".into()),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_unix_ms: self.state_unix_ms.unwrap_or(-1),
            members: self.members.values().map(member).collect(),
        }
    }

    pub fn transition(&mut self, state: GroupState, unix_ms: i64) {
        tracing::info!(group = &*self.group_id, generation = self.generation, from = %self.state, to = %state, members = self.members.len(), "group state changed");
        self.state = state;
        self.state_unix_ms = Some(unix_ms);
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    /// Runs `change` on a member; `None` if there is no such member.
    pub fn update_member<R>(&mut self, id: &str, change: impl FnOnce(&mut Member) -> R) -> Option<R> {
        let member = self.members.get_mut(id)?;
        self.member_bytes -= member.memory_bytes();
        let result = change(member);
        self.member_bytes += member.memory_bytes();
        Some(result)
    }

    /// The ids that were issued with MEMBER_ID_REQUIRED and have not joined yet.
    pub fn pending_join(&self) -> &BTreeSet<MemberId> {
        &self.pending_join
    }

    pub fn add_pending(&mut self, id: MemberId) {
        let bytes = pending_member_bytes(&id);
        if self.pending_join.insert(id) {
            self.member_bytes += bytes;
        }
    }

    /// Returns whether `id` was pending.
    pub fn remove_pending(&mut self, id: &str) -> bool {
        let was_pending = self.pending_join.remove(id);
        if was_pending {
            self.member_bytes -= pending_member_bytes(id);
        }
        was_pending
    }

    pub fn size(&self) -> usize {
        self.members.len()
    }

    pub fn awaiting_join(&self) -> usize {
        self.awaiting_join
    }

    pub fn static_member(&self, instance_id: &str) -> Option<&MemberId> {
        self.static_members.get(instance_id)
    }

    pub fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    pub fn has_all_joined(&self) -> bool {
        self.awaiting_join == self.members.len() && self.pending_join.is_empty()
    }

    pub fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|member| millis(member.rebalance_timeout_ms)).max().unwrap_or_default()
    }

    pub fn add(&mut self, member: Member) {
        if let Some(instance) = &member.group_instance_id {
            self.static_members.insert(instance.clone(), member.member_id.clone());
        }
        self.leader.get_or_insert_with(|| member.member_id.clone());
        self.count_protocols(&member.protocols, 1);
        self.awaiting_join += usize::from(member.awaiting_join.is_some());
        self.remove_pending(&member.member_id);
        self.member_bytes += member.memory_bytes();
        self.members.insert(member.member_id.clone(), member);
    }

    /// Removes a member or a pending member. The caller must respond to its waiting requests.
    pub fn remove(&mut self, id: &str) -> Option<Member> {
        self.remove_pending(id);
        self.pending_sync.remove(id);
        let member = self.members.remove(id)?;
        self.member_bytes -= member.memory_bytes();
        self.count_protocols(&member.protocols, -1);
        self.awaiting_join -= usize::from(member.awaiting_join.is_some());
        if let Some(instance) = &member.group_instance_id {
            self.static_members.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives the static member `instance_id` a new member id, and keeps its other state. Returns
    /// the old id with its waiting JoinGroup and SyncGroup.
    pub fn replace_static(
        &mut self,
        instance_id: &Arc<str>,
        new_id: &MemberId,
    ) -> (MemberId, Option<RequestId>, Option<RequestId>) {
        let old_id = self.static_members.get(instance_id).cloned().expect("the caller found the instance id");
        let mut member = self.members.remove(&old_id).expect("static_members names members");
        let (waiting_join, waiting_sync) = (member.awaiting_join.take(), member.awaiting_sync.take());
        self.awaiting_join -= usize::from(waiting_join.is_some());
        self.pending_sync.remove(&old_id);
        self.member_bytes -= member.memory_bytes();
        member.member_id = new_id.clone();
        self.member_bytes += member.memory_bytes();
        self.members.insert(new_id.clone(), member);
        self.static_members.insert(instance_id.clone(), new_id.clone());
        if self.is_leader(&old_id) {
            self.leader = Some(new_id.clone());
        }
        (old_id, waiting_join, waiting_sync)
    }

    /// Parks a JoinGroup, and returns the one that it replaces.
    pub fn park_join(&mut self, id: &str, request: RequestId) -> Option<RequestId> {
        let member = self.members.get_mut(id)?;
        let old = member.awaiting_join.replace(request);
        self.awaiting_join += usize::from(old.is_none());
        old
    }

    /// Takes a member's parked JoinGroup. The caller must respond to it.
    pub fn take_join(&mut self, id: &str) -> Option<RequestId> {
        let request = self.members.get_mut(id)?.awaiting_join.take();
        self.awaiting_join -= usize::from(request.is_some());
        request
    }

    pub fn set_protocols(&mut self, id: &str, protocols: Vec<JoinProtocol>) {
        let replace = |member: &mut Member| std::mem::replace(&mut member.protocols, protocols.clone());
        let Some(old) = self.update_member(id, replace) else { return };
        self.count_protocols(&old, -1);
        self.count_protocols(&protocols, 1);
    }

    fn count_protocols(&mut self, protocols: &[JoinProtocol], by: isize) {
        for protocol in protocols {
            let count = self.protocol_support.entry(protocol.name.clone()).or_default();
            *count = count.saturating_add_signed(by);
            if *count == 0 {
                self.protocol_support.remove(&protocol.name);
            }
        }
    }

    /// Whether a member may join with these protocols: it needs the group's protocol type, and at
    /// least one protocol that all members support.
    pub fn supports(&self, protocol_type: &str, protocols: &[JoinProtocol]) -> bool {
        if self.state == GroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let by_all = |p: &JoinProtocol| self.protocol_support.get(&p.name).copied().unwrap_or(0) == self.members.len();
        self.protocol_type.as_deref() == Some(protocol_type) && protocols.iter().any(by_all)
    }

    /// Of the protocols that all members support, the one that most prefer. In a tie, the first by
    /// name.
    pub fn select_protocol(&self) -> Option<Arc<str>> {
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for member in self.members.values() {
            let common = |p: &&JoinProtocol| self.protocol_support.get(&p.name) == Some(&self.members.len());
            if let Some(choice) = member.protocols.iter().find(common) {
                *votes.entry(&choice.name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.clone())
    }

    /// Keeps the leader if it has rejoined, and otherwise elects the first member that has. Returns
    /// `false` if no member has rejoined.
    pub fn elect_joined_leader(&mut self) -> bool {
        let joined = |member: &&Member| member.awaiting_join.is_some();
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id)).filter(joined);
        let elected = leader.or_else(|| self.members.values().find(joined)).map(|member| member.member_id.clone());
        let found = elected.is_some();
        if found {
            self.leader = elected;
        }
        found
    }

    /// All members, for the leader's JoinGroup response.
    pub fn joined_members(&self) -> Vec<JoinedMember> {
        let member = |member: &Member| JoinedMember {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(self.protocol.as_deref()),
        };
        self.members.values().map(member).collect()
    }

    /// The union of the members' subscriptions; `None` unless all are in the consumer protocol's
    /// format.
    pub fn compute_subscribed_topics(&self) -> Option<BTreeSet<TopicName>> {
        if !self.is_consumer_group() {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscribed_topics(&member.metadata(self.protocol.as_deref()))?);
        }
        Some(topics)
    }

    /// The topics that a member subscribes to; `None` unless its metadata is a consumer's.
    pub fn topics_of(&self, id: &str) -> Option<BTreeSet<TopicName>> {
        let member = self.member(id).filter(|_| self.is_consumer_group())?;
        subscribed_topics(&member.metadata(self.protocol.as_deref())).map(BTreeSet::from_iter)
    }

    pub fn is_consumer_group(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether the offsets of `topic` are in use. True for a consumer group whose subscriptions
    /// cannot be read.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed_topics.as_ref().map_or_else(|| self.is_consumer_group(), |topics| topics.contains(topic))
    }

    /// Checks that `id` is a member, and that no other member has taken over its instance id
    /// (KIP-345).
    pub fn validate_member(&self, id: &str, instance_id: Option<&str>) -> Result<(), CoordinatorError> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(CoordinatorError::UnknownMemberId),
                Some(known) if &**known != id => return Err(CoordinatorError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(CoordinatorError::UnknownMemberId) }
    }

    /// The latest time at which a member may have read `topic`, in milliseconds since 1970. It is 0
    /// if unknown, and `None` while a member may still read it.
    pub fn topic_unused_since(&self, topic: &str) -> Option<i64> {
        let is_unused = match self.state {
            GroupState::Empty => self.pending_join.is_empty(),
            GroupState::Stable => self.subscribed_topics.as_ref().is_some_and(|topics| !topics.contains(topic)),
            _ => false,
        };
        is_unused.then(|| self.state_unix_ms.filter(|_| self.protocol_type.is_some()).unwrap_or(0))
    }
}

/// Converts the milliseconds of a request. A negative value counts as zero.
pub fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
