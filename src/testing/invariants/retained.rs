//! Tracks which acknowledged records must still exist while records and topics are deleted.
//!
//! A record may disappear in three cases only:
//!
//! - A DeleteRecords request for a higher offset was in flight at or after the time of its write.
//! - Its topic had a short retention on some broker at or after that time.
//! - An unclean election ended the leader epoch in which it was written.
//!
//! The times matter because offsets repeat after an unclean election and in a recreated topic.

use super::{Value, Violation};
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};

/// A record whose write, or whose transaction's commit, was acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledged {
    pub topic: &'static str,
    pub id: TopicIdPartition,
    pub offset: i64,
    pub value: Value,
    pub sent_at: u64,
    /// The leader epoch that its producer knew. It was written in this epoch or a later one.
    pub leader_epoch: LeaderEpoch,
}

#[derive(Debug)]
struct Deletion {
    topic: &'static str,
    partition: i32,
    before: i64,
    /// `None` while the request is in flight.
    ended_at: Option<u64>,
}

#[derive(Debug, Default)]
pub struct Retained {
    acknowledged: Vec<Acknowledged>,
    /// The records that had to exist at the last call of [`Self::required`], and later ones.
    required: BTreeMap<TopicIdPartition, Vec<Acknowledged>>,
    deletions: Vec<Deletion>,
    /// The last time at which a broker had a short retention for the topic.
    expiring_until: BTreeMap<&'static str, u64>,
    /// The leader epoch of each partition's latest unclean election.
    pub unclean_epochs: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// The topic to which a record was sent, if it was sent by topic id.
    destinations: BTreeMap<Value, TopicId>,
    /// The records that some consumer has dropped as aborted.
    dropped: BTreeSet<Value>,
}

impl Retained {
    pub fn send(&mut self, value: Value, topic_id: TopicId) {
        self.destinations.insert(value, topic_id);
    }

    pub fn acknowledge(&mut self, record: Acknowledged) {
        self.acknowledged.push(record);
        self.required.entry(record.id).or_default().push(record);
    }

    /// Call it before a DeleteRecords request is sent.
    pub fn begin_deletion(&mut self, topic: &'static str, partition: i32, before: i64) {
        self.deletions.push(Deletion { topic, partition, before, ended_at: None });
    }

    /// Records that no DeleteRecords request can take effect any more.
    pub fn end_deletions(&mut self, now: u64) {
        self.deletions.iter_mut().for_each(|deletion| _ = deletion.ended_at.get_or_insert(now));
    }

    /// Records that some broker has a short retention for `topic` at `now`.
    pub fn expire(&mut self, topic: &'static str, now: u64) {
        self.expiring_until.insert(topic, now);
    }

    pub fn drop_as_aborted(&mut self, value: Value) {
        self.dropped.insert(value);
    }

    /// The partitions with acknowledged records, including those of deleted topics.
    pub fn partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.required.keys().copied()
    }

    /// The records that the partition must hold now.
    pub fn required(&mut self, id: TopicIdPartition) -> &[Acknowledged] {
        let Some(records) = self.required.get_mut(&id) else { return &[] };
        let unclean_epoch = self.unclean_epochs.get(&id);
        records.retain(|record| {
            let is_deleted = self.deletions.iter().any(|deletion| {
                deletion.ended_at.is_none_or(|end| end >= record.sent_at)
                    && deletion.before > record.offset
                    && (deletion.partition, deletion.topic) == (id.partition, record.topic)
            });
            let has_expired = self.expiring_until.get(record.topic).is_some_and(|until| *until >= record.sent_at);
            !is_deleted && !has_expired && unclean_epoch.is_none_or(|epoch| record.leader_epoch >= *epoch)
        });
        records
    }

    /// Checks that a record read from the topic `topic_id` was sent to that topic.
    pub fn check_topic(&self, value: Value, topic_id: TopicId) -> Result<(), Violation> {
        match self.destinations.get(&value).filter(|sent_to| **sent_to != topic_id) {
            Some(sent_to) => {
                Err(Violation::new("deleted_topic", format!("value {value} of topic {sent_to} is in {topic_id}")))
            }
            None => Ok(()),
        }
    }

    /// Fails if an acknowledged record, even a deleted one, was overwritten or dropped as aborted.
    pub fn check_history(&self) -> Result<(), Violation> {
        let mut by_offset = BTreeMap::new();
        for record in &self.acknowledged {
            if self.dropped.contains(&record.value) {
                return Err(Violation::new("lost_transaction", format!("{record:?} was listed as aborted")));
            }
            if self.unclean_epochs.get(&record.id).is_none_or(|epoch| record.leader_epoch >= *epoch)
                && let Some(earlier) = by_offset.insert((record.id, record.offset), record)
            {
                return Err(Violation::new("lost_record", format!("{record:?} has replaced {earlier:?}")));
            }
        }
        Ok(())
    }
}
