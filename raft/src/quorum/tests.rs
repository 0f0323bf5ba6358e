//! Tests the metadata quorum (Raft). Most tests run whole quorums on one thread, with virtual time,
//! seeded randomness and in-memory I/O.
//!
//! Tests write numbers to one cluster config (`KEY`), and compare its value in the nodes' images.
//! *Formation* is the agreement of a new cluster's voters on its id and first membership.

mod backlog;
mod healing;
mod large_entries;
mod released_bytes;
mod rollbacks;
mod slow_disks;
mod transfers;
mod upgrade;

use super::codec::Encode as _;
use super::seeded_runtime::{SeededRuntime, paused_runtime, seed_thread, wake_late};
use super::types::Decision;
use super::wire::{Envelope, Reply, Request};
use super::*;
use crate::controller::{
    BrokerHeartbeatRequest, ConfigChange, ConfigOp, Controller, ControllerConfig, ControllerRequest,
    ControllerResponse, DiskSpace, IncrementalAlterConfigsRequest, RegisterBrokerRequest,
};
use crate::delta::{MetadataDelta, MetadataPublisher};
use crate::ids::{BrokerEpoch, ClusterId, DirectoryId, IncarnationId, MetadataOffset, NodeId, QuorumNodeId};
use crate::image::{MetadataImage, supported_features};
use crate::limits::QUORUM_FRAME_BYTES;
use crate::record::{Address, ConfigResource, Directory, DirectoryState, Listener, SecurityProtocol};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use openraft::AsyncRuntime;
use openraft::async_runtime::WatchReceiver as _;
use openraft_rt::deterministic_rng::DeterministicRng;
use parking_lot::Mutex;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use uuid::Uuid;

type Rt = DeterministicRng<SeededRuntime>;
type Voter = MetadataQuorum<Rt>;

/// The virtual time allowed for a condition. Far above every timeout, so only a hang fails.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a scenario on virtual time for several seeds.
fn simulate<F: Future<Output = ()>>(scenario: impl Fn() -> F) {
    (0..4).for_each(|seed| simulate_seed(seed, scenario()));
}

fn simulate_seed(seed: u64, scenario: impl Future<Output = ()>) {
    seed_thread(Some(seed));
    paused_runtime().block_on(Rt::scope(seed, scenario));
    wake_late(Duration::ZERO);
}

/// The network: the running nodes, and the links that are cut.
#[derive(Default)]
struct TestNetwork {
    running: Mutex<BTreeMap<NodeId, Voter>>,
    cut: Mutex<BTreeSet<(NodeId, NodeId)>>,
    latency: Mutex<Latency>,
    /// Nodes that support only the first level.
    outdated: Mutex<BTreeSet<NodeId>>,
    /// The number of vote requests that each node has sent.
    vote_requests: Mutex<BTreeMap<NodeId, usize>>,
    /// Nodes whose frames are smaller than [`QUORUM_FRAME_BYTES`].
    frame_bytes: Mutex<BTreeMap<NodeId, usize>>,
    /// Requests that only nodes with `metadata.version` 7 or later understand.
    level_7_requests: AtomicUsize,
    /// Responses that reported a fork: two nodes with different committed histories.
    forks: AtomicUsize,
    /// Selects further requests that are lost.
    drops: Mutex<Option<RequestFilter>>,
}

/// Takes the sender, the receiver and the request.
type RequestFilter = Box<dyn Fn(i32, i32, &Request) -> bool + Send>;

impl TestNetwork {
    fn check_frame(&self, to: NodeId, frame: &Bytes) -> Result<(), TransportError> {
        let limit = self.frame_bytes.lock().get(&to).copied().unwrap_or(QUORUM_FRAME_BYTES);
        if frame.len() > limit { Err(TransportError::Lost("the frame is too large".into())) } else { Ok(()) }
    }
}

/// The range of the network latency, and the receiver's maximum scheduling delay.
#[derive(Clone, Copy)]
struct Latency {
    one_way: (Duration, Duration),
    late: Duration,
}

impl Default for Latency {
    fn default() -> Self {
        // Without latency, virtual time would not advance between a request and its response.
        Self { one_way: (Duration::from_micros(300), Duration::from_micros(300)), late: Duration::ZERO }
    }
}

impl Latency {
    async fn travel(self) {
        let between = |from: Duration, to: Duration| {
            let (from, to) = (from.as_micros() as u64, to.as_micros() as u64);
            Duration::from_micros(Rt::thread_rng().random_range(from..=to))
        };
        // Not the seeded runtime's sleep, which would add its own delay.
        tokio::time::sleep(between(self.one_way.0, self.one_way.1) + between(Duration::ZERO, self.late)).await;
    }
}

/// One node's access to the test network.
struct Wire {
    from: NodeId,
    network: Arc<TestNetwork>,
}

impl QuorumTransport for Wire {
    fn call<'a>(
        &'a self,
        to: NodeId,
        _: &'a QuorumNode,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TransportError>> {
        async move {
            let (_, mut reader) = Envelope::open(request.clone()).expect("an envelope");
            let decoded = Request::decode(&mut reader);
            if reader.finish().is_err() || matches!(decoded, Ok(Request::Poll(..) | Request::FetchAfter { .. })) {
                self.network.level_7_requests.fetch_add(1, Ordering::Relaxed);
            }
            if matches!(decoded, Ok(Request::Vote { .. })) {
                *self.network.vote_requests.lock().entry(self.from).or_default() += 1;
            }
            let latency = *self.network.latency.lock();
            latency.travel().await;
            let lost = |from, to| self.network.cut.lock().contains(&(from, to));
            let is_dropped =
                |request| self.network.drops.lock().as_ref().is_some_and(|drops| drops(self.from.0, to.0, request));
            if lost(self.from, to) || decoded.as_ref().is_ok_and(is_dropped) {
                std::future::pending::<()>().await; // packets are dropped silently
            }
            self.network.check_frame(to, &request)?;
            let voter = self.network.running.lock().get(&to).cloned();
            let voter = voter.ok_or_else(|| TransportError::Unreachable("connection refused".into()))?;
            let reply = if decoded == Ok(Request::Features) && self.network.outdated.lock().contains(&to) {
                Reply::Features(crate::image::first_release_features().into_iter().collect()).seal()
            } else {
                voter.handle(request).await
            };
            if matches!(Reply::open(reply.clone()), Ok(Reply::Forked(_))) {
                self.network.forks.fetch_add(1, Ordering::Relaxed);
            }
            latency.travel().await;
            if lost(to, self.from) {
                std::future::pending::<()>().await;
            }
            self.network.check_frame(self.from, &reply)?;
            Ok(reply)
        }
        .boxed()
    }
}

/// Checks that deltas follow each other without a gap.
#[derive(Default)]
struct Recorder {
    images: Mutex<Vec<Arc<MetadataImage>>>,
}

impl MetadataPublisher for Recorder {
    fn name(&self) -> &str {
        "recorder"
    }
    fn on_metadata_update(&self, _: &MetadataDelta, image: &Arc<MetadataImage>) {
        let mut images = self.images.lock();
        assert!(images.last().is_none_or(|last| last.offset < image.offset), "the log went backwards");
        images.push(image.clone());
    }
}

/// What outlives a node's process.
struct Machine {
    directory: u128,
    disk: MemoryDisk,
    snapshots: MemorySnapshots,
}

struct Cluster {
    network: Arc<TestNetwork>,
    machines: BTreeMap<NodeId, Machine>,
    next_directory: u128,
    /// Nodes 1 to `listed` are the configured voters.
    listed: i32,
    tune: fn(&mut QuorumConfig),
}

/// The terms that had an active controller, and the milliseconds without one.
#[derive(Default, Debug, PartialEq)]
struct ControllerSamples {
    terms: BTreeSet<u64>,
    inactive_ms: u64,
}

const KEY: &str = "log.retention.ms";

impl Cluster {
    fn new(n: i32) -> Self {
        let machines = BTreeMap::new();
        let mut cluster = Self { network: Arc::default(), machines, next_directory: 100, listed: n, tune: |_| () };
        for i in 1..=n {
            let machine =
                Machine { directory: i as u128, disk: MemoryDisk::new(), snapshots: MemorySnapshots::default() };
            cluster.machines.insert(NodeId(i), machine);
        }
        cluster
    }

    /// `n` voters that form a cluster and have an active controller.
    async fn formed(n: i32) -> Self {
        Self::formed_with(n, |_| ()).await
    }

    /// The first `n` of more machines form a cluster.
    async fn formed_of(n: i32, machines: i32) -> Self {
        let cluster = Self { listed: n, ..Self::new(machines) };
        for i in 1..=n {
            cluster.start(i).await;
        }
        cluster.active().await;
        cluster
    }

    async fn formed_with(n: i32, tune: fn(&mut QuorumConfig)) -> Self {
        let mut cluster = Self::new(n);
        cluster.tune = tune;
        for i in 1..=n {
            cluster.start(i).await;
        }
        cluster.active().await;
        cluster
    }

    fn id(&self, i: i32) -> QuorumNodeId {
        let directory_id = DirectoryId(Uuid::from_u128(self.machines[&NodeId(i)].directory));
        QuorumNodeId { node_id: NodeId(i), directory_id }
    }

