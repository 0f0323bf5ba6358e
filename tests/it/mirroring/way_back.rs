//! Tests a mirror's failover, and both forms of `reverse`, which move topics back to their source.
//!
//! With `--to-http`, the old source becomes a mirror of the target. Without it, a return produces
//! the target's new records to the source, and commits its progress there as the group
//! `rookery-mirror-old`. The cluster `old` is the source, `new` is the target, and the mirror is
//! also named `old`.

use super::*;
use crate::harness::{expected, rookery};
use crate::raw_clients::Producer;
use crate::terminal::on_terminal;

#[test]
fn after_a_failover_the_old_cluster_drops_its_divergent_tail_and_takes_over_again() {
    let [mut old, new] = pair(&["orders"]);
    Producer::init(&old, "unfinished").produce("orders", "open");
    mirror(&old, &new);
    run(&new, "mirror pause old");
    old.rookery(&["produce", "orders"], "divergent\n");
    old.kill(0);

    let (code, screen) = on_terminal(&format!("mirror failover old --http {}", new.url(0, "")), Some("n\n"));
    assert_eq!(code, 1, "{screen}");
    let preview =
        |body: &str| crate::http::Api::of(&new, 0).request("POST", "/admin/v1/mirrors/old/failover/preview", body);
    assert_eq!([preview(r#"{"topics":["typo"]}"#).0, preview(r#"{"fence":true}"#).0], [404, 400]);
    let losses: Vec<String> = serde_json::from_value(preview("{}").1[0]["losses"].clone()).unwrap();
    assert_contains(&losses[0], &["topic orders is paused"]);
    assert_contains(&exits(1, &new, "mirror failover old"), &[&losses[0], "nothing was changed", "--yes"]);
    let printed = run(&new, "mirror failover old --yes");
    assert_contains(&printed, &["as last known", "is paused", "group offsets", "orders-0: aborted 1 open transaction"]);
    new.produce("orders", 3..6);
    assert_eq!(new.consume("orders"), expected(6));
    run(&new, "group reset billing orders --to 6 --yes");

    start(&mut old, &new);
    assert_contains(
        &exits(1, &new, &format!("mirror reverse old --to-http {} --yes", new.url(0, ""))),
        &["but the source"],
    );
    create_topic(&new, "later");
    let reverse = format!("mirror reverse old --to-http {}", old.url(0, ""));
    assert_contains(&exits(1, &new, &reverse), &["topic later also matches the patterns", "nothing was changed"]);
    run(&new, &format!("{reverse} --yes"));
    await_end(&old, "later", 3);
    run(&old, "mirror status old --wait");
    assert_same_batches(&new, &old, "orders");
    let tails = rookery(&["saved-tails", "list", "--data-dir", old.data_dir(0).to_str().unwrap()], "");
    assert_contains(&String::from_utf8_lossy(&tails.stdout), &["orders"]);

    run(&old, "mirror promote old");
    old.produce("orders", 6..9);
    assert_eq!(old.consume("orders"), expected(9));
    assert_eq!(committed(&old, "billing"), Some(6));
    assert_eq!(new.produce_once(0, "orders", 0), "POLICY_VIOLATION");
}

#[test]
fn a_topic_that_has_moved_back_is_not_reversed_again() {
    let [old, new] = pair(&["orders", "other"]);
    mirror(&old, &new);
    run(&new, "mirror promote old orders");
    let reverse = format!("mirror reverse old orders --to-http {} --yes", old.url(0, ""));
    run(&new, &reverse);
    run(&old, "mirror status old --wait");
    run(&old, "mirror promote old");
    old.produce("orders", 3..6);
    assert_contains(&exits(1, &new, &reverse), &["already moved back"]);
    assert_eq!(old.consume("orders"), expected(6));
}

#[test]
fn a_return_produces_each_committed_record_once_and_translates_offsets() {
    let [old, mut new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    let mut producer = Producer::init(&new, "aborting");
    for _ in 0..5 {
        producer.produce("orders", "aborted");
    }
    producer.abort();
    new.produce("orders", 3..6);
    create_topic(&new, "local");
    assert_contains(&run(&new, "mirror reverse old"), &["topic local is not part", "`rookery mirror pause old`"]);
    new.until("the records return", || (old.consume("orders") == expected(6)).then_some(()));

    new.kill(0);
    start(&mut new, &old);
    new.produce("orders", 6..9);
    // After seven records, five aborted ones and their marker.
    run(&new, "group reset billing orders --to 13 --yes");
    run(&new, "mirror reverse old --finish");
    assert_eq!(old.consume("orders"), expected(9));
    assert_resumes_at(&old, "billing", 7);
    assert_eq!([&old, &new].map(|cluster| cluster.produce_once(0, "orders", 0)), ["NONE", "POLICY_VIOLATION"]);
}

/// Checks the number of the record that a group reads next.
#[track_caller]
fn assert_resumes_at(cluster: &Cluster, group: &str, record: usize) {
    let offset = committed(cluster, group).unwrap();
    let next = run(cluster, &format!("consume orders --partition 0 --offset {offset} -n 1"));
    assert_contains(&next, &[&format!("record-{record:06}")]);
}

fn await_records(cluster: &Cluster, topic: &str, count: usize) {
    cluster.until(&format!("{count} records in {topic}"), || (cluster.consume(topic).len() == count).then_some(()));
}

#[test]
fn records_return_past_an_idle_group() {
    let [old, new] = pair(&["orders"]);
    run(&old, "group reset abandoned orders --to 1 --yes");
    mirror(&old, &new);
    run(&new, "mirror promote old");
    run(&new, "mirror reverse old");
    new.produce("orders", 3..9);
    await_records(&old, "orders", 9);
    run(&new, "mirror reverse old --finish");
    assert_resumes_at(&old, "abandoned", 1);
}

#[test]
fn rewound_and_new_groups_resume_at_their_records_after_a_crash() {
    let [old, mut new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    run(&new, "mirror reverse old");
    for records in [3..700, 700..1400, 1400..1410] {
        new.produce("orders", records.clone());
        run(&new, &format!("group reset billing orders --to {} --yes", records.end));
        await_records(&old, "orders", records.end);
    }
    new.kill(0);
    start(&mut new, &old);
    let groups = [("billing", 1390), ("audit", 1000), ("replay", 4)];
    for (group, offset) in groups {
        run(&new, &format!("group reset {group} orders --to {offset} --yes"));
    }
    let printed = run(&new, "mirror reverse old --finish");
    for (group, offset) in groups {
        assert_resumes_at(&old, group, offset);
    }
    assert!(!printed.contains("records again"), "{printed}");
}

#[test]
fn a_group_below_the_log_start_of_the_source_resumes_there() {
    let [old, new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    new.produce("orders", 3..9);
    run(&new, "mirror reverse old");
    await_records(&old, "orders", 9);
    assert_eq!(delete_records(&old, "orders", 6), 0);
    run(&new, "group reset billing orders --to 1 --yes");
    let printed = run(&new, "mirror reverse old --finish");
    assert_eq!(committed(&old, "billing"), Some(6));
    assert_contains(&printed, &["group billing starts at the oldest record"]);
}

#[test]
fn a_refused_record_stops_only_its_topic() {
    let [old, new] = pair(&["large", "orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    run(&old, "config set topic large max.message.bytes=500");
    new.produce("large", 3..4);
    let incompressible: String = (0..2000).map(|n| (n * n).to_string()).collect();
    new.rookery(&["produce", "large"], &format!("{incompressible}\n"));
    new.produce("large", 4..5);
    new.produce("orders", 3..6);
    run(&new, "mirror reverse old");
    await_topic(&new, "large", |topic| topic["error"].as_str().is_some_and(|error| error.contains("TOO_LARGE")));
    let printed = run(&new, "mirror reverse old orders --finish");
    assert!(!printed.contains("records differ"), "{printed}");
    assert_eq!(old.consume("orders"), expected(6));
    await_text(&new, "mirror status old", "large-0 at offsets 4 to 4");
    await_records(&old, "large", 4);

    run(&old, "config set topic large max.message.bytes=100000");
    let printed = run(&new, "mirror reverse old --finish");
    assert!(!printed.contains("records differ"), "{printed}");
    assert_eq!(old.consume("large"), new.consume("large"));
}

#[test]
fn a_return_that_has_lost_its_progress_repeats_records_only_on_request() {
    let [old, mut new] = pair(&["orders"]);
    mirror(&old, &new);
    run(&new, "mirror promote old");
    new.produce("orders", 3..6);
    run(&new, "mirror reverse old");
    old.until("the progress", || (committed(&old, "rookery-mirror-old") == Some(6)).then_some(()));
    new.kill(0);
    run(&old, "group delete rookery-mirror-old");
    start(&mut new, &old);
    await_text(&new, "mirror status old", "has no progress");
    assert_eq!(old.consume("orders"), expected(6));

    run(&old, "group reset rookery-mirror-old orders --to 0");
    assert_contains(&run(&new, "mirror reverse old --finish"), &["twice", "state directories"]);
    assert_eq!(old.consume("orders").len(), 9);
}

#[test]
fn a_late_return_stops_before_removed_tombstones_until_the_operator_accepts_that() {
    let [old, new] = pair(&["orders"]);
    let produce = |cluster: &Cluster, records| cluster.rookery(&["produce", "table", "--key-separator", ":"], records);
    run(&old, "topic create table --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1");
    produce(&old, "a:1\n");
    mirror(&old, &new);
    run(&new, "mirror promote old");
    run(&new, "config set topic table delete.retention.ms=1 --yes");
    produce(&new, "a:2\n");
    produce(&new, "a:3\n");
    new.produce("orders", 3..6);
    new.until("compaction", || (new.consume("table") == ["3"]).then_some(()));
    run(&new, "mirror reverse old");
    let stopped = await_topic(&new, "table", |topic| {
        assert_ne!(topic["lag"]["records"], 0, "the return has passed the removed records");
        topic["error"].as_str().is_some_and(|error| error.contains("keys that were deleted here"))
    });
    run(&new, "mirror reverse old orders --finish");
    assert_eq!(old.consume("orders"), expected(6));
    assert_eq!(old.consume("table"), ["1"]);

    let remedy = stopped["error"].as_str().unwrap().split('`').nth(1).unwrap();
    run(&new, remedy.strip_prefix("rookery ").unwrap());
    assert_contains(&run(&new, "mirror reverse old table --finish"), &["may have removed tombstones"]);
    assert!(old.consume("table").contains(&"3".to_owned()));
}
