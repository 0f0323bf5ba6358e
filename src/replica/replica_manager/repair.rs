//! Damaged data is mended from other replicas.
//!
//! | what is damaged | found by | what is done |
//! |---|---|---|
//! | a batch below the high watermark | any read, the scrub | fetched from another replica and written under its own key |
//! | a batch at or above it, on a follower | the same | nothing until the high watermark has passed it, or a truncation removes it. (Cutting it away would take back what this replica has said it has synced, and the leader may have counted it by now.) |
//! | a batch at or above it, on a leader, and not in memory | the same | after `replica.lag.time.max.ms` the log is **given up**: followers cannot get over it, and another replica has to lead |
//! | what an open or a truncation has to read: the last chunk, a producer snapshot, the batch that spans the new end | the open, the truncation | the log is given up |
//! | the same, where this broker has the only replica | | the replica is offline; a person decides |
//! | nothing, but the disk does not give back what a truncation or a new log start has to read, and the store goes on | the fetch from the leader, which is tried again | after `replica.lag.time.max.ms` the log is given up; until then it is as it was, and may be elected |
//! | a batch of which no replica has a sound copy | every replica that was asked | told in log, health and metric, asked again from time to time; its readers get CORRUPT_MESSAGE there, and go on behind it |
//! | keys in a block of a table, a block that cannot be taken apart | a read, the scrub | the log is given up; where this broker has the only replica its readers get CORRUPT_MESSAGE there |
//! | any block of a table | the same, or a compaction | its column family is compacted no more, which is told (`src/storage/rocksdb/store.rs`) |
//! | a table's own index or footer, the metadata of partitions | an open | nothing here: the directory does not open; a person moves the store away, and the replicas are copied anew |
//!
//! # How a batch is fetched
//!
//! One at a time, from the leader first, then the ISR, then the other replicas. The request names both epochs like a fetch: whoever answers must have a
//! replica in that **leader epoch** (leading or following), know the asking **broker epoch** as the present one of a replica, and the batch
//! as below its own high watermark. The answer is checked again here, under the role lock of the same leader epoch, against this replica's high
//! watermark and by the log itself ([`PartitionLog::repair`](crate::storage::PartitionLog::repair)). The high watermark on both sides: what is below it is
//! in every log for good, so neither a truncation nor another leader can make of it the copy of another record.
//!
//! Replicas of a compacted log can hold different versions of a batch. Both messages carry the
//! sender's compaction state, and the log decides whether a version is safe. A peer that has
//! cleaned too little starts a pass. If in-sync replicas offer only unsafe versions for
//! [`INCOMPATIBLE_MAX`], the log is marked failed and copied again.
//!
//! # How a log is given up
//!
//! | replica | becomes | when |
//! |---|---|---|
//! | leader, follower | given up | see above ([`Partition::give_up`]): offline, resigned, its log takes and tells nothing any more |
//! | given up | replaced | the metadata have a **newer leader epoch** than the last one in which it took part, in which another leads and this replica is in neither ISR nor ELR: the log is deleted, and an empty one follows |
//!
//! The broker reports the damage to the controller ([`LogNews`]) until the metadata shows it. The
//! controller removes the replica from the ISR, the ELR and its directory:
//! that is [`DirectoryId::LOST`] then, in which no election takes it, not even an unclean one, and no ISR. And it
//! gives the partition a new leader epoch also where the leader stays. So whatever the leader had heard of the old log, and
//! every proposal built on it, is of an older epoch and counts no more; in the new one this replica speaks only with its empty log. That it has
//! begun one is told as well, until the metadata have it in a directory again; it counts once it has caught up. Where nobody else can lead the
//! old log stays: it may be the last copy. (A registration puts the replica into the broker's directory too, as one without data; a log
//! that is found damaged again is given up again.)
//!
//! # Who changes what
//!
//! One task repairs. The reconciler replaces logs, as it makes every change to the table. Only the
//! logs know what is damaged; this module only remembers how long each batch has waited.

