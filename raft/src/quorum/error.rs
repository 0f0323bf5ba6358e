//! The quorum's errors.

use super::storage::QuorumStorageError;
use super::types::QuorumNode;
use crate::controller::ControllerError;
use crate::ids::QuorumNodeId;

/// A voter to which a request can be redirected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderHint {
    /// Its identity.
    pub id: QuorumNodeId,
    /// Its address.
    pub node: QuorumNode,
}

/// Why a quorum operation failed.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum QuorumError {
    /// An invalid setting.
    #[error("metadata quorum: {0}")]
    Config(String),
    /// The metadata log failed.
    #[error(transparent)]
    Storage(#[from] QuorumStorageError),
    /// The snapshot store failed.
    #[error("metadata snapshot: {0}")]
    Snapshot(String),
    /// Raft has stopped on this node; it must be closed and reopened.
    #[error("the metadata quorum has stopped on this node: {0}")]
    Stopped(String),
    /// This node is not the active controller. A request in flight may still take effect.
    #[error("this node is not the active controller")]
    NotController(Option<LeaderHint>),
    /// The active controller refused the request.
    #[error(transparent)]
    Refused(#[from] ControllerError),
    /// A change of voters that cannot be made.
    #[error("voter change: {0}")]
    Voters(String),
}
