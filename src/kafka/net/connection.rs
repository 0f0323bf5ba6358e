//! One client connection: a reader runs its requests in order, and a writer sends the responses in
//! the same order.
//!
//! The *budget* limits the memory of the node's request frames, and the *backlog* the bytes of its
//! requests that await a response. A client's *pace* is the time in which it must transfer a frame
//! while others wait for its memory.

use super::activity::{Activity, PendingResponse};
use super::authenticator::{Authenticator, Route};
use super::backlog::{Backlog, BacklogShare};
use super::budget::{FRAME_STEP_BYTES, RequestBudget, TINY_BYTES};
use super::login::Login;
use super::oversized::{self, FrameStream};
use super::pace::{Pace, TooSlow};
use super::request_clock::{RequestClock, count_errors, record_memory_wait};
use super::{ConnectionInfo, Handled, ReadPause, Reply, RequestHandler, Session, refusal};
use crate::clients::Meter;
use bytes::{Buf, Bytes};
use futures_util::future::{Either, OptionFuture, poll_immediate};
use rookery_base::buffer::{Buffer, POOLED_BYTES_MIN};
use rookery_base::memory::{self, MemoryReservation};
use rookery_base::outgoing::Outgoing;
use rookery_base::scheduling::{Gated, pipeline};
use rookery_base::stalls::{Kind, Stalls, Work};
use rookery_base::telemetry::cached;
use std::future::pending;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The limits of one connection.
#[derive(Debug, Clone)]
pub struct ConnectionLimits {
    /// The largest frame, in bytes.
    pub frame_bytes_max: usize,
    /// The longest time without a request or a pending response.
    pub idle_max: Duration,
    /// The node's backlog, which decides when the connection is muted or must wait.
    pub backlog: Arc<Backlog>,
    /// Reports requests that are refused repeatedly.
    pub(super) stalls: Stalls,
}

/// The most requests of one connection that are queued for the writer. Clients keep 5 or fewer in
/// flight.
const IN_FLIGHT_MAX: usize = 64;
/// The longest wait of a frame for memory. By default its client has timed out by then
/// (`request.timeout.ms`).
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(30);
/// A response is written in steps of this size, each with its own [`Pace`].
const WRITE_STEP_BYTES: usize = 1 << 20;
/// Lets one read return the length prefixes and small frames of several requests.
const READ_BUFFER_BYTES: usize = 8 << 10;
/// How long pending responses may take after the listener stops or the client closes its side.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// A request in the writer's queue: its result, its clock, and the guards that keep the connection
/// from being idle and the request in the backlog until the response is written.
type QueuedResponse<'a> = (Handled, RequestClock, PendingResponse<'a>, Option<BacklogShare<'a>>);

/// The fixed and the mutable state of a connection.
pub(super) struct Client<'a> {
    pub info: &'a Arc<ConnectionInfo>,
    pub session: Arc<Session>,
    /// Present on a SASL listener.
    pub authenticator: Option<Box<Authenticator>>,
}

/// Notifies the handler however the connection ends, also by a panic or an aborted task.
struct CloseGuard<'a> {
    handler: &'a dyn RequestHandler,
    info: &'a ConnectionInfo,
}

impl Drop for CloseGuard<'_> {
    fn drop(&mut self) {
        self.handler.connection_closed(self.info);
    }
}

/// Why a connection ended, unless it closed normally.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("invalid request size {0}; the limit is {1} bytes (socket.request.max.bytes)")]
    FrameLength(i32, usize),
    #[error("only {arrived} of a request's {length} bytes arrived in {} s, and {cause}", .after.as_secs())]
    SlowRequest { length: usize, arrived: usize, after: Duration, cause: TooSlow },
    #[error("{bytes} bytes of a request waited {} s for memory (queued.max.request.bytes)", MEMORY_WAIT_MAX.as_secs())]
    MemoryTimeout { bytes: usize },
    #[error(
        "the client left while its Produce request of {length} bytes was written in parts ({error}): send less at \
         once, or raise the client's timeout or the broker's memory.budget"
    )]
    Abandoned { length: usize, error: io::Error },
    #[error("the client read less than 1 MiB of a response in {} s, and {cause}", .after.as_secs())]
    SlowResponse { after: Duration, cause: TooSlow },
    #[error("no request for {} s", .0.as_secs())]
    Idle(Duration),
    #[error("the SASL session has expired, and the client did not re-authenticate")]
    SessionExpired,
    #[error("the client's credential was deleted or has expired")]
    Revoked,
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CloseReason {
    /// Whether the client will probably send the same request again.
    fn refuses_valid_request(&self) -> bool {
        /// The first bytes of TLS and of HTTP decode to larger lengths than this.
        const PLAUSIBLE_BYTES_MAX: i32 = 256 << 20;
        matches!(
            self,
            Self::FrameLength(0..=PLAUSIBLE_BYTES_MAX, _) | Self::MemoryTimeout { .. } | Self::Abandoned { .. }
        )
    }
}

