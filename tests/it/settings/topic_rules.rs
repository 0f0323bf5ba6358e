//! Tests the limits that `topic.rules.*` sets on topics' names, sizes and retention, and
//! `deletion.protection.enable`, as clients and operators meet them.

use super::{TOPIC, alter, described};
use crate::harness::{Cluster, agent, call};
use crate::mirroring::{assert_contains, exits, run};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::MetadataRequest;
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use serde_json::{Value, json};
use ureq::http::Request;

/// Sends a request below the cluster's `/v3` path that must be refused. Returns the text that the
/// console shows.
fn http_refusal(cluster: &Cluster, method: &str, path: &str, body: &Value) -> String {
    let id = cluster.get(0, "/v3/clusters").unwrap()["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let url = cluster.url(0, &format!("/v3/clusters/{id}/{path}"));
    let request = Request::builder().method(method).uri(url).header("content-type", "application/json");
    let agent = agent();
    let request = agent.configure_request(request.body(body.to_string()).unwrap()).http_status_as_error(false);
    let mut response = agent.run(request.build()).unwrap();
    let problem: Value = serde_json::from_str(&response.body_mut().read_to_string().unwrap()).unwrap();
    assert_eq!(
        (response.status().as_u16(), problem["kafka_error"].as_str()),
        (400, Some("POLICY_VIOLATION")),
        "{problem}"
    );
    problem["detail"].as_str().unwrap().to_owned()
}

#[test]
fn every_interface_names_the_rule_also_after_a_failover() {
    let mut cluster = Cluster::start(3);
    run(&cluster, "topic create old --partitions 1 --replication-factor 1 --config retention.ms=-1");
    let rules = [
        r"name.pattern=(dlq\.)?app\..+",
        "max.partitions=2",
        "min.replication.factor=2",
        "min.retention.ms=1h",
        "max.retention.ms=30d",
        "min.retention.bytes=1MiB",
    ];
    run(&cluster, &format!("config set broker all topic.rules.{}", rules.join(" topic.rules.")));
    run(&cluster, "topic create app.a --partitions 1");
    for (command, rule) in [
        ("topic create other", "name.pattern"),
        ("topic create app.b --partitions 3", "max.partitions=2"),
        ("topic create app.b --replication-factor 1", "min.replication.factor=2"),
        ("queue create other", "name.pattern"),
        ("reassign replication-factor 1 --topic app.a --dry-run", "min.replication.factor=2"),
        ("config set topic app.a retention.ms=1m --yes", "min.retention.ms=3600000"),
        ("config set topic app.a retention.bytes=1 --dry-run", "min.retention.bytes=1048576"),
        ("config set broker all log.retention.ms=-1", "max.retention.ms=2592000000"),
    ] {
        assert_contains(&exits(1, &cluster, command), &["POLICY_VIOLATION", &format!("topic.rules.{rule}")]);
    }
    for (method, path, body, rule) in [
        ("POST", "topics", json!({ "topic_name": "other" }), "name.pattern"),
        ("PATCH", "topics/old", json!({ "partitions_count": 3 }), "max.partitions"),
        ("PUT", "topics/old/configs/retention.ms", json!({ "value": "1" }), "min.retention.ms"),
        ("PUT", "share-groups/app.q", json!({ "partitions_count": 3 }), "max.partitions"),
    ] {
        assert_contains(&http_refusal(&cluster, method, path, &body), &[&format!("topic.rules.{rule}")]);
    }

    let port = cluster.nodes[0].kafka;
    let topics =
        ["other", "app.auto"].map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request =
        MetadataRequest { topics: Some(topics.into()), allow_auto_topic_creation: true, ..Default::default() };
    let codes = Vec::from_iter(call(port, 12, &request).topics.iter().map(|topic| topic.error_code));
    assert_eq!(codes, [ErrorCode::InvalidTopicException.code(), ErrorCode::LeaderNotAvailable.code()]);
    cluster.until("the log names the rule", || {
        std::fs::read_to_string(cluster.log(0)).unwrap().contains("refuses topic other").then_some(())
    });

    cluster.produce("old", 0..3);
    assert_eq!(alter(port, (TOPIC, "old"), "compression.type", "lz4"), (0, None));
    // This also creates `__consumer_offsets`, which breaks several rules.
    run(&cluster, "queue create app.jobs");
    cluster.until("the dead-letter topic is known", || {
        cluster.get(0, "/admin/v1/topics?search=dlq")?.to_string().contains("dlq.app.jobs").then_some(())
    });
    assert_eq!(described(port, (TOPIC, "dlq.app.jobs"), "retention.ms").0, "2592000000");

    run(&cluster, "config set broker all topic.rules.max.retention.bytes=1GiB");
    let old = cluster.until("a controller", || cluster.controller(0));
    cluster.terminate(old);
    cluster.until("another controller", || cluster.controller((old + 1) % 3).filter(|new| *new != old));
    assert_contains(&exits(1, &cluster, "topic create app.c"), &["topic.rules.max.retention.bytes", "set its own"]);
    run(&cluster, "topic create app.c --config retention.bytes=1GiB");
}

#[test]
fn a_protected_topic_survives_every_deletion() {
    let cluster = Cluster::start(1);
    run(&cluster, "queue create jobs --partitions 1");
    run(&cluster, "config set topic jobs deletion.protection.enable=true");
    cluster.produce("jobs", 0..3);
    let unset = "config unset topic jobs deletion.protection.enable";
    assert_contains(&exits(1, &cluster, "topic delete jobs --yes"), &["POLICY_VIOLATION", unset]);
    assert_contains(&http_refusal(&cluster, "DELETE", "topics/jobs", &json!({})), &[unset]);
    let deleted = run(&cluster, "queue delete jobs --yes --output json");
    assert_contains(&deleted, &["deletion.protection.enable=true protects it", "dlq.jobs"]);
    assert_eq!(cluster.consume("jobs").len(), 3);
    run(&cluster, unset);
    run(&cluster, "topic delete jobs --yes");
}
