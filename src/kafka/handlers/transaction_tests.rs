//! The transaction APIs on one broker, through their wire formats.

#[path = "txn_offset_commit_tests.rs"]
mod offsets;

use super::*;
use rookery_coordinator::transaction::Producer;
use rookery_raft::delta::MetadataDelta;
use rookery_raft::mirror::{MirrorRecord, MirroredTopic, TopicState};
use wire::add_partitions_to_txn::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use wire::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};

const ID: &str = "x";

impl Fixture {
    /// A broker whose transaction coordinator is loaded. The topic `away` is unreachable.
    pub(super) async fn with_transactions() -> Self {
        let mut more = alone("__transaction_state", TopicId(Uuid::from_u128(20)));
        more.push(registration(OTHER, 2));
        more.extend(topic("away", TopicId(Uuid::from_u128(21)), OTHER));
        let f = Self::start_with(more);
        until(async || describe(&f).await.error_code == ErrorCode::TransactionalIdNotFound.code()).await;
        f
    }
}

pub(super) async fn until(condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + LONG;
    while !condition().await {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn init_request() -> InitProducerIdRequest {
    InitProducerIdRequest { transactional_id: Some(ID.into()), transaction_timeout_ms: 900_000, ..Default::default() }
}

async fn init(f: &Fixture, version: i16) -> Producer {
    let response = f.request_after_empty(version, &init_request()).await;
    assert_eq!(response.error_code, OK);
    Producer { id: response.producer_id, epoch: response.producer_epoch }
}

/// Adds partition 0 of each topic.
async fn add(f: &Fixture, version: i16, producer: Producer, topics: &[&str]) -> Vec<i16> {
    let topics =
        topics.iter().map(|name| AddPartitionsToTxnTopic { name: (*name).into(), partitions: vec![0] }).collect();
    let results = if version < 4 {
        let request = wire::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: producer.id,
            v3_and_below_producer_epoch: producer.epoch,
            v3_and_below_topics: topics,
            ..Default::default()
        };
        f.request_after_empty(version, &request).await.results_by_topic_v3_and_below
    } else {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: ID.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            verify_only: false,
            topics,
        };
        let request = wire::AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        f.request_after_empty(version, &request).await.results_by_transaction.remove(0).topic_results
    };
    results.iter().map(|topic| topic.results_by_partition[0].partition_error_code).collect()
}

async fn produce(f: &Fixture, version: i16, producer: Producer) -> i16 {
    let mut batch = RecordBatchBuilder::new().producer(producer.id, producer.epoch, 0).transactional(true);
    batch.push(1000, None, Some(b"v"), &[]);
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![wire::produce::PartitionProduceData { index: 0, records }];
    let topic_data = vec![wire::produce::TopicProduceData { name: "t".into(), topic_id: TOPIC.0, partition_data }];
    let request = ProduceRequest { transactional_id: Some(ID.into()), acks: -1, timeout_ms: 5000, topic_data };
    f.request(version, &request).await.unwrap().responses[0].partition_responses[0].error_code
}

fn end(producer: Producer, committed: bool) -> wire::EndTxnRequest {
    wire::EndTxnRequest {
        transactional_id: ID.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed,
    }
}

async fn describe(f: &Fixture) -> wire::describe_transactions::TransactionState {
    let request = wire::DescribeTransactionsRequest { transactional_ids: vec![ID.into()] };
    f.request_after_empty(0, &request).await.transaction_states.remove(0)
}

async fn write_marker(f: &Fixture, version: i16, producer: Producer, topic: &str, commit: bool) -> i16 {
    let marker = WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        transaction_result: commit,
        topics: vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![0] }],
        ..Default::default()
    };
    let response = f.request_after_empty(version, &wire::WriteTxnMarkersRequest { markers: vec![marker] }).await;
    response.markers[0].topics[0].partitions[0].error_code
}

