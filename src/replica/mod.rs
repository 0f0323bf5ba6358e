//! Replication of partitions: leaders, followers, in-sync replicas, high watermarks.
//!
//! | file | what |
//! |---|---|
//! | [`replica_manager`] | every replica of this broker, as the metadata wants them; retention, checkpoints, long poll |
//! | `throttle` | how fast replicas are copied that are only catching up |
//! | `strays` | which logs on this disk are nobody's, and when that is certain |
//! | [`partition`] | one replica: its role, what protects what |
//! | [`leader`], [`isr`], [`high_watermark`] | what a leader knows of its followers, pure |
//! | [`partition_leader`], [`consumer_read`] | what a leader answers producers, followers, consumers |
//! | [`fetcher`], [`fetch_task`] | a follower's stream from one leader: pure, and the task around it |
//! | [`replica_service`], [`replica_session`], `replica_lane` | a leader's side of those streams |
//! | [`isr_task`] | proposals on their way to the controller |
//! | `refused` | producers that were refused: what they had in flight behind it |
//! | `unknown_producers` | producers that the log does not know: where they may begin |
//! | [`replica_manager::repair`], [`replica_manager::scrub`] | damaged data: mended from other replicas; looked for |
//! | [`replica_manager::delete_records`] | DeleteRecords: log starts that move on every live replica |
//! | [`replica_manager::consumer_fetch`] | consumers' fetches, which wait for records |
//! | [`fetch_session`], [`readers`] | consumers' incremental fetch sessions (KIP-227); how a partition calls who reads it |
//! | [`read_ahead`] | reads for consumers who catch up, begun before they ask |
//! | [`purgatory`], [`answer_budget`] | produces that wait; what answers to consumers may hold |
//! | `time_search` | ListOffsets by timestamp |
//! | `unpackers` | threads and memory for looking into compressed batches |
//! | [`named_topic`] | topics as clients name them |
//! | [`message`] | the bytes between brokers |
//!
//! In: appends, fetches, metadata, commits of the store. Out: records, acknowledgements, ISR proposals. Never: who
//! leads; that is in the metadata log.

pub mod consumer;
mod context;
pub mod error;
pub mod follower;
pub mod leader;
pub mod message;
pub mod named_topic;
pub mod partition;
mod producer_admission;
mod replica_lane;
pub mod replica_manager;
mod replicas;
#[cfg(test)]
mod simulation;
mod table;
#[cfg(test)]
pub(crate) mod testing;
pub mod traffic;
mod unpackers;

// These module paths are part of the released API.
pub use consumer::{answer_budget, fetch_session, read_ahead, readers};
pub use follower::{fetch_task, fetcher};
pub use leader::{high_watermark, isr, isr_task, replica_service, replica_session};
pub use partition::{consumer_read, leader_ops as partition_leader, purgatory};

#[cfg(test)]
pub(crate) use simulation::{newcomers::run as simulate_newcomers, run_lives as simulate_lives};

#[cfg(test)]
pub(crate) fn simulate(seed: u64) -> Result<(), crate::simulation::invariants::Violation> {
    simulation::run(seed).map(drop)
}

pub use answer_budget::AnswerBudget;
pub use consumer::fetch::{ConsumerFetchAnswer, FetchBounds, PartitionRead};
pub use consumer_read::{ConsumerRead, FoundOffset, OffsetSpec};
pub use error::ReplicaError;
pub use fetch_session::{ConsumerFetch, FetchContext, FetchNews, FetchSessionCache};
pub use fetch_task::{KIND_FETCH, KIND_PROGRESS};
pub use isr_task::IsrChannel;
pub use named_topic::{NamedPartition, NamedTopic};
pub use partition::{Clock, Partition, ReplicaConfig, Role};
pub use partition_leader::{AppendOutcome, AppendRequest, RequiredAcks};
pub use producer_admission::ProducerAdmission;
pub use replica_lane::ReplicaLane;
pub use replica_manager::delete_records::RecordsDeleted;
pub use replica_manager::repair::{DamageCounts, KIND_BATCH, LogNews};
pub use replica_manager::scrub::{ScrubConfig, ScrubStatus};
pub use replica_manager::{ReplicaCounts, ReplicaManager, ReplicaManagerConfig};
pub(crate) use unpackers::PLAIN_BYTES_MAX;
pub use unpackers::Unpackers;
