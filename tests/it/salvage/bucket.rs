//! A salvage gives up no record that the bucket has.

use super::exits::{create, erase_last};
use super::{accept_losses, reported, warnings};
use crate::harness::{Cluster, rookery};
use crate::mirroring::run;
use crate::tiering::{TestBucket, files};
use serde_json::json;
use std::fs;

fn produce(cluster: &Cluster, values: &[String]) {
    let lines: String = values.iter().map(|value| format!("{}:{value}\n", &value[..4])).collect();
    cluster.rookery(&["produce", "t", "--key-separator", ":", "--compression", "none"], &lines);
}

/// Loses the second uploaded record. `filler` records of 100 kB lie on each side of the remote end.
/// Returns all values, sorted.
fn salvaged(bucket: &TestBucket, policy: &str, filler: usize) -> (Cluster, Vec<String>) {
    let mut cluster = bucket.start(1);
    create(&cluster, "t", &["--config=remote.storage.enable=true", &format!("--config=cleanup.policy={policy}")]);
    let large = |first| Vec::from_iter((first..first + filler).map(|i| format!("{i:04}{}", "x".repeat(100_000))));
    let lost = format!("lost{}", "y".repeat(600));
    let uploaded = [vec!["head".to_owned()], vec![lost.clone()], [vec!["next".to_owned()], large(0)].concat()];
    uploaded.iter().for_each(|values| produce(&cluster, values));
    run(&cluster, "tiering flush");
    let tail = [large(filler), vec!["tail".to_owned()]].concat();
    produce(&cluster, &tail);
    assert!(cluster.terminate(0).success());
    erase_last(&cluster, &lost, 1);
    assert_eq!(reported(&accept_losses(&cluster), "t")["in_bucket"], json!([{ "start": 1, "end": 2 }]));
    let mut values = [uploaded.concat(), tail].concat();
    values.sort();
    (cluster, values)
}

fn discard_and_restart(bucket: &TestBucket, cluster: &mut Cluster) {
    let data_dir = cluster.data_dir(0);
    let discard = ["salvage", "--discard", "--yes", "--data-dir", data_dir.to_str().unwrap()];
    cluster.until("it can be discarded", || rookery(&discard, "").status.success().then_some(()));
    cluster.until("no finding is left", || (!warnings(cluster, 0).contains("salvage")).then_some(()));
    assert!(cluster.terminate(0).success());
    bucket.launch(cluster, 0);
    cluster.wait_ready(0);
}

#[test]
fn consumers_get_the_lost_offsets_that_the_bucket_has_also_after_a_discard() {
    for policy in ["compact", "delete"] {
        let bucket = TestBucket::new(&[]);
        let (mut cluster, values) = salvaged(&bucket, policy, 0);
        bucket.launch(&mut cluster, 0);
        cluster.wait_ready(0);
        assert_eq!(cluster.consume("t"), values, "{policy}");
        discard_and_restart(&bucket, &mut cluster);
        assert_eq!(cluster.consume("t"), values, "{policy}");
        assert!(files(&cluster.data_dir(0).join("saved-tails")).is_empty());
    }
}

#[test]
fn a_crash_during_the_rebuild_loses_no_record_above_the_remote_end() {
    for policy in ["compact", "delete"] {
        let bucket = TestBucket::new(&[]);
        let (mut cluster, values) = salvaged(&bucket, policy, 60);
        bucket.launch(&mut cluster, 0);
        let has_begun = || fs::read_to_string(cluster.log(0)).unwrap().contains("rebuilding the log from the bucket");
        cluster.until("the log is replaced", || has_begun().then_some(()));
        cluster.kill(0);
        bucket.launch(&mut cluster, 0);
        cluster.wait_ready(0);
        assert!(cluster.consume("t") == values, "{policy}");
    }
}

#[test]
fn a_damaged_bucket_does_not_replace_the_salvaged_log() {
    let bucket = TestBucket::new(&[]);
    let (mut cluster, mut values) = salvaged(&bucket, "compact", 0);
    let has_record = |path: &&std::path::PathBuf| fs::read(path).unwrap().windows(5).any(|bytes| bytes == b"losty");
    fs::remove_file(files(&bucket.path()).iter().find(has_record).unwrap()).unwrap();
    bucket.launch(&mut cluster, 0);
    cluster.wait_ready(0);
    let has_checked = || fs::read_to_string(cluster.log(0)).unwrap().contains("keeping the salvaged log");
    cluster.until("the bucket is checked", || has_checked().then_some(()));
    discard_and_restart(&bucket, &mut cluster);
    values.retain(|value| !value.starts_with("lost"));
    assert_eq!(cluster.consume("t"), values);
}
