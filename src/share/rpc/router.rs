//! [`ShareRouter`]: finds the node that serves a share group call, sends the call, and follows a
//! target that moves.

use super::watch::Watches;
use super::{Call, LocalBroker, ReaderKind, RpcError, Samples, Traffic};
use crate::manager::ShareManager;
use parking_lot::Mutex;
use rookery_base::memory::Pool;
use rookery_broker::{Broker, Metadata};
use rookery_client::envelope::EnvelopeSender;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::{GroupCoordinator, coordinator_of};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerPool, Retry};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use rookery_replica::{Clock, ReplicaManager};
use rookery_security::acl::ClusterAuthorizer;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::timeout;

/// The longest that a node serves one call.
const SERVE_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(11);

/// Selects the node that serves a call.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target<'a> {
    Coordinator(&'a str),
    Leader(TopicIdPartition),
    /// This broker, while it is not fenced.
    Broker(NodeId),
}

impl Target<'_> {
    pub fn find(self, image: &MetadataImage) -> Result<NodeId, ErrorCode> {
        match self {
            Self::Coordinator(group) => coordinator_of(image, group).ok_or(ErrorCode::CoordinatorNotAvailable),
            Self::Leader(id) => {
                let partition = image.partition(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
                partition.has_leader().then_some(partition.leader).ok_or(ErrorCode::LeaderNotAvailable)
            }
            Self::Broker(node) => {
                let is_alive = image.cluster.broker(node).is_some_and(|broker| !broker.fenced);
                is_alive.then_some(node).ok_or(ErrorCode::LeaderNotAvailable)
            }
        }
    }
}

/// Groups `items` by the leader of their partition, or by the reason that there is none.
pub(super) fn by_leader<T>(
    image: &MetadataImage,
    items: impl IntoIterator<Item = T>,
    partition: impl Fn(&T) -> TopicIdPartition,
) -> BTreeMap<Result<NodeId, ErrorCode>, Vec<T>> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for item in items {
        groups.entry(Target::Leader(partition(&item)).find(image)).or_default().push(item);
    }
    groups
}

/// The resources of one class of [`Traffic`].
pub(super) struct Channel {
    connections: PeerPool,
    /// For other nodes' requests and their responses.
    pub memory: Pool,
}

/// One node's end of all share group calls.
pub struct ShareRouter {
    node_id: NodeId,
    local: OnceLock<LocalBroker>,
    pub(super) metadata: Arc<dyn Metadata>,
    pub(super) channels: [Channel; Traffic::NAMES.len()],
    pub(super) watches: Watches,
    /// The backlog samples that operators have requested recently. The console repeats its request
    /// every few seconds.
    pub(super) recent_samples: Mutex<BTreeMap<ReaderKind, Samples>>,
    /// Counts receives, to vary the leader that each tries first.
    pub(super) receives: AtomicU64,
    pub(super) receive_memory: Pool,
    pub(crate) dead_letter_memory: Pool,
    pub(crate) clock: Arc<dyn Clock>,
}

impl ShareRouter {
    /// Uses three quarters of `memory_bytes`, and leaves the rest to the share sessions.
    pub fn new(
        node_id: NodeId,
        metadata: Arc<dyn Metadata>,
        peers: &PeerPool,
        clock: Arc<dyn Clock>,
        memory_bytes: usize,
    ) -> Arc<Self> {
        let sixteenths = |count: usize| Pool::new("share_groups", memory_bytes / 16 * count);
        Arc::new(Self {
            node_id,
            local: OnceLock::new(),
            metadata,
            channels: Traffic::NAMES.map(|name| Channel { connections: peers.dedicated(name), memory: sixteenths(1) }),
            watches: Watches::default(),
            recent_samples: Mutex::default(),
            receives: AtomicU64::new(0),
            receive_memory: sixteenths(4),
            dead_letter_memory: sixteenths(3),
            clock,
        })
    }

