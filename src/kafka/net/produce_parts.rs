//! Writes a Produce request that does not fit into memory as a series of smaller ones.
//!
//! A client such as franz-go puts one batch for each partition into a request, up to 100 MiB. No
//! error makes it send smaller requests: it repeats a batch or fails it. So the reader collects
//! batches into a **part**, passes that to the handler as a Produce request of its own, and reads
//! on when the local disk has it. The parts replicate meanwhile, and the client gets one response
//! with the results of all of them.
//!
//! # Invariants
//!
//! 1. Batches are appended in the request's order, and before the connection's next request.
//! 2. One part is in memory at a time, and none while the reader waits for memory. Waiting for the
//!    local write keeps the parts from overflowing the disk's queue.
//! 3. Each part passes authorization, quotas and validation like any other request.
//! 4. Each part has the whole `timeout_ms`, and its wait for followers delays no other part. The
//!    connection's next request waits for all of them, which bounds how far followers fall behind.
//! 5. A batch that is too large for memory by itself gets MESSAGE_TOO_LARGE. The Java client splits
//!    it, and other clients fail it.
//! 6. If there is no memory for more results, the remaining batches are neither written nor listed
//!    in the response. franz-go sends those again.
//!
//! If the connection ends or the rest is malformed, earlier parts stay written. The client has no
//! response then, so it must expect that.

use super::connection::{Client, CloseReason, ConnectionLimits};
use super::oversized::FrameStream;
use super::{Handled, Reply, RequestBudget, RequestHandler, Session, count_errors, encode_response, refusal};
use bytes::Buf;
use rookery_base::memory::MemoryReservation;
use rookery_protocol::batch::RECORD_ERRORS_MAX;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::produce::{
    NodeEndpoint, PartitionProduceData, PartitionProduceResponse, TopicProduceData, TopicProduceResponse,
};
use rookery_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, RequestHeader, request_frame};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::io::AsyncBufRead;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;
use uuid::Uuid;

/// Version 13 and above names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The memory of one partition's entry or result, besides its records and its topic's name.
const ENTRY_BYTES: usize = 256;
/// At least what the handler keeps for a partition until that is acknowledged.
const WAITING_BYTES: usize = 1 << 10;
/// A part is in memory as batches and, for a moment, as a frame.
const COPIES: usize = 2;

/// A topic's name and id. Each request version uses only one of them.
type Topic = (SmolStr, Uuid);

/// Batches that have been read and not yet handled.
struct Part {
    topics: Vec<TopicProduceData>,
    free_bytes: usize,
    memory: MemoryReservation,
}

impl Part {
    fn push(&mut self, (name, topic_id): &Topic, data: PartitionProduceData) {
        match self.topics.last_mut() {
            Some(last) if last.name == *name && last.topic_id == *topic_id => last.partition_data.push(data),
            _ => self.topics.push(TopicProduceData {
                name: name.clone(),
                topic_id: *topic_id,
                partition_data: vec![data],
            }),
        }
    }
}

/// The merged responses of the parts.
#[derive(Default)]
struct Results {
    topics: BTreeMap<Topic, Vec<PartitionProduceResponse>>,
    endpoints: BTreeMap<i32, NodeEndpoint>,
    record_errors: usize,
    throttle_time_ms: i32,
}

impl Results {
    fn add(&mut self, response: ProduceResponse) {
        for mut topic in response.responses {
            for partition in &mut topic.partition_responses {
                partition.record_errors.truncate(RECORD_ERRORS_MAX.saturating_sub(self.record_errors).max(1));
                partition.record_errors.shrink_to_fit();
                self.record_errors += partition.record_errors.len();
            }
            self.topics.entry((topic.name, topic.topic_id)).or_default().extend(topic.partition_responses);
        }
        self.endpoints.extend(response.node_endpoints.into_iter().map(|endpoint| (endpoint.node_id, endpoint)));
        // The last part's throttle time already covers the bytes of the earlier ones.
        self.throttle_time_ms = response.throttle_time_ms;
    }

    fn into_response(mut self) -> ProduceResponse {
        // Parts complete in any order.
        self.topics.values_mut().for_each(|results| results.sort_by_key(|result| result.index));
        let topic =
            |((name, topic_id), partition_responses)| TopicProduceResponse { name, topic_id, partition_responses };
        ProduceResponse {
            responses: self.topics.into_iter().map(topic).collect(),
            throttle_time_ms: self.throttle_time_ms,
            node_endpoints: self.endpoints.into_values().collect(),
        }
    }
}

