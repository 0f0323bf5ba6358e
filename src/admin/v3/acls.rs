//! The `/v3` routes that list, create and delete ACLs. Without an authorizer every request gets
//! SECURITY_DISABLED, as from Kafka.

use super::resource::{List, Metadata, Page};
use super::scope::Scope;
use crate::blocking::off_runtime;
use crate::extract::{JsonBody, Query};
use crate::routing::routes;
use crate::{Api, Problem, segment};
use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use rookery_api::AclBinding;
use rookery_client::acls::{self, Filter};
use rookery_client::unmatchable;
use rookery_protocol::error::ErrorCode;
use rookery_raft::image::{AclFilter, AclPosition, AclsImage};
use rookery_raft::record::{PatternType, ResourceType};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_acls, create_acl, delete_acls)).routes(routes!(create_acls))
}

/// An ACL as a resource.
#[derive(Serialize, ToSchema)]
struct AclData {
    kind: &'static str,
    metadata: Metadata,
    cluster_id: String,
    #[serde(flatten)]
    binding: AclBinding,
}

/// The ACLs to create.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateAclRequestDataList {
    data: Vec<AclBinding>,
}

/// The ACLs that were deleted.
#[derive(Serialize, ToSchema)]
struct DeletedAcls {
    data: Vec<AclData>,
}

/// Selects ACLs. An omitted or empty parameter matches every value.
#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct AclQuery {
    /// A resource type, or `ANY`.
    resource_type: String,
    resource_name: String,
    /// `LITERAL`, `PREFIXED`, `ANY`, or `MATCH` for every pattern that covers `resource_name`.
    pattern_type: String,
    principal: String,
    host: String,
    /// An operation, or `ANY`.
    operation: String,
    /// `ALLOW`, `DENY` or `ANY`.
    permission: String,
}

impl AclQuery {
    fn filter(&self) -> Filter<'_> {
        fn given(value: &str) -> Option<&str> {
            (!value.is_empty()).then_some(value)
        }
        Filter {
            resource_type: given(&self.resource_type),
            resource_name: given(&self.resource_name),
            pattern_type: given(&self.pattern_type),
            principal: given(&self.principal),
            host: given(&self.host),
            operation: given(&self.operation),
            permission: given(&self.permission),
        }
    }
}

fn parameters(filter: Filter<'_>) -> [(&'static str, Option<&str>); 7] {
    [
        ("resource_type", filter.resource_type),
        ("resource_name", filter.resource_name),
        ("pattern_type", filter.pattern_type),
        ("principal", filter.principal),
        ("host", filter.host),
        ("operation", filter.operation),
        ("permission", filter.permission),
    ]
}

fn query_string(filter: Filter<'_>) -> String {
    parameters(filter).map(|(name, value)| format!("{name}={}", segment(value.unwrap_or_default()))).join("&")
}

fn shown(scope: &Scope, acl: AclBinding) -> AclData {
    let metadata = scope.metadata(format_args!("acls?{}", query_string(Filter::exact(&acl))), "acl");
    AclData { kind: "KafkaAcl", metadata, cluster_id: scope.cluster.clone(), binding: acl }
}

/// An ACL as the key of a list: a JSON array of its fields.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct AclKey(AclBinding);

impl fmt::Display for AclKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", serde_json::json!(parameters(Filter::exact(&self.0)).map(|(_, value)| value)))
    }
}

impl FromStr for AclKey {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fields: [String; 7] = serde_json::from_str(text)?;
        let [resource_type, resource_name, pattern_type, principal, host, operation, permission] = fields;
        Ok(Self(AclBinding { resource_type, resource_name, pattern_type, principal, host, operation, permission }))
    }
}

impl AclKey {
    fn position(&self) -> AclPosition<'_> {
        let AclBinding { resource_name, pattern_type, principal, host, .. } = &self.0;
        let pattern_type = if pattern_type == "PREFIXED" { PatternType::Prefixed } else { PatternType::Literal };
        AclPosition { resource_name, pattern_type, principal, host }
    }
}

/// The first `count` ACLs after `after` that `filter` selects, and perhaps a few more. Sorted.
fn first_acls(all: &AclsImage, filter: &AclFilter, after: Option<&AclKey>, count: usize) -> Vec<AclKey> {
    let types = (0..=u8::MAX).filter_map(ResourceType::from_id);
    let mut types: BTreeMap<_, _> = types.map(|kind| (acls::RESOURCE_TYPES.name(kind as i8), kind)).collect();
    types.retain(|name, _| after.is_none_or(|after| *name >= after.0.resource_type));
    let mut found = Vec::new();
    let mut last = None;
    for (name, kind) in types {
        let from = after.filter(|after| after.0.resource_type == name).map_or(AclPosition::FIRST, AclKey::position);
        for acl in all.matching_from(filter, kind, from) {
            // The ACLs at one position come in any order, so all of them are needed.
            let position = Some((kind, AclPosition::of(acl)));
            if found.len() >= count && position != last {
                break;
            }
            last = position;
            found.extend(Some(AclKey(acls::binding(acl))).filter(|key| after.is_none_or(|after| key > after)));
        }
    }
    found.sort_unstable();
    found
}

