//! A consumer of all partitions of both topics, with `auto.offset.reset=earliest`.
//!
//! It learns about the cluster from responses only. Its metadata, its positions and its session
//! with each broker advance concurrently, as in the real clients.
//!
//! | | Java | kafka-python 3 |
//! |---|---|---|
//! | Fetch version | 12 while a topic id is unknown, else 17 | 12, with the last fetched epoch |
//! | leader missing from the metadata | fetches from the last one | waits |
//! | metadata with an older leader epoch | ignored, unless the topic id is new | used |
//! | validates its position (KIP-320) | after any leader change | for a higher epoch, or a divergence |
//! | no broker responds | forgets its metadata (KIP-899) | keeps it |
//!
//! Unlike Java, it ignores a leader hint (KIP-951) that may belong to a deleted topic.

use super::session::{BY_ID, PartitionFetch, PartitionName, Session};
use super::{Client, NODES, TOPICS, Violation};
use crate::simulation::cluster::workload::records::{Content, fetched_records};
use futures_util::FutureExt;
use futures_util::future::select_all;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use rookery_protocol::messages::{
    FetchRequest, ListOffsetsRequest, MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest, Request,
};
use rookery_raft::ids::{NodeId, TopicId};
use rookery_testing::invariants::Value;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;
use uuid::Uuid;

pub(super) const FETCH_MAX_WAIT_MS: u64 = 250;
pub(super) const METADATA_MAX_AGE_MS: u64 = 1_000;
const RETRY_BACKOFF_MS: Range<u64> = 30..120;
pub(super) const EARLIEST: i64 = -2;
const NO_EPOCH: i32 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    Java,
    KafkaPython,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leader {
    id: NodeId,
    epoch: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchState {
    Fetching,
    Validating,
    Resetting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FetchPosition {
    state: FetchState,
    offset: i64,
    /// The leader epoch of the record before `offset`.
    epoch: i32,
    leader: Option<Leader>,
    /// The highest leader epoch for which kafka-python has started a validation.
    validated_epoch: i32,
}

impl FetchPosition {
    const UNSET: Self =
        Self { state: FetchState::Resetting, offset: 0, epoch: NO_EPOCH, leader: None, validated_epoch: NO_EPOCH };
}

#[derive(Debug, Default)]
struct ConsumerState {
    topic_ids: BTreeMap<&'static str, Uuid>,
    leaders: BTreeMap<PartitionName, Leader>,
    positions: BTreeMap<PartitionName, FetchPosition>,
}

pub(super) struct Consumer {
    pub client: Client,
    library: Library,
    read_committed: bool,
    state: RefCell<ConsumerState>,
    needs_metadata: Cell<bool>,
    /// The number of requests that it has sent.
    pub requests: Cell<u64>,
    /// The records that it has returned to its application.
    pub received: RefCell<BTreeSet<Value>>,
    /// The first response that did not match its fetch session.
    pub mismatch: RefCell<Option<String>>,
}

/// Lists the offset of one partition at `timestamp`.
pub(super) fn list_offset(
    (topic, partition): PartitionName,
    current_leader_epoch: i32,
    timestamp: i64,
) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { partition_index: partition, current_leader_epoch, timestamp }];
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic { name: topic.into(), partitions }],
        ..Default::default()
    }
}

/// The world polls every millisecond, so this needs no waker.
async fn until(holds: impl Fn() -> bool) {
    poll_fn(|_| if holds() { Poll::Ready(()) } else { Poll::Pending }).await;
}

impl Consumer {
    pub fn new(client: Client, library: Library, read_committed: bool) -> Self {
        Self {
            client,
            library,
            read_committed,
            state: RefCell::default(),
            needs_metadata: Cell::new(true),
            requests: Cell::new(0),
            received: RefCell::default(),
            mismatch: RefCell::default(),
        }
    }

    pub fn seek(&self, name: PartitionName, offset: i64) {
        let position = FetchPosition { state: FetchState::Fetching, offset, ..FetchPosition::UNSET };
        self.state.borrow_mut().positions.insert(name, position);
    }

    pub fn position(&self, name: PartitionName) -> Option<i64> {
        self.state.borrow().positions.get(&name).map(|position| position.offset)
    }

