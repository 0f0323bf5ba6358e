//! Writes and reads the keyed batches of the compaction simulation (`world/compacted.rs`).

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder, TransactionMarker};
use rookery_storage::{PartitionLog, ReadLimit};
use rookery_testing::invariants::{KeyedEntry, KeyedLog};
use std::collections::BTreeSet;

const KEYS: u8 = 24;

/// A marker, or up to three values and tombstones, from one of two transactional producers or none.
pub fn random_batch(rng: &mut StdRng) -> Bytes {
    let producer_id = rng.random_range(1..=2);
    let mut builder = match rng.random_range(0..100) {
        0..30 => return TransactionMarker::new(producer_id, 0, 0, rng.random()).to_batch(1).into_bytes(),
        30..55 => RecordBatchBuilder::new().producer(producer_id, 0, -1).transactional(true),
        _ => RecordBatchBuilder::new(),
    };
    for _ in 0..rng.random_range(1..=3) {
        let value = rng.random_bool(0.6).then_some(b"value".as_slice());
        builder.push(1, Some(&[rng.random_range(0..KEYS)]), value, &[]);
    }
    builder.build().expect("a valid batch").into_bytes()
}

pub fn batches(log: &PartitionLog, mut from: i64, end: i64) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    loop {
        let read = log.read(from, end, ReadLimit { max_bytes: 1 << 20, at_least_one: true }).expect("an intact log");
        if read.batches.is_empty() {
            return batches;
        }
        from = read.next_offset;
        batches.extend(read.batches.into_iter().map(|batch| RecordBatch::parse(batch).expect("a valid batch")));
    }
}

/// Everything that is stored from `from` on.
pub fn entries(log: &PartitionLog, from: i64) -> KeyedLog {
    let mut entries = KeyedLog::new();
    for batch in batches(log, from, i64::MAX) {
        if let Some(TransactionMarker { producer_id, committed, .. }) = TransactionMarker::parse(batch.bytes()) {
            entries.insert(batch.base_offset(), KeyedEntry::Marker { producer_id, committed });
            continue;
        }
        let transaction = batch.header().is_transactional().then_some(batch.header().producer_id);
        for record in batch.records(1 << 20).expect("uncompressed records") {
            let record = record.expect("a valid record");
            let key = record.key.expect("a key")[0];
            entries
                .insert(record.offset, KeyedEntry::Record { key, is_tombstone: record.value.is_none(), transaction });
        }
    }
    entries
}

/// What a `read_committed` consumer gets once the whole log is replicated. As in Kafka's client, a
/// producer's records are skipped from the start of an aborted transaction to an abort marker.
pub fn consume(log: &PartitionLog) -> KeyedLog {
    let end = log.last_stable_offset(log.offsets().log_end);
    let mut aborted = log.aborted_transactions(0..end).expect("an intact index");
    let mut skipped = BTreeSet::new();
    let mut consumed = entries(log, 0);
    consumed.retain(|offset, entry| {
        skipped.extend(aborted.extract_if(.., |next| next.first_offset <= *offset).map(|next| next.producer_id));
        match *entry {
            KeyedEntry::Record { transaction, .. } => {
                *offset < end && transaction.is_none_or(|id| !skipped.contains(&id))
            }
            KeyedEntry::Marker { producer_id, committed } => {
                if !committed {
                    skipped.remove(&producer_id);
                }
                false
            }
        }
    });
    consumed
}
