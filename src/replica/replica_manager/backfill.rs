//! Downloads from the bucket the records that in-sync replicas lack although `local.retention.*`
//! would keep them.
//!
//! A *round* finds what is missing (`partition/backfill.rs`), admits the replicas that fit their
//! disks, smallest first, and fills those for a limited time. Only the logs store any progress.
//!
//! # Invariants
//!
//! 1. **No download takes a disk below its soft watermark** (the free space at which producers are
//!    refused), and none runs on an unmeasured disk.
//! 2. **Unless all replicas of a disk fit, they take at most half of the space for tiered logs.**
//!    A full disk deletes all uploaded records, and must not download them again and again.
//! 3. A replica that fails or does not fit is reported to the operator as a stall, and is tried
//!    again.

use super::logs::Logs;
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::partition::Partition;
use crate::partition::remote_read::bucket_error;
use crate::table::PartitionTable;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_base::throttle::Throttle;
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::{DirectoryId, TopicIdPartition};
use rookery_raft::tiering::TieringConfig;
use rookery_storage::{self as storage, DownloadedRange, IoClass, LogBackfill, PartitionLog, StorageError};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
const PAUSE: Duration = Duration::from_secs(1);
/// The least pause between rounds, per tiered replica, because each round visits them all.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(200);
/// How long a round starts lookups, and then how long it starts downloads.
const ROUND: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(5);
const REPLICAS_AT_ONCE: usize = 4;
const DOWNLOAD_BYTES: u64 = 4 << 20;
/// A download takes at most `1 / MEMORY_PARTS` of the memory for fetch responses, also if the
/// bucket hangs.
const MEMORY_PARTS: u64 = 32;
/// The size of one write, which producers may have to wait for.
const WRITE_BYTES: usize = 1 << 20;

pub(super) struct Backfill {
    context: Arc<ReplicaContext>,
    table: Arc<PartitionTable>,
    logs: Arc<Logs>,
    /// The holder waits for the rate limit.
    throttle: tokio::sync::Mutex<Throttle>,
    /// The origin of the throttle's clock.
    created: Instant,
    failures: Mutex<BTreeMap<TopicIdPartition, Failure>>,
}

struct Failure {
    stall: StallGuard,
    retry_at: Instant,
}

struct IncompleteReplica {
    partition: Arc<Partition>,
    /// Estimated from the average size of the uploaded records.
    missing_bytes: u64,
}

/// The tiered logs of one directory.
#[derive(Default)]
struct DiskUse {
    stored_bytes: u64,
    incomplete: Vec<IncompleteReplica>,
}

impl Backfill {
    pub fn new(context: Arc<ReplicaContext>, table: Arc<PartitionTable>, logs: Arc<Logs>) -> Self {
        Self { context, table, logs, throttle: Default::default(), created: Instant::now(), failures: Mutex::default() }
    }

    /// Runs for ever.
    pub async fn run(&self) {
        loop {
            let replicas = self.table.tiered(&self.context.topic_configs);
            let pause = PAUSE.max(PAUSE_PER_REPLICA * replicas.len() as u32);
            let disks = self.survey(replicas).await;
            let admitted: Vec<_> = disks.into_iter().flat_map(|(id, disk)| self.admit(id, disk)).collect();
            let running: BTreeSet<_> = admitted.iter().map(|partition| partition.id()).collect();
            let is_tiered =
                |id: TopicIdPartition| self.table.get(id).is_some() && self.context.image.load().is_tiered(id.topic_id);
            self.context.backfills.update(|id| is_tiered(id).then(|| running.contains(&id)));
            self.failures.lock().retain(|id, _| is_tiered(*id));
            let deadline = Instant::now() + ROUND;
            let fill = |partition: Arc<Partition>| async move {
                if let Err(error) = self.fill(&partition, deadline).await {
                    self.fail(partition.id(), error);
                }
            };
            stream::iter(admitted).for_each_concurrent(REPLICAS_AT_ONCE, fill).await;
            if Instant::now() < deadline {
                sleep(pause).await;
            }
        }
    }

    fn config_of(&self, id: TopicIdPartition) -> Option<TieringConfig> {
        self.context.topic_configs.tiering(&self.context.image.load(), id.topic_id)
    }

    /// The bytes that a backfill may write. `None` if the disk is short of space, which is reported
    /// elsewhere, or not measured yet.
    fn spare_bytes(&self, directory: DirectoryId) -> Option<u64> {
        let spare = *self.logs.store(directory)?.spare_bytes.lock();
        spare.filter(|_| self.context.disk_space_in(directory) == DiskSpace::Ample)
    }

    /// Counts `bytes` as used until the next measurement, if they fit.
    fn take_space(&self, directory: DirectoryId, bytes: u64) -> bool {
        let left = self.spare_bytes(directory).and_then(|spare| spare.checked_sub(bytes));
        self.logs.store(directory).filter(|_| left.is_some()).inspect(|store| store.set_spare_bytes(left)).is_some()
    }

    fn fail(&self, id: TopicIdPartition, cause: impl Display) {
        let work = Work::new(Kind::Storage, "fill in the local retention of").on(id);
        let earlier = self.failures.lock().remove(&id);
        let mut stall = earlier.map_or_else(|| self.context.stalls.guard(work), |failure| failure.stall);
        stall.failed(cause);
        self.failures.lock().insert(id, Failure { stall, retry_at: Instant::now() + RETRY });
    }

    fn is_due(&self, id: TopicIdPartition) -> bool {
        self.failures.lock().get(&id).is_none_or(|failure| failure.retry_at <= Instant::now())
    }

