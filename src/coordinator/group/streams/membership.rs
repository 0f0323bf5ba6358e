//! Adds, updates and removes the members of a streams group.
//!
//! Each function makes all its checks before its first change.

use super::group::{StreamsGroup, restart_revocation};
use super::members::{AWAY_EPOCH, Member};
use super::records;
use super::task::Task;
use super::topology::Topology;
use super::validation::Heartbeat;
use crate::group::modern::{CurrentAssignment, GroupContext, GroupError, GroupTimer};
use crate::group::rebalances::Cause;
use crate::group::types::MemberId;
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::StreamsGroupHeartbeatRequest;
use rookery_protocol::messages::data::StreamsGroupMemberMetadataValue as MemberMetadata;
use rookery_protocol::messages::data::streams_group_member_metadata_value::{Endpoint, KeyValue};

impl StreamsGroup {
    /// The member that sent a heartbeat other than a join.
    pub fn sender(&self, request: &StreamsGroupHeartbeatRequest) -> Result<&Member, GroupError> {
        let member = match request.instance_id.as_deref().map(|instance| self.members.with_instance(instance)) {
            Some(Some((id, _))) if **id != *request.member_id => return Err(ErrorCode::FencedInstanceId.into()),
            Some(found) => found.map(|(_, member)| member),
            None => self.members.get(&request.member_id),
        };
        member.ok_or_else(|| ErrorCode::UnknownMemberId.into())
    }

