//! The transitions of a classic group: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and timeouts.
//!
//! The behaviour follows Kafka's `GroupMetadataManager`. The table of transitions is in
//! [`group`](crate::group).

use super::group::{ClassicGroup, GroupState, InitialDelay, Member, millis};
use crate::group::config::GroupConfig;
use crate::group::rebalances::{Cause, GroupEvent, RebalanceLog};
use crate::group::records::{GroupChange, GroupMetadata, encoded_group_bytes};
use crate::group::timer_key::TimerKey;
use crate::group::types::{
    GroupResponse, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, JoinProtocol, LeftMember, MemberId,
    MemberIdentity, SyncGroupRequest, SyncGroupResponse,
};
use crate::{CoordinatorError, Now, Output, RequestId, Timers};
use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long after an outage, in which the coordinator refused heartbeats, a rebalance waits for a
/// member whose session ran out during it. It is the clients' default heartbeat interval.
const OUTAGE_GRACE: Duration = Duration::from_secs(3);

/// What a classic group uses of its shard (the state of its `__consumer_offsets` partition) while
/// it handles one event.
pub struct Context<'a> {
    pub now: Now,
    pub config: &'a GroupConfig,
    /// The largest value that this group's record may have, in bytes.
    pub record_bytes_max: usize,
    pub timers: &'a mut Timers<TimerKey>,
    pub random: &'a mut StdRng,
    pub out: &'a mut Output<GroupChange, GroupResponse>,
    pub(in crate::group) rebalances: &'a mut RebalanceLog,
}

impl Context<'_> {
    fn schedule(&mut self, key: TimerKey, after: Duration) {
        self.timers.schedule(key, self.now.monotonic + after);
    }

    fn new_member_id(&mut self, prefix: &str) -> MemberId {
        let mut bytes = [0; 16];
        self.random.fill_bytes(&mut bytes);
        format!("{prefix}-{}", uuid::Builder::from_random_bytes(bytes).into_uuid()).into()
    }

    fn refuse_join(&mut self, request: RequestId, member_id: MemberId, error: CoordinatorError) {
        self.out.respond(request, GroupResponse::Join(JoinGroupResponse::refused(member_id, error)));
    }
}

impl ClassicGroup {
    /// Handles JoinGroup. The caller has created the group if it was missing.
    pub fn join(&mut self, cx: &mut Context<'_>, request: RequestId, mut join: JoinGroupRequest) {
        keep_first_of_each_name(&mut join.protocols);
        if !self.accepts(cx.config, &join.member_id) {
            if let Some(member) = self.remove(&join.member_id) {
                self.refuse_waiting(cx, &member, CoordinatorError::UnknownMemberId);
            }
            cx.refuse_join(request, "".into(), CoordinatorError::GroupMaxSizeReached);
            self.complete_join_if_all_joined(cx);
        } else if !self.supports(&join.protocol_type, &join.protocols) {
            cx.refuse_join(request, join.member_id, CoordinatorError::InconsistentGroupProtocol);
        } else if join.member_id.is_empty() {
            self.join_new(cx, request, join);
        } else if self.pending_join().contains(&join.member_id) {
            // A pending member is dynamic, so a request with an instance id is from another client.
            match join.group_instance_id {
                Some(_) => cx.refuse_join(request, join.member_id, CoordinatorError::UnknownMemberId),
                None => self.add_and_rebalance(cx, request, join.member_id.clone(), join),
            }
        } else {
            match self.validate_member(&join.member_id, join.group_instance_id.as_deref()) {
                Err(error) => cx.refuse_join(request, join.member_id, error),
                Ok(()) => self.join_again(cx, request, join),
            }
        }
    }

