//! `group.state.max.bytes`: what is counted, what is refused, and what keeps working.

use super::bench::*;
use super::*;
use crate::CoordinatorError::{
    CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupMaxSizeReached, MemberIdRequired,
};
use bytes::Bytes;
use rookery_base::state_budget::{StateBudget, StateKind, StateUsage};
use rookery_protocol::error::ErrorCode::{self, InvalidCommitOffsetSize};
use rookery_testing::scenario::Scenario;
use std::time::Duration;

const LIMIT: usize = 100_000;

/// Fails over to a broker with this limit.
fn move_to_limit(bench: &mut Bench, limit: usize) {
    bench.budget = StateBudget::new(StateKind::Groups, limit);
    bench.fail_over(false);
}

fn limited() -> Bench {
    let mut bench = Bench::new();
    move_to_limit(&mut bench, LIMIT);
    bench
}

/// Commits offset 1 without a generation; the error of each partition.
fn commit_all(bench: &mut Bench, group: &str, partitions: &[i32], metadata: &str) -> Vec<Option<ErrorCode>> {
    let mut request = commit(group, -1, "", "orders", 1);
    let of = |&partition| CommittedPartition { partition, offset: 1, leader_epoch: -1, metadata: metadata.into() };
    request.topics[0].partitions = partitions.iter().map(of).collect();
    match bench.commit_offsets(request) {
        Ok(topics) => topics[0].1.iter().map(|(_, error)| error.map(ErrorCode::from)).collect(),
        Err(error) => vec![Some(error); partitions.len()],
    }
}

/// Creates groups with one offset until one is refused; returns the ids of the others.
fn fill(bench: &mut Bench) -> Vec<GroupId> {
    let ids = (0..1000).map(|n| GroupId::from(format!("group-{n:06}")));
    let created: Vec<_> = ids.take_while(|id| commit_all(bench, id, &[0], "") == [None]).collect();
    assert!(created.len() < 1000, "no group was refused");
    created
}

#[test]
fn an_empty_group_with_one_offset_is_counted_with_about_500_bytes() {
    let mut bench = limited();
    let groups = fill(&mut bench).len();
    let usage = bench.budget.usage();
    assert_eq!((usage.entries, usage.offsets), (groups, groups));
    assert!((400..=500).contains(&(usage.bytes / groups)), "{usage:?}");
}

#[test]
fn a_group_shrinks_when_its_last_member_leaves_and_keeps_its_type_and_generation() {
    let mut bench = limited();
    let member = bench.stable("g", 1).remove(0);
    bench.commit_offsets(commit("g", 1, &member.member_id, "orders", 5)).unwrap();
    assert!(bench.budget.usage().bytes > 4000);
    bench.request(leave("g", &member.member_id, None)).unwrap();
    let empty = bench.budget.usage();
    assert!(empty.bytes < 750, "with the topic's name and the offset's metadata: {empty:?}");
    bench.fail_over(false);
    assert_eq!(bench.budget.usage(), empty);
    assert_eq!(&*bench.describe("g").protocol_type, "consumer");
    assert_eq!(bench.stable("g", 1)[0].generation, 3);
}

#[test]
fn at_the_limit_new_groups_are_refused_and_existing_ones_keep_working() {
    let mut bench = limited();
    let groups = fill(&mut bench);
    let (full, log_end) = (bench.budget.usage(), bench.log_end());
    assert_eq!(commit_all(&mut bench, "group-999999", &[0], ""), [Some(InvalidCommitOffsetSize)]);
    assert_eq!(bench.request_join(join("group-999999")).error, Some(GroupMaxSizeReached));
    assert_eq!((bench.budget.usage(), bench.log_end()), (full, log_end), "a refusal leaves nothing behind");
    assert_eq!(commit_all(&mut bench, &groups[0], &[0, 1, 2], "more"), [None; 3]);
    bench.stable(&groups[1], 3);
    bench.check_counts();
}

#[test]
fn one_group_cannot_add_offsets_without_bound_and_members_still_join() {
    let mut bench = limited();
    assert_eq!(commit_all(&mut bench, "other", &[0], ""), [None]);
    let partitions: Vec<i32> = (0..1000).collect();
    let errors = commit_all(&mut bench, "g", &partitions, "");
    assert_eq!((errors[0], errors[999]), (None, Some(InvalidCommitOffsetSize)));
    assert!((LIMIT..=LIMIT + LIMIT / 8).contains(&bench.budget.usage().bytes));
    assert_eq!(commit_all(&mut bench, "g", &[999, 0], ""), [Some(InvalidCommitOffsetSize), None]);
    assert_eq!(commit_all(&mut bench, "g", &[0], &"m".repeat(4000)), [Some(InvalidCommitOffsetSize)]);
    bench.stable("other", 2);
}

