//! One connection to one broker, over any stream type.

use super::frames::{self, FrameMemory, Framed};
use super::pipeline::{self, Requests, Responses};
use super::sasl::{RoundTrip, SaslSession};
use super::stream::{self, CONNECT_MAX, Dialer, Stream};
use super::{ClientError, ClientSecurity};
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, Request};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

const API_VERSIONS_VERSION: i16 = 3;

/// The largest accepted frame. No response to this client's requests is larger, so a larger frame
/// is not from a broker.
pub const FRAME_BYTES_MAX: usize = 256 << 20;

/// Highest version of each API that a broker offers.
pub struct OfferedVersions(BTreeMap<i16, i16>);

impl OfferedVersions {
    pub(super) fn of(response: &ApiVersionsResponse) -> Self {
        Self(response.api_keys.iter().map(|row| (row.api_key, row.max_version)).collect())
    }

    /// The highest version of a request that both sides know, at most `version_max`.
    pub fn version<R: Request>(&self, version_max: i16) -> Result<i16, ClientError> {
        let offered = self.0.get(&(R::KEY as i16));
        let offered =
            offered.ok_or_else(|| ClientError::Invalid(format!("the broker does not support {}", R::KEY.name())))?;
        Ok((*offered).min(*R::VERSIONS.end()).min(version_max))
    }
}

/// An open connection on which no request is under way.
pub struct Connection<S = TcpStream> {
    address: String,
    client_id: &'static str,
    framed: Framed<S>,
    offered: OfferedVersions,
    correlation_id: i32,
    sasl: Option<SaslSession>,
}

impl Connection<TcpStream> {
    /// Connects over plain TCP and requests the broker's API versions.
    pub async fn open(address: &str, client_id: &'static str) -> Result<Self, ClientError> {
        Self::handshake(stream::socket(address).await?, address, client_id, None).await
    }

    /// Whether the broker has neither closed the connection nor sent unrequested bytes.
    pub fn is_open(&self) -> bool {
        self.framed.buffer.is_empty()
            && self.framed.stream.try_read(&mut [0]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock)
    }
}

impl Connection<Stream> {
    /// Connects, requests the broker's API versions and authenticates. A `dialer` replaces TCP and
    /// TLS, and `memory` counts the responses.
    pub async fn connect(
        address: &str,
        client_id: &'static str,
        security: &ClientSecurity,
        dialer: Option<&Dialer>,
        memory: Option<FrameMemory>,
    ) -> Result<Self, ClientError> {
        let stream = match dialer {
            Some(dial) => dial(address).await?,
            None => stream::connect(address, security.tls.as_ref()).await?,
        };
        let mut connection = Self::handshake(stream, address, client_id, memory).await?;
        connection.sasl = security.login.clone().map(|login| SaslSession::new(login, address, client_id));
        connection.authenticate_if_due().await?;
        Ok(connection)
    }

    /// Changes how later responses are counted.
    pub fn count_responses(&mut self, memory: FrameMemory) {
        self.framed.memory = Some(memory);
    }

    /// Sends an HTTP API request over this Kafka connection. After an error the connection must be
    /// dropped.
    pub async fn tunnel(&mut self, request: &TunnelRequest) -> Result<TunnelResponse, ClientError> {
        let (_, id) = self.next_request();
        let frame = self.round_trip(request.encode(id)).await?;
        TunnelResponse::decode(frame, id).ok_or_else(|| request_failed(&self.address, &"invalid response"))
    }

    /// The highest version of `R` that both sides support, at most `version_max`.
    pub fn version<R: Request>(&self, version_max: i16) -> Result<i16, ClientError> {
        self.offered.version::<R>(version_max)
    }

