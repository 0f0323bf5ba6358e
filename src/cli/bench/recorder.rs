//! Records the measurements of `rookery bench`: latency histograms, and counts for each second.
//!
//! Only records that were due to be sent after the warm-up count. They count in the second in which
//! they were acknowledged or received.

use super::pace::Nanos;
use super::payload::Run;
use hdrhistogram::Histogram;
use serde::Serialize;

/// One hour in microseconds. Longer latencies are recorded as this value.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// The significant digits of the histograms.
const DIGITS: u8 = 3;
/// The points of a latency curve for each halving of the distance to the 100th percentile.
const CURVE_STEPS: u32 = 4;

pub struct Latencies(Histogram<u64>);

impl Latencies {
    pub fn new() -> Self {
        let bounds = Histogram::new_with_bounds(1, LATENCY_US_MAX, DIGITS);
        Self(bounds.expect("the bounds are constant and right"))
    }

    /// Records `latency` for `count` records.
    pub fn add(&mut self, latency: Nanos, count: u64) {
        let micros = (latency / 1000).clamp(1, LATENCY_US_MAX);
        self.0.saturating_record_n(micros, count);
    }

    pub fn merge(&mut self, other: &Latencies) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, quantile: f64) -> f64 {
        milliseconds(self.0.value_at_quantile(quantile))
    }

    pub fn summary(&self) -> LatencySummary {
        let point = |q: f64, value: u64| [q * 100.0, milliseconds(value)];
        LatencySummary {
            count: self.0.len(),
            mean: round(self.0.mean() / 1000.0),
            p50: self.at(0.5),
            p90: self.at(0.9),
            p99: self.at(0.99),
            p99_9: self.at(0.999),
            max: milliseconds(self.0.max()),
            curve: self.0.iter_quantiles(CURVE_STEPS).map(|v| point(v.quantile(), v.value_iterated_to())).collect(),
        }
    }
}

/// Latencies in milliseconds.
#[derive(Clone, Debug, Serialize)]
pub struct LatencySummary {
    /// The number of records measured.
    pub count: u64,
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    #[serde(rename = "p99.9")]
    pub p99_9: f64,
    pub max: f64,
    /// `[percentile, latency]` points, denser towards the tail.
    pub curve: Vec<[f64; 2]>,
}

/// One second of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Second {
    /// When it ended, in seconds after the warm-up.
    pub at: f64,
    /// Records that were acknowledged or received.
    pub records: u64,
    /// Their bytes in MB (10^6) a second.
    pub mb_per_s: f64,
    /// Latencies of those records, in milliseconds; 0 where none was measured.
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

/// Collects throughput and latencies. Several tasks share one behind a lock.
pub struct Recorder {
    /// The end of the warm-up. Records that were due earlier do not count.
    measured_from: Nanos,
    total: Latencies,
    current: Latencies,
    current_records: u64,
    current_bytes: u64,
    current_began: Nanos,
    /// The number of records counted since the warm-up.
    pub records: u64,
    /// The size of those records.
    pub bytes: u64,
    /// When the last of them arrived.
    pub last: Nanos,
    pub seconds: Vec<Second>,
}

impl Recorder {
    /// A recorder that counts nothing until [`Self::begin`].
    pub fn new() -> Self {
        Self {
            measured_from: Nanos::MAX,
            total: Latencies::new(),
            current: Latencies::new(),
            current_records: 0,
            current_bytes: 0,
            current_began: Nanos::MAX,
            records: 0,
            bytes: 0,
            last: 0,
            seconds: Vec::new(),
        }
    }

    /// Everything that is due at `measured_from` or later counts.
    pub fn begin(&mut self, measured_from: Nanos) {
        (self.measured_from, self.current_began, self.last) = (measured_from, measured_from, measured_from);
    }

    /// Counts records of `record_bytes` each that arrived at `now`. `runs` has their due times.
    pub fn arrived(&mut self, runs: &[Run], record_bytes: u64, now: Nanos) {
        let measured_from = self.measured_from;
        for run in runs.iter().filter(|run| run.due >= measured_from) {
            let (latency, count) = (now.saturating_sub(run.due), u64::from(run.count));
            self.current.add(latency, count);
            self.count(count, count * record_bytes, now);
        }
    }