/// Serves the connection until the client leaves or misbehaves, or `stop` is cancelled.
///
/// `input` and `output` are the halves of any stream. The caller splits it, because a TCP stream
/// splits without the lock that [`tokio::io::split`] needs for other streams.
pub async fn run(
    input: impl AsyncRead + Unpin,
    output: impl AsyncWrite + Unpin,
    info: &Arc<ConnectionInfo>,
    handler: &dyn RequestHandler,
    budget: &RequestBudget,
    limits: &ConnectionLimits,
    stop: CancellationToken,
) {
    let client = Client { info, session: Arc::default(), authenticator: None };
    serve(BufReader::with_capacity(READ_BUFFER_BYTES, input), output, client, handler, budget, limits, stop).await;
}

/// Like [`run`], after the client has completed `login`.
#[allow(clippy::too_many_arguments, reason = "those of `run`, and the login")]
pub(super) async fn run_secured(
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
    info: &Arc<ConnectionInfo>,
    handler: &dyn RequestHandler,
    budget: &RequestBudget,
    limits: &ConnectionLimits,
    stop: CancellationToken,
    login: Login,
) {
    let mut input = BufReader::with_capacity(READ_BUFFER_BYTES, input);
    let login = Box::pin(login.complete(&mut input, &mut output, info, handler, budget));
    match stop.run_until_cancelled(login).await.flatten() {
        Some(client) => serve(input, output, client, handler, budget, limits, stop).await,
        None => drop(poll_immediate(output.shutdown()).await),
    }
}

async fn serve(
    mut input: impl AsyncBufRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
    mut client: Client<'_>,
    handler: &dyn RequestHandler,
    budget: &RequestBudget,
    limits: &ConnectionLimits,
    stop: CancellationToken,
) {
    let info = client.info;
    handler.connection_opened(info);
    info.meter.logged_in(&client.session.principal);
    let close_guard = CloseGuard { handler, info };
    let activity = Activity::new();
    let (queue, mut responses) = mpsc::channel::<QueuedResponse>(IN_FLIGHT_MAX);
    let revoked = client.authenticator.as_ref().map(|authenticator| Box::pin(authenticator.revoked()));

    let read = async {
        let stopped = pin!(stop.cancelled());
        let result = tokio::select! {
            biased;
            () = Gated::new(stopped) => Ok(()),
            result = read_requests(&mut input, &mut client, handler, budget, limits, &activity, &queue) => result,
        };
        client.session.closing.cancel();
        drop(queue); // the writer ends after the pending responses
        result
    };
    let write = async {
        let mut result = Ok(());
        while let Some((handled, clock, _pending_response, _backlog_share)) = responses.recv().await {
            result = write_response(&mut output, handled, &clock, &info.meter, limits.idle_max).await;
            if result.is_err() {
                break;
            }
        }
        result
    };
    let drained = pin!(async {
        stop.cancelled().await;
        sleep(DRAIN_MAX).await;
    });
    let result = tokio::select! {
        // After a revocation, no request is read and no response is written.
        biased;
        Some(()) = OptionFuture::from(revoked) => Err(CloseReason::Revoked),
        () = Gated::new(drained) => Ok(()),
        result = memory::track_holdings(run_reader_and_writer(read, write)) => result,
    };
    client.session.closing.cancel();
    // A buffering stream writes during shutdown, so a client that does not read can block it.
    // Release the memory of the queued requests first.
    drop(responses);
    drop(close_guard);
    let _ = timeout(DRAIN_MAX, output.shutdown()).await;
    match result {
        Ok(()) => tracing::debug!(peer = %info.peer, "connection closed"),
        Err(CloseReason::Io(error)) => tracing::debug!(peer = %info.peer, %error, "connection lost"),
        Err(reason @ CloseReason::Idle(_)) => tracing::debug!(peer = %info.peer, %reason, "connection closed"),
        Err(reason) => {
            if reason.refuses_valid_request() {
                let work = Work::new(Kind::Client, format!("accept requests from {}", info.peer.ip()));
                if let CloseReason::FrameLength(..) = reason {
                    limits.stalls.failed(work, &reason);
                    metrics::counter!("rookery_net_requests_too_large_total", "api" => "unknown").increment(1);
                    if !refusal::is_time_to_log() {
                        return;
                    }
                } else {
                    limits.stalls.timed_out(work, &reason);
                }
            }
            let client_software = client.session.client_software.as_deref();
            let ConnectionInfo { peer, listener, .. } = &**info;
            let principal = Some(&client.session.principal).filter(|principal| !principal.is_anonymous());
            let user = principal.map(|principal| principal.name());
            tracing::warn!(%peer, %listener, user, client_software, %reason, "connection closed");
        }
    }
}

