//! Nodes with the memory, limits and environment of a small container.

use crate::harness::{BINARY, Cluster, Role, WAIT_TIMEOUT, agent, call, call_on, free_ports, metadata};
use crate::http::Api;
use crate::skip::skip;
use bytes::Bytes;
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::sync_group::SyncGroupRequestAssignment;
use rookery_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, OffsetCommitRequest, ProduceRequest, ProduceResponse, SyncGroupRequest,
    request_frame,
};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// What a node chooses in a container of 256 MiB.
const SMALLEST_BUDGET: usize = 128 * MIB;

fn start(nodes: usize, budget: usize) -> Cluster {
    start_roles(&vec![Role::Both; nodes], budget)
}

fn start_roles(roles: &[Role], budget: usize) -> Cluster {
    let mut cluster = Cluster::planned(roles);
    let budget = format!("--set=memory.budget={budget}");
    // Leaders keep their leases without a controller.
    (0..roles.len()).for_each(|i| cluster.launch_with(i, &[&budget, "--set=broker.session.timeout.ms=600000"]));
    (0..roles.len()).for_each(|i| cluster.wait_ready(i));
    cluster
}

/// Pauses the last broker. First kills the controller, the node after it, which would fence it.
fn silence_last_broker(cluster: &mut Cluster) {
    let controller = cluster.nodes.len() - 1;
    for i in 0..controller {
        let has_topic = || metadata(cluster.nodes[i].kafka).topics.iter().any(|t| t.name.as_deref() == Some("t"));
        cluster.until("the broker knows the topic", || has_topic().then_some(()));
        cluster.wait_in_sync(i);
    }
    cluster.kill(controller);
    cluster.pause(controller - 1);
}

/// Creates the topic `t` on the first node, and waits until that takes records.
fn create_topic(cluster: &Cluster, partitions: i32, batch_bytes_max: usize) {
    create_topic_on(cluster, partitions, batch_bytes_max, |_| json!([1]));
}

fn create_topic_on(cluster: &Cluster, partitions: i32, batch_bytes_max: usize, replicas: fn(i32) -> Value) {
    let replicas: serde_json::Map<_, _> = (0..partitions).map(|index| (index.to_string(), replicas(index))).collect();
    let configs = [json!({ "name": "max.message.bytes", "value": batch_bytes_max.to_string() })];
    let topic = json!({ "topic_name": "t", "replicas_assignments": replicas, "configs": configs });
    assert_eq!(Api::of(cluster, 0).request("POST", "/topics", &topic.to_string()).0, 201);
    // Only an existing replica refuses an empty batch with INVALID_RECORD.
    let empty = produce(-1, (0..partitions).map(|index| (index, Bytes::new())));
    cluster.until("the partitions are there", || {
        let found = results(&call(cluster.nodes[0].kafka, 9, &empty));
        found.iter().all(|(error, _)| *error == "INVALID_RECORD").then_some(())
    });
}

fn batch(mut builder: RecordBatchBuilder, value_bytes: usize) -> Bytes {
    builder.push(clock::unix_ms(), None, Some(&vec![b'x'; value_bytes]), &[]);
    builder.build().unwrap().into_bytes()
}

fn produce(acks: i16, batches: impl IntoIterator<Item = (i32, Bytes)>) -> ProduceRequest {
    let data = |(index, batch): (i32, Bytes)| PartitionProduceData { index, records: Some(batch.into()) };
    let partition_data = batches.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks, timeout_ms: 60_000, topic_data, ..Default::default() }
}

/// The error and the offset of each partition of the only topic.
fn results(response: &ProduceResponse) -> Vec<(&'static str, i64)> {
    assert_eq!(response.responses.len(), 1);
    let partitions = response.responses[0].partition_responses.iter();
    partitions.map(|result| (ErrorCode::from_code(result.error_code).unwrap().name(), result.base_offset)).collect()
}

