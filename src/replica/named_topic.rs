//! Topics and partitions as clients name them, also those that this broker does not know.

use super::error::ReplicaError;
use rookery_protocol::codec::SmolStr;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use rookery_raft::image::{MetadataImage, TopicImage};
use std::sync::Arc;
use uuid::Uuid;

/// A topic in a request: by id in newer API versions, and by name in older ones.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum NamedTopic {
    /// Up to version 12 of Produce and of Fetch.
    Name(SmolStr),
    /// From version 13 on.
    Id(TopicId),
}

impl NamedTopic {
    /// Selects the field that the request's version uses.
    pub fn new(by_id: bool, name: &SmolStr, id: Uuid) -> Self {
        if by_id { NamedTopic::Id(TopicId(id)) } else { NamedTopic::Name(name.clone()) }
    }

    /// Looks up the topic in the metadata.
    pub fn find<'i>(&self, image: &'i MetadataImage) -> Result<&'i Arc<TopicImage>, ReplicaError> {
        match self {
            NamedTopic::Name(name) => image.topics.by_name(name).ok_or(ReplicaError::UnknownTopicOrPartition),
            NamedTopic::Id(id) => image.topics.by_id(*id).ok_or(ReplicaError::UnknownTopicId),
        }
    }
}

/// A partition in a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct NamedPartition {
    /// The topic.
    pub topic: NamedTopic,
    /// The partition index.
    pub partition: i32,
}

impl NamedPartition {
    /// Looks up the partition in the metadata.
    pub fn find(&self, image: &MetadataImage) -> Result<TopicIdPartition, ReplicaError> {
        let topic = self.topic.find(image)?;
        topic.partition(self.partition).ok_or(ReplicaError::UnknownTopicOrPartition)?;
        Ok(TopicIdPartition { topic_id: topic.id, partition: self.partition })
    }
}
