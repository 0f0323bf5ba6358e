//! Authenticates one request. The first credential that it has counts: the `Authorization` header,
//! the session cookie, or the client certificate.

use super::client::{ClientConnection, Remote};
use super::cookie::{self, Cookies, Fingerprint, SetCookies};
use super::group_digests::NamedGroups;
use super::session::LogoutQueue;
use crate::Problem;
use crate::caller::Callers;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rookery_base::config::Secret;
use rookery_base::principal::Principal;
use rookery_client::envelope::{HTTP_LISTENER, Origin};
use rookery_client::now_ms;
use rookery_raft::record::UserGroups;
use rookery_security::Security;
use rookery_security::audit::Actor;
use rookery_security::http::{HttpAuthentication, LOGINS_REFUSED};
use rookery_security::tunnel::{KafkaLogin, Reach};
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

/// Logs show this much of a user name that failed to log in.
const NAME_CHARS_MAX: usize = 128;

/// How a request was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum LoginMethod {
    Anonymous,
    Basic,
    Bearer,
    Certificate,
    Cookie,
    Kafka,
}

impl LoginMethod {
    /// Its name in the audit log.
    fn mechanism(self) -> String {
        format!("{self:?}").to_ascii_uppercase()
    }
}

/// The sender of one request.
#[derive(Clone)]
pub struct Identity {
    pub principal: Principal,
    pub remote: Remote,
    listener: Arc<str>,
    /// False if the request passed only because its route is public.
    pub is_admitted: bool,
    /// The tier of routes that it may call, which is limited only on a Kafka listener.
    pub reach: Reach,
    pub(super) method: LoginMethod,
    pub(super) expires_ms: Option<i64>,
    pub(super) password: Option<Fingerprint>,
    pub(super) cookie_issued_ms: Option<i64>,
    /// The group digests from the session cookie, if the group names did not fit into it.
    group_digests: Option<Arc<[u8]>>,
}

impl Identity {
    fn new(principal: Principal, method: LoginMethod, remote: Remote) -> Self {
        Self {
            principal,
            remote,
            listener: HTTP_LISTENER.into(),
            is_admitted: true,
            reach: Reach::Everything,
            method,
            expires_ms: None,
            password: None,
            cookie_issued_ms: None,
            group_digests: None,
        }
    }

    /// This node, for work that no client has requested.
    pub fn of_node(listener: &str) -> Self {
        let remote = Remote { address: [127, 0, 0, 1].into(), is_https: false, is_proxied: false };
        Self { listener: listener.into(), ..Self::new(Principal::node(), LoginMethod::Kafka, remote) }
    }

    #[cfg(test)]
    pub fn of_user(name: &str) -> Self {
        let remote = Remote { address: [127, 0, 0, 1].into(), is_https: false, is_proxied: false };
        Self::new(Principal::user(name), LoginMethod::Basic, remote)
    }

    pub fn actor(&self) -> Actor<'_> {
        Actor { principal: self.principal.as_str(), address: self.remote.address, listener: &self.listener }
    }

    /// The listener of a request that came over a Kafka connection.
    pub fn kafka_listener(&self) -> Option<&str> {
        (self.method == LoginMethod::Kafka).then_some(&*self.listener)
    }

    pub fn origin(&self) -> Origin {
        Origin { principal: self.principal.clone(), address: self.remote.address, listener: self.listener.clone() }
    }
}

/// Wrong credentials. The client learns neither field.
struct Failure {
    method: LoginMethod,
    user: Option<String>,
    reason: String,
}

impl Failure {
    fn new(method: LoginMethod, reason: &str) -> Self {
        Self { method, user: None, reason: reason.to_owned() }
    }
}

