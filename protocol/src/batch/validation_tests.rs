//! Tests the validation of each record in a batch, with every compression codec.
//!
//! A record is *named* if the error lists its index, as `record_errors` of a Produce response does.

use bytes::Bytes;
use proptest::prelude::*;

use super::record_batch::sealed;
use super::*;
use crate::compression::{Compression, DecompressionLimits};
use crate::error::ErrorCode;

const LIMITS: DecompressionLimits = DecompressionLimits { memory_bytes: 4 << 20, ..DecompressionLimits::of(64 << 20) };
/// Timestamp delta 0, offset delta 0, no key, the value "v", no headers.
const RECORD: [u8; 8] = [14, 0, 0, 0, 1, 2, b'v', 0];

/// A batch with a correct checksum whose records are these bytes.
fn batch_of_bytes(codec: Compression, count: i32, compressed: &[u8]) -> RecordBatch {
    let mut header = *batch_at(Compression::None, &[1_000]).header();
    header.set_compression(codec);
    header.records_count = count;
    header.last_offset_delta = count - 1;
    RecordBatch::from_produce(sealed(&mut header, compressed).unwrap(), &ProduceRules::default()).unwrap()
}

fn batch_of_plain(codec: Compression, count: i32, plain: &[u8]) -> RecordBatch {
    batch_of_bytes(codec, count, &codec.compress(plain).unwrap())
}

fn batch_at(codec: Compression, timestamps: &[i64]) -> RecordBatch {
    let mut builder = RecordBatchBuilder::new().compression(codec);
    for timestamp in timestamps {
        builder.push(*timestamp, (timestamp % 2 == 0).then_some(b"key"), Some(b"value"), &[]);
    }
    builder.build().unwrap()
}

fn with_header(batch: &RecordBatch, change: impl FnOnce(&mut RecordBatchHeader)) -> RecordBatch {
    let mut header = *batch.header();
    change(&mut header);
    RecordBatch::parse(sealed(&mut header, &batch.bytes()[HEADER_BYTES..]).unwrap()).unwrap()
}

/// The batch as the broker would store it with `codec`, after its validation.
fn stored(batch: RecordBatch, codec: Compression) -> RecordBatch {
    let valid = batch.validate_records(&ProduceRules::default(), LIMITS, &mut ()).unwrap();
    let stored = valid.into_stored(codec, None, 1 << 20, LIMITS).unwrap();
    let parsed = RecordBatch::parse(stored.bytes().clone()).unwrap();
    parsed.check().unwrap();
    assert_eq!(parsed, stored);
    stored
}

fn records(batch: &RecordBatch) -> Vec<Record> {
    batch.records(usize::MAX).unwrap().collect::<Result<_, _>>().unwrap()
}

/// The error code and the indexes of the records that are named.
fn refusal(batch: RecordBatch, rules: &ProduceRules) -> (ErrorCode, Vec<usize>) {
    let invalid = batch.validate_records(rules, LIMITS, &mut ()).unwrap_err();
    (invalid.error.code(), invalid.records.iter().map(|(index, _)| *index).collect())
}

#[test]
fn a_malformed_record_is_refused_and_named() {
    let second_records: [(&str, &[u8]); 10] = [
        ("missing", &[]),
        ("cut off", &RECORD[..7]),
        ("negative length", &[3, 0, 0, 2, 1, 2, b'v', 0]),
        ("length too small", &[12, 0, 0, 2, 1, 2, b'v', 0]),
        ("length too large", &[16, 0, 0, 2, 1, 2, b'v', 0, 0]),
        ("value beyond the record", &[14, 0, 0, 2, 1, 40, b'v', 0]),
        ("key length -2", &[14, 0, 0, 2, 3, 2, b'v', 0]),
        ("negative header count", &[14, 0, 0, 2, 1, 2, b'v', 1]),
        ("null header name", &[18, 0, 0, 2, 1, 2, b'v', 2, 1, 1]),
        ("varint of six bytes", &[24, 0, 0, 0x82, 0x80, 0x80, 0x80, 0x80, 0, 1, 2, b'v', 0]),
    ];
    let rules = ProduceRules::default();
    for codec in Compression::ALL {
        for (what, second) in second_records {
            let batch = batch_of_plain(codec, 2, &[&RECORD, second].concat());
            assert_eq!(refusal(batch, &rules), (ErrorCode::InvalidRecord, vec![1]), "{codec}: {what}");
        }
        let one_too_many = batch_of_plain(codec, 1, &RECORD.repeat(2));
        assert_eq!(refusal(one_too_many, &rules), (ErrorCode::InvalidRecord, vec![]), "{codec}");
    }
}

