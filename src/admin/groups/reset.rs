//! Resets the offsets of a group in two steps: a preview, and a request with the previewed offsets.
//!
//! # Invariants
//!
//! 1. A preview changes nothing.
//! 2. A reset commits exactly the offsets in its body. It never evaluates `latest` or a time again.
//! 3. It commits nothing unless the caller may read every topic and every new offset is in its log.
//! 4. In a group without members, every current offset must be the previewed one. Kafka has no
//!    conditional commit, so a commit that arrives between this check and the reset is overwritten.
//! 5. The offsets of a running group change all the time, and its coordinator moves it (`control`).
//!    That needs `allow_running`.
//! 6. It is recorded in the audit log with the old and the new offsets, or refused. The entry of a
//!    running group says that the move was only requested.

use super::list::progress_of;
use super::reset_effects::{kept_dead_letters, locked_records, recent_commit};
use super::{Group, PARTITION_BYTES, control};
use crate::extract::{JsonBody, NoQuery, Path};
use crate::positions::{PartialOffsets, partial_offsets};
use crate::previews::words::counted;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use rookery_api::GroupControl;
use rookery_client::groups::NAMED_TOPICS_VERSION_MAX;
use rookery_client::offset_reset::{self, ResetInput, ResetTarget};
use rookery_client::retry::Repeat;
use rookery_client::share_groups::{self, WITHOUT_LAG};
use rookery_client::{ClientError, EARLIEST, LATEST};
use rookery_coordinator::group::control::{ControlAction, OffsetMove};
use rookery_coordinator::group::summary::PartitionProgress;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, OffsetCommitRequest};
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The partitions of one audit entry, whose length is limited.
const AUDITED_TOGETHER: usize = 150;

/// What to reset, and to where.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetPreviewRequest {
    to: ResetStrategy,
    /// Milliseconds since 1970 for `time`, the offset for `offset`, a signed distance for `shift`.
    value: Option<i64>,
    /// The default is every partition in which the group has an offset.
    topic: Option<String>,
    /// The default is every partition of `topic`.
    partitions: Option<Vec<i32>>,
}

/// `time` selects the first record at or after it, or the end if there is none.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ResetStrategy {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
}

/// What a reset would do.
#[derive(Default, Serialize, ToSchema)]
pub struct ResetPreview {
    /// The number of members. Those of a share, streams or Connect group must stop first.
    members: usize,
    /// Why the reset would be refused now.
    obstacle: Option<String>,
    /// What else the reset does, or what can undo it, as sentences.
    pub(super) warnings: Vec<String>,
    /// Send these to `reset`.
    pub(super) changes: Vec<OffsetChange>,
    /// The selected partitions that cannot be reset.
    pub(super) errors: Vec<ResetError>,
}

/// The reset of one partition. A request needs only the first four fields.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OffsetChange {
    topic: String,
    partition: i32,
    /// Null if the group has no offset here.
    current_offset: Option<i64>,
    new_offset: i64,
    /// The number of offsets that the group would skip, including markers and compacted records.
    pub(super) skipped: Option<i64>,
    /// The number of offsets that it would read again, or that a share group would deliver again.
    pub(super) replayed: Option<i64>,
    /// For a running group without an offset here: the most records that it may skip.
    skipped_at_most: Option<i64>,
    /// Set if the requested offset is outside the log, so that `new_offset` is the nearest one.
    requested_offset: Option<i64>,
}

/// Why a partition cannot be reset.
#[derive(Serialize, ToSchema)]
pub(super) struct ResetError {
    topic: String,
    pub(super) partition: i32,
    pub(super) error: String,
}

/// The offsets to commit.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    /// The `changes` of a preview, or some of them.
    changes: Vec<OffsetChange>,
    /// Also move a consumer group that has members.
    #[serde(default)]
    allow_running: bool,
    /// For a running group, as for a pause.
    timeout_ms: Option<u32>,
}

type Offsets = BTreeMap<TopicPartition, i64>;

