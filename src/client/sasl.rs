//! Authenticates a connection with SASL, and again before its session expires (KIP-368).

use super::security::Login;
use super::{ClientError, check};
use bytes::Bytes;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::{Request, SaslAuthenticateRequest, SaslHandshakeRequest, request_frame};
use rookery_security::sasl::client::ClientExchange;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// Marks the responses to SASL requests among pipelined ones.
pub const SASL_CORRELATION_ID: i32 = -1;
/// The version of both SASL APIs: the first with framed tokens and a session lifetime.
const VERSION: i16 = 1;
/// The timeout of one step. A re-authentication waits behind pipelined requests and throttling.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a request frame and returns its response, without the length prefix.
pub trait RoundTrip {
    #[allow(async_fn_in_trait, reason = "each caller knows the implementation")]
    async fn round_trip(&mut self, frame: Segments) -> io::Result<Bytes>;
}

/// The SASL state of one connection.
pub struct SaslSession {
    login: Arc<Login>,
    address: String,
    client_id: &'static str,
    /// When to authenticate next; `None` once the broker has granted an unlimited session.
    due: Option<Instant>,
}

impl SaslSession {
    pub(super) fn new(login: Arc<Login>, address: &str, client_id: &'static str) -> Self {
        Self { login, address: address.to_owned(), client_id, due: Some(Instant::now()) }
    }

    /// Authenticates if the session is new or about to expire. Call it before every request. After
    /// an error the connection must be dropped.
    pub async fn authenticate_if_due(&mut self, link: &mut impl RoundTrip) -> Result<(), ClientError> {
        if self.due.is_none_or(|due| Instant::now() < due) {
            return Ok(());
        }
        let began = Instant::now();
        let lifetime_ms = u64::try_from(self.authenticate(link).await?).ok().filter(|ms| *ms > 0);
        // Re-authenticates after three quarters of the session's lifetime.
        self.due = lifetime_ms.and_then(|ms| began.checked_add(Duration::from_millis(ms / 4 * 3)));
        Ok(())
    }

    /// Runs the SASL exchange, and returns the session's lifetime in milliseconds.
    async fn authenticate(&self, link: &mut impl RoundTrip) -> Result<i64, ClientError> {
        let login = self.login.clone();
        let credentials = spawn_blocking(move || login.credentials()).await.map_err(|error| self.failed(error))??;
        let handshake =
            self.call(link, &SaslHandshakeRequest { mechanism: credentials.mechanism().name().into() }).await?;
        let offer = match handshake.mechanisms.join(", ") {
            none if none.is_empty() => format!("{} does not use SASL: check security.protocol", self.address),
            names => format!("{} supports {names}", self.address),
        };
        check(handshake.error_code, Some(&offer.into()))?;
        let (mut exchange, mut message) = ClientExchange::start(&credentials);
        loop {
            let response = self.call(link, &SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
            check(response.error_code, response.error_message.as_ref())?;
            match exchange.step(&response.auth_bytes) {
                Ok(Some(next)) => message = next,
                Ok(None) => return Ok(response.session_lifetime_ms),
                Err(error) => return Err(ClientError::Invalid(self.failed(error).to_string())),
            }
        }
    }

    async fn call<R: Request>(&self, link: &mut impl RoundTrip, request: &R) -> Result<R::Response, ClientError> {
        let frame = request_frame(request, VERSION, SASL_CORRELATION_ID, Some(self.client_id))
            .map_err(|error| self.failed(error))?;
        let response = timeout(STEP_TIMEOUT, link.round_trip(frame)).await.map_err(|_| self.failed("timed out"))?;
        let response = response.map_err(|error| self.failed(error))?;
        Ok(read_response::<R>(response, VERSION).map_err(|error| self.failed(error))?.1)
    }

    fn failed(&self, why: impl std::fmt::Display) -> ClientError {
        ClientError::Unreachable(format!("SASL authentication with {} failed: {why}", self.address))
    }
}
