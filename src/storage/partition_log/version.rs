//! Detects that a log may hold other records at offsets that a caller has already seen.

use super::{LogState, PartitionLog};
use crate::log_store::{LocalPartitionId, StoreGeneration};
use rookery_raft::ids::DirectoryId;

/// Changes when a log is reopened or replaced, truncated, or repaired with other records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LogVersion {
    directory_id: DirectoryId,
    id: LocalPartitionId,
    generation: StoreGeneration,
    truncations: u64,
}

impl PartitionLog {
    pub fn version(&self) -> LogVersion {
        self.version_in(&self.state.lock())
    }

    pub(super) fn version_in(&self, state: &LogState) -> LogVersion {
        LogVersion {
            directory_id: self.directory_id,
            id: self.id,
            generation: self.generation,
            truncations: state.truncations,
        }
    }
}