/// Preview an offset reset
#[utoipa::path(
    post,
    path = "/admin/v1/groups/{group}/reset/preview",
    request_body = ResetPreviewRequest,
    responses((status = 200, body = ResetPreview))
)]
pub async fn preview_offset_reset(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, Problem>,
    JsonBody(request): JsonBody<ResetPreviewRequest>,
) -> Result<Json<ResetPreview>, Problem> {
    let selected = request.selection(&caller)?;
    let target = request.target()?;
    let group = Group::find(&caller, id).await?;
    let current = current_offsets(&caller, &group).await?;
    let selected = selected.unwrap_or_else(|| current.keys().cloned().collect());
    let targets = selected.into_iter().map(|id| (id, target)).collect();
    plan(&api, &caller, &group, &current, targets).await.map(Json)
}

/// Computes the preview of a reset to `targets`. All `targets` that name a time must name the same
/// one.
pub(super) async fn plan(
    api: &Api,
    caller: &Caller,
    group: &Group,
    current: &Offsets,
    targets: BTreeMap<TopicPartition, ResetTarget>,
) -> Result<ResetPreview, Problem> {
    let _memory = api.memory.take(targets.len() * PARTITION_BYTES)?;
    let selected: BTreeSet<_> = targets.keys().cloned().collect();
    let timestamp = targets.values().find_map(|target| target.timestamp());
    let (logs, recent_commit) =
        tokio::join!(Logs::read(caller, &selected, timestamp), recent_commit(caller, group, &selected));
    let deliveries = if group.is_share() { progress_of(api, caller, group).await? } else { BTreeMap::new() };
    let members = group.described.common.members.len();
    let obstacle = group.must_stop().then(|| has_members(group).detail);
    let mut preview = ResetPreview { members, obstacle, warnings: Vec::from_iter(recent_commit), ..Default::default() };
    for (id, target) in targets {
        let input = logs.input(&id, current).map_err(|error| error.to_string());
        match input.and_then(|input| OffsetChange::new(&id, input, target, deliveries.get(&id))) {
            Ok(mut change) => {
                // The bound is reported only for a running consumer group.
                change.skipped_at_most.take_if(|_| members == 0 || group.is_share());
                preview.changes.push(change);
            }
            Err(error) => {
                preview.errors.push(ResetError { topic: id.topic.to_string(), partition: id.partition, error })
            }
        }
    }
    if group.is_share() {
        add_deliveries(caller, &group.id, &mut preview).await;
    }
    Ok(preview)
}

/// Adds the locked records of a queue to those that are delivered again, and its dead letters.
async fn add_deliveries(caller: &Caller, queue: &str, preview: &mut ResetPreview) {
    let starts: Vec<_> = preview.changes.iter().map(|change| (change.id(), change.new_offset)).collect();
    let locked = locked_records(caller, queue, &starts).await;
    for (change, locked) in preview.changes.iter_mut().zip(&locked) {
        change.replayed = change.replayed.map(|finished| finished + locked);
    }
    let locked: i64 = locked.into_iter().sum();
    if locked > 0 {
        let records = counted(locked, "locked record");
        preview.warnings.push(format!("consumers may still be working on {records}, which the reset delivers again"));
    }
    if preview.changes.iter().any(|change| change.replayed > Some(0)) {
        preview.warnings.extend(kept_dead_letters(caller, queue).await);
    }
}

