//! Repeats a rolling restart as an operator would do it: SIGTERM to each node in turn, restart it,
//! and move on when the cluster is healthy. Measures the effect on clients with default settings,
//! and how long the broker takes to hand over a partition.
//!
//! Raw connections to all three nodes measure the handover. They write one record at a time to a
//! partition that the stopping node leads, and retry immediately when refused. The handover lasts
//! from the old leader's last acknowledgement to the first one from another node. A real client
//! would measure its own retry backoff (100 ms in librdkafka), and the nodes' timestamps would show
//! when they consider the handover done, not when clients could use the new leader. The resolution
//! is one write: a few milliseconds.

use crate::bench::{Bench, CLIENT_TIMEOUT, Case, errors_since, milliseconds};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::figures::{Goal, Unit};
use crate::history::{Clock, History, Op, Time};
use crate::lab::Stop;
use crate::nodes::{Nodes, Role as NodeRole};
use crate::probe::Writers;
use crate::reader::PartitionContents;
use crate::run::{CommonArguments, NODES, seconds};
use crate::workload::{Client, Library, Role, Target};
use crate::{checkers, report};
use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use std::process::ExitCode;
use std::time::Duration;

/// How long the clients run before the first restart.
const WARM_UP: Duration = Duration::from_secs(4);
/// The wait between the cluster becoming healthy and the next node's restart.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// The command-line options of this measurement.
#[derive(Debug, Clone, clap::Args)]
pub struct RollingArguments {
    /// Number of rolling restarts
    #[arg(long, env = "TIMES", default_value_t = 20)]
    times: usize,
    /// Client libraries
    #[arg(long, env = "CLIENTS", value_delimiter = ',', value_enum, default_value = "librdkafka")]
    clients: Vec<Library>,
    /// Records per second, of all producers together
    #[arg(long, env = "RATE", default_value_t = 500.0)]
    rate: f64,
    #[command(flatten)]
    common: CommonArguments,
}

struct Restart {
    node: i32,
    began: Time,
    healthy: Time,
    /// `None` unless both the old leader and its successor were seen to acknowledge a write.
    hand_over: Option<Time>,
    /// When the process had exited.
    exited: Time,
}

/// Repeats the rolling restart, and prints the results.
pub fn run(arguments: &RollingArguments, stop: Stop) -> Result<ExitCode> {
    let dir = arguments.common.directory_for("rolling")?;
    let common = CommonArguments { dir: Some(dir.clone()), ..arguments.common.clone() };
    let mut nodes = Nodes::new(&common.rookery, &dir, &[NodeRole::Both; 3], &common.settings)?;
    let mut bench = Bench::create(NODES, &common, stop, "rolling", &[nodes.version()])?;
    nodes.start_all(&bench.lab, &bench.stop)?;
    for n in 1..=arguments.times {
        run_repetition(&mut bench, &mut nodes, arguments, n)?;
    }
    bench.end(&nodes.data())
}

/// One repetition: restarts each of the three nodes.
fn run_repetition(bench: &mut Bench, nodes: &mut Nodes, arguments: &RollingArguments, n: usize) -> Result<()> {
    nodes.await_healthy(&bench.stop)?;
    // Each node leads a partition of both topics until its turn comes. Later leaders do not matter.
    let target = bench.topic(nodes, "rolling", &[1, 2, 3, 1, 2, 3])?;
    let probed = bench.topic(nodes, "handover", &[1, 2, 3])?;
    let mut clients = Vec::new();
    let rate_per_library = arguments.rate / arguments.clients.len() as f64;
    for (writer, library) in (1..).zip(&arguments.clients) {
        for role in [Role::Producer, Role::Consumer, Role::Member] {
            clients.push(bench.client(*library, role, rate_per_library, writer, &target)?);
        }
    }
    for producer in clients.iter_mut().filter(|c| c.plan.role == Role::Producer) {
        bench.await_acks(producer, &target, WARM_UP)?;
    }
    let mut restarts = Vec::new();
    for node in nodes.ids() {
        restarts.push(restart(bench, nodes, node, &probed)?);
        bench.stop.sleep(RESTART_PAUSE)?;
    }
    let gone: Vec<String> = clients.iter_mut().filter_map(Client::unexpected_exit).collect();
    if !gone.is_empty() {
        bail!("{}", gone.join("; "));
    }
    // Stop the producers first, so that the consumers can receive every record before they exit.
    let (producers, readers): (Vec<_>, Vec<_>) = clients.into_iter().partition(|c| c.plan.role == Role::Producer);
    let mut history = History::default();
    for client in producers.into_iter().chain(readers) {
        let name = client.plan.name.clone();
        client.wait(CLIENT_TIMEOUT, &bench.stop)?;
        history.by.extend(bench.lines_of(&name)?.by);
    }
    record_results(bench, nodes, &target, arguments, n, &restarts, history)
}

