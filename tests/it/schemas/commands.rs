//! `rookery schema`, `produce --schema` and `--decode`.

use super::{Client, avro, referencing, register, secured_node};
use crate::harness::Cluster;
use serde_json::{Value, json};

#[track_caller]
pub(super) fn run(cluster: &Cluster, command: &str, input: &str) -> String {
    String::from_utf8(cluster.rookery(&command.split(' ').collect::<Vec<_>>(), input).stdout).unwrap()
}

#[track_caller]
pub(super) fn run_json(cluster: &Cluster, command: &str, input: &str) -> Value {
    serde_json::from_str(&run(cluster, &format!("{command} --output json"), input)).unwrap()
}

/// Asserts the exit code and a part of the output. Returns both streams.
#[track_caller]
pub(super) fn exits(cluster: &Cluster, command: &str, input: &str, code: i32, part: &str) -> String {
    let output = cluster.rookery_fallible(&command.split(' ').collect::<Vec<_>>(), input);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(part), "{command}: {}: {text}", output.status);
    text
}

#[test]
fn commands_name_the_target_of_an_alias() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics", json!({ "topic_name": "scratch", "partitions_count": 1 }));
    register(&admin, "orders", "AVRO", &avro(&["n"]));
    register(&admin, "scratch", "AVRO", &avro(&["own"]));
    admin.ok("PUT", "/config/scratch", json!({ "alias": "orders" }));
    exits(&cluster, "schema register scratch - --type avro", &avro(&["n", "m?"]), 0, "orders version 2");
    for (command, input, code) in [
        ("schema get scratch", "", 0),
        ("schema register scratch - --type avro --yes", avro(&["n"]).as_str(), 0),
        ("produce scratch --schema scratch", r#"{"n":1}"#, 0),
        ("schema delete scratch --permanent --yes", "", 1),
        ("schema delete scratch --version 1 --yes", "", 1),
    ] {
        exits(&cluster, command, input, code, "subject scratch is an alias of orders");
    }
    run(&cluster, "schema config scratch --reset", "");
    exits(&cluster, "schema delete scratch --permanent --yes", "", 0, "1 version");
    assert_eq!(admin.get("/subjects/orders/versions"), json!([1, 2]));
}

#[test]
fn a_subject_is_registered_checked_compared_and_deleted() {
    let cluster = Cluster::start(1);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("order.AVSC");
    let text = format!("\u{feff}{}\r\n", avro(&["id"]).replace(',', ",\r"));
    for bytes in [text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>(), text.into_bytes()] {
        std::fs::write(&file, bytes).unwrap();
        assert_eq!(run(&cluster, &format!("schema register a/b {}", file.display()), ""), "a/b version 1 has id 1\n");
    }
    for (command, input, code, part) in [
        ("register a/b -", avro(&["id"]), 2, "--type"),
        ("register a/b - --type protobuf", String::new(), 2, "empty"),
        ("register a/b - --type avro", " ".repeat(9 << 20), 2, "larger than"),
        ("check a/b - --type avro", avro(&["id", "total"]), 1, "total"),
        ("register a/b - --type avro", avro(&["id", "total"]), 1, "total"),
        ("check a/b - --type avro", avro(&["id", "total?"]), 0, "compatible"),
        ("register a/b - --type avro", avro(&["id", "total?"]), 0, "version 2"),
    ] {
        exits(&cluster, &format!("schema {command}"), &input, code, part);
    }
    assert!(run(&cluster, "schema diff a/b", "").lines().any(|line| line.starts_with('+') && line.contains("total")));
    assert_eq!(run(&cluster, "schema get a/b --version 1", ""), run(&cluster, "schema get --id 1", ""));
    for (command, code, part) in [
        ("config a/b --compatibility full --mode readonly", 0, "FULL"),
        ("config a/b --compatibility none --mode readwrite", 0, "NONE"),
        ("config a/b --reset", 0, "BACKWARD"),
        ("delete a/b --version latest --permanent", 0, "deleted version 2"),
        ("get --id 2", 3, "404"),
        ("delete a/b", 0, "1 version"),
        ("list --deleted", 0, "(deleted)"),
        ("delete a/b --permanent", 0, "1 version"),
        ("release", 0, "released"),
        ("status", 0, "another registry"),
        ("adopt", 0, "owns"),
        ("skip-ids", 0, "gap"),
    ] {
        exits(&cluster, &format!("schema {command}"), "", code, part);
    }
}