/// Apply a previewed offset reset
///
/// Also needs Read on each topic. Returns 409 and changes nothing if a new offset is outside the
/// log, if the offsets of a group without members have changed since the preview, or if the group
/// has members. With `allow_running`, only those of a share, streams or Connect group must stop. A
/// share group loses its acknowledgements and delivery counts in these partitions.
#[utoipa::path(
    post,
    path = "/admin/v1/groups/{group}/reset",
    request_body = ResetRequest,
    responses(
        (status = 202, description = "The group is running, and is being moved", body = GroupControl),
        (status = 204, description = "The offsets are committed")
    )
)]
pub async fn reset_offsets(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
    JsonBody(ResetRequest { mut changes, allow_running, timeout_ms }): JsonBody<ResetRequest>,
) -> Result<Response, Problem> {
    let image = caller.image();
    let mut selected = BTreeSet::new();
    for change in &changes {
        caller.authorize(Action::topic(AclOperation::Read, &change.topic))?;
        named::partition(named::topic(&image, &change.topic)?, change.partition)?;
        if !selected.insert(change.id()) {
            return Err(Problem::bad_request(format!("changes: {} appears twice", change.id())));
        }
    }
    if changes.is_empty() {
        return Err(Problem::bad_request("changes: expected at least one partition"));
    }
    let group = Group::find(&caller, id).await?;
    let is_running = !group.described.common.members.is_empty();
    if group.must_stop() || (is_running && !allow_running) {
        return Err(has_members(&group));
    }
    let _memory = api.memory.take(selected.len() * PARTITION_BYTES)?;
    let logs = Logs::read(&caller, &selected, None).await;
    let current = current_offsets(&caller, &group).await?;
    for change in &mut changes {
        let now = logs.input(&change.id(), &current)?;
        if is_running {
            change.current_offset = now.current;
        }
        change.check(now)?;
    }
    changes.sort_by_cached_key(OffsetChange::id);
    let applied = apply(&caller, &group, &changes, allow_running, timeout_ms);
    Ok(match audited(&caller, &group, "ResetOffsets", audit_details(&changes), Box::pin(applied)).await? {
        Some(control) => (StatusCode::ACCEPTED, Json(control)).into_response(),
        None => StatusCode::NO_CONTENT.into_response(),
    })
}

/// Commits the offsets of a group without members, or has the coordinator move a running one.
async fn apply(
    caller: &Caller,
    group: &Group,
    changes: &[OffsetChange],
    allow_running: bool,
    timeout_ms: Option<u32>,
) -> Result<Option<GroupControl>, Problem> {
    if group.described.common.members.is_empty() {
        // After an unknown outcome, consumers may have continued, and the checks no longer hold.
        match caller.kafka().retry(Repeat::IfNotApplied, None, &|| Box::pin(commit(caller, group, changes))).await {
            // A member has joined, or the offsets are still guarded after an earlier move.
            Err(error) if error.kafka() == Some(ErrorCode::UnknownMemberId) => {
                if !allow_running {
                    let cause = "a member has joined, or a recent reset still guards its offsets";
                    let detail = format!("group `{}` was not reset, because {cause}: pass `allow_running`", group.id);
                    return Err(Problem::conflict(detail).kafka(ErrorCode::NonEmptyGroup));
                }
            }
            result => return Ok(result.map(|()| None)?),
        }
    }
    let image = caller.image();
    let mut moves = Vec::new();
    for change in changes {
        let topic = named::topic(&image, &change.topic)?;
        let (partition, offset) = (change.partition, change.new_offset);
        moves.push(OffsetMove { topic: topic.name.clone(), topic_id: topic.id, partition, offset, expected: None });
    }
    let operation = control::operation(ControlAction::Move(moves), timeout_ms)?;
    control::send(caller, &group.id, Some(operation)).await.map(Some)
}

impl ResetPreviewRequest {
    fn target(&self) -> Result<ResetTarget, Problem> {
        let expected = match (self.to, self.value) {
            (ResetStrategy::Earliest, None) => return Ok(ResetTarget::Time(EARLIEST)),
            (ResetStrategy::Latest, None) => return Ok(ResetTarget::Time(LATEST)),
            (ResetStrategy::Time, Some(time @ 0..)) => return Ok(ResetTarget::Time(time)),
            (ResetStrategy::Offset, Some(offset @ 0..)) => return Ok(ResetTarget::Offset(offset)),
            (ResetStrategy::Shift, Some(by)) => return Ok(ResetTarget::Shift(by)),
            (ResetStrategy::Earliest | ResetStrategy::Latest, Some(_)) => "none for earliest and latest",
            (ResetStrategy::Time, _) => "milliseconds since 1970",
            (ResetStrategy::Offset, _) => "an offset of 0 or more",
            (ResetStrategy::Shift, None) => "the number of offsets to shift by",
        };
        Err(Problem::bad_request(format!("value: expected {expected}")))
    }

