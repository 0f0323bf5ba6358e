//! Tests the broker's validation of produced records against the schema registry, and the
//! protection of the registry's topic, `_schemas`.

use super::{Client, avro, register};
use crate::harness::{Cluster, Role, call};
use rookery_base::clock;
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::ProduceRequest;
use rookery_protocol::messages::produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData};
use serde_json::json;
use std::time::{Duration, Instant};

const KEYS: &str = "confluent.key.schema.validation=true";
const VALUES: &str = "confluent.value.schema.validation=true";
const FORMATS: &str = "rookery.schema.validation.format=true";
const LOG: &str = "rookery.schema.validation.payload=log";
const ENFORCE: &str = "rookery.schema.validation.payload=enforce";

fn create(client: &Client, topic: &str, broker: i32, configs: &[&str]) {
    let configs = configs.iter().map(|config| config.split_once('=').unwrap());
    let configs: Vec<_> = configs.map(|(name, value)| json!({ "name": name, "value": value })).collect();
    let replicas = json!([{ "partition_id": 0, "broker_ids": [broker] }]);
    client.ok("POST", "~/topics", json!({ "topic_name": topic, "replicas_assignments": replicas, "configs": configs }));
}

/// A payload in Confluent's wire format, after the magic byte and the schema id.
fn framed(id: i64, payload: &[u8]) -> Vec<u8> {
    rookery_schema::wire::frame(id.try_into().unwrap(), &[], payload)
}

/// Each record has the same bytes as its key and its value.
fn batch(records: &[Vec<u8>]) -> RecordBatchBuilder {
    let mut batch = RecordBatchBuilder::new();
    for record in records {
        batch.push(clock::unix_ms(), Some(record), Some(record), &[]);
    }
    batch
}

fn produce(cluster: &Cluster, topic: &str, batch: RecordBatchBuilder) -> PartitionProduceResponse {
    let records = Some(batch.build().unwrap().into_bytes().into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let early = [ErrorCode::UnknownTopicOrPartition, ErrorCode::NotLeaderOrFollower].map(ErrorCode::code);
    cluster.until("the first node leads", || {
        let response = call(cluster.nodes[0].kafka, 9, &request).responses.remove(0).partition_responses.remove(0);
        (!early.contains(&response.error_code)).then_some(response)
    })
}

/// Asserts that exactly the records at `indexes` are invalid. With none, the batch is accepted.
#[track_caller]
fn assert_refuses(response: &PartitionProduceResponse, indexes: &[i32]) {
    let code = if indexes.is_empty() { ErrorCode::None } else { ErrorCode::InvalidRecord };
    let named: Vec<_> = response.record_errors.iter().map(|error| error.batch_index).collect();
    assert_eq!((response.error_code, &named[..]), (code.code(), indexes), "{response:?}");
}

#[test]
fn an_id_must_belong_to_the_subject_of_its_strategy_and_context() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    let by_record = "confluent.key.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy";
    let cases: [(&str, &[&str], &str); 5] = [
        ("a", &[VALUES], "a-value"),
        ("b", &[KEYS], "b-key"),
        ("c", &[KEYS, by_record], "Order"),
        ("d", &[VALUES, "confluent.value.subject.name.strategy=TopicRecordNameStrategy"], "d-Order"),
        ("e", &[VALUES, "confluent.schema.validation.context.name=.shop"], ":.shop:e-value"),
    ];
    for (topic, configs, subject) in cases {
        create(&client, topic, 1, configs);
        let id = register(&client, &format!("other-{topic}"), "AVRO", &avro(&[topic]));
        assert_refuses(&produce(&cluster, topic, batch(&[framed(id, b"")])), &[0]);
        let id = register(&client, subject, "AVRO", &avro(&[topic]));
        assert_refuses(&produce(&cluster, topic, batch(&[framed(id, b"")])), &[]);
        client.ok("DELETE", &format!("/subjects/{subject}"), "");
        assert_refuses(&produce(&cluster, topic, batch(&[framed(id, b"")])), &[]);
        client.ok("DELETE", &format!("/subjects/{subject}?permanent=true"), "");
        assert_refuses(&produce(&cluster, topic, batch(&[framed(id, b"")])), &[0]);
    }
}

#[test]
fn each_mode_refuses_only_its_records_and_names_the_field() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    let cases: [(&str, &[&str], &[i32]); 4] = [
        ("trial", &[LOG], &[]),
        ("ids", &[VALUES], &[2, 3]),
        ("log", &[VALUES, LOG], &[2, 3]),
        ("enforce", &[ENFORCE], &[1, 2, 3]),
    ];
    for (topic, configs, refused) in cases {
        create(&client, topic, 1, configs);
        let id = register(&client, &format!("{topic}-value"), "AVRO", &avro(&["count", "price"]));
        let guid = client.get(&format!("/schemas/ids/{id}"))["guid"].as_str().unwrap().parse::<uuid::Uuid>().unwrap();
        let header = [&[1][..], &guid.as_bytes()[..]].concat();
        for codec in Compression::ALL {
            let mut batch = batch(&[framed(id, &[2, 4]), framed(id, &[2]), framed(999, &[2, 4]), b"text".to_vec()]);
            batch.push(clock::unix_ms(), None, None, &[]);
            // Compressed, this record spans chunks and needs the memory for large batches.
            let key = vec![0; if codec == Compression::None { 1 } else { 3 << 20 }];
            batch.push(clock::unix_ms(), Some(&key), Some(&[2, 4]), &[("__value_schema_id", Some(&header[..]))]);
            let response = produce(&cluster, topic, batch.compression(codec));
            assert_refuses(&response, refused);
            let message = response.error_message.unwrap_or_default();
            assert_eq!(message.contains("record 1, value") && message.contains("price"), topic == "enforce");
        }
    }
    let metrics = cluster.metrics(0);
    let mut counters = metrics.lines().filter(|line| line.starts_with("rookery_schema_validation_failures_total"));
    assert!(counters.any(|line| line.contains("trial") && line.contains("logged") && line.ends_with(" 15")));
}

