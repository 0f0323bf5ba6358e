//! One of ten racks loses power in a large cluster.
//!
//! The metadata quorum, controller, failure watcher and balancer are the real ones, and run in real
//! time. The quorum has one voter and an in-memory log. Brokers only register and send heartbeats.
//! One machine cannot run the gossip of all nodes in real time, so that runs first on virtual time,
//! and the failure watcher receives the result at the recorded times.

mod cluster;
mod gossip;

use cluster::Cluster;
use rookery_balancer::benchmark::{BenchmarkBalancer, BenchmarkRound};
use rookery_raft::controller::balancer_control::BalancerResponse;
use rookery_raft::controller::{CommandResponse, ControllerCommand};
use rookery_raft::ids::{IncarnationId, NodeId};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

const RACKS: i32 = 10;
const CONTROLLER: NodeId = NodeId(1);

#[derive(Clone, Copy)]
pub struct Size {
    pub brokers: i32,
    pub partitions: i32,
    pub plans_during_failover: bool,
}

impl Size {
    /// `SCALE_BROKERS` and `SCALE_PARTITIONS` override these defaults.
    pub fn from_environment(brokers: i32, partitions: i32) -> Self {
        let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
        Self {
            brokers: number("SCALE_BROKERS", brokers),
            partitions: number("SCALE_PARTITIONS", partitions),
            plans_during_failover: false,
        }
    }
}

/// Times of the failover count from the loss of power.
#[derive(Debug, Default)]
pub struct Results {
    pub first_fenced: Duration,
    pub all_elected: Duration,
    pub elections: usize,
    pub gossip_reports: usize,
    pub last_gossip_report: Duration,
    pub longest_heartbeat: Duration,
    pub false_fences: usize,
    pub rack_returned: Duration,
    pub balance_plan: Duration,
    pub balance_moves: usize,
    pub repair_plan: Duration,
    pub repair_moves: usize,
    pub metadata_bytes: u64,
    pub peak_bytes: u64,
}

/// Whether the broker is in the rack that loses power.
fn fails(broker: NodeId) -> bool {
    broker.0 % RACKS == 0
}

fn incarnation(broker: NodeId) -> IncarnationId {
    IncarnationId(Uuid::from_u128(broker.0 as u128))
}

pub fn run(size: Size) -> Results {
    // It stays allocated, so that the controller's memory is the growth from here on.
    let mut network = gossip::Network::new(size.brokers);
    let accusations = network.fail_rack();
    let first_reports: BTreeMap<_, _> = accusations.iter().rev().map(|(at, event)| (event.node_id, *at)).collect();
    let mut results = Results {
        gossip_reports: first_reports.keys().filter(|broker| fails(**broker)).count(),
        last_gossip_report: first_reports.into_values().max().unwrap_or_default(),
        ..Results::default()
    };
    let baseline = memory("VmRSS:");
    // As many threads as a node's control runtime.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build();
    let runtime = runtime.expect("the runtime starts");
    let cluster = runtime.block_on(Cluster::start(size));
    results.metadata_bytes = memory("VmRSS:").saturating_sub(baseline);

    let before = cluster.quorum.image();
    results.elections = before.topics.partitions().filter(|(_, partition)| fails(partition.leader)).count();
    let mut balancer = BenchmarkBalancer::new(before.clone());
    // An imbalance must last for a round before the balancer acts on it.
    plan(&mut balancer, &before);
    BenchmarkRound { took: results.balance_plan, moves: results.balance_moves, .. } = plan(&mut balancer, &before);

    let failover = runtime.spawn(cluster.clone().fail_rack(accusations));
    while size.plans_during_failover && !failover.is_finished() {
        plan(&mut balancer, &before);
    }
    drop(before);
    [results.first_fenced, results.all_elected] = runtime.block_on(failover).expect("the rack is fenced");
    let after = cluster.quorum.image();
    let mut damaged = 0;
    for (id, partition) in after.topics.partitions() {
        assert!(partition.has_leader() && !partition.isr.iter().copied().any(fails), "{id}: {partition:?}");
        damaged += usize::from(partition.replicas.iter().copied().any(fails));
    }

    let repair = plan(&mut balancer, &after);
    assert_eq!(repair.moves, damaged, "the plan repairs every partition of the rack");
    results.repair_plan = repair.took;
    results.repair_moves = repair.moves;
    assert!(!repair.commands.is_empty());
    for command in repair.commands {
        match runtime.block_on(cluster.quorum.submit_command(ControllerCommand::Balancer(command))) {
            Ok(CommandResponse::Balancer(BalancerResponse::Results(moves))) if moves.iter().all(Result::is_ok) => {}
            response => panic!("the controller refused a repair: {response:?}"),
        }
    }

    let began = Instant::now();
    runtime.block_on(cluster.start_brokers(fails));
    results.rack_returned = began.elapsed();
    results.longest_heartbeat = cluster.longest_heartbeat();
    results.false_fences = cluster.false_fences();
    results.peak_bytes = memory("VmHWM:").saturating_sub(baseline);
    runtime.block_on(cluster.quorum.stop());
    results
}

/// Runs one round of the balancer on a skewed load: partitions differ up to sixteenfold, and every
/// seventh broker leads three times the traffic.
fn plan(balancer: &mut BenchmarkBalancer, image: &Arc<MetadataImage>) -> BenchmarkRound {
    balancer.round(image, |id, partition| {
        let weight = 1 + (id.topic_id.0.as_u64_pair().1 ^ id.partition as u64) % 16;
        10_000 * weight * if partition.replicas[0].0 % 7 == 0 { 3 } else { 1 }
    })
}

/// A field of `/proc/self/status`, in bytes.
fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("the process has a status");
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse::<u64>().ok());
    kib.expect("the status has the field") << 10
}
