//! TxnOffsetCommit on one broker, with its transaction coordinator and its log.

use super::*;
use rookery_coordinator::transaction::{Marker, TransactionVersion};
use wire::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};

const UNSTABLE: Result<i64, i16> = Err(ErrorCode::UnstableOffsetCommit.code());

fn request(producer: Producer, committed_offset: i64) -> wire::TxnOffsetCommitRequest {
    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    wire::TxnOffsetCommitRequest {
        transactional_id: ID.into(),
        group_id: "g".into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitRequestTopic { name: "t".into(), topic_id: TOPIC.0, partitions }],
        ..Default::default()
    }
}

async fn send(f: &Fixture, version: i16, request: &wire::TxnOffsetCommitRequest) -> ErrorCode {
    ErrorCode::from_code(f.request_after_empty(version, request).await.topics[0].partitions[0].error_code).unwrap()
}

async fn stable_offset(f: &Fixture) -> Result<i64, i16> {
    let topics =
        Some(vec![wire::offset_fetch::OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] }]);
    let request = wire::OffsetFetchRequest { group_id: "g".into(), topics, require_stable: true, ..Default::default() };
    let response = f.request(7, &request).await.unwrap();
    let partition = &response.topics.first().ok_or(response.error_code)?.partitions[0];
    if partition.error_code == OK { Ok(partition.committed_offset) } else { Err(partition.error_code) }
}

/// Commits an offset in every version.
pub(super) async fn every_version(f: &Fixture) {
    until(async || stable_offset(f).await.is_ok()).await;
    for version in 0..=6 {
        let producer = init(f, 5).await;
        let commit = request(producer, version.into());
        if version < 5 {
            let not_added = if version < 4 { ErrorCode::InvalidTxnState } else { ErrorCode::TransactionAbortable };
            assert_eq!(send(f, version, &commit).await, not_added);
            let add = wire::AddOffsetsToTxnRequest {
                transactional_id: ID.into(),
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                group_id: "g".into(),
            };
            assert_eq!(f.request_after_empty(version, &add).await.error_code, OK);
        }
        assert_eq!(send(f, version, &commit).await, ErrorCode::None);
        assert_eq!(stable_offset(f).await, UNSTABLE);
        assert_eq!(f.request_after_empty(version.min(5), &end(producer, true)).await.error_code, OK);
        until(async || stable_offset(f).await == Ok(version.into())).await;
    }
}

#[tokio::test]
async fn an_invalid_offset_commit_leaves_nothing_pending() {
    use ErrorCode as E;
    type Spoil = fn(&mut wire::TxnOffsetCommitRequest);
    let f = Fixture::with_transactions().await;
    until(async || stable_offset(&f).await.is_ok()).await;
    init(&f, 5).await;
    let producer = init(&f, 5).await;
    let cases: [(i16, Spoil, E); 10] = [
        (5, |request| request.producer_epoch -= 1, E::InvalidProducerEpoch),
        (5, |request| request.producer_id += 1, E::InvalidProducerIdMapping),
        (5, |request| request.producer_id = -1, E::InvalidProducerIdMapping),
        (5, |request| request.transactional_id = "unknown".into(), E::InvalidProducerIdMapping),
        (5, |request| request.group_id = "".into(), E::InvalidGroupId),
        (5, |request| request.generation_id_or_member_epoch = 1, E::IllegalGeneration),
        (6, |request| request.generation_id_or_member_epoch = 1, E::GroupIdNotFound),
        (5, |request| request.topics[0].name = "unknown".into(), E::UnknownTopicOrPartition),
        (6, |request| request.topics[0].topic_id = Uuid::from_u128(999), E::UnknownTopicId),
        (6, |request| request.topics[0].partitions[0].partition_index = -1, E::UnknownTopicOrPartition),
    ];
    for (version, spoil, error) in cases {
        let mut commit = request(producer, 1);
        spoil(&mut commit);
        assert_eq!((send(&f, version, &commit).await, stable_offset(&f).await), (error, Ok(-1)), "{commit:?}");
    }
}

#[tokio::test]
async fn fencing_and_an_operators_abort_drop_pending_offsets() {
    let f = Fixture::with_transactions().await;
    until(async || stable_offset(&f).await.is_ok()).await;
    let zombie = init(&f, 5).await;
    assert_eq!(send(&f, 5, &request(zombie, 1)).await, ErrorCode::None);
    let producer = init(&f, 5).await;
    assert_eq!(send(&f, 5, &request(zombie, 1)).await, ErrorCode::InvalidProducerEpoch);
    assert_eq!(stable_offset(&f).await, Ok(-1));

    assert_eq!(send(&f, 5, &request(producer, 2)).await, ErrorCode::None);
    assert_eq!(write_marker(&f, 1, zombie, "__consumer_offsets", false).await, ErrorCode::InvalidProducerEpoch.code());
    assert_eq!(stable_offset(&f).await, UNSTABLE);
    assert_eq!(write_marker(&f, 1, producer, "__consumer_offsets", false).await, OK);
    assert_eq!(stable_offset(&f).await, Ok(-1));
}

#[tokio::test]
async fn offsets_are_refused_before_transactions_are_finalized() {
    let commit = request(Producer { id: 1, epoch: 0 }, 1);
    let f = Fixture::unfinalized();
    assert_eq!(send(&f, 3, &commit).await, ErrorCode::TransactionalIdAuthorizationFailed);
}

#[tokio::test]
async fn offsets_whose_marker_was_lost_do_not_commit_with_a_later_transaction() {
    let f = Fixture::with_transactions().await;
    until(async || stable_offset(&f).await.is_ok()).await;
    let producer = init(&f, 5).await;
    assert_eq!(send(&f, 5, &request(producer, 7)).await, ErrorCode::None);
    elect_uncleanly(&f, OTHER_TOPIC);
    // The commit marker of the transaction after the one that wrote the offset.
    let later = Producer { epoch: producer.epoch + 2, ..producer };
    let marker = Marker { producer: later, commit: true, coordinator_epoch: 0, version: TransactionVersion::V2 };
    let markers = &f.handlers.transactions.as_ref().unwrap().markers;
    let partition = rookery_raft::ids::TopicIdPartition { topic_id: OTHER_TOPIC, partition: 0 };
    until(async || markers.write(partition, LeaderEpoch(1), marker).await == ErrorCode::None).await;
    until(async || stable_offset(&f).await.is_ok()).await;
    assert_eq!(stable_offset(&f).await, Ok(-1));
}
