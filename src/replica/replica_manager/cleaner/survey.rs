//! Decides which logs to clean and in which order, and tracks what keeps a log from being cleaned.
//!
//! A log's *clean offset* is the end of its last pass. Tombstones may be removed only below the
//! *horizon*, which waits for the clean offsets of all replicas.
//!
//! | a log is due when | priority |
//! |---|---|
//! | another replica needs it cleaned, to repair a batch or to advance the horizon | first |
//! | a record is older than `max.compaction.lag.ms` | first |
//! | it has reached `min.cleanable.dirty.ratio`, or tombstones can be removed | by dirty ratio |

use super::Cleaner;
use crate::partition::{Partition, Role};
use rookery_base::backoff::Backoff;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_storage::{CleanerBacklog, CleanerPolicy};
use std::fmt::Display;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// The longest that a follower stays behind its leader's clean offset. On a busy log its own next
/// pass comes first, which saves a pass.
const CATCH_UP_DELAY_MAX: Duration = Duration::from_secs(60);
/// A broker that is away may hold back the horizon this long, or `delete.retention.ms` if that is
/// less. A running one gets their sum, because it may be copying or cleaning a large log.
const HELD_BACK_GRACE: Duration = Duration::from_secs(600);
/// The pause after a failed pass doubles between these bounds.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), RETRY_PAUSE_MAX);

/// A smaller backlog is cleaned within seconds at any rate.
const BEHIND_BYTES_MIN: u64 = 16 << 20;

/// Whether a log has twice the dirty bytes that make a pass due.
fn is_behind(backlog: &CleanerBacklog, min_dirty_ratio: f64) -> bool {
    backlog.dirty_bytes >= BEHIND_BYTES_MIN && backlog.dirty_ratio >= 2.0 * min_dirty_ratio / (1.0 + min_dirty_ratio)
}

/// Why a compacted log keeps records that it should have removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompactionProblem {
    /// The last pass failed with this error.
    Uncleanable(String),
    /// Tombstones or markers wait for the replica on this broker to clean its log.
    HeldBackBy(NodeId),
}

/// Measures how long an offset has been short of a target. A target that moves on is measured only
/// after the earlier one was reached.
#[derive(Default)]
struct Lag {
    target: i64,
    since: Option<Duration>,
}

impl Lag {
    fn update(&mut self, reached: i64, target: i64, now: Duration) -> Option<Duration> {
        if self.since.is_none() || reached >= self.target.min(target) {
            *self = Self { target, since: (reached < target).then_some(now) };
        }
        self.since.map(|since| now.saturating_sub(since))
    }
}

#[derive(Default)]
pub(super) struct TrackedLog {
    is_cleaning: bool,
    /// As of the last survey.
    pub is_behind: bool,
    /// No pass starts before this time.
    paused_until: Duration,
    /// The number of consecutive failed passes.
    failures: u32,
    failure: Option<String>,
    /// The clean offset that a repairing replica waits for.
    pub requested_offset: i64,
    behind_leader: Lag,
    horizon_lag: Lag,
    held_back_by: Option<NodeId>,
}

impl Cleaner {
    /// Checks every compacted log. Returns those that are due, the most urgent last. **Blocks.**
    pub(super) fn survey(&self) -> Vec<Arc<Partition>> {
        let table = self.table.load_full();
        let mut compacted = Vec::new();
        let mut due = Vec::new();
        let mut backlogs = Vec::new();
        // Visit the table one topic at a time, so that a topic without compaction costs one lookup.
        let mut next = table.keys().next().copied();
        while let Some(first) = next {
            let last = TopicIdPartition { partition: i32::MAX, ..first };
            next = table.range((Bound::Excluded(last), Bound::Unbounded)).next().map(|(id, _)| *id);
            let Some(policy) = self.policy(first) else { continue };
            for (_, partition) in table.range(first..=last).filter(|(_, partition)| {
                !matches!(partition.role(), (Role::Offline, _)) && !partition.log().is_being_copied()
            }) {
                compacted.push(partition.id());
                // This fails on a follower. The next survey retries a refused write.
                let _advanced = partition.advance_horizon();
                let _started = partition.start_delete_retention(&policy);
                match partition.cleaner_backlog(&policy) {
                    Ok(backlog) => {
                        self.track(partition.id(), |log| log.is_behind = is_behind(&backlog, policy.min_dirty_ratio));
                        let priority = self.assess(partition, &policy, &backlog);
                        due.extend(priority.map(|priority| (priority, partition.clone())));
                        backlogs.push(backlog);
                    }
                    Err(error) => self.track(partition.id(), |log| log.failure = Some(error.to_string())),
                }
            }
        }
        self.tracked.lock().retain(|id, log| log.is_cleaning || compacted.binary_search(id).is_ok());
        self.publish_gauges(&backlogs);
        due.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        due.into_iter().map(|(_, partition)| partition).collect()
    }

