//! What `schema import`, its dry run, `adopt` and `status` report.
//!
//! A version is unusable if it is stored but does not parse. `adopt` makes Rookery's registry the
//! writer of a `_schemas` topic that another registry wrote.

use super::commands::{exits, run, run_json};
use super::{Client, avro, referencing, register, secured_node};
use crate::harness::Cluster;
use serde_json::{Value, json};

/// One version in an export file.
fn entry(subject: &str, version: i32, id: i32, mut body: Value) -> Value {
    body["subject"] = json!(subject);
    body["version"] = json!(version);
    body["id"] = json!(id);
    body
}

fn order(field: &str) -> Value {
    json!({ "schema": avro(&[field]) })
}

fn padded(name: &str, bytes: usize) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "doc": "x".repeat(bytes), "fields": [] }).to_string() })
}

fn undefined_type() -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message Pay { Salary amount = 1; }" })
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

/// Asserts that a dry run changes nothing and predicts the import. Returns the import's report.
#[track_caller]
fn preview_and_import(cluster: &Cluster, archive: &Value, code: i32) -> Value {
    let state = || (run(cluster, "schema export", ""), run_json(cluster, "schema status", ""));
    let import = |flags: &[&str]| {
        let arguments = [&["schema", "import", "-", "--output", "json"], flags].concat();
        let output = cluster.rookery_fallible(&arguments, &archive.to_string());
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    };
    let before = state();
    let predicted = import(&["--dry-run"]);
    assert!(state() == before, "the dry run has changed the registry");
    let report = import(&[]);
    for field in ["imported", "unchanged", "settings", "renumbered", "refused_settings", "unusable", "unchecked"] {
        assert_eq!(predicted[field], report[field], "{field}");
    }
    assert_eq!(column(&predicted["refused"], "subject"), column(&report["refused"], "subject"));
    report
}

#[test]
fn an_import_names_the_unusable_versions_and_the_status_counts_them() {
    let cluster = Cluster::start(1);
    let mut orphan = entry("orphan", 1, 3, referencing("Outer", "Order", "absent"));
    orphan["deleted"] = json!(true);
    let archive = json!({ "configs": { "valid": { "compatibilityLevel": "FULL" } }, "schemas": [
        entry("json", 1, 1, json!({ "schemaType": "JSON", "schema": r##"{"$ref":"#/nowhere"}"## })),
        entry(":.eu:pay", 4, 2, undefined_type()),
        orphan,
        entry("valid", 1, 4, order("n")),
    ] });
    let report = preview_and_import(&cluster, &archive, 0);
    assert_eq!(column(&report["unusable"], "subject"), json!([":.eu:pay", "json", "orphan"]));
    for (index, cause, needs_exact_text) in [(0, "Salary", true), (1, "nowhere", false), (2, "absent", true)] {
        let has = |field: &str, part: &str| report["unusable"][index][field].as_str().unwrap().contains(part);
        assert!(has("reason", cause) && has("consequence", "exact text") == needs_exact_text, "{report}");
    }
    for command in ["schema import - --dry-run", "schema import -"] {
        exits(&cluster, command, &archive.to_string(), 0, "version 4 of subject :.eu:pay (id 2) is unusable");
    }
    exits(&cluster, "schema status", "", 0, "3 versions");

    let missing = json!({ "schemas": [entry("absent", 1, 5, order("m"))] });
    assert_eq!(preview_and_import(&cluster, &missing, 0)["unusable"], json!([]));
    assert_eq!(column(&run_json(&cluster, "schema status", "")["unusable"], "id"), json!([1, 2]));
}

#[test]
fn an_adoption_names_every_unusable_version() {
    let cluster = Cluster::start(1);
    run(&cluster, "topic create _schemas --partitions 1 --config cleanup.policy=compact", "");
    let write = |versions: Vec<Value>| {
        let lines = versions.iter().map(|value| {
            format!(
                "{}={value}\n",
                json!({ "keytype": "SCHEMA", "subject": value["subject"], "version": value["version"] })
            )
        });
        run(&cluster, "produce _schemas --key-separator =", &lines.collect::<String>());
    };
    write(vec![entry("used", 1, 1, order("n")), entry("user", 1, 2, referencing("Outer", "Order", "used"))]);
    assert_eq!(run_json(&cluster, "schema status", "")["unusable"], json!([]));
    // A schema that has parsed loses the type that it references.
    write(vec![entry("used", 1, 3, padded("Renamed", 0)), entry("second", 1, 3, order("m"))]);
    write((1..=450).map(|version| entry(":.eu:a&b +c", version, 4, json!({ "schema": "{" }))).collect());
    let archive = json!({ "schemas": [entry("new", 1, 9, order("n"))] }).to_string();
    exits(&cluster, "schema import - --dry-run", &archive, 1, "rookery schema adopt");

    let output = exits(&cluster, "schema adopt", "", 0, "subject user (id 2) is unusable");
    assert!(output.contains("subject second (id 3) is unusable: another registry"), "{output}");
    assert_eq!(output.matches("is unusable").count(), 452);
}

#[test]
fn only_a_reader_of_a_version_sees_why_it_is_unusable() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.ok("POST", "/admin/v1/schemas/import", json!({ "schemas": [entry("pay-value", 1, 1, undefined_type())] }));
    for (topic, is_shown) in [("DESCRIBE:TOPIC:other", false), ("DESCRIBE:TOPIC:pay", true)] {
        admin.grant(&["DESCRIBE:CLUSTER", topic]);
        let page = alice.get("/admin/v1/schemas/unusable").to_string();
        assert!(page.contains("pay-value") && page.contains("Salary") == is_shown, "{page}");
    }
}

#[test]
fn a_dry_run_predicts_conflicts_and_references_across_requests() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "taken", "AVRO", &avro(&["a?"]));
    register(&client, "taken", "AVRO", &avro(&["b?"]));
    register(&client, "purged", "AVRO", &avro(&["c"]));
    run(&cluster, "schema delete purged --permanent", "");
    let archive = json!({ "schemas": [
        entry("a", 1, 10, padded("Large", 300_000)),
        entry("b", 1, 11, referencing("Middle", "Large", "a")),
        entry("c", 1, 10, padded("Different", 300_000)),
        entry("d", 1, 12, referencing("Outer", "Middle", "b")),
        entry("invalid", 1, 13, json!({ "schema": "{" })),
        entry("purged", 1, 3, order("other")),
        entry("taken", 1, 14, padded("First", 0)),
        entry("taken", 2, 15, padded("Second", 0)),
        entry("user", 1, 16, referencing("Outer", "First", "taken")),
    ] });
    for imported in [6, 0] {
        let report = preview_and_import(&cluster, &archive, 1);
        assert_eq!(report["imported"], imported);
        assert_eq!(column(&report["refused"], "subject"), json!(["c", "invalid", "purged"]));
        assert_eq!(column(&report["renumbered"], "new_version"), json!([3, 4]));
    }
}

