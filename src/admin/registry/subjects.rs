//! `/subjects` and `/compatibility`: register, look up, test and delete versions.
//!
//! The only change that follows an alias is a registration without an id, which serializers need.
//! Its response names the target. The CLI and the console send the subject that their user has seen
//! as `expectedSubject`.

use super::access::{ReadableSubject, action, authorize, authorize_references, may_list, read_subject, read_version};
use super::call::{RegistryCall, respond};
use super::parameters::{
    Destination, Normalization, Page, Permanence, Rendering, SubjectPrefix, Validation, Verbosity, Visibility,
};
use crate::extract::{JsonBody, Query};
use crate::routing::routes;
use crate::{Api, Caller, Problem};
use axum::Json;
use axum::response::{IntoResponse, Response};
use rookery_api::{SchemaBody, SchemaCompatibility};
use rookery_raft::record::AclOperation::{Alter, Delete, Describe, Write};
use rookery_registry::{Catalog, Change, Code, Deleted, Outcome, StoredVersion, Subject, Version};
use rookery_security::acl::Action;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default()
        .routes(routes!(list_subjects))
        .routes(routes!(look_up_schema, delete_subject))
        .routes(routes!(list_subject_versions, register_schema))
        .routes(routes!(get_subject_version, delete_subject_version))
        .routes(routes!(get_subject_version_text))
        .routes(routes!(list_referencing_ids))
        .routes(routes!(get_version_with_metadata))
        .routes(routes!(test_against_subject))
        .routes(routes!(test_against_version))
}

async fn render(
    call: &RegistryCall,
    catalog: &Arc<Catalog>,
    version: StoredVersion,
    rendering: Rendering,
) -> Result<Json<SchemaBody>, Problem> {
    let body = version.body();
    Ok(Json(call.render(catalog, version.schema, body, rendering).await?))
}

/// Looks up a schema in the versions that the caller may read only because a subject that it may
/// describe references them. If that finds nothing, the caller must be allowed to search the whole
/// subject.
fn find_referenced(
    call: &RegistryCall,
    catalog: &Catalog,
    readable: &ReadableSubject,
    schema: &SchemaBody,
    normalize: bool,
) -> Result<Option<StoredVersion>, Problem> {
    let Some(versions) = &readable.only else { return Ok(None) };
    // A request without a text stands for the latest version.
    if !schema.schema.is_empty() {
        match catalog.lookup_among(&readable.subject, schema, normalize, versions) {
            Err(error) if error.code == Code::SchemaNotFound => {}
            found => return Ok(Some(found?)),
        }
    }
    authorize(&call.caller, Describe, &readable.subject).map(|()| None)
}

/// Authorizes a deletion and returns its subject. That is always the one in the path, so an alias
/// that is set meanwhile cannot redirect the deletion. A known alias is refused, because reads have
/// shown the caller the versions of its target.
async fn subject_to_delete(call: &RegistryCall) -> Result<Subject, Problem> {
    let subject = call.scope();
    authorize(&call.caller, Delete, &subject)?;
    let catalog = call.current().await?;
    let target = catalog.read().resolve_alias(&subject);
    refuse_alias(&call.caller, &subject, &target, "a deletion")?;
    Ok(subject)
}

/// Fails unless `target` is the subject that the request has named.
pub(super) fn refuse_alias(caller: &Caller, named: &Subject, target: &Subject, change: &str) -> Result<(), Problem> {
    if target == named {
        return Ok(());
    }
    // The message quotes the subject's config.
    authorize(caller, Describe, named)?;
    let message = format!(
        "Subject {} is an alias of {}, and {change} does not follow an alias. To change its own versions, first set \
         an empty alias, or remove all its settings with `rookery schema config SUBJECT --reset`.",
        named.quoted(),
        target.quoted()
    );
    Err(Code::NotPermitted.error(message).into())
}

/// List the subjects
#[utoipa::path(
    get,
    path = "/subjects",
    params(SubjectPrefix, Visibility, Page),
    responses((status = 200, body = Vec<String>))
)]
async fn list_subjects(
    call: RegistryCall,
    Query(prefix): Query<SubjectPrefix>,
    Query(visibility): Query<Visibility>,
    Query(page): Query<Page>,
) -> Result<Response, Problem> {
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| {
        let subjects: Vec<_> = catalog.read().subjects(&call.prefix(&prefix), visibility.deleted()).cloned().collect();
        let listed = subjects.iter().filter(|subject| may_list(&call.caller, subject));
        call.list(page.of(listed).map(ToString::to_string))
    })
    .await
}

