//! Settings that act as defaults for topic configs, per node and cluster-wide, and config changes
//! while the cluster runs.

mod topic_rules;
mod values;

use crate::harness::{Cluster, Role, call, expected, refused, server_args};
use rookery_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResourceResult};
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

// Kafka's `ConfigResource.Type`.
pub const TOPIC: i8 = 2;
const BROKER: i8 = 4;
// Kafka's `ConfigSource`.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const STATIC_BROKER_CONFIG: i8 = 4;
const DEFAULT: i8 = 5;

/// Sets one config. Returns the error code and the error message.
pub fn alter(port: u16, resource: (i8, &str), name: &str, value: &str) -> (i16, Option<String>) {
    let config = AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) };
    let resources = vec![AlterConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configs: vec![config],
    }];
    let response = call(port, 1, &IncrementalAlterConfigsRequest { resources, validate_only: false });
    let first = &response.responses[0];
    (first.error_code, first.error_message.as_ref().map(ToString::to_string))
}

/// The value and the source of one config.
pub fn described(port: u16, resource: (i8, &str), name: &str) -> (String, i8) {
    let resource = DescribeConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configuration_keys: Some(vec![name.into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], include_synonyms: true, ..Default::default() };
    let response = call(port, 4, &request);
    assert_eq!(response.results[0].error_code, 0, "{:?}", response.results[0].error_message);
    let config: &DescribeConfigsResourceResult = &response.results[0].configs[0];
    assert_eq!(config.synonyms[0].source, config.config_source);
    (config.value.as_ref().unwrap().to_string(), config.config_source)
}

/// Whether a client that connects from `address` gets a response.
fn is_admitted(port: u16, address: [u8; 4]) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((address, 0)).into()).unwrap();
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into()).unwrap();
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    // ApiVersions 0, correlation id 0, no client id.
    let sent = stream.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 255, 255]);
    sent.is_ok() && stream.read_exact(&mut [0; 4]).is_ok()
}

#[test]
fn an_address_that_leaks_connections_does_not_lock_out_another() {
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    cluster.launch_with(0, &["--set", "max.connections=20"]);
    cluster.wait_ready(0);
    let port = cluster.nodes[0].kafka;
    let _leaked: Vec<_> = (0..40).map(|_| TcpStream::connect(("127.0.0.1", port)).unwrap()).collect();
    assert!(is_admitted(port, [127, 0, 0, 2]));
}

#[test]
fn settings_of_a_node_are_the_defaults_of_its_topics() {
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    let set = ["--set", "message.max.bytes=3000", "--set", "log.retention.hours=1", "--set", "min.insync.replicas=1"];
    cluster.launch_with(0, &[&set[..], &["--set", "memory.budget=128MiB"]].concat());
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t"], "");
    let port = cluster.nodes[0].kafka;
    assert_eq!(described(port, (BROKER, "1"), "max.connections"), ("1652".into(), DEFAULT), "by its budget");
    assert_eq!(described(port, (BROKER, "1"), "memory.budget"), ("134217728".into(), STATIC_BROKER_CONFIG));
    assert_eq!(described(port, (TOPIC, "t"), "max.message.bytes"), ("3000".into(), STATIC_BROKER_CONFIG));
    assert_eq!(described(port, (TOPIC, "t"), "retention.ms"), ("3600000".into(), STATIC_BROKER_CONFIG));
    assert_eq!(described(port, (TOPIC, "t"), "min.insync.replicas"), ("1".into(), DYNAMIC_DEFAULT_BROKER_CONFIG));
    assert_eq!(described(port, (TOPIC, "t"), "segment.bytes"), ("1073741824".into(), DEFAULT));
    assert_eq!(described(port, (BROKER, "1"), "message.max.bytes"), ("3000".into(), STATIC_BROKER_CONFIG));
    assert_eq!(described(port, (BROKER, "1"), "min.insync.replicas"), ("1".into(), DYNAMIC_DEFAULT_BROKER_CONFIG));

    let large = format!("{}\n", "x".repeat(5000));
    let produce = |cluster: &Cluster| cluster.rookery_fallible(&["produce", "t"], &large);
    let refused = produce(&cluster);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("MESSAGE_TOO_LARGE"));
    assert_eq!(alter(port, (TOPIC, "t"), "max.message.bytes", "6000"), (0, None));
    assert_eq!(described(port, (TOPIC, "t"), "max.message.bytes"), ("6000".into(), DYNAMIC_TOPIC_CONFIG));
    assert!(produce(&cluster).status.success(), "without a restart");

    let (code, why) = alter(port, (TOPIC, "t"), "max.message.bytes", "many");
    // Error 40 is INVALID_CONFIG, and 3 is UNKNOWN_TOPIC_OR_PARTITION.
    assert!(code == 40 && why.as_ref().is_some_and(|w| w.contains("max.message.bytes")), "{code}: {why:?}");
    assert_eq!(alter(port, (TOPIC, "not-there"), "retention.ms", "1").0, 3);
    assert_eq!(alter(port, (BROKER, "1"), "min.insync.replicas", "1").0, 40, "the cluster decides");

    let other = [127, 0, 0, 2];
    assert!(is_admitted(port, other));
    assert_eq!(alter(port, (BROKER, "1"), "max.connections.per.ip.overrides", "127.0.0.2:0"), (0, None));
    cluster.until("the address to be shut out", || (!is_admitted(port, other)).then_some(()));
    assert!(is_admitted(port, [127, 0, 0, 1]));
}

