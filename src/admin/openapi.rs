//! `GET /openapi.json`: generated from the handlers, whose attributes define both their routes and
//! their documentation.
//!
//! This module adds what all operations share: path parameters, errors and tags.

use super::registry::dialect::is_registry_path;
use super::{Api, Problem, access, moves, security, v3};
use crate::routing::routes;
use axum::http::header;
use axum::response::IntoResponse;
use rookery_api::RegistryErrorBody;
use std::sync::LazyLock;
use utoipa::ToSchema;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ContentBuilder, InfoBuilder, LicenseBuilder, OpenApi, OpenApiBuilder, Ref, RefOr, Required, ResponseBuilder,
};
use utoipa_axum::router::OpenApiRouter;

/// Every route of the API, with its OpenAPI description.
pub fn routes() -> OpenApiRouter<Api> {
    let info = InfoBuilder::new()
        .title("Rookery")
        .description(Some(
            "The HTTP API of Rookery. Any node can serve any request. Routes under /v3 follow Confluent's \
             REST API v3; routes under /admin/v1 are specific to Rookery. Errors are problem documents (RFC \
             9457), except on the routes with the tag `schemas`, which follow Confluent's Schema Registry.",
        ))
        .license(Some(LicenseBuilder::new().name(env!("CARGO_PKG_LICENSE")).build()))
        .version(env!("CARGO_PKG_VERSION"));
    OpenApiRouter::with_openapi(OpenApiBuilder::new().info(info.build()).build())
        .merge(super::probes::routes())
        .merge(super::cluster::routes())
        .merge(super::why::routes::routes())
        .merge(super::voters::routes())
        .merge(super::node::routes())
        .merge(super::health::routes())
        .merge(super::quorum::routes())
        .merge(super::storage::routes())
        .merge(super::elections::routes())
        .merge(super::transactions::routes())
        .merge(super::recovery::routes())
        .merge(super::upgrade::routes())
        .merge(super::live::routes())
        .merge(super::history::routes())
        .merge(super::balancer::routes())
        .merge(super::broker_replicas::routes())
        .merge(super::groups::routes())
        .merge(super::previews::routes())
        .merge(super::mirrors::routes())
        .merge(super::tiering::routes())
        .merge(super::registry::routes())
        .merge(moves::routes())
        .merge(access::session::routes())
        .merge(access::oidc::routes())
        .merge(super::topics::routes())
        .merge(super::clients::routes())
        .merge(security::routes())
        .merge(super::audit::routes())
        .merge(super::support_bundle::routes())
        .merge(v3::routes())
        .routes(routes!(openapi_json))
}

/// The whole document.
pub fn document() -> OpenApi {
    let mut document = routes().into_openapi();
    let mut schemas = vec![(Problem::name().into_owned(), <Problem as utoipa::PartialSchema>::schema())];
    Problem::schemas(&mut schemas);
    schemas.push((RegistryErrorBody::name().into_owned(), <RegistryErrorBody as utoipa::PartialSchema>::schema()));
    let components = document.components.get_or_insert_default();
    components.schemas.extend(schemas);
    components.add_security_scheme("basic", SecurityScheme::Http(Http::new(HttpAuthScheme::Basic)));
    components.add_security_scheme("bearer", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    // The empty requirement stands for a certificate, a cookie, or a node that needs no login.
    let scheme = |name| SecurityRequirement::new(name, Vec::<String>::new());
    document.security = Some(vec![scheme("basic"), scheme("bearer"), SecurityRequirement::default()]);
    for (path, item) in &mut document.paths.paths {
        item.parameters = Some(parameters(path).map(RefOr::T).collect::<Vec<_>>()).filter(|list| !list.is_empty());
        for (method, operation) in operations(item) {
            let description: Vec<_> =
                operation.description.take().into_iter().chain(access::describe(method, path)).collect();
            operation.description = (!description.is_empty()).then(|| description.join("\n\n"));
            operation.tags = Some(vec![tag(path).to_owned()]);
            operation.responses.responses.insert("default".to_owned(), RefOr::T(error_response(path)));
            for response in operation.responses.responses.values_mut() {
                if let RefOr::T(response) = response
                    && response.description.is_empty()
                {
                    response.description = "Success".to_owned(); // OpenAPI demands one
                }
            }
        }
    }
    document
}

/// Get this document
#[utoipa::path(get, path = "/openapi.json", responses((status = 200, body = serde_json::Value)))]
async fn openapi_json() -> impl IntoResponse {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| document().to_json().expect("the document holds only text and numbers"));
    ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str())
}

fn error_response(path: &str) -> utoipa::openapi::Response {
    let (name, media_type) = match is_registry_path(path) {
        true => (RegistryErrorBody::name(), "application/json"),
        false => (Problem::name(), "application/problem+json"),
    };
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name(name))).build();
    ResponseBuilder::new().description("Error").content(media_type, content).build()
}

fn parameters(path: &str) -> impl Iterator<Item = Parameter> {
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    names.map(|name| {
        let is_number = ["broker", "broker_id", "partition", "partition_id"].contains(&name);
        let schema = ObjectBuilder::new().schema_type(if is_number { Type::Integer } else { Type::String });
        let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path).required(Required::True);
        parameter.schema(Some(schema)).build()
    })
}

/// The operations of a path, with their methods.
pub fn operations(item: &mut PathItem) -> impl Iterator<Item = (&'static str, &mut Operation)> {
    let PathItem { get, put, post, patch, delete, .. } = item;
    let all = [("GET", get), ("PUT", put), ("POST", post), ("PATCH", patch), ("DELETE", delete)];
    all.into_iter().filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

/// The OpenAPI tag of a path, such as `topics` for every route below `topics`.
fn tag(path: &str) -> &str {
    if is_registry_path(path) {
        return "schemas";
    }
    let below = ["/v3/clusters/{cluster_id}/", "/v3/"].into_iter().find_map(|above| path.strip_prefix(above));
    let below = below.unwrap_or(path);
    below.split(['/', ':']).find(|segment| !segment.is_empty()).unwrap_or(below)
}
