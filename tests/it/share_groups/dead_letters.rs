//! What reaches the dead-letter topic, and what happens while that topic refuses.

use super::*;
use crate::raw_clients::share::{ACCEPT, REJECT, RELEASE};
use rookery_protocol::batch::Record;
use rookery_protocol::messages::DeleteRecordsRequest;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};

fn header<'a>(record: &'a Record, name: &str) -> &'a str {
    let header =
        record.headers.iter().find(|header| header.key == name).unwrap_or_else(|| panic!("{name}: {record:?}"));
    std::str::from_utf8(header.value.as_ref().unwrap()).unwrap()
}

#[test]
fn rejected_and_exhausted_records_are_copied_to_a_topic_that_the_broker_creates() {
    let cluster = start(&[DEAD_LETTERS, "share.delivery.count.limit=2"]);
    run(&cluster, "config set broker 1 errors.deadletterqueue.auto.create.topics.enable=true");
    let mut consumer = join(&cluster, "a");
    produce(&cluster, "xyz");
    consumer.take(3);
    consumer.acknowledge(&[(0, REJECT), (1, ACCEPT), (2, RELEASE)]);
    assert_eq!(consumer.take(1), [(2, 2)]);
    consumer.acknowledge(&[(2, RELEASE)]);
    wait_for_start_offset(&cluster, 3);

    let letters = read_dead_letters(&cluster, 0, 2);
    for (letter, offset, count, cause) in [(&letters[0], 0, "1", "rejected"), (&letters[1], 2, "2", "limit")] {
        let source = &consumer.records[offset];
        assert_eq!((&letter.key, &letter.value, &letter.headers[0]), (&source.key, &source.value, &source.headers[0]));
        let names = ["topic", "partition", "offset", "group", "delivery.count"];
        let origin = names.map(|name| header(letter, &format!("__dlq.errors.{name}")));
        assert_eq!(origin, ["t", "0", &offset.to_string(), "g", count]);
        assert!(header(letter, "__dlq.errors.message").contains(cause));
        assert_eq!(header(letter, "rookery.dlq.timestamp"), source.timestamp.to_string());
    }
}

#[test]
fn records_wait_for_a_usable_topic_and_become_references_if_deleted_or_too_large() {
    let cluster = start(&[DEAD_LETTERS]);
    let mut consumer = join(&cluster, "a");
    let mut batch = RecordBatchBuilder::new();
    for size in [10, 5000, 10, 10] {
        batch.push(now_ms(), None, Some(&vec![b'v'; size]), &[]);
    }
    append(&cluster, batch);
    consumer.take(3);
    consumer.acknowledge(&[(0, REJECT), (1, REJECT), (2, REJECT)]);

    let id = cluster.view(0).unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let path = format!("/v3/clusters/{id}/share-groups/g/partitions");
    let held_because = |reason: &str| {
        cluster.until(reason, || cluster.get(0, &path).filter(|report| report.to_string().contains(reason)));
        assert_eq!(progress(&cluster, 0), Some((0, 4)));
    };
    held_because("does not exist");
    assert_eq!(consumer.take(1), [(3, 1)], "other records are still delivered");
    run(&cluster, "topic create dlq.t --partitions 1 --config cleanup.policy=compact --config max.message.bytes=2000");
    held_because("does not accept dead letters");
    run(&cluster, &format!("config set topic dlq.t {ACCEPTS_DEAD_LETTERS}"));
    held_because("cleanup.policy=delete");
    run(&cluster, "config set topic dlq.t durability=os cleanup.policy=delete --yes");
    held_because("durability=fsync");

    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = call(cluster.nodes[0].kafka, 2, &DeleteRecordsRequest { topics, timeout_ms: 60_000 });
    assert_eq!(deleted.topics[0].partitions[0].error_code, 0);
    run(&cluster, "config set topic dlq.t durability=fsync");
    let letters = read_dead_letters(&cluster, 0, 3);
    assert!(header(&letters[0], "rookery.dlq.not.copied").contains("deleted"));
    assert!(header(&letters[1], "rookery.dlq.not.copied").contains("too large"));
    assert_eq!(letters[2].value, consumer.records[2].value);
    wait_for_start_offset(&cluster, 3);
}