#[test]
fn formats_are_checked_only_in_topics_that_enable_it() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    let host = json!({ "type": "string", "oneOf": [{ "format": "ipv4" }, { "format": "ipv6" }] });
    let schema = json!({ "properties": { "host": host, "day": { "format": "date" } } }).to_string();
    let payloads = [r#"{"host":"192.0.2.1","note":"\ud83d"}"#, r#"{"day":"a"}"#, r#"{"host":"a"}"#, r#"{"host":1}"#];
    let cases: [(&str, &[&str], &[i32]); 4] = [
        ("alone", &[FORMATS], &[]),
        ("trial", &[LOG, FORMATS], &[]),
        ("unchecked", &[ENFORCE], &[3]),
        ("checked", &[ENFORCE, FORMATS], &[1, 2, 3]),
    ];
    for (topic, configs, refused) in cases {
        create(&client, topic, 1, configs);
        let id = register(&client, &format!("{topic}-value"), "JSON", &schema);
        let response = produce(&cluster, topic, batch(&payloads.map(|payload| framed(id, payload.as_bytes()))));
        assert_refuses(&response, refused);
        assert_eq!(response.error_message.unwrap_or_default().contains("expected date"), topic == "checked");
    }
}

#[test]
fn a_batch_that_takes_too_long_to_check_is_not_retried() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    create(&client, "t", 1, &[ENFORCE]);
    let bounds: Vec<_> = (1..100).map(|bound| json!({ "maximum": bound })).collect();
    let id = register(&client, "t-value", "JSON", &json!({ "items": { "allOf": bounds } }).to_string());
    let record = framed(id, json!(vec![0; 2000]).to_string().as_bytes());
    let response = produce(&cluster, "t", batch(&vec![record; 8000]).compression(Compression::Zstd));
    assert_eq!(response.error_code, ErrorCode::InvalidRecord.code(), "{response:?}");
    assert!(response.error_message.unwrap().contains("of CPU time"));
}

#[test]
fn without_the_registrys_leader_only_an_unknown_id_is_retried_and_in_order() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch_all();
    let client = Client::plain(&cluster, 0);
    create(&client, "_schemas", 2, &[]);
    create(&client, "t", 1, &[VALUES]);
    create(&client, "trial", 1, &[LOG]);
    client.ok("POST", "/admin/v1/schemas/adopt", "{}");
    let id = register(&client, "t-value", "AVRO", &avro(&[]));
    let record = |id: i64, sequence: i32| batch(&[framed(id, b"")]).producer(7, 0, sequence);
    assert_refuses(&produce(&cluster, "t", record(id, 0)), &[]);
    cluster.kill(1);
    assert_refuses(&produce(&cluster, "t", record(id, 1)), &[]);
    for pipelined in [record(id + 1, 2), record(id, 3)] {
        assert_eq!(produce(&cluster, "t", pipelined).error_code, ErrorCode::NotEnoughReplicas.code());
    }
    let began = Instant::now();
    for _ in 0..4 {
        assert_eq!(produce(&cluster, "t", record(id + 1, 2)).error_code, ErrorCode::NotEnoughReplicas.code());
    }
    assert!(began.elapsed() < Duration::from_secs(15), "each retry has blocked its connection");
    assert_refuses(&produce(&cluster, "trial", record(id + 1, 0)), &[]);
}

#[test]
fn a_retry_of_a_stored_batch_succeeds_after_its_schema_is_deleted() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    create(&client, "t", 1, &[VALUES]);
    let id = register(&client, "t-value", "AVRO", &avro(&[]));
    let record = |sequence: i32| batch(&[framed(id, b"")]).producer(7, 0, sequence);
    assert_refuses(&produce(&cluster, "t", record(0)), &[]);
    client.ok("DELETE", "/subjects/t-value", "");
    client.ok("DELETE", "/subjects/t-value?permanent=true", "");
    assert_refuses(&produce(&cluster, "t", record(1)), &[0]);
    let retried = produce(&cluster, "t", record(0));
    assert_eq!((retried.error_code, retried.base_offset), (0, 0));
}

/// The registry claims `_schemas` until it is released. The fence is the topic config `read.only`.
#[test]
fn clients_cannot_write_to_a_claimed_topic_and_a_fence_stops_the_registry() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "s", "AVRO", &avro(&[]));
    let response = produce(&cluster, "_schemas", batch(&[b"{}".to_vec()]));
    assert_eq!(response.error_code, ErrorCode::PolicyViolation.code());
    assert!(response.error_message.unwrap().contains("rookery schema release"));
    for (config, is_writable) in [("read.only=true", false), ("read.only=false", true)] {
        cluster.rookery(&["config", "set", "topic", "_schemas", config], "");
        let response = client.send("POST", "/subjects/t/versions", json!({ "schema": avro(&["a"]) }));
        assert_eq!(response.status == 200, is_writable, "{response:?}");
    }
    client.ok("POST", "/admin/v1/schemas/release", "{}");
    assert_refuses(&produce(&cluster, "_schemas", batch(&[b"{}".to_vec()])), &[]);
}
