//! Applies the commands of a mirror's *coordinator*, the broker that polls the source cluster.
//!
//! Each change succeeds or fails on its own, except that all *switches* of a command do so
//! together. A switch ends the copying of a topic, so that it becomes writable. A *promotion*
//! prepares a switch, and may first block writes on the source with a *fence*. A *resync* finds the
//! records that both clusters have in common. A topic's *revision* grows with each change of its
//! state.

use super::edit::TopicEdit;
use super::{check_topic, existing, first_history, invalid, mark, next_number, promotion, push, store, users};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::config_control::ConfigControl;
use crate::controller::mirror_control::command::{CoordinatorChange, Refusals, ResyncPosition, TopicChange};
use crate::controller::topic_control::TopicControl;
use crate::controller::{Batch, ControllerError, NewPartitions, NewTopic};
use crate::ids::{BrokerEpoch, NodeId, TopicId, TopicIdPartition};
use crate::image::events::cut;
use crate::image::mirrors::READ_ONLY;
use crate::image::{MetadataImage, TopicImage};
use crate::record::mirror::limits::SETTINGS_BYTES_MAX;
use crate::record::mirror::{CopiedEntry, Mirror, MirrorPhase, MirrorRecord, MirroredTopic, TopicState};
use crate::record::{Cause, MetadataRecord};
use std::collections::BTreeMap;
use uuid::Uuid;

const CAUSE: Cause = Cause::MirrorCoordinator;

/// Makes `broker` the mirror's coordinator, if `coordinator_epoch` is still current.
pub(super) fn claim(
    batch: &mut Batch,
    name: &str,
    coordinator_epoch: i64,
    broker: NodeId,
    broker_epoch: BrokerEpoch,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mirror = existing(&image, name)?;
    if !ClusterControl::check_broker_epoch(&image, broker, broker_epoch)?.is_active() {
        return Err(ControllerError::NotReady(format!("broker {broker} is fenced or shutting down")));
    }
    if mirror.coordinator_epoch != coordinator_epoch {
        let is_repeated = mirror.coordinator == Some(broker);
        return if is_repeated { Ok(()) } else { Err(ControllerError::FencedLeaderEpoch) };
    }
    let coordinator_epoch = next_number(&image, coordinator_epoch);
    store(batch, CAUSE, name, Mirror { coordinator: Some(broker), coordinator_epoch, ..mirror.clone() })
}

pub(super) fn apply(
    topics: TopicControl<'_>,
    batch: &mut Batch,
    name: &str,
    coordinator_epoch: i64,
    changes: Vec<CoordinatorChange>,
) -> Result<Refusals, ControllerError> {
    let mirror = existing(batch.image(), name)?;
    if mirror.coordinator.is_none() || mirror.coordinator_epoch != coordinator_epoch {
        return Err(ControllerError::FencedLeaderEpoch);
    }
    let mut control = CoordinatorControl { budget: topics.config.partitions_per_request_max, topics, name };
    let mut refusals = Refusals::new();
    let mut switches = BTreeMap::new();
    let mut switch_indices = Vec::new();
    for (index, change) in changes.into_iter().enumerate() {
        if let CoordinatorChange::Topic { id, revision, change: TopicChange::Switch } = change {
            switches.insert(id, revision);
            switch_indices.push(index);
        } else if let Err(error) = control.apply(batch, change) {
            refusals.push((index, cut(&error.to_string())));
        }
    }
    if !switches.is_empty()
        && let Err(error) = promotion::switch(control.topics.cluster, batch, name, &switches)
    {
        let cause = cut(&error.to_string());
        refusals.extend(switch_indices.into_iter().map(|index| (index, cause.clone())));
    }
    Ok(refusals)
}

struct CoordinatorControl<'c, 'n> {
    topics: TopicControl<'c>,
    /// The mirror's name.
    name: &'n str,
    /// The partitions that the command may still create.
    budget: i32,
}

