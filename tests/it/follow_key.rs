//! Tests `rookery topic search --key` across topics: a key's records, the groups that have passed
//! (consumed) them, copies and tombstones.

use crate::harness::Cluster;
use crate::http_security::{Client, secured_node};
use crate::terminal::on_terminal;
use serde_json::{Value, json};

fn run(cluster: &Cluster, command: &str, input: &str) -> String {
    String::from_utf8(cluster.rookery(&command.split(' ').collect::<Vec<_>>(), input).stdout).unwrap()
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The key `k` is in every partition of `shop.a` and `shop.b`, with the values 1 to 5 at as many
/// seconds. The group `billing` has passed 1 and 4.
fn create_shop(cluster: &Cluster) {
    let record = |partition: i32, key: &str, second: i64| {
        format!("{}\n", json!({ "partition": partition, "key": key, "value": second, "timestamp": second * 1000 }))
    };
    for topic in ["shop.a", "shop.b", "shopping"] {
        run(cluster, &format!("topic create {topic} --partitions 2 --config retention.ms=-1"), "");
    }
    run(cluster, "produce shop.a --input json", &(record(0, "k", 1) + &record(1, "k", 4)));
    run(cluster, "group reset billing shop.a --to latest --yes", "");
    run(cluster, "produce shop.a --input json", &(record(0, "k2", 2) + &record(0, "k", 5)));
    run(cluster, "produce shop.b --input json", &(record(1, "k", 2) + &record(0, "k", 3)));
    run(cluster, "produce shopping --input json", &record(0, "k", 9));
}

fn values(page: &Value) -> String {
    page["records"].as_array().unwrap().iter().map(|record| record["value"]["data"].as_str().unwrap()).collect()
}

#[test]
fn a_key_is_found_in_all_partitions_in_time_order_with_its_groups() {
    let cluster = Cluster::start(1);
    create_shop(&cluster);
    assert_eq!(
        run(&cluster, "topic search shop.* --key k --since @3000", ""),
        "1970-01-01T00:00:03.000Z\tshop.b-0@0\tk\t3\t-\n\
         1970-01-01T00:00:04.000Z\tshop.a-1@0\tk\t4\tpassed: billing\n\
         1970-01-01T00:00:05.000Z\tshop.a-0@2\tk\t5\tnot passed: billing\n"
    );
    assert_eq!(run(&cluster, "topic search shop.* --key k --since 1h", ""), "");
    assert_eq!(run(&cluster, "topic search shop.b,shopping --key 6b --key-encoding hex", "").lines().count(), 3);
    assert_eq!(run(&cluster, "topic search shop.b --since earliest", ""), "1\t0\t2000\tk\t2\n0\t0\t3000\tk\t3\n");
    for (arguments, reason) in [
        ("none.* --key k", "no topic that you may read matches"),
        ("shop.(a|b)* --key k", "not a topic name"),
        ("shop.a --since 5", "expected an age"),
    ] {
        let refused = cluster.rookery_fallible(&format!("topic search {arguments}").split(' ').collect::<Vec<_>>(), "");
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains(reason), "{refused:?}");
    }

    let client = Client::plain(&cluster, 0);
    let mut request = json!({ "topics": ["shop.*"], "key": "k", "order": "OLDEST", "limit": 1 });
    let mut found = String::new();
    cluster.until("the last page", || {
        let mut page = client.ok("POST", "~/records:search", &request);
        found += &values(&page);
        request["cursor"] = page["cursor"].take();
        request["cursor"].is_null().then_some(())
    });
    assert_eq!(found, "12345");
}

#[test]
fn a_user_sees_only_readable_topics_and_describable_groups() {
    let cluster = secured_node(&[]);
    create_shop(&cluster);
    run(&cluster, "group reset hidden shop.a --to earliest --yes", "");
    let admin = Client::admin(&cluster, 0);
    let alice = admin.create_alice();
    admin.grant(&["READ:TOPIC:shop.a", "DESCRIBE:TOPIC:shop.b", "DESCRIBE:GROUP:billing"]);
    let mut request =
        json!({ "topics": ["shop.*"], "key": "k", "order": "OLDEST", "groups": true, "max_time_ms": 20_000 });
    let page = alice.ok("POST", "~/records:search", &request);
    assert_eq!(values(&page), "145");
    assert_eq!(page["records"][0]["groups"], json!([{ "name": "billing", "has_passed": true }]));
    assert!(!page.to_string().contains("shop.b"), "{page}");
    assert_eq!(alice.send("POST", "~/records:search", json!({ "topics": ["shop.b"] })).status, 403);

    request["limit"] = 1.into();
    request["cursor"] = admin.ok("POST", "~/records:search", &request)["cursor"].take();
    assert_eq!(alice.send("POST", "~/records:search", &request).status, 409, "the cursor has a topic of the admin");
}

