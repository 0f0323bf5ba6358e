//! MessagePack bodies for calls between nodes. Fields are named, so a later version can add some.

use super::PeerError;
use bytes::Bytes;
use rookery_protocol::error::ErrorCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a body as one segment, so that the frame's checksum covers all of it on every lane.
pub fn encode(message: &impl Serialize) -> Vec<Bytes> {
    vec![to_bytes(message)]
}

/// Encodes a body as plain bytes, for a caller that keeps or wraps them.
pub fn to_bytes(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(message).expect("a message is plain data").into()
}

pub fn decode<M: DeserializeOwned>(body: &[u8]) -> Result<M, PeerError> {
    rmp_serde::from_slice(body).map_err(|_| invalid("malformed message"))
}

/// Refuses a request that no retry can make valid.
pub fn invalid(message: &str) -> PeerError {
    PeerError::Service { code: ErrorCode::InvalidRequest.code().unsigned_abs(), message: message.into() }
}

/// Refuses a request for a reason that the caller only reports, so its code has no meaning.
pub fn refusal(reason: impl ToString) -> PeerError {
    PeerError::Service { code: 1, message: reason.to_string().into() }
}

/// A Kafka error code from a peer, which may know more codes than this node.
pub fn error_code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}
