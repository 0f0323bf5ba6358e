//! The keys of the group coordinator's timers.

use super::modern::GroupTimer;
use super::types::{GroupId, MemberId};

/// Identifies a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    Retention,
    Join(GroupId),
    Sync(GroupId),
    /// The deadline for a group's written assignment to commit.
    Store(GroupId),
    /// The next step of a pause or of a move of offsets.
    Control(GroupId),
    Session(GroupId, MemberId),
    Modern(GroupId, GroupTimer),
}
