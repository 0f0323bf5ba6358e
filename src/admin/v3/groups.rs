//! The `/v3` routes for consumer groups, their members and their assignments.

use super::super::kafka::coordinator;
use super::super::pages::PartitionKey;
use super::super::{Api, Problem, segment};
use super::resource::{List, Page};
use super::scope::Scope;
use crate::routing::routes;
use axum::Json;
use futures_util::future::try_join_all;
use rookery_api::{ConsumerAssignmentData, ConsumerData, ConsumerGroupData};
use rookery_client::group_description::{
    CONSUMER_PROTOCOL, GroupDescription, GroupType, SHARE_PROTOCOL, STREAMS_PROTOCOL,
};
use rookery_client::retry::Repeat;
use rookery_client::{ClientError, check};
use rookery_coordinator::group::ListGroupsFilter;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ListGroupsRequest;
use rookery_protocol::messages::describe_groups::DescribedGroupMember as Member;
use rookery_raft::ids::NodeId;
use rookery_raft::record::AclOperation;
use rookery_security::acl::Action;
use std::collections::{BTreeMap, BTreeSet};
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_groups))
        .routes(routes!(get_group))
        .routes(routes!(list_consumers))
        .routes(routes!(get_consumer))
        .routes(routes!(list_assignments))
        .routes(routes!(get_assignment))
}

/// The protocol types of groups that consume. It is empty for a group that only stores offsets.
const CONSUMING: [&str; 4] = ["", CONSUMER_PROTOCOL, STREAMS_PROTOCOL, SHARE_PROTOCOL];

/// A group as its coordinator describes it.
pub struct Group {
    pub coordinator: NodeId,
    pub described: GroupDescription,
}

impl Group {
    /// Describes the group that the path names.
    pub async fn of(scope: &Scope) -> Result<Group, Problem> {
        let id = scope.text("consumer_group_id");
        let found = describe(scope, vec![id.to_owned()]).await?.pop();
        found.ok_or_else(|| {
            Problem::not_found(format!("there is no consumer group `{id}`")).kafka(ErrorCode::GroupIdNotFound)
        })
    }

    pub fn id(&self) -> &SmolStr {
        &self.described.common.group_id
    }

    /// The member that each partition is assigned to.
    pub fn assigned(&self) -> BTreeMap<PartitionKey, &Member> {
        let members = self.described.common.members.iter();
        members.flat_map(|member| self.assigned_to(member).into_iter().map(move |key| (key, member))).collect()
    }

    fn assigned_to(&self, member: &Member) -> BTreeSet<PartitionKey> {
        let assigned = self.described.assignments.get(&member.member_id).into_iter().flatten();
        assigned.map(|id| PartitionKey::new(&id.topic, id.partition)).collect()
    }

    fn member(&self, scope: &Scope) -> Result<&Member, Problem> {
        let id = scope.text("consumer_id");
        let found = self.described.common.members.iter().find(|member| member.member_id == id);
        found.ok_or_else(|| Problem::not_found(format!("group `{}` has no consumer `{id}`", self.id())))
    }

    fn shown(&self, scope: &Scope) -> ConsumerGroupData {
        let (id, group) = (self.id(), &self.described.common);
        let path = format!("consumer-groups/{}", segment(id));
        ConsumerGroupData {
            kind: "KafkaConsumerGroup".to_owned(),
            metadata: scope.metadata(&path, format_args!("consumer-group={id}")),
            cluster_id: scope.cluster.clone(),
            consumer_group_id: id.to_string(),
            is_simple: group.protocol_type.is_empty(),
            partition_assignor: group.protocol_data.to_string(),
            state: screaming(&group.group_state),
            r#type: match self.described.group_type {
                GroupType::Classic => "CLASSIC".to_owned(),
                GroupType::Consumer => "CONSUMER".to_owned(),
                GroupType::Streams => "STREAMS".to_owned(),
                GroupType::Share => "SHARE".to_owned(),
            },
            is_mixed_consumer_group: self.described.has_classic_members,
            coordinator: scope.link(format_args!("brokers/{}", self.coordinator)),
            consumers: scope.link(format_args!("{path}/consumers")),
            lag_summary: scope.link(format_args!("{path}/lag-summary")),
        }
    }

    fn shown_member(&self, scope: &Scope, member: &Member) -> ConsumerData {
        let (group, id) = (self.id(), &member.member_id);
        let path = format!("consumer-groups/{}/consumers/{}", segment(group), segment(id));
        ConsumerData {
            kind: "KafkaConsumer".to_owned(),
            metadata: scope.metadata(&path, format_args!("consumer-group={group}/consumer={id}")),
            cluster_id: scope.cluster.clone(),
            consumer_group_id: group.to_string(),
            consumer_id: id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            assignments: scope.link(format_args!("{path}/assignments")),
        }
    }

    fn shown_assignment(&self, scope: &Scope, member: &Member, key: PartitionKey) -> ConsumerAssignmentData {
        let (group, id) = (self.id(), &member.member_id);
        let PartitionKey { topic, partition } = key;
        let partition_path = format!("{topic}/partitions/{partition}");
        let path = format!("consumer-groups/{}", segment(group));
        let assignment_path = format_args!("{path}/consumers/{}/assignments/{partition_path}", segment(id));
        let name = format_args!("consumer-group={group}/consumer={id}/assignment={topic}/partition={partition}");
        ConsumerAssignmentData {
            kind: "KafkaConsumerAssignment".to_owned(),
            metadata: scope.metadata(assignment_path, name),
            cluster_id: scope.cluster.clone(),
            consumer_group_id: group.to_string(),
            consumer_id: id.to_string(),
            partition: scope.link(format_args!("topics/{partition_path}")),
            lag: scope.link(format_args!("{path}/lags/{partition_path}")),
            topic_name: topic,
            partition_id: partition,
        }
    }
}

