//! The SASL state of one connection. It turns frames into responses, and does no I/O.
//!
//! ```text
//! Handshake ── SaslHandshake ──→ Exchange ── last SaslAuthenticate ──→ Established
//!                                   ↑──── SaslHandshake, if the session expires (KIP-368) ─┘
//! ```
//!
//! After SaslHandshake version 0, the mechanism's messages are frames without a header (KIP-43).
//!
//! # Invariants
//!
//! 1. A request reaches the handler only in `Established` and before the session expires. The one
//!    exception is ApiVersions in `Handshake`.
//! 2. Re-authentication changes neither the principal nor the mechanism.
//! 3. The first failure ends the connection, and is logged and audited once.

use super::{ConnectionInfo, Handled, LoginKind, Reply, Session, encode_response};
use bytes::Bytes;
use rookery_base::principal::Principal;
use rookery_protocol::codec::{Decoder, Encoder};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use rookery_protocol::versions;
use rookery_security::audit::{Actor, Audit};
use rookery_security::sasl::{AuthError, CredentialId, Exchange, Identity, Mechanism, SaslServer, Step};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A client repeats ApiVersions if the broker does not support its version (KIP-511).
const API_VERSIONS_MAX: u8 = 3;

enum State {
    Handshake { api_versions: u8 },
    Exchange { mechanism: Mechanism, exchange: Exchange, has_headers: bool },
    Established { expires: Option<Instant> },
    Failed,
}

/// Where a frame goes.
#[derive(PartialEq, Eq)]
pub(super) enum Route {
    Handler,
    Authenticator,
    /// Nowhere: the session has expired, and the connection must close.
    Expired,
}

/// A failed login, for [`Authenticator::fail`].
pub(super) struct Failure {
    error: AuthError,
    response: Handled,
}

impl From<&'static str> for Failure {
    fn from(reason: &'static str) -> Self {
        Self { error: reason.into(), response: Handled::NoReply }
    }
}

pub(super) struct Authenticator {
    server: Arc<SaslServer>,
    audit: Audit,
    info: Arc<ConnectionInfo>,
    state: State,
    /// The mechanism of the first handshake.
    mechanism: Option<Mechanism>,
    /// The identity of the last successful login.
    identity: watch::Sender<Option<Identity>>,
}

impl Authenticator {
    pub fn new(server: Arc<SaslServer>, audit: Audit, info: Arc<ConnectionInfo>) -> Self {
        let state = State::Handshake { api_versions: 0 };
        Self { server, audit, info, state, mechanism: None, identity: watch::Sender::new(None) }
    }

    pub fn frame_bytes_max(&self) -> usize {
        self.server.frame_bytes_max()
    }

    /// Whether the client has chosen a mechanism.
    pub fn has_begun(&self) -> bool {
        self.mechanism.is_some()
    }

    pub fn route(&mut self, frame: &[u8]) -> Route {
        let is = |key: ApiKey| frame.starts_with(&(key as i16).to_be_bytes());
        match &mut self.state {
            State::Established { expires: Some(_) } if is(ApiKey::SaslHandshake) => Route::Authenticator,
            State::Established { expires: Some(at) } if Instant::now() >= *at => Route::Expired,
            State::Established { .. } => Route::Handler,
            State::Handshake { api_versions } if is(ApiKey::ApiVersions) && *api_versions < API_VERSIONS_MAX => {
                *api_versions += 1;
                Route::Handler
            }
            _ => Route::Authenticator,
        }
    }

