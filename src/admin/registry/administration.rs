//! `/admin/v1/schemas`: the registry's status and ownership, imports, settings and summaries.

use super::access::may_list;
use super::call::{RegistryCall, respond};
use super::disclosure::{visible_status, visible_unusable};
use crate::extract::{JsonBody, NoQuery, Query};
use crate::pages::{Listing, SortKey, SummaryQuery};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use rookery_api::{
    ImportPreview, ImportSchemas, ImportedSchemas, PreviewImport, RegistryStatus, ScopeSettings, SubjectList,
    UnusableVersions,
};
use rookery_raft::record::AclOperation::Describe;
use rookery_registry::{Change, Deleted, Subject};
use rookery_schema::Format;
use rookery_security::acl::Action;
use serde::Deserialize;
use serde_json::json;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

/// The number of subjects that the audit entry of an import names.
const AUDITED_SUBJECTS_MAX: usize = 20;
/// A page of settings ends once it has this size.
const SETTINGS_PAGE_BYTES: usize = 1 << 20;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(registry_status))
        .routes(routes!(adopt_schemas))
        .routes(routes!(release_schemas))
        .routes(routes!(skip_schema_ids))
        .routes(routes!(import_schemas))
        .routes(routes!(preview_schema_import))
        .routes(routes!(list_unusable_versions))
        .routes(routes!(list_schema_settings))
        .routes(routes!(list_subject_summaries))
}

/// Get the schema registry's owner, size and problems
#[utoipa::path(get, path = "/admin/v1/schemas", responses((status = 200, body = RegistryStatus)))]
async fn registry_status(caller: Caller) -> Result<Json<RegistryStatus>, Problem> {
    let registry = caller.schemas()?;
    let failure = registry.current().await.err().map(|error| error.message);
    let mut status = visible_status(&caller, registry);
    status.error = status.error.or(failure);
    Ok(Json(status))
}

/// Take over a `_schemas` topic that another registry or a mirror has written
#[utoipa::path(post, path = "/admin/v1/schemas/adopt", responses((status = 204)))]
async fn adopt_schemas(caller: Caller, _: NoQuery) -> Result<StatusCode, Problem> {
    caller.schemas()?.adopt().await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Leave `_schemas` to another registry, and serve it read-only
#[utoipa::path(post, path = "/admin/v1/schemas/release", responses((status = 204)))]
async fn release_schemas(caller: Caller, _: NoQuery) -> Result<StatusCode, Problem> {
    caller.schemas()?.release().await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Skip the ids that lost registrations may have used
#[utoipa::path(post, path = "/admin/v1/schemas/skip-ids", responses((status = 204)))]
async fn skip_schema_ids(caller: Caller, _: NoQuery) -> Result<StatusCode, Problem> {
    caller.schemas()?.skip_ids().await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Store versions with their ids, and settings; repeating the request changes nothing
///
/// The registry need not be in IMPORT mode. Conflicts are refused. The body can have 3 MiB.
#[utoipa::path(
    post,
    path = "/admin/v1/schemas/import",
    request_body = ImportSchemas,
    responses((status = 200, body = ImportedSchemas))
)]
async fn import_schemas(
    call: RegistryCall,
    _: NoQuery,
    JsonBody(ImportSchemas { schemas, settings }): JsonBody<ImportSchemas>,
) -> Result<Response, Problem> {
    let mut subjects: Vec<_> = schemas.iter().filter_map(|schema| schema.subject.as_deref()).collect();
    subjects.extend(settings.iter().map(|settings| settings.scope.as_str()));
    subjects.dedup();
    subjects.truncate(AUDITED_SUBJECTS_MAX);
    let detail = format!("versions={} first_subjects={subjects:?} settings={}", schemas.len(), settings.len());
    Ok(respond(call.change(&Subject::global(), &detail, Change::Import { schemas, settings }).await?))
}

/// Check an import without storing anything; it is refused as the import would be
#[utoipa::path(
    post,
    path = "/admin/v1/schemas/import/preview",
    request_body = PreviewImport,
    responses((status = 200, body = ImportPreview))
)]
async fn preview_schema_import(
    caller: Caller,
    _: NoQuery,
    JsonBody(request): JsonBody<PreviewImport>,
) -> Result<Json<ImportPreview>, Problem> {
    Ok(Json(caller.schemas()?.preview_import((&caller).into(), request).await?))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct VersionsPage {
    /// From `next` of the previous page.
    after_subject: Option<String>,
    /// From `next` of the previous page.
    after_version: i32,
}

/// List the versions that do not parse on this node, or whose id has another schema
#[utoipa::path(
    get,
    path = "/admin/v1/schemas/unusable",
    params(VersionsPage),
    responses((status = 200, body = UnusableVersions))
)]
async fn list_unusable_versions(
    call: RegistryCall,
    Query(page): Query<VersionsPage>,
) -> Result<Json<UnusableVersions>, Problem> {
    let after = page.after_subject.map(|subject| (Subject::parse(&subject), page.after_version));
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| Ok(Json(visible_unusable(&call.caller, catalog, after)))).await
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct SettingsPage {
    /// The last scope of the previous page. The list ends with an empty page.
    after: Option<String>,
}

