//! Keeps web pages from reading or changing a cluster that listens on the browser's machine.
//!
//! A page of another site can send requests here. But JSON bodies, and methods other than GET and
//! POST, need a CORS preflight request, which this node never approves. A site can also make its
//! own name resolve to this node (DNS rebinding). The browser then treats the node as that site,
//! and only the `Host` header reveals it.
//!
//! A trusted proxy may name the host that its client used in `X-Forwarded-Host`. That name replaces
//! `Host` for the routes, and is a valid `Origin`, only if both names are allowed: a page can set
//! the header itself, and its browser may have the address of a trusted proxy.

use super::Problem;
use super::access::ClientConnection;
use super::caller::Callers;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The allowed host names, besides `localhost` and IP addresses, which no web page can rebind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(Arc<BTreeSet<String>>);

impl<T: AsRef<str>> FromIterator<T> for HostNames {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let names = names.into_iter().map(|name| normalize(name.as_ref()));
        Self(Arc::new(names.filter(|name| !name.is_empty()).collect()))
    }
}

impl HostNames {
    /// Stands for any name.
    const ANY: &str = "*";

    /// Whether `host`, which may include a port, is an allowed name for this node.
    fn contain(&self, host: &str) -> bool {
        let host = match host.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) && !host.is_empty() => host,
            _ => host,
        };
        let name = normalize(host.trim_start_matches('[').trim_end_matches(']'));
        let is_local = name == "localhost" || name.ends_with(".localhost");
        is_local || name.parse::<IpAddr>().is_ok() || self.0.contains(&name) || self.0.contains(Self::ANY)
    }
}

fn normalize(name: &str) -> String {
    name.trim().trim_end_matches('.').to_ascii_lowercase()
}

/// The middleware. Refuses foreign hosts and origins, and applies a valid `X-Forwarded-Host`.
pub async fn check(
    State((names, callers)): State<(HostNames, Arc<Callers>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<Arc<ClientConnection>>().map(|connection| connection.address);
    let is_proxied = callers.security().zip(peer).is_some_and(|(security, peer)| security.http.is_trusted_proxy(peer));
    let forwarded = forwarded_host(&names, request.headers()).filter(|_| is_proxied);
    let requires_login = callers.security().is_some_and(super::connections::requires_login);
    if let Some(problem) = refusal(&names, &request, forwarded, requires_login) {
        return problem.into_response();
    }
    if let Some(host) = forwarded.and_then(|host| HeaderValue::from_str(host).ok()) {
        request.headers_mut().insert(header::HOST, host);
    }
    next.run(request).await
}

/// The nearest proxy's entry in `X-Forwarded-Host`, if it is an allowed name.
fn forwarded_host<'a>(names: &HostNames, headers: &'a HeaderMap) -> Option<&'a str> {
    let forwarded = headers.get_all("x-forwarded-host").iter().next_back()?.to_str().ok()?.rsplit(',').next()?.trim();
    // Some proxies pass `Host` on, and repeat it here without its port.
    let host = headers.get(header::HOST)?.to_str().ok()?;
    let is_repeated = host.rsplit_once(':').is_some_and(|(name, _)| name == forwarded);
    let is_valid = forwarded.parse::<Authority>().is_ok() && !forwarded.contains('@');
    (is_valid && !is_repeated && names.contain(forwarded)).then_some(forwarded)
}

/// The content type in lower case, without its parameters.
pub fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    value.unwrap_or_default().trim().to_ascii_lowercase()
}

fn refusal(names: &HostNames, request: &Request, forwarded: Option<&str>, requires_login: bool) -> Option<Problem> {
    let text = |name| request.headers().get(name).and_then(|v| v.to_str().ok());
    let (host, path) = (text(header::HOST), request.uri().path());
    // Load balancers and collectors use whatever name they know. Metrics name topics and groups, so
    // only a login, which a page lacks, can replace the check there.
    let is_for_probes = path.starts_with("/health/") || (path == "/metrics" && requires_login);
    if let Some(host) = host.filter(|host| !is_for_probes && !names.contain(host)) {
        let detail =
            format!("host `{host}` is not allowed: use the node's IP address, or add the name to http.allowed.hosts");
        return Some(Problem::new(StatusCode::FORBIDDEN, detail));
    }
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let kind = media_type(request.headers());
    let is_v2 = path.starts_with("/topics/") && kind.starts_with("application/vnd.kafka.");
    if *request.method() == Method::POST && kind != "application/json" && !is_v2 {
        let detail = "POST requires content-type: application/json";
        return Some(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    let origin = text(header::ORIGIN)?.split_once("://").map(|(_, origin)| origin);
    let foreign = origin.is_none() || (origin != host && origin != forwarded);
    foreign.then(|| {
        Problem::new(
            StatusCode::FORBIDDEN,
            "cross-origin request rejected: the Origin header does not match the Host header; X-Forwarded-Host \
             counts only from http.trusted.proxies, and with a name in http.allowed.hosts",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_are_served_under_a_foreign_name_only_behind_a_login() {
        let request = Request::builder().uri("/metrics").header(header::HOST, "evil.example");
        let request = request.body(axum::body::Body::empty()).unwrap();
        let is_refused = |requires_login| refusal(&HostNames::default(), &request, None, requires_login).is_some();
        assert_eq!([false, true].map(is_refused), [true, false]);
    }

    #[test]
    fn a_foreign_name_that_leads_here_is_not_taken_for_this_node() {
        let names: HostNames = ["Node-1.example.com", "0.0.0.0"].into_iter().collect();
        for ours in [
            "localhost",
            "LOCALHOST:8090",
            "a.localhost:1",
            "127.0.0.1",
            "10.1.2.3:8090",
            "[::1]:8090",
            "[::1]",
            "node-1.EXAMPLE.com.:80",
        ] {
            assert!(names.contain(ours), "{ours}");
        }
        for foreign in [
            "evil.example",
            "evil.example:8090",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "example.com",
            "",
            ":8090",
        ] {
            assert!(!names.contain(foreign), "{foreign}");
        }
        assert!(HostNames::from_iter(["*"]).contain("evil.example"));
    }
}
