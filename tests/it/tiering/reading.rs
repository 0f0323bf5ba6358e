//! Tiered storage: every kind of reader, on records that are only in the bucket.

use super::*;
use crate::group_lag::{self, HOUR_MS, NONE, RECENT, await_lag};
use crate::harness::call;
use crate::http::Api;
use crate::mirroring::assert_same_batches;
use crate::raw_clients::{Producer, send};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::{DescribeLogDirsRequest, FetchRequest, ListOffsetsRequest};
use serde_json::{Value, json};

/// 2020-01-01T00:00:00Z, the base of the records' timestamps.
const EPOCH_MS: i64 = 1_577_836_800_000;

fn list_offset(cluster: &Cluster, topic: &str, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 30_000, ..Default::default() };
    send(cluster, 11, &request, |r| r.topics[0].partitions[0].error_code).topics[0].partitions[0].offset
}

fn post(api: &Api, path: &str, body: &Value) -> Value {
    api.request("POST", path, &body.to_string()).1.remove(0)
}

fn records(response: &Value) -> Vec<Value> {
    response["records"].as_array().cloned().unwrap_or_default()
}

fn values(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["value"]["data"].as_str().unwrap()).collect()
}

#[test]
fn read_committed_skips_aborted_records_in_both_tiers() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    let mut producer = Producer::init(&cluster, "p");
    producer.produce("t", "a").commit();
    producer.produce("t", "aborted in the bucket").abort();
    producer.produce("t", "open during the upload");
    await_partition(&cluster, "t", "local retention", |p| p.local_start >= 4);
    assert_eq!(cluster.consume("t"), ["a"]);
    producer.abort();
    producer.produce("t", "b").commit();
    await_partition(&cluster, "t", "the last marker", |p| p.high_watermark == 8);
    assert_eq!(cluster.consume("t"), ["a", "b"]);
    offload(&cluster, "t");
    assert_eq!(cluster.consume("t"), ["a", "b"]);
}

#[test]
fn lag_in_seconds_counts_from_the_first_readable_record_in_the_bucket() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let mut cluster = Cluster::planned(&[Role::Both]);
    // The first aborted record is a day older than the others.
    let command = cluster.with_clock(0, -1, std::process::Command::new(&cluster.binary));
    let admits_today = "--set=log.message.timestamp.after.max.ms=172800000";
    cluster.launch_by(0, &["--config", &bucket.config(), admits_today], command);
    cluster.wait_ready(0);
    await_node(&cluster, 0, "write access", |node| node.access.state == BucketState::Writable);
    create_tiered(&cluster, "t");
    Producer::init(&cluster, "p").produce("t", "aborted").abort();
    await_partition(&cluster, "t", "the first marker", |p| p.high_watermark == 2);
    assert!(cluster.terminate(0).success());
    let mut cluster = bucket.start_planned(cluster);
    group_lag::produce(&cluster, "t", "a", rookery_base::clock::unix_ms() - 9 * HOUR_MS);
    Producer::init(&cluster, "p").produce("t", "aborted").abort();
    await_partition(&cluster, "t", "the last marker", |p| p.high_watermark == 5);
    offload(&cluster, "t");
    run(&cluster, "group reset before t --to 0");
    run(&cluster, "group reset after t --to 3 --yes");
    assert!(cluster.terminate(0).success());
    let cluster = bucket.start_planned(cluster);
    await_lag(&cluster, "before", "t", RECENT);
    await_lag(&cluster, "after", "t", NONE);
}

#[test]
fn offset_lookups_and_http_searches_span_both_tiers() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let cluster = bucket.start(1);
    let api = Api::of(&cluster, 0);
    create_tiered(&cluster, "t");
    // The latest tiered offset.
    assert_eq!(list_offset(&cluster, "t", -5), -1);
    let produce = |ms: i64| {
        let timestamp = format!("2020-01-01T00:00:00.{ms:03}Z");
        let record = json!({ "timestamp": timestamp, "value": { "type": "JSON", "data": ms } });
        assert_eq!(post(&api, "/topics/t/records", &record)["error_code"], 200);
    };
    [10, 30, 20].into_iter().for_each(produce);
    offload(&cluster, "t");
    run(&cluster, "config set topic t local.retention.ms=-1");
    // The offset of the max timestamp.
    assert_eq!(list_offset(&cluster, "t", -3), 1);
    produce(40);

    // The special timestamps of ListOffsets: latest, earliest, max timestamp, earliest local,
    // latest tiered, and earliest pending upload.
    let boundaries = [(-1, 4), (-2, 0), (-3, 3), (-4, 3), (-5, 2), (-6, 3)];
    let times = [(0, 0), (20, 1), (31, 3), (41, -1)].map(|(ms, offset)| (EPOCH_MS + ms, offset));
    for (timestamp, offset) in boundaries.into_iter().chain(times) {
        assert_eq!(list_offset(&cluster, "t", timestamp), offset, "{timestamp}");
    }
    for (request, expected) in [
        (json!({ "max_time_ms": 20_000 }), "40 20 30 10"),
        (json!({ "max_time_ms": 20_000, "order": "OLDEST", "offset": 1 }), "30 20 40"),
    ] {
        let page = post(&api, "/topics/t/records:search", &request);
        assert_eq!(values(&records(&page)).join(" "), expected, "{request}: {page}");
    }
    assert_eq!(api.get("/topics/t/partitions/0/records:download?offset=1"), 30);
}

