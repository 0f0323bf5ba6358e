//! The scrub periodically reads all stored batches, to find damage while other replicas can still
//! repair it.
//!
//! | state | becomes | when |
//! |---|---|---|
//! | idle | running | on request, or `log.scrub.interval.ms` (wall clock) after the last pass or the first start |
//! | running | idle | every log has been read to the end that it had when its turn came |
//!
//! It reads at most `log.scrub.io.max.bytes.per.second`, ranks last in the I/O budget, and pauses
//! while the disk is short of space. It only records damage
//! ([`rookery_storage::PartitionLog::scrub`]); [`super::repair`] acts on it. It continues behind an
//! unreadable range. It saves its position periodically, so that a pass completes even on a node
//! that restarts often. That file is only a hint: without it, the pass starts over.
//!
//! `GET /admin/v1/scrub` and the metrics `rookery_storage_scrub_*` show its progress, why it is
//! paused, and the result of the last complete pass.

use super::logs::Logs;
use crate::context::ReplicaContext;
use parking_lot::Mutex;
use rookery_base::throttle::Throttle;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_storage::{self as storage, IoClass, ScrubStep};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The settings of the scrub.
#[derive(Debug, Clone, Default)]
pub struct ScrubConfig {
    /// `log.scrub.io.max.bytes.per.second`; 0 is unlimited.
    pub bytes_per_second: u64,
    /// `log.scrub.interval.ms`; zero runs a pass only on request.
    pub interval: Duration,
    /// The file in which the scrub saves its position.
    pub progress: Option<PathBuf>,
}

const STEP_BYTES: usize = 1 << 20;
/// The first step after an error is short, because the cause may still lie ahead.
const RESUMED_STEP_BYTES: usize = 4 << 10;
/// A longer wait for the I/O budget shows in the status.
const BUSY: Duration = Duration::from_millis(100);
/// How often a paused scrub checks the disk.
const PAUSE: Duration = Duration::from_millis(500);
/// How often an idle scrub checks whether a pass is due.
const IDLE: Duration = Duration::from_secs(60);
/// The bytes read between two saves of the position.
const SAVE_INTERVAL_BYTES: u64 = 256 << 20;

/// What a pass has read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubFound {
    /// Batches read.
    pub batches: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Damaged batches found.
    pub damaged: u64,
    /// Logs that could not be read completely.
    pub logs_unread: u64,
}

/// The scrub's progress and findings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubStatus {
    /// Whether a pass is under way.
    pub running: bool,
    /// What this pass has found so far, or the last one.
    #[serde(flatten)]
    pub found: ScrubFound,
    /// When the last complete pass ended, or else the node first started, in Unix milliseconds.
    pub finished_ms: i64,
    /// What the last whole pass found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<ScrubFound>,
    /// Why the running pass is paused, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up: Option<String>,
    /// The position of the running pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<ScrubPosition>,
}

/// A place in the logs of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubPosition {
    topic_id: TopicId,
    partition: i32,
    offset: i64,
}

/// The scrub of one data directory.
pub(super) struct Scrub {
    context: Arc<ReplicaContext>,
    logs: Arc<Logs>,
    config: ScrubConfig,
    status: Mutex<ScrubStatus>,
    requested: Notify,
}

impl Scrub {
    pub(super) fn new(config: ScrubConfig, context: Arc<ReplicaContext>, logs: Arc<Logs>) -> Self {
        let status = config.progress.as_deref().and_then(read_progress).unwrap_or_default();
        Self { context, logs, config, status: Mutex::new(status), requested: Notify::new() }
    }

    fn is_due(&self, now_ms: i64) -> bool {
        let interval = i64::try_from(self.config.interval.as_millis()).unwrap_or(i64::MAX);
        let status = self.status.lock();
        status.running || (interval > 0 && now_ms.saturating_sub(status.finished_ms) >= interval)
    }

    async fn save_progress(&self) {
        let (Some(path), status) = (self.config.progress.clone(), self.status.lock().clone()) else { return };
        let written = storage::blocking(move || {
            let temp = path.with_extension("tmp");
            std::fs::write(&temp, serde_json::to_vec(&status)?)?;
            std::fs::rename(&temp, &path)
        });
        if let Some(Err(error)) = written.await {
            tracing::debug!(%error, "failed to save the scrub's progress");
        }
    }

    pub fn status(&self) -> ScrubStatus {
        self.status.lock().clone()
    }

    /// Starts a pass. Returns false if one is already running.
    pub fn request_pass(&self) -> bool {
        let begins = {
            let mut status = self.status.lock();
            let begins = !status.running;
            if begins {
                *status = begun(&status);
            }
            begins
        };
        self.requested.notify_one();
        begins
    }

    /// Runs each pass when it is due, until the future is dropped.
    pub(super) async fn run(&self) {
        let is_new = *self.status.lock() == ScrubStatus::default();
        if is_new && !self.config.interval.is_zero() {
            // The first pass comes an interval after the first start.
            self.status.lock().finished_ms = self.context.clock.wall_ms();
            self.save_progress().await;
        }
        self.update_gauges();
        loop {
            if self.is_due(self.context.clock.wall_ms()) {
                {
                    let mut status = self.status.lock();
                    if !status.running {
                        *status = begun(&status);
                    }
                }
                self.pass().await;
            }
            let never = self.config.interval.is_zero();
            tokio::select! {
                () = self.requested.notified() => {}
                () = sleep(IDLE), if !never => {}
            }
        }
    }