/// Runs the reader and the writer. The first error ends both. If the reader ends normally, the
/// writer gets [`DRAIN_MAX`] to finish.
async fn run_reader_and_writer(
    read: impl Future<Output = Result<(), CloseReason>>,
    write: impl Future<Output = Result<(), CloseReason>>,
) -> Result<(), CloseReason> {
    tokio::pin!(read, write);
    match pipeline(read, write.as_mut()).await {
        // A client that has closed its side may still read pending responses, for a limited time.
        Either::Left(result) => {
            result?;
            timeout(DRAIN_MAX, write).await.unwrap_or(Ok(()))
        }
        Either::Right(result) => {
            result?;
            pending().await
        }
    }
}

/// Completes if the next read is the end of the stream. Stays pending if more data arrives.
pub(super) async fn client_closed(input: &mut (impl AsyncBufRead + Unpin)) -> Result<(), CloseReason> {
    if input.fill_buf().await?.is_empty() { Ok(()) } else { pending().await }
}

async fn read_requests<'a>(
    input: &mut (impl AsyncBufRead + Unpin),
    client: &mut Client<'_>,
    handler: &dyn RequestHandler,
    budget: &RequestBudget,
    limits: &'a ConnectionLimits,
    activity: &'a Activity,
    queue: &mpsc::Sender<QueuedResponse<'a>>,
) -> Result<(), CloseReason> {
    let mut idle_check = pin!(sleep(limits.idle_max));
    loop {
        let pause = &client.session.read_pause;
        let Some((length, pace)) = read_length(input, limits, activity, pause, idle_check.as_mut()).await? else {
            return Ok(());
        };
        let info = client.info;
        let count_request = |frame: &[u8]| {
            cached!(Counter, metrics::counter!("rookery_net_request_bytes_total")).increment(length as u64 + 4);
            info.meter.request(frame, length + 4);
        };
        if length > budget.frame_max() {
            let pending_response = activity.begin_response();
            let frame = FrameStream::new(&mut *input, length, pace);
            let (handled, clock) = Box::pin(oversized::handle(frame, client, handler, budget, limits)).await?;
            count_request(&[]);
            clock.stop();
            if queue.send((handled, clock, pending_response, None)).await.is_err() {
                return Ok(());
            }
            continue;
        }
        let (frame, held) = read_body(input, length, budget, pace).await?;
        let (pending_response, clock) = (activity.begin_response(), RequestClock::start(&frame));
        count_request(&frame);
        if let Some(authenticator) = &mut client.authenticator {
            match authenticator.route(&frame) {
                Route::Handler => {}
                Route::Expired => return Err(CloseReason::SessionExpired),
                Route::Authenticator => {
                    let result = Box::pin(authenticator.receive(frame, &mut client.session)).await;
                    drop(held);
                    let has_failed = result.is_err();
                    let response = match result {
                        Ok(response) => response,
                        Err(failure) => authenticator.fail(failure).await,
                    };
                    if queue.send((response, clock, pending_response, None)).await.is_err() || has_failed {
                        return Ok(());
                    }
                    continue;
                }
            }
        }
        // Long polls and heartbeats are tiny and cause no load while they wait, so they bypass the
        // backlog.
        let admitted = if length > TINY_BYTES { Some(limits.backlog.admit(length).await) } else { None };
        let handled = match handler.handle_in_session(client.info, &mut client.session, frame, held).await {
            Handled::NoReply => continue,
            Handled::Close(reason) => return Err(CloseReason::Refused(reason)),
            handled => handled,
        };
        // Stop the clock now: the wait behind earlier responses is not this request's handling
        // time.
        if let Handled::Reply(_) = handled {
            clock.stop();
        }
        // Only a request that still waits for its result stays in the backlog.
        let (backlog_share, muted) = admitted.filter(|_| matches!(handled, Handled::Later(_))).unzip();
        if queue.send((handled, clock, pending_response, backlog_share)).await.is_err() {
            return Ok(()); // the writer has failed, and reports the error
        }
        if let Some(muted) = muted.flatten() {
            tokio::select! {
                biased;
                _unmuted = muted => {}
                left = client_closed(input) => return left,
            }
        }
    }
}

