//! One file per anomaly: a pure function from the facts of a run to what is wrong with them.
//!
//! No checker depends on how fast the machine is. They compare which of two operations ended before
//! the other began, and check minimum delays. An operation whose outcome is unknown may have
//! happened at any time after it began, once, or never.

mod aborted_read;
pub mod administration;
mod delayed_end_txn;
mod dirty_read;
mod duplicate;
#[cfg(test)]
mod exactly_once_testing;
mod group_commit_lost;
mod group_skip;
mod inconsistent_offset;
mod key_state;
mod lost_topic;
mod lost_txn;
mod lost_write;
mod mirror;
mod nonmonotonic_poll;
mod output;
mod phantom;
mod poll_skip;
mod queue;
mod reorder;
mod replica_divergence;
mod schema;
mod stuck;
mod stuck_txn;
mod torn_txn;
mod unaccounted_record;

use crate::exactly_once::{Action, Write};
use crate::facts::Facts;
use crate::history::Time;

/// A violation of a guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    /// The name of the checker that found it.
    pub name: &'static str,
    /// Its approximate time: that of an operation which it contradicts.
    pub t: Time,
    /// A description of the violation.
    pub what: String,
}

/// Returns the time and a description of each anomaly of one kind.
type Checker = fn(&Facts<'_>) -> Vec<(Time, String)>;

/// The checkers whose anomalies no delayed EndTxn request can cause.
const GENERAL: &[(&str, Checker)] = &[
    ("lost-write", lost_write::check),
    ("inconsistent-offset", inconsistent_offset::check),
    ("duplicate", duplicate::check),
    ("phantom", phantom::check),
    ("reorder", reorder::check),
    ("nonmonotonic-poll", nonmonotonic_poll::check),
    ("poll-skip", poll_skip::check),
    ("group-commit-lost", group_commit_lost::check),
    ("group-skip", group_skip::check),
    ("replica-divergence", replica_divergence::check),
    ("lost-topic", lost_topic::check),
    ("unaccounted-record", unaccounted_record::check),
    ("stuck", stuck::check),
    ("stuck-txn", stuck_txn::check),
    ("queue-lost", queue::lost),
    ("queue-phantom", queue::phantom),
    ("wrong-dead-letter", queue::wrong_dead_letter),
    ("queue-returned", queue::returned),
    ("queue-early", queue::early),
    ("locked-twice", queue::locked_twice),
    ("renewal-ignored", queue::renewal_ignored),
    ("redrive-lost", queue::redrive_lost),
    ("wrong-redrive", queue::wrong_redrive),
    ("queue-aborted-read", queue::aborted_read),
    ("key-order", queue::key_order),
    ("admin-lost", administration::lost),
    ("deleted-returned", administration::returned),
    ("predecessor-record", administration::predecessor),
    ("admin-misplaced", administration::misplaced),
    ("wrong-group-offset", administration::group_offset),
    ("paused-delivery", administration::paused_delivery),
    ("rewind-lost", administration::rewind_lost),
    ("mirror-lost", mirror::lost),
    ("mirror-phantom", mirror::phantom),
    ("mirror-visibility", mirror::visibility),
    ("mirror-offset", mirror::offset),
    ("torn-promotion", mirror::torn_promotion),
    ("fence-lost", mirror::fence_lost),
    ("fence-left", mirror::fence_left),
    ("schema-id", schema::id),
    ("schema-version", schema::version),
    ("schema-lost", schema::lost),
    ("schema-returned", schema::returned),
];

/// An anomaly in the outcome of a transaction.
struct Finding<'a> {
    t: Time,
    what: String,
    /// The beginning of the transaction that has the wrong outcome, if there is one.
    transaction: Option<Action<'a>>,
}

impl<'a> Finding<'a> {
    fn at(t: Time, what: String) -> Self {
        Finding { t, what, transaction: None }
    }

    /// `what` continues a sentence whose subject is the write.
    fn about(write: &Write<'a>, what: &str) -> Self {
        let transaction = write.transactional.then_some(Action { t: write.t, by: write.by, topic: write.topic });
        Finding { t: write.t, what: format!("{} {what}", write.name()), transaction }
    }
}

type OutcomeChecker = for<'a> fn(&Facts<'a>) -> Vec<Finding<'a>>;

/// The checkers of transaction outcomes; see [`delayed_end_txn`].
const OUTCOMES: &[(&str, OutcomeChecker)] = &[
    ("aborted-read", aborted_read::check),
    ("dirty-read", dirty_read::check),
    ("torn-txn", torn_txn::check),
    ("lost-txn", lost_txn::check),
    ("duplicate-output", output::duplicate),
    ("lost-output", output::lost),
    ("revived-key", key_state::revived),
    ("lost-key", key_state::lost),
];

