//! [`NodeContext`]: the handles that the broker role and the metadata role of a node share.

use super::addresses::Addresses;
use super::clients::NodeClients;
use super::clock::GuardedClock;
use super::tasks::Tasks;
use super::{LatePublishers, NodeClock, settings};
use rookery_admin::groups::rpc::GroupSummaries;
use rookery_admin::history::History;
use rookery_admin::recovery::rpc::RecoveryService;
use rookery_admin::support_bundle::reports::Reporter;
use rookery_balancer::Balancer;
use rookery_base::config::ServerConfig;
use rookery_base::config::remote::RemoteSettings;
use rookery_broker::{ControllerChannel, Departures, MetadataCell, QuorumAdmin};
use rookery_client::envelope::EnvelopeService;
use rookery_coordinator::transaction::TransactionService;
use rookery_mirror::{MirrorParts, MirrorService};
use rookery_peer::{AddressBook, LocalIdentity, PeerEvents, PeerIdentity, PeerPool};
use rookery_raft::ids::{DirectoryId, QuorumNodeId};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::BucketSettings;
use rookery_registry::{Registry, RegistryParts};
use rookery_remote::Bucket;
use rookery_replica::{Decompressors, ReplicaLane};
use rookery_security::Security;
use rookery_share::rpc::ShareRouter;
use rookery_tiering::{Tiering, TieringParts};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The handles that exist before any role starts. The roles fill `metadata`, `publishers`,
/// `replica_lane`, `transaction_service` and `share_router`, so the peer listener can serve from
/// the start.
pub struct NodeContext {
    pub config: Arc<ServerConfig>,
    pub security: Arc<Security>,
    pub clock: NodeClock,
    pub tasks: Tasks,
    pub identity: LocalIdentity,
    /// The directory ids of this node's earlier metadata logs.
    pub former_ids: Vec<DirectoryId>,
    pub addresses: Arc<Addresses>,
    pub peer_events: PeerEvents,
    pub pool: PeerPool,
    pub metadata: MetadataCell,
    pub quorum_admin: QuorumAdmin,
    pub publishers: Arc<LatePublishers>,
    /// The peer-port endpoint for the requests of other brokers' replicas.
    pub replica_lane: ReplicaLane,
    pub transaction_service: Arc<TransactionService>,
    pub group_summaries: Arc<GroupSummaries>,
    pub share_router: Arc<ShareRouter>,
    pub balancer: Balancer,
    pub history: History,
    pub clients: Arc<NodeClients>,
    pub reporter: Reporter,
    /// Serves the Kafka requests that another component, such as the HTTP API, sends on behalf of a
    /// principal.
    pub envelopes: Arc<EnvelopeService>,
    pub mirrors: Arc<MirrorService>,
    pub schemas: Arc<Registry>,
    /// Set by [`Self::attach_bucket`].
    pub tiering: Option<Arc<Tiering>>,
    pub departures: Arc<Departures>,
    /// Decompression memory, shared by the broker and the HTTP API.
    pub decompressors: Decompressors,
}

