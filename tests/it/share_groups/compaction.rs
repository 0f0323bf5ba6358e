//! Compaction of records that a share group has not finished.

use super::*;
use crate::raw_clients::share::{ACCEPT, RELEASE};

#[test]
fn compacted_records_unblock_their_key_and_are_counted() {
    let mut cluster = start(&["rookery.share.ordering=key"]);
    let mut consumer = join(&cluster, "a");
    // Compaction empties the first batch, deletes the second, and leaves a gap in the third.
    for keys in ["a", "aa", "baa"] {
        produce(&cluster, keys);
    }
    assert_eq!(consumer.take(2), [(0, 1), (3, 1)]);
    consumer.acknowledge(&[(0, RELEASE), (3, RELEASE)]);
    assert!(cluster.metrics(0).contains("rookery_share_unfinished_records{state=\"blocked\"} 4\n"));

    cluster.kill(0);
    cluster.launch_with(0, &[SETTINGS, &["--set=log.cleaner.backoff.ms=100"]].concat());
    cluster.wait_ready(0);
    run(&cluster, "config set topic t cleanup.policy=compact max.compaction.lag.ms=100 --yes");
    let wait_for_metric = |line: &str| cluster.until(line, || cluster.metrics(0).contains(line).then_some(()));
    wait_for_metric("rookery_cleaner_removed_records_total 4\n");

    let mut consumer = join(&cluster, "b");
    assert_eq!(consumer.take(2), [(3, 2), (5, 1)]);
    consumer.acknowledge(&[(3, ACCEPT), (5, ACCEPT)]);
    wait_for_start_offset(&cluster, 6);
    wait_for_metric("rookery_share_records_removed_total 4\n");
    wait_for_metric("rookery_share_records_total{event=\"accepted\"} 2\n");
}
