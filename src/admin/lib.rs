//! The HTTP admin API.
//!
//! It serves JSON to operators and probes, with errors as problem documents (RFC 9457). It renders
//! the node's state ([`NodeView`]) and forwards an operator's commands ([`NodeActions`]); it makes
//! no decisions itself.
//!
//! | routes | module | subject |
//! |---|---|---|
//! | `/v3` | `v3` | topics, configs, groups and records, as in Confluent's REST API |
//! | `/v3/…/share-groups` | `v3`, `queues` | receive, acknowledge, inspect and redrive |
//! | `/topics` | `v3::v2` | produce and topic listing, as in the REST Proxy's API v2 |
//! | `/subjects`, `/schemas`, …, `/admin/v1/schemas` | `registry` | the schema registry |
//! | `/health`, `/metrics` | `probes` | this node's readiness and metrics |
//! | `/admin/v1/{scrub,log/level}` | `node` | operations on this node |
//! | `/admin/v1/{cluster,brokers}` | `cluster` | nodes, controller and unhealthy partitions |
//! | `/admin/v1/{events,why}` | `events`, [`why`] | the event log, and explanations |
//! | `/admin/v1/quorum` | `quorum`, `voters` | positions in the metadata log; voter changes |
//! | `/admin/v1/topics` | `topics` | health, sizes and traffic of topics and partitions |
//! | `/admin/v1/clients` | `clients` | who is connected and what it does; closing connections |
//! | `/admin/v1/storage` | `storage` | disk usage of the brokers |
//! | `/admin/v1/health` | `health` | what has failed, and what would not survive a failure |
//! | `/admin/v1/live` | `live` | the state of nodes and replication, for polling |
//! | `/admin/v1/history` | `history` | the last hour of throughput, latency and lag |
//! | `/admin/v1/balancer` | `balancer` | the balancer's status and plans; maintenance mode |
//! | `/admin/v1/brokers/{id}/replicas` | `broker_replicas` | a broker's replicas and their roles |
//! | `/admin/v1/mirrors` | `mirrors` | copies of another cluster's topics |
//! | `/admin/v1/tiering` | `tiering` | tiered storage, restore points and topic restores |
//! | `/admin/v1/groups` | `groups` | groups with their lag; offset resets and deletion |
//! | `/admin/v1/previews` | `previews` | what a config change, a deletion or a reset would lose |
//! | `/admin/v1/leaders` | `elections` | manual leader elections |
//! | `/admin/v1/reassignments`, `/admin/v1/brokers/{id}` | `moves` | reassignments and drains |
//! | `/admin/v1/{,blocking-}transactions` | `transactions` | open and hanging transactions |
//! | `/admin/v1/audit` | `audit` | the audit logs of all nodes |
//! | `/admin/v1/quorum/recovery` | `recovery` | unknown logs after a quorum recovery; its end |
//! | `/admin/v1/upgrade` | `upgrade` | the state of an upgrade, and its finalization |
//! | `/admin/v1/support-bundle` | `support_bundle` | an archive that describes all nodes |
//! | `/admin/v1/{login,logout,whoami}` | `access` | sessions |
//! | `/admin/v1/{users,quotas,acls,security}` | `security` | users, quotas and access checks |
//! | `/openapi.json` | `openapi` | the description of every route |
//! | `/`, `/console` | `console` | the web console's files, which pass only `guard` |
//!
//! # The path of a request
//!
//! 1. `guard` refuses requests from foreign web pages.
//! 2. `access` authenticates the request, checks the ACLs for its route and attaches a `Caller`.
//!    It responds with 503 while the node lacks the metadata that the route needs.
//! 3. `bounds`, `body`, `memory` and `fairness` limit what one client can take from the others.
//! 4. The route acts through its `Caller`. It reads what it can from the node's metadata, and sends
//!    Kafka requests for the rest (`kafka`, `producers`). So any node serves any request, and
//!    validation exists once, in the Kafka handlers. Only the delivery state of share groups, for
//!    which Kafka has no sessionless API, is reached by peer requests.

