//! Tests that the assignor of streams groups is complete, balanced and stable.

use super::super::assignor::{MemberSpec, SubtopologySpec, assign};
use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// One member for each entry, which is the id of its process.
fn members(processes: &[u8]) -> Vec<MemberSpec> {
    processes
        .iter()
        .map(|process| MemberSpec { process_id: process.to_string().into(), ..Default::default() })
        .collect()
}

fn stateful(tasks: i32) -> [SubtopologySpec; 1] {
    [SubtopologySpec { tasks, is_stateful: true }]
}

fn reassign(subtopologies: &[SubtopologySpec], members: &mut [MemberSpec], standbys: usize) {
    for (tasks, member) in assign(subtopologies, members, standbys).into_iter().zip(members) {
        member.previous = tasks;
    }
}

fn ids(member: &MemberSpec, role: Role) -> BTreeSet<TaskId> {
    member.previous.iter().filter(|task| task.role == role).map(|task| task.id).collect()
}

fn check_guarantees(specs: &[SubtopologySpec], members: &[MemberSpec], standbys: usize) {
    let processes: BTreeSet<_> = members.iter().map(|member| &member.process_id).collect();
    for (subtopology, spec) in (0..).zip(specs) {
        for id in (0..spec.tasks).map(|partition| TaskId { subtopology, partition }) {
            let holders = |role| members.iter().filter(move |member| member.previous.contains(&Task { id, role }));
            let standbys = if spec.is_stateful { standbys.min(processes.len() - 1) } else { 0 };
            assert_eq!((holders(Role::Active).count(), holders(Role::Standby).count()), (1, standbys));
            let used: BTreeSet<_> =
                holders(Role::Active).chain(holders(Role::Standby)).map(|m| &m.process_id).collect();
            assert_eq!(used.len(), 1 + standbys);
        }
    }
    for includes_stateless in [true, false] {
        let is_counted = |id: &TaskId| includes_stateless || specs[usize::from(id.subtopology)].is_stateful;
        let loads = members.iter().map(|member| ids(member, Role::Active).into_iter().filter(is_counted).count());
        assert!(loads.clone().max().unwrap() - loads.min().unwrap() <= 1);
    }
}

proptest! {
    #[test]
    fn assignments_are_complete_balanced_and_stable(
        specs in vec((1..12, any::<bool>()), 1..4),
        processes in vec(0..4u8, 2..8),
        standbys in 0..3usize,
    ) {
        let specs: Vec<_> = specs.into_iter().map(|(tasks, is_stateful)| SubtopologySpec { tasks, is_stateful }).collect();
        let mut members = members(&processes);
        for present in [0..1, 0..processes.len(), 1..processes.len()] {
            let members = &mut members[present];
            reassign(&specs, members, standbys);
            check_guarantees(&specs, members, standbys);
            let before: Vec<_> = members.iter().map(|member| ids(member, Role::Active)).collect();
            reassign(&specs, members, standbys);
            prop_assert!(members.iter().map(|member| ids(member, Role::Active)).eq(before));
        }
    }
}

#[test]
fn active_tasks_move_only_to_a_new_member() {
    let mut members = members(&[0, 1, 2, 3]);
    reassign(&stateful(12), &mut members[..3], 1);
    let before = members.clone();
    reassign(&stateful(12), &mut members, 1);
    assert!((0..3).all(|at| ids(&members[at], Role::Active).is_subset(&ids(&before[at], Role::Active))));
}

#[test]
fn the_tasks_of_a_lost_member_go_to_their_standbys() {
    for lost in 0..3 {
        let mut members = members(&[0, 1, 2]);
        reassign(&stateful(12), &mut members, 1);
        members.remove(lost);
        let before = members.clone();
        reassign(&stateful(12), &mut members, 1);
        for (new, old) in members.iter().zip(&before) {
            assert!((&ids(new, Role::Active) - &ids(old, Role::Active)).is_subset(&ids(old, Role::Standby)));
        }
    }
}

#[test]
fn a_task_goes_to_the_member_with_the_newest_state_on_disk() {
    let id = TaskId { subtopology: 0, partition: 0 };
    let mut members = members(&[0, 1, 2]);
    members[1].offsets.insert(id, 10);
    members[2].offsets.insert(id, 20);
    reassign(&stateful(1), &mut members, 1);
    assert!(ids(&members[2], Role::Active).contains(&id) && ids(&members[1], Role::Standby).contains(&id));
}

#[test]
fn fewer_tasks_than_threads_are_spread_over_the_processes() {
    let targets = assign(&stateful(2), &members(&[0, 0, 1, 1]), 0);
    assert_eq!(targets.iter().map(Tasks::len).collect::<Vec<_>>(), [1, 0, 1, 0]);
}

#[test]
fn standbys_are_spread_over_the_configured_client_tags() {
    let mut f = Fixture::new(&[("rack.aware.assignment.tags", "zone"), ("num.standby.replicas", "1")]);
    let mut clients = f.stable::<4>();
    assert!(has_status(&f.heartbeat(&mut clients[0]), StatusCode::MissingClientTags));
    assert_eq!(f.send_version(clients[0].request(), 0).unwrap().response.status, Some(Vec::new()));
    for zones in [["a", "a", "b", "b"], ["a", "b", "a", "b"], ["a", "b", "b", "a"]] {
        for (client, zone) in clients.iter_mut().zip(zones) {
            let client_tags = Some(vec![wire::KeyValue { key: "zone".into(), value: zone.into() }]);
            let response = f.send(Request { client_tags, ..client.request() });
            assert!(!has_status(&response, StatusCode::MissingClientTags));
            client.receive(&response);
        }
        f.converge(&mut clients);
        let copies =
            clients.iter().zip(zones).flat_map(|(client, zone)| client.owned.iter().map(move |t| (t.id, zone)));
        // The 2 stateless tasks have one copy, and the 4 stateful ones have one in each zone.
        assert_eq!(copies.collect::<BTreeSet<_>>().len(), 2 + 2 * 4);
    }
}
