//! The follower's side of replication: one fetch stream per leader broker carries all partitions
//! that this broker follows there. A copy stream beside it carries the records of replicas that are
//! catching up.
//!
//! | file | job |
//! |---|---|
//! | `streams` | starts and stops streams, and assigns partitions to them |
//! | [`fetch_task`] | runs one stream: sends requests and applies responses to the partitions |
//! | [`fetcher`] | decides what a stream requests next; pure |
//! | `throttle` | the rate limit for replicas that are catching up (KIP-73) |
//!
//! A stream changes a log only through its partition, which checks the leader epoch.

pub mod fetch_task;
pub mod fetcher;
mod pauses;
pub(super) mod streams;
pub mod throttle;
