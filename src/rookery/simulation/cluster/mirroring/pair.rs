//! Advances two worlds in step, carries the mirror's connections, and crashes nodes.
//!
//! Each change of the topic's state causes one fault at once and another a little later. So even
//! the shortest state has a fault, and every wait ends with a time without faults.

use super::applications::Journal;
use super::checks::ensure;
use super::{MIRROR, PARTITIONS, TOPIC, kafka_address};
use crate::simulation::cluster::kafka::serve_stream;
use crate::simulation::cluster::workload::Workload;
use crate::simulation::cluster::workload::client::{Client, Stop};
use crate::simulation::cluster::{HEALED_WITHIN, NODES, Seen, Violation, World, run_world, stuck};
use futures_util::FutureExt;
use rand::RngExt;
use rookery_mirror::{MirrorError, MirrorService};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::TopicState;
use std::cell::RefCell;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// Above every incarnation of the first cluster, and every connection id of an application.
const SEPARATE_IDS: u64 = 1 << 20;
const NOT_MIRRORED: &str = "not_mirrored";
const STATUS_TIMEOUT_MS: u64 = 10_000;

/// A *side* is an index into `worlds` and `workloads`.
pub(super) struct ClusterPair<'a> {
    pub worlds: [&'a mut World; 2],
    pub workloads: [Workload; 2],
    pub journal: Rc<RefCell<Journal>>,
    /// The side that has the mirror.
    pub target: usize,
    /// The side on which the clients run.
    pub clients_at: usize,
    /// The name of the topic's state on the target.
    pub state: &'static str,
    /// Whether all connections between the clusters fail.
    pub is_cut: bool,
    /// The times of the coming faults.
    pub faults: Vec<u64>,
    has_faults: bool,
    connections: Vec<JoinHandle<()>>,
    next_connection: u64,
}

