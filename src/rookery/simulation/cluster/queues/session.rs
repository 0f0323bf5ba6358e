//! A consumer's share session. It records deliveries and acknowledgements, and repeats no request.

use super::{GROUP, decode};
use crate::simulation::cluster::workload::TOPIC;
use crate::simulation::cluster::workload::client::{Call, Client, Target};
use crate::simulation::cluster::workload::delivery::Late;
use rookery_protocol::messages::share_acknowledge::{self, AcknowledgePartition, AcknowledgeTopic};
use rookery_protocol::messages::share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData};
use rookery_protocol::messages::{Request, ShareAcknowledgeRequest, ShareFetchRequest};
use rookery_protocol::{ErrorCode, SmolStr};
use rookery_testing::invariants::queue::{Ack, Action, Delivery};
use uuid::Uuid;

const TIMEOUT_MS: u64 = 500;

/// A method that returns `None` has failed, and the session cannot be used again.
pub(super) struct Session<'a> {
    client: &'a Client,
    /// New for each session, so that a late acknowledgement cannot apply to a newer lock.
    member: SmolStr,
    topic_id: Uuid,
    epoch: i32,
    /// Indexes of the deliveries that are not yet acknowledged.
    held: Vec<usize>,
}

impl<'a> Session<'a> {
    pub fn new(client: &'a Client) -> Self {
        // Without notice of the old connection's end, its locks have to expire.
        if client.misbehaves(50) {
            client.reconnect()
        } else {
            client.disconnect()
        }
        let topic_id = client.metadata().topics.id_of(TOPIC).expect("it was created").0;
        Self { client, member: client.random(0..u64::MAX).to_string().into(), topic_id, epoch: 0, held: Vec::new() }
    }

    pub fn holds_records(&self) -> bool {
        !self.held.is_empty()
    }

    /// Acknowledges the held records in the same request. Its limits are small, and vary.
    pub async fn fetch(&mut self) -> Option<()> {
        let partition = FetchPartition { partition_index: 0, acknowledgement_batches: self.decide() };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: 200,
            min_bytes: 1,
            max_bytes: 1 << self.client.random(6..12),
            max_records: self.client.random(1..8) as i32,
            batch_size: 1,
            share_acquire_mode: self.client.random(0..2) as i8,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions: vec![partition] }],
            ..Default::default()
        };
        let requested = self.client.shared().now;
        let response = self.send(request).await.filter(|response| response.error_code == 0);
        let data = response.map(|response| response.responses.into_iter().flat_map(|topic| topic.partitions).next());
        self.settle(data.iter().flatten().next().map(|data| data.acknowledge_error_code));
        let data = data?.unwrap_or_default();
        (data.error_code == 0).then(|| self.receive(data, requested))
    }

    pub async fn acknowledge(&mut self) -> Option<()> {
        let batches = self.decide().into_iter().map(|batch| share_acknowledge::AcknowledgementBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            acknowledge_types: batch.acknowledge_types,
        });
        let partition = AcknowledgePartition { partition_index: 0, acknowledgement_batches: batches.collect() };
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            topics: vec![AcknowledgeTopic { topic_id: self.topic_id, partitions: vec![partition] }],
            ..Default::default()
        };
        let response = self.send(request).await.filter(|response| response.error_code == 0);
        self.settle(response.as_ref().map(|response| response.responses[0].partitions[0].error_code));
        response.map(drop)
    }

    async fn send<R: Request>(&mut self, request: R) -> Option<R::Response> {
        self.epoch += 1;
        let call = Call { target: Target::Partition(0), version: 2, late: Late::Always, request };
        self.client.attempt(&call, TIMEOUT_MS).await
    }

    /// Records the acquired records as deliveries. `requested` is when the fetch was sent.
    fn receive(&mut self, data: PartitionData, requested: u64) {
        self.client.note(&format!("{} acquires {:?}", self.member, data.acquired_records));
        let records = decode(data.records.into_bytes());
        let shared = &mut *self.client.shared();
        for offset in data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset) {
            // A real client would report it as a gap, which finishes it.
            assert!(records.iter().any(|record| record.offset == offset), "offset {offset} is acquired but not sent");
            self.held.push(shared.queue.deliveries.len());
            shared.queue.deliveries.push(Delivery { offset, requested, received: shared.now, ack: None });
        }
    }

    /// Chooses and records an acknowledgement for each held record.
    fn decide(&self) -> Vec<AcknowledgementBatch> {
        let decide = |&index: &usize| {
            let failure = if self.client.misbehaves(50) { Action::Release } else { Action::Reject };
            let action = if self.client.misbehaves(40) { failure } else { Action::Accept };
            let shared = &mut *self.client.shared();
            let Delivery { offset, ack, .. } = &mut shared.queue.deliveries[index];
            *ack = Some(Ack { action, sent: shared.now, confirmed: None });
            AcknowledgementBatch { first_offset: *offset, last_offset: *offset, acknowledge_types: vec![action as i8] }
        };
        self.held.iter().map(decide).collect()
    }

    /// Records the outcome of the acknowledgements that were just sent.
    fn settle(&mut self, error_code: Option<i16>) {
        let shared = &mut *self.client.shared();
        for index in self.held.drain(..) {
            let ack = shared.queue.deliveries[index].ack.as_mut().expect("it was decided");
            ack.confirmed = (error_code == Some(0)).then_some(shared.now);
            shared.seen.add(match (error_code.and_then(ErrorCode::from_code), ack.action) {
                (Some(ErrorCode::None), Action::Accept) => "accepted",
                (Some(ErrorCode::None), Action::Release) => "released",
                (Some(ErrorCode::None), Action::Reject) => "rejected",
                (Some(ErrorCode::InvalidRecordState), _) => "stale_acknowledgements",
                _ => "unknown_acknowledgements",
            });
        }
    }
}
