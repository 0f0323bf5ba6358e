//! Tests that Kafka's topic configs for tiered storage take effect.

use super::*;
use rookery_api::RestoredTopic;

fn create(cluster: &Cluster, topic: &str, configs: &str) {
    run(cluster, &format!("topic create {topic} --partitions 1 --config remote.storage.enable=true"));
    run(cluster, &format!("config set topic {topic} {configs} --yes"));
}

/// Sizes count whole chunks of the time index, so this writes several.
fn fill(cluster: &Cluster, topic: &str) {
    cluster.rookery(&["bench", "produce", "--topic", topic, "--records", "6000"], "");
}

/// The end offset of a topic in the newest restore point (a restorable state in the bucket), once
/// that point lacks some of the topic's records.
fn incomplete_end(cluster: &Cluster, topic: &str) -> i64 {
    cluster.until("an incomplete restore point", || {
        let output = attempt(cluster, &format!("restore --topic {topic} --as copy --dry-run --output json"));
        let plan: RestoredTopic = serde_json::from_slice(&output.stdout).ok()?;
        plan.partitions.first().filter(|it| it.incomplete).map(|it| it.end)
    })
}

#[test]
fn a_flush_overrides_the_copy_lag_for_the_records_before_it() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let cluster = bucket.start(1);
    create(&cluster, "t", "remote.copy.lag.ms=3600000");
    cluster.produce("t", 0..3);
    flush(&cluster);
    cluster.produce("t", 3..6);
    assert_eq!(incomplete_end(&cluster, "t"), 3);
    assert!(!run(&cluster, "why tiering").contains("incomplete"));
}

#[test]
fn a_copy_lag_delays_uploads_until_either_limit() {
    let bucket = TestBucket::new(&[SHORT_INTERVAL]);
    let cluster = bucket.start(1);
    for limit in ["ms", "bytes"] {
        create(&cluster, limit, "remote.copy.lag.ms=3600000 remote.copy.lag.bytes=1000000000");
        fill(&cluster, limit);
        assert_eq!(incomplete_end(&cluster, limit), 0);
        run(&cluster, &format!("config set topic {limit} remote.copy.lag.{limit}=1"));
        await_partition(&cluster, limit, "the upload", |p| p.remote_end > Some(3000));
    }
}

#[test]
fn uploaded_records_stay_readable_until_tiering_is_switched_off() {
    let bucket = TestBucket::new(&[NO_BACKFILL]);
    let cluster = bucket.start(1);
    create(&cluster, "t", "local.retention.ms=1");
    cluster.produce("t", 0..3);
    offload(&cluster, "t");
    run(&cluster, "config set topic t local.retention.ms=-2 remote.log.copy.disable=true");
    cluster.produce("t", 3..6);
    assert_contains(&exits(1, &cluster, "tiering flush"), &["1 partition", "remote.log.copy.disable"]);
    assert_eq!(incomplete_end(&cluster, "t"), 3);
    assert_eq!(cluster.consume("t"), expected(6));

    let switch_off = "config set topic t remote.storage.enable=false --yes";
    assert_contains(&exits(1, &cluster, switch_off), &["remote.log.delete.on.disable"]);
    run(&cluster, &format!("{switch_off} remote.log.delete.on.disable=true local.retention.bytes=0"));
    let consume = ["consume", "t", "--from-beginning", "--exit-at-end"];
    cluster.until("the new log start", || cluster.rookery_fallible(&consume, "").status.success().then_some(()));
    assert_eq!(cluster.consume("t"), expected(6)[3..]);
}

#[test]
fn local_retention_by_size_keeps_the_newest_records() {
    let bucket = TestBucket::new(&[]);
    let cluster = bucket.start(1);
    create(&cluster, "t", "local.retention.bytes=1000000");
    fill(&cluster, "t");
    flush(&cluster);
    let kept = await_partition(&cluster, "t", "local retention", |p| p.local_start > 3000);
    assert!(kept.log_start == 0 && kept.usage.local_bytes >= 1_000_000, "{kept:?}");
}

#[test]
fn tiered_topics_follow_the_brokers_defaults() {
    for limit in ["ms", "bytes"] {
        let retention = format!("log.local.retention.{limit}=1");
        let bucket = TestBucket::new(&[
            SHORT_INTERVAL,
            "log.remote.copy.lag.ms=3600000",
            "log.remote.copy.lag.bytes=1000000000",
        ]);
        let cluster = bucket.start(1);
        create(&cluster, "t", "retention.ms=-1");
        fill(&cluster, "t");
        assert_eq!(incomplete_end(&cluster, "t"), 0);
        run(&cluster, &format!("config set broker all log.remote.copy.lag.{limit}=1 {retention} --yes"));
        await_partition(&cluster, "t", "local retention", |p| p.local_start > 3000);
    }
}