    fn node(id: i32) -> QuorumNode {
        QuorumNode { address: format!("node{id}:9") }
    }

    fn voters(&self) -> BTreeMap<NodeId, QuorumNode> {
        (1..=self.listed).map(|id| (NodeId(id), Self::node(id))).collect()
    }

    async fn start(&self, i: i32) -> Voter {
        let machine = &self.machines[&NodeId(i)];
        let mut config = QuorumConfig::new(self.id(i), self.voters(), ClusterId(Uuid::from_u128(machine.directory)));
        config.execution = StorageExecution::Inline;
        config.wall_clock = || 0;
        (self.tune)(&mut config);
        let parts = QuorumParts {
            config,
            storage: Box::new(machine.disk.open()),
            snapshots: Arc::new(machine.snapshots.clone()),
            transport: Arc::new(Wire { from: NodeId(i), network: self.network.clone() }),
            publishers: vec![Arc::new(Recorder::default())],
            controller: Controller::new(ControllerConfig::default(), Rt::thread_rng().random()),
        };
        let voter = Voter::start(parts).await.expect("starts");
        self.network.running.lock().insert(NodeId(i), voter.clone());
        voter
    }

    /// Node 9, which has no vote.
    fn observer(&self, cluster_id: Option<ClusterId>) -> MetadataObserver<Rt> {
        let me = QuorumNodeId { node_id: NodeId(9), directory_id: DirectoryId(Uuid::from_u128(9)) };
        let mut config = ObserverConfig::new(me, self.voters(), cluster_id);
        config.execution = StorageExecution::Inline;
        let wire = Arc::new(Wire { from: NodeId(9), network: self.network.clone() });
        let recorder: Arc<dyn MetadataPublisher> = Arc::new(Recorder::default());
        let snapshots = Arc::new(MemorySnapshots::default());
        MetadataObserver::start(config, wire, snapshots, MetadataImage::empty(), vec![recorder])
    }

    /// Cuts the power of a node.
    async fn kill(&self, i: i32) {
        self.machines[&NodeId(i)].disk.crash();
        let voter = self.network.running.lock().remove(&NodeId(i));
        if let Some(voter) = voter {
            voter.stop().await;
        }
    }

    /// Replaces a node's disk with an empty one, which has a new directory id.
    fn wipe(&mut self, i: i32) {
        self.next_directory += 1;
        let machine = self.machines.get_mut(&NodeId(i)).expect("a machine");
        machine.disk.wipe();
        machine.snapshots.wipe();
        machine.directory = self.next_directory;
    }

    fn voter(&self, i: i32) -> Voter {
        self.network.running.lock()[&NodeId(i)].clone()
    }

    fn running(&self) -> Vec<Voter> {
        self.network.running.lock().values().cloned().collect()
    }

    /// Waits for a condition, on virtual time.
    async fn until<T>(&self, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(value) = condition() {
                return value;
            }
            assert!(
                waited < WAIT_TIMEOUT,
                "never: {what}\n{:#?}",
                self.running().iter().map(Voter::status).collect::<Vec<_>>()
            );
            Rt::sleep(Duration::from_millis(5)).await;
            waited += Duration::from_millis(5);
        }
    }

    /// The number of the active controller.
    async fn active(&self) -> i32 {
        self.until("an active controller", || {
            self.running().iter().find(|v| v.is_active()).map(|v| v.status().me.node_id.0)
        })
        .await
    }

    /// An active controller that is not `old`, in a later term.
    async fn next_active(&self, old: i32, term: u64) -> i32 {
        self.until("another active controller", || {
            let other = |v: &&Voter| {
                let status = v.status();
                status.leadership.active && status.me.node_id.0 != old && status.leadership.term > term
            };
            self.running().iter().find(other).map(|v| v.status().me.node_id.0)
        })
        .await
    }

    /// Writes through the active controller, retrying until it succeeds.
    async fn write(&self, value: u64) {
        assert_eq!(self.request(set(value)).await, ControllerResponse::AlterConfigs(vec![Ok(())]));
    }

    /// Sends a request to the active controller, retrying until it responds.
    async fn request(&self, request: ControllerRequest) -> ControllerResponse {
        let mut tries = 0;
        loop {
            let active = self.active().await;
            match self.voter(active).submit(request.clone()).await {
                Ok(response) => return response,
                Err(QuorumError::NotController(_)) if tries < 100 => tries += 1,
                Err(error) => panic!("{error}"),
            }
            Rt::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Registers a broker, and sends its heartbeats for as long as it is among `alive`.
    async fn start_broker(&self, id: NodeId, alive: &Arc<Mutex<BTreeSet<NodeId>>>) {
        let image = self.voter(self.active().await).image();
        let unique_id = Uuid::from_u128(id.0 as u128);
        let directory = Directory { id: DirectoryId(unique_id), state: DirectoryState::Online };
        let registration = RegisterBrokerRequest {
            cluster_id: image.cluster.cluster_id().expect("formed"),
            id,
            incarnation: IncarnationId(unique_id),
            previous_epoch: BrokerEpoch::UNKNOWN,
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "broker".into(),
                port: 9,
                security_protocol: SecurityProtocol::Plaintext,
            }],
            peer_address: Address { host: "broker".into(), port: 9 },
            gossip_address: None,
            rack: None,
            features: supported_features(),
            directories: vec![directory],
            in_doubt: Vec::new(),
            is_controller: false,
        };
        let ControllerResponse::RegisterBroker { epoch } =
            self.request(ControllerRequest::RegisterBroker(registration)).await
        else {
            panic!("not a registration response");
        };
        alive.lock().insert(id);
        let (network, alive) = (self.network.clone(), alive.clone());
        drop(Rt::spawn(async move {
            while alive.lock().contains(&id) {
                let active = network.running.lock().values().find(|v| v.is_active()).cloned();
                if let Some(voter) = active {
                    let heartbeat = BrokerHeartbeatRequest {
                        id,
                        epoch,
                        applied_offset: voter.image().offset,
                        want_fence: false,
                        want_shutdown: false,
                        oldest_unfinished_commit: Duration::ZERO,
                        disk_space: DiskSpace::Ample,
                    };
                    let _ = voter.submit(ControllerRequest::BrokerHeartbeat(heartbeat)).await;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }));
    }

    /// Sets the range of the one-way latency and the maximum scheduling delay, in milliseconds.
    fn set_latency(&self, one_way: (u64, u64), late: u64) {
        let ms = Duration::from_millis;
        let one_way = (ms(one_way.0), ms(one_way.1));
        *self.network.latency.lock() = Latency { one_way, late: ms(late) };
        wake_late(ms(late));
    }

    /// Cuts the links between a node and all others, in both directions.
    fn cut_off(&self, i: i32) {
        for other in self.machines.keys().filter(|id| id.0 != i) {
            self.network.cut.lock().extend([(NodeId(i), *other), (*other, NodeId(i))]);
        }
    }

    fn restore_links(&self) {
        self.network.cut.lock().clear();
    }

    /// Samples the active controller every 5 ms for `seconds`.
    async fn watch(&self, seconds: u64) -> ControllerSamples {
        let mut samples = ControllerSamples::default();
        let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
        while tokio::time::Instant::now() < end {
            let active: Vec<Voter> = self.running().into_iter().filter(Voter::is_active).collect();
            assert!(active.len() <= 1, "two controllers: {:#?}", active.iter().map(Voter::status).collect::<Vec<_>>());
            match active.first() {
                Some(voter) => drop(samples.terms.insert(voter.leadership().borrow().term)),
                None => samples.inactive_ms += 5,
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        samples
    }

    /// Adds a voter through the active controller, retrying until it succeeds.
    async fn add_voter(&self, new: QuorumNodeId) {
        let node = Self::node(new.node_id.0);
        loop {
            let active = self.voter(self.active().await);
            match active.add_voter(new, node.clone()).await {
                Ok(_) => return,
                Err(QuorumError::NotController(_) | QuorumError::Voters(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Waits until all running nodes have the value, and the same image.
    async fn agree(&self, value: u64) {
        self.until("all have the value", || {
            self.running().iter().all(|v| value_of(&v.image()) == Some(value)).then_some(())
        })
        .await;
        self.until("all have the same image", || {
            let images: Vec<_> = self.running().iter().map(Voter::image).collect();
            images.iter().all(|image| *image == images[0]).then_some(())
        })
        .await;
    }
}

fn set(value: u64) -> ControllerRequest {
    let change = ConfigChange { name: KEY.into(), op: ConfigOp::Set(value.to_string()) };
    let resources = vec![(ConfigResource::cluster(), vec![change])];
    ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigsRequest { resources, validate_only: false })
}

fn value_of(image: &MetadataImage) -> Option<u64> {
    image.configs.cluster(KEY).and_then(|value| value.parse().ok())
}

#[test]
fn three_nodes_form_elect_and_replicate() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.write(2).await;
        cluster.agree(2).await;
        let image = cluster.voter(1).image();
        assert_eq!(image.cluster.cluster_id(), cluster.voter(2).status().cluster_id);
        assert_eq!(image.cluster.formation().expect("formed").voters.len(), 3);
    });
}

#[test]
fn one_node_is_a_cluster() {
    simulate(|| async {
        let cluster = Cluster::formed(1).await;
        cluster.write(1).await;
        cluster.kill(1).await;
        cluster.start(1).await;
        cluster.agree(1).await;
        cluster.write(2).await;
    });
}

#[test]
fn the_cluster_does_not_form_while_a_voter_is_down_and_reports_which() {
    simulate(|| async {
        let cluster = Cluster::new(3);
        cluster.start(1).await;
        cluster.start(3).await;
        Rt::sleep(Duration::from_secs(5)).await;
        for voter in cluster.running() {
            assert_eq!(voter.status().cluster_id, None);
            let why = voter.formation().borrow().why.clone();
            assert!(why.contains("no response from node 2"), "{why}");
        }
        cluster.start(2).await;
        cluster.write(1).await;
        cluster.agree(1).await;
    });
}

#[test]
fn the_quorum_survives_its_leader() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        cluster.kill(old).await;
        cluster.next_active(old, term).await;
        cluster.write(2).await;
        cluster.start(old).await;
        cluster.agree(2).await;
    });
}

#[test]
fn acknowledged_writes_survive_a_power_loss_of_all_voters() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        for value in 1..20 {
            cluster.write(value).await;
        }
        for i in 1..=3 {
            cluster.machines[&NodeId(i)].disk.crash();
        }
        for i in 1..=3 {
            cluster.kill(i).await;
        }
        for i in 1..=3 {
            cluster.start(i).await;
        }
        cluster.agree(19).await;
        cluster.write(20).await;
    });
}

