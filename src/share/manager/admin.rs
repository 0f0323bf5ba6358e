//! Operators' access to the share-partitions of this broker: inspection, metrics, and *redrive*,
//! which delivers finished records again. The serde names are sent between nodes.

use super::ShareManager;
use super::acknowledge::Confirmation;
use super::poll::{LongPoll, Requester};
use super::slot::{Active, Slot};
use crate::partition::{Counts, Inspection, RecordState, RecordSummary, ReviveError, SharePartition, Stall};
use crate::rpc::RpcError;
use rookery_base::state_budget::StateKind;
use rookery_coordinator::group::share::{SharePartitionKey, StateMemory};
use rookery_raft::ids::TopicIdPartition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const LISTED_RECORDS_MAX: usize = 10_000;
const LISTED_STALLS_MAX: usize = 100;
/// A state write that takes longer counts as a stall.
const SLOW_WRITE: Duration = Duration::from_secs(10);

/// Selects up to `limit` unfinished records from the offset `from` on. The default selects none.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct RecordQuery {
    pub from: i64,
    pub limit: usize,
    pub state: Option<RecordState>,
}

/// A share-partition as its leader sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PartitionReport {
    pub inspection: Inspection,
    /// The result of the [`RecordQuery`].
    pub records: Vec<RecordSummary>,
    /// The high watermark, or the last stable offset under `read_committed`.
    pub log_end: i64,
    pub dead_letter_error: Option<String>,
    pub read_error: Option<String>,
    /// The age of the state write in flight.
    pub write_pending_ms: Option<i64>,
}

/// The result of redriving one offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Revival {
    Revived,
    /// It will be delivered anyway.
    Unfinished,
    /// It is about to be finished. Retry.
    Archiving,
    /// It is below the log start, or retention is deleting it.
    Gone,
    /// The limit of waiting records or of memory is reached. Retry.
    Full,
}

/// A share-partition that needs an operator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stalled {
    pub group: String,
    pub partition: TopicIdPartition,
    pub reason: String,
}

impl ShareManager {
    /// Describes a share-partition, and loads it if necessary. `GroupIdNotFound` if it has no
    /// stored state.
    pub async fn inspect(
        &self,
        group: &str,
        partition: TopicIdPartition,
        query: RecordQuery,
    ) -> Result<PartitionReport, RpcError> {
        self.current_slot(group, partition).await?.update(|active, now| PartitionReport {
            inspection: active.records.inspect(now),
            records: active.records.list(query.from, query.limit.min(LISTED_RECORDS_MAX), query.state, now),
            log_end: active.offsets.upper_bound,
            dead_letter_error: active.dead_letter_error.clone(),
            read_error: active.read_error.clone(),
            write_pending_ms: active.writing_since.map(|since| since.elapsed().as_millis() as i64),
        })
    }

    /// Makes finished records unfinished again, and returns after the commit. The caller checks
    /// that compaction has not removed them.
    pub async fn revive(
        &self,
        group: &str,
        partition: TopicIdPartition,
        offsets: &[i64],
    ) -> Result<Vec<Revival>, RpcError> {
        let slot = self.current_slot(group, partition).await?;
        let redrive = slot.replica.begin_redrive();
        let (revivals, confirmation) = slot.update(|active, _| {
            let mut revive_unclaimed = |offset: i64| match offset < redrive.first_offset {
                true => Err(ReviveError::Deleted),
                false => active.records.revive(offset),
            };
            let revive = |&offset: &i64| match revive_unclaimed(offset) {
                Ok((_, true)) => Revival::Revived,
                Ok((_, false)) => Revival::Unfinished,
                Err(ReviveError::Busy) => Revival::Archiving,
                Err(ReviveError::Deleted) => Revival::Gone,
                Err(ReviveError::Full) => Revival::Full,
            };
            let revivals: Vec<Revival> = offsets.iter().map(revive).collect();
            let ticket = active.records.request_write();
            (revivals, Confirmation::of(active, Some(ticket)))
        })?;
        confirmation.wait().await.map(|()| revivals)
    }

