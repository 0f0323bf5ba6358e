//! ACLs: there are none, and every request for them is refused with SECURITY_DISABLED, as by a Kafka without an authorizer. An empty list would say
//! that ACLs are in force and allow nobody anything.

use super::super::{Api, Problem};
use super::scope::Scope;
use crate::client::ClientError;
use rookery_protocol::error::ErrorCode;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(list_acls, create_acl, delete_acls)).routes(routes!(create_acls))
}

fn disabled() -> Problem {
    let why = "no authorizer is configured: Rookery does not store or enforce ACLs";
    ClientError::Refused { code: ErrorCode::SecurityDisabled.code(), message: Some(why.into()) }.into()
}

/// List ACLs (not supported)
#[utoipa::path(
    get,
    path = "/v3/clusters/{cluster_id}/acls",
    responses((status = 400, description = "SECURITY_DISABLED"))
)]
async fn list_acls(_scope: Scope) -> Problem {
    disabled()
}

/// Create an ACL (not supported)
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/acls",
    responses((status = 400, description = "SECURITY_DISABLED"))
)]
async fn create_acl(_scope: Scope) -> Problem {
    disabled()
}

/// Delete ACLs (not supported)
#[utoipa::path(
    delete,
    path = "/v3/clusters/{cluster_id}/acls",
    responses((status = 400, description = "SECURITY_DISABLED"))
)]
async fn delete_acls(_scope: Scope) -> Problem {
    disabled()
}

/// Create several ACLs (not supported)
#[utoipa::path(
    post,
    path = "/v3/clusters/{cluster_id}/acls:batch",
    responses((status = 400, description = "SECURITY_DISABLED"))
)]
async fn create_acls(_scope: Scope) -> Problem {
    disabled()
}