#[test]
fn a_disk_that_lies_about_sync_is_seen_to_lose_data() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        cluster.machines.values().for_each(|machine| machine.disk.lie_about_sync());
        cluster.write(2).await;
        for i in 1..=3 {
            cluster.kill(i).await;
        }
        for i in 1..=3 {
            cluster.start(i).await;
        }
        cluster.agree(1).await;
    });
}

#[test]
fn a_wiped_voter_has_no_vote_until_it_is_added_with_its_new_directory_id() {
    simulate(|| async {
        let mut cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let old = cluster.id(3);
        cluster.kill(3).await;
        cluster.wipe(3);
        cluster.start(3).await;
        let new = cluster.id(3);
        cluster.until("it knows the cluster", || cluster.voter(3).status().cluster_id).await;
        assert!(matches!(cluster.voter(3).status().formation.report.standing, Standing::Joined(_)));

        // The wiped node observes, and reports that it has no vote.
        cluster.write(11).await;
        cluster.until("it follows", || (value_of(&cluster.voter(3).image()) == Some(11)).then_some(())).await;
        let advice = cluster.voter(3).no_vote().expect("it has none");
        assert!(advice.is_missed && advice.why.contains("`rookery quorum add 3`"), "{advice}");
        // After a restart, it still only observes.
        cluster.kill(3).await;
        cluster.start(3).await;
        cluster.until("it follows again", || (value_of(&cluster.voter(3).image()) == Some(11)).then_some(())).await;

        // It refuses requests for its old directory id.
        let cluster_id = cluster.voter(1).status().cluster_id.expect("formed");
        let envelope = Envelope { cluster_id, target: old, sender: cluster.id(1) };
        let reply = cluster.voter(3).handle(envelope.seal(&Request::Describe, None)).await;
        assert_eq!(Reply::open(reply), Ok(Reply::Refused(Refused::Identity(new))));

        // It does not count towards a majority: with one more voter down there is no quorum.
        cluster.kill(2).await;
        Rt::sleep(Duration::from_secs(5)).await;
        let leads = |i: i32| cluster.voter(i).status().leadership.active;
        assert!(!leads(3));
        if leads(1) {
            let outcome = Rt::timeout(Duration::from_secs(5), cluster.voter(1).submit(set(9))).await;
            assert!(!matches!(outcome, Ok(Ok(_))), "one of three cannot commit");
        }
        cluster.start(2).await;
        cluster.write(2).await;

        cluster.add_voter(new).await;
        let voters = |v: &Voter| v.status().leadership.voters.iter().map(|hint| hint.id).collect::<BTreeSet<_>>();
        cluster
            .until("all list the voter", || cluster.running().iter().all(|v| voters(v).contains(&new)).then_some(()))
            .await;
        assert!(cluster.running().iter().all(|v| !voters(v).contains(&old)));
        cluster.until("it has a vote", || cluster.voter(3).no_vote().is_none().then_some(())).await;
        cluster.kill(2).await;
        cluster.write(3).await;
        cluster.agree(3).await;
        // After a restart, the node is still a voter.
        cluster.start(2).await;
        cluster.kill(3).await;
        let again = cluster.start(3).await;
        assert!(matches!(again.status().formation.report.standing, Standing::Formed(_)));
        cluster.kill(1).await;
        cluster.write(4).await;
        cluster.agree(4).await;
    });
}

#[test]
fn a_wiped_voter_rejoins_although_the_leader_dies_while_adding_it() {
    simulate(|| async {
        let mut cluster = Cluster::formed(5).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let term = cluster.voter(leader).status().leadership.term;
        let wiped = leader % 5 + 1;
        cluster.kill(wiped).await;
        cluster.wipe(wiped);
        cluster.start(wiped).await;
        let new = cluster.id(wiped);
        let follows = |cluster: &Cluster, value| (value_of(&cluster.voter(wiped).image()) == Some(value)).then_some(());
        cluster.until("it follows", || follows(&cluster, 1)).await;

        // The leader reaches only the wiped node, so no other voter gets the membership entry.
        for other in (1..=5).filter(|i| *i != leader && *i != wiped) {
            cluster.network.cut.lock().extend([(NodeId(leader), NodeId(other)), (NodeId(other), NodeId(leader))]);
        }
        let before = cluster.voter(leader).status().log_end;
        let (leading, node) = (cluster.voter(leader), cluster.voters()[&NodeId(wiped)].clone());
        let adding = Rt::spawn(async move { leading.add_voter(new, node).await });
        cluster.until("its log grows", || (cluster.voter(wiped).status().log_end > before).then_some(())).await;
        cluster.kill(leader).await;
        cluster.kill(wiped).await;
        assert!(!matches!(adding.await, Ok(Ok(_))), "nothing was committed");
        cluster.network.cut.lock().clear();
        cluster.next_active(leader, term).await;

        // The new leader does not know the node, so it must keep observing and report the remedy.
        cluster.start(wiped).await;
        cluster.write(2).await;
        cluster.until("it follows on", || follows(&cluster, 2)).await;
        let advice = cluster.voter(wiped).no_vote().expect("it has none");
        assert!(advice.why.contains(&format!("`rookery quorum add {wiped}`")), "{advice}");
        cluster.start(leader).await;
        cluster.write(3).await;
        cluster.agree(3).await;

        cluster.add_voter(new).await;
        cluster.until("it has a vote", || cluster.voter(wiped).no_vote().is_none().then_some(())).await;
        assert!(matches!(cluster.voter(wiped).status().formation.report.standing, Standing::Formed(_)));
        cluster.write(4).await;
        cluster.agree(4).await;
    });
}

fn voters_of(image: &MetadataImage) -> Vec<i32> {
    image.cluster.voters().iter().map(|voter| voter.id.node_id.0).collect()
}

