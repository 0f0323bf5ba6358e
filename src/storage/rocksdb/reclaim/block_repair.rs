//! Restores a block that fails its checksum, in its table's file.
//!
//! | damage | evidence | change |
//! |---|---|---|
//! | one flipped bit, in any block or its checksum | with that bit flipped back, the block matches its checksum | that bit |
//! | within one batch or extent that has been replaced or deleted | all keys and lengths are well formed, and that value alone fails its own CRC | the block gets the checksum of its present bytes |
//!
//! One stretch of damage cannot reach beyond a value without destroying the lengths next to it. So
//! in the second case, the other entries are intact, and no read returns the damaged one.
//!
//! A block ends with a byte that names its compression, and a checksum (u32, little-endian) to
//! which RocksDB adds a number that depends on the block's place. The error message has the stored
//! checksum without that number.

use super::jobs::Job;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::{Location, extent};
use crate::log_class::LogClass;
use crate::rocksdb::damaged_block::{self, BlockPlace, StoredValue};
use crate::rocksdb::ffi::tables::block_checksum;
use bytes::Bytes;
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
        let (at, bytes) = if let Some(at) = is_new.then(|| block.correct_bit()).flatten() {
            (at, vec![block.bytes[at]])
        } else if (block.field ^ block.matching_field).is_power_of_two() || has_one_replaced_value(job, &block.bytes)? {
            (block.bytes.len(), block.matching_field.to_le_bytes().into())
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

/// Whether a block has exactly one damaged value, whose key a newer table decides.
fn has_one_replaced_value(job: &Job, block: &[u8]) -> Result<bool, StorageError> {
    let holds_batches = LogClass::ALL.iter().any(|class| class.column_family() == job.family);
    let Some(values) = damaged_block::values(block).filter(|_| holds_batches) else { return Ok(false) };
    let db = job.engine.index.current()?;
    let [damaged] = Vec::from_iter(values.iter().filter(|stored| !is_intact(stored)))[..] else { return Ok(false) };
    // With a larger sequence number, it would prevail over its replacement. A lookup that succeeds
    // has ended before this block.
    let is_replaced = damaged.sequence <= db.latest_sequence_number()
        && db.get_pinned_cf(&job.engine.index.family(job.family), damaged.key).is_ok();
    if is_replaced {
        // No crash may undo the replacement.
        let _synced = job.sync_commits()?;
        job.engine.checkpoint()?;
    }
    Ok(is_replaced)
}

/// A location has no CRC of its own. Each read checks it against its batch.
fn is_intact(stored: &StoredValue<'_>) -> bool {
    let [_, _, _, _, offset @ ..] = stored.key;
    let last_offset = i64::from_be_bytes(offset);
    stored.value.len() == Location::BYTES
        || extent::located(last_offset, stored.value).is_some()
        || extent::checked_batch(&Bytes::copy_from_slice(stored.value), last_offset).is_ok()
}
