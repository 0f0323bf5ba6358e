//! Tests the queue checkers. Times are in milliseconds, and the value `n` is at offset `n`.

use crate::checkers::testing::HistoryBuilder;
use crate::exactly_once::Workload;
use crate::facts::Facts;
use crate::history::{FaultPhase, Offset, Op, Time};
use crate::queue::Action::{Accept, Reject, Release};
use crate::queue::{
    Acknowledgement, Action, COMMITTED, DELIVERY_LIMIT, Delivery, Event, LOCK_MS, MILLISECOND, ORDERED, Redrive,
    Renewal, Stored, UNORDERED,
};
use crate::report::{Verdict, judge};
use std::ops::Range;

fn record(o: Offset) -> Stored {
    let headers = vec![("trace".into(), None)];
    Stored { p: 0, o, epoch: 0, is_aborted: false, key: Some("key".into()), value: format!("{o}..."), headers }
}

fn letter(o: Offset, count: i16) -> Stored {
    let mut letter = record(o);
    for (name, number) in [("partition", 0), ("offset", o), ("delivery.count", count.into())] {
        letter.headers.push((format!("__dlq.errors.{name}"), Some(number.to_string())));
    }
    letter
}

fn delivered(o: Offset, during: Range<Time>) -> Delivery {
    let since = during.start * MILLISECOND;
    let until = during.end * MILLISECOND;
    Delivery {
        group: ORDERED.into(),
        p: 0,
        o,
        v: o,
        count: 1,
        since,
        until,
        has_receipt: true,
        renewal: None,
        ack: None,
    }
}

/// A delivery of offset 0 in the group that reads committed records and is redriven.
fn committed_delivery(during: Range<Time>) -> Delivery {
    Delivery { group: COMMITTED.into(), ..delivered(0, during) }
}

impl Delivery {
    /// Adds an acknowledgement, sent at `at`, whose outcome is unknown.
    fn unknown(self, action: Action, at: Time) -> Self {
        Self { ack: Some(Acknowledgement { action, since: at * MILLISECOND, confirmed: None }), ..self }
    }

    fn confirmed(self, action: Action, at: Time) -> Self {
        let confirmed = Some((at + 1) * MILLISECOND);
        Self { ack: Some(Acknowledgement { action, since: at * MILLISECOND, confirmed }), ..self }
    }

    fn renewed(self, at: Time) -> Self {
        Self { renewal: Some(Renewal { since: at * MILLISECOND, confirmed: (at + 1) * MILLISECOND }), ..self }
    }

    /// A delivery to a Kafka share consumer, which has no receipt and no known request time.
    fn by_member(self) -> Self {
        Self { since: 0, has_receipt: false, ..self }
    }
}

fn history_with<const N: usize>(deliveries: [Delivery; N]) -> HistoryBuilder {
    deliveries.into_iter().fold(HistoryBuilder::default(), |builder, delivery| builder.queue(Event::Delivery(delivery)))
}

impl HistoryBuilder {
    fn queue(self, event: Event) -> Self {
        self.by("http", Op::Queue(event))
    }

    /// Sends the value 0 with a header that delays it until `at`.
    fn due(self, at: Time) -> Self {
        self.queue(Event::Send { v: 0, due: at * MILLISECOND, has_delay_header: true })
    }

    /// The final read finds the offsets below `log_end`, and these dead letters of `ORDERED`.
    fn ends(self, log_end: Offset, letters: &[Stored]) -> Self {
        self.queue(Event::Log { records: (0..log_end).map(record).collect() })
            .queue(Event::DeadLetters { group: ORDERED.into(), records: letters.to_vec() })
    }

    fn at(self, t: Time) -> Self {
        Self { t: t * MILLISECOND, ..self }
    }

