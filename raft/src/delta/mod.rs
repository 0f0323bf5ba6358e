//! The changes that a batch of committed records makes, and their publication.
//!
//! Replay takes an image and committed records. It yields the next image and its changes, for the
//! cluster ([`MetadataDelta`]) and for one broker ([`LocalReplicaChanges`]). It makes no decision,
//! and depends only on the image and the record. An invalid record is a [`ReplayError`] and stops
//! the node, because skipping it would make nodes diverge.
//!
//! A delta belongs to one task. It shares the image's persistent maps, and holds only the
//! partitions that changed, so its cost is proportional to the change.
//!
//! A [`crate::record::Provenance`] says who decided, when and why. The records from it to the next
//! one, or to the end of their entry, also become events ([`crate::image::EventsImage`]). Other
//! records make no events.

mod cluster;
mod configs;
mod events;
mod loader;
mod local;
mod mirrors;
mod tiering;
mod topics;

pub use cluster::ClusterDelta;
pub use configs::ConfigsDelta;
pub use loader::{MetadataLoader, MetadataPublisher};
pub use local::{LocalReplicaChanges, ReplicaChange, ReplicaRemoved};
pub use topics::{TopicDelta, TopicsDelta};

use events::EventsDelta;
use tiering::TieringChanges;

use crate::history::Stamp;
use crate::ids::{BrokerEpoch, MetadataOffset, NodeId, TermId, TopicId, TopicIdPartition};
use crate::image::events::{EventDetail, cut};
use crate::image::mirrors::READ_ONLY;
use crate::image::schemas::SCHEMAS_TOPIC;
use crate::image::tiering_configs::REMOTE_STORAGE_ENABLE;
use crate::image::{AclsImage, ClientQuotasImage, FeaturesImage, MetadataImage, ScramImage};
use crate::record::{
    DirectoryState, FeatureLevel, LeaderRecoveryState, METADATA_VERSION_FEATURE, MetadataRecord, ScramMechanism,
    UserGroups,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A record that contradicts the preceding log, because of corruption or a bug. Fatal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("metadata log entry {index} cannot be applied: {why}")]
pub struct ReplayError {
    /// The entry.
    pub index: MetadataOffset,
    /// What is wrong with it.
    pub why: InvalidRecordReason,
}

/// Why a record is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecordReason {
    /// An entry at or below one that was applied already.
    #[error("entry {0} was already applied")]
    OutOfOrder(MetadataOffset),
    /// The cluster was formed before.
    #[error("the cluster is already formed")]
    SecondFormation,
    /// The broker is not registered.
    #[error("broker {0} is not registered")]
    UnknownBroker(NodeId),
    /// The broker has another epoch.
    #[error("broker {id} has epoch {current}, not {given}")]
    WrongBrokerEpoch {
        /// The broker.
        id: NodeId,
        /// Its epoch.
        current: BrokerEpoch,
        /// The record's.
        given: BrokerEpoch,
    },
    /// A registration that does not come after the one before.
    #[error("broker {id} registers with epoch {given}, which is not above its current epoch {current}")]
    EpochNotAbove {
        /// The broker.
        id: NodeId,
        /// Its epoch so far.
        current: BrokerEpoch,
        /// The record's.
        given: BrokerEpoch,
    },
    /// The topic does not exist.
    #[error("topic {0} does not exist")]
    UnknownTopic(TopicId),
    /// The name or the id is taken.
    #[error("topic {0} already exists")]
    DuplicateTopic(String),
    /// The partition does not exist.
    #[error("partition {1} of topic {0} does not exist")]
    UnknownPartition(TopicId, i32),
    /// Partitions come in order.
    #[error("partition {1} of topic {0} is out of sequence")]
    PartitionGap(TopicId, i32),
    /// The partition epoch must rise by one. The leader epoch never falls, and rises with a new
    /// leader.
    #[error("the epochs of partition {1} of topic {0} are out of sequence")]
    EpochGap(TopicId, i32),
    /// A partition's state violates an invariant.
    #[error("partition {1} of topic {0}: {2}")]
    BrokenPartition(TopicId, i32, &'static str),
    /// Producer ids only grow.
    #[error("the next producer id would go back to {0}")]
    ProducerIdsGoBack(i64),
    /// A `metadata.version` this build cannot replay.
    #[error("metadata.version {0} is not supported by this build")]
    UnknownMetadataVersion(i16),
    /// The ACL or credential to remove does not exist.
    #[error("the ACL or credential to remove does not exist")]
    UnknownRule,
}

