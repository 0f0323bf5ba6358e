//! Predicts the bytes and the duration of a plan.
//!
//! Brokers copy in parallel, each at the throttle rate, so the busiest receiver sets the duration.
//! A partition grows while it waits for its turn. Retention and back-off are not predicted.

use super::{ClusterLoad, Forecast, Move, PartitionLoad, Settings};
use rookery_raft::ids::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) fn of(moves: &[Move], load: &ClusterLoad, settings: &Settings) -> Forecast {
    let mut copies: BTreeMap<NodeId, Vec<PartitionLoad>> = BTreeMap::new();
    for planned in moves {
        let partition = load.partitions.get(&planned.partition).copied().unwrap_or_default();
        planned.adding().for_each(|broker| copies.entry(broker).or_default().push(partition));
    }
    let rate = settings.bytes_per_second.max(1) as f64;
    let mut bytes = 0.0;
    let mut longest = 0.0_f64;
    for queue in copies.values() {
        let mut seconds = 0.0;
        for batch in queue.chunks(settings.copies_per_broker.max(1)) {
            let size: f64 = batch.iter().map(|partition| partition.size_bytes as f64).sum();
            let growth: f64 = batch.iter().map(|partition| partition.bytes_in as f64).sum();
            seconds += (size + growth * seconds) / rate;
            bytes += size + growth * seconds;
        }
        longest = longest.max(seconds);
    }
    Forecast { moves: moves.len(), bytes: bytes as u64, duration: Duration::from_millis((longest * 1000.0) as u64) }
}
