//! A queue from its creation to its deletion, and what operators see of it without consumers.

use super::*;

impl Queues {
    fn has_topic(&self, name: &str) -> bool {
        self.api.request("GET", &format!("/topics/{name}"), "").0 == 200
    }

    fn metric(&self, series: &str) -> Option<f64> {
        let url = format!("http://127.0.0.1:{}/metrics", self.cluster.nodes[0].http);
        let text = crate::harness::agent().get(url).call().unwrap().body_mut().read_to_string().unwrap();
        text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    fn gauge(&self, name: &str, queue: &str) -> Option<f64> {
        self.metric(&format!("rookery_queue_{name}{{group=\"{queue}\"}}"))
    }
}

#[test]
fn one_request_creates_a_queue_and_a_repeat_completes_it() {
    let queues = Queues::with_roles(&[Role::Controller, Role::Broker]);
    let send = |method, body: Value| queues.api.request(method, "/share-groups/q", &body.to_string()).0;
    let lock = |ms: u32| json!({ "configs": { "share.record.lock.duration.ms": ms.to_string() } });
    assert_eq!(send("PATCH", json!({})), 404);
    assert_eq!(send("PUT", lock(43_200_001)), 400);
    assert_eq!(send("PUT", json!({ "partitions_count": 0 })), 400);
    assert!(!queues.has_topic("q"));
    assert_eq!(send("PUT", json!({})), 201);
    assert_eq!(send("PATCH", lock(43_200_000)), 200);
    queues.run("queue send q a");
    let record = queues.json("queue receive q --wait 1m")[0].take();
    assert_eq!(record["lock_ms"], 43_200_000);

    queues.run("topic delete dlq.q");
    queues.cluster.until("the topic is deleted", || (!queues.has_topic("dlq.q")).then_some(()));
    assert_eq!(send("PUT", json!({})), 200);
    assert_eq!(queues.acknowledge("q", &[record], "reject").0, 200);
    queues.wait_until_drained("q");
    assert_eq!(queues.cluster.consume("dlq.q"), ["a"]);
}

#[test]
fn a_purge_needs_no_stop_of_consumers_and_spares_other_queues() {
    let queues = Queues::start();
    queues.run("queue create q");
    queues.run("queue create other --topic q");
    queues.run("queue send q a b c d");
    queues.run("queue send q later --delay 1h");
    queues.finish("q", 1, "accept");
    let locked = queues.take("q", 1);
    let _member = ShareConsumer::join(&queues.cluster, "q", "member", "q");
    assert_eq!(queues.json("queue purge q --yes")["purged"], 4);
    assert_eq!(queues.json("queue purge q --yes")["purged"], 0);
    assert_eq!(queues.acknowledge("q", &locked, "release").0, 409);
    queues.run("queue send q e");
    assert_eq!(queues.finish("q", 1, "accept"), ["e"]);
    assert_eq!([queues.lag("q"), queues.lag("other")], [0, 6]);
    queues.fails("queue delete q", 1, "stop its consumers");
}

#[test]
fn a_deletion_removes_only_the_topics_that_are_the_queues_alone() {
    let queues = Queues::start();
    queues.run("queue create q --max-deliveries 3");
    queues.run("group reset reader q --to 0");
    queues.run("queue create other --topic t --dead-letter-topic dlq.q");
    let kept = json!([
        { "topic_name": "q", "reason": "group reader uses it" },
        { "topic_name": "dlq.q", "reason": "group other uses it" },
    ]);
    queues.cluster.until("all coordinators respond", || {
        (queues.post("q/delete", json!({ "dry_run": true })).0 == 200).then_some(())
    });
    assert_eq!(queues.json("queue delete q"), json!({ "deleted_topics": [], "kept_topics": kept }));
    assert_eq!(queues.api.get("/groups/q/configs/share.delivery.count.limit")["value"], "5");
    queues.run("queue delete other");
    queues.run("group delete reader");
    queues.run("queue create q");
    let deleted = queues.json("queue delete q");
    assert!(deleted["kept_topics"][0]["reason"].as_str().unwrap().contains("did not create it"), "{deleted}");
    assert_eq!(["q", "dlq.q", "t"].map(|topic| queues.has_topic(topic)), [true; 3]);

    // A recreated topic of the same name does not belong to the queue either.
    queues.run("queue create replaced");
    queues.run("topic delete replaced");
    queues.run("topic create replaced");
    queues.run("queue configure replaced");
    assert_eq!(queues.json("queue delete replaced")["deleted_topics"], json!(["dlq.replaced"]));
    queues.run("queue create spared");
    queues.run("config set group ancient rookery.share.deleted.at=1 --yes");
    assert_eq!(queues.json("queue delete spared --keep-topics")["deleted_topics"], json!([]));
    let is_marked =
        |queue| queues.api.get(&format!("/groups/{queue}/configs/rookery.share.deleted.at"))["value"] != "0";
    assert_eq!(["ancient", "replaced", "spared"].map(is_marked), [false, true, true], "only old marks expire");
    assert_eq!(["replaced", "spared", "dlq.spared"].map(|topic| queues.has_topic(topic)), [true; 3]);

    queues.run("topic delete q");
    queues.run("topic delete dlq.q");
    queues.run("queue create q");
    queues.run("group reset __redrive.q dlq.q --to earliest");
    assert_eq!(queues.json("queue delete q")["deleted_topics"], json!(["q", "dlq.q"]));
    assert_eq!(["q", "dlq.q"].map(|topic| queues.has_topic(topic)), [false; 2]);
    queues.fails("group delete __redrive.q", 3, "GROUP_ID_NOT_FOUND");

    // As after a deletion that was interrupted.
    queues.run("queue create q");
    queues.run("topic delete q");
    assert_eq!(queues.json("queue delete q")["deleted_topics"], json!(["dlq.q"]));
    queues.fails("queue delete q", 3, "no queue `q`");
}

#[test]
fn inherited_retention_waits_for_unfinished_jobs_also_after_a_restart() {
    const SETTINGS: [&str; 2] = ["--set=log.retention.ms=1000", "--set=log.retention.check.interval.ms=100"];
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &SETTINGS);
    cluster.wait_ready(0);
    let mut queues = Queues { api: Api::of(&cluster, 0), cluster };
    let await_start = |queues: &Queues, topic: &str, offset: i64| {
        let start = || queues.api.request("GET", &format!("/topics/{topic}/partitions/0/offset"), "").1.remove(0);
        queues
            .cluster
            .until(&format!("{topic} starts at {offset}"), || (start()["earliest_offset"] == offset).then_some(()));
    };
    queues.run("queue create q --topic jobs --partitions 1");
    queues.run("queue create limited --partitions 1");
    queues.run("config set topic limited retention.ms=1000 --yes");
    // Retention deletes whole batches.
    for value in ["a", "b", "c", "d"] {
        queues.run(&format!("queue send q {value}"));
    }
    queues.run("queue send limited a b c d");
    await_start(&queues, "limited", 4);
    assert_eq!(queues.finish("q", 1, "accept"), ["a"]);
    await_start(&queues, "jobs", 1);

