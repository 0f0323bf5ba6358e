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
//! | [`history`] | stamps: ids of controller decisions, which detect rolled-back and forked metadata |
//! | [`mirror`] | the states, records and commands of mirrors, which copy topics from another cluster |
//! | [`schemas`] | the built-in schema registry's ownership of its topic |
//! | [`tiering`] | tiered storage: the cluster's bucket, and what each partition has in it |
//! | [`limits`] | the sizes of entries, messages and frames |
//! | [`blocking_pool`] | how many threads a runtime keeps for blocking work |
//! | [`control_runtime`] | the thread that runs the quorum in a server |
//! | [`shell`] | quotes the names in suggested commands |
//! | [`mutation`] | mutations that tests switch on to check that the simulations detect them |
//!
//! Each of `ids`, `record`, `history`, `image`, `delta`, `controller` and `quorum` imports only
//! those before it. `mirror`, `schemas` and `tiering` have a part in several of these layers. Their
//! modules state the invariants and export those parts, and no layer imports them.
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
pub mod mutation;
mod name_pattern;
pub mod quorum;
pub mod record;
pub mod schemas;
pub mod shell;
pub mod tiering;
