//! Sets of topics and partitions, as subscriptions and assignments hold them.

use rookery_base::state_budget::{map_entry_bytes, shared_text_bytes};
use rookery_raft::ids::{TopicId, TopicIdPartition, TopicName};
use rookery_raft::image::MetadataImage;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use uuid::Uuid;

pub(in crate::group) type Partitions = BTreeSet<TopicIdPartition>;
pub(in crate::group) type TopicNames = BTreeSet<TopicName>;

pub(in crate::group) fn topic_names_bytes(topics: &TopicNames) -> usize {
    topics.iter().map(|name| map_entry_bytes::<TopicName, ()>() + shared_text_bytes(name)).sum()
}

/// Groups sorted partitions by topic, as messages and records list them.
pub(in crate::group) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicIdPartition>,
) -> std::vec::IntoIter<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some((id, numbers)) if *id == partition.topic_id.0 => numbers.push(partition.partition),
            _ => topics.push((partition.topic_id.0, vec![partition.partition])),
        }
    }
    topics.into_iter()
}

/// The inverse of [`by_topic`], for one topic.
pub(in crate::group) fn of_topic(topic_id: Uuid, numbers: &[i32]) -> impl Iterator<Item = TopicIdPartition> {
    numbers.iter().map(move |&partition| TopicIdPartition { topic_id: TopicId(topic_id), partition })
}

pub(in crate::group) fn partition_count<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = &'a TopicName>,
) -> usize {
    topics.filter_map(|name| image.topics.by_name(name)).map(|topic| topic.partitions.len()).sum()
}

/// Selects a topic in a sorted collection of partitions.
pub(in crate::group) fn whole_topic(topic_id: TopicId) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition { topic_id, partition: i32::MIN }..=TopicIdPartition { topic_id, partition: i32::MAX }
}
