//! The audit log names who did what, over HTTP and over Kafka.

use super::{Client, record, secured_node};
use crate::harness::{Cluster, Role, call_on};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rookery_protocol::messages::leave_group::MemberIdentity;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::{
    AddOffsetsToTxnRequest, CreateDelegationTokenRequest, DescribeGroupsRequest, ExpireDelegationTokenRequest,
    FindCoordinatorRequest, InitProducerIdRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetDeleteRequest,
};
use serde_json::{Value, json};
use std::fs;
use std::time::{Duration, Instant};

/// The admin's entries of one kind, each as `OUTCOME ACTION RESOURCE DETAIL` and a line break.
pub(super) fn entries(admin: &Client, kind: &str) -> String {
    let page = admin.get(&format!("/admin/v1/audit?limit=1000&principal=User:admin&kind={kind}"));
    let line = |entry: &Value| {
        let fields = ["outcome", "action", "resource", "detail"].map(|name| entry[name].as_str().unwrap_or_default());
        (fields.join(" ").trim_end().to_owned() + "\n").repeat(entry["count"].as_u64().unwrap() as usize)
    };
    page["entries"].as_array().unwrap().iter().map(line).collect()
}

/// Waits for an entry. It is written after all earlier entries of its node.
fn expect(cluster: &Cluster, admin: &Client, kind: &str, text: &str) -> String {
    cluster.until(text, || Some(entries(admin, kind)).filter(|entries| entries.contains(text)))
}

#[test]
fn an_operation_names_its_resource_and_its_caller_on_every_node() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_all();
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics", json!({ "topic_name": "t", "partitions_count": 1 }));
    admin.ok("POST", "/admin/v1/reassignments", json!({ "dry_run": true }));
    let id = "AAAAAAAAAAAAAAAAAAAAAQ";
    for (route, body, expected) in [
        ("quorum/remove", json!({ "node_id": 9 }), "failure POST /admin/v1/quorum/remove Node:9\n"),
        ("quorum/recovery/adopt", json!({ "topic_id": id, "topic": "lost" }), "adopt Topic:lost topic_id=AAA"),
        (
            "leaders/elect",
            json!({ "topic": "t", "partition": 0, "unclean": true, "broker": 2 }),
            "elect Topic:t partition=0 unclean=true broker=2",
        ),
        (
            "leaders/elect",
            json!({ "topic": "t", "partition": 0 }),
            "failure POST /admin/v1/leaders/elect Topic:t partition=0 elected=[]",
        ),
        // The broker records this step, which the controller sends with a node's rights.
        ("brokers/2/restore", json!({}), "success IncrementalAlterConfigs Broker:2 -cordoned.log.dirs"),
    ] {
        admin.send("POST", &format!("/admin/v1/{route}"), body);
        assert!(!expect(&cluster, &admin, "change", expected).contains("reassignments"), "a dry run is no change");
    }
    assert_eq!(admin.get("/admin/v1/audit?principal=Node:internal")["entries"], json!([]));
    admin.grant(&["READ:TOPIC:t"]);
    admin.grant(&[]);
    expect(&cluster, &admin, "change", "deleted=1 [Topic:t permission=Allow operation=Read");
    admin.ok("POST", "/admin/v1/logout", "");
    expect(&cluster, &admin, "login", "success logout");
}

#[test]
fn skipping_dead_letters_is_recorded_with_their_number() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "jobs", "--partitions", "1"], "");
    let admin = Client::admin(&cluster, 0);
    admin.ok("POST", "~/topics/jobs/records", record("x"));
    let received = admin.ok("POST", "~/share-groups/jobs/receive", json!({ "wait_ms": 20_000 }));
    let reject = json!({ "receipt": received["records"][0]["receipt"], "action": "reject" });
    admin.ok("POST", "~/share-groups/jobs/acknowledge", json!({ "acknowledgements": [reject] }));
    cluster
        .until("the dead letter is written", || admin.get("~/share-groups/jobs/dead-letters")["data"].get(0).cloned());
    admin.ok("POST", "~/share-groups/jobs/redrive", json!({ "skip": true }));
    let entries = expect(&cluster, &admin, "change", "redrive Group:jobs skip=true redriven=0 republished=0 skipped=1");
    assert!(entries.contains("success AlterShareGroupOffsets Group:__redrive.jobs"), "{entries}");
}

#[test]
fn resets_and_removals_are_recorded_and_a_consumer_is_not() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    let admin = Client::admin(&cluster, 0);
    let connect = || cluster.login(0, "admin", &cluster.admin_password());
    let commit = |committed_offset| {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        let mut client = connect();
        cluster.until("the offset is committed", || {
            call_on(&mut client, 3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
            (call_on(&mut client, 8, &request).topics[0].partitions[0].error_code == 0).then_some(())
        });
    };
    (1..=20).for_each(commit);
    for _ in 0..7 {
        cluster.rookery(&["group", "reset", "g", "t", "--to", "earliest"], "");
    }
    commit(21);
    call_on(&mut connect(), 5, &DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() });
    commit(99);
    for member_id in ["leaves-by-itself", ""] {
        let member = MemberIdentity {
            member_id: member_id.into(),
            group_instance_id: Some(format!("i{member_id}").into()),
            reason: None,
        };
        call_on(
            &mut connect(),
            5,
            &LeaveGroupRequest { group_id: "g".into(), members: vec![member], ..Default::default() },
        );
    }
    let entries = expect(&cluster, &admin, "change", "failure LeaveGroup Group:g members=[i]");
    assert!(!entries.contains("leaves-by-itself"), "{entries}");
    // Equal resets are counted in a later entry.
    let offsets = cluster.until("the repeats are recorded", || {
        let listed = self::entries(&admin, "change");
        let offsets = listed.lines().filter_map(|line| line.strip_prefix("success OffsetCommit Group:g topic=t 0="));
        let mut offsets: Vec<_> = offsets.collect();
        offsets.sort_unstable();
        (offsets.len() >= 13).then(|| offsets.join(" "))
    });
    assert_eq!(offsets, "0 0 0 0 0 0 0 1 2 3 4 5 99");
}

