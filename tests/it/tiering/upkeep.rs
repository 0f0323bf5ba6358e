//! Tiered storage: new replicas, retention, damaged objects and the ownership of a prefix.
//!
//! One cluster claims a prefix in the bucket, and only it may write there. A restore point is a
//! restorable state in the bucket, and the floor is the oldest point that is kept. A manifest lists
//! a partition's uploaded segments, and the sweep deletes objects that are no longer needed.

use super::*;
use crate::harness::{call, rookery};
use crate::raw_clients::Producer;
use rookery_api::{ClusterHealth, HealthCheck, HealthStatus};
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use std::process::Command;

fn segments(bucket: &TestBucket) -> Vec<PathBuf> {
    files(&bucket.path()).into_iter().filter(|path| path.extension().is_some_and(|kind| kind == "segment")).collect()
}

/// Waits until the health check of tiered storage passes, or until it fails.
fn await_health(cluster: &Cluster, passes: bool) -> HealthCheck {
    cluster.until(&format!("the health check passes: {passes}"), || {
        let health: ClusterHealth = serde_json::from_value(cluster.get(0, "/admin/v1/health")?).unwrap();
        let mut checks = health.checks.into_iter().filter(|check| check.name == "tiering");
        checks.find(|check| (check.status == HealthStatus::Healthy) == passes)
    })
}

#[test]
fn a_wiped_broker_copies_only_the_tail() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let mut cluster = bucket.start_planned(Cluster::planned(&[Role::Controller, Role::Broker, Role::Broker]));
    run(&cluster, "topic create t --partitions 1 --replication-factor 2 --config min.insync.replicas=1");
    run(&cluster, "config set topic t remote.storage.enable=true local.retention.ms=1");
    cluster.produce("t", 0..1000);
    offload(&cluster, "t");
    // From here on, a broker keeps whatever it copies.
    run(&cluster, "config set topic t local.retention.ms=-2");
    cluster.produce("t", 1000..1010);

    let leader = cluster.leader("t", "0");
    // The brokers have the indexes 1 and 2.
    let wiped = 3 - leader;
    cluster.terminate(wiped);
    cluster.wipe(wiped);
    bucket.launch(&mut cluster, wiped);
    cluster.wait_ready(wiped);
    cluster.wait_in_sync(wiped);
    cluster.terminate(leader);
    let copy = await_partition(&cluster, "t", "the failover", |p| usize::try_from(p.leader) == Ok(wiped + 1));
    assert_eq!((copy.log_start, copy.local_start), (0, 1000));
    assert_eq!(cluster.consume("t"), expected(1010));
}

#[test]
fn expired_records_and_deleted_topics_leave_the_bucket() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, "remote.storage.restore.retention.ms=1000"]);
    let cluster = bucket.start(1);
    for topic in ["expiring", "kept"] {
        create_tiered(&cluster, topic);
        cluster.produce(topic, 0..1);
        offload(&cluster, topic);
    }
    assert_eq!(segments(&bucket).len(), 2);
    run(&cluster, "config set topic expiring retention.ms=1 --yes");
    await_partition(&cluster, "expiring", "total retention", |p| p.log_start == 1);
    cluster.until("the sweep of the expired segment", || (segments(&bucket).len() < 2).then_some(()));
    assert_eq!(cluster.consume("kept"), expected(1));
    for topic in ["expiring", "kept"] {
        run(&cluster, &format!("topic delete {topic} --yes"));
    }
    cluster.until("the sweep of the topics", || files(&bucket.path().join("topics")).is_empty().then_some(()));
}

#[test]
fn a_missing_or_damaged_segment_is_reported_and_never_skipped() {
    let bucket = TestBucket::new(&[]);
    let cluster = bucket.start(1);
    for topic in ["removed", "flipped", "truncated"] {
        let earlier = segments(&bucket);
        create_tiered(&cluster, topic);
        cluster.produce(topic, 0..1);
        offload(&cluster, topic);
        let path = segments(&bucket).into_iter().find(|path| !earlier.contains(path)).unwrap();
        let intact = fs::read(&path).unwrap();
        let value = memchr::memmem::find(&intact, b"record-").unwrap();
        match topic {
            "removed" => fs::remove_file(&path).unwrap(),
            "flipped" => fs::write(&path, [&intact[..value], &b"R"[..], &intact[value + 1..]].concat()).unwrap(),
            _ => fs::write(&path, &intact[..value]).unwrap(),
        }
        cluster.produce(topic, 1..2);

        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let request = FetchRequest { topics, ..Default::default() };
        let error = cluster.until("a fetch error", || {
            let fetched = call(cluster.nodes[0].kafka, 12, &request).responses.remove(0).partitions.remove(0);
            assert!(fetched.records.unwrap_or_default().into_bytes().is_empty(), "{topic}");
            ErrorCode::from_code(fetched.error_code).filter(|error| *error != ErrorCode::None)
        });
        assert!(error.is_retriable() && error != ErrorCode::OffsetOutOfRange, "{topic}: {error:?}");
        await_node(&cluster, 0, "the damage", |node| node.damaged.examples.iter().any(|found| found.topic == topic));
        cluster.until("the finding", || format!("{:?}", await_health(&cluster, false)).contains(topic).then_some(()));

        fs::write(&path, intact).unwrap();
        assert_eq!(cluster.consume(topic), expected(2));
        await_health(&cluster, true);
        flush(&cluster);
    }
}

