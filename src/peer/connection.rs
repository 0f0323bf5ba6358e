//! The client end of a connection to another node. It carries one *lane*: one kind of traffic, such
//! as Raft or replication.
//!
//! A connection goes from *open* to *closed* once. One task reads responses and writes requests. It
//! exits and closes the connection when the peer disconnects or violates the protocol, or when the
//! last handle is dropped (the writer then sends a goodbye frame). Calls are registered in
//! [`Calls`], whose lock also guards the state. No call can register after the close, so no caller
//! is left waiting.

use super::frame::{self, FrameError, FrameHeader, Outbound, Role};
use super::metrics::ConnectionMetrics;
use super::release::{self, ReleaseCheck, UNAMBIGUOUS_VERSION};
use super::secure::{PeerSecurity, PeerStream};
use super::service::KIND_GOODBYE;
use super::writer::write_frames;
use super::{ClosedReason, Direction, Lane, LaneLimits, PeerAddress, PeerConfig, PeerError, PeerEvent, PeerEvents};
use super::{PeerIdentity, hello, probe, socket};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::scheduling::Gated;
use rookery_raft::ids::NodeId;
use rookery_security::PeerMode;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const READ_BUFFER: usize = 32 * 1024;

/// A connection whose handshake has succeeded.
pub(super) struct DialedConnection {
    pub stream: PeerStream,
    pub peer: PeerIdentity,
    pub version: u16,
}

/// Connects and performs the handshake, each with its own timeout. Tries the fallback address if
/// the first one fails. `local` is the identity sent in the hello.
pub(super) async fn dial(
    node: NodeId,
    lane: Lane,
    entry: &PeerAddress,
    local: &PeerIdentity,
    config: &PeerConfig,
    security: Option<&PeerSecurity>,
) -> Result<DialedConnection, PeerError> {
    let mut greeting = hello::Hello::new(*local, lane, node, entry.directory_id);
    greeting.version_max = config.version_max;
    let first = dial_at(node, &entry.address, &greeting, local, config, security).await;
    match &entry.other {
        Some(other) if first.is_err() => {
            // Keep this attempt short, so that a caller whose timeout allows for only one address
            // still gets the first address's error.
            let within = config.connect_timeout / 4;
            let second = timeout(within, dial_at(node, other, &greeting, local, config, security)).await;
            second.ok().and_then(Result::ok).map_or(first, Ok)
        }
        _ => first,
    }
}

async fn dial_at(
    node: NodeId,
    address: &Arc<str>,
    greeting: &hello::Hello,
    local: &PeerIdentity,
    config: &PeerConfig,
    security: Option<&PeerSecurity>,
) -> Result<DialedConnection, PeerError> {
    let refused = |kind| PeerError::Connect { node, address: address.clone(), kind };
    let mut stream = timeout(config.connect_timeout, TcpStream::connect(&**address))
        .await
        .map_err(|_| refused(io::ErrorKind::TimedOut))?
        .map_err(|error| refused(error.kind()))?;
    let failed = |detail: String| PeerError::Handshake { node, detail: detail.into() };
    socket::tune(&stream, config).map_err(|error| failed(error.to_string()))?;
    let handshake = async move {
        match security.filter(|security| security.mode >= PeerMode::Send) {
            Some(security) => Box::pin(security.greet(stream, greeting)).await,
            None => hello::greet(&mut stream, greeting).await.map(|reply| (PeerStream::Plain(stream), reply)),
        }
    };
    let (stream, reply) = timeout(config.handshake_timeout, handshake)
        .await
        .map_err(|_| failed("the request timed out".to_owned()))?
        .map_err(|error| failed(error.to_string()))?;
    Ok(DialedConnection { stream, peer: reply.identity, version: hello::check_reply(&reply, local, node)? })
}

/// An open connection to one node on one lane. Dropping the last handle sends a goodbye frame and
/// closes it.
pub(super) struct Connection {
    node: NodeId,
    lane: Lane,
    limits: LaneLimits,
    // The local identity and the address entry it was opened with. Both are compared by pointer.
    local: Arc<PeerIdentity>,
    entry: Arc<PeerAddress>,
    opened: Instant,
    queue: mpsc::Sender<Outbound>,
    calls: Arc<Calls>,
    metrics: ConnectionMetrics,
}

