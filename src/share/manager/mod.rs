//! [`ShareManager`]: runs the share-partitions of the partitions that this broker leads.
//!
//! Each share-partition in use has a `Slot` and one task. Requests change its state directly, under
//! a mutex. The task does all that must outlive a request. A *redrive* delivers finished records
//! again.
//!
//! | file | job |
//! |---|---|
//! | `table`, `slot`, `waiters` | the loaded share-partitions; one of them; its parked fetches |
//! | `load`, `task` | loading; state writes, timers, dead letters and unloading |
//! | `memory` | each group's part of `share.state.max.bytes` |
//! | `fetch`, `poll`, `barrier` | a fetch over several partitions; its wait; stale state |
//! | `checks` | confirms the fencing tokens of a group in one call |
//! | `acquire`, `reader`, `batches` | one partition's part of it; log reads; re-encoding |
//! | `acknowledge`, `admin` | acknowledgements; inspection, redrive and metrics |
//! | `monitor` | depth, age and retention risks, also of queues that are not loaded |
//! | `group_lag`, `group_watch` | the same for consumer groups; their standstills and losses |
//! | `recovery` | resumes dead-lettering after a failover, without a consumer |
//! | `context`, `backend` | what all slots share; their requests to other nodes |
//!
//! # States of a slot
//!
//! | from | to | when |
//! |---|---|---|
//! | none | Loading | a request needs it, and this broker leads the partition |
//! | Loading | Active | the coordinator has committed a new fencing token |
//! | any | Closed | the leadership ends, the coordinator refuses a request, or it is unused |
//!
//! A closed slot is never reopened, and no change is rolled back: the next request loads the
//! committed state into a new slot.
//!
//! # Invariants
//!
//! 1. An acknowledgement is confirmed only after its state write has committed. One write is in
//!    flight, and it is repeated unchanged until its outcome is known.
//! 2. A fetch acquires records only after proof that the slot was current when the fetch arrived
//!    (the *barrier*). Otherwise a deposed leader could deliver what its successor has finished.
//! 3. A record is acquired only if it is in the response. Clients report an acquired offset without
//!    a record as a gap, which finishes it.
//! 4. A record leaves Archiving only after its dead letter is durable.
//! 5. While records can be acquired and fetches are parked, one of them is awake or a timer is set.
//!    Each change wakes one fetch, and each fetch that ends wakes the next if work remains.
//!
//! # Locks and waits
//!
//! Locks: the table, then a slot's state, then leaves (policy, budget, the replica's locks). A
//! fetch waits for response memory, then for one slot's reader at a time, then for the disk or the
//! decompression threads. A parked fetch holds none of these.

mod acknowledge;
mod acquire;
mod admin;
mod backend;
mod barrier;
mod batches;
mod checks;
mod context;
mod fetch;
mod group_lag;
mod group_watch;
mod load;
mod memory;
mod monitor;
mod poll;
mod reader;
mod recovery;
mod slot;
mod table;
mod task;
#[cfg(test)]
pub(crate) mod tests;
mod waiters;

pub use acknowledge::Claimant;
pub use admin::{PartitionReport, RecordQuery, Revival, Stalled};
pub(crate) use context::Arrival;
pub use context::ShareManagerParts;
pub use fetch::{AcquiredBatches, FetchOutcome, ShareFetch};
pub use group_lag::{GroupLag, GroupLags};
pub use monitor::{QueueBacklog, RetentionRisk, Threat};
pub use recovery::resume_dead_letters;

use crate::policy::SharePolicy;
use context::Context;
use std::sync::Arc;
use table::Table;

/// The share-partitions of one broker.
pub struct ShareManager {
    context: Arc<Context>,
    table: Arc<Table>,
}

impl ShareManager {
    /// Starts no task until a share-partition is used.
    pub fn new(parts: ShareManagerParts) -> Arc<Self> {
        let context = Arc::new(Context::new(parts));
        Arc::new(Self { table: Arc::new(Table::new(context.clone())), context })
    }

    /// The current configs of a group.
    pub fn policy(&self, group: &str) -> Arc<SharePolicy> {
        self.table.policy(group)
    }

    /// Marks the arrival of a fetch. If the caller applies the request's acknowledgements after
    /// this, their state write also serves as the barrier.
    pub fn arrival(&self) -> Arrival {
        self.context.arrival()
    }
}