#[test]
fn aborting_a_transaction_is_recorded_and_starting_a_producer_is_not() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let mut client = cluster.login(0, "admin", &cluster.admin_password());
    // The second start aborts the transaction of the first.
    for _ in 0..2 {
        let init = InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let producer = cluster.until("the producer starts", || {
            for key_type in [0, 1] {
                call_on(&mut client, 3, &FindCoordinatorRequest { key: "x".into(), key_type, ..Default::default() });
            }
            Some(call_on(&mut client, 4, &init)).filter(|response| response.error_code == 0)
        });
        let begin = AddOffsetsToTxnRequest {
            transactional_id: "x".into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            group_id: "x".into(),
        };
        cluster.until("the transaction is open", || (call_on(&mut client, 3, &begin).error_code == 0).then_some(()));
    }
    admin.ok("POST", "/admin/v1/transactions/x/abort", "");
    let entries = expect(&cluster, &admin, "change", "/abort TransactionalId:x\n");
    assert_eq!(entries.matches("success InitProducerId TransactionalId:x abort producer_id").count(), 2, "{entries}");
    // A start is also recorded while the coordinator is loading.
    assert_eq!(entries.lines().filter(|line| !line.ends_with("if a transaction is open")).count(), 3, "{entries}");
}

#[test]
fn the_login_and_the_expiry_of_a_delegation_token_name_it() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let mut client = cluster.login(0, "admin", &cluster.admin_password());
    let token = call_on(&mut client, 3, &CreateDelegationTokenRequest::default());
    let password = BASE64_STANDARD.encode(&token.hmac);
    let config = cluster.client_config(&token.token_id, &password);
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("username=", "tokenauth=\"true\" username="))
        .unwrap();
    assert!(cluster.rookery_as(&config, &["topic", "list"], "").status.success());
    call_on(&mut client, 2, &ExpireDelegationTokenRequest { hmac: token.hmac, expiry_time_period_ms: -1 });
    for (kind, action) in [("login", "SCRAM-SHA-512"), ("change", "ExpireDelegationToken")] {
        let expected = format!("success {action} DelegationToken:{}", token.token_id);
        assert!(!expect(&cluster, &admin, kind, &expected).contains(&password));
    }
}

#[test]
fn a_command_is_recorded_with_the_kafka_listener_that_carried_it() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let output = cluster.rookery_as(&cluster.security_file("client.properties"), &["balancer", "mode", "advise"], "");
    assert!(output.status.success(), "{output:?}");
    expect(&cluster, &admin, "change", "balancer/mode");
    admin.create_alice();
    expect(&cluster, &admin, "change", "User:alice");
    let page = admin.get("/admin/v1/audit?principal=User:admin&kind=change");
    for entry in page["entries"].as_array().unwrap() {
        assert_eq!(entry["listener"], if entry["resource"] == "User:alice" { "HTTP" } else { "SASL_SSL" }, "{entry}");
    }
    assert!(page.to_string().contains("IncrementalAlterConfigs"), "{page}");
}

#[test]
fn repeated_offset_deletions_and_redrives_are_delayed_and_all_recorded() {
    let cluster = secured_node(&[]);
    cluster.rookery(&["queue", "create", "jobs", "--partitions", "1"], "");
    cluster.rookery(&["group", "reset", "g", "jobs", "--to", "earliest"], "");
    let admin = Client::admin(&cluster, 0);
    let mut client = cluster.login(0, "admin", &cluster.admin_password());
    let deletion = OffsetDeleteRequest { group_id: "g".into(), topics: Vec::new() };
    let start = Instant::now();
    for _ in 0..300 {
        assert_eq!(call_on(&mut client, 0, &deletion).error_code, 0);
    }
    // The audit log's rate limit counts each of these large entries as ten.
    for _ in 0..30 {
        admin.ok("POST", "~/share-groups/jobs/redrive", json!({ "until": "0".repeat(9000) }));
    }
    assert!(start.elapsed() > Duration::from_millis(4800), "{:?}", start.elapsed());
    cluster.until("every change is recorded", || {
        let count = |group: &str, action: &str| {
            admin.get(&format!("/admin/v1/audit?limit=1000&resource=Group:{group}")).to_string().matches(action).count()
        };
        (count("g", "OffsetDelete") == 300 && count("jobs", "/redrive") == 30).then_some(())
    });
}
