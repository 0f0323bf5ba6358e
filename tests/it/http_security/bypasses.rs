//! Neither a node with laxer settings nor a feature that copies or shows data gets around an ACL.

use super::{Client, PASSWORD, record, secured_node};
use crate::harness::{Cluster, Role, call_on};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::{FetchRequest, HeartbeatRequest, fetch};
use serde_json::json;

const RECEIVE: &str = "~/share-groups/jobs/receive";
const ALICE_READS: &str = "User:alice may read it but not topic `jobs`";
const NO_AUTHORIZER: &str = "--set=authorizer.class.name=";
const LAXER_SETTINGS: [&str; 3] = [NO_AUTHORIZER, "--set=authorizer.mode=log", "--set=super.users=User:alice"];

/// A controller (index 0) and a broker (index 1). The one at index `lax` also has `setting`.
fn mixed_cluster(lax: usize, setting: &str) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_with(lax, &[setting]);
    cluster.launch(1 - lax);
    (0..2).for_each(|i| cluster.wait_ready(i));
    cluster
}

fn doctor(cluster: &Cluster) -> String {
    String::from_utf8(cluster.rookery_fallible(&["doctor", "--output=json"], "").stdout).unwrap()
}

/// Waits until the route for events, which needs rights on the cluster, responds with `status`.
fn await_status(cluster: &Cluster, client: &Client, status: u16) {
    cluster.until(&format!("events respond with {status}"), || {
        (client.send("GET", "/admin/v1/events", "").status == status).then_some(())
    });
}

#[test]
fn a_laxer_controller_applies_the_settings_of_the_broker() {
    for setting in LAXER_SETTINGS {
        let mut cluster = mixed_cluster(0, setting);
        let admin = Client::admin(&cluster, 1);
        admin.ok("POST", "~/topics", json!({ "topic_name": "jobs", "partitions_count": 1, "replication_factor": 1 }));
        admin.ok("POST", "~/topics/jobs/records", record("private"));
        let alice = Client { url: cluster.url(0, ""), ..admin.create_alice() };
        let poll = json!({ "topics": ["jobs"], "wait_ms": 0 });
        assert_eq!(alice.send("POST", RECEIVE, &poll).status, 403, "{setting}");
        await_status(&cluster, &alice, 403);
        for route in ["audit", "security", "history", "quorum/recovery", "why/groups/jobs"] {
            assert_eq!(alice.send("GET", &format!("/admin/v1/{route}"), "").status, 403, "{setting}: {route}");
        }
        for route in ["quorum/remove", "quorum/recovery/finish", "brokers/2/maintenance", "leaders/elect"] {
            assert_eq!(alice.send("POST", &format!("/admin/v1/{route}"), "{}").status, 403, "{setting}: {route}");
        }
        assert_eq!(alice.get("/admin/v1/topics")["total"], 0, "{setting}");
        let warnings = Client::admin(&cluster, 0).get("/health/ready").to_string();
        assert!(warnings.contains("node 2 enforces ACLs more strictly"), "{warnings}");

        // Only a node that enforces ACLs itself ignores a stopped broker.
        cluster.terminate(1);
        await_status(&cluster, &alice, if setting.contains("super.users") { 200 } else { 403 });
        cluster.launch_with(1, &[setting]);
        await_status(&cluster, &alice, 200);
    }
}

#[test]
fn a_laxer_broker_makes_no_change_that_the_controller_would_deny() {
    for setting in LAXER_SETTINGS {
        let cluster = mixed_cluster(1, setting);
        let admin = Client::admin(&cluster, 1);
        await_status(&cluster, &admin.create_alice(), 403);
        let config = cluster.client_config("alice", PASSWORD);
        let create = ["topic", "create", "t", "--replication-factor", "1"];
        for command in [&create[..], &["acl", "allow", "alice", "read", "--topic", "t"]] {
            let output = cluster.rookery_as(&config, command, "");
            assert!(String::from_utf8_lossy(&output.stderr).contains("AUTHORIZATION_FAILED"), "{setting}: {output:?}");
        }
        cluster.rookery(&create, "");
        admin.grant(&["READ:TOPIC:t"]);
        assert!(doctor(&cluster).contains("they differ: nodes"), "{setting}");
    }
}

