//! UpdateFeatures (key 57, KIP-584): finalizes all of the requested feature levels, or none.

use super::Handlers;
use super::context::RequestContext;
use super::errors::channel_code;
use super::request::bounded_timeout;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::update_features::{FeatureUpdateKey, UpdatableFeatureResult};
use rookery_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use rookery_raft::controller::{ControllerRequest, FeatureDirection, FeatureUpdate, UpdateFeaturesRequest as Update};

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let version = context.version;
    let refused = |error: ErrorCode, why: &str| UpdateFeaturesResponse {
        error_code: error.code(),
        error_message: Some(SmolStr::new(format!(
            "The update failed for all features since the following feature had an error: {why}"
        ))),
        ..Default::default()
    };
    let updates: Option<Vec<FeatureUpdate>> = request.feature_updates.iter().map(|u| update(version, u)).collect();
    let Some(updates) = updates else {
        return refused(ErrorCode::InvalidUpdateVersion, "The controller does not support the given upgrade type.");
    };
    let update = ControllerRequest::UpdateFeatures(Update { updates, validate_only: request.validate_only });
    if let Err(error) = handlers.broker.call_controller(update, bounded_timeout(request.timeout_ms)).await {
        return refused(channel_code(&error), &error.to_string());
    }
    let done = |update: FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature,
        error_message: None,
        ..Default::default()
    };
    // Version 2 and above has only the top-level error, and no result per feature.
    let results = if version < 2 { request.feature_updates.into_iter().map(done).collect() } else { Vec::new() };
    UpdateFeaturesResponse { error_message: None, results, ..Default::default() }
}

/// Converts one update for the controller. `None` for an unknown upgrade type.
fn update(version: i16, update: &FeatureUpdateKey) -> Option<FeatureUpdate> {
    // Kafka's `FeatureUpdate.UpgradeType`.
    let direction = match update.upgrade_type {
        _ if version == 0 && update.allow_downgrade => FeatureDirection::SafeDowngrade,
        1 => FeatureDirection::Upgrade,
        2 => FeatureDirection::SafeDowngrade,
        3 => FeatureDirection::UnsafeDowngrade,
        _ => return None,
    };
    Some(FeatureUpdate { feature: update.feature.to_string(), level: update.max_version_level, direction })
}