#[test]
fn members_and_assignments_are_bounded_and_known_members_still_rejoin() {
    let mut bench = limited();
    let leader = bench.stable("g-1", 1).remove(0);
    let pending = || JoinGroupRequest { requires_known_member_id: true, ..join("g-2") };
    let mut errors = (0..1000).map(|_| bench.request_join(pending()).error);
    assert_eq!(errors.find(|error| *error != Some(MemberIdRequired)), Some(Some(CoordinatorLoadInProgress)));
    assert!((LIMIT..=LIMIT + LIMIT / 4).contains(&bench.budget.usage().bytes));

    let joined = bench.request_join(rejoin("g-1", &leader.member_id));
    assert_eq!((joined.error, joined.generation), (None, 2));
    let assign = |assignment| GroupRequest::Sync(sync("g-1", &joined, vec![(leader.member_id.clone(), assignment)]));
    assert_eq!(bench.request(assign(Bytes::from(vec![0; 10_000]))), Err(CoordinatorNotAvailable));
    bench.request(assign(assignment_of(&leader.member_id))).unwrap();
    let mut larger = rejoin("g-1", &leader.member_id);
    larger.protocols[0].metadata = vec![0; 10_000].into();
    assert_eq!(bench.request_join(larger).error, Some(CoordinatorLoadInProgress));
    bench.check_counts();
}

#[test]
fn a_log_far_above_the_limit_loads_and_its_groups_keep_working() {
    let mut bench = limited();
    let groups = fill(&mut bench);
    let (old_budget, stored) = (bench.budget.clone(), bench.budget.usage());
    move_to_limit(&mut bench, LIMIT / 3);
    assert_eq!((old_budget.usage(), bench.budget.usage()), (StateUsage::default(), stored));
    assert!(groups.iter().all(|group| bench.fetch(group, "orders", 0) == 1));
    assert_eq!(commit_all(&mut bench, "group-999999", &[0], ""), [Some(InvalidCommitOffsetSize)]);
    assert_eq!(commit_all(&mut bench, &groups[0], &[0, 1], ""), [None; 2]);
    bench.stable(&groups[1], 1);
}

#[test]
fn deletion_and_expiry_release_all_memory() {
    let mut bench = limited();
    let groups = fill(&mut bench);
    bench.request(GroupRequest::DeleteGroups(groups.clone())).unwrap();
    assert_eq!(bench.budget.usage(), StateUsage::default());

    assert_eq!(fill(&mut bench), groups);
    let without_topics = Scenario::with_brokers(1).image;
    bench.set_image(&without_topics);
    bench.settle();
    bench.pass(bench.config.offsets_retention_check_interval);
    assert_eq!(bench.budget.usage(), StateUsage::default());

    assert_eq!(fill(&mut bench), groups);
    bench.stable(&groups[0], 2);
    bench.pass(bench.config.offsets_retention + Duration::from_secs(3600));
    assert_eq!((bench.budget.usage(), bench.budget.warning()), (StateUsage::default(), None));
}

#[test]
fn a_leak_of_any_kind_is_refused_while_other_applications_start() {
    let leaks: [fn(&mut Bench, i32) -> bool; 3] = [
        |bench, number| commit_all(bench, &format!("leak-{number}"), &[0], "") == [None],
        |bench, number| commit_all(bench, "leak-0", &[number], "") == [None],
        |bench, _| {
            let request =
                JoinGroupRequest { requires_known_member_id: true, session_timeout_ms: 60_000, ..join("leak-0") };
            bench.request_join(request).error == Some(MemberIdRequired)
        },
    ];
    for leak in leaks {
        let mut bench = limited();
        assert!(!(0..1000).all(|number| leak(&mut bench, number)));
        assert_eq!(bench.budget.heaviest(1)[0].0.to_string(), "leak-*");
        assert_eq!(commit_all(&mut bench, "reports", &[0, 1], ""), [None; 2]);
        bench.stable("billing", 2);
        assert!(!leak(&mut bench, 1000));
        bench.check_counts();
    }
}

#[test]
fn empty_groups_without_offsets_are_deleted_before_a_group_is_refused() {
    let mut bench = Bench::new();
    bench.config.offsets_retention_check_interval = bench.config.offsets_retention;
    move_to_limit(&mut bench, LIMIT / 4);
    assert_eq!(commit_all(&mut bench, "job-0", &[0], ""), [None]);
    for number in 0..300 {
        let id = format!("job-{number}");
        let member = bench.stable(&id, 1).remove(0);
        bench.request(leave(&id, &member.member_id, None)).unwrap();
    }
    let usage = bench.budget.usage();
    bench.fail_over(false);
    assert_eq!((bench.budget.usage(), bench.budget.warning()), (usage, None));
    assert_eq!((bench.fetch("job-0", "orders", 0), bench.state("job-1")), (1, "Dead"));
}
