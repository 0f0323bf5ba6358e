//! Tests share groups across several nodes: forwarded calls, and the state that survives `kill -9`.

use super::*;
use crate::harness::{agent, call_on, metadata};
use crate::raw_clients::share::{ACCEPT, REJECT, RELEASE};
use rookery_client::share_groups;
use rookery_protocol::ErrorCode;
use rookery_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use rookery_protocol::messages::{
    CreateTopicsRequest, DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest,
};
use serde_json::{Value, json};

#[test]
fn acknowledgements_counts_backoff_key_order_and_dead_letters_survive_a_restart() {
    let mut cluster = start(&[DEAD_LETTERS, "rookery.share.ordering=key"]);
    let mut consumer = join(&cluster, "a");
    produce(&cluster, "abcdedea");
    consumer.take(5);
    consumer.acknowledge(&[(0, ACCEPT), (1, RELEASE), (2, REJECT)]);
    configure_group(&cluster, "g", &["rookery.share.retry.backoff.ms=600000"]);
    consumer.acknowledge(&[(3, RELEASE)]);

    cluster.kill(0);
    cluster.launch_with(0, SETTINGS);
    cluster.wait_ready(0);
    run(&cluster, &format!("topic create dlq.t --partitions 1 --config {ACCEPTS_DEAD_LETTERS}"));
    assert_eq!(read_dead_letters(&cluster, 0, 1)[0].key, Some("c".into()), "written without a consumer");
    let mut consumer = join(&cluster, "b");
    assert_eq!(consumer.take(3), [(1, 2), (4, 1), (7, 1)]);
    assert_eq!(consumer.poll(), NOTHING);
}

/// Three brokers, and a dedicated controller as the last node.
fn start_four() -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Broker, Role::Broker, Role::Broker, Role::Controller]);
    (0..4).rev().for_each(|i| cluster.launch_with(i, SETTINGS));
    (0..4).for_each(|i| cluster.wait_ready(i));
    cluster
}

/// Creates a topic with a partition for each of the nodes `leaders`.
fn create(cluster: &Cluster, name: &str, leaders: &[usize]) {
    let assignments = leaders.iter().zip(0..).map(|(&leader, partition_index)| CreatableReplicaAssignment {
        partition_index,
        broker_ids: (leader..leader + 3).map(|i| i as i32 % 3 + 1).collect(),
    });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    crate::raw_clients::send(cluster, 7, &request, |r| r.topics[0].error_code);
    for node in &cluster.nodes[..3] {
        cluster.until(name, || metadata(node.kafka).topics.into_iter().find(|t| t.name.as_deref() == Some(name)));
    }
}

/// Posts to the share group `http` on node `i`.
fn post(cluster: &Cluster, i: usize, action: &str, body: &Value) -> (u16, Value) {
    let id = cluster.view(i).unwrap()["cluster_id"].as_str().unwrap().to_owned();
    let url = format!("http://127.0.0.1:{}/v3/clusters/{id}/share-groups/http/{action}", cluster.nodes[i].http);
    let request = agent().post(url).config().http_status_as_error(false).build();
    let mut response = request.content_type("application/json").send(body.to_string()).unwrap();
    (response.status().as_u16(), serde_json::from_str(&response.body_mut().read_to_string().unwrap()).unwrap())
}

/// Locks do not expire, so a record that was acquired and dropped would never arrive.
fn receive_from_three_leaders_through_the_controller(cluster: &Cluster) {
    create(cluster, "wide", &[0, 1, 2]);
    let receive = json!({"topics": ["wide"], "max_records": 1, "wait_ms": 20_000});
    let next = || cluster.until("a record", || post(cluster, 3, "receive", &receive).1["records"].get(0).cloned());
    let records = std::thread::scope(|scope| {
        let receivers = [(); 3].map(|()| scope.spawn(next));
        for partition in ["0", "1", "2"] {
            cluster.rookery(&["produce", "wide", "--partition", partition], "job\n");
        }
        receivers.map(|receiver| receiver.join().unwrap())
    });
    assert!(records.iter().all(|record| record["delivery_count"] == 1 && record["value"]["data"] == "job"));
    let acks = records.map(|record| json!({"receipt": record["receipt"], "action": "accept"}));
    let acks = json!({"acknowledgements": acks});
    assert_eq!(post(cluster, 0, "acknowledge", &acks).0, 200);
    assert_eq!(post(cluster, 3, "acknowledge", &acks).0, 409, "the receipts are stale");
}

