//! Dead letters: copies of records, references to records, and their headers.
//! `tests/it/share_groups` writes them on real nodes.
//!
//! A *reference* is a dead letter without the record's key and value. A *pass* is one round of
//! copying.

use super::copy::Pass;
use super::*;
use bytes::Bytes;
use rookery_protocol::batch::{Record, RecordBatchBuilder, TimestampType};
use rookery_protocol::compression::{Compression, DecompressionLimits};
use rookery_raft::ids::TopicId;

const LIMIT: usize = 1 << 20;
const SOURCE: TopicId = TopicId(uuid::Uuid::from_u128(7));

fn copier(offsets: &[i64]) -> Copier {
    let records = offsets.iter().map(|&offset| DeadLetter { offset, delivery_count: 3, cause: "why".into() }).collect();
    let source = TopicIdPartition { topic_id: SOURCE, partition: 5 };
    Copier {
        letters: DeadLetters { group: "g".into(), source, topic: "dlq.t".into(), copy_record: true, records },
        source_topic: "t".into(),
        topic: DeadLetterTopic {
            id: TopicId::default(),
            partitions: 1,
            batch_bytes_max: 1000,
            record_bytes_max: LIMIT,
            timestamp_type: TimestampType::CreateTime,
            codec: None,
        },
        write_bytes: LIMIT,
        now_ms: 9000,
    }
}

/// Offsets 10 to 13: 11 is compacted away, and 12 is large. Later offsets cannot be read.
fn log(codec: Compression) -> impl Fn(i64) -> Result<Option<RecordBatch>, RpcError> {
    let mut builder = RecordBatchBuilder::new().place(10, 0).compression(codec);
    builder.push_at(0, 100, Some(b"k"), Some(b"v"), &[(origin::TOPIC, Some(b"forged")), ("null", None)]);
    builder.push_at(2, 102, None, Some(&[0; 5000]), &[]);
    builder.push_at(3, 103, None, None, &[]);
    let batch = builder.build().unwrap();
    move |offset| match offset {
        ..10 => Ok(None),
        10..=13 => Ok(Some(batch.clone())),
        _ => Err(ErrorCode::KafkaStorageError.into()),
    }
}

fn records(pass: Pass) -> Vec<Record> {
    let rules = ProduceRules::default();
    let mut all = Vec::new();
    for batch in pass.batches {
        let batch = RecordBatch::from_produce(batch.0, &rules).unwrap();
        batch.clone().validate_records(&rules, DecompressionLimits::of(64 << 20), &mut ()).unwrap();
        let records: Vec<Record> = batch.records(LIMIT).unwrap().map(Result::unwrap).collect();
        assert!(records.iter().map(|record| record.offset).eq(0..batch.next_offset()));
        all.extend(records);
    }
    all
}

fn headers(record: &Record) -> Vec<(Bytes, Option<Bytes>)> {
    record.headers.iter().map(|header| (header.key.to_string().into(), header.value.clone())).collect()
}

fn assert_reference(record: &Record, reason: &str) {
    assert!(record.key.is_none() && record.value.is_none() && !Origin::parse(&headers(record)).unwrap().is_copy);
    let last = record.headers.last().unwrap();
    assert!(last.key == origin::NOT_COPIED && format!("{:?}", last.value).contains(reason), "{last:?}");
}

#[test]
fn a_copy_has_the_whole_record_and_its_origin_in_every_codec() {
    for codec in Compression::ALL {
        let copy = records(copier(&[10]).pass(log(codec), LIMIT).unwrap()).remove(0);
        assert_eq!((copy.key.clone(), copy.value.clone(), copy.timestamp), (Some("k".into()), Some("v".into()), 9000));
        let headers = headers(&copy);
        assert_eq!(headers[..2], [(origin::TOPIC.into(), Some("forged".into())), ("null".into(), None)]);
        let expected = Origin {
            group: "g".into(),
            topic: "t".into(),
            topic_id: Some(SOURCE),
            partition: 5,
            offset: 10,
            delivery_count: 3,
            cause: "why".into(),
            timestamp: Some(100),
            is_copy: true,
            own_headers: 2,
        };
        assert_eq!(Origin::parse(&headers), Ok(expected));
    }
}

#[test]
fn a_record_that_cannot_be_copied_becomes_a_reference_with_the_reason() {
    let mut copier = copier(&[9, 11, 12, 13]);
    let letters = records(copier.pass(log(Compression::None), LIMIT).unwrap());
    assert_reference(&letters[0], "deleted");
    assert_reference(&letters[1], "deleted");
    assert_reference(&letters[2], "too large");
    assert!(Origin::parse(&headers(&letters[3])).unwrap().is_copy, "null key and value, but a copy");

    copier.letters.copy_record = false;
    assert_reference(&records(copier.pass(log(Compression::None), LIMIT).unwrap())[3], "copy.record.enable");
    copier.topic.batch_bytes_max = 100;
    assert_eq!(copier.pass(log(Compression::None), LIMIT).unwrap_err().code, ErrorCode::MessageTooLarge);
}

#[test]
fn a_record_that_fits_only_compressed_is_copied_if_memory_allows() {
    let pass = |limit| copier(&[12]).pass(log(Compression::Gzip), limit).unwrap();
    assert_eq!(records(pass(LIMIT))[0].value.as_ref().unwrap().len(), 5000);
    assert!(pass(1000).needs_memory && !pass(LIMIT).needs_memory);
    assert_reference(&records(pass(1000))[0], "cannot decompress");
}

#[test]
fn a_pass_stops_at_its_size_limit_and_before_an_unreadable_record() {
    let count = |copier: Copier| copier.pass(log(Compression::None), LIMIT).map(|pass| pass.batches.len());
    assert_eq!(count(Copier { write_bytes: 0, ..copier(&[10, 13]) }), Ok(1));
    assert_eq!(count(copier(&[10, 13, 14])), Ok(2));
    assert_eq!(count(copier(&[14])), Err(ErrorCode::KafkaStorageError.into()));
}

#[test]
fn the_parser_accepts_kafkas_headers_and_names_a_bad_one() {
    let parse = |offset: &'static str| {
        let headers = [(origin::TOPIC, "t"), (origin::PARTITION, "0"), (origin::OFFSET, offset), (origin::GROUP, "g")];
        Origin::parse(&headers.map(|(name, value)| (name.into(), Some(value.into())))).map(|origin| origin.offset)
    };
    assert_eq!(parse("4"), Ok(4));
    for bad in ["", "-1", "x", "9223372036854775808"] {
        assert_eq!(parse(bad).unwrap_err(), "the header __dlq.errors.offset is malformed");
    }
    assert_eq!(Origin::parse(&[]).unwrap_err(), "the header __dlq.errors.topic is missing");
}

#[test]
fn a_name_must_be_legal_unreserved_prefixed_and_not_the_source() {
    assert_eq!(topic::check_name("dlq.t", "dlq.", "t"), Ok(()));
    for (name, prefix, cause) in [
        ("dlq.a b", "dlq.", "legal"),
        ("__consumer_offsets", "", "reserved"),
        ("u", "dlq.", "prefix"),
        ("t", "", "loop"),
    ] {
        assert!(topic::check_name(name, prefix, "t").unwrap_err().message.contains(cause), "{name}");
    }
}
