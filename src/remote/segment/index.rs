//! A segment's index: *extents*, which each locate a run of batches as in the local store, with
//! timestamps and aborted transactions.
//!
//! ```text
//! "RSI" 01 | number of extents u32 | extents | aborted transactions
//! extent:      leader epoch i32 | max timestamp i64 | length u32 | see `rookery_storage::extent`
//! transaction: marker offset i64 | see `AbortedTransaction::encode`
//! ```
//!
//! Numbers are big-endian. The batches of an extent have one leader epoch, which is stored here
//! because a batch's CRC does not cover it. Extents stay encoded in memory.

use super::SegmentEntry;
use bytes::{Buf, BufMut, Bytes};
use rookery_protocol::batch::{RecordBatch, RecordBatchHeader};
use rookery_protocol::compression::DecompressionLimits;
use rookery_storage::AbortedTransaction;
use rookery_storage::extent::{self, LocatedBatch};
use std::ops::{ControlFlow, Range};

const TAG: &[u8] = b"RSI\x01";
const ABORTED_VALUE_BYTES: usize = 24;
/// Limits the search for a timestamp that a header lacks.
const PLAIN_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct Index {
    pub extents: Vec<IndexedExtent>,
    aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Debug)]
pub(crate) struct IndexedExtent {
    /// Contains the last offset of each batch.
    pub offsets: Range<i64>,
    pub max_timestamp: i64,
    leader_epoch: i32,
    table: Vec<u8>,
}

impl IndexedExtent {
    fn new(batches: &[LocatedBatch], leader_epoch: i32, max_timestamp: i64) -> Self {
        let offsets = batches[0].last_offset..batches[batches.len() - 1].last_offset + 1;
        Self { offsets, max_timestamp, leader_epoch, table: extent::encode(batches) }
    }

    fn located(&self, offsets: &Range<i64>) -> Vec<LocatedBatch> {
        let batches = extent::decode(&self.table).expect("the table is the output of `encode`");
        let rest = extent::starting_at(&batches, offsets.start);
        rest.iter().take_while(|batch| batch.last_offset < offsets.end).copied().collect()
    }
}

impl Index {
    pub fn of(offsets: &Range<i64>, batches: &[Bytes], mut aborted: Vec<AbortedTransaction>) -> Result<Self, String> {
        let mut extents = Vec::new();
        let mut current_extent: Vec<LocatedBatch> = Vec::new();
        let mut leader_epoch = 0;
        let mut max_timestamp = -1;
        let mut position = 0;
        let mut rest = offsets.clone();
        for batch in batches {
            rookery_storage::yield_cpu();
            let header = RecordBatchHeader::parse(batch).map_err(|error| error.to_string())?;
            let located = LocatedBatch::in_object(batch, header.last_offset(), position);
            if !rest.contains(&located.last_offset) {
                return Err(format!("a batch ends at offset {}, outside {rest:?}", located.last_offset));
            }
            let has_new_epoch = header.partition_leader_epoch != leader_epoch;
            if !current_extent.is_empty() && (has_new_epoch || !extent::can_join(&current_extent, &[located])) {
                extents.push(IndexedExtent::new(&current_extent, leader_epoch, max_timestamp));
                current_extent.clear();
                max_timestamp = -1;
            }
            current_extent.push(located);
            leader_epoch = header.partition_leader_epoch;
            max_timestamp = max_timestamp_of(batch).max(max_timestamp);
            position = located.location.range().end;
            rest.start = header.next_offset();
        }
        if !current_extent.is_empty() {
            extents.push(IndexedExtent::new(&current_extent, leader_epoch, max_timestamp));
        }
        deduplicate(&mut aborted);
        Ok(Self { extents, aborted })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = TAG.to_vec();
        out.put_u32(self.extents.len() as u32);
        for extent in &self.extents {
            out.put_i32(extent.leader_epoch);
            out.put_i64(extent.max_timestamp);
            out.put_u32(extent.table.len() as u32);
            out.put_slice(&extent.table);
        }
        for aborted in &self.aborted {
            out.put_i64(aborted.marker_offset);
            out.put_slice(&aborted.encode());
        }
        out
    }

    pub fn decode(entry: &SegmentEntry, part: &[u8]) -> Result<Self, String> {
        entry.index.check(part, "index")?;
        let body = part.strip_prefix(TAG).ok_or("the index has an unsupported version")?;
        Self::parse(entry, body).ok_or_else(|| "the index is malformed".into())
    }

