//! Counts the cases that the mirror checkers have covered. A run with a count of zero cannot pass.
//!
//! The [workload](super) explains promotions, fences and the standby.

use super::{Outcome, STANDBY, Side, Write};
use crate::exactly_once::Workload;
use crate::facts::Facts;

/// A description and a count for each case. Except for the final reads, they count only during the
/// faults.
pub fn counts(facts: &Facts<'_>) -> Vec<(String, usize)> {
    if !facts.workloads.contains(&Workload::Mirror) {
        return Vec::new();
    }
    let ledger = &facts.mirror;
    let faults = facts.fault_period();
    let writes = |side: Side, holds: &dyn Fn(&Write) -> bool| {
        ledger.writes.values().filter(|(t, write)| faults.contains(t) && write.side == side && holds(write)).count()
    };
    let transactional = |commit: bool| {
        writes(Side::Source, &|write| {
            let ended = write.transaction.filter(|transaction| ledger.ended.contains_key(transaction));
            write.outcome.is_written() && ended.and_then(|ended| ledger.decisions.get(&ended)) == Some(&commit)
        })
    };
    let is_fenced = |write: &Write| {
        write.outcome == Outcome::Refused && ledger.has_switched_before(write.partition.set, write.since)
    };
    let offsets = ledger.group_offsets.iter().filter(|(t, read)| faults.contains(t) && read.o >= 0);
    let promoted = offsets.clone().filter(|(_, read)| ledger.has_switched_before(read.partition.set, read.since));
    let cancellations = ledger.cancellations.iter().filter(|(t, _)| faults.contains(t));
    let lifted = cancellations.filter(|(t, set)| ledger.is_source_writable_after(*set, *t));
    let compared = ledger.local_logs.iter().filter(|(_, log)| ledger.source_logs.contains_key(&log.partition));
    let mut counts = vec![
        ("idempotent source batches", writes(Side::Source, &|w| w.outcome.is_written() && w.transaction.is_none())),
        ("committed source batches", transactional(true)),
        ("aborted source batches", transactional(false)),
        ("promotions", ledger.switched.values().filter(|t| faults.contains(t)).count()),
        ("promotions cancelled after their fence", lifted.count()),
        ("batches written to promoted topics", writes(Side::Local, &|write| write.outcome.is_written())),
        ("batches refused by the source after a promotion", writes(Side::Source, &is_fenced)),
        ("group offsets read from the standby", offsets.filter(|(_, read)| read.partition.set == STANDBY).count()),
        ("group offsets read after a promotion", promoted.count()),
        ("final reads of mirrored partitions", compared.count()),
    ];
    if !facts.is_control {
        counts.push(("kills of the source", ledger.source_kills.range(faults.clone()).count()));
    }
    counts.into_iter().map(|(what, count)| (what.to_owned(), count)).collect()
}
