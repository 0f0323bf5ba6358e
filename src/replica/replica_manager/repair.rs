//! Repairs damaged data from other replicas. The *scrub* is the periodic read of all stored
//! batches.
//!
//! | damage | found by | action |
//! |---|---|---|
//! | a batch below the high watermark | any read, the scrub | fetch it from another replica and overwrite it |
//! | an uncommitted batch on a follower | the same | wait until it is committed or truncated; removing it would retract a synced offset that the leader may have counted |
//! | an uncommitted batch on a leader, not in memory | the same | **fail the log** after `replica.lag.time.max.ms`: followers cannot fetch past it, so a member of the ISR or ELR must lead |
//! | the last chunk, or the batch at a truncation point | opening or truncating the log | fail the log |
//! | the same, on the only replica | the same | the replica stays offline until an operator acts |
//! | an I/O error in a truncation or a change of log start, with the store still online | the follower's fetch, which is retried | fail the log after `replica.lag.time.max.ms`; until then it is unchanged and can be elected |
//! | a batch of which no replica has an intact copy | requests to all replicas | report it in the log, health and metrics, and retry periodically; readers get CORRUPT_MESSAGE and can seek past it |
//! | the keys or the structure of a table block | any read, the scrub | fail the log; without another replica in sync, readers get CORRUPT_MESSAGE |
//! | any table block | the same, or a RocksDB compaction | the store stops compacting that column family until it has recovered it, and reports it |
//! | a table's index or footer, or partition metadata | opening the store | the store salvages itself, and the logs with a loss are unreadable or failed |
//!
//! # Fetching batches
//!
//! The damaged batches of a log are fetched in *runs* of up to 1,000 batches or 1 MiB: from the
//! leader first, then the ISR, the other replicas and the bucket (`transfer.rs`). The usable copies
//! of one response take one write, and the next source is asked only for the rest.
//!
//! A request is fenced like a fetch. The peer must lead or follow in the request's **leader
//! epoch**, know the requester as a replica with that **broker epoch**, and have the batches below
//! its own high watermark. The requester checks the response under the role lock, in the same
//! leader epoch, against its own high watermark and its log
//! ([`rookery_storage::PartitionLog::repair_run`]). Each batch is thus committed on both sides, so
//! no truncation or leader change can have put different records at its offsets. `attempts.rs`
//! decides which batches a round rereads and fetches.
//!
//! Replicas of a compacted log can hold different versions of a batch. Both messages carry the
//! sender's compaction state, and the log decides whether a version is safe. A peer that has
//! cleaned too little starts a pass. If in-sync replicas offer only unsafe versions for
//! `INCOMPATIBLE_MAX`, the log is marked failed and copied again.
//!
//! # Replacing a failed log
//!
//! 1. [`Partition::mark_failed`] marks the log as failed. The replica goes offline, resigns, and
//!    neither accepts records nor reports positions.
//! 2. The broker reports it ([`UnreportedLogs`]) until the metadata shows the result. The
//!    controller removes the replica from the ISR and ELR, and sets its directory to
//!    [`DirectoryId::LOST`], which excludes it from the ISR and from all elections, even unclean
//!    ones.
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

mod attempts;
mod transfer;

use super::cleaner::Cleaner;
use super::reconcile::Reconciler;
use super::retired::is_replaceable;
use super::signals::Signals;
use crate::context::ReplicaContext;
use crate::partition::Partition;
use crate::partition::last_copy::has_other_replicas;
use crate::table::PartitionTable;
use attempts::LogWaits;
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_peer::PeerPool;
use rookery_raft::ids::{DirectoryId, TopicIdPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// The kind of a request for one committed batch on the lane `Replication`.
pub const KIND_BATCH: u16 = rookery_peer::kind::BATCH;
/// The pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Requests of other replicas that are served at once.
const REQUESTS_MAX: usize = 2;

/// What is damaged on this broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DamageCounts {
    /// Batches known to be damaged.
    pub batches: usize,
    /// Damaged batches of which no replica has an intact copy.
    pub no_intact_copy: usize,
    /// A description of one batch that has no intact copy.
    pub example: Option<String>,
    /// Replicas whose log is marked failed and has not been replaced yet.
    pub failed_logs: usize,
}

/// How long each damaged batch has waited for its repair.
#[derive(Default)]
pub(super) struct Waiting {
    logs: BTreeMap<TopicIdPartition, LogWaits>,
    stalls: BTreeMap<TopicIdPartition, StallGuard>,
}

/// Failed and replaced logs that the metadata does not show yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnreportedLogs {
    /// Replicas with a failed log that the controller or the leader may still rely on.
    pub lost: Vec<TopicIdPartition>,
    /// Replicas that have a new or resumed log but are still marked as lost.
    pub renewed: Vec<TopicIdPartition>,
}

impl UnreportedLogs {
    /// Whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.lost.is_empty() && self.renewed.is_empty()
    }
}

/// Repairs this broker's logs, and serves intact batches to other brokers.
pub(super) struct Repair {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    reconciler: Arc<Reconciler>,
    cleaner: Arc<Cleaner>,
    signals: Arc<Signals>,
    pool: PeerPool,
    /// Marked while there are [`UnreportedLogs`] for the controller.
    log_failures: watch::Sender<()>,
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
            log_failures: watch::Sender::new(()),
            may_have_damage: AtomicBool::new(false),
            batches: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Runs repair rounds until the future is dropped.
    pub(super) async fn run(&self) {
        let mut waiting = Waiting::default();
        loop {
            let found = self.signals.damage_found.notified();
            let pause = self.run_round(&mut waiting).await;
            tokio::select! {
                () = found => {}
                () = async { tokio::time::sleep(pause.unwrap_or_default()).await }, if pause.is_some() => {}
            }
        }
    }

