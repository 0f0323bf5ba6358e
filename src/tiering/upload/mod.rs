//! [`Uploader`]: uploads the partitions that this broker leads, and keeps their pointers up to
//! date. A partition's *pointer* is its entry in the cluster metadata that names its manifest (its
//! list of segments) in the bucket.
//!
//! | module | job |
//! |---|---|
//! | `survey` | reads a partition's offsets, sizes and configs |
//! | `schedule` | decides whether it is due, without a request to the bucket |
//! | `attempt` | writes the objects of its next pointer |
//! | `hold` | limits retention in the bucket for consumer groups |
//! | `adopt`, `lineage` | find the log's own records in the bucket after a rollback |
//! | `rebuilding` | does that for a replica that cannot lead without them |
//! | `transfer` | copies batches from the disk to the bucket, within the node's limits |
//! | `merge` | merges small segments, and drops superseded checkpoints |
//! | `check`, `repair` | find the objects that the bucket has lost; upload them again |
//! | `commit` | sends pointers to the controller in batches |
//!
//! A partition is idle, then queued, then in one attempt. An attempt is bounded unless it replaces
//! the whole range, and a partition that is still due goes to the back of its queue.
//!
//! # Invariants
//!
//! 1. **Each attempt starts from the pointer in the image**, and keeps no object, manifest or
//!    checkpoint for the next. So a commit with an unknown outcome needs no resolution: if it takes
//!    effect late, the controller refuses the next one.
//! 2. **Small uploads do not wait for large ones.** They have their own queue, slots and memory.
//! 3. **A partition that waits to retry holds no slot**, and no memory except that of a write
//!    which hangs in the kernel.

mod adopt;
mod attempt;
mod check;
mod commit;
mod hold;
mod lineage;
mod merge;
mod rebuilding;
mod repair;
mod schedule;
mod survey;
#[cfg(test)]
mod tests;
mod transfer;

use crate::error::TieringError;
use crate::ownership;
use crate::rpc::FlushTarget;
use crate::service::Tiering;
use attempt::{Attempt, Leadership};
use check::Checks;
use commit::Committer;
use futures_util::future::{BoxFuture, join3, join5};
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use repair::Repair;
use rookery_api::{BucketState, TieredPartition, TieringUsage};
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_raft::ids::{LeaderEpoch, MetadataOffset, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::tiering::{PointerCommit, RemotePointer};
use rookery_replica::{ReplicaError, ReplicaManager, TieredLeader};
use rookery_storage::StorageError;
use schedule::{Limits, Plan, Schedule};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use survey::{SIZE_ERROR, Survey};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use transfer::{SMALL_BYTES, Transfer};

/// Concurrent attempts. Memory limits the large ones further.
const SMALL_SLOTS: usize = 64;
const LARGE_SLOTS: usize = 16;
const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// Lengthens the interval, so that scans take a small share of one core.
const SCAN_PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);

pub struct Uploader {
    tiering: Arc<Tiering>,
    replicas: Arc<ReplicaManager>,
    limits: Limits,
    transfer: Transfer,
    committer: Committer,
    /// The partitions that this broker leads. The lock is never held during I/O. It is taken before
    /// a log's lock or a queue's.
    led: Mutex<BTreeMap<TopicIdPartition, LedPartition>>,
    small: Queue,
    large: Queue,
    scan_now: Notify,
}

/// What the uploader remembers of a partition for one leader epoch.
struct LedPartition {
    leader_epoch: LeaderEpoch,
    schedule: Schedule,
    survey: Survey,
    checks: Checks,
    /// Queued, or in an attempt.
    is_busy: bool,
    /// The cause of the last failure, and the guard that reports it as a stall (work that keeps
    /// failing).
    failure: Option<Box<(String, StallGuard)>>,
}

/// What an attempt does.
enum Job {
    Upload(Plan),
    Repair(Box<Repair>),
}

#[derive(Default)]
struct Queue {
    partitions: Mutex<VecDeque<TopicIdPartition>>,
    added: Notify,
}

