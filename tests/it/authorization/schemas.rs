//! Tests that a wildcard ACL gives no access to the records of `_schemas`, the schema registry's
//! topic, whether an external registry or Rookery's own writes it.

use super::broker::{Broker, Client};
use super::requests;
use crate::raw_clients::send;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::*;
use rookery_raft::record::AclOperation;

const DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const ALICE: usize = 1;
const REGISTRY: usize = 2;

#[test]
fn only_a_literal_acl_lets_a_client_act_as_the_registry() {
    let broker = Broker::rookery();
    broker.create_acls(
        ALICE,
        &["All Topic *", "deny All Topic hidden", "Read Group sharers", "Create Cluster kafka-cluster"],
    );
    broker.create_acls(REGISTRY, &["All Topic _schemas"]);
    let (mut alice, mut registry) = (broker.login(ALICE), broker.login(REGISTRY));
    assert_eq!(alice.request(7, &requests::create_topics(&["_schemas"])).topics[0].error_code, DENIED);
    let created = registry.request(7, &requests::create_topics(&["_schemas"])).topics.remove(0);
    assert_eq!(created.error_code, 0);
    broker.append("_schemas");
    let topics = [(created.name, created.topic_id)];
    let write = |client: &mut Client| {
        client.request(9, &requests::produce(&topics, false)).responses[0].partition_responses[0].error_code
    };
    let read =
        |client: &mut Client, request: &FetchRequest| client.request(16, request).responses[0].partitions[0].error_code;
    let fetch = requests::fetch(&topics, 0);
    assert_eq!([write(&mut registry), read(&mut registry, &fetch)], [0, 0]);
    assert_eq!([write(&mut alice), read(&mut alice, &fetch)], [DENIED; 2]);

    broker.cluster.rookery(&["schema", "adopt", "--yes"], "");
    assert_eq!([write(&mut alice), read(&mut alice, &fetch)], [DENIED; 2]);
    send(&broker.cluster, 3, &message!(FindCoordinatorRequest { key: "sharers".into() }), |r| r.error_code);
    assert_eq!(alice.request(2, &requests::share_fetch(&topics)).responses[0].partitions[0].error_code, DENIED);
    let listing =
        alice.request(12, &message!(MetadataRequest { topics: None, include_topic_authorized_operations: true }));
    let listed = listing.topics.iter().find(|topic| topic.topic_id == created.topic_id).unwrap();
    let still_allowed = [AclOperation::Describe, AclOperation::DescribeConfigs];
    assert_eq!(
        listed.topic_authorized_operations,
        still_allowed.iter().map(|operation| 1_i32 << operation.id()).sum::<i32>()
    );
}