/// Runs `steps` with `first` as the source, then checks the cluster that has the clients.
pub(super) fn run(
    first: &mut World,
    has_faults: bool,
    steps: impl FnOnce(&mut ClusterPair<'_>) -> Result<(), Violation>,
) -> Result<Seen, Violation> {
    let seed = first.rng.random();
    let is_traced = first.network.trace.lines.is_some();
    let (result, lines) = run_world(seed, is_traced, |second| {
        let mut pair = ClusterPair::new([&mut *first, second], has_faults)?;
        let result = steps(&mut pair).and_then(|()| pair.stop_clients()).and_then(|()| pair.check_clients());
        match result {
            Ok(_) => Ok(pair.worlds[0].seen.clone()),
            Err(violation) => Err(pair.with_status(violation)),
        }
    });
    if let Some(all) = &mut first.network.trace.lines {
        all.extend(lines);
    }
    result
}

impl<'a> ClusterPair<'a> {
    fn new(mut worlds: [&'a mut World; 2], has_faults: bool) -> Result<Self, Violation> {
        // A cluster's id comes from the incarnation that forms it.
        worlds[1].next_incarnation = SEPARATE_IDS;
        for world in &mut worlds {
            world.producers.clear();
            world.settings.push(("mirror.sources", "*:9092"));
        }
        worlds[0].create_topics()?;
        worlds[1].until_healthy()?;
        worlds[1].create_internal_topics()?;
        let now = worlds[0].now.max(worlds[1].now) + 200;
        for world in &mut worlds {
            let behind = now - world.now;
            world.pass(behind)?;
        }
        let workloads = worlds.each_mut().map(|world| {
            let workload = world.start_workload(|_| Vec::new());
            world.peer_delays.percent = 0;
            workload.shared.borrow_mut().late_percent = 0;
            workload
        });
        Ok(Self {
            worlds,
            workloads,
            journal: Rc::default(),
            target: 1,
            clients_at: 0,
            state: NOT_MIRRORED,
            is_cut: false,
            faults: Vec::new(),
            has_faults,
            connections: Vec::new(),
            next_connection: SEPARATE_IDS,
        })
    }

    fn now(&self) -> u64 {
        self.worlds[0].now
    }

    pub fn image(&self, side: usize) -> &MetadataImage {
        self.worlds[side].history.newest().expect("the cluster has formed")
    }

    pub fn client(&self, side: usize, name: &str) -> Client {
        Client::new(name.to_owned(), self.workloads[side].shared.clone())
    }

    fn topic_state(&self) -> Option<&TopicState> {
        let image = self.image(self.target);
        Some(&image.mirrors().topic(image.topics.id_of(TOPIC)?)?.state)
    }

    fn tick(&mut self) -> Result<(), Violation> {
        for side in 0..2 {
            self.worlds[side].tick_with(&mut self.workloads[side])?;
            self.connect_from(side);
        }
        for ended in self.connections.extract_if(.., |connection| connection.is_finished()) {
            output(ended);
        }
        if self.is_cut {
            self.connections.iter().for_each(JoinHandle::abort);
        }
        let now = self.now();
        let state = self.topic_state().map_or(NOT_MIRRORED, TopicState::name);
        ensure(state != "stopped", "needless_stop", || format!("the topic is {:?}", self.topic_state()))?;
        if std::mem::replace(&mut self.state, state) != state && state != NOT_MIRRORED {
            self.worlds[0].network.trace.note(|| format!("{now} the topic is {state}"));
            self.schedule_fault(0..1);
            self.schedule_fault(10..1_500);
        }
        if now.is_multiple_of(250) && self.topic_state().is_some_and(TopicState::is_mirrored) {
            self.check_prefix(false)?;
        }
        if self.faults.extract_if(.., |at| *at <= now).count() > 0 {
            self.worlds[0].seen.add(state);
            (0..2).for_each(|side| self.crash_nodes(side));
        }
        Ok(())
    }

    /// Hands new connections to the other cluster's brokers. Dropping a stream closes it.
    fn connect_from(&mut self, side: usize) {
        let now = self.worlds[1 - side].now;
        let processes = self.worlds[side].machines.iter().filter_map(|machine| machine.process.as_ref());
        let dialed: Vec<_> = processes.flat_map(|process| std::mem::take(&mut *process.node.dialed.lock())).collect();
        for (address, stream) in dialed {
            let machine =
                self.worlds[1 - side].machines.iter_mut().find(|machine| kafka_address(machine.id) == address);
            if !self.is_cut
                && let Some(process) = machine.expect("a broker has the address").running()
                && let Some(handlers) = process.handlers()
            {
                process.wake_at(now);
                self.next_connection += 1;
                self.connections.push(process.spawn(serve_stream(handlers, self.next_connection, stream)));
            }
        }
    }

    pub fn schedule_fault(&mut self, delay_ms: Range<u64>) {
        if self.has_faults {
            let at = self.now() + self.worlds[0].rng.random_range(delay_ms);
            self.faults.push(at);
        }
    }

    /// Crashes all nodes, the controller, a partition's leader or the mirror's coordinator. The
    /// source has no coordinator, so it is sometimes spared.
    fn crash_nodes(&mut self, side: usize) {
        let choice: u32 = self.worlds[side].rng.random_range(0..8);
        let partition = self.worlds[side].rng.random_range(0..PARTITIONS);
        let image = self.image(side);
        let victims: Vec<NodeId> = match choice {
            0 => (1..=NODES).map(NodeId).collect(),
            1..=2 => Vec::from_iter(self.worlds[side].controllers.last().map(|(_, id)| *id)),
            3..=4 => Vec::from_iter(image.partition(self.id(side, partition)).map(|state| state.leader)),
            _ => Vec::from_iter(image.mirrors().get(MIRROR).and_then(|mirror| mirror.coordinator)),
        };
        let world = &mut *self.worlds[side];
        for at in 0..world.machines.len() {
            if victims.contains(&world.machines[at].id) {
                // Sometimes for longer than a broker's session.
                let longest = if world.chance(10) { 3_000 } else { 500 };
                let down_for = world.rng.random_range(10..longest);
                world.crash(at, down_for);
            }
        }
    }

    /// Advances both clusters by `millis`.
    pub fn pass(&mut self, millis: u64) -> Result<(), Violation> {
        (0..millis).try_for_each(|_| self.tick())
    }

    fn poll<T>(&mut self, what: &str, mut ready: impl FnMut(&mut Self) -> Option<T>) -> Result<T, Violation> {
        for _ in 0..HEALED_WITHIN {
            if let Some(value) = ready(self) {
                return Ok(value);
            }
            self.tick()?;
        }
        Err(stuck(format!("never: {what}")))
    }

    pub fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        self.poll(what, |pair| holds(pair).then_some(()))
    }

    /// Runs the clusters until a client's requests have completed.
    pub fn complete<T>(&mut self, what: &str, work: impl Future<Output = Result<T, Stop>>) -> Result<T, Violation> {
        let mut work = pin!(work);
        self.poll(what, |_| work.as_mut().now_or_never())?.map_err(|stop| match stop {
            Stop::Violation(violation) => violation,
            Stop::Restart => stuck(format!("{what}: the client was fenced")),
        })
    }

    /// Repeats an operator's request until the metadata shows its effect.
    pub fn operate<F: Future<Output = Result<(), MirrorError>> + Send + 'static>(
        &mut self,
        side: usize,
        what: &str,
        request: impl Fn(Arc<MirrorService>) -> F,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let mut task: Option<JoinHandle<F::Output>> = None;
        let mut response = None;
        let result = self.poll(what, |pair| {
            if let Some(finished) = task.take_if(|task| task.is_finished()) {
                response = output(finished);
            }
            if task.is_none() && pair.now().is_multiple_of(50) {
                task = pair.spawn(side, &request);
            }
            is_done(pair).then_some(())
        });
        task.iter().for_each(JoinHandle::abort);
        result.map_err(|error| Violation::new(error.invariant, format!("{}; last response: {response:?}", error.what)))
    }

    /// Calls the service of a random node, unless that node is not serving.
    fn spawn<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        side: usize,
        request: impl FnOnce(Arc<MirrorService>) -> F,
    ) -> Option<JoinHandle<T>> {
        let world = &mut *self.worlds[side];
        let at = world.rng.random_range(0..world.machines.len());
        let process = world.machines[at].running().filter(|process| process.handlers().is_some())?;
        process.wake_at(world.now);
        Some(process.spawn(request(process.node.context.mirrors.clone())))
    }

    /// Adds the mirror's status and the state of both clusters.
    fn with_status(&mut self, violation: Violation) -> Violation {
        let heading = format!("{} (at {} ms, {})", violation.what, self.now(), self.state);
        let source = self.worlds[1 - self.target].describe();
        let target = self.worlds[self.target].describe();
        self.has_faults = false;
        self.faults.clear();
        let mut task = None;
        for _ in 0..STATUS_TIMEOUT_MS {
            task =
                task.or_else(|| self.spawn(self.target, |service| async move { service.status(MIRROR, true).await }));
            if task.as_ref().is_some_and(JoinHandle::is_finished) {
                break;
            }
            // Only the first violation is reported.
            drop(self.tick());
        }
        let status = task.and_then(output);
        Violation::new(
            violation.invariant,
            format!("{heading}\nstatus: {status:?}\nsource: {source}\ntarget: {target}"),
        )
    }
}

/// `None` if the task still runs, or was cancelled. Passes its panic on.
fn output<T>(task: JoinHandle<T>) -> Option<T> {
    match task.now_or_never()? {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        result => result.ok(),
    }
}
