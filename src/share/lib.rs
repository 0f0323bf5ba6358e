//! Share groups (KIP-932) on the partition leader: which consumer gets which record, and when.
//!
//! In: share fetches, acknowledgements and the local logs. Out: locked records, state writes to the
//! group's coordinator, and dead letters. Membership and the stored state belong to
//! [`coordinator`](rookery_coordinator); this module stores nothing itself.
//! `docs/internals/queues.md` has the design.
//!
//! | module | job |
//! |---|---|
//! | [`partition`] | the state machine of one share-partition, without clock or I/O |
//! | [`policy`] | a group's configs, parsed |
//! | [`manager`] | runs the state machines: loads, log reads, long polls, timers, state writes |
//! | [`session`] | the share sessions of Kafka clients |
//! | [`rpc`] | requests between nodes: to the coordinator, and to a partition's leader |
//! | [`dead_letter`] | builds the records of a dead-letter topic |

pub mod dead_letter;
pub mod manager;
#[cfg(test)]
mod mutations;
pub mod partition;
pub mod policy;
pub mod rpc;
pub mod session;