    /// Updates what is tracked about a log. Returns its priority if it should be cleaned now.
    fn assess(&self, partition: &Partition, policy: &CleanerPolicy, backlog: &CleanerBacklog) -> Option<f64> {
        let now = self.context.clock.now();
        let state = partition.compaction_state();
        let clean_offset = state.clean_offset.max(partition.log().offsets().log_start);
        let leader_clean_offset = partition.leader_clean_offset();
        let retention = Duration::from_millis(policy.delete_retention_ms.unsigned_abs());
        let catch_up_delay = (retention / 2).min(CATCH_UP_DELAY_MAX);
        let slowest = partition.least_cleaned_follower().map(|(broker, _)| broker);
        let is_away = |id| !self.table.image.load().cluster.broker(id).is_some_and(|broker| broker.is_active());
        let grace = |id| if is_away(id) { retention.min(HELD_BACK_GRACE) } else { retention + HELD_BACK_GRACE };
        self.track(partition.id(), |log| {
            let held_for = log.horizon_lag.update(state.horizon, backlog.awaited_horizon.unwrap_or(0), now);
            log.held_back_by = slowest.filter(|id| held_for.is_some_and(|held| held >= grace(*id)));
            let behind_for = log.behind_leader.update(clean_offset, leader_clean_offset, now);
            let is_awaited =
                clean_offset < log.requested_offset || behind_for.is_some_and(|behind| behind >= catch_up_delay);
            if !is_awaited && !backlog.is_due {
                log.failure = None;
                return None;
            }
            let priority = f64::from(is_awaited || backlog.overdue_ms > 0) + backlog.dirty_ratio;
            (!log.is_cleaning && now >= log.paused_until).then_some(priority)
        })
    }

    /// Has a log cleaned up to `offset` regardless of its dirty ratio.
    pub fn request(&self, id: TopicIdPartition, offset: i64) {
        self.track(id, |log| log.requested_offset = offset);
        self.signals.cleaner_needed.notify_one();
    }

    pub(super) fn pass_started(&self, id: TopicIdPartition) {
        self.track(id, |log| log.is_cleaning = true);
    }

    /// Records the end of a pass that has no failure to report. A log whose clean offset has not
    /// advanced may still be due, so it waits for one backoff.
    pub(super) fn pass_ended(&self, id: TopicIdPartition, has_advanced: bool) {
        let pause = if has_advanced { Duration::ZERO } else { self.settings().backoff.min(RETRY_PAUSE_MAX) };
        self.track(id, |log| {
            log.is_cleaning = false;
            log.failure = None;
            log.requested_offset = 0;
            log.failures = 0;
            log.paused_until = self.context.clock.now() + pause;
        });
    }

    pub(super) fn pass_failed(&self, id: TopicIdPartition, error: &impl Display) {
        tracing::warn!(partition = %id, %error, "failed to compact the log; retrying later");
        self.track(id, |log| {
            log.is_cleaning = false;
            log.failure = Some(error.to_string());
            log.paused_until = self.context.clock.now() + BACKOFF.delay_after(log.failures);
            log.failures = log.failures.saturating_add(1);
        });
    }

    pub fn problems(&self) -> Vec<(TopicIdPartition, CompactionProblem)> {
        let mut problems = Vec::new();
        for (id, log) in self.tracked.lock().iter() {
            problems.extend(log.failure.clone().map(|error| (*id, CompactionProblem::Uncleanable(error))));
            problems.extend(log.held_back_by.map(|broker| (*id, CompactionProblem::HeldBackBy(broker))));
        }
        problems
    }

    fn track<T>(&self, id: TopicIdPartition, update: impl FnOnce(&mut TrackedLog) -> T) -> T {
        update(self.tracked.lock().entry(id).or_default())
    }

    fn publish_gauges(&self, backlogs: &[CleanerBacklog]) {
        let max = |of: fn(&CleanerBacklog) -> f64| backlogs.iter().map(of).fold(0.0, f64::max);
        let count = |has: fn(&TrackedLog) -> bool| self.tracked.lock().values().filter(|log| has(log)).count() as f64;
        let dirty_bytes: u64 = backlogs.iter().map(|backlog| backlog.dirty_bytes).sum();
        metrics::gauge!("rookery_cleaner_dirty_bytes").set(dirty_bytes as f64);
        metrics::gauge!("rookery_cleaner_max_dirty_ratio").set(max(|backlog| backlog.dirty_ratio));
        metrics::gauge!("rookery_cleaner_max_delay_seconds").set(max(|backlog| backlog.overdue_ms as f64 / 1000.0));
        metrics::gauge!("rookery_cleaner_uncleanable_partitions").set(count(|log| log.failure.is_some()));
        metrics::gauge!("rookery_cleaner_held_back_partitions").set(count(|log| log.held_back_by.is_some()));
    }
}

#[test]
fn a_large_log_is_behind_at_twice_the_dirty_bytes_that_make_it_due() {
    let is_behind_with = |(clean, dirty): (u64, u64)| {
        let dirty_ratio = dirty as f64 / (clean + dirty) as f64;
        is_behind(&CleanerBacklog { dirty_bytes: dirty << 20, dirty_ratio, ..CleanerBacklog::default() }, 0.2)
    };
    assert_eq!([(400, 199), (400, 201), (0, 15), (0, 16)].map(is_behind_with), [false, true, false, true]);
}
