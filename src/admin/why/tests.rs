//! The explanations that `rookery why` gives for partitions, brokers and groups.
//!
//! A `Scenario` is a test cluster's metadata. Its `scene` is the view of node 1, with the given
//! liveness of brokers in gossip.

use super::*;
use crate::backlog::Backlog;
use crate::positions::Position;
use crate::stalls::ClusterStalls;
use crate::tests::AsScene;
use rookery_client::ClientError;
use rookery_coordinator::group::partition_of;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, ControllerRequest, EnsureInternalTopicRequest, PartitionReassignment,
};
use rookery_raft::ids::{BrokerEpoch, TopicPartition};
use rookery_raft::record::{Cause, DirectoryState, Finding, MetadataRecord, Observation, Provenance};
use rookery_testing::scenario::Scenario;
use std::collections::BTreeMap;
use std::time::Duration;

/// The reasons of an explanation, one on each line.
fn texts(why: &Why) -> String {
    why.because.iter().map(|reason| reason.text.as_str()).collect::<Vec<_>>().join("\n")
}

#[test]
fn an_offline_partition_names_its_fenced_replica_and_the_cause() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2]);
    scenario.now += Duration::from_secs(7);
    scenario.kill(2);
    let why = partition(&scenario.scene(&[(2, Liveness::Down)]), "t", 0, &ClusterStalls::default()).unwrap();
    let because = "its connection closed and its port refuses connections";
    assert_eq!(
        why.summary,
        format!("leader none: ISR was {{2}}; broker 2 fenced at 12:00:07 because {because}; waiting for broker 2")
    );
    assert_eq!((why.healthy, why.waiting_for.as_deref()), (false, Some("broker 2")));
    let to_do = why.what_to_do.as_deref().unwrap();
    assert!(to_do.starts_with("bring broker 2 back; no other broker has a replica"), "{to_do}");
    assert!(to_do.contains("`rookery restore`") && to_do.ends_with("--unclean`"), "{to_do}");
    assert_eq!(
        texts(&why),
        format!(
            "broker 2 fenced (epoch {}), because {because}\n\
             t-0 2 → none (epoch 1, ISR {{2}} → {{}}), because a broker was declared dead: {because}\n\
             gossip on node 1 reports broker 2 down\nonly replicas {{2}} have all committed records",
            scenario.image.cluster.broker(NodeId(2)).unwrap().epoch()
        )
    );
    assert_eq!(why.because[0].time.as_deref(), Some("1970-01-01T12:00:07.000Z"));
    // When the broker returns, the partition is healthy again.
    scenario.start(2);
    let why = partition(&scenario.scene(&[(2, Liveness::Alive)]), "t", 0, &ClusterStalls::default()).unwrap();
    assert_eq!((why.healthy, why.summary.as_str()), (true, "healthy: leader 2 (epoch 2), in sync {2} of {2}"));
    assert_eq!(why.last_event.map(|event| event.kind), Some("leader_elected"));
}

#[test]
fn an_under_replicated_partition_names_the_broker_that_it_waits_for() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2, 3]);
    scenario.alter_isr("t", &[2]);
    scenario.kill(2);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    // Both are needed by min.insync.replicas, so nothing was committed without broker 3: it leads.
    assert!(why.summary.starts_with("leader 3 (epoch 1), in sync {3} of {2, 3}; broker 2 fenced"), "{}", why.summary);
    assert!(why.summary.ends_with("writes with acks=all are refused"), "{}", why.summary);
    assert!(texts(&why).contains("1 of 2 replicas in sync, but min.insync.replicas is 2"), "{}", texts(&why));
    assert_eq!(why.waiting_for.as_deref(), Some("broker 2 to come back and catch up"));
    assert_eq!(why.what_to_do.as_deref(), Some("bring broker 2 back"));
    scenario.create("three", &[1, 2, 3]);
    scenario.start(2);
    scenario.alter_isr("three", &[1, 3]);
    scenario.alter_isr("three", &[1, 3, 2]);
    scenario.alter_isr("three", &[1, 3]);
    let why = partition(&scenario.scene(&[]), "three", 0, &ClusterStalls::default()).unwrap();
    let state = "leader 1 (epoch 0), in sync {1, 3} of {1, 2, 3}";
    assert_eq!(why.summary, format!("{state}; broker 2 is out of sync and catching up"));
    assert!(texts(&why).contains("three-0 ISR {1, 3, 2} → {1, 3}, because leader 1 requested it"), "{}", texts(&why));
}

