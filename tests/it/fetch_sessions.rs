//! Fetch requests of consumers that outlive their topics or their metadata.

use crate::harness::{Cluster, call, metadata};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};

const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;

/// A node whose topic has offsets 0 to 2 in leader epoch 0, and a request for that topic.
fn topic_with_records() -> (Cluster, FetchRequest) {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "orders", "--partitions", "1"], "");
    cluster.produce("orders", 0..3);
    let topics = metadata(cluster.nodes[0].kafka).topics;
    let topic_id = topics.iter().find(|topic| topic.name.as_deref() == Some("orders")).unwrap().topic_id;
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".into(), topic_id, partitions }];
    (cluster, FetchRequest { max_bytes: 1 << 20, session_epoch: 0, topics, ..Default::default() })
}

#[test]
fn a_session_refuses_a_switch_between_topic_names_and_ids() {
    let (cluster, full) = topic_with_records();
    let port = cluster.nodes[0].kafka;
    for (opened_with, other) in [(BY_NAME, BY_ID), (BY_ID, BY_NAME)] {
        let session_id = call(port, opened_with, &full).session_id;
        assert_ne!(session_id, 0);
        let next = FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..full.clone() };
        let refused = call(port, other, &next);
        assert_eq!((refused.error_code, refused.responses.len()), (ErrorCode::FetchSessionTopicIdError.code(), 0));
        assert_eq!(call(port, opened_with, &next).error_code, 0, "the refusal leaves the session as it was");
        let reopened = call(port, other, &FetchRequest { session_id, ..full.clone() });
        assert_eq!((reopened.error_code, reopened.responses[0].partitions[0].high_watermark), (0, 3));
    }
}

#[test]
fn a_position_in_a_leader_epoch_that_the_topic_has_not_reached_is_out_of_range() {
    let (cluster, mut request) = topic_with_records();
    let mut error_after = |last_fetched_epoch| {
        let partition = &mut request.topics[0].partitions[0];
        partition.fetch_offset = 2;
        partition.last_fetched_epoch = last_fetched_epoch;
        call(cluster.nodes[0].kafka, BY_NAME, &request).responses[0].partitions[0].error_code
    };
    assert_eq!(error_after(0), 0);
    assert_eq!(error_after(5), ErrorCode::OffsetOutOfRange.code());
}

#[test]
fn a_position_in_a_deleted_topic_diverges_at_the_start_of_its_successor() {
    let (cluster, mut request) = topic_with_records();
    cluster.rookery(&["topic", "delete", "orders", "--yes"], "");
    cluster.rookery(&["topic", "create", "orders", "--partitions", "1"], "");
    cluster.produce("orders", 0..10);
    let partition = &mut request.topics[0].partitions[0];
    partition.fetch_offset = 3;
    partition.last_fetched_epoch = 0;
    let fetched = &call(cluster.nodes[0].kafka, BY_NAME, &request).responses[0].partitions[0];
    assert_eq!((fetched.error_code, fetched.diverging_epoch.end_offset), (0, 0));
}
