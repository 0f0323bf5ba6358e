//! Schedules log compaction. The storage layer cleans a log, and `partition/horizon.rs` keeps the
//! replicas consistent.
//!
//! A log's *horizon* is the offset below which tombstones and markers may be missing.
//!
//! | file | job |
//! |---|---|
//! | this one | runs up to `log.cleaner.threads` passes, step by step, within the I/O limit and budget |
//! | `survey` | finds the logs that are due, advances horizons, and tracks problems |
//! | `settings` | reads the broker and topic configs |
//!
//! # Invariants
//!
//! - Nothing is cleaned before `metadata.version` 3 is finalized, or during a quorum recovery.
//! - A log has at most one pass. A pass stops at its next step if the topic is no longer compacted,
//!   if its configs now keep records for longer, or if the cleaner is paused.
//! - The key maps and buffers of all passes fit the cleaner's part of `memory.budget`.
//!   Decompression uses the node's [`Decompressors`](crate::Decompressors). A step holds one of
//!   their *seats* (a thread and its memory) during disk I/O, so ordinary steps leave half of the
//!   seats to producers.
//! - Surveys and steps run on blocking threads.

mod settings;
mod survey;
#[cfg(test)]
mod tests;

pub(super) use settings::CleanerConfigs;
pub use survey::CompactionProblem;

use super::signals::Signals;
use crate::context::ReplicaContext;
use crate::follower::streams::FetchTasks;
use crate::follower::throttle::Throttle;
use crate::partition::Partition;
use crate::table::PartitionTable;
use futures_util::FutureExt;
use parking_lot::Mutex;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::TopicIdPartition;
use rookery_storage::{self as storage, CleanerError, CleanerPolicy, CleanerStep, IoClass, StorageError};
use settings::CleanerSettings;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use survey::TrackedLog;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The pause before a step that the store's queue has refused is tried again.
const QUEUE_FULL_PAUSE: Duration = Duration::from_millis(50);
/// How often a throttled pass checks whether the limit has changed.
const THROTTLE_CHECK: Duration = Duration::from_secs(1);

/// Why a pass ended early.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Cleaner(#[from] CleanerError),
    #[error("the disk is full")]
    DiskFull,
    #[error("the cleaner panicked")]
    Panicked,
}

pub(super) struct Cleaner {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    fetch_tasks: Arc<FetchTasks>,
    signals: Arc<Signals>,
    configs: CleanerConfigs,
    /// 0 until the cleaner is enabled.
    memory_bytes: AtomicUsize,
    throttle: Throttle,
    /// Limits the steps that run at once.
    steps: Semaphore,
    /// The compacted logs as of the last survey. Never held across I/O.
    tracked: Mutex<BTreeMap<TopicIdPartition, TrackedLog>>,
}

impl Cleaner {
    pub fn new(
        context: Arc<ReplicaContext>,
        table: Arc<PartitionTable>,
        fetch_tasks: Arc<FetchTasks>,
        signals: Arc<Signals>,
        configs: CleanerConfigs,
    ) -> Self {
        Self {
            steps: Semaphore::new(context.config.decompressors.seats() / 2),
            context,
            table,
            fetch_tasks,
            signals,
            configs,
            memory_bytes: AtomicUsize::new(0),
            throttle: Throttle::default(),
            tracked: Mutex::default(),
        }
    }

    pub fn enable(&self, memory_bytes: usize) {
        self.memory_bytes.store(memory_bytes, Ordering::Relaxed);
    }

    /// Schedules passes for ever. Dropping the future cancels them.
    pub async fn run(self: &Arc<Self>) {
        let mut passes = JoinSet::new();
        let mut sized_by = self.settings();
        let mut due = Vec::new();
        let mut surveyed = Instant::now();
        loop {
            let settings = self.settings();
            if due.is_empty() || surveyed.elapsed() >= settings.backoff {
                let cleaner = self.clone();
                due = storage::blocking(move || cleaner.survey()).await.unwrap_or_default();
                surveyed = Instant::now();
            }
            // Passes that divide the memory in different ways could exceed it together.
            if passes.is_empty() {
                sized_by = settings;
            }
            while settings == sized_by
                && passes.len() < settings.threads
                && let Some(partition) = due.pop()
            {
                self.pass_started(partition.id());
                passes.spawn(self.clone().clean(partition, settings));
            }
            tokio::select! {
                biased;
                Some(_) = passes.join_next() => {}
                () = self.signals.cleaner_needed.notified() => due.clear(),
                () = sleep(settings.backoff) => {}
            }
        }
    }

    fn settings(&self) -> CleanerSettings {
        self.configs.settings(&self.table.image.load(), self.memory_bytes.load(Ordering::Relaxed))
    }

    fn policy(&self, id: TopicIdPartition) -> Option<CleanerPolicy> {
        self.configs.policy(&self.table.image.load(), id.topic_id)
    }

