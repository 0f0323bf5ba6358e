//! `/admin/v1/groups`: lists, offset resets and deletion, and what a restricted user gets of them.

use super::{Client, PASSWORD, secured_node};
use crate::harness::{Cluster, Role, call_on};
use rookery_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use rookery_protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use rookery_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, OffsetFetchRequest};
use serde_json::{Value, json};

fn run(cluster: &Cluster, line: &str) {
    cluster.rookery(&line.split(' ').collect::<Vec<_>>(), "");
}

/// Creates a topic of one partition with ten records.
fn create_topic(cluster: &Cluster, name: &str) {
    run(cluster, &format!("topic create {name} --partitions 1"));
    cluster.produce(name, 0..10);
}

/// Some fields of each row.
fn columns(rows: &Value, fields: &[&str]) -> Value {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| fields.iter().map(|field| row[*field].clone()).collect::<Value>())
        .collect()
}

fn wait_for_lags(cluster: &Cluster, client: &Client, query: &str, expected: Value) {
    cluster.until(&format!("?{query} lists {expected}"), || {
        let list = client.get(&format!("/admin/v1/groups?{query}"));
        (list["errors"] == json!([]) && columns(&list["groups"], &["name", "lag"]) == expected).then_some(())
    });
}

#[test]
fn any_node_filters_sorts_and_pages_the_groups_that_the_caller_may_see() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.secure();
    cluster.launch_all();
    create_topic(&cluster, "t");
    create_topic(&cluster, "hidden");
    run(&cluster, "queue create q --topic t");
    for reset in [".. t --to 9", "a/b t --to 3", "a/b hidden --to 0", "q t --to 6"] {
        run(&cluster, &format!("group reset {reset} --yes"));
    }
    let admin = Client::admin(&cluster, 0);
    for (query, expected) in [
        ("", json!([["..", 1], ["a/b", 17], ["q", 4]])),
        ("sort=lag&order=desc&offset=1&limit=1", json!([["q", 4]])),
        ("topic=hidden", json!([["a/b", 10]])),
        ("type=SHARE", json!([["q", 4]])),
        ("search=A/&state=EMPTY", json!([["a/b", 17]])),
        ("state=STABLE", json!([])),
    ] {
        wait_for_lags(&cluster, &admin, query, expected);
    }
    assert_eq!(admin.get("/admin/v1/groups?limit=1")["total"], 3);

    let on_broker = Client::admin(&cluster, 1);
    let alice = on_broker.create_alice();
    on_broker.grant(&["DESCRIBE:GROUP:a/b", "DESCRIBE:TOPIC:t"]);
    wait_for_lags(&cluster, &alice, "", json!([["a/b", 7]]));
    let group = alice.get("/admin/v1/groups/a%2Fb");
    assert_eq!(columns(&group["partitions"], &["topic", "offset", "high_watermark", "lag"]), json!([["t", 3, 10, 7]]));
    assert_eq!(group["authorized_operations"], json!(["DESCRIBE"]));
    // The controller asks the leader, and Describe is enough.
    for client in [&admin, &alice] {
        cluster.until("the lag in seconds", || {
            client.get("/admin/v1/groups/a%2Fb")["partitions"][0]["lag_seconds"].as_f64().filter(|age| *age > 0.0)
        });
    }

    admin.ok("DELETE", "/admin/v1/groups/%FF..", "");
    wait_for_lags(&cluster, &admin, "", json!([["a/b", 17], ["q", 4]]));
    cluster.kill(1);
    assert_ne!(admin.get("/admin/v1/groups")["errors"], json!([]));
}

#[test]
fn a_reset_commits_exactly_what_was_previewed_or_nothing() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    for group in ["classic", "share"] {
        create_topic(&cluster, group);
        create_topic(&cluster, &format!("{group}-2"));
        if group == "share" {
            run(&cluster, "queue create share --topic share");
        }
        run(&cluster, &format!("group reset {group} {group} --to 4 --yes"));
        run(&cluster, &format!("group reset {group} {group}-2 --to 5 --yes"));
        let path = format!("/admin/v1/groups/{group}");
        let preview = |body: Value| admin.ok("POST", &format!("{path}/reset/preview"), body)["changes"].take();
        let reset = |client: &Client, changes: &Value| {
            client.send("POST", &format!("{path}/reset"), json!({ "changes": changes })).status
        };
        let offsets = || columns(&admin.get(&path)["partitions"], &["offset"]);
        for (to, value, expected) in [
            ("earliest", None, json!([[0, 0, 4, null]])),
            ("time", Some(0), json!([[0, 0, 4, null]])),
            ("time", Some(i64::MAX), json!([[10, 6, 0, null]])),
            ("offset", Some(i64::MAX), json!([[10, 6, 0, i64::MAX]])),
            ("shift", Some(-1), json!([[3, 0, 1, null]])),
        ] {
            let changes = preview(json!({ "to": to, "value": value, "topic": group, "partitions": [0] }));
            assert_eq!(columns(&changes, &["new_offset", "skipped", "replayed", "requested_offset"]), expected, "{to}");
        }

        let latest = preview(json!({ "to": "latest" }));
        let outdated = preview(json!({ "to": "earliest" }));
        let mut beyond_the_end = latest.clone();
        beyond_the_end[1]["new_offset"] = json!(11);
        assert_eq!(reset(&admin, &beyond_the_end), 409);
        assert_eq!(reset(&admin, &json!([latest[0], latest[0]])), 400);
        admin.grant(&["READ:GROUP:*", "DESCRIBE:TOPIC:*", &format!("READ:TOPIC:{group}")]);
        assert_eq!(reset(&alice, &latest), 403);
        assert_eq!(offsets(), json!([[4], [5]]));

        cluster.produce(group, 10..12);
        assert_eq!(reset(&admin, &latest), 204);
        assert_eq!(reset(&admin, &outdated), 409);
        assert_eq!(offsets(), json!([[10], [10]]));
        cluster.until("the reset is audited", || {
            admin.get("/admin/v1/audit?limit=1000").to_string().find(&format!("topic={group}-2 0=5->10"))
        });
    }
}

