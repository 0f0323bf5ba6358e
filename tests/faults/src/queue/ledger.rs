//! The events of the queue workload, indexed for the checkers.
//!
//! A receipt is the token with which an HTTP consumer acknowledges one delivery. A member is a
//! Kafka share consumer, which has none. A redrive delivers dead-lettered records again.

use super::COMMITTED;
use super::{Acknowledgement, Action, DELIVERY_LIMIT, Delivery, Event, LOCK_MS, MILLISECOND, Redrive, Stored};
use crate::history::{Offset, Time, Value};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

#[derive(Debug)]
pub struct Sent {
    /// When it was sent.
    pub t: Time,
    /// The earliest delivery in the ordered group.
    pub due: Time,
    /// Whether a header sets `due`, instead of the group's delay.
    pub has_delay_header: bool,
    /// When the write was acknowledged.
    pub written: Option<Time>,
}

#[derive(Debug, Default)]
pub struct Transaction {
    /// When the producer requested the commit.
    pub commit: Option<Time>,
    /// When the coordinator confirmed the commit, or else the abort.
    pub ended: Option<Time>,
}

/// Everything that happened to one offset in one group.
#[derive(Debug, Default)]
pub struct RecordHistory<'a> {
    /// Names it in a report.
    pub name: String,
    pub group: &'a str,
    /// The record, if the final read found it.
    pub record: Option<&'a Stored>,
    pub deliveries: Vec<&'a Delivery>,
    /// Its copies in the dead-letter topic.
    pub dead_letters: Vec<&'a Stored>,
    /// The requests that include one of those copies.
    pub redrives: Vec<&'a Redrive>,
}

impl RecordHistory<'_> {
    /// The request-to-confirmation intervals of these acknowledgements, if they surely took effect.
    pub fn confirmed(&self, actions: &[Action]) -> Vec<Range<Time>> {
        let effective = self.deliveries.iter().filter_map(|delivery| {
            let ack = delivery.ack.filter(|ack| actions.contains(&ack.action))?;
            let confirmed = ack.confirmed?;
            (!self.may_be_ignored(delivery, confirmed)).then_some(ack.since..confirmed)
        });
        effective.collect()
    }

    /// As in Kafka, a member's acknowledgement of a finished record is confirmed and ignored.
    fn may_be_ignored(&self, delivery: &Delivery, confirmed: Time) -> bool {
        let others = self.deliveries.iter().filter(|other| !std::ptr::eq(**other, delivery));
        let mut acks = others.filter_map(|other| other.ack);
        let is_exhausted = |letter: &&Stored| letter.origin("delivery.count") >= Some(DELIVERY_LIMIT);
        !delivery.has_receipt
            && (acks.any(|ack| ack.action != Action::Release && ack.since < confirmed)
                || self.dead_letters.iter().any(is_exhausted))
    }

    /// The confirmed accepts and rejects. Even an ignored one proves that the record was finished
    /// at some moment of its interval.
    pub fn finishes(&self) -> impl Iterator<Item = Range<Time>> {
        let acks = self.deliveries.iter().filter_map(|delivery| delivery.ack);
        acks.filter(|ack| ack.action != Action::Release).filter_map(|ack| Some(ack.since..ack.confirmed?))
    }

    /// Intervals that each contain a moment at which the record was locked: the deliveries, and the
    /// confirmed acknowledgements. Pauses and delays only widen them.
    pub fn locks(&self) -> impl Iterator<Item = Range<Time>> {
        let deliveries = self.deliveries.iter().map(|delivery| delivery.since..delivery.until);
        deliveries.chain(self.confirmed(&[Action::Accept, Action::Release, Action::Reject]))
    }

    /// The acknowledgements of this type that may have taken effect. One with a receipt has not if
    /// the record was locked again after its delivery, except a rejection before a redrive.
    pub fn possible(&self, action: Action) -> impl Iterator<Item = Acknowledgement> {
        let is_stale = move |old: &Delivery| {
            let may_be_redriven = |new: &Delivery| {
                let is_between = |r: &&Redrive| r.since < new.until && r.confirmed.is_none_or(|t| t > old.until);
                action == Action::Reject && self.redrives.iter().any(is_between)
            };
            old.has_receipt && self.deliveries.iter().any(|new| new.since > old.until && !may_be_redriven(new))
        };
        let acks =
            self.deliveries.iter().filter_map(move |d| d.ack.filter(|ack| ack.confirmed.is_some() || !is_stale(d)));
        acks.filter(move |ack| ack.action == action)
    }

    /// When the first of those was sent.
    pub fn first_possible(&self, action: Action) -> Option<Time> {
        self.possible(action).map(|ack| ack.since).min()
    }

    /// Whether it has dead letters, and a confirmed redrive has passed each of them.
    pub fn is_redriven(&self) -> bool {
        let is_passed = |letter: &&Stored| self.redrives.iter().any(|r| r.confirmed.is_some() && r.covers(letter));
        !self.dead_letters.is_empty() && self.dead_letters.iter().all(is_passed)
    }

    /// Whether the group must not receive it.
    pub fn is_hidden(&self) -> bool {
        self.group == COMMITTED && self.record.is_some_and(|record| record.is_aborted)
    }

    /// When a consumer first had the record.
    pub fn first_delivery(&self) -> Option<Time> {
        self.deliveries.iter().map(|delivery| delivery.until).min()
    }
}

