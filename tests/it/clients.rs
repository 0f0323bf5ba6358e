//! Tests `rookery clients`, the findings (problems that `rookery health` reports) about clients,
//! and the use of a topic in `topic describe`.

use crate::harness::{Cluster, Socket, WAIT_TIMEOUT, call_on};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    ApiVersionsRequest, ProduceRequest, Request, SaslAuthenticateRequest, SaslHandshakeRequest, request_frame,
};
use serde_json::{Value, json};
use std::io::Write;
use std::net::TcpStream;

fn text(cluster: &Cluster, command: &str) -> String {
    String::from_utf8(cluster.rookery(&Vec::from_iter(command.split(' ')), "").stdout).unwrap()
}

pub fn json_of(cluster: &Cluster, command: &str) -> Value {
    serde_json::from_str(&text(cluster, &format!("{command} --output json"))).unwrap()
}

pub fn client<'a>(page: &'a Value, client_id: &str) -> Option<&'a Value> {
    page["clients"].as_array()?.iter().find(|client| client["client_id"] == client_id)
}

pub fn frame(client_id: &str, version: i16, request: &impl Request) -> Vec<u8> {
    request_frame(request, version, 1, Some(client_id)).unwrap().into_bytes().to_vec()
}

/// Sends a request under `client_id`, and discards the response.
pub fn send(stream: &mut impl Socket, client_id: &str, version: i16, request: &impl Request) {
    stream.tcp().set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(&frame(client_id, version, request)).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize]).unwrap();
}

/// Opens a connection whose ApiVersions request names the software `lib/1.2`.
pub fn connect(cluster: &Cluster, node: usize, client_id: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[node].kafka)).unwrap();
    let versions = ApiVersionsRequest {
        client_software_name: "lib".into(),
        client_software_version: "1.2".into(),
        ..Default::default()
    };
    send(&mut stream, client_id, 3, &versions);
    stream
}

pub fn produce(topic: &str, records: usize, acks: i16) -> ProduceRequest {
    let mut batch = RecordBatchBuilder::new();
    for _ in 0..records {
        batch.push(rookery_client::now_ms(), None, Some(b"value"), &[]);
    }
    let partition_data =
        vec![PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into_bytes().into()) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks, timeout_ms: 30_000, topic_data, ..Default::default() }
}

pub fn write(cluster: &Cluster, stream: &mut impl Socket, topic: &str, records: usize) {
    cluster.until("the batch is written", || {
        let response = call_on(stream, 9, &produce(topic, records, -1));
        (response.responses[0].partition_responses[0].error_code == 0).then_some(())
    });
}

fn is_closed(stream: &mut impl Socket) -> bool {
    use std::io::ErrorKind::{TimedOut, WouldBlock};
    stream.read(&mut [0]).map_or_else(|error| !matches!(error.kind(), TimedOut | WouldBlock), |bytes| bytes == 0)
}

#[test]
fn one_table_has_the_clients_of_all_brokers_and_closes_them() {
    let mut cluster = Cluster::start_with_slow_failover(3);
    text(&cluster, "topic create orders --partitions 1");
    let mut flood = [0, 1, 2].map(|node| connect(&cluster, node, "flood"));
    let mut bystander = connect(&cluster, 0, "evil\x1b[2J\nid");
    let leader = cluster.leader("orders", "0");
    let row = cluster.until("the producer is the busiest client of its topic", || {
        write(&cluster, &mut flood[leader], "orders", 50);
        call_on(&mut flood[leader], 9, &produce("missing", 1, 1));
        let page = json_of(&cluster, "clients --topic orders --sort in");
        Some(page["clients"][0].clone()).filter(|row| row["bytes_in"].as_f64() > Some(0.0))
    });
    let names = ["user", "client_id", "address", "software", "last_error"].map(|field| row[field].as_str().unwrap());
    assert_eq!(names, ["ANONYMOUS", "flood", "127.0.0.1", "lib/1.2", "UNKNOWN_TOPIC_OR_PARTITION"]);
    assert_eq!((&row["records_per_batch"], &row["topics"][0]["writes"]), (&json!(50.0), &json!(true)));
    cluster.until("all brokers report it", || {
        let page = json_of(&cluster, "clients --search FLOOD");
        let row = &page["clients"][0];
        (page["total"] == 1 && row["connections"] == 3 && row["topics"][0]["name"] == "orders").then_some(())
    });
    let table = text(&cluster, "clients --address 127.0.0.1");
    assert!(table.contains(r"evil\u001b[2J\nid") && !table.contains('\x1b'), "{table}");
    assert_eq!(json_of(&cluster, "clients --user nobody")["total"], 0);

    assert_eq!(cluster.rookery_fallible(&["clients", "close"], "").status.code(), Some(2));
    assert_eq!(json_of(&cluster, "clients close --user ANONYMOUS --client-id flood")["closed"], 3);
    assert!(flood.iter_mut().all(is_closed));
    send(&mut bystander, "", 0, &ApiVersionsRequest::default());

    cluster.kill(2);
    assert_eq!(json_of(&cluster, "clients")["unreached"], json!([3]));
    assert_eq!(cluster.rookery_fallible(&["clients", "close", "--user", "x"], "").status.code(), Some(4));
}

