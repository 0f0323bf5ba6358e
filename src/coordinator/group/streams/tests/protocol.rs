//! Tests the membership, timers, configs and offsets of streams groups, and the other group APIs.

use super::*;
use crate::CoordinatorError;
use crate::group::{GroupRequest, GroupResponse};
use std::collections::{BTreeMap, BTreeSet};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn the_first_task_assignment_waits_for_the_initial_delay() {
    let mut f = Fixture::new(&[("initial.rebalance.delay.ms", "2000")]);
    let mut clients = [Client::new(0, 0), Client::new(1, 1)];
    for (client, remaining) in clients.iter_mut().zip([2000, 1000]) {
        let response = f.heartbeat(client);
        assert!(has_status(&response, StatusCode::AssignmentDelayed) && client.owned.is_empty());
        assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (1, remaining));
        f.bench.pass(SECOND);
    }
    assert_eq!(f.group().state_name(), "Assigning");
    for client in &mut clients {
        assert_eq!(f.heartbeat(client).status, Some(Vec::new()));
        assert_eq!(client.owned.len(), 3);
    }
}

#[test]
fn a_stable_group_writes_nothing_and_repeats_nothing() {
    let mut f = Fixture::new(&[]);
    let [mut client] = f.stable();
    f.heartbeat(&mut client);
    let log_end = f.bench.log_end();
    f.cluster.create("unrelated", &[1]);
    f.bench.set_image(&f.cluster.image);
    let response = f.heartbeat(&mut client);
    assert_eq!((response.active_tasks, response.partitions_by_user_endpoint), (None, None));
    f.bench.fail_over(false);
    f.heartbeat(&mut client);
    assert_eq!(f.bench.log_end(), log_end);
}

#[test]
fn a_member_that_does_not_revoke_in_time_is_removed_also_after_a_failover() {
    let mut f = Fixture::new(&[]);
    let [mut slow] = f.stable();
    let mut new = Client::new(1, 1);
    f.heartbeat(&mut new);
    f.heartbeat(&mut slow);
    f.bench.fail_over(false);
    f.bench.pass(29 * SECOND);
    f.heartbeat(&mut slow);
    f.heartbeat(&mut new);
    assert_eq!((f.group().state_name(), new.owned.len()), ("Reconciling", 0));
    f.bench.pass(SECOND);
    assert_eq!(f.refusal(slow.request()), ErrorCode::UnknownMemberId);
    f.heartbeat(&mut new);
    assert_eq!(new.owned.len(), 6);
}

#[test]
fn a_task_that_its_member_is_still_starting_does_not_move() {
    let mut f = Fixture::new(&[]);
    let [mut first] = f.stable();
    first.starting = first.owned.clone();
    first.last_reported = None;
    let mut second = Client::new(1, 1);
    f.heartbeat(&mut second);
    f.heartbeat(&mut first);
    f.heartbeat(&mut second);
    assert_eq!((first.assigned.len(), second.assigned.len()), (6, 0));
    f.converge(&mut [first, second]);
}

#[test]
fn a_task_that_is_resent_after_a_lost_response_does_not_move_while_it_starts() {
    let mut f = Fixture::new(&[]);
    let mut first = Client::new(0, 0);
    f.heartbeat(&mut first);
    let lost = f.send(first.request());
    assert!(lost.active_tasks.is_some() && first.owned.is_empty());
    f.bench.pass(30 * SECOND);
    first.last_reported = None;
    f.heartbeat(&mut first);

    first.starting = first.owned.clone();
    first.last_reported = None;
    let mut second = Client::new(1, 1);
    f.heartbeat(&mut second);
    f.heartbeat(&mut first);
    f.heartbeat(&mut second);
    assert_eq!((first.assigned.len(), second.assigned.len()), (6, 0));
}

#[test]
fn the_short_heartbeat_interval_grows_with_the_group() {
    let mut f = Fixture::new(&[]);
    for members in 1..=110 {
        let response = f.heartbeat(&mut Client::new(members, 0));
        assert_eq!(response.heartbeat_interval_ms as usize, members.max(100));
    }
}

