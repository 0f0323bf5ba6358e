//! Appends to a file with direct I/O.
//!
//! The page cache does not help a write that is synced at once, and costs a page allocation, a copy
//! and the write-back. On ext4 it triples the latency of a 1 KiB commit, and quadruples the CPU
//! time of a 1 MB commit. So synced writes use O_DIRECT if the file system supports it. That
//! requires whole sectors: the last one is padded with zeros, and written again with what follows
//! unless the caller [skips the rest](Appender::skip_to_next_sector). Small unsynced writes go
//! through the page cache and do not wait for the disk. Large ones are direct too, but not synced.
//! The two kinds never run concurrently, so the kernel keeps them in order.
//!
//! A sync of a file that has grown has to write its inode too, and commit the file system's journal
//! where there is one. So while commits are small, a write that extends the file also appends zeros
//! for the next commits to overwrite. That saves a quarter of their CPU time and latency on ext4.
//! `fallocate` would not help, because the first write to an allocated block also changes the
//! inode. For large commits, the zeros would double the bytes written.
//!
//! | a write | takes |
//! |---|---|
//! | is to be synced, overwrites synced blocks, and follows a sync | one `pwritev` with O_DSYNC |
//! | is to be synced otherwise | `pwritev` and `fdatasync` |
//!
//! Parts are copied into an aligned buffer, except for the whole sectors of a long run that is
//! contiguous in memory. The same system call writes those from the caller's memory. With direct
//! I/O, their addresses must be multiples of the sector size too.
//!
//! # Invariants
//!
//! 1. **O_DSYNC replaces the sync only if all earlier writes are synced**: it covers no others.
//! 2. **An O_DSYNC write never extends the file.** Before Linux 6.7, ext4 could acknowledge such a
//!    direct write without having synced the new size.

use super::gather::Gather;
use crate::log_store::Durability;
use rookery_base::buffer::{BLOCK, Buffer};
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::Errno;
use smallvec::SmallVec;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const BUFFER: usize = 2 << 20;
/// The largest synced write that counts as small.
const SMALL: usize = 3 * BLOCK;
/// The number of consecutive small writes after which zeros are written ahead.
const SMALL_IN_A_ROW: usize = 16;
/// Bytes of zeros written ahead.
const AHEAD: usize = 64 << 10;
/// An unsynced write of this size costs more in the page cache than on the disk.
const DIRECT_MIN: usize = 256 << 10;
/// A run of this size costs more to copy than to write from its own pages.
const UNCOPIED_MIN: usize = 32 << 10;

/// Whether files in a directory can be read and written with O_DIRECT in units of [`BLOCK`]. Some
/// file systems in memory, in user space or on the network refuse it, and so do larger sectors.
pub fn takes_direct_io(directory: &Path) -> bool {
    let path = directory.join("direct.probe");
    let flags = OFlags::CREATE | OFlags::WRONLY | OFlags::CLOEXEC | OFlags::DIRECT;
    let works = rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR).map(File::from).is_ok_and(|probe| {
        let mut block = Buffer::unpooled(BLOCK);
        block[..BLOCK].fill(0);
        // Other errors, such as a full disk, say nothing about O_DIRECT.
        sector_bytes(&probe) == BLOCK && rustix::io::pwrite(&probe, &block[..BLOCK], 0) != Err(Errno::INVAL)
    });
    // Fails if the probe was never created.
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

/// Whether a file is on tmpfs, which accepts O_DIRECT but copies to the page cache all the same.
fn is_in_memory(file: &File) -> bool {
    const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
    rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
}

/// Appends to one file. Must not be used after an error.
pub struct Appender {
    cached: File,
    direct: Option<File>,
    /// Opened with O_DSYNC, and with O_DIRECT if `direct` is.
    synchronous: File,
    has_unsynced_writes: bool,
    /// Holds `filled` bytes of the file, starting at position `block`.
    buffer: Option<Buffer>,
    filled: usize,
    block: u64,
    /// Writes begin and end at multiples of it.
    sector: usize,
    /// The file size, including trailing zeros or recycled content.
    size: u64,
    small_in_a_row: usize,
}

