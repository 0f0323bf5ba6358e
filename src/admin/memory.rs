//! The HTTP API's share of `memory.budget`: large request bodies while they are processed, and
//! large responses until the client has read them.
//!
//! A request that finds no free memory gets 503 before it has changed anything (a stream of records
//! ends there), because a slow client could keep it waiting. Only a share group's receive that has
//! locked records waits. Small bodies are not counted, since connections are bounded, so probes, an
//! operator's commands and the node's own metrics always pass.
//!
//! One client holds at most three quarters of the memory. A larger request counts as that much, so
//! only one runs at a time, and other clients keep the last quarter.

use super::fairness::ClientKey;
use super::{Caller, Problem};
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use rookery_base::fairness::PerClient;
use rookery_base::memory::{self, Pool};
use rookery_base::principal::Principal;
use rookery_raft::ids::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Bodies up to this size are not counted.
const UNCOUNTED_BYTES_MAX: usize = 32 << 10;
/// Bytes of memory per byte of a body: the body, its parsed form, and the Kafka request built from
/// it.
pub const BODY_COST: usize = 3;
/// The lowest size limit of a produce request. Even the smallest node takes one of Fluent Bit's
/// chunks, which have about 2 MB before encoding.
const PRODUCE_BYTES_MIN: usize = 4 << 20;
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The memory pools of one node's HTTP API. Clones share them.
#[derive(Clone, Debug)]
pub struct Memory {
    bodies: Pool,
    /// Each client's share of `bodies`.
    clients: Arc<PerClient<ClientKey, Pool>>,
    /// Fetched batches, until their records count in `bodies`. Only work on the node holds it,
    /// never a slow client, so requests wait for it. It overlaps `bodies`.
    fetches: Pool,
    /// Limits the fetches in flight of each source to half of `fetches`, or to one.
    sources: Arc<PerClient<FetchSource, Pool>>,
}

/// Fetches that are slow together: their leader is silent, or it throttles their principal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetchSource {
    pub leader: NodeId,
    pub principal: Principal,
}

/// Memory that is reserved for one request, and released on drop.
pub struct Reservation {
    bytes: memory::MemoryReservation,
    /// The same bytes in the share of their client.
    share: Option<(memory::MemoryReservation, Arc<Pool>)>,
}

/// A response, which holds its memory until it is sent.
struct ReservedBody {
    bytes: Bytes,
    _held: Reservation,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Memory {
    pub fn new(total: usize) -> Self {
        Self {
            bodies: Pool::above(UNCOUNTED_BYTES_MAX, "http", total),
            fetches: Pool::new("http", total),
            clients: Arc::default(),
            sources: Arc::default(),
        }
    }

    /// An empty reservation, which [`Reservation::grow_to`] enlarges.
    pub fn hold(&self) -> Reservation {
        Reservation { bytes: self.bodies.nothing(), share: None }
    }

    /// Like [`Self::hold`], within the share of `client`. A request must use only one at a time.
    pub fn hold_for(&self, client: ClientKey) -> Reservation {
        let pool =
            self.clients.get_or(client, || Pool::above(UNCOUNTED_BYTES_MAX, "http", self.bodies.total() / 4 * 3));
        Reservation { bytes: self.bodies.nothing(), share: Some((pool.nothing(), pool)) }
    }

    /// The largest produce request, or record of a stream, in bytes of JSON.
    pub fn produce_bytes_max(&self) -> usize {
        (self.bodies.total() / BODY_COST).max(PRODUCE_BYTES_MIN)
    }

    /// The largest response to a list that has no page size.
    pub fn list_bytes_max(&self) -> usize {
        self.bodies.total().max(PRODUCE_BYTES_MIN)
    }

    /// Reserves `bytes`, or fails with 503. An amount above the total reserves the whole pool.
    pub fn take(&self, bytes: usize) -> Result<Reservation, Problem> {
        let mut held = self.hold();
        held.grow_to(bytes).map(|()| held)
    }

    /// Waits until `bytes` are free.
    pub async fn wait_for(&self, bytes: usize) -> Reservation {
        Reservation { bytes: self.bodies.take(bytes).await, share: None }
    }

    /// Waits for the memory of a fetch. The caller must not hold that of another.
    pub async fn for_fetch(&self, bytes: usize) -> Option<memory::MemoryReservation> {
        timeout(FETCH_WAIT_MAX, self.fetches.take(bytes)).await.ok()
    }

    /// Waits until `source` may have another fetch of `bytes` in flight, and returns its guard.
    pub(super) async fn fetch_turn(
        &self,
        source: FetchSource,
        bytes: usize,
    ) -> Option<(memory::MemoryReservation, Arc<Pool>)> {
        let pool = self.sources.get_or(source, || Pool::new("http", self.fetches.total() / 2));
        let held = timeout(FETCH_WAIT_MAX, pool.take(bytes)).await.ok()?;
        Some((held, pool))
    }
}

impl Reservation {
    /// Keeps the memory for `bytes` until the client has read them.
    pub fn into_body(self, mut bytes: Vec<u8>) -> Body {
        bytes.shrink_to_fit();
        self.attach(bytes.into())
    }

