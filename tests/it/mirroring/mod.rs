//! Mirrors between two clusters of real nodes. Each node may contact only the other cluster.
//!
//! A mirror copies topics and group offsets from a source cluster to a target. A topic switches,
//! and becomes writable on the target, by a promotion, which first stops writes on the source (the
//! fence) and waits for the copy, or by a failover, which does not need the source. A reversal
//! sends topics back. The tests call their mirror `old`.

mod all_or_nothing;
mod attach;
mod bad_sources;
mod consumers_first;
mod copying;
mod cutover;
mod declared;
mod fencing_kafka;
mod held_offsets;
mod migration_page;
mod moved_clients;
pub mod permissions;
mod proxy;
mod revocations;
mod secured;
mod topic_rules;
mod users;
mod way_back;

use crate::harness::{Cluster, Role, call};
use crate::raw_clients::send;
use rookery_protocol::batch::{RecordBatch, RecordBatches};
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::{DeleteRecordsRequest, FetchRequest};
use serde_json::Value;
use std::process::Output;

const SETTINGS: [&str; 3] = [
    "--set=offsets.topic.num.partitions=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=log.cleaner.backoff.ms=100",
];

/// Launches a node that may mirror from `sources`.
fn launch(cluster: &mut Cluster, i: usize, sources: &str, more: &[&str]) {
    let sources = format!("--set=mirror.sources={sources}");
    cluster.launch_with(i, &[&SETTINGS[..], &[sources.as_str()], more].concat());
}

/// Starts the only node of `cluster`.
fn start(cluster: &mut Cluster, other: &Cluster) {
    launch(cluster, 0, &other.bootstrap(), &[]);
    cluster.wait_ready(0);
}

fn planned_pair() -> [Cluster; 2] {
    [(); 2].map(|()| Cluster::planned(&[Role::Both]))
}

/// A source that has `topics`, and an empty target.
pub fn pair(topics: &[&str]) -> [Cluster; 2] {
    let [mut source, mut target] = planned_pair();
    launch(&mut target, 0, &source.bootstrap(), &[]);
    start(&mut source, &target);
    topics.iter().for_each(|topic| create_topic(&source, topic));
    target.wait_ready(0);
    [source, target]
}

/// Creates a topic with one partition and three records.
fn create_topic(cluster: &Cluster, topic: &str) {
    run(cluster, &format!("topic create {topic} --partitions 1"));
    cluster.produce(topic, 0..3);
}

/// Creates the mirror `old`, and waits until it has caught up.
pub fn mirror(source: &Cluster, target: &Cluster) {
    run(target, &format!("mirror create old --source {}", source.bootstrap()));
    run(target, "mirror status old --wait");
}

pub fn attempt(cluster: &Cluster, line: &str) -> Output {
    cluster.rookery_fallible(&line.split(' ').collect::<Vec<_>>(), "")
}

/// Standard output and standard error, without the progress notice that a command prints on a busy
/// machine.
pub fn both_streams(output: &Output) -> String {
    let printed = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
    printed.split_inclusive('\n').filter(|line| !line.starts_with("rookery: waiting for a response")).collect()
}

/// Checks the exit code of a command, and returns both of its streams.
#[track_caller]
pub fn exits(code: i32, cluster: &Cluster, line: &str) -> String {
    let output = attempt(cluster, line);
    let printed = both_streams(&output);
    assert_eq!(output.status.code(), Some(code), "rookery {line}: {printed}\n{}", cluster.tails());
    printed
}

#[track_caller]
pub fn run(cluster: &Cluster, line: &str) -> String {
    exits(0, cluster, line)
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Repeats a command until it prints `part`.
pub fn await_text(cluster: &Cluster, line: &str, part: &str) {
    cluster.until(&format!("rookery {line} prints {part:?}"), || {
        String::from_utf8_lossy(&attempt(cluster, line).stdout).contains(part).then_some(())
    });
}

/// Waits until a topic's status in the mirror `old` meets `condition`.
fn await_topic(cluster: &Cluster, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let mut last = String::new();
    cluster.until(&format!("the expected status of {name}"), || {
        let status = cluster.get(0, "/admin/v1/mirrors/old?partitions=true")?;
        let topic = status["topics"].as_array()?.iter().find(|topic| topic["name"] == name)?;
        let summary = format!("{name}: {} {} {}", topic["state"], topic["error"], topic["waiting_for"]);
        if summary != last {
            eprintln!("{summary}");
            last = summary;
        }
        condition(topic).then(|| topic.clone())
    })
}

/// Waits until a promotion waits for `part`. Fails as soon as the topic switches instead.
fn await_obstacle(cluster: &Cluster, name: &str, part: &str) {
    await_topic(cluster, name, |topic| {
        assert_eq!(topic["state"], "promoting", "{name} does not wait for {part}");
        topic["waiting_for"].as_str().is_some_and(|text| text.contains(part))
    });
}

fn await_end(cluster: &Cluster, topic: &str, offset: i64) {
    await_topic(cluster, topic, |topic| topic["partitions"][0]["high_watermark"] == offset);
}

/// Waits until the mirror has stopped copying `topic`, and returns the cause.
fn await_stop(cluster: &Cluster, topic: &str) -> String {
    await_topic(cluster, topic, |topic| topic["state"] == "stopped")["error"].as_str().unwrap().to_owned()
}

/// A group's offset in the one partition that it has read.
pub fn committed(cluster: &Cluster, group: &str) -> Option<i64> {
    let output = attempt(cluster, &format!("group describe {group} --output json"));
    serde_json::from_slice::<Value>(&output.stdout).ok()?["lags"][0]["current_offset"].as_i64()
}

/// All batches of partition 0, with their leader epochs set to 0.
fn batches(cluster: &Cluster, topic: &str) -> Vec<RecordBatch> {
    let mut batches = Vec::new();
    loop {
        let fetch_offset = batches.last().map_or(0, RecordBatch::next_offset);
        let partitions = vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        let mut response = send(cluster, 12, &request, |r| r.responses[0].partitions[0].error_code);
        let fetched = response.responses.remove(0).partitions.remove(0);
        if fetch_offset >= fetched.high_watermark {
            return batches;
        }
        for batch in RecordBatches::new(fetched.records.unwrap().into_bytes()).map(Result::unwrap) {
            let base_offset = batch.base_offset();
            batches.push(batch.assign_offsets(base_offset, 0));
        }
    }
}

#[track_caller]
pub fn assert_same_batches(source: &Cluster, target: &Cluster, topic: &str) {
    let bytes =
        |cluster: &Cluster| batches(cluster, topic).into_iter().map(RecordBatch::into_bytes).collect::<Vec<_>>();
    assert_eq!(bytes(source), bytes(target), "{topic}");
}

/// Returns the error code.
fn delete_records(cluster: &Cluster, topic: &str, offset: i64) -> i16 {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    call(cluster.nodes[0].kafka, 2, &request).topics[0].partitions[0].error_code
}
