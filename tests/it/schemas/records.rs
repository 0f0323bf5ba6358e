//! The HTTP API encodes records from JSON, and decodes them with `decode=true`.

use super::{avro, register};
use crate::harness::Cluster;
use crate::http_security::{Client, secured_node};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

const READ: &str = "~/topics/orders/partitions/0/records?decode=true";
const QUEUE: &str = "~/share-groups/orders";

fn node_with_topic(configs: Value) -> (Cluster, Client) {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics", json!({ "topic_name": "orders", "partitions_count": 1, "configs": configs }));
    (cluster, admin)
}

fn send(client: &Client, record: Value) -> Value {
    let response = client.send("POST", "~/topics/orders/records", record);
    let result: Value = serde_json::from_str(&response.text).unwrap();
    assert_eq!(response.status == 200, result["error_code"] == 200, "{response:?}");
    result
}

#[track_caller]
fn produce(client: &Client, value: Value) -> Value {
    let result = send(client, json!({ "value": value }));
    assert_eq!(result["error_code"], 200, "{result}");
    result
}

fn binary(bytes: &[u8]) -> Value {
    json!({ "type": "BINARY", "data": BASE64_STANDARD.encode(bytes) })
}

fn decoded(record: &Value) -> &Value {
    &record["decoded"]["value"]
}

