//! The HTTP API responds to any input and describes errors in a problem document (RFC 9457). Tests
//! every operation in `/openapi.json` with invalid paths, parameters and bodies.
//!
//! The cluster has a topic `orders` and a group `g`, and is unchanged afterwards: mutating
//! operations receive only input that they must reject.

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::http::Api;
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

const JSON: &str = "application/json";
/// One byte more than the API reads.
const BODY_BYTES: usize = (1 << 20) + 1;
/// Longer than a Kafka string with a 16-bit length can be, but short enough for a URL.
const NAME_BYTES: usize = 40_000;
/// Neither the name of anything in the cluster nor the number of a broker or a partition.
const NAMES: [&str; 7] = ["%FF", "", "..", "..%2F..%2Fetc", "%00%0D%0A%1B", "-1", "99999999999999999999"];
const PARAMETERS: [&str; 6] = ["", "x", "-1", "99999999999999999999", "%00%0D%0A", "%"];
/// Invalid for every body field, and for every query parameter that is not a string.
const FRACTION: f64 = 0.5;
const BODIES: [&str; 7] = ["", "{", "hello", "null", "7", "[[]]", r#"{"nonsense":1}"#];

/// Sends invalid input to every operation of node `i`, and asserts that nothing changes.
pub fn is_refused(cluster: &Cluster, i: usize, api: &Api) {
    let state = || ["/topics", "/topics/-/configs", "/brokers/-/configs"].map(|path| api.get(path));
    let before = state();
    let (port, document) = (cluster.nodes[i].http, cluster.get(i, "/openapi.json").unwrap());
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in ["get", "put", "post", "patch", "delete"] {
            // The schema registry is as lenient as Confluent's, and uses Confluent's error format:
            // see `schemas/api.rs`.
            if let Some(described) = item.get(method).filter(|described| described["tags"][0] != "schemas") {
                let method = method.to_uppercase();
                let operation = Operation { port, cluster_id: api.cluster_id(), method, path, described };
                operation.with_unknown_names();
                operation.with_parameters_of_another_type();
                operation.with_unreadable_bodies(&document);
            }
        }
    }
    for (method, path, body) in impossible() {
        let path = if path.starts_with("/admin") { path } else { format!("/v3/clusters/{}{path}", api.cluster_id()) };
        refused(port, method, &path, JSON, &body.to_string());
    }
    assert_eq!(state(), before);
}

/// An operation of the OpenAPI document, and the node to send it to.
struct Operation<'d> {
    port: u16,
    cluster_id: &'d str,
    method: String,
    /// The path, with the names of its parameters in braces.
    path: &'d str,
    described: &'d Value,
}

