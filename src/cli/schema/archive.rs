//! Reads a whole schema registry, for `rookery schema import` and `export`, through the routes that
//! every implementation has.
//!
//! A *scope* is a subject, a context or the whole registry. No such route lists the settings of
//! subjects without versions, or separates a scope's own from inherited ones. So a source that has
//! Rookery's list of settings is read through that. Its versions are then read in pages, instead of
//! with five requests for each subject.

use super::{if_present, qualify, qualify_beside, setting_path, status_of, version_path, versions_path};
use crate::http::segment;
use crate::output::{progress, say};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rookery_api::{SchemaBody, SchemaMode, ScopeSettings};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const PARALLEL_REQUESTS: usize = 4;
/// The pauses before the retries of one request.
const RETRY_PAUSES_MS: [u64; 4] = [100, 500, 2000, 5000];
const LIST_ITEMS_MAX: usize = 10_000_000;
/// Fits into the smallest node's response, with names of any length.
const SUBJECTS_PER_PAGE: usize = 2000;
/// A page that is too large for the node is requested again with fewer.
const VERSIONS_PER_PAGE: usize = 1000;

/// The file that `export` writes. Settings are by scope: a subject, `:.CONTEXT:`, or `""` for all.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Archive {
    pub schemas: Vec<SchemaBody>,
    #[serde(default)]
    pub configs: BTreeMap<String, Map<String, Value>>,
    #[serde(default)]
    pub modes: BTreeMap<String, String>,
}

/// Repeats an idempotent request after a rate limit, a failover or a broken connection.
pub fn with_retries(request: &dyn Fn() -> Result<Value>) -> Result<Value> {
    for pause_ms in RETRY_PAUSES_MS {
        match request() {
            Err(error) if is_transient(&error) => std::thread::sleep(Duration::from_millis(pause_ms)),
            response => return response,
        }
    }
    request()
}

fn is_transient(error: &anyhow::Error) -> bool {
    matches!(status_of(error), Some(429 | 502..=504)) || matches!(error.downcast_ref(), Some(ureq::Error::Io(_)))
}

/// Whether the error shows that the route is missing. Other registries and their gateways refuse an
/// unknown path with any client error, with 501, or with JSON of another shape. A server error does
/// not show that a route is missing.
fn lacks_route(error: &anyhow::Error) -> bool {
    match status_of(error) {
        Some(408 | 429) => false,
        Some(status) => status < 500 || status == 501,
        None => !error.is::<ureq::Error>(),
    }
}

/// Holds the function that sends `GET` for a path.
pub struct RegistryReader<'a>(pub &'a (dyn Fn(&str) -> Result<Value> + Sync));

