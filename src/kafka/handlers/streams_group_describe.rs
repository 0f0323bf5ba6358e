//! StreamsGroupDescribe (key 89): describes streams groups and their members.

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use super::groups::describe_each;
use rookery_coordinator::group::GroupType;
use rookery_protocol::messages::streams_group_describe::DescribedGroup;
use rookery_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

/// The status of a topology description (KIP-1331), as from Kafka without a plugin to store them.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let describe = |id| handlers.groups.describe_streams_group(id);
    let refused = |group_id, error_code, error_message| DescribedGroup {
        group_id,
        error_code,
        error_message,
        ..Default::default()
    };
    let mut groups = describe_each(handlers, GroupType::Streams, &request.group_ids, describe, refused).await;
    for group in groups.iter_mut().filter(|group| group.error_code == 0) {
        if request.include_authorized_operations {
            group.authorized_operations = ON_GROUP;
        }
        if request.include_topology_description {
            group.topology_description_status = DESCRIPTION_NOT_STORED;
        }
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}
