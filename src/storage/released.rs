//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::time_index::OpenChunk;

impl OpenChunk {
    /// Replaces the running maximum: the batch that had it is gone.
    #[deprecated(note = "the log treats the running maximum as an upper bound")]
    pub fn set_running_max(&mut self, timestamp: i64, offset: i64) {
        self.running_max_timestamp = timestamp;
        self.running_max_offset = offset;
    }
}
