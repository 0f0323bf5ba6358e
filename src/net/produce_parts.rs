//! Writes a Produce request that does not fit into memory as a series of smaller ones.
//!
//! A client such as franz-go puts one batch for each partition into a request, up to 100 MiB. No
//! error makes it send smaller requests: it repeats a batch or fails it. So the reader collects
//! batches into a **part**, passes that to the handler as a Produce request of its own, and reads
//! on when it has the response. The client gets one response with the results of all parts.
//!
//! # Invariants
//!
//! 1. Batches are appended in the request's order, and before the connection's next request.
//! 2. One part is in memory at a time, and none while the reader waits for memory. Waiting for each
//!    response also keeps the parts from overflowing the disk's queue.
//! 3. Each part passes authorization, quotas and validation like any other request.
//! 4. The parts share the request's `timeout_ms`.
//! 5. A batch that is too large for memory by itself gets MESSAGE_TOO_LARGE. The Java client splits
//!    it, and other clients fail it.
//! 6. If there is no memory for more results, the remaining batches are neither written nor listed
//!    in the response. franz-go sends those again.
//!
//! If the connection ends or the rest is malformed, earlier parts stay written. The client has no
//! response then, so it must expect that.

use super::connection::{Client, ConnectionLimits, Ended};
use super::oversized::FrameStream;
use super::{Handled, Reply, RequestBudget, RequestHandler, refusal};
use crate::memory::Held;
use bytes::Buf;
use rookery_protocol::batch::RECORD_ERRORS_MAX;
use rookery_protocol::codec::SmolStr;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::header::read_response;
use rookery_protocol::messages::produce::{
    NodeEndpoint, PartitionProduceData, PartitionProduceResponse, TopicProduceData, TopicProduceResponse,
};
use rookery_protocol::messages::{
    ApiKey, ProduceRequest, ProduceResponse, RequestHeader, request_frame, response_frame,
};
use std::collections::BTreeMap;
use tokio::io::AsyncBufRead;
use tokio::time::Instant;
use uuid::Uuid;

/// Version 13 and above names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The memory of one partition's entry or result, besides its records and its topic's name.
const ENTRY_BYTES: usize = 256;
/// A part is in memory as batches and, for a moment, as a frame.
const COPIES: usize = 2;

/// A topic's name and id, of which a version has one.
type Topic = (SmolStr, Uuid);

/// Batches that have been read and not yet handled.
struct Part {
    topics: Vec<TopicProduceData>,
    free_bytes: usize,
    memory: Held,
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
        // The last part's time includes the debt of the earlier ones.
        self.throttle_time_ms = response.throttle_time_ms;
    }

    fn into_response(self) -> ProduceResponse {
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
    client: &'a mut Client<'c>,
    handler: &'a dyn RequestHandler,
    budget: &'a RequestBudget,
    limits: &'a ConnectionLimits,
    /// The request without its topics. `timeout_ms` is what earlier parts have left.
    request: ProduceRequest,
    part: Option<Part>,
    results: Results,
    result_bytes: usize,
    result_memory: Held,
}

impl<'a, 'c> PartWriter<'a, 'c> {
    pub fn new(
        header: RequestHeader,
        client: &'a mut Client<'c>,
        handler: &'a dyn RequestHandler,
        budget: &'a RequestBudget,
        limits: &'a ConnectionLimits,
    ) -> Self {
        Self {
            header,
            client,
            handler,
            budget,
            limits,
            request: ProduceRequest::default(),
            part: None,
            results: Results::default(),
            result_bytes: 0,
            result_memory: budget.part_results().nothing(),
        }
    }

    /// `frame` is positioned at the header's client id.
    pub async fn write(mut self, mut frame: FrameStream<'_, impl AsyncBufRead + Unpin>) -> Result<Handled, Ended> {
        let version = self.header.api_version;
        let is_flexible = ApiKey::Produce.is_flexible(version);
        self.header.client_id = frame.text(false).await?;
        frame.skip_tags(is_flexible).await?;
        self.request.transactional_id = frame.text(is_flexible).await?;
        self.request.acks = frame.i16().await?;
        self.request.timeout_ms = frame.i32().await?;
        let is_complete = self.read_topics(&mut frame, is_flexible).await?;
        self.flush(&mut frame).await?;
        frame.skip(frame.remaining()).await?;
        if !is_complete {
            self.budget.part_results().note_missed();
            self.report("the request has more partitions than fit into memory, so only the first are written");
        }
        if self.request.acks == 0 {
            let has_failed =
                !is_complete || self.results.topics.values().flatten().any(|result| result.error_code != 0);
            let failure = || Handled::Close("a produce request with acks=0 failed".to_owned());
            return Ok(if has_failed { failure() } else { Handled::NoReply });
        }
        let response = response_frame(&self.results.into_response().into(), version, self.header.correlation_id);
        let response = response.map_err(|error| frame.malformed(error))?;
        self.result_memory.keep(response.len());
        Ok(Handled::Reply(Reply { frame: response, held: Some(Box::new(self.result_memory)) }))
    }

    /// Returns whether there was memory for the results of all partitions.
    async fn read_topics(
        &mut self,
        frame: &mut FrameStream<'_, impl AsyncBufRead + Unpin>,
        is_flexible: bool,
    ) -> Result<bool, Ended> {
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
    ) -> Result<(), Ended> {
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

    /// Passes the current part to the handler, and waits for its response.
    async fn flush(&mut self, frame: &mut FrameStream<'_, impl AsyncBufRead + Unpin>) -> Result<(), Ended> {
        let Some(Part { topics, mut memory, .. }) = self.part.take() else { return Ok(()) };
        let began = Instant::now();
        let version = self.header.api_version;
        // With acks=0 nothing would show when the disk has taken the part.
        let acks = if self.request.acks == 0 { 1 } else { self.request.acks };
        let request = ProduceRequest { acks, topic_data: topics, ..self.request.clone() };
        let encoded = request_frame(&request, version, self.header.correlation_id, self.header.client_id.as_deref());
        drop(request);
        let mut encoded = encoded.map_err(|error| frame.malformed(error))?.into_bytes();
        encoded.advance(4);
        memory.keep(encoded.len());

        let _unanswered = self.limits.backlog.admit(encoded.len()).await;
        let Client { info, session, .. } = &mut *self.client;
        let mut handled = self.handler.handle_in_session(info, session, encoded, memory).await;
        let appended = Instant::now();
        let response = loop {
            match handled {
                Handled::Later(later) => handled = later.await,
                Handled::Reply(reply) => break reply.frame.into_bytes().slice(4..),
                Handled::Close(reason) => return Err(Ended::Refused(reason)),
                Handled::NoReply => return Err(frame.malformed("a part got no response")),
            }
        };
        let (_, response) =
            read_response::<ProduceRequest>(response, version).map_err(|error| frame.malformed(error))?;
        self.results.add(response);
        let waited_ms = i32::try_from(appended.elapsed().as_millis()).unwrap_or(i32::MAX);
        self.request.timeout_ms = self.request.timeout_ms.saturating_sub(waited_ms).max(0);
        frame.exclude(began.elapsed());
        Ok(())
    }
}