    /// Applies `group.max.size`. During the join phase only the members that have rejoined count,
    /// so the last ones to arrive are refused.
    fn accepts(&self, config: &GroupConfig, id: &str) -> bool {
        let known = self.member(id);
        match self.state {
            GroupState::Empty => true,
            GroupState::PreparingRebalance => {
                known.is_some_and(|member| member.awaiting_join.is_some()) || self.awaiting_join() < config.size_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => known.is_some() || self.size() < config.size_max,
        }
    }

    fn join_new(&mut self, cx: &mut Context<'_>, request: RequestId, join: JoinGroupRequest) {
        match &join.group_instance_id {
            Some(instance) => {
                let instance = instance.clone();
                let id = cx.new_member_id(&instance);
                if self.static_member(&instance).is_some() {
                    self.take_over_static(cx, request, &instance, id, join);
                } else {
                    self.add_and_rebalance(cx, request, id, join);
                }
            }
            None => {
                let id = cx.new_member_id(&join.client_id);
                if join.requires_known_member_id {
                    self.add_pending(id.clone());
                    cx.schedule(self.session_key(&id), millis(join.session_timeout_ms));
                    cx.refuse_join(request, id, CoordinatorError::MemberIdRequired);
                } else {
                    self.add_and_rebalance(cx, request, id, join);
                }
            }
        }
    }

    fn join_again(&mut self, cx: &mut Context<'_>, request: RequestId, join: JoinGroupRequest) {
        let id = join.member_id.clone();
        self.end_silence(&id);
        let unchanged = self.member(&id).is_some_and(|member| member.protocols == join.protocols);
        match self.state {
            GroupState::PreparingRebalance => self.update_and_rebalance(cx, request, join),
            // The first response may have been lost, so repeat it. Changed protocols start a new
            // rebalance.
            GroupState::CompletingRebalance if unchanged => {
                let response = self.joined_response(&id);
                cx.out.respond(request, GroupResponse::Join(response));
            }
            // A leader rejoins to request a rebalance, because it saw the topics change. A follower
            // only gets the current generation, and continues with SyncGroup.
            GroupState::Stable if unchanged && !self.is_leader(&id) => {
                let response = self.joined_response(&id);
                cx.out.respond(request, GroupResponse::Join(response));
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.record_event(cx, Cause::Rejoined, &id);
                self.update_and_rebalance(cx, request, join);
            }
            GroupState::Empty => cx.refuse_join(request, id, CoordinatorError::UnknownMemberId),
        }
    }

    fn add_and_rebalance(&mut self, cx: &mut Context<'_>, request: RequestId, id: MemberId, join: JoinGroupRequest) {
        if self.size() == 0 {
            self.protocol_type = Some(join.protocol_type);
        }
        if let Some(initial) = &mut self.initial_delay {
            initial.new_member_added = true;
        }
        self.add(Member {
            member_id: id.clone(),
            group_instance_id: join.group_instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms.max(0),
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            is_new: true,
            awaiting_join: Some(request),
            awaiting_sync: None,
            awaited_until: None,
            rejoin_budget: Default::default(),
        });
        self.record_event(cx, Cause::Joined, &id);
        // A new member sends no heartbeats before its JoinGroup returns. This timeout removes it if
        // its client has gone.
        cx.schedule(self.session_key(&id), cx.config.new_member_join_timeout);
        self.rebalance_or_complete_join(cx);
    }

    fn update_and_rebalance(&mut self, cx: &mut Context<'_>, request: RequestId, join: JoinGroupRequest) {
        self.update(cx, request, join);
        self.rebalance_or_complete_join(cx);
    }

    fn update(&mut self, cx: &mut Context<'_>, request: RequestId, join: JoinGroupRequest) {
        let id = join.member_id;
        self.set_protocols(&id, join.protocols);
        self.update_member(&id, |member| {
            member.rebalance_timeout_ms = join.rebalance_timeout_ms.max(0);
            member.session_timeout_ms = join.session_timeout_ms;
            member.client_id = join.client_id;
            member.client_host = join.client_host;
        });
        if let Some(superseded) = self.park_join(&id, request) {
            cx.refuse_join(superseded, id, CoordinatorError::RebalanceInProgress);
        }
    }

    /// Gives a restarted static member a new id and fences the old one (KIP-345). A stable group
    /// rebalances only if the chosen protocol or the member's topics change.
    fn take_over_static(
        &mut self,
        cx: &mut Context<'_>,
        request: RequestId,
        instance: &Arc<str>,
        id: MemberId,
        mut join: JoinGroupRequest,
    ) {
        let leader_before = self.leader.clone();
        if let Some(old_id) = self.static_member(instance) {
            self.record_event(cx, Cause::Replaced, old_id);
        }
        let (old_id, join_waiting, sync_waiting) = self.replace_static(instance, &id);
        tracing::info!(
            group = &*self.group_id,
            instance = &**instance,
            old = &*old_id,
            new = &*id,
            "static member replaced"
        );
        cx.timers.cancel(&self.session_key(&old_id));
        if let Some(waiting) = join_waiting {
            cx.refuse_join(waiting, old_id, CoordinatorError::FencedInstanceId);
        }
        if let Some(waiting) = sync_waiting {
            cx.out.refuse(waiting, CoordinatorError::FencedInstanceId);
        }
        let can_skip_assignment = join.supports_skipping_assignment;
        let topics_before = self.topics_of(&id);
        join.member_id = id.clone();
        self.update(cx, request, join);
        self.record_event(cx, Cause::Joined, &id);
        self.restart_session(cx, &id);
        match self.state {
            GroupState::Stable => {
                let record = self.to_record(|member| member.assignment.clone());
                let keeps_assignment = self.select_protocol() == self.protocol && self.topics_of(&id) == topics_before;
                if !keeps_assignment || encoded_group_bytes(&record) > cx.record_bytes_max {
                    return self.rebalance_or_complete_join(cx);
                }
                self.take_join(&id);
                let mut response = self.joined_response(&id);
                if can_skip_assignment {
                    response.skip_assignment = self.is_leader(&id);
                } else {
                    // An older client cannot skip the assignment. If the response names its old id
                    // as the leader, it acts as a follower and does not assign.
                    response.members.clear();
                    response.leader = leader_before.unwrap_or_else(|| "".into());
                }
                self.write(cx, record);
                cx.out.respond_written(request, GroupResponse::Join(response));
            }
            // The leader may have received the old id, so its assignment would omit this member.
            GroupState::CompletingRebalance => self.prepare_rebalance(cx),
            GroupState::PreparingRebalance | GroupState::Empty => self.complete_join_if_all_joined(cx),
        }
    }

    fn rebalance_or_complete_join(&mut self, cx: &mut Context<'_>) {
        match self.state {
            GroupState::PreparingRebalance => self.complete_join_if_all_joined(cx),
            _ => self.prepare_rebalance(cx),
        }
    }

    /// Enters PreparingRebalance. Waiting SyncGroups fail, so that their members rejoin.
    pub fn prepare_rebalance(&mut self, cx: &mut Context<'_>) {
        cx.rebalances.count(cx.now, &self.group_id, "classic");
        if self.state == GroupState::CompletingRebalance {
            self.abandon_assignment(cx, CoordinatorError::RebalanceInProgress);
        }
        self.pending_sync.clear();
        self.storing = false;
        cx.timers.cancel(&TimerKey::Sync(self.group_id.clone()));
        cx.timers.cancel(&TimerKey::Store(self.group_id.clone()));
        let first = self.state == GroupState::Empty;
        self.transition(GroupState::PreparingRebalance, cx.now.unix_ms);
        if first {
            let delay = cx.config.initial_rebalance_delay;
            let remaining = self.rebalance_timeout().saturating_sub(delay);
            self.initial_delay = Some(InitialDelay { delay, remaining, new_member_added: false });
            cx.schedule(TimerKey::Join(self.group_id.clone()), delay);
        } else if self.has_all_joined() {
            self.complete_join(cx);
        } else {
            cx.schedule(TimerKey::Join(self.group_id.clone()), self.rebalance_timeout());
            self.shorten_silent_sessions(cx);
        }
    }

    fn complete_join_if_all_joined(&mut self, cx: &mut Context<'_>) {
        // The first rebalance ends only when its initial delay has passed.
        if self.state == GroupState::PreparingRebalance && self.initial_delay.is_none() && self.has_all_joined() {
            self.complete_join(cx);
        }
    }

    /// Ends the join phase, or extends the initial delay if more members have joined.
    pub fn join_timer(&mut self, cx: &mut Context<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }
        match self.initial_delay {
            Some(initial) if initial.new_member_added && !initial.remaining.is_zero() => {
                let delay = cx.config.initial_rebalance_delay.min(initial.remaining);
                let remaining = initial.remaining.saturating_sub(initial.delay);
                self.initial_delay = Some(InitialDelay { delay, remaining, new_member_added: false });
                cx.schedule(TimerKey::Join(self.group_id.clone()), delay);
            }
            _ => self.complete_join(cx),
        }
    }

