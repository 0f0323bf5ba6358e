//! Background work for logs that differ from their leader's: saves tails, reports holds, and
//! deletes saved tails when they expire. `partition/hold.rs` and `resync.rs` have the rules.
//!
//! A *tail* is the records that the leader lacks, which are copied to a file before a truncation. A
//! *held* log keeps them instead. A *retired* log is one that no replica uses any more.
//!
//! # Invariants
//!
//! - A partition has at most one copy in progress, and no fetch stream waits for it.
//! - Copies take turns step by step, so a long tail does not delay short ones. Their buffers count
//!   against the budget for fetch responses.
//! - The work on a partition does not end while it has a retired log (`retired.rs`).
//! - A held log outlives its assignment. After an unclean election it is saved, then deleted.

mod retirement;

use super::leader_epochs::LeaderEpochs;
use super::logs::Logs;
use super::reconcile::Reconciler;
use super::repair::Repair;
use super::reused_epochs::{ComparisonError, ContentComparison};
use crate::context::ReplicaContext;
use crate::partition::Partition;
use crate::partition::hold::awaits_election;
use crate::table::PartitionTable;
use parking_lot::Mutex;
use retirement::Retirement;
use rookery_base::stalls::{Kind, SavedTailNote, StallGuard, Work};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::MetadataImage;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::config_def::SAVED_TAIL_RETENTION;
use rookery_storage::saved_tails::SavedTails;
use rookery_storage::saved_tails::format::TailHeader;
use rookery_storage::{self as storage, PartitionLog, StorageError, TailCopy, TailCopyError};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

const STEPS_MAX: usize = 4;
const STEP_BYTES: usize = 512 << 10;
/// A disk that is short of space still takes this much of a tail. A former leader often has a short
/// one, and applies no deletions until it has truncated.
const SHORT_TAIL_BYTES: usize = 4 << 20;
/// The pause between checks of a held log, and the shortest one between two attempts or two
/// listings of the files.
const PAUSE: Duration = Duration::from_secs(1);
/// A failed copy waits for this multiple of its duration, so that it rarely fills the disk.
const RETRY_FACTOR: u32 = 20;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);
/// The shortest wait for an expiry, and the wait while the broker may not delete files yet.
const EXPIRY_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// How often a held log requests the leader's offsets for its report.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

struct HoldReport {
    stall: StallGuard,
    due: Instant,
}

pub(super) struct DivergedLogs {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    logs: Arc<Logs>,
    reconciler: Arc<Reconciler>,
    configs: Arc<BrokerConfigs>,
    comparison: ContentComparison,
    /// Limits the logs that request their leader's epochs at once.
    requests: Semaphore,
    /// The same for removed replicas, whose leaders read for hours. Only free space waits for them,
    /// so they must not delay a move or the replacement of a failed log.
    removals: Semaphore,
    /// Apart from `requests`, so that a bucket that hangs delays no other log.
    listings: Semaphore,
    steps: Semaphore,
    /// Separate from `steps`, because a truncation can read a whole log.
    truncations: Semaphore,
}

impl DivergedLogs {
    pub fn new(
        context: Arc<ReplicaContext>,
        table: Arc<PartitionTable>,
        logs: Arc<Logs>,
        reconciler: Arc<Reconciler>,
        repair: Arc<Repair>,
        configs: Arc<BrokerConfigs>,
    ) -> Self {
        Self {
            context,
            table,
            logs,
            reconciler,
            configs,
            comparison: ContentComparison::new(repair),
            requests: Semaphore::new(STEPS_MAX),
            removals: Semaphore::new(STEPS_MAX),
            listings: Semaphore::new(STEPS_MAX),
            steps: Semaphore::new(STEPS_MAX),
            truncations: Semaphore::new(STEPS_MAX),
        }
    }

    /// Runs for ever.
    pub async fn run(&self) {
        let logs = self.logs.clone();
        let context = self.context.clone();
        storage::blocking(move || {
            let held = logs.all().into_iter().filter(|log| log.held_from().is_some());
            held.for_each(|log| context.diverged.add(log.topic_id_partition()));
            if let Err(error) = saved_tails(&logs).iter().try_for_each(SavedTails::remove_partial) {
                tracing::warn!(%error, "failed to delete partial saved tails");
            }
        })
        .await;
        let resolve = |id| async move {
            self.resolve(id).await;
            // The entry is unused if the topic was deleted first. A log without one is compared.
            self.reconciler.unfinished.lock().removed_in_sync.remove(&id);
        };
        futures_util::future::join(self.context.diverged.serve(resolve), self.expire_regularly()).await;
    }

