//! Measures how long acknowledgements stop when a node is killed, stopped or cut off, repeating
//! each fault to get a distribution.
//!
//! Each repetition gives two figures: the longest time between two acks of one partition, as seen
//! by a librdkafka producer with default settings, and the time from the fault to the first ack of
//! the [`probe`], the harness's own producer. Each repetition uses its own topic with explicitly
//! assigned leaders. Acknowledged records are read back.
//!
//! Several broker implementations are measured in turn: all repetitions of one fault on the first,
//! then on the next, and only then the next fault, so that a slow period on the machine affects
//! them all. Only one cluster runs at a time, at the same addresses.

use crate::bench::{Bench, CLIENT_TIMEOUT, Case};
use crate::cluster::Cluster;
use crate::faults::between;
use crate::figures::{Goal, Unit};
use crate::history::Clock;
use crate::kafka::{KafkaArguments, KafkaNodes};
use crate::lab::{Port, Stop};
use crate::nodes::{Nodes, Role as NodeRole};
use crate::run::{CommonArguments, NODES, seconds};
use crate::workload::{Library, Role};
use crate::{facts, probe, report};
use anyhow::{Result, bail};
use clap::ValueEnum;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// How long the producer runs before the fault.
const WARM_UP: Duration = Duration::from_millis(2500);
/// How long the fault lasts after the probe's first ack.
const FAULT_DURATION: Duration = Duration::from_millis(2500);
/// Long enough for connections to time out, and for leaderships to return if they flap.
const PARTIAL_CUT_DURATION: Duration = Duration::from_secs(8);

/// The minimum time between two faults on the same node. To prevent flapping, a broker just fenced
/// for silence is not fenced for it again within ten seconds, and an earlier repetition would
/// measure that delay.
const FAULT_SPACING: Duration = Duration::from_secs(15);

/// The command-line options of this measurement.
#[derive(Debug, Clone, clap::Args)]
pub struct GapsArguments {
    /// Repetitions of each case
    #[arg(long, env = "TIMES", default_value_t = 20)]
    times: usize,
    /// Faults to inject
    #[arg(long, env = "ACTIONS", value_delimiter = ',', value_enum, default_value = "kill,stop,isolate")]
    actions: Vec<Action>,
    /// Roles of the affected node
    #[arg(long, env = "VICTIMS", value_delimiter = ',', value_enum, default_value = "leader,controller,both")]
    victims: Vec<Victim>,
    /// Broker implementations, which are measured in turn
    #[arg(long, env = "BROKERS", value_delimiter = ',', value_enum, default_value = "rookery")]
    brokers: Vec<Broker>,
    /// Records per second
    #[arg(long, env = "RATE", default_value_t = 500.0)]
    rate: f64,
    #[command(flatten)]
    common: CommonArguments,
    #[command(flatten)]
    kafka: KafkaArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Broker {
    /// Rookery
    Rookery,
    /// Apache Kafka
    Kafka,
}

/// The fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Action {
    /// kill -9
    Kill,
    /// SIGSTOP
    Stop,
    /// Cut off from everyone
    Isolate,
    /// Cut off from the other nodes, but not from clients
    Split,
    /// Cut off from one broker that is not the active controller
    Link,
}

/// The role of the affected node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Victim {
    /// A leader that is not the active controller
    Leader,
    /// A replica that leads nothing of the topic and is not the active controller
    Follower,
    /// The active controller, which leads nothing of the topic
    Controller,
    /// The active controller, which leads
    Both,
    /// Like `leader`, but of the topic's only partition, so the producer needs no other connection
    Sole,
}

/// The failover goals in seconds, for the producer and for the probe.
fn goals(action: Action, victim: Victim) -> (Option<Goal>, Option<Goal>) {
    match (action, victim) {
        (Action::Kill, Victim::Leader | Victim::Follower | Victim::Sole) => (Goal::of(0.3, 1.0), Goal::of(0.3, 1.0)),
        (Action::Kill, Victim::Controller | Victim::Both) => (Goal::of(0.8, 1.5), Goal::of(0.8, 1.5)),
        (Action::Stop | Action::Isolate, _) => (None, Goal::of(1.2, 2.0)),
        (Action::Split | Action::Link, _) => (Goal::of(2.0, 2.0), Goal::of(2.0, 2.0)),
    }
}

/// A cluster under measurement.
struct Subject {
    cluster: Box<dyn Cluster>,
    /// When each node was last healed.
    healed_at: BTreeMap<i32, Instant>,
}

/// Measures each combination of action, victim and broker.
pub fn run(arguments: &GapsArguments, stop: Stop) -> Result<ExitCode> {
    // Report a missing broker installation before any measurement starts.
    let common = &arguments.common;
    let dir = common.directory_for("gaps")?;
    let mut subjects = Vec::new();
    for broker in &arguments.brokers {
        let cluster: Box<dyn Cluster> = match broker {
            Broker::Rookery => {
                Box::new(Nodes::new(&common.rookery, &dir, &[NodeRole::Both; NODES as usize], &common.settings)?)
            }
            Broker::Kafka if common.secure => bail!("SECURE=1 works only with BROKERS=rookery"),
            Broker::Kafka => Box::new(KafkaNodes::new(&arguments.kafka, &dir, NODES)?),
        };
        subjects.push(Subject { cluster, healed_at: BTreeMap::new() });
    }
    let versions: Vec<String> = subjects.iter().map(|s| s.cluster.version()).collect();
    let common = CommonArguments { dir: Some(dir), ..common.clone() };
    let mut bench = Bench::create(NODES, &common, stop, "gaps", &versions)?;
    let mut running = None;
    for action in &arguments.actions {
        for victim in &arguments.victims {
            for current in 0..subjects.len() {
                if running != Some(current) {
                    if let Some(before) = running {
                        let Subject { cluster, healed_at } = &mut subjects[before];
                        cluster.stop_all()?;
                        healed_at.clear();
                    }
                    subjects[current].cluster.start_all(&bench.lab, &bench.stop)?;
                    running = Some(current);
                }
                for n in 1..=arguments.times {
                    run_repetition(&mut bench, &mut subjects[current], (*action, *victim), n, arguments.rate)?;
                }
            }
        }
    }
    let data: Vec<_> = subjects.iter().flat_map(|s| s.cluster.data()).collect();
    // The processes end with the lab.
    bench.end(&data)
}

