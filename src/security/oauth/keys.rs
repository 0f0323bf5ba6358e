//! Loads a provider's signing keys (JWKS, RFC 7517) and keeps them current.
//!
//! A failed load keeps the previous keys, so an outage of the provider does not lock clients out.
//! A successful load replaces all keys, so a withdrawn key stops working.

use super::discovery::ProviderMetadata;
use super::jwk::{self, SigningKey};
use super::{JWKS_URL, http};
use crate::sasl::jaas::LoginModule;
use rookery_base::backoff::Backoff;
use rookery_base::config::{ConfigError, Scope};
use rookery_base::findings::{Code, Finding};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use ureq::http::Uri;

/// Tokens with unknown key ids cause at most one load in this time.
const LOAD_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The longest wait of a login for such a load.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);
/// Bounds the signature checks for a token without a key id.
const CANDIDATES_MAX: usize = 4;

#[derive(Clone)]
pub(super) enum Endpoint {
    File(PathBuf),
    Http(ureq::Agent, Uri),
    /// An OpenID Connect issuer, whose metadata has the URL of the keys.
    Issuer(ureq::Agent, String),
}

impl Endpoint {
    pub fn from_jwks_url(scope: &Scope, module: &LoginModule) -> Result<Self, ConfigError> {
        let url = scope.text(JWKS_URL);
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let uri = url.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("https" | "http")));
        let uri = uri.ok_or_else(|| {
            scope.invalid(JWKS_URL, "an https, http or file URL: OAUTHBEARER accepts only signed tokens")
        })?;
        // As in Kafka, the login module's `ssl.*` options apply to this connection.
        let options = module.options.clone();
        let ssl = move |name: &str| options.get(name).map(|value| value.as_str().to_owned());
        Ok(Self::Http(http::agent(scope, JWKS_URL, &uri, ssl)?, uri))
    }

    /// Fetches and parses the keys. Blocks.
    fn load(&self) -> Result<LoadedKeys, String> {
        let (document, provider) = match self {
            Self::File(path) => (http::read_json(File::open(path).map_err(|error| error.to_string())?)?, None),
            Self::Http(agent, uri) => (http::get_json(agent, uri)?, None),
            Self::Issuer(agent, issuer) => {
                let provider = ProviderMetadata::load(agent, issuer)?;
                (http::get_json(agent, &provider.jwks_uri)?, Some(Arc::new(provider)))
            }
        };
        let keys = jwk::parse_set(&document).ok_or("not a JSON Web Key Set")?;
        Ok(LoadedKeys { error: keys.is_empty().then(|| "no usable signing key".to_owned()), keys, provider })
    }
}

#[derive(Default)]
struct LoadedKeys {
    keys: Vec<Arc<SigningKey>>,
    provider: Option<Arc<ProviderMetadata>>,
    /// Why the last load failed, if it did.
    error: Option<String>,
}

pub(crate) struct KeySet {
    endpoint: Endpoint,
    /// The name of the URL's setting. The URL itself may contain a password.
    setting: String,
    refresh_interval: Duration,
    backoff: Backoff,
    loaded: watch::Sender<LoadedKeys>,
    key_missed: Notify,
}

impl KeySet {
    /// Reads a file at once, but does not contact a server: a node starts while that is down.
    pub(super) fn new(scope: &Scope, setting: &str, endpoint: Endpoint) -> Result<Self, ConfigError> {
        let mut loaded = LoadedKeys::default();
        if let Endpoint::File(_) = endpoint {
            loaded.keys =
                endpoint.load().map_err(|error| scope.invalid(setting, format!("a JWKS file: {error}")))?.keys;
        }
        let duration = |name: &str| {
            let ms = scope.number::<i64>(&format!("sasl.oauthbearer.jwks.endpoint.{name}"));
            ms.map(|ms| Duration::from_millis(ms.max(10).unsigned_abs()))
        };
        Ok(Self {
            endpoint,
            setting: scope.key(setting),
            refresh_interval: duration("refresh.ms")?,
            backoff: Backoff::new(duration("retry.backoff.ms")?, duration("retry.backoff.max.ms")?),
            loaded: watch::Sender::new(loaded),
            key_missed: Notify::new(),
        })
    }

    /// The keys that fit a token's header. If none does, the provider may have added one, so this
    /// requests a load and waits for it.
    pub(super) async fn find(&self, algorithm: &str, id: Option<&str>) -> Vec<Arc<SigningKey>> {
        let fits = |key: &SigningKey| key.supports(algorithm) && (id.is_none() || key.id.as_deref() == id);
        self.load_unless(|loaded| loaded.keys.iter().any(|key| fits(key))).await;
        self.loaded.borrow().keys.iter().filter(|key| fits(key)).take(CANDIDATES_MAX).cloned().collect()
    }

    /// The metadata of an [`Endpoint::Issuer`]. Waits for a load if none has succeeded yet.
    pub(super) async fn provider(&self) -> Option<Arc<ProviderMetadata>> {
        self.load_unless(|loaded| loaded.provider.is_some()).await;
        self.loaded.borrow().provider.clone()
    }

    async fn load_unless(&self, suffices: impl FnOnce(&LoadedKeys) -> bool) {
        let mut loads = self.loaded.subscribe();
        if !suffices(&self.loaded.borrow()) {
            self.key_missed.notify_one();
            let _ = timeout(LOGIN_WAIT_MAX, loads.changed()).await;
        }
    }

    /// Reloads the keys periodically, and when a login misses one. Never returns.
    pub async fn refresh(&self) {
        let mut backoff = self.backoff;
        loop {
            let pause = if self.reload().await {
                backoff.reset();
                self.refresh_interval
            } else {
                backoff.next_delay()
            };
            let requested = async {
                sleep(LOAD_INTERVAL_MIN).await;
                self.key_missed.notified().await;
            };
            let _ = timeout(pause, requested).await;
        }
    }

    /// Loads the keys once, and returns whether this load has found usable ones.
    async fn reload(&self) -> bool {
        let endpoint = self.endpoint.clone();
        let result = http::in_background(move || endpoint.load()).await;
        let before = self.finding();
        self.loaded.send_modify(|loaded| match result {
            Ok(new) => *loaded = new,
            Err(error) => loaded.error = Some(error),
        });
        let after = self.finding();
        match (before, &after) {
            (None, Some(finding)) => tracing::warn!("{finding}"),
            (Some(_), None) => tracing::info!(setting = self.setting, "loaded the JWKS"),
            _ => {}
        }
        after.is_none()
    }

    pub fn finding(&self) -> Option<Finding> {
        let loaded = self.loaded.borrow();
        let effect = if loaded.keys.is_empty() { "all its tokens are refused" } else { "the last keys stay in use" };
        let cause = format!("cannot load the JWKS of {}: {}; {effect}", self.setting, loaded.error.as_ref()?);
        Some(Finding::new(Code::JwksUnavailable, cause).about(&self.setting))
    }
}
