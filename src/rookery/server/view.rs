//! What the admin API shows of a node, at every stage of its start.

use super::broker_role::BrokerRole;
use super::context::NodeContext;
use super::controller_watch::{ControllerWatch, RESPONSE_TIMEOUT};
use super::declared::ApplyStatus;
use super::disk::Disk;
use super::free_space::FreeSpace;
use super::isr_rejoin::IsrRejoin;
use super::metadata_stalls::exclusion;
use super::node_metrics;
use super::process_metrics;
use super::quorum_membership::waiting_to_rejoin;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use rookery_admin::why::Scene;
use rookery_admin::{ClusterStatus, ClusterView, NodeView};
use rookery_base::findings::{Severity, Source};
use rookery_base::stalls::Stalls;
use rookery_base::state_budget::StateBudget;
use rookery_broker::{BrokerState, ControllerChannel, Lifecycle, LocalMetadata, Metadata, MetadataCell, QuorumAdmin};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_gossip::{Liveness, MembershipView};
use rookery_kafka::clients::Clients;
use rookery_mirror::MirrorService;
use rookery_peer::PeerOverload;
use rookery_raft::controller::VoterFeatures;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::config_def::words::counted;
use rookery_registry::Registry;
use rookery_replica::ReplicaManager;
use rookery_security::Security;
use rookery_share::manager::ShareManager;
use rookery_storage::DataDirectory;
use rookery_storage::disk_space::SpaceReading;
use rookery_storage::open_files::ListenerShares;
use rookery_tiering::Tiering;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// A commit that is pending for longer is shown as a disk stall. The controller moves leaderships
/// at about that time.
const STALL_REPORTED_AFTER: Duration = Duration::from_secs(1);

/// A node's state for the admin API. The parts that have not started yet are empty.
pub struct View {
    pub node: NodeId,
    pub is_broker: bool,
    /// Whether `rookery quorum rebuild` has replaced its metadata log.
    pub was_rebuilt: bool,
    pub(super) security: Arc<Security>,
    pub(super) log_dirs: Vec<PathBuf>,
    pub metadata: MetadataCell,
    pub admin: QuorumAdmin,
    channel: ControllerChannel,
    pub(super) stalls: Stalls,
    pub(super) clients: Arc<Clients>,
    pub(super) mirrors: Arc<MirrorService>,
    pub(super) tiering: Option<Arc<Tiering>>,
    pub(super) schemas: Arc<Registry>,
    pub controller_watch: ControllerWatch,
    pub isr_rejoin: IsrRejoin,
    /// The progress of `apply.files`.
    pub(super) applying: ApplyStatus,
    pub broker: OnceLock<watch::Receiver<BrokerState>>,
    /// Whether the data directory has stored the cluster id, which `quorum recover` needs.
    pub is_bound: AtomicBool,
    /// Whether the Kafka listeners accept connections. The broker can be unfenced before they do.
    pub is_listening: AtomicBool,
    pub replicas: OnceLock<Arc<ReplicaManager>>,
    pub groups: OnceLock<Arc<GroupCoordinator<ReplicaLog>>>,
    pub(super) shares: OnceLock<Arc<ShareManager>>,
    pub state_budgets: OnceLock<[StateBudget; 4]>,
    pub gossip: OnceLock<watch::Receiver<Arc<MembershipView>>>,
    pub(super) peer_overload: OnceLock<PeerOverload>,
    pub space: watch::Receiver<SpaceReading>,
    /// Replaces `space` once all log directories are open.
    broker_space: OnceLock<watch::Receiver<SpaceReading>>,
    /// Why a store is not open yet, while it waits for something.
    pub obstacle: watch::Receiver<Option<String>>,
    pub prometheus: PrometheusHandle,
}

impl View {
    /// The view of a node whose roles have not started.
    pub fn new(node: &NodeContext, disk: &Disk, directory: &DataDirectory, prometheus: PrometheusHandle) -> Self {
        Self {
            node: node.config.node_id,
            is_broker: node.config.is_broker,
            was_rebuilt: !directory.former_ids().is_empty(),
            security: node.security.clone(),
            log_dirs: node.config.log_dirs(),
            metadata: node.metadata.clone(),
            admin: node.quorum_admin.clone(),
            channel: node.controller_channel(),
            stalls: node.pool.stalls().clone(),
            clients: node.clients.table.clone(),
            mirrors: node.mirrors.clone(),
            tiering: node.tiering.clone(),
            schemas: node.schemas.clone(),
            controller_watch: Default::default(),
            isr_rejoin: Default::default(),
            applying: Default::default(),
            broker: OnceLock::new(),
            is_bound: AtomicBool::new(false),
            is_listening: AtomicBool::new(false),
            replicas: OnceLock::new(),
            groups: OnceLock::new(),
            shares: OnceLock::new(),
            state_budgets: OnceLock::new(),
            gossip: OnceLock::new(),
            peer_overload: OnceLock::new(),
            space: disk.space.reading(),
            broker_space: OnceLock::new(),
            obstacle: disk.obstacle.subscribe(),
            prometheus,
        }
    }

