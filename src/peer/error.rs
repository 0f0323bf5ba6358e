//! Errors of connections and calls between two nodes. A *lane* is one kind of traffic, such as Raft
//! or replication, with its own connections.

use super::PeerIdentity;
use rookery_raft::ids::NodeId;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why a handshake was refused. The reply carries the variant's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(u16)]
pub enum Refusal {
    /// The two version ranges do not overlap.
    #[error("no common version of the inter-broker protocol")]
    Version = 1,
    /// Both nodes have a cluster id, and the ids differ.
    #[error("it belongs to another cluster")]
    Cluster = 2,
    /// The node at the address is not the intended one: it has a different node id, or a different
    /// directory id (a wiped disk).
    #[error("the node at this address has a different node id or directory id")]
    Target = 3,
    /// The client has the server's node id but is a different process, so the node id is used
    /// twice.
    #[error("the node id is used twice")]
    DuplicateNodeId = 4,
    /// The two ends do not share a cluster secret.
    #[error("authentication failed")]
    Authentication = 5,
    /// The server does not know the lane.
    #[error("unknown lane")]
    Lane = 6,
    /// The server has reached its connection limit.
    #[error("too many connections")]
    Overloaded = 7,
    /// The server is shutting down.
    #[error("shutting down")]
    ShuttingDown = 8,
    /// A reason this version does not know.
    #[error("refused for a reason unknown to this version")]
    Unknown = 0xffff,
}

impl Refusal {
    pub(super) fn from_wire(number: u16) -> Refusal {
        use Refusal::*;
        [Version, Cluster, Target, DuplicateNodeId, Authentication, Lane, Overloaded, ShuttingDown]
            .into_iter()
            .find(|refusal| *refusal as u16 == number)
            .unwrap_or(Unknown)
    }

    /// Whether the same attempt may succeed shortly, without a configuration change.
    pub fn is_transient(self) -> bool {
        matches!(self, Refusal::Overloaded | Refusal::ShuttingDown)
    }
}

/// Why a call to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The address book has no entry for the node.
    #[error("no peer address is known for node {0}")]
    NoAddress(NodeId),
    /// TCP connect failed.
    #[error("cannot connect to node {node} at {address}: {kind}")]
    Connect {
        /// The target node.
        node: NodeId,
        /// The address from the address book.
        address: Arc<str>,
        /// The cause. [`io::ErrorKind::ConnectionRefused`] means that no process listens at the
        /// address.
        kind: io::ErrorKind,
    },
    /// The TCP connection was established, but the handshake did not finish.
    #[error("handshake with node {node} failed: {detail}")]
    Handshake {
        /// The target node.
        node: NodeId,
        /// A description of the failure.
        detail: Arc<str>,
    },
    /// The peer refused the handshake.
    #[error("node {node} refused the connection: {refusal}")]
    Refused {
        /// The target node.
        node: NodeId,
        /// The reason for the refusal.
        refusal: Refusal,
        /// The identity of the node that actually responded, including its cluster id.
        responder: PeerIdentity,
    },
    /// A recent connect failed and the next one is not due yet; nothing was sent.
    #[error("waiting to reconnect after: {0}")]
    BackingOff(Box<PeerError>),
    /// The connection closed while the call was in flight. The outcome is unknown.
    #[error("the connection to node {0} closed")]
    Closed(NodeId),
    /// No response in time: the outcome is unknown.
    #[error("no response from node {node} within {timeout:?}")]
    TimedOut {
        /// The target node.
        node: NodeId,
        /// The caller's timeout.
        timeout: Duration,
    },
    /// An in-flight limit was reached on this node or on the peer. The service has not seen the
    /// request.
    #[error("too many requests in flight")]
    Overloaded,
    /// A body exceeds the lane's limit. Either the service has not seen the request, or its
    /// response cannot be sent.
    #[error("a frame of {size} bytes exceeds the lane's limit of {limit}")]
    TooLarge {
        /// The body's size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The peer has no service for this request kind on this lane.
    #[error("request kind {0} is not supported on this lane")]
    UnknownKind(u16),
    /// This node or the peer is shutting down. The service has not seen the request.
    #[error("shutting down")]
    ShuttingDown,
    /// An error that the service returned. The service defines both the code and the message.
    #[error("the peer returned error {code}: {message}")]
    Service {
        /// The service's error code.
        code: u16,
        /// A human-readable description.
        message: Arc<str>,
    },
}

impl PeerError {
    /// Whether the same call may succeed later. If [`PeerError::is_outcome_unknown`] is true, only
    /// the caller knows whether a retry is safe.
    pub fn is_retriable(&self) -> bool {
        match self {
            PeerError::Refused { refusal, .. } => refusal.is_transient(),
            PeerError::BackingOff(cause) => cause.is_retriable(),
            PeerError::TooLarge { .. } | PeerError::UnknownKind(_) | PeerError::Service { .. } => false,
            PeerError::NoAddress(_)
            | PeerError::Connect { .. }
            | PeerError::Handshake { .. }
            | PeerError::Closed(_)
            | PeerError::TimedOut { .. }
            | PeerError::Overloaded
            | PeerError::ShuttingDown => true,
        }
    }

    /// Whether the service may have seen, and carried out, the request.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, PeerError::Closed(_) | PeerError::TimedOut { .. })
    }
}
