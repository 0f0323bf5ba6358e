//! The result of a run: a table with one row per fault, a verdict and an exit code, all derived
//! from the history.

use crate::checkers::{self, Anomaly};
use crate::exactly_once::coverage;
use crate::facts::{Facts, Injected};
use crate::faults::{LATER, catalogue};
use crate::history::{History, Phase, Time};
use crate::run::seconds;
use crate::schedule::NONE;
use crate::{administration, mirror, picture, queue, schema};
use anyhow::Result;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

/// The maximum number of anomalies shown per kind.
const SHOWN_PER_KIND: usize = 5;

/// How a run ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No anomaly, and the effect of every fault was confirmed.
    Passed,
    /// At least one anomaly.
    Failed,
    /// No anomaly, but the run proves nothing, for these reasons.
    Invalid(Vec<String>),
}

/// Prints a line immediately. The test continues if stdout is closed.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Checks a stored run, prints its report, draws its chart, and returns the exit code.
pub fn check_stored(run: &Path) -> Result<ExitCode> {
    let history = History::load(run)?;
    let facts = Facts::of(&history);
    let anomalies = checkers::all(&facts);
    let verdict = judge(&facts, &anomalies);
    table(&facts, &anomalies);
    troubles(&facts);
    workloads(&facts);
    queues(&facts);
    section("administration", &administration::coverage::counts(&facts));
    section("mirror", &mirror::coverage::counts(&facts));
    section("schemas", &schema::coverage::counts(&facts));
    details(&anomalies);
    let at = run.join("run.svg");
    std::fs::write(&at, picture::draw(&history.header, &facts))?;
    print_line(&format!("picture: {}", at.display()));
    let seed = history.header.seed;
    let (line, code) = match &verdict {
        Verdict::Passed => (
            format!(
                "PASSED: no anomaly in {} operations, {} faults (seed {seed})",
                facts.sent.len() + facts.ledger.writes.len() + facts.ledger.copied.len() + facts.queue.deliveries.len(),
                facts.faults.len()
            ),
            0,
        ),
        Verdict::Failed => {
            (format!("FAILED: {} anomalies (seed {seed}); history and logs: {}", anomalies.len(), run.display()), 1)
        }
        Verdict::Invalid(why) => (format!("INVALID: {} (seed {seed}, {})", why.join("; "), run.display()), 3),
    };
    print_line(&line);
    Ok(ExitCode::from(code))
}

/// Prints all faults, including those that are not implemented.
pub fn list() {
    for kind in catalogue() {
        print_line(&format!("{:<20} {:<10} {}", kind.name, kind.group, kind.about));
    }
    print_line(&format!("{:<20} {:<10} two of different groups at once", "mix", ""));
    print_line(&format!("{:<20} {:<10} one of each at once: names, groups or all", "A+B", ""));
    print_line(&format!("{NONE:<20} {:<10} no fault: a control run", ""));
    for (name, why) in LATER {
        print_line(&format!("{name:<20} {:<10} {why}", "not yet"));
    }
}

/// A run fails with any anomaly, and is invalid if it is incomplete or tested too little.
pub fn judge(facts: &Facts<'_>, anomalies: &[Anomaly]) -> Verdict {
    if !anomalies.is_empty() {
        return Verdict::Failed;
    }
    let mut why = Vec::new();
    if facts.phase(Phase::End).is_none() {
        why.push("the run did not come to its end".to_owned());
    }
    if facts.reads.is_empty() {
        why.push("nothing was read back".to_owned());
    }
    let counts = [
        coverage::counts(facts),
        queue::coverage::counts(facts),
        administration::coverage::counts(facts),
        mirror::coverage::counts(facts),
        schema::coverage::counts(facts),
    ]
    .concat();
    why.extend(counts.iter().filter(|(_, count)| *count == 0).map(|(what, _)| format!("no {what}")));
    if facts.faults.is_empty() && !facts.is_control {
        why.push("nothing was broken".to_owned());
    }
    for (n, fault) in facts.faults.iter().enumerate() {
        let name = format!("{} ({})", fault.name, fault.id);
        if fault.effect.is_none() {
            why.push(format!("{name} had no effect that was seen"));
        }
        let before = n.checked_sub(1).and_then(|m| facts.faults[m].normal).unwrap_or(0);
        if !acked_between(facts, before, fault.inject) {
            why.push(format!("nothing was acknowledged before {name}"));
        }
        let after = fault.normal.or(fault.heal).unwrap_or(Time::MAX);
        let next = facts.faults.get(n + 1).map_or(Time::MAX, |f| f.inject);
        if !acked_between(facts, after, next) {
            why.push(format!("nothing was acknowledged after {name}"));
        }
    }
    if why.is_empty() { Verdict::Passed } else { Verdict::Invalid(why) }
}

fn acked_between(facts: &Facts<'_>, from: Time, to: Time) -> bool {
    let first = facts.acks.partition_point(|a| a.t < from);
    facts.acks.get(first).is_some_and(|a| a.t < to)
}

