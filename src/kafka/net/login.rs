//! A connection before it has authenticated: one frame at a time, within its [`PendingLogin`].
//!
//! Its frames take nothing from the request budget, so it cannot delay authenticated clients.

use super::authenticator::{Authenticator, Failure, Route};
use super::connection::{Client, CloseReason, client_closed, write_response};
use super::request_clock::RequestClock;
use super::{ConnectionInfo, LoginKind, RequestBudget, RequestHandler, Session};
use bytes::Bytes;
use rookery_base::principal::Principal;
use rookery_security::audit::Audit;
use rookery_security::pending::PendingLogin;
use rookery_security::sasl::SaslServer;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncReadExt, AsyncWrite};

/// The time limit for the TLS handshake and SASL together. A JVM with little CPU can need over 10
/// s, and would start again each time. Eviction, not this limit, keeps stalled logins from locking
/// others out.
pub(super) const LOGIN_TIME_MAX: Duration = Duration::from_secs(60);
/// How long a refused client has to close first. kafka-python discards a response that it reads
/// together with the end of the stream, and would report a lost connection instead of the reason.
const CLOSE_DELAY: Duration = Duration::from_millis(500);
/// The record type and major version with which a TLS handshake begins.
const TLS_PREFIX: [u8; 2] = [0x16, 0x03];

/// What the listener knows about a new connection with TLS, SASL or both.
pub(super) struct Login {
    pub pending: PendingLogin,
    /// The principal of the client's certificate. SASL takes precedence, as in Kafka.
    pub certificate: Option<Principal>,
    pub sasl: Option<Arc<SaslServer>>,
    pub audit: Audit,
}

impl Login {
    /// Runs SASL, if the listener has it. `None` if the connection must close; the reason is
    /// logged.
    pub async fn complete<'a>(
        self,
        input: &mut (impl AsyncBufRead + Unpin),
        output: &mut (impl AsyncWrite + Unpin),
        info: &'a Arc<ConnectionInfo>,
        handler: &dyn RequestHandler,
        budget: &RequestBudget,
    ) -> Option<Client<'a>> {
        let Self { pending, certificate, sasl, audit } = self;
        let Some(server) = sasl else {
            let session = certificate.map(|principal| Session::new(principal, LoginKind::Certificate));
            return Some(Client { info, session: Arc::new(session.unwrap_or_default()), authenticator: None });
        };
        let mut authenticator = Box::new(Authenticator::new(server, audit, info.clone()));
        let mut session = Arc::new(Session::new(Principal::anonymous(), LoginKind::Pending));
        let exchange = async {
            while session.login == LoginKind::Pending {
                let frame = read_frame(input, authenticator.frame_bytes_max(), &pending).await?;
                let clock = RequestClock::start(&frame);
                info.meter.request(&frame, frame.len() + 4);
                let response = if authenticator.route(&frame) == Route::Handler {
                    handler.handle_in_session(info, &mut session, frame, budget.take(0).await).await
                } else {
                    tokio::select! {
                        biased;
                        response = authenticator.receive(frame, &mut session) => match response {
                            Ok(response) => response,
                            Err(failure) => return Ok(Some((failure, clock))),
                        },
                        // Cancels the login, which may be queued for the CPU.
                        _ = client_closed(input) => return Err(CloseReason::Io(io::ErrorKind::UnexpectedEof.into())),
                    }
                };
                write_response(output, response, &clock, &info.meter, LOGIN_TIME_MAX).await?;
            }
            Ok::<Option<(Failure, RequestClock)>, CloseReason>(None)
        };
        match pending.bound(exchange).await {
            Ok(Ok(None)) => return Some(Client { info, session, authenticator: Some(authenticator) }),
            Ok(Ok(Some((failure, clock)))) => {
                let response = authenticator.fail(failure);
                let refusal = async {
                    if write_response(output, response.await, &clock, &info.meter, LOGIN_TIME_MAX).await.is_ok() {
                        let _ = tokio::time::timeout(CLOSE_DELAY, input.read_u8()).await;
                    }
                };
                let _ = pending.bound(refusal).await;
            }
            // Port probes and version checks end here.
            Ok(Err(CloseReason::Io(error))) if !authenticator.has_begun() => {
                tracing::debug!(peer = %info.peer, %error, "connection lost")
            }
            Ok(Err(CloseReason::Io(_))) => authenticator.report(None, "the client disconnected during its login"),
            Ok(Err(reason)) => authenticator.report(None, &reason.to_string()),
            Err(cut) => authenticator.report(None, &cut.to_string()),
        }
        None
    }
}

async fn read_frame(
    input: &mut (impl AsyncBufRead + Unpin),
    bytes_max: usize,
    pending: &PendingLogin,
) -> Result<Bytes, CloseReason> {
    let announced = input.read_u32().await?;
    let length = announced as usize;
    if length > bytes_max {
        return Err(CloseReason::Refused(if announced.to_be_bytes().starts_with(&TLS_PREFIX) {
            "the client began a TLS handshake; check its security.protocol".to_owned()
        } else {
            format!("the request exceeds {bytes_max} bytes (sasl.server.max.receive.size)")
        }));
    }
    pending.reserve(length).map_err(|cut| CloseReason::Refused(cut.to_string()))?;
    let mut frame = vec![0; length];
    input.read_exact(&mut frame).await?;
    Ok(frame.into())
}

#[cfg(test)]
mod tests;
