//! The producer id, sequences and transactions (KIP-98) of a producer in the harness.

use crate::reader;
use crate::wire::{Wire, explain};
use anyhow::{Context, Result, ensure};
use rookery_protocol::batch::RecordBatchBuilder;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use rookery_protocol::messages::{AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest};
use std::collections::HashMap;
use std::time::{Duration, Instant};

const INIT_PRODUCER_ID_VERSION: i16 = 2;
const ADD_PARTITIONS_TO_TXN_VERSION: i16 = 3;
const END_TXN_VERSION: i16 = 3;
const TIMEOUT_MS: i32 = 15_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// One producer epoch. It must not be used after a request with an unknown outcome.
pub struct Session {
    /// `None` for a producer that is only idempotent.
    transactional_id: Option<&'static str>,
    /// The transaction coordinator, or else all nodes.
    nodes: Vec<i32>,
    producer_id: i64,
    producer_epoch: i16,
    sequences: HashMap<(String, i32), i32>,
}

impl Session {
    /// With a transactional id, fences the previous session, and aborts its transaction unless that
    /// is being committed.
    pub fn open(nodes: &[i32], transactional_id: Option<&'static str>) -> Result<Self> {
        let nodes = match transactional_id {
            Some(id) => vec![reader::transaction_coordinator(nodes, id)?],
            None => nodes.to_vec(),
        };
        let request = InitProducerIdRequest {
            transactional_id: transactional_id.map(Into::into),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let ids = call(&nodes, "InitProducerId", |wire, deadline| {
            wire.request(&request, INIT_PRODUCER_ID_VERSION, deadline).map(|response| (response.error_code, response))
        })?;
        let sequences = HashMap::new();
        Ok(Self {
            transactional_id,
            nodes,
            producer_id: ids.producer_id,
            producer_epoch: ids.producer_epoch,
            sequences,
        })
    }

    /// Adds the partition to the transaction, if there is one, and returns its next batch, empty.
    pub fn begin_batch(&self, topic: &str, p: i32) -> Result<RecordBatchBuilder> {
        if let Some(id) = self.transactional_id {
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: id.into(),
                v3_and_below_producer_id: self.producer_id,
                v3_and_below_producer_epoch: self.producer_epoch,
                v3_and_below_topics: vec![AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![p] }],
                ..Default::default()
            };
            call(&self.nodes, "AddPartitionsToTxn", |wire, deadline| {
                let topics =
                    wire.request(&request, ADD_PARTITIONS_TO_TXN_VERSION, deadline)?.results_by_topic_v3_and_below;
                let result = topics.first().and_then(|topic| topic.results_by_partition.first());
                Ok((result.context("the response names no partition")?.partition_error_code, ()))
            })?;
        }
        let sequence = self.sequences.get(&(topic.to_owned(), p)).copied().unwrap_or(0);
        let batch = RecordBatchBuilder::new().producer(self.producer_id, self.producer_epoch, sequence);
        Ok(batch.transactional(self.transactional_id.is_some()))
    }

    /// Counts the records of an acknowledged batch.
    pub fn advance(&mut self, topic: &str, p: i32, records: i32) {
        *self.sequences.entry((topic.to_owned(), p)).or_default() += records;
    }

    /// Commits or aborts.
    pub fn end(&self, committed: bool) -> Result<()> {
        let Self { producer_id, producer_epoch, .. } = *self;
        let transactional_id = self.transactional_id.context("the producer is not transactional")?.into();
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        call(&self.nodes, "EndTxn", |wire, deadline| {
            Ok((wire.request(&request, END_TXN_VERSION, deadline)?.error_code, ()))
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
