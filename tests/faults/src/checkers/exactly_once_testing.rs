//! Builds histories of the transactional and compacted workloads for tests.

use super::testing::HistoryBuilder;
use crate::exactly_once::{COMPACTED, Event, Row, Scan, TRANSACTIONS};
use crate::facts::Facts;
use crate::history::{Op, Value};

const KEY: i64 = 7;

fn rows(values: &[Value]) -> Vec<Row> {
    values.iter().map(|value| (*value, KEY, Some(*value))).collect()
}

/// A scan of partition 0 in which each value is at the offset of the same number.
pub fn scan(topic: &str, pass: u32, values: &[Value]) -> Scan {
    Scan { pass, topic: topic.to_owned(), p: 0, leader: 1, stable: 100, end: 100, rows: rows(values) }
}

impl HistoryBuilder {
    pub fn event(self, event: Event) -> Self {
        self.by("librdkafka", Op::ExactlyOnce(event))
    }

    fn last_id(&self) -> i64 {
        Facts::of(&self.history).ledger.writes.into_keys().next_back().unwrap_or(0)
    }

    pub fn write(self, topic: &str, transactional: bool, values: &[Option<Value>]) -> Self {
        let id = self.last_id() + 1;
        let records = values.iter().map(|value| (0, KEY, *value)).collect();
        self.event(Event::Write { id, topic: topic.to_owned(), transactional, records })
    }

    /// Begins a transaction with these values.
    pub fn begin(self, values: &[Value]) -> Self {
        self.write(TRANSACTIONS, true, &values.iter().copied().map(Some).collect::<Vec<_>>())
    }

    /// Sends a version of the key to the compacted topic, without a transaction.
    pub fn put(self, value: Option<Value>) -> Self {
        self.write(COMPACTED, false, &[value]).decide(true)
    }

    /// The writer is about to commit or abort its last write.
    pub fn decide(self, commit: bool) -> Self {
        let id = self.last_id();
        self.event(Event::Decide { id, commit })
    }

    /// The broker acknowledges that decision.
    pub fn done(self) -> Self {
        let id = self.last_id();
        self.event(Event::Done { id })
    }

    /// A `read_committed` consumer receives these values while the workload runs.
    pub fn observe(self, values: &[Value]) -> Self {
        self.event(Event::Observe { topic: TRANSACTIONS.to_owned(), p: 0, rows: rows(values) })
    }

    /// The read of the whole partition after healing finds these values.
    pub fn scan(self, pass: u32, values: &[Value]) -> Self {
        self.event(Event::Scan(scan(TRANSACTIONS, pass, values)))
    }

    /// The compacted topic holds these versions of the key.
    pub fn scan_key(self, pass: u32, versions: &[Option<Value>]) -> Self {
        let rows = (0..).zip(versions).map(|(offset, value)| (offset, KEY, *value)).collect();
        self.event(Event::Scan(Scan { rows, ..scan(COMPACTED, pass, &[]) }))
    }

    /// Asserts that all checkers together report exactly these anomalies.
    #[track_caller]
    pub fn has(&self, expected: &[&str]) {
        let found = super::all(&Facts::of(&self.history));
        assert_eq!(found.iter().map(|anomaly| anomaly.name).collect::<Vec<_>>(), expected, "{found:?}");
    }
}
