//! Opens each data directory in `tests/fixtures/data` and reads it through the Kafka protocol.
//!
//! A fixture is one node's directory after three runs, the last ended by kill -9. Its data is
//! spread over RocksDB tables, a journal tail, a metadata snapshot and the metadata log after it.
//! `generator` writes that data, and the other modules define it. `holds`, `memberships`,
//! `mirrors`, `revocations`, `standby` and `tiered` have fixtures of their own.

mod access;
mod contents;
mod declared;
mod deleted_topics;
mod exactly_once;
mod extents;
mod generator;
mod holds;
mod level_9;
mod memberships;
mod mirror_pair;
mod mirrors;
mod queues;
mod retained_offsets;
mod revocations;
mod schemas;
mod security;
mod standby;
mod tiered;

use super::{command, committed_offset, extract_to, fixtures, metadata_version, planned};
use crate::harness::{Cluster, Role, call, expected, refused, server_args};
use crate::raw_clients::Producer;
use contents::{BATCHES_PER_RUN, CONFIGS, LOG_START, RECORDS_PER_BATCH, RECORDS_PER_RUN, RUNS, SETTINGS, TOPIC};
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::{RecordBatch, RecordBatches};
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_protocol::messages::{DeleteRecordsRequest, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use std::fs;
use std::path::{Path, PathBuf};

const MAX_BYTES: usize = 1 << 20;

fn archives() -> Vec<PathBuf> {
    fs::read_dir(fixtures().join("data")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn extract(archive: &Path) -> Cluster {
    let cluster = planned(1);
    extract_to(archive, &cluster.data_dir(0));
    cluster
}

#[test]
fn every_format_has_a_fixture() {
    let cluster = Cluster::start(1);
    // A directory's format is raised by the first write that needs it.
    command(&cluster, "topic create t --partitions 1 --bootstrap");
    Producer::init(&cluster, "t").produce("t", "record");
    let newest = contents::fixture_for(&cluster);
    assert!(newest.exists(), "{} is missing: see tests/fixtures/README.md", newest.display());
    let levels = rookery_raft::image::supported_features()["metadata.version"];
    for level in levels.min..=levels.max {
        let suffix = format!("-metadata-{level}.tar.gz");
        assert!(archives().iter().any(|path| path.to_str().unwrap().ends_with(&suffix)), "no fixture ends in {suffix}");
    }
}

/// Gives each archive its own test, so that they run in parallel.
macro_rules! test_archives {
    ($($name:ident: $file:literal,)*) => {
        mod opens_with_all_its_contents_and_accepts_writes {
            $(#[test]
            fn $name() {
                super::check_archive($file, |_| {});
            })*
        }

        #[test]
        fn every_fixture_has_a_test() {
            for archive in archives() {
                assert!([$($file),*].iter().any(|file| archive.ends_with(file)), "{} has no test", archive.display());
            }
        }
    };
}

test_archives! {
    metadata_1: "directory-2-metadata-1.tar.gz",
    metadata_2: "directory-2-metadata-2.tar.gz",
    metadata_3: "directory-3-metadata-3.tar.gz",
    metadata_4: "directory-3-metadata-4.tar.gz",
    metadata_5: "directory-3-metadata-5.tar.gz",
    metadata_6: "directory-3-metadata-6.tar.gz",
    metadata_7: "directory-4-metadata-7.tar.gz",
    metadata_8: "directory-4-metadata-8.tar.gz",
    metadata_9: "directory-4-metadata-9.tar.gz",
    release_2dd6ccb2: "2dd6ccb2-directory-3-metadata-5.tar.gz",
    release_717520e3: "717520e3-directory-4-metadata-7.tar.gz",
    release_607bdeed: "607bdeed-directory-4-metadata-8.tar.gz",
}

#[test]
fn the_directory_of_717520e3_keeps_all_its_contents_through_a_salvage() {
    check_archive("717520e3-directory-4-metadata-7.tar.gz", salvage);
}

#[test]
fn the_directory_of_607bdeed_keeps_all_its_contents_through_a_salvage() {
    check_archive("607bdeed-directory-4-metadata-8.tar.gz", salvage);
}

fn salvage(cluster: &Cluster) {
    crate::salvage::damage_manifest(cluster, 0);
    crate::salvage::accept_losses(cluster);
}

fn check_archive(file: &str, prepare: fn(&Cluster)) {
    let archive = fixtures().join("data").join(file);
    let mut cluster = extract(&archive);
    prepare(&cluster);

    let stored = RUNS * BATCHES_PER_RUN;
    let batches = start_and_check(&mut cluster, stored);
    let has_transactions = metadata_version(&cluster, 0) >= exactly_once::METADATA_VERSION;
    let has_extents = metadata_version(&cluster, 0) >= extents::METADATA_VERSION;
    let has_queues = metadata_version(&cluster, 0) >= queues::METADATA_VERSION;
    if metadata_version(&cluster, 0) >= deleted_topics::METADATA_VERSION {
        (0..RUNS).for_each(|run| deleted_topics::check(&cluster, run));
    }
    if metadata_version(&cluster, 0) >= retained_offsets::METADATA_VERSION {
        (0..RUNS).for_each(|run| retained_offsets::check(&cluster, run));
    }
    if has_transactions {
        exactly_once::check_groups(&cluster);
    }
    if has_queues {
        queues::check_member(&cluster, RUNS - 1);
    } else {
        assert_eq!(contents::fixture_for(&cluster), archive, "a format was raised before finalization");
        command(&cluster, "cluster finalize-upgrade --http");
        queues::write(&cluster, 0);
    }
    if !has_transactions {
        exactly_once::write(&cluster, 0);
    }
    if has_extents {
        extents::check(&cluster);
    }
    let producer_id = contents::new_producer_id(&cluster);
    assert!(batches.iter().all(|batch| batch.header().producer_id != producer_id), "a producer id is reused");
    contents::produce(&cluster, stored, producer_id);
    command(&cluster, "topic create new --partitions 1 --bootstrap");
    cluster.produce("new", 0..10);
    command(&cluster, "group reset new new --to 5 --yes --bootstrap");

    cluster.kill(0);
    start_and_check(&mut cluster, stored + 1);
    assert_eq!(cluster.consume("new"), expected(10));
    assert_eq!(committed_offset(&cluster, "new"), 5);
    (0..if has_transactions { RUNS } else { 1 }).for_each(|run| exactly_once::check_and_commit(&cluster, run));
    (0..if has_queues { RUNS } else { 1 }).for_each(|run| queues::check(&cluster, run));
}

#[test]
fn a_second_log_directory_is_refused_before_finalization_and_can_be_taken_out_again() {
    let archive = archives().into_iter().find(|path| path.to_str().unwrap().ends_with("-metadata-6.tar.gz"));
    let mut cluster = extract(&archive.unwrap());
    let list = format!("{0},{0}.second", cluster.data_dir(0).display());
    let node = &cluster.nodes[0];
    let mut args = server_args(1, Role::Both, Path::new(&list), [node.kafka, node.peer, node.http], &cluster.voters());
    args.extend(SETTINGS.iter().map(|arg| (*arg).to_owned()));
    let (error, _) = refused(&args);
    assert!(error.contains("several log.dirs need a finalized upgrade"), "{error}");
    start_and_check(&mut cluster, RUNS * BATCHES_PER_RUN);
}

/// Starts the node and checks all contents, given that [`TOPIC`] has received `count` batches.
fn start_and_check(cluster: &mut Cluster, count: i64) -> Vec<RecordBatch> {
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    let batches = check_batches(cluster, count);
    for run in 0..RUNS {
        let end = (run + 1) * RECORDS_PER_RUN;
        let last = batches.iter().find(|batch| batch.next_offset() == end).unwrap().header();
        assert_eq!(end_of_epoch(cluster, TOPIC, last.partition_leader_epoch), end);
        assert_eq!(offset_at(cluster, contents::timestamp(end - 2)), end - 2);
        // A retry gets its original offset only if the producer's state has survived.
        contents::produce(cluster, end / RECORDS_PER_BATCH - 1, last.producer_id);
        assert_eq!(cluster.consume(&format!("topic-{run}")), expected(10));
        assert_eq!(committed_offset(cluster, &format!("group-{run}")), contents::group_offset(run));
    }
    for [resource, name, value] in CONFIGS.concat() {
        let configs = command(cluster, &format!("config get {resource} --bootstrap"));
        let is_set =
            configs.as_array().unwrap().iter().any(|config| config["name"] == name && config["value"] == value);
        assert!(is_set, "{resource} lacks {name}={value}: {configs}");
    }
    batches
}

/// Fetches [`TOPIC`] from its log start and compares every batch with what was produced.
fn check_batches(cluster: &Cluster, count: i64) -> Vec<RecordBatch> {
    let records = |batch: &RecordBatch| batch.records(MAX_BYTES).unwrap().map(Result::unwrap).collect::<Vec<_>>();
    let check = |number: i64| {
        let offset = number * RECORDS_PER_BATCH;
        let fetched = fetch(cluster, TOPIC, 0, offset.max(LOG_START));
        assert_eq!((fetched.log_start_offset, fetched.high_watermark), (LOG_START, count * RECORDS_PER_BATCH));
        let stored = RecordBatches::new(fetched.records.unwrap().into_bytes()).next().unwrap().unwrap();
        let produced = contents::batch(number, stored.header().producer_id).assign_offsets(offset, 0);
        stored.check().unwrap();
        assert_eq!(stored.header().attributes, produced.header().attributes, "batch {number}");
        assert_eq!(records(&stored), records(&produced));
        stored
    };
    (LOG_START / RECORDS_PER_BATCH..count).map(check).collect()
}

fn fetch(cluster: &Cluster, topic: &str, partition: i32, offset: i64) -> PartitionData {
    let partition =
        FetchPartition { partition, fetch_offset: offset, partition_max_bytes: MAX_BYTES as i32, ..Default::default() };
    let topics = vec![FetchTopic { topic: topic.into(), partitions: vec![partition], ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    cluster.until(&format!("offset {offset} can be fetched"), || {
        let partition = call(cluster.nodes[0].kafka, 12, &request).responses.pop()?.partitions.pop();
        partition.filter(|partition| partition.error_code == ErrorCode::None.code())
    })
}

fn move_log_start(cluster: &Cluster, topic: &str, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let response = call(cluster.nodes[0].kafka, 2, &DeleteRecordsRequest { topics, timeout_ms: 30_000 });
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}

fn end_of_epoch(cluster: &Cluster, topic: &str, leader_epoch: i32) -> i64 {
    let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: topic.into(), partitions }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
    call(cluster.nodes[0].kafka, 4, &request).topics[0].partitions[0].end_offset
}

fn offset_at(cluster: &Cluster, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    call(cluster.nodes[0].kafka, 7, &request).topics[0].partitions[0].offset
}
