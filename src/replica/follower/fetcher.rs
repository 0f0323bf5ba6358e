//! The follower's state machine for one replication stream: decides what to request next from one
//! leader broker. No I/O, no clock.
//!
//! One fetcher carries all partitions that this broker follows on that leader. At most one fetch is
//! in flight.
//!
//! | partition state | meaning | ends when |
//! |---|---|---|
//! | *changed* | it is new or its position moved, so the next request lists it | the request is built |
//! | *settled* | the leader's session has its position, so requests omit it | records, a divergence or an error arrive |
//! | *busy* | a response is being applied (append, truncation, restart) | [`Fetcher::moved`] is called |
//! | *copying* | its next records come from the copy stream (`copies`) | that request completes or is cancelled |
//! | *resting* | paused after an error from the leader or the local log ([`Fetcher::stuck`]), or throttled ([`Fetcher::hold`]) | the pause ends, or newer metadata restarts it |
//!
//! A position has two offsets: `fetch_offset` is the log end, and `synced` is the end of what is on
//! disk. The next fetch may be sent as soon as the records are queued for writing (`fetch_task`
//! decides when), so both disks and the network work in parallel. If the write completes while that
//! fetch is parked at the leader, a progress message reports the new `synced`.
//!
//! A progress message without offsets is a *call-back*: it makes the leader respond to the parked
//! fetch now. A partition with a new leader epoch, or at the end of its pause, then need not wait
//! for the long poll to expire.
//!
//! # Invariants
//!
//! * A position belongs to one leader epoch. Responses and sync reports for another are dropped.
//! * A commit is reported only once, so no position that was read before it may replace its offset.
//!   Nor may the result of a response from before the last [`Fetcher::start`] replace its position.
//! * A synced offset is read under the fetcher's lock. No truncation and append can come between.
//! * A lost connection or a rejected fetch discards the whole session, and the following requests
//!   list every partition again.

mod copies;
pub(super) mod log_starts;

use super::pauses::Pauses;
use crate::error::{CORRUPT_MESSAGE, KAFKA_STORAGE_ERROR, OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::message::{
    COPY_REQUIRED, DivergingEpoch, FetchPartition, FetchedPartition, ReplicaFetchRequest, ReplicaFetchResponse,
    ReplicaProgress, SessionTurn,
};
use crate::table::PartitionMap;
use bytes::Bytes;
use copies::{Copies, Schedule};
use log_starts::LogStarts;
use rookery_base::backoff::Backoff;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage::OffsetAndEpoch;
use std::collections::BTreeSet;
use std::time::Duration;

/// Bytes per response for a throttled partition. Small, because records that producers wait for
/// share the response and the commit that follows it.
const THROTTLED_BYTES: u32 = 256 << 10;
/// Partitions that one request adds to the session. A leader that had to check tens of thousands at
/// once could miss the timeout, and would then get the same request again.
const ADDED_MAX: usize = 1024;

/// The size limits and backoffs of a fetcher.
#[derive(Debug, Clone)]
pub struct FetcherConfig {
    /// How long the leader may park a fetch (`replica.fetch.wait.max.ms`).
    pub max_wait: Duration,
    /// Maximum bytes per response (`replica.fetch.response.max.bytes`).
    pub max_bytes: u32,
    /// The share of `memory.budget` for all responses in flight to and from this broker.
    pub memory_bytes: usize,
    /// Maximum bytes per partition in a response (`replica.fetch.max.bytes`).
    pub partition_max_bytes: u32,
    /// The pause after a failure (`replica.fetch.backoff.ms`). It doubles up to `backoff_max` while
    /// the failures continue.
    pub backoff: Duration,
    /// The longest pause.
    pub backoff_max: Duration,
}

impl FetcherConfig {
    fn new_backoff(&self) -> Backoff {
        Backoff::new(self.backoff, self.backoff_max)
    }
}

impl Default for FetcherConfig {
    fn default() -> Self {
        Self {
            max_wait: Duration::from_millis(500),
            max_bytes: 10 << 20,
            memory_bytes: 64 << 20,
            partition_max_bytes: 8 << 20,
            backoff: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
        }
    }
}

/// The offsets of a follower's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// The log end offset, where the next fetch starts.
    pub fetch_offset: i64,
    /// The end of the records that are on disk.
    pub synced: i64,
    /// The epoch of the last record, even if it is deleted. `NONE` if the log does not know it.
    pub last_epoch: LeaderEpoch,
    /// The log start, without an advance that is not on disk yet.
    pub log_start: i64,
}

impl FetchPosition {
    /// The log's end.
    pub fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch { offset: self.fetch_offset, epoch: self.last_epoch }
    }
}

