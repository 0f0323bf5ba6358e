//! What a drain, the unregistration of a broker, or the cancellation of reassignments would lose.
//!
//! Each function takes a caller that is authorized, and has the node's rights.

use super::brokers::{check_removable, plan_drain, replicas_on};
use super::copies::Sizes;
use super::leftovers::Leftovers;
use crate::health::list;
use crate::previews::words::{counted, size};
use crate::{Caller, Problem, named};
use rookery_api::ChangePreview;
use rookery_client::reassignment::{Moving, moving};
use rookery_raft::controller::balancer_control::{MarkState, marks, running_move};
use rookery_raft::controller::check_cancellation;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use rookery_raft::image::retention_defaults::{OF_OFFSETS, OF_RECORDS, limits};

const REFUSALS_MAX: usize = 10;

pub(crate) async fn preview_drain(node: &Caller, id: i32) -> Result<ChangePreview, Problem> {
    let image = node.image();
    let broker = named::broker(&image, &id.to_string())?;
    let id = broker.id();
    let mut preview = ChangePreview::default();
    preview.obstacles.extend(plan_drain(&image, id).err().map(|problem| problem.detail));
    match replicas_on(&image, id) {
        0 => match Leftovers::of(node, id).await {
            Ok(leftovers) => preview.warnings = leftovers.warnings,
            Err(problem) => preview.obstacles.push(problem.detail),
        },
        replicas => preview.details.push(format!(
            "this moves {} to other brokers; each is deleted from broker {id} once its replacement is in sync",
            counted(replicas, "replica")
        )),
    }
    let mut leaderless = Vec::new();
    for topic in image.topics.iter_by_name() {
        let waiting = topic.iter().filter(|(_, state)| state.replicas.contains(&id) && !state.has_leader());
        leaderless.extend(waiting.map(|(number, _)| format!("{}-{number}", topic.name)));
    }
    if !leaderless.is_empty() {
        preview.warnings.push(format!("nothing is copied while these have no leader: {}", list(&leaderless)));
    }
    if !broker.fenced {
        preview.details.push(format!("broker {id} gets no new replicas until it is restored"));
    }
    Ok(preview)
}

pub(crate) fn preview_unregistration(node: &Caller, id: i32) -> Result<ChangePreview, Problem> {
    let image = node.image();
    let broker = named::broker(&image, &id.to_string())?;
    let id = broker.id();
    let warning = format!(
        "removing broker {id} deletes its registration and leaves {}; its disks are not checked, and may hold \
         records that the leaders lack: keep them unless `rookery broker drain {id}` finished without a warning",
        counted(image.cluster.brokers().count() - 1, "broker")
    );
    let defaults = OF_RECORDS.into_iter().chain([OF_OFFSETS]);
    Ok(ChangePreview {
        losses: defaults.filter_map(|name| shortened_default(&image, id, name)).collect(),
        warnings: vec![warning],
        obstacles: Vec::from_iter(check_removable(&image, broker).err().map(|problem| problem.detail)),
        ..Default::default()
    })
}

/// The loss if the broker `id` alone has the longest value of the retention default `name`.
fn shortened_default(image: &MetadataImage, id: NodeId, name: &str) -> Option<String> {
    let (_, own) = limits(image, name).find(|(broker, _)| *broker == id)?;
    // A broker of an older release declares no default, which may be shorter.
    let next = limits(image, name).filter(|(broker, _)| *broker != id).map(|(_, limit)| limit).max();
    if next >= Some(own) {
        return None;
    }
    let own = i64::try_from(own).unwrap_or(-1);
    let next = next.map_or_else(|| "the other brokers' default".to_owned(), |limit| limit.to_string());
    Some(format!("the longest {name} is {own} of broker {id}; without it {next} applies, which deletes older data"))
}

/// `only` is a topic and a partition.
pub(crate) async fn preview_cancellation(node: &Caller, only: Option<(&str, i32)>) -> Result<ChangePreview, Problem> {
    let image = node.image();
    if let Some((topic, number)) = only {
        named::partition(named::topic(&image, topic)?, number)?;
    }
    let mut cancelled = Vec::new();
    let mut refusals = Vec::new();
    for (topic, number, state) in moving(&image) {
        if only.is_none_or(|only| only == (topic, number)) {
            match check_cancellation(&image, topic, state) {
                Ok(()) => cancelled.push((topic, number, state)),
                Err(error) => refusals.push(format!("{topic}-{number}: {error}")),
            }
        }
    }
    let unlisted = refusals.len().saturating_sub(REFUSALS_MAX);
    refusals.truncate(REFUSALS_MAX);
    refusals.extend((unlisted > 0).then(|| format!("the same holds for {}", counted(unlisted, "more partition"))));
    if cancelled.is_empty() {
        if refusals.is_empty() {
            refusals.push("there is no reassignment to cancel".to_owned());
        }
        return Ok(ChangePreview { obstacles: refusals, ..Default::default() });
    }

    let sizes = Sizes::of(node.kafka(), &cancelled).await;
    let copied: u64 = cancelled.iter().filter_map(|moving| sizes.copied(*moving)).map(|(copied, _)| copied).sum();
    let unit = if copied < (1 << 20) { 1 << 10 } else { 1 << 20 };
    let replicas: usize = cancelled.iter().map(|(_, _, state)| state.adding.len()).sum();
    let loss = format!(
        "cancelling {} deletes {}, with at least {} copied so far",
        counted(cancelled.len(), "reassignment"),
        counted(replicas, "new replica"),
        size(copied - copied % unit)
    );
    // The controller decides for each partition, so the others are cancelled despite a refusal.
    let mut warnings = refusals;
    // The balancer records each of its moves in the metadata, as a mark.
    let queued = marks(&image).filter(|(_, mark)| mark.state == MarkState::Queued).count();
    if queued > 0 && cancelled.iter().any(|moving| is_of_applied_plan(&image, *moving)) {
        warnings.push(format!("this also drops {} of the balancer's plan", counted(queued, "waiting move")));
    }
    let details = vec!["the original replicas stay".to_owned()];
    Ok(ChangePreview { losses: vec![loss], warnings, details, ..Default::default() })
}

fn is_of_applied_plan(image: &MetadataImage, (topic, partition, _): Moving<'_>) -> bool {
    let id = image.topics.id_of(topic).map(|topic_id| TopicIdPartition { topic_id, partition });
    id.and_then(|id| running_move(image, id)).is_some_and(|mark| mark.state == MarkState::Applied)
}