/// Find the version of a subject that has a schema
#[utoipa::path(
    post,
    path = "/subjects/{subject}",
    params(Normalization, Visibility, Rendering),
    request_body = SchemaBody,
    responses((status = 200, body = SchemaBody))
)]
async fn look_up_schema(
    call: RegistryCall,
    Query(Normalization { normalize }): Query<Normalization>,
    Query(visibility): Query<Visibility>,
    Query(rendering): Query<Rendering>,
    JsonBody(mut schema): JsonBody<SchemaBody>,
) -> Result<Json<SchemaBody>, Problem> {
    let catalog = call.current().await?;
    let readable = read_subject(&call.caller, &catalog.read(), &call.scope(), visibility.deleted())?;
    let version = call.compute(&catalog, move |call, catalog| {
        authorize_references(&call.caller, &catalog.read(), &readable.subject, &mut schema)?;
        match find_referenced(call, catalog, &readable, &schema, normalize)? {
            Some(version) => Ok(version),
            None => Ok(catalog.lookup(&readable.subject, &schema, normalize, visibility.deleted())?),
        }
    });
    render(&call, &catalog, version.await?, rendering).await
}

/// Delete all versions of a subject
#[utoipa::path(delete, path = "/subjects/{subject}", params(Permanence), responses((status = 200, body = Vec<i32>)))]
async fn delete_subject(
    call: RegistryCall,
    Query(Permanence { permanent }): Query<Permanence>,
) -> Result<Response, Problem> {
    let subject = subject_to_delete(&call).await?;
    let change = Change::DeleteSubject { subject: subject.clone(), permanent };
    call.change(&subject, &format!("permanent={permanent}"), change).await.map(respond)
}

/// List the versions of a subject
#[utoipa::path(
    get,
    path = "/subjects/{subject}/versions",
    params(Visibility, Page),
    responses((status = 200, body = Vec<i32>))
)]
async fn list_subject_versions(
    call: RegistryCall,
    Query(visibility): Query<Visibility>,
    Query(page): Query<Page>,
) -> Result<Json<Vec<i32>>, Problem> {
    let catalog = call.current().await?;
    let state = catalog.read();
    let ReadableSubject { subject, only } = read_subject(&call.caller, &state, &call.scope(), visibility.deleted())?;
    // ACLs that are only logged hide nothing.
    if let Some(versions) = only.filter(|_| !may_list(&call.caller, &subject)) {
        return Ok(Json(page.of(versions).map(|found| found.version).collect()));
    }
    Ok(Json(page.of(state.versions(&subject, visibility.deleted())?).map(|found| found.version).collect()))
}

