//! The flags of `rookery bench`.

use super::payload::{STAMP_BYTES, Shape};
use crate::client_properties::{acks, codec};
use crate::exit::WrongUsage;
use crate::output::Output;
use anyhow::{Result, bail};
use clap::Args;
use rookery_protocol::compression::Compression;
use rookery_raft::image::config_def::units;
use std::time::Duration;

/// The duration of a run with neither `--records` nor `--duration`.
const DURATION_DEFAULT: Duration = Duration::from_secs(10);

/// Options that all benchmarks share.
#[derive(Args, Clone, Debug)]
pub struct CommonArguments {
    #[command(flatten)]
    pub cluster: super::super::ClusterAddress,
    /// Topic name
    #[arg(long, default_value = "rookery-bench", value_name = "NAME")]
    pub topic: String,
    /// Connections to each broker; partitions are spread over them
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub connections: u16,
    /// Number of client threads
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Output format: a summary table, or the full results as one line of JSON
    #[arg(long, default_value = "table", value_name = "FORMAT")]
    pub output: Output,
    /// Hide the progress bar
    #[arg(long)]
    pub quiet: bool,
    /// Process ids of local brokers, to also measure their CPU time, memory and bytes written
    #[arg(long, value_delimiter = ',', value_name = "PID,...")]
    pub broker_pids: Vec<u32>,
    /// Retry a request that gets no response within this time
    #[arg(long, default_value = "30s", value_name = "TIME", value_parser = duration)]
    pub request_timeout: Duration,
    /// Fail after this long without progress
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = duration)]
    pub patience: Duration,
}

/// Producer options.
#[derive(Args, Clone, Debug)]
pub struct LoadArguments {
    /// Partition count if the topic is created [default: 12]; if given, an existing topic must
    /// match
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Replication factor if the topic is created [default: 3, or 1 with a single broker]
    #[arg(long, value_name = "N")]
    pub replication_factor: Option<i16>,
    /// Topic config to set if the topic is created (repeatable)
    #[arg(long = "config", value_name = "NAME=VALUE")]
    pub configs: Vec<String>,
    /// Number of records to produce after the warm-up
    #[arg(long, value_name = "N")]
    pub records: Option<u64>,
    /// How long to produce after the warm-up [default: 10s, unless --records is given]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub duration: Option<Duration>,
    /// How long to produce before measuring starts
    #[arg(long, default_value = "0s", value_name = "TIME", value_parser = duration)]
    pub warm_up: Duration,
    /// Produce at a fixed rate in records per second (open loop). Latency is measured from each
    /// record's scheduled time, so it includes stalls. By default, produce as fast as --in-flight
    /// allows (closed loop)
    #[arg(long, value_name = "RECORDS", value_parser = rate)]
    pub rate: Option<f64>,
    /// Limit on unacknowledged data: a number of records, or a size with a unit such as 4MiB
    #[arg(long, default_value = "16MiB", value_name = "RECORDS|BYTES", value_parser = in_flight)]
    pub in_flight: InFlight,
    /// Size of each record's value
    #[arg(long, default_value = "1024", value_name = "BYTES", value_parser = record_bytes)]
    pub record_bytes: u64,
    /// Size of each record's key, or 0 for no key. Keys do not affect partitioning
    #[arg(long, default_value = "0", value_name = "BYTES", value_parser = bytes)]
    pub key_bytes: u64,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none", value_name = "CODEC", value_parser = codec)]
    pub codec: Compression,
    /// Fraction of each value that compression can remove, from 0 to 1
    #[arg(long, default_value = "0.5", value_name = "PART", value_parser = part)]
    pub compressibility: f64,
    /// Batch size before compression (`batch.size`)
    #[arg(long, default_value = "64KiB", value_name = "BYTES", value_parser = bytes)]
    pub batch_bytes: u64,
    /// How long a batch waits for more records (`linger.ms`)
    #[arg(long, default_value = "0ms", value_name = "TIME", value_parser = duration)]
    pub linger: Duration,
    /// Stop adding batches to a request once it exceeds this size
    #[arg(long, default_value = "1MiB", value_name = "BYTES", value_parser = bytes)]
    pub request_bytes: u64,
    /// Maximum in-flight requests per connection, and in-flight batches per partition
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub requests_in_flight: u16,
    /// Required acknowledgements: all (in-sync replicas), 1 (leader) or 0 (none)
    #[arg(long, default_value = "all", value_name = "ACKS", value_parser = acks)]
    pub acks: i16,
    /// Enable idempotence, so that retries write no duplicates [default: true with --acks all,
    /// otherwise false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub idempotent: Option<bool>,
    /// Number of producers, each with its own connections and producer id; --rate and --in-flight
    /// are totals across them
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub producers: u16,
}

/// The limit on unacknowledged data (`--in-flight`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFlight {
    Records(u64),
    Bytes(u64),
}

/// A broker detects duplicates only among an idempotent producer's last five batches (KIP-98).
const IDEMPOTENT_IN_FLIGHT_MAX: u16 = 5;

impl LoadArguments {
    /// The record count and the duration that end the run, both counted from the end of the
    /// warm-up.
    pub fn measured(&self) -> (Option<u64>, Option<Duration>) {
        match (self.records, self.duration) {
            (None, None) => (None, Some(DURATION_DEFAULT)),
            both => both,
        }
    }