    /// The partitions that the request names; `None` if it names no topic.
    fn selection(&self, caller: &Caller) -> Result<Option<BTreeSet<TopicPartition>>, Problem> {
        let Some(name) = &self.topic else {
            return if self.partitions.is_some() {
                Err(Problem::bad_request("partitions: needs a topic"))
            } else {
                Ok(None)
            };
        };
        caller.authorize(Action::topic(AclOperation::Describe, name))?;
        let image = caller.image();
        let topic = named::topic(&image, name)?;
        let all: Vec<i32> = topic.iter().map(|(partition, _)| partition).collect();
        let mut selected = BTreeSet::new();
        for &partition in self.partitions.as_ref().unwrap_or(&all) {
            named::partition(topic, partition)?;
            selected.insert(TopicPartition { topic: topic.name.clone(), partition });
        }
        Ok(Some(selected))
    }
}

impl OffsetChange {
    /// The change of one partition's offset. A share group has `deliveries`, because it also
    /// delivers records beyond its start offset.
    fn new(
        id: &TopicPartition,
        input: ResetInput,
        target: ResetTarget,
        deliveries: Option<&PartitionProgress>,
    ) -> Result<Self, String> {
        let requested = input.requested(target).ok_or("the group has no offset to shift")?;
        let new_offset = input.limit(requested);
        let distance = input.distance_to(new_offset);
        let unfinished = deliveries.map_or(i64::MAX, |progress| progress.lag(new_offset));
        // The records from `new_offset` on that a share group has finished. The range that it
        // tracks also has unfinished ones, so its lag is subtracted.
        let finished =
            deliveries.map_or(0, |progress| input.limit(progress.next) - new_offset - progress.lag(progress.next));
        Ok(Self {
            topic: id.topic.to_string(),
            partition: id.partition,
            current_offset: input.current,
            new_offset,
            skipped: distance.map(|distance| distance.min(unfinished).max(0)),
            replayed: distance.map(|distance| distance.saturating_neg().max(finished).max(0)),
            skipped_at_most: Some(new_offset - input.start).filter(|records| input.current.is_none() && *records > 0),
            requested_offset: (requested != new_offset).then_some(requested),
        })
    }

    fn id(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.as_str().into(), partition: self.partition }
    }

    /// Fails if the preview no longer applies.
    fn check(&self, now: ResetInput) -> Result<(), Problem> {
        let reason = if now.current != self.current_offset {
            format!("the group's offset is now {}, not {}", shown(now.current), shown(self.current_offset))
        } else if now.limit(self.new_offset) != self.new_offset {
            format!("offset {} is outside the log, which is from {} to {}", self.new_offset, now.start, now.end)
        } else {
            return Ok(());
        };
        Err(Problem::conflict(format!("{}: {reason}; nothing was changed: preview the reset again", self.id())))
    }
}

/// The results of ListOffsets for the selected partitions.
struct Logs {
    starts: PartialOffsets,
    ends: PartialOffsets,
    at_time: Option<PartialOffsets>,
}

impl Logs {
    async fn read(caller: &Caller, selected: &BTreeSet<TopicPartition>, timestamp: Option<i64>) -> Self {
        let at = |timestamp| partial_offsets(caller.kafka(), selected.iter(), timestamp);
        // The ends come first: a record that arrives after the search by time must not be skipped.
        let (starts, ends) = tokio::join!(at(EARLIEST), at(LATEST));
        let at_time = match timestamp {
            Some(timestamp) => Some(at(timestamp).await),
            None => None,
        };
        Self { starts, ends, at_time }
    }

    fn input(&self, id: &TopicPartition, current: &Offsets) -> Result<ResetInput, ClientError> {
        let find = |offsets: &PartialOffsets| offsets.get(id).cloned().unwrap_or_else(|| Err(ClientError::omitted(id)));
        Ok(ResetInput {
            start: find(&self.starts)?,
            end: find(&self.ends)?,
            at_time: self.at_time.as_ref().map(find).transpose()?,
            current: current.get(id).copied(),
        })
    }
}

pub(super) async fn current_offsets(caller: &Caller, group: &Group) -> Result<Offsets, ClientError> {
    if group.is_share() {
        return share_groups::start_offsets(caller.kafka().share_offsets(&group.id, WITHOUT_LAG).await?);
    }
    group.committed(caller).await
}

