//! One accepted connection: reads requests, runs services, writes responses in the order in which
//! they are ready.
//!
//! One task reads and writes. A request is read only once its bytes fit the memory budget of its
//! lane (class of traffic). It then runs beside the reader, inline or in a task of its own, so a
//! long poll delays no other request. The in-flight permit is held until the response is queued,
//! and the queue has one place for each permit. So a peer that does not read stops being served,
//! and costs at most `2 × in_flight_max` responses.

use super::connection::goodbye;
use super::frame::{self, FrameError, FrameHeader, Outbound, Role};
use super::inline::InlineRequests;
use super::metrics::{self, ConnectionMetrics};
use super::secure::PeerStream;
use super::server::ServerShared;
use super::service::{KIND_GOODBYE, KIND_PING};
use super::writer::write_frames;
use super::{ClosedReason, Lane, LaneLimits, PeerError, PeerIdentity, PeerService};
use bytes::Bytes;
use futures_util::future::{Either, poll_immediate};
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_base::scheduling::{Gated, pipeline};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

const READ_BUFFER: usize = 32 * 1024;
/// The largest request that runs inline. A larger one lists hundreds of partitions, and is worth a
/// task.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// The server end of one connection after its handshake.
pub(super) struct Session {
    shared: Arc<ServerShared>,
    peer: PeerIdentity,
    lane: Lane,
    remote: SocketAddr,
    limits: LaneLimits,
    in_flight: Arc<Semaphore>,
    inline: InlineRequests,
    metrics: ConnectionMetrics,
    request_bytes: ::metrics::Gauge,
}

impl Session {
    pub fn new(
        shared: Arc<ServerShared>,
        peer: PeerIdentity,
        lane: Lane,
        remote: SocketAddr,
        metrics: ConnectionMetrics,
    ) -> Self {
        let limits = shared.config.lane(lane);
        let in_flight = Arc::new(Semaphore::new(limits.in_flight_max));
        let inline = InlineRequests::default();
        let request_bytes = metrics::request_bytes(lane);
        Self { shared, peer, lane, remote, limits, in_flight, inline, metrics, request_bytes }
    }

    /// Serves requests until either end closes the connection, or `refused` resolves.
    pub async fn run(self, mut stream: PeerStream, refused: impl Future<Output = ()>) -> ClosedReason {
        let _open = self.metrics.count_open();
        let revoked = pin!(stream.revoked());
        let refused = pin!(refused);
        let (read, write) = stream.split();
        let (queue, outbound) = mpsc::channel(self.limits.in_flight_max);
        let writer = write_frames(write, outbound, goodbye(), self.metrics.bytes_sent.clone());
        tokio::pin!(writer);
        let reason = {
            let reader = pin!(self.read_requests(BufReader::with_capacity(READ_BUFFER, read), &queue));
            let stopping = pin!(self.shared.stopping.cancelled());
            tokio::select! {
                biased;
                () = Gated::new(revoked) => ClosedReason::Lost,
                () = Gated::new(refused) => ClosedReason::Protocol,
                () = Gated::new(stopping) => ClosedReason::LocalShutdown,
                ended = pipeline(self.inline.run_with(reader), writer.as_mut()) => match ended {
                    Either::Left(reason) => reason,
                    // The writer has failed, because `queue` is alive.
                    Either::Right(_) => ClosedReason::Lost,
                },
            }
        };
        // Requests outlive their connection (invariant 5 of the crate).
        self.inline.take().into_iter().for_each(|request| self.spawn(request));
        if reason == ClosedReason::LocalShutdown {
            // The writer sends the goodbye frame after the last response. Running requests hold the
            // other senders.
            drop(queue);
            tokio::select! {
                _ = writer => {}
                () = self.shared.abort.cancelled() => {}
            }
        }
        reason
    }

    async fn read_requests<R>(&self, mut reader: R, queue: &mpsc::Sender<Outbound>) -> ClosedReason
    where
        R: AsyncRead + Unpin,
    {
        loop {
            match self.read_request(&mut reader, queue).await {
                Ok(None) => {}
                Ok(Some(reason)) => return reason,
                Err(error) if error.is_violation() => {
                    let (remote, node, lane) = (self.remote, self.peer.node_id, self.lane);
                    tracing::warn!(%remote, node = node.0, %lane, %error, "peer protocol violation; connection closed");
                    return ClosedReason::Protocol;
                }
                Err(_) => return ClosedReason::Lost,
            }
        }
    }

