//! Limits the threads on which the filters of record searches compile and run.

use crate::Problem;
use rookery_base::fairness::{Slot, Slots, Tenant};
use std::time::Duration;
use tokio::time::timeout;

const WAIT_MAX: Duration = Duration::from_secs(3);

/// One caller's share of the threads. Filters do not use the decompression threads, because
/// producers wait for those.
pub struct FilterThreads<'a> {
    pub slots: &'a Slots<Tenant>,
    pub tenant: Tenant,
}

impl FilterThreads<'_> {
    /// Waits for a free thread, or fails with 503. The work must own the slot, because it continues
    /// if the client disconnects.
    pub async fn take(&self) -> Result<Slot, Problem> {
        let slot = timeout(WAIT_MAX, self.slots.take(self.tenant.clone())).await;
        slot.map_err(|_| Problem::unavailable("this node is busy with other searches: retry, or use another node"))
    }
}
