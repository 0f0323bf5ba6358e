//! Applies topic and partition records to the metadata image, and tracks what they have changed.
//!
//! A topic name's *epoch floor* is the first leader epoch of its new partitions. A partition's
//! *unclean epoch* is the leader epoch of its last unclean election.

use super::InvalidRecordReason;
use crate::ids::{LeaderEpoch, TopicId, TopicIdPartition, TopicName};
use crate::image::mirrors::MirrorsImage;
use crate::image::schemas::RegistryImage;
use crate::image::tiering::TieringImage;
use crate::image::{EpochFloors, TopicImage, TopicsImage};
use crate::record::{PartitionChange, PartitionRegistration};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One topic that was created or of which partitions changed.
#[derive(Clone, Debug)]
pub struct TopicDelta {
    base: Option<Arc<TopicImage>>,
    name: TopicName,
    id: TopicId,
    changes: BTreeMap<i32, Arc<PartitionRegistration>>,
}

impl TopicDelta {
    /// The topic's name.
    pub fn name(&self) -> &TopicName {
        &self.name
    }
    /// The topic's id.
    pub fn id(&self) -> TopicId {
        self.id
    }
    /// Whether the topic did not exist before.
    pub fn is_new(&self) -> bool {
        self.base.is_none()
    }
    /// Every partition that is new or changed: its number, its registration before, and after.
    pub fn partitions(
        &self,
    ) -> impl Iterator<Item = (i32, Option<&Arc<PartitionRegistration>>, &Arc<PartitionRegistration>)> {
        self.changes.iter().map(|(partition, new)| (*partition, self.before(*partition), new))
    }

    fn before(&self, partition: i32) -> Option<&Arc<PartitionRegistration>> {
        self.base.as_ref()?.partition(partition)
    }

    fn now(&self, partition: i32) -> Option<&Arc<PartitionRegistration>> {
        self.changes.get(&partition).or_else(|| self.before(partition))
    }

    fn next_partition(&self) -> i32 {
        let before = self.base.as_ref().map_or(0, |topic| topic.partitions.len() as i32);
        self.changes.last_key_value().map_or(before, |(last, _)| before.max(last + 1))
    }

    fn keeps_replicas(&self) -> bool {
        !self.is_new() && self.partitions().all(|(_, old, new)| old.is_some_and(|old| old.replicas == new.replicas))
    }

    fn apply(&self) -> TopicImage {
        let mut partitions = self.base.as_ref().map(|topic| topic.partitions.clone()).unwrap_or_default();
        for (partition, registration) in &self.changes {
            if !partitions.set_mut(*partition as usize, registration.clone()) {
                partitions.push_back_mut(registration.clone());
            }
        }
        TopicImage { name: self.name.clone(), id: self.id, partitions }
    }
}

/// Topics that were created, changed or deleted.
#[derive(Clone, Debug)]
pub struct TopicsDelta {
    base: TopicsImage,
    changed: BTreeMap<TopicId, TopicDelta>,
    deleted: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Names taken by topics of this delta.
    created_names: BTreeMap<TopicName, TopicId>,
    epoch_floors: EpochFloors,
    pub(super) unclean_epochs: RedBlackTreeMapSync<TopicIdPartition, LeaderEpoch>,
    pub(super) mirrors: MirrorsImage,
    pub(super) registry: RegistryImage,
    pub(super) tiering: TieringImage,
}

impl TopicsDelta {
    pub(super) fn new(base: TopicsImage) -> Self {
        Self {
            changed: BTreeMap::new(),
            deleted: BTreeMap::new(),
            created_names: BTreeMap::new(),
            epoch_floors: base.epoch_floors.clone(),
            unclean_epochs: base.unclean_epochs.clone(),
            mirrors: base.mirrors.clone(),
            registry: base.registry,
            tiering: base.tiering.clone(),
            base,
        }
    }

    pub(super) fn diff_against(&mut self, new: &TopicsImage) {
        self.epoch_floors = new.epoch_floors.clone();
        self.unclean_epochs = new.unclean_epochs.clone();
        self.mirrors = new.mirrors.clone();
        self.registry = new.registry;
        self.tiering = new.tiering.clone();
        for old in self.base.iter().filter(|old| new.by_id(old.id).is_none()) {
            self.deleted.insert(old.id, old.clone());
        }
        for topic in new.iter() {
            let base = self.base.by_id(topic.id).cloned();
            let before = |partition| base.as_ref().and_then(|b| b.partition(partition));
            let changes: BTreeMap<_, _> = topic
                .iter()
                .filter(|(partition, registration)| before(*partition) != Some(registration))
                .map(|(partition, registration)| (partition, registration.clone()))
                .collect();
            if base.is_none() {
                self.created_names.insert(topic.name.clone(), topic.id);
            }
            if base.is_none() || !changes.is_empty() {
                self.changed.insert(topic.id, TopicDelta { base, name: topic.name.clone(), id: topic.id, changes });
            }
        }
    }

