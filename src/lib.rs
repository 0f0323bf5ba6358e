//! Rookery: a Kafka-compatible broker in one binary.
//!
//! Unmodified Kafka clients talk to it. What must be agreed on is a record in one Raft log (package `rookery-raft`);
//! partition data lies in RocksDB-backed logs, replicated Kafka-style and fsynced before it is acknowledged;
//! gossip suspects failures, the metadata log decides them.
//!
//! # The house
//!
//! An arrow may only point down; `scripts/check-layers` holds that, and that each of openraft, rocksdb, foca and axum is
//! known to one room only.
//!
//! | layer | room | what it does |
//! |---|---|---|
//! | 6 | `main`, `cli` | process, signals, command line, and a load tool (`cli::bench`) |
//! | 5 | `server` | wires the rooms into a node; the order of start and stop |
//! | 4 | [`handlers`] | Kafka's requests, one file per API |
//! | 4 | [`net`] | Kafka listeners: sockets, frames, budgets |
//! | 4 | [`admin`] | HTTP API: Confluent's REST model of the cluster, health, why |
//! | 3 | [`coordinator`] | groups on `__consumer_offsets`, and the runtime that later coordinators share |
//! | 3 | [`broker`] | registration, heartbeats, the way to the controller, the failure watch, who has just gone |
//! | 2 | [`replica`] | leaders, followers, ISR, high watermarks, long poll |
//! | 2 | `reassignment` | executes reassignment plans: throttle, start, rollback, cancel |
//! | 2 | [`gossip`] | SWIM: who seems to be there |
//! | 1 | [`storage`] | partition logs: logic over a disk trait, RocksDB and a memory twin below it |
//! | 1 | [`peer`] | connections between nodes |
//! | 1 | [`client`] | a small Kafka client, for the command line and the admin API |
//! | 0 | [`telemetry`], [`config`], [`memory`] | the process's own log and metrics; settings; bytes counted against a budget |
//! | 0 | [`principal`] | the identity on whose behalf a request runs |
//! | 0 | [`state_budget`] | limits on the memory of groups, offsets and producer ids |
//! | 0 | [`text`], `encoding` | escapes text from clients for terminals and logs; byte-order marks |
//! | 0 | `rookery-raft` | metadata: records, image, delta, controller, quorum |
//! | 0 | `rookery-protocol` | the Kafka wire: codec, messages, record batches, compression |
//!
//! # Where a produce goes
//!
//! [`net`] reads a frame, [`handlers`] decode and check it, `replica::Partition` assigns offsets under its epoch and hands the
//! batch to `storage`, whose commit thread writes and syncs everything that queued as one. Followers fetch what is queued;
//! what they have synced moves the high watermark; the answer waits for it.
//!
//! # Other than first planned, and why
//!
//! - `LeaderEpochCache` lives in [`storage`], not in [`replica`]: its entries are written in the same write as the first batch
//!   of an epoch, and removed in the same write as a truncation.
//! - Settings are a table of our own instead of a merging library: dotted Kafka names (`log.retention.ms` beside
//!   `log.dirs`) are keys here and would be nested tables there, and every error has to name its source.
//! - Appends copy a batch once on their way to the tail cache: a kept batch would otherwise pin a frame of unknown size.
#![warn(missing_docs)]

pub mod admin;
pub mod broker;
#[cfg(feature = "rocksdb")]
pub mod cli;
pub mod client;
#[cfg(test)]
mod compatibility;
pub mod config;
pub mod coordinator;
mod encoding;
pub mod gossip;
pub mod handlers;
pub mod memory;
pub mod net;
pub mod peer;
mod planted;
pub mod principal;
mod reassignment;
pub mod replica;
#[cfg(test)]
mod scenario;
#[cfg(any(feature = "rocksdb", test))]
pub mod server;
#[cfg(test)]
mod simulation;
pub mod state_budget;
pub mod storage;
pub mod telemetry;
pub mod text;
