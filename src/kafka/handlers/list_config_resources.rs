//! ListConfigResources (key 74, KIP-1142): the resources that have or can have configs. Version 0
//! lists only client metrics subscriptions.

use super::Handlers;
use super::broker_loggers::BROKER_LOGGER;
use super::context::RequestContext;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::list_config_resources::ConfigResource;
use rookery_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};
use rookery_raft::image::MetadataImage;
use rookery_raft::record::ConfigResourceType as Type;
use std::collections::BTreeSet;

const ALL: [i8; 5] =
    [Type::Topic as i8, Type::Broker as i8, BROKER_LOGGER, Type::ClientMetrics as i8, Type::Group as i8];

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let requested: BTreeSet<i8> = match request.resource_types.as_slice() {
        _ if context.version == 0 => BTreeSet::from([Type::ClientMetrics as i8]),
        [] => BTreeSet::from(ALL),
        some => some.iter().copied().collect(),
    };
    if requested.iter().any(|resource_type| !ALL.contains(resource_type)) {
        return ListConfigResourcesResponse { error_code: ErrorCode::UnsupportedVersion.code(), ..Default::default() };
    }
    let image = handlers.broker.image();
    let named = |resource_type: i8| {
        let resource = move |name| ConfigResource { resource_name: SmolStr::new(name), resource_type };
        names(&image, resource_type).into_iter().map(resource)
    };
    ListConfigResourcesResponse {
        config_resources: requested.into_iter().flat_map(named).collect(),
        ..Default::default()
    }
}

fn names(image: &MetadataImage, resource_type: i8) -> Vec<String> {
    match u8::try_from(resource_type).ok().and_then(Type::from_id) {
        Some(Type::Topic) => image.topics.iter_by_name().map(|topic| topic.name.to_string()).collect(),
        // Groups and subscriptions are listed only if they have configs.
        Some(kind @ (Type::Group | Type::ClientMetrics)) => image
            .configs
            .iter()
            .filter(|(resource, _)| resource.kind == kind)
            .map(|(resource, _)| resource.name)
            .collect(),
        // The one supported type that the metadata does not store is BROKER_LOGGER.
        Some(Type::Broker) | None => image.cluster.brokers().map(|broker| broker.id().to_string()).collect(),
    }
}
