//! `memory.budget`: what a node holds for its clients is bounded, whatever they do.

use crate::harness::{Cluster, Role, ask};
use rookery::storage::open_files;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::compression::Compression;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{ApiVersionsRequest, FetchRequest, ListOffsetsRequest, ProduceRequest, request_frame};
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const MIB: usize = 1 << 20;
const BUDGET: usize = 128 * MIB;
const CONSUMERS: usize = 1000;
const PRODUCERS: usize = 1000;

/// A connection whose client's kernel takes next to nothing for it.
fn connect(port: u16) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).unwrap();
    socket.into()
}

/// Asks for everything there is, and takes nothing of it.
fn slow_consumer(port: u16) -> TcpStream {
    let wanted = FetchPartition { partition_max_bytes: 64 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic: "t".into(), partitions: vec![wanted], ..Default::default() }];
    let request = FetchRequest { max_bytes: 64 << 20, topics, ..Default::default() };
    let mut stream = connect(port);
    for piece in request_frame(&request, 12, 1, Some("slow")).unwrap().parts() {
        stream.write_all(piece).unwrap();
    }
    stream
}

/// Announces a batch of more than a megabyte, sends as much as is taken at once, and stalls.
fn stalled_producer(port: u16) -> TcpStream {
    let mut stream = connect(port);
    stream.set_nonblocking(true).unwrap();
    let announced = i32::try_from(2 * MIB).unwrap();
    stream.write_all(&announced.to_be_bytes()).unwrap();
    let piece = vec![0; 64 << 10];
    // Until the node reads no more of it, or half of it is there.
    (0..MIB / piece.len()).find(|_| !stream.write(&piece).is_ok_and(|sent| sent > 0));
    stream
}

fn node_with_the_least_budget() -> Cluster {
    node_with_the_least_budget_and(&[])
}

fn node_with_the_least_budget_and(more: &[&str]) -> Cluster {
    open_files::allow_most().unwrap();
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &[&["--set", &format!("memory.budget={BUDGET}")], more].concat());
    cluster.wait_ready(0);
    cluster
}

/// The most memory that the node has for a while.
fn most_within(cluster: &Cluster, time: Duration) -> usize {
    let (began, mut most) = (Instant::now(), 0);
    while began.elapsed() < time {
        most = most.max(cluster.anonymous_bytes(0));
        std::thread::sleep(Duration::from_millis(10));
    }
    most
}

/// Writes a small batch that unpacks to so many zeros: the name of the error.
fn produce_zeros(port: u16, topic: &str, bytes: usize) -> &'static str {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let mut batch = RecordBatchBuilder::new().compression(Compression::Zstd);
    batch.push(i64::try_from(now).unwrap(), Some(b"key"), Some(&vec![0; bytes]), &[]);
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let answer = ask(port, 9, &ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() });
    ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code).unwrap().name()
}

/// For the first record there is: the name of the error.
fn search_by_time(port: u16, topic: &str) -> &'static str {
    let partitions = vec![ListOffsetsPartition { timestamp: 1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
    let answer = ask(port, 7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    ErrorCode::from_code(answer.topics[0].partitions[0].error_code).unwrap().name()
}

#[test]
fn small_batches_were_unpacked_to_many_times_the_budget() {
    let cluster = node_with_the_least_budget();
    let port = cluster.nodes[0].kafka;
    for (topic, config) in [
        ("compacted", "cleanup.policy=compact"),
        ("packed", "compression.type=lz4"),
        ("fits", "retention.ms=-1"),
        ("bomb", "retention.ms=-1"),
    ] {
        cluster.rookery(
            &["topic", "create", topic, "--partitions", "1", "--replication-factor", "1", "--config", config],
            "",
        );
        cluster.leader(topic, "0");
        // Only with all seats.
        let bytes = if topic == "bomb" { 60 * MIB } else { 3 * MIB };
        cluster.until("it is written", || (produce_zeros(port, topic, bytes) == "NONE").then_some(()));
    }
    assert_eq!(search_by_time(port, "fits"), "NONE");
    let most = std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(produce_zeros(port, "compacted", 60 * MIB), "INVALID_RECORD"));
            scope.spawn(|| assert_eq!(produce_zeros(port, "packed", 60 * MIB), "INVALID_RECORD"));
            scope.spawn(|| assert_eq!(search_by_time(port, "bomb"), "KAFKA_STORAGE_ERROR"));
        }
        most_within(&cluster, Duration::from_secs(2))
    });
    assert!(most < BUDGET, "{} MiB", most / MIB);
}

#[test]
fn readers_over_http_that_do_not_read_stay_within_the_budget() {
    let cluster = node_with_the_least_budget();
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    // Six times as much in JSON: more than the kernel takes for a client.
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
    let most = most_within(&cluster, Duration::from_millis(100));
    assert!(most < BUDGET, "{} MiB", most / MIB);
    assert!(cluster.get(0, "/v3/clusters").is_some(), "what is small is answered");
    drop(readers);
    cluster.until("records are shown again", || (begin_to_read(0).0 == "200").then_some(()));
}

#[test]
fn a_thousand_clients_that_do_not_read_or_stall_stay_within_the_budget() {
    // Both kinds at once are more than it would let in.
    let cluster = node_with_the_least_budget_and(&["--set", "max.connections=2100"]);
    let idle = cluster.anonymous_bytes(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    let lines: Vec<String> = (0..320).map(|n| format!("{n:06}-{}", "x".repeat(200_000))).collect();
    cluster.rookery(&["produce", "t"], &(lines.join("\n") + "\n"));

    let port = cluster.nodes[0].kafka;
    let consumers: Vec<TcpStream> = (0..CONSUMERS).map(|_| slow_consumer(port)).collect();
    let producers: Vec<TcpStream> = (0..PRODUCERS).map(|_| stalled_producer(port)).collect();
    let most = most_within(&cluster, Duration::from_secs(5));
    eprintln!(
        "{CONSUMERS} slow consumers and {PRODUCERS} stalled producers: {} MiB at most, {} idle",
        most / MIB,
        idle / MIB
    );
    assert!(most < BUDGET, "{} MiB", most / MIB);
    assert_eq!(cluster.produce_once(0, "t", 0), "NONE", "whoever sends little is served");

    // Those who read are served when the others have gone.
    drop((consumers, producers));
    assert_eq!(cluster.consume("t").len(), lines.len() + 1);
}

#[test]
fn connections_that_the_budget_has_no_room_for_wait_until_others_go() {
    const ROOM: usize = 1729;
    let cluster = node_with_the_least_budget();
    let asking = |_| {
        let mut stream = connect(cluster.nodes[0].kafka);
        for piece in request_frame(&ApiVersionsRequest::default(), 0, 1, None).unwrap().parts() {
            stream.write_all(piece).unwrap();
        }
        stream
    };
    let is_answered = |mut stream: &TcpStream, seconds| {
        stream.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
        stream.read_exact(&mut [0; 4]).is_ok()
    };
    let mut taken: Vec<TcpStream> = (0..ROOM).map(asking).inspect(|stream| assert!(is_answered(stream, 60))).collect();
    let one_more = asking(ROOM);
    assert!(!is_answered(&one_more, 1));
    taken.pop();
    assert!(is_answered(&one_more, 60));
}