    /// Responds to a frame of [`Route::Authenticator`]. A completed login updates `session`.
    pub async fn receive(&mut self, frame: Bytes, session: &mut Arc<Session>) -> Result<Handled, Failure> {
        match std::mem::replace(&mut self.state, State::Failed) {
            _ if frame.len() > self.frame_bytes_max() => Err("the request exceeds sasl.server.max.receive.size".into()),
            State::Failed => Err("a request followed a failed login".into()),
            State::Handshake { .. } | State::Established { .. } => self.handshake(frame),
            State::Exchange { mechanism, exchange, has_headers } => {
                let (header, message) = if has_headers { unwrap_message(frame)? } else { (None, frame) };
                let step = exchange.step(&self.server, &message, self.info.peer.ip()).await;
                let result = step.and_then(|step| match step {
                    Step::Continue(message, exchange) => {
                        self.state = State::Exchange { mechanism, exchange, has_headers };
                        Ok(wrap_message(header.as_ref(), message, None))
                    }
                    Step::Done(message, identity) => {
                        Ok(wrap_message(header.as_ref(), message, self.establish(mechanism, identity, session)?))
                    }
                });
                result.map_err(|error| Failure { error, response: rejection(header.as_ref(), mechanism) })
            }
        }
    }

    fn handshake(&mut self, frame: Bytes) -> Result<Handled, Failure> {
        let Some((header, RequestKind::SaslHandshake(request))) = decode(frame) else {
            return Err("expected a SaslHandshake request; check the client's security.protocol".into());
        };
        let mechanisms: Vec<_> = self.server.mechanisms().map(|mechanism| mechanism.name().into()).collect();
        let response = |error: ErrorCode| {
            respond(&header, SaslHandshakeResponse { error_code: error.code(), mechanisms: mechanisms.clone() })
        };
        let refused = |error, reason: &'static str| Err(Failure { error: reason.into(), response: response(error) });
        let Some(mechanism) = self.server.mechanisms().find(|mechanism| mechanism.name() == request.mechanism.as_str())
        else {
            return refused(ErrorCode::UnsupportedSaslMechanism, "the mechanism is not in sasl.enabled.mechanisms");
        };
        if *self.mechanism.get_or_insert(mechanism) != mechanism {
            return refused(ErrorCode::IllegalSaslState, "re-authentication cannot change the mechanism");
        }
        self.state =
            State::Exchange { mechanism, exchange: Exchange::First(mechanism), has_headers: header.api_version > 0 };
        Ok(response(ErrorCode::None))
    }

    /// Gives the session the client's identity, and returns the session's lifetime.
    fn establish(
        &mut self,
        mechanism: Mechanism,
        identity: Identity,
        session: &mut Arc<Session>,
    ) -> Result<Option<Duration>, AuthError> {
        let principal = &identity.principal;
        let is_first = session.login == LoginKind::Pending;
        if !is_first && session.principal != *principal {
            return Err(AuthError::of(principal.name(), "re-authentication cannot change the principal"));
        }
        let session = Arc::make_mut(session);
        session.principal = principal.clone();
        session.access = None;
        session.login = match identity.credential {
            CredentialId::Token(_) => LoginKind::DelegationToken,
            _ => LoginKind::Sasl,
        };
        tracing::debug!(peer = %self.info.peer, %principal, mechanism = mechanism.name(), "authenticated");
        let credential = match &identity.credential {
            CredentialId::Token(id) => format!("DelegationToken:{id}"),
            _ => String::new(),
        };
        self.record(if is_first { "authenticated" } else { "reauthenticated" }, Some(principal), &credential, None);
        let lifetime = self.server.session_lifetime(mechanism, &identity);
        self.state = State::Established { expires: lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime)) };
        self.identity.send_replace(Some(identity));
        Ok(lifetime)
    }

    /// Reports the failure now. The future returns the connection's last response after
    /// `connection.failed.authentication.delay.ms`.
    pub fn fail(&self, failure: Failure) -> impl Future<Output = Handled> + use<> {
        self.report(failure.error.user.as_deref(), failure.error.reason);
        let delay = self.server.failure_delay();
        async move {
            tokio::time::sleep(delay).await;
            failure.response
        }
    }

    /// Logs, counts and audits a failed login.
    pub fn report(&self, user: Option<&str>, reason: &str) {
        let ConnectionInfo { peer, listener, .. } = &*self.info;
        let mechanism = self.mechanism.map(Mechanism::name);
        tracing::warn!(%peer, %listener, mechanism, user, reason, "authentication failed");
        // A name that no user has may be a password that was typed into the wrong field.
        let known_user = user.filter(|user| self.server.password_fingerprint(user).is_some());
        self.info.meter.login_failed(known_user, reason);
        self.record("failed", user.map(Principal::user).as_ref(), "", Some(reason));
    }

    fn record(&self, result: &'static str, principal: Option<&Principal>, credential: &str, failure: Option<&str>) {
        let mechanism = self.mechanism.map_or("none", Mechanism::name);
        metrics::counter!("rookery_net_sasl_logins_total", "mechanism" => mechanism, "result" => result).increment(1);
        let principal = principal.map_or("", Principal::as_str);
        self.audit.login_with(
            Actor { principal, address: self.info.peer.ip(), listener: &self.info.listener },
            mechanism,
            credential,
            failure,
        );
    }

    /// Resolves when the credential of the latest login is revoked, and at once without a login.
    pub fn revoked(&self) -> impl Future<Output = ()> + use<> {
        let server = self.server.clone();
        let mut identities = self.identity.subscribe();
        async move {
            loop {
                let Some(identity) = identities.borrow_and_update().clone() else { return };
                tokio::select! {
                    biased;
                    Ok(()) = identities.changed() => {}
                    () = server.revoked(&identity) => return,
                }
            }
        }
    }
}

