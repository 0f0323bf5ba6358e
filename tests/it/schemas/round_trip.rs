//! Whatever a registry accepts is the same after `schema export` and `schema import`.

use super::{Client, avro, referencing, register, secured_node};
use crate::harness::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_api::segment;
use serde_json::{Map, Value, json};

struct Node {
    cluster: Cluster,
    client: Client,
}

impl Node {
    fn start(limit: &str) -> Self {
        let cluster = secured_node(&[&format!("schema.registry.max.bytes={limit}")]);
        Self { client: Client::admin(&cluster, 0), cluster }
    }

    fn accepts(&self, method: &str, path: &str, body: Value) -> bool {
        let response = self.client.send(method, path, body);
        assert!(response.status < 500, "{method} {path}: {response:?}");
        response.status == 200
    }

    fn export(&self) -> String {
        String::from_utf8(self.cluster.rookery(&["schema", "export"], "").stdout).unwrap()
    }

    /// Compares through the API too, because two exports can lack the same part.
    fn assert_copied_to(&self, target: &Self, scopes: &[String]) {
        let export = self.export();
        target.cluster.rookery(&["schema", "import", "-"], &export);
        let repeated = String::from_utf8(target.cluster.rookery(&["schema", "import", "-"], &export).stdout).unwrap();
        assert!(repeated.contains("imported 0 versions and 0 settings"), "{repeated}");
        assert!(target.export() == export, "the exports differ");
        // A level that was inherited must follow this change.
        for node in [self, target] {
            node.client.ok("PUT", "/config", json!({ "compatibility": "FULL_TRANSITIVE" }));
        }
        let settings = scopes.iter().flat_map(|scope| {
            ["config", "mode"].map(|kind| format!("/{kind}/{}?defaultToGlobal=true", segment(scope)))
        });
        for path in settings.chain(["/schemas?deleted=true".to_owned()]) {
            assert!(self.client.get(&path) == target.client.get(&path), "{path} differs");
        }
    }
}

fn nested(levels: usize, inner: Value) -> Value {
    (0..levels).fold(inner, |inner, _| json!({ "n": inner }))
}

fn padded(name: &str, padding: &str) -> String {
    json!({ "type": "record", "name": name, "doc": padding, "fields": [] }).to_string()
}

#[test]
fn seeded_histories_with_odd_names_are_copied() {
    let source = Node::start("16MiB");
    source.client.ok("PUT", "/config", json!({ "compatibility": "NONE" }));
    let mut scopes = Vec::new();
    for (seed, context) in (0..).zip([":.:", ":.x:", ":..x:", ":.é /:"]) {
        let mut rng = StdRng::seed_from_u64(seed);
        let names = ["a", "a-value", "..", ":.x:a", " %2F+?#&\"\\/\u{2028}\u{feff}", "*", "unused"];
        let subjects = names.map(|name| format!("{context}{name}"));
        register(&source.client, &segment(&format!("{context}z")), "AVRO", &avro(&["id"]));
        let mut accepted = 0;
        for _ in 0..80 {
            let subject = format!("/subjects/{}", segment(&subjects[rng.random_range(0..6_usize)]));
            let versions = format!("{subject}/versions");
            let scope = segment(&subjects[rng.random_range(0..7_usize)]);
            let other = &subjects[rng.random_range(0..6_usize)];
            let number = rng.random_range(1..4_usize);
            let permanent = rng.random_bool(0.4);
            let metadata = nested(29 + number, json!(0.1));
            let mode = if number == 1 { "READONLY" } else { "READWRITE" };
            let proto = format!("syntax = \"proto3\"; message M {{ int32 a = {number}; }}");
            let (method, path, body) = match rng.random_range(0..18_u32) {
                0..4 => ("POST", versions, json!({ "schema": padded("Order", &"\u{202e}".repeat(number)) })),
                4 => ("POST", versions, json!({ "schema": avro(&[]), "metadata": metadata, "version": -1 })),
                5 => ("POST", versions, json!({ "schemaType": "PROTOBUF", "schema": proto })),
                6 => ("POST", versions, json!({ "schemaType": "JSON", "schema": "{}", "ruleSet": metadata })),
                7..9 => ("POST", versions, referencing("Outer", "Order", other)),
                9 => ("POST", versions, referencing("Outer", "Order", "z")),
                10..12 => ("DELETE", format!("{versions}/{number}?permanent={permanent}"), Value::Null),
                12 => ("DELETE", format!("{subject}?permanent={permanent}"), Value::Null),
                13 => ("PUT", format!("/config/{scope}"), json!({ "alias": other })),
                14 => ("PUT", format!("/config/{scope}"), json!({ "alias": "" })),
                15 => ("PUT", format!("/config/{scope}"), json!({ "defaultMetadata": metadata, "future": number })),
                16 => ("PUT", format!("/config/{}", segment(context)), json!({ "normalize": permanent })),
                _ => ("PUT", format!("/mode/{scope}"), json!({ "mode": mode })),
            };
            accepted += usize::from(source.accepts(method, &path, body));
        }
        assert!(accepted >= 25, "seed {seed}: {accepted}");
        scopes.extend(subjects);
    }
    source.assert_copied_to(&Node::start("16MiB"), &scopes);
}

