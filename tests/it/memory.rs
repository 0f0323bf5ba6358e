//! `memory.budget`: what a node holds for its clients is bounded, whatever they do.

use crate::harness::{Cluster, Role, call};
use rookery_base::clock;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatchBuilder, RecordBatchHeader};
use rookery_protocol::codec::Records;
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    ApiVersionsRequest, DescribeGroupsRequest, FetchRequest, FindCoordinatorRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, Request, request_frame,
};
use rookery_storage::open_files;
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;
const BUDGET: usize = 128 * MIB;
const CONSUMERS: usize = 1000;
const PRODUCERS: usize = 1000;

/// A connection with a very small receive buffer.
fn connect(port: u16) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).unwrap();
    socket.into()
}

/// Sends `request` `times` times on a new connection, as far as the kernel's buffers allow, and
/// reads no response.
pub fn unread<R: Request>(port: u16, version: i16, request: &R, times: usize) -> TcpStream {
    let mut stream = connect(port);
    stream.set_nonblocking(true).unwrap();
    let _taken = stream.write(&request_frame(request, version, 1, None).unwrap().into_bytes().repeat(times)).unwrap();
    stream.set_nonblocking(false).unwrap();
    stream
}

/// Sends a fetch for the whole topic, and never reads the response.
fn slow_consumer(port: u16) -> TcpStream {
    let fetch_partition = FetchPartition { partition_max_bytes: 64 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic: "t".into(), partitions: vec![fetch_partition], ..Default::default() }];
    unread(port, 12, &FetchRequest { max_bytes: 64 << 20, topics, ..Default::default() }, 1)
}

/// Announces a request of 2 MiB, sends at most half of it without blocking, and stalls.
fn stalled_producer(port: u16) -> TcpStream {
    let mut stream = connect(port);
    stream.set_nonblocking(true).unwrap();
    let announced = i32::try_from(2 * MIB).unwrap();
    stream.write_all(&announced.to_be_bytes()).unwrap();
    let piece = vec![0; 64 << 10];
    // Stops when the socket accepts no more, or after half of the request.
    (0..MIB / piece.len()).find(|_| !stream.write(&piece).is_ok_and(|sent| sent > 0));
    stream
}

fn node_with_the_least_budget() -> Cluster {
    node_with_the_least_budget_and(&[])
}

fn node_with_the_least_budget_and(more: &[&str]) -> Cluster {
    open_files::allow_most().unwrap();
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    cluster.launch_with(0, &[&["--set", &format!("memory.budget={BUDGET}")], more].concat());
    cluster.wait_ready(0);
    cluster
}

/// The node's peak anonymous memory during `time`, in bytes.
fn peak_memory_within(cluster: &Cluster, time: Duration) -> usize {
    let (began, mut peak) = (Instant::now(), 0);
    while began.elapsed() < time {
        peak = peak.max(cluster.anonymous_bytes(0));
        std::thread::sleep(Duration::from_millis(10));
    }
    peak
}

/// A small zstd batch of `count` records that each have `bytes` zeros.
fn zeros(count: i32, bytes: usize) -> bytes::Bytes {
    let mut builder = RecordBatchBuilder::new().compression(Compression::Zstd);
    builder.push(clock::unix_ms(), Some(b"key"), Some(&vec![0; bytes]), &[]);
    let one = builder.build().unwrap();
    let (head, frame) = one.bytes().split_at(HEADER_BYTES);
    let mut batch = [head, &frame.repeat(count as usize)].concat();
    let mut header = RecordBatchHeader { records_count: count, last_offset_delta: count - 1, ..*one.header() };
    header.seal(&mut batch).unwrap();
    batch.into()
}

/// Returns the name of the error.
fn produce(port: u16, topic: &str, batch: &bytes::Bytes) -> &'static str {
    let records = Some(Records::from(batch.clone()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let response = call(port, 9, &ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() });
    ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap().name()
}

