//! Starts and cancels reassignments (KIP-455, KIP-860). [`super::assignment`] completes them.

use super::cluster_control::home_directory;
use super::partition_change_builder::TopicRules;
use super::partition_control::PartitionControl;
use super::{ControllerError, Election, PartitionReassignment};
use crate::controller::topic_rules;
use crate::ids::{DirectoryId, NodeId, TopicIdPartition};
use crate::image::MetadataImage;
use crate::record::{PartitionChange, PartitionRegistration, ReplicaList};

/// The most partitions in one request, whose changes must fit into one log entry.
pub(super) const REASSIGNMENTS_MAX: usize = 10_000;

impl PartitionControl<'_> {
    pub(super) fn reassign_one(
        &self,
        image: &MetadataImage,
        requested: &PartitionReassignment,
        allow_replication_factor_change: bool,
    ) -> Result<Option<PartitionChange>, ControllerError> {
        let name = &requested.partition;
        let topic = image.topics.by_name(&name.topic).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let old = topic.partition(name.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let before = || old.replicas.iter().copied().filter(|r| !old.adding.contains(r));
        let target = match &requested.replicas {
            Some(target) => checked_replicas(image, target, None)?,
            None if old.is_reassigning() => before().collect(),
            None => return Err(ControllerError::NoReassignmentInProgress),
        };
        if !allow_replication_factor_change && target.len() != old.replication_factor() {
            return Err(ControllerError::InvalidReplicationFactor(format!(
                "The replication factor is changed from {} to {}",
                old.replication_factor(),
                target.len()
            )));
        }
        topic_rules::check_reassignment(image, &topic.name, old, target.len())?;
        let id = TopicIdPartition { topic_id: topic.id, partition: name.partition };
        self.change_assignment(image, id, &target, Election::Online)
    }

    /// The change that starts a reassignment to `target`, which the caller has validated.
    pub(super) fn change_assignment(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        target: &[NodeId],
        election: Election,
    ) -> Result<Option<PartitionChange>, ControllerError> {
        let topic = image.topics.by_id(id.topic_id).ok_or(ControllerError::UnknownTopicId)?;
        let old = topic.partition(id.partition).ok_or(ControllerError::UnknownTopicOrPartition)?;
        let rules = TopicRules::of(image, &topic.name);
        let home = |broker: NodeId| {
            image.cluster.broker(broker).map_or(DirectoryId::NONE, |b| home_directory(&b.record.directories))
        };
        let Some(built) =
            self.cluster.decide(image, old, rules.builder(id, old).election(election).move_to(target, home))
        else {
            return Ok(None);
        };
        // Evidence: the ISR and ELR members that remain have every committed record.
        check_copies(old, &built.change.applied_to(old), rules.min_insync_replicas)?;
        Ok(Some(built.change))
    }
}

/// Fails if the original replicas of a reassigning partition have too few copies of its committed
/// records. The controller also refuses a cancellation after which it can elect no leader.
pub fn check_cancellation(
    image: &MetadataImage,
    topic: &str,
    old: &PartitionRegistration,
) -> Result<(), ControllerError> {
    let replicas = old.replicas.iter().copied().filter(|r| !old.adding.contains(r)).collect();
    let new = PartitionRegistration { replicas, adding: ReplicaList::new(), ..old.clone() };
    check_copies(old, &new, TopicRules::of(image, topic).min_insync_replicas)
}

/// Refuses a change that leaves too few copies of the committed records, or no leader. That can
/// happen because a cancellation or a new target drops adding replicas at once.
fn check_copies(
    old: &PartitionRegistration,
    new: &PartitionRegistration,
    min_insync_replicas: usize,
) -> Result<(), ControllerError> {
    let holds = |partition: &PartitionRegistration, r: &NodeId| partition.isr.contains(r) || partition.elr.contains(r);
    let is_dropped = |r: &&NodeId| holds(old, r) && !new.replicas.contains(r);
    let Some(dropped) = old.replicas.iter().find(is_dropped) else { return Ok(()) };
    let left = new.replicas.iter().filter(|r| holds(new, r)).count();
    let needed = min_insync_replicas.min(new.replication_factor());
    if left >= needed && (new.has_leader() || !old.has_leader()) {
        return Ok(());
    }
    Err(ControllerError::InvalidReplicaAssignment(format!(
        "Replica {dropped} cannot be removed yet: {left} of the remaining replicas would hold every acknowledged \
         record, but min.insync.replicas requires {needed}. Wait until more of them are in sync, or keep it in the \
         assignment."
    )))
}

pub(super) fn checked_replicas(
    image: &MetadataImage,
    replicas: &[NodeId],
    replication_factor: Option<usize>,
) -> Result<ReplicaList, ControllerError> {
    let invalid = |why: String| Err(ControllerError::InvalidReplicaAssignment(why));
    if replicas.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".into());
    }
    if replication_factor.is_some_and(|factor| factor != replicas.len()) {
        return invalid(
            "The manual partition assignment includes partitions with different replication factors.".into(),
        );
    }
    for (i, replica) in replicas.iter().enumerate() {
        if image.cluster.broker(*replica).is_none() {
            return invalid(format!(
                "The manual partition assignment includes broker {replica}, but no such broker is registered."
            ));
        }
        if replicas[..i].contains(replica) {
            return invalid(format!("The manual partition assignment includes the broker {replica} more than once."));
        }
    }
    Ok(ReplicaList::from(replicas))
}
