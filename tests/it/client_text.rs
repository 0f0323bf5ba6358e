//! Control characters in ids and config values never reach a terminal, a log or metrics unescaped.

use crate::harness::{Cluster, Role, agent, call, rookery};
use rookery_protocol::messages::JoinGroupRequest;
use rookery_protocol::messages::join_group::JoinGroupRequestProtocol;
use serde_json::Value;

const TEXT: &str = "a\nFORGED\r\x1b[2J\u{9b}\u{202e}z";
const ESCAPED: &str = r"a\nFORGED\r\u001b[2J\u009b\u202ez";

fn assert_printable(output: &str) {
    assert!(!output.contains(['\r', '\x1b', '\u{9b}', '\u{202e}']), "{output:?}");
    assert!(output.contains("FORGED"), "{output}");
    let escaped = output.matches(r"a\nFORGED").count() + output.matches("a%0AFORGED").count();
    assert_eq!(output.matches("FORGED").count(), escaped, "{output}");
}

/// Starts a node with `TEXT` as a group id, a member id, a reason for joining and a config value.
fn start(log_format: &str) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let format = format!("log.format={log_format}");
    cluster.launch_with(0, &["--set", &format]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    cluster.produce("t", 0..1);
    cluster.rookery(&["group", "reset", TEXT, "t", "--to", "earliest"], "");
    cluster.rookery(&["config", "set", "group", "g", &format!("streams.rack.aware.assignment.tags={TEXT}")], "");
    let join = JoinGroupRequest {
        group_id: TEXT.into(),
        group_instance_id: Some(TEXT.into()),
        reason: Some(TEXT.into()),
        // The member sends no further request.
        session_timeout_ms: 1_800_000,
        rebalance_timeout_ms: 1_800_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    cluster.until("the member joins", || (call(cluster.nodes[0].kafka, 8, &join).error_code == 0).then_some(()));
    cluster
}

#[test]
fn commands_metrics_and_the_log_escape_text_from_clients() {
    let cluster = start("text");
    let kafka = format!("--bootstrap={}", cluster.bootstrap());
    let http = format!("--http=127.0.0.1:{}", cluster.nodes[0].http);
    let list = ["group", "list", "--output=json", &http];
    let groups: Value =
        cluster.until("all coordinators are loaded", || serde_json::from_slice(&rookery(&list, "").stdout).ok());
    assert_eq!(groups[0]["consumer_group_id"], TEXT);
    for (arguments, code) in [
        (&list as &[&str], 0),
        (&["group", "list", &http], 0),
        (&["group", "describe", TEXT, &http], 0),
        (&["why", "group", TEXT, &http], 0),
        (&["events", &http], 0),
        (&["config", "get", "group", "g", &kafka], 0),
        (&["config", "get", "group", TEXT, &kafka], 0),
        (&["config", "set", "topic", "t", &format!("retention.ms={TEXT}"), &kafka], 1),
        (&["group", "reset", TEXT, "t", "--to=latest", "--dry-run", &kafka], 0),
        (&["group", "reset", TEXT, "t", "--to=latest", &kafka], 1),
        (&["group", "delete", TEXT, &kafka], 1),
    ] {
        let output = rookery(arguments, "");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && printed.contains(ESCAPED), "{arguments:?}: {printed:?}");
        assert_printable(&printed);
    }
    let url = format!("http://127.0.0.1:{}/metrics?partitions=true", cluster.nodes[0].http);
    let metrics = agent().get(&url).call().unwrap().body_mut().read_to_string().unwrap();
    assert_printable(&metrics);
    assert!(metrics.contains(r#"group="a\nFORGED\\r\\u001b[2J\\u009b\\u202ez""#), "{metrics}");
    assert_printable(&std::fs::read_to_string(cluster.log(0)).unwrap());
}

#[test]
fn the_json_log_is_printable_and_keeps_exact_values() {
    let mut cluster = start("json");
    cluster.terminate(0);
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert_printable(&log);
    assert!(log.lines().any(|line| serde_json::from_str::<Value>(line).unwrap()["group"] == TEXT), "{log}");
}