#[derive(Debug, Default)]
pub struct Ledger<'a> {
    pub sent: BTreeMap<Value, Sent>,
    pub transactions: BTreeMap<Value, Transaction>,
    /// The redrive requests, in order.
    pub redrives: Vec<&'a Redrive>,
    /// Each delivery, with the process that recorded it.
    pub deliveries: Vec<(&'a str, &'a Delivery)>,
    /// The topic after healing, if it was read.
    pub log: Option<&'a [Stored]>,
    /// By group, partition and offset.
    pub histories: BTreeMap<(&'a str, i32, Offset), RecordHistory<'a>>,
}

impl<'a> Ledger<'a> {
    /// Adds an event. The events of one process must come in order, and the log before the dead
    /// letters. Call [`Self::link_redrives`] after the last.
    pub fn add(&mut self, t: Time, by: &'a str, event: &'a Event) {
        match event {
            &Event::Send { v, due, has_delay_header } => {
                self.sent.insert(v, Sent { t, due, has_delay_header, written: None });
            }
            Event::Written { v } => {
                self.sent.entry(*v).and_modify(|sent| sent.written = Some(t));
            }
            Event::Begin { values } => self.change_transaction(values, |_| ()),
            Event::Decide { values, commit } => self.change_transaction(values, |it| it.commit = commit.then_some(t)),
            Event::Ended { values } => self.change_transaction(values, |it| it.ended = Some(t)),
            Event::Redrive(redrive) => self.redrives.push(redrive),
            Event::Delivery(delivery) => {
                self.deliveries.push((by, delivery));
                self.tracked(&delivery.group, delivery.p, delivery.o).deliveries.push(delivery);
            }
            Event::Log { records } => self.log = Some(records),
            Event::DeadLetters { group, records } => {
                for record in self.log.unwrap_or_default() {
                    self.tracked(group, record.p, record.o).record = Some(record);
                }
                for letter in records {
                    let partition = letter.origin("partition").unwrap_or(-1);
                    self.tracked(group, partition, letter.origin("offset").unwrap_or(-1)).dead_letters.push(letter);
                }
            }
        }
    }

    fn change_transaction(&mut self, values: &Range<Value>, change: impl Fn(&mut Transaction)) {
        values.clone().for_each(|v| change(self.transactions.entry(v).or_default()));
    }

    /// Fills [`RecordHistory::redrives`].
    pub fn link_redrives(&mut self) {
        for tracked in self.histories.values_mut().filter(|tracked| tracked.group == COMMITTED) {
            let covers = |redrive: &&Redrive| tracked.dead_letters.iter().any(|letter| redrive.covers(letter));
            tracked.redrives = self.redrives.iter().copied().filter(covers).collect();
        }
    }

    /// The interval in which only the holder of a renewed lock may have the record. `None` unless
    /// the partition kept its leader epoch, because locks end with the leadership.
    pub fn renewed_hold(&self, delivery: &Delivery) -> Option<Range<Time>> {
        let renewal = delivery.renewal?;
        let lock = LOCK_MS * MILLISECOND;
        let acquired = delivery.since.max(renewal.since.saturating_sub(lock));
        let end = delivery.ack?.since.min(renewal.since + lock);
        self.has_one_epoch(delivery.p, acquired..end).then_some(renewal.confirmed..end)
    }

    /// Whether one leader epoch wrote records both before and after the interval.
    fn has_one_epoch(&self, p: i32, during: Range<Time>) -> bool {
        let records = self.log.unwrap_or_default().iter().filter(|record| record.p == p);
        let writes = records.filter_map(|record| Some((record.epoch, self.sent.get(&record.v())?)));
        let before = writes.clone().filter(|(_, sent)| sent.written.is_some_and(|t| t < during.start));
        let after = writes.filter(|(_, sent)| sent.t > during.end);
        before.map(|(epoch, _)| epoch).max().is_some_and(|epoch| after.map(|(epoch, _)| epoch).min() == Some(epoch))
    }

    fn tracked(&mut self, group: &'a str, p: i32, o: Offset) -> &mut RecordHistory<'a> {
        let new = || RecordHistory {
            name: format!("offset {o} of partition {p} in {group}"),
            group,
            ..RecordHistory::default()
        };
        self.histories.entry((group, p, o)).or_insert_with(new)
    }

    /// Each record of a group, preceded by an earlier record of its key. Lists every such pair.
    pub fn key_pairs(&self, group: &str) -> Vec<(&RecordHistory<'a>, &RecordHistory<'a>)> {
        let mut by_key: HashMap<_, Vec<&RecordHistory<'a>>> = HashMap::new();
        let mut pairs = Vec::new();
        for tracked in self.histories.values().filter(|tracked| tracked.group == group) {
            let Some(Stored { p, key: Some(key), .. }) = tracked.record else { continue };
            let earlier = by_key.entry((p, key)).or_default();
            pairs.extend(earlier.iter().map(|earlier| (*earlier, tracked)));
            earlier.push(tracked);
        }
        pairs
    }
}
