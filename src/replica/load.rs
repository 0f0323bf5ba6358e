//! This broker's load, for the balancer. Requests only add to counters, which a poll reads and
//! resets.

use super::latency::LatencyHistogram;
use super::partition::Role;
use super::table::PartitionTable;
use rookery_raft::ids::{NodeId, TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Caps the latency of one request, so that a wait for a failover does not dominate the mean.
const LATENCY_MAX: Duration = Duration::from_secs(1);

/// A partition's client traffic since the last poll, or since this broker became its leader.
#[derive(Default)]
pub struct PartitionMeter {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    since_millis: AtomicU64,
}

impl PartitionMeter {
    pub(super) fn received(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Relaxed);
    }

    pub fn sent(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn restart(&self, now: Duration) {
        self.bytes_in.store(0, Relaxed);
        self.bytes_out.store(0, Relaxed);
        self.since_millis.store(now.as_millis() as u64, Relaxed);
    }

    fn take(&self, partition: TopicIdPartition, size_bytes: u64, now: Duration) -> LeaderLoad {
        let now = now.as_millis() as u64;
        LeaderLoad {
            partition,
            size_bytes,
            bytes_in: self.bytes_in.swap(0, Relaxed),
            bytes_out: self.bytes_out.swap(0, Relaxed),
            millis: now.saturating_sub(self.since_millis.swap(now, Relaxed)),
        }
    }
}

/// The time that produce requests have waited for their acknowledgement since the last poll.
#[derive(Default)]
pub struct LatencyMeter {
    requests: AtomicU64,
    micros: AtomicU64,
    /// The time of whole requests. The history reads and resets it, not the poll.
    pub requests_by_time: LatencyHistogram,
}

impl LatencyMeter {
    pub fn record(&self, latency: Duration) {
        self.requests.fetch_add(1, Relaxed);
        self.micros.fetch_add(latency.min(LATENCY_MAX).as_micros() as u64, Relaxed);
    }

    pub(super) fn take(&self) -> ProduceLatency {
        let total = Duration::from_micros(self.micros.swap(0, Relaxed));
        ProduceLatency { requests: self.requests.swap(0, Relaxed), total }
    }
}

#[derive(Clone, Copy, Default)]
pub struct ProduceLatency {
    pub requests: u64,
    pub total: Duration,
}

/// A partition that this broker leads, with the bytes of the last `millis` milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(from = "CompactLoad", into = "CompactLoad")]
pub struct LeaderLoad {
    pub partition: TopicIdPartition,
    pub size_bytes: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub millis: u64,
}

/// A `LeaderLoad` as a tuple, because field names would triple the size of a report.
type CompactLoad = (TopicId, i32, [u64; 4]);

impl From<LeaderLoad> for CompactLoad {
    fn from(load: LeaderLoad) -> Self {
        let LeaderLoad { partition, size_bytes, bytes_in, bytes_out, millis } = load;
        (partition.topic_id, partition.partition, [size_bytes, bytes_in, bytes_out, millis])
    }
}

impl From<CompactLoad> for LeaderLoad {
    fn from(compact: CompactLoad) -> Self {
        let (topic_id, partition, [size_bytes, bytes_in, bytes_out, millis]) = compact;
        Self { partition: TopicIdPartition { topic_id, partition }, size_bytes, bytes_in, bytes_out, millis }
    }
}

/// A replica that a reassignment is adding to this broker.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CopyProgress {
    pub partition: TopicIdPartition,
    pub size_bytes: u64,
    pub end_offset: i64,
}

#[derive(Default)]
pub struct BrokerLoad {
    /// The size of all replicas.
    pub live_bytes: u64,
    pub leaders: Vec<LeaderLoad>,
    pub copies: Vec<CopyProgress>,
    /// Followers of this broker that are out of sync although their own broker is active.
    pub lagging_followers: usize,
    pub latency: ProduceLatency,
}

impl BrokerLoad {
    /// Measures the local replicas. Leaves `latency` empty, and without `with_leaders` also
    /// `leaders`.
    pub(super) fn measure(table: &PartitionTable, node: NodeId, with_leaders: bool, now: Duration) -> Self {
        let image = table.image.load_full();
        let mut load = Self::default();
        for (&partition, replica) in table.load_full().iter() {
            let Some(state) = image.partition(partition) else { continue };
            let log = replica.log();
            let size_bytes = log.size_bytes();
            load.live_bytes += size_bytes;
            if state.adding.contains(&node) {
                load.copies.push(CopyProgress { partition, size_bytes, end_offset: log.offsets().synced_end });
            }
            if matches!(replica.role(), (Role::Leader, _)) {
                let behind = state.replicas.iter().filter(|id| !state.isr.contains(id) && !state.adding.contains(id));
                load.lagging_followers += behind.filter(|id| image.cluster.is_active(**id)).count();
                load.leaders.extend(with_leaders.then(|| replica.meter.take(partition, size_bytes, now)));
            }
        }
        load
    }
}
