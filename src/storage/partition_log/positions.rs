//! Computes the byte position of an offset that lies inside a *chunk*: the batches between two
//! entries of the time index.
//!
//! Each function reads about one chunk of batches, or all whose entries are unreadable, and
//! **blocks**. The caller holds the log's `removal` lock.

use super::super::error::StorageError;
use super::PartitionLog;
use std::ops::Range;

/// Bytes of batches read at once.
const READ_BYTES: usize = 128 << 10;

impl PartitionLog {
    /// The position of `offset`, counted back from the next entry. Unlike a count from the log
    /// start, it agrees with later entries after a repair, and if the log starts inside a chunk.
    pub(super) fn position_of(&self, offset: i64) -> Result<u64, StorageError> {
        let state = self.state.lock();
        let open_chunk = state.chunk.entry_at(state.log_end);
        let log_end = state.log_end;
        let settled_end = state.settled_end();
        drop(state);
        let next = self.index_entries(offset..settled_end, 1)?.pop().unwrap_or(open_chunk);
        let between = self.batch_bytes(offset..log_end.min(next.last_offset + 1))?;
        let state = self.state.lock();
        let later_shifts = state.cleaner.stored.shift_at(next.last_offset) - state.cleaner.stored.shift_at(offset);
        Ok(next.end_position.wrapping_sub(between).wrapping_add_signed(-later_shifts))
    }

    /// Bytes of the batches that end below `offset`.
    pub(super) fn bytes_below(&self, offset: i64) -> Result<u64, StorageError> {
        let replay = self.state.lock().replay_to(offset);
        let entry = self.last_entry_before(&replay, offset)?;
        let state = self.state.lock();
        let from = entry.map_or(state.local_start, |entry| entry.last_offset + 1);
        let position =
            entry.map_or(0, |entry| state.cleaner.stored.net_position(entry.end_position, entry.last_offset));
        let bytes = position.saturating_sub(state.start_position);
        drop(state);
        Ok(bytes + self.batch_bytes(from..offset)?)
    }

    fn batch_bytes(&self, last_offsets: Range<i64>) -> Result<u64, StorageError> {
        self.batches(last_offsets, READ_BYTES).map(|stored| Ok(self.check_read(stored)?.batch.len() as u64)).sum()
    }
}
