//! [`TransactionMarker`]: the control batch that ends a transaction in one partition (KIP-98).
//!
//! ```text
//! key    version i16 = 0, type i16 (0 abort, 1 commit)
//! value  version i16 = 0, coordinator epoch i32
//! ```

use super::{
    ControlRecordType, HEADER_BYTES, NO_SEQUENCE, RecordBatch, RecordBatchBuilder, RecordBatchHeader, RecordRefs,
};
use crate::compression::Compression;

/// The content of a commit or abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    /// The producer whose transaction ends.
    pub producer_id: i64,
    /// The epoch of the transaction's batches, or a higher one that fences them.
    pub producer_epoch: i16,
    /// The leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// False for an abort.
    pub committed: bool,
}

impl TransactionMarker {
    /// A commit marker if `committed`, else an abort marker.
    pub fn new(producer_id: i64, producer_epoch: i16, coordinator_epoch: i32, committed: bool) -> Self {
        Self { producer_id, producer_epoch, coordinator_epoch, committed }
    }

    /// The control batch, at offset 0. `timestamp` is in milliseconds since 1970.
    pub fn to_batch(self, timestamp: i64) -> RecordBatch {
        let kind = if self.committed { ControlRecordType::Commit } else { ControlRecordType::Abort };
        let mut value = [0; 6];
        value[2..].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        let mut builder = RecordBatchBuilder::new()
            .producer(self.producer_id, self.producer_epoch, NO_SEQUENCE)
            .transactional(true)
            .control(true);
        builder.push(timestamp, Some(&kind.to_key()), Some(&value), &[]);
        builder.build().expect("one small uncompressed record is a valid batch")
    }

    /// The marker in the bytes of one batch, whose checksum the caller has checked. `None` for a
    /// data batch, another kind of control batch, and an empty or malformed one.
    pub fn parse(batch: &[u8]) -> Option<Self> {
        let header = RecordBatchHeader::parse(batch).ok()?;
        if !header.is_control() || !header.has_producer_id() || header.compression().ok()? != Compression::None {
            return None;
        }
        let record = RecordRefs::new(batch.get(HEADER_BYTES..header.size())?, header.records_count).next()?.ok()?;
        let committed = match ControlRecordType::from_key(record.key?)? {
            ControlRecordType::Commit => true,
            ControlRecordType::Abort => false,
            ControlRecordType::Other(_) => return None,
        };
        // Later versions may only append fields.
        let coordinator_epoch = i32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);
        Some(Self::new(header.producer_id, header.producer_epoch, coordinator_epoch, committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_has_kafkas_layout_and_round_trips() {
        for committed in [false, true] {
            let marker = TransactionMarker::new(7, 3, 0x0102, committed);
            let batch = marker.to_batch(1000);
            let record = [32, 0, 0, 0, 8, 0, 0, 0, u8::from(committed), 12, 0, 0, 0, 0, 1, 2, 0];
            assert_eq!(batch.bytes()[HEADER_BYTES..], record);
            assert_eq!((batch.header().attributes, batch.header().base_sequence), (0x30, -1));
            assert_eq!(TransactionMarker::parse(batch.bytes()), Some(marker));
            for length in 0..batch.size() {
                assert_eq!(TransactionMarker::parse(&batch.bytes()[..length]), None);
            }
        }
    }

    #[test]
    fn other_batches_are_not_markers() {
        let parse = |control, kind: ControlRecordType, value: &[u8]| {
            let mut builder = RecordBatchBuilder::new().producer(7, 0, NO_SEQUENCE).control(control);
            builder.push(0, Some(&kind.to_key()), Some(value), &[]);
            TransactionMarker::parse(builder.build().expect("one record").bytes())
        };
        assert!(parse(true, ControlRecordType::Commit, &[0; 6]).is_some());
        assert_eq!(parse(false, ControlRecordType::Commit, &[0; 6]), None);
        assert_eq!(parse(true, ControlRecordType::Other(2), &[0; 6]), None);
        assert_eq!(parse(true, ControlRecordType::Commit, &[0; 5]), None);
    }
}
