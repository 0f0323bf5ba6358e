//! [`Tiering`]: the state that a node's tiering tasks share, and the operations of the admin API.

use crate::error::TieringError;
use crate::monitor;
use crate::ownership::{self, Ownership};
use crate::points::{self, Points};
use crate::rpc::{self, Call, ChangeOwner, Publish};
use crate::sweep::{self, Sweep};
use crate::upload::Uploader;
use futures_util::future::{BoxFuture, join, join3};
use rookery_api::{RestorePointInfo, RestoreTopic, RestoredTopic};
use rookery_base::config::ServerConfig;
use rookery_base::config::remote::RemoteSettings;
use rookery_base::memory::Pool;
use rookery_broker::{ControllerChannel, Metadata};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_peer::{PeerError, PeerPool, PeerServices};
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::TieringCommand;
use rookery_remote::{Bucket, RemoteLogs};
use rookery_replica::{Clock, ReplicaManager};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const CONTROLLER_POLL: Duration = Duration::from_millis(250);

/// The handles of a node that exist before its roles start.
pub struct TieringParts {
    pub config: Arc<ServerConfig>,
    pub settings: RemoteSettings,
    pub bucket: Bucket,
    pub metadata: Arc<dyn Metadata>,
    pub pool: PeerPool,
    pub clock: Arc<dyn Clock>,
}

/// The parts of a registered broker.
pub(crate) struct TieringBroker {
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub uploader: Arc<Uploader>,
}

/// A node's tiered storage. Exists on every node with a bucket. The caller of an operation
/// authorizes and audits it.
pub struct Tiering {
    pub settings: RemoteSettings,
    pub bucket: Bucket,
    pub remote: Arc<RemoteLogs>,
    pub(crate) node: NodeId,
    pub(crate) config: Arc<ServerConfig>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) channel: ControllerChannel,
    /// For objects that are being written. A holder must not wait for an upload.
    pub(crate) memory: Pool,
    pub(crate) ownership: Ownership,
    pub(crate) points: Points,
    pub(crate) sweep: Sweep,
    pub(crate) pool: PeerPool,
    /// Weak, because the peer listener outlives the broker role and must not keep its store open.
    broker: OnceLock<Weak<TieringBroker>>,
}

impl Tiering {
    /// Creates the service. Sends no request to the bucket.
    pub fn new(parts: TieringParts) -> Arc<Self> {
        let TieringParts { config, settings, bucket, metadata, pool, clock } = parts;
        Arc::new(Self {
            node: config.node_id,
            remote: Arc::new(RemoteLogs::new(
                bucket.clone(),
                Pool::new("remote_cache", config.limits.memory.remote_cache()),
            )),
            memory: Pool::new("remote_uploads", config.limits.memory.remote_uploads()),
            channel: ControllerChannel::new(config.node_id, metadata.clone(), pool.clone()),
            pool: pool.dedicated("tiering"),
            ownership: Ownership::default(),
            points: Points::default(),
            sweep: Sweep::default(),
            broker: OnceLock::new(),
            config,
            settings,
            bucket,
            metadata,
            clock,
        })
    }

    pub fn peer_services(self: &Arc<Self>) -> PeerServices {
        rpc::services(self)
    }

    /// The work of every node. It never returns, and may be dropped at any time.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            join3(ownership::run(&self), self.run_controller(), monitor::run(&self)).await;
        })
    }

    async fn run_controller(self: &Arc<Self>) {
        loop {
            if self.is_controller() {
                tokio::select! {
                    biased;
                    () = self.metadata.another_controller(self.node) => {}
                    _ = join(points::run(self), sweep::run(self)) => {}
                }
            }
            sleep(CONTROLLER_POLL).await;
        }
    }

    /// Like [`Self::run`], for the work of a registered broker. Call it at most once.
    pub fn run_broker(
        self: Arc<Self>,
        replicas: Arc<ReplicaManager>,
        groups: Arc<GroupCoordinator<ReplicaLog>>,
    ) -> BoxFuture<'static, ()> {
        let uploader = Uploader::new(self.clone(), replicas.clone());
        let running = Arc::new(TieringBroker { replicas, groups, uploader });
        self.broker.get_or_init(|| Arc::downgrade(&running));
        Box::pin(async move { running.uploader.run().await })
    }

    /// Uploads the committed records of all tiered partitions, and publishes a restore point: a
    /// copy of the metadata in the bucket.
    pub async fn flush(self: &Arc<Self>) -> Result<RestorePointInfo, TieringError> {
        self.call_controller(Publish).await
    }

    /// Makes this cluster the owner of the bucket.
    pub async fn take_over(self: &Arc<Self>) -> Result<(), TieringError> {
        self.call_controller(ChangeOwner::TakeOver).await
    }

    /// Removes this cluster's claim on the bucket, whose objects stay as they are.
    pub async fn release(self: &Arc<Self>) -> Result<(), TieringError> {
        self.call_controller(ChangeOwner::Release).await
    }

    pub async fn restore_topic(self: &Arc<Self>, request: RestoreTopic) -> Result<RestoredTopic, TieringError> {
        self.call_controller(request).await
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.metadata.image()
    }

    /// Whether this node is the active controller, as far as it knows.
    pub(crate) fn is_controller(&self) -> bool {
        self.metadata.controller() == Some(self.node)
    }

    pub(crate) fn broker(&self) -> Result<Arc<TieringBroker>, TieringError> {
        let broker = self.broker.get().and_then(Weak::upgrade);
        broker.ok_or_else(|| TieringError::Unavailable(format!("broker {} is starting or stopping", self.node)))
    }

    /// Sends a command to the controller. Returns once the local image shows the result, unless
    /// this node lags for the whole timeout.
    pub(crate) async fn command(&self, command: TieringCommand) -> Result<CommandResponse, TieringError> {
        Ok(self.channel.command(ControllerCommand::Tiering(command), COMMAND_TIMEOUT).await?)
    }

    /// Makes one attempt to run `call` on a node, which may be this one.
    pub(crate) async fn call<C: Call>(self: &Arc<Self>, node: NodeId, call: C) -> Result<C::Response, TieringError> {
        let response = if node == self.node {
            let serving: BoxFuture<'static, _> = Box::pin(call.serve(self.clone()));
            timeout(C::TIMEOUT, serving).await.map_err(|error| error.to_string())
        } else {
            rpc::rpc::<C>().call(&self.pool, node, &call, C::TIMEOUT).await.map_err(|error| match error {
                PeerError::UnknownKind(_) => "it has no remote.storage.url".to_owned(),
                error => error.to_string(),
            })
        };
        response.map_err(|reason| TieringError::Unavailable(format!("the request to node {node} failed: {reason}")))?
    }

    async fn call_controller<C: Call>(self: &Arc<Self>, call: C) -> Result<C::Response, TieringError> {
        let unknown = || TieringError::Unavailable("there is no active controller".to_owned());
        self.call(self.metadata.controller().ok_or_else(unknown)?, call).await
    }
}