    /// Scrubs from the saved position to the end of the last log.
    pub(super) async fn pass(&self) {
        self.update_gauges();
        let from = self.status.lock().at;
        let from = from.map(|at| (TopicIdPartition { topic_id: at.topic_id, partition: at.partition }, at.offset));
        let mut unsaved_bytes = 0;
        let throttle = Throttle::default();
        let began = Instant::now();
        if self.config.bytes_per_second > 0 {
            throttle.set_rate(self.config.bytes_per_second);
        }
        // Use the directory, not the partition table: after a restart, a pass resumes before the
        // broker has caught up with the metadata.
        let logs: Vec<TopicIdPartition> = self.logs.all().iter().map(|log| log.topic_id_partition()).collect();
        for id in logs.into_iter().filter(|id| from.is_none_or(|(at, _)| *id >= at)) {
            let mut next = Some(from.filter(|(at, _)| *at == id).map_or(0, |(_, offset)| offset));
            let mut max_bytes = STEP_BYTES;
            let mut has_skipped = false;
            while let Some(offset) = next {
                let Some(log) = self.logs.get(&id) else { break };
                self.wait_for_turn(&log).await;
                let Some(log) = self.logs.get(&id) else { break };
                let step_bytes = log.io_budget().step_bytes(IoClass::Scrub, STEP_BYTES).min(max_bytes);
                let read = move || log.scrub(offset, step_bytes).map_err(|error| (error, next_readable(&log, offset)));
                let step = match storage::blocking(move || IoClass::Scrub.run(read)).await {
                    Some(Ok(step)) => step,
                    Some(Err((error, resume_at))) => {
                        if !std::mem::replace(&mut has_skipped, true) {
                            tracing::warn!(partition = %id, offset, resume_at, %error, "the scrub cannot read a part of this log");
                            self.status.lock().found.logs_unread += 1;
                        }
                        next = resume_at;
                        max_bytes = RESUMED_STEP_BYTES;
                        continue;
                    }
                    None => return,
                };
                max_bytes = STEP_BYTES.min(2 * max_bytes);
                next = step.next;
                self.count(id, &step);
                unsaved_bytes += step.bytes;
                if unsaved_bytes >= SAVE_INTERVAL_BYTES {
                    unsaved_bytes = 0;
                    self.save_progress().await;
                }
                if throttle.is_on() {
                    sleep(throttle.pause_after(step.bytes as usize, began.elapsed())).await;
                }
            }
        }
        {
            let mut status = self.status.lock();
            (status.running, status.at, status.finished_ms) = (false, None, self.context.clock.wall_ms());
            status.last = Some(status.found.clone());
            let ScrubFound { batches, bytes, damaged, logs_unread } = status.found;
            tracing::info!(batches, bytes, damaged, logs_unread, "finished scrubbing the data directory");
        }
        self.update_gauges();
        metrics::counter!("rookery_storage_scrub_passes_total").increment(1);
        self.save_progress().await;
    }

    fn count(&self, id: TopicIdPartition, step: &ScrubStep) {
        metrics::counter!("rookery_storage_scrub_batches_total").increment(step.batches);
        metrics::counter!("rookery_storage_scrub_bytes_total").increment(step.bytes);
        metrics::counter!("rookery_storage_scrub_damaged_total").increment(step.damaged);
        let mut status = self.status.lock();
        status.found.batches += step.batches;
        status.found.bytes += step.bytes;
        status.found.damaged += step.damaged;
        if let Some(offset) = step.next {
            status.at = Some(ScrubPosition { topic_id: id.topic_id, partition: id.partition, offset });
        }
    }

    async fn wait_for_turn(&self, log: &storage::PartitionLog) {
        while self.context.disk_space_of(log) != DiskSpace::Ample {
            self.status.lock().held_up = Some("the disk is short of space".to_owned());
            sleep(PAUSE).await;
        }
        let budget = log.io_budget();
        self.status.lock().held_up = (budget.pause(IoClass::Scrub) > BUSY).then(|| "the disk is busy".to_owned());
        budget.turn(IoClass::Scrub).await;
        self.status.lock().held_up = None;
    }

    fn update_gauges(&self) {
        let status = self.status.lock();
        metrics::gauge!("rookery_storage_scrub_running").set(f64::from(u8::from(status.running)));
        if let Some(last) = &status.last {
            metrics::gauge!("rookery_storage_scrub_last_end_seconds").set(status.finished_ms as f64 / 1000.0);
            metrics::gauge!("rookery_storage_scrub_last_batches").set(last.batches as f64);
            metrics::gauge!("rookery_storage_scrub_last_damaged").set(last.damaged as f64);
            metrics::gauge!("rookery_storage_scrub_last_logs_unread").set(last.logs_unread as f64);
        }
    }
}

/// Searches for the end of the unreadable range at `unreadable`, in a logarithmic number of reads.
/// `None` if it lasts to the log end. **Blocks.**
fn next_readable(log: &storage::PartitionLog, mut unreadable: i64) -> Option<i64> {
    let end = log.offsets().log_end;
    let mut readable = end;
    let mut distance = 1_i64;
    while readable - unreadable > 1 {
        let offset = unreadable + distance.min((readable - unreadable) / 2);
        if log.scrub(offset, 0).is_ok() {
            readable = offset;
        } else {
            unreadable = offset;
            distance = distance.saturating_mul(2);
        }
    }
    (readable < end).then_some(readable)
}

fn read_progress(path: &Path) -> Option<ScrubStatus> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// The status at the start of a pass, which keeps the results of the last one.
fn begun(before: &ScrubStatus) -> ScrubStatus {
    ScrubStatus { running: true, finished_ms: before.finished_ms, last: before.last.clone(), ..ScrubStatus::default() }
}