impl Uploader {
    pub fn new(tiering: Arc<Tiering>, replicas: Arc<ReplicaManager>) -> Arc<Self> {
        let segment_bytes = tiering.settings.segment_bytes;
        Arc::new(Self {
            limits: Limits {
                segment_bytes: segment_bytes as u64,
                interval: tiering.settings.upload_interval,
                retention_check: tiering.config.timing.retention_check.max(Duration::from_secs(1)),
            },
            transfer: Transfer::new(tiering.bucket.clone(), tiering.memory.clone(), segment_bytes),
            committer: Committer::default(),
            led: Mutex::default(),
            small: Queue::default(),
            large: Queue::default(),
            scan_now: Notify::new(),
            tiering,
            replicas,
        })
    }

    pub async fn run(self: &Arc<Self>) {
        let scanning = async {
            loop {
                let this = self.clone();
                let count = rookery_storage::blocking(move || this.scan()).await.unwrap_or(0);
                let pause = SCAN_INTERVAL + SCAN_PAUSE_PER_PARTITION * count as u32;
                sleep(pause / 10).await;
                let _ = timeout(pause, self.scan_now.notified()).await;
            }
        };
        let committing =
            join3(self.committer.run(&self.tiering, &self.replicas), rebuilding::run(self), hold::run(self));
        let small = self.work(&self.small, SMALL_SLOTS);
        let large = self.work(&self.large, LARGE_SLOTS);
        join5(scanning, committing, small, large, self.check_folders()).await;
    }

    /// Serves a [`Flush`](crate::rpc::Flush) request. **Blocks.**
    pub fn flush(&self, partitions: &[TopicIdPartition], is_requested: bool) -> Vec<FlushTarget> {
        let request = |&partition: &TopicIdPartition| {
            let leader = self.leader(partition)?;
            let log_start = leader.log.offsets().log_start;
            let end = leader.partition.latest_offset(leader.leader_epoch).ok()?.offset;
            let target = FlushTarget { partition, log_start, end };
            self.with_led(&leader, |led| {
                led.schedule.flush(target);
                if is_requested {
                    led.schedule.requested_end = led.schedule.requested_end.max(end);
                }
            });
            Some(target)
        };
        let targets = partitions.iter().filter_map(request).collect();
        self.scan_now.notify_one();
        targets
    }

    /// Visits each led partition, as of its last survey. The flag marks a paused compaction.
    pub fn report(&self, mut visit: impl FnMut(TopicIdPartition, TieredPartition, bool)) {
        let now = Instant::now();
        let overdue = self.limits.interval * 3;
        for (id, LedPartition { survey, schedule, failure, .. }) in self.led.lock().iter() {
            let blocked = survey.blocked_since.map(|since| now - since);
            let lag = schedule.lag(now).max(blocked.unwrap_or_default());
            let transaction = (blocked > Some(overdue))
                .then(|| format!("the transaction at offset {} is still open", survey.ready_end));
            let partition = TieredPartition {
                partition: id.partition,
                leader: self.tiering.node.0,
                log_start: survey.log_start,
                local_start: survey.local_start,
                remote_end: survey.pointer.map(|pointer| pointer.end),
                high_watermark: survey.high_watermark,
                usage: TieringUsage {
                    partitions: 1,
                    local_bytes: survey.local_bytes,
                    remote_bytes: survey.pointer.map_or(0, |pointer| pointer.bytes),
                    lag_bytes: if blocked.is_some() { survey.bytes_above } else { survey.ready_bytes },
                    lag_ms: lag.as_millis() as u64,
                },
                error: failure.as_deref().map(|(cause, _)| cause.clone()).or(transaction),
            };
            let is_overdue = lag > overdue || (survey.copy_disabled && survey.bytes_above > 0);
            visit(*id, partition, survey.compacted && is_overdue);
        }
    }

    /// The replicas and the controller channel see a new image at slightly different times.
    fn image(&self) -> Arc<MetadataImage> {
        std::cmp::max_by_key(self.tiering.image(), self.replicas.image(), |image| image.offset)
    }