impl RegistryReader<'_> {
    /// Reads all versions and settings. The versions are sorted by subject and number.
    pub fn read(&self) -> Result<Archive> {
        let archive = Mutex::new(Archive::default());
        self.read_settings("", &archive)?;
        let lists_settings = self.read_listed_settings(&mut archive.lock())?;
        let listed = if lists_settings { self.listed_versions()? } else { None };
        let mut subjects: BTreeSet<String>;
        if let Some(versions) = listed {
            subjects = versions.iter().filter_map(|body| body.subject.clone()).collect();
            archive.lock().schemas = versions;
        } else {
            subjects = match lists_settings {
                true => self.list::<String>(&format!("/subjects?deleted=true&limit={SUBJECTS_PER_PAGE}"))?,
                false => self.read_contexts(&archive)?,
            };
            in_parallel(&subjects, &|subject| {
                if !lists_settings {
                    self.read_settings(subject, &archive)?;
                }
                self.read_versions(subject, &archive)
            })?;
        }
        self.read_referenced(&mut subjects, &archive)?;
        let mut archive = archive.into_inner();
        archive.schemas.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
        if !lists_settings {
            drop_inherited(&mut archive.modes, &subjects);
        }
        Ok(archive)
    }

    /// Reads Rookery's list of settings. Returns `false` if the source lacks the route.
    fn read_listed_settings(&self, archive: &mut Archive) -> Result<bool> {
        const PATH: &str = "/admin/v1/schemas/settings";
        let mut page = match self.get::<Vec<ScopeSettings>>(PATH) {
            Err(error) if lacks_route(&error) => {
                say(format_args!(
                    "warning: the registry does not list the settings of subjects without versions; they are left out"
                ));
                return Ok(false);
            }
            page => page?,
        };
        let mut seen = BTreeSet::new();
        while let Some(last) = page.last().map(|last| segment(&last.scope)) {
            for ScopeSettings { scope, config, mode } in page {
                ensure!(seen.insert(scope.clone()) && seen.len() <= LIST_ITEMS_MAX, "{PATH} does not end");
                if let Value::Object(fields) = serde_json::to_value(config)? {
                    archive.configs.insert(scope.clone(), fields);
                }
                archive.modes.extend(mode.map(|mode| (scope, mode)));
            }
            page = self.get(&format!("{PATH}?after={last}"))?;
        }
        Ok(true)
    }

    /// All versions of a Rookery node, whose list marks the soft-deleted ones and ignores aliases.
    /// `None` if the list cannot be shown to be complete.
    fn listed_versions(&self) -> Result<Option<Vec<SchemaBody>>> {
        let key = |body: &SchemaBody| (body.subject.clone(), body.version);
        let mut versions = BTreeMap::new();
        let mut offset = 0;
        let mut limit = VERSIONS_PER_PAGE;
        while limit > 1 {
            ensure!(offset <= LIST_ITEMS_MAX, "/schemas has over {LIST_ITEMS_MAX} items");
            let page =
                match self.get::<Vec<SchemaBody>>(&format!("/schemas?deleted=true&offset={offset}&limit={limit}")) {
                    Err(error) if status_of(&error) == Some(400) => {
                        limit /= 4;
                        continue;
                    }
                    page => page?,
                };
            // Pages overlap by one version. That is the evidence that no permanent deletion has
            // moved a version to a position that was already read.
            if offset > 0 && !page.first().is_some_and(|first| versions.contains_key(&key(first))) {
                break;
            }
            let is_last = page.len() < limit;
            versions.extend(page.into_iter().map(|body| (key(&body), body)));
            if is_last {
                return Ok(Some(versions.into_values().collect()));
            }
            offset += limit - 1;
        }
        Ok(None)
    }

    /// Reads the settings of the contexts, and returns the subjects of all.
    fn read_contexts(&self, archive: &Mutex<Archive>) -> Result<BTreeSet<String>> {
        let mut subjects = self.list::<String>("/subjects?deleted=true")?;
        let contexts = if_present(self.list::<String>("/contexts"))?.unwrap_or_default();
        for scope in contexts.iter().map(|context| qualify(context, "")).filter(|scope| !scope.is_empty()) {
            subjects.extend(self.list::<String>(&format!("/subjects?deleted=true&subjectPrefix={}", segment(&scope)))?);
            self.read_settings(&scope, archive)?;
        }
        Ok(subjects)
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let response = with_retries(&|| (self.0)(path)).with_context(|| format!("GET {path}"))?;
        serde_json::from_value(response).with_context(|| format!("unexpected response to GET {path}"))
    }

    /// Reads all pages of a list. A server may cap a list at any length, or ignore `offset`. Either
    /// way, the list ends with the first page that adds nothing.
    fn list<T: DeserializeOwned + Ord>(&self, path: &str) -> Result<BTreeSet<T>> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let mut items: BTreeSet<T> = self.get(path)?;
        let mut offset = 0;
        while offset < items.len() {
            offset = items.len();
            ensure!(offset <= LIST_ITEMS_MAX, "{path} has over {LIST_ITEMS_MAX} items");
            let page = if_present(self.get::<Vec<T>>(&format!("{path}{separator}offset={offset}")))?;
            items.extend(page.unwrap_or_default());
        }
        Ok(items)
    }

    fn read_settings(&self, scope: &str, archive: &Mutex<Archive>) -> Result<()> {
        if let Some(mut config) = if_present(self.get::<Map<String, Value>>(&setting_path("config", scope)))? {
            config.retain(|_, value| !value.is_null());
            archive.lock().configs.insert(scope.to_owned(), config);
        }
        if let Some(found) = if_present(self.get::<SchemaMode>(&setting_path("mode", scope)))? {
            archive.lock().modes.insert(scope.to_owned(), found.mode);
        }
        Ok(())
    }

    /// Reads the referenced subjects that `subjects` lacks. A login may be able to read a
    /// referenced subject that it cannot list.
    fn read_referenced(&self, subjects: &mut BTreeSet<String>, archive: &Mutex<Archive>) -> Result<()> {
        for index in 0..LIST_ITEMS_MAX {
            let Some(body) = archive.lock().schemas.get(index).cloned() else { break };
            for reference in &body.references {
                let subject = qualify_beside(body.subject.as_deref().unwrap_or_default(), &reference.subject);
                if !subjects.insert(subject.clone()) {
                    continue;
                }
                for result in [self.read_settings(&subject, archive), self.read_versions(&subject, archive)] {
                    match result {
                        Err(error) if status_of(&error) == Some(403) => {
                            say(format_args!("warning: referenced subject {subject} is incomplete: {error:#}"));
                        }
                        other => other?,
                    }
                }
            }
        }
        Ok(())
    }

    /// A subject's own versions, which its alias hides from all routes but `/schemas`.
    pub fn hidden_versions(&self, subject: &str) -> Result<Vec<SchemaBody>> {
        let list = |deleted: bool| -> Result<BTreeMap<Option<i32>, SchemaBody>> {
            // The subject sorts before the others with its prefix. A page must fit at any size.
            let path = format!("/schemas?subjectPrefix={}&deleted={deleted}&limit=1", segment(subject));
            let mut versions = BTreeMap::new();
            loop {
                let offset = versions.len();
                ensure!(offset <= LIST_ITEMS_MAX, "{path} has over {LIST_ITEMS_MAX} items");
                let page = if_present(self.get::<Vec<SchemaBody>>(&format!("{path}&offset={offset}")))?;
                let own = page.into_iter().flatten().filter(|body| body.subject.as_deref() == Some(subject));
                versions.extend(own.map(|body| (body.version, body)));
                if versions.len() == offset {
                    return Ok(versions);
                }
            }
        };
        let all = list(true)?;
        let live = list(false)?;
        Ok(all.into_values().map(|body| SchemaBody { deleted: !live.contains_key(&body.version), ..body }).collect())
    }

    fn read_versions(&self, subject: &str, archive: &Mutex<Archive>) -> Result<()> {
        let alias = archive.lock().configs.get(subject).and_then(|config| config.get("alias").cloned());
        if alias.is_some_and(|alias| alias != "") {
            let versions = self.hidden_versions(subject)?;
            if versions.is_empty() {
                say(format_args!(
                    "warning: the alias of subject {subject} hides its own versions; they are not copied"
                ));
            }
            archive.lock().schemas.extend(versions);
            return Ok(());
        }
        let path = versions_path(subject);
        // In this order, a version that is registered meanwhile does not count as deleted.
        let Some(all) = if_present(self.list::<i32>(&format!("{path}?deleted=true")))? else {
            say(format_args!("warning: subject {subject} has no versions"));
            return Ok(());
        };
        let live = if_present(self.list::<i32>(&path))?.unwrap_or_default();
        for number in all {
            let mut body: SchemaBody = self.get(&version_path(subject, &number.to_string()))?;
            body.subject = Some(subject.to_owned());
            body.version = Some(number);
            body.deleted = !live.contains(&number);
            archive.lock().schemas.push(body);
        }
        Ok(())
    }
}

