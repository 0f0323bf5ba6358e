//! What a group's lag does not show: records in partitions without a committed offset, and records
//! that have been waiting for a long time.

use super::kafka::Kafka;
use super::positions::{Positions, offsets_at};
use rookery_client::group_description::GroupDescription;
use rookery_client::{ClientError, EARLIEST, IsolationLevel, LATEST, NAMED_TOPICS_VERSION_MAX, skip_invisible};
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_raft::ids::{NodeId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The age from which an uncommitted record is overdue: Kafka's default `max.poll.interval.ms`.
pub const OVERDUE_MINUTES: i64 = 5;

type Offsets = BTreeMap<TopicPartition, i64>;

/// The unread records of the topics that a group is assigned or has committed offsets for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The record count of each non-empty partition without a committed offset.
    pub uncommitted: BTreeMap<TopicPartition, i64>,
    /// The longest that a record after a committed offset has waited, in seconds.
    pub lag_seconds: i64,
}

impl Backlog {
    /// Requests offsets from the leaders; fails if one of them is unavailable. Leaves
    /// `lag_seconds` to the caller.
    pub async fn fetch(kafka: &Kafka, group: &GroupDescription, positions: &Positions) -> Result<Self, ClientError> {
        let mut names: BTreeSet<_> = group.assignments.values().flatten().map(|id| id.topic.to_string()).collect();
        // A running group has left its other topics.
        if names.is_empty() {
            names.extend(positions.keys().map(|id| id.topic.to_string()));
        }
        let image = kafka.image();
        let mut partitions = Vec::new();
        for topic in names.iter().filter_map(|name| image.topics.by_name(name)) {
            partitions
                .extend(topic.iter().map(|(partition, _)| TopicPartition { topic: topic.name.clone(), partition }));
        }
        partitions.retain(|id| !positions.contains_key(id));
        let (starts, ends) = tokio::try_join!(
            offsets_at(kafka, partitions.iter(), EARLIEST),
            offsets_at(kafka, partitions.iter(), LATEST),
        )?;
        Ok(Self::of(&starts, ends))
    }

    fn of(starts: &Offsets, ends: Offsets) -> Self {
        let mut uncommitted = ends;
        uncommitted.iter_mut().for_each(|(id, end)| *end = end.saturating_sub(starts.get(id).copied().unwrap_or(0)));
        uncommitted.retain(|_, records| *records > 0);
        Self { uncommitted, lag_seconds: 0 }
    }
}

/// Moves each position past the markers and aborted batches that follow it. An application that
/// commits the offset after its last record would otherwise always appear to be behind.
pub async fn skip_markers(kafka: &Kafka, positions: &mut Positions) -> Result<(), ClientError> {
    /// A larger lag is rarely only markers, and is not worth a read.
    const LAG_MAX: i64 = 100;
    let image = kafka.image();
    let mut by_leader = BTreeMap::<NodeId, Vec<FetchTopic>>::new();
    for (id, position) in positions.iter().filter(|(_, position)| (1..=LAG_MAX).contains(&position.lag())) {
        let Some(found) = image.topics.by_name(&id.topic).and_then(|t| t.partition(id.partition)) else { continue };
        let partitions = vec![FetchPartition {
            partition: id.partition,
            fetch_offset: position.committed,
            partition_max_bytes: 16 << 10,
            ..Default::default()
        }];
        by_leader.entry(found.leader).or_default().push(FetchTopic {
            topic: (*id.topic).into(),
            partitions,
            ..Default::default()
        });
    }
    for (leader, topics) in by_leader {
        let isolation_level = IsolationLevel::ReadCommitted as i8;
        let request = FetchRequest { max_bytes: 1 << 20, isolation_level, topics, ..Default::default() };
        for topic in kafka.send_once(leader, &request, NAMED_TOPICS_VERSION_MAX).await?.responses {
            for fetched in topic.partitions {
                let id = TopicPartition { topic: topic.topic.as_str().into(), partition: fetched.partition_index };
                if let Some((position, next)) = positions.get_mut(&id).zip(skip_invisible(fetched)) {
                    position.committed = next.min(position.end);
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_are_not_counted() {
        let id = |partition| TopicPartition { topic: "t".into(), partition };
        let offsets = |pairs: &[(i32, i64)]| -> Offsets { pairs.iter().map(|(p, at)| (id(*p), *at)).collect() };
        let backlog = Backlog::of(&offsets(&[(4, 20), (5, 50)]), offsets(&[(4, 50), (5, 50)]));
        assert_eq!(backlog.uncommitted, offsets(&[(4, 30)]));
    }
}
