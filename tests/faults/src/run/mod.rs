//! Runs one fault test: starts the cluster and the clients, injects and heals faults, reads
//! everything back, and checks the history.

mod administration;
mod mirror;
mod queue;
mod schema;
mod tiering;
mod transactions;

use crate::administration::Mode;
use crate::administration::progress::Progress;
use crate::bucket::{self, Bucket};
use crate::cluster::Cluster;
use crate::disks::Disks;
use crate::exactly_once::{self, OUTPUT_PREFIX, Workload};
use crate::faults::{Active, Kind, LATER, Need, OLD_BACKUP, Shim, World, catalogue, restore_old_backups};
use crate::history::{Clock, FaultPhase, Header, History, Journal, Op, Phase, Time};
use crate::lab::{Lab, Stop};
use crate::nodes::{Nodes, Role as NodeRole, counter, rack};
use crate::queue::LOCK_SETTING;
use crate::schedule::{Schedule, Turn};
use crate::worker::Worker;
use crate::workload::{Client, ClientPaths, Library, Plan, RECORD_BYTES, Role, Target, slowdown};
use crate::{reader, report, security};
use anyhow::{Context, Result, bail};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

pub const NODES: i32 = 3;
/// The partition count of [`TOPIC`] and of the transactional and compacted topics.
pub const PARTITIONS: i32 = 6;
/// The topic of the plain workload.
pub const TOPIC: &str = "faults";
/// The least time that the clients run before the first fault.
const WARM_UP: Duration = Duration::from_secs(5);
/// How long healing, groups and clients may take before they count as stuck. It is long enough to
/// reopen a store whose disk has failed several times.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a client may take to exit. A producer may retry its pending records for two minutes.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(150);

/// Up to this much of each progress check does not count toward the seconds of faults.
const UNCOUNTED_CHECK_MAX: Duration = Duration::from_secs(10);

/// The command-line options of a run.
#[derive(Debug, Clone, clap::Args)]
pub struct RunArguments {
    /// Duration of the faults, in seconds
    #[arg(long, env = "FAULTS_SECONDS", default_value_t = 300)]
    seconds: u64,
    /// Inject each chosen fault once, however long that takes; `all` then includes no mixtures
    #[arg(long, env = "ONCE", value_parser = clap::builder::BoolishValueParser::new())]
    once: bool,
    /// Continue past the seconds until each chosen fault has come, and fail if one is not available
    #[arg(long, env = "EACH", value_parser = clap::builder::BoolishValueParser::new())]
    each: bool,
    /// Also use tiering and two log directories, each unless a chosen fault rules it out
    #[arg(long, env = "COMBINED", value_parser = clap::builder::BoolishValueParser::new())]
    combined: bool,
    /// Seed of the fault schedule; random by default
    #[arg(long, env = "SEED")]
    seed: Option<u64>,
    /// Faults to inject: names, groups, mix, all or none
    #[arg(long, env = "FAULTS", value_delimiter = ',', default_value = "all")]
    faults: Vec<String>,
    /// Client libraries
    #[arg(long, env = "CLIENTS", value_delimiter = ',', value_enum, default_value = "librdkafka,java")]
    clients: Vec<Library>,
    /// Workloads that the clients run
    #[arg(long, env = "WORKLOADS", value_delimiter = ',', value_enum)]
    #[arg(default_value = "plain,transactions,pipeline,compaction,queue,administration,mirror,schema")]
    workloads: Vec<Workload>,
    /// Records per second, of all producers together
    #[arg(long, env = "RATE", default_value_t = 500.0)]
    rate: f64,
    /// Size of each record, in bytes
    #[arg(long, env = "RECORD_BYTES", default_value_t = RECORD_BYTES, value_parser = clap::value_parser!(u32).range(16..=500_000))]
    record_bytes: u32,
    /// Configs of the topics, such as durability=os
    #[arg(long, env = "CONFIGS", value_delimiter = ',', value_name = "NAME=VALUE")]
    configs: Vec<String>,
    /// A released binary, which creates the cluster for the fault `conversion`
    #[arg(long, env = "ROOKERY_OLD")]
    rookery_old: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArguments,
}

