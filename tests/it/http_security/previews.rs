//! `/admin/v1/previews`: what a change would lose, and what the commands make of it.

use super::{Client, secured_node};
use crate::harness::Cluster;
use crate::mirroring::{assert_contains, both_streams, exits, run};
use serde_json::{Value, json};

const ROUTE: &str = "/admin/v1/previews";
const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";

/// The topic `t` has ten records. The group `mine` has read four of them, and `hidden` one.
fn start(settings: &[&str]) -> Cluster {
    let cluster = secured_node(settings);
    run(&cluster, "topic create t --partitions 1");
    cluster.produce("t", 0..10);
    run(&cluster, "group reset mine t --to 4");
    run(&cluster, "group reset hidden t --to 1");
    cluster
}

/// Waits until every leader and coordinator has responded.
fn preview(cluster: &Cluster, client: &Client, change: &Value) -> Value {
    cluster.until(&format!("a complete preview of {change}"), || {
        let response = client.send("POST", ROUTE, json!({ "changes": [change] }));
        assert!([200, 503].contains(&response.status), "{}", response.text);
        let is_complete = response.status == 200 && !response.text.contains("not checked");
        is_complete.then(|| serde_json::from_str::<Value>(&response.text).unwrap()["previews"][0].take())
    })
}

/// Runs a command as a user with rights only on `t` and `mine`. Returns its success and messages.
fn team(cluster: &Cluster) -> impl Fn(&str, &str) -> (bool, String) {
    cluster.rookery(&["user", "create", "team"], "team-secret\n");
    run(cluster, "acl allow team all --topic t");
    run(cluster, "acl allow team all --group mine");
    let config = cluster.client_config("team", "team-secret");
    move |line, input| {
        let output = cluster.rookery_as(&config, &line.split(' ').collect::<Vec<_>>(), input);
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }
}

#[test]
fn a_config_preview_has_the_parsed_value_the_loss_and_the_obstacles() {
    let cluster = start(&[]);
    let admin = Client::admin(&cluster, 0);
    let alter = |topic: &str, configs: Value| {
        preview(&cluster, &admin, &json!({ "action": "alter_configs", "topic": topic, "configs": configs }))
    };
    for (name, typed, value, meaning) in [
        ("retention.ms", "1 day", "86400000", "1 day"),
        ("retention.ms", "12 hours", "43200000", "12 hours"),
        ("retention.ms", "6m", "360000", "6 minutes"),
        ("retention.bytes", "10M", "10485760", "10 MiB"),
    ] {
        let found = alter("t", json!({ name: typed }));
        assert_eq!(found["values"], json!([{ "name": name, "value": value, "meaning": meaning }]));
        assert_contains(found["losses"][0].as_str().unwrap(), &[meaning]);
    }
    let behind = json!([{ "group": "hidden", "records": 9 }, { "group": "mine", "records": 6 }]);
    let expired = alter("t", json!({ "retention.ms": "0" }));
    assert_eq!([&expired["records"], &expired["unread"]], [&json!(10), &behind]);
    let kept = alter("t", json!({ "retention.ms": "1d" }));
    assert_eq!([&kept["records"], &kept["unread"]], [&json!(0), &json!([])]);
    let default = json!({ "action": "alter_configs", "configs": { "log.retention.ms": "0" } });
    assert_eq!(preview(&cluster, &admin, &default)["unread"], behind);
    let invalid = alter("t", json!({ "retention.ms": "soon" }));
    assert_contains(invalid["obstacles"][0].as_str().unwrap(), &["Invalid value soon"]);
    assert_eq!(alter("t", json!({ "durability": "os" }))["warnings"].as_array().unwrap().len(), 1);

    run(&cluster, "topic create table --config cleanup.policy=compact --config min.compaction.lag.ms=1h");
    for (topic, configs, losses) in [
        ("table", json!({ "retention.ms": "1h" }), 0),
        ("table", json!({ "retention.ms": "1h", "cleanup.policy": "delete" }), 2),
        ("table", json!({ "min.compaction.lag.ms": null }), 1),
        ("table", json!({ "delete.retention.ms": "1h" }), 1),
        ("table", json!({ "segment.bytes": "10M" }), 1),
        ("table", json!({ "segment.ms": "2h" }), 1),
        ("table", json!({ "max.compaction.lag.ms": "2h" }), 1),
        ("table", json!({ "segment.ms": "30d" }), 0),
        ("t", json!({ "delete.retention.ms": "1h", "segment.ms": "1h", "segment.bytes": "10M" }), 0),
    ] {
        assert_eq!(alter(topic, configs.clone())["losses"].as_array().unwrap().len(), losses, "{topic}: {configs}");
    }
    for command in ["topic table segment.bytes=10M", "broker all log.roll.ms=1h"] {
        assert_contains(&exits(1, &cluster, &format!("config set {command}")), &["superseded records", "--yes"]);
    }
    assert!(!run(&cluster, "config get topic t").contains("86400000"), "a preview changes nothing");

    run(&cluster, "queue create jobs --partitions 1");
    assert_contains(alter("jobs", json!({ "retention.ms": "30d" }))["losses"][0].as_str().unwrap(), &["not finished"]);
    assert_contains(&exits(1, &cluster, &format!("config unset group jobs {DEAD_LETTERS}")), &["discards", "--yes"]);
    let file = format!("groups: [{{name: jobs, config: {{{DEAD_LETTERS}: ''}}}}]");
    let refused = String::from_utf8(cluster.rookery_fallible(&["apply", "-"], &file).stderr).unwrap();
    assert_contains(&refused, &["discards", "--accept-data-loss"]);
}

