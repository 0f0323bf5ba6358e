//! The calls about mirrors between the nodes of this cluster. [`MirrorContext::call`] sends them.

use crate::context::MirrorContext;
use crate::coordinator::{CoordinatorReport, Coordinators};
use crate::error::MirrorError;
use crate::fetcher::{Fetchers, PartitionProgress};
use crate::groups::StoreOffsets;
use crate::verify::Verifications;
use rookery_api::{MirrorPromotionPreview, MirrorVerification};
use rookery_broker::Broker;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerServices, kind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The parts of a running broker that serve calls.
pub struct MirrorBroker {
    pub broker: Arc<Broker>,
    pub groups: Arc<GroupCoordinator<ReplicaLog>>,
    pub fetchers: Arc<Fetchers>,
    pub coordinators: Arc<Coordinators>,
    pub verifications: Verifications,
}

/// A request to a broker. [`services`] must list each implementation.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// From [`kind`].
    const KIND: u16;
    /// The default keeps a status request fast while a broker hangs.
    const TIMEOUT: Duration = Duration::from_secs(2);
    /// Whether it only reads, and its response may be large.
    const IS_REPEATABLE: bool = false;
    type Response: Serialize + DeserializeOwned + Send + 'static;

    fn serve(self, on: Arc<MirrorBroker>) -> impl Future<Output = Result<Self::Response, MirrorError>> + Send;
}

pub fn rpc<C: Call>() -> Rpc<C, Result<C::Response, MirrorError>> {
    if C::IS_REPEATABLE { Rpc::repeatable(Lane::Replication, C::KIND) } else { Rpc::new(Lane::Replication, C::KIND) }
}

pub fn services(context: &Arc<MirrorContext>) -> PeerServices {
    service::<ReadProgress>(context)
        .and(service::<ReadReport>(context))
        .and(service::<StartVerification>(context))
        .and(service::<ReadVerification>(context))
        .and(service::<PreviewPromotion>(context))
        .and(service::<StoreOffsets>(context))
}

fn service<C: Call>(context: &Arc<MirrorContext>) -> PeerServices {
    rpc::<C>().serve(context.clone(), |context: Arc<MirrorContext>, _, call: Result<C, PeerError>| async move {
        Ok(context.serve(call?).await)
    })
}

/// Requests the progress of a mirror's partitions from a broker that leads some.
#[derive(Serialize, Deserialize)]
pub struct ReadProgress {
    pub mirror: String,
}

impl Call for ReadProgress {
    const KIND: u16 = kind::MIRROR_PROGRESS;
    const IS_REPEATABLE: bool = true;
    type Response = Vec<PartitionProgress>;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        Ok(on.fetchers.progress(&self.mirror))
    }
}

/// Requests the report of the mirror's coordinator. The calls below also go to the coordinator.
#[derive(Serialize, Deserialize)]
pub struct ReadReport {
    pub mirror: String,
}

#[derive(Serialize, Deserialize)]
pub struct Reported {
    pub report: CoordinatorReport,
    /// The number of the mirror's topics in the coordinator's image.
    pub topics: usize,
}

impl Call for ReadReport {
    const KIND: u16 = kind::MIRROR_REPORT;
    const IS_REPEATABLE: bool = true;
    type Response = Reported;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        let report = on.coordinators.report(&self.mirror).ok_or_else(no_coordinator)?;
        let topics = on.broker.image().mirrors().topics_of(&self.mirror).count();
        Ok(Reported { report, topics })
    }
}

#[derive(Serialize, Deserialize)]
pub struct StartVerification {
    pub mirror: String,
    pub topics: Vec<String>,
}

impl Call for StartVerification {
    const KIND: u16 = kind::MIRROR_START_VERIFICATION;
    type Response = MirrorVerification;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        let run = on.coordinators.run_of(&self.mirror).ok_or_else(no_coordinator)?;
        on.verifications.start(run, self.topics)
    }
}

#[derive(Serialize, Deserialize)]
pub struct ReadVerification {
    pub mirror: String,
}

impl Call for ReadVerification {
    const KIND: u16 = kind::MIRROR_VERIFICATION;
    type Response = MirrorVerification;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        let message = "no verification has started since the mirror's coordinator last changed";
        on.verifications.get(&self.mirror).ok_or_else(|| MirrorError::NotFound(message.to_owned()))
    }
}

#[derive(Serialize, Deserialize)]
pub struct PreviewPromotion {
    pub mirror: String,
    pub topics: Vec<String>,
    pub fence: bool,
}

impl Call for PreviewPromotion {
    const KIND: u16 = kind::MIRROR_PREVIEW_PROMOTION;
    /// Outlasts a few requests that the source leaves without a response.
    const TIMEOUT: Duration = Duration::from_secs(120);
    const IS_REPEATABLE: bool = true;
    type Response = MirrorPromotionPreview;

    async fn serve(self, on: Arc<MirrorBroker>) -> Result<Self::Response, MirrorError> {
        let preview = on.coordinators.preview(self);
        // A slow source must not keep the store of a stopping broker open.
        drop(on);
        preview.await
    }
}

pub fn no_coordinator() -> MirrorError {
    MirrorError::Unavailable("the mirror's coordinator has not started yet".to_owned())
}
