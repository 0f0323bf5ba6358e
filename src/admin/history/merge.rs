//! Combines the brokers' rows into the series of a response. In every series, null is a gap.
//!
//! A *row* is the `N` values of one sample, and a *point* is a position on the time axis.

use super::series::Rows;
use super::store::{LAG_AT, LATENCY_AT, TOTALS};
use rookery_replica::latency::quantile_ms;
use serde::Serialize;
use utoipa::ToSchema;

pub fn add<const N: usize>(a: [f32; N], b: [f32; N]) -> [f32; N] {
    std::array::from_fn(|column| a[column] + b[column])
}

/// One point of a sum over brokers.
pub struct Sum<const N: usize> {
    row: Option<[f32; N]>,
    is_partial: bool,
}

impl<const N: usize> Sum<N> {
    /// Sums one row per broker. `None` stands for a broker that has no sample.
    pub fn of(rows: impl IntoIterator<Item = Option<[f32; N]>>) -> Self {
        let mut is_partial = false;
        let row = rows.into_iter().inspect(|row| is_partial |= row.is_none()).flatten().reduce(add);
        Self { row, is_partial }
    }

    /// Turns a partial sum of zero into a gap: the missing broker may have had all of a topic's
    /// traffic.
    pub fn without_partial_zero(self) -> Self {
        Self { row: self.row.filter(|row| !self.is_partial || row.iter().any(|value| *value > 0.0)), ..self }
    }
}

fn column<const N: usize>(sums: &[Sum<N>], at: usize) -> Vec<Option<f32>> {
    sums.iter().map(|sum| Some(sum.row?[at]).filter(|value| value.is_finite())).collect()
}

/// Keeps three significant digits. The others are noise, which does not compress.
fn rounded(mut values: Vec<Option<f32>>) -> Vec<Option<f32>> {
    for value in values.iter_mut().flatten().filter(|value| **value > 0.0) {
        let unit = 10f64.powi(value.log10().floor() as i32 - 2);
        *value = ((f64::from(*value) / unit).round() * unit) as f32;
    }
    values
}

/// One point of a series that several brokers may have, such as that of a group whose coordinator
/// has changed.
pub fn overlay<const N: usize>(copies: &[&Rows<N>], point: usize) -> Option<[f32; N]> {
    copies.iter().find_map(|rows| rows.get(point))
}

pub fn lag(copies: &[&Rows<1>], points: usize) -> Vec<Option<f32>> {
    (0..points).map(|point| overlay(copies, point).map(|[lag]| lag)).collect()
}

/// Client traffic per second. Bytes are counted as stored, without replication.
#[derive(Serialize, ToSchema)]
pub struct TrafficSeries {
    bytes_in: Vec<Option<f32>>,
    bytes_out: Vec<Option<f32>>,
    records_in: Vec<Option<f32>>,
    records_out: Vec<Option<f32>>,
    /// Whether a broker's sample is missing from the point, which may therefore be too low.
    partial: Vec<bool>,
}

impl TrafficSeries {
    pub fn of<const N: usize>(sums: &[Sum<N>]) -> Self {
        let [bytes_in, bytes_out, records_in, records_out] = std::array::from_fn(|at| rounded(column(sums, at)));
        let partial = sums.iter().map(|sum| sum.is_partial && sum.row.is_some()).collect();
        Self { bytes_in, bytes_out, records_in, records_out, partial }
    }
}

/// The load of a broker or of the cluster.
#[derive(Serialize, ToSchema)]
pub struct LoadSeries {
    #[serde(flatten)]
    traffic: TrafficSeries,
    /// The median time from a produce request to its response; null without such requests.
    produce_p50_ms: Vec<Option<f32>>,
    produce_p95_ms: Vec<Option<f32>>,
    produce_p99_ms: Vec<Option<f32>>,
    /// The lag of all coordinated groups, in records; null if that of any is unknown.
    lag: Vec<Option<f32>>,
}

impl LoadSeries {
    pub fn of(sums: &[Sum<TOTALS>]) -> Self {
        let latency =
            |quantile| rounded(sums.iter().map(|sum| quantile_ms(&sum.row?[LATENCY_AT..], quantile)).collect());
        Self {
            traffic: TrafficSeries::of(sums),
            produce_p50_ms: latency(0.5),
            produce_p95_ms: latency(0.95),
            produce_p99_ms: latency(0.99),
            lag: column(sums, LAG_AT),
        }
    }
}