pub(super) async fn identify(callers: &Callers, head: &Parts, is_public: bool) -> Result<Identity, Problem> {
    let connection = head.extensions.get::<Arc<ClientConnection>>();
    let connection =
        connection.ok_or_else(|| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "the request has no connection"))?;
    let is_trusted = |address| callers.security().is_some_and(|security| security.http.is_trusted_proxy(address));
    let remote = Remote::of(connection, &head.headers, is_trusted)
        .ok_or_else(|| Problem::bad_request("X-Forwarded-For: expected IP addresses"))?;
    if let Some(KafkaLogin { principal, listener, reach, .. }) = &connection.kafka_login {
        return Ok(Identity {
            listener: listener.clone(),
            reach: *reach,
            ..Identity::new(principal.clone(), LoginMethod::Kafka, remote)
        });
    }
    let anonymous = Identity::new(Principal::anonymous(), LoginMethod::Anonymous, remote);
    // Read before the login, because the metadata may arrive during the delay of a failure.
    let may_lack_user = head.headers.contains_key(header::AUTHORIZATION) && callers.lacks_metadata();
    let authenticated = match callers.authenticator() {
        Some(authenticator) => authenticator.authenticate(connection, remote, &head.headers).await,
        None => Ok(None),
    };
    match authenticated {
        Ok(Some(identity)) => Ok(identity),
        Ok(None) => {
            if let Some(security) = callers.security().filter(|_| !is_public) {
                security.anonymous.enter(HTTP_LISTENER.into(), remote.address);
            }
            Ok(anonymous)
        }
        Err(_) if is_public => Ok(Identity { is_admitted: false, ..anonymous }),
        Err(problem) if may_lack_user && problem.status == StatusCode::UNAUTHORIZED => Err(super::outdated_access()),
        Err(problem) => Err(problem),
    }
}

pub struct Authenticator {
    security: Arc<Security>,
    pub(super) cookies: Cookies,
    pub(super) logouts: Arc<LogoutQueue>,
    named_groups: NamedGroups,
}

impl Authenticator {
    /// `None` with `http.authentication=none`.
    pub fn new(security: &Arc<Security>) -> Option<Self> {
        let sasl = security.sasl.clone();
        (security.http.authentication != HttpAuthentication::None).then(|| Self {
            cookies: Cookies::new(security.secret.clone(), security.http.session_timeout_ms, move || {
                sasl.http().logouts()
            }),
            logouts: Arc::default(),
            named_groups: NamedGroups::default(),
            security: security.clone(),
        })
    }

    /// Starts a session for a principal that the caller has verified.
    pub fn start_session(&self, principal: &Principal, not_after_ms: Option<i64>, is_https: bool) -> SetCookies {
        let now_ms = now_ms();
        let (value, expires_ms) = self.cookies.issue(principal, None, not_after_ms, now_ms);
        cookie::set(&value, expires_ms - now_ms, is_https)
    }

    /// Whether the credential is still valid, for a request that runs long.
    pub fn is_current(&self, identity: &Identity) -> bool {
        let user = identity.principal.name();
        identity.expires_ms.is_none_or(|expires_ms| now_ms() < expires_ms)
            && identity.password.is_none_or(|password| self.fingerprint_of(user) == Some(password))
            && identity.cookie_issued_ms.is_none_or(|issued_ms| issued_ms >= self.cookies.valid_from_ms(user))
            // A new ACL may name one of the groups that the request lacks.
            && identity.group_digests.as_ref().is_none_or(|digests| {
                let groups = identity.principal.claimed_groups();
                self.restore_groups(groups, digests) == *groups
            })
    }

    fn restore_groups(&self, named: &UserGroups, digests: &[u8]) -> UserGroups {
        self.named_groups.restore(&self.security.sasl.http().acls(), named, digests)
    }

