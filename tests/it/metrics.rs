//! The process, version, partition and request-error metrics of a real node.

use crate::harness::{Cluster, agent, call};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{ProduceRequest, request_frame};
use std::io::{Read, Write};
use std::net::TcpStream;

fn value(page: &str, series: &str) -> f64 {
    let values: Vec<_> = page.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' ')).collect();
    assert_eq!(values.len(), 1, "{series} in {page}");
    values[0].parse().unwrap()
}

#[test]
fn process_metrics_describe_the_node() {
    let now = || rookery_base::clock::unix_time().as_secs_f64();
    let before = now();
    let cluster = Cluster::start(1);
    let page = cluster.metrics(0);
    assert!(page.contains(concat!("rookery_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1\n")), "{page}");
    assert!((before..now()).contains(&value(&page, "process_start_time_seconds")));
    let memory = cluster.anonymous_bytes(0) as f64 / 4.0..value(&page, "process_virtual_memory_bytes");
    assert!(memory.contains(&value(&page, "process_resident_memory_bytes")), "{page}");
    assert!(value(&page, "process_threads") > 1.0);
    assert!(value(&cluster.metrics(0), "process_cpu_seconds_total") > value(&page, "process_cpu_seconds_total"));

    let open = value(&page, "process_open_fds");
    assert!(open < value(&page, "process_max_fds"));
    let _clients = [(); 50].map(|()| TcpStream::connect(("127.0.0.1", cluster.nodes[0].kafka)).unwrap());
    cluster.until("connections count as open files", || {
        (value(&cluster.metrics(0), "process_open_fds") > open + 30.0).then_some(())
    });
}

#[test]
fn a_request_counts_once_for_each_error_code_of_its_partitions() {
    let cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1"], "");
    cluster.produce("t", 0..10);
    let count = || {
        let page = cluster.metrics(0);
        assert!(!page.contains("error=\"NONE\""), "{page}");
        value(&page, r#"rookery_net_request_errors_total{api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"}"#) as u64
    };
    let partition_data = [0, 1].map(|index| PartitionProduceData { index, records: None }).to_vec();
    let topic = TopicProduceData { name: "missing".into(), partition_data, ..Default::default() };
    let request = ProduceRequest { acks: 1, topic_data: vec![topic], ..Default::default() };
    let port = cluster.nodes[0].kafka;
    call(port, 9, &request);
    let first = count();
    call(port, 9, &request);
    assert_eq!(count(), first + 1);

    // With acks=0 the node closes the connection instead of responding.
    let frame = request_frame(&ProduceRequest { acks: 0, ..request }, 9, 1, None).unwrap();
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.write_all(&frame.into_bytes()).unwrap();
    assert_eq!(client.read(&mut [0]).unwrap(), 0);
    assert_eq!(count(), first + 2);
}

#[test]
fn the_leader_reports_the_replication_of_a_partition() {
    let mut cluster = Cluster::start(3);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"], "");
    cluster.rookery(&["config", "set", "topic", "t", "min.insync.replicas=1"], "");
    cluster.produce("t", 0..10);
    let report = |cluster: &Cluster, i: usize| {
        let url = format!("http://127.0.0.1:{}/metrics?partitions=true", cluster.nodes[i].http);
        let page = agent().get(&url).call().unwrap().body_mut().read_to_string().unwrap();
        let labels = r#"{topic="t",partition="0",durability="fsync"}"#;
        let names = ["replicas", "in_sync_replicas", "min_isr", "leader_is_preferred"];
        page.contains(labels)
            .then(|| names.map(|name| value(&page, &format!("rookery_partition_{name}{labels}")) as u8))
    };
    let preferred = cluster.until("the preferred replica leads a full ISR", || {
        (0..3).find(|i| report(&cluster, *i) == Some([3, 3, 1, 1]))
    });
    cluster.kill(preferred);
    cluster.until("one other replica leads a smaller ISR", || {
        let reports: Vec<_> = (0..3).filter(|i| *i != preferred).filter_map(|i| report(&cluster, i)).collect();
        (reports == [[3, 2, 1, 0]]).then_some(())
    });
}

#[test]
fn the_metrics_listener_serves_no_records() {
    let mut cluster = Cluster::planned(&[crate::harness::Role::Both]);
    let [port] = crate::harness::free_ports();
    cluster.launch_with(0, &[&format!("--set=metrics.listener=127.0.0.1:{port}")]);
    cluster.wait_ready(0);
    let client = crate::http_security::Client::plain(&cluster, 0).on_port(port);
    assert!(client.send("GET", "/metrics?partitions=true", "").text.contains("rookery_findings"));
    assert_eq!(client.send("GET", "/health/ready", "").status, 200);
    for path in ["~/topics", "/admin/v1/cluster", "/subjects", "/console/", "/health/../admin/v1/cluster"] {
        assert_eq!(client.send("GET", path, "").status, 404, "{path}");
    }
}
