//! Reads committed offsets, and the start offsets of share groups.

use super::{BrokerRead, ENTRY_BYTES, GROUPS_PER_REQUEST, Group, ReadBudget, ReadMode};
use crate::error::MirrorError;
use futures_util::future::join_all;
use rookery_client::check;
use rookery_client::groups::NAMED_TOPICS_VERSION_MAX;
use rookery_client::share_groups::WITHOUT_LAG;
use rookery_coordinator::group::mirrored::CopiedOffset;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use rookery_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use rookery_protocol::messages::{DescribeShareGroupOffsetsRequest, OffsetFetchRequest, OffsetFetchResponse};
use rookery_raft::ids::{TopicName, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first version of OffsetFetch with `require_stable` (Kafka 2.5).
const STABLE_VERSION: i16 = 7;
/// The first version with several groups (Kafka 3.0).
const BATCHED_VERSION: i16 = 8;
const CONCURRENT_FETCHES: usize = 4;
/// With more pairs of a group and a partition on one broker, a group that has offsets is checked
/// for first offsets only in its own topics.
const NAMED_PAIRS_MAX: usize = 50_000;
const NAMED_PARTITIONS_PER_REQUEST: usize = 8_000;

/// The response for one group, from any API and version.
struct GroupResponse {
    error_code: i16,
    topics: Vec<(TopicName, Vec<FetchedPartition>)>,
}

struct FetchedPartition {
    partition: i32,
    error_code: i16,
    offset: CopiedOffset,
}

/// Converts either form of an OffsetFetch response, whose fields have the same names.
macro_rules! fetched {
    ($group:expr) => {{
        let topics = $group.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|p| {
                let metadata = p.metadata.as_deref().filter(|text| !text.is_empty()).map(Arc::from).unwrap_or_default();
                let leader_epoch = p.committed_leader_epoch;
                let offset = CopiedOffset { offset: p.committed_offset, leader_epoch, metadata };
                FetchedPartition { partition: p.partition_index, error_code: p.error_code, offset }
            });
            (TopicName::from(topic.name.as_str()), partitions.collect())
        });
        GroupResponse { error_code: $group.error_code, topics: topics.collect() }
    }};
}

impl BrokerRead<'_> {
    pub(super) async fn read_offsets(&mut self, ids: &[SmolStr], mode: ReadMode) -> Result<(), MirrorError> {
        let version = self.version::<OffsetFetchRequest>().await.unwrap_or(0).min(NAMED_TOPICS_VERSION_MAX);
        let per_request = if version >= BATCHED_VERSION { GROUPS_PER_REQUEST } else { 1 };
        for ids in ids.chunks(per_request * CONCURRENT_FETCHES) {
            self.fetch(&requests(ids, version, mode), version).await?;
        }
        Ok(())
    }

    /// Finds the partitions whose first offset is in an open transaction. A request for all offsets
    /// omits them: only one that names the partition gets UNSTABLE_OFFSET_COMMIT.
    pub(super) async fn read_first_offsets(&mut self, topics: &BTreeMap<TopicName, usize>) -> Result<(), MirrorError> {
        if topics.is_empty() {
            return Ok(());
        }
        let version = self.version::<OffsetFetchRequest>().await.unwrap_or(0).min(NAMED_TOPICS_VERSION_MAX);
        if version < STABLE_VERSION {
            return Ok(());
        }
        let checks_all = self.groups.len() * topics.values().sum::<usize>() <= NAMED_PAIRS_MAX;
        let mut queue = NamingRequests::new(version);
        for id in self.ids(|group| !group.is_share) {
            let Some(group) = self.groups.get(id.as_str()) else { continue };
            queue.add(&id, &group.without_offsets(topics, checks_all));
            // The last request may still take further groups.
            while queue.requests.len() > CONCURRENT_FETCHES {
                let full: Vec<_> = queue.requests.drain(..CONCURRENT_FETCHES).collect();
                self.fetch(&full, version).await?;
            }
        }
        self.fetch(&queue.requests, version).await
    }

    /// Sends the requests at once, and adds their results. A group keeps its first error.
    async fn fetch(&mut self, requests: &[OffsetFetchRequest], version: i16) -> Result<(), MirrorError> {
        let budget = self.budget;
        let sent: Vec<_> = requests.iter().map(|one| self.remote.node(self.broker, one, version)).collect();
        for (request, response) in requests.iter().zip(join_all(sent).await) {
            let mut ids: Vec<_> = request.groups.iter().map(|group| group.group_id.clone()).collect();
            ids.extend(request.groups.is_empty().then(|| request.group_id.clone()));
            ids.retain(|id| self.groups.get(id.as_str()).is_some_and(|group| group.error.is_none()));
            let results = results_of(request, &response?).into_iter().collect();
            self.apply(&ids, results, |_, group, fetched| group.add(fetched, budget));
        }
        Ok(())
    }

    pub(super) async fn read_start_offsets(&mut self, ids: &[SmolStr]) -> Result<(), MirrorError> {
        let budget = self.budget;
        if self.version::<DescribeShareGroupOffsetsRequest>().await.is_none() {
            self.groups.values_mut().for_each(|group| group.is_unsupported = group.is_share);
            return Ok(());
        }
        for ids in ids.chunks(GROUPS_PER_REQUEST) {
            let whole = |id: &SmolStr| DescribeShareGroupOffsetsRequestGroup { group_id: id.clone(), topics: None };
            let request = DescribeShareGroupOffsetsRequest { groups: ids.iter().map(whole).collect() };
            let mut results = BTreeMap::new();
            for group in self.remote.node(self.broker, &request, WITHOUT_LAG).await?.groups {
                let topics = group.topics.iter().map(|topic| {
                    let partitions = topic.partitions.iter().map(|p| FetchedPartition {
                        partition: p.partition_index,
                        error_code: p.error_code,
                        offset: CopiedOffset { offset: p.start_offset, leader_epoch: -1, metadata: Arc::default() },
                    });
                    (TopicName::from(topic.topic_name.as_str()), partitions.collect())
                });
                results
                    .insert(group.group_id, GroupResponse { error_code: group.error_code, topics: topics.collect() });
            }
            self.apply(ids, results, |_, group, fetched| group.add(fetched, budget));
        }
        Ok(())
    }
}

