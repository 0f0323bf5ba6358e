//! The contract between a *shard*, the state machine of one partition of a coordinator's topic, and
//! the event loop around it. An *event* is one call into the shard, such as a request or a timer.

use super::{CoordinatorError, Effects};
use bytes::Bytes;
use rookery_base::clock_guard::ClockGuard;
use rookery_raft::image::MetadataImage;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// One instant on both clocks. Timers use the monotonic clock; records store the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The time since a fixed point in this process. Used for sessions and rebalances.
    pub monotonic: Duration,
    /// Milliseconds since 1970. Used for commit timestamps and retention, which outlive the
    /// process.
    pub unix_ms: i64,
}

/// Identifies a request until its response. The caller of the event loop chooses it, and never
/// reuses it.
pub type RequestId = u64;

/// One encoded record of a coordinator's topic. A record without a value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// Begins with the record type, an i16.
    pub key: Bytes,
    /// Begins with the version of the value, an i16.
    pub value: Option<Bytes>,
}

impl CoordinatorRecord {
    /// Its size in a batch, rounded up: 32 bytes cover the varints.
    pub(super) fn batch_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + 32
    }
}

/// A record of a known type cannot be read. The load stops, because skipping the record would lose
/// acknowledged state.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// Written by a newer version.
    #[error("record type {record_type} has version {version}, which this broker does not know")]
    UnknownVersion {
        /// The type in the key.
        record_type: i16,
        /// The version in the value.
        version: i16,
    },
    /// The record is truncated or invalid.
    #[error("record of type {record_type}: {reason}")]
    Malformed {
        /// The type in the key; -1 if the key is too short to have one.
        record_type: i16,
        /// What is wrong with the record.
        reason: String,
    },
}

/// When a response may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RespondWhen {
    Now,
    Committed,
}

/// The response to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response<R> {
    /// The request that it belongs to.
    pub request: RequestId,
    /// The response, or the error.
    pub result: Result<R, CoordinatorError>,
}

/// One record that an event writes.
#[derive(Debug)]
pub(super) enum OutputRecord<C> {
    Change(C),
    Encoded(CoordinatorRecord),
}

/// The [`Output`] of shard `S`.
pub type ShardOutput<S> = Output<<S as CoordinatorShard>::Change, <S as CoordinatorShard>::Response>;

/// The records and responses of one event.
///
/// The records are appended in one batch, so a failover keeps all of them or none. If they exceed
/// the largest batch (100 MiB), none is written and the shard is reloaded.
#[derive(Debug)]
pub struct Output<C, R> {
    /// The records, each with whether a batch may end after it.
    pub(super) changes: Vec<(OutputRecord<C>, bool)>,
    pub(super) responses: Vec<(RequestId, Result<R, CoordinatorError>, RespondWhen)>,
    pub(super) settled: bool,
    pub(super) is_read_only: bool,
    pub(super) coordinator_epoch: i32,
    pub(super) awaits_commit: bool,
    pub(super) read_prefixes: Vec<Bytes>,
}

impl<C, R> Default for Output<C, R> {
    fn default() -> Self {
        Self {
            changes: Vec::new(),
            responses: Vec::new(),
            settled: true,
            is_read_only: false,
            coordinator_epoch: 0,
            awaits_commit: false,
            read_prefixes: Vec::new(),
        }
    }
}

impl<C, R> Output<C, R> {
    /// Queues the record of a change that the shard has made to its state.
    pub fn write(&mut self, change: C) {
        self.changes.push((OutputRecord::Change(change), false));
    }

    /// Like [`write`](Self::write), for a record that `C` does not cover. It is loaded through
    /// [`CoordinatorShard::replay_record`], and the shard is not notified when it commits.
    pub fn write_record(&mut self, record: CoordinatorRecord) {
        self.changes.push((OutputRecord::Encoded(record), false));
    }

    /// Allows a batch to end here: the records so far are valid without those that follow.
    pub fn allow_split(&mut self) {
        if let Some((_, may_split)) = self.changes.last_mut() {
            *may_split = true;
        }
    }

    /// The leader epoch of the shard's partition. Every later coordinator has a higher one; a
    /// reload keeps it.
    pub fn coordinator_epoch(&self) -> i32 {
        self.coordinator_epoch
    }

    /// Responds at once. The response must report nothing that a failover could undo.
    pub fn respond(&mut self, request: RequestId, response: R) {
        self.responses.push((request, Ok(response), RespondWhen::Now));
    }

    /// Refuses at once.
    pub fn refuse(&mut self, request: RequestId, error: CoordinatorError) {
        self.responses.push((request, Err(error), RespondWhen::Now));
    }

    /// Responds once everything that this event wrote is committed, or at once if it wrote nothing.
    /// A removal needs [`respond_stable`](Self::respond_stable): its retry writes nothing, although
    /// the first attempt may be uncommitted.
    pub fn respond_written(&mut self, request: RequestId, response: R) {
        let when = if self.changes.is_empty() { RespondWhen::Now } else { RespondWhen::Committed };
        self.responses.push((request, Ok(response), when));
    }

    /// Responds once everything written so far, also by earlier events, is committed.
    pub fn respond_stable(&mut self, request: RequestId, response: R) {
        self.responses.push((request, Ok(response), RespondWhen::Committed));
    }

    /// Refuses once everything written so far is committed: for an error that reports as absent
    /// what an uncommitted record may have removed.
    pub(crate) fn refuse_stable(&mut self, request: RequestId, error: CoordinatorError) {
        self.responses.push((request, Err(error), RespondWhen::Committed));
    }

    /// Holds back the result of this [`Access::Read`](crate::Access::Read) until everything written
    /// so far is committed. A read-only shard refuses the call instead.
    pub(crate) fn await_commit(&mut self) {
        self.awaits_commit = true;
    }

