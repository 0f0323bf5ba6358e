//! Rookery: a Kafka-compatible broker in one binary.
//!
//! Cluster metadata, including partition leadership, lives in one Raft log. Partition data is
//! replicated as in Kafka, from a leader to its in-sync replicas (ISR), and by default is fsynced
//! before it is acknowledged. Gossip detects failures; the controller acts on them.
//! `docs/internals/architecture.md` has the design and its numbered invariants.
//!
//! # Crates
//!
//! Rookery is a program: no crate is published, and every Rust name can change. Each folder of
//! `src/` is a crate, and the architecture page lists them in their layers. This one is built by
//! the root `Cargo.toml`, and has [`server`], which assembles a node from its roles. The others are
//! named `rookery-FOLDER`.
//!
//! A crate's `testing` feature adds fixtures and hooks for the tests of other crates. It is also on
//! in the binary that the integration tests run, so a hook does nothing until a test sets it. This
//! crate's tests add `simulation` (a deterministic cluster) and `compatibility` (the API tables).
//!
//! # Where to make a change
//!
//! | to | start at |
//! |---|---|
//! | authorize a Kafka request | `kafka/handlers/authorization/table.rs` |
//! | authorize an HTTP request | `admin/access/table.rs` |
//! | add a Kafka API | "Add an API" in `kafka/handlers/mod.rs` |
//! | add a coordinator | "Add a coordinator" in `coordinator/lib.rs`; `rookery/server/broker_role.rs` |
//! | bound a consumer's read | `upper_bound` in `replica/partition/consumer_read.rs` |
//! | add a security setting | `base/config/scope.rs`; `security/lib.rs` |
//! | add a disk or node-to-node format | `raft/src/record/feature_level.rs`, the upgrade gate |
//! | add a node setting | `base/config/definitions.rs` |
//! | add a topic config | `raft/src/image/config_def/topic.rs` |
//! | retry something without a limit | `base/backoff.rs`; `base/stalls.rs` shows the failures |
//! | report a problem to the operator | `base/findings/catalogue.rs`; `rookery/server/findings.rs` |
//! | add a metric | `base/telemetry/catalogue.rs` |
//!
//! # The path of a Produce request
//!
//! 1. `kafka/net/connection.rs` reads the frame, and `kafka/handlers/dispatch.rs` decodes and
//!    authorizes it.
//! 2. `kafka/handlers/produce.rs` validates the batches against the topic's configs.
//! 3. `replica/partition/leader_ops.rs` appends them under the current leader epoch, and
//!    `storage/partition_log/append.rs` assigns offsets and queues the write.
//! 4. The commit thread (`storage/rocksdb/commit.rs`) writes all queued batches with one fsync.
//!    Meanwhile the followers fetch them and do the same.
//! 5. When the ISR has synced them, the high watermark advances and the broker responds.

#[cfg(test)]
mod compatibility;
pub mod server;
#[cfg(test)]
mod simulation;
