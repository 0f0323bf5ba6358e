//! ShareFetch and ShareAcknowledge through their wire formats, and the router on one broker.
//!
//! The *router* makes the calls between nodes for share groups. A *receive* is a fetch over HTTP,
//! without a share session.

use super::*;
use futures_util::future::{join_all, poll_immediate};
use rookery_client::envelope::EnvelopeSender;
use rookery_coordinator::group::share::{FencingToken, SharePartitionKey};
use rookery_peer::kind;
use rookery_peer::message::{decode, encode};
use rookery_peer::{PeerError, PeerService};
use rookery_raft::ids::TopicIdPartition;
use rookery_share::dead_letter::{DeadLetter, DeadLetters};
use rookery_share::manager::{ShareManager, ShareManagerParts};
use rookery_share::rpc::{Disposition, Receive, RpcError, ShareRouter};
use wire::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
use wire::share_fetch::{FetchPartition, FetchTopic};
use wire::{ShareAcknowledgeRequest, ShareFetchRequest};

const PARTITION: TopicIdPartition = TopicIdPartition { topic_id: TOPIC, partition: 0 };
/// A topic that the other broker leads.
const LED_ELSEWHERE: TopicId = TopicId(Uuid::from_u128(21));
/// A topic whose follower is in the ISR, but never fetches.
const UNREPLICATED: TopicId = TopicId(Uuid::from_u128(22));
const PEER: PeerIdentity = PeerIdentity {
    cluster_id: None,
    node_id: OTHER,
    directory_id: DirectoryId::NONE,
    incarnation: IncarnationId::NONE,
    broker_epoch: BrokerEpoch(2),
};

/// A broker on which the group `g` has started at the beginning of the empty topic `t`.
async fn start_sharing() -> (Fixture, Arc<ShareRouter>) {
    let mut records = vec![registration(OTHER, 2)];
    records.extend(topic("away", LED_ELSEWHERE, OTHER));
    records.extend(topic("dlq.t", UNREPLICATED, ME));
    let mut f = Fixture::start_with(records);
    let Handlers { broker, replicas, groups, .. } = f.handlers.clone();
    let identity = LocalIdentity::new(PeerIdentity { node_id: ME, ..PEER });
    let pool =
        PeerPool::new(identity, AddressBook::new(), PeerConfig::default(), PeerEvents::new(), Arc::new(|| 0.5), None);
    let clock = Arc::new(TestClock::default());
    let router = ShareRouter::new(ME, f.metadata.clone(), &pool, clock.clone(), 1 << 20);
    let manager = ShareManager::new(ShareManagerParts {
        replicas: replicas.clone(),
        backend: router.clone(),
        configs: Default::default(),
        clock,
        budget: StateBudget::unlimited(StateKind::SharePartitions),
        stop: CancellationToken::new(),
    });
    router.open(&manager, broker, groups, replicas, EnvelopeSender::new(ME, Arc::default(), &pool), None);
    f.handlers = f.handlers.clone().with_share_groups(manager, router.clone());
    transaction_tests::until(async || router.receive(receive(&[TOPIC], Duration::ZERO)).await.is_ok()).await;
    (f, router)
}

fn client() -> rookery_client::envelope::Origin {
    rookery_client::envelope::Origin {
        principal: rookery_base::principal::Principal::anonymous(),
        address: [127, 0, 0, 1].into(),
        listener: "HTTP".into(),
    }
}

fn receive(topics: &[TopicId], wait: Duration) -> Receive {
    let topics = topics.to_vec();
    Receive {
        client: client(),
        group: "g".into(),
        topics,
        consumer: "c".into(),
        max_records: 1,
        max_bytes: 1000,
        batch_bytes_max: 0,
        wait,
        lock: None,
    }
}

fn produce_records(f: &Fixture, count: usize) {
    let partition = f.handlers.replicas.partition(PARTITION).unwrap();
    partition.append_as_leader(batch(&vec![1; count]), acks_of_leader(LeaderEpoch::NONE)).unwrap();
}

fn share_fetch(topic: TopicId, partition_index: i32) -> ShareFetchRequest {
    let partitions = vec![FetchPartition { partition_index, ..Default::default() }];
    ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        max_wait_ms: 50_000,
        max_records: 10,
        topics: vec![FetchTopic { topic_id: topic.0, partitions }],
        ..Default::default()
    }
}

