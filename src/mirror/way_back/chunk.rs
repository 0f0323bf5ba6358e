//! Turns committed local records into batches for a *return*, which produces them back to the
//! mirror's source.
//!
//! Records keep their order, key, value, headers, timestamp and codec. Small batches are merged and
//! large ones split. No batch spans a group's offset, so that acknowledgements translate it.

use crate::reader::{BatchReader, Log, decompress, invalid};
use rookery_client::IsolationLevel;
use rookery_protocol::batch::{BatchError, RecordBatch, RecordBatchBuilder, RecordRef};
use rookery_protocol::compression::Compression;
use rookery_replica::Decompressors;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// The most batches in a chunk. Each takes a round trip, and a transaction must not time out.
const BATCHES_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) struct OutgoingBatch {
    /// Transactional, but still without a producer.
    pub batch: RecordBatch,
    /// The local offset after its last record.
    pub local_end: i64,
}

/// One partition's part of a transaction.
#[derive(Default)]
pub(super) struct Chunk {
    pub batches: VecDeque<OutgoingBatch>,
    /// The local offset at which the next chunk starts.
    pub end: i64,
    /// An upper bound on the uncompressed size.
    pub bytes: usize,
    /// Whether the log start has passed offsets that were not returned.
    pub has_skipped: bool,
    /// Whether compaction has removed records, which may have been tombstones.
    pub has_gaps: bool,
}

pub(super) struct ChunkLimits<'a> {
    pub range: Range<i64>,
    pub group_offsets: &'a BTreeSet<i64>,
    /// The source topic's `max.message.bytes`.
    pub message_bytes: usize,
    /// Exceeded by at most one record.
    pub bytes: usize,
}

/// A batch that can still take records.
struct Draft {
    builder: RecordBatchBuilder,
    compression: Compression,
    local_end: i64,
}

/// Reads the next chunk of `limits.range`.
pub(super) async fn read(
    log: &dyn Log,
    decompressors: &Decompressors,
    limits: &ChunkLimits<'_>,
) -> Result<Chunk, String> {
    // Compression can enlarge its input: snappy by up to a sixth.
    let batch_bytes = limits.message_bytes.min(BATCH_BYTES_MAX) / 4 * 3;
    let mut reader = BatchReader::new(log, limits.range.clone(), IsolationLevel::ReadCommitted);
    let mut chunk = Chunk { end: limits.range.end, ..Chunk::default() };
    let mut drafts: Vec<Draft> = Vec::new();
    let mut position = limits.range.start;
    'log: loop {
        let read = reader.next().await?;
        chunk.has_skipped |= reader.log_start > position && position < limits.range.end;
        let Some(read) = read else { break };
        let offsets = position.max(reader.log_start)..limits.range.end;
        position = read.batch.next_offset();
        if !read.is_visible {
            continue;
        }
        let header = read.batch.header();
        let compression = header.compression().map_err(|error| invalid(header.base_offset, &error))?;
        let plain = decompress(decompressors, &read.batch).await?;
        for record in read.batch.walk(&plain) {
            let record = record.map_err(|error| invalid(header.base_offset, &error))?;
            let offset = record.offset(header);
            if !offsets.contains(&offset) {
                continue;
            }
            let size = size_bound(&record);
            let fits = drafts.last().is_some_and(|draft| {
                draft.compression == compression
                    && draft.builder.plain_size() + size <= batch_bytes
                    && limits.group_offsets.range(draft.local_end..).next().is_none_or(|group| *group > offset)
            });
            if chunk.bytes > limits.bytes || (!fits && drafts.len() == BATCHES_MAX) {
                chunk.end = offset;
                break 'log;
            }
            let mut draft = drafts.pop_if(|_| fits).unwrap_or_else(|| {
                let builder = RecordBatchBuilder::new().compression(compression).transactional(true);
                Draft { builder, compression, local_end: offset }
            });
            let headers: Vec<_> = record.headers.collect();
            draft.builder.push(record.timestamp(header), record.key, record.value, &headers);
            draft.local_end = offset + 1;
            drafts.push(draft);
            chunk.bytes += size;
        }
    }
    chunk.has_gaps = reader.has_gaps;
    for Draft { builder, local_end, .. } in drafts {
        let built = decompressors.run(move |_| builder.build(), BatchError::is_beyond_limit).await;
        let batch = built.ok_or("the node is stopping")?.map_err(|error| error.to_string())?;
        chunk.batches.push_back(OutgoingBatch { batch, local_end });
    }
    Ok(chunk)
}

/// The encoded size of a record if every varint has its greatest length.
fn size_bound(record: &RecordRef<'_>) -> usize {
    let length = |bytes: Option<&[u8]>| 5 + bytes.map_or(0, <[u8]>::len);
    let headers: usize = record.headers.map(|(name, value)| 5 + name.len() + length(value)).sum();
    26 + length(record.key) + length(record.value) + headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::test_log::TestLog;
    use rookery_protocol::batch::Record;
    use rookery_protocol::messages::fetch::AbortedTransaction;

    fn shape(chunk: &Chunk) -> Vec<(i32, i64)> {
        chunk.batches.iter().map(|outgoing| (outgoing.batch.header().records_count, outgoing.local_end)).collect()
    }

    #[tokio::test]
    async fn committed_records_are_merged_and_cut_at_group_offsets() {
        let aborted = vec![AbortedTransaction { producer_id: 2, first_offset: 3 }];
        let log = TestLog { aborted, ..TestLog::parse("1:a=1,b=1 1:commit 2:x=1 c=1,d,e=1,f=1", 0) };
        let limits = ChunkLimits { range: 1..7, group_offsets: &BTreeSet::from([5]), message_bytes: 999, bytes: 999 };
        let chunk = read(&log, &Decompressors::default(), &limits).await.unwrap();
        assert_eq!((shape(&chunk), chunk.end, chunk.has_skipped), (vec![(2, 5), (2, 7)], 7, false));
        let copy = chunk.batches[1].batch.records(999).unwrap().next().unwrap().unwrap();
        let original = log.batches[3].records(999).unwrap().nth(1).unwrap().unwrap();
        assert_eq!(Record { offset: 5, ..copy }, original);
    }

    #[tokio::test]
    async fn deleted_records_are_skipped_and_both_size_limits_hold() {
        let log = TestLog { start: 1, ..TestLog::parse("a=1,b=1,c=1,d=1", 0) };
        let limits = ChunkLimits { range: 0..4, group_offsets: &BTreeSet::new(), message_bytes: 100, bytes: 60 };
        let chunk = read(&log, &Decompressors::default(), &limits).await.unwrap();
        assert_eq!((shape(&chunk), chunk.end, chunk.has_skipped), (vec![(1, 2), (1, 3)], 3, true));
    }
}
