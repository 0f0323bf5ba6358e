//! Dry runs of the balancer, and applying their result.

use super::ids;
use crate::extract::{JsonBody, NoQuery, Query};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_api::{BalancerPlan, BrokerLoad, BrokerLoadChange, PlannedMove};
use rookery_balancer::BalancerError;
use rookery_balancer::planner::{BrokerChange, Metric, Move, Usage, WhatIf};
use rookery_raft::controller::balancer_control::{MoveReason, ProposedMove};
use rookery_raft::ids::{NodeId, PartitionEpoch, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

/// The moves that a plan lists. They must fit into the body of the request that applies them.
const LISTED_MAX: usize = 2_000;
const JOINS_MAX: usize = 1_000;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(balancer_plan)).routes(routes!(apply_balancer_plan))
}

/// The changes that a dry run assumes.
#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct PlanQuery {
    /// New brokers, comma-separated, each as `ID` or `ID:RACK`.
    if_joins: Option<String>,
    /// The ids of brokers that are lost, comma-separated.
    if_dies: Option<String>,
}

impl PlanQuery {
    fn what_if(&self, image: &MetadataImage) -> Result<WhatIf, Problem> {
        let id = |name: &str, text: &str| {
            let id = text.parse().ok().filter(|id| *id >= 0).map(NodeId);
            id.ok_or_else(|| Problem::bad_request(format!("{name}: `{text}` is not a broker id")))
        };
        let mut what_if = WhatIf::default();
        for text in self.if_dies.iter().flat_map(|list| list.split(',')) {
            let id = id("if_dies", text)?;
            image.cluster.broker(id).ok_or(BalancerError::UnknownBroker(id))?;
            what_if.dies.insert(id);
        }
        let has_racks = image.cluster.brokers().all(|broker| broker.record.rack.is_some());
        for text in self.if_joins.iter().flat_map(|list| list.split(',')) {
            let (number, rack) = text.split_once(':').unwrap_or((text, ""));
            let id = id("if_joins", number)?;
            let refuse = |why: String| Err(Problem::bad_request(format!("if_joins: {why}")));
            if image.cluster.broker(id).is_some() || what_if.joins.iter().any(|(other, _)| *other == id) {
                return refuse(format!("broker id {id} is already in use"));
            }
            if has_racks && rack.is_empty() {
                return refuse(format!("the cluster uses racks, so name one: `{id}:RACK`"));
            }
            if what_if.joins.len() == JOINS_MAX {
                return refuse(format!("at most {JOINS_MAX} brokers can be assumed"));
            }
            what_if.joins.push((id, (!rack.is_empty()).then(|| rack.to_owned())));
        }
        Ok(what_if)
    }
}

fn planned_move(planned: &Move, is_applicable: bool) -> PlannedMove {
    PlannedMove {
        topic: planned.topic.to_string(),
        topic_id: planned.partition.topic_id.to_string(),
        partition: planned.partition.partition,
        partition_epoch: is_applicable.then_some(planned.partition_epoch.0),
        from: ids(&planned.from),
        to: ids(&planned.to),
        goal: MoveReason::from(planned.reason.goal()).name().to_owned(),
        reason: planned.reason.to_string(),
        bytes: planned.bytes,
    }
}

/// Validates one move of a submitted plan. The controller checks the rest, against its own
/// metadata.
fn proposal(planned: &PlannedMove, image: &MetadataImage) -> Result<ProposedMove, Problem> {
    let invalid = |why: &str| Problem::bad_request(format!("{}-{}: {why}", planned.topic, planned.partition));
    let epoch =
        planned.partition_epoch.ok_or_else(|| invalid("no partition_epoch; a what-if plan cannot be applied"))?;
    let topic_id: TopicId = planned.topic_id.parse().map_err(|_| invalid("topic_id is not valid"))?;
    if image.topics.by_id(topic_id).is_some_and(|topic| *topic.name != *planned.topic) {
        return Err(invalid("topic_id belongs to another topic"));
    }
    Ok(ProposedMove {
        partition: TopicIdPartition { topic_id, partition: planned.partition },
        partition_epoch: PartitionEpoch(epoch),
        target: planned.to.iter().copied().map(NodeId).collect(),
        reason: MoveReason::from_name(&planned.goal).ok_or_else(|| invalid("unknown goal"))?,
    })
}

fn load_change(BrokerChange { broker, capacity_bytes, before, after }: BrokerChange) -> BrokerLoadChange {
    BrokerLoadChange { broker_id: broker.0, capacity_bytes, before: load(before), after: load(after) }
}

fn load(usage: Usage) -> BrokerLoad {
    BrokerLoad {
        leader_bytes_per_second: usage[Metric::LeaderTraffic],
        written_bytes_per_second: usage[Metric::BytesIn],
        stored_bytes: usage[Metric::StoredBytes],
        replicas: usage[Metric::Replicas],
        leaders: usage[Metric::Leaders],
    }
}

/// Get a plan for all of the balancer's goals, without running it
#[utoipa::path(
    get,
    path = "/admin/v1/balancer/plan",
    params(PlanQuery),
    responses((status = 200, body = BalancerPlan))
)]
async fn balancer_plan(
    caller: Caller,
    query: Result<Query<PlanQuery>, Problem>,
) -> Result<Json<BalancerPlan>, Problem> {
    let what_if = query?.0.what_if(&caller.image())?;
    let is_applicable = what_if == WhatIf::default();
    let plan = caller.balancer()?.plan(what_if).await?;
    Ok(Json(BalancerPlan {
        moves: plan.moves.iter().take(LISTED_MAX).map(|planned| planned_move(planned, is_applicable)).collect(),
        move_count: plan.moves.len() + plan.omitted_moves,
        bytes: plan.forecast.bytes,
        duration_ms: plan.forecast.duration.as_millis() as u64,
        brokers: plan.brokers.into_iter().map(load_change).collect(),
        obstacles: plan.obstacles.iter().map(ToString::to_string).collect(),
    }))
}

/// The moves to run.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PlanToApply {
    /// All or some of the `moves` of a plan. They replace the waiting moves of an earlier plan.
    moves: Vec<PlannedMove>,
}

/// Apply a plan of the balancer
///
/// The balancer runs the moves with its throttle, in any mode. If one of the partitions has changed
/// since the plan was made, the response is 409 and nothing moves.
#[utoipa::path(
    post,
    path = "/admin/v1/balancer/apply",
    request_body = PlanToApply,
    responses((status = 204, description = "The moves are queued"))
)]
async fn apply_balancer_plan(
    caller: Caller,
    _: NoQuery,
    JsonBody(body): JsonBody<Box<RawValue>>,
) -> Result<StatusCode, Problem> {
    // Serde would read `[[]]` as an empty plan, which drops the queue.
    if !body.get().starts_with('{') {
        return Err(Problem::bad_request("expected a JSON object with `moves`"));
    }
    let Json(PlanToApply { moves }) = Json::from_bytes(body.get().as_bytes())?;
    let image = caller.image();
    let proposed = moves.iter().map(|planned| proposal(planned, &image)).collect::<Result<_, _>>()?;
    let Err(error) = caller.balancer()?.apply(proposed).await else { return Ok(StatusCode::NO_CONTENT) };
    let mut problem = Problem::from(error);
    // The controller knows a deleted topic only by its id.
    if let Some(planned) = moves.iter().find(|planned| problem.detail.contains(&planned.topic_id)) {
        problem.detail = problem.detail.replace(&planned.topic_id, &planned.topic);
    }
    Err(problem)
}
