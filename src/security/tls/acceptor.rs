//! The server side of TLS: one [`Acceptor`] for each listener that uses it.

use super::TlsStream;
use super::connections::Connections;
use super::mapping::MappingRules;
use super::options::{CRL, TlsOptions};
use super::revocation::Revocations;
use super::store::{self, Identity, Store};
use super::subject::distinguished_name;
use super::trust::{Purpose, Refusal, Trust, describe};
use super::verifier::{self, ClientVerifier};
use crate::anonymous::RECENT;
use crate::reload::{Content, ReloadStatus};
use arc_swap::ArcSwap;
use futures_util::future::poll_immediate;
use parking_lot::Mutex;
use rookery_base::config::{ConfigError, RenewableSettings, Scope, Secret, SecurityProtocol, ServerConfig};
use rookery_base::findings::{Code, Finding};
use rookery_base::principal::Principal;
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
use tokio::time::Instant;

const CLIENT_AUTH: &str = "ssl.client.auth";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const DAY_SECONDS: i64 = 86_400;
/// Handshakes of one listener that may be scheduled at once.
const TURNS: usize = 16;
const PROBLEMS_MAX: usize = 16;

/// Settings that load Java code, and the value that stands for none.
const PLUGINS: &[(&str, &str)] = &[
    ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
    ("ssl.provider", "SunJSSE"),
];

/// The acceptors of a node.
#[derive(Default)]
pub struct Acceptors {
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
        let checks_lists = acceptors.iter().any(|acceptor| acceptor.revocations.is_some());
        if !settings.text(CRL).is_empty() && config.is_broker && acceptors.iter().next().is_some() && !checks_lists {
            return Err(settings.invalid(CRL, "no value, or a listener with ssl.client.auth"));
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
pub struct Accepted {
    pub stream: TlsStream,
    /// From the client's certificate. `None` without one, and on a SASL listener.
    pub principal: Option<Principal>,
}

#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("TLS handshake failed: {0}")]
    Tls(#[from] io::Error),
    #[error(
        "no rule of {MAPPING_RULES} gives a user name for {0}. Add a rule, or reissue it with a subject that has one: {command}",
        command = Purpose::Client.reissue_command()
    )]
    Unmapped(String),
}

impl HandshakeError {
    /// False if the client only disconnected, as a load balancer's health check does.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, Self::Tls(error) if error.kind() != io::ErrorKind::InvalidData)
    }

    fn names_certificate(&self) -> bool {
        match self {
            Self::Tls(error) => error.get_ref().is_some_and(|cause| cause.is::<Refusal>()),
            Self::Unmapped(_) => true,
        }
    }
}

