//! Compares two schema versions of a subject line by line.

use super::access::{authorize_version, read_subject};
use super::call::RegistryCall;
use crate::extract::Query;
use crate::routing::routes;
use crate::{Api, Problem};
use axum::Json;
use rookery_api::{SchemaDiff, SchemaDiffLine};
use rookery_registry::{Code, Deleted, State, StoredVersion, Subject, Version};
use serde::Deserialize;
use similar::{Algorithm, DiffTag, capture_diff_slices_deadline};
use std::time::{Duration, Instant};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;

const LINES_MAX: usize = 50_000;
/// The time limit of a diff. After it the result is still correct, but no longer the shortest.
const SEARCH_TIME: Duration = Duration::from_millis(200);

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::default().routes(routes!(compare_subject_versions))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DiffQuery {
    /// The default is the version before `to`, or else `to` itself.
    from: Option<i32>,
    /// The default is the latest version.
    to: Option<i32>,
}

impl DiffQuery {
    /// The two versions to compare. Soft-deleted versions count only if they are named.
    fn select(&self, state: &State, subject: &Subject) -> Result<[StoredVersion; 2], Problem> {
        let named = |number| state.version(subject, Version::Number(number), Deleted::Include);
        let to = self.to.map_or_else(|| state.version(subject, Version::Latest, Deleted::Exclude), named)?;
        let live = state.versions(subject, Deleted::Exclude).unwrap_or_default();
        let previous = live.into_iter().rfind(|found| found.version < to.version);
        let from = self.from.map(named).transpose()?.or(previous).unwrap_or(to);
        Ok([from.clone(), to.clone()])
    }
}

/// Compare two versions of a subject
///
/// A version can have up to 50,000 lines.
#[utoipa::path(
    get,
    path = "/admin/v1/schemas/subjects/{subject}/diff",
    params(DiffQuery),
    responses((status = 200, body = SchemaDiff))
)]
async fn compare_subject_versions(
    call: RegistryCall,
    Query(query): Query<DiffQuery>,
) -> Result<Json<SchemaDiff>, Problem> {
    let catalog = call.current().await?;
    call.compute(&catalog, move |call, catalog| {
        let state = catalog.read();
        let subject = read_subject(&call.caller, &state, &call.scope(), Deleted::Include)?.subject;
        let selected = query.select(&state, &subject);
        for found in selected.as_ref().map_or([None, None], |[from, to]| [Some(from), Some(to)]) {
            authorize_version(&call.caller, &state, &subject, found)?;
        }
        drop(state);
        let [from, to] = selected?;
        let lines = compare(&readable(&from)?, &readable(&to)?);
        Ok(Json(SchemaDiff { subject: subject.to_string(), from: from.version, to: to.version, lines }))
    })
    .await
}

/// The text to compare. It includes all that makes up a schema's identity, so that different
/// schemas never look equal.
fn readable(version: &StoredVersion) -> Result<String, Problem> {
    let body = version.body();
    let mut parts = vec![version.schema.format.pretty(&body.schema).trim_end().to_owned()];
    for reference in &body.references {
        parts.push(format!("// reference {}: {}, version {}", reference.name, reference.subject, reference.version));
    }
    parts.extend(body.metadata.map(|metadata| format!("// metadata: {metadata}")));
    parts.extend(body.rule_set.map(|rules| format!("// ruleSet: {rules}")));
    let text = parts.join("\n");
    if text.lines().count() > LINES_MAX {
        let message = format!("version {} has over {LINES_MAX} lines, too many to compare", version.version);
        return Err(Code::SchemaTooLarge.error(message).into());
    }
    Ok(text)
}

fn compare(old: &str, new: &str) -> Vec<SchemaDiffLine> {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    let mut lines = Vec::new();
    let mut add = |change: &str, texts: &[&str]| {
        lines.extend(texts.iter().map(|text| SchemaDiffLine { change: change.to_owned(), text: (*text).to_owned() }));
    };
    for operation in capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(Instant::now() + SEARCH_TIME)) {
        let before = old.get(operation.old_range()).unwrap_or_default();
        if operation.tag() == DiffTag::Equal {
            add("same", before);
        } else {
            add("removed", before);
            add("added", new.get(operation.new_range()).unwrap_or_default());
        }
    }
    lines
}
