//! Why a broker was not reached, did not answer, or refused.

use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;

/// A cluster without any node would fill the screen.
const FAILURES_TOLD_MAX: usize = 5;

/// Why there is no response that could be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A name without address will hardly get one soon.
    #[error("cannot resolve {address}: {why}")]
    NoAddress {
        /// What was to be resolved.
        address: String,
        /// As the name service says.
        why: String,
    },
    /// There is no connection; in words.
    #[error("{0}")]
    Unreachable(String),
    /// The request may have arrived and may have been carried out; in words.
    #[error("{0}")]
    Interrupted(String),
    /// What is asked for cannot be said in Kafka's protocol, or not to this broker; in words.
    #[error("{0}")]
    Unsayable(String),
    /// The broker answered with an error of Kafka.
    #[error("{}", refusal(*.code, .message.as_deref()))]
    Refused {
        /// Kafka's number.
        code: i16,
        /// What the broker says beside it.
        message: Option<SmolStr>,
    },
    /// One broker after the other was asked.
    #[error("{}", list(.0))]
    All(Vec<ClientError>),
}

impl ClientError {
    /// Kafka's error, if a broker answered with one that is known.
    pub fn kafka(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// Whether another try may help. Of its own errors Kafka says so.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::NoAddress { .. } | Self::Unsayable(_) => false,
            Self::Unreachable(_) | Self::Interrupted(_) => true,
            Self::Refused { .. } => self.kafka().is_some_and(ErrorCode::is_retriable),
            Self::All(failures) => failures.iter().any(Self::is_retriable),
        }
    }

    /// Whether no broker has got the request.
    pub fn is_unsent(&self) -> bool {
        match self {
            Self::NoAddress { .. } | Self::Unreachable(_) | Self::Unsayable(_) => true,
            Self::Interrupted(_) | Self::Refused { .. } => false,
            Self::All(failures) => failures.iter().all(Self::is_unsent),
        }
    }

    /// The error for a response that omits what was requested.
    pub fn nothing_said_of(what: impl std::fmt::Display) -> Self {
        Self::Interrupted(format!("the broker's response omits {what}"))
    }
}

/// `Err` with what the broker said, unless it said that all is well.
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
    let mut told: Vec<String> = failures.iter().take(FAILURES_TOLD_MAX).map(ToString::to_string).collect();
    if failures.len() > told.len() {
        told.push(format!("and {} more", failures.len() - told.len()));
    }
    told.join("; ")
}
