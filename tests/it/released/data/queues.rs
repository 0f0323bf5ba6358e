//! What fixtures hold from `metadata.version` 4 on: share groups with records in each stored state.
//!
//! A fixture is a data directory of a release, which every later release must open.

use crate::harness::{Cluster, expected};
use crate::raw_clients::share::{ACCEPT, REJECT, RELEASE, ShareConsumer, configure_group};
use crate::released::{command, try_command};

pub const METADATA_VERSION: i16 = 4;
const REJECTED: i64 = 0;
const BACKING_OFF: i64 = 1;

/// These offsets alternate with accepted ones, so the state needs several pages.
fn released() -> impl Iterator<Item = i64> {
    (2..200).step_by(2)
}

/// Each run has its own group and topic. Their dead-letter topic does not exist yet.
pub fn write(cluster: &Cluster, run: i64) {
    let name = format!("queue-{run}");
    command(cluster, &format!("topic create {name} --partitions 1 --config retention.ms=-1 --bootstrap"));
    cluster.produce(&name, 0..200);
    let dead_letters = format!("errors.deadletterqueue.topic.name=dlq.{name}");
    configure_group(cluster, &name, &["share.auto.offset.reset=earliest", &dead_letters]);
    let mut consumer = ShareConsumer::join(cluster, &name, "member", &name);
    consumer.take(200);
    consumer.acknowledge(&released().flat_map(|offset| [(offset, RELEASE), (offset + 1, ACCEPT)]).collect::<Vec<_>>());
    configure_group(cluster, &name, &["rookery.share.retry.backoff.ms=900000"]);
    consumer.acknowledge(&[(REJECTED, REJECT), (BACKING_OFF, RELEASE)]);
}

/// Members expire, so this check comes first, and only for the last run.
pub fn check_member(cluster: &Cluster, run: i64) {
    let describe = format!("group describe queue-{run} --http");
    let found = cluster.until(&describe, || try_command(cluster, &describe).ok());
    assert_eq!([&found["type"], &found["lags"][0]["consumer_id"]], ["SHARE", "member"], "{found}");
}

pub fn check(cluster: &Cluster, run: i64) {
    let name = format!("queue-{run}");
    let mut consumer = ShareConsumer::join(cluster, &name, "checker", &name);
    let redelivered: Vec<_> = released().map(|offset| (offset, 2)).collect();
    assert_eq!(consumer.take(redelivered.len()), redelivered);
    assert!(consumer.poll().is_empty());

    let config = "errors.deadletterqueue.group.enable=true";
    command(cluster, &format!("topic create dlq.{name} --partitions 1 --config {config} --bootstrap"));
    cluster.until("the dead letter", || (cluster.consume(&format!("dlq.{name}")) == expected(1)).then_some(()));
    consumer.acknowledge(&released().map(|offset| (offset, ACCEPT)).collect::<Vec<_>>());
    let describe = format!("group describe {name} --http");
    cluster.until("only the record in backoff is left", || {
        try_command(cluster, &describe).ok().filter(|found| found["lags"][0]["lag"] == 1)
    });
}
