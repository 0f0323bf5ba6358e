//! A config is validated where it is set, and described as it applies.

use super::{TOPIC, alter, described};
use crate::harness::{Cluster, Role, call};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::describe_configs::DescribeConfigsResource;
use rookery_protocol::messages::{AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;

// Resources, as Kafka's `ConfigResource.Type` and a name.
const BROKER: (i8, &str) = (4, "1");
const GROUP: (i8, &str) = (32, "g");

fn start(flags: &[&str]) -> (Cluster, u16) {
    let mut cluster = Cluster::planned(&[Role::Both]).with_real_defaults();
    cluster.launch_with(0, flags);
    cluster.wait_ready(0);
    let port = cluster.nodes[0].kafka;
    (cluster, port)
}

/// Replaces all configs of a resource with AlterConfigs, and returns the error code.
fn replace(port: u16, resource: (i8, &str), configs: &[(&str, &str)]) -> i16 {
    let configs = configs.iter().map(|&(name, value)| AlterableConfig { name: name.into(), value: Some(value.into()) });
    let resource = AlterConfigsResource {
        resource_type: resource.0,
        resource_name: resource.1.into(),
        configs: configs.collect(),
    };
    call(port, 2, &AlterConfigsRequest { resources: vec![resource], validate_only: false }).responses[0].error_code
}

#[test]
fn mistyped_values_are_refused_with_a_remedy() {
    let (cluster, port) = start(&[]);
    for (resource, name, value, remedy) in [
        (GROUP, "share.auto.offset.reset", "by_duration:1h", "by_duration:PT1H"),
        (GROUP, "share.auto.offset.reset", "", "earliest, latest"),
        (GROUP, "errors.deadletterqueue.topic.name", "dlq jobs", "legal topic name"),
        (GROUP, "errors.deadletterqueue.topic.name", "__dlq", "`__`"),
        (BROKER, "errors.deadletterqueue.topic.name.prefix", "dlq.*", "legal topic name"),
        (BROKER, "cordoned.log.dirs", "false", "entries of log.dirs"),
        (BROKER, "listener.name.tls.ssl.keystore.location", "/keystore", "replace the file"),
        (BROKER, "ssl.truststore.location", "/truststore", "replace the file"),
        (BROKER, "memory.budget", "1GiB", "restart"),
    ] {
        let expected = if resource == GROUP { ErrorCode::InvalidConfig } else { ErrorCode::InvalidRequest }.code();
        let (code, message) = alter(port, resource, name, value);
        assert!(code == expected && message.as_ref().unwrap().contains(remedy), "{name}: {code} {message:?}");
        assert_eq!(replace(port, resource, &[(name, value)]), expected, "{name}");
    }
    for command in ["config set group g", "queue create g --config"] {
        let arguments: Vec<_> = command.split(' ').chain(["share.auto.offset.reset=lastest"]).collect();
        let output = cluster.rookery_fallible(&arguments, "");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("PT1H"), "{output:?}");
    }
    for directories in ["*", cluster.data_dir(0).to_str().unwrap(), ""] {
        assert_eq!(alter(port, BROKER, "cordoned.log.dirs", directories), (0, None));
    }
}

#[test]
fn one_node_describes_the_values_that_it_applies() {
    let (cluster, port) = start(&["--set=log.retention.minutes=2", "--set=cordoned.log.dirs=*"]);
    for (name, value) in [
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("offsets.topic.replication.factor", "1"),
        ("broker.id", "1"),
        ("log.retention.hours", "168"),
        ("log.retention.ms", "120000"),
        ("cordoned.log.dirs", ""),
    ] {
        assert_eq!(described(port, BROKER, name).0, value, "{name}");
    }
    let name = GROUP_METADATA_TOPIC.into();
    let topics = vec![CreatableTopic { name, num_partitions: 3, replication_factor: -1, ..Default::default() }];
    let response = call(port, 7, &CreateTopicsRequest { topics, timeout_ms: 60_000, validate_only: false });
    let min_isr = response.topics[0].configs.iter().flatten().find(|config| config.name == "min.insync.replicas");
    assert_eq!(min_isr.unwrap().value.as_deref(), Some("1"));
    assert_eq!(described(port, BROKER, "offsets.topic.num.partitions").0, "3");

    let offsets = (TOPIC, GROUP_METADATA_TOPIC);
    assert_eq!(described(port, offsets, "min.insync.replicas").0, "1");
    for (name, set, shown) in [("min.insync.replicas", "2", "2"), ("durability", "os", "fsync")] {
        assert_eq!(alter(port, offsets, name, set), (0, None));
        cluster.until(name, || (described(port, offsets, name).0 == shown).then_some(()));
    }
}

#[test]
fn a_throttle_is_described_only_while_it_is_set() {
    let (cluster, port) = start(&[]);
    let is_described = |name: &str| {
        let resource = DescribeConfigsResource {
            resource_type: BROKER.0,
            resource_name: BROKER.1.into(),
            configuration_keys: None,
        };
        let response = call(port, 4, &DescribeConfigsRequest { resources: vec![resource], ..Default::default() });
        response.results[0].configs.iter().any(|config| config.name == name)
    };
    for name in [
        "follower.replication.throttled.rate",
        "leader.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ] {
        assert_eq!(alter(port, BROKER, name, "1000"), (0, None));
        assert!(is_described(name), "{name}");
        // The command still knows the name when it is not set.
        for _ in 0..2 {
            cluster.rookery(&["config", "unset", "broker", "1", name], "");
            assert!(!is_described(name), "{name}");
        }
    }
}

#[test]
fn a_group_config_outside_new_bounds_is_described_as_clamped_and_blocks_no_other() {
    const SESSION: &str = "consumer.session.timeout.ms";
    let (mut cluster, port) = start(&["--set=group.consumer.max.session.timeout.ms=90000"]);
    assert_eq!(alter(port, GROUP, SESSION, "90000"), (0, None));
    cluster.terminate(0);
    cluster.launch_with(0, &["--set=group.consumer.max.session.timeout.ms=70000"]);
    cluster.wait_ready(0);
    assert_eq!(replace(port, GROUP, &[(SESSION, "90000"), ("share.auto.offset.reset", "earliest")]), 0);
    assert_eq!(described(port, GROUP, SESSION).0, "70000");
    assert_eq!(alter(port, GROUP, SESSION, "80000").0, ErrorCode::InvalidConfig.code());
}