    /// Moves from PreparingRebalance to CompletingRebalance, or to Empty if no member is left.
    /// Dynamic members that did not rejoin are removed; static ones stay until their session ends.
    fn complete_join(&mut self, cx: &mut Context<'_>) {
        cx.timers.cancel(&TimerKey::Join(self.group_id.clone()));
        let absent = |m: &&Member| m.awaiting_join.is_none() && m.group_instance_id.is_none();
        let absent: Vec<_> = self.members().filter(absent).map(|m| m.member_id.clone()).collect();
        for id in absent {
            tracing::info!(
                group = &*self.group_id,
                member = &*id,
                "member removed: did not join the rebalance in time"
            );
            self.record_event(cx, Cause::TooSlow, &id);
            cx.timers.cancel(&self.session_key(&id));
            self.remove(&id);
        }
        if !self.elect_joined_leader() && self.size() > 0 {
            // Only absent static members remain. Wait until one rejoins or their sessions end.
            self.initial_delay = None;
            cx.schedule(TimerKey::Join(self.group_id.clone()), self.rebalance_timeout());
            return;
        }
        self.initial_delay = None;
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_sync.clear();
        self.protocol = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        if self.size() == 0 {
            self.leader = None;
            self.transition(GroupState::Empty, cx.now.unix_ms);
            let record = self.to_record(|_| Bytes::new());
            self.write(cx, record);
            return;
        }
        self.transition(GroupState::CompletingRebalance, cx.now.unix_ms);
        let ids: Vec<_> = self.members().map(|m| m.member_id.clone()).collect();
        for id in ids {
            if let Some(request) = self.take_join(&id) {
                let response = self.joined_response(&id);
                cx.out.respond(request, GroupResponse::Join(response));
            }
            self.update_member(&id, |member| member.is_new = false);
            self.restart_session(cx, &id);
            self.pending_sync.insert(id);
        }
        cx.schedule(TimerKey::Sync(self.group_id.clone()), self.rebalance_timeout());
    }