    fn leader(&self, id: TopicIdPartition) -> Option<TieredLeader> {
        self.replicas.partition(id)?.tiered_leader()
    }

    fn may_write(&self) -> bool {
        ownership::access(&self.tiering).state == BucketState::Writable
    }

    /// Runs `work` on the state of a partition, which is reset first if the leader epoch is new.
    fn with_led<T>(&self, leader: &TieredLeader, work: impl FnOnce(&mut LedPartition) -> T) -> T {
        let fresh = |is_busy| LedPartition {
            leader_epoch: leader.leader_epoch,
            schedule: Schedule::new(Instant::now()),
            survey: Survey::default(),
            checks: Checks::new(),
            is_busy,
            failure: None,
        };
        let mut all = self.led.lock();
        let led = all.entry(leader.partition.id()).or_insert_with(|| fresh(false));
        if led.leader_epoch < leader.leader_epoch {
            // The sender of a flush may have seen the new epoch first, and then sends no other.
            let target = led.schedule.target.filter(|target| target.end <= leader.log.offsets().log_end);
            let requested_end = target.map_or(0, |_| led.schedule.requested_end);
            *led = fresh(led.is_busy);
            led.schedule.requested_end = requested_end;
            led.schedule.target = target;
        }
        work(led)
    }

    /// Queues the partitions that are due, and returns the number of led partitions. **Blocks.**
    fn scan(&self) -> usize {
        let configs = &self.tiering.config.broker_configs;
        self.transfer.set_rate(configs.number(&self.image(), "remote.log.manager.copy.max.bytes.per.second"));
        let mut no_longer_led: BTreeSet<TopicIdPartition> = self.led.lock().keys().copied().collect();
        for problem in self.tiering.remote.problems() {
            if let Some(led) = self.led.lock().get_mut(&problem.partition)
                && led.survey.pointer.is_some_and(|pointer| pointer.manifest == problem.object)
            {
                led.schedule.damaged_manifest = Some(problem.object);
            }
        }
        let state = ownership::access(&self.tiering).state;
        let may_write = state == BucketState::Writable;
        // An outage does not show who owns the bucket.
        if may_write || state == BucketState::Foreign {
            self.replicas.set_bucket_foreign(!may_write);
        }
        let leaders = self.replicas.led_tiered();
        for leader in &leaders {
            no_longer_led.remove(&leader.partition.id());
            self.queue_if_due(leader, may_write);
        }
        self.led.lock().retain(|id, led| led.is_busy || !no_longer_led.contains(id));
        leaders.len()
    }

    /// Surveys a partition, and queues it if an attempt is due. **Blocks.**
    fn queue_if_due(&self, leader: &TieredLeader, may_write: bool) {
        let id = leader.partition.id();
        let survey = self.survey(leader);
        // While uploads are impossible or failing, `retention.bytes` must still bound the disk.
        if let Ok(survey) = &survey
            && (!may_write || self.with_led(leader, |led| led.failure.is_some()))
            && !self.replicas.has_group_hold(id)
            && let Err(error) = expire_without_bucket(leader, survey)
        {
            tracing::debug!(partition = %id, %error, "failed to apply retention.bytes");
        }
        self.with_led(leader, |led| match survey {
            Err(error) => self.record_failure(id, led, error.to_string()),
            Ok(_) if led.is_busy || !may_write || led.schedule.backs_off(Instant::now()) => {}
            Ok(survey) => match self.due(led, &survey) {
                None => led.failure = None,
                Some(job) => {
                    let bytes = match job {
                        Job::Upload(plan) if plan.replaces => survey.local_bytes,
                        Job::Upload(_) => survey.ready_bytes,
                        Job::Repair(repair) => repair.bytes(),
                    };
                    let queue = if bytes + SIZE_ERROR <= SMALL_BYTES as u64 { &self.small } else { &self.large };
                    led.is_busy = true;
                    queue.partitions.lock().push_back(id);
                    queue.added.notify_one();
                }
            },
        });
    }