/// The options that all runs and measurements share: paths and node settings.
#[derive(Debug, Clone, clap::Args)]
pub struct CommonArguments {
    /// The rookery binary
    #[arg(long, env = "ROOKERY", default_value = "target/release/rookery")]
    pub rookery: PathBuf,
    /// Directory for the run's files; by default a new one under target/faults
    #[arg(long, env = "RUN_DIR")]
    pub dir: Option<PathBuf>,
    /// A setting of every node, NAME=VALUE
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub settings: Vec<String>,
    /// Secure the cluster with TLS, SCRAM, ACLs and a cluster secret
    #[arg(long, env = "SECURE", value_parser = clap::builder::BoolishValueParser::new())]
    pub secure: bool,
    /// Keep the nodes' data
    #[arg(long, env = "KEEP", value_parser = clap::builder::BoolishValueParser::new())]
    pub keep: bool,
    /// The paths of the client libraries
    #[command(flatten)]
    pub paths: ClientPaths,
}

impl CommonArguments {
    /// A new directory for a run of this name, with the credentials of a secured run.
    pub fn directory_for(&self, name: &str) -> Result<PathBuf> {
        let dir = match &self.dir {
            Some(dir) => dir.clone(),
            None => PathBuf::from(format!("target/faults/{name}-{}", std::process::id())),
        };
        if dir.join("run.json").exists() {
            bail!("{} holds a run already", dir.display());
        }
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let dir = std::fs::canonicalize(dir)?;
        if self.secure {
            security::init(&self.rookery, &dir)?;
        }
        Ok(dir)
    }
}

