//! Builds dead letters from the source log.
//!
//! Each is a batch of its own, so that it keeps its codec and meets `max.message.bytes` alone. Its
//! timestamp is the time of the copy, so that retention does not count the record's age. A record
//! that cannot be copied becomes a *reference*: a dead letter with only headers.

use super::topic::DeadLetterTopic;
use super::{DeadLetter, DeadLetters, origin};
use crate::rpc::{Blob, RpcError};
use bytes::Bytes;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatch, RecordBatchBuilder, RecordBatchHeader, RecordRef};
use rookery_protocol::error::ErrorCode;
use rookery_replica::{ConsumerFetch, Decompressors, Partition, ReplicaError};
use rookery_storage::ReadLimit;
use std::sync::Arc;

/// One pass reads no further batch once it has decoded this many bytes.
const SCAN_BYTES: usize = 16 << 20;
/// A record with more headers is not copied: a header of two bytes takes 32 in memory.
const HEADERS_MAX: usize = 1 << 16;

const DELETED: &str = "retention or compaction has deleted the record";
const TOO_LARGE: &str = "the record is too large for the dead-letter topic";
const DISABLED: &str = "errors.deadletterqueue.copy.record.enable is false";

pub(super) struct Copier {
    pub letters: DeadLetters,
    pub source_topic: Arc<str>,
    pub topic: DeadLetterTopic,
    /// A pass ends with the dead letter that reaches this size.
    pub write_bytes: usize,
    pub now_ms: i64,
}

/// The dead letters for a prefix of the records.
#[derive(Debug, Default)]
pub(super) struct Pass {
    pub batches: Vec<Blob>,
    bytes: usize,
    /// Whether some dead letters are references (headers only) just because of the decompression
    /// limit.
    pub needs_memory: bool,
}

impl Pass {
    fn push(&mut self, batch: Bytes) {
        self.bytes += batch.len();
        self.batches.push(Blob(batch));
    }
}

impl Copier {
    /// Builds the dead letters for a prefix of the records, one batch for each.
    pub async fn run(self, source: Arc<Partition>, decompressors: &Decompressors) -> Result<Vec<Blob>, RpcError> {
        let copier = Arc::new(self);
        // `Err` asks the decompressors to repeat the pass with a higher limit.
        let work = move |limit| match copier.pass(|offset| read_batch(&source, offset), limit) {
            Ok(pass) if pass.needs_memory => Err(pass),
            result => Ok(result),
        };
        // If the largest limit is too small as well, the references are written instead of copies.
        let result = decompressors.run(work, |_| true).await.ok_or(ErrorCode::NotLeaderOrFollower)?;
        Ok(result.unwrap_or_else(Ok)?.batches)
    }