impl Cluster {
    /// Removes a voter through the active controller, retrying until it succeeds.
    async fn remove(&self, i: i32) {
        let id = self.id(i);
        loop {
            let active = self.voter(self.active().await);
            match active.remove_voter(id).await {
                Ok(_) => return,
                Err(QuorumError::NotController(_)) => {}
                Err(error) => panic!("{error}"),
            }
            Rt::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_voters(&self, voters: &[i32]) {
        let what = format!("all nodes have the voters {voters:?}");
        self.until(&what, || self.running().iter().all(|v| voters_of(&v.image()) == voters).then_some(())).await;
    }
}

#[test]
fn all_voters_can_be_replaced_one_by_one() {
    simulate(|| async {
        let mut cluster = Cluster::formed_of(3, 6).await;
        cluster.write(1).await;
        for i in 4..=6 {
            cluster.start(i).await;
            let spare = cluster.until("it reports no vote", || cluster.voter(i).no_vote()).await;
            assert!(!spare.is_missed && spare.why.contains(&format!("`rookery quorum add {i}`")), "{spare}");
            cluster.add_voter(cluster.id(i)).await;
            // A controller that is removed hands over first.
            cluster.remove(i - 3).await;
            cluster.write(10 + i as u64).await;
        }
        cluster.until_voters(&[4, 5, 6]).await;
        cluster.agree(16).await;
        cluster.until("all three vote", || (4..=6).all(|i| cluster.voter(i).no_vote().is_none()).then_some(())).await;

        // Removed voters do not campaign, although they hear no leader.
        Rt::sleep(Duration::from_secs(2)).await;
        cluster.network.vote_requests.lock().clear();
        for (i, leader) in (1..=3).flat_map(|i| (1..=6).map(move |leader| (i, leader))) {
            cluster.voter(i).leader_is_silent(NodeId(leader));
        }
        Rt::sleep(Duration::from_secs(2)).await;
        assert_eq!(*cluster.network.vote_requests.lock(), BTreeMap::new(), "no node requested votes");

        // They observe, also after a restart, and elect no leader among themselves.
        let term = cluster.voter(cluster.active().await).status().leadership.term;
        for i in 1..=3 {
            cluster.kill(i).await;
            cluster.start(i).await;
        }
        cluster.write(20).await;
        cluster.agree(20).await;
        cluster.network.vote_requests.lock().clear();
        Rt::sleep(Duration::from_secs(5)).await;
        assert_eq!(*cluster.network.vote_requests.lock(), BTreeMap::new(), "no node requested votes");
        cluster.until_voters(&[4, 5, 6]).await;
        let active = cluster.active().await;
        assert_eq!(cluster.voter(active).status().leadership.term, term, "they cause no election");
        for i in 1..=3 {
            let spare = cluster.voter(i).no_vote().expect("it has none");
            assert!(!spare.is_missed, "{spare}");
        }

        // The cluster works without them, and survives the loss of a current voter.
        for i in 1..=3 {
            cluster.kill(i).await;
        }
        cluster.machines.retain(|id, _| id.0 > 3);
        cluster.kill(active).await;
        cluster.write(21).await;
        cluster.agree(21).await;
    });
}

#[test]
fn a_voter_that_is_removed_while_down_learns_of_its_removal() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let removed = cluster.active().await % 3 + 1;
        cluster.kill(removed).await;
        cluster.remove(removed).await;
        cluster.write(2).await;
        cluster.start(removed).await;
        cluster.agree(2).await;
        cluster.until("it knows", || cluster.voter(removed).no_vote()).await;
        // So it does after another restart, although its own log still names it.
        cluster.kill(removed).await;
        cluster.write(3).await;
        cluster.start(removed).await;
        cluster.agree(3).await;
        assert!(cluster.voter(removed).no_vote().is_some());

        // It is added again with its existing disk.
        cluster.add_voter(cluster.id(removed)).await;
        cluster.until("it votes", || cluster.voter(removed).no_vote().is_none().then_some(())).await;
        cluster.kill(removed % 3 + 1).await;
        cluster.write(4).await;
        cluster.agree(4).await;
    });
}

#[test]
fn a_change_of_voters_that_would_leave_no_majority_is_refused() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let active = cluster.active().await;
        let (dead, alive) = (active % 3 + 1, (active + 1) % 3 + 1);
        cluster.kill(dead).await;
        Rt::sleep(Duration::from_secs(3)).await;
        let refused = cluster.voter(cluster.active().await).remove_voter(cluster.id(alive)).await;
        let refusal = refused.expect_err("two voters, one of them dead").to_string();
        assert!(refusal.contains(&format!("node {dead} does not respond")), "{refusal}");
        cluster.write(2).await;
        // The dead voter can be removed, but never the last one.
        cluster.remove(dead).await;
        cluster.remove(alive).await;
        cluster.until_voters(&[active]).await;
        let refused = cluster.voter(active).remove_voter(cluster.id(active)).await;
        assert!(refused.expect_err("the last").to_string().contains("is the last voter"));
        cluster.write(3).await;
        cluster.agree(3).await;
    });
}

#[test]
fn a_wiped_founder_does_not_form_another_cluster() {
    simulate(|| async {
        let mut cluster = Cluster::formed_of(1, 3).await;
        cluster.write(1).await;
        for i in 2..=3 {
            cluster.start(i).await;
            cluster.until("it knows the cluster", || cluster.voter(i).status().cluster_id).await;
            cluster.add_voter(cluster.id(i)).await;
        }
        let formed = cluster.voter(2).status().cluster_id;
        cluster.kill(1).await;
        cluster.write(2).await;
        // Its settings still call it the only voter.
        cluster.wipe(1);
        cluster.start(1).await;
        cluster.until("it knows a cluster", || cluster.voter(1).status().cluster_id).await;
        assert_eq!(cluster.voter(1).status().cluster_id, formed);
        assert!(cluster.voter(1).no_vote().expect("it has none").is_missed);
        cluster.add_voter(cluster.id(1)).await;
        cluster.write(3).await;
        cluster.agree(3).await;
        cluster.until("it votes", || cluster.voter(1).no_vote().is_none().then_some(())).await;
    });
}

#[test]
fn a_new_voter_that_cannot_write_does_not_stop_the_quorum() {
    simulate(|| async {
        let cluster = Cluster::formed_of(1, 2).await;
        cluster.write(1).await;
        cluster.start(2).await;
        cluster.until("it knows the cluster", || cluster.voter(2).status().cluster_id).await;
        // The node responds to status requests, but cannot write Raft state.
        let entries = |write: &LogWrite| !matches!(write, LogWrite::Put { key: MetaKey::Formation, .. });
        let full = move |batch: &[LogWrite], _| match batch.iter().any(entries) {
            true => Err(QuorumStorageError::DiskFull("no space left".into())),
            false => Ok(()),
        };
        cluster.machines[&NodeId(2)].disk.set_fault(Some(Box::new(full)));
        let refused = cluster.voter(1).add_voter(cluster.id(2), Cluster::node(2)).await;
        assert!(refused.expect_err("refused").to_string().contains("did not catch up"));
        cluster.write(2).await;
        assert_eq!(voters_of(&cluster.voter(1).image()), [1]);
        let members = cluster.voter(1).raft().metrics().borrow_watched().membership_config.nodes().count();
        assert_eq!(members, 1, "it is forgotten");
    });
}

#[test]
fn the_next_leader_completes_an_interrupted_voter_change() {
    let mut half_done = 0;
    for delay in 0..24 {
        let was_half_done = Mutex::new(false);
        simulate_seed(delay, async {
            // Replacing a voter needs joint consensus; adding one does not.
            let mut cluster = Cluster::formed(5).await;
            cluster.write(2).await;
            let leader = cluster.active().await;
            let term = cluster.voter(leader).status().leadership.term;
            let wiped = leader % 5 + 1;
            cluster.kill(wiped).await;
            cluster.wipe(wiped);
            cluster.start(wiped).await;
            cluster.until("it knows the cluster", || cluster.voter(wiped).status().cluster_id).await;
            let (leading, new) = (cluster.voter(leader), cluster.id(wiped));
            let mut metrics = leading.raft().metrics();
            let adding = Rt::spawn(async move { drop(leading.add_voter(new, Cluster::node(wiped)).await) });
            let joint = |i: i32| {
                let raft = cluster.voter(i).raft();
                raft.metrics().borrow_watched().membership_config.get_joint_config().len() > 1
            };
            let begun = async {
                while !joint(leader) {
                    metrics.changed().await.expect("it runs");
                }
            };
            Rt::timeout(Duration::from_secs(5), begun).await.expect("it begins");
            Rt::sleep(Duration::from_micros(delay * 100)).await;
            cluster.kill(leader).await;
            let _ = adding.await;
            let next = cluster.next_active(leader, term).await;
            *was_half_done.lock() = joint(next);
            // The change completes without a second request.
            cluster.until("it is settled", || (1..=5).all(|i| i == leader || !joint(i)).then_some(())).await;
            cluster.write(1).await;
            cluster.start(leader).await;
            cluster.agree(1).await;
        });
        half_done += usize::from(*was_half_done.lock());
    }
    assert!(half_done > 0, "no seed left one half done");
}

#[test]
fn concurrent_voter_additions_do_not_undo_each_other() {
    simulate(|| async {
        let cluster = Cluster::formed_of(3, 5).await;
        for i in 4..=5 {
            cluster.start(i).await;
            cluster.until("it knows the cluster", || cluster.voter(i).status().cluster_id).await;
        }
        let active = cluster.voter(cluster.active().await);
        let add = |i| active.add_voter(cluster.id(i), Cluster::node(i));
        let (one, other) = futures_util::join!(add(4), add(5));
        assert_eq!((one, other), (Ok(true), Ok(true)));
        cluster.until_voters(&[1, 2, 3, 4, 5]).await;
    });
}

#[test]
fn a_moved_voter_gets_its_new_address() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        let active = cluster.active().await;
        let moved = active % 3 + 1;
        let new_address = QuorumNode { address: "elsewhere:9192".to_owned() };
        let leading = cluster.voter(active);
        assert_eq!(leading.add_voter(cluster.id(moved), new_address.clone()).await, Ok(true));
        let address_of = |image: &MetadataImage| {
            image.cluster.voters().iter().find(|v| v.id == cluster.id(moved)).map(|v| v.address.clone())
        };
        let known = || cluster.running().iter().all(|v| address_of(&v.image()).as_ref() == Some(&new_address.address));
        cluster.until("all know", || known().then_some(())).await;
        assert_eq!(leading.add_voter(cluster.id(moved), new_address).await, Ok(false));
        cluster.write(1).await;
        cluster.agree(1).await;
    });
}

#[test]
fn a_broker_that_knows_only_former_voters_finds_the_cluster() {
    simulate(|| async {
        let cluster = Cluster::formed_of(1, 2).await;
        cluster.start(2).await;
        cluster.until("it knows the cluster", || cluster.voter(2).status().cluster_id).await;
        cluster.add_voter(cluster.id(2)).await;
        cluster.remove(1).await;
        cluster.write(5).await;
        cluster.until("it is out", || cluster.voter(1).no_vote()).await;
        let observer = cluster.observer(None);
        cluster.until("it follows", || (value_of(&observer.image()) == Some(5)).then_some(())).await;
        observer.stop().await;
    });
}