/// Selects the groups of a list.
#[derive(Clone, Copy)]
pub struct GroupKinds {
    /// As in ListGroups.
    pub types: &'static [&'static str],
    /// Whether a group is listed, given its id and its protocol type.
    pub is_listed: fn(&str, &str) -> bool,
}

/// The ids for `page` of the groups that the caller may describe, and at least one more unless the
/// list ends there.
pub async fn group_ids(scope: &Scope, page: &Page, kinds: GroupKinds) -> Result<BTreeSet<String>, Problem> {
    let first = page.after::<String>()?.unwrap_or_default();
    // The first one may be the last of the previous page.
    let needed = page.size() + 2;
    let mut limit = needed;
    loop {
        let (ids, is_complete) = scope
            .caller
            .kafka()
            .retry(Repeat::Idempotent, None, &|| Box::pin(list_once(scope.clone(), kinds, &first, limit)))
            .await?;
        if is_complete || ids.len() >= needed {
            return Ok(ids);
        }
        // Too many of those groups were filtered out, so ask for more.
        limit = limit.saturating_mul(8);
    }
}

/// Requests `limit` groups of each broker. Returns every listed id from `first` up to some id, and
/// whether no group follows.
async fn list_once(
    mut scope: Scope,
    kinds: GroupKinds,
    first: &str,
    limit: usize,
) -> Result<(BTreeSet<String>, bool), ClientError> {
    scope.refresh();
    let mut types_filter: Vec<_> = kinds.types.iter().map(SmolStr::new).collect();
    types_filter.push(ListGroupsFilter::page_filter(first, limit).into());
    let request = ListGroupsRequest { types_filter, ..Default::default() };
    // A broker gives no pages to a caller from which it hides groups.
    let node = scope.caller.acting_as_node();
    let requests = scope.brokers().map(|broker| node.kafka().send_once(broker.id(), &request, i16::MAX));
    let responses = try_join_all(requests).await?;
    responses.iter().try_for_each(|response| check(response.error_code, None))?;
    // A broker with a full page may have further groups, directly after its last one.
    let full = responses.iter().filter(|response| response.groups.len() == limit);
    let last = full.filter_map(|response| response.groups.iter().map(|group| group.group_id.as_str()).max()).min();
    let ids = responses.iter().flat_map(|response| &response.groups).filter_map(|group| {
        let id = group.group_id.as_str();
        let is_in_page = id >= first && last.is_none_or(|last| id <= last);
        let is_listed = is_in_page && (kinds.is_listed)(id, &group.protocol_type);
        (is_listed && scope.caller.may(Action::group(AclOperation::Describe, id))).then(|| id.to_owned())
    });
    Ok((ids.collect(), last.is_none()))
}

/// Describes groups from [`group_ids`] for a list that shows none of their assignments. A broker
/// would refuse the caller any group that has a topic that the caller may not describe.
pub async fn describe_listed(scope: &Scope, ids: Vec<String>) -> Result<Vec<Group>, ClientError> {
    let mut scope = scope.clone();
    scope.caller = scope.caller.acting_as_node();
    describe(&scope, ids).await
}

/// Describes the groups in the order of `ids`, and omits those that do not exist.
pub async fn describe(scope: &Scope, ids: Vec<String>) -> Result<Vec<Group>, ClientError> {
    scope.caller.kafka().retry(Repeat::Idempotent, None, &|| Box::pin(describe_once(scope, &ids))).await
}

