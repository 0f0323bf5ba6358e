//! Takes the steps that make tiered logs agree with the bucket. `partition/tiered.rs` and
//! `partition/rebuild.rs` have the rules.
//!
//! An elected replica that lacks uploaded records *rebuilds* its log from the bucket before it
//! leads. A *salvaged* log is what was readable of a damaged one.
//!
//! # Invariants
//!
//! - A partition takes one step at a time, and no fetch stream waits for it.
//! - Leaders, followers and downloads have separate limits, so none waits behind another kind.
//! - A failed step is reported to the operator as a stall, and is retried for as long as the
//!   partition needs it.

use super::ReplicaManager;
use super::offload::Proposal;
use super::reconcile::Reconciler;
use super::uploaded::{UnconfirmedUpload, confirm_uploaded};
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::partition::Partition;
use crate::partition::tiered::{TieredLeader, TieredStep};
use crate::table::PartitionTable;
use parking_lot::Mutex;
use rookery_base::backoff::Backoff;
use rookery_base::stalls::{Kind, Work};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{LeaderEpoch, TopicIdPartition};
use rookery_raft::tiering::RemotePointer;
use rookery_remote::{RemoteError, RemoteLogs, intact};
use rookery_storage::{self as storage, LogCheckpoint, LogDirectory, OffsetAndEpoch, ReadLimit, StorageError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The checkpoints that are read at once, for leaders and again for followers.
const CHECKPOINTS_MAX: usize = 64;
const DOWNLOADS_MAX: usize = 16;
const DOWNLOAD_LIMIT: ReadLimit = ReadLimit { max_bytes: 1 << 20, at_least_one: true };
const THREADS_MAX: usize = 4;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("this node has no bucket: set remote.storage.url")]
    NoBucket,
    #[error("the bucket's objects do not end at offset {0}, as the metadata says")]
    Incomplete(i64),
    #[error(
        "the salvaged log waits for the bucket; to lead without it, {first}set the topic configs \
         remote.log.copy.disable=true local.retention.ms=-2 local.retention.bytes=-2 (docs/operate/salvage.md); \
         the cause: {cause}"
    )]
    Unchecked { first: &'static str, cause: String },
    #[error(transparent)]
    Upload(#[from] UnconfirmedUpload),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// The rebuilds that have passed a step, so that a retry does not repeat it.
#[derive(Default)]
struct RebuildProgress {
    /// The bucket can replace a salvaged log.
    checked: Option<(LeaderEpoch, RemotePointer)>,
    /// The log was replaced.
    begun: Option<(LeaderEpoch, RemotePointer)>,
}

pub(super) struct TieredLogs {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    reconciler: Arc<Reconciler>,
    leaders: Semaphore,
    followers: Semaphore,
    downloads: Semaphore,
    threads: Semaphore,
    /// The partitions that take steps, each with the error of its last one.
    running: Mutex<BTreeMap<TopicIdPartition, Option<String>>>,
}

impl TieredLogs {
    pub fn new(context: Arc<ReplicaContext>, table: Arc<PartitionTable>, reconciler: Arc<Reconciler>) -> Self {
        Self {
            context,
            table,
            reconciler,
            leaders: Semaphore::new(CHECKPOINTS_MAX),
            followers: Semaphore::new(CHECKPOINTS_MAX),
            downloads: Semaphore::new(DOWNLOADS_MAX),
            threads: Semaphore::new(THREADS_MAX),
            running: Mutex::default(),
        }
    }

    /// Runs for ever.
    pub async fn run(&self) {
        self.context.tiered.serve(|id| self.take_steps(id)).await;
    }

    /// Takes steps until the partition needs none. Backs off while the same step repeats.
    async fn take_steps(&self, id: TopicIdPartition) {
        let mut stall = self.context.stalls.guard(Work::new(Kind::Replication, "load the remote log of").on(id));
        let mut backoff = BACKOFF;
        let mut progress = RebuildProgress::default();
        self.running.lock().insert(id, None);
        while let Some(partition) = self.table.get(id)
            && let Some((leader_epoch, step)) = partition.tiered_step()
        {
            let result = match step {
                TieredStep::Rebuild(pointer) => self.rebuild(&partition, leader_epoch, pointer, &mut progress).await,
                TieredStep::AppendMarkers(pointer) => self.append_markers(&partition, leader_epoch, pointer).await,
                TieredStep::Lead => self.lead(&partition).await,
                TieredStep::Restart(pointer) => self.restart(&partition, leader_epoch, pointer).await,
                TieredStep::AdvanceLogStart(offset) => {
                    self.blocking(&partition, move |replica| replica.expire_remote(leader_epoch, offset)).await
                }
            };
            let is_repeated = partition.tiered_step() == Some((leader_epoch, step));
            let error = result.err().filter(|_| is_repeated).map(|error| error.to_string());
            match &error {
                Some(error) => stall.failed(error),
                None => stall.succeeded(),
            }
            self.running.lock().insert(id, error);
            if is_repeated {
                backoff.wait().await;
            } else {
                backoff.reset();
            }
        }
        self.running.lock().remove(&id);
    }

    async fn rebuild(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        pointer: RemotePointer,
        progress: &mut RebuildProgress,
    ) -> Result<(), StepError> {
        let attempt = Some((leader_epoch, pointer));
        if progress.begun != attempt {
            if progress.checked != attempt && partition.rebuilds_salvaged() {
                if let Some(cause) = self.cause_to_keep(partition, &pointer).await? {
                    tracing::error!(partition = %partition.id(), "{cause}; keeping the salvaged log");
                    // An earlier attempt may have replaced the log.
                    self.append_set_aside_tail(partition, leader_epoch, pointer.end).await?;
                    partition.keep_salvaged(leader_epoch);
                    return Ok(());
                }
                progress.checked = attempt;
            }
            let _turn = self.leaders.acquire().await;
            let has_records = pointer.log_start < pointer.end;
            let checkpoint = if has_records { Some(self.checkpoint(partition, &pointer).await?) } else { None };
            if !self
                .blocking(partition, move |replica| replica.begin_rebuild(leader_epoch, &pointer, checkpoint.as_ref()))
                .await?
            {
                return Ok(());
            }
            tracing::info!(partition = %partition.id(), end = pointer.end, "rebuilding the log from the bucket");
        }
        let is_salvaged = partition.log().salvage_loss().is_some();
        if partition.may_offload() && !is_salvaged {
            return Ok(());
        }
        // A reopened store must not bring the replaced log back.
        written(partition).await?;
        progress.begun = attempt;
        if !partition.may_offload() {
            self.download(partition, leader_epoch, &pointer).await?;
        }
        if is_salvaged {
            self.append_set_aside_tail(partition, leader_epoch, pointer.end).await?;
            partition.log().forget_lost_below(pointer.end);
        }
        Ok(())
    }

    /// Appends the records that the rebuild has set aside.
    async fn append_set_aside_tail(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        remote_end: i64,
    ) -> Result<(), StepError> {
        let Some(mut tail) = self.blocking(partition, move |replica| replica.open_set_aside(remote_end)).await? else {
            return Ok(());
        };
        let mut has_more = true;
        while has_more {
            let append = move |replica: &Partition| Ok((replica.append_set_aside(leader_epoch, &mut tail)?, tail));
            (has_more, tail) = self.blocking(partition, append).await?;
            written(partition).await?;
        }
        self.blocking(partition, move |replica| replica.remove_set_aside(&tail.header)).await
    }

    /// Why a salvaged log leads without a rebuild, if it does.
    async fn cause_to_keep(
        &self,
        partition: &Arc<Partition>,
        pointer: &RemotePointer,
    ) -> Result<Option<String>, StepError> {
        let cause = match self.is_intact(partition, pointer).await {
            Ok(is_intact) => return Ok((!is_intact).then(|| "further records are damaged".to_owned())),
            Err(error @ (StepError::Remote(_) | StepError::NoBucket)) => error.to_string(),
            Err(error) => return Err(error),
        };
        // Evidence: the operator has stopped the uploads, so this log cannot replace the bucket's.
        if partition.tiering_config().is_some_and(|config| config.copy_disabled) {
            return Ok(Some(cause));
        }
        // The config has no effect on the registry's topic.
        let is_claimed =
            self.context.image.load().schema_registry().is_some_and(|claim| claim.partition() == partition.id());
        let first = if is_claimed { "run `rookery schema release`, and " } else { "" };
        Err(StepError::Unchecked { first, cause })
    }

    /// Whether the bucket and the tail can replace a salvaged log. The evidence for a log that may
    /// be offloaded is that of local retention. Any other is read whole, as its download will be.
    async fn is_intact(&self, partition: &Arc<Partition>, pointer: &RemotePointer) -> Result<bool, StepError> {
        let _turn = self.downloads.acquire().await;
        let (id, log, remote) = (partition.id(), partition.log(), self.remote()?);
        let remote_end = pointer.end;
        if intact(remote.checkpoint(id, pointer).await)?.flatten().is_none()
            || !self.blocking(partition, move |replica| replica.is_intact_from(remote_end)).await?
        {
            return Ok(false);
        }
        if partition.may_offload() {
            return match confirm_uploaded(&self.context, &log).await {
                Err(UnconfirmedUpload::Lost(_)) => Ok(false),
                Err(UnconfirmedUpload::Remote(error)) => Ok(intact(Err::<(), _>(error))?.is_some()),
                Ok(()) => Ok(true),
            };
        }
        let mut from = pointer.log_start.max(log.offsets().log_start);
        while from < pointer.end {
            match intact(remote.read_pinned(id, pointer, from, pointer.end, DOWNLOAD_LIMIT).await)? {
                Some(found) if !found.read.batches.is_empty() => from = found.read.next_offset,
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn download(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        pointer: &RemotePointer,
    ) -> Result<(), StepError> {
        let _turn = self.downloads.acquire().await;
        let log = partition.log();
        while log.end().offset < pointer.end {
            if self.context.disk_space_of(&log) == DiskSpace::Reserve {
                return Err(ReplicaError::ShortOfSpace.into());
            }
            let from = log.end().offset;
            let batches = self
                .remote()?
                .read_pinned(partition.id(), pointer, from, pointer.end, DOWNLOAD_LIMIT)
                .await?
                .read
                .batches;
            if batches.is_empty() {
                return Err(StepError::Incomplete(pointer.end));
            }
            let bytes: usize = batches.iter().map(bytes::Bytes::len).sum();
            let _memory = self.context.config.response_budget.reserve(bytes, bytes).await;
            self.blocking(partition, move |replica| replica.append_downloaded(leader_epoch, &batches)).await?;
            written(partition).await?;
        }
        Ok(())
    }

    async fn append_markers(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        pointer: RemotePointer,
    ) -> Result<(), StepError> {
        let _turn = self.leaders.acquire().await;
        let checkpoint = self.checkpoint(partition, &pointer).await?;
        self.blocking(partition, move |replica| replica.append_recorded_markers(leader_epoch, &checkpoint)).await
    }

    async fn lead(&self, partition: &Arc<Partition>) -> Result<(), StepError> {
        written(partition).await?;
        let reconciler = self.reconciler.clone();
        self.blocking(partition, move |replica| {
            reconciler.take_role(replica);
            Ok(())
        })
        .await
    }

    async fn restart(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        pointer: RemotePointer,
    ) -> Result<(), StepError> {
        let _turn = self.followers.acquire().await;
        let checkpoint = self.checkpoint(partition, &pointer).await?;
        confirm_uploaded(&self.context, &partition.log()).await?;
        let reconciler = self.reconciler.clone();
        self.blocking(partition, move |replica| {
            replica
                .restart_at_remote_end(leader_epoch, &pointer, &checkpoint)
                .map(|()| reconciler.resume_fetching(replica))
        })
        .await
    }

    async fn checkpoint(&self, partition: &Partition, pointer: &RemotePointer) -> Result<LogCheckpoint, StepError> {
        // The wait for a turn is long while the bucket is down, and the need may have passed.
        if matches!(partition.tiered_step(), None | Some((_, TieredStep::Lead | TieredStep::AdvanceLogStart(_)))) {
            return Err(ReplicaError::NotLeaderOrFollower.into());
        }
        let end = OffsetAndEpoch { offset: pointer.end, epoch: pointer.last_epoch };
        let found = self.remote()?.checkpoint(partition.id(), pointer).await?;
        found.filter(|checkpoint| checkpoint.end() == end).ok_or(StepError::Incomplete(pointer.end))
    }

    fn remote(&self) -> Result<&Arc<RemoteLogs>, StepError> {
        self.context.remote().ok_or(StepError::NoBucket)
    }

    async fn blocking<T: Send + 'static>(
        &self,
        partition: &Arc<Partition>,
        work: impl FnOnce(&Partition) -> Result<T, ReplicaError> + Send + 'static,
    ) -> Result<T, StepError> {
        let _turn = self.threads.acquire().await;
        let partition = partition.clone();
        Ok(storage::blocking(move || work(&partition)).await.unwrap_or(Err(ReplicaError::NotLeaderOrFollower))?)
    }
}

/// Waits until all queued writes of the partition's log have completed.
async fn written(partition: &Partition) -> Result<(), ReplicaError> {
    Ok(partition.log().when_written().await.unwrap_or(Err(StorageError::Closed))?)
}

impl ReplicaManager {
    /// Gives the replicas this node's bucket. Only the first call has an effect.
    pub fn set_remote(&self, remote: Arc<RemoteLogs>) {
        self.context.remote.get_or_init(|| remote);
    }

    /// Suspends local retention while another cluster owns the prefix, or its objects are gone.
    pub fn set_bucket_foreign(&self, is_foreign: bool) {
        self.context.is_bucket_foreign.store(is_foreign, Relaxed);
    }

    /// Offloads the lost offsets of salvaged logs that the bucket has, and ends the losses that no
    /// longer count. An accepted one counts while the directory has an old store, and until the
    /// bucket has had its turn (`partition/salvaged.rs`).
    pub fn reconsider_salvaged(&self, logs: &LogDirectory, has_old_store: bool) {
        for log in logs.logs().into_iter().filter(|log| log.salvage_loss().is_some()) {
            let id = log.topic_id_partition();
            let partition = self.table.get(id).filter(|partition| Arc::ptr_eq(&partition.log(), &log));
            let Some(partition) = partition.filter(|partition| partition.is_settled()) else { continue };
            let remote_end = partition.better_remote_end().filter(|_| partition.may_offload());
            let config = partition.tiering_config();
            if let Some((local_start, config)) = remote_end.zip(config) {
                let proposal = Proposal { partition: id, local_start, config, frees_space: false };
                self.maintenance.retention.offload.propose(proposal);
            }
            if log.reconsider_salvage_loss(!has_old_store && remote_end.is_none()) {
                self.events.signals.damage_found.notify_one();
            }
        }
    }

    /// The tiered partitions that this broker leads, in order.
    pub fn led_tiered(&self) -> Vec<TieredLeader> {
        let tiered = self.table.tiered(&self.config.topic_configs);
        tiered.into_iter().filter_map(|(partition, config)| partition.tiered_leader_with(config)).collect()
    }

    /// The partitions that this broker will lead once it has rebuilt them, with their last errors.
    pub fn rebuilding(&self) -> Vec<(TopicIdPartition, Option<String>)> {
        let running = self.maintenance.tiered.running.lock().clone();
        running
            .into_iter()
            .filter(|(id, _)| self.table.get(*id).is_some_and(|replica| replica.is_rebuilding()))
            .collect()
    }
}
