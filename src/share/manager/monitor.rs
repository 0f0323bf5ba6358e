//! Periodically measures the depth and age of queues (share groups), and whether retention is about
//! to delete their unfinished records. It works with or without consumers.
//!
//! Each coordinator compares the stored start offsets of its groups with the leaders' logs. That
//! loads no share-partition, and its cost does not depend on the number of records. Scrapes and
//! health checks only read the last result. `group_lag` does the same for committed offsets.
//!
//! A deletion of unfinished records is reported first by the coordinator, then by the leader:
//!
//! | while the share-partition | reported by | for how long |
//! |---|---|---|
//! | starts below the log | the coordinator | until it is loaded, also across restarts |
//! | has skipped the deleted records | the leader, from memory | [`LOSS_REPORTED`] |

use super::ShareManager;
use super::admin::count_records;
use super::context::Context;
use super::group_lag::{FirstAssignments, GroupLags};
use super::group_watch::Watch;
use crate::policy::OffsetReset;
use crate::rpc::{BacklogStart, LogSample, ReaderKind, Samples, ShareRouter};
use futures_util::future::{BoxFuture, join};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rookery_client::share_groups::CURSOR_PREFIX;
use rookery_coordinator::ReplicaLog;
use rookery_coordinator::group::GroupCoordinator;
use rookery_coordinator::group::share::{ShareOffset, SharePartitionKey};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::queue_topics;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two rounds, and what each sample adds to it.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_PER_SAMPLE: Duration = Duration::from_millis(1);
/// The leaders' reads lengthen the pause, so that they cost this many bytes per millisecond.
const COST_PER_MS: usize = 20 << 10;
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// The used fraction of a retention limit from which a queue is at risk.
pub(super) const AT_RISK: f64 = 0.8;
const LOSS_REPORTED: Duration = Duration::from_hours(1);
/// Bounds a broker's metric series, and the losses that it remembers.
const QUEUES_MAX: usize = 1000;
const LISTED_RISKS_MAX: usize = 100;
/// Bound the counting of dead letters in one round.
const COUNTS_AT_ONCE: usize = 16;
const COUNTS_TIMEOUT: Duration = Duration::from_secs(10);

/// The unfinished records of one group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueueBacklog {
    pub group: Arc<str>,
    pub depth: i64,
    pub oldest_age_ms: i64,
    /// From 0 to 1, in the worst partition.
    pub retention_used: f64,
    /// Those that await a redrive; `None` without a dead-letter topic, or if they are unknown.
    pub dead_letters: Option<i64>,
}

/// What retention does to a group's records in one topic. The serde names are a peer format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRisk {
    pub group: Arc<str>,
    pub topic_id: TopicId,
    pub threat: Threat,
}

/// Ordered by severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Threat {
    /// The oldest record has reached this much of `retention.ms`.
    Age { percent: u8 },
    /// The log from the oldest record on has reached this much of `retention.bytes`.
    Size { percent: u8 },
    /// A lower bound.
    Deleted { records: u64 },
}

impl RetentionRisk {
    /// The worst risks in descending order, at most one for a group and topic.
    pub(crate) fn worst(mut risks: Vec<Self>) -> Vec<Self> {
        risks.sort_by_key(|risk| Reverse(risk.threat));
        let mut seen = BTreeSet::new();
        risks.retain(|risk| seen.len() < LISTED_RISKS_MAX && seen.insert((risk.group.clone(), risk.topic_id)));
        risks
    }
}

#[derive(Default)]
pub(super) struct Monitor {
    round: Mutex<Round>,
    pub group_lags: Mutex<GroupLags>,
    pub first_assignments: Mutex<FirstAssignments>,
    pub watch: Mutex<Watch>,
    /// From the last round over the consumer groups.
    pub group_samples: Mutex<Samples>,
    /// Weak, because the router serves the calls that use it.
    pub router: OnceLock<Weak<ShareRouter>>,
    losses: Mutex<BTreeMap<(Arc<str>, TopicId), Loss>>,
}

