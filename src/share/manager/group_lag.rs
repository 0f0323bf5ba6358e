//! Periodically measures the lag in seconds of consumer groups: the age of the oldest unread record
//! in each topic.
//!
//! Groups with the same committed offset share one sample. A leader reads a batch only for an
//! offset that has moved and is not at the end, or is in a compacted topic.
//!
//! While a leader does not respond, a record that was unread stays unread and keeps ageing. Any
//! other lag in its partitions is unknown. The topic then reports the lag of its other partitions
//! as a lower bound, so that the alert still fires, but never 0.
//!
//! A partition without a commit counts from its assignment (`rpc/reading.rs`). The group stores
//! only the time of its last rebalance, and a consumer that fails on its first record rebalances
//! again and again. So the coordinator remembers the first assignment until the group commits.

use super::ShareManager;
use super::monitor::pause_after;
use crate::rpc::{ReaderKind, Reading, Samples, ShareRouter, Unread};
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::summary::{GroupSummary, Subscription};
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{TopicIdPartition, TopicName};
use rookery_raft::image::MetadataImage;
use std::cmp::Reverse;
use std::collections::BTreeMap;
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

/// When a group was first seen with a topic in which it still lacks a commit, in milliseconds since
/// 1970. It has at most [`OFFSETS_MAX`] entries.
pub(super) type FirstAssignments = BTreeMap<(Arc<str>, TopicName), i64>;

/// What a group has to read in one topic.
struct TopicBacklog {
    group: Arc<str>,
    topic: TopicName,
    partitions: Vec<Unread>,
}

/// What one round measures.
#[derive(Default)]
struct Plan {
    topics: Vec<TopicBacklog>,
    first_assignments: FirstAssignments,
    offsets: usize,
    omitted: usize,
}

impl ShareManager {
    /// The result of the last round.
    pub fn group_lags(&self) -> GroupLags {
        self.context.monitor.group_lags.lock().clone()
    }

    /// The topics that a group of this coordinator reads, and since when.
    pub(crate) fn reading(&self, group: &str, subscription: Subscription) -> Reading {
        let now_ms = self.context.now().wall_ms;
        reading(&group.into(), subscription, &self.context.monitor.first_assignments.lock(), now_ms)
    }

    /// Measures in rounds, one `__consumer_offsets` partition (*shard*) after another. Never
    /// returns.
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
                    let now_ms = self.context.now().wall_ms;
                    let earlier = self.context.monitor.first_assignments.lock();
                    summaries.into_iter().for_each(|group| plan.add(group, &image, &earlier, now_ms));
                }
            }
            let first_assignments = std::mem::take(&mut plan.first_assignments);
            *self.context.monitor.first_assignments.lock() = first_assignments;
            let mut requested = Samples::new();
            for Unread { start, .. } in plan.topics.iter().flat_map(|topic| &topic.partitions) {
                requested.entry(*start).or_insert_with(|| samples.remove(start).flatten());
            }
            samples = router.measure_backlogs(ReaderKind::Group, requested, Duration::MAX).await;
            let lags = plan.lags(&samples, self.context.now().wall_ms);
            *self.context.monitor.group_lags.lock() = lags;
        }
    }
}

fn reading(group: &Arc<str>, subscription: Subscription, first: &FirstAssignments, now_ms: i64) -> Reading {
    let last_ms = subscription.assigned_unix_ms.unwrap_or(now_ms);
    let assigned = subscription.topics.into_iter().map(|topic| {
        let first_ms = first.get(&(group.clone(), topic.clone())).copied();
        (topic, first_ms.unwrap_or(last_ms).min(last_ms))
    });
    Reading { assigned_ms: assigned.collect() }
}

impl Plan {
    /// Adds a group's topics to the round. `earlier` is from the previous round.
    fn add(&mut self, group: GroupSummary, image: &MetadataImage, earlier: &FirstAssignments, now_ms: i64) {
        if group.group_type == "share" {
            return;
        }
        let reading = reading(&group.id, group.subscription, earlier, now_ms);
        if reading.assigned_ms.is_empty() {
            // The members may be restarting.
            let remembered = earlier.range((group.id.clone(), TopicName::default())..);
            for ((_, topic), assigned_ms) in remembered.take_while(|((id, _), _)| *id == group.id) {
                self.remember(&group.id, topic, *assigned_ms);
            }
        }
        let mut topics: BTreeMap<_, _> = reading.assigned_ms.keys().map(|name| (name.clone(), Vec::new())).collect();
        topics.extend(group.topics.into_iter().filter(|(name, _)| !reading.has_left(name)));
        for (name, commits) in topics {
            let Some(topic) = image.topics.by_name(&name) else { continue };
            let count = if reading.assigned_ms.is_empty() { commits.len() } else { topic.partitions.len() };
            if self.offsets + count > OFFSETS_MAX || group.id.len() > GROUP_ID_BYTES_MAX {
                self.omitted += 1;
                continue;
            }
            self.offsets += count;
            let mut offsets = BTreeMap::new();
            if !reading.assigned_ms.is_empty() {
                offsets.extend(topic.iter().map(|(partition, _)| (partition, None)));
            }
            let existing = commits.iter().filter(|commit| topic.partition(commit.partition).is_some());
            offsets.extend(existing.map(|commit| (commit.partition, Some(commit.next))));
            let unread = |(partition, committed)| {
                reading.unread(&name, TopicIdPartition { topic_id: topic.id, partition }, committed)
            };
            let partitions: Vec<_> = offsets.into_iter().filter_map(unread).collect();
            if let Some(assigned_ms) = partitions.iter().find_map(|unread| unread.assigned_ms) {
                self.remember(&group.id, &name, assigned_ms);
            }
            self.topics.push(TopicBacklog { group: group.id.clone(), topic: name, partitions });
        }
    }