#[test]
fn a_queue_has_passed_only_the_records_that_it_has_finished() {
    let cluster = Cluster::start(1);
    run(&cluster, "queue create q --partitions 1", "");
    run(&cluster, "queue send q 0 1 2 --key k", "");
    let mut received = Vec::new();
    cluster.until("three records", || {
        let command = format!("queue receive q -n {} --lock 1h --output jsonl", 3 - received.len());
        received.extend(json_lines(&run(&cluster, &command, "")));
        (received.len() == 3).then_some(())
    });
    for record in [&received[0], &received[2]] {
        cluster.rookery(&["queue", "ack", "q", record["receipt"].as_str().unwrap()], "");
    }
    run(&cluster, "queue send q 3 --key k", "");
    let found = json_lines(&run(&cluster, "topic search q --key k --output jsonl", ""));
    let passed: Value = found.iter().map(|record| record["groups"][0]["has_passed"].clone()).collect();
    assert_eq!(passed, json!([true, false, null, false]));
}

#[test]
fn three_commands_print_one_format_and_each_output_feeds_produce() {
    let cluster = Cluster::start(1);
    run(&cluster, "queue create q --partitions 1", "");
    run(&cluster, "topic create copy --partitions 1", "");
    let headers = json!([{ "name": "a", "value": "text" }, { "name": "a", "value_base64": "/g==" }]);
    let record = json!({ "key_base64": "/wA=", "value": r#"{"type":"BINARY","data":"AA=="}"#, "headers": headers });
    for (index, format) in ["jsonl", "json"].into_iter().enumerate() {
        run(&cluster, "produce q --input json", &record.to_string());
        let expected = json_lines(&run(&cluster, "consume q --last 1 -e --output json", "")).remove(0);
        let commands = ["consume q --last 1 -e", "topic search q BINARY -n 1", "queue receive q --wait 1m --accept"];
        for (number, command) in commands.into_iter().enumerate() {
            let printed = run(&cluster, &format!("{command} --output {format}"), "");
            if format == "jsonl" {
                let line = json_lines(&printed).remove(0);
                assert!(expected.as_object().unwrap().iter().all(|(name, field)| line[name] == *field), "{line}");
            }
            run(&cluster, "produce copy --input json", &printed);
            let mut copy = json_lines(&run(&cluster, "consume copy --last 1 -e --output json", "")).remove(0);
            assert_eq!(copy["offset"], index * commands.len() + number);
            copy["topic"] = "q".into();
            copy["offset"] = expected["offset"].clone();
            assert_eq!(copy, expected, "{command} {format}");
        }
    }
}

#[test]
fn a_tombstone_follows_the_chosen_partitioner() {
    let cluster = Cluster::start(1);
    run(&cluster, "topic create t --partitions 3", "");
    let warned = cluster.rookery(&["produce", "t", "--key", "customer-7", "--tombstone"], "\n").stderr;
    assert!(String::from_utf8_lossy(&warned).contains("librdkafka writes its key to partition 2"));
    run(&cluster, "produce t --key customer-7 --tombstone --partitioner librdkafka", "\n");
    run(
        &cluster,
        "produce t --input json --partitioner librdkafka",
        r#"{"partition":0,"key":"customer-7","value":null}"#,
    );
    let mut partitions: Vec<_> = run(&cluster, "consume t -o start -e -f %p", "").chars().collect();
    partitions.sort_unstable();
    assert_eq!(partitions, ['1', '2', '2']);
}

#[test]
fn growing_a_compacted_topic_prompts_on_a_terminal() {
    let cluster = Cluster::start(1);
    run(&cluster, "topic create table --partitions 1 --config cleanup.policy=compact", "");
    run(&cluster, "topic create log --partitions 1", "");
    let grow =
        |topic, reply| on_terminal(&format!("topic grow {topic} --partitions 2 -b {}", cluster.bootstrap()), reply);
    let (code, shown) = grow("table", Some("n\n"));
    assert!(code == 1 && shown.contains("keys will move"), "{shown}");
    assert_eq!([grow("table", Some("y\n")).0, grow("log", None).0], [0, 0]);
}

#[test]
fn events_name_the_owner_in_place_of_its_hashes() {
    let cluster = Cluster::start(1);
    run(&cluster, "apply -", "owner: shop\ntopics: [{name: orders}]");
    let events = run(&cluster, "events", "");
    assert!(events.contains("owner shop") && !events.contains("rookery.apply.created"), "{events}");
}
