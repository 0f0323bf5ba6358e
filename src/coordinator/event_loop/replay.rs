//! Applies batches that are already in the log to the shard, the partition's state machine.

use super::{Batch, EventLoop};
use crate::batch::{BatchKind, LogBatch};
use crate::{CoordinatorShard, DecodeError};

impl<S: CoordinatorShard> EventLoop<S> {
    /// Notifies the shard that records may be lost after those loaded so far.
    pub fn load_hole(&mut self) {
        self.shard.replay_hole();
    }

    /// Replays one batch of the log. A batch above the high watermark counts as in flight: the
    /// leader never truncates it, but it is not committed yet.
    pub(crate) fn replay(&mut self, batch: LogBatch) -> Result<(), DecodeError> {
        self.live.replayed(&batch);
        let mut changes = Vec::new();
        let mut keys = Vec::new();
        match batch.kind {
            BatchKind::Plain => {
                for (_, record) in &batch.records {
                    let change = S::decode(record)?;
                    match &change {
                        Some(change) => self.shard.replay(change),
                        None => self.unknown_records += u64::from(!self.shard.replay_record(record)?),
                    }
                    changes.push(change);
                    keys.push(record.key.clone());
                }
            }
            BatchKind::Transactional { producer_id } => {
                for (_, record) in &batch.records {
                    match S::decode(record)? {
                        Some(change) => self.shard.replay_transactional(producer_id, change),
                        None => self.unknown_records += 1,
                    }
                }
            }
            BatchKind::Marker { producer_id, commit } => {
                changes.extend(self.shard.replay_marker(producer_id, commit).into_iter().map(Some));
            }
            BatchKind::Unknown => self.unknown_records += 1,
        }
        if changes.is_empty() {
            // Every batch takes a sequence number, so that responses can wait for it.
            changes.push(None);
        }
        let last_offset = batch.last_offset;
        let in_flight = Batch { first_sequence: self.next_sequence, last_offset, bytes: 0, keys, changes };
        self.next_sequence = in_flight.end_sequence();
        self.end_offset = last_offset + 1;
        self.in_flight.push_back(in_flight);
        Ok(())
    }
}
