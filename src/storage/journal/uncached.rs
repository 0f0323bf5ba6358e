//! Reads a file past the page cache, from outside the process that may be writing it.
//!
//! A cached read that races with a direct write could leave stale pages for the node's own reads.

use rookery_base::buffer::{BLOCK, Buffer};
use rustix::fs::{OFlags, fcntl_setfl};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const CHUNK: usize = 1 << 20;

/// A file that is read with direct I/O where its file system supports that.
pub struct UncachedFile {
    file: File,
    buffer: Buffer,
}

impl UncachedFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        // Where this fails, the node writes through the page cache too.
        let _ = fcntl_setfl(&file, OFlags::DIRECT);
        Ok(Self { file, buffer: Buffer::aligned(CHUNK) })
    }

    /// Returns the first bytes of `range`, at most 1 MiB; none at the end of the range or file.
    pub fn read_chunk(&mut self, range: Range<u64>) -> io::Result<&[u8]> {
        if range.is_empty() {
            return Ok(&[]);
        }
        let skipped = range.start % BLOCK as u64;
        let start = range.start - skipped;
        let needed = (range.end - start).min(CHUNK as u64) as usize;
        let buffer = &mut self.buffer[..needed.next_multiple_of(BLOCK)];
        let read = match self.file.read_at(buffer, start) {
            // The device has larger sectors.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                fcntl_setfl(&self.file, OFlags::empty())?;
                self.file.read_at(buffer, start)?
            }
            read => read?,
        };
        let end = (read as u64).min(range.end - start);
        Ok(buffer.get(skipped as usize..end as usize).unwrap_or_default())
    }
}