#[test]
fn streams_timeouts_follow_the_broker_and_the_bounded_group_configs() {
    for (group_value, interval, heartbeat, session) in [(None, 2, 3, 30), (Some(1), 1, 2, 25), (Some(99_000), 3, 4, 35)]
    {
        let mut f = Fixture::new(&[
            ("assignment.interval.ms", "2000"),
            ("min.assignment.interval.ms", "1000"),
            ("max.assignment.interval.ms", "3000"),
            ("heartbeat.interval.ms", "3000"),
            ("min.heartbeat.interval.ms", "2000"),
            ("max.heartbeat.interval.ms", "4000"),
            ("session.timeout.ms", "30000"),
            ("min.session.timeout.ms", "25000"),
            ("max.session.timeout.ms", "35000"),
        ]);
        if let Some(value) = group_value {
            for name in ["assignment.interval.ms", "heartbeat.interval.ms", "session.timeout.ms"] {
                f.set_group_config(name, value);
            }
        }
        let [mut client] = f.stable();
        f.recreate_input(70);
        for _ in 0..=interval {
            f.heartbeat(&mut client);
            assert_eq!(client.owned.len(), 6);
            f.bench.pass(SECOND);
        }
        assert_eq!(f.heartbeat(&mut client).heartbeat_interval_ms, 100);
        assert_eq!(client.owned.len(), 74);
        f.bench.pass(20 * SECOND);
        assert_eq!(f.heartbeat(&mut client).heartbeat_interval_ms, heartbeat * 1000);
        f.bench.pass((session - 1) * SECOND);
        assert_eq!(f.group().state_name(), "Stable");
        f.bench.pass(SECOND);
        assert_eq!(f.group().state_name(), "Empty");
    }
}

#[test]
fn standby_replicas_follow_the_broker_and_the_bounded_group_config() {
    let mut f = Fixture::new(&[("num.standby.replicas", "1"), ("max.standby.replicas", "1")]);
    let mut clients = f.stable::<3>();
    let standbys = |clients: &[Client]| clients.iter().flat_map(|client| client.tasks(Role::Standby)).count();
    assert_eq!(standbys(&clients), 4);
    for (value, expected) in [(0, 0), (2, 4)] {
        f.set_group_config("num.standby.replicas", value);
        f.converge(&mut clients);
        assert_eq!(standbys(&clients), expected);
    }
}

#[test]
fn a_static_member_returns_to_its_tasks_without_a_rebalance() {
    let mut f = Fixture::new(&[]);
    let mut clients = [Client::new(0, 0).with_instance("a"), Client::new(1, 1)];
    f.converge(&mut clients);
    let [old, _] = &mut clients;
    let mut new = Client::new(2, 0).with_instance("a");
    assert_eq!(f.refusal(new.request()), ErrorCode::UnreleasedInstanceId);
    assert_eq!(f.send(old.bare_request(-2)).member_epoch, -2);
    f.bench.fail_over(false);
    f.heartbeat(&mut new);
    assert_eq!((new.epoch, &new.owned, f.group().state_name()), (old.epoch, &old.owned, "Stable"));
    assert_eq!(f.refusal(old.request()), ErrorCode::FencedInstanceId);
    assert_eq!(f.refusal(new.with_instance("b").request()), ErrorCode::UnknownMemberId);
}

#[test]
fn a_shutdown_request_lasts_until_every_member_has_left() {
    let mut f = Fixture::new(&[]);
    let mut clients = [Client::new(0, 0), Client::new(1, 1).with_instance("a")];
    f.converge(&mut clients);
    f.send(Request { shutdown_application: true, ..clients[0].bare_request(-1) });
    assert!(has_status(&f.heartbeat(&mut clients[1]), StatusCode::ShutdownApplication));
    f.send(clients[1].bare_request(-2));
    assert!(!has_status(&f.heartbeat(&mut Client::new(2, 2)), StatusCode::ShutdownApplication));
}

#[test]
fn an_endpoint_lists_the_partitions_of_all_its_threads() {
    let mut f = Fixture::new(&[]);
    let mut clients = [Client::new(0, 7), Client::new(1, 7)];
    f.converge(&mut clients);
    f.heartbeat(&mut clients[0]);
    let [endpoint] = &clients[0].endpoints[..] else { panic!("{:?}", clients[0].endpoints) };
    let partitions: Vec<_> = endpoint.active_partitions.iter().map(|p| (&*p.topic, p.partitions.clone())).collect();
    assert_eq!(partitions, [("input", vec![0, 1]), ("app-repartition", vec![0, 1, 2, 3])]);
    assert_eq!(endpoint.user_endpoint.port, 7);
}

#[test]
fn describe_shows_derived_counts_both_assignments_and_task_offsets() {
    let mut f = Fixture::new(&[]);
    f.stable::<1>();
    let task_offsets = Some(vec![wire::TaskOffset { subtopology_id: "1".into(), partition: 3, offset: 42 }]);
    f.send(Request { task_offsets, ..Client::new(1, 1).request() });
    let group = f.describe().unwrap();
    assert_eq!(group.topology.unwrap().subtopologies.unwrap()[1].state_changelog_topics[0].partitions, 4);
    let new = &group.members[1];
    assert_eq!((&*new.process_id, new.task_offsets[0].offset, &new.instance_id), ("process-1", 42, &None));
    assert!(new.assignment.active_tasks.is_empty());
    assert_eq!(new.target_assignment.active_tasks[1].partitions, [2, 3]);
}

