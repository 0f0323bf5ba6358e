//! Records the disk error that stopped Raft on this node.
//!
//! openraft stops on any disk error, and reports it only as text. Recovery depends on the kind of
//! error, so the code that sees the error records it here. The first one is kept until the log is
//! reopened.

use super::storage::QuorumStorageError;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// The first failure of the disk since the log was opened; clones share it.
#[derive(Clone, Default)]
pub(crate) struct DiskFailure(Arc<Mutex<Option<QuorumStorageError>>>);

impl DiskFailure {
    pub(crate) fn note(&self, error: &QuorumStorageError) {
        self.0.lock().get_or_insert_with(|| error.clone());
    }

    /// Records an error of a snapshot file. Invalid contents do not count as a disk failure.
    pub(crate) fn note_file(&self, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                self.note(&QuorumStorageError::DiskFull(error.to_string()));
            }
            // These come from our own format and checksum checks.
            io::ErrorKind::InvalidData | io::ErrorKind::Other => {}
            _ => self.note(&QuorumStorageError::Io(error.to_string())),
        }
    }

    pub(crate) fn get(&self) -> Option<QuorumStorageError> {
        self.0.lock().clone()
    }
}
