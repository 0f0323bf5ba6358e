//! Runs applications that send Kafka requests to the handlers while the cluster fails.
//!
//! | file | job |
//! |---|---|
//! | `client` | routing and retries; delays requests and loses responses |
//! | `delivery` | carries client requests to the handlers; delays requests between brokers |
//! | `records` | decodes fetched batches as a consumer does |
//!
//! Applications are futures that the world polls every millisecond. After the faults they finish
//! [stage by stage](Stage).

pub(super) mod client;
pub(super) mod delivery;
pub(super) mod records;

use super::{HEALED_WITHIN, Seen, Violation, World};
use delivery::Flight;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_testing::invariants::{ExactlyOnce, Queue, Retained};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

pub(super) const TOPIC: &str = "ledger";
/// Milliseconds that a stage may take after the cluster has recovered.
const STAGE_WITHIN: u64 = 12_000;

/// The stages of a run, in order. Each application ends in one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Faults,
    /// Writers and zombies stop. Transactional ones commit once more and leave a transaction open.
    StopWriters,
    /// Processors reach the end of their input.
    StopProcessors,
    /// Readers reach the end of their partitions.
    StopReaders,
}

/// What the applications and the world share.
pub(super) struct Shared {
    pub now: u64,
    pub stage: Stage,
    rng: StdRng,
    /// The percentage of requests that arrive late, and of responses that are lost.
    pub late_percent: u32,
    /// The metadata of each running broker.
    pub images: Vec<Arc<MetadataImage>>,
    /// The highest log end of any replica, for each partition of [`TOPIC`].
    pub log_ends: Vec<i64>,
    /// The clients' requests in flight.
    flights: Vec<Flight>,
    next_connection: u64,
    /// Connections whose end the brokers have yet to notice.
    closed: Vec<u64>,
    /// The number of transactions whose producers have requested their end.
    pub ended: u64,
    pub history: ExactlyOnce,
    pub queue: Queue,
    pub retained: Retained,
    pub seen: Seen,
    /// Lines for the trace.
    notes: Vec<String>,
}

pub(super) struct Workload {
    pub shared: Rc<RefCell<Shared>>,
    pub applications: Vec<Application>,
    /// Checks the brokers after every millisecond.
    pub watch: fn(&World, &mut Shared) -> Result<(), Violation>,
}

pub(super) struct Application {
    pub name: String,
    pub ends_in: Stage,
    pub run: LocalBoxFuture<'static, Result<(), Violation>>,
}

impl World {
    pub(super) fn start_workload(
        &mut self,
        applications: impl FnOnce(&Rc<RefCell<Shared>>) -> Vec<Application>,
    ) -> Workload {
        self.tiered.iter_mut().for_each(|tiered| tiered.faults.begin());
        self.peer_delays.percent = self.rng.random_range(0..20);
        let shared = Rc::new(RefCell::new(Shared {
            now: self.now,
            stage: Stage::Faults,
            rng: StdRng::seed_from_u64(self.rng.random()),
            late_percent: self.rng.random_range(0..15),
            images: Vec::new(),
            log_ends: Vec::new(),
            flights: Vec::new(),
            next_connection: 0,
            closed: Vec::new(),
            ended: 0,
            history: ExactlyOnce::default(),
            queue: Queue::default(),
            retained: Retained::default(),
            seen: Seen::default(),
            notes: Vec::new(),
        }));
        Workload { applications: applications(&shared), shared, watch: |_, _| Ok(()) }
    }

    /// Heals the cluster and runs all stages. A stage that never ends is reported under the
    /// invariant name in `stuck`.
    pub(super) fn finish_workload(&mut self, workload: &mut Workload, stuck: &'static str) -> Result<(), Violation> {
        self.heal();
        self.peer_delays.percent = 0;
        workload.shared.borrow_mut().late_percent = 0;
        for stage in [Stage::StopWriters, Stage::StopProcessors, Stage::StopReaders] {
            self.finish_stage(workload, stage, stuck)?;
        }
        workload.shared.borrow().seen.0.iter().for_each(|(what, count)| self.seen.add_some(what, *count));
        Ok(())
    }

    fn finish_stage(&mut self, workload: &mut Workload, stage: Stage, stuck: &'static str) -> Result<(), Violation> {
        workload.shared.borrow_mut().stage = stage;
        let mut deadline = self.now + HEALED_WITHIN;
        let mut has_recovered = false;
        loop {
            self.tick_with(workload)?;
            let running = workload.applications.iter().find(|application| application.ends_in <= stage);
            let late =
                !self.peer_delays.is_empty() || workload.shared.borrow().flights.iter().any(Flight::is_abandoned);
            if running.is_none() && !late && self.is_whole() {
                return Ok(());
            }
            if !has_recovered && self.is_whole() {
                has_recovered = true;
                deadline = self.now + STAGE_WITHIN;
            }
            if self.now > deadline {
                let invariant = if has_recovered { stuck } else { "liveness" };
                let name = running.map(|application| &application.name);
                return Err(Violation::new(invariant, format!("{stage:?} waits for {name:?}; {}", self.describe())));
            }
        }
    }

    /// Advances the cluster and the applications by one millisecond.
    pub(super) fn tick_with(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        self.tick(false)?;
        self.update(&mut workload.shared.borrow_mut());
        let mut result = (workload.watch)(self, &mut workload.shared.borrow_mut());
        workload.applications.retain_mut(|application| match (&mut application.run).now_or_never() {
            None => true,
            Some(ended) => {
                result = result.clone().and(ended);
                false
            }
        });
        for note in workload.shared.borrow_mut().notes.drain(..) {
            self.network.trace.note(|| format!("{} {note}", self.now));
        }
        result
    }

    /// Carries the clients' requests, and refreshes what the applications know of the cluster.
    fn update(&mut self, shared: &mut Shared) {
        shared.now = self.now;
        shared.flights.retain_mut(|flight| self.carry(flight));
        shared.closed.drain(..).for_each(|id| self.close_connection(id));
        self.watch_dead_letters(&mut shared.queue);
        shared.images = self.machines.iter_mut().filter_map(|machine| Some(machine.running()?.image())).collect();
        if shared.stage > Stage::StopWriters {
            let topic = self.history.newest().and_then(|image| image.topics.by_name(TOPIC)).expect("it was created");
            let topic_id = topic.id;
            let log_end = |partition| {
                let replicas = self.machines.iter().filter_map(|m| m.replica(TopicIdPartition { topic_id, partition }));
                replicas.map(|replica| replica.log().offsets().log_end).max().unwrap_or(i64::MAX)
            };
            shared.log_ends = (0..topic.partitions.len() as i32).map(log_end).collect();
        }
    }
}
