//! The routes of the console's OpenID Connect login, which [`rookery_security::oauth::oidc`]
//! describes. They are public, so the cause of a failure goes only to the logs.

use super::Authenticator;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use rookery_security::oauth::oidc::{Callback, OidcClient, OidcError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

/// Its name in the audit log.
const MECHANISM: &str = "OIDC";

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(oidc_provider)).routes(routes!(oidc_start)).routes(routes!(oidc_finish))
}

#[derive(Serialize, ToSchema)]
struct OidcProvider {
    /// Null without `http.oidc.issuer`.
    issuer: Option<String>,
}

#[derive(Deserialize, ToSchema)]
struct OidcStart {
    /// The console's URL, as registered with the provider.
    redirect_uri: String,
}

#[derive(Serialize, ToSchema)]
struct OidcRedirect {
    /// The provider's login page.
    url: String,
    /// A secret that the browser keeps until it returns.
    attempt: String,
}

#[derive(Deserialize, ToSchema)]
struct OidcFinish {
    redirect_uri: String,
    attempt: String,
    code: String,
    state: String,
}

/// Get the console's OpenID Connect provider
#[utoipa::path(get, path = "/admin/v1/login/oidc", responses((status = 200, body = OidcProvider)))]
async fn oidc_provider(caller: Caller) -> Json<OidcProvider> {
    Json(OidcProvider { issuer: enabled(&caller).ok().map(|(client, _)| client.issuer.clone()) })
}

/// Start a login through the OpenID Connect provider
#[utoipa::path(
    post,
    path = "/admin/v1/login/oidc/start",
    request_body = OidcStart,
    responses((status = 200, body = OidcRedirect))
)]
async fn oidc_start(
    caller: Caller,
    body: Result<Json<OidcStart>, JsonRejection>,
) -> Result<Json<OidcRedirect>, Problem> {
    let Json(OidcStart { redirect_uri }) = body?;
    let (client, authenticator) = enabled(&caller)?;
    authenticator.check_transport(caller.identity().remote)?;
    match client.start(&redirect_uri).await {
        Ok((attempt, url)) => Ok(Json(OidcRedirect { url, attempt: attempt.expose().to_owned() })),
        Err(error) => Err(report(error, &caller, authenticator).await),
    }
}

/// Exchange the provider's authorization code for a session cookie
///
/// The session ends after `http.session.timeout.ms`, or when the ID token expires.
#[utoipa::path(
    post,
    path = "/admin/v1/login/oidc/finish",
    request_body = OidcFinish,
    responses((status = 204, description = "Logged in"))
)]
async fn oidc_finish(caller: Caller, body: Result<Json<OidcFinish>, JsonRejection>) -> Result<Response, Problem> {
    let Json(body) = body?;
    let (client, authenticator) = enabled(&caller)?;
    let remote = caller.identity().remote;
    authenticator.check_transport(remote)?;
    let OidcFinish { redirect_uri, attempt, code, state } = &body;
    let user = match client.finish(&Callback { attempt, state, code, redirect_uri, from: remote.address }).await {
        Ok(user) => user,
        Err(error) => return Err(report(error, &caller, authenticator).await),
    };
    let mut actor = caller.identity().actor();
    actor.principal = user.principal.as_str();
    caller.security()?.audit.login(actor, MECHANISM, None);
    let cookie = authenticator.start_session(&user.principal, user.expires_at_ms, remote.is_https);
    Ok((StatusCode::NO_CONTENT, cookie).into_response())
}

fn enabled(caller: &Caller) -> Result<(&OidcClient, &Authenticator), Problem> {
    let client = caller.security().ok().and_then(|security| security.oidc.as_deref());
    client.zip(caller.authenticator()).ok_or_else(|| Problem::conflict("this login is disabled: see http.oidc.issuer"))
}

/// Logs and audits a failed login.
async fn report(error: OidcError, caller: &Caller, authenticator: &Authenticator) -> Problem {
    let (OidcError::Refused(reason) | OidcError::Unavailable(reason)) = &error;
    let refusal = authenticator.reject(MECHANISM, None, reason, caller.identity().remote).await;
    match error {
        OidcError::Refused(_) => refusal,
        OidcError::Unavailable(_) => Problem::unavailable("the identity provider is unavailable: see the node's log"),
    }
}
