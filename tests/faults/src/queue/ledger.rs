//! The events of the queue workload, indexed for the checkers.

use super::{Action, DELIVERY_LIMIT, Delivery, Event, Stored};
use crate::history::{Offset, Time, Value};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

/// A value that the producer sent.
#[derive(Debug)]
pub struct Sent {
    /// When.
    pub t: Time,
    /// The earliest delivery in the ordered group.
    pub due: Time,
    /// Whether a header sets `due`, instead of the group's delay.
    pub has_delay_header: bool,
    /// Whether the write was acknowledged.
    pub is_written: bool,
}

/// What became of one offset in one group.
#[derive(Debug, Default)]
pub struct Fate<'a> {
    /// Names it in a report.
    pub name: String,
    /// The group.
    pub group: &'a str,
    /// The record, if the final read found it.
    pub record: Option<&'a Stored>,
    /// In no particular order.
    pub deliveries: Vec<&'a Delivery>,
    /// Its copies in the dead-letter topic.
    pub dead_letters: Vec<&'a Stored>,
}

impl Fate<'_> {
    /// From request to confirmation, the acknowledgements of these types that surely took effect.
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

    /// The first confirmation of an accept or reject. Even if ignored, it proves a finish.
    pub fn finished_by(&self) -> Option<Time> {
        let acks = self.deliveries.iter().filter_map(|delivery| delivery.ack);
        acks.filter(|ack| ack.action != Action::Release).filter_map(|ack| ack.confirmed).min()
    }

    /// Intervals that each contain a moment at which the record was locked: the deliveries, and the
    /// confirmed acknowledgements. Pauses and delays only widen them.
    pub fn locks(&self) -> impl Iterator<Item = Range<Time>> {
        let deliveries = self.deliveries.iter().map(|delivery| delivery.since..delivery.until);
        deliveries.chain(self.confirmed(&[Action::Accept, Action::Release, Action::Reject]))
    }

    /// When the first acknowledgement of this type was sent that may have taken effect. One with a
    /// receipt has not if the record was locked again after its delivery.
    pub fn first_possible(&self, action: Action) -> Option<Time> {
        let is_stale = |old: &Delivery| old.has_receipt && self.deliveries.iter().any(|new| new.since > old.until);
        let acks = self.deliveries.iter().filter_map(|d| d.ack.filter(|ack| ack.confirmed.is_some() || !is_stale(d)));
        acks.filter(|ack| ack.action == action).map(|ack| ack.since).min()
    }

    /// When a consumer first had the record.
    pub fn first_delivery(&self) -> Option<Time> {
        self.deliveries.iter().map(|delivery| delivery.until).min()
    }
}

/// All events.
#[derive(Debug, Default)]
pub struct Ledger<'a> {
    /// By value.
    pub sent: BTreeMap<Value, Sent>,
    /// With the process that recorded each.
    pub deliveries: Vec<(&'a str, &'a Delivery)>,
    /// The topic after healing, if it was read.
    pub log: Option<&'a [Stored]>,
    /// By group, partition and offset.
    pub fates: BTreeMap<(&'a str, i32, Offset), Fate<'a>>,
}

impl<'a> Ledger<'a> {
    /// Adds an event. Those of one process must come in order, and the log before the dead letters.
    pub fn add(&mut self, t: Time, by: &'a str, event: &'a Event) {
        match event {
            &Event::Send { v, due, has_delay_header } => {
                self.sent.insert(v, Sent { t, due, has_delay_header, is_written: false });
            }
            Event::Written { v } => {
                self.sent.entry(*v).and_modify(|sent| sent.is_written = true);
            }
            Event::Delivery(delivery) => {
                self.deliveries.push((by, delivery));
                self.fate(&delivery.group, delivery.p, delivery.o).deliveries.push(delivery);
            }
            Event::Log { records } => self.log = Some(records),
            Event::DeadLetters { group, records } => {
                for record in self.log.unwrap_or_default() {
                    self.fate(group, record.p, record.o).record = Some(record);
                }
                for letter in records {
                    let partition = letter.origin("partition").unwrap_or(-1);
                    self.fate(group, partition, letter.origin("offset").unwrap_or(-1)).dead_letters.push(letter);
                }
            }
        }
    }

    fn fate(&mut self, group: &'a str, p: i32, o: Offset) -> &mut Fate<'a> {
        let new = || Fate { name: format!("offset {o} of partition {p} in {group}"), group, ..Fate::default() };
        self.fates.entry((group, p, o)).or_insert_with(new)
    }

    /// Each record of a group, preceded by an earlier record of its key. Lists every such pair.
    pub fn key_pairs(&self, group: &str) -> Vec<(&Fate<'a>, &Fate<'a>)> {
        let mut by_key: HashMap<_, Vec<&Fate<'a>>> = HashMap::new();
        let mut pairs = Vec::new();
        for fate in self.fates.values().filter(|fate| fate.group == group) {
            let Some(Stored { p, key: Some(key), .. }) = fate.record else { continue };
            let earlier = by_key.entry((p, key)).or_default();
            pairs.extend(earlier.iter().map(|earlier| (*earlier, fate)));
            earlier.push(fate);
        }
        pairs
    }
}
