//! Corrects one flipped bit in a block of a RocksDB table or in its checksum, in the table's file.
//!
//! Evidence: with that bit flipped back, the block matches its checksum. Other damage is left as it
//! is, because nothing can prove that the block's keys are intact.
//!
//! A block ends with a byte that names its compression, and a checksum (u32, little-endian) to
//! which RocksDB adds a number that depends on the block's place. The error message has the stored
//! checksum without that number. So the message identifies both the block and its content.

use super::errors::table_number;
use super::ffi::tables::block_checksum;
use crate::error::StorageError;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The largest block that is searched. The search for a flipped bit takes quadratic time: about 30
/// ms for 4 KiB, and a second for this.
const SEARCHED_BYTES_MAX: usize = 32 << 10;
/// Bounds the memory for a block that an error names.
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// The number of failed searches that are remembered.
const FAILED_MAX: usize = 1024;

/// Corrects the tables of one database.
pub struct BlockRepair {
    directory: PathBuf,
    /// The errors of blocks with more than one flipped bit, newest first. Held during a search and
    /// its write. The commit thread may wait for it, so a search does not yield the CPU.
    failed: Mutex<VecDeque<Arc<str>>>,
    /// The number of writes to tables. It changes only under `failed`.
    corrections: AtomicU64,
}

/// Decides whether one read is repeated.
pub struct Retry<'a> {
    repair: &'a BlockRepair,
    /// The value of `corrections` before the last attempt.
    corrections_seen: u64,
    /// The errors that this read has corrected.
    corrected: Vec<Arc<str>>,
}

impl BlockRepair {
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), failed: Mutex::default(), corrections: AtomicU64::new(0) }
    }

    /// Runs `query`, and repeats it after each correction of a block that stopped it. **Blocks.**
    pub fn read<T>(&self, mut query: impl FnMut() -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut retry = self.begin_read();
        loop {
            match query() {
                Err(StorageError::Corrupt(what)) if retry.corrects(&what) => {}
                result => return result,
            }
        }
    }

    /// For a read that cannot use [`read`](Self::read). Call this before its first attempt.
    pub fn begin_read(&self) -> Retry<'_> {
        Retry { repair: self, corrections_seen: self.corrections(), corrected: Vec::new() }
    }

    pub fn corrections(&self) -> u64 {
        self.corrections.load(Ordering::Acquire)
    }
}

impl Retry<'_> {
    /// Returns whether the read that failed with the message `what` should be repeated. **Blocks.**
    pub fn corrects(&mut self, what: &Arc<str>) -> bool {
        let Some(block) = RejectedBlock::of(&self.repair.directory, what) else { return false };
        let mut failed = self.repair.failed.lock();
        if failed.contains(what) {
            return false;
        }
        // After another thread's correction, the message may no longer describe the file.
        if self.corrections_seen == self.repair.corrections() {
            let Some(stored) = block.read() else { return false };
            // The same error after a correction means that the disk did not keep it.
            let is_new = !self.corrected.contains(what);
            let Some((position, byte)) = is_new.then(|| block.search(stored)).flatten() else {
                failed.truncate(FAILED_MAX - 1);
                failed.push_front(what.clone());
                return false;
            };
            let written = block.write(position, byte);
            self.repair.corrections.fetch_add(1, Ordering::Release);
            if let Err(error) = written {
                tracing::warn!(%what, %error, "failed to restore a damaged block of the index");
                failed.truncate(FAILED_MAX - 1);
                failed.push_front(what.clone());
                return false;
            }
            tracing::warn!(%what, "restored a damaged block of the index; check the disk");
            metrics::counter!("rookery_storage_damage_found_total").increment(1);
            self.corrected.push(what.clone());
        }
        self.corrections_seen = self.repair.corrections();
        true
    }
}

/// The block that a checksum error names.
struct RejectedBlock {
    table: PathBuf,
    offset: u64,
    /// With the compression byte.
    size: usize,
    /// The checksum of the original bytes, unless the checksum itself is damaged.
    expected: u32,
    /// The checksum of the bytes that RocksDB has read.
    computed: u32,
}

impl RejectedBlock {
    fn of(directory: &Path, what: &str) -> Option<Self> {
        let number_before = |text: &str| what.split_once(text)?.0.rsplit(' ').next()?.parse::<u32>().ok();
        let (offset, rest) = what.rsplit_once(".sst offset ")?.1.split_once(" size ")?;
        let size: usize = rest.split(',').next()?.parse().ok().filter(|size| *size <= BLOCK_BYTES_MAX)?;
        Some(Self {
            table: directory.join(format!("{:06}.sst", table_number(what)?)),
            offset: offset.parse().ok()?,
            size: size + 1,
            expected: number_before(", computed = ")?,
            computed: number_before(", type = ")?,
        })
    }

    /// The block and its checksum field, if the file has the bytes that RocksDB has rejected.
    fn read(&self) -> Option<Vec<u8>> {
        let mut stored = vec![0; self.size + size_of::<u32>()];
        File::open(&self.table).ok()?.read_exact_at(&mut stored, self.offset).ok()?;
        (block_checksum(&stored[..self.size]) == self.computed).then_some(stored)
    }

    /// Returns the position of the byte with the flipped bit, and its original value.
    fn search(&self, mut stored: Vec<u8>) -> Option<(usize, u8)> {
        let (bytes, field) = stored.split_last_chunk_mut()?;
        let field = u32::from_le_bytes(*field);
        let matching_field = field.wrapping_sub(self.expected).wrapping_add(self.computed);
        if (field ^ matching_field).is_power_of_two() {
            let position = (field ^ matching_field).ilog2() as usize / 8;
            return Some((self.size + position, matching_field.to_le_bytes()[position]));
        }
        if self.size > SEARCHED_BYTES_MAX {
            return None;
        }
        for position in 0..self.size {
            for bit in 0..8 {
                bytes[position] ^= 1 << bit;
                if block_checksum(bytes) == self.expected {
                    return Some((position, bytes[position]));
                }
                bytes[position] ^= 1 << bit;
            }
        }
        None
    }

    fn write(&self, position: usize, byte: u8) -> std::io::Result<()> {
        let file = File::options().write(true).open(&self.table)?;
        file.write_all_at(&[byte], self.offset + position as u64)?;
        file.sync_data()
    }
}