    /// Starts to serve calls. A node without the broker role only sends them.
    pub fn open(
        &self,
        manager: &Arc<ShareManager>,
        broker: Arc<Broker>,
        groups: Arc<GroupCoordinator<ReplicaLog>>,
        replicas: Arc<ReplicaManager>,
        envelopes: Arc<EnvelopeSender>,
        authorizer: Option<Arc<ClusterAuthorizer>>,
    ) {
        let manager = Arc::downgrade(manager);
        let reader_checks = Default::default();
        let local = LocalBroker { manager, broker, groups, replicas, envelopes, authorizer, reader_checks };
        assert!(self.local.set(local).is_ok(), "a node starts its broker role once");
    }

    pub(crate) fn local(&self) -> Result<&LocalBroker, RpcError> {
        self.local.get().ok_or_else(|| RpcError::new(ErrorCode::LeaderNotAvailable, "the broker has not started"))
    }

    /// Refuses until `share.version` is finalized.
    pub fn check_enabled(image: &MetadataImage) -> Result<(), RpcError> {
        if image.features.is_finalized(FeatureLevel::SHARE_1) {
            return Ok(());
        }
        let message = "share groups are not enabled; run `rookery cluster finalize-upgrade`";
        Err(RpcError::new(ErrorCode::UnsupportedVersion, message))
    }

    /// Makes one attempt. After a retriable error, the call may or may not have taken effect.
    pub(super) async fn call_once<C: Call>(&self, target: Target<'_>, call: &C) -> Result<C::Response, RpcError> {
        self.attempt(&mut Retry::new(self.metadata.images()), target, call).await
    }

    /// Repeats the call after transient errors, and returns the last when `time_limit` is over.
    pub(crate) async fn call<C: Call>(
        &self,
        target: Target<'_>,
        call: &C,
        time_limit: Duration,
    ) -> Result<C::Response, RpcError> {
        let mut retry = Retry::new(self.metadata.images());
        let mut last_error = None;
        let attempts = async {
            loop {
                match self.attempt(&mut retry, target, call).await {
                    Err(error) if error.is_transient() => last_error = Some(error),
                    result => return result,
                }
                retry.pause().await;
            }
        };
        let result = timeout(time_limit, attempts).await;
        result.unwrap_or_else(|_| Err(last_error.unwrap_or_else(|| ErrorCode::RequestTimedOut.into())))
    }

    async fn attempt<C: Call>(&self, retry: &mut Retry, target: Target<'_>, call: &C) -> Result<C::Response, RpcError> {
        let node = self.locate(&retry.image(), target)?;
        let result = retry.unless(|image| target.find(image) != Ok(node), self.send(node, call)).await;
        let cause = match result {
            None => "is no longer the leader",
            // This node found the id in its metadata, so the topic may well exist.
            Some(Err(error)) if error.code == ErrorCode::UnknownTopicId => "does not have the topic in its metadata",
            Some(result) => return result,
        };
        Err(RpcError::new(ErrorCode::NotLeaderOrFollower, format!("broker {node} {cause}")))
    }

    pub(super) fn locate(&self, image: &MetadataImage, target: Target<'_>) -> Result<NodeId, RpcError> {
        Self::check_enabled(image)?;
        // Receivers over HTTP send no FindCoordinator, which would create the topic.
        if matches!(target, Target::Coordinator(_)) && image.topics.by_name(GROUP_METADATA_TOPIC).is_none() {
            self.local()?.broker.create_group_metadata_topic();
        }
        Ok(target.find(image)?)
    }

    async fn send<C: Call>(&self, node: NodeId, call: &C) -> Result<C::Response, RpcError> {
        if node == self.node_id {
            return self.serve_locally(call.clone()).await;
        }
        let connections = &self.channels[C::TRAFFIC as usize].connections;
        let rpc = Rpc::<C, Result<C::Response, RpcError>>::new(Lane::Replication, C::KIND);
        rpc.call(connections, node, call, CALL_TIMEOUT).await?
    }

    pub(super) async fn serve_locally<C: Call>(&self, call: C) -> Result<C::Response, RpcError> {
        timeout(SERVE_TIMEOUT, call.serve(self.local()?)).await.map_err(|_| ErrorCode::RequestTimedOut)?
    }
}
