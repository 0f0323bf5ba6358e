//! The calls with which a coordinator has the partition leaders measure the age and size of a
//! group's *backlog*: its unfinished or unread records. They read logs, and load no
//! share-partition.

use super::admin::LOOKUP_TIMEOUT;
use super::oldest::{Oldest, Search};
use super::router::by_leader;
use super::{Call, LocalBroker, RpcError, ShareRouter, Target, Traffic, kind};
use crate::manager::RetentionRisk;
use futures_util::future::join_all;
use rookery_protocol::error::ErrorCode;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::retention_hold::HoldConfig;
use rookery_replica::Partition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const PROBES_PER_CALL: usize = 256;
/// How long a call waits for tiered storage, and then for the disk. Later calls find the rest.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(1);
const READ_WAIT: Duration = Duration::from_secs(2);
/// A leader refuses calls while those of other coordinators hold its memory.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The offset of a group that reads has moved by the next round, so a search must end in this one.
const CALLS_PER_PROBE_MAX: usize = 4;
/// What a query of the time index for a backlog's size costs, in bytes.
const INDEX_QUERY_COST: usize = 16 << 10;
const RECENT_SAMPLES_MAX: usize = 10_000;

/// Whose backlog is measured. The serde names are a peer format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReaderKind {
    /// A share group.
    #[default]
    Queue,
    /// A group that commits offsets.
    Group,
}

/// The first unfinished or unread offset of one or more groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BacklogStart {
    pub partition: TopicIdPartition,
    pub offset: i64,
}

/// A log from a [`BacklogStart`] on.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LogSample {
    pub log_start: i64,
    pub high_watermark: i64,
    /// Of the first batch: negative if it has none, and `None` if no record is left.
    pub timestamp: Option<i64>,
    /// The topic's limits; negative for none.
    pub retention_ms: i64,
    pub retention_bytes: i64,
    /// Measured only if `retention_bytes` is set, or if retention waits for some groups.
    pub bytes: u64,
    pub oldest: Option<Oldest>,
    /// What the leader's reads for this sample cost, in bytes.
    pub cost: usize,
    /// Set if the start of a consumer group's backlog was deleted.
    pub deleted: Option<Deleted>,
    /// The highest offset that any consumer has requested after it was deleted.
    pub missed_offset: Option<i64>,
}

/// The first deleted offset of a backlog. The serde names are a peer format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deleted {
    pub offset: i64,
    /// When it was appended, or later: a log forgets the times of deleted records when it reopens.
    pub appended_ms: i64,
}

impl LogSample {
    /// The time since the backlog's first record was appended: 0 if it has none, and `None` if that
    /// is unknown.
    pub fn age_ms(&self, now_ms: i64) -> Option<i64> {
        let since_ms = match self.oldest? {
            Oldest::Record(record) => record.appended_ms,
            Oldest::None { .. } => now_ms,
            Oldest::Unknown { .. } => return None,
        };
        Some(now_ms.saturating_sub(since_ms).max(0))
    }
}