#[test]
fn two_wiped_voters_of_three_do_not_form_a_second_cluster() {
    simulate(|| async {
        let mut cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let cluster_id = cluster.voter(1).status().cluster_id;
        for i in 1..=3 {
            cluster.kill(i).await;
        }
        cluster.wipe(1);
        cluster.wipe(2);
        cluster.start(1).await;
        cluster.start(2).await;
        Rt::sleep(Duration::from_secs(5)).await;
        assert!(cluster.running().iter().all(|v| v.status().cluster_id.is_none()));
        cluster.start(3).await;
        cluster
            .until("they see the cluster", || {
                cluster.running().iter().all(|v| v.status().cluster_id == cluster_id).then_some(())
            })
            .await;
        Rt::sleep(Duration::from_secs(5)).await;
        assert!(cluster.running().iter().all(|v| !v.is_active()), "no controller is active without a quorum");
    });
}

#[test]
fn a_node_that_missed_the_purged_log_gets_a_snapshot() {
    simulate(|| async {
        let tune = |config: &mut QuorumConfig| (config.snapshot_after, config.keep_entries) = (20, 5);
        let cluster = Cluster::formed_with(3, tune).await;
        cluster.write(1).await;
        let away = cluster.active().await % 3 + 1;
        cluster.kill(away).await;
        for value in 2..100 {
            cluster.write(value).await;
        }
        let active = cluster.active().await;
        cluster.until("a purge", || (cluster.voter(active).status().snapshot.0 > 50).then_some(())).await;
        cluster.start(away).await;
        cluster.agree(99).await;
        assert!(cluster.voter(away).status().snapshot.0 > 0, "it came by snapshot");
        // And from its own snapshot after a restart.
        cluster.kill(away).await;
        cluster.start(away).await;
        cluster.agree(99).await;
    });
}

#[test]
fn an_observer_follows_through_snapshots_and_failures_and_keeps_to_its_cluster() {
    simulate(|| async {
        let tune = |config: &mut QuorumConfig| (config.snapshot_after, config.keep_entries) = (20, 5);
        let cluster = Cluster::formed_with(3, tune).await;
        for value in 1..60 {
            cluster.write(value).await;
        }
        let foreign = cluster.observer(Some(ClusterId(Uuid::from_u128(4711))));
        let observer = cluster.observer(None);
        cluster.until("it follows", || (value_of(&observer.image()) == Some(59)).then_some(())).await;
        let active = cluster.active().await;
        cluster.kill(active).await;
        cluster.write(60).await;
        cluster.until("it follows on", || (value_of(&observer.image()) == Some(60)).then_some(())).await;
        assert_eq!(observer.status().borrow().cluster_id, cluster.running()[0].status().cluster_id);
        assert!(cluster.running().iter().any(|v| v.status().observers.contains_key(&NodeId(9))));
        assert_eq!(foreign.image().offset, MetadataOffset(-1), "another cluster's log is not for it");
        observer.stop().await;
        foreign.stop().await;
    });
}

/// The isolated voter still responds, but has no new entries.
#[test]
fn an_observer_leaves_an_isolated_voter() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let observer = cluster.observer(None);
        cluster.until("it follows", || (value_of(&observer.image()) == Some(1)).then_some(())).await;
        let serves_observer = |v: &Voter| v.status().observers.contains_key(&NodeId(9));
        let serving = cluster
            .running()
            .into_iter()
            .find(serves_observer)
            .expect("a voter serves the observer")
            .status()
            .me
            .node_id;
        for other in cluster.voters().into_keys().filter(|id| *id != serving) {
            cluster.network.cut.lock().extend([(serving, other), (other, serving)]);
        }
        loop {
            let on_the_other_side = |v: &Voter| v.is_active() && v.status().me.node_id != serving;
            let active = || cluster.running().into_iter().find(on_the_other_side);
            let active = cluster.until("an active controller on the other side", active).await;
            if active.submit(set(2)).await.is_ok() {
                break;
            }
        }
        Rt::sleep(Duration::from_secs(10)).await;
        assert_eq!(value_of(&observer.image()), Some(1), "it cannot know");
        observer.switch_voter();
        cluster.until("it follows another one", || (value_of(&observer.image()) == Some(2)).then_some(())).await;
        observer.stop().await;
    });
}

#[test]
fn a_leader_hands_over_before_it_leaves() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        assert!(cluster.voter(old).transfer_leadership().await);
        let new = cluster.next_active(old, term).await;
        assert_ne!(new, old);
        cluster.write(2).await;
        cluster.agree(2).await;
    });
}

#[test]
fn a_leader_stays_inactive_after_a_leadership_transfer() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let voter = cluster.voter(old);
        let term = voter.status().leadership.term;
        // The lease is still valid, and the transfer request reaches no voter.
        cluster.cut_off(old);
        let requester = voter.clone();
        let transfer = Rt::spawn(async move { requester.transfer_leadership().await });
        for _ in 0..100 {
            Rt::sleep(Duration::from_millis(2)).await;
            let leadership = voter.leadership().borrow().clone();
            assert!(!leadership.active && !leadership.is_controller, "{leadership:?}");
        }
        assert!(!transfer.await.expect("no panic"));
        cluster.restore_links();
        cluster.next_active(old, term).await;
        cluster.write(2).await;
        cluster.agree(2).await;
    });
}

#[test]
fn a_leader_without_a_controller_hands_over_and_the_next_one_decides() {
    simulate(|| async {
        let mut cluster = Cluster::new(3);
        cluster.tune = |config| {
            if config.me.node_id == NodeId(1) {
                // The deadline overflows, so this controller panics when it becomes active.
                config.controller_tick = Duration::MAX;
            }
        };
        for i in 1..=3 {
            cluster.start(i).await;
        }
        let leads = |v: &&Voter| v.raft().is_leader();
        let first = cluster.until("a leader", || cluster.running().iter().find(leads).cloned()).await;
        if first.status().me.node_id != NodeId(1) {
            first.raft().trigger().transfer_leader(cluster.id(1)).await.expect("runs");
        }
        let dead = cluster.voter(1);
        let why = cluster.until("its controller dies", || dead.failure()).await;
        assert_eq!(why, "the controller task panicked");
        let term = dead.status().leadership.term;
        assert!(dead.raft().is_leader() && !dead.is_active(), "it leads without a controller");
        assert!(dead.transfer_leadership().await);
        cluster.next_active(1, term).await;
        cluster.write(2).await;
        cluster.agree(2).await;
    });
}

#[test]
fn replacing_a_dead_leader_leaks_no_task() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let voter = cluster.voter(leader % 3 + 1);
        cluster.until("it hears the leader", || voter.leader_heard()).await;
        cluster.kill(leader).await;
        // No election can succeed.
        cluster.cut_off(leader % 3 + 1);
        let before = voter.tasks();
        for _ in 0..1000 {
            voter.leader_is_dead(NodeId(leader));
            Rt::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(voter.tasks(), before);
    });
}

#[test]
fn a_standby_names_the_controller() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let active = cluster.active().await;
        let standby = cluster.voter(active % 3 + 1);
        cluster.until("it knows the leader", || standby.status().leadership.leader).await;
        match standby.submit(set(2)).await {
            Err(QuorumError::NotController(Some(hint))) => assert_eq!(hint.id, cluster.id(active)),
            other => panic!("{other:?}"),
        }
    });
}

#[test]
fn queued_requests_are_batched_into_few_log_entries() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        let active = cluster.voter(cluster.active().await);
        let before = active.image().offset;
        let outcomes = join_all((0..200).map(|value| active.submit(set(value)))).await;
        assert!(outcomes.iter().all(Result::is_ok));
        let entries = active.image().offset.0 - before.0;
        assert!(entries <= 4, "200 requests took {entries} entries");
        assert_eq!(value_of(&active.image()), Some(199), "in the order they came");
    });
}

#[test]
fn an_isolated_leader_commits_nothing_and_its_requests_can_be_tried_again() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        for other in (1..=3).filter(|i| *i != old) {
            cluster.network.cut.lock().extend([(NodeId(old), NodeId(other)), (NodeId(other), NodeId(old))]);
        }
        let cut_off = cluster.voter(old);
        let outcome = Rt::spawn(async move { cut_off.submit(set(666)).await });
        let new = cluster.next_active(old, term).await;
        cluster.voter(new).submit(set(2)).await.expect("the majority goes on");
        cluster.network.cut.lock().clear();
        let outcome = outcome.await.expect("no panic");
        assert!(matches!(outcome, Err(QuorumError::NotController(_))), "{outcome:?}");
        cluster.agree(2).await;
    });
}

#[test]
fn an_isolated_leader_refuses_even_a_request_that_writes_nothing() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        for other in (1..=3).filter(|i| *i != old) {
            cluster.network.cut.lock().extend([(NodeId(old), NodeId(other)), (NodeId(other), NodeId(old))]);
        }
        cluster.next_active(old, term).await;
        // A request that writes nothing needs the lease too.
        let cut_off = cluster.voter(old);
        let outcome = Rt::timeout(Duration::from_secs(5), cut_off.submit(ControllerRequest::ExpireSessions)).await;
        assert!(!matches!(outcome, Ok(Ok(_))), "{outcome:?}");
    });
}

