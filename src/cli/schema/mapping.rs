//! Gives a copied key or value the id that its schema has in the cluster that `produce` writes to.
//!
//! An id means something only in the registry that assigned it, so the subject selects the schema.
//! A subject that is named after the source topic stands for the one named after the destination,
//! if that exists. The versions are tried with the source's number first, and then newest first.
//! The first that fits the decoded JSON is taken. No schema is registered.

use super::{fetch, if_present, qualify, split_context, versions_path};
use crate::address::ClusterAddress;
use crate::http::HttpAddress;
use crate::output::say;
use crate::producer::NewRecord;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use rookery_api::DecodedData;
use rookery_schema::Schema;
use rookery_schema::wire::{Framed, Part, frame};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const VERSIONS_TRIED_MAX: usize = 100;
const CACHE_BYTES: usize = 128 << 20;
/// The charge for a cache entry, beyond its subject and its schema.
const ENTRY_BYTES: usize = 4 << 10;

pub struct SubjectMapper {
    http: HttpAddress,
    topic: String,
    context: String,
    /// The versions of each subject; none if it does not exist.
    versions: BTreeMap<String, Vec<i32>>,
    schemas: BTreeMap<(String, i32), RegisteredSchema>,
    cache_bytes: usize,
    has_warned: bool,
}

struct RegisteredSchema {
    id: i32,
    schema: Schema,
}

impl RegisteredSchema {
    /// The id with its message indexes, and the payload. A payload that already means this JSON is
    /// kept, because other bytes would be another key, and could lose unknown Protobuf fields.
    fn encode(&self, original: Option<Framed<'_>>, json: &str, message: Option<&str>) -> Result<[Vec<u8>; 2]> {
        let message = self.schema.message_indexes(message)?;
        let stored = original.and_then(|framed| framed.body(self.schema.format()).ok()).map(|body| body.payload);
        let payload = match stored.filter(|payload| self.schema.decode(&message, payload).is_ok_and(|it| it == json)) {
            Some(payload) => payload.to_vec(),
            None => self.schema.encode(&message, json)?,
        };
        Ok([frame(self.id, &message, &[]), payload])
    }
}

impl SubjectMapper {
    /// For records that are written to `topic`.
    pub async fn new(topic: &str, cluster: &ClusterAddress, http: HttpAddress) -> Self {
        Self {
            http,
            topic: topic.to_owned(),
            context: fetch::topic_context(&mut cluster.clone().client(), topic).await,
            versions: BTreeMap::new(),
            schemas: BTreeMap::new(),
            cache_bytes: 0,
            has_warned: false,
        }
    }

    /// Rewrites one part of a record from `source_topic`, if it was decoded and is not null. Blocks
    /// on the registry for each new subject and version.
    pub fn map(&mut self, record: &mut NewRecord, part: Part, source_topic: &str, decoded: &DecodedData) -> Result<()> {
        if decoded.error.is_some() && !std::mem::replace(&mut self.has_warned, true) {
            say("warning: keys and values that were not decoded keep the schema ids of their source");
        }
        let (Some(subject), Some(json), Some(original)) =
            (&decoded.subject, &decoded.json, record.part_mut(part).cloned())
        else {
            return Ok(());
        };
        if self.cache_bytes > CACHE_BYTES {
            self.versions.clear();
            self.schemas.clear();
            self.cache_bytes = 0;
        }
        let header = record.headers.iter().rposition(|header| header.key.as_str() == part.header());
        let header_id = header.and_then(|index| record.headers[index].value.clone());
        let framed = Framed::read(&original, header_id.as_deref());
        let (subject, mut versions) = self.destination(source_topic, subject)?;
        versions.sort_unstable_by_key(|version| (Some(*version) != decoded.schema_version, Reverse(*version)));
        let mut first_failure = None;
        for version in versions.into_iter().take(VERSIONS_TRIED_MAX) {
            match self.schema(&subject, version)?.encode(framed, json, decoded.message.as_deref()) {
                Ok([id, payload]) => {
                    let data: Bytes = match header.filter(|_| header_id.is_some()) {
                        Some(index) => {
                            record.headers[index].value = Some(id.into());
                            payload.into()
                        }
                        None => [id, payload].concat().into(),
                    };
                    *record.part_mut(part).expect("the part is not null") = data;
                    return Ok(());
                }
                Err(error) => _ = first_failure.get_or_insert_with(|| format!("version {version}: {error:#}")),
            }
        }
        bail!("the {} fits no version of subject {subject} ({})", part.name(), first_failure.unwrap_or_default())
    }

    /// The subject that stands for `subject` of the source, and its versions.
    fn destination(&mut self, source_topic: &str, subject: &str) -> Result<(String, Vec<i32>)> {
        let name = split_context(subject).1;
        let suffix = name.strip_prefix(source_topic).filter(|suffix| suffix.starts_with('-'));
        let renamed = suffix.map(|suffix| format!("{}{suffix}", self.topic));
        let mut candidates: Vec<_> =
            renamed.as_deref().into_iter().chain([name]).map(|name| qualify(&self.context, name)).collect();
        candidates.dedup();
        for subject in &candidates {
            if !self.versions.contains_key(subject) {
                let found = if_present(self.http.get::<Vec<i32>>(&versions_path(subject)));
                let found = found.with_context(|| format!("subject {subject}"))?;
                self.cache_bytes += ENTRY_BYTES + subject.len();
                self.versions.insert(subject.clone(), found.map(|found| found.body).unwrap_or_default());
            }
            if !self.versions[subject].is_empty() {
                return Ok((subject.clone(), self.versions[subject].clone()));
            }
        }
        bail!(
            "this cluster has no subject {}: register the schema, or pass --schema or --key-schema",
            candidates.join(" or ")
        )
    }

    fn schema(&mut self, subject: &str, version: i32) -> Result<&RegisteredSchema> {
        let key = (subject.to_owned(), version);
        if !self.schemas.contains_key(&key) {
            let what = || format!("version {version} of subject {subject}");
            let body = fetch::body(&self.http, &format!("{}/{version}", versions_path(subject))).with_context(what)?;
            let schema = fetch::parse(&self.http, &body).with_context(what)?;
            self.cache_bytes += ENTRY_BYTES + schema.memory_bytes();
            self.schemas
                .insert(key.clone(), RegisteredSchema { id: body.id.context("the response has no id")?, schema });
        }
        Ok(&self.schemas[&key])
    }
}
