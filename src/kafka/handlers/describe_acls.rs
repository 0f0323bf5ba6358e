//! DescribeAcls (key 29): the ACLs that a filter selects, from this broker's metadata.

use super::Handlers;
use super::acls::{AclError, check_enabled, parse_filter};
use super::context::RequestContext;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_acls::DeleteAclsFilter;
use rookery_protocol::messages::describe_acls::{AclDescription, DescribeAclsResource};
use rookery_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};
use rookery_raft::image::{AclFilter, AclsImage};
use rookery_storage::blocking;
use std::collections::BTreeMap;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    match describe(handlers, request).await {
        Ok(resources) => DescribeAclsResponse { resources, error_message: None, ..Default::default() },
        Err(error) => {
            DescribeAclsResponse { error_code: error.code, error_message: Some(error.message), ..Default::default() }
        }
    }
}

async fn describe(handlers: &Handlers, request: DescribeAclsRequest) -> Result<Vec<DescribeAclsResource>, AclError> {
    check_enabled(handlers)?;
    let filter = parse_filter(DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    })?;
    let acls = handlers.broker.image().acls.clone();
    // Sorting all ACLs would stall the other connections of this thread.
    let resources = blocking(move || by_resource(&acls, &filter)).await;
    resources.ok_or_else(|| AclError::new(ErrorCode::RequestTimedOut, "the broker is shutting down"))
}

fn by_resource(acls: &AclsImage, filter: &AclFilter) -> Vec<DescribeAclsResource> {
    let mut resources = BTreeMap::<_, Vec<_>>::new();
    for acl in acls.matching(filter) {
        resources.entry((acl.resource_type, &acl.resource_name, acl.pattern_type)).or_default().push(AclDescription {
            principal: SmolStr::new(&acl.principal),
            host: SmolStr::new(&acl.host),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        });
    }
    let resources = resources.into_iter().map(|((resource_type, name, pattern_type), acls)| DescribeAclsResource {
        resource_type: resource_type as i8,
        resource_name: SmolStr::new(name),
        pattern_type: pattern_type as i8,
        acls,
    });
    resources.collect()
}
