//! An in-memory [`Log`].

use super::Log;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_client::IsolationLevel;
use rookery_protocol::batch::{RecordBatch, RecordBatchBuilder, TransactionMarker};
use rookery_protocol::messages::fetch::{AbortedTransaction, PartitionData};
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
pub(crate) struct TestLog {
    pub batches: Vec<RecordBatch>,
    pub start: i64,
    pub aborted: Vec<AbortedTransaction>,
    pub fetches: AtomicUsize,
}

impl TestLog {
    /// One word for each batch, and commas between its records. A record is `KEY=VALUE`, `KEY` for
    /// a tombstone, or `_` for a gap. `1:` before a batch names its transactional producer, and
    /// `1:commit` is that producer's marker.
    pub fn parse(text: &str, leader_epoch: i32) -> Self {
        let mut log = Self::default();
        let mut offset = 0;
        for word in text.split_whitespace() {
            let (producer, records) = word.split_once(':').unwrap_or(("-1", word));
            let producer: i64 = producer.parse().unwrap();
            let mut builder = RecordBatchBuilder::new().producer(producer, 0, 0).transactional(producer >= 0);
            for (record, delta) in records.split(',').zip(0..).filter(|(record, _)| *record != "_") {
                let mut parts = record.split('=').map(str::as_bytes);
                builder.push_at(delta, 1000 + i64::from(delta), parts.next(), parts.next(), &[("name", None)]);
            }
            let count = records.split(',').count() as i32;
            let batch = match records {
                "commit" => Some(TransactionMarker::new(producer, 0, 0, true).to_batch(0)),
                _ => builder.last_offset_delta(count - 1).build().ok(),
            };
            log.batches.extend(batch.map(|batch| batch.assign_offsets(offset, leader_epoch)));
            offset += i64::from(count);
        }
        log
    }

    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, RecordBatch::next_offset)
    }
}

impl Log for TestLog {
    fn fetch(&self, offset: i64, _: IsolationLevel) -> BoxFuture<'_, Result<PartitionData, String>> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        let batches = self.batches.iter().filter(|batch| offset >= self.start && batch.next_offset() > offset);
        let records: Bytes = batches.take(2).flat_map(|batch| batch.bytes().to_vec()).collect();
        // A broker omits the transactions that have ended below the offset.
        let has_ended = |aborted: &AbortedTransaction| {
            self.batches.iter().map(RecordBatch::header).any(|header| {
                header.is_control()
                    && header.producer_id == aborted.producer_id
                    && (aborted.first_offset..offset).contains(&header.base_offset)
            })
        };
        Box::pin(std::future::ready(Ok(PartitionData {
            log_start_offset: self.start,
            last_stable_offset: self.end(),
            aborted_transactions: Some(self.aborted.iter().filter(|aborted| !has_ended(aborted)).cloned().collect()),
            records: Some(records.into()),
            ..Default::default()
        })))
    }
}