    /// Adds the broker role, once it has started.
    pub fn show_broker(&self, broker: &BrokerRole) {
        self.broker_space.get_or_init(|| broker.space.clone());
        self.state_budgets.get_or_init(|| broker.state_budgets.clone());
        self.broker.get_or_init(|| broker.state.clone());
        self.replicas.get_or_init(|| broker.replicas.clone());
        self.groups.get_or_init(|| broker.groups.clone());
        self.shares.get_or_init(|| broker.shares.clone());
    }

    /// Describes the node's lifecycle state.
    pub(super) fn state(&self) -> String {
        let broker = self.broker.get().map(|state| *state.borrow());
        match (broker, self.metadata.get()) {
            (Some(state), _) => state.describe().to_owned(),
            (None, None) => "opening the metadata log".to_owned(),
            (None, Some(LocalMetadata::Voter { quorum, .. })) if self.metadata.cluster_id().is_none() => {
                self.missing_vote().unwrap_or_else(|| quorum.formation().borrow().why.clone())
            }
            (None, Some(_)) if self.metadata.cluster_id().is_none() => "looking for the cluster".to_owned(),
            (None, Some(_)) if self.is_broker || !self.is_bound.load(Ordering::Acquire) => {
                "opening the data directory".to_owned()
            }
            (None, Some(_)) => "running".to_owned(),
        }
    }

    /// Why this node has no vote although the quorum counts on it.
    fn missing_vote(&self) -> Option<String> {
        let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() else { return None };
        let vote = quorum.no_vote().filter(|vote| vote.is_missed)?;
        Some(if self.was_rebuilt { waiting_to_rejoin(self.node) } else { vote.why })
    }

    /// The active controller, unless it responds neither to heartbeats nor to polls.
    fn responding_controller(&self) -> Option<NodeId> {
        let heartbeats_succeed = self.broker.get().is_some_and(|state| *state.borrow() == BrokerState::Running);
        self.metadata.controller().filter(|_| heartbeats_succeed || self.controller_watch.controller_responds())
    }

    /// Marks the broker-only nodes that fail a probe as suspect. Without a controller they are not
    /// fenced, and gossip on an isolated node suspects no other node.
    async fn probe_brokers(&self, scene: &mut Scene) {
        let brokers = scene.image.cluster.brokers().map(|broker| broker.id());
        let unchecked =
            brokers.filter(|id| *id != self.node && !scene.voters.contains_key(id) && !scene.is_unreachable(*id));
        let unchecked = unchecked.collect();
        let unreachable = self.admin.unreachable(unchecked).await;
        scene.liveness.extend(unreachable.into_iter().map(|id| (id, Liveness::Suspect)));
    }
}

impl NodeView for View {
    fn not_ready(&self) -> Vec<String> {
        // An *exclusion* keeps a node out of the quorum after a disk rollback.
        let mut reasons = Vec::from_iter(exclusion(&self.metadata));
        if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get()
            && let Some(failure) = quorum.failure()
        {
            reasons.push(format!(
                "the metadata log is offline, so this node cannot participate in the metadata quorum: {failure}"
            ));
        }
        if let Some(LocalMetadata::Voter { quorum, .. }) = self.metadata.get() {
            reasons.extend(self.missing_vote());
            let stalled = quorum.disk_stall();
            if stalled > STALL_REPORTED_AFTER && quorum.failure().is_none() {
                reasons.push(format!(
                    "the disk of the metadata log is stalled: no response for {stalled:.1?}; this node fetches \
                     metadata from the other voters"
                ));
            }
        }
        if self.responding_controller().is_none() {
            reasons.push("no active controller is known".to_owned());
        }
        let running = match self.broker.get() {
            Some(state) => *state.borrow() == BrokerState::Running,
            None => !self.is_broker && self.is_bound.load(Ordering::Acquire),
        };
        if !running {
            reasons.push(self.state());
            reasons.extend(self.stalls.cause_of(Lifecycle::registration_work()));
        } else if reasons.is_empty() && !self.is_broker && !self.has_caught_up() {
            reasons.push("catching up with the metadata log".to_owned());
        }
        if self.broker.get().is_some() && !self.is_listening.load(Ordering::Acquire) {
            reasons.push("the Kafka listeners are not open yet".to_owned());
        }
        if self.peer_overload.get().is_some_and(PeerOverload::is_refusing) {
            let ListenerShares { limit, peers, .. } = ListenerShares::current();
            reasons.push(format!(
                "this node refuses connections from other nodes: the limit of {limit} open files allows only {peers}; \
                 raise the hard limit (`ulimit -Hn`, --ulimit nofile of the container, or LimitNOFILE in systemd)"
            ));
        }
        reasons.extend(self.obstacle.borrow().clone());
        reasons.extend(self.applying.not_ready());
        reasons.extend(self.broker_space.get().unwrap_or(&self.space).borrow().trouble());
        if let Some(replicas) = self.replicas.get() {
            // A broker stays ready while one directory works. The others show as stalls.
            let online = replicas.stores().iter().flatten().filter(|store| store.is_online()).count();
            if let Some(failure) = replicas.store_failure().borrow().as_ref().filter(|_| online == 0) {
                reasons.push(format!("the data directory is offline: {failure}"));
            }
            let oldest = replicas
                .directories()
                .iter()
                .filter_map(|logs| logs.store().oldest_unfinished_commit_age())
                .max()
                .unwrap_or_default();
            if oldest > STALL_REPORTED_AFTER {
                reasons.push(format!(
                    "the disk of the data directory is stalled: a write has been pending for {oldest:.1?}"
                ));
            }
            let counts = replicas.counts();
            if counts.offline > 0 && (online == 0 || replicas.stores().len() == 1) {
                reasons.push(format!(
                    "this broker has {} of {} offline",
                    counts.offline,
                    counted(counts.replicas, "replica")
                ));
            }
        }
        reasons
    }

