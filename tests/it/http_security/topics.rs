//! What topic summaries and the effective access report for a restricted user.

use super::{Client, secured_node};
use serde_json::json;

#[test]
fn summaries_and_effective_access_follow_prefixes_and_denials() {
    let cluster = secured_node(&["super.users=User:root"]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    for name in ["team.a", "team.secret", "other"] {
        admin.ok("POST", "~/topics", json!({ "topic_name": name }));
    }
    let allow_prefix = |principal: &str, operation: &str| {
        let acl = json!({
            "principal": principal, "host": "*", "permission": "ALLOW", "operation": operation,
            "resource_type": "TOPIC", "resource_name": "team.", "pattern_type": "PREFIXED",
        });
        admin.ok("POST", "~/acls", acl);
    };
    admin.grant(&["!DESCRIBE:TOPIC:team.secret"]);
    allow_prefix("User:*", "READ");
    let page = cluster.until("the size is known without Describe on the cluster", || {
        Some(alice.get("/admin/v1/topics?internal=true")).filter(|page| page["topics"][0]["size_bytes"] == 0)
    });
    assert!(page["total"] == 1 && page["topics"][0]["name"] == "team.a" && page["may_create"] == false, "{page}");
    assert!(page["topics"][0]["is_compacted"].is_null(), "{page}");
    let details = alice.get("/admin/v1/topics/team.a");
    assert_eq!(details["authorized_operations"], json!(["READ", "DESCRIBE"]));
    assert_eq!(details["may_delete"], false);

    allow_prefix("User:alice", "CREATE");
    assert_eq!(alice.get("/admin/v1/topics")["may_create"], true);
    let access = admin.get("/admin/v1/acls/effective?principal=User:alice");
    let rows = access["resources"].as_array().unwrap().iter();
    let rows: Vec<_> = rows.map(|row| json!([row["resource_name"], row["allowed"], row["denied"]])).collect();
    let prefix = json!(["team.", ["READ", "CREATE", "DESCRIBE"], []]);
    assert_eq!(rows, [prefix, json!(["team.secret", ["READ", "CREATE"], ["DESCRIBE"]])]);
    assert_eq!(access["is_super_user"], false);
    assert_eq!(admin.get("/admin/v1/acls/effective?principal=User:root")["is_super_user"], true);
}
