//! torn-txn: a transaction is visible, but not with each of its records exactly once. Records of
//! different transactions may interleave, as in Kafka.

use super::Finding;
use crate::exactly_once::TRANSACTIONS;
use crate::facts::Facts;

/// Checks the final scan.
pub fn check<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    let Some(counts) = facts.ledger.final_counts(TRANSACTIONS) else { return Vec::new() };
    let torn = facts.ledger.writes_to(TRANSACTIONS).filter_map(|write| {
        let copies: Vec<usize> = write.values().map(|value| counts.get(&value).copied().unwrap_or(0)).collect();
        let is_atomic = copies.iter().all(|n| *n == 0) || copies.iter().all(|n| *n == 1);
        (!is_atomic).then(|| Finding::about(write, &format!("has {copies:?} copies of its records")))
    });
    torn.collect()
}

#[cfg(test)]
mod tests {
    use super::super::exactly_once_testing::scan;
    use super::super::testing::HistoryBuilder;
    use crate::exactly_once::{Event, Scan, TRANSACTIONS};

    fn requested() -> HistoryBuilder {
        HistoryBuilder::default().begin(&[1, 3]).decide(true)
    }

    #[test]
    fn a_missing_or_repeated_record_tears_a_transaction() {
        requested().scan(0, &[1]).has(&["torn-txn"]);
        requested().done().scan(0, &[3]).has(&["torn-txn"]);
        requested().done().scan(0, &[1, 3, 3]).has(&["torn-txn"]);
    }

    #[test]
    fn transactions_may_interleave_and_span_partitions() {
        requested().begin(&[2, 4]).decide(true).scan(0, &[1, 2, 3, 4]).is_clean();
        requested().scan(0, &[1]).event(Event::Scan(Scan { p: 1, ..scan(TRANSACTIONS, 0, &[3]) })).is_clean();
    }
}
