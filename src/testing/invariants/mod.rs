//! The invariants, one file each, checked over every acknowledgement, visible record and leader of
//! a run.
//!
//! | file | invariant |
//! |---|---|
//! | `single_leader` | one leader in a leader epoch |
//! | `acked_durable` | an acknowledged record is on disk on min.insync replicas at that time, and on every later leader |
//! | `one_value` | an offset never holds two committed values; one (leader epoch, offset) is one record on every replica |
//! | `high_watermark` | the high watermark never decreases within a leader epoch |
//! | `fenced_leader` | a fenced broker accepts no record after its lease expires, unless it has the only copy |
//! | `fenced_isr` | no ISR contains a broker that is fenced or shutting down |
//! | `unfenced` | a broker is unfenced only once it has applied its own registration |
//! | `current_epoch` | the controller acts on nothing that names an earlier broker epoch |
//! | `candidates` | every member of ISR and ELR, and every elected leader, holds everything committed |
//! | `compacted` | no replica revives a deleted key, loses a live one, or serves an aborted record |
//! | `no_duplicate` | an idempotent producer's value is at only one offset |
//! | `in_order` | no batch of an idempotent producer overtakes an earlier one, whichever brokers they go to |
//! | `no_gap` | ordered batches never get a sequence gap error (in `replica/testing`) |
//! | `one_history` | the metadata log has one content at one offset, on every node; acknowledged changes stay |
//! | `kept_out` | a broker with newer metadata than the quorum neither serves nor changes its logs |
//! | `one_cluster` | there is one cluster id, ever |
//! | `unclean` | an unclean election happens only where it was allowed, is reported, and loses nothing that the new leader has on its disk |
//! | `exactly_once` | `read_committed` sees whole committed transactions, and nothing else |
//! | `queue` | a share group finishes each record once, on time and in the order of its key |
//! | `retained` | an acknowledged record stays until it is deleted on request, and stays in its topic |
//! | `liveness` | once everything is healed, everything works again |
//!
//! The invariants do not depend on any simulation. Each simulation reports its observations to
//! them.

mod acked_durable;
mod candidates;
mod compacted;
mod current_epoch;
mod exactly_once;
mod fenced_isr;
mod fenced_leader;
mod high_watermark;
mod in_order;
mod kept_out;
mod liveness;
mod no_duplicate;
mod one_cluster;
mod one_history;
mod one_value;
pub mod queue;
mod retained;
mod single_leader;
mod unclean;
mod unfenced;

pub use acked_durable::AckedDurable;
pub use candidates::candidate;
pub use compacted::{KeyedEntry, KeyedLog, same_table};
pub use current_epoch::current_epoch;
pub use exactly_once::{ExactlyOnce, Outcome, Value};
pub use fenced_isr::fenced_isr;
pub use fenced_leader::FencedLeader;
pub use high_watermark::HighWatermarks;
pub use in_order::in_order;
pub use kept_out::kept_out;
pub use liveness::stuck;
pub use no_duplicate::no_duplicate;
pub use one_cluster::OneCluster;
pub use one_history::OneHistory;
pub use one_value::{OneValue, logs_match};
pub use queue::Queue;
pub use retained::{Acknowledged, Retained};
pub use single_leader::SingleLeader;
use unclean::Histories;
pub use unfenced::unfenced;

/// One stored record: offset, leader epoch, value.
pub type Record = (i64, i32, u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name. Rows of `mutations.tsv` refer to it.
    pub invariant: &'static str,
    /// A description of the state that violates it.
    pub what: String,
}

impl Violation {
    pub fn new(invariant: &'static str, what: String) -> Self {
        Self { invariant, what }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// What a simulation has observed of one partition. Most methods are in `unclean.rs`.
#[derive(Default)]
pub struct PartitionInvariants {
    pub single_leader: SingleLeader,
    pub acked: AckedDurable,
    pub committed: OneValue,
    pub high_watermarks: HighWatermarks,
    histories: Histories,
}
