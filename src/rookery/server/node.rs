//! [`Node`]: the order in which a node starts and shuts down.

use super::address_exchange::{AddressExchange, StoredAddresses};
use super::broker_role::BrokerRole;
use super::context::NodeContext;
use super::copy_check::CopyCheck;
use super::declared::Declared;
use super::disk::{Disk, OtherDirectories, close_store, open_directory, open_others};
use super::drain::drain;
use super::endpoints::HttpApi;
use super::error::StartError;
use super::generated_secret;
use super::metadata_role::MetadataRole;
use super::sockets::{EarlyPorts, Sockets};
use super::tasks::CLOSE_MAX;
use super::view::View;
use super::{endpoints, first_admin, first_users, recovery_guard, release_check, security_tasks, sockets};
use metrics_exporter_prometheus::PrometheusHandle;
use rookery_admin::NodeView;
use rookery_base::config::ServerConfig;
use rookery_broker::slow_disk::SlowDiskMonitor;
use rookery_gossip::Gossip;
use rookery_peer::{PeerIdentity, PeerPool, PeerServer};
use rookery_raft::ids::{BrokerEpoch, IncarnationId};
use rookery_remote::Bucket;
use rookery_security::Security;
use rookery_storage::DataDirectory;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The limit for an ephemeral node's shutdown, after which its data is deleted anyway.
const EPHEMERAL_STOP_MAX: Duration = Duration::from_secs(2);
const READY_POLL: Duration = Duration::from_millis(2);

/// What the command line adds to a start.
pub struct Launch {
    /// Called once the node holds its ports and its data directory, before it waits for any other
    /// node.
    pub on_bound: fn(),
    /// Set only for a sole voter whose directory this process has just created, and will delete.
    /// Receives the config with the bound ports once the node is ready.
    pub ephemeral: Option<oneshot::Sender<Arc<ServerConfig>>>,
}

/// A running node.
pub struct Node {
    context: NodeContext,
    disk: Disk,
    view: Arc<View>,
    peers: PeerServer,
    http: Option<HttpApi>,
    metadata: MetadataRole,
    broker: Option<BrokerRole>,
    gossip: Option<Gossip>,
    /// Keeps the data directory locked on a dedicated controller. On a broker, the store does.
    directory_lock: Option<DataDirectory>,
}

impl Node {
    /// Runs a node until `stop` resolves or the node fails, then shuts it down.
    ///
    /// Clients and replication use the caller's runtime. `control` is a second runtime, for gossip,
    /// heartbeats and the metadata quorum. The caller runs [`Security::keep_reloading`].
    pub async fn run(
        mut config: ServerConfig,
        security: Arc<Security>,
        control: Handle,
        prometheus: PrometheusHandle,
        stop: impl Future<Output = ()>,
        launch: Launch,
    ) -> Result<(), StartError> {
        first_admin::check_settings(&config)?;
        tokio::pin!(stop);
        let (ports, sockets) = tokio::select! {
            bound = sockets::bind(&mut config) => bound?,
            () = &mut stop => return Ok(()),
        };
        let (mut directory, others) = open_others(&config, open_directory(&config).await?).await?;
        let is_ephemeral = launch.ephemeral.is_some();
        let declared = Declared::read(&config, directory.cluster_id().is_none(), is_ephemeral)?;
        let mut node = tokio::select! {
            started = Node::start(config, security, ports, control, &mut directory, prometheus, &launch) => started?,
            // The start may wait for disk space, or for the bootstrap servers.
            () = &mut stop => return Ok(()),
        };
        let vital = node.context.tasks.vital.clone();
        let mut on_ready = launch.ephemeral;
        let lacks_secret = generated_secret::refusal(&node.context);
        let joining = async {
            tokio::select! {
                joined = node.join_cluster(directory, others, sockets, declared, is_ephemeral) => joined?,
                refusal = lacks_secret => return Err(refusal),
            }
            while on_ready.is_some() && !node.is_usable().await {
                sleep(READY_POLL).await;
            }
            let _ = on_ready.take().map(|on_ready| on_ready.send(node.context.config.clone()));
            Ok::<(), StartError>(())
        };
        let ended = tokio::select! {
            () = &mut stop => Ok(()),
            error = vital.ended() => Err(error),
            // After a successful join, the other two branches keep waiting.
            Err(error) = joining => Err(error),
        };
        if let Err(error) = &ended {
            tracing::error!(%error, "fatal error; stopping this node");
        } else if on_ready.is_some() {
            tracing::warn!(reasons = ?node.view.not_ready(), "stopping before this node is ready");
        }
        let stopping = node.shut_down();
        if is_ephemeral {
            timeout(EPHEMERAL_STOP_MAX, stopping).await.unwrap_or(())
        } else {
            stopping.await
        }
        ended
    }

