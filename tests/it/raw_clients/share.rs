//! A share consumer (KIP-932) of partition 0 of one topic. It sends no heartbeat after it joins.

use crate::harness::{Cluster, WAIT_TIMEOUT, call, call_on, metadata};
use rookery_protocol::ErrorCode;
use rookery_protocol::batch::{Record, RecordBatches};
use rookery_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use rookery_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
use rookery_protocol::messages::share_fetch::{FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::{
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};
use std::net::TcpStream;
use std::time::Instant;
use uuid::Uuid;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

const GROUP_RESOURCE: i8 = 32;

/// Sets group configs, each given as `name=value`.
pub fn configure_group(cluster: &Cluster, group: &str, configs: &[&str]) {
    let configs = configs.iter().map(|config| config.split_once('=').unwrap());
    let configs = configs
        .map(|(name, value)| AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) })
        .collect();
    let resources = vec![AlterConfigsResource { resource_type: GROUP_RESOURCE, resource_name: group.into(), configs }];
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    super::send(cluster, 1, &request, |r| r.responses[0].error_code);
}

/// Dropping it closes its connection, as a crash would.
pub struct ShareConsumer {
    pub stream: TcpStream,
    /// The session epoch of the next request.
    pub epoch: i32,
    /// Every record that it has acquired.
    pub records: Vec<Record>,
    membership: ShareGroupHeartbeatRequest,
    topic_id: Uuid,
    port: u16,
}

impl ShareConsumer {
    /// Joins the group, and connects to the first node.
    pub fn join(cluster: &Cluster, group: &str, member: &str, topic: &str) -> Self {
        let consumer = Self::connect(cluster.nodes[0].kafka, group, member, topic);
        assert_eq!(consumer.heartbeat(cluster, 0), ErrorCode::None);
        consumer
    }

    /// Connects to a broker without joining.
    pub fn connect(port: u16, group: &str, member: &str, topic: &str) -> Self {
        let topic_id = metadata(port).topics.iter().find(|t| t.name.as_deref() == Some(topic)).unwrap().topic_id;
        let membership = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: member.into(),
            subscribed_topic_names: Some(vec![topic.into()]),
            ..Default::default()
        };
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, epoch: 0, records: Vec::new(), membership, topic_id, port }
    }

    /// Epoch 0 joins the group, and -1 leaves it.
    pub fn heartbeat(&self, cluster: &Cluster, member_epoch: i32) -> ErrorCode {
        let find = FindCoordinatorRequest { key: self.membership.group_id.clone(), ..Default::default() };
        let request = ShareGroupHeartbeatRequest { member_epoch, ..self.membership.clone() };
        cluster.until("the coordinator responds", || {
            let coordinator = Some(call(self.port, 3, &find)).filter(|found| found.error_code == 0)?;
            let response = call(u16::try_from(coordinator.port).unwrap(), 1, &request);
            ErrorCode::from_code(response.error_code).filter(|error| !error.is_retriable())
        })
    }

    /// The session's next request, in the mode `record_limit` and without a wait.
    pub fn fetch_request(&mut self, max_records: i32) -> ShareFetchRequest {
        self.epoch += 1;
        ShareFetchRequest {
            group_id: Some(self.membership.group_id.clone()),
            member_id: Some(self.membership.member_id.clone()),
            share_session_epoch: self.epoch - 1,
            max_records,
            batch_size: max_records,
            share_acquire_mode: 1,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions: vec![FetchPartition::default()] }],
            ..Default::default()
        }
    }

    pub fn send_fetch(&mut self, request: &ShareFetchRequest) -> PartitionData {
        let mut response = call_on(&mut self.stream, 2, request);
        assert_eq!(response.error_code, 0, "{response:?}");
        response.responses.remove(0).partitions.remove(0)
    }

    /// The offset and delivery count of each acquired record, all of which must be in `data`.
    pub fn deliveries(&mut self, data: PartitionData) -> Vec<(i64, i16)> {
        let batches = RecordBatches::new(data.records.into_bytes()).map(Result::unwrap);
        let checked = batches.inspect(|batch| batch.check().unwrap());
        let mut records = checked.flat_map(|batch| batch.records(16 << 20).unwrap()).map(Result::unwrap);
        let mut deliveries = Vec::new();
        for range in data.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                self.records.push(records.find(|record| record.offset == offset).expect("an acquired record is sent"));
                deliveries.push((offset, range.delivery_count));
            }
        }
        deliveries
    }

    /// Acquires what is available now.
    pub fn poll(&mut self) -> Vec<(i64, i16)> {
        let request = self.fetch_request(500);
        let data = self.send_fetch(&request);
        assert_eq!(data.error_code, 0, "{data:?}");
        self.deliveries(data)
    }

    /// Fetches until it has acquired `count` records.
    pub fn take(&mut self, count: usize) -> Vec<(i64, i16)> {
        let started = Instant::now();
        let mut deliveries = Vec::new();
        while deliveries.len() < count {
            let missing = i32::try_from(count - deliveries.len()).unwrap();
            let request = ShareFetchRequest { max_wait_ms: 1000, ..self.fetch_request(missing) };
            let data = self.send_fetch(&request);
            let error = ErrorCode::from_code(data.error_code).unwrap();
            assert!(error.is_none() || error.is_retriable(), "{data:?}");
            assert!(started.elapsed() < WAIT_TIMEOUT, "got only {deliveries:?}, then {data:?}");
            deliveries.extend(self.deliveries(data));
        }
        deliveries
    }

    /// Acknowledges each offset with its type. Returns the request's error, or the partition's.
    pub fn try_acknowledge(&mut self, acks: &[(i64, i8)]) -> ErrorCode {
        let batches = acks.iter().map(|&(offset, kind)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        });
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches.collect() }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.membership.group_id.clone()),
            member_id: Some(self.membership.member_id.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: acks.iter().any(|(_, kind)| *kind == RENEW),
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }],
        };
        self.epoch += 1;
        let response = call_on(&mut self.stream, 2, &request);
        let code = response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code);
        ErrorCode::from_code(code).unwrap()
    }

    #[track_caller]
    pub fn acknowledge(&mut self, acks: &[(i64, i8)]) {
        assert_eq!(self.try_acknowledge(acks), ErrorCode::None);
    }

    /// Closes the session with these acknowledgements. The next fetch opens a new one.
    #[track_caller]
    pub fn close(&mut self, acks: &[(i64, i8)]) {
        self.epoch = -1;
        self.acknowledge(acks);
    }
}
