//! Replays the records of mirrors, which copy topics from another cluster, and tracks the topics
//! whose replicas they affect.

use super::{InvalidRecordReason, MetadataDelta};
use crate::ids::{TopicId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::ConfigResource;
use crate::record::mirror::{MirrorRecord, TopicState};
use std::collections::BTreeSet;

impl MetadataDelta {
    /// The topics whose write mode, read limits, retention mode or mirror history may have changed.
    /// It omits deleted topics, and may omit new ones.
    pub fn mirror_changes(&self) -> impl Iterator<Item = TopicId> {
        self.mirror_changes.iter().copied().filter(|id| self.topics.name_of(*id).is_some())
    }

    pub(super) fn replay_mirror(&mut self, record: &MirrorRecord) -> Result<(), InvalidRecordReason> {
        self.note_mirror_change(record)?;
        // Only the mirror may write to a mirrored `_schemas`, so the built-in schema registry gives
        // up the topic.
        if let MirrorRecord::Topic { id, topic } = record
            && topic.state.is_mirrored()
            && self.topics.registry.owns(*id)
        {
            self.topics.registry.set_claim(None);
            self.update_tiering(*id);
        }
        self.topics.mirrors.apply(record.clone());
        Ok(())
    }

    fn note_mirror_change(&mut self, record: &MirrorRecord) -> Result<(), InvalidRecordReason> {
        let before = &self.topics.mirrors;
        let mut events = self.events.collector();
        match record {
            MirrorRecord::Mirror { name, mirror } => {
                let old = before.get(name);
                let old_phase = old.map(|old| old.phase.name());
                let is_altered = old.is_some_and(|old| old.spec != mirror.spec);
                if is_altered {
                    self.mirror_changes.extend(before.topics_of(name).map(|(id, _)| id));
                }
                if is_altered || old_phase != Some(mirror.phase.name()) {
                    events.mirror_changed(name, ConfigResource::cluster(), old_phase, Some(mirror.phase.name()));
                }
            }
            MirrorRecord::Removed { name } => {
                self.mirror_changes.extend(before.topics_of(name).map(|(id, _)| id));
                events.mirror_changed(
                    name,
                    ConfigResource::cluster(),
                    before.get(name).map(|old| old.phase.name()),
                    None,
                );
            }
            MirrorRecord::Topic { id, topic } => {
                let name = self.topics.name_of(*id).ok_or(InvalidRecordReason::UnknownTopic(*id))?;
                let old = before.topic(*id).map(|old| &old.state);
                if old != Some(&topic.state)
                    || before.topic(*id).is_some_and(|old| old.read_limits != topic.read_limits)
                {
                    self.mirror_changes.insert(*id);
                }
                let old = old.map(TopicState::name);
                if old != Some(topic.state.name()) {
                    let new = match &topic.state {
                        TopicState::Stopped { message, .. } => format!("stopped: {message}"),
                        state => state.name().to_owned(),
                    };
                    events.mirror_changed(&topic.mirror, ConfigResource::topic(name), old, Some(&new));
                }
            }
            MirrorRecord::History { id, history } => {
                self.topics.partition(*id).ok_or(InvalidRecordReason::UnknownPartition(id.topic_id, id.partition))?;
                self.mirror_changes.insert(id.topic_id);
                // Followers give up committed records only after an unclean epoch.
                if let Some(last) = history.truncations.last()
                    && self.topics.unclean_epochs.get(id) < Some(&last.leader_epoch)
                {
                    self.topics.unclean_epochs.insert_mut(*id, last.leader_epoch);
                }
            }
            MirrorRecord::GroupsRead { .. } | MirrorRecord::Copied { .. } => {}
        }
        Ok(())
    }
}

/// [`MetadataDelta::mirror_changes`] for a snapshot: it includes each topic that was ever mirrored.
pub(super) fn changes_between(base: &MetadataImage, new: &MetadataImage) -> BTreeSet<TopicId> {
    let has_history = |topic_id| new.mirrors().history(TopicIdPartition { topic_id, partition: 0 }).is_some();
    let ids = new.topics.iter().map(|topic| topic.id);
    ids.filter(|id| has_history(*id) || base.is_read_only(*id) != new.is_read_only(*id)).collect()
}
