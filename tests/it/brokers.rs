//! Brokers join a running cluster, receive their share of replicas, are drained and leave, while
//! records are being written.

use crate::harness::{Cluster, Role, expected, metadata, rookery};
use crate::http::Api;
use serde_json::json;

impl Cluster {
    /// Runs a command against the HTTP API of the first node.
    pub fn admin(&self, args: &[&str]) -> (bool, String) {
        let http = format!("http://127.0.0.1:{}", self.nodes[0].http);
        let output = rookery(&[args, &["--http", &http]].concat(), "");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    }

    pub fn admin_ok(&self, args: &[&str]) -> String {
        let (succeeded, text) = self.admin(args);
        assert!(succeeded, "{args:?}: {text}\n{}", self.tails());
        text
    }

    /// How many replicas each broker has, by node id.
    fn replicas(&self) -> Vec<(u64, u64)> {
        let page = self.get(0, "/admin/v1/brokers").unwrap();
        let of = |b: &serde_json::Value| (b["node_id"].as_u64().unwrap(), b["replicas"].as_u64().unwrap());
        page["brokers"].as_array().unwrap().iter().map(of).collect()
    }

    /// Waits until no reassignment runs, and no throttle is left on a broker or on `topic`.
    fn wait_until_settled(&self, topic: &str) {
        self.until("nothing moves and no throttle is left", || {
            let configs = String::from_utf8(self.rookery(&["config", "get", "topic", topic], "").stdout).unwrap();
            let status = self.admin_ok(&["reassign", "status"]);
            (configs.contains("no configs are set") && status.trim() == "no reassignments in progress").then_some(())
        });
    }
}

#[test]
fn brokers_come_and_go_under_load() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Both, Role::Broker]);
    (0..3).for_each(|i| cluster.launch(i));
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "8"], "");
    cluster.rookery(&["topic", "create", "u", "--partitions", "4"], "");
    cluster.rookery(&["topic", "create", "large", "--partitions", "1"], "");
    cluster.produce("t", 0..2000);
    let stream = cluster.stream("u");
    assert_eq!(cluster.replicas(), [(1, 13), (2, 13), (3, 13)]);

    cluster.launch(3);
    cluster.wait_ready(3);
    assert!(cluster.admin_ok(&["reassign", "balance", "--dry-run"]).contains("4"), "something for the new broker");
    assert_eq!(cluster.replicas()[3], (4, 0), "nothing has moved yet");
    reassign_manually(&cluster);
    cluster.admin_ok(&["reassign", "balance", "--throttle", "50MB"]);
    assert_eq!(cluster.replicas(), [(1, 9), (2, 9), (3, 9), (4, 9)]);
    cluster.wait_until_settled("t");

    // Broker 2 is drained, gets no replicas of a new topic, and is restored.
    let (is_done, text) = cluster.admin(&["broker", "remove", "2"]);
    assert!(!is_done && text.contains("drain it first"), "{text}");
    let text = cluster.admin_ok(&["broker", "drain", "2"]);
    // A leader that is removed under load can save records of `u` that it never acknowledged.
    for warning in text.lines().filter(|line| line.contains("warning")) {
        let saved = warning.split_once("has saved tails of ").and_then(|(_, rest)| rest.split_once(", which"));
        assert!(saved.is_some_and(|(names, _)| names.split(", ").all(|name| name.starts_with("u-"))), "{text}");
        let why = cluster.admin_ok(&["why", "broker", "2"]);
        assert!(!why.contains("with committed records"), "{why}");
    }
    cluster.rookery(&["topic", "create", "v", "--partitions", "4"], "");
    assert_eq!(cluster.replicas()[1], (2, 0));
    let (is_done, text) = cluster.admin(&["broker", "remove", "2"]);
    assert!(!is_done && text.contains("broker 2 is still running"), "{text}");
    assert!(cluster.admin_ok(&["broker", "list"]).contains("drained"));
    cluster.admin_ok(&["broker", "restore", "2"]);
    cluster.admin_ok(&["reassign", "balance"]);
    assert_eq!(cluster.replicas(), [(1, 12), (2, 12), (3, 12), (4, 12)]);

    // One broker dies permanently. Its replicas are rebuilt from the others.
    cluster.kill(3);
    cluster.until("it is fenced", || cluster.admin_ok(&["broker", "list"]).contains("fenced").then_some(()));
    let text = cluster.admin_ok(&["broker", "drain", "4"]);
    assert!(text.contains("warning: broker 4 does not respond"), "{text}");
    let text = cluster.admin_ok(&["broker", "remove", "4"]);
    assert!(text.contains("its disks are not checked"), "{text}");
    assert!(text.contains("deletes its registration and leaves 3 brokers"), "{text}");
    assert_eq!(cluster.replicas(), [(1, 16), (2, 16), (3, 16)]);
    cluster.wait_in_sync(0);
    let (is_known, text) = cluster.admin(&["broker", "drain", "4"]);
    assert!(!is_known && text.contains("broker 4 is not registered"), "{text}");

    let written = stream.finish();
    assert!(written > 0);
    assert_eq!(cluster.consume("u"), expected(written));
    assert_eq!(cluster.consume("t"), expected(2000));
}