fn accept(topic: TopicId, partition_index: i32, offset: i64) -> ShareAcknowledgeRequest {
    let batch = AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types: vec![1] };
    let partitions = vec![AcknowledgePartition { partition_index, acknowledgement_batches: vec![batch] }];
    ShareAcknowledgeRequest {
        group_id: Some("g".into()),
        member_id: Some("m".into()),
        share_session_epoch: 1,
        topics: vec![AcknowledgeTopic { topic_id: topic.0, partitions }],
        ..Default::default()
    }
}

/// Returns the API versions that it sent.
pub(super) async fn every_version() -> Vec<(i16, i16)> {
    let (f, _) = start_sharing().await;
    for (version, offset) in [(1, 0), (2, 1)] {
        produce_records(&f, 1);
        let fetched = f.request_after_empty(version, &share_fetch(TOPIC, 0)).await;
        let acquired = &fetched.responses[0].partitions[0].acquired_records[0];
        assert_eq!((fetched.acquisition_lock_timeout_ms, acquired.first_offset), (30_000, offset));
        assert_eq!(
            f.request_after_empty(version, &accept(TOPIC, 0, offset)).await.responses[0].partitions[0].error_code,
            OK
        );
    }
    f.covered.lock().iter().copied().collect()
}

#[tokio::test]
async fn requests_before_finalization_name_the_command() {
    let f = Fixture::unfinalized();
    let fetch = f.request_after_empty(2, &share_fetch(TOPIC, 0)).await;
    let acknowledge = f.request_after_empty(2, &accept(TOPIC, 0, 0)).await;
    assert_eq!([fetch.error_code, acknowledge.error_code], [ErrorCode::UnsupportedVersion.code(); 2]);
    assert!(fetch.error_message.unwrap().contains("rookery cluster finalize-upgrade"));
}

#[tokio::test]
async fn a_malformed_fetch_opens_no_session() {
    let (f, _) = start_sharing().await;
    let defects: [fn(&mut ShareFetchRequest); 6] = [
        |request| request.group_id = None,
        |request| request.member_id = Some("".into()),
        |request| request.member_id = Some("m".repeat(37).into()),
        |request| request.share_acquire_mode = 2,
        |request| request.is_renew_ack = true,
        |request| request.topics[0].partitions[0].acknowledgement_batches.push(Default::default()),
    ];
    for defect in defects {
        let mut request = share_fetch(TOPIC, 0);
        defect(&mut request);
        assert_eq!(
            f.request_after_empty(2, &request).await.error_code,
            ErrorCode::InvalidRequest.code(),
            "{request:?}"
        );
    }
    assert_eq!(f.request_after_empty(2, &accept(TOPIC, 0, 0)).await.error_code, ErrorCode::ShareSessionNotFound.code());
}

#[tokio::test]
async fn a_partition_error_never_names_a_leader() {
    let (f, _) = start_sharing().await;
    let mut log = Log(f.metadata.image());
    log.entry(&[MetadataRecord::UnfenceBroker { id: OTHER, epoch: BrokerEpoch(2) }]);
    f.metadata.0.send_replace(log.0);
    for (topic, index, error) in [
        (TopicId::default(), 0, ErrorCode::UnknownTopicId),
        (TOPIC, 9, ErrorCode::UnknownTopicOrPartition),
        (LED_ELSEWHERE, 0, ErrorCode::NotLeaderOrFollower),
    ] {
        let expected = (error.code(), -1, 0);
        let response = f.request_after_empty(2, &share_fetch(topic, index)).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.current_leader.leader_id, response.node_endpoints.len()), expected);
        let response = f.request_after_empty(2, &accept(topic, index, 0)).await;
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.current_leader.leader_id, response.node_endpoints.len()), expected);
    }
}

