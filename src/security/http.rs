//! The login settings of the HTTP API. `admin/access` applies them.

use super::acl::parse_host;
use crate::config::{ConfigError, SecurityProtocol, ServerConfig};
use ipnet::IpNet;
use std::net::IpAddr;

const AUTHENTICATION: &str = "http.authentication";
const PROXIES: &str = "http.trusted.proxies";

/// `http.authentication`, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HttpAuthentication {
    /// Credentials are ignored, and every caller is anonymous.
    None,
    /// A caller without credentials is anonymous.
    Optional,
    Required,
}

pub(crate) struct HttpSettings {
    pub authentication: HttpAuthentication,
    pub session_timeout_ms: i64,
    trusted_proxies: Vec<IpNet>,
}

impl HttpSettings {
    pub fn new(config: &ServerConfig) -> Result<Self, ConfigError> {
        let settings = config.settings.node();
        let authentication = match settings.text(AUTHENTICATION) {
            "" => default_authentication(config),
            "none" => HttpAuthentication::None,
            "optional" => HttpAuthentication::Optional,
            "required" => HttpAuthentication::Required,
            _ => return Err(settings.invalid(AUTHENTICATION, "`required`, `optional` or `none`")),
        };
        let proxies: Option<_> = settings.list(PROXIES).map(parse_host).collect();
        Ok(Self {
            authentication,
            session_timeout_ms: settings.number("http.session.timeout.ms")?,
            trusted_proxies: proxies
                .ok_or_else(|| settings.invalid(PROXIES, "IP addresses or CIDR ranges, comma-separated"))?,
        })
    }

    pub fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(&address))
    }
}

/// A node that requires a login on a listener does not leave the HTTP API open by default.
fn default_authentication(config: &ServerConfig) -> HttpAuthentication {
    let settings = &config.settings;
    let requires_login = |name: &str| match settings.security_protocol(name) {
        SecurityProtocol::Plaintext => false,
        SecurityProtocol::Ssl => settings.listener(name).text("ssl.client.auth").eq_ignore_ascii_case("required"),
        _ => true,
    };
    let needs_login = match config.is_broker {
        true => config.listeners.iter().any(|listener| requires_login(&listener.name)),
        false => settings.secures_clients() || settings.peer_mode().is_ok_and(|mode| mode == super::PeerMode::Require),
    };
    match (needs_login, settings.secures_clients()) {
        (true, _) => HttpAuthentication::Required,
        (false, true) => HttpAuthentication::Optional,
        (false, false) => HttpAuthentication::None,
    }
}