/// The content of the next system call.
struct Write<'a> {
    buffer: Buffer,
    /// Parts that are not in the buffer, each with the position there before which it belongs.
    uncopied: Vec<(usize, &'a [u8])>,
    durability: Durability,
}

impl Appender {
    /// Writes over the file at `path` from its beginning. `cached` is that file, which is synced.
    pub fn new(path: &Path, cached: File, takes_direct_io: bool) -> io::Result<Self> {
        let open = |flags| File::options().write(true).custom_flags(flags).open(path);
        let is_direct = takes_direct_io && !is_in_memory(&cached);
        Ok(Self {
            direct: is_direct.then(|| open(libc::O_DIRECT)).transpose()?,
            synchronous: open(if is_direct { libc::O_DSYNC | libc::O_DIRECT } else { libc::O_DSYNC })?,
            has_unsynced_writes: false,
            buffer: None,
            filled: 0,
            block: 0,
            sector: sector_bytes(&cached),
            size: cached.metadata()?.len(),
            small_in_a_row: 0,
            cached,
        })
    }

    /// Continues with `next`, which is unused, and keeps the buffer, whose pages are mapped by now.
    pub fn continue_with(&mut self, next: Self) {
        *self = Self { buffer: self.buffer.take(), ..next };
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    /// Bytes appended.
    pub fn len(&self) -> u64 {
        self.block + self.filled as u64
    }

    /// Writes the parts, and syncs the file under [`Durability::Fsync`].
    pub fn append<'a>(&mut self, parts: impl IntoIterator<Item = &'a [u8]>, durability: Durability) -> io::Result<()> {
        let parts: SmallVec<&[u8], 8> = parts.into_iter().collect();
        let is_large = parts.iter().map(|part| part.len()).sum::<usize>() >= DIRECT_MIN;
        if durability == Durability::Os && is_large && self.direct.is_some() {
            return self.write_unsynced(&parts);
        }
        self.write_parts(&parts, durability)?;
        if durability == Durability::Fsync && self.has_unsynced_writes { self.sync() } else { Ok(()) }
    }

    /// Writes `part` to the device, so that the [`sync`](Self::sync) that must follow is short.
    pub fn write_back(&mut self, part: &[u8]) -> io::Result<()> {
        self.write_unsynced(&[part])?;
        if self.direct.is_some() { Ok(()) } else { self.sync() }
    }

    /// Writes with direct I/O, if the file has it, and without O_DSYNC.
    fn write_unsynced(&mut self, parts: &[&[u8]]) -> io::Result<()> {
        self.has_unsynced_writes = true;
        self.write_parts(parts, Durability::Fsync)
    }

    pub fn sync(&mut self) -> io::Result<()> {
        self.cached.sync_data()?;
        self.has_unsynced_writes = false;
        Ok(())
    }

    /// Leaves the rest of the last sector as the zeros that were written there, so that no later
    /// append writes that sector again. Returns the number of bytes skipped.
    pub fn skip_to_next_sector(&mut self) -> u64 {
        let before = self.len();
        self.block += std::mem::take(&mut self.filled).next_multiple_of(self.sector) as u64;
        self.block - before
    }

    fn write_parts(&mut self, parts: &[&[u8]], durability: Durability) -> io::Result<()> {
        let buffer = self.buffer.take().unwrap_or_else(|| Buffer::unpooled(BUFFER));
        let mut write = Write { buffer, uncopied: Vec::new(), durability };
        for run in parts.chunk_by(|one, next| one.as_ptr_range().end == next.as_ptr()) {
            let uncopied = self.uncopied_range(run, durability);
            let mut position = 0;
            for part in run {
                let [start, end] = [uncopied.start, uncopied.end].map(|at| at.saturating_sub(position).min(part.len()));
                self.copy(&part[..start], &mut write)?;
                write.uncopied.extend((start < end).then(|| (self.filled, &part[start..end])));
                self.copy(&part[end..], &mut write)?;
                position += part.len();
            }
        }
        self.write(&mut write)?;
        self.buffer = Some(write.buffer);
        Ok(())
    }

