//! Applies an operator's commands to a mirror. Each but `inherit` is validated completely before it
//! adds a record.
//!
//! An *adoption* makes an existing topic a mirrored one, starting with a *resync*: a search for the
//! records that both clusters have. A topic is *switched* once it is writable here, and *returned*
//! once its local records are back on the source.

use super::edit::TopicEdit;
use super::promotion::JointEdit;
use super::{check_topic, existing, invalid, mark, next_number, push, store};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::mirror_control::command::Adoption;
use crate::controller::security_control::ScramUser;
use crate::controller::{Batch, ControllerError};
use crate::ids::TopicId;
use crate::image::MetadataImage;
use crate::image::mirrors::READ_ONLY;
use crate::record::mirror::limits::{EPOCH_RANGES_MAX, MIRRORS_MAX, NAME_BYTES_MAX, check_mirror};
use crate::record::mirror::{
    CopiedEntry, EpochRange, Mirror, MirrorAction, MirrorHistory, MirrorPhase, MirrorRecord, MirrorSpec, MirroredTopic,
    TopicState,
};
use crate::record::{Cause, ConfigResource, MetadataRecord, PartitionRegistration};
use crate::shell;
use std::collections::BTreeSet;

pub(super) fn create(
    cluster: &ClusterControl,
    batch: &mut Batch,
    name: &str,
    spec: MirrorSpec,
    source_cluster_id: String,
    adoptions: &[Adoption],
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mirror = created(&image, name, spec, source_cluster_id, !adoptions.is_empty())?;
    check_mirror(name, &mirror.spec).map_err(invalid)?;
    let mut records = Vec::new();
    let mut mirror_records: Vec<MetadataRecord> = Vec::new();
    if image.mirrors().get(name) != Some(&mirror) {
        mirror_records.push(MirrorRecord::Mirror { name: name.to_owned(), mirror }.into());
    }
    let mut seen = BTreeSet::new();
    for adoption in adoptions {
        if !seen.insert(&adoption.topic) {
            return Err(invalid(format!("topic {} is named twice", adoption.topic)));
        }
        let (partition_changes, states) = adopt(&image, name, adoption)?.into_records(cluster);
        records.extend(partition_changes);
        mirror_records.extend(states);
        records.extend(clear_read_only(&image, &adoption.topic));
    }
    records.extend(mirror_records);
    batch.push(Cause::MirrorOperator, records)
}

/// Marks local ACLs, memberships and users as copied by this mirror, so that it may change them.
/// Creates a closed mirror if there is none.
pub(super) fn inherit(
    batch: &mut Batch,
    name: &str,
    spec: MirrorSpec,
    source_cluster_id: String,
    entries: Vec<CopiedEntry>,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let adopts = true;
    let mirror = created(&image, name, spec, source_cluster_id, adopts)?;
    check_mirror(name, &mirror.spec).map_err(invalid)?;
    if image.mirrors().get(name).is_none() {
        store(batch, Cause::MirrorOperator, name, Mirror { phase: MirrorPhase::Closed, ..mirror })?;
    }
    for entry in entries {
        // Mark only existing entries as the mirror's. A marked entry that is missing would look as
        // if a client had revoked it.
        let exists_locally = match &entry {
            CopiedEntry::Acl(_) => true,
            CopiedEntry::Member { user, group } => image.acls.groups_of(user).contains(group),
            CopiedEntry::User(user) => ScramUser::stored(&image, user).exists(),
            _ => false,
        };
        if exists_locally && !image.mirrors().iter().any(|(other, _)| image.mirrors().has_copied(other, &entry)) {
            mark(batch, Cause::MirrorOperator, name, entry, true)?;
        }
    }
    Ok(())
}

/// The record that removes `read.only` from an adopted topic, if it is set. Otherwise the topic
/// would stay read-only after its next promotion.
pub(super) fn clear_read_only(image: &MetadataImage, topic: &str) -> Option<MetadataRecord> {
    image.configs.topic(topic, READ_ONLY)?;
    Some(MetadataRecord::Config { resource: ConfigResource::topic(topic), name: READ_ONLY.to_owned(), value: None })
}

