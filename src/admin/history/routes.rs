//! The routes below `/admin/v1/history`: the last hour of throughput, produce latency and lag.

use super::merge::{self, LoadSeries, Sum, TrafficSeries};
use super::rpc::{FanOut, NAMES_MAX, PARTITIONS_MAX, Request};
use super::sampler::SETTLE_MS;
use super::series::{Rows, STEP_MS, Span};
use super::store::{CurrentGroup, HistoryLimits, TOTALS, TRAFFIC};
use crate::blocking::off_runtime;
use crate::console::{accepts_gzip, gzip};
use crate::extract::Query;
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use rookery_client::now_ms;
use rookery_coordinator::group::GroupId;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use rookery_raft::record::AclOperation::Describe;
use rookery_security::acl::Action;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The number of topics or groups in a response to a query without names.
const LARGEST: usize = 10;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(cluster_history))
        .routes(routes!(topic_history))
        .routes(routes!(group_history))
        .routes(routes!(partition_history))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ClusterQuery {
    /// Only points at or after this Unix time in milliseconds (default: one hour ago).
    since: Option<u64>,
}

#[derive(Default, IntoParams)]
#[into_params(parameter_in = Query)]
struct NamesQuery {
    /// Repeat it for up to 100 names. Without it, the ten with the largest recent values.
    name: Option<Vec<String>>,
    /// Only points at or after this Unix time in milliseconds (default: one hour ago).
    since: Option<u64>,
}

/// `Query` cannot deserialize a repeated parameter into a struct.
type Parameters = Result<Query<Vec<(String, String)>>, Problem>;

