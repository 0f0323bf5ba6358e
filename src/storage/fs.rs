//! File system helpers that the journal and the RocksDB store share.

use super::error::StorageError;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Large files are deleted in pieces of this many bytes, because every fsync on the disk waits
/// while the file system frees blocks.
pub const PIECE: u64 = 1 << 20;
/// Bytes deleted per second. On ext4 with `discard`, that takes about a fifth of the disk's time.
pub const RATE: i64 = 256 << 20;

/// Replaces a file so that a crash leaves either the old content or the new.
pub fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    let temp = PathBuf::from(name);
    let mut file = File::create(&temp)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temp, path)?;
    sync_parent(path)
}

/// Removes a file so that a crash cannot bring it back. A missing file is no error.
pub fn remove_durably(path: &Path) -> io::Result<()> {
    if_present(fs::remove_file(path))?;
    // An earlier attempt may have removed the file and failed to sync.
    sync_parent(path)
}

/// Makes the creation, renaming or removal of a file durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().expect("a file lies in a directory"))?.sync_all()
}

/// Converts a file system error, keeping a full disk or quota apart from other failures.
pub fn io_error(error: io::Error) -> StorageError {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        return StorageError::DiskFull(error.to_string().into());
    }
    StorageError::Offline(error.to_string().into())
}

/// Turns the error for a missing file into `None`.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
