//! Pauses, resumes and moves a running group: the routes, and their call to its coordinator, whose
//! `group/control/mod.rs` has the invariants.
//!
//! A route returns once its operation is in the coordinator's log. The members follow with their
//! heartbeats, so the caller polls `control` until the operation is done. The service between nodes
//! checks no ACL.

use super::Group;
use super::reset::{audited, current_offsets};
use super::rpc::GroupSummaries;
use crate::extract::{JsonBody, NoQuery, Path};
use crate::positions::partial_offsets;
use crate::record_reader::RecordReader;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rookery_api::{
    ControlledMember, GroupControl, GroupPauseRequest, GroupSkip, GroupSkipRequest, MovedGroupOffset,
    RELEASE_TIMEOUT_MS, RELEASE_TIMEOUTS_MS, variant_name,
};
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, EARLIEST, LATEST};
use rookery_coordinator::group::control::{
    ControlAction, ControlError, ControlOperation, ControlRequest, ControlStatus, OffsetMove,
};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerError, PeerServices, kind};
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::AclOperation::{Describe, Read};
use rookery_raft::record::FeatureLevel;
use rookery_security::acl::Action;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

type ControlResult = Result<ControlStatus, ControlError>;

const CONTROL: Rpc<ControlRequest, ControlResult> = Rpc::new(Lane::Replication, kind::GROUP_CONTROL);
/// Longer than the coordinator waits for its log.
const TIMEOUT: Duration = Duration::from_secs(6);
/// A skip reads its records. A reset moves a group further.
const SKIPPED_MAX: u32 = 10_000;

impl GroupSummaries {
    /// Serves the requests of other nodes for the groups of this node's coordinator.
    pub fn control_service(self: &Arc<Self>) -> PeerServices {
        CONTROL.serve(self.clone(), |groups, _, request| async move { Ok(groups.control(request?).await) })
    }

    async fn control(&self, request: ControlRequest) -> ControlResult {
        self.coordinator().map_err(|_| ErrorCode::NotCoordinator)?.control(request).await
    }
}

/// Get a group's pause, and the progress of its last pause, resumption, skip or reset
#[utoipa::path(get, path = "/admin/v1/groups/{group}/control", responses((status = 200, body = GroupControl)))]
pub async fn get_group_control(
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
) -> Result<Json<GroupControl>, Problem> {
    let Path(id) = id?;
    send(&caller, named::group_id(&id)?, None).await.map(Json)
}

/// Pause a group
///
/// Its members stay in the group, and get no partitions until it is resumed. Also needs Read on
/// each topic that it reads or has offsets in. Returns 409 for a share, streams or Connect group.
#[utoipa::path(
    post,
    path = "/admin/v1/groups/{group}/pause",
    request_body = GroupPauseRequest,
    responses((status = 202, body = GroupControl))
)]
pub async fn pause_group(
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
    JsonBody(request): JsonBody<GroupPauseRequest>,
) -> Result<(StatusCode, Json<GroupControl>), Problem> {
    change_pause(&caller, id, ControlAction::Pause, request).await
}

/// Resume a paused group
///
/// Also needs Read on each topic that it reads or has offsets in.
#[utoipa::path(
    post,
    path = "/admin/v1/groups/{group}/resume",
    request_body = GroupPauseRequest,
    responses((status = 202, body = GroupControl))
)]
pub async fn resume_group(
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
    JsonBody(request): JsonBody<GroupPauseRequest>,
) -> Result<(StatusCode, Json<GroupControl>), Problem> {
    change_pause(&caller, id, ControlAction::Resume, request).await
}

