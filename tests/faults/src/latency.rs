//! Measures whether clients notice a controller change. Compares the latency of acknowledgements
//! and records in steady state with the seconds after a controller handover or the kill of a
//! controller-only node.
//!
//! There are two figures: the time from passing a record to a librdkafka producer until its
//! acknowledgement, and until a librdkafka consumer receives it (both with default settings). A
//! record belongs to the window in which it was sent, however late it arrives. Each repetition has
//! its own steady window just before it, so that other load on the machine affects both.

use crate::bench::{Bench, CLIENT_TIMEOUT, Case, errors_since, milliseconds};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::figures::{Goal, Unit};
use crate::history::{Clock, History, Time};
use crate::lab::Stop;
use crate::nodes::{Nodes, Role as NodeRole};
use crate::report;
use crate::run::CommonArguments;
use crate::workload::{Library, Role};
use anyhow::{Result, bail};
use clap::ValueEnum;
use rustix::process::Signal;
use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;

/// How long the clients run before the first window.
const WARM_UP: Duration = Duration::from_secs(5);
/// The wait between the cluster becoming healthy and the next window.
const SETTLE: Duration = Duration::from_secs(3);
/// The allowed ratio of the p99 latency to the steady-state p99.
const ALLOWED: f64 = 1.2;
/// The number of brokers, and of dedicated controllers where a case has them.
const BROKERS: usize = 3;

/// The command-line options of this measurement.
#[derive(Debug, Clone, clap::Args)]
pub struct LatencyArguments {
    /// Repetitions of each case
    #[arg(long, env = "TIMES", default_value_t = 20)]
    times: usize,
    /// Controller changes to measure
    #[arg(long, env = "CASES", value_delimiter = ',', value_enum, default_value = "transfer,kill-controller")]
    cases: Vec<Change>,
    /// Duration of a window, in seconds
    #[arg(long, env = "WINDOW", default_value_t = 3.0)]
    window: f64,
    /// Records per second
    #[arg(long, env = "RATE", default_value_t = 500.0)]
    rate: f64,
    #[command(flatten)]
    common: CommonArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Change {
    /// `rookery quorum transfer` on three nodes that are both brokers and controllers
    Transfer,
    /// `rookery quorum transfer` on three dedicated controllers, with three brokers
    TransferApart,
    /// kill -9 of the active one of three dedicated controllers, with three brokers
    KillController,
}

impl Change {
    fn roles(self) -> Vec<NodeRole> {
        match self {
            Change::Transfer => vec![NodeRole::Both; BROKERS],
            Change::TransferApart | Change::KillController => {
                [[NodeRole::Broker; BROKERS], [NodeRole::Controller; BROKERS]].concat()
            }
        }
    }

    fn name(self) -> &'static str {
        match self {
            Change::Transfer => "controller handed over",
            Change::TransferApart => "controller-only node hands over",
            Change::KillController => "controller-only node killed",
        }
    }
}

/// The ranges of send times before and after one controller change.
struct Window {
    steady: (Time, Time),
    changed: (Time, Time),
}

/// Measures each case on a cluster of its own.
pub fn run(arguments: &LatencyArguments, stop: Stop) -> Result<ExitCode> {
    let dir = arguments.common.directory_for("latency")?;
    let common = CommonArguments { dir: Some(dir.clone()), ..arguments.common.clone() };
    let nodes_of = |change: &Change| {
        let dir = dir.join(change.name().replace(' ', "-"));
        std::fs::create_dir_all(&dir)?;
        Nodes::new(&common.rookery, &dir, &change.roles(), &common.settings)
    };
    let mut clusters = Vec::new();
    for change in &arguments.cases {
        clusters.push((*change, nodes_of(change)?));
    }
    let version = clusters.first().map(|(_, nodes)| nodes.version()).unwrap_or_default();
    let mut bench = Bench::create(2 * BROKERS as i32, &common, stop, "latency", &[version])?;
    let mut data = Vec::new();
    for (change, nodes) in &mut clusters {
        measure(&mut bench, nodes, *change, arguments)?;
        data.extend(nodes.data());
    }
    bench.end(&data)
}

