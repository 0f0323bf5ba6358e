//! The roster: a consumer group's members and the topics that their patterns match, with indexes.
//! Writes no records.
//!
//! Every index and count is a function of `members` and `matches`; `check_counts` recomputes them.

use super::delivery::Delivery;
use super::member::{
    Assignment, ClassicPhase, HELD_BYTES, Member, MemberMetadata, Partitions, TARGET_BYTES, TopicNames,
    topic_names_bytes,
};
use crate::group::modern::{Counts, record_bytes};
use crate::group::types::MemberId;
use rookery_base::state_budget::{map_entry_bytes, shared_text_bytes};
use rookery_raft::ids::{TopicIdPartition, TopicName};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The memory of the first node of each map.
const ROSTER_BYTES: usize = 4096;
/// A member's entries in the roster and the timers, and the first node of each of its sets.
const MEMBER_BYTES: usize = 1536;
/// The same for a resolved pattern.
const PATTERN_BYTES: usize = 512;
/// Metadata, target assignment and current assignment.
const RECORDS_PER_MEMBER: usize = 3;
/// The record type and two string lengths.
const KEY_OVERHEAD_BYTES: usize = 6;

#[derive(Debug, Default)]
pub(super) struct Roster {
    members: BTreeMap<MemberId, Member>,
    /// The topics that each resolved pattern matches.
    matches: BTreeMap<Arc<str>, Arc<TopicNames>>,
    /// The length of the group id, which every record key repeats.
    group_id_bytes: usize,
    index: Index,
}

#[derive(Debug, Default, PartialEq)]
struct Index {
    by_instance: BTreeMap<Arc<str>, MemberId>,
    topics: Counts<TopicName>,
    patterns: Counts<Arc<str>>,
    /// How many members hold each partition. A count exceeds 1 only if the group was converted from
    /// a classic one with two holders.
    holders: Counts<TopicIdPartition>,
    classic_members: usize,
    bytes: usize,
}

