//! [`DiskReserve`]: space that is set aside so that a store can recover from a full disk.
//!
//! A store that failed on a full disk needs space to reopen, because it flushes what it replays.
//! But only an open store can free space through retention and deletions. The disk watermarks
//! cannot guarantee that space: other processes write to the disk too, and a burst can fill it
//! between two measurements. So the node allocates a file in the data directory, and deletes it
//! when a store needs the space.
//!
//! | reserve | becomes | when |
//! |---|---|---|
//! | held | released | a store fails on a full disk ([`DiskReserve::release`]); or at startup there is too little space to open the stores, or to create a missing reserve |
//! | released | held | creating it leaves free at least the soft watermark or the reserve's size, whichever is larger ([`DiskReserve::make`]) |
//!
//! **The reserve always counts as used space.** Its unallocated part ([`DiskReserve::owed`]) is
//! subtracted from the free space, so neither releasing nor recreating it changes the headroom.
//!
//! **Size.** The reserve must hold what the partition store replays and flushes when it opens, and
//! what the metadata log writes until space is freed. So memtables are limited to four fifths of it
//! ([`DiskReserve::write_buffer_bytes`]). It takes at most an eighth of the file system. If other
//! processes or offset commits use up the released space, an operator has to free some.
//!
//! **A crash** leaves a complete file, a partial one or none. Startup removes a file that is sparse
//! or has the wrong size, so no order of syncs is required. It also removes a file with another
//! hard link, because deleting that would free nothing.
//!
//! One lock is held during all work on the file, so a release never sees a partial file. A release
//! first interrupts any creation in progress.

use crate::fs::if_present;
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const FILE: &str = "reserve";
/// Bytes per write on file systems without a working `fallocate`.
const PIECE: usize = 1 << 20;
/// Besides the replayed bytes, opening the stores may write `1 / OPENING_DIVISOR` of the reserve.
const OPENING_DIVISOR: u64 = 4;

/// The reserve of one data directory.
pub struct DiskReserve {
    path: PathBuf,
    /// The size without a quota.
    size_max: u64,
    size: AtomicU64,
    /// The bytes of the file that are allocated.
    held: AtomicU64,
    /// Whether the reserve was released and has not been recreated.
    released: AtomicBool,
    /// Set by a release, to interrupt a creation in progress.
    must_release: AtomicBool,
    working: Mutex<()>,
}

