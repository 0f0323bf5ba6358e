//! The byte stream to a broker, and the one function that connects it.
//!
//! Users of a [`Stream`] assume no more than a TLS stream offers: written bytes may stay in a
//! buffer until they are flushed, and the socket is out of reach.

use super::ClientError;
use futures_util::future::BoxFuture;
use rookery_security::tls::ClientTls;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// The timeout for connecting, and again for the ApiVersions exchange that follows.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(3);
const RESOLVE_MAX: Duration = Duration::from_secs(5);

/// A stream to a broker, over any transport.
pub type Stream = Box<dyn Transport>;

/// Opens the stream to `HOST:PORT` in place of TCP and TLS, for simulations.
pub type Dialer = Arc<dyn Fn(&str) -> BoxFuture<'static, Result<Stream, ClientError>> + Send + Sync>;

/// What a [`Stream`] needs of its transport.
pub trait Transport: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Transport for T {}

/// Connects to the broker at `HOST:PORT`.
pub(super) async fn connect(address: &str, tls: Option<&ClientTls>) -> Result<Stream, ClientError> {
    let socket = socket(address).await?;
    let Some(tls) = tls else { return Ok(Box::new(socket)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let connected =
        timeout(CONNECT_MAX, tls.connect(host, socket)).await.unwrap_or_else(|_| Err(io::Error::other(timed_out())));
    Ok(Box::new(connected.map_err(|error| handshake_failed("TLS", address, &error))?))
}

/// The error for a failed handshake. A refused certificate is `InvalidData`, and a retry cannot
/// help.
pub(super) fn handshake_failed(protocol: &str, address: &str, error: &io::Error) -> ClientError {
    let message = format!("the {protocol} handshake with {address} failed: {error}");
    if error.kind() == io::ErrorKind::InvalidData {
        ClientError::Invalid(message)
    } else {
        ClientError::Unreachable(message)
    }
}

/// Opens the TCP connection that lies under a stream.
pub(super) async fn socket(address: &str) -> Result<TcpStream, ClientError> {
    let found = resolve(address).await?;
    let connected = match timeout(CONNECT_MAX, TcpStream::connect(found.as_slice())).await {
        Ok(connected) => connected.and_then(|s| s.set_nodelay(true).map(|()| s)).map_err(|e| e.to_string()),
        Err(_) => Err(timed_out()),
    };
    connected.map_err(|why| ClientError::Unreachable(format!("cannot connect to {address}: {why}")))
}

/// The reason to report when [`CONNECT_MAX`] has passed.
pub(super) fn timed_out() -> String {
    format!("no response within {} s", CONNECT_MAX.as_secs())
}

async fn resolve(address: &str) -> Result<Vec<SocketAddr>, ClientError> {
    let found = timeout(RESOLVE_MAX, lookup_host(address)).await.map_err(|_| {
        let waited = RESOLVE_MAX.as_secs();
        ClientError::Unreachable(format!("cannot resolve {address}: the DNS lookup timed out after {waited} s"))
    })?;
    let why = match found.map(Vec::from_iter) {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => "the name has no address".to_owned(),
        Err(error) => error.to_string(),
    };
    let why = why.strip_prefix("failed to lookup address information: ").unwrap_or(&why).to_owned();
    Err(ClientError::NoAddress { address: address.to_owned(), why })
}
