//! Takes an operation from its hold (in which members get empty assignments) to its end. A timer
//! repeats the steps until nothing is left to do.
//!
//! A *holder* is a member that may still use its old partitions. A *guard* refuses commits to a
//! moved partition until its next owner has fetched the new offset.

use super::members::{Holder, reported_id};
use super::{Control, GroupView, MemberProgress, MovedOffset, OffsetMove};
use crate::group::GroupShard;
use crate::group::classic::GroupState;
use crate::group::records::OffsetAndMetadata;
use crate::group::timer_key::TimerKey;
use crate::group::types::{GroupId, MemberIdentity};
use crate::{Now, ShardOutput};
use rookery_base::mutation::mutation;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeSet;
use std::time::Duration;

type Out = ShardOutput<GroupShard>;

/// The shortest and the longest time between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval grows to this fraction of the time spent waiting, so it is shortest for 10 s.
const INTERVALS_PER_WAIT: u32 = 200;
/// A step also notes that a holder waits for the others, so it must come well within the timeout.
const INTERVALS_PER_TIMEOUT: u32 = 20;
/// A member that still claims partitions after this many empty assignments and two timeouts will
/// not release them. The count alone is no evidence: kafka-python can discard several responses.
const ROUNDS_MAX: u8 = 3;
/// How long a move waits beyond two timeouts. It exceeds the default session of a dead member.
const REBALANCE_WAIT: Duration = Duration::from_secs(60);
/// How long a guard waits for its owner's fetch. An application that keeps its offsets elsewhere
/// sends none, and must be able to commit again.
const FETCH_WAIT: Duration = Duration::from_secs(10);
/// How long the report, and the guards of partitions without an owner, outlast the hold. Within the
/// default `max.poll.interval.ms`, a removed member may come back with a commit. The report of a
/// paused group lasts as long from the end of its operation.
const LINGER: Duration = Duration::from_secs(300);

impl GroupShard {
    /// Continues the operations that were loaded from the log.
    pub(in crate::group) fn restart_controls(&mut self, now: Now, out: &mut Out) {
        for id in self.controls.0.keys().cloned().collect::<Vec<_>>() {
            if !self.groups.contains(&id) {
                self.create_simple_group(&id, Some(now.unix_ms));
            }
            self.begin_hold(now, &id, out);
            self.timers.schedule(TimerKey::Control(id), now.monotonic);
            out.allow_split();
        }
    }

    pub(super) fn begin_hold(&mut self, now: Now, id: &GroupId, out: &mut Out) {
        let view = self.view(id);
        let Some(control) = self.controls.0.get_mut(id) else { return };
        control.is_held = true;
        control.since = now.monotonic;
        control.guards.values_mut().for_each(|owned_since| *owned_since = None);
        for (member_id, member) in &view.members {
            control.holders.insert(member_id.clone(), Holder::new(member, now));
            control.report(member_id, member, MemberProgress::Holding);
            if let Some(protocols) = &member.joining {
                control.joined(now, member_id, protocols);
            }
        }
        self.reassign(now, id, out);
    }

    /// Starts a rebalance, unless the group is empty or one is about to assign.
    fn reassign(&mut self, now: Now, id: &GroupId, out: &mut Out) {
        self.with_consumer_group(now, id, out, |group, cx| group.reassign(cx));
        self.with_group(now, id, out, |group, cx| {
            if matches!(group.state, GroupState::Stable | GroupState::CompletingRebalance) {
                group.prepare_rebalance(cx);
            }
        });
    }

    /// Takes every step that is possible now, and schedules the next attempt.
    pub(in crate::group) fn advance_control(&mut self, now: Now, id: &GroupId, out: &mut Out) {
        let mut view = self.view(id);
        if self.controls.is_held(id) {
            if self.check_holders(now, id, &view, out) {
                view = self.view(id);
            }
            if self.finish_hold(now, id, view.is_recorded, out) {
                self.reassign(now, id, out);
                view = self.view(id);
            }
        }
        if self.controls.0.get(id).is_some_and(|control| !control.is_held && !control.guards.is_empty()) {
            self.add_assignments(id, &mut view);
        }
        let Some(control) = self.controls.0.get_mut(id) else { return };
        control.observe(now, &view);
        if !control.is_held && now.monotonic >= control.since + LINGER {
            return self.delete_control(id, out);
        }
        control.store(id, out);
        if !(control.is_done && control.is_held) {
            self.timers.schedule(TimerKey::Control(id.clone()), now.monotonic + control.interval(now));
        } else if now.monotonic < control.since + LINGER {
            self.timers.schedule(TimerKey::Control(id.clone()), control.since + LINGER);
        } else {
            // A pause may last for ever, and no budget counts its report.
            control.members.clear();
            control.moved = Vec::new();
        }
    }

