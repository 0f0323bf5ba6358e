//! Tests the mirror checkers on small histories.
//!
//! A promotion moves the writes of a set of two topics from the source cluster to the copy. Rows
//! are (offset, value), and `w0/1` is how a report shows the value 1.

use super::*;
use crate::checkers::testing::HistoryBuilder;
use crate::exactly_once::Workload;
use crate::history::Op;
use crate::mirror::{Commit, Event, GroupOffset, Write};
use crate::report::{Verdict, judge};

const PARTITION: Partition = Partition { set: 1, topic: 0, p: 0 };
const SIBLING: Partition = Partition { set: 1, topic: 1, p: 0 };

/// Each event happens after the previous one has ended.
impl HistoryBuilder {
    fn mirror(self, event: Event) -> Self {
        self.by("mirror", Op::Mirror(event))
    }

    fn batch_to(self, side: Side, partition: Partition, v: Value, outcome: Outcome) -> Self {
        let since = self.t + 1;
        self.mirror(Event::Write(Write { side, partition, values: v..v + 1, transaction: None, since, outcome }))
    }

    fn on_source(self, v: Value, outcome: Outcome) -> Self {
        self.batch_to(Side::Source, PARTITION, v, outcome)
    }

    fn on_copy(self, v: Value, outcome: Outcome) -> Self {
        self.batch_to(Side::Local, PARTITION, v, outcome)
    }

    /// A transaction with the value 1 at offset 0.
    fn source_transaction(self, decision: Option<bool>) -> Self {
        let outcome = Outcome::Written(0);
        let write =
            Write { side: Side::Source, partition: PARTITION, values: 1..2, transaction: Some(1), since: 0, outcome };
        let builder = self.mirror(Event::Write(write));
        decision.into_iter().fold(builder, |builder, commit| builder.mirror(Event::Decide { transaction: 1, commit }))
    }

    fn mirror_log(self, side: Side, rows: &[(Offset, Value)], hidden: &[Offset]) -> Self {
        let log = Log { side, leader: 1, partition: PARTITION, rows: rows.to_vec(), hidden: hidden.to_vec() };
        self.mirror(Event::Log(log))
    }

    fn both_logs(self, source: &[(Offset, Value)], local: &[(Offset, Value)]) -> Self {
        self.mirror_log(Side::Source, source, &[]).mirror_log(Side::Local, local, &[])
    }

    fn topic_states(self, states: [&str; 2]) -> Self {
        self.mirror(Event::States { set: 1, states: states.map(str::to_owned) })
    }

    fn promoted(self) -> Self {
        self.topic_states(["promoted"; 2])
    }

    fn source_commit(self, o: Offset, is_confirmed: bool) -> Self {
        let since = self.t + 1;
        self.mirror(Event::Commit(Commit { partition: PARTITION, o, since, is_confirmed }))
    }

    fn copied_offset(self, o: Offset, end: Offset) -> Self {
        let since = self.t + 1;
        self.mirror(Event::GroupOffset(GroupOffset { partition: PARTITION, since, o, end }))
    }
}

fn one_record() -> HistoryBuilder {
    HistoryBuilder::default().on_source(1, Outcome::Written(0))
}

#[test]
fn a_promotion_with_unknown_and_refused_writes_is_clean() {
    let before = one_record().on_copy(2, Outcome::Refused).on_source(3, Outcome::Unknown).source_commit(1, true);
    let after = before.promoted().on_source(4, Outcome::Refused).on_copy(5, Outcome::Unknown).copied_offset(1, 2);
    after.on_copy(6, Outcome::Written(3)).both_logs(&[(0, 1), (1, 3)], &[(0, 1), (1, 3), (2, 5), (3, 6)]).is_clean();
}

#[test]
fn a_missing_or_shifted_record_is_lost() {
    let expected = ["faults-mirror-1.0-0 on leader 1 lacks w0/1 at offset 0"];
    assert_eq!(one_record().both_logs(&[], &[]).found(lost), expected);
    assert_eq!(one_record().both_logs(&[(0, 1)], &[(1, 1)]).found(lost), expected);
    assert_eq!(
        HistoryBuilder::default().on_source(1, Outcome::Unknown).both_logs(&[(0, 1)], &[]).found(lost),
        expected
    );
    assert_eq!(HistoryBuilder::default().on_copy(1, Outcome::Written(0)).both_logs(&[], &[]).found(lost), expected);
}

