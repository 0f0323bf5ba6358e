//! One partition's log on any store: offsets, leader epochs, producer state, time index, tail
//! cache, truncation and retention.
//!
//! # State
//!
//! ```text
//! log start   ≤ local start   clients see the log start; only remote storage has what is between
//! local start ≤ log end       retention raises the starts, and truncation lowers the end
//! synced end  ≤ log end       all below is on disk; only this may count for the high watermark
//! ```
//!
//! An append advances the log end offset when it is **queued**, and the synced end when its commit
//! **completes**. A truncation lowers both at once. Its write goes through the same queue, so later
//! appends reach the disk after it.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | online | failed | a commit fails, the store closes, loading finds unrecoverable damage, or the replica calls `mark_failed` |
//! | failed by `mark_failed` alone | online | the replica calls `resume` |
//! | online, or failed by damage | deleted | the directory deletes the log |
//!
//! No other log returns to online. Reopening the store and loading the directory creates a new
//! `PartitionLog`.
//!
//! # Invariants
//!
//! 1. Batches ascend without overlap. Compaction leaves gaps in the offsets, and followers copy
//!    them.
//! 2. Every batch at or above `tail.start_offset` is in the tail, and every batch below it is
//!    visible in the store. A fetch reads the disk only below that offset, so it never sees batches
//!    that a queued truncation will remove.
//! 3. The store receives writes in the order of the state changes, because both happen under
//!    `state`.
//! 4. A refused append, truncation or change of the log start changes nothing. Each reads the disk
//!    and computes its new values first, and applies them after the store has accepted the write.
//!    So only a store failure, damage or deletion fails a log.
//! 5. A leader epoch is stored in the same write as its first batch, and removed in the same write
//!    that truncates that batch.
//! 6. Under [`Durability::Os`], the synced end includes writes in the page cache. The partition's
//!    metadata durably records that mode from before the first such append until the last is
//!    synced. So at startup the broker knows which logs a machine crash may have shortened
//!    ([`LogDirectory::in_doubt`](super::log_directory::LogDirectory::in_doubt)).
//! 7. A follower passes the log end that it expects ([`OffsetAndEpoch`]) with each append and
//!    truncation. The log compares it under the lock that covers the change, and refuses a
//!    mismatch. So a delayed operation never applies to a log that has changed since.
//! 8. The log start may lie inside the first batch. The epoch cache also covers the record before
//!    the log start, so that replicas can compare logs that a deletion has emptied.
//! 9. Batches, indexes, sizes and damage begin at the local start. A read between the two starts
//!    fails with a retriable error, never as out of range. Neither local retention nor a truncation
//!    raises the log start, because a leader would then delete the remote records.
//!
//! `transactions.rs` has the invariants of the last stable offset and of aborted transactions,
//! `compaction` those of the log cleaner, and `mirrored.rs` those of batches from another cluster.
//! `backfill.rs` lowers the local start. `time_entries.rs`, `stored_snapshots.rs` and
//! `abort_replay.rs` derive from the batches what damage has made unreadable.
//!
//! # Locks
//!
//! | lock | guards | held over disk reads |
//! |---|---|---|
//! | `removal` | one truncation, new log start, repair or compaction step at a time | yes |
//! | `state` | all state; appends and the commit thread take it | no |
//!
//! The order is `removal`, then `state`. While `removal` is held, every batch of the log stays
//! where it is, so a truncation or a new log start reads without `state`. Appends, checkpoints and
//! commits continue meanwhile. A fetch does not take `removal`: it checks after each disk read that
//! its records are still in the log. Checksums, copies and callbacks run without `state`.

mod abort_replay;
mod append;
mod appended;
mod arrivals;
mod backfill;
#[cfg(test)]
mod backfill_tests;
mod cached_reads;
mod checkpoint;
mod compaction;
mod copy;
mod damage;
#[cfg(test)]
mod damage_tests;
mod divergence;
mod export;
mod export_prefix;
mod failed;
pub mod log_start;
mod mirrored;
#[cfg(test)]
mod mirrored_tests;
mod peer_repair;
mod positions;
mod producer_memory;
#[cfg(test)]
mod producer_tests;
mod read;
mod rebuild;
mod recheck;
#[cfg(test)]
mod removal_tests;
mod repair;
#[cfg(test)]
mod repair_tests;
mod restart;
mod retention;
#[cfg(test)]
mod retention_tests;
mod state_lock;
mod stored_snapshots;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(test)]
mod tiered_tests;
mod time_entries;
mod time_lookup;
#[cfg(test)]
mod transaction_tests;
mod transactions;
mod truncate;
pub mod version;

