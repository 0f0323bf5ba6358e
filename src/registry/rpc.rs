//! The schema registry's calls between nodes. A [`PeerError`] means that the caller may retry.
//!
//! Nodes do not read `_schemas` with Kafka's Fetch: it lacks the offset below which tombstones may
//! be missing, and counts as client traffic.

use crate::barrier::{ReadEnd, ReadPartitionEpoch};
use crate::context::{MOVED, Route, STOPPING};
use crate::log::ReadLog;
use crate::service::Registry;
use crate::writer::WriteChange;
use futures_util::future::BoxFuture;
use rookery_peer::message::refusal;
use rookery_peer::rpc::{Body, Rpc};
use rookery_peer::{PeerError, PeerServices};
use rookery_raft::ids::NodeId;
use rookery_raft::record::FeatureLevel;
use std::sync::Arc;
use std::time::Duration;

/// A request to another node's registry. [`Registry::peer_services`] must list each implementation.
pub(crate) trait Call: Body + Send + Sync + 'static {
    type Response: Body + Send + 'static;
    const RPC: Rpc<Self, Self::Response>;
    const TIMEOUT: Duration;

    /// Serves the request. Must be cancellation-safe.
    fn serve(self, registry: &Registry) -> BoxFuture<'_, Result<Self::Response, PeerError>>;
}

impl Registry {
    pub fn peer_services(self: &Arc<Self>) -> PeerServices {
        self.service::<ReadLog>()
            .and(self.service::<ReadEnd>())
            .and(self.service::<ReadPartitionEpoch>())
            .and(self.service::<WriteChange>())
    }

    fn service<C: Call>(self: &Arc<Self>) -> PeerServices {
        C::RPC.serve(self.clone(), |registry: Arc<Self>, _, call: Result<C, PeerError>| async move {
            registry.serve(call?).await
        })
    }

    async fn serve<C: Call>(&self, call: C) -> Result<C::Response, PeerError> {
        tokio::select! {
            biased;
            () = self.parts.stop.cancelled() => Err(refusal(STOPPING)),
            response = call.serve(self) => response,
            () = tokio::time::sleep(C::TIMEOUT) => Err(refusal("the request timed out")),
        }
    }

    /// Makes one attempt. The error is its cause, for a message.
    pub(crate) async fn call<C: Call>(&self, node: NodeId, call: C) -> Result<C::Response, String> {
        let response = if node == self.parts.node {
            self.serve(call).await
        } else {
            self.check_supported()?;
            C::RPC.call(&self.parts.pool, node, &call, C::TIMEOUT).await
        };
        response.map_err(|error| match error {
            PeerError::Service { message, .. } => format!("node {node}: {message}"),
            error => error.to_string(),
        })
    }

    pub(crate) async fn call_leader<C: Call>(&self, route: Route, call: C) -> Result<C::Response, String> {
        let leader = route.leader.ok_or("_schemas has no leader")?;
        self.parts.while_on(route, self.call(leader, call)).await.ok_or(MOVED)?
    }

    /// Fails while another node may run a release without these calls.
    pub(crate) fn check_supported(&self) -> Result<(), &'static str> {
        let is_supported = self.parts.image().features.is_finalized(FeatureLevel::METADATA_7);
        is_supported.then_some(()).ok_or("it needs metadata.version 7; finalize the upgrade")
    }
}