#[test]
fn data_loss_and_an_unclean_election_are_reported() {
    let mut scenario = Scenario::with_brokers(2);
    scenario.create("t", &[2]);
    scenario.kill(2);
    scenario.register(2, DirectoryState::LogLost);
    let while_fenced = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap().what_to_do.unwrap();
    assert!(while_fenced.starts_with("start brokers {2}"), "{while_fenced}");
    scenario.beat(2, false);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(why.summary.contains("no remaining replica has all committed records"), "{}", why.summary);
    assert_eq!(why.waiting_for.as_deref(), Some("an unclean election"));
    let to_do = why.what_to_do.unwrap();
    assert!(to_do.starts_with("`rookery topic elect t 0 --unclean` elects a remaining replica"), "{to_do}");
    scenario.elect_uncleanly();
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(!why.healthy && why.summary.contains("elected UNCLEANLY"), "{}", why.summary);
    assert!(texts(&why).contains("committed records may be LOST"), "{}", texts(&why));
    let why = broker(&scenario.scene(&[]), NodeId(2)).unwrap();
    assert!(!why.healthy && why.summary.contains("lost synced data"), "{}", why.summary);
}

#[test]
fn the_remedy_names_the_election_command() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    for id in [1, 2, 3] {
        scenario.kill(id);
    }
    scenario.start(1);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert_eq!(why.waiting_for.as_deref(), Some("broker 3 or broker 2, or an unclean election"));
    let to_do = why.what_to_do.unwrap();
    assert!(to_do.starts_with("bring broker 3 or broker 2 back; "), "{to_do}");
    assert!(to_do.contains("`rookery topic elect t 0 --unclean`"), "{to_do}");
    for id in [2, 3] {
        scenario.start(id);
    }
    scenario.alter_isr("t", &[2, 1]);
    scenario.alter_isr("t", &[2, 1, 3]);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    let by_hand =
        "leadership returns to preferred replica 1 at the next leader rebalance, or with `rookery topic elect t 0`";
    assert!(why.healthy && why.summary.ends_with(by_hand), "{}", why.summary);
}

#[test]
fn a_partition_whose_dead_leader_is_not_fenced_yet_is_unhealthy() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2, 3]);
    let mut scene = scenario.scene(&[(2, Liveness::Down)]);
    let why = partition(&scene, "t", 0, &ClusterStalls::default()).unwrap();
    assert!(
        !why.healthy && why.summary.contains("reports broker 2 down, and it is still the leader"),
        "{}",
        why.summary
    );
    scene.voters.extend([2, 3].map(|id| (NodeId(id), VoterState::NoVote)));
    let why = partition(&scene, "t", 0, &ClusterStalls::default()).unwrap();
    assert!(texts(&why).contains("the metadata quorum has no majority"), "{}", texts(&why));
    scene.liveness.clear();
    assert!(!partition(&scene, "t", 0, &ClusterStalls::default()).unwrap().healthy);
}

#[test]
fn without_a_quorum_a_leader_whose_followers_are_down_is_reported_as_not_serving() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    scenario.create("lonely", &[1]);
    let mut scene = scenario.scene(&[(2, Liveness::Alive), (3, Liveness::Alive)]);
    scene.voters.extend([2, 3].map(|id| (NodeId(id), VoterState::NoVote)));
    let why = broker(&scene, NodeId(1)).unwrap();
    assert!(!why.healthy && why.summary.starts_with("broker 1 still serves the 2 partitions"), "{}", why.summary);
    scene.liveness.extend([(NodeId(2), Liveness::Down), (NodeId(3), Liveness::Down)]);
    let why = broker(&scene, NodeId(1)).unwrap();
    assert!(why.summary.contains("broker 1 cannot serve 1 of the 2 partitions that it leads"), "{}", why.summary);
    assert!(why.what_to_do.unwrap().starts_with("start more voters"));
    let why = partition(&scene, "t", 0, &ClusterStalls::default()).unwrap();
    assert!(why.summary.contains("cannot serve") && why.summary.ends_with("replicas {2, 3} do not respond"), "{why:?}");
    assert!(
        !partition(&scene, "lonely", 0, &ClusterStalls::default()).unwrap().summary.contains("cannot serve"),
        "it has no followers"
    );
}

