//! Resets and deletes groups without members, and reads their offsets back. It also tries to delete
//! the groups of the long-lived consumers, which must go on whether or not that is refused.

use super::session::succeeded;
use super::{Consumer, Deck, Event, Mode, Operation, PARTITIONS, PREFIX, PURGED, ThreadContext};
use crate::history::Offset;
use crate::reader;
use anyhow::{Context, Result};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use rookery_protocol::messages::{DeleteGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest};

const GROUPS: usize = 3;
const NO_OFFSET: Offset = -1;

const OFFSET_COMMIT_VERSION: i16 = 8;
const DELETE_GROUPS_VERSION: i16 = 2;
const OFFSET_DELETE_VERSION: i16 = 0;

#[derive(Debug, Clone, Copy)]
enum Action {
    Reset,
    Delete,
    DeleteOffset,
    /// Tries to delete a group that has members.
    DeleteLive,
}

pub(super) struct Operator {
    tools: ThreadContext,
    deck: Deck<Action>,
    /// The groups without members. A group whose state is unknown is replaced by a new one, since a
    /// late request could explain almost any of its offsets.
    idle: Vec<String>,
    /// The coordinator that received each group's last change.
    changed_at: [Option<i32>; GROUPS],
    replaced: usize,
    /// The groups of the long-lived consumers.
    live: Vec<String>,
    /// Each reset commits a unique offset.
    next_offset: Offset,
}

impl Operator {
    pub fn new(tools: ThreadContext, consumers: &[Consumer]) -> Self {
        Self {
            tools,
            deck: Deck::new(&[Action::Reset, Action::Reset, Action::Delete, Action::DeleteOffset, Action::DeleteLive]),
            idle: (0..GROUPS).map(|n| format!("{PREFIX}idle-{n}")).collect(),
            changed_at: [None; GROUPS],
            replaced: 0,
            live: consumers.iter().map(|consumer| format!("{PREFIX}{consumer}")).collect(),
            next_offset: 0,
        }
    }

    /// Reads the offsets of one group, and then performs a random operation on it.
    pub fn step(&mut self) -> Result<()> {
        let slot = self.tools.random.random_range(0..GROUPS);
        let read = self.read(slot);
        let Some(before) = self.tools.tolerate("fetch offsets", read)? else { return Ok(()) };
        if !self.tools.control.is(Mode::Administering) {
            return Ok(());
        }
        let mut action = self.deck.deal(&mut self.tools.random);
        // A deletion shows its effect only if there are offsets, so commit some first.
        if before.contains(&NO_OFFSET) && matches!(action, Action::Delete | Action::DeleteOffset) {
            self.deck.retry(action, &mut self.tools.random);
            action = Action::Reset;
        }
        let result = self.perform(action, slot);
        if self.tools.tolerate(&format!("{action:?}"), result)?.is_none() {
            self.deck.retry(action, &mut self.tools.random);
        }
        Ok(())
    }

    fn coordinator(&mut self, group: &str) -> Result<i32> {
        self.tools.session.any(|wire, deadline| reader::find_coordinator(wire, group, deadline))
    }

    fn read(&mut self, slot: usize) -> Result<Vec<Offset>> {
        let group = self.idle[slot].clone();
        let coordinator = self.coordinator(&group)?;
        // Another node may be a deposed coordinator, which refuses only stable reads at once.
        let require_stable = self.changed_at[slot] != Some(coordinator);
        let offsets = (self.tools.session).at(coordinator, |wire, deadline| {
            reader::fetch_offsets(wire, &group, PURGED, PARTITIONS, require_stable, deadline)
        })?;
        self.tools.record(Event::GroupOffsets { group, offsets: offsets.clone() })?;
        Ok(offsets)
    }

    fn perform(&mut self, action: Action, slot: usize) -> Result<()> {
        let group = match action {
            Action::DeleteLive => self.live.choose(&mut self.tools.random).context("there is no consumer")?.clone(),
            _ => self.idle[slot].clone(),
        };
        let coordinator = self.coordinator(&group)?;
        let all = |o: Offset| (0..PARTITIONS).map(|p| (p, o)).collect::<Vec<_>>();
        let (operation, offsets, result) = match action {
            Action::DeleteLive => {
                let refusals = [ErrorCode::NonEmptyGroup.code(), ErrorCode::GroupIdNotFound.code()];
                let code = self.delete(coordinator, &group)?;
                if code == 0 {
                    self.tools.record(Event::GroupDeletion { consumer: group[PREFIX.len()..].to_owned() })?;
                }
                return succeeded(Some(code).filter(|code| !refusals.contains(code)));
            }
            Action::Reset => {
                self.next_offset += 1;
                (Operation::ResetGroup, all(self.next_offset), self.reset(coordinator, &group))
            }
            Action::Delete => {
                let result = self.delete(coordinator, &group).and_then(|code| succeeded([code]));
                (Operation::DeleteGroup, all(NO_OFFSET), result)
            }
            Action::DeleteOffset => {
                let p = self.tools.random.random_range(0..PARTITIONS);
                (Operation::DeleteOffset, vec![(p, NO_OFFSET)], self.delete_offset(coordinator, &group, p))
            }
        };
        self.changed_at[slot] = Some(coordinator);
        self.tools.record(Event::GroupChange { group, offsets, is_confirmed: result.is_ok() })?;
        if result.is_err() {
            self.idle[slot] = format!("{PREFIX}idle-{}", GROUPS + self.replaced);
            self.replaced += 1;
        }
        result?;
        // The checker compares this read with the change.
        self.read(slot)?;
        self.tools.took_effect(operation)
    }

    fn reset(&mut self, coordinator: i32, group: &str) -> Result<()> {
        let partition = |partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: self.next_offset,
            ..Default::default()
        };
        let partitions = (0..PARTITIONS).map(partition).collect();
        let topics = vec![OffsetCommitRequestTopic { name: PURGED.into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
        let response = self.tools.session.request(coordinator, &request, OFFSET_COMMIT_VERSION)?;
        succeeded(response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code))
    }

    /// Returns the error code.
    fn delete(&mut self, coordinator: i32, group: &str) -> Result<i16> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let response = self.tools.session.request(coordinator, &request, DELETE_GROUPS_VERSION)?;
        Ok(response.results.first().context("the response names no group")?.error_code)
    }

    fn delete_offset(&mut self, coordinator: i32, group: &str, p: i32) -> Result<()> {
        let partitions = vec![OffsetDeleteRequestPartition { partition_index: p }];
        let topics = vec![OffsetDeleteRequestTopic { name: PURGED.into(), partitions }];
        let request = OffsetDeleteRequest { group_id: group.into(), topics };
        let response = self.tools.session.request(coordinator, &request, OFFSET_DELETE_VERSION)?;
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        succeeded(codes.chain([response.error_code]))
    }
}
