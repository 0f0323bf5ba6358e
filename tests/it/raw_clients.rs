//! A transactional producer and group members made of single requests, for a cluster of one node.
//! Unlike a client library, they leave transactions open and members in place.

pub mod share;

use crate::harness::{Cluster, call};
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::streams_group_heartbeat::{Subtopology, Topology};
use rookery_protocol::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use rookery_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DescribeTransactionsRequest, EndTxnRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ProduceRequest, Request, StreamsGroupHeartbeatRequest, TxnOffsetCommitRequest,
};

const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

/// Sends a request until it succeeds, and fails on an error that is not retriable.
pub fn send<R: Request>(cluster: &Cluster, version: i16, request: &R, error: fn(&R::Response) -> i16) -> R::Response {
    cluster.until(R::KEY.name(), || {
        let response = call(cluster.nodes[0].kafka, version, request);
        match ErrorCode::from_code(error(&response)).unwrap() {
            ErrorCode::None => Some(response),
            error if error.is_retriable() => None,
            error => panic!("{}: {error:?}\n{}", R::KEY.name(), cluster.tails()),
        }
    })
}

/// Makes the broker create the coordinator's topic.
fn find_coordinator(cluster: &Cluster, key_type: i8, key: &str) {
    send(cluster, 3, &FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() }, |r| r.error_code);
}

/// A producer of KIP-890 that writes to partition 0 of one topic.
pub struct Producer<'a> {
    cluster: &'a Cluster,
    name: &'a str,
    id: i64,
    epoch: i16,
    sequence: i32,
}

impl<'a> Producer<'a> {
    pub fn init(cluster: &'a Cluster, name: &'a str) -> Self {
        find_coordinator(cluster, TRANSACTION_KEY, name);
        let request = InitProducerIdRequest {
            transactional_id: Some(name.into()),
            transaction_timeout_ms: 900_000,
            ..Default::default()
        };
        let response = send(cluster, 5, &request, |r| r.error_code);
        Self { cluster, name, id: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
    }

    /// Takes over the id and epoch of an earlier producer, to end its open transaction.
    pub fn resume(cluster: &'a Cluster, name: &'a str) -> Self {
        let request = DescribeTransactionsRequest { transactional_ids: vec![name.into()] };
        let state = &send(cluster, 0, &request, |r| r.transaction_states[0].error_code).transaction_states[0];
        Self { cluster, name, id: state.producer_id, epoch: state.producer_epoch, sequence: 0 }
    }

    pub fn produce(&mut self, topic: &str, value: &str) -> &mut Self {
        self.produce_in_version(12, topic, value)
    }

    /// Before version 12, the caller adds the partition to the transaction.
    pub fn produce_in_version(&mut self, version: i16, topic: &str, value: &str) -> &mut Self {
        let request = self.produce_request(topic, value);
        send(self.cluster, version, &request, |r| r.responses[0].partition_responses[0].error_code);
        self.sequence += 1;
        self
    }

    pub fn produce_request(&self, topic: &str, value: &str) -> ProduceRequest {
        let mut batch = RecordBatchBuilder::new().producer(self.id, self.epoch, self.sequence).transactional(true);
        batch.push(rookery_client::now_ms(), None, Some(value.as_bytes()), &[]);
        let partition_data =
            vec![PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into_bytes().into()) }];
        let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
        ProduceRequest { transactional_id: Some(self.name.into()), acks: -1, timeout_ms: 30_000, topic_data }
    }

    /// Commits a group's offset in the open transaction.
    pub fn send_offset(&mut self, group: &str, topic: &str, committed_offset: i64) -> &mut Self {
        find_coordinator(self.cluster, GROUP_KEY, group);
        let request = self.offset_request(group, topic, committed_offset);
        send(self.cluster, 5, &request, |r| r.topics[0].partitions[0].error_code);
        self
    }

    /// A commit that names no member.
    pub fn offset_request(&self, group: &str, topic: &str, committed_offset: i64) -> TxnOffsetCommitRequest {
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        TxnOffsetCommitRequest {
            transactional_id: self.name.into(),
            group_id: group.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }],
            ..Default::default()
        }
    }

    pub fn commit(&mut self) {
        self.end(5, true);
    }

    pub fn abort(&mut self) {
        self.end(5, false);
    }

    /// Before version 5, EndTxn keeps the epoch, and this producer cannot continue.
    pub fn end(&mut self, version: i16, committed: bool) {
        let request = EndTxnRequest {
            transactional_id: self.name.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = send(self.cluster, version, &request, |r| r.error_code);
        (self.id, self.epoch, self.sequence) = (response.producer_id, response.producer_epoch, 0);
    }
}

/// Joins a consumer group (KIP-848) as `member`, and returns once it is assigned partitions.
/// The result is its epoch.
pub fn join_consumer_group(cluster: &Cluster, group: &str, topic_regex: &str) -> i32 {
    find_coordinator(cluster, GROUP_KEY, group);
    let mut request = ConsumerGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_regex: Some(topic_regex.into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    cluster.until("the member has partitions", || {
        let response = send(cluster, 1, &request, |r| r.error_code);
        request.member_epoch = response.member_epoch;
        response.assignment?.topic_partitions.pop()
    });
    request.member_epoch
}

/// The first heartbeat of `member`.
pub fn streams_join(group: &str, subtopology: Subtopology) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "member".into(),
        process_id: Some("process".into()),
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Joins a streams group (KIP-1071) as `member`, and returns once it is assigned tasks.
pub fn join_streams_group(cluster: &Cluster, group: &str, topic: &str) {
    find_coordinator(cluster, GROUP_KEY, group);
    let subtopology =
        Subtopology { subtopology_id: "0".into(), source_topics: vec![topic.into()], ..Default::default() };
    let mut request = streams_join(group, subtopology);
    cluster.until("the member has tasks", || {
        let response = send(cluster, 1, &request, |r| r.error_code);
        request.member_epoch = response.member_epoch;
        request.topology = None;
        response.active_tasks?.pop()
    });
}
