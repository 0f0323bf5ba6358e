//! [`DiskQuota`]: a limit on the data directory that `statvfs` does not show.
//!
//! User quotas and those of btrfs fail writes while the file system reports free space. Without
//! this module the node would take that space for its own: it would recreate the reserve file
//! (space set aside for recovery) that it has just released, and accept records until the store
//! fails again.
//!
//! | limit | becomes | when |
//! |---|---|---|
//! | unknown, or too high | the size of the directory, plus what can still be allocated | a write or the reserve failed for lack of space, the file system reports enough, and a test allocation fails |
//! | known | unknown | space is short, and a test allocation shows that the quota was raised |
//!
//! While the limit is known, the directory is measured as if it filled a disk of that size. A test
//! allocation that fails may use up the quota for a moment, so it is made only that rarely.

use super::disk_space::FileSystemSpace;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The smallest allocation that is tried, and the size of one write.
const PIECE: u64 = 1 << 20;
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// The quotas of this process. Like `statvfs`, [`space_of`] needs only a path to find them.
static QUOTAS: Mutex<Vec<Weak<DiskQuota>>> = Mutex::new(Vec::new());

/// The space at `path`, within the known quota of the data directory that contains it. Blocks.
/// Callers ask for every piece of a file, so the directory's size may be that of a recent scan.
pub fn space_of(path: &Path) -> io::Result<FileSystemSpace> {
    let space = FileSystemSpace::of(path)?;
    Ok(quota_of(path)?.map_or(space, |quota| quota.limit(space, || quota.recent_size())))
}

/// Makes the next [`space_of`] scan the data directory that contains `path`. Blocks.
pub(crate) fn discard_scan(path: &Path) -> io::Result<()> {
    if let Some(quota) = quota_of(path)? {
        *quota.scanned.lock() = None;
    }
    Ok(())
}

fn quota_of(path: &Path) -> io::Result<Option<Arc<DiskQuota>>> {
    let path = path.canonicalize()?;
    Ok(QUOTAS.lock().iter().filter_map(Weak::upgrade).find(|quota| path.starts_with(&quota.directory)))
}

/// The quota of one data directory. All methods block.
pub struct DiskQuota {
    directory: PathBuf,
    known: Mutex<Option<KnownLimit>>,
    /// The directory's size, and until when [`space_of`] uses it.
    scanned: Mutex<Option<(u64, Instant)>>,
}

struct KnownLimit {
    bytes: u64,
    probed_at: Instant,
}

impl DiskQuota {
    pub fn new(directory: PathBuf) -> Arc<Self> {
        let directory = directory.canonicalize().unwrap_or(directory);
        let quota = Arc::new(Self { directory, known: Mutex::default(), scanned: Mutex::default() });
        let mut quotas = QUOTAS.lock();
        quotas.retain(|quota| quota.strong_count() > 0);
        quotas.push(Arc::downgrade(&quota));
        quota
    }

    /// A known quota that leaves `free` bytes. The file system does not enforce it.
    #[cfg(any(test, feature = "testing"))]
    pub fn leaving(directory: &Path, free: u64) -> Arc<Self> {
        let quota = Self::new(directory.to_owned());
        let bytes = allocated_bytes(directory) + free;
        *quota.known.lock() = Some(KnownLimit { bytes, probed_at: Instant::now() });
        quota
    }

    /// Scans the directory, and keeps the result as if the scan had been very slow.
    #[cfg(test)]
    pub fn scan_slowly(&self) {
        *self.scanned.lock() = Some((allocated_bytes(&self.directory), Instant::now() + Duration::from_secs(3600)));
    }

    pub fn is_known(&self) -> bool {
        self.known.lock().is_some()
    }

    /// Finds the quota by test allocations. Call it after a write has failed for lack of space
    /// although the file system reports `ample` free bytes. `None` if that many can be allocated.
    pub fn learn(&self, ample: u64) -> Option<u64> {
        let halves = std::iter::successors(Some(ample), |bytes| Some(bytes / 2));
        let free = halves.take_while(|bytes| *bytes >= PIECE).find(|bytes| self.can_allocate(*bytes)).unwrap_or(0);
        if free == ample {
            return None;
        }
        let bytes = allocated_bytes(&self.directory) + free;
        *self.known.lock() = Some(KnownLimit { bytes, probed_at: Instant::now() });
        tracing::warn!(
            mib = bytes >> 20,
            "the data directory has reached a disk quota; treating that as the disk's size"
        );
        Some(bytes)
    }

    /// Forgets the limit if `ample` bytes can be allocated, and returns whether it did.
    pub fn recheck(&self, ample: u64) -> bool {
        let mut known = self.known.lock();
        let Some(limit) = known.as_mut().filter(|limit| limit.probed_at.elapsed() >= PROBE_INTERVAL) else {
            return false;
        };
        limit.probed_at = Instant::now();
        if self.can_allocate(ample) {
            *known = None;
            tracing::info!("the disk quota of the data directory has free space again");
        }
        known.is_none()
    }

    /// What the quota leaves of `space`.
    pub fn apply(&self, space: FileSystemSpace) -> FileSystemSpace {
        self.limit(space, || allocated_bytes(&self.directory))
    }

    /// The directory's size from a cached scan. A scan is reused for ten times its own duration.
    fn recent_size(&self) -> u64 {
        let mut scanned = self.scanned.lock();
        let now = Instant::now();
        scanned.take_if(|(_, until)| *until <= now);
        scanned.get_or_insert_with(|| (allocated_bytes(&self.directory), now + 10 * now.elapsed())).0
    }

    fn limit(&self, space: FileSystemSpace, used: impl FnOnce() -> u64) -> FileSystemSpace {
        let Some(limit) = self.known.lock().as_ref().map(|limit| limit.bytes) else { return space };
        let available = limit.saturating_sub(used());
        FileSystemSpace { available: space.available.min(available), total: space.total.min(limit) }
    }

    fn can_allocate(&self, bytes: u64) -> bool {
        let path = self.directory.join("quota-probe");
        let allocated = File::create(&path).and_then(|file| {
            // Removed first, so that a crash leaves nothing allocated.
            fs::remove_file(&path)?;
            allocate(file, bytes)
        });
        allocated.is_ok()
    }
}

fn allocate(mut file: File, bytes: u64) -> io::Result<()> {
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
            // Random, because a file system may compress.
            let piece: Vec<u8> = std::iter::repeat_with(rand::random::<u8>).take(PIECE as usize).collect();
            (0..bytes.div_ceil(PIECE)).try_for_each(|_| file.write_all(&piece))?;
            file.sync_all()
        }
        result => Ok(result?),
    }
}

/// Files that vanish meanwhile count as empty.
fn allocated_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => allocated_bytes(&entry.path()),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}
