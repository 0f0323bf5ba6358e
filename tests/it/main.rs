//! Integration tests: one binary, real processes and real disks.
//!
//! | file | what it shows |
//! |---|---|
//! | `authentication` | SCRAM credentials, delegation tokens, a flood of logins |
//! | `authorization` | ACLs on every API and version, compared with Kafka; sessions; indirect access |
//! | `backup` | backups under load, restores of a node and of a cluster, kills and refusals |
//! | `bench` | the load tool: its report matches the stored records |
//! | `brokers` | brokers join, get their share of replicas, are drained and leave, under load |
//! | `cluster` | records survive kill -9 of any node and of all; a node alone is a cluster |
//! | `audit`, `quotas` | the audit log and the first admin; throttled connections |
//! | `http_security` | logins, ACLs and quotas in the HTTP API and the command line |
//! | `http` | the HTTP API's resource model of the cluster, served by a node that is not the controller |
//! | `conflicts`, `bad_input` | on the same cluster: changes that contradict each other, and invalid requests |
//! | `bad_frames` | on Kafka's port: every API with random values, damaged, and with impossible lengths |
//! | `queues` | `rookery queue`, its HTTP routes, redrive, and the examples of docs/develop/queues.md |
//! | `quorum` | the first formation, a majority, wiped voters |
//! | `quorum_rebuild` | a voter with a damaged metadata log rebuilds it and keeps its partition data |
//! | `roles` | brokers and controllers in processes of their own |
//! | `kafka_requests` | large groups, text that is not UTF-8, misrouted connections, broker loggers |
//! | `kafka_settings` | starts from Kafka's settings: bootstrap servers, IPv6, late names, SIGTERM |
//! | `listeners` | several named listeners, and what they advertise |
//! | `security` | `rookery security`, certificates, securing a running cluster, secret rotation |
//! | `service` | systemd notifications, SIGHUP, readiness for rolling restarts |
//! | `settings` | settings of nodes that are defaults of topics' configs, and changes of configs while the cluster runs |
//! | `share_groups` | queues by raw requests: delivery, dead letters, bad input, failover |
//! | `stalls` | work that keeps failing shows in health and `why`; 503 from a node without metadata |
//! | `shutdown` | SIGTERM hands over what the node leads; a rolling restart |
//! | `refusals` | starts that are refused in one line, and change nothing |
//! | `command_line` | output and exit codes of commands when no node responds or stdout is closed |
//! | `confirmations`, `produce_input`, `client_text` | prompts, `produce` from files, escaping |
//! | `containers` | large requests and records with little memory; low limits; the image's default config |
//! | `declare` | `rookery apply` and `export`: idempotence, drift, ownership, data loss, interruptions |
//! | `disks` | disks that fill up, are full, also at a start, or hang, on small file systems of their own (root) |
//! | `exactly_once_admin` | transactions and new group types in the CLI, the HTTP API and `why` |
//! | `group_lag` | lag in seconds on idle, compacted and transactional topics, and without a leader |
//! | `group_offsets` | offsets of recreated topics; readers of `__consumer_offsets` |
//! | `manual`, `manual_links` | the examples, links and source paths of the manual |
//! | `memory` | clients that do not read, stall, or send highly compressed data use no more than `memory.budget` |
//! | `mirroring` | copies between two clusters, promotion, failover, the way back, bad sources |
//! | `health` | status commands with topics at risk, a lagging group, a node down and no quorum |
//! | `no_quorum` | brokers keep serving without controllers, until they also lose contact with each other |
//! | `post_mortem` | reports about a dead node: the event log, and `why` for a partition, a broker and a group |
//! | `reclaim` | a deletion frees space on a full disk (root), and leaves a hard-linked backup intact |
//! | `record_search` | browsing, tailing, downloading and deleting records over HTTP |
//! | `released` | released data directories open; the released interface and Rust API still exist |
//! | `retention` | a trickle of records expires; a backfill stays, also after a restart or a failover |
//! | `scrub` | flipped bits, in segments and in tables, are detected, and repaired or copied again from another replica |
//! | `slow_clients` | slow readers and idle connections do not stall other clients or the store |
//! | `state_limits` | groups, offsets and producer ids are counted, warned about and limited, and stored state always loads |
//! | `storage_kill` | the store under kill -9 |
//! | `tiering` | readers of the bucket, retention, damaged objects, a real S3 server, restores |
//! | `unclean` | manual leader elections; unclean elections, on request or allowed by config |
//! | `without_gossip` | failures are found with gossip switched off |
#![allow(clippy::unwrap_used)] // a test that cannot go on stops