async fn describe_once(scope: &Scope, ids: &[String]) -> Result<Vec<Group>, ClientError> {
    let image = scope.caller.image();
    let mut by_coordinator: BTreeMap<NodeId, Vec<SmolStr>> = BTreeMap::new();
    for id in ids {
        // Without `__consumer_offsets` there are no groups. A partition without a leader is an
        // error.
        let Some(coordinator) = coordinator(&image, id)? else { return Ok(Vec::new()) };
        by_coordinator.entry(coordinator).or_default().push(SmolStr::new(id));
    }
    let requests = by_coordinator.into_iter().map(|(coordinator, groups)| async move {
        let described = scope.caller.kafka().describe_groups(coordinator, groups).await?;
        Ok::<_, ClientError>(described.into_iter().map(move |described| Group { coordinator, described }))
    });
    let groups = try_join_all(requests).await?.into_iter().flatten();
    let mut found: BTreeMap<_, _> = groups.map(|group| (group.id().to_string(), group)).collect();
    Ok(ids.iter().filter_map(|id| found.remove(id)).collect())
}

/// `PreparingRebalance` as `PREPARING_REBALANCE`.
pub fn screaming(state: &str) -> String {
    let mut name = String::with_capacity(state.len() + 2);
    for letter in state.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// List consumer groups, sorted by id
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups",
    params(Page),
    responses((status = 200, body = List<ConsumerGroupData>))
)]
async fn list_groups(scope: Scope, page: Page) -> Result<Json<List<ConsumerGroupData>>, Problem> {
    let types = &["classic", "consumer", "streams", "share"];
    let kinds = GroupKinds { types, is_listed: |_, protocol_type| CONSUMING.contains(&protocol_type) };
    let ids = group_ids(&scope, &page, kinds).await?;
    let List { kind, metadata, data } =
        page.list(&scope, ("KafkaConsumerGroup", "consumer-groups"), ids, String::clone, |id| id)?;
    let data = describe_listed(&scope, data).await?.iter().map(|group| group.shown(&scope)).collect();
    Ok(Json(List { kind, metadata, data }))
}

/// Get a consumer group
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}",
    responses((status = 200, body = ConsumerGroupData))
)]
async fn get_group(scope: Scope) -> Result<Json<ConsumerGroupData>, Problem> {
    Ok(Json(Group::of(&scope).await?.shown(&scope)))
}

/// List the members of a consumer group
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers",
    params(Page),
    responses((status = 200, body = List<ConsumerData>))
)]
async fn list_consumers(scope: Scope, page: Page) -> Result<Json<List<ConsumerData>>, Problem> {
    let group = Group::of(&scope).await?;
    let members: BTreeMap<_, _> = group.described.common.members.iter().map(|m| (m.member_id.to_string(), m)).collect();
    let path = format!("consumer-groups/{}/consumers", segment(group.id()));
    let shown = |(_, member)| group.shown_member(&scope, member);
    page.list(&scope, ("KafkaConsumer", &path), members, |(id, _)| id.clone(), shown).map(Json)
}

/// Get a member of a consumer group
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}",
    responses((status = 200, body = ConsumerData))
)]
async fn get_consumer(scope: Scope) -> Result<Json<ConsumerData>, Problem> {
    let group = Group::of(&scope).await?;
    Ok(Json(group.shown_member(&scope, group.member(&scope)?)))
}

/// List the partitions assigned to a consumer
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}/assignments",
    params(Page),
    responses((status = 200, body = List<ConsumerAssignmentData>))
)]
async fn list_assignments(scope: Scope, page: Page) -> Result<Json<List<ConsumerAssignmentData>>, Problem> {
    let group = Group::of(&scope).await?;
    let member = group.member(&scope)?;
    let path = format!("consumer-groups/{}/consumers/{}/assignments", segment(group.id()), segment(&member.member_id));
    let shown = |key| group.shown_assignment(&scope, member, key);
    let assigned = group.assigned_to(member);
    page.list(&scope, ("KafkaConsumerAssignment", &path), assigned, PartitionKey::clone, shown).map(Json)
}

/// Get one partition assignment of a consumer
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/consumer-groups/{consumer_group_id}/consumers/{consumer_id}/assignments/{topic_name}/partitions/{partition_id}",
    responses((status = 200, body = ConsumerAssignmentData))
)]
async fn get_assignment(scope: Scope) -> Result<Json<ConsumerAssignmentData>, Problem> {
    let key = PartitionKey::new(scope.text("topic_name"), scope.number("partition_id")?);
    let group = Group::of(&scope).await?;
    let member = group.member(&scope)?;
    if !group.assigned_to(member).contains(&key) {
        return Err(Problem::not_found(format!("consumer `{}` is not assigned {key}", member.member_id)));
    }
    Ok(Json(group.shown_assignment(&scope, member, key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_written_as_confluent_writes_them() {
        assert_eq!(
            ["Stable", "PreparingRebalance"].map(screaming),
            ["STABLE", "PREPARING_REBALANCE"].map(str::to_owned)
        );
    }
}