#[test]
fn a_laxer_broker_guards_its_partitions_and_groups_while_another_node_enforces() {
    let partitions = vec![fetch::FetchPartition { partition_max_bytes: 1000, ..Default::default() }];
    let topics = vec![fetch::FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let read = FetchRequest { topics, ..Default::default() };
    let heartbeat = HeartbeatRequest { group_id: "g".into(), ..Default::default() };
    for setting in LAXER_SETTINGS {
        let mut cluster = mixed_cluster(1, setting);
        Client::admin(&cluster, 1).create_alice();
        cluster.rookery(&["topic", "create", "t", "--replication-factor", "1"], "");
        // One connection lasts while the controller stops enforcing and starts again.
        let mut alice = cluster.login(1, "alice", PASSWORD);
        let mut expect = |cluster: &Cluster, error: ErrorCode| {
            cluster.until(&format!("{setting}: a fetch gets {error:?}"), || {
                (call_on(&mut alice, 11, &read).responses[0].partitions[0].error_code == error.code()).then_some(())
            });
            let is_denied = call_on(&mut alice, 3, &heartbeat).error_code == ErrorCode::GroupAuthorizationFailed.code();
            assert_eq!(is_denied, error != ErrorCode::None, "{setting}");
        };
        expect(&cluster, ErrorCode::TopicAuthorizationFailed);
        cluster.terminate(0);
        cluster.launch_with(0, &[setting]);
        expect(&cluster, ErrorCode::None);
        cluster.terminate(0);
        cluster.launch(0);
        expect(&cluster, ErrorCode::TopicAuthorizationFailed);
    }
}

#[test]
fn a_controller_that_does_not_vote_is_compared_and_applies_the_settings_of_the_cluster() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Controller]);
    cluster.listed = 1;
    cluster.secure();
    cluster.launch(0);
    cluster.launch_with(1, &[NO_AUTHORIZER]);
    (0..2).for_each(|i| cluster.wait_ready(i));
    let alice = Client { url: cluster.url(1, ""), ..Client::admin(&cluster, 0).create_alice() };
    await_status(&cluster, &alice, 403);
    cluster.until("doctor names it", || doctor(&cluster).contains("nodes [2]: not enforced").then_some(()));
}

fn record_count(admin: &Client, topic: &str) -> serde_json::Value {
    admin.get(&format!("~/topics/{topic}/partitions/0/offset"))["latest_offset"].clone()
}

/// Sends a record to the queue `jobs` and rejects it, so that it is due to be dead-lettered.
pub fn reject(admin: &Client) {
    admin.ok("POST", "~/topics/jobs/records", record("private"));
    let receipt = admin.ok("POST", RECEIVE, json!({ "wait_ms": 20_000 }))["records"][0]["receipt"].clone();
    let rejection = json!({ "acknowledgements": [{ "receipt": receipt, "action": "reject" }] });
    admin.ok("POST", "~/share-groups/jobs/acknowledge", rejection);
}

/// Waits until `why` gives this reason for not writing the dead letters of the queue `jobs`.
fn await_refusal(cluster: &Cluster, reason: &str) {
    cluster.until(reason, || cluster.get(0, "/admin/v1/why/groups/jobs")?.to_string().contains(reason).then_some(()));
}

#[test]
fn turning_copying_on_does_not_approve_the_topic_of_another_user() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "jobs", "--partitions", "1"], "");
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["ALL:GROUP:jobs", "ALL:TOPIC:dlq.jobs"]);
    let config = |name: &str| format!("~/groups/jobs/configs/errors.deadletterqueue.{name}");
    alice.ok("PUT", &config("topic.name"), json!({ "value": "dlq.jobs" }));
    alice.ok("PUT", &config("copy.record.enable"), json!({ "value": "false" }));
    admin.ok("PUT", &config("copy.record.enable"), json!({ "value": "true" }));
    reject(&admin);
    await_refusal(&cluster, "another user turned copying on");
    assert_eq!(record_count(&admin, "dlq.jobs"), 0);
}

