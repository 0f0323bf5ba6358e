//! Encodes and decodes the record batches of a coordinator's topic, such as `__consumer_offsets`.

use super::CoordinatorRecord;
use bytes::Bytes;
use rookery_protocol::batch::{
    BatchError, ControlRecordType, HEADER_BYTES, NO_SEQUENCE, RecordBatch, RecordBatchBuilder, RecordBatches,
};
use rookery_raft::image::config_def::MESSAGE_BYTES_MAX;

/// No coordinator writes a batch that decompresses to more than this. Such a batch is refused.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;

/// The most bytes of records in a batch that the log stores and followers copy.
pub(super) const RECORD_BYTES_MAX: usize = MESSAGE_BYTES_MAX as usize - HEADER_BYTES;

/// How a batch affects the coordinator's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchKind {
    /// Its records take effect at once.
    Plain,
    /// Its records take effect at the producer's next marker, if that is a commit.
    Transactional { producer_id: i64 },
    /// Ends the producer's transaction.
    Marker { producer_id: i64, commit: bool },
    /// A control batch of a newer version. It is kept.
    Unknown,
}

/// A decoded batch of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogBatch {
    pub base_offset: i64,
    /// The offset of the last record, even if that record has been removed.
    pub last_offset: i64,
    pub kind: BatchKind,
    /// When the coordinator wrote it, in milliseconds since 1970; 0 if unknown.
    pub unix_ms: i64,
    /// The records with their offsets; empty for a control batch.
    pub records: Vec<(i64, CoordinatorRecord)>,
}

impl LogBatch {
    /// Decodes every batch in `bytes`, and checks lengths, counts and checksums.
    pub fn decode_all(bytes: &Bytes) -> Result<Vec<Self>, BatchError> {
        RecordBatches::new(bytes.clone()).map(|batch| decode_batch(&batch?)).collect()
    }

    /// The batch with the offsets that the log gave it.
    pub fn placed_at(mut self, base_offset: i64) -> Self {
        let shift = base_offset - self.base_offset;
        self.records.iter_mut().for_each(|(offset, _)| *offset += shift);
        Self { base_offset, last_offset: self.last_offset + shift, ..self }
    }

    pub fn record_bytes(&self) -> usize {
        self.records.iter().map(|(_, record)| record.batch_bytes()).sum()
    }
}

/// Encodes `records` as one uncompressed batch, as Kafka's coordinators do by default. The batch
/// has base offset 0 and no leader epoch: the log sets both. `records` must hold at least one
/// record and less than 2 GiB.
pub fn encode_batch<'a>(records: impl IntoIterator<Item = &'a CoordinatorRecord>, unix_ms: i64) -> Bytes {
    build(RecordBatchBuilder::new(), records, unix_ms)
}

/// Like [`encode_batch`], as part of a producer's transaction.
pub(super) fn encode_transactional_batch(
    producer_id: i64,
    producer_epoch: i16,
    records: &[CoordinatorRecord],
    unix_ms: i64,
) -> Bytes {
    build(
        RecordBatchBuilder::new().producer(producer_id, producer_epoch, NO_SEQUENCE).transactional(true),
        records,
        unix_ms,
    )
}

fn build<'a>(
    mut builder: RecordBatchBuilder,
    records: impl IntoIterator<Item = &'a CoordinatorRecord>,
    unix_ms: i64,
) -> Bytes {
    for record in records {
        builder.push(unix_ms, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build().expect("an append has records, and the event loop bounds their bytes").into_bytes()
}

fn decode_batch(batch: &RecordBatch) -> Result<LogBatch, BatchError> {
    batch.check()?;
    let mut records = Vec::new();
    for record in batch.records(DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        // Copies the bytes, because a slice would keep the whole batch in memory.
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let (key, value) = (record.key.map(copy).unwrap_or_default(), record.value.map(copy));
        records.push((record.offset, CoordinatorRecord { key, value }));
    }
    let producer_id = batch.header().producer_id;
    let kind = if batch.header().is_control() {
        match std::mem::take(&mut records).first().and_then(|(_, record)| ControlRecordType::from_key(&record.key)) {
            Some(ControlRecordType::Commit) => BatchKind::Marker { producer_id, commit: true },
            Some(ControlRecordType::Abort) => BatchKind::Marker { producer_id, commit: false },
            Some(ControlRecordType::Other(_)) | None => BatchKind::Unknown,
        }
    } else if batch.header().is_transactional() {
        BatchKind::Transactional { producer_id }
    } else {
        BatchKind::Plain
    };
    let unix_ms = batch.header().max_timestamp;
    Ok(LogBatch { base_offset: batch.base_offset(), last_offset: batch.last_offset(), kind, unix_ms, records })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &'static str, value: Option<&'static str>) -> CoordinatorRecord {
        CoordinatorRecord { key: Bytes::from_static(key.as_bytes()), value: value.map(|v| v.as_bytes().into()) }
    }

    #[test]
    fn batches_read_back_and_a_flipped_bit_does_not() {
        let records = [record("a", Some("1")), record("b", None), record("", Some(""))];
        let bytes = encode_batch(&records, 1_700_000_000_000);
        let batches = LogBatch::decode_all(&[&bytes[..], &bytes[..]].concat().into()).unwrap();
        assert_eq!(batches.len(), 2);
        assert_eq!((batches[0].base_offset, batches[0].last_offset, batches[0].kind), (0, 2, BatchKind::Plain));
        assert_eq!(batches[1].records.iter().map(|(_, r)| r.clone()).collect::<Vec<_>>(), records);
        let mut bad = bytes.to_vec();
        *bad.last_mut().unwrap() ^= 1;
        assert!(LogBatch::decode_all(&bad.into()).is_err());
    }

    #[test]
    fn a_transactions_batch_is_not_taken_for_committed_offsets() {
        let mut builder = RecordBatchBuilder::new().producer(7, 0, 0).transactional(true);
        builder.push(0, Some(b"k"), Some(b"v"), &[]);
        let batches = LogBatch::decode_all(&builder.build().unwrap().into_bytes()).unwrap();
        assert_eq!(batches[0].kind, BatchKind::Transactional { producer_id: 7 });
    }
}
