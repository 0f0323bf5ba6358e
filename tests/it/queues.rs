//! Queues without a Kafka client: `rookery queue`, the HTTP routes, and the examples of the manual.
//!
//! A queue is a share group (KIP-932) with a topic and, by default, the dead-letter topic
//! `dlq.NAME`. A receipt identifies one delivery of a record, and a redrive delivers dead-lettered
//! records again.

mod lifecycle;
mod redrive;
mod reset;

use crate::harness::{Cluster, Role};
use crate::http::Api;
use crate::raw_clients::share::ShareConsumer;
use serde_json::{Value, json};
use std::process::{Child, Command};
use std::sync::mpsc;

const MANUAL: &str = include_str!("../../docs/develop/queues.md");

/// A cluster, and the HTTP API of its first node.
struct Queues {
    cluster: Cluster,
    api: Api,
}

impl Queues {
    fn start() -> Self {
        Self::with_roles(&[Role::Both])
    }

    fn with_roles(roles: &[Role]) -> Self {
        let mut cluster = Cluster::planned(roles);
        cluster.launch_all();
        Self { api: Api::of(&cluster, 0), cluster }
    }

    fn run(&self, line: &str) -> String {
        String::from_utf8(self.cluster.rookery(&line.split(' ').collect::<Vec<_>>(), "").stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"))).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, part: &str) {
        let output = self.cluster.rookery_fallible(&line.split(' ').collect::<Vec<_>>(), "");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && errors.contains(part), "{line}: {}: {errors}", output.status);
    }

    fn wait_for(&self, line: &str, part: &str) -> String {
        self.cluster
            .until(&format!("`{line}` prints {part}"), || Some(self.run(line)).filter(|text| text.contains(part)))
    }

    /// `path` is below `share-groups/`.
    fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let (status, mut bodies) = self.api.request("POST", &format!("/share-groups/{path}"), &body.to_string());
        (status, bodies.remove(0))
    }

    /// Receives until it has `count` records.
    fn take(&self, queue: &str, count: usize) -> Vec<Value> {
        let mut records = Vec::new();
        self.cluster.until(&format!("{count} records of {queue}"), || {
            let request = json!({ "max_records": count - records.len(), "lock_ms": 60_000, "consumer": "w1" });
            let (status, response) = self.post(&format!("{queue}/receive"), request);
            assert!([200, 503].contains(&status), "{response}");
            records.extend(response["records"].as_array().into_iter().flatten().cloned());
            (records.len() == count).then_some(())
        });
        records
    }

    fn acknowledge(&self, queue: &str, records: &[Value], action: &str) -> (u16, Value) {
        let all: Vec<_> =
            records.iter().map(|record| json!({ "receipt": record["receipt"], "action": action })).collect();
        self.post(&format!("{queue}/acknowledge"), json!({ "acknowledgements": all }))
    }

    /// Receives and acknowledges `count` records, and returns their values.
    fn finish(&self, queue: &str, count: usize, action: &str) -> Vec<String> {
        let records = self.take(queue, count);
        assert_eq!(self.acknowledge(queue, &records, action).0, 200);
        values(&records)
    }

    fn lag(&self, queue: &str) -> Value {
        self.api.get(&format!("/share-groups/{queue}"))["total_lag"].take()
    }

    fn wait_until_drained(&self, queue: &str) {
        self.cluster.until(&format!("{queue} is drained"), || (self.lag(queue) == 0).then_some(()));
    }
}

fn values(records: &[Value]) -> Vec<String> {
    records.iter().map(|record| record["value"]["data"].as_str().unwrap().to_owned()).collect()
}

