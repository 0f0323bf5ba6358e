//! A running total of memory that remembers which groups have changed it.

use super::types::GroupId;

/// Bytes that one group has released and added. It held the released ones before the change.
#[derive(Debug)]
pub(super) struct MemoryChange {
    pub group_id: GroupId,
    pub released: usize,
    pub added: usize,
}

/// The total and its recent changes, which the coordinator takes after every event.
#[derive(Debug, Default)]
pub(super) struct MemoryLedger {
    bytes: usize,
    changes: Vec<MemoryChange>,
}

impl MemoryLedger {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that a part of a group has gone from `old` to `new` bytes.
    pub fn replace(&mut self, group_id: &GroupId, old: usize, new: usize) {
        if old == new {
            return;
        }
        self.bytes = self.bytes + new - old;
        match self.changes.last_mut().filter(|last| last.group_id == *group_id) {
            // Merge with the previous change. Bytes that it added and this one frees cancel out.
            Some(last) => {
                last.released += old.saturating_sub(last.added);
                last.added = last.added.saturating_sub(old) + new;
            }
            None => self.changes.push(MemoryChange { group_id: group_id.clone(), released: old, added: new }),
        }
    }

    pub fn take_changes(&mut self) -> Vec<MemoryChange> {
        std::mem::take(&mut self.changes)
    }
}
