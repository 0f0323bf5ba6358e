//! Converts errors of RocksDB and of the data directory to [`StorageError`].

use super::data_directory::DirectoryError;
use crate::error::StorageError;
use crate::fs::io_error;
use ::rocksdb::ErrorKind;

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
            StorageError::Corrupt(what) | StorageError::NowhereSound(what) => Some(what),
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
        ErrorKind::Corruption => StorageError::Corrupt(text.into()),
        _ => StorageError::Offline(text.into()),
    }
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