    pub fn describe(&self) -> String {
        format!("{}: {:?}", self.client.name(), self.state.borrow())
    }

    pub async fn run_until(&self, is_done: impl Fn() -> bool) -> Result<(), Violation> {
        let mut tasks = vec![
            until(is_done).map(Ok).boxed_local(),
            self.update_metadata().boxed_local(),
            self.update_positions().boxed_local(),
        ];
        tasks.extend((1..=NODES).map(|id| self.fetch_from(NodeId(id)).boxed_local()));
        select_all(tasks).await.0
    }

    async fn send<R: Request>(&self, broker: NodeId, version: i16, request: R) -> Option<R::Response> {
        self.requests.set(self.requests.get() + 1);
        self.client.send_to(broker, version, request).await
    }

    async fn back_off(&self) {
        self.needs_metadata.set(true);
        self.client.sleep(RETRY_BACKOFF_MS).await;
    }

    // ---- metadata ----

    async fn update_metadata(&self) -> Result<(), Violation> {
        let mut unreachable = BTreeSet::new();
        loop {
            let topics = TOPICS.map(|name| MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
            let request =
                MetadataRequest { topics: Some(topics.into()), allow_auto_topic_creation: false, ..Default::default() };
            let untried: Vec<NodeId> = (1..=NODES).map(NodeId).filter(|id| !unreachable.contains(id)).collect();
            let broker = self.client.choose(&untried);
            if let Some(response) = self.send(broker, 12, request).await {
                unreachable.clear();
                self.apply_metadata(&response);
            } else {
                unreachable.insert(broker);
            }
            if unreachable.len() == NODES as usize {
                unreachable.clear();
                self.rebootstrap();
            }
            self.client.sleep(RETRY_BACKOFF_MS).await;
            let expires = self.client.now() + METADATA_MAX_AGE_MS;
            until(|| self.needs_metadata.get() || !unreachable.is_empty() || self.client.now() >= expires).await;
        }
    }

    fn rebootstrap(&self) {
        self.needs_metadata.set(true);
        if self.library == Library::Java {
            self.client.count("rebootstraps");
            let mut state = self.state.borrow_mut();
            state.topic_ids.clear();
            state.leaders.clear();
        }
    }

    fn apply_metadata(&self, response: &MetadataResponse) {
        let state = &mut *self.state.borrow_mut();
        let old_ids = std::mem::take(&mut state.topic_ids);
        let old_leaders = std::mem::take(&mut state.leaders);
        self.needs_metadata.set(response.topics.iter().any(|topic| topic.error_code != 0));
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            let name = TOPICS.into_iter().find(|name| topic.name.as_deref() == Some(name)).expect("it was requested");
            state.topic_ids.insert(name, topic.topic_id);
            state
                .positions
                .retain(|&(topic_name, index), _| topic_name != name || (index as usize) < topic.partitions.len());
            // Java ignores an older leader epoch, unless the topic was recreated.
            let keeps_newer = self.library == Library::Java && old_ids.get(name) == Some(&topic.topic_id);
            for partition in &topic.partitions {
                let name = (name, partition.partition_index);
                let listed = Leader { id: NodeId(partition.leader_id), epoch: partition.leader_epoch };
                let newer = old_leaders.get(&name).filter(|old| keeps_newer && old.epoch > listed.epoch);
                state.leaders.insert(name, *newer.unwrap_or(&listed));
                state.positions.entry(name).or_insert(FetchPosition::UNSET);
            }
        }
        self.follow_leaders(state);
    }

    fn follow_leaders(&self, state: &mut ConsumerState) {
        for (name, position) in &mut state.positions {
            let leader = state.leaders.get(name).copied().filter(|leader| leader.id != NodeId::NONE);
            let Some(leader) = leader else {
                self.needs_metadata.set(true);
                position.leader.take_if(|_| self.library == Library::KafkaPython);
                continue;
            };
            let must_validate = match self.library {
                Library::Java => position.leader != Some(leader),
                Library::KafkaPython => leader.epoch > position.epoch.max(position.validated_epoch),
            };
            position.leader = Some(leader);
            if must_validate && position.state != FetchState::Resetting && position.epoch != NO_EPOCH {
                position.state = FetchState::Validating;
                position.validated_epoch = leader.epoch;
            }
        }
    }