    queues.cluster.kill(0);
    queues.cluster.launch_with(0, &SETTINGS);
    queues.cluster.wait_ready(0);
    queues.run("queue send limited e");
    await_start(&queues, "limited", 5);
    assert_eq!(queues.finish("q", 2, "accept"), ["b", "c"]);
    await_start(&queues, "jobs", 3);
    queues.run("group delete q");
    await_start(&queues, "jobs", 4);
}

#[test]
fn a_queue_without_consumers_has_metrics_and_retention_warnings() {
    let queues = Queues::start();
    queues.run("topic create old --config retention.ms=36000000");
    queues.run("topic create large --config retention.bytes=1000000");
    let nine_hours_ago = rookery_base::clock::unix_ms() - 9 * 3_600_000;
    let records = format!("{}\n", "x".repeat(10_000)).repeat(90);
    for queue in ["old", "large", "ahead --topic large"] {
        queues.run(&format!("queue create {queue}"));
    }
    queues.run(&format!("queue send old a b c --timestamp {nine_hours_ago}"));
    queues.cluster.rookery(&["queue", "send", "large"], &records);
    queues.run("queue send large last");
    queues.run("group reset ahead large --to 90 --yes");
    queues.cluster.until("the queues are measured", || {
        (["old", "large", "ahead"].map(|queue| queues.gauge("depth", queue)) == [3.0, 91.0, 1.0].map(Some))
            .then_some(())
    });
    // The age counts from the append, and the retention from the timestamp.
    assert!(crate::group_lag::RECENT.contains(&queues.gauge("oldest_record_age_seconds", "old").unwrap()));
    assert!(queues.gauge("retention_used_ratio", "ahead").unwrap() < 0.1);
    let health = queues.wait_for("health --cluster --output json", "% of retention.bytes");
    assert!(health.contains("queue large: ") && health.contains("also at risk: old"), "{health}");

    let deletion = json!({ "partitions": [{ "partition_id": 0, "before_offset": 2 }] });
    assert_eq!(queues.api.request("POST", "/topics/old/records:delete", &deletion.to_string()).0, 200);
    queues.run("queue delete ahead");
    let loss = "deleted at least 2 of its unfinished records";
    queues.wait_for("health --cluster --output json", loss);
    assert_eq!(queues.gauge("depth", "old"), Some(1.0));
    assert_eq!(queues.metric("rookery_share_partitions"), Some(0.0));

    // The leader takes over the report when a consumer returns.
    assert_eq!(queues.finish("old", 1, "accept"), ["c"]);
    queues.cluster.until("it is measured again", || (queues.gauge("depth", "old") == Some(0.0)).then_some(()));
    queues.wait_for("why queue old --output json", loss);
    queues.wait_for("why queue large --output json", "% of retention.bytes");
    assert_eq!(queues.gauge("depth", "ahead"), None);
}