async fn change_pause(
    caller: &Caller,
    id: Result<Path<String>, Problem>,
    action: ControlAction,
    request: GroupPauseRequest,
) -> Result<(StatusCode, Json<GroupControl>), Problem> {
    let operation = operation(action, request.timeout_ms)?;
    let group = Group::find(caller, id).await?;
    // The coordinator refuses a share group.
    if !group.is_share() {
        let offsets = group.committed(&caller.acting_as_node()).await?;
        let listing = ControlRequest { group_id: group.id.as_str().into(), operation: None, lists_topics: true };
        let mut topics = call(caller, listing).await?.topics;
        topics.extend(offsets.into_keys().map(|id| id.topic));
        for topic in &topics {
            caller.authorize(Action::topic(Read, topic)).map_err(|denied| {
                let hidden = format!("{} lacks Read on a topic of group `{}`", caller.identity().principal, group.id);
                let may_name = caller.may(Action::topic(Describe, topic));
                if may_name { denied } else { Problem::refused(ErrorCode::TopicAuthorizationFailed, hidden) }
            })?;
        }
    }
    Ok((StatusCode::ACCEPTED, Json(send(caller, &group.id, Some(operation)).await?)))
}

/// Skip the next records of a group in one partition
///
/// Also needs Read on the topic. The group may be running. Nothing is skipped if its members have
/// committed another offset by the time that they have released their partitions.
#[utoipa::path(
    post,
    path = "/admin/v1/groups/{group}/skip",
    request_body = GroupSkipRequest,
    responses((status = 200, description = "A dry run", body = GroupSkip), (status = 202, body = GroupSkip))
)]
pub async fn skip_records(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, Problem>,
    _: NoQuery,
    JsonBody(request): JsonBody<GroupSkipRequest>,
) -> Result<(StatusCode, Json<GroupSkip>), Problem> {
    caller.authorize(Action::topic(Read, &request.topic))?;
    let count = named::in_range("count", request.count.unwrap_or(1), 1..=SKIPPED_MAX)?;
    let image = caller.image();
    let topic = named::topic(&image, &request.topic)?;
    named::partition(topic, request.partition)?;
    let partition = TopicPartition { topic: topic.name.clone(), partition: request.partition };
    let group = Group::find(&caller, id).await?;
    if group.is_share() {
        let advice = "its delivery limit moves a failing record aside";
        return Err(Problem::conflict(format!("group `{}` is a share group: {advice}", group.id)));
    }
    let Some(&current_offset) = current_offsets(&caller, &group).await?.get(&partition) else {
        let advice = "reset that partition to the offset after the record";
        return Err(Problem::conflict(format!(
            "group `{}` has no committed offset in {partition}: {advice}",
            group.id
        )));
    };
    if let Some(expected) = request.current_offset.filter(|expected| *expected != current_offset) {
        let reason = format!("the group's offset is now {current_offset}, not {expected}");
        return Err(Problem::conflict(format!("{partition}: {reason}; nothing was changed")));
    }
    let skipped = next_records(&api, &caller, &partition, current_offset, count).await?;
    let mut skip = GroupSkip { current_offset, first_offset: skipped.start, new_offset: skipped.end, control: None };
    if request.dry_run {
        return Ok((StatusCode::OK, Json(skip)));
    }
    let details = vec![format!("topic={} {}={current_offset}->{}", topic.name, partition.partition, skipped.end)];
    let moved = OffsetMove {
        topic: partition.topic,
        topic_id: topic.id,
        partition: partition.partition,
        offset: skipped.end,
        expected: Some(current_offset),
    };
    let operation = operation(ControlAction::Move(vec![moved]), request.timeout_ms)?;
    let sent = async { send(&caller, &group.id, Some(operation)).await.map(Some) };
    skip.control = audited(&caller, &group, "SkipRecords", details, Box::pin(sent)).await?;
    Ok((StatusCode::ACCEPTED, Json(skip)))
}

