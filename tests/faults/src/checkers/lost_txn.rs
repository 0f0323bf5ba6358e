//! lost-txn: a transaction is gone although its commit was acknowledged or a consumer read it, or a
//! consumer read past one of its records without receiving it.

use super::Finding;
use crate::exactly_once::{Ledger, Row, TRANSACTIONS, Write};
use crate::facts::Facts;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Compares commits and consumers with the final scan.
pub fn check<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    let ledger = &facts.ledger;
    let Some(counts) = ledger.final_counts(TRANSACTIONS) else { return Vec::new() };
    let observed: HashSet<_> = ledger.observed_values().map(|(_, value)| value).collect();
    let was_read = |write: &Write<'_>| write.values().any(|value| observed.contains(&value));
    ledger
        .writes_to(TRANSACTIONS)
        .filter(|write| write.is_committed() || (write.commit_requested.is_some() && was_read(write)))
        .filter(|write| !write.values().any(|value| counts.contains_key(&value)))
        .map(|write| Finding::about(write, "committed, but none of its records is visible"))
        .chain(skipped(ledger))
        .collect()
}

/// The records of the first final scan that a consumer read past without receiving them.
fn skipped<'a>(ledger: &Ledger<'a>) -> Vec<Finding<'a>> {
    let mut received: BTreeMap<(&str, i32), BTreeSet<Row>> = BTreeMap::new();
    for seen in ledger.observations.iter().filter(|seen| seen.poll.topic == TRANSACTIONS) {
        received.entry((seen.poll.by, seen.p)).or_default().extend(seen.rows);
    }
    let mut found = Vec::new();
    for ((consumer, p), rows) in received {
        let last = rows.last().map_or(-1, |(offset, ..)| *offset);
        let log = ledger.scans_of(TRANSACTIONS).filter(|scan| scan.pass == 0 && scan.p == p);
        for (offset, _, value) in log.flat_map(|scan| &scan.rows).filter(|row| row.0 <= last && !rows.contains(row)) {
            if let Some(write) = value.and_then(|value| ledger.write_of(value)) {
                let what = format!("{consumer} skipped offset {offset} of partition {p}, in {}", write.name());
                found.push(Finding::at(write.t, what));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;

    fn requested() -> HistoryBuilder {
        HistoryBuilder::default().begin(&[1, 2]).decide(true)
    }

    #[test]
    fn an_acknowledged_commit_must_be_visible() {
        requested().done().scan(0, &[]).has(&["lost-txn"]);
        requested().done().scan(0, &[1, 2]).is_clean();
    }

    #[test]
    fn a_commit_without_a_response_may_vanish_unless_it_was_read() {
        requested().scan(0, &[]).is_clean();
        requested().observe(&[1]).scan(0, &[]).has(&["lost-txn"]);
    }

    #[test]
    fn a_consumer_may_lag_but_not_skip() {
        requested().observe(&[1]).scan(0, &[1, 2]).is_clean();
        requested().observe(&[2]).scan(0, &[1, 2]).has(&["lost-txn"]);
    }
}
