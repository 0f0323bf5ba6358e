//! Stores one broker's last hour of traffic, latency and lag samples. It does no I/O.

use super::merge::add;
use super::series::{Rows, Series, Slot, Span, Table};
use rookery_coordinator::group::GroupId;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use rookery_replica::latency::BUCKETS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Per second: bytes in, bytes out, records in, records out.
pub type TrafficRow = [f32; TRAFFIC];
pub const TRAFFIC: usize = 4;
/// A broker's totals are a [`TrafficRow`], its groups' lag and its latency histogram.
pub const TOTALS: usize = LATENCY_AT + BUCKETS;
pub const LAG_AT: usize = TRAFFIC;
pub const LATENCY_AT: usize = LAG_AT + 1;

/// The brokers whose totals are kept, at 64 KiB each: this one, its neighbors in id order, and
/// former neighbors.
const BROKERS_MAX: usize = 6;
/// A group with a longer id counts in the totals, but has no series.
const GROUP_ID_BYTES_MAX: usize = 255;
/// The memory for a series' map entry and group id.
const KEY_BYTES: usize = 400;
/// The memory for one offset while it is sampled.
const OFFSET_BYTES: usize = 64;

/// What each broker keeps, if it has the responding node's `memory.budget`. Beyond these limits it
/// keeps the series with the largest values.
#[derive(Clone, Copy, Serialize, ToSchema)]
pub struct HistoryLimits {
    pub topics: usize,
    pub groups: usize,
    /// Pairs of a group and a partition.
    pub partitions: usize,
    /// The committed offsets that one sample reads. Further groups are left out of all lag.
    pub offsets: usize,
}

impl HistoryLimits {
    pub fn within(memory_bytes: usize) -> Self {
        let quarter = memory_bytes.saturating_sub(BROKERS_MAX * Series::<TOTALS>::BYTES) / 4;
        let lags = quarter / (Series::<1>::BYTES + KEY_BYTES);
        let topics = quarter / (Series::<TRAFFIC>::BYTES + KEY_BYTES);
        Self { topics, groups: lags, partitions: lags, offsets: quarter / OFFSET_BYTES }
    }
}

pub struct Sample {
    /// The topics that had traffic.
    pub traffic: BTreeMap<TopicId, TrafficRow>,
    pub latency: [f32; BUCKETS],
    pub lag: LagSample,
}

#[derive(Default)]
pub struct LagSample {
    pub groups: Vec<GroupSample>,
    /// A partition of `__consumer_offsets` could not be read.
    pub is_incomplete: bool,
    /// There are more offsets than [`HistoryLimits::offsets`].
    pub is_truncated: bool,
}

pub struct GroupSample {
    pub id: GroupId,
    /// Grouped by topic. The lag is NaN if the leader did not respond.
    pub partitions: Vec<(TopicIdPartition, f32)>,
}

impl GroupSample {
    fn lag(&self) -> f32 {
        self.partitions.iter().map(|(_, lag)| lag).sum()
    }
}

/// A group in the last sample.
#[derive(Serialize, Deserialize)]
pub struct CurrentGroup {
    pub id: GroupId,
    pub lag: f32,
    pub topics: Vec<TopicId>,
}

pub struct Store {
    node: NodeId,
    brokers: BTreeMap<NodeId, Series<TOTALS>>,
    pub topics: Table<TopicId, TRAFFIC>,
    /// Zero in the slots in which a topic without a row is known to have been idle.
    idle: Series<TRAFFIC>,
    pub groups: Table<GroupId, 1>,
    pub partitions: Table<(GroupId, TopicIdPartition), 1>,
    /// `None` before the first sample.
    pub current_traffic: Option<Vec<(TopicId, TrafficRow)>>,
    /// Only the groups that have a series.
    pub current_groups: Vec<CurrentGroup>,
    /// Whether the last sample has left out groups, because they had too many offsets.
    pub skips_offsets: bool,
}

impl Store {
    pub fn new(node: NodeId, limits: HistoryLimits) -> Self {
        Self {
            node,
            brokers: BTreeMap::new(),
            topics: Table::new(limits.topics),
            idle: Series::default(),
            groups: Table::new(limits.groups),
            partitions: Table::new(limits.partitions),
            current_traffic: None,
            current_groups: Vec::new(),
            skips_offsets: false,
        }
    }

