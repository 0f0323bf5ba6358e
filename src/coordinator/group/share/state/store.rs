//! The share-partitions of one group. Each change is made in memory and written in the same event.
//! A share-partition is stored as a *head* record and *pages* of unfinished ranges; the last page,
//! the *tail*, is part of the head.
//!
//! Writes also apply at `group.state.max.bytes`, or a full queue could not drain. The response
//! reports the shortage, and the leader then reads new records only into small share-partitions.
//! A write is refused if it would take the group a quarter beyond its own limit.

mod saved;

use super::pages::{Page, PageEdits, Pages, TAIL};
use super::ranges;
use super::records::{self, Head, KEY_FIELD_BYTES, StateRecord, TrackedTopic};
use super::types::{FencingToken, LoadState, LoadedState, RANGES_MAX, StateEnd, StateRange, Unfinished, WriteState};
use crate::DecodeError;
use crate::group::mirrored::{LogChange, Origin};
use crate::group::modern::{DELIVERY_BYTES_MAX, GroupContext, GroupError, ModernRecord, record_bytes, whole_topic};
use crate::group::records::group_key_bytes;
use crate::group::share::ShareOffset;
use rand::RngExt;
use rookery_base::mutation::mutation;
use rookery_base::state_budget::map_entry_bytes;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::FeatureLevel;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// The first nodes of the maps of topics and partitions.
const MAPS_BYTES: usize = 1536;
/// A partition's map entry, and the first node of its map of pages.
const PARTITION_BYTES: usize = map_entry_bytes::<TopicIdPartition, StoredPartition>() + 560;
/// The most bytes of encoded ranges in one share-partition, because a load returns them in one
/// message between nodes.
const LOAD_BYTES_MAX: usize = 120 << 20;
/// The most bytes of records in one write, which must fit in a batch of 100 MiB.
const WRITE_BYTES_MAX: usize = 2 * DELIVERY_BYTES_MAX;
/// A record in a batch, without its key and its ranges.
const RECORD_FRAME_BYTES: usize = 16;

#[derive(Debug)]
struct StoredPartition {
    head: Head,
    pages: Pages,
}

/// The state of a group's share-partitions. The topic of every partition is tracked.
#[derive(Debug)]
pub(in crate::group::share) struct DeliveryState {
    topics: BTreeMap<TopicId, TrackedTopic>,
    partitions: BTreeMap<TopicIdPartition, StoredPartition>,
    /// The memory that the runtime uses for one live record.
    record_bytes: usize,
    /// The memory of all pages. A tail counts for the record of its head.
    pages_bytes: usize,
    page_count: usize,
    /// The size of a page's tombstone in a batch.
    tombstone_bytes: usize,
}

impl DeliveryState {
    pub fn new(group_id: &str) -> Self {
        let key_bytes = group_key_bytes(group_id) + KEY_FIELD_BYTES;
        Self {
            topics: BTreeMap::new(),
            partitions: BTreeMap::new(),
            record_bytes: record_bytes(key_bytes),
            pages_bytes: 0,
            page_count: 0,
            tombstone_bytes: key_bytes + RECORD_FRAME_BYTES,
        }
    }

