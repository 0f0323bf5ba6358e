//! StreamsGroupDescribe (key 89).

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use crate::coordinator::group::{GroupError, GroupType};
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::streams_group_describe::DescribedGroup;
use rookery_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use std::collections::BTreeSet;

/// The status of a topology description (KIP-1331), as from Kafka without a plugin to store them.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    // Each group is described once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for id in &request.group_ids {
        if seen.insert(id) {
            groups.push(describe(handlers, &request, id).await.unwrap_or_else(|error| DescribedGroup {
                group_id: id.clone(),
                error_code: error.code.code(),
                error_message: error.message.map(Into::into),
                ..Default::default()
            }));
        }
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(
    handlers: &Handlers,
    request: &StreamsGroupDescribeRequest,
    id: &SmolStr,
) -> Result<DescribedGroup, GroupError> {
    handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Streams)?;
    let mut group = handlers.groups.describe_streams_group(id).await?;
    if request.include_authorized_operations {
        group.authorized_operations = ON_GROUP;
    }
    if request.include_topology_description {
        group.topology_description_status = DESCRIPTION_NOT_STORED;
    }
    Ok(group)
}
