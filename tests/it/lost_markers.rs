//! Tests a restore from a backup that has the records of an aborted transaction, but not its abort
//! marker. Under transaction protocol 1 the producer's next transaction has the same epoch, so its
//! commit marker would commit those records too.

use crate::backup::{back_up, restore_args, succeed};
use crate::harness::{Cluster, Role, call, metadata};
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    AddPartitionsToTxnRequest, CreateTopicsRequest, DescribeTransactionsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProduceRequest,
};

const ID: &str = "app";

#[test]
fn a_version_1_commit_after_a_restore_does_not_commit_aborted_records() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    let settings = [
        "--set=transaction.state.log.num.partitions=1",
        "--set=transaction.state.log.replication.factor=1",
        "--set=transaction.state.log.min.isr=1",
    ];
    cluster.launch_with(0, &settings);
    cluster.wait_ready(0);
    let [coordinator, leader] = [0, 1].map(|node| cluster.nodes[node].kafka);
    let find = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
    cluster.until("a coordinator exists", || (call(coordinator, 3, &find).error_code == 0).then_some(()));
    cluster.launch_with(1, &settings);
    cluster.wait_ready(1);
    let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![2] }];
    let topic = CreatableTopic {
        name: "t".into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments,
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    let leader_epoch = || {
        let topic = metadata(coordinator).topics.into_iter().find(|topic| topic.name.as_deref() == Some("t"))?;
        topic.partitions.first().filter(|partition| partition.leader_id == 2).map(|partition| partition.leader_epoch)
    };
    cluster.until("node 2 leads the topic", || {
        call(coordinator, 5, &create);
        leader_epoch()
    });

    let init = InitProducerIdRequest {
        transactional_id: Some(ID.into()),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    let producer = cluster.until("the id exists", || Some(call(coordinator, 4, &init)).filter(|r| r.error_code == 0));
    let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: "t".into(), partitions: vec![0] }],
        ..Default::default()
    };
    let write = |sequence| {
        cluster.until("the transaction is open", || {
            let topics = call(coordinator, 3, &add).results_by_topic_v3_and_below;
            (topics[0].results_by_partition[0].partition_error_code == 0).then_some(())
        });
        let mut batch = RecordBatchBuilder::new().producer(producer_id, producer_epoch, sequence).transactional(true);
        batch.push(clock::unix_ms(), None, Some(b"record"), &[]);
        let records = Some(Records::from(batch.build().unwrap().into_bytes()));
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { transactional_id: Some(ID.into()), acks: -1, timeout_ms: 30_000, topic_data };
        cluster.until("the record is written", || {
            (call(leader, 9, &request).responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    };
    let end = |cluster: &Cluster, committed| {
        let request = EndTxnRequest { transactional_id: ID.into(), producer_id, producer_epoch, committed };
        cluster.until("the transaction ends", || {
            let error = ErrorCode::from_code(call(coordinator, 3, &request).error_code);
            error.filter(|error| *error == ErrorCode::None || !error.is_retriable())
        })
    };
    write(0);
    let backup = back_up(&cluster, 1, "backup");
    assert_eq!(end(&cluster, false), ErrorCode::None);
    write(1);

    let old_epoch = cluster.until("the topic has a leader", leader_epoch);
    cluster.kill(1);
    cluster.wipe(1);
    succeed(&restore_args(&backup, &cluster.data_dir(1), &[]));
    cluster.launch_with(1, &settings);
    cluster.wait_ready(1);
    cluster.until("the restored log leads", || leader_epoch().filter(|epoch| *epoch > old_epoch));
    assert_eq!(end(&cluster, true), ErrorCode::ProducerFenced);
    let describe = DescribeTransactionsRequest { transactional_ids: vec![ID.into()] };
    cluster.until("the markers are written", || {
        (call(coordinator, 0, &describe).transaction_states[0].transaction_state == "CompleteAbort").then_some(())
    });
    let read = |level| {
        cluster.rookery(&["consume", "t", "--from-beginning", "--exit-at-end", "--isolation-level", level], "").stdout
    };
    assert_eq!(["read_uncommitted", "read_committed"].map(read), [b"record\n".to_vec(), Vec::new()]);
}
