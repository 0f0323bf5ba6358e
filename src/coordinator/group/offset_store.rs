//! The offsets of all groups of one partition, each with its committed and its latest value.
//!
//! They share one map, because a map per group or topic costs a whole node even for one offset.
//! The offsets of open transactions ("pending") are kept apart until their marker.
//!
//! # Invariants
//! - `topics` counts the entries of each topic, and their keys share its allocation of the name.
//! - `memory` counts all entries and pending offsets, and `topic_bytes` the shared topic names.

use super::memory_ledger::MemoryLedger;
use super::records::{GroupChange, OffsetAndMetadata, offset_key_bytes};
use super::types::GroupId;
use crate::LiveKeys;
use crate::pending_writes::{PendingWrite, PendingWrites};
use rookery_base::state_budget::{map_entry_bytes, shared_text_bytes};
use rookery_raft::ids::TopicName;
use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    group: GroupId,
    topic: TopicName,
    partition: i32,
}

/// One partition's offset.
#[derive(Debug)]
struct Entry {
    /// The value of the last written record; `None` for a tombstone.
    latest: Option<OffsetAndMetadata>,
    /// `None` if `latest` is committed.
    unreplicated: Option<Box<UnreplicatedCommits>>,
}

#[derive(Debug)]
struct UnreplicatedCommits {
    /// The value of the last committed record.
    committed: Option<OffsetAndMetadata>,
    /// Records of this key that are written and not committed; at least 1.
    records: u32,
}

type PendingOffsets = PendingWrites<Key, OffsetAndMetadata>;

/// Committed offsets by group, topic and partition.
///
/// Deletions, expiry and stable fetches read the latest value. Plain fetches read the latest
/// committed one.
#[derive(Debug, Default)]
pub(super) struct OffsetStore {
    entries: BTreeMap<Key, Entry>,
    topics: BTreeMap<TopicName, usize>,
    topic_bytes: usize,
    pub memory: MemoryLedger,
    pending: PendingOffsets,
}

impl OffsetStore {
    /// Applies a written or replayed record. It becomes the latest value, and replaces pending
    /// ones.
    pub fn write(&mut self, group: &GroupId, topic: &TopicName, partition: i32, value: Option<OffsetAndMetadata>) {
        self.change_pending(group, |pending| pending.supersede(&Key::new(group, topic, partition)));
        self.set_latest(group, topic, partition, value);
    }

