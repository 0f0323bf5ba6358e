//! What fixtures hold from `metadata.version` 9 on: append times, the ids of the topics that queues
//! have created, the marks of deleted queues, and the source of a cluster-wide default.
//!
//! A fixture is a data directory of a release, which every later release must open.

use super::contents::{RUNS, SETTINGS};
use super::extract;
use crate::harness::Cluster;
use crate::released::{command, fixtures, try_command};
use serde_json::json;
use std::process::Command;

pub const METADATA_VERSION: i16 = 9;
/// The metadata of the first is in the snapshot, and that of the second in the log after it.
pub const WRITING_RUNS: [i64; 2] = [0, RUNS - 1];
const YEAR_S: f64 = 365.0 * 86_400.0;

pub fn write(cluster: &Cluster, run: i64) {
    command(cluster, "config set broker all log.cleanup.policy=delete --yes --bootstrap");
    for queue in ["waiting", "removed"] {
        command(cluster, &format!("queue create {queue}-{run} --partitions 1 --no-dead-letter-topic --http"));
    }
    cluster.produce(&format!("waiting-{run}"), 0..1);
    command(cluster, &format!("queue delete removed-{run} --keep-topics --yes --http"));
}

#[test]
fn stored_append_times_queue_topics_and_sources_of_defaults_still_apply() {
    let mut cluster = extract(&fixtures().join("data/directory-4-metadata-9.tar.gz"));
    // The generator's clock was 100 years ahead, and later times than the node's own are ignored.
    let binary = cluster.with_clock(0, 110 * 365, Command::new(&cluster.binary));
    // This setting is refused unless an operator is the stored source of the cluster's policy.
    cluster.launch_by(0, &[SETTINGS, &["--set=log.cleanup.policy=compact"]].concat(), binary);
    cluster.wait_ready(0);
    for run in WRITING_RUNS {
        let describe = format!("group describe waiting-{run} --http");
        let lag_s =
            cluster.until(&describe, || try_command(&cluster, &describe).ok()?["lags"][0]["lag_seconds"].as_f64());
        // By its timestamp, which is from the real clock, the record is more than 110 years old.
        assert!((1.0..100.0).contains(&(lag_s / YEAR_S)), "the lag is {lag_s} s");

        let deletion = command(&cluster, &format!("queue delete waiting-{run} --yes --http"));
        assert_eq!(deletion["deleted_topics"], json!([format!("waiting-{run}")]));

        let error = try_command(&cluster, &format!("queue receive removed-{run} --wait 100ms --http")).unwrap_err();
        assert!(error.contains("was deleted"), "{error}");
    }
}