use super::aborted_index::AbortedCache;
use super::append_times::AppendTimes;
use super::error::{AppendError, StorageError};
use super::leader_epoch_cache::{EpochEndOffset, EpochEntry, LeaderEpochCache, OffsetAndEpoch};
use super::log_class::LogClass;
use super::log_config::LogConfig;
use super::log_store::{
    Durability, LocalPartitionId, LogStore, StoreGeneration, StoreHealth, StoreOp, StoreWrite, WriteCompletion,
};
use super::mirror_meta::MirrorMeta;
use super::partition_meta::{ClassRange, PartitionMeta};
use super::producer_state::{ProducerState, USUAL_SNAPSHOTS};
use super::tail_cache::{EvictTail, Tail};
use super::time_index::OpenChunk;
use super::verification::{GuardFences, TransactionCheck};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_raft::ids::{DirectoryId, LeaderEpoch, TopicIdPartition};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::oneshot;

pub use super::producer_state::AppendOrigin;
pub use append::LeaderRecords;
pub use append::{AppendInfo, LeaderAppend};
pub use appended::CopiedTimes;
pub use backfill::{DownloadedRange, LogBackfill};
pub use compaction::{CleanerBacklog, CleanerBounds, CleanerError, CleanerPass, CleanerPolicy, CleanerStep};
pub use copy::LogCopy;
pub(super) use copy::discard_copy;
pub use damage::{Damage, RepairError, ScrubStep};
pub use divergence::{TailCopy, TailCopyError};
pub use export::CleanerPause;
pub use mirrored::gap_batch;
pub use peer_repair::{PeerBatch, RepairOutcome};
pub use producer_memory::ProducerAges;
pub use read::{LogRead, ReadLimit};
pub(crate) use rebuild::replay_batch;
pub use recheck::RecheckOutcome;
pub use rookery_protocol::batch::TimestampType;
pub(super) use state_lock::ProducerTotal;

/// A consistent snapshot of a log's offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogOffsets {
    /// The log start offset.
    pub log_start: i64,
    /// The next offset to be assigned; everything below is queued or synced.
    pub log_end: i64,
    /// Everything below is on disk.
    pub synced_end: i64,
}

/// Called on the thread that commits, with no lock of the log held. Must be short and not block.
pub trait LogListener: Send + Sync {
    /// The synced end moved up.
    fn synced(&self, offsets: LogOffsets);
    /// The store has failed, and this generation syncs nothing more. Called once per failed write.
    fn failed(&self, error: &StorageError);
    /// A read or a scrub found new damage. Called on the reading thread.
    fn damaged(&self) {}
}

type Waiter = oneshot::Sender<Result<(), StorageError>>;
/// A waiter and the result to send to it.
type Notification = (Waiter, Result<(), StorageError>);

fn notify(waiters: Vec<Notification>) {
    for (waiter, result) in waiters {
        // The receiver may have been dropped.
        let _ = waiter.send(result);
    }
}

/// A write the store has accepted and not completed.
struct InFlight {
    ticket: u64,
    /// The synced end after this write. A later truncation lowers it.
    synced_end: Option<i64>,
    /// For a truncation, the new log end offset.
    truncates_to: Option<i64>,
    /// For a repair, the last offsets of the damaged batches.
    repairs: Box<[i64]>,
    /// Its batches came from the leader, and leave the tail once they are on disk.
    is_fetched: bool,
    /// Once this write completes, appends use [`Durability::Os`].
    enables_os_durability: bool,
    /// Callers of `when_written` that wait for this write.
    waiters: Vec<Waiter>,
}

/// The kinds of derived data in which a read has found damage since the log was loaded.
#[derive(Default)]
struct DerivedDamage {
    time_entries: bool,
    snapshots: bool,
    aborted: bool,
}

