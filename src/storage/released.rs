//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::time_index::OpenChunk;
use crate::{PartitionLog, StorageError};
use rookery_protocol::batch::RecordBatchHeader;
use std::ops::Range;

impl OpenChunk {
    /// Replaces the running maximum: the batch that had it is gone.
    #[deprecated(note = "the log treats the running maximum as an upper bound")]
    pub fn set_running_max(&mut self, timestamp: i64, offset: i64) {
        self.running_max_timestamp = timestamp;
        self.running_max_offset = offset;
    }
}

impl PartitionLog {
    /// The largest timestamp of the first batch in `offsets` that is not a transaction marker.
    /// **Blocks.**
    #[deprecated(note = "use `search_by_timestamp`")]
    pub fn first_timestamp_in(&self, offsets: Range<i64>) -> Result<Option<i64>, StorageError> {
        self.search_by_timestamp(i64::MIN, offsets, |batch| {
            RecordBatchHeader::parse(batch)
                .ok()
                .filter(|header| !header.is_control())
                .map(|header| header.max_timestamp)
        })
    }
}
