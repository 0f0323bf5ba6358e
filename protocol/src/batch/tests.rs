//! Tests record batches against another implementation, the `kafka-protocol` crate (the *oracle*),
//! and with corrupted bytes.
//!
//! Byte positions in a batch header: base offset 0, magic 16, CRC 17, attributes 21, last offset
//! delta 23, base timestamp 27, record count 57.

use bytes::{Bytes, BytesMut};
use kafka_protocol::records as oracle;
use proptest::prelude::*;

use super::*;
use crate::compression::{Compression, DecompressionLimits};
use crate::error::ErrorCode;

const LIMIT: usize = 16 << 20;

fn batch_of(count: usize) -> RecordBatchBuilder {
    let mut builder = RecordBatchBuilder::new();
    for n in 0..count as i64 {
        let key = format!("key {n}");
        builder.push(1_000 + n, Some(key.as_bytes()), Some(b"value"), &[("h", Some(b"1")), ("h", None)]);
    }
    builder
}

fn build(builder: RecordBatchBuilder) -> RecordBatch {
    builder.build().expect("a batch")
}

/// The batch with some header bytes changed and the checksum recomputed.
fn forged(batch: &RecordBatch, at: usize, bytes: &[u8]) -> Bytes {
    let mut forged = BytesMut::from(&batch.bytes()[..]);
    forged[at..at + bytes.len()].copy_from_slice(bytes);
    let crc = crc32c::crc32c(&forged[21..]);
    forged[17..21].copy_from_slice(&crc.to_be_bytes());
    forged.freeze()
}

/// Checks the header only.
fn produce(bytes: impl Into<Bytes>, rules: &ProduceRules) -> Result<RecordBatch, ErrorCode> {
    RecordBatch::from_produce(bytes.into(), rules).map_err(|error| error.code())
}

/// Checks the header and then every record, as the broker does.
fn validate(bytes: impl Into<Bytes>, rules: &ProduceRules) -> Result<ValidatedBatch, ErrorCode> {
    let validated = produce(bytes, rules)?.validate_records(rules, DecompressionLimits::of(LIMIT), &mut ());
    validated.map_err(|invalid| invalid.error.code())
}

/// A batch that passes validation and needs no renumbering.
fn accepted(bytes: impl Into<Bytes>) -> RecordBatch {
    let rules = ProduceRules::default();
    let batch = produce(bytes, &rules).expect("a valid header");
    validate(batch.bytes().clone(), &rules).expect("valid records");
    let offsets = batch.records(LIMIT).expect("decompresses").map(|record| record.expect("valid").offset);
    assert!(offsets.eq(0..batch.next_offset()));
    batch
}

/// A record's timestamp, key, value and headers.
type Plain = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Option<Vec<u8>>)>);

