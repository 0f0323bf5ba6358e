//! The session routes for browsers. They read no body: credentials arrive as for any other route.

use super::cookie;
use super::login::LoginMethod;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::Path;
use axum::extract::rejection::PathRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use rookery_api::rfc3339;
use rookery_broker::ChannelError;
use rookery_client::{acls, now_ms};
use rookery_raft::controller::security_control::SecurityCommand;
use rookery_raft::controller::{ControllerCommand, ControllerError};
use rookery_raft::record::AclOperation::{Alter, AlterConfigs, Create, Describe, DescribeConfigs};
use rookery_security::acl::Action;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

/// The interval between stored logouts. A logout needs no ACL, so this limits the metadata writes
/// that any user can cause.
const LOGOUT_INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(8);

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(whoami))
        .routes(routes!(login))
        .routes(routes!(logout))
        .routes(routes!(revoke_user))
}

/// The caller's identity.
#[derive(Serialize, ToSchema)]
struct WhoAmI {
    /// Such as `User:alice`.
    principal: String,
    method: LoginMethod,
    /// The groups that its token claims, and those that are stored for it. `(unknown)` marks a
    /// login without the claim, and `(others)` stands for groups that no ACL names.
    groups: BTreeSet<String>,
    /// Those of `groups` that are stored for it.
    stored_groups: BTreeSet<String>,
    /// Those of `groups` that its token claims.
    claimed_groups: BTreeSet<String>,
    /// False with `http.authentication=none`.
    login_enabled: bool,
    /// The address that the hosts of ACLs are compared with.
    address: String,
    /// When the session or the token expires (RFC 3339, UTC).
    expires_at: Option<String>,
    /// The caller's operations on the cluster resource, among those that routes need.
    cluster_operations: Vec<String>,
}

impl WhoAmI {
    fn of(caller: &Caller) -> Self {
        let identity = caller.identity();
        let operations = [Create, Alter, Describe, DescribeConfigs, AlterConfigs].into_iter();
        let allowed = operations.filter(|operation| caller.may(Action::cluster(*operation)));
        let image = caller.image();
        let stored = image.acls.groups_of(identity.principal.name());
        Self {
            principal: identity.principal.to_string(),
            groups: identity.principal.claimed_groups().names().chain(stored.names()).map(str::to_owned).collect(),
            stored_groups: stored.names().map(str::to_owned).collect(),
            claimed_groups: identity.principal.claimed_groups().names().map(str::to_owned).collect(),
            method: identity.method,
            login_enabled: caller.authenticator().is_some(),
            address: identity.remote.address.to_string(),
            expires_at: identity.expires_ms.map(rfc3339),
            cluster_operations: allowed.map(|operation| acls::OPERATIONS.name(operation as i8)).collect(),
        }
    }
}

/// Get the caller's principal
#[utoipa::path(get, path = "/admin/v1/whoami", responses((status = 200, body = WhoAmI)))]
async fn whoami(caller: Caller) -> Json<WhoAmI> {
    Json(WhoAmI::of(&caller))
}

/// Exchange the credentials in the Authorization header for a session cookie
///
/// The session ends after `http.session.timeout.ms`, when the bearer token expires, or when the
/// password changes. A cookie cannot be exchanged for a new one. The cookie is `HttpOnly`,
/// `SameSite=Strict`, and `Secure` over HTTPS.
#[utoipa::path(post, path = "/admin/v1/login", responses((status = 200, body = WhoAmI)))]
async fn login(caller: Caller) -> Result<Response, Problem> {
    let authenticator =
        caller.authenticator().ok_or_else(|| Problem::conflict("login is disabled: see http.authentication"))?;
    let identity = caller.identity();
    if !matches!(identity.method, LoginMethod::Basic | LoginMethod::Bearer) {
        return Err(Problem::bad_request("a login needs an Authorization header with a password or a bearer token"));
    }
    let now_ms = now_ms();
    let (value, expires_ms) =
        authenticator.cookies.issue(&identity.principal, identity.password, identity.expires_ms, now_ms);
    let cookie = cookie::set(&value, expires_ms - now_ms, identity.remote.is_https);
    let session = WhoAmI { expires_at: Some(rfc3339(expires_ms)), ..WhoAmI::of(&caller) };
    Ok((cookie, Json(session)).into_response())
}

/// Clear the session cookie, and end the caller's sessions on all nodes
///
/// Without a quorum the response is 503, and the sessions end only on this node. Log in and out
/// again later. The metadata keeps the last logout of 10,000 users, and any session that is older
/// than a dropped logout ends too.
#[utoipa::path(post, path = "/admin/v1/logout", responses((status = 204, description = "Logged out")))]
async fn logout(caller: Caller) -> Response {
    let identity = caller.identity();
    let ended = match identity.method {
        LoginMethod::Anonymous => Ok(StatusCode::NO_CONTENT),
        _ => end_sessions(&caller, identity.principal.name(), Ending::Logout).await,
    };
    (cookie::set("", 0, identity.remote.is_https), ended).into_response()
}

