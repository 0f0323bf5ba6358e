//! The workloads for transactions and compaction. They run beside the plain workload, in each
//! client library. Java uses the transaction protocol of KIP-890 (TV2), and librdkafka that of
//! KIP-98 (TV1).
//!
//! Clients and the harness record [`Event`]s. [`Ledger`] indexes them for the checkers, and
//! [`scan`] reads the topics back after healing. [`coverage`] decides if the run tested enough.
//!
//! The checkers rely on these rules, which the client programs follow:
//!
//! 1. Every value is written once. A failed write is never repeated.
//! 2. A writer records its decision before it asks the broker to commit, and never changes it.
//! 3. A writer decides to commit a transaction only after all its records are acknowledged.
//! 4. A key belongs to one writer, which has one write in progress, with distinct keys.

pub mod coverage;
mod event;
mod ledger;
pub mod scan;

pub use event::{Event, Row, Scan};
pub use ledger::{Action, Ledger, Write};

use crate::workload::Library;
use serde::{Deserialize, Serialize};

pub const TRANSACTIONS: &str = "faults-transactions";
pub const COMPACTED: &str = "faults-compacted";
/// A library's name follows it in the output topic and the group of [`Workload::Pipeline`].
pub const OUTPUT_PREFIX: &str = "faults-output-";

/// Tombstones expire before even the shortest fault is over.
pub const COMPACTED_CONFIGS: [&str; 4] = [
    "cleanup.policy=compact",
    "delete.retention.ms=1000",
    "max.compaction.lag.ms=1000",
    "min.cleanable.dirty.ratio=0.01",
];
/// A node setting that lets the cleaner run several times during each fault.
pub const CLEANER_SETTING: &str = "log.cleaner.backoff.ms=500";

/// What the clients of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Idempotent producers, consumers and groups; always runs
    Plain,
    /// Transactions over several partitions that commit, abort or are abandoned
    Transactions,
    /// Consume-transform-produce from the plain topic, with two group members per library
    Pipeline,
    /// Updates and tombstones on a compacted topic, with and without transactions
    Compaction,
    /// Share consumers and HTTP receivers, with key ordering, delays and dead letters
    Queue,
    /// Deletions, retention and other changes of topics and groups, under long-lived consumers
    Administration,
    /// A mirror of another cluster, whose topics are promoted while producers write to both
    Mirror,
    /// Registrations, lookups and deletions of schemas through all nodes
    Schema,
}

/// The output topic and the group of a library's pipeline.
pub fn output_of(library: &str) -> String {
    format!("{OUTPUT_PREFIX}{library}")
}

/// The topics of the transactional and compacted workloads among these.
pub fn topics(workloads: &[Workload], libraries: &[Library]) -> Vec<String> {
    let of = |workload: &Workload| match workload {
        Workload::Plain | Workload::Queue | Workload::Administration | Workload::Mirror | Workload::Schema => {
            Vec::new()
        }
        Workload::Transactions => vec![TRANSACTIONS.to_owned()],
        Workload::Pipeline => libraries.iter().map(|library| output_of(library.name())).collect(),
        Workload::Compaction => vec![COMPACTED.to_owned()],
    };
    workloads.iter().flat_map(of).collect()
}

/// The options that start these workloads in a client program. Each names a topic.
pub fn options(workloads: &[Workload], library: Library) -> Vec<String> {
    let of = |workload: &Workload| match workload {
        Workload::Plain | Workload::Queue | Workload::Administration | Workload::Mirror | Workload::Schema => None,
        Workload::Transactions => Some(["--transactions".to_owned(), TRANSACTIONS.to_owned()]),
        Workload::Pipeline => Some(["--output".to_owned(), output_of(library.name())]),
        Workload::Compaction => Some(["--compacted".to_owned(), COMPACTED.to_owned()]),
    };
    workloads.iter().filter_map(of).flatten().collect()
}
