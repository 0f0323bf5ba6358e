//! Keeps the topics of a promotion together: it begins, switches or is cancelled in one decision.
//!
//! A *promotion* is a set of mirrored topics that catch up with the source cluster and then
//! *switch*: they stop copying and become writable.

use super::edit::TopicEdit;
use super::{existing, invalid, next_number};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::{Batch, ControllerError};
use crate::ids::TopicId;
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::mirror::limits::check_promotion_size;
use crate::record::mirror::{Mirror, MirrorPhase, MirrorRecord, SwitchKind, TopicState};
use crate::record::{Cause, MetadataRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Changes of a mirror's topics and its phase that share a log entry.
pub(super) struct JointEdit<'i> {
    image: &'i MetadataImage,
    name: &'i str,
    pub(super) mirror: Mirror,
    edits: BTreeMap<TopicId, TopicEdit<'i>>,
}

impl<'i> JointEdit<'i> {
    pub(super) fn new(
        image: &'i MetadataImage,
        name: &'i str,
        edits: Vec<TopicEdit<'i>>,
    ) -> Result<Self, ControllerError> {
        let edits = edits.into_iter().map(|edit| (edit.topic.id, edit)).collect();
        Ok(Self { image, name, mirror: existing(image, name)?.clone(), edits })
    }

    /// The topics without an edit that share a promotion with one of `ids`.
    fn promoted_together(&self, ids: &BTreeSet<TopicId>) -> Result<Vec<TopicEdit<'i>>, ControllerError> {
        let all = self.image.mirrors().promoted_with(self.name, ids);
        all.into_iter().filter(|id| !self.edits.contains_key(id)).map(|id| TopicEdit::of(self.image, id)).collect()
    }

    /// Merges the edited topics, and every running promotion that has a `named` topic, into one
    /// promotion. Its topics share a revision (the version of a topic's state).
    pub(super) fn begin(&mut self, named: &BTreeSet<TopicId>) -> Result<(), ControllerError> {
        let mirrors = self.image.mirrors();
        let joined = mirrors.promotions(self.name).into_iter().filter(|topics| !topics.is_disjoint(named));
        if self.edits.is_empty() && joined.count() <= 1 {
            return Ok(());
        }
        let promoted_together = self.promoted_together(named)?;
        self.edits.extend(promoted_together.into_iter().map(|edit| (edit.topic.id, edit)));
        check_promotion_size(self.edits.len()).map_err(invalid)?;
        // The metadata offset alone would be equal for two commands in one batch.
        let highest = mirrors.topics_of(self.name).map(|(_, topic)| topic.revision).max();
        let revision = next_number(self.image, highest.unwrap_or(0));
        self.edits.values_mut().for_each(|edit| edit.mirrored.revision = revision);
        Ok(())
    }

    /// Adds the changes to `batch`. If an edit takes a topic out of its promotion before the
    /// switch, the promotion is cancelled for its other topics too.
    pub(super) fn push(
        mut self,
        cluster: &ClusterControl,
        batch: &mut Batch,
        cause: Cause,
    ) -> Result<(), ControllerError> {
        let leaving: BTreeSet<_> =
            self.edits.values().filter(|edit| edit.cancels_promotion()).map(|edit| edit.topic.id).collect();
        if !leaving.is_empty() && !mutation!(SplitPromotion) {
            for mut edit in self.promoted_together(&leaving)? {
                edit.mirrored.state = TopicState::Mirroring;
                self.edits.insert(edit.topic.id, edit);
            }
            if matches!(self.mirror.phase, MirrorPhase::Promoting { .. }) {
                self.mirror.phase = MirrorPhase::Active;
            }
        }
        let mut records = Vec::new();
        let mut mirror_records: Vec<MetadataRecord> = Vec::new();
        for edit in self.edits.into_values() {
            let (partition_changes, states) = edit.into_records(cluster);
            records.extend(partition_changes);
            mirror_records.extend(states);
        }
        if self.image.mirrors().get(self.name) != Some(&self.mirror) {
            mirror_records.push(MirrorRecord::Mirror { name: self.name.to_owned(), mirror: self.mirror }.into());
        }
        records.extend(mirror_records);
        batch.push(cause, records)
    }
}

/// Switches all of the topics or none. They must make up whole promotions.
pub(super) fn switch(
    cluster: &ClusterControl,
    batch: &mut Batch,
    name: &str,
    revisions: &BTreeMap<TopicId, i64>,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mut edits = Vec::new();
    for (&id, &revision) in revisions {
        let mut edit = TopicEdit::coordinated(&image, name, id, revision)?;
        if !edit.mirrored.state.is_promoting() {
            return Err(edit.refusal("the change does not apply"));
        }
        edit.mirrored.state = TopicState::Switching(SwitchKind::Promotion);
        edits.push(edit);
    }
    let joint = JointEdit::new(&image, name, edits)?;
    if let Some(omitted) = joint.promoted_together(&revisions.keys().copied().collect())?.first()
        && !mutation!(SplitPromotion)
    {
        return Err(omitted.refusal("the other topics of its promotion cannot switch without it"));
    }
    joint.push(cluster, batch, Cause::MirrorCoordinator)
}
