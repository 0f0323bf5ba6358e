//! Connections to peers, made when first needed. Each node and lane (class of traffic) has a *slot*
//! for one. A dedicated handle has further connections of its own.
//!
//! A slot's states, all behind the slot's lock, which is never held across an await:
//!
//! ```text
//! Idle ──call──▶ Connecting ──ok──▶ Open ──closed or stale, next call──▶ Connecting
//!                    │ error         └──closed soon after opening──▶ BackingOff
//!                    ▼
//!                BackingOff ──call during the backoff──▶ fails at once with the cause
//!                    └──call after the backoff, or a changed address──▶ Connecting
//! ```
//!
//! A connection is stale once the local identity or the peer's address has changed. Only the
//! connecting task moves a slot out of `Connecting`. Callers wait for it, limited by the slot's
//! in-flight permits and by their timeouts.

use super::connection::{Connection, ConnectionContext};
use super::metrics;
use super::probe::{self, ProbeOutcome};
use super::release::ReleaseCheck;
use super::service::KIND_PING;
use super::threads::PeerThreads;
use super::{AddressBook, Lane, LocalIdentity, PeerAddress, PeerConfig, PeerError, PeerEvents, PeerSecurity};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::backoff::Backoff;
use rookery_base::stalls::Stalls;
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Randomness for the delays between connects: uniform in `[0, 1)`.
pub type Jitter = Arc<dyn Fn() -> f64 + Send + Sync>;

/// The transport that replaces sockets in a simulation.
#[cfg(any(test, feature = "testing"))]
pub trait Carrier: Send + Sync {
    /// Sends a request and returns its response. The pool applies the timeout.
    fn call(&self, node: NodeId, lane: Lane, kind: u16, body: Bytes) -> BoxFuture<'static, Result<Bytes, PeerError>>;
    /// Checks whether the node's process is alive. The pool applies the timeout.
    fn probe(&self, node: NodeId) -> BoxFuture<'static, ProbeOutcome>;
}

/// A cheap handle for calling peers. Its connections run on their lane's runtime, unless the handle
/// has its own runtime. The fields are the shared state, the handle's purpose and that runtime.
#[derive(Clone)]
pub struct PeerPool(Arc<Inner>, Purpose, Option<Handle>);

/// Handles with the same purpose share their connections.
type Purpose = Option<&'static str>;

struct Inner {
    identity: LocalIdentity,
    book: AddressBook,
    config: PeerConfig,
    events: PeerEvents,
    jitter: Jitter,
    security: Option<PeerSecurity>,
    releases: ReleaseCheck,
    slots: Mutex<BTreeMap<(NodeId, Lane, Purpose), Arc<Slot>>>,
    // `closing` refuses new calls, `abort` ends connections that do not end by themselves.
    closing: CancellationToken,
    abort: CancellationToken,
    tracker: TaskTracker,
    threads: PeerThreads,
    #[cfg(any(test, feature = "testing"))]
    carrier: Option<Arc<dyn Carrier>>,
}

struct Slot {
    in_flight: Semaphore,
    state: Mutex<SlotState>,
}

struct SlotState {
    link: Link,
    // Consecutive attempts that failed or whose connection closed soon after opening.
    failures: u32,
}

enum Link {
    Idle,
    /// The sender is dropped when the attempt is over.
    Connecting(watch::Receiver<()>),
    Open(Arc<Connection>),
    BackingOff {
        until: Instant,
        error: PeerError,
        entry: Arc<PeerAddress>,
    },
}

impl PeerPool {
    /// A pool without connections. `security` has the cluster secret, if there is one.
    pub fn new(
        identity: LocalIdentity,
        book: AddressBook,
        config: PeerConfig,
        events: PeerEvents,
        jitter: Jitter,
        security: Option<PeerSecurity>,
    ) -> Self {
        Self(
            Arc::new(Inner {
                releases: ReleaseCheck::new(config.clone(), security.clone(), events.stalls().clone()),
                identity,
                book,
                config,
                events,
                jitter,
                security,
                slots: Mutex::new(BTreeMap::new()),
                closing: CancellationToken::new(),
                abort: CancellationToken::new(),
                tracker: TaskTracker::new(),
                threads: PeerThreads::default(),
                #[cfg(any(test, feature = "testing"))]
                carrier: None,
            }),
            None,
            None,
        )
    }

