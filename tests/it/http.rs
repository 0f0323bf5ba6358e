//! The cluster in the resource model of Confluent's REST API. The tested node is not the
//! controller, so it must get its responses from other nodes.

use crate::harness::{Cluster, agent, call, metadata};
use crate::{bad_input, conflicts};
use rookery_protocol::messages::data::assignment::{ConsumerProtocolAssignment, TopicPartition};
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use rookery_protocol::messages::sync_group::SyncGroupRequestAssignment;
use rookery_protocol::messages::{JoinGroupRequest, SyncGroupRequest};
use serde_json::{Value, json};
use ureq::http::Request;

/// The API of one node.
pub struct Api {
    node: String,
    /// `/v3/clusters/ID`.
    cluster: String,
}

impl Api {
    pub fn of(cluster: &Cluster, i: usize) -> Api {
        let node = format!("http://127.0.0.1:{}", cluster.nodes[i].http);
        let clusters = cluster.get(i, "/v3/clusters").unwrap();
        let id = clusters["data"][0]["cluster_id"].as_str().unwrap();
        Api { node, cluster: format!("/v3/clusters/{id}") }
    }

    pub fn cluster_id(&self) -> &str {
        self.cluster.rsplit('/').next().unwrap()
    }

    /// Returns the status and the JSON objects of the response. `path` is relative to the cluster
    /// resource, unless it starts with `/admin`.
    pub fn request(&self, method: &str, path: &str, body: &str) -> (u16, Vec<Value>) {
        let cluster = if path.starts_with("/admin") { "" } else { &self.cluster };
        let request = Request::builder().method(method).uri(format!("{}{cluster}{path}", self.node));
        let request = if body.is_empty() { request } else { request.header("content-type", "application/json") };
        let agent = agent();
        let request = agent.configure_request(request.body(body).unwrap()).http_status_as_error(false);
        let mut response = agent.run(request.build()).unwrap();
        let text = response.body_mut().read_to_string().unwrap();
        let objects = serde_json::Deserializer::from_str(&text).into_iter().collect::<Result<_, _>>();
        (response.status().as_u16(), objects.unwrap_or_else(|_| panic!("{method} {path}: {text}")))
    }

    /// Gets a resource, which must exist.
    pub fn get(&self, path: &str) -> Value {
        let (status, mut found) = self.request("GET", path, "");
        assert_eq!(status, 200, "{path}: {found:?}");
        found.remove(0)
    }

    /// A field of every resource of a list, over all its pages.
    pub fn all(&self, path: &str, field: &str) -> Vec<Value> {
        let (mut found, mut next) = (Vec::new(), Some(path.to_owned()));
        while let Some(path) = next {
            let page = self.get(&path);
            found.extend(page["data"].as_array().unwrap().iter().map(|resource| resource[field].clone()));
            let begins = format!("{}{}", self.node, self.cluster);
            next = page["metadata"]["next"].as_str().map(|url| url.strip_prefix(&begins).unwrap().to_owned());
        }
        found
    }
}