#[test]
fn a_lock_survives_the_removal_of_a_follower() {
    let queues = Queues::with_roles(&[Role::Both, Role::Broker]);
    queues.run("queue create q --replication-factor 2");
    queues.run("queue send q a");
    let locked = queues.json("queue receive q --lock 1h --wait 1m")[0].take();
    let partition = || queues.json("topic describe q")["partitions"][0].take();
    let before = partition();
    queues.run(&format!("reassign move q:0 --to {} --yes", before["leader"]));
    queues.cluster.until("the epoch rises", || (partition()["leader_epoch"] != before["leader_epoch"]).then_some(()));
    assert_eq!(queues.json("queue receive q --wait 1s"), json!([]));
    assert_eq!(queues.acknowledge("q", &[locked], "accept").0, 200);
}

#[test]
fn a_new_dead_letter_topic_has_the_replicas_of_its_source_as_far_as_brokers_take_them() {
    let mut cluster = Cluster::planned(&[Role::Both, Role::Broker, Role::Broker]);
    (0..3).for_each(|node| cluster.launch_with(node, &["--set=default.replication.factor=1"]));
    (0..3).for_each(|node| cluster.wait_ready(node));
    let queues = Queues { api: Api::of(&cluster, 0), cluster };
    queues.run("queue create q --replication-factor 3");
    queues.run("config set broker all errors.deadletterqueue.auto.create.topics.enable=true");
    for replicas in [3, 2, 1] {
        if replicas < 3 {
            queues.run(&format!("config set broker {} cordoned.log.dirs=* --yes", replicas + 1));
        }
        queues.run(&format!("queue create by-command-{replicas} --topic q"));
        let route = format!("/share-groups/by-route-{replicas}");
        assert_eq!(queues.api.request("PUT", &route, r#"{"topic_name":"q"}"#).0, 201);
        queues.run(&format!("config set group q errors.deadletterqueue.topic.name=dlq.by-broker-{replicas} --yes"));
        queues.run("queue send q a --header rookery.deliver.at=malformed");
        for topic in ["command", "route", "broker"].map(|creator| format!("dlq.by-{creator}-{replicas}")) {
            queues.cluster.until(&topic, || {
                queues.post("q/receive", json!({ "wait_ms": 0 }));
                queues.has_topic(&topic).then_some(())
            });
            assert_eq!(queues.api.get(&format!("/topics/{topic}"))["replication_factor"], replicas, "{topic}");
        }
    }
}
