//! Loads a provider's signing keys (JWKS, RFC 7517) and keeps them current.
//!
//! A failed load keeps the previous keys, so an outage of the provider does not lock clients out.
//! A successful load replaces all keys, so a withdrawn key stops working.

use super::JWKS_URL;
use crate::config::{ConfigError, Scope};
use crate::security::sasl::jaas::LoginModule;
use crate::security::tls::ClientTls;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::Value;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};
use ureq::http::Uri;

const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Tokens with unknown key ids cause at most one load in this time.
const LOAD_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The longest wait of a login for such a load.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);
/// Bounds the signature checks for a token without a key id.
const CANDIDATES_MAX: usize = 4;

pub(super) struct SigningKey {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    pub key: DecodingKey,
}

impl SigningKey {
    /// `None` for keys that are symmetric, meant for encryption or of an unknown type.
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let may_verify = jwk["key_ops"].as_array().is_none_or(|operations| operations.contains(&"verify".into()));
        if !may_verify || text("use").is_some_and(|usage| usage != "sig") {
            return None;
        }
        let (mut algorithms, key) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                (AlgorithmFamily::Rsa.algorithms().to_vec(), DecodingKey::from_rsa_components(text("n")?, text("e")?))
            }
            ("EC", Some("P-256")) => (vec![Algorithm::ES256], DecodingKey::from_ec_components(text("x")?, text("y")?)),
            ("EC", Some("P-384")) => (vec![Algorithm::ES384], DecodingKey::from_ec_components(text("x")?, text("y")?)),
            ("OKP", Some("Ed25519")) => (vec![Algorithm::EdDSA], DecodingKey::from_ed_components(text("x")?)),
            _ => return None,
        };
        if let Some(name) = text("alg") {
            algorithms = vec![name.parse().ok().filter(|named| algorithms.contains(named))?];
        }
        Some(Self { id: text("kid").map(str::to_owned), algorithms, key: key.ok()? })
    }
}

pub(super) fn parse(document: &[u8]) -> Option<Vec<Arc<SigningKey>>> {
    let document: Value = serde_json::from_slice(document).ok()?;
    Some(document["keys"].as_array()?.iter().filter_map(SigningKey::parse).map(Arc::new).collect())
}

#[derive(Clone)]
enum Endpoint {
    File(PathBuf),
    Http(ureq::Agent, Uri),
}

impl Endpoint {
    fn new(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        let url = scope.text(JWKS_URL);
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("https" | "http")));
        let uri = uri.ok_or_else(|| {
            scope.invalid(JWKS_URL, "an https, http or file URL: OAUTHBEARER accepts only signed tokens")
        })?;
        let config = ureq::Agent::config_builder().timeout_global(Some(LOAD_TIMEOUT)).max_redirects(0).proxy(None);
        if uri.scheme_str() == Some("https") {
            // As in Kafka, the login module's `ssl.*` options apply to this connection.
            let tls = ClientTls::new(&|name| module.options.get(name).map(|value| value.as_str().to_owned()));
            let tls =
                tls.map_err(|error| ConfigError::Conflict(format!("TLS for {}: {error}", scope.key(JWKS_URL))))?;
            return Ok(Self::Http(tls.http_agent(config.build()), uri));
        }
        Ok(Self::Http(config.build().into(), uri))
    }

    /// Blocks.
    fn load(&self) -> Result<Vec<Arc<SigningKey>>, String> {
        let reader: Box<dyn Read> = match self {
            Self::File(path) => Box::new(std::fs::File::open(path).map_err(|error| error.to_string())?),
            Self::Http(agent, uri) => {
                let response = agent.get(uri).call().map_err(|error| error.to_string())?;
                if !response.status().is_success() {
                    return Err(format!("HTTP status {}", response.status()));
                }
                Box::new(response.into_body().into_reader())
            }
        };
        let mut document = Vec::new();
        reader.take(DOCUMENT_BYTES_MAX).read_to_end(&mut document).map_err(|error| error.to_string())?;
        parse(&document).ok_or_else(|| "not a JSON Web Key Set of at most 1 MiB".to_owned())
    }

    /// Uses a thread of its own, because a runtime waits for its blocking tasks when it shuts down.
    async fn load_in_background(&self) -> Result<Vec<Arc<SigningKey>>, String> {
        let (sender, receiver) = oneshot::channel();
        let endpoint = self.clone();
        let thread = std::thread::Builder::new().name("jwks".to_owned());
        thread.spawn(move || drop(sender.send(endpoint.load()))).map_err(|error| error.to_string())?;
        receiver.await.map_err(|error| error.to_string())?
    }
}

