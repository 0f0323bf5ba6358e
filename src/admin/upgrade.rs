//! `/admin/v1/upgrade`: shows and finalizes an upgrade.
//!
//! The target is the latest feature levels of the responding node's binary. Finalization is a Kafka
//! UpdateFeatures request, so the controller checks every node itself.

use super::{Api, Caller, Problem};
use crate::routing::routes;
use axum::Json;
use rookery_api::{FeatureStatus, UpgradeState, UpgradeStatus};
use rookery_client::check;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::UpdateFeaturesRequest;
use rookery_protocol::messages::update_features::FeatureUpdateKey;
use rookery_protocol::topics::is_internal;
use rookery_raft::controller::UpgradeBlockers;
use rookery_raft::record::FeatureLevel;
use utoipa_axum::router::OpenApiRouter;

/// How long the broker waits for the controller.
const TIMEOUT_MS: i32 = 10_000;
/// Kafka's `FeatureUpdate.UpgradeType.UPGRADE`.
const UPGRADE: i8 = 1;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(upgrade_status)).routes(routes!(finalize_upgrade))
}

/// Get the upgrade status and the nodes that block finalization
#[utoipa::path(get, path = "/admin/v1/upgrade", responses((status = 200, body = UpgradeStatus)))]
async fn upgrade_status(caller: Caller) -> Result<Json<UpgradeStatus>, Problem> {
    let image = caller.image();
    if image.cluster.formation().is_none() {
        return Err(Problem::unavailable("this node has no cluster metadata yet"));
    }
    let (state, blockers) = if image.features.pending().next().is_none() {
        (UpgradeState::Finalized, UpgradeBlockers::default())
    } else {
        let voters = caller.view().voter_features().await;
        let blockers = UpgradeBlockers::find(&image, &voters, image.features.pending());
        (if blockers.is_empty() { UpgradeState::Ready } else { UpgradeState::Blocked }, blockers)
    };
    let features = FeatureLevel::latest().map(|latest| FeatureStatus {
        name: latest.name.to_owned(),
        finalized: image.features.level(latest.name),
        latest: latest.level,
    });
    let starts_compaction = !image.features.is_finalized(FeatureLevel::METADATA_3);
    let topics = image.topics.iter_by_name().map(|topic| &topic.name);
    let to_compact = topics.filter(|name| starts_compaction && image.is_compacted(name) && !is_internal(name));
    Ok(Json(UpgradeStatus {
        topics_to_compact: to_compact.map(ToString::to_string).collect(),
        state,
        features: features.collect(),
        outdated_nodes: blockers.outdated.iter().map(|id| id.0).collect(),
        unreachable_voters: blockers.unreachable.iter().map(|id| id.0).collect(),
    }))
}

/// Finalize the upgrade, after which no node can be rolled back; 409 names the nodes that block it
#[utoipa::path(post, path = "/admin/v1/upgrade/finalize", responses((status = 200, body = UpgradeStatus)))]
async fn finalize_upgrade(caller: Caller) -> Result<Json<UpgradeStatus>, Problem> {
    let updates = FeatureLevel::latest().map(|latest| FeatureUpdateKey {
        feature: latest.name.into(),
        max_version_level: latest.level,
        upgrade_type: UPGRADE,
        ..Default::default()
    });
    let request =
        UpdateFeaturesRequest { timeout_ms: TIMEOUT_MS, feature_updates: updates.collect(), ..Default::default() };
    let updated = caller
        .kafka()
        .send_idempotent(&request, |response| check(response.error_code, response.error_message.as_ref()));
    updated.await.map_err(|error| match error.kafka() {
        Some(code @ ErrorCode::InvalidUpdateVersion) => Problem::conflict(error.to_string()).kafka(code),
        _ => error.into(),
    })?;
    caller.kafka().catch_up().await?;
    upgrade_status(caller).await
}