impl CoordinatorControl<'_, '_> {
    fn apply(&mut self, batch: &mut Batch, change: CoordinatorChange) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let mirror = existing(&image, self.name)?;
        match change {
            CoordinatorChange::CreateTopic { name, source_topic_id, partitions, configs } => {
                let state = match mirror.phase {
                    MirrorPhase::Active => TopicState::Mirroring,
                    MirrorPhase::Promoting { fence } => TopicState::Promoting { fence },
                    phase => return Err(invalid(format!("the mirror is {}", phase.name()))),
                };
                let configs = configs.into_iter().map(|(name, value)| (name, Some(value))).collect();
                let topic =
                    NewTopic { name, partitions, replication_factor: -1, assignments: BTreeMap::new(), configs };
                self.create_topic(batch, &topic, MirroredTopic::new(self.name, source_topic_id, state))
            }
            CoordinatorChange::Topic { id, revision, change } => {
                let edit = TopicEdit::coordinated(&image, self.name, id, revision)?;
                self.change_topic(batch, edit, change)
            }
            CoordinatorChange::Copied {
                entry: CopiedEntry::User(_) | CopiedEntry::Member { .. } | CopiedEntry::RevokedUser(_),
                exists: true,
            } => Err(invalid("a user or a membership is marked only together with its change")),
            CoordinatorChange::Copied { entry, exists } => mark(batch, CAUSE, self.name, entry, exists),
            CoordinatorChange::User(user) => users::copy(batch, self.name, &user),
            CoordinatorChange::Memberships(change) => users::copy_memberships(batch, self.name, change),
            CoordinatorChange::GroupsRead { at_ms } if mirror.groups_read_ms == Some(at_ms) => Ok(()),
            CoordinatorChange::GroupsRead { at_ms } => {
                push(batch, CAUSE, MirrorRecord::GroupsRead { name: self.name.to_owned(), at_ms })
            }
            CoordinatorChange::Close => {
                let is_cancelled = matches!(mirror.phase, MirrorPhase::Active | MirrorPhase::Paused);
                if is_cancelled || image.mirrors().topics_of(self.name).any(|(_, topic)| topic.state.is_mirrored()) {
                    return Err(invalid("the promotion is cancelled or incomplete"));
                }
                store(batch, CAUSE, self.name, Mirror { phase: MirrorPhase::Closed, ..mirror.clone() })
            }
        }
    }

    fn create_topic(
        &mut self,
        batch: &mut Batch,
        topic: &NewTopic,
        mut mirrored: MirroredTopic,
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let old = image.topics.id_of(&topic.name).and_then(|id| image.mirrors().topic(id));
        if old.is_some_and(|old| old.mirror == self.name && old.source_topic_id == mirrored.source_topic_id) {
            return Ok(());
        }
        check_topic(&topic.name, usize::try_from(topic.partitions).unwrap_or(0))?;
        check_configs(&topic.configs)?;
        let validate_only = false;
        let id = self.topics.create_one(batch, Cause::MirrorNewTopic, topic, validate_only, &mut self.budget)?.id;
        mirrored.revision = next_number(&image, 0);
        let mut records = first_histories(batch.image(), id, 0);
        records.push(MirrorRecord::Topic { id, topic: mirrored }.into());
        batch.attach(records)
    }

    fn grow(&mut self, batch: &mut Batch, topic: &TopicImage, count: i32) -> Result<(), ControllerError> {
        let present = topic.partitions.len();
        let Some(requested) = usize::try_from(count).ok().filter(|requested| *requested > present) else {
            return Ok(());
        };
        check_topic(&topic.name, requested)?;
        let request = NewPartitions { topic: topic.name.to_string(), count, assignments: None };
        let validate_only = false;
        self.topics.add_partitions(batch, CAUSE, &request, validate_only, &mut self.budget)?;
        let records = first_histories(batch.image(), topic.id, present);
        batch.attach(records)
    }

    fn change_topic(
        &mut self,
        batch: &mut Batch,
        mut edit: TopicEdit<'_>,
        change: TopicChange,
    ) -> Result<(), ControllerError> {
        let cluster = self.topics.cluster;
        match (change, edit.mirrored.state.clone()) {
            (TopicChange::Grow { partitions }, state) if state.is_mirrored() => {
                return self.grow(batch, edit.topic, partitions);
            }
            (TopicChange::Configs(configs), state) if state.is_mirrored() => {
                check_configs(&configs)?;
                let control = ConfigControl { cluster, client: None };
                return control.alter_topic(batch, CAUSE, &edit.topic.name, configs);
            }
            (TopicChange::CaughtUp { at_ms }, state) if state.is_fetching() => edit.mirrored.caught_up_ms = Some(at_ms),
            (TopicChange::ReadLimits(limits), _) if limits.len() <= edit.topic.partitions.len() => {
                edit.mirrored.read_limits = limits;
            }
            (TopicChange::Fence(fence), TopicState::Promoting { .. }) => edit.mirrored.fence = fence,
            (TopicChange::Fence(None), _) => edit.mirrored.fence = None,
            (TopicChange::Stop { cause, message }, state) if state.is_mirrored() => edit.mirrored.stop(cause, &message),
            (TopicChange::Resynced { source_topic_id, positions }, TopicState::Resyncing) => {
                finish_resync(&mut edit, source_topic_id, &positions)?;
            }
            (TopicChange::Returned, TopicState::Returning { is_finishing: true, .. }) => {
                edit.mirrored.state = TopicState::Returned;
            }
            _ => return Err(edit.refusal("the change does not apply")),
        }
        edit.push(cluster, batch, CAUSE)
    }
}