impl NodeContext {
    /// `make_pool` chooses the transport to other nodes: TCP or the simulated network.
    pub fn new(
        config: ServerConfig,
        security: Arc<Security>,
        identity: PeerIdentity,
        control: Handle,
        make_pool: impl FnOnce(LocalIdentity, AddressBook, PeerEvents) -> PeerPool,
    ) -> Self {
        let identity = LocalIdentity::new(identity);
        let addresses = AddressBook::new();
        let peer_events = PeerEvents::new();
        let pool = make_pool(identity.clone(), addresses.clone(), peer_events.clone());
        let metadata = MetadataCell::default();
        let voters = settings::listed_voters(&config);
        let tasks = Tasks::new(control);
        let departures = Departures::new();
        let following = departures.clone().follow(peer_events.subscribe(), tasks.stop_token());
        tasks.spawn_vital_on_control("the broker departure monitor", following);
        tasks.spawn(security.sasl.clone().run(tasks.stop_token()));
        if let Some(oidc) = security.oidc.clone() {
            tasks.spawn(oidc.run(tasks.stop_token()));
        }
        let clock = NodeClock::start();
        // Nothing may expire by time until `spawn_clock_monitor` has checked the wall clock.
        pool.stalls().clock().pause();
        let share_memory = config.limits.memory.share_groups();
        let config = Arc::new(config);
        let envelopes = Arc::new(EnvelopeService::default());
        let decompressors = Decompressors::new(config.limits.memory.decompression);
        let replica_lane = ReplicaLane::default();
        let (schemas, registry_task) = Registry::new(RegistryParts {
            node: config.node_id,
            images: watch::Sender::new(MetadataImage::empty()),
            controller: ControllerChannel::new(config.node_id, Arc::new(metadata.clone()), pool.clone()),
            pool: pool.dedicated("schemas"),
            replicas: replica_lane.clone(),
            clock: Arc::new(clock),
            decompressors: decompressors.clone(),
            replication_factor: config.groups.offsets_replication_factor,
            bytes_max: config.limits.memory.schemas(&config.settings).expect("ServerConfig has checked the limit"),
            cache_bytes: config.limits.memory.schema_cache(),
            stop: tasks.stop_token(),
        });
        tasks.spawn_vital("the schema registry", registry_task);
        Self {
            mirrors: MirrorService::new(MirrorParts {
                config: config.clone(),
                metadata: Arc::new(metadata.clone()),
                pool: pool.clone(),
                envelopes: envelopes.clone(),
                clock: Arc::new(clock),
                decompressors: decompressors.clone(),
                audit: security.audit.clone(),
                sasl: security.sasl.clone(),
            }),
            group_summaries: GroupSummaries::new(config.node_id),
            share_router: ShareRouter::new(
                config.node_id,
                Arc::new(metadata.clone()),
                &pool,
                Arc::new(clock),
                share_memory,
            ),
            balancer: Balancer::new(config.node_id, Arc::new(metadata.clone()), &pool),
            history: History::new(config.node_id, &pool, config.limits.memory.history()),
            reporter: Reporter::new(config.clone()),
            clients: NodeClients::new(config.node_id, metadata.clone()),
            quorum_admin: QuorumAdmin::new(config.node_id, voters, metadata.clone(), pool.clone()),
            decompressors,
            transaction_service: Arc::new(TransactionService::new(config.limits.memory.transaction_coordinator())),
            addresses: Arc::new(Addresses::new(config.node_id, addresses)),
            former_ids: Vec::new(),
            tiering: None,
            config,
            security,
            clock,
            publishers: Arc::default(),
            envelopes,
            schemas,
            replica_lane,
            tasks,
            identity,
            peer_events,
            pool,
            metadata,
            departures,
        }
    }

    /// Enables tiered storage. Call it before the peer listener and the roles start.
    pub fn attach_bucket(&mut self, settings: RemoteSettings, bucket: Bucket) {
        self.tiering = Some(Tiering::new(TieringParts {
            config: self.config.clone(),
            metadata: Arc::new(self.metadata.clone()),
            pool: self.pool.clone(),
            clock: self.guarded_clock(),
            settings,
            bucket,
        }));
    }

    pub(super) fn guarded_clock(&self) -> Arc<GuardedClock> {
        Arc::new(GuardedClock { clock: self.clock, guard: self.pool.stalls().clock().clone() })
    }

    /// Starts the clock monitor after `caught_up`, which completes once the metadata is current.
    /// Nothing expires by time before that.
    pub(super) fn spawn_clock_monitor(&self, caught_up: impl Future<Output = ()> + Send + 'static) {
        let monitor = rookery_broker::clock_monitor::run(self.config.node_id, self.metadata.clone(), self.pool.clone());
        self.tasks.spawn_endless("the clock monitor", async move {
            caught_up.await;
            monitor.await;
        });
    }

    /// Starts tiered storage, if enabled. Call it once the cluster id is known. Neither a start nor
    /// a shutdown waits for the bucket.
    pub fn spawn_tiering(&self) {
        if let Some(tiering) = self.tiering.clone() {
            self.tasks.spawn_endless("the tiered storage task", tiering.run());
        }
    }

    /// The tiered storage settings that this node's controller needs.
    pub(super) fn bucket_settings(&self) -> Option<BucketSettings> {
        let tiers_new_topics = self.tiering.as_ref()?.settings.tier_new_topics;
        Some(BucketSettings { tiers_new_topics, topic_configs: self.config.topic_configs.clone() })
    }

    pub fn quorum_id(&self) -> QuorumNodeId {
        QuorumNodeId { node_id: self.config.node_id, directory_id: self.identity.current().directory_id }
    }

    /// Reports this node's metadata and unknown logs for a quorum recovery.
    pub(super) fn recovery_service(&self) -> RecoveryService {
        RecoveryService {
            metadata: self.metadata.clone(),
            replicas: self.replica_lane.clone(),
            node: self.config.node_id,
        }
    }

    pub fn controller_channel(&self) -> ControllerChannel {
        ControllerChannel::new(self.config.node_id, Arc::new(self.metadata.clone()), self.pool.clone())
    }
}
