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
    use super::super::hand_made::Story;
    use super::super::stories::scan;
    use crate::exactly_once::{Event, Scan, TRANSACTIONS};

    #[test]
    fn commits_behind_a_stuck_transaction_are_not_also_reported_as_lost() {
        let story = || Story::default().begin(&[1]).begin(&[2]).decide(true).done();
        story().event(Event::Scan(Scan { stable: 1, ..scan(TRANSACTIONS, 0, &[]) })).has(&["stuck-txn"]);
        story().scan(0, &[2]).is_clean();
    }

    #[test]
    fn coordinators_must_finish_every_transaction() {
        let listed = |transactions| Story::default().event(Event::Unfinished { transactions });
        listed(vec!["a is PrepareCommit".to_owned()]).has(&["stuck-txn"]);
        listed(Vec::new()).is_clean();
    }
}
