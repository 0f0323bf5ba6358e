//! The group coordinator: group membership and committed offsets. A *shard* is the state of one
//! partition of `__consumer_offsets`.
//!
//! | file | job |
//! |---|---|
//! | `group_coordinator` | routes each request to the shard of its group |
//! | `shard`, `group_table` | the groups of one partition |
//! | `classic`, `classic_requests` | JoinGroup, SyncGroup, Heartbeat and LeaveGroup |
//! | `modern` | what groups with broker-side assignment share; how to add a group type |
//! | `consumer` | consumer groups (KIP-848), with their own states and invariants |
//! | `streams` | streams groups (KIP-1071), likewise |
//! | `share` | share groups (KIP-932), and the durable state of their partitions |
//! | `administration` | lists, describes and deletes groups |
//! | `control` | pauses a running group, and moves its offsets |
//! | `summary` | reads all groups of a shard with their offsets |
//! | `rebalances` | remembers how often and why each group has rebalanced |
//! | `offsets`, `offset_*` | offset commits and fetches |
//! | `retention` | expires offsets and empty groups |
//! | `deleted_topics` | deletes the offsets of deleted topics |
//! | `missing_partitions` | the error of a classic member's commit to a deleted partition |
//! | `transactional_offsets` | offsets that a transaction commits (KIP-447) |
//! | `mirrored` | offsets that a mirror copies from another cluster |
//! | `saved` | offsets and queue state in restore points |
//! | `re2` | regular expressions in the syntax that Kafka accepts |
//! | `records` | the record formats of `__consumer_offsets` |
//! | `admission`, `memory_ledger`, `record_limit` | the limits on memory and record size |
//!
//! # States of a classic group
//!
//! | from | to | when |
//! |---|---|---|
//! | – | Empty | a first JoinGroup, a commit without a generation, or a replay without members |
//! | – | Stable | a replay with members; their sessions restart |
//! | Empty | PreparingRebalance | a member joins (1) |
//! | PreparingRebalance | CompletingRebalance | all members rejoined, or the timeout passed (2) |
//! | PreparingRebalance | Empty | the same, with no member left; the next generation is written |
//! | PreparingRebalance | PreparingRebalance | at the timeout, only absent static members (3) |
//! | CompletingRebalance | Stable | the leader's assignment is **committed**; SyncGroups complete |
//! | CompletingRebalance | PreparingRebalance | a membership change (4), or (5); SyncGroups fail |
//! | Stable | PreparingRebalance | a membership change (4), or (6) |
//! | Stable | Stable | a static member returns unchanged; its new id is written |
//! | Empty | Dead | the group is deleted, or its last offset expires; a tombstone is written |
//! | any | Dead | leadership is lost; the shard is dropped, waiting requests get NOT_COORDINATOR |
//!
//! 1. The group waits `group.initial.rebalance.delay.ms`, and again while more members join, up to
//!    the rebalance timeout.
//! 2. The coordinator removes absent dynamic members, increments the generation, chooses the
//!    protocol and the leader, and completes the JoinGroups.
//! 3. The group waits until one of them rejoins or their sessions expire.
//! 4. A member joins, leaves, times out, changes its metadata or does not sync in time.
//! 5. A member is replaced, or the assignment is too large or does not commit in time.
//! 6. The leader rejoins, a static member returns with other protocols or topics, or the assignment
//!    omits a subscribed topic or its last partitions (`classic/unassigned_topics.rs`).
//!
//! A group that does not exist is described as `Dead`.
//!
//! # Invariants
//!
//! - A member gets its assignment for a generation only after the record with all assignments of
//!   that generation is committed. So every later coordinator returns the same one.
//! - The generation never falls below one with a committed assignment. As in Kafka, a generation
//!   that JoinGroup announced but that was never synced may be reused after a failover.
//! - An acknowledged offset commit is below the high watermark, so every later coordinator has it.
//! - A fetch returns no offset older than an acknowledged one. Below min ISR, it is refused only
//!   for an offset with a record above the high watermark, or if it must write.
//! - Every waiting request has a deadline: the join timer for JoinGroup, the sync or store timer
//!   for SyncGroup, and the runtime's write timeout for a write.
//! - Timers, including those, wait while the shard is read-only (`event_loop.rs`).
//! - No session expires while the coordinator is unconfirmed (its leader's lease has expired), and
//!   all restart afterwards. A rebalance waits for a member that stays silent only until its old
//!   session would have ended, and at least 3 s from the confirmation. Member ids that are issued
//!   but unused end with it.
//! - After every event the shard's memory is counted against `group.state.max.bytes`. The limit
//!   refuses requests only: a log of any size loads.
//!
//! # Deliberate differences from Kafka
//!
//! - A new group without members gets no record, and a group that never had one is dropped at once.
//! - When a member repeats a JoinGroup or SyncGroup, the older request gets REBALANCE_IN_PROGRESS;
//!   Kafka never responds to it. A leader that repeats its SyncGroup gets its first assignment;
//!   Kafka writes both and returns one.
//! - A static member that returns with other topics starts a rebalance (KAFKA-12759).
//! - So does an assignment that omits a subscribed topic or its last partitions, at most twice.
//! - Deleting a topic deletes its offsets even if their coordinator is unavailable, and keeps those
//!   of a later topic with the same name.

mod administration;
mod admission;
mod classic;
mod classic_requests;
mod config;
mod consumer;
pub mod control;
mod deleted_topics;
mod group_coordinator;
mod group_table;
mod memory_ledger;
pub mod mirrored;
mod missing_partitions;
mod modern;
mod offset_calls;
mod offset_rules;
mod offset_store;
mod offsets;
mod re2;
pub mod rebalances;
mod record_limit;
mod records;
mod retention;
pub mod saved;
mod shard;
pub mod share;
mod streams;
pub mod summary;
mod timer_key;
mod transactional_offsets;
mod types;

#[cfg(test)]
mod admission_tests;
#[cfg(test)]
mod bench;
#[cfg(test)]
mod deleted_topics_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub use classic::GroupState;
pub use config::GroupConfig;
#[cfg(test)]
pub(crate) use consumer::simulation::{simulate_consumers, simulate_control};
pub use group_coordinator::{GroupCoordinator, GroupElections, coordinator_of, partition_of};
pub use modern::ProtocolConfigs;
pub use modern::{GroupError, GroupType};
pub use offsets::{FetchedOffsets, FetchingConsumer, FetchingMember};
pub use re2::Pattern;
pub use records::{GroupChange, GroupMetadata, OffsetAndMetadata, StoredMember};
pub use shard::GroupShard;
#[cfg(test)]
pub(crate) use streams::simulate as simulate_streams;
pub use transactional_offsets::TransactionalCommit;
#[cfg(test)]
pub(crate) use transactional_offsets::simulation::simulate_offsets;
pub use types::*;
