//! [`TopicEdit`] collects the changes of one mirrored topic, and turns them into one decision.
//!
//! A *mirror* copies topics from another cluster. A partition's *history* records which of its
//! leader epochs hold copied batches. A *promotion* is a set of topics that are to become writable
//! together.

use super::promotion::JointEdit;
use super::{invalid, next_number};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::partition_change_builder::TopicRules;
use crate::controller::topic_rules::check_unprotected;
use crate::controller::{Batch, ControllerError};
use crate::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use crate::image::{MetadataImage, TopicImage};
use crate::record::mirror::{MirrorHistory, MirrorRecord, MirroredTopic, Truncation};
use crate::record::{Cause, MetadataRecord, PartitionRegistration};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct TopicEdit<'i> {
    image: &'i MetadataImage,
    pub(super) topic: &'i TopicImage,
    /// The topic's new state. Its *revision*, which versions that state, is raised when the records
    /// are built.
    pub(super) mirrored: MirroredTopic,
    histories: BTreeMap<i32, MirrorHistory>,
    /// The partitions that get a new leader epoch, each with the epoch that it must exceed.
    new_epochs: BTreeMap<i32, (&'i PartitionRegistration, LeaderEpoch)>,
    truncated: BTreeSet<i32>,
}

impl<'i> TopicEdit<'i> {
    pub(super) fn new(image: &'i MetadataImage, topic: &'i TopicImage, mirrored: MirroredTopic) -> Self {
        Self {
            image,
            topic,
            mirrored,
            histories: BTreeMap::new(),
            new_epochs: BTreeMap::new(),
            truncated: BTreeSet::new(),
        }
    }

    /// Starts from the current state of a topic that belongs to a mirror.
    pub(super) fn of(image: &'i MetadataImage, id: TopicId) -> Result<Self, ControllerError> {
        let topic = image.topics.by_id(id).ok_or(ControllerError::UnknownTopicId)?;
        let mirrored = image.mirrors().topic(id).ok_or_else(|| invalid("the topic belongs to no mirror"))?;
        Ok(Self::new(image, topic, mirrored.clone()))
    }

    /// Like [`Self::of`], for a change that the coordinator of `mirror` has based on `revision`.
    pub(super) fn coordinated(
        image: &'i MetadataImage,
        mirror: &str,
        id: TopicId,
        revision: i64,
    ) -> Result<Self, ControllerError> {
        let edit = Self::of(image, id)?;
        if edit.mirrored.mirror != mirror {
            return Err(edit.refusal("it belongs to another mirror"));
        }
        edit.check_revision(revision)?;
        Ok(edit)
    }

    pub(super) fn cancels_promotion(&self) -> bool {
        let was_promoting = self.image.mirrors().topic(self.topic.id).is_some_and(|old| old.state.is_promoting());
        was_promoting && self.mirrored.state.is_mirrored() && !self.mirrored.state.is_promoting()
    }

    pub(super) fn refusal(&self, why: &str) -> ControllerError {
        invalid(format!("topic {} is {}: {why}", self.topic.name, self.mirrored.state.name().replace('_', " ")))
    }

    pub(super) fn check_revision(&self, revision: i64) -> Result<(), ControllerError> {
        if revision == self.mirrored.revision { Ok(()) } else { Err(self.refusal("its state has changed")) }
    }

    pub(super) fn history(&self, partition: i32) -> Option<&MirrorHistory> {
        let id = TopicIdPartition { topic_id: self.topic.id, partition };
        self.histories.get(&partition).or_else(|| self.image.mirrors().history(id))
    }

    pub(super) fn history_mut(&mut self, partition: i32) -> &mut MirrorHistory {
        let stored = self.image.mirrors().history(TopicIdPartition { topic_id: self.topic.id, partition });
        self.histories.entry(partition).or_insert_with(|| stored.cloned().unwrap_or_default())
    }

