//! A pool of reusable connections.
//!
//! Each request has a connection to itself, so a slow request delays no other. Each broker gets at
//! most [`ClientConfig::connections_max`] connections. Further requests wait for a free one, and
//! that wait counts against their timeout.

use super::{ClientError, ClientSecurity, Connection, Relay, Stream, relay};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_protocol::messages::{ApiKey, Request};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Who waits longer may want to know for what.
const SILENCE_MAX: Duration = Duration::from_millis(700);

/// Is told the address of a broker that has not answered for a while.
pub type Silence = Arc<dyn Fn(&str) + Send + Sync>;

/// How to ask.
#[derive(Clone)]
pub struct ClientConfig {
    /// What the client calls itself.
    pub client_id: &'static str,
    /// The timeout of a request, including the time to connect.
    pub answer_max: Duration,
    /// To one broker.
    pub connections_max: usize,
    /// Whom to tell of a broker that keeps silent.
    pub silence: Option<Silence>,
}

/// Opens the connections of a pool. It may refuse an address, or check the broker first.
pub trait Connector: Send + Sync {
    /// Boxed, so that a TLS handshake does not enlarge the future of every request.
    fn connect<'a>(&'a self, address: &'a str, client_id: &'static str) -> Connecting<'a>;
}

pub type Connecting<'a> = BoxFuture<'a, Result<Connection<Stream>, ClientError>>;

impl Connector for ClientSecurity {
    fn connect<'a>(&'a self, address: &'a str, client_id: &'static str) -> Connecting<'a> {
        Box::pin(Connection::connect(address, client_id, self))
    }
}

/// Connections to any number of brokers.
pub struct Connections {
    config: ClientConfig,
    connector: Arc<dyn Connector>,
    /// If set, it carries every request, and addresses only name the broker in errors.
    relay: Option<Box<dyn Relay>>,
    places: Mutex<BTreeMap<String, Arc<Places>>>,
}

/// Connections to one broker.
struct Places {
    free: Semaphore,
    idle: Mutex<Vec<Connection<Stream>>>,
}

impl Connections {
    /// None yet.
    pub fn new(config: ClientConfig) -> Self {
        Self::secured(config, ClientSecurity::default())
    }

    #[doc(hidden)]
    pub fn secured(config: ClientConfig, security: ClientSecurity) -> Self {
        Self::with_connector(config, Arc::new(security))
    }

    #[doc(hidden)]
    pub fn with_connector(config: ClientConfig, connector: Arc<dyn Connector>) -> Self {
        Self { config, connector, relay: None, places: Mutex::default() }
    }

    #[doc(hidden)]
    pub fn relayed(config: ClientConfig, relay: Box<dyn Relay>) -> Self {
        Self { relay: Some(relay), ..Self::new(config) }
    }

    /// Sends a request to the broker at `address`, in the highest version that both sides support,
    /// at most `version_max`.
    pub async fn ask<R: Request>(
        &self,
        address: &str,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let mut asking = pin!(timeout(self.config.answer_max, async {
            if let Some(relay) = &self.relay {
                return relay::ask(&**relay, self.config.client_id, request, version_max).await;
            }
            let places = self.places(address);
            let _place = places.free.acquire().await.expect("it is never closed");
            let mut connection = match places.take() {
                Some(kept) => kept,
                None => self.connector.connect(address, self.config.client_id).await?,
            };
            let answer = connection.ask(request, version_max).await?;
            // One that failed is not kept.
            places.idle.lock().push(connection);
            Ok(answer)
        }));
        let answered = match &self.config.silence {
            None => asking.await,
            Some(tell) => match timeout(SILENCE_MAX, &mut asking).await {
                Ok(answered) => answered,
                Err(_) => {
                    tell(address);
                    asking.await
                }
            },
        };
        let waited = self.config.answer_max.as_secs_f64();
        answered.map_err(|_| ClientError::Interrupted(format!("{address} did not respond within {waited} s")))?
    }

    /// Tries the brokers in turn until one responds. A change that may already have been applied is
    /// not sent again.
    pub async fn ask_one_of<R: Request>(&self, addresses: &[String], request: &R) -> Result<R::Response, ClientError> {
        let brokers: Vec<_> = addresses.iter().map(|address| (self, address.as_str())).collect();
        ask_in_turn(&brokers, request).await
    }

    fn places(&self, address: &str) -> Arc<Places> {
        let mut all = self.places.lock();
        if let Some(places) = all.get(address) {
            return places.clone();
        }
        // Brokers come and go: what leads to none any more is forgotten.
        all.retain(|_, places| Arc::strong_count(places) > 1 || places.has_open());
        let places = Places { free: Semaphore::new(self.config.connections_max), idle: Mutex::default() };
        all.entry(address.to_owned()).or_insert(Arc::new(places)).clone()
    }
}

/// [`Connections::ask_one_of`], with a pool for each address.
pub async fn ask_in_turn<R: Request>(
    brokers: &[(&Connections, &str)],
    request: &R,
) -> Result<R::Response, ClientError> {
    let mut failures = Vec::new();
    for (connections, address) in brokers {
        let error = match connections.ask(address, request, i16::MAX).await {
            Ok(response) => return Ok(response),
            // A refused login or an exceeded quota.
            Err(error @ ClientError::Refused { .. }) => return Err(error),
            Err(error) => error,
        };
        let may_be_done = !error.is_unsent() && !changes_nothing(R::KEY);
        failures.push(error);
        if may_be_done {
            break;
        }
    }
    match failures.len() {
        0 => Err(ClientError::Unreachable("no broker is known; the cluster may still be starting".to_owned())),
        1 => Err(failures.remove(0)),
        _ => Err(ClientError::All(failures)),
    }
}

impl Places {
    /// One that the broker has not closed meanwhile.
    fn take(&self) -> Option<Connection<Stream>> {
        let mut idle = self.idle.lock();
        std::iter::from_fn(|| idle.pop()).find_map(|mut connection| connection.is_reusable().then_some(connection))
    }

    fn has_open(&self) -> bool {
        let mut idle = self.idle.lock();
        idle.retain_mut(Connection::is_reusable);
        !idle.is_empty()
    }
}

/// Whether a request is safe to repeat, judged by its API name. InitProducerId counts, because an
/// unused producer id is harmless.
pub fn changes_nothing(key: ApiKey) -> bool {
    let name = key.name();
    name.contains("Describe")
        || name.starts_with("List")
        || key == ApiKey::ApiVersions
        || matches!(key, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::OffsetFetch | ApiKey::InitProducerId)
}
