//! Compares what the consumers of one share-partition saw with its log and its dead letters.
//!
//! | violation | meaning |
//! |---|---|
//! | `queue_returned` | a record is locked again after a confirmed accept or reject |
//! | `locked_twice` | an acknowledgement is confirmed although another consumer got the record |
//! | `queue_early` | a record comes before its delay or backoff has passed |
//! | `queue_lost` | a record ends neither accepted nor dead-lettered |
//! | `wrong_dead_letter` | a dead letter is not a whole copy, or has no cause |
//! | `key_order` | a record comes while an earlier record of its key is unfinished |
//!
//! Responses can be late, so a delivery is certainly after an event only if its fetch was sent
//! after it. Each acknowledgement is sent once, before or with its consumer's next fetch.
//!
//! Delays, backoff after a release, and key order are Rookery's additions to share groups.

use super::Violation;
use rookery_protocol::batch::Record;
use std::collections::BTreeMap;

pub const DELIVERY_LIMIT: i16 = 3;
pub const BACKOFF_MS: u64 = 400;
pub const GROUP_DELAY_MS: i64 = 60;
/// The record header with the earliest delivery time, in Unix milliseconds.
pub const DELIVER_AT: &str = "rookery.deliver.at";
/// A simulated process lags up to 5 ms behind the wall clock, when it stores and when it loads.
const CLOCK_SKEW_MS: u64 = 12;

/// Acknowledgement types, with their numbers in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

#[derive(Debug, Clone, Copy)]
pub struct Ack {
    pub action: Action,
    pub sent: u64,
    /// `None` if the outcome is unknown.
    pub confirmed: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    pub offset: i64,
    /// When the fetch was sent.
    pub requested: u64,
    pub received: u64,
    pub ack: Option<Ack>,
}

/// Times are milliseconds of the simulation.
#[derive(Debug, Default)]
pub struct Queue {
    pub deliveries: Vec<Delivery>,
    /// When each offset of the dead-letter topic was committed.
    pub dead_letter_times: Vec<u64>,
    /// Whether the coordinator has reported that every record is finished.
    pub is_drained: bool,
}

/// The committed logs at the end of a run.
pub struct Logs {
    pub records: Vec<Record>,
    pub dead_letters: Vec<Record>,
    /// The wall clock at time 0.
    pub start_unix_ms: i64,
}

/// What became of one record.
#[derive(Debug)]
struct RecordHistory<'a> {
    record: &'a Record,
    deliveries: Vec<Delivery>,
    dead_letters: Vec<(&'a Record, u64)>,
}

