//! What log shippers, proxies and scripts send to the HTTP API.

use crate::harness::{Cluster, Role, agent};
use crate::http::Api;
use serde_json::{Value, json};
use std::io::{Seek, Write};
use std::process::Command;

const JSON: (&str, &str) = ("content-type", "application/json");
const V2_JSON: (&str, &str) = ("content-type", "application/vnd.kafka.json.v2+json");
const GZIP: (&str, &str) = ("content-encoding", "gzip");

/// `~` in `path` stands for `/v3/clusters/ID`.
fn post(cluster: &Cluster, path: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> (u16, String) {
    let path = path.replace('~', &format!("/v3/clusters/{}", Api::of(cluster, 0).cluster_id()));
    let url = format!("http://127.0.0.1:{}{path}", cluster.nodes[0].http);
    let request = agent().post(url).config().http_status_as_error(false).build();
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let mut response = request.send(body.as_ref()).unwrap();
    (response.status().as_u16(), response.body_mut().read_to_string().unwrap())
}

fn gzip(text: &str) -> Vec<u8> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(text.as_bytes()).and_then(|()| file.rewind()).unwrap();
    Command::new("gzip").stdin(file).output().unwrap().stdout
}

fn node_with_topic(config: &str) -> Cluster {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--config", config], "");
    cluster
}

fn stored(cluster: &Cluster, format: &str) -> String {
    String::from_utf8(cluster.rookery(&["consume", "t", "--from-beginning", "-e", "-f", format], "").stdout).unwrap()
}

