//! The start, lifetime, limits and cost of share-partition state.
//!
//! A partition leader *loads* the state from the coordinator, and gets a token that fences earlier
//! leaders. It then *writes* changes with rising sequence numbers. A *queue* is a share group.

use super::*;
use crate::Access;
use crate::group::share::state::calls::WRITE;
use rookery_base::state_budget::{StateBudget, StateKind};

#[test]
fn the_first_load_decides_the_start_except_in_partitions_added_later() {
    let mut f = Fixture::new(&[]);
    f.share_heartbeat(&join("m")).unwrap();
    f.bench.fail_over(false);
    f.grow("a", 5);
    assert_eq!((f.share_offset(0), f.share_offset(4).unwrap().lag(30)), (None, 30));
    assert_eq!(f.load_state(3, 30).end, end_at(30));
    assert_eq!(f.load_state(3, 40).end, end_at(30));
    assert_eq!(f.load_state(4, 30).end.offset, 0);
}

#[test]
fn a_refused_load_or_reset_creates_no_group() {
    let mut f = Fixture::new(&[]);
    let valid = f.load_request(0, 0);
    let named =
        |id: &str| LoadState { key: SharePartitionKey { group_id: id.into(), ..valid.key.clone() }, ..valid.clone() };
    for (load, expected) in [
        (LoadState { create_group: false, ..valid.clone() }, ErrorCode::GroupIdNotFound),
        (LoadState { initial: None, ..valid.clone() }, ErrorCode::GroupIdNotFound),
        (LoadState { leader_epoch: LeaderEpoch::NONE, ..valid.clone() }, ErrorCode::FencedLeaderEpoch),
        (f.load_request(4, 0), ErrorCode::UnknownTopicOrPartition),
        (f.load_request(0, -1), ErrorCode::InvalidRequest),
        (named(""), ErrorCode::InvalidGroupId),
        (named(&"x".repeat(32_768)), ErrorCode::InvalidGroupId),
    ] {
        assert_eq!(f.try_load(load), Err(expected));
    }
    assert_eq!(f.reset_offset(-1, 0), ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(f.reset_offset(0, -2), ErrorCode::InvalidRequest.code());
    assert_eq!((f.bench.log_end(), f.share_group()), (0, None));
}

#[test]
fn a_malformed_write_changes_nothing() {
    let mut f = Fixture::new(&[]);
    let token = f.load_state(0, 0).token;
    let log_end = f.bench.log_end();
    for (sequence, end, changes) in [
        (0, 10, vec![]),
        (2, 10, vec![]),
        (1, -1, vec![]),
        (1, 10, vec![finished(-1..=3)]),
        (1, 10, vec![finished(0..=10)]),
        (1, 10, vec![finished(0..=3), finished(3..=4)]),
        (1, 10, vec![StateRange { first: 5, last: 4, state: None }]),
        (1, i64::MAX, vec![finished(0..=i64::MAX)]),
    ] {
        assert_eq!(f.write_state(token, sequence, end, changes), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(f.bench.log_end(), log_end);
    f.write_state(token, 1, i64::MAX, vec![finished(1..=i64::MAX - 2)]).unwrap();
    assert_eq!(f.share_offset(0).unwrap().lag(i64::MAX), 2);
}

#[test]
fn a_deposed_coordinator_confirms_neither_a_write_nor_its_repetition() {
    let mut f = Fixture::new(&[]);
    let token = f.load_state(0, 0).token;
    f.bench.held = true;
    let mut replies = Vec::new();
    for _ in 0..2 {
        let write = WriteState { key: f.state_key(0), token, sequence: 1, end: end_at(5), changes: Vec::new() };
        replies.push(f.bench.start_call(WRITE, move |shard, now, out| shard.write_share_state(now, &write, out)));
    }
    f.bench.settle();
    f.bench.fail_over(true);
    assert!(replies.iter_mut().all(|reply| reply.try_recv() == Ok(Err(CoordinatorError::NotCoordinator))));
}

#[test]
fn a_group_without_members_never_expires() {
    let mut f = Fixture::new(&[]);
    f.load_state(0, 7);
    f.bench.pass(f.bench.config.offsets_retention * 2);
    assert_eq!(f.share_offset(0).unwrap().start_offset, 7);
}

#[test]
fn deleted_offsets_are_not_recreated_by_a_members_late_load() {
    let mut f = Fixture::new(&[]);
    assert_eq!(f.reset_offset(0, 7), 0);
    assert_eq!(f.delete_topic_offsets("a"), 0);
    f.bench.fail_over(false);
    for topic in ["a", "missing"] {
        assert_eq!(f.delete_topic_offsets(topic), ErrorCode::UnknownTopicOrPartition.code());
    }
    let late = LoadState { create_group: false, ..f.load_request(0, 9) };
    assert_eq!(f.try_load(late), Err(ErrorCode::UnknownTopicOrPartition));
}

#[test]
fn state_is_deleted_with_its_topic_but_not_by_a_coordinator_with_older_metadata() {
    let mut f = Fixture::new(&[]);
    f.delete_topic("a");
    let older = f.bench.image.clone();
    f.grow("a", 1);
    f.load_state(0, 7);
    f.bench.image = older;
    f.bench.fail_over(false);
    f.publish(&[]);
    assert_eq!(f.share_offset(0).unwrap().start_offset, 7);

    f.bench.held = true;
    f.delete_topic("a");
    f.bench.fail_over(true);
    f.bench.check_counts();
    assert_eq!(f.bench.event_loop.live_keys().len(), 1, "only the group's epoch remains");
}

#[test]
fn a_partition_is_listed_while_it_has_records_for_the_dead_letter_topic() {
    let mut f = Fixture::new(&[]);
    let token = f.load_state(0, 0).token;
    let rejected = Unfinished { dead_letter: Some(DeadLetterCause::Rejected), ..Unfinished::default() };
    f.write_state(token, 1, 5, vec![unfinished(2..=2, rejected)]).unwrap();
    f.bench.fail_over(false);
    assert_eq!(f.bench.event_loop.shard().archiving_share_partitions(), [f.state_key(0)]);
    f.write_state(token, 2, 5, vec![finished(2..=2)]).unwrap();
    assert!(f.bench.event_loop.shard().archiving_share_partitions().is_empty());
}

#[test]
fn at_the_memory_limit_writes_apply_and_report_it_and_new_partitions_are_refused() {
    let mut f = Fixture::new(&[]);
    f.bench.budget = StateBudget::new(StateKind::Groups, 20_000);
    f.bench.fail_over(false);
    let token = f.load_state(0, 0).token;
    assert_eq!(f.write_state(token, 1, 3000, (0..3000).map(waiting).collect()), Ok(StateMemory::Exhausted));
    assert_eq!(f.try_load(f.load_request(1, 0)), Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!(f.reset_offset(1, 0), ErrorCode::GroupMaxSizeReached.code());

    let loaded = f.load_state(0, 0);
    assert_eq!(loaded.unfinished.offset_count(), 3000);
    assert_eq!(f.write_state(loaded.token, 1, 3000, vec![finished(0..=2500)]), Ok(StateMemory::Available));
    f.bench.check_counts();
}

#[test]
fn a_share_partition_exceeds_a_million_ranges_only_once_every_broker_can_load_it() {
    const MOST: i64 = RANGES_MAX as i64;
    let mut f = Fixture::new(&[]);
    f.publish(&FeatureLevel::SHARE_2.as_newest());
    let token = f.load_state(0, 0).token;
    f.write_state(token, 1, MOST, (0..MOST).map(waiting).collect()).unwrap();
    assert_eq!(f.write_state(token, 2, MOST + 1, vec![waiting(MOST)]), Err(ErrorCode::GroupMaxSizeReached));
    f.publish(&[FeatureLevel::METADATA_7.record()]);
    assert_eq!(f.write_state(token, 2, MOST + 1, vec![waiting(MOST)]), Ok(StateMemory::Available));
    let sent = rmp_serde::to_vec_named(&f.load_state(0, 0)).unwrap();
    assert_eq!(rmp_serde::from_slice::<LoadedState>(&sent).unwrap().unfinished.offset_count(), MOST as u64 + 1);
}

#[test]
fn a_write_that_no_batch_could_hold_is_refused() {
    let mut f = Fixture::new(&[]);
    // The key of every page repeats the group id.
    let key = SharePartitionKey { group_id: "x".repeat(32_767).into(), ..f.state_key(0) };
    let token = f.try_load(LoadState { key: key.clone(), ..f.load_request(0, 0) }).unwrap().token;
    let before = (f.bench.log_end(), f.bench.budget.usage());
    let write =
        WriteState { key, token, sequence: 1, end: end_at(210_000), changes: (0..210_000).map(waiting).collect() };
    let result = f.bench.call(move |shard, now, out| shard.write_share_state(now, &write, out));
    assert_eq!(result, Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!((f.bench.log_end(), f.bench.budget.usage()), before);
}

#[test]
fn scattered_waiting_records_take_little_memory_and_do_not_enlarge_writes() {
    const COUNT: i64 = 100_000;
    const GAP: i64 = 5000;
    const END: i64 = COUNT * GAP;
    let mut f = Fixture::new(&[]);
    let token = f.load_state(0, 0).token;
    let changes = (0..COUNT).flat_map(|n| [waiting(n * GAP), finished(n * GAP + 1..=(n + 1) * GAP - 1)]);
    f.write_state(token, 1, END, changes.collect()).unwrap();
    assert!(f.bench.budget.usage().bytes < 16 * COUNT as usize);

    for (sequence, accepted, records) in [(2, END..=END + 499, 1), (3, END / 2..=END / 2, 2)] {
        f.write_state(token, sequence, END + 500, vec![finished(accepted)]).unwrap();
        let (first, last, batch) = f.bench.log.last().unwrap();
        assert_eq!(last - first + 1, records);
        assert!(batch.len() < 650 * records as usize, "{} bytes", batch.len());
    }
    f.bench.fail_over(false);
    let expected = (0..COUNT).filter(|n| *n != COUNT / 2).map(|n| waiting(n * GAP));
    assert!(f.load_state(0, 0).unfinished.ranges().eq(expected));
}

#[test]
fn a_queue_that_fills_the_limit_leaves_memory_for_other_groups() {
    let mut f = Fixture::new(&[]);
    f.bench.budget = StateBudget::new(StateKind::Groups, 100_000);
    f.bench.fail_over(false);
    let token = f.load_state(0, 0).token;
    let is_exhausted = (1..1000).zip(1..).any(|(round, sequence)| {
        let end = 100 * round;
        f.write_state(token, sequence, end, (end - 100..end).map(waiting).collect()) == Ok(StateMemory::Exhausted)
    });
    assert!(is_exhausted);
    assert_eq!(f.bench.budget.heaviest(1)[0].0.to_string(), GROUP);
    f.bench.stable("billing", 1);
}

#[test]
fn a_read_only_shard_withholds_only_the_offsets_of_a_group_with_an_uncommitted_change() {
    let mut f = Fixture::new(&[]);
    let id = f.state_key(0).group_id;
    let read = |f: &mut Fixture| {
        f.bench.event_loop.set_read_only(f.bench.now, true);
        let id = id.clone();
        let mut reply = f.bench.start_call(Access::Read, move |shard, _, out| shard.stable_share_offsets(&id, out));
        f.bench.event_loop.set_read_only(f.bench.now, false);
        reply.try_recv().unwrap().map(|offsets| offsets.into_values().next().flatten().unwrap().start_offset)
    };
    f.load_state(0, 7);
    f.bench.held = true;
    let other =
        LoadState { key: SharePartitionKey { group_id: "other".into(), ..f.state_key(0) }, ..f.load_request(0, 0) };
    drop(f.bench.start_call(WRITE, move |shard, now, out| shard.load_share_state(now, &other, out)));
    f.bench.settle();
    assert_eq!(read(&mut f), Ok(7));
    f.bench.fail_over(false);
    assert_eq!(read(&mut f), Ok(7));

    // A deletion leaves only tombstones.
    let deletion = delete_request("a");
    drop(f.bench.start_call(WRITE, move |shard, now, out| shard.delete_share_offsets(now, &deletion, out)));
    f.bench.settle();
    assert_eq!(read(&mut f), Err(CoordinatorError::CoordinatorLoadInProgress));
    f.bench.fail_over(false);
    assert_eq!(read(&mut f), Err(CoordinatorError::CoordinatorLoadInProgress));
}
