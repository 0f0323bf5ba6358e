//! Rookery's metadata quorum and controller, the counterpart of Kafka's KRaft.
//!
//! All cluster metadata is stored as records in one Raft log. The active controller turns requests
//! into records, the quorum commits them, and every node replays them into an immutable image.
//!
//! | module | contents |
//! |---|---|
//! | [`ids`] | identifiers and epochs, shared with the broker |
//! | [`record`] | `MetadataRecord` and its encoding |
//! | [`image`] | `MetadataImage`, the metadata at one log offset, and its snapshot format |
//! | [`delta`] | `MetadataDelta`, the changes between two images; the loader and its publishers |
//! | [`controller`] | the active controller, a state machine without I/O |
//! | [`quorum`] | openraft behind `MetadataQuorum`: log, network, cluster formation, observers |
//! | `history` | stamps, which detect rolled-back and forked metadata; not a supported API |
//! | `mirror` | the states, records and commands of mirrors; not a supported API |
//! | `schemas` | the schema registry's claim on its topic; not a supported API |
//! | `tiering` | the claim on a bucket, and the pointers of tiered topics; not a supported API |
//! | `topic_rules` | the rules for topics, and the protection against deletion; not a supported API |
//! | `limits` | the sizes of entries, messages and frames; not a supported API |
//! | `blocking_pool` | how many threads a runtime keeps for blocking work; not a supported API |
//! | `control_runtime` | the thread that runs the quorum in a server; not a supported API |
//! | `shell` | quotes the names in suggested commands; not a supported API |
//! | [`planted`] | mutations that tests switch on to check that the simulations detect them |
//!
//! To add a stored format, a message between nodes or a feature, start at [`record::FeatureLevel`].
//!
//! The crate depends on neither RocksDB nor Kafka's wire protocol, so its simulations build without
//! a C++ compiler.

pub mod blocking_pool;
pub mod control_runtime;
pub mod controller;
pub mod delta;
pub mod history;
pub mod ids;
pub mod image;
pub mod limits;
pub mod mirror;
mod name_pattern;
pub mod planted;
pub mod quorum;
pub mod record;
pub mod schemas;
pub mod shell;
pub mod tiering;
pub mod topic_rules;