    async fn read_request<R>(
        &self,
        reader: &mut R,
        queue: &mpsc::Sender<Outbound>,
    ) -> Result<Option<ClosedReason>, FrameError>
    where
        R: AsyncRead + Unpin,
    {
        let Some(header) = frame::read_header(reader, self.limits.frame_bytes_max).await? else {
            return Ok(Some(ClosedReason::Lost));
        };
        if header.role != Role::Request {
            return Err(FrameError::Role);
        }
        if header.kind == KIND_GOODBYE {
            return Ok(Some(ClosedReason::Goodbye));
        }
        let bytes = self.reserve(header.body_len).await;
        let mut body = pin!(frame::read_body(reader, &header));
        let body = match poll_immediate(&mut body).await {
            Some(body) => body?,
            None => timeout(self.shared.config.body_timeout, body).await.map_err(|_| FrameError::Stalled)??,
        };
        self.metrics.bytes_received.increment((frame::HEADER_LEN + body.len()) as u64);
        self.metrics.requests.increment(1);
        match self.admit(&header) {
            Ok(admitted) => {
                let may_inline = admitted.service.runs_inline(header.kind) && body.len() <= INLINE_BYTES_MAX;
                let request = self.serve(admitted, &header, body, bytes, queue.clone());
                if may_inline && !self.inline.is_full() {
                    self.inline.start(request).await;
                } else {
                    self.spawn(request);
                }
            }
            Err(AdmissionFailure::Ping) => respond(queue, self.response(&header, Ok(vec![body]))).await,
            Err(AdmissionFailure::Error(error)) => respond(queue, self.response(&header, Err(error))).await,
        }
        Ok(None)
    }

    // Waits until the request fits the lane's budget. The connection is not read in the meantime.
    async fn reserve(&self, bytes: usize) -> ReservedBytes {
        let held = self.shared.budget.take(self.lane, bytes).await;
        let gauge = self.request_bytes.clone();
        gauge.increment(bytes as f64);
        ReservedBytes { gauge, bytes, _held: held }
    }

    fn admit(&self, header: &FrameHeader) -> Result<AdmittedRequest, AdmissionFailure> {
        if header.kind == KIND_PING {
            return Err(AdmissionFailure::Ping);
        }
        let service = self.shared.services.find(self.lane, header.kind);
        let service = service.ok_or(AdmissionFailure::Error(PeerError::UnknownKind(header.kind)))?.clone();
        match self.in_flight.clone().try_acquire_owned() {
            Ok(permit) => Ok(AdmittedRequest { service, permit }),
            Err(_) => {
                self.metrics.overloaded.increment(1);
                Err(AdmissionFailure::Error(PeerError::Overloaded))
            }
        }
    }

    fn spawn(&self, request: impl Future<Output = ()> + Send + 'static) {
        let shared = self.shared.clone();
        self.shared.tracker.spawn(async move { shared.abort.run_until_cancelled(request).await });
    }

    /// Calls the service and queues its response.
    fn serve(
        &self,
        AdmittedRequest { service, permit }: AdmittedRequest,
        header: &FrameHeader,
        body: Bytes,
        bytes: ReservedBytes,
        queue: mpsc::Sender<Outbound>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (peer, header, lane, limits) = (self.peer, *header, self.lane, self.limits);
        let shared = self.shared.clone();
        async move {
            let bytes = service.keeps_requests().then_some(bytes);
            let result = call_service(&*service, (peer, header.kind, body), &shared.budget.responses).await;
            drop(bytes);
            // If the peer has disconnected, the response is dropped. That is not an error.
            respond(&queue, response(&header, result, lane, limits)).await;
            drop(permit);
        }
    }

    fn response(&self, header: &FrameHeader, result: Result<Vec<Bytes>, PeerError>) -> Outbound {
        response(header, result, self.lane, self.limits)
    }
}

struct AdmittedRequest {
    service: Arc<dyn PeerService>,
    permit: OwnedSemaphorePermit,
}

enum AdmissionFailure {
    Ping,
    Error(PeerError),
}

// One request's reservation in the lane's budget.
struct ReservedBytes {
    gauge: ::metrics::Gauge,
    bytes: usize,
    _held: MemoryReservation,
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        self.gauge.decrement(self.bytes as f64);
    }
}

// Calls the service. A repeatable request's response is charged to the pool; if it does not fit,
// the request runs again once it does.
async fn call_service(
    service: &dyn PeerService,
    (peer, kind, body): (PeerIdentity, u16, Bytes),
    responses: &Pool,
) -> Result<Vec<Bytes>, PeerError> {
    if !service.may_repeat() {
        return service.call(peer, kind, body).await;
    }
    let mut held = responses.nothing();
    loop {
        let mut segments = service.call(peer, kind, body.clone()).await?;
        let size = segments.iter().map(Bytes::len).sum();
        if held.try_grow_to(size) {
            held.keep(size);
            if let Some(last) = segments.iter_mut().rfind(|segment| !segment.is_empty()) {
                *last = held.attach(last.clone());
            }
            return Ok(segments);
        }
        drop(segments);
        held.wait_for(size).await;
    }
}

async fn respond(queue: &mpsc::Sender<Outbound>, frame: Outbound) {
    let _ = queue.send(frame).await;
}

fn response(header: &FrameHeader, result: Result<Vec<Bytes>, PeerError>, lane: Lane, limits: LaneLimits) -> Outbound {
    let FrameHeader { kind, correlation, .. } = *header;
    let encode =
        |role, segments| frame::encode(kind, role, correlation, segments, lane.coverage(), limits.frame_bytes_max);
    result.and_then(|segments| encode(Role::Response, segments)).unwrap_or_else(|error| {
        encode(Role::ErrorResponse, vec![frame::encode_error(&error)])
            .expect("an error is smaller than any lane's bound")
    })
}