    fn set_latest(&mut self, group: &GroupId, topic: &TopicName, partition: i32, mut value: Option<OffsetAndMetadata>) {
        if let Some(value) = value.as_mut().filter(|value| value.metadata.is_empty()) {
            // The default is static; any other empty `Arc<str>` is an allocation.
            value.metadata = Arc::default();
        }
        let topic = self.topics.get_key_value(topic).map_or(topic, |(shared, _)| shared).clone();
        let entry = match self.entries.entry(Key::new(group, &topic, partition)) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => {
                self.memory.replace(group, 0, entry_bytes(group, &topic));
                let uses = self.topics.entry(topic.clone()).or_default();
                if *uses == 0 {
                    self.topic_bytes += topic_bytes(&topic);
                }
                *uses += 1;
                new.insert(Entry { latest: None, unreplicated: None })
            }
        };
        let before = entry.metadata_bytes();
        let previous = std::mem::replace(&mut entry.latest, value);
        self.memory.replace(group, before, entry.metadata_bytes());
        entry
            .unreplicated
            .get_or_insert_with(|| Box::new(UnreplicatedCommits { committed: previous, records: 0 }))
            .records += 1;
    }

    /// Applies the commit of a record. Must be called for each written record, in log order.
    pub fn commit(&mut self, group: &GroupId, topic: &TopicName, partition: i32, value: &Option<OffsetAndMetadata>) {
        let btree_map::Entry::Occupied(mut slot) = self.entries.entry(Key::new(group, topic, partition)) else {
            return;
        };
        let entry = slot.get_mut();
        if let Some(unreplicated) = entry.unreplicated.as_mut().filter(|unreplicated| unreplicated.records > 1) {
            unreplicated.records -= 1;
            unreplicated.committed.clone_from(value);
            return;
        }
        entry.unreplicated = None;
        if entry.latest.is_none() {
            slot.remove();
            self.memory.replace(group, entry_bytes(group, topic), 0);
            let uses = self.topics.get_mut(topic).expect("the topic of every entry is counted");
            *uses -= 1;
            if *uses == 0 {
                self.topics.remove(topic);
                self.topic_bytes -= topic_bytes(topic);
            }
        }
    }

    /// The offset of one partition: the latest value with `stable`, and otherwise the committed
    /// one.
    pub fn get(&self, group: &GroupId, topic: &TopicName, partition: i32, stable: bool) -> Option<&OffsetAndMetadata> {
        self.entries.get(&Key::new(group, topic, partition))?.read(stable)
    }

    /// Whether the last record of this offset, which may be a tombstone, is not committed.
    pub fn is_unreplicated(&self, group: &GroupId, topic: &TopicName, partition: i32) -> bool {
        self.entries.get(&Key::new(group, topic, partition)).is_some_and(|entry| entry.unreplicated.is_some())
    }

    /// Whether any offset of the group [is unreplicated](Self::is_unreplicated).
    pub fn has_unreplicated(&self, group: &GroupId) -> bool {
        self.entries_of(group).any(|(_, entry)| entry.unreplicated.is_some())
    }

    /// All offsets of a group, in order of topic and partition.
    pub fn of_group(
        &self,
        group: &GroupId,
        stable: bool,
    ) -> impl Iterator<Item = (&TopicName, i32, &OffsetAndMetadata)> {
        self.entries_of(group).filter_map(move |(key, entry)| Some((&key.topic, key.partition, entry.read(stable)?)))
    }

    /// The newest value of every offset of every group.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &TopicName, i32, &OffsetAndMetadata)> {
        let entries = self.entries.iter();
        entries.filter_map(|(key, entry)| Some((&key.group, &key.topic, key.partition, entry.latest.as_ref()?)))
    }

    /// Like [`iter`](Self::iter), from a key on.
    pub fn iter_from(
        &self,
        group: &GroupId,
        topic: &TopicName,
        partition: i32,
    ) -> impl Iterator<Item = (&GroupId, &TopicName, i32, &OffsetAndMetadata)> {
        let entries = self.entries.range(Key::new(group, topic, partition)..);
        entries.filter_map(|(key, entry)| Some((&key.group, &key.topic, key.partition, entry.latest.as_ref()?)))
    }

    /// The topics that have offsets, pending ones included. A name may repeat.
    pub fn topic_names(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.keys().chain(self.pending.range(..).map(|(key, _)| &key.topic))
    }

    /// Whether the group has any entry, even a pending offset or an uncommitted tombstone.
    pub fn has_entries(&self, group: &GroupId) -> bool {
        self.entries_of(group).next().is_some() || self.has_pending(group)
    }

    fn entries_of(&self, group: &GroupId) -> impl Iterator<Item = (&Key, &Entry)> {
        self.entries.range(Key::first_of(group)..).take_while(move |(key, _)| key.group == *group)
    }

    /// The number of offsets, including those whose tombstone is not committed.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Estimated memory. Uncommitted records are bounded by the event loop and not included.
    pub fn memory_bytes(&self) -> usize {
        self.memory.bytes() + self.topic_bytes + self.pending.producers() * Self::transaction_bytes()
    }

    /// How much memory a commit with `metadata` would add.
    pub fn growth_bytes(&self, group: &GroupId, topic: &TopicName, partition: i32, metadata: &str) -> usize {
        match self.entries.get(&Key::new(group, topic, partition)) {
            Some(entry) => metadata_bytes(metadata).saturating_sub(entry.metadata_bytes()),
            None => entry_bytes(group, topic) + metadata_bytes(metadata),
        }
    }

    /// Panics unless the running totals equal a full recount.
    #[cfg(test)]
    pub fn check_counts(&self) {
        let (mut topics, mut bytes) = (BTreeMap::<TopicName, usize>::new(), 0);
        for (key, entry) in &self.entries {
            *topics.entry(key.topic.clone()).or_default() += 1;
            bytes += entry_bytes(&key.group, &key.topic) + entry.metadata_bytes();
        }
        assert_eq!(self.topics, topics);
        assert_eq!(self.memory.bytes(), bytes + self.pending.bytes());
        assert_eq!(self.topic_bytes, topics.keys().map(|topic| topic_bytes(topic)).sum::<usize>());
        let pending =
            self.iter_pending().map(|(group, topic, _, value)| Self::pending_bytes(group, topic, &value.metadata));
        assert_eq!(self.pending.bytes(), pending.sum::<usize>());
    }
}

