//! Status commands report what has failed and what would not survive a failure.

use crate::harness::{Cluster, Role, rookery};
use crate::terminal::on_terminal;
use serde_json::{Value, json};
use std::fs;

/// Runs a command against a node's admin API; returns its exit code and its output.
fn run(cluster: &Cluster, node: usize, args: &[&str]) -> (i32, String) {
    let http = format!("127.0.0.1:{}", cluster.nodes[node].http);
    let output = rookery(&[args, &["--http", &http]].concat(), "");
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Repeats a command until it exits with `code` and prints `part`: probes can time out under load.
pub fn expect(cluster: &Cluster, node: usize, args: &[&str], code: i32, part: &str) -> String {
    cluster.until(&format!("{args:?} on node {} exits with {code} and prints {part:?}", node + 1), || {
        let (exit, printed) = run(cluster, node, args);
        (exit == code && printed.contains(part)).then_some(printed)
    })
}

fn wait_for_log(cluster: &Cluster, node: usize, level: &str, part: &str) {
    cluster.until(&format!("node {} logs {part:?}", node + 1), || {
        let log = fs::read_to_string(cluster.log(node)).unwrap();
        log.lines().any(|line| line.contains(level) && line.contains(part)).then_some(())
    });
}

#[test]
fn every_survivor_reports_the_loss_of_the_quorum_and_its_return() {
    const HEALTH: [&str; 2] = ["health", "--cluster"];
    const CONTROLLER: usize = 0;
    const BROKER: usize = 3;
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Both, Role::Both, Role::Broker, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "4", "--replication-factor", "3"], "");
    expect(&cluster, BROKER, &["health", "--cluster", "--fail-on", "at-risk"], 0, "healthy\n");

    cluster.kill(1);
    expect(&cluster, BROKER, &HEALTH, 1, "the cluster is degraded");
    expect(&cluster, BROKER, &["health", "--cluster", "--fail-on", "unavailable"], 0, "degraded\n");
    expect(&cluster, BROKER, &["health"], 0, "ready");
    expect(&cluster, BROKER, &["quorum", "status"], 0, "unreachable: 2");
    assert_eq!(run(&cluster, 1, &HEALTH).0, 4);

    cluster.kill(2);
    cluster.kill(4);
    for survivor in [CONTROLLER, BROKER] {
        let (_, printed) = run(&cluster, survivor, &["cluster"]);
        for dead in ["2", "3", "5"] {
            let row = printed.lines().find(|line| line.split_whitespace().next() == Some(dead)).unwrap();
            assert!(!row.contains("in service") && !row.contains("alive"), "{printed}");
        }
        assert!(printed.contains("(last known"), "{printed}");
        let printed = expect(&cluster, survivor, &["quorum", "status"], 4, "1 of 3: 1; NO MAJORITY");
        assert!(printed.contains("unreachable: 2 3"), "{printed}");
        expect(&cluster, survivor, &["quorum", "status", "--output", "json"], 4, "\"leader\": null");
        expect(&cluster, survivor, &HEALTH, 1, "the cluster is unavailable");
    }
    for survivor in [CONTROLLER, BROKER] {
        wait_for_log(&cluster, survivor, "WARN", "the metadata quorum is unavailable");
        cluster.wait_for_reason(survivor, "no active controller");
    }
    assert_eq!(cluster.controller(BROKER), None);

    [1, 2, 4].into_iter().for_each(|node| cluster.launch(node));
    for survivor in [CONTROLLER, BROKER] {
        wait_for_log(&cluster, survivor, "INFO", "the metadata quorum is available again");
        expect(&cluster, survivor, &HEALTH, 0, "healthy\n");
    }
    const WARNING: &str = "removing node 3 leaves 2 of 3 voters";
    let remove = format!("quorum remove 3 --http 127.0.0.1:{}", cluster.nodes[BROKER].http);
    let (code, screen) = on_terminal(&remove, Some("n\n"));
    assert!(code == 1 && screen.contains(WARNING) && screen.contains("nothing was changed"), "{screen}");
    // Without a terminal there is no prompt. The warning shows that the node is still a voter.
    let (code, printed) = run(&cluster, BROKER, &["quorum", "remove", "3"]);
    assert!(printed.contains(WARNING), "{printed}");
    if code != 0 {
        // A removal that times out under load may still take effect, so only its result is checked.
        cluster.until("node 3 is not a voter", || {
            run(&cluster, BROKER, &["quorum", "remove", "3"]);
            (cluster.view(BROKER)?["quorum"]["voters"].as_array()?.len() == 2).then_some(())
        });
    }
    expect(&cluster, BROKER, &HEALTH, 0, "to repair: `rookery quorum add 3`");
}