mod access;
pub mod audit;
mod backlog;
mod balancer;
mod blocking;
mod body;
mod bounds;
mod broker_replicas;
mod caller;
pub mod clients;
mod cluster;
mod connections;
mod console;
mod elections;
mod events;
mod extract;
mod fairness;
pub mod groups;
mod guard;
mod health;
pub mod history;
mod kafka;
mod leaders;
pub mod live;
mod local;
mod memory;
mod mirrors;
mod moves;
mod named;
mod node;
mod openapi;
mod pages;
mod positions;
mod previews;
mod probes;
mod problem;
mod producers;
mod queues;
mod quorum;
mod record_reader;
pub mod recovery;
mod registry;
mod rejection;
mod routing;
pub mod security;
mod segment;
pub mod stalls;
mod storage;
pub mod support_bundle;
mod tiering;
mod topics;
mod transactions;
mod unread_body;
mod upgrade;
mod v3;
mod voters;
pub mod why;

pub use guard::HostNames;
pub use health::compaction::findings as compaction_findings;
pub use health::queues::finding as queue_finding;
pub use local::LocalAdmin;
pub use problem::Problem;
pub use rookery_api::{
    BrokerSummary, ClusterStatus, ClusterView, ControllerSummary, GossipSummary, PartitionSummary, PartitionTrouble,
    QuorumSummary, TopicTrouble, VoterSummary, VoterToAdd, VoterToRemove, parse_rfc3339, segment,
};

use axum::{Router, middleware};
use bounds::Bounds;
use caller::{Caller, Callers};
use fairness::ClientKey;
use futures_util::future::{BoxFuture, OptionFuture};
use memory::Memory;
use rookery_balancer::Balancer;
use rookery_base::fairness::{Slots, Tenant};
use rookery_broker::{ControllerChannel, VoterChange};
use rookery_client::envelope::EnvelopeSender;
use rookery_mirror::MirrorService;
use rookery_peer::PeerPool;
use rookery_raft::controller::VoterFeatures;
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_replica::Decompressors;
use rookery_security::Security;
use rookery_share::rpc::ShareRouter;
use rookery_storage::open_files::ListenerShares;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore};
use tokio_util::sync::CancellationToken;
use why::Scene;

/// What the admin API shows of a node.
pub trait NodeView: Send + Sync + 'static {
    /// The reasons why the node cannot serve clients yet; empty when it is ready.
    fn not_ready(&self) -> Vec<String>;
    /// Problems that need an operator's attention, although the node serves clients.
    fn warnings(&self) -> Vec<String>;
    /// Further warnings in the node's own health. They do not put the cluster at risk.
    fn performance_warnings(&self) -> Vec<String> {
        Vec::new()
    }
    /// The progress of the scrub (the check of the logs for corruption), as JSON; `None` if the
    /// node has no partition logs.
    fn scrub(&self) -> Option<serde_json::Value>;
    /// The cluster as this node sees it. Probes the voters.
    fn cluster(&self) -> BoxFuture<'_, ClusterView>;
    /// Metrics in the Prometheus text format. `of_partitions` adds those of each partition that
    /// this node leads and each group that it coordinates.
    fn metrics(&self, of_partitions: bool) -> BoxFuture<'_, String>;
    /// The metadata this node has applied.
    fn image(&self) -> Arc<MetadataImage>;
    /// The active controller, if this node knows one.
    fn controller(&self) -> Option<NodeId>;
    /// This node's view of the cluster, for an explanation or a health check. Probes the voters.
    fn scene(&self) -> BoxFuture<'_, Scene>;
    /// The peer addresses of the other nodes that gossip considers alive.
    fn live_peers(&self) -> Vec<(NodeId, std::net::SocketAddr)> {
        Vec::new()
    }
    /// [`NodeView::cluster`] together with the nodes that do not respond.
    fn cluster_status(&self) -> BoxFuture<'_, ClusterStatus> {
        Box::pin(async { ClusterStatus::new(self.cluster().await, Vec::new()) })
    }
    /// Polls the voters for the feature levels that they support.
    fn voter_features(&self) -> BoxFuture<'_, VoterFeatures> {
        Box::pin(async { VoterFeatures::default() })
    }
    /// [`NodeView::not_ready`] or, on a ready node, that its replicas have not rejoined their ISRs
    /// since it started.
    fn not_in_sync(&self) -> Vec<String> {
        self.not_ready()
    }
    /// The voters that are known not to keep up with the active controller's log.
    fn lagging_voters(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Whether [`NodeView::image`] has everything that was committed before this node started.
    /// Until then, most routes respond with 503.
    fn has_caught_up(&self) -> bool {
        true
    }
    /// Waits until [`NodeView::image`] has everything that is committed now. Returns false if no
    /// controller confirms that in time.
    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }
}

