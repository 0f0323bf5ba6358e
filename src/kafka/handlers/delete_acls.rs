//! DeleteAcls (key 31): deletes the ACLs that each filter selects, and returns them.
//!
//! A mirror copies ACLs from another cluster. A request that selects one which a mirror would
//! restore is refused as a whole. Its other filters could otherwise delete a user's Deny entries
//! while the copied Allow entries stay.

use super::Handlers;
use super::acls::{AclError, parse_filter, submit};
use super::context::RequestContext;
use rookery_mirror::MirroredAcls;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::delete_acls::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use rookery_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use rookery_raft::controller::security_control::{SecurityCommand, SecurityResponse};
use rookery_raft::image::{AclFilter, MetadataImage};
use rookery_raft::record::AccessControlEntry;
use rookery_storage::blocking;

/// The ACLs that the check of one request may scan. The controller has the same limit.
const SCANNED_MAX: usize = 2_000_000;

pub async fn handle(
    handlers: &Handlers,
    context: &mut RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let mut filters: Vec<_> = request.filters.into_iter().map(parse_filter).collect();
    // Mirrors and `rookery user recover` act as the node.
    let is_checked = !context.session.principal.is_node() && handlers.broker.image().mirrors().iter().next().is_some();
    if is_checked {
        let valid: Vec<AclFilter> = filters.iter().flatten().cloned().collect();
        if let Err(error) = check(handlers, move |image, mirrored| check_filters(image, mirrored, &valid)).await {
            filters.fill(Err(error));
        }
    }
    let outcomes = submit(handlers, filters, SecurityCommand::DeleteAcls, |response| match response {
        SecurityResponse::DeletedAcls(results) => results,
        _ => Vec::new(),
    });
    let outcomes = outcomes.await;
    // The first check misses an ACL that was copied after this broker's image.
    let mut late_error = None;
    if is_checked {
        let gone: Vec<AccessControlEntry> = outcomes.iter().flatten().flatten().cloned().collect();
        late_error = check(handlers, move |_, mirrored| check_acls(mirrored, gone.iter())).await.err();
    }
    let results = outcomes.into_iter().map(|outcome| match outcome {
        Ok(acls) => DeleteAclsFilterResult {
            error_code: late_error.as_ref().map_or(0, |error| error.code),
            error_message: late_error.as_ref().map(|error| error.message.clone()),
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

/// Runs `rule` on a blocking thread, if the current image has mirrored ACLs.
async fn check(
    handlers: &Handlers,
    rule: impl FnOnce(&MetadataImage, &MirroredAcls<'_>) -> Result<(), AclError> + Send + 'static,
) -> Result<(), AclError> {
    let image = handlers.broker.image();
    let result = blocking(move || MirroredAcls::of(&image).map_or(Ok(()), |mirrored| rule(&image, &mirrored))).await;
    result.unwrap_or_else(|| Err(AclError::new(ErrorCode::RequestTimedOut, "the broker is shutting down")))
}

fn check_filters(image: &MetadataImage, mirrored: &MirroredAcls<'_>, filters: &[AclFilter]) -> Result<(), AclError> {
    let mut scanned = 0;
    for filter in filters {
        if scanned >= SCANNED_MAX {
            let message = "the filters scan too many ACLs: name resources, or send fewer filters";
            return Err(AclError::new(ErrorCode::InvalidRequest, message));
        }
        let found = image.acls.matching(filter);
        let is_indexed = filter.resource_type.is_some() && filter.resource_name.is_some();
        scanned += if is_indexed { found.len() } else { image.acls.len() };
        check_acls(mirrored, found.into_iter().map(|acl| &**acl))?;
    }
    Ok(())
}

fn check_acls<'a>(
    mirrored: &MirroredAcls<'_>,
    mut acls: impl Iterator<Item = &'a AccessControlEntry>,
) -> Result<(), AclError> {
    let Some(objection) = acls.find_map(|acl| mirrored.objection(acl)) else { return Ok(()) };
    Err(AclError::new(ErrorCode::PolicyViolation, format!("the deletion would not last: {objection}")))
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