fn records() -> impl Strategy<Value = Vec<Plain>> {
    let bytes = || proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200));
    let headers = proptest::collection::btree_map("[a-zé]{0,8}", bytes(), 0..4);
    let record = (0..1i64 << 50, bytes(), bytes(), headers.prop_map(|map| map.into_iter().collect()));
    proptest::collection::vec(record, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn our_batches_are_read_alike_by_the_oracle(records in records(), codec in 0u8..5, transactional: bool) {
        let codec = Compression::from_id(codec).expect("a codec");
        let mut builder =
            RecordBatchBuilder::new().compression(codec).place(70, 4).producer(9, 2, 5).transactional(transactional);
        for (timestamp, key, value, headers) in &records {
            let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            builder.push(*timestamp, key.as_deref(), value.as_deref(), &headers);
        }
        let batch = build(builder);
        batch.check().expect("valid");
        let read: Vec<Record> = batch.records(LIMIT).expect("decompresses").collect::<Result<_, _>>().expect("valid");
        let set = oracle::RecordBatchDecoder::decode(&mut batch.bytes().clone()).expect("the oracle reads it");
        prop_assert_eq!(read.len(), records.len());
        prop_assert_eq!(set.records.len(), records.len());
        for (n, ((ours, oracle), plain)) in read.iter().zip(&set.records).zip(&records).enumerate() {
            let offset = 70 + n as i64;
            prop_assert_eq!((ours.offset, oracle.offset, oracle.sequence), (offset, offset, 5 + n as i32));
            prop_assert_eq!((ours.timestamp, oracle.timestamp), (plain.0, plain.0));
            prop_assert_eq!((&ours.key, &ours.value), (&oracle.key, &oracle.value));
            prop_assert_eq!(ours.key.as_deref(), plain.1.as_deref());
            prop_assert_eq!(ours.value.as_deref(), plain.2.as_deref());
            let headers: Vec<_> = oracle.headers.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
            let of_ours: Vec<_> = ours.headers.iter().map(|h| (h.key.as_str(), h.value.clone())).collect();
            prop_assert_eq!(of_ours, headers);
            prop_assert_eq!((oracle.producer_id, oracle.producer_epoch, oracle.transactional), (9, 2, transactional));
        }
    }

    #[test]
    fn the_oracles_batches_are_valid_for_us(records in records(), codec in 0u8..5) {
        let codec = [
            oracle::Compression::None,
            oracle::Compression::Gzip,
            oracle::Compression::Snappy,
            oracle::Compression::Lz4,
            oracle::Compression::Zstd,
        ][usize::from(codec)];
        let set: Vec<_> = records.iter().enumerate().map(|(n, (timestamp, key, value, headers))| oracle::Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: 3,
            producer_epoch: 0,
            timestamp_type: oracle::TimestampType::Creation,
            offset: n as i64,
            sequence: n as i32,
            timestamp: *timestamp,
            key: key.clone().map(Bytes::from),
            value: value.clone().map(Bytes::from),
            headers: headers.iter().map(|(k, v)| (k.clone().into(), v.clone().map(Bytes::from))).collect(),
        }).collect();
        let mut bytes = BytesMut::new();
        let options = oracle::RecordEncodeOptions { version: 2, compression: codec };
        oracle::RecordBatchEncoder::encode(&mut bytes, &set, &options).expect("the oracle writes it");
        let batch = accepted(bytes.freeze());
        for (record, plain) in batch.records(LIMIT).expect("decompresses").zip(&records) {
            let record = record.expect("valid");
            prop_assert_eq!(record.timestamp, plain.0);
            prop_assert_eq!(record.key.as_deref(), plain.1.as_deref());
            prop_assert_eq!(record.value.as_deref(), plain.2.as_deref());
        }
    }

    #[test]
    fn damaged_batches_never_panic(at in 0usize..400, byte: u8, codec in 0u8..5, cut in 0usize..400, fix_crc: bool) {
        let codec = Compression::from_id(codec).expect("a codec");
        let batch = build(batch_of(20).compression(codec));
        let at = at % batch.size();
        let mut bytes = batch.bytes().to_vec();
        bytes[at] = byte;
        if fix_crc && at >= 21 {
            bytes = forged(&batch, at, &[byte]).to_vec();
        } else {
            bytes.truncate(bytes.len().max(cut) - cut);
        }
        let _ = validate(bytes.clone(), &ProduceRules::default());
        for batch in RecordBatches::new(bytes.into()).flatten() {
            if let Ok(records) = batch.records(LIMIT) {
                records.for_each(drop);
            }
        }
    }
}

#[test]
fn a_batch_alone_in_its_frame_is_patched_in_place() {
    let batch = build(batch_of(3));
    let frame = [b"some header".as_slice(), batch.bytes(), b""].concat();
    let mut frame = BytesMut::from(&frame[..]).freeze();
    let records = frame.split_off(11);
    drop(frame);
    let before = records.as_ptr();

    let mut placed = accepted(records).assign_offsets(500, 7);
    assert_eq!(placed.bytes().as_ptr(), before, "not copied");
    placed.check().expect("the checksum does not cover what was rewritten");
    assert_eq!(RecordBatch::parse(placed.bytes().clone()).expect("valid"), placed);
    assert_eq!((placed.base_offset(), placed.last_offset(), placed.next_offset()), (500, 502, 503));
    assert_eq!(placed.header().partition_leader_epoch, 7);

    placed = placed.assign_append_time(9_999);
    assert_eq!(placed.bytes().as_ptr(), before, "not copied");
    placed.check().expect("the checksum is new");
    assert_eq!(RecordBatch::parse(placed.bytes().clone()).expect("valid"), placed);
    let stamps: Vec<_> = placed.records(LIMIT).expect("plain").map(|record| record.expect("valid").timestamp).collect();
    assert_eq!(stamps, [9_999; 3]);
}

#[test]
fn a_batch_in_a_shared_frame_is_copied_and_the_frame_stays() {
    let batch = build(batch_of(3));
    let frame = batch.bytes().clone();
    let placed = batch.assign_offsets(500, 7);
    assert_eq!(&frame[..8], &[0; 8]);
    assert_eq!(placed.base_offset(), 500);
    assert_ne!(frame.as_ptr(), placed.bytes().as_ptr());
}

