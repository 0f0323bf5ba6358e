//! Explains the authorizer's decision for any principal.

use crate::extract::Query;
use crate::{Caller, Problem};
use axum::Json;
use rookery_api::AccessDecision;
use rookery_base::principal::Principal;
use rookery_client::acls::{self, OPERATIONS, RESOURCE_TYPES};
use rookery_raft::record::{AclOperation, ResourceType, UserGroups};
use rookery_security::acl::Action;
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;
use utoipa::IntoParams;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// An operation that a client might attempt.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AccessQuery {
    /// Such as `User:alice`, or `Group:ops` for a member that has no ACL of its own.
    principal: String,
    /// The groups that the principal's token would claim, separated by `;`.
    groups: Option<String>,
    /// Such as `READ`.
    operation: String,
    /// Such as `TOPIC`.
    resource_type: String,
    /// Not needed for `CLUSTER`.
    resource_name: Option<String>,
    /// The client's IP address (default: the caller's).
    #[param(value_type = Option<String>)]
    host: Option<IpAddr>,
}

/// The client that the parameters `principal` and `groups` describe.
pub(super) fn client(principal: &str, groups: Option<&str>) -> Result<Principal, Problem> {
    let group = principal.strip_prefix(UserGroups::PREFIX);
    let user = Principal::parse(if group.is_some() { "User:*" } else { principal });
    let user = user.ok_or_else(|| Problem::bad_request("principal: expected User:NAME or Group:NAME"))?;
    let claimed = groups.unwrap_or_default().split(';').filter(|name| !name.is_empty());
    Ok(user.claiming(UserGroups::new(claimed.chain(group)).map_err(Problem::bad_request)?))
}

/// Check whether a principal may perform an operation, and which ACL decides
#[utoipa::path(get, path = "/admin/v1/acls/check", params(AccessQuery), responses((status = 200, body = AccessDecision)))]
pub async fn check_access(caller: Caller, Query(query): Query<AccessQuery>) -> Result<Json<AccessDecision>, Problem> {
    let principal = client(&query.principal, query.groups.as_deref())?;
    let operation = AclOperation::from_id(OPERATIONS.id(&query.operation)?.cast_unsigned())
        .filter(|operation| *operation != AclOperation::All);
    let operation = operation.ok_or_else(|| Problem::bad_request("operation: expected a single operation"))?;
    let resource_type = ResourceType::from_id(RESOURCE_TYPES.id(&query.resource_type)?.cast_unsigned());
    let action = match (resource_type, &query.resource_name) {
        (Some(ResourceType::Cluster), _) => Action::cluster(operation),
        (Some(resource_type), Some(name)) => Action { operation, resource_type, name },
        _ => return Err(Problem::bad_request("resource_type and resource_name must name one resource")),
    };
    let host = query.host.unwrap_or(caller.identity().remote.address).to_canonical();
    let authorizer = caller.authorizer()?;
    // Includes an ACL that another node has just created. Without a quorum, the local ACLs decide.
    let _ = timeout(CATCH_UP_TIMEOUT, caller.kafka().catch_up()).await;
    let decision = authorizer.decide(&caller.image().acls, &principal, host, action);
    Ok(Json(AccessDecision {
        allowed: decision.is_allowed(),
        reason: decision.to_string(),
        acl: decision.acl().map(acls::binding),
        group: decision.group().map(str::to_owned),
        host: host.to_string(),
        enforced: authorizer.is_enforcing(),
    }))
}