    /// Starts everything that runs before the cluster id is known.
    async fn start(
        config: ServerConfig,
        security: Arc<Security>,
        ports: EarlyPorts,
        control: Handle,
        directory: &mut DataDirectory,
        prometheus: PrometheusHandle,
        launch: &Launch,
    ) -> Result<Node, StartError> {
        let me = directory.voter_id();
        let identity = PeerIdentity {
            cluster_id: directory.cluster_id(),
            node_id: me.node_id,
            directory_id: me.directory_id,
            incarnation: IncarnationId::random(),
            broker_epoch: BrokerEpoch::UNKNOWN,
        };
        let peer_config = endpoints::peer_config(&config, control.clone());
        let peer_security = endpoints::peer_security(&security)?;
        let mut context = NodeContext::new(config, security, identity, control, |identity, addresses, events| {
            let jitter = Arc::new(rand::random::<f64>);
            PeerPool::new(identity, addresses, peer_config.clone(), events, jitter, peer_security.clone())
        });
        if let Some(settings) = context.config.remote() {
            let bucket = Bucket::open(&settings).map_err(|error| StartError::Refused(error.to_string()))?;
            context.attach_bucket(settings, bucket);
        }
        release_check::check(&context).await?;
        let exchange = check_addresses(&context, directory).await?;
        let connections = context.peer_events.subscribe();
        let peers = endpoints::serve_peers(&context, ports.peer, peer_config, peer_security)?;
        if let Some((copies, former)) = CopyCheck::new(&context).zip(exchange.stored_peer()) {
            copies.check_voter_list(former).await?;
        }
        let disk = Disk::monitor(&context).await?;
        if generated_secret::unstored(&context).is_none() {
            security_tasks::start_audit(&context)?;
        }
        let view = Arc::new(View::new(&context, &disk, directory, prometheus));
        view.stalls.set_source(Arc::<View>::downgrade(&view));
        context.reporter.set_view(Arc::<View>::downgrade(&view));
        view.peer_overload.get_or_init(|| peers.overload());
        let http = HttpApi::serve(&context, ports, &view);
        (launch.on_bound)();
        let is_ephemeral = launch.ephemeral.is_some();
        let metadata = MetadataRole::start(&mut context, &disk, directory, connections, is_ephemeral).await?;
        context.tasks.spawn(exchange.run());
        let watch = view.controller_watch.clone();
        context.tasks.spawn_on_control(watch.run(
            context.metadata.clone(),
            context.controller_channel(),
            view.admin.clone(),
        ));
        Ok(Node { context, disk, view, peers, http, metadata, broker: None, gossip: None, directory_lock: None })
    }

