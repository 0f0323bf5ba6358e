//! The metadata quorum: replicates the metadata log with openraft.
//!
//! The caller supplies a disk ([`QuorumStorage`], [`SnapshotStore`]) and a [`QuorumTransport`], and
//! passes in controller requests and messages from peers. The quorum publishes committed records as
//! [`MetadataImage`](crate::image::MetadataImage)s. It opens no socket or database, keeps
//! openraft's data types private, and leaves decisions about the cluster to [`crate::controller`].
//!
//! | files | job |
//! |---|---|
//! | `quorum`, `config` | [`MetadataQuorum`], the handle of a voter, and its settings |
//! | `observer` | [`MetadataObserver`], with which a node without a vote follows the log |
//! | `run` | starts and supervises a voter's tasks, once each time its log is opened |
//! | `controller_task` | the only writer of records, while this node is the active controller |
//! | `state_machine`, `snapshot_store` | applies committed entries; builds and installs snapshots |
//! | `lease`, `election_backoff` | heartbeats, the leader's lease, delays between elections |
//! | `rollback_guard`, `restart_poll` | checks Raft requests; polls the voters after a restart |
//! | `lineage`, `divergence` | compares two logs by their term ids; reports a fork |
//! | `stall` | logs and reports entries and snapshots that cannot be replicated |
//! | `formation`, `formation_task` | forms a new cluster exactly once |
//! | `voters`, `joint_consensus`, `membership` | adds and removes voters; publishes the voter set |
//! | `recovery` | rewrites the log of a stopped node for new voters |
//! | `feature_poll` | collects the feature levels that the voters support |
//! | `standby`, `publication` | observes the log while a controller node has no vote or no leader |
//! | `log_store`, `storage_thread`, `disk_failure` | openraft's log, on one blocking thread |
//! | `network`, `service`, `wire`, `codec` | client, server and encoding of peer messages |
//! | `status`, `description` | [`Leadership`], [`QuorumStatus`] and the DescribeQuorum response |
//! | `types`, `raft_handle` | openraft's type parameters and aliases |
//!
//! # Invariants
//!
//! 1. **A term has one leader**, and the term is the controller epoch (`leader_id_std`).
//! 2. **Writes are synced before they are acknowledged** to openraft: votes, entries and
//!    truncations. After a failed write the storage accepts no more. The node recovers in the same
//!    process with [`MetadataQuorum::stop`] and [`MetadataQuorum::reopen`].
//! 3. **A voter is identified by its disk.** Every Raft request names the target's directory id, so
//!    a wiped node is a different node. It votes again only after [`MetadataQuorum::add_voter`].
//! 4. **Decisions are written in order, in the term that made them.** A new controller decides
//!    nothing until it has applied the first entry of its own term (`controller_task`).
//! 5. **At most one controller is active**, except during a leadership transfer, in which the old
//!    one no longer responds to requests (`lease`).
//! 6. **An entry that cannot be replayed stops the node**; [`MetadataQuorum::failure`] says why.
//! 7. **A restarted voter polls the others before it votes or accepts entries** (`restart_poll`).
//! 8. **A node's images form one history.** It accepts no entry or snapshot from a log that lacks
//!    its committed entries, unless an operator has recovered that log (`rollback_guard`).
//!
//! A voter that loses synced entries but keeps its identity (a disk that ignores syncs, a restored
//! backup) violates invariant 2. Invariants 7 and 8 limit the damage, from `metadata.version` 7
//! on. A leader that detects the loss logs an error and resends the entries
//! (`allow_log_reversion`).
//!
//! A restarted leader must win a new election, because it has lost the controller's soft state
//! (`enable_leader_restore` is off). A leader that cannot reach a majority stops serving requests,
//! and pauses its heartbeats long enough for the others to elect a successor (`lease`).
//!
//! # Simulation
//!
//! The module is generic over openraft's `AsyncRuntime` and iterates only over ordered maps. With
//! [`StorageExecution::Inline`], storage calls run in the caller. So the tests run whole quorums on
//! one thread, with virtual time and seeded randomness.

mod codec;
mod config;
mod controller_task;
mod description;
mod disk_failure;
mod divergence;
mod election_backoff;
mod error;
mod feature_poll;
mod formation;
mod formation_task;
mod joint_consensus;
mod lease;
mod lineage;
mod log_check;
pub(crate) mod log_store;
mod membership;
pub mod memory_storage;
mod network;
mod observer;
mod publication;
#[allow(clippy::module_inception)] // `quorum` defines the handle
mod quorum;
mod raft_handle;
pub mod recovery;
mod restart_poll;
mod rollback_guard;
mod run;
mod seedable;
#[cfg(any(test, feature = "testing"))]
pub mod seeded_runtime;
mod service;
pub mod snapshot_store;
mod stall;
mod standby;
mod state_machine;
mod status;
pub mod storage;
mod storage_thread;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod transport;
mod types;
mod voters;
mod wire;

pub use codec::DecodeError;
pub use config::QuorumConfig;
pub use error::{LeaderHint, QuorumError};
pub use formation::{FirstVoters, Formation, ProposalRefusal, Report, Standing, Step};
pub use formation_task::FormationStatus;
pub use log_check::check_log;
pub use memory_storage::{MemoryDisk, MemoryStorage};
pub use observer::{MetadataObserver, ObserverConfig, ObserverStatus};
pub use quorum::{MetadataQuorum, QuorumParts};
pub use snapshot_store::{MemorySnapshots, SnapshotBlob, SnapshotFiles, SnapshotSink, SnapshotStore};
pub use stall::ReplicationStall;
pub use status::{Leadership, QuorumStatus};
pub use storage::{Durability, LogWrite, MetaKey, QuorumStorage, QuorumStorageError, SavedState};
pub use storage_thread::StorageExecution;
pub use transport::{QuorumTransport, TransportError};
pub use types::{QuorumNode, TokioRuntime};
pub use voters::NoVote;
pub use wire::Refused;

#[cfg(test)]
mod tests;
