//! The balancer with synthetic load reports, for `tests/bench/scale`. Not a supported API.

use super::engine::Engine;
use super::planner::DiskLoad;
use super::report::Report;
use rookery_raft::controller::balancer_control::BalancerCommand;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::broker_configs::BrokerConfigs;
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use rookery_replica::LeaderLoad;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const DISK: DiskLoad = DiskLoad { capacity_bytes: 1 << 44, free_bytes: 1 << 43 };
/// Longer than every delay of the balancer.
const ROUND: Duration = Duration::from_secs(3600);

/// A balancer in mode `full`.
pub struct BenchmarkBalancer {
    engine: Engine,
    now: Duration,
}

/// The result of one round.
pub struct BenchmarkRound {
    /// The time to merge the reports and plan.
    pub took: Duration,
    /// The number of planned moves.
    pub moves: usize,
    /// What the balancer would submit first.
    pub commands: Vec<BalancerCommand>,
}

impl BenchmarkBalancer {
    /// Starts without load data.
    pub fn new(image: Arc<MetadataImage>) -> Self {
        let settings = [("balancer.mode", "full".to_owned()), ("balancer.imbalance.duration.ms", "0".to_owned())];
        let configs = BrokerConfigs::new(NodeId::NONE, settings);
        Self { engine: Engine::new(Arc::new(configs), image, Duration::ZERO), now: Duration::ZERO }
    }

    /// Plans after an hour with `image`. Each partition holds an hour of its `bytes_per_second`.
    pub fn round(
        &mut self,
        image: &Arc<MetadataImage>,
        bytes_per_second: impl Fn(TopicIdPartition, &PartitionRegistration) -> u64,
    ) -> BenchmarkRound {
        self.engine.observe(image.clone(), self.now);
        self.now += ROUND;
        let polls = self.engine.polls(true);
        let mut reports: BTreeMap<_, _> =
            polls.by_broker.keys().map(|broker| (*broker, Report { disk: DISK, ..Report::default() })).collect();
        for (partition, state) in image.topics.partitions() {
            let bytes = bytes_per_second(partition, state) * ROUND.as_secs();
            let millis = ROUND.as_millis() as u64;
            let load = LeaderLoad { partition, size_bytes: bytes, bytes_in: bytes, bytes_out: bytes, millis };
            reports.entry(state.leader).and_modify(|report| report.partitions.push(load));
        }
        let began = Instant::now();
        self.engine.record(&polls, reports, self.now);
        let took = began.elapsed();
        let moves = self.engine.status(NodeId::NONE, self.now).pending;
        BenchmarkRound { took, moves, commands: self.engine.commands(self.now) }
    }
}