#[test]
fn a_record_that_was_not_written_there_is_a_phantom() {
    let with_second = |builder: HistoryBuilder| builder.both_logs(&[(0, 1)], &[(0, 1), (1, 2)]).found(phantom);
    let expected = ["faults-mirror-1.0-0 on leader 1 has w0/2 at offset 1"];
    assert_eq!(with_second(one_record().promoted()), expected);
    assert_eq!(with_second(one_record().promoted().on_source(2, Outcome::Unknown)), expected);
    assert_eq!(with_second(one_record().promoted().on_copy(2, Outcome::Refused)), expected);
    assert_eq!(with_second(one_record().promoted().batch_to(Side::Local, SIBLING, 2, Outcome::Unknown)), expected);
    assert_eq!(with_second(one_record().on_copy(2, Outcome::Unknown)), expected);
    let twice = HistoryBuilder::default().on_copy(2, Outcome::Written(0)).both_logs(&[], &[(0, 2), (1, 2)]);
    assert_eq!(twice.found(phantom), expected);
}

#[test]
fn a_transaction_has_the_outcome_that_it_had_on_the_source() {
    let count = |builder: HistoryBuilder, source: &[Offset], local: &[Offset]| {
        builder
            .mirror_log(Side::Source, &[(0, 1)], source)
            .mirror_log(Side::Local, &[(0, 1)], local)
            .found(visibility)
            .len()
    };
    let decided = |decision| HistoryBuilder::default().source_transaction(decision);
    for decision in [None, Some(false), Some(true)] {
        assert_eq!(count(decided(decision), &[0], &[]), 1);
        assert_eq!(count(decided(decision), &[0], &[0]), 0);
    }
    assert_eq!(count(decided(Some(true)), &[], &[0]), 1);
    assert_eq!(count(decided(Some(true)), &[], &[]), 0);
    assert_eq!(count(decided(Some(true)).mirror(Event::Ended { transaction: 1 }), &[0], &[0]), 1);
    assert_eq!(count(one_record(), &[], &[0]), 1);
}

#[test]
fn a_copied_offset_may_be_old_but_not_ahead() {
    let committed = || HistoryBuilder::default().source_commit(3, true).source_commit(6, true);
    committed().copied_offset(-1, 0).copied_offset(3, 3).copied_offset(6, 9).is_clean();
    assert_eq!(
        committed().copied_offset(9, 9).source_commit(9, true).found(offset),
        ["the group has offset 9 in faults-mirror-1.0-0, but the source had at most 6"]
    );
    assert_eq!(
        committed().copied_offset(6, 3).found(offset),
        ["the group has offset 6 in faults-mirror-1.0-0, but the copy ends at 3"]
    );
}

#[test]
fn a_copied_offset_is_exact_after_a_promotion() {
    let promoted =
        || HistoryBuilder::default().source_commit(3, true).source_commit(6, true).source_commit(9, false).promoted();
    promoted().copied_offset(6, 9).copied_offset(9, 9).is_clean();
    assert_eq!(promoted().copied_offset(3, 9).copied_offset(-1, 9).found(offset).len(), 2);
}

#[test]
fn a_promotion_of_one_topic_of_a_set_is_torn() {
    for states in [["promoting", "mirroring"], ["promoting", "switching"], ["mirroring", "promoted"]] {
        assert_eq!(HistoryBuilder::default().topic_states(states).found(torn_promotion).len(), 1, "{states:?}");
    }
    HistoryBuilder::default().topic_states(["stopped", "mirroring"]).topic_states(["switching", "promoted"]).is_clean();
}

#[test]
fn the_source_accepts_no_write_after_a_switch() {
    let expected = ["the source accepted a write to the promoted faults-mirror-1.0-0"];
    assert_eq!(one_record().promoted().on_source(2, Outcome::Written(1)).found(fence_lost), expected);
    let sibling_switched = HistoryBuilder::default().batch_to(Side::Local, SIBLING, 1, Outcome::Written(0));
    assert_eq!(sibling_switched.on_source(2, Outcome::Written(0)).found(fence_lost), expected);
}

#[test]
fn a_cancelled_promotion_leaves_no_topic_fenced() {
    let one_lifted = || one_record().mirror(Event::Cancelled { set: 1 }).on_source(2, Outcome::Written(1));
    let left = |builder: HistoryBuilder| builder.by("faults", Op::Phase { name: Phase::End }).found(fence_left).len();
    assert_eq!(left(one_lifted().batch_to(Side::Source, SIBLING, 3, Outcome::Refused)), 1);
    assert_eq!(left(one_lifted().batch_to(Side::Source, SIBLING, 3, Outcome::Written(0))), 0);
}

#[test]
fn a_run_is_invalid_without_a_promotion_during_the_faults() {
    let lacks_promotion = |name: Phase| {
        let mut builder = HistoryBuilder::default().by("faults", Op::Phase { name }).promoted();
        builder.history.header.workloads = vec![Workload::Mirror];
        let Verdict::Invalid(why) = judge(&Facts::of(&builder.history), &[]) else { panic!("it is incomplete") };
        why.contains(&"no promotions".to_owned())
    };
    assert!(!lacks_promotion(Phase::Faults));
    assert!(lacks_promotion(Phase::Settle));
}
