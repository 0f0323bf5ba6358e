//! Connects one shard (the state machine of one partition of a coordinator's topic) to its log and
//! its callers, without I/O.
//!
//! # States
//!
//! | state | meaning | leaves by |
//! |---|---|---|
//! | loading | [`EventLoop::replay`] is given the log, batch by batch; no request is handled | [`EventLoop::loaded`] → active |
//! | active | requests, timers, appends, high watermarks | [`EventLoop::end`] consumes it |
//! | stopped | active, but the shard's timers do not fire ([`EventLoop::set_confirmed`]); deferred responses still time out | [`EventLoop::set_confirmed`] → active |
//! | read-only | below min ISR: no timer fires, writes are refused | `set_read_only` → active |
//!
//! A read-only shard keeps its groups as they are, because no rebalance could finish. Its refusal
//! is immediate, because a waiting commit delays the heartbeats of its connection. The code is
//! COORDINATOR_LOAD_IN_PROGRESS: on COORDINATOR_NOT_AVAILABLE, clients drop that connection.
//! Deadlines are not moved, so an ISR that keeps shrinking does not keep dead members.
//!
//! A record passes through four stages:
//!
//! 1. *Unwritten*: the shard has emitted it.
//! 2. *Appending*: [`EventLoop::next_append`] has returned its batch. Only one batch is appending
//!    at a time, so the log has the records in the order of their emission.
//! 3. *In flight*: its offset is known.
//! 4. *Committed*: the high watermark is above its batch.
//!
//! Every emitted record has a sequence number. `committed_sequence` is that of the first
//! uncommitted record. A deferred response stores the value that `committed_sequence` must reach.
//!
//! # Invariants
//! - The sequence numbers in `in_flight`, `appending` and `unwritten` are consecutive and end at
//!   `next_sequence`.
//! - With each event, the shard learns whether all loaded records are committed
//!   ([`Output::is_settled`]).
//! - A read waits, or is refused, only if the shard says that it depends on an uncommitted record
//!   ([`Output::await_commit`]). So one record in doubt does not block the other keys.
//! - The key of every uncommitted plain record is kept, also a loaded one's and a tombstone's. So
//!   a read-only shard can tell that a read depends on none ([`Output::await_commit_of`]).
//! - A deferred response returns its result only once `committed_sequence` has reached its
//!   sequence.
//! - A request that writes is handled only if there is [memory](LoopLimits::memory) for its records
//!   and for all uncommitted ones.
//! - A shard that holds shared memory admits a write only if as much stays free as it then holds.
//! - A read-only shard fires no timer and admits no write except a member's leave, so retries add
//!   no backlog.
//! - Every request gets exactly one response. `outstanding` holds those that still await theirs.
//! - A batch ends only between events, or where the shard allows it ([`Output::allow_split`]).
//! - An effect (work that the shard hands to the runtime) that does I/O starts only when all
//!   records emitted before it are committed.

mod calls;
mod direct_write;
mod replay;
mod rewrite;

pub(crate) use calls::Access;
pub(super) use direct_write::{DirectAppend, DirectAppendError, DirectWrite};
pub(crate) use rewrite::RewriteOutcome;

use super::batch::RECORD_BYTES_MAX;
use super::effects::Effect;
use super::live_keys::RewriteLimits;
use super::shard::{OutputRecord, RespondWhen};
use super::{
    Appended, CoordinatorError, CoordinatorRecord, CoordinatorShard, LiveKeys, Now, Output, RequestId, Response,
    encode_batch,
};
use bytes::Bytes;
use rookery_base::memory::{MemoryReservation, Pool};
use rookery_base::mutation::mutation;
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The bytes of uncommitted records that a shard may hold outside the shared pool, so that one
/// shard with a stalled log does not block the others.
const UNPOOLED_BYTES: usize = 16 << 10;
/// After a read-only period, timers wait as long again, up to this, for refused clients to retry.
const RETRY_GRACE_MAX: Duration = Duration::from_secs(10);

