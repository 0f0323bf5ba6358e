//! The reassignment routes, up to the point where they change the cluster.

use super::super::tests::{Fake, get_of, post_of, response_from};
use crate::Problem;
use crate::pages::PageQuery;
use rookery_client::check;
use rookery_client::reassignment::{ExecutionError, Moving};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::{AlterPartitionReassignmentsRequest as Alter, ControllerRequest, PartitionReassignment};
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::config_def::{FOLLOWER_THROTTLED_RATE, FOLLOWER_THROTTLED_REPLICAS};
use rookery_raft::record::{ConfigResource, MetadataRecord};
use rookery_testing::scenario::Scenario;
use serde_json::{Value, json};

fn fake(scenario: &Scenario) -> Fake {
    Fake { image: scenario.image.clone(), ..Fake::default() }
}

fn body(reply: &str) -> Value {
    serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Starts a reassignment of partition 0.
pub(super) fn move_to(scenario: &mut Scenario, topic: &str, replicas: &[i32]) {
    let partition = TopicPartition { topic: topic.into(), partition: 0 };
    let replicas = Some(replicas.iter().copied().map(NodeId).collect());
    let partitions = vec![PartitionReassignment { partition, replicas }];
    let alter = Alter { partitions, allow_replication_factor_change: true };
    scenario.request(ControllerRequest::AlterPartitionReassignments(alter));
}

#[tokio::test]
async fn a_dry_run_lists_the_reassignments_and_starts_none() {
    let mut scenario = Scenario::with_brokers(3);
    (0..4).for_each(|n| scenario.create(&format!("t{n}"), &[1, 2]));
    let json = "content-type: application/json\r\n";
    let reply = response_from(fake(&scenario), &post_of("/admin/v1/reassignments", json, r#"{"dry_run":true}"#)).await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    let moves = body(&reply);
    let moves = moves["moves"].as_array().unwrap();
    assert!(!moves.is_empty() && moves.iter().any(|m| m["adding"] == json!([3])), "{reply}");
    let plan =
        r#"{"dry_run":true,"bytes_per_second":1000,"partitions":[{"topic":"t1","partition":0,"replicas":[3,1]}]}"#;
    let reply = response_from(fake(&scenario), &post_of("/admin/v1/reassignments", json, plan)).await;
    let planned = json!([{"topic": "t1", "partition": 0, "to": [3, 1], "adding": [3], "in_sync": [], "removing": [2]}]);
    assert_eq!(body(&reply)["moves"], planned);
    let reply = response_from(fake(&scenario), &get_of("/admin/v1/reassignments")).await;
    assert_eq!(
        body(&reply),
        json!({"moves": [], "total": 0, "next": null, "bytes_per_second": null}),
        "nothing has begun"
    );
}

/// The throttle of a plan that requests none, and adds broker 3 to `topic`.
async fn planned_throttle(scenario: &Scenario, topic: &str) -> Option<u64> {
    let plan = json!({ "dry_run": true, "partitions": [{ "topic": topic, "partition": 0, "replicas": [3, 1] }] });
    let request = post_of("/admin/v1/reassignments", "content-type: application/json\r\n", &plan.to_string());
    let response = response_from(fake(scenario), &request).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    body(&response)["bytes_per_second"].as_u64()
}

#[tokio::test]
async fn a_plan_joins_the_throttle_of_running_reassignments_but_not_a_leftover_one() {
    let mut scenario = Scenario::with_brokers(3);
    ["listed", "other", "t"].iter().for_each(|topic| scenario.create(topic, &[1, 2]));
    let config = |resource, name: &str, value: &str| MetadataRecord::Config {
        resource,
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    scenario.replay(&[
        config(ConfigResource::broker(NodeId(3)), FOLLOWER_THROTTLED_RATE, "1000"),
        config(ConfigResource::topic("listed"), FOLLOWER_THROTTLED_REPLICAS, "0:3"),
    ]);
    assert_eq!(planned_throttle(&scenario, "t").await, None);
    assert_eq!(planned_throttle(&scenario, "listed").await, Some(1000));
    move_to(&mut scenario, "other", &[3, 1]);
    assert_eq!(planned_throttle(&scenario, "t").await, None);
    move_to(&mut scenario, "listed", &[3, 1]);
    assert_eq!(planned_throttle(&scenario, "t").await, Some(1000));
}

#[tokio::test]
async fn an_invalid_plan_is_refused_with_its_cause() {
    let mut scenario = Scenario::with_brokers(3);
    ["t", "u"].iter().for_each(|topic| scenario.create(topic, &[1, 2]));
    move_to(&mut scenario, "u", &[3, 1]);
    let assignment = |topic: &str, partition: i32, replicas: &[i32]| json!({ "topic": topic, "partition": partition, "replicas": replicas });
    let good = assignment("t", 0, &[2, 3]);
    for (partitions, status, kafka_error, expected_text) in [
        (json!([good, assignment("nothing", 0, &[1])]), 404, "UNKNOWN_TOPIC_OR_PARTITION", "no topic `nothing`"),
        (json!([good, assignment("t", 1, &[1])]), 404, "UNKNOWN_TOPIC_OR_PARTITION", "has no partition 1"),
        (json!([assignment("t", 0, &[1, 9])]), 400, "INVALID_REPLICA_ASSIGNMENT", "t-0: broker 9 is not registered"),
        (json!([assignment("t", 0, &[1, 1])]), 400, "INVALID_REPLICA_ASSIGNMENT", "t-0: broker 1 is named twice"),
        (
            json!([assignment("t", 0, &[])]),
            400,
            "INVALID_REPLICA_ASSIGNMENT",
            "t-0: a partition needs at least one replica",
        ),
        (json!([good, good]), 400, "INVALID_REQUEST", "t-0 is named twice"),
        (
            json!([good, assignment("u", 0, &[1, 2])]),
            409,
            "REASSIGNMENT_IN_PROGRESS",
            "u-0 is already being reassigned",
        ),
    ] {
        let plan = json!({ "partitions": partitions }).to_string();
        let request = post_of("/admin/v1/reassignments", "content-type: application/json\r\n", &plan);
        let problem = body(&response_from(fake(&scenario), &request).await);
        assert_eq!((&problem["status"], &problem["kafka_error"]), (&json!(status), &json!(kafka_error)), "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains(expected_text), "{problem}");
    }
}

async fn post(scenario: &Scenario, suffix: &str, request: &Value) -> Value {
    let path = format!("/admin/v1/reassignments{suffix}");
    let request = post_of(&path, "content-type: application/json\r\n", &request.to_string());
    body(&response_from(fake(scenario), &request).await)
}

#[tokio::test]
async fn a_malformed_request_never_selects_the_whole_cluster() {
    let mut scenario = Scenario::with_brokers(3);
    ["t", "u"].iter().for_each(|topic| scenario.create(topic, &[1]));
    let factor = "/replication-factor";
    let short = json!({ "topic": "t", "partition": 0, "replicas": [1, 2], "log_dirs": ["any"] });
    for (suffix, request, status, expected_text) in [
        ("", json!({ "partitions": null }), 422, "partitions: invalid type: null"),
        ("", json!({ "partition": [] }), 422, "unknown field `partition`"),
        ("", json!([]), 422, "invalid"),
        ("", json!(null), 422, "null"),
        ("", json!({ "version": 1 }), 400, "partitions: missing"),
        ("", json!({ "version": 2, "partitions": [] }), 400, "version 1, not 2"),
        ("", json!({ "partitions": [short] }), 400, "t-0: 2 replicas, but 1 in log_dirs"),
        ("?dry_run=true", json!({}), 400, "no query parameters"),
        (factor, json!({ "replication_factor": 3, "topics": null }), 422, "topics: invalid type: null"),
        (factor, json!({ "replication_factor": 3, "topic": "t" }), 422, "unknown field `topic`"),
        (factor, json!({ "replication_factor": 3, "topics": ["x"] }), 404, "no topic `x`"),
        (factor, json!({ "replication_factor": 0 }), 400, "at least 1"),
        (factor, json!({ "replication_factor": 4 }), 409, "t-0 cannot have 4 replicas"),
    ] {
        let problem = post(&scenario, suffix, &request).await;
        assert_eq!(problem["status"], status, "{request}: {problem}");
        assert!(problem["detail"].as_str().unwrap().contains(expected_text), "{request}: {problem}");
    }
    let nothing = json!({ "moves": [], "losses": [] });
    assert_eq!(post(&scenario, "", &json!({ "partitions": [] })).await, nothing);
    assert_eq!(post(&scenario, factor, &json!({ "replication_factor": 3, "topics": [] })).await, nothing);
}

#[tokio::test]
async fn a_replication_factor_lowers_only_named_topics_and_replaces_no_reassignment() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("one", &[1]);
    scenario.create("three", &[1, 2, 3]);
    scenario.create("growing", &[1]);
    move_to(&mut scenario, "growing", &[1, 2]);
    let change = async |mut request: Value| {
        request["dry_run"] = json!(true);
        post(&scenario, "/replication-factor", &request).await
    };
    let targets = |response: Value| -> Value {
        response["moves"].as_array().unwrap().iter().map(|m| json!([m["topic"], m["to"]])).collect()
    };
    assert_eq!(targets(change(json!({ "replication_factor": 2 })).await), json!([["one", [1, 3]]]));
    let named = change(json!({ "replication_factor": 2, "topics": ["three"] })).await;
    assert_eq!(targets(named), json!([["three", [1, 3]]]));
    assert_eq!(change(json!({ "replication_factor": 3 })).await["kafka_error"], "REASSIGNMENT_IN_PROGRESS");
}

#[test]
fn paging_continues_even_if_the_cursors_reassignment_has_finished() {
    let mut scenario = Scenario::with_brokers(3);
    ["a", "b", "c", "d"].iter().for_each(|topic| scenario.create(topic, &[1, 2]));
    ["a", "c", "d"].iter().for_each(|topic| move_to(&mut scenario, topic, &[3, 1]));
    let page = |after: Option<&str>, limit: usize| {
        let query = PageQuery { after: after.map(str::to_owned), limit: Some(limit) };
        let names = |page: Vec<Moving<'_>>| page.iter().map(|(topic, ..)| *topic).collect::<String>();
        super::routes::page(&scenario.image, &query).map(|(page, next)| (names(page), next))
    };
    let next = |key: &str| Some(key.to_owned());
    assert_eq!(page(None, 2), Ok(("ac".to_owned(), next("c:0"))));
    assert_eq!(page(Some("c:0"), 2), Ok(("d".to_owned(), None)));
    assert_eq!(page(Some("b:0"), 1), Ok(("c".to_owned(), next("c:0"))), "b does not move any more");
    assert!([page(Some("c"), 1), page(None, 0)].iter().all(Result::is_err));
}

#[tokio::test]
async fn invalid_requests_and_the_removal_of_a_broker_in_use_are_refused() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2]);
    let json = "content-type: application/json\r\n";
    for (request, status, expected_text) in [
        (post_of("/admin/v1/brokers/9/drain", json, "{}"), 404, "broker 9 is not registered"),
        (post_of("/admin/v1/brokers/x/drain", json, "{}"), 400, "`x`"),
        (post_of("/admin/v1/reassignments", json, r#"{"dry":true}"#), 422, "dry"),
        (post_of("/admin/v1/reassignments", json, r#"{"bytes_per_second":0}"#), 400, "bytes_per_second"),
        (post_of("/admin/v1/reassignments/throttle", json, r#"{"bytes_per_second":0}"#), 400, "bytes_per_second"),
        (
            post_of("/admin/v1/reassignments/throttle", json, r#"{"bytes_per_second":9}"#),
            409,
            "no reassignments in progress",
        ),
        (get_of("/admin/v1/reassignments?limit=0"), 400, "limit must be from 1 to 10000, not 0"),
        (get_of("/admin/v1/brokers/1").replacen("GET", "DELETE", 1), 409, "1 replica: drain it first"),
        (get_of("/admin/v1/brokers/3").replacen("GET", "DELETE", 1), 409, "broker 3 is still running"),
    ] {
        let reply = response_from(fake(&scenario), &request).await;
        assert!(
            reply.starts_with(&format!("HTTP/1.1 {status}")) && reply.contains(expected_text),
            "{request}\n{reply}"
        );
    }
}

#[test]
fn execution_errors_have_their_http_status_and_kafka_error() {
    use ExecutionError as E;
    let error = || check(ErrorCode::NotController.code(), None).unwrap_err();
    let cause = || Box::new(E::Request(error()));
    let partition = TopicPartition { topic: "t".into(), partition: 0 };
    for (failure, status, kafka_error) in [
        (E::Request(error()), 503, Some("NOT_CONTROLLER")),
        (E::Refused { partition, error: error(), others: 0 }, 409, Some("NOT_CONTROLLER")),
        (E::NotThrottled(error()), 409, None),
        (E::NotRolledBack { cause: cause(), error: cause() }, 409, None),
        (E::ThrottleLeft { cause: cause(), error: error() }, 409, None),
        (E::NoneInProgress, 409, Some("NO_REASSIGNMENT_IN_PROGRESS")),
        (E::MetadataLags, 503, None),
    ] {
        let detail = failure.to_string();
        let problem = Problem::from(failure);
        assert_eq!((problem.status, problem.kafka_error, problem.detail), (status, kafka_error, detail));
    }
}