    fn joined_response(&self, id: &MemberId) -> JoinGroupResponse {
        JoinGroupResponse {
            error: None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_else(|| "".into()),
            skip_assignment: false,
            member_id: id.clone(),
            members: if self.is_leader(id) { self.joined_members() } else { Vec::new() },
        }
    }

    /// Handles SyncGroup.
    pub fn sync(&mut self, cx: &mut Context<'_>, request: RequestId, sync: SyncGroupRequest) {
        let id = sync.member_id.clone();
        if let Err(error) = self.validate_sync(&sync) {
            return cx.out.refuse(request, error);
        }
        match self.state {
            GroupState::Empty => cx.out.refuse(request, CoordinatorError::UnknownMemberId),
            GroupState::PreparingRebalance => cx.out.refuse(request, CoordinatorError::RebalanceInProgress),
            GroupState::CompletingRebalance => {
                let parked = self.update_member(&id, |member| member.awaiting_sync.replace(request));
                if let Some(superseded) = parked.expect("validated as a member") {
                    cx.out.refuse(superseded, CoordinatorError::RebalanceInProgress);
                }
                self.record_sync(cx, &id);
                // A leader that repeats its SyncGroup gets its first assignment, because that one
                // is being written to the log.
                if self.is_leader(&id) && !self.storing {
                    self.store_assignment(cx, sync.assignments);
                }
            }
            GroupState::Stable => {
                self.record_sync(cx, &id);
                let assignment = self.member(&id).map(|member| member.assignment.clone()).unwrap_or_default();
                let response = self.synced_response(assignment);
                cx.out.respond(request, response);
            }
        }
    }