#[cfg(feature = "rocksdb")]
mod audit;
#[cfg(feature = "rocksdb")]
mod authentication;
#[cfg(feature = "rocksdb")]
mod authorization;
#[cfg(feature = "rocksdb")]
mod backup;
#[cfg(feature = "rocksdb")]
mod bad_frames;
#[cfg(feature = "rocksdb")]
mod bad_input;
#[cfg(feature = "rocksdb")]
mod balancing;
#[cfg(feature = "rocksdb")]
mod bench;
#[cfg(feature = "rocksdb")]
mod bootstrap;
#[cfg(feature = "rocksdb")]
mod brokers;
#[cfg(feature = "rocksdb")]
mod client_text;
#[cfg(feature = "rocksdb")]
mod clock_steps;
#[cfg(feature = "rocksdb")]
mod cluster;
#[cfg(feature = "rocksdb")]
mod command_line;
#[cfg(feature = "rocksdb")]
mod compaction;
#[cfg(feature = "rocksdb")]
mod confirmations;
#[cfg(feature = "rocksdb")]
mod conflicts;
#[cfg(feature = "rocksdb")]
mod containers;
#[cfg(feature = "rocksdb")]
mod copies;
#[cfg(feature = "rocksdb")]
mod declare;
#[cfg(feature = "rocksdb")]
mod delayed_end_txn;
#[cfg(feature = "rocksdb")]
mod disks;
#[cfg(feature = "rocksdb")]
mod divergence;
#[cfg(feature = "rocksdb")]
mod ephemeral;
#[cfg(feature = "rocksdb")]
mod exactly_once_admin;
#[cfg(feature = "rocksdb")]
mod fetch_sessions;
#[cfg(feature = "rocksdb")]
mod group_lag;
#[cfg(feature = "rocksdb")]
mod group_offsets;
#[cfg(feature = "rocksdb")]
mod harness;
#[cfg(feature = "rocksdb")]
mod health;
#[cfg(feature = "rocksdb")]
mod history;
#[cfg(feature = "rocksdb")]
mod http;
#[cfg(feature = "rocksdb")]
mod http_security;
#[cfg(feature = "rocksdb")]
mod http_tools;
#[cfg(feature = "rocksdb")]
mod kafka_requests;
#[cfg(feature = "rocksdb")]
mod kafka_settings;
#[cfg(feature = "rocksdb")]
mod listeners;
#[cfg(feature = "rocksdb")]
mod log_dirs;
#[cfg(feature = "rocksdb")]
mod log_elections;
#[cfg(feature = "rocksdb")]
mod manual;
mod manual_links;
#[cfg(feature = "rocksdb")]
mod memory;
#[cfg(feature = "rocksdb")]
mod metrics;
#[cfg(feature = "rocksdb")]
mod mirroring;
#[cfg(feature = "rocksdb")]
mod no_quorum;
#[cfg(feature = "rocksdb")]
mod older_metadata;
#[cfg(feature = "rocksdb")]
mod post_mortem;
#[cfg(feature = "rocksdb")]
mod produce_input;
#[cfg(feature = "rocksdb")]
mod queues;
#[cfg(feature = "rocksdb")]
mod quorum;
#[cfg(feature = "rocksdb")]
mod quorum_rebuild;
#[cfg(feature = "rocksdb")]
mod quorum_recover;
#[cfg(feature = "rocksdb")]
mod quotas;
#[cfg(feature = "rocksdb")]
mod raw_clients;
#[cfg(feature = "rocksdb")]
mod reassign_checks;
#[cfg(feature = "rocksdb")]
mod reclaim;
#[cfg(feature = "rocksdb")]
mod record_commands;
#[cfg(feature = "rocksdb")]
mod record_search;
#[cfg(feature = "rocksdb")]
mod refusals;
#[cfg(feature = "rocksdb")]
mod released;
#[cfg(feature = "rocksdb")]
mod retention;
#[cfg(feature = "rocksdb")]
mod roles;
#[cfg(feature = "rocksdb")]
mod salvage;
mod scale;
#[cfg(feature = "rocksdb")]
mod scaling;
#[cfg(feature = "rocksdb")]
mod schemas;
#[cfg(feature = "rocksdb")]
mod scrub;
#[cfg(feature = "rocksdb")]
mod security;
#[cfg(feature = "rocksdb")]
mod service;
#[cfg(feature = "rocksdb")]
mod settings;
#[cfg(feature = "rocksdb")]
mod share_groups;
#[cfg(feature = "rocksdb")]
mod shutdown;
#[cfg(feature = "rocksdb")]
mod skip;
#[cfg(feature = "rocksdb")]
mod slow_clients;
#[cfg(feature = "rocksdb")]
mod small_disk;
#[cfg(feature = "rocksdb")]
mod stalls;
#[cfg(feature = "rocksdb")]
mod state_limits;
#[cfg(feature = "rocksdb")]
mod storage_kill;
#[cfg(feature = "rocksdb")]
mod suggested_commands;
#[cfg(feature = "rocksdb")]
mod terminal;
#[cfg(feature = "rocksdb")]
mod tiering;
#[cfg(feature = "rocksdb")]
mod topic_summaries;
#[cfg(feature = "rocksdb")]
mod unclean;
#[cfg(feature = "rocksdb")]
mod upgrade;
#[cfg(feature = "rocksdb")]
mod without_gossip;

/// The binary links the same library as this test, so a dev-dependency could put the simulation
/// runtime into both.
#[test]
fn the_tested_binary_has_the_production_runtime() {
    use rookery_raft::quorum::{MetadataQuorum, TokioRuntime};
    use std::any::{TypeId, type_name};
    let runtime = type_name::<TokioRuntime>();
    assert!(runtime.starts_with("openraft_rt_tokio::"), "{runtime}");
    assert_eq!(TypeId::of::<rookery::broker::MetadataQuorum>(), TypeId::of::<MetadataQuorum<TokioRuntime>>());
}