/// Looks up the first record by timestamp. Returns the name of the error code.
fn search_by_time(port: u16, topic: &str) -> &'static str {
    let partitions = vec![ListOffsetsPartition { timestamp: 1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    let response = call(port, 7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap().name()
}

#[test]
fn batches_that_decompress_to_more_than_the_budget_are_stored_and_searched_within_it() {
    let large = zeros(1, BUDGET + MIB);
    let bomb = zeros(2_000, MIB);
    let cluster = node_with_the_least_budget();
    let port = cluster.nodes[0].kafka;
    for (topic, config) in
        [("compacted", "cleanup.policy=compact"), ("packed", "compression.type=lz4"), ("plain", "retention.ms=-1")]
    {
        cluster.rookery(
            &["topic", "create", topic, "--partitions", "1", "--replication-factor", "1", "--config", config],
            "",
        );
        cluster.leader(topic, "0");
        cluster.until("it is written", || (produce(port, topic, &large) == "NONE").then_some(()));
    }
    let peak = std::thread::scope(|scope| {
        let mut clients = Vec::new();
        for _ in 0..4 {
            clients.push(scope.spawn(|| assert_eq!(produce(port, "compacted", &large), "NONE")));
            clients.push(scope.spawn(|| assert_eq!(produce(port, "packed", &large), "NONE")));
            clients.push(scope.spawn(|| assert_eq!(produce(port, "plain", &bomb), "INVALID_RECORD")));
            clients.push(scope.spawn(|| assert_eq!(search_by_time(port, "plain"), "NONE")));
        }
        let mut peak = 0;
        while clients.iter().any(|client| !client.is_finished()) {
            peak = peak.max(peak_memory_within(&cluster, Duration::from_millis(50)));
        }
        peak
    });
    assert!(peak < BUDGET, "{} MiB", peak / MIB);
}

#[test]
fn the_threads_of_a_node_share_two_arenas_per_core() {
    let cluster = node_with_the_least_budget();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.rookery(&["produce", "t"], "a record\n");
    // An arena is one of glibc's independent allocation pools.
    let cores = std::thread::available_parallelism().unwrap().get();
    // The main arena has no such heap.
    let arenas = 1 + cluster.allocator_heaps(0);
    assert!((2..=2 * cores).contains(&arenas), "{arenas} arenas on {cores} cores");
}

#[test]
fn readers_over_http_that_do_not_read_stay_within_the_budget() {
    let cluster = node_with_the_least_budget();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    // JSON escapes make this six times as large, which exceeds the kernel's socket buffers.
    cluster.rookery(&["produce", "t"], &("\u{1}".repeat(900_000) + "\n"));
    let id = cluster.get(0, "/v3/clusters").unwrap()["data"][0]["cluster_id"].as_str().unwrap().to_owned();
    let path = format!("/v3/clusters/{id}/topics/t/partitions/0/records");
    let begin_to_read = |_| {
        let (mut stream, mut status) = (connect(cluster.nodes[0].http), [0; 12]);
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).unwrap();
        stream.read_exact(&mut status).unwrap();
        (String::from_utf8(status[9..].to_vec()).unwrap(), stream)
    };
    let (statuses, readers): (Vec<String>, Vec<TcpStream>) = (0..40).map(begin_to_read).unzip();
    assert!(statuses[0] == "200" && statuses[39] == "503", "{statuses:?}");
    let peak = peak_memory_within(&cluster, Duration::from_millis(100));
    assert!(peak < BUDGET, "{} MiB", peak / MIB);
    assert!(cluster.get(0, "/v3/clusters").is_some(), "small requests are served");
    drop(readers);
    cluster.until("records are shown again", || (begin_to_read(0).0 == "200").then_some(()));
}

#[test]
fn a_thousand_clients_that_do_not_read_or_stall_stay_within_the_budget() {
    // Consumers and producers together exceed the default connection limit.
    let cluster = node_with_the_least_budget_and(&["--set", "max.connections=2100"]);
    let idle = cluster.anonymous_bytes(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    let lines: Vec<String> = (0..320).map(|n| format!("{n:06}-{}", "x".repeat(200_000))).collect();
    cluster.rookery(&["produce", "t"], &(lines.join("\n") + "\n"));

    let port = cluster.nodes[0].kafka;
    let consumers: Vec<TcpStream> = (0..CONSUMERS).map(|_| slow_consumer(port)).collect();
    let producers: Vec<TcpStream> = (0..PRODUCERS).map(|_| stalled_producer(port)).collect();
    let peak = peak_memory_within(&cluster, Duration::from_secs(5));
    eprintln!(
        "{CONSUMERS} slow consumers and {PRODUCERS} stalled producers: {} MiB at most, {} idle",
        peak / MIB,
        idle / MIB
    );
    assert!(peak < BUDGET, "{} MiB", peak / MIB);
    assert_eq!(cluster.produce_once(0, "t", 0), "NONE", "a small produce request is served");

    // A consumer that reads is served once the other clients have disconnected.
    drop((consumers, producers));
    assert_eq!(cluster.consume("t").len(), lines.len() + 1);
}

#[test]
fn a_connection_above_the_budgets_limit_waits_until_another_closes() {
    const CONNECTIONS_MAX: usize = 1652;
    let cluster = node_with_the_least_budget();
    let send_request = |_| unread(cluster.nodes[0].kafka, 0, &ApiVersionsRequest::default(), 1);
    let gets_response = |mut stream: &TcpStream, seconds| {
        stream.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
        stream.read_exact(&mut [0; 4]).is_ok()
    };
    let mut taken: Vec<TcpStream> =
        (0..CONNECTIONS_MAX).map(send_request).inspect(|stream| assert!(gets_response(stream, 60))).collect();
    let one_more = send_request(CONNECTIONS_MAX);
    assert!(!gets_response(&one_more, 1));
    taken.pop();
    assert!(gets_response(&one_more, 60));
}

const PARTITIONS: i32 = 1000;

/// Commits offsets with the longest allowed metadata for these partitions of `t`. Returns the name
/// of the first partition's error code.
fn commit(port: u16, group: &str, partitions: impl Iterator<Item = i32>) -> &'static str {
    let of = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("m".repeat(4096).into()),
        ..Default::default()
    };
    let topics = vec![OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.map(of).collect(),
        ..Default::default()
    }];
    let request =
        OffsetCommitRequest { group_id: group.into(), generation_id_or_member_epoch: -1, topics, ..Default::default() };
    ErrorCode::from_code(call(port, 8, &request).topics[0].partitions[0].error_code).unwrap().name()
}

