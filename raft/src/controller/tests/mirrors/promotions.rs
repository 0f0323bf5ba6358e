//! Tests that the topics of a mirror's promotion switch together or not at all.
//!
//! A *promotion* is the mirrored topics that one `Promote` has named. They catch up with the source
//! cluster and then *switch*: they stop copying and become writable. With a *fence*, the promotion
//! first blocks writes on the source.

use super::*;

const PROMOTE: MirrorAction = Promote { fence: false };

fn three_topics() -> (Cluster, [TopicIdPartition; 3]) {
    let (mut cluster, t) = Cluster::mirroring(1);
    let ids = [t, cluster.copy_topic("u", 1), cluster.copy_topic("v", 1)];
    (cluster, ids)
}

#[test]
fn a_switch_needs_all_topics_of_its_promotion_and_none_of_another() {
    let (mut cluster, [t, u, v]) = three_topics();
    cluster.send(action(&["t", "u"], PROMOTE)).unwrap();
    cluster.send(action(&["v"], PROMOTE)).unwrap();
    assert!(cluster.send(cluster.switch([t.topic_id])).unwrap_err().contains("topic u"));
    cluster.send(cluster.switch([t.topic_id, u.topic_id])).unwrap();
    assert_eq!([t, u, v].map(|id| cluster.mirror_state(id)), ["switching", "switching", "promoting"]);
}

#[test]
fn the_last_command_decides_whether_a_promotion_needs_a_fence() {
    let (mut cluster, [t, ..]) = three_topics();
    for fence in [true, false, true] {
        cluster.send(action(ALL_TOPICS, Promote { fence })).unwrap();
        let mirrors = cluster.image.mirrors();
        assert_eq!(mirrors.topic(t.topic_id).unwrap().state, TopicState::Promoting { fence });
        assert_eq!(mirrors.get("m").unwrap().phase, MirrorPhase::Promoting { fence });
    }
}

#[test]
fn promotions_of_one_batch_stay_apart_until_a_command_names_both() {
    let (mut cluster, _) = three_topics();
    let mut batch = Batch::new(Author { controller: NodeId(1), term: 1, unix_ms: 0 }, cluster.image.clone());
    for (topics, count) in [(&["t", "u"][..], 1), (&["v"], 2), (&["t"], 2), (&["u", "v"], 1)] {
        cluster.controller.mirror_command(&mut batch, action(topics, PROMOTE)).unwrap();
        assert_eq!(batch.image().mirrors().promotions("m").len(), count, "{topics:?}");
    }
}

#[test]
fn a_topic_that_resumes_pauses_or_stops_cancels_its_promotion() {
    for (case, state) in ["mirroring", "paused", "stopped", "stopped"].into_iter().enumerate() {
        let (mut cluster, ids @ [t, ..]) = three_topics();
        cluster.send(action(ALL_TOPICS, PROMOTE)).unwrap();
        let delayed = cluster.switch(ids.map(|id| id.topic_id));
        let commands = [
            action(&["t"], Resume),
            action(&["t"], Pause),
            cluster.topic_change(t, stop(StopCause::TopicDeleted)),
            cluster.leader_report(t, LeaderEvent::Stop { cause: StopCause::Diverged, message: String::new() }),
        ];
        cluster.send(commands[case].clone()).unwrap();
        cluster.send(delayed).unwrap_err();
        assert_eq!(ids.map(|id| cluster.mirror_state(id)), [state, "mirroring", "mirroring"]);
        assert_eq!(cluster.image.mirrors().get("m").unwrap().phase, MirrorPhase::Active);
    }
}

#[test]
fn a_whole_promotion_gains_new_topics_outlasts_a_failover_of_one_and_is_final_once_it_switches() {
    let (mut cluster, [_, u, v]) = three_topics();
    cluster.send(action(ALL_TOPICS, PROMOTE)).unwrap();
    cluster.send(action(&["t"], Failover)).unwrap();
    let new = cluster.copy_topic("new", 1);
    cluster.send(cluster.switch([u, v].map(|id| id.topic_id))).unwrap_err();
    cluster.send(cluster.switch([u, v, new].map(|id| id.topic_id))).unwrap();
    assert!(cluster.send(action(ALL_TOPICS, Resume)).unwrap_err().contains("already switched"));
}

#[test]
fn a_topic_cannot_be_deleted_until_its_promotion_is_cancelled() {
    let (mut cluster, _) = three_topics();
    for (step, remains) in [(PROMOTE, true), (Resume, false)] {
        cluster.send(action(ALL_TOPICS, step)).unwrap();
        cluster.request(ControllerRequest::DeleteTopics { topics: vec![TopicRef::Name("v".into())] }).unwrap();
        assert_eq!(cluster.image.topics.by_name("v").is_some(), remains);
    }
}