/// Runs `client` on `count` threads. Returns the most memory that any node has had meanwhile.
fn peak_memory(cluster: &Cluster, count: usize, client: impl Fn(usize) + Sync) -> usize {
    std::thread::scope(|scope| {
        let client = &client;
        let clients: Vec<_> = (0..count).map(|number| scope.spawn(move || client(number))).collect();
        let mut peak = 0;
        while clients.iter().any(|client| !client.is_finished()) {
            peak = (0..cluster.nodes.len()).map(|i| cluster.anonymous_bytes(i)).fold(peak, usize::max);
            std::thread::sleep(Duration::from_millis(5));
        }
        eprintln!("peak memory: {} MiB", peak / MIB);
        peak
    })
}

#[test]
fn produce_requests_of_100_mb_are_written_in_order_and_once_within_the_smallest_budget() {
    const PARTITIONS: i32 = 100;
    let cluster = start(1, SMALLEST_BUDGET);
    let port = cluster.nodes[0].kafka;
    create_topic(&cluster, PARTITIONS, MIB);
    let topic_id = metadata(port).topics.iter().find(|topic| topic.name.as_deref() == Some("t")).unwrap().topic_id;
    let request = |acks, sequence| {
        let batch = batch(RecordBatchBuilder::new().producer(7, 0, sequence), 999_000);
        let mut request = produce(acks, (0..PARTITIONS).map(|index| (index, batch.clone())));
        request.topic_data[0].topic_id = topic_id;
        request
    };
    let peak = peak_memory(&cluster, 1, |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        // The second request repeats the first, as after a lost response.
        for version in [3, 13] {
            assert_eq!(results(&call_on(&mut stream, version, &request(-1, 0))), [("NONE", 0); PARTITIONS as usize]);
        }
        for piece in request_frame(&request(0, 1), 9, 2, None).unwrap().parts() {
            stream.write_all(piece).unwrap();
        }
        let next = batch(RecordBatchBuilder::new().producer(7, 0, 2), 1);
        let next = produce(-1, (0..PARTITIONS).map(|index| (index, next.clone())));
        assert_eq!(results(&call_on(&mut stream, 9, &next)), [("NONE", 2); PARTITIONS as usize]);
    });
    assert!(peak < SMALLEST_BUDGET, "{} MiB", peak / MIB);
}

#[test]
fn a_partition_that_awaits_a_follower_does_not_delay_the_rest_of_a_large_produce_request() {
    const PARTITIONS: i32 = 12;
    let roles = [Role::Broker, Role::Broker, Role::Broker, Role::Broker, Role::Controller];
    let mut cluster = start_roles(&roles, SMALLEST_BUDGET);
    create_topic_on(&cluster, PARTITIONS, 4 * MIB, |index| json!([1, 2, if index == 0 { 4 } else { 3 }]));
    let (api, port) = (Api::of(&cluster, 0), cluster.nodes[0].kafka);
    // The second batch needs all the memory for large requests.
    let batch = |index| (index, batch(RecordBatchBuilder::new(), if index == 1 { 3 * MIB } else { 999_000 }));
    let request = ProduceRequest { timeout_ms: 300_000, ..produce(-1, (0..PARTITIONS).map(batch)) };
    silence_last_broker(&mut cluster);
    let producer = std::thread::spawn(move || call(port, 9, &request));
    cluster.until("the last partition is committed", || {
        let (_, page) = api.request("GET", &format!("/topics/t/partitions/{}/records", PARTITIONS - 1), "");
        page[0]["data"].get(0).map(|_| ())
    });
    assert!(!producer.is_finished(), "the first partition still waits");
    cluster.resume(3);
    assert_eq!(results(&producer.join().unwrap()), [("NONE", 0); PARTITIONS as usize]);
}