/// The offsets from the first to the last of the next `count` records. Aborted records count,
/// because the group may read them, and must not lose a record that the caller did not mean.
async fn next_records(
    api: &Api,
    caller: &Caller,
    id: &TopicPartition,
    offset: i64,
    count: u32,
) -> Result<Range<i64>, Problem> {
    let mut next = offset.max(log_offset(caller, id, EARLIEST).await?);
    let end = log_offset(caller, id, LATEST).await?;
    let mut found = Vec::new();
    while found.len() < count as usize && next < end {
        let page = RecordReader::new(api, caller.kafka()).page(id, next).await?;
        found.extend(page.records.iter().map(|record| record.offset));
        next = page.offsets.end;
    }
    match found.get(count as usize - 1) {
        Some(last) => Ok(found[0]..last + 1),
        None => Err(Problem::conflict(format!("{id}: the number of unread records is {}, not {count}", found.len()))),
    }
}

async fn log_offset(caller: &Caller, id: &TopicPartition, timestamp: i64) -> Result<i64, ClientError> {
    let mut offsets = partial_offsets(caller.kafka(), std::iter::once(id), timestamp).await;
    offsets.remove(id).unwrap_or_else(|| Err(ClientError::omitted(id)))
}

/// A new operation, with the caller's timeout for its members.
pub(super) fn operation(action: ControlAction, timeout_ms: Option<u32>) -> Result<ControlOperation, Problem> {
    let timeout_ms = named::in_range("timeout_ms", timeout_ms.unwrap_or(RELEASE_TIMEOUT_MS), RELEASE_TIMEOUTS_MS)?;
    Ok(ControlOperation { id: rand::random(), timeout_ms, action })
}

/// Starts an operation, or reads the status. The operation's id makes a retry safe.
pub(super) async fn send(
    caller: &Caller,
    id: &str,
    operation: Option<ControlOperation>,
) -> Result<GroupControl, Problem> {
    let request = ControlRequest { group_id: id.into(), operation, lists_topics: false };
    Ok(shown(caller, call(caller, request).await?))
}

async fn call(caller: &Caller, request: ControlRequest) -> Result<ControlStatus, Problem> {
    let id = &*request.group_id;
    if !caller.image().features.is_finalized(FeatureLevel::METADATA_9) {
        let advice = "stop its consumers first, or upgrade all nodes and run `rookery cluster finalize-upgrade`";
        return Err(Problem::conflict(format!(
            "this cluster cannot pause or move group `{id}` while it runs: {advice}"
        )));
    }
    let (groups, peers) = (caller.group_summaries()?, caller.peers()?);
    let attempt = || async {
        let coordinator = caller.kafka().coordinator(id)?;
        let result = if coordinator == caller.node_id() {
            groups.control(request.clone()).await
        } else {
            let interrupted = |error: PeerError| ClientError::Interrupted(format!("broker {coordinator}: {error}"));
            CONTROL.call(peers, coordinator, &request, TIMEOUT).await.map_err(interrupted)?
        };
        match result {
            Ok(status) => Ok(Ok(status)),
            Err(ControlError::Conflict(reason)) => Ok(Err(reason)),
            Err(ControlError::Kafka(code)) => Err(ClientError::Refused { code, message: None }),
        }
    };
    match caller.kafka().retry(Repeat::Idempotent, None, &|| Box::pin(attempt())).await? {
        Ok(status) => Ok(status),
        Err(reason) => Err(Problem::conflict(format!("group `{id}` {reason}"))),
    }
}

/// The status without the topics that the caller may not describe.
fn shown(caller: &Caller, status: ControlStatus) -> GroupControl {
    let visible = |topic: &str| caller.may(Action::topic(Describe, topic));
    let offsets = status.moved.iter().filter(|it| visible(&it.topic)).map(|it| MovedGroupOffset {
        topic: it.topic.to_string(),
        partition: it.partition,
        old_offset: it.old,
        new_offset: it.new,
    });
    let members = status.members.iter().map(|member| ControlledMember {
        member_id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        progress: variant_name(member.progress),
    });
    GroupControl {
        paused_since_ms: status.paused_unix_ms,
        operation: status.operation.map(|id| format!("{id:016x}")),
        is_waiting: status.is_waiting,
        is_done: status.is_done,
        offsets: offsets.collect(),
        members: members.collect(),
        removed_members: status.removed,
        refusal: status.refusal,
    }
}
