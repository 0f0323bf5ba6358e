//! Converts errors of RocksDB and of the data directory to [`StorageError`].

use super::data_directory::DirectoryError;
use crate::storage::error::StorageError;
use crate::storage::fs::io_error;
use ::rocksdb::ErrorKind;

/// What an error of RocksDB means for the store.
pub fn store_error(error: rocksdb::Error) -> StorageError {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::IOError if text.contains("No space left") => StorageError::DiskFull(text.into()),
        ErrorKind::Corruption => StorageError::Corrupt(text.into()),
        _ => StorageError::Offline(text.into()),
    }
}

/// Converts an error of the data directory.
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