#[test]
fn requests_that_cannot_fit_get_a_final_error_and_keep_their_connection() {
    let cluster = start(1, SMALLEST_BUDGET);
    create_topic(&cluster, 3, 100 * MIB);
    let stream = &mut TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).unwrap();

    let batches =
        [(0, 10), (1, 20 * MIB), (2, 10)].map(|(index, bytes)| (index, batch(RecordBatchBuilder::new(), bytes)));
    let response = call_on(stream, 9, &produce(-1, batches));
    assert_eq!(results(&response), [("NONE", 0), ("MESSAGE_TOO_LARGE", -1), ("NONE", 0)]);
    assert!(response.responses[0].partition_responses[1].error_message.as_ref().unwrap().contains("memory.budget"));

    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("m".repeat(4096).into()),
        ..Default::default()
    };
    let partitions = (0..2000).map(partition).collect();
    let topics = vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    let response = call_on(stream, 8, &OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() });
    let first = &response.topics[0];
    assert_eq!((&*first.name, first.partitions[0].error_code), ("t", ErrorCode::InvalidCommitOffsetSize.code()));

    // Small enough to be read whole, but with too many entries.
    let configs = vec![CreatableTopicConfig::default(); 20_000];
    let topics = vec![CreatableTopic { name: "wide".into(), configs, ..Default::default() }];
    let first = call_on(stream, 4, &CreateTopicsRequest { topics, ..Default::default() }).topics.remove(0);
    assert_eq!((&*first.name, first.error_code), ("wide", ErrorCode::InvalidRequest.code()));

    let assignments = vec![SyncGroupRequestAssignment { member_id: "m".into(), assignment: vec![0; 7 * MIB].into() }];
    let sync = SyncGroupRequest { group_id: "g".into(), assignments, ..Default::default() };
    let health = cluster.until("health shows the refusals", || {
        assert_eq!(call_on(stream, 3, &sync).error_code, ErrorCode::InvalidRequest.code());
        std::thread::sleep(Duration::from_millis(500));
        Some(cluster.get(0, "/admin/v1/health")?.to_string()).filter(|health| health.contains("SyncGroup"))
    });
    assert!(health.contains("memory.budget"), "{health}");
    assert!(cluster.metrics(0).contains("rookery_net_requests_too_large_total{api=\"OffsetCommit\"} 1"));
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert!(log.contains("request refused") && !log.contains("connection closed"), "{log}");
    assert_eq!(call_on(stream, 0, &ApiVersionsRequest::default()).error_code, 0);
}

#[test]
fn a_truncated_large_produce_request_ends_only_its_connection() {
    let cluster = start(1, SMALLEST_BUDGET);
    create_topic(&cluster, 1, MIB);
    let request = produce(-1, vec![(0, batch(RecordBatchBuilder::new(), 999_000)); 8]);
    let mut frame = request_frame(&request, 9, 1, None).unwrap().into_bytes().to_vec();
    frame.truncate(7 * MIB);
    let length = i32::try_from(frame.len() - 4).unwrap();
    frame[..4].copy_from_slice(&length.to_be_bytes());
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(&frame);
    assert!(!matches!(stream.read(&mut [0; 4]), Ok(1..)));
    let is_logged = || std::fs::read_to_string(cluster.log(0)).unwrap().contains("exceeds the request");
    cluster.until("the cause is logged", || is_logged().then_some(()));
    let written = results(&call(cluster.nodes[0].kafka, 9, &request));
    assert!(written.len() == 8 && written.iter().all(|(error, _)| *error == "NONE"), "{written:?}");
}