/// The mutable state of a log, guarded by its `state` lock.
struct LogState {
    log_start: i64,
    local_start: i64,
    /// The lower local start that a queued backfill write stores (`backfill.rs`).
    queued_piece: Option<backfill::QueuedPiece>,
    /// Counts the deletions that a backfill can undo: a disk read that spans one is repeated.
    offloads: u64,
    unwritten_start: Option<log_start::UnwrittenStart>,
    log_end: i64,
    synced_end: i64,
    /// The byte position of the local start, as the time index counts positions.
    start_position: u64,
    /// The store has been notified of the deletions below this position.
    noted_position: u64,
    /// A lower bound on the log end offset, for when the last batch has been removed.
    end_floor: i64,
    high_watermark: i64,
    /// A leader lacked the committed records from this offset on (`divergence.rs`).
    held_from: Option<i64>,
    mirror: MirrorMeta,
    /// The topic's `durability` config.
    durability: Durability,
    /// The durability of new writes. It becomes `Os` only once the config is synced (invariant 6).
    write_durability: Durability,
    /// The retention class in which each range of offsets is stored, ascending.
    class_ranges: Vec<ClassRange>,
    epochs: LeaderEpochCache,
    producers: ProducerState,
    aborted: AbortedCache,
    /// Decides whether a transaction's verification is still valid (`verification.rs`).
    fences: GuardFences,
    /// Stored and queued producer snapshots, ascending by offset.
    snapshots: SmallVec<(i64, Bytes), USUAL_SNAPSHOTS>,
    since_snapshot: checkpoint::SinceSnapshot,
    /// The batches after the last entry of the time index.
    chunk: OpenChunk,
    arrivals: arrivals::Arrivals,
    append_times: AppendTimes,
    stores_append_times: bool,
    first_kept: Option<retention::FirstKept>,
    cleaner: compaction::CleanerState,
    /// The newest batches, in memory.
    tail: Tail,
    disk_consumers: cached_reads::DiskConsumers,
    in_flight: VecDeque<InFlight>,
    /// A *ticket* numbers a write, so that its completion can be matched with `in_flight`.
    next_ticket: u64,
    /// Callers of `when_synced`, by the offset that they wait for and a unique number.
    waiters: BTreeMap<(i64, u64), Waiter>,
    next_waiter: u64,
    /// Counts truncations: a read that spans one starts again.
    truncations: u64,
    /// Damaged batches that are known, by last offset.
    damaged: BTreeMap<i64, damage::Note>,
    /// Damage to the index, which makes it impossible to list the affected batches.
    unreadable: Option<damage::Unreadable>,
    derived_damage: DerivedDamage,
    failed: Option<StorageError>,
    /// Only `mark_failed` has failed the log, so this state still matches the store.
    is_resumable: bool,
}

/// One partition's log. See the module's page for its invariants.
pub struct PartitionLog {
    partition: TopicIdPartition,
    id: LocalPartitionId,
    generation: StoreGeneration,
    directory_id: DirectoryId,
    is_being_copied: AtomicBool,
    recovered_high_watermark: i64,
    recovered_durability: Durability,
    store: Arc<dyn LogStore>,
    config: LogConfig,
    listener: Mutex<Option<Arc<dyn LogListener>>>,
    removal: Mutex<()>,
    state: state_lock::StateLock,
}

impl LogState {
    fn new(meta: PartitionMeta, log_end: i64) -> Self {
        let mut epochs = meta.epochs;
        epochs.truncate_from_end(log_end);
        let durability = if meta.acks_from_cache { Durability::Os } else { Durability::Fsync };
        Self {
            log_start: meta.log_start,
            local_start: meta.local_start,
            queued_piece: None,
            offloads: 0,
            unwritten_start: None,
            log_end,
            synced_end: log_end,
            start_position: meta.start_position,
            noted_position: meta.start_position,
            end_floor: meta.end_floor,
            high_watermark: meta.high_watermark,
            held_from: meta.held_from,
            mirror: meta.mirror,
            durability,
            write_durability: durability,
            class_ranges: meta.class_ranges,
            epochs,
            producers: ProducerState::default(),
            aborted: AbortedCache::default(),
            fences: GuardFences::default(),
            snapshots: SmallVec::new(),
            since_snapshot: checkpoint::SinceSnapshot::default(),
            chunk: OpenChunk::at_position(meta.start_position),
            arrivals: arrivals::Arrivals::default(),
            stores_append_times: !meta.append_times.is_empty(),
            append_times: meta.append_times.within(0..log_end),
            first_kept: None,
            cleaner: compaction::CleanerState::new(meta.cleaner),
            tail: Tail::new(log_end),
            disk_consumers: cached_reads::DiskConsumers::new(),
            // The first write would otherwise allocate four, which an idle log keeps.
            in_flight: VecDeque::with_capacity(1),
            next_ticket: 0,
            waiters: BTreeMap::new(),
            next_waiter: 0,
            truncations: 0,
            damaged: BTreeMap::new(),
            unreadable: None,
            derived_damage: DerivedDamage::default(),
            failed: None,
            is_resumable: false,
        }
    }

