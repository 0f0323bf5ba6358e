//! The balancer's view of the load. It averages the leaders' reports per partition, so that a rate
//! survives a change of leader.

use super::planner::{ClusterLoad, PartitionLoad};
use super::report::Report;
use rookery_raft::ids::{NodeId, TopicIdPartition};
use rookery_raft::image::MetadataImage;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// Holds at most one entry per partition of the image.
#[derive(Default)]
pub(super) struct LoadTracker {
    pub cluster: ClusterLoad,
    samples: HashMap<TopicIdPartition, Samples>,
}

#[derive(Default)]
struct Samples {
    /// The seconds that the average covers, up to the window.
    covered: f32,
    /// Bytes produced per second in the last report.
    last_bytes_in: f32,
}

impl LoadTracker {
    /// Blends the reports into averages over `window`. A partition without a report keeps its last
    /// values.
    pub fn update(&mut self, image: &MetadataImage, reports: &BTreeMap<NodeId, Report>, window: Duration) {
        self.cluster.disks = reports.iter().map(|(broker, report)| (*broker, report.disk)).collect();
        for sample in reports.values().flat_map(|report| &report.partitions) {
            let load = self.cluster.partitions.entry(sample.partition).or_default();
            load.size_bytes = sample.size_bytes;
            if sample.millis == 0 {
                continue;
            }
            // A plain mean until the window is full, then an exponential one.
            let seconds = sample.millis as f64 / 1000.0;
            let samples = self.samples.entry(sample.partition).or_default();
            let span = (f64::from(samples.covered) + seconds).min(window.as_secs_f64()).max(seconds);
            *samples = Samples { covered: span as f32, last_bytes_in: (sample.bytes_in as f64 / seconds) as f32 };
            let blend = |rate: u64, bytes: u64| ((rate as f64 * (span - seconds) + bytes as f64) / span) as u64;
            load.bytes_in = blend(load.bytes_in, sample.bytes_in);
            load.bytes_out = blend(load.bytes_out, sample.bytes_out);
        }
        let counts: HashMap<_, _> =
            image.topics.iter().map(|topic| (topic.id, topic.partitions.len() as i32)).collect();
        let exists = |id: &TopicIdPartition| counts.get(&id.topic_id).is_some_and(|n| (0..*n).contains(&id.partition));
        self.cluster.partitions.retain(|id, _| exists(id));
        if self.samples.len() != self.cluster.partitions.len() {
            self.samples.retain(|id, _| exists(id));
        }
    }

    /// The rate that a copy must exceed to catch up. It follows a rise in traffic at once.
    pub fn produce_rate(&self, id: TopicIdPartition) -> u64 {
        self.of(id).bytes_in.max(self.samples.get(&id).map_or(0, |samples| samples.last_bytes_in as u64))
    }

    pub fn of(&self, id: TopicIdPartition) -> PartitionLoad {
        self.cluster.partitions.get(&id).copied().unwrap_or_default()
    }
}
