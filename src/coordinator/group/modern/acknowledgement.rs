//! Keeps a member's assignment unchanged until the member reports that it has taken it.
//!
//! Clients apply an assignment asynchronously. A heartbeat that omits a new partition can therefore
//! mean "not yet" as well as "no longer". Taking the partition back in that window goes wrong in
//! two ways: the member starts to use it while its next owner does, or it never starts, sees no
//! change, and never confirms the revocation. Kafka has this window too, but short heartbeat
//! intervals hit it far more often.

use super::CurrentAssignment;
use rookery_base::mutation::mutation;
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest wait. A member may never take its assignment, for example if the topic was deleted
/// meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Whether a member has reported its assignment. Not stored: expect it again after a load.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::group) struct Acknowledgement {
    /// On the monotonic clock; in the past if nothing is expected.
    deadline: Duration,
    /// Whether a report has restarted the current wait.
    is_restarted: bool,
}

impl Acknowledgement {
    /// Starts to wait, after a join, a change of the assignment, or a load. A revocation needs no
    /// wait, because it adds nothing.
    pub fn expect<U>(&mut self, now: Duration, current: &CurrentAssignment<U>) {
        let waits = current.revoking.is_empty() && !current.assigned.is_empty();
        self.deadline = if waits { now + WAIT_MAX } else { Duration::ZERO };
        self.is_restarted = false;
    }

    /// Records a heartbeat. Returns whether the member's assignment may change.
    ///
    /// An incomplete report may follow a lost response, in which case the member gets its
    /// assignment only now. The wait then restarts. A running wait restarts only once, so that it
    /// always ends.
    pub fn observe<U: Ord>(
        &mut self,
        now: Duration,
        current: &CurrentAssignment<U>,
        owned: Option<&BTreeSet<U>>,
    ) -> bool {
        let is_over = now >= self.deadline;
        if let Some(owned) = owned {
            if current.assigned.keys().all(|unit| owned.contains(unit)) {
                self.deadline = Duration::ZERO;
                return true;
            }
            if is_over || !self.is_restarted {
                self.expect(now, current);
                self.is_restarted = true;
            }
        }
        is_over || mutation!(RevokeBeforeAcknowledgement)
    }
}