#[test]
fn a_topic_shows_its_offsets_its_size_and_who_used_it_when() {
    let cluster = Cluster::start(1);
    text(&cluster, "topic create t --partitions 1");
    let describe = || {
        cluster
            .until("all is known", || Some(json_of(&cluster, "topic describe t")).filter(|t| t["unknown"] == json!([])))
    };
    let unused = describe();
    assert!(unused["last_used"]["written_ms"].is_null() && unused["clients"] == json!([]), "{unused}");
    write(&cluster, &mut connect(&cluster, 0, "writer"), "t", 7);
    assert!(describe()["last_used"]["read_ms"].is_null());
    cluster.consume("t");
    let used = describe();
    assert_eq!((&used["records"], &used["partitions"][0]["end_offset"]), (&json!(7), &json!(7)));
    let last = |field: &str| used["last_used"][field].as_i64().unwrap();
    assert!(last("known_since_ms") <= last("written_ms") && last("written_ms") <= last("read_ms"), "{used}");
    assert_eq!(client(&used, "writer").unwrap()["topics"][0]["reads"], false);
    assert_eq!(client(&used, "rookery-cli").unwrap()["topics"][0]["reads"], true);

    assert!(text(&cluster, "topic list").lines().any(|line| line == "t"));
    let listed = json_of(&cluster, "topic list --long");
    let listed = listed.as_array().unwrap().iter().find(|topic| topic["name"] == "t").unwrap();
    assert!(listed["records"] == 7 && listed["size_bytes"].as_i64() > Some(0), "{listed}");

    text(&cluster, "quota set --client-id test producer_byte_rate=100");
    let mut throttled = connect(&cluster, 0, "test");
    cluster.until("the throttling shows", || {
        write(&cluster, &mut throttled, "t", 10);
        (client(&json_of(&cluster, "clients"), "test")?["last_minute"]["throttled_ms"].as_u64() > Some(0)).then_some(())
    });
}

/// Repeats `misbehave` until a finding has this code, and returns its cause.
fn finding(cluster: &Cluster, code: &str, mut misbehave: impl FnMut()) -> String {
    cluster.until(code, || {
        misbehave();
        let health = cluster.get(0, "/admin/v1/health")?;
        let found = health["findings"].as_array()?.iter().find(|finding| finding["code"] == code)?;
        Some(found["cause"].as_str()?.to_owned())
    })
}

