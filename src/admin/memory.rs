//! The HTTP API's part of `memory.budget`: large bodies while they are worked on, and large answers until they are read.
//!
//! A request that finds no free memory gets 503 before it has changed anything (a stream of records
//! ends there), because a slow client could keep it waiting. Only a receive that has locked records
//! waits. Small bodies are not counted, since connections are bounded, so probes, an operator's
//! commands and the node's own metrics always pass.

use super::Problem;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;
use rookery_base::memory::{self, Pool};
use rookery_base::principal::Principal;
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// No more than this is not counted.
const SMALL: usize = 32 << 10;
/// Bytes of memory for one of a body: itself, what it is read into, and the request that is made of that.
pub const BODY_COST: usize = 3;
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// Of one node; cloning shares it.
#[derive(Clone, Debug)]
pub struct Memory {
    bodies: Pool,
    /// Fetched batches, until their records count in `bodies`. Only work on the node holds it,
    /// never a slow client, so requests wait for it. It overlaps `bodies`.
    fetches: Pool,
    /// Limits the fetches in flight of each source to half of `fetches`, or to one.
    sources: Arc<Mutex<BTreeMap<FetchSource, Weak<Pool>>>>,
}

/// Fetches that are slow together: their leader is silent, or it throttles their principal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetchSource {
    pub leader: NodeId,
    pub principal: Principal,
}

/// Bytes taken; given back when dropped.
pub struct Held(memory::Held);

impl Memory {
    pub fn new(total: usize) -> Self {
        Self { bodies: Pool::above(SMALL, "http", total), fetches: Pool::new("http", total), sources: Arc::default() }
    }

    /// Nothing yet.
    pub fn hold(&self) -> Held {
        Held(self.bodies.nothing())
    }

    /// More than there is counts as all of it.
    pub fn take(&self, bytes: usize) -> Result<Held, Problem> {
        let mut held = self.hold();
        held.grow_to(bytes).map(|()| held)
    }

    /// Waits until `bytes` are free.
    pub async fn wait_for(&self, bytes: usize) -> Held {
        Held(self.bodies.take(bytes).await)
    }

    /// Waits for the memory of a fetch. The caller must not hold that of another.
    pub async fn for_fetch(&self, bytes: usize) -> Option<memory::Held> {
        timeout(FETCH_WAIT_MAX, self.fetches.take(bytes)).await.ok()
    }

    /// Waits until `source` may have another fetch of `bytes` in flight, and returns its guard.
    pub(super) async fn fetch_turn(&self, source: FetchSource, bytes: usize) -> Option<(memory::Held, Arc<Pool>)> {
        let pool = {
            let mut sources = self.sources.lock();
            sources.retain(|_, pool| pool.strong_count() > 0);
            let known = sources.entry(source).or_default();
            let pool = known.upgrade().unwrap_or_else(|| Arc::new(Pool::new("http", self.fetches.total() / 2)));
            *known = Arc::downgrade(&pool);
            pool
        };
        let held = timeout(FETCH_WAIT_MAX, pool.take(bytes)).await.ok()?;
        Some((held, pool))
    }
}

impl Held {
    /// Keeps the memory for `bytes` until the client has read them.
    pub fn into_body(mut self, mut bytes: Vec<u8>) -> Body {
        bytes.shrink_to_fit();
        self.0.keep(bytes.len());
        Body::from(self.0.attach(bytes.into()))
    }

    /// Gives everything back.
    pub fn release(&mut self) {
        self.0.keep(0);
    }

    /// Has at least so many afterwards.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        if self.0.try_grow_to(bytes) {
            return Ok(());
        }
        Err(used_up())
    }
}

pub(super) fn used_up() -> Problem {
    metrics::counter!("rookery_admin_requests_refused_total").increment(1);
    Problem::unavailable(
        "large requests or responses have used up this node's HTTP memory (memory.budget): retry, or use another node",
    )
}

/// Counts what is looked at until its last byte is written. The answer to a change is never refused: the change has been made.
pub async fn count_answer(State(memory): State<Memory>, request: Request, next: Next) -> Result<Response, Problem> {
    // With a query, metrics are of every partition.
    let only_looks =
        request.method() == Method::GET && request.uri().path_and_query().is_none_or(|all| all != "/metrics");
    let (head, mut body) = next.run(request).await.into_parts();
    if let Some(bytes) =
        body.size_hint().exact().map(|bytes| bytes as usize).filter(|bytes| only_looks && *bytes > SMALL)
    {
        let held = memory.take(bytes)?;
        let whole = to_bytes(body, bytes).await.map_err(|error| Problem::unavailable(error.to_string()))?;
        body = Body::from(held.0.attach(whole));
    }
    Ok(Response::from_parts(head, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_large_is_refused_while_others_have_it_all_and_what_is_small_never() {
        let memory = Memory::new(10 * SMALL);
        let mut one = memory.take(4 * SMALL).unwrap();
        one.grow_to(7 * SMALL).unwrap();
        let other = memory.take(3 * SMALL).unwrap();
        assert!(memory.take(SMALL + 1).is_err() && one.grow_to(8 * SMALL).is_err() && memory.take(SMALL).is_ok());
        drop(other);
        one.grow_to(usize::MAX).unwrap();
        one.grow_to(usize::MAX).unwrap();
        drop(one);
        assert_eq!(memory.bodies.in_use(), 0);
    }
}
