//! Offsets that a transaction commits (KIP-447).
//!
//! # States of a transactional offset
//!
//! | from | to | when |
//! |---|---|---|
//! | – | pending | the log accepts the batch of a TxnOffsetCommit |
//! | pending | the partition's offset | the producer's next marker is a commit |
//! | pending | dropped | the marker is an abort, or a later record of the partition takes effect |
//!
//! The later record can be a commit, or the tombstone of a deleted offset, group or topic.
//!
//! # Invariants
//! - OffsetFetch never returns a pending offset. With `require_stable` it does not return the older
//!   one either, from which a consumer would process the transaction's input again.
//! - A group with a pending offset exists, and neither it nor the older offset expires.
//! - Every marker passes through the shard, so the shard's state is the replay of its log.
//!
//! Kafka reports a partition as unstable until the marker even if a later commit has replaced the
//! pending offset. Here it is stable at once, because the marker can no longer change it.

use super::records::GroupChange;
use super::shard::GroupShard;

impl GroupShard {
    /// Applies one record of a transactional batch. Such a batch holds only offsets.
    pub(super) fn hold_offset(&mut self, producer_id: i64, change: GroupChange) {
        let GroupChange::Offset { group_id, topic, partition, value: Some(value) } = change else { return };
        let group_id = self.groups.shared_id(&group_id);
        if !self.groups.contains(&group_id) {
            self.create_simple_group(&group_id, None);
        }
        self.offsets.write_pending(producer_id, &group_id, &topic, partition, value);
        self.report_usage();
    }

    /// Applies a marker, and returns the offsets that took effect.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool) -> Vec<GroupChange> {
        let changes = self.offsets.end_transaction(producer_id, commit);
        self.report_usage();
        changes
    }
}
