//! Appends to a file past the page cache.
//!
//! What is to be synced anyway gains nothing by the page cache, and pays for a page, a copy and the write-back: a commit of 1 KiB took three times as long
//! through it, and one of 1 MB four times the CPU (ext4). So it is written with O_DIRECT, where the
//! file system can. That takes whole sectors: the last one is filled up with zeros, and written
//! again with what follows unless the caller [skips the rest](Appender::skip_to_next_sector).
//! What is not to be synced goes through the page cache, and waits
//! for no disk; the kernel keeps the two ways in order, since they are taken one after the other.
//!
//! A sync of a file that has grown has to write its inode too, and commit the file system's journal where there is one. So where commits are small, one that makes the file longer
//! writes zeros ahead, into which the next ones go: a quarter less CPU and time for each (ext4). Blocks that are only allocated (`fallocate`) gain nothing, as
//! their first write changes the inode as well. For large commits it would double what is written.

use super::buffer::{BLOCK, Buffer};
use crate::storage::log_store::Durability;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Written at once.
const BUFFER: usize = 2 << 20;
/// A synced write of no more than this is a small one.
const SMALL: usize = 3 * BLOCK;
/// After so many of them in a row, more are expected ...
const SMALL_IN_A_ROW: usize = 16;
/// ... and so many zeros are written ahead.
const AHEAD: usize = 64 << 10;

/// Whether files in a directory can be read and written with O_DIRECT in units of [`BLOCK`]. Some
/// file systems in memory, in user space or on the network refuse it, and so do larger sectors.
pub fn takes_direct_io(directory: &Path) -> bool {
    let path = directory.join("direct.probe");
    let flags = OFlags::CREATE | OFlags::WRONLY | OFlags::CLOEXEC | OFlags::DIRECT;
    let works = rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR).map(File::from).is_ok_and(|probe| {
        let mut block = Buffer::new(BLOCK);
        block[..BLOCK].fill(0);
        // Other errors, such as a full disk, say nothing about O_DIRECT.
        sector_bytes(&probe) == BLOCK && rustix::io::pwrite(&probe, &block[..BLOCK], 0) != Err(Errno::INVAL)
    });
    // Where it was not created there is nothing to remove.
    let _ = std::fs::remove_file(&path);
    works
}

/// The unit in which the device under a file writes: [`BLOCK`], unless the kernel reports more.
/// File systems without a block device of their own (major number 0) are not asked: ZFS reports its
/// record size, although it never overwrites in place.
fn sector_bytes(file: &File) -> usize {
    let found = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok();
    found
        .filter(|found| found.stx_dev_major != 0)
        .map_or(BLOCK, |found| (found.stx_dio_offset_align as usize).next_power_of_two().clamp(BLOCK, AHEAD))
}

/// The end of a file. Of no use after an error.
pub struct Appender {
    cached: File,
    direct: Option<File>,
    /// The file from `block` on, `filled` bytes.
    buffer: Buffer,
    filled: usize,
    block: u64,
    /// Writes begin and end at multiples of it.
    sector: usize,
    /// Of the file, with the zeros or the old content at its end.
    size: u64,
    small_in_a_row: usize,
}

impl Appender {
    /// From the beginning of a file, opened in both ways. What it holds is written over.
    pub fn new(cached: File, direct: Option<File>) -> io::Result<Self> {
        let size = cached.metadata()?.len();
        let sector = sector_bytes(&cached);
        Ok(Self { cached, direct, buffer: Buffer::new(BUFFER), filled: 0, block: 0, sector, size, small_in_a_row: 0 })
    }

    /// Bytes of the file.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Bytes appended.
    pub fn len(&self) -> u64 {
        self.block + self.filled as u64
    }

    /// Writes the parts, and syncs the file if that is asked for.
    pub fn append<'a>(&mut self, parts: impl IntoIterator<Item = &'a [u8]>, durability: Durability) -> io::Result<()> {
        for mut part in parts {
            while !part.is_empty() {
                if self.filled == BUFFER {
                    self.write(durability)?;
                }
                let (now, later) = part.split_at(part.len().min(BUFFER - self.filled));
                self.buffer[self.filled..][..now.len()].copy_from_slice(now);
                self.filled += now.len();
                part = later;
            }
        }
        self.write(durability)?;
        match durability {
            Durability::Fsync => self.sync(),
            Durability::Os => Ok(()),
        }
    }

    /// Everything appended is on disk afterwards.
    pub fn sync(&mut self) -> io::Result<()> {
        self.cached.sync_data()
    }

    /// Leaves the rest of the last sector as the zeros that were written there, so that no later
    /// append writes that sector again. Returns the number of bytes skipped.
    pub fn skip_to_next_sector(&mut self) -> u64 {
        let before = self.len();
        self.block += std::mem::take(&mut self.filled).next_multiple_of(self.sector) as u64;
        self.block - before
    }

    /// Leaves in the buffer the sector that is not full.
    fn write(&mut self, durability: Durability) -> io::Result<()> {
        let mut length = self.filled.next_multiple_of(self.sector);
        let is_small = durability == Durability::Fsync && length <= SMALL;
        self.small_in_a_row = if is_small { self.small_in_a_row + 1 } else { 0 };
        if self.small_in_a_row > SMALL_IN_A_ROW && self.block + length as u64 > self.size {
            length += AHEAD;
        }
        self.size = self.size.max(self.block + length as u64);
        let blocks = &mut self.buffer[..length];
        blocks[self.filled..].fill(0);
        let direct = self.direct.as_ref().filter(|_| durability == Durability::Fsync);
        direct.unwrap_or(&self.cached).write_all_at(blocks, self.block)?;
        let full = self.filled / self.sector * self.sector;
        blocks.copy_within(full..self.filled, 0);
        self.filled -= full;
        self.block += full as u64;
        Ok(())
    }
}
