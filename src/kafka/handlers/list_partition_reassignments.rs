//! ListPartitionReassignments (key 46, KIP-455): the ongoing reassignments, according to this
//! broker's metadata image.

use super::Handlers;
use super::context::RequestContext;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsTopics, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use rookery_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use rookery_raft::ids::NodeId;
use rookery_raft::image::{PartitionRegistration, TopicImage};
use std::collections::BTreeSet;
use std::sync::Arc;

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = handlers.broker.image();
    let topics = match &request.topics {
        None => image.topics.iter_by_name().filter_map(|topic| of_topic(topic, topic.iter())).collect(),
        // Unknown topics and partitions are omitted, without an error.
        Some(requested) => {
            let named = |requested: &ListPartitionReassignmentsTopics| {
                let topic = image.topics.by_name(&requested.name)?;
                let numbers: BTreeSet<i32> = requested.partition_indexes.iter().copied().collect();
                of_topic(topic, numbers.into_iter().filter_map(|number| Some((number, topic.partition(number)?))))
            };
            requested.iter().filter_map(named).collect()
        }
    };
    ListPartitionReassignmentsResponse { error_message: None, topics, ..Default::default() }
}

/// The ongoing reassignments among `partitions`, or `None` if there are none.
fn of_topic<'i>(
    topic: &TopicImage,
    partitions: impl Iterator<Item = (i32, &'i Arc<PartitionRegistration>)>,
) -> Option<OngoingTopicReassignment> {
    let moving = partitions.filter(|(_, partition)| partition.is_reassigning());
    let partitions: Vec<_> = moving.map(|(number, partition)| ongoing(number, partition)).collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment { name: SmolStr::new(&topic.name), partitions })
}

fn ongoing(partition_index: i32, partition: &PartitionRegistration) -> OngoingPartitionReassignment {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|id| id.0).collect();
    OngoingPartitionReassignment {
        partition_index,
        replicas: ids(&partition.replicas),
        adding_replicas: ids(&partition.adding),
        removing_replicas: ids(&partition.removing),
    }
}