#[test]
fn a_deletion_preview_names_the_groups_that_the_caller_may_describe() {
    let cluster = start(&[]);
    let admin = Client::admin(&cluster, 0);
    let oldest = json!({ "action": "delete_records", "topic": "t", "offsets": [{ "partition": 0, "offset": 3 }] });
    let found = preview(&cluster, &admin, &oldest);
    assert_eq!([&found["records"], &found["unread"]], [&json!(3), &json!([{ "group": "hidden", "records": 2 }])]);
    run(&cluster, "config set topic t deletion.protection.enable=true");
    let whole = json!({ "action": "delete_topic", "topic": "t" });
    let protected = preview(&cluster, &admin, &whole);
    assert_contains(protected["obstacles"][0].as_str().unwrap(), &["deletion.protection"]);
    assert_eq!(protected["is_protected"], true);

    let alice = admin.create_alice();
    for change in [&whole, &oldest, &json!({ "action": "delete_group", "group": "hidden" })] {
        assert_eq!(alice.send("POST", ROUTE, json!({ "changes": [change] })).status, 403);
    }
    assert_eq!(admin.send("POST", ROUTE, json!({ "changes": [{ "action": "delete_topic" }] })).status, 400);

    let as_team = team(&cluster);
    let printed = cluster.until("the team gets a preview", || {
        let (is_done, printed) = as_team("config set topic t retention.ms=0", "");
        assert!(!is_done, "{printed}");
        printed.contains("group mine has not read up to 6").then_some(printed)
    });
    assert!(printed.contains("--yes") && !printed.contains("hidden"), "{printed}");
    let (is_done, printed) = as_team("config set topic t retention.ms=30d", "");
    assert!(is_done, "{printed}");
}

