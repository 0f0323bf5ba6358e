//! Commits one leader's uploads to tiered storage, in one decision. Each commit replaces a
//! partition's *pointer*, which describes the part of its log that is in the bucket.

use super::{check_range, invalid};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::partition_change_builder::TopicRules;
use crate::controller::tiering_control::command::{COMMITS_MAX, PointerCommit};
use crate::controller::{Batch, ControllerError};
use crate::ids::NodeId;
use crate::image::MetadataImage;
use crate::mutation::mutation;
use crate::record::tiering::{RemotePointer, TieringRecord};
use crate::record::{Cause, MetadataRecord};
use std::collections::BTreeSet;

pub(super) fn apply(
    cluster: &ClusterControl,
    batch: &mut Batch,
    broker: NodeId,
    commits: &[PointerCommit],
) -> Result<Vec<Result<(), ControllerError>>, ControllerError> {
    if commits.len() > COMMITS_MAX {
        return Err(invalid(&format!("one command may commit at most {COMMITS_MAX} pointers")));
    }
    let image = batch.image().clone();
    let mut changed = BTreeSet::new();
    let mut new_epochs = Vec::new();
    let mut pointers = Vec::new();
    let decide = |commit: &PointerCommit| -> Result<(), ControllerError> {
        let PointerCommit { partition: id, pointer, .. } = *commit;
        // A repetition succeeds even if the first attempt has ended the leader epoch.
        if image.remote_pointer(id) == Some(&pointer) {
            return Ok(());
        }
        let topic = image.topics.by_id(id.topic_id).ok_or(ControllerError::UnknownTopicId)?;
        let old = topic.partition(id.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let is_leader = old.leader == broker && old.leader_epoch == commit.leader_epoch;
        if !is_leader && !mutation!(PointerFromDeposedLeader) {
            return Err(ControllerError::FencedLeaderEpoch);
        }
        check_successor(&image, commit)?;
        if !changed.insert(id) {
            return Err(ControllerError::InvalidUpdateVersion);
        }
        // After a rollback of the metadata, the bucket can have epochs that the image lacks.
        if pointer.last_epoch > old.leader_epoch {
            let builder = TopicRules::of(&image, &topic.name).builder(id, old).leader_epoch_above(pointer.last_epoch);
            new_epochs.extend(cluster.build(&image, id, old, builder));
        }
        pointers.push(MetadataRecord::Tiering(TieringRecord::Pointer { id, pointer }));
        Ok(())
    };
    let results = commits.iter().map(decide).collect();
    batch.push(Cause::TieringChanged, new_epochs.into_iter().chain(pointers).collect())?;
    Ok(results)
}

/// Checks that the commit is based on the current pointer, and does not move it back.
fn check_successor(image: &MetadataImage, commit: &PointerCommit) -> Result<(), ControllerError> {
    let since = image.tiered_since(commit.partition.topic_id).ok_or(ControllerError::InvalidUpdateVersion)?;
    if commit.read_at < since && !mutation!(PointerFromEarlierTiering) {
        return Err(ControllerError::InvalidUpdateVersion);
    }
    let old = image.remote_pointer(commit.partition);
    if old.map(|old| old.manifest) != commit.previous && !mutation!(PointerReplacesUnread) {
        return Err(ControllerError::InvalidUpdateVersion);
    }
    let new = &commit.pointer;
    // The *manifest* is the object that lists the partition's segments. A new one needs a higher
    // generation; the same one may only raise the log start.
    let advances = match old {
        None => new.manifest.generation > since.0.cast_unsigned(),
        Some(old) if new.log_start < old.log_start => false,
        Some(old) if new.manifest == old.manifest => *new == RemotePointer { log_start: new.log_start, ..*old },
        Some(old) => new.end >= old.end && new.manifest.generation > old.manifest.generation,
    };
    if !advances && !mutation!(PointerMovesBack) {
        return Err(invalid("a commit needs a new generation, and cannot lower the log start or the end"));
    }
    check_range(new)
}
