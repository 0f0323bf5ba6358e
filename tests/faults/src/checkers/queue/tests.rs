//! Histories by hand. Times are in milliseconds, and each value is at the offset of its number.

use crate::checkers::hand_made::Story;
use crate::exactly_once::Workload;
use crate::facts::Facts;
use crate::history::{FaultPhase, Offset, Op, Time};
use crate::queue::Action::{Accept, Reject, Release};
use crate::queue::{Acknowledgement, Action, DELIVERY_LIMIT, Delivery, Event, MILLISECOND, ORDERED, Stored, UNORDERED};
use crate::report::{Verdict, judge};
use std::ops::Range;

fn record(o: Offset) -> Stored {
    Stored { p: 0, o, key: Some("key".into()), value: format!("{o}..."), headers: vec![("trace".into(), None)] }
}

fn letter(o: Offset, count: i16) -> Stored {
    let mut letter = record(o);
    for (name, number) in [("partition", 0), ("offset", o), ("delivery.count", count.into())] {
        letter.headers.push((format!("__dlq.errors.{name}"), Some(number.to_string())));
    }
    letter
}

fn got(o: Offset, during: Range<Time>) -> Delivery {
    let since = during.start * MILLISECOND;
    let until = during.end * MILLISECOND;
    Delivery { group: ORDERED.into(), p: 0, o, v: o, count: 1, since, until, has_receipt: true, ack: None }
}

impl Delivery {
    fn unknown(self, action: Action, at: Time) -> Self {
        Self { ack: Some(Acknowledgement { action, since: at * MILLISECOND, confirmed: None }), ..self }
    }

    fn confirmed(self, action: Action, at: Time) -> Self {
        let confirmed = Some((at + 1) * MILLISECOND);
        Self { ack: Some(Acknowledgement { action, since: at * MILLISECOND, confirmed }), ..self }
    }

    fn by_member(self) -> Self {
        Self { since: 0, has_receipt: false, ..self }
    }
}

fn story<const N: usize>(deliveries: [Delivery; N]) -> Story {
    deliveries.into_iter().fold(Story::default(), |story, delivery| story.queue(Event::Delivery(delivery)))
}

impl Story {
    fn queue(self, event: Event) -> Self {
        self.by("http", Op::Queue(event))
    }

    fn due(self, at: Time) -> Self {
        self.queue(Event::Send { v: 0, due: at * MILLISECOND, has_delay_header: true })
    }

    fn ends(self, log_end: Offset, letters: &[Stored]) -> Self {
        self.queue(Event::Log { records: (0..log_end).map(record).collect() })
            .queue(Event::DeadLetters { group: ORDERED.into(), records: letters.to_vec() })
    }

    fn fault(self, name: &str, phase: FaultPhase) -> Self {
        self.by("faults", Op::Fault { id: 1, name: name.into(), phase, detail: String::new() })
    }
}

#[test]
fn a_record_must_end_accepted_or_dead_lettered() {
    story([]).ends(1, &[]).has(&["queue-lost"]);
    story([got(0, 1..2).confirmed(Release, 3)]).ends(1, &[]).has(&["queue-lost"]);
    story([got(0, 1..2).confirmed(Reject, 3)]).ends(1, &[]).has(&["queue-lost"]);
    story([got(0, 1..2).confirmed(Accept, 3)]).ends(1, &[]).is_clean();
    story([]).ends(1, &[letter(0, DELIVERY_LIMIT)]).is_clean();
}

#[test]
fn an_unknown_accept_counts_unless_it_must_have_failed() {
    let unknown = || got(0, 1..2).unknown(Accept, 3);
    story([unknown()]).ends(1, &[]).is_clean();
    story([unknown(), got(0, 5..6)]).ends(1, &[]).has(&["queue-lost"]);
    story([unknown().by_member(), got(0, 5..6)]).ends(1, &[]).is_clean();
    story([unknown().by_member(), got(0, 5..6).confirmed(Reject, 7)]).ends(1, &[]).has(&["queue-lost"]);
}

#[test]
fn written_and_delivered_values_must_be_in_the_topic() {
    story([]).due(0).ends(0, &[]).is_clean();
    story([]).due(0).queue(Event::Written { v: 0 }).ends(0, &[]).has(&["queue-lost"]);
    story([got(0, 1..2)]).ends(0, &[]).has(&["queue-phantom"]);
    story([Delivery { v: 9, ..got(0, 1..2).confirmed(Accept, 3) }]).ends(1, &[]).has(&["queue-phantom"]);
}