#[test]
fn a_restart_applies_safer_durability_settings_and_refuses_another_cleanup_policy() {
    const UNCLEAN: &str = "unclean.leader.election.enable";
    let mut cluster = Cluster::planned(&[Role::Both]);
    cluster.launch_with(0, &["--set=min.insync.replicas=1", &format!("--set={UNCLEAN}=true")]);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.kill(0);

    let node = &cluster.nodes[0];
    let port = node.kafka;
    let mut args = server_args(1, Role::Both, &cluster.data_dir(0), [port, node.peer, node.http], &cluster.voters());
    args.push("--set=log.cleanup.policy=compact".to_owned());
    let (why, _) = refused(&args);
    assert!(why.contains("sets log.cleanup.policy=compact, but the cluster's topics inherit `delete`"), "{why}");

    cluster.launch_with(0, &["--set=min.insync.replicas=2", "--set=default.replication.factor=3"]);
    cluster.wait_ready(0);
    assert_eq!(described(port, (TOPIC, "t"), "min.insync.replicas").0, "2");
    assert_eq!(described(port, (TOPIC, "t"), UNCLEAN).0, "false");
    let created = cluster.rookery_fallible(&["topic", "create", "u"], "");
    assert!(String::from_utf8_lossy(&created.stderr).contains("factor of 3 cannot be reached"), "{created:?}");
}

/// The store keeps logs with similar retention together, in a log class.
#[test]
fn a_topic_stays_readable_without_a_gap_when_retention_changes_its_log_class() {
    let mut cluster = Cluster::start(1);
    cluster.rookery(&["topic", "create", "t", "--partitions", "1", "--config", "retention.ms=3600000"], "");
    for (round, retention) in ["-1", "86400000", "3600000"].into_iter().enumerate() {
        cluster.produce("t", round * 100..(round + 1) * 100);
        assert_eq!(alter(cluster.nodes[0].kafka, (TOPIC, "t"), "retention.ms", retention), (0, None));
    }
    cluster.produce("t", 300..400);
    // After the restart, every record must come from the disk.
    cluster.kill(0);
    cluster.launch(0);
    cluster.wait_ready(0);
    assert_eq!(cluster.consume("t"), expected(400));
}

/// Formation is the first start of a cluster.
#[test]
fn min_insync_replicas_is_set_at_formation_and_changes_only_cluster_wide() {
    let mut cluster = Cluster::planned(&[Role::Both; 3]).with_real_defaults();
    (0..3).for_each(|i| cluster.launch_with(i, &["--set", "min.insync.replicas=3"]));
    (0..3).for_each(|i| cluster.wait_ready(i));
    cluster.rookery(&["topic", "create", "t"], "");
    cluster.produce("t", 0..10);
    cluster.kill(2);
    let under = |cluster: &Cluster| cluster.view(0).and_then(|view| view["partitions"]["under_min_isr"].as_u64());
    cluster.until("the topic to lack a replica", || (under(&cluster) == Some(1)).then_some(()));
    let port = cluster.nodes[1].kafka;
    assert_eq!(alter(port, (BROKER, ""), "min.insync.replicas", "2"), (0, None));
    cluster.until("two to be enough", || (under(&cluster) == Some(0)).then_some(()));
    cluster.produce("t", 10..20);
    assert_eq!(cluster.consume("t"), expected(20));
    // A node that later starts with another value logs that it has no effect.
    cluster.launch_with(2, &["--set", "min.insync.replicas=1"]);
    cluster.wait_ready(2);
    let log = std::fs::read_to_string(cluster.log(2)).unwrap();
    assert!(log.contains("min.insync.replicas = 1 in the settings of node 3 has no effect"), "{log}");
    assert_eq!(
        described(cluster.nodes[2].kafka, (TOPIC, "t"), "min.insync.replicas"),
        ("2".into(), DYNAMIC_DEFAULT_BROKER_CONFIG)
    );
}
