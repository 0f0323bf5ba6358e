//! `/admin/v1/quotas`: lists and changes client quotas.

use crate::extract::{JsonBody, NoQuery, Query};
use crate::pages::{self, PageQuery};
use crate::{Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use rookery_client::quotas;
use rookery_protocol::messages::DescribeClientQuotasRequest;
use rookery_raft::controller::security_control::{ENTITY_CLIENT_ID, ENTITY_IP, ENTITY_USER, QuotaKind};
use rookery_raft::image::config_def::units;
use rookery_raft::record::QuotaEntity;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;
use utoipa::openapi::schema::{Object, ObjectBuilder, SchemaType, Type};

/// A page of the entities that have quotas.
#[derive(Serialize, ToSchema)]
pub struct QuotaPage {
    quotas: Vec<EntityQuotas>,
    /// The `after` value for the next page; null on the last page.
    next: Option<String>,
    /// The names of the quotas that each entity type can have.
    applicable: BTreeMap<String, Vec<String>>,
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
    #[schema(schema_with = limits_schema)]
    limits: BTreeMap<String, Value>,
    /// Validate the changes without applying them.
    validate_only: Option<bool>,
}

fn limits_schema() -> Object {
    let limit = ObjectBuilder::new().schema_type(SchemaType::from_iter([Type::Number, Type::String, Type::Null]));
    let description = "New limits by quota name, such as `producer_byte_rate`. A string can have a unit, as in \
                       `10 MiB/s` or `50%`. Null removes a quota.";
    ObjectBuilder::new().description(Some(description)).additional_properties(Some(limit)).build()
}

/// The new limit of the quota `name`, or `None` to remove it.
fn parse_limit(name: &str, given: &Value) -> Result<Option<f64>, Problem> {
    let is_size = name.ends_with("_byte_rate");
    let unit = if name == QuotaKind::Request.key() { "%" } else { "/s" };
    let limit = match given {
        Value::Null => return Ok(None),
        Value::String(text) => {
            let text = text.trim().trim_end_matches(unit).trim_end();
            if is_size { units::bytes(text).map(|bytes| bytes as f64) } else { text.parse().ok() }
        }
        other => other.as_f64(),
    };
    let expected = if is_size { "a size per second, such as 10 MiB" } else { "a number, such as 50" };
    limit.map(Some).ok_or_else(|| Problem::bad_request(format!("{name} must be {expected}")))
}

/// List the client quotas
#[utoipa::path(get, path = "/admin/v1/quotas", params(PageQuery), responses((status = 200, body = QuotaPage)))]
pub async fn list_quotas(caller: Caller, Query(query): Query<PageQuery>) -> Result<Json<QuotaPage>, Problem> {
    let after = pages::after::<EntityKey>(query.after.as_deref())?;
    // Matches no entity: it only has a broker authorize the caller.
    let probe = DescribeClientQuotasRequest { strict: true, ..quotas::describe_all() };
    let image =
        caller.image_for_page(after.is_none(), &probe, |response| quotas::described(response).map(drop)).await?;
    let all = image.quotas.iter_from(after.map(|key| key.0).unwrap_or_default());
    let (page, next) = query.cut(all, |(entity, _)| EntityKey(entity.to_vec()))?;
    let quotas =
        page.into_iter().map(|(entity, limits)| EntityQuotas { entity: names(entity), limits: limits.clone() });
    Ok(Json(QuotaPage { quotas: quotas.collect(), next, applicable: applicable() }))
}

fn applicable() -> BTreeMap<String, Vec<String>> {
    let of_type = |entity_type: &str| {
        let kinds = QuotaKind::ALL.into_iter().filter(|kind| kind.applies_to(entity_type));
        (entity_type.to_owned(), kinds.map(|kind| kind.key().to_owned()).collect::<Vec<_>>())
    };
    [ENTITY_USER, ENTITY_CLIENT_ID, ENTITY_IP].into_iter().map(of_type).collect()
}

/// An entity as the key of a list: `{"user":"alice"}`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct EntityKey(Vec<QuotaEntity>);

impl fmt::Display for EntityKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", serde_json::json!(names(&self.0)))
    }
}

impl FromStr for EntityKey {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names: quotas::Entity = serde_json::from_str(text)?;
        Ok(Self(names.into_iter().map(|(kind, name)| QuotaEntity { kind, name }).collect()))
    }
}

fn names(entity: &[QuotaEntity]) -> quotas::Entity {
    entity.iter().map(|part| (part.kind.clone(), part.name.clone())).collect()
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
        return Err(Problem::bad_request("a quota needs at least one limit, such as producer_byte_rate"));
    }
    let limits = limits.iter().map(|(name, given)| Ok((name.clone(), parse_limit(name, given)?)));
    let limits = limits.collect::<Result<BTreeMap<_, _>, Problem>>()?;
    let request = quotas::alter(&entity, &limits, validate_only.unwrap_or_default());
    caller.kafka().send_idempotent(&request, |response| quotas::altered(&response)).await?;
    Ok(StatusCode::NO_CONTENT)
}
