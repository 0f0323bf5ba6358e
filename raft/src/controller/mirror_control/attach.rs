//! Makes topics that a mirror once copied follow its source cluster again.
//!
//! Such a topic is *switched* (it became writable here, at its *switch offsets*) or *returned* (its
//! local records were since produced back to the source).
//!
//! Attaching works like the adoption of an existing topic, except that the mirror already knows the
//! switch offsets and the source's epochs. The mirror changes first, and then each topic in a
//! decision of its own.

use super::edit::TopicEdit;
use super::operator::{begin_adoption, clear_read_only};
use super::{existing, invalid, next_number, store};
use crate::controller::cluster_control::ClusterControl;
use crate::controller::{Batch, ControllerError};
use crate::ids::TopicId;
use crate::record::Cause;
use crate::record::mirror::{Mirror, MirrorPhase, MirroredTopic, TopicState};
use std::collections::BTreeMap;

/// Attaches the topics of `revisions`, each at the given version of its state, to the mirror
/// `name`, and skips those that it already mirrors. Without topics, it only reopens a closed
/// mirror.
pub(super) fn attach(
    cluster: &ClusterControl,
    batch: &mut Batch,
    name: &str,
    revisions: &BTreeMap<TopicId, i64>,
) -> Result<(), ControllerError> {
    let image = batch.image().clone();
    let mut mirror = existing(&image, name)?.clone();
    let mut edits = Vec::new();
    for (&id, &revision) in revisions {
        if image.mirrors().topic(id).is_some_and(|topic| topic.mirror == name && topic.state.is_mirrored()) {
            continue;
        }
        let mut edit = TopicEdit::coordinated(&image, name, id, revision)?;
        image.check_attachable(id).map_err(|why| edit.refusal(&why))?;
        begin_resync(&mut edit)?;
        edits.push(edit);
    }
    let only_reopens_mirror = revisions.is_empty() && mirror.phase == MirrorPhase::Closed;
    if edits.is_empty() && !only_reopens_mirror {
        return Ok(());
    }
    match mirror.phase {
        MirrorPhase::Promoting { .. } => return Err(invalid(format!("mirror {name} is being promoted"))),
        // A closed mirror copies no ACLs, so none of its topics may receive records.
        MirrorPhase::Closed => mirror = Mirror { phase: MirrorPhase::Active, groups_read_ms: None, ..mirror },
        MirrorPhase::Active | MirrorPhase::Paused => {}
    }
    // A new coordinator forgets what the last one knew about these topics' groups and returns.
    let coordinator_epoch = next_number(&image, mirror.coordinator_epoch);
    store(batch, Cause::MirrorOperator, name, Mirror { coordinator: None, coordinator_epoch, ..mirror })?;
    for edit in edits {
        let read_only = clear_read_only(&image, &edit.topic.name);
        let (mut records, states) = edit.into_records(cluster);
        records.extend(read_only);
        records.extend(states);
        batch.push(Cause::MirrorOperator, records)?;
    }
    Ok(())
}

/// Starts the search for the records that both clusters have in common. Keeps the source's topic
/// id, so that a recreated topic is noticed, and the record of any write block (*fence*) on the
/// source's topic, so that the coordinator lifts it.
fn begin_resync(edit: &mut TopicEdit<'_>) -> Result<(), ControllerError> {
    let MirroredTopic { mirror, source_topic_id, fence, .. } = edit.mirrored.clone();
    edit.mirrored = MirroredTopic { fence, ..MirroredTopic::new(&mirror, source_topic_id, TopicState::Resyncing) };
    let topic = edit.topic;
    for (partition, registration) in topic.iter() {
        // A partition that was added after the switch has no history.
        let old = edit.history(partition).cloned().unwrap_or_default();
        begin_adoption(edit, partition, registration, old.switch_offset.unwrap_or(0))?;
        // The source's epochs prove a common prefix without reading the whole log.
        edit.history_mut(partition).source_epochs = old.source_epochs;
    }
    Ok(())
}
