//! Tracks whether a member has received its epoch and its assignment.
//!
//! KIP-848 expects a heartbeat with all fields after a lost response. After a request timeout,
//! librdkafka repeats its last heartbeat instead. So the coordinator returns the assignment until
//! the member reports it, and accepts the previous epoch until the member uses the current one.

use super::member::{Assignment, Partitions};
use rookery_base::mutation::mutation;

/// After this many responses with one assignment, assume that the member has received it.
const RESPONSES_UNTIL_ASSUMED: u8 = 4;

/// What one member is known to have received. Not stored: after a load, nothing counts as received.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Delivery {
    pub knows_epoch: bool,
    is_reported: bool,
    responses: u8,
}

impl Delivery {
    /// The state after a heartbeat with `epoch` and `owned`, whose response has `current`.
    pub fn after(self, epoch: i32, owned: Option<&Partitions>, current: &Assignment, is_changed: bool) -> Self {
        let before = if is_changed { Self::default() } else { self };
        Self {
            knows_epoch: epoch == current.epoch,
            is_reported: owned.map_or(before.is_reported, |owned| owned.iter().eq(current.assigned.keys())),
            responses: before.responses.saturating_add(1),
        }
    }

    pub fn must_repeat_assignment(self) -> bool {
        !self.is_reported && !mutation!(SendPartitionsOnlyOnce)
    }

    /// Whether the member has reported its assignment, or is assumed to have it. This matters
    /// because a member does not confirm the revocation of a partition that it never received.
    pub fn has_assignment(self) -> bool {
        self.is_reported || self.responses >= RESPONSES_UNTIL_ASSUMED
    }
}
