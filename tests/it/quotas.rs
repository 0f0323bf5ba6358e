//! Quotas on real connections. Rates are tested on virtual time, in the library.

use crate::harness::{Cluster, call_on};
use rookery_protocol::messages::produce::TopicProduceData;
use rookery_protocol::messages::{MetadataRequest, ProduceRequest};
use std::io::Read;
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn a_client_that_ignores_its_throttle_is_paused_and_named_in_the_metrics() {
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["quota", "set", "--client-id", "test", "producer_byte_rate=1000"], "");
    cluster.kill(0);
    cluster.launch_all();
    let connect = || TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).unwrap();
    let topic_data = vec![TopicProduceData { name: "t".repeat(3000).into(), ..Default::default() }];
    let produce = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    let mut client = connect();
    let start = Instant::now();
    assert!(call_on(&mut client, 9, &produce).throttle_time_ms > 0);
    call_on(&mut client, 9, &MetadataRequest::default());
    assert!(start.elapsed() >= Duration::from_secs(2));
    let series = r#"rookery_quota_throttled_total{quota="producer_byte_rate",user="",client="test"} 1"#;
    assert!(cluster.metrics(0).contains(series));

    cluster.rookery(&["quota", "delete", "--client-id", "test"], "");
    cluster.until("the quota is lifted", || (call_on(&mut client, 9, &produce).throttle_time_ms == 0).then_some(()));

    cluster.rookery(&["quota", "set", "--ip", "127.0.0.1", "connection_creation_rate=1"], "");
    let mut connections = Vec::new();
    cluster.until("a connection above the rate is closed", || {
        connections.push(connect());
        connections.last()?.set_nonblocking(true).unwrap();
        connections.iter_mut().any(|connection| matches!(connection.read(&mut [0]), Ok(0))).then_some(())
    });
    assert!(!call_on(&mut client, 9, &MetadataRequest::default()).brokers.is_empty());
}