/// The limits of one shard.
#[derive(Debug, Clone)]
pub struct LoopLimits {
    /// `offsets.commit.timeout.ms`: how long a response waits for its records to commit.
    pub write_timeout: Duration,
    /// The most bytes of records in one batch. A larger event gets a batch of its own.
    pub batch_bytes_max: usize,
    /// The memory for uncommitted records, shared by all shards. While it is exhausted, requests
    /// that write are refused.
    pub memory: Pool,
    /// The most requests that may await their response. Further requests are refused.
    pub outstanding_max: usize,
    /// The limits of latest-key rewriting, which replaces compaction (`live_keys.rs`).
    pub rewrite: RewriteLimits,
}

impl Default for LoopLimits {
    fn default() -> Self {
        Self {
            write_timeout: Duration::from_secs(5),
            batch_bytes_max: 512 << 10,
            memory: Pool::new("coordinators", 16 << 20),
            outstanding_max: 100_000,
            rewrite: RewriteLimits::default(),
        }
    }
}

struct UnwrittenRecord<C> {
    record: CoordinatorRecord,
    /// `None` for a copy made by a rewrite, and for a record that `C` does not cover. The shard is
    /// not notified when these commit.
    change: Option<C>,
    /// Whether a batch may end after this record.
    may_split: bool,
}

struct Batch<C> {
    first_sequence: u64,
    last_offset: i64,
    bytes: usize,
    keys: Vec<Bytes>,
    changes: Vec<Option<C>>,
}

impl<C> Batch<C> {
    fn end_sequence(&self) -> u64 {
        self.first_sequence + self.changes.len() as u64
    }
}

/// Sends a call's result, or the error that replaces it.
type FinishCall = Box<dyn FnOnce(Result<(), CoordinatorError>) + Send>;

/// A response that waits for a commit.
enum Waiter<R> {
    Request(Response<R>),
    Call(FinishCall),
}

struct DeferredResponse<R> {
    waiter: Waiter<R>,
    sequence: u64,
    deadline: Duration,
}

/// Drives one [`CoordinatorShard`] without I/O: the caller passes in the time, the requests and the
/// results from the log.
pub struct EventLoop<S: CoordinatorShard> {
    shard: S,
    limits: LoopLimits,
    next_sequence: u64,
    committed_sequence: u64,
    /// The sequence number of the first record that was written after the load.
    loaded_sequence: u64,
    high_watermark: i64,
    /// The offset after the last record known to be in the log.
    end_offset: i64,
    unwritten: VecDeque<UnwrittenRecord<S::Change>>,
    appending: Option<Batch<S::Change>>,
    in_flight: VecDeque<Batch<S::Change>>,
    uncommitted_bytes: usize,
    /// The pool memory for the uncommitted bytes beyond `UNPOOLED_BYTES`.
    held: MemoryReservation,
    deferred: VecDeque<DeferredResponse<S::Response>>,
    outstanding: BTreeSet<RequestId>,
    responses: Vec<Response<S::Response>>,
    live: LiveKeys,
    /// The next log start offset, and the sequence that must be committed before the start moves.
    rewriting: Option<(i64, u64)>,
    unknown_records: u64,
    read_only_since: Option<Duration>,
    /// The end of the grace after a read-only period.
    timers_from: Duration,
    /// When the shard's timers were stopped.
    stopped_at: Option<Duration>,
    coordinator_epoch: i32,
    computations: Vec<Effect<S>>,
    /// Effects, each with the sequence that must be committed before it starts.
    after_commit: VecDeque<(u64, Effect<S>)>,
    /// The size of the next event, if no batch can hold it.
    oversized_event: Option<usize>,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Creates the loop for an empty shard, in the state *loading*.
    pub fn new(shard: S, limits: LoopLimits) -> Self {
        Self {
            shard,
            held: limits.memory.nothing(),
            limits,
            next_sequence: 0,
            committed_sequence: 0,
            loaded_sequence: 0,
            high_watermark: 0,
            end_offset: 0,
            unwritten: VecDeque::new(),
            appending: None,
            in_flight: VecDeque::new(),
            uncommitted_bytes: 0,
            deferred: VecDeque::new(),
            outstanding: BTreeSet::new(),
            responses: Vec::new(),
            live: LiveKeys::default(),
            rewriting: None,
            unknown_records: 0,
            read_only_since: None,
            timers_from: Duration::ZERO,
            stopped_at: None,
            coordinator_epoch: 0,
            computations: Vec::new(),
            after_commit: VecDeque::new(),
            oversized_event: None,
        }
    }