#[test]
fn concatenated_batches_are_iterated_and_a_truncated_one_is_an_error() {
    let (first, second) = (build(batch_of(2).place(10, 1)), build(batch_of(3).place(12, 1)));
    let mut bytes = [&first.bytes()[..], second.bytes()].concat();
    let walked: Vec<_> =
        RecordBatches::new(bytes.clone().into()).map(|batch| batch.expect("valid").next_offset()).collect();
    assert_eq!(walked, [12, 15]);
    bytes.pop();
    let mut walk = RecordBatches::new(bytes.into());
    assert_eq!(walk.next().expect("one").expect("valid"), first);
    assert!(matches!(walk.next(), Some(Err(BatchError::Truncated { .. }))));
    assert!(walk.next().is_none());
}

#[test]
fn invalid_produced_batches_are_refused_with_kafkas_error_codes() {
    use ErrorCode::{CorruptMessage, InvalidRecord, InvalidTimestamp, MessageTooLarge, UnsupportedCompressionType};
    let rules = ProduceRules::default();
    let batch = build(batch_of(3));
    let bytes = batch.bytes();
    assert_eq!(produce(bytes.clone(), &rules), Ok(batch.clone()));

    let mut flipped = bytes.to_vec();
    *flipped.last_mut().expect("not empty") ^= 1;
    assert_eq!(produce(flipped, &rules), Err(CorruptMessage));
    assert_eq!(produce(bytes.slice(..bytes.len() - 1), &rules), Err(CorruptMessage));
    assert_eq!(produce(Bytes::new(), &rules), Err(InvalidRecord), "no batch");
    assert_eq!(produce([&bytes[..], bytes].concat(), &rules), Err(InvalidRecord), "two batches");
    assert_eq!(produce(forged(&batch, 16, &[1]), &rules), Err(InvalidRecord), "old format");
    assert_eq!(produce(forged(&batch, 21, &[0, 5]), &rules), Err(UnsupportedCompressionType));
    assert_eq!(produce(forged(&batch, 7, &[1]), &rules), Err(InvalidRecord), "base offset 1");
    assert_eq!(produce(forged(&batch, 23, &[0, 0, 0, 9]), &rules), Err(InvalidRecord), "ten offsets");
    assert_eq!(produce(forged(&batch, 57, &[0, 0, 0, 0]), &rules), Err(InvalidRecord), "no records");
    assert_eq!(produce(build(batch_of(1).control(true)).into_bytes(), &rules), Err(InvalidRecord), "control");
    assert_eq!(produce(build(batch_of(1).producer(1, 0, -1)).into_bytes(), &rules), Err(InvalidRecord), "sequence");

    let small = ProduceRules { batch_bytes_max: bytes.len() - 1, ..rules.clone() };
    assert_eq!(produce(bytes.clone(), &small), Err(MessageTooLarge));
    let late = ProduceRules { timestamps: 0..=1_001, ..rules };
    assert_eq!(validate(bytes.clone(), &late).err(), Some(InvalidTimestamp), "the largest is 1002");
    assert_eq!(validate(build(batch_of(2)).into_bytes(), &late).err(), None);
}

#[test]
fn record_validation_finds_missing_keys_offset_gaps_and_wrong_counts() {
    use ErrorCode::InvalidRecord;
    let rules = ProduceRules::default();
    for codec in Compression::ALL {
        let mut builder = batch_of(2).compression(codec);
        builder.push(1_003, None, Some(b"no key"), &[]);
        let bytes = build(builder).into_bytes();
        accepted(bytes.clone());
        let keys = ProduceRules { keys_required: true, ..ProduceRules::default() };
        assert_eq!(validate(bytes, &keys).err(), Some(InvalidRecord), "{codec}: a record without key");

        let mut builder = batch_of(2).compression(codec);
        builder.push_at(5, 1_003, None, None, &[]);
        let batch = build(builder);
        // Six offsets for three records: the header alone shows the mismatch.
        assert_eq!(produce(batch.bytes().clone(), &ProduceRules::default()), Err(InvalidRecord));
        let claims_three = forged(&batch, 23, &[0, 0, 0, 2]);
        assert!(produce(claims_three.clone(), &ProduceRules::default()).is_ok());
        assert!(validate(claims_three, &rules).expect("valid").needs_rewrite(codec), "{codec}: an offset is left out");

        let batch = build(batch_of(3).compression(codec));
        let two = [&[0, 0, 0, 1][..], &batch.bytes()[27..57], &[0, 0, 0, 2]].concat();
        assert_eq!(
            validate(forged(&batch, 23, &two), &rules).err(),
            Some(InvalidRecord),
            "{codec}: one record too many"
        );
        let four = [&[0, 0, 0, 3][..], &batch.bytes()[27..57], &[0, 0, 0, 4]].concat();
        assert_eq!(validate(forged(&batch, 23, &four), &rules).err(), Some(InvalidRecord), "{codec}: one too few");
    }
}

