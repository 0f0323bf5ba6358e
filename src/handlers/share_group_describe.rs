//! ShareGroupDescribe (key 77, KIP-932).

use super::Handlers;
use super::authorized_operations::ON_GROUP;
use super::context::RequestContext;
use crate::coordinator::group::{GroupError, GroupType};
use rookery_protocol::messages::share_group_describe::DescribedGroup;
use rookery_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use std::collections::BTreeSet;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut seen = BTreeSet::new();
    let mut groups = Vec::new();
    for id in &request.group_ids {
        // A repeated id would multiply the size of the response.
        if !seen.insert(id) {
            continue;
        }
        groups.push(match describe(handlers, id).await {
            Ok(group) if request.include_authorized_operations => {
                DescribedGroup { authorized_operations: ON_GROUP, ..group }
            }
            Ok(group) => group,
            Err(error) => DescribedGroup {
                group_id: id.clone(),
                error_code: error.code.code(),
                error_message: error.message.map(Into::into),
                ..Default::default()
            },
        });
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(handlers: &Handlers, id: &str) -> Result<DescribedGroup, GroupError> {
    handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Share)?;
    handlers.groups.describe_share_group(id).await
}