    /// Moves the offsets in the batch that has the leader's assignment, if the group has stored it.
    pub(in crate::group) fn end_hold_with_assignment(&mut self, now: Now, id: &GroupId, out: &mut Out) {
        let is_recorded = self.view(id).is_recorded;
        self.finish_hold(now, id, is_recorded, out);
        if let Some(control) = self.controls.0.get_mut(id) {
            control.store(id, out);
        }
    }

    /// Ends the hold at once if `member_id` was its last holder, and returns whether it has ended.
    pub(in crate::group) fn end_hold_after(&mut self, now: Now, id: &GroupId, member_id: &str, out: &mut Out) -> bool {
        let is_last = |control: &Control| control.holders.len() == 1 && control.holders.contains_key(member_id);
        if !self.controls.0.get(id).is_some_and(is_last) {
            return false;
        }
        self.advance_control(now, id, out);
        !self.controls.is_held(id)
    }

    /// Finds the holders that have released their partitions, and removes those that are too late.
    /// Returns whether it has changed the group, so that `view` is out of date.
    fn check_holders(&mut self, now: Now, id: &GroupId, view: &GroupView, out: &mut Out) -> bool {
        let Some(control) = self.controls.0.get_mut(id) else { return false };
        let stable = self.groups.get(id).filter(|group| group.state == GroupState::Stable);
        let instances: BTreeSet<_> = view.members.values().filter_map(|member| member.instance_id.as_ref()).collect();
        let mut ended = Vec::new();
        let mut late = Vec::new();
        for (member_id, holder) in &mut control.holders {
            let Some(member) = view.members.get(member_id) else {
                let is_replaced = holder.instance_id.as_ref().is_some_and(|instance| instances.contains(instance));
                ended.push((
                    member_id.clone(),
                    if is_replaced { MemberProgress::Left } else { MemberProgress::Removed },
                ));
                continue;
            };
            if member.is_waiting {
                holder.active_at = now.monotonic;
            }
            if stable.as_ref().is_some_and(|group| !group.pending_sync.contains(member_id)) {
                holder.emptied();
            }
            let refuses = holder.rounds > ROUNDS_MAX && now.monotonic >= control.since + 2 * control.timeout;
            if member.has_revoked || mutation!(MoveBeforeRelease) {
                ended.push((member_id.clone(), MemberProgress::Released));
            } else if now.monotonic >= holder.active_at + control.timeout || refuses {
                tracing::info!(group = &**id, member = &**member_id, "member removed: did not release its partitions");
                ended.push((member_id.clone(), MemberProgress::Removed));
                late.push(MemberIdentity { member_id: member_id.clone(), group_instance_id: None });
            }
        }
        for (member_id, progress) in ended {
            control.end_holder(&member_id, progress);
        }
        // Starting the next round now lets the holders' next heartbeat serve as the evidence and
        // also make them rejoin.
        let needs_round = stable.is_some() && view.is_settled && !control.holders.is_empty();
        drop(stable);
        let changes_group = needs_round || !late.is_empty();
        if late.is_empty() {
            if needs_round {
                self.reassign(now, id, out);
            }
        } else if self.groups.modern(id).is_some() {
            self.with_any_modern(now, id, out, |group, cx| group.leave(cx, late));
        } else {
            self.with_group(now, id, out, |group, cx| group.leave(cx, late));
        }
        changes_group
    }

    /// Makes the waiting move once no holder is left, and then ends the hold unless the group is
    /// paused. Returns whether it has ended.
    fn finish_hold(&mut self, now: Now, id: &GroupId, is_recorded: bool, out: &mut Out) -> bool {
        let Some(control) = self.controls.0.get_mut(id) else { return false };
        // Evidence: every member has released its partitions, or is no longer in the log.
        if !(control.holders.is_empty() && is_recorded) {
            if !control.waiting.is_empty() && now.monotonic >= control.since + 2 * control.timeout + REBALANCE_WAIT {
                control.waiting.clear();
                control.refusal = Some("the group did not finish its rebalance in time".to_owned());
            }
            return false;
        }
        let moves = std::mem::take(&mut control.waiting);
        let ends = control.paused_unix_ms.is_none();
        if ends {
            control.is_held = false;
            control.since = now.monotonic;
        }
        if !moves.is_empty() {
            self.make_move(now, id, moves, out);
            self.controls.0.get_mut(id).into_iter().for_each(Control::guard_moved);
        }
        ends
    }

