//! The schema registry's settings: `/config`, `/mode`, `/contexts` and `/v1/metadata`.
//!
//! A config or a mode belongs to a scope: a subject, a context (`:.NAME:`) or the whole registry.
//! These routes do not follow aliases, or an alias could not be removed.

use super::access::{action, authorize, may_list};
use super::call::{RegistryCall, respond};
use super::parameters::{Page, flag};
use crate::extract::{JsonBody, Query};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::response::Response;
use rookery_api::{SchemaConfig, SchemaMode};
use rookery_raft::record::AclOperation::{Alter, AlterConfigs, Describe, Write};
use rookery_registry::{Catalog, Change, DEFAULT_CONTEXT, Deleted, Mode, Subject};
use rookery_security::acl::Action;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(get_registry_config, set_registry_config, delete_registry_config))
        .routes(routes!(get_subject_config, set_subject_config, delete_subject_config))
        .routes(routes!(get_registry_mode, set_registry_mode, delete_registry_mode))
        .routes(routes!(get_subject_mode, set_subject_mode, delete_subject_mode))
        .routes(routes!(list_schema_contexts))
        .routes(routes!(delete_schema_context))
        .routes(routes!(get_registry_id))
        .routes(routes!(get_registry_version))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct Inheritance {
    /// Return the setting in effect, instead of 404 if the scope has none of its own.
    #[serde(deserialize_with = "flag")]
    default_to_global: bool,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct Force {
    /// Allow IMPORT although the scope has schemas.
    #[serde(deserialize_with = "flag")]
    force: bool,
}

/// Authorizes a read of the scope's settings. Any login may read those that all subjects inherit.
async fn open_to_read(call: &RegistryCall) -> Result<(Arc<Catalog>, Subject), Problem> {
    let catalog = call.current().await?;
    let scope = call.scope();
    if !scope.is_context() {
        authorize(&call.caller, Describe, &scope)?;
    }
    Ok((catalog, scope))
}

fn scope_to_change(call: &RegistryCall) -> Result<Subject, Problem> {
    let scope = call.scope();
    call.caller.authorize(if scope.is_context() { Action::cluster(Alter) } else { action(AlterConfigs, &scope) })?;
    Ok(scope)
}

/// Describes a config for the audit log. Metadata, rules and unknown fields can hold secrets, so it
/// has only their names.
fn audit_detail(config: &SchemaConfig) -> String {
    const SHOWN: [&str; 6] =
        ["compatibility", "compatibilityLevel", "compatibilityPolicy", "normalize", "compatibilityGroup", "alias"];
    let Value::Object(mut fields) = json!(config) else { return String::new() };
    let mut words: Vec<_> = SHOWN.iter().filter_map(|name| Some(format!("{name}={}", fields.remove(*name)?))).collect();
    words.extend(fields.keys().cloned());
    words.join(" ")
}

/// Get the config of a subject or a context
#[utoipa::path(get, path = "/config/{subject}", params(Inheritance), responses((status = 200, body = SchemaConfig)))]
async fn get_subject_config(
    call: RegistryCall,
    Query(query): Query<Inheritance>,
) -> Result<Json<SchemaConfig>, Problem> {
    let (catalog, scope) = open_to_read(&call).await?;
    Ok(Json(catalog.read().config(&scope, query.default_to_global)?))
}

/// Update the config of a subject or a context
#[utoipa::path(
    put,
    path = "/config/{subject}",
    request_body = SchemaConfig,
    responses((status = 200, body = SchemaConfig))
)]
async fn set_subject_config(call: RegistryCall, JsonBody(config): JsonBody<SchemaConfig>) -> Result<Response, Problem> {
    let scope = scope_to_change(&call)?;
    if let Some(alias) = config.alias.as_deref().filter(|alias| !alias.is_empty()) {
        let target = Subject::parse_in(scope.context(), alias);
        // Validation on produce follows the alias, and its errors name the target's fields.
        authorize(&call.caller, Describe, &target)?;
        // The alias sends the registrations of other users there, with their rights.
        authorize(&call.caller, Write, &target)?;
    }
    let detail = audit_detail(&config);
    call.change(&scope, &detail, Change::SetConfig { scope: scope.clone(), config: Box::new(config) })
        .await
        .map(respond)
}

/// Delete the config of a subject or a context
#[utoipa::path(delete, path = "/config/{subject}", responses((status = 200, body = SchemaConfig)))]
async fn delete_subject_config(call: RegistryCall) -> Result<Response, Problem> {
    let scope = scope_to_change(&call)?;
    call.change(&scope, "", Change::DeleteConfig { scope: scope.clone() }).await.map(respond)
}

/// Get the mode of a subject or a context
#[utoipa::path(get, path = "/mode/{subject}", params(Inheritance), responses((status = 200, body = SchemaMode)))]
async fn get_subject_mode(call: RegistryCall, Query(query): Query<Inheritance>) -> Result<Json<SchemaMode>, Problem> {
    let (catalog, scope) = open_to_read(&call).await?;
    Ok(Json(SchemaMode { mode: catalog.read().mode(&scope, query.default_to_global)?.name().to_owned() }))
}

