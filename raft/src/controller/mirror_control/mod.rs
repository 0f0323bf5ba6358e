//! Decides the commands of mirrors, which copy topics from another cluster. [`crate::mirror`] has
//! the states and invariants.
//!
//! All changes of one topic are one decision (`edit`), so they share a log entry. A command about
//! many topics may span entries. If the controller fails between two, each topic is either changed
//! or untouched, and repeating the command completes it. `Create` is a single decision, and so is
//! each change of a *promotion*, a set of topics that become writable together (`promotion`).

mod attach;
pub(crate) mod command;
mod coordinator;
mod edit;
mod leader;
mod operator;
mod promotion;
mod users;

use super::{Batch, Controller, ControllerError};
use crate::controller::mirror_control::command::{GROWTH_REMEDY, MirrorCommand, Refusals};
use crate::ids::{LeaderEpoch, TopicIdPartition};
use crate::image::{COORDINATOR_TOPICS, MetadataImage};
use crate::record::mirror::limits::{COPIED_ENTRIES_MAX, COPIED_KEY_BYTES_MAX, ITEMS_MAX, PARTITIONS_MAX};
use crate::record::mirror::{CopiedEntry, EpochRange, Mirror, MirrorHistory, MirrorRecord};
use crate::record::{Cause, MetadataRecord};

impl Controller {
    pub(super) fn mirror_command(
        &mut self,
        batch: &mut Batch,
        command: MirrorCommand,
    ) -> Result<Refusals, ControllerError> {
        match command {
            MirrorCommand::Create { mirror, spec, source_cluster_id, adopt } => {
                operator::create(&self.cluster, batch, &mirror, spec, source_cluster_id, &adopt)?;
            }
            MirrorCommand::Alter { mirror, spec } => operator::alter(batch, &mirror, spec)?,
            MirrorCommand::Delete { mirror } => operator::delete(batch, mirror)?,
            MirrorCommand::Act { mirror, topics, action } => {
                operator::act(&self.cluster, batch, &mirror, &topics, action)?;
            }
            MirrorCommand::Attach { mirror, revisions } => {
                check_items(revisions.len())?;
                attach::attach(&self.cluster, batch, &mirror, &revisions.into_iter().collect())?;
            }
            MirrorCommand::Inherit { mirror, spec, source_cluster_id, entries } => {
                check_items(entries.len())?;
                operator::inherit(batch, &mirror, spec, source_cluster_id, entries)?;
            }
            MirrorCommand::Claim { mirror, coordinator_epoch, broker, broker_epoch } => {
                coordinator::claim(batch, &mirror, coordinator_epoch, broker, broker_epoch)?;
            }
            MirrorCommand::Coordinator { mirror, coordinator_epoch, changes } => {
                check_items(changes.len())?;
                return coordinator::apply(self.topics(), batch, &mirror, coordinator_epoch, changes);
            }
            MirrorCommand::Leader { broker, reports } => {
                check_items(reports.len())?;
                return Ok(leader::apply(&self.cluster, batch, broker, &reports));
            }
        }
        Ok(Refusals::new())
    }
}

/// The record for a new partition that is mirrored from the leader epoch `first` on.
pub(super) fn first_history(id: TopicIdPartition, first: LeaderEpoch) -> MetadataRecord {
    let history = MirrorHistory { mirrored_epochs: vec![EpochRange { first, end: None }], ..Default::default() };
    MirrorRecord::History { id, history }.into()
}

/// Refuses a client's CreatePartitions while the source determines the partitions.
pub(super) fn check_may_grow(image: &MetadataImage, topic: &str) -> Result<(), ControllerError> {
    match image.topics.id_of(topic).and_then(|id| image.mirrors().topic(id)) {
        Some(mirrored) if mirrored.state.is_mirrored() => {
            let name = &mirrored.mirror;
            let source = &existing(image, name)?.source_cluster_id;
            let cause = format!("topic {topic} is copied by mirror {name}: {GROWTH_REMEDY} {source}");
            Err(ControllerError::PolicyViolation(cause))
        }
        _ => Ok(()),
    }
}

fn invalid(why: impl Into<String>) -> ControllerError {
    ControllerError::InvalidRequest(why.into())
}

fn check_items(count: usize) -> Result<(), ControllerError> {
    if count > ITEMS_MAX { Err(invalid(format!("a command may have at most {ITEMS_MAX} items"))) } else { Ok(()) }
}

fn check_topic(name: &str, partitions: usize) -> Result<(), ControllerError> {
    if COORDINATOR_TOPICS.contains(&name) {
        return Err(invalid(format!("the internal topic {name} cannot be mirrored")));
    }
    if !(1..=PARTITIONS_MAX).contains(&partitions) {
        return Err(invalid(format!("topic {name:.249} must have 1 to {PARTITIONS_MAX} partitions to be mirrored")));
    }
    Ok(())
}

fn existing<'i>(image: &'i MetadataImage, name: &str) -> Result<&'i Mirror, ControllerError> {
    image.mirrors().get(name).ok_or_else(|| invalid(format!("mirror {name:.249} does not exist")))
}

/// The topic revision (the version of its state) or coordinator epoch after `current`. It follows
/// the metadata offset, so it is not reused after a deletion or a quorum recovery.
fn next_number(image: &MetadataImage, current: i64) -> i64 {
    current.max(image.offset.0) + 1
}

fn push(batch: &mut Batch, cause: Cause, record: MirrorRecord) -> Result<(), ControllerError> {
    batch.push(cause, vec![record.into()])
}

/// Sets or removes the mirror's mark on a copied entry, such as an ACL, unless that is done.
fn mark(batch: &mut Batch, cause: Cause, name: &str, entry: CopiedEntry, exists: bool) -> Result<(), ControllerError> {
    let entries = batch.image().mirrors().set_for(name, &entry);
    if entries.is_some_and(|entries| entries.contains(&entry)) == exists {
        return Ok(());
    }
    let key_bytes = match &entry {
        CopiedEntry::Acl(key) | CopiedEntry::Quota(key) | CopiedEntry::GroupConfig(key) => key.len(),
        // These repeat names that are stored already.
        _ => 0,
    };
    let is_full = entries.is_some_and(|entries| entries.size() >= COPIED_ENTRIES_MAX);
    if exists && (is_full || key_bytes > COPIED_KEY_BYTES_MAX) {
        return Err(invalid(format!(
            "a mirror copies at most {COPIED_ENTRIES_MAX} users, ACLs, quotas and group configs, of at most \
             {COPIED_KEY_BYTES_MAX} bytes each"
        )));
    }
    push(batch, cause, MirrorRecord::Copied { name: name.to_owned(), entry, exists })
}

/// Writes a mirror unless it is unchanged.
fn store(batch: &mut Batch, cause: Cause, name: &str, mirror: Mirror) -> Result<(), ControllerError> {
    if batch.image().mirrors().get(name) == Some(&mirror) {
        return Ok(());
    }
    push(batch, cause, MirrorRecord::Mirror { name: name.to_owned(), mirror })
}
