//! Tests what lists and queues reveal over HTTP, and that a request which a node forwards keeps its
//! caller's ACLs and quotas.

use super::{Client, record, secured_node};
use crate::harness::{Cluster, Role};
use serde_json::{Value, json};

/// The items of a list, read one per page.
fn pages(client: &Client, path: &str) -> Vec<Value> {
    let next = |page: &Value| Some(client.get(page["metadata"]["next"].as_str()?.strip_prefix(&client.url).unwrap()));
    let pages = std::iter::successors(Some(client.get(&format!("{path}page_size=1"))), next);
    pages.map(|page| page["data"][0].clone()).collect()
}

#[test]
fn lists_and_queues_reveal_only_what_the_caller_may_see() {
    let cluster = secured_node(&[]);
    for queue in ["hidden", "jobs"] {
        cluster.rookery(&["queue", "create", queue, "--partitions", "1"], "");
    }
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["ALL:TOPIC:jobs", "READ:GROUP:jobs"]);
    for list in ["topics", "brokers/1/partition-replicas", "consumer-groups", "share-groups"] {
        let items = pages(&alice, &format!("~/{list}?"));
        assert!(items.len() == 1 && items[0].to_string().contains("\"jobs\""), "{list}: {items:?}");
    }
    assert!(!alice.get("~/topics/-/configs").to_string().contains("hidden"));
    assert_eq!(["~/topics/hidden", "~/topics/absent"].map(|path| alice.send("GET", path, "").status), [403, 403]);
    let misspelled = "~/acls?principle=User:x&resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY";
    assert_eq!(["~/acls", misspelled].map(|path| admin.send("DELETE", path, "").status), [400, 400]);
    assert_eq!(pages(&admin, "~/acls?principal=User:alice&").len(), 2);

    let queue = |route: &str| format!("~/share-groups/jobs/{route}");
    alice.ok("POST", "~/topics/jobs/records", record("private-key"));
    let received = alice.ok("POST", &queue("receive"), json!({ "wait_ms": 20_000, "lock_ms": 60_000 }));
    let rejection =
        json!({ "acknowledgements": [{ "receipt": received["records"][0]["receipt"], "action": "reject" }] });
    admin.grant(&["READ:GROUP:jobs", "DESCRIBE:CLUSTER", "READ:TOPIC:dlq.jobs"]);
    let shows_key = |client: &Client| client.get("/admin/v1/why/groups/jobs").to_string().contains("private-key");
    assert_eq!([&admin, &alice].map(shows_key), [true, false]);
    assert_eq!(alice.send("POST", &queue("acknowledge"), &rejection).status, 403);

    admin.ok("POST", &queue("acknowledge"), &rejection);
    cluster.until("the dead letter is written", || alice.get(&queue("dead-letters"))["data"].get(0).map(drop));
    assert_eq!(alice.ok("POST", &queue("redrive"), "{}")["blocked"]["status"], 403);
    assert_eq!(alice.send("POST", &queue("redrive"), json!({ "republish_to": "hidden" })).status, 403);
    admin.grant(&["READ:GROUP:jobs", "READ:TOPIC:jobs", "READ:TOPIC:dlq.jobs"]);
    assert_eq!(alice.ok("POST", &queue("redrive"), "{}")["redriven"], 1);

    admin.ok("POST", "~/topics/jobs/records", record(&"x".repeat(100_000)));
    admin.ok(
        "POST",
        "/admin/v1/quotas",
        json!({ "entity": { "user": "alice" }, "limits": { "consumer_byte_rate": 100 } }),
    );
    cluster.until("receives are throttled", || {
        (alice.send("POST", &queue("receive"), json!({ "wait_ms": 0 })).status == 429).then_some(())
    });
}

#[test]
fn a_receive_creates_no_queue_under_acls() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.ok("PUT", "~/share-groups/t", "{}");
    admin.grant(&["ALL:GROUP:*", "ALL:TOPIC:*"]);
    for client in [&admin, &alice] {
        let refused = client.send("POST", "~/share-groups/new/receive", json!({ "topics": ["t"] }));
        assert!(refused.status == 404 && refused.text.contains("rookery queue create"), "{}", refused.text);
        assert_eq!(admin.send("GET", "~/share-groups/new", "").status, 404);
    }

    // A deletion sees the groups that its caller cannot, and does not name them.
    admin.ok("PUT", "~/share-groups/new", json!({ "topic_name": "t" }));
    admin.grant(&["ALL:GROUP:t", "ALL:TOPIC:*"]);
    let kept = alice.ok("POST", "~/share-groups/t/delete", "{}")["kept_topics"].take();
    assert_eq!(kept, json!([{ "topic_name": "t", "reason": "another group uses it" }]));
}

#[test]
fn deleting_with_a_wrong_topic_id_does_not_reveal_whether_the_topic_exists() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics", json!({ "topic_name": "hidden", "partitions_count": 1, "replication_factor": 1 }));
    let alice = admin.create_alice();
    admin.grant(&["ALL:TOPIC:other"]);
    for topic in ["hidden", "absent"] {
        let path = format!("~/topics/{topic}?topic_id=AAAAAAAAAAAAAAAAAAAABw");
        assert_eq!(alice.send("DELETE", &path, "").status, 403, "{topic}");
    }
    assert_eq!(admin.get("~/topics/hidden")["topic_name"], "hidden");
}

#[test]
fn another_node_applies_the_acls_and_quotas_of_the_caller() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_all();
    // The broker has applied the admin's changes when it responds. Alice calls the controller.
    let admin = Client::admin(&cluster, 1);
    let alice = Client { url: cluster.url(0, ""), ..admin.create_alice() };
    admin.grant(&["ALL:TOPIC:t"]);
    let create = |name| {
        alice
            .send("POST", "~/topics", json!({ "topic_name": name, "partitions_count": 1, "replication_factor": 1 }))
            .status
    };
    assert_eq!(["other", "t"].map(create), [403, 201]);
    let denials = Client::admin(&cluster, 0).get("/admin/v1/security")["nodes"]["2"]["denials"].to_string();
    assert!(denials.contains("Topic:other for User:alice from 127.0.0.1"), "{denials}");

    let large = record(&"x".repeat(100_000));
    let produce = |client: &Client| client.send("POST", "~/topics/t/records", &large).status;
    assert_eq!(produce(&alice), 200);
    assert_eq!(alice.get("~/topics/t/partitions/0/records")["data"][0]["value"], large["value"]);
    admin.ok(
        "POST",
        "/admin/v1/quotas",
        json!({ "entity": { "user": "alice" }, "limits": { "producer_byte_rate": 100 } }),
    );
    assert_eq!([&alice, &alice, &Client::admin(&cluster, 0)].map(produce), [200, 429, 200]);
    assert_eq!(admin.get("~/topics/t/partitions/0/offset")["latest_offset"], 3);
}
