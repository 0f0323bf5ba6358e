//! Tests ACLs across several requests: fetch and share sessions, changes of ACLs under running
//! clients, indirect access, and the ACL APIs.

use super::broker::{ANY, Broker, Client, acl, acls_of};
use super::requests::{self, GROUP_CONFIGS};
use crate::raw_clients::send;
use crate::raw_clients::share::configure_group;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::create_acls::AclCreation;
use rookery_protocol::messages::*;
use std::io::{Read, Write};

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const INVALID: i16 = ErrorCode::InvalidRequest.code();
const ALICE: usize = 1;
const BOB: usize = 2;

/// Deletes all ACLs of a user.
fn revoke(broker: &Broker, user: usize) {
    assert!(!broker.request(3, &requests::delete_acls(user)).filter_results[0].matching_acls.is_empty());
}

fn with_group_coordinator() -> Broker {
    let broker = Broker::rookery();
    send(&broker.cluster, 3, &message!(FindCoordinatorRequest { key: "g".into() }), |r| r.error_code);
    send(&broker.cluster, 0, &ListGroupsRequest::default(), |r| r.error_code);
    broker
}

/// The error code of each partition, and whether it has records.
fn fetch(client: &mut Client, request: &FetchRequest) -> Vec<(i16, bool)> {
    let partitions = client.request(16, request).responses.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|data| (data.error_code, data.records.is_some_and(|records| !records.is_empty()))).collect()
}

/// Waits until a series that starts with `name` has the value 1.
fn wait_for_metric(broker: &Broker, name: &str) {
    let is_one = |line: &str| line.starts_with(name) && line.ends_with(" 1");
    broker.cluster.until(name, || broker.cluster.metrics(0).lines().any(is_one).then_some(()));
}

#[test]
fn a_fetch_session_serves_only_its_owner_and_only_while_the_acls_allow() {
    let broker = Broker::rookery();
    broker.create_acls(ALICE, &["Read Topic t"]);
    broker.create_acls(BOB, &["Read Topic t", "ClusterAction Cluster"]);
    let mut alice = broker.login(ALICE);
    let mut bob = broker.login(BOB);
    let open = FetchRequest { session_epoch: 0, ..requests::fetch(&[alice.topic("t")], 1) };
    let session_id = alice.request(16, &open).session_id;
    let next = |session_epoch| message!(FetchRequest { session_id, session_epoch, max_wait_ms: 100_000, min_bytes: 1 });

    assert_eq!(bob.request(16, &next(1)).error_code, ErrorCode::FetchSessionIdNotFound.code());
    assert_eq!(bob.request(16, &next(-1)).error_code, 0, "closes nothing");
    // No right makes a client a follower (CVE-2018-1288).
    assert_eq!(bob.request(12, &FetchRequest { replica_id: 2, ..open }).error_code, INVALID);

    revoke(&broker, ALICE);
    assert_eq!(fetch(&mut alice, &next(1)), [(DENIED, false)], "an idle partition, which the request does not name");
    broker.create_acls(ALICE, &["Read Topic t"]);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| fetch(&mut alice, &next(2)));
        wait_for_metric(&broker, "rookery_replica_purgatory_waiting{kind=\"fetch\"");
        revoke(&broker, ALICE);
        broker.append("t");
        assert_eq!(waiting.join().unwrap(), [(DENIED, false)]);
    });
    broker.create_acls(ALICE, &["Read Topic t"]);
    assert_eq!(fetch(&mut alice, &next(3)), [(0, true)]);

    let both = FetchRequest { max_bytes: 1, ..requests::fetch(&[alice.topic("hidden"), alice.topic("t")], 0) };
    assert_eq!(fetch(&mut alice, &both), [(0, true), (DENIED, false)], "a denied topic takes none of max_bytes");
}

