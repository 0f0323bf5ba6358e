//! Requests that name many items, lists with many pages, and batches that exceed a node's memory.

use crate::harness::{Cluster, Role, agent, call};
use crate::http::Api;
use crate::mirroring::run;
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    CreateTopicsRequest, ListGroupsRequest, ListOffsetsRequest, OffsetCommitRequest, ProduceRequest, request_frame,
};
use serde_json::{Value, json};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::ops::Range;

const AUTHORIZER: [&str; 4] = ["--set", "authorizer.class.name=standard", "--set", "super.users=User:ANONYMOUS"];

fn node(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, settings);
    cluster.wait_ready(0);
    cluster
}

fn creation(names: impl IntoIterator<Item = String>, validate_only: bool) -> CreateTopicsRequest {
    let topic = |name: String| CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: names.into_iter().map(topic).collect(), timeout_ms: 600_000, validate_only }
}

/// Writes one batch to topic `t`. Each value is its number in 200 digits.
fn produce(cluster: &Cluster, index: i32, compression: Compression, numbers: Range<i64>, first_ms: i64) {
    let mut batch = RecordBatchBuilder::new().compression(compression);
    for number in numbers {
        batch.push(first_ms + number, None, Some(format!("{number:0200}").as_bytes()), &[]);
    }
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![PartitionProduceData { index, records }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    cluster.until("a leader", || {
        let code = call(cluster.nodes[0].kafka, 9, &request).responses[0].partition_responses[0].error_code;
        assert!(code == 0 || code == ErrorCode::NotLeaderOrFollower.code(), "{code}");
        (code == 0).then_some(())
    });
}

fn number(record: &Value) -> i64 {
    record["value"]["data"].as_str().unwrap().parse().unwrap()
}

fn search(api: &Api, mut request: Value) -> Vec<i64> {
    let mut found = Vec::new();
    // A backward search whose window stays small would read the batch again for every few records.
    request["max_time_ms"] = 20_000.into();
    request["max_bytes"] = (8 << 20).into();
    for _ in 0..30 {
        let (status, pages) = api.request("POST", "/topics/t/records:search", &request.to_string());
        assert_eq!((status, &pages[0]["errors"]), (200, &json!([])), "{request}");
        found.extend(pages[0]["records"].as_array().unwrap().iter().map(number));
        request["cursor"] = pages[0]["cursor"].clone();
        if request["cursor"].is_null() {
            return found;
        }
    }
    panic!("the search reads its records too often: {request}");
}

#[test]
fn the_controller_creates_topics_while_the_names_of_a_large_request_are_matched() {
    let cluster = node(&[]);
    let port = cluster.nodes[0].kafka;
    run(&cluster, "config set broker all topic.rules.name.pattern=(.{0,60}){40}x");
    // Matching these takes minutes.
    let large = creation((0..10_000).map(|n| format!("{n:0248}x")), true);
    let mut waiting = TcpStream::connect(("127.0.0.1", port)).unwrap();
    for piece in request_frame(&large, 7, 1, None).unwrap().parts() {
        waiting.write_all(piece).unwrap();
    }
    for n in 0..30 {
        let mut request = creation([format!("{n}x"), format!("{n}y")], false);
        request.timeout_ms = 15_000;
        let codes = Vec::from_iter(call(port, 7, &request).topics.iter().map(|topic| topic.error_code));
        assert_eq!(codes, [0, ErrorCode::PolicyViolation.code()], "request {n}");
    }
    waiting.set_nonblocking(true).unwrap();
    assert_eq!(waiting.peek(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

#[test]
fn pages_of_acls_have_each_selected_one_once_and_in_order() {
    let cluster = node(&AUTHORIZER);
    let api = Api::of(&cluster, 0);
    const FIELDS: [&str; 7] =
        ["resource_type", "resource_name", "pattern_type", "principal", "host", "operation", "permission"];
    let values: [&[&str]; 7] = [
        &["GROUP", "TOPIC"],
        &["*", "a", "ab", "b"],
        &["LITERAL", "PREFIXED"],
        &["User:x", "User:y"],
        &["*", "10.0.0.1"],
        &["DELETE", "DESCRIBE", "READ"],
        &["ALLOW"],
    ];
    let mut all = vec![Vec::new()];
    for values in values {
        all = all.iter().flat_map(|acl| values.iter().map(move |value| [&acl[..], &[*value]].concat())).collect();
    }
    all.retain(|acl| acl[1..3] != ["*", "PREFIXED"]);
    let object = |acl: &Vec<&str>| Value::from_iter(FIELDS.into_iter().zip(acl.iter().copied()));
    let body = json!({ "data": Vec::from_iter(all.iter().rev().map(object)) });
    assert_eq!(api.request("POST", "/acls:batch", &body.to_string()).0, 204);

    type Selects = fn(&[&str]) -> bool;
    let filters: [(&str, Selects); 6] = [
        ("", |_| true),
        ("&principal=User:y&operation=READ", |acl| acl[3] == "User:y" && acl[5] == "READ"),
        ("&resource_name=a", |acl| acl[1] == "a"),
        ("&resource_type=TOPIC&pattern_type=PREFIXED", |acl| acl[0] == "TOPIC" && acl[2] == "PREFIXED"),
        ("&resource_name=abc&pattern_type=MATCH", |acl| acl[1] == "*" || (acl[1] != "b" && acl[2] == "PREFIXED")),
        ("&resource_type=CLUSTER", |_| false),
    ];
    for (filter, selects) in filters {
        let expected = Vec::from_iter(all.iter().filter(|acl| selects(acl)));
        for size in [2, 7] {
            let links = api.all(&format!("/acls?page_size={size}{filter}"), "metadata");
            let fields = |link: &Value| -> Vec<String> {
                let query = link["self"].as_str().unwrap().split_once('?').unwrap().1;
                let query = query.replace("%2A", "*").replace("%3A", ":");
                query.split('&').map(|pair| pair.split_once('=').unwrap().1.to_owned()).collect()
            };
            assert_eq!(json!(Vec::from_iter(links.iter().map(fields))), json!(expected), "{size}{filter}");
        }
    }
    assert_eq!(api.request("GET", "/acls?page_token=x", "").0, 400);
}

#[test]
fn pages_of_quotas_and_topic_configs_have_each_item_once() {
    let cluster = node(&[]);
    let api = Api::of(&cluster, 0);
    let mut entities = vec![
        json!({ "user": "a" }),
        json!({ "user": null }),
        json!({ "client-id": "c" }),
        json!({ "client-id": "c", "user": "a" }),
    ];
    for entity in &entities {
        let body = json!({ "entity": entity, "limits": { "producer_byte_rate": 1e9 } });
        assert_eq!(api.request("POST", "/admin/v1/quotas", &body.to_string()).0, 204);
    }
    let mut path = Some("/admin/v1/quotas?limit=1".to_owned());
    while let Some(page) = path.map(|path| api.get(&path)) {
        entities.remove(entities.iter().position(|entity| *entity == page["quotas"][0]["entity"]).unwrap());
        path =
            page["next"].as_str().map(|next| format!("/admin/v1/quotas?limit=1&after={}", rookery_api::segment(next)));
    }
    assert!(entities.is_empty(), "{entities:?}");
    let applicable = &api.get("/admin/v1/quotas?limit=1")["applicable"];
    assert_eq!(applicable["ip"], json!(["connection_creation_rate"]));
    let of_clients =
        json!(["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"]);
    assert_eq!([&applicable["user"], &applicable["client-id"]], [&of_clients; 2]);

    let topics = Vec::from_iter((0..60).map(|n| format!("t{n:02}")));
    call(cluster.nodes[0].kafka, 7, &creation(topics.clone(), false));
    let each = api.all("/topics/t00/configs", "name").len();
    let expected = Vec::from_iter(topics.iter().flat_map(|topic| vec![json!(topic); each]));
    for size in [3 * each, 500, 10_000] {
        let mut found = api.all(&format!("/topics/-/configs?page_size={size}"), "topic_name");
        found.retain(|topic| topic.as_str().unwrap().starts_with('t'));
        assert!(found == expected, "pages of {size}");
    }
}

#[test]
fn brokers_send_only_the_groups_of_a_page() {
    let cluster = Cluster::start(3);
    run(&cluster, "topic create t --partitions 1");
    cluster.commit_offset(0, "t", 0);
    let mut ids = Vec::from_iter((0..30).map(|n| format!("g{n:02}")));
    ids.insert(0, "g".to_owned());
    for id in &ids {
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: id.into(),
            generation_id_or_member_epoch: -1,
            topics,
            ..Default::default()
        };
        let commits = |i: usize| call(cluster.nodes[i].kafka, 8, &request).topics[0].partitions[0].error_code == 0;
        cluster.until("a commit", || (0..3).any(commits).then_some(()));
    }
    let api = Api::of(&cluster, 1);
    assert_eq!(api.all("/consumer-groups?page_size=2", "consumer_group_id"), ids);
    assert!(api.all("/share-groups?page_size=2", "share_group_id").is_empty());
    for (offset, limit) in [(0, 1), (5, 3), (29, 5)] {
        let page = api.get(&format!("/admin/v1/groups?offset={offset}&limit={limit}"));
        let names = page["groups"].as_array().unwrap().iter().map(|group| group["name"].as_str().unwrap());
        assert!(names.eq(ids.iter().skip(offset).take(limit)), "{page}");
        assert_eq!((&page["total"], &page["groups"][0]["topics"]), (&json!(ids.len()), &json!(["t"])));
    }

    // Rookery's extension of the filter: at most two groups, from `g10` on.
    let request =
        ListGroupsRequest { types_filter: vec!["classic".into(), "rookery.page:2:g10".into()], ..Default::default() };
    for node in &cluster.nodes {
        let groups = call(node.kafka, 5, &request).groups;
        assert!(groups.len() <= 2 && groups.iter().all(|group| group.group_id.as_str() >= "g10"), "{groups:?}");
    }
}

/// An empty page would show that a hidden group lies between two ids.
#[test]
fn a_client_from_which_groups_are_hidden_gets_no_pages() {
    let cluster = node(&["--set", "authorizer.class.name=standard", "--set", "allow.everyone.if.no.acl.found=true"]);
    run(&cluster, "topic create t --partitions 1");
    cluster.until("a commit", || (cluster.commit_offset(0, "t", 0) == "NONE").then_some(()));
    let types_filter = vec!["classic".into(), "rookery.page:0:".into()];
    let request = ListGroupsRequest { types_filter, ..Default::default() };
    assert!(call(cluster.nodes[0].kafka, 5, &request).groups.is_empty());
    let acl = json!({
        "resource_type": "CLUSTER", "resource_name": "kafka-cluster", "pattern_type": "LITERAL",
        "principal": "User:other", "host": "*", "operation": "ALL", "permission": "ALLOW",
    });
    assert_eq!(Api::of(&cluster, 0).request("POST", "/acls", &acl.to_string()).0, 201);
    assert_eq!(call(cluster.nodes[0].kafka, 5, &request).groups.len(), 1);
}

#[test]
fn the_smallest_node_shows_searches_and_downloads_batches_that_exceed_its_memory() {
    let cluster = node(&["--set", "memory.budget=128MiB"]);
    run(&cluster, "topic create t --partitions 1");
    let first_ms = clock::unix_ms() - 60_000;
    // They decompress to 1, 4 and 2 MB.
    produce(&cluster, 0, Compression::Zstd, 0..5_000, first_ms);
    produce(&cluster, 0, Compression::Zstd, 5_000..25_000, first_ms);
    produce(&cluster, 0, Compression::Lz4, 25_000..35_000, first_ms);
    let api = Api::of(&cluster, 0);
    let records = api.all("/topics/t/partitions/0/records?limit=1000", "value");
    assert!(records.iter().map(|value| value["data"].as_str().unwrap().parse::<i64>().unwrap()).eq(0..35_000));

    let filter = json!({ "mode": "REGEX", "text": "99$" });
    let mut expected = Vec::from_iter((99..35_000).step_by(100));
    assert_eq!(search(&api, json!({ "order": "OLDEST", "filter": filter })), expected);
    expected.reverse();
    assert_eq!(search(&api, json!({ "order": "NEWEST", "filter": filter })), expected);

    let path = format!("/v3/clusters/{}/topics/t/partitions/0/records:download?offset=24999", api.cluster_id());
    let value = agent().get(cluster.url(0, &path)).call().unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(value, format!("{:0200}", 24_999));
}

#[test]
fn a_search_that_matches_every_record_returns_each_once() {
    let cluster = node(&[]);
    run(&cluster, "topic create t --partitions 3");
    let first_ms = clock::unix_ms() - 60_000;
    for batch in 0..90 {
        produce(&cluster, batch as i32 % 3, Compression::None, batch * 100..(batch + 1) * 100, first_ms);
    }
    let api = Api::of(&cluster, 0);
    for order in ["OLDEST", "NEWEST"] {
        let mut found = search(&api, json!({ "order": order, "limit": 1000, "filter": { "text": "0" } }));
        found.sort_unstable();
        assert!(found.into_iter().eq(0..9_000), "{order}");
    }
    assert_eq!(run(&cluster, "topic search t 0").lines().count(), 9_000);
}

#[test]
fn each_partition_of_a_large_list_offsets_request_gets_its_own_result() {
    let cluster = node(&[]);
    run(&cluster, "topic create t --partitions 3");
    let first_ms = clock::unix_ms() - 200_000;
    produce(&cluster, 0, Compression::None, 0..1_000, first_ms);
    produce(&cluster, 1, Compression::Lz4, 0..1_000, first_ms - 10);
    // It decompresses to too much for a background job that serves several partitions.
    produce(&cluster, 2, Compression::Zstd, 0..90_000, first_ms);
    // Partition, timestamp (-1 is the end, -3 the maximum timestamp), and expected offset.
    let mut cases = vec![(2, first_ms + 89_999, 89_999), (3, first_ms, -1), (0, -1, 1_000), (1, -3, 999)];
    cases.extend((0..600).map(|n| (n as i32 % 2, first_ms + n, n + n % 2 * 10)));
    let partition = |&(partition_index, timestamp, _): &(i32, i64, i64)| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    };
    let topic = |cases: &[_]| ListOffsetsTopic { name: "t".into(), partitions: cases.iter().map(partition).collect() };
    let request =
        ListOffsetsRequest { replica_id: -1, topics: cases.chunks(250).map(topic).collect(), ..Default::default() };
    let response = call(cluster.nodes[0].kafka, 7, &request);
    let found = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| (it.partition_index, it.offset));
    assert_eq!(Vec::from_iter(found), Vec::from_iter(cases.iter().map(|case| (case.0, case.2))));
}
