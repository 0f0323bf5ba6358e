//! Lists groups with their lag: `GET /admin/v1/groups`. It takes one request for each partition of
//! `__consumer_offsets` and one ListOffsets for each broker, however many groups there are.
//!
//! In the order of names and without a filter, a coordinator sends only the groups up to the end of
//! the page, and counts the others. A filter, another order or the caller's ACLs need every group.

use super::condition::{GroupMeasurement, measure};
use super::rpc::{self, FirstGroups, ShardRequest};
use super::{Group, GroupProtocol, PARTITION_BYTES};
use crate::blocking::off_runtime;
use crate::memory::Reservation;
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::positions::{PartialOffsets, partial_offsets};
use crate::v3::screaming;
use crate::{Api, Caller, Problem, named};
use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_api::GroupCondition;
use rookery_client::share_groups::CURSOR_PREFIX;
use rookery_client::{ClientError, LATEST};
use rookery_coordinator::group::partition_of;
use rookery_coordinator::group::summary::{GroupSummary, PartitionProgress};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{TopicName, TopicPartition};
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::{IntoParams, ToSchema};

/// Bytes of memory for one byte of a coordinator's response.
const DECODED_COST: usize = 8;
/// The most topics in a group's row.
const TOPICS_SHOWN: usize = 10;

