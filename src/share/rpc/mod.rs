//! All calls between nodes for share groups. Every node has a [`ShareRouter`], also a dedicated
//! controller. It finds the target in the metadata, and serves a call to itself without encoding. A
//! *queue* is a share group, and a *receive* is a fetch over HTTP, without a share session.
//!
//! | file | calls | target |
//! |---|---|---|
//! | `state.rs` | load, write and check the state of a share-partition | group coordinator |
//! | `progress.rs` | the progress of a queue or a consumer group, for retention | group coordinator |
//! | `receive.rs`, `watch.rs` | acquire records over HTTP, and wait for some | partition leaders |
//! | `acknowledge.rs` | acknowledge by [`Receipt`] | partition leaders |
//! | `admin.rs` | end offsets, inspect, revive, stalls; purge | partition leaders; coordinator |
//! | `backlog.rs`, `oldest.rs` | measure backlogs, also of consumer groups; list retention risks | partition leaders, all brokers |
//! | `reading.rs` | the topics that a consumer group reads | group coordinator |
//! | `history.rs` | a consumer group's rebalances, standstills and losses | group coordinator |
//! | [`dead_letter`](super::dead_letter) | append dead letters | the dead-letter topic's leader |
//!
//! `router.rs` sends, `service.rs` serves, and `call.rs` is what they agree on.
//!
//! # Invariants
//!
//! 1. Each class of `Traffic` has its own connections, in-flight limit and memory, and no call
//!    waits for another of its class. Long polls and records thus never delay a state write.
//! 2. A call is abandoned as soon as the metadata shows that its target has moved. It is repeated
//!    only if a duplicate is harmless.
//! 3. A receive acquires at one leader at a time, and returns all that it acquired.
//! 4. Nothing is sent before `share.version` is finalized.
//! 5. A call that delivers records or changes their state names its client, and the leader
//!    authorizes it (`access.rs`).

mod access;
mod acknowledge;
mod admin;
mod backlog;
mod call;
mod error;
mod history;
mod oldest;
mod progress;
mod reading;
mod receipt;
mod receive;
mod router;
mod service;
mod state;
mod watch;

pub use acknowledge::Disposition;
pub(super) use admin::LOOKUP_TIMEOUT;
#[cfg(test)]
pub(super) use backlog::Deleted;
pub use backlog::{BacklogStart, ReaderKind};
pub(super) use backlog::{LogSample, Samples};
pub(super) use call::{Blob, Call, LocalBroker, Traffic};
pub use error::RpcError;
pub use history::{GroupHistory, PartitionHistory};
pub(super) use oldest::Oldest;
#[cfg(test)]
pub(super) use oldest::OldestRecord;
pub(super) use reading::{ReadStart, Reading};
pub use receipt::Receipt;
pub use receive::{DeliveredRecord, OwnedRecord, Receive};
pub(super) use rookery_peer::kind;
pub use router::ShareRouter;
pub(super) use router::Target;
