//! Topics and partitions, by id and by name.

use super::EpochFloors;
use super::replica_index::ReplicaIndex;
use crate::ids::{LeaderEpoch, TopicId, TopicIdPartition, TopicName};
use crate::image::mirrors::MirrorsImage;
use crate::image::schemas::RegistryImage;
use crate::image::tiering::TieringImage;
use crate::record::PartitionRegistration;
use rpds::{RedBlackTreeMapSync, VectorSync};
use std::ops::Bound;
use std::sync::Arc;

/// A topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub id: TopicId,
    /// Its partitions, indexed by number. The vector is persistent, because the controller may
    /// build one image for each partition that it changes.
    pub partitions: VectorSync<Arc<PartitionRegistration>>,
}

impl TopicImage {
    /// A partition's registration.
    pub fn partition(&self, partition: i32) -> Option<&Arc<PartitionRegistration>> {
        self.partitions.get(usize::try_from(partition).ok()?)
    }
    /// All partitions with their numbers, in order.
    pub fn iter(&self) -> impl Iterator<Item = (i32, &Arc<PartitionRegistration>)> {
        (0i32..).zip(&self.partitions)
    }
}

/// All topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsImage {
    pub(crate) by_id: RedBlackTreeMapSync<TopicId, Arc<TopicImage>>,
    pub(crate) by_name: RedBlackTreeMapSync<TopicName, TopicId>,
    pub(super) replica_index: ReplicaIndex,
    /// By topic name, the first leader epoch of a new partition.
    pub(crate) epoch_floors: EpochFloors,
    pub(crate) unclean_epochs: RedBlackTreeMapSync<TopicIdPartition, LeaderEpoch>,
    pub(crate) mirrors: MirrorsImage,
    /// Whether the built-in schema registry owns `_schemas`.
    pub(crate) registry: RegistryImage,
    pub(crate) tiering: TieringImage,
}

impl TopicsImage {
    /// The last leader epoch of a partition whose leader may have lacked committed records.
    /// If the ISR was not full when `metadata.version` 7 was finalized, that epoch counts too.
    pub fn unclean_epoch(&self, id: TopicIdPartition) -> Option<LeaderEpoch> {
        self.unclean_epochs.get(&id).copied()
    }
    /// The number of partitions with an [`unclean_epoch`](Self::unclean_epoch).
    pub fn unclean_partition_count(&self) -> usize {
        self.unclean_epochs.size()
    }
    /// True only if both have the same topic names and ids. Takes constant time.
    pub fn shares_names_with(&self, other: &Self) -> bool {
        self.by_name.ptr_eq(&other.by_name)
    }
    /// A topic by its id.
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }
    /// A topic by its name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name).and_then(|id| self.by_id.get(id))
    }
    /// The id of the topic with this name.
    pub fn id_of(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).copied()
    }
    /// A partition's registration.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&Arc<PartitionRegistration>> {
        self.by_id(id.topic_id)?.partition(id.partition)
    }
    /// All topics in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }
    /// All topics in the order of their names.
    pub fn iter_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|id| self.by_id.get(id))
    }
    /// Topics in the order of their names, from a name on.
    pub fn iter_by_name_from(&self, name: &str) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.range::<str, _>((Bound::Included(name), Bound::Unbounded)).filter_map(|(_, id)| self.by_id.get(id))
    }
    /// Every partition of every topic, in the order of ids and numbers.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &Arc<PartitionRegistration>)> {
        self.iter().flat_map(|topic| {
            topic
                .iter()
                .map(|(partition, registration)| (TopicIdPartition { topic_id: topic.id, partition }, registration))
        })
    }
    /// How many topics there are.
    pub fn len(&self) -> usize {
        self.by_id.size()
    }
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn insert(&mut self, topic: Arc<TopicImage>) {
        self.replica_index.reset(&topic);
        self.by_name.insert_mut(topic.name.clone(), topic.id);
        self.update(topic);
    }
    /// Replaces a topic whose partitions all have the same replicas as before.
    pub(crate) fn update(&mut self, topic: Arc<TopicImage>) {
        self.by_id.insert_mut(topic.id, topic);
    }
    pub(crate) fn remove(&mut self, id: TopicId) {
        if let Some(topic) = self.by_id.get(&id).cloned() {
            self.by_id.remove_mut(&id);
            self.replica_index.remove(id);
            // If the topic was recreated in the same batch, the name belongs to the new one.
            if self.by_name.get(&topic.name) == Some(&id) {
                self.by_name.remove_mut(&topic.name);
            }
        }
    }
}
