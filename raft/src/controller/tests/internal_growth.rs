//! Tests how the controller adds replicas to internal topics as brokers join.

use super::*;

pub(super) const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";

/// Sends a broker's request for a topic of two partitions, and returns them.
pub(super) fn ensure(cluster: &mut Cluster, replication_factor: i16) -> [TopicIdPartition; 2] {
    ensure_named(cluster, OFFSETS, replication_factor)
}

fn ensure_named(cluster: &mut Cluster, name: &str, replication_factor: i16) -> [TopicIdPartition; 2] {
    let request =
        EnsureInternalTopicRequest { name: name.into(), partitions: 2, replication_factor, configs: BTreeMap::new() };
    let response = cluster.request(ControllerRequest::EnsureInternalTopic(request));
    let Ok(ControllerResponse::InternalTopic { id }) = response else { panic!("{response:?}") };
    [0, 1].map(|partition| TopicIdPartition { topic_id: id, partition })
}

/// The target number of replicas of each partition after one more request.
fn grow(cluster: &mut Cluster, configured: i16) -> [usize; 2] {
    ensure(cluster, configured).map(|id| cluster.partition(id).target().len())
}

/// A topic that broker 1 created alone, in a cluster that has `brokers` by now.
fn joined(brokers: i32) -> (Cluster, [TopicIdPartition; 2]) {
    let mut cluster = Cluster::with_brokers(1);
    let ids = ensure(&mut cluster, 3);
    (2..=brokers).for_each(|id| cluster.start(id));
    (cluster, ids)
}

fn change_controller(cluster: &mut Cluster) {
    cluster.controller = Controller::new(ControllerConfig::default(), [9; 32]);
    cluster.controller.activate(2, &cluster.image, cluster.now);
}

#[test]
fn the_factor_follows_the_setting_and_the_number_of_brokers() {
    for (brokers, configured, expected) in [(3, 3, 3), (5, 3, 3), (3, 1, 1), (3, 5, 3), (2, 2, 2), (2, 3, 1)] {
        assert_eq!(grow(&mut joined(brokers).0, configured), [expected; 2], "{brokers} brokers, {configured} set");
    }
    let (mut cluster, _) = joined(2);
    cluster.set_config(ConfigResource::cluster(), MIN_INSYNC_REPLICAS, ConfigOp::Set("1".into())).expect("valid");
    assert_eq!(grow(&mut cluster, 3), [2; 2], "writes survive the loss of either broker");
}

#[test]
fn growth_keeps_the_leader_writable_and_completes_under_another_controller() {
    let (mut cluster, ids) = joined(3);
    let other = cluster.create_on("t", &[1]);
    assert_eq!(grow(&mut cluster, 3), [3; 2]);
    change_controller(&mut cluster);
    let entries = cluster.log.len();
    ensure(&mut cluster, 3);
    assert_eq!(cluster.log.len(), entries, "a repeated request writes nothing");
    for id in ids {
        assert_eq!(cluster.partition(id).replication_factor(), 1, "a commit needs only the leader so far");
        let grown = cluster.alter_isr(id, &[1, 2, 3]).expect("in sync");
        assert_eq!((grown.replication_factor(), grown.replicas[0], grown.leader_epoch), (3, NodeId(1), LeaderEpoch(0)));
    }
    assert_eq!(grow(&mut cluster, 1), [3; 2], "a lower setting removes nothing");
    assert_eq!(cluster.partition(other).replicas, list(&[1]));
}

#[test]
fn growth_needs_a_leader_and_skips_fenced_and_cordoned_brokers() {
    let (mut cluster, ids) = joined(4);
    cluster.fence(1);
    assert_eq!(grow(&mut cluster, 3), [1; 2]);
    cluster.start(1);
    cluster.fence(2);
    let cordon = ConfigOp::Set("*".into());
    cluster.set_config(ConfigResource::broker(NodeId(3)), "cordoned.log.dirs", cordon).expect("valid");
    assert_eq!(grow(&mut cluster, 3), [1; 2]);
    cluster.start(5);
    ensure(&mut cluster, 3);
    assert_eq!(cluster.partition(ids[0]).replicas, list(&[1, 4, 5]));
}

#[test]
fn growth_waits_for_a_running_reassignment() {
    let (mut cluster, ids) = joined(3);
    cluster.move_to(ids[0], Some(&[2])).expect("accepted");
    assert_eq!(grow(&mut cluster, 3), [1, 3]);
    cluster.move_to(ids[1], Some(&[3])).expect("it replaces the growth");
    assert_eq!(grow(&mut cluster, 3), [1, 1]);
    cluster.alter_isr(ids[0], &[1, 2]).expect("in sync");
    assert_eq!(grow(&mut cluster, 3), [3, 1]);
    assert_eq!(cluster.partition(ids[0]).replicas[0], NodeId(2));
}

#[test]
fn lowering_or_cancelling_suspends_growth_until_an_operator_raises_the_factor() {
    for target in [None, Some(&[1][..])] {
        let (mut cluster, ids) = joined(3);
        ensure(&mut cluster, 3);
        for id in ids {
            if target.is_some() {
                cluster.alter_isr(id, &[1, 2, 3]).expect("in sync");
            }
            cluster.move_to(id, target).expect("accepted");
        }
        change_controller(&mut cluster);
        cluster.start(4);
        cluster.move_to(ids[0], Some(&[1, 2, 9])).expect_err("broker 9 is unknown");
        assert_eq!(grow(&mut cluster, 3), [1; 2], "{target:?}");
        cluster.move_to(ids[0], Some(&[1, 2, 3])).expect("accepted");
        assert_eq!(grow(&mut cluster, 3), [3; 2], "{target:?}");
    }
}

#[test]
fn replacing_all_configs_of_the_topic_keeps_growth_suspended() {
    let (mut cluster, ids) = joined(3);
    ensure(&mut cluster, 3);
    for id in ids {
        cluster.move_to(id, None).expect("accepted");
    }
    let topic = ConfigResource::topic(OFFSETS);
    cluster.set_config(topic.clone(), "retention.ms", ConfigOp::Set("5".into())).expect("valid");

    let configs = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
    let request = AlterConfigsRequest { resources: vec![(topic.clone(), configs)], validate_only: false };
    cluster.request(ControllerRequest::AlterConfigs(request)).expect("accepted");

    let names: Vec<_> = cluster.image.configs.of(&topic).expect("it has configs").keys().collect();
    assert_eq!(names, ["cleanup.policy", "replication.growth.suspended"]);
    assert_eq!(grow(&mut cluster, 3), [1; 2]);
}

#[test]
fn growth_is_suspended_for_each_internal_topic_separately() {
    let mut cluster = Cluster::with_brokers(1);
    ensure(&mut cluster, 3);
    ensure_named(&mut cluster, TRANSACTIONS, 3);
    (2..=3).for_each(|id| cluster.start(id));
    for id in ensure_named(&mut cluster, TRANSACTIONS, 3) {
        cluster.move_to(id, None).expect("it cancels the growth");
    }
    let ids = ensure_named(&mut cluster, TRANSACTIONS, 3);
    assert_eq!(ids.map(|id| cluster.partition(id).target().len()), [1; 2]);
    assert_eq!(grow(&mut cluster, 3), [3; 2]);
}
