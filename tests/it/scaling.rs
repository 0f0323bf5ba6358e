//! The procedures of docs/operate/scaling.md, on real processes.

use crate::harness::{Cluster, Role, call, expected, metadata};
use crate::http::Api;
use rookery_base::clock;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::codec::Records;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{OffsetFetchRequest, ProduceRequest};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use serde_json::json;

/// Node 1 of three, with 500 records in topic `t` and offset 1 committed.
fn first_node(settings: &[&str]) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Both; 3]);
    cluster.listed = 1;
    cluster.launch_with(0, settings);
    cluster.wait_ready(0);
    cluster.rookery(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "1"], "");
    cluster.produce("t", 0..500);
    commit(&cluster, &[0], 1);
    cluster
}

/// Commits at whichever of these nodes is the coordinator, retrying as a client does.
fn commit(cluster: &Cluster, nodes: &[usize], offset: i64) {
    cluster
        .until("the offset is committed", || nodes.iter().find(|i| cluster.commit_offset(**i, "t", offset) == "NONE"));
}

fn committed(cluster: &Cluster, i: usize) -> Option<i64> {
    let request = OffsetFetchRequest { group_id: "g".into(), topics: None, ..Default::default() };
    let response = call(cluster.nodes[i].kafka, 7, &request);
    (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset)
}

/// Whether node `i` sees these numbers of replicas in every partition of the topic.
fn has_replicas(cluster: &Cluster, i: usize, topic: &str, replicas: usize, in_sync: usize) -> bool {
    let topics = metadata(cluster.nodes[i].kafka).topics;
    topics.iter().find(|found| found.name.as_deref() == Some(topic)).is_some_and(|found| {
        found.partitions.iter().all(|p| p.replica_nodes.len() == replicas && p.isr_nodes.len() == in_sync)
    })
}

fn wait_for(cluster: &Cluster, i: usize, topic: &str, replicas: usize, in_sync: usize) {
    let what = format!("{topic} has {replicas} replicas, {in_sync} of them in sync");
    cluster.until(&what, || has_replicas(cluster, i, topic, replicas, in_sync).then_some(()));
}

#[test]
fn one_node_becomes_three_that_keep_records_and_offsets_without_the_first() {
    let mut cluster = first_node(&[]);
    cluster.rookery(&["topic", "create", "capped", "--partitions", "2"], "");
    (1..3).for_each(|i| cluster.launch(i));
    let mut offset = 1;
    cluster.until("the offsets topic grows while offsets are committed", || {
        offset += 1;
        commit(&cluster, &[0], offset);
        has_replicas(&cluster, 0, GROUP_METADATA_TOPIC, 3, 3).then_some(())
    });
    (1..3).for_each(|i| cluster.wait_ready(i));
    cluster.admin_ok(&["quorum", "add", "2"]);
    cluster.admin_ok(&["quorum", "add", "3"]);
    wait_for(&cluster, 0, "capped", 3, 3);
    assert!(cluster.admin_ok(&["reassign", "replication-factor", "3", "--dry-run"]).contains("t-2"));
    wait_for(&cluster, 0, "t", 1, 1);
    cluster.admin_ok(&["reassign", "replication-factor", "3", "--throttle", "50MB"]);
    assert_eq!(cluster.get(0, "/admin/v1/reassignments").unwrap()["moves"], json!([]), "the command waits");
    cluster.admin_ok(&["reassign", "balance"]);
    cluster.rookery(&["topic", "create", "later"], "");
    wait_for(&cluster, 0, "later", 3, 3);

    cluster.kill(0);
    cluster.produce("t", 500..600);
    // Its settings still name node 1 as the only voter.
    cluster.kill(1);
    cluster.launch(1);
    (1..3).for_each(|i| cluster.wait_ready(i));
    wait_for(&cluster, 1, "t", 3, 2);
    cluster.produce("t", 600..700);
    cluster.until("every record is read", || (cluster.consume("t") == expected(700)).then_some(()));
    assert_eq!(cluster.until("a coordinator", || (1..3).find_map(|i| committed(&cluster, i))), offset);
    commit(&cluster, &[1, 2], offset + 1);
}

/// A capped topic got fewer replicas than the default, because brokers were missing. It gains them
/// when brokers join.
#[test]
fn a_capped_topic_grows_at_the_balancers_rate() {
    let mut cluster = first_node(&[]);
    cluster.rookery(&["config", "set", "broker", "all", "balancer.bytes.per.second=1024"], "");
    cluster.rookery(&["topic", "create", "capped", "--partitions", "1"], "");
    cluster.rookery(&["produce", "capped"], &format!("{}\n", "x".repeat(100_000)).repeat(300));
    (1..3).for_each(|i| cluster.launch(i));
    (1..3).for_each(|i| cluster.wait_ready(i));
    wait_for(&cluster, 0, GROUP_METADATA_TOPIC, 3, 3);
    // A larger copy that begins later and has no throttle ends first.
    cluster.rookery(&["produce", "t"], &format!("{}\n", "x".repeat(100_000)).repeat(400));
    cluster.admin_ok(&["reassign", "replication-factor", "3", "--topic", "t", "--no-wait"]);
    wait_for(&cluster, 0, "t", 3, 3);
    assert!(has_replicas(&cluster, 0, "capped", 3, 1));
    cluster.produce("capped", 0..1);

    cluster.rookery(&["config", "unset", "broker", "all", "balancer.bytes.per.second"], "");
    wait_for(&cluster, 0, "capped", 3, 3);
}

