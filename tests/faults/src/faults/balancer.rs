//! An operator moves all replicas off a node, and the balancer, in mode `full` with short timings,
//! spreads them again. With two replicas per partition, it also repairs what a second fault breaks.
//! Evidence that the fault took effect: the node has replicas again.

use super::reassign::{movable_topics, move_to};
use super::{Active, Kind, Need, Target, World, retry_on_nodes};
use crate::cluster::address;
use crate::nodes::operate;
use crate::reader;
use anyhow::{Result, ensure};

/// The name of the fault and of its group.
pub const GROUP: &str = "balancer";

/// One slow copy at a time, so that the moves last as long as the fault.
const CONFIGS: [(&str, &str); 11] = [
    ("balancer.mode", "full"),
    ("balancer.interval.ms", "200"),
    ("balancer.heal.delay.ms", "500"),
    ("balancer.load.window.ms", "2000"),
    ("balancer.imbalance.duration.ms", "400"),
    ("balancer.imbalance.min.bytes", "1000"),
    ("balancer.imbalance.min.bytes.per.second", "100"),
    ("balancer.settle.ms", "500"),
    ("balancer.cooldown.ms", "2000"),
    ("balancer.copies.per.broker", "1"),
    ("balancer.bytes.per.second", "500000"),
];

struct Balancing {
    detail: String,
    seen: String,
}

pub fn kinds() -> Vec<Kind> {
    let about = "the balancer, in mode full, refills a node from which all replicas were moved";
    vec![Kind { name: GROUP, group: GROUP, about, need: Need::Nothing, inject: Box::new(inject) }]
}

fn inject(world: &mut World, _: &str) -> Result<Box<dyn Active>> {
    let node = world.target(Target::Leader)?;
    let detail = world.role(node);
    let all = world.nodes.ids();
    let others: Vec<i32> = all.iter().copied().filter(|id| *id != node).collect();
    retry_on_nodes(&all, &world.stop, |via| move_to(&others, via))?;
    configure(world, "set", &CONFIGS.map(|(name, value)| format!("{name}={value}")))?;
    let seen = retry_on_nodes(&all, &world.stop, |via| {
        let topics = reader::any(&[via], movable_topics)?;
        // The topics that clients create meanwhile have one partition.
        let partitions = topics.iter().filter(|topic| topic.partitions.len() > 1).flat_map(|topic| &topic.partitions);
        let moved = partitions.filter(|partition| partition.replica_nodes.contains(&node)).count();
        ensure!(moved > 0, "the balancer moves nothing to node {node}");
        Ok(format!("the balancer began with {moved} moves"))
    })?;
    Ok(Box::new(Balancing { detail, seen }))
}

fn configure(world: &World, verb: &str, configs: &[String]) -> Result<()> {
    retry_on_nodes(&world.nodes.ids(), &world.stop, |via| {
        let bootstrap = address(via).to_string();
        let mut arguments = vec!["config", verb, "broker", "all", "--bootstrap", &bootstrap];
        arguments.extend(configs.iter().map(String::as_str));
        operate(&world.nodes.binary, &arguments)
    })
}

impl Active for Balancing {
    fn detail(&self) -> String {
        self.detail.clone()
    }

    fn needs_the_others(&self) -> bool {
        true
    }

    fn effect(&mut self, _: &mut World) -> Result<Option<String>> {
        Ok(Some(self.seen.clone()))
    }

    /// The operator's reassignment overrides the moves that still run.
    fn heal(self: Box<Self>, world: &mut World) -> Result<()> {
        configure(world, "unset", &CONFIGS.map(|(name, _)| name.to_owned()))?;
        let all = world.nodes.ids();
        retry_on_nodes(&all, &world.stop, |via| move_to(&all, via)).map(drop)
    }
}
