//! `GET /admin/v1/groups/{group}`: a group's members, and its lag in each partition.

use super::{Group, GroupProtocol, PARTITION_BYTES};
use crate::access::authorized_operations;
use crate::extract::Path;
use crate::positions::{Position, group_history, lag_seconds, partial_offsets, partial_offsets_under};
use crate::queues::dead_letter_topic;
use crate::v3::screaming;
use crate::why::group_troubles;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::extract::State;
use futures_util::future::OptionFuture;
use rookery_api::GroupTrouble;
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_client::share_groups::WITH_LAG;
use rookery_client::{EARLIEST, IsolationLevel, LATEST};
use rookery_coordinator::group::control::is_controllable;
use rookery_protocol::messages::describe_groups::DescribedGroupMember;
use rookery_raft::ids::TopicPartition;
use rookery_raft::record::{AclOperation, ResourceType};
use rookery_security::acl::Action;
use rookery_share::rpc::PartitionHistory;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A group of any type. Topics that the caller may not describe are left out.
#[derive(Serialize, ToSchema)]
pub struct GroupDetails {
    name: String,
    r#type: GroupProtocol,
    /// Such as `consumer` or `connect`; empty if the group only stores offsets.
    protocol_type: String,
    /// As in `/v3`, such as `STABLE`.
    state: String,
    assignor: String,
    /// The node id of the coordinator.
    coordinator: i32,
    /// Set only for share groups.
    dead_letter_topic: Option<String>,
    /// What the caller may do with the group, such as `READ`.
    authorized_operations: Vec<String>,
    /// Whether a group of this kind can be paused and skip records, and the caller has Read on it.
    is_controllable: bool,
    /// What makes a group that commits offsets unhealthy, as in `why`.
    troubles: Vec<GroupTrouble>,
    members: Vec<GroupMember>,
    /// The partitions that have an offset or are assigned, sorted.
    partitions: Vec<GroupPartition>,
}

/// A member of a group.
#[derive(Serialize, ToSchema)]
struct GroupMember {
    member_id: String,
    instance_id: Option<String>,
    client_id: String,
    client_host: String,
    /// Whether the member has not reached the group's assignment epoch yet.
    is_reconciling: bool,
    /// The partitions by topic; in a streams group, those that the active tasks read.
    assignment: BTreeMap<String, Vec<i32>>,
}

/// A group's progress in one partition.
#[derive(Default, Serialize, ToSchema)]
struct GroupPartition {
    topic: String,
    partition: i32,
    /// The committed offset; for a share group, that of the first unfinished record.
    offset: Option<i64>,
    log_start_offset: Option<i64>,
    high_watermark: Option<i64>,
    /// The number of unread or, in a share group, unfinished records.
    lag: Option<i64>,
    /// How long the oldest such record has waited; 0 if there is none or the group has left the
    /// topic, and null if it is unknown. Without an offset, it counts from the assignment.
    lag_seconds: Option<f64>,
    /// The records that an open transaction holds back, if the group has read all before it.
    held_back: Option<i64>,
    /// The offsets that were deleted unread, as far as the coordinator has seen; null if it does
    /// not report them.
    deleted_unread: Option<i64>,
    /// Whether those may have held only transaction markers and aborted records.
    deleted_may_be_markers: bool,
    /// Why some of the values are unknown.
    error: Option<String>,
}

/// Get a group with its members and its lag in each partition
///
/// As in Kafka, a group that is not classic also needs Describe on each topic of its members.
#[utoipa::path(get, path = "/admin/v1/groups/{group}", responses((status = 200, body = GroupDetails)))]
pub async fn get_group_details(
    State(api): State<Api>,
    caller: Caller,
    id: Result<Path<String>, Problem>,
) -> Result<Json<GroupDetails>, Problem> {
    let group = Group::find(&caller, id).await?;
    let history = OptionFuture::from((!group.is_share()).then(|| group_history(&caller, &group.id)));
    let (partitions, history) = tokio::join!(partitions(&api, &caller, &group), history);
    let (mut partitions, history) = (partitions?, history.flatten());
    let common = &group.described.common;
    let mut troubles = Vec::new();
    if let Some(history) = &history {
        add_losses(&mut partitions, &history.partitions);
        troubles = group_troubles(&group.id, &common.group_state, &common.protocol_type, history);
    }
    if !group.is_share() {
        add_held_back(&caller, &mut partitions).await;
    }
    let accepts_control = match group.described.group_type {
        GroupType::Consumer => true,
        GroupType::Classic => {
            common.protocol_type.is_empty() || is_controllable(&common.protocol_type, [common.protocol_data.as_str()])
        }
        GroupType::Streams | GroupType::Share => false,
    };
    Ok(Json(GroupDetails {
        name: group.id.clone(),
        r#type: match group.described.group_type {
            GroupType::Classic => GroupProtocol::Classic,
            GroupType::Consumer => GroupProtocol::Consumer,
            GroupType::Streams => GroupProtocol::Streams,
            GroupType::Share => GroupProtocol::Share,
        },
        protocol_type: common.protocol_type.to_string(),
        state: screaming(&common.group_state),
        assignor: common.protocol_data.to_string(),
        coordinator: group.coordinator.0,
        dead_letter_topic: dead_letter_topic(&caller.image(), &group.id)
            .filter(|_| group.is_share())
            .map(str::to_owned),
        authorized_operations: authorized_operations(&caller, ResourceType::Group, &group.id),
        is_controllable: accepts_control && caller.may(Action::group(AclOperation::Read, &group.id)),
        troubles,
        members: common.members.iter().map(|described| member(&group.described, described)).collect(),
        partitions,
    }))
}