#[test]
fn bytes_of_another_codec_than_the_header_names_are_refused() {
    for named in Compression::ALL {
        for actual in Compression::ALL {
            let batch = batch_of_bytes(named, 1, &actual.compress(&RECORD).unwrap());
            let validated = batch.validate_records(&ProduceRules::default(), LIMITS, &mut ());
            assert_eq!(validated.is_ok(), named == actual, "{actual} named {named}");
        }
    }
}

#[test]
fn a_compressed_stream_must_be_complete_even_after_the_last_record() {
    for codec in Compression::ALL {
        let compressed = codec.compress(&RECORD).unwrap();
        for bytes in
            (0..compressed.len()).map(|end| compressed[..end].to_vec()).chain([[&compressed[..], b"x"].concat()])
        {
            let validated =
                batch_of_bytes(codec, 1, &bytes).validate_records(&ProduceRules::default(), LIMITS, &mut ());
            assert!(validated.is_err(), "{codec}: {} of {} bytes", bytes.len(), compressed.len());
        }
    }
}

#[test]
fn every_record_that_breaks_a_rule_is_named_up_to_a_limit() {
    let rules = ProduceRules { timestamps: 0..=2_000, keys_required: true, ..ProduceRules::default() };
    for codec in Compression::ALL {
        let keyless = batch_at(codec, &[10, 11, 12, 13]);
        assert_eq!(refusal(keyless, &rules), (ErrorCode::InvalidRecord, vec![1, 3]));
        let understated = with_header(&batch_at(codec, &[10, 11, 9_000, 12]), |header| header.max_timestamp = 12);
        assert_eq!(refusal(understated, &rules), (ErrorCode::InvalidTimestamp, vec![1, 2]));
    }
    let (_, named) = refusal(batch_at(Compression::Zstd, &[1; 5_000]), &rules);
    assert_eq!(named.len(), RECORD_ERRORS_MAX);
}

#[test]
fn the_header_gets_its_timestamps_from_the_records() {
    for codec in Compression::ALL {
        let honest = batch_at(codec, &[1_000, 3_000, 2_000]);
        assert_eq!(stored(honest.clone(), codec).bytes().as_ptr(), honest.bytes().as_ptr(), "not copied");
        for claimed in [-1, 2_000, i64::MAX] {
            assert_eq!(stored(with_header(&honest, |header| header.max_timestamp = claimed), codec), honest);
            assert_eq!(stored(with_header(&honest, |header| header.set_append_time(claimed)), codec), honest);
        }
        assert_eq!(stored(batch_at(codec, &[-1, -1]), codec).header().max_timestamp, -1);
    }
}

#[test]
fn wrong_offset_deltas_are_renumbered() {
    let negative = [14, 0, 0, 9, 1, 2, b'v', 0];
    // From the 65th record on, the correct delta takes one byte more.
    let plain = [RECORD.repeat(199), negative.to_vec()].concat();
    for from in Compression::ALL {
        for to in Compression::ALL {
            let batch = stored(batch_of_plain(from, 200, &plain), to);
            assert_eq!(batch.header().compression().unwrap(), to);
            let value = Some(Bytes::from_static(b"v"));
            let expected =
                (0..200).map(|offset| Record { offset, timestamp: 1_000, value: value.clone(), ..Record::default() });
            assert_eq!(records(&batch), expected.collect::<Vec<_>>(), "{from} to {to}");
        }
    }
}

/// One record without a key whose value is `a` 39 times: 46 bytes, of which the last is a zero.
fn repetitive_record() -> Vec<u8> {
    [&[90, 0, 0, 0, 1, 78][..], &[b'a'; 39], &[0]].concat()
}

