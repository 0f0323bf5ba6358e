//! What the group types with broker-side assignment share. Kafka calls them modern groups. A
//! *shard* holds the groups of one partition of `__consumer_offsets`.
//!
//! | file | job |
//! |---|---|
//! | `access` | finds, creates and replaces groups in a shard |
//! | `context` | what a group uses during one event: records, timers, memory, background work |
//! | `current_assignment` | moves one member towards its target: revoke first, then receive |
//! | `acknowledgement` | holds the next step until the member has taken the last one |
//! | `progress` | decides when to start an epoch and compute its target assignment |
//! | `partitions`, `counts` | sets of topics and partitions; a multiset |
//! | `records` | encodes records, and collects them while a shard loads |
//! | `configs` | group configs, their broker defaults and bounds; the enabled protocols |
//!
//! # Add a group type
//!
//! 1. Implement [`ModernGroup`]. The shard then lists, deletes and expires such groups, counts
//!    their memory, fires their timers and stores their offsets.
//! 2. Add a [`GroupType`], and a [`GroupKind`] in `records.rs`.
//! 3. Add a method per request to `GroupCoordinator`. It calls `GroupShard::join_modern`,
//!    `with_modern` or `modern`.
//!
//! # Invariants
//!
//! - A group id has live records of one type only: a conversion is one atomic event.
//! - A refused request creates no group.
//! - A loaded group depends on the last value of each key, not on the order of the keys.

mod access;
mod acknowledgement;
mod configs;
mod context;
mod counts;
mod current_assignment;
mod membership_records;
mod partitions;
mod progress;
mod records;
mod schedule;

#[cfg(test)]
pub(super) mod fixture;

pub(super) use acknowledgement::Acknowledgement;
pub use configs::ProtocolConfigs;
pub(super) use context::{DELIVERY_BYTES_MAX, GroupContext, fields_key};
pub(super) use counts::Counts;
pub(super) use current_assignment::CurrentAssignment;
pub(super) use membership_records::{MembershipRecords, group_key, member_key};
pub(super) use partitions::{
    Partitions, TopicNames, by_topic, of_topic, partition_count, topic_names_bytes, whole_topic,
};
pub(super) use progress::{Computation, Progress};
pub(super) use records::{GroupKind, LoadedRecords, ModernRecord, fits_in_key, record_bytes};
pub(super) use schedule::AssignmentSchedule;

use super::offset_rules::Committer;
use super::summary::Subscription;
use super::types::{GroupId, LeftMember, MemberId, MemberIdentity};
use crate::{Access, CoordinatorError};
use rookery_base::mutation::mutation;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::MetadataImage;
use siphasher::sip::SipHasher13;
use std::any::Any;
use std::fmt::Debug;
use std::hash::Hasher;

/// The epoch of a new group. Members have it until the first assignment, so it cannot be 0.
pub(super) const FIRST_EPOCH: i32 = 1;
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The type of a modern group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932.
    Share,
}

impl GroupType {
    /// The group type and protocol type in ListGroups, and the name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Streams => "streams",
            Self::Share => "share",
        }
    }

    /// Whether the group's progress is in committed offsets. Otherwise it is part of the group,
    /// which therefore neither expires nor changes its type.
    pub(super) fn commits_offsets(self) -> bool {
        self != Self::Share
    }
}

/// The error code and message of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupError {
    pub code: ErrorCode,
    pub message: Option<String>,
}

impl GroupError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl From<CoordinatorError> for GroupError {
    fn from(error: CoordinatorError) -> Self {
        ErrorCode::from(error).into()
    }
}

/// A deadline within one group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupTimer {
    /// The member must send a heartbeat.
    Session(MemberId),
    /// The member must confirm that it revoked its partitions or tasks.
    Revocation(MemberId),
    /// A member of the classic protocol must send JoinGroup.
    Join(MemberId),
    /// A member of the classic protocol must send SyncGroup.
    Sync(MemberId),
    /// A delayed assignment is due.
    Assignment,
}

/// A group, as its shard uses it.
pub(super) trait ModernGroup: Any + Debug + Send + Sync {
    fn id(&self) -> &GroupId;

    fn group_type(&self) -> GroupType;

    /// The state as ListGroups shows it.
    fn state_name(&self) -> &'static str;

    fn member_count(&self) -> usize;

    /// Whether the group has no members, so that it may be deleted or replaced.
    fn is_empty(&self) -> bool;

    /// Whether a member subscribes to `topic`. Its offsets then neither expire nor can be deleted.
    fn uses_topic(&self, topic: &str) -> bool;

    /// When the group got its target assignment or lost its last member, in milliseconds since
    /// 1970. With `None`, as while an assignment is due, no offset expires.
    fn rebalanced_unix_ms(&self) -> Option<i64> {
        None
    }

    /// What the members read, if the group commits offsets.
    fn subscription(&self) -> Subscription {
        Subscription::default()
    }

    /// Checks the member and epoch of an OffsetCommit or TxnOffsetCommit.
    fn validate_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode>;

    /// Checks the member and epoch of an OffsetFetch.
    fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ErrorCode>;

    /// Estimated memory, with [`record_bytes`] for each live record. Must take constant time.
    fn memory_bytes(&self) -> usize;

    /// What counts against the size limit of one group: all that one event may have to write.
    fn event_bytes(&self, _: &MetadataImage) -> usize {
        self.memory_bytes()
    }

    /// Starts all timers again, after a load or after the leader's lease was renewed.
    fn restart_timers(&mut self, cx: &mut GroupContext<'_>);

    fn timer(&mut self, cx: &mut GroupContext<'_>, timer: GroupTimer);

    /// Writes a tombstone for each live record and cancels all timers. The shard then drops it.
    fn delete(&mut self, cx: &mut GroupContext<'_>);

    /// Handles LeaveGroup; `None` if the type does not support it.
    fn leave(&mut self, _cx: &mut GroupContext<'_>, _members: Vec<MemberIdentity>) -> Option<Vec<LeftMember>> {
        None
    }

    /// Panics unless the running totals equal a full recount.
    #[cfg(test)]
    fn check_counts(&self);
}

/// The [`Access`] of a heartbeat. Its response waits for earlier records, because even a heartbeat
/// that writes nothing may repeat an assignment that is not committed yet.
pub(super) fn heartbeat_access() -> Access {
    if mutation!(AssignBeforeCommit) { Access::Read } else { Access::Heartbeat }
}

/// A hash of the ids and partition counts of the `topics` that exist, or 0 if none does (KIP-1101).
///
/// It is stored, so it must be the same on every platform and in every release. It ignores the
/// order of the topics. Unlike Kafka's, it omits racks, which no assignor uses.
pub(super) fn metadata_hash(image: &MetadataImage, topics: impl IntoIterator<Item = impl AsRef<str>>) -> i64 {
    let existing = topics.into_iter().filter_map(|name| image.topics.by_name(name.as_ref()));
    existing.fold(0, |sum, topic| {
        let mut hasher = SipHasher13::new();
        hasher.write(topic.id.0.as_bytes());
        hasher.write(&(topic.partitions.len() as u64).to_be_bytes());
        sum.wrapping_add(hasher.finish().cast_signed())
    })
}