fn requests(ids: &[SmolStr], version: i16, mode: ReadMode) -> Vec<OffsetFetchRequest> {
    let require_stable = mode == ReadMode::Final && version >= STABLE_VERSION;
    if version < BATCHED_VERSION {
        let single = |group_id| OffsetFetchRequest { group_id, topics: None, require_stable, ..Default::default() };
        return ids.iter().cloned().map(single).collect();
    }
    let whole = |id: &SmolStr| OffsetFetchRequestGroup { group_id: id.clone(), topics: None, ..Default::default() };
    let batches = ids.chunks(GROUPS_PER_REQUEST).map(|ids| ids.iter().map(whole).collect());
    batches.map(|groups| OffsetFetchRequest { groups, require_stable, ..Default::default() }).collect()
}

/// Requests for the stable offsets of named partitions, with as many groups in each as fit.
struct NamingRequests {
    version: i16,
    requests: Vec<OffsetFetchRequest>,
    /// The partitions that the last request can still take.
    capacity: usize,
}

impl NamingRequests {
    fn new(version: i16) -> Self {
        Self { version, requests: Vec::new(), capacity: 0 }
    }

    /// Adds a group's partitions. No request names it twice, because each chunk but the last fills
    /// one.
    fn add(&mut self, id: &SmolStr, partitions: &[TopicPartition]) {
        for chunk in partitions.chunks(NAMED_PARTITIONS_PER_REQUEST) {
            let topics = chunk.chunk_by(|a, b| a.topic == b.topic).map(|same| OffsetFetchRequestTopic {
                name: SmolStr::new(&*same[0].topic),
                partition_indexes: same.iter().map(|named| named.partition).collect(),
            });
            let group_id = id.clone();
            let empty = OffsetFetchRequest { require_stable: true, ..Default::default() };
            if self.version < BATCHED_VERSION {
                self.requests.push(OffsetFetchRequest { group_id, topics: Some(topics.collect()), ..empty });
                continue;
            }
            let topics = topics.map(|OffsetFetchRequestTopic { name, partition_indexes }| OffsetFetchRequestTopics {
                name,
                partition_indexes,
                ..Default::default()
            });
            let group = OffsetFetchRequestGroup { group_id, topics: Some(topics.collect()), ..Default::default() };
            match self.requests.last_mut() {
                Some(last) if chunk.len() <= self.capacity && last.groups.len() < GROUPS_PER_REQUEST => {
                    last.groups.push(group);
                }
                _ => {
                    self.requests.push(OffsetFetchRequest { groups: vec![group], ..empty });
                    self.capacity = NAMED_PARTITIONS_PER_REQUEST;
                }
            }
            self.capacity -= chunk.len();
        }
    }
}

fn results_of(request: &OffsetFetchRequest, response: &OffsetFetchResponse) -> Vec<(SmolStr, GroupResponse)> {
    if request.groups.is_empty() {
        return vec![(request.group_id.clone(), fetched!(response))];
    }
    response.groups.iter().map(|group| (group.group_id.clone(), fetched!(group))).collect()
}

impl Group {
    /// The partitions of `topics` for which the group has no offset. Unless `checks_all`, a group
    /// that has offsets is checked only in its own topics.
    fn without_offsets(&self, topics: &BTreeMap<TopicName, usize>, checks_all: bool) -> Vec<TopicPartition> {
        let own = self.topics();
        let names = if checks_all || own.is_empty() { topics.keys().cloned().collect() } else { own };
        let partitions = names.into_iter().flat_map(|topic| {
            let numbers = (0..).take(topics.get(&topic).copied().unwrap_or(0));
            numbers.map(move |partition| TopicPartition { topic: topic.clone(), partition })
        });
        partitions.filter(|named| !self.offsets.contains_key(named)).collect()
    }

