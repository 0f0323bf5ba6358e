//! `rookery group delete|reset`: the commands that discard a group's committed offsets.

use super::client::{KafkaClient, check};
use super::confirm::{Confirm, abridged};
use super::group_control::{self, Operation, ReleaseTimeout};
use super::http::{HttpAddress, Typed};
use super::output::{OutputArgument, counted, say, table};
use super::tries::{NotRetriable, NotThere};
use super::{position, preview};
use anyhow::{Context, Result, ensure};
use clap::Args;
use rookery_api::{ChangePreview, GroupControl, ProposedAction, ProposedChange, ProposedOffset};
use rookery_client::group_description::GroupType;
use rookery_client::offset_reset::{self, ResetInput, ResetTarget};
use rookery_client::{ClientError, EARLIEST, LATEST, groups, share_groups};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{DeleteGroupsRequest, FindCoordinatorRequest};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::TopicPartition;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// Delete a group without active members, and its offsets
#[derive(Args)]
pub struct DeleteArguments {
    /// Group id
    group: String,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

/// Reset the offsets of a group; its consumers may be running
#[derive(Args)]
pub struct ResetArguments {
    /// Group id
    group: String,
    /// Topic name
    topic: String,
    /// Reset only this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// `earliest`, `latest`, an offset, a shift (+1), a time (2026-03-01T14:00:00Z) or an age (15m)
    #[arg(long, value_name = "POSITION", value_parser = position::parse, allow_negative_numbers = true)]
    to: ResetTarget,
    /// Show the old and new offsets without changing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    timeout: ReleaseTimeout,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    output: OutputArgument,
    #[command(flatten)]
    cluster: super::ClusterAddress,
}

/// A group as its coordinator reports it.
#[derive(Default)]
pub struct GroupSnapshot {
    pub exists: bool,
    pub members: usize,
    /// The topics of a share group.
    pub topics: Vec<String>,
    is_share: bool,
    is_streams: bool,
    /// Committed offsets, or the start offsets of a share group.
    offsets: BTreeMap<TopicPartition, i64>,
}

/// The reset of one partition. The field names are JSON output.
#[derive(Serialize)]
struct OffsetChange {
    partition: i32,
    offset: i64,
    old_offset: Option<i64>,
}

impl OffsetChange {
    fn old(&self) -> String {
        self.old_offset.map_or_else(|| "none".to_owned(), |offset| offset.to_string())
    }