    fn remember(&mut self, group: &Arc<str>, topic: &TopicName, assigned_ms: i64) {
        if self.first_assignments.len() < OFFSETS_MAX {
            self.first_assignments.insert((group.clone(), topic.clone()), assigned_ms);
        }
    }

    fn lags(self, samples: &Samples, now_ms: i64) -> GroupLags {
        let total = self.omitted + self.topics.len();
        let lag_ms =
            |unread: &Unread| Some(unread.lag_ms(samples.get(&unread.start)?.as_ref()?.age_ms(now_ms)?, now_ms));
        let mut known = Vec::new();
        for TopicBacklog { group, topic, partitions } in self.topics {
            let is_exact = partitions.iter().all(|unread| lag_ms(unread).is_some());
            let age_ms = partitions.iter().filter_map(lag_ms).max().unwrap_or(0);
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
    use crate::rpc::{BacklogStart, LogSample, Oldest, OldestRecord};
    use rookery_replica::testing::{Log, ME, P, TOPIC, alone, registration};

    const AT_END: Oldest = Oldest::None { next: 9 };

    fn appended_at(appended_ms: i64) -> Oldest {
        Oldest::Record(OldestRecord { offset: 0, timestamp: 1, appended_ms, is_stable: true })
    }

    /// The lags at the time 1,000, from the search results for each group's partitions.
    fn lags(groups: &[Vec<Option<Oldest>>]) -> (Vec<i64>, usize) {
        let mut plan = Plan::default();
        let mut samples = Samples::new();
        for results in groups {
            let mut partitions = Vec::new();
            for oldest in results {
                let start = BacklogStart { partition: P, offset: samples.len() as i64 };
                samples.insert(start, Some(LogSample { oldest: *oldest, ..LogSample::default() }));
                partitions.push(Unread { start, assigned_ms: None });
            }
            plan.topics.push(TopicBacklog { group: "g".into(), topic: "t".into(), partitions });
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

    /// One round for a group without commits whose members read `topics`, at the time 10,000.
    fn round(first: &mut FirstAssignments, topics: &[&str], assigned_unix_ms: i64, oldest: Oldest) -> Vec<i64> {
        let mut metadata = Log::new();
        metadata.entry(&[registration(ME, 1)]);
        metadata.entry(&alone("t", TOPIC));
        let topics: Vec<TopicName> = topics.iter().map(|topic| (*topic).into()).collect();
        let group = GroupSummary {
            id: "g".into(),
            group_type: "classic".into(),
            protocol_type: "consumer".into(),
            state: "Stable".into(),
            members: topics.len(),
            topics: Vec::new(),
            subscription: Subscription { topics, assigned_unix_ms: Some(assigned_unix_ms) },
        };
        let mut plan = Plan::default();
        plan.add(group, &metadata.0, first, 10_000);
        *first = std::mem::take(&mut plan.first_assignments);
        let sample = LogSample { oldest: Some(oldest), ..LogSample::default() };
        let samples =
            plan.topics.iter().flat_map(|topic| &topic.partitions).map(|it| (it.start, Some(sample))).collect();
        plan.lags(&samples, 10_000).known.iter().map(|lag| lag.age_ms).collect()
    }

    #[test]
    fn a_partition_without_a_commit_counts_from_its_first_assignment_while_it_has_records() {
        let first = &mut FirstAssignments::new();
        assert_eq!(round(first, &["t"], 4000, AT_END), [0]);
        assert_eq!(round(first, &["t"], 4000, appended_at(7000)), [3000]);
        assert_eq!(round(first, &["t"], 4000, appended_at(0)), [6000]);
        // The consumer fails and returns.
        assert!(round(first, &[], 8000, appended_at(0)).is_empty());
        assert_eq!(round(first, &["t"], 9000, appended_at(0)), [6000]);
        // The group leaves the topic and returns.
        assert!(round(first, &["other"], 9200, appended_at(0)).is_empty());
        assert_eq!(round(first, &["t"], 9500, appended_at(0)), [500]);
    }

    #[test]
    fn the_series_are_bounded_and_keep_the_largest_lag() {
        let mut groups = vec![vec![Some(AT_END)]; SERIES_MAX];
        groups.push(vec![Some(appended_at(0))]);
        let (known, omitted) = lags(&groups);
        assert_eq!((known.len(), known[0], omitted), (SERIES_MAX, 1000, 1));
    }
}
