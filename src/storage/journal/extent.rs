//! An *extent*: one value of the store's index that locates many consecutive batches of one log in
//! a segment file. Part of the disk format.
//!
//! ```text
//! ff 45 58 01 | segment u32 | entries | CRC-32C of all preceding bytes u32
//! entry: last offset minus the previous | 2 × length, plus 1 if a gap follows | [gap] | CRC u32
//! ```
//!
//! Fixed-size numbers are big-endian, and the others are varints. The gap is the distance in the
//! file from the end of the previous batch, or from the start. The key has the last batch's last
//! offset. No batch begins with the tag, because base offsets are not negative.
//!
//! The table takes about 7 bytes per batch. It is in the index and not in the file, so splitting an
//! extent needs no file, and damage to a file never affects more than the batches that it hits.
//!
//! Segments in the bucket are indexed by extents too. Both tiers read a batch in the same steps:
//! [`starting_at`], `Location::find_in` and [`checked_batch`].

use super::location::Location;
use super::segment_id::SegmentId;
use crate::batch_header;
use bytes::{Buf, Bytes};
use rookery_base::varint;
use rookery_protocol::batch::RecordBatchHeader;
use rookery_protocol::checksum::crc32c;
use smallvec::SmallVec;

const TAG: [u8; 4] = *b"\xffEX\x01";
/// The most batches in one extent. Every read of an extent decodes its whole table.
const BATCHES_MAX: usize = 1024;
/// The most bytes of its segment that an extent spans.
const BYTES_MAX: u64 = 1 << 20;

/// A batch in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocatedBatch {
    pub last_offset: i64,
    pub location: Location,
}

impl LocatedBatch {
    /// A batch at byte `position` of an object in the bucket, which has no segment number.
    pub fn in_object(batch: &[u8], last_offset: i64, position: u64) -> Self {
        Self { last_offset, location: Location::of(batch, SegmentId(0), position) }
    }
}

/// Ascending by offset and by position, all in one segment, and never empty.
pub type Extent = SmallVec<LocatedBatch, 1>;

/// Whether an index value claims to be an extent.
pub fn is_extent(value: &[u8]) -> bool {
    value.len() > Location::BYTES && value.starts_with(&TAG)
}

/// The batches that the index entry at `last_offset` locates. `None` if the value is itself a
/// batch, or a damaged extent.
pub fn located(last_offset: i64, value: &[u8]) -> Option<Extent> {
    match Location::decode(value) {
        Some(location) => Some(SmallVec::from([LocatedBatch { last_offset, location }])),
        None => decode(value).filter(|batches| batches[batches.len() - 1].last_offset == last_offset),
    }
}

/// The batches that end at or above `offset`.
#[inline]
pub fn starting_at(batches: &[LocatedBatch], offset: i64) -> &[LocatedBatch] {
    &batches[batches.partition_point(|batch| batch.last_offset < offset)..]
}

/// Checks a stored batch against its CRC and its indexed offset. The error describes the damage.
/// The caller checks the leader epoch, which neither of them covers.
#[inline]
pub fn checked_batch(batch: &Bytes, last_offset: i64) -> Result<RecordBatchHeader, String> {
    let header = batch_header::checked(batch).map_err(|error| error.to_string())?;
    if header.last_offset() == last_offset { Ok(header) } else { Err("its offsets do not match its key".into()) }
}

/// Whether the batches of `next` may be added to `extent`. Neither is empty.
pub fn can_join(extent: &[LocatedBatch], next: &[LocatedBatch]) -> bool {
    let last = extent[extent.len() - 1];
    last.last_offset < next[0].last_offset
        && last.location.segment == next[0].location.segment
        && last.location.range().end <= next[0].location.range().start
        && extent.len() + next.len() <= BATCHES_MAX
        && next[next.len() - 1].location.range().end - extent[0].location.range().start <= BYTES_MAX
}

/// The total size of the batches.
pub fn bytes_of(batches: &[LocatedBatch]) -> u64 {
    batches.iter().map(|batch| u64::from(batch.location.length)).sum()
}

pub fn encode(batches: &[LocatedBatch]) -> Vec<u8> {
    let mut value = Vec::with_capacity(32 + 8 * batches.len());
    value.extend(TAG);
    value.extend(batches[0].location.segment.0.to_be_bytes());
    let mut previous_offset = 0;
    let mut previous_end = 0;
    for &LocatedBatch { last_offset, location } in batches {
        let gap = location.range().start - previous_end;
        varint::put(&mut value, (last_offset - previous_offset).cast_unsigned());
        varint::put(&mut value, u64::from(location.length) << 1 | u64::from(gap > 0));
        if gap > 0 {
            varint::put(&mut value, gap);
        }
        value.extend(location.crc.to_be_bytes());
        previous_offset = last_offset;
        previous_end = location.range().end;
    }
    value.extend(crc32c(&value).to_be_bytes());
    value
}

/// `None` unless the value is an intact extent.
pub fn decode(value: &[u8]) -> Option<Extent> {
    let (body, crc) = value.split_last_chunk()?;
    let mut rest = body.strip_prefix(&TAG).filter(|_| crc32c(body) == u32::from_be_bytes(*crc))?;
    let segment = SegmentId(rest.try_get_u32().ok()?);
    let mut batches = Vec::with_capacity(rest.len() / 6);
    let mut last_offset = 0_i64;
    let mut end = 0;
    while batches.is_empty() || !rest.is_empty() {
        last_offset = last_offset.checked_add_unsigned(varint::get(&mut rest, 9)?)?;
        let length_and_flag = varint::get(&mut rest, 5)?;
        let gap = if length_and_flag & 1 == 1 { varint::get(&mut rest, 5)? } else { 0 };
        let offset = u32::try_from(end + gap).ok()?;
        let length = u32::try_from(length_and_flag >> 1).ok()?;
        let location = Location { segment, offset, length, crc: rest.try_get_u32().ok()? };
        end = location.range().end;
        batches.push(LocatedBatch { last_offset, location });
    }
    Some(batches.into())
}

/// The segment of what looks like an extent, even a damaged one.
pub fn named_segment(value: &[u8]) -> Option<SegmentId> {
    let has_tag =
        value.len() > Location::BYTES && TAG.iter().zip(value).filter(|(tag, found)| tag != found).count() <= 1;
    has_tag.then(|| SegmentId((&value[TAG.len()..]).get_u32()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extent_has_its_documented_bytes_and_any_damage_is_detected() {
        let batches = [(300, 8, 70), (301, 78, 61), (305, 140, 61)].map(|(last_offset, offset, length)| LocatedBatch {
            last_offset,
            location: Location { segment: SegmentId(3), offset, length, crc: 0x6162_6364 },
        });
        let value = encode(&batches);
        assert!(value.starts_with(b"\xffEX\x01\0\0\0\x03\xac\x02\x8d\x01\x08abcd\x01\x7aabcd\x04\x7b\x01abcd"));
        assert_eq!(located(305, &value).unwrap()[..], batches);
        assert_eq!(located(304, &value), None);
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None);
            assert_eq!(decode(&value[..bit / 8]), None);
        }
    }
}
