//! The simulated cluster: three replicas, their producers and the network. Each [`World::step`]
//! runs one random event, and [`World::check`] checks the invariants.

pub(crate) mod compacted;
mod copies;
pub(crate) mod rollback;

use super::controller::{Controller, MIN_INSYNC, directory};
use crate::AppendOutcome;
use crate::error::ReplicaError;
use crate::follower::fetcher::{FetchEvent, Fetcher, FetcherConfig};
use crate::leader::replica_service::{Collected, ReplicaService, Replicas, SessionSlot};
use crate::leader::state::IsrProposal;
use crate::message::{CompactionStates, ReplicaFetchRequest, ReplicaFetchResponse, ReplicaProgress};
use crate::partition::leader_ops::{AckWait, AppendRequest, RequiredAcks};
use crate::partition::purgatory::DelayedProduce;
use crate::partition::{Applied, Clock, Partition, PartitionEvents, ReplicaConfig, ReplicaContext, Role};
use crate::testing::batches::{batch, read};
use crate::testing::no_gap;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rookery_raft::ids::{BrokerEpoch, ClusterId, DirectoryId, LeaderEpoch, NodeId, TopicId, TopicIdPartition};
use rookery_raft::record::DirectoryState;
use rookery_storage::memory_store::Fault;
use rookery_storage::tail_cache::EvictTail;
use rookery_storage::{
    AppendOrigin, CompactionState, LogClass, LogConfig, LogDirectory, LogStore, MemoryStore, StorageError, TailCopy,
    TimestampType,
};
use rookery_testing::invariants::{
    PartitionInvariants, Record, Violation, candidate, current_epoch, fenced_isr, logs_match, no_duplicate, stuck,
    unfenced,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use uuid::Uuid;

pub(super) const PARTITION: TopicIdPartition = TopicIdPartition { topic_id: TopicId(Uuid::from_u128(7)), partition: 0 };
const PRODUCERS: usize = 3;
/// The most batches that a producer has in flight.
const IN_FLIGHT: usize = 4;

struct SimClock(AtomicU64);

impl Clock for SimClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed) as i64
    }
}

enum Event {
    LogEnd,
    HighWatermark,
    Synced(LeaderEpoch, i64),
    Proposal(IsrProposal),
    StoreFailed,
}

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl PartitionEvents for Events {
    fn log_end_moved(&self, _: TopicIdPartition) {
        self.0.lock().push(Event::LogEnd);
    }
    fn high_watermark_moved(&self, _: TopicIdPartition) {
        self.0.lock().push(Event::HighWatermark);
    }
    fn follower_synced(&self, _: TopicIdPartition, epoch: LeaderEpoch, synced: &dyn Fn() -> Option<i64>) {
        if let Some(synced) = synced() {
            self.0.lock().push(Event::Synced(epoch, synced));
        }
    }
    fn isr_proposed(&self, _: TopicIdPartition, proposal: IsrProposal) {
        self.0.lock().push(Event::Proposal(proposal));
    }
    fn store_failed(&self, _: TopicIdPartition, _: &StorageError) {
        self.0.lock().push(Event::StoreFailed);
    }
}

struct OneReplica(Arc<Partition>);

impl Replicas for OneReplica {
    fn replica(&self, id: TopicIdPartition) -> Option<Arc<Partition>> {
        (id == PARTITION).then(|| Arc::clone(&self.0))
    }
}

/// A follower's fetch that waits at the leader for records.
struct ParkedFetch {
    from: NodeId,
    request: u64,
    slot: Arc<SessionSlot>,
}

/// A change of a store that its broker must report to the controller.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnreportedChange {
    Offline,
    Reopened,
}

struct Node {
    id: NodeId,
    up: bool,
    /// The store under a running broker has failed and waits to be reopened.
    failed: bool,
    unreported: Option<UnreportedChange>,
    /// Incremented when the broker's disk is replaced.
    disk_number: u32,
    /// The number of its latest AlterPartition request.
    submission: u64,
    broker_epoch: BrokerEpoch,
    store: Arc<MemoryStore>,
    partition: Arc<Partition>,
    context: Arc<ReplicaContext>,
    service: ReplicaService,
    events: Arc<Events>,
    fetchers: BTreeMap<NodeId, Fetcher>,
    /// The id of its outstanding fetch, by leader.
    in_flight: BTreeMap<NodeId, u64>,
    copies: BTreeMap<NodeId, copies::CopyInFlight>,
    /// Responses that a fetch task has received but not applied. It does nothing else meanwhile.
    received: BTreeMap<NodeId, Vec<(FetchEvent, CompactionState)>>,
    /// Calls that dropped streams have left on blocking threads. They can run at any later time.
    orphaned_calls: Vec<(FetchEvent, CompactionState)>,
    parked: Vec<ParkedFetch>,
    /// How many entries of the metadata log it has applied.
    applied: usize,
    /// A cache of the synced end and the records on its disk.
    disk: Option<(i64, Vec<Record>)>,
    /// The records of its lost disk. They count as copies, because they existed when reported.
    lost_records: Vec<Record>,
}

enum Packet {
    Fetch {
        from: NodeId,
        to: NodeId,
        request: u64,
        bytes: Bytes,
    },
    Response {
        from: NodeId,
        to: NodeId,
        request: u64,
        bytes: Bytes,
    },
    Progress {
        from: NodeId,
        to: NodeId,
        bytes: Bytes,
    },
    Alter {
        from: NodeId,
        epoch: BrokerEpoch,
        submission: u64,
        proposal: IsrProposal,
    },
    Refused {
        to: NodeId,
        epoch: BrokerEpoch,
        submission: u64,
        proposal: IsrProposal,
    },
    /// A delayed store report from an earlier incarnation.
    Directory {
        from: NodeId,
        epoch: BrokerEpoch,
        directory: DirectoryId,
        online: bool,
    },
}

/// An idempotent client with several batches in flight on one connection. Once no response is
/// outstanding, it resends failed batches in order, before any new one.
struct Producer {
    id: i64,
    next_sequence: i32,
    /// The unacknowledged batches, in order.
    window: Vec<InFlight>,
    /// The index of the connected broker.
    to: usize,
    /// The number of batches that were sent and will arrive, even if earlier ones fail.
    on_the_wire: usize,
    /// The newest leader epoch that accepted a batch. A client never returns to an earlier one
    /// (KIP-320).
    leader_epoch: LeaderEpoch,
    /// The last value that was acknowledged.
    acked: Option<u64>,
}

