//! Predicts the bytes and the duration of a plan.
//!
//! Brokers copy in parallel, each at the throttle rate, so the busiest receiver sets the duration.
//! A partition grows up to its retention limit while it waits for its turn. Records produced during
//! its copy are not throttled. Back-off and the hourly byte budget are not predicted.

use super::{Forecast, Input, Move};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::time::Duration;

/// The limits of a partition's size; infinite where there is none.
#[derive(Clone, Copy)]
struct Retention {
    bytes: f64,
    seconds: f64,
}

impl Retention {
    fn of(image: &MetadataImage, topic: &str) -> Self {
        let limit = |name| {
            let value = image.topic_config(topic, name).and_then(|value| value.parse::<u64>().ok());
            value.map_or(f64::INFINITY, |value| value as f64)
        };
        // A compacted partition is assumed to keep its size.
        let bytes = if image.is_compacted(topic) { 0.0 } else { limit("retention.bytes") };
        Self { bytes, seconds: limit("retention.ms") / 1000.0 }
    }
}

#[derive(Clone, Copy)]
struct Log {
    size: f64,
    bytes_in: f64,
    retention: Retention,
}

impl Log {
    fn size_after(self, seconds: f64) -> f64 {
        let limit = self.retention.bytes.min(self.bytes_in * self.retention.seconds);
        (self.size + self.bytes_in * seconds).min(limit).max(self.size)
    }
}

pub(super) fn of(moves: &[Move], input: Input<'_>) -> Forecast {
    let mut topics = BTreeMap::new();
    let mut copies: BTreeMap<NodeId, Vec<Log>> = BTreeMap::new();
    for planned in moves {
        let load = input.load.partitions.get(&planned.partition).copied().unwrap_or_default();
        let retention = *topics.entry(&planned.topic).or_insert_with(|| Retention::of(input.image, &planned.topic));
        let log = Log { size: load.size_bytes as f64, bytes_in: load.bytes_in as f64, retention };
        planned.adding().for_each(|broker| copies.entry(broker).or_default().push(log));
    }
    let rate = input.settings.bytes_per_second.max(1) as f64;
    let mut bytes = 0.0;
    let mut longest = 0.0_f64;
    for queue in copies.values() {
        let mut seconds = 0.0;
        for batch in queue.chunks(input.settings.copies_per_broker.max(1)) {
            let size_after = |seconds| batch.iter().map(|log| log.size_after(seconds)).sum::<f64>();
            seconds += size_after(seconds) / rate;
            bytes += size_after(seconds);
        }
        longest = longest.max(seconds);
    }
    Forecast { bytes: bytes as u64, duration: Duration::from_millis((longest * 1000.0) as u64) }
}
