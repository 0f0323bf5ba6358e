//! Values and error codes that depend on the request's version, or that clients must not receive.

use super::transaction_tests::until;
use super::*;
use rookery_raft::controller::DiskSpace;
use wire::add_partitions_to_txn::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use wire::metadata::{MetadataRequestTopic, MetadataResponsePartition};

async fn partition_metadata(f: &Fixture, version: i16, topic: &str) -> MetadataResponsePartition {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..Default::default() }]);
    let mut response = f.request(version, &MetadataRequest { topics, ..Default::default() }).await.unwrap();
    response.topics.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn metadata_0_omits_a_fenced_replica_and_reports_that() {
    let mut records = vec![registration(OTHER, 2)];
    records.extend(topic("pair", TopicId(Uuid::from_u128(9)), ME));
    let f = Fixture::start_with(records);
    for (version, error, replicas) in [(0, ErrorCode::ReplicaNotAvailable, vec![1]), (1, ErrorCode::None, vec![1, 2])] {
        let partition = partition_metadata(&f, version, "pair").await;
        assert_eq!((partition.error_code, partition.leader_id), (error.code(), ME.0));
        assert_eq!(partition.replica_nodes, replicas);
        assert_eq!(partition.isr_nodes, replicas);
    }
}

#[tokio::test]
async fn metadata_reports_a_missing_listener_from_version_6() {
    let mut f = Fixture::start();
    f.connection = Arc::new(ConnectionInfo {
        id: 2,
        peer: f.connection.peer,
        listener: "OTHER".into(),
        meter: Default::default(),
    });
    assert_eq!(partition_metadata(&f, 5, "t").await.error_code, ErrorCode::LeaderNotAvailable.code());
    assert_eq!(partition_metadata(&f, 6, "t").await.error_code, ErrorCode::ListenerNotFound.code());
}

#[tokio::test]
async fn produce_reports_a_storage_error_from_version_4() {
    let f = Fixture::start();
    f.handlers.replicas.set_disk_space(DiskSpace::Low);
    let partition_data = vec![wire::produce::PartitionProduceData { index: 0, records: Some(batch(&[1000]).into()) }];
    let topic_data = vec![wire::produce::TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    for (version, error) in [(3, ErrorCode::NotLeaderOrFollower), (4, ErrorCode::KafkaStorageError)] {
        let response = f.request(version, &request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, error.code());
    }
}

#[tokio::test]
async fn a_failed_verification_is_abortable_from_version_5() {
    let f = Fixture::with_transactions().await;
    let init = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 1000,
        ..Default::default()
    };
    let producer = f.request(4, &init).await.unwrap();
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: "x".into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        verify_only: true,
        topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
    };
    let request = wire::AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
    for (version, error) in [(4, ErrorCode::InvalidTxnState), (5, ErrorCode::TransactionAbortable)] {
        let result = f.request(version, &request).await.unwrap().results_by_transaction.remove(0);
        assert_eq!(result.topic_results[0].results_by_partition[0].partition_error_code, error.code());
    }
}

#[tokio::test]
async fn a_producer_retries_if_the_controller_refuses_its_broker_new_ids() {
    let f = Fixture::start();
    f.metadata.0.send_replace(Log::new().0);
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    assert_eq!(f.request(4, &request).await.unwrap().error_code, ErrorCode::CoordinatorLoadInProgress.code());
}

#[tokio::test]
async fn an_interrupted_join_gets_an_error_that_librdkafka_does_not_report() {
    let f = Fixture::start();
    let mut join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![wire::join_group::JoinGroupRequestProtocol { name: "range".into(), metadata: Bytes::new() }],
        ..Default::default()
    };
    until(async || f.request(3, &join).await.unwrap().error_code == OK).await;
    join.member_id = f.request(4, &join).await.unwrap().member_id;
    // Both wait for the first member, and one replaces the other.
    let replaced = tokio::select! {
        response = f.request(4, &join) => response,
        response = f.request(4, &join) => response,
    };
    assert_eq!(replaced.unwrap().error_code, ErrorCode::NotCoordinator.code());
}
