//! Deletes expired records and producer state, and reclaims disk space.
//!
//! *Reclaim* returns the space of deleted records to the file system. A *stall* is work that keeps
//! failing, and is reported to the operator.
//!
//! Only leaders apply `retention.ms` and `retention.bytes`. Followers adopt their leader's log
//! start offset. Both settings are suspended during a quorum recovery, whose configs may be old.
//! They apply to a mirrored topic only if its mirror has `local_retention`. They can
//! [wait for queues and consumer groups](super::retention_holds).
//!
//! Every replica of a tiered topic applies `local.retention.*` itself, unless its node has no
//! bucket, another cluster owns the bucket, or the quorum is being recovered. A disk that is short
//! of space loses its local copies of all uploaded records. Once a leader has records only in the
//! bucket, the uploader applies the total retention.
//!
//! While the node distrusts its wall clock (`ClockGuard`), only the limits by size apply.

use super::local_store::LocalStore;
use super::logs::{Logs, has_retention};
use super::offload::{Offload, Proposal};
use super::retention_holds::{Reports, RetentionHolds};
use super::rotation::Rotation;
use crate::context::ReplicaContext;
use crate::error::ReplicaError;
use crate::partition::log_starts::advance_in_groups;
use crate::partition::{Partition, Role};
use crate::table::PartitionTable;
use crate::traffic::TopicTraffic;
use parking_lot::Mutex;
use rookery_base::stalls::{Kind, StallGuard, Work};
use rookery_raft::controller::DiskSpace;
use rookery_raft::ids::TopicIdPartition;
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::queue_topics;
use rookery_raft::image::retention_hold::HoldConfig;
use rookery_raft::image::topic_configs::TopicConfigs;
use rookery_raft::record::StateTable;
use rookery_raft::tiering::TieringConfig;
use rookery_storage::StorageError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// Deleted bytes that are reclaimed without waiting for the next retention pass. On a disk that is
/// short of space, any amount is reclaimed.
const DELETED_BYTES_MAX: u64 = 64 << 20;
/// The most checks for expired producers per `producer.id.expiration.ms`. Each visits every log.
const EXPIRY_CHECKS: u64 = 1000;

pub(super) struct Retention {
    pub context: Arc<ReplicaContext>,
    pub table: Arc<PartitionTable>,
    pub logs: Arc<Logs>,
    pub traffic: Arc<TopicTraffic>,
    /// When a pass last checked for expired producers, by the wall clock.
    pub producers_expired_ms: AtomicI64,
    /// The partitions on which the last pass failed.
    pub failed: Mutex<BTreeMap<TopicIdPartition, StallGuard>>,
    pub holds: RetentionHolds,
    /// For the next pass only.
    pub reports: Mutex<Reports>,
    pub offload: Arc<Offload>,
    pub rotation: Mutex<Rotation>,
    pub topic_configs: Arc<TopicConfigs>,
    pub broker_configs: Arc<BrokerConfigs>,
}

impl Retention {
    /// Requests the progress of the readers that hold back a partition which this broker leads.
    pub async fn request_reports(&self) {
        let image = self.table.image.load_full();
        let reports = self.holds.request_for_pass(&image).await;
        *self.reports.lock() = reports;
    }

