//! Takes a store's replicas offline when it fails, and reports the failure to the store's owner.
//!
//! A *store* is the storage engine of one log directory. The reconciler applies the metadata, under
//! its lock `publishing`.

use super::local_store::LocalStore;
use super::signals::Signals;
use crate::table::PartitionTable;
use rookery_storage::{StorageError, StoreHealth};
use std::sync::{Arc, Weak};

pub(super) struct StoreFailure {
    /// Weak, because the table's partitions report here.
    table: Weak<PartitionTable>,
    signals: Arc<Signals>,
    stores: Vec<Arc<LocalStore>>,
}

impl StoreFailure {
    pub fn new(table: &Arc<PartitionTable>, signals: Arc<Signals>, stores: Vec<Arc<LocalStore>>) -> Self {
        Self { table: Arc::downgrade(table), signals, stores }
    }

    /// Handles a failed write. With several stores, this leaves the report to the reconciler, which
    /// may be switching a replica to another one. The failed store acknowledges nothing meanwhile.
    pub fn write_failed(&self, error: &StorageError) {
        match &self.stores[..] {
            [only] => self.report(only, error),
            _ => self.signals.write_failed.notify_one(),
        }
    }

    /// Reports the stores that have failed since the last call. The caller holds `publishing`.
    pub fn poll(&self) {
        for store in self.stores.iter().filter(|store| store.is_online()) {
            match store.logs().store().health() {
                StoreHealth::Online | StoreHealth::Offline(StorageError::Closed) => {}
                StoreHealth::Offline(error) => self.report(store, &error),
            }
        }
    }

    /// Fails every replica of the store, because an idle one would only notice at its next append.
    fn report(&self, store: &LocalStore, error: &StorageError) {
        let Some(table) = self.table.upgrade() else { return };
        for partition in table.load().values() {
            if self.stores.len() == 1 || partition.log().directory_id() == store.id {
                partition.store_failed();
            }
        }
        self.signals.leadership_changed();
        let first = store.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            *failure = Some(error.clone());
            first
        });
        if first {
            tracing::error!(%error, directory = %store.id, "the data directory is offline; taking its replicas offline");
        }
    }
}