/// Runs the handshakes of one listener with its current certificates.
pub struct Acceptor {
    listener: String,
    settings: RenewableSettings,
    connections: Connections,
    revocations: Option<Arc<Revocations>>,
    /// Distinct problems with client certificates, the latest one first.
    problems: Mutex<Vec<(String, Instant)>>,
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
        let settings = RenewableSettings::new(scope);
        let (mut options, contents) = Contents::read(&settings, client_auth).map_err(failed)?;
        if options.crl.take_if(|_| client_auth == ClientAuth::None).is_some() && scope.is_prefixed(CRL) {
            return Err(scope.invalid(CRL, "no value, or ssl.client.auth for this listener"));
        }
        let revocations = options.crl.take().map(|file| Revocations::new(file, &format!("listener {listener}")));
        let identity = contents.identity(&options).map_err(failed)?;
        let loaded = Loaded::new(&options, client_auth, contents, identity, revocations.clone()).map_err(failed)?;
        if let Some(revocations) = &revocations {
            revocations.load(&loaded.trust.entries).map_err(failed)?;
        }
        Ok(Arc::new(Self {
            listener: listener.to_owned(),
            warning_days: scope.number("ssl.expiry.warning.days")?,
            loaded: ArcSwap::from_pointee(loaded),
            status: ReloadStatus::new(format!("certificates of listener {listener}")),
            turns: Semaphore::new(TURNS),
            connections: Connections::default(),
            problems: Mutex::default(),
            settings,
            revocations,
            client_auth,
            rules,
        }))
    }

    /// Runs the server side of a handshake. The caller must apply a timeout.
    pub async fn accept(&self, tcp: TcpStream) -> Result<Accepted, HandshakeError> {
        let accepted = self.handshake(tcp).await;
        if let Some(error) = accepted.as_ref().err().filter(|error| error.names_certificate()) {
            self.record_problem(&error.to_string());
        }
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
        let loaded = self.loaded.load_full();
        let config = loaded.config.clone();
        let (mut stream, path) = verifier::observe(self.in_turns(TlsStream::accept(config, tcp))).await?;
        if !path.is_empty() {
            // A reload may have run during the handshake.
            let connection = self.connections.register(stream.closer(), path.clone(), &loaded.trust);
            connection.check(&self.loaded.load().trust).map_err(io::Error::from)?;
        }
        let Some((rules, der)) = self.rules.as_ref().zip(path.first()) else {
            return Ok(Accepted { stream, principal: None });
        };
        let certificate = store::parse(der).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let subject = distinguished_name(certificate.subject());
        let name = rules.apply(&subject).ok_or_else(|| HandshakeError::Unmapped(describe(der)))?;
        // X.509 version 1 is encoded as 0. It has no extensions, so it cannot mark itself as a CA.
        let is_version_1_root = certificate.version().0 == 0 && certificate.subject() == certificate.issuer();
        if certificate.is_ca() || is_version_1_root {
            let [name, command] = [describe(der), Purpose::Client.reissue_command()];
            self.record_problem(&format!(
                "{name} is admitted, but it is a CA, so its holder can sign for other users. Replace it: {command}"
            ));
        }
        Ok(Accepted { stream, principal: Some(Principal::user(&name)) })
    }

    fn record_problem(&self, problem: &str) {
        let problem = format!("listener {}: {problem}", self.listener);
        let mut problems = self.problems.lock();
        problems.retain(|(known, _)| *known != problem);
        problems.insert(0, (problem, Instant::now()));
        problems.truncate(PROBLEMS_MAX);
    }

    /// Client certificates that were recently refused, or admitted although they are CAs.
    pub fn certificate_problems(&self) -> Vec<String> {
        self.problems.lock().iter().filter(|(_, seen)| seen.elapsed() < RECENT).map(|(text, _)| text.clone()).collect()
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

    /// Reads the stores and revocation lists again, and closes the connections that they no longer
    /// allow. Blocks.
    pub fn reload(&self) {
        let previous = self.loaded.load().trust.clone();
        self.status.record(self.reload_stores());
        let trust = self.loaded.load().trust.clone();
        let has_new_lists = self.revocations.as_ref().is_some_and(|revocations| revocations.reload(&trust.entries));
        self.connections.forget_closed();
        if has_new_lists || !Arc::ptr_eq(&previous, &trust) {
            self.connections.sweep(&trust);
        }
        metrics::gauge!("rookery_tls_certificate_expiry_timestamp_seconds", "listener" => self.listener.clone())
            .set(self.loaded.load().identity.expires as f64);
    }

    /// Returns whether new stores were loaded. A bad truststore changes nothing. With a bad
    /// keystore, a new truststore still takes effect.
    fn reload_stores(&self) -> Result<bool, String> {
        let current = self.loaded.load_full();
        let (options, contents) = Contents::read(&self.settings, self.client_auth)?;
        let is_changed = contents != current.contents;
        // An unchanged store may hold the successor, or a certificate that has become valid.
        let has_expired = current.identity.expires < UnixTime::now().as_secs().cast_signed();
        if !is_changed && !has_expired && self.status.finding().is_none() {
            return Ok(false);
        }
        let renewed = contents.identity(&options);
        if is_changed || renewed.is_ok() {
            let identity = renewed.as_ref().unwrap_or(&current.identity).clone();
            let loaded = Loaded::new(&options, self.client_auth, contents, identity, self.revocations.clone())?;
            self.loaded.store(Arc::new(loaded));
        }
        renewed.map(|_| true)
    }

    /// A failed reload, a certificate that expires soon, and outdated revocation lists.
    pub fn findings(&self, now: UnixTime) -> Vec<Finding> {
        let left = self.loaded.load().identity.expires.saturating_sub_unsigned(now.as_secs());
        let expiry = match left {
            ..0 => Some("has expired, so clients cannot connect".to_owned()),
            _ if left >= self.warning_days * DAY_SECONDS => None,
            0..=DAY_SECONDS => Some("expires within a day".to_owned()),
            _ => Some(format!("expires within {} days", (left + DAY_SECONDS - 1) / DAY_SECONDS)),
        };
        let expiry = expiry.map(|when| {
            let listener = format!("listener {}", self.listener);
            Finding::new(Code::CertificateExpires, format!("the certificate of {listener} {when}")).about(listener)
        });
        let lists = self.revocations.iter().flat_map(|revocations| revocations.findings(now));
        self.status.finding().into_iter().chain(expiry).chain(lists).collect()
    }
}

