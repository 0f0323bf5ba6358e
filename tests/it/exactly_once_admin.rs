//! Transactions and the group types of KIP-848 and KIP-1071, as an operator sees them.

use crate::backup::{back_up, restore_args, succeed};
use crate::harness::{Cluster, call};
use crate::raw_clients::{Producer, join_consumer_group, join_streams_group};
use rookery_protocol::ErrorCode;
use serde_json::{Value, json};

fn start() -> Cluster {
    let cluster = Cluster::start(1);
    run(&cluster, "topic create t --partitions 1").unwrap();
    cluster
}

/// A command's output, or its error message.
fn run(cluster: &Cluster, line: &str) -> Result<String, String> {
    let output = cluster.rookery_fallible(&line.split(' ').collect::<Vec<_>>(), "");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn wait_for_output(cluster: &Cluster, line: &str, part: &str) -> String {
    cluster.until(&format!("`{line}` prints {part}"), || run(cluster, line).ok().filter(|text| text.contains(part)))
}

fn wait_for_health(cluster: &Cluster, status: &str) -> Value {
    cluster.until(status, || {
        let health = cluster.get(0, "/admin/v1/health")?;
        health["checks"].as_array()?.iter().find(|c| c["name"] == "transactions" && c["status"] == status).cloned()
    })
}

#[test]
fn readers_see_only_committed_records_until_an_operator_ends_the_open_transaction() {
    let cluster = start();
    let mut producer = Producer::init(&cluster, "app");
    producer.produce("t", "aborted").abort();
    producer.produce("t", "committed").commit();
    producer.produce("t", "open");
    cluster.rookery(&["produce", "t"], "plain\n");

    assert_eq!(cluster.consume("t"), ["committed"]);
    let all = run(&cluster, "consume t --from-beginning -e --isolation-level read_uncommitted").unwrap();
    assert_eq!(all, "aborted\ncommitted\nopen\nplain\n");
    let id = cluster.view(0).unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let page = cluster.get(0, &format!("/v3/clusters/{id}/topics/t/partitions/0/records")).unwrap();
    let values: Vec<_> = page["data"].as_array().unwrap().iter().map(|record| &record["value"]["data"]).collect();
    assert_eq!((values, &page["metadata"]["next"]), (vec![&json!("committed")], &Value::Null));

    wait_for_output(&cluster, "transaction list", "Ongoing");
    wait_for_output(&cluster, "transaction describe app", "topic t, partitions [0]");
    wait_for_output(&cluster, "transaction blocking", "owned");
    let why = wait_for_output(&cluster, "why partition t 0", "`rookery transaction abort app`");
    assert!(why.contains("healthy") && why.contains("t-0 at offset 4"), "{why}");
    wait_for_health(&cluster, "healthy");
    assert!(run(&cluster, "transaction abort-hanging t 0 4 --yes").unwrap_err().contains("not known to be hanging"));
    assert!(run(&cluster, "transaction abort typo --yes").unwrap_err().contains("no transactional id `typo`"));

    let open = || cluster.get(0, "/admin/v1/transactions?open=true");
    assert_eq!(open().unwrap()["abortable"], json!(["app"]));
    let response = run(&cluster, "transaction abort app --yes --output json").unwrap();
    assert!(response.contains(r#""aborted": true"#), "{response}");
    cluster.until("no transaction is open", || open().filter(|page| page["transactions"] == json!([])));
    assert_eq!(wait_for_output(&cluster, "consume t --from-beginning -e", "plain"), "committed\nplain\n");
    assert!(run(&cluster, "transaction abort app --yes").unwrap_err().contains("no open transaction"));

    // Only the abort marker follows offset 6.
    run(&cluster, "group reset reader t --to 6 --yes").unwrap();
    wait_for_output(&cluster, "why group reader", "no unread records");
}

#[test]
fn a_group_member_waits_only_for_pending_offsets_of_its_own_partitions() {
    let cluster = start();
    run(&cluster, "topic create other --partitions 1").unwrap();
    cluster.rookery(&["produce", "t"], "processed\nnew\n");
    let mut producer = Producer::init(&cluster, "app");
    producer.send_offset("g", "t", 1).send_offset("g", "other", 0);
    let consume = "consume t --group g --from-beginning -e";
    let config = cluster.log(0).with_file_name("client.properties");
    std::fs::write(&config, "default.api.timeout.ms=1000").unwrap();
    let impatient = format!("{consume} --command-config {}", config.display());
    cluster.until("the member waits", || run(&cluster, &impatient).unwrap_err().find("UNSTABLE_OFFSET_COMMIT"));
    producer.commit();
    producer.send_offset("g", "other", 0);
    assert_eq!(run(&cluster, consume).unwrap(), "new\n");
}

#[test]
fn a_hanging_transaction_is_reported_with_the_command_that_ends_it() {
    let cluster = start();
    Producer::init(&cluster, "app").produce("t", "open");
    cluster.rookery(&["produce", "t"], "plain\n");
    run(&cluster, "group reset reader t --to 0").unwrap();
    run(&cluster, "topic delete __transaction_state --yes").unwrap();

    let command = "transaction abort-hanging t 0 0";
    assert!(wait_for_health(&cluster, "degraded")["repair"].as_str().unwrap().contains(command));
    wait_for_output(&cluster, "why partition t 0", command);
    wait_for_output(&cluster, "why group reader", command);
    assert!(run(&cluster, "transaction abort-hanging t 0 1 --yes").unwrap_err().contains("at offset 1"));
    assert!(cluster.consume("t").is_empty());

    assert!(run(&cluster, command).unwrap_err().contains("--yes"));
    run(&cluster, &format!("{command} --yes")).unwrap();
    assert_eq!(cluster.consume("t"), ["plain"]);
    wait_for_health(&cluster, "healthy");
}

#[test]
fn an_open_transaction_commits_after_a_restart_but_is_fenced_after_a_restore() {
    let mut cluster = start();
    for name in ["v1", "v2", "restored"] {
        Producer::init(&cluster, name).produce("t", name);
    }
    cluster.kill(0);
    cluster.launch_all();
    // EndTxn up to version 4 is transaction protocol 1, and `commit` uses protocol 2 (KIP-890).
    Producer::resume(&cluster, "v1").end(4, true);
    Producer::resume(&cluster, "v2").commit();
    cluster.until("both commits", || (cluster.consume("t") == ["v1", "v2"]).then_some(()));

    let write = Producer::resume(&cluster, "restored").produce("t", "restored").produce_request("t", "restored");
    let backup = back_up(&cluster, 0, "backup");
    cluster.kill(0);
    cluster.wipe(0);
    succeed(&restore_args(&backup, &cluster.data_dir(0), &[]));
    cluster.launch_all();
    cluster.until("the transaction is aborted", || {
        let response = call(cluster.nodes[0].kafka, 12, &write);
        let error = ErrorCode::from_code(response.responses[0].partition_responses[0].error_code);
        assert_ne!(error, Some(ErrorCode::None));
        (error == Some(ErrorCode::InvalidProducerEpoch)).then_some(())
    });
    Producer::init(&cluster, "restored").produce("t", "next").commit();
    cluster.until("the last commit", || (cluster.consume("t") == ["next", "v1", "v2"]).then_some(()));
}

#[test]
fn group_commands_know_consumer_and_streams_groups() {
    let cluster = start();
    join_consumer_group(&cluster, "c", "t");
    join_streams_group(&cluster, "s", "t");
    for (group, group_type, kip) in [("c", "CONSUMER", "KIP-848"), ("s", "STREAMS", "KIP-1071")] {
        wait_for_output(&cluster, "group list", group_type);
        let described = run(&cluster, &format!("group describe {group} --output json")).unwrap();
        let mut described: Value = serde_json::from_str(&described).unwrap();
        assert!(described["lags"][0].as_object_mut().unwrap().remove("lag_seconds").is_some());
        assert_eq!([&described["type"], &described["state"]], [group_type, "STABLE"]);
        assert_eq!(described["lags"], json!([{ "topic_name": "t", "partition_id": 0, "consumer_id": "member" }]));
        wait_for_output(&cluster, &format!("why group {group}"), kip);
        let path = format!("/admin/v1/groups/{group}");
        assert_eq!(cluster.get(0, &path).unwrap()["members"][0]["assignment"], json!({ "t": [0] }));
        cluster.until("the subscriber is listed", || {
            let list = cluster.get(0, &format!("/admin/v1/groups?topic=t&type={group_type}"))?;
            (list["groups"][0]["members"] == 1).then_some(())
        });
        assert!(run(&cluster, &format!("group delete {group}")).unwrap_err().contains("NON_EMPTY_GROUP"));
        let reset = cluster.agent().post(cluster.url(0, &format!("{path}/reset"))).content_type("application/json");
        let refused = reset.send(r#"{"changes":[{"topic":"t","partition":0,"new_offset":0}]}"#);
        assert!(matches!(refused, Err(ureq::Error::StatusCode(409))), "{refused:?}");
        if group_type == "CONSUMER" {
            continue;
        }
        assert!(run(&cluster, &format!("group pause {group}")).unwrap_err().contains("is a streams group"));
        assert!(run(&cluster, &format!("group reset {group} t --to 0")).unwrap_err().contains("1 active member"));
    }
}
