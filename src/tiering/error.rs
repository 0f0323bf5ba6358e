//! The error of tiered storage operations.

use rookery_broker::ChannelError;
use rookery_remote::RemoteError;
use rookery_storage::StorageError;
use serde::{Deserialize, Serialize};

/// Why an operation failed. Nodes send it to each other, and its text is for the operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum TieringError {
    /// There is no such topic or restore point.
    #[error("{0}")]
    NotFound(String),
    /// The request is invalid, or the state of the cluster or the bucket forbids it.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed. A change may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl From<RemoteError> for TieringError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::WrongKey => Self::Refused(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<StorageError> for TieringError {
    fn from(error: StorageError) -> Self {
        Self::Unavailable(format!("failed to read the local log: {error}"))
    }
}

impl From<ChannelError> for TieringError {
    fn from(error: ChannelError) -> Self {
        match error {
            ChannelError::TimedOut(_) => Self::Unavailable(error.to_string()),
            _ => Self::Refused(error.to_string()),
        }
    }
}
