//! A broker keeps its logs when the controller returns with an older copy of its data directory.

use crate::harness::{Cluster, Role, expected};
use std::fs;
use std::process::Command;

#[test]
fn a_broker_keeps_its_logs_and_waits_until_the_newer_metadata_returns() {
    let mut cluster = Cluster::planned(&[Role::Controller, Role::Broker]);
    cluster.launch_all();
    let directory = cluster.data_dir(0);
    let (older, newer) = (directory.with_extension("older"), directory.with_extension("newer"));
    cluster.kill(0);
    assert!(Command::new("cp").args(["-a", "--sparse=always"]).args([&directory, &older]).status().unwrap().success());
    cluster.launch(0);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "orders"], "");
    cluster.produce("orders", 0..100);

    cluster.kill(0);
    fs::rename(&directory, &newer).unwrap();
    fs::rename(&older, &directory).unwrap();
    cluster.launch(0);
    cluster.wait_for_reason(1, "the quorum's metadata was rolled back");
    // After a restart, only the store remembers the newer metadata.
    cluster.kill(1);
    cluster.launch(1);
    cluster.wait_for_reason(1, "rookery quorum recover");

    cluster.kill(0);
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(&newer, &directory).unwrap();
    cluster.launch(0);
    cluster.wait_ready(1);
    assert_eq!(cluster.consume("orders"), expected(100));
}
