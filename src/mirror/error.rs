//! The error of every operation on a mirror.

use rookery_base::text::escape;
use rookery_broker::ChannelError;
use rookery_client::ClientError;
use rookery_protocol::error::ErrorCode;
use rookery_raft::controller::ControllerError;
use rookery_raft::schemas::SCHEMAS_TOPIC;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

const MESSAGE_CHARS_MAX: usize = 600;

/// Why an operation on a mirror failed. Each message is complete, and contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MirrorError {
    /// The request or a setting is wrong, or the other cluster cannot serve it.
    #[error("{0}")]
    Invalid(String),
    /// There is no such mirror, topic or verification.
    #[error("{0}")]
    NotFound(String),
    /// A broker or the controller did not respond. The request may have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// A broker of either cluster returned an error code.
    #[error("{message}")]
    Refused { code: i16, message: String },
    /// This cluster's controller refused a command.
    #[error(transparent)]
    Controller(ControllerError),
}

impl MirrorError {
    pub(crate) fn unknown_mirror(name: &str) -> Self {
        Self::NotFound(format!("there is no mirror named {}", printable(name)))
    }

    pub fn invalid(why: String) -> Self {
        Self::Invalid(printable(why))
    }

    /// The error code that a broker returned.
    pub fn kafka(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// Whether a retry may succeed without an operator's action.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Unavailable(_)) || self.kafka().is_some_and(ErrorCode::is_retriable)
    }
}

impl From<ClientError> for MirrorError {
    fn from(error: ClientError) -> Self {
        let message = printable(&error);
        match error {
            ClientError::Refused { code, .. } => Self::Refused { code, message },
            ClientError::Invalid(_) => Self::Invalid(message),
            _ => Self::Unavailable(message),
        }
    }
}

impl From<ErrorCode> for MirrorError {
    fn from(error: ErrorCode) -> Self {
        ClientError::Refused { code: error.code(), message: None }.into()
    }
}

impl From<ChannelError> for MirrorError {
    fn from(error: ChannelError) -> Self {
        match error {
            ChannelError::Refused(ControllerError::NotReady(_)) | ChannelError::TimedOut(_) => {
                Self::Unavailable(error.to_string())
            }
            ChannelError::Refused(error) => Self::Controller(error),
        }
    }
}

/// The remedy if the source denies fetches of a topic.
pub fn read_remedy(topic: &str) -> &'static str {
    if topic == SCHEMAS_TOPIC {
        "schemas are not copied until you run `rookery acl allow USER read --topic _schemas` on the source for the \
         mirror's user; a wildcard or prefix is enough only for a user who may describe every topic"
    } else {
        "allow the mirror's user Read on the source's topic"
    }
}

/// Escapes and shortens text that a source may have chosen.
pub fn printable(text: impl Display) -> String {
    let start: String = text.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
    escape(&start).into_owned()
}
