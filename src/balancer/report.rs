//! The balancer's load poll, and the report with which a broker responds. A broker reports only
//! when it is polled.
//!
//! A broker reports strain if one of its ISRs has lost an active follower, or if its mean produce
//! latency is both 50% and 2 ms above the level before the balancer's moves (reassignments).

use super::planner::DiskLoad;
use parking_lot::Mutex;
use rookery_raft::controller::DiskSpace;
use rookery_replica::{CopyProgress, LeaderLoad, ProduceLatency, ReplicaManager};
use rookery_storage::disk_space::SpaceReading;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Fewer requests say nothing about latency.
const REQUESTS_MIN: u64 = 10;
/// A smaller rise in latency is noise.
const LATENCY_MARGIN: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Poll {
    /// Whether to report the partitions that the broker leads.
    pub with_partitions: bool,
    /// Whether the broker has a replica of a partition that the balancer is moving.
    pub is_involved: bool,
    /// The rate of the broker's copies from now on. `None` is the configured rate.
    pub bytes_per_second: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub disk: DiskLoad,
    pub partitions: Vec<LeaderLoad>,
    pub copies: Vec<CopyProgress>,
    /// Since the last poll, produce latency has risen or followers have fallen out of sync.
    pub is_strained: bool,
}

pub(super) struct Reporter {
    replicas: Arc<ReplicaManager>,
    space: watch::Receiver<SpaceReading>,
    state: Mutex<(Capacity, LatencyImpact)>,
}

impl Reporter {
    pub fn new(replicas: Arc<ReplicaManager>, space: watch::Receiver<SpaceReading>) -> Self {
        Self { replicas, space, state: Mutex::default() }
    }

    /// Applies the poll's copy rate and measures the load. **Blocks**: it takes the lock of every
    /// log.
    pub fn report(&self, poll: Poll) -> Report {
        let (capacity, impact) = &mut *self.state.lock();
        self.replicas.set_balancer_rate(poll.bytes_per_second);
        let load = self.replicas.take_load(poll.with_partitions);
        let SpaceReading { level, space, .. } = *self.space.borrow();
        let disk = DiskLoad {
            // Zero stands for a disk that has not been measured.
            capacity_bytes: capacity.update(load.live_bytes, space.available).min(space.total),
            free_bytes: if level == DiskSpace::Ample { space.available } else { 0 },
        };
        let is_strained = impact.update(poll.is_involved, load.latency, load.lagging_followers);
        Report { disk, partitions: load.leaders, copies: load.copies, is_strained }
    }
}

/// Estimates the space that logs can use. The journal frees deleted records late, and without them
/// a disk would seem to shrink with each replica that leaves it.
#[derive(Default)]
struct Capacity {
    bytes: u64,
    live: u64,
    reclaimable: u64,
}

impl Capacity {
    fn update(&mut self, live: u64, free: u64) -> u64 {
        let visible = live.saturating_add(free);
        let deleted = self.reclaimable + self.live.saturating_sub(live);
        let reclaimable = deleted.min(self.bytes.saturating_sub(visible));
        *self = Self { bytes: visible + reclaimable, live, reclaimable };
        self.bytes
    }
}

/// Compares the producers' latency during moves with their latency before.
#[derive(Default)]
struct LatencyImpact {
    normal: Option<Duration>,
    was_involved: bool,
    lagging_followers: usize,
}

impl LatencyImpact {
    fn update(&mut self, is_involved: bool, latency: ProduceLatency, lagging_followers: usize) -> bool {
        let was_involved = std::mem::replace(&mut self.was_involved, is_involved);
        let isr_shrank = std::mem::replace(&mut self.lagging_followers, lagging_followers) < lagging_followers;
        let mean = (latency.requests >= REQUESTS_MIN).then(|| latency.total.div_f64(latency.requests as f64));
        if is_involved || was_involved {
            let is_slow = |(mean, normal): (Duration, Duration)| mean > normal + LATENCY_MARGIN.max(normal / 2);
            return isr_shrank || mean.zip(self.normal).is_some_and(is_slow);
        }
        if let Some(mean) = mean {
            self.normal = Some((self.normal.unwrap_or(mean) * 3 + mean) / 4);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_includes_deleted_records_but_not_the_files_of_other_programs() {
        let mut capacity = Capacity::default();
        assert_eq!(capacity.update(900, 100), 1000);
        assert_eq!(capacity.update(600, 100), 1000, "deleted, and not yet reclaimed");
        assert_eq!(capacity.update(600, 400), 1000, "reclaimed");
        assert_eq!(capacity.update(600, 100), 700, "another program wrote 300 bytes");
    }

    #[test]
    fn a_broker_is_strained_if_latency_rises_or_an_isr_shrinks_during_a_move() {
        let latency = |requests, millis| ProduceLatency { requests, total: Duration::from_millis(requests * millis) };
        let mut impact = LatencyImpact::default();
        assert!(!impact.update(false, latency(100, 10), 1));
        assert!(!impact.update(true, latency(100, 14), 1));
        assert!(!impact.update(true, latency(2, 500), 1), "too few requests");
        assert!((0..20).all(|_| impact.update(true, latency(100, 16), 1)), "this does not become normal");
        assert!(impact.update(true, latency(100, 10), 2));
        assert!(!impact.update(true, latency(100, 10), 2));
    }
}
