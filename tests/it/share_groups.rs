//! Share groups on real nodes, through single requests. Deliveries are `(offset, delivery count)`.

mod compaction;
mod dead_letters;
mod delivery;
mod failures;
mod refusals;

use crate::harness::{Cluster, Role, call};
use crate::raw_clients::share::{ShareConsumer, configure_group};
use rookery_client::now_ms;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{DescribeShareGroupOffsetsRequest, ProduceRequest};

const SETTINGS: &[&str] = &[
    "--set=offsets.topic.num.partitions=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=group.share.min.record.lock.duration.ms=1000",
    // No lock expires unless a test wants that.
    "--set=group.share.max.record.lock.duration.ms=600000",
    "--set=group.share.record.lock.duration.ms=600000",
    "--set=group.share.max.share.sessions=4",
];
const EARLIEST: &str = "share.auto.offset.reset=earliest";
const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name=dlq.t";
const ACCEPTS_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable=true";
const NOTHING: [(i64, i16); 0] = [];

/// One node with the topic `t`, and these configs for the group `g`.
fn start(configs: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    configure_group(&cluster, "g", &[&[EARLIEST], configs].concat());
    run(&cluster, "topic create t --partitions 1");
    cluster
}

fn run(cluster: &Cluster, line: &str) {
    cluster.rookery(&line.split(' ').collect::<Vec<_>>(), "");
}

fn join(cluster: &Cluster, member: &str) -> ShareConsumer {
    ShareConsumer::join(cluster, "g", member, "t")
}

/// Appends one compressed batch, with a record for each character of `keys`.
fn produce(cluster: &Cluster, keys: &str) {
    let mut batch = RecordBatchBuilder::new().compression(Compression::Lz4);
    for key in keys.bytes() {
        batch.push(now_ms(), Some(&[key]), Some(b"value"), &[("trace", Some(b"1"))]);
    }
    append(cluster, batch);
}

/// Appends to partition 0 of `t`, which the first node leads.
fn append(cluster: &Cluster, batch: RecordBatchBuilder) {
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 60_000, topic_data };
    crate::raw_clients::send(cluster, 12, &request, |r| r.responses[0].partition_responses[0].error_code);
}

/// The start offset and the lag of `g` in partition 0, if node `i` is its coordinator.
fn progress(cluster: &Cluster, i: usize) -> Option<(i64, i64)> {
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: "g".into(), topics: None }];
    let response = call(cluster.nodes[i].kafka, 1, &DescribeShareGroupOffsetsRequest { groups });
    let partition = response.groups[0].topics.first()?.partitions.first()?;
    Some((partition.start_offset, partition.lag))
}

/// Reads the first `count` dead letters from node `i`.
fn read_dead_letters(cluster: &Cluster, i: usize, count: usize) -> Vec<rookery_protocol::batch::Record> {
    configure_group(cluster, "reader", &[EARLIEST]);
    let mut reader = ShareConsumer::connect(cluster.nodes[i].kafka, "reader", "m", "dlq.t");
    assert!(reader.heartbeat(cluster, 0).is_none());
    reader.take(count);
    reader.records
}

fn wait_for_start_offset(cluster: &Cluster, offset: i64) {
    cluster.until("the start offset moves", || progress(cluster, 0).filter(|(start, _)| *start == offset));
}
