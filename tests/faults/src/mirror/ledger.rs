//! Indexes the events of the mirror workload for the checkers.
//!
//! A set is two topics that are promoted together. It has switched once its promotion can no longer
//! be cancelled. A fence makes the source refuse writes before that.

use super::{Commit, Event, GroupOffset, Log, Partition, Set, Side, Write, has_switched};
use crate::history::{Time, Value};
use std::collections::{BTreeMap, BTreeSet};

/// All events. Each time is when the event's line was written.
#[derive(Debug, Default)]
pub struct Ledger<'a> {
    /// The writes by their first value.
    pub writes: BTreeMap<Value, (Time, &'a Write)>,
    /// Whether the producer decided to commit each transaction.
    pub decisions: BTreeMap<Value, bool>,
    /// When the decision of each transaction was confirmed.
    pub ended: BTreeMap<Value, Time>,
    /// The offset commits, in the order in which they were sent.
    pub commits: BTreeMap<Partition, Vec<&'a Commit>>,
    /// The reads of the copied group offsets.
    pub group_offsets: Vec<(Time, &'a GroupOffset)>,
    pub states: Vec<(Time, Set, &'a [String; 2])>,
    /// When a status or an acknowledged local write first showed that each set had switched.
    pub switched: BTreeMap<Set, Time>,
    /// The cancellations of fenced promotions.
    pub cancellations: Vec<(Time, Set)>,
    /// When the source was killed.
    pub source_kills: BTreeSet<Time>,
    /// The source's partitions after healing.
    pub source_logs: BTreeMap<Partition, &'a Log>,
    /// Every read of a local partition after healing.
    pub local_logs: Vec<(Time, &'a Log)>,
}

impl<'a> Ledger<'a> {
    /// Adds one line. The lines of different threads may come in any order.
    pub fn add(&mut self, t: Time, event: &'a Event) {
        match event {
            Event::Write(write) => {
                self.writes.insert(write.values.start, (t, write));
                if write.side == Side::Local && write.outcome.is_written() {
                    self.note_switch(t, write.partition.set);
                }
            }
            Event::Decide { transaction, commit } => {
                self.decisions.insert(*transaction, *commit);
            }
            Event::Ended { transaction } => {
                self.ended.insert(*transaction, t);
            }
            Event::Commit(commit) => self.commits.entry(commit.partition).or_default().push(commit),
            Event::GroupOffset(read) => self.group_offsets.push((t, read)),
            Event::States { set, states } => {
                self.states.push((t, *set, states));
                if states.iter().any(|state| has_switched(state)) {
                    self.note_switch(t, *set);
                }
            }
            Event::Cancelled { set } => self.cancellations.push((t, *set)),
            Event::SourceKilled => {
                self.source_kills.insert(t);
            }
            Event::Log(log) if log.side == Side::Source => {
                self.source_logs.insert(log.partition, log);
            }
            Event::Log(log) => self.local_logs.push((t, log)),
        }
    }

    fn note_switch(&mut self, t: Time, set: Set) {
        let first = self.switched.entry(set).or_insert(t);
        *first = t.min(*first);
    }

    pub fn write_of(&self, v: Value) -> Option<&'a Write> {
        let (_, (_, write)) = self.writes.range(..=v).next_back()?;
        write.values.contains(&v).then_some(*write)
    }

    /// Whether the set was known to have switched before `t`.
    pub fn has_switched_before(&self, set: Set, t: Time) -> bool {
        self.switched.get(&set).is_some_and(|switched| *switched < t)
    }

    /// Whether the source acknowledged a write to each of the set's topics that was sent after `t`.
    pub fn is_source_writable_after(&self, set: Set, t: Time) -> bool {
        let writes = self.writes.values().map(|(_, write)| write);
        let later = writes.filter(|write| write.side == Side::Source && write.partition.set == set && write.since > t);
        let topics: BTreeSet<_> = later.filter(|write| write.outcome.is_written()).map(|w| w.partition.topic).collect();
        topics.len() == 2
    }
}
