//! Adding a node that already votes changes nothing, and says so.

use crate::harness::{Cluster, rookery};
use std::time::Duration;

/// Lets the command make its first attempt. A slower command passes too.
const HEAD_START: Duration = Duration::from_secs(1);

/// Adds `voter` through the node `via`, and calls `meanwhile` while the command waits.
fn add_again(cluster: &mut Cluster, voter: usize, via: usize, meanwhile: impl FnOnce(&mut Cluster)) {
    let http = cluster.url(via, "");
    let command =
        std::thread::spawn(move || rookery(&["quorum", "add", &(voter + 1).to_string(), "--http", &http], ""));
    std::thread::sleep(HEAD_START);
    meanwhile(cluster);
    let output = command.join().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("nothing to do"), "{output:?}");
}

#[test]
fn a_voter_that_responds_late_needs_no_change() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    let controller = cluster.until("a controller", || cluster.controller(0));
    let voter = (controller + 1) % 3;
    cluster.kill(voter);
    add_again(&mut cluster, voter, controller, |cluster| cluster.launch(voter));
}

#[test]
fn a_voter_needs_no_change_although_the_controller_fails_meanwhile() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    let controller = cluster.until("a controller", || cluster.controller(0));
    let voter = (controller + 1) % 3;
    cluster.pause(controller);
    add_again(&mut cluster, voter, voter, |cluster| cluster.kill(controller));
}
