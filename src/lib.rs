//! Rookery: a Kafka-compatible broker in one binary.
//!
//! Cluster metadata, including partition leadership, lives in one Raft log. Partition data is
//! replicated as in Kafka, from a leader to its in-sync replicas (ISR), and by default is fsynced
//! before it is acknowledged. Gossip detects failures; the controller acts on them.
//! `docs/internals/architecture.md` has the design and its numbered invariants.
//!
//! # Modules
//!
//! A module never imports one from a higher layer. `scripts/check-layers` checks the imports, and
//! that openraft, RocksDB, foca, rustls and axum are each used by one module only.
//!
//! | layer | module | job |
//! |---|---|---|
//! | 6 | `main`, `cli` | the process, signals, the command line and the load tool |
//! | 5 | `server` | assembles a node from its roles; startup and shutdown order |
//! | 4 | [`handlers`] | the Kafka request dispatcher, and one file per API |
//! | 4 | [`net`] | Kafka listeners: connections, sessions, frames, back-pressure |
//! | 4 | [`admin`] | the HTTP API: Confluent REST v3, health, events, `why` |
//! | 3 | `balancer` | rebuilds the replicas of failed brokers, and evens out load |
//! | 3 | `share` | share groups on the partition leader: locks, retries, dead letters |
//! | 3 | [`coordinator`] | the group and transaction coordinators, and their runtime |
//! | 3 | [`broker`] | registration, heartbeats, requests to the controller, failure reports |
//! | 2 | [`replica`] | partitions: leaders, followers, the ISR, high watermarks, consumer reads |
//! | 2 | `reassignment` | executes reassignment plans: throttle, start, rollback, cancel |
//! | 2 | `envelope` | carries the HTTP API's Kafka requests to brokers, with their principal |
//! | 2 | [`gossip`] | failure detection with SWIM |
//! | 1 | [`storage`] | partition logs, stored in a journal with a RocksDB index |
//! | 1 | [`peer`] | connections between nodes |
//! | 1 | `quota` | client quotas: byte rates, request time, mutations, connections |
//! | 1 | `security` | TLS, SASL, ACLs, the audit log and the cluster secret |
//! | 1 | [`client`] | a small Kafka client for the command line and the HTTP API |
//! | 0 | [`config`], [`telemetry`] | node settings; logs and metrics |
//! | 0 | [`memory`], [`state_budget`] | memory limits for buffers, and for groups and producers |
//! | 0 | [`principal`] | the identity on whose behalf a request runs |
//! | 0 | `scheduling` | keeps a small request on the worker thread that received it |
//! | 0 | `stalls` | work that keeps failing, and its cause, for health and `why` |
//! | 0 | `secret` | passwords and keys, which never print |
//! | 0 | [`text`], `encoding` | escapes text from clients for terminals and logs; byte-order marks |
//! | 0 | [`rookery_raft`] | metadata: records, image, delta, controller, quorum |
//! | 0 | [`rookery_protocol`] | the Kafka protocol: codec, messages, record batches, compression |
//!
//! Test builds add `simulation` (a deterministic cluster), `planted` (mutations that simulations
//! must catch), `scenario` (metadata for tests) and `compatibility` (generates the API tables).
//!
//! # Where to make a change
//!
//! | to | start at |
//! |---|---|
//! | authorize a Kafka request | `handlers/authorization/table.rs` |
//! | authorize an HTTP request | `admin/access/table.rs` |
//! | add a Kafka API | "Add an API" in [`handlers`]; `handlers/apis.rs` |
//! | add a coordinator | "Add a coordinator" in [`coordinator`]; `server/broker_role.rs` |
//! | bound a consumer's read | `upper_bound` in `replica/partition/consumer_read.rs` |
//! | add a security setting | `config/scope.rs`; `security/mod.rs` |
//! | add a disk or node-to-node format | `raft/src/record/feature_level.rs`, the upgrade gate |
//! | add a node setting | `config/definitions.rs` |
//! | add a topic config | `raft/src/image/config_def/topic.rs` |
//! | retry something without a limit | `stalls.rs`, which makes the failures visible |
//! | add a metric | `telemetry/catalogue.rs` |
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
