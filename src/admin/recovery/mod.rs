//! `/admin/v1/quorum/recovery`: lists and adopts the logs that recovered metadata lacks, and
//! finishes the recovery. Starting one is an offline command (`cli::quorum_recover`).
//!
//! A quorum recovery replaces a lost majority of voters, and can lose the newest metadata. Brokers
//! may then have logs of topics that it does not list.

pub mod rpc;

use super::{Api, Caller, Problem};
use crate::extract::JsonBody;
use crate::leaders::within;
use crate::routing::routes;
use axum::Json;
use futures_util::future::join_all;
use rookery_api::{FinishRecovery, LogsToAdopt, RecoveryStatus, UnknownLogs};
use rookery_broker::ChannelError;
use rookery_protocol::checksum::crc32c;
use rookery_raft::controller::ControllerCommand;
use rookery_raft::controller::recovery_control::RecoveryCommand;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use utoipa_axum::router::OpenApiRouter;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(recovery_status))
        .routes(routes!(adopt_logs))
        .routes(routes!(finish_recovery))
}

#[derive(Default)]
struct TopicLogs {
    holders: BTreeMap<i32, BTreeSet<NodeId>>,
    bytes: u64,
}

/// The [`rpc::LogListing`] of all brokers.
struct ClusterLogs {
    topics: BTreeMap<TopicId, TopicLogs>,
    offloaded: BTreeSet<TopicId>,
    /// The brokers that did not respond, or have an offline log directory.
    unchecked: Vec<i32>,
}

impl ClusterLogs {
    /// Identifies the logs that finishing deletes without a comparison with a leader.
    fn listing_id(&self, image: &MetadataImage) -> String {
        let mut names = Vec::new();
        for (&topic_id, logs) in &self.topics {
            let ids = logs.holders.keys().map(|&partition| TopicIdPartition { topic_id, partition });
            names.extend(ids.filter(|id| image.partition(*id).is_none()).map(|id| id.to_string()));
        }
        format!("{}-{:08x}", names.len(), crc32c(names.join(",").as_bytes()))
    }
}

async fn collect(caller: &Caller) -> ClusterLogs {
    let brokers: Vec<NodeId> = caller.image().cluster.brokers().map(|broker| broker.id()).collect();
    let requests = brokers.into_iter().map(|id| async move { (id, rpc::list_logs(caller, id).await) });
    let mut topics = BTreeMap::<TopicId, TopicLogs>::new();
    let mut offloaded = BTreeSet::new();
    let mut unchecked = Vec::new();
    for (broker, logs) in join_all(requests).await {
        unchecked.extend(logs.as_ref().is_none_or(|listing| listing.is_partial).then_some(broker.0));
        let listing = logs.unwrap_or_default();
        offloaded.extend(listing.offloaded);
        for log in listing.unknown {
            let topic = topics.entry(log.id.topic_id).or_default();
            topic.holders.entry(log.id.partition).or_default().insert(broker);
            topic.bytes = topic.bytes.saturating_add(log.bytes);
        }
    }
    ClusterLogs { topics, offloaded, unchecked }
}

/// Get the state of a quorum recovery, with the logs that finishing it deletes
#[utoipa::path(get, path = "/admin/v1/quorum/recovery", responses((status = 200, body = RecoveryStatus)))]
async fn recovery_status(caller: Caller) -> Result<Json<RecoveryStatus>, Problem> {
    let image = caller.image();
    if !image.cluster.history().is_recovering() {
        return Ok(Json(RecoveryStatus::default()));
    }
    let listed = collect(&caller).await;
    let listing_id = Some(listed.listing_id(&image));
    let ClusterLogs { topics, unchecked: unchecked_brokers, .. } = listed;
    let unknown_logs = topics.into_iter().map(|(id, logs)| UnknownLogs {
        topic_id: id.to_string(),
        topic: image.topics.by_id(id).map(|topic| topic.name.to_string()),
        partitions: logs.holders.keys().copied().collect(),
        brokers: Vec::from_iter(logs.holders.values().flatten().map(|id| id.0).collect::<BTreeSet<_>>()),
        adoptable: logs
            .holders
            .keys()
            .any(|&partition| image.partition(TopicIdPartition { topic_id: id, partition }).is_none()),
        bytes: logs.bytes,
    });
    Ok(Json(RecoveryStatus {
        in_progress: true,
        unknown_logs: unknown_logs.collect(),
        unchecked_brokers,
        listing_id,
        offline_partitions: image.topics.partitions().filter(|(_, partition)| !partition.has_leader()).count(),
    }))
}

