//! Writes the schema versions of `rookery schema import`. Each keeps its id, unless that id has
//! another schema in this cluster.
//!
//! A node imports all versions of a request or none, so a refused request is halved until the
//! refused version is known. If only its number is taken, as when a producer has registered a lost
//! schema again, it gets a number that neither registry uses. It is then soft-deleted, so that its
//! id is served and valid without becoming the subject's latest version. References follow it.

use super::archive::{RegistryReader, with_retries};
use super::import_report::{ImportReport, RefusedVersion, RenumberedVersion};
use super::import_target::ImportTarget;
use super::{LATEST, if_present, qualify, qualify_beside, setting_path, status_of, version_path, versions_path};
use crate::output::progress;
use anyhow::Result;
use rookery_api::{SchemaBody, SchemaConfig};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Well below the node's limit for a request. A larger version is sent alone.
const BATCH_BYTES: usize = 256 << 10;
/// What references add to a version's part of a batch. The node parses them again for each version.
const REFERENCES_BYTES: usize = BATCH_BYTES / 16;

/// A qualified subject, and a version number of the source.
pub type VersionKey = (String, i32);

pub fn key(body: &SchemaBody) -> VersionKey {
    (qualify("", body.subject.as_deref().unwrap_or_default()), body.version.unwrap_or_default())
}

/// Sends `versions` in batches. Each must follow those that it references.
pub fn write_versions(
    target: &mut ImportTarget<'_>,
    mut versions: &[&SchemaBody],
    report: &mut ImportReport,
) -> Result<()> {
    let bar = progress(versions.len() as u64, "versions sent".to_owned());
    let mut writer = VersionWriter {
        target,
        report,
        source: versions.iter().map(|body| (key(body), *body)).collect(),
        renumbered: BTreeMap::new(),
        refused: BTreeSet::new(),
    };
    while !versions.is_empty() {
        let mut bytes = 0;
        let fitting = versions.iter().take_while(|body| {
            bytes += json!(body).to_string().len() + if body.references.is_empty() { 0 } else { REFERENCES_BYTES };
            bytes <= BATCH_BYTES
        });
        let (batch, rest) = versions.split_at(fitting.count().max(1));
        writer.write(batch)?;
        bar.inc(batch.len() as u64);
        versions = rest;
    }
    bar.finish_and_clear();
    Ok(())
}

struct VersionWriter<'a, 'http> {
    target: &'a mut ImportTarget<'http>,
    report: &'a mut ImportReport,
    source: BTreeMap<VersionKey, &'a SchemaBody>,
    /// For a version whose number is taken: the number that has its text here.
    renumbered: BTreeMap<VersionKey, i32>,
    refused: BTreeSet<VersionKey>,
}

impl VersionWriter<'_, '_> {
    fn write(&mut self, batch: &[&SchemaBody]) -> Result<()> {
        let bodies: Result<Vec<_>, String> = batch.iter().map(|body| self.with_local_references(body)).collect();
        let refusal = match bodies {
            Err(reason) => Some(reason),
            Ok(bodies) => match (self.send(&bodies)?, &bodies[..]) {
                (Some(reason), [body]) => self.renumber(body, reason)?,
                (refusal, _) => refusal,
            },
        };
        let Some(reason) = refusal else { return Ok(()) };
        if let [body] = batch {
            let (subject, version) = key(body);
            self.report.refused.push(RefusedVersion { subject, version, id: body.id.unwrap_or_default(), reason });
            self.refused.insert(key(body));
            return Ok(());
        }
        batch.chunks(batch.len().div_ceil(2)).try_for_each(|half| self.write(half))
    }

    /// Sends the versions, and returns the reason if the node refuses them.
    fn send(&mut self, bodies: &[SchemaBody]) -> Result<Option<String>> {
        let done = match self.target.send_versions(bodies)? {
            Ok(done) => done,
            Err(reason) => return Ok(Some(reason)),
        };
        self.report.imported += done.imported;
        self.report.unchanged += done.unchanged;
        Ok(None)
    }

