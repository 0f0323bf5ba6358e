//! Kafka's rules for a share-partition: acquisition, acknowledgement, locks and the delivery limit.

use super::*;
use rookery_coordinator::group::share::DeadLetterCause;
use rookery_protocol::error::ErrorCode::{InvalidRecordState, InvalidRequest};
use std::time::Duration;

#[test]
fn only_a_strict_fetch_splits_a_batch() {
    let mut f = Fixture::new(|_| ());
    f.produce(5);
    f.produce(5);
    assert_eq!(f.fetch_up_to("a", 2, true), [0, 1]);
    assert_eq!(f.fetch_up_to("b", 2, false), [2, 3, 4]);
    assert!(f.fetch_up_to("b", 0, false).is_empty());
    assert_eq!(f.partition.take_write(), None, "acquisitions are not written");
}

#[test]
fn the_lock_limit_counts_locks_and_not_the_span_of_offsets() {
    let mut f = Fixture::new(|policy| policy.max_locks = 10);
    f.produce(100);
    assert_eq!(f.fetch_up_to("slow", 1, true), [0]);
    for first in [1, 10, 19] {
        assert_eq!(f.fetch_up_to("a", 50, true).len(), 9);
        assert_eq!((f.partition.stall(), f.partition.next_offset()), (Some(Stall::LockLimit), None));
        f.confirm("a", first..=first + 8, AckKind::Accept);
    }
    assert_eq!(f.fetch("a").len(), 19, "completing a batch stops at twice the limit");
}

#[test]
fn one_bad_acknowledgement_refuses_the_whole_request() {
    let mut f = Fixture::new(|policy| policy.renew_enabled = false);
    f.produce(4);
    f.fetch_up_to("a", 2, true);
    f.fetch_up_to("b", 1, true);
    for (bad, code) in [
        (ack(1..=2, AckKind::Accept), InvalidRecordState),
        (ack(3..=3, AckKind::Gap), InvalidRecordState),
        (ack(1..=1, RENEW), InvalidRecordState),
        (ack(0..=1, AckKind::Accept), InvalidRequest),
        (ack(RangeInclusive::new(1, i64::MIN), AckKind::Accept), InvalidRequest),
        (ack(1..=i64::MAX, AckKind::Accept), InvalidRequest),
        (ack(1..=1, AckKind::Release { delay_ms: Some(i64::MAX) }), InvalidRequest),
        (ack(1..=1, AckKind::Reject { reason: Some("x".repeat(REASON_BYTES_MAX + 1)) }), InvalidRequest),
    ] {
        let acks = [ack(0..=0, AckKind::Accept), bad];
        assert_eq!(f.partition.acknowledge(Claim::Member("a"), &acks, f.now).unwrap_err().code, code, "{acks:?}");
        assert_eq!((f.partition.counts().acquired, f.partition.take_write()), (3, None));
    }
}

#[test]
fn a_receipt_survives_renewal_but_not_redelivery() {
    let mut f = Fixture::new(|_| ());
    f.produce(1);
    let receive = |f: &mut Fixture| {
        let fetch = f.partition.begin_fetch(Holder::Receiver("w".into()), 1, true, Some(100));
        assert_eq!(fetch.lock_ms(), 100);
        Claim::Receipt(f.run(fetch).acquisition())
    };
    let first = receive(&mut f);
    assert_eq!(f.partition.end_session("w", true, f.now), None, "a receiver is not a member");
    for _ in 0..2 {
        f.advance(99);
        assert_eq!(f.partition.acknowledge(first, &[ack(0..=0, RENEW)], f.now), Ok(None));
    }
    f.advance(100);
    f.commit();
    let second = receive(&mut f);
    assert_eq!(f.partition.next_timer(f.now), Some(Duration::from_millis(100)));
    let accept = [ack(0..=0, AckKind::Accept)];
    assert_eq!(f.partition.acknowledge(first, &accept, f.now).unwrap_err().code, InvalidRecordState);
    assert!(f.partition.acknowledge(second, &accept, f.now).is_ok());
    assert_eq!(f.partition.next_timer(f.now), None);
}

#[test]
fn a_record_that_crashes_its_consumers_is_dead_lettered_alone() {
    let mut f = Fixture::new(|_| ());
    for _ in 0..8 {
        f.produce(1);
    }
    let mut crashed_fetches = Vec::new();
    while f.partition.next_offset() != Some(8) {
        let offsets = f.fetch_up_to("a", 8, false);
        if offsets.contains(&2) {
            crashed_fetches.push(offsets.len());
            f.partition.end_session("a", false, f.now);
            f.commit();
        } else {
            f.confirm("a", offsets[0]..=offsets[offsets.len() - 1], AckKind::Accept);
        }
    }
    assert_eq!(crashed_fetches, [8, 8, 8, 4, 1]);
    let letter = DeadLetter { offset: 2, delivery_count: 5, cause: DeadLetterCause::DeliveryLimit, reason: None };
    assert_eq!(f.partition.dead_letters(10), [letter]);
    assert_eq!(f.partition.take_counters().accepted, 7);
}

#[test]
fn a_rejected_record_can_be_redriven_once_it_is_archived() {
    let mut f = Fixture::new(|_| ());
    f.produce(1);
    f.fetch("a");
    f.confirm("a", 0..=0, AckKind::Reject { reason: Some("bad JSON".into()) });
    assert_eq!(f.partition.dead_letters(1)[0].reason.as_deref(), Some("bad JSON"));
    assert_eq!(f.partition.revive(0), Err(ReviveError::Busy));
    f.partition.dead_lettered(0);
    assert_eq!(f.partition.revive(0), Err(ReviveError::Busy));
    f.commit();
    assert_eq!([0, 0, 1].map(|offset| f.partition.revive(offset).unwrap().1), [true, false, false]);
    f.commit();
    f.reload();
    assert_eq!(f.fetch("a"), [0]);
}

