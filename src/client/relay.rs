//! Requests that reach a broker by another transport than its Kafka listener.

use super::{ClientError, Offered, frames};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{ApiVersionsRequest, Request};
use std::sync::OnceLock;

/// Carries frames to one broker.
pub trait Relay: Send + Sync {
    /// Takes a request with its length prefix, and returns the response without one.
    fn exchange(&self, frame: Segments) -> BoxFuture<'_, Result<Bytes, ClientError>>;

    /// Caches the API versions of the broker's current incarnation.
    fn offered(&self) -> &OnceLock<Offered>;
}

pub(super) async fn ask<R: Request>(
    relay: &dyn Relay,
    client_id: &str,
    request: &R,
    version_max: i16,
) -> Result<R::Response, ClientError> {
    let offered = match relay.offered().get() {
        Some(offered) => offered,
        None => {
            let response =
                exchange(relay, client_id, &ApiVersionsRequest::default(), 0).await.map_err(|error| match error {
                    ClientError::Interrupted(why) => ClientError::Unreachable(why),
                    other => other,
                })?;
            relay.offered().get_or_init(|| Offered::of(&response))
        }
    };
    exchange(relay, client_id, request, offered.version::<R>(version_max)?).await
}

async fn exchange<R: Request>(
    relay: &dyn Relay,
    client_id: &str,
    request: &R,
    version: i16,
) -> Result<R::Response, ClientError> {
    let frame = frames::encode(request, version, 0, client_id)?;
    let (_, response) = read_response::<R>(relay.exchange(frame).await?, version)
        .map_err(|why| ClientError::Interrupted(format!("invalid {} response: {why}", R::KEY.name())))?;
    Ok(response)
}
