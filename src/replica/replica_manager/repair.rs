//! Repairs damaged data from other replicas.
//!
//! | damage | found by | action |
//! |---|---|---|
//! | a batch below the high watermark | any read, the scrub | fetch it from another replica and overwrite it |
//! | an uncommitted batch on a follower | the same | wait until it is committed or truncated; removing it would retract a synced offset that the leader may have counted |
//! | an uncommitted batch on a leader, not in memory | the same | **fail the log** after `replica.lag.time.max.ms`: followers cannot fetch past it, so a member of the ISR or ELR must lead |
//! | the last chunk, a producer snapshot, or the batch at a truncation point | opening or truncating the log | fail the log |
//! | the same, on the only replica | the same | the replica stays offline until an operator acts |
//! | an I/O error in a truncation or a change of log start, with the store still online | the follower's fetch, which is retried | fail the log after `replica.lag.time.max.ms`; until then it is unchanged and can be elected |
//! | a batch of which no replica has an intact copy | requests to all replicas | report it in the log, health and metrics, and retry periodically; readers get CORRUPT_MESSAGE and can seek past it |
//! | the keys or the structure of a table block | any read, the scrub | fail the log; without another replica in sync, readers get CORRUPT_MESSAGE |
//! | any table block | the same, or a RocksDB compaction | the store stops compacting that column family, and reports it |
//! | a table's index or footer, or partition metadata | opening the store | none: the open fails, an operator moves the store away, and its replicas are copied again |
//!
//! # Fetching a batch
//!
//! Batches are fetched one at a time: from the leader first, then the ISR, then the other replicas.
//! A request is fenced like a fetch. The peer must lead or follow in the request's **leader
//! epoch**, know the requester as a replica with that **broker epoch**, and have the batch below
//! its own high watermark. The requester checks the response under the role lock, in the same
//! leader epoch, against its own high watermark and its log
//! ([`rookery_storage::PartitionLog::repair`]). The batch is thus committed on
//! both sides, so no truncation or leader change can have put different records at its offsets.
//!
//! Damage often spans many batches, but a read stops at the first, and its caller may wait seconds
//! before it retries. So each round checks what follows the last batch that it repaired in a log.
//! New damage starts another round. The offsets rise, so the rounds end. Readers wait for these
//! checks, so the I/O budget does not delay them. A round tries at most `ROUND_ATTEMPTS_MAX`
//! batches of a log, so that extensive damage to one log does not hold up the others. A failed
//! attempt is not repeated before its retry time. Untried batches go first, then the most overdue.
//!
//! Replicas of a compacted log can hold different versions of a batch. Both messages carry the
//! sender's compaction state, and the log decides whether a version is safe. A peer that has
//! cleaned too little starts a pass. If in-sync replicas offer only unsafe versions for
//! `INCOMPATIBLE_MAX`, the log is marked failed and copied again.
//!
//! # Replacing a failed log
//!
//! 1. [`Partition::give_up`] marks the log as failed. The replica goes offline, resigns, and
//!    neither accepts records nor reports positions.
//! 2. The broker reports it ([`LogNews`]) until the metadata shows the result. The controller
//!    removes the replica from the ISR and ELR, and sets its directory to [`DirectoryId::LOST`],
//!    which excludes it from the ISR and from all elections, even unclean ones.
//! 3. The controller also bumps the leader epoch, even if the leader stays. That invalidates every
//!    position that the old log reported, and every ISR proposal based on one.
//! 4. The broker replaces the log with an empty one once the metadata has a **newer leader epoch**
//!    than the log's last, another broker leads, and this replica is in neither ISR nor ELR. So
//!    only the new log reports positions in that epoch. The old log is first compared with the
//!    leader's (`retired.rs`). If it may be the last copy, it resumes (`partition/last_copy.rs`).
//! 5. The broker reports that log until the metadata assigns it a directory again. The replica
//!    rejoins the ISR when it has caught up.
//!
//! A broker registration also assigns the directory again, and treats the replica as having no
//! data. If the log is then still damaged, it is marked failed again.
//!
//! # Ownership
//!
//! One task repairs. The reconciler replaces logs, as it makes every change to the table. Only the
//! logs know what is damaged; this module only remembers how long each batch has waited.

