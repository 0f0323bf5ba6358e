//! A data directory with mirrored and promoted topics. It has its own fixture, because writing it
//! needs a second cluster. One mirror is in the metadata snapshot, and one in the log after it.
//!
//! A promotion or a failover makes a mirrored topic writable. Its switch offset is where the copied
//! records end.

use super::contents::{SETTINGS, TOPIC};
use super::mirror_pair::MirrorPair;
use super::{extract, fetch, generator};
use crate::harness::{Cluster, expected};
use crate::raw_clients::{Producer, send};
use crate::released::{command, committed_offset, fixtures, release_folder};
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatches};
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use serde_json::json;

const MIRRORS: [&str; 2] = ["snapshot", "log"];

fn topics(mirror: &str) -> [String; 2] {
    ["mirrored", "promoted"].map(|state| format!("{mirror}-{state}"))
}

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut pair = MirrorPair::planned(generator::launch);
    pair.start(&[], &[]);
    let address = pair.source.bootstrap();
    command(&pair.target, &format!("topic create {TOPIC} --partitions 1 --bootstrap"));
    for mirror in MIRRORS {
        let MirrorPair { source, target, .. } = &pair;
        let [mirrored, promoted] = topics(mirror);
        for topic in [&mirrored, &promoted] {
            command(source, &format!("topic create {topic} --partitions 1 --config retention.ms=-1 --bootstrap"));
            source.produce(topic, 0..1);
            command(source, &format!("group reset {topic} {topic} --to 1 --yes --bootstrap"));
        }
        let selection = format!("--topics {mirror}-.* --groups {mirror}-.* --throttle 5MB");
        command(target, &format!("mirror create {mirror} --source {address} {selection} --http"));
        assert_eq!(committed_offset(target, &mirrored), 1);
        command(target, &format!("mirror promote {mirror} {promoted} --http"));
        Producer::init(source, mirror).produce(&mirrored, "open");
        target.until("the copy", || (fetch(target, &mirrored, 0, 0).high_watermark == 2).then_some(()));
        if mirror == MIRRORS[0] {
            pair.snapshot_metadata();
        }
    }
    pair.archive(&release_folder().join("mirrors.tar.gz"));
}

/// Writes the second record with the producer id and sequence of the first, which was copied.
/// The target must not drop it as a retry.
fn produce_colliding(cluster: &Cluster, topic: &str) {
    let records = fetch(cluster, topic, 0, 0).records.unwrap().into_bytes();
    let copied = RecordBatches::new(records).next().unwrap().unwrap();
    let mut batch = RecordBatchBuilder::new().producer(copied.header().producer_id, copied.header().producer_epoch, 0);
    batch.push(rookery_client::now_ms(), None, Some(b"record-000001"), &[]);
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    send(cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
}

#[test]
fn stored_mirrors_keep_their_states_offsets_and_open_transactions() {
    check("mirrors-metadata-7.tar.gz");
}

#[test]
fn the_mirrors_of_717520e3_keep_their_states_offsets_and_open_transactions() {
    check("717520e3/mirrors.tar.gz");
}

#[test]
fn the_mirrors_of_607bdeed_keep_their_states_offsets_and_open_transactions() {
    check("607bdeed/mirrors.tar.gz");
}

fn check(fixture: &str) {
    // Without `mirror.sources`, the node does not contact the stored address.
    let mut cluster = extract(&fixtures().join(fixture));
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    for mirror in MIRRORS {
        let [mirrored, promoted] = topics(mirror);
        let check = |topic: &str, state: &str, switch_offset: Option<i64>, aborted: u32| {
            let status = command(&cluster, &format!("mirror status {mirror} {topic} --partitions --http"));
            assert_eq!(status["settings"]["throttle"], 5_000_000);
            let topic = &status["topics"][0];
            let partition = &topic["partitions"][0];
            let found = json!([topic["state"], partition["switch_offset"], partition["aborted_transactions"]]);
            assert_eq!(found, json!([state, switch_offset, aborted]));
        };
        check(&promoted, "promoted", Some(1), 0);
        check(&mirrored, "mirroring", None, 0);
        assert_eq!(cluster.consume(&mirrored), expected(1));
        assert_eq!(cluster.produce_once(0, &mirrored, 0), "POLICY_VIOLATION");
        command(&cluster, &format!("mirror failover {mirror} --yes --http"));
        check(&mirrored, "failed_over", Some(2), 1);
        for topic in [mirrored, promoted] {
            assert_eq!(committed_offset(&cluster, &topic), 1);
            produce_colliding(&cluster, &topic);
            assert_eq!(cluster.consume(&topic), expected(2));
        }
    }
}
