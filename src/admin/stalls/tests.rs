use super::*;
use crate::tests::AsScene;
use crate::why;
use rookery_base::stalls::{SHOWN_AFTER, Stalls, Work};
use rookery_testing::scenario::Scenario;

/// The responses of nodes that have each failed at some work for the shortest time that is shown.
async fn reported(scenario: &Scenario, failures: Vec<(i32, Work, &str)>) -> ClusterStalls {
    let mut responses = Vec::new();
    for (node, work, cause) in failures {
        let stalls = Stalls::default();
        let mut guard = stalls.guard(work);
        guard.failed(cause);
        tokio::time::advance(SHOWN_AFTER).await;
        responses.push((NodeId(node), Some(rpc::serve(&stalls, Request::default()))));
    }
    ClusterStalls::new(scenario.image.clone(), responses)
}

fn partition(scenario: &Scenario, topic: &str) -> TopicIdPartition {
    TopicIdPartition { topic_id: scenario.image.topics.by_name(topic).unwrap().id, partition: 0 }
}

#[tokio::test(start_paused = true)]
async fn the_cause_on_a_follower_comes_before_the_symptom_on_its_leader() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    scenario.alter_isr("t", &[1, 2]);
    let id = partition(&scenario, "t");
    let symptom = Work::new(Kind::CatchUp, "bring broker 3 into the ISR of").on(id).with_peer(NodeId(3));
    let cause = Work::new(Kind::Replication, "replicate").on(id).with_peer(NodeId(1));
    let stalls = reported(&scenario, vec![(1, symptom, "no progress"), (3, cause, "bad\nbatch")]).await;
    let sentence = r"node 3 has failed to replicate t-0 for 10 s: bad\nbatch";
    assert_eq!(stalls.sentences(1), [sentence, "other stalls: 1"]);
    assert_eq!(stalls.topics(), ["t"]);

    let why = stalls.explain(why::partition_with_stalls(&scenario.scene(&[]), "t", 0, &stalls).unwrap());
    assert!(why.summary.ends_with(&format!("broker 3 is out of sync and stalled; {sentence}")), "{}", why.summary);
}

#[tokio::test(start_paused = true)]
async fn a_failing_stream_stalls_only_the_replicas_that_it_carries() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    scenario.create("u", &[2, 1, 3]);
    scenario.alter_isr("t", &[1]);
    scenario.alter_isr("u", &[2]);
    let stream = Work::new(Kind::Replication, "fetch from broker 1").with_peer(NodeId(1));
    let stalls = reported(&scenario, vec![(3, stream, "refused")]).await;
    let stalled = |topic| {
        let id = partition(&scenario, topic);
        stalls.stalled_replicas(id, scenario.image.partition(id).unwrap())
    };
    assert_eq!((stalled("t"), stalled("u")), (vec![NodeId(3)], vec![]));
}