/// The latest sample of each backlog, if it has one.
pub(crate) type Samples = BTreeMap<BacklogStart, Option<LogSample>>;
/// A backlog to measure, with its previous sample, from which the leader continues its search.
type Probe = (BacklogStart, Option<LogSample>);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MeasureBacklogs {
    probes: Vec<Probe>,
    reader: ReaderKind,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ListRetentionRisks {
    group: Option<String>,
}

impl ShareRouter {
    /// Whether the nodes serve these calls.
    pub(crate) fn measures_backlogs(&self) -> bool {
        Self::check_enabled(&self.metadata.image()).is_ok()
    }

    /// Replaces the samples of the partitions whose leaders respond within `time_limit`.
    pub(crate) async fn measure_backlogs(
        &self,
        reader: ReaderKind,
        mut samples: Samples,
        time_limit: Duration,
    ) -> Samples {
        for (start, sample) in &mut samples {
            *sample = sample.map(|old| LogSample { oldest: old.oldest.map(Oldest::aged), cost: 0, ..old });
            // The sample of a group at the end would only enlarge the request.
            let unsearched = Some(Oldest::Unknown { next: start.offset });
            sample.take_if(|old| reader == ReaderKind::Group && old.oldest == unsearched);
        }
        if !self.measures_backlogs() {
            return samples;
        }
        let mut leaders = by_leader(&self.metadata.image(), samples, |probe| probe.0.partition);
        let mut calls = Vec::new();
        for (leader, probes) in &mut leaders {
            if let Ok(leader) = leader {
                calls.push(self.measure_at(*leader, reader, probes));
            }
        }
        let _ = timeout(time_limit, join_all(calls)).await;
        leaders.into_values().flatten().collect()
    }

    async fn measure_at(&self, leader: NodeId, reader: ReaderKind, probes: &mut [Probe]) {
        let mut pending = Vec::from_iter(0..probes.len());
        for _ in 0..CALLS_PER_PROBE_MAX {
            let mut unfinished = Vec::new();
            for chunk in pending.chunks(PROBES_PER_CALL) {
                let call = MeasureBacklogs { probes: chunk.iter().map(|at| probes[*at]).collect(), reader };
                let Ok(measured) = self.call(Target::Broker(leader), &call, CALL_TIMEOUT).await else { return };
                unfinished.extend(store_samples(probes, chunk, measured));
            }
            pending = unfinished;
        }
    }

    /// Measures the backlogs now, and continues the searches of recent calls. Checks no ACL.
    pub(crate) async fn sample_backlogs(&self, reader: ReaderKind, starts: &[BacklogStart]) -> Vec<Option<LogSample>> {
        let mut requested = Samples::new();
        {
            let mut recent = self.recent_samples.lock();
            let recent = recent.entry(reader).or_default();
            requested.extend(starts.iter().map(|start| (*start, recent.get(start).copied().flatten())));
        }
        let samples = self.measure_backlogs(reader, requested, LOOKUP_TIMEOUT).await;
        let found = starts.iter().map(|start| samples.get(start).copied().flatten()).collect();
        let mut recent = self.recent_samples.lock();
        let recent = recent.entry(reader).or_default();
        if recent.len() + samples.len() > RECENT_SAMPLES_MAX {
            recent.clear();
        }
        recent.extend(samples.into_iter().take(RECENT_SAMPLES_MAX));
        found
    }

    /// The risks of one group or of all, from the brokers that respond. The worst is first.
    pub async fn retention_risks(&self, group: Option<&str>) -> Vec<RetentionRisk> {
        let call = ListRetentionRisks { group: group.map(str::to_owned) };
        let mut calls = Vec::new();
        if self.measures_backlogs() {
            for broker in self.metadata.image().cluster.brokers() {
                calls.push(timeout(LOOKUP_TIMEOUT, self.call_once(Target::Broker(broker.id()), &call)));
            }
        }
        RetentionRisk::worst(join_all(calls).await.into_iter().flatten().flatten().flatten().collect())
    }
}

/// Stores the response for the probes at `indexes`. Returns those whose search has not ended.
fn store_samples(probes: &mut [Probe], indexes: &[usize], measured: Vec<Option<LogSample>>) -> Vec<usize> {
    let mut unfinished = Vec::new();
    for (&at, new) in indexes.iter().zip(measured) {
        let Some(new) = new else { continue };
        let sample = &mut probes[at].1;
        let cost = new.cost.saturating_add(sample.map_or(0, |old| old.cost));
        *sample = Some(LogSample { cost, ..new });
        if matches!(new.oldest, Some(Oldest::Unknown { .. })) {
            unfinished.push(at);
        }
    }
    unfinished
}

impl Call for MeasureBacklogs {
    const KIND: u16 = kind::MEASURE_BACKLOGS;
    const TRAFFIC: Traffic = Traffic::Commands;
    const BYTES_MAX: usize = PROBES_PER_CALL * 512;
    type Response = Vec<Option<LogSample>>;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        let Self { probes, reader } = self;
        if probes.len() > PROBES_PER_CALL {
            return Err(ErrorCode::InvalidRequest.into());
        }
        let broker = local.broker.clone();
        let image = broker.image();
        let mut searches = Vec::new();
        for (start, previous) in &probes {
            let topic = image.topics.by_id(start.partition.topic_id);
            searches.push(topic.zip(local.replicas.partition(start.partition)).and_then(|(topic, replica)| {
                let previous = previous.and_then(|sample| sample.oldest);
                Search::begin(replica, start.offset, reader, previous, image.is_compacted(&topic.name))
            }));
        }
        let mut downloads = Vec::new();
        for search in searches.iter_mut().flatten() {
            if search.is_in_bucket() {
                downloads.push(search.search_bucket());
            }
        }
        let _ = timeout(DOWNLOAD_WAIT, join_all(downloads)).await;
        let samples = rookery_storage::blocking(move || {
            let deadline = Instant::now() + READ_WAIT;
            let samples = probes.into_iter().zip(searches).map(|((start, previous), search)| {
                let mut search = search?;
                search.search_log(deadline);
                let topic = &image.topics.by_id(start.partition.topic_id)?.name;
                let limit = |name: &'static str| match image.is_retention_bound(topic) {
                    true => broker.config.topic_configs.number(&image, topic, name),
                    false => -1,
                };
                let retention_bytes = limit("retention.bytes");
                let mut bytes = Some(0);
                if let Oldest::Record(record) = search.oldest
                    && (retention_bytes >= 0 || HoldConfig::of(&image, topic).is_some())
                {
                    let measure = || bytes_from(&search.replica, record.offset);
                    bytes = size_within(deadline, previous, &mut search.cost, measure);
                }
                let sample = sample(&search, reader, limit("retention.ms"), retention_bytes, bytes)?;
                // Compaction is meant to remove records that a later one has replaced.
                if reader == ReaderKind::Queue || image.is_only_compacted(topic) {
                    return Some(sample);
                }
                let deleted = first_deleted(&search, start.offset, previous);
                Some(LogSample { deleted, missed_offset: search.replica.missed_offset(), ..sample })
            });
            samples.collect::<Vec<_>>()
        });
        Ok(samples.await.ok_or(ErrorCode::NotLeaderOrFollower)?)
    }
}

