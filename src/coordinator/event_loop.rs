//! One shard between its log and its callers, without I/O.
//!
//! # States
//!
//! | state | meaning | leaves by |
//! |---|---|---|
//! | loading | [`EventLoop::load`] is given the log, batch by batch; no request is handled | [`EventLoop::loaded`] → active |
//! | active | requests, timers, appends, high watermarks | [`EventLoop::end`] consumes it |
//! | stopped | active, but no timer of the shard fires ([`EventLoop::set_standing`]); deadlines of deferred answers do | [`EventLoop::set_standing`] → active |
//! | read-only | below min ISR: no timer fires, writes are refused | `set_read_only` → active |
//!
//! A read-only shard keeps its groups as they are, because no rebalance could finish. Its refusal
//! is immediate, because a waiting commit delays the heartbeats of its connection. The code is
//! COORDINATOR_LOAD_IN_PROGRESS: on COORDINATOR_NOT_AVAILABLE, clients drop that connection.
//! Deadlines are not moved, so an ISR that keeps shrinking does not keep dead members.
//!
//! A record's way: *unwritten* (emitted by the shard, in order) → *appending* (handed out by
//! [`EventLoop::next_append`], one batch at a time, so that order in the log = order of emission) → *in flight*
//! (offset known) → committed (high watermark above the batch).
//!
//! Every emitted record has a sequence number. `committed_sequence` is the number of the first one that is not
//! committed; a deferred answer carries the number that has to be reached.
//!
//! # Invariants
//! - Sequence numbers of `in_flight`, `appending`, `unwritten` are consecutive and end at `next_sequence`.
//! - A shard hears with each event whether all that was loaded is committed ([`Output::is_settled`]).
//! - A deferred answer is given as "yes" only at `committed_sequence >= its sequence`.
//! - A request that writes is handled only if there is [memory](LoopLimits::memory) for it and for all that is not committed.
//! - A shard that holds shared memory admits a write only if as much stays free as it then holds.
//! - A read-only shard fires no timer and admits no write but leaves, so retries add no backlog.
//! - Every request is answered exactly once: `outstanding` holds those that are not.
//! - A batch ends only between events, or where the shard allows it ([`Output::allow_split`]).
//! - An effect that does I/O starts only when all records emitted before it are committed.

mod calls;
mod direct_write;
mod replay;
mod rewrite;

pub(crate) use calls::Access;
pub(super) use direct_write::{DirectAppend, DirectAppendError, DirectWrite};
pub use rewrite::Rewriting;

use super::batch::RECORD_BYTES_MAX;
use super::effects::{Effect, Exclusive};
use super::live_keys::RewriteLimits;
use super::shard::{When, Written};
use super::{
    Answer, Appended, CoordinatorError, CoordinatorRecord, CoordinatorShard, LiveKeys, Now, Output, RequestId,
    encode_batch,
};
use bytes::Bytes;
use rookery_base::memory::{Held, Pool};
use rookery_base::planted::planted;
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Bytes of records that a shard may have uncommitted whatever the others have: one whose log stands still does not stop them.
const OWN_BYTES: usize = 16 << 10;
/// After a read-only period, timers wait as long again, up to this, for refused clients to retry.
const RETRY_GRACE_MAX: Duration = Duration::from_secs(10);

/// Bounds of one shard.
#[derive(Debug, Clone)]
pub struct LoopLimits {
    /// `offset.commit.timeout.ms`: how long an answer waits for its records to commit.
    pub write_timeout: Duration,
    /// Bytes of records in one batch; a larger event gets a batch of its own.
    pub batch_bytes_max: usize,
    /// For records that are not committed; shared by all shards. While it is spent, requests that write are refused.
    pub memory: Pool,
    /// Requests that are not answered; above it every further one is refused.
    pub outstanding_max: usize,
    /// Latest-key rewriting.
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

struct Unwritten<C> {
    record: CoordinatorRecord,
    /// `None` for a copy made by rewriting, and for types we do not know: the shard has nothing to do at commit.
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
    Request(Answer<R>),
    Call(Exclusive<FinishCall>),
}

struct Deferred<R> {
    waiter: Waiter<R>,
    sequence: u64,
    deadline: Duration,
}

/// Drives one [`CoordinatorShard`]. Sans I/O: time, log and callers are passed in.
pub struct EventLoop<S: CoordinatorShard> {
    shard: S,
    limits: LoopLimits,
    next_sequence: u64,
    committed_sequence: u64,
    /// Of the first record that was not in the log when it was loaded.
    loaded_sequence: u64,
    high_watermark: i64,
    /// The offset after the last record known to be in the log.
    end_offset: i64,
    unwritten: VecDeque<Unwritten<S::Change>>,
    appending: Option<Batch<S::Change>>,
    in_flight: VecDeque<Batch<S::Change>>,
    uncommitted_bytes: usize,
    /// For those beyond its own.
    held: Held,
    deferred: VecDeque<Deferred<S::Response>>,
    outstanding: BTreeSet<RequestId>,
    answers: Vec<Answer<S::Response>>,
    live: LiveKeys,
    /// (log start, sequence that must be committed before it).
    rewriting: Option<(i64, u64)>,
    unknown_records: u64,
    read_only_since: Option<Duration>,
    /// The end of the grace after a read-only period.
    timers_from: Duration,
    /// Since when the shard's timers do not fire.
    stopped_at: Option<Duration>,
    coordinator_epoch: i32,
    computations: Vec<Exclusive<Effect<S>>>,
    /// Each with the sequence that must be committed before it starts.
    after_commit: VecDeque<(u64, Exclusive<Effect<S>>)>,
    /// The size of the next event, if no batch can hold it.
    oversized_event: Option<usize>,
}

impl<S: CoordinatorShard> EventLoop<S> {
    /// Around an empty shard, in state loading.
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
            answers: Vec::new(),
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

