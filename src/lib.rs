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
//! This crate re-exports their public names. A crate depends only on those below it in the table.
//!
//! The modules `replica`, `storage`, `coordinator`, `broker`, `peer` and `gossip` are not
//! documented. Their names of 0.3.0 keep working, but later additions can change in any release.
//!
//! | folder | job |
//! |---|---|
//! | [`server`] (this crate) | assembles a node from its roles; startup and shutdown order |
//! | [`handlers`] (this crate) | the Kafka request dispatcher, and one file per API |
//! | [`net`] (this crate) | Kafka listeners: connections, sessions, frames, back-pressure |
//! | [`cli`] | the commands, signals and the load tool |
//! | [`admin`] | the HTTP API and the console: Confluent REST v3, health, events, `why` |
//! | `mirror` | copies topics and groups from another cluster at the same offsets |
//! | `registry` | the schema registry: a catalog on every node, and one writer |
//! | `tiering` | decides what a cluster uploads to its bucket, and what it deletes |
//! | `share` | share groups on the partition leader: locks, retries, dead letters |
//! | `coordinator` | the group and transaction coordinators, and their runtime |
//! | `balancer` | rebuilds the replicas of failed brokers, and evens out load |
//! | `broker` | registration, heartbeats, requests to the controller, failure reports |
//! | `replica` | partitions: leaders, followers, the ISR, high watermarks, consumer reads |
//! | `remote` | the bucket of tiered storage, and the formats of its objects |
//! | `storage` | partition logs, stored in a journal with a RocksDB index |
//! | [`client`] | a small Kafka client for the commands and the HTTP API |
//! | `gossip` | failure detection with SWIM |
//! | `peer` | connections between nodes |
//! | `security` | TLS, SASL, ACLs, the audit log and the cluster secret |
//! | `schema` | Avro, Protobuf and JSON Schema: parsing, compatibility and payloads |
//! | `api` | the types of the HTTP API, which the server and the commands share |
//! | `testing` | seeds, invariants, mutation tests and metadata, for tests only |
//! | `base` | [`config`], [`telemetry`], [`memory`] limits, quotas and the clock |
//! | [`rookery_raft`] | metadata: records, image, delta, controller, quorum |
//! | [`rookery_protocol`] | the Kafka protocol: codec, messages, record batches, compression |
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