#[test]
fn a_bomb_in_a_batch_is_refused() {
    let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
    builder.push(0, None, Some(&vec![0; 4 << 20]), &[]);
    let validated =
        build(builder).validate_records(&ProduceRules::default(), DecompressionLimits::of(1 << 20), &mut ());
    assert_eq!(validated.unwrap_err().error.code(), ErrorCode::InvalidRecord);
}

#[test]
fn a_compacted_batch_keeps_its_record_offsets_and_next_offset() {
    let mut builder = RecordBatchBuilder::new().place(100, 3);
    builder.push_at(2, 10, Some(b"a"), None, &[]).push_at(7, 12, Some(b"b"), None, &[]);
    let batch = build(builder.last_offset_delta(9));
    let offsets: Vec<_> = batch.records(LIMIT).expect("plain").map(|record| record.expect("valid").offset).collect();
    assert_eq!((offsets, batch.next_offset(), batch.header().records_count), (vec![102, 107], 110, 2));
}

#[test]
fn control_records_say_commit_or_abort() {
    let mut builder = RecordBatchBuilder::new().control(true).transactional(true);
    builder.push(0, Some(&ControlRecordType::Commit.to_key()), Some(&[0, 0, 0, 0, 0, 0]), &[]);
    let batch = build(builder);
    assert!(batch.header().is_control() && batch.header().is_transactional());
    let record = batch.records(LIMIT).expect("plain").next().expect("one").expect("valid");
    assert_eq!(ControlRecordType::from_key(&record.key.expect("a key")), Some(ControlRecordType::Commit));
    assert_eq!(ControlRecordType::from_key(&[0]), None);
}

/// The bytes that Kafka's producer writes for one record with no key, the value "hi" and
/// timestamp 0.
#[test]
fn a_built_batch_has_the_bytes_of_kafkas_producer() {
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, None, Some(b"hi"), &[]);
    let batch = build(builder);
    let golden = [
        &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 58, 0xff, 0xff, 0xff, 0xff, 2][..],
        &batch.header().crc.to_be_bytes(),
        &[0, 0, 0, 0, 0, 0],
        &[0; 16],
        &[0xff; 14],
        &[0, 0, 0, 1],
        &[16, 0, 0, 0, 1, 4, b'h', b'i', 0],
    ]
    .concat();
    assert_eq!(batch.bytes(), &golden[..]);
    assert_eq!(batch.header().crc, crc32c::crc32c(&golden[21..]));
}

#[test]
fn recompression_keeps_the_header_fields_and_the_records() {
    for (from, to) in [
        (Compression::None, Compression::Zstd),
        (Compression::Gzip, Compression::Lz4),
        (Compression::Snappy, Compression::None),
    ] {
        let mut builder = RecordBatchBuilder::new().compression(from).producer(7, 1, 5).place(3, 2);
        for time in [1000, 900, 2000] {
            builder.push(time, Some(b"key"), Some(&[b'v'; 500]), &[("h", None)]);
        }
        let sent = builder.build().expect("a batch");
        let stored = sent.clone().repack(to, Some(1), 1 << 20).expect("compresses");
        let stored = RecordBatch::parse(stored.into_bytes()).expect("one batch");
        stored.check().expect("its checksum is right");
        assert_eq!(stored.header().compression().expect("a codec"), to);
        let same = |h: &RecordBatchHeader| {
            (h.base_offset, h.last_offset_delta, h.producer_id, h.base_sequence, h.max_timestamp)
        };
        assert_eq!(same(stored.header()), same(sent.header()));
        let records = |batch: &RecordBatch| {
            batch.records(1 << 20).expect("decompresses").collect::<Result<Vec<_>, _>>().expect("records")
        };
        assert_eq!(records(&stored), records(&sent));
        assert!(matches!(sent.repack(to, None, 100), Err(BatchError::Compression(_))) || from == Compression::None);
    }
}

#[test]
fn a_record_with_only_headers_needs_bounded_memory() {
    let mut builder = RecordBatchBuilder::new();
    builder.push(0, None, None, &vec![("", None); 20_000]);
    let batch = builder.build().unwrap();
    assert!(matches!(
        batch.records(usize::MAX).unwrap().collect::<Vec<_>>()[..],
        [Err(BatchError::MalformedRecord { index: 0, .. })]
    ));
    assert!(batch.walk(&batch.plain_records(usize::MAX).unwrap()).all(|record| record.is_ok()));
}
