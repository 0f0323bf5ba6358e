//! Aligns the batches of a mirrored partition and of its source by offset, for their comparison.

use super::{Logs, Side};
use crate::fetcher::has_new_header;
use crate::reader::{BatchReader, ReadBatch, decompress, invalid, is_complete};
use rookery_client::IsolationLevel;
use rookery_protocol::batch::{HEADER_BYTES, RecordBatch, RecordBatchHeader};
use rookery_replica::Decompressors;
use std::ops::Range;

pub(crate) enum Pair {
    /// The same batch. Unless `is_identical`, a cleaner has rewritten it on at least one side.
    Same { source: ReadBatch, local: ReadBatch, is_identical: bool },
    /// The other log has a gap here, above its log start.
    Only(Side, ReadBatch),
    /// A difference that compaction cannot cause.
    Conflict { offset: i64 },
}

pub(crate) struct Pairs<'a> {
    pub source: BatchReader<'a>,
    pub local: BatchReader<'a>,
    source_ahead: Option<ReadBatch>,
    local_ahead: Option<ReadBatch>,
    decompressors: &'a Decompressors,
}

impl<'a> Pairs<'a> {
    pub fn new(logs: Logs<'a>, range: Range<i64>, isolation: IsolationLevel) -> Self {
        Self {
            source: BatchReader::new(logs.source, range.clone(), isolation),
            local: BatchReader::new(logs.local, range, isolation),
            source_ahead: None,
            local_ahead: None,
            decompressors: logs.decompressors,
        }
    }

    pub async fn next(&mut self) -> Result<Option<Pair>, String> {
        loop {
            if self.source_ahead.is_none() {
                self.source_ahead = self.source.next().await.map_err(|error| Side::Source.failed(&error))?;
            }
            if self.local_ahead.is_none() {
                self.local_ahead = self.local.next().await.map_err(|error| Side::Local.failed(&error))?;
            }
            let (side, read) = match (self.source_ahead.take(), self.local_ahead.take()) {
                (None, None) => return Ok(None),
                (Some(source), None) => (Side::Source, source),
                (None, Some(local)) => (Side::Local, local),
                (Some(source), Some(local)) if source.batch.next_offset() <= local.batch.base_offset() => {
                    self.local_ahead = Some(local);
                    (Side::Source, source)
                }
                (Some(source), Some(local)) if local.batch.next_offset() <= source.batch.base_offset() => {
                    self.source_ahead = Some(source);
                    (Side::Local, local)
                }
                (Some(source), Some(local)) => return overlapping(self.decompressors, source, local).await.map(Some),
            };
            if read.batch.next_offset() > self.source.log_start.max(self.local.log_start) {
                return Ok(Some(Pair::Only(side, read)));
            }
        }
    }
}

/// Compares two batches whose offsets overlap.
async fn overlapping(decompressors: &Decompressors, source: ReadBatch, local: ReadBatch) -> Result<Pair, String> {
    let (left, right) = (&source.batch, &local.batch);
    if without_epoch(left) == without_epoch(right) {
        return Ok(Pair::Same { source, local, is_identical: true });
    }
    let first_offset = left.base_offset().min(right.base_offset());
    if origin(left.header()) != origin(right.header()) {
        return Ok(Pair::Conflict { offset: first_offset });
    }
    let left_plain = decompress(decompressors, left).await?;
    let right_plain = decompress(decompressors, right).await?;
    let mut others = right.walk(&right_plain).map_while(Result::ok).peekable();
    for record in left.walk(&left_plain) {
        let record = record.map_err(|error| invalid(first_offset, &error))?;
        while others.next_if(|other| other.offset_delta < record.offset_delta).is_some() {}
        if let Some(other) = others.next_if(|other| other.offset_delta == record.offset_delta)
            && ((record.key, record.value) != (other.key, other.value)
                || record.timestamp(left.header()) != other.timestamp(right.header())
                || !Iterator::eq(record.headers, other.headers))
        {
            return Ok(Pair::Conflict { offset: record.offset(left.header()) });
        }
    }
    // The common records are equal. Only a cleaner explains that the bytes are not.
    if !is_complete(left) || !is_complete(right) || has_new_header(left.header(), right.header()) {
        Ok(Pair::Same { source, local, is_identical: false })
    } else {
        Ok(Pair::Conflict { offset: first_offset })
    }
}

fn without_epoch(batch: &RecordBatch) -> (RecordBatchHeader, &[u8]) {
    (RecordBatchHeader { partition_leader_epoch: 0, ..*batch.header() }, &batch.bytes()[HEADER_BYTES..])
}

/// The header fields that compaction keeps.
fn origin(header: &RecordBatchHeader) -> impl PartialEq + use<> {
    let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
    (header.base_offset, header.last_offset_delta, producer, header.is_control())
}