/// All anomalies, grouped by name.
pub fn all(facts: &Facts<'_>) -> Vec<Anomaly> {
    let found = |(name, check): &(&'static str, Checker)| {
        let name = *name;
        check(facts).into_iter().map(move |(t, what)| Anomaly { name, t, what })
    };
    let mut anomalies: Vec<Anomaly> = GENERAL.iter().flat_map(found).collect();
    let mut delayed = Vec::new();
    for (name, check) in OUTCOMES {
        for Finding { t, what, transaction } in check(facts) {
            if transaction.is_some_and(|begin| delayed_end_txn::may_explain(&facts.ledger, begin)) {
                delayed.push(Anomaly { name: delayed_end_txn::NAME, t, what: format!("{name}: {what}") });
            } else {
                anomalies.push(Anomaly { name, t, what });
            }
        }
    }
    anomalies.extend(delayed);
    anomalies
}

#[cfg(test)]
pub mod testing {
    //! Builds small histories for the tests of the checkers.

    use super::*;
    use crate::history::{History, Line, Offset, Op, Outcome, Value};

    /// Time from one line to the next.
    const STEP: Time = 10;

    #[derive(Default)]
    pub struct HistoryBuilder {
        pub history: History,
        pub t: Time,
    }

    impl HistoryBuilder {
        /// Appends `op` to the history of `who` as the next event.
        pub fn by(mut self, who: &str, op: Op) -> Self {
            self.t += STEP;
            let line = Line { t: self.t, op };
            match self.history.by.iter_mut().find(|(name, _)| name == who) {
                Some((_, lines)) => lines.push(line),
                None => self.history.by.push((who.to_owned(), vec![line])),
            }
            self
        }

        pub fn send(self, v: Value) -> Self {
            self.by("producer", Op::Send { p: 0, v })
        }

        pub fn ack(self, v: Value, o: Offset) -> Self {
            self.by("producer", Op::Ack { v, p: 0, o })
        }

        pub fn unknown(self, v: Value) -> Self {
            self.by("producer", Op::Unknown { v, error: "timed out".to_owned() })
        }

        /// Sends the value `v`, which is acknowledged at offset `o`.
        pub fn written(self, v: Value, o: Offset) -> Self {
            self.send(v).ack(v, o)
        }

        pub fn poll(self, rows: &[(Offset, Value)]) -> Self {
            self.by("consumer", Op::Poll { p: 0, rows: rows.to_vec() })
        }

        pub fn deliver(self, who: &str, rows: &[(Offset, Value)]) -> Self {
            self.by(who, Op::Deliver { group: "g".to_owned(), p: 0, rows: rows.to_vec() })
        }

        /// A commit that ends next and began `lines` lines before.
        pub fn commit(self, o: Offset, outcome: Outcome, lines: Time) -> Self {
            let since = (self.t + STEP + STEP / 2).saturating_sub(lines * STEP);
            self.by("member", Op::Commit { group: "g".to_owned(), since, offsets: vec![(0, o)], outcome })
        }

        pub fn committed(self, o: Offset) -> Self {
            let since = self.t + STEP / 2;
            self.by("member", Op::Committed { group: "g".to_owned(), since, p: 0, o })
        }

        pub fn read(self, pass: u32, rows: &[(Offset, Value)]) -> Self {
            let leader = i32::try_from(pass).unwrap() + 1;
            self.by("faults", Op::Read { pass, p: 0, leader, epoch: leader, rows: rows.to_vec(), batches: vec![] })
        }

        /// The descriptions of the anomalies that one checker finds.
        pub fn found(&self, check: Checker) -> Vec<String> {
            check(&Facts::of(&self.history)).into_iter().map(|(_, what)| what).collect()
        }

        /// Asserts that no checker finds an anomaly.
        pub fn is_clean(&self) {
            assert_eq!(all(&Facts::of(&self.history)), vec![]);
        }
    }

    #[test]
    fn a_clean_history_is_clean_for_every_checker() {
        HistoryBuilder::default()
            .written(1, 0)
            .written(2, 1)
            .poll(&[(0, 1)])
            .poll(&[(1, 2)])
            .deliver("member", &[(0, 1), (1, 2)])
            .commit(2, Outcome::Ok, 1)
            .committed(2)
            .read(0, &[(0, 1), (1, 2)])
            .read(1, &[(0, 1), (1, 2)])
            .is_clean();
    }

    #[test]
    fn an_unknown_value_may_be_there_once_or_never() {
        let begun = || HistoryBuilder::default().written(1, 0).send(2).unknown(2).send(3);
        begun().ack(3, 1).read(0, &[(0, 1), (1, 3)]).is_clean();
        begun().ack(3, 2).poll(&[(0, 1), (1, 2), (2, 3)]).read(0, &[(0, 1), (1, 2), (2, 3)]).is_clean();
        begun().ack(3, 1).read(0, &[(0, 1), (1, 3), (2, 2)]).is_clean();
    }

    #[test]
    fn a_send_without_any_outcome_is_unknown() {
        HistoryBuilder::default().send(1).written(2, 0).read(0, &[(0, 2)]).is_clean();
        HistoryBuilder::default().send(1).written(2, 1).read(0, &[(0, 1), (1, 2)]).is_clean();
    }
}
