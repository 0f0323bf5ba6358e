//! Tests redrive, which delivers a queue's dead-lettered records again: its cursor, shared
//! dead-letter topics, and source records that are gone.
//!
//! The cursor is the redrive's position in the dead-letter topic. The group `__redrive.QUEUE`
//! stores it.

use super::{Queues, values};
use crate::harness::{Cluster, Role, call};
use crate::http::Api;
use rookery_protocol::messages::DeleteRecordsRequest;
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use serde_json::json;

impl Queues {
    /// Rejects all `count` records of a queue, and waits for their dead letters.
    fn reject_all(&self, queue: &str, count: usize) -> Vec<String> {
        let rejected = self.finish(queue, count, "reject");
        self.wait_until_drained(queue);
        rejected
    }

    fn dead_letters(&self, queue: &str) -> Vec<String> {
        let all = self.api.all(&format!("/share-groups/{queue}/dead-letters?page_size=2"), "value");
        all.iter().map(|value| value["data"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn a_redrive_resumes_after_a_crash_and_affects_only_its_group() {
    let mut queues = Queues::start();
    queues.run("queue create one --topic t --dead-letter-topic dlq.all");
    queues.run("queue create two --topic t --dead-letter-topic dlq.all");
    queues.run("queue send one a b c");
    queues.reject_all("two", 3);
    queues.cluster.rookery(&["produce", "dlq.all"], "not a dead letter\n");
    queues.reject_all("one", 3);
    let (_, first) = queues.post("one/redrive", json!({ "max_records": 1 }));
    assert_eq!((&first["redriven"], &first["done"]), (&json!(1), &json!(false)));

    queues.cluster.kill(0);
    queues.cluster.launch_all();
    assert_eq!(queues.reject_all("one", 1), ["a"]);
    assert_eq!(queues.dead_letters("one"), ["b", "c", "a"]);
    let (_, rest) = queues.post("one/redrive", json!({ "until": first["until"] }));
    assert_eq!((&rest["redriven"], &rest["done"]), (&json!(2), &json!(true)), "`a` does not loop");
    assert_eq!(queues.finish("one", 2, "accept"), ["b", "c"]);
    assert_eq!(queues.dead_letters("one"), ["a"]);

    assert_eq!(queues.lag("two"), 0);
    queues.run("group reset __redrive.two dlq.all --to earliest");
    assert_eq!(queues.json("queue redrive two --rate 2")["redriven"], 3);
    assert!(queues.take("two", 3).iter().all(|record| record["delivery_count"] == 1));
    assert_eq!(queues.json("queue redrive two")["redriven"], 0);
    assert_eq!(queues.lag("one"), 0);
    assert_eq!(queues.cluster.consume("t"), ["a", "b", "c"]);
    assert_eq!(queues.api.all("/share-groups", "share_group_id"), ["one", "two"]);
}

#[test]
fn a_dead_letter_whose_source_is_gone_waits_for_the_operator() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.run("queue send q a b c --key k --header h=1");
    queues.reject_all("q", 3);
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let request =
        DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: "q".into(), partitions }], timeout_ms: 60_000 };
    assert_eq!(call(queues.cluster.nodes[0].kafka, 2, &request).topics[0].partitions[0].low_watermark, 2);

    queues.fails("queue redrive q", 1, "q-0@0 is no longer");
    assert_eq!(queues.dead_letters("q"), ["a", "b", "c"]);
    assert_eq!(queues.json("queue redrive q --skip -n 1 --yes")["skipped"], 1);
    assert_eq!(
        queues.json("queue redrive q --republish-to q"),
        json!({ "redriven": 1, "republished": 1, "skipped": 0 })
    );
    let records = queues.take("q", 2);
    assert_eq!(values(&records), ["c", "b"]);
    assert_eq!([&records[1]["key"], &records[1]["headers"]], [&records[0]["key"], &records[0]["headers"]]);

    // A new topic of the same name has other records at those offsets.
    queues.run("topic delete q");
    queues.run("queue create q");
    queues.run("queue send q x y z");
    queues.finish("q", 3, "accept");
    queues.run("group reset __redrive.q dlq.q --to earliest");
    assert_eq!(queues.json("queue redrive q --republish-to q")["republished"], 3);
    assert_eq!(queues.finish("q", 3, "accept"), ["a", "b", "c"]);
}

#[test]
fn a_redrive_into_a_full_queue_continues_without_loss_or_duplicates() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.cluster.produce("q", 0..150);
    let rejected = queues.reject_all("q", 150);
    queues.run("queue configure q --config rookery.share.max.waiting.records=100");
    queues.fails("queue redrive q", 1, "does not fit");
    let mut accepted = queues.finish("q", 100, "accept");
    assert_eq!(queues.json("queue redrive q")["redriven"], 50);
    accepted.extend(queues.finish("q", 50, "accept"));
    assert_eq!(accepted, rejected);
    assert_eq!(queues.lag("q"), 0);
}

#[test]
fn the_cursor_does_not_pass_a_record_that_is_not_archived_yet() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.run("queue send q a");
    queues.reject_all("q", 1);
    queues.run("group reset q q --to 0");
    queues.run("config set topic dlq.q errors.deadletterqueue.group.enable=false");
    queues.finish("q", 1, "reject");
    queues.fails("queue redrive q", 1, "still being dead-lettered");

    queues.run("queue configure q");
    queues.wait_until_drained("q");
    assert_eq!(queues.dead_letters("q"), ["a", "a"]);
    queues.run("queue redrive q");
    assert_eq!(queues.finish("q", 1, "accept"), ["a"]);
    assert_eq!(queues.lag("q"), 0);
}

#[test]
fn dead_letters_that_reuse_truncated_offsets_are_redriven() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker]);
    cluster.launch(0);
    cluster.wait_ready(0);
    let mut queues = Queues { api: Api::of(&cluster, 0), cluster };
    // Only the dead-letter topic is on the broker that loses its disk.
    queues.run("queue create q --partitions 1");
    queues.cluster.launch(1);
    queues.cluster.wait_ready(1);
    let plan = queues.cluster.data_dir(0).with_extension("json");
    let moves = json!({ "version": 1, "partitions": [{ "topic": "dlq.q", "partition": 0, "replicas": [2] }] });
    std::fs::write(&plan, moves.to_string()).unwrap();
    queues.cluster.admin_ok(&["reassign", "apply", plan.to_str().unwrap(), "--yes"]);
    queues.run("config set topic dlq.q unclean.leader.election.enable=true");
    queues.run("queue send q a b");
    queues.reject_all("q", 2);
    assert_eq!(queues.json("queue redrive q --skip --yes")["skipped"], 2);

    queues.cluster.kill(1);
    queues.cluster.wipe(1);
    queues.cluster.launch(1);
    queues.cluster.wait_ready(1);
    queues.run("queue send q c d e");
    queues.reject_all("q", 3);
    assert_eq!(queues.dead_letters("q"), ["c", "d", "e"]);
    assert_eq!(queues.json("queue redrive q -n 1")["redriven"], 1);
    assert_eq!(queues.dead_letters("q"), ["d", "e"]);
}