#[derive(Default)]
struct Round {
    queues: Vec<QueueBacklog>,
    risks: Vec<RetentionRisk>,
}

struct Loss {
    records: u64,
    last_at: Instant,
}

impl Context {
    /// Remembers that a loaded share-partition has skipped deleted records.
    pub(super) fn note_loss(&self, key: &SharePartitionKey, records: u64) {
        let image = self.parts.replicas.image();
        // In a compacted topic, a record is meant to replace the earlier ones of its key.
        let topic = image.topics.by_id(key.partition.topic_id).filter(|topic| !image.is_compacted(&topic.name));
        let Some(topic) = topic else { return };
        let mut losses = self.monitor.losses.lock();
        let loss = losses.entry((key.group_id.clone(), topic.id)).or_insert_with(|| {
            tracing::warn!(
                group = %key.group_id, topic = %topic.name, records,
                "records were deleted before the share group finished them"
            );
            Loss { records: 0, last_at: Instant::now() }
        });
        *loss = Loss { records: loss.records.saturating_add(records), last_at: Instant::now() };
        if losses.len() > QUEUES_MAX {
            losses.pop_last();
        }
    }
}

impl ShareManager {
    /// The deepest queues that this broker coordinates.
    pub fn backlogs(&self) -> Vec<QueueBacklog> {
        self.context.monitor.round.lock().queues.clone()
    }

    /// The risks that this broker knows of, for one group or all.
    pub fn retention_risks(&self, group: Option<&str>) -> Vec<RetentionRisk> {
        // An inspection may just have loaded the group.
        for slot in group.map(|group| self.table.of_group(group)).unwrap_or_default() {
            let _ = slot.with(|active| count_records(&slot, &mut active.records));
        }
        let mut risks = self.context.monitor.round.lock().risks.clone();
        for ((group, topic_id), loss) in &*self.context.monitor.losses.lock() {
            let threat = Threat::Deleted { records: loss.records };
            risks.push(RetentionRisk { group: group.clone(), topic_id: *topic_id, threat });
        }
        let image = self.context.parts.replicas.image();
        risks.retain(|risk| group.is_none_or(|id| id == &*risk.group) && image.topics.by_id(risk.topic_id).is_some());
        RetentionRisk::worst(risks)
    }

    /// Measures the queues and consumer groups that this broker coordinates. Never returns.
    pub fn monitor(
        self: Arc<Self>,
        groups: Arc<GroupCoordinator<ReplicaLog>>,
        router: Arc<ShareRouter>,
    ) -> BoxFuture<'static, ()> {
        self.context.monitor.router.get_or_init(|| Arc::downgrade(&router));
        Box::pin(async move {
            join(self.monitor_queues(&groups, &router), self.monitor_groups(&groups, &router)).await;
        })
    }

    async fn monitor_queues(&self, groups: &GroupCoordinator<ReplicaLog>, router: &ShareRouter) {
        let monitor = &self.context.monitor;
        let mut samples = Samples::new();
        loop {
            sleep(pause_after(&samples)).await;
            monitor.losses.lock().retain(|_, loss| loss.last_at.elapsed() < LOSS_REPORTED);
            if !router.measures_backlogs() {
                continue;
            }
            let mut queues = groups.all_share_offsets().await;
            queues.retain(|(group, _)| !group.starts_with(CURSOR_PREFIX));
            for (group, offsets) in &mut queues {
                // An unread partition, such as an added one, is all backlog.
                let counts_unread = self.policy(group).offset_reset == Some(OffsetReset::Earliest);
                offsets.retain(|_, offset| counts_unread || offset.is_some());
            }
            let mut requested = Samples::new();
            for (start, _) in queues.iter().flat_map(|(_, offsets)| starts(offsets)) {
                requested.insert(start, samples.get(&start).copied().flatten());
            }
            samples = router.measure_backlogs(ReaderKind::Queue, requested, Duration::MAX).await;
            let mut round = Round::default();
            for (group, offsets) in queues {
                let held = queue_topics::held_by(&self.context.parts.replicas.image(), &group);
                let partitions = starts(&offsets).map(|(start, offset)| {
                    let mut sample = samples.get(&start).copied().flatten()?;
                    // Retention waits for this queue, so age does not threaten its records.
                    if held.contains(&start.partition.topic_id) {
                        sample.retention_ms = -1;
                    }
                    Some(PartitionMeasurement { start, lag: offset.map(|at| at.lag(sample.high_watermark)), sample })
                });
                round.add(&group, partitions, self.context.now().wall_ms);
            }
            let image = &self.context.parts.replicas.image();
            let counts = stream::iter(&mut round.queues).for_each_concurrent(COUNTS_AT_ONCE, |queue| async move {
                queue.dead_letters = router.pending_dead_letters(image, &queue.group).await;
            });
            let _ = timeout(COUNTS_TIMEOUT, counts).await;
            round.queues.sort_by_key(|queue| Reverse(queue.depth.saturating_add(queue.dead_letters.unwrap_or(0))));
            round.queues.truncate(QUEUES_MAX);
            *monitor.round.lock() = round;
        }
    }
}

