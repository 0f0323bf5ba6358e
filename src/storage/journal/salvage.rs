//! Checks whether the index changes of a journal record (one commit of the store) can be trusted
//! although its body does not match its CRC.
//!
//! The body is record batches, each with a CRC of its own, followed by the index changes.

use crate::checksum::{self, BATCH_PREFIX, Bit, batch_crc};
use rookery_protocol::checksum::{crc32c, crc32c_append, crc32c_combine};

/// Bytes of a batch up to and including its length field.
pub(super) const LENGTH_END: usize = 12;

/// The body of a record, as it was read.
#[derive(Clone, Copy)]
pub struct Body<'a> {
    pub bytes: &'a [u8],
    /// Where the batches end and the changes begin.
    pub batches_end: usize,
    /// The CRC that the record's header has for it.
    pub crc: u32,
}

impl<'a> Body<'a> {
    pub fn changes(&self) -> &'a [u8] {
        &self.bytes[self.batches_end..]
    }

    /// The one bit that has flipped, and the changes as they were written.
    ///
    /// A torn write can have the syndrome of one bit by chance. So the correction counts only if
    /// every batch matches its own CRC afterwards, and the changes are well-formed.
    pub fn without_flipped_bit(&self, is_well_formed: fn(&[u8]) -> bool) -> Option<(Bit, Vec<u8>)> {
        let bit = checksum::flipped_bit(self.bytes, self.crc)?;
        let mut corrected = self.bytes.to_vec();
        corrected[bit.byte] ^= bit.mask;
        let (batches, changes) = corrected.split_at(self.batches_end);
        (split(batches)?.into_iter().all(matches_its_crc) && is_well_formed(changes)).then(|| (bit, changes.to_vec()))
    }

    /// Whether all damage lies in bytes that the batches' own CRCs cover, so that the changes are
    /// intact. The body's CRC is computed with each batch's CRC field in place of those bytes.
    pub fn has_intact_changes(&self) -> bool {
        let batches = split(&self.bytes[..self.batches_end]);
        let of_batches = batches.and_then(|all| all.into_iter().try_fold(0, append_by_crc_field));
        of_batches.is_some_and(|crc| crc32c_append(crc, self.changes()) == self.crc)
    }
}

/// The CRC of a message whose CRC is `crc`, followed by the batch that its CRC field describes.
/// Reads only the batch's first bytes. `None` if it is too short to have that field.
pub(super) fn append_by_crc_field(crc: u32, batch: &[u8]) -> Option<u32> {
    let field = batch_crc(batch)?;
    Some(crc32c_combine(crc32c_append(crc, &batch[..BATCH_PREFIX]), field, batch.len() - BATCH_PREFIX))
}

/// Whether the bytes are a record batch that matches its CRC.
pub fn matches_its_crc(batch: &[u8]) -> bool {
    batch_crc(batch).is_some_and(|crc| crc == crc32c(&batch[BATCH_PREFIX..]))
}

/// Splits batches by their length fields; `None` if those do not add up.
fn split(mut rest: &[u8]) -> Option<Vec<&[u8]>> {
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let length = LENGTH_END + u32::from_be_bytes(*rest.get(..LENGTH_END)?.last_chunk()?) as usize;
        batches.push(rest.split_off(..length).filter(|batch| batch.len() > BATCH_PREFIX)?);
    }
    Some(batches)
}
