//! `log.open`: detects whether unsynced writes from before a restart may be lost.
//!
//! The file exists while the store is open, and a clean close removes it. It identifies the page
//! cache that the store writes to, by the boot id and the mount id. If the store finds other ids in
//! it, the machine crashed or the disk was detached, and unsynced writes may be lost. If it finds
//! the current ids, only the process died, and the kernel kept every write.
//!
//! Linux before 6.8 has no unique mount ids. There, every unclean shutdown counts as a machine
//! crash.

use crate::fs::{if_present, remove_durably, write_durably};
use crate::journal::bad_sectors;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const UNKNOWN: &str = "unknown";
const IN_DOUBT: &str = "in doubt";
/// `STATX_MNT_ID_UNIQUE`: an id that no other mount has had since the machine started.
#[cfg(target_os = "linux")]
const UNIQUE_MOUNT: u32 = 0x4000;

/// The `log.open` file of one data directory.
#[derive(Clone)]
pub struct OpenMark {
    path: PathBuf,
    /// Remembers a possible loss in memory, because the failed disk may be unable to record it.
    doubted: Arc<AtomicBool>,
}

impl OpenMark {
    pub fn of(directory: &Path) -> Self {
        Self { path: directory.join("log.open"), doubted: Arc::default() }
    }

    /// Checks the file. Call this when the store opens, with `again` if this process has opened it
    /// before. Returns whether earlier unsynced writes may be lost, which persists until
    /// [`trust`](Self::trust).
    pub fn begin(&self, again: bool) -> io::Result<bool> {
        if self.doubted.load(Ordering::Acquire) {
            self.doubt()?;
            self.doubted.store(false, Ordering::Release);
        }
        let Some(before) = if_present(bad_sectors::read_file(&self.path))? else {
            self.trust()?;
            return Ok(false);
        };
        // Damaged content names no cache, so it leaves the writes in doubt.
        let before = String::from_utf8_lossy(&before.bytes);
        Ok(before != self.cache() || (before == UNKNOWN && !again))
    }

    /// Records a disk failure, which can lose unsynced writes without a reboot or remount.
    pub fn doubt(&self) -> io::Result<()> {
        self.doubted.store(true, Ordering::Release);
        write_durably(&self.path, IN_DOUBT.as_bytes())
    }

    /// Clears a loss that the controller now knows of. Does nothing if the disk has failed again
    /// since.
    pub fn trust(&self) -> io::Result<()> {
        if self.doubted.load(Ordering::Acquire) {
            return Ok(());
        }
        write_durably(&self.path, self.cache().as_bytes())
    }

    /// Removes the file after a clean close.
    pub fn end(&self) -> io::Result<()> {
        remove_durably(&self.path)
    }

    fn cache(&self) -> String {
        page_cache_id(self.path.parent().expect("a file lies in a directory")).unwrap_or_else(|| UNKNOWN.to_owned())
    }
}

#[cfg(target_os = "linux")]
fn page_cache_id(directory: &Path) -> Option<String> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let found = statx(CWD, directory, AtFlags::empty(), StatxFlags::from_bits_retain(UNIQUE_MOUNT)).ok()?;
    unique_mount_id(found.stx_mask, found.stx_mnt_id).map(|mount| format!("{} {mount}", boot.trim()))
}

/// No mount has the unique id 0. QEMU's user mode can pass on the kernel's mask without the id.
#[cfg(target_os = "linux")]
fn unique_mount_id(mask: u32, id: u64) -> Option<u64> {
    (mask & UNIQUE_MOUNT != 0 && id != 0).then_some(id)
}

#[cfg(not(target_os = "linux"))]
fn page_cache_id(_: &Path) -> Option<String> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_mount_id_counts_only_if_it_is_unique_and_filled_in() {
        assert_eq!(unique_mount_id(UNIQUE_MOUNT, 1 << 31), Some(1 << 31));
        assert_eq!(unique_mount_id(0x1000, 25), None, "Linux before 6.8 reuses its ids");
        assert_eq!(unique_mount_id(UNIQUE_MOUNT, 0), None, "an emulator has dropped the id");
    }

    #[test]
    fn only_an_end_of_the_machine_leaves_a_doubt() {
        let temp = tempfile::tempdir().unwrap();
        let mark = OpenMark::of(temp.path());
        assert!(!mark.begin(false).unwrap(), "a new directory");
        let is_told = page_cache_id(temp.path()).is_some();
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
