//! Serves consumers' requests, which span many partitions.
//!
//! | file | job |
//! |---|---|
//! | [`fetch`] | one Fetch request: size limits and the long poll |
//! | [`fetch_session`] | incremental fetch sessions (KIP-227) |
//! | [`readers`] | wakes the fetches that wait on a partition |
//! | [`read_ahead`] | prefetches from disk for consumers that are catching up |
//! | [`response_budget`] | bounds the memory of all fetch responses |
//! | `list_offsets` | ListOffsets, with a limit on concurrent searches by time |
//! | `replica_selector` | refers a consumer to a follower in its rack (KIP-392) |
//! | `remote_wait` | how a fetch waits for the bucket |
//! | `fetch_clock` | metrics for the time a fetch reads and waits |
//!
//! Nothing here decides which records a consumer may see:
//! [`consumer_read`](super::partition::consumer_read) does.

pub mod fetch;
mod fetch_clock;
pub mod fetch_session;
pub(super) mod list_offsets;
pub mod read_ahead;
pub mod readers;
#[cfg(test)]
mod remote_tests;
mod remote_wait;
pub(super) mod replica_selector;
pub mod response_budget;