/// Set the mode of a subject or a context
#[utoipa::path(
    put,
    path = "/mode/{subject}",
    params(Force),
    request_body = SchemaMode,
    responses((status = 200, body = SchemaMode))
)]
async fn set_subject_mode(
    call: RegistryCall,
    Query(Force { force }): Query<Force>,
    JsonBody(request): JsonBody<SchemaMode>,
) -> Result<Response, Problem> {
    let scope = scope_to_change(&call)?;
    let mode = Mode::parse(&request.mode)?;
    if mode == Mode::Import {
        call.caller.authorize(Action::cluster(Alter))?;
    }
    let detail = format!("mode={} force={force}", mode.name());
    call.change(&scope, &detail, Change::SetMode { scope: scope.clone(), mode, force }).await.map(respond)
}

/// Delete the mode of a subject or a context
#[utoipa::path(delete, path = "/mode/{subject}", responses((status = 200, body = SchemaMode)))]
async fn delete_subject_mode(call: RegistryCall) -> Result<Response, Problem> {
    let scope = scope_to_change(&call)?;
    call.change(&scope, "", Change::DeleteMode { scope: scope.clone() }).await.map(respond)
}

/// Get the registry's config
#[utoipa::path(get, path = "/config", responses((status = 200, body = SchemaConfig)))]
async fn get_registry_config(call: RegistryCall) -> Result<Json<SchemaConfig>, Problem> {
    get_subject_config(call, Query(Inheritance { default_to_global: true })).await
}

/// Update the registry's config
#[utoipa::path(put, path = "/config", request_body = SchemaConfig, responses((status = 200, body = SchemaConfig)))]
async fn set_registry_config(call: RegistryCall, config: JsonBody<SchemaConfig>) -> Result<Response, Problem> {
    set_subject_config(call, config).await
}

/// Reset the registry's config
#[utoipa::path(delete, path = "/config", responses((status = 200, body = SchemaConfig)))]
async fn delete_registry_config(call: RegistryCall) -> Result<Response, Problem> {
    delete_subject_config(call).await
}

/// Get the registry's mode
#[utoipa::path(get, path = "/mode", responses((status = 200, body = SchemaMode)))]
async fn get_registry_mode(call: RegistryCall) -> Result<Json<SchemaMode>, Problem> {
    get_subject_mode(call, Query(Inheritance { default_to_global: true })).await
}

/// Set the registry's mode
#[utoipa::path(
    put,
    path = "/mode",
    params(Force),
    request_body = SchemaMode,
    responses((status = 200, body = SchemaMode))
)]
async fn set_registry_mode(
    call: RegistryCall,
    force: Query<Force>,
    request: JsonBody<SchemaMode>,
) -> Result<Response, Problem> {
    set_subject_mode(call, force, request).await
}

/// Reset the registry's mode
#[utoipa::path(delete, path = "/mode", responses((status = 200, body = SchemaMode)))]
async fn delete_registry_mode(call: RegistryCall) -> Result<Response, Problem> {
    delete_subject_mode(call).await
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct ContextPrefix {
    /// Only contexts that begin with this text.
    context_prefix: String,
}

/// List the contexts
#[utoipa::path(get, path = "/contexts", params(ContextPrefix, Page), responses((status = 200, body = Vec<String>)))]
async fn list_schema_contexts(
    call: RegistryCall,
    Query(query): Query<ContextPrefix>,
    Query(page): Query<Page>,
) -> Result<Response, Problem> {
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| {
        let mut contexts = catalog.read().contexts();
        contexts.retain(|context| context.starts_with(&query.context_prefix));
        if !call.caller.may(Action::cluster(Describe)) {
            let subjects: Vec<_> = catalog.read().subjects(":*:", Deleted::Include).cloned().collect();
            let listed = subjects.iter().filter(|subject| may_list(&call.caller, subject));
            let visible: BTreeSet<_> = listed.map(Subject::context).chain([DEFAULT_CONTEXT]).collect();
            contexts.retain(|context| visible.contains(context.as_str()));
        }
        call.list(page.of(contexts))
    })
    .await
}

/// Delete an empty context
#[utoipa::path(delete, path = "/contexts/{context}", responses((status = 204)))]
async fn delete_schema_context(call: RegistryCall) -> Result<Response, Problem> {
    let scope = Subject::new(&call.path.context, "");
    call.change(&scope, "", Change::DeleteContext { context: scope.context().to_owned() }).await.map(respond)
}

/// Get the id of the registry's cluster
#[utoipa::path(get, path = "/v1/metadata/id", responses((status = 200, body = serde_json::Value)))]
async fn get_registry_id(caller: Caller) -> Json<Value> {
    let id = caller.image().cluster.cluster_id().map(|id| id.to_string());
    let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": "schema-registry" });
    Json(json!({ "id": "", "scope": { "path": [], "clusters": clusters } }))
}

/// Get Rookery's version
#[utoipa::path(get, path = "/v1/metadata/version", responses((status = 200, body = serde_json::Value)))]
async fn get_registry_version() -> Json<Value> {
    Json(json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "" }))
}