/// What the caller must do to a log, provided that it still ends at `expected_end`. The caller
/// reports the result with [`Fetcher::moved`] or [`Fetcher::stuck`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchEvent {
    /// Append these batches (if any), then adopt the leader's high watermark and log start.
    Records {
        /// The partition.
        id: TopicIdPartition,
        /// The leader epoch of the request.
        leader_epoch: LeaderEpoch,
        /// The follower's log end in the request.
        expected_end: OffsetAndEpoch,
        /// Whole batches, starting at `expected_end`.
        batches: Vec<Bytes>,
        /// The leader's high watermark.
        high_watermark: i64,
        /// The leader's log start.
        log_start: i64,
    },
    /// The log has diverged from the leader's: truncate it (KIP-101, KIP-279, KIP-595).
    Diverged {
        /// The partition.
        id: TopicIdPartition,
        /// The leader epoch of the request.
        leader_epoch: LeaderEpoch,
        /// The follower's log end in the request.
        expected_end: OffsetAndEpoch,
        /// The diverging epoch and its end offset in the leader's log.
        diverging: DivergingEpoch,
    },
    /// The fetch offset is outside the leader's log.
    OutOfRange {
        /// The partition.
        id: TopicIdPartition,
        /// The leader epoch of the request.
        leader_epoch: LeaderEpoch,
        /// The follower's log end in the request.
        expected_end: OffsetAndEpoch,
        /// The leader's log start.
        log_start: i64,
    },
}

#[derive(Debug, Clone)]
struct FetchState {
    leader_epoch: LeaderEpoch,
    position: FetchPosition,
    /// The leader's session knows this partition.
    in_session: bool,
    /// The log end last sent to the leader. A response is applied only if the log still ends there.
    /// If it was reopened without its unsynced tail, appending the response would leave a gap.
    sent_end: Option<OffsetAndEpoch>,
    busy: bool,
    /// The highest offset synced while a response, even one without records, is being applied;
    /// otherwise `None`. The position passed to [`Fetcher::moved`] may predate that sync.
    synced_meanwhile: Option<i64>,
    /// Set while applying responses to the log keeps failing.
    stuck: Option<RetryState>,
    /// Paused by [`Fetcher::hold`]. Not even the synced offset is reported until the pause ends.
    held: bool,
    /// See [`FetchPartition::has_space`].
    has_space: bool,
    /// The byte limit in the last fetch that listed it.
    max_bytes: u32,
    /// From its first copy until the fetch stream brings records.
    schedule: Option<Schedule>,
}