    /// Builds the dead letters of one write. `read` returns the batch that spans an offset, or
    /// `None` if that is deleted. A batch may decompress to `limit` bytes.
    pub fn pass(
        &self,
        read: impl Fn(i64) -> Result<Option<RecordBatch>, RpcError>,
        limit: usize,
    ) -> Result<Pass, RpcError> {
        let mut pass = Pass::default();
        let mut scanned = 0;
        while let Some(letter) = self.next_letter(&pass).filter(|_| scanned < SCAN_BYTES) {
            if !self.letters.copy_record {
                pass.push(self.reference(letter, DISABLED)?);
                continue;
            }
            match read(letter.offset) {
                Ok(Some(batch)) => scanned += self.copy_from(&batch, limit, &mut pass)?,
                Ok(None) => pass.push(self.reference(letter, DELETED)?),
                Err(error) if pass.batches.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(pass)
    }

    fn next_letter(&self, pass: &Pass) -> Option<&DeadLetter> {
        self.letters.records.get(pass.batches.len()).filter(|_| pass.bytes <= self.write_bytes)
    }

    /// Adds the next dead letters that `batch` spans. Returns the bytes that it decoded.
    fn copy_from(&self, batch: &RecordBatch, limit: usize, pass: &mut Pass) -> Result<usize, RpcError> {
        let header = batch.header();
        let next = |pass: &Pass| self.next_letter(pass).filter(|letter| letter.offset <= header.last_offset());
        let plain = match batch.plain_records(limit.max(batch.size())) {
            Ok(plain) => plain,
            Err(error) => {
                pass.needs_memory |= error.is_beyond_limit();
                while let Some(letter) = next(pass) {
                    pass.push(self.reference(letter, &format!("the broker cannot decompress the batch: {error}"))?);
                }
                return Ok(limit);
            }
        };
        let mut records = batch.walk(&plain).peekable();
        while let Some(letter) = next(pass) {
            while records.next_if(|record| record.as_ref().is_ok_and(|r| r.offset(header) < letter.offset)).is_some() {}
            pass.push(match records.peek() {
                Some(Ok(record)) if record.offset(header) == letter.offset => self.copy(letter, header, record)?,
                Some(Err(error)) => self.reference(letter, &format!("the batch is malformed: {error}"))?,
                _ => self.reference(letter, DELETED)?,
            });
        }
        Ok(plain.len())
    }

    fn copy(&self, letter: &DeadLetter, source: &RecordBatchHeader, record: &RecordRef<'_>) -> Result<Bytes, RpcError> {
        if record.headers.size_hint().0 <= HEADERS_MAX {
            let timestamp = record.timestamp(source).to_string();
            let builder = self.builder(letter, Some(record), origin::TIMESTAMP, &timestamp);
            if builder.plain_size() - HEADER_BYTES <= self.topic.record_bytes_max {
                let batch = builder.compression(self.topic.codec.unwrap_or(source.compression()?)).build()?;
                if batch.size() <= self.topic.batch_bytes_max {
                    return Ok(batch.into_bytes());
                }
            }
        }
        self.reference(letter, TOO_LARGE)
    }

    fn reference(&self, letter: &DeadLetter, reason: &str) -> Result<Bytes, RpcError> {
        let batch = self.builder(letter, None, origin::NOT_COPIED, reason).build()?;
        if batch.size() > self.topic.batch_bytes_max {
            let message = format!("the headers alone take {} bytes; raise its max.message.bytes", batch.size());
            return Err(RpcError::new(ErrorCode::MessageTooLarge, message));
        }
        Ok(batch.into_bytes())
    }

    /// A dead letter whose last header is `name`, with `value`.
    fn builder(
        &self,
        letter: &DeadLetter,
        record: Option<&RecordRef<'_>>,
        name: &str,
        value: &str,
    ) -> RecordBatchBuilder {
        let source = self.letters.source;
        let added = [
            (origin::TOPIC, self.source_topic.to_string()),
            (origin::PARTITION, source.partition.to_string()),
            (origin::OFFSET, letter.offset.to_string()),
            (origin::GROUP, self.letters.group.to_string()),
            (origin::DELIVERY_COUNT, letter.delivery_count.to_string()),
            (origin::MESSAGE, letter.cause.clone()),
            (origin::TOPIC_ID, source.topic_id.to_string()),
            (name, value.to_owned()),
        ];
        let mut headers: Vec<_> = record.into_iter().flat_map(|record| record.headers).collect();
        headers.extend(added.iter().map(|(name, value)| (*name, Some(value.as_bytes()))));
        let mut builder = RecordBatchBuilder::new();
        builder.push(self.now_ms, record.and_then(|r| r.key), record.and_then(|r| r.value), &headers);
        builder
    }
}

/// The batch that spans `offset`, or `None` if that is deleted. **Blocks.**
fn read_batch(source: &Partition, offset: i64) -> Result<Option<RecordBatch>, RpcError> {
    let failed = |error: RpcError| RpcError::new(error.code, format!("cannot read offset {offset}: {error}"));
    let fetch = ConsumerFetch { offset, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 1 };
    let read = match source.consumer_read(&fetch, ReadLimit { max_bytes: 1, at_least_one: true }, true) {
        Ok(Some(read)) if offset < read.high_watermark => read,
        // The high watermark of a new leader can lag behind what its predecessor delivered.
        Ok(_) => return Err(failed(ErrorCode::OffsetNotAvailable.into())),
        Err(ReplicaError::OffsetOutOfRange { log_start, .. }) if offset < log_start => return Ok(None),
        Err(error) => return Err(failed(error.into())),
    };
    let batch = read.batches.into_iter().next().map(RecordBatch::parse).transpose()?;
    Ok(batch.filter(|batch| (batch.base_offset()..=batch.last_offset()).contains(&offset)))
}
