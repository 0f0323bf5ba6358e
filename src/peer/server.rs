//! The server end: the listener, handshakes, and the limits across all connections.
//!
//! Nodes of releases before 0.4.0 are refused; `release` finds out whether a peer *is older*.
//!
//! One task accepts connections. Each connection has one task for its handshake, and another for
//! its `Session` on the runtime of its lane (class of traffic). Each request that does not run
//! inline, in the session's task, has its own task. All tasks are tracked. On shutdown, `stopping`
//! ends accepting and reading, running requests may finish within the grace period, and `abort`
//! cancels the rest.

use super::budget::PeerBudget;
use super::hello::{self, Hello, HelloError, HelloReply};
use super::metrics::{self, ConnectionMetrics};
use super::release::{ReleaseCheck, UNAMBIGUOUS_VERSION};
use super::secure::{AUTH_NONE, AUTH_SECRET, PeerSecurity, PeerStream};
use super::session::Session;
use super::{
    AddressBook, Direction, Lane, LocalIdentity, PeerConfig, PeerEvent, PeerEvents, PeerIdentity, PeerServices,
    Refusal, socket,
};
use rookery_base::scheduling::chained;
use rookery_base::stalls::{Kind, Work};
use rookery_security::PeerMode;
use rookery_security::pending::{LoginCut, PendingLogin, PendingLogins};
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

// The pause after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The pause between attempts to learn the release of a connected peer.
const RELEASE_RETRY: Duration = Duration::from_secs(1);

/// Serves the peers of this node until it is shut down or dropped.
pub struct PeerServer {
    address: SocketAddr,
    shared: Arc<ServerShared>,
    /// Cancelled when the accept task exits.
    ended: CancellationToken,
}

pub(super) struct ServerShared {
    pub identity: LocalIdentity,
    pub services: PeerServices,
    pub config: PeerConfig,
    pub events: PeerEvents,
    pub tracker: TaskTracker,
    pub stopping: CancellationToken,
    pub abort: CancellationToken,
    pub budget: PeerBudget,
    connections: Arc<Semaphore>,
    overload: PeerOverload,
    handshakes: Arc<PendingLogins>,
    security: Option<PeerSecurity>,
    book: AddressBook,
    releases: ReleaseCheck,
}

impl ServerShared {
    /// As [`ReleaseCheck::is_older`]. `None` also while the peer has no address.
    async fn is_older(&self, peer: &PeerIdentity) -> Option<bool> {
        let entry = self.book.get(peer.node_id)?;
        self.releases.is_older(peer, &entry).await
    }

    /// Resolves once the peer turns out to be older than 0.4.0.
    async fn until_older(&self, peer: &PeerIdentity) {
        loop {
            tokio::time::sleep(RELEASE_RETRY).await;
            match self.is_older(peer).await {
                Some(true) => return,
                Some(false) => return pending().await,
                None => {}
            }
        }
    }
}

/// When the listener last refused a node because it had reached its connection limit.
#[derive(Clone, Default)]
pub struct PeerOverload(Arc<parking_lot::Mutex<Option<Instant>>>);

impl PeerOverload {
    /// A refused node tries again well within this time.
    const RECENT: Duration = Duration::from_secs(10);

    pub fn is_refusing(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < Self::RECENT)
    }
}

impl PeerServer {
    /// Listens on `address` (port 0 picks a free port) and starts serving. Must be called inside a
    /// tokio runtime. `book` has the addresses at which the release of a caller is checked.
    ///
    /// # Errors
    /// Fails if the address cannot be bound. A port in use gives [`io::ErrorKind::AddrInUse`].
    pub fn bind(
        address: SocketAddr,
        identity: LocalIdentity,
        book: AddressBook,
        services: PeerServices,
        config: PeerConfig,
        events: PeerEvents,
        security: Option<PeerSecurity>,
    ) -> io::Result<Self> {
        let runtime = config.runtime(Lane::Control);
        let _entered = runtime.enter();
        let listener = socket::listen(address)?;
        let address = listener.local_addr()?;
        let shared = Arc::new(ServerShared {
            connections: Arc::new(Semaphore::new(config.connections_max)),
            overload: PeerOverload::default(),
            handshakes: PendingLogins::new(config.handshakes_max, config.handshake_timeout),
            releases: ReleaseCheck::new(config.clone(), security.clone(), events.stalls().clone()),
            security,
            book,
            budget: PeerBudget::new(config.memory_bytes),
            identity,
            services,
            config,
            events,
            tracker: TaskTracker::new(),
            stopping: CancellationToken::new(),
            abort: CancellationToken::new(),
        });
        let ended = CancellationToken::new();
        let (accepting, at_end) = (accept(listener, shared.clone()), ended.clone().drop_guard());
        shared.tracker.spawn(async move {
            let _at_end = at_end;
            accepting.await;
        });
        Ok(Self { address, shared, ended })
    }

