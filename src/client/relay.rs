//! Requests that reach a broker by another transport than its Kafka listener.

use super::{ClientError, OfferedVersions, frames};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::ApiVersionsRequest;
use std::sync::OnceLock;

/// Carries frames to one broker.
pub trait Relay: Send + Sync {
    /// Takes a request with its length prefix, and returns the response without one.
    fn exchange(&self, frame: Segments) -> BoxFuture<'_, Result<Bytes, ClientError>>;

    /// Caches the API versions of the broker's current incarnation.
    fn offered(&self) -> &OnceLock<OfferedVersions>;
}

/// The broker's API versions. Requests them if they are not cached.
pub(super) async fn offered<'a>(relay: &'a dyn Relay, client_id: &str) -> Result<&'a OfferedVersions, ClientError> {
    if let Some(offered) = relay.offered().get() {
        return Ok(offered);
    }
    // The caller's own request has not been sent yet.
    let frame = relay.exchange(frames::encode(&ApiVersionsRequest::default(), 0, 0, client_id)?).await;
    let frame = frame.map_err(|error| match error {
        ClientError::Interrupted(why) => ClientError::Unreachable(why),
        other => other,
    })?;
    let response = frames::decode::<ApiVersionsRequest>(frame, 0, 0)
        .map_err(|why| ClientError::Unreachable(format!("invalid ApiVersions response: {why}")))?;
    Ok(relay.offered().get_or_init(|| OfferedVersions::of(&response)))
}