/// The settings and store files as last read. A reload compares them to detect a change.
#[derive(PartialEq)]
struct Contents {
    settings: BTreeMap<&'static str, Secret>,
    keystore: Result<Vec<Content>, String>,
    truststore: Vec<Content>,
}

impl Contents {
    fn read(source: &RenewableSettings, client_auth: ClientAuth) -> Result<(TlsOptions, Self), String> {
        let mut settings: BTreeMap<&'static str, Secret> = BTreeMap::new();
        let mut resolved_keystore = Ok(());
        for (name, value) in source.read() {
            match value {
                Err(why) if name.starts_with("ssl.key") => resolved_keystore = Err(why),
                value => drop(settings.insert(name, value?)),
            }
        }
        let mut options = TlsOptions::new(&|name| settings.get(name).filter(|value| !value.is_empty()).cloned())?;
        options.truststore.take_if(|_| client_auth == ClientAuth::None);
        let read = |store: &Option<Store>| store.as_ref().map_or(Ok(Vec::new()), Store::read);
        let keystore = resolved_keystore.and_then(|()| read(&options.keystore));
        let contents = Self { settings, keystore, truststore: read(&options.truststore)? };
        Ok((options, contents))
    }

    fn identity(&self, options: &TlsOptions) -> Result<Identity, String> {
        const MISSING: &str = "ssl.keystore.location is not set; `rookery security init` creates certificates";
        let contents = self.keystore.as_ref().map_err(String::clone)?;
        options.keystore.as_ref().ok_or(MISSING)?.identity(contents)
    }
}

/// The rustls configuration that was built from one version of the stores.
struct Loaded {
    trust: Arc<Trust>,
    contents: Contents,
    config: Arc<rustls::ServerConfig>,
    identity: Identity,
}

impl Loaded {
    fn new(
        options: &TlsOptions,
        client_auth: ClientAuth,
        contents: Contents,
        identity: Identity,
        revocations: Option<Arc<Revocations>>,
    ) -> Result<Self, String> {
        let entries = options.truststore.as_ref().map(|store| store.trusted(&contents.truststore)).transpose()?;
        let mut trust = Trust::new(entries.unwrap_or_default());
        trust.revocations = revocations;
        let trust = Arc::new(trust);
        let verifier = if client_auth == ClientAuth::None {
            WebPkiClientVerifier::no_client_auth()
        } else {
            // Kafka falls back to the public CAs, any of which could then name a principal.
            options.truststore.as_ref().ok_or("ssl.client.auth needs ssl.truststore.location")?;
            Arc::new(ClientVerifier {
                issuer_names: trust.issuer_names(),
                trust: trust.clone(),
                is_mandatory: client_auth == ClientAuth::Required,
                algorithms: options.provider.signature_verification_algorithms,
            })
        };
        let mut config = rustls::ServerConfig::builder_with_provider(options.provider.clone())
            .with_protocol_versions(&options.versions)
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified.clone())));
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self { trust, contents, config: Arc::new(config), identity })
    }
}