    fn add(&mut self, fetched: GroupResponse, budget: &ReadBudget) -> Result<(), MirrorError> {
        match ErrorCode::from_code(fetched.error_code) {
            Some(ErrorCode::GroupIdNotFound) => {}
            Some(ErrorCode::UnsupportedVersion) if self.is_share => self.is_unsupported = true,
            _ => check(fetched.error_code, None)?,
        }
        for (topic, mut partitions) in fetched.topics {
            partitions.retain(|fetched| fetched.error_code != 0 || fetched.offset.offset >= 0);
            let bytes: usize = partitions.iter().map(|fetched| ENTRY_BYTES + fetched.offset.metadata.len()).sum();
            budget.charge(topic.len() + bytes)?;
            for FetchedPartition { partition, error_code, offset } in partitions {
                if let Err(error) = check(error_code, None) {
                    self.topic_errors.entry(topic.clone()).or_insert_with(|| error.into());
                } else if partition >= 0 {
                    self.offsets.insert(TopicPartition { topic: topic.clone(), partition }, offset);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rookery_base::memory::Pool;
    use rookery_protocol::codec::Encoder;
    use rookery_protocol::messages::Message;

    fn fetched() -> GroupResponse {
        let one = |topic: &str, error: ErrorCode, offset| {
            let offset = CopiedOffset { offset, leader_epoch: -1, metadata: Arc::default() };
            (TopicName::from(topic), vec![FetchedPartition { partition: 0, error_code: error.code(), offset }])
        };
        let unstable = one("b", ErrorCode::UnstableOffsetCommit, -1);
        GroupResponse {
            error_code: 0,
            topics: vec![one("a", ErrorCode::None, 5), unstable, one("c", ErrorCode::None, -1)],
        }
    }

    #[test]
    fn requests_fit_every_version_and_only_final_ones_require_stable_offsets() {
        let ids = [SmolStr::new("a"), SmolStr::new("b")];
        for (version, count, is_stable) in [(6, 2, false), (7, 2, true), (8, 1, true), (9, 1, true)] {
            let sent = requests(&ids, version, ReadMode::Final);
            assert_eq!((sent.len(), sent[0].require_stable), (count, is_stable));
            sent[0].encode(version, &mut Encoder::new()).unwrap();
            assert!(!requests(&ids, version, ReadMode::Committed)[0].require_stable);
        }
    }

    #[test]
    fn first_offsets_are_requested_for_many_groups_at_once_if_the_source_can() {
        for (version, groups, size, count) in [(7, 500, 1, 500), (8, 500, 1, 3), (9, 500, 100, 7), (9, 2, 8001, 4)] {
            let partitions: Vec<_> =
                (0..size).map(|partition| TopicPartition { topic: "t".into(), partition }).collect();
            let mut queue = NamingRequests::new(version);
            (0..groups).for_each(|group| queue.add(&format!("g{group}").into(), &partitions));
            assert_eq!(queue.requests.len(), count);
            for request in queue.requests {
                assert!(request.require_stable);
                request.encode(version, &mut Encoder::new()).unwrap();
            }
        }
    }

    #[test]
    fn an_unstable_offset_affects_only_its_topic() {
        let mut group = Group::default();
        group.add(fetched(), &ReadBudget::new(&Pool::new("test", 1 << 20))).unwrap();
        assert_eq!(group.offsets.values().map(|copied| copied.offset).collect::<Vec<_>>(), [5]);
        assert_eq!(group.topic_errors.keys().map(|topic| &**topic).collect::<Vec<_>>(), ["b"]);
        assert_eq!(Vec::from_iter(group.topics()), ["a", "b"].map(TopicName::from));
    }

    #[test]
    fn a_rebalancing_group_uses_the_topics_that_it_has_offsets_for() {
        let mut group = Group::default();
        group.add(fetched(), &ReadBudget::new(&Pool::new("test", 1 << 20))).unwrap();
        assert!(!group.uses("a"));
        group.has_unknown_subscriptions = true;
        assert_eq!(["A", "a", "c"].map(|topic| group.uses(topic)), [false, true, false]);
    }

    #[test]
    fn offsets_beyond_the_bound_are_refused() {
        let pool = Pool::new("test", 2 << 20);
        let [first, second, third] = [(); 3].map(|()| ReadBudget::new(&pool));
        first.charge(1 << 20).unwrap();
        assert!(!Group::default().add(fetched(), &first).unwrap_err().is_retriable());
        second.charge(1 << 20).unwrap();
        assert!(Group::default().add(fetched(), &third).unwrap_err().is_retriable());
        drop(first);
        Group::default().add(fetched(), &third).unwrap();
    }
}
