//! ApiVersions (key 18): the supported versions and features. The first request of every client.
//!
//! It runs before the connection's next request is read, because it records the client's software
//! in the session.

use super::Handlers;
use super::context::RequestContext;
use super::outcome::Outcome;
use rookery_broker::Broker;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use rookery_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use rookery_protocol::versions::APIS;
use rookery_raft::image::supported_features;

/// The session keeps this many characters of the software's name and of its version. No memory pool
/// covers a session, so it must stay small.
const SOFTWARE_CHARS_MAX: usize = 64;

pub async fn handle(handlers: &Handlers, context: &mut RequestContext, request: ApiVersionsRequest) -> Outcome {
    // Kafka's rule for the two fields that version 3 added (KIP-511).
    let is_valid_name = |text: &str| {
        let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.ends_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(inner)
    };
    let refused = |error: ErrorCode| ApiVersionsResponse { error_code: error.code(), ..Default::default() }.into();
    if context.version >= 3 {
        let name = request.client_software_name.as_str();
        let version = request.client_software_version.as_str();
        if !(is_valid_name(name) && is_valid_name(version)) {
            return refused(ErrorCode::InvalidRequest);
        }
        let software = format!("{name:.SOFTWARE_CHARS_MAX$}/{version:.SOFTWARE_CHARS_MAX$}");
        let software = software.into();
        context.connection.meter.software(&software);
        context.session_mut().client_software = Some(software);
    }
    if let Err(error) = check_destination(handlers, &request) {
        return refused(error);
    }
    // Built in the writer, so that it reflects an UpdateFeatures request pipelined before it.
    let broker = handlers.broker.clone();
    let version = context.version;
    Outcome::Pending(Box::pin(async move { versions_and_features(&broker, version).into() }))
}

fn versions_and_features(broker: &Broker, version: i16) -> ApiVersionsResponse {
    let image = broker.image();
    // Level 0 means that the feature is off, and Kafka never lists it.
    let finalized = image.features.iter().filter(|(_, level)| *level > 0).map(|(name, level)| FinalizedFeatureKey {
        name: SmolStr::new(name),
        max_version_level: level,
        min_version_level: level,
    });
    // Java clients that send version 3 throw on a minimum level of 0 (KAFKA-17011).
    let supported = supported_features().into_iter().filter(|(_, range)| range.min > 0 || version >= 4);
    let supported = supported.map(|(name, range)| SupportedFeatureKey {
        name: SmolStr::new(name),
        min_version: range.min,
        max_version: range.max,
    });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features: finalized.collect(),
        finalized_features_epoch: image.offset.0,
        ..table(ErrorCode::None)
    }
}

/// Checks the cluster and the broker that the client expects here, if it names them (KIP-1242).
fn check_destination(handlers: &Handlers, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ErrorCode::InvalidRequest),
        (Some(cluster), node) => {
            let own_cluster = handlers.broker.image().cluster.cluster_id();
            let is_misrouted =
                node != handlers.broker.config.node_id.0 || own_cluster.is_some_and(|id| id.to_string() != cluster);
            if is_misrouted { Err(ErrorCode::RebootstrapRequired) } else { Ok(()) }
        }
    }
}

/// The response to an unsupported ApiVersions version: the error and the supported versions. The
/// caller encodes it in version 0 (KIP-511).
pub fn unsupported() -> ApiVersionsResponse {
    table(ErrorCode::UnsupportedVersion)
}

fn table(error: ErrorCode) -> ApiVersionsResponse {
    let rows = APIS.iter().map(|row| ApiVersion {
        api_key: row.key as i16,
        min_version: *row.offered.start(),
        max_version: *row.offered.end(),
    });
    ApiVersionsResponse { error_code: error.code(), api_keys: rows.collect(), ..Default::default() }
}
