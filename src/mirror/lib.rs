//! Mirrors copy topics from Apache Kafka or another Rookery at the same offsets.
//!
//! The metadata holds their state ([`rookery_raft::mirror`]). Each partition's leader fetches its
//! records, and one broker per mirror, its coordinator, does the rest.
//!
//! | part | runs on | job |
//! |---|---|---|
//! | `service`, `plan` | any node | an operator's requests; the dry run |
//! | `attach` | any node | checks switched topics before they follow the source again |
//! | `status`, `lag` | any node | merges what the brokers report |
//! | `context`, `rpc` | any node | the node's handles; calls between nodes |
//! | `sources`, `remote` | any node | allowed addresses and credentials; clients of both clusters |
//! | `fetcher` | leaders | copies batches |
//! | `coordinator`, `sync` | coordinator | topics, configs, users, ACLs, quotas and promotion |
//! | `groups` | coordinator | group offsets |
//! | `verify`, `resync`, `comparison`, `reader` | coordinator | compares the logs |
//! | `way_back` | coordinator | produces new records back to Kafka |
//! | `user_export` | a source's brokers | the pages of users that a mirror requests |
//! | `member_export` | a source's brokers | the members of the groups that ACLs name |
//! | `monitor` | coordinator | metrics |
//!
//! | term | meaning |
//! |---|---|
//! | switch | a topic stops copying and becomes writable here, at its *switch offsets* |
//! | promotion | a planned switch, which waits until the copy is complete |
//! | failover | a switch that needs no source, and loses what was not copied |
//! | fence | `read.only` or a Deny ACL that stops writes on the source during a promotion |
//! | return | producing the records since a switch back to the source |
//! | finding | an error or a notice in a mirror's status or in a dry run |
//!
//! A source is untrusted input, and its credentials never reach metadata, logs or errors. The crate
//! runs in the cluster simulation, so it uses only tokio's time and the node's clock.

mod attach;
mod comparison;
mod context;
mod coordinator;
mod error;
mod fetcher;
mod groups;
mod lag;
pub mod member_export;
mod monitor;
mod plan;
mod reader;
mod remote;
mod resync;
mod rpc;
mod service;
mod sources;
mod status;
mod sync;
pub mod user_export;
mod verify;
mod way_back;

pub use context::MirrorParts;
pub use error::MirrorError;
pub use groups::OFFSETS_BEFORE_ATTACH;
pub use monitor::MirrorSample;
pub use service::MirrorService;
pub use sync::acl_marks::MirroredAcls;