use super::cleaner::Cleaner;
use super::reconcile::Reconciler;
use super::retired::is_replaceable;
use super::signals::Signals;
use crate::context::ReplicaContext;
use crate::error::{CORRUPT_MESSAGE, OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::message::{BatchRequest, BatchResponse, CompactionStates};
use crate::partition::last_copy::has_other_replicas;
use crate::partition::{Partition, Role};
use crate::table::PartitionTable;
use bytes::Bytes;
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_peer::{Lane, PeerPool};
use rookery_raft::ids::{DirectoryId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_remote::RemoteError;
use rookery_storage::{self as storage, PeerBatch, RepairError, Repaired, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The kind of a request for one committed batch on the lane `Replication`.
pub const KIND_BATCH: u16 = rookery_peer::kind::BATCH;
/// The timeout of a batch request.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The pause before a retry. The longer one applies if no replica has an intact copy.
const AGAIN: Duration = Duration::from_secs(1);
const AGAIN_NOWHERE: Duration = Duration::from_secs(30);
/// How long a repair waits for a peer whose compacted copy fits.
const INCOMPATIBLE_MAX: Duration = Duration::from_secs(600);
/// Batches read for other replicas at once.
const BATCHES_MAX: usize = 2;
/// How much is checked after a repaired batch.
const LOOKAHEAD_BYTES: usize = 1 << 20;
/// Batches of one log tried in one round.
pub(super) const ROUND_ATTEMPTS_MAX: usize = 100;
/// After this long with one log, a round starts no further attempt on it.
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);

/// What is damaged on this broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DamageCounts {
    /// Batches known to be damaged.
    pub batches: usize,
    /// Damaged batches of which no replica has an intact copy.
    pub nowhere_sound: usize,
    /// A description of one batch that has no intact copy.
    pub example: Option<String>,
    /// Replicas whose log is marked failed and has not been replaced yet.
    pub given_up: usize,
}

/// How long each damaged batch has waited for its repair.
#[derive(Default)]
pub(super) struct Waiting {
    batches: BTreeMap<(TopicIdPartition, i64), Wait>,
    stalls: BTreeMap<TopicIdPartition, StallGuard>,
    /// Where each log's check after a repair starts, if the next round has to run it.
    unchecked: BTreeMap<TopicIdPartition, i64>,
}

#[derive(Clone, Copy, Default)]
struct Wait {
    since: Duration,
    /// Zero until an attempt fails.
    retry_at: Duration,
    /// When an in-sync replica first offered a version that is not safe.
    incompatible_since: Option<Duration>,
}

/// Failed and replaced logs that the metadata does not show yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogNews {
    /// Replicas with a failed log that the controller or the leader may still rely on.
    pub lost: Vec<TopicIdPartition>,
    /// Replicas that have a new or resumed log but are still marked as lost.
    pub renewed: Vec<TopicIdPartition>,
}

impl LogNews {
    /// Whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.renewed.is_empty()
    }
}

enum Mended {
    /// Nothing is left to do.
    Done,
    /// Retry soon.
    Later,
    /// No replica has an intact copy.
    Nowhere,
}

/// Repairs this broker's logs, and serves intact batches to other brokers.
pub(super) struct Repair {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    reconciler: Arc<Reconciler>,
    cleaner: Arc<Cleaner>,
    signals: Arc<Signals>,
    pool: PeerPool,
    /// Marked while there are [`LogNews`] for the controller.
    given_up: watch::Sender<()>,
    /// False from a round that leaves no damage to the next one. All new damage starts a round.
    may_have_damage: AtomicBool,
    /// Limits concurrent reads for other replicas.
    batches: Semaphore,
}

