//! What a service manager relies on: notifications, SIGHUP, and readiness for rolling restarts.

use crate::harness::{Cluster, Role, WAIT_TIMEOUT, expected, metadata, rookery};
use std::os::unix::net::UnixDatagram;
use std::process::{Command, Output};

fn check_in_sync(cluster: &Cluster, i: usize) -> Output {
    rookery(&["health", "--in-sync", "--http", &format!("127.0.0.1:{}", cluster.nodes[i].http)], "")
}

fn wait_for_check(cluster: &Cluster, i: usize) {
    cluster.until("`health --in-sync` passes", || check_in_sync(cluster, i).status.success().then_some(()));
}

/// Writes more than one replica fetch returns, so that a throttled follower stays behind.
fn fill(cluster: &Cluster, topic: &str) {
    cluster.rookery(&["produce", topic], &format!("{}\n", "x".repeat(999)).repeat(8000));
}

#[test]
fn systemd_is_notified_before_the_quorum_forms_and_at_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let receive = || {
        let mut message = [0; 64];
        let length = socket.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.launch_in(0, &[], &[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    assert_eq!(receive(), "READY=1\n");
    assert!(cluster.get(0, "/health/live").is_some());
    assert_eq!(check_in_sync(&cluster, 0).status.code(), Some(1));
    assert!(cluster.terminate(0).success());
    assert_eq!(receive(), "STOPPING=1\n");
}

#[test]
fn a_node_survives_sighup() {
    let mut cluster = Cluster::start(1);
    cluster.signal(0, "HUP");
    let log = || std::fs::read_to_string(cluster.log(0)).unwrap();
    cluster.until("the signal is logged", || log().contains("SIGHUP reloads only").then_some(()));
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..10);
    assert_eq!(cluster.consume("t"), expected(10));
    assert!(cluster.terminate(0).success());
}

/// After a real hangup, every write to the terminal fails.
#[test]
fn a_node_survives_failing_log_writes() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" "$@" 2>/dev/full"#, env!("CARGO_BIN_EXE_rookery")]);
    cluster.launch_by(0, &[], command);
    cluster.wait_ready(0);
    assert!(cluster.terminate(0).success());
}

#[test]
fn a_restarted_node_is_ready_before_it_is_in_sync() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    cluster.rookery(&["topic", "create", "t", "--config", "follower.replication.throttled.replicas=*"], "");
    cluster.rookery(&["config", "set", "broker", "3", "follower.replication.throttled.rate=1"], "");
    cluster.kill(2);
    fill(&cluster, "t");
    cluster.launch(2);
    cluster.until("only the ISR is missing", || {
        let check = check_in_sync(&cluster, 2);
        assert!(!check.status.success(), "the check passed while the replica was behind");
        String::from_utf8_lossy(&check.stderr).contains("not rejoined their ISRs: 1").then_some(())
    });
    cluster.wait_ready(2);

    cluster.rookery(&["config", "unset", "topic", "t", "follower.replication.throttled.replicas"], "");
    wait_for_check(&cluster, 2);
    assert_eq!(cluster.view(2).unwrap()["partitions"]["under_replicated"], 0);
}

#[test]
fn a_whole_cluster_restart_waits_neither_for_a_later_node_nor_for_a_reassignment() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    for (topic, replicas) in [("moving", "1"), ("leaderless", "3,2")] {
        cluster.rookery(&["topic", "create", topic, "--config", "min.insync.replicas=1"], "");
        cluster.admin_ok(&["reassign", "move", &format!("{topic}:0"), "--to", replicas, "--yes"]);
    }
    fill(&cluster, "moving");
    cluster.admin_ok(&["reassign", "move", "moving:0", "--to", "1,2", "--throttle", "1", "--no-wait"]);
    // Node 2 leaves the ISR first, so only node 3 can lead "leaderless".
    assert!(cluster.terminate(1).success());
    cluster.produce("leaderless", 0..10);
    cluster.kill(0);
    cluster.kill(2);

    cluster.launch(0);
    cluster.launch(1);
    wait_for_check(&cluster, 0);
    let topics = metadata(cluster.nodes[0].kafka).topics;
    let moving = topics.iter().find(|topic| topic.name.as_deref() == Some("moving")).unwrap();
    assert_eq!(moving.partitions[0].leader_id, 1, "the check passed before the election");
    wait_for_check(&cluster, 1);
    cluster
        .until("only one partition is offline", || cluster.view(1).filter(|view| view["partitions"]["offline"] == 1));
    cluster.launch(2);
    (0..3).for_each(|i| wait_for_check(&cluster, i));
    assert!(cluster.admin_ok(&["reassign", "status"]).contains("moving-0"));
    assert_eq!(cluster.consume("leaderless"), expected(10));
}
