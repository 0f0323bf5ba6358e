//! The retry policy of the command line and the HTTP API: which errors, how often and how long.
//!
//! One attempt finds its broker, sends the request and checks the error codes in the response. So
//! a retry follows a leader or a coordinator that has moved. The timeout cancels no attempt; it
//! only prevents the next one.

use super::ClientError;
use futures_util::future::BoxFuture;
use rookery_base::backoff::Backoff;
use rookery_protocol::error::ErrorCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between attempts, up to Kafka's default `retry.backoff.ms`.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
/// The retry timeout of a view that can report a partition as unknown instead.
pub const VIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts one attempt. A trait object, so that the loop is compiled once for each result type.
pub type Attempt<'a, T> = dyn Fn() -> BoxFuture<'a, Result<T, ClientError>> + Sync + 'a;

/// After which errors a request is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// After every retriable error: the request reads, or has the same result when applied twice.
    Idempotent,
    /// Only after an error that proves that the request had no effect.
    IfNotApplied,
    /// Only if the broker responds but does not lead the partition yet, or any more. For
    /// idempotent requests that must not wait for an offline partition.
    IfLeaderChanges,
}

impl Repeat {
    /// Whether to retry after `error`. `topic_exists` is the caller's evidence that a broker which
    /// does not know the topic has stale metadata. Without it, a missing topic fails at once.
    pub fn allows(self, error: &ClientError, topic_exists: bool) -> bool {
        use ErrorCode as E;
        match (self, error.kafka()) {
            (_, Some(E::UnknownTopicOrPartition | E::UnknownTopicId)) => topic_exists,
            (Self::Idempotent, _) => error.is_retriable(),
            (Self::IfNotApplied, None) => error.is_retriable() && error.is_unsent(),
            // NOT_COORDINATOR, NOT_CONTROLLER and their like can follow a write that commits later.
            (Self::IfNotApplied, Some(code)) => {
                matches!(code, E::CoordinatorLoadInProgress | E::LeaderNotAvailable | E::ThrottlingQuotaExceeded)
            }
            (Self::IfLeaderChanges, code) => matches!(code, Some(E::NotLeaderOrFollower | E::OffsetNotAvailable)),
        }
    }
}

/// The timeout and the backoff of one operation.
pub struct Retries {
    began: Instant,
    timeout: Duration,
    backoff: Backoff,
}

impl Retries {
    /// The timeout starts now. Zero allows one attempt.
    pub fn new(timeout: Duration) -> Self {
        Self { began: Instant::now(), timeout, backoff: BACKOFF }
    }

    pub fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// The time to wait before the next attempt; `None` after the timeout.
    pub fn next_backoff(&mut self) -> Option<Duration> {
        let backoff = self.backoff.next_delay().min(self.remaining());
        (!backoff.is_zero()).then_some(backoff)
    }

    /// Waits until the next attempt is due. Returns false after the timeout.
    pub async fn back_off(&mut self) -> bool {
        let Some(backoff) = self.next_backoff() else { return false };
        sleep(backoff).await;
        true
    }

    /// Returns the first success, the first error that `may_retry` rejects, or the last error.
    pub async fn run<T>(
        mut self,
        may_retry: &(dyn Fn(&ClientError) -> bool + Sync),
        attempt: &Attempt<'_, T>,
    ) -> Result<T, ClientError> {
        loop {
            let error = match attempt().await {
                Err(error) if may_retry(&error) => error,
                result => return result,
            };
            if !self.back_off().await {
                return Err(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check;
    use ErrorCode as E;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const ALL: [Repeat; 3] = [Repeat::Idempotent, Repeat::IfNotApplied, Repeat::IfLeaderChanges];

    fn refused(code: ErrorCode) -> ClientError {
        check(code.code(), None).unwrap_err()
    }

    #[test]
    fn only_an_idempotent_request_is_repeated_after_an_unknown_outcome() {
        let unsent = ClientError::Unreachable(String::new());
        let lost = ClientError::Interrupted(String::new());
        for (error, expected) in [
            (unsent.clone(), [true, true, false]),
            (lost.clone(), [true, false, false]),
            (ClientError::All(vec![unsent, lost]), [true, false, false]),
            (refused(E::RequestTimedOut), [true, false, false]),
            (refused(E::NotCoordinator), [true, false, false]),
            (refused(E::CoordinatorLoadInProgress), [true, true, false]),
            (refused(E::LeaderNotAvailable), [true, true, false]),
            (refused(E::NotLeaderOrFollower), [true, false, true]),
            (refused(E::TopicAuthorizationFailed), [false; 3]),
            (ClientError::Invalid(String::new()), [false; 3]),
        ] {
            assert_eq!(ALL.map(|repeat| repeat.allows(&error, true)), expected, "{error:?}");
        }
    }

    #[test]
    fn an_unknown_topic_is_retried_only_if_it_is_known_to_exist() {
        for exists in [false, true] {
            assert_eq!(ALL.map(|repeat| repeat.allows(&refused(E::UnknownTopicOrPartition), exists)), [exists; 3]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_end_with_a_success_a_lasting_error_or_the_timeout() {
        for (timeout_ms, later, expected, took_ms) in [
            (1000, E::None, E::None, 20),
            (1000, E::InvalidRequest, E::InvalidRequest, 20),
            (1000, E::CoordinatorLoadInProgress, E::CoordinatorLoadInProgress, 1000),
            (0, E::None, E::NotCoordinator, 0),
        ] {
            let attempts = AtomicUsize::new(0);
            let next = || if attempts.fetch_add(1, Ordering::Relaxed) == 0 { E::NotCoordinator } else { later };
            let began = Instant::now();
            let result = Retries::new(Duration::from_millis(timeout_ms))
                .run(&ClientError::is_retriable, &|| Box::pin(async { check(next().code(), None) }))
                .await;
            assert_eq!((result, began.elapsed().as_millis()), (check(expected.code(), None), took_ms));
        }
    }
}