impl Repair {
    pub fn new(
        context: Arc<ReplicaContext>,
        table: Arc<PartitionTable>,
        reconciler: Arc<Reconciler>,
        cleaner: Arc<Cleaner>,
        signals: Arc<Signals>,
        pool: PeerPool,
    ) -> Self {
        Self {
            context,
            table,
            reconciler,
            cleaner,
            signals,
            pool,
            given_up: watch::Sender::new(()),
            may_have_damage: AtomicBool::new(false),
            batches: Semaphore::new(BATCHES_MAX),
        }
    }

    /// Runs repair rounds until the future is dropped.
    pub(super) async fn run(&self) {
        let mut waiting = Waiting::default();
        loop {
            let found = self.signals.damage_found.notified();
            let pause = self.mend(&mut waiting).await;
            tokio::select! {
                () = found => {}
                () = async { tokio::time::sleep(pause.unwrap_or_default()).await }, if pause.is_some() => {}
            }
        }
    }

    /// Runs one repair round. If damage remains, returns the pause before the next.
    pub(super) async fn mend(&self, waiting: &mut Waiting) -> Option<Duration> {
        self.may_have_damage.store(true, Ordering::Relaxed);
        let mut pause: Option<Duration> = None;
        let mut sooner = |at: Duration| pause = Some(pause.map_or(at, |pause: Duration| pause.min(at)));
        let table = self.table.load_full();
        let mut still = BTreeMap::new();
        let mut unrepaired = BTreeMap::new();
        let unchecked = std::mem::take(&mut waiting.unchecked);
        for (id, partition) in table.iter() {
            Self::give_up_unreadable(partition);
            let now = self.context.clock.now();
            let begun = Wait { since: now, ..Wait::default() };
            let wait_of = |offset| waiting.batches.get(&(*id, offset)).copied().unwrap_or(begun);
            let mut damaged = partition.log().damaged();
            damaged.sort_by_cached_key(|damage| wait_of(damage.last_offset).retry_at);
            let (mut check_from, mut attempts, mut has_untried) = (unchecked.get(id).copied(), 0, false);
            for damage in damaged {
                let (offset, mut has_no_copy) = (damage.last_offset, damage.nowhere_sound);
                let mut wait = wait_of(offset);
                let has_budget = attempts < ROUND_ATTEMPTS_MAX && self.context.clock.now() < now + ROUND_TIME_MAX;
                if has_budget && wait.retry_at <= now {
                    attempts += 1;
                    let delay = match self.mend_one(partition, offset, &mut wait).await {
                        Mended::Done => {
                            check_from = check_from.max(Some(offset + 1));
                            continue;
                        }
                        Mended::Later => {
                            has_no_copy = false;
                            AGAIN
                        }
                        Mended::Nowhere => {
                            if !has_no_copy {
                                tracing::error!(partition = %id, offset, what = %damage.what, "NO REPLICA has an intact copy of a damaged batch");
                            }
                            (wait, has_no_copy) = (begun, true);
                            AGAIN_NOWHERE
                        }
                    };
                    wait.retry_at = self.context.clock.now() + delay;
                }
                still.insert((*id, offset), wait);
                if wait.retry_at.is_zero() {
                    has_untried = true;
                    sooner(Duration::ZERO);
                    continue;
                }
                sooner(wait.retry_at.saturating_sub(self.context.clock.now()).max(AGAIN));
                if has_no_copy {
                    unrepaired.insert(*id, (offset, "no replica has an intact copy"));
                } else {
                    unrepaired.entry(*id).or_insert((offset, "no usable copy is available yet"));
                }
            }
            let Some(offset) = check_from else { continue };
            if has_untried || !Self::look_ahead(partition, offset).await {
                waiting.unchecked.insert(*id, offset);
                sooner(AGAIN);
            }
        }
        waiting.batches = still;
        waiting.stalls.retain(|id, _| unrepaired.contains_key(id) || waiting.unchecked.contains_key(id));
        for (id, (offset, cause)) in unrepaired {
            let guard = || self.context.stalls.guard(Work::new(Kind::Storage, "repair").on(id));
            let stall = waiting.stalls.entry(id).or_insert_with(guard);
            stall.failed(format_args!("the batch that ends at offset {offset} is damaged, and {cause}"));
        }
        self.reconciler.resume_or_replace_failed_logs();
        if !self.log_news().is_empty() {
            self.given_up.send_replace(());
            sooner(AGAIN);
        }
        let counts = self.damage();
        self.may_have_damage.store(counts != DamageCounts::default(), Ordering::Relaxed);
        metrics::gauge!("rookery_storage_damaged_batches").set(counts.batches as f64);
        metrics::gauge!("rookery_storage_nowhere_sound_batches").set(counts.nowhere_sound as f64);
        metrics::gauge!("rookery_replica_given_up").set(counts.given_up as f64);
        if counts.given_up > 0 {
            sooner(AGAIN);
        }
        pause
    }

