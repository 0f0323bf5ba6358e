//! ShareGroupDescribe (key 77, KIP-932): describes share groups and their members.

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use super::groups::describe_each;
use rookery_coordinator::group::GroupType;
use rookery_protocol::messages::share_group_describe::DescribedGroup;
use rookery_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let describe = |id| handlers.groups.describe_share_group(id);
    let refused = |group_id, error_code, error_message| DescribedGroup {
        group_id,
        error_code,
        error_message,
        ..Default::default()
    };
    let mut groups = describe_each(handlers, GroupType::Share, &request.group_ids, describe, refused).await;
    for group in groups.iter_mut().filter(|group| group.error_code == 0) {
        if request.include_authorized_operations {
            group.authorized_operations = ON_GROUP;
        }
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}