#[test]
fn a_queue_delivers_dead_letters_and_redrives_from_the_bucket() {
    let bucket = TestBucket::new(&["remote.storage.tier.new.topics=true", "log.local.retention.ms=1"]);
    let cluster = bucket.start(1);
    let api = Api::of(&cluster, 0);
    let finish = |action: &str| {
        let request = json!({ "max_records": 1, "lock_ms": 60_000, "consumer": "w" });
        let record = cluster.until("a record", || records(&post(&api, "/share-groups/jobs/receive", &request)).pop());
        let body = json!({ "acknowledgements": [{ "receipt": record["receipt"], "action": action }] });
        assert_eq!(api.request("POST", "/share-groups/jobs/acknowledge", &body.to_string()).0, 200);
        record
    };
    run(&cluster, "queue create jobs --partitions 1");
    cluster.produce("jobs", 0..2);
    offload(&cluster, "jobs");
    assert_eq!(values(&["reject", "accept"].map(finish)), expected(2));
    await_partition(&cluster, "dlq.jobs", "the dead letter", |p| p.high_watermark > 0);
    offload(&cluster, "dlq.jobs");
    assert_eq!(cluster.consume("dlq.jobs"), expected(1));
    run(&cluster, "queue redrive jobs");
    assert_eq!(values(&[finish("accept")]), expected(1));
}

#[test]
fn a_mirror_copies_from_one_bucket_into_another() {
    let source_bucket = TestBucket::new(&[]);
    let source = source_bucket.start(1);
    create_tiered(&source, "t");
    source.produce("t", 0..3);
    offload(&source, "t");

    let sources = format!("mirror.sources={}", source.bootstrap());
    let bucket = TestBucket::new(&[&sources, "remote.storage.tier.new.topics=true", "log.local.retention.ms=1"]);
    let mut target = bucket.start(1);
    run(&target, &format!("mirror create old --source {}", source.bootstrap()));
    await_partition(&target, "t", "the copy", |p| p.high_watermark == 3);
    offload(&target, "t");
    // The copy resumes from a log that has no batch on disk.
    target.terminate(0);
    source.produce("t", 3..6);
    let target = bucket.start_planned(target);
    await_partition(&target, "t", "the copy resumes", |p| p.high_watermark == 6);
    assert_same_batches(&source, &target, "t");
    assert_contains(&run(&target, "mirror verify old"), &["no difference"]);
}

#[test]
fn each_replica_serves_a_rack_aware_consumer_from_the_bucket() {
    let bucket = TestBucket::new(&["default.replication.factor=2"]);
    let cluster = bucket.start(2);
    create_tiered(&cluster, "t");
    cluster.produce("t", 0..3);
    offload(&cluster, "t");
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, rack_id: "r".into(), session_epoch: -1, ..Default::default() };
    let fetch = |i: usize| call(cluster.nodes[i].kafka, 11, &request).responses.remove(0).partitions.remove(0);

    // A follower checks the bucket for itself, and would keep its copy if that were already gone.
    for node in &cluster.nodes {
        let size = || {
            let directories = call(node.kafka, 4, &DescribeLogDirsRequest { topics: None }).results;
            Some(directories.first()?.topics.iter().find(|topic| topic.name == "t")?.partitions[0].partition_size)
        };
        cluster.until("an empty replica", || size().filter(|size| *size == 0));
    }
    // The failure proves that a replica has deleted its own copy.
    let hidden = bucket.dir.path().join("hidden");
    fs::rename(bucket.path(), &hidden).unwrap();
    for i in 0..2 {
        cluster.until("KAFKA_STORAGE_ERROR", || (fetch(i).error_code == 56).then_some(()));
    }
    fs::rename(&hidden, bucket.path()).unwrap();
    let served = [0, 1].map(|i| cluster.until("records", || fetch(i).records.filter(|records| !records.is_empty())));
    assert_eq!(served[0], served[1]);
}