#[test]
fn calls_reach_other_nodes_and_follow_a_failed_coordinator_and_leader() {
    let mut cluster = start_four();
    receive_from_three_leaders_through_the_controller(&cluster);

    configure_group(&cluster, "g", &[EARLIEST, DEAD_LETTERS]);
    let coordinator = cluster.leader("__consumer_offsets", "0");
    let leader = (coordinator + 1) % 3;
    let third = (coordinator + 2) % 3;
    create(&cluster, "dlq.t", &[third]);
    run(&cluster, &format!("config set topic dlq.t {ACCEPTS_DEAD_LETTERS}"));
    create(&cluster, "t", &[leader]);
    cluster.rookery(&["produce", "t"], "0\n1\n2\n3\n");

    let mut misled = ShareConsumer::connect(cluster.nodes[third].kafka, "g", "a", "t");
    assert_eq!(misled.heartbeat(&cluster, 0), ErrorCode::None);
    let request = misled.fetch_request(1);
    let response = call_on(&mut misled.stream, 2, &request);
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
    let mut consumer = ShareConsumer::connect(cluster.nodes[leader].kafka, "g", "a", "t");
    consumer.take(4);
    consumer.acknowledge(&[(0, REJECT)]);
    assert_eq!(read_dead_letters(&cluster, third, 1)[0].value, Some("0".into()));
    cluster.until("the lag", || progress(&cluster, coordinator).filter(|progress| *progress == (1, 3)));

    cluster.wait_in_sync(3);
    cluster.kill(coordinator);
    consumer.acknowledge(&[(1, RELEASE), (2, ACCEPT)]);
    cluster.launch_with(coordinator, SETTINGS);
    cluster.wait_ready(coordinator);
    cluster.wait_in_sync(3);

    cluster.kill(leader);
    let successor = cluster.until("a new leader", || {
        let topics = metadata(cluster.nodes[third].kafka).topics;
        let id = topics.iter().find(|topic| topic.name.as_deref() == Some("t"))?.partitions[0].leader_id;
        usize::try_from(id - 1).ok().filter(|i| *i != leader)
    });
    let mut consumer = ShareConsumer::connect(cluster.nodes[successor].kafka, "g", "a", "t");
    assert_eq!(consumer.take(2), [(1, 2), (3, 1)]);
}

/// Writes 1 to the keys `idle` and `busy`, and 2 to `busy` once the coordinator's partition of
/// `topic` has lost a replica. That write is in doubt: appended, but not committed. The closures
/// get the coordinator's port, and `read` returns `None` after an error.
fn assert_readable_below_min_isr(
    cluster: &mut Cluster,
    topic: &str,
    write: impl Fn(u16, &str, i32) -> bool,
    read: impl Fn(u16, &str) -> Option<i64>,
) {
    let coordinator = cluster.until("both keys are written", || {
        (0..2).find(|i| ["idle", "busy"].iter().all(|key| write(cluster.nodes[*i].kafka, key, 1)))
    });
    cluster.wait_in_sync(2);
    assert_eq!(cluster.leader(topic, "0"), coordinator);
    let port = cluster.nodes[coordinator].kafka;
    cluster.pause(1 - coordinator);
    assert!(!write(port, "busy", 2));
    assert_eq!(cluster.until("the idle key is readable", || read(port, "idle")), 1);
    assert_ne!(read(port, "busy"), Some(2));
    cluster.resume(1 - coordinator);
}

/// `key_type` selects the coordinator whose topic is created: 0 for groups, 1 for transactions.
fn start_with_two_replicas(key_type: i8) -> Cluster {
    let mut cluster = Cluster::planned(&[Role::Broker, Role::Broker, Role::Controller]);
    let replicas = [
        "--set=offsets.topic.replication.factor=2",
        "--set=transaction.state.log.replication.factor=2",
        "--set=transaction.state.log.min.isr=2",
        "--set=min.insync.replicas=2",
    ];
    (0..3).rev().for_each(|i| cluster.launch_with(i, &[SETTINGS, &replicas].concat()));
    (0..3).for_each(|i| cluster.wait_ready(i));
    let find = FindCoordinatorRequest { key: "idle".into(), key_type, ..Default::default() };
    crate::raw_clients::send(&cluster, 3, &find, |r| r.error_code);
    cluster
}

#[test]
fn share_offsets_that_are_not_in_doubt_stay_readable_below_min_isr() {
    let mut cluster = start_with_two_replicas(0);
    run(&cluster, "topic create t --partitions 1");
    let write = |port, group: &str, offset: i32| {
        share_groups::altered(&call(port, 0, &share_groups::alter_offsets(group, "t", &[(0, offset.into())]))).is_ok()
    };
    let read = |port, group: &str| {
        let offsets = share_groups::described(call(port, 0, &share_groups::describe_offsets(group))).ok()?;
        offsets.into_values().next()?.ok()?.start_offset
    };
    assert_readable_below_min_isr(&mut cluster, "__consumer_offsets", write, read);
}

#[test]
fn transactions_that_are_not_in_doubt_stay_readable_below_min_isr() {
    let mut cluster = start_with_two_replicas(1);
    let write = |port, id: &str, transaction_timeout_ms| {
        let request =
            InitProducerIdRequest { transactional_id: Some(id.into()), transaction_timeout_ms, ..Default::default() };
        call(port, 2, &request).error_code == 0
    };
    let read = |port, id: &str| {
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let state = call(port, 0, &request).transaction_states.remove(0);
        (state.error_code == 0).then_some(i64::from(state.transaction_timeout_ms))
    };
    assert_readable_below_min_isr(&mut cluster, "__transaction_state", write, read);
}