impl FetchState {
    fn request(&self, id: TopicIdPartition) -> FetchPartition {
        FetchPartition {
            id,
            leader_epoch: self.leader_epoch,
            fetch_offset: self.position.fetch_offset,
            synced: self.position.synced,
            last_fetched_epoch: self.position.last_epoch,
            log_start: self.position.log_start,
            max_bytes: self.max_bytes,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct RetryState {
    since: Duration,
    backoff: Backoff,
}

/// The follower's side of one replication stream.
#[derive(Debug)]
pub struct Fetcher {
    cluster: ClusterId,
    broker: NodeId,
    broker_epoch: BrokerEpoch,
    config: FetcherConfig,
    session: SessionTurn,
    partitions: PartitionMap<FetchState>,
    changed: BTreeSet<TopicIdPartition>,
    /// Changed partitions that are not in the session, and did not fit into a request yet.
    deferred: BTreeSet<TopicIdPartition>,
    resting: Pauses,
    forgotten: BTreeSet<TopicIdPartition>,
    /// Partitions whose synced offset has advanced since the fetch in flight was sent.
    unreported_syncs: BTreeSet<TopicIdPartition>,
    /// Partitions that were started or stopped while a response was being applied to them.
    overtaken: BTreeSet<TopicIdPartition>,
    in_flight: Option<SessionTurn>,
    /// The fetch for which a call-back was sent.
    called_back: Option<SessionTurn>,
    backoff: Backoff,
    paused_until: Option<Duration>,
    log_starts: LogStarts,
    copies: Copies,
}

impl Fetcher {
    /// Creates a fetcher for the follower `broker` in its current broker epoch.
    pub fn new(cluster: ClusterId, broker: NodeId, broker_epoch: BrokerEpoch, config: FetcherConfig) -> Self {
        Self {
            cluster,
            broker,
            broker_epoch,
            backoff: config.new_backoff(),
            config,
            session: SessionTurn::default(),
            partitions: PartitionMap::default(),
            changed: BTreeSet::new(),
            deferred: BTreeSet::new(),
            resting: Pauses::default(),
            forgotten: BTreeSet::new(),
            unreported_syncs: BTreeSet::new(),
            overtaken: BTreeSet::new(),
            in_flight: None,
            called_back: None,
            paused_until: None,
            log_starts: LogStarts::default(),
            copies: Copies::default(),
        }
    }

    /// Follows a partition in `leader_epoch` from now on; replaces an older epoch of it.
    pub fn start(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, position: FetchPosition) {
        let in_session = self.partitions.get(&id).is_some_and(|state| state.in_session) || self.forgotten.remove(&id);
        if self.state(id, leader_epoch).is_none() {
            self.log_starts.cancel(id);
        }
        self.overtake(id);
        self.partitions.insert(
            id,
            FetchState {
                leader_epoch,
                position,
                in_session,
                sent_end: None,
                busy: false,
                synced_meanwhile: None,
                stuck: None,
                held: false,
                has_space: true,
                max_bytes: 0,
                schedule: None,
            },
        );
        self.resting.remove(&id);
        self.copies.cancel(id);
        self.changed.insert(id);
    }

    /// Stops following a partition.
    pub fn stop(&mut self, id: TopicIdPartition) {
        self.overtake(id);
        if self.partitions.remove(&id).is_some_and(|state| state.in_session) {
            self.forgotten.insert(id);
        }
        self.changed.remove(&id);
        self.deferred.remove(&id);
        self.resting.remove(&id);
        self.unreported_syncs.remove(&id);
        self.copies.cancel(id);
        self.log_starts.cancel(id);
    }

    /// If a response is being applied to the partition, makes `set_position` ignore its result.
    fn overtake(&mut self, id: TopicIdPartition) {
        if self.partitions.get(&id).is_some_and(|state| state.synced_meanwhile.is_some()) {
            self.overtaken.insert(id);
        }
    }

    /// Sets whether to request a followed partition's records; see [`FetchPartition::has_space`].
    pub fn set_has_space(&mut self, id: TopicIdPartition, has_space: bool) {
        let Some(state) = self.partitions.get_mut(&id).filter(|state| state.has_space != has_space) else { return };
        state.has_space = has_space;
        self.copies.cancel(id);
        self.mention(id);
    }

    /// Includes a partition in the next request although its position has not changed.
    pub(crate) fn mention(&mut self, id: TopicIdPartition) {
        // A busy or resting partition is listed anyway when it leaves that state.
        if self.partitions.get(&id).is_some_and(|state| !state.busy) && !self.resting.contains(&id) {
            self.changed.insert(id);
        }
    }

    /// Whether a partition's records are requested, or `None` if it is not followed.
    #[cfg(test)]
    pub(crate) fn has_space(&self, id: TopicIdPartition) -> Option<bool> {
        self.partitions.get(&id).map(|state| state.has_space)
    }

    /// Whether nothing is followed here.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// How many partitions are followed here.
    pub fn len(&self) -> usize {
        self.partitions.len()
    }

    /// Continues from `position` after a response was applied. Returns whether the partition had
    /// been stuck.
    pub fn moved(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, position: FetchPosition) -> bool {
        self.set_position(id, leader_epoch, position);
        self.state(id, leader_epoch).is_some_and(|state| state.stuck.take().is_some())
    }

    /// Pauses a partition whose response could not be applied, with exponential backoff. Fetching
    /// then continues from `position`, if given. Returns how long the partition has been stuck
    /// (zero at the first failure), or `None` if it is not followed in `leader_epoch`.
    pub fn stuck(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        position: Option<FetchPosition>,
        now: Duration,
    ) -> Option<Duration> {
        if let Some(position) = position {
            self.set_position(id, leader_epoch, position);
        }
        let backoff = self.config.new_backoff();
        let stuck = self.state(id, leader_epoch)?.stuck.get_or_insert(RetryState { since: now, backoff });
        let since = stuck.since;
        let pause = stuck.backoff.next_delay();
        self.rest_for(id, leader_epoch, now + pause);
        Some(now.saturating_sub(since))
    }

    /// Pauses a partition until `until`.
    pub fn hold(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, until: Duration) {
        self.rest_for(id, leader_epoch, until);
        if let Some(state) = self.state(id, leader_epoch) {
            state.held = true;
        }
    }

    /// Ends every pause that [`hold`](Self::hold) began.
    pub fn release_held(&mut self, now: Duration) {
        let held: Vec<_> =
            self.partitions.iter().filter(|(_, s)| s.held).map(|(id, s)| (*id, s.leader_epoch)).collect();
        held.into_iter().for_each(|(id, leader_epoch)| self.rest_for(id, leader_epoch, now));
    }

    fn set_position(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, position: FetchPosition) {
        if !self.overtaken.remove(&id)
            && let Some(state) = self.state(id, leader_epoch)
        {
            let synced = position.synced.max(state.synced_meanwhile.take().unwrap_or(-1));
            let position = FetchPosition { synced: synced.min(position.fetch_offset), ..position };
            let must_be_listed = state.busy || !state.in_session || position != state.position;
            state.busy = false;
            state.position = position;
            if must_be_listed {
                self.changed.insert(id);
            }
        }
    }

    /// Records that the log is on disk up to `synced`. Read that offset while you hold the fetcher:
    /// an older one may predate a truncation, and would then cover records that are not on disk.
    pub fn synced(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, synced: i64) {
        let in_flight = self.in_flight.is_some();
        if let Some(state) = self.state(id, leader_epoch)
            && synced > state.position.synced
        {
            state.synced_meanwhile = state.synced_meanwhile.map(|meanwhile| meanwhile.max(synced));
            state.position.synced = synced.min(state.position.fetch_offset);
            let sent_by_request = !in_flight || state.busy || !state.in_session;
            if state.held {
                // The first request after the pause reports it.
            } else if sent_by_request {
                self.changed.insert(id);
            } else {
                self.unreported_syncs.insert(id);
            }
        }
    }

    /// Pauses the partition for one backoff.
    fn rest(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, now: Duration) {
        self.rest_for(id, leader_epoch, now + self.config.backoff);
    }

    /// Leaves the partition out of requests until `until`.
    fn rest_for(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch, until: Duration) {
        if let Some(state) = self.state(id, leader_epoch) {
            state.busy = false;
            self.changed.remove(&id);
            self.deferred.remove(&id);
            self.copies.cancel(id);
            self.resting.insert(id, until);
        }
    }

    /// The next fetch. `None` while one is in flight, during a backoff, or with nothing to fetch.
    pub fn next_request(&mut self, now: Duration) -> Option<ReplicaFetchRequest> {
        if self.in_flight.is_some() || self.paused_until.is_some_and(|until| now < until) {
            return None;
        }
        self.paused_until = None;
        while let Some(id) = self.resting.pop_ended(now) {
            self.changed.insert(id);
        }
        self.limit_additions();
        let nothing_requested = self.changed.is_empty() && !self.partitions.values().any(|state| state.in_session);
        if self.partitions.is_empty() || nothing_requested {
            return None;
        }
        let changed: Vec<_> = std::mem::take(&mut self.changed)
            .into_iter()
            .filter_map(|id| {
                self.unreported_syncs.remove(&id);
                let state = self.partitions.get_mut(&id)?;
                let portion = if state.held { THROTTLED_BYTES } else { u32::MAX };
                (state.in_session, state.held) = (true, false);
                state.sent_end = Some(state.position.end());
                state.max_bytes = if state.has_space { self.config.partition_max_bytes.clamp(1, portion) } else { 0 };
                Some(state.request(id))
            })
            .collect();
        self.in_flight = Some(self.session);
        let max_wait = if self.deferred.is_empty() { self.config.max_wait } else { Duration::ZERO };
        Some(ReplicaFetchRequest {
            cluster: self.cluster,
            broker: self.broker,
            broker_epoch: self.broker_epoch,
            session: self.session,
            max_wait_ms: u32::try_from(max_wait.as_millis()).unwrap_or(u32::MAX),
            max_bytes: self.config.max_bytes,
            changed,
            forgotten: std::mem::take(&mut self.forgotten).into_iter().collect(),
        })
    }

    /// Leaves at most [`ADDED_MAX`] partitions in `changed` that are not in the session.
    fn limit_additions(&mut self) {
        if self.deferred.is_empty() && self.changed.len() <= ADDED_MAX {
            return;
        }
        let is_new = |id: &TopicIdPartition| self.partitions.get(id).is_some_and(|state| !state.in_session);
        self.deferred.extend(self.changed.extract_if(.., is_new));
        self.changed.extend(std::iter::from_fn(|| self.deferred.pop_first()).take(ADDED_MAX));
    }

    /// The progress message for the parked fetch: the offsets synced since it was sent. If there
    /// are none but a partition waits for the next request, returns a call-back, once per fetch.
    pub fn next_progress(&mut self, now: Duration) -> Option<ReplicaProgress> {
        // The first fetch of a session is never parked, and has no session id yet.
        let session = self.in_flight.filter(|turn| turn.id != 0)?;
        if self.unreported_syncs.is_empty() {
            let waits = !self.changed.is_empty() || self.resting.first_end().is_some_and(|until| until <= now);
            if !waits || self.called_back == Some(session) {
                return None;
            }
            self.called_back = Some(session);
        }
        let synced = std::mem::take(&mut self.unreported_syncs)
            .into_iter()
            .filter_map(|id| self.partitions.get(&id).map(|state| (id, state.leader_epoch, state.position.synced)))
            .collect();
        Some(ReplicaProgress { broker: self.broker, broker_epoch: self.broker_epoch, session, synced })
    }

    /// Repeats a progress message that was lost, arrived before its fetch, or was overtaken by the
    /// next fetch. The offsets go into a new progress message if a fetch is in flight, and
    /// otherwise into the next fetch.
    pub fn progress_lost(&mut self, progress: &ReplicaProgress) {
        if self.in_flight == Some(progress.session) && progress.synced.is_empty() {
            self.called_back = None;
        }
        let in_flight = self.in_flight.is_some();
        for (id, ..) in &progress.synced {
            match self.partitions.get(id) {
                Some(state) if in_flight && state.in_session => self.unreported_syncs.insert(*id),
                Some(state) if !state.busy => self.changed.insert(*id),
                // A busy partition is listed in the next request anyway.
                _ => false,
            };
        }
    }

    /// Handles the response to the fetch in flight, and returns the changes to apply to the logs.
    pub fn on_response(&mut self, response: ReplicaFetchResponse, now: Duration) -> Vec<FetchEvent> {
        let Some(turn) = self.in_flight.take() else { return Vec::new() };
        // Earlier responses have been applied, with or without a result.
        self.overtaken.clear();
        if response.error != 0 {
            self.lose_session();
            // Reopen a lost session at once. Back off after any other error.
            let only_session = response.error == ReplicaError::FetchSessionNotFound.kafka_code()
                || response.error == ReplicaError::InvalidFetchSessionEpoch.kafka_code();
            if !(only_session && turn.epoch > 0) {
                self.pause(now);
            }
            return Vec::new();
        }
        self.backoff.reset();
        self.session = SessionTurn { id: response.session_id, epoch: turn.epoch.wrapping_add(1).max(1) };
        // The next request carries the synced offsets that no progress message has reported.
        let unreported_syncs = std::mem::take(&mut self.unreported_syncs);
        self.changed.extend(unreported_syncs);
        response.partitions.into_iter().filter_map(|partition| self.on_partition(partition, now)).collect()
    }

    fn on_partition(&mut self, partition: FetchedPartition, now: Duration) -> Option<FetchEvent> {
        let FetchedPartition { id, leader_epoch: response_epoch, high_watermark, log_start, .. } = partition;
        let state = self.partitions.get_mut(&id)?;
        let leader_epoch = state.leader_epoch;
        let expected_end = state.position.end();
        if state.sent_end != Some(expected_end) {
            // The partition was restarted or copied after the request, and will be listed again.
            return None;
        }
        if partition.error != COPY_REQUIRED {
            self.copies.cancel(id);
        } else if response_epoch != leader_epoch
            || !state.has_space
            || self.resting.contains(&id)
            || !self.copies.queue(id, now)
        {
            // In each case a later fetch lists the partition.
            return None;
        }
        if partition.error == OFFSET_OUT_OF_RANGE && response_epoch == leader_epoch {
            state.busy = true;
            state.synced_meanwhile = Some(-1);
            return Some(FetchEvent::OutOfRange { id, leader_epoch, expected_end, log_start });
        }
        if partition.error == KAFKA_STORAGE_ERROR || partition.error == CORRUPT_MESSAGE {
            // The leader must repair its log first, which takes time.
            self.rest_for(id, leader_epoch, now + self.config.backoff_max);
            return None;
        }
        if partition.error != 0 && partition.error != COPY_REQUIRED {
            self.rest(id, leader_epoch, now);
            return None;
        }
        if response_epoch != leader_epoch {
            // The response predates the last `start`, which has put the partition in `changed`.
            return None;
        }
        if !partition.batches.is_empty() {
            state.schedule = None;
        }
        // After sending records or a divergence, the leader waits for a new position. After sending
        // only a high watermark, it does not.
        state.busy = partition.diverging.is_some() || !partition.batches.is_empty();
        state.synced_meanwhile = Some(-1);
        Some(match partition.diverging {
            Some(diverging) => FetchEvent::Diverged { id, leader_epoch, expected_end, diverging },
            None => FetchEvent::Records {
                id,
                leader_epoch,
                expected_end,
                batches: partition.batches,
                high_watermark,
                log_start,
            },
        })
    }

    /// Handles a connection failure or a timeout of the fetch in flight.
    pub fn on_failure(&mut self, now: Duration) {
        self.in_flight = None;
        self.lose_session();
        self.pause(now);
    }

    /// When the next pause ends, after which [`next_request`](Self::next_request) or
    /// [`next_progress`](Self::next_progress) has something to send.
    pub fn next_due(&self) -> Option<Duration> {
        let rested = || self.resting.first_end();
        match self.in_flight {
            _ if self.partitions.is_empty() => None,
            None => self.paused_until.or_else(rested),
            Some(turn) if turn.id == 0 || self.called_back == Some(turn) => None,
            Some(_) => rested(),
        }
    }

    fn pause(&mut self, now: Duration) {
        self.paused_until = Some(now + self.backoff.next_delay());
    }

    /// Discards the session, so that the next requests open one and list every partition again.
    fn lose_session(&mut self) {
        self.session = SessionTurn::default();
        // A restarted leader may issue the same session id again.
        self.called_back = None;
        self.forgotten.clear();
        self.unreported_syncs.clear();
        for (id, state) in &mut self.partitions {
            state.sent_end = None;
            self.copies.cancel(*id);
            // The others already wait to be added, so a dead leader's retries stay cheap.
            if std::mem::take(&mut state.in_session) && !state.busy && !self.resting.contains(id) {
                self.changed.insert(*id);
            }
        }
    }

    /// The partition's state, if it is followed in `leader_epoch`.
    fn state(&mut self, id: TopicIdPartition, leader_epoch: LeaderEpoch) -> Option<&mut FetchState> {
        self.partitions.get_mut(&id).filter(|state| state.leader_epoch == leader_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicId;

    pub(super) const A: TopicIdPartition = TopicIdPartition { topic_id: TopicId::NONE, partition: 0 };
    pub(super) const B: TopicIdPartition = TopicIdPartition { topic_id: TopicId::NONE, partition: 1 };
    pub(super) const EPOCH: LeaderEpoch = LeaderEpoch(3);

    pub(super) fn at(fetch_offset: i64, synced: i64) -> FetchPosition {
        FetchPosition { fetch_offset, synced, last_epoch: LeaderEpoch(2), log_start: 0 }
    }

    pub(super) fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    pub(super) fn fetcher() -> Fetcher {
        let mut fetcher = Fetcher::new(ClusterId::NONE, NodeId(2), BrokerEpoch(5), FetcherConfig::default());
        fetcher.start(A, EPOCH, at(10, 10));
        fetcher.start(B, EPOCH, at(0, 0));
        fetcher
    }

    pub(super) fn answer(partitions: Vec<FetchedPartition>) -> ReplicaFetchResponse {
        ReplicaFetchResponse { error: 0, session_id: 77, partitions }
    }

    pub(super) fn records(id: TopicIdPartition) -> FetchedPartition {
        FetchedPartition {
            id,
            error: 0,
            leader_epoch: EPOCH,
            high_watermark: 9,
            log_start: 0,
            diverging: None,
            batches: vec![Bytes::from_static(b"batch")],
        }
    }

    #[test]
    fn a_large_session_is_built_in_parts_that_do_not_delay_its_members() {
        let mut fetcher = fetcher();
        for partition in 2..2 * ADDED_MAX as i32 + 5 {
            fetcher.start(TopicIdPartition { partition, ..A }, EPOCH, at(0, 0));
        }
        for _ in 0..2 {
            let mut mentioned = BTreeSet::new();
            for expected in [(ADDED_MAX, 0), (ADDED_MAX + 1, 0), (6, 500)] {
                fetcher.mention(A);
                let request = fetcher.next_request(ms(1000)).expect("due");
                assert_eq!((request.changed.len(), request.max_wait_ms), expected);
                mentioned.extend(request.changed.iter().map(|partition| partition.id));
                fetcher.on_response(answer(vec![]), ms(1000));
            }
            assert_eq!(mentioned.len(), fetcher.len());
            fetcher.lose_session();
        }
    }

    #[test]
    fn a_session_that_is_lost_while_it_is_built_is_rebuilt_whole() {
        let mut fetcher = fetcher();
        for partition in 2..2 * ADDED_MAX as i32 {
            fetcher.start(TopicIdPartition { partition, ..A }, EPOCH, at(0, 0));
        }
        fetcher.next_request(ms(0)).expect("due");
        fetcher.on_failure(ms(0));
        let mut mentioned = BTreeSet::new();
        for _ in 0..2 {
            mentioned.extend(fetcher.next_request(ms(1000)).expect("due").changed.iter().map(|partition| partition.id));
            fetcher.on_response(answer(vec![]), ms(1000));
        }
        assert_eq!(mentioned.len(), fetcher.len());
    }

    #[test]
    fn settled_partitions_are_not_mentioned_again() {
        let mut fetcher = fetcher();
        let first = fetcher.next_request(ms(0)).expect("due");
        assert_eq!((first.session, first.changed.len()), (SessionTurn { id: 0, epoch: 0 }, 2));
        assert_eq!(fetcher.next_request(ms(0)), None, "one in flight");
        let events = fetcher.on_response(answer(vec![records(A)]), ms(1));
        assert!(matches!(&events[..], [FetchEvent::Records { id: A, high_watermark: 9, .. }]));
        fetcher.moved(A, EPOCH, at(15, 10));
        let second = fetcher.next_request(ms(1)).expect("due");
        assert_eq!(second.session, SessionTurn { id: 77, epoch: 1 });
        assert_eq!(second.changed.iter().map(|p| (p.id, p.fetch_offset, p.synced)).collect::<Vec<_>>(), [(A, 15, 10)]);
        fetcher.on_response(answer(vec![]), ms(500));
        assert!(fetcher.next_request(ms(500)).expect("a poll").changed.is_empty());
    }

    #[test]
    fn progress_is_said_while_a_fetch_is_parked_and_by_the_fetch_otherwise() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        fetcher.moved(A, EPOCH, at(15, 10));
        assert_eq!(fetcher.next_progress(ms(1)), None, "nothing is in flight");
        fetcher.next_request(ms(1));
        fetcher.synced(A, EPOCH, 15);
        let progress = fetcher.next_progress(ms(1)).expect("synced while parked");
        assert_eq!(progress.session, SessionTurn { id: 77, epoch: 1 });
        assert_eq!(progress.synced, [(A, EPOCH, 15)]);
        assert_eq!(fetcher.next_progress(ms(1)), None);
        fetcher.synced(A, LeaderEpoch(2), 99);
        assert_eq!(fetcher.next_progress(ms(1)), None, "a commit of an older epoch");
    }

    /// Otherwise every acks=all append to the partition would wait for the leader's `max_wait`.
    #[test]
    fn progress_that_another_fetch_overtook_is_said_again_at_once() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        fetcher.moved(A, EPOCH, at(15, 10));
        fetcher.next_request(ms(1));
        fetcher.synced(A, EPOCH, 15);
        let overtaken = fetcher.next_progress(ms(1)).expect("synced while parked");
        fetcher.on_response(answer(vec![records(B)]), ms(2));
        fetcher.moved(B, EPOCH, at(5, 0));
        fetcher.next_request(ms(2));
        fetcher.progress_lost(&overtaken);
        let again = fetcher.next_progress(ms(2)).expect("said again");
        assert_eq!((again.session.epoch, &again.synced[..]), (2, &[(A, EPOCH, 15)][..]));
        // With no fetch in flight, the next request carries the offset.
        fetcher.on_response(answer(vec![]), ms(3));
        fetcher.progress_lost(&again);
        assert_eq!(fetcher.next_request(ms(3)).expect("due").changed[0].synced, 15);
    }

    #[test]
    fn records_on_disk_before_they_were_said_to_be_queued_are_synced() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        // The commit thread overtakes the task that queued the records. It reports only once.
        fetcher.synced(A, EPOCH, 15);
        fetcher.moved(A, EPOCH, at(15, 10));
        assert_eq!(fetcher.next_request(ms(1)).expect("due").changed[0].synced, 15);
        // An offset synced before a truncation is capped at the new log end.
        fetcher.on_response(answer(vec![records(A)]), ms(2));
        fetcher.synced(A, EPOCH, 20);
        fetcher.moved(A, EPOCH, at(12, 12));
        assert_eq!(fetcher.next_request(ms(2)).expect("due").changed[0].synced, 12);
    }

    #[test]
    fn a_result_from_before_a_start_replaces_neither_its_position_nor_a_commit() {
        let reopened = FetchPosition { last_epoch: LeaderEpoch(1), ..at(15, 15) };
        for (started, commit, expected) in [(at(15, 10), Some(15), at(15, 15)), (reopened, None, reopened)] {
            let mut fetcher = fetcher();
            fetcher.next_request(ms(0));
            fetcher.on_response(answer(vec![records(A)]), ms(1));
            fetcher.start(A, EPOCH, started);
            if let Some(synced) = commit {
                fetcher.synced(A, EPOCH, synced);
            }
            fetcher.moved(A, EPOCH, at(15, 10));
            let sent = fetcher.next_request(ms(1)).expect("due").changed[0];
            assert_eq!((sent.synced, sent.last_fetched_epoch), (expected.synced, expected.last_epoch));
        }
    }

    #[test]
    fn a_result_from_before_a_stop_does_not_replace_the_next_position() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        fetcher.stop(A);
        fetcher.start(A, EPOCH, at(15, 15));
        fetcher.moved(A, EPOCH, at(15, 10));
        assert_eq!(fetcher.next_request(ms(1)).expect("due").changed[0].synced, 15);
    }

    #[test]
    fn an_overtaken_response_without_a_result_does_not_cost_the_next_result() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        fetcher.start(A, EPOCH, at(10, 10));
        fetcher.next_request(ms(1));
        fetcher.on_response(answer(vec![records(A)]), ms(2));
        fetcher.moved(A, EPOCH, at(15, 10));
        assert_eq!(fetcher.next_request(ms(2)).expect("due").changed[0].fetch_offset, 15);
    }

