//! A data directory with a paused group, and a topic whose retention waits for that group
//! (`metadata.version` 9). It was written with the real clock; both keep the group's offset.

use super::contents::SETTINGS;
use super::mirror_pair::launch_now;
use super::{extract, fetch, generator};
use crate::harness::Cluster;
use crate::mirroring::run;
use crate::released::{committed_offset, fixtures, path_from, planned};
use std::path::PathBuf;

const FREQUENT_CHECKS: &str = "--set=log.retention.check.interval.ms=100";

/// `FIXTURE_PATH` selects an archive outside the source tree.
fn fixture() -> PathBuf {
    std::env::var_os("FIXTURE_PATH").map_or_else(|| fixtures().join("holds-metadata-9.tar.gz"), PathBuf::from)
}

fn await_log_start(cluster: &Cluster, offset: i64) {
    let log_start = || fetch(cluster, "held", 0, 9).log_start_offset;
    cluster.until("retention deletes what the group has read", || (log_start() >= offset).then_some(()));
    assert_eq!(log_start(), offset);
}

#[test]
#[ignore = "writes a fixture"]
fn generate() {
    let mut cluster = planned(1);
    cluster.binary = path_from("FIXTURE_BINARY");
    launch_now(&mut cluster, 0, &[FREQUENT_CHECKS.to_owned()]);
    cluster.wait_ready(0);
    run(&cluster, "topic create held --partitions 1 --config rookery.retention.hold.groups=paused");
    cluster.produce("held", 0..10);
    run(&cluster, "group reset paused held --to 4 --yes");
    run(&cluster, "group pause paused");
    run(&cluster, "config set topic held retention.ms=1 --yes");
    await_log_start(&cluster, 4);
    cluster.kill(0);
    generator::archive(&cluster.data_dir(0), &fixture());
}

#[test]
fn a_stored_pause_and_retention_hold_still_apply() {
    let mut cluster = extract(&fixture());
    cluster.launch_with(0, &[SETTINGS, &[FREQUENT_CHECKS]].concat());
    cluster.wait_ready(0);
    let paused_since = || {
        let control = cluster.until("the group is loaded", || cluster.get(0, "/admin/v1/groups/paused/control"));
        control["paused_since_ms"].as_i64()
    };
    assert!(paused_since().is_some());
    assert_eq!(committed_offset(&cluster, "paused"), 4);
    await_log_start(&cluster, 4);
    run(&cluster, "group reset paused held --to 7 --yes");
    await_log_start(&cluster, 7);
    run(&cluster, "group resume paused");
    assert_eq!(paused_since(), None);
}
