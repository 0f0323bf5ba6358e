//! Client quotas.

use crate::extract::{JsonBody, NoQuery, Query};
use crate::pages::PageQuery;
use crate::{Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_client::quotas;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A page of the entities that have quotas.
#[derive(Serialize, ToSchema)]
pub struct QuotaPage {
    quotas: Vec<EntityQuotas>,
    /// The `after` value for the next page; null on the last page.
    next: Option<String>,
}

/// The quotas of one entity.
#[derive(Serialize, ToSchema)]
struct EntityQuotas {
    /// Names by entity type: `user`, `client-id` or `ip`. Null is the default of that type.
    entity: BTreeMap<String, Option<String>>,
    /// Limits per broker, by quota name.
    limits: BTreeMap<String, f64>,
}

/// Changes to the quotas of one entity.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaChanges {
    /// Names by entity type: `user`, `client-id`, both, or `ip`. Null is the default of that type.
    entity: BTreeMap<String, Option<String>>,
    /// New limits by quota name, such as `producer_byte_rate`. Null removes a quota.
    limits: BTreeMap<String, Option<f64>>,
    /// Validate the changes without applying them.
    validate_only: Option<bool>,
}

/// List the client quotas
#[utoipa::path(get, path = "/admin/v1/quotas", params(PageQuery), responses((status = 200, body = QuotaPage)))]
pub async fn list_quotas(caller: Caller, Query(query): Query<PageQuery>) -> Result<Json<QuotaPage>, Problem> {
    let all = caller.kafka().ask_idempotent(&quotas::describe_all(), quotas::described).await?.into_iter();
    let all: BTreeMap<_, _> =
        all.map(|(entity, limits)| (serde_json::json!(entity).to_string(), EntityQuotas { entity, limits })).collect();
    let (page, next) = query.cut(all, |(key, _)| key.clone())?;
    Ok(Json(QuotaPage { quotas: page.into_iter().map(|(_, quotas)| quotas).collect(), next }))
}

/// Set or remove quotas of one entity
#[utoipa::path(
    post,
    path = "/admin/v1/quotas",
    request_body = QuotaChanges,
    responses((status = 204, description = "The changes are applied or, with `validate_only`, valid"))
)]
pub async fn alter_quotas(
    caller: Caller,
    _: NoQuery,
    JsonBody(body): JsonBody<QuotaChanges>,
) -> Result<StatusCode, Problem> {
    let QuotaChanges { entity, limits, validate_only } = body;
    if limits.is_empty() {
        return Err(Problem::bad_request("limits: expected at least one quota"));
    }
    let request = quotas::alter(&entity, &limits, validate_only.unwrap_or_default());
    caller.kafka().ask_idempotent(&request, |response| quotas::altered(&response)).await?;
    Ok(StatusCode::NO_CONTENT)
}
