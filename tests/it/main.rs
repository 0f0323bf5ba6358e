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
//! | `unread_bodies` | HTTP connections whose request is refused before its body has arrived |
//! | `missing_previews` | the safeguards of `apply` and of a failover when the node gives no preview |
//! | `bad_frames` | on Kafka's port: every API with random values, damaged, and with impossible lengths |
//! | `bad_day` | the five incidents of docs/operate/bad-day.md, with the commands of that page |
//! | `queues` | `rookery queue`, its HTTP routes, redrive, and the examples of docs/develop/queues.md |
//! | `quorum` | forming a new quorum, a majority, wiped voters |
//! | `quorum_rebuild` | a voter with a damaged metadata log rebuilds it and keeps its partition data |
//! | `roles` | brokers and controllers in processes of their own |
//! | `kafka_requests` | large groups, text that is not UTF-8, misrouted connections, broker loggers |
//! | `large_requests` | requests that name many items, lists with many pages, and very large batches over HTTP |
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
//! | `clients` | the table of clients, its limits and who may see it; findings that name a client |
//! | `containers` | large requests and records with little memory; low limits; the image's default config |
//! | `declare` | `rookery apply` and `export`: idempotence, drift, ownership, data loss, interruptions |
//! | `disks` | disks that fill up, are full, also at a start, or hang, on small file systems of their own (root) |
//! | `exactly_once_admin` | transactions and new group types in the CLI, the HTTP API and `why` |
//! | `group_lag` | lag in seconds on idle, compacted and transactional topics, without a commit or a leader, and after restarts |
//! | `group_offsets` | offsets of recreated topics; readers of `__consumer_offsets` |
//! | `manual`, `manual_links` | the examples, links and source paths of the manual |
//! | `memory` | clients that do not read, stall, or send highly compressed data use no more than `memory.budget` |
//! | `mirroring` | copies between two clusters, promotion, failover, the way back, bad sources |
//! | `health` | status commands with topics at risk, a lagging group, a node down and no quorum |
//! | `no_quorum` | brokers keep serving without controllers, until they also lose contact with each other |
//! | `post_mortem` | reports about a dead node: the event log, and `why` for a partition, a broker and a group |
//! | `reclaim` | a deletion frees space on a full disk (root), and leaves a hard-linked backup intact |
//! | `record_search` | browsing, tailing, downloading and deleting records over HTTP |
//! | `released` | released data directories open; the released interface still exists |
//! | `retention` | a trickle of records expires; a backfill stays, also after a restart or a failover; holds for groups |
//! | `scrub` | flipped bits, in segments and in tables, are detected, and repaired or copied again from another replica |
//! | `slow_clients` | slow readers and idle connections do not stall other clients or the store |
//! | `state_limits` | groups, offsets and producer ids are counted, warned about and limited, and stored state always loads |
//! | `storage_kill` | the store under kill -9 |
//! | `support_bundle` | the archive has no secret or record, and is collected with nodes down or hung |
//! | `tiering` | readers of the bucket, retention, damaged objects, a real S3 server, restores |
//! | `unclean` | manual leader elections; unclean elections, on request or allowed by config |
//! | `without_gossip` | failures are found with gossip switched off |
#![allow(clippy::unwrap_used)] // a test that cannot go on stops

mod audit;
mod authentication;
mod authorization;
mod backup;
mod bad_day;
mod bad_frames;
mod bad_input;
mod balancing;
mod bench;
mod bootstrap;
mod brokers;
mod client_text;
mod clients;
mod clock_steps;
mod cluster;
mod command_line;
mod compaction;
mod confirmations;
mod conflicts;
mod containers;
mod copies;
mod declare;
mod delayed_end_txn;
mod disks;
mod divergence;
mod ephemeral;
mod exactly_once_admin;
mod fetch_sessions;
mod follow_key;
mod group_control;
mod group_history;
mod group_lag;
mod group_offsets;
mod harness;
mod health;
mod history;
mod http;
mod http_security;
mod http_tools;
mod kafka_requests;
mod kafka_settings;
mod large_requests;
mod listeners;
mod log_dirs;
mod log_elections;
mod lost_markers;
mod manual;
mod manual_links;
mod memory;
mod metrics;
mod mirroring;
mod missing_previews;
mod no_quorum;
mod older_metadata;
mod peer_secret;
mod post_mortem;
mod produce_input;
mod queues;
mod quorum;
mod quorum_rebuild;
mod quorum_recover;
mod quotas;
mod raw_clients;
mod reassign_checks;
mod reclaim;
mod record_commands;
mod record_search;
mod refusals;
mod released;
mod retention;
mod roles;
mod salvage;
mod scale;
mod scaling;
mod schemas;
mod scrub;
mod security;
mod service;
mod settings;
mod share_groups;
mod shutdown;
mod skip;
mod slow_clients;
mod small_disk;
mod stalls;
mod state_limits;
mod storage_kill;
mod suggested_commands;
mod support_bundle;
mod terminal;
mod tiering;
mod topic_summaries;
mod unclean;
mod unread_bodies;
mod upgrade;
mod without_gossip;

/// The binary links the same library as this test, so a dev-dependency could put the simulation
/// runtime into both.
#[test]
fn the_tested_binary_has_the_production_runtime() {
    use rookery_raft::quorum::{MetadataQuorum, TokioRuntime};
    use std::any::{TypeId, type_name};
    let runtime = type_name::<TokioRuntime>();
    assert!(runtime.starts_with("openraft_rt_tokio::"), "{runtime}");
    assert_eq!(TypeId::of::<rookery_broker::MetadataQuorum>(), TypeId::of::<MetadataQuorum<TokioRuntime>>());
}
