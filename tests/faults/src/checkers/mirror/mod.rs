//! The safety anomalies of the [mirror workload](crate::mirror). A copy or promotion that stalls is
//! [`stuck`](super::stuck).
//!
//! The cluster under test ("local", "here") copies topics from a source cluster. A promotion makes
//! a set of two topics writable here: it fences the source, which then refuses writes to them, and
//! switches, which is the point of no return. `o` is an offset, and `v` a value.

#[cfg(test)]
mod tests;

use crate::facts::Facts;
use crate::history::{Offset, Phase, Time, Value, shown};
use crate::mirror::{Log, Outcome, Partition, Side, has_switched};
use std::collections::{BTreeMap, BTreeSet};

/// Applies a rule to each read of a local partition, with the source's log of that partition. Its
/// text continues a sentence about the partition.
fn each_copy(facts: &Facts<'_>, rule: impl Fn(&Log, &Log) -> Option<String>) -> Vec<(Time, String)> {
    let broken = |(t, log): &(Time, &Log)| {
        let what = rule(log, facts.mirror.source_logs.get(&log.partition)?)?;
        Some((*t, format!("{} on leader {} {what}", log.partition, log.leader)))
    };
    facts.mirror.local_logs.iter().filter_map(broken).collect()
}

/// mirror-lost: a record that either cluster acknowledged, or that the source has, is not here at
/// that offset.
pub fn lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let mut acknowledged: BTreeMap<Partition, Vec<(Offset, Value)>> = BTreeMap::new();
    for (_, write) in facts.mirror.writes.values() {
        if let Outcome::Written(o) = write.outcome {
            acknowledged.entry(write.partition).or_default().extend((o..).zip(write.values.clone()));
        }
    }
    each_copy(facts, |log, source| {
        let mut due = acknowledged.get(&log.partition).into_iter().flatten().chain(&source.rows);
        let (o, v) = due.find(|row| log.rows.binary_search(row).is_err())?;
        Some(format!("lacks {} at offset {o}", shown(*v)))
    })
}

/// mirror-phantom: a record is here twice, or is neither the source's nor a local write that
/// follows the source's records.
pub fn phantom(facts: &Facts<'_>) -> Vec<(Time, String)> {
    each_copy(facts, |log, source| {
        let source_end = source.rows.last().map_or(0, |(o, _)| o + 1);
        let mut seen = BTreeSet::new();
        log.rows.iter().find_map(|&(o, v)| {
            let side = if o < source_end { Side::Source } else { Side::Local };
            let is_sent = facts.mirror.write_of(v).is_some_and(|write| {
                write.side == side && write.partition == log.partition && write.outcome != Outcome::Refused
            });
            let is_placed = match side {
                Side::Source => source.rows.binary_search(&(o, v)).is_ok(),
                Side::Local => facts.mirror.switched.contains_key(&log.partition.set),
            };
            (!(is_sent && is_placed && seen.insert(v))).then(|| format!("has {} at offset {o}", shown(v)))
        })
    })
}

/// mirror-visibility: a `read_committed` consumer gets an aborted record here, or misses another
/// one. The source's log decides about a commit with an unknown outcome.
pub fn visibility(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.mirror;
    each_copy(facts, |log, source| {
        log.rows.iter().find_map(|(o, v)| {
            let is_aborted = ledger.write_of(*v)?.transaction.is_some_and(|transaction| {
                let is_requested = ledger.decisions.get(&transaction) == Some(&true);
                !is_requested || (!ledger.ended.contains_key(&transaction) && source.hidden.binary_search(o).is_ok())
            });
            let what = if is_aborted { "shows the aborted" } else { "hides the committed" };
            (log.hidden.binary_search(o).is_ok() != is_aborted).then(|| format!("{what} {} at offset {o}", shown(*v)))
        })
    })
}

/// mirror-offset: a copied group offset is ahead of the source's or of the copied records, or
/// differs from the source's after a promotion.
pub fn offset(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.mirror;
    let mut found = Vec::new();
    for (t, read) in &ledger.group_offsets {
        let commits = ledger.commits.get(&read.partition).into_iter().flatten().filter(|commit| commit.since < *t);
        let highest = commits.clone().map(|commit| commit.o).max().unwrap_or(-1);
        let confirmed = commits.clone().rfind(|commit| commit.is_confirmed).map_or(-1, |commit| commit.o);
        let is_exact = read.o == confirmed || commits.clone().any(|commit| !commit.is_confirmed && commit.o == read.o);
        let what = if read.o > highest {
            format!("the source had at most {highest}")
        } else if read.o > read.end {
            format!("the copy ends at {}", read.end)
        } else if !is_exact && ledger.has_switched_before(read.partition.set, read.since) {
            format!("the source had {confirmed} at the promotion")
        } else {
            continue;
        };
        found.push((*t, format!("the group has offset {} in {}, but {what}", read.o, read.partition)));
    }
    found
}

/// torn-promotion: one status shows that only one topic of a set is promoting, or has switched.
pub fn torn_promotion(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let step = |state: &str| (state == "promoting", has_switched(state));
    let torn = facts.mirror.states.iter().filter(|(_, _, [first, second])| step(first) != step(second));
    torn.map(|(t, set, states)| (*t, format!("{:?} are {states:?}", Partition::topic_names(*set)))).collect()
}

/// fence-lost: the source acknowledged a write that was sent after a topic of its set had switched.
pub fn fence_lost(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.mirror;
    let accepted = ledger.writes.values().filter(|(_, write)| write.side == Side::Source && write.outcome.is_written());
    let late = accepted.filter(|(_, write)| ledger.has_switched_before(write.partition.set, write.since));
    late.map(|(t, write)| (*t, format!("the source accepted a write to the promoted {}", write.partition))).collect()
}

/// fence-left: a promotion was cancelled, and for the rest of the run one of its topics accepted
/// writes in neither cluster.
pub fn fence_left(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let ledger = &facts.mirror;
    let is_left =
        |(t, set): &&(Time, _)| !ledger.switched.contains_key(set) && !ledger.is_source_writable_after(*set, *t);
    let left = ledger.cancellations.iter().filter(|_| facts.phase(Phase::End).is_some()).filter(is_left);
    left.map(|(t, set)| (*t, format!("the source refuses writes to one of {:?}", Partition::topic_names(*set))))
        .collect()
}
