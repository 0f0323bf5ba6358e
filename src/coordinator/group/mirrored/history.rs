//! Adjusts the stored offsets when a mirror, which copies topics from another cluster, truncates a
//! partition or *adopts* it: starts to copy into a partition that already exists here.
//!
//! An adoption lets the mirror replace the existing offsets. A truncation lowers those above it,
//! whose groups would otherwise skip the records that take these offsets next. Neither needs the
//! source or the mirror's coordinator, so both also precede a failover.
//!
//! Each happens once. A record of type [`APPLIED_EPOCHS`] follows the adjusted offsets: its key is
//! an empty group id and the topic id, and its value is version 0 and an i32 for each partition.

use super::{LogChange, MirrorState, Origin, is_mirrored};
use crate::group::GroupShard;
use crate::group::deleted_topics::has_metadata;
use crate::{CoordinatorRecord, DecodeError, Now, ShardOutput};
use bytes::Buf;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::mirror::MirrorHistory;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

type Out = ShardOutput<GroupShard>;

/// Far above Kafka's types, so that its tools skip the record.
const APPLIED_EPOCHS: i16 = 0x4010;
const KEY_PREFIX: [u8; 4] = ((APPLIED_EPOCHS as i32) << 16).to_be_bytes();
/// A partition that a mirror creates is mirrored from this epoch, unless its name has an epoch
/// floor (a higher first epoch). Then it counts as adopted, which is harmless as long as it has no
/// offsets yet.
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch(0);

impl MirrorState {
    /// Applies a record of the log. Returns whether it is of this module's type.
    pub fn replay(&mut self, record: &CoordinatorRecord) -> Result<bool, DecodeError> {
        let Some(id) = record.key.strip_prefix(&KEY_PREFIX).and_then(|id| Uuid::from_slice(id).ok()) else {
            return Ok(false);
        };
        let Some(mut value) = record.value.clone() else {
            self.applied_epochs.remove(&TopicId(id));
            return Ok(true);
        };
        let version = value.try_get_i16().unwrap_or(-1);
        if version != 0 {
            return Err(DecodeError::UnknownVersion { record_type: APPLIED_EPOCHS, version });
        }
        let epochs = std::iter::from_fn(|| value.try_get_i32().ok().map(LeaderEpoch));
        self.applied_epochs.insert(TopicId(id), epochs.collect());
        Ok(true)
    }

    fn forget_deleted(&mut self, image: &MetadataImage, out: &mut Out) {
        self.tickets.retain(|mirror, _| image.mirrors().get(mirror).is_some());
        self.waits.retain_topics(|id| is_mirrored(image, id));
        self.applied_epochs.retain(|topic_id, _| {
            let exists = image.topics.by_id(*topic_id).is_some();
            if !exists {
                write_epochs(*topic_id, None, out);
            }
            exists
        });
    }
}

impl GroupShard {
    /// Applies what has happened between `previous` and the shard's image.
    pub(in crate::group) fn follow_mirror_histories(&mut self, now: Now, previous: &MetadataImage, out: &mut Out) {
        let image = self.image.clone();
        if !has_metadata(&image) {
            return;
        }
        self.mirrors.forget_deleted(&image, out);
        let mut changes = BTreeMap::new();
        let mut applied = Vec::new();
        for topic in changed_topics(previous, &image).into_iter().filter_map(|id| image.topics.by_id(id)) {
            let mut epochs = self.mirrors.applied_epochs.get(&topic.id).cloned().unwrap_or_default();
            epochs.resize(topic.partitions.len(), FIRST_EPOCH);
            let before = changes.len();
            for (partition, epoch) in (0..).zip(&mut epochs) {
                let key = TopicIdPartition { topic_id: topic.id, partition };
                let change = image.mirrors().history(key).and_then(|history| advance(history, epoch));
                changes.extend(change.map(|change| (key, change)));
            }
            if changes.len() > before {
                applied.push((topic.id, epochs));
            }
        }
        if changes.is_empty() {
            return;
        }
        self.adjust_offsets(&changes, out);
        self.adjust_share_state(now, &changes, out);
        for (topic_id, epochs) in applied {
            write_epochs(topic_id, Some(&epochs), out);
            self.mirrors.applied_epochs.insert(topic_id, epochs);
        }
        self.report_usage();
    }