/// The period that is attributed to fault `n`: from its injection to the next fault's.
fn window<'f>(facts: &'f Facts<'_>, n: usize) -> (&'f Injected, Time, Time) {
    let fault = &facts.faults[n];
    (fault, fault.inject, facts.faults.get(n + 1).map_or(Time::MAX, |f| f.inject))
}

/// The longest gap between two acks of one partition that overlaps `from..=to`. Only records from
/// the producer clients count.
pub fn longest_gap(facts: &Facts<'_>, from: Time, to: Time) -> Option<Time> {
    longest_gaps(facts, from, to).into_values().max()
}

/// The same for each partition.
pub fn longest_gaps(facts: &Facts<'_>, from: Time, to: Time) -> BTreeMap<i32, Time> {
    let mut last: BTreeMap<i32, Time> = BTreeMap::new();
    let mut longest = BTreeMap::new();
    for ack in facts.acks.iter().filter(|a| facts.sent.get(&a.v).is_some_and(|(_, _, by)| by.ends_with("producer"))) {
        if let Some(before) = last.insert(ack.p, ack.t)
            && ack.t >= from
            && before <= to
        {
            let gap = longest.entry(ack.p).or_default();
            *gap = (ack.t - before).max(*gap);
        }
    }
    longest
}

/// The time by which every partition had acknowledged a record sent after healing, meaning that the
/// clients have recovered.
fn clients_recovered(facts: &Facts<'_>, healed: Time) -> Option<Time> {
    let mut first: BTreeMap<i32, Time> = BTreeMap::new();
    for ack in facts.acks.iter().filter(|a| a.sent >= healed) {
        first.entry(ack.p).or_insert(ack.t);
    }
    first.into_values().max()
}

#[derive(Default)]
struct Row {
    times: usize,
    operations: usize,
    unknown: usize,
    anomalies: usize,
    /// The longest time without an acknowledgement.
    gap: Option<Time>,
    /// The longest time from healing until the cluster and the clients had recovered.
    normal: Option<Time>,
    never_normal: bool,
    /// The injections without evidence of an effect.
    unseen: usize,
    effect: String,
}

fn table(facts: &Facts<'_>, anomalies: &[Anomaly]) {
    let mut rows: BTreeMap<&str, Row> = BTreeMap::new();
    for n in 0..facts.faults.len() {
        let (fault, from, to) = window(facts, n);
        let row = rows.entry(&fault.name).or_default();
        row.times += 1;
        row.operations += facts.sent.values().filter(|(t, ..)| (from..to).contains(t)).count();
        let sent_then = |v: &i64| facts.sent.get(v).is_some_and(|(t, ..)| (from..to).contains(t));
        row.unknown += facts.unknown.keys().filter(|v| sent_then(v)).count();
        row.anomalies += anomalies.iter().filter(|a| (from..to).contains(&a.t)).count();
        let end = fault.normal.unwrap_or(to);
        row.gap = row.gap.max(longest_gap(facts, from, end));
        match (fault.heal, fault.normal) {
            (Some(heal), Some(normal)) => {
                let clients = clients_recovered(facts, heal).unwrap_or(normal);
                row.normal = row.normal.max(Some(normal.max(clients) - heal));
            }
            _ => row.never_normal = true,
        }
        match &fault.effect {
            Some(effect) => row.effect.clone_from(effect),
            None => row.unseen += 1,
        }
    }
    let title = ["fault", "times", "operations", "unknown", "anomalies", "no ack for", "heal → normal"];
    print_line(&format!(
        "\n{:<36} {:>5} {:>10} {:>7} {:>9} {:>11} {:>13}  {}",
        title[0], title[1], title[2], title[3], title[4], title[5], title[6], "seen by (last)"
    ));
    for (name, row) in rows {
        let time = |t: Option<Time>| t.map_or("-".to_owned(), |t| format!("{:.2} s", seconds(t)));
        let normal = if row.never_normal { "never".to_owned() } else { time(row.normal) };
        let effect = if row.unseen > 0 { format!("NOT SEEN {} times", row.unseen) } else { row.effect };
        print_line(&format!(
            "{name:<36} {:>5} {:>10} {:>7} {:>9} {:>11} {normal:>13}  {effect}",
            row.times,
            row.operations,
            row.unknown,
            row.anomalies,
            time(row.gap)
        ));
    }
    for (name, why) in &facts.not_here {
        print_line(&format!("{name:<36}     not injected: {why}"));
    }
}

/// Prints the errors that clients reported, counted by their text before the first colon.
fn troubles(facts: &Facts<'_>) {
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (_, by, error) in &facts.troubles {
        let kind = error.split(": ").next().unwrap_or(error);
        *counts.entry((by, kind)).or_default() += 1;
    }
    if !counts.is_empty() {
        print_line("\nerrors that clients went on after:");
    }
    for ((by, kind), count) in counts {
        print_line(&format!("  {by}: {count} × {kind}"));
    }
}

fn workloads(facts: &Facts<'_>) {
    let counts = coverage::counts(facts);
    if counts.is_empty() {
        return;
    }
    print_line("\ntransactions and compaction:");
    for (what, count) in counts {
        print_line(&format!("{count:>8} {what}"));
    }
    print_line(&format!("{:>8} TV1 transactions whose EndTxn was sent more than once", facts.ledger.resent.len()));
}

