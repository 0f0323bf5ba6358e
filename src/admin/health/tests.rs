//! The cluster health checks, and the repairs that they suggest.
//!
//! A `Scenario` is a test cluster's metadata, and a `Scene` is one node's view of it.

use super::HealthStatus::{AtRisk, Degraded, Healthy, Unavailable};
use super::*;
use crate::tests::AsScene;
use crate::why;
use rookery_broker::VoterState;
use rookery_gossip::Liveness;
use rookery_raft::controller::{ControllerRequest, CreateTopicsRequest, EnsureInternalTopicRequest, NewTopic};
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::image::{MetadataImage, retention_defaults};
use rookery_raft::record::{Cause, ConfigResource, Finding, MetadataRecord, Observation, Provenance};
use rookery_testing::scenario::Scenario;
use std::collections::BTreeMap;

fn health(scene: &Scene) -> ClusterHealth {
    assess(scene, availability::node(scene.node, &[], &[]), availability::partitions(scene), &[])
}

fn check(scene: &Scene, name: &str) -> HealthCheck {
    health(scene).checks.into_iter().find(|check| check.name == name).unwrap()
}

fn repair(scene: &Scene, name: &str) -> String {
    check(scene, name).repair.unwrap()
}

#[test]
fn health_worsens_with_each_lost_broker() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    assert_eq!(health(&scenario.scene(&[])).status, Healthy);
    for (id, status, found) in [
        (3, Degraded, "1 of 1 are under-replicated: t"),
        (2, Unavailable, "1 of 1 are below min.insync.replicas and refuse acks=all: t"),
        (1, Unavailable, "1 of 1 have no leader: t"),
    ] {
        scenario.kill(id);
        let scene = scenario.scene(&[]);
        assert_eq!(health(&scene).status, status);
        assert_eq!(check(&scene, "partitions").found, found);
        assert!(repair(&scene, "brokers").starts_with(&format!("`rookery why broker {id}`")));
    }
}

#[test]
fn a_broker_may_stop_only_if_it_is_cordoned_and_has_no_replicas() {
    for (is_cordoned, replica, status) in [(true, 3, Healthy), (true, 4, Degraded), (false, 3, Degraded)] {
        let mut scenario = Scenario::with_brokers(4);
        scenario.create("t", &[1, 2, replica]);
        if is_cordoned {
            let resource = ConfigResource::broker(NodeId(4));
            scenario.replay(&[MetadataRecord::Config {
                resource,
                name: "cordoned.log.dirs".into(),
                value: Some("*".into()),
            }]);
        }
        scenario.kill(4);
        assert_eq!(check(&scenario.scene(&[]), "brokers").status, status);
    }
}

#[test]
fn dead_brokers_count_as_down_before_they_are_fenced() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    assert_eq!(check(&scenario.scene(&[(3, Liveness::Down)]), "partitions").status, Degraded);
    let mut scene = scenario.scene(&[]);
    scene.voters.extend([2, 3].map(|id| (NodeId(id), VoterState::Unreachable)));
    assert_eq!(check(&scene, "voters").found, "no majority: 1 of 3 voting; unreachable: 2, 3");
    assert_eq!(check(&scene, "brokers").found, "1 of 3 in service; down or impaired: 2, 3");
    assert_eq!(check(&scene, "partitions").status, Unavailable);
}

#[test]
fn voters_that_respond_also_need_a_controller_a_vote_and_a_current_log() {
    let mut scene = Scenario::with_brokers(3).scene(&[]);
    assert_eq!(availability::voters(&scene, &[NodeId(2)]).status, Degraded);
    assert_eq!(health(&Scene { controller: None, ..scene.clone() }).status, Unavailable);
    assert_eq!(health(&Scene { image: MetadataImage::empty(), ..scene.clone() }).status, Unavailable);
    scene.voters.insert(NodeId(3), VoterState::NoVote);
    assert_eq!(health(&scene).status, Degraded);
    assert_eq!(check(&scene, "quorum size").found, "2 of 3 voters are up; none can be lost");
    let repair = repair(&scene, "voters");
    assert!(repair.contains("`rookery quorum add 3`") && repair.contains("rejoins by itself"), "{repair}");
}

#[test]
fn without_a_majority_no_repair_needs_a_controller() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2]);
    scenario.kill(2);
    let mut scene = scenario.scene(&[]);
    scene.voters.extend([2, 3].map(|id| (NodeId(id), VoterState::NoVote)));
    assert_eq!(repair(&scene, "voters"), REGAIN_MAJORITY);
    assert_eq!(repair(&scene, "replication"), "repair the voters first");
    for why in [
        why::broker(&scene, NodeId(2)),
        why::broker(&scene, NodeId(3)),
        why::partition(&scene, "t", 0, &ClusterStalls::default()),
    ] {
        assert!(why.unwrap().what_to_do.unwrap().starts_with(REGAIN_MAJORITY));
    }
}

#[test]
fn a_partition_whose_leader_has_a_full_disk_is_not_healthy() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2]);
    let epoch = scenario.image.cluster.broker(NodeId(2)).unwrap().epoch();
    scenario.replay(&[
        MetadataRecord::Provenance(Provenance { controller: NodeId(1), term: 1, unix_ms: 0, cause: Cause::Observed }),
        MetadataRecord::Observation(Observation { broker: NodeId(2), epoch, finding: Finding::DiskFull, count: 1 }),
    ]);
    let scene = scenario.scene(&[]);
    assert_eq!(check(&scene, "partitions").status, Unavailable);
    let why = why::partition(&scene, "t", 0, &ClusterStalls::default()).unwrap();
    assert!(!why.healthy && why.summary.contains("has a full disk"), "{why:?}");
}