    /// Fails if no credential may be accepted from this client.
    pub(super) fn check_transport(&self, remote: Remote) -> Result<(), Problem> {
        if self.security.http.refuses_logins(self.security.sasl.http().demands()) {
            return Err(Problem::new(StatusCode::FORBIDDEN, LOGINS_REFUSED));
        }
        if !remote.is_confidential() {
            let detail = "this request needs HTTPS: set http.ssl.enable, or list a TLS proxy in http.trusted.proxies";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail));
        }
        Ok(())
    }

    /// Verifies the request's credential. `None` for a caller that may stay anonymous.
    async fn authenticate(
        &self,
        connection: &ClientConnection,
        remote: Remote,
        headers: &HeaderMap,
    ) -> Result<Option<Identity>, Problem> {
        let settings = &self.security.http;
        let demands = self.security.sasl.http().demands();
        // A proxy's certificate says nothing about its clients.
        let certificate =
            connection.certificate.as_ref().filter(|_| settings.certificate_is_login(demands) && !remote.is_proxied);
        let credentials = (headers.get(header::AUTHORIZATION), cookie::find(headers), certificate);
        let admits_anonymous = settings.authentication == HttpAuthentication::Optional
            && (remote.is_confidential() || !settings.anonymous_needs_https);
        if admits_anonymous && matches!(credentials, (None, None, None)) {
            return Ok(None);
        }
        self.check_transport(remote)?;
        let verified = match credentials {
            (Some(value), _, _) => self.verify_header(value.to_str().unwrap_or_default(), remote).await,
            (None, Some(cookie), _) => self.verify_cookie(&cookie, remote),
            (None, None, Some(principal)) => Ok(Identity::new(principal.clone(), LoginMethod::Certificate, remote)),
            (None, None, None) => return Err(Problem::unauthenticated("authentication is required")),
        };
        let identity = match verified {
            Ok(identity) => identity,
            Err(Failure { method, user, reason }) => {
                return Err(self.reject(&method.mechanism(), user, &reason, remote).await);
            }
        };
        connection.admitted.cancel();
        // Every request carries credentials, so only a change of principal counts as a login.
        if connection.audited.lock().replace(identity.principal.clone()).as_ref() != Some(&identity.principal) {
            self.security.audit.login(identity.actor(), &identity.method.mechanism(), None);
        }
        Ok(Some(identity))
    }

    async fn verify_header(&self, value: &str, remote: Remote) -> Result<Identity, Failure> {
        let server = self.security.sasl.http();
        let (method, password, verified) = match parse_authorization(value) {
            Some(Authorization::Basic { user, password }) => {
                // Read first, so that an old password cannot yield a session under the new one.
                let fingerprint = self.fingerprint_of(&user).unwrap_or_default();
                (
                    LoginMethod::Basic,
                    Some(fingerprint),
                    server.verify_password(&user, password.expose(), remote.address).await,
                )
            }
            Some(Authorization::Bearer(token)) => {
                (LoginMethod::Bearer, None, server.verify_bearer(token, remote.address).await)
            }
            None => return Err(Failure::new(LoginMethod::Basic, "malformed Authorization header")),
        };
        let verified = verified.map_err(|error| Failure { method, reason: error.to_string(), user: error.user })?;
        Ok(Identity {
            expires_ms: verified.expires_at_ms,
            password,
            ..Identity::new(verified.principal, method, remote)
        })
    }

    fn verify_cookie(&self, cookie: &str, remote: Remote) -> Result<Identity, Failure> {
        let verified = self.cookies.verify(cookie, |user| self.fingerprint_of(user), now_ms());
        let (claims, password) = verified
            .ok_or_else(|| Failure::new(LoginMethod::Cookie, "the session cookie is invalid or has expired"))?;
        let group_digests: Option<Arc<[u8]>> = (!claims.digests.is_empty()).then(|| claims.digests.into());
        let groups = match &group_digests {
            Some(digests) => self.restore_groups(&claims.groups, digests),
            None => claims.groups,
        };
        Ok(Identity {
            group_digests,
            expires_ms: Some(claims.expires_ms),
            password,
            cookie_issued_ms: Some(claims.issued_ms),
            ..Identity::new(Principal::user(&claims.user).claiming(groups), LoginMethod::Cookie, remote)
        })
    }

    fn fingerprint_of(&self, user: &str) -> Option<Fingerprint> {
        self.security.sasl.http().password_fingerprint(user)
    }

    pub(super) async fn reject(&self, mechanism: &str, user: Option<String>, reason: &str, remote: Remote) -> Problem {
        let principal = user.map(|user| format!("User:{user:.NAME_CHARS_MAX$}")).unwrap_or_default();
        metrics::counter!("rookery_admin_logins_failed_total").increment(1);
        tracing::warn!(peer = %remote.address, listener = HTTP_LISTENER, mechanism, principal, reason, "authentication failed");
        let actor = Actor { principal: &principal, address: remote.address, listener: HTTP_LISTENER };
        self.security.audit.login(actor, mechanism, Some(reason));
        tokio::time::sleep(self.security.sasl.http().failure_delay()).await;
        Problem::unauthenticated("authentication failed: the credentials are invalid or have expired")
    }
}

pub(super) enum Authorization<'a> {
    Basic { user: String, password: Secret },
    Bearer(&'a str),
}

/// Parses a Basic (RFC 7617) or Bearer (RFC 6750) header value.
pub(super) fn parse_authorization(value: &str) -> Option<Authorization<'_>> {
    let (scheme, credentials) = value.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(Authorization::Bearer(credentials.trim())),
        "basic" => {
            let pair = Secret::from(String::from_utf8(BASE64_STANDARD.decode(credentials.trim()).ok()?).ok()?);
            let (user, password) = pair.expose().split_once(':')?;
            Some(Authorization::Basic { user: user.to_owned(), password: password.into() })
        }
        _ => None,
    }
}