/// A process that ends with its test.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_commands_and_the_worker_of_the_manual_work() {
    let queues = Queues::start();
    let blocks = |language| MANUAL.split("```").filter_map(|block| block.strip_prefix(language)).collect::<String>();
    let http = format!("http://127.0.0.1:{}", queues.cluster.nodes[0].http);
    let script = format!("set -euo pipefail\nrookery() {{ \"$BINARY\" \"$@\"; }}\n{}", blocks("sh\n"));
    let output = Command::new("bash")
        .args(["-c", &script])
        .env("BINARY", &queues.cluster.binary)
        .env("ROOKERY_HTTP", &http)
        .env("no_proxy", "*")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    for part in
        ["value    resize photo 7", "value    created", "key `customer-7` has 1 blocked", "1 delayed", "welcome"]
    {
        assert!(printed.contains(part), "no {part:?} in:\n{printed}");
    }
    // The script may have been faster than the dead letter.
    queues.cluster.until("the dead letter is written", || queues.cluster.consume("dlq.jobs").pop());
    queues.run("queue redrive jobs");

    queues.run("queue send jobs nonsense");
    let log = queues.cluster.log(0).with_file_name("worker.log");
    let mut python = Command::new("python3");
    python.args(["-c", &blocks("python\n")]).env("ROOKERY_HTTP", &http).env("no_proxy", "*");
    let _worker = Worker(python.stdout(std::fs::File::create(&log).unwrap()).spawn().unwrap());
    queues.wait_until_drained("jobs");
    assert_eq!(std::fs::read_to_string(log).unwrap(), "resized photo 8\n");
    assert!(queues.wait_for("queue inspect jobs", "malformed job").contains("nonsense"));
}

#[test]
fn the_first_receive_gets_earlier_records_and_any_node_takes_its_receipts() {
    let mut queues = Queues::with_roles(&[Role::Controller, Role::Broker]);
    queues.run("topic create t --partitions 1");
    queues.run("queue send t a b c --key k --header h=1");
    let records = queues.take("t", 3);
    assert_eq!(values(&records), ["a", "b", "c"]);
    assert_eq!(
        (&records[0]["key"]["data"], &records[0]["headers"]),
        (&json!("k"), &json!([{ "name": "h", "value": "MQ==" }]))
    );
    assert_eq!(queues.acknowledge("t", &records, "renew").0, 200);
    assert_eq!(queues.acknowledge("other", &records, "accept").0, 409);

    queues.api = Api::of(&queues.cluster, 1);
    assert_eq!(queues.acknowledge("t", &records[..1], "accept").0, 200);
    let (status, mixed) = queues.acknowledge("t", &records[..2], "release");
    assert_eq!((status, &mixed["results"][1]["error"]), (207, &Value::Null));
    assert_eq!(mixed["results"][0]["error"]["kafka_error"], "INVALID_RECORD_STATE");
    let again = queues.json("queue receive t --lock 1s --wait 1m")[0].take();
    assert_eq!([&again["offset"], &again["delivery_count"]], [1, 2]);
    assert_eq!(queues.take("t", 1)[0]["delivery_count"], 3, "the lock expired");
    queues.fails(&format!("queue ack t {}", again["receipt"].as_str().unwrap()), 1, "INVALID_RECORD_STATE");
    assert_eq!(queues.json("queue receive t --wait 0"), json!([]));
    assert_eq!(queues.lag("t"), 2);
    assert_eq!(queues.acknowledge("t", &records[2..], "reject").0, 200);
    assert_eq!(queues.cluster.until("the dead letter is written", || queues.cluster.consume("dlq.t").pop()), "c");

    queues.run("config unset group t errors.deadletterqueue.topic.name --yes");
    queues.run("queue receive t --wait 0");
    assert_eq!(queues.json("queue configure t --backoff 0")["dead_letter_topic"], Value::Null);
    assert_eq!(queues.json("queue create t")["dead_letter_topic"], "dlq.t");
}

