//! Tests the administration checkers, each on a history with an anomaly and on similar valid ones.

use crate::administration::{Batch, Confirmation, Deletion, Event, KEPT_PARTITION, Log, PURGED, Partition};
use crate::checkers::all;
use crate::checkers::testing::HistoryBuilder;
use crate::facts::Facts;
use crate::history::{Offset, Op, Phase, Value};
use std::ops::Range;
use uuid::Uuid;

const CONFIRMED: Option<Confirmation> = Some(Confirmation { epoch: 1, in_sync: 2 });
const CLEAN: [&str; 0] = [];

fn partition(id: u128) -> Partition {
    Partition { topic: "t".to_owned(), id: Uuid::from_u128(id), p: 0 }
}

/// Topic id 1, with the values 100 to 105 acknowledged at the offsets 0 to 5.
fn written() -> HistoryBuilder {
    HistoryBuilder::default().batch(1, 100..103, Some(0)).batch(1, 103..106, Some(3))
}

/// A final read of topic id 1 with part of those values.
fn log(offsets: Range<Offset>) -> Log {
    let rows = offsets.clone().map(|o| (o, 100 + o)).collect();
    Log { partition: partition(1), is_final: true, since: 0, leader: 1, epoch: 1, offsets, rows, serves_deleted: false }
}

/// A final read of topic id 2.
fn successor(rows: &[(Offset, Value)]) -> Log {
    let offsets = rows.first().map_or(0, |(o, _)| *o)..rows.last().map_or(0, |(o, _)| o + 1);
    Log { partition: partition(2), rows: rows.to_vec(), ..log(offsets) }
}

impl HistoryBuilder {
    fn operator(self, event: Event) -> Self {
        self.by("operator", Op::Administration(event))
    }

    fn batch(self, id: u128, values: Range<Value>, o: Option<Offset>) -> Self {
        self.operator(Event::Batch(Batch { partition: partition(id), values, o }))
    }

    fn delete_records(self, o: Offset, confirmed: Option<Confirmation>) -> Self {
        let since = self.t + 1;
        self.operator(Event::Deletion(Deletion { partition: partition(1), since, o, confirmed }))
    }

    fn delete_topic(self, is_confirmed: bool) -> Self {
        self.operator(Event::TopicDeletion { id: partition(1).id, is_confirmed })
    }

    fn read_log(self, log: Log) -> Self {
        let since = self.t + 1;
        self.operator(Event::Log(Log { since, ..log }))
    }

    fn consume(self, p: i32, rows: &[(Offset, Value)]) -> Self {
        let event = Event::Delivery { consumer: "c".to_owned(), topic: "t".to_owned(), p, rows: rows.to_vec() };
        self.by("consumer", Op::Administration(event))
    }

    fn change_group(self, o: Offset, is_confirmed: bool) -> Self {
        self.operator(Event::GroupChange { group: "g".to_owned(), offsets: vec![(0, o)], is_confirmed })
    }

    fn read_group(self, o: Offset) -> Self {
        self.operator(Event::GroupOffsets { group: "g".to_owned(), offsets: vec![o] })
    }

    fn anomaly_names(&self) -> Vec<&'static str> {
        all(&Facts::of(&self.history)).iter().map(|anomaly| anomaly.name).collect()
    }
}

#[test]
fn a_log_may_start_at_the_requested_offset_and_no_later() {
    assert_eq!(written().delete_records(4, CONFIRMED).read_log(log(4..6)).anomaly_names(), CLEAN);
    assert_eq!(written().delete_records(4, CONFIRMED).read_log(log(5..6)).anomaly_names(), ["admin-lost"]);
    assert_eq!(written().read_log(log(4..6)).delete_records(4, CONFIRMED).anomaly_names(), ["admin-lost"]);
}

#[test]
fn a_deletion_with_an_unknown_outcome_may_happen_or_not() {
    let builder = written().delete_records(4, None).read_log(log(0..6)).read_log(log(4..6));
    assert_eq!(builder.anomaly_names(), CLEAN);
}

#[test]
fn only_a_deletion_with_an_unknown_outcome_can_reach_the_next_topic() {
    let builder = |confirmed| {
        let recreated = written().delete_records(1, confirmed).delete_topic(true).batch(2, 200..202, Some(0));
        recreated.read_log(successor(&[(1, 201)])).anomaly_names()
    };
    assert_eq!(builder(None), CLEAN);
    assert_eq!(builder(CONFIRMED), ["admin-lost"]);
}

#[test]
fn retention_may_empty_a_log_but_not_shorten_its_end() {
    let expired = || written().operator(Event::Expiry { topic: "t".to_owned() });
    assert_eq!(expired().read_log(log(6..6)).anomaly_names(), CLEAN);
    assert_eq!(expired().read_log(log(3..3)).anomaly_names(), ["admin-lost"]);
}

#[test]
fn only_a_final_read_must_reach_the_last_acknowledged_record() {
    assert_eq!(written().read_log(Log { is_final: false, ..log(0..3) }).anomaly_names(), CLEAN);
    assert_eq!(written().read_log(log(0..3)).anomaly_names(), ["admin-lost"]);
    let gap = Log { is_final: false, rows: vec![(0, 100), (2, 102)], ..log(0..3) };
    assert_eq!(written().read_log(gap).anomaly_names(), ["admin-lost"]);
}

#[test]
fn a_topic_id_may_only_vanish_after_a_request() {
    assert_eq!(written().delete_topic(false).read_log(successor(&[])).anomaly_names(), CLEAN);
    assert_eq!(written().read_log(successor(&[])).anomaly_names(), ["admin-lost"]);
}

