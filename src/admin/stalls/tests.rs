//! How the *stalls* (work that keeps failing) and the findings of all nodes are merged and
//! reported.
//!
//! A *finding* is a problem that a node reports. A *state* is a finding that is not a stall.

use super::*;
use crate::health::other_nodes;
use crate::tests::AsScene;
use crate::why;
use rookery_base::findings::{Code, Finding, Source};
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

    let why = stalls.explain(why::partition(&scenario.scene(&[]), "t", 0, &stalls).unwrap());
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

struct Fixed(Vec<Finding>);

impl Source for Fixed {
    fn findings(&self) -> Vec<Finding> {
        self.0.clone()
    }
}

fn response_with(findings: Vec<Finding>) -> Response {
    let stalls = Stalls::default();
    let source: Arc<dyn Source> = Arc::new(Fixed(findings));
    stalls.set_source(Arc::downgrade(&source));
    rpc::serve(&stalls, Request::default())
}

#[test]
fn the_texts_of_a_peer_are_shortened() {
    let finding = |cause: String| Finding::new(Code::StateNearLimit, cause).about("é".repeat(100_000));
    let response = rpc::bounded(response_with(vec![finding("x".repeat(100_000)), finding("y is large".to_owned())]));
    let states = response.states.unwrap();
    for text in [&states[0].cause, states[0].subject.as_ref().unwrap()] {
        assert!(text.len() <= 4000 && text.ends_with('…'), "{} bytes", text.len());
    }
    assert_eq!(states[1].cause, "y is large");
}

/// The name, the status and the text of each check that `node` adds for the other nodes.
fn checks_on(node: i32, stalls: &ClusterStalls) -> Vec<String> {
    let checks = other_nodes::checks(stalls, NodeId(node));
    checks.iter().map(|check| format!("{}: {:?}: {}", check.name, check.status, check.found)).collect()
}

#[tokio::test]
async fn a_state_puts_the_cluster_at_risk_on_the_other_nodes_and_a_notice_does_not() {
    let scenario = Scenario::with_brokers(3);
    let expiry = Finding::new(Code::CertificateExpires, "it\nexpires").about("listener SSL");
    let sorting = Finding::new(Code::SortingBehind, "behind");
    let responses =
        [(2, vec![expiry]), (3, vec![sorting])].map(|(id, findings)| (NodeId(id), Some(response_with(findings))));
    let stalls = ClusterStalls::new(scenario.image.clone(), responses.into());
    assert_eq!(checks_on(1, &stalls), [r"other nodes: AtRisk: on node 2, it\nexpires"]);
    assert_eq!(checks_on(2, &stalls), [""; 0]);
    let listed = Vec::from_iter(stalls.findings().into_iter().map(|finding| (finding.node_id, finding.severity)));
    assert_eq!(listed, [(2, "at_risk".to_owned()), (3, "notice".to_owned())]);

    let why = stalls.explain_states(why::broker(&scenario.scene(&[]), NodeId(2)).unwrap());
    assert!(why.healthy && why.summary.ends_with(r"needs attention: it\nexpires"), "{}", why.summary);
    assert_eq!(why.what_to_do.as_deref(), Some(Code::CertificateExpires.entry().remedy));
}

#[tokio::test(start_paused = true)]
async fn a_stall_is_a_finding_about_its_partition() {
    let mut scenario = Scenario::with_brokers(3);
    scenario.create("t", &[1, 2, 3]);
    let work = Work::new(Kind::Replication, "replicate").on(partition(&scenario, "t"));
    let found = reported(&scenario, vec![(3, work, "refused")]).await.findings().remove(0);
    assert_eq!((found.node_id, &*found.code, found.subject.as_deref()), (3, "replication_stalled", Some("t-0")));
    assert_eq!(found.cause, "node 3 has failed to replicate t-0 for 10 s: refused");
}

#[tokio::test]
async fn a_warning_on_every_node_hides_no_other_finding() {
    let common = || Finding::new(Code::AclsNotEnforced, "log mode");
    let mut responses = Vec::from_iter((2..9).map(|id| (NodeId(id), Some(response_with(vec![common()])))));
    responses.push((NodeId(9), Some(response_with(vec![common(), Finding::new(Code::BatchesLost, "lost")]))));
    let checks = checks_on(1, &ClusterStalls::new(Arc::default(), responses));
    assert!(checks[0].contains("on node 9, lost") && checks[0].contains("other warnings: 5"), "{checks:?}");
}
