//! A promotion strands no producer on a source without `read.only`.
//!
//! A promotion moves writes to a mirror's copy. It first fences the source, which stops writes
//! there. Kafka lacks the topic config `read.only`, with which Rookery does that.

use super::proxy::kafka_like_pair;
use super::*;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};

/// Writes a record whose timestamp is an hour old.
fn produce_backdated(cluster: &Cluster, topic: &str) {
    let mut batch = RecordBatchBuilder::new();
    batch.push(rookery_client::now_ms() - 3_600_000, None, Some(b"backdated"), &[]);
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    send(cluster, 9, &request, |r| r.responses[0].partition_responses[0].error_code);
}

#[test]
fn a_recent_write_holds_a_promotion_without_a_fence_until_the_operator_accepts_it() {
    let (source, target, proxy) = kafka_like_pair(&[]);
    create_topic(&source, "orders");
    for topic in ["idle", "backdated"] {
        run(&source, &format!("topic create {topic} --partitions 1"));
        produce_backdated(&source, topic);
    }
    run(&target, &format!("mirror create old --source {proxy}"));
    run(&target, "mirror status old --wait");
    await_text(&target, "mirror promote old backdated --dry-run", "0 obstacles");
    produce_backdated(&source, "backdated");
    for topic in ["orders", "backdated"] {
        let listed = exits(1, &target, &format!("mirror promote old {topic} --dry-run"));
        assert_contains(&listed, &["10 minutes without a write", "no authorizer", "--no-fence"]);
    }
    assert_contains(&exits(1, &target, "mirror promote old idle --fence"), &["idle: cannot be fenced"]);
    run(&target, "mirror promote old idle");

    run(&target, "mirror promote old --no-wait");
    await_obstacle(&target, "orders", "10 minutes without a write");
    source.produce("orders", 3..6);
    run(&target, "mirror promote old --no-fence");
    assert_same_batches(&source, &target, "orders");
}

#[test]
fn a_promotion_denies_writes_to_the_topics_that_have_an_acl() {
    let (source, target, proxy) =
        kafka_like_pair(&["--set=authorizer.class.name=standard", "--set=allow.everyone.if.no.acl.found=true"]);
    create_topic(&source, "orders");
    create_topic(&source, "open");
    run(&source, "acl allow ANONYMOUS all --topic orders");
    run(&target, &format!("mirror create old --source {proxy} --acls=false"));
    run(&target, "mirror status old --wait");
    run(&target, "mirror promote old orders");
    assert_eq!(source.produce_once(0, "orders", 0), "TOPIC_AUTHORIZATION_FAILED");

    run(&target, "mirror promote old open --no-wait");
    await_obstacle(&target, "open", "the topic has no ACL there");
    assert_eq!(source.produce_once(0, "open", 0), "NONE");
}