/// List ACLs
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/acls",
    params(AclQuery, Page),
    responses(
        (status = 200, body = List<AclData>),
        (status = 400, description = "Invalid, or SECURITY_DISABLED")
    )
)]
async fn list_acls(
    scope: Scope,
    page: Page,
    query: Result<Query<AclQuery>, Problem>,
) -> Result<Json<List<AclData>>, Problem> {
    scope.caller.authorizer()?;
    let Query(query) = query?;
    let filter = acls::parse_filter(query.filter())?;
    let after = page.after::<AclKey>()?;
    // A DescribeAcls for the empty name has almost no result. The list itself comes from the image.
    let unnamed = Filter { resource_name: Some(""), pattern_type: Some("LITERAL"), ..Filter::default() };
    let probe = acls::describe(Filter { resource_type: Some("CLUSTER"), ..unnamed })?;
    let image =
        scope.caller.image_for_page(after.is_none(), &probe, |response| acls::described(&response).map(drop)).await?;
    // One more ACL shows whether another page follows.
    let count = page.size() + 1;
    let found = off_runtime(move || first_acls(&image.acls, &filter, after.as_ref(), count)).await?;
    let mut list = page.list(&scope, ("KafkaAcl", "acls"), found, AclKey::clone, |acl| shown(&scope, acl.0))?;
    list.metadata.next = list.metadata.next.map(|next| format!("{next}&{}", query_string(query.filter())));
    Ok(Json(list))
}

/// Create an ACL
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/acls",
    request_body = AclBinding,
    responses(
        (status = 201, description = "The ACL exists"),
        (status = 400, description = "Invalid, or SECURITY_DISABLED")
    )
)]
async fn create_acl(scope: Scope, body: Result<JsonBody<AclBinding>, Problem>) -> Result<Response, Problem> {
    let acl = accepted(&scope, body)?;
    create(&scope, std::slice::from_ref(&acl)).await?;
    Ok((StatusCode::CREATED, [(header::LOCATION, shown(&scope, acl).metadata.this)]).into_response())
}

/// Create several ACLs
///
/// If a broker refuses one, the others may still be created. Repeating a creation changes nothing.
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/acls:batch",
    request_body = CreateAclRequestDataList,
    responses(
        (status = 204, description = "The ACLs exist"),
        (status = 400, description = "Invalid, or SECURITY_DISABLED")
    )
)]
async fn create_acls(
    scope: Scope,
    body: Result<JsonBody<CreateAclRequestDataList>, Problem>,
) -> Result<StatusCode, Problem> {
    let new = accepted(&scope, body)?.data;
    create(&scope, &new).await.map(|()| StatusCode::NO_CONTENT)
}

/// The parsed body. Without an authorizer, SECURITY_DISABLED takes precedence, as in release 0.1.0,
/// and also names a mistake in the body.
fn accepted<T>(scope: &Scope, body: Result<JsonBody<T>, Problem>) -> Result<T, Problem> {
    let Err(mut disabled) = scope.caller.authorizer() else { return Ok(body?.0) };
    if let Err(invalid) = body {
        disabled.detail = format!("{}; {}", disabled.detail, invalid.detail);
        disabled.message.clone_from(&disabled.detail);
    }
    Err(disabled)
}

async fn create(scope: &Scope, new: &[AclBinding]) -> Result<(), Problem> {
    // Before the request, so that a mistake in one ACL does not leave the others created.
    for acl in new {
        let Err(why) = unmatchable::check_acl(acl) else { continue };
        // As over the Kafka protocol, one that is stored can be repeated.
        let request = acls::describe(Filter::exact(acl))?;
        if scope.caller.kafka().send_idempotent(&request, |response| acls::described(&response)).await?.is_empty() {
            return Err(Problem::refused(ErrorCode::InvalidRequest, why));
        }
    }
    Ok(scope.caller.kafka().send_idempotent(&acls::create(new)?, |response| acls::created(&response)).await?)
}

/// Delete the ACLs that match a filter
///
/// `resource_type`, `pattern_type`, `operation` and `permission` are required, and may be `ANY`.
#[utoipa::path(
    delete,
    path = "/v3/clusters/{cluster_id}/acls",
    params(AclQuery),
    responses(
        (status = 200, body = DeletedAcls),
        (status = 400, description = "Invalid, or SECURITY_DISABLED")
    )
)]
async fn delete_acls(
    scope: Scope,
    query: Result<Query<AclQuery>, Problem>,
    given: Result<Query<BTreeMap<String, String>>, Problem>,
) -> Result<Json<DeletedAcls>, Problem> {
    scope.caller.authorizer()?;
    let Query(query) = query?;
    let filter = query.filter();
    // A misspelled parameter would widen the filter.
    if let Some(unknown) = given?.0.into_keys().find(|name| parameters(filter).iter().all(|(known, _)| known != name)) {
        return Err(Problem::bad_request(format!("unknown parameter `{unknown}`")));
    }
    if [filter.resource_type, filter.pattern_type, filter.operation, filter.permission].contains(&None) {
        return Err(Problem::bad_request(
            "resource_type, pattern_type, operation and permission are required; each may be ANY",
        ));
    }
    let request = acls::delete([filter])?;
    let deleted = acls::deleted(scope.caller.kafka().send_to_any(&request).await?)?;
    Ok(Json(DeletedAcls { data: deleted.into_iter().map(|acl| shown(&scope, acl)).collect() }))
}
