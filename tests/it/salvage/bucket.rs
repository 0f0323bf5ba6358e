//! A salvage loses no record that the bucket has.
//!
//! A salvage rebuilds a damaged store from what is readable, and reports what is lost. The bucket
//! is the object store of tiered storage, and the remote end is the offset up to which it has a
//! log.

use super::exits::{create, erase_last};
use super::{accept_losses, reported, warnings};
use crate::harness::{Cluster, rookery};
use crate::http_security::Client;
use crate::mirroring::{await_text, run};
use crate::tiering::{TestBucket, files};
use serde_json::json;
use std::fs;
use std::path::PathBuf;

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
    let has_record = |path: &&PathBuf| fs::read(path).unwrap().windows(5).any(|bytes| bytes == b"losty");
    fs::remove_file(files(&bucket.path()).iter().find(has_record).unwrap()).unwrap();
    bucket.launch(&mut cluster, 0);
    cluster.wait_ready(0);
    let has_checked = || fs::read_to_string(cluster.log(0)).unwrap().contains("keeping the salvaged log");
    cluster.until("the bucket is checked", || has_checked().then_some(()));
    discard_and_restart(&bucket, &mut cluster);
    values.retain(|value| !value.starts_with("lost"));
    assert_eq!(cluster.consume("t"), values);
}

const WITHOUT_UPLOADS: &str = "remote.log.copy.disable=true local.retention.ms=-2 local.retention.bytes=-2";

/// Starts the node without its bucket, until health names `remedy`. Returns the bucket's new path.
fn launch_without_bucket(bucket: &TestBucket, cluster: &mut Cluster, remedy: &str) -> PathBuf {
    let hidden = bucket.path().with_extension("hidden");
    fs::rename(bucket.path(), &hidden).unwrap();
    bucket.launch(cluster, 0);
    await_text(cluster, "health --cluster --output json", remedy);
    hidden
}

#[test]
fn without_uploads_a_salvaged_log_leads_while_the_bucket_is_unreachable_and_is_rebuilt_later() {
    for policy in ["compact", "delete"] {
        let bucket = TestBucket::new(&[]);
        let (mut cluster, mut values) = salvaged(&bucket, policy, 0);
        let hidden = launch_without_bucket(&bucket, &mut cluster, WITHOUT_UPLOADS);
        assert_ne!(cluster.produce_once(0, "t", 0), "NONE");
        run(&cluster, &format!("config set topic t {WITHOUT_UPLOADS}"));
        values.push("without".to_owned());
        produce(&cluster, &["without".to_owned()]);

        fs::rename(hidden, bucket.path()).unwrap();
        assert_eq!(cluster.consume("t"), values, "{policy}");
        run(&cluster, "config unset topic t remote.log.copy.disable");
        assert!(cluster.terminate(0).success());
        bucket.launch(&mut cluster, 0);
        cluster.wait_ready(0);
        assert_eq!(cluster.consume("t"), values, "{policy}");
        discard_and_restart(&bucket, &mut cluster);
        assert_eq!(cluster.consume("t"), values, "{policy}");
    }
}

#[test]
fn a_salvaged_log_leads_once_its_topic_gives_up_a_lost_bucket() {
    let bucket = TestBucket::new(&[]);
    let (mut cluster, mut values) = salvaged(&bucket, "compact", 0);
    launch_without_bucket(&bucket, &mut cluster, WITHOUT_UPLOADS);
    let switch_off = "remote.storage.enable=false remote.log.delete.on.disable=true local.retention.bytes=0";
    run(&cluster, &format!("config set topic t {switch_off} --yes"));
    values.retain(|value| !value.starts_with("lost"));
    assert_eq!(cluster.consume("t"), values);
}

#[test]
fn a_salvaged_schemas_topic_leads_without_the_bucket_once_it_is_released() {
    let bucket = TestBucket::new(&[]);
    let mut cluster = bucket.start(1);
    let lost = format!("lost{}", "y".repeat(600));
    for name in ["head", lost.as_str(), "next"] {
        let schema = json!({ "type": "enum", "name": "E", "symbols": [name] }).to_string();
        let path = format!("/subjects/{}/versions", &name[..4]);
        Client::plain(&cluster, 0).ok("POST", &path, json!({ "schema": schema }));
    }
    run(&cluster, "tiering flush");
    assert!(cluster.terminate(0).success());
    erase_last(&cluster, &lost, 1);
    accept_losses(&cluster);
    launch_without_bucket(&bucket, &mut cluster, "run `rookery schema release`");
    run(&cluster, "schema release --yes");
    run(&cluster, &format!("config set topic _schemas {WITHOUT_UPLOADS}"));
    let has_led = || fs::read_to_string(cluster.log(0)).unwrap().contains("keeping the salvaged log");
    cluster.until("the salvaged log leads", || has_led().then_some(()));
}
