//! Converts errors of RocksDB and of the data directory to [`StorageError`].

use super::data_directory::DirectoryError;
use crate::error::StorageError;
use crate::fs::io_error;
use crate::journal::bad_sectors;
use ::rocksdb::ErrorKind;
use std::io;
use std::ops::Range;
use std::path::Path;

/// How ENOSPC and EDQUOT read in glibc and musl. RocksDB has no code for the second.
const NO_SPACE: [&str; 3] = ["No space left", "Disk quota exceeded", "Quota exceeded"];

/// Why a whole store has failed. It proves nothing about any one log, so it has its own type: a log
/// that received [`StorageError::Corrupt`] would count as damaged, and be replaced.
pub struct StoreFailure(StorageError);

impl StoreFailure {
    pub fn new(cause: StorageError) -> Self {
        Self(cause)
    }

    /// The error for the store's readers and writers. It never means damage.
    pub fn for_callers(&self) -> StorageError {
        match self.damage() {
            Some(_) => StorageError::Offline(self.0.to_string().into()),
            None => self.0.clone(),
        }
    }

    /// The damage that caused the failure, if any did.
    pub fn damage(&self) -> Option<&str> {
        match &self.0 {
            StorageError::Corrupt(what) | StorageError::NoIntactCopy(what) => Some(what),
            _ => None,
        }
    }
}

pub fn store_error(error: rocksdb::Error) -> StorageError {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::IOError if NO_SPACE.iter().any(|reason| text.contains(reason)) => {
            StorageError::DiskFull(text.into())
        }
        ErrorKind::IOError if is_unreadable_sector(&text) => StorageError::Corrupt(text.into()),
        ErrorKind::Corruption => StorageError::Corrupt(text.into()),
        _ => StorageError::Offline(text.into()),
    }
}

/// The file number of the table that a file name or an error message of RocksDB names.
pub fn table_number(text: &str) -> Option<u64> {
    text.rsplit_once(".sst")?.0.rsplit('/').next()?.parse().ok()
}

/// Converts the error of reading a small file. An unreadable sector in it is damage.
pub fn read_error(path: &Path, error: io::Error) -> StorageError {
    if bad_sectors::is_damage(&error) && has_bad_sector(path, 0..u64::MAX) {
        return StorageError::corrupt(format!("{} has an unreadable sector", path.display()));
    }
    io_error(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Whether an error message of RocksDB reports a sector that stays unreadable.
pub fn is_unreadable_sector(text: &str) -> bool {
    failed_read(text).is_some_and(|(path, range)| has_bad_sector(path, range))
}

/// Evidence of damage: another read fails too, while the disk serves other files.
fn has_bad_sector(path: &Path, range: Range<u64>) -> bool {
    bad_sectors::is_known(path, &range) || bad_sectors::read(path, range).is_ok_and(|read| !read.unreadable.is_empty())
}

/// The file and range in RocksDB's error for a failed read, if its cause may be damage. RocksDB has
/// no error code for that.
fn failed_read(text: &str) -> Option<(&Path, Range<u64>)> {
    let (request, cause) = text.rsplit_once(": ")?;
    let is_cause = |code| io::Error::from_raw_os_error(code).to_string().starts_with(cause);
    bad_sectors::DAMAGE_ERRORS.into_iter().any(is_cause).then_some(())?;
    if let Some((_, path)) = request.split_once("While reading file sequentially: ") {
        return Some((Path::new(path), 0..u64::MAX));
    }
    let (offset, rest) = request.split_once("While pread offset ")?.1.split_once(" len ")?;
    let (length, path) = rest.split_once(": ")?;
    let offset: u64 = offset.parse().ok()?;
    Some((Path::new(path), offset..offset.checked_add(length.parse().ok()?)?))
}

pub fn directory_error(error: DirectoryError) -> StorageError {
    match error {
        DirectoryError::Io { path, source } => match io_error(source) {
            StorageError::DiskFull(why) => StorageError::DiskFull(format!("{}: {why}", path.display()).into()),
            other => other,
        },
        other => StorageError::Offline(other.to_string().into()),
    }
}

/// The error for a stored value, named by `what`, that cannot be decoded.
pub fn damaged(what: &str) -> StorageError {
    StorageError::Corrupt(format!("{what} cannot be read").into())
}
