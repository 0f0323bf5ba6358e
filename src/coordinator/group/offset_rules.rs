//! The rules for offsets that depend on the type and state of their group.

use super::classic::{ClassicGroup, GroupState};
use super::shard::GroupShard;
use super::types::{GroupId, OffsetCommitRequest, OffsetDeleteRequest};
use crate::{CoordinatorError, Now, ShardOutput};
use rookery_protocol::error::ErrorCode;

type Out = ShardOutput<GroupShard>;

/// An OffsetCommit or TxnOffsetCommit to validate.
pub(super) struct Committer<'a> {
    pub transactional: bool,
    pub api_version: i16,
    pub commit: &'a OffsetCommitRequest,
}

impl GroupShard {
    /// Whether the client may commit to a group that exists.
    pub(super) fn validate_commit(&self, committer: &Committer<'_>) -> Result<(), ErrorCode> {
        let commit = committer.commit;
        if let Some(group) = self.groups.modern(&commit.group_id) {
            return group.validate_commit(committer);
        }
        let group = self.groups.get(&commit.group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        // Tools and consumers that assign their own partitions commit without a generation.
        if commit.generation < 0 && group.state == GroupState::Empty {
            return Ok(());
        }
        if commit.generation < 0 && commit.member_id.is_empty() && commit.group_instance_id.is_none() {
            // Before version 3, TxnOffsetCommit cannot name a member.
            return if committer.transactional { Ok(()) } else { Err(ErrorCode::UnknownMemberId) };
        }
        group.validate_member(&commit.member_id, commit.group_instance_id.as_deref())?;
        if commit.generation != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // The member has joined this generation but has no assignment yet.
        if group.state == GroupState::CompletingRebalance && !committer.transactional {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Whether the client may fetch offsets. A classic or unknown group accepts every client.
    pub(super) fn validate_fetch(
        &self,
        group_id: &str,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        self.groups.modern(group_id).map_or(Ok(()), |group| group.validate_fetch(member_id, member_epoch))
    }

    /// For each topic of an OffsetDelete, whether a member reads it.
    pub(super) fn topics_in_use(&self, delete: &OffsetDeleteRequest) -> Result<Vec<bool>, CoordinatorError> {
        if let Some(group) = self.groups.modern(&delete.group_id) {
            if !group.group_type().commits_offsets() {
                return Err(CoordinatorError::GroupIdNotFound);
            }
            return Ok(delete.topics.iter().map(|(topic, _)| group.uses_topic(topic)).collect());
        }
        let group = self.groups.get(&delete.group_id).ok_or(CoordinatorError::GroupIdNotFound)?;
        let empty = group.state == GroupState::Empty;
        if !empty && !group.is_consumer_group() {
            return Err(CoordinatorError::NonEmptyGroup);
        }
        Ok(delete.topics.iter().map(|(topic, _)| !empty && group.is_subscribed_to(topic)).collect())
    }

    /// Creates a group that has offsets but no members. `unix_ms` is `None` during replay.
    pub(super) fn create_simple_group(&mut self, group_id: &GroupId, unix_ms: Option<i64>) {
        let mut group = ClassicGroup::new(group_id.clone(), 0);
        group.state_unix_ms = unix_ms;
        self.groups.insert(group);
    }

    /// In a classic group, a commit counts as a heartbeat.
    pub(super) fn commit_keeps_session(&mut self, now: Now, commit: &OffsetCommitRequest, out: &mut Out) {
        self.with_group(now, &commit.group_id, out, |group, cx| group.restart_session(cx, &commit.member_id));
    }
}
