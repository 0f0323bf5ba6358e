//! Takes all replicas offline when the store fails, and reports the failure to the store's owner.

use super::signals::Signals;
use crate::table::PartitionTable;
use rookery_storage::StorageError;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

pub(super) struct StoreFailure {
    /// Weak, because the table's partitions report here.
    table: Weak<PartitionTable>,
    signals: Arc<Signals>,
    failure: watch::Sender<Option<StorageError>>,
}

impl StoreFailure {
    pub fn new(table: &Arc<PartitionTable>, signals: Arc<Signals>) -> Self {
        Self { table: Arc::downgrade(table), signals, failure: watch::Sender::new(None) }
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<StorageError>> {
        self.failure.subscribe()
    }

    pub fn is_reported(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Sets or clears the failure without touching the replicas. Returns the previous one.
    pub fn replace(&self, failure: Option<StorageError>) -> Option<StorageError> {
        self.failure.send_replace(failure)
    }

    /// Fails every replica: they share the store, and an idle one would only notice at its next
    /// append.
    pub fn report(&self, error: &StorageError) {
        let Some(table) = self.table.upgrade() else { return };
        table.load().values().for_each(|partition| partition.store_failed());
        self.signals.leadership_changed();
        let first = self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            *failure = Some(error.clone());
            first
        });
        if first {
            tracing::error!(%error, "the data directory is offline; taking this broker's replicas offline");
        }
    }
}
