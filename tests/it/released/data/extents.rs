//! What fixtures hold from `metadata.version` 7 on: small batches that were sorted into extents,
//! each of which holds consecutive batches of one partition.
//!
//! A fixture is a data directory of a release, which every later release must open.

use super::contents::{SETTINGS, timestamp};
use super::{extract, fetch, move_log_start};
use crate::harness::Cluster;
use crate::raw_clients::send;
use crate::released::{command, fixtures, start_reclaim_pass};
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder, RecordBatches};
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};

pub const METADATA_VERSION: i16 = 7;

const TOPIC: &str = "extents";
const PARTITIONS: i32 = 4;
/// The number of batches in each partition. Each has one record.
const BATCHES: i64 = 36;
const VALUE_BYTES: usize = 30_000;
/// Over 4 MiB, so that a node sorts them once it is idle.
const TOTAL_BYTES: f64 = PARTITIONS as f64 * BATCHES as f64 * VALUE_BYTES as f64;
/// The log start of partition 0 in a fixture, which is inside its first extent.
const LOG_START: i64 = 5;

const SORTED: &str = "rookery_storage_sorted_bytes_total";
const UNSORTED: &str = "rookery_storage_unsorted_bytes";

fn metric(cluster: &Cluster, name: &str) -> Option<f64> {
    cluster.metrics(0).lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// A pass reports the padding in the sealed files once it has removed the unused ones.
fn run_reclaim_pass(cluster: &Cluster) {
    start_reclaim_pass(cluster);
    cluster.until("a reclaim pass has run", || {
        metric(cluster, "rookery_storage_garbage_bytes").filter(|bytes| *bytes > 0.0)
    });
}

fn batch(partition: i32, offset: i64) -> RecordBatch {
    let mut value = format!("{partition}-{offset}").into_bytes();
    value.resize(VALUE_BYTES, b'.');
    let mut builder = RecordBatchBuilder::new();
    builder.push(timestamp(offset), None, Some(&value), &[]);
    builder.build().unwrap()
}

fn produce_interleaved(cluster: &Cluster) {
    // In a retention class of its own, so that the other topics stay unsorted.
    let configs = "--config retention.ms=-1 --config retention.bytes=1000000000";
    command(cluster, &format!("topic create {TOPIC} --partitions {PARTITIONS} {configs} --bootstrap"));
    for offset in 0..BATCHES {
        for index in 0..PARTITIONS {
            let records = Some(batch(index, offset).into_bytes().into());
            let partition_data = vec![PartitionProduceData { index, records }];
            let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
            let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
            send(cluster, 9, &request, |response| response.responses[0].partition_responses[0].error_code);
        }
    }
}

fn wait_until_sorted(cluster: &Cluster) {
    // The sorter may leave a small rest.
    cluster.until("the batches are sorted", || metric(cluster, SORTED).filter(|bytes| *bytes > TOTAL_BYTES * 0.9));
}

/// Compares every batch with what was produced, given the log start of partition 0.
fn check_batches(cluster: &Cluster, first_log_start: i64) {
    for partition in 0..PARTITIONS {
        let log_start = if partition == 0 { first_log_start } else { 0 };
        let mut offset = log_start;
        while offset < BATCHES {
            let fetched = fetch(cluster, TOPIC, partition, offset);
            assert_eq!((fetched.log_start_offset, fetched.high_watermark), (log_start, BATCHES));
            let first = offset;
            for stored in RecordBatches::new(fetched.records.unwrap().into_bytes()).map_while(Result::ok) {
                let produced = batch(partition, offset).assign_offsets(offset, stored.header().partition_leader_epoch);
                assert!(stored.into_bytes() == produced.into_bytes(), "partition {partition} differs at {offset}");
                offset += 1;
            }
            assert!(offset > first, "partition {partition} has no batch at {offset}");
        }
    }
}

/// Reads the batches before and after a reclaim pass, which must find them sorted.
fn check_sorted(cluster: &Cluster, first_log_start: i64) {
    check_batches(cluster, first_log_start);
    run_reclaim_pass(cluster);
    check_batches(cluster, first_log_start);
    let found = metric(cluster, UNSORTED).unwrap() + metric(cluster, SORTED).unwrap();
    assert!(found < TOTAL_BYTES / 4.0, "{found} bytes were not sorted");
}

pub fn write(cluster: &Cluster) {
    produce_interleaved(cluster);
    wait_until_sorted(cluster);
    move_log_start(cluster, TOPIC, LOG_START);
}

pub fn check(cluster: &Cluster) {
    check_sorted(cluster, LOG_START);
}

#[test]
fn a_released_directory_is_sorted_only_after_finalization() {
    let mut cluster = extract(&fixtures().join("data/2dd6ccb2-directory-3-metadata-5.tar.gz"));
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    produce_interleaved(&cluster);
    run_reclaim_pass(&cluster);
    check_batches(&cluster, 0);
    assert_eq!([SORTED, UNSORTED].map(|name| metric(&cluster, name)), [Some(0.0); 2]);

    command(&cluster, "cluster finalize-upgrade --http");
    start_reclaim_pass(&cluster);
    wait_until_sorted(&cluster);
    cluster.kill(0);
    super::start_and_check(&mut cluster, super::RUNS * super::BATCHES_PER_RUN);
    check_sorted(&cluster, 0);
}