#[test]
fn each_state_of_a_broker_is_explained() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2]);
    scenario.create("u", &[1, 2, 3]);
    let why = broker(&scenario.scene(&[]), NodeId(2)).unwrap();
    assert_eq!((why.healthy, why.summary.as_str()), (true, "broker 2 is in service: it leads 1 of its 2 partitions"));
    assert_eq!(why.last_event.map(|event| event.kind), Some("broker_unfenced"));
    // The explanation includes the observations from shortly before the fencing.
    let (id, epoch) = (NodeId(2), scenario.image.cluster.broker(NodeId(2)).unwrap().epoch());
    let seen = Provenance { controller: NodeId(1), term: 1, unix_ms: 43_200_000, cause: Cause::Observed };
    let observation = Observation { broker: id, epoch, finding: Finding::SuspectedByGossip, count: 3 };
    scenario.replay(&[MetadataRecord::Provenance(seen), MetadataRecord::Observation(observation)]);
    scenario.kill(2);
    let why = broker(&scenario.scene(&[]), NodeId(2)).unwrap();
    assert!(why.summary.starts_with("broker 2 fenced at 12:00:00 because its connection closed"), "{}", why.summary);
    let explanation = texts(&why);
    assert!(explanation.starts_with("broker 2 is suspected by gossip (3 times)\nbroker 2 fenced"), "{explanation}");
    assert!(explanation.contains("it has 1 of 2 partitions without a leader until it is back"), "{explanation}");
    assert!(why.what_to_do.unwrap().starts_with("start broker 2, or check why the controller cannot reach node2:9192"));
    scenario.register(2, DirectoryState::Online);
    let why = broker(&scenario.scene(&[]), NodeId(2)).unwrap();
    assert!(why.summary.ends_with("registered at 12:00:00 and has not caught up yet"), "{}", why.summary);
    scenario.beat(2, false);
    scenario.beat(2, true);
    assert!(broker(&scenario.scene(&[]), NodeId(2)).unwrap().summary.contains("is shutting down"));
    scenario.beat(2, true);
    scenario.request(ControllerRequest::UnregisterBroker { id: NodeId(2) });
    let problem = broker(&scenario.scene(&[]), NodeId(2)).unwrap_err();
    assert_eq!((problem.status, problem.detail.contains("an operator unregistered it")), (404, true), "{problem:?}");
    let of_partition = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(of_partition.summary.contains("broker 2 is not registered"), "{}", of_partition.summary);
}

#[test]
fn a_full_or_stalled_disk_is_reported_until_it_recovers_or_the_controller_changes() {
    let mut scenario = Scenario::with_brokers(2);
    let (broker_id, epoch) = (NodeId(2), BrokerEpoch(2));
    let mut seen = |finding| {
        let provenance = Provenance { controller: NodeId(1), term: 1, unix_ms: 0, cause: Cause::Observed };
        let observation = Observation { broker: broker_id, epoch, finding, count: 1 };
        scenario.replay(&[MetadataRecord::Provenance(provenance), MetadataRecord::Observation(observation)]);
        broker(&scenario.scene(&[]), broker_id).unwrap()
    };
    assert!(seen(Finding::DiskFull).summary.contains("has a full disk"));
    assert!(seen(Finding::DiskInOrder).healthy);
    assert!(!seen(Finding::DiskStalled).healthy);
    assert!(seen(Finding::ControllerActivated).healthy, "a new controller reports a lasting problem again");
}

/// A group with the given lag in each partition of a topic.
fn lagging(state: &str, lags: &[i64]) -> Result<GroupState, ClientError> {
    let position = |(partition, lag): (i32, &i64)| {
        (TopicPartition { topic: "t".into(), partition }, Position { committed: 7, end: 7 + lag })
    };
    let described = DescribedGroup { group_state: state.into(), ..Default::default() };
    let positions = Ok((0..).zip(lags).map(position).collect());
    Ok(GroupState { described, positions, backlog: Backlog::default(), assignments: BTreeMap::new(), held_back: 0 })
}

fn create_group_topic(scenario: &mut Scenario) {
    scenario.request(ControllerRequest::EnsureInternalTopic(EnsureInternalTopicRequest {
        name: "__consumer_offsets".into(),
        partitions: 4,
        replication_factor: 3,
        configs: BTreeMap::new(),
    }));
}

/// The coordinator of group `g`.
fn coordinator_of_group(scenario: &Scenario) -> NodeId {
    let topic = scenario.image.topics.by_name("__consumer_offsets").unwrap();
    topic.partition(partition_of("g", 4)).unwrap().leader
}