#[test]
fn json_is_encoded_read_and_searched_in_each_format() {
    let (_cluster, admin) = node_with_topic(json!([]));
    let id = register(&admin, "orders-value", "AVRO", &avro(&["total"]));
    register(&admin, "orders-B", "PROTOBUF", "syntax = \"proto3\"; message A {} message B { string city = 1; }");
    register(&admin, "open", "JSON", r#"{"type":"object"}"#);
    let values = [
        json!({ "schema_id": id, "data": { "total": i64::MAX } }),
        json!({ "subject_name_strategy": "TOPIC_NAME", "data": { "total": i64::MAX - 1 } }),
        json!({ "subject_name_strategy": "TOPIC_RECORD_NAME", "message": "B", "data": { "city": "Köln" } }),
        json!({ "type": "JSONSCHEMA", "subject": "open", "schema_version": 1, "data": { "paid": true } }),
    ];
    for (offset, value) in values.into_iter().enumerate() {
        let written = produce(&admin, value.clone());
        let mut record = admin.get(READ)["data"][offset].take();
        assert_eq!(decoded(&record)["json"], json!(value["data"].to_string()));
        assert_eq!(decoded(&record)["schema_id"], written["value"]["schema_id"]);
        record.as_object_mut().unwrap().remove("decoded");
        assert_eq!(admin.get("~/topics/orders/partitions/0/records")["data"][offset], record);
    }
    for (mode, text, offset, start) in [
        ("JSON", "total = 9223372036854775806", 1, r#"{"total":92"#),
        ("REGEX", "total.:9[0-9]+7[}]", 0, r#"{"total":92"#),
        ("SUBSTRING", "city", 2, r#"{"city":"K"#),
    ] {
        let search = |decode: Option<bool>| {
            let filter = json!({ "mode": mode, "text": text });
            let request = json!({ "decode": decode, "filter": filter, "truncate_bytes": 11, "max_time_ms": 20_000 });
            admin.ok("POST", "~/topics/orders/records:search", request)["records"].as_array().unwrap().clone()
        };
        let found: Vec<_> = search(Some(true)).iter().map(|one| json!([one["offset"], decoded(one)["json"]])).collect();
        assert_eq!(found, [json!([offset, start])], "{text}");
        assert!(search(Some(false)).is_empty(), "{text}");
        assert_eq!(search(None).len(), usize::from(mode == "JSON"), "{text}");
    }
}

#[test]
fn a_record_that_is_not_decoded_has_the_reason() {
    let (_cluster, admin) = node_with_topic(json!([]));
    for bytes in [&b"\0\0\0\0\x63\x02"[..], b"\0\0\0\0\x01\xff", &7_i64.to_be_bytes()[..], b"text"] {
        produce(&admin, binary(bytes));
    }
    let headers = json!([{ "name": "__value_schema_id", "value": BASE64_STANDARD.encode(b"\0\0\0\0\x01") }]);
    send(&admin, json!({ "headers": headers, "value": binary(b"\x02") }));
    assert!(!admin.get(READ).to_string().contains("decoded"), "the cluster has no registry");

    assert_eq!(register(&admin, "secret", "AVRO", &avro(&["total"])), 1);
    let records = admin.get(READ)["data"].take();
    assert!(decoded(&records[0])["error"].to_string().contains("schema 99 is not registered"), "{records}");
    assert!(decoded(&records[1])["error"].to_string().contains("total"), "{records}");
    assert!(records[2]["decoded"].is_null() && records[3]["decoded"].is_null(), "{records}");
    assert_eq!(decoded(&records[4])["json"], r#"{"total":1}"#);

    let alice = admin.create_alice();
    admin.grant(&["READ:TOPIC:orders", "WRITE:TOPIC:orders"]);
    let hidden = alice.get(READ).to_string();
    assert!(!hidden.contains("total") && !hidden.contains("secret"), "{hidden}");
    let by_id = send(&alice, json!({ "value": { "schema_id": 1, "data": {} } }));
    assert!(by_id["message"].to_string().contains("may not read"), "{by_id}");
    assert_eq!(send(&alice, json!({ "value": { "subject": "secret", "data": {} } }))["error_code"], 40301);
    admin.grant(&["READ:TOPIC:orders", "DESCRIBE:TOPIC:secret"]);
    assert_eq!(alice.get(READ)["data"], records);
}

#[test]
fn a_refusal_names_the_field() {
    let (_cluster, admin) = node_with_topic(json!([{ "name": "confluent.value.schema.validation", "value": "true" }]));
    let id = register(&admin, "orders-value", "AVRO", &avro(&["total"]));
    register(&admin, "other", "AVRO", &avro(&["count?"]));
    for (value, part) in [
        (json!({ "schema_id": id, "data": { "total": [] } }), "field total"),
        (json!({ "schema_id": 99, "data": {} }), "value.schema_id"),
        (json!({ "schema_id": id, "subject": "other", "data": {} }), "value.schema_id"),
        (json!({ "schema_id": id, "schema_version": 1, "data": {} }), "together"),
        (json!({ "schema_id": id, "type": "JSON", "data": {} }), "takes no schema"),
        (json!({ "schema_id": id, "type": "PROTOBUF", "data": {} }), "is AVRO"),
        (json!({ "schema_version": 2, "data": {} }), "value.subject"),
        (json!({ "subject": ":.a:orders-value", "data": {} }), "context"),
        (json!({ "subject_name_strategy": "RECORD_NAME", "data": {} }), "value.message"),
        // The broker's validation.
        (json!({ "subject": "other", "data": {} }), "orders-value"),
    ] {
        let result = send(&admin, json!({ "value": value }));
        assert!(result["message"].to_string().contains(part), "{value}: {result}");
    }
    let tombstone = json!({ "id": "a", "value": { "schema_id": id, "data": null } });
    let keyed = json!({ "id": "b", "key": { "schema_id": id, "data": { "total": 1 } } });
    admin.ok("POST", "~/topics/orders/records:batch", json!({ "entries": [tombstone, keyed] }));
    let records = admin.get(READ)["data"].take();
    assert!(records[0]["value"].is_null());
    assert_eq!(records[1]["decoded"]["key"]["json"], r#"{"total":1}"#);
}

#[test]
fn json_that_is_much_larger_than_its_records_ends_a_page_early() {
    let (cluster, admin) = node_with_topic(json!([]));
    let name = "n".repeat(200) + "?";
    let id = register(&admin, "orders-value", "AVRO", &format!(r#"{{"type":"array","items":{}}}"#, avro(&[&name])));
    for _ in 0..6 {
        produce(&admin, json!({ "schema_id": id, "data": vec![json!({}); 6000] }));
    }
    let page = admin.get(READ);
    let count = page["data"].as_array().unwrap().len();
    assert!((1..=4).contains(&count));
    assert!(page["metadata"]["next"].as_str().unwrap().ends_with(&format!("offset={count}&limit=100&decode=true")));

    admin.ok("PUT", QUEUE, "{}");
    let received = receive(&cluster, &admin);
    assert!(decoded(&received[0])["json"].is_string());
    assert_eq!(decoded(&received[5])["is_retriable"], true);
}

fn receive(cluster: &Cluster, client: &Client) -> Value {
    cluster.until("records are received", || {
        let response = client.send("POST", &format!("{QUEUE}/receive"), json!({ "decode": true, "max_records": 10 }));
        let records = serde_json::from_str::<Value>(&response.text).unwrap()["records"].take();
        records[0].is_object().then_some(records)
    })
}

#[test]
fn queues_decode_in_the_context_of_the_source_topic() {
    let context = json!([{ "name": "confluent.schema.validation.context.name", "value": "shop" }]);
    let (cluster, admin) = node_with_topic(context);
    admin.ok("PUT", QUEUE, "{}");
    register(&admin, "orders-value", "AVRO", &avro(&["wrong"]));
    register(&admin, ":.shop:orders-value", "AVRO", &avro(&["total"]));
    produce(&admin, json!({ "subject": "orders-value", "data": { "total": 5 } }));

    let received = receive(&cluster, &admin)[0].take();
    let first = |path: &str| admin.get(&format!("{QUEUE}/{path}?decode=true"))["data"].get(0).cloned();
    let locked = first("topics/orders/partitions/0/records").unwrap();
    let rejection = json!({ "acknowledgements": [{ "receipt": received["receipt"], "action": "reject" }] });
    admin.ok("POST", &format!("{QUEUE}/acknowledge"), rejection);
    let letter = cluster.until("the dead letter is written", || first("dead-letters"));
    for record in [received, locked, letter] {
        assert_eq!(decoded(&record)["json"], r#"{"total":5}"#, "{record}");
    }
}

/// The header holds the version byte 1 and the schema's GUID, as Confluent's serializers write it.
#[test]
fn a_guid_in_a_header_selects_the_schema() {
    let (_cluster, admin) = node_with_topic(json!([]));
    register(&admin, "orders-value", "AVRO", &avro(&["total"]));
    let known: uuid::Uuid = admin.get("/schemas/ids/1")["guid"].as_str().unwrap().parse().unwrap();
    for guid in [known.into_bytes(), [7; 16]] {
        let id = BASE64_STANDARD.encode([&[1][..], &guid[..]].concat());
        send(&admin, json!({ "headers": [{ "name": "__value_schema_id", "value": id }], "value": binary(b"\x02") }));
    }
    let records = admin.get(READ)["data"].take();
    assert_eq!(decoded(&records[0])["json"], r#"{"total":1}"#);
    assert!(decoded(&records[1])["error"].to_string().contains("is not registered"), "{records}");
}