/// The offsets of open transactions.
impl OffsetStore {
    /// Holds an offset until the producer's next marker.
    pub fn write_pending(
        &mut self,
        producer_id: i64,
        group: &GroupId,
        topic: &TopicName,
        partition: i32,
        value: OffsetAndMetadata,
    ) {
        let bytes = Self::pending_bytes(group, topic, &value.metadata);
        let write = PendingWrite { producer_id, value, bytes };
        self.change_pending(group, |pending| pending.write(Key::new(group, topic, partition), write));
    }

    fn change_pending(&mut self, group: &GroupId, change: impl FnOnce(&mut PendingOffsets)) {
        let before = self.pending.bytes();
        change(&mut self.pending);
        let after = self.pending.bytes();
        self.memory.replace(group, before.saturating_sub(after), after.saturating_sub(before));
    }

    /// Applies a marker. Returns the offsets that took effect; [`commit`](Self::commit) must follow
    /// for each when the marker is committed.
    pub fn end_transaction(&mut self, producer_id: i64, commit: bool) -> Vec<GroupChange> {
        let keys: Vec<_> =
            self.pending.keys_of(producer_id).map(|key| (key.clone(), self.pending.bytes_of(key))).collect();
        let mut changes = Vec::new();
        for (Key { group, topic, partition }, write) in self.pending.end(producer_id, commit) {
            self.set_latest(&group, &topic, partition, Some(write.value.clone()));
            changes.push(GroupChange::Offset { group_id: group, topic, partition, value: Some(write.value) });
        }
        for (key, before) in keys {
            self.memory.replace(&key.group, before, self.pending.bytes_of(&key));
        }
        changes
    }

    pub fn is_pending(&self, group: &GroupId, topic: &TopicName, partition: i32) -> bool {
        self.pending.contains(&Key::new(group, topic, partition))
    }

    pub fn has_pending(&self, group: &GroupId) -> bool {
        self.pending_of_group(group).next().is_some()
    }

    /// The partitions for which a group has a pending offset.
    pub fn pending_of_group(&self, group: &GroupId) -> impl Iterator<Item = (&TopicName, i32)> {
        let keys = self.pending.range(Key::first_of(group)..).map(|(key, _)| key);
        keys.take_while(move |key| key.group == *group).map(|key| (&key.topic, key.partition))
    }

    /// Every pending offset of every group.
    pub fn iter_pending(&self) -> impl Iterator<Item = (&GroupId, &TopicName, i32, &OffsetAndMetadata)> {
        self.pending.range(..).flat_map(|(key, writes)| {
            writes.iter().map(move |write| (&key.group, &key.topic, key.partition, &write.value))
        })
    }

    /// The newest value of one partition, and its pending values.
    pub fn values(
        &self,
        group: &GroupId,
        topic: &TopicName,
        partition: i32,
    ) -> impl Iterator<Item = &OffsetAndMetadata> {
        let key = Key::new(group, topic, partition);
        let pending = self.pending.range(key.clone()..=key).flat_map(|(_, writes)| writes).map(|write| &write.value);
        self.get(group, topic, partition, true).into_iter().chain(pending)
    }

    /// The memory of a pending offset. It exceeds that of a committed one, so a marker, which
    /// cannot be refused, never adds any.
    pub fn pending_bytes(group: &str, topic: &str, metadata: &str) -> usize {
        let entries = PendingOffsets::entry_bytes() + LiveKeys::pending_entry_bytes(offset_key_bytes(group, topic));
        entries + topic_bytes(topic) + shared_text_bytes(metadata)
    }

