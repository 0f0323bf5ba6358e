//! The keys of a group shard's timers.

use super::modern::GroupTimer;
use super::types::{GroupId, MemberId};

/// Identifies a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    /// The retention's next pass.
    Retention,
    /// A group's join phase.
    Join(GroupId),
    /// A group's sync phase.
    Sync(GroupId),
    /// A group's assignment, written and not committed.
    Store(GroupId),
    /// A member's session.
    Session(GroupId, MemberId),
    /// A deadline of a modern group.
    Modern(GroupId, GroupTimer),
}