/// The mirror after a `Create`. An adoption extends a running mirror, and reopens a closed one.
fn created(
    image: &MetadataImage,
    name: &str,
    spec: MirrorSpec,
    source_cluster_id: String,
    adopts: bool,
) -> Result<Mirror, ControllerError> {
    if !(1..=NAME_BYTES_MAX).contains(&source_cluster_id.len()) {
        return Err(invalid(format!("the source's cluster id must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    if image.cluster.cluster_id().map(|id| id.to_string()).as_ref() == Some(&source_cluster_id) {
        return Err(invalid("the source has the id of this cluster: a cluster cannot mirror itself"));
    }
    match image.mirrors().get(name) {
        Some(old) if old.source_cluster_id != source_cluster_id => {
            Err(invalid(format!("mirror {name} already exists, with another source cluster")))
        }
        Some(old) if !adopts && (old.spec != spec || old.phase == MirrorPhase::Closed) => {
            Err(invalid(format!("mirror {name} already exists: alter or delete it, or choose another name")))
        }
        Some(old) if old.phase != MirrorPhase::Closed => {
            let mut mirror = old.clone();
            let known: BTreeSet<&String> = old.spec.topics.iter().collect();
            mirror.spec.topics.extend(spec.topics.into_iter().filter(|pattern| !known.contains(pattern)));
            Ok(mirror)
        }
        None if image.mirrors().iter().count() >= MIRRORS_MAX => {
            Err(invalid(format!("a cluster can have at most {MIRRORS_MAX} mirrors")))
        }
        old => Ok(Mirror {
            spec,
            source_cluster_id,
            phase: MirrorPhase::Active,
            coordinator: None,
            coordinator_epoch: next_number(image, old.map_or(0, |old| old.coordinator_epoch)),
            groups_read_ms: None,
        }),
    }
}

fn adopt<'i>(image: &'i MetadataImage, mirror: &str, adoption: &Adoption) -> Result<TopicEdit<'i>, ControllerError> {
    let name = &adoption.topic;
    let topic = image.topics.by_name(name).ok_or_else(|| invalid(format!("topic {name:.249} does not exist")))?;
    check_topic(name, topic.partitions.len())?;
    if adoption.switch_offsets.iter().any(|offset| *offset < 0) {
        return Err(invalid(format!("a switch offset of topic {name} is negative")));
    }
    if let Some(old) = image.mirrors().topic(topic.id).filter(|old| !old.state.is_finished()) {
        let unchanged = TopicEdit::new(image, topic, old.clone());
        if old.mirror == mirror && old.state.is_mirrored() {
            return Ok(unchanged);
        }
        return Err(unchanged.refusal(&format!("mirror {} still needs it", old.mirror)));
    }
    let mirrored = MirroredTopic::new(mirror, adoption.source_topic_id, TopicState::Resyncing);
    let mut edit = TopicEdit::new(image, topic, mirrored);
    for (partition, registration) in topic.iter() {
        let switch_offset = adoption.switch_offsets.get(partition as usize).copied().unwrap_or(0);
        begin_adoption(&mut edit, partition, registration, switch_offset)?;
    }
    Ok(edit)
}

/// Opens a range of mirrored epochs. The resync keeps no record from `switch_offset` on.
pub(super) fn begin_adoption<'i>(
    edit: &mut TopicEdit<'i>,
    partition: i32,
    registration: &'i PartitionRegistration,
    switch_offset: i64,
) -> Result<(), ControllerError> {
    let topic = edit.topic;
    let first = edit.start_epoch(partition, registration);
    let history = edit.history_mut(partition);
    let MirrorHistory { mut mirrored_epochs, truncations, reserved_epochs, .. } = std::mem::take(history);
    if mirrored_epochs.len() >= EPOCH_RANGES_MAX {
        return Err(invalid(format!(
            "topic {} has been mirrored {EPOCH_RANGES_MAX} times: delete it here, so that it is copied whole",
            topic.name
        )));
    }
    mirrored_epochs.push(EpochRange { first, end: None });
    let switch_offset = Some(switch_offset);
    *history = MirrorHistory { mirrored_epochs, truncations, reserved_epochs, switch_offset, ..Default::default() };
    Ok(())
}

pub(super) fn alter(batch: &mut Batch, name: &str, spec: MirrorSpec) -> Result<(), ControllerError> {
    let mirror = Mirror { spec, ..existing(batch.image(), name)?.clone() };
    check_mirror(name, &mirror.spec).map_err(invalid)?;
    store(batch, Cause::MirrorOperator, name, mirror)
}

/// Deletes a mirror whose topics have all switched or returned. A recorded write block (*fence*) on
/// the source never prevents the deletion: only a reachable source could clear it.
pub(super) fn delete(batch: &mut Batch, name: String) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    if image.mirrors().get(&name).is_none() {
        return Ok(());
    }
    let Some((id, topic)) = image.mirrors().topics_of(&name).find(|(_, topic)| !topic.state.is_finished()) else {
        return push(batch, Cause::MirrorOperator, MirrorRecord::Removed { name });
    };
    let [pause, promote, failover] =
        ["pause", "promote", "failover"].map(|action| shell::command("rookery mirror {} {}", &[&action, &name]));
    let mut advice = match topic.state {
        TopicState::Switching(_) => "wait until it is writable, or delete it".to_owned(),
        TopicState::Returning { .. } => format!("finish the return, or cancel it with `{pause}`"),
        _ => format!(
            "to keep the mirror's topics, run `{promote}` or `{failover}`; to discard them, run `{pause}` and \
             delete them"
        ),
    };
    if image.mirrors().topics_of(&name).any(|(_, topic)| topic.state.is_mirrored() && topic.fence.is_some()) {
        advice += ". A promotion may still block writes to the source; deleting the topics now leaves it blocked";
    }
    Err(TopicEdit::of(&image, id)?.refusal(&advice))
}

