//! Three machines with their disks, faults and clients, and the checks that observe them.
//!
//! | file | what |
//! |---|---|
//! | `machine` | a process and the disks that outlive it |
//! | `faults` | injects faults, chosen by the seed |
//! | `operator` | the topic and its configs, requested elections, voters that have lost their vote |
//! | `clients` | producers |
//! | `kafka` | sends Kafka requests to the handlers of a node |
//! | `links` | runs with partial network failures, and with reads from followers |
//! | `offsets` | a run in which a group member commits offsets while its coordinator fails |
//! | `transactions` | a run with transactional producers and `read_committed` consumers |
//! | `queues` | a run with share consumers and a dead-letter topic |
//! | `administration` | a run in which records, topics and groups are deleted under long-lived consumers |
//! | `mirroring` | runs with two clusters, one of which mirrors the other |
//! | `workload` | runs the applications of those four |
//! | `schemas` | runs of the schema registry, with and without lost records |
//! | `tiering` | runs with tiered topics, a failing bucket, and restores from it |
//! | `schedules` | runs that force a particular scenario |
//! | `directed` | short runs that lead straight to a rare state |
//! | `balancing` | runs in which the balancer heals, and maintenance mode |
//! | `rollback` | runs in which disks return to earlier states |
//! | `recovery` | runs with undetectable rollbacks or a lost majority, and their remedies |
//! | `irreversible` | runs in which a wrong guess would delete the last copy of a record |
//! | `cloning` | a run in which a node exists twice |
//! | `watch` | the invariants |
//! | `tests` | the runs |
//!
//! Random corruption spares the last eligible replica, and some variants leave out more:
//!
//! | variant | not covered |
//! |---|---|
//! | transactions | corruption, unclean elections, groups other than classic, and delays beyond the limits of protocol version 1 |
//! | queues | HTTP receivers, clock jumps, corruption and unclean elections |
//! | administration | corruption, compaction and reads from followers; its consumers are models of the real clients |
//! | mirroring | Kafka as the source, faults other than crashes and a cut between the clusters, retention, compaction, group members, ACLs and quotas |
//! | schemas | HTTP, references, contexts, an unclaimed `_schemas`, expired tombstones and corruption |
//! | tiering | corruption, manifest pages, retention by time, rehearsals, two clusters on one prefix, switching tiering off, `_schemas`, mirrors, and restoring queues |
//! | rollback, recovery | corruption, transactions, retention and compaction; only tests of real processes run the data directory, the peer handshake and the commands |
//!
//! In all of these files, `at` is a machine's index in `World::machines`, unless it indexes the
//! producers. To *heal* the cluster is to end all its faults. A *schedule* is the function that
//! drives one run. The *plain producers* are those of `clients`, which bypass the Kafka handlers.
//!
//! The cluster is *whole* when it has fully recovered. `World::pass` advances time without new
//! faults. `Seen` counts the events that a run has covered. Times are in milliseconds, and a crash
//! for 600,000 of them lasts until the cluster is healed.

mod administration;
pub(super) mod balancing;
mod clients;
pub(super) mod cloning;
pub(super) mod directed;
mod faults;
pub(super) mod irreversible;
mod kafka;
pub(super) mod links;
mod machine;
pub(super) mod mirroring;
mod offsets;
mod operator;
mod queues;
pub(super) mod recovery;
pub(super) mod rollback;
pub(super) mod schedules;
pub(super) mod schemas;
#[cfg(test)]
mod tests;
pub(super) mod tiering;
mod transactions;
mod watch;
mod workload;

