//! Tests the balancer with the commands of docs/operate/balancing.md, on real processes. In mode
//! `heal` it rebuilds the replicas of a dead broker, and in mode `full` it also evens out the
//! brokers.

use crate::harness::{Cluster, Role, expected};
use serde_json::{Value, json};

const SHORT_TIMERS: [&str; 5] = [
    "--set=balancer.interval.ms=200",
    "--set=balancer.heal.delay.ms=1000",
    "--set=balancer.imbalance.duration.ms=0",
    "--set=balancer.settle.ms=0",
    "--set=balancer.cooldown.ms=0",
];

fn start(cluster: &mut Cluster, i: usize) {
    cluster.launch_with(i, &SHORT_TIMERS);
    cluster.wait_ready(i);
}

/// Starts `running` of `brokers` nodes. Each has all six partitions of `t`, with 300 records.
fn cluster(running: usize, brokers: usize) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker, Role::Broker, Role::Broker][..brokers]);
    (0..running).for_each(|i| start(&mut cluster, i));
    cluster.rookery(&["topic", "create", "t", "--partitions", "6", "--replication-factor", &running.to_string()], "");
    cluster.produce("t", 0..300);
    cluster
}

/// Repeats a command until it has this outcome and prints `text`. Returns its output.
fn until_says(cluster: &Cluster, command: &str, succeeds: bool, text: &str) -> String {
    cluster.until(&format!("`rookery {command}` prints `{text}`"), || {
        let (succeeded, output) = cluster.admin(&command.split(' ').collect::<Vec<_>>());
        (succeeded == succeeds && output.contains(text)).then_some(output)
    })
}

/// One field of every broker.
fn brokers(cluster: &Cluster, field: &str) -> Value {
    let page = cluster.get(0, "/admin/v1/brokers").unwrap();
    page["brokers"].as_array().unwrap().iter().map(|broker| broker[field].clone()).collect()
}

fn wait_for_replicas(cluster: &Cluster, counts: &[usize]) {
    cluster.until(&format!("replicas {counts:?}"), || (brokers(cluster, "replicas") == json!(counts)).then_some(()));
}

#[test]
fn a_saved_plan_runs_once_and_mode_full_fills_a_new_broker() {
    let mut cluster = cluster(1, 3);
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    until_says(&cluster, "balancer status", true, "idle in mode heal");
    until_says(&cluster, "balancer plan --if-joins 2", true, "6 -> 3");
    until_says(&cluster, "balancer plan --if-joins 1", false, "already in use");
    until_says(&cluster, "balancer plan --if-dies 9", false, "not registered");
    let what_if = until_says(&cluster, "balancer plan --if-joins 2 --output json", true, "partition_epoch");
    std::fs::write(path, what_if).unwrap();
    until_says(&cluster, &format!("balancer apply {path}"), false, "a what-if plan cannot be applied");

    start(&mut cluster, 1);
    until_says(&cluster, &format!("balancer plan --save {path}"), true, "broker 2 is below its share of replicas");
    assert_eq!(brokers(&cluster, "replicas"), json!([6, 0]));
    assert!(cluster.admin_ok(&["balancer", "apply", path]).contains("queued 3 moves"));
    wait_for_replicas(&cluster, &[3, 3]);
    until_says(&cluster, "balancer status", true, "0 pending, 3 completed");
    let (succeeded, output) = cluster.admin(&["balancer", "apply", path]);
    assert!(!succeeded && output.contains("the plan is stale"), "{output}");

    cluster.admin_ok(&["balancer", "mode", "full"]);
    start(&mut cluster, 2);
    wait_for_replicas(&cluster, &[2, 2, 2]);
    cluster.admin_ok(&["broker", "drain", "2"]);
    until_says(&cluster, "why balancer", true, "idle in mode full: no move is needed");
    until_says(&cluster, "balancer plan", true, "nothing to move");
    assert_eq!(brokers(&cluster, "replicas"), json!([3, 0, 3]));
    assert_eq!(cluster.consume("t"), expected(300));
}

#[test]
fn healing_waits_for_the_end_of_maintenance_and_stalls_until_a_broker_joins() {
    let mut cluster = cluster(3, 4);
    until_says(&cluster, "broker can-stop 2", true, "broker 2 can stop");
    until_says(&cluster, "broker can-stop 1", false, "quorum would lose its majority");
    until_says(&cluster, "broker maintenance 3 --for 10m", true, "broker 3 is in maintenance");
    assert_eq!(brokers(&cluster, "leads")[2], 0);
    let end = brokers(&cluster, "maintenance_until")[2].as_str().unwrap().to_owned();
    until_says(&cluster, "broker maintenance 3 --for 1s", true, &format!("in maintenance until {end}"));
    assert!(cluster.admin_ok(&["broker", "list"]).contains("maintenance"));
    for command in ["can-stop", "maintenance"] {
        let (succeeded, output) = cluster.admin(&["broker", command, "2"]);
        assert!(!succeeded && output.contains("6 partitions, such as t-0, would be below"), "{output}");
    }
    assert!(brokers(&cluster, "maintenance_until")[1].is_null());

    cluster.kill(2);
    cluster.produce("t", 300..400);
    until_says(&cluster, "why broker 3", true, "in maintenance until");
    // Without maintenance the balancer would count down to the rebuild, and then stall.
    let status = until_says(&cluster, "balancer status", true, "in mode heal");
    assert!(status.starts_with("idle") && !status.contains("rebuilt"), "{status}");
    cluster.admin_ok(&["broker", "maintenance", "3", "--end"]);
    until_says(&cluster, "why balancer", true, "add a broker");
    until_says(&cluster, "health --cluster", false, "stalled in mode heal");

    start(&mut cluster, 3);
    wait_for_replicas(&cluster, &[6, 6, 0, 6]);
    until_says(&cluster, "why balancer", true, "idle in mode heal");
    assert_eq!(cluster.consume("t"), expected(400));
}
