//! The records of `_schemas`: Confluent's JSON, which Karapace and Redpanda also write.
//!
//! Registries spell one [`Key`] in different ways: the order of fields varies, and Redpanda adds
//! `seq` and `node`. The log cleaner treats each spelling as a key of its own.
//!
//! Rookery's additions are NOOP records with a value. Their keys have special subjects, so the
//! NOOPs of another registry do not supersede them. They have no extra field: after one such key,
//! Karapace changes the spelling of its own keys, and its tombstones miss the earlier records.

use crate::change::{Mode, Record};
use crate::error::quoted;
use crate::state::{Digest, StoredSchema, StoredVersion, TopicKey};
use crate::subject::Subject;
use bytes::Bytes;
use rookery_api::{SchemaBody, SchemaConfig, SchemaMode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

const KEY_BYTES: usize = 4096;
const VALUE_BYTES: usize = 8 << 20;
const MARKER_SUBJECT: &str = "__rookery_marker";
/// Starts the subject of a pin's key. The id, a colon and the context follow.
const PIN_PREFIX: &str = "__rookery_pin:";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(Subject, i32),
    Config(Subject),
    Mode(Subject),
    Context(Subject),
    Marker,
    /// A context and an id.
    Pin(Subject, i32),
}

/// Where the ids of an `id_epoch` start. That epoch changes whenever records may have been lost.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub id_epoch: Uuid,
    pub time_ms: i64,
    /// The highest id that may have been assigned before, by context.
    pub highest: BTreeMap<String, i32>,
    /// The same limit for the contexts that `highest` does not list.
    pub floor: i32,
    /// The writer's metadata offset when it last skipped ids. Version 0.3.0 ignores this field and
    /// the next.
    #[serde(default)]
    pub metadata_offset: i64,
    /// This marker without the skips after restarts, which cover no ids of another registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign: Option<Box<Marker>>,
}

/// Binds an id to its schema, also after a hard deletion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pin {
    pub digest: Digest,
    /// The ids that its references resolved to, if they are known.
    pub targets: Box<[i32]>,
    /// The topic that holds the pin's memory. Version 0.3.0 ignores this field.
    #[serde(default)]
    pub topic: Option<TopicKey>,
}

/// What a record does to the state.
pub(crate) enum Update {
    Version {
        subject: Subject,
        version: i32,
        deleted: bool,
        schema: Box<StoredSchema>,
    },
    Config(Subject, Box<SchemaConfig>),
    Mode(Subject, Mode),
    Context(Subject),
    Marker(Marker),
    Pin(Subject, i32, Pin),
    Remove(Key),
    /// Soft-deletes the versions up to this one. Only other registries write it.
    DeleteSubject(Subject, i32),
    /// Drops the soft-deleted versions in this scope. Only other registries write it.
    ClearSubject(Subject),
    Nothing,
}

/// The fields of all types of keys.
#[derive(Deserialize)]
pub(crate) struct KeyFields {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
    pub seq: Option<i64>,
    pub node: Option<i64>,
}

fn from_json<T: DeserializeOwned>(bytes: &[u8], bytes_max: usize) -> Result<T, String> {
    if bytes.len() > bytes_max {
        return Err(format!("it exceeds {bytes_max} bytes"));
    }
    serde_json::from_slice(bytes).map_err(|error| format!("invalid JSON: {}", quoted(&error.to_string())))
}

impl KeyFields {
    pub fn decode(key: &[u8]) -> Result<Self, String> {
        from_json(key, KEY_BYTES)
    }

    fn subject(&self) -> Subject {
        Subject::parse(self.subject.as_deref().unwrap_or_default())
    }

    /// `None` for a key that Rookery never writes.
    pub fn key(&self) -> Option<Key> {
        Some(match (self.keytype.as_str(), self.subject.as_deref()) {
            ("SCHEMA", _) => Key::Schema(self.subject(), self.version.filter(|version| *version >= 0)?),
            ("CONFIG", _) => Key::Config(self.subject()),
            ("MODE", _) => Key::Mode(self.subject()),
            ("CONTEXT", _) => Key::Context(Subject::new(self.context.as_deref()?, "")),
            ("NOOP", Some(MARKER_SUBJECT)) => Key::Marker,
            ("NOOP", Some(subject)) => {
                let (id, context) = subject.strip_prefix(PIN_PREFIX)?.split_once(':')?;
                Key::Pin(Subject::new(context, ""), id.parse().ok()?)
            }
            _ => return None,
        })
    }

