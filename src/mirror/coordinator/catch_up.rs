//! Records when mirrored topics last caught up with their source, so that a new leader knows how
//! old its copy is.
//!
//! A first copy that is slow enough to miss tombstones only gets a *finding* (a message in the
//! mirror's status), because copying the topic again would take just as long.

use super::run::Progress;
use super::{LocalTopic, MirrorRun, notice};
use crate::fetcher::tombstone_grace_ms;
use parking_lot::Mutex;
use rookery_api::MirrorFinding;
use rookery_raft::ids::TopicId;
use rookery_raft::mirror::{CoordinatorChange, TopicChange, TopicState};
use std::collections::{BTreeMap, BTreeSet};

const RECORD_INTERVAL_MS_MAX: i64 = 600_000;

/// The progress of each topic's first copy.
#[derive(Default)]
pub(super) struct CatchUp(Mutex<BTreeMap<TopicId, FirstCopy>>);

#[derive(Default)]
struct FirstCopy {
    began_ms: Option<i64>,
    is_slow: bool,
}

impl CatchUp {
    /// Returns the changes to commit. `progress` must be newer than `topics`.
    pub fn observe(&self, run: &MirrorRun, topics: &[LocalTopic], progress: &Progress) -> Vec<CoordinatorChange> {
        let image = run.ctx.image();
        let now_ms = run.ctx.clock.wall_ms();
        let mut copies = self.0.lock();
        let mut changes = Vec::new();
        for topic in topics {
            if topic.mirrored.state == TopicState::Resyncing {
                copies.remove(&topic.id);
                continue;
            }
            let grace_ms = tombstone_grace_ms(&run.ctx, &image, &topic.name);
            let stored_ms = topic.mirrored.caught_up_ms;
            let first = copies.entry(topic.id).or_default();
            match stored_ms {
                None => first.is_slow = *first.began_ms.get_or_insert(now_ms) < now_ms.saturating_sub(grace_ms),
                Some(_) => first.began_ms = None,
            }
            let times = topic.partitions().into_iter().map(|(id, _)| {
                topic.progress(id, progress).filter(|report| report.is_fetching && report.is_validated)?.caught_up_ms
            });
            let due = time_to_record(stored_ms, times, grace_ms).filter(|_| topic.mirrored.state.is_fetching());
            changes.extend(due.map(|at_ms| topic.change(TopicChange::CaughtUp { at_ms })));
        }
        changes
    }

    /// Forgets all but `topics`, and returns a notice for each of them whose first copy is slow.
    pub fn retain(&self, topics: &[LocalTopic]) -> Vec<MirrorFinding> {
        let ids: BTreeSet<TopicId> = topics.iter().map(|topic| topic.id).collect();
        let mut copies = self.0.lock();
        copies.retain(|id, _| ids.contains(id));
        let slow = topics.iter().filter(|topic| copies.get(&topic.id).is_some_and(|first| first.is_slow));
        let message = "the first copy has taken longer than delete.retention.ms and may lack tombstones; run `verify`";
        slow.map(|topic| notice("topic", &topic.name, message)).collect()
    }
}

/// The catch-up time to store: the oldest of `times`, which has one entry for each partition.
/// `None` if any is unknown, or if it is not in a later interval than `stored_ms`.
fn time_to_record(stored_ms: Option<i64>, times: impl IntoIterator<Item = Option<i64>>, grace_ms: i64) -> Option<i64> {
    // Aligned intervals put all topics into one command.
    let interval_ms = (grace_ms / 4).min(RECORD_INTERVAL_MS_MAX);
    times.into_iter().min()?.filter(|at_ms| stored_ms.is_none_or(|stored| at_ms / interval_ms > stored / interval_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_catch_up_is_recorded_at_once_and_later_ones_at_intervals() {
        assert_eq!(time_to_record(None, [Some(10), None], i64::MAX), None);
        assert_eq!(time_to_record(None, [Some(30), Some(20)], i64::MAX), Some(20));
        assert_eq!(time_to_record(Some(20), [Some(9000); 2], i64::MAX), None);
        assert_eq!(time_to_record(Some(20), [Some(700_000); 2], i64::MAX), Some(700_000));
    }
}