    // ---- positions ----

    /// The positions that wait for a validation or a reset, and have a leader.
    fn pending_positions(&self) -> Vec<(PartitionName, FetchPosition, Leader)> {
        let state = self.state.borrow();
        let pending = state.positions.iter().filter(|(_, position)| position.state != FetchState::Fetching);
        pending.filter_map(|(name, position)| Some((*name, *position, position.leader?))).collect()
    }

    async fn update_positions(&self) -> Result<(), Violation> {
        loop {
            self.client.sleep(5..15).await;
            let mut failed = BTreeSet::new();
            for (name, position, leader) in self.pending_positions() {
                // A broker that does not respond must not hold up the others more than once.
                if failed.contains(&leader.id) && self.client.misbehaves(80) {
                    continue;
                }
                let updated = match position.state {
                    FetchState::Validating => self.validate(name, position, leader).await,
                    _ => self.reset(name, position, leader).await,
                };
                let Some(updated) = updated else {
                    failed.insert(leader.id);
                    continue;
                };
                // Drop the result if the position changed while the request was in flight.
                if let Some(current) = self.state.borrow_mut().positions.get_mut(&name).filter(|now| **now == position)
                {
                    self.client.note(&format!("{name:?} continues at {updated:?}"));
                    *current = updated;
                }
            }
            if !failed.is_empty() {
                self.back_off().await;
            }
        }
    }

    async fn reset(&self, name: PartitionName, position: FetchPosition, leader: Leader) -> Option<FetchPosition> {
        let response = self.send(leader.id, 7, list_offset(name, leader.epoch, EARLIEST)).await?;
        let found = response.topics[0].partitions.first().filter(|found| found.error_code == 0)?;
        Some(FetchPosition { offset: found.offset, epoch: NO_EPOCH, state: FetchState::Fetching, ..position })
    }

    async fn validate(&self, name: PartitionName, position: FetchPosition, leader: Leader) -> Option<FetchPosition> {
        let partition = OffsetForLeaderPartition {
            partition: name.1,
            current_leader_epoch: leader.epoch,
            leader_epoch: position.epoch,
        };
        let topics = vec![OffsetForLeaderTopic { topic: name.0.into(), partitions: vec![partition] }];
        let response = self.send(leader.id, 4, OffsetForLeaderEpochRequest { replica_id: -1, topics }).await?;
        let end = response.topics[0].partitions.first().filter(|end| end.error_code == 0)?;
        self.client.count("validated_positions");
        let valid = FetchPosition { state: FetchState::Fetching, ..position };
        Some(if end.end_offset < 0 || end.leader_epoch < 0 {
            FetchPosition { state: FetchState::Resetting, ..position }
        } else if end.end_offset < position.offset {
            self.client.count("truncated_positions");
            FetchPosition { offset: end.end_offset, epoch: end.leader_epoch, ..valid }
        } else if self.library == Library::KafkaPython {
            FetchPosition { epoch: end.leader_epoch, ..valid }
        } else {
            valid
        })
    }

    // ---- records ----

    fn fetchable(&self, broker: NodeId, max_bytes: i32) -> BTreeMap<PartitionName, PartitionFetch> {
        let state = self.state.borrow();
        let is_java = self.library == Library::Java;
        let requested = state.positions.iter().filter_map(|(name, position)| {
            let leader =
                position.leader.filter(|leader| leader.id == broker && position.state == FetchState::Fetching)?;
            let requested = PartitionFetch {
                topic_id: state.topic_ids.get(name.0).copied().filter(|_| is_java).unwrap_or_default(),
                offset: position.offset,
                current_leader_epoch: leader.epoch,
                last_fetched_epoch: if is_java { NO_EPOCH } else { position.epoch },
                max_bytes,
            };
            // A partition with buffered records leaves the session for a while.
            (!self.client.misbehaves(3)).then_some((*name, requested))
        });
        requested.collect()
    }