/// The old and the new offsets, which the broker's entry for OffsetCommit lacks. `changes` are
/// sorted.
fn audit_details(changes: &[OffsetChange]) -> Vec<String> {
    let parts = by_topic(changes).flat_map(|of_topic| of_topic.chunks(AUDITED_TOGETHER));
    let detail = |part: &[OffsetChange]| {
        let offsets = part.iter().map(|c| format!("{}={}->{}", c.partition, shown(c.current_offset), c.new_offset));
        format!("topic={} {}", part[0].topic, offsets.collect::<Vec<_>>().join(" "))
    };
    parts.map(detail).collect()
}

/// Runs `change` after an audit entry for each of `details` has begun. `change` returns a status
/// if it has passed a move to the coordinator, which may still refuse it later.
pub(super) async fn audited(
    caller: &Caller,
    group: &Group,
    operation: &'static str,
    details: Vec<String>,
    change: BoxFuture<'_, Result<Option<GroupControl>, Problem>>,
) -> Result<Option<GroupControl>, Problem> {
    let resource = format!("Group:{}", group.id);
    let mut entries = Vec::new();
    for detail in &details {
        let items = [(resource.as_str(), detail.as_str())];
        match caller.security()?.audit.begin_changes(caller.identity().actor(), operation, items) {
            Ok(entry) => entries.push(entry),
            Err(error) => {
                entries.into_iter().for_each(|entry| entry.finish(Some(&error.to_string())));
                return Err(Problem::unavailable(error.to_string()));
            }
        }
    }
    let result = change.await;
    let failure = result.as_ref().err();
    let control = result.as_ref().ok().and_then(Option::as_ref);
    if let Some(control) = control {
        let state = match (&control.refusal, control.is_waiting) {
            (Some(_), _) => "refused",
            (None, true) => "requested",
            (None, false) => "done",
        };
        let detail = format!("move={state} operation={}", control.operation.as_deref().unwrap_or_default());
        entries.iter_mut().for_each(|entry| entry.add_detail(0, &detail));
    }
    let error = failure.map(|problem| problem.detail.as_str()).or(control.and_then(|it| it.refusal.as_deref()));
    // After a server error, such as a timeout, the outcome stays unknown.
    if failure.is_none_or(|problem| problem.status < 500) {
        entries.into_iter().for_each(|entry| entry.finish(error));
    }
    result
}

/// Commits all topics in one request, so that the coordinator applies them in one event.
async fn commit(caller: &Caller, group: &Group, changes: &[OffsetChange]) -> Result<(), ClientError> {
    let id = group.id.as_str();
    let coordinator = caller.kafka().coordinator(id)?;
    let offsets = |of_topic: &[OffsetChange]| of_topic.iter().map(|c| (c.partition, c.new_offset)).collect::<Vec<_>>();
    if group.is_share() {
        let mut request = AlterShareGroupOffsetsRequest { group_id: id.into(), topics: Vec::new() };
        for of_topic in by_topic(changes) {
            request.topics.extend(share_groups::alter_offsets(id, &of_topic[0].topic, &offsets(of_topic)).topics);
        }
        return share_groups::altered(&caller.kafka().send_once(coordinator, &request, i16::MAX).await?);
    }
    let mut request = OffsetCommitRequest { group_id: id.into(), ..Default::default() };
    for of_topic in by_topic(changes) {
        request.topics.extend(offset_reset::commit(id, &of_topic[0].topic, &offsets(of_topic)).topics);
    }
    offset_reset::committed(&caller.kafka().send_once(coordinator, &request, NAMED_TOPICS_VERSION_MAX).await?)
}

fn by_topic(changes: &[OffsetChange]) -> impl Iterator<Item = &[OffsetChange]> {
    changes.chunk_by(|a, b| a.topic == b.topic)
}

pub(super) fn has_members(group: &Group) -> Problem {
    Problem::conflict(format!("group `{}` has members: stop its consumers first", group.id))
        .kafka(ErrorCode::NonEmptyGroup)
}

fn shown(offset: Option<i64>) -> String {
    offset.map_or_else(|| "none".to_owned(), |offset| offset.to_string())
}
