//! The `simple` assignor of share groups (KIP-932).
//!
//! Topics with the same subscribers form a pool. In a pool of `m` members and `p` partitions, each
//! partition gets `⌈m / p⌉` members, and the members' partition counts differ by at most one.
//! Within those limits, members keep the partitions that they have.

use crate::group::modern::{Partitions, TopicNames, whole_topic};
use crate::group::types::MemberId;
use rookery_raft::ids::{TopicIdPartition, TopicName};
use rookery_raft::image::{TopicImage, TopicsImage};
use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::sync::Arc;

pub(super) const NAME: &str = "simple";

pub(super) struct Subscriber {
    pub member_id: MemberId,
    pub topics: Arc<TopicNames>,
    pub previous: Arc<Partitions>,
}

/// The partitions of each subscriber, in the same order.
pub(super) fn assign(subscribers: &[Subscriber], image: &TopicsImage) -> Vec<Partitions> {
    let mut by_topic: BTreeMap<&TopicName, Vec<usize>> = BTreeMap::new();
    for (index, subscriber) in subscribers.iter().enumerate() {
        for name in subscriber.topics.iter() {
            by_topic.entry(name).or_default().push(index);
        }
    }
    let mut pools: BTreeMap<Vec<usize>, Vec<&TopicImage>> = BTreeMap::new();
    for (name, members) in by_topic {
        if let Some(topic) = image.by_name(name).filter(|topic| !topic.partitions.is_empty()) {
            pools.entry(members).or_default().push(topic);
        }
    }
    let mut assigned = vec![Partitions::new(); subscribers.len()];
    for (mut members, topics) in pools {
        members.sort_by_key(|index| assigned[*index].len());
        let previous: Vec<_> = members.iter().map(|index| &*subscribers[*index].previous).collect();
        for (index, partitions) in members.into_iter().zip(assign_pool(&topics, &previous)) {
            assigned[index].extend(partitions);
        }
    }
    assigned
}

/// Assigns one pool. Partitions that do not divide evenly go to the first members that can take
/// them.
fn assign_pool(topics: &[&TopicImage], previous: &[&Partitions]) -> Vec<Partitions> {
    let partition_count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    // Each partition gets `sharing` members. Each member gets `quota` partitions, and `extras` of
    // them get one more.
    let sharing = previous.len().div_ceil(partition_count);
    let quota = partition_count * sharing / previous.len();
    let mut extras = partition_count * sharing % previous.len();
    // How many more members each partition needs.
    let mut vacancies = BTreeMap::new();
    for topic in topics {
        vacancies
            .extend(topic.iter().map(|(partition, _)| (TopicIdPartition { topic_id: topic.id, partition }, sharing)));
    }

    let mut assigned = vec![Partitions::new(); previous.len()];
    for (partitions, previous) in assigned.iter_mut().zip(previous) {
        let limit = quota + usize::from(extras > 0);
        for partition in topics.iter().flat_map(|topic| previous.range(whole_topic(topic.id))) {
            if partitions.len() < limit
                && let Some(vacant) = vacancies.get_mut(partition).filter(|vacant| **vacant > 0)
            {
                *vacant -= 1;
                partitions.insert(*partition);
            }
        }
        extras -= usize::from(partitions.len() > quota);
    }

    // If partitions are shared, the quota is 1, so this gives no member a partition twice.
    let mut vacant = vacancies.into_iter().flat_map(|(partition, count)| repeat_n(partition, count));
    for partitions in &mut assigned {
        let missing = quota.saturating_sub(partitions.len());
        partitions.extend(vacant.by_ref().take(missing));
    }
    // At least `sharing` members stay at the quota, so one of them lacks the partition.
    for partition in vacant {
        if let Some(partitions) = assigned.iter_mut().find(|held| held.len() == quota && !held.contains(&partition)) {
            partitions.insert(partition);
        }
    }
    assigned
}