/// The commands that an operator can send to a node.
pub trait NodeActions: Send + Sync + 'static {
    /// Changes the voters of the metadata quorum; any node forwards the request to the active
    /// controller. Returns whether a change was needed.
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<bool, Problem>>;
    /// Makes another voter the active controller; any node forwards the request to the current one.
    /// Returns the new controller's node id.
    fn transfer_controller(&self) -> BoxFuture<'static, Result<i32, Problem>>;
    /// Starts a scrub, which checks this node's logs for corruption. Returns false if one is
    /// already in progress.
    fn scrub_now(&self) -> Result<bool, Problem>;
}

/// The identity of this node in the HTTP API, and the API's resource limits.
#[derive(Debug, Clone)]
pub struct AdminConfig {
    /// `node.id`.
    pub node_id: NodeId,
    /// The host names that are allowed in requests.
    pub names: HostNames,
    /// The HTTP API's share of `memory.budget`.
    pub memory_bytes: usize,
    /// Decompresses the records that the API reads.
    pub decompressors: Decompressors,
}

/// The parts of a running node that routes use.
pub struct NodeServices {
    pub security: Arc<Security>,
    pub envelopes: Arc<EnvelopeSender>,
    pub peers: PeerPool,
    pub recovery: recovery::rpc::RecoveryService,
    pub group_summaries: Arc<groups::rpc::GroupSummaries>,
    pub share_router: Arc<ShareRouter>,
    pub balancer: Balancer,
    pub mirrors: Arc<MirrorService>,
    pub schemas: Arc<rookery_registry::Registry>,
    pub tiering: Option<Arc<rookery_tiering::Tiering>>,
    pub controller: ControllerChannel,
    pub topic_configs: Arc<TopicConfigs>,
    pub history: history::History,
    pub clients: Arc<dyn clients::LocalClients>,
    pub live: live::LiveState,
    pub reporter: support_bundle::reports::Reporter,
}

/// The ports that serve only a part of the API.
#[derive(Default)]
pub struct FurtherListeners {
    pub schema_registry: Option<TcpListener>,
    pub metrics: Option<TcpListener>,
}

/// The router's state: the resource limits that all callers share.
#[derive(Clone)]
struct Api {
    /// Permits for produce streams.
    streams: Arc<Slots<ClientKey>>,
    /// Permits for receives that wait.
    long_polls: Arc<Semaphore>,
    /// Permits for tails (searches that follow a topic's end) that wait.
    tails: Arc<Slots<ClientKey>>,
    /// Permits for threads that run the filter of a record search.
    filter_threads: Arc<Slots<Tenant>>,
    /// Permits for previews, which any Kafka client may request.
    previews: Arc<Semaphore>,
    /// Held for each step of a redrive of dead letters, so that a retried request does not overlap
    /// the first.
    redrive: Arc<Mutex<()>>,
    /// The one permit to collect a support bundle, whose parts are held outside `memory`.
    support_bundles: Arc<Semaphore>,
    known_groups: Arc<v3::KnownGroups>,
    new_queues: Arc<v3::NewQueues>,
    bounds: Bounds,
    memory: Memory,
    decompressors: Decompressors,
    topic_configs: Arc<TopicConfigs>,
}