/// Create a topic, or further partitions of one, from logs that the recovered metadata lacks
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/recovery/adopt",
    request_body = LogsToAdopt,
    responses((status = 200, body = LogsToAdopt))
)]
async fn adopt_logs(caller: Caller, JsonBody(request): JsonBody<LogsToAdopt>) -> Result<Json<LogsToAdopt>, Problem> {
    let topic_id: TopicId = request.topic_id.parse().map_err(|_| Problem::bad_request("topic_id is not a topic id"))?;
    let ClusterLogs { mut topics, offloaded, unchecked } = collect(&caller).await;
    // The logs of an active broker that has not listed them would be left out of the topic.
    if let Some(broker) = unchecked.into_iter().find(|id| caller.image().cluster.is_active(NodeId(*id))) {
        return Err(Problem::unavailable(format!(
            "broker {broker} did not list all its logs; if a log directory is offline, mount it or remove it from \
             log.dirs; then try again"
        )));
    }
    let holders = topics.remove(&topic_id).unwrap_or_default().holders;
    if !holders.is_empty() || caller.image().topics.id_of(&request.topic) != Some(topic_id) {
        submit(&caller, RecoveryCommand::Adopt { topic_id, name: request.topic.clone(), holders }).await?;
    }
    submit(&caller, RecoveryCommand::ResumeTiering(offloaded)).await?;
    Ok(Json(request))
}

/// Finish a quorum recovery: delete unknown logs, and resume retention, compaction and the balancer
#[utoipa::path(
    post,
    path = "/admin/v1/quorum/recovery/finish",
    request_body = FinishRecovery,
    responses((status = 200, body = RecoveryStatus))
)]
async fn finish_recovery(
    caller: Caller,
    JsonBody(request): JsonBody<FinishRecovery>,
) -> Result<Json<RecoveryStatus>, Problem> {
    let is_recovering = || caller.image().cluster.history().is_recovering();
    if !is_recovering() {
        // This node may not have the recovered metadata yet.
        within(CONTROLLER_TIMEOUT, caller.acting_as_node().kafka().catch_up()).await?;
    }
    if is_recovering() {
        // Evidence: each broker has listed all its directories, or the operator has named it. With
        // `listing_id`, the operator has also seen each partition that is deleted.
        let listed = collect(&caller).await;
        request.check(&listed.unchecked).map_err(Problem::conflict)?;
        if request.listing_id.is_some_and(|shown| shown != listed.listing_id(&caller.image())) {
            return Err(Problem::conflict("the unknown logs have changed since they were listed: list them again"));
        }
        submit(&caller, RecoveryCommand::ResumeTiering(listed.offloaded)).await?;
        submit(&caller, RecoveryCommand::Finish).await?;
    }
    Ok(Json(RecoveryStatus::default()))
}

async fn submit(caller: &Caller, command: RecoveryCommand) -> Result<(), Problem> {
    match caller.controller()?.command(ControllerCommand::Recovery(command), CONTROLLER_TIMEOUT).await {
        Ok(_) => Ok(()),
        Err(ChannelError::Refused(error)) => Err(Problem::conflict(error.to_string())),
        Err(error) => Err(Problem::unavailable(error.to_string())),
    }
}
