//! Runs the cluster under harsh conditions ([`hogs`](crate::hogs)) but without faults. The
//! conditions must cause no fencing and no election.
//!
//! The usual clients run. The results come from the cluster's event log (`GET /admin/v1/events`)
//! and from the terms that the quorum went through. Every fence, election and ISR change is shown
//! with its cause.

use crate::bench::{Bench, CLIENT_TIMEOUT, Case, errors_since, milliseconds};
use crate::cluster::Cluster;
use crate::facts::Facts;
use crate::figures::{Goal, Unit};
use crate::history::{Clock, History, Line, Op};
use crate::hogs::{ActiveConditions, Condition, DiskProbe};
use crate::lab::Stop;
use crate::nodes::{EventView, Nodes, Role as NodeRole, counter};
use crate::reader::PartitionContents;
use crate::run::{CommonArguments, NODES};
use crate::workload::{Client, Library, Role};
use crate::{checkers, report};
use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// How long the clients run before the conditions begin.
const WARM_UP: Duration = Duration::from_secs(5);
/// The wait after the conditions end, for their late effects.
const COOL_DOWN: Duration = Duration::from_secs(3);
/// The interval between polls of the event log.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The measurement fails if no node serves the event log for this long.
const EVENT_LOG_OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The command-line options of this measurement.
#[derive(Debug, Clone, clap::Args)]
pub struct CalmArguments {
    /// Duration of each condition, in seconds
    #[arg(long, env = "FAULTS_SECONDS", default_value_t = 3600)]
    seconds: u64,
    /// Conditions to apply in turn; join several with +, as in cpu+disk
    #[arg(long, env = "CONDITIONS", value_delimiter = ',', default_value = "cpu,jitter,disk")]
    conditions: Vec<String>,
    /// Client libraries
    #[arg(long, env = "CLIENTS", value_delimiter = ',', value_enum, default_value = "librdkafka")]
    clients: Vec<Library>,
    /// Records per second, of all producers together
    #[arg(long, env = "RATE", default_value_t = 500.0)]
    rate: f64,
    #[command(flatten)]
    common: CommonArguments,
}

/// The counters: a name, the event kinds, and whether any such events are allowed. A change of
/// controller starts a new quorum term, which is counted separately. Controller activations are
/// allowed, because a controller that gets no responses for a while (the shared disk stalls)
/// reactivates itself.
const COUNTED: [(&str, &[&str], bool); 5] = [
    ("fences", &["broker_fenced"], false),
    ("leader changes", &["leader_elected", "leader_lost", "unclean_leader", "leader_renewed"], false),
    ("offices of controllers taken up", &["controller_activated"], true),
    ("ISR shrinks", &["isr_shrunk"], true),
    ("suspicions", &["suspected_by_gossip", "silent", "connection_closed"], true),
];
/// Further event kinds that are printed to explain the counted ones.
const SHOWN_TOO: [&str; 8] = [
    "broker_registered",
    "broker_unfenced",
    "acquitted",
    "held_back_lonely",
    "held_back_again",
    "watcher_lagged",
    "deposed",
    "isr_grown",
];
/// The maximum number of lines shown per kind. The history has all of them.
const SHOWN_LINES_MAX: usize = 40;
/// The maximum width of a shown line. The history has the full line.
const WIDTH_MAX: usize = 240;
/// Milliseconds. A slower synced write means a hung disk, for which leaderships move by design.
const HUNG_DISK_MS: f64 = 2000.0;

fn conditions_of(names: &str) -> Result<Vec<Condition>> {
    let one = |word: &str| {
        Condition::from_str(word.trim(), true).map_err(|_| {
            anyhow::anyhow!("there is no condition `{word}`: there are cpu, jitter, disk, also as cpu+disk")
        })
    };
    // `none` measures the baseline.
    if names == "none" { Ok(Vec::new()) } else { names.split('+').map(one).collect() }
}