    /// Applies a live record. They are sorted by type, so a head precedes its pages.
    pub fn replay(&mut self, record: &ModernRecord) -> Result<(), DecodeError> {
        match StateRecord::decode(record)? {
            StateRecord::Topic(topic_id, topic) => {
                self.topics.insert(topic_id, topic);
            }
            StateRecord::Head(partition, head, tail) => {
                let sequence = if mutation!(ForgetShareSequence) { 0 } else { head.sequence };
                self.set_head(partition, Head { sequence, ..head });
                self.set_page(partition, TAIL, Some(tail));
            }
            StateRecord::Page(partition, bound, page) => self.set_page(partition, bound, Some(page)),
        }
        Ok(())
    }

    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.keys().copied()
    }

    pub fn tracks(&self, topic_id: TopicId) -> bool {
        self.topics.contains_key(&topic_id)
    }

    pub fn deleted_topics(&self, image: &MetadataImage) -> impl Iterator<Item = TopicId> {
        let known = self.topics.iter().filter(|(_, topic)| topic.seen_at <= image.offset);
        known.map(|(topic_id, _)| *topic_id).filter(|topic_id| image.topics.by_id(*topic_id).is_none())
    }

    /// Stores the size of a topic that is new to the group.
    pub fn track(&mut self, cx: &mut GroupContext<'_>, topic_id: TopicId) {
        if let Some(topic) = cx.image.topics.by_id(topic_id).filter(|_| !self.tracks(topic_id)) {
            let topic = TrackedTopic { partition_count: topic.partitions.len() as i32, seen_at: cx.image.offset };
            records::put_topic(cx, topic_id, Some(topic));
            self.topics.insert(topic_id, topic);
        }
    }

    /// The stored head, or the implied one of a partition that was added later.
    fn head(&self, partition: TopicIdPartition) -> Option<Head> {
        self.partitions.get(&partition).map(|stored| stored.head).or_else(|| {
            let is_added = partition.partition >= self.topics.get(&partition.topic_id)?.partition_count;
            is_added.then(|| Head::starting_at(StateEnd { offset: 0, epoch: None }))
        })
    }

    pub fn offset(&self, partition: TopicIdPartition) -> Option<ShareOffset> {
        let head = self.head(partition)?;
        let pages = self.partitions.get(&partition).map(|stored| &stored.pages);
        Some(ShareOffset {
            start_offset: pages.and_then(Pages::first_offset).unwrap_or(head.end.offset),
            leader_epoch: head.leader_epoch,
            end_offset: head.end.offset,
            unfinished: pages.map_or(0, Pages::offset_count),
        })
    }

    pub fn archiving(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.partitions.iter().filter(|(_, stored)| stored.pages.has_dead_letters()).map(|(partition, _)| *partition)
    }

    pub fn is_current(&self, partition: TopicIdPartition, token: FencingToken) -> bool {
        let stored = self.partitions.get(&partition);
        stored.is_some_and(|stored| stored.head.token == Some(token) || mutation!(SkipShareFencingToken))
    }

    pub fn load(&mut self, cx: &mut GroupContext<'_>, load: &LoadState) -> Result<LoadedState, GroupError> {
        let (token, end) = self.fence(cx, load)?;
        Ok(LoadedState { token, end, unfinished: self.partitions[&load.key.partition].pages.ranges() })
    }

    /// Stores a new fencing token, and returns it with the state's end.
    pub fn fence(
        &mut self,
        cx: &mut GroupContext<'_>,
        load: &LoadState,
    ) -> Result<(FencingToken, StateEnd), GroupError> {
        let partition = load.key.partition;
        let old = self.head(partition).or(load.initial.map(Head::starting_at)).ok_or(ErrorCode::GroupIdNotFound)?;
        let may_consume = load.create_group || self.tracks(partition.topic_id);
        let registration = cx.image.topics.partition(partition).filter(|_| may_consume);
        let known_epoch = registration.ok_or(ErrorCode::UnknownTopicOrPartition)?.leader_epoch;
        if load.leader_epoch < known_epoch.max(old.leader_epoch) && !mutation!(DeposedLeaderLoadsShareState) {
            return Err(ErrorCode::FencedLeaderEpoch.into());
        }
        cx.admit_delivery_state(self.creation_bytes([partition]))?;
        let token = FencingToken(if mutation!(ReuseShareToken) {
            old.token.map_or(1, |token| token.0 + 1)
        } else {
            cx.random.random_range(1..=u64::MAX)
        });
        self.track(cx, partition.topic_id);
        self.store_head(
            cx,
            partition,
            Head { token: Some(token), sequence: 0, leader_epoch: load.leader_epoch, ..old },
        );
        Ok((token, old.end))
    }

    /// Applies a write whose ranges are valid.
    pub fn write(&mut self, cx: &mut GroupContext<'_>, write: &WriteState) -> Result<(), GroupError> {
        let partition = write.key.partition;
        if !self.is_current(partition, write.token) {
            return Err(ErrorCode::FencedStateEpoch.into());
        }
        let StoredPartition { head, pages } = &self.partitions[&partition];
        // A retry of a write that is already applied succeeds without a change.
        if write.sequence <= head.sequence && !mutation!(ReplayOldShareWrite) {
            return Ok(());
        }
        if write.sequence > head.sequence + 1 {
            return Err(ErrorCode::InvalidRequest.into());
        }
        let moved = move_end(head.end.offset, write.end.offset);
        let edits = pages.plan(ranges::overlay(moved, write.changes.iter().copied()));
        if !self.has_capacity(cx.image, pages, &edits) {
            return Err(ErrorCode::GroupMaxSizeReached.into());
        }

        // A write that only checks its token leaves the state to the mirror.
        let origin = if write.changes.is_empty() && write.end == head.end { head.origin } else { Origin::Local };
        let head = Head { sequence: write.sequence, end: write.end, origin, ..*head };
        for (bound, page) in edits {
            records::put_page(cx, partition, bound, page.as_ref());
            self.set_page(partition, bound, page);
        }
        if mutation!(SplitShareWrite) {
            cx.out.allow_split();
        }
        self.store_head(cx, partition, head);
        Ok(())
    }

    /// Sets the start offsets of partitions that exist. `None` deletes a partition's state.
    pub fn reset(
        &mut self,
        cx: &mut GroupContext<'_>,
        starts: &BTreeMap<TopicIdPartition, Option<i64>>,
    ) -> Result<(), GroupError> {
        cx.admit_delivery_state(self.creation_bytes(starts.keys().copied()))?;
        for (&partition, &start) in starts {
            self.restart(cx, partition, start, Origin::Local);
        }
        Ok(())
    }

    /// Resets one partition, whose memory was admitted.
    pub fn restart(
        &mut self,
        cx: &mut GroupContext<'_>,
        partition: TopicIdPartition,
        start: Option<i64>,
        origin: Origin,
    ) {
        self.track(cx, partition.topic_id);
        let old = self.delete_partition(cx, partition);
        let Some(offset) = start else { return };
        let head = Head {
            token: old.and_then(|old| old.token).filter(|_| mutation!(ResetKeepsShareToken)),
            leader_epoch: old.map_or(LeaderEpoch(0), |old| old.leader_epoch),
            origin,
            ..Head::starting_at(StateEnd { offset, epoch: None })
        };
        self.store_head(cx, partition, head);
    }

    pub fn origin(&self, partition: TopicIdPartition) -> Option<Origin> {
        self.partitions.get(&partition).map(|stored| stored.head.origin)
    }

    pub fn with_origin(&self, origin: Origin) -> impl Iterator<Item = TopicIdPartition> {
        self.partitions.iter().filter(move |(_, stored)| stored.head.origin == origin).map(|(key, _)| *key)
    }

    /// Deletes the state of a partition, and with the last one its topic.
    pub fn delete_copy(&mut self, cx: &mut GroupContext<'_>, partition: TopicIdPartition) {
        self.delete_partition(cx, partition);
        if self.partitions.range(whole_topic(partition.topic_id)).next().is_none() {
            self.delete_topic(cx, partition.topic_id);
        }
    }

    /// Applies a mirror's truncations and adoptions (it starts to copy into an existing partition).
    /// Both drop the fencing token, so the partitions' leaders must load again.
    pub fn adjust(&mut self, cx: &mut GroupContext<'_>, changes: &BTreeMap<TopicIdPartition, LogChange>) {
        let affected = self.partitions.iter().filter_map(|(key, stored)| Some((*key, stored.head, changes.get(key)?)));
        for (partition, head, change) in affected.collect::<Vec<_>>() {
            let origin = if change.is_adopted { Origin::Adopted } else { head.origin };
            if head.end.offset > change.valid_end {
                let start = self.offset(partition).map(|at| at.start_offset.min(change.valid_end));
                self.restart(cx, partition, start, origin);
            } else if change.is_adopted {
                let end = StateEnd { epoch: None, ..head.end };
                self.store_head(cx, partition, Head { token: None, end, origin, ..head });
            }
        }
    }

    pub fn delete_topic(&mut self, cx: &mut GroupContext<'_>, topic_id: TopicId) {
        while let Some((&partition, _)) = self.partitions.range(whole_topic(topic_id)).next() {
            self.delete_partition(cx, partition);
        }
        records::put_topic(cx, topic_id, None);
        self.topics.remove(&topic_id);
    }

    fn delete_partition(&mut self, cx: &mut GroupContext<'_>, partition: TopicIdPartition) -> Option<Head> {
        let stored = self.partitions.remove(&partition)?;
        self.page_count -= stored.pages.totals().pages;
        for (&bound, page) in stored.pages.by_bound() {
            self.pages_bytes -= self.page_bytes(Some(page));
            if !mutation!(KeepDeletedSharePages) {
                records::put_page(cx, partition, bound, None);
            }
        }
        records::delete_head(cx, partition);
        Some(stored.head)
    }

    fn store_head(&mut self, cx: &mut GroupContext<'_>, partition: TopicIdPartition, head: Head) {
        self.set_head(partition, head);
        records::put_head(cx, partition, &head, &self.partitions[&partition].pages.by_bound()[&TAIL]);
    }

    fn set_head(&mut self, partition: TopicIdPartition, head: Head) {
        if let Some(stored) = self.partitions.get_mut(&partition) {
            stored.head = head;
        } else {
            self.partitions.insert(partition, StoredPartition { head, pages: Pages::default() });
            self.page_count += 1;
            self.pages_bytes += self.page_bytes(Some(&Page::default()));
        }
    }

    fn set_page(&mut self, partition: TopicIdPartition, bound: i64, page: Option<Page>) {
        let added = self.page_bytes(page.as_ref());
        if let Some(stored) = self.partitions.get_mut(&partition) {
            self.page_count += usize::from(page.is_some());
            let old = stored.pages.set(bound, page);
            self.page_count -= usize::from(old.is_some());
            self.pages_bytes = self.pages_bytes + added - self.page_bytes(old.as_ref());
        }
    }

    pub fn memory_bytes(&self) -> usize {
        MAPS_BYTES + self.topics.len() * self.topic_bytes() + self.partitions.len() * PARTITION_BYTES + self.pages_bytes
    }

    /// What counts against [`DELIVERY_BYTES_MAX`]. Only a deletion writes all pages, as tombstones.
    pub fn event_bytes(&self, image: &MetadataImage) -> usize {
        let pages_bytes =
            if allows_large_state(image) { self.page_count * self.tombstone_bytes } else { self.pages_bytes };
        self.memory_bytes() - self.pages_bytes + pages_bytes
    }

    /// Whether the leader must stop adding records, before its writes would be refused.
    pub fn is_nearly_full(&self, image: &MetadataImage, partition: TopicIdPartition) -> bool {
        let encoded_bytes = self.partitions.get(&partition).map_or(0, |stored| stored.pages.totals().encoded_bytes);
        // The margins leave space for the writes that finish the records already taken.
        self.event_bytes(image) >= DELIVERY_BYTES_MAX / 5 * 4 || encoded_bytes >= LOAD_BYTES_MAX / 4 * 3
    }

    fn has_capacity(&self, image: &MetadataImage, pages: &Pages, edits: &PageEdits) -> bool {
        let old = pages.totals();
        let new = pages.totals_after(edits);
        let (growth, is_loadable) = if allows_large_state(image) {
            (new.pages.saturating_sub(old.pages) * self.tombstone_bytes, new.encoded_bytes <= LOAD_BYTES_MAX)
        } else {
            (self.growth_bytes(pages, edits), new.ranges <= RANGES_MAX)
        };
        // A full group must be able to drain, although a merge can enlarge a page.
        let fits_group =
            new.ranges <= old.ranges || growth <= DELIVERY_BYTES_MAX.saturating_sub(self.event_bytes(image));
        let ranges_bytes: usize = edits.values().flatten().map(|page| page.encoded().len()).sum();
        is_loadable && fits_group && edits.len() * self.tombstone_bytes + ranges_bytes <= WRITE_BYTES_MAX
    }

    /// The memory of one tracked topic.
    pub fn topic_bytes(&self) -> usize {
        map_entry_bytes::<TopicId, TrackedTopic>() + self.record_bytes
    }

    fn page_bytes(&self, page: Option<&Page>) -> usize {
        page.map_or(0, |page| map_entry_bytes::<i64, Page>() + self.record_bytes + page.memory_bytes())
    }

    /// The memory that creating the missing ones among `partitions` takes.
    pub fn creation_bytes(&self, partitions: impl IntoIterator<Item = TopicIdPartition>) -> usize {
        let new: Vec<_> = partitions.into_iter().filter(|partition| !self.partitions.contains_key(partition)).collect();
        let topics: BTreeSet<_> =
            new.iter().map(|partition| partition.topic_id).filter(|id| !self.tracks(*id)).collect();
        new.len() * (PARTITION_BYTES + self.page_bytes(Some(&Page::default()))) + topics.len() * self.topic_bytes()
    }

    /// The memory that `edits` add outside the tail. The tail is bounded, and must be free to grow
    /// in a full group: otherwise consumers could not finish records out of order.
    fn growth_bytes(&self, pages: &Pages, edits: &PageEdits) -> usize {
        let added: usize = edits.range(..TAIL).map(|(_, page)| self.page_bytes(page.as_ref())).sum();
        let removed: usize = edits.range(..TAIL).map(|(bound, _)| self.page_bytes(pages.by_bound().get(bound))).sum();
        added.saturating_sub(removed)
    }

    #[cfg(test)]
    pub fn check_counts(&self) {
        assert!(self.partitions.keys().all(|partition| self.tracks(partition.topic_id)));
        self.partitions.values().for_each(|stored| stored.pages.check_invariants());
        let pages = self.partitions.values().flat_map(|stored| stored.pages.by_bound().values());
        assert_eq!(self.page_count, pages.clone().count());
        assert_eq!(self.pages_bytes, pages.map(|page| self.page_bytes(Some(page))).sum::<usize>());
    }
}

/// Whether `metadata.version` 7 is finalized. Older brokers limit the memory of a group, and the
/// ranges of a share-partition.
fn allows_large_state(image: &MetadataImage) -> bool {
    image.features.is_finalized(FeatureLevel::METADATA_7)
}

/// The change that moving the end offset implies.
fn move_end(old: i64, new: i64) -> Vec<StateRange> {
    match new.cmp(&old) {
        Ordering::Greater => vec![StateRange { first: old, last: new - 1, state: Some(Unfinished::default()) }],
        Ordering::Equal => Vec::new(),
        Ordering::Less => vec![StateRange { first: new, last: old - 1, state: None }],
    }
}