    /// Whether the current configs allow all that a pass under `begun` may remove.
    fn may_continue(&self, id: TopicIdPartition, begun: &CleanerPolicy) -> bool {
        let allows = |now: CleanerPolicy| {
            now.min_lag_ms <= begun.min_lag_ms
                && now.max_lag_ms <= begun.max_lag_ms
                && now.segment_ms <= begun.segment_ms
                && now.segment_bytes <= begun.segment_bytes
                && now.delete_retention_ms <= begun.delete_retention_ms
        };
        self.settings().threads > 0 && self.policy(id).is_some_and(allows)
    }

    async fn clean(self: Arc<Self>, partition: Arc<Partition>, settings: CleanerSettings) {
        let id = partition.id();
        let before = partition.compaction_state().clean_offset;
        let result = AssertUnwindSafe(self.pass(&partition, settings)).catch_unwind().await;
        let has_advanced = partition.compaction_state().clean_offset > before;
        if has_advanced {
            let (leader, _) = partition.current_leader();
            self.fetch_tasks.cleaned(leader, id);
        }
        match result.unwrap_or(Err(PassError::Panicked)) {
            // A failed or deleted log is reported elsewhere.
            Err(error) if partition.log().failure().is_none() => self.pass_failed(id, &error),
            _ => self.pass_ended(id, has_advanced),
        }
    }

    async fn pass(&self, partition: &Arc<Partition>, settings: CleanerSettings) -> Result<(), PassError> {
        let id = partition.id();
        let Some(policy) = self.policy(id) else { return Ok(()) };
        let requested_offset = self.tracked.lock().get(&id).map_or(0, |log| log.requested_offset);
        let peer_clean_offset = requested_offset.max(partition.leader_clean_offset());
        let policy = CleanerPolicy { peer_clean_offset, ..policy };
        let started = Instant::now();
        let begun = storage::blocking({
            let partition = partition.clone();
            move || partition.begin_cleaning(&policy, settings.map_bytes)
        });
        let pass = match begun.await {
            Some(Ok(Some(pass))) => Arc::new(Mutex::new(pass)),
            None | Some(Ok(None) | Err(StorageError::QueueFull { .. })) => return Ok(()),
            Some(Err(error)) => return Err(CleanerError::Storage(error).into()),
        };
        let end = partition.log().offsets().log_end;
        let is_behind = self.tracked.lock().get(&id).is_some_and(|log| log.is_behind);
        while self.may_continue(id, &policy) && !partition.is_diverged() && !partition.log().is_being_copied() {
            // Survivors are written before the space of the old batches is reclaimed.
            if self.context.disk_space_of(&partition.log()) == DiskSpace::Reserve {
                return Err(PassError::DiskFull);
            }
            let log = partition.log();
            if log.has_step_in_flight() {
                // If the write fails, so does the next step.
                let _written = log.when_written().await;
            }
            // A log that is behind and still growing bypasses the I/O budget, whose lowest rate is
            // slower than the log's producers.
            let is_outpaced = is_behind && log.offsets().log_end > end;
            let budget = if is_outpaced { storage::IoBudget::default() } else { log.io_budget() };
            let step_bytes = if is_outpaced { settings.outpaced_step_bytes } else { settings.step_bytes };
            let step_bytes = budget.step_bytes(IoClass::Cleaner, step_bytes);
            let permit = self.steps.acquire().await.ok();
            let now_ms = self.context.clock.wall_ms();
            let pass = pass.clone();
            let step = move |limits| {
                let step = || IoClass::Cleaner.run(|| pass.lock().step(step_bytes, limits, now_ms));
                storage::in_background(is_outpaced, step)
            };
            let result = self.context.config.decompressors.stream(permit, step, CleanerError::is_beyond_limit).await;
            match result {
                None | Some(Err(CleanerError::Superseded)) => break,
                Some(Err(CleanerError::Storage(StorageError::QueueFull { .. }))) => sleep(QUEUE_FULL_PAUSE).await,
                Some(Err(error)) => return Err(error.into()),
                Some(Ok(step)) => {
                    self.account_for(&step).await;
                    budget.turn(IoClass::Cleaner).await;
                    if step.is_done {
                        metrics::counter!("rookery_cleaner_passes_total").increment(1);
                        metrics::gauge!("rookery_cleaner_last_pass_seconds").set(started.elapsed());
                        tracing::debug!(partition = %id, elapsed = ?started.elapsed(), "compacted the log");
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Counts a step, and waits until the I/O limit allows the next one.
    async fn account_for(&self, step: &CleanerStep) {
        self.context.note_deleted(step.garbage_bytes);
        metrics::counter!("rookery_cleaner_read_bytes_total").increment(step.read_bytes);
        metrics::counter!("rookery_cleaner_written_bytes_total").increment(step.written_bytes);
        metrics::counter!("rookery_cleaner_removed_records_total").increment(step.removed_records);
        let rate = self.settings().bytes_per_second;
        self.throttle.set_rate(rate);
        let bytes = (step.read_bytes + step.written_bytes) as usize;
        let mut pause = self.throttle.pause_after(bytes, self.context.clock.now());
        while !pause.is_zero() && self.settings().bytes_per_second == rate {
            sleep(pause.min(THROTTLE_CHECK)).await;
            pause = pause.saturating_sub(THROTTLE_CHECK);
        }
    }
}