    async fn current_slot(&self, group: &str, partition: TopicIdPartition) -> Result<Arc<Slot>, RpcError> {
        let requester = Requester::Administration;
        let mut poll = LongPoll::begin(&self.table, group, requester, &[partition], self.arrival(), Duration::ZERO);
        poll.next(1).await;
        poll.only_slot()
    }

    /// The first stalled share-partitions among the loaded ones.
    pub fn stalled(&self) -> Vec<Stalled> {
        let stalled = |slot: Arc<Slot>| {
            let reason = slot.with(|active| stall_reason(active)).ok()??;
            Some(Stalled { group: slot.key.group_id.to_string(), partition: slot.key.partition, reason })
        };
        self.table.all().into_iter().filter_map(stalled).take(LISTED_STALLS_MAX).collect()
    }

    /// The unfinished records of each loaded share-partition, by the label of their state.
    pub fn record_counts(&self) -> Vec<(SharePartitionKey, [(&'static str, usize); 6])> {
        let counts = |slot: Arc<Slot>| slot.with(|active| (slot.key.clone(), labelled(active.records.counts()))).ok();
        self.table.all().into_iter().filter_map(counts).collect()
    }

    /// Brings the gauges and counters up to date.
    pub fn export_metrics(&self) {
        let mut totals = labelled(Counts::default());
        let mut stalled = 0;
        for slot in self.table.all() {
            let _ = slot.with(|active| {
                count_records(&slot, &mut active.records);
                stalled += u32::from(stall_reason(active).is_some());
                for ((_, total), (_, count)) in totals.iter_mut().zip(labelled(active.records.counts())) {
                    *total += count;
                }
            });
        }
        metrics::gauge!("rookery_share_partitions_stalled").set(stalled);
        for (state, total) in totals {
            metrics::gauge!("rookery_share_unfinished_records", "state" => state).set(total as f64);
        }
    }
}

fn stall_reason(active: &Active) -> Option<String> {
    if active.writing_since.is_some_and(|since| since.elapsed() >= SLOW_WRITE) {
        return Some("the group's coordinator does not confirm state writes".to_owned());
    }
    active.dead_letter_error.as_ref().or(active.read_error.as_ref()).cloned().or_else(|| {
        match active.records.stall()? {
            Stall::WaitingLimit => Some("rookery.share.max.waiting.records is reached".to_owned()),
            Stall::Memory if active.coordinator_memory == StateMemory::Exhausted => {
                Some("the coordinator has reached group.state.max.bytes, or its limit for one group".to_owned())
            }
            Stall::Memory => Some(format!("the leader has reached {}", StateKind::SharePartitions.setting())),
            Stall::LockLimit | Stall::GroupDelay => None,
        }
    })
}

fn labelled(counts: Counts) -> [(&'static str, usize); 6] {
    [
        ("available", counts.available),
        ("acquired", counts.acquired),
        ("delayed", counts.delayed),
        ("backing_off", counts.backing_off),
        ("blocked", counts.blocked),
        ("archiving", counts.archiving),
    ]
}

/// Moves a share-partition's counters to the broker's.
pub(super) fn count_records(slot: &Slot, records: &mut SharePartition) {
    let counters = records.take_counters();
    if counters == Default::default() {
        return;
    }
    if counters.removed > 0 {
        slot.context.note_loss(&slot.key, counters.removed);
    }
    for (event, count) in [
        ("acquired", counters.acquired),
        ("accepted", counters.accepted),
        ("released", counters.released),
        ("rejected", counters.rejected),
        ("renewed", counters.renewed),
        ("expired", counters.expired),
        ("exhausted", counters.exhausted),
        ("dead_lettered", counters.dead_lettered),
    ] {
        metrics::counter!("rookery_share_records_total", "event" => event).increment(count);
    }
    metrics::counter!("rookery_share_records_removed_total").increment(counters.removed);
    metrics::counter!("rookery_share_malformed_delays_total").increment(counters.malformed_delays);
}