    fn check_online(&self) -> Result<(), StorageError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    #[inline]
    fn offsets(&self) -> LogOffsets {
        LogOffsets { log_start: self.log_start, log_end: self.log_end, synced_end: self.synced_end }
    }

    #[inline]
    fn end(&self) -> OffsetAndEpoch {
        // Not the latest epoch: if that has no records, other replicas may not know it.
        let epoch = self.epochs.epoch_of(self.log_end - 1).unwrap_or(LeaderEpoch::NONE);
        OffsetAndEpoch { offset: self.log_end, epoch }
    }

    fn check_end(&self, expected: OffsetAndEpoch) -> Result<(), StorageError> {
        let end = self.end();
        if end == expected { Ok(()) } else { Err(StorageError::EndMoved { expected, end }) }
    }

    fn class(&self) -> LogClass {
        self.class_ranges.last().expect("a log always has a class").class
    }

    /// Up to here the store's time index has no entry that a queued truncation is about to remove.
    fn settled_end(&self) -> i64 {
        self.in_flight.iter().filter_map(|w| w.truncates_to).fold(self.log_end, i64::min)
    }

    fn fail(&mut self, error: StorageError) -> Vec<Notification> {
        let failed = std::mem::take(&mut self.waiters).into_values().map(|w| (w, Err(error.clone()))).collect();
        self.is_resumable = false;
        self.failed.get_or_insert(error);
        failed
    }
}

impl PartitionLog {
    /// The partition that this log belongs to.
    pub fn topic_id_partition(&self) -> TopicIdPartition {
        self.partition
    }

    /// The store generation that the log was loaded under.
    pub fn generation(&self) -> StoreGeneration {
        self.generation
    }

    /// The directory that holds the log.
    pub fn directory_id(&self) -> DirectoryId {
        self.directory_id
    }

    /// Stops notifying the listener, which now uses another log.
    pub fn remove_listener(&self) {
        *self.listener.lock() = None;
    }

    /// The budget that paces background work on this log's disk.
    pub fn io_budget(&self) -> crate::IoBudget {
        self.store.io_budget()
    }

    /// Whether the store accepts writes and still has this log's generation. The order of the two
    /// checks is safe, because a store that reopens changes its generation before it goes online.
    pub fn is_store_online(&self) -> bool {
        self.store.health() == StoreHealth::Online && self.store.generation() == self.generation
    }

    /// A consistent snapshot of the log start offset, log end offset and synced end.
    #[inline]
    pub fn offsets(&self) -> LogOffsets {
        self.state.lock().offsets()
    }

    /// The log end offset, and the leader epoch of the last record.
    #[inline]
    pub fn end(&self) -> OffsetAndEpoch {
        self.state.lock().end()
    }

    /// Reads [`offsets`](Self::offsets) and [`end`](Self::end) atomically.
    #[inline]
    pub fn position(&self) -> (LogOffsets, OffsetAndEpoch) {
        let state = self.state.lock();
        (state.offsets(), state.end())
    }

    /// The checkpointed high watermark when the log was loaded, clamped to the log's offsets.
    pub fn recovered_high_watermark(&self) -> i64 {
        self.recovered_high_watermark
    }

    /// The stored durability mode when the log was loaded.
    pub fn recovered_durability(&self) -> Durability {
        self.recovered_durability
    }

    /// The error that took the log offline, if any.
    pub fn failure(&self) -> Option<StorageError> {
        self.state.lock().failed.clone()
    }

    /// Replaces the listener, and notifies it at once of known damage. The scrub can check a log
    /// before any replica listens to it.
    pub fn set_listener(&self, listener: Arc<dyn LogListener>) {
        *self.listener.lock() = Some(listener.clone());
        // Damage found from here on is reported to the new listener.
        let is_damaged = {
            let state = self.state.lock();
            !state.damaged.is_empty() || state.unreadable.is_some()
        };
        if is_damaged {
            listener.damaged();
        }
    }

