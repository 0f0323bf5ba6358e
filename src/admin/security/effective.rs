//! Lists what a principal may do: the authorizer's decisions for each pattern that its ACLs name.

use crate::access::operations_on;
use crate::blocking::off_runtime;
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::{Caller, Problem};
use axum::Json;
use rookery_base::principal::Principal;
use rookery_client::acls::{OPERATIONS, PATTERN_TYPES, RESOURCE_TYPES};
use rookery_raft::controller::security_control::CLUSTER_RESOURCE_NAME;
use rookery_raft::image::AclsImage;
use rookery_raft::record::{AclOperation, PatternType, ResourceType};
use rookery_security::acl::{Action, Authorizer, Decision};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use utoipa::{IntoParams, ToSchema};

/// Appended to a prefix, it stands for any name with that prefix: no literal ACL matches the
/// result.
const ANY_SUFFIX: &str = "\0";

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PrincipalQuery {
    /// Such as `User:alice`, or `Group:ops` for a member that has no ACL of its own.
    principal: String,
    /// The groups that the principal's token would claim, separated by `;`.
    groups: Option<String>,
    /// The client's IP address (default: the caller's).
    #[param(value_type = Option<String>)]
    host: Option<IpAddr>,
}

/// What a principal may do from one address.
#[derive(Serialize, ToSchema)]
pub struct EffectiveAccess {
    /// The address that was checked.
    host: String,
    /// False if this node only logs denials.
    enforced: bool,
    /// Whether the principal is in `super.users`, so that ACLs do not apply.
    is_super_user: bool,
    /// Whether `allow.everyone.if.no.acl.found` also opens resources that have no ACL.
    allows_without_acl: bool,
    /// A page of the patterns in the ACLs that apply to the principal, by type and name.
    resources: Vec<ResourceAccess>,
    /// The number of patterns on all pages.
    total: usize,
}

/// The decisions for the resources that match this pattern and no more specific one.
#[derive(Serialize, ToSchema)]
struct ResourceAccess {
    resource_type: String,
    resource_name: String,
    pattern_type: String,
    /// Includes implied operations, and those that a wider pattern allows.
    allowed: Vec<String>,
    /// The operations that a Deny forbids.
    denied: Vec<String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Pattern<'a> {
    resource_type: ResourceType,
    name: &'a str,
    pattern_type: PatternType,
}

struct Evaluation<'a> {
    authorizer: &'a Authorizer,
    acls: &'a AclsImage,
    principal: Principal,
    host: IpAddr,
}

impl Evaluation<'_> {
    fn run(&self, query: &SummaryQuery) -> EffectiveAccess {
        let names = BTreeSet::from_iter(self.authorizer.names(self.acls, &self.principal));
        let applying = self.acls.iter().filter(|acl| names.contains(&*acl.principal));
        let patterns: BTreeSet<_> = applying
            .filter(|acl| query.matches(&acl.resource_name))
            .map(|acl| Pattern {
                resource_type: acl.resource_type,
                name: &acl.resource_name,
                pattern_type: acl.pattern_type,
            })
            .collect();
        let total = patterns.len();
        let page = query.page((0..).zip(patterns).collect(), |(position, _)| Some(SortKey::Number(*position)));
        let any_action = Action::cluster(AclOperation::Describe);
        let without_acls = self.authorizer.decide(&AclsImage::default(), &self.principal, self.host, any_action);
        EffectiveAccess {
            host: self.host.to_string(),
            enforced: self.authorizer.is_enforcing(),
            is_super_user: without_acls == Decision::SuperUser,
            allows_without_acl: without_acls == Decision::NoAclOnResource,
            resources: page.iter().map(|(_, pattern)| self.decide(pattern)).collect(),
            total,
        }
    }

    fn decide(&self, pattern: &Pattern<'_>) -> ResourceAccess {
        let Pattern { resource_type, name, pattern_type } = *pattern;
        let example = match pattern_type {
            _ if resource_type == ResourceType::Cluster => CLUSTER_RESOURCE_NAME.to_owned(),
            PatternType::Literal if name == "*" => ANY_SUFFIX.to_owned(),
            PatternType::Literal => name.to_owned(),
            PatternType::Prefixed => format!("{name}{ANY_SUFFIX}"),
        };
        let mut access = ResourceAccess {
            resource_type: RESOURCE_TYPES.name(resource_type as i8),
            resource_name: name.to_owned(),
            pattern_type: PATTERN_TYPES.name(pattern_type as i8),
            allowed: Vec::new(),
            denied: Vec::new(),
        };
        for &operation in operations_on(resource_type) {
            let action = Action { operation, resource_type, name: &example };
            match self.authorizer.decide(self.acls, &self.principal, self.host, action) {
                Decision::Denied(_) | Decision::MayBeDenied(_) => access.denied.push(OPERATIONS.name(operation as i8)),
                decision if decision.is_allowed() => access.allowed.push(OPERATIONS.name(operation as i8)),
                _ => {}
            }
        }
        access
    }
}

/// List what a principal may do
#[utoipa::path(
    get,
    path = "/admin/v1/acls/effective",
    params(PrincipalQuery, SummaryQuery),
    responses((status = 200, body = EffectiveAccess))
)]
pub async fn effective_access(
    caller: Caller,
    listing: Listing<PrincipalQuery>,
) -> Result<Json<EffectiveAccess>, Problem> {
    let Listing { query, filter } = listing;
    let principal = super::acl_check::client(&filter.principal, filter.groups.as_deref())?;
    let host = filter.host.unwrap_or(caller.identity().remote.address).to_canonical();
    let authorizer = caller.authorizer()?.clone();
    let image = caller.image();
    let evaluate = move || Evaluation { authorizer: &authorizer, acls: &image.acls, principal, host }.run(&query);
    off_runtime(evaluate).await.map(Json)
}