/// Reads the next frame's length and starts its pace. `None` if the client has closed the stream.
///
/// Requests only postpone the idle deadline, so `idle_check` is reset only when it fires.
async fn read_length(
    input: &mut (impl AsyncRead + Unpin),
    limits: &ConnectionLimits,
    activity: &Activity,
    pause: &ReadPause,
    mut idle_check: Pin<&mut Sleep>,
) -> Result<Option<(usize, Pace)>, CloseReason> {
    // A pause is not idle time.
    let idle_at = || {
        let at = activity.idle_at(limits.idle_max)?;
        Some(pause.end().map_or(at, |end| at.max(end + limits.idle_max)))
    };
    let mut prefix = [0u8; 4];
    let arrived = loop {
        tokio::select! {
            biased;
            read = input.read(&mut prefix) => break read?,
            () = &mut idle_check => {}
        }
        let now = Instant::now();
        match idle_at() {
            Some(at) if at <= now => return Err(CloseReason::Idle(limits.idle_max)),
            // There is no deadline while a response is due.
            at => idle_check.as_mut().reset(at.unwrap_or(now + limits.idle_max)),
        }
    };
    if arrived == 0 {
        return Ok(None);
    }
    // After the first byte, because an earlier request may begin a pause while the reader waits.
    pause.wait().await;
    let pace = Pace::begin(limits.idle_max);
    if arrived < prefix.len() {
        let rest = pace.transfer(0, input.read_exact(&mut prefix[arrived..])).await;
        rest.map_err(|cause| too_slow(&pace, 4, arrived, cause))??;
    }
    let announced = i32::from_be_bytes(prefix);
    let length = usize::try_from(announced)
        .ok()
        .filter(|length| *length <= limits.frame_bytes_max)
        .ok_or(CloseReason::FrameLength(announced, limits.frame_bytes_max))?;
    Ok(Some((length, pace)))
}

fn too_slow(pace: &Pace, length: usize, arrived: usize, cause: TooSlow) -> CloseReason {
    CloseReason::SlowRequest { length, arrived, after: pace.elapsed(), cause }
}