/// Runs a fault test, prints its report, and returns the exit code of its verdict.
pub fn run(arguments: &RunArguments, stop: Stop) -> Result<ExitCode> {
    let seed = arguments.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let kinds = catalogue();
    let mut schedule = match arguments.once {
        true => Schedule::shortest(&kinds, &arguments.faults)?,
        false => Schedule::new(&kinds, &arguments.faults)?,
    };
    let chosen: Vec<&Kind> = kinds.iter().filter(|kind| schedule.has(kind)).collect();
    let needs = crate::faults::needs(&chosen, arguments.combined);
    let is_tiered = needs.contains(&Need::Bucket);
    let arguments = &mut arguments.clone();
    if is_tiered {
        Bucket::install()?;
        arguments.configs.splice(0..0, bucket::TOPIC_CONFIGS.map(str::to_owned));
    }
    let needs_upgrade = |workload: &Workload| [Workload::Mirror, Workload::Schema].contains(workload);
    if chosen.iter().any(|kind| kind.need == Need::OldCluster) && arguments.workloads.iter().any(needs_upgrade) {
        report::print_line("leaving out the mirror and schema workloads, which need a finalized upgrade");
        arguments.workloads.retain(|workload| !needs_upgrade(workload));
    }
    let has_mirror = arguments.workloads.contains(&Workload::Mirror);
    let lab = Lab::create(if has_mirror { crate::mirror::SOURCE } else { NODES })?;
    let dir = arguments.common.directory_for(&seed.to_string())?;
    let roles = [NodeRole::Both; NODES as usize];
    let mut settings = arguments.common.settings.clone();
    if arguments.workloads.contains(&Workload::Compaction) {
        settings.insert(0, exactly_once::CLEANER_SETTING.to_owned());
    }
    if arguments.workloads.contains(&Workload::Queue) {
        settings.insert(0, LOCK_SETTING.to_owned());
    }
    if arguments.workloads.contains(&Workload::Administration) {
        settings.splice(0..0, crate::administration::SETTINGS.map(str::to_owned));
    }
    if has_mirror {
        settings.splice(0..0, crate::mirror::settings()?);
    }
    let bucket = Bucket::new(&dir);
    if is_tiered {
        settings.splice(0..0, bucket.settings());
    }
    let nodes = Nodes::new(&arguments.common.rookery, &dir, &roles, &settings)?;
    let header = Header {
        seed,
        seconds: arguments.seconds,
        faults: arguments.faults.clone(),
        clients: arguments.clients.iter().map(|c| c.name().to_owned()).collect(),
        workloads: arguments.workloads.clone(),
        version: nodes.version(),
        kernel: kernel(),
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
    };
    History::write_header(&dir, &header)?;
    let length =
        if arguments.once { format!("{} faults", schedule.round()) } else { format!("{} s", arguments.seconds) };
    let features = [
        (arguments.common.secure, "secured, "),
        (is_tiered, "tiered, "),
        (needs.contains(&Need::SecondDisks), "two log directories, "),
    ];
    let features: String = features.into_iter().filter_map(|(is_on, name)| is_on.then_some(name)).collect();
    report::print_line(&format!("seed {seed}, {features}{length}, in {}", dir.display()));
    let journal = Journal::create(&dir, "faults")?;
    let world = World {
        lab,
        nodes,
        random: StdRng::seed_from_u64(seed),
        stop,
        disks: Disks::none(),
        second_disks: Disks::none(),
        bucket,
        old_binary: arguments.rookery_old.clone().unwrap_or_default(),
        clocks: Shim::none(),
        syncs: Shim::none(),
        sectors: Shim::none(),
        programs: arguments.common.paths.programs.clone(),
        scratch: dir.clone(),
        held: Default::default(),
    };
    let mut run = Run {
        world,
        journal,
        dir,
        target: Target { bootstrap: String::new(), topic: TOPIC.into(), partitions: PARTITIONS },
        workload_topics: exactly_once::topics(&arguments.workloads, &arguments.clients),
        clients: Vec::new(),
        queue_writers: Vec::new(),
        receivers: Vec::new(),
        is_queue_draining: Arc::default(),
        administration: None,
        progress: Progress::default(),
        mirror: None,
        schema: None,
        injected: 0,
    };
    run.world.prepare(&needs)?;
    run.start(arguments, &chosen, seed)?;
    run.faults(arguments, &mut schedule, &chosen)?;
    run.settle(is_tiered)?;
    if chosen.iter().any(|kind| kind.name == OLD_BACKUP) {
        report::print_line("restoring every node from an old backup");
        restore_old_backups(&mut run.world)?;
    }
    run.journal.write(Op::Phase { name: Phase::End })?;
    run.world.nodes.check_error_codes()?;
    let dir = run.dir.clone();
    let mut data = run.world.nodes.data();
    data.push(run.world.bucket.dir.clone());
    if let Some(mirror) = &run.mirror {
        mirror.source.check_error_codes()?;
        data.extend(mirror.source.data());
    }
    let images = [run.world.disks.images(), run.world.second_disks.images()].concat();
    drop(run);
    let code = report::check_stored(&dir)?;
    // The data of a run that passed is not needed for debugging.
    if code == ExitCode::SUCCESS && !arguments.common.keep {
        // Directories on loop devices disappeared when those were unmounted.
        data.iter().filter(|data| data.exists()).try_for_each(std::fs::remove_dir_all)?;
        crate::faults::remove_snapshots(&dir)?;
        images.iter().try_for_each(std::fs::remove_file)?;
    }
    Ok(code)
}

struct Run {
    world: World,
    journal: Journal,
    dir: PathBuf,
    target: Target,
    /// The topics of the transactional and compacted workloads.
    workload_topics: Vec<String>,
    clients: Vec<Client>,
    queue_writers: Vec<Worker>,
    /// Empty without the queue workload.
    receivers: Vec<Worker>,
    is_queue_draining: Arc<AtomicBool>,
    administration: Option<administration::Administration>,
    /// Follows the long-lived consumers of the administration workload.
    progress: Progress,
    mirror: Option<mirror::Mirror>,
    schema: Option<schema::Schema>,
    injected: u32,
}

