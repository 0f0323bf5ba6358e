//! [`LagTracker`]: how far a mirrored partition is behind, and how fast it copies. No I/O.
//!
//! The tracker samples the source's high watermark. Once the local one has reached a sample, the
//! copy is complete up to that sample's time. Record timestamps, which producers choose, only give
//! an estimate until then. Times are those of `Clock::now`.

use std::collections::VecDeque;
use std::time::Duration;

const SAMPLES_MAX: usize = 32;
/// A caught-up partition has no lag while its last sample is younger. It spans several long polls.
const FRESH_FOR: Duration = Duration::from_secs(2);
const RATE_WINDOW_SECONDS: f64 = 5.0;

#[derive(Clone, Copy)]
struct Sample {
    at: Duration,
    source_end: i64,
}

/// An exponentially weighted average.
#[derive(Default)]
pub struct Rate {
    began: Option<Duration>,
    updated: Duration,
    sum: f64,
}

impl Rate {
    fn add(&mut self, amount: f64, now: Duration) {
        self.began.get_or_insert(now);
        self.sum = self.sum * weight(now.saturating_sub(self.updated)) + amount;
        self.updated = now;
    }

    pub fn per_second(&self, now: Duration) -> f64 {
        let age = now.saturating_sub(self.began.unwrap_or(now)).max(Duration::from_secs(1));
        let rate = self.sum * weight(now.saturating_sub(self.updated)) / (RATE_WINDOW_SECONDS * (1.0 - weight(age)));
        if rate < 0.001 { 0.0 } else { rate }
    }
}

fn weight(age: Duration) -> f64 {
    (-age.as_secs_f64() / RATE_WINDOW_SECONDS).exp()
}

#[derive(Default)]
pub struct LagTracker {
    pub is_validated: bool,
    pub error: Option<String>,
    pub source_start: Option<i64>,
    pub source_end: Option<i64>,
    /// All that the source had at this time is committed here.
    pub complete_at: Option<Duration>,
    pub bytes: Rate,
    pub records: Rate,
    pub source_records: Rate,
    /// The samples that the local high watermark has not reached. Ascending in both fields.
    samples: VecDeque<Sample>,
    first_sample_at: Option<Duration>,
    last_timestamp_ms: Option<i64>,
    empty_at: Option<Duration>,
}

impl LagTracker {
    /// Records the high watermark from a request that was sent `at`.
    pub fn sample(&mut self, source_end: i64, at: Duration) {
        let growth = source_end - self.source_end.replace(source_end).unwrap_or(source_end);
        self.source_records.add(growth.max(0) as f64, at);
        if self.first_sample_at.is_none() {
            self.first_sample_at = Some(at);
            self.bytes.add(0.0, at);
            self.records.add(0.0, at);
        }
        while self.samples.back().is_some_and(|last| last.source_end >= source_end) {
            self.samples.pop_back();
        }
        // Drops the sample whose neighbours are closest in time, which costs the least precision.
        if self.samples.len() == SAMPLES_MAX {
            let span = |index: &usize| self.samples[index + 1].at.saturating_sub(self.samples[index - 1].at);
            let densest = (1..SAMPLES_MAX - 1).min_by_key(span).unwrap_or(1);
            self.samples.remove(densest);
        }
        self.samples.push_back(Sample { at, source_end });
    }

    pub fn appended(&mut self, bytes: usize, offsets: i64, timestamp_ms: i64, now: Duration) {
        self.bytes.add(bytes as f64, now);
        self.records.add(offsets as f64, now);
        self.last_timestamp_ms = self.last_timestamp_ms.max((timestamp_ms > 0).then_some(timestamp_ms));
    }

    /// Advances `complete_at` to the newest sample that the local high watermark has reached.
    pub fn committed(&mut self, high_watermark: i64) {
        while self.samples.front().is_some_and(|first| first.source_end <= high_watermark) {
            self.complete_at = self.samples.pop_front().map(|sample| sample.at);
        }
    }

    /// For how long the log may have lacked a tombstone: the time since it was last complete or
    /// empty. `stored_ms` is the topic's last catch-up in the metadata. A first copy has none, and
    /// is never behind.
    pub fn time_behind(&mut self, log_end: i64, stored_ms: Option<i64>, now: Duration, wall_ms: i64) -> Duration {
        if log_end == 0 {
            self.empty_at = Some(now);
        }
        let own = self.complete_at.max(self.empty_at).map_or(Duration::MAX, |at| now.saturating_sub(at));
        stored_ms.map_or(Duration::ZERO, |stored_ms| age(stored_ms, wall_ms).min(own))
    }

    pub fn lag(&self, now: Duration, wall_ms: i64) -> Option<Duration> {
        let Some(complete_at) = self.complete_at else {
            let by_timestamp = self.last_timestamp_ms.map(|timestamp| age(timestamp, wall_ms));
            return Some(now.saturating_sub(self.first_sample_at?).max(by_timestamp.unwrap_or_default()));
        };
        let lag = now.saturating_sub(complete_at);
        let is_current = self.is_validated && self.samples.is_empty() && lag < FRESH_FOR;
        Some(if is_current { Duration::ZERO } else { lag })
    }
}

pub fn age(timestamp_ms: i64, wall_ms: i64) -> Duration {
    Duration::from_millis(wall_ms.saturating_sub(timestamp_ms).try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Duration {
        Duration::from_secs(seconds as u64)
    }

    #[test]
    fn an_idle_partition_has_no_lag_until_the_source_falls_silent() {
        let mut tracker = LagTracker { is_validated: true, ..Default::default() };
        assert_eq!(tracker.lag(at(9), 0), None);
        tracker.sample(5, at(10));
        tracker.committed(5);
        assert_eq!(tracker.lag(at(11), 0), Some(at(0)));
        assert_eq!(tracker.lag(at(70), 0), Some(at(60)));
    }

    #[test]
    fn a_copy_that_stays_behind_reports_its_delay_with_bounded_samples() {
        let mut tracker = LagTracker::default();
        for second in 0..=1000 {
            tracker.sample(second * 10, at(second));
            tracker.committed((second - 200) * 10);
            assert!(tracker.samples.len() <= SAMPLES_MAX);
        }
        assert!((at(200)..at(230)).contains(&tracker.lag(at(1000), 0).unwrap()));
        assert!((9.0..12.0).contains(&tracker.source_records.per_second(at(1000))));
    }

    #[test]
    fn a_new_leader_inherits_a_stall_unless_its_log_is_empty_or_complete() {
        let mut tracker = LagTracker::default();
        assert_eq!(tracker.time_behind(5, Some(0), at(1), 900_000), at(900));
        assert_eq!(tracker.time_behind(5, None, at(1), 900_000), at(0));
        tracker.sample(5, at(1));
        tracker.committed(5);
        assert_eq!(tracker.time_behind(5, Some(0), at(3), 902_000), at(2));

        let mut empty = LagTracker::default();
        assert_eq!(empty.time_behind(0, Some(0), at(1), 900_000), at(0));
        assert_eq!(empty.time_behind(5, Some(0), at(3), 902_000), at(2));
    }

    #[test]
    fn a_first_copy_is_as_old_as_its_newest_record() {
        let mut tracker = LagTracker::default();
        tracker.sample(100, at(1));
        tracker.appended(1000, 10, 400_000, at(2));
        tracker.committed(10);
        assert_eq!((tracker.lag(at(3), 1_000_000), tracker.complete_at), (Some(at(600)), None));
    }
}