    fn validate_sync(&self, sync: &SyncGroupRequest) -> Result<(), CoordinatorError> {
        self.validate_member(&sync.member_id, sync.group_instance_id.as_deref())?;
        let differs = |requested: &Option<Arc<str>>, known: &Option<Arc<str>>| {
            requested.is_some() && known.is_some() && requested != known
        };
        if sync.generation != self.generation {
            Err(CoordinatorError::IllegalGeneration)
        } else if differs(&sync.protocol_type, &self.protocol_type) || differs(&sync.protocol_name, &self.protocol) {
            Err(CoordinatorError::InconsistentGroupProtocol)
        } else {
            Ok(())
        }
    }

    fn record_sync(&mut self, cx: &mut Context<'_>, id: &str) {
        self.end_silence(id);
        if self.pending_sync.remove(id) && self.pending_sync.is_empty() {
            cx.timers.cancel(&TimerKey::Sync(self.group_id.clone()));
        }
    }

    /// Writes the leader's assignment. Members get it once it is committed, in
    /// [`assignment_committed`](Self::assignment_committed).
    fn store_assignment(&mut self, cx: &mut Context<'_>, assignments: Vec<(MemberId, Bytes)>) {
        let assignments: BTreeMap<_, _> = assignments.into_iter().collect();
        let record = self.to_record(|member| assignments.get(&member.member_id).cloned().unwrap_or_default());
        let bytes = encoded_group_bytes(&record);
        if bytes > cx.record_bytes_max {
            tracing::warn!(
                group = &*self.group_id,
                bytes,
                limit = cx.record_bytes_max,
                "the group's subscriptions and assignments are too large; raise max.message.bytes of __consumer_offsets"
            );
            self.abandon_assignment(cx, CoordinatorError::UnknownServerError);
            return self.prepare_rebalance(cx);
        }
        self.storing = true;
        cx.schedule(TimerKey::Store(self.group_id.clone()), cx.config.offset_commit_timeout);
        self.write(cx, record);
    }

    /// Moves from CompletingRebalance to Stable, because the record of this generation is
    /// committed. Ignores the record of an older generation or of an abandoned assignment.
    pub fn assignment_committed(&mut self, cx: &mut Context<'_>, record: &GroupMetadata) {
        if self.state != GroupState::CompletingRebalance || !self.storing || record.generation != self.generation {
            return;
        }
        self.storing = false;
        cx.timers.cancel(&TimerKey::Store(self.group_id.clone()));
        for stored in &record.members {
            self.update_member(&stored.member_id, |member| member.assignment = stored.assignment.clone());
        }
        self.transition(GroupState::Stable, cx.now.unix_ms);
        let ids: Vec<_> = self.members().map(|m| m.member_id.clone()).collect();
        for id in ids {
            let take = |member: &mut Member| Some((member.awaiting_sync.take()?, member.assignment.clone()));
            if let Some((request, assignment)) = self.update_member(&id, take).flatten() {
                let response = self.synced_response(assignment);
                cx.out.respond(request, response);
                self.restart_session(cx, &id);
            }
        }
    }

    /// Abandons an assignment that did not commit in time, and rebalances. If the record commits
    /// later, a failover may load a generation that no member has; the members then rejoin.
    pub fn store_timer(&mut self, cx: &mut Context<'_>) {
        if self.state == GroupState::CompletingRebalance && self.storing {
            self.abandon_assignment(cx, CoordinatorError::CoordinatorNotAvailable);
            self.prepare_rebalance(cx);
        }
    }

