//! `/admin/v1/history` (recent metrics) and `/admin/v1/live` (which nodes are up) on three nodes.

use crate::harness::{Cluster, Role, agent};
use serde_json::Value;

fn values(series: &Value) -> Vec<f64> {
    series.as_array().into_iter().flatten().filter_map(Value::as_f64).collect()
}

#[test]
fn every_node_has_the_history_of_the_cluster_and_keeps_that_of_a_killed_broker() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    cluster.produce("t", 0..50);
    cluster.until("a commit", || (0..3).find(|i| cluster.commit_offset(*i, "t", 8) == "NONE"));
    for i in 0..3 {
        let wait_for = |path: &str, pointer: &str, is_expected: fn(f64) -> bool| {
            cluster.until(&format!("{path} has {pointer}"), || {
                let history = cluster.get(i, &format!("/admin/v1/{path}"))?;
                values(history.pointer(pointer)?).into_iter().find(|value| is_expected(*value))
            });
        };
        // The group has committed offset 8 of 50.
        wait_for("history", "/cluster/lag", |lag| lag == 42.0);
        wait_for("history", "/cluster/produce_p99_ms", |ms| ms > 0.0);
        wait_for("history/groups", "/groups/0/lag", |lag| lag == 42.0);
        wait_for("history/partitions?group=g&topic=t", "/partitions/0/lag", |lag| lag == 42.0);
        wait_for("history/topics?name=missing&name=t", "/topics/0/records_in", |rate| rate > 0.0);
    }
    let hour = cluster.until("broker 3 has samples that are old enough to be copied", || {
        cluster.get(0, "/admin/v1/history").filter(|hour| values(&hour["brokers"][2]["bytes_in"]).len() >= 3)
    });
    assert!(hour["window"]["points"] == 360 && hour["cluster"]["bytes_in"][0].is_null(), "{hour}");
    let last = hour["window"]["start_ms"].as_i64().unwrap() + 359 * 10_000;
    assert_eq!(cluster.get(0, &format!("/admin/v1/history?since={last}")).unwrap()["window"]["start_ms"], last);
    let compressed = agent().get(cluster.url(0, "/admin/v1/history")).header("accept-encoding", "gzip").call().unwrap();
    assert_eq!(compressed.headers()["content-encoding"], "gzip");

    cluster.kill(2);
    cluster.until("the past of broker 3 is served without it", || {
        let hour = cluster.get(0, "/admin/v1/history")?;
        (hour["window"]["missing_nodes"][0] == 3 && !values(&hour["brokers"][2]["bytes_in"]).is_empty()).then_some(())
    });
}

#[test]
fn the_live_state_shows_dead_and_hanging_nodes_without_gossip_or_a_controller() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    (0..3).for_each(|i| cluster.launch_with(i, &["--set", "gossip.enable=false"]));
    (0..3).for_each(|i| cluster.wait_ready(i));
    let wait_for = |cluster: &Cluster, state: &str| {
        cluster.until(&format!("nodes 2 and 3 are {state}"), || {
            cluster.get(0, "/admin/v1/live").filter(|live| (1..3).all(|i| live["nodes"][i]["state"] == state))
        })
    };
    assert_eq!(wait_for(&cluster, "up")["has_majority"], true);
    cluster.pause(1);
    cluster.kill(2);
    let live = wait_for(&cluster, "down");
    assert!(live["has_majority"] == false && live["controller"].is_null(), "{live}");
    cluster.kill(1);
}