impl Operation<'_> {
    fn with_unknown_names(&self) {
        let body = if self.takes_body() { "{}" } else { "" };
        let long = "x".repeat(NAME_BYTES);
        for parameter in self.path.split(['{', '}']).skip(1).step_by(2) {
            for name in NAMES.into_iter().chain([long.as_str()]) {
                let path = self.path_with(parameter, name);
                // A number is a valid name for a new queue.
                if parameter == "share_group_id" && self.method == "PUT" && name.parse::<f64>().is_ok() {
                    continue;
                }
                // A group has configs whether it exists or not.
                if parameter == "group_id" && self.method == "GET" {
                    send(self.port, &self.method, &path, JSON, body);
                } else {
                    refused(self.port, &self.method, &path, JSON, body);
                }
            }
        }
    }

    /// Tests only read-only operations: a mutating one need not reject a parameter that it ignores.
    fn with_parameters_of_another_type(&self) {
        if self.method != "GET" {
            return;
        }
        let described = self.described["parameters"].as_array().into_iter().flatten();
        let known = described.filter(|parameter| parameter["in"] == "query");
        for parameter in known.clone().filter(|p| !is_text(p["schema"].get("items").unwrap_or(&p["schema"]))) {
            let name = parameter["name"].as_str().unwrap();
            for value in ["x", "99999999999999999999", &FRACTION.to_string()] {
                self.is_refused_for(name, &format!("?{name}={value}"), "");
            }
        }
        for parameter in known.map(|parameter| parameter["name"].as_str().unwrap()).chain(["nonsense"]) {
            for value in PARAMETERS {
                let path = format!("{}?{parameter}={value}", self.path_with("", ""));
                send(self.port, &self.method, &path, JSON, "");
            }
        }
    }

    fn with_unreadable_bodies(&self, document: &Value) {
        let path = self.path_with("", "");
        if self.takes_body() {
            for body in BODIES {
                send(self.port, &self.method, &path, JSON, body);
            }
            let fields = mistyped(document, &self.described["requestBody"]["content"][JSON]["schema"]);
            assert!(fields.len() > 1 || path.ends_with("/purge"), "{} {path} takes no field", self.method);
            for (place, body) in fields {
                if let Some(field) = place.strip_prefix('.') {
                    self.is_refused_for(field, "", &body.to_string());
                }
            }
        }
        if self.takes_body() || self.method == "POST" {
            assert_eq!(refused(self.port, &self.method, &path, "text/plain", "{}"), 415, "{} {path}", self.method);
        }
        if self.method != "GET" {
            let large = format!("{{{}", " ".repeat(BODY_BYTES - 1));
            refused(self.port, &self.method, &path, JSON, &large);
        }
    }

    fn takes_body(&self) -> bool {
        self.described.get("requestBody").is_some()
    }

    /// Asserts that the request is rejected, and that the error names this field or parameter.
    fn is_refused_for(&self, field: &str, query: &str, body: &str) {
        let path = self.path_with("", "") + query;
        let (status, detail) = send(self.port, &self.method, &path, JSON, body);
        assert!(
            status >= 400 && detail.contains(&format!(" {field}: ")),
            "{} {path} {body}: {status} {detail:.1000}",
            self.method
        );
    }

    /// The path with `value` for `parameter`, and valid values for the other parameters.
    fn path_with(&self, parameter: &str, value: &str) -> String {
        let mut path = String::new();
        for (at, piece) in self.path.split(['{', '}']).enumerate() {
            path += match piece {
                fixed if at % 2 == 0 => fixed,
                name if name == parameter => value,
                "cluster_id" => self.cluster_id,
                "topic" | "topic_name" => "orders",
                "partition" | "partition_id" => "0",
                "broker" | "broker_id" => "1",
                "group" | "group_id" | "consumer_group_id" | "share_group_id" => "g",
                "consumer_id" | "transactional_id" | "user" | "mirror" | "subject" => "nobody",
                "name" => "retention.ms",
                other => panic!("{}: what is there for {other}?", self.path),
            };
        }
        path
    }
}

fn is_text(schema: &Value) -> bool {
    schema["type"] == "string" || schema["type"][0] == "string"
}

/// Every typed location in a schema, such as `.configs[0].name`, each with a value that has the
/// wrong type there.
fn mistyped(document: &Value, schema: &Value) -> Vec<(String, Value)> {
    if let Some(reference) = schema["$ref"].as_str() {
        return mistyped(document, document.pointer(reference.strip_prefix('#').unwrap()).unwrap());
    }
    if let Some(choices) = schema["oneOf"].as_array() {
        return choices.iter().flat_map(|choice| mistyped(document, choice)).collect();
    }
    if schema["type"].is_null() {
        return Vec::new();
    }
    let mut all = vec![(String::new(), json!(FRACTION))];
    for (place, value) in mistyped(document, &schema["items"]) {
        all.push((format!("[0]{place}"), json!([value])));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        for (place, value) in mistyped(document, field) {
            all.push((format!(".{name}{place}"), json!({ name.as_str(): value })));
        }
    }
    all
}