/// The last stable offset of `t`, and the first offsets of its aborted transactions.
async fn stable(f: &Fixture) -> (i64, Vec<i64>) {
    let partitions = vec![wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![wire::fetch::FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let response = f.request(11, &FetchRequest { isolation_level: 1, topics, ..Default::default() }).await.unwrap();
    let partition = &response.responses[0].partitions[0];
    (partition.last_stable_offset, partition.aborted_transactions.iter().flatten().map(|a| a.first_offset).collect())
}

/// Runs a transaction in every version, and returns the API keys and versions that it sent.
pub(super) async fn every_version() -> BTreeSet<(i16, i16)> {
    let f = Fixture::with_transactions().await;
    let find = FindCoordinatorRequest { key_type: 1, key: ID.into(), ..Default::default() };
    assert_eq!(f.request_after_empty(2, &find).await.node_id, ME.0);
    for version in 0..=5 {
        let stale = init(&f, version).await;
        let producer = init(&f, version).await;
        let fenced = if version < 2 { ErrorCode::InvalidProducerEpoch } else { ErrorCode::ProducerFenced }.code();
        assert_eq!(add(&f, version, stale, &["t"]).await, [fenced]);
        assert_eq!(add(&f, version, producer, &["t"]).await, [OK]);
        let offsets = wire::AddOffsetsToTxnRequest {
            transactional_id: ID.into(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            group_id: "g".into(),
        };
        assert_eq!(f.request_after_empty(version.min(4), &offsets).await.error_code, OK);
        let topics: Vec<_> = describe(&f).await.topics.into_iter().map(|topic| topic.topic).collect();
        assert_eq!(topics, ["__consumer_offsets", "t"]);
        let listed = f.request_after_empty(version.min(2), &wire::ListTransactionsRequest::default()).await;
        assert_eq!(listed.transaction_states[0].transaction_state, "Ongoing");
        assert_eq!(f.request_after_empty(version, &end(stale, true)).await.error_code, fenced);
        let ended = f.request_after_empty(version, &end(producer, true)).await;
        assert_eq!((ended.error_code, ended.producer_epoch), (OK, if version < 5 { -1 } else { producer.epoch + 1 }));
        until(async || describe(&f).await.transaction_state == "CompleteCommit").await;
        assert_eq!(
            write_marker(&f, version.clamp(1, 2), stale, "t", false).await,
            ErrorCode::InvalidProducerEpoch.code()
        );
    }
    offsets::every_version(&f).await;
    f.covered.into_inner()
}

#[tokio::test]
async fn version_2_adds_partitions_on_produce_and_fences_the_writes_of_an_ended_transaction() {
    let f = Fixture::with_transactions().await;
    let first = init(&f, 5).await;
    assert_eq!(produce(&f, 11, first).await, ErrorCode::TransactionAbortable.code());
    assert_eq!(produce(&f, 12, first).await, OK);
    assert_eq!(stable(&f).await, (0, vec![]));
    let second = Producer { epoch: f.request_after_empty(5, &end(first, true)).await.producer_epoch, ..first };
    assert_eq!(produce(&f, 12, second).await, OK);
    assert_eq!(stable(&f).await, (2, vec![]));
    init(&f, 5).await;
    assert_eq!(produce(&f, 12, second).await, ErrorCode::InvalidProducerEpoch.code());
    assert_eq!(stable(&f).await, (4, vec![2]));
}

#[tokio::test]
async fn invalid_transaction_requests_change_nothing() {
    use ErrorCode::*;
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    let before = describe(&f).await;
    for (request, error) in [
        (InitProducerIdRequest { transaction_timeout_ms: 900_001, ..init_request() }, InvalidTransactionTimeout),
        (InitProducerIdRequest { transaction_timeout_ms: 0, ..init_request() }, InvalidTransactionTimeout),
        (InitProducerIdRequest { producer_id: producer.id, ..init_request() }, InvalidRequest),
        (InitProducerIdRequest { producer_id: producer.id, producer_epoch: 9, ..init_request() }, ProducerFenced),
        (InitProducerIdRequest { must_abort: true, ..init_request() }, InvalidTxnState),
    ] {
        assert_eq!(f.request_after_empty(5, &request).await.error_code, error.code());
    }
    let errors = [OperationNotAttempted, UnknownTopicOrPartition, TopicAuthorizationFailed].map(ErrorCode::code);
    assert_eq!(add(&f, 3, producer, &["t", "unknown", "__consumer_offsets"]).await, errors);
    assert_eq!(add(&f, 5, producer, &["__transaction_state"]).await, [TopicAuthorizationFailed.code()]);
    assert_eq!(write_marker(&f, 2, producer, "t", true).await, InvalidRequest.code());
    assert_eq!(write_marker(&f, 2, Producer::NONE, "t", false).await, InvalidRequest.code());
    assert_eq!(write_marker(&f, 2, producer, "__transaction_state", false).await, InvalidTopicException.code());
    assert_eq!((describe(&f).await, stable(&f).await), (before, (0, vec![])));
}

#[tokio::test]
async fn an_operators_abort_releases_the_partition() {
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    assert_eq!(produce(&f, 12, producer).await, OK);
    assert_eq!(write_marker(&f, 1, producer, "t", false).await, OK);
    assert_eq!(stable(&f).await, (2, vec![0]));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_partition_holds_a_transaction_until_its_topic_is_deleted() {
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    assert_eq!(add(&f, 3, producer, &["t", "away"]).await, [OK, OK]);
    assert_eq!(f.request_after_empty(3, &end(producer, true)).await.error_code, OK);
    assert_eq!(add(&f, 3, producer, &["t"]).await, [ErrorCode::ConcurrentTransactions.code()]);
    let cause = format!("the marker of producer {} fails on away-0 with LEADER_NOT_AVAILABLE", producer.id);
    f.stalls.until_listed(&[&format!("end a transaction: {cause}")]).await;
    let mut log = Log(f.metadata.image());
    log.entry(&[MetadataRecord::RemoveTopic { topic_id: log.0.topics.id_of("away").unwrap() }]);
    f.metadata.0.send_replace(log.0);
    until(async || describe(&f).await.transaction_state == "CompleteCommit").await;
    assert_eq!(stable(&f).await.0, 1, "the reachable partition has one marker");
    assert_eq!(f.stalls.list(), []);
}

#[tokio::test]
#[should_panic(expected = "delayed EndTxn")]
async fn an_end_txn_on_a_replaced_connection_closes_it() {
    let mut f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    add(&f, 3, producer, &["t"]).await;
    f.connection = Arc::new(ConnectionInfo {
        id: 0,
        peer: f.connection.peer,
        listener: "PLAINTEXT".into(),
        meter: Default::default(),
    });
    f.request(3, &end(producer, true)).await;
}

#[tokio::test]
async fn list_transactions_applies_each_filter() {
    use wire::ListTransactionsRequest as List;
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    add(&f, 3, producer, &["t"]).await;
    let pattern = |pattern: &str| List { transactional_id_pattern: Some(pattern.into()), ..Default::default() };
    let invalid = (ErrorCode::InvalidRegularExpression.code(), 0, 0);
    for (request, expected) in [
        (List { state_filters: vec!["Ongoing".into(), "Dead".into()], ..Default::default() }, (OK, 1, 0)),
        (List { state_filters: vec!["Open".into()], ..Default::default() }, (OK, 0, 1)),
        (List { producer_id_filters: vec![producer.id], ..Default::default() }, (OK, 1, 0)),
        (List { producer_id_filters: vec![producer.id + 1], ..Default::default() }, (OK, 0, 0)),
        (List { duration_filter: 3_600_000, ..Default::default() }, (OK, 0, 0)),
        (pattern("y|x"), (OK, 1, 0)),
        (pattern("y*"), (OK, 0, 0)),
        (pattern(r"\Qx\E"), (OK, 1, 0)),
        (pattern(&"(x?)".repeat(65)), (OK, 1, 0)),
        (pattern("x)(y"), invalid),
        (pattern("(x{1000}){1000}"), invalid),
    ] {
        let fetched = f.request_after_empty(2, &request).await;
        assert_eq!(
            (fetched.error_code, fetched.transaction_states.len(), fetched.unknown_state_filters.len()),
            expected,
            "{request:?}"
        );
    }
}

#[tokio::test]
async fn internal_topics_are_fsynced_once_transactions_are_enabled() {
    let with = |more: &[MetadataRecord]| Fixture::start_with([&FeatureLevel::METADATA_3.as_newest(), more].concat());
    let [share, transactions] = [FeatureLevel::SHARE_1, FeatureLevel::TRANSACTION_1].map(|on| with(&[on.record()]));
    for (f, expected) in [(with(&[]), "os"), (share, "fsync"), (transactions, "fsync")] {
        f.set_config(ConfigResource::topic("__consumer_offsets"), "durability", Some("os"));
        assert_eq!(f.metadata.image().durability("__consumer_offsets"), expected);
    }
    let accepts =
        |topic| rookery_raft::image::config_def::validate(&ConfigResource::topic(topic), "durability", "os").is_ok();
    assert_eq!(["__consumer_offsets", "__transaction_state"].map(accepts), [true, false]);
}

#[tokio::test]
async fn a_broker_at_its_producer_limit_accepts_new_transactional_ids() {
    let mut f = Fixture::with_transactions().await;
    assert_eq!(produce(&f, 12, init(&f, 5).await).await, OK);
    let budget = StateBudget::new(StateKind::Producers, 100);
    let producers = rookery_replica::ProducerAdmission::new(&budget, &f.handlers.replicas.directory());
    f.handlers.producers = Some(Arc::new(producers));
    let new = InitProducerIdRequest { transactional_id: Some("new".into()), ..init_request() };
    until(async || f.request(5, &new).await.unwrap().error_code == OK).await;
}

#[tokio::test]
async fn at_the_producer_limit_a_marker_waits_only_where_its_producer_is_unknown() {
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 5).await;
    assert_eq!(produce(&f, 12, producer).await, OK);
    assert_eq!(add(&f, 4, producer, &["__consumer_offsets"]).await, [OK]);
    let mut others = f.producer_budget.account();
    others.set(rookery_base::state_budget::StateUsage::new(2 << 20, 0, 0));

    assert_eq!(f.request(5, &end(producer, true)).await.unwrap().error_code, OK);
    until(async || stable(&f).await.0 == 2).await;
    let stranger = Producer { id: producer.id + 1, epoch: 0 };
    assert_eq!(write_marker(&f, 1, stranger, "t", false).await, ErrorCode::PolicyViolation.code());
    assert_eq!(describe(&f).await.transaction_state, "PrepareCommit");
    assert_eq!(f.producer_budget.usage().entries, 0);

    drop(others);
    until(async || describe(&f).await.transaction_state == "CompleteCommit").await;
    assert_eq!(f.producer_budget.usage().entries, 1);
}

#[tokio::test]
async fn the_marker_of_a_deposed_coordinator_is_refused_where_its_producer_has_expired() {
    use rookery_peer::PeerService;
    use rookery_peer::message::{decode, to_bytes};
    let f = Fixture::with_transactions().await;
    // The log has no earlier marker of this producer, and so no coordinator epoch.
    let producer = init(&f, 5).await;
    assert_eq!(produce(&f, 12, producer).await, OK);
    let service = rookery_coordinator::transaction::TransactionService::new(1 << 20);
    service.open(f.handlers.transactions.clone().unwrap());
    #[derive(serde::Serialize)]
    struct Request {
        generation: serde_json::Value,
        marker: serde_json::Value,
        partitions: Vec<(rookery_raft::ids::TopicIdPartition, i32)>,
        shard: i32,
    }
    for (epoch, expected) in [(-1, ErrorCode::TransactionCoordinatorFenced.code()), (0, OK)] {
        let generation = serde_json::json!({"broker_epoch": 2, "abandoned_calls": 0});
        let marker =
            serde_json::json!({"producer": producer, "commit": true, "coordinator_epoch": epoch, "version": "V1"});
        let request = to_bytes(&Request { generation, marker, partitions: vec![(P, 0)], shard: 0 });
        let response = service.call(peer(OTHER), rookery_peer::kind::MARKER, request).await.unwrap();
        assert_eq!(decode::<Vec<i16>>(&response[0]).unwrap(), [expected]);
    }
}

/// Elects this broker again for partition 0 of a topic, uncleanly.
fn elect_uncleanly(f: &Fixture, topic_id: TopicId) {
    let recovery_state = Some(rookery_raft::record::LeaderRecoveryState::Recovering);
    let elected = rookery_raft::record::PartitionChange { topic_id, leader: Some(ME), recovery_state, ..change(1) };
    let mut log = Log(f.metadata.image());
    let delta = log.entry(&[MetadataRecord::PartitionChange(elected)]);
    f.handlers.replicas.on_metadata_update(&delta, &log.0);
    f.group_elections.on_metadata_update(&delta, &log.0);
    f.metadata.0.send_replace(log.0);
}

#[tokio::test]
async fn a_version_1_commit_aborts_if_an_unclean_election_left_its_producer_open_records() {
    for has_open_records in [true, false] {
        let f = Fixture::with_transactions().await;
        let producer = init(&f, 4).await;
        assert_eq!(add(&f, 3, producer, &["t"]).await, [OK]);
        if has_open_records {
            assert_eq!(produce(&f, 11, producer).await, OK);
        }
        elect_uncleanly(&f, TOPIC);
        if !has_open_records {
            assert_eq!(produce(&f, 11, producer).await, OK);
        }
        let expected = if has_open_records { ErrorCode::ProducerFenced.code() } else { OK };
        assert_eq!(f.request(4, &end(producer, true)).await.unwrap().error_code, expected);
        until(async || stable(&f).await.0 == 2).await;
        assert_eq!(stable(&f).await.1.len(), usize::from(has_open_records));
    }
}

fn set_mirror_state(f: &Fixture, state: TopicState) {
    let index = MetadataOffset(f.metadata.image().offset.0 + 1);
    let mut delta = MetadataDelta::new(f.metadata.image());
    let topic = MirroredTopic::new("old", None, state);
    delta.replay(index, &MetadataRecord::from(MirrorRecord::Topic { id: TOPIC, topic })).unwrap();
    let image = Arc::new(delta.apply());
    f.handlers.replicas.on_metadata_update(&delta, &image);
    f.metadata.0.send_replace(image);
}

#[tokio::test]
async fn a_mirrored_partition_joins_no_transaction_and_takes_no_marker() {
    let f = Fixture::with_transactions().await;
    let producer = init(&f, 3).await;
    assert_eq!(add(&f, 3, producer, &["t"]).await, [OK]);
    set_mirror_state(&f, TopicState::Mirroring);
    assert_eq!(f.request_after_empty(3, &end(producer, false)).await.error_code, OK);
    until(async || describe(&f).await.transaction_state == "CompleteAbort").await;
    assert_eq!(write_marker(&f, 2, producer, "t", false).await, ErrorCode::PolicyViolation.code());
    assert_eq!(stable(&f).await, (0, vec![]));
    assert_eq!(add(&f, 3, producer, &["t"]).await, [ErrorCode::PolicyViolation.code()]);
    set_mirror_state(&f, TopicState::Promoting { fence: false });
    assert_eq!(add(&f, 3, producer, &["t"]).await, [ErrorCode::ConcurrentTransactions.code()]);
}