/// A node with the topic `t`, and a group `g` whose offsets take four megabytes.
fn node_with_large_offsets() -> (Cluster, u16) {
    let cluster = node_with_the_least_budget();
    let port = cluster.nodes[0].kafka;
    cluster
        .rookery(&["topic", "create", "t", "--partitions", &PARTITIONS.to_string(), "--replication-factor", "1"], "");
    call(port, 3, &FindCoordinatorRequest { key: "g".into(), ..Default::default() });
    for from in (0..PARTITIONS).step_by(100) {
        cluster.until("they are committed", || (commit(port, "g", from..from + 100) == "NONE").then_some(()));
    }
    (cluster, port)
}

/// An OffsetFetch request that names the group `g` `groups` times. With `partitions`, each entry
/// names the topic `t` twice; without, it asks for all offsets.
fn offsets_of(groups: usize, partitions: Option<Vec<i32>>) -> OffsetFetchRequest {
    let of_topic =
        |partition_indexes| OffsetFetchRequestTopics { name: "t".into(), partition_indexes, ..Default::default() };
    let topics = partitions.map(|partitions| vec![of_topic(partitions); 2]);
    let group = OffsetFetchRequestGroup { group_id: "g".into(), topics, ..Default::default() };
    OffsetFetchRequest { groups: vec![group; groups], ..Default::default() }
}

