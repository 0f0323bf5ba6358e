//! What every data fixture holds. The committed fixtures depend on these values: only add to them.
//!
//! A fixture is a data directory of a release, which every later release must open.

use crate::harness::{Cluster, call};
use crate::released::{fixtures, metadata_version};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use serde_json::Value;
use std::path::PathBuf;

/// The topic whose only partition holds every [`batch`].
pub const TOPIC: &str = "batches";
/// The node runs this often, each time with a new leader epoch, producer, group and topic.
pub const RUNS: i64 = 3;
/// A small and a large batch for each codec.
pub const BATCHES_PER_RUN: i64 = 10;
pub const RECORDS_PER_BATCH: i64 = 3;
pub const RECORDS_PER_RUN: i64 = BATCHES_PER_RUN * RECORDS_PER_BATCH;
/// The log start offset, which is inside the second batch.
pub const LOG_START: i64 = 4;

/// Resource, name and value. Those of each run are set in that run.
pub const CONFIGS: [&[[&str; 3]]; RUNS as usize] = [
    &[["broker all", "log.retention.ms", "-1"], ["topic batches", "max.message.bytes", "123456"]],
    &[["broker 1", "max.connections", "4321"], ["group group-1", "consumer.session.timeout.ms", "50000"]],
    &[["broker all", "message.max.bytes", "654321"], ["topic topic-2", "retention.bytes", "987654321"]],
];

/// Server arguments that keep a fixture small.
pub const SETTINGS: &[&str] = &[
    "--set=log.dirs.reserve.bytes=0",
    "--set=offsets.topic.num.partitions=1",
    "--set=offsets.topic.replication.factor=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=transaction.state.log.replication.factor=1",
    "--set=transaction.state.log.min.isr=1",
    "--set=log.cleaner.backoff.ms=100",
    "--set=default.replication.factor=1",
];

pub fn timestamp(offset: i64) -> i64 {
    1_700_000_000_000 + offset * 1000
}

/// The offset that the group of a run has committed.
pub fn group_offset(run: i64) -> i64 {
    run * RECORDS_PER_RUN + 7
}

/// Batch `number` of [`TOPIC`]: a record with headers, one without a key, and a tombstone.
pub fn batch(number: i64, producer_id: i64) -> RecordBatch {
    // The store can keep batches below 512 bytes in its index, and the others in the journal.
    let words = if number % 2 == 0 { 2 } else { 150 };
    let noise: Vec<u8> = (1..=words).flat_map(|n: u32| n.pow(3).wrapping_mul(0x9e37_79b9).to_be_bytes()).collect();
    let offset = number * RECORDS_PER_BATCH;
    let key = format!("key-{number}").into_bytes();
    let mut builder = RecordBatchBuilder::new()
        .compression(Compression::ALL[number as usize % Compression::ALL.len()])
        .producer(producer_id, 0, (offset % RECORDS_PER_RUN) as i32);
    builder.push(timestamp(offset), Some(&key), Some(&noise), &[("trace", Some(&key)), ("null", None)]);
    builder.push(timestamp(offset + 1), None, Some(b""), &[]);
    builder.push(timestamp(offset + 2), Some(&key), None, &[]);
    builder.build().unwrap()
}

pub fn new_producer_id(cluster: &Cluster) -> i64 {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    cluster.until("a producer id", || Some(call(cluster.nodes[0].kafka, 4, &request).producer_id).filter(|id| *id >= 0))
}

/// Produces a [`batch`], which must be acknowledged at the offset that its number implies.
pub fn produce(cluster: &Cluster, number: i64, producer_id: i64) {
    let records = Some(batch(number, producer_id).into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let response = &call(cluster.nodes[0].kafka, 9, &request).responses[0].partition_responses[0];
    assert_eq!(response.base_offset, number * RECORDS_PER_BATCH, "{response:?}");
}

/// The path of the fixture for the formats that a running node writes.
pub fn fixture_for(cluster: &Cluster) -> PathBuf {
    let properties = std::fs::read(cluster.data_dir(0).join("directory.json")).unwrap();
    let format = &serde_json::from_slice::<Value>(&properties).unwrap()["format_version"];
    fixtures().join(format!("data/directory-{format}-metadata-{}.tar.gz", metadata_version(cluster, 0)))
}
