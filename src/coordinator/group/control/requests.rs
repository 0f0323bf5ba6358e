//! Starts a pause, a resumption or a move, and reports its progress.
//!
//! A *move* sets a running group's offsets. It and a pause begin with a *hold*, in which members
//! get empty assignments. The parent module also defines *holder* and *guard*.

use super::members::{is_controllable, reported_id};
use super::{Control, ControlAction, ControlError, ControlOperation, ControlRequest, ControlStatus, OffsetMove};
use crate::group::mirrored::Origin;
use crate::group::records::{OFFSET_BYTES, OffsetAndMetadata};
use crate::group::types::{CommittedPartition, GroupId};
use crate::group::{GroupCoordinator, GroupShard, GroupType};
use crate::{Access, CoordinatorLog, Now, ShardOutput};
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use std::collections::BTreeSet;
use std::time::Duration;

type Out = ShardOutput<GroupShard>;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Returns as soon as the operation is committed in the log; the status tells how far it is.
    /// The caller checks the ACLs, and that `metadata.version` 9 is finalized.
    pub async fn control(&self, request: ControlRequest) -> Result<ControlStatus, ControlError> {
        let id = request.group_id.clone();
        let access = match request.operation.as_ref().map(|operation| &operation.action) {
            None => Access::Read,
            Some(ControlAction::Move(moves)) => Access::Write { bytes: moves.len() * (OFFSET_BYTES + id.len()) },
            Some(_) => Access::Write { bytes: 0 },
        };
        self.call(&id, access, move |shard, now, out| shard.control(now, request, out)).await?
    }

    /// The paused groups of this broker, without those of shards that are loading.
    pub async fn paused_groups(&self) -> Vec<GroupId> {
        let of_shard = |partition| {
            self.runtime.call(partition, Access::Read, |shard: &mut GroupShard, _, _| {
                shard.controls.0.keys().filter(|id| shard.controls.is_paused(id)).cloned().collect::<Vec<_>>()
            })
        };
        join_all(self.runtime.partitions().into_iter().map(of_shard)).await.into_iter().flatten().flatten().collect()
    }
}

impl GroupShard {
    pub(in crate::group) fn control(
        &mut self,
        now: Now,
        request: ControlRequest,
        out: &mut Out,
    ) -> Result<ControlStatus, ControlError> {
        out.await_commit();
        let id = self.groups.shared_id(&request.group_id);
        if !self.groups.contains(&id) {
            return Err(ErrorCode::GroupIdNotFound.into());
        }
        let last = self.controls.0.get(&id).map(|control| control.operation);
        if let Some(operation) = request.operation.filter(|operation| Some(operation.id) != last) {
            self.check_operation(&id, &operation.action)?;
            self.begin_operation(now, &id, operation, out);
        }
        let mut status =
            self.controls.0.get(&id).map_or(ControlStatus { is_done: true, ..Default::default() }, Control::status);
        if request.lists_topics {
            status.topics = self.topics_of_members(&id);
        }
        Ok(status)
    }

    fn check_operation(&mut self, id: &GroupId, action: &ControlAction) -> Result<(), ControlError> {
        if let Some(kind) = self.unsupported_kind(id) {
            let reason = format!("is {kind}, which cannot be paused or moved while it runs: stop its consumers");
            return Err(ControlError::Conflict(reason));
        }
        if self.controls.0.get(id).is_some_and(|control| !control.waiting.is_empty()) {
            return Err(ControlError::Conflict("is being moved by another request: repeat this one later".to_owned()));
        }
        match action {
            ControlAction::Move(moves) => self.check_move(id, moves),
            ControlAction::Pause | ControlAction::Resume => Ok(()),
        }
    }

