//! Periodically measures the lag in seconds of consumer groups: the age of the oldest unread record
//! in each topic. It also measures how close retention is to that record, and feeds `group_watch`.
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
//!
//! While a topic is mirrored, its log start follows the source, and the copied offsets arrive
//! later. So such an offset has a lag, but no loss or risk.

use super::ShareManager;
use super::group_watch::{Track, Watch};
use super::monitor::{AT_RISK, Threat, pause_after, retention_used};
use crate::rpc::{
    BacklogStart, GroupHistory, LOOKUP_TIMEOUT, LogSample, Oldest, PartitionHistory, ReadStart, ReaderKind, Reading,
    RpcError, Samples, ShareRouter,
};
use rookery_coordinator::group::summary::{GroupSummary, PartitionProgress, Subscription};
use rookery_coordinator::group::{GroupCoordinator, partition_of};
use rookery_coordinator::{CoordinatorError, ReplicaLog};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::topics::GROUP_METADATA_TOPIC;
use rookery_raft::ids::{TopicIdPartition, TopicName, TopicPartition};
use rookery_raft::image::retention_hold::HoldConfig;
use rookery_raft::image::{MetadataImage, queue_topics};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Bounds the memory and the duration of a round.
const OFFSETS_MAX: usize = 50_000;
/// Bound the size of a scrape.
const SERIES_MAX: usize = 10_000;
const GROUP_ID_BYTES_MAX: usize = 512;
const SHARD_TIMEOUT: Duration = Duration::from_secs(3);

/// The age of a group's oldest unread record in one topic.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupLag {
    pub group: Arc<str>,
    pub topic: TopicName,
    pub age_ms: i64,
    /// From 0 to 1, in the worst partition that has a committed offset.
    pub retention_used: f64,
    /// The offsets that were deleted unread while this coordinator watched them.
    pub deleted: i64,
}

