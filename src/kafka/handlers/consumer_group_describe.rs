//! ConsumerGroupDescribe (key 69, KIP-848): describes groups of the consumer protocol.

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use super::groups::describe_each;
use rookery_coordinator::group::GroupType;
use rookery_protocol::messages::consumer_group_describe::DescribedGroup;
use rookery_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let describe = |id| handlers.groups.describe_consumer_group(id);
    let refused = |group_id, error_code, error_message| DescribedGroup {
        group_id,
        error_code,
        error_message,
        ..Default::default()
    };
    let mut groups = describe_each(handlers, GroupType::Consumer, &request.group_ids, describe, refused).await;
    for group in groups.iter_mut().filter(|group| group.error_code == 0) {
        if request.include_authorized_operations {
            group.authorized_operations = ON_GROUP;
        }
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}