    pub fn record(&mut self, slot: Slot, sample: Sample, exists: impl Fn(TopicId) -> bool) {
        let Sample { mut traffic, latency, lag } = sample;
        let mut totals = [0.0; TOTALS];
        totals[..TRAFFIC].copy_from_slice(&traffic.values().copied().fold([0.0; TRAFFIC], add));
        totals[LAG_AT] += if lag.is_incomplete { f32::NAN } else { lag.groups.iter().map(GroupSample::lag).sum() };
        totals[LATENCY_AT..].copy_from_slice(&latency);
        self.brokers.entry(self.node).or_default().set(slot, totals);
        // No query can name a deleted topic, and it would keep live ones out of a full table.
        traffic.retain(|topic, _| exists(*topic));
        self.topics.retain(|topic| exists(*topic));
        self.partitions.retain(|(_, partition)| exists(partition.topic_id));
        self.record_traffic(slot, traffic);
        self.record_lag(slot, lag);
    }

    fn record_traffic(&mut self, slot: Slot, mut traffic: BTreeMap<TopicId, TrafficRow>) {
        self.current_traffic = Some(traffic.clone().into_iter().collect());
        self.topics.drop_zeros();
        for (topic, _) in self.topics.iter() {
            traffic.entry(*topic).or_default();
        }
        self.topics.record(slot, traffic);
        if self.topics.is_truncated {
            // The past of an evicted topic must not read as idle.
            self.idle = Series::default();
        } else {
            self.idle.set(slot, [0.0; TRAFFIC]);
        }
    }

    fn record_lag(&mut self, slot: Slot, mut sample: LagSample) {
        self.skips_offsets = sample.is_truncated;
        sample.groups.retain(|group| group.id.len() <= GROUP_ID_BYTES_MAX);
        let totals = sample.groups.iter().map(|group| (group.id.clone(), [group.lag()]));
        self.groups.record(slot, totals.filter(|(_, [lag])| !lag.is_nan()));
        let partitions = sample.groups.iter().flat_map(|group| {
            group.partitions.iter().map(move |(partition, lag)| ((group.id.clone(), *partition), [*lag]))
        });
        self.partitions.record(slot, partitions.filter(|(_, [lag])| !lag.is_nan()));
        sample.groups.retain(|group| self.groups.get(&group.id).is_some());
        let current = sample.groups.iter().map(|group| {
            let topics = group.partitions.chunk_by(|a, b| a.0.topic_id == b.0.topic_id).map(|run| run[0].0.topic_id);
            CurrentGroup { id: group.id.clone(), lag: group.lag(), topics: topics.collect() }
        });
        self.current_groups = current.collect();
    }

    /// Fills the gaps in a broker's totals from another node's copy.
    pub fn copy_totals(&mut self, broker: NodeId, span: Span, rows: &Rows<TOTALS>) {
        let series = self.brokers.entry(broker).or_default();
        for (point, slot) in span.slots().enumerate() {
            if let Some(row) = rows.get(point).filter(|_| series.get(slot).is_none()) {
                series.set(slot, row);
            }
        }
        let copies = self.brokers.iter().filter(|(id, _)| **id != self.node);
        let oldest = copies.min_by_key(|(_, series)| series.newest()).map(|(id, _)| *id);
        if let Some(oldest) = oldest.filter(|_| self.brokers.len() > BROKERS_MAX) {
            self.brokers.remove(&oldest);
        }
    }

    /// This broker's totals, and those of `others` of which it has a copy.
    pub fn totals(&self, others: &[NodeId], span: Span) -> BTreeMap<NodeId, Rows<TOTALS>> {
        let selected = self.brokers.iter().filter(|(id, _)| **id == self.node || others.contains(id));
        selected.map(|(id, series)| (*id, series.read(span))).collect()
    }

    pub fn topic(&self, topic: TopicId, span: Span) -> Rows<TRAFFIC> {
        let series = self.topics.get(&topic);
        Rows::of(span, |slot| series.and_then(|series| series.get(slot)).or_else(|| self.idle.get(slot)))
    }
}
