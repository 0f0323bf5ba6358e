//! The requests of the queue's transactional producer to its coordinator (KIP-98).

use super::{PARTITIONS, TOPIC};
use crate::reader;
use crate::wire::{Wire, explain};
use anyhow::{Context, Result, ensure};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::{AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest};
use std::time::{Duration, Instant};

pub(super) const TRANSACTIONAL_ID: &str = "faults-queue-writer";

const INIT_PRODUCER_ID: i16 = 2;
const ADD_PARTITIONS_TO_TXN: i16 = 3;
const END_TXN: i16 = 3;
const TIMEOUT_MS: i32 = 15_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// One producer epoch. It must not be used after an error.
pub(super) struct Session {
    coordinator: i32,
    producer_id: i64,
    producer_epoch: i16,
    sequences: [i32; PARTITIONS as usize],
}

impl Session {
    /// Fences the previous session, and aborts its transaction unless that is being committed.
    pub fn open(nodes: &[i32]) -> Result<Self> {
        let coordinator = reader::transaction_coordinator(nodes, TRANSACTIONAL_ID)?;
        let request = InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.into()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let ids = call(&[coordinator], "InitProducerId", |wire, deadline| {
            wire.ask(&request, INIT_PRODUCER_ID, deadline).map(|response| (response.error_code, response))
        })?;
        let sequences = Default::default();
        Ok(Self { coordinator, producer_id: ids.producer_id, producer_epoch: ids.producer_epoch, sequences })
    }

    /// Adds the partition to the transaction, and returns an empty batch for that many `records`.
    pub fn begin_batch(&mut self, p: i32, records: i32) -> Result<RecordBatchBuilder> {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: TRANSACTIONAL_ID.into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: TOPIC.into(), partitions: vec![p] }],
            ..Default::default()
        };
        call(&[self.coordinator], "AddPartitionsToTxn", |wire, deadline| {
            let topics = wire.ask(&request, ADD_PARTITIONS_TO_TXN, deadline)?.results_by_topic_v3_and_below;
            let result = topics.first().and_then(|topic| topic.results_by_partition.first());
            Ok((result.context("the response names no partition")?.partition_error_code, ()))
        })?;
        let sequence = &mut self.sequences[usize::try_from(p)?];
        let batch = RecordBatchBuilder::new().producer(self.producer_id, self.producer_epoch, *sequence);
        *sequence += records;
        Ok(batch.transactional(true))
    }

    /// Commits or aborts.
    pub fn end(&self, committed: bool) -> Result<()> {
        let Self { producer_id, producer_epoch, .. } = *self;
        let request =
            EndTxnRequest { transactional_id: TRANSACTIONAL_ID.into(), producer_id, producer_epoch, committed };
        call(&[self.coordinator], "EndTxn", |wire, deadline| {
            Ok((wire.ask(&request, END_TXN, deadline)?.error_code, ()))
        })
    }
}

/// `send` returns an error code and a result. It is repeated while the previous transaction is
/// still completing, since such a request has no effect.
fn call<T>(nodes: &[i32], api: &str, send: impl Fn(&mut Wire, Instant) -> Result<(i16, T)>) -> Result<T> {
    reader::any(nodes, |wire, deadline| {
        loop {
            let (code, result) = send(wire, deadline)?;
            if code != ErrorCode::ConcurrentTransactions.code() {
                ensure!(code == 0, "{}", explain(code));
                return Ok(result);
            }
            std::thread::sleep(RETRY_BACKOFF);
        }
    })
    .context(api.to_owned())
}