    /// The bound address, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    pub fn overload(&self) -> PeerOverload {
        self.shared.overload.clone()
    }

    /// Resolves when no more peers are accepted, for whatever reason.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + 'static {
        self.ended.clone().cancelled_owned()
    }

    /// Stops accepting and reading, gives running requests [`PeerConfig::shutdown_grace`] to
    /// finish, then sends a goodbye frame on each connection and closes it.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        shared.stopping.cancel();
        shared.tracker.close();
        if tokio::time::timeout(shared.config.shutdown_grace, shared.tracker.wait()).await.is_err() {
            shared.abort.cancel();
            shared.tracker.wait().await;
        }
    }
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.shared.stopping.cancel();
        self.shared.abort.cancel();
    }
}

async fn accept(listener: TcpListener, shared: Arc<ServerShared>) {
    // An evicted handshake keeps its descriptor until its task runs. One more socket than
    // handshakes lets a new connection evict an old one; further ones wait in the backlog.
    let sockets = Arc::new(Semaphore::new(shared.config.handshakes_max.saturating_add(1).min(Semaphore::MAX_PERMITS)));
    loop {
        let next = async { (sockets.clone().acquire_owned().await, listener.accept().await) };
        let Some((Ok(socket), accepted)) = shared.stopping.run_until_cancelled(next).await else { return };
        match accepted {
            Ok((stream, remote)) => {
                let pending = shared.handshakes.admit(remote.ip());
                shared.tracker.spawn(Handshake { shared: shared.clone(), remote, pending, socket }.run(stream));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                shared.events.stalls().failed(Work::new(Kind::Peer, "accept connections from other nodes"), error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// A connection from its first byte to the reply.
struct Handshake {
    shared: Arc<ServerShared>,
    remote: SocketAddr,
    pending: PendingLogin,
    socket: OwnedSemaphorePermit,
}

/// A connection whose hello was accepted.
struct AdmittedConnection {
    peer: PeerIdentity,
    lane: Lane,
    /// Whether the peer may still turn out to be older than 0.4.0.
    is_release_unknown: bool,
    _permit: OwnedSemaphorePermit,
}

impl Handshake {
    async fn run(self, mut tcp: TcpStream) -> Option<()> {
        let (hello, payload) = self.step(self.read_hello(&mut tcp)).await?;
        let shared = self.shared.clone();
        let runtime = shared.config.runtime(Lane::from_wire(hello.lane).unwrap_or(Lane::Control));
        let Some(security) = shared.security.clone().filter(|_| hello.auth_kind == AUTH_SECRET) else {
            let admitted = self.reply(&mut tcp, &hello).await?;
            let stream = PeerStream::Plain(self.move_to(&runtime, tcp)?);
            shared.tracker.spawn_on(self.serve(stream, admitted), &runtime);
            return Some(());
        };
        // A socket cannot move once TLS owns it.
        let tcp = self.move_to(&runtime, tcp)?;
        let secured = async move {
            let mut stream = self.step(security.accept(tcp, &payload)).await?;
            let admitted = self.reply(&mut stream.split().1, &hello).await?;
            self.serve(stream, admitted).await;
            Some(())
        };
        shared.tracker.spawn_on(secured, &runtime);
        Some(())
    }

    /// Runs a part of the handshake within its limits, and logs a failure.
    async fn step<T>(&self, step: impl Future<Output = Result<T, HelloError>>) -> Option<T> {
        let remote = self.remote;
        match self.shared.abort.run_until_cancelled(self.pending.bound(step)).await? {
            Ok(Ok(output)) => return Some(output),
            Ok(Err(HelloError::Io(error))) => {
                tracing::debug!(%remote, %error, "peer connection closed during the handshake")
            }
            Ok(Err(error)) => {
                self.shared.security.iter().for_each(|security| security.record_refusal(remote.ip(), &error));
                tracing::warn!(%remote, %error, "peer connection closed");
            }
            Err(LoginCut::TimedOut) => tracing::warn!(%remote, "peer connection closed: the handshake timed out"),
            Err(LoginCut::Evicted) => tracing::debug!(%remote, "too many handshakes at once; connection closed"),
        }
        metrics::handshake_failed("server");
        None
    }

    /// Reads the hello and its payload. Refuses a kind of authentication that is not allowed.
    async fn read_hello(&self, tcp: &mut TcpStream) -> Result<(Hello, Vec<u8>), HelloError> {
        socket::tune(tcp, &self.shared.config)?;
        let (hello, payload) = hello::read_hello(tcp).await?;
        let is_allowed = match (hello.auth_kind, &self.shared.security) {
            (AUTH_NONE, None) => true,
            (AUTH_NONE, Some(security)) => security.mode != PeerMode::Require,
            (AUTH_SECRET, Some(security)) => security.verify_hello(tcp, &payload).await?,
            _ => false,
        };
        if !is_allowed {
            let _ = hello::refuse_unauthenticated(tcp).await;
            return Err(HelloError::Unauthenticated);
        }
        Ok((hello, payload))
    }

    async fn reply(&self, stream: &mut (impl AsyncWrite + Unpin), hello: &Hello) -> Option<AdmittedConnection> {
        let local = *self.shared.identity.current();
        let version_max = hello.version_max.min(self.shared.config.version_max);
        let validated = Hello { version_max, ..*hello }.validate(&local);
        let is_older = match validated {
            // A probe must not wait, and only shows that this process is alive.
            Ok((..UNAMBIGUOUS_VERSION, lane)) if lane != Lane::Probe => self.shared.is_older(&hello.identity).await,
            _ => Some(false),
        };
        let validated = validated.and_then(|(version, lane)| {
            if is_older == Some(true) {
                return Err(Refusal::Version);
            }
            if self.shared.stopping.is_cancelled() {
                return Err(Refusal::ShuttingDown);
            }
            let permit = self.shared.connections.clone().try_acquire_owned().map_err(|_| {
                *self.shared.overload.0.lock() = Some(Instant::now());
                Refusal::Overloaded
            })?;
            Ok((
                version,
                AdmittedConnection {
                    peer: hello.identity,
                    lane,
                    is_release_unknown: is_older.is_none(),
                    _permit: permit,
                },
            ))
        });
        let outcome = validated.as_ref().map(|(version, _)| *version).map_err(|refusal| *refusal);
        self.step(async { Ok(hello::write_reply(stream, &HelloReply { outcome, identity: local }).await?) }).await?;
        if let Err(reason) = outcome
            && hello.target_node != hello::ANY_NODE
        {
            metrics::handshake_failed("server");
            // The release check has logged its refusal, once for all attempts.
            if is_older != Some(true) {
                let node = hello.identity.node_id.0;
                tracing::warn!(remote = %self.remote, node, %reason, "peer connection refused");
            }
        }
        validated.ok().map(|(_, admitted)| admitted)
    }

    /// Re-registers the socket with `runtime`, because the runtime that a socket is registered with
    /// delivers its wake-ups.
    fn move_to(&self, runtime: &Handle, tcp: TcpStream) -> Option<TcpStream> {
        let _entered = runtime.enter();
        let moved = tcp.into_std().and_then(TcpStream::from_std);
        moved.inspect_err(|error| tracing::warn!(remote = %self.remote, %error, "peer connection closed")).ok()
    }

    async fn serve(self, stream: PeerStream, admitted: AdmittedConnection) {
        let Self { shared, remote, pending: login, socket } = self;
        drop((login, socket));
        let AdmittedConnection { peer, lane, is_release_unknown, .. } = admitted;
        let direction = Direction::Inbound;
        tracing::debug!(%remote, node = peer.node_id.0, %lane, "peer connected");
        shared.events.send(PeerEvent::Opened { peer, lane, direction });
        let metrics = ConnectionMetrics::new(lane, direction);
        let refused = async { if is_release_unknown { shared.until_older(&peer).await } else { pending().await } };
        let reason = chained(Session::new(shared.clone(), peer, lane, remote, metrics).run(stream, refused)).await;
        tracing::debug!(%remote, node = peer.node_id.0, %lane, ?reason, "peer disconnected");
        shared.events.send(PeerEvent::Closed { peer, lane, direction, reason, at: Instant::now() });
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use crate::tests::{identity, loopback};

    #[tokio::test(start_paused = true)]
    async fn accept_errors_are_a_stall_while_they_recur() {
        let events = PeerEvents::new();
        let stalls = events.stalls().clone();
        let server = PeerServer::bind(
            loopback(),
            identity(1, None),
            AddressBook::new(),
            PeerServices::new(),
            PeerConfig::default(),
            events,
            None,
        )
        .unwrap();
        let listener = socket::listen(loopback()).unwrap();
        // On Linux, every accept now fails with EINVAL.
        socket2::SockRef::from(&listener).shutdown(std::net::Shutdown::Read).unwrap();
        let task = tokio::spawn(accept(listener, server.shared.clone()));
        stalls.until_listed(&["accept connections from other nodes: Invalid argument"]).await;
        task.abort();
        stalls.until_listed(&[]).await;
    }
}