#[test]
fn any_node_serves_the_resources_of_the_whole_cluster() {
    let cluster = Cluster::start(3);
    let controller = cluster.until("a controller", || cluster.controller(0));
    let i = (controller + 1) % 3;
    let api = Api::of(&cluster, i);

    let topic = json!({ "topic_name": "orders", "partitions_count": 3, "configs": [
        { "name": "retention.ms", "value": "3600000" },
        { "name": "max.message.bytes", "value": "2000" },
    ] });
    assert_eq!(
        api.request("POST", "/topics", &json!({ "topic_name": "orders", "validate_only": true }).to_string()).0,
        200
    );
    let quick =
        json!({ "topic_name": "q", "validate_only": true, "configs": [{ "name": "durability", "value": "os" }] });
    assert_eq!(api.request("POST", "/topics", &quick.to_string()).1[0]["durability"], "os");
    let (status, created) = api.request("POST", "/topics", &topic.to_string());
    assert_eq!(
        (status, &created[0]["partitions_count"], &created[0]["replication_factor"]),
        (201, &json!(3), &json!(3))
    );
    assert_eq!(api.get("/topics/orders"), created[0], "it is known here at once");
    let allowed = api.get("/topics/orders?include_authorized_operations=true")["authorized_operations"].clone();
    let all = ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"];
    assert_eq!(allowed, json!(all), "there are no ACLs");
    let (status, refused) = api.request("POST", "/topics", &topic.to_string());
    assert_eq!(
        (status, &refused[0]["error_code"], &refused[0]["kafka_error"]),
        (400, &json!(40002), &json!("TOPIC_ALREADY_EXISTS"))
    );
    cluster.wait_in_sync(i);

    configs(&api, (i + 1) % 3 + 1);
    records(&api);
    groups(&cluster, i, &api);
    consumers(&cluster, &api);
    log_level(&cluster, i, &api);

    for name in ["a", "b", "c"] {
        assert_eq!(api.request("POST", "/topics", &json!({ "topic_name": name }).to_string()).0, 201);
    }
    assert_eq!(api.all("/topics?page_size=2", "topic_name"), ["__consumer_offsets", "a", "b", "c", "orders"]);
    assert_eq!(api.all("/brokers?page_size=1", "broker_id"), [1, 2, 3]);
    assert_eq!(api.all("/topics/-/partitions/-/reassignment", "topic_name"), Vec::<Value>::new());
    let (status, grown) = api.request("PATCH", "/topics/a", r#"{"partitions_count":5}"#);
    assert_eq!((status, &grown[0]["partitions_count"]), (200, &json!(5)), "{grown:?}");
    let (status, refused) = api.request("PATCH", "/topics/a", r#"{"partitions_count":2}"#);
    assert_eq!((status, &refused[0]["kafka_error"]), (400, &json!("INVALID_PARTITIONS")));
    assert_eq!(api.request("DELETE", "/topics/a", ""), (204, vec![]));
    assert_eq!(api.request("GET", "/topics/a", "").0, 404);
    all_configs(&api);

    conflicts::one_of_two_wins(&cluster);
    bad_input::is_refused(&cluster, i, &api);
}

/// Checks the configs of a topic, of another broker, and of all brokers.
fn configs(api: &Api, broker: usize) {
    let path = "/topics/orders/configs/retention.ms";
    let of_topic = |value: &str| {
        let config = api.get(path);
        assert_eq!((&config["value"], &config["source"]), (&json!(value), &json!("DYNAMIC_TOPIC_CONFIG")), "{config}");
    };
    of_topic("3600000");
    assert_eq!(api.request("PUT", path, r#"{"value":"7200000"}"#).0, 204);
    of_topic("7200000");
    let (status, refused) = api.request("PUT", path, r#"{"value":"soon"}"#);
    assert_eq!((status, &refused[0]["kafka_error"]), (400, &json!("INVALID_CONFIG")), "{refused:?}");
    // If one change is invalid, none is applied.
    let half =
        json!({ "data": [{ "name": "retention.ms", "operation": "DELETE" }, { "name": "nonsense", "value": "1" }] });
    assert_eq!(api.request("POST", "/topics/orders/configs:alter", &half.to_string()).0, 400);
    of_topic("7200000");
    assert_eq!(api.request("DELETE", path, "").0, 204);
    assert_eq!(api.get(path)["is_default"], true);
    assert_eq!(api.request("GET", "/topics/orders/configs/nonsense", "").0, 404);

    let own = api.get(&format!("/brokers/{broker}/configs/node.id"));
    assert_eq!((&own["value"], &own["is_read_only"]), (&json!(broker.to_string()), &json!(true)));
    assert_eq!(api.request("PUT", "/broker-configs/log.retention.ms", r#"{"value":"1000000"}"#).0, 204);
    let shared = api.all("/broker-configs", "name");
    assert!(shared.contains(&json!("log.retention.ms")), "{shared:?}");
}

/// The config listing for all topics, or all brokers, equals the individual listings concatenated,
/// even when a page ends in the middle of one.
fn all_configs(api: &Api) {
    for (owners, id) in [("topics", "topic_name"), ("brokers", "broker_id")] {
        let of = |owner: &Value| {
            let owner = owner.as_str().map_or_else(|| owner.to_string(), str::to_owned);
            api.all(&format!("/{owners}/{owner}/configs"), "metadata")
        };
        let each: Vec<Value> = api.all(&format!("/{owners}"), id).iter().flat_map(of).collect();
        assert_eq!(api.all(&format!("/{owners}/-/configs?page_size=100"), "metadata"), each);
    }
}

fn records(api: &Api) {
    // One record is older than the default retention.
    assert_eq!(api.request("PUT", "/topics/orders/configs/retention.ms", r#"{"value":"-1"}"#).0, 204);
    let one = r#"{"partition_id":1,"headers":[{"name":"h","value":"AAE="}],"key":{"type":"BINARY","data":"/w=="},
        "value":{"type":"JSON","data":{"b":1, "a":12345678901234567890123}},"timestamp":"2026-03-01T14:02:11Z"}"#;
    let (status, responses) = api.request("POST", "/topics/orders/records", one);
    assert_eq!((status, &responses[0]["error_code"]), (200, &json!(200)), "{responses:?}");
    assert_eq!((&responses[0]["partition_id"], &responses[0]["offset"]), (&json!(1), &json!(0)));
    assert_eq!(responses[0]["key"], json!({ "type": "BINARY", "size": 1 }));
    let record = api.get("/topics/orders/partitions/1/records")["data"][0].clone();
    assert_eq!(record["key"], json!({ "type": "BINARY", "data": "/w==" }));
    let stored = r#"{"b":1, "a":12345678901234567890123}"#;
    assert_eq!(record["value"], json!({ "type": "STRING", "data": stored }), "as it was sent");
    assert_eq!(
        (&record["timestamp"], &record["headers"][0]["value"]),
        (&json!("2026-03-01T14:02:11.000Z"), &json!("AAE="))
    );

    // A stream of records: one is too large for the topic, and the others still succeed.
    let value = |n: usize| if n == 7 { "x".repeat(3000) } else { format!("v{n}") };
    let stream =
        (0..50).map(|n| json!({ "partition_id": 0, "value": { "type": "STRING", "data": value(n) } }).to_string());
    let (_, responses) = api.request("POST", "/topics/orders/records", &stream.collect::<String>());
    let codes: Vec<_> = responses.iter().map(|response| response["error_code"].as_u64().unwrap()).collect();
    let expected: Vec<u64> = (0..50).map(|n| if n == 7 { 413 } else { 200 }).collect();
    assert_eq!(codes, expected);
    let read = api.all("/topics/orders/partitions/0/records?limit=20", "value");
    let written: Vec<_> = (0..50).filter(|n| *n != 7).map(|n| json!({ "type": "STRING", "data": value(n) })).collect();
    assert_eq!(read, written);
    let ends = api.get("/topics/orders/partitions/0/offset");
    assert_eq!((&ends["earliest_offset"], &ends["latest_offset"]), (&json!(0), &json!(49)));

    // A batch of records: the response lists successes and failures by id.
    let entry =
        |id: &str, data: &str| json!({ "id": id, "partition_id": 2, "value": { "type": "BINARY", "data": data } });
    let entries =
        [entry("good", "AAE="), entry("no base64", "%"), entry("too large", &"A".repeat(4000)), entry("b", "")];
    let (status, responses) =
        api.request("POST", "/topics/orders/records:batch", &json!({ "entries": entries }).to_string());
    assert_eq!(status, 207, "{responses:?}");
    let field = |list: &str, field: &str| -> Vec<Value> {
        responses[0][list].as_array().unwrap().iter().map(|entry| entry[field].clone()).collect()
    };
    assert_eq!(
        (field("successes", "id"), field("successes", "offset")),
        (vec!["good".into(), "b".into()], vec![0.into(), 1.into()])
    );
    assert_eq!(field("failures", "id"), ["no base64", "too large"]);
    assert_eq!(field("failures", "error_code"), [400, 413]);
    assert_eq!(responses[0]["successes"][0]["value"], json!({ "type": "BINARY", "size": 2 }));
    assert!(responses[0]["successes"][0].get("error_code").is_none(), "{responses:?}");

    // Kafka's default partitioner chooses the same partition for this key.
    let (_, responses) = api.request("POST", "/topics/orders/records", r#"{"key":{"type":"STRING","data":"foobar"}}"#);
    assert_eq!(responses[0]["partition_id"], (-790_332_482_i32 & i32::MAX) % 3, "{responses:?}");
}

fn groups(cluster: &Cluster, i: usize, api: &Api) {
    cluster.until("an offset is committed", || {
        (0..3).any(|broker| cluster.commit_offset(broker, "orders", 9) == "NONE").then_some(())
    });
    assert_eq!(api.all("/consumer-groups", "consumer_group_id"), ["g"], "through node {}", i + 1);
    let group = api.get("/consumer-groups/g");
    assert_eq!((&group["state"], &group["is_simple"]), (&json!("EMPTY"), &json!(true)));
    let lag = api.get("/consumer-groups/g/lags/orders/partitions/0");
    assert_eq!((&lag["current_offset"], &lag["log_end_offset"], &lag["lag"]), (&json!(9), &json!(50), &json!(41)));
    let summary = api.get("/consumer-groups/g/lag-summary");
    let partitions = api.all("/topics/orders/partitions", "partition_id").len();
    assert_eq!((&summary["total_lag"], &summary["partitions_without_offset"]), (&json!(41), &json!(partitions - 1)));
    assert_eq!(api.all("/consumer-groups/g/consumers", "consumer_id"), Vec::<Value>::new());
    assert_eq!(api.request("GET", "/consumer-groups/other", "").0, 404);
}

/// Joins `g` as its only member, assigned partitions 0 and 2 of `orders`. Returns the member id, or
/// `None` if `port` is not the coordinator's.
fn join(port: u16) -> Option<String> {
    let request = JoinGroupRequest {
        group_id: "g".into(),
        // It sends no heartbeats.
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 60_000,
        group_instance_id: Some("first".into()),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = Some(call(port, 5, &request)).filter(|joined| joined.error_code == 0)?;
    let assigned_partitions = vec![TopicPartition { topic: "orders".into(), partitions: vec![2, 0] }];
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None }.to_bytes(0).unwrap();
    let request = SyncGroupRequest {
        group_id: request.group_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: request.group_instance_id,
        assignments: vec![SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment }],
        ..Default::default()
    };
    (call(port, 3, &request).error_code == 0).then(|| joined.member_id.to_string())
}

fn consumers(cluster: &Cluster, api: &Api) {
    let id = cluster.until("a member has joined", || cluster.nodes.iter().find_map(|node| join(node.kafka)));
    let group = api.get("/consumer-groups/g");
    assert_eq!(json!([group["state"], group["partition_assignor"]]), json!(["STABLE", "range"]));
    assert_eq!(group["is_simple"], false);
    let path = format!("/consumer-groups/g/consumers/{id}");
    let consumer = api.get(&path);
    assert_eq!(api.get("/consumer-groups/g/consumers")["data"], json!([consumer]));
    for resource in [consumer, api.get("/consumer-groups/g/lags/orders/partitions/0")] {
        assert_eq!(
            [&resource["consumer_id"], &resource["instance_id"], &resource["client_id"]],
            [id.as_str(), "first", "test"]
        );
    }
    assert_eq!(api.all(&format!("{path}/assignments?page_size=1"), "partition_id"), [0, 2]);
    let assignment = api.get(&format!("{path}/assignments/orders/partitions/2"));
    assert_eq!([&assignment["consumer_id"], &assignment["topic_name"]], [id.as_str(), "orders"]);
    assert_eq!(api.get(&format!("{path}/assignments"))["data"][1], assignment);
    assert_eq!(api.request("GET", &format!("{path}/assignments/orders/partitions/1"), "").0, 404);
}

fn log_level(cluster: &Cluster, i: usize, api: &Api) {
    let path = "/admin/v1/log/level";
    let logs_connections = || {
        metadata(cluster.nodes[i].kafka);
        let log = std::fs::read_to_string(cluster.log(i)).unwrap();
        log.lines().any(|line| line.contains("DEBUG") && line.contains("connection closed"))
    };
    assert!(!logs_connections());
    let (before, level) = (api.get(path), json!({ "level": "info,rookery::net=debug" }));
    assert_eq!(api.request("PUT", path, &level.to_string()).0, 200);
    assert_eq!(api.get(path), level);
    cluster.until("a debug line", || logs_connections().then_some(()));
    assert_eq!(api.request("PUT", path, &before.to_string()), (200, vec![before]));
}