#[test]
fn an_encoding_that_some_client_misreads_is_compressed_again() {
    let plain = repetitive_record();
    let gzip = |parts: &[&[u8]]| parts.iter().flat_map(|part| Compression::Gzip.compress(part).unwrap()).collect();
    let lz4 = |blocks: &[(u32, &[u8])]| {
        let mut frame = vec![0x04, 0x22, 0x4D, 0x18, 0x60, 0x40, 0x82];
        for (flag, block) in blocks {
            frame.extend((flag | block.len() as u32).to_le_bytes());
            frame.extend(*block);
        }
        [frame, vec![0; 4]].concat()
    };
    // Literals, one match of `matched` bytes (4 to 18), and `last` literals.
    let block = |matched: usize, last: usize| {
        let first = plain.len() - matched - last;
        let token = [0xF0 | (matched - 4) as u8, (first - 15) as u8];
        [&token[..], &plain[..first], &[1, 0, (last as u8) << 4], &plain[plain.len() - last..]].concat()
    };
    const RAW: u32 = 1 << 31;
    for (what, codec, compressed, is_portable) in [
        ("one member", Compression::Gzip, gzip(&[&plain]), true),
        ("two members", Compression::Gzip, gzip(&[&plain[..9], &plain[9..]]), false),
        ("an empty member", Compression::Gzip, gzip(&[b"", &plain]), false),
        ("the shortest standard end", Compression::Lz4, lz4(&[(0, &block(7, 5))]), true),
        ("four last literals", Compression::Lz4, lz4(&[(0, &block(18, 4))]), false),
        ("a late match", Compression::Lz4, lz4(&[(0, &block(6, 5))]), false),
        ("an empty block", Compression::Lz4, lz4(&[(RAW, b""), (RAW, &plain)]), false),
    ] {
        let validate = |batch: RecordBatch| {
            batch.validate_records(&ProduceRules::default(), DecompressionLimits::of(1 << 20), &mut ()).unwrap()
        };
        let batch = batch_of_bytes(codec, 1, &compressed);
        assert_eq!(validate(batch.clone()).needs_rewrite(codec), !is_portable, "{what}");
        let batch = stored(batch, codec);
        assert_eq!(records(&batch)[0].value.as_deref(), Some(&[b'a'; 39][..]), "{what}");
        assert!(!validate(batch).needs_rewrite(codec), "{what}");
    }
}

#[test]
fn a_gzip_match_that_starts_before_the_data_is_refused() {
    // Compressing with a dictionary produces such matches. A lenient decoder reads zeros for them.
    let plain = [&[90, 0, 0, 0, 1, 78][..], &[0; 40]].concat();
    let mut encoder = flate2::Compress::new(flate2::Compression::best(), false);
    encoder.set_dictionary(&[0; 300]).unwrap();
    let mut deflated = Vec::with_capacity(200);
    encoder.compress_vec(&plain, &mut deflated, flate2::FlushCompress::Finish).unwrap();
    let valid = Compression::Gzip.compress(&plain).unwrap();
    let compressed = [&valid[..10], &deflated, &valid[valid.len() - 8..]].concat();
    assert_eq!(records(&stored(batch_of_bytes(Compression::Gzip, 1, &valid), Compression::Gzip)).len(), 1);
    let refused = refusal(batch_of_bytes(Compression::Gzip, 1, &compressed), &ProduceRules::default());
    assert_eq!(refused.0, ErrorCode::InvalidRecord);
}

#[test]
fn a_header_name_that_is_not_utf8_is_accepted_and_readable() {
    let batch = batch_of_plain(Compression::None, 1, &[22, 0, 0, 0, 1, 2, b'v', 2, 4, b'a', 0xE9, 1]);
    assert_eq!(records(&stored(batch, Compression::None))[0].headers[0].key, "a\u{FFFD}");
}

