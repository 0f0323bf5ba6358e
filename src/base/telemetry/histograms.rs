//! Histograms that count each sample as it is recorded.
//!
//! The Prometheus exporter stores every sample with a timestamp, and needs a timer to fold the
//! samples into buckets. Here a sample costs two atomic updates and no memory. The exporter still
//! holds the counters and gauges.

use super::catalogue::METRICS;
use super::{COUNTS, TIMES, TIMES_SUFFIX};
use metrics::atomics::AtomicU64;
use metrics::{Counter, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};
use metrics_exporter_prometheus::{LabelSet, PrometheusRecorder};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// One histogram with one set of labels.
struct Series {
    /// Inclusive upper bounds, ascending.
    bounds: &'static [f64],
    /// Samples per bucket, not cumulative. The last bucket has no upper bound.
    counts: Box<[AtomicU64]>,
    /// The bits of an `f64`.
    sum: AtomicU64,
}

impl Series {
    fn new(name: &str) -> Self {
        let bounds: &[f64] = if name.ends_with(TIMES_SUFFIX) { &TIMES } else { &COUNTS };
        Self { bounds, counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(), sum: AtomicU64::new(0) }
    }

    /// Appends the series as text. The count always matches the buckets. The sum may differ by
    /// samples being recorded now.
    fn render(&self, key: &Key, text: &mut String) {
        let labels = LabelSet::from_key_and_global(key, &Default::default());
        let mut line = |suffix: &'static str, bound: Option<&dyn Display>, value: &dyn Display| {
            write_metric_line(text, key.name(), Some(suffix), &labels, bound.map(|bound| ("le", bound)), value, None);
        };
        let mut total = 0_u64;
        for (bucket, count) in self.counts.iter().enumerate() {
            total += count.load(Ordering::Relaxed);
            match self.bounds.get(bucket) {
                Some(bound) => line("bucket", Some(bound), &total),
                None => line("bucket", Some(&"+Inf"), &total),
            }
        }
        line("sum", None, &f64::from_bits(self.sum.load(Ordering::Relaxed)));
        line("count", None, &total);
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        let bucket = self.bounds.iter().position(|bound| value <= *bound).unwrap_or(self.bounds.len());
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        GaugeFn::increment(&self.sum, value);
    }
}

/// Every histogram that has been registered, ordered by name.
pub(super) struct Histograms(Mutex<BTreeMap<Key, Arc<Series>>>);

impl Histograms {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Appends them in Prometheus' text format.
    pub fn render(&self, text: &mut String) {
        let all: Vec<_> = self.0.lock().clone().into_iter().collect();
        for family in all.chunk_by(|(a, _), (b, _)| a.name() == b.name()) {
            let name = family[0].0.name();
            if let Some(metric) = METRICS.iter().find(|metric| metric.name == name) {
                write_help_line(text, name, None, None, metric.help);
            }
            write_type_line(text, name, None, None, "histogram");
            for (key, series) in family {
                series.render(key, text);
            }
            text.push('\n');
        }
    }
}

/// Sends histograms to `histograms`, and everything else to `exporter`.
pub(super) struct SplitRecorder<'a> {
    pub exporter: PrometheusRecorder,
    pub histograms: &'a Histograms,
}

impl Recorder for SplitRecorder<'_> {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.exporter.describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.exporter.describe_gauge(name, unit, help);
    }

    /// Rendering takes the description from the catalogue.
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.exporter.register_counter(key, metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.exporter.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let mut all = self.histograms.0.lock();
        let series = all.entry(key.clone()).or_insert_with(|| Arc::new(Series::new(key.name())));
        Histogram::from_arc(series.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::{catalogue, exporter};

    fn record_samples() {
        catalogue::describe();
        // Sums of these values are exact in any order. Some lie on a bound, and one above them all.
        for value in [0.0, 0.125, 0.25, 1.0, 1.0, 3.0, 10.0, 4096.0] {
            metrics::histogram!("rookery_net_request_seconds", "api" => "Produce").record(value);
            metrics::histogram!("rookery_net_send_seconds", "api" => "Fetch").record(value);
            metrics::histogram!("rookery_net_request_seconds", "api" => "\"A\"").record(value * 2.0);
            metrics::histogram!("rookery_storage_commit_writes").record(value);
        }
        let _without_samples = metrics::histogram!("rookery_net_queue_seconds");
        metrics::gauge!("rookery_net_connections").set(3);
    }

    /// The exporter writes metrics and their series in no fixed order.
    fn sorted_families(text: &str) -> Vec<Vec<&str>> {
        let mut families: Vec<Vec<_>> = text.split("\n\n").map(|family| family.lines().collect()).collect();
        families.iter_mut().for_each(|lines| lines.sort_unstable());
        families.sort_unstable();
        families
    }

    #[test]
    fn the_output_equals_the_exporters() {
        let reference = exporter().build_recorder();
        metrics::with_local_recorder(&reference, record_samples);

        let histograms = Histograms::new();
        let recorder = SplitRecorder { exporter: exporter().build_recorder(), histograms: &histograms };
        metrics::with_local_recorder(&recorder, record_samples);
        let mut text = recorder.exporter.handle().render();
        histograms.render(&mut text);

        assert!(text.contains("_commit_writes_bucket{le=\"1\"} 5\n"), "{text}");
        assert_eq!(sorted_families(&text), sorted_families(&reference.handle().render()));
    }
}
