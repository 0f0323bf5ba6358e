//! Builds partition changes, electing leaders by the current state of the brokers.

use super::ClusterControl;
use crate::controller::partition_change_builder::{BuiltChange, PartitionChangeBuilder, TopicRules};
use crate::controller::{Batch, ControllerError, Winner};
use crate::ids::{NodeId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::{Cause, MetadataRecord, PartitionRegistration};
use std::collections::BTreeSet;

impl ClusterControl {
    /// Builds a change. `image` must already include its cause, such as the fencing of a broker.
    pub fn build(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
        builder: PartitionChangeBuilder<'_>,
    ) -> Option<MetadataRecord> {
        let built = self.decide(image, partition, builder)?;
        if built.unclean {
            let leader = built.change.leader.unwrap_or(partition.leader);
            // The log target is fixed, because operators' log filters may name it.
            tracing::warn!(
                target: "rookery_raft::controller::partition_control",
                partition = %id, leader = leader.0, "UNCLEAN leader election: committed records may be lost"
            );
        }
        Some(MetadataRecord::PartitionChange(built.change))
    }

    /// Like [`Self::build`], but logs nothing, and returns whether the election was unclean.
    pub fn decide(
        &self,
        image: &MetadataImage,
        partition: &PartitionRegistration,
        mut builder: PartitionChangeBuilder<'_>,
    ) -> Option<BuiltChange> {
        // Only `log_election` may then elect a leader from outside the ISR, once it has compared
        // the replicas' logs.
        if self.log_reports.are_required(image, partition) {
            builder = builder.outside_isr(Winner::NoLeader);
        }
        builder.build(|replica, directory| self.suitability_in(image, directory, replica, partition.leader == replica))
    }

    /// Changes every partition that has a replica on one of `brokers`.
    pub(super) fn change_partitions<'i>(
        &self,
        image: &'i MetadataImage,
        brokers: &[NodeId],
        change: impl Fn(
            TopicIdPartition,
            &'i PartitionRegistration,
            PartitionChangeBuilder<'i>,
        ) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for of_topic in image.topics.hosted_by(brokers).chunk_by(|(a, ..), (b, ..)| a.id == b.id) {
            let mut rules = None;
            for &(topic, number, partition) in of_topic {
                let rules = rules.get_or_insert_with(|| TopicRules::of(image, &topic.name));
                let id = TopicIdPartition { topic_id: topic.id, partition: number };
                let builder = rules.builder(id, partition);
                records.extend(change(id, partition, builder).and_then(|b| self.build(image, id, partition, b)));
            }
        }
        records
    }

    /// Applies `change` to every partition with a replica on `broker`. `None` skips a partition.
    pub(super) fn change_replicas_of<'i>(
        &self,
        image: &'i MetadataImage,
        broker: NodeId,
        change: impl Fn(&'i PartitionRegistration, PartitionChangeBuilder<'i>) -> Option<PartitionChangeBuilder<'i>>,
    ) -> Vec<MetadataRecord> {
        self.change_partitions(image, &[broker], |_, partition, builder| change(partition, builder))
    }

    /// Repeats the elections of a broker's partitions, after its suitability has changed.
    pub fn reelect(&self, batch: &mut Batch, id: NodeId, cause: Cause) -> Result<(), ControllerError> {
        let records =
            self.change_replicas_of(batch.image(), id, |partition, builder| partition.has_leader().then_some(builder));
        batch.push_required(cause, records)
    }

    /// Elects a leader wherever one is missing and a replica is eligible. The previous controller
    /// may have written only part of a split decision.
    pub fn elect_missing_leaders(&self, batch: &mut Batch) -> Result<(), ControllerError> {
        let image = batch.image();
        let leaderless = image.topics.partitions().filter(|(_, partition)| !partition.has_leader());
        let hosts: BTreeSet<NodeId> = leaderless.flat_map(|(_, partition)| &partition.replicas).copied().collect();
        let active: Vec<NodeId> = hosts.into_iter().filter(|id| image.cluster.is_active(*id)).collect();
        let records = self
            .change_partitions(image, &active, |_, partition, builder| (!partition.has_leader()).then_some(builder));
        batch.push_required(Cause::CaughtUp, records)
    }
}
