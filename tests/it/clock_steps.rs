//! A step of the wall clock does not stop a node's writes.

use crate::harness::{Cluster, Role};
use std::process::Command;

/// The kernel does not see the shift. So each wait for a time of day lasts a day longer, as it
/// would if the clock were set back during that wait.
#[test]
fn throttled_flushes_continue_when_the_clock_is_set_back() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let command = cluster.with_clock(0, 1, Command::new(&cluster.binary));
    cluster.launch_by(0, &["--set", "memory.budget=128MiB"], command);
    cluster.wait_ready(0);
    // The index stores a compacted topic's small batches, and they fill all its memtables often.
    let load = "bench produce --records 60000 --record-bytes 300 --batch-bytes 400 --partitions 100 --patience 30s \
                --key-bytes 8 --config cleanup.policy=compact";
    let output = cluster.rookery_fallible(&load.split(' ').collect::<Vec<_>>(), "");
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), cluster.tail(0));
}
