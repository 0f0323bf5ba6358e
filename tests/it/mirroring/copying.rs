//! Tests what a running mirror copies, which changes it follows, and which it refuses.

use super::*;
use crate::harness::expected;
use crate::raw_clients::Producer;
use rookery_protocol::ErrorCode;
use serde_json::json;

#[test]
fn batches_transactions_and_compaction_gaps_arrive_unchanged() {
    let [source, target] = pair(&["codecs"]);
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        source.rookery(&["produce", "codecs", "--compression", codec], "a\nb\n");
    }
    run(&source, "topic create ledger --partitions 1");
    let mut producer = Producer::init(&source, "ledger");
    producer.produce("ledger", "committed").commit();
    producer.produce("ledger", "aborted").abort();
    producer.produce("ledger", "open");
    run(&source, "topic create table --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1");
    for records in ["a:1\nb:2\n", "a:3\n", "a:4\n"] {
        source.rookery(&["produce", "table", "--key-separator", ":"], records);
    }
    source.until("compaction", || (source.consume("table") == ["2", "4"]).then_some(()));

    let plan = run(&target, &format!("mirror create old --source {} --dry-run", source.bootstrap()));
    assert_contains(&plan, &["3 topics", "ledger"]);
    exits(3, &target, "mirror status old");
    mirror(&source, &target);
    assert_eq!(target.consume("ledger"), ["committed"]);
    producer.commit();
    await_end(&target, "ledger", 6);
    assert_eq!(target.consume("ledger"), ["committed", "open"]);
    assert_same_batches(&source, &target, "codecs");
    assert_same_batches(&source, &target, "ledger");
    let table =
        |cluster: &Cluster| attempt(cluster, "consume table --from-beginning --exit-at-end --output json").stdout;
    assert_eq!(table(&source), table(&target));
    assert_contains(&run(&target, "mirror verify old"), &["3 partitions", "no difference"]);
}

#[test]
fn a_mirrored_topic_refuses_changes_and_bad_requests_change_nothing() {
    let [source, target] = pair(&["orders"]);
    mirror(&source, &target);
    assert_eq!(target.produce_once(0, "orders", 0), "POLICY_VIOLATION");
    assert_eq!(delete_records(&target, "orders", 1), ErrorCode::PolicyViolation.code());
    for line in
        ["topic grow orders --partitions 2", "mirror delete old", "mirror reverse old", "mirror alter old --topics ("]
    {
        exits(1, &target, line);
    }
    exits(2, &target, "mirror alter old");
    exits(3, &target, "mirror failover old misspelled --yes");
    for (path, body, status) in [
        ("/old/failover", json!({ "topic": ["misspelled"] }), 422),
        ("/old/failover", json!({ "fence": true }), 400),
        ("/old/promote", json!({ "fence": true, "no_fence": true }), 400),
        ("/old/failover?dry_run=true", json!({}), 400),
        ("", json!({ "name": "new", "settings": { "source": [source.bootstrap()], "acl": true } }), 422),
    ] {
        let result = target.agent().post(target.url(0, &format!("/admin/v1/mirrors{path}"))).send_json(&body);
        assert!(matches!(result, Err(ureq::Error::StatusCode(code)) if code == status), "{path} {body}: {result:?}");
    }
    source.produce("orders", 3..6);
    await_end(&target, "orders", 6);
    assert_eq!(target.consume("orders"), expected(6));
}

#[test]
fn new_topics_partitions_configs_and_the_log_start_follow() {
    let [source, target] = pair(&["orders"]);
    mirror(&source, &target);
    run(&target, "mirror alter old --exclude-topics private.*");
    create_topic(&source, "private-notes");
    create_topic(&source, "later");
    run(&source, "topic grow orders --partitions 2");
    source.rookery(&["produce", "orders", "--partition", "1"], "second\n");
    run(&source, "config set topic orders max.message.bytes=765432");
    run(&source, "config set broker all log.retention.ms=987654321 --yes");
    assert_eq!(delete_records(&source, "orders", 2), 0);

    run(&target, "mirror status old later --wait");
    await_end(&target, "later", 3);
    await_text(&target, "config get topic orders", "765432");
    await_text(&target, "config get topic orders", "987654321");
    target.until("the log start", || (target.consume("orders") == ["record-000002", "second"]).then_some(()));
    exits(3, &target, "topic describe private-notes");
}

#[test]
fn a_copy_under_traffic_survives_the_loss_of_its_coordinator() {
    let mut source = Cluster::planned(&[Role::Both]);
    let mut target = Cluster::planned(&[Role::Both; 3]);
    (0..3).for_each(|i| launch(&mut target, i, &source.bootstrap(), &[]));
    start(&mut source, &target);
    (0..3).for_each(|i| target.wait_ready(i));
    run(&source, "topic create orders --partitions 3");
    let traffic = source.stream("orders");
    mirror(&source, &target);

    let id = target.until("a coordinator", || target.get(0, "/admin/v1/mirrors/old")?["coordinator"].as_u64());
    let coordinator = id as usize - 1;
    target.kill(coordinator);
    launch(&mut target, coordinator, &source.bootstrap(), &[]);
    target.wait_ready(coordinator);
    run(&target, "mirror status old --wait");
    run(&target, "mirror verify old");
    let written = traffic.finish();
    run(&target, "mirror promote old");
    assert_eq!(target.consume("orders"), expected(written));
}

#[test]
fn verify_reports_a_source_topic_that_a_paused_mirror_lacks() {
    let [source, target] = pair(&["orders"]);
    mirror(&source, &target);
    run(&target, "mirror pause old");
    create_topic(&source, "later");
    run(&target, "mirror verify old orders");
    assert_contains(&exits(1, &target, "mirror verify old"), &["later", "not mirrored yet"]);
}
