//! The keys of a group shard's timers.

use super::modern::GroupTimer;
use super::types::{GroupId, MemberId};

/// Identifies a deadline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    Retention,
    Join(GroupId),
    Sync(GroupId),
    /// A group's assignment, written and not committed.
    Store(GroupId),
    Session(GroupId, MemberId),
    Modern(GroupId, GroupTimer),
}