    async fn survey(&self, replicas: Vec<(Arc<Partition>, TieringConfig)>) -> BTreeMap<DirectoryId, DiskUse> {
        let deadline = Instant::now() + ROUND;
        let mut disks = BTreeMap::<_, DiskUse>::new();
        for (partition, config) in replicas {
            tokio::task::coop::consume_budget().await;
            let id = partition.id();
            let log = partition.log();
            if config.compacted {
                continue;
            }
            let disk = disks.entry(log.directory_id()).or_default();
            disk.stored_bytes += log.size_bytes();
            let mut missing = partition.possibly_missing(config);
            if missing.is_empty() || !partition.may_backfill() || self.spare_bytes(log.directory_id()).is_none() {
                self.failures.lock().remove(&id);
                continue;
            }
            if self.is_due(id) && Instant::now() < deadline {
                match partition.missing_offsets(config).await {
                    Ok(offsets) => missing = offsets,
                    Err(error) => self.fail(id, error),
                }
            }
            let pointer = partition.remote_pointer().unwrap_or_default();
            let share = (missing.end - missing.start) as f64 / (pointer.end - pointer.log_start).max(1) as f64;
            let missing_bytes = partition.bytes_below_limit(config).min((pointer.bytes as f64 * share) as u64);
            disk.incomplete.push(IncompleteReplica { partition, missing_bytes });
        }
        disks
    }

    fn admit(&self, directory: DirectoryId, mut disk: DiskUse) -> Vec<Arc<Partition>> {
        let spare = self.spare_bytes(directory).unwrap_or(0);
        let total = disk.incomplete.iter().map(|replica| replica.missing_bytes).fold(0, u64::saturating_add);
        // If not all fit, stored and new bytes together get half of the space (invariant 2).
        let mut allowed = if total <= spare { spare } else { spare.saturating_sub(disk.stored_bytes) / 2 };
        disk.incomplete.sort_by_key(|replica| replica.missing_bytes);
        let mut admitted = Vec::new();
        for IncompleteReplica { partition, missing_bytes } in disk.incomplete {
            if !self.is_due(partition.id()) {
                continue;
            }
            if missing_bytes <= allowed {
                allowed -= missing_bytes;
                admitted.push(partition);
            } else {
                let cause = format!(
                    "the replicas on its disk lack about {} MiB, and {} MiB fit; the records stay in the bucket: \
                     lower local.retention.bytes or local.retention.ms, or add disk space",
                    total.div_ceil(1 << 20),
                    spare >> 20
                );
                self.fail(partition.id(), cause);
            }
        }
        admitted
    }

    async fn fill(&self, partition: &Partition, deadline: Instant) -> Result<(), ReplicaError> {
        let id = partition.id();
        while Instant::now() < deadline
            && partition.may_backfill()
            && let Some(config) = self.config_of(id)
        {
            let log = partition.log();
            let missing = partition.missing_offsets(config).await?;
            if missing.is_empty() {
                break;
            }
            let (remote, pointer) = partition.remote_tier(missing.end - 1)?;
            let budget = &self.context.config.response_budget;
            let download_bytes = DOWNLOAD_BYTES
                .min(budget.total() as u64 / MEMORY_PARTS)
                .min(partition.bytes_below_limit(config))
                .min(self.rate());
            let located =
                remote.locate_last(id, &pointer, missing.clone(), download_bytes).await.map_err(bucket_error)?;
            let bytes = located.bytes();
            if !self.wait_for_rate(bytes, || self.config_of(id) == Some(config)).await {
                break;
            }
            if !self.take_space(log.directory_id(), bytes) {
                return Err(ReplicaError::ShortOfSpace);
            }
            let _memory = budget.reserve(bytes as usize, bytes as usize).await;
            self.store(&log, located.download().await.map_err(bucket_error)?).await?;
            if log.local_start() >= missing.end {
                break;
            }
            self.failures.lock().remove(&id);
            if partition.possibly_missing(config).is_empty() {
                tracing::info!(partition = %id, local_start = log.local_start(), "filled in the local retention");
            }
        }
        Ok(())
    }

    fn rate(&self) -> u64 {
        self.context.broker_configs.number(&self.context.image.load(), RATE).max(1).unsigned_abs()
    }

    /// Follows changes of the rate. Returns false as soon as the download is no longer needed.
    async fn wait_for_rate(&self, bytes: u64, is_needed: impl Fn() -> bool) -> bool {
        let mut throttle = self.throttle.lock().await;
        throttle.set_rate(self.rate());
        throttle.pause_after(bytes as usize, self.created.elapsed());
        while is_needed() {
            throttle.set_rate(self.rate());
            let Some(pause) = throttle.next_sleep(self.created.elapsed()) else { return true };
            sleep(pause).await;
        }
        // The next download must not wait for bytes that were never copied.
        *throttle = Throttle::default();
        false
    }

    async fn store(&self, log: &Arc<PartitionLog>, range: DownloadedRange) -> Result<(), ReplicaError> {
        let filled = log.clone();
        let mut backfill =
            storage::blocking(move || LogBackfill::begin(filled, range)).await.ok_or(StorageError::Closed)??;
        loop {
            log.when_written().await.unwrap_or(Err(StorageError::Closed))?;
            log.io_budget().turn(IoClass::Copy).await;
            let now_ms = self.context.clock.wall_ms();
            let step =
                move || IoClass::Copy.run(|| backfill.step(WRITE_BYTES, now_ms)).map(|more| more.then_some(backfill));
            match storage::blocking(step).await.ok_or(StorageError::Closed)?? {
                Some(unfinished) => backfill = unfinished,
                None => return Ok(()),
            }
        }
    }
}