/// Reads a frame of `length` bytes. Returns it with its reservation from the budget.
async fn read_body(
    input: &mut (impl AsyncRead + Unpin),
    length: usize,
    budget: &RequestBudget,
    mut pace: Pace,
) -> Result<(Bytes, MemoryReservation), CloseReason> {
    let mut held = match length {
        0..=FRAME_STEP_BYTES => wait_for_memory(budget.take(length), length, &mut pace).await?,
        _ => wait_for_memory(budget.take_first_step(), FRAME_STEP_BYTES, &mut pace).await?,
    };
    if length < POOLED_BYTES_MIN {
        let mut frame = vec![0; length];
        fill(input, &mut frame, 0, length, &pace).await?;
        return Ok((frame.into(), held));
    }
    // The log keeps the batches of a Produce request in this buffer.
    let mut frame = Buffer::growable(length.min(FRAME_STEP_BYTES), length);
    fill(input, &mut frame, 0, length, &pace).await?;
    if length > FRAME_STEP_BYTES {
        // Reserve the whole frame. The first step is released once that succeeds.
        held = wait_for_memory(budget.take(length), length, &mut pace).await?;
        frame.grow(length);
        fill(input, &mut frame, FRAME_STEP_BYTES, length, &pace).await?;
    }
    Ok((frame.share(), held))
}

/// Fills `buffer`, which has the first `arrived` bytes of a frame of `length` bytes.
async fn fill(
    input: &mut (impl AsyncRead + Unpin),
    buffer: &mut [u8],
    mut arrived: usize,
    length: usize,
    pace: &Pace,
) -> Result<(), CloseReason> {
    while arrived < buffer.len() {
        let read = pace.transfer(arrived, input.read(&mut buffer[arrived..])).await;
        match read.map_err(|cause| too_slow(pace, length, arrived, cause))?? {
            0 => return Err(CloseReason::Io(io::ErrorKind::UnexpectedEof.into())),
            bytes => arrived += bytes,
        }
    }
    Ok(())
}

/// Waits for the reservation `taken`, up to [`MEMORY_WAIT_MAX`]. The wait does not count against
/// the client's pace.
pub(super) async fn wait_for_memory(
    taken: impl Future<Output = MemoryReservation>,
    bytes: usize,
    pace: &mut Pace,
) -> Result<MemoryReservation, CloseReason> {
    let mut taken = pin!(taken);
    if let Some(held) = poll_immediate(&mut taken).await {
        record_memory_wait(Duration::ZERO);
        return Ok(held);
    }
    let wait_began = Instant::now();
    let held = timeout(MEMORY_WAIT_MAX, taken).await.map_err(|_| CloseReason::MemoryTimeout { bytes })?;
    let waited = wait_began.elapsed();
    record_memory_wait(waited);
    pace.exclude(waited);
    Ok(held)
}

pub(super) async fn write_response(
    output: &mut (impl AsyncWrite + Unpin),
    mut handled: Handled,
    clock: &RequestClock,
    meter: &Meter,
    idle_max: Duration,
) -> Result<(), CloseReason> {
    loop {
        match handled {
            Handled::Later(response) => {
                handled = response.await;
                clock.stop();
            }
            Handled::NoReply => return Ok(()),
            Handled::Close(reason) => return Err(CloseReason::Refused(reason)),
            Handled::Reply(Reply { frame, held }) => {
                cached!(Counter, metrics::counter!("rookery_net_response_bytes_total")).increment(frame.len() as u64);
                count_errors(clock.api, frame.error_codes());
                meter.response(frame.len(), frame.error_codes());
                let (write_began, mut outgoing) = (Instant::now(), Outgoing::from(frame));
                while outgoing.has_remaining() {
                    write_step(output, &mut outgoing, Pace::begin(idle_max)).await?;
                }
                clock.sent(write_began);
                drop(held);
                return Ok(());
            }
        }
    }
}

/// Writes up to [`WRITE_STEP_BYTES`], or a little more, and flushes them.
async fn write_step(
    output: &mut (impl AsyncWrite + Unpin),
    outgoing: &mut Outgoing,
    pace: Pace,
) -> Result<(), CloseReason> {
    let rest = outgoing.remaining().saturating_sub(WRITE_STEP_BYTES);
    let too_slow = |cause| CloseReason::SlowResponse { after: pace.elapsed(), cause };
    while outgoing.remaining() > rest {
        if pace.transfer(0, output.write_buf(outgoing)).await.map_err(too_slow)?? == 0 {
            return Err(CloseReason::Io(io::ErrorKind::WriteZero.into()));
        }
    }
    // A TLS stream may keep bytes until it is flushed.
    Ok(pace.transfer(0, output.flush()).await.map_err(too_slow)??)
}

#[cfg(test)]
mod tests;
