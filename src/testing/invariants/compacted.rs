//! The `compacted` invariant: compaction revives no deleted key and loses no live one.

use super::Violation;
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;

/// A record or a transaction marker of a compacted partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyedEntry {
    /// `transaction` is the producer id of a transactional record.
    Record {
        key: u8,
        is_tombstone: bool,
        transaction: Option<i64>,
    },
    Marker {
        producer_id: i64,
        committed: bool,
    },
}

/// Entries by offset.
pub type KeyedLog = BTreeMap<i64, KeyedEntry>;

/// A `read_committed` consumer that reads a replica up to `end` builds the same table as from the
/// uncompacted `history`, and sees no record of an aborted or open transaction.
pub fn same_table(node: NodeId, consumed: &KeyedLog, history: &KeyedLog, end: i64) -> Result<(), Violation> {
    let committed = committed_records(history, end);
    if let Some(offset) = consumed.keys().find(|offset| history.contains_key(offset) && !committed.contains_key(offset))
    {
        return Err(Violation::new("aborted_read", format!("{node} serves the uncommitted record at {offset}")));
    }
    let found = table(consumed);
    let expected = table(&committed);
    if found == expected {
        return Ok(());
    }
    let invariant = if found.keys().all(|key| expected.contains_key(key)) { "lost_key" } else { "revived_key" };
    Err(Violation::new(invariant, format!("below {end}, {node} has the keys and offsets {found:?}, not {expected:?}")))
}

/// The records below the first open transaction, without the aborted ones.
fn committed_records(history: &KeyedLog, end: i64) -> KeyedLog {
    let mut outcomes = BTreeMap::new();
    let mut records = KeyedLog::new();
    // Going backwards, a marker comes before its transaction's records. A transactional record
    // without a marker is open, and hides everything after it.
    for (offset, entry) in history.range(..end).rev() {
        match *entry {
            KeyedEntry::Marker { producer_id, committed } => _ = outcomes.insert(producer_id, committed),
            KeyedEntry::Record { transaction, .. } => match transaction.map_or(Some(&true), |id| outcomes.get(&id)) {
                Some(true) => _ = records.insert(*offset, *entry),
                Some(false) => {}
                None => records.clear(),
            },
        }
    }
    records
}

/// The offset of each live key's value.
fn table(records: &KeyedLog) -> BTreeMap<u8, i64> {
    let mut table = BTreeMap::new();
    for (offset, entry) in records {
        match *entry {
            KeyedEntry::Record { key, is_tombstone: true, .. } => _ = table.remove(&key),
            KeyedEntry::Record { key, .. } => _ = table.insert(key, *offset),
            KeyedEntry::Marker { .. } => {}
        }
    }
    table
}