/// Runs the measurement under each set of conditions in turn.
pub fn run(arguments: &CalmArguments, stop: Stop) -> Result<ExitCode> {
    let mut all = Vec::new();
    for names in &arguments.conditions {
        all.push((names.as_str(), conditions_of(names)?));
    }
    let dir = arguments.common.directory_for("calm")?;
    let common = CommonArguments { dir: Some(dir.clone()), ..arguments.common.clone() };
    let mut nodes = Nodes::new(&common.rookery, &dir, &[NodeRole::Both; 3], &common.settings)?;
    let mut bench = Bench::create(NODES, &common, stop, "calm", &[nodes.version()])?;
    nodes.start_all(&bench.lab, &bench.stop)?;
    for (names, conditions) in all {
        measure_period(&mut bench, &mut nodes, names, &conditions, arguments)?;
    }
    bench.end(&nodes.data())
}

/// Measures one period under `conditions`, which the report calls `names`.
fn measure_period(
    bench: &mut Bench,
    nodes: &mut Nodes,
    names: &str,
    conditions: &[Condition],
    arguments: &CalmArguments,
) -> Result<()> {
    nodes.await_healthy(&bench.stop)?;
    let target = bench.topic(nodes, "calm", &[1, 2, 3, 1, 2, 3])?;
    let rate_per_library = arguments.rate / arguments.clients.len() as f64;
    let mut clients = Vec::new();
    for (writer, library) in (1..).zip(&arguments.clients) {
        let reader = if *library == Library::Librdkafka { Role::Tail } else { Role::Consumer };
        for role in [Role::Producer, reader, Role::Member] {
            clients.push(bench.client(*library, role, rate_per_library, writer, &target)?);
        }
    }
    for producer in clients.iter_mut().filter(|c| c.plan.role == Role::Producer) {
        bench.await_acks(producer, &target, WARM_UP)?;
    }
    let mut watcher = EventWatcher::begin(nodes)?;
    let isolated_before = isolations(nodes)?;
    let (began, disk) = (Clock::now(), DiskProbe::start(&bench.dir));
    let mut harsh =
        ActiveConditions::begin(&bench.lab, conditions, &nodes.ids(), &bench.common.paths.programs, &bench.dir)?;
    report::print_line(&format!("{names}: for {} s", arguments.seconds));
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    while Instant::now() < end {
        bench.stop.sleep(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())))?;
        watcher.poll(bench, nodes)?;
        let gone =
            [nodes.unexpected_exits(), clients.iter_mut().filter_map(Client::unexpected_exit).collect()].concat();
        if !gone.is_empty() {
            bail!("{}", gone.join("; "));
        }
    }
    let effect = harsh.evidence()?;
    report::print_line(&format!("{names}: {effect}"));
    bench.note(format!("{names}: {effect}"))?;
    harsh.end(&bench.lab)?;
    let ended = Clock::now();
    let disk: Vec<f64> = disk.stop()?.into_iter().map(milliseconds).collect();
    let slowest = disk.iter().copied().fold(0.0, f64::max);
    if slowest > HUNG_DISK_MS {
        report::print_line(&format!(
            "{names}: the disk took {slowest:.0} ms for one synced write: that counts as a hung disk"
        ));
    }
    bench.stop.sleep(COOL_DOWN)?;
    nodes.await_healthy(&bench.stop)?;
    watcher.poll(bench, nodes)?;
    let mut history = History::default();
    let (producers, readers): (Vec<_>, Vec<_>) = clients.into_iter().partition(|c| c.plan.role == Role::Producer);
    for client in producers.into_iter().chain(readers) {
        let name = client.plan.name.clone();
        client.wait(CLIENT_TIMEOUT, &bench.stop)?;
        history.by.extend(bench.lines_of(&name)?.by);
    }
    let of = Case { case: names, broker: "rookery", n: 1 };
    for (name, kinds, allowed) in COUNTED {
        let count: usize = kinds.iter().filter_map(|kind| watcher.counts.get(*kind)).sum();
        let goal = if allowed { None } else { Goal::none() };
        bench.store(&of, name, Unit::Count, goal, vec![count as f64])?;
    }
    bench.store(&of, "isolations", Unit::Count, Goal::none(), vec![(isolations(nodes)? - isolated_before) as f64])?;
    bench.store(&of, "terms of the quorum", Unit::Count, Goal::none(), vec![watcher.terms(nodes)? as f64])?;
    for p in 0..target.partitions {
        let PartitionContents { leader, epoch, rows, batches } = bench.read_partition(&nodes.brokers(), &target, p)?;
        let read = Line { t: Clock::now(), op: Op::Read { pass: 0, p, leader, epoch, rows, batches } };
        history.by.push(("reader".to_owned(), vec![read]));
    }
    let facts = Facts::of(&history);
    let anomalies = checkers::all(&facts);
    anomalies.iter().take(10).for_each(|a| report::print_line(&format!("{}: {}", a.name, a.what)));
    bench.store(&of, "anomalies", Unit::Count, Goal::none(), vec![anomalies.len() as f64])?;
    let errors = errors_since(&history, began);
    errors.iter().take(10).for_each(|error| report::print_line(&format!("a client: {error}")));
    let errors = vec![errors.len() as f64];
    bench.store(&of, "errors of clients", Unit::Count, Goal::none(), errors)?;
    let gap = report::longest_gap(&facts, began, ended).context("nothing was acknowledged")?;
    bench.store(&of, "longest gap of a producer", Unit::Milliseconds, None, vec![milliseconds(gap)])?;
    let acks = facts.acks.iter().filter(|a| (began..ended).contains(&a.sent)).map(|a| milliseconds(a.t - a.sent));
    bench.store(&of, "produce → ack", Unit::Milliseconds, None, acks.collect())?;
    bench.store(&of, "synced write of 4 KiB", Unit::Milliseconds, None, disk)
}