#[test]
fn the_largest_and_deepest_versions_and_configs_are_copied() {
    let source = Node::start("64MiB");
    let client = &source.client;
    let deep = |levels: usize| json!({ "schema": avro(&[]), "metadata": nested(levels - 1, json!(vec![0; 45_000])) });
    client.ok("POST", "/subjects/deep/versions", deep(32));
    assert!(!source.accepts("POST", "/subjects/deep/versions", deep(33)));

    // Each of these is stored larger than a request may be.
    client.ok("PUT", "/config/long", json!({ "defaultMetadata": { "properties": { "a": "x".repeat(250_000) } } }));
    register(client, "long", "AVRO", &padded("Long", &"\"".repeat(500_000)));
    for field in ["a", "b"] {
        let config = Map::from_iter([(field.to_owned(), json!(vec![json!({}); 4000]))]);
        client.ok("PUT", "/config/deep", Value::Object(config));
    }

    // With its references, this schema is within the limit only as the client spells it.
    let references = ["A", "B", "C", "D"].map(|name| {
        register(client, name, "AVRO", &padded(name, &"x".repeat(1_040_000)));
        json!({ "name": name, "subject": name, "version": 1 })
    });
    let schema = padded("Grows", &"\u{7f}".repeat(20_000));
    assert!(!source.accepts("POST", "/subjects/grows/versions", json!({ "schema": schema, "references": references })));
    source.assert_copied_to(&Node::start("64MiB"), &["deep", "long"].map(String::from));
}

#[test]
fn a_full_registry_is_copied_into_the_same_limit() {
    let source = Node::start("256KiB");
    let client = &source.client;
    client.ok("PUT", "/config/z", json!({ "compatibility": "NONE" }));
    client.ok("PUT", "/mode/z-key", json!({ "mode": "READONLY" }));
    for subject in ["shared", "z"] {
        register(client, subject, "AVRO", &padded("Shared", &"x".repeat(50_000)));
    }
    register(client, "z", "AVRO", &padded("Large", &"x".repeat(165_000)));
    assert!((0..100).any(|number| {
        let body = json!({ "schema": padded("Small", &number.to_string()) });
        !source.accepts("POST", &format!("/subjects/a{number}/versions"), body)
    }));
    source.assert_copied_to(&Node::start("256KiB"), &["z", "z-key"].map(String::from));
}

#[test]
fn the_list_of_settings_has_only_what_the_caller_may_list() {
    let node = Node::start("16MiB");
    let alice = node.client.create_alice();
    node.client.grant(&["READ:TOPIC:mine"]);
    register(&node.client, ":.open:mine", "AVRO", &avro(&[]));
    for scope in [":.:", "mine-value", "secret-value", ":.open:", ":.secret:"] {
        node.client.ok("PUT", &format!("/mode/{scope}"), json!({ "mode": "READONLY" }));
    }
    let expected = ["", "mine-value", ":.open:"].map(|scope| json!({ "scope": scope, "mode": "READONLY" }));
    assert_eq!(alice.get("/admin/v1/schemas/settings"), json!(expected));
    assert_eq!(alice.get("/admin/v1/schemas/settings?after="), json!(&expected[1..]));
}
