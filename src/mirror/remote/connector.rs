//! Opens every connection to a mirror's source cluster.
//!
//! # Invariants
//!
//! 1. It contacts only addresses that `mirror.sources` allows, whatever the source advertises.
//! 2. It returns a connection only after the broker has reported the expected cluster id.
//! 3. A connection for users' credentials has TLS.

use super::source::{BROKERS_MAX, metadata_request};
use super::{CLIENT_ID, REQUEST_TIMEOUT};
use crate::sources::Sources;
use parking_lot::Mutex;
use rookery_client::frames::FrameMemory;
use rookery_client::{ClientError, ClientSecurity, Connecting, Connection, Connector, Stream};
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Connections that open within this time share one read of the credentials, and one OAuth token.
const CREDENTIALS_KEPT: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(6);
/// After a failure that needs an operator, such as a refused login.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(2);
const CLUSTER_ID_BYTES_MAX: usize = 255;
const CONFIG_FILE: &str = "a file of mirror.client.configs whose bootstrap.servers lists this source";

pub struct SourceConnector {
    pub(super) sources: Sources,
    pub(super) bootstrap: Vec<String>,
    cluster_id: OnceLock<String>,
    own_cluster_id: Option<String>,
    /// With the time at which it was read.
    security: Mutex<Option<(Instant, ClientSecurity)>>,
    /// By address, until it next succeeds.
    failures: Mutex<BTreeMap<String, Backoff>>,
}

struct Backoff {
    until: Instant,
    error: ClientError,
}

impl SourceConnector {
    pub fn new(
        sources: Sources,
        bootstrap: Vec<String>,
        expected_cluster_id: Option<&str>,
        own_cluster_id: Option<String>,
    ) -> Self {
        let cluster_id = expected_cluster_id.map_or_else(OnceLock::new, |id| OnceLock::from(id.to_owned()));
        Self { sources, bootstrap, cluster_id, own_cluster_id, security: Mutex::default(), failures: Mutex::default() }
    }

    pub(super) async fn connect_fetcher(&self, address: &str) -> Result<Connection<Stream>, ClientError> {
        let mut connection = self.connect(address, CLIENT_ID).await?;
        connection.count_responses(FrameMemory::UntilDropped(self.sources.fetches.clone()));
        Ok(connection)
    }

    /// Connects only with TLS. A failure starts no backoff, so it does not delay other connections.
    pub(super) async fn connect_encrypted(&self, address: &str) -> Result<Connection<Stream>, ClientError> {
        self.sources.check_allowed(address)?;
        let security = self.security().await?;
        if security.tls.is_none() {
            return Err(ClientError::Invalid(format!(
                "users are copied only over TLS: set security.protocol to SASL_SSL or SSL in {CONFIG_FILE}"
            )));
        }
        let opened = timeout(REQUEST_TIMEOUT, self.open(address, CLIENT_ID, &security)).await;
        opened.unwrap_or_else(|_| Err(ClientError::Unreachable(format!("{address} does not respond"))))
    }

    /// The end of the address's last backoff; `None` if it works, or was never tried.
    pub(super) fn backoff_end(&self, address: &str) -> Option<Instant> {
        self.failures.lock().get(address).map(|backoff| backoff.until)
    }

    /// New connections to the address fail at once for twice as long as the attempt took, so a dead
    /// broker delays only few requests.
    pub(super) fn back_off(&self, address: &str, began: Instant, error: &ClientError) {
        let least = if error.is_retriable() { BACKOFF_MIN } else { REFUSAL_BACKOFF };
        let until = Instant::now() + (began.elapsed() * 2).clamp(least, BACKOFF_MAX);
        let mut failures = self.failures.lock();
        if failures.len() >= BROKERS_MAX {
            failures.pop_first();
        }
        failures.insert(address.to_owned(), Backoff { until, error: error.clone() });
    }

    fn check_backoff(&self, address: &str) -> Result<(), ClientError> {
        let failures = self.failures.lock();
        let current = failures.get(address).filter(|backoff| Instant::now() < backoff.until);
        current.map_or(Ok(()), |backoff| Err(backoff.error.clone()))
    }

    async fn security(&self) -> Result<ClientSecurity, ClientError> {
        let kept = self.security.lock().clone().filter(|(read_at, _)| read_at.elapsed() < CREDENTIALS_KEPT);
        if let Some((_, security)) = kept {
            return Ok(security);
        }
        let security = self.sources.security(&self.bootstrap).await?;
        *self.security.lock() = Some((Instant::now(), security.clone()));
        Ok(security)
    }

    async fn open(
        &self,
        address: &str,
        client_id: &'static str,
        security: &ClientSecurity,
    ) -> Result<Connection<Stream>, ClientError> {
        let memory = Some(FrameMemory::WhileRead(self.sources.responses.clone()));
        let opened = Connection::connect(address, client_id, security, self.sources.dialer.get(), memory).await;
        let mut connection = opened.map_err(|error| match error {
            ClientError::Invalid(why) => ClientError::Invalid(why.replace("--command-config", CONFIG_FILE)),
            other => other,
        })?;
        // A SASL listener serves ApiVersions, and closes the connection at any other request.
        let response = connection.call(&metadata_request(Some(&[])), i16::MAX).await.map_err(|error| {
            ClientError::Unreachable(match security.login {
                Some(_) => error.to_string(),
                None => format!("{error}; if the listener needs SASL, put the login in {CONFIG_FILE}"),
            })
        })?;
        self.check_cluster_id(address, response.cluster_id.as_deref().unwrap_or_default())?;
        Ok(connection)
    }

    fn check_cluster_id(&self, address: &str, id: &str) -> Result<(), ClientError> {
        let refuse = |why: &str| Err(ClientError::Invalid(format!("{address} {why}")));
        if !(1..=CLUSTER_ID_BYTES_MAX).contains(&id.len()) || id.contains(char::is_control) {
            return refuse("reports no valid cluster id");
        }
        if self.own_cluster_id.as_deref() == Some(id) {
            return refuse("has the id of this cluster, which cannot mirror itself");
        }
        let expected = self.cluster_id.get_or_init(|| id.to_owned());
        if expected != id {
            return refuse(&format!("belongs to a different cluster: its id is {id}, and the source's is {expected}"));
        }
        Ok(())
    }
}

impl Connector for SourceConnector {
    fn connect<'a>(&'a self, address: &'a str, client_id: &'static str) -> Connecting<'a> {
        Box::pin(async move {
            self.sources.check_allowed(address)?;
            self.check_backoff(address)?;
            let began = Instant::now();
            let opening = async { self.open(address, client_id, &self.security().await?).await };
            let opened = timeout(REQUEST_TIMEOUT, opening).await;
            let opened =
                opened.unwrap_or_else(|_| Err(ClientError::Unreachable(format!("{address} does not respond"))));
            let connection = opened.inspect_err(|error| self.back_off(address, began, error))?;
            self.failures.lock().remove(address);
            Ok(connection)
        })
    }
}
