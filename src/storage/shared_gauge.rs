//! [`SharedGauge`]: one metric to which each log directory of a node contributes a value.

use metrics::Gauge;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

type Parts = Arc<Mutex<BTreeMap<u64, f64>>>;

/// Global, like the metrics.
static GAUGES: Mutex<BTreeMap<String, Parts>> = Mutex::new(BTreeMap::new());
static NEXT_PART: AtomicU64 = AtomicU64::new(0);

/// One contribution, which ends when it is dropped.
pub struct SharedGauge {
    gauge: Gauge,
    combine: fn(f64, f64) -> f64,
    parts: Parts,
    part: u64,
}

impl SharedGauge {
    /// `gauge` shows all contributions with the same `key`, folded by `combine`.
    pub fn new(key: &str, gauge: Gauge, combine: fn(f64, f64) -> f64) -> Self {
        let parts = GAUGES.lock().entry(key.to_owned()).or_default().clone();
        Self { gauge, combine, parts, part: NEXT_PART.fetch_add(1, Ordering::Relaxed) }
    }

    pub fn sum(key: &str, gauge: Gauge) -> Self {
        Self::new(key, gauge, |a, b| a + b)
    }

    pub fn set(&self, value: f64) {
        let mut parts = self.parts.lock();
        parts.insert(self.part, value);
        self.publish(&parts);
    }

    fn publish(&self, parts: &BTreeMap<u64, f64>) {
        if let Some(value) = parts.values().copied().reduce(self.combine) {
            self.gauge.set(value);
        }
    }
}

impl Drop for SharedGauge {
    fn drop(&mut self) {
        let mut parts = self.parts.lock();
        parts.remove(&self.part);
        self.publish(&parts);
    }
}