    /// Sets what [`Output::coordinator_epoch`] returns.
    #[must_use]
    pub fn with_coordinator_epoch(self, coordinator_epoch: i32) -> Self {
        Self { coordinator_epoch, ..self }
    }

    /// Ends the load. Call it after passing the whole log to `replay`, and before the first
    /// request.
    pub fn loaded(&mut self, now: Now) {
        self.loaded_sequence = self.next_sequence;
        self.run(now, |shard, out| shard.loaded(now, out));
    }

    /// Passes the current metadata to the loaded shard.
    pub fn metadata_changed(&mut self, now: Now, image: &Arc<MetadataImage>) {
        self.run(now, |shard, out| shard.metadata_changed(now, image, out));
    }

    /// The number of loaded records whose type this version does not know.
    pub fn unknown_records(&self) -> u64 {
        self.unknown_records
    }

    /// Read access to the state machine.
    pub fn shard(&self) -> &S {
        &self.shard
    }

    /// The newest record of each key.
    pub fn live_keys(&self) -> &LiveKeys {
        &self.live
    }

    /// Handles one request. `request_id` must not have been used before.
    pub fn handle(&mut self, now: Now, request_id: RequestId, request: S::Request) {
        if let Err(error) = self.admit(S::record_bytes(&request)) {
            self.responses.push(Response { request: request_id, result: Err(error) });
            return;
        }
        self.outstanding.insert(request_id);
        self.run(now, |shard, out| shard.handle(now, request_id, request, out));
    }

    /// Checks the limits for a request, and reserves the memory for its records. `record_bytes` is
    /// `None` if it only reads.
    fn admit(&mut self, record_bytes: Option<usize>) -> Result<(), CoordinatorError> {
        if self.outstanding.len().max(self.deferred.len()) >= self.limits.outstanding_max {
            return Err(CoordinatorError::CoordinatorNotAvailable);
        }
        let (Some(request_bytes), total) = (record_bytes, self.limits.memory.total()) else { return Ok(()) };
        if request_bytes > total.min(RECORD_BYTES_MAX) {
            return Err(CoordinatorError::InvalidCommitOffsetSize);
        }
        if self.is_read_only() {
            return Err(CoordinatorError::CoordinatorLoadInProgress);
        }
        let needed = (self.uncommitted_bytes + request_bytes).saturating_sub(UNPOOLED_BYTES);
        // A shard that already uses the pool may grow to half of what the other shards leave, so
        // that one stalled log cannot take all of it.
        let limit = match self.held.bytes() {
            0 => total,
            held => (total.saturating_sub(self.limits.memory.in_use()) + held) / 2,
        };
        (needed <= limit && self.held.try_grow_to(needed))
            .then_some(())
            .ok_or(CoordinatorError::CoordinatorNotAvailable)
    }

    /// Sets whether the coordinator's leadership is confirmed. While it is not, heartbeats are
    /// refused, so the shard's timers are stopped.
    pub fn set_confirmed(&mut self, now: Now, confirmed: bool) {
        match (self.stopped_at, confirmed) {
            (None, false) => self.stopped_at = Some(now.monotonic),
            (Some(since), true) => {
                self.stopped_at = None;
                self.run(now, |shard, out| shard.resumed(now, now.monotonic.saturating_sub(since), out));
            }
            (None, true) | (Some(_), false) => {}
        }
    }

    /// The last value of [`set_confirmed`](Self::set_confirmed).
    pub fn is_confirmed(&self) -> bool {
        self.stopped_at.is_none()
    }

    /// Sets whether the log is below min ISR.
    pub(crate) fn set_read_only(&mut self, now: Now, is_read_only: bool) {
        if is_read_only && !mutation!(CoordinateBelowMinIsr) {
            self.read_only_since.get_or_insert(now.monotonic);
        } else if let Some(since) = self.read_only_since.take() {
            let grace = now.monotonic.saturating_sub(since).min(RETRY_GRACE_MAX);
            self.timers_from = self.timers_from.max(now.monotonic + grace);
        }
    }

