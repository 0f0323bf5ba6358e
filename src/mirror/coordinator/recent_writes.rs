//! Delays a topic's *promotion* (its planned move to this cluster) while the source may still have
//! a producer. It applies to topics that cannot be *fenced*, that is, closed to writes on the
//! source.
//!
//! A partition is idle once this coordinator has seen the same end on the source for
//! [`IDLE_PERIOD`]. A growth within that period is a write, whatever the records' timestamps are.
//! Those count only until the coordinator has watched the partition for the whole period, because
//! producers choose them.

use super::fence::{Step, Steps};
use super::obstacles::{Obstacles, offset_of};
use super::run::Progress;
use super::{LocalTopic, MirrorRun, partitions_of};
use crate::remote::OffsetKind;
use parking_lot::Mutex;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::mirror::TopicState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const IDLE_PERIOD: Duration = Duration::from_secs(10 * 60);

#[derive(Default)]
pub(super) struct RecentWrites(Mutex<BTreeMap<TopicIdPartition, SeenEnd>>);

/// The highest high watermark of a source partition. A leader's report may have an older one.
struct SeenEnd {
    offset: i64,
    since: Instant,
    has_grown: bool,
}

impl RecentWrites {
    /// Records the source's ends that the leaders report. `topics` are all that are mirrored.
    pub fn observe(&self, topics: &[LocalTopic], progress: &Progress) {
        // A resync may continue with a shorter log.
        let is_comparable = |topic: &&LocalTopic| topic.mirrored.state != TopicState::Resyncing;
        let ids: BTreeSet<TopicId> = topics.iter().filter(is_comparable).map(|topic| topic.id).collect();
        let now = Instant::now();
        for (id, report) in progress {
            if let Some(end) = report.source_high_watermark {
                self.record(*id, end, now);
            }
        }
        self.0.lock().retain(|id, _| ids.contains(&id.topic_id));
    }

    /// Returns whether the partition was written recently, if its ends show that.
    fn record(&self, id: TopicIdPartition, offset: i64, now: Instant) -> Option<bool> {
        let mut ends = self.0.lock();
        let seen = ends.entry(id).or_insert(SeenEnd { offset, since: now, has_grown: false });
        if offset > seen.offset {
            *seen = SeenEnd { offset, since: now, has_grown: true };
        }
        if now.duration_since(seen.since) >= IDLE_PERIOD { Some(false) } else { seen.has_grown.then_some(true) }
    }

    /// Reads the source's current ends for the topics that cannot be fenced.
    pub async fn obstacles(&self, run: &MirrorRun, topics: &[LocalTopic], steps: &Steps) -> Obstacles {
        let cause = |topic: &LocalTopic| match steps.get(&topic.id) {
            Some(Ok(Step::Unfenceable(cause))) => Some(*cause),
            _ => None,
        };
        let topics = Vec::from_iter(topics.iter().filter(|topic| cause(topic).is_some()).cloned());
        let partitions = partitions_of(&topics);
        let ends = run.source.offsets(&partitions, OffsetKind::HighWatermark).await;
        let since = OffsetKind::Since((run.ctx.clock.wall_ms() - IDLE_PERIOD.as_millis() as i64).max(0));
        let first_recent = run.source.offsets_at_known_leaders(&partitions, since).await;
        let now = Instant::now();
        Obstacles::of(&topics, |topic| {
            let mut is_written = false;
            for (id, named) in topic.partitions() {
                is_written |= match self.record(id, offset_of(&named, &ends)?, now) {
                    Some(has_grown) => has_grown,
                    None => offset_of(&named, &first_recent)? >= 0,
                };
            }
            cause(topic).filter(|_| is_written).map_or(Ok(()), |cause| Err(waiting_for(cause)))
        })
    }
}

fn waiting_for(cause: &str) -> String {
    format!(
        "{} minutes without a write to the source's topic, which cannot be fenced ({cause}); once all its producers \
         have stopped, promote with --no-fence",
        IDLE_PERIOD.as_secs() / 60
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growth_is_recent_for_the_idle_period_and_a_first_or_older_end_is_no_growth() {
        let writes = RecentWrites::default();
        let id = TopicIdPartition { topic_id: TopicId::NONE, partition: 0 };
        let start = Instant::now();
        for (minutes, end, expected) in [
            (0, 5, None),
            (9, 4, None),
            (10, 5, Some(false)),
            (11, 6, Some(true)),
            (20, 6, Some(true)),
            (21, 6, Some(false)),
        ] {
            assert_eq!(writes.record(id, end, start + Duration::from_secs(60 * minutes)), expected, "{minutes}");
        }
    }
}