#[test]
fn a_disk_with_producers_receives_a_move_in_small_commits() {
    let cluster = Cluster::start_with_slow_failover(2);
    let assign = |topic: &str, replicas: &[i32]| {
        let plan = json!({ "version": 1, "partitions": [{ "topic": topic, "partition": 0, "replicas": replicas }] });
        let (status, response) = Api::of(&cluster, 0).request("POST", "/admin/v1/reassignments", &plan.to_string());
        assert_eq!(status, 200, "{response:?}");
    };
    for (topic, i) in [("moved", 0), ("busy", 1)] {
        cluster.rookery(&["topic", "create", topic, "--partitions", "1", "--replication-factor", "1"], "");
        assign(topic, &[i as i32 + 1]);
        cluster.until("the broker leads", || (cluster.produce_once(i, topic, 0) == "NONE").then_some(()));
        wait_for(&cluster, i, topic, 1, 1);
    }
    // 12 MB, which the leader still has in its cache.
    let mut batch = RecordBatchBuilder::new();
    batch.push(clock::unix_ms(), None, Some(&vec![7; 60_000]), &[]);
    let records = Some(Records::from(batch.build().unwrap().into_bytes()));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data = vec![TopicProduceData { name: "moved".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() };
    for _ in 0..200 {
        assert_eq!(call(cluster.nodes[0].kafka, 9, &request).responses[0].partition_responses[0].error_code, 0);
    }
    let commits = || -> f64 {
        let metrics = cluster.metrics(1);
        let counts = metrics.lines().filter(|line| line.starts_with("rookery_storage_commit_seconds_count"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };

    let before = commits();
    cluster.produce_once(1, "busy", 0);
    assign("moved", &[1, 2]);
    let mut polls = 0;
    cluster.until("the move ends", || {
        polls += 1;
        if polls % 8 == 0 {
            cluster.produce_once(1, "busy", 0);
        }
        has_replicas(&cluster, 0, "moved", 2, 2).then_some(())
    });
    // Steps of 256 KiB take 50 commits, and steps of 1 MiB take 12.
    assert!(commits() - before >= 36.0, "{} commits", commits() - before);
}

#[test]
fn plans_and_restarts_work_and_an_explicit_offsets_factor_stays() {
    let mut cluster = first_node(&["--set", "offsets.topic.replication.factor=1"]);
    (1..3).for_each(|i| cluster.launch(i));
    (1..3).for_each(|i| cluster.wait_ready(i));
    kafka_plans_raise_and_lower_a_topic(&cluster);
    topics_are_created_while_a_broker_is_stopped(&mut cluster);
    wait_for(&cluster, 0, GROUP_METADATA_TOPIC, 1, 1);
    assert_eq!(cluster.consume("t"), expected(500));
}

fn kafka_plans_raise_and_lower_a_topic(cluster: &Cluster) {
    let plan = |replicas: &[i32], log_dirs: &[&str]| {
        let entry = |n| json!({ "topic": "t", "partition": n, "replicas": replicas, "log_dirs": log_dirs });
        json!({ "version": 1, "partitions": ([0, 1, 2].map(entry)) }).to_string()
    };
    let (status, response) =
        Api::of(cluster, 0).request("POST", "/admin/v1/reassignments", &plan(&[1, 2, 3], &["any"; 3]));
    assert_eq!(status, 200, "{response:?}");
    wait_for(cluster, 0, "t", 3, 3);

    let printed = cluster.admin_ok(&["reassign", "replication-factor", "2", "--topic", "t", "--yes"]);
    assert!(printed.contains("t: lowering 3 partitions from 3 replicas to 2"), "{printed}");
    wait_for(cluster, 0, "t", 2, 2);

    let file = tempfile::NamedTempFile::new().unwrap();
    let apply = |log_dir: &str| {
        std::fs::write(&file, plan(&[2], &[log_dir])).unwrap();
        cluster.admin(&["reassign", "apply", file.path().to_str().unwrap(), "--yes"])
    };
    let (succeeded, printed) = apply("/elsewhere");
    assert!(!succeeded && printed.contains("broker 2 has no directory `/elsewhere`"), "{printed}");
    let (succeeded, printed) = apply(cluster.data_dir(1).to_str().unwrap());
    assert!(succeeded && printed.contains("from 2 replicas to 1"), "{printed}");
    wait_for(cluster, 0, "t", 1, 1);
}

fn topics_are_created_while_a_broker_is_stopped(cluster: &mut Cluster) {
    assert!(cluster.terminate(2).success());
    cluster.rookery(&["topic", "create", "u", "--replication-factor", "3"], "");
    wait_for(cluster, 0, "u", 3, 2);
    cluster.produce("u", 0..10);
    cluster.launch(2);
    wait_for(cluster, 0, "u", 3, 3);
}
