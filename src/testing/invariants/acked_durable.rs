//! The `acked_durable` invariant: an acknowledged record is on enough disks, and stays in the log.
//!
//! A saved tail is a file in which a node keeps records that it had to cut from its log.

use super::{Record, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// The offset of each acknowledged record, by its value.
#[derive(Clone, Default)]
pub struct AckedDurable(BTreeMap<u64, i64>);

impl AckedDurable {
    /// Records that `value` was acknowledged at `offset`, when `copies` disks held it. Fails if
    /// that is fewer than `min`, or if it was already acknowledged at another offset.
    pub fn acknowledged(&mut self, value: u64, offset: i64, copies: usize, min: usize) -> Result<(), Violation> {
        if copies < min {
            return broken(format!("value {value} at {offset} was acknowledged with {copies} durable copies"));
        }
        match self.0.insert(value, offset) {
            Some(other) if other != offset => {
                broken(format!("value {value} was acknowledged at {other} and at {offset}"))
            }
            _ => Ok(()),
        }
    }

    /// Keeps only the records for which `holds(offset, value)` is true.
    pub(super) fn retained(mut self, holds: impl Fn(i64, u64) -> bool) -> Self {
        self.0.retain(|value, offset| holds(*offset, *value));
        self
    }

    /// Keeps only the records that are in `records`, which may come from several logs.
    pub fn among(self, records: &[Record]) -> Self {
        let stored: BTreeSet<(i64, u64)> = records.iter().map(|(offset, _, value)| (*offset, *value)).collect();
        self.retained(|offset, value| stored.contains(&(offset, value)))
    }

    /// After histories diverged, checks that each acknowledged record is in `records`: those of all
    /// logs and saved tails.
    pub fn all_kept(&self, records: &[Record]) -> Result<(), Violation> {
        let kept = self.clone().among(records);
        match self.0.iter().find(|(value, _)| !kept.0.contains_key(*value)) {
            Some((value, offset)) => broken(format!("value {value} at {offset} is in no log and no saved tail")),
            None => Ok(()),
        }
    }

    /// Checks that `log` holds every acknowledged record. `holder` names the log in a violation.
    pub fn all_in(&self, holder: impl Fn() -> String, log: &[Record]) -> Result<(), Violation> {
        match self.0.iter().find(|(value, offset)| value_at(log, **offset) != Some(**value)) {
            Some((value, offset)) => {
                broken(format!("{} does not hold acknowledged value {value} at {offset}", holder()))
            }
            None => Ok(()),
        }
    }
}

/// The value of the record at `offset`, if the log has one.
pub(super) fn value_at(log: &[Record], offset: i64) -> Option<u64> {
    let at = log.binary_search_by_key(&offset, |(offset, ..)| *offset).ok()?;
    let (_, _, value) = log[at];
    Some(value)
}

fn broken(what: String) -> Result<(), Violation> {
    Err(Violation::new("acked_durable", what))
}