impl DiskReserve {
    /// Opens the reserve of a directory on a file system of `total` bytes. Keeps an existing file
    /// only if it is complete. Blocks.
    pub fn open(directory: &Path, bytes: u64, total: u64) -> io::Result<Self> {
        let size_max = bytes.min(total / 8);
        let reserve = Self {
            path: directory.join(FILE),
            size_max,
            size: AtomicU64::new(size_max),
            held: AtomicU64::new(0),
            released: AtomicBool::new(false),
            must_release: AtomicBool::new(false),
            working: Mutex::new(()),
        };
        match fs::metadata(&reserve.path) {
            Ok(found) if found.len() == reserve.size() && is_allocated(&found) && found.nlink() == 1 => {
                reserve.held.store(reserve.size(), Ordering::Release);
            }
            Ok(found) => {
                tracing::info!(
                    found = found.len(),
                    wanted = reserve.size(),
                    "the disk reserve file is incomplete; recreating it"
                );
                reserve.remove()?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(reserve)
    }

    /// The full size of the reserve, in bytes.
    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// The bytes of the reserve that are not allocated. They must not count as free space.
    pub fn owed(&self) -> u64 {
        self.size().saturating_sub(self.held.load(Ordering::Acquire))
    }

    /// Whether the reserve was released and has not been recreated.
    pub fn is_released(&self) -> bool {
        self.released.load(Ordering::Acquire)
    }

    /// The partition store's memtable limit: `desired`, reduced so that a flush fits the reserve.
    pub fn write_buffer_bytes(&self, desired: usize) -> usize {
        match usize::try_from(self.size() / 5 * 4).unwrap_or(usize::MAX) {
            0 => desired,
            fits => desired.min(fits),
        }
    }

    /// Whether `available` free bytes are enough to open stores that replay `replay` bytes.
    pub fn is_enough_to_open(&self, available: u64, replay: u64) -> bool {
        available >= replay.saturating_add(self.size() / OPENING_DIVISOR)
    }

    /// Deletes the file, so that a store can use its space. Idempotent. Blocks.
    pub fn release(&self) -> io::Result<()> {
        self.must_release.store(true, Ordering::Release);
        let _working = self.working.lock();
        self.must_release.store(false, Ordering::Release);
        if self.size() == 0 {
            return Ok(());
        }
        self.released.store(true, Ordering::Release);
        if self.held.load(Ordering::Acquire) > 0 {
            self.remove()?;
            tracing::warn!(bytes = self.size(), "the disk is full; released the reserve file until space is freed");
        }
        Ok(())
    }

    /// Sizes the reserve for a file system of `total` bytes, but not below what it holds. Blocks.
    pub fn fit_into(&self, total: u64) {
        let _working = self.working.lock();
        let size = self.size_max.min(total / 8).max(self.held.load(Ordering::Acquire));
        self.size.store(size, Ordering::Release);
    }

    /// Whether the reserve is missing and can be created. `headroom` is the free space that would
    /// remain, and `soft` is the soft watermark.
    pub fn is_due(&self, headroom: u64, soft: u64) -> bool {
        self.owed() > 0 && headroom >= soft.max(self.size())
    }

    /// Allocates the file. Blocks, and is slow if the file system cannot allocate without writing.
    pub fn make(&self) -> io::Result<()> {
        let _working = self.working.lock();
        if self.owed() == 0 {
            return Ok(());
        }
        let created = File::create(&self.path).and_then(|file| self.fill(file, allocate));
        if let Err(error) = created {
            self.remove()?;
            return Err(error);
        }
        if self.released.swap(false, Ordering::AcqRel) {
            tracing::info!(bytes = self.size(), "restored the disk reserve file");
        }
        Ok(())
    }

    fn fill(&self, mut file: File, allocate: fn(&File, u64) -> rustix::io::Result<()>) -> io::Result<()> {
        // Set first. Bytes that counted as both allocated and owed would make the disk look fuller
        // than it is.
        self.held.store(self.size(), Ordering::Release);
        match allocate(&file, self.size()) {
            Ok(()) => file.sync_all()?,
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
            Err(error) => return Err(error.into()),
        }
        // On ZFS, `fallocate` succeeds and leaves a sparse file.
        let found = file.metadata()?;
        if found.len() == self.size() && is_allocated(&found) {
            return Ok(());
        }
        // The blocks are not counted again: ZFS reports them only seconds after the sync.
        self.write(&mut file)?;
        file.sync_all()
    }

    /// Fills the file with random bytes, which a file system cannot compress.
    fn write(&self, file: &mut File) -> io::Result<()> {
        // A fixed seed would let the file system deduplicate the reserves of several nodes.
        let mut state = rand::random::<u64>() | 1;
        let mut piece = vec![0; PIECE];
        let mut left = self.size();
        self.held.store(0, Ordering::Release);
        while left > 0 {
            if self.must_release.load(Ordering::Acquire) {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "a store needs the space"));
            }
            // xorshift64
            for word in piece.as_chunks_mut::<8>().0 {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                word.copy_from_slice(&state.to_ne_bytes());
            }
            let length = PIECE.min(usize::try_from(left).unwrap_or(PIECE));
            file.write_all(&piece[..length])?;
            left -= length as u64;
            self.held.store(self.size() - left, Ordering::Release);
        }
        Ok(())
    }

    fn remove(&self) -> io::Result<()> {
        self.held.store(0, Ordering::Release);
        if_present(fs::remove_file(&self.path)).map(drop)
    }
}

fn allocate(file: &File, bytes: u64) -> rustix::io::Result<()> {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes)
}

