//! A topic of one partition, and the fate of each record that it has acknowledged.
//!
//! | a record is | if |
//! |---|---|
//! | readable | a fetch returns it at its offset |
//! | saved | a node has it in a *saved tail*, the file for records that it cut from its log |
//! | expired | it is out of range, older than `retention.ms` by the true time, and not held for a group |
//! | reported | it lies in the injected damage, and a fetch returns CORRUPT_MESSAGE |
//!
//! Any other record violates `unaccounted_record`.

use crate::simulation::cluster::machine::Machine;
use crate::simulation::cluster::{HEALED_WITHIN, START_UNIX_MS, Violation, World, stuck};
use bytes::Bytes;
use rand::RngExt;
use rookery_protocol::batch::{RecordBatchBuilder, RecordBatches};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::fetch::{FetchPartition, FetchTopic};
use rookery_protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{FetchRequest, FindCoordinatorRequest, OffsetCommitRequest, ProduceRequest, Request};
use rookery_raft::controller::log_election::ElectionCommand;
use rookery_raft::controller::{
    AlterPartitionReassignmentsRequest, ControllerCommand, ControllerRequest, CreateTopicsRequest, NewTopic,
    PartitionReassignment,
};
use rookery_raft::ids::{NodeId, TopicIdPartition, TopicPartition};
use rookery_raft::image::PartitionRegistration;
use rookery_raft::image::retention_hold::HOLD_GROUPS;
use rookery_storage::LogStore;
use std::ops::Range;

const TOPIC: &str = "ledger";
/// The group that the topic may name in its retention hold.
pub(super) const GROUP: &str = "ledger-reader";
/// The last version of Produce and Fetch that identifies topics by name.
const VERSION: i16 = 12;
/// Milliseconds for which a request is retried.
const RETRY_TIMEOUT: u64 = 20_000;
/// Milliseconds for which a missing record may still turn up.
const FOUND_WITHIN: u64 = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    offset: i64,
    /// The true time of the write. No two records have the same.
    timestamp: i64,
}

#[derive(Clone)]
pub(super) struct Ledger {
    pub id: TopicIdPartition,
    /// The offset of which no running node has an intact copy.
    pub damaged: Option<i64>,
    retention_ms: Option<i64>,
    /// The first offset that retention must keep, because [`GROUP`] has not read it.
    held_from: i64,
    acknowledged: Vec<Entry>,
}

impl Ledger {
    /// Starts the cluster, and after some random faults creates the topic on these machines.
    pub fn create(world: &mut World, machines: &[usize], configs: &[(&str, &str)]) -> Result<Self, Violation> {
        world.settings.push(("log.retention.ms", "-1"));
        world.until_healthy()?;
        world.lossless_faults(800)?;
        world.heal();
        world.until_writable()?;
        world.hold_producers(u64::MAX);
        let topic = NewTopic {
            name: TOPIC.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: [(0, nodes(world, machines))].into(),
            configs: configs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect(),
        };
        let request = CreateTopicsRequest { topics: vec![topic], validate_only: false };
        let topic_id = retry(world, "the topic", |world| {
            world.submit(ControllerRequest::CreateTopics(request.clone()));
            Ok(world.history.newest().and_then(|image| image.topics.id_of(TOPIC)))
        })?;
        let retention = configs.iter().find(|(name, _)| *name == "retention.ms");
        let ledger = Self {
            id: TopicIdPartition { topic_id, partition: 0 },
            damaged: None,
            retention_ms: retention.map(|(_, value)| value.parse().expect("it is a number")),
            held_from: if configs.contains(&(HOLD_GROUPS, GROUP)) { 0 } else { i64::MAX },
            acknowledged: Vec::new(),
        };
        ledger.until(world, "a full ISR", |p| p.isr.len() == machines.len() && p.leader == p.replicas[0])?;
        Ok(ledger)
    }

    /// Writes a random number of records, one per batch.
    pub fn write(&mut self, world: &mut World, count: Range<usize>) -> Result<(), Violation> {
        for _ in 0..world.rng.random_range(count) {
            let entry = retry(world, "an acknowledgement", |world| self.produce(world))?;
            self.acknowledged.push(entry);
        }
        Ok(())
    }

