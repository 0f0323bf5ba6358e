//! The head of a compacted, tiered topic keeps every update through uploads and failovers.
//!
//! The head is the newest part of a log, which compaction leaves alone.

use super::*;
use serde_json::json;
use std::ops::Range;

const UPDATES: usize = 400;

fn offsets(cluster: &Cluster) -> Vec<usize> {
    let output = cluster.rookery(&["consume", "table", "--from-beginning", "-e", "--format", "%o "], "");
    String::from_utf8(output.stdout).unwrap().split_whitespace().map(|offset| offset.parse().unwrap()).collect()
}

/// Waits until node `i` has compacted a control topic, so its cleaner has also seen `table`.
fn await_cleaner(cluster: &Cluster, i: usize) {
    let removed = || {
        let metrics = cluster.metrics(i);
        metrics
            .lines()
            .find_map(|line| line.strip_prefix("rookery_cleaner_removed_records_total ")?.parse::<u64>().ok())
    };
    let before = removed().unwrap_or(0);
    cluster.rookery(&["produce", "control", "--key-separator", "="], "a=old\na=new\n");
    cluster.until("the cleaner has run", || removed().filter(|count| *count > before));
}

fn await_preferred_leader(cluster: &Cluster, i: usize) {
    cluster.until("the preferred replica leads", || {
        attempt(cluster, "topic elect table 0");
        (cluster.leader("table", "0") == i).then_some(())
    });
}

#[test]
fn the_head_keeps_every_update_through_uploads_failovers_a_restart_and_a_new_replica() {
    let bucket = TestBucket::new(&["log.cleaner.backoff.ms=100", "remote.storage.segment.bytes=262144"]);
    let mut cluster = bucket.start(3);
    let compacted = "--partitions 1 --config cleanup.policy=compact";
    run(&cluster, &format!("topic create table {compacted} --config remote.storage.enable=true"));
    run(&cluster, &format!("topic create control {compacted} --config max.compaction.lag.ms=100"));
    // A backfill, whose timestamps span more than `segment.ms`.
    let produce = |cluster: &Cluster, hours: Range<usize>| {
        let update = |hour: usize| json!({ "key": "a", "value": "x".repeat(10_000), "timestamp": hour * 3_600_000 });
        let lines: String = hours.map(|hour| update(hour).to_string() + "\n").collect();
        cluster.rookery(&["produce", "table", "--input", "json"], &lines);
    };
    let all = Vec::from_iter(0..UPDATES);
    // The second half is not uploaded when its leader dies.
    produce(&cluster, 0..UPDATES / 2);
    flush(&cluster);
    produce(&cluster, UPDATES / 2..UPDATES);
    let first = cluster.leader("table", "0");
    await_cleaner(&cluster, first);
    assert_eq!(offsets(&cluster), all);

    for is_wiped in [false, true] {
        cluster.kill(first);
        assert_eq!(offsets(&cluster), all, "after the failover");
        if is_wiped {
            cluster.wipe(first);
        }
        bucket.launch(&mut cluster, first);
        cluster.wait_ready(first);
        await_preferred_leader(&cluster, first);
        flush(&cluster);
        (0..3).for_each(|i| await_cleaner(&cluster, i));
        assert_eq!(offsets(&cluster), all, "on the returned replica, wiped: {is_wiped}");
    }

    // A MiB holds over 100 updates.
    run(&cluster, "config set topic table segment.bytes=1048576 --yes");
    let await_head = |cluster: &Cluster| {
        let left = cluster.until("compaction", || Some(offsets(cluster)).filter(|left| left.len() < UPDATES - 100));
        assert!(left.ends_with(&all[UPDATES - 100..]), "{left:?}");
    };
    await_head(&cluster);
    cluster.kill(first);
    await_head(&cluster);
}
