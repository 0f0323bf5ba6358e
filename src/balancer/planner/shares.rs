//! Each broker's fair share of each metric, and the thresholds around it.
//!
//! Stored bytes are shared in proportion to disk capacity, and all else equally. Only *receivers*,
//! the brokers that may get replicas, have a share, so a drained broker never looks underused.
//!
//! A rack's share is limited to the replicas that it may hold. With three racks and three replicas,
//! each rack has a third of the data, however many brokers it has.

use super::Metric;
use super::model::{Model, NO_RACK};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Default)]
pub(super) struct Share {
    pub fair: f64,
    /// The distance from `fair` at which balancing starts. Positive for every receiver.
    pub start: f64,
}

/// Counts differ by one even in the best layout.
const COUNT_FLOOR: f64 = 1.25;

impl Share {
    /// The distance from `fair` at which balancing stops.
    pub(super) fn tolerance(self) -> f64 {
        self.start / 2.0
    }

    /// The squared distance of `value` outside the tolerance.
    pub(super) fn cost(self, value: f64) -> f64 {
        let outside = ((value - self.fair).abs() - self.tolerance()).max(0.0);
        outside * outside
    }
}

pub(super) struct Shares(Vec<[Share; Metric::ALL.len()]>);

impl Shares {
    pub(super) fn new(model: &Model<'_>) -> Self {
        let settings = model.input.settings;
        let knows_disks = model.receivers().all(|broker| model.brokers[broker].disk.is_some());
        let mut shares = vec![[Share::default(); Metric::ALL.len()]; model.brokers.len()];
        for metric in Metric::ALL {
            let weight = |broker: usize| match model.brokers[broker].disk {
                Some(disk) if knows_disks && metric == Metric::StoredBytes => disk.capacity_bytes as f64,
                _ => 1.0,
            };
            let floor = match metric {
                Metric::LeaderTraffic | Metric::BytesIn => settings.traffic_floor.max(1) as f64,
                Metric::StoredBytes => settings.size_floor.max(1) as f64,
                Metric::Replicas | Metric::Leaders => COUNT_FLOOR,
            };
            let mut weights = BTreeMap::new();
            for broker in model.receivers() {
                *weights.entry(model.brokers[broker].rack).or_default() += weight(broker);
            }
            let rack_shares = rack_shares(model, metric, &weights);
            for broker in model.receivers() {
                let rack = &model.brokers[broker].rack;
                let fair = rack_shares[rack] * weight(broker) / weights[rack];
                let start = floor.max(fair * f64::from(settings.imbalance_percent) / 100.0);
                shares[broker][metric as usize] = Share { fair, start };
            }
        }
        Self(shares)
    }

    pub(super) fn of(&self, broker: usize, metric: Metric) -> Share {
        self.0[broker][metric as usize]
    }
}

/// Divides the receivers' load in proportion to `weights`, but gives no rack more than its limit.
fn rack_shares(model: &Model<'_>, metric: Metric, weights: &BTreeMap<usize, f64>) -> BTreeMap<usize, f64> {
    let limit = if weights.contains_key(&NO_RACK) { f64::INFINITY } else { rack_limit(model, metric, weights.len()) };
    let mut load: f64 = model.receivers().map(|broker| model.brokers[broker].usage[metric] as f64).sum();
    let mut remaining_weight: f64 = weights.values().sum();
    let mut largest_first = Vec::from_iter(weights);
    largest_first.sort_by(|a, b| b.1.total_cmp(a.1));
    let shares = largest_first.into_iter().map(|(&rack, &weight)| {
        let share = limit.min(load * weight / remaining_weight.max(weight));
        load -= share;
        remaining_weight -= weight;
        (rack, share)
    });
    shares.collect()
}

/// The most load that one of `racks` can have while each partition uses as many racks as it can.
fn rack_limit(model: &Model<'_>, metric: Metric, racks: usize) -> f64 {
    let loads = model.partitions.iter().enumerate().map(|(index, partition)| {
        let replicas = 1 + model.replicas(index).len().saturating_sub(racks);
        replicas as f64 * partition.replica(true)[metric] as f64
    });
    loads.sum()
}
