//! Refuses the late transactional commits of a member that was removed during a hold (in which
//! members get empty assignments).
//!
//! A TxnOffsetCommit may name no member and no generation, and healthy members of older clients
//! send the same request. So a *fence* refuses only what a member that has followed the move does
//! not send. It outlasts the partition's *guard*, which refuses changes until the next owner has
//! fetched the moved offset, and ends when the report of the operation expires.
//!
//! | commit to a moved partition | evidence that it is stale |
//! |---|---|
//! | back to the moved offset or below | every member has started from that offset |
//! | from the host of a removed member | no member is on that host |
//!
//! A higher offset from a host that also has a member is accepted. The request does not tell it
//! from the progress of that member, which may be the removed one with the same producer.

use super::MovedOffset;
use crate::group::{GroupShard, OffsetCommitRequest};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limits the size of the record. Further hosts are fenced only by their offsets.
pub(super) const HOSTS_MAX: usize = 256;
/// More than a slash and an IPv6 address.
pub(super) const HOST_BYTES_MAX: usize = 48;

/// The fences of one group. They last through later operations.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Fences {
    /// The hosts of the removed members.
    pub hosts: BTreeSet<Arc<str>>,
    /// The offsets that were moved after a removal.
    pub offsets: BTreeMap<TopicPartition, i64>,
}

impl Fences {
    pub fn fence_host(&mut self, host: &Arc<str>) {
        if self.hosts.len() < HOSTS_MAX && host.len() <= HOST_BYTES_MAX {
            self.hosts.insert(host.clone());
        }
    }

    pub fn fence_offsets(&mut self, moved: &[MovedOffset]) {
        if !self.hosts.is_empty() {
            let key = |it: &MovedOffset| TopicPartition { topic: it.topic.clone(), partition: it.partition };
            self.offsets.extend(moved.iter().map(|it| (key(it), it.new)));
        }
    }
}

impl GroupShard {
    /// Refuses a TxnOffsetCommit from `host` that names no generation and is evidently stale.
    pub(in crate::group) fn check_fences(&self, commit: &OffsetCommitRequest, host: &str) -> Result<(), ErrorCode> {
        let id = &commit.group_id;
        let Some(control) = self.controls.0.get(id).filter(|_| commit.generation < 0) else { return Ok(()) };
        let mut changes_fenced = false;
        for topic in &commit.topics {
            for it in &topic.partitions {
                let key = TopicPartition { topic: topic.name.clone(), partition: it.partition };
                let Some(&moved) = control.fences.offsets.get(&key) else { continue };
                let Some(current) = self.offsets.get(id, &topic.name, it.partition, true) else { continue };
                // Below `moved`, another client has reset the offset, and members start from there.
                if it.offset <= moved && moved <= current.offset && it.offset != current.offset {
                    return Err(ErrorCode::UnknownMemberId);
                }
                changes_fenced |= it.offset != current.offset;
            }
        }
        let has_member = || self.view(id).members.values().any(|member| *member.client_host == *host);
        if changes_fenced && control.fences.hosts.contains(host) && !has_member() {
            return Err(ErrorCode::UnknownMemberId);
        }
        Ok(())
    }
}
