//! Kafka's range and round-robin assignors, which the leader of a consumer group runs.

use rookery_protocol::codec::SmolStr;
use rookery_protocol::messages::data::assignment::TopicPartition;
use std::collections::BTreeMap;

/// A `partition.assignment.strategy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    Range,
    RoundRobin,
}

impl Assignor {
    pub const ALL: [Self; 2] = [Self::Range, Self::RoundRobin];

    /// The protocol name in JoinGroup.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Gives each partition to one subscriber of its topic. `subscriptions` and the result have one
    /// entry per member, in the same order.
    pub fn assign(
        self,
        subscriptions: &[Vec<SmolStr>],
        partition_counts: &BTreeMap<SmolStr, usize>,
    ) -> Vec<Vec<TopicPartition>> {
        let mut assignments = vec![Vec::<TopicPartition>::new(); subscriptions.len()];
        let mut turns = (0..subscriptions.len()).cycle();
        for (topic, &count) in partition_counts {
            let subscribers: Vec<usize> =
                (0..subscriptions.len()).filter(|m| subscriptions[*m].contains(topic)).collect();
            let owners: Vec<usize> = match self {
                _ if subscribers.is_empty() => continue,
                Self::Range => {
                    let share = |rank| count / subscribers.len() + usize::from(rank < count % subscribers.len());
                    subscribers.iter().enumerate().flat_map(|(rank, m)| std::iter::repeat_n(*m, share(rank))).collect()
                }
                Self::RoundRobin => turns.by_ref().filter(|m| subscribers.contains(m)).take(count).collect(),
            };
            for (partition, member) in (0..).zip(owners) {
                match assignments[member].last_mut().filter(|last| last.topic == *topic) {
                    Some(last) => last.partitions.push(partition),
                    None => {
                        assignments[member].push(TopicPartition { topic: topic.clone(), partitions: vec![partition] })
                    }
                }
            }
        }
        assignments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_goes_to_one_subscriber() {
        let subscriptions = [&["a", "b"][..], &["missing"], &["a", "b", "c"]];
        let subscriptions = subscriptions.map(|topics| topics.iter().map(SmolStr::new).collect());
        let counts = [("a", 3), ("b", 3), ("c", 1), ("d", 1)].map(|(topic, count)| (topic.into(), count)).into();
        let assigned = |assignor: Assignor| -> Vec<String> {
            let describe = |t: &TopicPartition| format!("{}{:?}", t.topic, t.partitions);
            assignor
                .assign(&subscriptions, &counts)
                .iter()
                .map(|member| member.iter().map(describe).collect())
                .collect()
        };
        assert_eq!(assigned(Assignor::Range), ["a[0, 1]b[0, 1]", "", "a[2]b[2]c[0]"]);
        assert_eq!(assigned(Assignor::RoundRobin), ["a[0, 2]b[1]", "", "a[1]b[0, 2]c[0]"]);
    }
}
