//! The events of the transactional and compacted workloads, indexed for the checkers.

use super::event::{Event, Key, Record, Row, Scan};
use crate::history::{Time, Value, shown};
use std::collections::{BTreeMap, HashMap};

/// A transaction, or records that were sent together without one.
#[derive(Debug)]
pub struct Write<'a> {
    pub id: i64,
    /// When it began.
    pub t: Time,
    /// The client process.
    pub by: &'a str,
    pub topic: &'a str,
    pub transactional: bool,
    pub records: &'a [Record],
    /// When the writer decided to commit. Without that decision it must never be visible.
    pub commit_requested: Option<Time>,
    /// When the commit or abort was acknowledged.
    pub done: Option<Time>,
}

impl Write<'_> {
    /// Whether its commit was acknowledged.
    pub fn is_committed(&self) -> bool {
        self.commit_requested.is_some() && self.done.is_some()
    }

    /// Its values, without tombstones.
    pub fn values(&self) -> impl Iterator<Item = Value> + '_ {
        self.records.iter().filter_map(|(_, _, value)| *value)
    }

    /// Names it in a report.
    pub fn name(&self) -> String {
        let kind = if self.transactional { "transaction" } else { "write" };
        format!("{kind} {} of {} on {}", shown(self.id), self.by, self.topic)
    }
}

/// The time, client and topic of an event.
#[derive(Debug, Clone, Copy)]
pub struct Action<'a> {
    pub t: Time,
    /// The client process.
    pub by: &'a str,
    pub topic: &'a str,
}

/// Records that a consumer received while the workload ran.
#[derive(Debug)]
pub struct Observation<'a> {
    pub poll: Action<'a>,
    /// The partition.
    pub p: i32,
    pub rows: &'a [Row],
}

/// The writes of one key in order, each with the value that it gave the key.
pub type Versions<'l, 'a> = Vec<(&'l Write<'a>, Option<Value>)>;

#[derive(Debug, Default)]
pub struct Ledger<'a> {
    /// The writes by id. Each writer's ids grow in the order of its writes.
    pub writes: BTreeMap<i64, Write<'a>>,
    write_ids: HashMap<Value, i64>,
    /// Each consumer's observations are in the order in which it made them.
    pub observations: Vec<Observation<'a>>,
    /// The first attempt to copy each value to each output topic.
    pub first_copies: HashMap<(&'a str, Value), Action<'a>>,
    /// Committed pipeline transactions.
    pub copied: Vec<Action<'a>>,
    /// EndTxn requests that a TV1 producer repeated.
    pub resent: Vec<Action<'a>>,
    /// Partitions after healing, with the time of the scan.
    pub scans: Vec<(Time, &'a Scan)>,
    /// Transactions that were open at their coordinator after healing.
    pub unfinished: Vec<(Time, &'a str)>,
}

impl<'a> Ledger<'a> {
    /// Adds an event. The events of one process must be added in order.
    pub fn add(&mut self, t: Time, by: &'a str, event: &'a Event) {
        match event {
            &Event::Write { id, ref topic, transactional, ref records } => {
                let write = Write { id, t, by, topic, transactional, records, commit_requested: None, done: None };
                self.write_ids.extend(write.values().map(|value| (value, id)));
                self.writes.insert(id, write);
            }
            Event::Decide { id, commit } => {
                self.writes.entry(*id).and_modify(|write| write.commit_requested = commit.then_some(t));
            }
            Event::Done { id } => {
                self.writes.entry(*id).and_modify(|write| write.done = Some(t));
            }
            Event::Observe { topic, p, rows } => {
                self.observations.push(Observation { poll: Action { t, by, topic }, p: *p, rows });
            }
            Event::Copy { topic, values, .. } => {
                for value in values {
                    self.first_copies.entry((topic, *value)).or_insert(Action { t, by, topic });
                }
            }
            Event::Copied { topic, .. } => self.copied.push(Action { t, by, topic }),
            Event::EndTxnResent { topic } => self.resent.push(Action { t, by, topic }),
            Event::Scan(scan) => self.scans.push((t, scan)),
            Event::Unfinished { transactions } => self.unfinished.extend(transactions.iter().map(|id| (t, &**id))),
        }
    }

    pub fn write_of(&self, value: Value) -> Option<&Write<'a>> {
        self.writes.get(self.write_ids.get(&value)?)
    }

    pub fn writes_to(&self, topic: &str) -> impl Iterator<Item = &Write<'a>> {
        self.writes.values().filter(move |write| write.topic == topic)
    }

    /// Every value that a consumer received while the workload ran.
    pub fn observed_values(&self) -> impl Iterator<Item = (Action<'a>, Value)> {
        self.observations.iter().flat_map(|seen| seen.rows.iter().filter_map(|row| Some((seen.poll, row.2?))))
    }

    /// The scans of a topic, in all passes.
    pub fn scans_of(&self, topic: &str) -> impl Iterator<Item = &'a Scan> {
        self.scans.iter().map(|(_, scan)| *scan).filter(move |scan| scan.topic == topic)
    }

    /// How often the first pass read each value. `None` if the topic was not read, or if a stuck
    /// transaction hides part of it. `replica-divergence` compares the other passes with this one.
    pub fn final_counts(&self, topic: &str) -> Option<BTreeMap<Value, usize>> {
        let scans: Vec<&Scan> = self.scans_of(topic).filter(|scan| scan.pass == 0).collect();
        let mut counts = BTreeMap::new();
        for value in scans.iter().flat_map(|scan| scan.values()) {
            *counts.entry(value).or_default() += 1;
        }
        (!scans.is_empty() && scans.iter().all(|scan| scan.stable == scan.end)).then_some(counts)
    }

    /// The writes of each key of a partition.
    pub fn versions(&self, topic: &str, partition: i32) -> BTreeMap<Key, Versions<'_, 'a>> {
        let mut versions: BTreeMap<Key, Versions<'_, 'a>> = BTreeMap::new();
        for write in self.writes.values().filter(|write| write.topic == topic) {
            for (_, key, value) in write.records.iter().filter(|(p, ..)| *p == partition) {
                versions.entry(*key).or_default().push((write, *value));
            }
        }
        versions
    }
}