    /// Ends the current leader epoch and returns the next. Without a leader, an election starts it.
    pub(super) fn start_epoch(&mut self, partition: i32, registration: &'i PartitionRegistration) -> LeaderEpoch {
        if !registration.has_leader() {
            return registration.leader_epoch.next();
        }
        self.new_epochs.entry(partition).or_insert((registration, registration.leader_epoch)).1.next()
    }

    /// Raises the leader epoch far above the source's, unless it is already.
    pub(super) fn reserve_epochs(
        &mut self,
        partition: i32,
        registration: &'i PartitionRegistration,
        source_epoch: i32,
        log_end: i64,
    ) {
        let id = TopicIdPartition { topic_id: self.topic.id, partition };
        if self.image.must_reserve_epochs(id, source_epoch) && !self.new_epochs.contains_key(&partition) {
            let last = self.history_mut(partition).reserve_epochs(registration.leader_epoch, source_epoch, log_end);
            self.new_epochs.insert(partition, (registration, last));
        }
    }

    /// Removes the records from `offset` on. Replicas may keep different amounts of a compacted
    /// log, so only the leader stays in the ISR and ELR, as after an unclean election.
    pub(super) fn truncate(&mut self, partition: i32, offset: i64) -> Result<(), ControllerError> {
        check_unprotected(self.image, &self.topic.name, "remove the records that differ from the source's")?;
        let Some(registration) = self.topic.partition(partition).filter(|state| state.has_leader()) else {
            return Err(self.refusal(&format!("partition {partition} needs a leader to be truncated")));
        };
        let pointer = self.image.remote_pointer(TopicIdPartition { topic_id: self.topic.id, partition });
        if pointer.is_some_and(|pointer| offset < pointer.end) {
            return Err(self.refusal(&format!(
                "partition {partition} cannot be truncated to offset {offset}, because later records are in the \
                 bucket: delete the topic, or set remote.storage.enable=false and remote.log.delete.on.disable=true"
            )));
        }
        let leader_epoch = self.start_epoch(partition, registration);
        self.truncated.insert(partition);
        let added = self.history_mut(partition).add_truncation(Truncation { offset, leader_epoch });
        added.map_err(|why| self.refusal(&why))
    }

    /// The partition changes and the mirror's records for whatever differs from the image.
    pub(super) fn into_records(self, cluster: &ClusterControl) -> (Vec<MetadataRecord>, Vec<MetadataRecord>) {
        let Self { image, topic, mut mirrored, histories, new_epochs, truncated } = self;
        let rules = TopicRules::of(image, &topic.name);
        let mut records = Vec::new();
        for (partition, (old, used)) in new_epochs {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            let mut builder = rules.builder(id, old).leader_epoch_above(used);
            if truncated.contains(&partition) {
                let followers = old.replicas.iter().filter(|replica| **replica != old.leader);
                builder = followers.fold(builder, |builder, follower| builder.log_lost(*follower));
            }
            records.extend(cluster.build(image, id, old, builder));
        }
        let mut states = Vec::new();
        for (partition, history) in histories {
            let id = TopicIdPartition { topic_id: topic.id, partition };
            if image.mirrors().history(id) != Some(&history) {
                states.push(MirrorRecord::History { id, history }.into());
            }
        }
        let old = image.mirrors().topic(topic.id);
        if old.is_none_or(|old| old.state != mirrored.state) {
            mirrored.revision = next_number(image, old.map_or(0, |old| old.revision)).max(mirrored.revision);
        }
        if old != Some(&mirrored) {
            states.push(MirrorRecord::Topic { id: topic.id, topic: mirrored }.into());
        }
        (records, states)
    }

    pub(super) fn push(self, cluster: &ClusterControl, batch: &mut Batch, cause: Cause) -> Result<(), ControllerError> {
        if self.cancels_promotion() {
            let name = self.mirrored.mirror.clone();
            return JointEdit::new(self.image, &name, vec![self])?.push(cluster, batch, cause);
        }
        let (mut records, states) = self.into_records(cluster);
        records.extend(states);
        batch.push(cause, records)
    }
}
