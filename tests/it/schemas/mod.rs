//! The schema registry on real nodes.

mod access;
mod api;
mod commands;
mod copies;
mod durability;
mod fairness;
mod import;
mod memory;
mod records;
mod round_trip;
mod validation;
mod wildcards;

use crate::http_security::{Client, secured_node};
use serde_json::{Value, json};

/// An Avro record `Order` with these fields of type `long`. A name with `?` has a default.
fn avro(fields: &[&str]) -> String {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => json!({ "name": name, "type": "long", "default": 0 }),
        None => json!({ "name": name, "type": "long" }),
    };
    json!({ "type": "record", "name": "Order", "fields": fields.iter().map(field).collect::<Vec<_>>() }).to_string()
}

/// A request with the Avro record `name`, which uses the type `used` from version 1 of `subject`.
fn referencing(name: &str, used: &str, subject: &str) -> Value {
    let schema = json!({ "type": "record", "name": name, "fields": [{ "name": "inner", "type": used }] });
    json!({ "schema": schema.to_string(), "references": [{ "name": used, "subject": subject, "version": 1 }] })
}

/// Returns the id. `subject` must be percent-encoded.
#[track_caller]
fn register(client: &Client, subject: &str, schema_type: &str, text: &str) -> i64 {
    let request = json!({ "schemaType": schema_type, "schema": text });
    client.ok("POST", &format!("/subjects/{subject}/versions"), request)["id"].as_i64().unwrap()
}

/// Asserts that `request`, such as `GET /subjects`, gets this error in Confluent's format. Returns
/// the message.
#[track_caller]
fn refused(client: &Client, request: &str, body: impl ToString, code: u32) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    let response = client.send(method, path, body);
    let error: Value = serde_json::from_str(&response.text).unwrap();
    assert_eq!(error, json!({ "error_code": code, "message": error["message"] }), "{request}");
    assert!(code.to_string().starts_with(&response.status.to_string()), "{request}: {response:?}");
    error["message"].as_str().unwrap().to_owned()
}