    /// Has the log note the damage from `offset` on. Returns false if queued repairs use up its
    /// limit on notes. After an error, a later read finds the damage.
    async fn look_ahead(partition: &Partition, offset: i64) -> bool {
        let log = partition.log().clone();
        let step = storage::blocking(move || log.scrub(offset, LOOKAHEAD_BYTES)).await;
        let has_noted = partition.log().damaged().last().is_some_and(|damage| damage.last_offset >= offset);
        has_noted || !matches!(step, Some(Ok(step)) if step.damaged > 0)
    }

    /// Fails a log with an unreadable block, which cannot be repaired in place, unless it may be
    /// the last copy.
    fn give_up_unreadable(partition: &Partition) {
        let log = partition.log();
        let Some(what) = log.unreadable() else { return };
        if partition.may_give_up() {
            partition.give_up(&what);
        } else if log.note_only_copy() {
            tracing::error!(partition = %partition.id(), %what, "stored data is unreadable, and NO OTHER REPLICA is in sync to repair it from");
        }
    }

    async fn mend_one(&self, partition: &Arc<Partition>, last_offset: i64, wait: &mut Wait) -> Mended {
        let log = partition.log();
        let looked = storage::blocking({
            let log = log.clone();
            move || log.is_still_damaged(last_offset)
        });
        match looked.await {
            Some(Ok(false)) => return Mended::Done,
            Some(Ok(true)) => {}
            _ => return Mended::Later,
        }
        let (role, leader_epoch) = partition.role();
        if role == Role::Offline {
            return Mended::Later;
        }
        if last_offset >= partition.high_watermark() {
            let is_stuck = self.context.clock.now().saturating_sub(wait.since) > self.context.config.lag_max;
            if role == Role::Leader && is_stuck && !log.is_cached(last_offset) && partition.has_successor() {
                partition.give_up("an uncommitted batch is damaged");
            }
            return Mended::Later;
        }
        let mut somewhere = false;
        let mut incompatible = Vec::new();
        for source in self.sources(partition.id()) {
            match self.fetch_batch(source, partition, leader_epoch, last_offset).await {
                Some(Ok(copy)) => {
                    let partition = Arc::clone(partition);
                    let mended =
                        storage::blocking(move || partition.repair_from(leader_epoch, last_offset, &copy)).await;
                    match mended {
                        Some(Ok(Repaired::Queued)) => return Mended::Done,
                        Some(Ok(Repaired::Incompatible)) => {
                            somewhere = true;
                            incompatible.push(source);
                        }
                        Some(Err(error @ RepairError::WrongCopy(_))) => {
                            tracing::warn!(source = source.0, last_offset, %error, "rejected another replica's copy of a damaged batch");
                        }
                        _ => somewhere = true,
                    }
                }
                // That replica has no intact copy either.
                Some(Err(CORRUPT_MESSAGE | OFFSET_OUT_OF_RANGE)) => {}
                Some(Err(_)) | None => somewhere = true,
            }
        }
        match self.fetch_uploaded_batch(partition, last_offset).await {
            Ok(Some(copy)) => {
                let partition = Arc::clone(partition);
                match storage::blocking(move || partition.repair(leader_epoch, last_offset, &copy)).await {
                    Some(Ok(())) => return Mended::Done,
                    Some(Err(RepairError::WrongCopy(_))) => {}
                    _ => somewhere = true,
                }
            }
            Ok(None) | Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => {}
            Err(_) => somewhere = true,
        }
        let is_in_sync = |id| self.table.image.load().partition(partition.id()).is_some_and(|p| p.isr.contains(id));
        let now = self.context.clock.now();
        if incompatible.iter().any(is_in_sync)
            && now.saturating_sub(*wait.incompatible_since.get_or_insert(now)) > INCOMPATIBLE_MAX
            && partition.may_give_up()
        {
            partition.give_up("a batch is damaged, and the other replicas have compacted it differently");
        }
        log.note_nowhere_sound(last_offset, !somewhere);
        if somewhere { Mended::Later } else { Mended::Nowhere }
    }