    /// The job that is due, if any. Repairs come first. During a quorum recovery, only a lost
    /// manifest is replaced.
    fn due(&self, led: &LedPartition, survey: &Survey) -> Option<Job> {
        let plan = led.schedule.due(survey, &self.limits, Instant::now());
        if survey.pointer.is_some_and(|pointer| led.checks.findings.lost_manifest == Some(pointer.manifest)) {
            return Some(Job::Upload(plan.unwrap_or_default()));
        }
        let repair = if led.checks.has_failed_repair {
            None
        } else if repair::needs_replacement(&led.checks.findings, survey) {
            Some(Job::Upload(Plan { replaces: true, ..plan.unwrap_or_default() }))
        } else {
            Repair::due(&led.checks.findings, survey).map(|repair| Job::Repair(Box::new(repair)))
        };
        repair.filter(|_| !self.image().cluster.history().is_recovering()).or(plan.map(Job::Upload))
    }

    /// Reads a partition's offsets, sizes and configs. **Blocks.**
    fn survey(&self, leader: &TieredLeader) -> Result<Survey, StorageError> {
        let previous = self.with_led(leader, |led| led.survey);
        let survey = survey::take(self, leader, &previous)?;
        self.with_led(leader, |led| {
            led.survey = survey;
            led.schedule.observe(&survey, &self.limits, Instant::now());
        });
        Ok(survey)
    }

    fn record_failure(&self, id: TopicIdPartition, led: &mut LedPartition, cause: String) {
        let guard = || self.replicas.stalls().guard(Work::new(Kind::Storage, "upload").on(id));
        let mut stall = led.failure.take().map_or_else(guard, |failure| failure.1);
        stall.failed(&cause);
        led.failure = Some(Box::new((cause, stall)));
    }

    /// Runs attempts for the partitions in `queue`, at most `slots` at a time. Never returns.
    async fn work(self: &Arc<Self>, queue: &Queue, slots: usize) {
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < slots {
                let Some(id) = queue.partitions.lock().pop_front() else { break };
                running.push(self.clone().process(id));
            }
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = queue.added.notified() => {}
            }
        }
    }

    async fn process(self: Arc<Self>, id: TopicIdPartition) {
        let began = Instant::now();
        let result = self.upload(id, began).await;
        if let Some(led) = self.led.lock().get_mut(&id) {
            led.is_busy = false;
            if let Err(error) = result {
                tracing::debug!(partition = %id, %error, "upload failed");
                led.schedule.failed(began, &self.limits, Instant::now());
                self.record_failure(id, led, error.to_string());
            }
        }
        let requeue = move || self.leader(id).map(|leader| self.queue_if_due(&leader, self.may_write()));
        rookery_storage::blocking(requeue).await;
    }

    async fn upload(self: &Arc<Self>, id: TopicIdPartition, began: Instant) -> Result<(), TieringError> {
        let Some(leader) = self.leader(id).filter(|_| self.may_write()) else { return Ok(()) };
        let current = Arc::new(CurrentLeader { uploader: self.clone(), leader, since: Instant::now() });
        let surveyed = current.clone();
        let survey = on_disk(move || surveyed.uploader.survey(&surveyed.leader)).await??;
        let leader = &current.leader;
        let plan = match self.with_led(leader, |led| self.due(led, &survey)) {
            None => return Ok(()),
            Some(Job::Repair(repair)) => return self.repair(&current, &survey, &repair).await,
            Some(Job::Upload(plan)) => plan,
        };
        if plan.replaces {
            self.with_led(leader, |led| led.checks.begin_repair());
        }
        let attempt = Attempt { transfer: &self.transfer, leadership: current.clone(), log: &leader.log, survey, plan };
        let written = attempt.run().await?;
        if survey.pointer != Some(written.pointer) {
            self.commit(leader, &survey, written.pointer).await?;
        }
        self.with_led(leader, |led| {
            led.schedule.succeeded(&survey, plan, &written, began);
            led.failure = None;
            led.checks.findings.lost_manifest = None;
            if plan.replaces {
                led.checks.finish_repair(|_| true);
            }
        });
        Ok(())
    }

    async fn repair(&self, current: &CurrentLeader, survey: &Survey, repair: &Repair) -> Result<(), TieringError> {
        let leader = &current.leader;
        self.with_led(leader, |led| led.checks.begin_repair());
        let pointer = repair.run(&self.transfer, current, &leader.log).await.inspect_err(|error| {
            tracing::warn!(partition = %leader.partition.id(), %error, "failed to repair the remote log");
        })?;
        self.commit(leader, survey, pointer).await?;
        self.with_led(leader, |led| led.checks.finish_repair(|entry| repair.lost.contains(entry)));
        Ok(())
    }

    async fn commit(&self, leader: &TieredLeader, survey: &Survey, pointer: RemotePointer) -> Result<(), TieringError> {
        let commit = PointerCommit {
            partition: leader.partition.id(),
            leader_epoch: leader.leader_epoch,
            read_at: MetadataOffset(survey.read_at),
            previous: survey.pointer.map(|pointer| pointer.manifest),
            pointer,
        };
        self.committer.commit(commit).await
    }
}

