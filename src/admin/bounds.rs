//! Limits on what one client can take from others: connections, and time on each connection.
//!
//! | limit | when it is exceeded |
//! |---|---|
//! | connections | only probes are served, and other requests are refused; when the probes' connections are used up too, clients wait in the listener's backlog |
//! | connections of one address: seven eighths | the same, for that address |
//! | long polls: half of the connections | a receive does not wait, and its connection is closed |
//! | schema registry clients: a quarter of the connections | the connection is closed after the response; beyond another half, 503 |
//! | requests on Kafka listeners: as many as connections, and a quarter for one user | 503, except for administrators |
//! | waiting tails of one client: an eighth of the connections | 429 |
//! | time from the previous response until the head of a request has arrived | the connection is closed |
//! | time until its body has arrived; in a stream of records, until each record has | 408 |
//! | time in which a client reads nothing of a response | the connection is closed |

use super::Problem;
use super::connections::BUFFER_BYTES;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use rookery_storage::open_files::ListenerShares;
use std::time::Duration;

/// The connection limits and timeouts of one HTTP listener.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Connections that serve every route.
    pub connections: usize,
    /// Additional connections for health probes, so that a supervisor does not restart a node only
    /// because other clients keep it busy.
    pub connections_for_probes: usize,
    pub is_registry_listener: bool,
    pub head_time: Duration,
    pub body_time: Duration,
    pub unread_time: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            connections: 256,
            connections_for_probes: 16,
            is_registry_listener: false,
            head_time: Duration::from_secs(30),
            body_time: Duration::from_secs(30),
            unread_time: Duration::from_secs(30),
        }
    }
}

impl Bounds {
    /// The bounds of `schema.registry.listener`, whose read buffers take at most `memory_bytes`.
    pub fn of_registry(shares: ListenerShares, memory_bytes: usize) -> Self {
        let http = Self::default().within(shares);
        let total = shares.schema_registry().min(memory_bytes / BUFFER_BYTES);
        Self {
            connections: total.saturating_sub(http.connections_for_probes).max(1),
            is_registry_listener: true,
            ..http
        }
    }

    /// The bounds of `metrics.listener`, which has few clients.
    pub fn of_metrics(shares: ListenerShares) -> Self {
        Self { connections: 32, ..Self::default() }.within(shares)
    }

    /// The number of connections that stay open after a request to the schema registry.
    pub fn registry_keep_alives(self) -> usize {
        self.connections.div_ceil(if self.is_registry_listener { 2 } else { 4 })
    }

    pub fn connections_per_address(self) -> usize {
        self.connections - self.connections / 8
    }

    /// The number of requests that one user may run at a time over its Kafka connections.
    pub fn kafka_requests_per_user(self) -> usize {
        self.connections.div_ceil(4)
    }

    /// The number of share group receives (long polls) that may wait for records.
    pub fn long_polls(self) -> usize {
        self.connections / 2
    }

    /// The number of one client's tails (searches that follow a topic's end) that may wait.
    pub fn tails(self) -> usize {
        self.connections.div_ceil(8)
    }

    /// Lowers the connection limits to the HTTP listener's share of file descriptors.
    pub fn within(self, shares: ListenerShares) -> Self {
        Self {
            connections: self.connections.min(shares.http),
            connections_for_probes: self.connections_for_probes.min(shares.http_probes),
            ..self
        }
    }
}

/// Restricts a connection to the health probes.
pub async fn only_probes(request: Request, next: Next) -> Response {
    if request.uri().path().starts_with("/health/") {
        return next.run(request).await;
    }
    metrics::counter!("rookery_admin_requests_refused_total").increment(1);
    let detail =
        "this node has reached its HTTP connection limit, in total or for your address: retry, or use another node";
    Problem::unavailable(detail).into_response()
}
