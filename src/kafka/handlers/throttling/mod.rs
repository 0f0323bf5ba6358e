//! Charges requests to their client's quotas, and pauses the connection while it is in debt.
//!
//! As in Kafka (KIP-219), the response is sent at once with `throttle_time_ms`, and the broker
//! reads no further request of the connection for that long.
//!
//! | quota | charged |
//! |---|---|
//! | produce bytes | in the reader, before the append, so the pause precedes the next frame |
//! | fetch bytes | when the response is encoded; a fetch returns about one burst at most |
//! | request time | for the time that the request's future is polled, not the time that it waits |
//! | mutations | by the handlers that create and delete partitions (`mutations.rs`) |
//!
//! Kafka discards the records of a fetch that exceeds the quota. Here they are sent and the next
//! fetch waits, so nothing is read twice and the fetch session needs no rollback.

mod field;
pub(super) mod mutations;

use super::Handlers;
use super::context::{Order, RequestContext};
use crate::net::{ConnectionInfo, LoginKind, Session};
use rookery_base::memory;
use rookery_base::quota::{Bucket, Client, QuotaKind, Quotas};
use rookery_protocol::messages::{RequestKind, ResponseKind};
use rookery_security::tunnel::QUOTA_CLIENT_ID;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::time::{Duration, Instant};

const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The quotas, or `None` while the cluster has none.
fn active(handlers: &Handlers) -> Option<&Quotas> {
    handlers.security.as_ref().map(|security| &*security.quotas).filter(|quotas| quotas.is_active())
}

/// Finds the buckets of a decoded request and charges its bytes. Returns how long it must [`wait`]
/// before it runs: a request can arrive during a pause by pipelining, or on a new connection.
pub(super) fn admit(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: &mut RequestKind,
    frame_bytes: usize,
) -> Option<Duration> {
    let quotas = active(handlers)?;
    let session = &context.session;
    if session.login == LoginKind::Pending || session.principal.is_node() {
        return None;
    }
    let client = Client { user: session.principal.name(), client_id: context.client_id.as_deref().unwrap_or_default() };
    context.quotas = session.quotas.get(quotas, client);
    let buckets = context.quotas.as_ref()?;
    let limit_fetch = |sizes: [&mut i32; 2]| {
        let burst = buckets.get(QuotaKind::Fetch).map_or(i32::MAX, |bucket| bucket.burst() as i32);
        sizes.into_iter().for_each(|size| *size = burst.min(*size));
        buckets.inherited_debt(QuotaKind::Fetch)
    };
    let byte_debt = match request {
        RequestKind::Produce(_) => {
            let debt = buckets.inherited_debt(QuotaKind::Produce);
            charge(context, QuotaKind::Produce, frame_bytes as f64);
            debt
        }
        RequestKind::Fetch(fetch) => limit_fetch([&mut fetch.min_bytes, &mut fetch.max_bytes]),
        RequestKind::ShareFetch(fetch) => limit_fetch([&mut fetch.min_bytes, &mut fetch.max_bytes]),
        _ => Duration::ZERO,
    };
    let pause = if context.order == Order::Deferred { session.read_pause.remaining() } else { Duration::ZERO };
    Some(pause.max(byte_debt).max(buckets.inherited_debt(QuotaKind::Request))).filter(|delay| !delay.is_zero())
}

/// Sleeps for `delay`. Ends early if other requests need the connection's memory, so that they are
/// not throttled too.
pub(super) async fn wait(delay: Duration) {
    let needed_by_others = async {
        while !memory::holdings_are_awaited() {
            tokio::time::sleep(MEMORY_CHECK_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(delay, needed_by_others).await;
}

/// Runs `work`, and returns the time for which it occupied a thread. Without quotas, that is zero.
pub(super) async fn timed<F: Future>(handlers: &Handlers, mut work: Pin<&mut F>) -> (F::Output, Duration) {
    let is_timed = active(handlers).is_some();
    let mut busy = Duration::ZERO;
    let polls = poll_fn(|task| {
        let start = is_timed.then(Instant::now);
        let poll = work.as_mut().poll(task);
        busy += start.map_or(Duration::ZERO, |start| start.elapsed());
        poll
    });
    (polls.await, busy)
}

/// Runs a request for the HTTP API under the quota for request time. The Kafka requests that its
/// route sends are charged where they run.
pub(super) async fn metered<F: Future>(
    handlers: &Handlers,
    connection: &ConnectionInfo,
    session: &Session,
    work: F,
) -> F::Output {
    let client = Client { user: session.principal.name(), client_id: QUOTA_CLIENT_ID };
    let Some(buckets) = active(handlers).and_then(|quotas| session.quotas.get(quotas, client)) else {
        return work.await;
    };
    let delay = session.read_pause.remaining().max(buckets.inherited_debt(QuotaKind::Request));
    if !delay.is_zero() {
        wait(delay).await;
    }
    let (output, busy) = timed(handlers, pin!(work)).await;
    let delay = buckets.get(QuotaKind::Request).map(|bucket| bucket.throttle(busy.as_secs_f64() * 100.0));
    if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
        connection.meter.throttled(session.read_pause.extend(delay));
    }
    output
}

pub(super) fn charge_time(context: &RequestContext, busy: Duration) {
    // `request_percentage` counts hundredths of a thread's time.
    charge(context, QuotaKind::Request, busy.as_secs_f64() * 100.0);
}

/// Charges the response's bytes and sets its throttle time. Returns whether `body` has changed.
pub(super) fn settle(context: &RequestContext, body: &mut ResponseKind, frame_bytes: usize) -> bool {
    if context.quotas.is_none() {
        return false;
    }
    if matches!(body, ResponseKind::Fetch(_) | ResponseKind::ShareFetch(_)) {
        charge(context, QuotaKind::Fetch, frame_bytes as f64);
    }
    let millis = context.session.read_pause.remaining().as_micros().div_ceil(1000);
    let Some(field) = field::throttle_time_ms(body).filter(|_| millis > 0) else { return false };
    *field = millis.try_into().unwrap_or(i32::MAX);
    true
}

fn bucket(context: &RequestContext, kind: QuotaKind) -> Option<&Bucket> {
    context.quotas.as_ref()?.get(kind)
}

fn charge(context: &RequestContext, kind: QuotaKind, amount: f64) {
    if let Some(delay) = bucket(context, kind).map(|bucket| bucket.throttle(amount)).filter(|delay| !delay.is_zero()) {
        context.connection.meter.throttled(context.session.read_pause.extend(delay));
    }
}