struct InFlight {
    sequence: i32,
    value: u64,
    state: Flight,
}

enum Flight {
    Unsent,
    Waiting(i64, DelayedProduce),
    Failed,
}

impl Producer {
    fn new(id: i64) -> Self {
        Self {
            id,
            next_sequence: 0,
            window: Vec::new(),
            to: 0,
            on_the_wire: 0,
            leader_epoch: LeaderEpoch::NONE,
            acked: None,
        }
    }

    fn is_waiting(&self) -> bool {
        self.window.iter().any(|batch| matches!(batch.state, Flight::Waiting(..)))
    }

    /// Closes the connection, which leaves the outcome of all batches unknown.
    fn disconnect(&mut self) {
        self.on_the_wire = 0;
        self.window.iter_mut().for_each(|batch| batch.state = Flight::Failed);
    }
}

/// Counts events, to check that the runs had both faults and progress.
#[derive(Debug, Default, Clone)]
pub struct Seen {
    acks: u64,
    refused: u64,
    duplicates: u64,
    crashes: u64,
    store_failures: u64,
    elections: u64,
    isr_changes: u64,
    truncations: u64,
    lost_packets: u64,
    lost_disks: u64,
    copies: u64,
    log_elections: u64,
}

impl Seen {
    pub fn add(&mut self, other: &Seen) {
        self.acks += other.acks;
        self.refused += other.refused;
        self.duplicates += other.duplicates;
        self.crashes += other.crashes;
        self.store_failures += other.store_failures;
        self.elections += other.elections;
        self.isr_changes += other.isr_changes;
        self.truncations += other.truncations;
        self.lost_packets += other.lost_packets;
        self.lost_disks += other.lost_disks;
        self.copies += other.copies;
        self.log_elections += other.log_elections;
    }

    pub fn saw_everything(&self) -> bool {
        let counts = [
            self.acks,
            self.refused,
            self.duplicates,
            self.crashes,
            self.store_failures,
            self.elections,
            self.isr_changes,
            self.truncations,
            self.lost_packets,
            self.lost_disks,
            self.copies,
            self.log_elections,
        ];
        counts.iter().all(|count| *count > 0)
    }
}

pub struct World {
    rng: StdRng,
    /// A second generator for events that should be harmless. It leaves a seed's schedule intact.
    side_rng: StdRng,
    clock: Arc<SimClock>,
    nodes: Vec<Node>,
    controller: Controller,
    network: Vec<Packet>,
    /// Packets that are delayed until `deliver_late` puts them back on the network.
    late: Vec<Packet>,
    producers: Vec<Producer>,
    next_value: u64,
    next_request: u64,
    invariants: PartitionInvariants,
    violation: Option<Violation>,
    seen: Seen,
    /// The lengths of the metadata log and of the committed records at the last check of the ISR.
    checked: (usize, usize),
    steps: u64,
    /// The faults have stopped, and the replicas must converge.
    healing: bool,
    /// The workload and the checks of records are those of [`compacted`] or [`rollback`].
    has_own_workload: bool,
    has_rolled_back: bool,
    /// The percentage of fetches that find the leader's cache empty.
    evictions: u32,
}

fn open(
    id: NodeId,
    store: &Arc<MemoryStore>,
    broker_epoch: BrokerEpoch,
    clock: &Arc<SimClock>,
) -> (Arc<Partition>, Arc<ReplicaContext>, Arc<Events>, ReplicaService) {
    let directory = LogDirectory::open(Arc::clone(store) as Arc<dyn LogStore>, LogConfig::default(), 0).expect("opens");
    let log = directory.get_or_create(PARTITION, LogClass::of(false, -1, -1)).expect("a log");
    let events = Arc::new(Events::default());
    let config = ReplicaConfig {
        lag_max: Duration::from_millis(400),
        lease: Duration::from_secs(3600),
        ..ReplicaConfig::default()
    };
    let clock = Arc::clone(clock) as Arc<dyn Clock>;
    let context = Arc::new(ReplicaContext::new((id, broker_epoch), config, clock, Arc::clone(&events) as Arc<_>));
    let partition = Partition::new(log, Arc::clone(&context));
    let replicas = Arc::new(OneReplica(Arc::clone(&partition)));
    let limits = (Duration::from_millis(500), 1 << 20);
    let service = ReplicaService::new(ClusterId::NONE, Arc::clone(&context), replicas, broker_epoch.0 as u64, limits);
    (partition, context, events, service)
}

/// One replica without a cluster around it.
pub(super) struct SingleReplica {
    pub store: Arc<MemoryStore>,
    pub partition: Arc<Partition>,
    pub service: ReplicaService,
    context: Arc<ReplicaContext>,
    clock: Arc<SimClock>,
}

impl SingleReplica {
    pub fn new(id: NodeId) -> Self {
        let clock = Arc::new(SimClock(AtomicU64::new(1000)));
        let store_clock = Arc::clone(&clock);
        let store = MemoryStore::new(DirectoryId::NONE, ClusterId::NONE, Arc::new(move || store_clock.now()));
        let (partition, context, _, service) = open(id, &store, BrokerEpoch(i64::from(id.0)), &clock);
        store.commit();
        Self { store, partition, service, context, clock }
    }

    /// The same broker after a crash.
    pub fn crashed(self, id: NodeId) -> Self {
        self.store.crash(0);
        self.store.reopen().expect("reopens");
        let (partition, context, _, service) = open(id, &self.store, BrokerEpoch(i64::from(id.0)), &self.clock);
        Self { partition, service, context, ..self }
    }

    /// Advances the clock, and returns the new time.
    pub fn pass(&self, millis: u64) -> Duration {
        self.clock.0.fetch_add(millis, Ordering::Relaxed);
        self.clock.now()
    }

    /// Confirms the heartbeat that was sent at `sent`.
    pub fn confirm(&self, sent: Duration) {
        self.context.heartbeat_acknowledged(sent);
    }

    /// Offers a client's batch with acks=all.
    pub fn try_append(&self, records: Bytes) -> Result<AppendOutcome, ReplicaError> {
        self.partition.append_as_leader(records, by_client())
    }

    /// Appends a client's batch, acks=all; returns its last offset.
    pub fn append(&self, records: Bytes) -> i64 {
        self.confirm(self.clock.now());
        self.try_append(records).expect("it leads").info.last_offset
    }
}

