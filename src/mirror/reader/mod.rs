//! Reads a range of one partition's log, batch by batch, from a mirror's source or this cluster.
//!
//! A reader holds one fetch response. It skips offsets only on evidence that they are gone: a later
//! log start, or a later batch. Repeated empty responses count only for a source's compacted topic.

mod clusters;
#[cfg(test)]
pub(crate) mod test_log;

pub(crate) use clusters::{Readers, SLOTS, SourceTopic, offsets, source_topics};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_client::{BatchFilter, IsolationLevel};
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatches};
use rookery_protocol::compression::Compression;
use rookery_protocol::messages::fetch::PartitionData;
use rookery_replica::Decompressors;
use std::ops::Range;
use std::time::Duration;

/// A new leader's high watermark lags for a moment, so its first responses may be empty.
const EMPTY_RESPONSES_MAX: u32 = 25;
const EMPTY_RESPONSES_FOR_GAP: u32 = 10;
const EMPTY_RESPONSE_BACKOFF: Duration = Duration::from_millis(200);

/// One partition of one cluster. Errors are messages for the operator.
pub(crate) trait Log: Sync {
    /// Fetches from `offset`. Below the log start, returns the log start and no records.
    fn fetch(&self, offset: i64, isolation: IsolationLevel) -> BoxFuture<'_, Result<PartitionData, String>>;

    /// Whether compaction can remove the last batch below the high watermark.
    fn may_end_with_gap(&self) -> bool {
        false
    }
}

/// A batch with a valid checksum and at least one record.
pub(crate) struct ReadBatch {
    pub batch: RecordBatch,
    /// False for markers, and under `read_committed` for aborted batches.
    pub is_visible: bool,
}

pub(crate) struct BatchReader<'a> {
    log: &'a dyn Log,
    isolation: IsolationLevel,
    position: i64,
    end: i64,
    fetched: RecordBatches,
    filter: BatchFilter,
    /// The highest log start in any response.
    pub log_start: i64,
    /// The highest last stable offset in any response, or -1.
    pub last_stable: i64,
    /// Whether records above the log start were missing, as after compaction.
    pub has_gaps: bool,
}

impl<'a> BatchReader<'a> {
    /// Reads the batches that overlap `range`, which must be readable under `isolation`.
    pub fn new(log: &'a dyn Log, range: Range<i64>, isolation: IsolationLevel) -> Self {
        Self {
            log,
            isolation,
            position: range.start,
            end: range.end,
            fetched: RecordBatches::new(Bytes::new()),
            filter: BatchFilter::default(),
            log_start: 0,
            last_stable: -1,
            has_gaps: false,
        }
    }

    pub async fn next(&mut self) -> Result<Option<ReadBatch>, String> {
        let mut fetches = 0;
        while self.position < self.end {
            let batch = match self.fetched.next() {
                None | Some(Err(BatchError::Truncated { .. })) => {
                    self.fetch(fetches).await?;
                    fetches += 1;
                    continue;
                }
                Some(batch) => batch.map_err(|error| invalid(self.position, &error))?,
            };
            let is_visible = self.filter.is_visible(batch.header());
            if batch.next_offset() <= self.position {
                continue;
            }
            self.skip_gap(batch.base_offset());
            if self.position >= self.end {
                break;
            }
            batch.check().map_err(|error| invalid(self.position, &error))?;
            self.has_gaps |= !is_complete(&batch);
            self.position = batch.next_offset();
            fetches = 0;
            if batch.header().records_count > 0 {
                return Ok(Some(ReadBatch { batch, is_visible }));
            }
        }
        Ok(None)
    }

    async fn fetch(&mut self, empty_responses: u32) -> Result<(), String> {
        if empty_responses >= EMPTY_RESPONSES_MAX {
            return Err(format!("the leader returns no records at offset {}", self.position));
        }
        if empty_responses > 1 {
            tokio::time::sleep(EMPTY_RESPONSE_BACKOFF).await;
        }
        let response = self.log.fetch(self.position, self.isolation).await?;
        self.log_start = self.log_start.max(response.log_start_offset);
        self.last_stable = self.last_stable.max(response.last_stable_offset);
        let records = response.records.unwrap_or_default().into_bytes();
        if self.position < self.log_start {
            self.position = self.log_start;
        } else if records.is_empty() && empty_responses >= EMPTY_RESPONSES_FOR_GAP && self.log.may_end_with_gap() {
            self.skip_gap(response.last_stable_offset);
        } else if records.is_empty() && self.isolation == IsolationLevel::ReadCommitted {
            // A gap may reach up to the first batch of an open transaction.
            let unstable = self.log.fetch(self.position, IsolationLevel::ReadUncommitted).await?;
            if let Some(Ok(batch)) = RecordBatches::new(unstable.records.unwrap_or_default().into_bytes()).next() {
                self.skip_gap(batch.base_offset());
            }
        }
        self.fetched = RecordBatches::new(records);
        self.filter = BatchFilter::new(response.aborted_transactions);
        Ok(())
    }

    fn skip_gap(&mut self, to: i64) {
        self.has_gaps |= to > self.position;
        self.position = self.position.max(to);
    }
}

/// Whether the batch has a record at each of its offsets.
pub(crate) fn is_complete(batch: &RecordBatch) -> bool {
    batch.header().records_count > batch.header().last_offset_delta
}

/// The input for [`RecordBatch::walk`].
pub(crate) async fn decompress(decompressors: &Decompressors, batch: &RecordBatch) -> Result<Bytes, String> {
    let plain = if matches!(batch.header().compression(), Ok(Compression::None)) {
        batch.plain_records(usize::MAX)
    } else {
        let batch = batch.clone();
        let work = move |limit| batch.plain_records(limit);
        decompressors.run(work, BatchError::is_beyond_limit).await.ok_or("the node is stopping")?
    };
    plain.map_err(|error| invalid(batch.base_offset(), &error))
}

pub(crate) fn invalid(offset: i64, error: &BatchError) -> String {
    let remedy = if error.is_beyond_limit() { "; raise memory.budget" } else { "" };
    format!("cannot read the batch at offset {offset}: {error}{remedy}")
}