/// A group with a backlog and no members is unhealthy. A dead follower of its `__consumer_offsets`
/// partition does not make it unhealthy.
#[test]
fn a_groups_health_depends_on_whether_it_consumes_its_backlog() {
    let mut scenario = Scenario::with_brokers(3);
    create_group_topic(&mut scenario);
    let explain = |scenario: &Scenario, state| group(&scenario.scene(&[]), "g", state).unwrap();
    let why = explain(&scenario, lagging("Empty", &[0, 40_000, 2]));
    let explanation = "not consuming: it has no members, and is 40002 records behind, 40000 of them in t-1; ";
    assert!(!why.healthy && why.summary.starts_with(explanation), "{}", why.summary);
    assert_eq!(why.waiting_for.as_deref(), Some("a consumer to join"));
    assert!(explain(&scenario, lagging("Empty", &[0, 0])).healthy);
    let follower = [1, 2, 3].into_iter().find(|id| NodeId(*id) != coordinator_of_group(&scenario)).unwrap();
    scenario.kill(follower);
    let why = explain(&scenario, lagging("Stable", &[3]));
    assert!(why.healthy && why.summary.starts_with("behind: it is Stable, and 3 records behind in t-0"), "{why:?}");
    assert!(why.because.is_empty() && why.what_to_do.is_none(), "{why:?}");
    let unread = Err(ClientError::Interrupted("nothing came".into()));
    let Ok(state) = lagging("Stable", &[]) else { unreachable!() };
    assert!(!explain(&scenario, Ok(GroupState { positions: unread, ..state })).healthy);
}

#[test]
fn a_missing_or_rebalancing_group_and_each_coordinator_failure_are_explained() {
    let mut scenario = Scenario::with_brokers(3);
    let refused = |code: ErrorCode| Err(ClientError::Refused { code: code.code(), message: None });
    let in_state = |state: &str| lagging(state, &[]);
    let explain = |scenario: &Scenario, described| group(&scenario.scene(&[]), "g", described);
    assert_eq!(
        explain(&scenario, refused(ErrorCode::GroupIdNotFound)).unwrap_err().status,
        404,
        "no offsets topic yet"
    );
    create_group_topic(&mut scenario);
    for id in [2, 3] {
        scenario.kill(id);
    }
    let why = explain(&scenario, refused(ErrorCode::CoordinatorLoadInProgress)).unwrap();
    assert!(!why.healthy && why.summary.contains("still loading the group's state"), "{}", why.summary);
    for none in [refused(ErrorCode::GroupIdNotFound), in_state("Dead")] {
        assert_eq!(explain(&scenario, none).unwrap_err().status, 404);
    }
    let why = explain(&scenario, in_state("Stable")).unwrap();
    assert!(!why.healthy && why.summary.contains("writes with acks=all are refused"), "{}", why.summary);
    for id in [2, 3] {
        scenario.start(id);
    }
    let why = explain(&scenario, in_state("PreparingRebalance")).unwrap();
    assert_eq!((why.healthy, why.waiting_for.as_deref()), (false, Some("every member to rejoin")));
    // Only the coordinator knows the group's state, and it does not respond.
    let why = explain(&scenario, Err(ClientError::Interrupted("nothing came".into()))).unwrap();
    let expected = format!(
        "its coordinator does not respond: nothing came; coordinated by broker {}: ",
        coordinator_of_group(&scenario)
    );
    assert!(!why.healthy && why.summary.starts_with(&expected), "{}", why.summary);
    for id in 1..=3 {
        scenario.kill(id);
    }
    let why = explain(&scenario, refused(ErrorCode::CoordinatorNotAvailable)).unwrap();
    assert!(!why.healthy && why.summary.starts_with("no coordinator: "), "{}", why.summary);
}

#[test]
fn a_healthy_partition_has_no_reasons_and_unknown_subjects_are_not_found() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2, 1]);
    let scene = scenario.scene(&[]);
    let why = partition(&scene, "t", 0, &ClusterStalls::default()).unwrap();
    assert_eq!((why.healthy, why.because.len()), (true, 0));
    assert_eq!(why.last_event.map(|event| event.kind), Some("topics_created"));
    assert_eq!(partition(&scene, "t", 1, &ClusterStalls::default()).unwrap_err().status, 404);
    assert_eq!(partition(&scene, "x", 0, &ClusterStalls::default()).unwrap_err().status, 404);
    assert_eq!(broker(&scene, NodeId(9)).unwrap_err().status, 404);
}

#[test]
fn the_last_node_does_not_report_dead_brokers_as_serving() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[2, 1, 3]);
    let mut scene = scenario.scene(&[]);
    scene.voters.extend([2, 3].map(|id| (NodeId(id), VoterState::Unreachable)));
    let why = broker(&scene, NodeId(2)).unwrap();
    assert_eq!(why.summary, "broker 2 does not respond to node 1; it is not fenced");
    assert!(why.what_to_do.unwrap().starts_with("start more voters"));
    assert!(partition(&scene, "t", 0, &ClusterStalls::default()).unwrap().summary.contains("cannot serve"));
}

