//! Serves the fetches and progress messages of follower brokers.
//!
//! The leader responds at once if a fetch opens a session, or if a partition has records, a
//! divergence or an error to return. Otherwise it parks the fetch (a long poll) until one of its
//! partitions gets an append, the follower requests the response early (a *call-back*), or the
//! maximum wait ends. An append marks its partition in the session and wakes the session's single
//! waiter; there is no waiter per partition. The map of sessions is locked only for lookups.
//!
//! # Whose records a response has
//!
//! A response has records only for a follower that is in sync or has caught up, because producers
//! wait for those. Any other is sent to the *copy stream*, a second connection for replicas that
//! are catching up, with one exception (`copies`). After a full response, the next begins with the
//! first partition that was left out or cut short, so that a few busy ones cannot starve the
//! others.

mod copies;

use super::replica_session::ReplicaSession;
use super::state::FollowerFetch;
use crate::consumer::response_budget;
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::message::{
    COPY_REQUIRED, CompactionStates, ConsumedPartitions, DivergingEpoch, FetchPartition, FetchedPartition,
    FetchedProducers, FetchedTimes, ReplicaFetchRequest, ReplicaFetchResponse, ReplicaProgress,
};
use crate::partition::horizon::FollowerLog;
use crate::partition::leader_ops::FollowerRead;
use crate::partition::{Partition, Role};
use parking_lot::Mutex;
use rookery_base::mutation::mutation;
use rookery_base::scheduling;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{BrokerEpoch, ClusterId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_storage::{self as storage, CompactionState, ReadLimit};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

pub use crate::replicas::Replicas;

const NO_RECORDS: ReadLimit = ReadLimit { max_bytes: 0, at_least_one: false };

/// One follower broker's session with this broker.
pub struct SessionSlot {
    broker: NodeId,
    broker_epoch: BrokerEpoch,
    /// Held while a fetch or a progress message is applied; taken before every other lock. A
    /// progress message counts only up to the offset that its fetch has matched, so it must not run
    /// after that fetch has advanced the session epoch but before its positions are recorded.
    applying: Mutex<()>,
    session: Mutex<ReplicaSession>,
    opened: Duration,
    /// When the latest response was built. The follower sends its next fetch after this time,
    /// however late the leader reads that fetch.
    last_response: Mutex<Option<Duration>>,
    /// Whether a fetch has arrived since the latest response.
    is_serving: AtomicBool,
    /// The first partition that the last response left out or cut short for others.
    left_out: Mutex<Option<TopicIdPartition>>,
    /// Held while a copy request is served.
    copying: tokio::sync::Mutex<()>,
    wake: Arc<Notify>,
}

/// The session of each follower broker. It holds no partition, so partitions can hold it to wake
/// their followers.
#[derive(Default)]
pub(crate) struct FollowerSessions(Mutex<BTreeMap<NodeId, Arc<SessionSlot>>>);

impl FollowerSessions {
    fn get(&self, broker: NodeId) -> Option<Arc<SessionSlot>> {
        self.0.lock().get(&broker).cloned()
    }

    fn is_current(&self, slot: &Arc<SessionSlot>) -> bool {
        self.0.lock().get(&slot.broker).is_some_and(|current| Arc::ptr_eq(current, slot))
    }

    /// Whether `broker` has no session, or has sent no fetch after a response older than `since`.
    pub fn is_silent_since(&self, broker: NodeId, since: Duration) -> bool {
        self.get(broker)
            .is_none_or(|slot| !slot.is_serving.load(Ordering::Acquire) && *slot.last_response.lock() < Some(since))
    }

    /// Makes `broker` open a new session, in which it reports all its positions.
    pub fn close(&self, broker: NodeId) {
        if !mutation!(KeepSessionOfDroppedFollower)
            && let Some(slot) = self.0.lock().remove(&broker)
        {
            slot.wake.notify_one();
        }
    }

    /// See [`ReplicaService::wake`].
    pub fn wake(&self, id: TopicIdPartition, followers: impl IntoIterator<Item = NodeId>) {
        for broker in followers {
            if let Some(slot) = self.get(broker)
                && slot.session.lock().mark_ready(id)
            {
                scheduling::notify(&slot.wake);
            }
        }
    }

    /// See [`ReplicaService::mark_quiet`].
    pub fn mark_quiet(&self, id: TopicIdPartition, followers: impl IntoIterator<Item = NodeId>) {
        for broker in followers {
            if let Some(slot) = self.get(broker)
                && slot.session.lock().high_watermark_moved(id)
            {
                scheduling::notify(&slot.wake);
            }
        }
    }

    /// See [`ReplicaService::call_back`].
    pub fn call_back(&self, followers: impl IntoIterator<Item = NodeId>) {
        for broker in followers {
            if let Some(slot) = self.get(broker) {
                slot.session.lock().call_back();
                slot.wake.notify_one();
            }
        }
    }
}

/// The result of reading a session's marked partitions.
#[derive(Debug, PartialEq)]
pub enum Collected {
    /// There is no reason to respond before the maximum wait ends.
    Quiet,
    /// The partitions of the response.
    Ready(Vec<FetchedPartition>),
    /// Some records are only on disk. The marks remain; call again on a thread that may block.
    OnDisk,
}

/// The leader broker's side of all replication streams.
pub struct ReplicaService {
    cluster: ClusterId,
    context: Arc<ReplicaContext>,
    replicas: Arc<dyn Replicas>,
    sessions: Arc<FollowerSessions>,
    /// Starts at a random number, so that session ids are unlikely to repeat after a restart.
    next_session: AtomicU64,
    max_wait: Duration,
    max_bytes: usize,
}

impl ReplicaService {
    /// Creates the service. `session_seed` must be random. `max_wait` and `max_bytes` cap the
    /// limits in each request, except that a single batch may exceed `max_bytes`.
    pub fn new(
        cluster: ClusterId,
        context: Arc<ReplicaContext>,
        replicas: Arc<dyn Replicas>,
        session_seed: u64,
        (max_wait, max_bytes): (Duration, usize),
    ) -> Self {
        let next_session = AtomicU64::new(session_seed | 1);
        Self { cluster, context, replicas, sessions: Arc::default(), next_session, max_wait, max_bytes }
    }

    /// Makes a new service keep its sessions in `sessions`.
    pub(crate) fn with_sessions(self, sessions: Arc<FollowerSessions>) -> Self {
        Self { sessions, ..self }
    }

    /// Opens or resumes the follower's session, and records the positions in the request.
    pub(crate) fn begin(
        &self,
        request: &ReplicaFetchRequest,
        states: &CompactionStates,
    ) -> Result<Arc<SessionSlot>, ReplicaError> {
        if request.cluster != self.cluster {
            return Err(ReplicaError::InconsistentClusterId);
        }
        let known = self.sessions.get(request.broker);
        if known.as_ref().is_some_and(|slot| slot.broker_epoch > request.broker_epoch) {
            return Err(ReplicaError::StaleBrokerEpoch);
        }
        let opens = request.session.epoch == 0;
        let slot =
            if opens { self.open(request, states, known) } else { known.ok_or(ReplicaError::FetchSessionNotFound)? };
        let applying = slot.applying.lock();
        if !opens {
            slot.session.lock().resume(request, states)?;
        }
        slot.is_serving.store(true, Ordering::Release);
        for id in &request.forgotten {
            if let Some(partition) = self.replicas.replica(*id) {
                partition.follower_left(request.broker);
            }
        }
        if let Some(sent) = *slot.last_response.lock() {
            let fetch = FollowerFetch { broker_epoch: request.broker_epoch, opened: slot.opened, sent };
            self.context.fetch_received(request.broker, fetch);
        }
        for requested in &request.changed {
            let reported = match self.replicas.replica(requested.id) {
                None => Err(ReplicaError::UnknownTopicOrPartition),
                Some(partition) => partition.follower_reports(
                    request.broker,
                    request.broker_epoch,
                    requested,
                    states.get(requested.id),
                ),
            };
            // Even if a later read accepts the position, the follower must send it again to count.
            match reported {
                Ok(FollowerLog::Continues(_)) => {}
                Ok(FollowerLog::Restarts) => slot.session.lock().set_uncounted(requested.id),
                Err(error) => slot.session.lock().refuse(requested.id, error),
            }
        }
        drop(applying);
        // These positions may have replaced those of a newer session, which sends each only once.
        if !self.sessions.is_current(&slot) {
            self.sessions.close(request.broker);
        }
        Ok(slot)
    }

    fn open(
        &self,
        request: &ReplicaFetchRequest,
        states: &CompactionStates,
        known: Option<Arc<SessionSlot>>,
    ) -> Arc<SessionSlot> {
        // Ids stay odd, so none is 0, which means no session.
        let id = self.next_session.fetch_add(2, Ordering::Relaxed);
        let slot = Arc::new(SessionSlot {
            broker: request.broker,
            broker_epoch: request.broker_epoch,
            applying: Mutex::new(()),
            session: Mutex::new(ReplicaSession::open(id, request, states)),
            opened: self.context.clock.now(),
            last_response: Mutex::new(None),
            is_serving: AtomicBool::new(true),
            left_out: Mutex::new(None),
            copying: tokio::sync::Mutex::default(),
            wake: Arc::default(),
        });
        self.sessions.0.lock().insert(request.broker, Arc::clone(&slot));
        if let Some(replaced) = known {
            replaced.wake.notify_one();
        }
        slot
    }

    /// Reads the marked partitions. The response may be empty if `force` is set (the maximum wait
    /// has ended) or the fetch was called back.
    pub fn collect(&self, slot: &SessionSlot, max_bytes: usize, may_block: bool, force: bool) -> Collected {
        let (mut ready, force) = {
            let mut session = slot.session.lock();
            (session.take_ready(), force || session.is_called_back())
        };
        if ready.is_empty() && !force {
            return Collected::Quiet;
        }
        let max_bytes = max_bytes.min(self.max_bytes).min(self.replicas.response_bytes_max());
        // Begin with the partition that the last response left out or cut short.
        let first = *slot.left_out.lock();
        let served = ready.partition_point(|requested| Some(requested.id) < first);
        ready.rotate_left(served);
        let mut partitions = Vec::new();
        let (mut size, mut is_full) = (0, false);
        let mut left_out = None;
        for (i, requested) in ready.iter().enumerate() {
            let capacity = max_bytes.saturating_sub(size);
            if capacity == 0 || is_full {
                slot.session.lock().put_back(ready[i..].iter().map(|left| left.id));
                left_out = left_out.or(Some(requested.id));
                break;
            }
            let at_least_one = size == 0;
            let limit = ReadLimit { max_bytes: (requested.max_bytes as usize).min(capacity), at_least_one };
            let Some(fetched) = self.read(slot, *requested, limit, may_block) else {
                slot.session.lock().put_back(ready.iter().map(|all| all.id));
                return Collected::OnDisk;
            };
            let is_too_large = size > 0 && fetched.batches.first().is_some_and(|batch| size + batch.len() > max_bytes);
            let is_empty = fetched.error == 0 && fetched.batches.is_empty();
            if is_too_large || (is_empty && !at_least_one && self.has_more(slot, *requested)) {
                // The partition's next batch does not fit into this response.
                slot.session.lock().put_back([requested.id]);
                left_out = left_out.or(Some(requested.id));
                is_full = response_budget::is_full(size, max_bytes);
                continue;
            }
            let is_limited_by_others = size > 0 && capacity < requested.max_bytes as usize;
            if is_limited_by_others && left_out.is_none() && self.leaves_records(&fetched) {
                left_out = Some(requested.id);
            }
            if slot.session.lock().triggers_response(&fetched) {
                size += fetched.size();
                partitions.push(fetched);
            }
        }
        if partitions.is_empty() && !force {
            return Collected::Quiet;
        }
        *slot.left_out.lock() = left_out;
        self.add_quiet(slot, &mut partitions);
        let mut session = slot.session.lock();
        for fetched in &partitions {
            session.note_sent(fetched);
        }
        *slot.last_response.lock() = Some(self.context.clock.now());
        slot.is_serving.store(false, Ordering::Release);
        drop(session);
        let copies = partitions.iter().filter(|fetched| fetched.error == COPY_REQUIRED);
        for replica in copies.filter_map(|fetched| self.replicas.replica(fetched.id)) {
            self.withdraw_needless_copy(slot, &replica);
        }
        Collected::Ready(partitions)
    }

    /// Adds changed high watermarks and log start offsets to a response that is sent anyway.
    fn add_quiet(&self, slot: &SessionSlot, partitions: &mut Vec<FetchedPartition>) {
        let quiet = slot.session.lock().take_quiet_except(partitions);
        for requested in quiet {
            if let Some(fetched) = self.read(slot, requested, NO_RECORDS, false)
                && !slot.session.lock().knows(&fetched)
            {
                partitions.push(fetched);
            }
        }
    }

    /// Whether the log has records after the batches of this read.
    fn leaves_records(&self, read: &FetchedPartition) -> bool {
        let last = read.batches.last().and_then(|batch| RecordBatchHeader::parse(batch).ok());
        let log_end = || Some(self.replicas.replica(read.id)?.log().offsets().log_end);
        last.is_some_and(|last| Some(last.next_offset()) < log_end())
    }

    fn has_more(&self, slot: &SessionSlot, requested: FetchPartition) -> bool {
        let replica = self.replicas.replica(requested.id);
        replica.is_some_and(|replica| {
            replica.follower_read(slot.broker, slot.broker_epoch, requested).is_ok_and(|read| read.has_records())
        })
    }

    fn read(
        &self,
        slot: &SessionSlot,
        requested: FetchPartition,
        limit: ReadLimit,
        may_block: bool,
    ) -> Option<FetchedPartition> {
        self.try_read(slot, requested, limit, may_block).unwrap_or_else(|error| Some(refused(requested, &error)))
    }

    /// Reads one partition. `None` if the records are on disk and `may_block` is false.
    fn try_read(
        &self,
        slot: &SessionSlot,
        requested: FetchPartition,
        limit: ReadLimit,
        may_block: bool,
    ) -> Result<Option<FetchedPartition>, ReplicaError> {
        let (reported, is_uncounted) = {
            let session = slot.session.lock();
            session
                .refusal(requested.id)
                .map_or(Ok((session.reported(requested.id), session.is_uncounted(requested.id))), Err)?
        };
        let mut error = 0;
        let read = self.read_checked(slot, requested, reported, |replica, read| {
            if is_uncounted {
                return Err(ReplicaError::OffsetNotAvailable);
            }
            if limit == NO_RECORDS || !read.has_records() {
                return Ok(true);
            }
            if self.requires_copy(slot, replica, requested.fetch_offset, read.log_end()) {
                // Only the fetch stream resolves an offset that the log no longer has.
                read.try_read(NO_RECORDS)?;
                error = COPY_REQUIRED;
                return Ok(true);
            }
            if read.try_read(limit)? {
                return Ok(true);
            }
            if may_block {
                read.read(limit)?;
            }
            Ok(may_block)
        })?;
        let Some((response, state)) = read else { return Ok(None) };
        slot.session.lock().set_read_in(requested.id, state);
        Ok(Some(FetchedPartition { error, ..response }))
    }

    /// Checks a follower's position and `reported` state before and after `read_records`. Returns
    /// the response and its compaction state, or `None` if `read_records` returns false.
    fn read_checked(
        &self,
        slot: &SessionSlot,
        requested: FetchPartition,
        reported: CompactionState,
        read_records: impl FnOnce(&Partition, &mut FollowerRead) -> Result<bool, ReplicaError>,
    ) -> Result<Option<(FetchedPartition, CompactionState)>, ReplicaError> {
        let replica = self.replicas.replica(requested.id).ok_or(ReplicaError::UnknownTopicOrPartition)?;
        let mut read = replica.follower_read(slot.broker, slot.broker_epoch, requested)?;
        let FollowerLog::Continues(before) = replica.check_follower_log(slot.broker, &requested, reported)? else {
            let response = read.confirm(&replica)?;
            // A restart saves nothing, so the follower must first learn what this log lacks.
            let diverging = response.diverging.filter(|_| self.context.keeps_diverged_records());
            let diverging = diverging.or(Some(DivergingEpoch::restart_at(response.log_start)));
            return Ok(Some((FetchedPartition { diverging, ..response }, reported)));
        };
        if !read_records(&replica, &mut read)? {
            return Ok(None);
        }
        // The cleaner runs beside the read. The later state covers whatever it has removed, but no
        // single horizon describes batches that were read partly before and partly after a change.
        let after = replica.compaction_state();
        if after.horizon != before.horizon && after.horizon > requested.fetch_offset {
            return Err(ReplicaError::OffsetNotAvailable);
        }
        // The batches may predate a pass that has ended since.
        Ok(Some((read.confirm(&replica)?, CompactionState { clean_offset: before.clean_offset, ..after })))
    }

    /// The ages of the producers in the partitions where `response` returns committed batches. An
    /// in-sync follower needs none: it gets each batch as it is written.
    pub(crate) fn producers_of(&self, response: &ReplicaFetchResponse) -> FetchedProducers {
        let ages_in = |fetched: &FetchedPartition| {
            let headers = || fetched.batches.iter().filter_map(|batch| RecordBatchHeader::parse(batch).ok());
            if headers().next()?.base_offset >= fetched.high_watermark {
                return None;
            }
            let replica = self.replicas.replica(fetched.id)?;
            let ids = headers().filter(RecordBatchHeader::has_producer_id).map(|header| header.producer_id);
            let ages = replica.log().producer_ages(ids, self.context.clock.wall_ms());
            // A former leader may have lost live producers in a truncation.
            let still_leads = replica.role() == (Role::Leader, fetched.leader_epoch);
            (still_leads && !ages.is_empty()).then_some((fetched.id, ages))
        };
        FetchedProducers(response.partitions.iter().filter_map(ages_in).collect())
    }

    /// The append times in the same partitions as [`producers_of`](Self::producers_of).
    pub(crate) fn append_times_of(&self, response: &ReplicaFetchResponse) -> FetchedTimes {
        let times_in = |fetched: &FetchedPartition| {
            let first = RecordBatchHeader::parse(fetched.batches.first()?).ok()?.base_offset;
            if first >= fetched.high_watermark || !self.context.shares_append_times() {
                return None;
            }
            let end = RecordBatchHeader::parse(fetched.batches.last()?).ok()?.next_offset();
            let replica = self.replicas.replica(fetched.id)?;
            // The follower may have skipped the records that the bucket has.
            let follows_bucket = replica.remote_pointer().is_some_and(|pointer| first <= pointer.end);
            let times = replica.log().copy_append_times(if follows_bucket { 0..end } else { first..end });
            // A former leader may have replaced the records.
            (replica.role() == (Role::Leader, fetched.leader_epoch)).then_some((fetched.id, times))
        };
        FetchedTimes(response.partitions.iter().filter_map(times_in).collect())
    }

    /// Records the offsets that a follower has synced while its fetch is parked. A message without
    /// offsets calls the fetch back. After an error, the follower must repeat the message.
    pub fn progress(&self, progress: &ReplicaProgress) -> Result<(), ReplicaError> {
        let slot = self.sessions.get(progress.broker).ok_or(ReplicaError::FetchSessionNotFound)?;
        let _applying = slot.applying.lock();
        if !slot.session.lock().is_current(progress.session, progress.broker_epoch) {
            return Err(ReplicaError::InvalidFetchSessionEpoch);
        }
        if progress.synced.is_empty() {
            slot.session.lock().call_back();
            slot.wake.notify_one();
        }
        for (id, leader_epoch, synced) in &progress.synced {
            slot.session.lock().progressed(*id, *synced);
            if let Some(partition) = self.replicas.replica(*id) {
                // The follower learns of a stale leader epoch from its next fetch.
                let _stale =
                    partition.follower_progress(progress.broker, progress.broker_epoch, *leader_epoch, *synced);
                self.withdraw_needless_copy(&slot, &partition);
            }
        }
        Ok(())
    }

    /// Wakes these followers' parked fetches after an append or a leader epoch change.
    pub fn wake(&self, id: TopicIdPartition, followers: impl IntoIterator<Item = NodeId>) {
        self.sessions.wake(id, followers);
    }

    /// Includes the partition's new high watermark or log start offset in the next response.
    pub fn mark_quiet(&self, id: TopicIdPartition, followers: impl IntoIterator<Item = NodeId>) {
        self.sessions.mark_quiet(id, followers);
    }

    /// Completes these followers' parked fetches now, because the caller needs them to receive the
    /// next response.
    pub fn call_back(&self, followers: impl IntoIterator<Item = NodeId>) {
        self.sessions.call_back(followers);
    }

    /// Serves one fetch, including its long poll. Not cancel-safe: the session would treat the
    /// collected partitions as sent. Takes the follower's compaction states, and returns this
    /// broker's.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        request: ReplicaFetchRequest,
        states: CompactionStates,
        consumed: ConsumedPartitions,
    ) -> (ReplicaFetchResponse, CompactionStates) {
        let refuse = |error| (ReplicaFetchResponse::refused(&error), CompactionStates::default());
        let slot = match self.begin(&request, &states) {
            Ok(slot) => slot,
            Err(error) => return refuse(error),
        };
        consumed.0.into_iter().for_each(|id| slot.session.lock().set_consumed(id));
        let wait = Duration::from_millis(u64::from(request.max_wait_ms)).min(self.max_wait);
        let bytes = request.max_bytes as usize;
        drop((request, states));
        let deadline = tokio::time::sleep(wait);
        tokio::pin!(deadline);
        let mut force = false;
        loop {
            let partitions = match self.collect(&slot, bytes, false, force) {
                Collected::OnDisk => {
                    let (service, slot) = (Arc::clone(self), Arc::clone(&slot));
                    let read = storage::blocking(move || service.collect(&slot, bytes, true, force)).await;
                    read.unwrap_or(Collected::Ready(Vec::new()))
                }
                collected => collected,
            };
            if let Collected::Ready(partitions) = partitions {
                return slot.response(partitions);
            }
            tokio::select! {
                biased;
                () = &mut deadline => force = true,
                () = slot.wake.notified() => {
                    if !self.sessions.is_current(&slot) {
                        return refuse(ReplicaError::FetchSessionNotFound);
                    }
                }
            }
        }
    }
}

impl SessionSlot {
    /// The response for the partitions that were just collected.
    pub(crate) fn response(&self, partitions: Vec<FetchedPartition>) -> (ReplicaFetchResponse, CompactionStates) {
        let session = self.session.lock();
        let states = session.states_of(&partitions);
        (ReplicaFetchResponse { error: 0, session_id: session.id(), partitions }, states)
    }

    /// The session id for the response.
    pub fn session_id(&self) -> u64 {
        self.session.lock().id()
    }
}

/// The response for a partition whose read has failed with `error`.
fn refused(requested: FetchPartition, error: &ReplicaError) -> FetchedPartition {
    let log_start = match error {
        ReplicaError::OffsetOutOfRange { log_start, .. }
        | ReplicaError::Storage(storage::StorageError::OffsetOutOfRange { log_start, .. }) => *log_start,
        _ => -1,
    };
    FetchedPartition {
        id: requested.id,
        error: error.kafka_code(),
        // The follower compares this with the leader epoch of its request.
        leader_epoch: if log_start >= 0 { requested.leader_epoch } else { LeaderEpoch::NONE },
        high_watermark: -1,
        log_start,
        diverging: None,
        batches: Vec::new(),
    }
}
