//! Errors, with the codes of Confluent's REST API.

use rookery_api::RegistryErrorBody;
use rookery_schema::SchemaError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub type Result<T, E = RegistryError> = std::result::Result<T, E>;

/// The value of `error_code`. Its first three digits are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    BadRequest = 400,
    Unauthorized = 401,
    Forbidden = 40301,
    NotFound = 404,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    Incompatible = 409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    ReferenceExists = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    /// There is no leader, or this node cannot catch up with it. The caller may retry.
    Unavailable = 503,
    #[serde(other)]
    Internal = 50001,
}

impl Code {
    pub fn error(self, message: impl Into<String>) -> RegistryError {
        RegistryError { code: self, message: message.into() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct RegistryError {
    pub code: Code,
    pub message: String,
}

impl RegistryError {
    /// The HTTP status.
    pub fn status(&self) -> u16 {
        let code = self.code as u16;
        if code < 1000 { code } else { code / 100 }
    }

    pub fn body(self) -> RegistryErrorBody {
        RegistryErrorBody { error_code: self.code as u32, message: self.message }
    }
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        Code::InvalidSchema.error(format!("Invalid schema: {error}"))
    }
}

/// Untrusted text for a message: quoted, shortened, and without control characters.
pub(crate) fn quoted(text: &str) -> String {
    let start: String = text.chars().take(300).collect();
    format!("'{}{}'", rookery_base::text::escape(&start), if start.len() < text.len() { "…" } else { "" })
}
