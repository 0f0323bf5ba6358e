//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application.
//!
//! The first member sends the application's topology. The group derives its tasks and internal
//! topics from that and the cluster's topics. Any change to the members, topics or assignment
//! configs raises the group epoch. The next heartbeat computes a target assignment for that epoch,
//! and each member moves towards its target in its own heartbeats, as in a consumer group.
//!
//! | file | job |
//! |---|---|
//! | `requests`, `validation` | the entry points, and the checks that need no group |
//! | `group`, `members`, `task` | the state, its timers and its memory; offset commits |
//! | `membership` | joins, updates and leaves, also of static members |
//! | `heartbeat`, `status`, `endpoints` | reconciles a member and builds its response |
//! | `topology`, `layout` | the stored topology; the partition counts and tasks that follow |
//! | `target`, `assignor` | when and how the target assignment is computed |
//! | `records`, `describe` | Kafka's record types 17 and 19 to 23; StreamsGroupDescribe |
//!
//! # States
//!
//! The first row that applies gives the state.
//!
//! | state | condition |
//! |---|---|
//! | Empty | there are no members |
//! | NotReady | a topic is missing or has the wrong partition count; the target has no tasks |
//! | Assigning | the assignment epoch is below the group epoch |
//! | Reconciling | a member does not have its target yet |
//! | Stable | otherwise |
//!
//! # Invariants
//!
//! - An active task has one owner. It gets a new one only after the old one revoked it or was
//!   removed, and that is committed.
//! - A process holds at most one copy of a task, because its threads share a state directory.
//! - Member epoch ≤ assignment epoch ≤ group epoch.
//! - A lost response neither fences a member nor leaves it with an old assignment.
//! - A commit with an earlier member epoch is accepted only for tasks held ever since that epoch.
//! - A failover loses only timers, reported task offsets and a pending shutdown request.
//!
//! As in Kafka 4.4, there are no topology updates, no regular expressions, no warm-up tasks and no
//! online migration from the classic protocol.
//!
//! # Deliberate differences from Kafka
//!
//! - A topology is validated and bounded when it arrives; Kafka finds some errors only later.
//! - The assignment is sent whenever the member reports its tasks, not only when it changes.
//! - An endpoint has one entry, not one per thread: clients before 4.4 keep only the last entry.
//! - A member cannot commit offsets of another member's task, even with its current epoch.
//! - The assignor spreads standbys over `streams.rack.aware.assignment.tags`.

mod assignor;
mod describe;
mod endpoints;
mod group;
mod heartbeat;
mod layout;
mod members;
mod membership;
mod records;
mod requests;
mod status;
mod target;
mod task;
mod topology;
mod validation;

#[cfg(test)]
mod tests;

pub(super) use records::KIND;
#[cfg(test)]
pub(crate) use tests::simulate;
