//! DescribeCluster (key 60): brokers and the controller, for administrators.

use super::Handlers;
use super::authorized_operations::ON_CLUSTER;
use super::context::RequestContext;
use super::endpoints::endpoint;
use super::request::controller;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_cluster::DescribeClusterBroker;
use rookery_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

/// `endpoint_type` of brokers; controllers have no Kafka listener here.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let image = handlers.broker.image();
    let mut response = DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: image.cluster.cluster_id().map(|id| SmolStr::new(id.to_string())).unwrap_or_default(),
        controller_id: controller(handlers, &image),
        ..Default::default()
    };
    if request.endpoint_type != BROKERS {
        response.error_code = match request.endpoint_type {
            CONTROLLERS => ErrorCode::MismatchedEndpointType.code(),
            _ => ErrorCode::UnsupportedEndpointType.code(),
        };
        response.error_message = Some("this is a broker listener; it supports only the broker endpoint type".into());
        return response;
    }
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = ON_CLUSTER;
    }
    response.brokers = image
        .cluster
        .brokers()
        .filter(|b| request.include_fenced_brokers || !b.fenced)
        .filter_map(|b| endpoint(b, &context.connection.listener))
        .map(|e| DescribeClusterBroker {
            broker_id: e.node_id,
            host: e.host,
            port: e.port,
            rack: e.rack,
            is_fenced: e.fenced,
        })
        .collect();
    response
}
