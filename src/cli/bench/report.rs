//! The final report of `rookery bench`: a table or a line of JSON, and whether the run succeeded.

use super::super::output::{Results, counted};
use super::arguments::LoadArguments;
use super::check::Tally;
use super::monitor::Cost;
use super::processes::{BrokersUsage, per_gb};
use super::producer::Produced;
use super::recorder::{LatencySummary, Recorder, Second, round};
use anyhow::{Result, bail};
use comfy_table::Table;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::Write;

/// Totals and rates. MB and GB are 10^6 and 10^9 bytes.
#[derive(Serialize)]
pub struct Throughput {
    /// From the end of the warm-up to the last record, in seconds.
    pub elapsed_s: f64,
    pub records: u64,
    /// Keys and values. `consume` counts whole batches, unless it has `--verify` or
    /// `--record-bytes`.
    pub bytes: u64,
    pub records_per_s: f64,
    pub mb_per_s: f64,
    pub seconds: Vec<Second>,
}

impl Throughput {
    pub fn of(recorder: &Recorder) -> Self {
        let elapsed = recorder.elapsed();
        let rate = |amount: f64| if elapsed > 0.0 { round(amount / elapsed) } else { 0.0 };
        Self {
            elapsed_s: round(elapsed),
            records: recorder.records,
            bytes: recorder.bytes,
            records_per_s: rate(recorder.records as f64),
            mb_per_s: rate(recorder.bytes as f64 / 1e6),
            seconds: recorder.seconds.clone(),
        }
    }
}

#[derive(Serialize)]
pub struct ProducedReport {
    #[serde(flatten)]
    pub throughput: Throughput,
    /// Acknowledged records, including those of the warm-up.
    pub acknowledged: u64,
    /// Records that were created, but whose outcome is unknown.
    pub unacknowledged: u64,
    /// Records that were due and never created.
    pub unsent: u64,
    pub retried_batches: u64,
    /// The count of each error message.
    pub errors: BTreeMap<String, u64>,
    /// From when a record was due to its acknowledgement.
    pub ack_ms: LatencySummary,
    /// With `--rate`, the time from when a record was due until it was created. `ack_ms` includes
    /// it.
    pub late_ms: Option<LatencySummary>,
}

impl ProducedReport {
    pub fn of(produced: &Produced, recorder: &Recorder) -> Self {
        Self {
            throughput: Throughput::of(recorder),
            acknowledged: produced.acknowledged,
            unacknowledged: produced.unacknowledged,
            unsent: produced.unsent,
            retried_batches: produced.retried_batches,
            errors: produced.errors.clone(),
            ack_ms: recorder.latencies().summary(),
            late_ms: produced.lateness.as_ref().map(|late| late.summary()),
        }
    }
}

#[derive(Serialize)]
pub struct ConsumedReport {
    #[serde(flatten)]
    pub throughput: Throughput,
    /// The number of consumers, each of which reads the whole topic.
    pub consumers: u64,
    /// All records read, including those of the warm-up and of other producers.
    pub read: u64,
    pub batches: u64,
    pub batch_bytes: u64,
    /// Records of this run that all readers together should have read.
    pub expected: Option<u64>,
    pub missing: u64,
    /// Offsets that are missing between batches.
    pub gaps: u64,
    /// Batches with a wrong checksum or unreadable records.
    pub damaged: u64,
    /// Records that are duplicated or out of order.
    pub repeated: u64,
    pub errors: BTreeMap<String, u64>,
    /// From when a record was due to its receipt.
    pub end_to_end_ms: Option<LatencySummary>,
}

impl ConsumedReport {
    pub fn of(
        tally: &Tally,
        errors: BTreeMap<String, u64>,
        consumers: u64,
        expected: Option<u64>,
        recorder: &Recorder,
    ) -> Self {
        Self {
            throughput: Throughput::of(recorder),
            consumers,
            read: tally.records,
            batches: tally.batches,
            batch_bytes: tally.batch_bytes,
            expected,
            missing: expected.map_or(0, |expected| expected.saturating_sub(tally.own - tally.repeated)),
            gaps: tally.gaps,
            damaged: tally.damaged,
            repeated: tally.repeated,
            errors,
            end_to_end_ms: (!recorder.latencies().is_empty()).then(|| recorder.latencies().summary()),
        }
    }
}

