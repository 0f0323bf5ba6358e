//! Sends the requests of `rookery schema import` to this cluster, or previews them in a dry run.
//!
//! The node keeps nothing of a preview. So a dry run remembers the accepted versions, and sends
//! those again, as *assumed* versions, that decide the result for a later one.

use super::archive::with_retries;
use super::import_versions::{VersionKey, key};
use super::{if_present, qualify_beside, status_of};
use crate::http::{CHANGE_MAX, HttpAddress, Typed};
use anyhow::{Context, Result};
use rookery_api::{IMPORT_BODY_BYTES_MAX, ImportPreview, ImportedSchemas, SchemaBody, SubjectVersion, UnusableVersion};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The largest version that is sent again only to show that its context exists.
const CONTEXT_SAMPLE_BYTES: usize = 16 << 10;

/// The error is the reason for a refusal.
type Reply = Result<ImportedSchemas, String>;

pub struct ImportTarget<'a> {
    pub http: &'a HttpAddress,
    pub dry_run: Option<DryRun>,
}

impl ImportTarget<'_> {
    /// Imports or previews the versions. The node accepts all or none.
    pub fn send_versions(&mut self, bodies: &[SchemaBody]) -> Result<Reply> {
        match &mut self.dry_run {
            Some(dry_run) => dry_run.preview_versions(self.http, bodies),
            None => separate_refusal(import(self.http, &json!({ "schemas": bodies }))),
        }
    }

    /// Imports or previews `settings`, which is one `ScopeSettings`.
    pub fn send_settings(&mut self, settings: &Value) -> Result<Reply> {
        let request = json!({ "schemas": [], "settings": [settings] });
        separate_refusal(match &mut self.dry_run {
            Some(dry_run) => dry_run.preview(self.http, request),
            None => import(self.http, &request),
        })
    }
}

pub fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(status_of(error), Some(409 | 413 | 422))
}

fn separate_refusal(response: Result<ImportedSchemas>) -> Result<Reply> {
    match response {
        Err(error) if is_refusal(&error) => Ok(Err(format!("{error:#}"))),
        response => response.map(Ok),
    }
}

fn post(http: &HttpAddress, path: &str, request: &Value) -> Result<Value> {
    // The HTTP client would indent it, which multiplies the size of nested metadata.
    let compact = serde_json::value::to_raw_value(request)?;
    with_retries(&|| http.post(path, &compact, CHANGE_MAX))
}

fn import(http: &HttpAddress, request: &Value) -> Result<ImportedSchemas> {
    Ok(Typed::parse(post(http, "/admin/v1/schemas/import", request)?)?.body)
}

/// What a later version can have in common with an earlier one.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    Context(String),
    Id(String, i32),
    Guid(String),
}

fn shared(body: &SchemaBody) -> impl Iterator<Item = Shared> {
    let context = qualify_beside(&key(body).0, "");
    let guid = body.guid.as_ref().filter(|guid| !guid.is_empty()).map(|guid| Shared::Guid(guid.to_lowercase()));
    [Shared::Id(context.clone(), body.id.unwrap_or_default()), Shared::Context(context)].into_iter().chain(guid)
}

#[derive(Default)]
pub struct DryRun {
    /// Each follows those that it references. The maps hold positions in this list.
    accepted: Vec<SchemaBody>,
    by_key: BTreeMap<VersionKey, usize>,
    first_with: BTreeMap<Shared, usize>,
    /// The registry's memory for all that is accepted.
    bytes: usize,
    pub unusable: Vec<UnusableVersion>,
    /// Versions that do not fit into a request with those that they depend on.
    pub unchecked: Vec<SubjectVersion>,
}

impl DryRun {
    /// The versions that the import would have written by now.
    pub fn versions(&self, subject: &str) -> impl Iterator<Item = &SchemaBody> {
        let positions = self.by_key.range((subject.to_owned(), 0)..=(subject.to_owned(), i32::MAX));
        positions.map(|(_, position)| &self.accepted[*position])
    }

    fn preview(&mut self, http: &HttpAddress, mut request: Value) -> Result<ImportedSchemas> {
        request["assumed_bytes"] = self.bytes.into();
        let response = if_present(post(http, "/admin/v1/schemas/import/preview", &request))?;
        let response = response.context("the node runs an older release, which has no dry run")?;
        let preview = Typed::<ImportPreview>::parse(response)?.body;
        self.bytes = self.bytes.saturating_add(preview.bytes);
        self.unusable.extend(preview.unusable);
        Ok(preview.counts)
    }

    fn preview_versions(&mut self, http: &HttpAddress, bodies: &[SchemaBody]) -> Result<Reply> {
        let assumed = self.assumed_by(bodies);
        let is_alone = assumed.is_empty();
        let request = json!({ "schemas": bodies, "assumed": assumed, "assumed_bytes": self.bytes });
        let fits = is_alone || request.to_string().len() <= IMPORT_BODY_BYTES_MAX;
        let response = fits.then(|| self.preview(http, request));
        // The node also limits the number of JSON values.
        let response = response.filter(|response| is_alone || response.as_ref().err().and_then(status_of) != Some(413));
        let reply = match (response, bodies) {
            (Some(response), _) => separate_refusal(response)?,
            (None, [body]) => {
                let (subject, version) = key(body);
                self.unchecked.push(SubjectVersion { subject, version });
                Ok(ImportedSchemas::default())
            }
            (None, _) => Err("the versions do not fit into one request".to_owned()),
        };
        if reply.is_ok() {
            bodies.iter().for_each(|body| self.accept(body));
        }
        Ok(reply)
    }

    fn accept(&mut self, body: &SchemaBody) {
        let position = self.accepted.len();
        let is_small = body.references.is_empty() && json!(body).to_string().len() <= CONTEXT_SAMPLE_BYTES;
        for part in shared(body).filter(|part| is_small || !matches!(part, Shared::Context(_))) {
            self.first_with.entry(part).or_insert(position);
        }
        self.by_key.entry(key(body)).or_insert(position);
        self.accepted.push(body.clone());
    }

    /// The accepted versions to send with `bodies`: the first with the same context, id or GUID,
    /// and all that `bodies` or those reference, directly or not.
    fn assumed_by(&self, bodies: &[SchemaBody]) -> Vec<&SchemaBody> {
        let related = bodies.iter().flat_map(shared).filter_map(|part| self.first_with.get(&part).copied());
        let mut pending: Vec<_> = related.chain(bodies.iter().flat_map(|body| self.referenced_by(body))).collect();
        let mut positions = BTreeSet::new();
        while let Some(position) = pending.pop() {
            if positions.insert(position) {
                pending.extend(self.referenced_by(&self.accepted[position]));
            }
        }
        positions.into_iter().map(|position| &self.accepted[position]).collect()
    }

    fn referenced_by(&self, body: &SchemaBody) -> impl Iterator<Item = usize> {
        let (referrer, _) = key(body);
        let targets = body.references.iter().map(move |to| (qualify_beside(&referrer, &to.subject), to.version));
        targets.filter_map(|target| self.by_key.get(&target).copied())
    }
}
