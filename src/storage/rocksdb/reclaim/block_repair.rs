//! Corrects one flipped bit in a block or its checksum, in the table's file.
//!
//! Evidence: with that bit flipped back, the block matches its checksum. Other damage is left as it
//! is, because nothing can prove that the block's keys are intact.
//!
//! A block ends with a byte that names its compression, and a checksum (u32, little-endian) to
//! which RocksDB adds a number that depends on the block's place. The error message has the stored
//! checksum without that number.

use super::jobs::Job;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::rocksdb::damaged_block::BlockPlace;
use crate::rocksdb::ffi::tables::block_checksum;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The search for a flipped bit takes quadratic time: about a second for this size.
const SEARCHED_BYTES_MAX: usize = 32 << 10;

/// What one job has tried. RocksDB's message identifies a block and its content.
pub(super) struct BlockRepair {
    /// Blocks that have more than one flipped bit.
    searched: BTreeSet<Arc<str>>,
    restored: BTreeSet<Arc<str>>,
}

/// A block whose bytes on disk are those that RocksDB has rejected.
struct RejectedBlock {
    place: BlockPlace,
    /// With the compression byte.
    bytes: Vec<u8>,
    /// The checksum of the original bytes.
    expected: u32,
    /// The checksum field as it is, and as the present bytes would need it.
    field: u32,
    matching_field: u32,
}

impl BlockRepair {
    /// An earlier job has searched the block of `searched` for a flipped bit.
    pub fn new(searched: Option<Arc<str>>) -> Self {
        Self { searched: searched.into_iter().collect(), restored: BTreeSet::new() }
    }

    pub fn has_restored(&self) -> bool {
        !self.restored.is_empty()
    }

    /// Returns whether the block that an error names can now be read. **Blocks.**
    pub fn restore(&mut self, job: &Job, what: &Arc<str>) -> Result<bool, StorageError> {
        // The same error after a repair means that the disk did not keep it.
        let Some(mut block) = RejectedBlock::read(job, what).filter(|_| !self.restored.contains(what)) else {
            return Ok(false);
        };
        let is_new = self.searched.insert(what.clone());
        let (at, bytes) = if (block.field ^ block.matching_field).is_power_of_two() {
            (block.bytes.len(), block.matching_field.to_le_bytes().into())
        } else if let Some(at) = is_new.then(|| block.correct_bit()).flatten() {
            (at, vec![block.bytes[at]])
        } else {
            return Ok(false);
        };
        let file = File::options().write(true).open(&block.place.table).map_err(io_error)?;
        file.write_all_at(&bytes, block.place.offset + at as u64).and_then(|()| file.sync_data()).map_err(io_error)?;
        tracing::warn!(family = job.family, %what, "restored a damaged block of the index; check the disk");
        self.restored.insert(what.clone());
        Ok(true)
    }
}

impl RejectedBlock {
    fn read(job: &Job, what: &str) -> Option<Self> {
        let number_before = |text: &str| what.split_once(text)?.0.rsplit(' ').next()?.parse::<u32>().ok();
        let expected = number_before(", computed = ")?;
        let computed = number_before(", type = ")?;
        let place = BlockPlace::of(job.engine.index.path(), what)?;
        let mut bytes = place.read(size_of::<u32>())?;
        let field = u32::from_le_bytes(*bytes.last_chunk()?);
        bytes.truncate(bytes.len() - size_of::<u32>());
        let matching_field = field.wrapping_sub(expected).wrapping_add(computed);
        (block_checksum(&bytes) == computed).then_some(Self { place, bytes, expected, field, matching_field })
    }

    /// Flips the bit that gives the expected checksum, and returns the position of its byte.
    fn correct_bit(&mut self) -> Option<usize> {
        if self.bytes.len() > SEARCHED_BYTES_MAX {
            return None;
        }
        for at in 0..self.bytes.len() {
            for bit in 0..8 {
                self.bytes[at] ^= 1 << bit;
                if block_checksum(&self.bytes) == self.expected {
                    return Some(at);
                }
                self.bytes[at] ^= 1 << bit;
            }
            crate::yield_cpu();
        }
        None
    }
}
