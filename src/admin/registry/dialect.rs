//! Translates between the HTTP of Confluent's schema registry clients and that of the API's shared
//! layers.
//!
//! A path is rewritten before it is routed, so access control sees the route that runs.

use crate::Problem;
use crate::guard::media_type;
use crate::problem::{JSON, PROBLEM_JSON};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

const REGISTRY_JSON: &str = "application/vnd.schemaregistry.v1+json";
/// The content types that are accepted besides `application/json`. As with that, a browser sends
/// none of these to another origin without a preflight request.
const REQUEST_TYPES: [&str; 3] = [REGISTRY_JSON, "application/vnd.schemaregistry+json", "application/octet-stream"];
const SERVED: [&str; 7] = ["subjects", "schemas", "compatibility", "config", "mode", "contexts", "v1"];
/// Confluent's APIs that this registry lacks. Clients probe for them, and continue only after a 404
/// in Confluent's format.
const UNSUPPORTED: [&str; 3] = ["associations", "exporters", "dek-registry"];

/// Whether a path or a route belongs to Confluent's API.
pub fn is_registry_path(path: &str) -> bool {
    let first = path.split('/').find(|segment| !segment.is_empty());
    first.is_some_and(|first| SERVED.contains(&first) || UNSUPPORTED.contains(&first))
}

/// The `NAME` of the prefix `/contexts/NAME`, still percent-encoded.
#[derive(Clone)]
pub(super) struct UrlContext(pub String);

/// Removes a context prefix, and the slashes that joining URLs leaves at the ends of a path.
pub fn normalize_path<B>(request: &mut axum::http::Request<B>) {
    let path = request.uri().path();
    if !is_registry_path(path) {
        return;
    }
    let trimmed = path.trim_matches('/');
    let prefixed = trimmed.strip_prefix("contexts/").and_then(|rest| rest.split_once('/'));
    let (context, rest) = match prefixed.filter(|(_, rest)| is_registry_path(rest)) {
        Some((context, rest)) => (Some(UrlContext(context.to_owned())), rest.trim_start_matches('/')),
        None if trimmed.len() + 1 == path.len() => return,
        None => (None, trimmed),
    };
    let Ok(uri) = Uri::try_from(format!("/{rest}?{}", request.uri().query().unwrap_or_default())) else { return };
    *request.uri_mut() = uri;
    if let Some(context) = context {
        request.extensions_mut().insert(context);
    }
}

fn accepts(headers: &HeaderMap, part: &str) -> bool {
    headers.get_all(header::ACCEPT).iter().any(|value| value.to_str().is_ok_and(|value| value.contains(part)))
}

/// Whether `/` returns the registry's `{}` instead of a redirect to the console.
pub fn expects_registry_root(headers: &HeaderMap) -> bool {
    accepts(headers, "json") && !accepts(headers, "html")
}

/// The middleware. It wraps every layer that can refuse a request.
pub async fn translate(mut request: Request, next: Next) -> Response {
    if !is_registry_path(request.uri().path()) {
        return next.run(request).await;
    }
    let headers = request.headers_mut();
    if REQUEST_TYPES.contains(&media_type(headers).as_str()) {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(JSON));
    }
    let content_type = if accepts(headers, JSON) && !accepts(headers, REGISTRY_JSON) { JSON } else { REGISTRY_JSON };
    let (mut head, mut body) = next.run(request).await.into_parts();
    if head.headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == PROBLEM_JSON) {
        let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let problem: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        body = Body::from(json!({ "error_code": problem["error_code"], "message": problem["message"] }).to_string());
        head.headers.remove(header::CONTENT_LENGTH);
    }
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    // `/schema` returns a user's text on the console's origin.
    head.headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Response::from_parts(head, body)
}

/// The middleware of `schema.registry.listener`.
pub async fn only_registry(mut request: Request, next: Next) -> Response {
    if request.uri().path() == "/" {
        request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static(JSON));
    } else if !is_registry_path(request.uri().path()) {
        return Problem::not_found("this port serves only the schema registry: use http.listener").into_response();
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_the_registry_are_rewritten() {
        for (sent, path, context) in [
            ("//subjects/", "/subjects", None),
            ("/subjects/a%2F/", "/subjects/a%2F", None),
            ("/contexts/.c//schemas/ids/1", "/schemas/ids/1", Some(".c")),
            ("/contexts/.c/", "/contexts/.c", None),
            ("/contexts/.c/admin/v1/users", "/contexts/.c/admin/v1/users", None),
            ("/console/", "/console/", None),
        ] {
            let mut request = axum::http::Request::get(format!("{sent}?a=b")).body(()).unwrap();
            normalize_path(&mut request);
            assert_eq!(request.uri().to_string(), format!("{path}?a=b"));
            assert_eq!(request.extensions().get::<UrlContext>().map(|found| found.0.as_str()), context);
        }
    }
}