#[test]
fn the_lost_objects_of_idle_partitions_are_uploaded_again_or_reported_without_a_read() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, "remote.storage.restore.retention.ms=1000"]);
    let cluster = bucket.start(1);
    for policy in ["delete", "compact"] {
        let configs = format!("--config remote.storage.enable=true --config cleanup.policy={policy}");
        run(&cluster, &format!("topic create {policy} --partitions 1 {configs}"));
        cluster.rookery(&["produce", policy, "--key-separator", "="], "book=1\n");
    }
    flush(&cluster);
    for lost in ["segment", "manifest"] {
        let of_kind = || files(&bucket.path()).into_iter().filter(|path| path.extension().is_some_and(|it| it == lost));
        cluster.until("the sweep", || (of_kind().count() == 2).then_some(()));
        of_kind().for_each(|path| fs::remove_file(path).unwrap());
        cluster.until("the repair", || (of_kind().count() == 2).then_some(()));
    }
    run(&cluster, "config set topic delete local.retention.ms=1");
    offload(&cluster, "delete");
    assert_eq!(cluster.consume("delete"), ["1"]);
    await_health(&cluster, true);

    cluster.until("the sweep", || (segments(&bucket).len() == 2).then_some(()));
    segments(&bucket).into_iter().for_each(|path| fs::remove_file(path).unwrap());
    await_node(&cluster, 0, "the loss", |node| node.damaged.examples.iter().any(|found| found.topic == "delete"));
    assert_contains(&await_health(&cluster, false).found, &["offsets 0 to 0", ".segment"]);
}

#[test]
fn a_moved_replica_keeps_the_last_copy_of_a_lost_object() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let cluster = bucket.start_planned(Cluster::planned(&[Role::Both, Role::Broker]));
    run(&cluster, "topic create t --partitions 1 --replication-factor 1 --config remote.storage.enable=true");
    attempt(&cluster, "reassign move t --to 1 --yes");
    cluster.produce("t", 0..10);
    flush(&cluster);
    run(&cluster, "reassign move t --to 2,1");
    attempt(&cluster, "topic elect t");
    await_partition(&cluster, "t", "a leader without the records", |p| p.leader == 2 && p.local_start == 10);
    segments(&bucket).into_iter().for_each(|path| fs::remove_file(path).unwrap());

    run(&cluster, "reassign move t --to 2 --yes");
    await_text(&cluster, "why broker 1", "the last copy of offsets 0 to 9");
    run(&cluster, "reassign move t --to 1 --yes");
    cluster.until("the repair", || (!segments(&bucket).is_empty()).then_some(()));
    assert_eq!(cluster.consume("t"), expected(10));
}

#[test]
fn a_cluster_changes_nothing_under_the_prefix_of_another() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, "remote.storage.restore.retention.ms=0"]);
    let owner = bucket.start(1);
    create_tiered(&owner, "t");
    owner.produce("t", 0..3);
    flush(&owner);
    let owner_id = crate::http::Api::of(&owner, 0).cluster_id().to_owned();
    drop(owner);
    let before = files(&bucket.path());

    let mut other = Cluster::planned(&[Role::Both]);
    bucket.launch(&mut other, 0);
    other.wait_ready(0);
    await_node(&other, 0, "the refusal", |node| node.access.state == BucketState::Foreign);
    await_text(&other, "tiering status", &owner_id);
    await_health(&other, false);
    create_tiered(&other, "t");
    other.produce("t", 0..1);
    let waiting = await_partition(&other, "t", "an overdue upload", |p| p.usage.lag_ms > 1500);
    assert_eq!((waiting.local_start, waiting.remote_end), (0, None));
    exits(1, &other, "tiering flush");
    assert_eq!(files(&bucket.path()), before);
}

#[test]
fn metadata_from_before_the_claim_cannot_take_over() {
    let bucket = TestBucket::new(&[]);
    let mut cluster = Cluster::start(1);
    cluster.terminate(0);
    let saved = cluster.data_dir(0).with_extension("saved");
    assert!(Command::new("cp").arg("-a").arg(cluster.data_dir(0)).arg(&saved).status().unwrap().success());
    let mut cluster = bucket.start_planned(cluster);
    run(&cluster, "tiering release");
    assert_contains(&exits(1, &cluster, "tiering take-over"), &["nothing was changed", "--yes"]);
    run(&cluster, "tiering take-over --yes");
    create_tiered(&cluster, "t");
    cluster.produce("t", 0..1);
    flush(&cluster);

    cluster.terminate(0);
    cluster.wipe(0);
    fs::rename(saved, cluster.data_dir(0)).unwrap();
    bucket.launch(&mut cluster, 0);
    cluster.wait_ready(0);
    assert_contains(&exits(1, &cluster, "tiering take-over --yes"), &["the data of an earlier cluster"]);
}