/// What this tool itself used since the end of the warm-up.
#[derive(Serialize)]
pub struct ClientReport {
    pub cpu_s: f64,
    /// CPU seconds per 10^9 bytes produced and consumed.
    pub cpu_s_per_gb: f64,
    pub anonymous_mb: f64,
}

/// The producer settings of the run.
#[derive(Serialize)]
pub struct LoadReport {
    pub record_bytes: u64,
    pub key_bytes: u64,
    pub codec: &'static str,
    pub compressibility: f64,
    pub batch_bytes: u64,
    pub linger_ms: f64,
    pub acks: i16,
    pub idempotent: bool,
    /// Records per second; `None` without `--rate`.
    pub rate: Option<f64>,
    pub in_flight_records: u64,
    pub requests_in_flight: u16,
    pub producers: u16,
}

impl LoadReport {
    pub fn of(load: &LoadArguments) -> Result<Self> {
        Ok(Self {
            record_bytes: load.record_bytes,
            key_bytes: load.key_bytes,
            codec: load.codec.name(),
            compressibility: load.compressibility,
            batch_bytes: load.batch_bytes,
            linger_ms: round(load.linger.as_secs_f64() * 1000.0),
            acks: load.acks,
            idempotent: load.is_idempotent()?,
            rate: load.rate,
            in_flight_records: load.in_flight_records() * u64::from(load.producers),
            requests_in_flight: load.requests_in_flight,
            producers: load.producers,
        })
    }
}

#[derive(Serialize)]
pub struct Report {
    pub command: &'static str,
    pub topic: String,
    pub partitions: usize,
    /// Connections per broker.
    pub connections: u16,
    /// Milliseconds since 1970.
    pub began: i64,
    pub load: Option<LoadReport>,
    pub produced: Option<ProducedReport>,
    pub consumed: Option<ConsumedReport>,
    pub client: ClientReport,
    pub brokers: Option<BrokersUsage>,
    /// Whether the run was interrupted before its end.
    pub interrupted: bool,
    /// The error that ended the run early.
    pub failure: Option<String>,
}

impl ClientReport {
    pub fn of(cost: &Cost, bytes: u64) -> Self {
        Self {
            cpu_s: round(cost.client_cpu_s),
            cpu_s_per_gb: per_gb(cost.client_cpu_s, bytes),
            anonymous_mb: round(cost.client.anonymous_bytes as f64 / 1e6),
        }
    }
}

impl Report {
    /// Prints the report to standard output.
    pub fn print(&self, json: bool) -> Result<()> {
        let mut out = Results::new();
        if json {
            writeln!(out, "{}", serde_json::to_string(self)?)?;
        } else {
            writeln!(out, "{}", self.table())?;
        }
        Ok(())
    }

    /// Fails if the run has failed, or if records are missing, corrupt, repeated or unacknowledged.
    pub fn ensure_complete(&self) -> Result<()> {
        if let Some(failure) = &self.failure {
            bail!("{failure}");
        }
        let mut wrong = Vec::new();
        if let Some(consumed) = &self.consumed {
            let problems = [
                (consumed.missing, counted(consumed.missing, "record"), "missing"),
                (consumed.gaps, counted(consumed.gaps, "offset"), "missing"),
                (consumed.damaged, batches(consumed.damaged), "corrupt"),
                (consumed.repeated, counted(consumed.repeated, "record"), "duplicated or out of order"),
            ];
            wrong.extend(
                problems.iter().filter(|(count, ..)| *count > 0).map(|(_, items, what)| format!("{items} {what}")),
            );
        }
        // An interrupted run may end with records in flight, which is not a failure.
        let unacknowledged = self.produced.as_ref().map_or(0, |p| p.unacknowledged);
        if unacknowledged > 0 && !self.interrupted {
            wrong.push(format!("{} not acknowledged", counted(unacknowledged, "record")));
        }
        if wrong.is_empty() { Ok(()) } else { bail!("{}", wrong.join(", ")) }
    }

    fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(comfy_table::presets::NOTHING);
        let mut row = |name: &str, value: String| {
            table.add_row([name.to_owned(), value]);
        };
        row("topic", format!("{}, {}", self.topic, counted(self.partitions, "partition")));
        if let Some(produced) = &self.produced {
            throughput(&mut row, "written", &produced.throughput);
            if produced.throughput.records > 0 {
                latencies(&mut row, "ack latency", &produced.ack_ms);
            }
            if let Some(late) = &produced.late_ms {
                latencies(&mut row, "of which send delay", late);
            }
            if produced.retried_batches > 0 {
                row("retried", batches(produced.retried_batches));
            }
            if produced.unacknowledged > 0 || produced.unsent > 0 {
                let (unacknowledged, unsent) = (counted(produced.unacknowledged, "record"), produced.unsent);
                row("not delivered", format!("{unacknowledged} not acknowledged, {unsent} scheduled but never sent"));
            }
            errors(&mut row, &produced.errors);
        }
        if let Some(consumed) = &self.consumed {
            throughput(&mut row, "read", &consumed.throughput);
            if let Some(end_to_end) = &consumed.end_to_end_ms {
                latencies(&mut row, "end-to-end latency", end_to_end);
            }
            let expected = consumed.expected.map_or(String::new(), |expected| {
                format!(
                    "{} expected by {}, {} missing; ",
                    counted(expected, "record"),
                    counted(consumed.consumers, "consumer"),
                    consumed.missing
                )
            });
            row(
                "found",
                format!(
                    "{expected}{} in {}; {} missing, {} corrupt, {} repeated",
                    counted(consumed.read, "record"),
                    batches(consumed.batches),
                    counted(consumed.gaps, "offset"),
                    batches(consumed.damaged),
                    counted(consumed.repeated, "record")
                ),
            );
            errors(&mut row, &consumed.errors);
        }
        let client = &self.client;
        row("client", format!("{} s CPU, {} s/GB, {} MB", client.cpu_s, client.cpu_s_per_gb, client.anonymous_mb));
        if let Some(brokers) = &self.brokers {
            let written = brokers.written_per_user_byte.map_or("-".to_owned(), |written| written.to_string());
            row(
                "brokers",
                format!(
                    "{} s CPU, {} s/GB, {written} bytes written per byte produced, {} MB of anonymous memory \
                     in the largest broker",
                    brokers.cpu_s, brokers.cpu_s_per_gb, brokers.anonymous_mb_max
                ),
            );
        }
        if self.interrupted {
            row("interrupted", "yes".to_owned());
        }
        table
    }
}

fn batches(count: u64) -> String {
    if count == 1 { "1 batch".to_owned() } else { format!("{count} batches") }
}

fn throughput(row: &mut impl FnMut(&str, String), name: &str, throughput: &Throughput) {
    let Throughput { elapsed_s, records, records_per_s, mb_per_s, .. } = throughput;
    let records = counted(records, "record");
    row(name, format!("{records} in {elapsed_s:.1} s: {records_per_s:.0} records/s, {mb_per_s:.1} MB/s"));
}

fn latencies(row: &mut impl FnMut(&str, String), name: &str, found: &LatencySummary) {
    let LatencySummary { p50, p99, p99_9, max, .. } = found;
    row(name, format!("p50 {p50:.2} ms, p99 {p99:.2} ms, p99.9 {p99_9:.2} ms, max {max:.2} ms"));
}

fn errors(row: &mut impl FnMut(&str, String), errors: &BTreeMap<String, u64>) {
    for (error, count) in errors {
        row("error", format!("{count} × {error}"));
    }
}