    /// Sends a request and returns its correlation id. Call [`Self::receive`] before the next one.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> Result<i32, ClientError> {
        let frame = self.frame(request, version)?;
        self.authenticate_if_due().await?;
        frames::write(&mut self.framed.stream, frame).await.map_err(|why| ClientError::Interrupted(why.to_string()))?;
        Ok(self.correlation_id)
    }

    /// The response to [`Self::send`], without its length prefix. Cancel-safe.
    pub async fn receive(&mut self) -> io::Result<Bytes> {
        self.framed.next().await
    }

    /// Splits the connection, so that several requests can be in flight.
    pub fn pipeline(self) -> (Requests, Responses) {
        pipeline::split(self.framed, self.sasl)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Requests the broker's API versions on a new stream. `address` names the broker in errors.
    async fn handshake(
        stream: S,
        address: &str,
        client_id: &'static str,
        memory: Option<FrameMemory>,
    ) -> Result<Self, ClientError> {
        let offered = OfferedVersions(BTreeMap::new());
        let framed = Framed { stream, buffer: BytesMut::new(), memory, held: None };
        let mut connection =
            Connection { address: address.to_owned(), client_id, framed, offered, correlation_id: 0, sasl: None };
        // A client id may be any text, but brokers validate the software name (KIP-511).
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let software = if client_id.split(['-', '.']).all(is_word) { client_id } else { "rookery" };
        let hello = ApiVersionsRequest {
            client_software_name: software.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let frame = connection.frame(&hello, API_VERSIONS_VERSION)?;
        // A node that hangs still accepts connections, and the caller may have another to try.
        let response = timeout(CONNECT_MAX, connection.framed.round_trip(frame))
            .await
            .map_err(|_| ClientError::Unreachable(format!("{address}: {}", stream::timed_out())))?
            .and_then(|frame| {
                frames::decode::<ApiVersionsRequest>(frame, API_VERSIONS_VERSION, connection.correlation_id)
            })
            .map_err(|why| stream::handshake_failed("Kafka", address, &why))?;
        connection.offered = OfferedVersions::of(&response);
        Ok(connection)
    }

    /// Sends a request in the highest version that both sides support, at most `version_max`. After
    /// an error, the connection is unusable.
    pub async fn call<R: Request>(&mut self, request: &R, version_max: i16) -> Result<R::Response, ClientError> {
        let version = self.offered.version::<R>(version_max)?;
        let frame = self.frame(request, version)?;
        let response = self.round_trip(frame).await?;
        frames::decode::<R>(response, version, self.correlation_id).map_err(|why| request_failed(&self.address, &why))
    }

    /// The broker's API versions, and a new correlation id.
    pub(super) fn next_request(&mut self) -> (&OfferedVersions, i32) {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        (&self.offered, self.correlation_id)
    }

    /// Sends an encoded request, and returns the response without its length prefix.
    pub(super) async fn round_trip(&mut self, frame: Segments) -> Result<Bytes, ClientError> {
        self.authenticate_if_due().await?;
        self.framed.round_trip(frame).await.map_err(|why| request_failed(&self.address, &why))
    }

    /// Whether the broker has neither closed the connection nor sent unrequested bytes. After
    /// `false` the connection must be dropped.
    pub(super) fn is_reusable(&mut self) -> bool {
        // A task that has spent its scheduling budget would find even a closed stream pending.
        self.framed.buffer.is_empty() && unconstrained(self.framed.stream.read(&mut [0])).now_or_never().is_none()
    }

    /// Returns the stream, for a caller that pipelines requests.
    pub fn into_parts(self) -> (S, OfferedVersions) {
        (self.framed.stream, self.offered)
    }

    async fn authenticate_if_due(&mut self) -> Result<(), ClientError> {
        match &mut self.sasl {
            // Boxed, because it is large and rarely runs.
            Some(sasl) => Box::pin(sasl.authenticate_if_due(&mut self.framed)).await,
            None => Ok(()),
        }
    }

    fn frame<R: Request>(&mut self, request: &R, version: i16) -> Result<Segments, ClientError> {
        let (_, id) = self.next_request();
        frames::encode(request, version, id, self.client_id)
    }
}

/// The error for a request that may have reached the broker.
pub(super) fn request_failed(address: &str, why: &dyn Display) -> ClientError {
    ClientError::Interrupted(format!("the request to {address} failed: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{buffered_stream, respond};
    use rookery_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
    use tokio::io::{AsyncWriteExt, DuplexStream};
    use tokio::task::coop::{consume_budget, has_budget_remaining};

    /// A connection after its handshake, and the broker's end of it.
    async fn connected() -> (Connection<Stream>, DuplexStream) {
        let (stream, mut broker) = buffered_stream();
        let (connection, _) = tokio::join!(
            Connection::handshake(stream, "mock", "test", None),
            respond(&mut broker, |key| panic!("{key:?} before ApiVersions")),
        );
        (connection.unwrap(), broker)
    }

    #[tokio::test(start_paused = true)]
    async fn requests_pass_through_a_stream_that_buffers_writes() {
        let (mut connection, mut broker) = connected().await;
        let response = |_| InitProducerIdResponse { producer_id: 7, ..Default::default() }.into();
        tokio::spawn(async move { while respond(&mut broker, response).await.is_ok() {} });
        for _ in 0..2 {
            assert!(connection.is_reusable());
            let response = timeout(CONNECT_MAX, connection.call(&InitProducerIdRequest::default(), i16::MAX)).await;
            assert_eq!(response.expect("the request was flushed").unwrap().producer_id, 7);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pipelined_requests_pass_through_a_stream_that_buffers_writes() {
        let (connection, mut broker) = connected().await;
        let response = |_| InitProducerIdResponse::default().into();
        tokio::spawn(async move { while respond(&mut broker, response).await.is_ok() {} });
        let (mut requests, mut responses) = connection.pipeline();
        tokio::spawn(async move {
            for id in 0..3 {
                requests.send(frames::encode(&InitProducerIdRequest::default(), 4, id, "test").unwrap()).await.unwrap();
            }
        });
        for id in 0..3 {
            let frame = timeout(CONNECT_MAX, responses.receive()).await.expect("the request was flushed");
            assert!(frames::decode::<InitProducerIdRequest>(frame.unwrap(), 4, id).is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_counted_response_waits_until_the_previous_one_is_dropped() {
        let (mut connection, mut broker) = connected().await;
        let pool = rookery_base::memory::Pool::new("test", 10);
        connection.count_responses(FrameMemory::UntilDropped(pool.clone()));
        tokio::spawn(async move { broker.write_all(b"\0\0\0\x05first\0\0\0\x06second").await });
        let first = connection.receive().await.unwrap();
        assert!(timeout(CONNECT_MAX, connection.receive()).await.is_err());
        drop(first);
        assert_eq!(connection.receive().await.unwrap(), "second");
        assert_eq!(pool.in_use(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_unrequested_bytes_is_not_reused() {
        let (mut connection, mut broker) = connected().await;
        broker.write_all(b"?").await.unwrap();
        assert!(!connection.is_reusable());
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_connection_is_not_reused_even_by_a_busy_task() {
        let (mut connection, broker) = connected().await;
        drop(broker);
        while has_budget_remaining() {
            consume_budget().await;
        }
        assert!(!connection.is_reusable());
    }
}
