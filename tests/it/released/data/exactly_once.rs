//! What fixtures hold from `metadata.version` 3 on: transactions, a compacted log and new groups.
//!
//! A fixture is a data directory of a release, which every later release must open.

use crate::harness::Cluster;
use crate::raw_clients::{Producer, join_consumer_group, join_streams_group};
use crate::released::{command, committed_offset, try_command};

pub const METADATA_VERSION: i16 = 3;
const GROUP: &str = "transactional";

/// Each run writes to its own topics, and leaves a transaction open.
fn names(run: i64) -> [String; 3] {
    ["transactions", "compacted", GROUP].map(|name| format!("{name}-{run}"))
}

fn wait_for_records(cluster: &Cluster, topic: &str, values: &[&str]) {
    cluster.until(&format!("{topic} holds {values:?}"), || (cluster.consume(topic) == values).then_some(()));
}

pub fn write(cluster: &Cluster, run: i64) {
    let [topic, compacted, group] = names(run);
    command(cluster, &format!("topic create {topic} --partitions 1 --config retention.ms=-1 --bootstrap"));
    let mut producer = Producer::init(cluster, &topic);
    producer.produce(&topic, "committed").send_offset(&group, &topic, 1).commit();
    producer.produce(&topic, "aborted").send_offset(&group, &topic, 2).abort();
    producer.produce(&topic, "open").send_offset(&group, &topic, 3);

    let configs = "--config cleanup.policy=compact --config max.compaction.lag.ms=1";
    command(cluster, &format!("topic create {compacted} --partitions 1 {configs} --bootstrap"));
    for records in ["a:1\nb:2\n", "a:3\n", "a:4\n"] {
        cluster.rookery(&["produce", &compacted, "--key-separator", ":"], records);
    }
    wait_for_records(cluster, &compacted, &["2", "4"]);
}

/// Members expire, so they join last.
pub fn join_groups(cluster: &Cluster) {
    join_consumer_group(cluster, "CONSUMER", "batch.*");
    join_streams_group(cluster, "STREAMS", "batches");
}

pub fn check_groups(cluster: &Cluster) {
    for group in ["CONSUMER", "STREAMS"] {
        let found = cluster.until(group, || try_command(cluster, &format!("group describe {group} --http")).ok());
        let assigned = &found["lags"][0];
        assert_eq!([&found["type"], &assigned["topic_name"], &assigned["consumer_id"]], [group, "batches", "member"]);
    }
}

/// Checks the data of a run, and commits its open transaction.
pub fn check_and_commit(cluster: &Cluster, run: i64) {
    let [topic, compacted, group] = names(run);
    assert_eq!(cluster.consume(&compacted), ["2", "4"]);
    assert_eq!(cluster.consume(&topic), ["committed"]);
    assert_eq!(committed_offset(cluster, &group), 1);
    Producer::resume(cluster, &topic).commit();
    wait_for_records(cluster, &topic, &["committed", "open"]);
    cluster.until("the pending offset commits", || (committed_offset(cluster, &group) == 3).then_some(()));
}