#[test]
fn a_single_node_reports_its_risks_and_a_partition_that_a_group_never_read() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "2"], "");
    for partition in [0, 1] {
        cluster.until("a record is written", || (cluster.produce_once(0, "t", partition) == "NONE").then_some(()));
    }
    cluster.until("an offset is committed", || (cluster.commit_offset(0, "t", 1) == "NONE").then_some(()));
    let printed = expect(&cluster, 0, &["why", "group", "g"], 0, "no offset is committed for t-1");
    assert!(printed.starts_with("group g: lagging: "), "{printed}");
    cluster.rookery(&["group", "reset", "g", "t", "--to", "latest"], "");
    expect(&cluster, 0, &["why", "group", "g"], 0, "healthy: it has no members, and has no unread records");

    expect(&cluster, 0, &["health", "--cluster"], 0, "at risk\n");
    expect(&cluster, 0, &["health", "--cluster", "--fail-on", "at-risk"], 1, "the cluster is at risk");
    let data = tempfile::tempdir().unwrap();
    let doctor = ["doctor", "--data-dir", data.path().to_str().unwrap(), "--output", "json"];
    let findings: Vec<Value> = serde_json::from_str(&expect(&cluster, 0, &doctor, 0, "replication")).unwrap();
    for (what, command) in [
        ("quorum size", "`rookery quorum add ID`"),
        ("internal topics", "--topic __consumer_offsets`"),
        ("replication", "`rookery reassign replication-factor 3 --topic t`"),
    ] {
        let finding = findings.iter().find(|finding| finding["what"] == what).unwrap();
        assert_eq!(finding["verdict"], json!("warning"));
        assert!(finding["found"].as_str().unwrap().contains(command), "{finding}");
    }
}

#[test]
fn every_node_reports_the_expiring_certificate_of_one_node() {
    const STRICT: [&str; 4] = ["health", "--cluster", "--fail-on", "at-risk"];
    const CAUSE: &str = "the certificate of listener SASL_SSL expires within 2 days";
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.secure();
    cluster.security(&["certificate"], "", &["short", "--host=localhost", "--host=127.0.0.1", "--days=2"]);
    cluster.launch(0);
    cluster.launch_with(1, &[&format!("--set=ssl.keystore.location={}", cluster.security_file("short.pem").display())]);
    cluster.launch(2);
    (0..3).for_each(|node| cluster.wait_ready(node));
    let config = cluster.security_file("client.properties");
    let run_on = |node: usize, args: &[&str]| {
        let output = rookery(
            &[args, &["--http", &cluster.url(node, ""), "--command-config", config.to_str().unwrap()]].concat(),
            "",
        );
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let checks = |node: usize| cluster.get(node, "/admin/v1/health").filter(|health| health["status"] == "at_risk");
    for node in 0..3 {
        let health =
            cluster.until("the finding arrives", || checks(node).filter(|it| it["checks"].to_string().contains(CAUSE)));
        let finding = health["findings"].as_array().unwrap().iter().find(|finding| finding["cause"] == CAUSE).unwrap();
        assert_eq!(
            json!([finding["node_id"], finding["code"], finding["severity"], finding["subject"]]),
            json!([2, "certificate_expires", "at_risk", "listener SASL_SSL"])
        );
        assert_eq!(run_on(node, &STRICT).0, Some(1));
        cluster.until("`why` has the remedy", || {
            run_on(node, &["why", "broker", "2"]).1.contains("replace its keystore").then_some(())
        });
        assert!(!run_on(node, &["why", "broker", "3"]).1.contains("certificate"));
        let is_clear = cluster.metrics(node).contains("rookery_findings{code=\"certificate_expires\"} 0");
        assert_eq!(is_clear, node != 1);
    }

    cluster.security(&["certificate"], "", &["short", "--host=localhost", "--host=127.0.0.1", "--replace"]);
    cluster.signal(1, "HUP");
    cluster.until("the finding ends", || (run_on(0, &STRICT).0 == Some(0)).then_some(()));
}
