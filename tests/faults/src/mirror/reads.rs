//! Reads the group offsets, log ends and records of both clusters.

use super::{GROUP, GroupOffset, Log, PARTITIONS, Partition, Side};
use crate::exactly_once::scan;
use crate::history::{Clock, Offset};
use crate::reader::{self, Isolation, LATEST, Leader};
use crate::run::NODES;
use anyhow::{Result, ensure};
use std::collections::HashSet;

/// The offsets of a partition in one cluster.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// The group's offset, or -1.
    pub committed: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    leader: i32,
}

/// Reads the group's offset first. It is a stable read, which a deposed coordinator refuses.
pub fn position(side: Side, partition: Partition) -> Result<Position> {
    let nodes = side.nodes();
    let topic = partition.topic_name();
    let offsets = reader::any(&[reader::coordinator(&nodes, GROUP)?], |wire, deadline| {
        reader::fetch_offsets(wire, GROUP, &topic, PARTITIONS, true, deadline)
    })?;
    let mut leader = Leader::connect(&nodes, &topic, partition.p)?;
    let stable = leader.list_offset(LATEST, Isolation::Committed)?;
    let end = leader.list_offset(LATEST, Isolation::Uncommitted)?;
    Ok(Position { committed: offsets[usize::try_from(partition.p)?], stable, end, leader: leader.id })
}

/// Reads the copied offset of a partition, and then its high watermark.
pub fn group_offset(partition: Partition) -> Result<GroupOffset> {
    let since = Clock::now();
    let Position { committed, end, leader, .. } = position(Side::Local, partition)?;
    if committed > end {
        confirm_leader(partition, leader)?;
    }
    Ok(GroupOffset { partition, since, o: committed, end })
}

/// A deposed leader has an old high watermark. Fails unless a majority of the nodes responds, and
/// all of those name `leader`.
fn confirm_leader(partition: Partition, leader: i32) -> Result<()> {
    let views = (1..=NODES).filter_map(|node| reader::describe(&[node], &partition.topic_name()).ok());
    let partitions = views.flat_map(|(_, topic)| topic.partitions).filter(|p| p.partition_index == partition.p);
    let named: Vec<i32> = partitions.map(|p| p.leader_id).collect();
    let is_confirmed = 2 * named.len() > NODES as usize && named.iter().all(|id| *id == leader);
    ensure!(is_confirmed, "node {leader} may no longer lead {partition}");
    Ok(())
}

/// Reads a whole partition, with both isolation levels. Nothing may write to it.
pub fn log(side: Side, partition: Partition) -> Result<Log> {
    let nodes = side.nodes();
    let topic = partition.topic_name();
    let scan = scan::partition(&nodes, &topic, partition.p, 0)?;
    ensure!(scan.stable == scan.end, "{partition} ends at {}, but is stable up to {}", scan.end, scan.stable);
    let visible: HashSet<Offset> = scan.rows.iter().map(|(o, ..)| *o).collect();
    let whole = reader::read_partition(&nodes, &topic, partition.p)?;
    let hidden = whole.rows.iter().map(|(o, _)| *o).filter(|o| !visible.contains(o)).collect();
    Ok(Log { side, leader: whole.leader, partition, rows: whole.rows, hidden })
}
