//! A pool of reusable connections.
//!
//! Each request has a connection to itself, so a slow request delays no other. Each broker gets at
//! most [`ClientConfig::connections_max`] connections. Further requests wait for a free one, and
//! that wait counts against their timeout.

use super::connection::request_failed;
use super::{ClientError, ClientSecurity, Connection, OfferedVersions, Relay, Stream, frames, relay};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_protocol::codec::Segments;
use rookery_protocol::messages::{ApiKey, Request};
use rookery_security::tunnel::{TunnelRequest, TunnelResponse};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a request waits before [`ClientConfig::silence`] reports its broker as slow.
const SLOW_RESPONSE_AFTER: Duration = Duration::from_millis(700);

/// Called with the address of a broker that is slow to respond.
pub type Silence = Arc<dyn Fn(&str) + Send + Sync>;

/// The settings of a pool.
#[derive(Clone)]
pub struct ClientConfig {
    /// Kafka's `client.id`.
    pub client_id: &'static str,
    /// The timeout of a request, including the time to connect.
    pub request_timeout: Duration,
    /// The limit for each broker.
    pub connections_max: usize,
    /// Notified of a broker that is slow to respond.
    pub silence: Option<Silence>,
}

/// Opens the connections of a pool. It may refuse an address, or check the broker first.
pub trait Connector: Send + Sync {
    /// Connects to the broker at `address`. Boxed, so that a TLS handshake does not enlarge the
    /// future of every request.
    fn connect<'a>(&'a self, address: &'a str, client_id: &'static str) -> Connecting<'a>;
}

pub type Connecting<'a> = BoxFuture<'a, Result<Connection<Stream>, ClientError>>;

impl Connector for ClientSecurity {
    fn connect<'a>(&'a self, address: &'a str, client_id: &'static str) -> Connecting<'a> {
        Box::pin(Connection::connect(address, client_id, self, None, None))
    }
}

/// Connections to any number of brokers.
pub struct Connections {
    config: ClientConfig,
    connector: Arc<dyn Connector>,
    /// If set, it carries every request, and addresses only name the broker in errors.
    relay: Option<Box<dyn Relay>>,
    broker_pools: Mutex<BTreeMap<String, Arc<BrokerPool>>>,
}

/// Connections to one broker.
struct BrokerPool {
    free: Arc<Semaphore>,
    idle: Mutex<Vec<Connection<Stream>>>,
}

impl Connections {
    /// An empty pool of plaintext connections.
    pub fn new(config: ClientConfig) -> Self {
        Self::secured(config, ClientSecurity::default())
    }

    pub fn secured(config: ClientConfig, security: ClientSecurity) -> Self {
        Self::with_connector(config, Arc::new(security))
    }

    pub fn with_connector(config: ClientConfig, connector: Arc<dyn Connector>) -> Self {
        Self { config, connector, relay: None, broker_pools: Mutex::default() }
    }

    pub fn relayed(config: ClientConfig, relay: Box<dyn Relay>) -> Self {
        Self { relay: Some(relay), ..Self::new(config) }
    }

    /// Sends a request to the broker at `address`, in the highest version that both sides support,
    /// at most `version_max`.
    pub async fn send<R: Request>(
        &self,
        address: &str,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let mut call = self.begin(address).await?;
        let (offered, id) = call.link.next_request();
        let version = offered.version::<R>(version_max)?;
        let frame = call.round_trip(frames::encode(request, version, id, self.config.client_id)?).await?;
        let response = frames::decode::<R>(frame, version, id).map_err(|why| request_failed(address, &why))?;
        call.link.release();
        Ok(response)
    }

    /// Sends an HTTP API request over a Kafka connection to the broker at `address`.
    pub(crate) async fn tunnel(&self, address: &str, request: &TunnelRequest) -> Result<TunnelResponse, ClientError> {
        let mut call = self.begin(address).await?;
        let (_, id) = call.link.next_request();
        let frame = call.round_trip(request.encode(id)).await?;
        let response = TunnelResponse::decode(frame, id).ok_or_else(|| request_failed(address, &"invalid response"))?;
        call.link.release();
        Ok(response)
    }

    /// The highest version of `R` that both sides support, as a connection has negotiated it.
    pub async fn version<R: Request>(&self, address: &str) -> Result<Option<i16>, ClientError> {
        let mut call = self.begin(address).await?;
        let version = call.link.next_request().0.version::<R>(i16::MAX).ok();
        call.link.release();
        Ok(version)
    }