/// The first offset from `offset` on that was deleted and may have held a record for the group.
fn first_deleted(search: &Search, offset: i64, previous: Option<LogSample>) -> Option<Deleted> {
    let at = |offset| Deleted { offset, appended_ms: *search.replica.appended_ms(offset).end() };
    let first = match previous.map(|previous| (previous.deleted, previous.oldest)) {
        _ if offset >= search.log_start => return None,
        Some((Some(known), _)) => known,
        Some((_, Some(Oldest::Record(record)))) => Deleted { offset: record.offset, appended_ms: record.appended_ms },
        // That search has passed only markers and aborted records.
        Some((_, Some(searched))) => at(searched.offset().max(offset)),
        // A group that has read a whole transaction commits the offset of its marker.
        _ if offset + 1 == search.log_start => return None,
        _ => at(offset),
    };
    (first.offset < search.log_start).then_some(first)
}

/// The size of both tiers from `offset` on. The part in the bucket is an estimate. **Blocks.**
fn bytes_from(replica: &Partition, offset: i64) -> Option<u64> {
    let Some(pointer) = replica.remote_pointer().filter(|_| replica.remote_offsets().contains(&offset)) else {
        return replica.log().bytes_from(offset).ok();
    };
    let share = (pointer.end - offset) as f64 / (pointer.end - pointer.log_start).max(1) as f64;
    Some((pointer.bytes as f64 * share.min(1.0)) as u64 + replica.log().bytes_from(pointer.end).ok()?)
}

/// Runs `measure` and adds that to `cost`. After `deadline`, returns the previous size instead.
fn size_within(
    deadline: Instant,
    previous: Option<LogSample>,
    cost: &mut usize,
    measure: impl FnOnce() -> Option<u64>,
) -> Option<u64> {
    if Instant::now() >= deadline {
        return previous.map(|sample| sample.bytes).filter(|bytes| *bytes > 0);
    }
    *cost += INDEX_QUERY_COST;
    measure()
}