#[test]
fn a_batch_larger_than_the_memory_limit_is_validated_and_recompressed() {
    let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
    builder.push(1, None, Some(&vec![0; 20 << 20]), &[]).push(2, None, None, &[]);
    let batch = builder.build().unwrap();
    assert_eq!(records(&stored(batch.clone(), Compression::Lz4)), records(&batch));

    let valid = batch.validate_records(&ProduceRules::default(), LIMITS, &mut ()).unwrap();
    let uncompressed = |batch_bytes_max| valid.clone().into_stored(Compression::None, None, batch_bytes_max, LIMITS);
    assert_eq!(uncompressed(1 << 20).unwrap_err().code(), ErrorCode::MessageTooLarge);
    assert!(uncompressed(100 << 20).unwrap_err().is_beyond_limit());
}

#[test]
fn a_bomb_is_refused_whether_its_records_are_large_or_many() {
    // The stream ends after the length, so this is refused without decompressing the record.
    let huge = batch_of_plain(Compression::Zstd, 1, &[0xFE, 0xFF, 0xFF, 0xFF, 0x0F]);
    let many = batch_of_plain(Compression::Zstd, i32::MAX, &RECORD.repeat(1 << 19));
    for bomb in [huge, many] {
        let limits = DecompressionLimits { plain_bytes: 3 << 20, ..LIMITS };
        assert!(bomb.validate_records(&ProduceRules::default(), limits, &mut ()).unwrap_err().error.is_beyond_limit());
    }
}

proptest! {
    /// Blocks of a few bytes put chunk boundaries inside every field.
    #[test]
    fn the_stream_and_the_slice_agree(
        sizes in prop::collection::vec(0usize..200, 1..20),
        block_bytes in 1usize..300,
        damage in prop::option::of((any::<usize>(), any::<u8>())),
    ) {
        let mut builder = RecordBatchBuilder::new();
        for size in &sizes {
            let value = vec![7; *size];
            builder.push(*size as i64 * 1_000, (size % 2 == 0).then_some(b"key"), Some(&value), &[("h", Some(b"1"))]);
        }
        let mut plain = builder.build().unwrap().bytes()[HEADER_BYTES..].to_vec();
        if let Some((at, byte)) = damage {
            let at = at % plain.len();
            plain[at] = byte;
        }
        let frames: Vec<u8> = plain.chunks(block_bytes).flat_map(|block| Compression::Gzip.compress(block).unwrap()).collect();
        let scan = |batch: RecordBatch| {
            let mut seen = Vec::new();
            let size = batch.scan_records(DecompressionLimits::of(usize::MAX), |record| {
                seen.push(record);
                std::ops::ControlFlow::Continue(())
            });
            (size.ok(), seen)
        };
        let count = sizes.len() as i32;
        let streamed = scan(batch_of_bytes(Compression::Gzip, count, &frames));
        prop_assert_eq!(&streamed, &scan(batch_of_bytes(Compression::None, count, &plain)));
        if damage.is_none() {
            prop_assert_eq!((streamed.0, streamed.1.len()), (Some(plain.len()), sizes.len()));
        }
    }
}

#[test]
fn an_inspector_sees_whole_records_across_chunks_within_the_memory_limit() {
    struct Sizes(Vec<usize>);
    impl RecordInspector for Sizes {
        fn inspect(&mut self, index: usize, record: &RecordRef<'_>) {
            assert_eq!((index, record.headers.last_value("h")), (self.0.len(), Some(&b"last"[..])));
            self.0.push(record.value.unwrap().len());
        }
    }
    let sizes = [0, 70_000, 3, 1_200_000, 5];
    for codec in Compression::ALL {
        let mut builder = RecordBatchBuilder::new().compression(codec);
        for size in sizes {
            builder.push(0, None, Some(&vec![7; size]), &[("h", None), ("h", Some(&b"last"[..])), ("i", None)]);
        }
        let batch = builder.build().unwrap();
        let mut seen = Sizes(Vec::new());
        batch.clone().validate_records(&ProduceRules::default(), LIMITS, &mut seen).unwrap();
        assert_eq!(seen.0, sizes, "{codec}");
        let tight = DecompressionLimits { memory_bytes: 1 << 20, ..LIMITS };
        let inspected = batch.inspect_records(tight, &mut Sizes(Vec::new()));
        assert_eq!(inspected.is_err_and(|error| error.is_beyond_limit()), codec != Compression::None, "{codec}");
    }
}