#[test]
fn a_dry_run_adds_up_the_memory_of_its_requests() {
    let cluster = secured_node(&["schema.registry.max.bytes=1MiB"]);
    let schemas = [("a", 1), ("b", 1), ("c", 2), ("d", 3), ("e", 4)];
    let schemas = schemas.map(|(subject, id)| entry(subject, 1, id, padded(&format!("R{id}"), 300_000)));
    let report = preview_and_import(&cluster, &json!({ "schemas": schemas }), 1);
    assert_eq!(column(&report["refused"], "subject"), json!(["e"]));
}

#[test]
fn a_dry_run_names_a_version_that_is_too_large_to_check() {
    let cluster = Cluster::start(1);
    let names = ["A", "B", "C", "D"];
    let mut schemas: Vec<_> =
        names.iter().zip(1..).map(|(name, id)| entry(name, 1, id, padded(name, 800_000))).collect();
    let references = names.map(|name| json!({ "name": name, "subject": name, "version": 1 }));
    schemas.push(entry("union", 1, 5, json!({ "schema": json!(names).to_string(), "references": references })));
    let archive = json!({ "schemas": schemas }).to_string();
    exits(&cluster, "schema import - --dry-run", &archive, 0, "version 1 of subject union is not checked");
}

#[test]
fn a_refused_setting_does_not_stop_the_others() {
    let cluster = Cluster::start(1);
    let configs = json!({ "a": { "compatibilityLevel": "SIDEWAYS" }, "b": { "compatibilityLevel": "FULL" } });
    let report = preview_and_import(&cluster, &json!({ "schemas": [], "configs": configs }), 1);
    assert_eq!(column(&report["refused_settings"], "scope"), json!(["a"]));
    assert_eq!(Client::plain(&cluster, 0).get("/config/b")["compatibilityLevel"], "FULL");
}

#[test]
fn a_lost_id_returns_to_a_subject_that_has_an_alias() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "old", "AVRO", &avro(&["again"]));
    client.ok("PUT", "/config/old", json!({ "alias": "new" }));
    let archive = json!({ "schemas": [entry("old", 1, 7, order("lost"))] }).to_string();
    for imported in [1, 0] {
        assert_eq!(run_json(&cluster, "schema import -", &archive)["imported"], imported);
    }
    assert_eq!(client.get("/schemas/ids/7")["schema"], avro(&["lost"]));
}

#[test]
fn a_lost_id_returns_if_its_refused_reference_was_registered_again() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    register(&client, "unrelated", "AVRO", "\"int\"");
    register(&client, "used", "AVRO", &avro(&["n"]));
    let schemas =
        [entry("used", 1, 1, client.get("/schemas/ids/2")), entry("user", 1, 7, referencing("Outer", "Order", "used"))];
    exits(&cluster, "schema import -", &json!({ "schemas": schemas }).to_string(), 1, "1 version refused");
    client.get("/schemas/ids/7?format=resolved");
}

#[test]
fn a_reference_to_the_latest_version_means_that_of_the_source() {
    let cluster = Cluster::start(1);
    let mut user = entry("user", 1, 3, referencing("Outer", "Order", "used"));
    user["references"][0]["version"] = json!(-1);
    for schemas in [json!([entry("used", 2, 2, order("here"))]), json!([entry("used", 1, 1, order("there")), user])] {
        run(&cluster, "schema import -", &json!({ "schemas": schemas }).to_string());
    }
    assert_eq!(Client::plain(&cluster, 0).get("/schemas/ids/3")["references"][0]["version"], 1);
}
