//! Keeps web pages from reading or changing a cluster that listens on their reader's loopback.
//!
//! A page of another site may send requests here, but not with JSON, nor with methods other than GET and POST, without being asked first,
//! which nobody answers. It may also have its own name lead here (DNS rebinding): then the browser takes this node for that site, and only
//! `Host` tells.

use super::Problem;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The names by which a node may be called, besides `localhost` and any address: no page can take these.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostNames(Arc<BTreeSet<String>>);

impl<T: AsRef<str>> FromIterator<T> for HostNames {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let names = names.into_iter().map(|name| plain(name.as_ref()));
        Self(Arc::new(names.filter(|name| !name.is_empty()).collect()))
    }
}

impl HostNames {
    /// Stands for any name.
    const ANY: &str = "*";

    /// Whether `Host` names this node; with or without a port.
    fn contain(&self, host: &str) -> bool {
        let host = match host.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) && !host.is_empty() => host,
            _ => host,
        };
        let name = plain(host.trim_start_matches('[').trim_end_matches(']'));
        let is_local = name == "localhost" || name.ends_with(".localhost");
        is_local || name.parse::<IpAddr>().is_ok() || self.0.contains(&name) || self.0.contains(Self::ANY)
    }
}

fn plain(name: &str) -> String {
    name.trim().trim_end_matches('.').to_ascii_lowercase()
}

/// Every request passes here.
pub async fn check(State(names): State<HostNames>, request: Request, next: Next) -> Response {
    match refusal(&names, &request) {
        Some(problem) => problem.into_response(),
        None => next.run(request).await,
    }
}

fn refusal(names: &HostNames, request: &Request) -> Option<Problem> {
    let text = |name| request.headers().get(name).and_then(|v| v.to_str().ok());
    let (host, path) = (text(header::HOST), request.uri().path());
    // Load balancers and collectors ask by whatever name they know; there is little to learn.
    let is_for_probes = path.starts_with("/health/") || path == "/metrics";
    if let Some(host) = host.filter(|host| !is_for_probes && !names.contain(host)) {
        let detail =
            format!("host `{host}` is not allowed: use the node's IP address, or add the name to http.allowed.hosts");
        return Some(Problem::new(StatusCode::FORBIDDEN, detail));
    }
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return None;
    }
    let kind = text(header::CONTENT_TYPE).and_then(|v| v.split(';').next()).map(str::trim);
    if *request.method() == Method::POST && !kind.is_some_and(|k| k.eq_ignore_ascii_case("application/json")) {
        let detail = "POST requires content-type: application/json";
        return Some(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    let foreign = text(header::ORIGIN).is_some_and(|o| o.split_once("://").map(|(_, h)| h) != host);
    foreign.then(|| {
        Problem::new(
            StatusCode::FORBIDDEN,
            "cross-origin request rejected: the Origin header does not match the Host header",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
