//! Wildcard ACLs on `_schemas`, on one connection while the topic's owner changes.

use super::broker::{Broker, Client};
use super::requests;
use crate::raw_clients::send;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation;

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const ALICE: usize = 1;

#[test]
fn a_wildcard_serves_an_external_registry_only_while_the_built_in_one_does_not_own_the_topic() {
    let broker = Broker::rookery();
    broker.create_acls(ALICE, &["All Topic *", "deny All Topic hidden", "Read Group sharers"]);
    let mut alice = broker.login(ALICE);
    let created = alice.ask(7, &requests::create_topics(&["_schemas"])).topics.remove(0);
    assert_eq!(created.error_code, 0);
    broker.append("_schemas");
    let topics = [(created.name, created.topic_id)];
    let write = |client: &mut Client| {
        client.ask(9, &requests::produce(&topics, false)).responses[0].partition_responses[0].error_code
    };
    let read =
        |client: &mut Client, request: &FetchRequest| client.ask(16, request).responses[0].partitions[0].error_code;
    let fetch = requests::fetch(&topics, 0);
    assert_eq!([write(&mut alice), read(&mut alice, &fetch)], [0, 0]);
    let session_id = alice.ask(16, &FetchRequest { session_epoch: 0, ..fetch.clone() }).session_id;

    broker.cluster.rookery(&["schema", "adopt", "--yes"], "");
    broker.cluster.until("the adoption applies", || (read(&mut alice, &fetch) == DENIED).then_some(()));
    assert_eq!(read(&mut alice, &message!(FetchRequest { session_id, session_epoch: 1 })), DENIED);
    assert_eq!(write(&mut alice), DENIED);
    send(&broker.cluster, 3, &message!(FindCoordinatorRequest { key: "sharers".into() }), |r| r.error_code);
    assert_eq!(alice.ask(2, &requests::share_fetch(&topics)).responses[0].partitions[0].error_code, DENIED);
    let listing = alice.ask(12, &message!(MetadataRequest { topics: None, include_topic_authorized_operations: true }));
    let listed = listing.topics.iter().find(|topic| topic.topic_id == created.topic_id).unwrap();
    let left = [AclOperation::Create, AclOperation::Describe, AclOperation::DescribeConfigs];
    assert_eq!(listed.topic_authorized_operations, left.iter().map(|operation| 1_i32 << operation.id()).sum::<i32>());

    broker.cluster.rookery(&["schema", "release", "--yes"], "");
    broker.cluster.until("the release applies", || (read(&mut alice, &fetch) == 0).then_some(()));
}
