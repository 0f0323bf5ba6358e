//! Records that wait: backoff, delays and key order.

use super::*;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;

fn produce_with(f: &mut Fixture, key: Option<&str>, headers: &[(&str, &str)]) {
    let headers = || headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
    f.append(1, |offset| RecordInfo::new(offset, key.map(str::as_bytes), headers()));
}

#[test]
fn a_wrong_wall_clock_neither_shortens_a_backoff_nor_strands_the_record() {
    let mut f = Fixture::new(|policy| {
        policy.backoff.initial_ms = 1_000;
        policy.backoff.max_ms = 1_000;
    });
    f.produce(1);
    f.fetch("a");
    f.confirm("a", 0..=0, RELEASE);
    f.now.wall_ms += HOUR_MS;
    f.advance(999);
    assert!(f.fetch("a").is_empty());
    f.now.wall_ms -= 2 * HOUR_MS;
    f.reload();
    f.advance(1_001);
    assert_eq!(f.fetch("a"), [0]);
}

#[test]
fn a_group_delay_needs_no_state_and_a_future_timestamp_blocks_nothing() {
    let mut f = Fixture::new(|policy| policy.delivery_delay_ms = 100);
    f.produce(1).timestamp += HOUR_MS;
    f.produce(2);
    assert!(f.fetch("a").is_empty());
    assert_eq!((f.partition.counts().delayed, f.partition.stall()), (1, Some(Stall::GroupDelay)));
    assert_eq!(f.partition.next_timer(f.now), Some(Duration::from_millis(100)));
    f.advance(100);
    assert_eq!(f.fetch("a"), [1, 2]);
    f.configure(|policy| policy.delivery_delay_ms = 0);
    assert_eq!(f.fetch("a"), [0]);
}

#[test]
fn a_delay_header_is_never_shortened() {
    let mut f = Fixture::new(|policy| policy.header_delays = true);
    let in_three_days = (f.now.wall_ms + 72 * HOUR_MS).to_string();
    let in_a_year = rookery_api::rfc3339(f.now.wall_ms + 8760 * HOUR_MS);
    for value in [in_three_days.as_str(), in_a_year.as_str(), "1", "", "-5", "2020-01-01T00:00:00+01:00"] {
        produce_with(&mut f, None, &[(rookery_base::DELIVER_AT_HEADER, value)]);
    }
    assert_eq!(f.fetch("a"), [2, 3, 4, 5]);
    f.confirm("a", 2..=5, AckKind::Accept);
    for (offset, hours) in [(0, 72), (1, 8760 - 72)] {
        f.reload();
        f.advance(hours * HOUR_MS - 1);
        assert!(f.fetch("a").is_empty());
        f.advance(1);
        assert_eq!(f.fetch("a"), [offset]);
        f.confirm("a", offset..=offset, AckKind::Accept);
    }
}

#[test]
fn a_record_with_a_malformed_delay_is_neither_delivered_nor_discarded() {
    for has_dead_letters in [true, false] {
        let mut f = Fixture::new(|policy| {
            policy.header_delays = true;
            policy.dead_letter.take_if(|_| !has_dead_letters);
        });
        for value in ["tomorrow", "2030-01-01T00:00:00", "1900000000", "1900000000000000", "0"] {
            produce_with(&mut f, None, &[(rookery_base::DELIVER_AT_HEADER, value)]);
        }
        assert_eq!(f.fetch("a"), [4]);
        assert_eq!(f.partition.take_counters().malformed_delays, 4);
        f.confirm("a", 4..=4, AckKind::Accept);
        f.reload();
        f.advance(1_000_000 * HOUR_MS);
        assert!(f.fetch("a").is_empty());
        let waiting = (f.partition.dead_letters(10).len(), f.partition.counts().delayed);
        assert_eq!(waiting, if has_dead_letters { (4, 0) } else { (0, 4) });
    }
}

#[test]
fn a_malformed_delay_ends_once_the_group_has_a_dead_letter_topic_or_discards() {
    for discards in [true, false] {
        let mut dead_letter = None;
        let mut f = Fixture::new(|policy| {
            policy.header_delays = true;
            dead_letter = policy.dead_letter.take();
        });
        for value in ["tomorrow", "9999-12-31T23:59:59.999Z", "9999-12-31T23:00:00-01:00"] {
            produce_with(&mut f, None, &[(rookery_base::DELIVER_AT_HEADER, value)]);
        }
        assert!(f.fetch("a").is_empty());
        f.commit();
        f.reload();
        let listed = f.partition.list(0, 10, None, f.now);
        assert_eq!(Vec::from_iter(listed.iter().map(RecordSummary::has_malformed_delay)), [true, false, false]);
        f.configure(|policy| if discards { policy.discards = true } else { policy.dead_letter = dead_letter });
        f.commit();
        assert!(f.fetch("a").is_empty());
        assert_eq!((f.partition.dead_letters(10).len(), f.partition.counts().delayed), (usize::from(!discards), 2));
    }
}

