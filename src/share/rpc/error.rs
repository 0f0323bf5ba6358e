//! [`RpcError`]: why an operation on a share-partition failed, on this node or another.

use rookery_peer::PeerError;
use rookery_peer::message::error_code;
use rookery_protocol::batch::BatchError;
use rookery_protocol::error::ErrorCode;
use rookery_replica::ReplicaError;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Kafka's error code, and the cause for an operator. The message may contain a client's text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    #[serde(serialize_with = "write_code", deserialize_with = "read_code")]
    pub code: ErrorCode,
    pub message: String,
}

impl RpcError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Whether the same request may succeed later. A fenced leader epoch needs a new request. So
    /// does a load that waits for a mirror, which may also change `share.auto.offset.reset`.
    pub(super) fn is_transient(&self) -> bool {
        self.code.is_retriable() && !matches!(self.code, ErrorCode::FencedLeaderEpoch | ErrorCode::UnstableOffsetCommit)
    }
}

impl From<BatchError> for RpcError {
    fn from(error: BatchError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<ErrorCode> for RpcError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}

impl From<ReplicaError> for RpcError {
    fn from(error: ReplicaError) -> Self {
        Self::new(error_code(error.kafka_code()), error.to_string())
    }
}

impl From<PeerError> for RpcError {
    fn from(error: PeerError) -> Self {
        let code = match error {
            PeerError::TooLarge { .. } => ErrorCode::MessageTooLarge,
            PeerError::Service { .. } => ErrorCode::UnknownServerError,
            _ => ErrorCode::NetworkException,
        };
        Self::new(code, error.to_string())
    }
}

fn write_code<S: Serializer>(code: &ErrorCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_i16(code.code())
}

fn read_code<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ErrorCode, D::Error> {
    i16::deserialize(deserializer).map(error_code)
}
