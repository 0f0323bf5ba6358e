//! Divides `share.state.max.bytes` among the share groups.
//!
//! | a share-partition | reads further records while |
//! |---|---|
//! | up to [`SMALL_BYTES`] | the budget's last reserve lasts |
//! | that reads ahead for free keys | its group holds less than half of what is still free |
//! | any other | its group is below its threshold, which is lowest for the heaviest group |
//!
//! With key ordering, a key is *free* if no earlier record of it is unfinished. Records that a
//! share-partition has read are always delivered, which frees their memory.

use super::slot::Slot;
use crate::partition::SharePartition;
use crate::rpc::RpcError;
use rookery_base::state_budget::{Growth, StateKind};
use rookery_coordinator::group::share::StateMemory;
use rookery_protocol::error::ErrorCode;

/// Up to this size a share-partition may use the budget's reserve, so that queues with many waiting
/// records cannot stop the others.
const SMALL_BYTES: usize = 256 << 10;
/// Stored state loads until usage is this multiple of the limit. A broker thus takes over from a
/// full one, and a queue that exceeds the limit can drain.
const LOADED_LIMITS_MAX: usize = 2;

impl Slot {
    pub fn limit_memory(&self, records: &mut SharePartition, coordinator: StateMemory) {
        let budget = &self.context.parts.budget;
        let free = budget.headroom_for(&self.holder, Growth::New);
        let growth = match coordinator {
            StateMemory::Exhausted => 0,
            // Growing by a third of the difference leaves the group with half of what is then free.
            _ if records.reads_ahead_for_keys() => free.saturating_sub(2 * budget.held_by(&self.holder)) / 3,
            _ => free,
        };
        let bytes = records.memory_bytes();
        let reserve = || bytes.saturating_add(budget.headroom_for(&self.holder, Growth::Member)).min(SMALL_BYTES);
        let limit = bytes.saturating_add(growth);
        records.set_memory_limit(if limit < SMALL_BYTES { limit.max(reserve()) } else { limit });
    }

    /// Counts a stored state of about `bytes` before it is decoded. False if it must wait.
    pub fn reserve_for_load(&self, bytes: usize) -> bool {
        let budget = &self.context.parts.budget;
        let growth = if bytes <= SMALL_BYTES { Growth::Member } else { Growth::New };
        let account = &mut self.state.lock().account;
        let mut usage = account.usage();
        usage.bytes += bytes;
        // Stored state may overdraw the budget, up to `LOADED_LIMITS_MAX` times its limit.
        let may_exceed = budget.usage().bytes / LOADED_LIMITS_MAX < budget.limit();
        if may_exceed && bytes > budget.headroom_for(&self.holder, growth) {
            account.set_loaded(usage);
        } else if budget.admit_for(&self.holder, growth, bytes, &self.key.group_id) {
            account.set(usage);
        } else {
            return false;
        }
        true
    }
}

/// Clients retry this code, and HTTP maps it to 503.
pub(super) const OUT_OF_MEMORY: ErrorCode = ErrorCode::ReplicaNotAvailable;

pub(super) fn out_of_memory() -> RpcError {
    RpcError::new(OUT_OF_MEMORY, format!("the partition's leader has reached {}", StateKind::SharePartitions.setting()))
}
