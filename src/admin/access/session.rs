//! The session routes for browsers. They read no body: credentials arrive as for any other route.

use super::cookie;
use super::login::LoginMethod;
use crate::admin::time::rfc3339;
use crate::admin::{Api, Caller, Problem};
use crate::client::{acls, now_ms};
use crate::security::acl::Action;
use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use rookery_raft::record::AclOperation::{Alter, AlterConfigs, Create, Describe, DescribeConfigs};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(whoami)).routes(routes!(login)).routes(routes!(logout))
}

/// The caller's identity.
#[derive(Serialize, ToSchema)]
struct WhoAmI {
    /// Such as `User:alice`.
    principal: String,
    method: LoginMethod,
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
        Self {
            principal: identity.principal.to_string(),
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
/// password changes. A cookie cannot be exchanged for a new one.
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
        authenticator.cookies.issue(identity.principal.name(), identity.password, identity.expires_ms, now_ms);
    let cookie = cookie::set(&value, expires_ms - now_ms, identity.remote.is_https);
    let session = WhoAmI { expires_at: Some(rfc3339(expires_ms)), ..WhoAmI::of(&caller) };
    Ok(([(header::SET_COOKIE, cookie)], Json(session)).into_response())
}

/// Clear the session cookie, and end the caller's sessions on this node
#[utoipa::path(post, path = "/admin/v1/logout", responses((status = 204, description = "Logged out")))]
async fn logout(caller: Caller) -> Response {
    let identity = caller.identity();
    if let Some(authenticator) = caller.authenticator() {
        authenticator.cookies.revoke(identity.principal.name(), identity.cookie_issued_ms, now_ms());
    }
    (StatusCode::NO_CONTENT, [(header::SET_COOKIE, cookie::set("", 0, identity.remote.is_https))]).into_response()
}
