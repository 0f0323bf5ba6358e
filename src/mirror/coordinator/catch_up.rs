//! Records when topics last caught up, and stops compacted ones that may have missed tombstones.
//!
//! A source may remove a tombstone or marker `delete.retention.ms` after it was written. A copy is
//! *overdue* if it has not caught up for that long. It then stops as soon as the source is known to
//! have grown. The decision uses the previous observation, so a quick catch-up cannot hide the gap.
//!
//! A slow first copy only gets a finding, because a resync would take just as long.

use super::run::Progress;
use super::{LocalTopic, MirrorRun, notice};
use crate::fetcher::PartitionProgress;
use crate::sync::configs::DELETE_RETENTION;
use parking_lot::Mutex;
use rookery_api::MirrorFinding;
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{CoordinatorChange, StopCause, TopicChange, TopicState};
use std::collections::{BTreeMap, BTreeSet};

/// With a shorter `delete.retention.ms`, every broker restart would stop the topic.
const GRACE_MS_MIN: i64 = 60_000;
const RECORD_INTERVAL_MS_MAX: i64 = 600_000;

#[derive(Default)]
pub(super) struct CatchUp(Mutex<BTreeMap<TopicId, TopicMarks>>);

#[derive(Default)]
struct TopicMarks {
    partitions: BTreeMap<i32, Mark>,
    first_copy_began_ms: Option<i64>,
    is_first_copy_slow: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    caught_up_ms: i64,
    /// The log end before the partition became overdue.
    log_end: i64,
}

#[derive(Clone, Copy)]
struct Reading {
    log_end: i64,
    /// `None` unless the leader fetches from a validated position, like the next field.
    source_end: Option<i64>,
    caught_up_ms: Option<i64>,
    /// Whether the leader has recently appended anything.
    has_copied: bool,
}

impl From<&PartitionProgress> for Reading {
    fn from(progress: &PartitionProgress) -> Self {
        let is_current = progress.is_fetching && progress.is_validated;
        Self {
            log_end: progress.log_end,
            source_end: progress.source_high_watermark.filter(|_| is_current),
            caught_up_ms: progress.caught_up_ms.filter(|_| is_current),
            has_copied: progress.is_fetching && progress.bytes_per_second > 0.0,
        }
    }
}

impl CatchUp {
    /// Returns the changes to commit. `progress` must be newer than `topics`.
    pub fn observe(&self, run: &MirrorRun, topics: &[LocalTopic], progress: &Progress) -> Vec<CoordinatorChange> {
        let image = run.ctx.image();
        let now_ms = run.ctx.clock.wall_ms();
        let mut marks = self.0.lock();
        let mut changes = Vec::new();
        for topic in topics {
            if topic.mirrored.state == TopicState::Resyncing {
                marks.remove(&topic.id);
                continue;
            }
            let retention_ms = run.ctx.config.topic_configs.number(&image, &topic.name, DELETE_RETENTION);
            let grace_ms = if image.is_compacted(&topic.name) { retention_ms.max(GRACE_MS_MIN) } else { i64::MAX };
            let readings =
                topic.partitions().into_iter().map(|(id, _)| topic.progress(id, progress).map(Reading::from));
            let readings: Vec<_> = readings.collect();
            let change =
                marks.entry(topic.id).or_default().decide(topic.mirrored.caught_up_ms, &readings, now_ms, grace_ms);
            changes.extend(change.filter(|_| topic.mirrored.state.is_fetching()).map(|change| topic.change(change)));
        }
        changes
    }

    /// Forgets all other topics, and returns the findings about these.
    pub fn retain(&self, topics: &[LocalTopic]) -> Vec<MirrorFinding> {
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        let mut marks = self.0.lock();
        marks.retain(|id, _| ids.contains(id));
        let slow = topics.iter().filter(|topic| marks.get(&topic.id).is_some_and(|marks| marks.is_first_copy_slow));
        let message = "the first copy has taken longer than delete.retention.ms and may lack tombstones; run `verify`";
        slow.map(|topic| notice("topic", &topic.name, message)).collect()
    }
}

