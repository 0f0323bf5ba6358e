//! Parses a table block that fails its checksum.
//!
//! RocksDB's unchecked iteration trusts a block's structure: a damaged key hides the keys after it,
//! and a damaged length can crash the node. A data block is a list of entries, the offsets of its
//! restart points (u32 each) and their count (u32, little-endian). An entry is three varints (key
//! bytes shared with the previous entry, other key bytes, value bytes), the other key bytes, and
//! the value. Tables are not compressed (`options`).

use crate::journal::{Location, SegmentId, extent};
use rookery_base::varint;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const KEY_BYTES: usize = 12;
/// A key, with RocksDB's type and sequence number.
const INTERNAL_KEY_BYTES: usize = KEY_BYTES + 8;
/// A deletion and a put.
const ENTRY_TYPES: [u8; 2] = [0, 1];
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
    let bytes = read(directory, error)?;
    let segment = |value| match Location::decode(value) {
        Some(location) => Some(location.segment),
        None => extent::named_segment(extent::corrected(value).as_deref().unwrap_or(value)),
    };
    Some(Block::parse(&bytes)?.entries.into_iter().filter_map(|entry| segment(entry.value)).collect())
}

/// Whether RocksDB can safely read the block that a checksum error refers to.
pub fn is_well_formed(directory: &Path, error: &str) -> bool {
    read(directory, error).is_some_and(|bytes| Block::parse(&bytes).is_some_and(|block| block.is_well_formed()))
}

/// Where the block lies that a checksum error refers to.
pub struct BlockPlace {
    pub table: PathBuf,
    pub offset: u64,
    size: usize,
}

impl BlockPlace {
    pub fn of(directory: &Path, error: &str) -> Option<Self> {
        let (offset, rest) = error.rsplit_once(".sst offset ")?.1.split_once(" size ")?;
        let size = rest.split(',').next()?.parse().ok().filter(|size| *size <= BLOCK_BYTES_MAX)?;
        let table = directory.join(format!("{:06}.sst", table_number(error)?));
        Some(Self { table, offset: offset.parse().ok()?, size })
    }

    /// The block, the byte after it, which names its compression, and `extra` more bytes.
    pub fn read(&self, extra: usize) -> Option<Vec<u8>> {
        let mut block = vec![0; self.size + 1 + extra];
        File::open(&self.table).ok()?.read_exact_at(&mut block, self.offset).ok()?;
        Some(block)
    }
}

fn read(directory: &Path, error: &str) -> Option<Vec<u8>> {
    BlockPlace::of(directory, error)?.read(0)
}

struct Block<'a> {
    entries: Vec<BlockEntry<'a>>,
    restart_points: Vec<usize>,
    /// No flag or compression changes how RocksDB reads it.
    is_plain: bool,
}

struct BlockEntry<'a> {
    position: usize,
    /// The bytes of the key that differ from the previous one.
    key_end: &'a [u8],
    value: &'a [u8],
}

impl<'a> Block<'a> {
    /// Follows only the lengths.
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (compression, block) = bytes.split_last()?;
        let (body, count) = block.split_last_chunk::<4>()?;
        let count = u32::from_le_bytes(*count);
        let entries_end = body.len().checked_sub((count & RESTART_COUNT_MASK) as usize * 4)?;
        let (mut rest, restart_points) = body.split_at(entries_end);
        // The first restart point is at offset 0. Anything else means that the count is wrong.
        if rest.is_empty() || !restart_points.starts_with(&[0; 4]) {
            return None;
        }
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let position = entries_end - rest.len();
            let shared = get_length(&mut rest)?;
            let unshared = get_length(&mut rest)?;
            let value = get_length(&mut rest)?;
            if shared + unshared != INTERNAL_KEY_BYTES {
                return None;
            }
            let (key_end, value) = rest.split_off(..unshared + value)?.split_at(unshared);
            entries.push(BlockEntry { position, key_end, value });
        }
        let restart_points = restart_points.as_chunks().0.iter().map(|at| u32::from_le_bytes(*at) as usize).collect();
        Some(Self { entries, restart_points, is_plain: *compression == 0 && count <= RESTART_COUNT_MASK })
    }

    /// Whether each restart point has a whole key, and the keys are ascending puts or deletions.
    fn is_well_formed(&self) -> bool {
        let mut restart_points = self.restart_points.iter().peekable();
        let mut key = [0; INTERNAL_KEY_BYTES];
        let has_valid_keys = self.entries.iter().all(|entry| {
            restart_points.next_if(|at| **at == entry.position && entry.key_end.len() == INTERNAL_KEY_BYTES);
            let previous = key;
            key[INTERNAL_KEY_BYTES - entry.key_end.len()..].copy_from_slice(entry.key_end);
            previous[..KEY_BYTES] <= key[..KEY_BYTES] && ENTRY_TYPES.contains(&key[KEY_BYTES])
        });
        self.is_plain && has_valid_keys && restart_points.next().is_none()
    }
}

/// Reads a varint of up to three bytes: no length in a block needs more.
fn get_length(input: &mut &[u8]) -> Option<usize> {
    varint::get(input, 3).map(|length| length as usize)
}