    /// Marks offsets as adopted, and lowers those above a truncation. Each write also drops the
    /// partition's offsets in open transactions.
    fn adjust_offsets(&mut self, changes: &BTreeMap<TopicIdPartition, LogChange>, out: &mut Out) {
        let mut affected = BTreeMap::new();
        for (group, topic, partition, value) in self.offsets.iter().chain(self.offsets.iter_pending()) {
            if let Some(topic_id) = self.image.topics.id_of(topic)
                && let Some(change) = changes.get(&TopicIdPartition { topic_id, partition })
                && (change.is_adopted || value.offset > change.valid_end)
            {
                affected.insert((group.clone(), topic.clone(), partition), (topic_id, *change));
            }
        }
        for ((group, topic, partition), (topic_id, change)) in affected {
            let stable = true;
            let mut value = self.offsets.get(&group, &topic, partition, stable).cloned();
            if let Some(value) = &mut value {
                value.offset = value.offset.min(change.valid_end);
                value.leader_epoch = -1;
                value.topic_id = topic_id;
                if change.is_adopted {
                    value.commit_unix_ms = Origin::Adopted as i64;
                    value.expire_unix_ms = None;
                }
            }
            self.write_offset(&group, &topic, partition, value, out);
            out.allow_split();
        }
    }
}

/// The topics whose history may have grown. Without mirrors, only the first image costs anything.
fn changed_topics(previous: &MetadataImage, image: &MetadataImage) -> BTreeSet<TopicId> {
    let (old, new) = (previous.mirrors(), image.mirrors());
    if !has_metadata(previous) {
        let ids = image.topics.iter().map(|topic| topic.id);
        return ids.filter(|&topic_id| new.history(TopicIdPartition { topic_id, partition: 0 }).is_some()).collect();
    }
    let size = |of: &MetadataImage, id: TopicId| of.topics.by_id(id).map(|topic| topic.partitions.len());
    let mut changed = BTreeSet::new();
    for (name, _) in new.iter() {
        for (id, topic) in new.topics_of(name) {
            if old.topic(id) != Some(topic) || size(previous, id) != size(image, id) {
                changed.insert(id);
            }
        }
    }
    for (name, _) in old.iter().filter(|(name, _)| new.get(name).is_none()) {
        changed.extend(old.topics_of(name).map(|(id, _)| id));
    }
    changed
}

/// Returns the events after `applied`, and moves it past them.
fn advance(history: &MirrorHistory, applied: &mut LeaderEpoch) -> Option<LogChange> {
    let since = *applied;
    let adoption = history.mirrored_epochs.last().map(|range| range.first).filter(|epoch| *epoch > since);
    let truncations = history.truncations.iter().filter(|truncation| truncation.leader_epoch > since);
    *applied = truncations.clone().map(|truncation| truncation.leader_epoch).chain(adoption).max()?;
    let valid_end = truncations.map(|truncation| truncation.offset).min().unwrap_or(i64::MAX);
    Some(LogChange { is_adopted: adoption.is_some(), valid_end })
}

/// Stores a topic's applied epochs; `None` writes a tombstone.
fn write_epochs(topic_id: TopicId, epochs: Option<&[LeaderEpoch]>, out: &mut Out) {
    let key = [&KEY_PREFIX[..], topic_id.0.as_bytes()].concat().into();
    let version = 0i16.to_be_bytes().into_iter();
    let value = epochs.map(|epochs| version.chain(epochs.iter().flat_map(|epoch| epoch.0.to_be_bytes())).collect());
    out.write_record(CoordinatorRecord { key, value });
    out.allow_split();
}
