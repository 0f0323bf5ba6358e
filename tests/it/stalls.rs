//! Work that keeps failing is shown on every node, and a node without current metadata says so.
//!
//! A stall is such work, for example a replica that cannot copy a batch. The commands `health`,
//! `why` and `reassign` report it with its cause.

use crate::harness::{BINARY, Cluster, Role, metadata, rookery};
use crate::health::expect;
use crate::scrub::{flip, lines};
use std::fs::{File, read_to_string};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};

/// A running `rookery reassign wait`.
struct Waiting {
    process: Child,
    errors: PathBuf,
}

impl Waiting {
    fn start(cluster: &Cluster, node: usize) -> Self {
        let errors = cluster.log(node).with_extension("wait");
        let mut command = Command::new(BINARY);
        command.args(["reassign", "wait", "--http", &cluster.url(node, "")]).stderr(File::create(&errors).unwrap());
        Self { process: command.spawn().unwrap(), errors }
    }

    fn wait_for(&self, cluster: &Cluster, part: &str) {
        cluster.until(&format!("the command prints {part:?}"), || {
            read_to_string(&self.errors).unwrap().contains(part).then_some(())
        });
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn status(cluster: &Cluster, node: usize, path: &str) -> Option<u16> {
    let request = cluster.agent().get(cluster.url(node, path)).config().http_status_as_error(false).build();
    Some(request.call().ok()?.status().as_u16())
}

fn move_to(cluster: &Cluster, replicas: &str, more: &[&str]) {
    let http = cluster.url(0, "");
    let output =
        rookery(&[&["reassign", "move", "t:0", "--to", replicas, "--yes", "--http", &http], more].concat(), "");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_replica_that_cannot_copy_a_damaged_batch_is_shown_with_its_cause_on_every_node() {
    const HEALTH: [&str; 2] = ["health", "--cluster"];
    const CAUSE: &str = "leader 2 responds with KAFKA_STORAGE_ERROR";
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.until("node 1 knows the topic", || cluster.get(0, "/admin/v1/topics/t"));
    move_to(&cluster, "2", &[]);
    cluster.rookery(&["produce", "t"], &(lines().join("\n") + "\n"));
    assert!(cluster.terminate(1).success());
    flip(&cluster, 1);
    cluster.launch(1);
    cluster.wait_ready(1);
    move_to(&cluster, "2,3", &["--no-wait"]);
    let waiting = Waiting::start(&cluster, 0);

    // Node 1 has no replica, and so knows nothing itself.
    let printed = expect(&cluster, 0, &HEALTH, 0, CAUSE);
    assert!(printed.contains("the reassignment of t-0 is stalled: node 3 has failed to replicate t-0"), "{printed}");
    expect(&cluster, 0, &["why", "partition", "t", "0"], 0, CAUSE);
    expect(&cluster, 0, &["why", "partition", "t", "0"], 0, "node 2 has failed to bring broker 3 into the ISR of t-0");
    expect(&cluster, 0, &["why", "broker", "2"], 0, "node 2 has failed to repair t-0");
    expect(&cluster, 0, &["why", "broker", "3"], 0, CAUSE);
    expect(&cluster, 0, &["reassign", "status"], 0, CAUSE);
    waiting.wait_for(&cluster, "t-0 is stalled: ");
    // The node warns, but stays ready and passes the check for rolling restarts.
    expect(&cluster, 2, &["health", "--in-sync"], 0, CAUSE);
    assert!(cluster.metrics(2).contains("rookery_stalls{kind=\"replication\"} 1"));

    cluster.rookery(&["topic", "delete", "t", "--yes"], "");
    expect(&cluster, 0, &HEALTH, 0, "nothing keeps failing");
}

#[test]
fn a_node_that_has_not_caught_up_responds_with_503_and_a_wait_outlasts_that() {
    const CONTROLLERS: [usize; 3] = [0, 1, 2];
    const BROKER: usize = 3;
    const TARGET: usize = 4;
    let mut cluster = Cluster::planned(&[Role::Both, Role::Controller, Role::Controller, Role::Broker, Role::Broker]);
    cluster.launch_all();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.until("node 1 knows the topic", || cluster.get(0, "/admin/v1/topics/t"));
    move_to(&cluster, "4", &[]);
    let topics = format!("/v3/clusters/{}/topics", cluster.view(0).unwrap()["cluster_id"].as_str().unwrap());

    // Node 2 misses the start of a reassignment, and then starts without a quorum.
    cluster.kill(1);
    cluster.kill(TARGET);
    cluster.until("broker 5 is fenced", || (metadata(cluster.nodes[0].kafka).brokers.len() == 2).then_some(()));
    move_to(&cluster, "4,5", &["--no-wait"]);
    let mut waiting = Waiting::start(&cluster, BROKER);
    waiting.wait_for(&cluster, "t-0 is stalled: broker 5 is fenced");
    [0, 2, BROKER].into_iter().for_each(|node| cluster.kill(node));
    [1, BROKER].into_iter().for_each(|node| cluster.launch(node));
    for node in [1, BROKER] {
        cluster.until("the node responds", || status(&cluster, node, "/health/live"));
    }
    cluster.until("node 2 has read its log", || cluster.get(1, "/admin/v1/why/brokers/4"));
    expect(&cluster, 1, &["why", "broker", "4"], 0, "node 2 has not caught up since its start");
    for node in [1, BROKER] {
        for path in [
            "/v3/clusters",
            &topics,
            &format!("{topics}/other"),
            "/admin/v1/reassignments",
            "/admin/v1/topics",
            "/admin/v1/groups",
            "/admin/v1/why/partitions/other/0",
            "/admin/v1/why/groups/g",
        ] {
            assert_eq!(status(&cluster, node, path), Some(503), "{path} on node {}", node + 1);
        }
        for path in ["/admin/v1/health", "/admin/v1/cluster", "/admin/v1/log/level", "/metrics"] {
            assert_eq!(status(&cluster, node, path), Some(200), "{path} on node {}", node + 1);
        }
    }
    assert!(TcpStream::connect(("127.0.0.1", cluster.nodes[BROKER].kafka)).is_err(), "Kafka clients are served");

    [0, 2].into_iter().for_each(|node| cluster.launch(node));
    for node in CONTROLLERS.into_iter().chain([BROKER]) {
        let moves = cluster.until("the node has caught up", || cluster.get(node, "/admin/v1/reassignments"));
        assert_eq!(moves["total"], 1, "{moves}");
    }
    assert_eq!(waiting.process.try_wait().unwrap(), None, "{}", read_to_string(&waiting.errors).unwrap());
    cluster.launch(TARGET);
    assert!(cluster.until("the wait ends", || waiting.process.try_wait().unwrap()).success());

    // A node that has lost the quorum cannot know that nothing moves, but serves what it has.
    [0, 2].into_iter().for_each(|node| cluster.kill(node));
    cluster.wait_for_reason(BROKER, "no active controller");
    assert_eq!(status(&cluster, BROKER, "/admin/v1/reassignments"), Some(503));
    assert_eq!(status(&cluster, BROKER, &topics), Some(200));
}