/// The records that mark a topic's new partitions as mirrored from their first leader epoch on.
/// That epoch is the topic name's *epoch floor*, which the deletion of a topic raises.
fn first_histories(image: &MetadataImage, topic_id: TopicId, from: usize) -> Vec<MetadataRecord> {
    let new = image.topics.by_id(topic_id).into_iter().flat_map(|topic| topic.iter()).skip(from);
    new.map(|(partition, state)| first_history(TopicIdPartition { topic_id, partition }, state.leader_epoch)).collect()
}

fn check_configs(configs: &BTreeMap<String, Option<String>>) -> Result<(), ControllerError> {
    // A promotion sets this config to fence the source. A copy would keep the promoted topic
    // read-only.
    if configs.contains_key(READ_ONLY) {
        return Err(invalid(format!("a mirror does not copy {READ_ONLY}")));
    }
    if configs.values().flatten().map(String::len).sum::<usize>() > SETTINGS_BYTES_MAX {
        return Err(invalid(format!("the topic's configs exceed {SETTINGS_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn finish_resync(
    edit: &mut TopicEdit<'_>,
    source_topic_id: Option<Uuid>,
    positions: &[ResyncPosition],
) -> Result<(), ControllerError> {
    let topic = edit.topic;
    let is_negative =
        |position: &ResyncPosition| position.resume_offset < 0 || position.truncate_to.is_some_and(i64::is_negative);
    if positions.len() != topic.partitions.len() || positions.iter().any(is_negative) {
        return Err(edit.refusal("each partition needs one position, without negative offsets"));
    }
    for (partition, position) in (0..).zip(positions) {
        if let Some(offset) = position.truncate_to {
            edit.truncate(partition, offset)?;
        }
        let history = edit.history_mut(partition);
        history.source_epochs.clear();
        history.resume_offset = position.resume_offset;
        history.switch_offset = None;
    }
    edit.mirrored.state = TopicState::Mirroring;
    edit.mirrored.source_topic_id = source_topic_id;
    edit.mirrored.caught_up_ms = None;
    edit.mirrored.clear_stop();
    Ok(())
}