#[test]
fn every_copy_of_a_dead_letter_must_be_whole() {
    let with = |second| story([got(0, 1..2).unknown(Reject, 3)]).ends(1, &[letter(0, 1), second]);
    with(letter(0, 1)).is_clean();
    with(Stored { key: None, ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(Stored { value: "0.".into(), ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(Stored { headers: letter(0, 1).headers.split_off(1), ..letter(0, 1) }).has(&["wrong-dead-letter"]);
    with(record(0)).has(&["wrong-dead-letter"]);
}

#[test]
fn a_dead_letter_needs_a_cause() {
    story([got(0, 1..2)]).ends(1, &[letter(0, DELIVERY_LIMIT - 1)]).has(&["wrong-dead-letter"]);
    story([got(0, 1..2).confirmed(Accept, 3)]).ends(1, &[letter(0, DELIVERY_LIMIT)]).has(&["wrong-dead-letter"]);
}

#[test]
fn a_finished_record_reaches_only_requests_that_were_already_sent() {
    for action in [Accept, Reject] {
        let finished = || got(0, 1..2).confirmed(action, 3);
        story([finished(), got(0, 5..6)]).has(&["queue-returned"]);
        story([finished(), got(0, 0..6).confirmed(Release, 7)]).has(&["queue-returned"]);
        story([finished(), finished()]).has(&["queue-returned"]);
        story([finished(), got(0, 0..6).unknown(Accept, 7)]).is_clean();
        story([got(0, 1..2).unknown(action, 3), got(0, 5..6)]).is_clean();
    }
}

#[test]
fn a_members_late_acknowledgement_of_a_finished_record_may_be_confirmed() {
    let late = |action| got(0, 1..2).by_member().confirmed(action, 9);
    for action in [Accept, Release, Reject] {
        story([late(action), got(0, 5..6).confirmed(Accept, 7)]).ends(1, &[]).is_clean();
        story([late(action)]).ends(1, &[letter(0, DELIVERY_LIMIT)]).is_clean();
    }
    story([late(Accept), got(0, 5..6).unknown(Accept, 7), got(0, 11..12)]).has(&["queue-returned"]);
}

#[test]
fn a_delay_holds_in_the_ordered_group() {
    story([got(0, 1..90)]).due(100).has(&["queue-early"]);
    story([got(0, 1..100)]).due(100).is_clean();
    story([Delivery { group: UNORDERED.into(), ..got(0, 1..90) }]).due(100).is_clean();
}

#[test]
fn only_a_clock_fault_during_the_wait_excuses_an_early_record() {
    let under = |name| story([got(0, 1..90)]).fault(name, FaultPhase::Inject);
    under("kill-leader+clock-strobe").due(100).is_clean();
    under("pause-leader").due(100).has(&["queue-early"]);
    under("clock-leader").fault("clock-leader", FaultPhase::Heal).due(100).has(&["queue-early"]);
}

#[test]
fn a_confirmed_release_starts_the_backoff() {
    let released = || got(0, 1..2).confirmed(Release, 3);
    story([released(), got(0, 5..6)]).has(&["queue-early"]);
    story([released(), got(0, 5..6).by_member().confirmed(Accept, 7)]).has(&["queue-early"]);
    story([released(), got(0, 5..1503)]).is_clean();
    story([released(), got(0, 0..6)]).is_clean();
    story([got(0, 1..2).unknown(Release, 3), got(0, 5..6)]).is_clean();
}

#[test]
fn a_receipt_is_stale_after_another_delivery() {
    story([got(0, 1..2).confirmed(Accept, 9), got(0, 3..4)]).has(&["locked-twice"]);
    story([got(0, 1..2).unknown(Accept, 9), got(0, 3..4)]).is_clean();
    story([got(0, 1..2).confirmed(Accept, 9), got(0, 0..4)]).is_clean();
    story([got(0, 1..2).by_member().confirmed(Accept, 9), got(0, 3..4)]).is_clean();
}

#[test]
fn a_record_waits_for_the_earlier_records_of_its_key() {
    let after = |first| story([first, got(1, 0..5).confirmed(Accept, 20)]);
    after(got(0, 1..2).unknown(Accept, 3)).ends(2, &[]).is_clean();
    after(got(0, 1..2).unknown(Accept, 6)).ends(2, &[]).has(&["key-order"]);
    after(got(0, 1..2).confirmed(Reject, 6)).ends(2, &[letter(0, 1)]).has(&["key-order"]);
    after(got(0, 6..7)).ends(2, &[letter(0, DELIVERY_LIMIT)]).has(&["key-order"]);
    after(got(0, 1..7)).ends(2, &[letter(0, DELIVERY_LIMIT)]).is_clean();
}

#[test]
fn a_run_without_a_confirmed_acknowledgement_is_invalid() {
    let lacks_one = |delivery| {
        let mut history = story([delivery]).history;
        history.header.workloads = vec![Workload::Queue];
        let verdict = judge(&Facts::of(&history), &[]);
        matches!(verdict, Verdict::Invalid(why) if why.iter().any(|why| why.starts_with("no confirmed")))
    };
    assert!(lacks_one(got(0, 1..2).unknown(Accept, 3)));
    assert!(!lacks_one(got(0, 1..2).confirmed(Accept, 3)));
}
