//! stuck-txn: long after all writers ended and their transactions timed out, a transaction is still
//! open at its coordinator or holds back a partition's last stable offset.

use crate::facts::Facts;
use crate::history::Time;

/// Checks the coordinators and every scan.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let held = facts.ledger.scans.iter().filter(|(_, scan)| scan.stable != scan.end).map(|(t, scan)| {
        (*t, format!("{}: last stable offset {}, high watermark {}", scan.source(), scan.stable, scan.end))
    });
    facts.ledger.unfinished.iter().map(|(t, what)| (*t, (*what).to_owned())).chain(held).collect()
}

#[cfg(test)]
mod tests {
    use super::super::exactly_once_testing::scan;
    use super::super::testing::HistoryBuilder;
    use crate::exactly_once::{Event, Scan, TRANSACTIONS};

    #[test]
    fn commits_behind_a_stuck_transaction_are_not_also_reported_as_lost() {
        let builder = || HistoryBuilder::default().begin(&[1]).begin(&[2]).decide(true).done();
        builder().event(Event::Scan(Scan { stable: 1, ..scan(TRANSACTIONS, 0, &[]) })).has(&["stuck-txn"]);
        builder().scan(0, &[2]).is_clean();
    }

    #[test]
    fn coordinators_must_finish_every_transaction() {
        let listed = |transactions| HistoryBuilder::default().event(Event::Unfinished { transactions });
        listed(vec!["a is PrepareCommit".to_owned()]).has(&["stuck-txn"]);
        listed(Vec::new()).is_clean();
    }
}
