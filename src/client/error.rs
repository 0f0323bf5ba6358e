//! Why a broker was not reached, did not respond, or returned an error.

use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;

/// The most failures that a message lists, so that it stays short in a large cluster.
const FAILURES_LISTED_MAX: usize = 5;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A host name does not resolve, which is unlikely to change soon.
    #[error("cannot resolve {address}: {why}")]
    NoAddress {
        /// The `HOST:PORT` that did not resolve.
        address: String,
        /// The resolver's error.
        why: String,
    },
    /// There is no connection.
    #[error("{0}")]
    Unreachable(String),
    /// The request may have arrived and may have been carried out.
    #[error("{0}")]
    Interrupted(String),
    /// The request or the client's settings are invalid for this broker. No retry can help.
    #[error("{0}")]
    Invalid(String),
    /// The broker returned a Kafka error.
    #[error("{}", refusal(*.code, .message.as_deref()))]
    Refused {
        /// The Kafka error code.
        code: i16,
        /// The broker's error message.
        message: Option<SmolStr>,
    },
    /// The error of each broker, if all failed.
    #[error("{}", list(.0))]
    All(Vec<ClientError>),
}

impl ClientError {
    /// Kafka's error, if a broker returned one that is known.
    pub fn kafka(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// Whether a retry may help. Kafka defines that for its own errors.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::NoAddress { .. } | Self::Invalid(_) => false,
            Self::Unreachable(_) | Self::Interrupted(_) => true,
            Self::Refused { .. } => self.kafka().is_some_and(ErrorCode::is_retriable),
            Self::All(failures) => failures.iter().any(Self::is_retriable),
        }
    }

    /// Whether no broker has got the request.
    pub fn is_unsent(&self) -> bool {
        match self {
            Self::NoAddress { .. } | Self::Unreachable(_) | Self::Invalid(_) => true,
            Self::Interrupted(_) | Self::Refused { .. } => false,
            Self::All(failures) => failures.iter().all(Self::is_unsent),
        }
    }

    /// The error for a response that omits what was requested.
    pub fn omitted(what: impl std::fmt::Display) -> Self {
        Self::Interrupted(format!("the broker's response omits {what}"))
    }
}

/// Turns the error code and message of a response into a result.
pub fn check(code: i16, message: Option<&SmolStr>) -> Result<(), ClientError> {
    let message = message.filter(|message| !message.is_empty()).cloned();
    if code == ErrorCode::None.code() { Ok(()) } else { Err(ClientError::Refused { code, message }) }
}

fn refusal(code: i16, message: Option<&str>) -> String {
    match (ErrorCode::from_code(code), message) {
        (error, Some(message)) => format!("{}: {message}", error.map_or("error", ErrorCode::name)),
        (Some(error), None) => format!("{} ({})", error.name(), error.message()),
        (None, None) => format!("error {code}"),
    }
}

fn list(failures: &[ClientError]) -> String {
    let mut listed: Vec<String> = failures.iter().take(FAILURES_LISTED_MAX).map(ToString::to_string).collect();
    if failures.len() > listed.len() {
        listed.push(format!("and {} more", failures.len() - listed.len()));
    }
    listed.join("; ")
}
