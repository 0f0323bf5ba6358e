//! Loads a share-partition's state from the coordinator, and reconciles it with the local log.
//!
//! Key hashes are not stored. With key order, the leader reads the unfinished records again in
//! offset order, and can deliver each once it has read it. A backoff is stored as a wall-clock
//! time. A load caps its remainder at the maximum backoff, so a wrong clock strands no record.
//!
//! The loaded state (a *slot*) lasts through consecutive leader epochs of one broker. If the broker
//! skips an epoch, another may have led, so it loads the state again.

use super::memory::{OUT_OF_MEMORY, out_of_memory};
use super::slot::{Active, Slot, isolation};
use crate::partition::{RECORD_BYTES, SharePartition};
use crate::policy::{OffsetReset, SharePolicy};
use crate::rpc::RpcError;
use rookery_base::mutation::mutation;
use rookery_coordinator::group::share::{LoadState, LoadedState, StateEnd};
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::queue_topics;
use rookery_replica::{OffsetSpec, ReplicaError};
use rookery_storage::PartitionLog;
use std::time::Duration;
use tokio::time::timeout;

/// More unfinished records than any group config allows.
const RECORDS_MAX: u64 = 1 << 24;
/// A state with more records is decoded on a blocking thread.
const INLINE_RECORDS_MAX: u64 = 10_000;
/// Spaces the loads of a state that does not fit in memory, for each million of its records.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// The longest that a search in tiered storage delays a load. A group with stored state ignores it.
const BUCKET_SEARCH_WAIT: Duration = Duration::from_secs(5);

/// What a load may create. Each purpose may do more than the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Needs stored state.
    Administration,
    /// Decides where the group starts.
    Member,
    /// An HTTP consumer. Also creates the group, unless it is that of a deleted queue, and by
    /// default starts at the earliest offset.
    Receiver,
}

pub(super) async fn load(slot: &Slot) -> Result<Active, RpcError> {
    let policy = slot.policy();
    let log = slot.replica.log_as_leader(slot.leader_epoch)?;
    // A new leader cannot look up offsets yet (KIP-207). That matters only without stored state.
    let initial = initial_offset(slot, &policy).await;
    let is_deleted = queue_topics::is_deleted(&slot.context.parts.replicas.image(), &slot.key.group_id);
    let request = LoadState {
        key: slot.key.clone(),
        leader_epoch: slot.leader_epoch,
        initial: initial.clone().ok().flatten().map(|offset| end_at(&log, offset)),
        create_group: slot.purpose == Purpose::Receiver && !is_deleted,
    };
    let began = slot.context.arrival();
    let loaded = slot.context.parts.backend.load(request).await;
    let LoadedState { token, end, unfinished } = loaded.map_err(|error| match initial {
        Err(cause) if error.code == ErrorCode::GroupIdNotFound => cause.into(),
        _ if error.code == ErrorCode::GroupMaxSizeReached => RpcError { code: OUT_OF_MEMORY, ..error },
        _ => error,
    })?;
    let count = unfinished.offset_count().min(RECORDS_MAX);
    if count == RECORDS_MAX || !slot.reserve_for_load(count as usize * RECORD_BYTES) {
        drop(unfinished);
        tokio::time::sleep(REFUSAL_DELAY * count.div_ceil(1_000_000) as u32).await;
        return Err(out_of_memory());
    }
    let now = slot.context.now();
    let decode = move || SharePartition::load(SharePolicy::clone(&policy), end, unfinished.ranges(), token.0, now);
    let records = if count <= INLINE_RECORDS_MAX { Some(decode()) } else { rookery_storage::blocking(decode).await };
    let mut records = records.ok_or(ErrorCode::NotLeaderOrFollower)?;
    let valid_end = valid_end(&log, end);
    // A follower's log may be shorter than the state without any loss.
    slot.replica.log_as_leader(slot.leader_epoch)?;
    if valid_end < end.offset && !mutation!(KeepShareStateAfterTruncation) {
        tracing::warn!(
            group = %slot.key.group_id, partition = %slot.key.partition, stored = end.offset, valid_end,
            "the share group's position is beyond the log or was truncated from it; moving it back"
        );
        records.truncate(end_at(&log, valid_end));
    }
    Ok(Active::new(records, token, began))
}

/// Resolves `share.auto.offset.reset`.
async fn initial_offset(slot: &Slot, policy: &SharePolicy) -> Result<Option<i64>, ReplicaError> {
    let spec = match (slot.purpose, &policy.offset_reset) {
        (Purpose::Administration, _) => return Ok(None),
        (Purpose::Receiver, None) | (_, Some(OffsetReset::Earliest)) => OffsetSpec::Earliest,
        (Purpose::Member, None) | (_, Some(OffsetReset::Latest)) => OffsetSpec::Latest,
        (_, Some(OffsetReset::ByDuration(ms))) => {
            OffsetSpec::Timestamp(slot.context.now().wall_ms.saturating_sub(*ms).max(0))
        }
    };
    let isolation = isolation(policy);
    // Before the search, so that a record that arrives meanwhile is not skipped.
    let end = slot.replica.visible_offsets(slot.leader_epoch, isolation)?.upper_bound;
    let replicas = &slot.context.parts.replicas;
    let max_wait = if slot.replica.remote_offsets().is_empty() { Duration::MAX } else { BUCKET_SEARCH_WAIT };
    let search = timeout(max_wait, replicas.find_offset(slot.key.partition, slot.leader_epoch, spec, isolation));
    let found = search.await.unwrap_or(Err(ReplicaError::OffsetNotAvailable))?;
    Ok(Some(if found.offset < 0 { end } else { found.offset }))
}

fn end_at(log: &PartitionLog, offset: i64) -> StateEnd {
    StateEnd { offset, epoch: log.epoch_of(offset - 1) }
}

/// The offset up to which the log has the records that the state describes. After an unclean
/// election, the offsets above it belong to other records (KIP-320).
///
/// The state has only its last epoch. A log without that epoch can diverge at any earlier offset,
/// so the group starts again: a repeated record is better than one that is never delivered.
fn valid_end(log: &PartitionLog, end: StateEnd) -> i64 {
    match end.epoch.and_then(|epoch| log.end_offset_for_epoch(epoch)) {
        Some(found) if Some(found.epoch) == end.epoch => found.end_offset.max(log.offsets().log_start),
        Some(_) => log.offsets().log_start,
        None => log.offsets().log_end,
    }
}
