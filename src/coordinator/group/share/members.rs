//! The members of a share group, their topics and their memory. Writes no records.

use crate::group::modern::{Counts, CurrentAssignment, Partitions, TopicNames, record_bytes, topic_names_bytes};
use crate::group::records::group_key_bytes;
use crate::group::types::MemberId;
use rookery_base::state_budget::{map_entry_bytes, shared_text_bytes};
use rookery_raft::ids::{TopicIdPartition, TopicName};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory of a partition in a current or a target assignment.
pub(super) const ASSIGNED_BYTES: usize = map_entry_bytes::<TopicIdPartition, i32>();
/// A member's entries in the maps and the timers, and the first node of each of its sets.
const MEMBER_BYTES: usize = 2048;
/// Metadata, target assignment and current assignment.
const RECORDS_PER_MEMBER: usize = 3;

pub(super) type Assignment = CurrentAssignment<TopicIdPartition>;

/// Builds a member's current assignment. A share group revokes nothing, and does not need the epoch
/// in which a partition was assigned.
pub(super) fn assignment(
    epoch: i32,
    previous_epoch: i32,
    partitions: impl Iterator<Item = TopicIdPartition>,
) -> Assignment {
    let assigned = partitions.map(|partition| (partition, 0)).collect();
    Assignment { epoch, previous_epoch, assigned, ..Assignment::default() }
}

#[derive(Debug, Default)]
pub(super) struct Member {
    pub metadata: MemberMetadata,
    pub current: Assignment,
    pub target: Arc<Partitions>,
}

/// The metadata that a member reports in its requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberMetadata {
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: Arc<TopicNames>,
}

impl MemberMetadata {
    /// Estimated memory. The topics count twice, for their entries in the group's index.
    fn memory_bytes(&self) -> usize {
        let texts = self.rack_id.iter().chain([&self.client_id, &self.client_host]);
        texts.map(|text| shared_text_bytes(text)).sum::<usize>() + 2 * topic_names_bytes(&self.topics)
    }
}

#[derive(Debug)]
pub(super) struct Members {
    by_id: BTreeMap<MemberId, Member>,
    topics: Counts<TopicName>,
    /// The length of a member's record key, without the member id.
    key_bytes: usize,
    bytes: usize,
}

impl Members {
    pub fn new(group_id: &str) -> Self {
        Self { by_id: BTreeMap::new(), topics: Counts::default(), key_bytes: group_key_bytes(group_id) + 2, bytes: 0 }
    }

    pub fn by_id(&self) -> &BTreeMap<MemberId, Member> {
        &self.by_id
    }

    /// All subscribed topics, whether they exist or not.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &TopicName> {
        self.topics.0.keys()
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.topics.0.contains_key(topic)
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// The memory of a member without partitions.
    pub fn joined_bytes(&self, id: &str, metadata: &MemberMetadata) -> usize {
        let records = RECORDS_PER_MEMBER * record_bytes(self.key_bytes + id.len());
        MEMBER_BYTES + 2 * shared_text_bytes(id) + records + metadata.memory_bytes()
    }

    fn member_bytes(&self, id: &str) -> usize {
        self.by_id.get(id).map_or(0, |member| {
            let partitions = member.current.assigned.len() + member.target.len();
            self.joined_bytes(id, &member.metadata) + partitions * ASSIGNED_BYTES
        })
    }

    /// Changes a member, which is added if it is missing.
    pub fn update(&mut self, id: &MemberId, change: impl FnOnce(&mut Member)) {
        self.bytes -= self.member_bytes(id);
        let member = self.by_id.entry(id.clone()).or_default();
        let old_topics = member.metadata.topics.clone();
        change(member);
        if old_topics != member.metadata.topics {
            self.topics.replace(old_topics.iter().cloned(), member.metadata.topics.iter().cloned());
        }
        self.bytes += self.member_bytes(id);
    }

    pub fn remove(&mut self, id: &str) {
        self.bytes -= self.member_bytes(id);
        if let Some(member) = self.by_id.remove(id) {
            self.topics.replace(member.metadata.topics.iter().cloned(), []);
        }
        if self.by_id.is_empty() {
            // Frees the maps' memory: an emptied `BTreeMap` keeps its first node.
            self.by_id = BTreeMap::new();
            self.topics = Counts::default();
        }
    }

    #[cfg(test)]
    pub fn check_counts(&self) {
        let mut topics = Counts::default();
        topics.replace([], self.by_id.values().flat_map(|member| member.metadata.topics.iter().cloned()));
        assert_eq!(self.topics, topics);
        assert_eq!(self.bytes, self.by_id.keys().map(|id| self.member_bytes(id)).sum::<usize>());
    }
}
