//! The events of the administration workload, indexed for the checkers.

use super::{Batch, Deletion, Event, Log, Partition};
use crate::history::{Offset, Time, Value};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Ledger<'a> {
    /// The events of one process are in the order in which it recorded them.
    pub events: Vec<(Time, &'a Event)>,
    /// By their first value.
    pub batches: BTreeMap<Value, (Time, &'a Batch)>,
    /// The DeleteRecords requests, each with the time at which it ended.
    pub deletions: Vec<(Time, &'a Deletion)>,
    /// The reads of partitions, each with the time at which it ended.
    pub logs: Vec<(Time, &'a Log)>,
    /// When each topic's retention was first shortened.
    expiries: BTreeMap<&'a str, Time>,
}

impl<'a> Ledger<'a> {
    /// Adds an event. The events of one process must be added in order.
    pub fn add(&mut self, t: Time, event: &'a Event) {
        self.events.push((t, event));
        match event {
            Event::Batch(batch) => {
                self.batches.insert(batch.values.start, (t, batch));
            }
            Event::Deletion(deletion) => self.deletions.push((t, deletion)),
            Event::Log(log) => self.logs.push((t, log)),
            Event::Expiry { topic } => {
                self.expiries.entry(topic).or_insert(t);
            }
            _ => {}
        }
    }

    /// The batch in which a value was sent.
    pub fn batch_of(&self, v: Value) -> Option<&'a Batch> {
        let (_, (_, batch)) = self.batches.range(..=v).next_back()?;
        batch.values.contains(&v).then_some(*batch)
    }

    /// The highest log start that the requests sent before `t` can explain. A late DeleteRecords
    /// request can reach the topic's successor, and a late config change can expire any record.
    pub fn requested_start(&self, partition: &Partition, t: Time) -> Offset {
        if self.expiries.get(partition.topic.as_str()).is_some_and(|since| *since < t) {
            return Offset::MAX;
        }
        let applies = |deletion: &&Deletion| {
            let named = &deletion.partition;
            let may_reach = named.id == partition.id || deletion.confirmed.is_none();
            deletion.since < t && named.p == partition.p && may_reach && named.topic == partition.topic
        };
        self.deletions.iter().map(|(_, deletion)| *deletion).filter(applies).map(|d| d.o).max().unwrap_or(0)
    }
}
