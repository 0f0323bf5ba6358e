//! Simulates the cluster of `docs/operate/large-clusters.md`: `make scale`.
//!
//! `SCALE_BROKERS` (1,000) and `SCALE_PARTITIONS` (1,000,000) set the size. A tenth of it follows
//! twice: without and with a planner that runs during the failover.
#![allow(clippy::print_stdout)]

mod simulation;

use simulation::{Results, Size};
use std::time::Duration;

fn main() {
    let full = Size::from_environment(1_000, 1_000_000);
    let Size { brokers, partitions, .. } = full;
    let results = simulation::run(full);
    print(full, &results);
    // Later runs reuse memory that the allocator has kept.
    println!("| memory of the metadata, including its log | {} MiB |", results.metadata_bytes >> 20);
    println!("| peak memory, including the balancer | {} MiB |", results.peak_bytes >> 20);
    for plans_during_failover in [false, true] {
        let tenth = Size { brokers: (brokers / 10).max(20), partitions: partitions / 10, plans_during_failover };
        print(tenth, &simulation::run(tenth));
    }
}

fn print(size: Size, results: &Results) {
    let planning = if size.plans_during_failover { ", planning during the failover" } else { "" };
    println!("\n| {} brokers, {} partitions{planning} | |\n|---|---|", size.brokers, size.partitions);
    let row = |what: &str, time: Duration| println!("| {what} | {:.2} s |", time.as_secs_f64());
    row("first broker fenced", results.first_fenced);
    row(&format!("all {} new leaders elected", results.elections), results.all_elected);
    row(&format!("gossip has reported {} failed brokers", results.gossip_reports), results.last_gossip_report);
    row("longest wait of a healthy broker's heartbeat", results.longest_heartbeat);
    row("rack registered again and unfenced", results.rack_returned);
    row(&format!("plan for skewed load: {} moves", results.balance_moves), results.balance_plan);
    row(&format!("plan to rebuild the rack: {} moves", results.repair_moves), results.repair_plan);
    println!("| healthy brokers fenced | {} |", results.false_fences);
}
