//! Carries the metadata quorum's messages on their own *lane*, a separate peer connection, so that
//! no other traffic delays a vote.

use super::metadata::{LocalMetadata, MetadataCell};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_peer::{Lane, PeerError, PeerIdentity, PeerPool, PeerService, ServiceFuture, kind};
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::{QuorumNode, QuorumTransport, TransportError};
use std::time::Duration;

/// The kind of a quorum message on the lane `Control`.
pub const KIND_QUORUM: u16 = kind::QUORUM;
/// Only an upper bound: the quorum cancels a call at its own deadline.
const CALL_MAX: Duration = Duration::from_secs(120);

/// Carries the quorum's messages to other nodes.
pub struct QuorumLane {
    pool: PeerPool,
}

impl QuorumLane {
    pub fn new(pool: PeerPool) -> Self {
        Self { pool }
    }
}

impl QuorumTransport for QuorumLane {
    fn call<'a>(
        &'a self,
        node_id: NodeId,
        node: &'a QuorumNode,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TransportError>> {
        async move {
            // A registered address is newer than the one in Raft's membership.
            self.pool.book().set_if_unknown(node_id, &node.address);
            let sent = self.pool.call(node_id, Lane::Control, KIND_QUORUM, vec![request], CALL_MAX).await;
            sent.map_err(|error| match error {
                PeerError::Closed(_) | PeerError::TimedOut { .. } => TransportError::Lost(error.to_string()),
                _ => TransportError::Unreachable(error.to_string()),
            })
        }
        .boxed()
    }
}

/// Serves other nodes' quorum messages, once the metadata log is open.
pub struct QuorumService {
    metadata: MetadataCell,
}

impl QuorumService {
    pub fn new(metadata: MetadataCell) -> Self {
        Self { metadata }
    }
}

impl PeerService for QuorumService {
    fn call(&self, _from: PeerIdentity, kind: u16, body: Bytes) -> ServiceFuture<'_> {
        Box::pin(async move {
            match self.metadata.get() {
                Some(LocalMetadata::Voter { quorum, .. }) => Ok(vec![quorum.handle(body).await]),
                // The log is not open yet, or this node is an observer.
                _ => Err(PeerError::UnknownKind(kind)),
            }
        })
    }

    /// Only observers get large responses: entries, and parts of a snapshot.
    fn may_repeat(&self) -> bool {
        true
    }
}