/// The steps of `docs/start/install.md` for the Helm chart, also with `broker remove` forgotten.
#[test]
fn scaling_down_and_up_again_leaves_a_healthy_cluster() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Both, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "4"], "");
    cluster.produce("t", 0..100);
    let wait_healthy = |cluster: &Cluster, brokers: &str| {
        cluster.until(brokers, || {
            let health = cluster.get(0, "/admin/v1/health")?;
            let is_shown = health["checks"].as_array()?.iter().any(|check| check["found"] == brokers);
            (health["status"] == "healthy" && is_shown).then_some(())
        });
    };
    for (removes, keeps_volume) in [(true, true), (true, false), (false, true), (false, false)] {
        cluster.admin_ok(&["broker", "drain", "4"]);
        assert!(cluster.terminate(3).success());
        wait_healthy(&cluster, "3 of 3 in service; drained and down: 4 (`rookery broker remove 4`)");
        // A retired broker is drained and down. Unlike a fenced one, it is not reported as a
        // failure.
        cluster.until("the broker counts as retired", || {
            let page = cluster.metrics(cluster.controller(0)?);
            (page.contains(r#"brokers{state="retired"} 1"#) && page.contains(r#"brokers{state="fenced"} 0"#))
                .then_some(())
        });
        cluster.until("it is not expected", || cluster.metrics(0).contains("rookery_cluster_nodes 3\n").then_some(()));
        if removes {
            cluster.until("it is removed", || cluster.admin(&["broker", "remove", "4"]).0.then_some(()));
            wait_healthy(&cluster, "3 of 3 in service");
        }
        if !keeps_volume {
            cluster.wipe(3);
        }
        cluster.launch(3);
        cluster.wait_ready(3);
        if !removes {
            wait_healthy(&cluster, "4 of 4 in service; drained and running: 4 (`rookery broker restore 4`)");
            cluster.admin_ok(&["broker", "restore", "4"]);
        }
        wait_healthy(&cluster, "4 of 4 in service");
        cluster.admin_ok(&["reassign", "balance"]);
        assert_eq!(cluster.replicas(), [(1, 3), (2, 3), (3, 3), (4, 3)]);
    }
    assert_eq!(cluster.consume("t"), expected(100));
}

/// Starts and cancels a throttled reassignment to broker 4, and then moves all of `t` there.
fn reassign_manually(cluster: &Cluster) {
    let (is_done, text) = cluster.admin(&["reassign", "move", "large:0", "--to", "1,9"]);
    assert!(!is_done && text.contains("large-0: broker 9 is not registered"), "{text}");
    // More data than one fetch returns, so a throttle of 1 B/s keeps the reassignment unfinished.
    cluster.rookery(&["produce", "large"], &format!("{}\n", "x".repeat(999)).repeat(3000));
    cluster.admin_ok(&["reassign", "move", "large:0", "--to", "4,1,2", "--throttle", "1", "--no-wait"]);
    let text = cluster.until("some of it is copied", || {
        Some(cluster.admin_ok(&["reassign", "status"])).filter(|text| text.contains("iB of "))
    });
    assert!(text.contains("large-0") && text.contains("throttled: 1 B per second"), "{text}");
    let api = Api::of(cluster, 0);
    let moving = api.get("/topics/large/partitions/0/reassignment");
    let fields = ["topic_name", "partition_id", "adding_replicas", "removing_replicas"].map(|field| &moving[field]);
    assert_eq!(json!(fields), json!(["large", 0, [4], [3]]));
    for (topic, listed) in [("-", json!([moving])), ("large", json!([moving])), ("t", json!([]))] {
        assert_eq!(api.get(&format!("/topics/{topic}/partitions/-/reassignment"))["data"], listed, "{topic}");
    }
    cluster.admin_ok(&["reassign", "throttle", "2KB"]);
    cluster.until("it has another throttle", || {
        cluster.admin_ok(&["reassign", "status"]).contains("throttled: 2.00 kB per second").then_some(())
    });
    let (is_done, text) = cluster.admin(&["reassign", "move", "large", "--to", "1,2,3", "--yes"]);
    assert!(!is_done && text.contains("large-0 is already being reassigned"), "{text}");
    cluster.admin_ok(&["reassign", "cancel"]);
    cluster.wait_until_settled("large");
    assert_eq!(cluster.replicas()[3], (4, 0), "it is where it was");
    for (method, path, body, error) in [
        ("GET", "/topics/large/partitions/0/reassignment", "", "NO_REASSIGNMENT_IN_PROGRESS"),
        ("POST", "/admin/v1/reassignments/throttle", r#"{"bytes_per_second":1}"#, "NO_REASSIGNMENT_IN_PROGRESS"),
        ("POST", "/admin/v1/brokers/9/drain", "{}", "BROKER_ID_NOT_REGISTERED"),
    ] {
        assert_eq!(api.request(method, path, body).1[0]["kafka_error"], error, "{path}");
    }
    cluster.rookery(&["topic", "delete", "large"], "");

    cluster.admin_ok(&["reassign", "move", "t", "--to", "4,1,2", "--yes"]);
    assert_eq!(cluster.replicas(), [(1, 12), (2, 12), (3, 4), (4, 8)]);
}

#[test]
fn racks_and_preferred_leaders_are_kept_while_brokers_come_and_go() {
    const RACKS: [&str; 5] = ["a", "b", "c", "a", "b"];
    let assert_racks_and_leaders = |cluster: &Cluster| {
        cluster.wait_until_settled("t");
        let partitions = || metadata(cluster.nodes[0].kafka).topics.into_iter().flat_map(|topic| topic.partitions);
        for partition in partitions() {
            let rack = |id: &i32| RACKS[usize::try_from(id - 1).unwrap()];
            let mut racks: Vec<_> = partition.replica_nodes.iter().map(rack).collect();
            racks.sort_unstable();
            assert_eq!(racks, ["a", "b", "c"], "{partition:?}");
        }
        cluster.until("first replicas lead", || partitions().all(|p| p.leader_id == p.replica_nodes[0]).then_some(()));
    };
    let mut cluster = Cluster::planned(&[Role::Both, Role::Both, Role::Both, Role::Broker, Role::Broker]);
    (0..3).for_each(|i| cluster.launch_with(i, &["--rack", RACKS[i]]));
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "10"], "");
    cluster.produce("t", 0..2000);

    (3..5).for_each(|i| cluster.launch_with(i, &["--rack", RACKS[i]]));
    (3..5).for_each(|i| cluster.wait_ready(i));
    cluster.until("the first node knows all", || (metadata(cluster.nodes[0].kafka).brokers.len() == 5).then_some(()));
    cluster.admin_ok(&["reassign", "balance"]);
    assert_racks_and_leaders(&cluster);
    assert_eq!(cluster.replicas(), [(1, 5), (2, 5), (3, 10), (4, 5), (5, 5)], "racks come before even shares");

    cluster.admin_ok(&["broker", "drain", "4"]);
    assert!(cluster.terminate(3).success());
    cluster.until("it is forgotten", || {
        cluster.admin(&["broker", "remove", "4"]);
        (cluster.replicas().len() == 4).then_some(())
    });
    assert_racks_and_leaders(&cluster);
    assert_eq!(cluster.replicas(), [(1, 10), (2, 5), (3, 10), (5, 5)]);
    assert_eq!(cluster.consume("t"), expected(2000));
}

#[test]
fn removing_the_broker_with_the_longest_retention_default_states_the_loss() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch(0);
    cluster.launch_with(1, &["--set=log.retention.ms=-1"]);
    (0..2).for_each(|i| cluster.wait_ready(i));
    cluster.admin_ok(&["broker", "drain", "2"]);
    assert!(cluster.terminate(1).success());
    cluster.until("it is fenced", || cluster.admin_ok(&["broker", "list"]).contains("fenced").then_some(()));
    let text = cluster.admin_ok(&["broker", "remove", "2", "--yes"]);
    assert!(text.contains("-1 of broker 2") && text.contains("deletes older data"), "{text}");
}