#[tokio::test]
async fn waiting_receivers_each_get_one_record_although_another_leader_is_down() {
    let (f, router) = start_sharing().await;
    assert!(
        router.receive(receive(&[LED_ELSEWHERE], Duration::ZERO)).await.is_err(),
        "an outage is not an empty queue"
    );
    let mut receivers = Box::pin(join_all((0..8).map(|_| router.receive(receive(&[TOPIC, LED_ELSEWHERE], LONG)))));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut receivers).await.is_err());
    produce_records(&f, 8);
    let received: Vec<_> = receivers.await.into_iter().flat_map(Result::unwrap).collect();
    let deliveries: BTreeSet<_> = received.iter().map(|one| (one.record.offset, one.delivery_count)).collect();
    assert_eq!(deliveries, (0..8).map(|offset| (offset, 1)).collect());

    let mut receipts = [0, 1, 0, 1].map(|index| received[index].receipt);
    receipts[1].partition.topic_id = LED_ELSEWHERE;
    let results =
        router.acknowledge(&client(), "g", receipts.map(|receipt| (receipt, Disposition::Accept)).into()).await;
    let errors: Vec<_> = results.into_iter().map(|result| result.err().map(|error| error.code)).collect();
    assert_eq!(errors, [None, Some(ErrorCode::LeaderNotAvailable), Some(ErrorCode::InvalidRecordState), None]);
}

#[tokio::test]
async fn malformed_and_excess_calls_of_peers_are_refused_while_state_calls_are_served() {
    let (_fixture, router) = start_sharing().await;
    let call = |kind, body: Bytes| PeerService::call(&*router, PEER, kind, body);
    for kind in kind::SHARE_GROUPS {
        assert!(call(kind, Bytes::from_static(b"\xc1")).await.is_err(), "{kind}");
    }
    assert!(matches!(call(kind::ACQUIRE, vec![0; 5 << 20].into()).await, Err(PeerError::TooLarge { .. })));

    let long_poll = encode(&("g", vec![PARTITION], LONG)).remove(0);
    let mut polls: Vec<_> = (0..100).map(|_| call(kind::AWAIT_RECORDS, long_poll.clone())).collect();
    let results = join_all(polls.iter_mut().map(poll_immediate)).await;
    assert_eq!((&results[0], &results[99]), (&None, &Some(Err(PeerError::Overloaded))));

    let key = SharePartitionKey { group_id: "g".into(), partition: PARTITION };
    let response = call(kind::CHECK_STATE, encode(&(key, FencingToken(12345))).remove(0)).await.unwrap();
    assert_eq!(decode::<Result<(), RpcError>>(&response[0]).unwrap().unwrap_err().code, ErrorCode::FencedStateEpoch);
}

#[tokio::test]
async fn a_dead_letter_that_only_its_leader_has_does_not_count_as_written() {
    let (f, router) = start_sharing().await;
    f.set_config(ConfigResource::topic("dlq.t"), "errors.deadletterqueue.group.enable", Some("true"));
    let records = vec![DeadLetter { offset: 0, delivery_count: 1, cause: "rejected".into() }];
    let letters =
        DeadLetters { group: "g".into(), source: PARTITION, topic: "dlq.t".into(), copy_record: false, records };
    let writing = tokio::spawn(async move { router.write_dead_letters(letters).await });
    let log = f.handlers.replicas.partition(TopicIdPartition { topic_id: UNREPLICATED, partition: 0 }).unwrap().log();
    transaction_tests::until(async || log.offsets().log_end > 0).await;
    log.when_synced(1).await.unwrap().unwrap();
    tokio::time::pause();
    assert_eq!(writing.await.unwrap().unwrap_err().code, ErrorCode::RequestTimedOut);
}

#[tokio::test]
async fn a_leader_with_old_metadata_does_not_make_a_topic_look_deleted() {
    let (f, router) = start_sharing().await;
    let new = TopicId(Uuid::from_u128(23));
    let mut log = Log(f.metadata.image());
    log.entry(&alone("new", new));
    f.metadata.0.send_replace(log.0);
    let request = Receive {
        client: client(),
        group: "g".into(),
        topics: vec![new],
        consumer: "c".into(),
        max_records: 1,
        max_bytes: 1,
        batch_bytes_max: 0,
        wait: Duration::ZERO,
        lock: None,
    };
    assert_eq!(router.receive(request).await.unwrap_err().code, ErrorCode::NotLeaderOrFollower);
}
