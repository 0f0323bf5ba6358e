//! The live view of the cluster, with brokers that are down or fenced.

use super::*;
use rookery_testing::scenario::Scenario;
use serde_json::{Value, json};

/// Node 1's view of three voters, of which node 3 was the controller.
fn live_view(scenario: &Scenario, down: &[i32]) -> Value {
    let observation = Observation {
        offset: scenario.image.offset,
        controller: Some(NodeId(3)),
        gossip: BTreeMap::new(),
        down: down.iter().copied().map(NodeId).collect(),
    };
    let mut scene = observation.scene(NodeId(1), scenario.image.clone());
    let state = |id| if down.contains(&id) { VoterState::Unreachable } else { VoterState::Votes };
    scene.voters = (1..=3).map(|id| (NodeId(id), state(id))).collect();
    json!(LiveCluster::of(&scene, &observation.gossip))
}

fn three_topics() -> Scenario {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("followed", &[1, 2, 3]);
    scenario.create("led", &[3, 1, 2]);
    scenario.create("pair", &[1, 3]);
    scenario
}

#[test]
fn a_dead_controller_shows_before_it_is_fenced() {
    let scenario = three_topics();
    assert_eq!(live_view(&scenario, &[])["controller"], 3);
    let live = live_view(&scenario, &[3]);
    assert_eq!(
        json!([live["controller"], live["has_majority"], live["nodes"][2]["state"]]),
        json!([null, true, "down"])
    );
    assert_eq!(live["links"][0], json!({ "leader": 1, "follower": 3, "partitions": 2, "out_of_sync": 2 }));
    for (fault, topic) in [("offline", "led"), ("under_min_isr", "pair"), ("under_replicated", "followed")] {
        assert_eq!(live["partitions"][fault], json!({ "count": 1, "examples": [{ "topic": topic, "partition": 0 }] }));
    }
}

#[test]
fn a_fenced_broker_that_responds_is_not_down() {
    let mut scenario = three_topics();
    scenario.kill(3);
    let node = &live_view(&scenario, &[])["nodes"][2];
    assert_eq!(
        json!([node["state"], node["leaders"], node["replicas"], node["out_of_sync"]]),
        json!(["fenced", 0, 3, 3])
    );
}

#[test]
fn without_a_majority_unconfirmed_leaders_count_as_offline() {
    let live = live_view(&three_topics(), &[2, 3]);
    assert_eq!(json!([live["has_majority"], live["partitions"]["offline"]["count"]]), json!([false, 3]));
}
