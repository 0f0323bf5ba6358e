//! A seeded simulation of one shard with its producers and partitions.
//!
//! The shard, its records, the event loop and the marker fence are real; the rest are models.
//! Messages are lost, delayed and retried. A failover keeps any prefix of the uncommitted batches
//! of any eligible replica, and replays the committed keys in random order. Deposed coordinators
//! keep responding and sending markers. Producers of both protocols stall, share ids, and start
//! near the highest epoch. Brokers take turns as the coordinator, and keep their connections.
//!
//! In [`simulate_losses`], some elections also lose the last committed records. Transactions may
//! then stay open, and a commit that was requested before may be lost or torn.
//!
//! | invariant | meaning |
//! |---|---|
//! | `lost_transaction` | an acknowledged commit is committed in all its partitions |
//! | `aborted_read` | nothing is committed unless its producer requested that |
//! | `torn_transaction` | a transaction commits in all its partitions or in none |
//! | `stuck_transaction` | every record gets a marker, and every id expires in the end |
//! | `durable_membership` | a verified partition is in a committed record of that producer |
//! | `durable_producer` | a producer receives only a usable epoch, from a committed record |
//!
//! A *hole* is where the log has lost committed records. The *marker fence* makes a partition
//! ignore markers from a call that the coordinator has abandoned; a *generation* orders those
//! calls. `V1` and `V2` are the transaction protocols before and after KIP-890.

mod client;
mod partition;