#[test]
fn every_produce_route_takes_records_as_large_as_the_topic_allows() {
    let cluster = node_with_topic("max.message.bytes=5001000");
    let data = "x".repeat(5_000_000);
    let value = format!(r#""value":{{"type":"STRING","data":"{data}"}}"#);
    post(&cluster, "~/topics/t/records", &[JSON], format!("{{{value}}}"));
    post(&cluster, "~/topics/t/records:batch", &[JSON], format!(r#"{{"entries":[{{"id":"1",{value}}}]}}"#));
    post(&cluster, "/topics/t", &[V2_JSON], format!(r#"{{"records":[{{"value":"{data}"}}]}}"#));
    let headers = json!({ "headers": vec![json!({ "name": "" }); 40_000] });
    assert!(post(&cluster, "~/topics/t/records", &[JSON], headers.to_string()).1.contains("at most 32768"));
    assert_eq!(stored(&cluster, "%V "), "5000000 5000000 5000002 ");
}

#[test]
fn a_gzip_body_is_written_only_if_it_is_intact_and_within_the_limit() {
    let cluster = node_with_topic("retention.ms=-1");
    let record = gzip(r#"{"value":{"type":"JSON","data":1}}"#);
    let mut damaged = record.clone();
    // The CRC in the gzip trailer.
    damaged[record.len() - 8] ^= 1;
    let spaces = gzip(&" ".repeat(1 << 20));
    for (path, body, expected) in [
        ("~/topics/t/records", record.repeat(2), 200),
        ("/topics/t", gzip("\u{feff}{\"records\":[{\"value\":2}]}"), 200),
        ("~/topics", gzip(r#"{"topic_name":"u"}"#), 201),
        ("~/topics/t/records", damaged, 400),
        ("~/topics/t/records", record[..record.len() - 1].to_vec(), 400),
        ("~/topics/t/records", b"{}".to_vec(), 400),
        ("~/topics/t/records", spaces.repeat(1000), 413),
        ("~/topics", spaces.repeat(2), 413),
    ] {
        let (status, text) = post(&cluster, path, &[JSON, GZIP], body);
        assert_eq!(status, expected, "{path}: {text}");
    }
    assert_eq!(post(&cluster, "/topics/t", &[JSON, ("content-encoding", "zstd")], "{}").0, 415);
    assert_eq!(stored(&cluster, "%v "), "1 1 2 ");
}

#[test]
fn a_request_that_fails_entirely_gets_an_error_status() {
    let cluster = node_with_topic("retention.ms=-1");
    let refused = |path: &str, body: &str, part: &str| {
        let (status, text) = post(&cluster, path, &[JSON], body);
        assert!(status == 400 && text.contains(part), "{path}: {status} {text}");
    };
    let (good, bad) = (r#"{"value":{"type":"JSON","data":1}}"#, r#"{"value":{"type":"BINARY","data":"%"}}"#);
    refused("~/topics/t/records", &bad.repeat(1500), "all 1500 records failed");
    refused("~/topics/t/records", &(bad.repeat(50_000) + good), "the rest of the body was not read");
    let (status, text) = post(&cluster, "~/topics/t/records", &[JSON], bad.repeat(1500) + good);
    assert_eq!((status, text.lines().count()), (200, 1501));
    let deletion = r#"{"partitions":[{"partition_id":0,"before_offset":99}]}"#;
    refused("~/topics/t/records:delete", deletion, "OFFSET_OUT_OF_RANGE");
    refused("/admin/v1/user-imports", r#"{"users":[{"name":"keyless"}]}"#, "user keyless");
    assert_eq!(stored(&cluster, "%v "), "1 ");

    cluster.rookery(&["config", "set", "topic", "t", "read.only=true"], "");
    cluster.until("the topic is read-only", || {
        (post(&cluster, "~/topics/t/records", &[JSON], good).0 == 400).then_some(())
    });
    refused("~/topics/t/records", good, "POLICY_VIOLATION");
    refused("~/topics/t/records:batch", r#"{"entries":[{"id":"1"}]}"#, "POLICY_VIOLATION");
}

/// API v2 is the produce route of Confluent's REST Proxy, `POST /topics/NAME`.
#[test]
fn api_v2_writes_in_order_and_reports_each_record() {
    let cluster = node_with_topic("max.message.bytes=100000");
    assert_eq!(cluster.get(0, "/topics"), Some(json!(["t"])));
    let large = json!({ "value": "x".repeat(100_000) });
    let body = format!(r#"{{"records":[{{"key":{{ "b": "\u00fc \"", "a": 1 }},"value":null}},{large}]}}"#);
    let response: Value = serde_json::from_str(&post(&cluster, "/topics/t", &[V2_JSON], body).1).unwrap();
    assert_eq!(response["offsets"][0], json!({ "partition": 0, "offset": 0, "error_code": null, "error": null }));
    assert_eq!(response["offsets"][1]["error_code"], 50002);
    assert_eq!(post(&cluster, "/topics/t", &[V2_JSON], json!({ "records": [large] }).to_string()).0, 413);
    let binary = ("content-type", "application/vnd.kafka.binary.v2+json; charset=utf-8");
    post(&cluster, "/topics/t/partitions/0", &[binary], r#"{"records":[{"key":"aw==","value":"dg=="}]}"#);
    assert_eq!(stored(&cluster, "%k=%V;"), r#"{"b":"ü \"","a":1}=-1;k=1;"#);

    let records: Vec<_> = (0..2500).map(|n| json!({ "partition": 0, "key": "k", "value": { "log.n": n } })).collect();
    let chunk = json!({ "records": records }).to_string();
    let (status, text) = post(&cluster, "/topics/t", &[V2_JSON, ("user-agent", "Fluent-Bit")], chunk);
    assert!(status == 200 && text.len() < 3000, "{text}");
    let found = cluster.rookery(&["topic", "search", "t", "--fields", "log.n >= 0 and log.n <= 2499"], "").stdout;
    let found = String::from_utf8(found).unwrap();
    let values = found.lines().map(|line| line.rsplit('\t').next().unwrap().to_owned());
    assert!(values.eq((0..2500).rev().map(|n| json!({ "log.n": n }).to_string())), "{found:.500}");
    let refused = cluster.rookery_fallible(&["topic", "search", "t", "--fields", "log.n => 0"], "");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("expected an operator"));
}

#[test]
fn api_v2_fails_the_request_if_a_retry_can_write_more() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch_all();
    let topic = json!({ "topic_name": "t", "replicas_assignments": { "0": [1], "1": [2] } });
    assert_eq!(post(&cluster, "~/topics", &[JSON], topic.to_string()).0, 201);
    cluster.kill(1);
    let (status, text) = post(&cluster, "/topics/t", &[V2_JSON], r#"{"records":[{"partition":0},{"partition":1}]}"#);
    assert!(status == 503 && text.contains("1 of 2 records"), "{status} {text}");
}

#[test]
fn a_forwarded_host_counts_only_from_a_trusted_proxy_and_with_allowed_names() {
    for (proxy, is_trusted) in [("127.0.0.1", true), ("127.0.0.2", false)] {
        let mut cluster = Cluster::planned(&[Role::Both]);
        let trusted = format!("--set=http.trusted.proxies={proxy}");
        cluster.launch_with(0, &[&trusted, "--set=http.allowed.hosts=kafka.example"]);
        cluster.wait_ready(0);
        let send = |host: &str, forwarded: &str, origin: &str| {
            let headers = [JSON, ("host", host), ("x-forwarded-host", forwarded), ("origin", origin)];
            post(&cluster, "~/topics", &headers, r#"{"topic_name":"t","validate_only":true}"#)
        };
        let (status, _) = send("localhost", "kafka.example:81", "http://kafka.example:81");
        assert_eq!(status, if is_trusted { 200 } else { 403 });
        let (_, links) = send("localhost", "other.example, kafka.example:81", "http://localhost");
        assert_eq!(links.contains("http://kafka.example:81/v3/"), is_trusted, "{links}");
        assert!(send("kafka.example:81", "kafka.example", "http://kafka.example:81").1.contains("example:81/v3/"));
        assert_eq!(send("other.example", "kafka.example", "http://kafka.example").0, 403);
        assert_eq!(send("localhost", "other.example", "http://other.example").0, 403);
        assert_eq!(send("localhost", "kafka.example", "http://other.example").0, 403);
        assert_eq!(send("localhost", "", "null").0, 403);
    }
}
