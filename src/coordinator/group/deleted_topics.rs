//! Deletes the offsets of deleted topics.
//!
//! A shard (a partition of `__consumer_offsets`) compares its offsets with every metadata image, so
//! it also finds the topics that were deleted while it hung, loaded or had no leader.
//!
//! # Invariants
//! - The shard's image is at least as new as the one that accepted any of its offsets. For earlier
//!   coordinators see `elections.rs`; this node's handlers get an image after the shards do.
//! - No offset is accepted or listed for another topic than the one that has its name now.
//! - While a lost quorum is being recovered, a topic that the metadata lacks may still be added
//!   back. Its offsets and its share groups' state stay until the recovery is finished.
//!
//! Below `metadata.version` 6, a commit with its own retention (OffsetCommit 2 to 4) stores no
//! topic id. After a load, such an offset belongs to whichever topic has its name.

use super::records::OffsetAndMetadata;
use super::shard::GroupShard;
use crate::ShardOutput;
use rookery_raft::ids::{TopicId, TopicName};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

type Out = ShardOutput<GroupShard>;

/// Whether `image` is real metadata. A shard without any has the empty image, which says nothing
/// about topics.
pub(super) fn has_metadata(image: &MetadataImage) -> bool {
    image.offset.0 >= 0
}

/// Whether two ids can name the same topic. An unknown id matches any other.
fn may_be_same(a: TopicId, b: TopicId) -> bool {
    a == b || a == TopicId::NONE || b == TopicId::NONE
}

fn is_deleted(image: &MetadataImage, name: &str, id: TopicId) -> bool {
    // Evidence: the committed metadata has no topic with this name and id.
    has_metadata(image) && !image.topics.id_of(name).is_some_and(|current| may_be_same(current, id))
}

impl GroupShard {
    /// Whether the topic that had this id is gone. `false` if the id is unknown.
    pub(super) fn is_deleted_topic(&self, name: &str, id: TopicId) -> bool {
        id != TopicId::NONE && is_deleted(&self.image, name, id)
    }

    /// Applies the topic deletions between `previous` and the shard's image. Unless a topic was
    /// deleted or this is the first complete image, it costs two lookups per topic and none per
    /// offset.
    pub(super) fn drop_offsets_of_deleted_topics(&mut self, previous: &MetadataImage, out: &mut Out) {
        let image = self.image.clone();
        let has_all_topics = |image: &MetadataImage| has_metadata(image) && !image.cluster.history().is_recovering();
        if has_all_topics(&image) && !has_all_topics(previous) {
            return self.drop_offsets(|name, value| is_deleted(&image, name, value.topic_id), out);
        }
        // With tiered storage, every upload makes a new image.
        if image.topics.shares_names_with(&previous.topics) {
            return;
        }
        let deleted = self.offsets.topic_names().filter_map(|name| {
            let id = previous.topics.id_of(name).filter(|id| is_deleted(&image, name, *id))?;
            Some((name.clone(), id))
        });
        let deleted: BTreeMap<_, _> = deleted.collect();
        if !deleted.is_empty() {
            self.drop_offsets(|name, value| deleted.get(name).is_some_and(|id| may_be_same(*id, value.topic_id)), out);
        }
    }

    /// Deletes the stale offsets. A tombstone drops every value of its key, also those of open
    /// transactions, so all of them must be stale.
    fn drop_offsets(&mut self, is_stale: impl Fn(&TopicName, &OffsetAndMetadata) -> bool, out: &mut Out) {
        let stale =
            self.offsets.iter().chain(self.offsets.iter_pending()).filter(|(group, topic, partition, value)| {
                is_stale(topic, value)
                    && self.offsets.values(group, topic, *partition).all(|other| is_stale(topic, other))
            });
        let keys: BTreeSet<_> =
            stale.map(|(group, topic, partition, _)| (group.clone(), topic.clone(), partition)).collect();
        if !keys.is_empty() {
            tracing::info!(offsets = keys.len(), "removed the offsets of deleted topics");
        }
        for (group, topic, partition) in keys {
            self.delete_offset(&group, &topic, partition, out);
        }
        self.report_usage();
    }
}
