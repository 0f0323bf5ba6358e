//! The tiered storage operations of the log's model test. A tiered log has a log start and a *local
//! start*, its first offset on disk. An *export* reads a range for upload, with a *checkpoint* of
//! the log's state at its end, from which a new replica can restart.

use super::transactions::{consume, transactions_of};
use super::{MemoryDisk, Op, Run, run};
use crate::compaction_model::memory_store;
use crate::{ExportedRange, LogCheckpoint, LogRead, ReadLimit, StorageError};
use proptest::prelude::*;
use rookery_raft::ids::LeaderEpoch;

#[derive(Debug, Clone)]
pub enum TieringOp {
    AdvanceLocalStart(f64),
    /// Advances the log start towards the local start.
    DeleteRemote(f64),
    /// Exports consecutive ranges from the local start on.
    Export {
        ranges: usize,
        max_bytes: usize,
        restarts: bool,
    },
}

/// The other operations, with tiering between them.
pub fn ops(count: usize) -> impl Strategy<Value = Vec<Op>> {
    let tiering = prop_oneof![
        2 => (0.0..0.6f64).prop_map(TieringOp::AdvanceLocalStart),
        1 => (0.0..1.5f64).prop_map(TieringOp::DeleteRemote),
        4 => (1..8usize, 0..400usize, prop::bool::weighted(0.2))
            .prop_map(|(ranges, max_bytes, restarts)| TieringOp::Export { ranges, max_bytes, restarts }),
    ];
    let inserted = prop::collection::vec(prop::option::weighted(0.2, tiering.prop_map(Op::Tiering)), count);
    (prop_oneof![super::ops(count), super::transactions::ops(count)], inserted).prop_map(|(others, inserted)| {
        others
            .into_iter()
            .zip(inserted)
            .flat_map(|(other, next)| std::iter::once(other).chain(next))
            .collect::<Vec<_>>()
    })
}

impl Run<'_> {
    pub(super) fn tier(&mut self, op: &TieringOp) {
        let log_start = self.model.log_start;
        let local_start = self.model.local_start;
        match *op {
            TieringOp::AdvanceLocalStart(part) => {
                let start = self.model.offset_at(part);
                if start > local_start {
                    self.model.local_start = start;
                    self.queue_write(|log| _ = log.advance_local_start(start, Default::default()).unwrap());
                }
            }
            TieringOp::DeleteRemote(part) => {
                self.advance(log_start + ((local_start - log_start) as f64 * part.min(1.0)) as i64);
            }
            TieringOp::Export { ranges, max_bytes, restarts } => {
                let mut last: Option<LogCheckpoint> = None;
                for _ in 0..ranges {
                    let from = last.as_ref().map_or(local_start, |last| last.end_offset);
                    let Some(range) = self.log.export(from, i64::MAX, max_bytes, last.as_ref()).unwrap() else { break };
                    self.check_export(&range);
                    last = Some(LogCheckpoint::decode(&range.checkpoint.encode()).unwrap());
                }
                if let Some(checkpoint) = last.filter(|_| restarts) {
                    let end = checkpoint.end_offset;
                    self.model.batches.retain(|(header, _)| header.last_offset() < end);
                    self.model.local_start = end;
                    self.model.log_end = end;
                    self.model.checkpointed = end;
                    self.verifications.is_leader = false;
                    self.queue_write(|log| log.restart_at(log_start, &checkpoint, log.end()).unwrap());
                    assert_eq!(self.log.end(), checkpoint.end());
                }
            }
        }
    }

    fn check_export(&self, range: &ExportedRange) {
        let end = range.offsets.end;
        let local: Vec<_> =
            self.model.local_batches().filter(|(header, _)| range.offsets.contains(&header.last_offset())).collect();
        assert!(local.iter().map(|(_, bytes)| bytes).eq(&range.batches), "the batches of {:?}", range.offsets);
        let kept = consume(&LogRead { batches: range.batches.clone(), ..LogRead::default() }, range.aborted.clone());
        for transaction in transactions_of(self.model.local_batches()) {
            for (header, _) in local.iter().filter(|(header, _)| transaction.offsets.contains(&header.base_offset)) {
                assert_eq!(kept.contains(&header.base_offset), transaction.committed);
                if transaction.marker_offset.expect("an exported transaction is decided") >= end {
                    assert!(range.checkpoint.producers.open_below(end).any(|id| id == header.producer_id));
                    assert_eq!(range.checkpoint.committed.contains(&header.producer_id), transaction.committed);
                }
            }
        }
    }

    pub(super) fn check_remote_offsets(&self) {
        let remote = self.model.log_start..self.model.local_start;
        assert_eq!(self.log.local_start(), remote.end);
        for (header, _) in self.model.batches.iter().filter(|(header, _)| remote.contains(&header.last_offset())) {
            assert_eq!(self.log.epoch_of(header.last_offset()), Some(LeaderEpoch(header.partition_leader_epoch)));
            let read = self.log.read(header.last_offset(), i64::MAX, ReadLimit { max_bytes: 0, at_least_one: true });
            assert_eq!(read, Err(StorageError::Truncated { new_end: remote.end }));
        }
    }
}

proptest! {
    #[test]
    fn a_tiered_log_equals_the_model(ops in ops(80)) {
        run(&mut MemoryDisk(memory_store()), &ops);
    }
}