    /// Like [`await_commit`](Self::await_commit), for a result that depends only on the keys with
    /// these prefixes. A read-only shard refuses the call only if such a record is uncommitted.
    pub(crate) fn await_commit_of(&mut self, key_prefixes: impl IntoIterator<Item = Bytes>) {
        if self.is_read_only {
            self.read_prefixes.extend(key_prefixes);
        } else {
            self.await_commit();
        }
    }

    /// Whether all records that the log held at the load are known to be committed. Until then, a
    /// record that looks uncommitted may have been acknowledged by the previous coordinator, whose
    /// high watermark was higher (as in KIP-207).
    pub fn is_settled(&self) -> bool {
        self.settled
    }

    /// Whether the log is below min ISR, so that a rebalance could not finish.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// How many changes this event made so far.
    pub fn written(&self) -> usize {
        self.changes.len()
    }
}

/// The state machine of one partition of a coordinator's topic.
///
/// It is deterministic: the same calls give the same state and output. Passing its changes to
/// [`replay`](Self::replay) in order must restore all state that has to survive a failover.
pub trait CoordinatorShard: Send + 'static {
    /// A request to the shard.
    type Request: Send + 'static;
    /// The shard's response.
    type Response: Send + 'static;
    /// One record, decoded.
    type Change: Send + 'static;

    /// Whether the response comes from this coordinator's memory alone, so that it needs a valid
    /// lease. A write needs none: it waits for the followers, which refuse a deposed leader.
    fn only_reads(request: &Self::Request) -> bool;

    /// The approximate size of the records that a request writes, if its client controls that size,
    /// and otherwise 0. With `None`, the request is never refused for lack of memory.
    fn record_bytes(request: &Self::Request) -> Option<usize>;

    /// Encodes a change. It cannot fail: a shard never makes a change that cannot be written.
    fn encode(change: &Self::Change) -> CoordinatorRecord;

    /// Decodes a record of the log. Returns `None` for a record type of a newer version; such a
    /// record stays in the log.
    fn decode(record: &CoordinatorRecord) -> Result<Option<Self::Change>, DecodeError>;

    /// Applies a change from the log during the load.
    fn replay(&mut self, change: &Self::Change);

    /// Replays a record for which [`decode`](Self::decode) returned `None`, and returns whether the
    /// shard knows its type. See [`Output::write_record`].
    fn replay_record(&mut self, _record: &CoordinatorRecord) -> Result<bool, DecodeError> {
        Ok(false)
    }

    /// Called during the load, at most once: records may be lost after those replayed so far.
    fn replay_hole(&mut self) {}

    /// Holds a change of a producer's open transaction until its marker. Called for a batch that
    /// is in the log, while loading and afterwards.
    fn replay_transactional(&mut self, _producer_id: i64, _change: Self::Change) {}

    /// Ends a producer's transaction. On commit, applies and returns each held change whose key
    /// has no later record in effect; they go to [`committed`](Self::committed) with the marker.
    fn replay_marker(&mut self, _producer_id: i64, _commit: bool) -> Vec<Self::Change> {
        Vec::new()
    }

    /// Called when the whole log has been replayed. The shard starts its timers here.
    fn loaded(&mut self, now: Now, out: &mut Output<Self::Change, Self::Response>);

    /// Handles one request. The shard must respond exactly once, through the `out` of this or a
    /// later event.
    fn handle(
        &mut self,
        now: Now,
        request_id: RequestId,
        request: Self::Request,
        out: &mut Output<Self::Change, Self::Response>,
    );

    /// Called when the high watermark has passed a written or replayed change: once for each, in
    /// log order.
    fn committed(&mut self, now: Now, change: &Self::Change, out: &mut Output<Self::Change, Self::Response>);

    /// Handles every deadline that is due.
    fn tick(&mut self, now: Now, out: &mut Output<Self::Change, Self::Response>);

    /// Called when the leadership is confirmed again. For the duration `stopped`, reads were
    /// refused and `tick` was not called.
    ///
    /// No client may time out because its requests were refused. So the shard must restart the
    /// timers that those requests would have reset, and postpone all others by `stopped`.
    fn resumed(&mut self, now: Now, stopped: Duration, out: &mut Output<Self::Change, Self::Response>);

    /// When `tick` must be called next, on the monotonic clock.
    fn next_deadline(&self) -> Option<Duration>;

    /// The current metadata: right after [`loaded`](Self::loaded), then whenever it has changed.
    /// Images may be skipped.
    fn metadata_changed(&mut self, _now: Now, _image: &Arc<MetadataImage>, _out: &mut ShardOutput<Self>) {}

    /// Whether the state still has to be imported from a restore point. Until then, requests get
    /// COORDINATOR_LOAD_IN_PROGRESS.
    fn awaits_import(_image: &MetadataImage) -> bool {
        false
    }

    /// Passes the node's clock guard, which says whether to trust the wall clock, before the load.
    fn set_clock_guard(&mut self, _guard: &ClockGuard) {}

    /// The shard's queue of effects, if it has one. The event loop empties it after every event.
    fn effects(&mut self) -> Option<&mut Effects<Self>>
    where
        Self: Sized,
    {
        None
    }
}

/// Makes the empty shard of a partition, before each load.
pub trait ShardFactory<S>: Send + Sync + 'static {
    /// Creates a shard with the state of an empty log.
    fn create(&self, partition: i32) -> S;
}

impl<S, F: Fn(i32) -> S + Send + Sync + 'static> ShardFactory<S> for F {
    fn create(&self, partition: i32) -> S {
        self(partition)
    }
}
