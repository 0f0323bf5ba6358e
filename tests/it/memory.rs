//! `memory.budget`: what a node holds for its clients is bounded, whatever they do.

use crate::harness::{Cluster, Role};
use rookery::storage::open_files;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::{FetchRequest, request_frame};
use socket2::{Domain, Socket, Type};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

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

#[test]
fn a_thousand_clients_that_do_not_read_or_stall_stay_within_the_budget() {
    open_files::allow_most().unwrap();
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", &format!("memory.budget={BUDGET}")]);
    cluster.wait_ready(0);
    let idle = cluster.anonymous_bytes(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "1"], "");
    let lines: Vec<String> = (0..320).map(|n| format!("{n:06}-{}", "x".repeat(200_000))).collect();
    cluster.rookery(&["produce", "t"], &(lines.join("\n") + "\n"));

    let port = cluster.nodes[0].kafka;
    let consumers: Vec<TcpStream> = (0..CONSUMERS).map(|_| slow_consumer(port)).collect();
    let producers: Vec<TcpStream> = (0..PRODUCERS).map(|_| stalled_producer(port)).collect();
    let (began, mut most) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(5) {
        most = most.max(cluster.anonymous_bytes(0));
        std::thread::sleep(Duration::from_millis(50));
    }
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