#[test]
fn records_are_encoded_and_decoded_with_references() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "order", "AVRO", &avro(&["total"]));
    register(&client, "t-key", "JSON", r#"{"type":"string"}"#);
    let outer = referencing("Outer", "Order", "order");
    run(&cluster, "schema register t-value - --type avro --reference Order=order", outer["schema"].as_str().unwrap());
    run(&cluster, "topic create t --partitions 1", "");
    let value = r#"{"inner":{"total":9007199254740993}}"#;
    let input = format!("\u{feff}\"k\"={value}\r\n\r\n\"k\"={}\r\n", json!({ "inner": { "total": [] } }));
    let error = exits(&cluster, "produce t -K = --schema t-value --key-schema t-key", &input, 1, "line 3");
    assert!(error.contains("inner.total"), "{error}");
    run(&cluster, "produce t", "plain\n\0\0\0\0cx\n");
    let printed = format!("\"k\"={value}\n=plain\n=\0\0\0\0cx\n");
    let text = exits(&cluster, r"consume t -o start -e --decode -f %k=%v\n", "", 0, &printed);
    assert!(text.contains("t-0@2: schema 99"), "{text}");
    let lines = run(&cluster, "consume t -o start -e --decode --output json", "");
    assert!(lines.contains(&format!("\"value_decoded\":{value}")) && lines.contains("value_decode_error"), "{lines}");
    assert_eq!(run_json(&cluster, "produce t --input json", &lines)["records"], 3);
    exits(&cluster, "topic search t total --decode", "", 0, value);
    exits(&cluster, "topic search t --fields inner.total>1", "", 0, value);

    run(&cluster, "topic create v --config confluent.value.schema.validation=true", "");
    exits(&cluster, "produce v --schema t-value", value, 1, "v-value");

    register(&client, "q-value", "PROTOBUF", "syntax = \"proto3\"; message A {} message B { string job = 1; }");
    run(&cluster, "queue create q", "");
    run(&cluster, "queue send q --schema q-value --schema-message B", r#"{"job":"x"}"#);
    for command in ["queue receive q --wait 30s --decode", "queue inspect q --decode"] {
        exits(&cluster, command, "", 0, r#"{"job":"x"}"#);
    }
}

#[test]
fn an_import_copies_everything_except_the_freeze_and_can_be_repeated() {
    let source = secured_node(&[]);
    let admin = Client::admin(&source, 0);
    for context in ["", ":.eu:"] {
        register(&admin, &format!("{context}z"), "AVRO", &avro(&["id"]));
        let mut outer = referencing("Outer", "Order", "z");
        outer["metadata"] = json!({ "properties": { "owner": "zoë" } });
        admin.ok("POST", &format!("/subjects/{context}a/versions"), outer);
    }
    register(&admin, "gone", "JSON", "{}");
    for command in ["delete gone", "config z --compatibility FULL --mode READONLY", "config :.eu: --compatibility NONE"]
    {
        run(&source, &format!("schema {command}"), "");
    }
    let exported = run(&source, "schema export", "");
    run(&source, "schema config --mode READONLY", "");

    let ca = source.security_file("ca.pem");
    let anonymous = format!("schema import {} --source-ca-file {}", source.url(0, ""), ca.display());
    // This command's own login would be valid at the source.
    exits(&source, &anonymous, "", 1, "401");
    let target = Cluster::start(1);
    exits(&target, &format!("schema import {}", source.url(0, "")), "", 1, "--source-ca-file");
    let import = format!("{anonymous} --source-user admin --source-password-file -");
    assert!(!exits(&target, &anonymous.replace("//", "//admin:hunter2@"), "", 2, "--source-user").contains("hunter2"));
    exits(&target, &import, "\n", 2, "on one line");
    let password = source.admin_password() + "\r\n  \r\n";
    assert_eq!(run_json(&target, &import, &password)["imported"], 5);
    let unchanged = json!({
        "dry_run": false, "imported": 0, "unchanged": 5, "settings": 0,
        "renumbered": [], "unusable": [], "unchecked": [], "refused": [], "refused_settings": [],
    });
    assert_eq!(run_json(&target, &import, &password), unchanged);
    assert_eq!(run_json(&target, "schema import -", &exported), unchanged);
    assert_eq!(run(&target, "schema export", ""), exported);
    exits(&target, "schema import -", &exported.replace("long", "int"), 1, "0 versions imported");
    assert!(register(&Client::plain(&target, 0), "new", "AVRO", "\"int\"") > 3);
}
