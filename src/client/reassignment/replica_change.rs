//! The replicas that planned and running reassignments add and remove.

use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::{NodeId, TopicPartition};
use rookery_raft::image::{MetadataImage, PartitionRegistration};

/// A partition that is being reassigned: its topic name, number and registration.
pub type Moving<'i> = (&'i str, i32, &'i PartitionRegistration);

/// Every partition that is being reassigned, ordered by topic name and partition number.
pub fn moving(image: &MetadataImage) -> impl Iterator<Item = Moving<'_>> {
    image.topics.iter_by_name().flat_map(|topic| {
        topic.iter().filter(|(_, p)| p.is_reassigning()).map(move |(number, p)| (&*topic.name, number, &**p))
    })
}

/// The effect of a reassignment on one partition.
pub struct ReplicaChange {
    pub partition: TopicPartition,
    /// The final replicas, the preferred leader first.
    pub target: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

impl ReplicaChange {
    /// The effect that `planned` would have on `image`.
    pub fn planned(image: &MetadataImage, planned: &PartitionReassignment) -> Self {
        let partition = planned.partition.clone();
        let target = planned.replicas.clone().unwrap_or_default();
        let known = image.topics.by_name(&partition.topic).and_then(|topic| topic.partition(partition.partition));
        let current = known.map_or(&[][..], |p| &p.replicas);
        let without = |all: &[NodeId], some: &[NodeId]| all.iter().filter(|r| !some.contains(r)).copied().collect();
        Self { partition, adding: without(&target, current), removing: without(current, &target), target }
    }

    /// The effect of a running reassignment.
    pub fn running(moving: Moving<'_>) -> Self {
        let (topic, partition, state) = moving;
        Self {
            partition: TopicPartition { topic: topic.into(), partition },
            target: state.target().to_vec(),
            adding: state.adding.to_vec(),
            removing: state.removing.to_vec(),
        }
    }
}
