//! Where a batch lies in a segment file, as the store's index records it. Part of the disk format.

use super::segment_id::SegmentId;
use crate::checksum::batch_crc;
use std::ops::Range;

/// A batch of this size is worth a read of its own, so sorting, which regroups small batches by
/// log, skips it.
pub const LARGE_BATCH: u64 = 64 << 10;

/// The position of a batch in a segment, encoded as four big-endian `u32`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Location {
    pub segment: SegmentId,
    pub offset: u32,
    pub length: u32,
    /// The batch's CRC field. A batch does not name its partition, so without this an intact batch
    /// of another log could be mistaken for it.
    pub(super) crc: u32,
}

impl Location {
    /// The encoded length, which distinguishes a location from a batch in the index.
    pub const BYTES: usize = 16;

    /// The location of `batch` when it is stored at byte `offset` of `segment`.
    pub fn of(batch: &[u8], segment: SegmentId, offset: u64) -> Self {
        let length = u32::try_from(batch.len()).expect("a batch's length is an i32");
        Self { segment, offset: 0, length, crc: crc_of(batch) }.moved_to(segment, offset)
    }

    /// The location of a copy.
    pub fn moved_to(self, segment: SegmentId, offset: u64) -> Self {
        let offset = u32::try_from(offset).expect("a segment is full long before, and a request is smaller than 2 GiB");
        Self { segment, offset, ..self }
    }

    /// Whether `batch` has the expected CRC field. One flipped bit in that field is tolerated: the
    /// batch then fails validation, but its header is still useful.
    pub fn has_crc_of(&self, batch: &[u8]) -> bool {
        (self.crc ^ crc_of(batch)).count_ones() <= 1
    }

    /// The batch's place in `read`, the segment's bytes from `position` on. Empty if they are too
    /// short or hold other data there.
    #[inline]
    pub fn find_in(&self, read: &[u8], position: u64) -> Range<usize> {
        let Some(start) = u64::from(self.offset).checked_sub(position) else { return 0..0 };
        let place = start as usize..start as usize + self.length as usize;
        if read.get(place.clone()).is_some_and(|batch| self.has_crc_of(batch)) { place } else { 0..0 }
    }

    /// The batch's byte range in the segment.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.length)
    }

    /// The value in the index.
    pub fn encode(self) -> [u8; Self::BYTES] {
        let fields = [self.segment.0, self.offset, self.length, self.crc];
        fields.into_iter().fold(0, |all, field| all << 32 | u128::from(field)).to_be_bytes()
    }

    /// `None` if the index value is not a location, but a batch or an extent.
    pub fn decode(value: &[u8]) -> Option<Self> {
        let all = u128::from_be_bytes(value.try_into().ok()?);
        let [segment, offset, length, crc] = [96, 64, 32, 0].map(|shift| (all >> shift) as u32);
        Some(Self { segment: SegmentId(segment), offset, length, crc })
    }
}

fn crc_of(batch: &[u8]) -> u32 {
    batch_crc(batch).unwrap_or(0)
}