/// What a connection needs from its pool.
pub(super) struct ConnectionContext<'a> {
    pub config: &'a PeerConfig,
    pub security: Option<&'a PeerSecurity>,
    pub releases: &'a ReleaseCheck,
    pub events: &'a PeerEvents,
    pub tracker: &'a TaskTracker,
    pub abort: &'a CancellationToken,
}

impl Connection {
    /// Connects and starts the connection's task.
    pub async fn open(
        node: NodeId,
        lane: Lane,
        entry: Arc<PeerAddress>,
        local: Arc<PeerIdentity>,
        context: ConnectionContext<'_>,
    ) -> Result<Arc<Self>, PeerError> {
        let DialedConnection { mut stream, peer, version } =
            dial(node, lane, &entry, &local, context.config, context.security).await?;
        // The handshake cannot tell 0.4.0 from the older releases that are refused (`release`).
        if version < UNAMBIGUOUS_VERSION && context.releases.is_older(&peer, &entry).await == Some(true) {
            probe::send_goodbye(&mut stream).await;
            return Err(PeerError::Handshake { node, detail: release::refusal(node).into() });
        }
        let limits = context.config.lane(lane);
        let metrics = ConnectionMetrics::new(lane, Direction::Outbound);
        let (queue, outbound) = mpsc::channel(limits.in_flight_max);
        let calls = Arc::new(Calls::default());
        let task = ConnectionTask {
            node,
            lane,
            peer,
            limits,
            calls: calls.clone(),
            metrics: metrics.clone(),
            events: context.events.clone(),
            abort: context.abort.clone(),
        };
        context.tracker.spawn(task.run(stream, outbound));
        let opened = Instant::now();
        Ok(Arc::new(Self { node, lane, limits, local, entry, opened, queue, calls, metrics }))
    }

    /// Whether the connection is open and was opened with this identity and address entry.
    pub fn serves(&self, local: &Arc<PeerIdentity>, entry: &Arc<PeerAddress>) -> bool {
        Arc::ptr_eq(&self.local, local) && Arc::ptr_eq(&self.entry, entry) && self.is_open()
    }

    /// Whether the connection is still open.
    pub fn is_open(&self) -> bool {
        self.calls.0.lock().closed.is_none()
    }

    /// When the handshake finished.
    pub fn opened(&self) -> Instant {
        self.opened
    }

    /// Sends a request and waits for its response. The caller applies the timeout. Dropping the
    /// future unregisters the call.
    pub async fn call(&self, kind: u16, segments: Vec<Bytes>) -> Result<Bytes, PeerError> {
        let (respond, response) = oneshot::channel();
        let ticket = self.calls.register(respond).ok_or(PeerError::Closed(self.node))?;
        let frame = frame::encode(
            kind,
            Role::Request,
            ticket.correlation,
            segments,
            self.lane.coverage(),
            self.limits.frame_bytes_max,
        )?;
        self.metrics.requests.increment(1);
        self.queue.send(frame).await.map_err(|_| PeerError::Closed(self.node))?;
        response.await.unwrap_or(Err(PeerError::Closed(self.node)))
    }
}

/// The calls of one connection that wait for their response.
#[derive(Default)]
struct Calls(Mutex<PendingRequests>);

#[derive(Default)]
struct PendingRequests {
    last_correlation: u64,
    by_correlation: BTreeMap<u64, oneshot::Sender<Result<Bytes, PeerError>>>,
    closed: Option<ClosedReason>,
}

// A registered call. Dropping it unregisters the call, whatever its outcome.
struct Ticket<'a> {
    calls: &'a Calls,
    correlation: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.calls.0.lock().by_correlation.remove(&self.correlation);
    }
}