    /// One retention pass. Of very many idle replicas, it checks a [part](Rotation). **Blocks.**
    pub fn retain(&self) {
        let image = self.table.image.load_full();
        self.traffic.forget_deleted(&image);
        let now_ms = self.context.clock.wall_ms();
        // Evidence: the operator's limit, or else the longest of the brokers' defaults, and for an
        // age, a time that the clock guard confirms.
        let is_clock_trusted = self.context.stalls.clock().trusts(now_ms);
        let age_limit = |ms: i64| if is_clock_trusted { ms } else { -1 };
        self.expire_producers();
        let retention_of = |topic_id| {
            if image.cluster.history().is_recovering() {
                return None;
            }
            let topic = image.topics.by_id(topic_id).filter(|topic| has_retention(&image, &topic.name))?;
            let number = |name| self.topic_configs.number(&image, &topic.name, name);
            Some((number("retention.ms"), number("retention.bytes")))
        };
        let holders = queue_topics::holders(&image);
        let group_holds = HoldConfig::all(&image);
        self.holds.findings.begin_pass(&image, self.context.node, &group_holds);
        let reports = std::mem::take(&mut *self.reports.lock());
        let mut failed_before = std::mem::take(&mut *self.failed.lock());
        let is_short = self.context.disk_space() != DiskSpace::Ample;
        let replicas = self.rotation.lock().next(&self.table, image.offset, is_short, failed_before.keys().copied());
        // The replicas are in order of topics.
        let mut last = None;
        let candidates = replicas.iter().filter_map(|partition| {
            let id = partition.id();
            last.take_if(|(topic_id, _)| *topic_id != id.topic_id);
            let (_, retention) = *last.get_or_insert_with(|| (id.topic_id, retention_of(id.topic_id)));
            let (ms, bytes) = retention?;
            let (Role::Leader, leader_epoch) = partition.role() else { return None };
            if !has_local_total_retention(partition) {
                return None;
            }
            // Evidence: the coordinator of each queue has just reported what it has finished.
            let finished =
                holders.get(&id.topic_id).map_or(i64::MAX, |queues| reports.finished_below(&image, queues, id));
            let mut start = log_start_candidate(partition, now_ms, age_limit(ms), bytes, finished);
            if let Some(config) = group_holds.get(&id.topic_id) {
                let tiering = self.topic_configs.tiering(&image, id.topic_id);
                let may_offload = self.context.relies_on_bucket() && tiering.is_some_and(|tiering| !tiering.compacted);
                let hold = self.holds.group_hold(&reports, config, id);
                start = start.and_then(|start| hold.limit(partition, start, now_ms, may_offload));
            }
            if holders.contains_key(&id.topic_id)
                && let Ok(Some(offset)) = start
                && !reports.requested_at.is_some_and(|at| partition.claim_expired(leader_epoch, offset, at))
            {
                let by_size = log_start_candidate(partition, now_ms, -1, bytes, 0);
                start = by_size.map(|by_size| by_size.min(Some(offset)));
            }
            Some((partition, leader_epoch, start.transpose()?))
        });
        let mut results = advance_in_groups(
            candidates,
            |(partition, _, start)| Some(partition.log().read_for_log_start(*start.as_ref().ok()?)),
            |(partition, leader_epoch, start), reads| {
                let result = match start {
                    Ok(_) if partition.role() != (Role::Leader, leader_epoch) => Ok(()),
                    Ok(start) => partition.delete_records(start, reads),
                    Err(error) => Err(error.into()),
                };
                (partition.id(), result)
            },
        );
        results.extend(self.advance_local_starts(false, |partition, config, limit| {
            let TieringConfig { local_retention_ms: ms, local_retention_bytes: bytes, .. } = config;
            // The leader applies equal limits more exactly than the uploader could. But what it
            // keeps for a reader need not stay on the disk.
            let topic_id = partition.id().topic_id;
            let is_held = holders.contains_key(&topic_id) || group_holds.contains_key(&topic_id);
            let has_equal_limits = retention_of(topic_id) == Some((ms, bytes)) && !is_held;
            if has_equal_limits && has_local_total_retention(partition) {
                return Ok(None);
            }
            let candidate = || partition.log().retention_candidate(now_ms, age_limit(ms), bytes, limit);
            self.context.backfills.local_retention(partition, config, candidate)
        }));
        for (id, result) in &results {
            if let Err(error) = result {
                tracing::warn!(partition = %id, %error, "failed to apply retention");
                // Passes are minutes apart, so only the second failure in a row is a stall.
                let stall = match failed_before.remove(id) {
                    Some(mut stall) => {
                        stall.failed(error);
                        stall
                    }
                    None => self.context.stalls.guard(Work::new(Kind::Storage, "apply retention to").on(*id)),
                };
                self.failed.lock().insert(*id, stall);
            }
        }
    }

    /// Deletes the uploaded records from each disk that is short of space. **Blocks.**
    pub fn free_space(&self) {
        let is_short = |partition: &Partition| self.context.disk_space_of(&partition.log()) != DiskSpace::Ample;
        for (id, result) in
            self.advance_local_starts(true, |partition, _, limit| Ok(is_short(partition).then_some(limit)))
        {
            if let Err(error) = result {
                self.context.stalls.failed(Work::new(Kind::Storage, "delete the uploaded records of").on(id), error);
            }
        }
    }

    /// Proposes the first offset to keep on disk (the local start) of tiered logs. `choose` gets
    /// the highest local start that is safe, and returns the new one. [`Offload`] applies it once
    /// the bucket has confirmed the records. **Blocks.**
    fn advance_local_starts(
        &self,
        frees_space: bool,
        choose: impl Fn(&Partition, TieringConfig, i64) -> Result<Option<i64>, StorageError>,
    ) -> Vec<(TopicIdPartition, Result<(), ReplicaError>)> {
        if !self.context.relies_on_bucket() {
            return Vec::new();
        }
        let candidates = self.table.tiered(&self.topic_configs).into_iter().filter_map(|(partition, config)| {
            let limit = partition.local_start_limit().filter(|_| !config.compacted)?;
            let start = choose(&partition, config, limit).transpose()?;
            let id = partition.id();
            let proposed = start
                .map(|local_start| self.offload.propose(Proposal { partition: id, local_start, config, frees_space }));
            Some((id, proposed.map_err(ReplicaError::from)))
        });
        candidates.collect()
    }