/// Well-formed requests that must be refused. Paths outside `/admin` are relative to the cluster.
fn impossible() -> Vec<(&'static str, String, Value)> {
    let long = "x".repeat(100_000);
    let mut all = Vec::new();
    for name in ["", "..", "a/b", "a\0b", long.as_str()] {
        all.push(("POST", "/topics", json!({ "topic_name": name })));
    }
    for count in [0, i32::MIN, i32::MAX] {
        all.push(("POST", "/topics", json!({ "topic_name": "t", "partitions_count": count })));
    }
    for factor in [0, i16::MIN, i16::MAX] {
        all.push(("POST", "/topics", json!({ "topic_name": "t", "replication_factor": factor })));
    }
    for replicas in [
        json!({ "0": [] }),
        json!({ "0": [1, 1] }),
        json!({ "0": [-1] }),
        json!({ "-1": [1] }),
        json!({ "7": [1] }),
        json!({ "0": [1], "00": [2] }),
        json!([{ "partition_id": 0, "broker_ids": [1] }, { "partition_id": 0, "broker_ids": [2] }]),
        json!([{ "partition_id": 0 }]),
    ] {
        all.push(("POST", "/topics", json!({ "topic_name": "t", "replicas_assignments": replicas })));
    }
    for (name, value) in [("", "1"), (long.as_str(), "1"), ("retention.ms", "-7"), ("retention.ms", long.as_str())] {
        let config = json!({ "name": name, "value": value });
        all.push(("POST", "/topics", json!({ "topic_name": "t", "configs": [config] })));
        all.push(("POST", "/topics/orders/configs:alter", json!({ "data": [config] })));
    }
    let change = json!({ "name": "retention.ms", "value": "1" });
    all.push(("POST", "/topics/orders/configs:alter", json!({ "data": [change, change] })));
    for path in ["/topics/orders/configs/%00", "/brokers/1/configs/%00", "/broker-configs/%00", "/groups/g/configs/%00"]
    {
        all.push(("PUT", path, json!({ "value": "1" })));
    }
    for body in [
        json!({ "cursor": "AAAA" }),
        json!({ "offset": -1 }),
        json!({ "timestamp_ms": -2 }),
        json!({ "offset": 0, "timestamp_ms": 0 }),
        json!({ "partitions": [] }),
        json!({ "partitions": [0, 0] }),
        json!({ "limit": 0 }),
        json!({ "max_bytes": u64::MAX }),
        json!({ "max_time_ms": u32::MAX }),
        json!({ "filter": { "text": long } }),
        json!({ "filter": { "text": "", "parts": [] } }),
        json!({ "filter": { "text": "", "mode": "JSON" } }),
        json!({ "filter": { "text": "(", "mode": "REGEX" } }),
        json!({ "filter": { "text": "(.{1000}){1000}", "mode": "REGEX" } }),
    ] {
        all.push(("POST", "/topics/orders/records:search", body));
    }
    for (partition, offset) in [(0, -1), (-1, 0)] {
        let boundary = json!({ "partition_id": partition, "before_offset": offset });
        all.push(("POST", "/topics/orders/records:delete", json!({ "partitions": [boundary] })));
    }
    for topic_id in ["", "AAAAAAAAAAAAAAAAAAAABw"] {
        let body = json!({ "topic_id": topic_id, "partitions": [{ "partition_id": 0, "before_offset": 0 }] });
        all.push(("POST", "/topics/orders/records:delete", body));
    }
    for path in ["/topics/orders?topic_id=", "/topics/orders?topic_id=AAAAAAAAAAAAAAAAAAAABw"] {
        all.push(("DELETE", path, json!({})));
    }
    for count in [-1, 0, i32::MAX] {
        all.push(("PATCH", "/topics/orders", json!({ "partitions_count": count })));
    }
    all.push(("POST", "/admin/v1/balancer/mode", json!({ "mode": "on" })));
    for topic_id in ["", "AAAAAAAAAAAAAAAAAAAABw"] {
        let planned = json!({
            "topic": "orders", "topic_id": topic_id, "partition": 0, "partition_epoch": 0, "to": [1], "goal": "bytes"
        });
        all.push(("POST", "/admin/v1/balancer/apply", json!({ "moves": [planned] })));
    }
    for body in [
        json!({ "to": "shift" }),
        json!({ "to": "latest", "value": 1 }),
        json!({ "to": "time", "value": -1 }),
        json!({ "to": "offset", "value": -1 }),
        json!({ "to": "latest", "partitions": [0] }),
        json!({ "to": "latest", "topic": "orders", "partitions": [-1] }),
    ] {
        all.push(("POST", "/admin/v1/groups/g/reset/preview", body));
    }
    all.push(("POST", "/admin/v1/groups/g/pause", json!({ "timeout_ms": 0 })));
    all.push(("POST", "/admin/v1/groups/g/resume", json!({ "timeout_ms": u32::MAX })));
    all.push(("POST", "/admin/v1/groups/g/skip", json!({ "topic": "orders", "partition": 0, "count": 0 })));
    all.push(("DELETE", "/admin/v1/groups/g?dry_run=true", json!({})));
    for changes in [json!([]), json!([{ "topic": "orders", "partition": 0, "new_offset": i64::MIN }])] {
        all.push(("POST", "/admin/v1/groups/g/reset", json!({ "changes": changes })));
    }
    for duration_ms in [0, u64::MAX] {
        all.push(("POST", "/admin/v1/brokers/1/maintenance", json!({ "duration_ms": duration_ms, "force": true })));
    }
    for body in [json!({ "password": "" }), json!({ "password": long }), json!({ "password": "p", "iterations": -1 })] {
        all.push(("PUT", "/admin/v1/users/u", body));
    }
    for (entity, limit) in [(json!({}), 1), (json!({ "team": "a" }), 1), (json!({ "user": "u" }), -1)] {
        all.push(("POST", "/admin/v1/quotas", json!({ "entity": entity, "limits": { "producer_byte_rate": limit } })));
    }
    let quota = json!({ "entity": { "user": "u" }, "limits": { "producer_byte_rate": 1 } });
    all.push(("POST", "/admin/v1/quotas?validate_only=true", quota));
    for path in
        ["/admin/v1/history?since=-1", "/admin/v1/history/topics?since=1&since=2", "/admin/v1/history/partitions"]
    {
        all.push(("GET", path, json!({})));
    }
    all.push(("POST", "/admin/v1/audit/verify?node=x", json!({})));
    for path in ["/admin/v1/quorum/add", "/admin/v1/quorum/remove"] {
        all.push(("POST", path, json!({ "node_id": -1 })));
    }
    all.into_iter().map(|(method, path, body)| (method, path.to_owned(), body)).collect()
}