fn is_allocated(file: &fs::Metadata) -> bool {
    file.blocks().saturating_mul(512) >= file.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn open(directory: &Path) -> DiskReserve {
        DiskReserve::open(directory, 4 * MIB, 1000 * MIB).unwrap()
    }

    #[test]
    fn it_is_really_allocated_and_found_again() {
        let temp = tempfile::tempdir().unwrap();
        let reserve = open(temp.path());
        assert_eq!((reserve.owed(), reserve.is_released()), (4 * MIB, false));
        reserve.make().unwrap();
        let file = fs::metadata(temp.path().join(FILE)).unwrap();
        assert!(file.len() == 4 * MIB && file.blocks() * 512 >= 4 * MIB, "{file:?}");
        assert_eq!(reserve.owed(), 0);
        assert_eq!(open(temp.path()).owed(), 0);
    }

    #[test]
    fn both_stores_may_release_it_and_it_comes_back_once() {
        let temp = tempfile::tempdir().unwrap();
        let reserve = open(temp.path());
        reserve.make().unwrap();
        for _ in 0..2 {
            reserve.release().unwrap();
            assert!(!temp.path().join(FILE).exists());
            assert_eq!((reserve.owed(), reserve.is_released()), (4 * MIB, true));
        }
        for _ in 0..2 {
            reserve.make().unwrap();
            assert_eq!((reserve.owed(), reserve.is_released()), (0, false));
        }
    }

    #[test]
    fn a_file_of_another_size_and_a_sparse_one_are_no_reserve() {
        for (length, sparse) in [(MIB, false), (8 * MIB, false), (4 * MIB, true)] {
            let temp = tempfile::tempdir().unwrap();
            let file = File::create(temp.path().join(FILE)).unwrap();
            match sparse {
                true => file.set_len(length).unwrap(),
                false => (&file).write_all(&vec![1; length as usize]).unwrap(),
            }
            file.sync_all().unwrap();
            let reserve = open(temp.path());
            assert_eq!((reserve.owed(), reserve.is_released()), (4 * MIB, false), "{length} {sparse}");
            assert!(!temp.path().join(FILE).exists());
        }
    }

    #[test]
    fn where_nothing_can_be_allocated_it_is_written_and_a_store_in_need_ends_that() {
        let temp = tempfile::tempdir().unwrap();
        let reserve = open(temp.path());
        let path = temp.path().join("written");
        reserve.write(&mut File::create(&path).unwrap()).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 4 * MIB);
        reserve.must_release.store(true, Ordering::Release);
        let ended = reserve.write(&mut File::create(&path).unwrap());
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::Interrupted);
    }

    #[test]
    fn it_is_written_where_fallocate_is_unsupported_or_leaves_a_sparse_file() {
        let sparse = |file: &File, bytes| rustix::fs::ftruncate(file, bytes);
        let unsupported = |_: &File, _| Err(rustix::io::Errno::OPNOTSUPP);
        for allocate in [sparse, unsupported] {
            let temp = tempfile::tempdir().unwrap();
            let reserve = open(temp.path());
            reserve.fill(File::create(temp.path().join(FILE)).unwrap(), allocate).unwrap();
            let file = fs::metadata(temp.path().join(FILE)).unwrap();
            assert!(file.len() == 4 * MIB && file.blocks() * 512 >= 4 * MIB, "{file:?}");
            assert_eq!((reserve.owed(), open(temp.path()).owed()), (0, 0));
        }
    }

    #[test]
    fn a_file_that_a_backup_links_to_is_no_reserve() {
        let temp = tempfile::tempdir().unwrap();
        open(temp.path()).make().unwrap();
        fs::hard_link(temp.path().join(FILE), temp.path().join("backup")).unwrap();
        assert_eq!(open(temp.path()).owed(), 4 * MIB);
    }

    #[test]
    fn its_size_fits_the_disk_and_memory_fits_it() {
        let temp = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::open(temp.path(), 320 * MIB, 160 * MIB).unwrap();
        assert_eq!((reserve.size(), reserve.write_buffer_bytes(256 << 20)), (20 * MIB, 16 << 20));
        let off = DiskReserve::open(temp.path(), 0, 160 * MIB).unwrap();
        assert_eq!((off.size(), off.owed(), off.write_buffer_bytes(256 << 20)), (0, 0, 256 << 20));
        off.release().unwrap();
        assert!(!off.is_released() && !off.is_due(u64::MAX, 0));
    }

    #[test]
    fn it_comes_back_only_where_as_much_is_left_beside_it() {
        let temp = tempfile::tempdir().unwrap();
        let reserve = open(temp.path());
        assert!(!reserve.is_due(4 * MIB, 5 * MIB) && reserve.is_due(5 * MIB, 5 * MIB));
        assert!(!reserve.is_due(3 * MIB, 0) && reserve.is_due(4 * MIB, 0), "without watermarks too");
        assert!(reserve.is_enough_to_open(3 * MIB, 2 * MIB) && !reserve.is_enough_to_open(2 * MIB, 2 * MIB));
    }
}