    /// Follows a retention pass. Reclaims any amount of space, or else merges tables. **Blocks.**
    pub fn reclaim_or_merge(&self, store: &LocalStore) {
        // This also counts deletions on followers and by DeleteRecords.
        if self.deleted_bytes(store) > 0 {
            self.reclaim(store);
        } else if let Err(error) = store.logs().store().merge_tables() {
            tracing::debug!(%error, "failed to merge small index tables");
        }
    }

    /// Applies `producer.id.expiration.ms`, unless that was just done. **Blocks.**
    pub fn expire_producers(&self) {
        let now_ms = self.context.clock.wall_ms();
        let table = self.table.load_full();
        let expiration_ms = self.broker_configs.number(&self.table.image.load(), "producer.id.expiration.ms");
        let since_ms = now_ms.abs_diff(self.producers_expired_ms.load(Ordering::Relaxed));
        let is_due = !table.is_empty() && since_ms >= expiration_ms.unsigned_abs() / EXPIRY_CHECKS;
        if !is_due || !self.context.stalls.clock().trusts(now_ms) {
            return;
        }
        self.producers_expired_ms.store(now_ms, Ordering::Relaxed);
        for log in table.values().map(|partition| partition.log()) {
            log.expire_producers(now_ms, expiration_ms);
            super::producer_expiry::checkpoint(&log);
        }
    }

    /// The bytes that a store has yet to reclaim. Partitions count their deletions for the whole
    /// broker, so each store gets all of them.
    fn deleted_bytes(&self, store: &LocalStore) -> u64 {
        let bytes = self.context.take_deleted_bytes();
        for store in &self.logs.stores {
            store.deleted_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        store.deleted_bytes.load(Ordering::Relaxed)
    }

    /// Whether the caller must run [`reclaim`](Self::reclaim). Consumes a pending request for it.
    pub fn take_reclaim_due(&self, store: &LocalStore) -> bool {
        let deleted = self.deleted_bytes(store);
        let is_short = self.context.disk_space_in(store.id) != DiskSpace::Ample;
        let is_worth_it = deleted >= DELETED_BYTES_MAX || (is_short && deleted > 0);
        let has_deleted_logs = store.reclaim_requested.swap(false, Ordering::AcqRel);
        has_deleted_logs || is_worth_it || store.logs().store().wants_to_reclaim()
    }

    /// Returns the space of deleted records to the file system. **Blocks.**
    pub fn reclaim(&self, store: &LocalStore) {
        store.deleted_bytes.fetch_sub(self.deleted_bytes(store), Ordering::Relaxed);
        if !self.table.image.load().configs.table(StateTable::AutomaticMoves).is_empty() {
            store.logs().store().expect_deletions();
        }
        let failure = match store.logs().store().reclaim() {
            Ok(()) => store.logs().store().reclaim_failure(),
            Err(error) => {
                // A shutdown closes the store during a pass.
                if error != StorageError::Closed {
                    tracing::warn!(%error, "failed to reclaim disk space");
                }
                store.request_reclaim();
                Some(error.to_string())
            }
        };
        let mut stall = store.reclaim_stall.lock();
        match (failure, stall.as_mut()) {
            (None, _) => *stall = None,
            // As for retention, one failed pass is no stall.
            (Some(_), None) => *stall = Some(self.context.stalls.guard(Work::new(Kind::Storage, "reclaim disk space"))),
            (Some(cause), Some(stall)) => stall.failed(cause),
        }
    }
}

/// The log start after retention. By time, it deletes only below `finished`. **Blocks.**
fn log_start_candidate(
    partition: &Partition,
    now_ms: i64,
    ms: i64,
    bytes: i64,
    finished: i64,
) -> Result<Option<i64>, StorageError> {
    let log = partition.log();
    let high_watermark = partition.high_watermark();
    if finished >= high_watermark {
        return log.retention_candidate(now_ms, ms, bytes, high_watermark);
    }
    let by_size = log.retention_candidate(now_ms, -1, bytes, high_watermark)?;
    if finished <= log.local_start() {
        return Ok(by_size);
    }
    // `finished` can be inside a batch.
    Ok(by_size.max(log.retention_candidate(now_ms, ms, -1, finished)?.map(|start| start.min(finished))))
}

/// Whether the total retention applies, and the local log has all that it needs to measure.
fn has_local_total_retention(partition: &Partition) -> bool {
    let log = partition.log();
    !partition.follows_source_retention() && log.local_start() <= log.offsets().log_start
}
