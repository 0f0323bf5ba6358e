//! The broker's end of a connection, for tests of code that uses the client.
#![allow(clippy::unwrap_used, reason = "only tests call it")]

use super::Stream;
use rookery_protocol::messages::api_versions::ApiVersion;
use rookery_protocol::messages::header::{RequestHeader, response_frame};
use rookery_protocol::messages::{ApiKey, ApiVersionsResponse, ResponseKind};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter, DuplexStream, duplex};

/// An in-memory stream that, like TLS, holds writes back until a flush; and its other end.
/// It carries a few bytes at a time, so every frame arrives in pieces.
pub fn buffered_stream() -> (Stream, DuplexStream) {
    let (client, broker) = duplex(3);
    (Box::new(BufWriter::new(client)), broker)
}

/// Reads one request and writes its response. `handler` gets every API except ApiVersions.
pub async fn respond(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    handler: impl FnOnce(ApiKey) -> ResponseKind,
) -> io::Result<()> {
    let mut request = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut request).await?;
    let header = RequestHeader::peek(&request).unwrap();
    let response = match ApiKey::try_from(header.api_key).unwrap() {
        ApiKey::ApiVersions => {
            let offer = |key: &ApiKey| ApiVersion { api_key: *key as i16, min_version: 0, max_version: i16::MAX };
            ApiVersionsResponse { api_keys: ApiKey::ALL.iter().map(offer).collect(), ..Default::default() }.into()
        }
        key => handler(key),
    };
    for part in response_frame(&response, header.api_version, header.correlation_id).unwrap().parts() {
        stream.write_all(part).await?;
    }
    Ok(())
}