#[test]
fn a_pause_and_a_skip_need_the_rights_of_a_commit_and_are_audited() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    create_topic(&cluster, "hidden");
    run(&cluster, "group reset g hidden --to 4");
    let requests =
        [("pause", json!({})), ("skip", json!({ "topic": "hidden", "partition": 0 })), ("resume", json!({}))];
    let statuses = || {
        requests.each_ref().map(|(route, body)| alice.send("POST", &format!("/admin/v1/groups/g/{route}"), body).status)
    };
    admin.grant(&["READ:GROUP:g"]);
    assert_eq!(statuses(), [403; 3]);
    admin.grant(&["READ:GROUP:g", "READ:TOPIC:hidden"]);
    assert_eq!(statuses(), [202; 3]);
    for entry in ["topic=hidden 0=4->5 move=done operation=", "SkipRecords", "/pause", "/resume"] {
        cluster.until(entry, || admin.get("/admin/v1/audit?limit=1000&kind=change").to_string().find(entry));
    }
}

#[test]
fn a_pause_needs_the_subscribed_topics_and_a_monitor_confirms_no_move() {
    let cluster = secured_node(&[]);
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    create_topic(&cluster, "t");
    let mut member = cluster.login(0, "admin", &cluster.admin_password());
    let mut heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // Accepts each assignment, and returns whether the member has a partition.
    let mut beat = || {
        call_on(&mut member, 3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
        let response = call_on(&mut member, 1, &heartbeat);
        if response.error_code == 0 {
            heartbeat.member_epoch = response.member_epoch;
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let owned = topics.map(|it| TopicPartitions { topic_id: it.topic_id, partitions: it.partitions });
            heartbeat.topic_partitions = Some(owned.collect());
        }
        heartbeat.topic_partitions.as_ref().is_some_and(|owned| !owned.is_empty())
    };
    cluster.until("the member has the partition", || beat().then_some(()));
    admin.grant(&["READ:GROUP:g"]);
    assert_eq!(alice.send("POST", "/admin/v1/groups/g/pause", json!({})).status, 403);

    admin.grant(&["DESCRIBE:GROUP:g", "DESCRIBE:TOPIC:t"]);
    let mut monitor = cluster.login(0, "alice", PASSWORD);
    let mut reset = json!({ "changes": [{ "topic": "t", "partition": 0, "new_offset": 2 }], "timeout_ms": 60_000 });
    assert_eq!(admin.send("POST", "/admin/v1/groups/g/reset", reset.clone()).status, 409);
    reset["allow_running"] = json!(true);
    assert_eq!(admin.send("POST", "/admin/v1/groups/g/reset", reset).status, 202);
    let control = || admin.get("/admin/v1/groups/g/control");
    let entry = format!("move=requested operation={}", control()["operation"].as_str().unwrap());
    cluster.until("the member has released the partition", || (!beat()).then_some(()));
    cluster.until("the member has it again", || beat().then_some(()));
    // With the client id and the address of the member.
    let topics = Some(vec![OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] }]);
    let fetch = OffsetFetchRequest { group_id: "g".into(), topics, ..Default::default() };
    cluster.until("the monitor reads the new offset", || {
        (call_on(&mut monitor, 7, &fetch).topics.first()?.partitions[0].committed_offset == 2).then_some(())
    });
    // After a reset, a guard refuses commits until the member is known to have read the new offset.
    // The monitor's read must not count as the member's.
    let done = cluster.until("the guard expires", || {
        beat();
        Some(control()).filter(|control| control["is_done"] == true)
    });
    assert_eq!(done["members"][0]["progress"], "unconfirmed");
    cluster.until(&entry, || admin.get("/admin/v1/audit?limit=1000&kind=change").to_string().find(&entry));
}