    /// Ends when the log is not held, and has nothing to save or compare.
    async fn resolve(&self, id: TopicIdPartition) {
        let guard = |action: &'static str| self.context.stalls.guard(Work::new(Kind::Storage, action).on(id));
        let mut unsaved = guard("save the diverged tail of");
        let mut retirement = Retirement::new(guard("check the unused log of"));
        let mut untruncated = guard("apply a mirror's truncation to");
        let mut hold = None;
        let mut unreadable_since = None;
        loop {
            let Some(log) = self.logs.get(&id) else { return };
            self.report_hold(&log, &mut hold).await;
            let partition = self.table.get(id);
            let started = Instant::now();
            if let Some(partition) = &partition
                && let Some(tail) = partition.tail_to_save().filter(|_| partition.failed_in().is_none())
            {
                if let Err(error) = self.save_and_resume(partition, &tail).await {
                    unsaved.failed(format_args!("{error}; the replica keeps its log and does not follow"));
                    if let TailCopyError::Log(error) = error {
                        partition.fail_if_unreadable(&error.into(), unreadable_since.get_or_insert(started).elapsed());
                    }
                    self.pause(id, retry_pause(started)).await;
                }
            } else if let Some(partition) = partition.as_ref().filter(|replica| replica.pending_truncation().is_some())
            {
                if let Err(error) = self.truncate_for_resync(partition.clone()).await {
                    untruncated.failed(&error);
                    partition.fail_if_unreadable(&error.into(), unreadable_since.get_or_insert(started).elapsed());
                    sleep(retry_pause(started)).await;
                }
            } else if let Some(partition) = partition.filter(|replica| replica.uncompared_leader().is_some()) {
                self.compare(&partition).await;
            } else if !self.retire_logs(id, &mut retirement, &mut unsaved).await {
                // A topic's deletion does not name the replicas that were unassigned before.
                if self.table.image.load().partition(id).is_none() {
                    self.reconciler.unfinished.lock().strays = true;
                }
                if log.held_from().is_none() {
                    return;
                }
                sleep(PAUSE).await;
            }
        }
    }

    /// Waits after a failed copy, but not past a change that can make the copy needless.
    async fn pause(&self, id: TopicIdPartition, time: Duration) {
        let state =
            || (self.table.image.load().partition(id).map(|state| state.leader_epoch), self.tail_retention_ms());
        let before = state();
        let end = Instant::now() + time;
        while Instant::now() < end && state() == before {
            sleep(PAUSE).await;
        }
    }

    fn tail_retention_ms(&self) -> i64 {
        self.configs.number(&self.table.image.load(), SAVED_TAIL_RETENTION)
    }

    async fn save_and_resume(&self, partition: &Partition, tail: &TailHeader) -> Result<(), TailCopyError> {
        self.save(&partition.log(), tail).await?;
        partition.tail_saved(tail);
        let (leader, leader_epoch) = partition.current_leader();
        self.reconciler.streams.tasks.resume(leader, partition.id(), leader_epoch);
        Ok(())
    }

    async fn truncate_for_resync(&self, partition: Arc<Partition>) -> Result<(), StorageError> {
        partition.log().when_written().await.unwrap_or(Err(StorageError::Closed))?;
        let _turn = self.truncations.acquire().await;
        let reconciler = self.reconciler.clone();
        let step = move || partition.truncate_for_resync().map(|()| reconciler.take_role(&partition));
        storage::blocking(step).await.unwrap_or(Err(StorageError::Closed))
    }