    /// The bucket's copy of a batch, which the other replicas may have deleted from their disks.
    async fn fetch_uploaded_batch(&self, partition: &Partition, offset: i64) -> Result<Option<Bytes>, RemoteError> {
        let (Some(remote), Some(pointer)) = (self.context.remote(), partition.remote_pointer()) else {
            return Ok(None);
        };
        let uploaded = pointer.log_start..partition.local_start_limit().unwrap_or(0);
        if !partition.may_offload() || !uploaded.contains(&offset) {
            return Ok(None);
        }
        let limit = storage::ReadLimit { max_bytes: 0, at_least_one: true };
        let found = tokio::time::timeout(ANSWER_MAX, remote.read(partition.id(), &pointer, offset, pointer.end, limit));
        let found = found.await.map_err(|error| RemoteError::Unavailable(error.to_string()))??;
        Ok(found.read.batches.into_iter().next())
    }

    pub(super) async fn fetch_batch(
        &self,
        source: NodeId,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        last_offset: i64,
    ) -> Option<Result<PeerBatch, i16>> {
        let id = partition.id();
        let cluster = self.table.image.load().cluster.cluster_id()?;
        let (broker, broker_epoch) = (self.context.node, self.context.broker_epoch());
        let request = BatchRequest { cluster, broker, broker_epoch, id, leader_epoch, last_offset };
        let body = CompactionStates::from_iter([(id, partition.compaction_state())]).encode(vec![request.encode()]);
        let answer = self.pool.call(source, Lane::Replication, KIND_BATCH, body, ANSWER_MAX).await;
        let answer = answer.inspect_err(
            |error| tracing::info!(source = source.0, %error, "cannot fetch another replica's copy of a damaged batch"),
        );
        match CompactionStates::decode(answer.ok()?, BatchResponse::decode) {
            Ok((BatchResponse { error: 0, batch }, states)) => {
                let state = states.get(id);
                let is_removed = batch.is_empty() && last_offset < state.basis_offset;
                Some(Ok(PeerBatch { batch: (!is_removed).then_some(batch), state }))
            }
            Ok((BatchResponse { error, .. }, _)) => Some(Err(error)),
            Err(error) => {
                tracing::warn!(source = source.0, %error, "cannot decode another replica's copy of a damaged batch");
                None
            }
        }
    }

    /// The replicas to try, in order: the leader, the ISR, the others.
    fn sources(&self, id: TopicIdPartition) -> Vec<NodeId> {
        let image = self.table.image.load();
        let Some(registration) = image.partition(id) else { return Vec::new() };
        let mut sources = Vec::new();
        for node in [registration.leader].iter().chain(&registration.isr).chain(&registration.replicas) {
            if *node != self.context.node && *node != NodeId::NONE && !sources.contains(node) {
                sources.push(*node);
            }
        }
        sources
    }

