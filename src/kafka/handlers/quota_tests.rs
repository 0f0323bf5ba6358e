//! Quotas as a client sees them. Each request of the fixture is on a new connection.

use super::*;
use rookery_raft::record::QuotaEntity;
use rookery_security::Security;
use wire::alter_client_quotas::{EntityData, RequestEntryData};
use wire::describe_client_quotas::ComponentData;

const EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded.code();

fn quota(entity: &[(&str, Option<&str>)], key: &str, value: f64) -> MetadataRecord {
    let parts = entity.iter().map(|&(kind, name)| QuotaEntity { kind: kind.into(), name: name.map(Into::into) });
    MetadataRecord::ClientQuota { entity: parts.collect(), key: key.into(), value: Some(value) }
}

/// A broker with this quota for the fixture's client id.
fn limited(key: &str, value: f64) -> Fixture {
    let mut f = Fixture::start_with(vec![quota(&[("client-id", Some("me"))], key, value)]);
    let security = Security::new(&f.handlers.broker.config).unwrap();
    security.quotas.on_metadata_update(&Log(f.metadata.image()).entry(&[]), &f.metadata.image());
    f.handlers.security = Some(security);
    f
}

fn produce(acks: i16) -> ProduceRequest {
    let partition_data = vec![wire::produce::PartitionProduceData { index: 0, records: Some(batch(&[1000]).into()) }];
    let topic_data = vec![wire::produce::TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks, timeout_ms: 5000, topic_data, ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn a_producer_that_reconnects_or_wants_no_response_is_held_to_its_rate() {
    let request_bytes = request_frame(&produce(0), 9, 5, Some("me")).unwrap().len() - 4;
    let f = limited("producer_byte_rate", request_bytes as f64);
    let start = Instant::now();
    for _ in 0..11 {
        assert!(f.request(9, &produce(0)).await.is_none());
    }
    let response = f.request(9, &produce(1)).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 10);
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 11);
    assert!((900..=1001).contains(&response.throttle_time_ms), "{response:?}");
}

#[tokio::test(start_paused = true)]
async fn a_fetch_returns_one_burst_and_the_next_one_waits() {
    let f = limited("consumer_byte_rate", 10.0);
    for _ in 0..3 {
        assert_eq!(f.request(9, &produce(-1)).await.unwrap().throttle_time_ms, 0);
    }
    let partitions = vec![wire::fetch::FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![wire::fetch::FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    let response = f.request(12, &request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].records.as_ref().unwrap().len(), batch(&[1000]).len());
    assert!(response.throttle_time_ms > 5000);
    let start = Instant::now();
    f.request(12, &request).await;
    assert!((start.elapsed().as_millis() as i32 - response.throttle_time_ms).abs() <= 2);
}

#[tokio::test]
async fn request_time_counts_work_but_not_waiting() {
    let busy = limited("request_percentage", 1e-9).request(9, &MetadataRequest::default()).await.unwrap();
    assert!((1..=1000).contains(&busy.throttle_time_ms));
    let f = limited("request_percentage", 1.0);
    let wait = Duration::from_millis(500);
    let ((), busy) = throttling::timed(&f.handlers, std::pin::pin!(tokio::time::sleep(wait))).await;
    assert!(!busy.is_zero() && busy < wait);
}

#[tokio::test(start_paused = true)]
async fn mutations_in_debt_are_refused_or_for_old_versions_throttled() {
    let f = limited("controller_mutation_rate", 1.0);
    let create = async |version, validate_only| {
        let topic = |name: &str| wire::create_topics::CreatableTopic {
            name: name.into(),
            num_partitions: 15,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic("a"), topic("b")], validate_only, ..Default::default() };
        let mut response = f.request(version, &request).await.unwrap();
        response.topics.sort_by_key(|topic| topic.name.clone());
        (response.topics[0].error_code, response.topics[1].error_code, response.throttle_time_ms)
    };
    // The fixture's controller refuses every id, so these are refunded.
    let topics = vec![wire::delete_topics::DeleteTopicState { name: None, topic_id: TOPIC.0 }];
    f.request(6, &DeleteTopicsRequest { topics, ..Default::default() }).await;
    assert_eq!(create(6, true).await, (0, 0, 0));
    assert_eq!(create(6, false).await, (0, EXCEEDED, 4000));
    assert_eq!(create(5, false).await, (0, 0, 34_000));

    let delete = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    let topics = vec![wire::create_partitions::CreatePartitionsTopic { name: "t".into(), count: 2, assignments: None }];
    let grow = CreatePartitionsRequest { topics, ..Default::default() };
    // The first versions that know THROTTLING_QUOTA_EXCEEDED, and those before them.
    for (older, expected) in [(0, EXCEEDED), (1, 0)] {
        assert_eq!(f.request(5 - older, &delete).await.unwrap().responses[0].error_code, expected);
        assert_eq!(f.request(3 - older, &grow).await.unwrap().results[0].error_code, expected);
    }
    let topic = wire::metadata::MetadataRequestTopic { name: Some("new".into()), ..Default::default() };
    let automatic = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    for expected in [ErrorCode::UnknownTopicOrPartition, ErrorCode::LeaderNotAvailable] {
        assert_eq!(f.request(9, &automatic).await.unwrap().topics[0].error_code, expected.code());
        tokio::time::advance(Duration::from_secs(37)).await;
    }
}

