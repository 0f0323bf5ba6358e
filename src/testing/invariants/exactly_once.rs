//! Compares what `read_committed` consumers see with what transactional producers did.
//!
//! | violation | meaning |
//! |---|---|
//! | `dirty_read` | a record is read before its producer has requested the commit |
//! | `aborted_read` | a record of an aborted or abandoned transaction is read |
//! | `no_duplicate` | a record is read at two offsets |
//! | `one_value` | two consumers read different records from a partition |
//! | `torn_transaction` | in the end, only some records of a transaction are visible |
//! | `lost_transaction` | in the end, no record of an acknowledged transaction is visible |
//! | `duplicate_output`, `lost_output` | an input record has several visible outputs, or none |

use super::Violation;
use std::collections::BTreeMap;

/// The value of a record, unique in a run.
pub type Value = usize;

/// What a producer knows about its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Open,
    /// The producer has requested the commit, which may or may not happen.
    Unknown,
    Committed,
    /// The producer will never request the commit.
    Aborted,
}

#[derive(Debug)]
struct Sent {
    transaction: usize,
    /// The record that this one is the output of; `None` for an input.
    source: Option<Value>,
    /// The partition and offset at which it was read.
    read_at: Option<(i32, i64)>,
}

#[derive(Debug, Default)]
pub struct ExactlyOnce {
    outcomes: Vec<Outcome>,
    records: Vec<Sent>,
}

impl ExactlyOnce {
    /// Returns the number of a new transaction.
    pub fn begin(&mut self) -> usize {
        self.outcomes.push(Outcome::Open);
        self.outcomes.len() - 1
    }

    pub fn set_outcome(&mut self, transaction: usize, outcome: Outcome) {
        self.outcomes[transaction] = outcome;
    }

    pub fn new_record(&mut self, transaction: usize, source: Option<Value>) -> Value {
        self.records.push(Sent { transaction, source, read_at: None });
        self.records.len() - 1
    }

    /// Records that a consumer read `value`. Fails if it must be hidden, or was read elsewhere.
    pub fn read(&mut self, value: Value, partition: i32, offset: i64) -> Result<(), Violation> {
        let record = &mut self.records[value];
        let first_read_at = *record.read_at.get_or_insert((partition, offset));
        let invariant = match self.outcomes[record.transaction] {
            Outcome::Open => "dirty_read",
            Outcome::Aborted => "aborted_read",
            _ if first_read_at != (partition, offset) => "no_duplicate",
            Outcome::Unknown | Outcome::Committed => return Ok(()),
        };
        Err(Violation::new(invariant, format!("value {value} at offset {offset} of partition {partition}: {record:?}")))
    }

    /// A consumer that has read a whole partition must have seen all that any other has.
    pub fn read_to_end(&self, partition: i32, count: usize) -> Result<(), Violation> {
        let visible =
            self.records.iter().filter(|record| record.read_at.is_some_and(|(of, _)| of == partition)).count();
        if count == visible {
            return Ok(());
        }
        Err(Violation::new(
            "one_value",
            format!("a consumer read {count} of {visible} records of partition {partition}"),
        ))
    }

    /// Call it once all transactions have ended and all partitions were read to their ends.
    pub fn check_complete(&self) -> Result<(), Violation> {
        // A torn transaction is reported in preference to a lost one.
        let mut lost = Ok(());
        for (transaction, outcome) in self.outcomes.iter().enumerate() {
            let records = self.records.iter().filter(|record| record.transaction == transaction);
            let (visible, missing): (Vec<_>, Vec<_>) = records.partition(|record| record.read_at.is_some());
            let violation =
                |invariant| Violation::new(invariant, format!("{outcome:?}: read {visible:?}, but not {missing:?}"));
            if !missing.is_empty() && !visible.is_empty() {
                return Err(violation("torn_transaction"));
            }
            if !missing.is_empty() && *outcome == Outcome::Committed {
                lost = lost.and(Err(violation("lost_transaction")));
            }
        }
        lost?;
        // The visible outputs of each input. A visible input gets an entry even without any.
        let mut outputs = BTreeMap::<Value, Vec<&Sent>>::new();
        for (value, record) in self.records.iter().enumerate().filter(|(_, record)| record.read_at.is_some()) {
            outputs.entry(record.source.unwrap_or(value)).or_default().extend(record.source.map(|_| record));
        }
        match outputs.into_iter().find(|(_, outputs)| outputs.len() != 1) {
            Some((input, outputs)) => {
                let invariant = if outputs.is_empty() { "lost_output" } else { "duplicate_output" };
                Err(Violation::new(invariant, format!("{:?} has the outputs {outputs:?}", self.records[input])))
            }
            None => Ok(()),
        }
    }
}