#[test]
fn the_ordering_header_overrides_the_key_and_records_without_either_are_unordered() {
    let mut f = Fixture::new(|policy| policy.key_ordering = true);
    produce_with(&mut f, Some("x"), &[]);
    produce_with(&mut f, Some("y"), &[(ORDERING_KEY_HEADER, "x")]);
    produce_with(&mut f, Some("y"), &[]);
    f.produce(2);
    assert_eq!(f.fetch("a"), [0, 2, 3, 4]);
    f.confirm("a", 0..=0, AckKind::Accept);
    assert_eq!(f.fetch("b"), [1]);
}

#[test]
fn an_inspection_names_the_record_and_consumer_behind_a_stall() {
    let mut f = Fixture::new(|policy| {
        policy.key_ordering = true;
        policy.max_waiting = 3;
    });
    ["cold", "hot", "hot", "hot", "hot", "other"].into_iter().for_each(|key| produce_with(&mut f, Some(key), &[]));
    assert_eq!(f.fetch("a"), [0, 1]);
    assert!(f.partition.holds_locks("a") && !f.partition.holds_locks("b"));
    f.advance(1_000);
    let inspection = f.partition.inspect(f.now);
    assert_eq!((inspection.stall, inspection.end_offset), (Some(Stall::WaitingLimit), 5));
    let HotKey { head, blocked } = inspection.hot_key.unwrap();
    assert_eq!((head.offset, head.held_ms, head.remaining_ms, blocked), (1, Some(1_000), Some(29_000), 3));
    assert_eq!(head.holder, Some(Holder::Member("a".into())));
    let listed = f.partition.list(0, 1, Some(RecordState::Blocked), f.now);
    assert_eq!((listed.len(), listed[0].offset, listed[0].blocked_by), (1, 2, Some(1)));
}

#[test]
fn the_memory_limit_stops_new_records_but_not_redeliveries() {
    let mut f = Fixture::new(|_| ());
    f.produce(4);
    f.partition.set_memory_limit(f.partition.memory_bytes() + 1);
    assert_eq!(f.fetch("a"), [0]);
    assert_eq!(f.partition.stall(), Some(Stall::Memory));
    f.confirm("a", 0..=0, RELEASE);
    assert_eq!(f.fetch("a"), [0]);
    f.confirm("a", 0..=0, AckKind::Accept);
    assert_eq!(f.fetch("a"), [1]);
}

#[test]
fn a_full_key_ordered_backlog_is_stalled_only_while_no_record_finishes() {
    let mut f = Fixture::new(|policy| {
        policy.key_ordering = true;
        policy.max_waiting = 3;
    });
    (0..10).for_each(|_| produce_with(&mut f, Some("k"), &[]));
    f.fetch("a");
    f.confirm("a", 0..=0, AckKind::Accept);
    f.advance(20_000);
    assert_eq!((f.fetch("a"), f.partition.stall()), (vec![1], None));
    f.advance(10_000);
    assert_eq!(f.partition.stall(), Some(Stall::WaitingLimit));
}

#[test]
fn a_loaded_state_without_memory_for_its_keys_drains_in_order() {
    let mut f = Fixture::new(|policy| policy.key_ordering = true);
    for _ in 0..30 {
        f.append(100, |offset| RecordInfo::new(offset, Some(&[(offset % 100) as u8]), []));
    }
    f.fetch("a");
    f.confirm("a", 0..=99, AckKind::Accept);
    f.reload();
    f.partition.set_memory_limit(0);
    for first in (100..3000).step_by(100) {
        assert_eq!(f.fetch("a"), Vec::from_iter(first..first + 100));
        assert!(f.partition.records.keyed() <= 1100);
        f.confirm("a", first..=first + 99, AckKind::Accept);
    }
}

#[test]
fn delayed_records_do_not_block_a_loaded_state_without_memory() {
    let mut f = Fixture::new(|policy| {
        policy.key_ordering = true;
        policy.header_delays = true;
    });
    let later = (f.now.wall_ms + HOUR_MS).to_string();
    (0..1100).for_each(|_| produce_with(&mut f, Some("late"), &[(rookery_base::DELIVER_AT_HEADER, later.as_str())]));
    (0..10).for_each(|_| produce_with(&mut f, Some("due"), &[]));
    assert_eq!(f.fetch("a"), [1100]);
    f.confirm("a", 1100..=1100, AckKind::Accept);
    f.reload();
    f.partition.set_memory_limit(0);
    assert_eq!(f.fetch("a"), [1101]);
    assert!(f.partition.take_key_overdraft());
    assert!(!f.partition.take_key_overdraft());
    f.partition.acknowledge(Claim::Member("a"), &[ack(1101..=1101, AckKind::Accept)], f.now).unwrap();
    assert!(f.fetch("a").is_empty());
    assert_eq!(f.partition.records.keyed(), 1101, "no key is read during a commit");
    f.commit();
    assert_eq!(f.fetch("a"), [1102]);
}
