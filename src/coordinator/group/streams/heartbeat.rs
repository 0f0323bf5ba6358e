//! Handles StreamsGroupHeartbeat: updates the member and the target, reconciles, and builds the
//! response.
//!
//! The *target* is the assignment that the group has computed for each member. *Reconciling* moves
//! a member one step towards it.

use super::group::{StreamsGroup, restart_session};
use super::members::{Member, TASK_OFFSET_BYTES};
use super::requests::HeartbeatOutcome;
use super::status::{StatusCode, summarize};
use super::target::{Delay, partition_counts, tag_keys};
use super::task::{Role, Task, TaskId, TaskOffsets, Tasks, by_subtopology};
use super::validation::Heartbeat;
use crate::group::modern::{GroupContext, GroupError};
use crate::group::types::MemberId;
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::streams_group_heartbeat::{Status, TaskIds, TaskOffset};
use rookery_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use rookery_raft::controller::NewTopic;
use std::time::Duration;

/// How often members report their task offsets, and the lag at which a warm-up task would count as
/// caught up. Kafka 4.4 has these defaults and no public config for them.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;
/// The minimum time between two attempts of a group to create its internal topics.
const CREATE_TOPICS_INTERVAL: Duration = Duration::from_secs(1);

impl StreamsGroup {
    pub fn heartbeat(
        &mut self,
        cx: &mut GroupContext<'_>,
        mut beat: Heartbeat,
    ) -> Result<HeartbeatOutcome, GroupError> {
        let id = self.members.shared_id(&beat.request.member_id);
        let epoch = beat.request.member_epoch;
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: beat.request.member_id.clone(),
            member_epoch: epoch,
            task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
            acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
            ..Default::default()
        };
        if epoch < 0 {
            self.handle_leave(cx, &id, &beat)?;
            return Ok(HeartbeatOutcome { response, topics_to_create: Vec::new(), endpoints: None });
        }
        let (owned, member_changed) = if beat.is_join() {
            (Some(Tasks::new()), self.join(cx, &id, &mut beat)?)
        } else {
            (self.check_epoch_and_tasks(&beat.request)?, self.update_member(cx, &id, &beat)?)
        };

        // The heartbeat is accepted, and its member exists.
        restart_session(cx, &id);
        self.note_shutdown_request(&id, &beat);
        self.store_task_offsets(cx, &id, &beat.request);
        if self.refresh(cx) || member_changed {
            self.raise_epoch(cx);
        }
        let delay = self.update_target(cx);
        let may_change = beat.is_join() || self.members.observe_acknowledgement(&id, cx.now.monotonic, owned.as_ref());
        let is_reassigned = may_change && self.reconcile(cx, &id, epoch, owned.as_ref());