    /// The whole log was given to [`load`](Self::load): from here on requests are handled.
    pub fn loaded(&mut self, now: Now) {
        self.loaded_sequence = self.next_sequence;
        self.run(now, |shard, out| shard.loaded(now, out));
    }

    /// Passes the current metadata to the loaded shard.
    pub fn metadata_changed(&mut self, now: Now, image: &Arc<MetadataImage>) {
        self.run(now, |shard, out| shard.metadata_changed(now, image, out));
    }

    /// Records met while loading whose type this version does not know.
    pub fn unknown_records(&self) -> u64 {
        self.unknown_records
    }

    /// The state machine, to look at.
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
            self.answers.push(Answer { request: request_id, result: Err(error) });
            return;
        }
        self.outstanding.insert(request_id);
        self.run(now, |shard, out| shard.handle(now, request_id, request, out));
    }

    fn admit(&mut self, record_bytes: Option<usize>) -> Result<(), CoordinatorError> {
        if self.outstanding.len().max(self.deferred.len()) >= self.limits.outstanding_max {
            return Err(CoordinatorError::CoordinatorNotAvailable);
        }
        let (Some(brought), total) = (record_bytes, self.limits.memory.total()) else { return Ok(()) };
        if brought > total.min(RECORD_BYTES_MAX) {
            return Err(CoordinatorError::InvalidCommitOffsetSize);
        }
        if self.is_read_only() {
            return Err(CoordinatorError::CoordinatorLoadInProgress);
        }
        let needed = (self.uncommitted_bytes + brought).saturating_sub(OWN_BYTES);
        let limit = match self.held.bytes() {
            0 => total,
            held => (total.saturating_sub(self.limits.memory.in_use()) + held) / 2,
        };
        (needed <= limit && self.held.try_grow_to(needed))
            .then_some(())
            .ok_or(CoordinatorError::CoordinatorNotAvailable)
    }

    /// Whether the coordinator may speak now. While it may not, it refuses those who would say that they live, so no time passes for
    /// the shard.
    pub fn set_standing(&mut self, now: Now, standing: bool) {
        match (self.stopped_at, standing) {
            (None, false) => self.stopped_at = Some(now.monotonic),
            (Some(since), true) => {
                self.stopped_at = None;
                self.run(now, |shard, out| shard.resumed(now, now.monotonic.saturating_sub(since), out));
            }
            (None, true) | (Some(_), false) => {}
        }
    }

    /// The last value of [`set_standing`](Self::set_standing).
    pub fn is_standing(&self) -> bool {
        self.stopped_at.is_none()
    }

    /// Sets whether the log is below min ISR.
    pub(crate) fn set_read_only(&mut self, now: Now, is_read_only: bool) {
        if is_read_only && !planted!(CoordinateBelowMinIsr) {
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
        !self.is_standing() || self.is_read_only()
    }

    /// Handles what is due.
    pub fn tick(&mut self, now: Now) {
        if self.shard_deadline().is_some_and(|at| at <= now.monotonic) {
            self.run(now, |shard, out| shard.tick(now, out));
        }
        while self.deferred.front().is_some_and(|d| d.deadline <= now.monotonic) {
            let late = self.deferred.pop_front().expect("the front was just seen");
            self.finish(late.waiter, Err(CoordinatorError::CoordinatorNotAvailable));
        }
    }

    /// When [`tick`](Self::tick) is wanted next.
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
        let mut batch = (0, 0);
        let mut size = 0;
        for (unwritten, count) in self.unwritten.iter().zip(1..) {
            size += unwritten.record.batch_bytes();
            if batch.0 > 0 && size > self.limits.batch_bytes_max.min(RECORD_BYTES_MAX) {
                break;
            }
            if unwritten.may_split || planted!(SplitEvent) {
                batch = (count, size);
            }
        }
        batch
    }

    /// The size of an event that no batch can hold. Nothing more is appended: the loop must end.
    pub fn oversized_event(&self) -> Option<usize> {
        self.oversized_event
    }

    /// The batch of the last [`next_append`](Self::next_append) is in the log.
    pub fn appended(&mut self, now: Now, appended: Appended) {
        let mut batch = self.appending.take().expect("an append is under way when one ends");
        for (i, key) in batch.keys.drain(..).enumerate() {
            self.live.placed(&key, batch.first_sequence + i as u64, appended.base_offset + i as i64);
        }
        batch.last_offset = appended.last_offset;
        self.end_offset = appended.last_offset + 1;
        self.in_flight.push_back(batch);
        self.advance(now);
    }

    /// The high watermark is now `offset`: everything below it is committed.
    pub fn high_watermark(&mut self, now: Now, offset: i64) {
        self.high_watermark = self.high_watermark.max(offset);
        self.advance(now);
    }

    fn advance(&mut self, now: Now) {
        while self.in_flight.front().is_some_and(|batch| batch.last_offset < self.high_watermark) {
            let batch = self.in_flight.pop_front().expect("the front was just seen");
            self.committed_sequence = batch.end_sequence();
            self.uncommitted_bytes -= batch.bytes;
            for change in batch.changes.iter().flatten() {
                self.run(now, |shard, out| shard.committed(now, change, out));
            }
        }
        self.count();
        while self.deferred.front().is_some_and(|d| d.sequence <= self.committed_sequence) {
            let done = self.deferred.pop_front().expect("the front was just seen");
            self.finish(done.waiter, Ok(()));
        }
    }

    /// The answers given since the last call.
    pub fn take_answers(&mut self) -> Vec<Answer<S::Response>> {
        std::mem::take(&mut self.answers)
    }

    /// Ends the loop, as after loss of leadership: everyone who waits is answered with `error`.
    pub fn end(mut self, error: CoordinatorError) -> Vec<Answer<S::Response>> {
        for deferred in std::mem::take(&mut self.deferred) {
            self.finish(deferred.waiter, Err(error));
        }
        let waiting = std::mem::take(&mut self.outstanding);
        self.answers.extend(waiting.into_iter().map(|request| Answer { request, result: Err(error) }));
        self.answers
    }

    fn is_settled(&self) -> bool {
        self.committed_sequence >= self.loaded_sequence
    }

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
                Written::Change(change) => Unwritten { record: S::encode(&change), change: Some(change), may_split },
                Written::Encoded(record) => Unwritten { record, change: None, may_split },
            });
        }
        self.count();
        self.queue_effects();
        for (request, result, when) in out.answers {
            match when {
                When::Now => self.answer(request, result),
                When::Committed => self.defer(now, Waiter::Request(Answer { request, result })),
            }
        }
        returned
    }

    /// Responds once every record emitted so far is committed.
    fn defer(&mut self, now: Now, waiter: Waiter<S::Response>) {
        if self.committed_sequence >= self.next_sequence || planted!(RespondBeforeCommit) {
            return self.finish(waiter, Ok(()));
        }
        let deadline = now.monotonic + self.limits.write_timeout;
        self.deferred.push_back(Deferred { waiter, sequence: self.next_sequence, deadline });
    }

    fn finish(&mut self, waiter: Waiter<S::Response>, outcome: Result<(), CoordinatorError>) {
        match waiter {
            Waiter::Request(response) => self.answer(response.request, outcome.and(response.result)),
            Waiter::Call(finish) => finish.into_inner()(outcome),
        }
    }

    /// Holds what is not committed, and no more. What the shard writes of its own accord cannot be refused: where there is no room for that, requests are.
    fn count(&mut self) {
        let needed = self.uncommitted_bytes.saturating_sub(OWN_BYTES);
        self.held.try_grow_to(needed);
        self.held.keep(needed);
    }

    fn emit(&mut self, unwritten: Unwritten<S::Change>) {
        self.live.emitted(&unwritten.record, self.next_sequence);
        self.next_sequence += 1;
        self.uncommitted_bytes += unwritten.record.batch_bytes();
        self.unwritten.push_back(unwritten);
    }

    fn answer(&mut self, request: RequestId, result: Result<S::Response, CoordinatorError>) {
        // A late second answer (timed out, then committed) has nobody to go to.
        if self.outstanding.remove(&request) {
            self.answers.push(Answer { request, result });
        }
    }
}