/// The lag of the groups that one broker coordinates.
#[derive(Debug, Clone, Default)]
pub struct GroupLags {
    /// Those with a loss first, and then the largest.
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
    partitions: Vec<ReadStart>,
    /// The expired bytes that each partition keeps for this group, if retention waits for it.
    hold_bytes: Option<u64>,
    /// The partitions in which a mirror still copies the group's offset.
    copied: BTreeSet<i32>,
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
        let monitor = &self.context.monitor;
        loop {
            let pause = pause_after(&monitor.group_samples.lock());
            sleep(pause).await;
            let image = self.context.parts.replicas.image();
            let shards = image.topics.by_name(GROUP_METADATA_TOPIC).map_or(0, |topic| topic.partitions.len() as i32);
            let mut plan = Plan::default();
            let mut unread_shards = BTreeSet::new();
            for shard in 0..shards {
                match timeout(SHARD_TIMEOUT, groups.summaries(shard, None)).await {
                    Ok(Ok(summaries)) => {
                        let now_ms = self.context.now().wall_ms;
                        let first = plan.topics.len();
                        for group in summaries {
                            plan.add(group, &image, &monitor.first_assignments.lock(), now_ms);
                        }
                        self.note_offsets(&plan.topics[first..]);
                    }
                    // Another broker leads it.
                    Ok(Err(CoordinatorError::NotCoordinator)) => {}
                    _ => unread_shards.extend([shard]),
                }
            }
            monitor.watch.lock().end_round(|group| unread_shards.contains(&partition_of(group, shards)));
            let first_assignments = std::mem::take(&mut plan.first_assignments);
            *monitor.first_assignments.lock() = first_assignments;
            let samples = self.measure(groups, router, &plan.topics, Duration::MAX).await;
            let lags = plan.lags(&samples, &monitor.watch.lock(), self.context.now().wall_ms);
            *monitor.group_lags.lock() = lags;
            *monitor.group_samples.lock() = samples;
        }
    }

    fn note_offsets(&self, topics: &[TopicBacklog]) {
        let now_ms = self.context.now().wall_ms;
        let mut watch = self.context.monitor.watch.lock();
        for topic in topics {
            topic.commits().for_each(|start| watch.note_offset(&topic.group, start, now_ms));
        }
    }

    /// Gets samples from the leaders, and counts the losses that they show.
    async fn measure(
        &self,
        groups: &GroupCoordinator<ReplicaLog>,
        router: &ShareRouter,
        topics: &[TopicBacklog],
        time_limit: Duration,
    ) -> Samples {
        let monitor = &self.context.monitor;
        let mut requested = Samples::new();
        {
            let earlier = monitor.group_samples.lock();
            for ReadStart { start, .. } in topics.iter().flat_map(|topic| &topic.partitions) {
                requested.insert(*start, earlier.get(start).copied().flatten());
            }
        }
        let samples = router.measure_backlogs(ReaderKind::Group, requested, time_limit).await;
        for of_group in topics.chunk_by(|a, b| a.group == b.group) {
            let group = &of_group[0].group;
            let has_new_gap = |topic: &TopicBacklog| {
                let watch = monitor.watch.lock();
                topic.sampled(&samples).iter().any(|(start, sample)| watch.has_new_gap(group, start.partition, sample))
            };
            // An application may delete records right after its commit, so read the commits again
            // before a gap counts as a loss.
            let mut latest = None;
            if of_group.iter().any(has_new_gap) {
                latest = timeout(SHARD_TIMEOUT, groups.activity(group)).await.ok().and_then(Result::ok);
            }
            let latest: Option<BTreeMap<_, _>> = latest.map(|activity| activity.topics.into_iter().collect());
            for topic in of_group {
                let mut sampled = topic.sampled(&samples);
                if has_new_gap(topic) {
                    let Some(latest) = &latest else { continue };
                    let commits = latest.get(&topic.topic).into_iter().flatten();
                    let offsets: BTreeMap<_, _> = commits.map(|commit| (commit.partition, commit.next)).collect();
                    for (start, _) in &mut sampled {
                        start.offset = offsets.get(&start.partition.partition).copied().unwrap_or(start.offset);
                    }
                }
                let now_ms = self.context.now().wall_ms;
                let mut watch = monitor.watch.lock();
                sampled.iter().for_each(|(start, sample)| watch.note_sample(group, *start, sample, now_ms));
            }
        }
        samples
    }

    /// Runs a round for one group of this coordinator now, and returns all that is known of it.
    pub(crate) async fn group_history(
        &self,
        groups: &GroupCoordinator<ReplicaLog>,
        group: Arc<str>,
    ) -> Result<GroupHistory, RpcError> {
        let monitor = &self.context.monitor;
        let router = monitor.router.get().and_then(Weak::upgrade).ok_or(ErrorCode::CoordinatorLoadInProgress)?;
        let activity = groups.activity(&group).await.map_err(ErrorCode::from)?;
        let image = self.context.parts.replicas.image();
        let mut plan = Plan::default();
        plan.add_topics(&group, &self.reading(&group, activity.subscription), activity.topics, &image);
        self.note_offsets(&plan.topics);
        let samples = self.measure(groups, &router, &plan.topics, LOOKUP_TIMEOUT).await;
        let now_ms = self.context.now().wall_ms;
        let watch = monitor.watch.lock();
        let mut partitions = Vec::new();
        let mut is_partial = plan.omitted > 0;
        for topic in &plan.topics {
            for unread in &topic.partitions {
                let ReadStart { start, assigned_ms } = unread;
                let id = TopicPartition { topic: topic.topic.clone(), partition: start.partition.partition };
                let is_committed = assigned_ms.is_none();
                let is_watched = is_committed && !topic.copied.contains(&id.partition);
                let track = watch.get(&group, start.partition).filter(|_| is_watched).cloned().unwrap_or_default();
                let Some(sample) =
                    samples.get(start).copied().flatten().or((track.deleted > 0).then(LogSample::default))
                else {
                    is_partial = true;
                    continue;
                };
                // The time of the last commit is stored, so it also covers an earlier coordinator.
                let committed_ms = activity.committed_ms.get(&id).copied();
                let unmoved_ms = if is_committed { track.since_ms.min(committed_ms.unwrap_or(now_ms)) } else { 0 };
                let next = match sample.oldest {
                    Some(Oldest::Record(record)) if !is_committed || sample.deleted.is_none() => Some(record),
                    _ => None,
                };
                let (used, threat) = topic.retention_used(&sample, now_ms);
                let gap = track.gap().filter(|_| sample.deleted.is_some() && !track.may_be_markers());
                let risk = (is_watched && used >= AT_RISK).then_some(threat);
                partitions.push(PartitionHistory {
                    id,
                    offset: next.filter(|_| !is_committed).map_or(start.offset, |record| record.offset),
                    is_committed,
                    committed_ms: committed_ms.filter(|_| is_watched),
                    lag_ms: unread.lag_ms(&sample, now_ms),
                    waiting_since_ms: next.map(|record| record.appended_ms.max(unmoved_ms)),
                    usual_wait_ms: track.usual_wait_ms(),
                    commit_interval_ms: track.commit_interval_ms(),
                    moved_ms: track.has_moved.then_some(track.since_ms),
                    deleted: track.deleted,
                    deleted_ms: track.deleted_ms,
                    may_be_markers: track.may_be_markers(),
                    threat: gap.map(|records| Threat::Deleted { records }).or(risk),
                    is_held: topic.hold_bytes.is_some(),
                });
            }
        }
        let has_offsets = !activity.committed_ms.is_empty();
        Ok(GroupHistory { now_ms, rebalances: activity.rebalances, has_offsets, partitions, is_partial })
    }
}

