//! Encryption, authentication, authorization and audit.
//! `docs/secure/security.md` has the threat model.
//!
//! In: the node's settings, the files that they name, and the metadata image. Out: one [`Security`]
//! handle, which the Kafka listeners, the handlers, the HTTP API, the peer port and gossip share.
//!
//! | module | job |
//! |---|---|
//! | [`tls`] | certificates, handshakes and encrypted streams |
//! | [`sasl`], [`oauth`], [`token`] | passwords, bearer tokens and delegation tokens |
//! | [`acl`] | decides what a principal may do |
//! | [`audit`] | records logins, denials and administrative changes |
//! | [`secret`] | the cluster secret and the keys derived from it |
//! | [`pending`] | bounds the connections that have not authenticated |
//! | [`http`], [`anonymous`] | the login settings of the HTTP API; clients that do not log in |
//! | [`tunnel`] | requests for the HTTP API over a Kafka connection |
//! | `reload` | reads changed certificates and secrets |
//!
//! # Invariants
//!
//! 1. A setting that cannot be honoured fails [`Security::new`], before any port is opened.
//! 2. A reload replaces a listener's certificates, or the secret, completely or not at all.
//! 3. No password or key appears in a log, an error or a metric.

pub mod acl;
pub mod anonymous;
pub mod audit;
pub mod http;
pub mod oauth;
pub mod pending;
mod reload;
pub mod sasl;
pub mod secret;
pub mod tls;
pub mod token;
pub mod tunnel;

pub use rookery_base::config::PeerMode;

use rookery_base::config::{ConfigError, ServerConfig};
use rookery_base::findings::{Code, Finding};
use rookery_base::quota::Quotas;
use rustls::pki_types::UnixTime;
use secret::ClusterSecret;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
const SSO_NEEDS_AUTHORIZER: &str = "with http.oidc.issuer and no authorizer, every account of the provider would be an \
    administrator: set authorizer.class.name=standard and super.users, and add authorizer.mode=log until the ACLs exist";

/// The security components of one node. With default settings, all of them are off.
pub struct Security {
    pub tls: tls::Acceptors,
    pub secret: Option<Arc<ClusterSecret>>,
    pub peer_mode: PeerMode,
    pub sasl: Arc<sasl::Sasl>,
    /// This node's own settings, for reports.
    pub authorizer: Option<Arc<acl::Authorizer>>,
    /// Authorizes all requests, with the strictest settings in the cluster.
    pub cluster_authorizer: Arc<acl::ClusterAuthorizer>,
    pub quotas: Arc<Quotas>,
    pub audit: audit::Audit,
    pub http: http::HttpSettings,
    pub oidc: Option<Arc<oauth::oidc::OidcClient>>,
    pub anonymous: anonymous::AnonymousClients,
    secures_clients: bool,
}

impl Security {
    /// Reads the files that the settings name. Writes nothing, and starts no task.
    pub fn new(config: &ServerConfig) -> Result<Arc<Self>, ConfigError> {
        let settings = &config.settings;
        let path = Path::new(settings.text("cluster.secret.file"));
        let secret = match config.generates_secret && !path.exists() {
            true => Some(ClusterSecret::generate(path)),
            false => ClusterSecret::configured(settings)?,
        };
        let audit = audit::Audit::new(config, secret.clone())?;
        let authorizer = acl::Authorizer::new(settings, audit.clone())?;
        oauth::check_groups_claims(config)?;
        let oidc = oauth::oidc::OidcClient::new(&settings.node())?;
        if oidc.is_some() && authorizer.is_none() {
            return Err(ConfigError::Conflict(SSO_NEEDS_AUTHORIZER.to_owned()));
        }
        Ok(Arc::new(Self {
            tls: tls::Acceptors::new(config)?,
            peer_mode: settings.peer_mode()?,
            sasl: sasl::Sasl::new(config, secret.clone())?,
            cluster_authorizer: acl::ClusterAuthorizer::new(config.node_id, authorizer.clone(), audit.clone()),
            authorizer,
            quotas: Quotas::new(config)?,
            http: http::HttpSettings::new(config)?,
            oidc,
            anonymous: anonymous::AnonymousClients::default(),
            secures_clients: settings.secures_clients(),
            secret,
            audit,
        }))
    }

    /// Reloads the certificates and the secret periodically and whenever `requests` is notified.
    /// Returns at once if the node has neither.
    pub async fn keep_reloading(self: Arc<Self>, requests: Arc<Notify>) {
        while self.secret.is_some() || self.tls.iter().next().is_some() {
            let security = self.clone();
            let reload = move || {
                security.secret.iter().for_each(|secret| secret.reload());
                security.tls.iter().for_each(|acceptor| acceptor.reload());
            };
            let _ = tokio::task::spawn_blocking(reload).await;
            let _ = tokio::time::timeout(RELOAD_INTERVAL, requests.notified()).await;
        }
    }

    /// What needs the operator's attention, except for the findings of `cluster_authorizer`.
    pub fn findings(&self) -> Vec<Finding> {
        let open = match self.peer_mode {
            PeerMode::Off => self.secures_clients.then_some(Code::PeerPortOpen),
            PeerMode::Accept | PeerMode::Send => Some(Code::PeerSecurityIncomplete),
            PeerMode::Require => None,
        };
        let open = open.map(|code| Finding::new(code, "the peer port gives full access without authentication"));
        let mut findings = Vec::from_iter(open);
        findings.extend(self.secret.as_ref().and_then(|secret| secret.status.finding()));
        findings.extend(self.tls.iter().flat_map(|acceptor| acceptor.findings(UnixTime::now())));
        findings.extend(self.sasl.findings());
        findings.extend(self.oidc.as_ref().and_then(|oidc| oidc.finding()));
        let unknown_groups = self.sasl.groups_finding().or_else(|| self.oidc.as_ref()?.groups_finding());
        findings.extend(unknown_groups.filter(|_| self.sasl.http().acls().of_all_groups().next().is_some()));
        findings.extend(self.audit.finding());
        findings.extend(self.authorizer.as_ref().and_then(|authorizer| authorizer.finding()));
        findings
    }
}