    /// The effect of a record that has no [`Key`].
    pub fn foreign_update(&self, value: Option<&[u8]>) -> Result<Update, String> {
        match (self.keytype.as_str(), value) {
            ("NOOP", _) | (_, None) => Ok(Update::Nothing),
            ("DELETE_SUBJECT", Some(value)) => {
                let version = from_json::<SchemaBody>(value, VALUE_BYTES)?.version;
                Ok(Update::DeleteSubject(self.subject(), version.unwrap_or(i32::MAX)))
            }
            ("CLEAR_SUBJECT", _) => Ok(Update::ClearSubject(self.subject())),
            _ => Err("the key is incomplete or of an unknown type".to_owned()),
        }
    }
}

/// The value of `subject`, which is null for the global scope.
fn scope_json(scope: &Subject) -> Value {
    json!(Some(scope.to_string()).filter(|text| !text.is_empty()))
}

impl Key {
    /// Rookery's spelling. It must never change, or new tombstones would miss old records.
    pub fn encode(&self) -> Bytes {
        Bytes::from(match self {
            Self::Schema(subject, version) => {
                let subject = json!(subject.to_string());
                format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{version},"magic":1}}"#)
            }
            Self::Config(scope) => format!(r#"{{"keytype":"CONFIG","subject":{},"magic":0}}"#, scope_json(scope)),
            Self::Mode(scope) => format!(r#"{{"keytype":"MODE","subject":{},"magic":0}}"#, scope_json(scope)),
            Self::Context(scope) => {
                format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{},"magic":0}}"#, json!(scope.context()))
            }
            Self::Marker => format!(r#"{{"keytype":"NOOP","subject":"{MARKER_SUBJECT}","magic":0}}"#),
            Self::Pin(scope, id) => {
                let subject = json!(format!("{PIN_PREFIX}{id}:{}", scope.context()));
                format!(r#"{{"keytype":"NOOP","subject":{subject},"magic":0}}"#)
            }
        })
    }

    pub fn update(self, value: Option<&[u8]>) -> Result<Update, String> {
        let Some(value) = value else { return Ok(Update::Remove(self)) };
        Ok(match self {
            Self::Schema(subject, version) => {
                let body: SchemaBody = from_json(value, VALUE_BYTES)?;
                if body.id.is_none_or(|id| id < 0) {
                    return Err("the id is missing or negative".to_owned());
                }
                let deleted = body.deleted;
                let schema = Box::new(StoredSchema::new(subject.context(), body).map_err(|error| error.message)?);
                Update::Version { subject, version, deleted, schema }
            }
            Self::Config(scope) => {
                let mut config: Box<SchemaConfig> = from_json(value, VALUE_BYTES)?;
                strip_record_fields(&mut config);
                Update::Config(scope, config)
            }
            Self::Mode(scope) => {
                let mode = from_json::<SchemaMode>(value, VALUE_BYTES)?.mode;
                Update::Mode(scope, Mode::parse(&mode).map_err(|error| error.message)?)
            }
            Self::Context(scope) => Update::Context(scope),
            Self::Marker => Update::Marker(from_json(value, VALUE_BYTES)?),
            Self::Pin(scope, id) => Update::Pin(scope, id, from_json(value, VALUE_BYTES)?),
        })
    }

    fn with(self, value: Value) -> Record {
        Record { key: self.encode(), value: Some(value.to_string().into()) }
    }
}

/// Removes nulls, and the fields that describe the record instead of the config.
pub(crate) fn strip_record_fields(config: &mut SchemaConfig) {
    config.other.retain(|name, value| !value.is_null() && !matches!(name.as_str(), "subject" | "offset" | "ts"));
}

impl Record {
    pub(crate) fn version(version: &StoredVersion) -> Self {
        let mut value = json!(version.body());
        value["deleted"] = json!(version.deleted);
        Key::Schema(version.subject.clone(), version.version).with(value)
    }

    pub(crate) fn config(scope: &Subject, config: &SchemaConfig) -> Self {
        Key::Config(scope.clone()).with(json!(config))
    }

    pub(crate) fn mode(scope: &Subject, mode: Mode) -> Self {
        Key::Mode(scope.clone()).with(json!({ "mode": mode.name() }))
    }

    pub(crate) fn context(context: &str) -> Self {
        Key::Context(Subject::new(context, "")).with(json!({ "tenant": "default", "context": context }))
    }

    pub(crate) fn marker(marker: &Marker) -> Self {
        Key::Marker.with(json!(marker))
    }

    pub(crate) fn pin(schema: &StoredSchema, targets: Box<[i32]>, subject: &Subject) -> Self {
        let pin = Pin { digest: schema.digest, targets, topic: Some(TopicKey::of(subject)) };
        Key::Pin(Subject::new(schema.context(), ""), schema.id).with(json!(pin))
    }
}
