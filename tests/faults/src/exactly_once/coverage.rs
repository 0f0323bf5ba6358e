//! Counts what the transactional and compacted workloads achieved. A run in which any count is zero
//! cannot pass.

use super::{COMPACTED, Ledger, TRANSACTIONS, Workload, output_of};
use crate::facts::{Facts, NEVER};
use crate::history::{Phase, Time};
use std::collections::HashSet;

/// A description and a count for everything that the run's workloads must achieve. Client activity
/// counts only from the start of the faults until the run begins to settle.
pub fn counts(facts: &Facts<'_>) -> Vec<(String, usize)> {
    let ledger = &facts.ledger;
    let faults = facts.phase(Phase::Faults).unwrap_or(0)..facts.phase(Phase::Settle).unwrap_or(NEVER);
    let mut counts = Vec::new();
    for library in facts.clients {
        let is_counted = |by: &str, t: Time| by.starts_with(library) && faults.contains(&t);
        for (workload, topic) in [(Workload::Transactions, TRANSACTIONS), (Workload::Compaction, COMPACTED)] {
            if !facts.workloads.contains(&workload) {
                continue;
            }
            let transactions = ledger.writes_to(topic).filter(|write| write.transactional);
            let ended = transactions.filter(|write| write.done.is_some_and(|t| is_counted(write.by, t)));
            let (commits, aborts): (Vec<_>, Vec<_>) = ended.partition(|write| write.is_committed());
            let read = ledger.observed_values().filter(|(poll, _)| poll.topic == topic && is_counted(poll.by, poll.t));
            counts.push((format!("commits by {library} on {topic}"), commits.len()));
            counts.push((format!("aborts by {library} on {topic}"), aborts.len()));
            counts.push((format!("values read by {library} from {topic}"), read.count()));
        }
        if facts.workloads.contains(&Workload::Pipeline) {
            let commits = ledger.copied.iter().filter(|commit| is_counted(commit.by, commit.t));
            counts.push((format!("commits on {}", output_of(library)), commits.count()));
        }
    }
    if facts.workloads.contains(&Workload::Compaction) {
        let (values, tombstones) = removed(ledger);
        counts.push(("values removed by compaction".to_owned(), values));
        counts.push(("expired tombstones".to_owned(), tombstones));
    }
    counts
}

/// Committed values that are gone from the log, and deleted keys of which no record is left.
fn removed(ledger: &Ledger<'_>) -> (usize, usize) {
    let mut values = HashSet::new();
    let mut keys = HashSet::new();
    for scan in ledger.scans_of(COMPACTED).filter(|scan| scan.pass == 0) {
        let left_values: HashSet<_> = scan.values().collect();
        let left_keys: HashSet<_> = scan.rows.iter().map(|(_, key, _)| key).collect();
        let committed = ledger.writes_to(COMPACTED).filter(|write| write.is_committed());
        for (_, key, value) in committed.flat_map(|write| write.records).filter(|(p, ..)| *p == scan.p) {
            match value {
                Some(value) if !left_values.contains(value) => values.insert(*value),
                None if !left_keys.contains(key) => keys.insert(*key),
                _ => continue,
            };
        }
    }
    (values.len(), keys.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::HistoryBuilder;
    use crate::exactly_once::Event;
    use crate::history::Op;
    use crate::report::{Verdict, judge};

    /// Whether the verdict on a run of this workload names this reason.
    fn lacks(builder: HistoryBuilder, workload: Workload, what: &str) -> bool {
        let mut history = builder.history;
        history.header.workloads = vec![workload];
        history.header.clients = vec!["librdkafka".to_owned()];
        matches!(judge(&Facts::of(&history), &[]), Verdict::Invalid(why) if why.iter().any(|w| w.starts_with(what)))
    }

    #[test]
    fn a_run_needs_an_acknowledged_commit_during_the_faults() {
        let requested = || HistoryBuilder::default().begin(&[1]).decide(true);
        let healed = requested().by("faults", Op::Phase { name: Phase::Settle });
        assert!(lacks(requested(), Workload::Transactions, "no commits"));
        assert!(lacks(healed.done(), Workload::Transactions, "no commits"));
        assert!(!lacks(requested().done(), Workload::Transactions, "no commits"));
        assert!(!lacks(requested(), Workload::Plain, "no commits"));
    }

    #[test]
    fn a_pipeline_needs_a_commit() {
        let copied = Event::Copied { topic: output_of("librdkafka"), member: "a".to_owned() };
        assert!(lacks(HistoryBuilder::default(), Workload::Pipeline, "no commits"));
        assert!(!lacks(HistoryBuilder::default().event(copied), Workload::Pipeline, "no commits"));
    }

    #[test]
    fn compaction_must_remove_a_value_and_a_tombstone() {
        let left = |versions| HistoryBuilder::default().put(Some(1)).done().put(None).done().scan_key(0, versions);
        assert!(lacks(left(&[Some(1), None]), Workload::Compaction, "no values removed"));
        assert!(!lacks(left(&[None]), Workload::Compaction, "no values removed"));
        assert!(lacks(left(&[None]), Workload::Compaction, "no expired"));
        assert!(!lacks(left(&[]), Workload::Compaction, "no expired"));
    }
}