#[test]
fn bad_input_is_refused_with_its_cause_and_changes_nothing() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.run("queue send q a b");
    queues.run("group reset classic q --to 0");
    let locked = queues.take("q", 1);
    let good = json!({ "receipt": locked[0]["receipt"] });
    let with = |action: &str, field: &str, value: Value| json!({ "acknowledgements": [{ "receipt": locked[0]["receipt"], "action": action, field: value }] });
    for (path, body, status, part) in [
        ("q/receive", json!({ "max_records": 0 }), 400, "max_records"),
        ("q/receive", json!({ "wait_ms": 20_001 }), 400, "wait_ms"),
        ("q/receive", json!({ "lock_ms": 30 }), 400, "lock_ms"),
        ("q/receive", json!({ "consumer": "x".repeat(129) }), 400, "consumer"),
        ("q/receive", json!({ "topics": [] }), 400, "topics"),
        ("q/receive", json!({ "topics": ["q", "typo"] }), 404, "no topic `typo`"),
        ("q/receive", json!({ "topics": ["dlq.q"] }), 400, "dead-letter topic"),
        ("typo/receive", json!({}), 404, "rookery queue create"),
        ("classic/receive", json!({ "topics": ["q"] }), 404, "not a share group"),
        ("__redrive.q/receive", json!({}), 400, "reserved"),
        ("q/acknowledge", json!({ "acknowledgements": [] }), 400, "number of acknowledgements"),
        (
            "q/acknowledge",
            json!({ "acknowledgements": [good, { "receipt": "x" }] }),
            400,
            "[1]: the receipt is malformed",
        ),
        ("q/acknowledge", json!({ "acknowledgements": [good, good] }), 400, "twice"),
        ("q/acknowledge", with("accept", "delay_ms", json!(5)), 400, "only for release"),
        ("q/acknowledge", with("release", "delay_ms", json!(u32::MAX)), 400, "backoff.max.ms"),
        ("q/acknowledge", with("reject", "reason", json!("x".repeat(257))), 400, "reason"),
        ("q/purge", json!({ "dry_run": true }), 422, "dry_run"),
        ("q/delete", json!({ "keep_topic": true }), 422, "keep_topic"),
        ("q/delete?dry_run=true", json!({}), 400, "no query parameters"),
        ("classic/delete", json!({}), 409, "not a share group"),
        ("classic/purge", json!({}), 404, "not a share group"),
        ("q/redrive", json!({ "until": "x" }), 400, "until"),
        ("q/redrive", json!({ "republish_to": "dlq.q" }), 400, "republish_to"),
    ] {
        let (actual, problem) = queues.post(path, body);
        assert!(actual == status && problem["detail"].as_str().unwrap().contains(part), "{path}, {part}: {problem}");
    }
    let topics = queues.run("topic list");
    queues.fails("queue create classic", 1, "not a share group");
    queues.fails("queue create new --max-deliveries 99", 1, "share.delivery.count.limit");
    queues.fails("queue create new --dead-letter-topic failed", 2, "must start with `dlq.`");
    queues.fails("queue create a/b --topic new", 2, "not a valid topic name");
    queues.fails("queue configure typo --lock 1m", 3, "no queue `typo`");
    queues.fails("queue send typo a", 3, "no queue `typo`");
    queues.fails("queue inspect typo", 3, "no share group `typo`");
    assert_eq!(queues.run("topic list"), topics);
    assert_eq!(queues.acknowledge("q", &locked, "accept").0, 200);
    assert_eq!(queues.take("q", 1)[0]["delivery_count"], 1);
    assert_eq!(queues.lag("q"), 1);
}

#[test]
fn long_polls_starve_neither_other_requests_nor_other_queues() {
    const LONG_POLLS_MAX: usize = 128;
    let mut queues = Queues::start();
    queues.run("queue create idle");
    queues.run("queue create busy");
    queues.run("queue send busy a");
    let (refusals, refused) = mpsc::channel();
    std::thread::scope(|scope| {
        let url = format!(
            "http://127.0.0.1:{}/v3/clusters/{}/share-groups/idle/receive",
            queues.cluster.nodes[0].http,
            queues.api.cluster_id()
        );
        for _ in 0..=LONG_POLLS_MAX {
            let (url, refusals) = (url.clone(), refusals.clone());
            scope.spawn(move || {
                let result = crate::harness::agent().post(url).send_json(json!({ "wait_ms": 20_000 }));
                let _ = refusals.send(matches!(result, Err(ureq::Error::StatusCode(429))));
            });
        }
        assert!(refused.iter().take(LONG_POLLS_MAX + 1).any(|is_refused| is_refused));
        assert_eq!(queues.finish("busy", 1, "accept"), ["a"]);
        assert!(queues.cluster.terminate(0).success(), "long polls do not prevent a shutdown");
    });
}