/// Does the work of `replica_manager/diverged.rs`.
fn save_tail(partition: &Partition) {
    let Some(tail) = partition.tail_to_save() else { return };
    let mut copy = TailCopy::new(partition.log(), tail.clone()).expect("a store in memory saves tails");
    while let Ok(is_complete) = copy.step(200) {
        if is_complete {
            return partition.tail_saved(&tail);
        }
    }
}

fn by_client() -> AppendRequest {
    AppendRequest {
        acks: RequiredAcks::All,
        timestamp_type: TimestampType::CreateTime,
        origin: AppendOrigin::Client,
        leader_epoch: LeaderEpoch::NONE,
    }
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self::with(seed, Controller::new)
    }

    pub fn with(seed: u64, controller: fn(&[NodeId]) -> Controller) -> Self {
        let clock = Arc::new(SimClock(AtomicU64::new(1000)));
        let ids = [1, 2, 3].map(NodeId);
        let nodes = ids.map(|id| {
            let store_clock = Arc::clone(&clock);
            let store = MemoryStore::new(DirectoryId::NONE, ClusterId::NONE, Arc::new(move || store_clock.now()));
            let broker_epoch = BrokerEpoch(i64::from(id.0));
            let (partition, context, events, service) = open(id, &store, broker_epoch, &clock);
            store.commit();
            Node {
                id,
                up: true,
                failed: false,
                unreported: None,
                disk_number: 0,
                submission: 0,
                broker_epoch,
                store,
                partition,
                context,
                service,
                events,
                fetchers: BTreeMap::new(),
                in_flight: BTreeMap::new(),
                copies: BTreeMap::new(),
                received: BTreeMap::new(),
                orphaned_calls: Vec::new(),
                parked: Vec::new(),
                applied: 0,
                disk: None,
                lost_records: Vec::new(),
            }
        });
        let producers = (0..PRODUCERS).map(|index| Producer::new(index as i64));
        let mut world = Self {
            rng: StdRng::seed_from_u64(seed),
            side_rng: StdRng::seed_from_u64(!seed),
            clock,
            nodes: nodes.into(),
            controller: controller(&ids),
            network: Vec::new(),
            late: Vec::new(),
            producers: producers.collect(),
            next_value: 0,
            next_request: 0,
            invariants: PartitionInvariants::default(),
            violation: None,
            seen: Seen::default(),
            checked: (0, 0),
            steps: 0,
            healing: false,
            has_own_workload: false,
            has_rolled_back: false,
            evictions: [100, 30, 100, 10, 0][(seed % 5) as usize],
        };
        for index in 0..3 {
            world.apply(index, 1);
        }
        world
    }

    pub fn seen(&self) -> Seen {
        self.seen.clone()
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn index(id: NodeId) -> usize {
        id.0 as usize - 1
    }

    /// Runs one random event.
    pub fn step(&mut self) {
        self.steps += 1;
        let ms = self.rng.random_range(0..5);
        self.clock.0.fetch_add(ms, Ordering::Relaxed);
        self.controller.at(self.clock.now());
        let index = self.rng.random_range(0..3);
        match self.rng.random_range(0..1000) {
            0..150 if self.has_own_workload => {}
            0..150 => self.produce(),
            150..160 => self.give_up_waiting(),
            160..310 => self.commit(index),
            310..590 => self.deliver(),
            590..602 => self.lose_packet(),
            602..610 => self.deliver_late(),
            610..760 => self.tick(index),
            760..770 => self.apply_received(index),
            770..830 => self.respond_to_parked(index, false),
            830..845 => self.respond_to_parked(index, true),
            845..900 => self.apply_some(index),
            900..955 => self.heartbeat(index),
            955..962 => self.check_lag(index),
            962..967 => self.fence(index),
            967..970 => self.crash(index),
            970..990 => self.restart(index),
            990..997 => self.fail_store(index),
            _ => self.time_out_fetch(index),
        }
        self.run_orphaned_call();
        self.settle();
    }

    /// One broker does all its replication work without faults.
    fn exchange(&mut self, index: usize) {
        self.heartbeat(index);
        self.check_lag(index);
        self.apply_received(index);
        self.nodes[index].store.commit();
        self.settle();
        self.tick(index);
        self.respond_to_parked(index, true);
        while !self.network.is_empty() {
            self.deliver();
            self.settle();
        }
    }

    fn produce(&mut self) {
        let index = self.rng.random_range(0..PRODUCERS);
        if self.producers[index].on_the_wire == 0 {
            if self.producers[index].is_waiting() {
                return;
            }
            self.fill_the_wire(index);
        }
        self.arrive(index);
    }

    /// Pipelines a producer's failed batches, and new ones if its window allows.
    fn fill_the_wire(&mut self, index: usize) {
        let (to, count) = (self.rng.random_range(0..3), self.rng.random_range(1..=IN_FLIGHT));
        let producer = &mut self.producers[index];
        // Like real clients, stay within the five batches that the broker remembers.
        let newest_allowed_sequence =
            producer.window.first().map_or(producer.next_sequence, |oldest| oldest.sequence) + 4;
        while producer.window.len() < count && producer.next_sequence <= newest_allowed_sequence {
            let (sequence, value) = (producer.next_sequence, self.next_value);
            producer.window.push(InFlight { sequence, value, state: Flight::Unsent });
            producer.next_sequence += 1;
            self.next_value += 1;
        }
        producer.window.iter_mut().for_each(|batch| batch.state = Flight::Unsent);
        (producer.to, producer.on_the_wire) = (to, count.min(producer.window.len()));
    }

    /// The first batch on the wire reaches the broker.
    fn arrive(&mut self, index: usize) {
        let producer = &mut self.producers[index];
        let node = &self.nodes[producer.to];
        let (_, leader_epoch) = node.partition.role();
        if !node.up || leader_epoch < producer.leader_epoch {
            return producer.disconnect();
        }
        producer.on_the_wire -= 1;
        let next = producer.window.iter_mut().find(|batch| matches!(batch.state, Flight::Unsent));
        let arrived = next.expect("what is on the wire has not been sent before");
        node.context.heartbeat_acknowledged(node.context.clock.now());
        let records = batch(producer.id, arrived.sequence, arrived.value);
        match node.partition.append_as_leader(records, by_client()) {
            Ok(outcome) => {
                self.seen.duplicates += u64::from(outcome.info.duplicate);
                let AckWait::Committed(wait) = outcome.wait else {
                    unreachable!("acks=all waits for the high watermark")
                };
                arrived.state = Flight::Waiting(outcome.info.last_offset, wait);
                producer.leader_epoch = leader_epoch;
            }
            Err(error) => {
                arrived.state = Flight::Failed;
                self.seen.refused += 1;
                if let Err(violation) = no_gap(producer.id, arrived.sequence, &error) {
                    self.violation.get_or_insert(violation);
                }
            }
        }
    }

    /// Delivers a batch of the caller's own producer. Returns what its acknowledgement waits for.
    pub fn send(&mut self, to: usize, records: Bytes) -> Result<AckWait, ReplicaError> {
        let node = Some(&self.nodes[to]).filter(|node| node.up).ok_or(ReplicaError::NotLeaderOrFollower)?;
        node.context.heartbeat_acknowledged(node.context.clock.now());
        let appended = node.partition.append_as_leader(records, by_client());
        self.settle();
        appended.map(|outcome| outcome.wait)
    }

    fn give_up_waiting(&mut self) {
        let index = self.rng.random_range(0..PRODUCERS);
        self.producers[index].disconnect();
    }

    fn commit(&mut self, index: usize) {
        let writes = self.rng.random_range(1..6);
        if self.nodes[index].up {
            self.nodes[index].store.commit_some(writes);
        }
    }

    fn lose_packet(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let index = self.rng.random_range(0..self.network.len());
        self.seen.lost_packets += 1;
        let packet = self.network.swap_remove(index);
        // The packet may instead be delayed until long after its sender's timeout.
        let late = match &packet {
            Packet::Fetch { from, to, request, bytes } => {
                Some(Packet::Fetch { from: *from, to: *to, request: *request, bytes: bytes.clone() })
            }
            Packet::Alter { from, epoch, submission, proposal } => {
                let (from, epoch, submission, proposal) = (*from, *epoch, *submission, proposal.clone());
                Some(Packet::Alter { from, epoch, submission, proposal })
            }
            _ => None,
        };
        if self.chance(60) {
            self.late.extend(late);
        }
        match packet {
            Packet::Fetch { from, to, request, .. } => self.fetch_failed(from, to, request),
            Packet::Response { from, to, request, .. } => self.fetch_failed(to, from, request),
            Packet::Progress { from, to, bytes } => self.progress_lost(from, to, bytes),
            // The leader retries until it sees a newer partition epoch.
            Packet::Alter { .. } | Packet::Refused { .. } | Packet::Directory { .. } => {}
        }
    }

    fn deliver_late(&mut self) {
        if !self.late.is_empty() {
            let index = self.rng.random_range(0..self.late.len());
            let packet = self.late.swap_remove(index);
            self.network.push(packet);
        }
    }

    fn fetch_failed(&mut self, from: NodeId, source: NodeId, request: u64) {
        let now = self.clock.now();
        let node = &mut self.nodes[Self::index(from)];
        if node.up && node.in_flight.get(&source) == Some(&request) {
            node.in_flight.remove(&source);
            node.fetchers.get_mut(&source).expect("it sent a request").on_failure(now);
        }
    }

    fn progress_lost(&mut self, from: NodeId, source: NodeId, bytes: Bytes) {
        let progress = ReplicaProgress::decode(bytes).expect("our own bytes");
        let node = &mut self.nodes[Self::index(from)];
        if let Some(fetcher) = node.fetchers.get_mut(&source).filter(|_| progress.broker_epoch == node.broker_epoch) {
            fetcher.progress_lost(&progress);
        }
    }

    /// A fetch takes too long for its sender; the packet may still arrive.
    fn time_out_fetch(&mut self, index: usize) {
        let from = self.nodes[index].id;
        if let Some((source, request)) = self.nodes[index].in_flight.iter().next().map(|(s, r)| (*s, *r)) {
            self.fetch_failed(from, source, request);
        }
    }

    /// Lets a broker send its fetches, its progress reports and any pending ISR proposal.
    fn tick(&mut self, index: usize) {
        self.advance_copies(index);
        let now = self.clock.now();
        let node = &mut self.nodes[index];
        if !node.up {
            return;
        }
        save_tail(&node.partition);
        for (source, fetcher) in node.fetchers.iter_mut().filter(|(source, _)| !node.received.contains_key(source)) {
            if let Some(request) = fetcher.next_request(now) {
                self.next_request += 1;
                node.in_flight.insert(*source, self.next_request);
                let states = CompactionStates::from_iter([(PARTITION, node.partition.compaction_state())]);
                let bytes = states.encode(vec![request.encode()]).concat().into();
                self.network.push(Packet::Fetch { from: node.id, to: *source, request: self.next_request, bytes });
            }
            if let Some(progress) = fetcher.next_progress(now) {
                self.network.push(Packet::Progress { from: node.id, to: *source, bytes: progress.encode() });
            }
        }
        if let Some(proposal) = node.partition.pending_proposal() {
            self.submit(index, proposal);
        }
    }

    fn submit(&mut self, index: usize, proposal: IsrProposal) {
        let (from, epoch) = (self.nodes[index].id, self.nodes[index].broker_epoch);
        // The channel guarantees that no request arrives after a later one. That does not cover the
        // requests of an earlier incarnation.
        let earlier =
            |packet: &Packet| matches!(packet, Packet::Alter { from: f, epoch: e, .. } if (*f, *e) == (from, epoch));
        self.network.retain(|packet| !earlier(packet));
        self.late.retain(|packet| !earlier(packet));
        self.next_request += 1;
        self.nodes[index].submission = self.next_request;
        self.network.push(Packet::Alter { from, epoch, submission: self.next_request, proposal });
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let index = self.rng.random_range(0..self.network.len());
        match self.network.swap_remove(index) {
            Packet::Fetch { from, to, request, bytes } => self.deliver_fetch(from, to, request, bytes),
            Packet::Response { from, to, request, bytes } => self.deliver_response(from, to, request, bytes),
            Packet::Progress { from, to, bytes } => {
                let progress = ReplicaProgress::decode(bytes.clone()).expect("our own bytes");
                let node = &self.nodes[Self::index(to)];
                if !node.up || node.service.progress(&progress).is_err() {
                    self.progress_lost(from, to, bytes);
                } else {
                    self.respond_to_parked(Self::index(to), false);
                }
            }
            Packet::Alter { from, epoch, submission, proposal } => {
                match self.controller.alter_partition(from, epoch, &proposal) {
                    Ok(()) => {
                        self.seen.isr_changes += 1;
                        proposal.isr.iter().for_each(|(member, epoch)| self.check_current_epoch(*member, *epoch));
                    }
                    // `true` means a definite refusal. With `false`, the proposal stays pending.
                    Err(true) => self.network.push(Packet::Refused { to: from, epoch, submission, proposal }),
                    Err(false) => {}
                }
            }
            Packet::Directory { from, epoch, directory, online } => {
                let before = self.controller.log.len();
                self.controller.update_directory(from, epoch, directory, online);
                if self.controller.log.len() > before {
                    self.check_current_epoch(from, epoch);
                }
            }
            Packet::Refused { to, epoch, submission, proposal } => {
                let node = &self.nodes[Self::index(to)];
                // Only the response to the latest request counts.
                if node.up && node.broker_epoch == epoch && node.submission == submission {
                    node.partition.proposal_refused(proposal.leader_epoch, proposal.partition_epoch);
                }
            }
        }
    }

    /// Checks that the controller has acted only on a broker's current epoch.
    fn check_current_epoch(&mut self, id: NodeId, epoch: BrokerEpoch) {
        if let Err(violation) = current_epoch(id, epoch, self.controller.now().brokers[&id].epoch) {
            self.violation.get_or_insert(violation);
        }
    }

    /// Restarts a broker, perhaps with an empty disk, while the proposal to add it is in flight.
    pub fn overtake_proposal(&mut self) {
        let isr = &self.controller.now().state.isr;
        let joining = self.network.iter().find_map(|packet| match packet {
            Packet::Alter { proposal, .. } => proposal.isr.iter().map(|(id, _)| *id).find(|id| !isr.contains(id)),
            _ => None,
        });
        let Some(index) = joining.map(Self::index).filter(|_| self.chance(5)) else { return };
        self.crash(index);
        self.restart(index);
        self.apply(index, self.controller.log.len());
        self.heartbeat(index);
        self.settle();
    }

    pub fn change_slow_disk(&mut self) {
        if self.chance(2) {
            let broker = self.nodes[self.rng.random_range(0..3_usize)].id;
            self.controller.mark_slow_disk(broker, self.rng.random());
        }
    }

    fn deliver_fetch(&mut self, from: NodeId, to: NodeId, request: u64, bytes: Bytes) {
        let (requested, states) = CompactionStates::decode(bytes, ReplicaFetchRequest::decode).expect("our own bytes");
        let node = &mut self.nodes[Self::index(to)];
        if !node.up {
            return self.fetch_failed(from, to, request);
        }
        match node.service.begin(&requested, &states) {
            Err(error) => self.send_response(to, from, request, &ReplicaFetchResponse::refused(&error).encode()),
            Ok(slot) => {
                if self.side_rng.random_range(0..100) < self.evictions {
                    node.partition.log().evict_tail(i64::MAX);
                }
                let (replaced, kept) = std::mem::take(&mut node.parked).into_iter().partition(|p| p.from == from);
                node.parked = kept;
                node.parked.push(ParkedFetch { from, request, slot });
                let lost = ReplicaFetchResponse::refused(&ReplicaError::FetchSessionNotFound);
                let replaced: Vec<ParkedFetch> = replaced;
                for parked in replaced {
                    self.send_response(to, from, parked.request, &lost.encode());
                }
                self.respond_to_parked(Self::index(to), false);
            }
        }
    }

    fn respond_to_parked(&mut self, index: usize, force: bool) {
        let to = self.nodes[index].id;
        for parked in std::mem::take(&mut self.nodes[index].parked) {
            match self.nodes[index].service.collect(&parked.slot, 300, true, force) {
                Collected::Ready(partitions) => {
                    let (response, states) = parked.slot.response(partitions);
                    self.send_response(to, parked.from, parked.request, &states.encode(response.encode()));
                }
                _ => self.nodes[index].parked.push(parked),
            }
        }
    }

    fn send_response(&mut self, from: NodeId, to: NodeId, request: u64, segments: &[Bytes]) {
        let bytes = Bytes::from(segments.concat());
        self.network.push(Packet::Response { from, to, request, bytes });
    }

    fn deliver_response(&mut self, source: NodeId, to: NodeId, request: u64, bytes: Bytes) {
        let now = self.clock.now();
        let node = &mut self.nodes[Self::index(to)];
        if !node.up || node.in_flight.get(&source) != Some(&request) {
            return;
        }
        node.in_flight.remove(&source);
        // The log may be truncated and refilled to the same end, so drop the cache.
        if !node.failed {
            node.disk = None;
        }
        let (response, states) = CompactionStates::decode(bytes, ReplicaFetchResponse::decode).expect("our own bytes");
        let fetcher = node.fetchers.get_mut(&source).expect("it sent a request");
        let events = fetcher.on_response(response, now).into_iter();
        node.received.insert(source, events.map(|event| (event, states.get(PARTITION))).collect());
        if self.healing || self.chance(90) {
            self.apply_received(Self::index(to));
        }
    }

    /// Applies the responses that the fetch tasks have received.
    fn apply_received(&mut self, index: usize) {
        let now = self.clock.now();
        if !self.nodes[index].failed {
            self.nodes[index].disk = None;
        }
        for (source, (event, state)) in std::mem::take(&mut self.nodes[index].received)
            .into_iter()
            .flat_map(|(s, e)| e.into_iter().map(move |e| (s, e)))
        {
            self.orphan_call(index, &event, state);
            let node = &mut self.nodes[index];
            // A dropped stream applies nothing more.
            let Some(fetcher) = node.fetchers.get_mut(&source) else { continue };
            let (id, epoch, moved) = match event {
                FetchEvent::Records { id, leader_epoch, expected_end, batches, high_watermark, .. } => {
                    let appended =
                        node.partition.append_fetched(leader_epoch, expected_end, &batches, high_watermark, state);
                    (id, leader_epoch, appended)
                }
                FetchEvent::Diverged { id, leader_epoch, expected_end, diverging } => {
                    self.seen.truncations += 1;
                    // A truncation whose read fails midway must leave the log unchanged.
                    let reads = Some(self.side_rng.random_range(0..4));
                    node.store.set_reads_left(reads);
                    let mut first = node.partition.resolve_divergence(leader_epoch, expected_end, diverging, state);
                    // After a rollback, other events come before and after the copy.
                    if first == Err(ReplicaError::RemovalDeferred) && !self.has_rolled_back {
                        node.store.set_reads_left(None);
                        save_tail(&node.partition);
                        node.store.set_reads_left(reads);
                        first = node.partition.resolve_divergence(leader_epoch, expected_end, diverging, state);
                    }
                    node.store.set_reads_left(None);
                    if let Ok(position) = first {
                        fetcher.moved(id, leader_epoch, position);
                        continue;
                    }
                    (id, leader_epoch, node.partition.resolve_divergence(leader_epoch, expected_end, diverging, state))
                }
                FetchEvent::OutOfRange { id, leader_epoch, expected_end, log_start } => {
                    (id, leader_epoch, node.partition.restart(leader_epoch, expected_end, log_start))
                }
            };
            match moved {
                Ok(position) => fetcher.moved(id, epoch, position),
                Err(_) => fetcher.stuck(id, epoch, node.partition.follower_position(epoch).ok(), now).is_some(),
            };
        }
    }

    /// A stream may end while its truncation waits for a thread; the next gets the same response.
    fn orphan_call(&mut self, index: usize, event: &FetchEvent, state: CompactionState) {
        let truncates = matches!(event, FetchEvent::Diverged { .. } | FetchEvent::OutOfRange { .. });
        if truncates && self.side_rng.random_range(0..100) < 30 {
            self.nodes[index].orphaned_calls.push((event.clone(), state));
        }
    }

    fn run_orphaned_call(&mut self) {
        let index = self.side_rng.random_range(0..3);
        if self.nodes[index].orphaned_calls.is_empty() || self.side_rng.random_range(0..100) >= 10 {
            return;
        }
        let node = &mut self.nodes[index];
        let next = self.side_rng.random_range(0..node.orphaned_calls.len());
        let before = node.partition.log().offsets().log_end;
        // The stream is gone, so the result is ignored.
        let (event, state) = node.orphaned_calls.swap_remove(next);
        match event {
            FetchEvent::Diverged { leader_epoch, expected_end, diverging, .. } => {
                drop(node.partition.resolve_divergence(leader_epoch, expected_end, diverging, state));
            }
            FetchEvent::OutOfRange { leader_epoch, expected_end, log_start, .. } => {
                drop(node.partition.restart(leader_epoch, expected_end, log_start));
            }
            FetchEvent::Records { .. } => unreachable!("it cuts nothing"),
        }
        if !node.failed && node.partition.log().offsets().log_end != before {
            node.disk = None;
        }
    }

    fn apply_some(&mut self, index: usize) {
        let (applied, end) = (self.nodes[index].applied, self.controller.log.len());
        if self.nodes[index].up && applied < end {
            // Several entries may arrive as one delta.
            let to = self.rng.random_range(applied + 1..=end);
            self.apply(index, to);
        }
    }

    fn apply(&mut self, index: usize, to: usize) {
        let entry = self.controller.log[to - 1].clone();
        let node = &mut self.nodes[index];
        node.applied = to;
        // Metadata from before the broker's own registration is not applied.
        if entry.brokers[&node.id].epoch != node.broker_epoch {
            return;
        }
        node.context.image.store(self.controller.images[to - 1].clone());
        let applied = node.partition.apply(&entry.state, &Vec::from_iter(entry.elr.iter().copied()), &entry.brokers);
        node.partition.update_metadata(&entry.brokers, MIN_INSYNC);
        match applied {
            Ok(Applied::BecameLeader) => {
                self.seen.elections += 1;
                node.fetchers.values_mut().for_each(|fetcher| fetcher.stop(PARTITION));
                let disk = self.disk(index);
                // A leader that is already deposed when it learns of its election commits nothing.
                let current = self.controller.now().state.leader_epoch == entry.state.leader_epoch;
                let complete = candidate(&self.invariants, self.nodes[index].id, "elected", &disk);
                if let (true, Err(violation)) = (current, complete) {
                    self.violation.get_or_insert(violation);
                }
            }
            Ok(Applied::Follows { leader, leader_epoch, position }) => {
                node.fetchers.values_mut().for_each(|fetcher| fetcher.stop(PARTITION));
                if leader != NodeId::NONE {
                    let (id, epoch) = (node.id, node.broker_epoch);
                    let new = || Fetcher::new(ClusterId::NONE, id, epoch, FetcherConfig::default());
                    node.fetchers.entry(leader).or_insert_with(new).start(PARTITION, leader_epoch, position);
                }
            }
            Ok(Applied::StaysOffline) => node.fetchers.values_mut().for_each(|fetcher| fetcher.stop(PARTITION)),
            Ok(Applied::Nothing | Applied::StillLeader) => {}
            Err(error) => {
                let what = format!("{} cannot apply {entry:?}: {error}", self.nodes[index].id);
                self.violation.get_or_insert(stuck(what));
            }
        }
    }

    fn heartbeat(&mut self, index: usize) {
        let node = &self.nodes[index];
        if node.up {
            self.controller.heartbeat(node.id, node.broker_epoch, node.applied);
            self.report_log(index);
        }
    }

    /// Does the work of the broker's `LogReporter`.
    fn report_log(&mut self, index: usize) {
        let node = &self.nodes[index];
        let known = node.applied.checked_sub(1).map(|last| self.controller.log[last].brokers[&node.id]);
        let is_active = known.is_some_and(|view| view.eligible && view.epoch == node.broker_epoch);
        let Some(report) = node.partition.log_report().filter(|_| node.up && is_active) else { return };
        let before = self.controller.now().state.leader;
        self.controller.report_log(node.id, node.broker_epoch, report);
        self.seen.log_elections += u64::from(self.controller.now().state.leader != before);
    }

    fn check_lag(&mut self, index: usize) {
        if self.nodes[index].up {
            self.nodes[index].partition.check_lag();
        }
    }

    fn fence(&mut self, index: usize) {
        self.controller.fence(self.nodes[index].id);
    }

    fn crash(&mut self, index: usize) {
        if !self.nodes[index].up || self.nodes[index].failed {
            return;
        }
        self.seen.crashes += 1;
        let kept = self.rng.random_range(0..=self.nodes[index].store.queued());
        if self.chance(20) {
            // A report of its store is still on the way.
            let (from, epoch, online) = (self.nodes[index].id, self.nodes[index].broker_epoch, self.chance(50));
            let directory = directory(from, self.nodes[index].disk_number);
            self.late.push(Packet::Directory { from, epoch, directory, online });
        }
        let node = &mut self.nodes[index];
        node.store.crash(kept);
        node.store.reopen().expect("reopens");
        (node.up, node.unreported) = (false, None);
        node.fetchers.clear();
        node.in_flight.clear();
        node.copies.clear();
        node.received.clear();
        node.orphaned_calls.clear();
        // Its connections break, which fails all outstanding requests.
        let parked = std::mem::take(&mut node.parked);
        node.disk = None;
        let clock = Arc::clone(&self.clock);
        let (id, epoch) = (node.id, node.broker_epoch);
        (node.partition, node.context, node.events, node.service) = open(id, &node.store, epoch, &clock);
        for producer in &mut self.producers {
            if producer.to == index {
                producer.disconnect();
            }
        }
        self.network.retain(|packet| !matches!(packet, Packet::Alter { from, .. } if *from == id));
        for parked in parked {
            self.fetch_failed(parked.from, id, parked.request);
        }
    }

    /// Restarts and registers a dead broker, or lets a running one report or reopen its store.
    fn restart(&mut self, index: usize) {
        let id = self.nodes[index].id;
        if !self.nodes[index].up {
            let state = self.lose_disk(index);
            let epoch = self.controller.register(id, directory(id, self.nodes[index].disk_number), state);
            let clock = Arc::clone(&self.clock);
            let node = &mut self.nodes[index];
            node.store.reopen().expect("reopens");
            (node.partition, node.context, node.events, node.service) = open(id, &node.store, epoch, &clock);
            (node.up, node.broker_epoch, node.applied, node.disk) = (true, epoch, 0, None);
        } else if self.nodes[index].unreported.is_some() && self.chance(50) {
            self.report_store(index);
        } else if self.nodes[index].failed {
            self.reopen(index);
        }
    }

    /// Sometimes gives a dead broker an empty disk, unless it has the last copy of a committed
    /// record. The disk is either wiped and keeps its id, or is a new one.
    fn lose_disk(&mut self, index: usize) -> DirectoryState {
        let id = self.nodes[index].id;
        if self.healing || !self.chance(25) || !self.controller.can_spare(id) {
            return DirectoryState::Online;
        }
        self.seen.lost_disks += 1;
        self.nodes[index].lost_records = self.disk(index);
        self.nodes[index].store = self.empty_store();
        if self.chance(50) {
            return DirectoryState::LogLost;
        }
        self.nodes[index].disk_number += 1;
        DirectoryState::Online
    }

    fn empty_store(&self) -> Arc<MemoryStore> {
        let clock = Arc::clone(&self.clock);
        MemoryStore::new(DirectoryId::NONE, ClusterId::NONE, Arc::new(move || clock.now()))
    }

    /// Reports the store's state to the controller, as a real broker does after a disk failure.
    fn report_store(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(unreported) = node.unreported.take() {
            let disk = directory(node.id, node.disk_number);
            self.controller.update_directory(
                node.id,
                node.broker_epoch,
                disk,
                unreported == UnreportedChange::Reopened,
            );
        }
    }

    fn reopen(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.store.reopen().expect("reopens");
        let store = Arc::clone(&node.store) as Arc<dyn LogStore>;
        let directory = LogDirectory::open(store, LogConfig::default(), 0).expect("opens");
        let log = directory.get_or_create(PARTITION, LogClass::of(false, -1, -1)).expect("a log");
        node.partition.store_reopened(log);
        node.disk = None;
        (node.failed, node.unreported) = (false, Some(UnreportedChange::Reopened));
        // Apply the known metadata again. The controller may learn of the reopen later.
        let applied = node.applied;
        if applied > 0 {
            self.apply(index, applied);
        }
        match self.chance(30) {
            true => self.register_again(index),
            false if self.chance(60) => self.report_store(index),
            false => {}
        }
    }

    fn register_again(&mut self, index: usize) {
        let disk = directory(self.nodes[index].id, self.nodes[index].disk_number);
        let epoch = self.controller.register(self.nodes[index].id, disk, DirectoryState::Online);
        let node = &mut self.nodes[index];
        (node.broker_epoch, node.unreported) = (epoch, None);
        node.context.set_broker_epoch(epoch);
        // A fetcher keeps the broker epoch that it was created with.
        node.fetchers.clear();
        node.in_flight.clear();
        node.copies.clear();
        node.received.clear();
        if let (Role::Follower(following), leader_epoch) = node.partition.role()
            && following.leader != NodeId::NONE
            && let Ok(position) = node.partition.follower_position(leader_epoch)
        {
            let mut fetcher = Fetcher::new(ClusterId::NONE, node.id, epoch, FetcherConfig::default());
            fetcher.start(PARTITION, leader_epoch, position);
            node.fetchers.insert(following.leader, fetcher);
        }
    }

    fn fail_store(&mut self, index: usize) {
        if !self.nodes[index].up || self.nodes[index].failed || self.nodes[index].store.queued() == 0 {
            return;
        }
        self.seen.store_failures += 1;
        self.disk(index);
        let kept = self.rng.random_range(0..=self.nodes[index].store.queued());
        self.nodes[index].store.inject(Fault::FsyncFails { kept });
        self.nodes[index].store.commit();
    }

    /// Processes all pending events and acknowledgements.
    fn settle(&mut self) {
        // A follower *holds* its log if the leader lacks committed records; see `rollback`.
        let held = self.nodes.iter().find(|node| node.partition.log().held_from().is_some());
        if let Some(node) = held.filter(|_| !self.has_rolled_back) {
            let what = format!("{} holds although no disk was rolled back", node.id);
            self.violation.get_or_insert(Violation::new("needless_hold", what));
        }
        for index in 0..3 {
            loop {
                let events = std::mem::take(&mut *self.nodes[index].events.0.lock());
                if events.is_empty() {
                    break;
                }
                for event in events {
                    self.on_event(index, event);
                }
            }
        }
        for index in 0..PRODUCERS {
            let mut acked = Vec::new();
            for batch in &mut self.producers[index].window {
                let Flight::Waiting(offset, wait) = &mut batch.state else { continue };
                match wait.try_result() {
                    None => {}
                    Some(Ok(())) => acked.push((batch.value, *offset)),
                    Some(Err(ReplicaError::NotEnoughReplicasAfterAppend | ReplicaError::NotLeaderOrFollower)) => {
                        batch.state = Flight::Failed;
                    }
                    Some(Err(error)) => {
                        self.violation.get_or_insert(stuck(format!("a produce ended with {error}")));
                    }
                }
            }
            for (value, offset) in acked {
                self.acknowledged(index, value, offset);
            }
        }
    }

    fn acknowledged(&mut self, index: usize, value: u64, offset: i64) {
        self.seen.acks += 1;
        let holds = |records: &[Record]| records.iter().any(|(o, _, v)| (*o, *v) == (offset, value));
        let copies = (0..3).filter(|node| holds(&self.disk(*node)) || holds(&self.nodes[*node].lost_records)).count();
        if let Err(violation) = self.invariants.acked.acknowledged(value, offset, copies, MIN_INSYNC) {
            self.violation.get_or_insert(violation);
        }
        let producer = &mut self.producers[index];
        producer.window.retain(|batch| batch.value != value);
        producer.acked = producer.acked.max(Some(value));
    }

    fn on_event(&mut self, index: usize, event: Event) {
        let node = &mut self.nodes[index];
        let followers: Vec<NodeId> =
            node.partition.with_leader(|term| term.follower_ids().collect()).unwrap_or_default();
        match event {
            Event::LogEnd => node.service.wake(PARTITION, followers),
            Event::HighWatermark => node.service.mark_quiet(PARTITION, followers),
            Event::Synced(epoch, synced) => {
                node.fetchers.values_mut().for_each(|fetcher| fetcher.synced(PARTITION, epoch, synced));
            }
            Event::Proposal(proposal) => self.submit(index, proposal),
            Event::StoreFailed => {
                node.partition.store_failed();
                (node.failed, node.unreported) = (true, Some(UnreportedChange::Offline));
                node.fetchers.values_mut().for_each(|fetcher| fetcher.stop(PARTITION));
            }
        }
    }

    /// The synced records of a broker. For a failed store, those that it had when it failed.
    fn disk(&mut self, index: usize) -> Vec<Record> {
        let node = &mut self.nodes[index];
        let log = node.partition.log();
        let offsets = log.offsets();
        if let Some((_, disk)) = node.disk.as_ref().filter(|(end, _)| *end == offsets.synced_end || node.failed) {
            return disk.clone();
        }
        if node.failed || self.has_own_workload {
            return Vec::new();
        }
        let disk = read(&log, offsets.log_start, offsets.synced_end);
        node.disk = Some((offsets.synced_end, disk.clone()));
        disk
    }

    /// Checks the invariants that must hold after every step.
    pub fn check(&mut self) -> Result<(), Violation> {
        if let Some(violation) = self.violation.take() {
            return Err(violation);
        }
        for index in 0..3 {
            let node = &self.nodes[index];
            if let (true, (Role::Leader, epoch)) = (node.up, node.partition.role()) {
                let high_watermark = node.partition.high_watermark();
                let from = self.invariants.committed.all().last_key_value().map_or(0, |(last, _)| (*last - 8).max(0));
                let log = node.partition.log();
                let below = if from < high_watermark { read(&log, from, high_watermark) } else { Vec::new() };
                let id = node.id;
                self.invariants.single_leader.leads(id, epoch)?;
                self.invariants.high_watermarks.at(id, epoch, high_watermark)?;
                self.invariants.committed.visible(id, &below)?;
            }
        }
        let state = (self.controller.log.len(), self.invariants.committed.all().len());
        if state != self.checked {
            self.checked = state;
            let entry = self.controller.now().clone();
            fenced_isr(&entry.state.isr, |id| entry.brokers[&id].eligible)?;
            for node in self.nodes.iter().filter(|node| node.up) {
                let view = entry.brokers[&node.id];
                if view.eligible && view.epoch == node.broker_epoch {
                    let knows = |applied: usize| self.controller.log[applied].brokers[&node.id].epoch == view.epoch;
                    unfenced(node.id, node.applied.checked_sub(1).is_some_and(knows))?;
                }
            }
            for id in entry.state.isr.iter().chain(&entry.elr) {
                let index = Self::index(*id);
                if !self.nodes[index].failed {
                    let disk = self.disk(index);
                    candidate(&self.invariants, *id, "in ISR or ELR", &disk)?;
                }
            }
        }
        if self.steps.is_multiple_of(64) {
            logs_match(&self.logs())?;
        }
        Ok(())
    }

    pub fn logs(&self) -> Vec<(NodeId, Vec<Record>)> {
        let usable = self.nodes.iter().filter(|node| !node.failed);
        let all = usable.map(|node| {
            let log = node.partition.log();
            let offsets = log.offsets();
            (node.id, read(&log, offsets.log_start, offsets.log_end))
        });
        all.collect()
    }

    /// Ends all faults. The replicas must converge, and every produce must be acknowledged.
    pub fn heal(&mut self) -> Result<(), Violation> {
        self.healing = true;
        let first_new_value = self.next_value;
        for index in 0..3 {
            while !self.nodes[index].up || self.nodes[index].failed || self.nodes[index].unreported.is_some() {
                self.restart(index);
            }
        }
        for _ in 0..3000 {
            self.clock.0.fetch_add(5, Ordering::Relaxed);
            self.controller.at(self.clock.now());
            self.steps += 1;
            for index in 0..3 {
                self.apply_some(index);
                self.heartbeat(index);
                self.check_lag(index);
                self.apply_received(index);
                self.tick(index);
                self.nodes[index].store.commit();
                self.settle();
                // Never force a response: progress must not depend on a long poll's timeout.
                self.respond_to_parked(index, false);
            }
            while !self.network.is_empty() {
                self.deliver();
                self.settle();
            }
            self.check()?;
            // Each producer must complete its earlier batches, and one new batch.
            if self.producers.iter().any(|producer| producer.acked < Some(first_new_value)) {
                self.produce();
            } else if self.is_whole() {
                return self.final_checks();
            }
        }
        let roles: Vec<_> =
            self.nodes.iter().map(|node| (node.partition.role(), node.partition.log().offsets())).collect();
        Err(stuck(format!("after healing: {:?} {roles:?}", self.controller.now())))
    }

    /// Whether all replicas have equal synced ends and are in the ISR (unless their disk is marked
    /// as slow), and no produce is waiting.
    fn is_whole(&self) -> bool {
        let ends: Vec<i64> = self.nodes.iter().map(|node| node.partition.log().offsets().synced_end).collect();
        let cluster = &self.controller.images.last().expect("there is a first entry").cluster;
        let isr = &self.controller.now().state.isr;
        let whole = self.nodes.iter().all(|node| isr.contains(&node.id) || cluster.has_slow_disk(node.id));
        whole && ends.iter().all(|end| *end == ends[0]) && !self.producers.iter().any(Producer::is_waiting)
    }

    fn final_checks(&mut self) -> Result<(), Violation> {
        let logs = self.logs();
        logs_match(&logs)?;
        for (node, log) in &logs {
            candidate(&self.invariants, *node, "at the end", log)?;
            no_duplicate(log)?;
            if *log != logs[0].1 {
                return Err(Violation::new(
                    "one_value",
                    format!("the logs of {node} and {} differ at the end", logs[0].0),
                ));
            }
        }
        Ok(())
    }
}