fn header(record: &Record, name: &str) -> Option<i64> {
    let value = record.headers.iter().find(|header| header.key == name)?.value.as_ref()?;
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// Whether the dead letter's record had reached the delivery limit.
fn is_exhausted(letter: &Record) -> bool {
    header(letter, "__dlq.errors.delivery.count") >= Some(DELIVERY_LIMIT.into())
}

impl Queue {
    /// `is_ordered`: the group has key ordering, delays and backoff.
    pub fn check(&self, logs: &Logs, is_ordered: bool) -> Result<(), Violation> {
        let mut histories: Vec<_> = logs
            .records
            .iter()
            .map(|record| RecordHistory { record, deliveries: Vec::new(), dead_letters: Vec::new() })
            .collect();
        for delivery in &self.deliveries {
            histories[delivery.offset as usize].deliveries.push(*delivery);
        }
        for (letter, time) in logs.dead_letters.iter().zip(&self.dead_letter_times) {
            let offset = header(letter, "__dlq.errors.offset").expect("a dead letter names its source");
            histories[offset as usize].dead_letters.push((letter, *time));
        }
        histories.iter().try_for_each(RecordHistory::check_locks)?;
        histories.iter().try_for_each(RecordHistory::check_end)?;
        let mut last_of_key = BTreeMap::new();
        for tracked in histories.iter().filter(|_| is_ordered) {
            tracked.check_waits(logs.start_unix_ms)?;
            if let Some(earlier) = tracked.record.key.as_ref().and_then(|key| last_of_key.insert(key, tracked)) {
                tracked.check_follows(earlier)?;
            }
        }
        Ok(())
    }
}

impl RecordHistory<'_> {
    fn require(&self, holds: bool, invariant: &'static str) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation::new(invariant, format!("{self:?}"))) }
    }

    /// The confirmed acknowledgements that certainly took effect. One of a record that is already
    /// finished is confirmed and ignored.
    fn confirmed(&self) -> impl Iterator<Item = (&Delivery, Ack)> {
        self.deliveries.iter().filter_map(|delivery| {
            let ack = delivery.ack?;
            (!self.may_be_finished_without(delivery, ack.confirmed?)).then_some((delivery, ack))
        })
    }

    /// Whether the delivery limit, or the acknowledgement of another delivery, may have finished
    /// the record by `time`.
    fn may_be_finished_without(&self, delivery: &Delivery, time: u64) -> bool {
        let others = self.deliveries.iter().filter(|other| !std::ptr::eq(*other, delivery));
        others.filter_map(|other| other.ack).any(|ack| ack.action != Action::Release && ack.sent <= time)
            || self.dead_letters.iter().any(|(letter, written)| is_exhausted(letter) && *written <= time)
    }

    fn requested_after(&self, time: u64) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(move |delivery| delivery.requested > time)
    }

    /// When the first acknowledgement of this type was sent that no later delivery disproves.
    fn first_possible(&self, action: Action) -> Option<u64> {
        let last = self.deliveries.iter().filter(|delivery| self.requested_after(delivery.received).next().is_none());
        last.filter_map(|delivery| delivery.ack).filter(|ack| ack.action == action).map(|ack| ack.sent).min()
    }

    /// A record has one holder at a time, and is not delivered again once it is finished.
    fn check_locks(&self) -> Result<(), Violation> {
        let acks = self.deliveries.iter().filter_map(|delivery| delivery.ack);
        if let Some(finished) = acks.filter(|ack| ack.action != Action::Release).filter_map(|ack| ack.confirmed).min() {
            self.require(self.requested_after(finished).next().is_none(), "queue_returned")?;
        }
        for (delivery, ack) in self.confirmed() {
            for later in self.requested_after(delivery.received) {
                self.require(later.received >= ack.sent, "locked_twice")?;
                self.require(ack.action == Action::Release, "queue_returned")?;
            }
        }
        self.require(self.confirmed().filter(|(_, ack)| ack.action != Action::Release).count() <= 1, "queue_returned")
    }

    /// A record ends either accepted, or dead-lettered whole and for a cause.
    fn check_end(&self) -> Result<(), Violation> {
        let has_confirmed = |action| self.confirmed().any(|(_, ack)| ack.action == action);
        for (letter, _) in &self.dead_letters {
            let Record { key, value, headers, .. } = self.record;
            let is_whole = letter.key == *key && letter.value == *value && letter.headers.starts_with(headers);
            let has_cause = is_exhausted(letter) || self.first_possible(Action::Reject).is_some();
            self.require(is_whole && has_cause && !has_confirmed(Action::Accept), "wrong_dead_letter")?;
        }
        let may_be_accepted = self.first_possible(Action::Accept).is_some() && !has_confirmed(Action::Reject);
        self.require(may_be_accepted || !self.dead_letters.is_empty(), "queue_lost")
    }

    /// No delivery comes before the record's delay, or the backoff after a release, has passed.
    fn check_waits(&self, start_unix_ms: i64) -> Result<(), Violation> {
        let due = header(self.record, DELIVER_AT).unwrap_or(self.record.timestamp + GROUP_DELAY_MS) - start_unix_ms;
        let is_due = |delivery: &Delivery, due: u64| delivery.received + CLOCK_SKEW_MS >= due;
        self.require(self.deliveries.iter().all(|delivery| is_due(delivery, due as u64)), "queue_early")?;
        self.confirmed().try_for_each(|(released, ack)| {
            let mut later = self.requested_after(released.received);
            self.require(later.all(|delivery| is_due(delivery, ack.sent + BACKOFF_MS)), "queue_early")
        })
    }

    /// The first delivery comes after `earlier`, the previous record of the key, is finished.
    fn check_follows(&self, earlier: &Self) -> Result<(), Violation> {
        let Some(first) = self.deliveries.iter().map(|delivery| delivery.received).min() else { return Ok(()) };
        let finished = earlier.dead_letters.first().map(|(_, time)| *time).or(earlier.first_possible(Action::Accept));
        let is_locked_later =
            earlier.requested_after(first).next().is_some() || earlier.confirmed().any(|(_, ack)| ack.sent > first);
        if is_locked_later || finished.is_none_or(|time| time > first) {
            return Err(Violation::new("key_order", format!("{self:?} overtook {earlier:?}")));
        }
        Ok(())
    }
}