#[test]
fn without_a_dead_letter_topic_rejected_records_are_discarded() {
    let mut f = Fixture::new(|_| ());
    f.produce(2);
    f.fetch("a");
    f.confirm("a", 0..=0, REJECT);
    f.configure(|policy| policy.dead_letter = None);
    f.confirm("a", 1..=1, REJECT);
    assert_eq!((f.stored_end.offset, f.stored.len(), f.partition.take_counters().removed), (2, 0, 1));
}

#[test]
fn the_log_start_finishes_records_but_leaves_their_locks() {
    let mut f = Fixture::new(|_| ());
    f.produce(4);
    f.produce(4);
    f.fetch_up_to("a", 2, true);
    f.partition.set_log_start(6);
    f.confirm("a", 0..=0, AckKind::Accept);
    f.confirm("a", 1..=1, RELEASE);
    assert_eq!(f.fetch("a"), [6, 7]);
    assert_eq!(f.partition.take_counters().removed, 5);
    assert_eq!(f.partition.revive(5), Err(ReviveError::Deleted));
}

#[test]
fn a_large_compaction_gap_is_one_range_and_is_not_acquired() {
    let mut f = Fixture::new(|_| ());
    let far = 1 << 40;
    f.log_end = far;
    f.produce(2).records.remove(0);
    assert_eq!(f.fetch("a"), [far + 1]);
    assert_eq!(f.partition.take_write().unwrap().changes, [StateRange { first: 0, last: far, state: None }]);
}

#[test]
fn offsets_that_a_truncated_log_reuses_stay_unfinished_through_the_next_failover() {
    let mut f = Fixture::new(|_| ());
    f.produce(4);
    f.fetch("a");
    f.confirm("a", 0..=3, AckKind::Accept);
    f.reload();
    f.partition.truncate(StateEnd { offset: 2, epoch: None });
    assert!(f.fetch("a").is_empty(), "the truncation is written first");
    f.commit();
    assert_eq!(f.fetch("a"), [2, 3]);
    f.confirm("a", 3..=3, AckKind::Accept);
    f.reload();
    assert_eq!(f.fetch("a"), [2]);
}

#[test]
fn a_late_acknowledgement_of_a_finished_record_does_not_void_the_timely_ones() {
    for late in [AckKind::Accept, RELEASE, REJECT, RENEW] {
        let mut f = Fixture::new(|_| ());
        f.produce(1);
        assert_eq!(f.fetch("slow"), [0]);
        f.advance(f.partition.policy().lock_duration_ms);
        f.commit();
        assert_eq!(f.fetch("other"), [0]);
        f.confirm("other", 0..=0, AckKind::Accept);
        f.produce(3);
        assert_eq!(f.fetch("slow"), [1, 2, 3]);
        let acks = [ack(0..=0, late), ack(1..=3, AckKind::Accept)];
        f.partition.acknowledge(Claim::Member("slow"), &acks, f.now).unwrap();
        f.commit();
        assert_eq!((f.stored.len(), f.partition.take_counters().accepted), (0, 4));
        f.confirm("slow", 0..=3, RELEASE);
        assert!(f.fetch("other").is_empty());
    }
}

#[test]
fn a_record_that_holds_the_start_offset_does_not_make_late_acknowledgements_fail() {
    let mut f = Fixture::new(|_| ());
    f.produce(4);
    assert_eq!(f.fetch_up_to("stuck", 1, true), [0]);
    assert_eq!(f.fetch_up_to("other", 1, true), [1]);
    f.confirm("other", 1..=1, AckKind::Accept);
    assert_eq!(f.fetch("slow"), [2, 3]);
    let foreign = f.partition.acknowledge(Claim::Member("slow"), &[ack(0..=3, AckKind::Accept)], f.now);
    assert_eq!(foreign.unwrap_err().code, InvalidRecordState);
    f.confirm("slow", 1..=3, AckKind::Accept);
    assert_eq!(f.stored.keys().collect::<Vec<_>>(), [&0]);
}

#[test]
fn an_acknowledgement_that_spans_the_log_start_applies_to_the_locks_that_remain() {
    let mut f = Fixture::new(|_| ());
    f.produce(2);
    assert_eq!(f.fetch("other"), [0, 1]);
    let far = 1 << 40;
    f.log_end = far;
    f.produce(2);
    f.partition.set_log_start(far);
    assert_eq!(f.fetch("a"), [far, far + 1]);
    f.partition.acknowledge(Claim::Member("a"), &[ack(0..=far + 1, AckKind::Accept)], f.now).unwrap();
    assert_eq!(f.partition.take_write().unwrap().changes, [StateRange { first: 2, last: far + 1, state: None }]);
    assert_eq!(f.partition.counts().acquired, 2, "the other member keeps its locks");
}

#[test]
fn a_receipt_of_a_finished_record_is_stale() {
    let mut f = Fixture::new(|_| ());
    f.produce(1);
    let fetch = f.partition.begin_fetch(Holder::Receiver("w".into()), 1, true, None);
    let receipt = Claim::Receipt(f.run(fetch).acquisition());
    let accept = [ack(0..=0, AckKind::Accept)];
    f.partition.acknowledge(receipt, &accept, f.now).unwrap();
    f.commit();
    assert_eq!(f.partition.acknowledge(receipt, &accept, f.now).unwrap_err().code, InvalidRecordState);
}
