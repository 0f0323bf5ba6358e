//! Checks, starts and cancels *moves*: the reassignments that the balancer has planned. A *mark* in
//! the metadata tells each one apart from an operator's reassignment.

use super::marks::{queue_removals, removal};
use super::{MarkState, MoveMark, MoveReason, ProposedMove, is_opted_out, running_move};
use crate::controller::partition_control::PartitionControl;
use crate::controller::reassignment::checked_replicas;
use crate::controller::{Batch, ControllerError, Election, Fitness};
use crate::ids::{NodeId, TopicIdPartition};
use crate::image::{MetadataImage, PartitionRegistration, TopicImage};
use crate::mutation::mutation;
use crate::record::{Cause, MetadataRecord, ReplicaList};
use std::collections::BTreeSet;

impl PartitionControl<'_> {
    pub(super) fn start_move(&self, batch: &mut Batch, proposed: &ProposedMove) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let id = proposed.partition;
        let mark = self.checked_proposal(&image, proposed, MarkState::Started)?;
        let (topic, partition) = find(&image, id)?;
        if MoveMark::of(&image, id).is_some_and(|old| old.blocks(proposed.reason, partition)) {
            return Err(conflict(topic, id, "is left to an operator"));
        }
        batch.push(Cause::BalancerMove(mark.reason), self.start_records(&image, id, &mark)?)
    }

    pub(super) fn enqueue_moves(&self, batch: &mut Batch, moves: &[ProposedMove]) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let mut records: Vec<_> = queue_removals(&image).collect();
        let mut seen = BTreeSet::new();
        for proposed in moves {
            if !seen.insert(proposed.partition) {
                return Err(ControllerError::InvalidRequest("the plan moves a partition twice".to_owned()));
            }
            records.push(self.checked_proposal(&image, proposed, MarkState::Queued)?.record(proposed.partition));
        }
        batch.push(Cause::PlanApplied, records)
    }

    pub(super) fn start_queued_move(&self, batch: &mut Batch, id: TopicIdPartition) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let queued = MoveMark::of(&image, id).filter(|mark| mark.state == MarkState::Queued);
        let mark = MoveMark { state: MarkState::Applied, ..queued.ok_or(ControllerError::NoReassignmentInProgress)? };
        let cause = Cause::PlanApplied;
        match self.check_move(&image, id, &mark).and_then(|()| self.start_records(&image, id, &mark)) {
            Ok(records) => batch.push(cause, records),
            Err(error) => batch.push(cause, vec![removal(id)]).and(Err(error)),
        }
    }

    pub(super) fn cancel_move(&self, batch: &mut Batch, id: TopicIdPartition) -> Result<(), ControllerError> {
        let image = batch.image().clone();
        let mark = running_move(&image, id).ok_or(ControllerError::NoReassignmentInProgress)?;
        let change = self.change_assignment(&image, id, &mark.from, Election::Online)?;
        let records = change.map(MetadataRecord::PartitionChange).into_iter().chain([removal(id)]);
        batch.push(Cause::BalancerCancellation, records.collect())
    }

    fn checked_proposal(
        &self,
        image: &MetadataImage,
        proposed: &ProposedMove,
        state: MarkState,
    ) -> Result<MoveMark, ControllerError> {
        let id = proposed.partition;
        let (topic, partition) = find(image, id)?;
        if partition.partition_epoch != proposed.partition_epoch && !mutation!(SkipPartitionEpochOfMove) {
            return Err(conflict(topic, id, "has changed since the plan was made"));
        }
        let to = ReplicaList::from(&proposed.target[..]);
        let mark = MoveMark { state, reason: proposed.reason, from: partition.target(), to };
        // Evidence: the partition epoch of the plan is current. A move deletes nothing by itself:
        // the broker of a removed replica needs its own evidence before it deletes the log.
        self.check_move(image, id, &mark)?;
        Ok(mark)
    }

    fn check_move(&self, image: &MetadataImage, id: TopicIdPartition, mark: &MoveMark) -> Result<(), ControllerError> {
        let (topic, partition) = find(image, id)?;
        let is_down = |id: &NodeId| {
            image.cluster.broker(*id).is_none_or(|broker| self.cluster.fitness(image, broker) == Fitness::Inactive)
        };
        // A move may replace a running reassignment in one case: an operator's target has brokers
        // that are down, and the move replaces only those.
        let repairs_target = || {
            mark.reason == MoveReason::Repair
                && running_move(image, id).is_none()
                && mark.from.iter().all(|broker| mark.to.contains(broker) || is_down(broker))
        };
        if partition.target() != mark.from || (partition.is_reassigning() && !repairs_target()) {
            return Err(conflict(topic, id, "has another reassignment"));
        }
        if mark.to.len() != mark.from.len() {
            let why = format!("the move changes the replication factor of {}-{}", topic.name, id.partition);
            return Err(ControllerError::InvalidRequest(why));
        }
        checked_replicas(image, &mark.to, None).map_err(|error| ControllerError::InvalidRequest(error.to_string()))?;
        if is_opted_out(image, &topic.name) {
            return Err(conflict(topic, id, "belongs to a topic with balancer.enable=false"));
        }
        if !partition.has_leader() {
            return Err(conflict(topic, id, "has no leader"));
        }
        match mark.to.iter().find(|broker| !mark.from.contains(broker) && !self.takes_replicas(image, **broker)) {
            Some(broker) => Err(conflict(topic, id, &format!("cannot move to broker {broker} at present"))),
            None => Ok(()),
        }
    }

    fn takes_replicas(&self, image: &MetadataImage, id: NodeId) -> bool {
        let fitness = image.cluster.broker(id).map(|broker| self.cluster.fitness(image, broker));
        fitness == Some(Fitness::Fit) && !image.is_cordoned(id)
    }

    /// The records that start a move. A move that only reorders the replicas is complete at once,
    /// so it leaves no mark.
    fn start_records(
        &self,
        image: &MetadataImage,
        id: TopicIdPartition,
        mark: &MoveMark,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        let copies = mark.to.iter().any(|broker| !mark.from.contains(broker));
        let election = if copies { Election::Online } else { Election::Preferred };
        let change = self.change_assignment(image, id, &mark.to, election)?;
        let marking = if copies { Some(mark.record(id)) } else { MoveMark::of(image, id).map(|_| removal(id)) };
        Ok(change.map(MetadataRecord::PartitionChange).into_iter().chain(marking).collect())
    }
}

fn find(image: &MetadataImage, id: TopicIdPartition) -> Result<(&TopicImage, &PartitionRegistration), ControllerError> {
    let gone = || ControllerError::InvalidReplicaAssignment(format!("partition {id} does not exist"));
    let topic = image.topics.by_id(id.topic_id).ok_or_else(gone)?;
    let partition = topic.partition(id.partition).ok_or_else(gone)?;
    Ok((topic, partition))
}

fn conflict(topic: &TopicImage, id: TopicIdPartition, what: &str) -> ControllerError {
    ControllerError::InvalidReplicaAssignment(format!("{}-{} {what}", topic.name, id.partition))
}