    fn effect(&self, unit: &str) -> String {
        match self.old_offset {
            None => "first commit".to_owned(),
            Some(old) if old < self.offset => format!("skips {}", counted(self.offset - old, unit)),
            Some(old) if old > self.offset => format!("rewinds by {}", counted(old - self.offset, unit)),
            Some(_) => "unchanged".to_owned(),
        }
    }
}

/// Lists the group's offsets and, once confirmed, deletes the group.
pub async fn delete(arguments: DeleteArguments) -> Result<()> {
    let DeleteArguments { group, confirm, output, cluster } = arguments;
    let mut client = cluster.clone().client();
    let before = client.patiently(async |client| snapshot(client, &group).await).await?;
    let refusal = match before {
        GroupSnapshot { exists: false, .. } => ErrorCode::GroupIdNotFound,
        GroupSnapshot { members: 1.., .. } => ErrorCode::NonEmptyGroup,
        _ => ErrorCode::None,
    };
    check(refusal.code(), None).with_context(|| format!("group {group}"))?;
    let change = ProposedChange { group: Some(group.clone()), ..ProposedChange::new(ProposedAction::DeleteGroup) };
    let losses = preview::of_deletion(&cluster, change, &format!("group {group}"), confirm).await?;
    confirm.ask_on_terminal(losses, &format!("Delete group {group}?"))?;
    let request = DeleteGroupsRequest { groups_names: vec![SmolStr::new(&group)] };
    let deletion = groups::GroupDeletion::default();
    let deleted = client.patiently(async |client| {
        let coordinator = find_coordinator(client, &group).await?;
        Ok(deletion.result(client.cluster().send_to_node(coordinator, &request, i16::MAX).await)?)
    });
    deleted.await?;
    output.show_json(&json!({ "group": group, "status": "deleted" }))
}

/// Shows the old and new offsets and, once confirmed, commits the new ones.
pub async fn reset(arguments: ResetArguments) -> Result<()> {
    let ResetArguments { group, topic, partition, to, dry_run, timeout, confirm, output, cluster } = arguments;
    let mut client = cluster.clone().client();
    let before = client.patiently(async |client| snapshot(client, &group).await).await?;
    let offsets = places(&mut client, &topic, partition, to, &before).await?;
    let change = |&(partition, offset): &(i32, i64)| {
        let old_offset = before.offsets.get(&TopicPartition { topic: topic.as_str().into(), partition }).copied();
        OffsetChange { partition, offset, old_offset }
    };
    let mut changes: Vec<OffsetChange> = offsets.iter().map(change).collect();
    if !before.exists {
        say(format_args!("group {group} does not exist; a reset creates it"));
    }
    let members = counted(before.members, "active member");
    if before.members > 0 && (before.is_share || before.is_streams) {
        let kind = if before.is_share { "share" } else { "streams" };
        let active = format!("{kind} group {group} has {members}: stop its consumers first");
        ensure!(dry_run, active);
        say(active);
    } else if before.members > 0 {
        say(format_args!("group {group} has {members}: a reset takes their partitions, and then gives them back"));
    }
    let advances = changes.iter().any(|c| c.old_offset.is_some_and(|old| (0..c.offset).contains(&old)));
    let mut preview = ChangePreview::default();
    if before.exists {
        let proposed = ProposedChange {
            group: Some(group.clone()),
            topic: Some(topic.clone()),
            offsets: offsets.iter().map(|&(partition, offset)| ProposedOffset { partition, offset }).collect(),
            ..ProposedChange::new(ProposedAction::ResetOffsets)
        };
        match preview::of(&cluster, proposed, false).await {
            Ok(found) => preview = found,
            Err(error) if advances => preview = ChangePreview::missing(format_args!("{error:#}")),
            // Evidence: no offset moves forward, so no record is skipped.
            Err(_) => {}
        }
    } else if group.starts_with(share_groups::CURSOR_PREFIX) && !matches!(to, ResetTarget::Time(EARLIEST)) {
        preview.losses.push("the dead letters before these offsets are no longer listed or redriven".to_owned());
    }
    if before.members > 0 && !before.is_share {
        preview.losses.extend(skips_without_commit(&mut client, &topic, partition, &changes).await?);
    }
    // The start offset of a share group does not tell how many records it has finished.
    let unit = if before.is_share { "offset" } else { "record" };
    let mut control = None;
    if dry_run {
        preview.lines().for_each(say);
    } else {
        let changed = changes.iter().filter(|c| c.old_offset != Some(c.offset));
        let lines = changed
            .map(|c| format!("{topic}-{}: offset {} -> {} ({})", c.partition, c.old(), c.offset, c.effect(unit)));
        let lines = abridged(lines).into_iter().chain(preview.lines().cloned());
        let question = format!("Reset the offsets of group {group}?");
        confirm.ask_if(!preview.losses.is_empty(), lines, &question)?;
        // A group with `CURSOR_PREFIX` is a share group that stores the progress of a redrive.
        if before.is_share || (!before.exists && group.starts_with(share_groups::CURSOR_PREFIX)) {
            client.patiently(async |client| set_start_offsets(client, &group, &topic, &offsets).await).await?;
        } else if before.members > 0
            || !client.patiently(async |client| commit(client, &group, &topic, &offsets).await).await?
        {
            // A member may have joined since the confirmation.
            if before.members == 0 {
                let losses = skips_without_commit(&mut client, &topic, partition, &changes).await?;
                if !losses.is_empty() {
                    confirm.ask(losses, &question)?;
                }
            }
            let operation = Operation { address: &HttpAddress::through(cluster), group: &group, timeout };
            control = move_running(&operation, &topic, &mut changes)?;
        }
    }
    let mut result = json!({
        "group": group,
        "group_existed": before.exists,
        "topic": topic,
        "dry_run": dry_run,
        "partitions": changes,
    });
    if let Some(control) = &control {
        result = group_control::with_control(result, control);
    }
    output.show(&result, || {
        // Scripts read the new offset from the second column.
        let mut table = table(["partition", "new offset", "old offset", "effect"]);
        for change in &changes {
            let partition = format!("{topic}-{}", change.partition);
            table.add_row([partition, change.offset.to_string(), change.old(), change.effect(unit)]);
        }
        table.to_string()
    })?;
    if dry_run {
        say("nothing was changed");
    }
    let Some(control) = control else { return Ok(()) };
    let paused = if control.paused_since_ms.is_some() { " stays paused" } else { "" };
    say(format_args!("group {group}{paused}: {}", group_control::summary(&control)));
    group_control::verdict(&control, group_control::OFFSETS_CHANGED)
}

/// What a running group may lose in the partitions in which it has no commit. Its members may be
/// anywhere in those, so only the log start is sure to skip nothing.
async fn skips_without_commit(
    client: &mut KafkaClient,
    topic: &str,
    only: Option<i32>,
    changes: &[OffsetChange],
) -> Result<Vec<String>> {
    let uncommitted = Vec::from_iter(changes.iter().filter(|c| c.old_offset.is_none_or(|old| old < 0)));
    if uncommitted.is_empty() {
        return Ok(Vec::new());
    }
    let starts = places(client, topic, only, ResetTarget::Time(EARLIEST), &GroupSnapshot::default()).await?;
    let starts = BTreeMap::from_iter(starts);
    Ok(abridged(uncommitted.into_iter().filter_map(|change| {
        let OffsetChange { partition, offset, .. } = *change;
        let start = starts.get(&partition).copied().unwrap_or(0);
        (offset > start).then(|| {
            let records = counted(offset - start, "unread record");
            format!("{topic}-{partition}: the running group has no commit there, so it may skip up to {records}")
        })
    })))
}

/// Has the coordinator move the group, and updates the old offsets to the members' last commits.
/// `None` if the members had left, so that a commit sufficed.
fn move_running(operation: &Operation<'_>, topic: &str, changes: &mut [OffsetChange]) -> Result<Option<GroupControl>> {
    let requested = changes.iter().map(
        |c| json!({ "topic": topic, "partition": c.partition, "current_offset": c.old_offset, "new_offset": c.offset }),
    );
    let (requested, timeout_ms) = (Vec::from_iter(requested), operation.timeout.timeout_ms);
    let request = json!({ "changes": requested, "allow_running": true, "timeout_ms": timeout_ms });
    let Some(started) = Typed::<Option<GroupControl>>::parse(operation.post("reset", &request)?)?.body else {
        return Ok(None);
    };
    let control = operation.follow_move(started)?;
    for moved in &control.offsets {
        if let Ok(index) = changes.binary_search_by_key(&moved.partition, |change| change.partition) {
            changes[index].old_offset = moved.old_offset;
        }
    }
    Ok(Some(control))
}

async fn find_coordinator(client: &mut KafkaClient, group: &str) -> Result<i32> {
    let request = FindCoordinatorRequest { coordinator_keys: vec![SmolStr::new(group)], ..Default::default() };
    let found = client.send_to_any(&request).await?.coordinators.pop();
    let found = found.ok_or_else(|| ClientError::omitted("the coordinator"))?;
    check(found.error_code, found.error_message.as_ref())?;
    client.metadata(Some(&[])).await?;
    Ok(found.node_id)
}

async fn snapshot(client: &mut KafkaClient, group: &str) -> Result<GroupSnapshot> {
    // FindCoordinator would create the offsets topic, which a dry run must not do.
    if client.topic(GROUP_METADATA_TOPIC).await?.error_code == ErrorCode::UnknownTopicOrPartition.code() {
        return Ok(GroupSnapshot::default());
    }
    let coordinator = find_coordinator(client, group).await?;
    let cluster = client.cluster();
    let described = cluster.connections().describe_groups(cluster.address_of(coordinator)?, vec![group.into()]).await?;
    let members = described.first().map(|group| group.common.members.len());
    if described.iter().any(|group| group.group_type == GroupType::Share) {
        let request = share_groups::describe_offsets(group);
        let offsets =
            share_groups::described(cluster.send_to_node(coordinator, &request, share_groups::WITHOUT_LAG).await?)?;
        let topics = share_groups::topics(&offsets);
        let offsets = share_groups::start_offsets(offsets)?;
        return Ok(GroupSnapshot {
            exists: true,
            members: members.unwrap_or(0),
            topics,
            is_share: true,
            is_streams: false,
            offsets,
        });
    }
    let request = groups::fetch_offsets(group);
    let offsets =
        groups::committed(cluster.send_to_node(coordinator, &request, groups::NAMED_TOPICS_VERSION_MAX).await?)?;
    let exists = members.is_some() || !offsets.is_empty();
    let is_streams = described.iter().any(|group| group.group_type == GroupType::Streams);
    Ok(GroupSnapshot { exists, members: members.unwrap_or(0), is_streams, offsets, ..Default::default() })
}

/// The state of a share group. Fails if the group exists and is not a share group.
pub async fn share_snapshot(client: &mut KafkaClient, group: &str) -> Result<GroupSnapshot> {
    let found = client.patiently(async |client| snapshot(client, group).await).await?;
    ensure!(found.is_share || !found.exists, "group `{group}` exists and is not a share group: choose another name");
    Ok(found)
}

/// Resets a share group, or creates it.
pub async fn set_start_offsets(
    client: &mut KafkaClient,
    group: &str,
    topic: &str,
    offsets: &[(i32, i64)],
) -> Result<()> {
    let coordinator = find_coordinator(client, group).await?;
    let request = share_groups::alter_offsets(group, topic, offsets);
    Ok(share_groups::altered(&client.cluster().send_to_node(coordinator, &request, i16::MAX).await?)?)
}

/// The offset that `target` means for `group` in each partition.
pub async fn places(
    client: &mut KafkaClient,
    topic: &str,
    only: Option<i32>,
    target: ResetTarget,
    group: &GroupSnapshot,
) -> Result<Vec<(i32, i64)>> {
    let mut offsets = BTreeMap::new();
    client
        .patiently(async |client| resolve_missing_offsets(client, topic, only, target, group, &mut offsets).await)
        .await?;
    Ok(Vec::from_iter(offsets))
}

/// One attempt at the partitions that `offsets` lacks.
async fn resolve_missing_offsets(
    client: &mut KafkaClient,
    topic: &str,
    only: Option<i32>,
    target: ResetTarget,
    group: &GroupSnapshot,
    offsets: &mut BTreeMap<i32, i64>,
) -> Result<()> {
    let found = client.topic_with_leaders(topic).await?;
    let mut partitions: Vec<_> = found.partitions.iter().map(|p| (p.partition_index, p.leader_id)).collect();
    partitions.sort_unstable();
    partitions.retain(|(number, _)| only.is_none_or(|only| only == *number));
    if partitions.is_empty() {
        let (count, missing) = (found.partitions.len(), only.unwrap_or_default());
        return Err(NotThere(format!("topic {topic} has no partition {missing} (partition count: {count})")).into());
    }
    partitions.retain(|(number, _)| !offsets.contains_key(number));
    for (number, leader) in partitions {
        let cluster = client.cluster();
        let leader = cluster.address_of(leader)?;
        let at = async |time| cluster.connections().list_offset(leader, topic, number, time).await;
        let start = at(EARLIEST).await?;
        let end = at(LATEST).await?;
        let at_time = match target.timestamp() {
            Some(time) => Some(at(time).await?),
            None => None,
        };
        let current = group.offsets.get(&TopicPartition { topic: topic.into(), partition: number });
        let input = ResetInput { start, end, at_time, current: current.copied().filter(|offset| *offset >= 0) };
        let no_offset = || format!("the group has no offset to shift in {topic}-{number}: choose one with --partition");
        let requested = input.requested(target).ok_or_else(|| NotRetriable(no_offset()))?;
        let offset = input.limit(requested);
        if offset != requested {
            say(format_args!(
                "{topic}-{number} has offsets from {start} to {end}: using {offset} instead of {requested}"
            ));
        }
        offsets.insert(number, offset);
    }
    Ok(())
}

/// Returns false if only the coordinator can move the group: a member has joined, or an earlier
/// move still guards the offsets.
async fn commit(client: &mut KafkaClient, group: &str, topic: &str, offsets: &[(i32, i64)]) -> Result<bool> {
    let request = offset_reset::commit(group, topic, offsets);
    let coordinator = find_coordinator(client, group).await?;
    let response = client.cluster().send_to_node(coordinator, &request, groups::NAMED_TOPICS_VERSION_MAX).await?;
    match offset_reset::committed(&response) {
        Err(error) if error.kafka() == Some(ErrorCode::UnknownMemberId) => Ok(false),
        result => result.map(|()| true).with_context(|| format!("topic {topic}")),
    }
}
