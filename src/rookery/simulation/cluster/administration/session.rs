//! A consumer's incremental fetch session with one broker, by the rules of Java's
//! `FetchSessionHandler` (KIP-227, KIP-516).
//!
//! A request names topics by id only if the consumer knows the id of every partition in it. The
//! session continues when that changes, so the broker must refuse the switch.

use super::TOPICS;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic, PartitionData};
use rookery_protocol::messages::{FetchRequest, FetchResponse};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The Fetch versions that identify topics by name and by id.
const BY_NAME: i16 = 12;
pub(super) const BY_ID: i16 = 17;

/// A topic name and a partition index.
pub(super) type PartitionName = (&'static str, i32);

/// What a consumer requests of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PartitionFetch {
    /// Nil if it is unknown.
    pub topic_id: Uuid,
    pub offset: i64,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub max_bytes: i32,
}

#[derive(Default)]
pub(super) struct Session {
    id: i32,
    /// 0 if the next request is a full one.
    epoch: i32,
    pub partitions: BTreeMap<PartitionName, PartitionFetch>,
}

/// The usable part of a response.
#[derive(Default)]
pub(super) struct Accepted {
    pub partitions: Vec<(PartitionName, PartitionData)>,
    /// How the response differs from the session. A correct broker gives no reason for this.
    pub mismatch: Option<String>,
}

impl Session {
    /// Returns the version and the request that make `next` the partitions of the session.
    pub fn request(&mut self, next: BTreeMap<PartitionName, PartitionFetch>) -> (i16, FetchRequest) {
        let mut previous = std::mem::replace(&mut self.partitions, next);
        if self.epoch == 0 {
            previous.clear();
        }
        let removed = previous.iter().filter(|(name, _)| !self.partitions.contains_key(name));
        let by_id = self.partitions.iter().chain(removed).all(|(_, requested)| !requested.topic_id.is_nil());
        // Forget the partitions that were removed, and those whose topic has a new id.
        let forgotten = previous.iter().filter(|(name, old)| match self.partitions.get(name) {
            Some(new) => by_id && !old.topic_id.is_nil() && old.topic_id != new.topic_id,
            None => true,
        });
        let forgotten = forgotten.map(|(&(topic, partition), old)| ForgottenTopic {
            topic: topic.into(),
            topic_id: old.topic_id,
            partitions: vec![partition],
        });
        let changed = self.partitions.iter().filter(|(name, requested)| previous.get(name) != Some(requested));
        let topics = changed.map(|(&(topic, partition), requested)| FetchTopic {
            topic: topic.into(),
            topic_id: requested.topic_id,
            partitions: vec![FetchPartition {
                partition,
                fetch_offset: requested.offset,
                current_leader_epoch: requested.current_leader_epoch,
                last_fetched_epoch: requested.last_fetched_epoch,
                partition_max_bytes: requested.max_bytes,
                ..Default::default()
            }],
        });
        let request = FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..Default::default()
        };
        (if by_id { BY_ID } else { BY_NAME }, request)
    }

    /// The next request closes this session and opens another.
    pub fn restart(&mut self) {
        self.epoch = 0;
    }

    pub fn accept(&mut self, version: i16, response: FetchResponse) -> Accepted {
        let mut accepted = Accepted::default();
        if response.error_code != 0 {
            if response.error_code == ErrorCode::FetchSessionIdNotFound.code() {
                self.id = 0;
            }
            self.restart();
            return accepted;
        }
        let mut is_valid = true;
        for topic in response.responses {
            let name = match version {
                BY_NAME => TOPICS.into_iter().find(|name| *name == topic.topic),
                _ => self
                    .partitions
                    .iter()
                    .find(|(_, requested)| requested.topic_id == topic.topic_id)
                    .map(|(name, _)| name.0),
            };
            for data in topic.partitions {
                let index = data.partition_index;
                match name.map(|name| (name, index)).filter(|name| self.partitions.contains_key(name)) {
                    Some(name) => accepted.partitions.push((name, data)),
                    None => {
                        accepted.mismatch = Some(format!("partition {index} of {:?} {}", topic.topic, topic.topic_id));
                        // Java ignores the nil id, and keeps the session.
                        is_valid &= version == BY_ID && topic.topic_id.is_nil();
                    }
                }
            }
        }
        // The response to a full request must have every partition.
        if self.epoch == 0 && accepted.partitions.len() != self.partitions.len() {
            accepted.mismatch = Some(format!("{} of {:?}", accepted.partitions.len(), self.partitions.keys()));
            is_valid = false;
        }
        if is_valid {
            self.id = response.session_id;
            self.epoch = if self.id == 0 { 0 } else { self.epoch + 1 };
        } else {
            self.restart();
            accepted.partitions.clear();
        }
        accepted
    }
}