#[test]
fn commits_and_fetches_are_checked_against_the_member_and_its_tasks() {
    let mut f = Fixture::new(&[]);
    let [first] = f.stable();
    let old_epoch = first.epoch;
    let mut clients = [first, Client::new(1, 1)];
    f.converge(&mut clients);
    let [kept, moved] = clients.each_ref().map(|client| client.tasks(Role::Active)[0]);
    let Client { id, epoch, .. } = clients[0].clone();
    let stale = Err(ErrorCode::StaleMemberEpoch);
    assert_eq!(
        [old_epoch - 1, old_epoch, epoch, epoch + 1].map(|e| f.check_commit(&id, e, kept)),
        [stale, Ok(()), Ok(()), stale]
    );
    assert_eq!([old_epoch, epoch].map(|epoch| f.check_commit(&id, epoch, moved)), [stale; 2]);
    assert_eq!(f.check_commit("", -1, kept), Ok(()));

    let group = f.group();
    let plain = |member: &str, epoch, api_version| {
        let commit = bench::commit(GROUP, epoch, member, "input", 1);
        group.validate_commit(&Committer { transactional: false, api_version, commit: &commit })
    };
    assert_eq!([plain(&id, epoch, 9), plain(&id, epoch, 8)], [Ok(()), Err(ErrorCode::UnsupportedVersion)]);
    assert_eq!([plain("", -1, 9), group.validate_fetch(Some("x"), epoch)], [Err(ErrorCode::UnknownMemberId); 2]);
    assert_eq!([epoch, old_epoch].map(|epoch| group.validate_fetch(Some(&id), epoch)), [Ok(()), stale]);
    assert_eq!(["input", "app-repartition", "other"].map(|topic| group.uses_topic(topic)), [true, true, false]);
}

#[test]
fn only_an_empty_group_changes_its_protocol_and_it_keeps_its_offsets() {
    let mut f = Fixture::new(&[]);
    let classic = f.bench.stable(GROUP, 1).remove(0);
    let commit = bench::commit(GROUP, classic.generation, &classic.member_id, "input", 7);
    f.bench.commit_offsets(commit).unwrap();
    assert_eq!(f.refusal(Client::new(0, 0).request()), ErrorCode::GroupIdNotFound);
    f.bench.request(bench::leave(GROUP, &classic.member_id, None)).unwrap();

    let [client] = f.stable();
    f.bench.fail_over(false);
    assert_eq!(f.bench.request_join(bench::join(GROUP)).error, Some(CoordinatorError::InconsistentGroupProtocol));
    f.send(client.bare_request(-1));
    f.bench.stable(GROUP, 1);
    f.bench.fail_over(false);
    assert_eq!((f.describe(), f.bench.fetch(GROUP, "input", 0)), (None, 7));
}

#[test]
fn deleting_an_empty_group_removes_all_its_records_and_memory() {
    let mut f = Fixture::new(&[]);
    let [client] = f.stable();
    let delete = |f: &mut Fixture| match f.bench.request(GroupRequest::DeleteGroups(vec![GROUP.into()])) {
        Ok(GroupResponse::DeleteGroups(results)) => results[0].1,
        other => panic!("{other:?}"),
    };
    assert_eq!(delete(&mut f), Some(CoordinatorError::NonEmptyGroup));
    f.send(client.bare_request(-1));
    assert_eq!(delete(&mut f), None);
    let latest: BTreeMap<_, _> = f.bench.records().into_iter().map(|record| (record.key, record.value)).collect();
    // The second byte of a key is its record type. These are Kafka's types for streams groups.
    assert_eq!(latest.keys().map(|key| key[1]).collect::<BTreeSet<_>>(), [17, 19, 20, 21, 22, 23].into());
    assert!(latest.values().all(Option::is_none));
    assert_eq!(f.bench.budget.usage().bytes, 0);
}

#[test]
fn retention_starts_when_the_last_idle_member_leaves() {
    let mut f = Fixture::new(&[]);
    f.bench.shorten_retention();
    f.bench.commit_offsets(bench::commit(GROUP, -1, "", INPUTS[0], 7)).unwrap();
    let [client] = f.stable();
    f.bench.pass(Duration::from_secs(20));
    f.send(client.bare_request(-1));
    f.bench.assert_retention_starts(GROUP, INPUTS[0]);
}

#[test]
fn the_event_loop_shares_the_endpoints_and_later_changes_do_not_reach_the_response() {
    let mut f = Fixture::new(&[]);
    let [mut outdated, leaving] = f.stable();
    let expected = f.group().endpoints().to_wire();
    outdated.endpoint_epoch = 0;
    let beat = Heartbeat::new(outdated.request(), 1, "client", "/127.0.0.1").unwrap();
    let outcome = f.bench.call(move |shard, now, out| shard.streams_heartbeat(now, beat, out)).unwrap();
    assert_eq!(Arc::strong_count(f.group().members.hosted_tasks()), 2);
    f.send(leaving.bare_request(-1));
    assert_eq!((expected.len(), f.group().endpoints().to_wire().len()), (2, 1));
    assert_eq!(outcome.with_endpoints().response.partitions_by_user_endpoint, Some(expected));
}