    /// Where this node's components report work that keeps failing.
    pub fn stalls(&self) -> &Stalls {
        self.0.events.stalls()
    }

    /// A handle with its own connections and in-flight limits, so that its calls never wait behind
    /// the lane's other traffic. It shuts down with this pool.
    pub fn dedicated(&self, purpose: &'static str) -> Self {
        Self(self.0.clone(), Some(purpose), None)
    }

    /// A [dedicated](Self::dedicated) handle whose connections run on the thread for `node`, and
    /// that thread's runtime. `None` without [`PeerConfig::runtimes`], or if no thread can start.
    pub fn on_thread_for(&self, node: NodeId, purpose: &'static str) -> Option<(Self, Handle)> {
        self.0.config.runtimes.as_ref()?;
        match self.0.threads.runtime(node) {
            Ok(runtime) => Some((Self(self.0.clone(), Some(purpose), Some(runtime.clone())), runtime)),
            Err(error) => {
                tracing::warn!(node = node.0, %error, "cannot start a thread for this peer; using the shared threads");
                None
            }
        }
    }

    /// A pool that sends its calls through `carrier` instead of sockets.
    #[cfg(any(test, feature = "testing"))]
    pub fn carried_by(
        identity: LocalIdentity,
        book: AddressBook,
        events: PeerEvents,
        carrier: Arc<dyn Carrier>,
    ) -> Self {
        let Self(inner, ..) = Self::new(identity, book, PeerConfig::default(), events, Arc::new(|| 0.5), None);
        let inner = Arc::into_inner(inner).expect("the pool is not shared yet");
        Self(Arc::new(Inner { carrier: Some(carrier), ..inner }), None, None)
    }