    /// Decodes an index. `None` unless the batches ascend within the entry's offsets, and fill
    /// exactly its bytes.
    fn parse(entry: &SegmentEntry, mut body: &[u8]) -> Option<Self> {
        let mut index = Self { extents: Vec::new(), aborted: Vec::new() };
        let mut rest = entry.start..entry.end;
        let mut position = 0;
        for _ in 0..body.try_get_u32().ok()? {
            let leader_epoch = body.try_get_i32().ok()?;
            let max_timestamp = body.try_get_i64().ok()?;
            let length = body.try_get_u32().ok()? as usize;
            let batches = extent::decode(body.split_off(..length)?)?;
            for batch in &batches {
                (rest.contains(&batch.last_offset) && batch.location.range().start == position).then_some(())?;
                rest.start = batch.last_offset + 1;
                position = batch.location.range().end;
            }
            index.extents.push(IndexedExtent::new(&batches, leader_epoch, max_timestamp));
        }
        while !body.is_empty() {
            let marker_offset = body.try_get_i64().ok()?;
            index.aborted.push(AbortedTransaction::decode(marker_offset, body.split_off(..ABORTED_VALUE_BYTES)?)?);
        }
        (position == entry.bytes).then_some(index)
    }

    /// The first batches that end within `offsets` and fit `max_bytes`; at least one, if any.
    pub fn span(&self, mut offsets: Range<i64>, max_bytes: u64) -> Span {
        let mut bytes = 0..0;
        let mut extents = Vec::new();
        let first = self.extents.partition_point(|extent| extent.offsets.end <= offsets.start);
        let mut taken_end = offsets.start;
        for extent in &self.extents[first..] {
            if extent.offsets.start >= offsets.end {
                break;
            }
            extents.push(extent.clone());
            for batch in extent.located(&offsets) {
                let place = batch.location.range();
                if taken_end == offsets.start {
                    bytes.start = place.start;
                } else if place.end - bytes.start > max_bytes {
                    offsets.end = taken_end;
                    break;
                }
                bytes.end = place.end;
                taken_end = batch.last_offset + 1;
            }
        }
        Span { aborted: overlapping(&self.aborted, offsets.clone()).collect(), offsets, bytes, extents }
    }
}

/// Consecutive batches of a segment, with all that is needed to verify and serve them.
pub(crate) struct Span {
    /// The span has every batch whose last offset is in this range.
    pub offsets: Range<i64>,
    /// Their place in the object.
    pub bytes: Range<u64>,
    pub aborted: Vec<AbortedTransaction>,
    extents: Vec<IndexedExtent>,
}

impl Span {
    /// The last offset of each batch, and the verified batch or its damage. `data` has the object's
    /// bytes from `position` on.
    pub fn batches(&self, data: &Bytes, position: u64) -> impl Iterator<Item = (i64, Result<Bytes, String>)> {
        self.extents.iter().flat_map(move |indexed| {
            indexed.located(&self.offsets).into_iter().map(move |LocatedBatch { last_offset, location }| {
                let batch = data.slice(location.find_in(data, position));
                let checked = match extent::checked_batch(&batch, last_offset) {
                    Ok(header) if header.partition_leader_epoch == indexed.leader_epoch => Ok(batch),
                    Ok(_) => Err("its leader epoch does not match the index".to_owned()),
                    Err(_) if batch.is_empty() => Err("its CRC does not match the index".to_owned()),
                    Err(reason) => Err(reason),
                };
                (
                    last_offset,
                    checked.map_err(|reason| format!("the batch that ends at offset {last_offset}: {reason}")),
                )
            })
        })
    }
}

/// Reads the records if the header has no max timestamp, which release 0.1.0 allowed. **Blocks.**
pub(crate) fn max_timestamp_of(batch: &Bytes) -> i64 {
    let Ok(batch) = RecordBatch::parse(batch.clone()) else { return -1 };
    let header = batch.header();
    let mut highest = header.max_timestamp;
    if highest >= header.record_timestamp(0) {
        return highest;
    }
    let scanned = batch.scan_records(DecompressionLimits::of(PLAIN_BYTES_MAX), |record| {
        highest = highest.max(header.record_timestamp(record.timestamp_delta));
        ControlFlow::Continue(())
    });
    if scanned.is_ok() { highest } else { highest.max(header.base_timestamp) }
}

/// The transactions that overlap `offsets`. `aborted` is sorted by marker offset.
pub(crate) fn overlapping(
    aborted: &[AbortedTransaction],
    offsets: Range<i64>,
) -> impl Iterator<Item = AbortedTransaction> {
    let first = aborted.partition_point(|aborted| aborted.marker_offset < offsets.start);
    aborted[first..].iter().copied().filter(move |aborted| aborted.first_offset < offsets.end)
}

/// Sorts by marker offset. Each segment that a transaction overlaps lists it, so there are repeats.
pub(crate) fn deduplicate(aborted: &mut Vec<AbortedTransaction>) {
    aborted.sort_by_key(|aborted| (aborted.marker_offset, aborted.first_offset));
    aborted.dedup_by_key(|aborted| (aborted.marker_offset, aborted.first_offset));
}