#[test]
fn a_share_fetch_that_loses_its_acl_while_waiting_leaves_the_records_to_others() {
    let broker = with_group_coordinator();
    configure_group(&broker.cluster, "sharers", &["share.auto.offset.reset=earliest"]);
    send(&broker.cluster, 1, &requests::share_join(), |r| r.error_code);
    let acquired = |client: &mut Client, request: &ShareFetchRequest| -> Vec<_> {
        let partitions = client.request(2, request).responses.into_iter().flat_map(|topic| topic.partitions);
        partitions
            .flat_map(|data| data.acquired_records)
            .map(|range| (range.first_offset, range.delivery_count))
            .collect()
    };
    let [mut alice, mut bob] = [ALICE, BOB].map(|user| {
        broker.create_acls(user, &["Read Group sharers", "Read Topic t"]);
        broker.login(user)
    });
    let topics = [alice.topic("t")];
    let open = || ShareFetchRequest { max_wait_ms: 100_000, min_bytes: 1, ..requests::share_fetch(&topics) };
    let mut request = open();
    assert_eq!(acquired(&mut alice, &request), [(0, 1)]);

    request.share_session_epoch = 1;
    let accept = message!(share_fetch::AcknowledgementBatch { acknowledge_types: vec![1] });
    request.topics[0].partitions[0].acknowledgement_batches.push(accept);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| acquired(&mut alice, &request));
        wait_for_metric(&broker, "rookery_share_records_total{event=\"accepted\"");
        revoke(&broker, ALICE);
        broker.append("t");
        assert!(waiting.join().unwrap().is_empty());
    });
    assert_eq!(acquired(&mut bob, &open()), [(1, 1)]);
}

#[test]
fn a_regex_matches_the_topics_that_its_subscriber_may_describe_as_the_acls_change() {
    let broker = with_group_coordinator();
    broker.create_acls(ALICE, &["Read Group g", "Read Topic t"]);
    let mut alice = broker.login(ALICE);
    let mut request = message!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_regex: Some(".*".into()),
        topic_partitions: Some(Vec::new())
    });
    let mut next_assignment = || {
        broker.cluster.until("the assignment changes", || {
            let response = alice.request(1, &request);
            request.member_epoch = response.member_epoch;
            let assigned = response.assignment?.topic_partitions;
            let ids: Vec<_> = assigned.iter().map(|topic| topic.topic_id).collect();
            (request.topic_partitions.replace(assigned.clone()) != Some(assigned)).then_some(ids)
        })
    };
    assert_eq!(next_assignment(), [broker.topic_ids["t"]]);
    broker.create_acls(ALICE, &["Describe Topic hidden"]);
    assert_eq!(next_assignment().len(), 2);
    broker.create_acls(ALICE, &["deny All Topic t"]);
    assert_eq!(next_assignment(), [broker.topic_ids["hidden"]]);
}

#[test]
fn the_broker_creates_and_writes_topics_only_for_a_client_that_may() {
    let broker = with_group_coordinator();
    broker.create_acls(ALICE, &["All Group *", "Describe Topic *"]);
    let mut alice = broker.login(ALICE);

    let topics = Some(vec![message!(metadata::MetadataRequestTopic { name: Some("auto".into()) })]);
    let auto_create = message!(MetadataRequest { topics });
    assert_eq!(alice.request(12, &auto_create).topics[0].error_code, DENIED);
    broker.cluster.until("the heartbeat reports the denial", || {
        let statuses = alice.request(0, &requests::streams_join()).status?;
        statuses.into_iter().find(|status| status.status_detail.contains("changelog (not authorized"))
    });
    assert!(!broker.has_topic("auto") && !broker.has_topic("changelog"));
    broker.create_acls(ALICE, &["Create Topic auto", "Create Topic changelog", "Delete Topic auto"]);
    broker.cluster.until("the topics exist", || {
        alice.request(12, &auto_create);
        alice.request(0, &requests::streams_join());
        (broker.has_topic("auto") && broker.has_topic("changelog")).then_some(())
    });
    let delete = message!(DeleteTopicsRequest { topic_names: vec!["auto".into(), "t".into()], timeout_ms: 30_000 });
    alice.request(5, &delete);
    assert!(!broker.has_topic("auto") && broker.has_topic("t"));

    // The name is checked as it is stored: trimmed.
    let mut set_dead_letter_topic = || {
        let config = message!(incremental_alter_configs::AlterableConfig {
            name: "errors.deadletterqueue.topic.name".into(),
            value: Some("\u{1} dlq.g".into())
        });
        let resource = incremental_alter_configs::AlterConfigsResource {
            resource_type: GROUP_CONFIGS,
            resource_name: "g".into(),
            configs: vec![config],
        };
        alice.request(1, &message!(IncrementalAlterConfigsRequest { resources: vec![resource] })).responses[0]
            .error_code
    };
    assert_eq!(set_dead_letter_topic(), DENIED);
    broker.create_acls(ALICE, &["Write Topic dlq.g"]);
    assert_eq!(set_dead_letter_topic(), DENIED);
    broker.create_acls(ALICE, &["Create Topic dlq.g"]);
    assert_eq!(set_dead_letter_topic(), 0);

    let unacknowledged = ProduceRequest { acks: 0, ..requests::produce(&[alice.topic("t")], false) };
    alice.stream.write_all(&request_frame(&unacknowledged, 9, 1, None).unwrap().into_bytes()).unwrap();
    assert_eq!(alice.stream.read(&mut [0]).unwrap(), 0, "a denied write with acks=0 closes the connection");
    assert_eq!(
        broker.request(16, &requests::fetch(&[alice.topic("t")], 0)).responses[0].partitions[0].high_watermark,
        1
    );
}

