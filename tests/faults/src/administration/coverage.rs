//! Counts the operations that took effect. A run in which any count is zero cannot pass.

use super::{Event, Operation};
use crate::checkers::administration::REWIND_TIME;
use crate::exactly_once::Workload;
use crate::facts::Facts;

const REQUIRED: [(Operation, &str); 11] = [
    (Operation::DeleteRecords, "log starts moved by DeleteRecords"),
    (Operation::CopySplitBatch, "log starts inside a batch while a replica was away or being added"),
    (Operation::Expire, "logs emptied by retention"),
    (Operation::Recreate, "recreated topics"),
    (Operation::AddPartition, "added partitions"),
    (Operation::Reassign, "completed reassignments"),
    (Operation::Elect, "requested leader elections"),
    (Operation::Configure, "changed topic configs"),
    (Operation::DeleteGroup, "deleted groups"),
    (Operation::DeleteOffset, "deleted group offsets"),
    (Operation::ResetGroup, "reset groups"),
];

/// A description and a count for each case. Operations count only during the faults.
pub fn counts(facts: &Facts<'_>) -> Vec<(String, usize)> {
    if !facts.workloads.contains(&Workload::Administration) {
        return Vec::new();
    }
    let ledger = &facts.administration;
    let faults = facts.fault_period();
    let events = || ledger.events.iter().filter(|(t, _)| faults.contains(t)).map(|(_, event)| event);
    let mut counts = Vec::new();
    for (required, what) in REQUIRED {
        let effects = events().filter(|event| matches!(event, Event::Effect { operation } if *operation == required));
        counts.push((what.to_owned(), effects.count()));
    }
    // Only those that a checker judges.
    let pauses = events().filter(|event| matches!(event, Event::Pause { .. }));
    counts.push(("paused groups".to_owned(), pauses.count()));
    let judged = ledger.events.iter().filter(|(t, _)| faults.contains(t) && t + REWIND_TIME < faults.end);
    let rewinds = judged.filter(|(_, event)| matches!(event, Event::Rewind { .. }));
    counts.push(("rewinds of running groups".to_owned(), rewinds.count()));
    for library in facts.clients {
        let deliveries =
            events().filter(|event| matches!(event, Event::Delivery { consumer, .. } if consumer.starts_with(library)));
        counts.push((format!("deliveries to the long-lived consumers of {library}"), deliveries.count()));
    }
    let final_reads = ledger.logs.iter().filter(|(_, log)| log.is_final);
    counts.push(("final reads of administered partitions".to_owned(), final_reads.count()));
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::HistoryBuilder;
    use crate::history::{Op, Phase};
    use crate::report::{Verdict, judge};

    #[test]
    fn a_run_is_invalid_unless_an_operation_took_effect_during_the_faults() {
        let lacks_recreation = |before: Phase| {
            let effect = Op::Administration(Event::Effect { operation: Operation::Recreate });
            let mut builder = HistoryBuilder::default().by("faults", Op::Phase { name: before }).by("operator", effect);
            builder.history.header.workloads = vec![Workload::Administration];
            let Verdict::Invalid(why) = judge(&Facts::of(&builder.history), &[]) else { panic!("it is incomplete") };
            why.contains(&"no recreated topics".to_owned())
        };
        assert!(!lacks_recreation(Phase::Faults));
        assert!(lacks_recreation(Phase::Settle));
    }
}
