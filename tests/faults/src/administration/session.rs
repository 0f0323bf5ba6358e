//! The Kafka requests of the administration workload, over connections that stay open.

use super::{Log, PARTITIONS, Partition};
use crate::cluster::address;
use crate::history::{self, Clock, Offset, Value};
use crate::reader::{self, Isolation, Leader};
use crate::wire::{Wire, explain};
use anyhow::{Context, Result, anyhow, ensure};
use rand::seq::SliceRandom;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use rookery_protocol::messages::create_partitions::{CreatePartitionsAssignment, CreatePartitionsTopic};
use rookery_protocol::messages::delete_topics::DeleteTopicState;
use rookery_protocol::messages::describe_configs::DescribeConfigsResource;
use rookery_protocol::messages::elect_leaders::TopicPartitions;
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    AlterPartitionReassignmentsRequest, CreatePartitionsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    ElectLeadersRequest, IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest, ProduceRequest, Request,
};
use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Shorter than most faults, so that operations also reach the nodes that still work.
const TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_MS: i32 = 3000;
const TOPIC_RESOURCE: i8 = 2;
/// A batch of a few such records is stored in the index, and a larger one in the journal.
const VALUE_BYTES: usize = 100;

// In these versions, Produce and DeleteTopics name the topic by its id.
const PRODUCE_VERSION: i16 = 13;
const DELETE_TOPICS_VERSION: i16 = 6;
const CREATE_PARTITIONS_VERSION: i16 = 3;
const REASSIGNMENTS_VERSION: i16 = 0;
const ELECT_LEADERS_VERSION: i16 = 2;
const INCREMENTAL_ALTER_CONFIGS_VERSION: i16 = 1;
const DESCRIBE_CONFIGS_VERSION: i16 = 4;

/// One connection to each node.
pub struct Session {
    nodes: Vec<i32>,
    wires: HashMap<i32, Wire>,
    /// For each node on which a request timed out, the time until which it gets no requests.
    avoided: HashMap<i32, Instant>,
}

/// Fails unless all error codes are 0.
pub(super) fn succeeded(codes: impl IntoIterator<Item = i16>) -> Result<()> {
    codes.into_iter().find(|code| *code != 0).map_or(Ok(()), |code| Err(anyhow!(explain(code))))
}

impl Session {
    /// Connects on demand.
    pub fn new(nodes: &[i32]) -> Self {
        Self { nodes: nodes.to_vec(), wires: HashMap::new(), avoided: HashMap::new() }
    }

    pub fn nodes(&self) -> &[i32] {
        &self.nodes
    }

    /// Makes one attempt on one node.
    pub(super) fn at<T>(&mut self, node: i32, request: impl FnOnce(&mut Wire, Instant) -> Result<T>) -> Result<T> {
        ensure!(self.nodes.contains(&node), "there is no leader");
        ensure!(self.avoided.get(&node).is_none_or(|until| *until < Instant::now()), "node {node} timed out lately");
        let deadline = Instant::now() + TIMEOUT;
        let wire = self.wires.remove(&node).map_or_else(|| Wire::open(address(node), deadline), Ok);
        let result = wire.and_then(|mut wire| {
            let response = request(&mut wire, deadline)?;
            self.wires.insert(node, wire);
            Ok(response)
        });
        if result.is_err() && Instant::now() >= deadline {
            self.avoided.insert(node, Instant::now() + TIMEOUT);
        }
        result.with_context(|| format!("node {node}"))
    }

    /// Tries the nodes in random order, so the request must be idempotent.
    pub(super) fn any<T>(&mut self, request: impl Fn(&mut Wire, Instant) -> Result<T>) -> Result<T> {
        let mut nodes = self.nodes.clone();
        nodes.shuffle(&mut rand::rng());
        let mut result = Err(anyhow!("there are no nodes"));
        for node in nodes {
            result = result.or_else(|_| self.at(node, &request));
        }
        result
    }

    pub(super) fn request<R: Request>(&mut self, node: i32, request: &R, version: i16) -> Result<R::Response> {
        self.at(node, |wire, deadline| wire.request(request, version, deadline))
    }

    pub(super) fn request_any<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response> {
        self.any(|wire, deadline| wire.request(request, version, deadline))
    }

    /// A topic as some node sees it, which may be out of date. Its partitions are in order.
    pub fn describe(&mut self, topic: &str) -> Result<MetadataResponseTopic> {
        self.any(|wire, deadline| describe(wire, topic, deadline))
    }

    /// A partition as `node` sees it. Fails if the topic has another id there.
    pub(super) fn describe_at(&mut self, node: i32, partition: &Partition) -> Result<MetadataResponsePartition> {
        let topic = self.at(node, |wire, deadline| describe(wire, &partition.topic, deadline))?;
        ensure!(topic.topic_id == partition.id, "node {node} has another topic id");
        topic.partitions.into_iter().find(|p| p.partition_index == partition.p).context("the partition is unknown")
    }