/// Counts the warnings logged on this thread.
struct Warnings(Arc<AtomicUsize>);

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::WARN && metadata.target().starts_with("rookery_raft")
    }
    fn event(&self, _: &tracing::Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

#[test]
fn an_isolated_leader_does_not_become_active_again() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        cluster.cut_off(old);
        let warnings = Arc::new(AtomicUsize::new(0));
        // With a single subscriber, `tracing` lets another test's thread disable a call site.
        let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
        let counting = tracing::subscriber::set_default(Warnings(warnings.clone()));
        let new = cluster.next_active(old, term).await;
        cluster.watch(30).await;
        drop(counting);
        assert_eq!(warnings.load(Ordering::Relaxed), 1, "the lease was lost once");
        let outcome = cluster.voter(old).submit(set(3)).await;
        assert!(matches!(outcome, Err(QuorumError::NotController(_))), "{outcome:?}");
        assert_eq!(cluster.voter(old).reachable_controller(), None);
        let follower = cluster.voter((1..=3).find(|i| ![old, new].contains(i)).expect("the third"));
        assert_eq!(follower.reachable_controller(), Some(NodeId(new)));
        cluster.restore_links();
        cluster.voter(new).submit(set(2)).await.expect("the majority goes on");
        cluster.agree(2).await;
    });
}

#[test]
fn a_request_behind_a_stuck_batch_fails_when_the_lease_expires() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let others = (1..=3).filter(|i| *i != old);
        // With both followers down, the leader is not deposed, and its proposal stays pending.
        for other in others {
            cluster.network.running.lock().remove(&NodeId(other));
        }
        let voter = cluster.voter(old);
        let pending = Rt::spawn(async move { voter.submit(set(2)).await });
        let voter = cluster.voter(old);
        Rt::sleep(Duration::from_millis(1)).await;
        let behind = Rt::timeout(Duration::from_secs(2), voter.submit(set(3))).await;
        assert!(matches!(behind, Ok(Err(QuorumError::NotController(_)))), "{behind:?}");
        drop(pending);
    });
}

/// After a process pause, the controller task can run before the timer that ends its lease.
#[test]
fn a_request_queued_before_a_long_pause_is_refused_although_it_writes_nothing() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let voter = cluster.voter(leader);
        voter.submit(ControllerRequest::ExpireSessions).await.expect("it holds the lease");
        cluster.cut_off(leader);
        let mut request = Box::pin(voter.submit(ControllerRequest::ExpireSessions));
        assert!(request.as_mut().now_or_never().is_none());
        tokio::time::advance(Duration::from_secs(1)).await;
        let response = Rt::timeout(WAIT_TIMEOUT, request).await.expect("it responds");
        assert!(matches!(response, Err(QuorumError::NotController(_))), "without a lease: {response:?}");
    });
}

#[test]
#[should_panic(expected = "without a lease: Ok")]
fn a_response_without_a_lease_is_caught() {
    let _planted = crate::mutation::plant(crate::mutation::Mutation::AnswerWithoutLease);
    a_request_queued_before_a_long_pause_is_refused_although_it_writes_nothing();
}

#[test]
fn a_voter_without_a_majority_names_no_controller() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let follower = leader % 3 + 1;
        cluster.until("it knows", || cluster.voter(follower).reachable_controller()).await;
        cluster.cut_off(follower);
        cluster.until("it sees none", || cluster.voter(follower).reachable_controller().is_none().then_some(())).await;
        assert_eq!(cluster.voter(leader).reachable_controller(), Some(NodeId(leader)));
    });
}

#[test]
fn reopening_with_a_damaged_snapshot_fails() {
    simulate(|| async {
        let cluster = Cluster::formed_with(1, |config| config.snapshot_after = 5).await;
        for value in 0..20 {
            cluster.write(value).await;
        }
        let voter = cluster.voter(1);
        cluster.until("a snapshot", || (voter.status().snapshot.0 > 0).then_some(())).await;
        voter.stop().await;
        let machine = &cluster.machines[&NodeId(1)];
        let mut damaged = machine.snapshots.create().expect("creates");
        damaged.write(b"RKSN\x01 and nothing of what belongs there").expect("writes");
        machine.snapshots.promote(&damaged.finish().expect("finishes")).expect("promotes");
        let controller = Controller::new(ControllerConfig::default(), [8; 32]);
        let again = voter.reopen(Box::new(machine.disk.open()), controller).await;
        assert!(matches!(again, Err(QuorumError::Storage(QuorumStorageError::Corrupt(_)))), "{again:?}");
    });
}

/// If heartbeats timed out after one interval, there would be neither a lease nor an election.
#[test]
fn a_majority_slower_than_the_heartbeat_interval_still_grants_the_lease() {
    for one_way in [25, 60] {
        simulate(|| async {
            let cluster = Cluster::formed(3).await;
            cluster.write(1).await;
            let term = cluster.voter(cluster.active().await).status().leadership.term;
            cluster.set_latency((one_way, one_way), 0);
            assert_eq!(cluster.watch(60).await, ControllerSamples { terms: [term].into(), inactive_ms: 0 });
        });
    }
}

#[test]
fn a_slow_majority_elects_a_controller_after_a_power_loss() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        for i in 1..=3 {
            cluster.machines[&NodeId(i)].disk.crash();
        }
        for i in 1..=3 {
            cluster.kill(i).await;
        }
        cluster.set_latency((25, 30), 0);
        cluster.start(1).await;
        cluster.start(2).await;
        cluster.active().await;
        let samples = cluster.watch(60).await;
        assert_eq!((samples.terms.len(), samples.inactive_ms), (1, 0));
        cluster.write(2).await;
        cluster.agree(2).await;
    });
}

#[test]
fn a_majority_that_is_back_has_a_controller_within_a_bounded_time() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let mut longest = 0;
        for round in 0..40 {
            let leader = cluster.active().await;
            let (dead, latency) = (leader % 3 + 1, if round % 2 == 0 { (0, 1) } else { (20, 40) });
            cluster.set_latency(latency, 0);
            if round % 4 < 2 {
                cluster.kill(dead).await;
            }
            // No voter reaches a majority.
            (1..=3).for_each(|i| cluster.cut_off(i));
            let away = Duration::from_millis(Rt::thread_rng().random_range(100..6000));
            Rt::sleep(away).await;
            cluster.restore_links();
            let restored_at = tokio::time::Instant::now();
            cluster.active().await;
            longest = longest.max(restored_at.elapsed().as_millis());
            if round % 4 < 2 {
                cluster.start(dead).await;
            }
            cluster.watch(2).await;
        }
        assert!(longest <= 3000, "{longest} ms");
    });
}

/// A restarted voter must not elect another leader while the lease that it granted still runs.
#[test]
fn a_restarted_voter_elects_no_other_leader_during_the_lease() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        for _ in 0..10 {
            let leader = cluster.active().await;
            let (responsive, cut) = (leader % 3 + 1, (leader + 1) % 3 + 1);
            // This voter is cut off from the leader only, so it keeps campaigning.
            cluster.cut_off(cut);
            cluster.network.cut.lock().retain(|(a, b)| [a.0, b.0].contains(&leader));
            let pause = Rt::thread_rng().random_range(800..1500);
            Rt::sleep(Duration::from_millis(pause)).await;
            assert_eq!(cluster.active().await, leader, "a majority responds to it");
            cluster.kill(responsive).await;
            cluster.start(responsive).await;
            cluster.cut_off(leader);
            cluster.watch(3).await;
            cluster.restore_links();
            cluster.watch(2).await;
        }
    });
}