/// End a user's HTTP sessions and delegation tokens on all nodes
///
/// The user needs no SCRAM credential. Its passwords, certificates and bearer tokens stay valid.
#[utoipa::path(delete, path = "/admin/v1/users/{user}/sessions", responses((status = 204, description = "Revoked")))]
async fn revoke_user(caller: Caller, user: Result<Path<String>, PathRejection>) -> Result<StatusCode, Problem> {
    let Path(user) = user?;
    let user = user.strip_prefix("User:").unwrap_or(&user);
    if user.is_empty() {
        return Err(Problem::bad_request("the user name is empty"));
    }
    // Success would suggest that the user is locked out, while this node admits every client.
    if caller.authenticator().is_none() && matches!(caller.identity().method, LoginMethod::Anonymous) {
        return Err(Problem::conflict("this node's HTTP port has no logins to revoke: see http.authentication"));
    }
    end_sessions(&caller, user, Ending::Revocation).await
}

#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Logout,
    /// Also removes the delegation tokens.
    Revocation,
}

async fn end_sessions(caller: &Caller, user: &str, ending: Ending) -> Result<StatusCode, Problem> {
    let issued_ms = caller.identity().cookie_issued_ms;
    let revoked = caller.authenticator().map(|authenticator| authenticator.cookies.revoke(user, issued_ms, now_ms()));
    let until_ms = revoked.unwrap_or_else(now_ms);
    let stored = match caller.authenticator().filter(|_| ending == Ending::Logout) {
        Some(authenticator) => authenticator.logouts.join(caller, user, until_ms),
        None => detached(store(caller.clone(), user.to_owned(), until_ms, ending)),
    };
    stored.await
}

type StoreResult = Shared<BoxFuture<'static, Result<StatusCode, Problem>>>;

/// Runs `work` in a task, because a browser that closes must not cancel it.
fn detached(work: impl Future<Output = Result<StatusCode, Problem>> + Send + 'static) -> StoreResult {
    let task = tokio::spawn(work);
    async move { task.await.unwrap_or_else(|_| Err(Problem::unavailable("the node is stopping"))) }.boxed().shared()
}

/// The logouts that wait for their turn. Those of one user are merged, which bounds the queue.
#[derive(Default)]
pub(super) struct LogoutQueue {
    last_turn: Mutex<Option<Instant>>,
    /// By user: the time up to which its sessions end, and the result.
    waiting: Mutex<BTreeMap<String, (i64, StoreResult)>>,
}

impl LogoutQueue {
    fn join(self: &Arc<Self>, caller: &Caller, user: &str, until_ms: i64) -> StoreResult {
        let mut waiting = self.waiting.lock();
        let start = || (until_ms, detached(self.clone().store_in_turn(caller.clone(), user.to_owned())));
        let (latest_ms, stored) = waiting.entry(user.to_owned()).or_insert_with(start);
        *latest_ms = until_ms.max(*latest_ms);
        stored.clone()
    }

    fn reserve_turn(&self, now: Instant) -> Instant {
        let mut last = self.last_turn.lock();
        let turn = last.map_or(now, |last| last.max(now)) + LOGOUT_INTERVAL;
        *last = Some(turn);
        turn
    }

    async fn store_in_turn(self: Arc<Self>, caller: Caller, user: String) -> Result<StatusCode, Problem> {
        sleep_until(self.reserve_turn(Instant::now())).await;
        let until_ms = self.waiting.lock().remove(&user).map_or_else(now_ms, |(until_ms, _)| until_ms);
        store(caller, user, until_ms, Ending::Logout).await
    }
}

async fn store(caller: Caller, user: String, until_ms: i64, ending: Ending) -> Result<StatusCode, Problem> {
    let command = SecurityCommand::EndSessions { user, until_ms, with_tokens: ending == Ending::Revocation };
    match caller.controller()?.command(ControllerCommand::Security(command), TIMEOUT).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        // This `metadata.version` cannot store it, so a logout counts on this node only.
        Err(ChannelError::Refused(ControllerError::UnsupportedVersion(why))) => match ending {
            Ending::Logout if caller.view().has_caught_up() => Ok(StatusCode::NO_CONTENT),
            _ => Err(Problem::conflict(why)),
        },
        Err(error) => Err(Problem::unavailable(format!("the sessions may have ended only on this node: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logouts_are_one_interval_apart_also_after_idle_time() {
        let queue = LogoutQueue::default();
        let start = Instant::now();
        let turn = |arrival_ms| (queue.reserve_turn(start + Duration::from_millis(arrival_ms)) - start).as_millis();
        assert_eq!([0, 0, 60, 1000, 1000].map(turn), [50, 100, 150, 1050, 1100]);
    }
}