impl TopicBacklog {
    /// The committed offsets, except those that a mirror still copies.
    fn commits(&self) -> impl Iterator<Item = BacklogStart> {
        let committed = self.partitions.iter().filter(|unread| unread.assigned_ms.is_none());
        committed.map(|unread| unread.start).filter(|start| !self.copied.contains(&start.partition.partition))
    }

    fn sampled(&self, samples: &Samples) -> Vec<(BacklogStart, LogSample)> {
        self.commits().filter_map(|start| Some((start, (*samples.get(&start)?)?))).collect()
    }

    /// How close the remaining unread records of one partition are to their deletion, from 0 to 1.
    fn retention_used(&self, sample: &LogSample, now_ms: i64) -> (f64, Threat) {
        let (used, threat) = retention_used(sample, now_ms);
        let Some(cap) = self.hold_bytes else { return (used, threat) };
        // Not all unread bytes have expired, so this warns early.
        let used = used.min(sample.bytes as f64 / cap.max(1) as f64);
        (used, Threat::Size { percent: (used * 100.0) as u8 })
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
        self.add_topics(&group.id, &reading, group.topics, image);
    }

    fn add_topics(
        &mut self,
        group: &Arc<str>,
        reading: &Reading,
        commits: Vec<(TopicName, Vec<PartitionProgress>)>,
        image: &MetadataImage,
    ) {
        let mut topics: BTreeMap<_, _> = reading.assigned_ms.keys().map(|name| (name.clone(), Vec::new())).collect();
        topics.extend(commits.into_iter().filter(|(name, _)| !reading.has_left(name)));
        for (name, commits) in topics {
            let Some(topic) = image.topics.by_name(&name) else { continue };
            let count = if reading.assigned_ms.is_empty() { commits.len() } else { topic.partitions.len() };
            if self.offsets + count > OFFSETS_MAX || group.len() > GROUP_ID_BYTES_MAX {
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
                self.remember(group, &name, assigned_ms);
            }
            // Retention waits for this group up to a cap in bytes (a *hold*). Ignore the hold if a
            // topic rule can delete the records earlier.
            let hold = HoldConfig::of(image, &name).filter(|hold| hold.rule_ms < 0 && hold.rule_bytes < 0);
            let hold_bytes = hold.filter(|hold| hold.groups.contains(&&**group)).map(|hold| hold.cap_bytes);
            let is_mirrored = queue_topics::is_mirrored(image, topic.id);
            let copied = commits.iter().filter(|commit| is_mirrored && commit.is_copied);
            let copied = copied.map(|commit| commit.partition).collect();
            self.topics.push(TopicBacklog { group: group.clone(), topic: name, partitions, hold_bytes, copied });
        }
    }

    fn remember(&mut self, group: &Arc<str>, topic: &TopicName, assigned_ms: i64) {
        if self.first_assignments.len() < OFFSETS_MAX {
            self.first_assignments.insert((group.clone(), topic.clone()), assigned_ms);
        }
    }

