//! Applies the client's retry policy to the errors of commands, and reports why they wait.

use super::output::say;
use anyhow::Result;
use rookery_client::ClientError;
use rookery_client::retry::Retries;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Retries are reported only after this long, so a short wait such as an election prints nothing.
const QUIET: Duration = Duration::from_millis(500);
/// The minimum time between two messages about retries.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A named resource does not exist, and a retry would not help. The command ends with a distinct
/// exit code ([`super::exit`]).
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotThere(pub String);

/// An error that a retry would repeat.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotRetriable(pub String);

/// The context of the last error after retries have timed out, with the timeout in seconds.
#[derive(Debug, thiserror::Error)]
#[error("timed out after {0} s")]
pub struct GaveUp(u64);

/// Whether a retry would repeat the error.
pub fn is_permanent(error: &anyhow::Error) -> bool {
    let is_final = error.is::<NotRetriable>() || error.is::<NotThere>();
    is_final || error.downcast_ref::<ClientError>().is_some_and(|error| !error.is_retriable())
}

/// The attempts of one operation that keeps failing.
pub struct Tries {
    patience: Duration,
    retries: Retries,
    reported: Option<(String, Instant)>,
}

impl Tries {
    /// Allows retries for `patience`, starting now.
    pub fn new(patience: Duration) -> Self {
        Self { patience, retries: Retries::new(patience), reported: None }
    }

    /// Handles a failed attempt: waits for the backoff, or returns the error if it is not retriable
    /// or the time is up.
    pub async fn failed(&mut self, error: anyhow::Error) -> Result<()> {
        if is_permanent(&error) {
            return Err(error);
        }
        let Some(backoff) = self.retries.next_backoff() else {
            return Err(error.context(GaveUp(self.patience.as_secs())));
        };
        let left = self.retries.remaining();
        if self.patience.saturating_sub(left) >= QUIET {
            self.report(format!("{error:#}"), left);
        }
        sleep(backoff).await;
        Ok(())
    }

    fn report(&mut self, why: String, left: Duration) {
        if self.reported.as_ref().is_some_and(|(reported, at)| *reported == why || at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        say(format_args!("{why}; retrying for {} s", left.as_secs().max(1)));
        self.reported = Some((why, Instant::now()));
    }
}
