//! Adds up the lag of mirrored partitions and topics. A sum with an unknown part is unknown.

use crate::fetcher::PartitionProgress;
use rookery_api::MirrorLag;

/// The lag of some partitions. The default is unknown.
#[derive(Clone, Copy, Default)]
pub struct LagSum {
    records: Option<i64>,
    seconds: Option<f64>,
    /// The offsets between the source's log start and its high watermark.
    source_offsets: f64,
    /// How many records per second the lag shrinks.
    catch_up_rate: f64,
    bytes_per_second: f64,
}

impl LagSum {
    pub const ZERO: Self =
        Self { records: Some(0), seconds: Some(0.0), source_offsets: 0.0, catch_up_rate: 0.0, bytes_per_second: 0.0 };

    pub fn of_partition(progress: &PartitionProgress) -> Self {
        let bounds = progress.source_log_start.zip(progress.source_high_watermark);
        let is_current = progress.is_fetching && progress.is_validated;
        Self {
            // The last known lag is a lower bound, but 0 would claim that nothing is missing.
            records: progress.lag_records.filter(|records| is_current || *records > 0),
            seconds: progress.lag_seconds,
            source_offsets: bounds.map_or(0.0, |(start, end)| end.saturating_sub(start).max(0) as f64),
            catch_up_rate: if is_current {
                progress.records_per_second - progress.source_records_per_second
            } else {
                0.0
            },
            bytes_per_second: progress.bytes_per_second,
        }
    }

    /// The inverse of [`Self::lag`], for a topic whose records are produced back to the source.
    pub fn of_lag(lag: MirrorLag) -> Self {
        let records_over = |divisor: f64| if divisor > 0.0 { lag.records.unwrap_or(0) as f64 / divisor } else { 0.0 };
        Self {
            records: lag.records,
            seconds: lag.seconds,
            source_offsets: lag.progress.map_or(0.0, |share| records_over(1.0 - share)),
            catch_up_rate: lag.remaining_seconds.map_or(0.0, records_over),
            bytes_per_second: lag.bytes_per_second as f64,
        }
    }

    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.zip(other.records).map(|(a, b)| a.saturating_add(b)),
            seconds: self.seconds.zip(other.seconds).map(|(a, b)| a.max(b)),
            source_offsets: self.source_offsets + other.source_offsets,
            catch_up_rate: self.catch_up_rate + other.catch_up_rate,
            bytes_per_second: self.bytes_per_second + other.bytes_per_second,
        }
    }

    pub fn lag(self) -> MirrorLag {
        let (progress, remaining_seconds) = match self.records {
            None => (None, None),
            Some(..=0) => (Some(1.0), Some(0.0)),
            Some(records) => (
                (self.source_offsets > 0.0).then_some((1.0 - records as f64 / self.source_offsets).max(0.0)),
                // A rate that decays towards 0 gives no usable estimate.
                (self.catch_up_rate >= 0.01).then_some(records as f64 / self.catch_up_rate),
            ),
        };
        let bytes_per_second = self.bytes_per_second as u64;
        MirrorLag { records: self.records, seconds: self.seconds, progress, remaining_seconds, bytes_per_second }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPYING: LagSum = LagSum {
        records: Some(100),
        seconds: Some(3.0),
        source_offsets: 400.0,
        catch_up_rate: 50.0,
        bytes_per_second: 9.0,
    };

    #[test]
    fn one_unknown_partition_makes_the_sum_unknown() {
        assert_eq!(COPYING.and(LagSum::default()).lag(), MirrorLag { bytes_per_second: 9, ..Default::default() });
    }

    #[test]
    fn the_remaining_time_includes_partitions_that_wait_for_their_turn() {
        let waiting = LagSum { catch_up_rate: 0.0, ..COPYING };
        assert_eq!(waiting.lag().remaining_seconds, None);
        let lag = COPYING.and(waiting).lag();
        assert_eq!((lag.records, lag.progress, lag.remaining_seconds), (Some(200), Some(0.75), Some(4.0)));
        assert_eq!(LagSum::of_lag(lag).lag(), lag);
    }
}
