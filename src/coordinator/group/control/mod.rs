//! Pauses a running group, and moves its offsets, without any help from its clients.
//!
//! A client keeps its position in a partition for as long as it keeps the partition, and some do so
//! even through an eager rebalance. So both operations begin with a *hold*, in which every member
//! gets an empty assignment. Members commit and revoke as in any rebalance, and see no error. A
//! *holder* is a member that has not shown yet that it has released its partitions (`members.rs`).
//! A *guard* refuses commits to a moved partition until its next owner has fetched the new offset.
//!
//! | file | job |
//! |---|---|
//! | `requests`, `types` | starts an operation, and reports its progress |
//! | `members` | one view of both group protocols; the evidence in the members' requests |
//! | `steps` | removes late holders, moves the offsets, ends the hold and the guards |
//! | `fences` | refuses the transactional commits of removed members after the guards |
//! | `records` | the record that lets a new coordinator continue |
//!
//! # States
//!
//! | from | to | when |
//! |---|---|---|
//! | running | held | a pause or a move is requested, or a record is loaded |
//! | held, not paused | held, with new holders | a pause or a move is requested |
//! | held | held, offsets moved | no holder is left; a holder that is too late is removed |
//! | held | guarded | the same, unless the group is paused; or it is resumed |
//! | guarded | running | every moved offset was fetched, or its guard has expired |
//!
//! # Invariants
//!
//! 1. No member receives a partition during a hold.
//! 2. Offsets move only after every holder has released its partitions or was removed, and after
//!    that is written to the log. So no later coordinator restores a member with an old position.
//! 3. All offsets of a move, their guards and the end of the hold are in one batch. It replaces the
//!    offsets that open transactions have in these partitions.
//! 4. A conditional move changes nothing unless the committed offset and all pending ones are the
//!    expected one.
//! 5. No commit changes a guarded offset, with or without a generation or a transaction. A guard
//!    does not end during a hold.
//! 6. A failover keeps a pause, a waiting move, the guards and the fences. It loses the evidence
//!    about the members, so the new coordinator repeats the hold.
//! 7. A member is reported as moved only after its client has fetched each moved offset of its new
//!    assignment. A fetch counts only with Read on the group and the member's client id and host.
//!    A removed member stays removed in the report, even if it rejoins under the same id.
//! 8. The offsets of a paused group do not expire, and their retention restarts when it resumes.

mod fences;
mod members;
mod records;
mod requests;
mod steps;
mod types;

#[cfg(test)]
mod tests;

pub use members::is_controllable;
pub(super) use members::{GroupView, MemberView};
pub use types::*;

use super::types::{GroupId, MemberId};
use bytes::Bytes;
use fences::Fences;
use members::Holder;
use rookery_raft::ids::TopicPartition;
use std::collections::BTreeMap;
use std::time::Duration;

/// The state of a paused group in a summary. Kafka's own APIs show Kafka's states.
pub const PAUSED: &str = "Paused";

/// The groups of one shard (a partition of `__consumer_offsets`) that are paused, or have had an
/// operation in the last minutes.
#[derive(Debug, Default)]
pub(super) struct Controls(BTreeMap<GroupId, Control>);

/// The pause and the last operation of one group. Times are on the monotonic clock.
#[derive(Debug, Default)]
struct Control {
    // Stored.
    paused_unix_ms: Option<i64>,
    operation: u64,
    /// How long a holder may take for each step.
    timeout: Duration,
    /// The move that waits for the holders.
    waiting: Vec<OffsetMove>,
    /// Why the move was not made.
    refusal: Option<String>,
    /// The guarded partitions, each with the time since which it has an owner.
    guards: BTreeMap<TopicPartition, Option<Duration>>,
    /// The holders that the operation has lost without evidence.
    removed: u32,
    fences: Fences,

    // Not stored.
    /// The value of the group's record in the log.
    written: Option<Bytes>,
    is_held: bool,
    holders: BTreeMap<MemberId, Holder>,
    /// When the operation began, the hold ended or a paused group was done, whichever is last.
    since: Duration,
    moved: Vec<MovedOffset>,
    /// By the id in the report, which may be shortened.
    members: BTreeMap<MemberId, MemberReport>,
    /// Whether `members` is final.
    is_done: bool,
}

impl Controls {
    /// Whether the group must stay, even without members and offsets.
    pub fn contains(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    pub fn is_held(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|control| control.is_held)
    }

    pub fn is_paused(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|control| control.paused_unix_ms.is_some())
    }

    /// The state of a group in a summary, given the one in Kafka's APIs.
    pub fn state_name(&self, id: &str, state: &'static str) -> &'static str {
        if self.is_paused(id) { PAUSED } else { state }
    }

    /// Moves all deadlines, because the coordinator refused the members' requests for `stopped`.
    pub fn postpone(&mut self, stopped: Duration) {
        for control in self.0.values_mut() {
            control.since += stopped;
            control.holders.values_mut().for_each(|holder| holder.active_at += stopped);
            control.guards.values_mut().flatten().for_each(|owned_since| *owned_since += stopped);
        }
    }
}