/// Applies `retention.bytes` while uploads are impossible or failing. Once the local log alone
/// exceeds it, every remote record before it has expired. The two starts are then equal, and the
/// replica's own retention bounds the disk. `hold` does this for a topic that keeps expired records
/// for consumer groups. **Blocks.**
fn expire_without_bucket(leader: &TieredLeader, survey: &Survey) -> Result<(), ReplicaError> {
    if survey.local_excess_bytes() == 0 {
        return Ok(());
    }
    // Evidence: the later records on this disk alone exceed the operator's limit.
    leader.partition.expire_remote(leader.leader_epoch, survey.local_start)
}

/// Lets an attempt check that this broker still leads the partition and may write to the bucket.
struct CurrentLeader {
    uploader: Arc<Uploader>,
    leader: TieredLeader,
    /// Before the attempt has requested the progress of any queue.
    since: Instant,
}

impl Leadership for CurrentLeader {
    fn check(&self) -> Result<(), TieringError> {
        if self.leader.partition.tiered_leader().is_none_or(|now| now.leader_epoch != self.leader.leader_epoch) {
            return Err(TieringError::Unavailable("the leader changed, or tiering was switched off".to_owned()));
        }
        let access = ownership::access(&self.uploader.tiering);
        if access.state == BucketState::Writable {
            return Ok(());
        }
        Err(TieringError::Unavailable(access.cause.unwrap_or_else(|| "the bucket is not writable".to_owned())))
    }

    fn age_retention_limit(&self) -> BoxFuture<'_, i64> {
        Box::pin(self.uploader.replicas.age_retention_limit(self.leader.partition.id()))
    }

    fn group_hold(&self) -> BoxFuture<'_, Option<rookery_replica::GroupHold>> {
        Box::pin(self.uploader.replicas.group_hold(self.leader.partition.id()))
    }

    fn expire(&self, offset: i64, decided: &Survey) -> Result<(), TieringError> {
        if self.uploader.survey(&self.leader)?.retention != decided.retention {
            return Err(TieringError::Unavailable("the retention settings changed".to_owned()));
        }
        if !self.leader.partition.claim_expired(self.leader.leader_epoch, offset, self.since) {
            return Err(TieringError::Unavailable("a redrive may need the expired records".to_owned()));
        }
        let expired = self.leader.partition.expire_remote(self.leader.leader_epoch, offset);
        expired.map_err(|error| TieringError::Unavailable(format!("failed to advance the log start: {error}")))
    }
}

/// Runs `work` on a blocking thread.
pub async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, TieringError> {
    rookery_storage::blocking(work).await.ok_or_else(stopping)
}

fn stopping() -> TieringError {
    TieringError::Unavailable("the node is stopping".to_owned())
}
