//! `DIR/backup.pins`: hard links to the files that a backup has yet to copy.
//!
//! Neither the journal nor RocksDB truncates or reuses a file that has another link. So the node
//! goes on deleting files, and their content stays until the backup has copied it.
//!
//! | the directory is | the node |
//! |---|---|
//! | locked by a backup | leaves it, unless the disk is nearly full; then the backup fails |
//! | not locked, because the backup was killed | removes it |

use super::super::data_directory::PROPERTIES;
use super::files::{at, create_directory, is_at, names_in, refusal, remove};
use crate::fs::if_present;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const PINS: &str = "backup.pins";
/// How long a backup waits for the lock. The node holds the lock while it removes abandoned links.
const LOCK_WAIT: Duration = Duration::from_secs(3);

/// The locked directory. Dropping it removes the links.
pub struct Pins {
    path: PathBuf,
    lock: File,
}

impl Pins {
    /// Takes over the directory from any earlier backup that was killed.
    pub fn create(data_dir: &Path) -> io::Result<Self> {
        // The node must be able to remove the links.
        let owner = data_dir.join(PROPERTIES).metadata().map_err(at(data_dir))?.uid();
        if owner != rustix::process::geteuid().as_raw() {
            return Err(refusal(data_dir, format!("belongs to user id {owner}: run this command as that user")));
        }
        let path = data_dir.join(PINS);
        let began = Instant::now();
        while began.elapsed() < LOCK_WAIT {
            create_directory(&path)?;
            if let Some(lock) = try_lock(&path)? {
                names_in(&path)?.iter().try_for_each(|name| remove(&path.join(name)))?;
                return Ok(Self { path, lock });
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err(refusal(data_dir, "is in use by another backup"))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the node has taken the links away.
    pub fn are_released(&self) -> bool {
        !is_at(&self.lock, &self.path)
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        if !self.are_released() {
            // The node removes what stays.
            let _ = remove(&self.path);
        }
    }
}

/// `None` if the directory is missing, or another process holds its lock.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let Some(directory) = if_present(File::open(path)).map_err(at(path))? else { return Ok(None) };
    match directory.try_lock() {
        Ok(()) => Ok(is_at(&directory, path).then_some(directory)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(at(path)(error)),
    }
}

/// Called by the node: removes the links of a backup that was killed, or of any backup if
/// `is_disk_short`. Blocks.
pub fn release_pins(data_dir: &Path, is_disk_short: bool) -> io::Result<()> {
    let path = data_dir.join(PINS);
    if let Some(_lock) = try_lock(&path)? {
        tracing::info!("releasing the files of an interrupted backup");
        return remove(&path);
    }
    if is_disk_short && path.exists() {
        tracing::warn!("the disk is nearly full; cancelling the running backup to release its files");
        return remove(&path);
    }
    Ok(())
}

/// Links the wanted files of `from` into `to`, and unlinks all others there. A file that exists
/// throughout the call is linked. A second call touches only what has changed.
pub fn mirror(from: &Path, to: &Path, is_wanted: fn(&Path) -> bool) -> io::Result<()> {
    let mut linked = inodes(to)?;
    for (name, inode) in inodes(from)?.into_iter().filter(|(name, _)| is_wanted(Path::new(name))) {
        // Segment numbers are reused, so the name alone does not identify a file.
        if linked.remove(&name) != Some(inode) {
            link(&from.join(&name), &to.join(&name))?;
        }
    }
    linked.keys().try_for_each(|name| remove(&to.join(name)))
}

/// Makes `to` a link to `from`, or removes it if there is no such file.
pub fn link(from: &Path, to: &Path) -> io::Result<()> {
    remove(to)?;
    let linked = if_present(fs::hard_link(from, to));
    linked
        .map(drop)
        .map_err(|error| refusal(from, format!("cannot be hard-linked: {error}; stop the node to back it up")))
}

fn inodes(directory: &Path) -> io::Result<BTreeMap<OsString, u64>> {
    let entries = fs::read_dir(directory).map_err(at(directory))?;
    entries.map(|entry| entry.map(|entry| (entry.file_name(), entry.ino())).map_err(at(directory))).collect()
}