    /// Runs one repair round. If damage remains, returns the pause before the next.
    pub(super) async fn run_round(&self, waiting: &mut Waiting) -> Option<Duration> {
        self.may_have_damage.store(true, Ordering::Relaxed);
        let mut pause: Option<Duration> = None;
        let mut sooner = |at: Duration| pause = Some(pause.map_or(at, |pause: Duration| pause.min(at)));
        let table = self.table.load_full();
        let mut unrepaired = BTreeMap::new();
        let mut earlier = std::mem::take(&mut waiting.logs);
        for (id, partition) in table.iter() {
            Self::fail_if_unreadable(partition);
            let mut waits = earlier.remove(id).unwrap_or_default();
            self.repair_log(partition, &mut waits).await;
            let Some(pause) = waits.pause(self.context.clock.now()) else { continue };
            sooner(pause);
            unrepaired.extend(waits.unrepaired().map(|batch| (*id, batch)));
            waiting.logs.insert(*id, waits);
        }
        waiting.stalls.retain(|id, _| waiting.logs.contains_key(id));
        for (id, (offset, cause)) in unrepaired {
            let guard = || self.context.stalls.guard(Work::new(Kind::Storage, "repair").on(id));
            let stall = waiting.stalls.entry(id).or_insert_with(guard);
            stall.failed(format_args!("the batch that ends at offset {offset} is damaged, and {cause}"));
        }
        self.reconciler.resume_or_replace_failed_logs();
        if !self.unreported_logs().is_empty() {
            self.log_failures.send_replace(());
            sooner(RETRY_PAUSE);
        }
        let counts = self.damage();
        self.may_have_damage.store(counts != DamageCounts::default(), Ordering::Relaxed);
        metrics::gauge!("rookery_storage_damaged_batches").set(counts.batches as f64);
        metrics::gauge!("rookery_storage_nowhere_sound_batches").set(counts.no_intact_copy as f64);
        metrics::gauge!("rookery_replica_given_up").set(counts.failed_logs as f64);
        if counts.failed_logs > 0 {
            sooner(RETRY_PAUSE);
        }
        pause
    }

    /// Fails a log with an unreadable block, which cannot be repaired in place, unless it may be
    /// the last copy.
    fn fail_if_unreadable(partition: &Partition) {
        let log = partition.log();
        let Some(what) = log.unreadable() else { return };
        if partition.may_mark_failed() {
            partition.mark_failed(&what);
        } else if log.note_only_copy() {
            tracing::error!(partition = %partition.id(), %what, "stored data is unreadable, and NO OTHER REPLICA is in sync to repair it from");
        }
    }

    pub fn may_have_damage(&self) -> bool {
        self.may_have_damage.load(Ordering::Relaxed)
    }

    /// Counts the known damage.
    pub fn damage(&self) -> DamageCounts {
        let mut counts = DamageCounts::default();
        for (id, partition) in self.table.load().iter() {
            counts.failed_logs += usize::from(partition.failed_in().is_some());
            let is_accepted = || partition.log().salvage_loss().is_some_and(|loss| loss.is_accepted);
            if let Some(what) = partition.log().unreadable().filter(|_| !partition.has_in_sync_peer() && !is_accepted())
            {
                counts.batches += 1;
                counts.no_intact_copy += 1;
                counts.example.get_or_insert_with(|| what.to_string());
            }
            for damage in partition.log().damaged() {
                counts.batches += 1;
                if damage.no_intact_copy {
                    counts.no_intact_copy += 1;
                    counts
                        .example
                        .get_or_insert_with(|| format!("{id}, the batch that ends at offset {}", damage.last_offset));
                }
            }
        }
        counts
    }

    // ---- failed logs ----

    /// Marked when there may be [`unreported_logs`](Self::unreported_logs).
    pub fn log_failures(&self) -> watch::Receiver<()> {
        self.log_failures.subscribe()
    }

    /// The failed and the replaced logs that must be reported to the controller.
    pub fn unreported_logs(&self) -> UnreportedLogs {
        let (image, mut unreported) = (self.table.image.load(), UnreportedLogs::default());
        for (id, partition) in self.table.load().iter() {
            let Some(registration) = image.partition(*id).filter(|p| has_other_replicas(p, self.context.node)) else {
                continue;
            };
            let is_marked = registration.directory_of(self.context.node) == Some(DirectoryId::LOST);
            match partition.failed_in() {
                // The mark is for an earlier log, and the leader may have a position from this one.
                Some(since) if is_marked && registration.has_leader() && registration.leader_epoch <= since => {
                    unreported.lost.push(*id);
                }
                // A replaceable log needs no report, because it is about to be replaced.
                Some(since) if !is_marked && !is_replaceable(registration, self.context.node, since) => {
                    unreported.lost.push(*id)
                }
                // With several directories, `placement.rs` reports the new log and its directory.
                None if is_marked && !self.reconciler.logs.has_several() => unreported.renewed.push(*id),
                _ => {}
            }
        }
        unreported
    }
}