    /// Waits for the cluster, then starts the broker role and gossip. Each is stored in `self` as
    /// soon as it runs, so that a shutdown that interrupts this function stops it.
    async fn join_cluster(
        &mut self,
        mut directory: DataDirectory,
        others: OtherDirectories,
        sockets: Sockets,
        mut declared: Declared,
        is_ephemeral: bool,
    ) -> Result<(), StartError> {
        let context = &self.context;
        let cluster_id = self.metadata.wait_for_cluster(context).await;
        if directory.cluster_id().is_none() {
            first_users::create(context, directory.voter_id()).await?;
        }
        directory.bind_cluster(cluster_id).map_err(|e| StartError::Directory(e.to_string()))?;
        self.view.is_bound.store(true, Ordering::Release);
        recovery_guard::start(context).await?;
        first_admin::ensure(context).await?;
        context.spawn_tiering();
        if context.config.is_broker {
            let parts = self.disk.open_broker(context, directory, others, cluster_id).await?;
            let broker = self.broker.insert(BrokerRole::start(context, parts)?);
            self.view.show_broker(broker);
            broker.wait_until_registered(context).await;
            generated_secret::store(context).await?;
            first_users::compare(context).await;
            let stores = context.config.log_dirs().into_iter().zip(broker.replicas.stores());
            let monitor = SlowDiskMonitor::new(
                context.config.clone(),
                context.metadata.clone(),
                context.quorum_admin.clone(),
                &context.pool,
                stores.filter_map(|(path, store)| Some((path, store.as_ref().ok()?.logs().store().clone()))).collect(),
            );
            context.tasks.spawn_on_control(monitor.run());
            declared.reserve_topics(&broker.handlers.broker);
            endpoints::serve_kafka(context, sockets.listeners, broker)?;
            declared.spawn(context, &self.view, is_ephemeral);
            self.view.is_listening.store(true, Ordering::Release);
            let history = context.history.clone();
            context.tasks.spawn(history.sample(
                context.metadata.clone(),
                broker.replicas.clone(),
                broker.groups.clone(),
            ));
        } else {
            self.directory_lock = Some(directory);
            super::dedicated_controller::spawn_report(context);
            context.spawn_clock_monitor(super::dedicated_controller::catch_up(context.controller_channel()));
        }
        security_tasks::spawn(context)?;
        // After the registration, so that a second process with this node id never gossips.
        if let Some(socket) = sockets.gossip {
            let gossip = endpoints::start_gossip(context, &self.metadata, socket, cluster_id).await?;
            self.view.gossip.get_or_init(|| gossip.view());
            self.gossip = Some(gossip);
        }
        Ok(())
    }

    /// Whether the node is ready and has its coordinators. A client that finds none would back off
    /// for up to a second.
    async fn is_usable(&self) -> bool {
        match &self.broker {
            Some(broker) if self.view.not_ready().is_empty() => broker.handlers.prepare_coordinators().await,
            _ => false,
        }
    }

    /// Stops each component after those that use it.
    async fn shut_down(self) {
        tracing::info!("stopping");
        drain(&self.context, &self.metadata, self.broker.as_ref(), self.gossip.as_ref()).await;
        if let Some(broker) = self.broker {
            futures_util::future::join_all(broker.stop_replicas().into_iter().map(close_store)).await;
        }
        if let Some(gossip) = self.gossip {
            let _ = timeout(CLOSE_MAX, gossip.leave()).await;
        }
        self.metadata.stop().await;
        let _ = timeout(CLOSE_MAX, self.context.pool.shutdown()).await;
        let _ = timeout(CLOSE_MAX, self.peers.shutdown()).await;
        if let Some(http) = self.http {
            http.stop().await;
        }
        if let Some(log) = self.context.security.audit.log() {
            let _ = timeout(CLOSE_MAX, log.stop()).await;
        }
        tracing::info!("stopped");
    }
}

/// Refuses a copy of a running node before anything is written, and detects a move.
async fn check_addresses(node: &NodeContext, directory: &DataDirectory) -> Result<AddressExchange, StartError> {
    let stored = StoredAddresses::read(directory)?;
    if let Some(copies) = CopyCheck::new(node) {
        if let Some(stored) = &stored {
            copies.check(&stored.peer).await?;
        }
        let vital = node.tasks.vital.clone();
        node.tasks.spawn(async move {
            if let Err(error) = copies.watch().await {
                vital.end(error);
            }
        });
    }
    Ok(AddressExchange::new(node, stored))
}