fn queues(facts: &Facts<'_>) {
    let counts = queue::coverage::counts(facts);
    if counts.is_empty() {
        return;
    }
    print_line("\nqueues:");
    for (what, count) in counts {
        print_line(&format!("{count:>8} {what}"));
    }
    let acks = facts.queue.deliveries.iter().filter_map(|(_, delivery)| delivery.ack);
    print_line(&format!(
        "{:>8} acknowledgements with an unknown outcome",
        acks.filter(|ack| ack.confirmed.is_none()).count()
    ));
}

fn section(title: &str, counts: &[(String, usize)]) {
    if !counts.is_empty() {
        print_line(&format!("\n{title}:"));
    }
    for (what, count) in counts {
        print_line(&format!("{count:>8} {what}"));
    }
}

fn details(anomalies: &[Anomaly]) {
    print_line("");
    for of in anomalies.chunk_by(|a, b| a.name == b.name) {
        let name = of[0].name;
        for anomaly in of.iter().take(SHOWN_PER_KIND) {
            print_line(&format!("{name} at {}: {}", anomaly.t, anomaly.what));
        }
        if of.len() > SHOWN_PER_KIND {
            print_line(&format!("{name}: {} more", of.len() - SHOWN_PER_KIND));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{FaultPhase, Line, Op};

    /// A run with acks at these times, and one fault from 100 to 200. It is healthy again at 300.
    fn run(acks: &[Time], effect: bool) -> History {
        let mut lines = Vec::new();
        for (v, t) in (0..).zip(acks) {
            lines.push(Line { t: t - 1, op: Op::Send { p: 0, v } });
            lines.push(Line { t: *t, op: Op::Ack { v, p: 0, o: v } });
        }
        let rows = (0..).zip(acks).map(|(v, _)| (v, v)).collect();
        let fault = |t, phase| Line {
            t,
            op: Op::Fault { id: 1, name: "kill-leader".to_owned(), phase, detail: "node 1".to_owned() },
        };
        let mut own =
            vec![fault(100, FaultPhase::Inject), fault(200, FaultPhase::Heal), fault(300, FaultPhase::Normal)];
        if effect {
            own.insert(1, fault(150, FaultPhase::Effect));
        }
        own.push(Line { t: 900, op: Op::Read { pass: 0, p: 0, leader: 1, epoch: 1, rows, batches: vec![] } });
        own.push(Line { t: 1000, op: Op::Phase { name: Phase::End } });
        History { by: vec![("producer".to_owned(), lines), ("faults".to_owned(), own)], ..Default::default() }
    }

    fn verdict(history: &History) -> Verdict {
        let facts = Facts::of(history);
        judge(&facts, &checkers::all(&facts))
    }

    fn invalid(history: &History, why: &str) -> bool {
        matches!(verdict(history), Verdict::Invalid(found) if found.iter().any(|f| f.contains(why)))
    }

    #[test]
    fn a_run_with_acks_before_and_after_a_fault_that_was_seen_passes() {
        assert_eq!(verdict(&run(&[50, 150, 350], true)), Verdict::Passed);
    }

    #[test]
    fn a_fault_without_effect_is_invalid_not_passed() {
        assert!(invalid(&run(&[50, 150, 350], false), "no effect"));
    }

    #[test]
    fn a_run_without_acks_before_or_after_is_invalid() {
        assert!(invalid(&run(&[150, 350], true), "before"));
        assert!(invalid(&run(&[50, 250], true), "after"));
    }

    #[test]
    fn only_a_control_run_passes_without_faults() {
        let mut history = run(&[50], true);
        history.by[1].1.retain(|line| !matches!(line.op, Op::Fault { .. }));
        assert!(invalid(&history, "nothing was broken"));
        history.header.faults = vec![NONE.to_owned()];
        assert_eq!(verdict(&history), Verdict::Passed);
    }

    #[test]
    fn a_run_that_broke_off_is_invalid() {
        let mut history = run(&[50, 350], true);
        history.by[1].1.pop();
        assert!(invalid(&history, "its end"));
    }

    #[test]
    fn an_anomaly_fails_a_run_that_would_be_invalid_too() {
        let mut history = run(&[50, 350], false);
        history.by[0].1.push(Line { t: 360, op: Op::Send { p: 0, v: 9 } });
        history.by[0].1.push(Line { t: 361, op: Op::Ack { v: 9, p: 0, o: 9 } });
        assert_eq!(verdict(&history), Verdict::Failed);
    }

    #[test]
    fn the_longest_gap_is_that_of_one_partition_around_the_fault() {
        let history = run(&[50, 60, 190, 350, 990], true);
        let facts = Facts::of(&history);
        assert_eq!(longest_gap(&facts, 100, 300), Some(160));
    }

    #[test]
    fn the_picture_shows_each_fault() {
        let history = run(&[50, 150, 350], true);
        let svg = picture::draw(&history.header, &Facts::of(&history));
        assert!(svg.ends_with("</svg>\n") && svg.contains("kill-leader: node 1"));
    }
}
