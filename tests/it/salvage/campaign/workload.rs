//! Fills the store that the salvage campaign damages. A job is a record of the queue `jobs`.

use crate::harness::{Cluster, metadata};
use crate::mirroring::run;
use crate::raw_clients::{Producer, send};
use crate::tiering::TestBucket;
use rookery_protocol::messages::DeleteRecordsRequest;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const TOPICS: [&str; 7] = ["plain", "payments", "table", "tiered", "tiered-payments", "tiered-table", "jobs"];
pub const GROUP_OFFSET: i64 = 17;
/// The records of `plain` below this offset are deleted.
pub const PLAIN_START: i64 = 3;

/// `key=value` at each offset.
pub type Records = BTreeMap<i64, String>;

/// What the node has acknowledged.
pub struct Written {
    /// With the records that were deleted or compacted later, and without aborted ones.
    pub topics: BTreeMap<&'static str, Records>,
    /// The bucket has the records of each tiered topic up to this offset.
    pub last_uploaded: BTreeMap<&'static str, i64>,
    pub accepted_jobs: BTreeSet<i64>,
    /// Topic names by topic id. An operator would find them in the node's log.
    pub names_by_id: BTreeMap<String, String>,
}

pub fn read(cluster: &Cluster, topic: &str) -> Records {
    let output = cluster.rookery(&["consume", topic, "--from-beginning", "-e", "--format", "%o %k=%v\\n"], "");
    let line = |line: &str| line.split_once(' ').map(|(offset, rest)| (offset.parse().unwrap(), rest.to_owned()));
    String::from_utf8(output.stdout).unwrap().lines().map(|text| line(text).unwrap()).collect()
}

/// The offset of each key's last record.
pub fn latest(records: &Records) -> BTreeMap<&str, i64> {
    records.iter().map(|(offset, record)| (record.split_once('=').unwrap().0, *offset)).collect()
}

/// Accepts up to `count` jobs, and returns their offsets.
pub fn accept_jobs(cluster: &Cluster, count: usize) -> Vec<i64> {
    let command = format!("queue receive jobs --topic jobs --max-records {count} --wait 30s --accept --output json");
    let mut output = cluster.rookery_fallible(&Vec::from_iter(command.split(' ')), "");
    // A recovery may have lost the record that enables queues.
    if String::from_utf8_lossy(&output.stderr).contains("run `rookery cluster finalize-upgrade`") {
        run(cluster, "cluster finalize-upgrade --yes");
        output = cluster.rookery_fallible(&Vec::from_iter(command.split(' ')), "");
    }
    assert!(output.status.success(), "{output:?}");
    let jobs: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    jobs.iter().map(|job| job["offset"].as_i64().unwrap()).collect()
}

fn write(cluster: &Cluster, round: usize, steps: usize) {
    for step in 0..steps {
        // A compacted topic's small batches lie in the index, and its large ones in segments.
        let value = |topic| format!("{topic}-{round}-{step}-{}", "x".repeat(step % 2 * 700));
        for topic in TOPICS {
            if topic.ends_with("payments") {
                let id = format!("producer{}", step % 3);
                Producer::init(cluster, &id).produce(topic, &value(topic)).end(5, step % 3 > 0);
            } else {
                let key = format!("key{step}");
                cluster.rookery(&["produce", topic, "--key", &key, "--compression", "none"], &value(topic));
            }
        }
    }
    for topic in ["table", "tiered-table"] {
        cluster.rookery(&["produce", topic, "--key", "key0", "--tombstone"], "\n");
    }
}

pub fn fill(bucket: &TestBucket, cluster: &mut Cluster) -> Written {
    let (compacted, tiered) = ("--config cleanup.policy=compact", "--config remote.storage.enable=true");
    run(cluster, "topic create plain --partitions 1");
    run(cluster, "topic create payments --partitions 1");
    run(cluster, &format!("topic create table --partitions 1 {compacted}"));
    run(cluster, &format!("topic create tiered --partitions 1 {tiered}"));
    run(cluster, &format!("topic create tiered-table --partitions 1 {compacted} {tiered}"));
    run(cluster, &format!("topic create tiered-payments --partitions 1 {tiered}"));
    run(cluster, "queue create jobs --partitions 1");
    let schema = cluster.data_dir(0).with_extension("avsc");
    fs::write(&schema, r#""string""#).unwrap();
    run(cluster, &format!("schema register subject {}", schema.display()));
    write(cluster, 0, 6);
    let mut accepted_jobs = BTreeSet::from_iter(accept_jobs(cluster, 2));
    run(cluster, "tiering flush");
    // The first round moves into tables.
    assert!(cluster.terminate(0).success());
    bucket.launch(cluster, 0);
    cluster.wait_ready(0);
    write(cluster, 1, 4);
    run(cluster, "tiering flush");
    let tiered = TOPICS.into_iter().filter(|topic| topic.starts_with("tiered"));
    let last_uploaded = tiered.map(|topic| (topic, *read(cluster, topic).keys().last().unwrap())).collect();
    write(cluster, 2, 2);
    accepted_jobs.extend(accept_jobs(cluster, 2));
    let topics = BTreeMap::from(TOPICS.map(|topic| (topic, read(cluster, topic))));
    for topic in ["table", "tiered-table"] {
        run(cluster, &format!("config set topic {topic} max.compaction.lag.ms=100 --yes"));
        // The cleaner leaves alone what is not uploaded.
        let live = if topic == "table" { latest(&topics[topic]).len() } else { topics[topic].len() - 1 };
        cluster.until("the topic is compacted", || (read(cluster, topic).len() <= live).then_some(()));
    }
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: PLAIN_START }];
    let deletion = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic { name: "plain".into(), partitions }],
        timeout_ms: 30_000,
    };
    send(cluster, 2, &deletion, |r| r.topics[0].partitions[0].error_code);
    cluster
        .until("the offset is committed", || (cluster.commit_offset(0, "plain", GROUP_OFFSET) == "NONE").then_some(()));
    for topic in ["payments", "tiered-payments"] {
        Producer::init(cluster, topic).produce(topic, "never committed");
    }
    let known = metadata(cluster.nodes[0].kafka).topics.into_iter();
    let id = |uuid: uuid::Uuid| rookery_raft::ids::TopicId(uuid).to_string();
    let names_by_id = known.map(|topic| (id(topic.topic_id), topic.name.unwrap().to_string())).collect();
    Written { topics, last_uploaded, accepted_jobs, names_by_id }
}