impl Run {
    fn start(&mut self, arguments: &RunArguments, chosen: &[&Kind], seed: u64) -> Result<()> {
        if arguments.each
            && let Some((kind, why)) = chosen.iter().find_map(|kind| Some((kind, self.world.missing(kind.need)?)))
        {
            bail!("EACH requires {}, which is {why}", kind.name);
        }
        let World { lab, nodes, stop, .. } = &mut self.world;
        nodes.start_all(lab, stop)?;
        self.target.bootstrap = nodes.bootstrap();
        // Each node leads as many partitions as the others.
        let turns = [vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]];
        let replicas: Vec<Vec<i32>> = turns.iter().cycle().take(usize::try_from(PARTITIONS)?).cloned().collect();
        create_topic(&nodes.ids(), TOPIC, &replicas, WAIT_TIMEOUT, stop)?;
        arguments.configs.iter().try_for_each(|config| nodes.configure(TOPIC, config))?;
        self.create_workload_topics(arguments, &replicas)?;
        self.start_queue(arguments)?;
        self.start_administration(arguments, seed)?;
        self.start_mirror(arguments)?;
        self.start_schemas(arguments)?;
        let share = arguments.rate / arguments.clients.len() as f64;
        for (n, library) in (1..).zip(&arguments.clients) {
            for &(role, name) in library.roles() {
                if (role == Role::ExactlyOnce && self.workload_topics.is_empty())
                    || (role == Role::Share && self.receivers.is_empty())
                    || (role == Role::Administration && self.administration.is_none())
                {
                    continue;
                }
                let plan = Plan {
                    name: format!("{}-{name}", library.name()),
                    library: *library,
                    role,
                    writer: n,
                    rate: share,
                    record_bytes: arguments.record_bytes,
                    group: format!("faults-{}", library.name()),
                    options: [
                        exactly_once::options(&arguments.workloads, *library),
                        crate::queue::options(&arguments.workloads),
                        crate::administration::options(&arguments.workloads, &self.dir),
                        slowdown(share),
                        // The consumers of a second library read from leaders.
                        if n == 1 { vec!["--rack".to_owned(), rack(n)] } else { Vec::new() },
                    ]
                    .concat(),
                };
                self.clients.push(plan.start(&self.world.lab, &arguments.common.paths, &self.dir, &self.target)?);
            }
        }
        self.journal.write(Op::Phase { name: Phase::Warm })?;
        self.rest(WARM_UP, "the start")?;
        // No client runs in the last node's rack.
        self.wait_for("consumers are referred to followers", WAIT_TIMEOUT, |_| {
            let referrals = counter(NODES, "rookery_fetch_referrals_total")?;
            Ok(Vec::from_iter((referrals == 0).then(|| format!("none by node {NODES}"))))
        })?;
        self.follow_consumers();
        self.await_registrations(Clock::now())?;
        self.await_copy()?;
        self.await_progress()?;
        self.all_acknowledge("the first acknowledgement of every partition")
    }

    fn faults(&mut self, arguments: &RunArguments, schedule: &mut Schedule<'_>, chosen: &[&Kind]) -> Result<()> {
        self.journal.write(Op::Phase { name: Phase::Faults })?;
        // Consumers may stall if a topic is recreated before the upgrade is finalized.
        let is_old = chosen.iter().any(|kind| kind.need == Need::OldCluster);
        self.set_administration(if is_old { Mode::Writing } else { Mode::Administering });
        if chosen.is_empty() {
            return self.rest(Duration::from_secs(arguments.seconds), "the start");
        }
        for (name, why) in LATER {
            if arguments.faults.iter().any(|f| f == "all" || f == name) {
                self.note_missing(name, why)?;
            }
        }
        let missing: Vec<(&str, String)> =
            chosen.iter().filter_map(|k| Some((k.name, self.world.missing(k.need)?))).collect();
        for (name, why) in &missing {
            self.note_missing(name, why)?;
        }
        let mut end = Instant::now() + Duration::from_secs(arguments.seconds);
        let mut required = 0..if arguments.once || arguments.each { schedule.round() } else { 0 };
        while required.next().is_some() || (!arguments.once && Instant::now() < end) {
            let turn = schedule.deal(&mut self.world.random);
            if turn.faults.is_empty() {
                return self.rest(end.saturating_duration_since(Instant::now()), "the last fault");
            }
            if turn.faults.iter().any(|k| missing.iter().any(|(name, _)| *name == k.name)) {
                if missing.len() >= chosen.len() {
                    bail!("none of the chosen faults is available here");
                }
                // Avoid a busy loop while the schedule yields only unavailable faults.
                self.world.stop.sleep(Duration::from_millis(10))?;
                continue;
            }
            end += self.turn(&turn)?.min(UNCOUNTED_CHECK_MAX);
        }
        Ok(())
    }

    fn note_missing(&self, name: &str, why: &str) -> Result<()> {
        let (name, detail) = (name.to_owned(), why.to_owned());
        self.journal.write(Op::Fault { id: 0, name, phase: FaultPhase::NotHere, detail })?;
        Ok(())
    }

    /// Injects and heals the faults of one turn, and checks that the workloads progress again.
    /// Returns the time that this check took.
    fn turn(&mut self, turn: &Turn<'_>) -> Result<Duration> {
        let name = turn.faults.iter().map(|k| k.name).collect::<Vec<_>>().join("+");
        self.injected += 1;
        let id = self.injected;
        let record_phase = |journal: &Journal, phase, detail: String| {
            journal.write(Op::Fault { id, name: name.clone(), phase, detail })
        };
        let began = Clock::now();
        let mut active: Vec<Box<dyn Active>> = Vec::new();
        for (n, kind) in turn.faults.iter().enumerate() {
            if n > 0 {
                self.world.stop.sleep(turn.stagger)?;
            }
            let before = Clock::now();
            match (kind.inject)(&mut self.world, &format!("fault{id}x{n}")) {
                Ok(fault) => {
                    if n == 0 {
                        let detail = fault.detail();
                        self.journal.write_at(
                            before,
                            Op::Fault { id, name: name.clone(), phase: FaultPhase::Inject, detail },
                        )?;
                    }
                    active.push(fault);
                }
                // The second fault of a mixture may have no node left to target.
                Err(error) if n > 0 => report::print_line(&format!("      {} was not possible: {error:#}", kind.name)),
                Err(error) => return Err(error.context(format!("injecting {}", kind.name))),
            }
        }
        let detail = active.iter().map(|a| a.detail()).collect::<Vec<_>>().join("; ");
        report::print_line(&format!("{id:>4}  {name}: {detail}"));
        self.world.stop.sleep(turn.hold / 2)?;
        // The mirror workload's source cluster is killed in the middle of every other fault.
        if id % 2 == 1 {
            self.restart_source()?;
        }
        self.world.stop.sleep(turn.hold / 2)?;
        let mut effects = Vec::new();
        for fault in &mut active {
            effects.push(fault.effect(&mut self.world)?);
        }
        // One fault of a mixture may hide the other: a cut between dead nodes drops no packets.
        if effects.iter().any(Option::is_some) {
            let describe_effect = |(effect, kind): (Option<String>, &&Kind)| {
                effect.unwrap_or_else(|| {
                    let unseen = format!("{} was not seen to work", kind.name);
                    report::print_line(&format!("      {unseen}"));
                    unseen
                })
            };
            let effect = effects.into_iter().zip(&turn.faults).map(describe_effect).collect::<Vec<_>>().join("; ");
            record_phase(&self.journal, FaultPhase::Effect, effect)?;
        }
        // Heal in reverse order, except that faults that need the other nodes healthy come last.
        let (later, sooner): (Vec<_>, Vec<_>) = active.into_iter().rev().partition(|fault| fault.needs_the_others());
        for fault in sooner.into_iter().chain(later) {
            fault.heal(&mut self.world)?;
        }
        let healed = record_phase(&self.journal, FaultPhase::Heal, String::new())?;
        self.set_administration(Mode::Writing);
        let is_healthy = self.await_healthy()?;
        if is_healthy {
            let normal = record_phase(&self.journal, FaultPhase::Normal, String::new())?;
            report::print_line(&format!(
                "      broken for {:.1} s, healthy after {:.1} s",
                seconds(healed - began),
                seconds(normal - healed)
            ));
        }
        let gone: Vec<String> = self
            .world
            .nodes
            .unexpected_exits()
            .into_iter()
            .chain(self.mirror.iter_mut().flat_map(|mirror| mirror.source.unexpected_exits()))
            .chain(self.clients.iter_mut().filter_map(Client::unexpected_exit))
            .collect();
        if !gone.is_empty() {
            let detail = gone.join("; ");
            self.journal.write(Op::Awaited {
                what: "every process still runs".into(),
                since: began,
                reached: false,
                detail: detail.clone(),
            })?;
            bail!("{detail}");
        }
        let checking = Instant::now();
        self.await_registrations(healed)?;
        self.await_copy()?;
        self.await_promotion(healed)?;
        self.await_progress()?;
        let checked = checking.elapsed();
        self.set_administration(Mode::Administering);
        self.rest(turn.rest, &name).map(|()| checked)
    }

    /// Waits for `time`, and then until records are acknowledged: a client may be slow to start,
    /// and TCP slow to retry after a cut. A fault injected without traffic would prove nothing.
    fn rest(&mut self, time: Duration, after: &str) -> Result<()> {
        let over = Clock::now();
        self.world.stop.sleep(time)?;
        self.wait_for("a producer is acknowledged", WAIT_TIMEOUT, |run| {
            let mut producers = run.clients.iter().filter(|client| client.plan.role == Role::Producer);
            Ok(if producers.any(|p| p.has_ack_since(over)) { Vec::new() } else { vec![format!("none after {after}")] })
        })
        .map(drop)
    }

    /// Waits until all nodes are ready and all ISRs are full. Returns `false` after a timeout.
    fn await_healthy(&mut self) -> Result<bool> {
        let mut trouble = Vec::new();
        self.wait_for("all nodes are ready and all ISRs full", WAIT_TIMEOUT, |run| {
            trouble = run.world.nodes.problems();
            if !trouble.is_empty() {
                crate::faults::end_repeated_marks(&mut run.world)?;
            }
            Ok(trouble.clone())
        })
    }

    /// Polls `trouble` until it reports nothing or `timeout` ends. Records in the history, and
    /// returns, whether the condition was reached.
    fn wait_for(
        &mut self,
        what: &str,
        timeout: Duration,
        mut trouble: impl FnMut(&mut Run) -> Result<Vec<String>>,
    ) -> Result<bool> {
        let (since, end) = (Clock::now(), Instant::now() + timeout);
        loop {
            self.world.stop.check()?;
            let found = trouble(self).unwrap_or_else(|error| vec![format!("{error:#}")]);
            let reached = found.is_empty();
            if reached || Instant::now() > end {
                let detail = found.join("; ");
                if !reached {
                    report::print_line(&format!("      timed out after {} s: {what}: {detail}", timeout.as_secs()));
                }
                self.journal.write(Op::Awaited { what: what.to_owned(), since, reached, detail })?;
                return Ok(reached);
            }
            // Each check is several requests to every node, so a long wait checks less often.
            let interval = Duration::from_nanos(Clock::now() - since) / 4;
            self.world.stop.sleep(interval.clamp(Duration::from_millis(50), Duration::from_secs(1)))?;
        }
    }

    /// Writes a record from this process to every partition and waits for its acknowledgement. The
    /// writes are not idempotent, but each attempt has a distinct value, so all checkers still
    /// apply.
    fn all_acknowledge(&mut self, what: &str) -> Result<()> {
        let nodes = self.world.nodes.ids();
        let mut values = self.own_values();
        for p in 0..PARTITIONS {
            let (topic, nodes) = (self.target.topic.clone(), nodes.clone());
            self.wait_for(&format!("{what} ({p})"), WAIT_TIMEOUT, |run| {
                let (_, described) = reader::describe(&nodes, &topic)?;
                let leader = described.partitions.iter().find(|d| d.partition_index == p).map_or(-1, |d| d.leader_id);
                let v = values.next().context("endless")?;
                run.journal.write(Op::Send { p, v })?;
                let response = reader::any(&[leader], |wire, deadline| wire.produce(&topic, p, v, deadline));
                match response {
                    Ok(crate::wire::ProduceResult::Written(o)) => {
                        run.journal.write(Op::Ack { v, p, o })?;
                        Ok(Vec::new())
                    }
                    other => {
                        let error = match other {
                            Ok(crate::wire::ProduceResult::Refused(error)) => error,
                            Ok(other) => format!("{other:?}"),
                            Err(error) => format!("{error:#}"),
                        };
                        run.journal.write(Op::Unknown { v, error: error.clone() })?;
                        Ok(vec![error])
                    }
                }
            })?;
        }
        Ok(())
    }

    /// Returns new record values at each call, which no client uses.
    fn own_values(&self) -> impl Iterator<Item = i64> + use<> {
        let since = i64::try_from(Clock::now() / 1_000_000).unwrap_or_default() % 1_000_000;
        // Writer 900, with a thousand values for each millisecond of the clock.
        (900 * crate::history::WRITER_STEP + since * 1000)..
    }

    /// After the last fault: lets the clients finish, and reads everything, also from other
    /// leaders.
    fn settle(&mut self, is_tiered: bool) -> Result<()> {
        self.journal.write(Op::Phase { name: Phase::Settle })?;
        report::print_line("all is healed; reading everything back");
        Worker::stop_all(self.queue_writers.drain(..))?;
        self.set_administration(Mode::Writing);
        self.await_healthy()?;
        self.finish_mirror()?;
        self.finish_schemas()?;
        self.finish_administration()?;
        self.world.stop.sleep(Duration::from_secs(2))?;
        self.end_clients(&[Role::Producer, Role::Topics])?;
        self.all_acknowledge("after healing, an acknowledgement of every partition")?;
        self.journal.write(Op::Phase { name: Phase::Read })?;
        let nodes = self.world.nodes.ids();
        let names = reader::topics(&nodes)?;
        self.journal.write(Op::Topics { names })?;
        if is_tiered {
            self.await_local_retention()?;
        }
        let ends = self.read_all(0)?;
        let groups = self.groups_at_end(&ends)?;
        self.drain_queue()?;
        self.end_clients(&[
            Role::Consumer,
            Role::Member,
            Role::ExactlyOnce,
            Role::Share,
            Role::Administration,
            Role::Applications,
        ])?;
        self.await_transactions()?;
        self.scan_all(0)?;
        self.read_administered(0)?;
        self.read_mirrored(0)?;
        // Read every partition from a different leader: each node is killed once, so that another
        // node leads its partitions.
        for (pass, id) in (1..).zip(nodes) {
            let nodes = &mut self.world.nodes;
            nodes.signal(id, rustix::process::Signal::KILL)?;
            nodes.wait(id)?;
            self.read_all(pass)?;
            self.scan_all(pass)?;
            self.read_administered(pass)?;
            self.read_mirrored(pass)?;
            let World { lab, nodes, .. } = &mut self.world;
            nodes.start(lab, id)?;
            self.await_healthy()?;
        }
        self.probe_fences()?;
        self.read_schemas()?;
        self.read_queue()?;
        if is_tiered {
            self.restore_and_read(&groups)?;
        }
        Ok(())
    }

    fn end_clients(&mut self, roles: &[Role]) -> Result<()> {
        let (mut ending, going_on): (Vec<Client>, Vec<Client>) =
            self.clients.drain(..).partition(|c| roles.contains(&c.plan.role));
        self.clients = going_on;
        ending.iter_mut().for_each(Client::request_stop);
        for client in ending {
            let (what, since) = (format!("{} ends when asked", client.plan.name), Clock::now());
            let ended = client.wait(CLIENT_TIMEOUT, &self.world.stop);
            self.world.stop.check()?;
            let detail = ended.as_ref().err().map(|e| format!("{e:#}")).unwrap_or_default();
            self.journal.write(Op::Awaited { what, since, reached: ended.is_ok(), detail })?;
        }
        Ok(())
    }

    /// Reads every partition into the history, and returns their end offsets.
    fn read_all(&mut self, pass: u32) -> Result<Vec<i64>> {
        let (nodes, topic) = (self.world.nodes.ids(), self.target.topic.clone());
        let mut ends = Vec::new();
        for p in 0..PARTITIONS {
            let mut found = None;
            self.wait_for(&format!("partition {p} can be read, pass {pass}"), WAIT_TIMEOUT, |_| {
                found = Some(reader::read_partition(&nodes, &topic, p)?);
                Ok(Vec::new())
            })?;
            if let Some(reader::PartitionContents { leader, epoch, rows, batches }) = found {
                ends.push(rows.last().map_or(0, |(o, _)| o + 1));
                self.journal.write(Op::Read { pass, p, leader, epoch, rows, batches })?;
            }
        }
        Ok(ends)
    }

    /// Waits until every group has committed `ends`, and returns the groups.
    fn groups_at_end(&mut self, ends: &[i64]) -> Result<Vec<String>> {
        let mut groups: Vec<String> = self.clients.iter().map(|c| c.plan.group.clone()).collect();
        groups.dedup();
        let pipelines: Vec<String> =
            self.workload_topics.iter().filter(|topic| topic.starts_with(OUTPUT_PREFIX)).cloned().collect();
        for group in groups.iter().chain(&pipelines) {
            let nodes = self.world.nodes.ids();
            self.wait_for(&format!("group {group} has committed everything"), WAIT_TIMEOUT, |run| {
                let since = Clock::now();
                let committed = reader::committed(&nodes, group, TOPIC, PARTITIONS)?;
                // A pipeline's offsets are checked through its output.
                for (p, o) in (0..).zip(&committed).filter(|_| !pipelines.contains(group)) {
                    run.journal.write(Op::Committed { group: group.clone(), since, p, o: *o })?;
                }
                let behind = (0i32..).zip(committed.iter().zip(ends)).filter(|(_, (c, end))| c < end);
                Ok(behind.map(|(p, (c, end))| format!("{} of {end} in partition {p}", c.max(&0), p = { p })).collect())
            })?;
        }
        Ok([groups, pipelines].concat())
    }
}

/// Creates a topic, and retries until every partition has a leader and a full ISR.
pub fn create_topic(nodes: &[i32], topic: &str, replicas: &[Vec<i32>], timeout: Duration, stop: &Stop) -> Result<()> {
    let end = Instant::now() + timeout;
    loop {
        let created = reader::any(nodes, |wire, deadline| wire.create_topic(topic, replicas, deadline));
        let leads = created.and_then(|()| {
            let (_, described) = reader::describe(nodes, topic)?;
            let all = described.partitions.len() == replicas.len()
                && described.partitions.iter().all(|p| p.leader_id >= 0 && p.isr_nodes.len() == p.replica_nodes.len());
            if all { Ok(()) } else { bail!("topic {topic} has not all its leaders and replicas yet") }
        });
        match leads {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() > end => return Err(error),
            Err(_) => stop.sleep(Duration::from_millis(50))?,
        }
    }
}

pub fn kernel() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

pub fn seconds(time: Time) -> f64 {
    time as f64 / 1e9
}
