//! The table [`StateTable::AutomaticMoves`], in which a *mark* identifies a reassignment as a
//! *move*: one that the automatic balancer has planned.
//!
//! A key is `TOPIC_ID:PARTITION`. A value is `STATE REASON FROM TO`, such as
//! `started repair 1,2,3 1,2,4`.

use super::MoveReason;
use crate::controller::{Batch, ControllerError, PartitionReassignment};
use crate::ids::{NodeId, TopicIdPartition};
use crate::image::{MetadataImage, PartitionRegistration};
use crate::mutation::mutation;
use crate::record::{Cause, MetadataRecord, ReplicaList, StateTable};
use serde::{Deserialize, Serialize};

const TABLE: StateTable = StateTable::AutomaticMoves;

/// The state of a [`MoveMark`]. [`super`] lists the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MarkState {
    /// Part of a plan that an operator applied, and not started yet.
    Queued,
    /// Started from the queue.
    Applied,
    /// Started by the balancer on its own.
    Started,
    /// Changed or cancelled by an operator.
    Overridden,
}

impl MarkState {
    const ALL: [Self; 4] = [Self::Queued, Self::Applied, Self::Started, Self::Overridden];

    fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Applied => "applied",
            Self::Started => "started",
            Self::Overridden => "overridden",
        }
    }
}

/// The durable record of one of the balancer's moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveMark {
    /// The state.
    pub state: MarkState,
    /// The goal that the move serves.
    pub reason: MoveReason,
    /// The replicas before the move, or the target of the reassignment that it repairs.
    pub from: ReplicaList,
    /// The replicas after it.
    pub to: ReplicaList,
}

impl MoveMark {
    /// Whether the partition is being reassigned by this move. A mark outlives its move briefly.
    pub fn is_running(&self, partition: &PartitionRegistration) -> bool {
        matches!(self.state, MarkState::Started | MarkState::Applied)
            && partition.is_reassigning()
            && partition.target() == self.to
    }

    /// Whether this mark keeps the balancer from starting a move for `reason`. Only an operator's
    /// decision to keep a failed broker's replica blocks a repair.
    pub fn blocks(&self, reason: MoveReason, partition: &PartitionRegistration) -> bool {
        match self.state {
            MarkState::Started | MarkState::Applied => false,
            _ if reason != MoveReason::Repair => true,
            MarkState::Queued => false,
            MarkState::Overridden => {
                // The repair would have removed this replica, and the partition still has it.
                let was_kept = |replica| !self.to.contains(replica) && partition.replicas.contains(replica);
                self.reason == MoveReason::Repair && self.from.iter().any(was_kept)
            }
        }
    }

    pub(super) fn of(image: &MetadataImage, id: TopicIdPartition) -> Option<Self> {
        let table = image.configs.table(TABLE);
        if table.is_empty() { None } else { Self::parse(table.get(&key(id))?) }
    }

    pub(super) fn record(&self, id: TopicIdPartition) -> MetadataRecord {
        let list = |ids: &ReplicaList| ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
        let value = [self.state.name(), self.reason.name(), &list(&self.from), &list(&self.to)].join(" ");
        TABLE.put(key(id), value)
    }

    fn parse(value: &str) -> Option<Self> {
        let list = |text: &str| text.split(',').map(|id| id.parse().ok().map(NodeId)).collect::<Option<ReplicaList>>();
        let mut fields = value.split(' ');
        let state = fields.next()?;
        Some(Self {
            state: MarkState::ALL.into_iter().find(|known| known.name() == state)?,
            reason: MoveReason::from_name(fields.next()?)?,
            from: list(fields.next()?)?,
            to: list(fields.next()?)?,
        })
    }
}

/// All marks, including those of moves that have ended and of deleted topics.
pub fn marks(image: &MetadataImage) -> impl Iterator<Item = (TopicIdPartition, MoveMark)> {
    image.configs.table(TABLE).iter().filter_map(|(key, value)| {
        let (topic_id, partition) = key.split_once(':')?;
        let id = TopicIdPartition { topic_id: topic_id.parse().ok()?, partition: partition.parse().ok()? };
        Some((id, MoveMark::parse(value)?))
    })
}

/// The balancer's running move of a partition. `None` also during an operator's reassignment.
pub fn running_move(image: &MetadataImage, id: TopicIdPartition) -> Option<MoveMark> {
    let partition = image.partition(id).filter(|partition| partition.is_reassigning())?;
    MoveMark::of(image, id).filter(|mark| mark.is_running(partition))
}

/// The records that hand partitions over to an operator. `image` does not contain the `accepted`
/// reassignments yet. Cancelling one move of an applied plan drops the rest of its queue.
pub(in crate::controller) fn overrides<'r>(
    image: &MetadataImage,
    accepted: impl Iterator<Item = &'r PartitionReassignment>,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    let mut cancels_plan = false;
    for reassignment in accepted.filter(|_| !mutation!(OperatorDoesNotOverride)) {
        let Some(topic_id) = image.topics.id_of(&reassignment.partition.topic) else { continue };
        let id = TopicIdPartition { topic_id, partition: reassignment.partition.partition };
        if let Some(mark) = running_move(image, id) {
            cancels_plan |= mark.state == MarkState::Applied && reassignment.replicas.is_none();
            records.push(MoveMark { state: MarkState::Overridden, ..mark }.record(id));
        } else if MoveMark::of(image, id).is_some_and(|mark| mark.state != MarkState::Overridden) {
            records.push(removal(id));
        }
    }
    if cancels_plan {
        records.extend(queue_removals(image));
    }
    records
}

/// Removes each mark that is still in the given state, unless its move is running.
pub(super) fn forget(batch: &mut Batch, ended: &[(TopicIdPartition, MarkState)]) -> Result<(), ControllerError> {
    let image = batch.image();
    let unchanged = ended.iter().filter(|(id, state)| {
        MoveMark::of(image, *id).is_some_and(|mark| mark.state == *state) && running_move(image, *id).is_none()
    });
    let records = unchanged.map(|(id, _)| removal(*id)).collect();
    batch.push(Cause::BalancerCancellation, records)
}

pub(super) fn queue_removals(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    marks(image).filter(|(_, mark)| mark.state == MarkState::Queued).map(|(id, _)| removal(id))
}

pub(super) fn removal(id: TopicIdPartition) -> MetadataRecord {
    TABLE.remove(key(id))
}

fn key(id: TopicIdPartition) -> String {
    format!("{}:{}", id.topic_id, id.partition)
}