#[test]
fn unread_large_responses_count_against_the_budget() {
    let (cluster, port) = node_with_large_offsets();
    let stalled_readers: Vec<TcpStream> = (0..60).map(|_| unread(port, 8, &offsets_of(1, None), 3)).collect();
    let peak = peak_memory_within(&cluster, Duration::from_secs(3));
    eprintln!("unread responses: {} MiB at most", peak / MIB);
    assert!(peak < BUDGET, "{} MiB", peak / MIB);
    assert_eq!(cluster.produce_once(0, "t", 0), "NONE", "others are served");
    assert_eq!(call(port, 0, &ApiVersionsRequest::default()).error_code, 0, "small requests are served");
    assert_eq!(commit(port, "g", 0..100), "NONE", "commits are served");
    drop(stalled_readers);
    assert_eq!(call(port, 8, &offsets_of(1, None)).groups[0].topics[0].partitions.len(), PARTITIONS as usize);
}

#[test]
fn decoded_requests_use_bounded_memory() {
    let (cluster, port) = node_with_large_offsets();
    cluster.leader("t", &(PARTITIONS - 1).to_string());
    let fetch_partition = |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![FetchTopic {
        topic: "t".into(),
        partitions: (0..PARTITIONS).map(fetch_partition).collect(),
        ..Default::default()
    }];
    let poll = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, max_bytes: 1 << 20, topics, ..Default::default() };
    let partition_data = vec![PartitionProduceData { index: 0, records: None }; 8000];
    let topic_data = vec![TopicProduceData { name: "none".into(), partition_data, ..Default::default() }];
    let empty = ProduceRequest { acks: -1, topic_data, ..Default::default() };
    let _polls: Vec<TcpStream> = (0..300).map(|_| unread(port, 4, &poll, 1)).collect();
    // The produce responses queue behind fetches of partition 1, which this test never writes to.
    let topics = vec![FetchTopic { topic: "t".into(), partitions: vec![fetch_partition(1)], ..Default::default() }];
    let narrow = FetchRequest { topics, ..poll.clone() };
    let mut producers: Vec<TcpStream> = (0..60).map(|_| unread(port, 4, &narrow, 1)).collect();
    let frame = request_frame(&empty, 9, 2, None).unwrap().into_bytes();
    producers.iter_mut().for_each(|producer| producer.write_all(&frame).unwrap());
    let peak = peak_memory_within(&cluster, Duration::from_secs(3));
    eprintln!("wide fetches and produces: {} MiB at most", peak / MIB);
    assert!(peak < BUDGET, "{} MiB", peak / MIB);
    let at_once = FetchRequest { max_wait_ms: 0, ..poll };
    assert_eq!(call(port, 4, &at_once).responses[0].partitions.len(), PARTITIONS as usize, "polls take turns");
    assert_eq!(cluster.produce_once(0, "t", 0), "NONE", "a request for one partition is served");
}

#[test]
fn a_repeated_name_gets_one_response_entry() {
    let (_cluster, port) = node_with_large_offsets();
    let named = |times| MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some("t".into()), ..Default::default() }; times]),
        ..Default::default()
    };
    assert_eq!(call(port, 9, &named(100)).topics.len(), 1);
    assert_eq!(
        call(port, 5, &DescribeGroupsRequest { groups: vec!["g".into(); 100], ..Default::default() }).groups.len(),
        1
    );
    let groups = call(port, 8, &offsets_of(3, Some(vec![7; 100]))).groups;
    assert_eq!(groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions).count(), 1);
    assert_eq!(call(port, 8, &offsets_of(3, None)).groups.len(), 1);
    assert_eq!(commit(port, &"g".repeat(30_000), std::iter::repeat_n(0, 100)), "INVALID_COMMIT_OFFSET_SIZE");

    let too_many = call(port, 9, &named(20_000)).topics;
    assert!(too_many.len() < 100 && too_many[0].error_code == ErrorCode::InvalidRequest.code(), "{too_many:?}");
}
