//! What the registry takes from its node: its services, and the [`Route`] in its metadata.

use crate::error::{Code, RegistryError, Result};
use rookery_broker::ControllerChannel;
use rookery_peer::message::refusal;
use rookery_peer::{PeerError, PeerPool, Retry};
use rookery_raft::ids::{LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_replica::{Clock, Decompressors, Partition, ReplicaLane};
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) const STOPPING: &str = "the node is stopping";
pub(crate) const MOVED: &str = "the leader or the owner of _schemas is changing";

pub struct RegistryParts {
    pub node: NodeId,
    /// Starts empty. The registry is a publisher, and may run before the metadata log is open.
    pub images: watch::Sender<Arc<MetadataImage>>,
    pub controller: ControllerChannel,
    pub pool: PeerPool,
    pub replicas: ReplicaLane,
    pub clock: Arc<dyn Clock>,
    pub decompressors: Decompressors,
    /// The replication factor with which `_schemas` is created.
    pub replication_factor: i16,
    /// `schema.registry.max.bytes`.
    pub bytes_max: usize,
    /// The size of the cache of parsed schemas.
    pub cache_bytes: usize,
    pub stop: CancellationToken,
}

impl RegistryParts {
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.images.borrow().clone()
    }

    pub(crate) fn route(&self) -> Option<Route> {
        Route::of(&self.image())
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry::new(self.images.subscribe())
    }

    /// Drops `attempt` as soon as the metadata has another route, so a hung leader delays nothing.
    pub(crate) async fn while_on<T>(&self, route: Route, attempt: impl Future<Output = T>) -> Option<T> {
        self.retry().unless(move |image| Route::of(image) != Some(route), attempt).await
    }

    /// The local replica, if this node's image has the same route. Its operations check the lease.
    pub(crate) fn replica(&self, route: Route) -> Result<Arc<Partition>, PeerError> {
        let replicas = self.replicas.manager().filter(|_| self.route() == Some(route));
        replicas.and_then(|replicas| replicas.partition(route.partition)).ok_or_else(|| refusal(MOVED))
    }
}

/// The leader of `_schemas`, and whether this registry has claimed (owns) the topic, from one
/// image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Route {
    pub partition: TopicIdPartition,
    /// Changes whenever records may have been lost, so that schema ids are skipped. `None` if the
    /// topic is unclaimed.
    pub id_epoch: Option<Uuid>,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
}

impl Route {
    pub fn of(image: &MetadataImage) -> Option<Self> {
        let partition = TopicIdPartition { topic_id: image.topics.id_of(SCHEMAS_TOPIC)?, partition: 0 };
        let state = image.partition(partition)?;
        Some(Self {
            partition,
            id_epoch: image.schema_registry().map(|claim| claim.id_epoch),
            leader: state.has_leader().then_some(state.leader),
            leader_epoch: state.leader_epoch,
        })
    }
}

pub(crate) fn unavailable(cause: impl Display) -> RegistryError {
    Code::Unavailable.error(format!("The schema registry is unavailable: {cause}"))
}

/// Runs `work` on a blocking thread. A library's panic on a client's input fails only that request.
pub(crate) async fn isolated<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let done = rookery_storage::blocking(move || catch_unwind(AssertUnwindSafe(work)).ok()).await;
    done.ok_or_else(|| unavailable(STOPPING))?.ok_or_else(|| Code::Internal.error("Internal error: see the node's log"))
}