/// Register a schema, or get the version that already has it
///
/// The body can have 2 MiB, and 32 levels and about 6,000 objects outside the text of the schema.
/// If a referenced subject already has the schema, the right to read it is enough. Only a
/// registration that changes the subject is audited, without the text of the schema.
#[utoipa::path(
    post,
    path = "/subjects/{subject}/versions",
    params(Normalization, Rendering, Destination, Validation),
    request_body = SchemaBody,
    responses((status = 200, body = SchemaBody))
)]
async fn register_schema(
    call: RegistryCall,
    Query(Normalization { normalize }): Query<Normalization>,
    Query(rendering): Query<Rendering>,
    Query(Destination { expected_subject }): Query<Destination>,
    Query(Validation { validate_defaults }): Query<Validation>,
    JsonBody(mut schema): JsonBody<SchemaBody>,
) -> Result<Response, Problem> {
    let catalog = call.current().await?;
    // Protobuf serializers register each file that they import. If it exists, that is a lookup.
    let is_referenced = catalog.read().referrers(&call.scope()).next().is_some();
    let readable = match is_referenced {
        true => read_subject(&call.caller, &catalog.read(), &call.scope(), Deleted::Exclude)?,
        false => ReadableSubject { subject: call.resolve(&catalog, Write)?, only: None },
    };
    let subject = readable.subject.clone();
    let checked = call.compute(&catalog, move |call, catalog| {
        authorize_references(&call.caller, &catalog.read(), &readable.subject, &mut schema)?;
        let is_unset_or_equal =
            |given: Option<i32>, actual: i32| given.is_none_or(|given| given <= 0 || given == actual);
        let existing = match find_referenced(call, catalog, &readable, &schema, normalize)? {
            // With Write, `registered` decides, because it also applies the subject's defaults.
            Some(found) if !call.caller.may(action(Write, &readable.subject)) => {
                (is_unset_or_equal(schema.id, found.schema.id) && is_unset_or_equal(schema.version, found.version))
                    .then_some(found)
            }
            _ => catalog.registered(&readable.subject, &schema, normalize),
        };
        if validate_defaults && existing.is_none() {
            catalog.check_defaults(&readable.subject, &schema)?;
        }
        Ok((existing, schema))
    });
    let (existing, schema) = checked.await?;
    // Every producer registers at its start. That is neither forwarded nor audited.
    if let Some(version) = existing {
        return Ok(render(&call, &catalog, version, rendering).await?.into_response());
    }
    if is_referenced {
        call.caller.authorize(action(Write, &call.scope()))?;
        call.caller.authorize(action(Write, &subject))?;
    }
    // Ids and GUIDs belong to all subjects.
    if schema.id.is_some_and(|id| id > 0) {
        call.caller.authorize(Action::cluster(Alter))?;
        refuse_alias(&call.caller, &call.scope(), &subject, "an import")?;
    }
    if let Some(expected) = expected_subject.map(|name| call.qualify(&name)).filter(|expected| *expected != subject) {
        let [actual, expected] = [&subject, &expected].map(Subject::quoted);
        let message = format!("The version would go to subject {actual} instead of {expected}; check the alias");
        return Err(Code::NotPermitted.error(message).into());
    }
    let detail = if subject == call.scope() { String::new() } else { format!("alias={}", call.scope()) };
    let change = Change::Register { subject: subject.clone(), schema: Box::new(schema), normalize };
    match call.change(&subject, &detail, change).await? {
        Outcome::Registered(body) if !rendering.format.is_empty() => {
            let catalog = call.current().await?;
            let number = body.version.map_or(Version::Latest, Version::Number);
            let version = catalog.read().version(&subject, number, Deleted::Include)?.clone();
            Ok(render(&call, &catalog, version, rendering).await?.into_response())
        }
        outcome => Ok(respond(outcome)),
    }
}

/// Get a version of a subject: a number, or `latest`
#[utoipa::path(
    get,
    path = "/subjects/{subject}/versions/{version}",
    params(Visibility, Rendering),
    responses((status = 200, body = SchemaBody))
)]
async fn get_subject_version(
    call: RegistryCall,
    Query(visibility): Query<Visibility>,
    Query(rendering): Query<Rendering>,
) -> Result<Json<SchemaBody>, Problem> {
    let catalog = call.current().await?;
    let number = call.version()?;
    let version = read_version(&call.caller, &catalog.read(), &call.scope(), |state, subject| {
        state.version(subject, number, visibility.deleted())
    })?;
    render(&call, &catalog, version, rendering).await
}

/// Get only the text of a version
#[utoipa::path(
    get,
    path = "/subjects/{subject}/versions/{version}/schema",
    params(Visibility, Rendering),
    responses((status = 200, body = String))
)]
async fn get_subject_version_text(
    call: RegistryCall,
    visibility: Query<Visibility>,
    rendering: Query<Rendering>,
) -> Result<String, Problem> {
    Ok(get_subject_version(call, visibility, rendering).await?.0.schema)
}

/// Delete a version of a subject
#[utoipa::path(
    delete,
    path = "/subjects/{subject}/versions/{version}",
    params(Permanence),
    responses((status = 200, body = i32))
)]
async fn delete_subject_version(
    call: RegistryCall,
    Query(Permanence { permanent }): Query<Permanence>,
) -> Result<Response, Problem> {
    let subject = subject_to_delete(&call).await?;
    let change = Change::DeleteVersion { subject: subject.clone(), version: call.version()?, permanent };
    call.change(&subject, &format!("version={} permanent={permanent}", call.path.version.trim()), change)
        .await
        .map(respond)
}

