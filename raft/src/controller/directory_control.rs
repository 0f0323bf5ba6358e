//! Assigns replicas to the log directories of their broker (`metadata.version` 7; see KIP-858).
//!
//! The broker chooses the directory, and keeps the replica offline until it sees the result. Each
//! directory also stores a *stamp*, which identifies the last controller decision that it has seen.
//!
//! # Invariants
//!
//! 1. An assignment counts only under its broker epoch and partition epoch, so what the broker
//!    concluded from the partition's state still holds.
//! 2. One that counts ends that partition epoch, even if the directory stays. So the broker learns
//!    from its image alone when a delayed command can no longer take effect.
//! 3. A replica changes its directory only after the controller has recorded a stamp that the
//!    target synced after it got the log. So an earlier copy of the target counts as rolled back
//!    (`stamp_control`), and a power loss does not. The broker repeats the command until then.

use super::cluster_control::ClusterControl;
use super::partition_change_builder::TopicRules;
use super::{Batch, ControllerError};
use crate::ids::{BrokerEpoch, DirectoryId, MetadataOffset, NodeId, PartitionEpoch, TopicIdPartition};
use crate::record::{Cause, MetadataRecord, PartitionChange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most assignments in one command.
pub const ASSIGNMENTS_MAX: usize = 1000;

/// Where a broker wants to keep its replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryAssignment {
    pub partition: TopicIdPartition,
    pub partition_epoch: PartitionEpoch,
    pub directory: DirectoryId,
    pub kind: AssignmentKind,
    /// The offset of the broker's image when `directory` had the log.
    pub requested_at: MetadataOffset,
    /// The offset of the stamp that `directory` has synced.
    pub synced: Option<MetadataOffset>,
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
        let registration = Self::check_broker_epoch(&image, broker, epoch)?;
        if assignments.len() > ASSIGNMENTS_MAX {
            let why = format!("a command can assign at most {ASSIGNMENTS_MAX} replicas");
            return Err(ControllerError::InvalidRequest(why));
        }
        batch.examined += assignments.len();
        let history = image.cluster.history();
        let mut stamps = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let records = assignments.iter().filter_map(|assignment| {
            let DirectoryAssignment { partition: id, partition_epoch, directory, kind, requested_at, synced } =
                *assignment;
            let topic = image.topics.by_id(id.topic_id)?;
            let partition = topic.partition(id.partition)?;
            if partition.partition_epoch != partition_epoch || !partition.replicas.contains(&broker) || !seen.insert(id)
            {
                return None;
            }
            // Invariant 3: a change of directory waits for a stamp that is newer than the request.
            if registration.can_host(directory) && partition.directory_of(broker) != Some(directory) {
                let synced = synced?;
                // In an idle cluster, this record is what gives the broker a newer stamp.
                let is_idle = history.stamp().is_none_or(|head| head.offset <= requested_at);
                if synced > requested_at || is_idle {
                    let offset =
                        stamps.entry(directory).or_insert(history.synced_offset(broker, directory).unwrap_or(synced));
                    *offset = synced.max(*offset);
                }
                if synced <= requested_at {
                    return None;
                }
            }
            let builder = TopicRules::of(&image, &topic.name).builder(id, partition);
            let builder = match kind {
                _ if !registration.can_host(directory) => builder,
                AssignmentKind::Placed => builder.directory(broker, directory),
                AssignmentKind::Moved => builder.directory(broker, directory).bump_leader_epoch(),
                AssignmentKind::Rebuilt => builder.wiped(broker).directory(broker, directory).bump_leader_epoch(),
            };
            let unchanged = PartitionChange::new(id.topic_id, id.partition, partition_epoch.next());
            Some(self.build(&image, id, partition, builder).unwrap_or(MetadataRecord::PartitionChange(unchanged)))
        });
        let records: Vec<MetadataRecord> = records.collect();
        for (directory, offset) in stamps {
            batch.push_without_event(MetadataRecord::StampSynced { broker, directory, offset })?;
        }
        batch.push_required(Cause::DirectoriesReported { broker, reopened: false }, records)
    }
}