/// The changes since a base image.
#[derive(Clone, Debug)]
pub struct MetadataDelta {
    base: Arc<MetadataImage>,
    offset: MetadataOffset,
    /// Topics and partitions that changed.
    pub topics: TopicsDelta,
    /// Brokers that changed.
    pub cluster: ClusterDelta,
    /// Configs that changed.
    pub configs: ConfigsDelta,
    features: FeaturesImage,
    features_changed: BTreeSet<String>,
    next_producer_id: i64,
    quotas: ClientQuotasImage,
    acls: AclsImage,
    scram: ScramImage,
    events: EventsDelta,
    mirror_changes: BTreeSet<TopicId>,
    tiering: TieringChanges,
}

impl MetadataDelta {
    /// An empty delta on top of `base`.
    pub fn new(base: Arc<MetadataImage>) -> Self {
        Self {
            offset: base.offset,
            topics: TopicsDelta::new(base.topics.clone()),
            cluster: ClusterDelta::new(base.cluster.clone()),
            configs: ConfigsDelta::new(base.configs.clone()),
            features: base.features.clone(),
            features_changed: BTreeSet::new(),
            next_producer_id: base.next_producer_id,
            quotas: base.quotas.clone(),
            acls: base.acls.clone(),
            scram: base.scram.clone(),
            events: EventsDelta::new(base.events.clone()),
            mirror_changes: BTreeSet::new(),
            tiering: TieringChanges::default(),
            base,
        }
    }

    /// What differs between two images, for a node that got the newer one as a snapshot.
    pub fn between(base: Arc<MetadataImage>, new: &MetadataImage) -> Self {
        let mut delta = Self::new(base);
        delta.offset = new.offset;
        delta.topics.diff_against(&new.topics);
        delta.cluster.diff_against(&new.cluster);
        delta.configs.diff_against(&new.configs);
        let changed = |name: &&str| delta.base.features.level(name) != new.features.level(name);
        let names = delta.base.features.iter().chain(new.features.iter()).map(|(name, _)| name);
        delta.features_changed = names.filter(changed).map(str::to_owned).collect();
        delta.features = new.features.clone();
        delta.next_producer_id = new.next_producer_id;
        delta.quotas = new.quotas.clone();
        delta.acls = new.acls.clone();
        delta.scram = new.scram.clone();
        delta.events = EventsDelta::new(new.events.clone());
        delta.mirror_changes = mirrors::changes_between(&delta.base, new);
        delta.tiering = TieringChanges::between(&delta.base, new);
        delta
    }

