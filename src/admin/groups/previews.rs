//! What the deletion of a group, a reset to given offsets or the purge of a queue (a share group)
//! would lose.

use super::Group;
use super::reset::{current_offsets, has_members, plan};
use crate::extract::Path;
use crate::previews::words::counted;
use crate::queues::check_purgeable;
use crate::{Api, Caller, Problem, named};
use rookery_api::{ChangePreview, ProposedOffset};
use rookery_client::offset_reset::ResetTarget;
use rookery_client::share_groups::WITH_LAG;
use rookery_raft::ids::TopicPartition;
use rookery_raft::image::config_def::{OFFSET_RESET, OffsetReset};
use rookery_raft::record::AclOperation::{Describe, Read};
use rookery_raft::record::{ConfigResource, ConfigResourceType};
use rookery_security::acl::Action;
use std::collections::BTreeMap;

const OFFSETS_LISTED_MAX: usize = 20;

/// Finds the group and starts its preview. Active members are an obstacle.
async fn begin(caller: &Caller, id: &str) -> Result<(Group, ChangePreview), Problem> {
    caller.authorize(Action::group(Describe, id))?;
    let group = Group::find(caller, Ok(Path(id.to_owned()))).await?;
    let is_active = !group.described.common.members.is_empty();
    let obstacles = Vec::from_iter(is_active.then(|| has_members(&group).detail));
    Ok((group, ChangePreview { obstacles, ..Default::default() }))
}

pub(crate) async fn preview_deletion(caller: &Caller, id: &str) -> Result<ChangePreview, Problem> {
    let (group, mut preview) = begin(caller, id).await?;
    let offsets = current_offsets(caller, &group).await?;
    let (state, reset) = match group.is_share() {
        true => (format!("its delivery state in {}", counted(offsets.len(), "partition")), "share.auto.offset.reset"),
        false => (counted(offsets.len(), "committed offset"), "auto.offset.reset"),
    };
    preview.losses.push(format!("deleting group {id} removes {state}; its consumers then start according to {reset}"));
    if group.is_share() {
        let advice =
            "stop its HTTP receivers first: a receive creates the group again, and gets finished records again";
        preview.details.push(advice.to_owned());
    }
    let shown = offsets.iter().take(OFFSETS_LISTED_MAX);
    preview.details.extend(shown.map(|(partition, offset)| format!("{partition}: offset {offset}")));
    if offsets.len() > OFFSETS_LISTED_MAX {
        preview.details.push(format!("and {} more", offsets.len() - OFFSETS_LISTED_MAX));
    }
    Ok(preview)
}

pub(crate) async fn preview_reset(
    api: &Api,
    caller: &Caller,
    id: &str,
    topic: &str,
    offsets: &[ProposedOffset],
) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::topic(Describe, topic))?;
    let (group, mut preview) = begin(caller, id).await?;
    preview.obstacles.retain(|_| group.must_stop());
    let image = caller.image();
    let topic = named::topic(&image, topic)?;
    let mut targets = BTreeMap::new();
    for &ProposedOffset { partition, offset } in offsets {
        named::partition(topic, partition)?;
        targets.insert(TopicPartition { topic: topic.name.clone(), partition }, ResetTarget::Offset(offset));
    }
    let mut current = current_offsets(caller, &group).await?;
    let resource = ConfigResource { kind: ConfigResourceType::Group, name: id.to_owned() };
    let reset = image.configs.of(&resource).and_then(|configs| configs.get(OFFSET_RESET));
    if group.is_share() && reset.is_some_and(|value| OffsetReset::parse(value) == Some(OffsetReset::Earliest)) {
        // A queue that has not read a partition yet would deliver all of it.
        for partition in targets.keys() {
            current.entry(partition.clone()).or_insert(0);
        }
    }
    let planned = plan(api, caller, &group, &current, targets).await?;
    if let Some(failed) = planned.errors.first() {
        return Err(Problem::unavailable(format!("{}-{}: {}", topic.name, failed.partition, failed.error)));
    }
    let skipped = planned.changes.iter().filter_map(|change| change.skipped).fold(0, i64::saturating_add);
    let replayed = planned.changes.iter().filter_map(|change| change.replayed).fold(0, i64::saturating_add);
    preview.records = Some(skipped);
    preview.losses.extend((skipped > 0).then(|| format!("group {id} skips {}", counted(skipped, "record"))));
    preview.details.extend((replayed > 0).then(|| format!("group {id} gets {} again", counted(replayed, "record"))));
    if group.is_share() {
        let state = "a reset of a share group discards its acknowledgements, delivery counts and receipts";
        preview.details.push(state.to_owned());
    }
    preview.details.extend(planned.warnings);
    Ok(preview)
}

pub(crate) async fn preview_purge(caller: &Caller, id: &str) -> Result<ChangePreview, Problem> {
    caller.authorize(Action::group(Read, id))?;
    if !Group::find(caller, Ok(Path(id.to_owned()))).await?.is_share() {
        return Err(Problem::not_found(format!("group `{id}` is not a share group")));
    }
    let mut preview = ChangePreview::default();
    preview.obstacles.extend(check_purgeable(&caller.image()).err().map(|problem| problem.detail));
    // As the node, because a topic that is hidden from the caller prevents the purge.
    let offsets = caller.acting_as_node().kafka().share_offsets(id, WITH_LAG).await?;
    if offsets.keys().all(|partition| caller.may(Action::topic(Read, &partition.topic))) {
        preview.records = offsets.into_values().map(|found| found.ok().map(|found| found.lag.unwrap_or(0))).sum();
    } else {
        preview.obstacles.push(format!("{} lacks Read on a topic of queue `{id}`", caller.identity().principal));
    }
    // Records can arrive before the purge, so an empty queue has a loss too.
    let records = match preview.records {
        Some(count @ 1..) => counted(count, "unfinished record"),
        _ => "all unfinished records".to_owned(),
    };
    preview.losses.push(format!("purging queue {id} discards {records}, locked ones included"));
    preview.details.push("dead letters stay, and other groups are not affected".to_owned());
    Ok(preview)
}