/// Builds the sample from the result of a search, and the backlog's size unless that is unknown.
fn sample(
    search: &Search,
    reader: ReaderKind,
    retention_ms: i64,
    retention_bytes: i64,
    bytes: Option<u64>,
) -> Option<LogSample> {
    let Search { log_start, high_watermark, oldest, cost, .. } = *search;
    let (timestamp, bytes) = match oldest {
        // The lag of a consumer group does not depend on the size.
        Oldest::Record(record) => (Some(record.timestamp), bytes.or((reader == ReaderKind::Group).then_some(0))?),
        // A queue without a timestamp would count as empty.
        Oldest::Unknown { .. } if reader == ReaderKind::Queue => return None,
        Oldest::Unknown { .. } | Oldest::None { .. } => (None, 0),
    };
    let oldest = Some(oldest);
    Some(LogSample {
        log_start,
        high_watermark,
        timestamp,
        retention_ms,
        retention_bytes,
        bytes,
        oldest,
        cost,
        ..LogSample::default()
    })
}

impl Call for ListRetentionRisks {
    const KIND: u16 = kind::LIST_RETENTION_RISKS;
    const TRAFFIC: Traffic = Traffic::Commands;
    type Response = Vec<RetentionRisk>;

    async fn serve(self, local: &LocalBroker) -> Result<Self::Response, RpcError> {
        Ok(local.manager()?.retention_risks(self.group.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::OldestRecord;
    use rookery_peer::message::to_bytes;
    use rookery_replica::testing::P;

    #[test]
    fn only_an_unfinished_search_is_repeated_and_its_costs_add_up() {
        let found = |oldest: Oldest| Some(LogSample { oldest: Some(oldest), cost: 7, ..LogSample::default() });
        let at_end = Oldest::None { next: 9 };
        let mut probes: [Probe; 3] = [(BacklogStart { partition: P, offset: 0 }, None); 3];
        let measured = vec![found(at_end), None, found(Oldest::Unknown { next: 4 })];
        assert_eq!(store_samples(&mut probes, &[0, 1, 2], measured), [2]);
        assert!(store_samples(&mut probes, &[2], vec![found(at_end)]).is_empty());
        let results = probes.map(|(_, sample)| sample.map(|sample| (sample.oldest, sample.cost)));
        assert_eq!(results, [Some((Some(at_end), 7)), None, Some((Some(at_end), 14))]);
    }

    #[test]
    fn a_size_is_charged_and_is_not_measured_after_the_deadline() {
        let previous = Some(LogSample { bytes: 5, ..LogSample::default() });
        let now = Instant::now();
        let mut cost = 0;
        assert_eq!(size_within(now + Duration::from_hours(1), previous, &mut cost, || Some(9)), Some(9));
        assert_eq!(size_within(now, previous, &mut cost, || Some(9)), Some(5));
        assert_eq!(size_within(now, None, &mut cost, || Some(9)), None);
        assert_eq!(cost, INDEX_QUERY_COST);
    }

    #[test]
    fn a_full_call_fits_its_limit() {
        let big = i64::MAX;
        let oldest = Oldest::Record(OldestRecord { offset: big, timestamp: big, appended_ms: big, is_stable: true });
        let sample = LogSample {
            log_start: big,
            high_watermark: big,
            timestamp: Some(big - 5),
            retention_ms: big,
            retention_bytes: big,
            bytes: u64::MAX,
            oldest: Some(oldest),
            cost: 0,
            deleted: Some(Deleted { offset: big, appended_ms: big }),
            missed_offset: Some(big),
        };
        let probes = vec![(BacklogStart { partition: P, offset: big }, Some(sample)); PROBES_PER_CALL];
        let sent = to_bytes(&MeasureBacklogs { probes, reader: ReaderKind::Queue });
        assert!(sent.len() <= MeasureBacklogs::BYTES_MAX);
    }
}
