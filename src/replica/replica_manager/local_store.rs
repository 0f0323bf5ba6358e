//! [`LocalStore`]: the state of one of the broker's log directories.

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rookery_base::stalls::StallGuard;
use rookery_raft::ids::DirectoryId;
use rookery_storage::{LogDirectory, StorageError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// A log directory that opened when the node started.
pub struct LocalStore {
    pub id: DirectoryId,
    /// Replaced when the store is reopened.
    pub(super) logs: ArcSwap<LogDirectory>,
    /// Set from a failure until the replicas have the logs of the reopened store.
    pub(super) failure: watch::Sender<Option<StorageError>>,
    pub(super) available_bytes: AtomicU64,
    /// See [`Self::set_spare_bytes`].
    pub(super) spare_bytes: Mutex<Option<u64>>,
    /// See [`Self::set_tight`].
    pub(super) is_tight: AtomicBool,
    /// Bytes that the broker has deleted, in any directory, since this one last reclaimed space.
    pub(super) deleted_bytes: AtomicU64,
    pub(super) reclaim_requested: AtomicBool,
    pub(super) reclaim_stall: Mutex<Option<StallGuard>>,
}

impl LocalStore {
    pub(super) fn new(logs: LogDirectory) -> Arc<Self> {
        Arc::new(Self {
            id: logs.store().identity().directory_id,
            logs: ArcSwap::from_pointee(logs),
            failure: watch::Sender::new(None),
            available_bytes: AtomicU64::new(0),
            spare_bytes: Mutex::new(None),
            is_tight: AtomicBool::new(false),
            deleted_bytes: AtomicU64::new(0),
            reclaim_requested: AtomicBool::new(false),
            reclaim_stall: Mutex::new(None),
        })
    }

    pub fn logs(&self) -> Arc<LogDirectory> {
        self.logs.load_full()
    }

    pub fn failure(&self) -> watch::Receiver<Option<StorageError>> {
        self.failure.subscribe()
    }

    /// Sets how many bytes a backfill may write. `None` if that is unknown.
    pub fn set_spare_bytes(&self, bytes: Option<u64>) {
        *self.spare_bytes.lock() = bytes;
    }

    /// Sets whether the disk is close to refusing records, so that none are held for groups.
    pub fn set_tight(&self, is_tight: bool) {
        self.is_tight.store(is_tight, Ordering::Relaxed);
    }

    pub fn is_online(&self) -> bool {
        self.failure.borrow().is_none()
    }

    /// Has the next maintenance tick reclaim the space of deleted logs.
    pub(super) fn request_reclaim(&self) {
        self.reclaim_requested.store(true, Ordering::Release);
    }
}
