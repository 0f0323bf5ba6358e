//! Writes the versions of an import, and restores every id that has no other schema here.
//!
//! A node imports all versions of a request or none, so a refused request is halved until the
//! refused version is known. If only its number is taken, as when a producer has registered a lost
//! schema again, it gets a number that neither registry uses. It is then soft-deleted, so that its
//! id is served and valid without becoming the subject's latest version. References follow it.

use super::archive::with_retries;
use super::{LATEST, if_present, qualify, qualify_beside, status_of, version_path, versions_path};
use crate::http::{CHANGE_MAX, HttpAddress, Typed};
use crate::output::{counted, progress, say};
use anyhow::{Context, Result};
use rookery_api::{ImportedSchemas, SchemaBody};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Well below the node's limit for a request. A larger version is sent alone.
const BATCH_BYTES: usize = 256 << 10;
/// What references add to a version's part of a batch. The node parses them again for each version.
const REFERENCES_BYTES: usize = BATCH_BYTES / 16;

/// A qualified subject, and a version number of the source.
type VersionKey = (String, i32);
/// The reason for each version that is not imported.
type Refused = BTreeMap<VersionKey, String>;

fn key(body: &SchemaBody) -> VersionKey {
    (qualify("", body.subject.as_deref().unwrap_or_default()), body.version.unwrap_or_default())
}

pub fn post_import(http: &HttpAddress, request: &Value) -> Result<ImportedSchemas> {
    // The HTTP client would indent it, which multiplies the size of nested metadata.
    let compact = serde_json::value::to_raw_value(request)?;
    Ok(Typed::<ImportedSchemas>::parse(with_retries(&|| http.post("/admin/v1/schemas/import", &compact, CHANGE_MAX))?)?
        .body)
}

/// In `versions`, each follows those that it references.
pub fn write_versions(http: &HttpAddress, mut versions: &[&SchemaBody]) -> Result<(ImportedSchemas, Refused)> {
    let bar = progress(versions.len() as u64, "versions written".to_owned());
    let mut writer = VersionWriter {
        http,
        source: versions.iter().map(|body| (key(body), *body)).collect(),
        total: ImportedSchemas::default(),
        renumbered: BTreeMap::new(),
        refused: Refused::new(),
    };
    while !versions.is_empty() {
        let mut bytes = 0;
        let fitting = versions.iter().take_while(|body| {
            bytes += json!(body).to_string().len() + if body.references.is_empty() { 0 } else { REFERENCES_BYTES };
            bytes <= BATCH_BYTES
        });
        let (batch, rest) = versions.split_at(fitting.count().max(1));
        writer
            .write(batch)
            .with_context(|| format!("stopped with {} imported", counted(writer.total.imported, "version")))?;
        bar.inc(batch.len() as u64);
        versions = rest;
    }
    bar.finish_and_clear();
    Ok((writer.total, writer.refused))
}

struct VersionWriter<'a> {
    http: &'a HttpAddress,
    source: BTreeMap<VersionKey, &'a SchemaBody>,
    total: ImportedSchemas,
    /// The number that a reference must have here.
    renumbered: BTreeMap<VersionKey, i32>,
    refused: Refused,
}

impl VersionWriter<'_> {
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
            self.refused.insert(key(body), reason);
            return Ok(());
        }
        batch.chunks(batch.len().div_ceil(2)).try_for_each(|half| self.write(half))
    }

    /// Returns the reason if the node refuses the versions.
    fn send(&mut self, bodies: &[SchemaBody]) -> Result<Option<String>> {
        let done = match post_import(self.http, &json!({ "schemas": bodies })) {
            Err(error) if matches!(status_of(&error), Some(409 | 413 | 422)) => return Ok(Some(format!("{error:#}"))),
            response => response?,
        };
        self.total.imported += done.imported;
        self.total.unchanged += done.unchanged;
        Ok(None)
    }

    /// Sends a refused version with another number, if its own has another id. Returns the reason
    /// if it stays refused.
    fn renumber(&mut self, body: &SchemaBody, reason: String) -> Result<Option<String>> {
        let (subject, taken) = key(body);
        let stored = |number: i32| self.get::<SchemaBody>(&version_path(&subject, &number.to_string()));
        // With an alias here, the response is a version of another subject.
        let holder = stored(taken)?.filter(|holder| holder.id != body.id && key(holder).0 == subject);
        let Some(holder) = holder else { return Ok(Some(reason)) };
        let numbers = self.get::<Vec<i32>>(&format!("{}?deleted=true", versions_path(&subject)))?.unwrap_or_default();
        let mut earlier = None;
        for number in numbers.iter().rev() {
            if stored(*number)?.is_some_and(|other| other.id == body.id) {
                earlier = Some(*number);
                break;
            }
        }
        let highest = numbers.into_iter().chain(self.source_versions(&subject).filter_map(|it| it.version)).max();
        let number = earlier.unwrap_or(highest.unwrap_or(taken).saturating_add(1));
        let deleted = !self.get::<Vec<i32>>(&versions_path(&subject))?.unwrap_or_default().contains(&number);
        if let Some(reason) = self.send(&[SchemaBody { version: Some(number), deleted, ..body.clone() }])? {
            return Ok(Some(reason));
        }
        let id = body.id.unwrap_or_default();
        let state = if deleted { "soft-deleted " } else { "" };
        say(format_args!("version {taken} of subject {subject} is taken, so id {id} is its {state}version {number}"));
        if holder.schema != body.schema || holder.references != body.references {
            self.renumbered.insert((subject, taken), number);
        }
        Ok(None)
    }

    /// Fails if a reference names a refused version, whose number may have another schema here.
    fn with_local_references(&self, body: &SchemaBody) -> Result<SchemaBody, String> {
        let mut body = body.clone();
        let (referrer, _) = key(&body);
        for reference in &mut body.references {
            let subject = qualify_beside(&referrer, &reference.subject);
            let latest = self.source_versions(&subject).rfind(|it| !it.deleted).and_then(|it| it.version);
            let target = (subject, latest.filter(|_| reference.version == LATEST).unwrap_or(reference.version));
            if self.refused.contains_key(&target) {
                return Err(format!("it references version {} of subject {}", target.1, target.0));
            }
            reference.version = self.renumbered.get(&target).copied().unwrap_or(reference.version);
        }
        Ok(body)
    }

    fn source_versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = &SchemaBody> {
        self.source.range((subject.to_owned(), 0)..=(subject.to_owned(), i32::MAX)).map(|(_, body)| *body)
    }

    /// `None` if it does not exist, or if its subject or number is invalid.
    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        match if_present(with_retries(&|| Ok(self.http.get::<Value>(path)?.json))) {
            Err(error) if status_of(&error) == Some(422) => Ok(None),
            found => Ok(found?.map(serde_json::from_value).transpose()?),
        }
    }
}