impl TopicMarks {
    /// `readings` has one entry for each partition.
    fn decide(
        &mut self,
        stored_ms: Option<i64>,
        readings: &[Option<Reading>],
        now_ms: i64,
        grace_ms: i64,
    ) -> Option<TopicChange> {
        let caught_up_ms = readings.iter().map(|reading| reading.as_ref()?.caught_up_ms).min().flatten();
        let overdue_before_ms = now_ms.saturating_sub(grace_ms);
        let Some(stored_ms) = stored_ms else {
            self.partitions.clear();
            self.is_first_copy_slow = *self.first_copy_began_ms.get_or_insert(now_ms) < overdue_before_ms;
            return caught_up_ms.map(|at_ms| TopicChange::CaughtUp { at_ms });
        };
        self.first_copy_began_ms = None;
        for (reading, partition) in readings.iter().zip(0..) {
            let Some(reading) = *reading else { continue };
            // After a restart, the fetcher may have caught up before the first observation.
            let first =
                Mark { caught_up_ms: stored_ms, log_end: if reading.has_copied { -1 } else { reading.log_end } };
            let mark = self.partitions.entry(partition).or_insert(first);
            let is_overdue = mark.caught_up_ms < overdue_before_ms;
            // An empty log has no record that a tombstone should have deleted.
            if is_overdue && mark.log_end != 0 && reading.source_end.is_some_and(|end| end > mark.log_end) {
                let message = format!(
                    "partition {partition} was behind for longer than delete.retention.ms, so it may lack tombstones \
                     or transaction markers; run `resync`"
                );
                return Some(TopicChange::Stop { cause: StopCause::TombstonesMissed, message });
            }
            mark.caught_up_ms = mark.caught_up_ms.max(reading.caught_up_ms.unwrap_or(stored_ms));
            if mark.caught_up_ms >= overdue_before_ms {
                mark.log_end = reading.log_end;
            }
        }
        // Aligned intervals put all topics into one command.
        let interval_ms = (grace_ms / 4).min(RECORD_INTERVAL_MS_MAX);
        let at_ms = caught_up_ms.filter(|at_ms| at_ms / interval_ms > stored_ms / interval_ms)?;
        Some(TopicChange::CaughtUp { at_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn caught_up(log_end: i64, at_ms: i64, has_copied: bool) -> Option<Reading> {
        Some(Reading { log_end, source_end: Some(log_end), caught_up_ms: Some(at_ms), has_copied })
    }

    fn stops(marks: &mut TopicMarks, reading: Option<Reading>) -> bool {
        matches!(marks.decide(Some(0), &[reading], 2 * DAY, DAY), Some(TopicChange::Stop { .. }))
    }

    #[test]
    fn the_first_catch_up_is_recorded_at_once_and_later_ones_at_intervals() {
        let mut marks = TopicMarks::default();
        assert!(marks.decide(None, &[caught_up(5, 10, true), None], 10, DAY).is_none());
        let both = [caught_up(5, 30, true), caught_up(5, 20, true)];
        assert!(matches!(marks.decide(None, &both, 30, DAY), Some(TopicChange::CaughtUp { at_ms: 20 })));
        assert!(marks.decide(Some(20), &[caught_up(5, 9000, true); 2], 9000, DAY).is_none());
        assert!(marks.decide(Some(20), &[caught_up(5, 700_000, true); 2], 700_000, DAY).is_some());
    }

    #[test]
    fn a_catch_up_after_a_long_stall_stops_the_topic_only_if_the_source_grew() {
        for (before, after, expected) in [(5, 9, true), (5, 5, false), (0, 9, false)] {
            let mut marks = TopicMarks::default();
            marks.decide(Some(0), &[caught_up(before, 10, true)], 10, DAY);
            // The second decision replaces a command that was lost.
            for _ in 0..2 {
                assert_eq!(stops(&mut marks, caught_up(after, 2 * DAY, true)), expected);
            }
        }
    }

    #[test]
    fn a_restart_does_not_hide_the_stall() {
        assert!(stops(&mut TopicMarks::default(), caught_up(9, 2 * DAY, true)));
        assert!(!stops(&mut TopicMarks::default(), caught_up(5, 2 * DAY, false)));
    }
}