/// Grows with the work of the round that took these samples, to keep the average load low.
pub(super) fn pause_after(samples: &Samples) -> Duration {
    let cost = samples.values().flatten().fold(0, |total: usize, sample| total.saturating_add(sample.cost));
    let for_reads = Duration::from_millis((cost / COST_PER_MS) as u64);
    (PAUSE + PAUSE_PER_SAMPLE * samples.len() as u32 + for_reads).min(PAUSE_MAX)
}

fn starts(
    offsets: &BTreeMap<TopicIdPartition, Option<ShareOffset>>,
) -> impl Iterator<Item = (BacklogStart, Option<ShareOffset>)> {
    offsets.iter().map(|(&partition, &at)| (BacklogStart { partition, offset: at.map_or(0, |at| at.start_offset) }, at))
}

struct PartitionMeasurement {
    start: BacklogStart,
    /// The unfinished offsets in the stored state, deleted or not. `None` without such state.
    lag: Option<i64>,
    sample: LogSample,
}

impl Round {
    /// A queue with an unmeasured partition gets no metrics, because they would be too low.
    fn add(&mut self, group: &Arc<str>, partitions: impl Iterator<Item = Option<PartitionMeasurement>>, now_ms: i64) {
        let mut queue = QueueBacklog { group: group.clone(), ..QueueBacklog::default() };
        let mut threats = BTreeMap::<TopicId, Threat>::new();
        let mut is_complete = true;
        for measured in partitions {
            is_complete &= measured.is_some();
            let Some(PartitionMeasurement { start, lag, sample }) = measured else { continue };
            let retained = lag.unwrap_or(i64::MAX).min(sample.high_watermark.saturating_sub(sample.log_start)).max(0);
            let age_ms = sample.age_ms(now_ms).unwrap_or(0);
            let (used, threat) = match lag.filter(|_| start.offset < sample.log_start) {
                Some(lag) => (1.0, Threat::Deleted { records: lag.abs_diff(retained).max(1) }),
                None => retention_used(&sample, now_ms),
            };
            queue.depth = queue.depth.saturating_add(if sample.timestamp.is_some() { retained } else { 0 });
            queue.oldest_age_ms = queue.oldest_age_ms.max(age_ms);
            queue.retention_used = queue.retention_used.max(used);
            if used >= AT_RISK {
                threats
                    .entry(start.partition.topic_id)
                    .and_modify(|known| *known = known.and(threat))
                    .or_insert(threat);
            }
        }
        self.queues.extend(is_complete.then_some(queue));
        self.risks.extend(threats.into_iter().map(|(topic_id, threat)| RetentionRisk {
            group: group.clone(),
            topic_id,
            threat,
        }));
    }
}

impl Threat {
    /// Combines the threats to two partitions.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Deleted { records }, Self::Deleted { records: more }) => {
                Self::Deleted { records: records.saturating_add(more) }
            }
            _ => self.max(other),
        }
    }
}