use super::network::{End, Network};
use super::process::{Process, Start};
use cloning::CLONE_HOST;
use faults::Fault;
use machine::{CorruptBatch, Machine, durable};
use operator::DesiredState;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_base::clock::SIMULATED_UNIX_MS;
use rookery_coordinator::REWRITE_EAGERLY;
use rookery_raft::ids::{ClusterId, DirectoryId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::quorum::seeded_runtime::seed_thread;
use rookery_remote::testing::FaultyBucket;
use rookery_replica::partition::purgatory::DelayedProduce;
use rookery_storage::{LogStore, Loss, MemoryStore, inline};
use rookery_testing::invariants::{FencedLeader, OneCluster, OneHistory, PartitionInvariants, Violation, stuck};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use uuid::Uuid;
use workload::delivery::PeerDelays;

const NODES: i32 = 3;
const PARTITIONS: i32 = 2;
const PRODUCERS: usize = 3;
const MIN_INSYNC: usize = 2;
/// Milliseconds for which a run injects faults.
const FAULT_PERIOD: u64 = 7_000;
/// Milliseconds after the faults within which the cluster must have recovered.
const HEALED_WITHIN: u64 = 60_000;
/// The simulated wall clock starts in the year 2100, so that no record looks old to the real one.
const START_UNIX_MS: i64 = 4_102_444_800_000;

struct Producer {
    id: i64,
    partition: i32,
    sequence: i32,
    /// The value of the record that it is sending, unique in the run.
    value: u64,
    /// The number of acknowledged batches.
    acks: u64,
    state: ProducerState,
}

enum ProducerState {
    Idle { not_before: u64 },
    Waiting { broker: NodeId, incarnation: u64, epoch: LeaderEpoch, offset: i64, wait: DelayedProduce, until: u64 },
}

/// Counts the events of a run. A run without faults, or without progress during them, proves
/// nothing.
#[derive(Debug, Default, Clone)]
pub(super) struct Seen(BTreeMap<&'static str, u64>);

impl Seen {
    fn add(&mut self, what: &'static str) {
        self.add_some(what, 1);
    }

    fn add_some(&mut self, what: &'static str, count: u64) {
        *self.0.entry(what).or_default() += count;
    }
}

struct World {
    rng: StdRng,
    now: u64,
    clock: Arc<AtomicU64>,
    machines: Vec<Machine>,
    /// A second machine with the identity of one of `machines`.
    clone: Option<Machine>,
    /// Earlier states of all disks, oldest first, if this run collects them.
    disk_copies: Option<Vec<Machine>>,
    /// A rollback was undetectable, so a replica may *hold*: keep a diverged log and not fetch.
    may_hold: bool,
    network: Network,
    peer_delays: PeerDelays,
    /// The bucket, if this run has one.
    tiered: Option<tiering::Tiered>,
    /// The bucket of a run that checks only what clients can read.
    unaudited_bucket: Option<FaultyBucket>,
    producers: Vec<Producer>,
    next_value: u64,
    next_incarnation: u64,
    next_fault: u64,
    /// The kinds of fault that this run draws from.
    fault_kinds: Vec<Fault>,
    /// The controlled shutdowns of a rolling restart: the time and the machine's index.
    rolling: Vec<(u64, usize)>,
    corrupt_batches: Vec<CorruptBatch>,
    desired_state: DesiredState,
    /// The number of the next cluster event to check.
    events: u64,
    gossip: bool,
    /// Overrides of node settings. `{node}` stands for the node's id.
    settings: Vec<(&'static str, &'static str)>,
    topic: Option<TopicId>,
    creating: Option<JoinHandle<()>>,
    partitions: BTreeMap<TopicIdPartition, PartitionInvariants>,
    /// The leader epoch of each partition's latest unclean election.
    unclean_epochs: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// This and the next two fields check the invariants that span the cluster.
    fenced: FencedLeader,
    history: OneHistory,
    cluster: OneCluster,
    link_fault_ends: Vec<u64>,
    seen: Seen,
    /// The term and id of every active controller so far.
    controllers: BTreeSet<(u64, NodeId)>,
    /// The metadata offset and the number of committed records at the last check of the ISRs and
    /// ELRs.
    checked: (i64, usize),
}

/// One run with random faults. Those rarely force an unclean election, so half of the runs that
/// allow one begin with it.
pub(super) fn run(seed: u64) -> Result<Seen, Violation> {
    let schedule = |world: &mut World| {
        if world.fault_kinds.contains(&Fault::Unclean) && seed.is_multiple_of(2) {
            world.elect_lagging_replica()?;
        }
        world.run()
    };
    run_world(seed, false, schedule).0
}

/// Runs a schedule. With `trace`, also returns a line for each message and event.
fn run_world(
    seed: u64,
    trace: bool,
    schedule: impl FnOnce(&mut World) -> Result<Seen, Violation>,
) -> (Result<Seen, Violation>, Vec<String>) {
    inline::turn_on();
    seed_thread(Some(seed));
    let mut world = World::new(seed);
    if trace {
        world.network.trace.lines = Some(Vec::new());
    }
    let result = schedule(&mut world);
    let lines = world.network.trace.lines.take().unwrap_or_default();
    world.stop_clone();
    for machine in &mut world.machines {
        if let Some(process) = machine.process.take() {
            process.end();
        }
    }
    seed_thread(None);
    SIMULATED_UNIX_MS.set(None);
    REWRITE_EAGERLY.set(false);
    (result, lines)
}

impl World {
    fn new(seed: u64) -> Self {
        tiering::committed::reset();
        let mut rng = StdRng::seed_from_u64(seed);
        let clock = Arc::new(AtomicU64::new(0));
        let network = Network::new(rng.random());
        let gossip = rng.random_range(0..4) > 0;
        let mut world = Self {
            rng,
            now: 0,
            clock,
            machines: Vec::new(),
            clone: None,
            disk_copies: None,
            may_hold: false,
            network,
            peer_delays: PeerDelays::default(),
            tiered: None,
            unaudited_bucket: None,
            producers: Vec::new(),
            next_value: PRODUCERS as u64,
            next_incarnation: 0,
            next_fault: 0,
            fault_kinds: Vec::new(),
            rolling: Vec::new(),
            corrupt_batches: Vec::new(),
            desired_state: DesiredState::default(),
            events: 0,
            gossip,
            settings: Vec::new(),
            topic: None,
            creating: None,
            partitions: BTreeMap::new(),
            unclean_epochs: BTreeMap::new(),
            fenced: FencedLeader::default(),
            history: OneHistory::default(),
            cluster: OneCluster::default(),
            link_fault_ends: Vec::new(),
            seen: Seen::default(),
            controllers: BTreeSet::new(),
            checked: (0, 0),
        };
        world.choose_fault_kinds(seed);
        for id in (1..=NODES).map(NodeId) {
            let directory = 1000 + id.0.unsigned_abs() as u128;
            let store = world.empty_store(directory);
            let starts = world.rng.random_range(0..300);
            world.machines.push(Machine::new(id, directory, store, starts));
        }
        for at in 0..PRODUCERS {
            let (id, partition) = (at as i64, at as i32 % PARTITIONS);
            let state = ProducerState::Idle { not_before: 0 };
            let value = at as u64;
            world.producers.push(Producer { id, partition, sequence: 0, value, acks: 0, state });
        }
        world
    }

    fn empty_store(&self, directory: u128) -> Arc<MemoryStore> {
        let clock = self.clock.clone();
        let now = Arc::new(move || Duration::from_millis(clock.load(Ordering::Relaxed)));
        MemoryStore::new(DirectoryId(Uuid::from_u128(directory)), ClusterId::NONE, now)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn run(&mut self) -> Result<Seen, Violation> {
        self.until(20_000, "a topic with leaders", |world| {
            world.topic.is_some() && world.all_partitions(|p| p.isr.len() == NODES as usize && p.has_leader())
        })?;
        self.next_fault = self.now + 300;
        let end = self.now + FAULT_PERIOD;
        while self.now < end {
            self.tick(true)?;
        }
        self.heal();
        self.until_writable()?;
        self.final_checks()?;
        let elections: usize = self.partitions.values().map(|p| p.single_leader.epochs() - 1).sum();
        self.seen.add_some("elections", elections as u64);
        Ok(self.seen.clone())
    }

    /// Waits until the cluster has recovered and has acknowledged a new record of every producer.
    fn until_writable(&mut self) -> Result<(), Violation> {
        // The batch in flight, and one new batch.
        let target: Vec<u64> = self.producers.iter().map(|producer| producer.acks + 2).collect();
        self.until(HEALED_WITHIN, "everything whole again", |world| {
            world.producers.iter().zip(&target).all(|(p, target)| p.acks >= *target) && world.is_whole()
        })
    }

    /// Runs without new faults until `holds`. Fails after `limit` milliseconds.
    fn until(&mut self, limit: u64, what: &str, holds: impl Fn(&World) -> bool) -> Result<(), Violation> {
        let end = self.now + limit;
        while !holds(self) {
            if self.now > end {
                return Err(stuck(format!("never: {what}; {}", self.describe())));
            }
            self.tick(false)?;
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let mut out = String::new();
        for machine in &self.machines {
            let Some(process) = &machine.process else {
                out.push_str(&format!("[{} down]", machine.id));
                continue;
            };
            let status = process.quorum().map(|q| {
                let s = q.status();
                (s.leadership.term, s.leadership.leader.map(|l| l.id.node_id), s.applied, s.formation.why)
            });
            let image = process.image();
            let brokers: Vec<_> = image.cluster.brokers().map(|b| (b.id().0, b.epoch().0, b.fenced)).collect();
            let roles: Vec<_> =
                self.replicas_of(machine).map(|p| (p.role(), p.log().offsets(), p.high_watermark())).collect();
            out.push_str(&format!("[{} {status:?} {brokers:?} {roles:?} {:?}]", machine.id, process.failure()));
        }
        if let Some(image) = self.history.newest() {
            out.push_str(&format!(
                "{:?}",
                image.topics.partitions().map(|(_, p)| p.as_ref().clone()).collect::<Vec<_>>()
            ));
        }
        let producers: Vec<_> = self.producers.iter().map(|p| (p.id, p.sequence, p.value)).collect();
        out.push_str(&format!("{producers:?} {:?} {:?}", self.corrupt_batches, self.fault_kinds));
        out
    }

    // ---- time ----

    /// Runs one millisecond of the whole cluster, and checks the invariants.
    fn tick(&mut self, injects_faults: bool) -> Result<(), Violation> {
        self.now += 1;
        self.clock.store(self.now, Ordering::Relaxed);
        SIMULATED_UNIX_MS.set(Some(START_UNIX_MS + self.now as i64));
        if injects_faults && self.now >= self.next_fault {
            self.next_fault = self.now + self.rng.random_range(100..900);
            self.fault();
        }
        self.repair_links();
        self.free_disk_space();
        self.poll_corruption();
        self.leave_in_turn();
        self.start_and_resume();
        self.advance_network();
        for at in 0..self.machines.len() {
            self.advance_machine(at)?;
        }
        self.tick_clone()?;
        self.copy_disks();
        self.operate();
        for at in 0..self.producers.len() {
            self.produce(at)?;
        }
        self.check_invariants()
    }

    /// Advances the network: delivers the messages that are due, and sends the queued ones.
    fn advance_network(&mut self) {
        let reached = self.network.reached(self.now);
        let reached = self.machines.iter_mut().filter(|machine| reached.contains(&machine.id));
        reached.filter_map(Machine::running).for_each(|process| process.wake_at(self.now - 1));
        self.clone.iter_mut().filter_map(Machine::running).for_each(|process| process.wake_at(self.now - 1));
        let hosts = self.machines.iter().map(|m| (m.id, m)).chain(self.clone.iter().map(|m| (CLONE_HOST, m)));
        let ends = hosts.clone().filter_map(|(host, m)| Some((host, m.process.as_ref()?, m.stopped.is_some())));
        let ends: BTreeMap<NodeId, End<'_>> = ends
            .map(|(id, process, paused)| {
                let identity = process.identity();
                (
                    id,
                    End { identity, events: &process.node.context.peer_events, arrived: &process.node.arrived, paused },
                )
            })
            .collect();
        let arrivals = self.network.tick(self.now, &ends);
        for (host, machine) in hosts {
            let Some(process) = &machine.process else { continue };
            let sent = std::mem::take(&mut *process.node.outbox.lock());
            for sent in sent {
                self.network.send(host, sent, &ends);
            }
        }
        self.serve_peers(arrivals);
    }

    fn start_and_resume(&mut self) {
        for at in 0..self.machines.len() {
            let machine = &mut self.machines[at];
            if machine.resumes.is_some_and(|resumes| self.now >= resumes) {
                machine.resumes = None;
                if let (Some(_), Some(process)) = (machine.stopped.take(), &mut machine.process) {
                    process.wake_up(self.now);
                    machine.running_since = self.now;
                }
            }
            if self.machines[at].running().is_some_and(|process| process.has_left()) {
                self.depart(at);
            }
            if self.machines[at].process.is_none() && self.now >= self.machines[at].starts {
                self.start(at);
            }
        }
    }

    fn start(&mut self, at: usize) {
        let seed = self.next_process();
        let process = self.start_process(&self.machines[at], seed);
        let machine = &mut self.machines[at];
        machine.process = Some(process);
        machine.left.clear();
        self.network.trace.note(|| format!("{} start {}", self.now, machine.id));
    }

    /// Numbers the next process, and returns its seed.
    fn next_process(&mut self) -> u64 {
        self.next_incarnation += 1;
        self.rng.random()
    }

    fn start_process(&self, machine: &Machine, seed: u64) -> Process {
        let nodes = self.machines.iter().map(|machine| machine.id).collect();
        Process::start(Start {
            id: machine.id,
            nodes,
            directory: DirectoryId(Uuid::from_u128(machine.directory)),
            store: machine.store.clone(),
            quorum_disk: machine.quorum_disk.clone(),
            snapshots: machine.snapshots.clone(),
            cluster: machine.cluster.clone(),
            incarnation: self.next_incarnation,
            now: self.now,
            seed,
            gossip: self.gossip,
            settings: self.settings.clone(),
            space: machine.space.clone(),
            bucket: match &self.tiered {
                Some(tiered) => Some(tiered.faults.connect(machine.id)),
                None => self.unaudited_bucket.as_ref().map(FaultyBucket::bucket),
            },
        })
    }

    /// Runs one millisecond of a machine's disk and process.
    fn advance_machine(&mut self, at: usize) -> Result<(), Violation> {
        // With `durability=os`, records are written without a sync. Sync them occasionally,
        // although no request waits for it. A slow disk commits just as rarely.
        let has_unsynced_counted = self.desired_state.unsynced_counted && self.machines[at].store.unsynced() > 0;
        let is_written = has_unsynced_counted && self.chance(50);
        let commits = {
            let machine = &self.machines[at];
            (machine.store.queued() > 0 || is_written) && self.now >= machine.disk_hangs_until
        } && {
            let percent = if self.machines[at].slow_disk || (is_written && self.machines[at].store.queued() == 0) {
                3
            } else {
                60
            };
            self.chance(percent)
        };
        let commits = commits && !(self.machines[at].running().is_some() && self.forget(at));
        let machine = &mut self.machines[at];
        let Some(process) = machine.process.as_mut().filter(|_| machine.stopped.is_none()) else { return Ok(()) };
        if is_written {
            process.wake_at(self.now - 1);
            process.within(|| machine.store.write());
        }
        if commits {
            let fails = std::mem::take(&mut machine.sync_fails);
            if fails {
                machine.left = durable(&machine.store);
            }
            process.wake_at(self.now - 1);
            let store = &machine.store;
            process.within(|| store.commit());
            if fails && store.loss() != Loss::Nothing {
                (machine.lost, machine.lost_under) = (true, Some(process.identity().broker_epoch));
            }
        }
        process.tick(self.now);
        if let Some(report) = rookery_kafka::net::UNLISTED_REPORT.take() {
            panic!("{report}");
        }
        if let Some(why) = process.failure().filter(|_| process.is_at(self.now)) {
            self.network.trace.note(|| format!("{} {} ends: {why}", self.now, machine.id));
            if why.contains("panicked") {
                return Err(stuck(format!("{}: {why}", machine.id)));
            }
            self.crash(at, 500);
        }
        Ok(())
    }
}

fn incarnation_of(process: &Process) -> u64 {
    process.identity().incarnation.0.as_u64_pair().1
}