impl GroupPartition {
    fn id(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.as_str().into(), partition: self.partition }
    }

    /// Whether it has a lag, but no record that a `read_committed` consumer could read.
    fn has_only_unreadable(&self) -> bool {
        self.lag > Some(0) && self.lag_seconds.is_some_and(|seconds| seconds <= 0.0)
    }
}

fn add_losses(rows: &mut [GroupPartition], history: &[PartitionHistory]) {
    let by_id: BTreeMap<_, _> = history.iter().map(|at| (&at.id, at)).collect();
    for row in rows {
        let id = row.id();
        if let Some(at) = by_id.get(&id) {
            row.deleted_unread = Some(at.deleted);
            row.deleted_may_be_markers = at.may_be_markers;
        }
    }
}

/// Reads the last stable offsets after the high watermarks, so that a new record never looks held
/// back by an open transaction.
async fn add_held_back(caller: &Caller, rows: &mut [GroupPartition]) {
    let ids: Vec<_> = rows.iter().filter(|row| row.has_only_unreadable()).map(GroupPartition::id).collect();
    let stable = partial_offsets_under(caller.kafka(), ids.iter(), LATEST, IsolationLevel::ReadCommitted).await;
    for row in rows {
        if let Some(&Ok(stable)) = stable.get(&row.id())
            && row.offset <= Some(stable)
        {
            row.held_back = row.high_watermark.map(|end| end - stable).filter(|records| *records > 0);
        }
    }
}

fn member(group: &GroupDescription, member: &DescribedGroupMember) -> GroupMember {
    let mut assignment = BTreeMap::<String, Vec<i32>>::new();
    for id in group.assignments.get(&member.member_id).into_iter().flatten() {
        assignment.entry(id.topic.to_string()).or_default().push(id.partition);
    }
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        is_reconciling: group.members_behind.contains(&member.member_id),
        assignment,
    }
}

async fn partitions(api: &Api, caller: &Caller, group: &Group) -> Result<Vec<GroupPartition>, Problem> {
    let kafka = caller.kafka();
    let mut rows = BTreeMap::<TopicPartition, GroupPartition>::new();
    if group.is_share() {
        for (id, progress) in kafka.share_offsets(&group.id, WITH_LAG).await? {
            let row = match progress {
                Ok(progress) => {
                    GroupPartition { offset: progress.start_offset, lag: progress.lag, ..Default::default() }
                }
                Err(error) => GroupPartition { error: Some(error.to_string()), ..Default::default() },
            };
            rows.insert(id, row);
        }
    } else {
        for (id, offset) in group.committed(caller).await? {
            rows.entry(id).or_default().offset = Some(offset);
        }
    }
    // The leader of a classic group can assign partitions that do not exist.
    let image = caller.image();
    for id in group.described.assignments.values().flatten() {
        if image.topics.by_name(&id.topic).is_some_and(|topic| topic.partition(id.partition).is_some()) {
            rows.entry(id.clone()).or_default();
        }
    }
    let _memory = api.memory.take(rows.len() * PARTITION_BYTES)?;
    let offsets = rows.iter().map(|(id, row)| (id.clone(), row.offset)).collect();
    let (mut starts, mut ends, ages) = tokio::join!(
        partial_offsets(kafka, rows.keys(), EARLIEST),
        partial_offsets(kafka, rows.keys(), LATEST),
        lag_seconds(caller, &group.described, offsets),
    );
    let rows = rows.into_iter().filter_map(|(id, mut row)| {
        match ends.remove(&id)? {
            Ok(end) => row.high_watermark = Some(end),
            Err(error) => row.error = Some(error.to_string()),
        }
        if !group.is_share() {
            row.lag = row.offset.zip(row.high_watermark).map(|(committed, end)| Position { committed, end }.lag());
        }
        row.lag_seconds = ages.get(&id).copied();
        let log_start_offset = starts.remove(&id)?.ok();
        Some(GroupPartition { topic: id.topic.to_string(), partition: id.partition, log_start_offset, ..row })
    });
    Ok(rows.collect())
}
