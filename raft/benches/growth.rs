//! How the cost of metadata grows with the number of partitions: `make growth`.
//!
//! Uses topics of ten partitions with three replicas on ten brokers. Prints a table of memory use,
//! the time to write and read a snapshot, the time to apply one change, and the time of the
//! controller decisions that scan every partition.

#![expect(clippy::print_stdout, reason = "the table is all there is to it")]

mod cluster;

use cluster::{EPOCH, Log};
use rookery_raft::controller::{Controller, ControllerConfig, ControllerRequest};
use rookery_raft::ids::{NodeId, PartitionEpoch};
use rookery_raft::image::{read_snapshot, write_snapshot};
use rookery_raft::record::{FenceReason, MetadataRecord, PartitionChange};
use std::fs;
use std::time::{Duration, Instant};

const PARTITIONS: [usize; 4] = [1_000, 10_000, 100_000, 1_000_000];
/// How many times each measured operation runs.
const RUNS: u32 = 5;

/// Anonymous memory of this process, in bytes.
fn anonymous_memory() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok()).unwrap_or(0) * 1024
}

fn ms(took: Duration) -> f64 {
    took.as_secs_f64() * 1000.0
}

/// The median duration of [`RUNS`] runs of `work`, in milliseconds.
fn median_ms(mut work: impl FnMut(u32)) -> f64 {
    let one = |n| {
        let began = Instant::now();
        work(n);
        ms(began.elapsed())
    };
    let mut took: Vec<f64> = (0..RUNS).map(one).collect();
    took.sort_by(f64::total_cmp);
    took[took.len() / 2]
}

fn measure(partitions: usize) {
    let before = anonymous_memory();
    let began = Instant::now();
    let mut log = Log::with(partitions);
    let replay_ms = ms(began.elapsed());
    let bytes = anonymous_memory().saturating_sub(before);

    let mut snapshot = Vec::new();
    let began = Instant::now();
    write_snapshot(&log.0, &mut snapshot).expect("memory takes it");
    let write_ms = ms(began.elapsed());
    let began = Instant::now();
    let read_back = read_snapshot(&snapshot[..]).expect("what was written");
    let read_ms = ms(began.elapsed());
    assert_eq!(read_back.topics.len(), log.0.topics.len());
    drop(read_back);

    let id = log.0.topics.iter().next().expect("a topic").id;
    let change = median_ms(|n| {
        let change = PartitionChange::new(id, 0, PartitionEpoch(n as i32 + 1));
        log.entry(&[MetadataRecord::PartitionChange(change)]);
    });

    let mut controller = Controller::new(ControllerConfig::default(), [7; 32]);
    controller.activate(1, &log.0, Duration::ZERO);
    let balance_ms = median_ms(|n| {
        let due = Duration::from_secs(3600) * (n + 1);
        controller.decide(&log.0, &ControllerRequest::RebalanceLeaders, due).response.expect("it is active");
    });
    let mut fence_records = 0;
    let fence_ms = median_ms(|n| {
        let (id, why) = (NodeId(n as i32 + 1), FenceReason::ConnectionClosedAndRefused);
        let request = ControllerRequest::FenceBroker { id, epoch: EPOCH, why };
        fence_records = controller.decide(&log.0, &request, Duration::ZERO).records.len();
    });
    println!(
        "| {partitions} | {:.2} | {:.0} | {replay_ms:.1} | {write_ms:.1} | {read_ms:.1} | {change:.3} | {balance_ms:.2} | {fence_ms:.1} | {fence_records} |",
        bytes as f64 / partitions as f64 / 1024.0,
        snapshot.len() as f64 / partitions as f64,
    );
}

fn main() {
    println!(
        "| partitions | KiB of memory each | bytes of the snapshot each | made, ms | snapshot written, ms | read, ms | a change applied, ms | balance looked at, ms | a broker fenced, ms | records of that |"
    );
    println!("|{}", "---|".repeat(10));
    PARTITIONS.into_iter().for_each(measure);
}
