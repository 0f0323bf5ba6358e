//! DeleteAcls (key 31): deletes the ACLs that each filter selects, and returns them.

use super::Handlers;
use super::acls::{parse_filter, submit};
use super::context::RequestContext;
use rookery_protocol::messages::delete_acls::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use rookery_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use rookery_raft::controller::security_control::{SecurityCommand, SecurityResponse};
use rookery_raft::record::AccessControlEntry;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let filters = request.filters.into_iter().map(parse_filter).collect();
    let outcomes = submit(handlers, filters, SecurityCommand::DeleteAcls, |response| match response {
        SecurityResponse::DeletedAcls(results) => results,
        _ => Vec::new(),
    });
    let results = outcomes.await.into_iter().map(|outcome| match outcome {
        Ok(acls) => DeleteAclsFilterResult {
            error_code: 0,
            error_message: None,
            matching_acls: acls.into_iter().map(deleted).collect(),
        },
        Err(error) => DeleteAclsFilterResult {
            error_code: error.code,
            error_message: Some(error.message),
            matching_acls: Vec::new(),
        },
    });
    DeleteAclsResponse { filter_results: results.collect(), ..Default::default() }
}

fn deleted(acl: AccessControlEntry) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource_type as i8,
        resource_name: acl.resource_name.into(),
        pattern_type: acl.pattern_type as i8,
        principal: acl.principal.into(),
        host: acl.host.into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}