    /// Whether producers are idempotent. Fails if other flags rule that out.
    pub fn is_idempotent(&self) -> Result<bool> {
        let idempotent = self.idempotent.unwrap_or(self.acks == -1);
        if idempotent && self.acks != -1 {
            bail!(WrongUsage("--idempotent=true needs --acks all".to_owned()));
        }
        if idempotent && self.requests_in_flight > IDEMPOTENT_IN_FLIGHT_MAX {
            bail!(WrongUsage(format!(
                "--requests-in-flight {}: an idempotent producer allows at most {IDEMPOTENT_IN_FLIGHT_MAX}; \
                 lower it or use --idempotent=false",
                self.requests_in_flight
            )));
        }
        Ok(idempotent)
    }

    /// The sizes and the compression of the records.
    pub fn shape(&self) -> Result<Shape> {
        Ok(Shape {
            value_bytes: usize::try_from(self.record_bytes)?,
            key_bytes: usize::try_from(self.key_bytes)?,
            batch_bytes: usize::try_from(self.batch_bytes)?,
            codec: self.codec,
            compressibility: self.compressibility,
        })
    }

    /// The limit on one producer's unacknowledged records.
    pub fn in_flight_records(&self) -> u64 {
        let all = match self.in_flight {
            InFlight::Records(records) => records,
            InFlight::Bytes(bytes) => bytes / (self.record_bytes + self.key_bytes),
        };
        (all / u64::from(self.producers)).max(1)
    }
}

/// Fetch options.
#[derive(Args, Clone, Debug)]
pub struct FetchArguments {
    /// Maximum bytes per fetch response (`fetch.max.bytes`)
    #[arg(long, default_value = "16MiB", value_name = "BYTES", value_parser = bytes)]
    pub fetch_bytes: u64,
    /// Maximum bytes per partition in a fetch response (`max.partition.fetch.bytes`)
    #[arg(long, default_value = "1MiB", value_name = "BYTES", value_parser = bytes)]
    pub partition_bytes: u64,
    /// Minimum bytes per fetch response (`fetch.min.bytes`)
    #[arg(long, default_value = "1", value_name = "BYTES", value_parser = bytes)]
    pub min_bytes: u64,
    /// Maximum time that the broker waits for --min-bytes (`fetch.max.wait.ms`)
    #[arg(long, default_value = "500ms", value_name = "TIME", value_parser = duration)]
    pub max_wait: Duration,
}

/// The largest size that Kafka's int32 fields take.
const BYTES_MAX: u64 = i32::MAX as u64;

/// Parses a size in bytes, with or without a unit.
pub fn bytes(text: &str) -> Result<u64, String> {
    let all = units::bytes(text).ok_or("expected bytes, such as 65536, 64KiB or 1MB")?;
    if all <= BYTES_MAX { Ok(all) } else { Err(format!("must be at most {BYTES_MAX} bytes")) }
}

fn record_bytes(text: &str) -> Result<u64, String> {
    let all = bytes(text)?;
    // Each value must hold its stamp: the record's number and due time (`payload.rs`).
    if all >= STAMP_BYTES as u64 { Ok(all) } else { Err(format!("must be at least {STAMP_BYTES} bytes")) }
}

fn in_flight(text: &str) -> Result<InFlight, String> {
    let bound = match text.parse() {
        Ok(records) => InFlight::Records(records),
        Err(_) => InFlight::Bytes(bytes(text)?),
    };
    match bound {
        InFlight::Records(0) | InFlight::Bytes(0) => Err("must be at least 1".to_owned()),
        bound => Ok(bound),
    }
}

/// Parses a duration with a unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    units::duration(text).ok_or_else(|| "expected a duration, such as 500ms, 10s, 5m or 1h".to_owned())
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "expected records per second, such as 1000".to_owned())?;
    if (0.001..=1e9).contains(&rate) {
        Ok(rate)
    } else {
        Err("must be from 0.001 to 1000000000 records per second".to_owned())
    }
}

fn part(text: &str) -> Result<f64, String> {
    let part: Option<f64> = text.parse().ok();
    part.filter(|part| (0.0..=1.0).contains(part)).ok_or_else(|| "expected a number from 0 to 1".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_as_people_write_them() {
        assert_eq!(bytes("100"), Ok(100));
        assert_eq!((bytes("64KiB"), bytes("1MB"), bytes("1 GiB")), (Ok(65_536), Ok(1_000_000), Ok(1 << 30)));
        assert!(
            bytes("2GiB").is_err() && bytes("1.5MiB") == Ok(3 << 19) && bytes("MiB").is_err() && bytes("-1").is_err()
        );
        assert!(record_bytes("0").is_err() && record_bytes("1KiB") == Ok(1024));
        assert_eq!(in_flight("20000"), Ok(InFlight::Records(20_000)));
        assert_eq!(in_flight("4MiB"), Ok(InFlight::Bytes(4 << 20)));
        assert!(in_flight("0").is_err() && in_flight("0MiB").is_err());
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!((duration("0ms"), duration("2m")), (Ok(Duration::ZERO), Ok(Duration::from_secs(120))));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert!(duration("5").is_err() && duration("s").is_err() && duration("1 year").is_err());
    }

    #[test]
    fn rates_parts_codecs_acks() {
        assert!(rate("0").is_err() && rate("nan").is_err() && rate("1000") == Ok(1000.0));
        assert!(part("1.1").is_err() && part("0.25") == Ok(0.25));
        assert!(codec("lz4") == Ok(Compression::Lz4) && codec("brotli").is_err());
        assert!(acks("all") == Ok(-1) && acks("2").is_err());
    }
}