use super::cleaner::Cleaner;
use super::reconcile::Reconciler;
use super::signals::Signals;
use crate::peer::{Lane, PeerPool};
use crate::replica::context::ReplicaContext;
use crate::replica::error::{CORRUPT_MESSAGE, OFFSET_OUT_OF_RANGE, ReplicaError};
use crate::replica::message::{BatchRequest, BatchResponse, CompactionStates};
use crate::replica::partition::{Partition, Role};
use crate::replica::table::PartitionTable;
use crate::stalls::{Kind, StallGuard, Work};
use crate::storage::{self, PeerBatch, RepairError, Repaired, StorageError};
use bytes::Bytes;
use rookery_raft::ids::{DirectoryId, LeaderEpoch, NodeId, TopicIdPartition};
use rookery_raft::image::PartitionRegistration;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The kind of a request for one committed batch on the lane `Replication`.
pub const KIND_BATCH: u16 = 3;
/// How long another replica may take to read it.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Between two rounds while something is damaged, and while no replica has a sound copy of it.
const AGAIN: Duration = Duration::from_secs(1);
const AGAIN_NOWHERE: Duration = Duration::from_secs(30);
/// How long a repair waits for a peer whose compacted copy fits.
const INCOMPATIBLE_MAX: Duration = Duration::from_secs(600);
/// Batches read for other replicas at once.
const BATCHES_MAX: usize = 2;

/// What is damaged on this broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DamageCounts {
    /// Batches known to be damaged.
    pub batches: usize,
    /// Of them, those of which no replica has a sound copy.
    pub nowhere_sound: usize,
    /// One of these.
    pub example: Option<String>,
    /// Replicas whose log was given up and not replaced yet.
    pub given_up: usize,
}

/// How long each damaged batch has waited for its repair.
#[derive(Default)]
pub(super) struct Waiting {
    batches: BTreeMap<(TopicIdPartition, i64), Wait>,
    stalls: BTreeMap<TopicIdPartition, StallGuard>,
}

#[derive(Clone, Copy)]
struct Wait {
    since: Duration,
    /// When an in-sync replica first offered a version that is not safe.
    incompatible_since: Option<Duration>,
}

/// What the controller does not know yet of logs that were given up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogNews {
    /// Replicas that it still counts on, or may.
    pub lost: Vec<TopicIdPartition>,
    /// Replicas that it does not count on although they have begun another log.
    pub renewed: Vec<TopicIdPartition>,
}

impl LogNews {
    /// Whether there is nothing to tell.
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.renewed.is_empty()
    }
}

