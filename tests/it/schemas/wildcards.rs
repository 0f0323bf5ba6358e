//! Wildcard ACLs on `_schemas` over HTTP. `authorization/schemas.rs` has the Kafka requests.

use super::{Client, avro, register, secured_node};
use serde_json::json;

const SEARCH: &str = "~/topics/_schemas/records:search";

#[test]
fn a_wildcard_reads_the_topic_only_with_every_subject() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    register(&admin, "secret-value", "AVRO", &avro(&["salary"]));

    admin.grant(&["ALL:TOPIC:*", "!ALL:TOPIC:secret", "ALTER:CLUSTER"]);
    for (method, path, body) in [
        ("POST", SEARCH, "{}"),
        ("GET", "~/topics/_schemas/partitions/0/records", ""),
        ("GET", "~/topics/_schemas/partitions/0/records:download", ""),
        ("POST", "/admin/v1/tiering/topic-restores", r#"{"topic": "_schemas", "new_name": "copy"}"#),
    ] {
        assert_eq!(alice.send(method, path, body).status, 403, "{path}");
    }
    let query = "principal=User:alice&operation=READ&resource_type=TOPIC&resource_name=_schemas";
    let decision = admin.get(&format!("/admin/v1/acls/check?{query}"));
    assert_eq!(decision["allowed"], false);
    assert_eq!(decision["acl"]["resource_name"], "secret");
    assert!(decision["reason"].as_str().unwrap().contains("a literal ACL"), "{decision}");

    for acls in [&["READ:TOPIC:*"][..], &["READ:TOPIC:_schemas", "!ALL:TOPIC:secret"][..]] {
        admin.grant(acls);
        let found = alice.send("POST", SEARCH, "{}");
        assert!(found.text.contains("salary"), "{found:?}");
    }
}

#[test]
fn a_wildcard_stops_the_registry_only_with_alter_on_the_cluster() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    register(&admin, "first", "AVRO", &avro(&["n"]));
    let stop = || alice.send("PUT", "~/topics/_schemas/configs/read.only", json!({ "value": "true" })).status;

    admin.grant(&["ALL:TOPIC:*"]);
    assert_eq!(stop(), 403);
    register(&alice, "second", "AVRO", &avro(&["m"]));
    admin.grant(&["ALL:TOPIC:*", "ALTER:CLUSTER"]);
    assert_eq!(stop(), 204);
}
