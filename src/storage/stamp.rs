//! [`StoreStamp`]: the newest metadata that a store's broker has acted on (`metadata.version` 7).
//!
//! A *stamp* identifies a metadata image by its last controller decision, and so the whole metadata
//! log before it.
//!
//! Invariant: **a store that holds a write also holds the stamp of the image that caused it**, or
//! a later one. The broker queues the stamp before it acts on an image, a full queue still takes
//! it, and after a crash a store holds a prefix of its queue. The controller compares the stamp
//! with its history, so that older metadata never deletes newer logs.

use super::error::StorageError;
use super::log_store::{Durability, LocalPartitionId, LogStore, StoreGeneration, StoreOp, StoreWrite, WriteCompletion};
use parking_lot::Mutex;
use rookery_raft::history::Stamp;
use smallvec::SmallVec;
use std::sync::Arc;

/// The stamp of a store, until that is reopened.
pub struct StoreStamp {
    store: Arc<dyn LogStore>,
    generation: StoreGeneration,
    queued: Mutex<Option<Stamp>>,
    synced: Arc<Mutex<Option<Stamp>>>,
}

impl StoreStamp {
    /// Reads the stamp. **Blocks.**
    pub(super) fn load(store: Arc<dyn LogStore>, generation: StoreGeneration) -> Result<Self, StorageError> {
        let stored = store.stamp()?;
        Ok(Self { store, generation, queued: Mutex::new(stored), synced: Arc::new(Mutex::new(stored)) })
    }

    /// The stamp that survives a power loss.
    pub fn synced(&self) -> Option<Stamp> {
        *self.synced.lock()
    }

    /// Queues a new stamp. Does not block, and fails only if the store takes no more writes.
    pub fn advance(&self, stamp: Stamp) -> Result<(), StorageError> {
        if self.queued.lock().replace(stamp) == Some(stamp) {
            return Ok(());
        }
        let write = StoreWrite::new(LocalPartitionId(0), Durability::Fsync, SmallVec::from([StoreOp::PutStamp(stamp)]));
        self.store.submit(self.generation, write, Arc::new(StampWrite { stamp, synced: self.synced.clone() }), 0)
    }
}

struct StampWrite {
    stamp: Stamp,
    synced: Arc<Mutex<Option<Stamp>>>,
}

impl WriteCompletion for StampWrite {
    fn complete(&self, _: u64, result: &Result<(), StorageError>) {
        if result.is_ok() {
            *self.synced.lock() = Some(self.stamp);
        }
    }
}
