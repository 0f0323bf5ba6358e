//! Assigns replicas to the log directories of their broker (`metadata.version` 7; see KIP-858).
//!
//! The broker chooses the directory, and keeps the replica offline until it sees the result.
//!
//! # Invariants
//!
//! 1. An assignment counts only under its broker epoch and partition epoch, so what the broker
//!    concluded from the partition's state still holds.
//! 2. One that counts ends that partition epoch, even if the directory stays. So the broker learns
//!    from its image alone when a delayed command can no longer take effect.

use super::cluster_control::ClusterControl;
use super::partition_change_builder::TopicRules;
use super::{Batch, ControllerError};
use crate::ids::{BrokerEpoch, DirectoryId, NodeId, PartitionEpoch, TopicIdPartition};
use crate::record::{Cause, MetadataRecord, PartitionChange};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The most assignments in one command.
pub const ASSIGNMENTS_MAX: usize = 1000;

/// Where a broker wants to keep its replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryAssignment {
    pub partition: TopicIdPartition,
    pub partition_epoch: PartitionEpoch,
    pub directory: DirectoryId,
    pub kind: AssignmentKind,
}

/// How the log in the new directory relates to the replica's previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AssignmentKind {
    /// The broker's process has not used any log for the replica.
    Placed,
    /// It has the same records. A leader has resigned its epoch, and needs a new one.
    Moved,
    /// It may lack any record, so the replica leaves the ISR and the ELR.
    Rebuilt,
}

impl ClusterControl {
    pub(super) fn assign_directories(
        &self,
        batch: &mut Batch,
        broker: NodeId,
        epoch: BrokerEpoch,
        assignments: &[DirectoryAssignment],
    ) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let registration = Self::checked(&image, broker, epoch)?;
        if assignments.len() > ASSIGNMENTS_MAX {
            let why = format!("a command can assign at most {ASSIGNMENTS_MAX} replicas");
            return Err(ControllerError::InvalidRequest(why));
        }
        batch.examined += assignments.len();
        let mut seen = BTreeSet::new();
        let records = assignments.iter().filter_map(|assignment| {
            let DirectoryAssignment { partition: id, partition_epoch, directory, kind } = *assignment;
            let topic = image.topics.by_id(id.topic_id)?;
            let partition = topic.partition(id.partition)?;
            if partition.partition_epoch != partition_epoch || !partition.replicas.contains(&broker) || !seen.insert(id)
            {
                return None;
            }
            let builder = TopicRules::of(&image, &topic.name).builder(id, partition);
            let builder = match kind {
                _ if !registration.can_host(directory) => builder,
                AssignmentKind::Placed => builder.directory(broker, directory),
                AssignmentKind::Moved => builder.directory(broker, directory).new_leader_life(),
                AssignmentKind::Rebuilt => builder.wiped(broker).directory(broker, directory).new_leader_life(),
            };
            let unchanged = PartitionChange::new(id.topic_id, id.partition, partition_epoch.next());
            Some(self.build(&image, id, partition, builder).unwrap_or(MetadataRecord::PartitionChange(unchanged)))
        });
        batch.push_required(Cause::DirectoriesReported { broker, reopened: false }, records.collect())
    }
}