    fn attach(mut self, bytes: Bytes) -> Body {
        self.keep(bytes.len());
        Body::from(Bytes::from_owner(ReservedBody { bytes, _held: self }))
    }

    /// Releases all reserved memory.
    pub fn release(&mut self) {
        self.keep(0);
    }

    /// The reserved bytes; zero for a body that is too small to count.
    pub fn bytes(&self) -> usize {
        self.bytes.bytes()
    }

    /// Releases all but `bytes`.
    pub fn keep(&mut self, bytes: usize) {
        self.bytes.keep(bytes);
        if let Some((share, _)) = &mut self.share {
            share.keep(bytes);
        }
    }

    /// Grows the reservation to `bytes`, or fails with 503 and leaves it unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        let fits = match &mut self.share {
            Some((share, _)) => share.try_grow_to(bytes) && self.bytes.try_grow_to(share.bytes()),
            None => self.bytes.try_grow_to(bytes),
        };
        if fits {
            return Ok(());
        }
        self.keep(self.bytes.bytes());
        Err(used_up())
    }
}

pub(super) fn used_up() -> Problem {
    metrics::counter!("rookery_admin_requests_refused_total").increment(1);
    Problem::unavailable(
        "large requests or responses have used up this node's HTTP memory (memory.budget), or your share of it: \
         retry, or use another node",
    )
}

/// Counts a large response to a GET until its last byte is written. The response to a change is
/// never refused, because the change has already been made.
pub async fn charge_response(
    State(memory): State<Memory>,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    // Plain `/metrics` is exempt. With a query it can cover every partition, so it counts.
    let is_read_only =
        request.method() == Method::GET && request.uri().path_and_query().is_none_or(|all| all != "/metrics");
    let (head, mut body) = next.run(request).await.into_parts();
    if let Some(bytes) = body
        .size_hint()
        .exact()
        .map(|bytes| bytes as usize)
        .filter(|bytes| is_read_only && *bytes > UNCOUNTED_BYTES_MAX)
    {
        let mut held = memory.hold_for((&caller).into());
        held.grow_to(bytes)?;
        let whole = to_bytes(body, bytes).await.map_err(|error| Problem::unavailable(error.to_string()))?;
        body = held.attach(whole);
    }
    Ok(Response::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_leaves_a_quarter_to_the_others() {
        let memory = Memory::new(16 * UNCOUNTED_BYTES_MAX);
        let hold = |host: u8| memory.hold_for(ClientKey(Principal::anonymous(), [10, 0, 0, host].into()));
        let mut greedy = hold(1);
        greedy.grow_to(usize::MAX).unwrap();
        let unread = greedy.into_body(vec![0; 12 * UNCOUNTED_BYTES_MAX]);
        assert!(hold(1).grow_to(2 * UNCOUNTED_BYTES_MAX).is_err() && hold(1).grow_to(UNCOUNTED_BYTES_MAX).is_ok());
        let mut refused = hold(2);
        assert!(refused.grow_to(12 * UNCOUNTED_BYTES_MAX).is_err() && hold(2).grow_to(4 * UNCOUNTED_BYTES_MAX).is_ok());
        drop(unread);
        assert_eq!(memory.bodies.in_use(), 0);
        assert!(hold(1).grow_to(12 * UNCOUNTED_BYTES_MAX).is_ok());
    }

    #[test]
    fn what_is_large_is_refused_while_others_have_it_all_and_what_is_small_never() {
        let memory = Memory::new(10 * UNCOUNTED_BYTES_MAX);
        let mut one = memory.take(4 * UNCOUNTED_BYTES_MAX).unwrap();
        one.grow_to(7 * UNCOUNTED_BYTES_MAX).unwrap();
        let other = memory.take(3 * UNCOUNTED_BYTES_MAX).unwrap();
        assert!(
            memory.take(UNCOUNTED_BYTES_MAX + 1).is_err()
                && one.grow_to(8 * UNCOUNTED_BYTES_MAX).is_err()
                && memory.take(UNCOUNTED_BYTES_MAX).is_ok()
        );
        drop(other);
        one.grow_to(usize::MAX).unwrap();
        one.grow_to(usize::MAX).unwrap();
        drop(one);
        assert_eq!(memory.bodies.in_use(), 0);
    }
}
