//! The registry's write requests and their outcomes. A *decision* turns one into records of
//! `_schemas`. Nodes forward a [`Change`] to the leader.

use crate::error::{Code, Result, quoted};
use crate::subject::Subject;
use bytes::Bytes;
use rookery_api::{ImportedSchemas, SchemaBody, SchemaConfig, ScopeSettings};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A write. It changes the subject that it names, and never the target of that subject's alias.
///
/// Repeating a change writes nothing, though a repeated deletion fails with a 404. The exception is
/// the deletion of [`Version::Latest`]: resolve it to a number before the first attempt.
///
/// `WriteMarker` only stores a pending skip of ids. Its outcome is that of an empty import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Change {
    Register { subject: Subject, schema: Box<SchemaBody>, normalize: bool },
    Import { schemas: Vec<SchemaBody>, settings: Vec<ScopeSettings> },
    DeleteVersion { subject: Subject, version: Version, permanent: bool },
    DeleteSubject { subject: Subject, permanent: bool },
    DeleteContext { context: String },
    SetConfig { scope: Subject, config: Box<SchemaConfig> },
    DeleteConfig { scope: Subject },
    SetMode { scope: Subject, mode: Mode, force: bool },
    DeleteMode { scope: Subject },
    WriteMarker,
}

impl Change {
    /// The topic whose share of the memory it may add to.
    pub(crate) fn growing_topic(&self) -> Option<&str> {
        match self {
            Self::Register { subject, .. } => Some(subject.topic()),
            Self::SetConfig { scope, .. } | Self::SetMode { scope, .. } => Some(scope.topic()),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The new or existing version.
    Registered(Box<SchemaBody>),
    Imported(ImportedSchemas),
    DeletedVersion(i32),
    DeletedSubject(Vec<i32>),
    DeletedContext,
    /// The update, or the config that was deleted.
    Config(Box<SchemaConfig>),
    /// The new mode, or the one that was deleted.
    Mode(Mode),
}

/// What a decision depends on, apart from the log.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    pub id_epoch: Uuid,
    /// The writer's metadata offset.
    pub metadata_offset: i64,
    /// The metadata offset at which the writer's process registered.
    pub registered_at: i64,
    /// Whether it registered under the cluster's first controller.
    pub has_run_since_formation: bool,
    pub now_ms: i64,
    pub bytes_max: usize,
    /// Whether the topic that the change adds to exists.
    pub has_topic: bool,
}

/// A record of `_schemas`. Without a value it is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Version {
    Latest,
    Number(i32),
}

impl Version {
    pub fn parse(text: &str) -> Result<Self> {
        match text.trim().parse::<i32>() {
            Ok(number @ 1..) => Ok(Self::Number(number)),
            Ok(-1) => Ok(Self::Latest),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => {
                let message = format!("Invalid version {}: use 'latest' or 1 to {}", quoted(text), i32::MAX);
                Err(Code::InvalidVersion.error(message))
            }
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever the modes of narrower scopes are.
    ReadOnlyOverride,
    Import,
}

impl Mode {
    pub(crate) const ALL: [Self; 4] = [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
        }
    }

    pub fn parse(text: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            Code::InvalidMode.error(format!("Invalid mode {}: use one of {names}", quoted(text)))
        })
    }
}