#[test]
fn parallel_http_reads_of_large_records_stay_within_the_budget() {
    const BUDGET: usize = 256 * MIB;
    const RECORD_BYTES: usize = 15_000_000;
    const READERS: usize = 16;
    let cluster = start(1, BUDGET);
    create_topic(&cluster, 1, 16 * MIB);
    let request = produce(-1, [(0, batch(RecordBatchBuilder::new(), RECORD_BYTES))]);
    assert_eq!(results(&call(cluster.nodes[0].kafka, 9, &request)), [("NONE", 0)]);
    let base = cluster.url(0, &format!("/v3/clusters/{}", Api::of(&cluster, 0).cluster_id()));
    let read = |route: &str, body: &Value| {
        let url = format!("{base}/{route}");
        let response = if body.is_null() { agent().get(url).call() } else { agent().post(url).send_json(body) };
        match response {
            Ok(response) => std::io::copy(&mut response.into_body().into_reader(), &mut std::io::sink()).unwrap(),
            Err(ureq::Error::StatusCode(503)) => 0,
            Err(error) => panic!("{route}: {error}"),
        }
    };
    for (route, body) in [
        ("topics/t/partitions/0/records", Value::Null),
        ("topics/t/partitions/0/records:download?offset=0", Value::Null),
        ("topics/t/records:search", json!({})),
        ("share-groups/GROUP/receive", json!({ "topics": ["t"], "lock_ms": 1000 })),
        ("share-groups/g0/topics/t/partitions/0/records", Value::Null),
    ] {
        let of = |reader: usize| route.replace("GROUP", &format!("g{reader}"));
        // The last route shows only the start of a record.
        let least = if route.contains("g0") { 100 } else { RECORD_BYTES as u64 };
        cluster.until(route, || (read(&of(0), &body) >= least).then_some(()));
        let peak = peak_memory(&cluster, READERS, |reader| _ = read(&of(reader + 1), &body));
        // Most of the budget is for other work.
        assert!(peak < BUDGET * 3 / 4, "{route}: {} MiB", peak / MIB);
    }
}

#[test]
fn http_reads_from_a_silent_leader_do_not_fail_other_reads() {
    let mut cluster = start_roles(&[Role::Broker, Role::Broker, Role::Controller], SMALLEST_BUDGET);
    create_topic(&cluster, 1, MIB);
    let api = Api::of(&cluster, 0);
    assert_eq!(api.request("POST", "/topics", r#"{"topic_name":"silent","replicas_assignments":{"0":[2]}}"#).0, 201);
    let read = |topic| api.request("GET", &format!("/topics/{topic}/partitions/0/records?offset=0"), "").0;
    cluster.until("both leaders respond", || (read("t") == 200 && read("silent") == 200).then_some(()));
    silence_last_broker(&mut cluster);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..16).map(|_| scope.spawn(|| assert_eq!(read("silent"), 503))).collect();
        cluster.until("the reads from the silent leader fail", || {
            assert_eq!(read("t"), 200);
            readers.iter().all(|reader| reader.is_finished()).then_some(())
        });
    });
}

#[test]
fn large_text_of_control_characters_is_read_as_a_string() {
    let cluster = start(1, SMALLEST_BUDGET);
    create_topic(&cluster, 1, 2 * MIB);
    let text = "\u{1}".repeat(MIB + 1);
    let mut builder = RecordBatchBuilder::new();
    builder.push(-1, None, Some(text.as_bytes()), &[]);
    let request = produce(-1, [(0, builder.build().unwrap().into_bytes())]);
    assert_eq!(results(&call(cluster.nodes[0].kafka, 9, &request)), [("NONE", 0)]);
    let value = &Api::of(&cluster, 0).get("/topics/t/partitions/0/records")["data"][0]["value"];
    assert_eq!(value["type"], "STRING");
    assert!(value["data"] == text);
}

/// A command that runs the binary under a limit of `prlimit`.
fn limited(limit: &str) -> Command {
    let mut command = Command::new("prlimit");
    command.args([limit, BINARY]);
    command
}

#[test]
fn a_node_that_refuses_other_nodes_for_lack_of_open_files_is_not_ready() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    (0..3).for_each(|i| cluster.launch_by(i, &[], limited("--nofile=128")));
    cluster.until("a node names its limit", || {
        (0..3).filter_map(|i| cluster.not_ready(i)).find(|why| why.contains("the limit of 128 open files"))
    });
}

