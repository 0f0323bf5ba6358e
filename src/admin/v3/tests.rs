//! Confluent's REST API: responses that come from the metadata, and requests that are refused
//! before they reach a broker. Tests that need brokers are in `tests/it/http.rs`.

use super::super::tests::{Fake, get_of, post_of, response_from};
use rookery_testing::scenario::Scenario;
use serde_json::{Value, json};

const JSON: &str = "content-type: application/json\r\n";

/// A cluster with these topics on brokers 2 and 3, and the path of its v3 resource.
fn cluster(topics: &[&str]) -> (Scenario, String) {
    let mut scenario = Scenario::with_brokers(3);
    topics.iter().for_each(|topic| scenario.create(topic, &[2, 3]));
    let id = scenario.image.cluster.cluster_id().unwrap().to_string();
    (scenario, format!("/v3/clusters/{id}"))
}

async fn get(scenario: &Scenario, path: &str) -> Value {
    let fake = Fake { image: scenario.image.clone(), ..Fake::default() };
    let reply = response_from(fake, &get_of(path)).await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{path}: {reply}");
    serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[tokio::test]
async fn resources_look_as_confluents_clients_expect_them() {
    let (scenario, base) = cluster(&["orders"]);
    let id = base.rsplit('/').next().unwrap();
    let (url, crn) = (format!("http://n{base}"), format!("crn:///kafka={id}"));
    let topic = json!({
        "kind": "KafkaTopic",
        "metadata": { "self": format!("{url}/topics/orders"), "resource_name": format!("{crn}/topic=orders") },
        "cluster_id": id,
        "topic_name": "orders",
        "is_internal": false,
        "replication_factor": 2,
        "partitions_count": 1,
        "durability": "fsync",
        "partitions": { "related": format!("{url}/topics/orders/partitions") },
        "configs": { "related": format!("{url}/topics/orders/configs") },
        "partition_reassignments": { "related": format!("{url}/topics/orders/partitions/-/reassignment") },
    });
    assert_eq!(get(&scenario, &format!("{base}/topics/orders")).await, topic);
    let list = json!({
        "kind": "KafkaTopicList",
        "metadata": { "self": format!("{url}/topics"), "next": null },
        "data": [topic],
    });
    assert_eq!(get(&scenario, &format!("{base}/topics")).await, list);
    let partition = get(&scenario, &format!("{base}/topics/orders/partitions/0")).await;
    let within = format!("{url}/topics/orders/partitions/0");
    assert_eq!(partition["leader"]["related"], format!("{within}/replicas/2"));
    let replica = json!({
        "kind": "KafkaReplica",
        "metadata": {
            "self": format!("{within}/replicas/3"),
            "resource_name": format!("{crn}/topic=orders/partition=0/replica=3"),
        },
        "cluster_id": id,
        "topic_name": "orders",
        "partition_id": 0,
        "broker_id": 3,
        "is_leader": false,
        "is_in_sync": true,
        "broker": { "related": format!("{url}/brokers/3") },
    });
    assert_eq!(get(&scenario, &format!("{base}/topics/orders/partitions/0/replicas")).await["data"][1], replica);
    assert_eq!(get(&scenario, &format!("{base}/brokers/3/partition-replicas")).await["data"], json!([replica]));
    let clusters = get(&scenario, "/v3/clusters").await;
    assert_eq!(clusters["metadata"]["self"], "http://n/v3/clusters");
    assert_eq!(clusters["data"], json!([get(&scenario, &base).await]));
    assert_eq!(clusters["data"][0]["controller"]["related"], format!("{url}/brokers/2"));
    let broker = get(&scenario, &format!("{base}/brokers/1")).await;
    assert_eq!((&broker["host"], &broker["port"]), (&json!("localhost"), &json!(9092)));
}

#[tokio::test]
async fn paging_continues_from_its_cursor_while_topics_are_created() {
    let names: Vec<String> = (0..25).map(|n| format!("t-{n:02}")).collect();
    let (mut scenario, base) = cluster(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let mut next = Some(format!("{base}/topics?page_size=10"));
    let mut found = Vec::new();
    while let Some(path) = next {
        let page = get(&scenario, &path).await;
        let data = page["data"].as_array().unwrap();
        assert!(data.len() <= 10);
        found.extend(data.iter().map(|topic| topic["topic_name"].as_str().unwrap().to_owned()));
        next = page["metadata"]["next"].as_str().map(|url| url.strip_prefix("http://n").unwrap().to_owned());
        // One new topic sorts after the cursor, and one before it.
        if found.len() == 10 {
            scenario.create("t-09-late", &[1]);
            scenario.create("a", &[1]);
        }
    }
    let mut expected = names;
    expected.insert(10, "t-09-late".to_owned());
    assert_eq!(found, expected);
}

#[tokio::test]
async fn an_invalid_request_gets_an_error_that_names_its_cause() {
    let (mut scenario, base) = cluster(&["orders"]);
    scenario.kill(3);
    let post = |path: &str, body: &str| post_of(&format!("{base}{path}"), JSON, body);
    let get = |path: &str| get_of(&format!("{base}{path}"));
    let (records, batch) = ("/topics/orders/records", "/topics/orders/records:batch");
    let v2 = |path: &str, format: &str, records: &str| {
        let headers = format!("content-type: application/vnd.kafka.{format}.v2+json\r\n");
        post_of(&format!("/topics/{path}"), &headers, &format!("{{\"records\":[{records}]}}"))
    };
    let long = format!("{{{}", " ".repeat(24 << 20));
    let acl = r#"{"resource_type":"TOPIC","resource_name":"t","pattern_type":"LITERAL","principal":"User:a",
                  "host":"*","operation":"READ","permission":"ALLOW"}"#;
    for (request, status, error_code, part) in [
        (get_of("/v3/clusters/other"), 404, 404, "cluster_id"),
        (get("/topics/nothing"), 404, 40403, "there is no topic `nothing`"),
        (get("/topics/orders/partitions/1"), 404, 40403, "has no partition 1"),
        (get("/topics/orders/partitions/x"), 400, 400, "partition_id must be a number, not `x`"),
        (get("/topics/%FF"), 400, 400, "topic_name"),
        (get("/topics/orders?include_authorized_operations=maybe"), 400, 400, "include_authorized_operations"),
        (get("/topics?page_size=0"), 400, 400, "page_size"),
        (get("/topics?page_size=ten"), 400, 400, "page_size"),
        (get("/topics/orders/partitions?page_token=x"), 400, 400, "page_token"),
        (get("/topics/-/configs?page_token=orders"), 400, 400, "page_token"),
        (get("/brokers/-/configs?page_token=x:log.dirs"), 400, 400, "page_token"),
        (get("/acls"), 400, 40002, "SECURITY_DISABLED"),
        (post("/acls", acl), 400, 40002, "SECURITY_DISABLED"),
        (post("/acls", "{}"), 400, 40002, "SECURITY_DISABLED"),
        (post("/acls", "{}"), 400, 40002, "resource_type"),
        (post("/acls:batch", "{"), 400, 40002, "SECURITY_DISABLED"),
        (post("/acls:batch", "{\"data\":[]}"), 400, 40002, "SECURITY_DISABLED"),
        (get("/brokers/3"), 404, 404, "broker 3 is not in service"),
        (get("/topics/orders/partitions/0/replicas/1"), 404, 404, "no replica"),
        (get("/topics/orders/partitions/0/records?limit=0"), 400, 400, "limit"),
        (get("/topics/orders/partitions/0/records?offset=-1"), 400, 400, "offset"),
        (get("/topics/orders/partitions/0/records?from=1"), 400, 400, "from"),
        (post("/topics", "{\"topic_name\":\"t\",\"partition_count\":3}"), 422, 422, "partition_count"),
        (post("/topics", "{\"topic_name\":\"t\",\"partitions_count\":\"three\"}"), 422, 422, "partitions_count"),
        (
            post("/topics", "{\"topic_name\":\"t\",\"replicas_assignments\":{\"a\":[1]}}"),
            400,
            400,
            "replicas_assignments",
        ),
        (post("/topics/orders/configs:alter", "{\"data\":[{\"name\":\"a\"}]}"), 400, 400, "the value of `a`"),
        (post(records, ""), 422, 422, "at least one record"),
        (post(records, "hello"), 400, 400, "each record must be a JSON object"),
        (post(records, "{\"value\":"), 400, 400, "ends inside a record"),
        (post("/topics/nothing/records", "{}"), 404, 40403, "there is no topic `nothing`"),
        (post(records, &long), 413, 413, "larger than"),
        (post("/topics/nothing/records:batch", "{\"entries\":[]}"), 404, 40403, "there is no topic `nothing`"),
        (post(batch, "{\"entries\":[]}"), 422, 422, "not 0"),
        (post(batch, &format!("{{\"entries\":[{}]}}", ["{\"id\":\"1\"}"; 11].join(","))), 422, 422, "not 11"),
        (post(batch, "{\"entries\":[{\"id\":\"1\"},{\"id\":\"1\"}]}"), 422, 422, "duplicate id `1`"),
        (post(batch, "{\"entries\":[{\"id\":\"\"}]}"), 422, 422, "1 to 80 characters"),
        (post(batch, "{\"entries\":[{\"value\":{}}]}"), 422, 422, "entries[0]"),
        (post(batch, &long), 413, 413, "memory.budget"),
        (post("/topics", &long[..=1 << 20]), 413, 413, "larger than"),
        (v2("nothing", "json", "{}"), 404, 40401, "there is no topic"),
        (v2("orders/partitions/1", "json", "{}"), 404, 40402, "no partition 1"),
        (v2("orders", "json", r#"{},{"partition":1}"#), 404, 40402, "no partition 1"),
        (v2("orders", "avro", "{}"), 415, 415, "schema"),
        (v2("orders", "json", ""), 422, 422, "not 0"),
        (v2("orders", "json", &("{},".repeat(100_000) + "{}")), 422, 422, "not 100001"),
        (v2("orders", "json", r#"{"valeu":1}"#), 422, 422, "valeu"),
        (v2("orders", "binary", r#"{},{"value":"%"}"#), 400, 400, "records[1].value"),
        (v2("orders", "json", "{}").replace("host:", "origin: http://other\r\nhost:"), 403, 403, "Origin"),
    ] {
        let fake = Fake { image: scenario.image.clone(), ..Fake::default() };
        let reply = response_from(fake, &request).await;
        let request = &request[..request.len().min(300)];
        assert!(reply.starts_with(&format!("HTTP/1.1 {status}")), "{request}\n{reply}");
        let problem: Value = serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap();
        assert_eq!((&problem["error_code"], &problem["status"]), (&json!(error_code), &json!(status)), "{request}");
        assert!(problem["message"].as_str().unwrap().contains(part), "{request}\n{reply}");
    }
}

/// A POST with a chunked body.
fn stream_of(path: &str, body: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nhost: n\r\nconnection: close\r\n{JSON}transfer-encoding: chunked");
    format!("{head}\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
}

#[tokio::test]
async fn each_invalid_record_of_a_stream_gets_its_error_in_order() {
    let (scenario, base) = cluster(&["orders"]);
    let body = [
        r#"{"partition_id":"0"}"#,
        r#"{"partition_id":9}"#,
        r#"{"value":{"type":"AVRO","data":1}}"#,
        r#"{"value":{"data":"x"}}"#,
        r#"{"value":{"type":"STRING","data":1}}"#,
        r#"{"key":{"type":"BINARY","data":"%"}}"#,
        r#"{"headers":[{"name":"h","value":"%"}]}"#,
        r#"{"timestamp":"yesterday"}"#,
        r#"{"valeu":{}}"#,
    ];
    let fake = Fake { image: scenario.image.clone(), ..Fake::default() };
    let reply = response_from(fake, &stream_of(&format!("{base}/topics/orders/records"), &body.concat())).await;
    assert!(reply.starts_with("HTTP/1.1 200"), "{reply}");
    let responses: Vec<Value> =
        reply.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap()).collect();
    let parts =
        ["partition_id", "has no partition 9", "AVRO", "type", "value.data", "key.data", "`h`", "timestamp", "valeu"];
    assert_eq!(responses.len(), parts.len(), "{reply}");
    for (reply, part) in responses.iter().zip(parts) {
        let code = reply["error_code"].as_u64().unwrap();
        assert!(code == 400 || code == 40403, "{reply}");
        assert!(reply["message"].as_str().unwrap().contains(part), "{part}: {reply}");
    }
}

#[tokio::test]
async fn the_schema_describes_a_rejected_record() {
    let (scenario, base) = cluster(&["orders"]);
    let fake = Fake { image: scenario.image.clone(), ..Fake::default() };
    let response = response_from(fake, &stream_of(&format!("{base}/topics/orders/records"), r#"{"key":7}"#)).await;
    let rejected: Value = serde_json::from_str(response.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
    let document = get(&scenario, "/openapi.json").await;
    let schema = &document["components"]["schemas"]["ProduceResponse"];
    assert_eq!(schema["required"], json!(["error_code"]));
    assert_eq!(rejected.as_object().unwrap().keys().collect::<Vec<_>>(), ["error_code", "message"]);
    for (field, kind) in [("error_code", "integer"), ("message", "string"), ("offset", "integer")] {
        assert_eq!(schema["properties"][field]["type"], kind, "{schema}");
    }
}

#[tokio::test]
async fn every_route_with_a_body_ignores_a_byte_order_mark() {
    let (scenario, base) = cluster(&["records"]);
    let document = get(&scenario, "/openapi.json").await;
    let mut routes = 0;
    for (path, item) in document["paths"].as_object().unwrap() {
        let path = path.replace("/v3/clusters/{cluster_id}", &base).replace("{topic_name}", "records");
        let path = path.split('/').map(|s| if s.starts_with('{') { "2" } else { s }).collect::<Vec<_>>().join("/");
        for method in ["post", "put", "patch"].into_iter().filter(|method| item[method]["requestBody"].is_object()) {
            // Truncated JSON: the error shows that the parser got past the mark, and nothing runs.
            let request = post_of(&path, JSON, "\u{feff}{").replacen("POST", &method.to_uppercase(), 1);
            let response = response_from(Fake { image: scenario.image.clone(), ..Fake::default() }, &request).await;
            let is_parsed = response.contains("EOF while parsing an object") || response.contains("inside a record");
            assert!(is_parsed, "{method} {path}: {response}");
            routes += 1;
        }
    }
    assert!(routes >= 15, "{routes}");
}
