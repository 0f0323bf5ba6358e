//! Whether what only the operating system had is still there: a file that lies in the directory while its store is open.
//!
//! It names the life of the page cache that the store writes into: this start of the machine, and this mount of the file system. A store
//! that was closed in order leaves none behind. If there is one, and it names another life, then the machine went down, or the disk was
//! taken away, with the store open: what was not synced is gone. If it names the present one, only the process had died, and nothing is.
//!
//! Where the system does not tell (Linux before 6.8 reuses the ids of mounts), every end without a close counts as the former.

use crate::storage::fs::{remove_durably, write_durably};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const UNKNOWN: &str = "unknown";
const IN_DOUBT: &str = "in doubt";

/// The file of a directory.
#[derive(Clone)]
pub struct OpenMark {
    path: PathBuf,
    /// There is a doubt that may not be written down: the disk that it is about has failed.
    doubted: Arc<AtomicBool>,
}

impl OpenMark {
    pub fn of(directory: &Path) -> Self {
        Self { path: directory.join("log.open"), doubted: Arc::default() }
    }

    /// The store is about to open, for the first time in this process or again: whether unsynced writes of an earlier open may be gone. Stays
    /// so until [`trust`](Self::trust).
    pub fn begin(&self, again: bool) -> io::Result<bool> {
        if self.doubted.load(Ordering::Acquire) {
            self.doubt()?;
            self.doubted.store(false, Ordering::Release);
        }
        let before = match fs::read_to_string(&self.path) {
            Ok(before) => before,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.trust()?;
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        Ok(before != self.cache() || (before == UNKNOWN && !again))
    }

    /// The disk has failed, and unsynced writes may be gone although the cache is the same.
    pub fn doubt(&self) -> io::Result<()> {
        self.doubted.store(true, Ordering::Release);
        write_durably(&self.path, IN_DOUBT.as_bytes())
    }

    /// What was missing is known to those who have to know. (What has come up since is not.)
    pub fn trust(&self) -> io::Result<()> {
        if self.doubted.load(Ordering::Acquire) {
            return Ok(());
        }
        write_durably(&self.path, self.cache().as_bytes())
    }

    /// The store is closed, and everything is synced.
    pub fn end(&self) -> io::Result<()> {
        remove_durably(&self.path)
    }

    fn cache(&self) -> String {
        life_of_cache(self.path.parent().expect("a file lies in a directory")).unwrap_or_else(|| UNKNOWN.to_owned())
    }
}

#[cfg(target_os = "linux")]
fn life_of_cache(directory: &Path) -> Option<String> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    /// `STATX_MNT_ID_UNIQUE`: an id that no other mount has had since the machine started.
    const UNIQUE_MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let found = statx(CWD, directory, AtFlags::empty(), UNIQUE_MOUNT).ok()?;
    let is_told = found.stx_mask & UNIQUE_MOUNT.bits() != 0;
    is_told.then(|| format!("{} {}", boot.trim(), found.stx_mnt_id))
}

#[cfg(not(target_os = "linux"))]
fn life_of_cache(_: &Path) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_end_of_the_machine_leaves_a_doubt() {
        let temp = tempfile::tempdir().unwrap();
        let mark = OpenMark::of(temp.path());
        assert!(!mark.begin(false).unwrap(), "a new directory");
        let is_told = life_of_cache(temp.path()).is_some();
        assert_eq!(mark.begin(false).unwrap(), !is_told, "the process was killed");
        assert!(!mark.begin(true).unwrap(), "it lives");
        mark.end().unwrap();
        assert!(!mark.begin(false).unwrap(), "it was closed in order");
        fs::write(temp.path().join("log.open"), "another start of the machine").unwrap();
        assert!(mark.begin(false).unwrap() && mark.begin(true).unwrap(), "until it is told");
        mark.trust().unwrap();
        mark.doubt().unwrap();
        assert!(mark.begin(true).unwrap() && mark.begin(false).unwrap(), "the disk has failed");
    }
}
