//! The leader's side of replication: it serves follower fetches, tracks each follower's position,
//! and derives the high watermark and ISR changes from those positions.
//!
//! | file | job |
//! |---|---|
//! | [`state`] | one partition's followers, and the rules for the high watermark and the ISR; pure |
//! | [`isr`], [`high_watermark`] | the two values that those rules change; pure |
//! | [`isr_task`] | sends ISR proposals to the controller (AlterPartition) |
//! | `catch_up_watch` | reports replicas that stay outside the ISR without progress |
//! | [`replica_service`] | serves fetches and progress messages from follower brokers |
//! | [`replica_session`] | one follower broker's fetch session; pure |
//!
//! A leader only proposes an ISR. The change takes effect when it arrives in the metadata.

pub(super) mod catch_up_watch;
pub mod high_watermark;
pub mod isr;
pub mod isr_task;
pub mod replica_service;
pub mod replica_session;
pub mod state;

pub use state::{
    BrokerView, FollowerFetch, FollowerPosition, FollowerReplica, IsrProposal, LeaderState, PartitionState,
};