#[test]
fn an_allowed_name_gives_no_access_to_the_topic_id_beside_it() {
    let broker = Broker::rookery();
    broker.create_acls(ALICE, &["All Topic t"]);
    let mut alice = broker.login(ALICE);
    let topic_id = broker.topic_ids["hidden"];
    for name in [Some("t".into()), Some("".into()), None] {
        let topics = Some(vec![metadata::MetadataRequestTopic { name: name.clone(), topic_id }]);
        let described = alice.request(12, &message!(MetadataRequest { topics })).topics.remove(0);
        assert!(described.error_code == DENIED || described.topic_id == broker.topic_ids["t"], "{described:?}");
        let topics = vec![delete_topics::DeleteTopicState { name, topic_id }];
        let deleted = alice.request(6, &message!(DeleteTopicsRequest { topics, timeout_ms: 30_000 }));
        assert!(!format!("{described:?} {deleted:?}").contains("hidden"));
    }
    assert!(broker.has_topic("t") && broker.has_topic("hidden"));
}

#[test]
fn valid_acls_survive_a_crash_and_the_log_only_mode_reports_what_they_would_deny() {
    let mut broker = Broker::rookery();
    let valid = AclCreation { host: "127.0.0.0/8".into(), ..acl(ALICE, "Read Topic t") };
    let creations = vec![
        AclCreation { operation: ANY, ..valid.clone() },
        valid.clone(),
        AclCreation { host: "localhost".into(), ..valid.clone() },
        AclCreation { principal: "u1".into(), ..valid.clone() },
        acl(ALICE, "Alter Cluster other"),
        AclCreation { principal: "user:u1".into(), ..valid.clone() },
        acl(ALICE, "Read Topic t,hidden"),
        AclCreation { principal: "User:CN=a,O=b:c".into(), ..valid.clone() },
        valid,
    ];
    let results = broker.request(3, &CreateAclsRequest { creations }).results;
    assert_eq!(
        Vec::from_iter(results.iter().map(|result| result.error_code)),
        [INVALID, 0, INVALID, INVALID, INVALID, INVALID, INVALID, 0, 0]
    );
    let mut unknown_operation = requests::delete_acls(ALICE);
    unknown_operation.filters[0].operation = 0;
    assert_eq!(broker.request(3, &unknown_operation).filter_results[0].error_code, INVALID);

    for (mode, hidden, verb) in [("enforce", (DENIED, false), "denied"), ("log", (0, true), "would deny")] {
        broker.cluster.kill(0);
        broker.launch(&format!("authorizer.mode={mode}"));
        assert_eq!(broker.request(3, &acls_of(ALICE)).resources[0].acls.len(), 1);
        let mut alice = broker.login(ALICE);
        let request = requests::fetch(&alice.topics()[..2], 0);
        broker.cluster.until("the partitions have a leader", || {
            (fetch(&mut alice, &request) == [(0, true), hidden]).then_some(())
        });
        let line = format!("{verb} Read on Topic:hidden for User:u1 from 127.0.0.1 (Fetch): no ACL allows it");
        let log = || std::fs::read_to_string(broker.cluster.log(0)).unwrap();
        broker.cluster.until(&line, || (log().matches(&line).count() == 1).then_some(()));
    }
}
