//! A histogram of produce latency for the HTTP API's history. It has two buckets per doubling,
//! because those of `/metrics` are too wide for a chart of percentiles.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// From 32 µs to 33 s. The first and the last bucket also count what lies beyond them.
pub const BUCKETS: usize = 40;
const FIRST_EXPONENT: u32 = 5;

pub struct LatencyHistogram([AtomicU32; BUCKETS]);

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self([const { AtomicU32::new(0) }; BUCKETS])
    }
}

impl LatencyHistogram {
    pub fn record(&self, latency: Duration) {
        let micros = (latency.as_micros() as u64).max(1 << FIRST_EXPONENT);
        let exponent = micros.ilog2();
        let upper_half = (micros >> (exponent - 1)) & 1;
        let bucket = 2 * (exponent - FIRST_EXPONENT) as usize + upper_half as usize;
        self.0[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
    }

    /// The counts since the last call.
    pub fn take(&self) -> [f32; BUCKETS] {
        self.0.each_ref().map(|count| count.swap(0, Relaxed) as f32)
    }
}

/// The `quantile` (0 to 1) of `counts`, interpolated within its bucket; `None` without requests.
pub fn quantile_ms(counts: &[f32], quantile: f32) -> Option<f32> {
    let start_ms = |bucket: usize| ((2 + bucket % 2) << (bucket / 2 + FIRST_EXPONENT as usize - 1)) as f32 / 1000.0;
    let mut rank = counts.iter().sum::<f32>() * quantile;
    for (bucket, count) in counts.iter().enumerate() {
        if *count > 0.0 && rank <= *count {
            return Some(start_ms(bucket) + (start_ms(bucket + 1) - start_ms(bucket)) * rank / count);
        }
        rank -= count;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_an_even_distribution_are_within_two_percent() {
        let histogram = LatencyHistogram::default();
        (1..=1024).for_each(|step| histogram.record(Duration::from_micros(16 * step)));
        let counts = histogram.take();
        for quantile in [0.1, 0.5, 0.95, 0.99] {
            let ratio = quantile_ms(&counts, quantile).unwrap() / (16.384 * quantile);
            assert!((0.98..1.02).contains(&ratio), "{quantile}: {ratio}");
        }
        assert_eq!(quantile_ms(&histogram.take(), 0.5), None);
    }

    #[test]
    fn extreme_latencies_count_in_the_outer_buckets() {
        let histogram = LatencyHistogram::default();
        histogram.record(Duration::ZERO);
        histogram.record(Duration::from_secs(86_400));
        let counts = histogram.take();
        assert_eq!((counts[0], counts[BUCKETS - 1]), (1.0, 1.0));
    }
}