    fn is_read_only(&self) -> bool {
        self.read_only_since.is_some()
    }

    pub(crate) fn are_timers_paused(&self) -> bool {
        !self.is_confirmed() || self.is_read_only()
    }

    /// Fires the shard's timers that are due, and fails the deferred responses that have timed out.
    pub fn tick(&mut self, now: Now) {
        if self.shard_deadline().is_some_and(|at| at <= now.monotonic) {
            self.run(now, |shard, out| shard.tick(now, out));
        }
        while self.deferred.front().is_some_and(|d| d.deadline <= now.monotonic) {
            let late = self.deferred.pop_front().expect("the front was just seen");
            self.finish(late.waiter, Err(CoordinatorError::CoordinatorNotAvailable));
        }
    }

    /// When [`tick`](Self::tick) must be called next.
    pub fn next_deadline(&self) -> Option<Duration> {
        let write = self.deferred.front().map(|d| d.deadline);
        self.shard_deadline().into_iter().chain(write).min()
    }

    fn shard_deadline(&self) -> Option<Duration> {
        self.shard.next_deadline().filter(|_| !self.are_timers_paused()).map(|at| at.max(self.timers_from))
    }

    /// The next batch to append, if there is something to write and no append is under way.
    /// Its outcome goes to [`appended`](Self::appended); an unknown outcome ends the loop.
    pub fn next_append(&mut self, now: Now) -> Option<Bytes> {
        if self.appending.is_some() || self.unwritten.is_empty() {
            return None;
        }
        let (count, size) = self.next_batch();
        if count > 1 && size > RECORD_BYTES_MAX {
            self.oversized_event = Some(size);
            return None;
        }
        let bytes = encode_batch(self.unwritten.iter().take(count).map(|u| &u.record), now.unix_ms);
        let mut batch = Batch {
            first_sequence: self.next_sequence - self.unwritten.len() as u64,
            last_offset: 0,
            bytes: 0,
            keys: Vec::with_capacity(count),
            changes: Vec::with_capacity(count),
        };
        for unwritten in self.unwritten.drain(..count) {
            batch.bytes += unwritten.record.batch_bytes();
            batch.keys.push(unwritten.record.key);
            batch.changes.push(unwritten.change);
        }
        self.appending = Some(batch);
        Some(bytes)
    }

    /// The number and size of the records in the next batch: whole events, and at least one.
    fn next_batch(&self) -> (usize, usize) {
        let (mut batch_count, mut batch_size) = (0, 0);
        let mut size = 0;
        for (unwritten, count) in self.unwritten.iter().zip(1..) {
            size += unwritten.record.batch_bytes();
            if batch_count > 0 && size > self.limits.batch_bytes_max.min(RECORD_BYTES_MAX) {
                break;
            }
            if unwritten.may_split || mutation!(SplitEvent) {
                (batch_count, batch_size) = (count, size);
            }
        }
        (batch_count, batch_size)
    }

    /// The size of an event that no batch can hold. Nothing more is appended: the loop must end.
    pub fn oversized_event(&self) -> Option<usize> {
        self.oversized_event
    }

    /// Reports that the batch from the last [`next_append`](Self::next_append) is in the log.
    pub fn appended(&mut self, now: Now, appended: Appended) {
        let mut batch = self.appending.take().expect("an append is under way when one ends");
        for (i, key) in batch.keys.iter().enumerate() {
            self.live.placed(key, batch.first_sequence + i as u64, appended.base_offset + i as i64);
        }
        batch.last_offset = appended.last_offset;
        self.end_offset = appended.last_offset + 1;
        self.in_flight.push_back(batch);
        self.advance(now);
    }

    /// Reports the high watermark. All records below `offset` are committed.
    pub fn high_watermark(&mut self, now: Now, offset: i64) {
        self.high_watermark = self.high_watermark.max(offset);
        self.advance(now);
    }

