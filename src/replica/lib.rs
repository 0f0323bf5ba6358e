//! Partition replication: leaders, followers, in-sync replicas (ISR) and high watermarks.
//!
//! In: appends, fetches, metadata updates and the store's commits. Out: records, acknowledgements
//! and ISR proposals. This module never decides who leads; the controller does.
//!
//! | module | job |
//! |---|---|
//! | [`replica_manager`] | the entry point; applies metadata; runs retention, compaction and repair |
//! | [`partition`] | one replica: its role, its locks, and the operations on its log |
//! | [`leader`] | serves follower brokers; computes the high watermark and ISR changes |
//! | [`follower`] | fetches from leader brokers |
//! | [`consumer`] | Fetch and ListOffsets: sessions, long poll, memory, read-ahead |
//! | `table`, `replicas` | the local partitions; the replication streams' view of them |
//! | `activity` | the partitions that need periodic work |
//! | `context` | what partitions share: settings, clock, broker epoch, leader lease |
//! | [`message`], `replica_lane` | the messages between brokers, and their peer-port endpoint |
//! | `producer_admission`, `decompressors` | limits on producer state and on decompression |
//! | `latency` | the histogram of produce latency for the HTTP API's history |
//! | `load` | sizes, traffic and latency for the balancer |
//! | [`traffic`], [`named_topic`], [`error`] | per-topic counters; topics by name or id; errors |
//!
//! # Where to start
//!
//! | to | open |
//! |---|---|
//! | bound a consumer's read by offset | `upper_bound` in [`partition/consumer_read.rs`](partition::consumer_read) |
//! | bound a consumer's fetch by bytes or time | [`consumer/fetch.rs`](consumer::fetch) |
//! | change what ListOffsets returns | `partition/offset_lookup.rs` |
//! | change when an append is accepted | [`partition/leader_ops.rs`](partition::leader_ops) |
//! | change the rules for the ISR or the high watermark | [`leader/state.rs`](leader::state) |
//! | react to a metadata change | `replica_manager/reconcile.rs` |
//! | add periodic work | `replica_manager/maintenance.rs` |

mod activity;
pub mod consumer;
mod context;
mod decompressors;
pub mod error;
pub mod follower;
pub mod latency;
pub mod leader;
mod load;
pub mod message;
#[cfg(test)]
mod mutations;
pub mod named_topic;
pub mod partition;
mod producer_admission;
mod replica_lane;
pub mod replica_manager;
mod replicas;
#[cfg(test)]
mod simulation;
mod table;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod traffic;

pub use consumer::fetch::{FetchBounds, PartitionResult};
pub use consumer::fetch_session::{ConsumerFetch, FetchContext, FetchSessionCache, ReadSummary};
pub use consumer::list_offsets::TimeSearch;
pub use consumer::replica_selector::ClientLocation;
pub use consumer::response_budget::ResponseBudget;
pub use decompressors::Decompressors;
pub use decompressors::PLAIN_BYTES_MAX;
pub use error::ReplicaError;
pub use follower::fetch_task::{KIND_FETCH, KIND_PROGRESS};
pub use leader::isr_task::IsrChannel;
pub use load::{CopyProgress, LeaderLoad, ProduceLatency};
pub use named_topic::{NamedPartition, NamedTopic};
pub use partition::consumer_read::{ConsumerRead, FoundOffset, OffsetSpec};
pub use partition::consumer_read::{IsolatedRead, IsolationLevel, VisibleOffsets};
pub use partition::leader_ops::{AppendOutcome, AppendRequest, RequiredAcks};
pub use partition::mirrored::MirrorPosition;
pub use partition::offset_spec::TierBoundary;
pub use partition::redrives::RedriveGuard;
pub use partition::tiered::TieredLeader;
pub use partition::write_mode::{WriteRefusal, is_mirrored};
pub use partition::{Clock, Partition, ReplicaConfig, Role};
pub use producer_admission::ProducerAdmission;
pub use replica_lane::ReplicaLane;
pub use replica_manager::cleaner::CompactionProblem;
pub use replica_manager::delete_records::RecordsDeleted;
pub use replica_manager::group_hold::{ExpiredRecords, GroupHold};
pub use replica_manager::links::ReplicaLinks;
pub use replica_manager::local_store::LocalStore;
pub use replica_manager::log_mover::FutureLog;
pub use replica_manager::repair::{DamageCounts, KIND_BATCH, UnreportedLogs};
pub use replica_manager::retention_holds::{Reader, ReaderProgress, StartOffsets};
pub use replica_manager::scrub::{ScrubConfig, ScrubStatus};
pub use replica_manager::{ReplicaCounts, ReplicaManager, ReplicaManagerConfig};
pub use rookery_remote::Download;
