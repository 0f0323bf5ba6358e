//! The HTTP API's part of `memory.budget`: large bodies while they are worked on, and large answers until they are read.
//!
//! Nobody waits for it, since a slow client could keep everybody waiting: what finds no room is refused with 503, before it has changed anything (a stream of
//! records ends there). What is small takes none of it, so probes and an operator's commands always pass, and so do metrics; there are only so many connections.

use super::Problem;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// No more than this is not counted.
const SMALL: usize = 32 << 10;
/// Bytes of memory for one of a body: itself, what it is read into, and the request that is made of that.
pub const BODY_COST: usize = 3;

/// Of one node; cloning shares it.
#[derive(Clone, Debug)]
pub struct Memory {
    free: Arc<Semaphore>,
    total: usize,
}

/// Bytes taken; given back when dropped.
pub struct Held {
    of: Memory,
    permit: Option<OwnedSemaphorePermit>,
}

impl Memory {
    pub fn new(total: usize) -> Self {
        let total = total.min(u32::MAX as usize).min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(total)), total }
    }

    /// Nothing yet.
    pub fn hold(&self) -> Held {
        Held { of: self.clone(), permit: None }
    }

    /// More than there is counts as all of it.
    pub fn take(&self, bytes: usize) -> Result<Held, Problem> {
        let mut held = self.hold();
        held.grow_to(bytes).map(|()| held)
    }
}

impl Held {
    /// Gives everything back.
    pub fn release(&mut self) {
        self.permit = None;
    }

    /// Has at least so many afterwards.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        let has = self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if bytes <= SMALL.max(has) {
            return Ok(());
        }
        let missing = (bytes.min(self.of.total) - has) as u32;
        let mut more = self.of.free.clone().try_acquire_many_owned(missing).map_err(|_| {
            metrics::counter!("rookery_admin_requests_refused_total").increment(1);
            Problem::unavailable("other large requests or answers have this node's memory for HTTP (memory.budget): try again, or ask another node")
        })?;
        self.permit.take().into_iter().for_each(|had| more.merge(had));
        self.permit = Some(more);
        Ok(())
    }
}

/// Counts what is looked at until its last byte is written. The answer to a change is never refused: the change has been made.
pub async fn count_answer(State(memory): State<Memory>, request: Request, next: Next) -> Result<Response, Problem> {
    struct Counted(Bytes, #[allow(dead_code, reason = "it is held")] Held);
    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    let only_looks = request.method() == Method::GET && request.uri().path() != "/metrics";
    let (head, mut body) = next.run(request).await.into_parts();
    if let Some(bytes) =
        body.size_hint().exact().map(|bytes| bytes as usize).filter(|bytes| only_looks && *bytes > SMALL)
    {
        let held = memory.take(bytes)?;
        let whole = to_bytes(body, bytes).await.map_err(|error| Problem::unavailable(error.to_string()))?;
        body = Body::from(Bytes::from_owner(Counted(whole, held)));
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
        assert_eq!(memory.free.available_permits(), 10 * SMALL);
    }
}