use super::marker_fence::{Generation, Generations, MarkerFence};
use super::records::decode;
use super::testing::{self, Batch, DrivenShard, EXPIRATION_MS, MarkerJob, at, record};
use super::types::TransactionVersion::{V1, V2};
use super::types::{
    Accepted, EPOCH_MAX, Marker, Operation, Producer, Refusal, TransactionMetadata, TransactionRequest,
};
use crate::CoordinatorRecord;
use bytes::Bytes;
use client::{Action, Client, History};
use futures_util::FutureExt;
use partition::{Partition, Write};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rookery_base::principal::Principal;
use rookery_base::state_budget::{StateBudget, StateKind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::PRODUCER_ID_MIN;
use rookery_raft::ids::{BrokerEpoch, NodeId};
use rookery_testing::invariants::Violation;
use rookery_testing::{every_seed, seeds};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

const BROKERS: usize = 3;
const PARTITIONS: i32 = 3;
const RUN_MS: u64 = 2_000;
const RETRY_MS: u64 = 10;
const TIMEOUT_MS: i32 = 80;

/// `token` is unique to one attempt of a client.
enum Message {
    Produce { token: u64, id: &'static str, write: Write },
    Request { token: u64, broker: usize, request: TransactionRequest },
    Response { token: u64, result: Result<Accepted, Refusal> },
    Marker { job: u64, partition: i32, generation: Generation, marker: Marker },
}

impl Message {
    /// The destination, if this is an EndTxn of version 1.
    fn ends_at(&self) -> Option<usize> {
        let Self::Request { broker, request, .. } = self else { return None };
        matches!(request.operation, Operation::End { version: V1, .. }).then_some(*broker)
    }
}

fn broker_of(coordinator_epoch: i32) -> usize {
    coordinator_epoch as usize % BROKERS
}

struct Node {
    epoch: i32,
    shard: DrivenShard,
    /// Its log holds all committed batches, so an election may keep its tail.
    is_eligible: bool,
    /// Its last poll wrote a Complete.
    completed_markers: bool,
    generations: Generations,
    /// The running marker jobs, each with the time of its last attempt.
    jobs: BTreeMap<u64, (MarkerJob, u64)>,
}

struct Network {
    rng: StdRng,
    now: u64,
    elected_at: u64,
    next_id: u64,
    in_flight: BTreeMap<(u64, u64), Message>,
}

impl Network {
    fn unique_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn send(&mut self, message: Message) {
        let longest = match self.rng.random_range(0..100) {
            _ if self.now >= RUN_MS => 0,
            0 => return, // The message is lost.
            1..10 => 5 * RETRY_MS,
            // A new coordinator has no connections yet.
            _ if self.now < self.elected_at + 3 && matches!(message, Message::Marker { .. }) => 20 * RETRY_MS,
            10..25 if matches!(message, Message::Produce { .. }) => 2 * RETRY_MS,
            10..25 if message.ends_at().is_some() => 25 * RETRY_MS,
            _ => 1,
        };
        let key = (self.now + self.rng.random_range(0..=longest), self.unique_id());
        self.in_flight.insert(key, message);
    }

    /// Delivers delayed messages now, when they can do the most harm.
    fn release(&mut self, follows: impl Fn(&Message) -> bool) {
        for ((_, id), message) in self.in_flight.extract_if(.., |_, message| follows(message)).collect::<Vec<_>>() {
            self.in_flight.insert((self.now, id), message);
        }
    }
}

struct World {
    net: Network,
    budget: StateBudget,
    /// The coordinator, then its deposed predecessors.
    nodes: VecDeque<Node>,
    committed: BTreeMap<Bytes, CoordinatorRecord>,
    /// The records in `committed`, and those that they have replaced, in order.
    log: Batch,
    /// The keys whose last committed record precedes a hole.
    before_hole: BTreeSet<Bytes>,
    /// The transactions whose commit was requested before the last loss; `None` without a loss.
    exposed: Option<BTreeSet<usize>>,
    /// The producer ids and epochs of all committed records, with their partitions.
    durable: BTreeMap<(i64, i16), BTreeSet<i32>>,
    partitions: [(Partition, MarkerFence); PARTITIONS as usize],
    /// Writes that wait for the coordinator, with their guards.
    verifying: BTreeMap<u64, (Write, u32)>,
    clients: Vec<Client>,
    histories: Vec<History>,
}

/// Returns the number of acknowledged commits.
pub(crate) fn simulate(seed: u64) -> Result<usize, Violation> {
    run(seed, false)
}

pub(crate) fn simulate_losses(seed: u64) -> Result<usize, Violation> {
    run(seed, true)
}

fn run(seed: u64, loses_records: bool) -> Result<usize, Violation> {
    let mut world = World::new(seed);
    for now in 0..RUN_MS {
        if loses_records && world.net.rng.random_bool(0.005) {
            world.elect_uncleanly();
        }
        // Failovers favour an uncommitted Complete, and come in bursts in which nothing commits.
        let chance = if world.nodes[0].completed_markers { 0.1 } else { 0.005 };
        if world.net.rng.random_bool(if now == world.net.elected_at + 1 { 0.6 } else { chance }) {
            world.fail_over();
            world.net.elected_at = now;
        }
        (0..world.clients.len()).for_each(|client| world.run_client(client));
        world.step(now)?;
    }
    world.nodes.truncate(1);
    (RUN_MS..RUN_MS + 300).try_for_each(|now| world.step(now))?;
    world.step(RUN_MS + 2 * EXPIRATION_MS)?;
    world.check()?;
    Ok(world.histories.iter().filter(|history| history.commit_acknowledged).count())
}

fn ensure(holds: bool, invariant: &'static str, subject: impl std::fmt::Debug) -> Result<(), Violation> {
    holds.then_some(()).ok_or_else(|| Violation::new(invariant, format!("{subject:?}")))
}

impl World {
    fn new(seed: u64) -> Self {
        let clients = [("a", V1), ("b", V1), ("c", V2), ("shared", V1), ("shared", V2)];
        let mut world = Self {
            net: Network {
                rng: StdRng::seed_from_u64(seed),
                now: 0,
                elected_at: 0,
                next_id: 0,
                in_flight: BTreeMap::new(),
            },
            budget: StateBudget::unlimited(StateKind::Transactions),
            nodes: VecDeque::new(),
            committed: BTreeMap::new(),
            log: Batch::new(),
            before_hole: BTreeSet::new(),
            exposed: None,
            durable: BTreeMap::new(),
            partitions: Default::default(),
            verifying: BTreeMap::new(),
            clients: clients.map(|(id, version)| Client::new(id, version)).into(),
            histories: Vec::new(),
        };
        for id in ["b", "c", "shared"] {
            let epoch = EPOCH_MAX - world.net.rng.random_range(0..8);
            let producer = Producer { id: world.net.unique_id() as i64, epoch };
            world.commit(record(id, TransactionMetadata::empty(producer, TIMEOUT_MS)));
        }
        world.elect(0, VecDeque::new());
        world
    }

    fn fail_over(&mut self) {
        let eligible: Vec<_> = self.nodes.iter().filter(|node| node.is_eligible).collect();
        let mut tail = eligible[self.net.rng.random_range(0..eligible.len())].shard.tail.clone();
        tail.truncate(self.net.rng.random_range(0..=tail.len()));
        self.elect(self.nodes[0].epoch + 1, tail);
    }

    /// Elects a log that lacks its last records. All coordinators have stopped, and their messages
    /// are gone.
    fn elect_uncleanly(&mut self) {
        self.log.truncate(self.log.len().saturating_sub(self.net.rng.random_range(1..20)));
        self.committed = self.log.iter().map(|record| (record.key.clone(), record.clone())).collect();
        self.before_hole = self.committed.keys().cloned().collect();
        self.exposed = Some((0..self.histories.len()).filter(|number| self.histories[*number].commit_sent).collect());
        let epoch = self.nodes[0].epoch + 1;
        self.nodes.clear();
        self.net.in_flight.clear();
        self.elect(epoch, VecDeque::new());
    }

    fn elect(&mut self, epoch: i32, tail: VecDeque<Batch>) {
        let mut records: Batch = self.committed.values().cloned().collect();
        records.shuffle(&mut self.net.rng);
        let broker = broker_of(epoch);
        self.net.release(|late| late.ends_at() == Some(broker));
        let (before, after): (Batch, Batch) = records.into_iter().partition(|it| self.before_hole.contains(&it.key));
        let (now, next_connection) = (at(self.net.now), self.net.next_id + 1);
        let shard = DrivenShard::load_with_hole(now, epoch, &self.budget, next_connection, [&before, &after], tail);
        let generations = Generations::default();
        self.nodes.push_front(Node {
            epoch,
            shard,
            is_eligible: true,
            completed_markers: false,
            generations,
            jobs: BTreeMap::new(),
        });
        self.nodes.truncate(BROKERS);
    }

    fn commit(&mut self, record: CoordinatorRecord) {
        if let Some(metadata) = decode(&record).unwrap().unwrap().value {
            let Producer { id, epoch } = metadata.next_producer();
            let partitions = metadata.partitions.iter().filter(|_| !metadata.state.is_prepared());
            self.durable.entry((id, epoch)).or_default().extend(partitions.map(|p| p.partition));
        }
        self.before_hole.remove(&record.key);
        self.log.push(record.clone());
        self.committed.insert(record.key.clone(), record);
        self.nodes.iter_mut().skip(1).for_each(|node| node.is_eligible = false);
    }

    /// Metadata is sometimes stale.
    fn find_coordinator(&mut self) -> i32 {
        let is_stale = self.net.rng.random_bool(0.05);
        self.nodes[if is_stale { self.nodes.len() - 1 } else { 0 }].epoch
    }

    /// Sometimes, a deposed coordinator to which the client's EndTxn looks like a retry.
    fn misled_coordinator(&mut self, index: usize) -> Option<i32> {
        let client = &self.clients[index];
        let commit = client.ending()?;
        let misled = self.nodes.iter().skip(1).find(|node| {
            let stale = node.shard.events.shard().get(client.id);
            stale.is_some_and(|stale| Some(stale.producer) == client.producer && stale.state.commits() == Some(commit))
        })?;
        self.net.rng.random_bool(0.5).then_some(misled.epoch)
    }

    fn request(&mut self, token: u64, epoch: i32, id: &str, operation: Operation) {
        // The first ids are those of a controller before 0.4.0.
        let spare_producer_id = Some(PRODUCER_ID_MIN - 20 + token as i64);
        let request = TransactionRequest { id: id.into(), operation, spare_producer_id };
        self.net.send(Message::Request { token, broker: broker_of(epoch), request });
    }

    fn run_client(&mut self, index: usize) {
        if self.clients[index].wake_at > self.net.now {
            return;
        }
        let coordinator_epoch = self.misled_coordinator(index).unwrap_or_else(|| self.find_coordinator());
        let token = self.net.unique_id();
        let client = &mut self.clients[index];
        let timed_out = client.awaited.replace(token).is_some();
        let broker = broker_of(coordinator_epoch);
        client.connection.take_if(|(connected, _)| timed_out || *connected != broker);
        let connection = client.connection.get_or_insert((broker, token)).1;
        client.wake_at = self.net.now + RETRY_MS;
        let Client { id, version, .. } = *client;
        let producer = client.producer.unwrap_or(Producer::NONE);
        let operation = match client.next_action(&mut self.net.rng, &mut self.histories) {
            Action::Init => Operation::Init {
                timeout_ms: TIMEOUT_MS,
                expected: client.producer,
                principal: Principal::anonymous(),
                must_abort: false,
            },
            Action::End { commit } => Operation::End { producer, commit, version, connection, retries: true },
            Action::Add(partition) => {
                let partitions = vec![testing::partition(partition)];
                Operation::Add { producer, partitions, version, coordinator_epoch, connection: Some(connection) }
            }
            Action::Produce(partition) => {
                let write = Write { transaction: client.transaction, partition, producer, version };
                if self.net.rng.random_bool(0.05) {
                    // The abort races with the write.
                    client.abort();
                    client.wake_at = self.net.now;
                }
                return self.net.send(Message::Produce { token, id, write });
            }
        };
        self.request(token, coordinator_epoch, id, operation);
    }

    fn step(&mut self, now: u64) -> Result<(), Violation> {
        self.net.now = now;
        if now != self.net.elected_at && self.net.rng.random_bool(0.5) {
            for _ in 0..self.net.rng.random_range(1..5) {
                self.nodes[0].shard.commit(at(now)).into_iter().flatten().for_each(|record| self.commit(record));
            }
        }
        self.nodes.iter_mut().for_each(|node| node.poll(&mut self.net));
        while let Some(message) = self.net.in_flight.first_entry().filter(|first| first.key().0 <= now) {
            let message = message.remove();
            self.deliver(message)?;
        }
        Ok(())
    }

    fn deliver(&mut self, message: Message) -> Result<(), Violation> {
        match message {
            Message::Request { token, broker, request } => {
                if let Some(node) = self.nodes.iter_mut().find(|node| broker_of(node.epoch) == broker) {
                    node.shard.events.handle(at(self.net.now), token, request);
                }
            }
            Message::Response { token, result } => self.respond(token, result.map_err(ErrorCode::from))?,
            Message::Produce { token, id, write } => {
                self.verifying.insert(token, (write, self.partitions[write.partition as usize].0.guard(&write)));
                let Write { producer, version, .. } = write;
                let partitions = vec![testing::partition(write.partition)];
                let coordinator_epoch = self.find_coordinator();
                let operation = match version {
                    V1 => Operation::Verify { producer, partitions },
                    V2 => Operation::Add { producer, partitions, version, coordinator_epoch, connection: None },
                };
                self.request(token, coordinator_epoch, id, operation);
            }
            Message::Marker { job, partition, generation, marker } => {
                self.net.release(|late| {
                    matches!(late, Message::Produce { write, .. }
                        if write.partition == partition && write.producer == marker.producer)
                });
                let (log, fence) = &mut self.partitions[partition as usize];
                let write =
                    fence.run(NodeId(marker.coordinator_epoch), generation, async { log.append_marker(marker) });
                if write.now_or_never().flatten() == Some(true)
                    && let Some((job, _)) = self.nodes.iter_mut().find_map(|node| node.jobs.get_mut(&job))
                {
                    Arc::make_mut(&mut job.partitions).remove(&testing::partition(partition));
                }
            }
        }
        Ok(())
    }

    fn respond(&mut self, token: u64, mut result: Result<Accepted, ErrorCode>) -> Result<(), Violation> {
        if let Ok(accepted) = result.clone() {
            let durable = self.durable.get(&(accepted.producer.id, accepted.producer.epoch));
            ensure(durable.is_some() && accepted.producer.epoch <= EPOCH_MAX, "durable_producer", &accepted)?;
            if !accepted.missing.is_empty() {
                result = Err(ErrorCode::TransactionAbortable);
            } else if let Some((write, guard)) = self.verifying.remove(&token) {
                ensure(durable.is_some_and(|added| added.contains(&write.partition)), "durable_membership", write)?;
                if !self.partitions[write.partition as usize].0.append(&write, guard, accepted.coordinator_epoch) {
                    result = Err(ErrorCode::InvalidTxnState);
                }
                self.net.release(|late| {
                    matches!(late, Message::Marker { partition, marker, .. }
                        if *partition == write.partition && marker.producer == write.producer)
                });
            }
        }
        let Some(client) = self.clients.iter_mut().find(|client| client.awaited == Some(token)) else { return Ok(()) };
        match result {
            Ok(accepted) => client.succeeded(accepted.producer, &mut self.histories),
            Err(error) if error.is_retriable() => return Ok(()),
            Err(_) => client.failed(),
        }
        client.awaited = None;
        let is_exhausted = client.producer.is_some_and(|producer| producer.epoch == EPOCH_MAX);
        let stalls = self.net.rng.random_bool(if is_exhausted { 0.3 } else { 0.02 });
        client.wake_at = self.net.now + if stalls { TIMEOUT_MS as u64 } else { 0 };
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        for (number, history) in self.histories.iter().enumerate() {
            let result = |partition: &i32| self.partitions[*partition as usize].0.records.get(&number).copied();
            let results: Vec<_> = history.partitions.iter().map(result).collect();
            let committed = results.iter().filter(|result| **result == Some(Some(true))).count();
            let subject = (number, history, &results);
            ensure(self.exposed.is_some() || !results.contains(&Some(None)), "stuck_transaction", subject)?;
            ensure(committed == 0 || history.commit_sent, "aborted_read", subject)?;
            if self.exposed.as_ref().is_some_and(|exposed| exposed.contains(&number)) {
                continue;
            }
            ensure(committed == 0 || committed == results.len(), "torn_transaction", subject)?;
            ensure(committed > 0 || !history.commit_acknowledged, "lost_transaction", subject)?;
        }
        ensure(self.budget.usage().bytes == 0, "stuck_transaction", self.budget.usage())
    }
}

impl Node {
    fn poll(&mut self, net: &mut Network) {
        self.completed_markers = self.jobs.extract_if(.., |_, (job, _)| job.partitions.is_empty()).count() > 0;
        self.shard.poll(at(net.now));
        for response in self.shard.events.take_responses() {
            let result = response.result.unwrap_or_else(|error| Err(Refusal::Error(error.into())));
            net.send(Message::Response { token: response.request, result });
        }
        let is_due = |_: &u64, (_, sent): &mut (MarkerJob, u64)| *sent + RETRY_MS <= net.now;
        let mut due: Vec<_> = self.jobs.extract_if(.., is_due).map(|(_, (job, _))| job).collect();
        for pending in due.iter().flat_map(|job| job.partitions.iter()) {
            drop(self.generations.begin(BrokerEpoch(0), NodeId(pending.partition)));
        }
        due.extend(self.shard.jobs.try_iter());
        for job in due {
            // A new id for each attempt: the sender never sees the result of an abandoned call.
            let id = net.unique_id();
            for partition in job.partitions.iter().map(|p| p.partition) {
                let call = self.generations.begin(BrokerEpoch(0), NodeId(partition));
                net.send(Message::Marker { job: id, partition, generation: call.generation, marker: job.marker });
                call.finish();
            }
            self.jobs.insert(id, (job, net.now));
        }
    }
}

#[test]
fn transactions_stay_atomic_through_failovers_and_delays() {
    let commits = every_seed(seeds(20, 2), simulate);
    assert!(commits.iter().sum::<usize>() >= 10 * commits.len(), "too few commits: {commits:?}");
}

#[test]
fn no_transaction_commits_without_a_request_after_records_are_lost() {
    let commits = every_seed(seeds(20, 2), simulate_losses);
    assert!(commits.iter().sum::<usize>() >= 10 * commits.len(), "too few commits: {commits:?}");
}