/// The produce streams of one client. Each holds one round of records.
const STREAMS_MAX: usize = 32;
/// The most cores that record filters take from the broker.
const FILTER_THREADS_MAX: usize = 2;

/// Serves the API until `stop` is cancelled. `services` has the node's security and what some
/// routes need.
pub fn serve(
    listener: TcpListener,
    further: FurtherListeners,
    config: AdminConfig,
    view: Arc<dyn NodeView>,
    actions: Arc<dyn NodeActions>,
    services: Option<NodeServices>,
    stop: CancellationToken,
) -> BoxFuture<'static, std::io::Result<()>> {
    Box::pin(async move {
        let shares = ListenerShares::current();
        let bounds = Bounds::default().within(shares);
        let security = services.as_ref().map(|services| services.security.clone());
        let registry_bounds = Bounds::of_registry(shares, config.memory_bytes);
        let app = router(config, bounds, view, actions, services);
        let _tunnel = security.as_deref().map(|security| access::tunnel::open(security, app.clone(), bounds));
        let registry_port = further.schema_registry.map(|listener| {
            let app = app.clone().layer(middleware::from_fn(registry::dialect::only_registry));
            connections::serve(listener, app, registry_bounds, security.clone(), stop.clone())
        });
        let metrics_port = further.metrics.map(|listener| {
            let app = app.clone().layer(middleware::from_fn(probes::only_metrics));
            connections::serve(listener, app, Bounds::of_metrics(shares), security.clone(), stop.clone())
        });
        let main_port = connections::serve(listener, app, bounds, security, stop);
        tokio::join!(main_port, OptionFuture::from(registry_port), OptionFuture::from(metrics_port));
        Ok(())
    })
}

/// Builds the router with all routes and middleware.
fn router(
    config: AdminConfig,
    bounds: Bounds,
    view: Arc<dyn NodeView>,
    actions: Arc<dyn NodeActions>,
    services: Option<NodeServices>,
) -> Router {
    let topic_configs = match &services {
        Some(services) => services.topic_configs.clone(),
        None => Arc::new(TopicConfigs::new(config.node_id, [])),
    };
    let callers = Arc::new(Callers::new(config.node_id, view, actions, services));
    router_with(config, bounds, callers, topic_configs)
}

fn router_with(config: AdminConfig, bounds: Bounds, callers: Arc<Callers>, topic_configs: Arc<TopicConfigs>) -> Router {
    let memory = Memory::new(config.memory_bytes);
    let api = Api {
        streams: Arc::new(Slots::with_reserve(STREAMS_MAX)),
        long_polls: Arc::new(Semaphore::new(bounds.long_polls())),
        tails: Arc::new(Slots::with_reserve(bounds.tails())),
        filter_threads: Arc::new(Slots::new(FILTER_THREADS_MAX, FILTER_THREADS_MAX)),
        previews: Arc::new(Semaphore::new(previews::CONCURRENT_MAX)),
        redrive: Arc::default(),
        support_bundles: Arc::new(Semaphore::new(1)),
        known_groups: Arc::default(),
        new_queues: Arc::default(),
        memory: memory.clone(),
        decompressors: config.decompressors,
        topic_configs,
        bounds,
    };
    let routes = Router::from(openapi::routes())
        .layer(middleware::from_fn(access::auditing::record))
        .layer(middleware::from_fn(registry::connections::limit))
        .layer(middleware::from_fn_with_state(api.clone(), body::read_ahead))
        .layer(middleware::from_fn_with_state(memory, memory::charge_response))
        .layer(middleware::from_fn_with_state(callers.clone(), access::control));
    console::add_routes(routes)
        .layer(middleware::from_fn_with_state((config.names, callers), guard::check))
        .layer(middleware::from_fn(registry::dialect::translate))
        .layer(middleware::from_fn(problem::negotiate_content_type))
        .with_state(api)
}

#[cfg(test)]
mod tests;
