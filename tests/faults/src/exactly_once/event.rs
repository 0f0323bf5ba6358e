//! The history lines of the transactional and compacted workloads.
//!
//! TV1 is the transaction protocol of KIP-98, and TV2 that of KIP-890.

use crate::history::{Offset, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A record's key; -1 if it has none.
pub type Key = i64;
/// A record as written: partition, key, and value unless it is a tombstone.
pub type Record = (i32, Key, Option<Value>);
/// A record as read: offset, key, and value unless it is a tombstone.
pub type Row = (Offset, Key, Option<Value>);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub enum Event {
    /// A writer is about to send these records. `id` is unique in the run, and grows per writer.
    Write { id: i64, topic: String, transactional: bool, records: Vec<Record> },
    /// The writer is about to commit or abort. Sending without a transaction counts as a commit.
    Decide { id: i64, commit: bool },
    /// The broker acknowledged the decision.
    Done { id: i64 },
    /// A `read_committed` consumer that follows the topic from its start received records.
    Observe { topic: String, p: i32, rows: Vec<Row> },
    /// A member of a pipeline begins a transaction that copies these values to `topic`.
    Copy { topic: String, member: String, values: Vec<Value> },
    /// That transaction committed.
    Copied { topic: String, member: String },
    /// A TV1 producer sent EndTxn more than once for one transaction on `topic`.
    EndTxnResent { topic: String },
    /// A partition after healing.
    Scan(Scan),
    /// The transactions that coordinators still hold open after healing, as "ID is STATE".
    Unfinished { transactions: Vec<String> },
}

/// A whole partition, read with `read_committed` after all writers ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// 0 for the pass with all nodes. Pass `n` runs while the `n`th node is down, and the
    /// pass after a restore comes last.
    pub pass: u32,
    pub topic: String,
    /// The partition.
    pub p: i32,
    /// The node that served it.
    pub leader: i32,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The committed records below `stable`.
    pub rows: Vec<Row>,
}

impl Scan {
    /// The newest value of each key that is not deleted.
    pub fn key_map(&self) -> BTreeMap<Key, Value> {
        let mut map = BTreeMap::new();
        for &(_, key, value) in &self.rows {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        map
    }

    /// All values, in offset order.
    pub fn values(&self) -> impl Iterator<Item = Value> + '_ {
        self.rows.iter().filter_map(|(_, _, value)| *value)
    }

    /// Names the scan in a report.
    pub fn source(&self) -> String {
        format!("{}-{} on leader {} (pass {})", self.topic, self.p, self.leader, self.pass)
    }
}
