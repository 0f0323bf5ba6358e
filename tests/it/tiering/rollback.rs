//! Tests tiered topics on disks and backups from before the oldest restore point.
//!
//! A restore point is a restorable state in the bucket, and a manifest lists a partition's uploaded
//! segments. The sweep, which deletes unused objects, has removed the manifests that those disks
//! name.

use super::*;
use crate::backup::{back_up, restore_args, succeed};
use crate::quorum_recover::replace_with_copy;

const SHORT_RETENTION: &str = "remote.storage.restore.retention.ms=1000";

/// Uploads records that the rollback will abandon, and waits for the sweep of earlier manifests.
fn outlive_manifests(bucket: &TestBucket, cluster: &Cluster) {
    let mut manifests = files(&bucket.path());
    manifests.retain(|file| file.extension().is_some_and(|it| it == "manifest"));
    cluster.produce("t", 100..105);
    flush(cluster);
    cluster.until("the sweep", || manifests.iter().all(|file| !file.exists()).then_some(()));
}

#[test]
fn an_old_snapshot_keeps_its_history_and_the_records_at_reused_offsets() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, SHORT_RETENTION]);
    let mut cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    cluster.produce("t", 0..10);
    offload(&cluster, "t");
    cluster.terminate(0);
    let snapshot = cluster.data_dir(0).with_extension("snapshot");
    replace_with_copy(&cluster.data_dir(0), &snapshot);
    let mut cluster = bucket.start_planned(cluster);
    outlive_manifests(&bucket, &cluster);
    cluster.kill(0);
    replace_with_copy(&snapshot, &cluster.data_dir(0));

    let cluster = bucket.start_planned(cluster);
    cluster.produce("t", 10..15);
    cluster.produce("t", 15..20);
    await_partition(&cluster, "t", "local retention", |p| p.local_start == 20);
    assert_eq!(cluster.consume("t"), expected(20));
}

#[test]
fn an_old_backup_of_a_broker_is_rebuilt_up_to_the_later_backup_of_its_controller() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, SHORT_RETENTION]);
    let mut cluster = bucket.start_planned(Cluster::planned(&[Role::Controller, Role::Broker]));
    create_tiered(&cluster, "t");
    cluster.produce("t", 0..10);
    let broker = back_up(&cluster, 1, "backup");
    cluster.produce("t", 10..20);
    flush(&cluster);
    let controller = back_up(&cluster, 0, "backup");
    outlive_manifests(&bucket, &cluster);
    for (node, backup) in [(1, broker), (0, controller)] {
        cluster.kill(node);
        cluster.wipe(node);
        succeed(&restore_args(&backup, &cluster.data_dir(node), &[]));
    }

    let cluster = bucket.start_planned(cluster);
    await_partition(&cluster, "t", "the rebuild", |p| p.high_watermark == 20);
    cluster.produce("t", 20..30);
    assert_eq!(cluster.consume("t"), expected(30));
}