/// Asserts that the request gets a 4xx status, and returns it.
fn refused(port: u16, method: &str, path: &str, kind: &str, body: &str) -> u16 {
    let (status, _) = send(port, method, path, kind, body);
    assert!(status >= 400, "{method} {path:.300} {body:.300}: {status}");
    status
}

/// Returns the status, with the response body on success, or otherwise the detail of the problem
/// document that explains the error.
fn send(port: u16, method: &str, path: &str, kind: &str, body: &str) -> (u16, String) {
    let description = format!("{method} {path:.300} {kind} {body:.300}");
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all((head + body).as_bytes()).unwrap_or_else(|error| panic!("{description}: {error}"));
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap_or_else(|error| panic!("{description}: {error}"));
    let response = String::from_utf8_lossy(&response);
    let (head, text) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{description}: {response:.1000}"));
    let status: u16 = head.split(' ').nth(1).unwrap().parse().unwrap();
    if (200..300).contains(&status) {
        return (status, text.to_owned());
    }
    assert!((400..500).contains(&status), "{description}: {response:.1000}");
    assert!(head.contains("content-type: application/problem+json"), "{description}: {response:.1000}");
    let problem: Value =
        serde_json::from_str(text).unwrap_or_else(|error| panic!("{description}: {error}: {response:.1000}"));
    let is_filled = |field: &str| problem[field].as_str().is_some_and(|text| !text.is_empty());
    assert!(
        problem["status"] == status && is_filled("title") && is_filled("detail"),
        "{description}: {response:.1000}"
    );
    (status, problem["detail"].as_str().unwrap().to_owned())
}
