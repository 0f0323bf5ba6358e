//! The one place that maps the error of a failed command to an exit code.
//!
//! Errors keep their types on the way here: `anyhow` can downcast to both an error and its context.

use super::http::Refusal;
use super::tries::{GaveUp, NotThere};
use rookery_base::config::ConfigError;
use rookery_client::ClientError;
use rookery_protocol::error::ErrorCode;
use rookery_remote::RemoteError;
use ureq::http::StatusCode;

/// The exit codes as `rookery --help` lists them.
pub const CODES: &str = "\
Exit codes:
  0  success (also when standard output is closed)
  1  the operation failed or was rejected
  2  invalid arguments or settings
  3  no such topic, partition, group, transactional id, broker, config, mirror, subject or schema
  4  the cluster is unreachable or timed out; a change may still have been applied
  5  `apply --dry-run` found a difference";

/// Invalid arguments that the argument parser cannot detect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct WrongUsage(pub String);

/// The cluster differs from the files of `rookery apply --dry-run`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Drift(pub String);

/// The kinds of failure. Each value is its exit code: see [`CODES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The operation failed or was rejected, and a retry would fail too.
    Refused = 1,
    /// The arguments or settings are invalid.
    Usage = 2,
    /// The named resource does not exist.
    Unknown = 3,
    /// The cluster is unreachable or timed out. A retry may succeed.
    Unreached = 4,
    /// The same command without `--dry-run` would make changes.
    Drift = 5,
}

impl Failure {
    /// Classifies the error of a command.
    pub fn of(error: &anyhow::Error) -> Self {
        if let Some(error) = error.downcast_ref::<ClientError>() {
            return Self::of_client(error);
        }
        if let Some(refusal) = error.downcast_ref::<Refusal>() {
            return Self::of_status(refusal.status);
        }
        match () {
            () if error.is::<ConfigError>() || error.is::<WrongUsage>() => Self::Usage,
            () if error.is::<Drift>() => Self::Drift,
            () if error.is::<NotThere>() => Self::Unknown,
            () if error.is::<GaveUp>() || error.is::<ureq::Error>() => Self::Unreached,
            () if matches!(error.downcast_ref(), Some(RemoteError::Unavailable(_))) => Self::Unreached,
            () => Self::Refused,
        }
    }

    fn of_client(error: &ClientError) -> Self {
        use ErrorCode as E;
        match (error, error.kafka()) {
            // These are retriable in Kafka, because a broker's metadata may lag, so they match
            // first.
            (_, Some(E::UnknownTopicOrPartition | E::UnknownTopicId)) => Self::Unknown,
            (_, Some(E::GroupIdNotFound | E::ResourceNotFound | E::BrokerIdNotRegistered)) => Self::Unknown,
            (ClientError::All(failures), _) => failures.iter().map(Self::of_client).max().unwrap_or(Self::Unreached),
            (ClientError::NoAddress { .. }, _) => Self::Unreached,
            _ if error.is_retriable() => Self::Unreached,
            _ => Self::Refused,
        }
    }

    /// Classifies the status of an admin API response.
    fn of_status(status: StatusCode) -> Self {
        match status {
            StatusCode::NOT_FOUND => Self::Unknown,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => Self::Unreached,
            _ => Self::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;
    use rookery_client::check;

    #[test]
    fn an_error_keeps_its_code_behind_what_is_said_about_it() {
        let refused = |kafka: ErrorCode| check(kafka.code(), None).context("topic t").unwrap_err();
        let unresolved = ClientError::NoAddress { address: "n1:9092".to_owned(), why: "no such name".to_owned() };
        let answered = |status| anyhow::Error::from(Refusal { status, detail: String::new() });
        for (error, failure) in [
            (refused(ErrorCode::TopicAlreadyExists), Failure::Refused),
            (refused(ErrorCode::UnknownTopicOrPartition), Failure::Unknown),
            (refused(ErrorCode::GroupIdNotFound), Failure::Unknown),
            (refused(ErrorCode::RequestTimedOut), Failure::Unreached),
            (ClientError::Invalid("too long".to_owned()).into(), Failure::Refused),
            (ClientError::All(vec![unresolved.clone(), unresolved]).into(), Failure::Unreached),
            (answered(StatusCode::CONFLICT), Failure::Refused),
            (answered(StatusCode::NOT_FOUND), Failure::Unknown),
            (answered(StatusCode::SERVICE_UNAVAILABLE), Failure::Unreached),
            (ureq::Error::HostNotFound.into(), Failure::Unreached),
            (ConfigError::Conflict("both".to_owned()).into(), Failure::Usage),
            (NotThere("there is no topic t".to_owned()).into(), Failure::Unknown),
            (anyhow::anyhow!("something else"), Failure::Refused),
        ] {
            let error = error.context("said on the way");
            assert_eq!(Failure::of(&error), failure, "{error:#}");
        }
    }
}
