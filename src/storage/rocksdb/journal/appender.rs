//! Appends to a file past the page cache.
//!
//! What is to be synced anyway gains nothing by the page cache, and pays for a page, a copy and the write-back: a commit of 1 KiB took three times as long
//! through it, and one of 1 MB four times the CPU (ext4). So it is written with O_DIRECT, where the file system can. That takes whole blocks: the last one is
//! filled up with zeros, and written again with what follows, as the page cache would do it. What is not to be synced goes through the page cache, and waits
//! for no disk; the kernel keeps the two ways in order, since they are taken one after the other.

use super::super::super::log_store::Durability;
use super::buffer::{BLOCK, Buffer};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Written at once.
const BUFFER: usize = 2 << 20;

/// The end of a file. Of no use after an error.
pub struct Appender {
    cached: File,
    direct: Option<File>,
    /// The file from `block` on, `filled` bytes.
    buffer: Buffer,
    filled: usize,
    block: u64,
}

impl Appender {
    /// Of an empty file, opened in both ways.
    pub fn new(cached: File, direct: Option<File>) -> Self {
        Self { cached, direct, buffer: Buffer::new(BUFFER), filled: 0, block: 0 }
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

    /// Leaves in the buffer the block that is not full.
    fn write(&mut self, durability: Durability) -> io::Result<()> {
        let blocks = &mut self.buffer[..self.filled.next_multiple_of(BLOCK)];
        blocks[self.filled..].fill(0);
        let direct = self.direct.as_ref().filter(|_| durability == Durability::Fsync);
        direct.unwrap_or(&self.cached).write_all_at(blocks, self.block)?;
        let full = self.filled / BLOCK * BLOCK;
        blocks.copy_within(full..self.filled, 0);
        self.filled -= full;
        self.block += full as u64;
        Ok(())
    }
}