    /// Counts records that arrived at `now`, without recording a latency.
    pub fn count(&mut self, records: u64, bytes: u64, now: Nanos) {
        if now < self.measured_from {
            return;
        }
        self.records += records;
        self.bytes += bytes;
        self.current_records += records;
        self.current_bytes += bytes;
        self.last = self.last.max(now);
    }

    /// Counts the time until `now` as the latency of records that are still missing at the end.
    pub fn overdue(&mut self, runs: &[Run], now: Nanos) {
        let measured_from = self.measured_from;
        for run in runs.iter().filter(|run| run.due >= measured_from) {
            self.current.add(now.saturating_sub(run.due), u64::from(run.count));
        }
    }

    /// Appends the current interval to `seconds` and starts the next. Call it once a second, and at
    /// the end of the run.
    pub fn roll(&mut self, now: Nanos) {
        if now <= self.current_began {
            return;
        }
        let seconds = (now - self.current_began) as f64 / 1e9;
        let quantile = |q| if self.current.is_empty() { 0.0 } else { self.current.at(q) };
        self.seconds.push(Second {
            at: round((now - self.measured_from) as f64 / 1e9),
            records: self.current_records,
            mb_per_s: round(self.current_bytes as f64 / 1e6 / seconds),
            p50_ms: quantile(0.5),
            p99_ms: quantile(0.99),
            max_ms: quantile(1.0),
        });
        self.total.merge(&self.current);
        self.current.0.reset();
        (self.current_records, self.current_bytes, self.current_began) = (0, 0, now);
    }

    /// From the end of the warm-up to the last record, in seconds.
    pub fn elapsed(&self) -> f64 {
        self.last.saturating_sub(self.measured_from) as f64 / 1e9
    }

    /// All latencies up to the last [`roll`](Self::roll).
    pub fn latencies(&self) -> &Latencies {
        &self.total
    }
}

fn milliseconds(micros: u64) -> f64 {
    micros as f64 / 1000.0
}

/// Rounds to three decimals.
pub fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Nanos = 1_000_000;

    #[test]
    fn quantiles_are_within_a_thousandth() {
        let mut latencies = Latencies::new();
        (1..=10_000).for_each(|n| latencies.add(n * MS / 10, 1));
        let summary = latencies.summary();
        let near = |found: f64, expected: f64| (found - expected).abs() <= expected / 1000.0;
        assert!(near(summary.p50, 500.0) && near(summary.p99, 990.0) && near(summary.p99_9, 999.0), "{summary:?}");
        assert!(near(summary.max, 1000.0) && near(summary.mean, 500.0) && summary.count == 10_000);
        assert!(summary.curve.is_sorted_by(|a, b| a[0] <= b[0] && a[1] <= b[1]));
        assert_eq!(summary.curve.last().unwrap()[0], 100.0);
    }

    #[test]
    fn nothing_is_too_long_or_too_short_to_be_counted() {
        let mut latencies = Latencies::new();
        latencies.add(0, 1);
        latencies.add(Nanos::MAX, 2);
        assert_eq!(latencies.summary().count, 3);
    }

    #[test]
    fn warm_up_does_not_count_and_a_stall_counts_for_all_that_were_due() {
        let mut recorder = Recorder::new();
        recorder.begin(1000 * MS);
        recorder.arrived(&[Run { due: 999 * MS, count: 10 }, Run { due: 1000 * MS, count: 1 }], 100, 1001 * MS);
        assert_eq!((recorder.records, recorder.bytes), (1, 100));
        // After a one-second stall at a thousand records per second, half of them are over half a
        // second late.
        let stalled: Vec<Run> = (0..1000).map(|n| Run { due: (1001 + n) * MS, count: 1 }).collect();
        recorder.arrived(&stalled, 100, 2001 * MS);
        recorder.roll(2002 * MS);
        let summary = recorder.latencies().summary();
        assert_eq!(summary.count, 1001);
        assert!((499.0..=502.0).contains(&summary.p50) && summary.max >= 999.0, "{summary:?}");
        assert!((recorder.elapsed() - 1.001).abs() < 1e-9);
        let second = &recorder.seconds[0];
        assert_eq!((recorder.seconds.len(), second.records), (1, 1001));
    }
}
