//! A log that has failed because of damage. It takes no writes and serves no reader, but its tail
//! can still be saved. One that was loaded completely can also return to service.

use super::super::error::StorageError;
use super::super::log_store::StoreOp;
use super::{LogState, PartitionLog, notify};
use std::sync::Arc;

impl LogState {
    pub(super) fn has_failed_by_damage(&self) -> bool {
        matches!(self.failed, Some(StorageError::Corrupt(_)))
    }
}

impl PartitionLog {
    /// Marks the log failed because of unrepairable damage. All later reads and appends fail.
    pub fn mark_failed(&self, what: &str) {
        let mut state = self.state.lock();
        let is_resumable = state.failed.is_none() || state.is_resumable;
        let waiters = state.fail(StorageError::corrupt(what));
        state.is_resumable = is_resumable;
        drop(state);
        notify(waiters);
    }

    /// Undoes [`mark_failed`](Self::mark_failed), unless anything else has failed the log. Returns
    /// whether it did.
    pub fn resume(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.is_resumable) {
            return false;
        }
        state.failed = None;
        if state.held_from.is_some() {
            let meta = self.meta(&state);
            // Only an offline store refuses it, and the reopened log is compared again.
            let _offline = self.sync_meta(&mut state, &meta, Some(StoreOp::IgnoreQueueLimit));
        }
        true
    }
}