/// If each lapse between two responses reset the sessions, a dead broker would never be fenced.
#[test]
fn a_controller_with_a_lapsing_lease_still_detects_a_dead_broker() {
    for (one_way, one_is_away) in [((80, 120), false), ((115, 120), false), ((0, 100), true)] {
        simulate(|| async {
            let cluster = Cluster::formed(3).await;
            cluster.write(1).await;
            let leader = cluster.active().await;
            let voter = cluster.voter(leader);
            let term = voter.status().leadership.term;
            let (alive, surviving, dying) = (Arc::default(), NodeId(8), NodeId(9));
            let fenced = |id| voter.image().cluster.broker(id).is_none_or(|broker| broker.fenced);
            for id in [surviving, dying] {
                cluster.start_broker(id, &alive).await;
                cluster.until("it is unfenced", || (!fenced(id)).then_some(())).await;
            }
            if one_is_away {
                cluster.kill(leader % 3 + 1).await;
            }
            cluster.set_latency(one_way, 0);
            let mut lapses = 0;
            let mut was_active = true;
            for _ in 0..4000 {
                let leadership = voter.leadership().borrow().clone();
                assert!(leadership.is_controller && leadership.term == term, "{one_way:?}: {leadership:?}");
                assert!(!fenced(surviving) && !fenced(dying), "both send heartbeats");
                lapses += u32::from(was_active && !leadership.active);
                was_active = leadership.active;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            println!("{one_way:?}, one away: {one_is_away}: {lapses} lapses in 20 s");
            alive.lock().remove(&dying);
            cluster.until("its session ends", || fenced(dying).then_some(())).await;
            assert!(!fenced(surviving));
            assert_eq!(voter.status().leadership.term, term);
            alive.lock().clear();
        });
    }
}

/// Network jitter, late tasks, and both. Each runs for `ROOKERY_SIM_CALM_SECONDS` (default 60).
#[test]
fn jitter_and_a_busy_machine_do_not_change_the_controller() {
    let seconds = std::env::var("ROOKERY_SIM_CALM_SECONDS").ok().and_then(|s| s.parse().ok()).unwrap_or(60);
    for (one_way, late) in [((0, 100), 0), ((0, 1), 100), ((0, 50), 50)] {
        simulate(|| async {
            let cluster = Cluster::formed(3).await;
            cluster.write(1).await;
            let term = cluster.voter(cluster.active().await).status().leadership.term;
            cluster.set_latency(one_way, late);
            let samples = cluster.watch(seconds).await;
            println!("{one_way:?} {late}: {samples:?}");
            assert_eq!(samples.terms, [term].into(), "{one_way:?} {late}");
        });
    }
}

/// Each leader stalls for a second soon after its election. Without backoff, each stall ends a
/// term.
#[test]
fn stalling_leaders_do_not_cause_endless_elections() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        let mut terms = BTreeSet::new();
        for _ in 0..12 {
            cluster.cut_off(cluster.active().await);
            Rt::sleep(Duration::from_secs(1)).await;
            cluster.restore_links();
            cluster.active().await;
            terms.extend(cluster.watch(1).await.terms);
            Rt::sleep(Duration::from_millis(200)).await;
        }
        assert!(terms.len() <= 8, "{terms:?}");
        // The backoff is bounded, even while the leader probes.
        let deaf = cluster.active().await;
        cluster.network.cut.lock().extend((1..=3).map(|other| (NodeId(other), NodeId(deaf))));
        let cut = tokio::time::Instant::now();
        cluster.next_active(deaf, 0).await;
        assert!(cut.elapsed() < Duration::from_secs(7), "{:?}", cut.elapsed());
    });
}

#[test]
fn a_voter_that_lost_synced_entries_catches_up_from_the_same_leader() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let leader = cluster.active().await;
        let (liar, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        let term = cluster.voter(leader).status().leadership.term;
        cluster.machines[&NodeId(liar)].disk.lie_about_sync();
        cluster.write(2).await;
        cluster.agree(2).await;
        cluster.watch(1).await;
        cluster.kill(liar).await;
        cluster.start(liar).await;
        cluster.agree(2).await;
        cluster.kill(other).await;
        cluster.write(3).await;
        assert_eq!(cluster.watch(1).await.terms, [term].into());
    });
}

#[test]
fn a_leader_that_can_send_but_not_hear_does_not_block_the_others() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        for other in (1..=3).filter(|i| *i != old) {
            cluster.network.cut.lock().insert((NodeId(other), NodeId(old)));
        }
        // A batch is in flight. It is resent repeatedly, and renews the other voters' lease each
        // time.
        let deaf = cluster.voter(old);
        let outcome = Rt::spawn(async move { deaf.submit(set(4)).await });
        let cut = tokio::time::Instant::now();
        let new = cluster.next_active(old, term).await;
        assert!(cut.elapsed() < Duration::from_secs(3), "{:?}", cut.elapsed());
        cluster.voter(new).submit(set(5)).await.expect("the majority goes on");
        cluster.restore_links();
        let outcome = outcome.await.expect("no panic");
        assert!(matches!(outcome, Ok(_) | Err(QuorumError::NotController(_))), "{outcome:?}");
        cluster.agree(5).await;
    });
}

#[test]
fn a_leader_whose_disk_fails_resigns_and_reopens_without_a_restart() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        let old = cluster.active().await;
        let term = cluster.voter(old).status().leadership.term;
        let disk = cluster.machines[&NodeId(old)].disk.clone();
        disk.set_fault(Some(Box::new(|_, _| Err(QuorumStorageError::DiskFull("no space left".into())))));
        let _ = Rt::timeout(Duration::from_secs(1), cluster.voter(old).submit(set(2))).await;
        cluster.until("a failure", || cluster.voter(old).failure()).await;
        cluster.next_active(old, term).await;
        cluster.write(3).await;
        let old_leader = cluster.voter(old);
        assert!(
            matches!(old_leader.disk_failure(), Some(QuorumStorageError::DiskFull(_))),
            "{:?}",
            old_leader.disk_failure()
        );
        let published = old_leader.image();
        let mut images = old_leader.images();
        images.mark_unchanged();
        old_leader.stop().await;
        let controller = || Controller::new(ControllerConfig::default(), [8; 32]);
        let reopened = old_leader.reopen(Box::new(disk.open()), controller()).await;
        assert!(
            reopened.is_err() || cluster.until("it fails again", || old_leader.failure()).await.contains("no space")
        );
        assert_eq!(old_leader.image(), published, "what was published stays");
        old_leader.stop().await;
        // An observer keeps the image current meanwhile.
        let observer = old_leader.observe().expect("others vote");
        assert_eq!(value_of(&images.wait_for(|image| value_of(image) == Some(3)).await.expect("runs")), Some(3));
        disk.set_fault(None);
        old_leader.reopen(Box::new(disk.open()), controller()).await.expect("there is space");
        assert_eq!((old_leader.failure(), old_leader.disk_failure()), (None, None));
        cluster.write(4).await;
        cluster.agree(4).await;
        observer.stop().await;
        // Its own log resumes, and the recorder sees no image out of order.
        cluster.write(5).await;
        cluster.agree(5).await;
        cluster
            .until("its own log has it", || (old_leader.status().applied >= old_leader.image().offset).then_some(()))
            .await;
    });
}

#[test]
fn a_full_disk_during_a_snapshot_is_a_disk_failure() {
    simulate(|| async {
        let cluster = Cluster::formed_with(1, |config| config.snapshot_after = 5).await;
        cluster.machines[&NodeId(1)].snapshots.refuse(Some(std::io::ErrorKind::StorageFull));
        for value in 0.. {
            let _ = Rt::timeout(Duration::from_secs(1), cluster.voter(1).submit(set(value))).await;
            if cluster.voter(1).failure().is_some() {
                break;
            }
        }
        let voter = cluster.voter(1);
        assert!(matches!(voter.disk_failure(), Some(QuorumStorageError::DiskFull(_))), "{:?}", voter.failure());
        voter.stop().await;
        cluster.machines[&NodeId(1)].snapshots.refuse(None);
        let controller = Controller::new(ControllerConfig::default(), [8; 32]);
        voter.reopen(Box::new(cluster.machines[&NodeId(1)].disk.open()), controller).await.expect("there is space");
        cluster.write(77).await;
    });
}

/// Carries requests between voters on real threads.
#[derive(Clone, Default)]
struct Threads(Arc<Mutex<BTreeMap<NodeId, MetadataQuorum>>>);

impl QuorumTransport for Threads {
    fn call<'a>(
        &'a self,
        to: NodeId,
        _: &'a QuorumNode,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TransportError>> {
        async move {
            let voter = self.0.lock().get(&to).cloned();
            let voter = voter.ok_or_else(|| TransportError::Unreachable("connection refused".into()))?;
            Ok(voter.handle(request).await)
        }
        .boxed()
    }
}

/// Three voters with real disk threads, to test disks that hang without returning an error.
struct OnThreads {
    network: Threads,
    disks: BTreeMap<NodeId, MemoryDisk>,
    _snapshots: tempfile::TempDir,
}

fn new_controller() -> Controller {
    Controller::new(ControllerConfig::default(), [7; 32])
}

impl OnThreads {
    async fn start() -> Self {
        let (network, snapshots) = (Threads::default(), tempfile::tempdir().expect("a directory"));
        let disks: BTreeMap<NodeId, MemoryDisk> = (1..=3).map(|i| (NodeId(i), MemoryDisk::new())).collect();
        let voters: BTreeMap<NodeId, QuorumNode> = disks.keys().map(|id| (*id, QuorumNode::default())).collect();
        for (id, disk) in &disks {
            let me = QuorumNodeId { node_id: *id, directory_id: DirectoryId::random() };
            let parts = QuorumParts {
                config: QuorumConfig {
                    heartbeat: Duration::from_millis(100),
                    election_min: Duration::from_millis(300),
                    election_max: Duration::from_millis(600),
                    ..QuorumConfig::new(me, voters.clone(), ClusterId::random())
                },
                storage: Box::new(disk.open()),
                snapshots: Arc::new(SnapshotFiles::open(snapshots.path().join(id.to_string())).expect("opens")),
                transport: Arc::new(network.clone()),
                publishers: vec![Arc::new(Recorder::default())],
                controller: new_controller(),
            };
            let voter = MetadataQuorum::start(parts).await.expect("starts");
            network.0.lock().insert(*id, voter);
        }
        Self { network, disks, _snapshots: snapshots }
    }

    fn all(&self) -> Vec<MetadataQuorum> {
        self.network.0.lock().values().cloned().collect()
    }

