//! One principal's expensive schema registry requests do not make another wait for all of them.

use super::{Client, avro, register, secured_node};
use crate::harness::{Cluster, Role};
use serde_json::{Value, json};
use std::sync::mpsc;

const BACKLOG: usize = 16;

/// Sends all `bodies` at once, and runs `other` after the first response. Returns how many are
/// still pending after that.
fn pending_after(busy: &Client, path: &str, bodies: Vec<Value>, other: impl FnOnce()) -> usize {
    let (sender, statuses) = mpsc::channel();
    std::thread::scope(|scope| {
        for body in &bodies {
            let sender = sender.clone();
            scope.spawn(move || sender.send(busy.send("POST", path, body).status));
        }
        drop(sender);
        assert_eq!(statuses.recv(), Ok(200));
        other();
        bodies.len() - 1 - statuses.try_iter().count()
    })
}

#[test]
fn a_producer_starts_during_the_compatibility_tests_of_another_principal() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["DESCRIBE:TOPIC:mine"]);
    let id = register(&admin, "orders-value", "AVRO", &avro(&["n"]));
    alice.get("/subjects");
    let slow = [1, 2, 3].map(|number| json!({ "pattern": format!("{number}{}", r"\p{age=15.0}".repeat(300)) }));
    let body = json!({ "schemaType": "JSON", "schema": json!({ "anyOf": slow }).to_string() });
    let pending = pending_after(&alice, "/compatibility/subjects/mine/versions", vec![body; BACKLOG], || {
        assert_eq!(register(&admin, "orders-value", "AVRO", &avro(&["n"])), id);
    });
    assert!(pending > 2, "{pending}");
}

/// Only the node that writes `_schemas` parses an import, so the forwarded ones queue up there.
#[test]
fn a_registration_overtakes_the_forwarded_changes_of_another_principal() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_all();
    let [forwarder, leader] = [0, 1].map(|i| Client::admin(&cluster, i));
    let alice = leader.create_alice();
    leader.grant(&["WRITE:TOPIC:mine"]);
    register(&alice, "mine-key", "AVRO", &avro(&[]));
    forwarder.get("/subjects");
    let fields: String = (1..2000).map(|number| format!("optional int32 f{number} = {number};")).collect();
    let imports = (0..BACKLOG).map(|number| {
        let text = format!("message M{number} {{ {fields} }}");
        let id = 1000 + number;
        json!({ "schemas": [{ "subject": "s", "version": id, "id": id, "schemaType": "PROTOBUF", "schema": text }] })
    });
    let pending = pending_after(&forwarder, "/admin/v1/schemas/import", imports.collect(), || {
        register(&alice, "mine-value", "AVRO", &avro(&[]));
    });
    assert!(pending > 2, "{pending}");
}

#[test]
fn large_schemas_are_accepted_from_the_first_registration() {
    let cluster = Cluster::start(1);
    let client = Client::plain(&cluster, 0);
    let names: Vec<_> = (0..9000).map(|number| format!("f{number}?")).collect();
    let fields: Vec<_> = names.iter().map(String::as_str).collect();
    assert_eq!(register(&client, "wide", "AVRO", &avro(&fields[1..])), 1);
    assert_eq!(register(&client, "wide", "AVRO", &avro(&fields)), 2);
}