    /// Writes all offsets or none, and notes which in the report.
    pub(super) fn make_move(&mut self, now: Now, id: &GroupId, moves: Vec<OffsetMove>, out: &mut Out) {
        let refusal = moves.iter().find_map(|it| self.obstacle(id, it));
        let mut moved = Vec::new();
        for OffsetMove { topic, topic_id, partition, offset, .. } in moves.into_iter().filter(|_| refusal.is_none()) {
            let old = self.offsets.get(id, &topic, partition, true).map(|value| value.offset);
            let value = OffsetAndMetadata {
                offset,
                leader_epoch: -1,
                metadata: "".into(),
                commit_unix_ms: now.unix_ms,
                expire_unix_ms: None,
                topic_id,
            };
            self.write_offset(id, &topic, partition, Some(value), out);
            moved.push(MovedOffset { topic, partition, old, new: offset });
        }
        tracing::info!(group = &**id, partitions = moved.len(), refusal = refusal.as_deref(), "move of offsets ended");
        let Some(control) = self.controls.0.get_mut(id) else { return };
        control.refusal = refusal;
        control.fences.fence_offsets(&moved);
        control.moved = moved;
    }

    /// Why an offset must not move. It names no topic, because its reader may not know that name.
    fn obstacle(&self, id: &GroupId, it: &OffsetMove) -> Option<String> {
        if self.is_deleted_topic(&it.topic, it.topic_id) {
            return Some("the topic was deleted".to_owned());
        }
        let expected = it.expected?;
        // Evidence: the group is still at the record that the caller has chosen to skip.
        match self.offsets.get(id, &it.topic, it.partition, true).map(|value| value.offset) {
            None => Some("the group has no offset there any more".to_owned()),
            Some(offset) if offset != expected => Some(format!("the group's offset is now {offset}, not {expected}")),
            Some(_) => {
                let pending =
                    self.offsets.values(id, &it.topic, it.partition).find(|value| value.offset != expected)?;
                Some(format!("an open transaction is about to commit offset {}", pending.offset))
            }
        }
    }
}

impl Control {
    /// The time until the next step.
    pub(super) fn interval(&self, now: Now) -> Duration {
        if self.is_done {
            return IDLE_INTERVAL;
        }
        let grown = now.monotonic.saturating_sub(self.since) / INTERVALS_PER_WAIT;
        grown.min(self.timeout / INTERVALS_PER_TIMEOUT).clamp(STEP_INTERVAL, IDLE_INTERVAL)
    }

    fn guard_moved(&mut self) {
        let partitions =
            self.moved.iter().map(|it| TopicPartition { topic: it.topic.clone(), partition: it.partition });
        self.guards.extend(partitions.map(|partition| (partition, None)));
    }

    /// Updates the report, and ends the guards whose owners do not fetch their offsets.
    pub(super) fn observe(&mut self, now: Now, view: &GroupView) {
        let mut owned = BTreeSet::new();
        for (member_id, member) in &view.members {
            if self.holders.contains_key(member_id) {
                continue;
            }
            let mut progress = match (self.is_held, view.is_settled) {
                (true, _) => MemberProgress::Released,
                (false, true) => MemberProgress::Moved,
                (false, false) => MemberProgress::Assigning,
            };
            let mut is_unconfirmed = self
                .members
                .get(&reported_id(member_id))
                .is_some_and(|report| report.progress == MemberProgress::Unconfirmed);
            for partition in member.assigned.iter().filter(|_| !self.is_held) {
                let Some(owned_since) = self.guards.get_mut(partition) else { continue };
                if now.monotonic >= *owned_since.get_or_insert(now.monotonic) + FETCH_WAIT {
                    self.guards.remove(partition);
                    is_unconfirmed = true;
                } else {
                    owned.insert(partition);
                    progress = MemberProgress::Assigning;
                }
            }
            if !self.is_done {
                let progress = if is_unconfirmed { MemberProgress::Unconfirmed } else { progress };
                self.report(member_id, member, progress);
            }
        }
        self.guards.iter_mut().filter(|(key, _)| !owned.contains(key)).for_each(|(_, since)| *since = None);
        if self.is_done {
            return;
        }
        // A member that has released its partitions and then goes away has no position left.
        let present: BTreeSet<_> = view.members.keys().map(|id| reported_id(id)).collect();
        self.members.retain(|id, report| {
            use MemberProgress::{Assigning, Moved, Released};
            present.contains(id) || !matches!(report.progress, Released | Assigning | Moved)
        });
        self.is_done = match self.is_held {
            true => self.paused_unix_ms.is_some() && self.holders.is_empty() && self.waiting.is_empty(),
            false => view.is_settled && owned.is_empty(),
        };
        if self.is_done && self.is_held {
            self.since = now.monotonic;
        }
    }
}
