//! The login settings of the HTTP API. `admin/access` applies them.
//!
//! Invariant: HTTP demands what the node's Kafka listeners demand, unless the setting in the last
//! column says otherwise. `sasl/http.rs` does the same for passwords and tokens. A
//! controller-only node has no listeners, and takes the [`LoginDemands`] that the brokers publish.
//!
//! | the listeners | HTTP | setting |
//! |---|---|---|
//! | one requires a login | requires a login | `http.authentication` |
//! | all use TLS | serves no anonymous client in clear text | `http.authentication` |
//! | every login needs a certificate | only logins of `http.*` | `http.ssl.client.auth` |
//! | a certificate only accompanies SASL | a certificate alone is no login | the same |
//! | one has its own revocation list | takes no certificate without one | `http.ssl.crl.location` |

use super::acl::parse_host;
use ipnet::IpNet;
use rookery_base::config::{ConfigError, SecurityProtocol, ServerConfig, Settings};
use rookery_base::principal::Principal;
use rookery_raft::record::LoginDemands;
use std::net::IpAddr;

const AUTHENTICATION: &str = "http.authentication";
pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub const LOGINS_REFUSED: &str = "the HTTP port accepts no login, because the Kafka listeners require a client \
    certificate: set http.ssl.enable=true and http.ssl.client.auth=required, or waive it with \
    http.ssl.client.auth=none. A super user's rookery commands with --bootstrap need neither";
const CRL: &str = "ssl.crl.location";
const PROXIES: &str = "http.trusted.proxies";

/// `http.authentication`, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HttpAuthentication {
    /// Credentials are ignored, and every caller is anonymous.
    None,
    /// A caller without credentials is anonymous.
    Optional,
    Required,
}

pub struct HttpSettings {
    pub authentication: HttpAuthentication,
    pub session_timeout_ms: i64,
    pub anonymous_needs_https: bool,
    /// Whether an `http.*` setting names a login or decides about client certificates.
    has_own_logins: bool,
    requires_certificate: bool,
    pub is_tunnel_enabled: bool,
    pub tunnel: super::tunnel::Endpoint,
    super_users: String,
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
        let names = || config.listeners.iter().map(|listener| listener.name.as_str());
        let protocol = |name: &str| config.settings.security_protocol(name);
        let has_tls = |name: &str| matches!(protocol(name), SecurityProtocol::SaslSsl | SecurityProtocol::Ssl);
        let http = config.settings.http();
        let takes_certificates = http.is_prefixed(CLIENT_AUTH) && !http.text(CLIENT_AUTH).eq_ignore_ascii_case("none");
        let has_own_crl = |name: &str| !["", http.text(CRL)].contains(&config.settings.listener(name).text(CRL));
        if takes_certificates && !http.is_prefixed(CRL) && names().any(has_own_crl) {
            let why = format!("HTTP would accept the certificates that a listener's {CRL} revokes: set http.{CRL}");
            return Err(ConfigError::Conflict(why));
        }
        let has_own_logins = http.is_prefixed(CLIENT_AUTH)
            || http.overrides_any("sasl.")
            || !settings.text("http.oidc.issuer").is_empty();
        let refuses_logins = needs_certificate(config) && !has_own_logins;
        if refuses_logins && config.http.is_some() && authentication != HttpAuthentication::None {
            tracing::warn!("{LOGINS_REFUSED}");
        }
        Ok(Self {
            authentication,
            anonymous_needs_https: settings.text(AUTHENTICATION).is_empty() && names().all(has_tls),
            has_own_logins,
            requires_certificate: http.text(CLIENT_AUTH).eq_ignore_ascii_case("required"),
            is_tunnel_enabled: settings.boolean("http.over.kafka.enable")?,
            tunnel: super::tunnel::Endpoint::default(),
            super_users: settings.text("super.users").to_owned(),
            session_timeout_ms: settings.number("http.session.timeout.ms")?,
            trusted_proxies: proxies
                .ok_or_else(|| settings.invalid(PROXIES, "IP addresses or CIDR ranges, comma-separated"))?,
        })
    }

    /// See [`LOGINS_REFUSED`].
    pub fn refuses_logins(&self, demands: LoginDemands) -> bool {
        demands.certificate && !self.has_own_logins
    }

    /// Whether a client certificate alone names a principal.
    pub fn certificate_is_login(&self, demands: LoginDemands) -> bool {
        !(demands.sasl && self.requires_certificate)
    }

    /// Whether `super.users` names the principal. Without an authorizer, it matters only for HTTP
    /// requests over a Kafka connection (the *tunnel*).
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.split(';').any(|name| name.trim() == principal.as_str())
    }

    pub fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(&address))
    }
}

fn has_sasl(settings: &Settings, listener: &str) -> bool {
    matches!(settings.security_protocol(listener), SecurityProtocol::SaslSsl | SecurityProtocol::SaslPlaintext)
}

/// Whether every login on the Kafka listeners needs a client certificate.
fn needs_certificate(config: &ServerConfig) -> bool {
    let names = || config.listeners.iter().map(|listener| listener.name.as_str());
    let is_mutual = |name: &str| requires_certificate(&config.settings, name);
    names().any(is_mutual) && names().filter(|name| has_sasl(&config.settings, name)).all(is_mutual)
}

pub(super) fn login_demands(config: &ServerConfig, takes_only_tokens: bool) -> LoginDemands {
    let settings = &config.settings;
    let certificate = needs_certificate(config);
    let mut mutual = config.listeners.iter().filter(|listener| requires_certificate(settings, &listener.name));
    let sasl = certificate && mutual.all(|listener| has_sasl(settings, &listener.name));
    LoginDemands::new(certificate, sasl, takes_only_tokens)
}

pub(super) fn requires_certificate(settings: &Settings, listener: &str) -> bool {
    let scope = settings.listener(listener);
    let applies = match settings.security_protocol(listener) {
        SecurityProtocol::Ssl => true,
        // On a `SASL_SSL` listener, only the setting with the listener's prefix counts (KIP-684).
        SecurityProtocol::SaslSsl => scope.is_prefixed(CLIENT_AUTH),
        SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext => false,
    };
    applies && scope.text(CLIENT_AUTH).eq_ignore_ascii_case("required")
}

/// A node that requires a login on a listener does not leave the HTTP API open by default.
fn default_authentication(config: &ServerConfig) -> HttpAuthentication {
    let settings = &config.settings;
    let requires_login = |name: &str| match settings.security_protocol(name) {
        SecurityProtocol::Plaintext => false,
        SecurityProtocol::Ssl => requires_certificate(settings, name),
        _ => true,
    };
    let needs_login = match config.is_broker {
        true => config.listeners.iter().any(|listener| requires_login(&listener.name)),
        false => settings.secures_clients() || settings.peer_mode().is_ok_and(|mode| mode == super::PeerMode::Require),
    };
    match (needs_login || !settings.text("http.oidc.issuer").is_empty(), settings.secures_clients()) {
        (true, _) => HttpAuthentication::Required,
        (false, true) => HttpAuthentication::Optional,
        (false, false) => HttpAuthentication::None,
    }
}
