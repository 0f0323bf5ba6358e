//! Transactional Produce, and what Fetch, ListOffsets and DescribeProducers report of it.

use super::*;
use wire::produce::{PartitionProduceData, TopicProduceData};

fn request(transactional_id: Option<&str>, batches: Vec<Bytes>) -> ProduceRequest {
    let data = |batch| PartitionProduceData { index: 0, records: Some(Records::from(batch)) };
    let partition_data = batches.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { name: "t".into(), topic_id: TOPIC.0, partition_data }];
    ProduceRequest { transactional_id: transactional_id.map(Into::into), acks: -1, timeout_ms: 60_000, topic_data }
}

async fn produce(f: &Fixture, version: i16, transactional_id: Option<&str>, batches: Vec<Bytes>) -> ErrorCode {
    let response = f.request(version, &request(transactional_id, batches)).await.unwrap();
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
}

/// A broker, and the producer id of the transactional id `x` in epoch 0.
async fn with_producer() -> (Fixture, i64) {
    let f = Fixture::with_transactions().await;
    let init = InitProducerIdRequest {
        transactional_id: Some("x".into()),
        transaction_timeout_ms: 900_000,
        ..Default::default()
    };
    let producer_id = f.request(5, &init).await.unwrap().producer_id;
    (f, producer_id)
}

fn log_end(f: &Fixture) -> i64 {
    f.handlers.replicas.partition(P).unwrap().log().offsets().log_end
}

#[tokio::test]
async fn a_transactional_batch_is_refused_until_the_upgrade_is_finalized() {
    let f = Fixture::unfinalized();
    let mut response = f.request(9, &request(Some("x"), vec![transactional_batch(1, 0, 0)])).await.unwrap();
    let refusal = response.responses[0].partition_responses.remove(0);
    assert_eq!((refusal.error_code, log_end(&f)), (ErrorCode::InvalidTxnState.code(), 0));
    assert!(refusal.error_message.unwrap().contains("finalize-upgrade"));
}

#[tokio::test]
async fn an_unverifiable_batch_gets_kafkas_error_and_is_not_stored() {
    let (f, id) = with_producer().await;
    let of = |producer_id, epoch| transactional_batch(producer_id, epoch, 0);
    for (version, transactional_id, batches, expected) in [
        (10, Some("x"), vec![of(id, 0)], ErrorCode::InvalidTxnState),
        (11, Some("x"), vec![of(id, 0)], ErrorCode::TransactionAbortable),
        (12, None, vec![of(id, 0)], ErrorCode::TransactionalIdAuthorizationFailed),
        (12, Some("unknown"), vec![of(id, 0)], ErrorCode::InvalidProducerIdMapping),
        (12, Some("x"), vec![of(id, 0), of(id + 1, 0)], ErrorCode::InvalidProducerIdMapping),
        (12, Some("x"), vec![of(id, 1)], ErrorCode::InvalidProducerEpoch),
        (12, Some("x"), vec![of(-1, 0)], ErrorCode::InvalidRecord),
    ] {
        assert_eq!(produce(&f, version, transactional_id, batches).await, expected);
    }
    assert_eq!(log_end(&f), 0);
}

#[tokio::test]
async fn a_verified_batch_is_appended_before_the_connection_reads_the_next_request() {
    let (f, id) = with_producer().await;
    for sequence in 0..3 {
        let request = request(Some("x"), vec![transactional_batch(id, 0, sequence)]);
        let frame = request_frame(&request, 13, 5, None).unwrap().into_bytes().slice(4..);
        let held = f.budget.take(frame.len()).await;
        let _unawaited = f.handlers.handle(&f.connection, frame, held).await;
        assert_eq!(log_end(&f), i64::from(sequence) + 1);
    }
}

#[tokio::test]
async fn an_open_transaction_is_described_and_bounds_only_read_committed() {
    let (f, id) = with_producer().await;
    assert_eq!(produce(&f, 12, Some("x"), vec![transactional_batch(id, 0, 0)]).await, ErrorCode::None);
    let abort =
        wire::EndTxnRequest { transactional_id: "x".into(), producer_id: id, producer_epoch: 0, committed: false };
    assert_eq!(f.request(5, &abort).await.unwrap().producer_epoch, 1);
    assert_eq!(produce(&f, 12, Some("x"), vec![transactional_batch(id, 1, 0)]).await, ErrorCode::None);
    let mut plain = RecordBatchBuilder::new().producer(id, 1, 1);
    plain.push(1000, None, None, &[]);
    assert_eq!(produce(&f, 12, None, vec![plain.build().unwrap().into_bytes()]).await, ErrorCode::InvalidTxnState);

    let topics = vec![wire::describe_producers::TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
    let described = f.request(0, &DescribeProducersRequest { topics }).await.unwrap();
    let state = &described.topics[0].partitions[0].active_producers[0];
    assert_eq!((state.producer_epoch, state.coordinator_epoch, state.current_txn_start_offset), (1, 0, 2));

    let aborted = wire::fetch::AbortedTransaction { producer_id: id, first_offset: 0 };
    for (isolation_level, end, aborted) in [(0, 3, None), (1, 2, Some(vec![aborted]))] {
        let partitions = vec![wire::list_offsets::ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![wire::list_offsets::ListOffsetsTopic { name: "t".into(), partitions }];
        let list = ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
        assert_eq!(f.request(7, &list).await.unwrap().topics[0].partitions[0].offset, end);

        let partitions = vec![wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![wire::fetch::FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
        let mut response =
            f.request(11, &FetchRequest { isolation_level, topics, ..Default::default() }).await.unwrap();
        let fetched = response.responses[0].partitions.remove(0);
        assert_eq!((fetched.high_watermark, fetched.last_stable_offset, fetched.aborted_transactions), (3, 2, aborted));
        let batches = rookery_protocol::batch::RecordBatches::new(fetched.records.unwrap().into_bytes());
        assert_eq!(batches.last().unwrap().unwrap().next_offset(), end);
    }
}

#[tokio::test]
async fn without_a_coordinator_a_batch_and_those_behind_it_are_refused_until_it_is_retried() {
    let (f, id) = with_producer().await;
    let send =
        async |version, sequence| produce(&f, version, Some("x"), vec![transactional_batch(id, 0, sequence)]).await;
    // Move the transaction coordinator to a broker that cannot be reached.
    let mut moved = Log(f.metadata.image());
    let topic_id = moved.0.topics.id_of("__transaction_state").unwrap();
    moved.entry(&[MetadataRecord::RemoveTopic { topic_id }]);
    moved.entry(&topic("__transaction_state", TopicId(Uuid::from_u128(22)), OTHER));
    let reachable = f.metadata.0.send_replace(moved.0);
    tokio::time::pause();
    for version in [10, 12] {
        assert_eq!(send(version, 0).await, ErrorCode::NotEnoughReplicas);
    }
    tokio::time::resume();

    f.metadata.0.send_replace(reachable);
    assert_eq!((send(12, 1).await, log_end(&f)), (ErrorCode::NotEnoughReplicas, 0));
    assert_eq!([send(12, 0).await, send(12, 1).await], [ErrorCode::None; 2]);
    assert_eq!(log_end(&f), 2);
}
