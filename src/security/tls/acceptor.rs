//! The server side of TLS: one [`Acceptor`] for each listener that uses it.

use super::TlsStream;
use super::mapping::MappingRules;
use super::options::TlsOptions;
use super::store::{self, Store};
use super::subject::distinguished_name;
use super::trust::Trust;
use super::verifier::{self, ClientVerifier};
use crate::config::{ConfigError, Scope, SecurityProtocol, ServerConfig, definitions};
use crate::principal::Principal;
use crate::security::reload::{Content, ReloadStatus};
use arc_swap::ArcSwap;
use futures_util::future::poll_immediate;
use rustls::pki_types::UnixTime;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const DAY_SECONDS: i64 = 86_400;
/// Handshakes of one listener that may be scheduled at once.
const TURNS: usize = 16;

/// Settings that load Java code, and the value that stands for none.
const PLUGINS: &[(&str, &str)] = &[
    ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
    ("ssl.provider", "SunJSSE"),
];

/// The acceptors of a node.
#[derive(Default)]
pub(crate) struct Acceptors {
    listeners: BTreeMap<String, Arc<Acceptor>>,
    http: Option<Arc<Acceptor>>,
}

impl Acceptors {
    /// Reads and checks the stores.
    pub fn new(config: &ServerConfig) -> Result<Self, ConfigError> {
        let settings = &config.settings;
        let mut acceptors = Self::default();
        for name in config.listeners.iter().map(|listener| &listener.name) {
            let login = match settings.security_protocol(name) {
                SecurityProtocol::Ssl => Login::Certificate,
                SecurityProtocol::SaslSsl => Login::Sasl,
                SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext => continue,
            };
            acceptors.listeners.insert(name.clone(), Acceptor::new(name, &settings.listener(name), login)?);
        }
        let http = settings.http();
        if settings.node().boolean("http.ssl.enable")? {
            acceptors.http = config.http.as_ref().map(|_| Acceptor::new("http", &http, Login::Any)).transpose()?;
        } else if http.is_prefixed(CLIENT_AUTH) && http.text(CLIENT_AUTH) != "none" {
            return Err(http.invalid(CLIENT_AUTH, "`none`, or http.ssl.enable=true"));
        }
        Ok(acceptors)
    }

    pub fn listener(&self, name: &str) -> Option<&Arc<Acceptor>> {
        self.listeners.get(name)
    }

    pub fn http(&self) -> Option<&Arc<Acceptor>> {
        self.http.as_ref()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acceptor>> {
        self.listeners.values().chain(&self.http)
    }
}

/// What identifies the clients of a listener.
#[derive(Clone, Copy, PartialEq)]
enum Login {
    Certificate,
    Sasl,
    Any,
}

#[derive(Clone, Copy, PartialEq)]
enum ClientAuth {
    None,
    Requested,
    Required,
}

/// A connection after its handshake.
pub(crate) struct Accepted {
    pub stream: TlsStream,
    /// From the client's certificate. `None` without one, and on a SASL listener.
    pub principal: Option<Principal>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("TLS handshake failed: {0}")]
    Tls(#[from] io::Error),
    #[error("no rule of {MAPPING_RULES} gives a user name for the certificate {0:?}")]
    Unmapped(String),
}

impl HandshakeError {
    /// False if the client only disconnected, as a load balancer's health check does.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Tls(error) if error.kind() != io::ErrorKind::InvalidData)
    }
}

/// Runs the handshakes of one listener with its current certificates.
pub(crate) struct Acceptor {
    listener: String,
    options: TlsOptions,
    client_auth: ClientAuth,
    rules: Option<MappingRules>,
    warning_days: i64,
    loaded: ArcSwap<Loaded>,
    status: ReloadStatus,
    turns: Semaphore,
}

impl Acceptor {
    fn new(listener: &str, scope: &Scope<'_>, login: Login) -> Result<Arc<Self>, ConfigError> {
        if let Some((name, _)) = PLUGINS.iter().find(|(name, default)| !["", *default].contains(&scope.text(name))) {
            return Err(scope.invalid(name, "no value: Java classes and providers cannot be loaded"));
        }
        let client_auth = match scope.text(CLIENT_AUTH).to_lowercase().as_str() {
            // KIP-684: where clients have another way to log in, only the prefixed setting counts.
            _ if login != Login::Certificate && !scope.is_prefixed(CLIENT_AUTH) => ClientAuth::None,
            "none" => ClientAuth::None,
            "requested" => ClientAuth::Requested,
            "required" => ClientAuth::Required,
            _ => return Err(scope.invalid(CLIENT_AUTH, "`required`, `requested` or `none`")),
        };
        let rules = (login != Login::Sasl).then(|| MappingRules::parse(scope.text(MAPPING_RULES))).transpose();
        let rules = rules.map_err(|why| scope.invalid(MAPPING_RULES, format!("valid rules, but {why}")))?;
        let failed = |why| ConfigError::Conflict(format!("listener {listener} cannot use TLS: {why}"));
        let get = |name: &str| {
            definitions::find(name)?;
            let value = scope.secret(name).cloned().unwrap_or_else(|| scope.text(name).into());
            (!value.is_empty()).then_some(value)
        };
        let mut options = TlsOptions::new(&get).map_err(failed)?;
        options.truststore.take_if(|_| client_auth == ClientAuth::None);
        let loaded = Contents::read(&options).and_then(|contents| Loaded::new(&options, client_auth, contents));
        Ok(Arc::new(Self {
            listener: listener.to_owned(),
            warning_days: scope.number("ssl.expiry.warning.days")?,
            loaded: ArcSwap::from_pointee(loaded.map_err(failed)?),
            status: ReloadStatus::new(format!("certificates of listener {listener}")),
            turns: Semaphore::new(TURNS),
            options,
            client_auth,
            rules,
        }))
    }