/// Decodes only the two SASL requests. They have no arrays, so they allocate less than their frame.
fn decode(frame: Bytes) -> Option<(RequestHeader, RequestKind)> {
    let mut input = Decoder::new(frame);
    let (key, header) = RequestHeader::decode(&mut input).ok()?;
    if !matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) || !versions::accepts(key, header.api_version) {
        return None;
    }
    let request = RequestKind::decode(key, header.api_version, &mut input).ok()?;
    Some((header, request))
}

/// The mechanism's message in a SaslAuthenticate request.
fn unwrap_message(frame: Bytes) -> Result<(Option<RequestHeader>, Bytes), Failure> {
    let response = match decode(frame) {
        Some((header, RequestKind::SaslAuthenticate(request))) => return Ok((Some(header), request.auth_bytes)),
        Some((header, _)) => respond(
            &header,
            SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() },
        ),
        None => Handled::NoReply,
    };
    Err(Failure { error: "expected a SaslAuthenticate request".into(), response })
}

fn wrap_message(header: Option<&RequestHeader>, message: Vec<u8>, lifetime: Option<Duration>) -> Handled {
    let Some(header) = header else {
        let mut frame = Encoder::new();
        frame.i32(message.len() as i32);
        frame.slice(&message);
        return Handled::Reply(Reply { frame: frame.into_segments(), held: None });
    };
    let session_lifetime_ms = i64::try_from(lifetime.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
    respond(header, SaslAuthenticateResponse { auth_bytes: message.into(), session_lifetime_ms, ..Default::default() })
}

/// The response to a failed login, alike for every cause. A frame without a header cannot carry an
/// error.
fn rejection(header: Option<&RequestHeader>, mechanism: Mechanism) -> Handled {
    let message = match mechanism {
        Mechanism::OAuthBearer => r#"Authentication failed: {"status":"invalid_token"}"#,
        _ => "Authentication failed: Invalid username or password",
    };
    let error_code = ErrorCode::SaslAuthenticationFailed.code();
    let response = SaslAuthenticateResponse { error_code, error_message: Some(message.into()), ..Default::default() };
    header.map_or(Handled::NoReply, |header| respond(header, response))
}

fn respond(header: &RequestHeader, response: impl Into<ResponseKind>) -> Handled {
    match encode_response(&response.into(), header.api_version, header.correlation_id) {
        Ok(frame) => Handled::Reply(Reply { frame, held: None }),
        Err(error) => Handled::Close(format!("cannot encode a SASL response: {error}")),
    }
}