    /// The image before this delta.
    pub fn base(&self) -> &Arc<MetadataImage> {
        &self.base
    }
    /// The log index of the last entry in this delta.
    pub fn offset(&self) -> MetadataOffset {
        self.offset
    }
    /// Finalized features that changed, with their level now (0: no longer in force).
    pub fn changed_features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features_changed.iter().map(|name| (name.as_str(), self.features.level(name)))
    }
    /// Whether any SCRAM credential changed.
    pub fn scram_changed(&self) -> bool {
        self.scram.credentials != self.base.scram.credentials
    }
    /// The changes to one broker's replicas.
    pub fn local_changes(&self, broker: NodeId) -> LocalReplicaChanges {
        LocalReplicaChanges::of(&self.topics, broker)
    }

    /// Advances the offset to `index`, also for blank and membership entries.
    pub fn advance(&mut self, index: MetadataOffset) -> Result<(), ReplayError> {
        if index < self.offset {
            return Err(ReplayError { index, why: InvalidRecordReason::OutOfOrder(index) });
        }
        if index > self.offset {
            self.events.end_entry();
        }
        self.offset = index;
        Ok(())
    }

    /// Replays one record of the entry at `index`. After an error, discard the delta.
    pub fn replay(&mut self, index: MetadataOffset, record: &MetadataRecord) -> Result<(), ReplayError> {
        if index <= self.base.offset {
            return Err(ReplayError { index, why: InvalidRecordReason::OutOfOrder(index) });
        }
        self.advance(index)?;
        self.take(index, record).map_err(|why| ReplayError { index, why })
    }

    /// Starts a new epoch of schema ids. See the invariants of [`crate::schemas`].
    fn renew_schema_id_epoch(&mut self) {
        if self.features.is_finalized(FeatureLevel::METADATA_7) {
            let term_id = self.cluster.history().stamp().map_or(TermId(0), |stamp| stamp.term_id);
            self.topics.registry.renew_id_epoch(Stamp { term_id, offset: self.offset });
        }
    }

    /// Applies one record, and collects its event.
    fn take(&mut self, index: MetadataOffset, record: &MetadataRecord) -> Result<(), InvalidRecordReason> {
        let mut events = self.events.collector();
        match record {
            MetadataRecord::Formation(formation) => {
                self.cluster.form(formation)?;
                events.formed(formation);
            }
            MetadataRecord::RegisterBroker(registration) => {
                let before = self.cluster.image().broker(registration.id).cloned();
                self.cluster.register(index, registration)?;
                events.registered(before.as_deref(), registration);
                // The metadata may be restored too, from before the registry's first write.
                let may_be_restored =
                    registration.directories.iter().any(|directory| directory.state == DirectoryState::LogLost);
                if may_be_restored && self.topics.registry.claim().is_none() {
                    self.renew_schema_id_epoch();
                }
            }
            MetadataRecord::FenceBroker { id, epoch } => {
                self.cluster.change(*id, *epoch, |b| b.fenced = true)?;
                events.happened(|| EventDetail::BrokerFenced { id: *id, epoch: *epoch });
            }
            MetadataRecord::UnfenceBroker { id, epoch } => {
                self.cluster.change(*id, *epoch, |b| {
                    b.fenced = false;
                    b.shutting_down = false;
                })?;
                events.happened(|| EventDetail::BrokerUnfenced { id: *id, epoch: *epoch });
            }
            MetadataRecord::BrokerShuttingDown { id, epoch } => {
                self.cluster.change(*id, *epoch, |b| b.shutting_down = true)?;
                events.happened(|| EventDetail::BrokerShuttingDown { id: *id, epoch: *epoch });
            }
            MetadataRecord::BrokerDirectories { id, epoch, directories } => {
                let before = self.cluster.image().broker(*id).cloned();
                self.cluster.change(*id, *epoch, |b| b.record.directories.clone_from(directories))?;
                events.directories(before.as_deref(), *id, *epoch, directories);
            }
            MetadataRecord::UnregisterBroker { id, epoch } => {
                self.cluster.unregister(*id, *epoch)?;
                self.cluster.history().forget_broker(*id);
                events.happened(|| EventDetail::BrokerUnregistered { id: *id, epoch: *epoch });
            }
            MetadataRecord::Topic { name, id } => {
                self.topics.create(name, *id)?;
                events.topic_created(name, *id);
            }
            MetadataRecord::Partition { topic_id, partition, registration } => {
                let topic = self.topics.add_partition(*topic_id, *partition, registration)?;
                events.partition_added(topic, *topic_id);
            }
            MetadataRecord::PartitionChange(change) => {
                let (topic, before, after) = self.topics.change_partition(change)?;
                events.partition_changed(topic, change.partition, &before, &after);
                // A new leader that is still recovering was elected uncleanly. Its epoch is
                // remembered, because records from before it may be lost.
                let is_election = after.has_leader() && after.leader_epoch != before.leader_epoch;
                if is_election
                    && after.recovery_state == LeaderRecoveryState::Recovering
                    && self.features.is_finalized(FeatureLevel::METADATA_7)
                {
                    let id = TopicIdPartition { topic_id: change.topic_id, partition: change.partition };
                    self.topics.unclean_epochs.insert_mut(id, after.leader_epoch);
                    if self.topics.registry.owns(id.topic_id) {
                        self.renew_schema_id_epoch();
                    }
                }
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                if self.features.is_finalized(FeatureLevel::METADATA_6) {
                    self.topics.raise_epoch_floor(*topic_id)?;
                }
                let name = self.topics.remove(*topic_id)?;
                self.configs.clear_topic(&name);
                events.topic_deleted(&name);
                self.update_tiering(*topic_id);
                if &*name == SCHEMAS_TOPIC {
                    self.topics.registry.set_claim(None);
                    self.renew_schema_id_epoch();
                }
            }
            MetadataRecord::Config { resource, name, value } if resource.is_state_table() => {
                self.configs.set_table_entry(resource, name, value.as_deref());
            }
            MetadataRecord::Config { resource, name, value } => {
                events.config_changed(self.configs.image(), resource, name, value.as_deref());
                self.configs.set(resource, name, value.as_deref());
                if name == REMOTE_STORAGE_ENABLE {
                    self.update_tiering_of(&resource.name);
                }
                if name == READ_ONLY {
                    self.mirror_changes.extend(self.base.topics.id_of(&resource.name));
                }
            }
            MetadataRecord::ProducerIds { next } => {
                if *next < self.next_producer_id {
                    return Err(InvalidRecordReason::ProducerIdsGoBack(*next));
                }
                self.next_producer_id = *next;
            }
            MetadataRecord::FeatureLevel { name, level } => {
                self.set_feature(name, *level)?;
                self.events.collector().happened(|| EventDetail::FeatureChanged { name: cut(name), level: *level });
            }
            MetadataRecord::ClientQuota { .. }
            | MetadataRecord::AccessControlEntry(_)
            | MetadataRecord::RemoveAccessControlEntry { .. }
            | MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential { .. } => {
                self.replay_security(record)?;
                self.events.collector().security_changed(record);
            }
            MetadataRecord::Provenance(provenance) => {
                // Every entry that a controller writes has one.
                self.cluster.history().advance(index);
                self.events.begin(index, *provenance);
            }
            MetadataRecord::Observation(observation) => events.happened(|| EventDetail::Observed(*observation)),
            MetadataRecord::Voters(voters) => self.cluster.set_voters(voters),
            MetadataRecord::TermStarted(id) => self.cluster.history().begin_term(*id, index),
            MetadataRecord::RecoveryFinished => self.cluster.history().set_recovery_finished(true),
            MetadataRecord::RecoveryResumed => self.cluster.history().set_recovery_finished(false),
            MetadataRecord::StampSynced { broker, directory, offset } => {
                self.cluster.history().set_synced(*broker, *directory, *offset)
            }
            MetadataRecord::SessionsEnded { user, until_ms } => self.scram.logouts.end(*user, *until_ms),
            MetadataRecord::Memberships { user, groups } => self.acls.set_groups(user, groups.clone()),
            MetadataRecord::DedicatedController(node) => self.cluster.set_dedicated_controller(*node),
            MetadataRecord::SlowDisk { broker, is_slow } => self.cluster.set_slow_disk(*broker, *is_slow),
            MetadataRecord::Mirror(record) => self.replay_mirror(record)?,
            MetadataRecord::Tiering(record) => self.replay_tiering(record)?,
            MetadataRecord::SchemaRegistry { topic, skips_ids } => {
                if let Some(unknown) = topic.filter(|id| self.topics.name_of(*id).is_none()) {
                    return Err(InvalidRecordReason::UnknownTopic(unknown));
                }
                self.topics.registry.set_claim(*topic);
                self.update_tiering_of(SCHEMAS_TOPIC);
                if *skips_ids {
                    self.renew_schema_id_epoch();
                }
            }
            MetadataRecord::Policy { node, settings } => self.cluster.set_policy(*node, settings.clone()),
            MetadataRecord::DeadLetterOwner { group, owner } => {
                self.cluster.set_dead_letter_owner(group, owner.clone())
            }
        }
        Ok(())
    }

    fn set_feature(&mut self, name: &str, level: i16) -> Result<(), InvalidRecordReason> {
        if name == METADATA_VERSION_FEATURE && !FeatureLevel::exists(name, level) {
            return Err(InvalidRecordReason::UnknownMetadataVersion(level));
        }
        let had_unclean_epochs = self.features.is_finalized(FeatureLevel::METADATA_7);
        if level == 0 {
            self.features.levels.remove_mut(name);
        } else {
            self.features.levels.insert_mut(name.to_owned(), level);
        }
        if !had_unclean_epochs && self.features.is_finalized(FeatureLevel::METADATA_7) {
            self.topics.assume_unclean_elections();
        }
        self.features_changed.insert(name.to_owned());
        Ok(())
    }

    fn replay_security(&mut self, record: &MetadataRecord) -> Result<(), InvalidRecordReason> {
        match record {
            MetadataRecord::ClientQuota { entity, key, value } => {
                let mut quotas = self.quotas.of(entity).cloned().unwrap_or_default();
                match value {
                    Some(value) => quotas.insert(key.clone(), *value),
                    None => quotas.remove(key),
                };
                if quotas.is_empty() {
                    self.quotas.entities.remove_mut(entity);
                } else {
                    self.quotas.entities.insert_mut(entity.clone(), Arc::new(quotas));
                }
            }
            MetadataRecord::AccessControlEntry(entry) => {
                self.acls.insert(entry.clone());
            }
            MetadataRecord::RemoveAccessControlEntry { id } => {
                if !self.acls.remove(id) {
                    return Err(InvalidRecordReason::UnknownRule);
                }
            }
            MetadataRecord::UserScramCredential(credential) => {
                let key = (credential.user.clone(), credential.mechanism);
                self.scram.credentials.insert_mut(key, Arc::new(credential.clone()));
                self.topics.mirrors.disown_user(&credential.user);
            }
            MetadataRecord::RemoveUserScramCredential { user, mechanism } => {
                if !self.scram.credentials.remove_mut(&(user.clone(), *mechanism)) {
                    return Err(InvalidRecordReason::UnknownRule);
                }
                self.topics.mirrors.disown_user(user);
                // The controller follows this record with the memberships that stay.
                let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512];
                if mechanisms.into_iter().all(|mechanism| self.scram.credential(user, mechanism).is_none()) {
                    self.acls.set_groups(user, UserGroups::NONE);
                }
            }
            _ => unreachable!("take() sends only quotas, rules and credentials here"),
        }
        Ok(())
    }

    /// Builds the image after this delta.
    pub fn apply(&self) -> MetadataImage {
        MetadataImage {
            offset: self.offset,
            cluster: self.cluster.image().clone(),
            topics: self.topics.apply(),
            configs: self.configs.image().clone(),
            features: self.features.clone(),
            next_producer_id: self.next_producer_id,
            quotas: self.quotas.clone(),
            acls: self.acls.clone(),
            scram: self.scram.clone(),
            events: self.events.image(),
        }
    }
}

#[cfg(test)]
mod tests;
