//! [`Rotation`]: which replicas a retention pass checks, so that idle ones cost a bounded time.
//!
//! # Invariants
//!
//! 1. A pass checks every active replica, and every one on which the previous pass failed.
//! 2. A pass checks all replicas after a metadata change, and while a disk is short of space.
//! 3. Otherwise it checks the next slice of the table. It reaches every replica within
//!    [`PASSES_MAX`] passes, and in each pass if the table fits into one slice.

use crate::partition::Partition;
use crate::table::PartitionTable;
use rookery_raft::ids::{MetadataOffset, TopicIdPartition};
use std::ops::Bound;
use std::sync::Arc;

const SLICE_REPLICAS: usize = 10_000;
/// The most passes between two checks of a replica. With the default interval, this is Kafka's five
/// minutes.
pub(super) const PASSES_MAX: usize = 30;

pub(super) struct Rotation {
    pub slice_replicas: usize,
    /// The last replica of the previous slice, unless that was the end of the table.
    after: Option<TopicIdPartition>,
    /// The image of the previous pass.
    seen: Option<MetadataOffset>,
}

impl Rotation {
    pub fn new() -> Self {
        Self { slice_replicas: SLICE_REPLICAS, after: None, seen: None }
    }

    /// The replicas of the next pass, in order.
    pub fn next(
        &mut self,
        table: &PartitionTable,
        offset: MetadataOffset,
        is_short_of_space: bool,
        failed: impl Iterator<Item = TopicIdPartition>,
    ) -> Vec<Arc<Partition>> {
        let all = table.load_full();
        let has_changed = self.seen.replace(offset) != Some(offset);
        if has_changed || is_short_of_space || all.len() <= self.slice_replicas {
            return all.values().cloned().collect();
        }
        let count = self.slice_replicas.max(all.len().div_ceil(PASSES_MAX));
        let start = self.after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = all.range((start, Bound::Unbounded)).map(|(id, _)| *id);
        let mut ids: Vec<TopicIdPartition> = rest.by_ref().take(count).collect();
        self.after = rest.next().and(ids.last().copied());
        let (active, _) = table.activity.snapshot();
        ids.extend(active.into_iter().chain(failed));
        ids.sort();
        ids.dedup();
        ids.iter().filter_map(|id| all.get(id).cloned()).collect()
    }
}
