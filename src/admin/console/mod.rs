//! Serves the web console: the files of `console/` below `/console/`.
//!
//! The files are the same for every cluster and include the login form, so they bypass `access`.
//! Otherwise an expired cookie would count as one failed login per file. The console gets all its
//! data from the API. Every URL is relative, so that a proxy can add a path prefix.

mod files;
#[cfg(test)]
mod tests;

pub(super) use files::gzip;

use super::access::ClientConnection;
use super::connections::LOGIN_TIME;
use super::registry::dialect::expects_registry_root;
use super::{Api, Problem};
use axum::Router;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::any;
use std::sync::Arc;

/// Only this node's files may run, and only lit-html may turn a string into markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    font-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types lit-html";

/// Adds the console to `api`, outside the layers that `api` already has.
pub(super) fn add_routes(api: Router<Api>) -> Router<Api> {
    let paths = ["/", "/console", "/console/", "/console/{*file}"];
    paths.into_iter().fold(api, |router, path| router.route(path, any(serve)))
}

async fn serve(request: Parts) -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        // Browsers revalidate each file, so a reload after an upgrade gets the new console.
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
    ];
    let connection = request.extensions.get::<Arc<ClientConnection>>();
    let close = connection.is_some_and(|connection| nears_login_deadline(connection));
    let response = respond(&request).await;
    (headers, close.then_some([(header::CONNECTION, "close")]), response).into_response()
}

/// Whether the connection's login deadline is near. Reusing a connection saves a TLS handshake per
/// file, but that deadline could cut a file off.
fn nears_login_deadline(connection: &ClientConnection) -> bool {
    !connection.admitted.is_cancelled() && connection.opened.elapsed() > LOGIN_TIME / 2
}

async fn respond(request: &Parts) -> Result<Response, Problem> {
    if request.extensions.get::<Arc<ClientConnection>>().is_some_and(|connection| connection.kafka_login.is_some()) {
        return Err(Problem::not_found("the console is served only on the HTTP port"));
    }
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "the console's files are read-only");
        return Ok(([(header::ALLOW, "GET, HEAD")], problem).into_response());
    }
    if request.uri.path() == "/" && expects_registry_root(&request.headers) {
        return Ok(([(header::CONTENT_TYPE, "application/json")], "{}").into_response());
    }
    let path = match request.uri.path().strip_prefix("/console/") {
        None => return Ok(Redirect::temporary("console/").into_response()),
        Some("") => "index.html",
        Some(path) => path,
    };
    let file = files::get(path).await.ok_or_else(|| Problem::not_found("the console has no such file"))?;
    let etag = [(header::ETAG, file.etag.as_str())];
    if list(&request.headers, header::IF_NONE_MATCH).any(|known| known == file.etag) {
        return Ok((StatusCode::NOT_MODIFIED, etag).into_response());
    }
    let gzip = file.gzip.filter(|_| accepts_gzip(&request.headers));
    let encoding = gzip.is_some().then_some([(header::CONTENT_ENCODING, "gzip")]);
    Ok((etag, [(header::CONTENT_TYPE, file.content_type)], encoding, gzip.unwrap_or(file.plain)).into_response())
}

/// The elements of a comma-separated header.
fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    list(headers, header::ACCEPT_ENCODING).any(allows_gzip)
}

fn allows_gzip(coding: &str) -> bool {
    let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
    let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
    name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
}
