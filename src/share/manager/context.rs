//! The state that all share-partitions of a broker use: its services, its clocks and the order of
//! requests. Also caches each group's policy.

use super::backend::StateBackend;
use super::monitor::Monitor;
use crate::partition::Now;
use crate::policy::SharePolicy;
use parking_lot::Mutex;
use rookery_base::state_budget::StateBudget;
use rookery_coordinator::group::ProtocolConfigs;
use rookery_raft::ids::MetadataOffset;
use rookery_replica::{Clock, ReplicaManager};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The parts of a broker that share-partitions use.
pub struct ShareManagerParts {
    pub replicas: Arc<ReplicaManager>,
    pub backend: Arc<dyn StateBackend>,
    pub configs: ProtocolConfigs,
    /// For the wall clock, which decides when delayed records are due.
    pub clock: Arc<dyn Clock>,
    pub budget: StateBudget,
    /// Closes all share-partitions.
    pub stop: CancellationToken,
}

/// A position in the order of this broker's fetches and requests to coordinators. Unlike two
/// readings of a clock, no two are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival(u64);

impl Arrival {
    /// An evenly spread number, to choose a fetch's first partition. The plain counter could fall
    /// in step with a member's requests.
    pub(super) fn scattered(self) -> usize {
        (self.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40) as usize
    }
}

pub(super) struct Context {
    pub parts: ShareManagerParts,
    pub monitor: Monitor,
    arrivals: AtomicU64,
    started: Instant,
}

impl Context {
    pub fn new(parts: ShareManagerParts) -> Self {
        Self { parts, monitor: Monitor::default(), arrivals: AtomicU64::new(1), started: Instant::now() }
    }

    pub fn arrival(&self) -> Arrival {
        Arrival(self.arrivals.fetch_add(1, Ordering::SeqCst))
    }

    pub fn now(&self) -> Now {
        Now { monotonic_ms: self.started.elapsed().as_millis() as i64, wall_ms: self.parts.clock.wall_ms() }
    }
}

/// One group's policy, parsed at most once per metadata image.
#[derive(Default)]
pub(super) struct PolicyCache(Mutex<Option<(MetadataOffset, Arc<SharePolicy>)>>);

impl PolicyCache {
    pub fn get(&self, context: &Context, group: &str) -> Arc<SharePolicy> {
        let mut cached = self.0.lock();
        let image = context.parts.replicas.image();
        cached.take_if(|(offset, _)| *offset != image.offset);
        let resolve = || (image.offset, Arc::new(SharePolicy::resolve(&context.parts.configs, &image, group)));
        cached.get_or_insert_with(resolve).1.clone()
    }
}