    /// Sends a refused version with another number, if its own has another id. Returns the reason
    /// if it stays refused.
    fn renumber(&mut self, body: &SchemaBody, reason: String) -> Result<Option<String>> {
        let (subject, taken) = key(body);
        let hidden = self.hidden_versions(&subject)?;
        let holder = match &hidden {
            Some(versions) => versions.iter().find(|it| it.version == Some(taken)).cloned(),
            None => self.get::<SchemaBody>(&version_path(&subject, &taken.to_string()))?,
        };
        let Some(holder) = holder.filter(|holder| holder.id != body.id) else { return Ok(Some(reason)) };
        let format = |body: &SchemaBody| body.schema_type.clone().filter(|name| name != "AVRO");
        // The taken number has the same schema under another id, so references can keep it.
        if format(&holder) == format(body) && holder.schema == body.schema && holder.references == body.references {
            self.renumbered.insert(key(body), taken);
        }
        let stored = hidden.map_or_else(|| self.versions_down_to(&subject, body.id), Ok)?;
        let previewed = self.target.dry_run.iter().flat_map(|dry_run| dry_run.versions(&subject));
        let local: Vec<_> = stored.iter().chain(previewed).collect();
        // A version that already has this id, as after an earlier import, keeps its number.
        let earlier = local.iter().filter(|it| it.id == body.id).max_by_key(|it| it.version);
        let highest = local.iter().copied().chain(self.source_versions(&subject)).filter_map(|it| it.version).max();
        let new_version = earlier.and_then(|it| it.version).unwrap_or(highest.unwrap_or(taken).saturating_add(1));
        let deleted = earlier.is_none_or(|it| it.deleted);
        if let Some(reason) = self.send(&[SchemaBody { version: Some(new_version), deleted, ..body.clone() }])? {
            return Ok(Some(reason));
        }
        self.renumbered.entry(key(body)).or_insert(new_version);
        let id = body.id.unwrap_or_default();
        self.report.renumbered.push(RenumberedVersion { subject, version: taken, id, new_version, deleted });
        Ok(None)
    }

    /// The versions of a subject that has an alias here, or `None` if it has no alias.
    fn hidden_versions(&self, subject: &str) -> Result<Option<Vec<SchemaBody>>> {
        let alias = self.get::<SchemaConfig>(&setting_path("config", subject))?.and_then(|config| config.alias);
        let http = self.target.http;
        let read = |_| RegistryReader(&|path| Ok(http.get::<Value>(path)?.json)).hidden_versions(subject);
        alias.filter(|alias| !alias.is_empty()).map(read).transpose()
    }

    /// The versions here, from the highest one down to the first that has `id`.
    fn versions_down_to(&self, subject: &str, id: Option<i32>) -> Result<Vec<SchemaBody>> {
        let all = self.get::<Vec<i32>>(&format!("{}?deleted=true", versions_path(subject)))?.unwrap_or_default();
        let live = self.get::<BTreeSet<i32>>(&versions_path(subject))?.unwrap_or_default();
        let mut versions = Vec::new();
        for number in all.iter().rev() {
            let found = self.get::<SchemaBody>(&version_path(subject, &number.to_string()))?;
            versions.extend(found.map(|body| SchemaBody { deleted: !live.contains(number), ..body }));
            if versions.last().is_some_and(|last| last.id == id) {
                break;
            }
        }
        Ok(versions)
    }

    /// The version with its references renumbered for this cluster. Fails if a reference names a
    /// refused version, unless its number has the same text here.
    fn with_local_references(&self, body: &SchemaBody) -> Result<SchemaBody, String> {
        let mut body = body.clone();
        let (referrer, _) = key(&body);
        for reference in &mut body.references {
            let subject = qualify_beside(&referrer, &reference.subject);
            let latest = self.source_versions(&subject).rfind(|it| !it.deleted).and_then(|it| it.version);
            let target = (subject, latest.filter(|_| reference.version == LATEST).unwrap_or(reference.version));
            if self.refused.contains(&target) && !self.renumbered.contains_key(&target) {
                return Err(format!("it references version {} of subject {}", target.1, target.0));
            }
            reference.version = self.renumbered.get(&target).copied().unwrap_or(target.1);
        }
        Ok(body)
    }

    fn source_versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = &SchemaBody> {
        self.source.range((subject.to_owned(), 0)..=(subject.to_owned(), i32::MAX)).map(|(_, body)| *body)
    }

    /// Reads an item of this registry. `None` if it does not exist, or if its subject or number is
    /// invalid.
    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        match if_present(with_retries(&|| Ok(self.target.http.get::<Value>(path)?.json))) {
            Err(error) if status_of(&error) == Some(422) => Ok(None),
            found => Ok(found?.map(serde_json::from_value).transpose()?),
        }
    }
}