impl Calls {
    fn register(&self, respond: oneshot::Sender<Result<Bytes, PeerError>>) -> Option<Ticket<'_>> {
        let mut waiting = self.0.lock();
        if waiting.closed.is_some() {
            return None;
        }
        waiting.last_correlation += 1;
        let correlation = waiting.last_correlation;
        waiting.by_correlation.insert(correlation, respond);
        Some(Ticket { calls: self, correlation })
    }

    // Drops the response if its caller has stopped waiting.
    fn complete(&self, correlation: u64, result: Result<Bytes, PeerError>) {
        let waiting = self.0.lock().by_correlation.remove(&correlation);
        if let Some(respond) = waiting {
            let _ = respond.send(result);
        }
    }

    // Dropping the senders wakes every caller.
    fn close(&self, reason: ClosedReason) {
        let mut waiting = self.0.lock();
        waiting.closed = Some(reason);
        waiting.by_correlation.clear();
    }
}

struct ConnectionTask {
    node: NodeId,
    lane: Lane,
    peer: PeerIdentity,
    limits: LaneLimits,
    calls: Arc<Calls>,
    metrics: ConnectionMetrics,
    events: PeerEvents,
    abort: CancellationToken,
}

impl ConnectionTask {
    async fn run(self, mut stream: PeerStream, outbound: mpsc::Receiver<Outbound>) {
        let _open = self.metrics.count_open();
        let (peer, lane, direction) = (self.peer, self.lane, Direction::Outbound);
        self.events.send(PeerEvent::Opened { peer, lane, direction });
        // Resolves if the cluster secret that authenticated this connection is withdrawn.
        let revoked = pin!(stream.revoked());
        let (read, write) = stream.split();
        let aborted = pin!(self.abort.cancelled());
        let reason = tokio::select! {
            reason = self.read_responses(BufReader::with_capacity(READ_BUFFER, read)) => reason,
            written = write_frames(write, outbound, goodbye(), self.metrics.bytes_sent.clone()) => match written {
                Ok(()) => ClosedReason::Goodbye,
                Err(_) => ClosedReason::Lost,
            },
            () = Gated::new(revoked) => ClosedReason::Lost,
            () = Gated::new(aborted) => ClosedReason::LocalShutdown,
        };
        self.calls.close(reason);
        tracing::debug!(node = self.node.0, %lane, ?reason, "connection to peer closed");
        self.events.send(PeerEvent::Closed { peer, lane, direction, reason, at: Instant::now() });
    }

    async fn read_responses<R: AsyncRead + Unpin>(&self, mut reader: R) -> ClosedReason {
        loop {
            match self.read_response(&mut reader).await {
                Ok(None) => {}
                Ok(Some(reason)) => return reason,
                Err(error) if error.is_violation() => {
                    tracing::warn!(node = self.node.0, lane = %self.lane, %error, "peer protocol violation; connection closed");
                    return ClosedReason::Protocol;
                }
                Err(_) => return ClosedReason::Lost,
            }
        }
    }

    async fn read_response<R: AsyncRead + Unpin>(&self, reader: &mut R) -> Result<Option<ClosedReason>, FrameError> {
        let Some(header) = frame::read_header(reader, self.limits.frame_bytes_max).await? else {
            return Ok(Some(ClosedReason::Lost));
        };
        let body = frame::read_body(reader, &header).await?;
        self.metrics.bytes_received.increment((frame::HEADER_LEN + body.len()) as u64);
        let FrameHeader { role, kind, correlation, .. } = header;
        match role {
            Role::Response => self.calls.complete(correlation, Ok(body)),
            Role::ErrorResponse => {
                let error = frame::decode_error(body).ok_or(FrameError::ErrorBody)?;
                self.calls.complete(correlation, Err(error));
            }
            Role::Request if kind == KIND_GOODBYE => return Ok(Some(ClosedReason::Goodbye)),
            Role::Request => return Err(FrameError::Role),
        }
        Ok(None)
    }
}

/// The frame that announces a deliberate close.
pub(super) fn goodbye() -> Outbound {
    frame::encode(KIND_GOODBYE, Role::Request, 0, Vec::new(), frame::Coverage::All, 0)
        .expect("an empty body always fits")
}
