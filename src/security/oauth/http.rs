//! Requests to an OAuth provider. They follow no redirect, and their time and size are bounded.
//!
//! A login module's stores and revocation lists are read for each request, which fails if one is
//! unusable.

use crate::tls::ClientTls;
use rookery_base::config::{ConfigError, Scope};
use rookery_base::untrusted_json;
use serde_json::Value;
use std::io::Read;
use std::time::Duration;
use tokio::sync::oneshot;
use ureq::http::Uri;
use ureq::{Agent, Proxy};

const PROXY: &str = "oauth.proxy.url";
const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client for the server at `uri`, the value of `setting`. `ssl` looks up `ssl.*` properties.
pub(super) fn agent(
    scope: &Scope,
    setting: &str,
    uri: &Uri,
    ssl: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
) -> Result<Agent, ConfigError> {
    let proxy = scope.secret(PROXY).map(|url| {
        let proxy = Proxy::new(url.expose()).ok().filter(|_| url.expose().starts_with("http://"));
        proxy.ok_or_else(|| scope.invalid(PROXY, "http://[USER:PASSWORD@]HOST:PORT"))
    });
    let proxy = proxy.transpose()?;
    let config = Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0).http_status_as_error(false);
    if uri.scheme_str() != Some("https") {
        // A proxy could replace the keys.
        return Ok(config.proxy(None).build().into());
    }
    // An idle connection would outlive the revocation of its certificate.
    ClientTls::reloading_http_agent(ssl, config.proxy(proxy).max_idle_connections(0).build())
        .map_err(|error| ConfigError::Conflict(format!("TLS for {}: {error}", scope.key(setting))))
}

/// GETs a JSON document. Blocks.
pub(super) fn get_json(agent: &Agent, uri: &Uri) -> Result<Value, String> {
    let response = agent.get(uri).call().map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("HTTP status {}", response.status()));
    }
    read_json(response.into_body().into_reader())
}

/// Reads and parses a JSON document. Blocks. The error never quotes the document.
pub(super) fn read_json(reader: impl Read) -> Result<Value, String> {
    let mut text = String::new();
    reader.take(DOCUMENT_BYTES_MAX).read_to_string(&mut text).map_err(|error| error.to_string())?;
    untrusted_json::parse(text.trim_start_matches('\u{feff}')).map_err(|_| "not JSON of at most 1 MiB".to_owned())
}

/// Runs blocking `work` on a thread of its own, because a runtime waits for its blocking tasks when
/// it shuts down.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("oauth".to_owned());
    thread.spawn(move || drop(sender.send(work()))).map_err(|error| error.to_string())?;
    receiver.await.map_err(|error| error.to_string())?
}