enum Mended {
    /// Nothing is left to do.
    Done,
    /// Not now.
    Later,
    /// No replica has a sound copy.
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
            batches: Semaphore::new(BATCHES_MAX),
        }
    }

    /// Mends what is damaged, for ever.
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

    /// One round over everything that is damaged; when to try again, if something is left.
    pub(super) async fn mend(&self, waiting: &mut Waiting) -> Option<Duration> {
        let mut pause: Option<Duration> = None;
        let mut sooner = |at: Duration| pause = Some(pause.map_or(at, |pause: Duration| pause.min(at)));
        let table = self.table.load_full();
        let mut still = BTreeMap::new();
        let mut unrepaired = BTreeMap::new();
        for (id, partition) in table.iter() {
            self.give_up_unreadable(partition);
            for damage in partition.log().damaged() {
                let key = (*id, damage.last_offset);
                let begun = Wait { since: self.context.clock.now(), incompatible_since: None };
                let mut wait = waiting.batches.get(&key).copied().unwrap_or(begun);
                match self.mend_one(partition, damage.last_offset, &mut wait).await {
                    Mended::Done => {}
                    Mended::Later => {
                        still.insert(key, wait);
                        unrepaired.entry(*id).or_insert((damage.last_offset, "no usable copy is available yet"));
                        sooner(AGAIN);
                    }
                    Mended::Nowhere => {
                        if !damage.nowhere_sound {
                            let (what, offset) = (&damage.what, damage.last_offset);
                            tracing::error!(partition = %id, offset, %what, "NO REPLICA has an intact copy of a damaged batch");
                        }
                        unrepaired.insert(*id, (damage.last_offset, "no replica has an intact copy"));
                        sooner(AGAIN_NOWHERE);
                    }
                }
            }
        }
        waiting.batches = still;
        waiting.stalls.retain(|id, _| unrepaired.contains_key(id));
        for (id, (offset, cause)) in unrepaired {
            let guard = || self.context.stalls.guard(Work::new(Kind::Storage, "repair").on(id));
            let stall = waiting.stalls.entry(id).or_insert_with(guard);
            stall.failed(format_args!("the batch that ends at offset {offset} is damaged, and {cause}"));
        }
        self.reconciler.replace_failed_logs(|registration, since| self.is_replaceable(registration, since));
        if !self.log_news().is_empty() {
            self.given_up.send_replace(());
            sooner(AGAIN);
        }
        let counts = self.damage();
        metrics::gauge!("rookery_storage_damaged_batches").set(counts.batches as f64);
        metrics::gauge!("rookery_storage_nowhere_sound_batches").set(counts.nowhere_sound as f64);
        metrics::gauge!("rookery_replica_given_up").set(counts.given_up as f64);
        if counts.given_up > 0 {
            sooner(AGAIN);
        }
        pause
    }

    /// What cannot be read cannot be mended in its place either.
    fn give_up_unreadable(&self, partition: &Partition) {
        let log = partition.log();
        let Some(what) = log.unreadable() else { return };
        if self.has_others(partition.id()) {
            partition.give_up(&what);
        } else if log.note_only_copy() {
            tracing::error!(partition = %partition.id(), %what, "stored data is unreadable, and there is NO OTHER REPLICA to repair it from");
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
            if role == Role::Leader && is_stuck && !log.is_cached(last_offset) && self.has_others(partition.id()) {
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
                // It has none either.
                Some(Err(CORRUPT_MESSAGE | OFFSET_OUT_OF_RANGE)) => {}
                Some(Err(_)) | None => somewhere = true,
            }
        }
        let is_in_sync = |id| self.table.image.load().partition(partition.id()).is_some_and(|p| p.isr.contains(id));
        let now = self.context.clock.now();
        if incompatible.iter().any(is_in_sync)
            && now.saturating_sub(*wait.incompatible_since.get_or_insert(now)) > INCOMPATIBLE_MAX
        {
            partition.give_up("a batch is damaged, and the other replicas have compacted it differently");
        }
        log.note_nowhere_sound(last_offset, !somewhere);
        if somewhere { Mended::Later } else { Mended::Nowhere }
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

    /// Who may have a sound copy: the leader, the ISR, everybody else.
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

    fn has_others(&self, id: TopicIdPartition) -> bool {
        self.table.image.load().partition(id).is_some_and(|registration| self.has_other_copies(registration))
    }

    /// Whether somebody else has what is here. Who is being added has hardly anything until it is in sync.
    fn has_other_copies(&self, partition: &PartitionRegistration) -> bool {
        let has_copy = |r: &NodeId| !partition.adding.contains(r) || partition.isr.contains(r);
        partition.replicas.iter().any(|r| *r != self.context.node && has_copy(r))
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

    /// What is damaged now.
    pub fn damage(&self) -> DamageCounts {
        let mut counts = DamageCounts::default();
        for (id, partition) in self.table.load().iter() {
            counts.given_up += usize::from(partition.given_up().is_some());
            if let Some(what) = partition.log().unreadable().filter(|_| !self.has_others(*id)) {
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

    // ---- logs that were given up ----

    /// Marked when there may be [`log_news`](Self::log_news).
    pub fn given_up(&self) -> watch::Receiver<()> {
        self.given_up.subscribe()
    }

    /// What the controller has to be told of logs that were given up, and of those that followed them.
    pub fn log_news(&self) -> LogNews {
        let (image, mut news) = (self.table.image.load(), LogNews::default());
        for (id, partition) in self.table.load().iter() {
            let Some(registration) = image.partition(*id).filter(|p| self.has_other_copies(p)) else {
                continue;
            };
            let is_marked = registration.directory_of(self.context.node) == Some(DirectoryId::LOST);
            match partition.given_up() {
                // Marked for an earlier log: the present leader may have heard of this one.
                Some(since) if is_marked && registration.has_leader() && registration.leader_epoch <= since => {
                    news.lost.push(*id);
                }
                // One that is out already, and led by another, is about to be replaced.
                Some(since) if !is_marked && !self.is_replaceable(registration, since) => news.lost.push(*id),
                None if is_marked => news.renewed.push(*id),
                _ => {}
            }
        }
        news
    }

    /// Whether another leads, and nobody counts on what this replica has said up to an epoch.
    fn is_replaceable(&self, registration: &PartitionRegistration, since: LeaderEpoch) -> bool {
        let me = self.context.node;
        let counts = registration.isr.contains(&me) || registration.elr.contains(&me) || registration.leader == me;
        registration.has_leader() && registration.leader_epoch > since && !counts
    }
}
