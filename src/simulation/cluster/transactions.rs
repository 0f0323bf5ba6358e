//! Transactional applications that run through the Kafka handlers while the cluster fails.
//!
//! | file | job |
//! |---|---|
//! | `applications` | writers, consume-transform-produce loops, their zombies, and readers |
//! | `producer`, `consumer` | the client side of both transaction protocols and `read_committed` |
//! | `client` | routing and retries; delays requests and loses responses |
//! | `delivery` | carries client requests to the handlers; delays markers and verifications |
//! | `failover` | a test of how long a killed broker delays a producer |
//!
//! Applications are futures that the world polls every millisecond. After the faults they finish
//! [stage by stage](Stage). A stage that never ends is reported as `stuck_transaction`.

mod applications;
mod client;
mod consumer;
mod delivery;
mod failover;
mod producer;

use super::faults::Fault;
use super::{HEALED_WITHIN, Seen, TROUBLE, Violation, World};
use crate::coordinator::group::partition_of;
use crate::coordinator::{CoordinatorLog, CoordinatorRecord, REWRITE_EAGERLY, ReplicaLog, encode_batch, wall_clock};
use crate::simulation::invariants::ExactlyOnce;
use applications::{Application, TRANSACTIONAL_IDS};
use delivery::Flight;
pub(super) use delivery::PeerDelays;
use futures_util::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_protocol::messages::create_topics::CreatableTopic;
use rookery_protocol::messages::data::{TransactionLogValue, Versioned};
use rookery_protocol::messages::{CreateTopicsRequest, FindCoordinatorRequest};
use rookery_protocol::topics::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

const TOPIC: &str = "ledger";
const INPUTS: [i32; 2] = [0, 1];
const OUTPUTS: [i32; 2] = [2, 3];
/// Milliseconds that a stage may take after the cluster has recovered.
const STAGE_WITHIN: u64 = 12_000;

/// The stages of a run, in order. Each application ends in one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Faults,
    /// Writers commit once more and leave a transaction open; zombies stop.
    StopWriters,
    /// Processors reach the end of their input.
    StopProcessors,
    /// Readers reach the end of their partitions.
    StopReaders,
}

/// What the applications and the world share.
struct Shared {
    now: u64,
    stage: Stage,
    rng: StdRng,
    /// The percentage of requests that arrive late, and of responses that are lost.
    late_percent: u32,
    /// The metadata of each running broker.
    images: Vec<Arc<MetadataImage>>,
    /// The highest log end of any replica, for each partition of [`TOPIC`].
    log_ends: Vec<i64>,
    flights: Vec<Flight>,
    next_connection: u64,
    /// The number of transactions whose producers have asked to end them.
    ended: u64,
    history: ExactlyOnce,
    seen: Seen,
    /// Lines for the trace.
    notes: Vec<String>,
}

struct Workload {
    shared: Rc<RefCell<Shared>>,
    applications: Vec<Application>,
}

impl World {
    pub(super) fn run_transactions(&mut self) -> Result<Seen, Violation> {
        REWRITE_EAGERLY.set(true);
        self.producers.clear();
        // These act on the topic of the plain producers.
        self.climate.retain(|fault| !matches!(fault, Fault::Rot | Fault::Unclean | Fault::MinInsync));
        self.create_topics()?;
        if self.chance(50) {
            self.start_with_high_epochs()?;
        }
        let mut workload = self.start_workload();
        self.run_faults(&mut workload)?;
        self.heal();
        self.peer_delays.percent = 0;
        workload.shared.borrow_mut().late_percent = 0;
        for stage in [Stage::StopWriters, Stage::StopProcessors, Stage::StopReaders] {
            self.finish_stage(&mut workload, stage)?;
        }
        let shared = workload.shared.borrow();
        shared.history.check_complete()?;
        shared.seen.0.iter().for_each(|(what, count)| self.seen.add_some(what, *count));
        self.count_rewritten_logs();
        self.end_whole()
    }

