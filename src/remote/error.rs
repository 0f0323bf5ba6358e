//! Failures of the bucket. Their texts appear in logs and health, and contain no credentials.

use object_store::RetryError;
use std::error::Error;
use std::fmt::Display;

const CAUSE_CHARACTERS_MAX: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error("object {key} is missing from the bucket")]
    Missing { key: String },
    #[error("object {key} is damaged: {reason}")]
    Damaged { key: String, reason: String },
    /// A create-only write found other content.
    #[error("object {key} already exists")]
    Exists { key: String },
    #[error("the bucket denied access: {0}")]
    Denied(String),
    /// A write that fails this way may have been applied, or may be applied later.
    #[error("the bucket is unavailable: {0}")]
    Unavailable(String),
    /// The settings, the owner or the cluster's state do not allow the operation.
    #[error("{0}")]
    Refused(String),
    #[error("the restore point was encrypted with another key than remote.storage.restore.key")]
    WrongKey,
}

impl RemoteError {
    pub fn damaged(key: impl Into<String>, reason: impl Display) -> Self {
        Self::Damaged { key: key.into(), reason: reason.to_string() }
    }

    pub(crate) fn from_store(key: &str, error: &object_store::Error) -> Self {
        let mut innermost: &(dyn Error + 'static) = error;
        let mut request = None;
        while let Some(source) = innermost.source() {
            request = request.or(source.downcast_ref::<RetryError>());
            innermost = source;
        }
        let status = request.and_then(RetryError::status);
        // The rest of a response can repeat the signed headers, including a session token.
        let body = request.and_then(RetryError::body).unwrap_or_default();
        let code = element(body, "Code").unwrap_or_default();
        let cause = printable(&match status {
            Some(status) => format!("{status} {code} {}", element(body, "Message").unwrap_or_default()),
            None if request.is_some() => innermost.to_string(),
            None => error.to_string(),
        });
        let status = status.map(|status| status.as_u16());
        let io_kind = innermost.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        // The library does not export the type of the second error.
        if status == Some(416) || innermost.to_string().starts_with("Wanted range starting at") {
            return Self::damaged(key, "it is truncated");
        }
        match error {
            _ if matches!(code, "NoSuchBucket" | "ContainerNotFound") => {
                Self::Refused(format!("the bucket does not exist: {cause}"))
            }
            object_store::Error::NotFound { .. } => Self::Missing { key: key.to_owned() },
            object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }
                if code != "ConditionalRequestConflict" =>
            {
                Self::Exists { key: key.to_owned() }
            }
            _ if matches!(status, Some(401 | 403))
                || matches!(code, "ExpiredToken" | "InvalidToken")
                || io_kind == Some(std::io::ErrorKind::PermissionDenied) =>
            {
                Self::Denied(cause)
            }
            _ => Self::Unavailable(cause),
        }
    }
}

/// Turns a missing or damaged object, which no retry changes, into `None`.
pub fn intact<T>(result: Result<T, RemoteError>) -> Result<Option<T>, RemoteError> {
    match result {
        Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => Ok(None),
        result => result.map(Some),
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split(['<', '\n']).next()
}

/// One bounded line without the queries of URLs, which can hold a SAS token.
pub(crate) fn printable(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().filter_map(|word| word.split('?').next()).collect();
    words.join(" ").chars().filter(|c| !c.is_control()).take(CAUSE_CHARACTERS_MAX).collect()
}