    /// The bytes of the next run of parts that need no copy: whole sectors, or none.
    fn uncopied_range(&self, run: &[&[u8]], durability: Durability) -> Range<usize> {
        let bytes: usize = run.iter().map(|part| part.len()).sum();
        let start = self.filled.next_multiple_of(self.sector) - self.filled;
        let is_cached = self.direct.is_none() || durability == Durability::Os;
        let is_aligned = (run[0].as_ptr().addr() + start).is_multiple_of(self.sector);
        if bytes < UNCOPIED_MIN.max(self.sector) || !(is_cached || is_aligned) {
            return 0..0;
        }
        start..start + (bytes - start) / self.sector * self.sector
    }

    fn copy(&mut self, mut bytes: &[u8], write: &mut Write<'_>) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.filled == BUFFER {
                // One sync at the end is cheaper than one for each buffer.
                self.has_unsynced_writes = true;
                self.write(write)?;
            }
            let (now, later) = bytes.split_at(bytes.len().min(BUFFER - self.filled));
            write.buffer[self.filled..][..now.len()].copy_from_slice(now);
            self.filled += now.len();
            bytes = later;
        }
        Ok(())
    }

    /// Writes the buffer and the uncopied parts. Keeps the last sector if it is only partly filled.
    fn write(&mut self, write: &mut Write<'_>) -> io::Result<()> {
        let durability = write.durability;
        let uncopied: usize = write.uncopied.iter().map(|(_, part)| part.len()).sum();
        let mut length = self.filled.next_multiple_of(self.sector) + uncopied;
        let is_small = durability == Durability::Fsync && length <= SMALL;
        self.small_in_a_row = if is_small { self.small_in_a_row + 1 } else { 0 };
        let extends = self.block + length as u64 > self.size;
        if extends && self.small_in_a_row > SMALL_IN_A_ROW {
            length += AHEAD;
        }
        self.size = self.size.max(self.block + length as u64);
        let blocks = &mut write.buffer[..length - uncopied];
        blocks[self.filled..].fill(0);
        self.has_unsynced_writes |= extends || durability == Durability::Os;
        let file = match durability {
            Durability::Os => &self.cached,
            Durability::Fsync if self.has_unsynced_writes => self.direct.as_ref().unwrap_or(&self.cached),
            Durability::Fsync => &self.synchronous,
        };
        let mut gather = Gather::default();
        let mut start = 0;
        for (end, part) in write.uncopied.drain(..) {
            gather.push(&blocks[start..end]);
            gather.push(part);
            start = end;
        }
        gather.push(&blocks[start..]);
        gather.write_all_at(file, self.block)?;
        let full = self.filled / self.sector * self.sector;
        blocks.copy_within(full..self.filled, 0);
        self.filled -= full;
        self.block += (full + uncopied) as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Durability::{Fsync, Os};

    /// Over a file of `old_bytes`, as a recycled segment is.
    fn appender(directory: &Path, old_bytes: usize, is_direct: bool) -> Appender {
        let path = directory.join("file");
        std::fs::write(&path, vec![0xee; old_bytes]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        Appender::new(&path, file, is_direct && takes_direct_io(directory)).unwrap()
    }

    #[test]
    fn only_an_overwrite_that_follows_a_sync_goes_without_fdatasync() {
        let temp = tempfile::tempdir().unwrap();
        for is_direct in [false, true] {
            for (old_bytes, earlier, bytes, needs_sync) in [
                (AHEAD, Fsync, 1000, false),
                (AHEAD, Os, 1000, true),
                (BLOCK, Fsync, BLOCK, true),
                (2 * BUFFER, Fsync, BUFFER, true),
            ] {
                let mut file = appender(temp.path(), old_bytes, is_direct);
                file.append([&[1; 100][..]], earlier).unwrap();
                // It accepts writes and refuses syncs.
                file.cached = File::options().write(true).open("/dev/null").unwrap();
                // Short parts are copied, so they can overflow the buffer.
                let appended = file.append(std::iter::repeat_n(&[2; 8][..], bytes / 8), Fsync);
                assert_eq!(appended.is_err(), needs_sync, "{is_direct} {old_bytes} {earlier:?} {bytes}");
            }
        }
    }

    #[test]
    fn a_large_unsynced_write_bypasses_the_page_cache_and_is_synced_later() {
        let temp = tempfile::tempdir().unwrap();
        let mut file = appender(temp.path(), 2 * BUFFER, true);
        // It accepts writes and refuses syncs.
        file.cached = File::options().write(true).open("/dev/null").unwrap();
        let bytes = vec![7; DIRECT_MIN];
        file.append([&bytes[..]], Os).unwrap();
        assert_eq!(std::fs::read(temp.path().join("file")).unwrap().starts_with(&bytes), file.is_direct());
        assert!(file.append([&[1; 100][..]], Fsync).is_err(), "O_DSYNC would not cover the first write");
    }

    #[test]
    fn a_write_without_fdatasync_is_synchronous() {
        let temp = tempfile::tempdir().unwrap();
        for is_direct in [false, true] {
            let mut file = appender(temp.path(), AHEAD, is_direct);
            let flags = rustix::fs::fcntl_getfl(&file.synchronous).unwrap();
            assert_ne!(flags.bits().cast_signed() & libc::O_DSYNC, 0);
            // It refuses writes.
            file.synchronous = File::open(temp.path().join("file")).unwrap();
            assert!(file.append([&[1; 100][..]], Fsync).is_err());
        }
    }

    #[test]
    fn a_direct_write_copies_only_the_ends_of_an_aligned_run() {
        let temp = tempfile::tempdir().unwrap();
        let mut bytes = Buffer::aligned(3 * BUFFER);
        bytes.chunks_mut(251).for_each(|chunk| chunk.iter_mut().zip(1..).for_each(|(byte, n)| *byte = n));
        for (start, is_aligned) in [(40, true), (41, false)] {
            let mut file = appender(temp.path(), 0, true);
            let run = bytes[start..3 * BUFFER - 77].chunks(1000);
            let parts: Vec<&[u8]> = [&[9; 40][..]].into_iter().chain(run).chain([&[8; 5][..]]).collect();
            file.append(parts.iter().copied(), Fsync).unwrap();
            assert!(std::fs::read(temp.path().join("file")).unwrap().starts_with(&parts.concat()));
            let is_copied = file.buffer.as_ref().unwrap()[2 * BLOCK] != 0;
            assert_eq!(is_copied, !is_aligned && file.is_direct());
        }
    }

    #[test]
    fn copied_and_uncopied_parts_are_stored_in_order_and_padded_with_zeros() {
        let temp = tempfile::tempdir().unwrap();
        let bytes: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(10_000);
        let appends: [&[usize]; 5] =
            [&[UNCOPIED_MIN], &[40, 70_001, UNCOPIED_MIN, 9], &[1], &[UNCOPIED_MIN - 1, BUFFER + 1], &[0, 5000]];
        for (is_direct, durabilities) in [(false, [Os, Fsync]), (true, [Os, Fsync]), (true, [Fsync, Os])] {
            let mut file = appender(temp.path(), AHEAD, is_direct);
            let mut expected = Vec::new();
            for (lengths, durability) in appends.into_iter().zip(durabilities.into_iter().cycle()) {
                let parts: Vec<&[u8]> = lengths.iter().map(|length| &bytes[..*length]).collect();
                expected.extend_from_slice(&parts.concat());
                file.append(parts, durability).unwrap();
                let stored = std::fs::read(temp.path().join("file")).unwrap();
                assert_eq!((file.len(), file.size()), (expected.len() as u64, stored.len() as u64));
                assert!(stored.starts_with(&expected));
                let padding = expected.len()..expected.len().next_multiple_of(BLOCK);
                assert!(stored[padding].iter().all(|byte| *byte == 0));
            }
        }
    }
}
