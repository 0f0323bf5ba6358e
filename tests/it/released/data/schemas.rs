//! The schemas of the fixture in `tiered`: each schema type, and each kind of record in `_schemas`.

use crate::harness::Cluster;
use crate::http_security::Client;
use crate::released::{command, try_command};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// A topic whose only record is encoded with a schema that has a reference.
pub const TOPIC: &str = "orders";
const RECORD: &str = "{\"price\":{\"cents\":995}}\n";
/// The highest schema id, which belongs to a permanently deleted schema.
const HIGHEST_ID: i64 = 6;

fn register(cluster: &Cluster, subject: &str, request: &Value) -> i64 {
    Client::plain(cluster, 0).ok("POST", &format!("/subjects/{subject}/versions"), request)["id"].as_i64().unwrap()
}

/// The subject, id and request of each version that is not deleted.
fn versions() -> [(&'static str, i64, Value); 5] {
    let avro = |name: &str, field: &str, field_type: &str| {
        json!({ "type": "record", "name": name, "fields": [{ "name": field, "type": field_type }] }).to_string()
    };
    let order = json!({
        "schema": avro("Order", "price", "Money"),
        "references": [{ "name": "Money", "subject": "money", "version": 2 }],
        "metadata": { "properties": { "owner": "zoë" } },
    });
    let job = "syntax = \"proto3\"; message Job { string name = 1; }";
    [
        ("money", 1, json!({ "schema": avro("Money", "cents", "int") })),
        ("money", 2, json!({ "schema": avro("Money", "cents", "long") })),
        ("orders-value", 3, order),
        ("job", 4, json!({ "schemaType": "PROTOBUF", "schema": job })),
        (":.eu:name", 1, json!({ "schemaType": "JSON", "schema": r#"{"type":"string"}"# })),
    ]
}

pub fn write(cluster: &Cluster) {
    for (subject, id, request) in versions() {
        assert_eq!(register(cluster, subject, &request), id);
    }
    register(cluster, "deleted", &json!({ "schema": "\"int\"" }));
    assert_eq!(register(cluster, "purged", &json!({ "schema": "\"long\"" })), HIGHEST_ID);
    for line in [
        "delete deleted",
        "delete purged --permanent",
        "config money --compatibility FULL --mode READONLY",
        "config :.eu: --compatibility NONE",
        "config --compatibility FORWARD",
    ] {
        command(cluster, &format!("schema {line} --http"));
    }
    cluster.rookery(&["produce", TOPIC, "--schema", "orders-value"], RECORD);
}

/// Compares the registry with the release's own export, and adds a schema.
pub fn check(cluster: &Cluster, export: &Path) {
    let found = cluster.until("the schemas are loaded", || try_command(cluster, "schema export --http").ok());
    assert_eq!(found, serde_json::from_slice::<Value>(&fs::read(export).unwrap()).unwrap());
    let client = Client::plain(cluster, 0);
    for (subject, id, request) in versions() {
        assert_eq!(client.ok("POST", &format!("/subjects/{subject}"), request)["id"], id, "{subject}");
    }
    assert!(register(cluster, "new", &json!({ "schema": "\"bytes\"" })) > HIGHEST_ID, "a schema id is reused");
}

pub fn check_record(cluster: &Cluster) {
    let output = cluster.rookery(&["consume", TOPIC, "--from-beginning", "--exit-at-end", "--decode"], "");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), RECORD);
}