    /// Commits the batches below the high watermark, and sends the responses that waited for them.
    fn advance(&mut self, now: Now) {
        while self.in_flight.front().is_some_and(|batch| batch.last_offset < self.high_watermark) {
            let batch = self.in_flight.pop_front().expect("the front was just seen");
            self.committed_sequence = batch.end_sequence();
            self.uncommitted_bytes -= batch.bytes;
            for change in batch.changes.iter().flatten() {
                self.run(now, |shard, out| shard.committed(now, change, out));
            }
        }
        self.resize_reservation();
        while self.deferred.front().is_some_and(|d| d.sequence <= self.committed_sequence) {
            let done = self.deferred.pop_front().expect("the front was just seen");
            self.finish(done.waiter, Ok(()));
        }
    }

    /// Takes the responses that have become ready since the last call.
    pub fn take_responses(&mut self) -> Vec<Response<S::Response>> {
        std::mem::take(&mut self.responses)
    }

    /// Ends the loop, for example after a loss of leadership. Every waiting request fails with
    /// `error`.
    pub fn end(mut self, error: CoordinatorError) -> Vec<Response<S::Response>> {
        for deferred in std::mem::take(&mut self.deferred) {
            self.finish(deferred.waiter, Err(error));
        }
        let waiting = std::mem::take(&mut self.outstanding);
        self.responses.extend(waiting.into_iter().map(|request| Response { request, result: Err(error) }));
        self.responses
    }

    fn is_settled(&self) -> bool {
        self.committed_sequence >= self.loaded_sequence
    }

    /// Runs one event on the shard, and queues the records, effects and responses that it produces.
    fn run<T>(&mut self, now: Now, event: impl FnOnce(&mut S, &mut Output<S::Change, S::Response>) -> T) -> T {
        let mut out = Output {
            settled: self.is_settled(),
            is_read_only: self.is_read_only(),
            coordinator_epoch: self.coordinator_epoch,
            ..Output::default()
        };
        let returned = event(&mut self.shard, &mut out);
        out.allow_split();
        for (written, may_split) in out.changes {
            self.emit(match written {
                OutputRecord::Change(change) => {
                    UnwrittenRecord { record: S::encode(&change), change: Some(change), may_split }
                }
                OutputRecord::Encoded(record) => UnwrittenRecord { record, change: None, may_split },
            });
        }
        self.resize_reservation();
        self.queue_effects();
        for (request, result, when) in out.responses {
            match when {
                RespondWhen::Now => self.respond(request, result),
                RespondWhen::Committed => self.defer(now, Waiter::Request(Response { request, result })),
            }
        }
        returned
    }

    /// Responds once every record emitted so far is committed.
    fn defer(&mut self, now: Now, waiter: Waiter<S::Response>) {
        if self.committed_sequence >= self.next_sequence || mutation!(RespondBeforeCommit) {
            return self.finish(waiter, Ok(()));
        }
        let deadline = now.monotonic + self.limits.write_timeout;
        self.deferred.push_back(DeferredResponse { waiter, sequence: self.next_sequence, deadline });
    }

    fn finish(&mut self, waiter: Waiter<S::Response>, outcome: Result<(), CoordinatorError>) {
        match waiter {
            Waiter::Request(response) => self.respond(response.request, outcome.and(response.result)),
            Waiter::Call(finish) => finish(outcome),
        }
    }

    /// Resizes the reserved memory to the uncommitted records. Writes that the shard starts itself
    /// cannot be refused, so if the pool cannot cover them, later requests are refused instead.
    fn resize_reservation(&mut self) {
        let needed = self.uncommitted_bytes.saturating_sub(UNPOOLED_BYTES);
        self.held.try_grow_to(needed);
        self.held.keep(needed);
    }

    fn emit(&mut self, unwritten: UnwrittenRecord<S::Change>) {
        self.live.emitted(&unwritten.record, self.next_sequence);
        self.next_sequence += 1;
        self.uncommitted_bytes += unwritten.record.batch_bytes();
        self.unwritten.push_back(unwritten);
    }

    fn respond(&mut self, request: RequestId, result: Result<S::Response, CoordinatorError>) {
        // Drops a second response to the same request, as when a write commits after its timeout.
        if self.outstanding.remove(&request) {
            self.responses.push(Response { request, result });
        }
    }
}
