//! Partitions that wait in a fetcher, by id and by the time at which they are due.

use rookery_raft::ids::TopicIdPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Pauses {
    by_id: BTreeMap<TopicIdPartition, Duration>,
    by_end: BTreeSet<(Duration, TopicIdPartition)>,
}

impl Pauses {
    /// Replaces an earlier pause of the partition.
    pub fn insert(&mut self, id: TopicIdPartition, until: Duration) {
        self.remove(&id);
        self.by_id.insert(id, until);
        self.by_end.insert((until, id));
    }

    pub fn remove(&mut self, id: &TopicIdPartition) {
        if let Some(until) = self.by_id.remove(id) {
            self.by_end.remove(&(until, *id));
        }
    }

    pub fn contains(&self, id: &TopicIdPartition) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn first_end(&self) -> Option<Duration> {
        self.by_end.first().map(|(until, _)| *until)
    }

    /// All partitions, the earliest first.
    pub fn ids(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.by_end.iter().map(|(_, id)| *id)
    }

    /// Removes one partition whose pause has ended.
    pub fn pop_ended(&mut self, now: Duration) -> Option<TopicIdPartition> {
        let (_, id) = *self.by_end.first().filter(|(until, _)| *until <= now)?;
        self.remove(&id);
        Some(id)
    }
}
