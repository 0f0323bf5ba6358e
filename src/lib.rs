//! Rookery: a Kafka-compatible broker in one binary.
//!
//! Cluster metadata, including partition leadership, lives in one Raft log. Partition data is
//! replicated as in Kafka, from a leader to its in-sync replicas (ISR), and by default is fsynced
//! before it is acknowledged. Gossip detects failures; the controller acts on them.
//! `docs/internals/architecture.md` has the design and its numbered invariants.
//!
//! # Crates
//!
//! This crate, [`rookery_raft`] and [`rookery_protocol`] are the public API. Each folder of `src/`
//! with a `Cargo.toml` is an internal crate, `rookery-FOLDER`, which can change in any release.
//! This crate re-exports their public names. The architecture page lists them in their layers.
//! This crate itself has [`server`], which assembles a node from its roles, [`net`] with the Kafka
//! listeners, and [`handlers`] with one file per Kafka API.
//!
//! The modules `replica`, `storage`, `coordinator`, `broker`, `peer` and `gossip` are not
//! documented. Their names of 0.3.0 keep working, but later additions can change in any release.
//!
//! A crate's `testing` feature adds fixtures and hooks for the tests of other crates. It is also on
//! in the binary that the integration tests run, so a hook does nothing until a test sets it. This
//! crate's tests add `simulation` (a deterministic cluster) and `compatibility` (the API tables).
//!
//! # Where to make a change
//!
//! | to | start at |
//! |---|---|
//! | authorize a Kafka request | `handlers/authorization/table.rs` |
//! | authorize an HTTP request | `admin/access/table.rs` |
//! | add a Kafka API | "Add an API" in [`handlers`]; `handlers/apis.rs` |
//! | add a coordinator | "Add a coordinator" in `coordinator/lib.rs`; `server/broker_role.rs` |
//! | bound a consumer's read | `upper_bound` in `replica/partition/consumer_read.rs` |
//! | add a security setting | `base/config/scope.rs`; `security/lib.rs` |
//! | add a disk or node-to-node format | `raft/src/record/feature_level.rs`, the upgrade gate |
//! | add a node setting | `base/config/definitions.rs` |
//! | add a topic config | `raft/src/image/config_def/topic.rs` |
//! | retry something without a limit | `base/backoff.rs`; `base/stalls.rs` shows the failures |
//! | report a problem to the operator | `base/findings/catalogue.rs`; `server/findings.rs` |
//! | add a metric | `base/telemetry/catalogue.rs` |
//!
//! # The path of a Produce request
//!
//! 1. `net/connection.rs` reads the frame, and `handlers/dispatch.rs` decodes and authorizes it.
//! 2. `handlers/produce.rs` validates the batches against the topic's configs.
//! 3. `replica/partition/leader_ops.rs` appends them under the current leader epoch, and
//!    `storage/partition_log/append.rs` assigns offsets and queues the write.
//! 4. The commit thread (`storage/rocksdb/commit.rs`) writes all queued batches with one fsync.
//!    Meanwhile the followers fetch them and do the same.
//! 5. When the ISR has synced them, the high watermark advances and the broker responds.
#![warn(missing_docs)]

pub mod cli;
#[cfg(test)]
mod compatibility;
pub mod handlers;
pub mod net;
mod reexports;
pub mod server;
#[cfg(test)]
mod simulation;

pub use reexports::*;
#[doc(hidden)]
pub use rookery_balancer::benchmark::{BenchmarkBalancer, BenchmarkRound};