/// Stops one node and starts it again.
fn restart(bench: &Bench, nodes: &mut Nodes, node: i32, probed: &Target) -> Result<Restart> {
    // Writers 701 to 703, whose values no client sends.
    let values = (700 + i64::from(node)) * crate::history::WRITER_STEP;
    let writers = Writers::start(&nodes.brokers(), &probed.topic, node - 1, values);
    writers.await_ack(node, nodes.wait_timeout(), &bench.stop)?;
    bench.stop.sleep(Duration::from_millis(500))?;
    nodes.mark(node, "SIGTERM");
    let began = Clock::now();
    nodes.signal(node, Signal::TERM)?;
    let status = nodes.wait(node)?;
    let exited = Clock::now();
    if !status.success() {
        bail!("node {node} got SIGTERM and exited with {status}");
    }
    nodes.start(&bench.lab, node)?;
    let healthy = nodes.await_healthy(&bench.stop)?;
    let hand_over = hand_over(&writers.stop(), node, began);
    Ok(Restart { node, began, healthy, hand_over, exited })
}

/// The time from the old leader's last acknowledgement to the first one from another node after the
/// stop began.
fn hand_over(acks: &[(Time, i32)], old: i32, began: Time) -> Option<Time> {
    let first = acks.iter().filter(|(t, node)| *node != old && *t >= began).map(|(t, _)| *t).min()?;
    // A later ack of the old leader was still in flight when its successor took over.
    let last = acks.iter().filter(|(t, node)| *node == old && *t < first).map(|(t, _)| *t).max()?;
    Some(first - last)
}

fn record_results(
    bench: &mut Bench,
    nodes: &Nodes,
    target: &Target,
    arguments: &RollingArguments,
    n: usize,
    restarts: &[Restart],
    mut history: History,
) -> Result<()> {
    let brokers = nodes.brokers();
    let of = Case { case: "rolling restart", broker: "rookery", n };
    let hand_overs: Vec<f64> = restarts.iter().filter_map(|r| r.hand_over).map(milliseconds).collect();
    let hand_over_texts: Vec<String> = hand_overs.iter().map(|ms| format!("{ms:.1}")).collect();
    let unseen = restarts.len() - hand_overs.len();
    bench.store(&of, "hand-over in the broker", Unit::Milliseconds, Goal::of(50.0, None), hand_overs)?;
    bench.store(&of, "hand-overs not seen", Unit::Count, Goal::none(), vec![unseen as f64])?;
    let exited = restarts.iter().map(|r| seconds(r.exited - r.began)).collect();
    bench.store(&of, "SIGTERM → gone", Unit::Seconds, None, exited)?;
    let mut gap_texts = Vec::new();
    for library in &arguments.clients {
        let is_of_library = |name: &str| name.contains(&format!("-{}-", library.name()));
        let by: Vec<_> = history.by.iter().filter(|(name, _)| is_of_library(name)).cloned().collect();
        let library_history = History { by, ..History::default() };
        let facts = Facts::of(&library_history);
        let mut gaps = Vec::new();
        for r in restarts {
            let gap = report::longest_gap(&facts, r.began, r.healthy);
            let gap = gap.with_context(|| format!("no acknowledgement around the restart of node {}", r.node))?;
            gaps.push(milliseconds(gap));
        }
        gap_texts.push(gaps.iter().map(|ms| format!("{ms:.0}")).collect::<Vec<_>>().join(" "));
        let name = library.name();
        bench.store(&of, &format!("longest gap, {name}"), Unit::Milliseconds, Goal::of(None, 400.0), gaps)?;
        // Errors during a client's startup are unrelated to the restarts.
        let errors = errors_since(&library_history, restarts.first().map_or(0, |r| r.began));
        errors.iter().take(10).for_each(|error| report::print_line(&format!("{name}: {error}")));
        bench.store(&of, &format!("errors, {name}"), Unit::Count, Goal::none(), vec![errors.len() as f64])?;
        let notices = library_history.lines().filter(|(_, l)| matches!(l.op, Op::Notice { .. })).count();
        bench.store(&of, &format!("notices, {name}"), Unit::Count, None, vec![notices as f64])?;
    }
    for p in 0..target.partitions {
        let PartitionContents { leader, epoch, rows, batches } = bench.read_partition(&brokers, target, p)?;
        bench.journal.write(Op::Read { pass: 0, p, leader, epoch, rows: rows.clone(), batches: batches.clone() })?;
        let read = crate::history::Line { t: Clock::now(), op: Op::Read { pass: 0, p, leader, epoch, rows, batches } };
        history.by.push(("reader".to_owned(), vec![read]));
    }
    let anomalies = checkers::all(&Facts::of(&history));
    for anomaly in anomalies.iter().take(10) {
        report::print_line(&format!("{}: {}", anomaly.name, anomaly.what));
    }
    bench.store(&of, "anomalies", Unit::Count, Goal::none(), vec![anomalies.len() as f64])?;
    let (hand_over_texts, gaps) = (hand_over_texts.join(" "), gap_texts.join("; "));
    report::print_line(&format!("rolling restart {n}: hand-overs {hand_over_texts} ms; longest gaps {gaps} ms"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hand_over_is_from_the_last_ack_of_the_old_leader_to_the_first_of_another() {
        let acks = [(5, 1), (10, 1), (14, 1), (31, 2), (33, 1), (40, 2), (90, 1)];
        assert_eq!(hand_over(&acks, 1, 8), Some(17), "what comes late, and a leader that is back, do not count");
        assert_eq!(hand_over(&acks[..3], 1, 8), None, "no successor");
        assert_eq!(hand_over(&acks[3..4], 1, 8), None, "no old leader");
        assert_eq!(hand_over(&[(5, 2), (10, 1), (30, 3)], 1, 8), Some(20), "who led before does not count");
    }
}
