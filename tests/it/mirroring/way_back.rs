//! Failover, and both forms of `reverse`.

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
    let printed = run(&new, "mirror failover old --yes");
    assert_contains(&printed, &["as last known", "is paused", "group offsets", "orders-0: aborted 1 open transaction"]);
    new.produce("orders", 3..6);
    assert_eq!(new.consume("orders"), expected(6));
    run(&new, "group reset billing orders --to 6");

    start(&mut old, &new);
    assert_contains(&exits(1, &new, &format!("mirror reverse old --to-http {}", new.url(0, ""))), &["but the source"]);
    run(&new, &format!("mirror reverse old --to-http {}", old.url(0, "")));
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
    let reverse = format!("mirror reverse old orders --to-http {}", old.url(0, ""));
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
    // The group holds the return back. One that is created behind it would read records again.
    run(&new, "group reset billing orders --to 12");

    new.kill(0);
    start(&mut new, &old);
    new.produce("orders", 6..9);
    // After seven records, five aborted ones and their marker.
    run(&new, "group reset billing orders --to 13");
    run(&new, "mirror reverse old --finish");
    assert_eq!(old.consume("orders"), expected(9));
    let offset = committed(&old, "billing").unwrap();
    assert_contains(&run(&old, &format!("consume orders --partition 0 --offset {offset} -n 1")), &["record-000007"]);
    assert_eq!([&old, &new].map(|cluster| cluster.produce_once(0, "orders", 0)), ["NONE", "POLICY_VIOLATION"]);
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
fn a_late_return_warns_of_removed_tombstones() {
    let [old, new] = pair(&[]);
    let produce = |cluster: &Cluster, records| cluster.rookery(&["produce", "table", "--key-separator", ":"], records);
    run(&old, "topic create table --partitions 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1");
    produce(&old, "a:1\n");
    mirror(&old, &new);
    run(&new, "mirror promote old");
    run(&new, "config set topic table delete.retention.ms=1");
    produce(&new, "a:2\n");
    produce(&new, "a:3\n");
    new.until("compaction", || (new.consume("table") == ["3"]).then_some(()));
    assert_contains(&run(&new, "mirror reverse old --finish"), &["delete.retention.ms"]);
}
