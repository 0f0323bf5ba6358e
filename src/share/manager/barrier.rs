//! Decides whether a share-partition's state is current enough for a request. A *write* or *load*
//! stores or reads the state at the group coordinator, and a *check* only confirms its fencing
//! token there.
//!
//! The state can be stale in two ways, and nothing notifies the leader reliably of either:
//!
//! | cause | ruled out by something that began after the request arrived | or else |
//! |---|---|---|
//! | a reset or deletion | a check, write or load | the member has passed before: its group is not empty |
//! | a new leader | a write or load | a record that was appended since is committed |
//!
//! A check is a read under the coordinator's lease, which outlasts a failover, so it cannot rule
//! out a new leader. A busy consumer pays nothing, because its acknowledgements are a write. Nor
//! does a parked one, because a new record wakes it.

use super::context::Arrival;
use rookery_base::mutation::mutation;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a quiet share-partition is checked, so that a deleted group frees its memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while only HTTP consumers (*receivers*) use it: about every one-second tick.
const RECEIVER_CHECK_INTERVAL: Duration = Duration::from_millis(900);
/// The memory of a member's entry and its parked fetch.
const MEMBER_BYTES: usize = 128;

/// Records when the share-partition's writes and checks began, for comparison with the arrival of a
/// request.
pub(super) struct Barrier {
    /// The start of the latest write or load, and of the latest committed one.
    write_began: Arrival,
    committed: Arrival,
    /// The start of the latest successful request of any kind.
    checked: Arrival,
    checked_at: Instant,
    /// The latest arrival that needs a check.
    check_for: Arrival,
    /// The members that have passed a check, and need no further one.
    members: BTreeSet<Arc<str>>,
}

impl Barrier {
    /// `loaded` is the start of the load.
    pub fn new(loaded: Arrival) -> Self {
        Self {
            write_began: loaded,
            committed: loaded,
            checked: loaded,
            checked_at: Instant::now(),
            check_for: loaded,
            members: BTreeSet::new(),
        }
    }

    pub fn rules_out_reset(&mut self, arrived: Arrival, member: Option<&Arc<str>>) -> bool {
        if member.is_some_and(|member| self.members.contains(member)) {
            return true;
        }
        let is_checked = self.checked > arrived || mutation!(SkipShareResetCheck);
        self.members.extend(member.filter(|_| is_checked).cloned());
        is_checked
    }

    pub fn rules_out_new_leader(&self, arrived: Arrival) -> bool {
        self.committed > arrived || mutation!(SkipShareBarrier)
    }

    /// Whether the request needs another write than the one in flight.
    pub fn needs_write(&self, arrived: Arrival) -> bool {
        self.write_began < arrived
    }

    pub fn begin_write(&mut self, now: Arrival) {
        self.write_began = now;
    }

    /// Returns when that write began.
    pub fn write_committed(&mut self) -> Arrival {
        self.committed = self.write_began;
        self.check_passed(self.committed);
        self.committed
    }

    /// Whether the request needs another check than those already requested.
    pub fn request_check(&mut self, arrived: Arrival) -> bool {
        let is_new = arrived > self.check_for;
        self.check_for = self.check_for.max(arrived);
        is_new
    }

    /// Whether to check although no request waits for it. Receivers do not prevent a reset.
    pub fn is_check_due(&self, is_in_use: bool) -> bool {
        let interval = if is_in_use && self.members.is_empty() { RECEIVER_CHECK_INTERVAL } else { CHECK_INTERVAL };
        self.check_for <= self.checked && self.checked_at.elapsed() >= interval
    }

    pub fn check_passed(&mut self, began: Arrival) {
        self.checked = self.checked.max(began);
        self.checked_at = Instant::now();
    }

    pub fn end_session(&mut self, member: &str) {
        self.members.remove(member);
    }

    pub fn memory_bytes(&self) -> usize {
        self.members.len() * MEMBER_BYTES
    }
}