    /// Gets the transport for one request. Boxed, like [`Call::round_trip`], so that each type of
    /// request compiles only its codec.
    fn begin<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Call<'a>, ClientError>> {
        Box::pin(async move {
            let mut timer = Timer { config: &self.config, address, began: Instant::now(), is_reported: false };
            let link = timer.limit(self.link(address)).await?;
            Ok(Call { timer, link })
        })
    }

    async fn link(&self, address: &str) -> Result<Link<'_>, ClientError> {
        if let Some(relay) = self.relay.as_deref() {
            return Ok(Link::Relayed { relay, offered: relay::offered(relay, self.config.client_id).await? });
        }
        let broker_pool = self.broker_pool(address);
        let permit = broker_pool.free.clone().acquire_owned().await.expect("it is never closed");
        let connection = match broker_pool.take() {
            Some(kept) => kept,
            None => self.connector.connect(address, self.config.client_id).await?,
        };
        Ok(Link::Pooled { connection: Box::new(connection), broker_pool, _permit: permit })
    }

    /// Tries the brokers in turn until one responds. A change that may already have been applied is
    /// not sent again.
    pub async fn send_to_any<R: Request>(&self, addresses: &[String], request: &R) -> Result<R::Response, ClientError> {
        let brokers: Vec<_> = addresses.iter().map(|address| (self, address.as_str())).collect();
        send_in_turn(&brokers, request).await
    }

    fn broker_pool(&self, address: &str) -> Arc<BrokerPool> {
        let mut all = self.broker_pools.lock();
        if let Some(broker_pool) = all.get(address) {
            return broker_pool.clone();
        }
        // Drops the unused pools without an open connection, such as those of removed brokers.
        all.retain(|_, broker_pool| Arc::strong_count(broker_pool) > 1 || broker_pool.has_open());
        let broker_pool =
            BrokerPool { free: Arc::new(Semaphore::new(self.config.connections_max)), idle: Mutex::default() };
        all.entry(address.to_owned()).or_insert(Arc::new(broker_pool)).clone()
    }
}

/// [`Connections::send_to_any`], with a pool for each address.
pub async fn send_in_turn<R: Request>(
    brokers: &[(&Connections, &str)],
    request: &R,
) -> Result<R::Response, ClientError> {
    let mut failures = Vec::new();
    for (connections, address) in brokers {
        let error = match connections.send(address, request, i16::MAX).await {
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

/// One request in progress.
struct Call<'a> {
    timer: Timer<'a>,
    link: Link<'a>,
}

impl Call<'_> {
    fn round_trip(&mut self, frame: Segments) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        let Self { timer, link } = self;
        Box::pin(timer.limit(async move {
            match link {
                Link::Relayed { relay, .. } => relay.exchange(frame).await,
                Link::Pooled { connection, .. } => connection.round_trip(frame).await,
            }
        }))
    }
}

/// The transport of one request. Dropping it closes its connection.
enum Link<'a> {
    Relayed { relay: &'a dyn Relay, offered: &'a OfferedVersions },
    Pooled { connection: Box<Connection<Stream>>, broker_pool: Arc<BrokerPool>, _permit: OwnedSemaphorePermit },
}

impl Link<'_> {
    /// The broker's API versions, and the correlation id to use.
    fn next_request(&mut self) -> (&OfferedVersions, i32) {
        match self {
            Self::Relayed { offered, .. } => (offered, 0),
            Self::Pooled { connection, .. } => connection.next_request(),
        }
    }

    /// Returns the connection to the pool, after a request that succeeded.
    fn release(self) {
        if let Self::Pooled { connection, broker_pool, _permit } = self {
            broker_pool.idle.lock().push(*connection);
        }
    }
}

/// The timeout of one request, which its steps share.
struct Timer<'a> {
    config: &'a ClientConfig,
    address: &'a str,
    began: Instant,
    /// Whether [`ClientConfig::silence`] has been called.
    is_reported: bool,
}

impl Timer<'_> {
    async fn limit<T>(&mut self, step: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
        let Self { config, address, began, .. } = *self;
        let remaining = |limit: Duration| limit.saturating_sub(began.elapsed());
        let seconds = config.request_timeout.as_secs_f64();
        let timed_out = |_| Err(ClientError::Interrupted(format!("{address} did not respond within {seconds} s")));
        let mut step = pin!(timeout(remaining(config.request_timeout), step));
        if let Some(report) = config.silence.as_ref().filter(|_| !self.is_reported) {
            if let Ok(result) = timeout(remaining(SLOW_RESPONSE_AFTER), &mut step).await {
                return result.unwrap_or_else(timed_out);
            }
            self.is_reported = true;
            report(address);
        }
        step.await.unwrap_or_else(timed_out)
    }
}

impl BrokerPool {
    /// Takes an idle connection that the broker has not closed.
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
