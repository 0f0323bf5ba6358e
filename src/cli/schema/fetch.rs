//! Fetches a schema with all that it references, and parses it.

use super::{LATEST, version_path};
use crate::client::KafkaClient;
use crate::http::HttpAddress;
use anyhow::{Context, Result, ensure};
use rookery_api::{SchemaBody, SchemaReference};
use rookery_raft::schemas::CONTEXT_NAME;
use rookery_schema::limits::{REFERENCES, RESOLVED_BYTES};
use rookery_schema::{Format, Reference, Schema, Strictness};
use std::collections::BTreeSet;

pub fn format_of(body: &SchemaBody) -> Result<Format> {
    let name = body.schema_type.as_deref().unwrap_or("AVRO");
    Format::from_name(name).with_context(|| format!("unknown schema type {name}"))
}

/// The topic's schema context. Empty for the default context, and if the user may not read the
/// topic's configs.
pub async fn topic_context(client: &mut KafkaClient, topic: &str) -> String {
    let name = client.topic_config(topic, CONTEXT_NAME).await.ok().flatten();
    name.as_deref().filter(|name| *name != "default").unwrap_or_default().to_owned()
}

/// Fetches the schema at `path`. The subjects of its references are qualified with their contexts.
pub fn body(http: &HttpAddress, path: &str) -> Result<SchemaBody> {
    Ok(http.get_with::<SchemaBody>(path, &[("referenceFormat", "qualified".to_owned())])?.body)
}

pub fn parse(http: &HttpAddress, root: &SchemaBody) -> Result<Schema> {
    let mut found = FetchedReferences::default();
    found.add(http, &root.references)?;
    let references: Vec<_> = found.texts.iter().map(|(name, text)| Reference { name, text }).collect();
    Ok(Schema::parse(format_of(root)?, &root.schema, &references, Strictness::Stored)?)
}

#[derive(Default)]
struct FetchedReferences {
    seen: BTreeSet<SchemaReference>,
    /// Names and texts, each after those that it uses.
    texts: Vec<(String, String)>,
    bytes: usize,
}

impl FetchedReferences {
    /// Fetches `references` recursively. [`REFERENCES`] also bounds the recursion.
    fn add(&mut self, http: &HttpAddress, references: &[SchemaReference]) -> Result<()> {
        for reference in references {
            if self.seen.insert(reference.clone()) {
                let used = referenced(http, &reference.subject, reference.version)?;
                self.bytes += used.schema.len();
                ensure!(self.seen.len() <= REFERENCES && self.bytes <= RESOLVED_BYTES, "too many references");
                self.add(http, &used.references)?;
                let entry = (reference.name.clone(), used.schema);
                if !self.texts.contains(&entry) {
                    self.texts.push(entry);
                }
            }
        }
        Ok(())
    }
}

/// Fetches a referenced version. It is boxed, to keep the frames of the recursion small.
fn referenced(http: &HttpAddress, subject: &str, version: i32) -> Result<Box<SchemaBody>> {
    let version = if version == LATEST { "latest".to_owned() } else { version.to_string() };
    let found = body(http, &version_path(subject, &version));
    found.map(Box::new).with_context(|| format!("reference to version {version} of subject {subject}"))
}
