//! Filtering records out of a batch, as compaction does. In every codec, the batch keeps its
//! offsets, its producer fields and the remaining records.

use std::hash::{DefaultHasher, Hasher};
use std::ops::ControlFlow;

use super::{BatchError, HEADER_BYTES, Record, RecordBatch, RecordBatchBuilder, RecordBatchHeader};
use crate::compression::{Compression, DecompressionLimits};

const LIMITS: DecompressionLimits = DecompressionLimits::of(16 << 20);

/// A hasher that keeps its input, so that a test can see the whole key.
#[derive(Clone, Default)]
struct Key(Vec<u8>);

impl Hasher for Key {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.len() as u64
    }
}

/// Offsets 100 to 229, with null keys, tombstones, and one key that spans chunks of the stream.
fn batch(codec: Compression) -> RecordBatch {
    let mut builder = RecordBatchBuilder::new().compression(codec).place(100, 3).producer(7, 2, 40).transactional(true);
    for index in 0..130_u8 {
        let key = vec![index; if index == 4 { 70_000 } else { usize::from(index) }];
        let value = (index % 5 != 1).then_some(&b"value"[..]);
        builder.push(1000 + i64::from(index), (index != 9).then_some(&key[..]), value, &[("name", None)]);
    }
    builder.build().unwrap()
}

fn records(batch: &RecordBatch) -> Vec<Record> {
    let parsed = RecordBatch::parse(batch.bytes().clone()).unwrap();
    assert_eq!(parsed.header(), batch.header());
    parsed.check().unwrap();
    parsed.records(LIMITS.plain_bytes).unwrap().map(Result::unwrap).collect()
}

#[test]
fn a_scan_reports_each_key_whole() {
    for batch in Compression::ALL.map(batch) {
        let mut expected = records(&batch).into_iter();
        let scanned = batch.scan_keys(LIMITS, &Key::default(), |found| {
            let record = expected.next().unwrap();
            assert_eq!((found.offset, found.timestamp), (record.offset, record.timestamp));
            assert_eq!(found.key.as_ref().map(|key| &key.0[..]), record.key.as_deref());
            assert_eq!(found.is_tombstone, record.value.is_none());
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        assert_eq!(expected.len(), 0);
    }
}

#[test]
fn a_filtered_batch_keeps_its_identity_and_the_chosen_records() {
    let is_kept = |offset: i64| ![100, 102, 228, 229].contains(&offset);
    for batch in Compression::ALL.map(batch) {
        let filtered = batch.retain_records(LIMITS, &Key::default(), |record| is_kept(record.offset)).unwrap();
        let mut expected = records(&batch);
        expected.retain(|record| is_kept(record.offset));
        assert_eq!(records(&filtered), expected);
        let RecordBatchHeader { batch_length, crc, .. } = *filtered.header();
        let header =
            RecordBatchHeader { batch_length, crc, records_count: 126, max_timestamp: 1127, ..*batch.header() };
        assert_eq!(*filtered.header(), header);

        let plain = filtered.without_transaction();
        assert!(!plain.header().is_transactional());
        assert_eq!(records(&plain), expected);
    }
}

#[test]
fn keeping_all_records_copies_nothing_and_keeping_none_leaves_the_header() {
    let batch = batch(Compression::Zstd);
    let all = batch.retain_records(LIMITS, &Key::default(), |_| true).unwrap();
    assert_eq!(all.bytes().as_ptr(), batch.bytes().as_ptr());
    let none = batch.retain_records(LIMITS, &Key::default(), |_| false).unwrap();
    assert!(records(&none).is_empty());
    assert_eq!((none.size(), none.last_offset(), none.header().last_sequence()), (HEADER_BYTES, 229, 169));
    assert_eq!(none.retain_records(LIMITS, &Key::default(), |_| false).unwrap(), none);
}

#[test]
fn filtering_stops_at_the_decompression_limit() {
    for codec in &Compression::ALL[1..] {
        let filtered = batch(*codec).retain_records(DecompressionLimits::of(1000), &Key::default(), |_| false);
        assert!(filtered.unwrap_err().is_beyond_limit(), "{codec}");
    }
}

#[test]
fn records_that_contradict_the_header_are_refused() {
    let batch = batch(Compression::None);
    for (records_count, last_offset_delta) in [(129, 129), (131, 130), (130, 100)] {
        let mut bytes = batch.bytes().to_vec();
        RecordBatchHeader { records_count, last_offset_delta, ..*batch.header() }.seal(&mut bytes).unwrap();
        let filtered = RecordBatch::parse(bytes.into()).unwrap().retain_records(LIMITS, &Key::default(), |_| true);
        assert!(matches!(filtered, Err(BatchError::MalformedRecord { .. })));
    }
}

#[test]
fn a_batch_that_relies_on_a_large_window_does_not_grow() {
    for (codec, value_bytes, copies) in [(Compression::Lz4, 8000, 100), (Compression::Zstd, 2_200_000, 2)] {
        let mut noise = DefaultHasher::new();
        let mut value = Vec::new();
        while value.len() < value_bytes {
            noise.write_u8(0);
            value.extend_from_slice(&noise.finish().to_le_bytes());
        }
        let mut builder = RecordBatchBuilder::new();
        builder.push(1, None, None, &[]);
        for _ in 0..copies {
            builder.push(1, Some(b"key"), Some(&value), &[]);
        }
        let plain = builder.build().unwrap();
        let body = &plain.bytes()[HEADER_BYTES..];
        let mut bytes = vec![0; HEADER_BYTES];
        codec.compress_into(&mut bytes, None, 8 << 20, body.len(), |out| out.write_all(body)).unwrap();
        let mut header = *plain.header();
        header.set_compression(codec);
        header.seal(&mut bytes).unwrap();
        let batch = RecordBatch::parse(bytes.into()).unwrap();
        let allowed = batch.size() * 3 / 2;
        assert!(codec.compress(body).unwrap().len() > allowed, "{codec}: the default window is enough");

        let filtered = batch.retain_records(LIMITS, &Key::default(), |record| record.key.is_some()).unwrap();
        assert!(filtered.size() <= allowed, "{codec}: {} bytes", filtered.size());
        codec.check_framing(&filtered.bytes()[HEADER_BYTES..]).unwrap();
        assert!(records(&filtered)[..] == records(&batch)[1..]);
    }
}