/// List the stored configs and modes, also those of subjects without versions
#[utoipa::path(
    get,
    path = "/admin/v1/schemas/settings",
    params(SettingsPage),
    responses((status = 200, body = Vec<ScopeSettings>))
)]
async fn list_schema_settings(call: RegistryCall, Query(page): Query<SettingsPage>) -> Result<Response, Problem> {
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| {
        let is_listed = |subject: &Subject| may_list(&call.caller, subject);
        let is_context_listed = |scope: &Subject| {
            scope.is_global()
                || call.caller.may(Action::cluster(Describe))
                || catalog.read().subjects(&scope.to_string(), Deleted::Include).any(is_listed)
        };
        let first = catalog.read().next_configured_scope(page.after.as_deref().map(Subject::parse).as_ref());
        let mut bytes = 0;
        let settings = std::iter::successors(first, |scope| catalog.read().next_configured_scope(Some(scope)))
            .filter(|scope| if scope.is_context() { is_context_listed(scope) } else { is_listed(scope) })
            .map(|scope| catalog.read().own_settings(&scope))
            .take_while(|settings| {
                let fits = bytes < SETTINGS_PAGE_BYTES;
                bytes += json!(settings).to_string().len();
                fits
            });
        call.list(settings)
    })
    .await
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct SubjectFilter {
    /// `subject` (default), `type`, `versions` or `id`.
    #[param(value_type = Option<String>)]
    sort: SubjectSort,
    /// Only `AVRO`, `PROTOBUF` or `JSON`.
    #[serde(rename = "type")]
    schema_type: Option<String>,
    /// Include soft-deleted subjects.
    deleted: bool,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SubjectSort {
    #[default]
    Subject,
    Type,
    Versions,
    Id,
}

/// List the subjects of all contexts, with their latest versions
#[utoipa::path(
    get,
    path = "/admin/v1/schemas/subjects",
    params(SummaryQuery, SubjectFilter),
    responses((status = 200, body = SubjectList))
)]
async fn list_subject_summaries(
    call: RegistryCall,
    Listing { query, filter }: Listing<SubjectFilter>,
) -> Result<Json<SubjectList>, Problem> {
    let invalid = || Problem::bad_request("type: expected AVRO, PROTOBUF or JSON");
    let format = filter.schema_type.as_deref().map(|name| Format::from_name(name).ok_or_else(invalid)).transpose()?;
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| {
        let subjects: Vec<_> = catalog.read().subjects(":*:", Deleted::new(filter.deleted, false)).cloned().collect();
        let rows: Vec<_> = subjects
            .iter()
            .filter(|subject| query.matches(&subject.to_string()) && may_list(&call.caller, subject))
            .filter_map(|subject| catalog.read().summary(subject))
            .filter(|row| format.is_none_or(|format| row.schema_type == format.name()))
            .collect();
        let total = rows.len();
        let subjects = query.page(rows, |row| match filter.sort {
            SubjectSort::Subject => Some(SortKey::Text(&row.subject)),
            SubjectSort::Type => Some(SortKey::Text(&row.schema_type)),
            SubjectSort::Versions => i64::try_from(row.versions).ok().map(SortKey::Number),
            SubjectSort::Id => Some(SortKey::Number(row.latest_id.into())),
        });
        Ok(Json(SubjectList { subjects, total }))
    })
    .await
}