/// Selects and sorts groups.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct GroupFilter {
    /// `name` (default), `type`, `state`, `members` or `lag`.
    #[param(value_type = Option<String>)]
    sort: Option<GroupSort>,
    /// Only groups that subscribe to this topic or have offsets in it, and only their lag in it.
    topic: Option<String>,
    /// `CLASSIC`, `CONSUMER`, `STREAMS` or `SHARE`.
    #[serde(rename = "type")]
    #[param(value_type = Option<String>)]
    protocol: Option<GroupProtocol>,
    /// `STABLE`, `EMPTY`, `PAUSED`, or `REBALANCING` for every other state.
    #[param(value_type = Option<String>)]
    state: Option<StateClass>,
    /// Adds the `condition` of the first 200 groups of the page, which takes longer.
    measure: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum GroupSort {
    Name,
    Type,
    State,
    Members,
    Lag,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum StateClass {
    Stable,
    Empty,
    Paused,
    Rebalancing,
}

/// A page of groups.
#[derive(Serialize, ToSchema)]
pub struct GroupList {
    groups: Vec<GroupRow>,
    /// The number of matching groups on all pages.
    total: usize,
    /// Why the groups of some coordinators are missing; empty if the list is complete.
    errors: Vec<String>,
}

/// A group in a list. Topics that the caller may not describe are not counted.
#[derive(Serialize, ToSchema)]
struct GroupRow {
    name: String,
    r#type: GroupProtocol,
    /// Such as `consumer` or `connect`; empty if the group only stores offsets.
    protocol_type: String,
    /// As in `/v3`, such as `STABLE`.
    state: String,
    members: usize,
    /// The first ten topics in which the group has offsets. With `measure`, also those that it
    /// reads without a commit.
    topics: Vec<String>,
    topic_count: usize,
    /// The number of unread or, in a share group, unfinished records. It omits partitions without
    /// an offset, and is null if there is no offset.
    lag: Option<i64>,
    /// Why the lag is null although the group has offsets.
    error: Option<String>,
    /// Null without `measure`, or if the coordinator does not report it.
    condition: Option<GroupCondition>,
}

/// The groups that pass the filters, sorted by name.
#[derive(Default)]
struct Matches {
    groups: Vec<GroupSummary>,
    errors: BTreeSet<String>,
}

/// List groups of every type with their lag
///
/// Shows the groups that the caller may describe.
#[utoipa::path(get, path = "/admin/v1/groups", params(SummaryQuery, GroupFilter), responses((status = 200, body = GroupList)))]
pub async fn list_group_summaries(
    State(api): State<Api>,
    caller: Caller,
    Listing { query, filter }: Listing<GroupFilter>,
) -> Result<Json<GroupList>, Problem> {
    let mut topic = None;
    if let Some(name) = &filter.topic {
        caller.authorize(Action::topic(Describe, name))?;
        topic = Some(named::topic(&caller.image(), name)?.name.clone());
    }
    caller.await_quota().await?;
    let mut memory = api.memory.hold();
    let sort = filter.sort.unwrap_or(GroupSort::Name);
    let is_unfiltered_by_name =
        sort == GroupSort::Name && topic.is_none() && filter.protocol.is_none() && filter.state.is_none();
    let count = query.end().filter(|_| is_unfiltered_by_name && caller.is_unrestricted());
    let Shards { responses: shards, bytes, omitted } = read_shards(&caller, topic.clone(), count, &mut memory).await?;
    let kafka = caller.kafka().clone();
    let measuring = (filter.measure == Some(true)).then(|| caller.clone());

    // Only a sort by lag needs the end offsets of the groups on other pages.
    let selecting = off_runtime(move || -> Result<_, Problem> {
        let mut matches = select(&caller, shards, |group| query.matches(&group.id) && filter.accepts(group));
        let total = matches.groups.len() + omitted;
        if sort != GroupSort::Lag {
            matches.groups = query.page(matches.groups, |group| sort_key(group, sort));
        }
        let partitions = partitions_of(&matches.groups);
        memory.grow_to(bytes + partitions.len() * PARTITION_BYTES)?;
        Ok((matches, total, partitions, query, memory))
    });
    let (Matches { mut groups, errors }, total, partitions, query, memory) = selecting.await??;
    let ends = partial_offsets(&kafka, partitions.iter(), LATEST).await;
    let paging = off_runtime(move || {
        if sort == GroupSort::Lag {
            let keyed: Vec<_> = groups.into_iter().map(|group| (lag(&group, &ends).ok().flatten(), group)).collect();
            groups =
                query.page(keyed, |(lag, _)| lag.map(SortKey::Number)).into_iter().map(|(_, group)| group).collect();
        }
        let rows: Vec<_> = groups.iter().map(|group| row(group, &ends)).collect();
        (groups, rows, memory)
    });
    let (groups, mut rows, _memory) = paging.await?;
    if let Some(caller) = measuring {
        let measured = measure(&caller, &groups, topic.as_deref()).await;
        for ((row, group), measured) in rows.iter_mut().zip(&groups).zip(measured) {
            if let Some(GroupMeasurement { condition, mut topics }) = measured {
                topics.extend(group.topics.iter().map(|(topic, _)| topic.clone()));
                row.topics = topics.iter().take(TOPICS_SHOWN).map(ToString::to_string).collect();
                row.topic_count = topics.len();
                row.condition = Some(condition);
            }
        }
    }
    Ok(Json(GroupList { groups: rows, total, errors: Vec::from_iter(errors) }))
}

/// Every group that subscribes to `topic` or has offsets in it, whatever the caller's ACLs. Fails
/// if a coordinator does not respond.
pub async fn consumers_of(api: &Api, caller: &Caller, topic: &str) -> Result<Vec<String>, Problem> {
    let mut retries = caller.kafka().retries();
    loop {
        let ids = read_consumers(api, caller, topic).await;
        if ids.is_ok() || !retries.back_off().await {
            return ids;
        }
    }
}

async fn read_consumers(api: &Api, caller: &Caller, topic: &str) -> Result<Vec<String>, Problem> {
    let mut memory = api.memory.hold();
    let mut ids = Vec::new();
    for shard in read_shards(caller, Some(topic.into()), None, &mut memory).await?.responses {
        let groups = shard.and_then(|response| rpc::decode(&response));
        let groups =
            groups.map_err(|error| Problem::unavailable(format!("cannot list the groups of {topic}: {error}")))?;
        ids.extend(groups.iter().map(|group| group.id.to_string()));
    }
    Ok(ids)
}

/// The groups that the caller may describe, in `topic` if there is one, and why others are missing.
pub(crate) async fn visible_groups(
    caller: &Caller,
    topic: Option<TopicName>,
    memory: &mut Reservation,
) -> Result<(Vec<GroupSummary>, BTreeSet<String>), Problem> {
    let shards = read_shards(caller, topic, None, memory).await?.responses;
    let caller = caller.clone();
    let is_listed = |group: &GroupSummary| !group.id.starts_with(CURSOR_PREFIX);
    let Matches { groups, errors } = off_runtime(move || select(&caller, shards, is_listed)).await?;
    Ok((groups, errors))
}

/// One group's progress in each partition, whatever the caller's ACLs.
pub(super) async fn progress_of(
    api: &Api,
    caller: &Caller,
    group: &Group,
) -> Result<BTreeMap<TopicPartition, PartitionProgress>, Problem> {
    let partitions = named::topic(&caller.image(), GROUP_METADATA_TOPIC)?.partitions.len();
    let partition = partition_of(&group.id, i32::try_from(partitions).expect("partition numbers are i32"));
    let request = ShardRequest { partition, topic: None };
    let response = caller.group_summaries()?.read(caller.peers()?, group.coordinator, request).await;
    let response = response.map_err(Problem::unavailable)?;
    let _memory = api.memory.take(response.len() * DECODED_COST)?;
    let found =
        rpc::decode(&response).map_err(Problem::unavailable)?.into_iter().find(|summary| *summary.id == *group.id);
    let mut progress = BTreeMap::new();
    for (topic, partitions) in found.into_iter().flat_map(|found| found.topics) {
        let id = |partition| TopicPartition { topic: topic.clone(), partition };
        progress.extend(partitions.into_iter().map(|at| (id(at.partition), at)));
    }
    Ok(progress)
}

#[derive(Default)]
struct Shards {
    responses: Vec<Result<Bytes, String>>,
    /// The memory that is reserved to decode the responses.
    bytes: usize,
    /// The number of groups that the responses leave out.
    omitted: usize,
}

/// Reads the groups of each shard (partition of `__consumer_offsets`). With `count`, a shard may
/// send only its first groups. `topic` must then be `None`.
async fn read_shards(
    caller: &Caller,
    topic: Option<TopicName>,
    count: Option<usize>,
    memory: &mut Reservation,
) -> Result<Shards, Problem> {
    let service = caller.group_summaries()?;
    let peers = caller.peers()?;
    let mut reads = FuturesUnordered::new();
    if let Some(offsets_topic) = caller.image().topics.by_name(GROUP_METADATA_TOPIC) {
        for (partition, registration) in offsets_topic.iter() {
            let leader = registration.leader;
            let request = ShardRequest { partition, topic: topic.clone() };
            reads.push(async move {
                match count {
                    Some(count) => service.read_first(peers, leader, partition, count).await,
                    None => {
                        service.read(peers, leader, request).await.map(|encoded| FirstGroups { encoded, omitted: 0 })
                    }
                }
            });
        }
    }
    let mut shards = Shards::default();
    while let Some(shard) = reads.next().await {
        if let Ok(shard) = &shard {
            shards.bytes += shard.encoded.len() * DECODED_COST;
            shards.omitted += shard.omitted;
        }
        memory.grow_to(shards.bytes)?;
        shards.responses.push(shard.map(|shard| shard.encoded));
    }
    Ok(shards)
}

fn select(caller: &Caller, shards: Vec<Result<Bytes, String>>, is_selected: impl Fn(&GroupSummary) -> bool) -> Matches {
    let mut matches = Matches::default();
    for shard in shards {
        match shard.and_then(|response| rpc::decode(&response)) {
            Ok(groups) => matches.groups.extend(groups.into_iter().filter(&is_selected)),
            Err(error) => matches.errors.extend([error]),
        }
    }
    matches.groups.retain(|group| caller.may(Action::group(Describe, &group.id)));
    for group in &mut matches.groups {
        group.topics.retain(|(topic, _)| caller.may(Action::topic(Describe, topic)));
    }
    matches.groups.sort_unstable_by(|a, b| a.id.cmp(&b.id));
    matches
}

impl GroupFilter {
    fn accepts(&self, group: &GroupSummary) -> bool {
        let protocol = protocol(group);
        let state = match &*group.state {
            "Stable" => StateClass::Stable,
            "Empty" => StateClass::Empty,
            "Paused" => StateClass::Paused,
            _ => StateClass::Rebalancing,
        };
        let is_internal = protocol == GroupProtocol::Share && group.id.starts_with(CURSOR_PREFIX);
        !is_internal
            && self.protocol.is_none_or(|requested| requested == protocol)
            && self.state.is_none_or(|requested| requested == state)
    }
}

fn protocol(group: &GroupSummary) -> GroupProtocol {
    match &*group.group_type {
        "consumer" => GroupProtocol::Consumer,
        "streams" => GroupProtocol::Streams,
        "share" => GroupProtocol::Share,
        _ => GroupProtocol::Classic,
    }
}

fn partitions_of(groups: &[GroupSummary]) -> BTreeSet<TopicPartition> {
    let mut all = BTreeSet::new();
    for (topic, partitions) in groups.iter().flat_map(|group| &group.topics) {
        all.extend(partitions.iter().map(|at| TopicPartition { topic: topic.clone(), partition: at.partition }));
    }
    all
}

fn sort_key(group: &GroupSummary, sort: GroupSort) -> Option<SortKey<'_>> {
    Some(match sort {
        GroupSort::Name => SortKey::Text(&group.id),
        GroupSort::Type => SortKey::Text(&group.group_type),
        GroupSort::State => SortKey::Text(&group.state),
        GroupSort::Members => SortKey::Number(i64::try_from(group.members).ok()?),
        GroupSort::Lag => return None,
    })
}

fn lag<'e>(group: &GroupSummary, ends: &'e PartialOffsets) -> Result<Option<i64>, &'e ClientError> {
    let mut total: Option<i64> = None;
    for (topic, partitions) in &group.topics {
        for progress in partitions {
            if let Some(end) = ends.get(&TopicPartition { topic: topic.clone(), partition: progress.partition }) {
                total = Some(total.unwrap_or(0).saturating_add(progress.lag(*end.as_ref()?)));
            }
        }
    }
    Ok(total)
}

fn row(group: &GroupSummary, ends: &PartialOffsets) -> GroupRow {
    let lag = lag(group, ends);
    GroupRow {
        name: group.id.to_string(),
        r#type: protocol(group),
        protocol_type: group.protocol_type.to_string(),
        state: screaming(&group.state),
        members: group.members,
        topics: group.topics.iter().take(TOPICS_SHOWN).map(|(topic, _)| topic.to_string()).collect(),
        topic_count: group.topics.len(),
        lag: lag.ok().flatten(),
        error: lag.err().map(ToString::to_string),
        condition: None,
    }
}
