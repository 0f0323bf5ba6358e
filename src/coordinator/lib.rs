//! Coordinators: state machines that are stored in the partitions of an internal topic.
//!
//! The leader of partition `p` of `__consumer_offsets` coordinates the groups that hash to `p`.
//! Their state is the replay of `p`, plus soft state (waiting requests, session deadlines) that a
//! failover may lose, because clients then rejoin. The state of one partition is a *shard*. The
//! runtime serves any kind of coordinator.
//!
//! | part | job |
//! |---|---|
//! | [`CoordinatorShard`] | the state machine of one partition: no clock, threads or I/O |
//! | [`EventLoop`] | batches a shard's records and holds responses until they commit; no I/O |
//! | [`CoordinatorRuntime`] | one task per led partition, which drives an [`EventLoop`] |
//! | [`Effects`] | I/O and long computations that a shard hands to the runtime |
//! | [`CoordinatorLog`] | the log under it: [`ReplicaLog`] in a broker, `MemoryLog` in tests |
//! | [`Coordinator`] | owns a runtime; the type that the handlers call |
//! | [`Elections`] | loads and unloads a coordinator's shards as partition leadership changes |
//! | [`LiveKeys`] | rewrites the latest record of each key, in place of a log cleaner |
//! | [`group`] | the group coordinator: classic groups and committed offsets |
//! | `transaction` | the transaction coordinator |
//!
//! In: requests as plain structs (the handlers convert them), leadership from the replicas, high
//! watermarks from the log. Out: record batches and responses. A shard never sees sockets, wire
//! messages or another partition's data, and never decides who leads.
//!
//! # Add a coordinator
//!
//! `elections/tests/second_coordinator.rs` is a small working example of steps 1 and 2.
//!
//! 1. **Shard.** In a new folder beside `group/`, implement [`CoordinatorShard`]: the requests, the
//!    records and their replay. Respond to a write with [`Output::respond_written`], and keep
//!    deadlines in [`Timers`]. See `group/shard.rs`. All coordinators share `error.rs`.
//! 2. **Coordinator.** Write a type that owns a [`CoordinatorRuntime`], whose [`RuntimeConfig`]
//!    names the topic, and implement [`Coordinator`] for it. Its methods hash a key over
//!    [`CoordinatorRuntime::partition_count`] and call [`CoordinatorRuntime::request`]. See
//!    `group/group_coordinator.rs`.
//! 3. **Topic.** Add a constructor to `InternalTopic` in `broker/topics.rs`. The name must satisfy
//!    [`rookery_protocol::topics::is_internal`]. `kafka/handlers/{metadata,create_topics}.rs` and
//!    `rookery/compatibility.rs` list the internal topics that a request can create.
//! 4. **Wiring.** In `BrokerRole::start` (`rookery/server/broker_role.rs`), build the coordinator,
//!    pass it to `start_coordinator`, and add the result to the publishers. This covers elections
//!    and shutdown, in the server and in the cluster simulation. Spawn `grow_internal_topic` if the
//!    topic should gain replicas as brokers join; then also add it to `COORDINATOR_TOPICS` in
//!    `raft/src/image/mod.rs`, so that an operator's reassignment suspends its growth.
//! 5. **Requests.** Give the coordinator to `Handlers` and add its
//!    APIs. Add its key type to `kafka/handlers/find_coordinator.rs`, and create the topic there on
//!    first use with `Broker::ensure_internal_topic`. If an older broker cannot read what it
//!    writes, require a finalized feature level first.
//! 6. **Memory.** Each runtime has its own pools, so divide the coordinators' share of memory
//!    (`config/memory.rs`) in `rookery/server/settings.rs`. Limit the stored state in
//!    `state_budget.rs`.
//! 7. **Tests.** Test the shard on a `MemoryLog`, and failover in the cluster simulation. See
//!    `rookery/simulation/cluster/offsets.rs`.
//!
//! # When a write takes effect
//!
//! A write changes the shard's state **at once** and emits records. Its response waits until the
//! high watermark has passed the last of them. There are three outcomes:
//!
//! 1. *The records commit.* Every replica that can become leader has them, so every later
//!    coordinator replays to the same state.
//! 2. *The append has an unknown outcome, or leadership is lost.* The shard is ahead of the log, so
//!    the runtime discards it and fails all waiting requests with `NOT_COORDINATOR`. The leader
//!    reloads from its log. Kafka reverts to in-memory snapshots instead; a reload needs no undo,
//!    is rare, and reads a log that rewriting keeps short.
//! 3. *The log definitely refuses* (too few in-sync replicas). The runtime retries the same batch.
//!    The state is still the log plus the batches not yet appended, in order. Below min ISR, the
//!    shard refuses further writes before they take effect (`event_loop.rs`).
//!
//! A read of committed data must not see a write that may be discarded. So the shard sees each
//! change twice: when it makes it, and in [`CoordinatorShard::committed`]. An offset keeps both
//! values, and OffsetFetch reads the committed one. A stable read takes the latest value and waits
//! like a write.
//!
//! The records of one event share a batch, so a failover keeps all of them or none.
//!
//! Transactional batches and markers go the other way round, because the log may refuse them: they
//! are appended first and then replayed (`event_loop/direct_write.rs`).
//!
//! One task owns each shard. Every append carries the leader epoch, so a deposed leader cannot
//! append, and the end of an old epoch does not affect the shard of a newer one.

mod batch;
mod effects;
mod elections;
mod error;
mod event_loop;
pub mod group;
mod live_keys;
mod loads;
mod log;
#[cfg(test)]
mod memory_log;
#[cfg(test)]
mod mutations;
mod packed_map;
mod pending_writes;
mod replica_log;
mod runtime;
mod shard;
mod timers;
pub mod transaction;

pub use batch::encode_batch;
pub use effects::Effects;
#[cfg(test)]
pub(crate) use effects::{Completion, Effect};
pub use elections::{Coordinator, Elections};
pub use error::CoordinatorError;
pub(crate) use event_loop::{Access, RewriteOutcome};
pub use event_loop::{EventLoop, LoopLimits};
pub use group::GroupElections;
pub use live_keys::{LiveKeys, RewriteLimits};
pub use log::{AppendError, Appended, CoordinatorLog, LogBounds, ReadError};
#[cfg(test)]
pub(crate) use memory_log::MemoryLog;
pub use replica_log::ReplicaLog;
#[cfg(any(test, feature = "testing"))]
pub use runtime::REWRITE_EAGERLY;
pub use runtime::{CoordinatorRuntime, RuntimeConfig};
pub use shard::{
    CoordinatorRecord, CoordinatorShard, DecodeError, Now, Output, RequestId, Response, ShardFactory, ShardOutput,
};
pub use timers::Timers;