/// How often brokers have found themselves isolated. The event log cannot show that.
fn isolations(nodes: &Nodes) -> Result<u64> {
    nodes.ids().into_iter().map(|id| counter(id, "rookery_broker_isolations_total")).sum()
}

/// Follows the cluster's event log, and counts the events by kind.
struct EventWatcher {
    next: u64,
    term: u64,
    /// When a node last served the event log.
    looked: Instant,
    counts: BTreeMap<String, usize>,
}

impl EventWatcher {
    fn begin(nodes: &Nodes) -> Result<EventWatcher> {
        let (next, term) = (nodes.events(None)?.next, nodes.view()?.quorum.term);
        Ok(EventWatcher { next, term, looked: Instant::now(), counts: BTreeMap::new() })
    }

    /// Reads the events since the last poll.
    fn poll(&mut self, bench: &Bench, nodes: &Nodes) -> Result<()> {
        loop {
            let page = match nodes.events(Some(self.next)) {
                Ok(page) => page,
                Err(error) if self.looked.elapsed() > EVENT_LOG_OUTAGE_MAX => return Err(error),
                Err(_) => return Ok(()),
            };
            self.looked = Instant::now();
            if page.events.is_empty() {
                return Ok(());
            }
            for event in &page.events {
                self.record_event(bench, event)?;
            }
            self.next = page.next;
        }
    }

    fn record_event(&mut self, bench: &Bench, event: &EventView) -> Result<()> {
        let count = self.counts.entry(event.kind.clone()).or_default();
        *count += 1;
        let because = if event.because.is_empty() { String::new() } else { format!(" ({}):", event.because) };
        let line = format!("{} #{}{because} {}", event.time, event.number, event.what);
        bench.note(format!("{}: {line}", event.kind))?;
        let counted = COUNTED.iter().any(|(_, kinds, _)| kinds.contains(&event.kind.as_str()));
        if (counted || SHOWN_TOO.contains(&event.kind.as_str())) && *count <= SHOWN_LINES_MAX {
            let shown: String = line.chars().take(WIDTH_MAX).collect();
            report::print_line(&format!("    {shown}{}", if shown.len() < line.len() { " …" } else { "" }));
        }
        Ok(())
    }

    /// The number of quorum terms that have begun since the start.
    fn terms(&self, nodes: &Nodes) -> Result<u64> {
        Ok(nodes.view()?.quorum.term.saturating_sub(self.term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_named_alone_and_together() {
        assert_eq!(conditions_of("cpu").unwrap(), [Condition::Cpu]);
        assert_eq!(conditions_of("jitter+disk").unwrap(), [Condition::Jitter, Condition::Disk]);
        assert_eq!(conditions_of("none").unwrap(), []);
        let refused = conditions_of("cpu+rain").unwrap_err().to_string();
        assert!(refused.contains("rain") && refused.contains("jitter"), "{refused}");
    }
}