    /// One committed batch for a replica whose own is damaged.
    /// The batch is empty if compaction has removed it.
    pub(crate) async fn batch_for(
        self: &Arc<Self>,
        request: BatchRequest,
        states: CompactionStates,
    ) -> (BatchResponse, CompactionStates) {
        let refuse = |error| (BatchResponse { error, batch: Bytes::new() }, CompactionStates::default());
        let Ok(_permit) = self.batches.try_acquire() else { return refuse(ReplicaError::Overloaded.kafka_code()) };
        let BatchRequest { id, last_offset, .. } = request;
        let this = Arc::clone(self);
        let read = storage::blocking(move || this.read_batch_for(&request)).await;
        match read.unwrap_or(Err(ReplicaError::NotLeaderOrFollower)) {
            Ok(own) => {
                if let Some(offset) = states.get(id).awaited_from(&own, last_offset) {
                    self.cleaner.request(id, offset);
                }
                let response = BatchResponse { error: 0, batch: own.batch.unwrap_or_default() };
                (response, CompactionStates::from_iter([(id, own.state)]))
            }
            // This replica repairs its own copy; the requester tries another one.
            Err(ReplicaError::Storage(StorageError::Corrupt(_) | StorageError::NowhereSound(_))) => {
                refuse(CORRUPT_MESSAGE)
            }
            Err(error) => refuse(error.kafka_code()),
        }
    }

    fn read_batch_for(&self, request: &BatchRequest) -> Result<PeerBatch, ReplicaError> {
        let image = self.table.image.load_full();
        if image.cluster.cluster_id() != Some(request.cluster) {
            return Err(ReplicaError::InconsistentClusterId);
        }
        let is_replica = image.partition(request.id).is_some_and(|p| p.replicas.contains(&request.broker));
        let epoch = image.cluster.broker(request.broker).map(|broker| broker.epoch());
        if !is_replica || epoch != Some(request.broker_epoch) {
            return Err(ReplicaError::StaleBrokerEpoch);
        }
        let partition = self.table.get(request.id).ok_or(ReplicaError::UnknownTopicOrPartition)?;
        partition.batch_for_peer(request.leader_epoch, request.last_offset)
    }

    pub fn may_have_damage(&self) -> bool {
        self.may_have_damage.load(Ordering::Relaxed)
    }

    /// Counts the known damage.
    pub fn damage(&self) -> DamageCounts {
        let mut counts = DamageCounts::default();
        for (id, partition) in self.table.load().iter() {
            counts.given_up += usize::from(partition.given_up().is_some());
            if let Some(what) = partition.log().unreadable().filter(|_| !partition.has_in_sync_peer()) {
                counts.batches += 1;
                counts.nowhere_sound += 1;
                counts.example.get_or_insert_with(|| what.to_string());
            }
            for damage in partition.log().damaged() {
                counts.batches += 1;
                if damage.nowhere_sound {
                    counts.nowhere_sound += 1;
                    counts
                        .example
                        .get_or_insert_with(|| format!("{id}, the batch that ends at offset {}", damage.last_offset));
                }
            }
        }
        counts
    }

    // ---- failed logs ----

    /// Marked when there may be [`log_news`](Self::log_news).
    pub fn given_up(&self) -> watch::Receiver<()> {
        self.given_up.subscribe()
    }

    /// The failed and the replaced logs that must be reported to the controller.
    pub fn log_news(&self) -> LogNews {
        let (image, mut news) = (self.table.image.load(), LogNews::default());
        for (id, partition) in self.table.load().iter() {
            let Some(registration) = image.partition(*id).filter(|p| has_other_replicas(p, self.context.node)) else {
                continue;
            };
            let is_marked = registration.directory_of(self.context.node) == Some(DirectoryId::LOST);
            match partition.given_up() {
                // The mark is for an earlier log, and the leader may have a position from this one.
                Some(since) if is_marked && registration.has_leader() && registration.leader_epoch <= since => {
                    news.lost.push(*id);
                }
                // A replaceable log needs no report, because it is about to be replaced.
                Some(since) if !is_marked && !is_replaceable(registration, self.context.node, since) => {
                    news.lost.push(*id)
                }
                // With several directories, `placement.rs` reports the new log and its directory.
                None if is_marked && !self.reconciler.logs.has_several() => news.renewed.push(*id),
                _ => {}
            }
        }
        news
    }
}