#[test]
fn dead_letters_are_copied_only_for_a_principal_that_may_read_them() {
    let mut cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "jobs", "--partitions", "1"], "");
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["ALL:GROUP:jobs", "ALL:TOPIC:dlq.own", "READ:TOPIC:dlq.jobs", "!READ:TOPIC:jobs"]);
    let enable = json!([{ "name": "errors.deadletterqueue.group.enable", "value": "true" }]);
    alice.ok("POST", "~/topics", json!({ "topic_name": "dlq.own", "partitions_count": 1, "configs": enable }));
    let config = |name: &str| format!("~/groups/jobs/configs/errors.deadletterqueue.{name}");
    let count = |topic: &str| record_count(&admin, topic);
    let lacks_read = "User:alice configured it and lacks Read on topic `jobs`";

    alice.ok("PUT", &config("topic.name"), json!({ "value": "dlq.own" }));
    // A change of another config approves nothing.
    cluster.rookery(&["queue", "configure", "jobs", "--max-deliveries", "3"], "");
    reject(&admin);
    await_refusal(&cluster, lacks_read);
    cluster.kill(0);
    cluster.launch_all();
    await_refusal(&cluster, lacks_read);
    admin.ok("PUT", &config("topic.name"), json!({ "value": "dlq.jobs" }));
    cluster.until("the waiting dead letter is written", || (count("dlq.jobs") == 1).then_some(()));
    assert_eq!(count("dlq.own"), 0);
    let skipped = alice.ok("POST", "~/share-groups/jobs/redrive", json!({ "skip": true }));
    assert_eq!(json!([skipped["skipped"], skipped["blocked"]["status"]]), json!([0, 403]));

    admin.ok("PUT", &config("copy.record.enable"), json!({ "value": "false" }));
    alice.ok("DELETE", &config("copy.record.enable"), "");
    reject(&admin);
    await_refusal(&cluster, "another user turned copying on");
    admin.grant(&["ALL:GROUP:jobs", "ALL:TOPIC:dlq.jobs"]);
    alice.ok("PUT", &config("topic.name"), json!({ "value": "dlq.jobs" }));
    admin.grant(&["READ:TOPIC:jobs"]);
    await_refusal(&cluster, "lacks Write");
    admin.ok("PUT", &config("topic.name"), json!({ "value": "dlq.jobs" }));
    cluster.until("setting the same topic approves it", || (count("dlq.jobs") == 2).then_some(()));
}

#[test]
fn a_dead_letter_topic_from_before_enforcement_gets_only_what_its_readers_may_read() {
    let mut cluster = secured_node(&["authorizer.mode=log"]);
    cluster.rookery(&["queue", "create", "jobs", "--partitions", "1"], "");
    cluster.terminate(0);
    cluster.launch_all();
    let admin = Client::admin(&cluster, 0);
    admin.grant(&["READ:TOPIC:dlq.jobs", "READ:TOPIC:jobs"]);
    reject(&admin);
    cluster.until("the dead letter is written", || (record_count(&admin, "dlq.jobs") == 1).then_some(()));

    admin.grant(&["READ:TOPIC:dlq.jobs"]);
    reject(&admin);
    await_refusal(&cluster, ALICE_READS);
    let allow_everyone = |topic: &str, host: &str| {
        let acl = json!({
            "principal": "User:*", "host": host, "permission": "ALLOW", "operation": "READ",
            "resource_type": "TOPIC", "resource_name": topic, "pattern_type": "LITERAL",
        });
        admin.ok("POST", "~/acls", acl);
    };
    allow_everyone("jobs", "192.0.2.0/25");
    allow_everyone("dlq.jobs", "192.0.2.0/24");
    await_refusal(&cluster, "User:* may read it");
    assert_eq!(record_count(&admin, "dlq.jobs"), 1);

    let report = doctor(&cluster);
    assert!(report.contains("no owner for jobs"), "{report}");
    cluster.rookery(&["queue", "configure", "jobs", "--dead-letter-topic", "dlq.jobs"], "");
    assert!(!doctor(&cluster).contains("no owner for"));
    cluster.until("an owner approves the readers", || (record_count(&admin, "dlq.jobs") == 2).then_some(()));
}

#[test]
fn events_show_config_values_only_with_describe_configs() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.ok("POST", "~/topics", json!({ "topic_name": "t", "partitions_count": 1 }));
    admin.ok("PUT", "~/topics/t/configs/retention.ms", json!({ "value": "987654321" }));
    for (acl, is_shown) in [("READ:TOPIC:t", false), ("DESCRIBE_CONFIGS:TOPIC:t", true)] {
        admin.grant(&["DESCRIBE:CLUSTER", "DESCRIBE_CONFIGS:CLUSTER", acl]);
        for path in ["/admin/v1/events", "/admin/v1/why/partitions/t/0"] {
            let text = alice.get(path).to_string();
            assert!(text.contains("retention.ms") && text.contains("987654321") == is_shown, "{acl}: {text}");
        }
    }
}

#[test]
fn broker_configs_hide_the_credentials_in_a_url() {
    let cluster = secured_node(&[&format!("sasl.oauthbearer.jwks.endpoint.url=https://u:{PASSWORD}@127.0.0.1/keys")]);
    let configs = Client::admin(&cluster, 0).get("~/brokers/1/configs/sasl.oauthbearer.jwks.endpoint.url");
    assert_eq!(configs["value"], "https://[hidden]@127.0.0.1/keys");
    assert!(!configs.to_string().contains(PASSWORD));
}

#[test]
fn a_node_warns_that_the_first_admin_cancels_allow_everyone() {
    let cluster = secured_node(&["allow.everyone.if.no.acl.found=true"]);
    let health = Client::admin(&cluster, 0).get("/health/ready").to_string();
    assert!(health.contains("allow.everyone.if.no.acl.found opens no topic"), "{health}");
}
