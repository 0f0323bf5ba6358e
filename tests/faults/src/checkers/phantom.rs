//! phantom: a value that no client sent, that its client reported as never sent, or that appears in
//! a partition it was not sent to.
//!
//! Below, `p` is a partition, `o` an offset, `v` a record's unique value and `t` a time.

use crate::facts::Facts;
use crate::history::{Time, shown};
use std::collections::HashSet;

/// Reports each value once.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut reported = HashSet::new();
    let mut found = Vec::new();
    for (t, who, p, o, v) in facts.observations() {
        let why = match facts.sent.get(&v) {
            None => "no client sent it".to_owned(),
            Some(_) if facts.failed.contains(&v) => "its client never sent it".to_owned(),
            Some((_, to, _)) if *to != p => format!("it was sent to partition {to}"),
            Some(_) => continue,
        };
        if reported.insert(v) {
            found.push((t, format!("{} at {o} of partition {p} ({who}): {why}", shown(v))));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;
    use crate::history::Op;

    #[test]
    fn reading_a_value_that_no_client_sent_is_a_phantom() {
        assert_eq!(HistoryBuilder::default().written(1, 0).poll(&[(0, 1), (1, 9)]).found(check).len(), 1);
    }

    #[test]
    fn a_value_that_was_never_sent_is_read() {
        let failed = Op::Fail { v: 1, error: "queue full".to_owned() };
        assert_eq!(HistoryBuilder::default().send(1).by("producer", failed).poll(&[(0, 1)]).found(check).len(), 1);
    }
}
