//! aborted-read: a `read_committed` reader received a value whose commit was never requested. Its
//! transaction was aborted or abandoned, or no client wrote it.

use super::Finding;
use crate::exactly_once::{Action, OUTPUT_PREFIX};
use crate::facts::Facts;
use crate::history::shown;
use std::collections::BTreeMap;

/// Reports each value once, whether a consumer or a scan read it.
pub fn check<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    let ledger = &facts.ledger;
    // A pipeline's output has its own checkers, in `output.rs`.
    let scans = ledger.scans.iter().filter(|(_, scan)| !scan.topic.starts_with(OUTPUT_PREFIX));
    let scanned = scans.flat_map(|&(t, scan)| {
        scan.values().map(move |value| (Action { t, by: "a final scan", topic: &scan.topic }, value))
    });
    let mut found = BTreeMap::new();
    for (read, value) in ledger.observed_values().chain(scanned) {
        let what = || format!("{} read {}", read.by, shown(value));
        let finding = match ledger.write_of(value) {
            Some(write) if write.commit_requested.is_some() => continue,
            Some(write) => Finding::about(write, &format!("was never committed, but {}", what())),
            None => Finding::at(read.t, format!("{} from {}, which no client wrote", what(), read.topic)),
        };
        found.entry(value).or_insert(finding);
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;

    #[test]
    fn an_aborted_value_must_stay_hidden_from_consumers_and_scans() {
        let aborted = || HistoryBuilder::default().begin(&[1]).decide(false).done();
        aborted().scan(0, &[]).is_clean();
        aborted().observe(&[1]).scan(0, &[]).has(&["aborted-read"]);
        aborted().scan(0, &[1]).has(&["aborted-read"]);
    }

    #[test]
    fn abandoned_and_unwritten_values_must_stay_hidden() {
        HistoryBuilder::default().begin(&[1]).scan(0, &[1]).has(&["aborted-read"]);
        HistoryBuilder::default().scan_key(0, &[Some(1)]).has(&["aborted-read"]);
    }

    #[test]
    fn a_commit_without_a_response_may_be_visible() {
        HistoryBuilder::default().begin(&[1]).decide(true).observe(&[1]).scan(0, &[1]).is_clean();
    }
}