    fn synced_response(&self, assignment: Bytes) -> GroupResponse {
        GroupResponse::Sync(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
        })
    }

    fn abandon_assignment(&mut self, cx: &mut Context<'_>, error: CoordinatorError) {
        let ids: Vec<_> = self.members().map(|m| m.member_id.clone()).collect();
        for id in ids {
            let waiting = self.update_member(&id, |member| {
                member.assignment = Bytes::new();
                member.awaiting_sync.take()
            });
            if let Some(request) = waiting.flatten() {
                cx.out.refuse(request, error);
                self.restart_session(cx, &id);
            }
        }
    }

    /// Removes the members that sent no SyncGroup, whose partitions would stay unread, and
    /// rebalances.
    pub fn sync_timer(&mut self, cx: &mut Context<'_>) {
        if self.pending_sync.is_empty() || matches!(self.state, GroupState::Empty | GroupState::PreparingRebalance) {
            return;
        }
        for id in std::mem::take(&mut self.pending_sync) {
            tracing::info!(group = &*self.group_id, member = &*id, "member removed: did not send SyncGroup in time");
            self.record_event(cx, Cause::TooSlow, &id);
            cx.timers.cancel(&self.session_key(&id));
            self.remove(&id);
        }
        self.prepare_rebalance(cx);
    }

    /// Handles Heartbeat.
    pub fn heartbeat(&mut self, cx: &mut Context<'_>, heartbeat: &HeartbeatRequest) -> Result<(), CoordinatorError> {
        self.validate_member(&heartbeat.member_id, heartbeat.group_instance_id.as_deref())?;
        if heartbeat.generation != self.generation {
            return Err(CoordinatorError::IllegalGeneration);
        }
        match self.state {
            GroupState::Empty => Err(CoordinatorError::UnknownMemberId),
            GroupState::PreparingRebalance => {
                self.restart_session(cx, &heartbeat.member_id);
                Err(CoordinatorError::RebalanceInProgress)
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.restart_session(cx, &heartbeat.member_id);
                Ok(())
            }
        }
    }

    /// Handles LeaveGroup.
    pub fn leave(&mut self, cx: &mut Context<'_>, members: Vec<MemberIdentity>) -> Vec<LeftMember> {
        let mut left = Vec::with_capacity(members.len());
        let mut any = false;
        for identity in members {
            let error = self.leave_one(cx, &identity).err();
            any |= error.is_none();
            left.push(LeftMember { identity, error });
        }
        if any {
            self.members_left(cx);
        }
        left
    }

    fn leave_one(&mut self, cx: &mut Context<'_>, identity: &MemberIdentity) -> Result<(), CoordinatorError> {
        let instance = identity.group_instance_id.as_deref();
        let id = if identity.member_id.is_empty() {
            let known = instance.and_then(|instance| self.static_member(instance));
            known.cloned().ok_or(CoordinatorError::UnknownMemberId)?
        } else {
            if !self.pending_join().contains(&identity.member_id) {
                self.validate_member(&identity.member_id, instance)?;
            }
            identity.member_id.clone()
        };
        self.record_event(cx, Cause::Left, &id);
        self.evict_member(cx, &id);
        Ok(())
    }

    fn evict_member(&mut self, cx: &mut Context<'_>, id: &str) {
        cx.timers.cancel(&self.session_key(id));
        if let Some(member) = self.remove(id) {
            self.refuse_waiting(cx, &member, CoordinatorError::UnknownMemberId);
        }
    }

    fn refuse_waiting(&mut self, cx: &mut Context<'_>, member: &Member, error: CoordinatorError) {
        if let Some(request) = member.awaiting_join {
            cx.refuse_join(request, "".into(), error);
        }
        if let Some(request) = member.awaiting_sync {
            cx.out.refuse(request, error);
        }
    }

    fn members_left(&mut self, cx: &mut Context<'_>) {
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(cx),
            GroupState::PreparingRebalance => self.complete_join_if_all_joined(cx),
            GroupState::Empty => {}
        }
    }

    /// Removes a member whose session has expired, unless its waiting request exempts it.
    pub fn session_timer(&mut self, cx: &mut Context<'_>, id: &str) {
        if self.remove_pending(id) {
            return self.complete_join_if_all_joined(cx);
        }
        if self.member(id).is_some_and(|member| !member.has_satisfied_heartbeat()) {
            tracing::info!(group = &*self.group_id, member = id, "member removed: session timed out");
            self.record_event(cx, Cause::SessionExpired, id);
            if self.member(id).is_some_and(|member| member.awaited_until.is_some()) {
                // JoinGroups that clients abandoned during the outage were issued ids too. A client
                // that is still there gets UNKNOWN_MEMBER_ID and requests another.
                for pending in self.pending_join().clone() {
                    self.evict_member(cx, &pending);
                }
            }
            self.evict_member(cx, id);
            self.members_left(cx);
        }
    }

    /// Restarts the member's session timeout.
    pub fn restart_session(&mut self, cx: &mut Context<'_>, id: &str) {
        if let Some(member) = self.member(id) {
            cx.schedule(self.session_key(id), member.session_timeout());
            self.end_silence(id);
        }
    }

    /// Ends the wait for a member that had sent nothing since an outage ([`Self::resumed`]).
    fn end_silence(&mut self, id: &str) {
        if self.member(id).is_some_and(|member| member.awaited_until.is_some()) {
            self.update_member(id, |member| member.awaited_until = None);
        }
    }

    /// Restarts the sessions after the coordinator refused heartbeats for `stopped`, by which the
    /// timers were postponed. New members send no heartbeats, and keep their deadline.
    ///
    /// A client may have abandoned its member id meanwhile and joined again, as librdkafka does. So
    /// a rebalance waits for a silent member only as long as its old session would have lasted.
    pub fn resumed(&mut self, cx: &mut Context<'_>, stopped: Duration) {
        let ids: Vec<_> = self.members().filter(|m| !m.is_new).map(|m| m.member_id.clone()).collect();
        for id in ids {
            let session_end = cx.timers.deadline(&self.session_key(&id)).map(|at| at.saturating_sub(stopped));
            let session_end = self.member(&id).and_then(|member| member.awaited_until).or(session_end);
            self.restart_session(cx, &id);
            let earliest = cx.now.monotonic + OUTAGE_GRACE;
            self.update_member(&id, |member| member.awaited_until = session_end.map(|at| at.max(earliest)));
        }
        if self.state == GroupState::PreparingRebalance {
            self.shorten_silent_sessions(cx);
        }
    }

    /// Makes the members that have sent nothing since an outage expire at their `awaited_until`, so
    /// that they do not stall a rebalance.
    fn shorten_silent_sessions(&self, cx: &mut Context<'_>) {
        for member in self.members() {
            if let Some(at) = member.awaited_until {
                cx.timers.schedule(self.session_key(&member.member_id), at);
            }
        }
    }

    /// Restarts the sessions after a load or a downgrade. Rebalances if the group has no leader,
    /// or exceeds a lowered `group.max.size`.
    pub fn loaded(&mut self, cx: &mut Context<'_>) {
        let ids: Vec<_> = self.members().map(|m| m.member_id.clone()).collect();
        for id in ids {
            self.restart_session(cx, &id);
        }
        if self.size() > cx.config.size_max || (self.size() > 0 && self.leader.is_none()) {
            self.prepare_rebalance(cx);
        }
    }

    /// Cancels the timers of a deleted or converted group, and makes waiting members rejoin.
    pub fn dissolve(&self, cx: &mut Context<'_>) {
        for member in self.members() {
            if let Some(request) = member.awaiting_join {
                cx.refuse_join(request, member.member_id.clone(), CoordinatorError::RebalanceInProgress);
            }
            if let Some(request) = member.awaiting_sync {
                cx.out.refuse(request, CoordinatorError::RebalanceInProgress);
            }
        }
        for id in self.members().map(|m| &m.member_id).chain(self.pending_join()) {
            cx.timers.cancel(&self.session_key(id));
        }
        for key in [TimerKey::Join, TimerKey::Sync, TimerKey::Store] {
            cx.timers.cancel(&key(self.group_id.clone()));
        }
    }

    fn write(&mut self, cx: &mut Context<'_>, record: GroupMetadata) {
        self.persisted = true;
        cx.out.write(GroupChange::Group { group_id: self.group_id.clone(), value: Some(record) });
    }

    /// Adds a change of a current member to the group's history.
    fn record_event(&self, cx: &mut Context<'_>, cause: Cause, id: &str) {
        if let Some(Member { client_id, client_host, .. }) = self.member(id) {
            cx.rebalances.record_event(&self.group_id, GroupEvent::new(cx.now, cause, id, client_id, client_host));
        }
    }

    fn session_key(&self, id: &str) -> TimerKey {
        TimerKey::Session(self.group_id.clone(), id.into())
    }
}

/// Removes duplicate names, because `protocol_support` would count them twice.
pub fn keep_first_of_each_name(protocols: &mut Vec<JoinProtocol>) {
    let mut seen = std::collections::BTreeSet::new();
    protocols.retain(|protocol| seen.insert(protocol.name.clone()));
}
