//! What one client can take from others: connections, and time on each of them.
//!
//! | bound | beyond it |
//! |---|---|
//! | connections | only probes are answered, and everybody else is told so; beyond those too, clients wait in the listener's backlog |
//! | long polls: half of the connections | a receive does not wait, and its connection is closed |
//! | waiting tails: an eighth of the connections | 429 |
//! | time until the head of a request has come, from the last answer on | the connection is closed |
//! | time until its body has come; in a stream of records, each of them | 408 |
//! | time in which a client takes nothing of an answer | the connection is closed |

use super::memory::{BODY_COST, Held, Memory};
use super::{Caller, Problem};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use rookery_base::encoding::bom_length;
use rookery_storage::open_files::ListenerShares;
use std::time::Duration;
use tokio::time::timeout;

/// The bounds.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// Connections on which everything is answered.
    pub connections: usize,
    /// More of them, for probes: whoever restarts a node that does not answer should not do so because others ask much of it.
    pub connections_for_probes: usize,
    pub head_time: Duration,
    pub body_time: Duration,
    pub unread_time: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            connections: 256,
            connections_for_probes: 16,
            head_time: Duration::from_secs(30),
            body_time: Duration::from_secs(30),
            unread_time: Duration::from_secs(30),
        }
    }
}

impl Bounds {
    /// The number of receives that may wait for records.
    pub fn long_polls(self) -> usize {
        self.connections / 2
    }

    /// The number of tails that may wait for records.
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

const BODY_BYTES_MAX: usize = 1 << 20;
/// Clients that have not logged in must not use up the memory for requests.
const PUBLIC_BODY_BYTES_MAX: usize = 16 << 10;

/// Wait for all of a body, before anything is done about it. Only a stream of records is worked on while it comes.
pub async fn whole_body(
    State((bounds, memory)): State<(Bounds, Memory)>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    // The method matters: a topic may be named `records`.
    if request.method() == Method::POST && request.uri().path().ends_with("/records") {
        return Ok(next.run(request).await);
    }
    let lacks_login = request.extensions().get::<Caller>().is_some_and(|caller| !caller.identity().is_admitted);
    let bytes_max = if lacks_login { PUBLIC_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
    let ((head, body), mut held) = (request.into_parts(), memory.hold());
    let mut whole = timeout(bounds.body_time, gather(body, bytes_max, &mut held)).await.map_err(|_| {
        let detail = format!("the request body did not arrive within {:?}", bounds.body_time);
        Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
    })??;
    // RFC 8259, section 8.1: a JSON parser may ignore a byte-order mark.
    whole.drain(..bom_length(&whole)?);
    Ok(next.run(Request::from_parts(head, Body::from(whole))).await)
}

/// Memory is taken for what has come, not for what is announced.
async fn gather(body: Body, bytes_max: usize, held: &mut Held) -> Result<Vec<u8>, Problem> {
    let (mut pieces, mut whole) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        whole.extend_from_slice(
            &piece.map_err(|error| Problem::bad_request(format!("cannot read the request body: {error}")))?,
        );
        if whole.len() > bytes_max {
            let detail = format!("the request body is larger than {bytes_max} bytes");
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
        }
        held.grow_to(whole.len() * BODY_COST)?;
    }
    Ok(whole)
}

/// What is answered on a connection for probes.
pub async fn only_probes(request: Request, next: Next) -> Response {
    if request.uri().path().starts_with("/health/") {
        return next.run(request).await;
    }
    metrics::counter!("rookery_admin_requests_refused_total").increment(1);
    let detail = "this node has reached its HTTP connection limit: retry, or use another node";
    Problem::unavailable(detail).into_response()
}