    /// What the group is, if its members would not survive an empty assignment.
    fn unsupported_kind(&self, id: &str) -> Option<&'static str> {
        match self.groups.modern(id).map(|group| group.group_type()) {
            Some(GroupType::Consumer) => None,
            Some(GroupType::Streams) => Some("a streams group"),
            Some(GroupType::Share) => Some("a share group"),
            None => {
                let group = self.groups.get(id)?;
                let protocol_type = group.protocol_type.as_deref()?;
                if group
                    .members()
                    .all(|member| is_controllable(protocol_type, member.protocols.iter().map(|it| &*it.name)))
                {
                    None
                } else if group.is_consumer_group() {
                    Some("a Kafka Streams or Faust application")
                } else {
                    Some("a group of Connect workers or other members that are not consumers")
                }
            }
        }
    }

    fn check_move(&mut self, id: &GroupId, moves: &[OffsetMove]) -> Result<(), ControlError> {
        let bytes = self.controls.0.get(id).unwrap_or(&Control::default()).record_bytes(moves);
        if bytes > self.record_bytes_max(id) {
            return Err(ControlError::Conflict("cannot move so many partitions at once: name fewer".to_owned()));
        }
        for it in moves {
            let offset = CommittedPartition {
                partition: it.partition,
                offset: it.offset,
                leader_epoch: -1,
                metadata: "".into(),
            };
            if !self.admit_offset(id, &it.topic, &offset) {
                return Err(ErrorCode::InvalidCommitOffsetSize.into());
            }
        }
        Ok(())
    }

    fn begin_operation(&mut self, now: Now, id: &GroupId, operation: ControlOperation, out: &mut Out) {
        let view = self.view(id);
        let control = self.controls.0.entry(id.clone()).or_default();
        control.operation = operation.id;
        control.timeout = Duration::from_millis(operation.timeout_ms.into());
        control.since = now.monotonic;
        control.refusal = None;
        control.removed = 0;
        control.is_done = false;
        control.moved.clear();
        // A paused group already tracks who has released its partitions. After a resumption the
        // group can still be held, but its holders are forgotten.
        let mut needs_hold = control.paused_unix_ms.is_none();
        let mut ends_pause = false;
        let mut immediate = None;
        match operation.action {
            ControlAction::Pause => control.paused_unix_ms = control.paused_unix_ms.or(Some(now.unix_ms)),
            // A group without members has no late commits, and a guard would refuse Kafka's tools.
            ControlAction::Move(moves) if view.members.is_empty() && view.is_recorded && control.guards.is_empty() => {
                needs_hold = false;
                immediate = Some(moves);
            }
            ControlAction::Move(moves) => control.waiting = moves,
            ControlAction::Resume => {
                needs_hold = false;
                ends_pause = control.paused_unix_ms.take().is_some();
                // Unless an offset has moved, a member may keep its position.
                if control.guards.is_empty() {
                    control.holders.clear();
                }
            }
        }
        let holders: BTreeSet<_> = control.holders.keys().map(|id| reported_id(id)).collect();
        control.members.retain(|member_id, _| holders.contains(member_id));
        if let Some(moves) = immediate {
            self.make_move(now, id, moves, out);
        }
        if ends_pause {
            self.restart_retention(now, id, out);
        }
        if needs_hold {
            self.begin_hold(now, id, out);
        }
        self.advance_control(now, id, out);
    }

    /// Renews the offsets' timestamps. Otherwise those of a group without members could expire
    /// between the end of a long pause and the start of its consumers.
    fn restart_retention(&mut self, now: Now, id: &GroupId, out: &mut Out) {
        let offsets = self.offsets.of_group(id, true).filter(|(topic, partition, value)| {
            Origin::of(value) == Origin::Local && !self.offsets.is_pending(id, topic, *partition)
        });
        let offsets: Vec<_> =
            offsets.map(|(topic, partition, value)| (topic.clone(), partition, value.clone())).collect();
        for (topic, partition, value) in offsets {
            let value = OffsetAndMetadata { commit_unix_ms: now.unix_ms, expire_unix_ms: None, ..value };
            self.write_offset(id, &topic, partition, Some(value), out);
            out.allow_split();
        }
    }

    /// Forgets the pause and the guards of a group that is deleted.
    pub(in crate::group) fn delete_control(&mut self, id: &GroupId, out: &mut Out) {
        if let Some(Control { written, .. }) = self.controls.0.remove(id) {
            Control { written, is_done: true, ..Control::default() }.store(id, out);
        }
    }
}

impl Control {
    fn status(&self) -> ControlStatus {
        ControlStatus {
            paused_unix_ms: self.paused_unix_ms,
            operation: Some(self.operation),
            is_waiting: !self.waiting.is_empty(),
            refusal: self.refusal.clone(),
            is_done: self.is_done,
            moved: self.moved.clone(),
            members: self.members.values().cloned().collect(),
            removed: self.removed,
            topics: BTreeSet::new(),
        }
    }
}