    /// The memory of an open transaction, beyond its offsets.
    pub fn transaction_bytes() -> usize {
        PendingOffsets::producer_bytes() + LiveKeys::transaction_bytes()
    }
}

impl Key {
    fn first_of(group: &GroupId) -> Self {
        Self { group: group.clone(), topic: Arc::default(), partition: i32::MIN }
    }

    fn new(group: &GroupId, topic: &TopicName, partition: i32) -> Self {
        Self { group: group.clone(), topic: topic.clone(), partition }
    }
}

impl Entry {
    fn read(&self, stable: bool) -> Option<&OffsetAndMetadata> {
        match &self.unreplicated {
            Some(unreplicated) if !stable => unreplicated.committed.as_ref(),
            _ => self.latest.as_ref(),
        }
    }

    fn metadata_bytes(&self) -> usize {
        self.latest.as_ref().map_or(0, |value| metadata_bytes(&value.metadata))
    }
}

/// The memory of an offset without its metadata, with the entry that [`LiveKeys`] keeps for the
/// offset's record.
fn entry_bytes(group: &str, topic: &str) -> usize {
    map_entry_bytes::<Key, Entry>() + LiveKeys::entry_bytes(offset_key_bytes(group, topic))
}

fn metadata_bytes(metadata: &str) -> usize {
    if metadata.is_empty() { 0 } else { shared_text_bytes(metadata) }
}

fn topic_bytes(topic: &str) -> usize {
    map_entry_bytes::<TopicName, usize>() + shared_text_bytes(topic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_raft::ids::TopicId;

    fn at(offset: i64) -> Option<OffsetAndMetadata> {
        Some(OffsetAndMetadata {
            offset,
            leader_epoch: -1,
            metadata: "".into(),
            commit_unix_ms: 0,
            expire_unix_ms: None,
            topic_id: TopicId::NONE,
        })
    }

    #[test]
    fn groups_with_adjacent_ids_do_not_see_each_others_offsets() {
        let mut store = OffsetStore::default();
        for (offset, (group, topic, partition)) in
            (0..).zip([("", "t", 0), ("g", "u", 0), ("g", "t", 1), ("g", "t", 0), ("g0", "a", 0)])
        {
            store.write(&group.into(), &topic.into(), partition, at(offset));
        }
        let offsets =
            |group: &str| store.of_group(&group.into(), true).map(|(.., value)| value.offset).collect::<Vec<_>>();
        assert_eq!(["", "f", "g", "g0"].map(offsets), [vec![0], vec![], vec![3, 2, 1], vec![4]]);
    }

    #[test]
    fn committed_reads_lag_behind_writes_and_never_go_back() {
        let (mut store, group, topic) = (OffsetStore::default(), GroupId::from("g"), TopicName::from("t"));
        let read = |store: &OffsetStore, stable| store.get(&group, &topic, 0, stable).map(|o| o.offset);
        store.write(&group, &topic, 0, at(1));
        assert_eq!((read(&store, false), read(&store, true)), (None, Some(1)));
        store.commit(&group, &topic, 0, &at(1));
        assert_eq!(read(&store, false), Some(1));
        store.write(&group, &topic, 0, at(2));
        store.write(&group, &topic, 0, None);
        store.write(&group, &topic, 0, at(4));
        assert_eq!((read(&store, false), read(&store, true)), (Some(1), Some(4)));
        store.commit(&group, &topic, 0, &at(2));
        assert_eq!(read(&store, false), Some(2));
        store.commit(&group, &topic, 0, &None);
        assert_eq!((read(&store, false), read(&store, true)), (None, Some(4)));
        store.commit(&group, &topic, 0, &at(4));
        assert_eq!(read(&store, false), Some(4));
        store.write(&group, &topic, 0, None);
        assert_eq!((read(&store, false), read(&store, true)), (Some(4), None));
        store.commit(&group, &topic, 0, &None);
        assert!(!store.has_entries(&group));
        assert_eq!((store.len(), store.memory_bytes()), (0, 0));
    }
}