    /// Resolves once everything below `offset` is on disk, or the log failed or was truncated below
    /// it. A receiver error means the log was dropped.
    pub fn when_synced(&self, offset: i64) -> oneshot::Receiver<Result<(), StorageError>> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let known = if state.synced_end >= offset { Some(Ok(())) } else { state.failed.clone().map(Err) };
        match known {
            // Cannot fail: this function still holds the receiver.
            Some(result) => drop(sender.send(result)),
            None => {
                let key = (offset, state.next_waiter);
                state.next_waiter += 1;
                state.waiters.insert(key, sender);
            }
        }
        drop(state);
        receiver
    }

    /// Resolves once all writes queued so far have completed, including those that do not move the
    /// synced end, such as a new log start. A receiver error means the log was dropped.
    pub fn when_written(&self) -> oneshot::Receiver<Result<(), StorageError>> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let failed = state.failed.clone();
        match state.in_flight.back_mut() {
            Some(write) => write.waiters.push(sender),
            // Cannot fail: this function still holds the receiver.
            None => drop(sender.send(failed.map_or(Ok(()), Err))),
        }
        drop(state);
        receiver
    }

    /// Starts `epoch` at the log end offset. A new leader calls this first. The entry is stored
    /// with the epoch's first batch. Losing it earlier is harmless, because a restarted broker
    /// leads in a new epoch.
    pub fn assign_leader_epoch(&self, epoch: LeaderEpoch) -> Result<EpochEntry, AppendError> {
        let mut state = self.state.lock();
        state.check_online()?;
        if let Some(last) = state.epochs.latest().filter(|last| last.epoch > epoch && last.start_offset < state.log_end)
        {
            return Err(AppendError::StaleLeaderEpoch { epoch, last: last.epoch });
        }
        let log_end = state.log_end;
        state.epochs.assign(epoch, log_end);
        state.append_times.truncate(log_end);
        state.fences = GuardFences::default();
        Ok(state.epochs.latest().expect("just assigned"))
    }

    /// Forgets the epoch of the last deleted record, as released versions did. Writes nothing.
    #[cfg(any(test, feature = "testing"))]
    pub fn forget_deleted_epoch(&self) {
        let state = &mut *self.state.lock();
        state.epochs.truncate_from_start(state.log_start);
        state.epochs.truncate_from_end(state.log_end);
    }

    /// The newest epoch.
    pub fn latest_epoch(&self) -> Option<EpochEntry> {
        self.state.lock().epochs.latest()
    }

    /// The epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: i64) -> Option<LeaderEpoch> {
        self.state.lock().epochs.epoch_of(offset)
    }

    /// Where `epoch` ends (KIP-279), or `None` if it is newer than the log's latest epoch.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEndOffset> {
        let state = self.state.lock();
        state.epochs.end_offset_for(epoch, state.log_end)
    }

    /// Every epoch the log knows, ascending.
    pub fn epochs(&self) -> LeaderEpochCache {
        self.state.lock().epochs.clone()
    }

    /// The producer state at the log end offset.
    pub fn producers(&self) -> ProducerState {
        self.state.lock().producers.clone()
    }

    /// See [`ProducerState::has_reached`].
    pub fn producer_has_reached(&self, producer_id: i64, epoch: i16, sequence: i32) -> bool {
        self.state.lock().producers.has_reached(producer_id, epoch, sequence)
    }

    /// Whether a producer has written here, and has not expired.
    pub fn knows_producer(&self, producer_id: i64) -> bool {
        self.state.lock().producers.producers().contains_key(&producer_id)
    }

    /// Whether the log can tell if the batch's sequence is the next of its producer.
    pub fn knows_sequence(&self, header: &RecordBatchHeader, transaction: TransactionCheck) -> bool {
        let state = self.state.lock();
        state
            .producers
            .producers()
            .get(&header.producer_id)
            .is_some_and(|entry| entry.knows_sequence(header, transaction))
    }

    /// First offset of the oldest transaction that has no marker.
    pub fn first_unstable_offset(&self) -> Option<i64> {
        self.state.lock().producers.first_unstable_offset()
    }

    /// The size of the log's batches, computed from time index positions without a disk read. If
    /// the log starts inside a chunk, the result is too large by less than that chunk (64 KiB, or
    /// one larger batch). Otherwise it is exact.
    pub fn size_bytes(&self) -> u64 {
        self.state.lock().size_bytes()
    }

    /// The class that new batches go to.
    pub fn class(&self) -> LogClass {
        self.state.lock().class()
    }

    /// The metadata to store for `state`. It omits an epoch without records, because by the next
    /// load a batch of an earlier epoch may occupy its start offset.
    fn meta(&self, state: &LogState) -> PartitionMeta {
        let mut epochs = state.epochs.clone();
        epochs.truncate_from_end(state.log_end);
        PartitionMeta {
            partition: self.partition,
            log_start: state.log_start,
            local_start: state.stored_start(),
            start_position: state.queued_piece.map_or(state.start_position, |piece| piece.position),
            end_floor: state.end_floor,
            high_watermark: state.high_watermark,
            acks_from_cache: state.durability == Durability::Os,
            class_ranges: state.class_ranges.clone(),
            epochs,
            cleaner: state.cleaner.stored.clone(),
            held_from: state.held_from,
            mirror: state.mirror.clone(),
            append_times: state.stored_times(),
        }
    }

    /// Hands a write to the store. On `Err` nothing happened.
    fn submit(
        self: &Arc<Self>,
        state: &mut LogState,
        ops: SmallVec<StoreOp, 4>,
        synced_end: Option<i64>,
        truncates_to: Option<i64>,
    ) -> Result<(), StorageError> {
        let write = StoreWrite::new(self.id, state.write_durability, ops);
        self.submit_write(state, write, synced_end, truncates_to)
    }

    /// The same for a write that has its own durability.
    fn submit_write(
        self: &Arc<Self>,
        state: &mut LogState,
        write: StoreWrite,
        synced_end: Option<i64>,
        truncates_to: Option<i64>,
    ) -> Result<(), StorageError> {
        let ticket = state.next_ticket;
        self.store.submit(self.generation, write, self.clone(), ticket)?;
        state.next_ticket += 1;
        state.in_flight.push_back(InFlight {
            ticket,
            synced_end,
            truncates_to,
            repairs: Box::default(),
            is_fetched: false,
            enables_os_durability: false,
            waiters: Vec::new(),
        });
        Ok(())
    }

    /// Applies a completed write. Returns the notifications to send after the lock is released.
    fn settle(&self, ticket: u64, result: &Result<(), StorageError>) -> WriteNotifications {
        let mut state = self.state.lock();
        let write = state.in_flight.pop_front().expect("a completion belongs to a write in flight");
        assert_eq!(write.ticket, ticket, "writes of one log complete in order");
        let mut waiters: Vec<_> = write.waiters.into_iter().map(|waiter| (waiter, result.clone())).collect();
        if let Err(error) = result {
            waiters.extend(state.fail(error.clone()));
            return WriteNotifications { waiters, moved: None };
        }
        state.settle_piece(ticket);
        state.unwritten_start.take_if(|start| start.ticket == ticket);
        if state.start_position != state.noted_position {
            self.store.note_deleted(state.start_position.saturating_sub(state.noted_position));
            state.noted_position = state.start_position;
        }
        if write.enables_os_durability {
            state.write_durability = Durability::Os;
        }
        self.settle_repairs(&mut state, &write.repairs);
        let Some(synced_end) = write.synced_end.filter(|end| *end > state.synced_end) else {
            return WriteNotifications { waiters, moved: None };
        };
        state.synced_end = synced_end;
        if write.is_fetched {
            state.tail.evict(synced_end - 1, synced_end);
        }
        let later = state.waiters.split_off(&(synced_end + 1, 0));
        let due = std::mem::replace(&mut state.waiters, later);
        waiters.extend(due.into_values().map(|waiter| (waiter, Ok(()))));
        WriteNotifications { waiters, moved: Some(state.offsets()) }
    }
}

/// The notifications for a completed write. `moved` has the offsets if the synced end has advanced.
struct WriteNotifications {
    waiters: Vec<Notification>,
    moved: Option<LogOffsets>,
}

impl WriteCompletion for PartitionLog {
    fn complete(&self, ticket: u64, result: &Result<(), StorageError>) {
        let settled = self.settle(ticket, result);
        let listener = self.listener.lock().clone();
        match (listener, result, settled.moved) {
            (Some(listener), Err(error), _) => listener.failed(error),
            (Some(listener), Ok(()), Some(offsets)) => listener.synced(offsets),
            _ => {}
        }
        notify(settled.waiters);
    }
}

impl EvictTail for PartitionLog {
    fn evict_tail(&self, last_offset: i64) -> bool {
        let mut state = self.state.lock();
        let synced_end = state.synced_end;
        state.tail.evict(last_offset, synced_end) || state.failed.is_some()
    }
}
