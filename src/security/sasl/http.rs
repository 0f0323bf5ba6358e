//! The passwords and bearer tokens that the HTTP API accepts.
//!
//! | credential | accepted |
//! |---|---|
//! | what `http.sasl.*` configures | always |
//! | a SCRAM user's password | unless the SASL listeners take only bearer tokens |
//! | a token of the node's provider | if a listener accepts it |
//! | a fixed user, or a token of one listener's provider | the same, and only from loopback |
//!
//! The last row exists because a firewall may hide a listener from those who reach the HTTP port.
//! Only the first applies if HTTP skips a certificate that the listeners need.
//! `http.sasl.enabled.mechanisms` limits all of them.
//!
//! A *fixed user* is a `user_NAME` option of PLAIN in `sasl.jaas.config`.

use super::credentials::{Credentials, fingerprint, user_identity};
use super::server::MECHANISMS;
use super::{AuthError, CredentialId, Identity, Mechanism, SaslServer};
use crate::http::{CLIENT_AUTH, login_demands, requires_certificate};
use crate::oauth::JWKS_URL;
use rookery_base::config::{ConfigError, Secret, ServerConfig};
use rookery_raft::image::{AclsImage, Logouts};
use rookery_raft::record::LoginDemands;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const NOT_ENABLED: &str = "this kind of login is not enabled: see http.sasl.enabled.mechanisms";

pub struct HttpLogins {
    pub(super) own: SaslServer,
    listeners: Vec<InheritedListener>,
    accepts_passwords: bool,
    accepts_tokens: bool,
    /// Whether `http.sasl.enabled.mechanisms` is set.
    names_mechanisms: bool,
    /// Whether `http.ssl.client.auth` is set.
    names_client_auth: bool,
    /// `None` on a controller-only node.
    own_demands: Option<LoginDemands>,
    /// `bootstrap.admin.user`, for whom the operator has configured a password.
    first_admin: String,
}

struct InheritedListener {
    server: Arc<SaslServer>,
    has_own_provider: bool,
}

impl HttpLogins {
    pub(super) fn new(
        config: &ServerConfig,
        servers: &BTreeMap<String, Arc<SaslServer>>,
        credentials: Arc<Credentials>,
    ) -> Result<Self, ConfigError> {
        let settings = &config.settings;
        // If all of them need a certificate, so does HTTP. Otherwise those that do are left out.
        let all_need_certificates = servers.keys().all(|name| requires_certificate(settings, name));
        let mut listeners: Vec<_> = servers
            .iter()
            .filter(|(name, _)| all_need_certificates || !requires_certificate(settings, name))
            .map(|(name, server)| InheritedListener {
                server: server.clone(),
                has_own_provider: settings
                    .listener(name)
                    .mechanism(Mechanism::OAuthBearer.name())
                    .is_prefixed(JWKS_URL),
            })
            .collect();
        let scope = settings.http();
        let is_password = |mechanism: &Mechanism| *mechanism != Mechanism::OAuthBearer;
        let offered: Vec<_> = listeners.iter().flat_map(|listener| listener.server.mechanisms()).collect();
        let demands = login_demands(config, !offered.is_empty() && !offered.iter().any(is_password));
        let names_client_auth = scope.is_prefixed(CLIENT_AUTH);
        if demands.certificate && !names_client_auth {
            listeners.clear();
        }
        let names_mechanisms = scope.is_prefixed(MECHANISMS);
        let mechanisms: Vec<_> = match names_mechanisms {
            true => {
                let named: Option<_> = scope.list(MECHANISMS).map(Mechanism::from_name).collect();
                named.ok_or_else(|| scope.invalid(MECHANISMS, "PLAIN, OAUTHBEARER or both"))?
            }
            false => vec![Mechanism::Plain, Mechanism::OAuthBearer],
        };
        Ok(Self {
            own: SaslServer::for_http(&scope, credentials)?,
            accepts_passwords: mechanisms.iter().any(is_password),
            accepts_tokens: mechanisms.contains(&Mechanism::OAuthBearer),
            names_mechanisms,
            names_client_auth,
            own_demands: config.is_broker.then_some(demands),
            first_admin: settings.text("bootstrap.admin.user").to_owned(),
            listeners,
        })
    }

    /// What this node's listeners require of a login, as it publishes that in the metadata.
    pub fn own_demands(&self) -> LoginDemands {
        self.own_demands.unwrap_or_default()
    }

    /// The demands of this broker's listeners, or of all brokers on a controller-only node.
    pub fn demands(&self) -> LoginDemands {
        self.own_demands.unwrap_or_else(|| self.own.credentials.image().cluster.login_demands())
    }

    fn accepts_scram_user(&self, user: &str) -> bool {
        let demands = self.demands();
        let skips_certificate = demands.certificate && !self.names_client_auth;
        self.names_mechanisms || (!skips_certificate && (!demands.token || user == self.first_admin))
    }

    pub fn failure_delay(&self) -> Duration {
        self.own.failure_delay()
    }

    fn fixed_passwords(&self, user: &str) -> Vec<&Secret> {
        self.listeners.iter().filter_map(|listener| listener.server.fixed_users.get(user)).collect()
    }

    pub async fn verify_password(&self, user: &str, password: &str, from: IpAddr) -> Result<Identity, AuthError> {
        if !self.accepts_passwords {
            return Err(AuthError::of(user, NOT_ENABLED));
        }
        if from.is_loopback() && !password.is_empty() && self.fixed_passwords(user).contains(&&Secret::from(password)) {
            return Ok(user_identity(user, CredentialId::External));
        }
        let identity = self.own.verify_password(user, password, from).await?;
        if identity.credential == CredentialId::Password && !self.accepts_scram_user(user) {
            return Err(AuthError::of(user, NOT_ENABLED));
        }
        Ok(identity)
    }

    pub async fn verify_bearer(&self, token: &str, from: IpAddr) -> Result<Identity, AuthError> {
        if !self.accepts_tokens {
            return Err(NOT_ENABLED.into());
        }
        let mut verified = self.own.verify_bearer(token, from).await;
        for InheritedListener { server, has_own_provider } in &self.listeners {
            let applies = self.own.jwt.is_none() && server.jwt.is_some() && (from.is_loopback() || !has_own_provider);
            if applies && verified.is_err() {
                verified = server.verify_bearer(token, from).await;
            }
        }
        verified
    }

    /// A secret value that changes with any of the user's passwords. `None` if there is none.
    pub fn password_fingerprint(&self, user: &str) -> Option<[u8; 32]> {
        let mut combined = self.own.password_fingerprint(user);
        for password in self.fixed_passwords(user) {
            combined = Some(fingerprint(&[&combined.unwrap_or_default(), password.expose().as_bytes()]));
        }
        combined
    }

    /// The ACLs in the metadata that this node has applied.
    pub fn acls(&self) -> AclsImage {
        self.own.credentials.image().acls.clone()
    }

    /// The logouts in the metadata that this node has applied.
    pub fn logouts(&self) -> Logouts {
        self.own.credentials.image().scram.logouts().clone()
    }
}