#[derive(Default)]
struct Loaded {
    keys: Vec<Arc<SigningKey>>,
    /// Of the last load.
    error: Option<String>,
}

pub(in crate::security) struct KeySet {
    endpoint: Endpoint,
    /// The name of the URL's setting. The URL itself may contain a password.
    setting: String,
    refresh_interval: Duration,
    backoff_min: Duration,
    backoff_max: Duration,
    loaded: watch::Sender<Loaded>,
    key_missed: Notify,
}

impl KeySet {
    /// Reads a file at once, but does not contact a server: a node starts while that is down.
    pub(super) fn new(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        let endpoint = Endpoint::new(scope, module)?;
        let mut loaded = Loaded::default();
        if let Endpoint::File(_) = endpoint {
            loaded.keys = endpoint.load().map_err(|error| scope.invalid(JWKS_URL, format!("a JWKS file: {error}")))?;
        }
        let duration = |name: &str| {
            let ms = scope.number::<i64>(&format!("sasl.oauthbearer.jwks.endpoint.{name}"));
            ms.map(|ms| Duration::from_millis(ms.max(10).unsigned_abs()))
        };
        Ok(Self {
            endpoint,
            setting: scope.key(JWKS_URL),
            refresh_interval: duration("refresh.ms")?,
            backoff_min: duration("retry.backoff.ms")?,
            backoff_max: duration("retry.backoff.max.ms")?,
            loaded: watch::Sender::new(loaded),
            key_missed: Notify::new(),
        })
    }

    /// The keys that fit a token's header. If none does, the provider may have added one, so this
    /// requests a load and waits for it.
    pub(super) async fn find(&self, algorithm: Algorithm, id: Option<&str>) -> Vec<Arc<SigningKey>> {
        let fits = |key: &SigningKey| key.algorithms.contains(&algorithm) && (id.is_none() || key.id.as_deref() == id);
        let mut loads = self.loaded.subscribe();
        if !self.loaded.borrow().keys.iter().any(|key| fits(key)) {
            self.key_missed.notify_one();
            let _ = timeout(LOGIN_WAIT_MAX, loads.changed()).await;
        }
        self.loaded.borrow().keys.iter().filter(|key| fits(key)).take(CANDIDATES_MAX).cloned().collect()
    }

    /// Never returns.
    pub async fn refresh(&self) {
        let mut backoff = self.backoff_min;
        loop {
            let pause = if self.reload().await {
                backoff = self.backoff_min;
                self.refresh_interval
            } else {
                let pause = backoff.min(self.backoff_max);
                backoff = pause.saturating_mul(2);
                pause
            };
            let requested = async {
                sleep(LOAD_INTERVAL_MIN).await;
                self.key_missed.notified().await;
            };
            let _ = timeout(pause, requested).await;
        }
    }

    /// Returns whether it has loaded usable keys.
    async fn reload(&self) -> bool {
        let result = self.endpoint.load_in_background().await;
        let before = self.warning();
        self.loaded.send_modify(|loaded| match result {
            Ok(keys) => *loaded = Loaded { error: keys.is_empty().then(|| "no usable signing key".to_owned()), keys },
            Err(error) => loaded.error = Some(error),
        });
        let after = self.warning();
        match (before, &after) {
            (None, Some(warning)) => tracing::warn!("{warning}"),
            (Some(_), None) => tracing::info!(setting = self.setting, "loaded the JWKS"),
            _ => {}
        }
        after.is_none()
    }

    pub fn warning(&self) -> Option<String> {
        let loaded = self.loaded.borrow();
        let effect = if loaded.keys.is_empty() { "all bearer tokens are refused" } else { "the last keys stay in use" };
        loaded.error.as_ref().map(|error| format!("cannot load the JWKS of {}: {error}; {effect}", self.setting))
    }
}
