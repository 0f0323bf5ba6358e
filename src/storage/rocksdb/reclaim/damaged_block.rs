//! Finds the segments that a table block points into, although the block fails its checksum.
//!
//! RocksDB's unchecked iteration cannot do that: a damaged key hides the keys after it. This module
//! ignores keys and follows only the lengths. A data block is a list of entries, the offsets of its
//! restart points (u32 each) and their count (u32, little-endian). An entry is three varints (key
//! bytes shared with the previous entry, other key bytes, value bytes), the other key bytes, and
//! the value. Tables are not compressed (`options`).

use crate::journal::{Location, SegmentId};
use rookery_base::varint;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A key, with RocksDB's sequence number and type.
const INTERNAL_KEY_BYTES: usize = 12 + 8;
/// The upper four bits of the count are flags.
const RESTART_COUNT_MASK: u32 = (1 << 28) - 1;
/// Blocks have about 4 KiB.
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// The file number of the table that a file name or an error message of RocksDB names.
pub fn table_number(text: &str) -> Option<u64> {
    text.rsplit_once(".sst")?.0.rsplit('/').next()?.parse().ok()
}

/// The segments named in the block that a checksum error refers to. `None` if the error names no
/// block, or the block is illegible: its entries cannot be told apart.
pub fn segments(directory: &Path, error: &str) -> Option<BTreeSet<SegmentId>> {
    let (offset, rest) = error.rsplit_once(".sst offset ")?.1.split_once(" size ")?;
    let size = rest.split(',').next()?.parse().ok().filter(|size| *size <= BLOCK_BYTES_MAX)?;
    let mut block = vec![0; size];
    let table = File::open(directory.join(format!("{:06}.sst", table_number(error)?))).ok()?;
    table.read_exact_at(&mut block, offset.parse().ok()?).ok()?;
    segments_in(&block)
}

fn segments_in(block: &[u8]) -> Option<BTreeSet<SegmentId>> {
    let (body, count) = block.split_last_chunk::<4>()?;
    let restarts = (u32::from_le_bytes(*count) & RESTART_COUNT_MASK) as usize;
    let (mut entries, restart_points) = body.split_at(body.len().checked_sub(restarts * 4)?);
    // The first restart point is at offset 0. Anything else means that the count is wrong.
    if entries.is_empty() || !restart_points.starts_with(&[0; 4]) {
        return None;
    }
    let mut found = BTreeSet::new();
    while !entries.is_empty() {
        let shared = get_length(&mut entries)?;
        let unshared = get_length(&mut entries)?;
        let value = get_length(&mut entries)?;
        if shared + unshared != INTERNAL_KEY_BYTES {
            return None;
        }
        let entry = entries.split_off(..unshared + value)?;
        found.extend(Location::decode(&entry[unshared..]).map(|location| location.segment));
    }
    Some(found)
}

/// Reads a varint of up to three bytes: no length in a block needs more.
fn get_length(input: &mut &[u8]) -> Option<usize> {
    varint::get(input, 3).map(|length| length as usize)
}