    fn create_topics(&mut self) -> Result<(), Violation> {
        self.until_whole()?;
        let num_partitions = (INPUTS.len() + OUTPUTS.len()) as i32;
        let topic = CreatableTopic { name: TOPIC.into(), num_partitions, replication_factor: 3, ..Default::default() };
        self.request(0, 7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() })?;
        for key_type in [0, 1] {
            self.request(0, 3, &FindCoordinatorRequest { key: "any".into(), key_type, ..Default::default() })?;
        }
        self.until(5_000, "all topics", |world| {
            let exists = |name| world.history.newest().is_some_and(|image| image.topics.by_name(name).is_some());
            [TOPIC, GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC].into_iter().all(exists) && world.is_whole()
        })?;
        self.pass(200)
    }

    /// Stores every transactional id with an almost exhausted epoch, and restarts the brokers so
    /// that they load it.
    fn start_with_high_epochs(&mut self) -> Result<(), Violation> {
        let image = self.history.newest().expect("the cluster has formed").clone();
        let topic = image.topics.by_name(TRANSACTION_STATE_TOPIC).expect("it was created");
        for (id, producer_id) in TRANSACTIONAL_IDS.as_flattened().iter().zip(1 << 40..) {
            let unix_ms = wall_clock::SIMULATED_UNIX_MS.get().expect("the world sets it");
            let empty = TransactionLogValue {
                producer_id,
                producer_epoch: i16::MAX - self.rng.random_range(1..8),
                transaction_timeout_ms: 1_000,
                transaction_last_update_timestamp_ms: unix_ms,
                transaction_start_timestamp_ms: -1,
                ..Default::default()
            };
            // Record type 0, and the id with its length.
            let key = [&[0, 0, 0, id.len() as u8], id.as_bytes()].concat().into();
            let record = CoordinatorRecord { key, value: Some(empty.to_versioned_bytes(1).expect("it encodes")) };
            let partition = partition_of(id, topic.partitions.len() as i32);
            let led = topic.partition(partition).expect("the id hashes to it");
            let machine = self.machines.iter_mut().find(|machine| machine.id == led.leader);
            let process = machine.and_then(|machine| machine.running()).expect("no faults yet");
            let log = ReplicaLog::new(process.replicas().expect("it leads").clone(), topic.id);
            let append = log.append(partition, led.leader_epoch, encode_batch([&record], unix_ms));
            process.within(|| append.now_or_never()).expect("an append does not wait").expect("no faults yet");
        }
        self.pass(100)?;
        (0..self.machines.len()).for_each(|at| self.crash(at, 10));
        self.until(20_000, "restarted brokers", |world| {
            world.machines.iter().all(|machine| machine.process.as_ref().is_some_and(|p| p.handlers().is_some()))
        })?;
        self.until_whole()
    }

    fn start_workload(&mut self) -> Workload {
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
            ended: 0,
            history: ExactlyOnce::default(),
            seen: Seen::default(),
            notes: Vec::new(),
        }));
        Workload { applications: applications::all(&shared), shared }
    }

    /// Most faults wait for some transactions, and strike while the last of them is ending. At
    /// random times they would mostly hit a cluster that is still recovering.
    fn run_faults(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        let end = self.now + TROUBLE;
        while self.now < end {
            let target = workload.shared.borrow().ended + self.rng.random_range(2..20);
            let latest = if self.chance(25) { self.now + self.rng.random_range(0..1_000) } else { end };
            while workload.shared.borrow().ended < target && self.now < latest {
                self.tick_with(workload)?;
            }
            (0..self.rng.random_range(1..25)).try_for_each(|_| self.tick_with(workload))?;
            self.fault();
        }
        Ok(())
    }

    fn count_rewritten_logs(&mut self) {
        let image = self.history.newest().expect("the cluster has formed");
        let replicas = image.topics.partitions().filter_map(|(id, _)| self.machines[0].replica(id));
        for _ in replicas.filter(|replica| replica.log().offsets().log_start > 0) {
            self.seen.add("rewritten_logs");
        }
    }

    fn finish_stage(&mut self, workload: &mut Workload, stage: Stage) -> Result<(), Violation> {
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
                let invariant = if has_recovered { "stuck_transaction" } else { "liveness" };
                let name = running.map(|application| &application.name);
                return Err(Violation::new(invariant, format!("{stage:?} waits for {name:?}; {}", self.describe())));
            }
        }
    }

    fn tick_with(&mut self, workload: &mut Workload) -> Result<(), Violation> {
        self.tick(false)?;
        self.update(&mut workload.shared.borrow_mut());
        let mut result = Ok(());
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

    fn update(&mut self, shared: &mut Shared) {
        shared.now = self.now;
        shared.flights.retain_mut(|flight| self.carry(flight));
        shared.images = self.machines.iter_mut().filter_map(|machine| Some(machine.running()?.image())).collect();
        if shared.stage > Stage::StopWriters {
            let topic_id = self.history.newest().and_then(|image| image.topics.id_of(TOPIC)).expect("it was created");
            let log_end = |partition| {
                let replicas = self.machines.iter().filter_map(|m| m.replica(TopicIdPartition { topic_id, partition }));
                replicas.map(|replica| replica.log().offsets().log_end).max().unwrap_or(i64::MAX)
            };
            shared.log_ends = INPUTS.into_iter().chain(OUTPUTS).map(log_end).collect();
        }
    }
}