    /// Offsets 0 and 1 are written before and after all deliveries, the second in `last_epoch`.
    fn written_around(self, last_epoch: i32) -> Self {
        let send = |v| Event::Send { v, due: 0, has_delay_header: false };
        let records = vec![record(0), Stored { epoch: last_epoch, ..record(1) }];
        let written = self.at(0).queue(send(0)).queue(Event::Written { v: 0 }).at(20_000).queue(send(1));
        let letters = Event::DeadLetters { group: ORDERED.into(), records: vec![letter(1, DELIVERY_LIMIT)] };
        written.queue(Event::Log { records }).queue(letters)
    }

    /// The transaction of value 0.
    fn decided(self, commit: bool, at: Time) -> Self {
        self.queue(Event::Begin { values: 0..1 }).at(at).queue(Event::Decide { values: 0..1, commit })
    }

    /// A redrive of these offsets of the dead-letter topic.
    fn redrive(self, offsets: Range<Offset>, at: Time, is_confirmed: bool) -> Self {
        let confirmed = is_confirmed.then_some((at + 1) * MILLISECOND);
        self.queue(Event::Redrive(Redrive { since: at * MILLISECOND, confirmed, offsets: vec![offsets] }))
    }

    /// The log has offset 0, of which [`COMMITTED`] has that many dead letters.
    fn ends_committed(self, is_aborted: bool, letters: Offset) -> Self {
        let records = (0..letters).map(|o| Stored { o, ..letter(0, 1) }).collect();
        self.queue(Event::Log { records: vec![Stored { is_aborted, ..record(0) }] })
            .queue(Event::DeadLetters { group: COMMITTED.into(), records })
    }

    /// Whether the verdict says that this case is missing.
    fn lacks(mut self, case: &str) -> bool {
        self.history.header.workloads = vec![Workload::Queue];
        self.history.header.clients = vec!["java".to_owned()];
        let verdict = judge(&Facts::of(&self.history), &[]);
        matches!(verdict, Verdict::Invalid(why) if why.iter().any(|why| why.starts_with(&format!("no {case}"))))
    }

    fn fault(self, name: &str, phase: FaultPhase) -> Self {
        self.by("faults", Op::Fault { id: 1, name: name.into(), phase, detail: String::new() })
    }
}

#[test]
fn a_record_must_end_accepted_or_dead_lettered() {
    history_with([]).ends(1, &[]).has(&["queue-lost"]);
    history_with([delivered(0, 1..2).confirmed(Release, 3)]).ends(1, &[]).has(&["queue-lost"]);
    history_with([delivered(0, 1..2).confirmed(Reject, 3)]).ends(1, &[]).has(&["queue-lost"]);
    history_with([delivered(0, 1..2).confirmed(Accept, 3)]).ends(1, &[]).is_clean();
    history_with([]).ends(1, &[letter(0, DELIVERY_LIMIT)]).is_clean();
}

#[test]
fn an_unknown_accept_counts_unless_it_must_have_failed() {
    let unknown = || delivered(0, 1..2).unknown(Accept, 3);
    history_with([unknown()]).ends(1, &[]).is_clean();
    history_with([unknown(), delivered(0, 5..6)]).ends(1, &[]).has(&["queue-lost"]);
    history_with([unknown().by_member(), delivered(0, 5..6)]).ends(1, &[]).is_clean();
    history_with([unknown().by_member(), delivered(0, 5..6).confirmed(Reject, 7)]).ends(1, &[]).has(&["queue-lost"]);
}

#[test]
fn written_and_delivered_values_must_be_in_the_topic() {
    history_with([]).due(0).ends(0, &[]).is_clean();
    history_with([]).due(0).queue(Event::Written { v: 0 }).ends(0, &[]).has(&["queue-lost"]);
    history_with([delivered(0, 1..2)]).ends(0, &[]).has(&["queue-phantom"]);
    history_with([Delivery { v: 9, ..delivered(0, 1..2).confirmed(Accept, 3) }]).ends(1, &[]).has(&["queue-phantom"]);
}

