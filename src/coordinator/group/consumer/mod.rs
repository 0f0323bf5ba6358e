//! Consumer groups (KIP-848): the coordinator assigns the partitions, and members heartbeat.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. An assignor computes the
//! *target assignment* for it, and each member moves towards its target on its own heartbeats
//! (`modern/current_assignment.rs`). There is no barrier: partitions that stay are never paused.
//!
//! | file | job |
//! |---|---|
//! | `heartbeat`, `request` | ConsumerGroupHeartbeat, and its validation |
//! | `delivery` | recovers from lost responses |
//! | `describe` | ConsumerGroupDescribe |
//! | `group` | adds, reconciles and removes members; timers; commit validation |
//! | `member`, `roster` | the members, with indexes and memory counts |
//! | `target`, `assignor` | when and how the target assignment is computed |
//! | `hold` | the empty target of a group that is paused, or whose offsets are being moved |
//! | `pattern` | subscriptions by regular expression |
//! | `classic_members`, `migration` | members of the classic protocol; conversions both ways |
//! | `records` | Kafka's record types 3, 5 to 8, and 16 |
//!
//! # States
//!
//! | state | condition |
//! |---|---|
//! | Empty | no members |
//! | Assigning | the assignment epoch is below the group epoch |
//! | Reconciling | some member does not have its target yet |
//! | Stable | otherwise |
//!
//! # Invariants
//!
//! 1. A member receives a partition only after its previous holder revoked it or was removed, and
//!    after that is committed: each response waits for all earlier records.
//! 2. Member epoch ≤ assignment epoch ≤ group epoch.
//! 3. Lost responses never fence a member.
//! 4. A commit with an older epoch is accepted exactly for the partitions that the member has held
//!    since that epoch (KIP-1251).
//! 5. The live records restore the group, except for its timers.
//! 6. Each member has a session deadline, and each revocation a deadline of its own.
//! 7. Below min ISR, the coordinator accepts only leaves and unchanged heartbeats, and returns no
//!    assignment.
//!
//! # Deliberate differences from Kafka
//!
//! - Heartbeats are more frequent after a change, for the clients that `kafka/handlers/groups.rs`
//!   lists.
//! - Small groups are assigned at once.
//! - The heartbeat after a lost response need not have all fields.
//! - A member gets up to 5 s to report a new partition before it can lose it again.
//! - A static member may repeat its join, leave without its instance id, and return to a full
//!   group.
//! - An upgrade waits for the partitions that cooperative members are still revoking, and ignores
//!   the assignment data of `cooperative-sticky`.
//! - A downgrade waits until the remaining members are reconciled.

mod assignor;
mod classic_members;
mod delivery;
mod describe;
mod group;
mod heartbeat;
mod hold;
mod member;
mod migration;
mod pattern;
mod records;
mod request;
mod roster;
mod target;

#[cfg(test)]
mod fixture;
#[cfg(test)]
pub(super) mod simulation;
#[cfg(test)]
mod tests;

pub(super) use group::ConsumerGroup;
pub(super) use records::KIND;
