//! Reassignments as the HTTP API shows them.

use rookery_raft::controller::PartitionReassignment;
use rookery_raft::ids::NodeId;
use rookery_raft::image::{MetadataImage, PartitionRegistration};
use serde::Serialize;
use utoipa::ToSchema;

/// A topic's name, a partition's number, and where its replicas are while they move.
pub(super) type Moving<'i> = (&'i str, i32, &'i PartitionRegistration);

/// A partition whose replicas move.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(super) struct Move {
    pub topic: String,
    pub partition: i32,
    /// Where it is to be in the end, the preferred leader first.
    pub to: Vec<i32>,
    /// Brokers that are to get a replica.
    pub adding: Vec<i32>,
    /// Those of them that are in sync already.
    pub in_sync: Vec<i32>,
    /// Brokers whose replica goes, once enough of the others are in sync.
    pub removing: Vec<i32>,
    /// Bytes that the brokers in `adding` have by now; absent before they move, and while the leader does not tell its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// Bytes that they will have: as many as the leader, each of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
}

/// A page of the partitions whose replicas move.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MovePage {
    /// The partitions, in the order of their topics' names.
    pub moves: Vec<Move>,
    /// `after=` of the next page; null at the end.
    pub next: Option<String>,
    /// The throttle: what a broker copies a second of replicas that move; null if there is none.
    pub bytes_per_second: Option<u64>,
}

/// The partitions that a request is about.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Moves {
    /// The partitions, each with where its replicas go, or would have gone.
    pub moves: Vec<Move>,
}

impl Move {
    pub(super) fn under_way((topic, partition, p): Moving<'_>) -> Self {
        let ids =
            |list: &[NodeId], keep: &dyn Fn(&NodeId) -> bool| list.iter().filter(|r| keep(r)).map(|r| r.0).collect();
        Self {
            topic: topic.to_owned(),
            partition,
            to: ids(&p.target(), &|_| true),
            adding: ids(&p.adding, &|_| true),
            in_sync: ids(&p.adding, &|r| p.isr.contains(r)),
            removing: ids(&p.removing, &|_| true),
            copied_bytes: None,
            total_bytes: None,
        }
    }

    pub(super) fn planned(image: &MetadataImage, planned: &PartitionReassignment) -> Self {
        let (topic, partition) = (&planned.partition.topic, planned.partition.partition);
        let to = planned.replicas.as_deref().unwrap_or_default();
        let known = image.topics.by_name(topic).and_then(|topic| topic.partition(partition));
        let before = known.map_or(&[][..], |p| &p.replicas);
        let without = |all: &[NodeId], some: &[NodeId]| all.iter().filter(|r| !some.contains(r)).map(|r| r.0).collect();
        Self {
            topic: topic.to_string(),
            partition,
            to: to.iter().map(|r| r.0).collect(),
            adding: without(to, before),
            in_sync: Vec::new(),
            removing: without(before, to),
            copied_bytes: None,
            total_bytes: None,
        }
    }
}

/// Every partition whose replicas move, in the order of names and numbers.
pub(super) fn moving(image: &MetadataImage) -> impl Iterator<Item = Moving<'_>> {
    image.topics.iter_by_name().flat_map(|topic| {
        topic.iter().filter(|(_, p)| p.is_reassigning()).map(move |(number, p)| (&*topic.name, number, &**p))
    })
}
