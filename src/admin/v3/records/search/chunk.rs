//! Scans the batches of one fetch for a record search, forwards or backwards. A *chunk* is the
//! result.

use super::filter::Matcher;
use super::found::{FoundRecord, length};
use crate::record_reader::PlainBatches;
use crate::v3::schemas::truncate;
use rookery_api::{DecodedData, DecodedRecord};
use rookery_protocol::batch::{BatchError, RecordRef, RecordRefs};
use rookery_raft::ids::TopicPartition;
use rookery_schema::unquote;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Instant;

/// A chunk ends with the match that exceeds this size.
const MATCH_BYTES_MAX: usize = 256 << 10;
const BYTES_BETWEEN_CLOCK_CHECKS: usize = 16 << 10;
const REVERSED_BLOCK_RECORDS: usize = 1024;

/// What one page looks for, and its limits.
#[derive(Clone)]
pub struct PageQuery {
    pub is_backward: bool,
    pub key: Option<Vec<u8>>,
    pub matcher: Option<Matcher>,
    /// Records with a later timestamp do not match.
    pub until_ms: Option<i64>,
    pub limit: usize,
    pub truncate_bytes: usize,
    pub fetch_bytes: usize,
    pub max_bytes: usize,
    pub deadline: Instant,
}

impl PageQuery {
    pub fn is_filtered(&self) -> bool {
        self.key.is_some() || self.matcher.is_some() || self.until_ms.is_some()
    }
}

/// Every match between where the scan began and `boundary`, in scan order.
#[derive(Default)]
pub struct Chunk {
    pub matches: VecDeque<FoundRecord>,
    /// The new end of the unread range once all matches are returned.
    pub boundary: i64,
    pub last_timestamp: Option<i64>,
    pub match_bytes: usize,
    pub scanned_records: usize,
    pub scanned_bytes: usize,
    /// Why the filter could not see the JSON of a record, if a retry may help.
    pub undecided: Option<String>,
}

impl Chunk {
    /// Collects the matches in `offsets`, which `plain` must cover. Scans at least one record, if
    /// there is any.
    pub fn scan(
        plain: &PlainBatches,
        partition: &TopicPartition,
        offsets: Range<i64>,
        query: &PageQuery,
        mut decode: impl FnMut(RecordRef<'_>) -> Option<Box<DecodedRecord>>,
    ) -> Result<Self, BatchError> {
        let mut batches: Vec<_> = plain.visible.iter().collect();
        if query.is_backward {
            batches.reverse();
        }
        let mut chunk =
            Self { boundary: if query.is_backward { offsets.start } else { offsets.end }, ..Self::default() };
        let mut clock_checked_at = 0;
        for batch in batches {
            let header = batch.header();
            for record in in_order(batch.walk(), query.is_backward) {
                let record = record?;
                let offset = record.offset(header);
                if !offsets.contains(&offset) {
                    continue;
                }
                let header_bytes: usize = record.headers.map(|(name, value)| name.len() + length(value)).sum();
                chunk.scanned_bytes += length(record.key) + length(record.value) + header_bytes;
                chunk.scanned_records += 1;
                chunk.last_timestamp = Some(record.timestamp(header));
                if query.until_ms.is_some_and(|until| record.timestamp(header) > until) {
                    continue;
                }
                // Most records have another key, so their values are not decoded.
                let unmatched_key = query.key.as_deref().filter(|key| record.key != Some(*key));
                let mut decoded =
                    decode(RecordRef { value: record.value.filter(|_| unmatched_key.is_none()), ..record });
                let has_key = unmatched_key.is_none_or(|key| has_decoded_key(decoded.as_deref(), key));
                if has_key && unmatched_key.is_some() {
                    decoded = decode(record);
                }
                // If the match depends on JSON that a retry may provide, the scan stops before this
                // record instead of passing over it.
                let temporary = decoded.as_ref().and_then(|decoded| decoded.parts().find(|data| data.is_retriable));
                if let Some(data) = temporary.filter(|_| query.matcher.is_some() || !has_key) {
                    return Ok(Self { undecided: data.error.clone(), ..chunk });
                }
                // The stored size does not bound the time that decoding takes.
                let is_decoded = decoded.is_some();
                let passes = |matcher: &Matcher| matcher.matches(readable(record, decoded.as_deref()), is_decoded);
                if has_key && query.matcher.as_ref().is_none_or(passes) {
                    let mut found = FoundRecord::new(partition, header, record, query.truncate_bytes);
                    truncate(&mut decoded, query.truncate_bytes);
                    found.decoded = decoded;
                    chunk.match_bytes += found.size_in_memory();
                    chunk.matches.push_back(found);
                }
                let mut is_done = chunk.matches.len() >= query.limit || chunk.match_bytes >= MATCH_BYTES_MAX;
                if is_decoded || chunk.scanned_bytes - clock_checked_at >= BYTES_BETWEEN_CLOCK_CHECKS {
                    clock_checked_at = chunk.scanned_bytes;
                    is_done |= Instant::now() >= query.deadline;
                }
                if is_done {
                    chunk.boundary = offset + i64::from(!query.is_backward);
                    return Ok(chunk);
                }
            }
        }
        Ok(chunk)
    }
}

/// Whether the key's JSON is `key`, or a string with that content.
fn has_decoded_key(decoded: Option<&DecodedRecord>, key: &[u8]) -> bool {
    let Some(json) = decoded.and_then(|decoded| decoded.key.as_ref()?.json.as_deref()) else { return false };
    json.as_bytes() == key || unquote(json).is_some_and(|content| content.text.as_bytes() == key)
}

/// The record with JSON in place of each part that was decoded.
fn readable<'a>(record: RecordRef<'a>, decoded: Option<&'a DecodedRecord>) -> RecordRef<'a> {
    let Some(DecodedRecord { key, value }) = decoded else { return record };
    let json = |data: &'a Option<DecodedData>| data.as_ref()?.json.as_deref().map(str::as_bytes);
    RecordRef { key: json(key).or(record.key), value: json(value).or(record.value), ..record }
}

/// The records in scan order. They can only be parsed forwards, and a batch may hold millions, so
/// they reverse in blocks.
fn in_order<'a>(
    mut records: RecordRefs<'a>,
    is_backward: bool,
) -> Box<dyn Iterator<Item = Result<RecordRef<'a>, BatchError>> + 'a> {
    if !is_backward {
        return Box::new(records);
    }
    let mut blocks = vec![records.clone()];
    while records.nth(REVERSED_BLOCK_RECORDS - 1).is_some() {
        blocks.push(records.clone());
    }
    let blocks = blocks.into_iter().rev().map(|block| block.take(REVERSED_BLOCK_RECORDS).collect::<Vec<_>>());
    Box::new(blocks.flat_map(|block| block.into_iter().rev()))
}
