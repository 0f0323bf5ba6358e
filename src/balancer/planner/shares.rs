//! Each broker's fair share of each metric, and the thresholds around it.
//!
//! Stored bytes are shared in proportion to disk capacity, and all else equally. Only brokers that
//! may receive replicas have a share, so a drained broker never looks underused.

use super::Metric;
use super::model::Model;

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
            let total: f64 = model.receivers().map(|broker| model.brokers[broker].usage[metric] as f64).sum();
            let weights: f64 = model.receivers().map(weight).sum();
            for broker in model.receivers() {
                let fair = total * weight(broker) / weights;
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
