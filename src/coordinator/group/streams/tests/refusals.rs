//! Bad requests and limits of streams groups. Each refusal must leave the log and the group
//! unchanged.

use super::super::topology::SUBTOPOLOGIES_MAX;
use super::*;
use rookery_base::state_budget::{StateBudget, StateKind};

fn join(number: usize) -> Request {
    Client::new(number, number).request()
}

fn tasks(subtopology: &str, partition: i32) -> Option<Vec<wire::TaskIds>> {
    Some(vec![wire::TaskIds { subtopology_id: subtopology.into(), partitions: vec![partition] }])
}

fn large_pairs(count: usize) -> Vec<wire::KeyValue> {
    vec![wire::KeyValue { key: "k".repeat(30_000).into(), value: "v".repeat(30_000).into() }; count]
}

#[test]
fn malformed_heartbeats_are_invalid_requests() {
    let changes: &[fn(&mut Request)] = &[
        |request| request.group_id = "".into(),
        |request| request.member_id = " ".into(),
        |request| request.instance_id = Some("".into()),
        |request| request.rack_id = Some("".into()),
        |request| request.rebalance_timeout_ms = -1,
        |request| request.rebalance_timeout_ms = -2,
        |request| request.topology = None,
        |request| request.member_epoch = 1,
        |request| request.active_tasks = tasks("0", 0),
        |request| request.standby_tasks = None,
        |request| request.client_tags = Some(vec![wire::KeyValue::default(); 33]),
        |request| request.client_tags = Some(large_pairs(20)),
        |request| request.task_offsets = Some(vec![wire::TaskOffset::default(); 100_001]),
        |request| request.topology.as_mut().unwrap().subtopologies[0].source_topic_regex.push("in.*".into()),
        |request| *request = Client::new(0, 0).bare_request(-2),
        |request| *request = Client::new(0, 0).bare_request(-3),
    ];
    let mut f = Fixture::new(&[]);
    for (case, change) in changes.iter().enumerate() {
        let mut request = join(0);
        change(&mut request);
        assert_eq!(f.refusal(request), ErrorCode::InvalidRequest, "case {case}");
    }
}

#[test]
fn invalid_or_huge_topologies_are_refused() {
    let changes: &[fn(&mut Vec<wire::Subtopology>)] = &[
        |all| all[1].subtopology_id = "0".into(),
        |all| all[1].subtopology_id = "1".repeat(65).into(),
        |all| all[0].source_topics.clear(),
        |all| all[0].source_topics.push("__consumer_offsets".into()),
        |all| all[0].repartition_sink_topics.push("not a name".into()),
        |all| all[1].source_topics.push("input".into()),
        |all| all[1].state_changelog_topics[0].partitions = 4,
        |all| all[1].state_changelog_topics[0].topic_configs = large_pairs(20),
        |all| all[1].repartition_source_topics[0].partitions = -1,
        |all| all[1].repartition_source_topics.push(topic("never-written", 0)),
        |all| all[0].copartition_groups.push(wire::CopartitionGroup { source_topics: vec![1], ..Default::default() }),
        |all| all[0].copartition_groups.push(wire::CopartitionGroup { source_topics: vec![-1], ..Default::default() }),
        |all| {
            all[1].repartition_source_topics = vec![topic("loop", 0)];
            all[1].repartition_sink_topics = vec!["loop".into()];
        },
        |all| {
            all.extend((2..=SUBTOPOLOGIES_MAX).map(|number| wire::Subtopology {
                subtopology_id: number.to_string().into(),
                source_topics: vec![number.to_string().into()],
                ..Default::default()
            }));
        },
    ];
    let mut f = Fixture::new(&[]);
    for (case, change) in changes.iter().enumerate() {
        let mut request = join(0);
        change(&mut request.topology.as_mut().unwrap().subtopologies);
        assert_eq!(f.refusal(request), ErrorCode::StreamsInvalidTopology, "case {case}");
    }
}