    /// Sends a request and returns its response. `segments` are written in order without being
    /// copied into one buffer. On [`Lane::Replication`] the frame's checksum covers only the first.
    ///
    /// # Errors
    /// See [`PeerError::is_retriable`] and [`PeerError::is_outcome_unknown`]. A connection that
    /// ends fails its calls at once.
    pub fn call(
        &self,
        node: NodeId,
        lane: Lane,
        kind: u16,
        segments: Vec<Bytes>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let result = tokio::time::timeout(timeout, self.call_unbounded(node, lane, kind, segments)).await;
            result.unwrap_or(Err(PeerError::TimedOut { node, timeout }))
        })
    }

    /// Pings the node over the lane's pooled connection.
    ///
    /// # Errors
    /// As [`PeerPool::call`].
    pub async fn ping(&self, node: NodeId, lane: Lane, timeout: Duration) -> Result<(), PeerError> {
        self.call(node, lane, KIND_PING, Vec::new(), timeout).await.map(drop)
    }

    /// Checks on a new connection whether the node's process is alive. The failure watcher weighs
    /// each outcome differently.
    pub async fn probe(&self, node: NodeId, timeout: Duration) -> ProbeOutcome {
        let Some(entry) = self.0.book.get(node) else {
            return ProbeOutcome::Failed(PeerError::NoAddress(node));
        };
        self.probe_entry(node, &entry, timeout).await
    }

    async fn probe_entry(&self, node: NodeId, entry: &PeerAddress, timeout: Duration) -> ProbeOutcome {
        #[cfg(any(test, feature = "testing"))]
        if let Some(carrier) = &self.0.carrier {
            let outcome = tokio::time::timeout(timeout, carrier.probe(node)).await;
            return outcome.unwrap_or(ProbeOutcome::TimedOut);
        }
        probe::probe(node, entry, &self.0.identity.current(), &self.0.config, self.0.security.as_ref(), timeout).await
    }

    /// Like [`PeerPool::probe`], but uses `address` instead of the address book.
    pub async fn probe_at(&self, node: NodeId, address: &str, timeout: Duration) -> ProbeOutcome {
        let entry = PeerAddress { address: address.into(), other: None, directory_id: None };
        self.probe_entry(node, &entry, timeout).await
    }

    /// The identity of whichever node listens at `address`; `None` if none responds in time.
    pub async fn identify(&self, address: &str, timeout: Duration) -> Option<super::PeerIdentity> {
        match self.probe_at(super::hello::ANY_NODE, address, timeout).await {
            ProbeOutcome::Rejected { identity, .. } if identity.node_id.0 >= 0 => Some(identity),
            _ => None,
        }
    }

    /// Whether a node of a release before 0.4.0 responds at `address`. Ignores other clusters.
    pub async fn finds_older_release(&self, address: &str, timeout: Duration) -> bool {
        let Some(peer) = self.identify(address, timeout).await else { return false };
        let is_foreign = peer.cluster_id.zip(self.0.identity.current().cluster_id).is_some_and(|(a, b)| a != b);
        let entry = PeerAddress { address: address.into(), other: None, directory_id: None };
        !is_foreign && self.0.releases.is_older(&peer, &entry).await == Some(true)
    }

    /// The pool's address book.
    pub fn book(&self) -> &AddressBook {
        &self.0.book
    }

    /// Drops the connections to a node that has left the cluster.
    pub fn forget(&self, node: NodeId) {
        self.0.slots.lock().retain(|(slot_node, ..), _| *slot_node != node);
    }

    /// Refuses new calls, gives those in flight [`PeerConfig::shutdown_grace`] to finish, then
    /// sends a goodbye frame on each connection and closes it.
    pub async fn shutdown(&self) {
        let inner = &self.0;
        inner.closing.cancel();
        inner.slots.lock().clear();
        inner.tracker.close();
        if tokio::time::timeout(inner.config.shutdown_grace, inner.tracker.wait()).await.is_err() {
            inner.abort.cancel();
            inner.tracker.wait().await;
        }
    }

    async fn call_unbounded(
        &self,
        node: NodeId,
        lane: Lane,
        kind: u16,
        segments: Vec<Bytes>,
    ) -> Result<Bytes, PeerError> {
        #[cfg(any(test, feature = "testing"))]
        if let Some(carrier) = &self.0.carrier {
            return carrier.call(node, lane, kind, segments.concat().into()).await;
        }
        let slot = self.slot(node, lane)?;
        let _permit = slot.in_flight.try_acquire().map_err(|_| PeerError::Overloaded)?;
        let connection = self.connection(&slot, node, lane).await?;
        connection.call(kind, segments).await
    }

    // Slots exist only for nodes with an address, so that calls to unknown nodes use no memory.
    fn slot(&self, node: NodeId, lane: Lane) -> Result<Arc<Slot>, PeerError> {
        let inner = &self.0;
        if self.0.book.get(node).is_none() {
            self.forget(node);
            return Err(PeerError::NoAddress(node));
        }
        let mut slots = inner.slots.lock();
        if inner.closing.is_cancelled() {
            return Err(PeerError::ShuttingDown);
        }
        let slot = slots.entry((node, lane, self.1)).or_insert_with(|| {
            Arc::new(Slot {
                in_flight: Semaphore::new(inner.config.lane(lane).in_flight_max),
                state: Mutex::new(SlotState { link: Link::Idle, failures: 0 }),
            })
        });
        Ok(slot.clone())
    }

    async fn connection(&self, slot: &Arc<Slot>, node: NodeId, lane: Lane) -> Result<Arc<Connection>, PeerError> {
        let mut waited = false;
        loop {
            let mut attempt = match self.step(slot, node, lane) {
                Ok(Step::Ready(connection)) => return Ok(connection),
                Ok(Step::Wait(attempt)) => attempt,
                // A caller that waited for this attempt gets its error instead of `BackingOff`.
                Err(PeerError::BackingOff(cause)) if waited => return Err(*cause),
                Err(error) => return Err(error),
            };
            let _ = attempt.changed().await;
            waited = true;
        }
    }

    fn step(&self, slot: &Arc<Slot>, node: NodeId, lane: Lane) -> Result<Step, PeerError> {
        let inner = &self.0;
        let local = inner.identity.current();
        let entry = inner.book.get(node).ok_or(PeerError::NoAddress(node))?;
        let now = Instant::now();
        let mut state = slot.state.lock();
        match &state.link {
            Link::Open(connection) if connection.serves(&local, &entry) => return Ok(Step::Ready(connection.clone())),
            Link::Open(connection) if !connection.is_open() => {
                let lasted = now.duration_since(connection.opened()) >= inner.config.backoff_max;
                state.failures = if lasted { 0 } else { state.failures + 1 };
                if state.failures > 1 {
                    // The second consecutive attempt ended early: the peer accepts connections and
                    // then drops them.
                    let error = PeerError::Closed(node);
                    state.link =
                        Link::BackingOff { until: now + self.delay(state.failures), error: error.clone(), entry };
                    return Err(PeerError::BackingOff(Box::new(error)));
                }
            }
            Link::Connecting(attempt) => return Ok(Step::Wait(attempt.clone())),
            Link::BackingOff { until, error, entry: tried } if now < *until && Arc::ptr_eq(tried, &entry) => {
                return Err(PeerError::BackingOff(Box::new(error.clone())));
            }
            Link::Idle | Link::Open(_) | Link::BackingOff { .. } => {}
        }
        if inner.closing.is_cancelled() {
            return Err(PeerError::ShuttingDown);
        }
        let (over, attempt) = watch::channel(());
        state.link = Link::Connecting(attempt.clone());
        let pool = self.clone();
        let slot = slot.clone();
        let runtime = self.2.clone().unwrap_or_else(|| inner.config.runtime(lane));
        let _entered = runtime.enter();
        inner.tracker.spawn(async move {
            let context = ConnectionContext {
                config: &pool.0.config,
                security: pool.0.security.as_ref(),
                releases: &pool.0.releases,
                events: &pool.0.events,
                tracker: &pool.0.tracker,
                abort: &pool.0.abort,
            };
            let opened = tokio::select! {
                opened = Connection::open(node, lane, entry.clone(), local, context) => opened,
                () = pool.0.closing.cancelled() => Err(PeerError::ShuttingDown),
            };
            pool.finish(&slot, opened, entry);
            drop(over);
        });
        Ok(Step::Wait(attempt))
    }

    fn finish(&self, slot: &Slot, opened: Result<Arc<Connection>, PeerError>, entry: Arc<PeerAddress>) {
        let mut state = slot.state.lock();
        state.link = match opened {
            // `step` resets `failures` once the connection has stayed open long enough.
            Ok(connection) => Link::Open(connection),
            Err(error) => {
                state.failures = state.failures.saturating_add(1);
                report(&error, state.failures);
                Link::BackingOff { until: Instant::now() + self.delay(state.failures), error, entry }
            }
        };
    }

    // Doubles from `backoff_initial` to `backoff_max`. Half of the delay is random, so that the
    // nodes of a cluster do not reconnect in lockstep.
    fn delay(&self, failures: u32) -> Duration {
        let PeerConfig { backoff_initial, backoff_max, .. } = self.0.config;
        let doubled = Backoff::new(backoff_initial, backoff_max).delay_after(failures.saturating_sub(1));
        doubled.mul_f64(0.5 + 0.5 * (self.0.jitter)().clamp(0.0, 1.0))
    }
}

// A refusal needs an operator, so it is logged as a warning if it is the first of a run of
// failures. A node that is merely unreachable is logged at debug level.
fn report(error: &PeerError, failures: u32) {
    let refused = matches!(error, PeerError::Refused { .. } | PeerError::Handshake { .. });
    if refused {
        metrics::handshake_failed("client");
    }
    if refused && failures == 1 {
        tracing::warn!(%error, "cannot connect to peer");
    } else {
        tracing::debug!(%error, failures, "cannot connect to peer");
    }
}

enum Step {
    Ready(Arc<Connection>),
    Wait(watch::Receiver<()>),
}
