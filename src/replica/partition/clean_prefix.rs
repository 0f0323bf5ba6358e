//! The part of a follower's compacted log that the leader had already cleaned when it was copied. A
//! log's *clean offset* is the end of its cleaner's last pass.
//!
//! The copy's first pass need not map these keys, which would take one pass per full key map. The
//! prefix is only in memory: without it, the log is cleaned from its start.
//!
//! # Invariants
//!
//! 1. The log was empty when the prefix began, and one leader sent all of it in one leader epoch.
//! 2. It ends at or below the clean offset that this leader had *before* each read. So each of its
//!    records has survived a pass that mapped all later records of the prefix.
//! 3. It counts only while the log's [`LogVersion`] is unchanged.

use rookery_base::mutation::mutation;
use rookery_raft::ids::LeaderEpoch;
use rookery_storage::partition_log::version::LogVersion;
use rookery_storage::{CleanerPass, PartitionLog};

pub(super) struct CleanPrefix {
    version: LogVersion,
    leader_epoch: LeaderEpoch,
    /// The lowest clean offset in the leader's responses.
    source_clean_offset: i64,
    /// The log end after the last response.
    copied_end: i64,
}

impl CleanPrefix {
    /// Starts a prefix. `None` unless the log is empty, and the leader has cleaned beyond its end.
    pub fn begin(log: &PartitionLog, leader_epoch: LeaderEpoch, source_clean_offset: i64) -> Option<Self> {
        let version = log.version();
        let offsets = log.offsets();
        let is_copy = offsets.log_start == offsets.log_end && offsets.log_end < source_clean_offset;
        is_copy.then_some(Self { version, leader_epoch, source_clean_offset, copied_end: offsets.log_end })
    }

    /// Records a response, of which the log has taken the batches below `log_end`.
    pub fn extend(&mut self, leader_epoch: LeaderEpoch, source_clean_offset: i64, log_end: i64) {
        if leader_epoch == self.leader_epoch {
            self.source_clean_offset = self.source_clean_offset.min(source_clean_offset);
            self.copied_end = log_end;
        }
    }

    /// Tells `pass` that it need not map the keys of this prefix.
    pub fn skip_in(&self, pass: &mut CleanerPass) {
        let limit = if mutation!(InheritBeyondSource) { i64::MAX } else { self.source_clean_offset };
        pass.skip_clean_prefix(self.copied_end.min(limit), self.version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Partition;
    use crate::testing::*;
    use rookery_base::mutation::{Mutation, plant};
    use rookery_protocol::batch::RecordBatchBuilder;
    use rookery_protocol::compression::DecompressionLimits;
    use rookery_storage::CompactionState;

    /// Fetches one record per key from a leader with this clean offset.
    fn fetch(partition: &Partition, keys: &str, clean_offset: i64) {
        for key in keys.bytes() {
            let end = partition.log().end();
            let mut batch = RecordBatchBuilder::new().place(end.offset, 0);
            batch.push(0, Some(&[key]), Some(b"value"), &[]);
            let batches = [batch.build().unwrap().into_bytes()];
            let leader = CompactionState { clean_offset, ..CompactionState::default() };
            partition.append_fetched(LeaderEpoch(0), end, &batches, end.offset + 1, leader).unwrap();
        }
    }

    /// A follower's clean offset after `copy`, and one pass whose map holds one key.
    fn cleaned_after(copy: fn(&Partition)) -> i64 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let store = store();
        let manager = start(&store);
        let mut log = Log::new();
        log.register(&manager, 1);
        log.append_and_publish(&manager, &topic("t", TOPIC, OTHER));
        let partition = manager.partition(P).unwrap();
        copy(&partition);
        store.commit();
        let mut pass = partition.begin_cleaning(&EAGER_POLICY, 0).unwrap().unwrap();
        while !pass.step(1 << 20, DecompressionLimits::of(1 << 20), 0).unwrap().is_done {
            store.commit();
        }
        partition.compaction_state().clean_offset
    }

    #[test]
    fn a_copy_maps_only_the_keys_above_the_lowest_clean_offset_of_its_source() {
        let copy = |partition: &Partition| {
            fetch(partition, "abc", 5);
            fetch(partition, "defgh", 8);
        };
        assert_eq!(cleaned_after(copy), 6);
        assert_eq!(cleaned_after(|partition| fetch(partition, "abc", 3)), 3);
    }

    #[test]
    fn a_log_that_had_records_or_was_truncated_inherits_nothing() {
        let continued = |partition: &Partition| {
            fetch(partition, "a", 0);
            fetch(partition, "bca", 4);
        };
        let truncated = |partition: &Partition| {
            fetch(partition, "abcd", 4);
            partition.log().truncate_to(3, partition.log().end(), 0).unwrap();
        };
        assert_eq!(cleaned_after(continued), 1);
        assert_eq!(cleaned_after(truncated), 1);
        let _planted = plant(Mutation::InheritAfterChange);
        assert_eq!(cleaned_after(truncated), 3);
    }
}
