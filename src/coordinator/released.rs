//! Released functions that the broker no longer calls. They keep working; add nothing that is new.

use crate::CoordinatorLog;
use crate::group::GroupCoordinator;

impl<L: CoordinatorLog> GroupCoordinator<L> {
    /// Sets the partition count of `__consumer_offsets` from the metadata; `None` while the topic
    /// does not exist.
    #[deprecated(note = "the broker does not use this")]
    pub fn set_partitions(&self, partitions: Option<i32>) {
        self.runtime.set_partition_count(partitions);
    }

    /// The partitions that were elected and have not resigned.
    #[deprecated(note = "the broker does not use this")]
    pub fn coordinated(&self) -> Vec<i32> {
        self.runtime.partitions()
    }
}
