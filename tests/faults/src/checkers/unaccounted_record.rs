//! unaccounted-record: after a fault of the group `irreversible`, an acknowledged record of its
//! topic is not readable, not saved, and not inside the injected damage and reported as lost.
//!
//! An account lists where each such record is. A record is saved if a node has kept it in a file
//! when it cut the record from its log.

use crate::facts::Facts;
use crate::history::Time;

/// Reports one anomaly for each account with such records.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    facts.accounts.iter().filter_map(|(t, account)| Some((*t, account.loss()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use crate::faults::Account;
    use crate::history::Op;

    #[test]
    fn a_record_must_be_readable_saved_or_both_damaged_and_reported() {
        let lost = || Account { acknowledged: vec![(5, 7)], ..Account::default() };
        let builder = |account| HistoryBuilder::default().by("faults", Op::Account(account));
        builder(Account { readable: [(5, 7)].into(), ..lost() }).has(&[]);
        builder(Account { saved: [(5, 7)].into(), ..lost() }).has(&[]);
        builder(Account { damaged: 5..6, reported: [5].into(), ..lost() }).has(&[]);
        for account in [
            lost(),
            Account { readable: [(5, 8), (6, 7)].into(), ..lost() },
            Account { damaged: 5..6, ..lost() },
            Account { damaged: 0..5, reported: [5].into(), ..lost() },
        ] {
            builder(account).has(&["unaccounted-record"]);
        }
    }
}
