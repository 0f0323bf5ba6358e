//! The metrics of mirrors. Each mirror's coordinator samples its status, so a scrape sends no
//! request. The series bypass the recorder, which would keep those of deleted mirrors.

use crate::context::MirrorContext;
use crate::status;
use parking_lot::Mutex;
use rookery_api::{MirrorLag, MirrorStatus};
use rookery_raft::ids::NodeId;
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

/// The value of one gauge.
#[derive(Clone)]
pub struct MirrorSample {
    pub metric: &'static str,
    pub mirror: String,
    /// A second label.
    pub state: Option<String>,
    pub value: f64,
}

#[derive(Default)]
pub struct Monitor(Mutex<Vec<MirrorSample>>);

impl Monitor {
    /// Samples periodically. Has no timer while this node coordinates no mirror.
    pub async fn run(&self, context: &MirrorContext) {
        let mut images = context.images();
        while images.wait_for(|image| !coordinated(image, context.node).is_empty()).await.is_ok() {
            let mut all = Vec::new();
            for name in coordinated(&context.image(), context.node) {
                if let Ok(view) = status::gather(context, &name).await {
                    let written = view.report.written_after_promotion.values().map(|count| *count as f64);
                    let written = written.fold(0.0, |sum, count| sum + count);
                    let with_partitions = false;
                    all.extend(measure(&view.status(with_partitions), written, context.clock.wall_ms()));
                }
            }
            *self.0.lock() = all;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub fn samples(&self, context: &MirrorContext) -> Vec<MirrorSample> {
        let names = coordinated(&context.image(), context.node);
        let mut samples = self.0.lock();
        samples.retain(|sample| names.contains(&sample.mirror));
        samples.clone()
    }
}

fn coordinated(image: &MetadataImage, node: NodeId) -> Vec<String> {
    let mirrors = image.mirrors().iter().filter(|(_, mirror)| mirror.coordinator == Some(node));
    mirrors.map(|(name, _)| name.to_owned()).collect()
}

/// The gauges of one mirror. An unknown value has no series. The lag omits paused and stopped
/// topics, so that they do not hide the lag of the others.
fn measure(status: &MirrorStatus, written_after_promotion: f64, now_ms: i64) -> Vec<MirrorSample> {
    let is_copied = |state: &str| matches!(state, "mirroring" | "promoting" | "returning" | "finishing_return");
    let lags: Vec<MirrorLag> =
        status.topics.iter().filter(|topic| is_copied(&topic.state)).map(|topic| topic.lag).collect();
    let records = lags.iter().map(|lag| lag.records.map(|records| records as f64)).reduce(|a, b| Some(a? + b?));
    let seconds = lags.iter().map(|lag| lag.seconds).reduce(|a, b| Some(f64::max(a?, b?)));
    let errors = status.findings.iter().filter(|finding| finding.is_error).count()
        + status.topics.iter().filter(|topic| topic.error.is_some()).count();
    let copies_offsets = status.topics.iter().any(|topic| matches!(topic.state.as_str(), "mirroring" | "promoting"));
    let offsets_age_ms = status.groups.read_ms.filter(|_| copies_offsets).map(|at| now_ms.saturating_sub(at).max(0));
    let gauges = [
        ("rookery_mirror_bytes_per_second", Some(status.lag.bytes_per_second as f64)),
        ("rookery_mirror_errors", Some(errors as f64)),
        ("rookery_mirror_group_offsets_age_seconds", offsets_age_ms.map(|age| age as f64 / 1000.0)),
        ("rookery_mirror_lag_records", records.flatten()),
        ("rookery_mirror_lag_seconds", seconds.flatten()),
        ("rookery_mirror_remaining_seconds", status.lag.remaining_seconds),
        ("rookery_mirror_source_records_after_promotion", Some(written_after_promotion)),
    ];
    let mut states = BTreeMap::from([("stopped", 0.0)]);
    for topic in &status.topics {
        *states.entry(topic.state.as_str()).or_insert(0.0) += 1.0;
    }
    let sample = |metric, state, value| MirrorSample { metric, mirror: status.name.clone(), state, value };
    let counts =
        states.into_iter().map(|(state, count)| sample("rookery_mirror_topics", Some(state.to_owned()), count));
    gauges.into_iter().filter_map(|(metric, value)| Some(sample(metric, None, value?))).chain(counts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_api::MirrorTopicStatus;

    #[test]
    fn unknown_lag_has_no_series_unless_its_topic_is_not_copied() {
        let lag_beside = |state: &str| {
            let lag = MirrorLag { records: Some(7), ..Default::default() };
            let known = MirrorTopicStatus { state: "mirroring".into(), lag, ..Default::default() };
            let topics = vec![known, MirrorTopicStatus { state: state.into(), ..Default::default() }];
            let samples = measure(&MirrorStatus { topics, ..Default::default() }, 0.0, 0);
            samples.iter().find(|sample| sample.metric == "rookery_mirror_lag_records").map(|sample| sample.value)
        };
        assert_eq!(["mirroring", "paused"].map(lag_beside), [None, Some(7.0)]);
    }
}
