//! The tiered storage calls between nodes. [`Tiering::call`] sends them.
//!
//! A partition's *pointer* is its entry in the cluster metadata that names its manifest (its list
//! of segments) in the bucket.

use crate::error::TieringError;
use crate::groups::{CaptureGroups, ImportGroups};
use crate::service::Tiering;
use crate::status::ReadStatus;
use crate::switch_off::CountMissing;
use crate::upload::on_disk;
use crate::{ownership, points, restore_topic};
use rookery_api::{RestorePointInfo, RestoreTopic, RestoredTopic};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerServices, kind};
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::tiering::RemotePointer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A request to a node. [`services`] must list each implementation.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// From [`kind`].
    const KIND: u16;
    const TIMEOUT: Duration = Duration::from_secs(30);
    /// Whether serving it twice does no harm, and its response may be large.
    const IS_REPEATABLE: bool = false;
    type Response: Serialize + DeserializeOwned + Send + 'static;

    fn serve(self, tiering: Arc<Tiering>) -> impl Future<Output = Result<Self::Response, TieringError>> + Send;
}

pub fn rpc<C: Call>() -> Rpc<C, Result<C::Response, TieringError>> {
    if C::IS_REPEATABLE { Rpc::repeatable(Lane::Replication, C::KIND) } else { Rpc::new(Lane::Replication, C::KIND) }
}

pub fn services(tiering: &Arc<Tiering>) -> PeerServices {
    service::<ReadStatus>(tiering)
        .and(service::<Flush>(tiering))
        .and(service::<Publish>(tiering))
        .and(service::<CaptureGroups>(tiering))
        .and(service::<ImportGroups>(tiering))
        .and(service::<ChangeOwner>(tiering))
        .and(service::<RestoreTopic>(tiering))
        .and(service::<CountMissing>(tiering))
}

fn service<C: Call>(tiering: &Arc<Tiering>) -> PeerServices {
    rpc::<C>().serve(tiering.clone(), |tiering: Arc<Tiering>, _, call: Result<C, PeerError>| async move {
        Ok(call?.serve(tiering).await)
    })
}

/// Makes a leader upload `partitions` up to their current high watermarks. The response does not
/// wait for the uploads: the caller watches the pointers in its image.
///
/// The response omits a partition that the broker does not lead, or whose high watermark is not
/// known yet. A new leader does not inherit the request.
#[derive(Serialize, Deserialize)]
pub struct Flush {
    pub partitions: Vec<TopicIdPartition>,
    /// Overrides `remote.copy.lag.*`.
    pub is_requested: bool,
}

/// What a partition's pointer must reach.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct FlushTarget {
    pub partition: TopicIdPartition,
    pub log_start: i64,
    pub end: i64,
}

impl FlushTarget {
    /// A log that has never had a record needs no pointer.
    pub fn is_covered_by(&self, pointer: Option<&RemotePointer>) -> bool {
        pointer.map_or(self.end == 0, |pointer| {
            pointer.end.max(pointer.log_start) >= self.end && pointer.log_start >= self.log_start
        })
    }
}

impl Call for Flush {
    const KIND: u16 = kind::TIERING_FLUSH;
    const TIMEOUT: Duration = Duration::from_secs(5);
    const IS_REPEATABLE: bool = true;
    type Response = Vec<FlushTarget>;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<Self::Response, TieringError> {
        let broker = tiering.broker()?;
        on_disk(move || broker.uploader.flush(&self.partitions, self.is_requested)).await
    }
}

/// Publishes a restore point (a copy of the metadata in the bucket). It is sent to the active
/// controller's node, like the calls below.
#[derive(Serialize, Deserialize)]
pub struct Publish;

impl Call for Publish {
    const KIND: u16 = kind::TIERING_PUBLISH;
    const TIMEOUT: Duration = Duration::from_secs(300);
    type Response = RestorePointInfo;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<Self::Response, TieringError> {
        as_controller(&tiering, points::publish(&tiering)).await
    }
}

#[derive(Serialize, Deserialize)]
pub enum ChangeOwner {
    TakeOver,
    Release,
}

impl Call for ChangeOwner {
    const KIND: u16 = kind::TIERING_OWNER;
    const TIMEOUT: Duration = Duration::from_secs(120);
    type Response = ();

    async fn serve(self, tiering: Arc<Tiering>) -> Result<(), TieringError> {
        match self {
            Self::TakeOver => as_controller(&tiering, ownership::take_over(&tiering)).await,
            Self::Release => as_controller(&tiering, ownership::release(&tiering)).await,
        }
    }
}

impl Call for RestoreTopic {
    const KIND: u16 = kind::TIERING_RESTORE_TOPIC;
    const TIMEOUT: Duration = Duration::from_secs(600);
    type Response = RestoredTopic;

    async fn serve(self, tiering: Arc<Tiering>) -> Result<Self::Response, TieringError> {
        as_controller(&tiering, restore_topic::restore(&tiering, self)).await
    }
}

/// Runs `work` for as long as this node is the active controller.
async fn as_controller<T>(
    tiering: &Tiering,
    work: impl Future<Output = Result<T, TieringError>>,
) -> Result<T, TieringError> {
    if tiering.is_controller() {
        tokio::select! {
            biased;
            result = work => return result,
            () = tiering.metadata.another_controller(tiering.node) => {}
        }
    }
    Err(TieringError::Unavailable(format!("node {} is no longer the active controller", tiering.node)))
}