/// Measures one case. The same clients run through all its repetitions.
fn measure(bench: &mut Bench, nodes: &mut Nodes, change: Change, arguments: &LatencyArguments) -> Result<()> {
    nodes.start_all(&bench.lab, &bench.stop)?;
    let brokers = nodes.brokers();
    let target = bench.topic(nodes, "latency", &[brokers.clone(), brokers].concat())?;
    let mut producer = bench.client(Library::Librdkafka, Role::Producer, arguments.rate, 1, &target)?;
    let consumer = bench.client(Library::Librdkafka, Role::Tail, 0.0, 0, &target)?;
    bench.await_acks(&mut producer, &target, WARM_UP)?;
    let length = Duration::from_secs_f64(arguments.window);
    let mut windows = Vec::new();
    for n in 1..=arguments.times {
        nodes.await_healthy(&bench.stop)?;
        bench.stop.sleep(SETTLE)?;
        let steady = Clock::now();
        bench.stop.sleep(length)?;
        let (before, began) = (nodes.controller()?, Clock::now());
        match change {
            Change::Transfer | Change::TransferApart => nodes.transfer_controller(before)?,
            Change::KillController => nodes.signal(before, Signal::KILL)?,
        }
        let done = Clock::now();
        bench.stop.sleep(length)?;
        let after = nodes.controller()?;
        if after == before {
            bail!("node {before} is the controller as before: nothing was measured");
        }
        bench.note(format!("{}: node {before} until {began}, then node {after}", change.name()))?;
        let took = milliseconds(done - began);
        report::print_line(&format!("{} {n}: node {before} → {after}, the request took {took:.1} ms", change.name()));
        let length = u64::try_from(length.as_nanos())?;
        windows.push(Window { steady: (steady, steady + length), changed: (began, began + length) });
        if change == Change::KillController {
            nodes.wait(before)?;
            nodes.start(&bench.lab, before)?;
        }
    }
    nodes.await_healthy(&bench.stop)?;
    let (sent_by, read_by) = (producer.plan.name.clone(), consumer.plan.name.clone());
    producer.wait(CLIENT_TIMEOUT, &bench.stop)?;
    consumer.wait(CLIENT_TIMEOUT, &bench.stop)?;
    let written = bench.lines_of(&sent_by)?;
    let read = bench.lines_of(&read_by)?;
    let history = History { by: [written.by, read.by].concat(), ..History::default() };
    let facts = Facts::of(&history);
    let errors = errors_since(&history, windows.first().map_or(0, |w| w.steady.0)).len();
    let lost = bench.lost(nodes, &target, &facts)?;
    let consumed_at: HashMap<i64, Time> =
        facts.polls.iter().flat_map(|poll| poll.rows.iter().map(|(_, v)| (*v, poll.t))).collect();
    let steady_case = format!("steady, before “{}”", change.name());
    for (n, window) in (1..).zip(&windows) {
        for (case, stretch, goal) in [
            (steady_case.as_str(), window.steady, None),
            (change.name(), window.changed, Goal::against(ALLOWED, &steady_case)),
        ] {
            let of = Case { case, broker: "rookery", n };
            let (acks, fetches) = latencies(&facts, &consumed_at, stretch);
            bench.store(&of, "produce → ack", Unit::Milliseconds, goal.clone(), acks)?;
            bench.store(&of, "produce → consumer", Unit::Milliseconds, goal, fetches)?;
        }
    }
    let of = Case { case: change.name(), broker: "rookery", n: windows.len() };
    bench.store(&of, "errors", Unit::Count, Goal::none(), vec![errors as f64])?;
    bench.store(&of, "lost", Unit::Count, Goal::none(), vec![lost as f64])?;
    nodes.stop_all()
}

/// Milliseconds from send to acknowledgement, and from send to consumption, for the records sent in
/// `from..to`.
fn latencies(facts: &Facts<'_>, consumed_at: &HashMap<i64, Time>, (from, to): (Time, Time)) -> (Vec<f64>, Vec<f64>) {
    let of = facts.acks.iter().filter(|a| (from..to).contains(&a.sent));
    let mut fetches = Vec::new();
    let mut acks = Vec::new();
    for ack in of {
        acks.push(rounded(ack.t.saturating_sub(ack.sent)));
        // The consumer may receive a record before the producer gets its acknowledgement.
        fetches.extend(consumed_at.get(&ack.v).map(|t| rounded(t.saturating_sub(ack.sent))));
    }
    (acks, fetches)
}

/// Rounds milliseconds to three decimals, to keep the file readable.
fn rounded(time: Time) -> f64 {
    (milliseconds(time) * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Line, Op};

    #[test]
    fn a_record_counts_to_the_window_in_which_it_was_sent_however_late_it_comes() {
        let line = |ms: Time, op| Line { t: ms * 1_000_000, op };
        let writes = vec![
            line(10, Op::Send { p: 0, v: 1 }),
            line(14, Op::Ack { v: 1, p: 0, o: 0 }),
            line(20, Op::Send { p: 0, v: 2 }),
            line(90, Op::Ack { v: 2, p: 0, o: 1 }),
        ];
        let polls =
            vec![line(13, Op::Poll { p: 0, rows: vec![(0, 1)] }), line(95, Op::Poll { p: 0, rows: vec![(1, 2)] })];
        let by = vec![("producer".to_owned(), writes), ("tail".to_owned(), polls)];
        let history = History { by, ..History::default() };
        let facts = Facts::of(&history);
        let consumed_at = facts.polls.iter().flat_map(|poll| poll.rows.iter().map(|(_, v)| (*v, poll.t))).collect();
        let window = |from: Time, to: Time| latencies(&facts, &consumed_at, (from * 1_000_000, to * 1_000_000));
        assert_eq!(window(10, 20), (vec![4.0], vec![3.0]));
        assert_eq!(window(20, 30), (vec![70.0], vec![75.0]));
        assert_eq!(window(30, 100), (vec![], vec![]));
    }
}