#[test]
fn group_commands_and_routes_know_share_groups() {
    let queues = Queues::start();
    queues.run("queue create q --topic t --max-deliveries 3");
    queues.run("queue send q a b c");
    let records = queues.take("q", 3);
    assert_eq!(queues.acknowledge("q", &records[1..], "accept").0, 200);
    assert_eq!(queues.json("queue configure q --backoff 2s")["status"], "configured");
    let config = "/groups/q/configs/share.delivery.count.limit";
    assert_eq!(queues.api.get(config)["value"], "3");
    assert_eq!(queues.api.request("PUT", config, r#"{"value":"4"}"#).0, 204);
    assert_eq!(queues.api.get(config)["value"], "4");
    for (name, group_types, is_internal) in [
        ("errors.deadletterqueue.topic.name", json!(["SHARE"]), false),
        ("rookery.share.created.topic.ids", json!(["SHARE"]), true),
        ("consumer.session.timeout.ms", json!(["CLASSIC", "CONSUMER"]), false),
        ("streams.session.timeout.ms", json!(["STREAMS"]), false),
    ] {
        let shown = queues.api.get(&format!("/groups/q/configs/{name}"));
        assert_eq!(shown["group_types"], group_types, "{name}");
        assert_eq!(shown["is_internal"], is_internal, "{name}");
    }

    assert_eq!(queues.json("group list")[0]["type"], "SHARE");
    let lag = &queues.json("group describe q")["lags"][0];
    assert_eq!([&lag["current_offset"], &lag["log_end_offset"], &lag["lag"]], [0, 3, 1]);
    let member = ShareConsumer::join(&queues.cluster, "q", "member", "t");
    assert_eq!(queues.json("queue list")[0]["consumer_count"], 1);
    queues.fails("group reset q t --to 2 --yes", 1, "1 active member");
    assert_eq!(queues.api.request("DELETE", "/share-groups/q", "").0, 409);
    member.heartbeat(&queues.cluster, -1);

    for (position, offset) in [("0", 0), ("+2", 2), ("-1", 1), ("+1", 2)] {
        assert_eq!(queues.json(&format!("group reset q t --to {position} --yes"))["partitions"][0]["offset"], offset);
    }
    queues.fails("group reset new t --to +1 --yes", 1, "no offset to shift");
    assert_eq!(queues.finish("q", 1, "accept"), ["c"]);
    assert_eq!(queues.acknowledge("q", &records[..1], "accept").0, 409);
    queues.run("group delete q");
    queues.run("queue create q --topic t --config share.auto.offset.reset=by_duration:PT1H");
    assert_eq!(queues.finish("q", 3, "accept"), ["a", "b", "c"]);
    assert_eq!(queues.api.request("DELETE", "/share-groups/q", "").0, 204);
    assert_eq!(queues.json("queue list"), json!([]));
}

#[test]
fn no_new_queue_delivers_the_job_of_an_aborted_transaction() {
    let queues = Queues::start();
    queues.run("queue create by-command");
    assert_eq!(queues.api.request("PUT", "/share-groups/by-route", "{}").0, 201);
    queues.run("topic create by-receive");
    queues.cluster.rookery(&["apply", "-"], "queues: [{name: by-file}]");
    let mut producer = crate::raw_clients::Producer::init(&queues.cluster, "billing");
    for queue in ["by-command", "by-route", "by-receive", "by-file"] {
        producer.produce(queue, "aborted").abort();
        producer.produce(queue, "committed").commit();
        assert_eq!(queues.finish(queue, 1, "accept"), ["committed"], "{queue}");
    }
}

#[test]
fn a_queue_that_a_receive_creates_honours_delays_and_dead_letters_malformed_ones() {
    let queues = Queues::start();
    queues.run("topic create t --partitions 1");
    queues.run("queue send t later --header rookery.deliver.at=2999-01-01T00:00:00Z");
    queues.run("queue send t malformed --header rookery.deliver.at=tomorrow");
    queues.run("queue send t now");
    assert_eq!(queues.finish("t", 1, "accept"), ["now"]);
    assert!(queues.wait_for("queue inspect t", "the header rookery.deliver.at").contains("malformed"));
    queues.cluster.until("only the delayed job is left", || (queues.lag("t") == 1).then_some(()));
    queues.cluster.until("all coordinators respond", || {
        (queues.post("t/delete", json!({ "dry_run": true })).0 == 200).then_some(())
    });
    assert_eq!(queues.json("queue delete t")["deleted_topics"], json!(["dlq.t"]));

    let (status, problem) = queues.post("t/receive", json!({}));
    assert!(status == 404 && !queues.run("topic list").contains("dlq.t"), "a deleted queue returns: {problem}");

    queues.run("config set broker all topic.rules.name.pattern=t");
    let (status, problem) = queues.post("other/receive", json!({ "topics": ["t"] }));
    let detail = problem["detail"].as_str().unwrap();
    assert!(status == 404 && detail.contains("rookery queue create") && detail.contains("name.pattern"), "{problem}");
    assert_eq!(queues.json("queue list"), json!([]));
    queues.run("queue create t --no-dead-letter-topic");
    assert_eq!(queues.finish("t", 1, "accept"), ["now"]);
    assert_eq!(queues.api.get("/groups/t/configs/rookery.share.deleted.at")["value"], "0");

    // As during a deletion, when only the partition's leader can refuse a receive.
    queues.run("config set group t rookery.share.deleted.at=1 --yes");
    queues.run("group delete t");
    assert_eq!(queues.post("t/receive", json!({})).0, 404);
    assert_eq!(queues.json("queue list"), json!([]));
}

#[test]
fn a_stall_is_explained_with_its_record_key_and_consumer() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let yesterday = cluster.with_clock(0, -1, Command::new(&cluster.binary));
    cluster.launch_by(0, &[], yesterday);
    cluster.wait_ready(0);
    let mut queues = Queues { api: Api::of(&cluster, 0), cluster };
    queues.run("queue create q --ordering key --config rookery.share.max.waiting.records=100");
    queues
        .cluster
        .rookery(&["queue", "send", "q", "--key", "hot\x1b", "--timestamp", "1700000000000"], &"v\n".repeat(150));
    assert!(!queues.run("why queue q").contains("lagging"), "the timestamps do not count");
    assert!(queues.cluster.terminate(0).success());
    queues.cluster.launch_all();
    queues.wait_for("why queue q", "lagging: q-0: the next record is");
    let mut member = ShareConsumer::join(&queues.cluster, "q", "m1", "q");
    member.take(1);
    member.poll();
    let why = queues.wait_for("why queue q", "stalled: q-0: too many records are waiting");
    assert!(why.contains(r"offset 0 with key `hot\u001b`, has been locked by member m1 of client test"), "{why}");
    queues.wait_for("health --cluster", "`rookery why queue q`");

    let records = "/share-groups/q/topics/q/partitions/0/records?page_size=40";
    assert_eq!(queues.api.all(records, "offset"), Vec::from_iter(0..150));
    let counts = &queues.api.get("/share-groups/q/partitions")["data"][0]["counts"];
    for state in ["locked", "blocked", "unread"] {
        let count = usize::try_from(counts[state].as_u64().unwrap()).unwrap();
        assert!(count > 0, "{counts}");
        assert_eq!(queues.api.all(&format!("{records}&state={state}"), "state"), vec![state; count]);
    }
}

#[test]
fn a_missing_dead_letter_topic_is_reported_and_loses_nothing() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.run("topic delete dlq.q");
    queues.run("queue send q a");
    queues.finish("q", 1, "reject");
    assert!(queues.wait_for("why queue q", "stalled").contains("dlq.q"));
    queues.wait_for("health --output json", "queue q is stalled in q-0");
    assert_eq!(queues.json("queue inspect q")["records"][0]["state"], "dead_lettering");
    queues.run("queue configure q");
    queues.wait_for("why queue q", "failed records: 1 dead letter to redrive in dlq.q; no record is waiting");
    assert_eq!(queues.cluster.consume("dlq.q"), ["a"]);
}

#[test]
fn dead_letters_are_reported_until_they_are_redriven_or_skipped() {
    let queues = Queues::with_roles(&[Role::Both, Role::Broker]);
    let await_count = |count: u8| {
        let line = format!("rookery_queue_dead_letters{{group=\"q\"}} {count}\n");
        queues.cluster.until(&line, || (0..2).find(|node| queues.cluster.metrics(*node).contains(&line)));
        assert_eq!(queues.json("queue list")[0]["dead_letter_count"], count);
    };
    queues.run("queue create q");
    queues.run("queue send q a b c");
    queues.finish("q", 3, "reject");
    let why = queues.wait_for("why queue q", "failed records: 3 dead letters");
    assert!(why.contains("`rookery queue redrive q`"), "{why}");
    assert_eq!(queues.json("queue redrive q --dry-run -n 2")["dead_letters"].as_array().unwrap().len(), 2);
    await_count(3);
    assert!(queues.run("queue list").trim_end().ends_with(" 3"));
    queues.run("queue redrive q -n 1");
    queues.wait_for("why queue q", "2 dead letters");
    queues.finish("q", 1, "accept");
    queues.run("queue redrive q --skip --yes");
    await_count(0);
    queues.wait_for("why queue q", "healthy");
}
