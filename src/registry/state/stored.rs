//! A stored schema, its identity, and the versions that use it.

use super::contract::Contract;
use crate::error::{Code, Result, quoted};
use crate::subject::Subject;
use md5::{Digest as _, Md5};
use rookery_api::{SchemaBody, SchemaReference};
use rookery_schema::Format;
use serde_json::Value;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// An MD5. Its known attacks need control of both inputs, so none can match another's schema.
pub(crate) type Digest = Uuid;

pub(crate) fn digest(bytes: &[u8]) -> Digest {
    finish(Md5::new_with_prefix(bytes))
}

fn finish(hasher: Md5) -> Digest {
    Uuid::from_bytes(hasher.finalize().into())
}

/// The schema of an id. It is immutable, and its text may be invalid.
#[derive(Debug)]
pub struct StoredSchema {
    pub id: i32,
    pub format: Format,
    pub text: Box<str>,
    pub references: Box<[SchemaReference]>,
    pub(super) context: Arc<str>,
    /// As JSON text, which is much smaller than a tree.
    metadata: Option<Box<str>>,
    rule_set: Option<Box<str>>,
    pub(crate) guid: Uuid,
    /// The identity: format, text, references, metadata and rules. The log stores it for
    /// hard-deleted ids, so its computation must never change.
    pub(crate) digest: Digest,
    /// The digests of the canonical and the normalized text; `None` if the text does not parse.
    pub(crate) forms: [OnceLock<Option<Digest>>; 2],
    /// The state's generation in which a check last parsed it, or `u64::MAX`.
    pub(crate) parsed_in: AtomicU64,
}

impl StoredSchema {
    /// Builds the schema from a request or a record, without parsing its text.
    ///
    /// Without a GUID in `body`, it is an MD5 of text, references, metadata and rules. Confluent
    /// does not publish the layout of the last three, so with them its GUID may differ.
    pub(crate) fn new(context: &str, body: SchemaBody) -> Result<Self> {
        let name = body.schema_type.as_deref().filter(|name| !name.is_empty()).unwrap_or(Format::Avro.name());
        let format = Format::from_name(name).ok_or_else(|| {
            Code::InvalidSchema.error(format!("Invalid schema type {}: use AVRO, PROTOBUF or JSON", quoted(name)))
        })?;
        let contract = Contract::new(body.metadata, body.rule_set);
        let to_text = |value: Value| value.to_string().into_boxed_str();
        let metadata = contract.metadata.map(to_text);
        let rule_set = contract.rule_set.map(to_text);

        let mut guid = Md5::new_with_prefix(&body.schema);
        let mut identity = guid.clone();
        // UTF-8 never contains this separator.
        let mut identify = |part: &str| {
            identity.update([0xff_u8]);
            identity.update(part);
        };
        identify(format.name());
        for reference in &body.references {
            guid.update(&reference.name);
            guid.update(&reference.subject);
            guid.update(reference.version.to_be_bytes());
            identify(&reference.name);
            identify(&format!("{} {}", Subject::parse_in(context, &reference.subject), reference.version));
        }
        for part in [&metadata, &rule_set] {
            guid.update(part.as_deref().unwrap_or_default());
            identify(part.as_deref().unwrap_or_default());
        }
        Ok(Self {
            id: body.id.unwrap_or_default(),
            format,
            text: body.schema.into(),
            references: body.references.into(),
            context: context.into(),
            metadata,
            rule_set,
            guid: body.guid.and_then(|text| Uuid::parse_str(&text).ok()).unwrap_or_else(|| finish(guid)),
            digest: finish(identity),
            forms: Default::default(),
            parsed_in: AtomicU64::new(u64::MAX),
        })
    }

    pub fn context(&self) -> &str {
        &self.context
    }

    pub fn guid(&self) -> Uuid {
        self.guid
    }

    /// The schema as a response body, without a subject and a version. As in Confluent's responses,
    /// Avro has no `schemaType`.
    pub fn body(&self) -> SchemaBody {
        let Contract { metadata, rule_set } = self.contract();
        SchemaBody {
            id: Some(self.id),
            guid: Some(self.guid.to_string()),
            schema_type: (self.format != Format::Avro).then(|| self.format.name().to_owned()),
            references: self.references.to_vec(),
            metadata,
            rule_set,
            schema: self.text.to_string(),
            ..SchemaBody::default()
        }
    }

    pub(crate) fn contract(&self) -> Contract {
        let parse = |text: &str| serde_json::from_str::<Value>(text).ok();
        Contract {
            metadata: self.metadata.as_deref().and_then(parse),
            rule_set: self.rule_set.as_deref().and_then(parse),
        }
    }

    /// The subject and version of one of its references.
    pub(crate) fn target(&self, reference: &SchemaReference) -> (Subject, i32) {
        (Subject::parse_in(&self.context, &reference.subject), reference.version)
    }

    /// The estimated heap of the schema and its index entries.
    pub(super) fn bytes(&self) -> usize {
        let contract: usize = self.metadata.iter().chain(&self.rule_set).map(|text| text.len()).sum();
        let references: usize = self.references.iter().map(|to| 96 + to.name.len() + to.subject.len()).sum();
        420 + self.text.len() + contract + references
    }
}

#[derive(Clone, Debug)]
pub struct StoredVersion {
    pub subject: Subject,
    pub version: i32,
    /// Soft-deleted.
    pub deleted: bool,
    pub schema: Arc<StoredSchema>,
}

impl StoredVersion {
    pub fn body(&self) -> SchemaBody {
        let subject = Some(self.subject.to_string());
        SchemaBody { subject, version: Some(self.version), deleted: self.deleted, ..self.schema.body() }
    }

    pub(crate) fn key(&self) -> (Subject, i32) {
        (self.subject.clone(), self.version)
    }

    /// The estimated heap of the version's index entries, without the schema.
    pub(super) fn bytes(&self) -> usize {
        let entry = 200 + self.subject.context().len();
        320 + self.schema.references.iter().map(|reference| entry + reference.subject.len()).sum::<usize>()
    }
}

/// Whether a query returns soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    Exclude,
    Include,
    Only,
}

impl Deleted {
    /// From the parameters `deleted` and `deletedOnly`.
    pub fn new(deleted: bool, deleted_only: bool) -> Self {
        match (deleted, deleted_only) {
            (_, true) => Self::Only,
            (true, false) => Self::Include,
            (false, false) => Self::Exclude,
        }
    }

    pub(super) fn admits(self, is_deleted: bool) -> bool {
        self == Self::Include || is_deleted == (self == Self::Only)
    }
}
