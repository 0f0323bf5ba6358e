//! The transport of quorum messages: bytes in a request, bytes in its response.
//!
//! The quorum opens no sockets. `src/peer` sends each [`QuorumTransport::call`] over a dedicated
//! connection, so that bulk traffic never delays a heartbeat, and passes incoming requests to
//! [`MetadataQuorum::handle`](super::MetadataQuorum::handle).

use super::types::QuorumNode;
use crate::ids::NodeId;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// Why a request got no response. The peer may still have processed it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransportError {
    /// No connection.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection ended before the response.
    #[error("connection lost: {0}")]
    Lost(String),
}

/// Carries quorum messages.
///
/// A call is cancelled by dropping its future; the quorum sets the deadlines. Calls to one node may
/// overlap and must not wait for each other.
pub trait QuorumTransport: Send + Sync + 'static {
    /// Sends `request` to the node, and returns its response.
    fn call<'a>(
        &'a self,
        node_id: NodeId,
        node: &'a QuorumNode,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TransportError>>;
}