    /// Topics that are new or have new or changed partitions, in the order of their ids.
    pub fn changed(&self) -> impl Iterator<Item = &TopicDelta> {
        self.changed.values()
    }
    /// Topics that did not exist before.
    pub fn created(&self) -> impl Iterator<Item = &TopicDelta> {
        self.changed.values().filter(|topic| topic.is_new())
    }
    /// Topics that are gone, as they were.
    pub fn deleted(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.deleted.values()
    }
    /// Whether no topic changed.
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.deleted.is_empty()
    }
    /// A partition as it is after this delta.
    pub fn partition(&self, id: TopicIdPartition) -> Option<&Arc<PartitionRegistration>> {
        match self.changed.get(&id.topic_id) {
            Some(topic) => topic.now(id.partition),
            None if self.deleted.contains_key(&id.topic_id) => None,
            None => self.base.partition(id),
        }
    }

    /// The name of a topic that exists after this delta.
    pub(super) fn name_of(&self, id: TopicId) -> Option<&str> {
        match self.changed.get(&id) {
            Some(topic) => Some(&topic.name),
            None => self.base.by_id(id).filter(|_| !self.deleted.contains_key(&id)).map(|topic| &*topic.name),
        }
    }

    /// The id of a topic that exists after this delta.
    pub(super) fn id_of(&self, name: &str) -> Option<TopicId> {
        let created = self.created_names.get(name).copied();
        created.or_else(|| self.base.id_of(name).filter(|old| !self.deleted.contains_key(old)))
    }

    pub(super) fn create(&mut self, name: &TopicName, id: TopicId) -> Result<(), InvalidRecordReason> {
        if self.id_of(name).is_some() || self.base.by_id(id).is_some() || self.changed.contains_key(&id) {
            return Err(InvalidRecordReason::DuplicateTopic(name.to_string()));
        }
        self.created_names.insert(name.clone(), id);
        self.changed.insert(id, TopicDelta { base: None, name: name.clone(), id, changes: BTreeMap::new() });
        Ok(())
    }

    pub(super) fn add_partition(
        &mut self,
        id: TopicId,
        partition: i32,
        registration: &PartitionRegistration,
    ) -> Result<&TopicName, InvalidRecordReason> {
        let topic = self.topic(id)?;
        if partition != topic.next_partition() {
            return Err(InvalidRecordReason::PartitionGap(id, partition));
        }
        if let Some(broken) = registration.broken_invariant() {
            return Err(InvalidRecordReason::BrokenPartition(id, partition, broken));
        }
        topic.changes.insert(partition, Arc::new(registration.clone()));
        Ok(&topic.name)
    }

    /// Applies a change. Returns the topic's name, and the partition before and after.
    pub(super) fn change_partition(
        &mut self,
        change: &PartitionChange,
    ) -> Result<(&TopicName, Arc<PartitionRegistration>, Arc<PartitionRegistration>), InvalidRecordReason> {
        let (id, partition) = (change.topic_id, change.partition);
        let topic = self.topic(id)?;
        let old = topic.now(partition).ok_or(InvalidRecordReason::UnknownPartition(id, partition))?.clone();
        let new = change.applied_to(&old);
        // A leader epoch has only one leader.
        let new_leader = new.leader != old.leader;
        let epochs_follow = Some(new.partition_epoch.0) == old.partition_epoch.0.checked_add(1)
            && new.leader_epoch >= old.leader_epoch
            && (!new_leader || new.leader_epoch > old.leader_epoch);
        if !epochs_follow {
            return Err(InvalidRecordReason::EpochGap(id, partition));
        }
        if let Some(broken) = new.broken_invariant() {
            return Err(InvalidRecordReason::BrokenPartition(id, partition, broken));
        }
        let new = Arc::new(new);
        topic.changes.insert(partition, new.clone());
        Ok((&topic.name, old, new))
    }

    /// Makes later topics of the same name start above this topic's leader epochs.
    pub(super) fn raise_epoch_floor(&mut self, id: TopicId) -> Result<(), InvalidRecordReason> {
        let topic = self.topic(id)?.apply();
        if let Some(used) = topic.partitions.iter().map(|partition| partition.leader_epoch).max() {
            self.epoch_floors.raise_above(&topic.name, used);
        }
        Ok(())
    }

    /// Starts to track unclean epochs. A replica outside the ISR may have missed an earlier one.
    pub(super) fn assume_unclean_elections(&mut self) {
        for (id, partition) in self.apply().partitions() {
            if partition.isr.len() < partition.replicas.len() {
                self.unclean_epochs.insert_mut(id, partition.leader_epoch);
            }
        }
    }

    /// Deletes a topic, and returns its name.
    pub(super) fn remove(&mut self, id: TopicId) -> Result<TopicName, InvalidRecordReason> {
        let topic = self.topic(id)?;
        let (name, base) = (topic.name.clone(), topic.base.clone());
        for partition in 0..topic.next_partition() {
            self.unclean_epochs.remove_mut(&TopicIdPartition { topic_id: id, partition });
        }
        self.mirrors.remove_topic(id);
        self.changed.remove(&id);
        if self.created_names.get(&name) == Some(&id) {
            self.created_names.remove(&name);
        }
        if let Some(base) = base {
            self.deleted.insert(id, base);
        }
        Ok(name)
    }

    fn topic(&mut self, id: TopicId) -> Result<&mut TopicDelta, InvalidRecordReason> {
        if !self.changed.contains_key(&id) {
            let alive = self.base.by_id(id).filter(|_| !self.deleted.contains_key(&id));
            let base = alive.cloned().ok_or(InvalidRecordReason::UnknownTopic(id))?;
            let delta = TopicDelta { name: base.name.clone(), id, changes: BTreeMap::new(), base: Some(base) };
            self.changed.insert(id, delta);
        }
        Ok(self.changed.get_mut(&id).expect("it was there, or was inserted above"))
    }

    pub(super) fn apply(&self) -> TopicsImage {
        let mut image = self.base.clone();
        image.epoch_floors = self.epoch_floors.clone();
        image.unclean_epochs = self.unclean_epochs.clone();
        image.mirrors = self.mirrors.clone();
        image.registry = self.registry;
        image.tiering = self.tiering.clone();
        for id in self.deleted.keys() {
            image.remove(*id);
        }
        for topic in self.changed.values() {
            let applied = Arc::new(topic.apply());
            if topic.keeps_replicas() { image.update(applied) } else { image.insert(applied) }
        }
        image
    }
}