#[test]
fn a_reassignment_to_a_dead_broker_is_reported() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1]);
    let partitions = vec![PartitionReassignment {
        partition: TopicPartition { topic: "t".into(), partition: 0 },
        replicas: Some(vec![NodeId(3)]),
    }];
    let request = AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: false };
    scenario.request(ControllerRequest::AlterPartitionReassignments(request));
    assert!(partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap().healthy);
    scenario.kill(3);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(!why.healthy && why.summary.contains("the reassignment is blocked: broker 3 fenced"), "{why:?}");
}

#[test]
fn a_wiped_voter_is_reported() {
    let mut scene = Scenario::with_brokers(3).scene(&[]);
    scene.voters.insert(NodeId(3), VoterState::NoVote);
    let why = broker(&scene, NodeId(3)).unwrap();
    assert!(!why.healthy && why.what_to_do.unwrap().starts_with("`rookery quorum add 3`"));
}

#[test]
fn an_unclean_election_is_still_reported_once_its_leader_serves() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    (1..=3).for_each(|id| scenario.kill(id));
    scenario.start(1);
    scenario.elect_uncleanly();
    scenario.alter_isr("t", &[1]);
    let why = partition(&scenario.scene(&[]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(!why.summary.contains("UNCLEANLY") && texts(&why).contains("committed records may be LOST"), "{why:?}");
}

#[test]
fn uncommitted_partitions_old_records_and_offsets_beyond_the_end_make_a_group_unhealthy() {
    let mut scenario = Scenario::with_brokers(3);
    create_group_topic(&mut scenario);
    let uncommitted =
        || Backlog { uncommitted: [(TopicPartition { topic: "t".into(), partition: 1 }, 40)].into(), lag_seconds: 0 };
    let unread = "40 records may be unread: no offset is committed for t-1";
    for (state, backlog, expected) in [
        (lagging("Empty", &[0]), uncommitted(), unread),
        (lagging("Stable", &[]), uncommitted(), unread),
        (lagging("Stable", &[9]), Backlog { lag_seconds: 400, ..Default::default() }, "has waited for 6 minutes"),
        (lagging("Stable", &[-2]), Backlog::default(), "committed offset 7 is beyond the end of t-0 (5)"),
    ] {
        let why = group(&scenario.scene(&[]), "g", Ok(GroupState { backlog, ..state.unwrap() })).unwrap();
        assert!(!why.healthy && why.summary.starts_with("lagging: ") && why.summary.contains(expected), "{why:?}");
        let rewinds = why.what_to_do.is_some_and(|text| text.contains("group reset g t --partition 0 --to earliest`"));
        assert_eq!(rewinds, expected.contains("beyond the end"));
    }
}

#[test]
fn a_partition_with_a_dead_follower_in_its_isr_is_not_healthy() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    let why = partition(&scenario.scene(&[(3, Liveness::Down)]), "t", 0, &ClusterStalls::default()).unwrap();
    assert!(!why.healthy && why.summary.ends_with("broker 3 down, and it is still in the ISR"), "{why:?}");
}

#[test]
fn group_member_and_client_ids_are_escaped() {
    let mut scenario = Scenario::with_brokers(3);
    create_group_topic(&mut scenario);
    let mut state = lagging("Stable", &[0]).unwrap();
    let member = DescribedGroupMember { member_id: "m\n".into(), client_id: "c\x1b`".into(), ..Default::default() };
    state.described.members.push(member);
    let why = group(&scenario.scene(&[]), "g\r", Ok(state)).unwrap();
    assert_eq!(why.subject, r"group g\r");
    assert_eq!(why.context[0].text, r"member m\n of client c\u001b\u0060 at ");
}

#[test]
fn only_a_member_with_unread_records_is_a_cause() {
    let mut scenario = Scenario::with_brokers(3);
    create_group_topic(&mut scenario);
    let mut state = lagging("Stable", &[0, 3]).unwrap();
    for (partition, id) in (0..).zip(["idle", "slow"]) {
        let member = DescribedGroupMember { member_id: id.into(), client_id: "c".into(), ..Default::default() };
        state.described.members.push(DescribedGroupMember { client_host: "h".into(), ..member });
        state.assignments.insert(id.into(), [TopicPartition { topic: "t".into(), partition }].into());
    }
    let why = group(&scenario.scene(&[]), "g", Ok(state)).unwrap();
    assert_eq!(texts(&why), "member slow of client c at h is 3 records behind in t-1");
    assert_eq!(why.context[0].text, "member idle of client c at h");
}