#[test]
fn an_operation_is_previewed_only_for_a_caller_that_may_make_it() {
    let cluster = start(&[]);
    let admin = Client::admin(&cluster, 0);
    let text = |change: &Value| preview(&cluster, &admin, change).to_string();
    run(&cluster, "queue create jobs --partitions 1");
    run(&cluster, "queue send jobs a b");
    let purge = json!({ "action": "purge_queue", "group": "jobs" });
    cluster.until("the purge has a count", || text(&purge).find("discards 2 unfinished records"));

    admin.ok("POST", "/subjects/t-value/versions", json!({ "schema": r#""string""# }));
    let [soft, hard] = [false, true].map(
        |permanent| json!({ "action": "delete_schemas", "schemas": { "subject": "t-value", "permanent": permanent } }),
    );
    assert_contains(&text(&soft), &["no longer find 1 version", r#""obstacles":[]"#]);
    assert_contains(&text(&hard), &["must be soft-deleted"]);
    admin.ok("DELETE", "/subjects/t-value", "");
    assert_contains(&text(&hard), &["this erases 1 version", r#""obstacles":[]"#]);

    let drain = json!({ "action": "drain_broker", "broker": 1 });
    assert_ne!(preview(&cluster, &admin, &drain)["obstacles"], json!([]), "there is no other broker");
    let unregister = json!({ "action": "unregister_broker", "broker": 1 });
    let response = admin.ok("POST", ROUTE, json!({ "changes": [unregister] }));
    assert_contains(response["previews"][0]["obstacles"][0].as_str().unwrap(), &["drain it first"]);
    let cancel = json!({ "action": "cancel_reassignments" });
    assert_contains(&text(&cancel), &["no reassignment to cancel"]);
    let half = json!({ "action": "cancel_reassignments", "topic": "t" });
    assert_eq!(admin.send("POST", ROUTE, json!({ "changes": [half] })).status, 400);

    let alice = admin.create_alice();
    run(&cluster, "acl allow alice describe --topic t");
    run(&cluster, "acl allow alice describe --group jobs");
    let abort = json!({ "action": "abort_transaction", "transactional_id": "app" });
    let hanging =
        json!({ "action": "abort_hanging_transaction", "topic": "t", "offsets": [{ "partition": 0, "offset": 0 }] });
    for change in [&purge, &hard, &drain, &unregister, &cancel, &abort, &hanging] {
        assert_eq!(alice.send("POST", ROUTE, json!({ "changes": [change] })).status, 403, "{change}");
    }
    run(&cluster, "acl allow alice read --group jobs");
    let hidden = preview(&cluster, &alice, &purge);
    assert_contains(hidden["obstacles"][0].as_str().unwrap(), &["lacks Read on a topic"]);
    assert_eq!(hidden["records"], Value::Null);
}

#[test]
fn apply_shows_the_losses_and_obstacles_of_the_preview() {
    let cluster = start(&[]);
    let apply = |flags: &str, file: &str| {
        let arguments = Vec::from_iter(["apply", "-"].into_iter().chain(flags.split_whitespace()));
        let output = cluster.rookery_fallible(&arguments, file);
        (output.status.code().unwrap(), both_streams(&output))
    };
    let await_refusal = |flags: &str, file: &str, part: &str| {
        cluster
            .until(part, || Some(apply(flags, file)).filter(|(code, printed)| *code == 1 && printed.contains(part)))
            .1
    };
    await_refusal("", "topics: [{name: t, config: {retention.ms: 0}}]", "topic t: group mine has not read up to 6");

    let more = Vec::from_iter((0..11).map(|n| format!("{{name: z{n}}}"))).join(", ");
    let file = format!("{{owner: shop, topics: [{{name: orders, partitions: 1}}, {more}], queues: [{{name: jobs}}]}}");
    assert_eq!(apply("", &file).0, 0);
    cluster.produce("orders", 0..5);
    run(&cluster, "group reset billing orders --to 2");
    let printed = await_refusal("--prune", "owner: shop", "topic orders: group billing has not read up to 3");
    let losses = ["deleting topic orders removes 5 records", "z9 removes all records", "queue jobs: deleting group"];
    assert_contains(&printed, &losses);

    run(&cluster, "config set topic z9 deletion.protection.enable=true");
    let printed = await_refusal("--prune --accept-data-loss", "owner: shop", "nothing was changed");
    assert_contains(&printed, &["topic z9: ", "first run `rookery config unset topic z9 deletion.protection.enable`"]);
    assert_eq!(cluster.consume("orders").len(), 5);
}

#[test]
fn a_missing_preview_counts_as_a_loss() {
    let cluster = start(&["http.over.kafka.enable=false"]);
    // An admin's command finds the HTTP port.
    run(&cluster, "config set topic t retention.ms=20d");
    let as_team = team(&cluster);
    for (line, input, flag) in [
        ("config set topic t retention.ms=30d", "", "--yes"),
        ("group reset mine t --to latest", "", "--yes"),
        ("apply -", "topics: [{name: t, config: {retention.ms: 40d}}]", "--accept-data-loss"),
    ] {
        let (is_done, printed) = as_team(line, input);
        assert!(!is_done && printed.contains("no preview") && printed.contains(flag), "{line}: {printed}");
        let (is_done, printed) = as_team(&format!("{line} {flag}"), input);
        assert!(is_done, "{line}: {printed}");
    }
    for harmless in ["config set topic t retention.ms=-1 flush.ms=1h", "group reset mine t --to 0"] {
        let (is_done, printed) = as_team(harmless, "");
        assert!(is_done, "{harmless}: {printed}");
    }
}