    /// Handles a join (member epoch 0). Returns whether the group needs a new target assignment.
    pub fn join(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, beat: &mut Heartbeat) -> Result<bool, GroupError> {
        let previous_id = self.predecessor(id, beat.request.instance_id.as_deref())?;
        let is_new = self.members.get(&previous_id).is_none();
        let size_max = cx.broker_number("group.streams.max.size");
        if is_new && self.members.len() as i64 >= size_max {
            let message = format!("The group has reached group.streams.max.size, which is {size_max}.");
            return Err(GroupError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let metadata = updated_metadata(&Member::default().metadata, beat);
        let topology = self.topology_to_store(cx, beat)?;
        let growth = self.metadata_growth(cx, &previous_id, id, &metadata)?;
        cx.admit(growth + topology.as_ref().map_or(0, Topology::memory_bytes))?;

        if let Some(topology) = topology {
            self.topology = topology;
            self.checked_image = None;
            records::put_topology(cx, self);
        }
        if self.members.is_empty() {
            self.initial_delay_end = cx.now.monotonic + cx.group_millis("streams.initial.rebalance.delay.ms");
        }
        let mut member = self.take_member(cx, &previous_id).unwrap_or_default();
        if previous_id != *id {
            cx.record_event(Cause::Replaced, &previous_id, &member.metadata.client_id, &member.metadata.client_host);
        }
        let cause = if is_new || previous_id != *id { Cause::Joined } else { Cause::Rejoined };
        cx.record_event(cause, id, &metadata.client_id, &metadata.client_host);
        if member.metadata.process_id != metadata.process_id && !mutation!(CarryTasksToOtherProcess) {
            // The new process may already hold copies of these tasks.
            member.current = CurrentAssignment::default();
        }
        // A running assignor does not know the new member id.
        let needs_assignment = is_new || affects_assignment(&member.metadata, &metadata) || self.schedule.is_computing;
        member.metadata = metadata;
        member.current.epoch = 0;
        records::put_member(cx, &self.id, id, &member.metadata);
        records::put_target(cx, &self.id, &self.topology, id, &member.target);
        // Epoch 0 is behind every assignment epoch, so reconciliation writes the third record.
        self.members.insert(id.clone(), member);
        Ok(needs_assignment)
    }

    /// Applies the changed fields of a heartbeat. Returns whether the group needs a new target.
    pub fn update_member(
        &mut self,
        cx: &mut GroupContext<'_>,
        id: &MemberId,
        beat: &Heartbeat,
    ) -> Result<bool, GroupError> {
        let previous = &self.sender(&beat.request)?.metadata;
        let metadata = updated_metadata(previous, beat);
        if metadata == *previous {
            return Ok(false);
        }
        if metadata.process_id != previous.process_id {
            // The new process may already hold copies of the member's tasks. A join drops them.
            let message = "The process id has changed. Drop the assignment and rejoin.";
            return Err(GroupError::new(ErrorCode::FencedMemberEpoch, message));
        }
        cx.admit(self.metadata_growth(cx, id, id, &metadata)?)?;
        let needs_assignment = affects_assignment(previous, &metadata);
        records::put_member(cx, &self.id, id, &metadata);
        self.members.update(id, |member| member.metadata = metadata);
        self.endpoints_changed();
        Ok(needs_assignment)
    }

    /// Handles a leave: member epoch -1, or -2 for a static member that keeps its tasks.
    pub fn handle_leave(
        &mut self,
        cx: &mut GroupContext<'_>,
        id: &MemberId,
        beat: &Heartbeat,
    ) -> Result<(), GroupError> {
        let assigned = self.sender(&beat.request)?.current.assigned.clone();
        self.note_shutdown_request(id, beat);
        if beat.request.member_epoch == AWAY_EPOCH {
            self.set_current(cx, id, CurrentAssignment { epoch: AWAY_EPOCH, assigned, ..Default::default() });
            self.finish_shutdown();
        } else {
            self.remove_member(cx, id, Cause::Left);
        }
        Ok(())
    }

    pub fn remove_member(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, cause: Cause) {
        if let Some(Member { metadata, .. }) = self.take_member(cx, id) {
            cx.record_event(cause, id, &metadata.client_id, &metadata.client_host);
        }
        self.raise_epoch(cx);
        self.finish_shutdown();
        if self.members.is_empty() {
            self.reserved_tasks = 0;
            // Starts the retention of the offsets.
            records::put_assignment_epoch(cx, self);
        }
    }

    pub fn set_current(&mut self, cx: &mut GroupContext<'_>, id: &MemberId, current: CurrentAssignment<Task>) {
        records::put_current(cx, self, id, &current);
        let mut endpoint_changed = false;
        self.members.update(id, |member| {
            let is_changed = member.current.epoch == 0 || member.current.assigned != current.assigned;
            endpoint_changed = is_changed && member.metadata.user_endpoint.is_some();
            if is_changed {
                member.acknowledgement.expect(cx.now.monotonic, &current);
            }
            member.current = current;
            restart_revocation(cx, id, member);
        });
        if endpoint_changed {
            self.endpoints_changed();
        }
        self.changed_at = Some(cx.now.monotonic);
    }

    pub fn note_shutdown_request(&mut self, id: &MemberId, beat: &Heartbeat) {
        if beat.request.shutdown_application {
            self.shutdown_requested_by.get_or_insert_with(|| id.clone());
        }
    }

    /// Ends a requested shutdown once every member has stopped, so the application may restart.
    fn finish_shutdown(&mut self) {
        if self.members.iter().all(|(_, member)| member.is_away()) {
            self.shutdown_requested_by = None;
        }
    }

    /// Removes a member with its records and timers.
    fn take_member(&mut self, cx: &mut GroupContext<'_>, id: &MemberId) -> Option<Member> {
        let member = self.members.remove(id)?;
        records::delete_member(cx, &self.id, id);
        cx.cancel(GroupTimer::Session(id.clone()));
        cx.cancel(GroupTimer::Revocation(id.clone()));
        if member.metadata.user_endpoint.is_some() {
            self.endpoints_changed();
        }
        Some(member)
    }

    /// The id of the member that a join replaces: that of its instance, or else its own.
    fn predecessor(&self, id: &MemberId, instance_id: Option<&str>) -> Result<MemberId, GroupError> {
        match instance_id.and_then(|instance| self.members.with_instance(instance)) {
            Some((owner, member)) if owner != id && (!member.is_away() || self.members.get(id).is_some()) => {
                Err(GroupError::new(ErrorCode::UnreleasedInstanceId, "Another member still has this instance id."))
            }
            Some((owner, _)) => Ok(owner.clone()),
            None => Ok(id.clone()),
        }
    }

    /// Takes the topology of a join if the group has none, and otherwise compares the two.
    fn topology_to_store(&self, cx: &GroupContext<'_>, beat: &mut Heartbeat) -> Result<Option<Topology>, GroupError> {
        let Some(topology) = beat.topology.take() else { return Ok(None) };
        if !self.topology.subtopologies().is_empty() {
            if topology.epoch() < self.topology.epoch() || topology.record() == self.topology.record() {
                return Ok(None);
            }
            let message = "The topology differs from the group's, and streams groups do not support topology \
                           updates: delete the group, or use a new application.id.";
            return Err(GroupError::new(ErrorCode::InvalidRequest, message));
        }
        if beat.topology_bytes > cx.record_bytes_max {
            let message = "The topology exceeds max.message.bytes of __consumer_offsets.";
            return Err(GroupError::new(ErrorCode::StreamsInvalidTopology, message));
        }
        Ok(Some(topology))
    }

    /// The memory that member `id` with `metadata` needs beyond that of the member it replaces.
    fn metadata_growth(
        &self,
        cx: &GroupContext<'_>,
        previous_id: &str,
        id: &str,
        metadata: &MemberMetadata,
    ) -> Result<usize, GroupError> {
        let bytes = self.members.metadata_bytes(id, metadata);
        if bytes > cx.record_bytes_max {
            return Err(GroupError::new(ErrorCode::InvalidRequest, "The member's ids and client tags are too large."));
        }
        let previous = self.members.get(previous_id);
        Ok(bytes
            .saturating_sub(previous.map_or(0, |member| self.members.metadata_bytes(previous_id, &member.metadata))))
    }
}

fn affects_assignment(old: &MemberMetadata, new: &MemberMetadata) -> bool {
    old.process_id != new.process_id || old.client_tags != new.client_tags
}

/// The member's metadata after a heartbeat, which omits the fields that have not changed.
fn updated_metadata(old: &MemberMetadata, beat: &Heartbeat) -> MemberMetadata {
    let request = &beat.request;
    let endpoint = request.user_endpoint.as_ref().map(|new| Endpoint { host: new.host.clone(), port: new.port });
    MemberMetadata {
        instance_id: request.instance_id.clone().or_else(|| old.instance_id.clone()),
        rack_id: request.rack_id.clone().or_else(|| old.rack_id.clone()),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout => timeout,
        },
        topology_epoch: beat.topology.as_ref().map_or(old.topology_epoch, Topology::epoch),
        process_id: request.process_id.as_ref().unwrap_or(&old.process_id).clone(),
        user_endpoint: endpoint.or_else(|| old.user_endpoint.clone()),
        client_tags: match &request.client_tags {
            Some(tags) => tags.iter().map(|tag| KeyValue { key: tag.key.clone(), value: tag.value.clone() }).collect(),
            None => old.client_tags.clone(),
        },
    }
}