#[test]
fn findings_name_clients_that_misbehave() {
    let cluster = Cluster::start(1);
    text(&cluster, "topic create t --partitions 1");
    let mut old = connect(&cluster, 0, "burrow");
    // ListOffsets in version 0.
    old.write_all(b"\0\0\0\x10\0\x02\0\0\0\0\0\x01\0\x06burrow").unwrap();
    assert!(is_closed(&mut old));
    let mut chatty = connect(&cluster, 0, "chatty");
    write(&cluster, &mut chatty, "t", 1);
    let requests = frame("chatty", 9, &produce("t", 1, 0)).repeat(200);
    let cause = finding(&cluster, "client_unbatched", || {
        chatty.write_all(&requests).unwrap();
        write(&cluster, &mut chatty, "t", 1);
    });
    assert!(cause.starts_with(r#"client "chatty" of user ANONYMOUS at 127.0.0.1 (lib/1.2) sent "#), "{cause}");
    for command in ["clients --topic t", "topic describe t"] {
        let advice = cluster.until(command, || {
            chatty.write_all(&requests).unwrap();
            write(&cluster, &mut chatty, "t", 1);
            Some(text(&cluster, command)).filter(|text| text.contains("to batch: "))
        });
        assert!(advice.contains("`rookery quota set --user ANONYMOUS --client-id chatty producer_byte_"), "{advice}");
    }
    let mut ids = (0..).map(|number| format!("producer-{number}"));
    let cause = finding(&cluster, "client_producer_churn", || {
        ids.by_ref().take(5).for_each(|id| write(&cluster, &mut connect(&cluster, 0, &id), "t", 1));
    });
    assert!(cause.starts_with(r#"client "producer-*" "#), "{cause}");
    let cause = finding(&cluster, "client_version_unsupported", || {});
    assert!(cause.contains("\"burrow\"") && cause.ends_with("ListOffsets version 0 is not supported"), "{cause}");
    assert!(text(&cluster, "health --cluster").contains(&cause));
    let table = text(&cluster, "clients --search producer-");
    assert!(table.contains("producer-*") && table.contains("reuse it") && table.lines().count() < 15, "{table}");
}

#[test]
fn a_team_sees_its_own_clients_and_those_of_its_topics() {
    let cluster = Cluster::start_secured(1);
    for (user, topics) in
        [("alice", &["shop"][..]), ("bob", &["shop", "hidden"]), ("carol", &["hidden"]), ("mallory", &[])]
    {
        cluster
            .agent()
            .put(cluster.url(0, &format!("/admin/v1/users/{user}")))
            .send_json(json!({"password": "p"}))
            .unwrap();
        for topic in topics {
            text(&cluster, &format!("topic create {topic} --partitions 1 --if-not-exists"));
            text(&cluster, &format!("acl allow {user} write --topic {topic}"));
        }
    }
    let [mut alice, mut bob, mut carol] = ["alice", "bob", "carol"].map(|user| cluster.login(0, user, "p"));
    write(&cluster, &mut bob, "shop", 1);
    write(&cluster, &mut bob, "hidden", 1);
    write(&cluster, &mut carol, "hidden", 1);
    let fail_login = |client_id: &str, message: &'static str| {
        let mut stream = cluster.connect_tls(cluster.nodes[0].kafka, None);
        send(&mut stream, client_id, 1, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
        send(&mut stream, client_id, 2, &SaslAuthenticateRequest { auth_bytes: message.into() });
    };
    // The password in the place of the name.
    fail_login("swapped", "\0hunter2\0mallory");
    let cause = finding(&cluster, "client_logins_fail", || {
        fail_login("stale", "\0mallory\0hunter2");
    });
    assert!(cause.starts_with(r#"client "stale" of claimed user "mallory" at 127.0.0.1"#), "{cause}");
    let all = text(&cluster, "clients");
    assert!(
        ["carol", "hidden", "mallory (no login)"].iter().all(|name| all.contains(name)) && !all.contains("hunter2")
    );
    let metrics = cluster.until("bytes are counted by user", || {
        Some(cluster.metrics(0)).filter(|page| page.contains(r#"rookery_user_received_bytes_total{user="carol"}"#))
    });
    assert!(!metrics.contains("mallory"));

    let config = cluster.client_config("alice", "p");
    let as_alice = |command: &str| cluster.rookery_as(&config, &Vec::from_iter(command.split(' ')), "");
    for (command, expected) in [("clients", &["alice", "bob", "shop"][..]), ("topic describe shop", &["bob"])] {
        let seen = cluster.until(command, || {
            let seen = String::from_utf8(as_alice(&format!("{command} --output json")).stdout).unwrap();
            expected.iter().all(|name| seen.contains(name)).then_some(seen)
        });
        assert!(!["carol", "hidden", "mallory", "admin"].iter().any(|name| seen.contains(name)), "{seen}");
    }
    let page: serde_json::Value = serde_json::from_slice(&as_alice("clients --user bob --output json").stdout).unwrap();
    let row = &page["clients"][0];
    assert!(row["bytes_in"] == row["topics"][0]["bytes_in"] && row["last_minute"]["throttled_ms"] == 0, "{row}");
    for withheld in ["batches", "records", "new_producers", "errors", "failed_logins"] {
        assert_eq!(row["last_minute"].get(withheld), Some(&Value::Null), "{row}");
    }
    assert_eq!(row.get("requests"), Some(&Value::Null), "{row}");
    cluster.until("a team sees how another user writes its topic", || {
        write(&cluster, &mut bob, "shop", 1);
        let page: Value = serde_json::from_slice(&as_alice("clients --user bob --output json").stdout).ok()?;
        let row = &page["clients"][0];
        (row["records_per_batch"] == 1.0 && row["topics"][0]["write_requests"].as_f64() > Some(0.0)).then_some(())
    });
    for (command, right) in
        [("quota list", "DescribeConfigs"), ("quota set --user bob request_percentage=1", "AlterConfigs")]
    {
        let denial = String::from_utf8(as_alice(command).stderr).unwrap();
        assert!(denial.contains(&format!("needs {right} on the cluster")), "{denial}");
    }
    assert!(!as_alice("clients --topic hidden").status.success());
    assert!(!as_alice("clients close --user bob").status.success());
    assert_eq!(json_of(&cluster, "clients close --user carol")["closed"], 1);
    assert!(is_closed(&mut carol));
    write(&cluster, &mut alice, "shop", 1);
    write(&cluster, &mut bob, "shop", 1);
    cluster.until("the change is audited", || {
        text(&cluster, "audit list --kind change").contains("closed=1").then_some(())
    });
}

#[test]
fn distinct_client_ids_grow_neither_the_table_nor_the_metrics() {
    let cluster = Cluster::start(1);
    for number in 0..2000_u32 {
        // Without digits, so that the ids have no common pattern. A unit test has 100,000.
        let word: String = number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'q')).collect();
        connect(&cluster, 0, &format!("zz{word}-{}", "x".repeat(5000)));
    }
    let page = cluster.until("the connections have closed", || {
        Some(json_of(&cluster, "clients --limit 10000")).filter(|page| page["total"].as_u64() < Some(1010))
    });
    assert!(client(&page, "*").is_some());
    assert!(page["clients"].as_array().unwrap().iter().all(|row| row["client_id"].as_str().unwrap().len() <= 200));
    assert!(!cluster.metrics(0).contains("xxxx"));
}