#[test]
fn deleted_records_must_not_return() {
    let deleted = || written().delete_records(4, CONFIRMED);
    assert_eq!(deleted().read_log(log(3..6)).anomaly_names(), ["deleted-returned"]);
    assert_eq!(deleted().read_log(Log { serves_deleted: true, ..log(4..6) }).anomaly_names(), ["deleted-returned"]);
    assert_eq!(written().read_log(log(0..6)).delete_records(4, CONFIRMED).anomaly_names(), CLEAN);
}

#[test]
fn a_deposed_leader_or_an_eligible_replica_may_have_missed_a_deletion() {
    let deposed = Log { is_final: false, epoch: 0, ..log(0..6) };
    assert_eq!(written().delete_records(4, CONFIRMED).read_log(deposed).anomaly_names(), CLEAN);
    let alone = Some(Confirmation { epoch: 1, in_sync: 1 });
    assert_eq!(written().delete_records(4, alone).read_log(log(0..6)).anomaly_names(), CLEAN);
}

#[test]
fn a_deleted_topic_must_not_return() {
    assert_eq!(written().delete_topic(true).read_log(log(0..6)).anomaly_names(), ["deleted-returned"]);
    assert_eq!(written().delete_topic(false).read_log(log(0..6)).anomaly_names(), CLEAN);
}

#[test]
fn a_recreated_topic_has_only_its_own_records() {
    let recreated = || written().delete_topic(true).batch(2, 200..202, None);
    assert_eq!(recreated().read_log(successor(&[(0, 200), (1, 201)])).anomaly_names(), CLEAN);
    assert_eq!(recreated().read_log(successor(&[(0, 100)])).anomaly_names(), ["predecessor-record"]);
}

#[test]
fn a_value_has_one_place() {
    assert_eq!(written().consume(0, &[(1, 101)]).consume(0, &[(1, 101)]).anomaly_names(), CLEAN);
    assert_eq!(written().consume(1, &[(1, 101)]).anomaly_names(), ["admin-misplaced"]);
    assert_eq!(written().consume(0, &[(6, 101)]).anomaly_names(), ["admin-misplaced"]);
    assert_eq!(written().consume(0, &[(6, 106)]).anomaly_names(), ["admin-misplaced"]);
}

#[test]
fn an_offset_has_one_value_in_each_incarnation() {
    assert_eq!(written().batch(2, 200..202, Some(0)).consume(0, &[(0, 100), (0, 200)]).anomaly_names(), CLEAN);
    assert_eq!(written().batch(1, 200..202, None).consume(0, &[(0, 200)]).anomaly_names(), ["admin-misplaced"]);
    assert_eq!(written().batch(1, 200..202, Some(5)).anomaly_names(), ["admin-misplaced"]);
}

#[test]
fn a_group_has_the_offset_of_its_last_reset_or_deletion() {
    let reset = || HistoryBuilder::default().read_group(-1).change_group(7, true);
    assert_eq!(reset().read_group(7).change_group(-1, true).read_group(-1).anomaly_names(), CLEAN);
    assert_eq!(reset().change_group(8, false).read_group(7).read_group(8).anomaly_names(), CLEAN);
    assert_eq!(reset().read_group(-1).anomaly_names(), ["wrong-group-offset"]);
    assert_eq!(reset().change_group(-1, true).read_group(7).anomaly_names(), ["wrong-group-offset"]);
}

#[test]
fn a_paused_consumer_gets_no_newer_record_until_it_is_resumed() {
    let consumer = || "c".to_owned();
    let paused = || written().operator(Event::Pause { consumer: consumer(), first: 103 });
    let resume = |history: HistoryBuilder| history.operator(Event::Resumption { consumer: consumer() });
    assert_eq!(resume(paused().consume(0, &[(2, 102)])).consume(0, &[(3, 103)]).anomaly_names(), CLEAN);
    assert_eq!(resume(paused().consume(0, &[(3, 103)])).anomaly_names(), ["paused-delivery"]);
    assert_eq!(paused().consume(0, &[(3, 103)]).anomaly_names(), ["paused-delivery"]);
    let deleted = paused().operator(Event::GroupDeletion { consumer: consumer() });
    assert_eq!(deleted.consume(0, &[(3, 103)]).anomaly_names(), CLEAN);
}

#[test]
fn a_rewound_consumer_gets_the_record_again() {
    let kept = Partition { topic: PURGED.to_owned(), id: Uuid::from_u128(3), p: KEPT_PARTITION };
    let deliver = |history: HistoryBuilder, o: Offset| {
        let (consumer, topic) = ("c".to_owned(), PURGED.to_owned());
        let event = Event::Delivery { consumer, topic, p: KEPT_PARTITION, rows: vec![(o, 200 + o)] };
        history.by("consumer", Op::Administration(event))
    };
    let anomalies = |next: Offset, seconds_left: u64| {
        let batch = Batch { partition: kept.clone(), values: 200..203, o: Some(0) };
        let history = deliver(written().operator(Event::Batch(batch)), 1);
        let since = history.t + 1;
        let mut history = deliver(history.operator(Event::Rewind { consumer: "c".to_owned(), since }), next);
        history.t += seconds_left * 1_000_000_000;
        let history = history.by("faults", Op::Phase { name: Phase::Settle }).read_log(log(0..6));
        history.anomaly_names()
    };
    assert_eq!([anomalies(1, 60), anomalies(2, 5)], [CLEAN; 2]);
    assert_eq!(anomalies(2, 60), ["rewind-lost"]);
}