    async fn fetch_from(&self, broker: NodeId) -> Result<(), Violation> {
        let mut session = Session::default();
        let max_bytes = 1 << self.client.random(8..13);
        loop {
            self.client.sleep(10..50).await;
            let requested = self.fetchable(broker, max_bytes);
            if requested.is_empty() {
                continue;
            }
            let (version, request) = session.request(requested);
            let request = FetchRequest {
                max_wait_ms: FETCH_MAX_WAIT_MS as i32,
                min_bytes: 1,
                isolation_level: self.read_committed.into(),
                ..request
            };
            let Some(response) = self.send(broker, version, request).await else {
                session.restart();
                self.back_off().await;
                continue;
            };
            if response.error_code == ErrorCode::FetchSessionTopicIdError.code() {
                self.client.count(ErrorCode::FetchSessionTopicIdError.name());
                self.needs_metadata.set(true);
            }
            let accepted = session.accept(version, response);
            if let Some(mismatch) = accepted.mismatch {
                self.mismatch
                    .borrow_mut()
                    .get_or_insert(format!("at {}, {broker} returned {mismatch}", self.client.now()));
            }
            for (name, data) in accepted.partitions {
                let requested = session.partitions[&name];
                self.apply_fetch(name, requested, (version == BY_ID).then_some(requested.topic_id), data)?;
            }
        }
    }

    /// `topic_id` is the id by which the request named the topic.
    fn apply_fetch(
        &self,
        name: PartitionName,
        requested: PartitionFetch,
        topic_id: Option<Uuid>,
        data: PartitionData,
    ) -> Result<(), Violation> {
        let state = &mut *self.state.borrow_mut();
        let hint = Leader { id: NodeId(data.current_leader.leader_id), epoch: data.current_leader.leader_epoch };
        // Follow a newer leader hint only if the request used the topic's current id.
        if topic_id.is_some_and(|id| state.topic_ids.get(name.0) == Some(&id))
            && let Some(leader) = state.leaders.get_mut(&name)
            && hint.id != NodeId::NONE
            && hint.epoch > leader.epoch
        {
            *leader = hint;
            self.follow_leaders(state);
        }
        let position = state.positions.get_mut(&name);
        let Some(position) = position.filter(|p| p.state == FetchState::Fetching && p.offset == requested.offset)
        else {
            return Ok(());
        };
        match ErrorCode::from_code(data.error_code).expect("the code is Kafka's") {
            ErrorCode::None if data.diverging_epoch.end_offset >= 0 => {
                self.client.count("diverging_epochs");
                position.state = FetchState::Validating;
            }
            ErrorCode::None => self.receive(name, requested, topic_id, position, data)?,
            ErrorCode::OffsetOutOfRange => position.state = FetchState::Resetting,
            error if error.is_retriable() => self.needs_metadata.set(true),
            error => return Err(self.violation("stuck_client", name, &format!("Fetch failed with {error:?}"))),
        }
        Ok(())
    }

    fn receive(
        &self,
        name: PartitionName,
        requested: PartitionFetch,
        topic_id: Option<Uuid>,
        position: &mut FetchPosition,
        data: PartitionData,
    ) -> Result<(), Violation> {
        for record in fetched_records(data).into_iter().filter(|record| record.offset >= requested.offset) {
            // Nothing is compacted, so offsets have no gaps. A position in an epoch that the leader
            // has not reached belongs to a deleted topic, and must be out of range.
            if record.offset != position.offset || requested.last_fetched_epoch > requested.current_leader_epoch {
                return Err(self.violation("skipped_record", name, &format!("{record:?} follows {position:?}")));
            }
            position.offset = record.offset + 1;
            position.epoch = record.leader_epoch;
            let shared = &mut *self.client.shared();
            match record.content {
                Content::Marker => {}
                Content::Aborted(value) => shared.retained.drop_as_aborted(value),
                Content::Transactional(value) if !self.read_committed => _ = self.received.borrow_mut().insert(value),
                Content::Plain(value) | Content::Transactional(value) => {
                    topic_id.map_or(Ok(()), |id| shared.retained.check_topic(value, TopicId(id)))?;
                    shared.history.read(value, name.1, record.offset)?;
                    self.received.borrow_mut().insert(value);
                }
            }
        }
        Ok(())
    }

    fn violation(&self, invariant: &'static str, name: PartitionName, what: &str) -> Violation {
        Violation::new(invariant, format!("{} at {name:?}: {what}", self.client.name()))
    }
}