    fn produce(&self, world: &mut World) -> Result<Option<Entry>, Violation> {
        let timestamp = START_UNIX_MS + world.now as i64;
        let mut batch = RecordBatchBuilder::new();
        batch.push(timestamp, None, Some(b"record".as_slice()), &[]);
        let records = Some(batch.build().expect("it has a record").into_bytes().into());
        let partition_data = vec![PartitionProduceData { index: 0, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 1_000, topic_data };
        let Some(response) = self.request(world, &request)? else { return Ok(None) };
        let written = &response.responses[0].partition_responses[0];
        Ok((written.error_code == 0).then_some(Entry { offset: written.base_offset, timestamp }))
    }

    /// Commits an offset for [`GROUP`], which is no lower than its last one.
    pub fn commit(&mut self, world: &mut World, committed_offset: i64) -> Result<(), Violation> {
        self.held_from = committed_offset;
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
        retry(world, "a commit", |world| {
            let bootstrap = world.rng.random_range(0..world.machines.len());
            let found =
                world.request(bootstrap, 3, &FindCoordinatorRequest { key: GROUP.into(), ..Default::default() })?;
            let at = found.and_then(|found| world.machines.iter().position(|machine| machine.id.0 == found.node_id));
            let Some(at) = at else { return Ok(None) };
            let response = world.request(at, 8, &request)?;
            Ok(response.filter(|response| response.topics[0].partitions[0].error_code == 0).map(drop))
        })
    }

    /// Returns once the reassignment has started.
    pub fn reassign(&self, world: &mut World, machines: &[usize]) -> Result<(), Violation> {
        let replicas = nodes(world, machines);
        let partition = TopicPartition { topic: TOPIC.into(), partition: 0 };
        let partitions = vec![PartitionReassignment { partition, replicas: Some(replicas.clone()) }];
        let request = AlterPartitionReassignmentsRequest { partitions, allow_replication_factor_change: true };
        let has_started = |p: &&PartitionRegistration| {
            replicas.iter().all(|node| p.replicas.contains(node))
                && p.replicas.iter().all(|node| replicas.contains(node) || p.removing.contains(node))
        };
        retry(world, "the reassignment", |world| {
            world.submit(ControllerRequest::AlterPartitionReassignments(request.clone()));
            Ok(self.registration(world).filter(has_started).map(drop))
        })
    }

    /// Requests an unclean election of the replica on machine `at`.
    pub fn elect(&self, world: &mut World, at: usize) -> Result<(), Violation> {
        world.desired_state.unclean_was_allowed = true;
        let leader = world.machines[at].id;
        world.command(&ControllerCommand::Election(ElectionCommand::Choose { partition: self.id, leader }))
    }

    pub fn until(
        &self,
        world: &mut World,
        what: &str,
        holds: impl Fn(&PartitionRegistration) -> bool,
    ) -> Result<(), Violation> {
        world.until(RETRY_TIMEOUT, what, |world| self.registration(world).is_some_and(&holds))
    }

    /// Waits until only the bucket has the records.
    pub fn until_offloaded(&self, world: &mut World) -> Result<(), Violation> {
        let end = self.acknowledged.last().map_or(0, |entry| entry.offset + 1);
        world.until(HEALED_WITHIN, "local retention", |world| {
            let starts =
                world.machines.iter().filter_map(|machine| Some(machine.replica(self.id)?.log().local_start()));
            starts.min() >= Some(end)
        })
    }

    /// Accounts for every acknowledged record.
    pub fn check(&self, world: &mut World) -> Result<(), Violation> {
        let mut fetched = Ok(Vec::new());
        for entry in &self.acknowledged {
            let deadline = world.now + FOUND_WITHIN;
            // An expiry that comes too early must not become right during the retries.
            let age_ms = START_UNIX_MS + world.now as i64 - entry.timestamp;
            let may_expire =
                entry.offset < self.held_from && self.retention_ms.is_some_and(|retention_ms| age_ms >= retention_ms);
            let fate = loop {
                if !fetched.as_ref().is_ok_and(|entries| entries.contains(entry)) {
                    fetched = self.fetch(world, entry.offset)?;
                }
                match &fetched {
                    Ok(entries) if entries.contains(entry) => break "readable_records",
                    Err(ErrorCode::OffsetOutOfRange) if may_expire => break "expired_records",
                    Err(ErrorCode::CorruptMessage) if self.damaged == Some(entry.offset) => break "reported_records",
                    _ if world.machines.iter().any(|machine| self.is_saved(machine, entry)) => break "saved_records",
                    _ if world.now < deadline => world.pass(200)?,
                    _ => {
                        let found = fetched.as_ref().map(|entries| entries.first());
                        let what =
                            format!("{entry:?} is not saved, and a fetch returns {found:?}; {}", world.describe());
                        return Err(Violation::new("unaccounted_record", what));
                    }
                }
            };
            world.seen.add(fate);
        }
        Ok(())
    }

    fn is_saved(&self, machine: &Machine, entry: &Entry) -> bool {
        let batches = machine.store.saved_tails().expect("the store saves tails").batches(self.id);
        batches.into_iter().any(|batch| entries(batch).contains(entry))
    }

    fn fetch(&self, world: &mut World, fetch_offset: i64) -> Result<Result<Vec<Entry>, ErrorCode>, Violation> {
        let partitions = vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let request = FetchRequest { max_wait_ms: 100, min_bytes: 1, topics, ..Default::default() };
        let Some(mut response) = self.request(world, &request)? else { return Ok(Err(ErrorCode::LeaderNotAvailable)) };
        let data = response.responses.remove(0).partitions.remove(0);
        Ok(match ErrorCode::from_code(data.error_code).expect("the code is Kafka's") {
            ErrorCode::None => Ok(entries(data.records.unwrap_or_default().into_bytes())),
            error => Err(error),
        })
    }

    fn request<R: Request>(&self, world: &mut World, request: &R) -> Result<Option<R::Response>, Violation> {
        let leader = self.registration(world).map(|p| p.leader);
        let Some(at) = world.machines.iter().position(|machine| Some(machine.id) == leader) else { return Ok(None) };
        world.request(at, VERSION, request)
    }

    fn registration<'a>(&self, world: &'a World) -> Option<&'a PartitionRegistration> {
        world.history.newest()?.partition(self.id).map(AsRef::as_ref)
    }
}

fn nodes(world: &World, machines: &[usize]) -> Vec<NodeId> {
    machines.iter().map(|at| world.machines[*at].id).collect()
}

fn entries(batches: Bytes) -> Vec<Entry> {
    let intact = RecordBatches::new(batches).map_while(Result::ok).filter(|batch| batch.check().is_ok());
    intact.map(|batch| Entry { offset: batch.base_offset(), timestamp: batch.header().max_timestamp }).collect()
}

fn retry<T>(
    world: &mut World,
    what: &str,
    attempt: impl Fn(&mut World) -> Result<Option<T>, Violation>,
) -> Result<T, Violation> {
    let deadline = world.now + RETRY_TIMEOUT;
    while world.now < deadline {
        if let Some(result) = attempt(world)? {
            return Ok(result);
        }
        world.pass(50)?;
    }
    Err(stuck(format!("never: {what}; {}", world.describe())))
}