    /// Blocks the disk until the returned sender is dropped.
    fn freeze(&self, id: NodeId) -> std::sync::mpsc::Sender<()> {
        let (thaw, frozen) = std::sync::mpsc::channel::<()>();
        let mut frozen = Some(frozen);
        self.disks[&id].set_fault(Some(Box::new(move |_, _| {
            let _ = frozen.take().map(|frozen| frozen.recv());
            Ok(())
        })));
        thaw
    }

    async fn within(&self, what: &str, condition: impl Fn() -> bool) {
        let waiting = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap_or_else(|_| panic!("never: {what}"));
    }

    /// Writes through an active controller other than `not`. Retries, because a stalled machine can
    /// let the lease expire.
    async fn write(&self, value: u64, not: Option<NodeId>) -> MetadataQuorum {
        loop {
            let active = self.all().into_iter().find(|v| v.is_active() && Some(v.status().me.node_id) != not);
            if let Some(active) = active
                && let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(1), active.submit(set(value))).await
            {
                return active;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn stop(&self) {
        for voter in self.all() {
            voter.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_resigns_when_its_disk_hangs() {
    let cluster = OnThreads::start().await;
    let old = cluster.write(1, None).await;
    let id = old.status().me.node_id;

    let thaw = cluster.freeze(id);
    let _ = tokio::time::timeout(Duration::from_secs(1), old.submit(set(2))).await;
    cluster.within("it gives up", || old.failure().is_some_and(|why| why.contains("is stalled"))).await;
    assert!(matches!(old.disk_failure(), Some(QuorumStorageError::Io(_))));
    let stopping = tokio::spawn({
        let old = old.clone();
        async move { old.stop().await }
    });
    cluster.write(3, Some(id)).await;
    assert!(!stopping.is_finished(), "the disk still has a write of it");

    drop(thaw);
    stopping.await.expect("stopped");
    old.reopen(Box::new(cluster.disks[&id].open()), new_controller()).await.expect("the disk has recovered");
    cluster.write(4, None).await;
    cluster.within("all agree", || cluster.all().iter().all(|v| value_of(&v.image()) == Some(4))).await;
    assert_eq!(old.failure(), None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_follower_with_a_hung_disk_learns_of_the_new_leader() {
    let cluster = OnThreads::start().await;
    let active = cluster.write(1, None).await.status().me.node_id;
    cluster.within("all agree", || cluster.all().iter().all(|v| value_of(&v.image()) == Some(1))).await;
    let hung = cluster.all().into_iter().find(|v| v.status().me.node_id != active).expect("one of three");
    cluster.within("its disk is idle", || hung.disk_stall().is_zero()).await;

    let thaw = cluster.freeze(hung.status().me.node_id);
    cluster.write(2, None).await;
    cluster.within("a disk stall", || hung.disk_stall() > Duration::from_millis(100)).await;
    // The stalled write blocks replication to this follower.
    for value in 3..20 {
        cluster.write(value, Some(hung.status().me.node_id)).await;
        cluster.within("its image advances", || value_of(&hung.image()) == Some(value)).await;
    }
    assert_eq!(hung.failure(), None, "a follower goes on when its disk does");

    drop(thaw);
    cluster.within("its own log comes as far", || hung.status().applied >= hung.image().offset).await;
    cluster.within("its disk is idle", || hung.disk_stall().is_zero()).await;
    cluster.write(20, None).await;
    cluster.within("all agree", || cluster.all().iter().all(|v| value_of(&v.image()) == Some(20))).await;
    cluster.stop().await;
}

#[test]
fn a_node_that_cannot_store_its_formation_fails_with_the_cause() {
    simulate(|| async {
        let cluster = Cluster::new(3);
        let full = |batch: &[LogWrite], _| {
            let formation = |write: &LogWrite| matches!(write, LogWrite::Put { key: MetaKey::Formation, .. });
            let full = batch.iter().any(formation);
            if full { Err(QuorumStorageError::DiskFull("no space left".into())) } else { Ok(()) }
        };
        for i in 1..=3 {
            if i != 3 {
                cluster.machines[&NodeId(i)].disk.set_fault(Some(Box::new(full)));
            }
            cluster.start(i).await;
        }
        // The coordinator fails first, because it stores the set before proposing it.
        let why = cluster.until("a failure", || cluster.voter(1).failure()).await;
        assert!(why.contains("no space left"), "{why}");
        assert_eq!(cluster.voter(1).formation().borrow().why, why);
        assert_eq!(cluster.voter(3).failure(), None, "its disk works, so it waits");

        // Another voter fails when it cannot store the proposal.
        let failed = cluster.network.running.lock().remove(&NodeId(1)).expect("runs");
        failed.stop().await;
        cluster.machines[&NodeId(1)].disk.set_fault(None);
        cluster.start(1).await;
        let why = cluster.until("a failure", || cluster.voter(2).failure()).await;
        assert!(why.contains("no space left"), "{why}");

        let failed = cluster.network.running.lock().remove(&NodeId(2)).expect("runs");
        failed.stop().await;
        cluster.machines[&NodeId(2)].disk.set_fault(None);
        cluster.start(2).await;
        cluster.write(1).await;
        cluster.agree(1).await;
    });
}

#[test]
fn an_undecodable_entry_stops_the_node() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        cluster.write(1).await;
        cluster.agree(1).await;
        let active = cluster.voter(cluster.active().await);
        active.raft().write(Decision(Bytes::from_static(b"\xffnot records"))).await.expect("sent");
        // Every node stops that learns of the commit; the last one cannot learn of it without a
        // leader.
        let stopped = || cluster.running().iter().filter_map(Voter::failure).collect::<Vec<_>>();
        let why = cluster.until("two stop", || Some(stopped()).filter(|why| why.len() >= 2)).await;
        assert!(why.iter().all(|why| why.contains("cannot be applied")), "{why:?}");
        let images = cluster.running().into_iter().map(|v| v.image());
        assert!(images.into_iter().all(|image| value_of(&image) == Some(1)), "nothing of it was published");
        assert!(matches!(active.submit(set(2)).await, Err(QuorumError::Stopped(_) | QuorumError::NotController(_))));
    });
}

#[test]
fn a_request_of_another_cluster_or_of_garbage_changes_nothing() {
    simulate(|| async {
        let cluster = Cluster::formed(3).await;
        let voter = cluster.voter(1);
        let vote = super::types::VoteValue::new(1_000_000, cluster.id(2));
        let request = Request::Vote { vote, last: None, transfer: true, pre: false };
        let foreign = ClusterId(Uuid::from_u128(4711));
        for cluster_id in [foreign, ClusterId::NONE] {
            let envelope = Envelope { cluster_id, target: cluster.id(1), sender: cluster.id(2) };
            let reply = Reply::open(voter.handle(envelope.seal(&request, None)).await).expect("a reply");
            assert!(matches!(reply, Reply::Refused(Refused::Cluster(_))), "{reply:?}");
        }
        let envelope = Envelope { cluster_id: foreign, target: cluster.id(1), sender: cluster.id(2) };
        let bytes = envelope.seal(&request, None);
        for n in 0..bytes.len() {
            let reply = Reply::open(voter.handle(bytes.slice(..n)).await).expect("a reply");
            assert!(matches!(reply, Reply::Refused(_)), "{n} bytes: {reply:?}");
        }
        assert!(voter.status().leadership.term < 1_000_000);
        assert!(!request.to_bytes().is_empty());
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_runs_on_threads_and_files_and_reopens_them_in_the_process() {
    let directory = tempfile::tempdir().expect("a directory");
    let disk = MemoryDisk::new();
    let me = QuorumNodeId { node_id: NodeId(1), directory_id: DirectoryId::random() };
    let network = Arc::new(TestNetwork::default());
    for round in 1..=3 {
        let voters = BTreeMap::from([(NodeId(1), QuorumNode::default())]);
        let mut config = QuorumConfig::new(me, voters, ClusterId::random());
        config.snapshot_after = 10;
        let parts = QuorumParts {
            config,
            storage: Box::new(disk.open()),
            snapshots: Arc::new(SnapshotFiles::open(directory.path()).expect("opens")),
            transport: Arc::new(Wire { from: NodeId(1), network: network.clone() }),
            publishers: Vec::new(),
            controller: Controller::new(ControllerConfig::default(), [7; 32]),
        };
        let voter: MetadataQuorum = MetadataQuorum::start(parts).await.expect("starts");
        voter.leadership().wait_for(|l| l.active).await.expect("leads");
        // The last value of the previous round: (round - 1) * 100 + 19.
        assert_eq!(value_of(&voter.image()), (round > 1).then_some(round * 100 - 81));
        for value in 0..20 {
            // On real time a stalled machine lets the lease run out; callers try again.
            while let Err(error) = voter.submit(set(round * 100 + value)).await {
                assert!(matches!(error, QuorumError::NotController(_)), "{error}");
                tokio::task::yield_now().await;
            }
        }
        // Stopping would discard a snapshot that is still being written.
        while !directory.path().join("metadata.snapshot").exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        voter.stop().await;
        assert!(matches!(voter.submit(set(0)).await, Err(QuorumError::Stopped(_) | QuorumError::NotController(_))));
    }
}