impl NamesQuery {
    fn parse(parameters: Parameters) -> Result<Self, Problem> {
        let mut query = Self::default();
        let not_a_time = |_| Problem::bad_request("invalid since: expected a Unix time in milliseconds");
        for (key, value) in parameters?.0 {
            match key.as_str() {
                "name" => query.name.get_or_insert_default().push(value),
                "since" if query.since.is_none() => query.since = Some(value.parse::<u64>().map_err(not_a_time)?),
                _ => return Err(Problem::bad_request(format!("unknown or repeated parameter `{key:.100}`"))),
            }
        }
        if query.name.as_ref().is_some_and(|names| names.len() > NAMES_MAX) {
            return Err(Problem::bad_request(format!("`name` may appear at most {NAMES_MAX} times")));
        }
        Ok(query)
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct PartitionsQuery {
    /// The group id.
    group: String,
    /// Only this topic's partitions.
    topic: Option<String>,
    /// Only points at or after this Unix time in milliseconds (default: one hour ago).
    since: Option<u64>,
}

/// The times of a response's points. Null is a gap. Lag has seven significant digits, and other
/// values have three.
#[derive(Serialize, ToSchema)]
struct HistoryWindow {
    /// The Unix time of the first point. A point covers the step that ends at its time.
    start_ms: i64,
    step_ms: i32,
    /// The length of every series. The last point can still change if a broker is late.
    points: usize,
    /// The brokers that are fenced or did not respond.
    missing_nodes: Vec<i32>,
    /// Whether a limit has cut data of the requested kind.
    truncated: bool,
    limits: HistoryLimits,
}

fn span_since(since: Option<u64>) -> Span {
    let first = since.unwrap_or(0).div_ceil(STEP_MS.unsigned_abs()) as i64;
    let last = (now_ms() - SETTLE_MS) / STEP_MS;
    Span { first: first.min(last + 1), last }
}

/// Builds, serializes and compresses a response on a blocking thread.
async fn respond<T: Serialize>(
    headers: &HeaderMap,
    fan_out: FanOut,
    span: Span,
    build: impl FnOnce(HistoryWindow, &MetadataImage) -> T + Send + 'static,
) -> Result<Response, Problem> {
    let window = HistoryWindow {
        start_ms: span.slots().start() * STEP_MS,
        step_ms: STEP_MS as i32,
        points: span.points(),
        missing_nodes: fan_out.missing.iter().map(|id| id.0).collect(),
        truncated: fan_out.is_truncated,
        limits: fan_out.history.limits,
    };
    let image = fan_out.image.clone();
    let may_compress = accepts_gzip(headers);
    let response = off_runtime(move || {
        let json = serde_json::to_vec(&build(window, &image)).expect("the response is plain data");
        let compressed = if may_compress { gzip(&json) } else { None };
        let encoding = compressed.is_some().then_some([(header::CONTENT_ENCODING, "gzip")]);
        let head = [(header::CONTENT_TYPE, "application/json"), (header::VARY, "accept-encoding")];
        (head, encoding, compressed.unwrap_or_else(|| json.into())).into_response()
    });
    response.await
}

/// The load of the cluster and of each registered broker.
#[derive(Serialize, ToSchema)]
struct ClusterHistory {
    window: HistoryWindow,
    cluster: LoadSeries,
    brokers: Vec<BrokerSeries>,
}

/// The load of one broker.
#[derive(Serialize, ToSchema)]
struct BrokerSeries {
    node_id: i32,
    #[serde(flatten)]
    load: LoadSeries,
}

/// Get the last hour of throughput, produce latency and lag, of the cluster and of each broker
///
/// Percentiles are estimated from a histogram, and leave out requests with `acks=0`.
#[utoipa::path(get, path = "/admin/v1/history", params(ClusterQuery), responses((status = 200, body = ClusterHistory)))]
async fn cluster_history(
    State(api): State<Api>,
    caller: Caller,
    headers: HeaderMap,
    query: Result<Query<ClusterQuery>, Problem>,
) -> Result<Response, Problem> {
    type Totals = BTreeMap<NodeId, Rows<TOTALS>>;
    let span = span_since(query?.0.since);
    let mut fan_out = FanOut::new(&caller, &api.memory)?;
    let mut responses = fan_out.request::<Totals>(Request::Totals { others: Vec::new(), span }).await?;
    // A broker that has just restarted responds, but has not read its past back yet.
    let empty = responses.iter().filter(|(_, totals)| totals.is_empty()).map(|(id, _)| id);
    let others: Vec<NodeId> = fan_out.missing.iter().chain(empty).copied().collect();
    if !others.is_empty() {
        responses.extend(fan_out.request::<Totals>(Request::Totals { others, span }).await?);
    }
    respond(&headers, fan_out, span, move |window, image| {
        let copies_of = |id: NodeId| responses.values().filter_map(|totals| totals.get(&id)).collect::<Vec<_>>();
        let all: Vec<_> = image.cluster.brokers().map(|broker| (broker.id(), copies_of(broker.id()))).collect();
        let load = |brokers: &[(NodeId, Vec<&Rows<TOTALS>>)]| {
            let sum = |point| Sum::of(brokers.iter().map(|(_, copies)| merge::overlay(copies, point)));
            LoadSeries::of(&Vec::from_iter((0..span.points()).map(sum)))
        };
        // A broker's own series is the sum over a list of one.
        let brokers = all.chunks(1).map(|one| BrokerSeries { node_id: one[0].0.0, load: load(one) }).collect();
        ClusterHistory { window, cluster: load(&all), brokers }
    })
    .await
}

/// The throughput of topics.
#[derive(Serialize, ToSchema)]
struct TopicHistory {
    window: HistoryWindow,
    topics: Vec<TopicSeries>,
}

/// The throughput of one topic.
#[derive(Serialize, ToSchema)]
struct TopicSeries {
    name: String,
    #[serde(flatten)]
    traffic: TrafficSeries,
}

/// Get the last hour of throughput of topics
///
/// Topics that do not exist, or that the caller may not describe, are left out.
#[utoipa::path(get, path = "/admin/v1/history/topics", params(NamesQuery), responses((status = 200, body = TopicHistory)))]
async fn topic_history(
    State(api): State<Api>,
    caller: Caller,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, Problem> {
    let query = NamesQuery::parse(parameters)?;
    let span = span_since(query.since);
    let mut fan_out = FanOut::new(&caller, &api.memory)?;
    let image = fan_out.image.clone();
    let visible = |id| visible_topic(&caller, &image, id);
    let topics: Vec<Arc<TopicImage>> = match query.name {
        Some(names) => names.iter().filter_map(|name| visible(image.topics.id_of(name)?)).collect(),
        None => {
            let weights = fan_out.request::<Vec<(TopicId, f32)>>(Request::TopicWeights).await?;
            let mut sums = BTreeMap::<TopicId, f32>::new();
            weights.into_values().flatten().for_each(|(id, weight)| *sums.entry(id).or_default() += weight);
            let mut busy = Vec::from_iter(sums);
            busy.sort_by(|a, b| b.1.total_cmp(&a.1));
            busy.into_iter().filter_map(|(id, _)| visible(id)).take(LARGEST).collect()
        }
    };
    let request = Request::Topics { topics: topics.iter().map(|topic| topic.id).collect(), span };
    let responses = fan_out.request::<Vec<Rows<TRAFFIC>>>(request).await?;
    respond(&headers, fan_out, span, move |window, image| {
        let topics = topics.iter().enumerate().map(|(at, topic)| {
            let hosts: BTreeSet<NodeId> = topic.iter().flat_map(|(_, p)| p.replicas.iter().copied()).collect();
            let sum = |point: usize| {
                let rows = image.cluster.brokers().filter_map(|broker| {
                    let row = responses.get(&broker.id()).and_then(|topics| topics.get(at)?.get(point));
                    (row.is_some() || hosts.contains(&broker.id())).then_some(row)
                });
                Sum::of(rows).without_partial_zero()
            };
            let traffic = TrafficSeries::of(&Vec::from_iter((0..span.points()).map(sum)));
            TopicSeries { name: topic.name.to_string(), traffic }
        });
        TopicHistory { window, topics: topics.collect() }
    })
    .await
}

fn visible_topic(caller: &Caller, image: &MetadataImage, id: TopicId) -> Option<Arc<TopicImage>> {
    image.topics.by_id(id).filter(|topic| caller.may(Action::topic(Describe, &topic.name))).cloned()
}

/// The lag of groups.
#[derive(Serialize, ToSchema)]
struct GroupHistory {
    window: HistoryWindow,
    groups: Vec<GroupSeries>,
}

/// The lag of one group.
#[derive(Serialize, ToSchema)]
struct GroupSeries {
    name: String,
    /// The records between the committed offsets and the high watermarks; for a share group, the
    /// unfinished records.
    lag: Vec<Option<f32>>,
}

/// Get the last hour of lag of groups
///
/// A group is left out unless it has been sampled, and the caller may describe it and its topics. A
/// group whose id exceeds 255 bytes has no series.
#[utoipa::path(get, path = "/admin/v1/history/groups", params(NamesQuery), responses((status = 200, body = GroupHistory)))]
async fn group_history(
    State(api): State<Api>,
    caller: Caller,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, Problem> {
    let query = NamesQuery::parse(parameters)?;
    let span = span_since(query.since);
    let mut fan_out = FanOut::new(&caller, &api.memory)?;
    let current = fan_out.request::<Vec<CurrentGroup>>(Request::CurrentGroups).await?;
    let groups = select_groups(&caller, current.into_values().flatten().collect(), query.name);
    let responses = fan_out.request::<Vec<Rows<1>>>(Request::Groups { groups: groups.clone(), span }).await?;
    respond(&headers, fan_out, span, move |window, _| {
        let groups = groups.iter().enumerate().map(|(at, id)| {
            let copies: Vec<_> = responses.values().filter_map(|groups| groups.get(at)).collect();
            GroupSeries { name: id.to_string(), lag: merge::lag(&copies, span.points()) }
        });
        GroupHistory { window, groups: groups.collect() }
    })
    .await
}

/// The visible groups among `names` or, without names, those with the most lag.
fn select_groups(caller: &Caller, mut groups: Vec<CurrentGroup>, names: Option<Vec<String>>) -> Vec<GroupId> {
    let image = caller.image();
    let names: Option<BTreeSet<String>> = names.map(BTreeSet::from_iter);
    groups.retain(|group| names.as_ref().is_none_or(|names| names.contains(&*group.id)));
    groups.sort_by(|a, b| b.lag.total_cmp(&a.lag).then_with(|| a.id.cmp(&b.id)));
    // Two brokers can report a group whose coordinator has just changed.
    let mut seen = BTreeSet::new();
    let visible = groups.into_iter().filter(|group| {
        caller.may(Action::group(Describe, &group.id))
            && group.topics.iter().all(|topic| visible_topic(caller, &image, *topic).is_some())
            && seen.insert(group.id.clone())
    });
    visible.take(if names.is_some() { NAMES_MAX } else { LARGEST }).map(|group| group.id).collect()
}

/// The lag of a group by partition.
#[derive(Serialize, ToSchema)]
struct PartitionHistory {
    window: HistoryWindow,
    /// At most 500.
    partitions: Vec<PartitionSeries>,
}

/// The lag of a group in one partition.
#[derive(Serialize, ToSchema)]
struct PartitionSeries {
    topic: String,
    partition: i32,
    lag: Vec<Option<f32>>,
}

/// Get the last hour of a group's lag in each partition
///
/// Needs Describe on the group. Topics that the caller may not describe are left out.
#[utoipa::path(
    get,
    path = "/admin/v1/history/partitions",
    params(PartitionsQuery),
    responses((status = 200, body = PartitionHistory))
)]
async fn partition_history(
    State(api): State<Api>,
    caller: Caller,
    headers: HeaderMap,
    Query(query): Query<PartitionsQuery>,
) -> Result<Response, Problem> {
    caller.authorize(Action::group(Describe, &query.group))?;
    let span = span_since(query.since);
    let mut fan_out = FanOut::new(&caller, &api.memory)?;
    let topic = query.topic.map(|name| fan_out.image.topics.id_of(&name).unwrap_or(TopicId::NONE));
    let request = Request::Partitions { group: query.group.into(), topic, span };
    let responses = fan_out.request::<Vec<(TopicIdPartition, Rows<1>)>>(request).await?;
    respond(&headers, fan_out, span, move |mut window, image| {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for (id, rows) in responses.values().flatten() {
            if let Some(topic) = visible_topic(&caller, image, id.topic_id) {
                copies.entry((topic.name.to_string(), id.partition)).or_default().push(rows);
            }
        }
        window.truncated |= copies.len() > PARTITIONS_MAX;
        let partitions = copies.into_iter().take(PARTITIONS_MAX).map(|((topic, partition), copies)| PartitionSeries {
            topic,
            partition,
            lag: merge::lag(&copies, span.points()),
        });
        PartitionHistory { window, partitions: partitions.collect() }
    })
    .await
}