    /// The caller limits the time.
    pub async fn accept(&self, tcp: TcpStream) -> Result<Accepted, HandshakeError> {
        let accepted = self.handshake(tcp).await;
        let outcome = match &accepted {
            Ok(_) => "accepted",
            Err(error) if error.is_refusal() => "refused",
            Err(_) => "disconnected",
        };
        metrics::counter!("rookery_tls_handshakes_total", "listener" => self.listener.clone(), "outcome" => outcome)
            .increment(1);
        accepted
    }

    async fn handshake(&self, tcp: TcpStream) -> Result<Accepted, HandshakeError> {
        // A silent client gets no TLS state.
        tcp.readable().await?;
        let config = self.loaded.load().config.clone();
        let (stream, path) = verifier::observe(self.in_turns(TlsStream::accept(config, tcp))).await?;
        let Some((rules, der)) = self.rules.as_ref().zip(path.first()) else {
            return Ok(Accepted { stream, principal: None });
        };
        let certificate = store::parse(der).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let subject = distinguished_name(certificate.subject());
        let name = rules.apply(&subject).ok_or(HandshakeError::Unmapped(subject))?;
        Ok(Accepted { stream, principal: Some(Principal::user(&name)) })
    }

    /// Polls `handshake` only while it holds a turn, and after the tasks that are already runnable.
    /// So a burst of handshakes delays a request by at most [`TURNS`] key operations. A handshake
    /// that waits for its client holds no turn.
    async fn in_turns<T>(&self, handshake: impl Future<Output = T>) -> T {
        let mut handshake = pin!(handshake);
        loop {
            let turn = self.turns.acquire().await;
            tokio::task::yield_now().await;
            if let Some(output) = poll_immediate(&mut handshake).await {
                return output;
            }
            drop(turn);
            // Suspends once. The handshake has registered this task's waker with its socket.
            let mut state = Poll::Pending;
            poll_fn(|_| std::mem::replace(&mut state, Poll::Ready(()))).await;
        }
    }

    /// Blocks on the files.
    pub fn reload(&self) {
        self.status.record(Contents::read(&self.options).and_then(|contents| {
            let is_changed = contents != self.loaded.load().contents;
            if is_changed {
                self.loaded.store(Arc::new(Loaded::new(&self.options, self.client_auth, contents)?));
            }
            Ok(is_changed)
        }));
        metrics::gauge!("rookery_tls_certificate_expiry_timestamp_seconds", "listener" => self.listener.clone())
            .set(self.loaded.load().expires as f64);
    }

    /// A failed reload, and a certificate that expires soon.
    pub fn warnings(&self, now: UnixTime) -> Vec<String> {
        let left = self.loaded.load().expires.saturating_sub_unsigned(now.as_secs());
        let expiry = match left {
            ..0 => Some("has expired, so clients cannot connect".to_owned()),
            _ if left >= self.warning_days * DAY_SECONDS => None,
            0..DAY_SECONDS => Some("expires within a day".to_owned()),
            _ => Some(format!("expires within {} days", (left + DAY_SECONDS - 1) / DAY_SECONDS)),
        };
        let expiry =
            expiry.map(|when| format!("the certificate of listener {} {when}; replace its keystore", self.listener));
        self.status.warning().into_iter().chain(expiry).collect()
    }
}

#[derive(PartialEq)]
struct Contents {
    keystore: Vec<Content>,
    truststore: Vec<Content>,
}

impl Contents {
    fn read(options: &TlsOptions) -> Result<Self, String> {
        let read = |store: &Option<Store>| store.as_ref().map_or(Ok(Vec::new()), Store::read);
        Ok(Self { keystore: read(&options.keystore)?, truststore: read(&options.truststore)? })
    }
}

struct Loaded {
    contents: Contents,
    config: Arc<rustls::ServerConfig>,
    /// In seconds since the Unix epoch.
    expires: i64,
}

impl Loaded {
    fn new(options: &TlsOptions, client_auth: ClientAuth, contents: Contents) -> Result<Self, String> {
        let keystore = options.keystore.as_ref();
        let keystore =
            keystore.ok_or("ssl.keystore.location is not set; `rookery security init` creates certificates")?;
        let identity = keystore.identity(&contents.keystore)?;
        let verifier = if client_auth == ClientAuth::None {
            WebPkiClientVerifier::no_client_auth()
        } else {
            // Kafka falls back to the public CAs, any of which could then name a principal.
            let truststore = options.truststore.as_ref().ok_or("ssl.client.auth needs ssl.truststore.location")?;
            let trust = Arc::new(Trust::new(truststore.trusted(&contents.truststore)?));
            Arc::new(ClientVerifier {
                issuer_names: trust.issuer_names(),
                trust,
                is_mandatory: client_auth == ClientAuth::Required,
                algorithms: options.provider.signature_verification_algorithms,
            })
        };
        let mut config = rustls::ServerConfig::builder_with_provider(options.provider.clone())
            .with_protocol_versions(&options.versions)
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified)));
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self { contents, config: Arc::new(config), expires: identity.expires })
    }
}