    fn leader_of(&self, log: &PartitionLog, image: &MetadataImage) -> LeaderEpochs<'_> {
        LeaderEpochs::new(&self.reconciler.streams.task_context.pool, image, log.topic_id_partition())
    }

    async fn compare(&self, partition: &Arc<Partition>) {
        let work = Work::new(Kind::Replication, "compare its log with the leader of").on(partition.id());
        match self.comparison.run(partition).await {
            Ok(true) => {
                self.context.stalls.clear(work);
                self.reconciler.resume_fetching(partition);
            }
            Ok(false) => {}
            Err(error) => {
                self.context.stalls.failed(work, error);
                sleep(PAUSE).await;
            }
        }
    }

    async fn report_hold(&self, log: &PartitionLog, report: &mut Option<HoldReport>) {
        let id = log.topic_id_partition();
        let image = self.table.image.load_full();
        let is_undecided = image.partition(id).is_some() && awaits_election(&image, log);
        let Some(from) = log.held_from().filter(|_| is_undecided) else { return *report = None };
        let last = log.offsets().log_end - 1;
        let held = |from: i64| {
            format!(
                "a disk was rolled back; it holds offsets {from} to {last}, with committed records that the leader lacks"
            )
        };
        let report = report.get_or_insert_with(|| {
            tracing::error!(partition = %id, from, "the leader lacks committed records; keeping this log until you choose a side: see `rookery health --cluster`");
            let mut stall = self.context.stalls.guard(Work::new(Kind::Diverged, "follow the leader of").on(id));
            stall.failed(held(from));
            HoldReport { stall, due: Instant::now() }
        });
        if Instant::now() < report.due {
            return;
        }
        report.stall.failed(match self.leader_offsets_after_divergence(log, from).await {
            Ok(other) if other.is_empty() => {
                held(other.start) + "; the leader has written nothing in their place so far"
            }
            Ok(other) => format!("{}; the leader has other records up to offset {}", held(other.start), other.end - 1),
            Err(_) => held(from),
        });
        report.due = Instant::now() + REPORT_INTERVAL;
    }

    /// The leader's offsets from the divergence on, which electing the held log would remove.
    async fn leader_offsets_after_divergence(
        &self,
        log: &PartitionLog,
        held_from: i64,
    ) -> Result<Range<i64>, ComparisonError> {
        let _turn = self.requests.acquire().await;
        let leader = self.leader_of(log, &self.table.image.load());
        let from = leader.first_missing(log, None).await?.map_or(held_from, |from| from.min(held_from));
        Ok(from..leader.log_end().await?)
    }

    async fn save(&self, log: &Arc<PartitionLog>, tail: &TailHeader) -> Result<(), TailCopyError> {
        let retention_ms = Some(self.tail_retention_ms());
        let header = TailHeader { saved_ms: self.context.clock.wall_ms(), retention_ms, ..tail.clone() };
        let copy = Arc::new(Mutex::new(TailCopy::new(log.clone(), header)?));
        if let Err(error) = self.copy(&copy).await {
            storage::blocking(move || copy.lock().abandon()).await;
            return Err(error);
        }
        tracing::info!(
            partition = %tail.id,
            from = tail.start_offset,
            to = tail.end_offset,
            committed = tail.has_committed_records(),
            set_aside = tail.is_set_aside,
            "saved the records that the leader lacks"
        );
        self.context.saved_tails_changed.notify_one();
        Ok(())
    }

    async fn copy(&self, copy: &Arc<Mutex<TailCopy>>) -> Result<(), TailCopyError> {
        loop {
            let directory = copy.lock().directory_id();
            if copy.lock().written_bytes() > SHORT_TAIL_BYTES
                && self.context.disk_space_in(directory) != DiskSpace::Ample
            {
                return Err(io::Error::other("the disk is nearly full, so free some space").into());
            }
            let _turn = self.steps.acquire().await;
            let _memory = self.context.config.response_budget.reserve(2 * STEP_BYTES, 2 * STEP_BYTES).await;
            let copy = copy.clone();
            if storage::blocking(move || copy.lock().step(STEP_BYTES)).await.ok_or(StorageError::Closed)?? {
                return Ok(());
            }
        }
    }

    async fn expire_regularly(&self) {
        loop {
            let image = self.table.image.load_full();
            let may_delete = self.reconciler.has_own_registration(&image) && !image.cluster.history().is_recovering();
            drop(image);
            // Evidence: the tail's retention has passed, by a time that the clock guard confirms.
            let now_ms = self.context.clock.wall_ms();
            let now_ms = (may_delete && self.context.stalls.clock().trusts(now_ms)).then_some(now_ms);
            let files = saved_tails(&self.logs);
            let logs = self.logs.clone();
            let expire_all =
                move || files.iter().map(|files| expire(files, &logs, now_ms)).collect::<io::Result<Vec<_>>>();
            let mut wait = EXPIRY_INTERVAL;
            match storage::blocking(expire_all).await {
                Some(Ok(kept)) => {
                    let kept = kept.concat();
                    if let Some(first_ms) = kept.iter().map(|tail| tail.expires_ms).min() {
                        let left_ms = now_ms.map_or(0, |now_ms| first_ms.saturating_sub(now_ms).unsigned_abs());
                        wait = Duration::from_millis(left_ms).clamp(EXPIRY_INTERVAL_MIN, EXPIRY_INTERVAL);
                    }
                    self.context.stalls.set_saved_tails(kept);
                }
                Some(Err(error)) => tracing::warn!(%error, "failed to list or delete saved tails"),
                None => {}
            }
            sleep(PAUSE).await;
            let _timed_out = timeout(wait, self.context.saved_tails_changed.notified()).await;
        }
    }
}

fn saved_tails(logs: &Logs) -> Vec<SavedTails> {
    logs.in_use().filter_map(|store| store.logs().store().saved_tails()).collect()
}

fn retry_pause(started: Instant) -> Duration {
    (started.elapsed() * RETRY_FACTOR).clamp(PAUSE, EXPIRY_INTERVAL)
}

/// Deletes the files that have expired by `now_ms`, and returns the others. A file with an
/// unreadable header is left to the operator. **Blocks.**
fn expire(files: &SavedTails, logs: &Logs, now_ms: Option<i64>) -> io::Result<Vec<SavedTailNote>> {
    let mut kept = Vec::new();
    for (name, header) in files.list()? {
        let Ok(header) = header else { continue };
        // A rebuild after a salvage may still have to append these records again
        // (`partition/salvaged.rs`).
        let may_return = header.is_set_aside && logs.get(&header.id).is_none_or(|log| log.salvage_loss().is_some());
        if now_ms.is_some_and(|now_ms| now_ms >= header.expires_ms()) && !may_return {
            files.remove(&name)?;
        } else {
            kept.push(SavedTailNote {
                partition: header.id,
                offsets: header.start_offset..header.end_offset,
                has_committed_records: header.has_committed_records(),
                expires_ms: header.expires_ms(),
            });
        }
    }
    Ok(kept)
}
