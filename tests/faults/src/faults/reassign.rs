//! An [operator](super::operator) reassigns the replicas of all topics away from a node and back,
//! so the node deletes its logs and copies everything again. Evidence that the fault took effect:
//! no partition has a replica on the node.

use super::operator::{ChangeDirection, alternate};
use super::{Kind, Need, Target, World};
use crate::administration::PREFIX;
use crate::cluster::address;
use crate::wire::{Wire, explain};
use anyhow::{Result, bail};
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_protocol::messages::metadata::MetadataResponseTopic;
use rookery_protocol::messages::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};
use std::time::{Duration, Instant};

pub const GROUP: &str = "reassign";
/// Longer than a fault lasts, so that no request is abandoned in flight.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

const ALTER_VERSION: i16 = 0;
const LIST_VERSION: i16 = 0;

/// Reassignments away from a leader or from the active controller.
pub fn kinds() -> Vec<Kind> {
    let of = |name, about, target| Kind {
        name,
        group: GROUP,
        about,
        need: Need::Nothing,
        inject: Box::new(move |world: &mut World, _: &str| {
            let (node, all) = (world.target(target)?, world.nodes.ids());
            world.nodes.mark(node, "its replicas go and come");
            let others: Vec<i32> = all.iter().copied().filter(|id| *id != node).collect();
            alternate(world, node, move |direction, via| {
                move_to(if direction == ChangeDirection::Back { &all } else { &others }, via)
            })
        }),
    };
    vec![
        of("reassign-leader", "all replicas move away from a leader and back, over and over", Target::Leader),
        of("reassign-controller", "the same with the active controller", Target::Controller),
    ]
}

/// All topics except those of the administration workload, which moves its own.
pub(super) fn movable_topics(wire: &mut Wire, deadline: Instant) -> Result<Vec<MetadataResponseTopic>> {
    let mut topics = wire.metadata(None, deadline)?.topics;
    topics.retain(|topic| !topic.name.as_ref().is_some_and(|name| name.starts_with(PREFIX)));
    Ok(topics)
}

/// Moves every partition of those topics to exactly these nodes, which lead in turn. Fails until
/// that is complete.
pub(super) fn move_to(nodes: &[i32], via: i32) -> Result<String> {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let mut wire = Wire::open(address(via), deadline)?;
    let target = |p: i32| {
        let mut replicas = nodes.to_vec();
        replicas.rotate_left(p.unsigned_abs() as usize % nodes.len());
        replicas
    };
    let movable = movable_topics(&mut wire, deadline)?;
    let topics = movable.iter().map(|topic| {
        let partition = |p: i32| ReassignablePartition { partition_index: p, replicas: Some(target(p)) };
        let partitions = topic.partitions.iter().map(|p| partition(p.partition_index)).collect();
        ReassignableTopic { name: topic.name.clone().unwrap_or_default(), partitions }
    });
    let request = AlterPartitionReassignmentsRequest { topics: topics.collect(), ..Default::default() };
    let response = wire.request(&request, ALTER_VERSION, deadline)?;
    let of_partitions = response.responses.iter().flat_map(|t| &t.partitions).map(|p| p.error_code);
    if let Some(code) = of_partitions.chain([response.error_code]).find(|code| *code != 0) {
        bail!("{}", explain(code));
    }
    let moving = wire.request(&ListPartitionReassignmentsRequest::default(), LIST_VERSION, deadline)?.topics;
    if let Some(topic) = moving.iter().find(|topic| !topic.name.starts_with(PREFIX)) {
        bail!("replicas of {} are still moving", topic.name);
    }
    let partitions: Vec<_> = movable_topics(&mut wire, deadline)?.into_iter().flat_map(|t| t.partitions).collect();
    if partitions.is_empty() || partitions.iter().any(|p| p.replica_nodes != target(p.partition_index)) {
        bail!("not all replicas are on {nodes:?}");
    }
    Ok(format!("{} partitions were on {nodes:?} alone", partitions.len()))
}