    fn lags(self, samples: &Samples, watch: &Watch, now_ms: i64) -> GroupLags {
        let total = self.omitted + self.topics.len();
        let lag_ms = |unread: &ReadStart| unread.lag_ms(samples.get(&unread.start)?.as_ref()?, now_ms);
        let mut known = Vec::new();
        for backlog in self.topics {
            let is_exact = backlog.partitions.iter().all(|unread| lag_ms(unread).is_some());
            let age_ms = backlog.partitions.iter().filter_map(lag_ms).max().unwrap_or(0);
            let tracks: Vec<&Track> =
                backlog.commits().filter_map(|start| watch.get(&backlog.group, start.partition)).collect();
            // A sample may be older than the last commit, so only `group_watch` can tell a loss.
            let least = if tracks.iter().any(|track| track.is_before_loss()) { 1.0 } else { 0.0 };
            let sampled = backlog.sampled(samples);
            let retention_used =
                sampled.iter().map(|(_, sample)| backlog.retention_used(sample, now_ms).0).fold(least, f64::max);
            let deleted = tracks.iter().map(|track| track.lost()).fold(0, i64::saturating_add);
            let lag = GroupLag { group: backlog.group, topic: backlog.topic, age_ms, retention_used, deleted };
            known.extend((is_exact || age_ms > 0).then_some((lag, is_exact)));
        }
        known.sort_by_key(|(lag, _)| Reverse((lag.deleted > 0, lag.age_ms)));
        known.truncate(SERIES_MAX);
        let exact = known.iter().filter(|(_, is_exact)| *is_exact).count();
        GroupLags { omitted: total - exact, known: known.into_iter().map(|(lag, _)| lag).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::{Deleted, OldestRecord};
    use rookery_replica::testing::{Log, ME, P, TOPIC, alone, registration};

    const AT_END: Oldest = Oldest::None { next: 9 };

    fn appended_at(appended_ms: i64) -> Oldest {
        Oldest::Record(OldestRecord { offset: 0, timestamp: 1, appended_ms, is_stable: true })
    }

    fn backlog(partitions: Vec<ReadStart>, copied: BTreeSet<i32>) -> TopicBacklog {
        TopicBacklog { group: "g".into(), topic: "t".into(), partitions, hold_bytes: None, copied }
    }

    /// The used retention and the loss of a group at offset 10, after rounds of: the log start, and
    /// the offset after the sample.
    fn alerts(copied: &[i32], rounds: &[(i64, i64)]) -> (f64, i64) {
        let start = BacklogStart { partition: P, offset: 10 };
        let topic = backlog(vec![ReadStart { start, assigned_ms: None }], copied.iter().copied().collect());
        let mut watch = Watch::default();
        let mut samples = Samples::new();
        for &(log_start, offset) in rounds {
            let deleted = (log_start > 10).then_some(Deleted { offset: 10, appended_ms: 0 });
            samples.insert(start, Some(LogSample { log_start, deleted, oldest: Some(AT_END), ..LogSample::default() }));
            for (start, sample) in topic.sampled(&samples) {
                watch.note_offset(&topic.group, start, 0);
                watch.note_sample(&topic.group, BacklogStart { offset, ..start }, &sample, 0);
            }
        }
        let lags = Plan { topics: vec![topic], ..Plan::default() }.lags(&samples, &watch, 1000);
        (lags.known[0].retention_used, lags.known[0].deleted)
    }

    #[test]
    fn only_a_watched_deletion_past_a_local_offset_raises_the_alerts() {
        assert_eq!(alerts(&[], &[(0, 10), (30, 10)]), (1.0, 20));
        assert_eq!(alerts(&[P.partition], &[(0, 10), (30, 10)]), (0.0, 0), "a mirror's standby");
        assert_eq!(alerts(&[], &[(30, 10), (30, 10)]), (0.0, 0), "a new coordinator");
        assert_eq!(alerts(&[], &[(0, 10), (30, 30)]), (0.0, 0), "a purge after a commit");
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
                partitions.push(ReadStart { start, assigned_ms: None });
            }
            plan.topics.push(backlog(partitions, BTreeSet::new()));
        }
        let lags = plan.lags(&samples, &Watch::default(), 1000);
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
        plan.lags(&samples, &Watch::default(), 10_000).known.iter().map(|lag| lag.age_ms).collect()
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