/// Drops the modes that subjects only inherit, if the registry has reported one for every subject.
fn drop_inherited(modes: &mut BTreeMap<String, String>, subjects: &BTreeSet<String>) {
    let inherited = |subject: &str| modes.get(&qualify_beside(subject, "")).or(modes.get(""));
    if subjects.iter().all(|subject| modes.contains_key(subject)) {
        let same: BTreeSet<_> = subjects.iter().filter(|name| modes.get(*name) == inherited(name)).collect();
        modes.retain(|scope, _| !same.contains(scope));
    }
}

/// Calls `read` for each subject on several threads. Stops at the first failure.
fn in_parallel(subjects: &BTreeSet<String>, read: &(dyn Fn(&str) -> Result<()> + Sync)) -> Result<()> {
    let bar = progress(subjects.len() as u64, "subjects read".to_owned());
    let queue = Mutex::new(subjects.iter());
    let failure = Mutex::new(None::<anyhow::Error>);
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL_REQUESTS {
            scope.spawn(|| {
                while failure.lock().is_none() {
                    let Some(subject) = queue.lock().next() else { break };
                    match read(subject) {
                        Ok(()) => bar.inc(1),
                        Err(error) => *failure.lock() = Some(error),
                    }
                }
            });
        }
    });
    bar.finish_and_clear();
    failure.into_inner().map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Refusal;
    use serde_json::json;
    use ureq::http::StatusCode;

    #[test]
    fn referenced_subjects_are_read_without_being_listed() {
        let get = |path: &str| -> Result<Value> {
            let route: Vec<_> = path.split('?').next().unwrap().split('/').skip(1).collect();
            let status = if route.contains(&"c") { StatusCode::FORBIDDEN } else { StatusCode::NOT_FOUND };
            Ok(match route[..] {
                ["subjects"] => json!(["a"]),
                ["subjects", _, "versions"] => json!([1]),
                ["subjects", name, "versions", _] => {
                    let next = if name == "b" { "c" } else { "b" };
                    json!({ "id": 1, "schema": "{}", "references": [{ "name": "n", "subject": next, "version": 1 }] })
                }
                _ => return Err(Refusal { status, detail: String::new() }.into()),
            })
        };
        let schemas = RegistryReader(&get).read().unwrap().schemas;
        assert_eq!(Vec::from_iter(schemas.into_iter().filter_map(|body| body.subject)), ["a", "b", "c"]);
    }

    #[test]
    fn a_node_is_read_in_pages_unless_a_deletion_moves_its_versions() {
        for deletes in [false, true] {
            let requests = Mutex::new(0);
            let get = |path: &str| -> Result<Value> {
                *requests.lock() += 1;
                let number = |name: &str| path.split_once(name).map(|(_, rest)| rest.split('&').next()?.parse().ok());
                let offset: usize = number("offset=").flatten().unwrap_or(0);
                let limit: usize = number("limit=").flatten().unwrap_or(usize::MAX);
                let first = usize::from(deletes && offset > 0 && path.starts_with("/schemas"));
                let page = (first..600).skip(offset).take(limit).map(|n| format!("s{n:03}"));
                let body = |subject: &str| json!({ "subject": subject, "version": 1, "id": 1, "schema": "{}" });
                let route: Vec<_> = path.split('?').next().unwrap().split('/').skip(1).collect();
                let refused = |status| Err(Refusal { status, detail: String::new() }.into());
                Ok(match route[..] {
                    ["admin", ..] => json!([]),
                    ["schemas"] if limit > 300 => return refused(StatusCode::BAD_REQUEST),
                    ["schemas"] => page.map(|subject| body(&subject)).collect(),
                    ["subjects"] => page.collect(),
                    ["subjects", _, "versions"] => json!([1]),
                    ["subjects", subject, "versions", _] => body(subject),
                    _ => return refused(StatusCode::NOT_FOUND),
                })
            };
            assert_eq!(RegistryReader(&get).read().unwrap().schemas.len(), 600);
            assert_eq!(*requests.lock() < 10, !deletes);
        }
    }

    #[test]
    fn a_server_error_of_the_settings_route_fails_the_export() {
        for (status, is_exported) in [(403, true), (404, true), (501, true), (500, false), (507, false)] {
            let get = |path: &str| -> Result<Value> {
                let status = match path {
                    "/admin/v1/schemas/settings" => StatusCode::from_u16(status).unwrap(),
                    _ if path.starts_with("/subjects?") => return Ok(json!([])),
                    _ => StatusCode::NOT_FOUND,
                };
                Err(Refusal { status, detail: String::new() }.into())
            };
            assert_eq!(RegistryReader(&get).read().is_ok(), is_exported, "status {status}");
        }
    }

    #[test]
    fn a_minimal_registry_is_read_whether_it_caps_lists_or_ignores_offsets() {
        for is_capped in [true, false] {
            let get = |path: &str| -> Result<Value> {
                let offset: usize = path.split_once("offset=").map_or(0, |(_, number)| number.parse().unwrap());
                let page = |all: Value| if is_capped { json!(Vec::from_iter(all.get(offset))) } else { all };
                let route: Vec<_> = path.split('?').next().unwrap().split('/').skip(1).collect();
                Ok(match route[..] {
                    ["subjects"] => page(json!(["a", "b"])),
                    ["subjects", _, "versions"] if path.contains("deleted=true") => page(json!([1, 2, 3])),
                    ["subjects", "a", "versions"] => page(json!([2, 3])),
                    ["subjects", _, "versions", _] => json!({ "id": 1, "schema": "\"int\"", "references": null }),
                    ["mode", ..] => json!({ "mode": "READONLY" }),
                    _ => return Err(Refusal { status: StatusCode::NOT_FOUND, detail: String::new() }.into()),
                })
            };
            let archive = RegistryReader(&get).read().unwrap();
            let deleted: Vec<_> = archive.schemas.iter().map(|body| body.deleted).collect();
            assert_eq!(deleted, [true, false, false, true, true, true]);
            assert_eq!(json!(archive.modes), json!({ "": "READONLY" }));
        }
    }
}
