//! Fault tests of real processes: three nodes in network namespaces, real Kafka clients, faults
//! chosen from a seed, and a checker for each anomaly that the cluster promises to prevent.
//!
//! ```text
//! run ── lab ── disks ── nodes   the cluster: namespaces, links, file systems, processes
//!  ├─ workload ── clients/   real clients as processes; each writes what it did
//!  ├─ schedule ── faults/    what is broken when, from the seed
//!  ├─ wire ── reader, probe  the test's own Kafka protocol requests
//!  └─ history ── facts ── checkers/ ── report ── picture
//! ```
//!
//! | to find | look in |
//! |---|---|
//! | a run from start to verdict | [`run`] |
//! | the distribution of gaps and of crash → first ack, beside Apache Kafka | [`gaps`] |
//! | whether clients notice that the controller changes | [`latency`] |
//! | what a rolling restart costs | [`rolling`] |
//! | whether fencing or elections happen without faults | [`calm`], the harsh conditions: [`hogs`] |
//! | what measurements share: topics with assigned leaders, the check for lost records | [`bench`], their lines and table: [`figures`] |
//! | namespaces, links, cuts | [`lab`] |
//! | a file system per node: freeze, fill, lose power | [`disks`] |
//! | a cluster to measure, whichever broker | [`cluster`], its processes: [`processes`] |
//! | `rookery server`, its health over HTTP | [`nodes`], [`http`] |
//! | the S3 server of tiered topics | [`bucket`] |
//! | a secured cluster | [`security`] |
//! | Apache Kafka's nodes | [`kafka`] |
//! | the faults, how each heals and how its effect is confirmed: one file per family | [`faults`] |
//! | which fault comes when | [`schedule`] |
//! | the clients' command lines | [`workload`]; the programs are in `clients/` |
//! | the transactional and compacted workloads | [`exactly_once`] |
//! | the queue workload | [`queue`] |
//! | the administration workload | [`administration`] |
//! | the mirror and schema workloads | [`mirror`], [`schema`] |
//! | the stored record of a run | [`history`]; indexed for the checkers: [`facts`] |
//! | one file per anomaly | [`checkers`] |
//! | table, verdict | [`report`]; the picture: [`picture`] |
//!
//! The package sees the cluster as a user does: it starts the given binary and uses the Kafka
//! protocol and HTTP. It never depends on the broker's package, so it needs no RocksDB and has no
//! access to broker internals.
//!
//! Rules: the history contains everything that a verdict depends on, so `check` on the directory
//! reproduces the verdict. All times are in nanoseconds of the machine's monotonic clock, which
//! every process shares. An operation without a response has an unknown outcome. A fault counts
//! only if its effect was observed.

#![allow(clippy::disallowed_methods, reason = "the nodes under test run on the real clock")]

mod administration;
mod bench;
mod bucket;
mod calm;
mod checkers;
mod cluster;
mod disks;
mod exactly_once;
mod facts;
mod faults;
mod figures;
mod gaps;
mod history;
mod hogs;
mod http;
mod kafka;
mod lab;
mod latency;
mod mirror;
mod nodes;
mod picture;
mod probe;
mod processes;
mod producer_session;
mod queue;
mod reader;
mod report;
mod rolling;
mod run;
mod schedule;
mod schema;
mod security;
mod wire;
mod worker;
mod workload;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Parser)]
#[command(about = "Fault tests of a three-node cluster of real processes, driven by real Kafka clients", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Inject faults under load, heal them, read everything back and check for anomalies
    Run(run::RunArguments),
    /// Check the history of a stored run for anomalies
    Check {
        /// The directory of the run
        run: PathBuf,
    },
    /// Repeat one fault and measure how long no write is acknowledged
    Gaps(gaps::GapsArguments),
    /// Measure the clients' latency during a controller transfer or the kill of a controller
    Latency(latency::LatencyArguments),
    /// Repeat a rolling restart and measure its effect on clients
    Rolling(rolling::RollingArguments),
    /// Keep cores, network or disk busy without faults, and check that this causes no fencing or
    /// election
    Calm(calm::CalmArguments),
    /// Show the table of stored measurements
    Table {
        /// The directories of the runs; results of the same case are combined
        #[arg(required = true)]
        runs: Vec<PathBuf>,
    },
    /// List the faults
    List,
    /// Check that this machine can run fault tests; if not, print why and exit with 3
    Here,
}

fn main() -> ExitCode {
    match dispatch(Arguments::parse().command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("faults: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn dispatch(command: Command) -> Result<ExitCode> {
    match command {
        Command::Run(arguments) => lab::run_interruptible(move |stop| run::run(&arguments, stop)),
        Command::Check { run } => report::check_stored(&run),
        Command::Gaps(arguments) => lab::run_interruptible(move |stop| gaps::run(&arguments, stop)),
        Command::Latency(arguments) => lab::run_interruptible(move |stop| latency::run(&arguments, stop)),
        Command::Rolling(arguments) => lab::run_interruptible(move |stop| rolling::run(&arguments, stop)),
        Command::Calm(arguments) => lab::run_interruptible(move |stop| calm::run(&arguments, stop)),
        Command::Table { runs } => figures::show_stored(&runs),
        Command::Here => Ok(match lab::Lab::create(run::NODES) {
            Ok(_) => ExitCode::SUCCESS,
            Err(why) => {
                eprintln!("faults: {why:#}");
                ExitCode::from(3)
            }
        }),
        Command::List => {
            report::list();
            Ok(ExitCode::SUCCESS)
        }
    }
}