    #[test]
    fn a_position_counts_without_a_response() {
        let mut fetcher = fetcher();
        fetcher.moved(A, EPOCH, at(15, 12));
        let sent = fetcher.next_request(ms(0)).expect("due").changed[0];
        assert_eq!((sent.fetch_offset, sent.synced), (15, 12));
    }

    #[test]
    fn a_commit_during_a_response_without_records_is_reported() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![records(A)]), ms(1));
        fetcher.moved(A, EPOCH, at(15, 10));
        fetcher.next_request(ms(1));
        // The task reads its position (15, 10), the commit completes, and then the task reports the
        // outdated position.
        fetcher.on_response(answer(vec![FetchedPartition { batches: vec![], ..records(A) }]), ms(2));
        fetcher.synced(A, EPOCH, 15);
        fetcher.moved(A, EPOCH, at(15, 10));
        assert_eq!(fetcher.next_request(ms(2)).expect("due").changed[0].synced, 15);
    }

    #[test]
    fn a_partition_that_is_new_does_not_wait_for_the_parked_fetch() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![]), ms(1));
        let parked = fetcher.next_request(ms(1)).expect("due");
        assert_eq!(fetcher.next_progress(ms(1)), None, "nothing to mention");
        fetcher.start(A, LeaderEpoch(4), at(10, 10));
        let call = fetcher.next_progress(ms(2)).expect("A has a new term to mention");
        assert_eq!((call.session, call.synced.len()), (parked.session, 0));
        assert_eq!(fetcher.next_progress(ms(2)), None, "once");
        fetcher.progress_lost(&call);
        assert_eq!(fetcher.next_progress(ms(3)), Some(call), "it came before its fetch");
        fetcher.on_response(answer(vec![]), ms(4));
        assert_eq!(fetcher.next_request(ms(4)).expect("due").changed[0].id, A);
    }

    #[test]
    fn a_partition_that_has_rested_does_not_wait_for_the_parked_fetch() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        let refused =
            FetchedPartition { error: ReplicaError::NotLeaderOrFollower.kafka_code(), batches: vec![], ..records(B) };
        fetcher.on_response(answer(vec![refused]), ms(1));
        fetcher.next_request(ms(1)).expect("A goes on");
        assert_eq!(fetcher.next_due(), Some(ms(21)));
        assert_eq!(fetcher.next_progress(ms(20)), None);
        assert!(fetcher.next_progress(ms(21)).is_some_and(|call| call.synced.is_empty()));
        assert_eq!(fetcher.next_due(), None, "its answer comes next");
    }

    #[test]
    fn a_call_back_in_a_lost_session_does_not_suppress_the_next_one() {
        let mut fetcher = fetcher();
        for now in [ms(0), ms(1000)] {
            fetcher.next_request(now).expect("it opens a session");
            fetcher.on_response(answer(vec![]), now);
            fetcher.next_request(now).expect("it is parked");
            fetcher.start(B, EPOCH, at(0, 0));
            assert!(fetcher.next_progress(now).is_some(), "{now:?}");
            fetcher.on_failure(now);
        }
    }

    #[test]
    fn a_lost_connection_loses_the_session_and_pauses_longer_each_time() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_failure(ms(0));
        assert_eq!(fetcher.next_request(ms(19)), None);
        assert_eq!(fetcher.next_due(), Some(ms(20)));
        assert_eq!(fetcher.next_request(ms(20)).expect("due").changed.len(), 2);
        fetcher.on_failure(ms(20));
        assert_eq!(fetcher.next_due(), Some(ms(60)));
    }

    #[test]
    fn an_unknown_session_is_opened_anew_at_once() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.on_response(answer(vec![]), ms(1));
        fetcher.next_request(ms(1));
        fetcher.on_response(ReplicaFetchResponse::refused(&ReplicaError::FetchSessionNotFound), ms(2));
        let again = fetcher.next_request(ms(2)).expect("at once");
        assert_eq!((again.session, again.changed.len()), (SessionTurn::default(), 2));
    }

    #[test]
    fn a_refused_partition_rests_and_the_others_go_on() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        let refused =
            FetchedPartition { error: ReplicaError::UnknownLeaderEpoch.kafka_code(), batches: vec![], ..records(B) };
        assert!(fetcher.on_response(answer(vec![refused]), ms(1)).is_empty());
        assert!(fetcher.next_request(ms(1)).expect("A goes on").changed.is_empty());
        fetcher.on_response(answer(vec![]), ms(30));
        assert_eq!(fetcher.next_request(ms(30)).expect("due").changed[0].id, B);
    }

    #[test]
    fn a_log_that_keeps_failing_is_retried_with_exponential_backoff() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        let (mut now, mut pauses) = (ms(1), Vec::new());
        for n in 0..8 {
            assert_eq!(fetcher.on_response(answer(vec![records(A)]), now).len(), 1);
            assert_eq!(fetcher.stuck(A, EPOCH, Some(at(10, 10)), now), Some(now - ms(1)), "since the first time: {n}");
            assert!(fetcher.next_request(now).expect("B goes on").changed.is_empty());
            fetcher.on_response(answer(vec![]), now);
            let due = fetcher.next_due().expect("it is asked again");
            pauses.push((due - now).as_millis());
            now = due;
            assert_eq!(fetcher.next_request(now).expect("due").changed[0].id, A);
        }
        assert_eq!(pauses, [20, 40, 80, 160, 320, 640, 1000, 1000]);
        fetcher.on_response(answer(vec![records(A)]), now);
        assert!(fetcher.moved(A, EPOCH, at(15, 10)), "it is over");
        fetcher.next_request(now);
        fetcher.on_response(answer(vec![records(A)]), now);
        assert!(!fetcher.moved(A, EPOCH, at(20, 10)), "also told once");
        assert_eq!(fetcher.stuck(A, EPOCH, None, now), Some(ms(0)), "new");
        assert_eq!(fetcher.next_due(), Some(now + ms(20)), "from the beginning");
    }

    #[test]
    fn answers_of_another_term_are_dropped() {
        let mut fetcher = fetcher();
        fetcher.next_request(ms(0));
        fetcher.start(A, LeaderEpoch(4), at(10, 10));
        assert!(fetcher.on_response(answer(vec![records(A)]), ms(1)).is_empty());
        assert_eq!(fetcher.next_request(ms(1)).expect("due").changed[0].leader_epoch, LeaderEpoch(4));
        // The same leader epoch again, after the log was reopened without its tail.
        fetcher.start(A, LeaderEpoch(4), at(8, 8));
        let late = FetchedPartition { leader_epoch: LeaderEpoch(4), ..records(A) };
        assert!(fetcher.on_response(answer(vec![late]), ms(1)).is_empty(), "it continues a tail that is gone");
        assert_eq!(fetcher.next_request(ms(1)).expect("due").changed[0].fetch_offset, 8);
        fetcher.stop(A);
        fetcher.on_response(answer(vec![]), ms(2));
        assert_eq!(fetcher.next_request(ms(2)).expect("B is left").forgotten, [A]);
    }
}