    /// Writes one batch with `acks=all`, and returns its base offset.
    pub(super) fn produce(&mut self, leader: i32, partition: &Partition, values: Range<Value>) -> Result<Offset> {
        let now = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
        let mut batch = RecordBatchBuilder::new();
        for v in values {
            batch.push(now, None, Some(format!("{v:.<VALUE_BYTES$}").as_bytes()), &[]);
        }
        let data = PartitionProduceData { index: partition.p, records: Some(batch.build()?.into_bytes().into()) };
        let topic = TopicProduceData { topic_id: partition.id, partition_data: vec![data], ..Default::default() };
        let request =
            ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data: vec![topic], ..Default::default() };
        let response = self.request(leader, &request, PRODUCE_VERSION)?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let result = result.context("the response names no partition")?;
        succeeded([result.error_code]).map(|()| result.base_offset)
    }

    /// Reads a partition from `leader`, and also returns its batches.
    pub fn read(&mut self, leader: i32, partition: Partition, is_final: bool) -> Result<(Log, Vec<history::Batch>)> {
        let since = Clock::now();
        self.describe_at(leader, &partition)?;
        let mut connection = Leader::connect(&[leader], &partition.topic, partition.p)?;
        ensure!(connection.id == leader, "the leader has changed");
        let offsets = connection.offsets()?;
        let reader::PartitionContents { epoch, rows, batches, .. } = connection.read(offsets.clone(), |_| ())?;
        let serves_deleted =
            is_final && offsets.start > 0 && connection.fetch(offsets.start - 1, Isolation::Uncommitted).is_ok();
        self.describe_at(leader, &partition)?;
        Ok((Log { partition, is_final, since, leader, epoch, offsets, rows, serves_deleted }, batches))
    }

    /// Creates a topic with a replica on every node, unless it exists.
    pub(super) fn create_topic(&mut self, topic: &str) -> Result<()> {
        let replicas: Vec<_> = (0..PARTITIONS).map(|p| self.all_replicas(p)).collect();
        self.any(|wire, deadline| wire.create_topic(topic, &replicas, deadline))
    }

    /// All nodes, in an order that spreads the preferred leaders evenly.
    pub fn all_replicas(&self, p: i32) -> Vec<i32> {
        let mut replicas = self.nodes.clone();
        replicas.rotate_left(p.unsigned_abs() as usize % self.nodes.len());
        replicas
    }

    /// Deletes a topic, if it exists.
    pub(super) fn delete_topic(&mut self, topic_id: Uuid) -> Result<()> {
        let topics = vec![DeleteTopicState { name: None, topic_id }];
        let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let response = self.request_any(&request, DELETE_TOPICS_VERSION)?;
        succeeded(response.responses.iter().map(|r| r.error_code).filter(|c| *c != ErrorCode::UnknownTopicId.code()))
    }

    pub(super) fn add_partition(&mut self, topic: &MetadataResponseTopic, count: i32) -> Result<()> {
        // Kafka requires the replication factor of partition 0.
        let mut broker_ids = self.all_replicas(count);
        broker_ids.truncate(topic.partitions.first().context("there is no partition")?.replica_nodes.len());
        let assignments = Some(vec![CreatePartitionsAssignment { broker_ids }]);
        let topics =
            vec![CreatePartitionsTopic { name: topic.name.clone().unwrap_or_default(), count: count + 1, assignments }];
        let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false };
        succeeded(self.request_any(&request, CREATE_PARTITIONS_VERSION)?.results.iter().map(|result| result.error_code))
    }

    /// Starts to move a partition.
    pub fn reassign(&mut self, topic: &str, p: i32, replicas: &[i32]) -> Result<()> {
        let partitions = vec![ReassignablePartition { partition_index: p, replicas: Some(replicas.to_vec()) }];
        let topics = vec![ReassignableTopic { name: topic.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let response = self.request_any(&request, REASSIGNMENTS_VERSION)?;
        let codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        succeeded(codes.chain([response.error_code]))
    }

    /// Describes each reassignment that has not ended, of any topic.
    pub fn reassignments(&mut self) -> Result<Vec<String>> {
        let response = self.request_any(&ListPartitionReassignmentsRequest::default(), REASSIGNMENTS_VERSION)?;
        succeeded([response.error_code])?;
        let moving = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (&topic.name, p)));
        Ok(moving
            .map(|(topic, p)| format!("{topic}-{} is adding {:?}", p.partition_index, p.adding_replicas))
            .collect())
    }

    /// Elects the preferred leader. Fails if it leads already.
    pub(super) fn elect(&mut self, topic: &str, p: i32) -> Result<()> {
        let topic_partitions = Some(vec![TopicPartitions { topic: topic.into(), partitions: vec![p] }]);
        let request = ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: TIMEOUT_MS };
        let response = self.request_any(&request, ELECT_LEADERS_VERSION)?;
        let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        succeeded(results.map(|result| result.error_code).chain([response.error_code]))
    }

    pub(super) fn configure(&mut self, topic: &str, name: &str, value: &str) -> Result<()> {
        let configs = vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
        let resource = AlterConfigsResource { resource_type: TOPIC_RESOURCE, resource_name: topic.into(), configs };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        succeeded(self.request_any(&request, INCREMENTAL_ALTER_CONFIGS_VERSION)?.responses.iter().map(|r| r.error_code))
    }

    pub(super) fn config(&mut self, topic: &str, name: &str) -> Result<String> {
        let resources = vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configuration_keys: Some(vec![name.into()]),
        }];
        let response =
            self.request_any(&DescribeConfigsRequest { resources, ..Default::default() }, DESCRIBE_CONFIGS_VERSION)?;
        let value = response.results.first().and_then(|result| result.configs.first()?.value.as_ref());
        Ok(value.with_context(|| format!("the response lacks {name}"))?.to_string())
    }
}

fn describe(wire: &mut Wire, topic: &str, deadline: Instant) -> Result<MetadataResponseTopic> {
    let mut topic = wire.metadata(Some(topic), deadline)?.topics.pop().context("the response names no topic")?;
    succeeded([topic.error_code])?;
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    Ok(topic)
}
