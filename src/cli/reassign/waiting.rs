//! What commands need while they wait for replicas to move: retries, and notices of stalls.

use crate::exit::Failure;
use crate::http::Refusal;
use crate::output::say;
use anyhow::Result;
use indicatif::ProgressBar;
use rookery_api::Move;
use rookery_base::text::escape;
use rookery_client::retry::Retries;
use std::thread::sleep;
use std::time::{Duration, Instant};
use ureq::http::StatusCode;

const RETRY_MAX: Duration = Duration::from_secs(60);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const STALL_NOTICE_INTERVAL: Duration = Duration::from_secs(60);

/// Repeats the first request of a wait while the node responds with 503, as it does after a start.
/// A wrong address still fails at once.
pub fn once_available<T>(request: impl FnMut() -> Result<T>) -> Result<T> {
    let is_unavailable = |error: &anyhow::Error| {
        error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.status == StatusCode::SERVICE_UNAVAILABLE)
    };
    retry(request, is_unavailable)
}

/// Repeats a later request also while the node is unreachable, because it may be restarting.
pub fn across_restarts<T>(request: impl FnMut() -> Result<T>) -> Result<T> {
    retry(request, |error| Failure::of(error) == Failure::Unreached)
}

fn retry<T>(mut request: impl FnMut() -> Result<T>, is_retriable: impl Fn(&anyhow::Error) -> bool) -> Result<T> {
    let mut retries = Retries::new(RETRY_MAX);
    loop {
        match request() {
            Err(error) if is_retriable(&error) => sleep(retries.next_backoff().ok_or(error)?),
            result => return result,
        }
    }
}

/// One line for each stalled reassignment in a list.
pub fn stalls(moves: &[Move]) -> Vec<String> {
    let line = |m: &Move| Some(format!("{}-{} is stalled: {}", m.topic, m.partition, escape(m.stalled.as_ref()?)));
    moves.iter().filter_map(line).collect()
}

/// Prints the first stall, at most once a minute.
pub struct StallNotices {
    next_check: Instant,
}

impl StallNotices {
    pub fn new() -> Self {
        Self { next_check: Instant::now() }
    }

    /// Calls `stalls` only when a check is due.
    pub fn show(&mut self, bar: &ProgressBar, stalls: impl FnOnce() -> Vec<String>) {
        if Instant::now() < self.next_check {
            return;
        }
        let stalls = stalls();
        let notice = match stalls.as_slice() {
            [] => {
                self.next_check = Instant::now() + STALL_CHECK_INTERVAL;
                return;
            }
            [only] => only.clone(),
            [first, others @ ..] => format!("{first}; `rookery reassign status` lists {} more", others.len()),
        };
        bar.suspend(|| say(notice));
        self.next_check = Instant::now() + STALL_NOTICE_INTERVAL;
    }
}
