//! Replays the records of tiered storage, and derives which topics are tiered.
//!
//! A partition's *pointer* describes the part of its log that is in the bucket. Changing it counts
//! as no change of a topic or config, and makes no event.

use super::{InvalidRecordReason, MetadataDelta};
use crate::ids::{TopicId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::image::tiering_configs::REMOTE_STORAGE_ENABLE;
use crate::record::tiering::TieringRecord;
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub(super) struct TieringChanges {
    topics: BTreeSet<TopicId>,
    pointers: BTreeSet<TopicIdPartition>,
}

impl TieringChanges {
    pub(super) fn between(base: &MetadataImage, new: &MetadataImage) -> Self {
        let topics = base.tiered_topics().chain(new.tiered_topics());
        let pointers = base.remote_pointers().chain(new.remote_pointers()).map(|(id, _)| id);
        Self {
            topics: topics.filter(|id| base.tiered_since(*id) != new.tiered_since(*id)).collect(),
            pointers: pointers.filter(|id| base.remote_pointer(*id) != new.remote_pointer(*id)).collect(),
        }
    }
}

impl MetadataDelta {
    /// The partitions whose pointer was set or removed.
    pub fn pointer_changes(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.tiering.pointers.iter().copied()
    }

    /// The topics whose tiering began or ended, also by their creation or deletion.
    pub fn tiering_changes(&self) -> impl Iterator<Item = TopicId> {
        self.tiering.topics.iter().copied()
    }

    pub(super) fn replay_tiering(&mut self, record: &TieringRecord) -> Result<(), InvalidRecordReason> {
        if let TieringRecord::Pointer { id, .. } = *record {
            if self.topics.partition(id).is_none() || self.topics.tiering.since(id.topic_id).is_none() {
                return Err(InvalidRecordReason::BrokenPartition(
                    id.topic_id,
                    id.partition,
                    "a pointer needs a tiered partition",
                ));
            }
            self.tiering.pointers.insert(id);
        }
        let before = self.topics.tiering.claim_state();
        self.topics.tiering.apply(record.clone());
        if matches!(record, TieringRecord::Claim(_) | TieringRecord::Released(_)) {
            self.events.collector().claim_changed(before, self.topics.tiering.claim_state());
            self.update_tiering_of(SCHEMAS_TOPIC);
        }
        Ok(())
    }

    pub(super) fn update_tiering_of(&mut self, topic: &str) {
        if let Some(id) = self.topics.id_of(topic) {
            self.update_tiering(id);
        }
    }

    /// Recomputes whether the topic is tiered. Call after every record that can change that.
    pub(super) fn update_tiering(&mut self, id: TopicId) {
        // The schema registry's topic is tiered whenever the cluster has claimed a bucket.
        let is_implied = self.topics.registry.owns(id) && self.topics.tiering.claim.is_some();
        let is_enabled = |name: &str| self.configs.image().topic(name, REMOTE_STORAGE_ENABLE) == Some("true");
        let is_tiered = self.topics.name_of(id).is_some_and(|name| is_implied || is_enabled(name));
        match (self.topics.tiering.since(id), is_tiered) {
            (None, true) => self.topics.tiering.apply(TieringRecord::Topic { id, since: self.offset }),
            (Some(_), false) => self.tiering.pointers.extend(self.topics.tiering.remove_topic(id)),
            _ => return,
        }
        self.tiering.topics.insert(id);
    }
}
