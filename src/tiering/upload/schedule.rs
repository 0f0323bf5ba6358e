//! Decides when a partition needs an *attempt*: one round of uploads and retention in the bucket.
//! Does no I/O, and reads no clock. Records are *ready* once they are stable and the topic's
//! configs allow their upload.
//!
//! | the attempt uploads | when |
//! |---|---|
//! | the whole log | a compacted log was cleaned beyond the remote end, or to half the remote size |
//! | all ready records | on a flush, after two intervals, or when local retention waits for them |
//! | full segments | there is one |
//! | no records | retention is due, the log start has moved, or the manifest must be replaced |

use super::attempt::AttemptOutcome;
use super::survey::{SIZE_ERROR, Survey};
use crate::rpc::FlushTarget;
use rookery_base::backoff::Backoff;
use rookery_raft::tiering::ObjectId;
use std::time::Duration;
use tokio::time::Instant;

/// The most segments of one attempt, so that partitions take turns.
pub const SEGMENTS_MAX: u64 = 8;
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), BACKOFF_MAX);
const ARRIVALS_MAX: u64 = 16;

pub struct Limits {
    pub segment_bytes: u64,
    pub interval: Duration,
    pub retention_check: Duration,
}

/// What an attempt uploads.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Plan {
    /// The most new segments, unless a valid pointer needs more.
    pub segments: u64,
    /// Upload the whole log in place of the remote range.
    pub replaces: bool,
    /// Attempts keep failing, so read little from the disk until a PUT has succeeded.
    pub is_cautious: bool,
}

/// The records below `end` that no earlier arrival covers were ready at `since` or later.
struct Arrival {
    end: i64,
    since: Instant,
}

pub struct Schedule {
    pub target: Option<FlushTarget>,
    /// An operator has flushed the records below it, so no copy lag delays them.
    pub requested_end: i64,
    /// A manifest that a reader has found missing or damaged.
    pub damaged_manifest: Option<ObjectId>,
    arrivals: Vec<Arrival>,
    succeeded_at: Instant,
    retry_at: Instant,
    failures: u32,
    /// The excess over `retention.bytes` that was too small to remove a segment.
    excess_left: u64,
    /// The local size at the last replacement.
    replaced_bytes: Option<u64>,
}

impl Schedule {
    pub fn new(now: Instant) -> Self {
        Self {
            target: None,
            requested_end: 0,
            damaged_manifest: None,
            arrivals: Vec::new(),
            succeeded_at: now,
            retry_at: now,
            failures: 0,
            excess_left: 0,
            replaced_bytes: None,
        }
    }

    pub fn flush(&mut self, target: FlushTarget) {
        let other = self.target.unwrap_or(target);
        let log_start = target.log_start.max(other.log_start);
        self.target = Some(FlushTarget { log_start, end: target.end.max(other.end), ..target });
    }

    /// Records when records became ready: about one `Arrival` for each segment that waits.
    pub fn observe(&mut self, survey: &Survey, limits: &Limits, now: Instant) {
        let next = survey.next_offset();
        self.arrivals.retain(|arrival| arrival.end.min(survey.ready_end) > next);
        if survey.ready_end > self.arrivals.last().map_or(next, |last| last.end) {
            let target_count = (2 + survey.ready_bytes / limits.segment_bytes).min(ARRIVALS_MAX);
            let extended = if self.arrivals.len() as u64 >= target_count { self.arrivals.pop() } else { None };
            self.arrivals.push(Arrival { end: survey.ready_end, since: extended.map_or(now, |last| last.since) });
        }
    }

    /// How long the oldest ready record has waited, at most.
    pub fn lag(&self, now: Instant) -> Duration {
        self.arrivals.first().map_or(Duration::ZERO, |first| now - first.since)
    }

    pub fn backs_off(&self, now: Instant) -> bool {
        now < self.retry_at
    }

    pub fn due(&self, survey: &Survey, limits: &Limits, now: Instant) -> Option<Plan> {
        let pointer = survey.pointer.unwrap_or_default();
        let idle = now - self.succeeded_at;
        let segments = self.segments_due(survey, limits, now);
        let mut plan = Plan { segments, replaces: false, is_cautious: self.failures > 1 };
        if survey.compacted && !survey.copy_disabled {
            // The cleaner has used records that the bucket lacks, so new segments alone could miss
            // a tombstone.
            let lacks_basis = survey.cleaner_basis > survey.next_offset();
            let has_shrunk = pointer.bytes / 2 > survey.local_bytes
                && self.replaced_bytes != Some(survey.local_bytes)
                && (segments > 0 || idle >= limits.interval);
            plan.replaces = (lacks_basis || has_shrunk)
                && !survey.lacks_uploaded
                && survey.ready_end >= survey.cleaner_basis.max(pointer.end);
            if lacks_basis && !plan.replaces {
                return None;
            }
        }
        let start_is_due = survey.log_start > pointer.log_start
            && (self.target.is_some_and(|target| target.log_start > pointer.log_start) || idle >= limits.interval * 2);
        let has_expired = survey.expired_before_ms().is_some_and(|before| pointer.oldest_segment_ms < before);
        let retention_is_due = idle >= limits.retention_check
            && pointer.bytes > 0
            && (has_expired || survey.excess_bytes(pointer.bytes) > self.excess_left);
        let is_broken = survey.has_hole()
            || (self.damaged_manifest == Some(pointer.manifest) && idle >= limits.interval.min(BACKOFF_MAX));
        (segments > 0 || plan.replaces || start_is_due || retention_is_due || is_broken).then_some(plan)
    }

    fn segments_due(&self, survey: &Survey, limits: &Limits, now: Instant) -> u64 {
        let next = survey.next_offset();
        if survey.ready_end <= next {
            return 0;
        }
        let lag = self.lag(now);
        let local = survey.local_retention;
        let blocks_retention = local.ms.is_some_and(|ms| lag >= Duration::from_millis(ms))
            || local.bytes.is_some_and(|bytes| survey.bytes_above > bytes);
        let takes_all = self.target.is_some_and(|target| target.end > next)
            || lag >= limits.interval * 2
            || survey.lag_applied.is_some()
            || (blocks_retention && lag.min(now - self.succeeded_at) >= limits.retention_check);
        let full = survey.ready_bytes.saturating_sub(SIZE_ERROR) / limits.segment_bytes;
        if takes_all { SEGMENTS_MAX } else { full.min(SEGMENTS_MAX) }
    }

    /// Records a successful attempt. `began` is the time of `survey`.
    pub fn succeeded(&mut self, survey: &Survey, plan: Plan, written: &AttemptOutcome, began: Instant) {
        if written.pointer.end >= survey.ready_end {
            self.arrivals.iter_mut().for_each(|arrival| arrival.since = arrival.since.max(began));
        }
        if plan.replaces {
            self.replaced_bytes = Some(survey.local_bytes);
        }
        self.succeeded_at = began;
        self.failures = 0;
        self.excess_left = written.excess_left;
        self.damaged_manifest = None;
    }

    /// Records a failed attempt. A long attempt may have read much, so its pause is as long, up to
    /// one interval.
    pub fn failed(&mut self, began: Instant, limits: &Limits, now: Instant) {
        let backoff = BACKOFF.delay_after(self.failures);
        self.retry_at = now + backoff.max(now - began).min(limits.interval);
        self.failures = self.failures.saturating_add(1);
    }
}
