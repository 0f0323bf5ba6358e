//! A blocking Kafka connection to one broker. Every operation has a deadline.

use crate::security::{self, Stream};
use anyhow::{Context, Result, bail};
use rookery_protocol::SmolStr;
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder};
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::create_topics::{CreatableReplicaAssignment, CreatableTopic};
use rookery_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::metadata::MetadataRequestTopic;
use rookery_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use rookery_protocol::messages::{
    CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
    Request, request_frame,
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const CLIENT_ID: &str = "rookery-faults";
/// Fits a fetch response with a record that fills a journal segment.
const FRAME_BYTES_MAX: usize = 128 << 20;

/// Request versions, which all name topics. The Metadata response also has their ids.
const METADATA: i16 = 12;
const PRODUCE: i16 = 9;
const CREATE_TOPICS: i16 = 5;
const DELETE_TOPICS: i16 = 5;
const DELETE_RECORDS: i16 = 2;

pub struct Wire {
    /// The socket under `stream`, for timeouts.
    socket: TcpStream,
    stream: Box<dyn Stream>,
    correlation_id: i32,
}

impl Wire {
    /// Connects, or fails at the deadline.
    pub fn open(address: SocketAddr, deadline: Instant) -> Result<Wire> {
        let socket = TcpStream::connect_timeout(&address, left(deadline)?)?;
        socket.set_nodelay(true)?;
        let mut wire = Wire { stream: security::wrap(socket.try_clone()?)?, socket, correlation_id: 0 };
        if let Some(credentials) = security::credentials() {
            wire.socket.set_read_timeout(Some(left(deadline)?))?;
            credentials.log_in(&mut wire, deadline)?;
        }
        Ok(wire)
    }

    /// Sends a request and waits for its response until `deadline`. After an error the connection
    /// is unusable.
    pub fn request<R: Request>(&mut self, request: &R, version: i16, deadline: Instant) -> Result<R::Response> {
        self.correlation_id += 1;
        let frame = request_frame(request, version, self.correlation_id, Some(CLIENT_ID))?.into_bytes();
        self.socket.set_write_timeout(Some(left(deadline)?))?;
        self.stream.write_all(&frame)?;
        self.stream.flush()?;
        let mut length = [0; 4];
        self.read(&mut length, deadline)?;
        let length = usize::try_from(i32::from_be_bytes(length)).ok().filter(|l| *l <= FRAME_BYTES_MAX);
        let mut body = vec![0; length.context("not a Kafka response")?];
        self.read(&mut body, deadline)?;
        let (header, response) = read_response::<R>(body.into(), version)?;
        if header.correlation_id != self.correlation_id {
            bail!("the response is for another request");
        }
        Ok(response)
    }

    fn read(&mut self, mut into: &mut [u8], deadline: Instant) -> Result<()> {
        while !into.is_empty() {
            self.socket.set_read_timeout(Some(left(deadline)?))?;
            let count = self.stream.read(into)?;
            if count == 0 {
                bail!("the broker closed the connection");
            }
            into = &mut into[count..];
        }
        Ok(())
    }

    /// Sends a Metadata request. `None` requests all topics.
    pub fn metadata(&mut self, topic: Option<&str>, deadline: Instant) -> Result<MetadataResponse> {
        let named = |name| vec![MetadataRequestTopic { name: Some(SmolStr::new(name)), ..Default::default() }];
        let request =
            MetadataRequest { topics: topic.map(named), allow_auto_topic_creation: false, ..Default::default() };
        self.request(&request, METADATA, deadline)
    }

    /// Writes one record with acks=all.
    pub fn produce(&mut self, topic: &str, p: i32, value: i64, deadline: Instant) -> Result<ProduceResult> {
        let mut batch = RecordBatchBuilder::new();
        // Use the current time, because retention would delete a lone record with timestamp 0.
        let now = std::time::UNIX_EPOCH.elapsed()?.as_millis();
        batch.push(i64::try_from(now)?, None, Some(value.to_string().as_bytes()), &[]);
        Ok(self.produce_batches(topic, None, vec![(p, batch.build()?)], deadline)?.remove(0))
    }

    /// Writes a batch to each of these partitions in one request. The results are in that order.
    pub fn produce_batches(
        &mut self,
        topic: &str,
        transactional_id: Option<&str>,
        batches: Vec<(i32, RecordBatch)>,
        deadline: Instant,
    ) -> Result<Vec<ProduceResult>> {
        let mut partition_data = Vec::new();
        for (index, batch) in batches {
            partition_data.push(PartitionProduceData { index, records: Some(batch.into_bytes().into()) });
        }
        let timeout = left(deadline)?.as_millis();
        let request = ProduceRequest {
            transactional_id: transactional_id.map(SmolStr::new),
            acks: -1,
            timeout_ms: i32::try_from(timeout).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData { name: SmolStr::new(topic), partition_data, ..Default::default() }],
        };
        let response = self.request(&request, PRODUCE, deadline)?;
        let results = &response.responses.first().context("the response names no topic")?.partition_responses;
        let result_of = |sent: &PartitionProduceData| {
            let result = results.iter().find(|result| result.index == sent.index);
            let result = result.context("the response lacks a partition")?;
            Ok(match result.error_code {
                0 => ProduceResult::Written(result.base_offset),
                code => ProduceResult::Refused(explain(code)),
            })
        };
        request.topic_data[0].partition_data.iter().map(result_of).collect()
    }

    /// Creates a topic with an explicit replica assignment. The first replica of each partition is
    /// its preferred leader.
    pub fn create_topic(&mut self, name: &str, replicas: &[Vec<i32>], deadline: Instant) -> Result<()> {
        let assignment = |(p, brokers): (i32, &Vec<i32>)| CreatableReplicaAssignment {
            partition_index: p,
            broker_ids: brokers.clone(),
        };
        let topic = CreatableTopic {
            name: SmolStr::new(name),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            configs: vec![config("min.insync.replicas", if replicas.iter().all(|r| r.len() > 1) { "2" } else { "1" })],
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = self.request(&request, CREATE_TOPICS, deadline)?;
        let result = response.topics.first().context("the response lacks the topic")?;
        match result.error_code {
            0 => Ok(()),
            code if code == ErrorCode::TopicAlreadyExists.code() => Ok(()),
            code => bail!("creating topic {name}: {}", explain(code)),
        }
    }

    /// Deletes a topic, if it exists.
    pub fn delete_topic(&mut self, name: &str, deadline: Instant) -> Result<()> {
        let request = DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 10_000, ..Default::default() };
        let response = self.request(&request, DELETE_TOPICS, deadline)?;
        match response.responses.first().context("the response names no topic")?.error_code {
            0 => Ok(()),
            code if code == ErrorCode::UnknownTopicOrPartition.code() => Ok(()),
            code => bail!("deleting topic {name}: {}", explain(code)),
        }
    }

    /// Deletes the records of a partition below an offset.
    pub fn delete_records(&mut self, topic: &str, p: i32, offset: i64, deadline: Instant) -> Result<()> {
        let partitions = vec![DeleteRecordsPartition { partition_index: p, offset }];
        let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions }];
        let response = self.request(&DeleteRecordsRequest { topics, timeout_ms: 10_000 }, DELETE_RECORDS, deadline)?;
        let result = response.topics.first().and_then(|topic| topic.partitions.first());
        match result.context("the response names no partition")?.error_code {
            0 => Ok(()),
            code => bail!("deleting records of {topic}: {}", explain(code)),
        }
    }
}

fn config(name: &str, value: &str) -> rookery_protocol::messages::create_topics::CreatableTopicConfig {
    rookery_protocol::messages::create_topics::CreatableTopicConfig {
        name: SmolStr::new(name),
        value: Some(SmolStr::new(value)),
    }
}

/// A partition's result in a Produce response.
#[derive(Debug)]
pub enum ProduceResult {
    /// Acknowledged, with this base offset.
    Written(i64),
    /// Failed with this error. After some errors, the record may still be in the log.
    Refused(String),
}

/// The name of a Kafka error code.
pub fn explain(code: i16) -> String {
    ErrorCode::from_code(code).map_or_else(|| format!("error {code}"), |e| e.name().to_owned())
}

/// The time until `deadline`. Fails if there is none, since a socket refuses a zero timeout.
pub fn left(deadline: Instant) -> Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        bail!("no time left");
    }
    Ok(left)
}
