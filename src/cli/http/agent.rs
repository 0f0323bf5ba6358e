//! An HTTP client with the certificates and credentials of `--command-config`.
//!
//! Credentials are sent only over HTTPS or directly to a loopback address, and follow no redirect.
//! A loopback address is never reached through a proxy.

use anyhow::{Result, anyhow};
use rookery_client::ClientSecurity;
use rookery_security::tls::ClientTls;
use std::net::IpAddr;
use std::time::Duration;
use ureq::http::{HeaderValue, Request, Uri, header};
use ureq::middleware::MiddlewareNext;
use ureq::{Agent, Proxy, SendBody};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Builds the client for requests to the base URL `url`.
pub fn agent(url: &str, security: &ClientSecurity, timeout: Duration) -> Result<Agent> {
    let mut config = Agent::config_builder()
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_global(Some(timeout))
        .http_status_as_error(false);
    let is_https = url.starts_with("https://");
    let uri = url.parse::<Uri>().unwrap_or_default();
    let is_local = uri.host().is_some_and(is_loopback);
    if is_local {
        config = config.proxy(None);
    } else if !is_https {
        config = config.proxy(plain_http_proxy(&uri));
    }
    if let Some(login) = security.login.as_ref().filter(|_| is_https || is_local) {
        let mut value = HeaderValue::from_str(login.http_authorization()?.expose())?;
        value.set_sensitive(true);
        config = config.max_redirects(0).middleware(move |mut request: Request<SendBody>, next: MiddlewareNext| {
            request.headers_mut().insert(header::AUTHORIZATION, value.clone());
            next.handle(request)
        });
    }
    if !is_https {
        return Ok(config.build().into());
    }
    let tls = security.tls.clone().map_or_else(|| ClientTls::new(&|_| None), Ok).map_err(|why| anyhow!(why))?;
    Ok(tls.http_agent(config.build()))
}

/// The environment's proxy for plain HTTP. Left to itself, ureq also sends plain HTTP to
/// `HTTPS_PROXY`.
fn plain_http_proxy(uri: &Uri) -> Option<Proxy> {
    if Proxy::try_from_env()?.is_no_proxy(uri) {
        return None;
    }
    let variables = ["ALL_PROXY", "all_proxy", "HTTP_PROXY", "http_proxy"];
    variables.into_iter().find_map(|name| Proxy::new(&std::env::var(name).ok()?).ok())
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