#[test]
fn a_cluster_grown_from_one_node_names_each_single_point_of_failure() {
    let mut scenario = Scenario::with_brokers(1);
    scenario.create("t", &[1]);
    scenario.request(ControllerRequest::EnsureInternalTopic(EnsureInternalTopicRequest {
        name: "__consumer_offsets".into(),
        partitions: 2,
        replication_factor: 1,
        configs: BTreeMap::new(),
    }));
    let alone = scenario.scene(&[]);
    let raise = "`rookery reassign replication-factor 3 --topic t`";
    assert_eq!(repair(&alone, "replication"), format!("start 2 more brokers, then {raise}"));
    assert_eq!(repair(&alone, "quorum size"), "`rookery quorum add ID` for 2 more nodes with the controller role");
    assert_eq!(check(&alone, "internal topics").topics, ["__consumer_offsets"]);
    scenario.start(2);
    scenario.start(3);
    let grown = Scene { voters: alone.voters, ..scenario.scene(&[]) };
    assert_eq!(health(&grown).status, AtRisk);
    assert_eq!(repair(&grown, "replication"), raise);
    assert_eq!(repair(&grown, "quorum size"), "`rookery quorum add 2`, then `rookery quorum add 3`");
    assert_eq!(check(&Scenario::with_brokers(2).scene(&[]), "quorum size").status, AtRisk);
}

#[test]
fn a_topic_that_needs_every_replica_gets_more_replicas_or_a_lower_min_isr() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("pair", &[1, 2]);
    scenario.create("safe", &[1, 2, 3]);
    let strict = NewTopic {
        name: "strict".into(),
        partitions: 1,
        replication_factor: 3,
        assignments: BTreeMap::new(),
        configs: BTreeMap::from([("min.insync.replicas".into(), String::from("3").into())]),
    };
    scenario
        .request(ControllerRequest::CreateTopics(CreateTopicsRequest { topics: vec![strict], validate_only: false }));
    let found = check(&scenario.scene(&[]), "min ISR");
    assert_eq!(found.status, AtRisk);
    assert_eq!(found.topics, ["pair", "strict"]);
    assert_eq!(
        found.repair.unwrap(),
        "`rookery reassign replication-factor 3 --topic pair`, `rookery config set topic strict min.insync.replicas=2`"
    );
}

#[test]
fn many_topics_are_counted_and_repaired_with_one_command() {
    let mut scenario = Scenario::with_brokers(3);
    (0..12).for_each(|n| scenario.create(&format!("t{n:02}"), &[1]));
    let replication = check(&scenario.scene(&[]), "replication");
    assert!(replication.found.ends_with("t09 and 2 more") && replication.topics.len() == 12, "{replication:?}");
    assert_eq!(replication.repair.unwrap(), "`rookery reassign replication-factor 3`");
}

#[test]
fn the_responding_nodes_own_problems_count() {
    let problem = ["a disk hangs".to_owned()];
    assert_eq!(availability::node(NodeId(1), &[], &problem).status, AtRisk);
    assert_eq!(availability::node(NodeId(1), &problem, &[]).status, Degraded);
}

#[test]
fn a_partition_needs_a_leader_before_it_gets_more_replicas() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2]);
    scenario.kill(2);
    let repair = repair(&scenario.scene(&[]), "replication");
    assert!(repair.contains("repair the partitions without a leader, then `rookery reassign"), "{repair}");
}

#[test]
fn a_majority_without_a_controller_has_a_remedy() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    let scene = Scene { controller: None, ..scenario.scene(&[]) };
    for why in [why::broker(&scene, NodeId(3)), why::partition(&scene, "t", 0, &ClusterStalls::default())] {
        assert!(why.unwrap().what_to_do.unwrap().contains("start all voters"));
    }
}

#[test]
fn the_longest_retention_default_applies_and_is_reported_until_one_is_cluster_wide() {
    const NAME: &str = "log.retention.bytes";
    assert_eq!(retention_defaults::declare(NAME, -1).0, "setting:log.retention.bytes=-1", "a stored format");
    let configs = TopicConfigs::new(NodeId(1), []);
    let mut scenario = Scenario::with_brokers(2);
    scenario.create("t", &[1]);
    let broker = |id| ConfigResource::broker(NodeId(id));
    for (resource, name, value, applied, is_reported) in [
        (broker(1), NAME, "10", 10, false),
        (broker(3), NAME, "30", 10, false),
        (broker(2), NAME, "5", 10, true),
        (broker(2), NAME, "-1", -1, true),
        (ConfigResource::cluster(), NAME, "7", 10, false),
        (ConfigResource::topic("t"), "retention.bytes", "1", 1, false),
    ] {
        scenario.replay(&[MetadataRecord::Config { resource, name: name.into(), value: Some(value.into()) }]);
        let image = scenario.scene(&[]).image;
        assert_eq!(configs.number(&image, "t", "retention.bytes"), applied, "{value}");
        assert_eq!(retention::check(&image).is_some(), is_reported, "{value}");
    }
}
