//! The monitor's rounds for consumer groups: the age of the oldest unread record in each topic.
//!
//! Groups with the same committed offset share one sample. A leader reads a batch only for an
//! offset that has moved and is not at the end, or is in a compacted topic.
//!
//! While a leader does not respond, a record that was unread stays unread and keeps ageing. Any
//! other lag in its partitions is unknown. The topic then reports the lag of its other partitions
//! as a lower bound, so that the alert still fires, but never 0.

use super::ShareManager;
use super::monitor::pause_after;
use crate::rpc::{BacklogStart, ReaderKind, Samples, ShareRouter};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::summary::GroupSummary;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{TopicIdPartition, TopicName};
use rookery_raft::image::MetadataImage;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Bounds the memory and the duration of a round.
const OFFSETS_MAX: usize = 50_000;
/// Bound the size of a scrape.
const SERIES_MAX: usize = 10_000;
const GROUP_ID_BYTES_MAX: usize = 512;
const SHARD_TIMEOUT: Duration = Duration::from_secs(3);

/// The age of a group's oldest unread record in one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLag {
    pub group: Arc<str>,
    pub topic: TopicName,
    pub age_ms: i64,
}

/// The lag of the groups that one broker coordinates.
#[derive(Debug, Clone, Default)]
pub struct GroupLags {
    /// The largest first.
    pub known: Vec<GroupLag>,
    /// The pairs of a group and a topic whose lag is unknown, a lower bound, or beyond the limits.
    pub omitted: usize,
}

/// A group's committed offsets in one topic.
struct Commits {
    group: Arc<str>,
    topic: TopicName,
    starts: Vec<BacklogStart>,
}

/// What one round measures.
#[derive(Default)]
struct Plan {
    commits: Vec<Commits>,
    offsets: usize,
    omitted: usize,
}

impl ShareManager {
    /// The result of the last round.
    pub fn group_lags(&self) -> GroupLags {
        self.context.monitor.group_lags.lock().clone()
    }

    /// Never returns.
    pub(super) async fn monitor_groups(&self, groups: &GroupCoordinator<ReplicaLog>, router: &ShareRouter) {
        let mut samples = Samples::new();
        loop {
            sleep(pause_after(&samples)).await;
            let image = self.context.parts.replicas.image();
            let shards = image.topics.by_name(GROUP_METADATA_TOPIC).map_or(0, |topic| topic.partitions.len());
            let mut plan = Plan::default();
            for shard in (0..).take(shards) {
                // It fails at once for a shard that another broker leads.
                if let Ok(Ok(summaries)) = timeout(SHARD_TIMEOUT, groups.summaries(shard, None)).await {
                    summaries.into_iter().for_each(|group| plan.add(group, &image));
                }
            }
            let mut wanted = Samples::new();
            for start in plan.commits.iter().flat_map(|commits| &commits.starts) {
                wanted.entry(*start).or_insert_with(|| samples.remove(start).flatten());
            }
            samples = router.measure_backlogs(ReaderKind::Group, wanted, Duration::MAX).await;
            let lags = plan.lags(&samples, self.context.now().wall_ms);
            *self.context.monitor.group_lags.lock() = lags;
        }
    }
}

impl Plan {
    fn add(&mut self, group: GroupSummary, image: &MetadataImage) {
        if group.group_type == "share" {
            return;
        }
        for (name, partitions) in group.topics {
            let Some(topic) = image.topics.by_name(&name) else { continue };
            if self.offsets + partitions.len() > OFFSETS_MAX || group.id.len() > GROUP_ID_BYTES_MAX {
                self.omitted += 1;
                continue;
            }
            self.offsets += partitions.len();
            let existing = partitions.iter().filter(|progress| topic.partition(progress.partition).is_some());
            let starts = existing.map(|progress| BacklogStart {
                partition: TopicIdPartition { topic_id: topic.id, partition: progress.partition },
                offset: progress.next,
            });
            self.commits.push(Commits { group: group.id.clone(), topic: name, starts: starts.collect() });
        }
    }

    fn lags(self, samples: &Samples, now_ms: i64) -> GroupLags {
        let total = self.omitted + self.commits.len();
        let age_ms = |start: &BacklogStart| samples.get(start)?.as_ref()?.age_ms(ReaderKind::Group, now_ms);
        let mut known = Vec::new();
        for Commits { group, topic, starts } in self.commits {
            let is_exact = starts.iter().all(|start| age_ms(start).is_some());
            let age_ms = starts.iter().filter_map(age_ms).max().unwrap_or(0);
            known.extend((is_exact || age_ms > 0).then_some((GroupLag { group, topic, age_ms }, is_exact)));
        }
        known.sort_by_key(|(lag, _)| Reverse(lag.age_ms));
        known.truncate(SERIES_MAX);
        let exact = known.iter().filter(|(_, is_exact)| *is_exact).count();
        GroupLags { omitted: total - exact, known: known.into_iter().map(|(lag, _)| lag).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::{LogSample, Oldest, OldestRecord};
    use rookery_replica::testing::P;

    const AT_END: Oldest = Oldest::None { next: 9 };

    fn appended_at(appended_ms: i64) -> Oldest {
        Oldest::Record(OldestRecord { offset: 0, timestamp: 1, appended_ms, is_stable: true })
    }

    /// The lags at the time 1,000, from the search results for each group's partitions.
    fn lags(groups: &[Vec<Option<Oldest>>]) -> (Vec<i64>, usize) {
        let mut plan = Plan::default();
        let mut samples = Samples::new();
        for results in groups {
            let mut starts = Vec::new();
            for oldest in results {
                let start = BacklogStart { partition: P, offset: samples.len() as i64 };
                samples.insert(start, Some(LogSample { oldest: *oldest, ..LogSample::default() }));
                starts.push(start);
            }
            plan.commits.push(Commits { group: "g".into(), topic: "t".into(), starts });
        }
        let lags = plan.lags(&samples, 1000);
        (lags.known.iter().map(|lag| lag.age_ms).collect(), lags.omitted)
    }

    #[test]
    fn a_topic_has_the_lag_of_its_worst_partition() {
        let behind = vec![Some(appended_at(900)), Some(appended_at(300)), Some(AT_END)];
        assert_eq!(lags(&[vec![Some(AT_END)], behind, vec![Some(appended_at(2000))]]), (vec![700, 0, 0], 0));
    }

    #[test]
    fn an_unknown_partition_withholds_a_lag_of_zero_and_no_other() {
        assert_eq!(lags(&[vec![Some(AT_END), None], vec![Some(AT_END.aged())]]), (vec![], 2));
        assert_eq!(lags(&[vec![Some(appended_at(300).aged())]]), (vec![700], 0));
        assert_eq!(lags(&[vec![Some(appended_at(300)), None]]), (vec![700], 1));
    }

    #[test]
    fn the_series_are_bounded_and_keep_the_largest_lag() {
        let mut groups = vec![vec![Some(AT_END)]; SERIES_MAX];
        groups.push(vec![Some(appended_at(0))]);
        let (known, omitted) = lags(&groups);
        assert_eq!((known.len(), known[0], omitted), (SERIES_MAX, 1000, 1));
    }
}
