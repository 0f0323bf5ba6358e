//! Slow readers and idle connections do not stall other clients or the store.

use crate::harness::{Cluster, Role, WAIT_TIMEOUT, call, call_on};
use crate::memory::unread;
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{ApiVersionsRequest, FetchRequest, ProduceRequest};
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

/// A request that writes one record of `bytes` bytes to partition 0.
fn produce_request(topic: &str, bytes: usize) -> ProduceRequest {
    let mut batch = RecordBatchBuilder::new();
    batch.push(clock::unix_ms(), None, Some(&vec![0; bytes]), &[]);
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() }
}

fn create_with_one_record(cluster: &Cluster, topic: &str, partitions: i32, bytes: usize) {
    let partitions = partitions.to_string();
    let options = ["--partitions", &partitions, "--replication-factor", "1", "--config", "max.message.bytes=10000000"];
    cluster.rookery(&[&["topic", "create", topic][..], &options].concat(), "");
    let request = produce_request(topic, bytes);
    cluster.until("the record is written", || {
        (call(cluster.nodes[0].kafka, 9, &request).responses[0].partition_responses[0].error_code == 0).then_some(())
    });
}

fn fetch_request(topic: &str, partitions: i32) -> FetchRequest {
    let fetch_partition = |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let partitions = (0..partitions).map(fetch_partition).collect();
    let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
    FetchRequest { max_bytes: 50 << 20, topics, ..Default::default() }
}

#[test]
fn slow_readers_of_large_records_do_not_delay_smaller_fetches() {
    const LARGE: usize = 6_000_000;
    // One large record exceeds the pool for records and the pool for fetches together.
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set", "memory.budget=128MiB", "--set", "queued.max.response.bytes=2097152"]);
    cluster.wait_ready(0);
    let port = cluster.nodes[0].kafka;
    // A fetch of 20 partitions needs memory from the pool for fetches.
    let others = [("small", 20, 10), ("medium", 1, 1_000_000)];
    create_with_one_record(&cluster, "large", 1, LARGE);
    for (topic, partitions, bytes) in others {
        create_with_one_record(&cluster, topic, partitions, bytes);
    }

    let mut first = unread(port, 12, &fetch_request("large", 1), 1);
    first.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut length = [0; 4];
    first.read_exact(&mut length).unwrap();
    let length = u32::from_be_bytes(length) as usize;
    assert!(length > LARGE);

    for (topic, partitions, bytes) in others {
        let response = call(port, 12, &fetch_request(topic, partitions));
        assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > bytes, "{topic}");
    }
    let waiting: Vec<_> = (0..13).map(|_| unread(port, 12, &fetch_request("large", 1), 1)).collect();
    for (topic, partitions, bytes) in others.repeat(5) {
        let response = call(port, 12, &fetch_request(topic, partitions));
        assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > bytes, "{topic}");
    }
    drop(waiting);
    // Had those fetches waited for the slow reader's memory, it would have been disconnected.
    first.read_exact(&mut vec![0; length]).expect("the slow reader is still connected");
}

#[test]
fn idle_connections_on_all_listeners_leave_descriptors_for_the_store() {
    const LIMIT: usize = 256;
    let mut cluster = Cluster::planned(&[Role::Both]);
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!("ulimit -n {LIMIT} && exec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_rookery")]);
    cluster.launch_by(0, &[], limited);
    cluster.wait_ready(0);
    create_with_one_record(&cluster, "t", 1, 10);
    let node = &cluster.nodes[0];
    let mut producer = TcpStream::connect(("127.0.0.1", node.kafka)).unwrap();
    call_on(&mut producer, 0, &ApiVersionsRequest::default());

    rookery_storage::open_files::allow_most().unwrap();
    let mut idle = Vec::new();
    for port in [node.kafka, node.http, node.peer] {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        idle.extend((0..LIMIT).map(|_| TcpStream::connect_timeout(&address, Duration::from_secs(30)).unwrap()));
    }
    // More than one journal segment, so that the store has to create a file.
    let request = produce_request("t", 4 << 20);
    for _ in 0..22 {
        let open = cluster.open_files(0);
        assert!(open < LIMIT - 64, "{open} descriptors are open");
        let response = call_on(&mut producer, 9, &request);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "{}", cluster.tails());
    }
    let log = std::fs::read_to_string(cluster.log(0)).unwrap();
    assert_eq!(log.matches("the limit of 256 open files allows 76 client connections").count(), 1, "{log}");
    drop(idle);
    assert_eq!(cluster.produce_once(0, "t", 0), "NONE", "new clients are accepted again");
}