/// The fraction of the nearer retention limit that a backlog has used, from 0 to 1.
pub(super) fn retention_used(sample: &LogSample, now_ms: i64) -> (f64, Threat) {
    // Retention counts from the timestamp.
    let stamped_ms = sample.timestamp.filter(|ms| *ms >= 0).unwrap_or(now_ms).min(now_ms);
    let by_age = fraction((now_ms - stamped_ms) as f64, sample.retention_ms);
    let by_size = fraction(sample.bytes as f64, sample.retention_bytes);
    if by_size > by_age {
        (by_size, Threat::Size { percent: (by_size * 100.0) as u8 })
    } else {
        (by_age, Threat::Age { percent: (by_age * 100.0) as u8 })
    }
}

fn fraction(used: f64, limit: i64) -> f64 {
    if limit < 0 { 0.0 } else { (used / limit.max(1) as f64).min(1.0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_replica::testing::P;

    const SAMPLE: LogSample = LogSample {
        log_start: 0,
        high_watermark: 30,
        timestamp: Some(500),
        retention_ms: 1000,
        retention_bytes: -1,
        bytes: 70,
        oldest: None,
        cost: 0,
        deleted: None,
        missed_offset: None,
    };

    /// The depth and the threat of a queue that has not read the offsets from 10 on.
    fn assess(samples: &[Option<LogSample>]) -> (Option<i64>, Option<Threat>) {
        let measured =
            |sample| PartitionMeasurement { start: BacklogStart { partition: P, offset: 10 }, lag: Some(20), sample };
        let mut round = Round::default();
        round.add(&"g".into(), samples.iter().map(|sample| sample.map(measured)), 1000);
        (round.queues.pop().map(|queue| queue.depth), round.risks.pop().map(|risk| risk.threat))
    }

    #[test]
    fn a_queue_is_at_risk_near_either_limit_and_after_a_deletion() {
        for (sample, depth, threat) in [
            (LogSample { log_start: 10, ..SAMPLE }, 40, None),
            (LogSample { timestamp: Some(125), ..SAMPLE }, 40, Some(Threat::Age { percent: 87 })),
            (LogSample { timestamp: Some(0), retention_ms: -1, ..SAMPLE }, 40, None),
            (LogSample { timestamp: Some(-1), ..SAMPLE }, 40, None),
            (LogSample { timestamp: None, ..SAMPLE }, 0, None),
            (LogSample { retention_bytes: 80, ..SAMPLE }, 40, Some(Threat::Size { percent: 87 })),
            (LogSample { log_start: 25, ..SAMPLE }, 10, Some(Threat::Deleted { records: 30 })),
        ] {
            assert_eq!(assess(&[Some(sample); 2]), (Some(depth), threat), "{sample:?}");
        }
    }

    #[test]
    fn samples_and_reads_lengthen_the_pause_up_to_a_limit() {
        let pause = |cost| {
            let sample = |offset| (BacklogStart { partition: P, offset }, Some(LogSample { cost, ..SAMPLE }));
            pause_after(&(0..10_000).map(sample).collect()).as_secs()
        };
        assert_eq!([0, 100 << 10, usize::MAX].map(pause), [15, 65, 300]);
    }

    #[test]
    fn an_unread_partition_counts_from_its_log_start() {
        let sample = LogSample { log_start: 5, timestamp: Some(125), ..SAMPLE };
        let start = starts(&[(P, None)].into()).next().unwrap().0;
        let mut round = Round::default();
        round.add(&"g".into(), [Some(PartitionMeasurement { start, lag: None, sample })].into_iter(), 1000);
        assert_eq!((round.queues[0].depth, round.risks[0].threat), (25, Threat::Age { percent: 87 }));
    }

    #[test]
    fn an_unmeasured_partition_withholds_the_depth_but_no_warning() {
        let deleted = LogSample { log_start: 11, ..SAMPLE };
        assert_eq!(assess(&[None, Some(deleted)]), (None, Some(Threat::Deleted { records: 1 })));
    }
}