#[test]
fn every_copy_of_a_dead_letter_must_be_whole() {
    let with = |second| history_with([delivered(0, 1..2).unknown(Reject, 3)]).ends(1, &[letter(0, 1), second]);
    with(letter(0, 1)).is_clean();
    with(Stored { key: None, ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(Stored { value: "0.".into(), ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(Stored { headers: letter(0, 1).headers.split_off(1), ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(record(0)).has(&["wrong-dead-letter"]);
}

#[test]
fn a_dead_letter_needs_a_cause() {
    history_with([delivered(0, 1..2)]).ends(1, &[letter(0, DELIVERY_LIMIT - 1)]).has(&["wrong-dead-letter"]);
    history_with([delivered(0, 1..2).confirmed(Accept, 3)])
        .ends(1, &[letter(0, DELIVERY_LIMIT)])
        .has(&["wrong-dead-letter"]);
}

#[test]
fn a_finished_record_reaches_only_requests_that_were_already_sent() {
    for action in [Accept, Reject] {
        let finished = || delivered(0, 1..2).confirmed(action, 3);
        history_with([finished(), delivered(0, 5..6)]).has(&["queue-returned"]);
        history_with([finished(), delivered(0, 0..6).confirmed(Release, 7)]).has(&["queue-returned"]);
        history_with([finished(), finished()]).has(&["queue-returned"]);
        history_with([finished(), delivered(0, 0..6).unknown(Accept, 7)]).is_clean();
        history_with([delivered(0, 1..2).unknown(action, 3), delivered(0, 5..6)]).is_clean();
    }
}

#[test]
fn a_members_late_acknowledgement_of_a_finished_record_may_be_confirmed() {
    let late = |action| delivered(0, 1..2).by_member().confirmed(action, 9);
    for action in [Accept, Release, Reject] {
        history_with([late(action), delivered(0, 5..6).confirmed(Accept, 7)]).ends(1, &[]).is_clean();
        history_with([late(action)]).ends(1, &[letter(0, DELIVERY_LIMIT)]).is_clean();
    }
    history_with([late(Accept), delivered(0, 5..6).unknown(Accept, 7), delivered(0, 11..12)]).has(&["queue-returned"]);
}

#[test]
fn a_delay_holds_in_the_ordered_group() {
    history_with([delivered(0, 1..90)]).due(100).has(&["queue-early"]);
    history_with([delivered(0, 1..100)]).due(100).is_clean();
    history_with([Delivery { group: UNORDERED.into(), ..delivered(0, 1..90) }]).due(100).is_clean();
}

#[test]
fn only_a_clock_fault_during_the_wait_excuses_an_early_record() {
    let under = |name| history_with([delivered(0, 1..90)]).fault(name, FaultPhase::Inject);
    under("kill-leader+clock-strobe").due(100).is_clean();
    under("pause-leader").due(100).has(&["queue-early"]);
    under("clock-leader").fault("clock-leader", FaultPhase::Heal).due(100).has(&["queue-early"]);
}

#[test]
fn a_confirmed_release_starts_the_backoff() {
    let released = || delivered(0, 1..2).confirmed(Release, 3);
    history_with([released(), delivered(0, 5..6)]).has(&["queue-early"]);
    history_with([released(), delivered(0, 5..6).by_member().confirmed(Accept, 7)]).has(&["queue-early"]);
    history_with([released(), delivered(0, 5..1503)]).is_clean();
    history_with([released(), delivered(0, 0..6)]).is_clean();
    history_with([delivered(0, 1..2).unknown(Release, 3), delivered(0, 5..6)]).is_clean();
}

#[test]
fn a_receipt_is_stale_after_another_delivery() {
    history_with([delivered(0, 1..2).confirmed(Accept, 9), delivered(0, 3..4)]).has(&["locked-twice"]);
    history_with([delivered(0, 1..2).unknown(Accept, 9), delivered(0, 3..4)]).is_clean();
    history_with([delivered(0, 1..2).confirmed(Accept, 9), delivered(0, 0..4)]).is_clean();
    history_with([delivered(0, 1..2).by_member().confirmed(Accept, 9), delivered(0, 3..4)]).is_clean();
}

#[test]
fn a_record_waits_for_the_earlier_records_of_its_key() {
    let after = |first| history_with([first, delivered(1, 0..5).confirmed(Accept, 20)]);
    after(delivered(0, 1..2).unknown(Accept, 3)).ends(2, &[]).is_clean();
    after(delivered(0, 1..2).unknown(Accept, 6)).ends(2, &[]).has(&["key-order"]);
    after(delivered(0, 1..2).confirmed(Reject, 6)).ends(2, &[letter(0, 1)]).has(&["key-order"]);
    after(delivered(0, 6..7)).ends(2, &[letter(0, DELIVERY_LIMIT)]).has(&["key-order"]);
    after(delivered(0, 1..7)).ends(2, &[letter(0, DELIVERY_LIMIT)]).is_clean();
}

#[test]
fn a_renewed_lock_lasts_until_it_expires_or_is_acknowledged() {
    let expires = 3000 + LOCK_MS;
    let with = |ack, other| {
        history_with([delivered(0, 1..2).renewed(3000).unknown(Accept, ack), delivered(0, other)]).written_around(0)
    };
    let ignored = |builder: HistoryBuilder| builder.found(super::renewal_ignored).len();
    assert_eq!(ignored(with(6000, 4000..5000)), 1);
    assert_eq!(ignored(with(9000, 4000..expires - 10)), 1);
    assert_eq!(ignored(with(9000, 4000..expires)), 0);
    assert_eq!(ignored(with(6000, 4000..6500)), 0);
    assert_eq!(ignored(with(6000, 0..5000)), 0);
}

#[test]
fn a_renewed_lock_may_end_with_the_leader_epoch_or_a_members_connection() {
    let holder = || delivered(0, 1..2).renewed(5000).unknown(Accept, 8000);
    let with = |holder| history_with([holder, delivered(0, 6000..7000).unknown(Accept, 9000)]);
    with(holder()).written_around(0).has(&["renewal-ignored"]);
    with(holder()).written_around(1).is_clean();
    with(holder().by_member()).written_around(0).has(&["renewal-ignored"]);
    with(holder()).fault("loss-leader", FaultPhase::Inject).written_around(0).has(&["renewal-ignored"]);
    with(holder().by_member()).fault("loss-leader", FaultPhase::Inject).written_around(0).is_clean();
}

fn rejected() -> Delivery {
    committed_delivery(1..2).confirmed(Reject, 3)
}

#[test]
fn a_redriven_record_must_be_accepted_or_dead_lettered_again() {
    let then =
        |action| history_with([rejected(), committed_delivery(20..21).confirmed(action, 22)]).redrive(0..1, 10, true);
    then(Accept).ends_committed(false, 1).is_clean();
    then(Reject).ends_committed(false, 2).is_clean();
    then(Reject).ends_committed(false, 1).has(&["redrive-lost"]);
    then(Release).ends_committed(false, 1).has(&["redrive-lost"]);
    history_with([rejected()]).redrive(0..1, 10, true).ends_committed(false, 1).has(&["redrive-lost"]);
    history_with([rejected()]).redrive(0..1, 10, false).ends_committed(false, 1).is_clean();
    let late_accept = committed_delivery(1..2).by_member().confirmed(Accept, 5);
    history_with([rejected(), late_accept]).redrive(0..1, 10, true).ends_committed(false, 1).has(&["redrive-lost"]);
}

#[test]
fn only_a_redrive_of_its_dead_letter_brings_a_record_back() {
    let returned = || history_with([rejected(), committed_delivery(20..21).unknown(Accept, 22)]);
    returned().redrive(0..1, 10, false).ends_committed(false, 1).is_clean();
    returned().redrive(1..2, 10, true).ends_committed(false, 1).has(&["queue-returned"]);
    returned().redrive(0..1, 30, true).ends_committed(false, 1).has(&["wrong-redrive"]);
    let in_other_group = history_with([delivered(0, 1..2).confirmed(Reject, 3), delivered(0, 20..21)]);
    in_other_group.redrive(0..1, 10, true).ends(1, &[letter(0, 1)]).has(&["queue-returned"]);
}

#[test]
fn an_unconfirmed_rejection_explains_a_dead_letter_that_was_redriven() {
    let redriven_at = |at| {
        let deliveries =
            [committed_delivery(1..2).unknown(Reject, 3), committed_delivery(20..21).confirmed(Accept, 22)];
        history_with(deliveries).redrive(0..1, at, false).ends_committed(false, 1)
    };
    redriven_at(10).is_clean();
    redriven_at(30).has(&["wrong-dead-letter"]);
}

#[test]
fn only_an_unconfirmed_redrive_may_be_repeated() {
    let accepted = |at| committed_delivery(at..at + 1).confirmed(Accept, at + 2);
    let after = |is_confirmed| {
        let twice = history_with([rejected(), accepted(20), accepted(40)]);
        twice.redrive(0..1, 10, is_confirmed).redrive(1..2, 30, true).ends_committed(false, 1)
    };
    after(false).is_clean();
    after(true).has(&["wrong-redrive"]);
}

#[test]
fn read_committed_delivers_no_record_of_an_aborted_or_open_transaction() {
    let accepted = || history_with([committed_delivery(5..6).confirmed(Accept, 7)]);
    accepted().decided(true, 5).ends_committed(false, 0).is_clean();
    accepted().decided(true, 6).ends_committed(false, 0).has(&["queue-aborted-read"]);
    accepted().decided(true, 1).ends_committed(true, 0).has(&["queue-aborted-read"]);
    accepted().decided(false, 1).ends_committed(false, 0).has(&["queue-aborted-read"]);
    history_with([delivered(0, 5..6).confirmed(Accept, 7)]).decided(false, 1).is_clean();
}

#[test]
fn read_committed_delivers_every_committed_record() {
    let ended = |commit| history_with([]).decided(commit, 1).queue(Event::Ended { values: 0..1 });
    ended(false).ends_committed(true, 0).is_clean();
    ended(true).ends_committed(false, 0).has(&["queue-lost"]);
    ended(true).ends_committed(true, 0).has(&["queue-lost"]);
    history_with([]).decided(true, 1).ends_committed(true, 0).is_clean();
    history_with([]).decided(true, 1).ends_committed(false, 0).has(&["queue-lost"]);
}

#[test]
fn a_run_without_a_confirmed_acknowledgement_is_invalid() {
    let case = "confirmed acknowledgements by http";
    assert!(history_with([delivered(0, 1..2).unknown(Accept, 3)]).lacks(case));
    assert!(!history_with([delivered(0, 1..2).confirmed(Accept, 3)]).lacks(case));
}

#[test]
fn a_run_without_a_renewal_that_extends_a_lock_is_invalid() {
    let renewed = |ack| history_with([delivered(0, 1..2).renewed(3000).confirmed(Accept, ack)]);
    assert!(renewed(3500).lacks("locks extended by a renewal of http"));
    assert!(!renewed(6000).lacks("locks extended by a renewal of http"));
    assert!(renewed(6000).lacks("locks extended by a renewal of java"));
    assert!(renewed(6000).written_around(1).lacks("renewals within"));
    assert!(!renewed(6000).written_around(0).lacks("renewals within"));
}

#[test]
fn a_run_without_a_confirmed_redrive_is_invalid() {
    for case in ["confirmed redrives", "records redriven"] {
        for is_confirmed in [false, true] {
            let accepted = history_with([rejected(), committed_delivery(20..21).confirmed(Accept, 22)]);
            assert_eq!(accepted.redrive(0..1, 10, is_confirmed).ends_committed(false, 1).lacks(case), !is_confirmed);
        }
    }
}

#[test]
fn a_run_without_both_a_commit_and_an_abort_is_invalid() {
    let ended = |builder: HistoryBuilder, commit| {
        builder.decided(commit, 1).queue(Event::Ended { values: 0..1 }).ends_committed(!commit, 0)
    };
    let committed = || ended(history_with([committed_delivery(5..6)]), true);
    let aborted = || ended(history_with([]), false);
    assert!(!committed().lacks("records committed") && committed().lacks("records aborted"));
    assert!(aborted().lacks("records committed") && !aborted().lacks("records aborted"));
}