#[test]
fn an_open_transaction_counts_as_lag_and_is_named() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    let mut producer = Producer::init(&cluster, "p");
    producer.produce("t", "open");
    let blocked = await_partition(&cluster, "t", "the cause", |p| p.error.is_some());
    assert!(blocked.usage.lag_ms >= 1500 && blocked.usage.lag_bytes > 0, "{blocked:?}");
    assert_contains(&blocked.error.unwrap(), &["transaction at offset 0"]);
    producer.commit();
    await_partition(&cluster, "t", "the upload", |p| p.remote_end == Some(2) && p.usage.lag_ms == 0);
}

#[test]
fn retention_bytes_bounds_the_disk_while_the_bucket_is_down() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    run(&cluster, "config set topic t retention.bytes=10000 --yes");
    cluster.produce("t", 0..10);
    offload(&cluster, "t");
    let hidden = bucket.path().with_extension("hidden");
    fs::rename(bucket.path(), &hidden).unwrap();
    cluster.produce("t", 10..20);
    assert_eq!(await_partition(&cluster, "t", "upload lag", |p| p.usage.lag_ms > 1000).log_start, 0);
    for records in [20..50_000, 50_000..100_000] {
        cluster.produce("t", records);
    }
    await_partition(&cluster, "t", "total retention", |p| p.log_start > 20);
    fs::rename(hidden, bucket.path()).unwrap();
    await_partition(&cluster, "t", "uploads resume", |p| p.remote_end == Some(100_000));
}

#[test]
fn a_hung_topic_restore_keeps_its_point_and_blocks_neither_uploads_nor_a_shutdown() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL, "remote.storage.restore.retention.ms=2000"]);
    let mut cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    cluster.produce("t", 0..1);
    offload(&cluster, "t");
    let points = || files(&bucket.path().join("points"));
    // After two more floors, the sweep no longer reads the topic's manifest.
    for _ in 0..2 {
        let old = points();
        cluster.until("a new floor", || old.iter().all(|point| !point.exists()).then_some(()));
    }
    // Opening a FIFO blocks like a hung mount.
    for path in files(&bucket.path().join("topics")) {
        fs::remove_file(&path).unwrap();
        assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    }
    let request = serde_json::json!({"topic": "t", "new_name": "copy"});
    let response = cluster.agent().post(cluster.url(0, "/admin/v1/tiering/topic-restores")).send_json(request);
    let plan: rookery_api::RestoredTopic = response.unwrap().body_mut().read_json().unwrap();

    create_tiered(&cluster, "other");
    cluster.produce("other", 0..1);
    offload(&cluster, "other");
    let is_late = |status: &TieringStatus| {
        let newest = status.points.as_ref().and_then(|points| points.newest.as_ref());
        newest.is_some_and(|point| point.time_ms > plan.point.time_ms + 6000)
    };
    cluster.until("three times the retention", || status(&cluster, "").filter(is_late));
    assert!(points().iter().any(|point| point.ends_with(&plan.point.name)));
    assert!(cluster.terminate(0).success());
}

#[test]
fn the_finding_for_a_missing_segment_has_all_its_offsets() {
    let bucket = TestBucket::new(&[]);
    let cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    flush(&cluster);
    cluster.produce("t", 0..3);
    offload(&cluster, "t");
    fs::remove_file(&segments(&bucket)[0]).unwrap();
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    cluster.until("the finding", || {
        call(cluster.nodes[0].kafka, 12, &request);
        run(&cluster, "tiering status").contains("offsets 0 to 2").then_some(())
    });
}

#[test]
fn a_rotated_restore_key_opens_older_points_until_it_is_retired() {
    let bucket = TestBucket::new(&[]);
    let key = format!("{}/restore.key", bucket.dir.path().display());
    let step = |name: &str| String::from_utf8(rookery(&["security", "secret", name, &key], "").stdout).unwrap();
    step("create");
    let settings = format!("remote.storage.url={}\nremote.storage.restore.key.file={key}", bucket.url);
    fs::write(bucket.config(), settings).unwrap();
    let cluster = bucket.start(1);
    create_tiered(&cluster, "t");
    flush(&cluster);
    run(&cluster, "topic delete t --yes");
    step("add");
    assert_contains(&step("promote"), &["rookery tiering points"]);
    flush(&cluster);
    run(&cluster, "restore --topic t --dry-run");
    step("retire");
    assert_contains(&exits(1, &cluster, "restore --topic t --dry-run"), &["another key"]);
}
