//! A version 1 EndTxn that arrives after its coordinator has moved away and back (KAFKA-17754).

use crate::harness::{Cluster, Role, call, call_on};
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::{
    AddPartitionsToTxnRequest, ApiVersionsRequest, DescribeTransactionsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, request_frame,
};
use rookery_protocol::topics::TRANSACTION_STATE_TOPIC;
use std::io::{Read, Write};
use std::net::TcpStream;

const ID: &str = "app";

fn is_coordinator(port: u16) -> bool {
    let request = DescribeTransactionsRequest { transactional_ids: vec![ID.into()] };
    call(port, 0, &request).transaction_states[0].error_code == 0
}

#[test]
fn a_returning_coordinator_refuses_a_commit_on_an_abandoned_connection() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    (0..3).for_each(|i| cluster.launch_with(i, &["--set=transaction.state.log.num.partitions=1"]));
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let find = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
    cluster.until("a coordinator exists", || {
        cluster.nodes.iter().all(|node| call(node.kafka, 3, &find).error_code == 0).then_some(())
    });
    // The third column lists the replicas, and the first replica is the preferred leader.
    let replicas = cluster.describe(TRANSACTION_STATE_TOPIC, "0").remove(2);
    let preferred = replicas.split(',').next().unwrap().parse::<usize>().unwrap() - 1;
    let port = cluster.nodes[preferred].kafka;

    let init = InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    let producer = cluster.until("the producer has an id", || Some(call(port, 4, &init)).filter(|r| r.error_code == 0));
    // The delayed commit will arrive on this connection, which its client has abandoned.
    let mut abandoned = TcpStream::connect(("127.0.0.1", port)).unwrap();
    let software = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    assert_eq!(call_on(&mut abandoned, 3, &software).error_code, 0);
    // Like KafkaJS, this client does not name its software, and keeps its connection.
    let mut unnamed = TcpStream::connect(("127.0.0.1", port)).unwrap();
    call_on(&mut unnamed, 2, &ApiVersionsRequest::default());
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
        ..Default::default()
    };
    cluster.until("the transaction is open", || {
        let topics = call(port, 3, &add).results_by_topic_v3_and_below;
        (topics[0].results_by_partition[0].partition_error_code == 0).then_some(())
    });

    cluster.pause(preferred);
    cluster.until("the coordinator moves", || {
        cluster.nodes.iter().find(|node| node.kafka != port && is_coordinator(node.kafka))
    });
    cluster.resume(preferred);

    let end = |committed| EndTxnRequest {
        transactional_id: ID.into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        committed,
    };
    cluster.until("the coordinator returns", || {
        cluster.rookery_fallible(&["topic", "elect", TRANSACTION_STATE_TOPIC, "0"], "");
        cluster.nodes.iter().all(|node| is_coordinator(node.kafka) == (node.kafka == port)).then_some(())
    });
    cluster.until("the broker closes the old connection", || {
        abandoned.write_all(&request_frame(&end(true), 1, 0, None).unwrap().into_bytes()).unwrap();
        // The length, the correlation id, the throttle time and the error code.
        let mut response = Vec::new();
        (&abandoned).take(14).read_to_end(&mut response).unwrap();
        assert!(!response.ends_with(&[0, 0]), "the delayed commit succeeded");
        response.is_empty().then_some(())
    });
    cluster.until("the abort succeeds", || (call_on(&mut unnamed, 1, &end(false)).error_code == 0).then_some(()));
}
