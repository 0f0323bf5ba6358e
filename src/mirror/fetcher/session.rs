//! [`FetchSession`]: the client side of an incremental fetch session (KIP-227). No I/O.
//!
//! An incremental request costs time only for the partitions that have changed. A full request
//! lists the least recently served partitions first, which keeps a source without sessions fair.

use rookery_protocol::SmolStr;
use rookery_protocol::messages::FetchRequest;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, FetchableTopicResponse, ForgottenTopic};
use rookery_raft::ids::{TopicId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq)]
pub struct SourceTopic {
    pub name: SmolStr,
    /// Nil if the source has no topic ids.
    pub id: Uuid,
}

/// Where the next fetch of a partition begins, and its size limit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FetchPosition {
    pub offset: i64,
    pub leader_epoch: i32,
    pub max_bytes: i32,
}

impl FetchPosition {
    fn request(&self, partition: i32) -> FetchPartition {
        FetchPartition {
            partition,
            current_leader_epoch: self.leader_epoch,
            fetch_offset: self.offset,
            partition_max_bytes: self.max_bytes,
            ..Default::default()
        }
    }
}

#[derive(Default)]
pub struct FetchSession {
    id: i32,
    /// 0 makes the next request a full one, which also closes the session `id`.
    epoch: i32,
    topics: BTreeMap<TopicId, SourceTopic>,
    by_name: BTreeMap<SmolStr, TopicId>,
    by_id: BTreeMap<Uuid, TopicId>,
    positions: BTreeMap<TopicIdPartition, FetchPosition>,
    changed: BTreeSet<TopicIdPartition>,
}

impl FetchSession {
    /// Starts over without any partition.
    pub fn set_topics(&mut self, topics: BTreeMap<TopicId, SourceTopic>) {
        let by_name = topics.iter().map(|(id, topic)| (topic.name.clone(), *id)).collect();
        let by_id = topics.iter().map(|(id, topic)| (topic.id, *id)).collect();
        *self = Self { id: self.id, topics, by_name, by_id, ..Self::default() };
    }

    pub fn has_topic_ids(&self) -> bool {
        !self.by_id.contains_key(&Uuid::nil())
    }

    pub fn local_topic(&self, topic: &FetchableTopicResponse) -> Option<TopicId> {
        let found =
            if topic.topic_id.is_nil() { self.by_name.get(&topic.topic) } else { self.by_id.get(&topic.topic_id) };
        found.copied()
    }

    /// Adds or updates a partition, or removes it (`None`). Its topic must be one of
    /// [`Self::set_topics`].
    pub fn set(&mut self, id: TopicIdPartition, position: Option<FetchPosition>) {
        let before = match position {
            Some(position) => self.positions.insert(id, position),
            None => self.positions.remove(&id),
        };
        if before != position {
            self.changed.insert(id);
        }
    }

    pub fn contains(&self, id: TopicIdPartition) -> bool {
        self.positions.contains_key(&id)
    }

    /// Whether the source has yet to learn of a change to this partition.
    pub fn has_changed(&self, id: TopicIdPartition) -> bool {
        self.changed.contains(&id)
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    pub fn restart(&mut self) {
        self.epoch = 0;
    }

    /// The next request, and for a full one the order of its partitions.
    pub fn request(
        &mut self,
        served_at: impl Fn(&TopicIdPartition) -> Duration,
    ) -> (FetchRequest, Vec<TopicIdPartition>) {
        let mut request = FetchRequest { session_id: self.id, session_epoch: self.epoch, ..Default::default() };
        let mut order = Vec::new();
        if self.epoch == 0 {
            self.changed.clear();
            order.extend(self.positions.keys().copied());
            order.sort_by_cached_key(served_at);
        }
        for id in order.iter().chain(&self.changed) {
            let SourceTopic { name: topic, id: topic_id } = self.topics[&id.topic_id].clone();
            let Some(position) = self.positions.get(id) else {
                request.forgotten_topics_data.push(ForgottenTopic { topic, topic_id, partitions: vec![id.partition] });
                continue;
            };
            let partition = position.request(id.partition);
            match request.topics.last_mut() {
                Some(last) if last.topic == topic => last.partitions.push(partition),
                _ => request.topics.push(FetchTopic { topic, topic_id, partitions: vec![partition] }),
            }
        }
        self.changed.clear();
        (request, order)
    }

    /// A request for one of the session's partitions, which leaves the session unchanged.
    pub fn request_alone(&self, id: TopicIdPartition) -> FetchRequest {
        let partitions = vec![self.positions[&id].request(id.partition)];
        let SourceTopic { name: topic, id: topic_id } = self.topics[&id.topic_id].clone();
        let topics = vec![FetchTopic { topic, topic_id, partitions }];
        FetchRequest { session_id: 0, session_epoch: -1, topics, ..Default::default() }
    }

    /// Advances the epoch after a response. `session_id` is 0 if the source keeps no session.
    pub fn responded(&mut self, session_id: i32) {
        self.id = session_id;
        self.epoch = if session_id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: TopicId::NONE, partition }
    }

    fn listed(request: &FetchRequest) -> Vec<i32> {
        request.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition).collect()
    }

    #[test]
    fn a_session_sends_only_changes_and_without_one_the_served_partitions_go_last() {
        let from = |offset| Some(FetchPosition { offset, leader_epoch: 0, max_bytes: 1 });
        let served_at = |id: &TopicIdPartition| Duration::from_secs(u64::from(id.partition == 0));
        let mut session = FetchSession::default();
        session.set_topics([(TopicId::NONE, SourceTopic { name: "t".into(), id: Uuid::nil() })].into());
        (0..3).for_each(|partition| session.set(id(partition), from(0)));
        for granted in [0, 7] {
            assert_eq!(listed(&session.request(served_at).0), [1, 2, 0]);
            session.responded(granted);
        }
        session.set(id(0), from(0));
        session.set(id(1), from(5));
        session.set(id(2), None);
        let (request, _) = session.request(served_at);
        assert_eq!((request.session_id, request.session_epoch, listed(&request)), (7, 1, vec![1]));
        assert_eq!(request.forgotten_topics_data[0].partitions, [2]);
    }
}