#[tokio::test]
async fn quota_responses_put_the_client_id_before_the_user() {
    let entity = [("user", Some("alice")), ("client-id", None)];
    let f = Fixture::start_with(vec![quota(&entity, "producer_byte_rate", 1.0)]);
    let described = f.request(1, &wire::DescribeClientQuotasRequest::default()).await.unwrap().entries.unwrap();
    assert_eq!(Vec::from_iter(described[0].entity.iter().map(|part| part.entity_type.as_str())), ["client-id", "user"]);

    let part = |kind: &str| EntityData { entity_type: kind.into(), entity_name: None };
    let entry = RequestEntryData { entity: vec![part("user"), part("client-id")], ops: Vec::new() };
    let request = wire::AlterClientQuotasRequest { entries: vec![entry], validate_only: true };
    let altered = f.request(1, &request).await.unwrap().entries;
    assert_eq!(Vec::from_iter(altered[0].entity.iter().map(|part| part.entity_type.as_str())), ["client-id", "user"]);
}

#[tokio::test]
async fn quota_filters_select_entities_as_in_kafka() {
    let alice = ("user", Some("alice"));
    let f = Fixture::start_with(vec![
        quota(&[("client-id", None), alice], "producer_byte_rate", 1.0),
        quota(&[("ip", Some("::1"))], "connection_creation_rate", 2.0),
        quota(&[("user", None)], "producer_byte_rate", 3.0),
        quota(&[alice], "producer_byte_rate", 4.0),
    ]);
    // The match types are 0 for an exact name, 1 for the default entity, and 2 for any.
    let part = |kind: &str, match_type, name: Option<&str>| ComponentData {
        entity_type: kind.into(),
        match_type,
        r#match: name.map(Into::into),
    };
    let invalid = || Err(ErrorCode::InvalidRequest.code());
    for (components, strict, expected) in [
        (vec![], false, Ok(vec![1, 2, 3, 4])),
        (vec![], true, Ok(vec![])),
        (vec![part("user", 0, Some("alice"))], false, Ok(vec![1, 4])),
        (vec![part("user", 0, Some("alice"))], true, Ok(vec![4])),
        (vec![part("user", 1, None)], false, Ok(vec![3])),
        (vec![part("user", 2, None)], true, Ok(vec![3, 4])),
        (vec![part("ip", 0, Some("0:0:0:0:0:0:0:1"))], true, Ok(vec![2])),
        (vec![part("user", 0, None)], false, invalid()),
        (vec![part("user", 3, None)], false, invalid()),
        (vec![part("user", 2, None); 2], false, invalid()),
        (vec![part("user", 2, None), part("ip", 2, None)], false, invalid()),
        (vec![part("team", 2, None)], false, Err(ErrorCode::UnsupportedVersion.code())),
    ] {
        let request = wire::DescribeClientQuotasRequest { components, strict };
        let response = f.request(1, &request).await.unwrap();
        let found =
            response.entries.map(|all| all.iter().map(|entry| entry.values[0].value as i32).collect::<Vec<_>>());
        assert_eq!(found.ok_or(response.error_code), expected, "{request:?}");
    }
}