        response.endpoint_information_epoch = self.current_endpoint_epoch(cx);
        let is_outdated = response.endpoint_information_epoch != beat.request.endpoint_information_epoch;
        let endpoints = is_outdated.then(|| self.endpoints());
        let member = self.sender(&beat.request)?;
        response.member_epoch = member.current.epoch;
        response.heartbeat_interval_ms = self.heartbeat_interval(cx, delay);
        response.status = Some(self.statuses(cx, member, delay, beat.version));
        // A client reports its tasks again after it has lost a response.
        if is_reassigned || (owned.is_some() && !mutation!(SendTasksOnlyOnce)) {
            response.active_tasks = Some(self.assigned_tasks(member, Role::Active));
            response.standby_tasks = Some(self.assigned_tasks(member, Role::Standby));
            response.warmup_tasks = Some(Vec::new());
        }
        Ok(HeartbeatOutcome { response, topics_to_create: self.topics_to_create(cx), endpoints })
    }

    /// Checks the member's epoch, and returns the tasks that it reports to own, if it reports any.
    fn check_epoch_and_tasks(&self, request: &StreamsGroupHeartbeatRequest) -> Result<Option<Tasks>, GroupError> {
        let member = self.sender(request)?;
        let unknown_task = || GroupError::new(ErrorCode::InvalidRequest, "A reported task is not in the topology.");
        let lists = [
            (&request.active_tasks, Role::Active),
            (&request.standby_tasks, Role::Standby),
            (&request.warmup_tasks, Role::Standby),
        ];
        let mut owned = Tasks::new();
        for (list, role) in lists {
            for tasks in list.iter().flatten() {
                let subtopology = self.topology.index_of(&tasks.subtopology_id).ok_or_else(unknown_task)?;
                let ids = tasks.partitions.iter().map(|&partition| TaskId { subtopology, partition });
                owned.extend(ids.map(|id| Task { id, role }));
            }
        }
        let owned = request.active_tasks.is_some().then_some(owned);
        member.current.check_epoch(request.member_epoch, owned.as_ref())?;
        // A member may still hold a task of a topic that was created again with fewer partitions.
        let is_unknown = |task: &Task| {
            let spec = self.layout.subtopologies.get(usize::from(task.id.subtopology));
            spec.is_some_and(|spec| !(0..spec.tasks).contains(&task.id.partition))
                && member.current.held_since(*task).is_none()
        };
        if owned.iter().flatten().any(is_unknown) { Err(unknown_task()) } else { Ok(owned) }
    }

    /// Stores the reported task offsets. They are hints for the assignor, so those that exceed the
    /// memory budget are dropped.
    fn store_task_offsets(&mut self, cx: &GroupContext<'_>, id: &MemberId, request: &StreamsGroupHeartbeatRequest) {
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return;
        }
        let convert = |task: &TaskOffset| {
            let subtopology = self.topology.index_of(&task.subtopology_id)?;
            Some((TaskId { subtopology, partition: task.partition }, task.offset))
        };
        self.members.update(id, |member| {
            let mut growth = 0;
            let pairs =
                [(&mut member.offsets, &request.task_offsets), (&mut member.end_offsets, &request.task_end_offsets)];
            for (stored, reported) in pairs {
                let Some(reported) = reported else { continue };
                let reported: TaskOffsets = reported.iter().filter_map(convert).collect();
                growth += reported.len().saturating_sub(stored.len()) * TASK_OFFSET_BYTES;
                *stored = if cx.admit(growth).is_ok() { reported } else { TaskOffsets::new() };
            }
        });
    }

    /// Moves the member one step towards its target. Returns whether anything changed.
    fn reconcile(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, epoch: i32, owned: Option<&Tasks>) -> bool {
        let behind = self.members.get(id).filter(|member| !member.current.is_reconciled_to(self.assignment_epoch));
        let next = behind.and_then(|member| {
            let is_free = |task| self.members.is_free(task, id, &member.metadata.process_id);
            member.current.reconcile(epoch, owned, self.assignment_epoch, &member.target, is_free)
        });
        let Some(next) = next else { return false };
        self.set_current(cx, id, next);
        true
    }

    fn heartbeat_interval(&self, cx: &GroupContext<'_>, delay: Option<Delay>) -> i32 {
        let configured = cx.group_millis("streams.heartbeat.interval.ms");
        // Kafka Streams fails if a source topic stays missing for two heartbeat intervals.
        if self.layout.has_problem(StatusCode::MissingSourceTopics) {
            return cx.heartbeat_interval(configured, None, self.members.len());
        }
        if let Some(Delay::Initial { remaining }) = delay {
            return cx.heartbeat_interval(configured.min(remaining), None, self.members.len()).max(1);
        }
        cx.heartbeat_interval(configured, self.changed_at, self.members.len())
    }

    fn statuses(&self, cx: &GroupContext<'_>, member: &Member, delay: Option<Delay>, version: i16) -> Vec<Status> {
        let mut statuses = Vec::from_iter(self.layout.problem.clone());
        if member.metadata.topology_epoch < self.topology.epoch() {
            let detail = format!("the group's topology has the newer epoch {}", self.topology.epoch());
            statuses.push(StatusCode::StaleTopology.with(detail));
        }
        let delayed = delay.and_then(|delay| match delay {
            Delay::Initial { .. } => Some("waiting for more members (streams.initial.rebalance.delay.ms)"),
            Delay::Memory => Some("the tasks exceed the coordinator's group.state.max.bytes"),
            // The status makes a client run its rebalance callbacks, so only members without tasks
            // get it.
            Delay::LargeGroup => member.target.is_empty().then_some("waiting for the next assignment"),
        });
        statuses.extend(delayed.map(|detail| StatusCode::AssignmentDelayed.with(detail)));
        if let Some(requester) = &self.shutdown_requested_by {
            let detail = format!("member {requester:.255} requested the shutdown of the application");
            statuses.push(StatusCode::ShutdownApplication.with(detail));
        }
        if let Some(missing) = summarize(tag_keys(cx).filter(|key| version >= 1 && member.tag(key).is_none())) {
            statuses.push(StatusCode::MissingClientTags.with(format!("set client.tag.<key> for: {missing}")));
        }
        statuses
    }

    fn assigned_tasks(&self, member: &Member, role: Role) -> Vec<TaskIds> {
        let tasks = by_subtopology(member.assigned(), role).into_iter();
        tasks.map(|(index, partitions)| TaskIds { subtopology_id: self.topology.id_of(index), partitions }).collect()
    }

    fn topics_to_create(&mut self, cx: &GroupContext<'_>) -> Vec<NewTopic> {
        if !self.layout.has_problem(StatusCode::MissingInternalTopics) || cx.now.monotonic < self.create_topics_after {
            return Vec::new();
        }
        self.create_topics_after = cx.now.monotonic + CREATE_TOPICS_INTERVAL;
        self.layout.missing_topics(&self.topology, partition_counts(cx.image))
    }
}