#[test]
fn a_low_limit_on_processes_is_enough_or_is_named() {
    if !rustix::process::getuid().is_root() {
        return skip("root (the limit counts all processes of a user)");
    }
    let mut cluster = Cluster::planned(&[Role::Both]);
    // A user without other processes. The capability lets it reach the binary and the directory.
    let user = format!("--reuid={}", 2_000_000 + std::process::id());
    let command = |limit: &str| {
        let mut command = Command::new("setpriv");
        command.args([&user, "--inh-caps=+dac_override", "--ambient-caps=+dac_override", "prlimit", limit, BINARY]);
        command
    };
    cluster.launch_by(0, &[], command("--nproc=12"));
    let is_named = || cluster.tail(0).contains("rookery: a node needs at least 32 threads");
    cluster.until("the limit is named", || is_named().then_some(()));
    cluster.kill(0);

    cluster.launch_by(0, &[], command("--nproc=32"));
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "8", "--replication-factor", "1"], "");
    cluster.produce("t", 0..100);
    assert_eq!(cluster.consume("t").len(), 100);
}

#[test]
fn health_finds_the_listener_of_its_environment_and_ignores_proxies() {
    let cluster = start(1, SMALLEST_BUDGET);
    let [unused] = free_ports();
    for proxy in ["HTTPS_PROXY", "http_proxy", "ALL_PROXY"] {
        let mut health = Command::new(BINARY);
        health
            .arg("health")
            .env_clear()
            .envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
        health.env(proxy, format!("http://127.0.0.1:{unused}"));
        let output = health.env("ROOKERY_HTTP_LISTENER", format!(":{}", cluster.nodes[0].http)).output().unwrap();
        assert!(output.status.success(), "{proxy}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn the_default_config_keeps_the_data_on_the_volume_whatever_the_arguments() {
    let mut cluster = Cluster::planned(&[Role::Both]);
    let root = tempfile::tempdir().unwrap();
    let (kafka, peer, http) = (cluster.nodes[0].kafka, cluster.nodes[0].peer, cluster.nodes[0].http);
    let addresses = format!("listeners = \"PLAINTEXT://127.0.0.1:{kafka}\"\nhttp.listener = \"127.0.0.1:{http}\"\n");
    let image = format!("{addresses}log.dirs = \"volume\"\nadvertised.listeners = \"PLAINTEXT://image.test:1\"\n");
    std::fs::write(root.path().join("image.toml"), image).unwrap();
    std::fs::write(root.path().join("own.toml"), addresses).unwrap();
    let listen = format!("--listen=127.0.0.1:{kafka}");
    for (argument, directory, host) in [
        ("--set=num.partitions=3", "volume", "image.test"),
        ("--config=own.toml", "volume", "127.0.0.1"),
        (&listen, "volume", "127.0.0.1"),
        ("--set=log.dir=chosen", "chosen", "image.test"),
        ("--data-dir=rookery-data", "rookery-data", "image.test"),
        // Earlier images left the data there, where a user may have mounted a volume.
        ("--set=num.partitions=3", "rookery-data", "image.test"),
    ] {
        let mut command = Command::new(BINARY);
        command.args(["server", argument, "--set=log.dirs.reserve.bytes=0", &format!("--peer=127.0.0.1:{peer}")]);
        command.current_dir(root.path()).env("ROOKERY_DEFAULT_CONFIG", "image.toml").stdin(Stdio::null());
        // Unlike a flag, the variable keeps the image's advertised address.
        command.env("ROOKERY_LISTENERS", format!("PLAINTEXT://127.0.0.1:{kafka}"));
        cluster.spawn(0, command);
        cluster.wait_ready(0);
        assert_eq!(metadata(kafka).brokers[0].host, host, "{argument}");
        cluster.kill(0);
        let has_data = |name: &&str| root.path().join(name).join("directory.json").exists();
        assert_eq!(["volume", "chosen", "rookery-data"].into_iter().filter(has_data).collect::<Vec<_>>(), [directory]);
        if directory != "rookery-data" {
            std::fs::remove_dir_all(root.path().join(directory)).unwrap();
        }
    }
}