/// Writes one request.
pub(super) struct PartWriter<'a, 'c> {
    header: RequestHeader,
    client: &'a Client<'c>,
    session: Arc<Session>,
    handler: &'a dyn RequestHandler,
    budget: &'a RequestBudget,
    limits: &'a ConnectionLimits,
    /// The request without its topics.
    request: ProduceRequest,
    part: Option<Part>,
    /// Tasks, so that parts time out and release their memory while the reader waits.
    replicating: JoinSet<Result<ProduceResponse, String>>,
    results: Results,
    result_bytes: usize,
    result_memory: MemoryReservation,
}

impl<'a, 'c> PartWriter<'a, 'c> {
    pub fn new(
        header: RequestHeader,
        client: &'a Client<'c>,
        handler: &'a dyn RequestHandler,
        budget: &'a RequestBudget,
        limits: &'a ConnectionLimits,
    ) -> Self {
        Self {
            header,
            client,
            session: Arc::new(Session { awaits_local_writes: true, ..Session::clone(&client.session) }),
            handler,
            budget,
            limits,
            request: ProduceRequest::default(),
            part: None,
            replicating: JoinSet::new(),
            results: Results::default(),
            result_bytes: 0,
            result_memory: budget.part_results().nothing(),
        }
    }

    /// Reads and writes all parts, and returns the response. `frame` is at the header's client id.
    pub async fn write(
        mut self,
        mut frame: FrameStream<'_, impl AsyncBufRead + Unpin>,
    ) -> Result<Handled, CloseReason> {
        let version = self.header.api_version;
        let is_flexible = ApiKey::Produce.is_flexible(version);
        // The client id is not a compact string, even in a flexible header.
        let is_compact = false;
        self.header.client_id = frame.text(is_compact).await?;
        frame.skip_tags(is_flexible).await?;
        self.request.transactional_id = frame.text(is_flexible).await?;
        self.request.acks = frame.i16().await?;
        self.request.timeout_ms = frame.i32().await?;
        let is_complete = self.read_topics(&mut frame, is_flexible).await?;
        self.flush(&mut frame).await?;
        frame.skip(frame.remaining()).await?;
        while let Some(response) = self.replicating.join_next().await {
            self.collect(response)?;
        }
        if !is_complete {
            self.budget.part_results().note_missed();
            self.report("the request has more partitions than fit into memory, so only the first are written");
        }
        if self.request.acks == 0 {
            let codes = self.results.topics.values().flatten().map(|result| result.error_code);
            let errors: BTreeSet<i16> = codes.filter(|code| *code != 0).collect();
            count_errors(self.header.api_key, &errors);
            let has_failed = !is_complete || !errors.is_empty();
            let failure = || Handled::Close("a produce request with acks=0 failed".to_owned());
            return Ok(if has_failed { failure() } else { Handled::NoReply });
        }
        let response = encode_response(&self.results.into_response().into(), version, self.header.correlation_id);
        let response = response.map_err(|error| frame.malformed(error))?;
        self.result_memory.keep(response.len());
        Ok(Handled::Reply(Reply { frame: response, held: Some(Box::new(self.result_memory)) }))
    }

    /// Reads the batches into parts. Returns whether there was memory for all partitions' results.
    async fn read_topics(
        &mut self,
        frame: &mut FrameStream<'_, impl AsyncBufRead + Unpin>,
        is_flexible: bool,
    ) -> Result<bool, CloseReason> {
        let topics = frame.length(is_flexible).await?.ok_or_else(|| frame.malformed("the topics are null"))?;
        for _ in 0..topics {
            let topic = if self.header.api_version >= TOPIC_IDS_FROM {
                (SmolStr::default(), Uuid::from_u128(frame.bytes(16).await?.get_u128()))
            } else {
                (frame.text(is_flexible).await?.ok_or_else(|| frame.malformed("a topic name is null"))?, Uuid::nil())
            };
            let count = frame.length(is_flexible).await?.ok_or_else(|| frame.malformed("the partitions are null"))?;
            // A topic without partitions counts too, which bounds the iterations.
            if !self.reserve_result(topic.0.len()) {
                return Ok(false);
            }
            for _ in 0..count {
                if !self.reserve_result(0) {
                    return Ok(false);
                }
                self.read_partition(frame, &topic, is_flexible).await?;
                frame.skip_tags(is_flexible).await?;
            }
            frame.skip_tags(is_flexible).await?;
        }
        Ok(true)
    }

    fn reserve_result(&mut self, name_bytes: usize) -> bool {
        self.result_bytes += ENTRY_BYTES + name_bytes;
        self.result_memory.try_grow_to(self.result_bytes)
    }