#[test]
fn a_topology_update_is_refused_and_an_older_topology_is_stale() {
    let mut f = Fixture::new(&[]);
    f.stable::<1>();
    let mut changed = topology();
    changed.subtopologies.pop();
    let join_with = |epoch| Request { topology: Some(wire::Topology { epoch, ..changed.clone() }), ..join(1) };
    assert_eq!([1, 2].map(|epoch| f.refusal(join_with(epoch))), [ErrorCode::InvalidRequest; 2]);
    assert!(has_status(&f.send(join_with(0)), StatusCode::StaleTopology));
    assert_eq!(f.group().topology.subtopologies().len(), 2);
}

#[test]
fn unknown_groups_members_epochs_and_tasks_are_refused() {
    let mut f = Fixture::new(&[]);
    let stranger = Client::new(9, 9);
    assert_eq!(f.refusal(stranger.bare_request(1)), ErrorCode::GroupIdNotFound);
    let [mut client] = f.stable();
    assert_eq!([1, -1].map(|epoch| f.refusal(stranger.bare_request(epoch))), [ErrorCode::UnknownMemberId; 2]);
    for epoch in [client.epoch - 1, client.epoch + 1] {
        assert_eq!(f.refusal(client.bare_request(epoch)), ErrorCode::FencedMemberEpoch);
    }
    let report = client.request();
    assert!(report.standby_tasks.is_some());
    for active_tasks in [tasks("2", 0), tasks("0", 2), tasks("0", -1)] {
        assert_eq!(f.refusal(Request { active_tasks, ..report.clone() }), ErrorCode::InvalidRequest);
    }
}

#[test]
fn the_protocol_is_refused_before_finalization() {
    let mut f = Fixture::new(&[]);
    f.apply(MetadataRecord::FeatureLevel { name: "streams.version".into(), level: 0 });
    assert_eq!(f.refusal(join(0)), ErrorCode::UnsupportedVersion);
}

#[test]
fn a_full_streams_group_refuses_only_new_members() {
    let mut f = Fixture::new(&[("max.size", "2")]);
    f.stable::<2>();
    assert_eq!(f.refusal(join(2)), ErrorCode::GroupMaxSizeReached);
    assert!(!f.send(join(1)).active_tasks.unwrap().is_empty());
}

#[test]
fn a_full_memory_budget_stops_growth_but_not_the_takeover_of_tasks() {
    let mut f = Fixture::new(&[]);
    let mut clients = f.stable::<2>();
    f.bench.budget = StateBudget::new(StateKind::Groups, 1024);
    f.bench.fail_over(false);
    assert_eq!(f.refusal(join(2)), ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(f.refusal(Request { group_id: "other".into(), ..join(2) }), ErrorCode::GroupMaxSizeReached);
    clients[0].last_reported = None;
    let offsets = (0..1000).map(|partition| wire::TaskOffset { subtopology_id: "1".into(), partition, offset: 1 });
    f.send(Request { task_offsets: Some(offsets.collect()), ..clients[0].request() });
    assert!(f.describe().unwrap().members[0].task_offsets.is_empty());

    f.send(clients[1].bare_request(-1));
    f.converge(&mut clients[..1]);
    f.recreate_input(50);
    assert!(has_status(&f.heartbeat(&mut clients[0]), StatusCode::AssignmentDelayed));
    assert_eq!(clients[0].owned.len(), 6);
}

#[test]
fn a_member_that_changes_its_process_must_drop_its_tasks_and_rejoin() {
    let mut f = Fixture::new(&[]);
    let [mut client, _] = f.stable();
    let moved = Request { process_id: Some("process-1".into()), ..client.request() };
    assert_eq!(f.refusal(moved), ErrorCode::FencedMemberEpoch);
    let unchanged = Request { process_id: Some("process-0".into()), ..client.request() };
    assert_eq!(f.send(unchanged).member_epoch, client.epoch);
}
