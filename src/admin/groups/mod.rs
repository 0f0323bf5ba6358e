//! `/admin/v1/groups`: groups of every type, in one form.
//!
//! | file | job |
//! |---|---|
//! | this one | finds and deletes a group |
//! | `list` | all groups with their lag: filtered, sorted and paged |
//! | `condition` | the lag in seconds and the troubles of the groups on a page |
//! | `rpc` | reads the groups of any coordinator in bulk |
//! | `details` | one group's members, and its lag in each partition |
//! | `previews` | what a deletion, a reset or a purge would lose, for `/admin/v1/previews` |
//! | `reset` | previews and applies an offset reset |
//! | `reset_effects` | what a reset does besides moving offsets |
//! | `control` | pauses and resumes a running group, and skips its records |
//!
//! Lag is counted up to the high watermark. An unavailable partition leader makes the lag of its
//! partitions unknown, and fails nothing else.

mod condition;
mod control;
mod details;
mod list;
mod previews;
mod reset;
mod reset_effects;
pub mod rpc;

pub(super) use list::consumers_of;
pub(super) use list::visible_groups;
pub(super) use previews::{preview_deletion, preview_purge, preview_reset};

use super::{Api, Caller, Problem, named};
use crate::extract::{NoQuery, Path};
use crate::routing::routes;
use axum::http::StatusCode;
use rookery_client::group_description::{GroupDescription, GroupType};
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, groups};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::DeleteGroupsRequest;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;

/// Memory for one partition while a response is built.
pub(super) const PARTITION_BYTES: usize = 512;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list: list_group_summaries))
        .routes(routes!(details: get_group_details))
        .routes(routes!(delete_group))
        .routes(routes!(reset: preview_offset_reset))
        .routes(routes!(reset: reset_offsets))
        .routes(routes!(control: get_group_control))
        .routes(routes!(control: pause_group))
        .routes(routes!(control: resume_group))
        .routes(routes!(control: skip_records))
}

/// The rebalance protocol: classic, KIP-848, KIP-1071 or KIP-932.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum GroupProtocol {
    Classic,
    Consumer,
    Streams,
    Share,
}

impl GroupProtocol {
    /// The types of group that a group config affects, by its prefix.
    pub(crate) fn affected_by(config: &str) -> Vec<Self> {
        let has_prefix = |prefix: &str| config.starts_with(prefix);
        if has_prefix("consumer.") {
            // A classic group becomes a consumer group when its members change their protocol.
            vec![Self::Classic, Self::Consumer]
        } else if has_prefix("streams.") {
            vec![Self::Streams]
        } else if ["share.", "rookery.share.", "errors.deadletterqueue."].into_iter().any(has_prefix) {
            vec![Self::Share]
        } else {
            vec![Self::Classic, Self::Consumer, Self::Streams, Self::Share]
        }
    }
}

/// An existing group, without the assignments of topics that the caller may not describe.
struct Group {
    id: String,
    coordinator: NodeId,
    described: GroupDescription,
}

impl Group {
    async fn find(caller: &Caller, id: Result<Path<String>, Problem>) -> Result<Self, Problem> {
        let Path(id) = id?;
        let (coordinator, mut described) = match caller.kafka().describe_group(named::group_id(&id)?).await {
            Err(error) if error.kafka() == Some(ErrorCode::GroupIdNotFound) => {
                return Err(Problem::not_found(format!("there is no group `{id}`")).kafka(ErrorCode::GroupIdNotFound));
            }
            found => found?,
        };
        for assigned in described.assignments.values_mut() {
            assigned.retain(|id| caller.may(Action::topic(AclOperation::Describe, &id.topic)));
        }
        Ok(Self { id, coordinator, described })
    }

    fn is_share(&self) -> bool {
        self.described.group_type == GroupType::Share
    }

    /// Whether its members must stop before a reset. The coordinator refuses a few more kinds.
    fn must_stop(&self) -> bool {
        let has_members = !self.described.common.members.is_empty();
        has_members && matches!(self.described.group_type, GroupType::Share | GroupType::Streams)
    }

    async fn committed(&self, caller: &Caller) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let request = groups::fetch_offsets(&self.id);
        caller
            .kafka()
            .send_to_coordinator(&self.id, &request, groups::NAMED_TOPICS_VERSION_MAX, groups::committed)
            .await
    }
}

/// The client id and the address of each member.
pub(super) async fn member_clients(caller: &Caller, id: &str) -> Result<Vec<(String, String)>, Problem> {
    caller.authorize(Action::group(AclOperation::Describe, id))?;
    let members = Group::find(caller, Ok(Path(id.to_owned()))).await?.described.common.members;
    let clients = members.iter().filter_map(|member| {
        let address: std::net::IpAddr = member.client_host.trim_start_matches('/').parse().ok()?;
        Some((member.client_id.to_string(), address.to_canonical().to_string()))
    });
    Ok(clients.collect())
}

/// Delete a group that has no members
///
/// Discards its committed offsets, or the delivery state of a share group.
#[utoipa::path(delete, path = "/admin/v1/groups/{group}", responses((status = 204, description = "The group is deleted")))]
async fn delete_group(caller: Caller, id: Result<Path<String>, Problem>, _: NoQuery) -> Result<StatusCode, Problem> {
    let group = Group::find(&caller, id).await?;
    delete(&caller, &group.id).await
}

/// Sends DeleteGroups, which the coordinator authorizes and audits.
pub(super) async fn delete(caller: &Caller, id: &str) -> Result<StatusCode, Problem> {
    let request = DeleteGroupsRequest { groups_names: vec![id.into()] };
    let kafka = caller.kafka();
    let deletion = groups::GroupDeletion::default();
    let attempt = || async {
        let coordinator = kafka.coordinator(id)?;
        deletion.result(kafka.send_once(coordinator, &request, i16::MAX).await)
    };
    kafka.retry(Repeat::Idempotent, None, &|| Box::pin(attempt())).await?;
    Ok(StatusCode::NO_CONTENT)
}