    async fn read_partition(
        &mut self,
        frame: &mut FrameStream<'_, impl AsyncBufRead + Unpin>,
        topic: &Topic,
        is_flexible: bool,
    ) -> Result<(), CloseReason> {
        let index = frame.i32().await?;
        let length = frame.length(is_flexible).await?;
        let record_bytes = length.unwrap_or(0);
        if record_bytes > self.budget.frame_max() {
            self.flush(frame).await?;
            frame.skip(record_bytes).await?;
            self.refuse_batch(topic, index, record_bytes);
            return Ok(());
        }
        let bytes = record_bytes + topic.0.len() + ENTRY_BYTES;
        if self.part.as_ref().is_some_and(|part| part.free_bytes < bytes) {
            self.flush(frame).await?;
        }
        let mut part = match self.part.take() {
            Some(part) => part,
            None => {
                let free_bytes = self.budget.part_bytes().max(bytes);
                let memory = frame.reserve(self.budget.take_large(COPIES * free_bytes), free_bytes).await?;
                Part { topics: Vec::new(), free_bytes, memory }
            }
        };
        let records = frame.bytes(record_bytes).await?;
        part.free_bytes -= bytes;
        part.push(topic, PartitionProduceData { index, records: length.map(|_| records.into()) });
        self.part = Some(part);
        Ok(())
    }

    fn refuse_batch(&mut self, topic: &Topic, index: i32, bytes: usize) {
        let message =
            self.report(&format!("a batch has {bytes} bytes; this broker takes at most {}", self.budget.frame_max()));
        self.results.topics.entry(topic.clone()).or_default().push(PartitionProduceResponse {
            index,
            error_code: ErrorCode::MessageTooLarge.code(),
            base_offset: -1,
            error_message: Some(message),
            ..Default::default()
        });
    }

    fn report(&self, cause: &str) -> SmolStr {
        refusal::report(&self.limits.stalls, self.client.info, ApiKey::Produce, self.header.client_id.as_deref(), cause)
    }

    /// Passes the current part to the handler, and waits for its local write.
    async fn flush(&mut self, frame: &mut FrameStream<'_, impl AsyncBufRead + Unpin>) -> Result<(), CloseReason> {
        let Some(Part { topics, mut memory, .. }) = self.part.take() else { return Ok(()) };
        let began = Instant::now();
        let version = self.header.api_version;
        let partitions: usize = topics.iter().map(|topic| topic.partition_data.len()).sum();
        // With acks=0 a failed write would go unnoticed.
        let acks = if self.request.acks == 0 { 1 } else { self.request.acks };
        let request = ProduceRequest { acks, topic_data: topics, ..self.request.clone() };
        let encoded = request_frame(&request, version, self.header.correlation_id, self.header.client_id.as_deref());
        drop(request);
        let mut encoded = encoded.map_err(|error| frame.malformed(error))?.into_bytes();
        // The handler takes a frame without its length prefix.
        encoded.advance(4);
        memory.keep(encoded.len());

        // The handler keeps this reservation instead of `memory`, because the next part may need
        // all of that pool.
        let held = self.budget.part_waits().take(encoded.len().min(partitions * WAITING_BYTES)).await;
        let _unwritten = self.limits.backlog.admit(encoded.len()).await;
        let handled = self.handler.handle_in_session(self.client.info, &mut self.session, encoded, held).await;
        if let Handled::Close(reason) = handled {
            return Err(CloseReason::Refused(reason));
        }
        self.replicating.spawn(response_of(handled, version));
        while let Some(response) = self.replicating.try_join_next() {
            self.collect(response)?;
        }
        frame.exclude(began.elapsed());
        Ok(())
    }

    fn collect(&mut self, joined: Result<Result<ProduceResponse, String>, JoinError>) -> Result<(), CloseReason> {
        self.results.add(joined.unwrap_or_else(|error| Err(error.to_string())).map_err(CloseReason::Refused)?);
        Ok(())
    }
}

/// Awaits and decodes a part's response. An error is the reason to close the connection.
async fn response_of(mut handled: Handled, version: i16) -> Result<ProduceResponse, String> {
    let frame = loop {
        match handled {
            Handled::Later(later) => handled = later.await,
            Handled::Reply(reply) => break reply.frame.into_bytes().slice(4..),
            Handled::Close(reason) => return Err(reason),
            Handled::NoReply => return Err("a part of a Produce request got no response".to_owned()),
        }
    };
    read_response::<ProduceRequest>(frame, version).map(|(_, response)| response).map_err(|error| error.to_string())
}