/// List the ids of the schemas that reference a version
#[utoipa::path(
    get,
    path = "/subjects/{subject}/versions/{version}/referencedby",
    params(Page),
    responses((status = 200, body = Vec<i32>))
)]
async fn list_referencing_ids(call: RegistryCall, Query(page): Query<Page>) -> Result<Response, Problem> {
    let catalog = call.current().await?;
    let number = call.version()?;
    let target = read_version(&call.caller, &catalog.read(), &call.scope(), |state, subject| {
        state.version(subject, number, Deleted::Exclude).or_else(|_| state.version(subject, number, Deleted::Include))
    })?;
    call.compute(&catalog, move |call, catalog| {
        let mut schemas: Vec<_> = catalog.read().referenced_by(&target).into_iter().cloned().collect();
        schemas.retain(|schema| {
            catalog.read().uses(schema, Deleted::Include).any(|version| may_list(&call.caller, &version.subject))
        });
        call.list(page.of(schemas).map(|schema| schema.id))
    })
    .await
}

/// Get the latest version whose metadata has these properties
///
/// Repeat the parameters `key` and `value` for each property.
#[utoipa::path(
    get,
    path = "/subjects/{subject}/metadata",
    params(Visibility, Rendering),
    responses((status = 200, body = SchemaBody))
)]
async fn get_version_with_metadata(
    call: RegistryCall,
    Query(query): Query<Vec<(String, String)>>,
    Query(visibility): Query<Visibility>,
    Query(rendering): Query<Rendering>,
) -> Result<Json<SchemaBody>, Problem> {
    let catalog = call.current().await?;
    let version = call.compute(&catalog, move |call, catalog| {
        let all = |parameter: &'static str| {
            query.iter().filter(move |(name, _)| name == parameter).map(|(_, text)| text.clone())
        };
        if all("key").count() != all("value").count() {
            return Err(Problem::bad_request("each `key` needs one `value`"));
        }
        let properties: Vec<_> = all("key").zip(all("value")).collect();
        read_version(&call.caller, &catalog.read(), &call.scope(), |state, subject| {
            state.latest_with_metadata(subject, &properties, visibility.deleted())
        })
    });
    render(&call, &catalog, version.await?, rendering).await
}

/// Test whether a subject's compatibility level admits a schema
#[utoipa::path(
    post,
    path = "/compatibility/subjects/{subject}/versions",
    params(Normalization, Verbosity, Validation),
    request_body = SchemaBody,
    responses((status = 200, body = SchemaCompatibility))
)]
async fn test_against_subject(
    call: RegistryCall,
    normalization: Query<Normalization>,
    verbosity: Query<Verbosity>,
    validation: Query<Validation>,
    schema: JsonBody<SchemaBody>,
) -> Result<Json<SchemaCompatibility>, Problem> {
    test_against_version(call, normalization, verbosity, validation, schema).await
}

/// Test whether a schema is compatible with one version
#[utoipa::path(
    post,
    path = "/compatibility/subjects/{subject}/versions/{version}",
    params(Normalization, Verbosity, Validation),
    request_body = SchemaBody,
    responses((status = 200, body = SchemaCompatibility))
)]
async fn test_against_version(
    call: RegistryCall,
    Query(Normalization { normalize }): Query<Normalization>,
    Query(Verbosity { verbose }): Query<Verbosity>,
    Query(Validation { validate_defaults }): Query<Validation>,
    JsonBody(mut schema): JsonBody<SchemaBody>,
) -> Result<Json<SchemaCompatibility>, Problem> {
    let catalog = call.current().await?;
    let ReadableSubject { subject, only } =
        read_subject(&call.caller, &catalog.read(), &call.scope(), Deleted::Exclude)?;
    let version = if call.path.version.is_empty() { None } else { Some(call.version()?) };
    let is_named = |opened: &StoredVersion| version == Some(Version::Number(opened.version));
    let sees_all_versions = only.is_none();
    // A request without a text tests the latest version, which the messages would quote.
    if only.is_some_and(|versions| schema.schema.is_empty() || !versions.iter().any(is_named)) {
        authorize(&call.caller, Describe, &subject)?;
    }
    call.compute(&catalog, move |call, catalog| {
        authorize_references(&call.caller, &catalog.read(), &subject, &mut schema)?;
        let messages = catalog.check(&subject, version, &schema, normalize)?;
        // As in a registration, a stored version keeps its defaults.
        let is_stored = || sees_all_versions && catalog.registered(&subject, &schema, normalize).is_some();
        if validate_defaults && messages.is_empty() && !is_stored() {
            catalog.check_defaults(&subject, &schema)?;
        }
        Ok(Json(SchemaCompatibility { is_compatible: messages.is_empty(), messages: verbose.then_some(messages) }))
    })
    .await
}
