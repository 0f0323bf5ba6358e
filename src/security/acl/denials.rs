//! Counts a node's denials, and logs them at a bounded rate.

use parking_lot::Mutex;
use rookery_base::text::escape;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const RECENT_MAX: usize = 16;
const WINDOW: Duration = Duration::from_secs(60);
const LINES_PER_WINDOW: usize = 200;

#[derive(Default)]
pub(super) struct Denials {
    count: AtomicU64,
    last: Mutex<Option<Instant>>,
    log: Mutex<DenialLog>,
}

#[derive(Default)]
struct DenialLog {
    /// Each with the time when it was logged.
    recent: VecDeque<(String, Instant)>,
    window_end: Option<Instant>,
    lines_left: usize,
}

impl Denials {
    pub fn increment(&self, is_enforced: bool) {
        self.count.fetch_add(1, Ordering::Relaxed);
        *self.last.lock() = Some(Instant::now());
        match is_enforced {
            true => metrics::counter!("rookery_acl_denials_total", "mode" => "enforce").increment(1),
            false => metrics::counter!("rookery_acl_denials_total", "mode" => "log").increment(1),
        }
    }

    /// Logs a denial. Skips one that was logged recently, so a reconnecting client does not hide
    /// the others.
    pub fn log(&self, is_enforced: bool, describe: impl FnOnce() -> String) {
        let now = Instant::now();
        let mut log = self.log.lock();
        if log.window_end.is_none_or(|end| now >= end) {
            log.window_end = Some(now + WINDOW);
            log.lines_left = LINES_PER_WINDOW;
        }
        if log.lines_left == 0 {
            return;
        }
        let denial = escape(&describe()).into_owned();
        if log.recent.iter().any(|(logged, at)| *logged == denial && now < *at + WINDOW) {
            return;
        }
        log.recent.retain(|(logged, _)| *logged != denial);
        if log.recent.len() == RECENT_MAX {
            log.recent.pop_front();
        }
        log.recent.push_back((denial.clone(), now));
        log.lines_left -= 1;
        let is_last = log.lines_left == 0;
        drop(log);
        tracing::info!("{} {denial}", if is_enforced { "denied" } else { "would deny" });
        if is_last {
            tracing::warn!("{LINES_PER_WINDOW} denials in one minute; the rest of that minute is not logged");
        }
    }

    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub fn since_last(&self) -> Option<Duration> {
        self.last.lock().map(|at| at.elapsed())
    }

    pub fn recent(&self) -> Vec<String> {
        self.log.lock().recent.iter().map(|(denial, _)| denial.clone()).collect()
    }
}
