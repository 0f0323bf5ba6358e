//! Tiered storage on real nodes. The bucket is a directory, except in `clouds`, `limits` and `s3`.
//!
//! A restore point is a state of the cluster in the bucket that `rookery restore` can return to.
//! The sweep deletes objects that are no longer needed, and the backfill downloads records that a
//! replica should also have on its disk.

mod backfill;
mod clouds;
mod compaction;
mod configs;
mod fixture;
mod limits;
mod mock;
mod privacy;
mod reading;
mod restore;
mod rollback;
mod s3;
mod upkeep;
mod wrong_clock;

use crate::harness::{Cluster, Role, expected};
use crate::mirroring::{assert_contains, attempt, await_text, exits, run};
use rookery_api::{BucketState, TieredPartition, TieringNode, TieringStatus};
use rookery_base::config::Settings;
use rookery_base::config::remote::RemoteSettings;
use rookery_remote::Bucket;
use std::fs;
use std::path::{Path, PathBuf};

/// With the default upload interval, only [`flush`] uploads a segment that is not full.
const SETTINGS: &str = "\
remote.storage.restore.key=only-for-tests-0123456789abcdef0123
log.retention.check.interval.ms=100";
/// Throttles the backfill, so that records stay only in the bucket even if local retention covers
/// them.
const NO_BACKFILL: &str = "remote.log.manager.fetch.max.bytes.per.second=1";
const SHORT_INTERVAL: &str = "remote.storage.upload.interval.ms=500";

/// A bucket, and the config file of the nodes that use it.
pub struct TestBucket {
    url: String,
    dir: tempfile::TempDir,
}

impl TestBucket {
    /// An empty directory. `settings` are further lines of the config file.
    pub fn new(settings: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let bucket = Self { url: format!("file://{}/bucket", dir.path().display()), dir };
        fs::create_dir(bucket.path()).unwrap();
        bucket.configure(settings);
        bucket
    }

    fn configure(&self, settings: &[&str]) {
        let text = format!("remote.storage.url={}\n{SETTINGS}\n{}\n", self.url, settings.join("\n"));
        fs::write(self.config(), text).unwrap();
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("bucket")
    }

    fn config(&self) -> String {
        format!("{}/server.properties", self.dir.path().display())
    }

    /// A client of the bucket in this process.
    fn open(&self) -> Bucket {
        let config = fs::read_to_string(self.config()).unwrap();
        let pairs: Vec<_> = config.lines().filter_map(|line| line.split_once('=')).collect();
        Bucket::open(&RemoteSettings::new(&Settings::of(&pairs)).unwrap().unwrap()).unwrap()
    }

    pub fn launch(&self, cluster: &mut Cluster, i: usize) {
        cluster.launch_with(i, &["--config", &self.config()]);
    }

    /// A new cluster that has claimed the bucket.
    pub fn start(&self, nodes: usize) -> Cluster {
        self.start_planned(Cluster::planned(&vec![Role::Both; nodes]))
    }

    fn start_planned(&self, mut cluster: Cluster) -> Cluster {
        (0..cluster.nodes.len()).for_each(|i| self.launch(&mut cluster, i));
        for i in 0..cluster.nodes.len() {
            cluster.wait_ready(i);
            await_node(&cluster, i, "write access", |node| node.access.state == BucketState::Writable);
        }
        cluster
    }
}

/// The files at any depth, sorted.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = entries.flat_map(|path| if path.is_file() { vec![path] } else { files(&path) }).collect();
    found.sort();
    found
}

/// Creates a topic with one partition, whose records leave the disk once they are uploaded.
fn create_tiered(cluster: &Cluster, topic: &str) {
    let configs = "--config remote.storage.enable=true --config local.retention.ms=1 --config retention.ms=-1";
    run(cluster, &format!("topic create {topic} --partitions 1 {configs}"));
}

/// Uploads all records, and publishes a restore point.
fn flush(cluster: &Cluster) {
    run(cluster, "tiering flush");
}

/// Uploads all records, and waits until the leader of partition 0 has none on its disk.
fn offload(cluster: &Cluster, topic: &str) {
    flush(cluster);
    await_partition(cluster, topic, "local retention", |p| p.local_start > 0 && p.local_start == p.high_watermark);
}

fn status(cluster: &Cluster, query: &str) -> Option<TieringStatus> {
    Some(serde_json::from_value(cluster.get(0, &format!("/admin/v1/tiering{query}"))?).unwrap())
}

fn await_node(cluster: &Cluster, i: usize, what: &str, condition: impl Fn(&TieringNode) -> bool) -> TieringNode {
    let is_wanted = |node: &TieringNode| usize::try_from(node.node_id) == Ok(i + 1) && condition(node);
    cluster.until(what, || status(cluster, "")?.nodes.into_iter().find(is_wanted))
}

fn await_partition(
    cluster: &Cluster,
    topic: &str,
    what: &str,
    condition: impl Fn(&TieredPartition) -> bool,
) -> TieredPartition {
    cluster.until(what, || status(cluster, &format!("?topic={topic}"))?.partitions.into_iter().find(&condition))
}