fn run_repetition(
    bench: &mut Bench,
    subject: &mut Subject,
    (action, victim): (Action, Victim),
    n: usize,
    rate: f64,
) -> Result<()> {
    let Subject { cluster, healed_at } = subject;
    let cluster = &mut **cluster;
    cluster.await_healthy(&bench.stop)?;
    let controller = cluster.controller()?;
    // The two nodes that are not the controller.
    let mut others = [controller % NODES + 1, (controller + 1) % NODES + 1];
    // Choose the node whose last fault is the oldest.
    others.sort_by_key(|id| healed_at.get(id).copied());
    let [one, other] = others;
    // The first partition is the one that is probed.
    let (node, leaders) = match victim {
        Victim::Leader => (one, vec![one, other, controller]),
        Victim::Sole => (one, vec![one]),
        Victim::Follower => (one, vec![other, controller]),
        Victim::Controller => (controller, vec![one, other]),
        Victim::Both => (controller, vec![controller, one, other]),
    };
    if let Some(healed_at) = healed_at.get(&node).max(healed_at.get(&other).filter(|_| action == Action::Link)) {
        bench.stop.sleep(FAULT_SPACING.saturating_sub(healed_at.elapsed() + WARM_UP))?;
    }
    let target = bench.topic(cluster, "gaps", &leaders)?;
    let mut client = bench.client(Library::Librdkafka, Role::Producer, rate, 1, &target)?;
    let name = client.plan.name.clone();
    bench.await_acks(&mut client, &target, WARM_UP)?;
    let others = Port::all(NODES).into_iter().filter(|p| *p != Port::Node(node)).collect::<Vec<_>>();
    let cut = |from: &[Port]| bench.lab.cut("gap", &between(&[Port::Node(node)], from));
    let before = Clock::now();
    match action {
        Action::Kill => cluster.signal(node, Signal::KILL)?,
        Action::Stop => cluster.signal(node, Signal::STOP)?,
        Action::Isolate => cut(&others)?,
        Action::Split => cut(&(1..=NODES).filter(|id| *id != node).map(Port::Node).collect::<Vec<_>>())?,
        Action::Link => cut(&[Port::Node(other)])?,
    }
    let timeout = cluster.wait_timeout();
    // The probe is writer 800, whose values no client sends.
    let acked = probe::first_ack(&cluster.ids(), &target.topic, 0, 800 * crate::history::WRITER_STEP, timeout);
    let Some(acked) = acked else { bail!("nothing was acknowledged within {} s", timeout.as_secs()) };
    bench.stop.sleep(if matches!(action, Action::Split | Action::Link) {
        PARTIAL_CUT_DURATION
    } else {
        FAULT_DURATION
    })?;
    let after = Clock::now();
    match action {
        Action::Kill => {
            cluster.wait(node)?;
            cluster.start(&bench.lab, node)?;
        }
        Action::Stop => cluster.signal(node, Signal::CONT)?,
        Action::Isolate | Action::Split | Action::Link => bench.lab.restore("gap")?,
    }
    healed_at.insert(node, Instant::now());
    if action == Action::Link {
        healed_at.insert(other, Instant::now());
    }
    client.wait(CLIENT_TIMEOUT, &bench.stop)?;
    let case = format!("{action:?} {victim:?}").to_lowercase();
    bench.note(format!(
        "{case} of {}, node {node}, {}: probe after {} ns",
        cluster.name(),
        target.topic,
        acked - before
    ))?;
    cluster.await_healthy(&bench.stop)?;
    let producer_history = bench.lines_of(&name)?;
    let facts = facts::Facts::of(&producer_history);
    let Some(gap) = report::longest_gap(&facts, before, after) else {
        bail!("the producer got no acknowledgement around the fault: see {name}.err")
    };
    let lost = bench.lost(cluster, &target, &facts)?;
    let (gap, probe) = (seconds(gap), seconds(acked - before));
    let each: Vec<f64> = report::longest_gaps(&facts, before, after).into_values().map(seconds).collect();
    report::print_line(&format!(
        "{} {case} {n}: producer {gap:.3} s (by partition {each:.3?}), probe {probe:.3} s",
        cluster.name()
    ));
    let is_rookery = cluster.name() == "rookery";
    let (producer_goal, probe_goal) = if is_rookery { goals(action, victim) } else { (None, None) };
    let of = Case { case: &case, broker: cluster.name(), n };
    bench.store(&of, "longest gap of the producer", Unit::Seconds, producer_goal, vec![gap])?;
    bench.store(&of, "first ack of the probe", Unit::Seconds, probe_goal, vec![probe])?;
    bench.store(&of, "lost", Unit::Count, if is_rookery { Goal::none() } else { None }, vec![lost as f64])
}
