//! Benchmarks of the wire protocol on one core: `make bench-micro`.
//!
//! A batch of 64 KiB is what a busy producer sends. The checksum and decompression pass over all of
//! its bytes. Decoding and encoding do not touch them, so they cost the same for any size.

use bytes::Bytes;
use divan::counter::BytesCount;
use divan::{Bencher, black_box};
use rookery_protocol::batch::{ProduceRules, RecordBatch, RecordBatchBuilder, ValidatedBatch};
use rookery_protocol::checksum::crc32c;
use rookery_protocol::codec::Decoder;
use rookery_protocol::compression::{Compression, DecompressionLimits};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, FetchableTopicResponse, PartitionData};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    FetchRequest, FetchResponse, ProduceRequest, RequestHeader, RequestKind, request_frame, response_frame,
};

const BATCH_BYTES: usize = 64 << 10;

fn main() {
    divan::main();
}

/// A batch filled with records of `record_bytes` each.
fn batch(record_bytes: usize) -> Bytes {
    let (mut batch, value) = (RecordBatchBuilder::new(), vec![7; record_bytes]);
    for _ in 0..BATCH_BYTES / record_bytes {
        batch.push(1_000, None, Some(&value), &[]);
    }
    batch.build().expect("a batch").into_bytes()
}

/// A request frame without its length prefix.
fn frame<R: rookery_protocol::messages::Request>(request: &R, version: i16) -> Bytes {
    request_frame(request, version, 1, Some("bench")).expect("it has all fields").into_bytes().slice(4..)
}

fn decode(frame: &Bytes) -> RequestKind {
    let mut input = Decoder::new(frame.clone());
    let (key, header) = RequestHeader::decode(&mut input).expect("a header");
    RequestKind::decode(key, header.api_version, &mut input).expect("a request")
}

/// Decodes a produce request with one batch per partition.
#[divan::bench(args = [1, 12])]
fn decode_produce(bencher: Bencher<'_, '_>, partitions: i32) {
    let records = batch(1024);
    let data = |index| PartitionProduceData { index, records: Some(records.clone().into()) };
    let topic = TopicProduceData {
        name: "t".into(),
        partition_data: (0..partitions).map(data).collect(),
        ..Default::default()
    };
    let frame = frame(&ProduceRequest { acks: -1, topic_data: vec![topic], ..Default::default() }, 12);
    bencher.counter(BytesCount::new(frame.len())).bench(|| decode(black_box(&frame)));
}

/// The first step for a produced batch: its header and its checksum.
#[divan::bench(args = [100, 1024])]
fn validate_batch(bencher: Bencher<'_, '_>, record_bytes: usize) {
    let (records, rules) = (batch(record_bytes), ProduceRules::default());
    let validate = || RecordBatch::from_produce(black_box(records.clone()), &rules).expect("a valid header");
    bencher.counter(BytesCount::new(records.len())).bench(validate);
}

fn validate_fully(records: Bytes) -> ValidatedBatch {
    let rules = ProduceRules::default();
    let batch = RecordBatch::from_produce(records, &rules).expect("a valid header");
    batch.validate_records(&rules, DecompressionLimits::of(64 << 20), &mut ()).expect("valid records")
}

/// The whole validation of an uncompressed batch.
#[divan::bench(args = [100, 1024])]
fn validate_every_record(bencher: Bencher<'_, '_>, record_bytes: usize) {
    let records = batch(record_bytes);
    bencher.counter(BytesCount::new(records.len())).bench(|| validate_fully(black_box(records.clone())));
}

/// The whole validation of a compressed batch, per decompressed byte.
#[divan::bench(args = &Compression::ALL[1..])]
fn validate_compressed(bencher: Bencher<'_, '_>, codec: &Compression) {
    let mut batch = RecordBatchBuilder::new().compression(*codec);
    while batch.plain_size() < BATCH_BYTES {
        let user = crc32c(&batch.len().to_be_bytes());
        let value = format!(r#"{{"user":{user},"action":"view","page":"/items/{}","status":200}}"#, user % 1000);
        batch.push(1_000, None, Some(value.as_bytes()), &[]);
    }
    let records = batch.build().expect("a batch").into_bytes();
    bencher.counter(BytesCount::new(BATCH_BYTES)).bench(|| validate_fully(black_box(records.clone())));
}

/// A client without a session names all its partitions each time.
#[divan::bench(args = [1, 1_000])]
fn decode_fetch(bencher: Bencher<'_, '_>, partitions: i32) {
    let partition = |partition| FetchPartition { partition, fetch_offset: 5, ..Default::default() };
    let topic =
        FetchTopic { topic: "t".into(), partitions: (0..partitions).map(partition).collect(), ..Default::default() };
    let frame = frame(&FetchRequest { topics: vec![topic], ..Default::default() }, 12);
    bencher.bench(|| decode(black_box(&frame)));
}

/// Encodes a fetch response with one batch per partition, without copying the batches.
#[divan::bench(args = [1, 12])]
fn encode_fetched(bencher: Bencher<'_, '_>, partitions: i32) {
    let records = batch(1024);
    let response = || {
        let data = |index| PartitionData {
            partition_index: index,
            records: Some(records.clone().into()),
            ..Default::default()
        };
        let partitions = (0..partitions).map(data).collect();
        let topic = FetchableTopicResponse { topic: "t".into(), partitions, ..Default::default() };
        FetchResponse { responses: vec![topic], ..Default::default() }
    };
    let encode = |response: FetchResponse| response_frame(&response.into(), 12, 1).expect("it has all fields");
    bencher.counter(BytesCount::new(records.len() * partitions as usize)).with_inputs(response).bench_values(encode);
}