impl Roster {
    pub fn new(group_id: &str) -> Self {
        Self { group_id_bytes: group_id.len(), ..Self::default() }
    }

    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.members
    }

    pub fn static_member(&self, instance_id: &str) -> Option<&MemberId> {
        self.index.by_instance.get(instance_id)
    }

    pub fn has_only_classic_members(&self) -> bool {
        self.index.classic_members == self.members.len()
    }

    /// All subscribed topics, by name or by resolved pattern, whether they exist or not.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &TopicName> {
        self.index.topics.0.keys()
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.index.topics.0.contains_key(topic)
    }

    /// The patterns that members subscribe to.
    pub fn patterns(&self) -> impl Iterator<Item = &Arc<str>> {
        self.index.patterns.0.keys()
    }

    pub fn has_pattern(&self, pattern: &str) -> bool {
        self.index.patterns.0.contains_key(pattern)
    }

    /// Whether a pattern has no matches computed yet. Valid between events, when the matches of
    /// unused patterns have been dropped.
    pub fn has_unresolved_pattern(&self) -> bool {
        self.matches.len() < self.index.patterns.0.len()
    }

    pub fn matches(&self) -> &BTreeMap<Arc<str>, Arc<TopicNames>> {
        &self.matches
    }

    /// The topics that the member's pattern matches, once it is resolved.
    pub fn matches_of(&self, member: &Member) -> Option<&Arc<TopicNames>> {
        self.matches.get(member.metadata.pattern.as_ref()?)
    }

    pub fn is_held(&self, partition: TopicIdPartition) -> bool {
        self.index.holders.0.contains_key(&partition)
    }

    pub fn memory_bytes(&self) -> usize {
        let maps = if self.members.is_empty() { 0 } else { ROSTER_BYTES };
        maps + self.index.bytes + self.topics().len() * map_entry_bytes::<TopicName, u32>()
    }

    /// The memory of a member without its metadata and partitions.
    pub fn member_bytes(&self, id: &str) -> usize {
        MEMBER_BYTES + RECORDS_PER_MEMBER * (shared_text_bytes(id) + self.record_bytes(id))
    }

    pub fn pattern_bytes(&self, pattern: &str, topics: &TopicNames) -> usize {
        PATTERN_BYTES + self.record_bytes(pattern) + topic_names_bytes(topics)
    }

    fn record_bytes(&self, name: &str) -> usize {
        record_bytes(KEY_OVERHEAD_BYTES + self.group_id_bytes + name.len())
    }

    /// Sets a member's metadata, and adds the member if it is new.
    pub fn set_metadata(&mut self, id: &MemberId, new: MemberMetadata) {
        if !self.members.contains_key(id) {
            self.index.bytes += self.member_bytes(id) + MemberMetadata::default().memory_bytes();
        }
        let old = &mut self.members.entry(id.clone()).or_default().metadata;
        let index = &mut self.index;
        if let Some(instance_id) = &old.instance_id {
            index.by_instance.remove(instance_id);
        }
        if let Some(instance_id) = &new.instance_id {
            index.by_instance.insert(instance_id.clone(), id.clone());
        }
        index.topics.replace(old.topics.iter().cloned(), new.topics.iter().cloned());
        index.patterns.replace(old.pattern.clone(), new.pattern.clone());
        index.classic_members += usize::from(new.classic.is_some());
        index.classic_members -= usize::from(old.classic.is_some());
        index.bytes = index.bytes + new.memory_bytes() - old.memory_bytes();
        *old = new;
    }

    pub fn set_current(&mut self, id: &str, new: Assignment) {
        let Some(Member { current: old, .. }) = self.members.get_mut(id) else { return };
        self.index.holders.replace(old.held(), new.held());
        self.index.bytes = self.index.bytes + new.held().count() * HELD_BYTES - old.held().count() * HELD_BYTES;
        *old = new;
    }

    pub fn set_target(&mut self, id: &str, new: Arc<Partitions>) {
        let Some(Member { target: old, .. }) = self.members.get_mut(id) else { return };
        self.index.bytes = self.index.bytes + new.len() * TARGET_BYTES - old.len() * TARGET_BYTES;
        *old = new;
    }

    pub fn expect_acknowledgement(&mut self, id: &str, now: Duration) {
        if let Some(member) = self.members.get_mut(id) {
            member.acknowledgement.expect(now, &member.current);
        }
    }

    /// Records what a member reports to own, and returns whether its assignment may change.
    pub fn observe_acknowledgement(&mut self, id: &str, now: Duration, owned: Option<&Partitions>) -> bool {
        self.members.get_mut(id).is_some_and(|member| member.acknowledgement.observe(now, &member.current, owned))
    }

    pub fn set_delivery(&mut self, id: &str, delivery: Delivery) {
        if let Some(member) = self.members.get_mut(id) {
            member.delivery = delivery;
        }
    }

    pub fn set_classic_phase(&mut self, id: &str, phase: ClassicPhase) {
        if let Some(member) = self.members.get_mut(id) {
            member.classic_phase = phase;
        }
    }

    /// Sets or removes the topics that a pattern matches.
    pub fn set_matches(&mut self, pattern: &Arc<str>, topics: Option<Arc<TopicNames>>) {
        if let Some(old) = self.matches.remove(pattern) {
            self.index.bytes -= self.pattern_bytes(pattern, &old);
            self.index.topics.replace(old.iter().cloned(), []);
        }
        if let Some(new) = topics {
            self.index.bytes += self.pattern_bytes(pattern, &new);
            self.index.topics.replace([], new.iter().cloned());
            self.matches.insert(pattern.clone(), new);
        }
    }

    pub fn remove(&mut self, id: &MemberId) {
        self.set_metadata(id, MemberMetadata::default());
        self.set_current(id, Assignment::default());
        self.set_target(id, Arc::default());
        self.members.remove(id);
        self.index.bytes -= self.member_bytes(id) + MemberMetadata::default().memory_bytes();
    }

    /// Panics unless the indexes equal those of a roster that is built from scratch.
    #[cfg(test)]
    pub fn check_counts(&self) {
        let mut rebuilt = Self { group_id_bytes: self.group_id_bytes, ..Self::default() };
        for (id, member) in &self.members {
            rebuilt.set_metadata(id, member.metadata.clone());
            rebuilt.set_current(id, member.current.clone());
            rebuilt.set_target(id, member.target.clone());
        }
        for (pattern, topics) in &self.matches {
            rebuilt.set_matches(pattern, Some(topics.clone()));
        }
        assert_eq!(self.index, rebuilt.index);
    }
}