/// Applies `action` to `topics`, or to the whole mirror if there are none.
pub(super) fn act(
    cluster: &ClusterControl,
    batch: &mut Batch,
    name: &str,
    topics: &[String],
    action: MirrorAction,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mirror = existing(&image, name)?;
    let is_whole = topics.is_empty();
    let phase = if is_whole { mirror.phase.after(action) } else { mirror.phase };
    let ids = if is_whole { affected(&image, name, action) } else { named(&image, name, topics)? };
    if ids.is_empty() && matches!(action, MirrorAction::Return { .. }) {
        return Err(invalid(format!("mirror {name} has no promoted or failed-over topic")));
    }
    let has_switched = ids.is_empty() && image.mirrors().topics_of(name).next().is_some();
    let is_ending = matches!(mirror.phase, MirrorPhase::Promoting { .. } | MirrorPhase::Closed);
    if action == MirrorAction::Resume && has_switched && is_ending {
        let reverse = shell::command("rookery mirror reverse {}", &[&name]);
        return Err(invalid(format!("all topics of mirror {name} have already switched: `{reverse}` goes back")));
    }
    let mut edits = Vec::new();
    let mut skipped = None;
    for &id in &ids {
        let mut edit = TopicEdit::of(&image, id)?;
        let before = edit.mirrored.state.clone();
        match edit.mirrored.act(action) {
            Ok(()) if edit.mirrored.state == before => {}
            Ok(()) => edits.push(edit),
            Err(why) if is_whole && action == MirrorAction::Resume => skipped = Some(edit.refusal(why)),
            Err(why) => return Err(edit.refusal(why)),
        }
    }
    // A stopped topic does not keep the others paused, but a `resume` without effect must say why.
    if let Some(refusal) = skipped.filter(|_| edits.is_empty() && phase == mirror.phase) {
        return Err(refusal);
    }
    // A *promotion* is a set of topics that switch together. The edits that begin or cancel one
    // must share a log entry (`joint`); each other edit is a decision of its own.
    let begins = matches!(action, MirrorAction::Promote { .. });
    let (joint, single): (Vec<_>, Vec<_>) = edits.into_iter().partition(|edit| begins || edit.cancels_promotion());
    let mut joint = JointEdit::new(&image, name, joint)?;
    joint.mirror.phase = phase;
    if begins {
        joint.begin(&ids)?;
    }
    for mut edit in single {
        if action == MirrorAction::Failover {
            // The offsets of an unfinished adoption belong to the earlier switch. Its source epochs
            // would vouch for the local records after it.
            let topic = edit.topic;
            for (partition, _) in topic.iter() {
                let history = edit.history_mut(partition);
                if history.switch_offset.take().is_some() {
                    history.source_epochs.clear();
                }
            }
        }
        edit.push(cluster, batch, Cause::MirrorOperator)?;
    }
    // Last, so that a new phase proves that all topics have changed.
    joint.push(cluster, batch, Cause::MirrorOperator)
}

/// The topics that an action on the whole mirror applies to.
fn affected(image: &MetadataImage, name: &str, action: MirrorAction) -> BTreeSet<TopicId> {
    let applies = |state: &TopicState| match action {
        MirrorAction::Pause => state.is_mirrored() || matches!(state, TopicState::Returning { .. }),
        MirrorAction::Resume | MirrorAction::Promote { .. } | MirrorAction::Failover => state.is_mirrored(),
        MirrorAction::Resync => matches!(state, TopicState::Stopped { .. }),
        MirrorAction::Return { .. } => !state.is_mirrored(),
    };
    image.mirrors().topics_of(name).filter(|(_, topic)| applies(&topic.state)).map(|(id, _)| id).collect()
}

fn named(image: &MetadataImage, name: &str, topics: &[String]) -> Result<BTreeSet<TopicId>, ControllerError> {
    let find = |topic: &String| {
        let id = image
            .topics
            .id_of(topic)
            .filter(|id| image.mirrors().topic(*id).is_some_and(|mirrored| mirrored.mirror == name));
        id.ok_or_else(|| invalid(format!("mirror {name} has no topic {topic:.249}")))
    };
    topics.iter().map(find).collect()
}
