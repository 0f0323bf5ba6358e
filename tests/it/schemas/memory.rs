//! One topic cannot take all of the schema registry's memory from the others.

use super::{Client, avro, refused, register, secured_node};
use serde_json::json;

#[test]
fn neither_many_subjects_nor_invented_topics_fill_the_registry_for_others() {
    let cluster = secured_node(&["schema.registry.max.bytes=256KiB"]);
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics", json!({ "topic_name": "orders" }));
    for (pattern, spared) in [(":.c#:scratch-Event#", "new-value"), ("scratch#-value", "orders-value")] {
        let mut numbers = 0..200;
        for size in [40_000, 4_000, 0] {
            assert!(numbers.any(|number| {
                let path = format!("/subjects/{}/versions", pattern.replace('#', &number.to_string()));
                let schema = json!({ "type": "int", "note": format!("{number:size$}") }).to_string();
                admin.send("POST", &path, json!({ "schema": schema })).status == 422
            }));
        }
        register(&admin, spared, "AVRO", &avro(&["id"]));
    }
    let message = refused(&admin, "POST /subjects/absent-value/versions", json!({ "schema": avro(&["a"]) }), 42205);
    assert!(message.contains("topics that exist") && !message.contains("scratch"), "{message}");
}