    fn not_in_sync(&self) -> Vec<String> {
        let reasons = self.not_ready();
        if !reasons.is_empty() || !self.is_broker {
            return reasons;
        }
        // A ready broker is unfenced, so it has applied its own registration.
        match self.isr_rejoin.pending(self.node, &self.metadata.image()) {
            0 => Vec::new(),
            pending => vec![format!("replicas on this node that have not rejoined their ISRs: {pending}")],
        }
    }

    fn warnings(&self) -> Vec<String> {
        let findings = self.findings().into_iter().filter(|finding| finding.severity() > Severity::Notice);
        findings.map(|finding| finding.to_string()).collect()
    }

    fn performance_warnings(&self) -> Vec<String> {
        self.sorting_findings().iter().map(ToString::to_string).collect()
    }

    fn scrub(&self) -> Option<serde_json::Value> {
        serde_json::to_value(self.replicas.get()?.scrub_status()).ok()
    }

    fn cluster(&self) -> BoxFuture<'_, ClusterView> {
        self.cluster_status().map(|status| status.view).boxed()
    }

    fn cluster_status(&self) -> BoxFuture<'_, ClusterStatus> {
        self.scene().map(|scene| self.status(&scene)).boxed()
    }

    fn voter_features(&self) -> BoxFuture<'_, VoterFeatures> {
        self.metadata.voter_features().boxed()
    }

    fn lagging_voters(&self) -> Vec<NodeId> {
        self.controller_watch.lagging_voters()
    }

    fn has_caught_up(&self) -> bool {
        // The listeners open once the broker has applied its own registration.
        self.is_listening.load(Ordering::Acquire)
            || (self.controller_watch.has_caught_up(&self.metadata.image()) && exclusion(&self.metadata).is_none())
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        self.channel.catch_up(RESPONSE_TIMEOUT).boxed()
    }

    fn metrics(&self, of_partitions: bool) -> BoxFuture<'_, String> {
        async move {
            node_metrics::measure(self);
            process_metrics::measure();
            let mut text = rookery_base::telemetry::render_metrics(&self.prometheus);
            text += &process_metrics::render_cpu_time();
            node_metrics::render_queue_metrics(self, &mut text);
            node_metrics::render_group_metrics(self, &mut text);
            node_metrics::render_paused_groups(self, &mut text).await;
            node_metrics::render_mirror_metrics(self, &mut text);
            node_metrics::render_schema_metrics(self, &mut text);
            node_metrics::render_tiering_metrics(self, &mut text);
            if of_partitions {
                node_metrics::render_partition_metrics(self, &mut text).await;
            }
            text
        }
        .boxed()
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    fn controller(&self) -> Option<NodeId> {
        self.metadata.controller()
    }

    fn live_peers(&self) -> Vec<(NodeId, std::net::SocketAddr)> {
        let Some(gossip) = self.gossip.get().map(|view| view.borrow().clone()) else { return Vec::new() };
        let alive = gossip.members.iter().filter(|(_, member)| member.liveness == Liveness::Alive);
        alive.map(|(id, member)| (*id, member.address)).collect()
    }

    fn scene(&self) -> BoxFuture<'_, Scene> {
        async move {
            let voters = self.admin.voters().await;
            let gossip = self.gossip.get().map(|view| view.borrow().clone());
            let mut scene = Scene {
                node: self.node,
                image: self.metadata.image(),
                controller: self.responding_controller(),
                voters,
                liveness: gossip.iter().flat_map(|view| &view.members).map(|(id, m)| (*id, m.liveness)).collect(),
            };
            if scene.controller.is_none() || scene.has_lost_majority() {
                self.probe_brokers(&mut scene).await;
            }
            scene
        }
        .boxed()
    }
}
